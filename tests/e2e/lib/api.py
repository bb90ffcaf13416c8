"""Nodes with an admin API, and requests to it.  SPDX-License-Identifier: Apache-2.0"""
import http.client
import json
import os
import socket
import urllib.error
import urllib.request

from deadlines import DEADLINE
from ports import free_port
from waiting import assert_equal, retry

READ, OPERATE, ADMIN = "read-token-0123456789", "operate-token-0123456789", "admin-token-0123456789"


def with_api(n, extra=""):
    """Adds an API over TCP and a unix socket to a node that has not started; returns the port."""
    port = free_port()
    tokens = n.file("tokens", "# who may what\nread %s\noperate %s\nadmin %s\n" % (READ, OPERATE, ADMIN))
    n.set_api('httpPort = %d; tokenFile = "%s"; %s' % (port, tokens, extra))
    return port


def api_node(w, extra="", **kw):
    n = w.node(**kw)
    port = with_api(n, extra)
    n.start()
    retry(lambda: assert_equal(api_request(port, "GET", "/readyz", token=READ), (200, "ready\n")))
    return n, port


def metrics_node(w, config, prepare=None, **kw):
    port = free_port()
    n = w.node(config=config, **kw)
    tokens = n.file("tokens", "read %s\n" % READ)
    n.set_api('httpPort = %d; tokenFile = "%s";' % (port, tokens))
    n.api = port
    if prepare:
        prepare(n)
    n.start()

    def metric(name):
        status, text = api_request(port, "GET", "/metrics", READ)
        assert status == 200
        return sum(float(line.split()[-1]) for line in text.split("\n") if line.startswith(name + "{") or line.startswith(name + " "))
    return n, metric


def api_request(port, method, path, token=None, body=None, scheme="http", context=None, **headers):
    q = urllib.request.Request("%s://127.0.0.1:%d%s" % (scheme, port, path), method=method, data=body)
    if token:
        q.add_header("Authorization", "Bearer " + token)
    for k, v in headers.items():
        q.add_header(k, str(v))
    try:
        with urllib.request.urlopen(q, timeout=DEADLINE, context=context) as a:
            return a.status, a.read().decode()
    except urllib.error.HTTPError as e:
        return e.code, e.read().decode()


def api_get(port, path, **headers):
    status, text = api_request(port, "GET", path, token=READ, **headers)
    assert status == 200, (path, status, text)
    return json.loads(text)


def admin_request(n, method, path, body=None, **headers):
    return api_request(n.api, method, path, token=ADMIN, body=body, **headers)


def socket_request(home, path, method="GET", body=None, **headers):
    """Sends a request to the unix socket of a node, which works in every partition. Returns status and text."""
    c = http.client.HTTPConnection("localhost", timeout=DEADLINE)
    c.sock = socket.socket(socket.AF_UNIX)
    c.sock.settimeout(DEADLINE)
    c.sock.connect(os.path.join(home, "api.sock"))
    c.request(method, path, body, headers)
    r = c.getresponse()
    reply = r.read().decode()
    c.close()
    return r.status, reply


def raw_request(port, data):
    """Sends bytes and reads until the server closes; returns status and body."""
    got = b""
    with socket.create_connection(("127.0.0.1", port)) as s:
        s.settimeout(DEADLINE)
        s.sendall(data)
        while part := s.recv(65536):
            got += part
    head, _, body = got.partition(b"\r\n\r\n")
    return int(head.split()[1]), body.decode()


def expect_ok(answer):
    assert answer == (200, "OK"), answer


def assert_status_ok(answer):
    assert answer[0] == 200, answer


def wait_detached(port, client):
    """Waits until the store knows that the client of this persistent session has disconnected."""
    retry(lambda: api_get(port, "/session/inbox", tenant_id="default", client_id=client)["detachedAt"])
