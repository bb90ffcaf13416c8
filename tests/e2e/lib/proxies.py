"""Reverse proxies before the admin API.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import http.client
import http.server
import os
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import types

from api import ADMIN
from case_runner import MissingTool
from ctl import run_ctl
from deadlines import DEADLINE
from paths import TOP
from ports import free_port
from waiting import retry

DEFAULTS = {"nginx": "server { listen 443; location / { proxy_pass http://127.0.0.1:8091; } }",
            "haproxy": "listen admin\n mode http\n bind :443\n server node1 127.0.0.1:8091\n"}


def recipe(program):
    with open(os.path.join(TOP, "docs/SECURITY.md")) as f:
        return re.search(r"For %s.*\n\n((?:    .*\n)+)" % program, f.read(), re.I).group(1)


@contextlib.contextmanager
def proxy(program, api_port, certificate=None):
    """Gives the URL of nginx or haproxy. It has its defaults, or with a certificate the recipe of SECURITY."""
    path, port = shutil.which(program, path=os.environ["PATH"] + ":/usr/sbin"), free_port()
    if not path:
        raise MissingTool(program)
    with tempfile.TemporaryDirectory(prefix="bilrost-proxy-") as d:
        text = (recipe(program) if certificate else DEFAULTS[program]).replace("/etc/ssl", d)
        text = re.sub(r" :?443\b", " 127.0.0.1:%d" % port, text).replace(":8091", ":%d" % api_port)
        for source, name in zip(certificate or (), ("admin.pem", "admin.pem.key")):
            shutil.copy(source, os.path.join(d, name))
        if program == "nginx":
            paths = "".join("%s_temp_path %s/%s; " % (k, d, k) for k in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
            text = "daemon off; master_process off; pid %s/pid; events {} http { access_log off; %s %s }" % (d, paths, text)
        with open(d + "/conf", "w") as f:
            f.write(text)
        options = ("-e", d + "/log", "-c") if program == "nginx" else ("-q", "-n", "100", "-db", "-f")
        with subprocess.Popen([path, *options, d + "/conf"]) as process:
            try:
                retry(lambda: socket.create_connection(("127.0.0.1", port)).close(), DEADLINE)
                yield "%s://127.0.0.1:%d" % ("https" if certificate else "http", port)
            finally:
                process.kill()


def remote(w, url, *words, token=ADMIN, **kw):
    return run_ctl(w, "-H", url, *words, env=dict(os.environ, BILROST_TOKEN=token), **kw)


class Relay:
    """A server whose answers come from handle(request), by default those of the node. A request has method, path, headers
    and body; an answer has status, headers and body."""

    def __init__(self, w, api_port=None):
        self.api_port, self.handle, self.count, relay = api_port, self.forward, 0, self

        class Handler(http.server.BaseHTTPRequestHandler):
            def log_message(self, *_):
                pass

            def do_GET(self):
                relay.count += 1
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                answer = relay.handle(types.SimpleNamespace(method=self.command, path=self.path, headers=dict(self.headers), body=body))
                self.send_response_only(answer.status)
                for name, value in answer.headers.items():
                    self.send_header(name, value)
                with contextlib.suppress(ConnectionError):
                    self.end_headers()
                    self.wfile.write(answer.body)
            do_PUT = do_POST = do_DELETE = do_GET

        server = http.server.ThreadingHTTPServer(("127.0.0.1", free_port()), Handler)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        w.exits.callback(lambda: (server.shutdown(), server.server_close()))
        self.url = "http://127.0.0.1:%d" % server.server_port

    def forward(self, request):
        """The body of the answer ends with the connection, as in HTTP/1.0."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.api_port, timeout=DEADLINE)) as c:
            c.request(request.method, request.path, request.body, request.headers)
            r = c.getresponse()
            headers = {k: v for k, v in r.getheaders() if k not in ("Content-Length", "Transfer-Encoding")}
            return types.SimpleNamespace(status=r.status, headers=headers, body=r.read())
