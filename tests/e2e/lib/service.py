"""An HTTP service on loopback, like those that decide about logins.  SPDX-License-Identifier: Apache-2.0"""
import json
import re
import socket
import ssl
import threading
import time
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from api import api_request, with_api
from mqtt import Client


class Service:
    """answer(path, fields): what a request gets: a dict (as JSON), a text, a status, (status, text), or a function that
    gets the handler and writes what it likes.  asked: (path, fields) of all requests, in their order.  headers: of the
    last one.  client_ca: the service demands a certificate that this one has signed.  is_raw: the path includes the query, and
    the fields are the headers and the bytes of the body."""

    def __init__(self, answer, port=0, certificate=None, client_ca=None, is_raw=False):
        self.is_raw = is_raw
        self.answer, self.asked, self.certificate, self.client_ca, self.headers = answer, [], certificate, client_ca, None
        self.start(port)

    def start(self, port):
        service, self.open = self, []

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            timeout = 60

            def log_message(self, *_):
                pass

            def do_GET(self):
                self.take("")

            def do_POST(self):
                body = self.rfile.read(length := int(self.headers["Content-Length"]))
                if not service.is_raw:
                    self.take(body.decode())
                elif len(body) == length:
                    service.asked.append((self.path, (self.headers, body)))
                    self.reply(service.answer(self.path, (self.headers, body)))

            def take(self, body):
                path, _, query = self.path.partition("?")
                if self.headers.get("Content-Type") == "application/json":
                    fields = json.loads(body)
                else:
                    fields = dict(urllib.parse.parse_qsl(query or body, keep_blank_values=True, strict_parsing=bool(query or body)))
                service.asked.append((path, fields))
                service.headers = self.headers
                self.reply(service.answer(path, fields))

            def reply(self, what):
                if callable(what):
                    self.close_connection = True
                    return what(self)
                status, text = what if isinstance(what, tuple) else (what, "") if isinstance(what, int) else (200, what)
                raw = (json.dumps(text) if isinstance(text, (dict, list)) else text).encode()
                self.send_response(status)
                if status != 204:
                    self.send_header("Content-Length", str(len(raw)))
                if status in (301, 302, 307):
                    self.send_header("Location", "/elsewhere")
                self.end_headers()
                return self.wfile.write(raw) if status != 204 else None

        class Server(ThreadingHTTPServer):
            request_queue_size = 128
            daemon_threads = True
            allow_reuse_address = True

            def process_request(self, request, client_address):
                service.open.append(request)
                super().process_request(request, client_address)

            def handle_error(self, *_):  # the broker has closed the connection
                pass

        self.server = Server(("127.0.0.1", port), Handler)
        if self.certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*self.certificate)
            if self.client_ca:
                context.load_verify_locations(self.client_ca)
                context.verify_mode = ssl.CERT_REQUIRED
            self.server.socket = context.wrap_socket(self.server.socket, server_side=True, do_handshake_on_connect=False)
        self.port = self.server.server_address[1]
        self.thread = threading.Thread(target=self.server.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True)
        self.thread.start()

    def url(self, path=""):
        return "%s://localhost:%d%s" % ("https" if self.certificate else "http", self.port, path)

    def stop(self):
        """Closes its port and all its connections."""
        self.server.shutdown()
        self.server.server_close()
        for connection in self.open:
            try:
                connection.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()


def raw(text, pause=0):
    """Sends an answer byte by byte, then closes the connection."""
    def write(handler):
        handler.wfile.write(text.encode())
        handler.wfile.flush()
        time.sleep(pause)
    return write


def access_node(w, s, more=""):
    n = w.node(auth="http", config='auth : { http_login = "%s"; http_access = "%s"; %s };\n' % (s.url("/login"), s.url("/access"), more))
    n.edit("workers = %d" % w.args.workers, "workers = 1")  # each event loop has a cache
    n.api = with_api(n)
    return n.start()


def service_login(port, user="ann", password="secret", want=0, version=5, cid="x", **kw):
    c = Client(port, version)
    c.connect(cid, ok=False, user=user, password=password, **kw)
    reason = c.connect_result()
    assert reason == want, (user[:80], password[:80], hex(reason), want)
    return c


def auth_count(n, result):
    text = api_request(n.api, "GET", "/metrics")[1]
    return int(re.search(r'bilrost_auth_http_total{result="%s"} (\d+)' % result, text).group(1))
