"""The admin API with HTTP clients, proxies and health checks (RFC 9110, RFC 9112).
SPDX-License-Identifier: Apache-2.0"""
import contextlib
import http.client
import select
import signal
import socket
import ssl
import struct

from api import ADMIN, READ, api_node, api_request, raw_request, with_api
from clusters import pause
from deadlines import DEADLINE
from waiting import retry

HOST = b"Host: x\r\n"
SO_TIMESTAMPNS = 35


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


def unread_connection(port, data):
    """Sends as much as the node takes before it closes the connection, and reads nothing."""
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1024)
    s.settimeout(DEADLINE)
    s.connect(("127.0.0.1", port))
    with contextlib.suppress(ConnectionError):
        s.sendall(data)
    return s


def assert_open_count(sockets, most):
    poll = select.poll()
    for s in sockets:
        poll.register(s, select.POLLRDHUP)
    assert len(sockets) - len(poll.poll(0)) <= most


def test_strangers_that_do_not_read_give_way(w):
    """To new connections, and without displacing the idle connection of an operator."""
    _, port = api_node(w, "maxConnections = 8;")
    operator = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)

    def operator_status():
        operator.request("GET", "/cluster", headers={"Authorization": "Bearer " + READ})
        answer = operator.getresponse()
        answer.read()
        return answer.status
    assert operator_status() == 200
    strangers = []
    for _ in range(12):
        strangers.append(unread_connection(port, (b"GET /metrics HTTP/1.1\r\n" + HOST + b"\r\n") * 400))
        assert select.select(strangers[-1:], [], [], DEADLINE)[0]
    assert api_request(port, "GET", "/readyz")[0] == 200
    assert operator_status() == 200


def test_strangers_share_little_memory(w):
    """Unfinished heads and bodies, and requests behind an unread answer. An operator can still send a large body."""
    _, port = api_node(w)
    large = b"POST /retain HTTP/1.1\r\n" + HOST + b"Content-Length: 12000000\r\n\r\n" + b"x" * 3000000
    strangers = [unread_connection(port, large) for _ in range(4)]
    answer = api_request(port, "POST", "/retain", ADMIN, b"x" * 900000, tenant_id="default", topic="t", qos=1, client_type="t")
    assert answer[0] == 200, answer

    for data, count, most in ((b"GET / HTTP/1.1\r\nA: " + b"x" * 400000, 60, 44), (b"GET / HTTP/1.1\r\n" + b"a:\r\n" * 100000, 4, 1),
                              ((b"GET /metrics HTTP/1.1\r\n" + HOST + b"\r\n") * 1000000, 1, 0)):
        strangers = [unread_connection(port, data) for _ in range(count)]
        retry(lambda: assert_open_count(strangers, most), 5)
        assert api_request(port, "GET", "/readyz")[0] == 200
    assert raw_request(port, b"GET /readyz HTTP/1.0\r\n" + b"a:\r\n" * 3000 + b"\r\n") == (400, "a request has at most 2048 headers")


def test_new_connections_beside_many_with_pipelined_requests(w):
    """With more than 32 of these, libevent postpones some callbacks and polls again in the same turn."""
    _, port = api_node(w)
    request = b"GET /healthz HTTP/1.1\r\n" + HOST + b"\r\n"
    strangers = []
    for _ in range(200):
        strangers.append(socket.create_connection(("127.0.0.1", port), DEADLINE))
    for _ in range(10):
        for s in strangers:
            with contextlib.suppress(ConnectionError):
                s.sendall(request * 40)
        for _ in range(5):
            assert api_request(port, "GET", "/readyz")[0] == 200


def https_node(w):
    n = w.node()
    certificate, key = n.certificate()
    port = with_api(n, 'enableSSL = true; sslConfig: { certFile = "%s"; keyFile = "%s"; };' % (certificate, key))
    return n.start(), port, certificate


def begin_handshake(port, source):
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), hello, server_hostname="node").do_handshake()
    s = socket.create_connection(("127.0.0.1", port), DEADLINE, (source, 0))
    s.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
    s.sendall(hello.read())
    return s


def answered_at(s):
    _, ancillary, _, _ = s.recvmsg(1, 64)
    return struct.unpack("qq", ancillary[0][2])


def test_handshakes_of_one_address_let_others_pass(w):
    """The load balancer connects in the middle of a flood."""
    n, port, _ = https_node(w)
    pause([n])
    sockets = [begin_handshake(port, "127.0.0.1" if number == 100 else "127.0.0.2") for number in range(200)]
    n.process.send_signal(signal.SIGCONT)

    times = [answered_at(s) for s in sockets]
    for s in sockets:
        s.close()
    assert sum(at < times[100] for at in times) < 50


def test_malformed_request_over_tls_gets_one_answer(w):
    _, port, certificate = https_node(w)
    context = ssl.create_default_context(cafile=certificate)
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port), DEADLINE), server_hostname="127.0.0.1") as s:
        s.sendall(b"NONSENSE\r\n\r\n")
        answer = http.client.HTTPResponse(s)
        answer.begin()
        assert (answer.status, answer.read()) == (400, b"this is not a request of HTTP/1.1")
    assert api_request(port, "GET", "/healthz", scheme="https", context=context) == (200, "ok\n")


def test_connections_of_one_address_displace_each_other(w):
    """A load balancer has connected and has yet to send its request, as during a handshake."""
    _, port = api_node(w, "maxConnections = 8;")
    with contextlib.ExitStack() as stack:
        balancer = stack.enter_context(socket.create_connection(("127.0.0.1", port), DEADLINE))
        flood = [stack.enter_context(socket.create_connection(("127.0.0.1", port), DEADLINE, ("127.0.0.2", 0))) for _ in range(30)]
        assert flood[10].recv(1) == b""

        balancer.sendall(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert balancer.recv(12) == b"HTTP/1.1 200"
