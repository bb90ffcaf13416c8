"""The admin API with HTTP clients, proxies and health checks (RFC 9110, RFC 9112).
SPDX-License-Identifier: Apache-2.0"""
import http.client

from api import ADMIN, READ, api_node, api_request, raw_request
from deadlines import DEADLINE

HOST = b"Host: x\r\n"


def test_head_returns_no_body(w):
    """For successful answers and errors. The connection is reused, so one byte of a body would break the next answer."""
    _, port = api_node(w)
    c = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)
    for path, headers in (("/healthz", {}), ("/metrics", {}), ("/cluster", {"Authorization": "Bearer " + READ}),
                          ("/cluster", {}), ("/none", {"Authorization": "Bearer " + READ})):
        seen = []
        for method in ("HEAD", "GET", "HEAD"):
            c.request(method, path, headers=headers)
            r = c.getresponse()
            body = r.read()
            assert bool(body) == (method == "GET"), (method, path, body)
            length = int(r.headers["Content-Length"])
            assert length == len(body) if body else length > 0, (method, path, length)
            seen.append((r.status, r.headers["Content-Type"]))
        assert len(set(seen)) == 1, (path, seen)


def test_authorization_scheme_is_case_insensitive(w):
    _, port = api_node(w)
    for scheme in ("Bearer ", "bearer ", "BEARER  "):
        c = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)
        c.request("GET", "/cluster", headers={"Authorization": scheme + READ})
        assert c.getresponse().status == 200, scheme
    for wrong in ("Basic " + READ, "Bearer" + READ, "Bearer", READ):
        c = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)
        c.request("GET", "/cluster", headers={"Authorization": wrong})
        assert c.getresponse().status == 401, wrong


def test_ambiguous_http_requests_are_rejected(w):
    """Requests that a proxy and the node could parse differently are rejected without effect."""
    _, port = api_node(w)
    auth = b"Authorization: Bearer " + ADMIN.encode() + b"\r\n"
    get, put = b"GET /healthz HTTP/1.1\r\n", b"PUT /drain HTTP/1.1\r\n" + HOST + auth
    last, before = b"Connection: close\r\n\r\n", api_request(port, "GET", "/drain", token=READ)
    host, length = "a request of HTTP/1.1 needs one Host header", "a request has one Content-Length, or Transfer-Encoding: chunked"
    for data, status, why in (
            (get + b"\r\n", 400, host), (get + HOST + b"host: y\r\n\r\n", 400, host),
            (get + HOST + last, 200, None), (get + b"Host:\r\n" + last, 200, None), (b"GET /healthz HTTP/1.0\r\n\r\n", 200, None),
            (b"GET http://x/healthz HTTP/1.1\r\n" + HOST + last, 200, None),
            (put + b"Content-Length: 0\r\nContent-Length: 3\r\n\r\nabc", 400, length),
            (put + b"Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400, None),
            (put + b"Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", 400, length)):
        got = raw_request(port, data)
        assert got[0] == status and why in (None, got[1]), (data, got)
    assert api_request(port, "GET", "/drain", token=READ) == before


def test_curl_requests(w):
    """HEAD, a body announced with Expect, and a chunked body."""
    _, port = api_node(w)
    at, big = "http://127.0.0.1:%d" % port, "x" * 200000
    assert "HTTP/1.1 200" in w.tool("curl", "-sSfI", at + "/readyz", at + "/healthz")
    pub = ("-H", "authorization: bearer " + ADMIN, "-H", "tenant_id: default", "-H", "topic: x", "-H", "qos: 1", "-H", "client_type: t",
           "--data-binary", "@-", at + "/pub")
    assert w.tool("curl", "-sSf", "-H", "Expect: 100-continue", *pub, stdin=big) == "NO_MATCH"
    assert w.tool("curl", "-sSf", "-H", "Transfer-Encoding: chunked", *pub, stdin=big) == "NO_MATCH"
