"""The admin API by its table: each endpoint with each role, with missing headers, and with invalid bodies.
SPDX-License-Identifier: Apache-2.0"""
import glob
import http.client
import json
import os
import re

from api import ADMIN, OPERATE, READ, api_get, api_node, api_request, raw_request, wait_detached, with_api
from clusters import assert_all_ready, assert_voter_count, disable_balancer
from deadlines import DEADLINE
from logs import log_of
from mqtt import PUBLISH, Client
from paths import TOP
from routes import BODY, endpoints, valid_headers
from waiting import assert_equal, retry

ROLES = ["", "read", "operate", "admin"]
TOKEN = {"read": READ, "operate": OPERATE, "admin": ADMIN}


class SeededCluster:
    """A cluster of one node with some data of every kind that a request could change."""

    def __init__(self, w):
        ports = []
        self.node = w.cluster(1, prepare=lambda n: ports.append(with_api(n)))[0]
        self.port = ports[0]
        retry(lambda: assert_all_ready(ports))
        self.live = Client(self.node.port, 5)
        self.live.connect("live")
        assert self.live.subscribe(("roles/#", 1)) == [1]
        persistent = Client(self.node.port, 5)
        persistent.connect("kept", clean=False, p=[(0x11, 3600)])
        assert persistent.subscribe(("kept/#", 1)) == [1]
        persistent.disconnect()
        head = dict(tenant_id="default", topic="roles/there", qos=1, client_type="t")
        retry(lambda: assert_equal(self.call_api("admin", "POST", "/retain", body=b"x", **head), (200, "RETAINED")))
        wait_detached(self.port, "kept")
        self.before = self.snapshot()

    def call_api(self, role, method, path, **kw):
        return api_request(self.port, method, path, token=TOKEN.get(role, role), **kw)

    def snapshot(self):
        get = lambda path, **h: api_get(self.port, path, **h)
        sessions = get("/sessions", tenant_id="default")
        for s in sessions["sessions"]:
            s.pop("memoryBytes", None)
        return {"sessions": sessions, "subs": get("/subs", tenant_id="default"), "retained": get("/retain", tenant_id="default"),
                "tenant": get("/tenant", tenant_id="default")["settings"],
                "drains": get("/drain"), "traffic": get("/service/traffic", service_name="session.dict"),
                "rules": get("/store/balancer", store_name="inbox.store"),
                "groups": [s["groups"] for s in get("/service/landscape", service_name="session.dict")],
                "revoked": [m.get("revoked") for m in get("/cluster")["nodes"]],
                "keys": get("/cluster/keyring")["keys"]}

    def assert_unchanged(self):
        assert self.snapshot() == self.before, (self.snapshot(), self.before)
        self.live.nothing()


def assert_audited(n, line):
    """The log has exactly one such line."""
    text = log_of(n)
    assert len(re.findall("api.audit.*" + line, text)) == 1, (line, [x for x in text.splitlines() if "api.audit" in x][-5:])


def assert_one_sentence(text):
    assert text and "\n" not in text.strip() and len(text) < 300 and "<" not in text, text


def test_each_endpoint_requires_its_role(w):
    g = SeededCluster(w)
    for method, path, role, is_open, headers in endpoints():
        who = "%s %s" % (method, path)
        head = valid_headers(path, headers)
        for given in ("", "a wrong token of this length", "read", "operate", "admin"):
            is_known = given in ROLES
            if is_known and ROLES.index(given) >= ROLES.index(role):
                if not any(headers.values()):
                    continue  # a valid request
                assert g.call_api(given, method, path, body=BODY.get(who))[0] == 400, (who, given)  # it has the role, but more headers are needed
                continue
            if is_open:
                assert g.call_api(given, method, path)[0] == 200, (who, given)
                continue
            rid = "%d" % (abs(hash((who, given))) % 2**60)
            status, text = g.call_api(given, method, path, body=BODY.get(who), req_id=rid, **head)
            assert status == (403 if is_known and given else 401), (who, given, status, text)
            assert_one_sentence(text)
            assert_audited(g.node, r"%s .*req_id=%s by %s at 127\.0\.0\.1: %d" % (
                re.escape(who), rid, given if is_known and given else "a wrong token" if given else "nobody", status))
    g.assert_unchanged()
    assert READ not in log_of(g.node) and ADMIN not in log_of(g.node)


def test_each_endpoint_rejects_invalid_requests(w):
    g = SeededCluster(w)
    for method, path, role, _, headers in endpoints():
        who, head = "%s %s" % (method, path), valid_headers(path, headers)
        for h in head:
            rest = {k: v for k, v in head.items() if k != h}
            want = (400, "header not found: " + h)
            assert g.call_api(role, method, path, body=BODY.get(who), **rest) == want, (who, h)
            assert g.call_api(role, method, path, body=BODY.get(who), **dict(rest, **{h: ""})) == want, (who, h)
        for h, like in (("no_such", ""), ("tenant-id", "; it is called tenant_id"), ("balancerFactoryClass", "; it is called "
                        "balancer_factory_class" if "balancer_factory_class" in headers else "")):
            want = (400, "%s %s has no header %s%s" % (method, path, h.title(), like))  # as urllib writes it
            assert g.call_api(role, method, path, body=BODY.get(who), **dict(head, **{h: "x"})) == want, (who, h)
        wrong = {k: v for k, v in (("limit", "x"), ("expiry_seconds", "-1"), ("qos", "3"), ("sub_qos", "3"), ("node_id", "x"),
                                   ("server_id", "x"), ("store_id", "x"), ("range_id", "x"), ("voters", "x"), ("order", "x"),
                                   ("server_redirect", "x"), ("topic_filter", "a/#/b"), ("confirm", "yes"), ("version", "x"))
                 if k in headers and not (k == "topic_filter" and path == "/subs") and not (k == "confirm" and path == "/drain")}
        for h, v in wrong.items():
            status, text = g.call_api(role, method, path, body=BODY.get(who), **dict(head, **{h: v}))
            assert status == 400, (who, h, status, text)
            assert_one_sentence(text)
        for h, v in (("store_name", "nothing"), ("service_name", "nothing"), ("tenant_id", "nobody")):
            if h in head and (h != "tenant_id" or method == "POST"):
                assert g.call_api(role, method, path, body=BODY.get(who), **dict(head, **{h: v}))[0] == 404, (who, h)
        if BODY.get(who, b"x")[:1] in b"{[":
            for bad in (b"", b"{", b"7", b"nonsense", b'[{"a":1}]', b'{"a":[1]}', b"\xff\xfe"):
                own = {"server_id": api_get(g.port, "/cluster")["local"]} if "server_id" in head else {}
                status, text = g.call_api(role, method, path, body=bad, **dict(head, **own))
                is_rule = path == "/store/balancer/rules" and bad == b'{"a":[1]}'  # JSON, and no rule
                assert status == (409 if is_rule else 400), (who, bad, status, text)
                assert_one_sentence(text)
        for other in {"GET", "POST", "PUT", "DELETE", "PATCH", "OPTIONS"} - {m for m, p, _, _, _ in endpoints() if p == path}:
            assert g.call_api("admin", other, path, body=b"x", **head) == (400, "no such path and method"), (who, other)
    g.assert_unchanged()


def test_misspelled_headers_are_rejected(w):
    """An unknown header would be ignored, and the request would apply to all clients of the tenant and all their
    messages."""
    n, port = api_node(w)
    clients = [Client(n.port, 5) for _ in range(2)]
    for i, c in enumerate(clients):
        c.connect("c%d" % i)
    request = lambda method, path, **h: api_request(port, method, path, token=ADMIN, tenant_id="default", client_type="t", **h)
    for slip in ("client-id", "clientid", "ClientId", "client_ids", "topic"):
        status, text = request("DELETE", "/kill", **{slip: "c0"})
        assert status == 400 and text.startswith("DELETE /kill has no header " + slip.title()), (slip, text)
    for slip, meant in (("username", "user_id"), ("user", "user_id"), ("User-Name", "user_id"), ("client", "client_id"), ("cleint", "client_id"),
                        ("clientname", "client_id"), ("usrid", "user_id")):
        status, text = request("DELETE", "/kill", **{slip: "c0"})
        assert (status, text) == (400, "DELETE /kill has no header %s; did you mean %s?" % (slip.title(), meant)), (slip, text)
    for empty in ("client_id", "user_id"):  # an empty variable
        status, text = request("DELETE", "/kill", **{empty: ""})
        assert (status, text) == (400, empty + " is empty: without it this would be done to all clients of the tenant"), text
    for where in ("?clientid=c0", "?x=1&user_id=u"):
        status, text = request("DELETE", "/kill" + where)
        assert status == 400 and "DELETE /kill has no parameter" in text, text
    assert request("POST", "/retain", body=b"x", topic="a/b", qos=1) == (200, "RETAINED")
    assert request("DELETE", "/retain", expiry_seconds=0, topic_filter="other/#")[0] == 400
    assert len(api_get(port, "/retain", tenant_id="default")["messages"]) == 1
    for c in clients:
        c.nothing()
    for usual in ("User-Agent", "Client-IP", "X-Client-Id", "Range", "Prefer", "Server", "Priority", "Traceparent", "Cookie"):
        assert request("GET", "/sessions", **{usual: "x"})[0] == 200, usual
    assert request("DELETE", "/kill?client_id=c0", client_id="c0") == (200, '{"killed":1}')  # nothing was deleted
    assert request("DELETE", "/kill") == (200, '{"killed":1}')  # without a header that names a client, the request means all


def test_invalid_http_requests_are_answered_and_logged(w):
    n, port = api_node(w)
    c = Client(n.port, 5)
    c.connect("c")
    assert c.subscribe(("#", 1)) == [1]
    auth = b"Authorization: Bearer " + ADMIN.encode() + b"\r\n"
    request = b"POST /pub HTTP/1.1\r\n" + auth + b"tenant_id: default\r\ntopic: x\r\nqos: 1\r\nclient_type: t\r\n"
    for data, status, why in (
            (b"NONSENSE\r\n\r\n", 400, "this is not a request of HTTP/1.1"),
            (b"GET /cluster HTTP/1.1\r\nno colon\r\n\r\n", 400, "this is not a request of HTTP/1.1"),
            (b"FOO /cluster HTTP/1.1\r\n" + auth + b"\r\n", 400, "no such path and method"),
            (request + b"Content-Length: 300000\r\n\r\n", 413, "the body is larger than 262144 bytes")):
        before = log_of(n).count("api.audit")
        got = raw_request(port, data)
        assert got == (status, why), (data, got)
        assert log_of(n).count("api.audit") == before + 1, data
    assert_audited(n, "the body is larger than 262144 bytes by 127.0.0.1: 413")
    for path in ("/nonsense", "/cluster/", "//cluster", "/CLUSTER", "/%zz"):
        assert api_request(port, "GET", path, token=READ) == (400, "no such path and method"), path
    assert_audited(n, "GET /nonsense req_id=[0-9]+ by read at 127.0.0.1: 400")
    c.nothing()


def test_request_headers_are_logged(w):
    n, port = api_node(w)
    live = Client(n.port, 5)
    live.connect("live")
    assert live.subscribe(("a/#", 1)) == [1]
    c = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)  # keep-alive: one connection for all requests

    def request(method, path, body=None, **headers):
        c.request(method, path, body=body, headers=dict(headers, Authorization="Bearer " + ADMIN))
        a = c.getresponse()
        return a.status, a.read().decode(), a.getheader("req_id")
    assert request("GET", "/services", req_id="77")[2] == "77"
    first, second = (int(request("GET", "/services", **h)[2]) for h in ({}, {"req_id": "not a number"}))
    assert 0 < first < second
    head = dict(tenant_id="default", topic="a/b", qos="1", client_type="billing", client_meta_region="eu", client_meta_Build="7")
    assert request("POST", "/pub", body=b"x", req_id="78", **head) == (200, "OK", "78")
    p = live.expect(PUBLISH)
    assert [v for k, v in p.props if k == 0x26] == [("region", "eu"), ("Build", "7")], p.props
    assert_audited(n, "client_type=billing client_meta_region=eu client_meta_Build=7 req_id=78 by admin at 127.0.0.1: 200")
    assert request("POST", "/retain", body=b"x", **dict(head, topic="elsewhere"))[:2] == (200, "RETAINED")
    assert live.subscribe(("elsewhere", 1)) == [1]
    assert ("region", "eu") in [v for k, v in live.expect(PUBLISH).props if k == 0x26]
    assert request("DELETE", "/kill", tenant_id="default", client_type="ops", client_id="nobody", client_meta_why="test")[0] == 404
    assert_audited(n, "DELETE /kill tenant_id=default client_type=ops client_id=nobody client_meta_why=test req_id=")
    assert request("POST", "/pub", body=b"x", **dict(head, client_meta_bad="\xff"))[:2] == (
        400, "a client_meta_ header is not UTF-8")


def test_user_id_restricts_client_requests(w):
    """With user_id beside client_id, the client of another user does not match."""
    ctl = os.path.join(os.path.dirname(w.args.broker), "bilrostctl")
    n = w.node(auth="password", config='auth : { password_file = "@DIR@/passwords"; };\n')
    port, path = with_api(n), n.file("passwords", "")
    for name in ("ann", "bob"):
        w.tool(ctl, "passwd", path, name, stdin=name + "\n")
    n.start()
    clients = {}
    for cid, user in (("a1", "ann"), ("a2", "ann"), ("b1", "bob")):
        clients[cid] = Client(n.port, 5)
        clients[cid].connect(cid, user=user, password=user, clean=False, p=[(0x11, 600)])
    a1 = dict(tenant_id="default", client_id="a1")
    request = lambda method, path, **h: api_request(port, method, path, token=ADMIN, **h)
    assert api_get(port, "/session", user_id="ann", **a1)["userId"] == "ann"
    assert api_get(port, "/session/inbox", user_id="ann", **a1)["expirySeconds"] == 600
    assert [s["clientId"] for s in api_get(port, "/sessions", tenant_id="default", user_id="ann")["sessions"]] == ["a1", "a2"]
    for method, path, more in (("GET", "/session", {}), ("GET", "/session/inbox", {}), ("DELETE", "/session/inbox", {}),
                               ("PUT", "/sub", {"topic_filter": "x", "sub_qos": 0}), ("DELETE", "/unsub", {"topic_filter": "x"}),
                               ("DELETE", "/kill", {"client_type": "t"})):
        assert request(method, path, user_id="bob", **a1, **more)[0] == 404, (method, path)
    assert request("DELETE", "/kill", tenant_id="default", client_type="t", user_id="ann", client_id="") \
        == (400, "client_id is empty: without it this would be done to all clients of the user")
    clients["a1"].nothing()
    assert request("DELETE", "/kill", tenant_id="default", client_type="t", user_id="ann") == (200, '{"killed":2}')
    assert [clients[c].closed() for c in ("a1", "a2")] == [0x98] * 2
    clients["b1"].nothing()
    wait_detached(port, "a1")
    assert request("DELETE", "/session/inbox", user_id="ann", **a1) == (200, "OK")
    retry(lambda: assert_equal(request("GET", "/session/inbox", **a1), (404, "NO_INBOX")))


def test_admin_commands_apply_to_all_nodes(w):
    ports, key = [], os.urandom(32).hex()

    def prepare(n):
        ports.append(with_api(n))
        n.edit("clusterConfig : {", 'clusterConfig : { keyFile = "%s";' % n.file("keys", key + "\n"))
    w.cluster(3, prepare=prepare)
    retry(lambda: assert_all_ready(ports))
    for p in ports:
        retry(lambda: assert_voter_count(p, 3))
    order = lambda i, method, path, body=None, **h: api_request(ports[i], method, path, token=ADMIN, body=body, **h)
    # a new key is added and used, and the old one is removed on all nodes
    signed = "-----BEGIN CMS-----\nabc\n-----END CMS-----\n"
    assert order(0, "PUT", "/cluster/ca", b"abc")[0] == 400
    assert order(0, "PUT", "/cluster/ca", signed.encode()) == (200, "OK")
    for p in ports:
        retry(lambda p=p: assert_equal(api_request(p, "GET", "/cluster/ca", token=ADMIN), (200, signed)))
    retry(lambda: assert_equal([(k["holders"], k["users"]) for k in api_get(ports[0], "/cluster/keyring")["keys"]], [(3, 3)]))
    old = api_get(ports[0], "/cluster/keyring")["keys"]
    fresh = os.urandom(32).hex().encode()
    retry(lambda: assert_equal(order(1, "PUT", "/cluster/keyring", fresh, order="add"), (200, "OK: 3 of 3 members")))
    mine = next(k["key"] for k in api_get(ports[1], "/cluster/keyring")["keys"] if k["key"] != old[0]["key"])
    retry(lambda: assert_equal(order(0, "PUT", "/cluster/keyring", order="use", key=mine), (200, "OK: 3 of 3 members")))
    retry(lambda: assert_equal(order(2, "PUT", "/cluster/keyring", order="remove", key=old[0]["key"]), (200, "OK: 3 of 3 members")))
    for p in ports:
        retry(lambda: assert_equal([(k["key"], k["holders"], k["users"]) for k in api_get(p, "/cluster/keyring")["keys"]], [(mine, 3, 3)]))
    # a range is split, and its members are changed
    disable_balancer(ports, "retain.store", "RangeLeaderBalancer")  # a range refuses changes while its leader moves
    for i in range(4):
        retry(lambda: assert_equal(order(0, "POST", "/retain", b"x", tenant_id="default", topic="r/%d" % i, qos=1, client_type="t"),
                                   (200, "RETAINED")))
    ranges = lambda i: api_get(ports[i], "/store/ranges", store_name="retain.store")
    r = ranges(1)[0]
    head = dict(store_name="retain.store", range_id=r["id"])
    retry(lambda: assert_equal(order(1, "PUT", "/store/range/split", key="64", **head), (200, "OK")))
    for i in range(3):
        retry(lambda: assert_equal([x["boundary"]["endKey"] for x in ranges(i)], ["64", None]))
    assert order(2, "PUT", "/store/range/config", voters=",".join(r["clusterConfig"]["voters"]), version=r["ver"], **head) == (
        409, "the range has another version now: read it again")
    balancer = dict(store_name="retain.store", balancer_factory_class="ReplicaCntBalancer")
    rule = lambda i: json.loads(order(i, "GET", "/store/balancer", **balancer)[1])["disable"]
    assert order(0, "PUT", "/store/balancer/disable", **balancer) == (200, "OK")
    retry(lambda: assert_equal([rule(i) for i in range(3)], [True] * 3))
    retry(lambda: assert_equal(order(2, "PUT", "/store/range/config", voters=ranges(2)[0]["leader"], **head), (200, "OK")))
    retry(lambda: assert_equal([len(x["clusterConfig"]["voters"]) for x in ranges(0) if x["id"] == r["id"]], [1]))
    assert order(1, "PUT", "/store/balancer/enable", **balancer) == (200, "OK")
    retry(lambda: assert_equal([rule(i) for i in range(3)], [False] * 3))
    retry(lambda: assert_voter_count(ports[2], 3))  # the balancers have repaired it
    # the certificate of a lost node
    revoked = lambda i: [m["id"] for m in api_get(ports[i], "/cluster")["nodes"] if m.get("revoked")]
    ids = [m["id"] for m in api_get(ports[0], "/cluster")["nodes"]]
    mine = api_get(ports[0], "/cluster")["local"]
    assert order(0, "PUT", "/cluster/revoked", node_id=mine) == (409, "a node cannot revoke itself: ask another one")
    lost = next(i for i in ids if i != mine)
    assert order(0, "PUT", "/cluster/revoked", node_id=lost) == (200, "OK")
    retry(lambda: assert_equal([revoked(i) for i in range(3) if api_get(ports[i], "/cluster")["local"] != lost], [[lost]] * 2))
    assert order(0, "DELETE", "/cluster/revoked", node_id=lost) == (200, "OK")
    retry(lambda: assert_equal([revoked(i) for i in range(3)], [[]] * 3))


def test_every_endpoint_has_a_test(w):
    """tests/e2e/README.md has a row for every endpoint, and every test in it exists."""
    with open(os.path.join(TOP, "tests/e2e/README.md")) as f:
        rows = dict(re.findall(r"^\| `(\w+ /[^`]*)` \| (.*) \|$", f.read(), re.M))
    assert list(rows) == ["%s %s" % (m, p) for m, p, _, _, _ in endpoints()]
    tests = "".join(open(p).read() for p in glob.glob(os.path.join(TOP, "tests/e2e/*/*_cases.py")))
    for who, names in rows.items():
        assert names, who
        for name in names.split():
            assert re.search(r"^def %s\(" % name, tests, re.M), (who, name)
