"""The admin API: every endpoint, its roles, and invalid input.  SPDX-License-Identifier: Apache-2.0"""
import grp
import json
import os
import re
import socket
import ssl
import subprocess
import time
import urllib.error

from api import ADMIN, OPERATE, READ, api_get, api_node, api_request, expect_ok, wait_detached, with_api
from case_runner import slow
from clusters import assert_voter_count, cluster_with_api
from deadlines import DEADLINE
from logs import log_of
from mqtt import DISCONNECT, PUBLISH, Client
from ports import free_port
from waiting import assert_equal, retry


def test_api_requires_a_token(w):
    n, port = api_node(w)
    assert api_request(port, "GET", "/healthz") == (200, "ok\n")
    assert api_request(port, "HEAD", "/healthz")[0] == 200
    assert api_request(port, "GET", "/readyz") == (200, "ready\n")
    status, text = api_request(port, "GET", "/metrics")
    assert status == 200 and "mqtt_connect_count_total" in text and "bilrost_connections" in text
    assert api_request(port, "GET", "/cluster")[0] == 401
    assert api_request(port, "GET", "/nonsense")[0] == 401
    assert api_request(port, "GET", "/cluster", token="wrong")[0] == 401
    assert api_request(port, "GET", "/cluster", token=READ[:-1])[0] == 401
    assert api_request(port, "GET", "/cluster", token=READ)[0] == 200
    assert api_request(port, "GET", "/nonsense", token=READ) == (400, "no such path and method")
    head = dict(tenant_id="default", topic="a", qos=0, client_type="t")
    assert api_request(port, "POST", "/pub", token=READ, body=b"x", **head) == (403, "the role of this token does not allow that")
    assert api_request(port, "POST", "/pub", token=OPERATE, body=b"x", **head)[0] == 200
    assert api_request(port, "DELETE", "/session/inbox", token=OPERATE, tenant_id="default", client_id="x")[0] == 403
    assert api_request(port, "DELETE", "/session/inbox", token=ADMIN, tenant_id="default", client_id="x") == (404, "NO_INBOX")
    # changes and their users are logged, reads are not
    text = log_of(n)
    for reply in ("read at 127.0.0.1: 403", "operate at 127.0.0.1: 200"):
        assert re.search("POST /pub tenant_id=default topic=a qos=0 client_type=t req_id=[0-9]+ by " + reply, text), text
    assert re.search("GET /cluster req_id=[0-9]+ by a wrong token at 127.0.0.1: 401", text), text
    assert "GET /metrics" not in text and READ not in text


def test_api_metrics_can_require_a_token(w):
    _, port = api_node(w, extra="metricsWithoutToken = false;")
    for path in ("/metrics", "/healthz", "/readyz"):
        assert api_request(port, "GET", path)[0] == 401
        assert api_request(port, "GET", path, token=READ)[0] == 200


def test_api_publishes_and_retains(w):
    _, port = api_node(w)
    c = Client(_.port, 5)
    c.connect("c")
    assert c.subscribe(("a/#", 1)) == [1]
    head = dict(tenant_id="default", topic="a/b", qos=1, client_type="test")
    assert api_request(port, "POST", "/pub", token=OPERATE, body=b"hello", **head) == (200, "OK")
    p = c.expect(PUBLISH)
    assert (p.topic, p.payload) == ("a/b", b"hello"), p
    assert api_request(port, "POST", "/pub", token=OPERATE, body=b"x", **dict(head, topic="nobody")) == (200, "NO_MATCH")
    assert api_request(port, "POST", "/retain", token=OPERATE, body=b"kept", **dict(head, topic="r/1")) == (200, "RETAINED")
    assert api_request(port, "POST", "/retain", token=OPERATE, body=b"\xff\x00", **dict(head, topic="r/2", expiry_seconds=99)) \
        == (200, "RETAINED")
    assert c.subscribe(("r/1", 1)) == [1]
    p = c.expect(PUBLISH)
    assert (p.topic, p.payload, p.retain, p.qos) == ("r/1", b"kept", True, 1), p
    got = api_get(port, "/retain", tenant_id="default", payload="true")
    assert [(m["topic"], m["qos"], m["bytes"]) for m in got["messages"]] == [("r/1", 1, 4), ("r/2", 1, 2)], got
    assert got["messages"][0]["payload"] == "kept" and got["messages"][1]["payloadBase64"] == "/wA=", got
    assert got["messages"][1]["expirySeconds"] == 99 and "after" not in got
    first = api_get(port, "/retain", tenant_id="default", limit=1)
    assert [m["topic"] for m in first["messages"]] == ["r/1"] and "payload" not in first["messages"][0]
    rest = api_get(port, "/retain", tenant_id="default", limit=10, after=first["after"])
    assert [m["topic"] for m in rest["messages"]] == ["r/2"], rest
    assert [m["topic"] for m in api_get(port, "/retain", tenant_id="default", topic_filter="r/2")["messages"]] == ["r/2"]
    assert api_request(port, "POST", "/retain", token=OPERATE, body=b"", **dict(head, topic="r/1")) == (200, "CLEARED")
    assert api_request(port, "DELETE", "/retain", token=OPERATE, tenant_id="default", expiry_seconds=3600) == (200, '{"removed":0}')
    assert api_request(port, "DELETE", "/retain", token=OPERATE, tenant_id="default", expiry_seconds=0) == (200, '{"removed":1}')
    assert api_get(port, "/retain", tenant_id="default") == {"messages": []}


def test_api_rejects_bad_input(w):
    n, port = api_node(w)
    c = Client(n.port, 5)
    c.connect("c")
    assert c.subscribe(("#", 0)) == [0]
    head = dict(tenant_id="default", topic="a/b", qos=1, client_type="test")

    def pub(**change):
        h = dict(head, **change)
        return api_request(port, "POST", "/pub", token=OPERATE, body=b"x", **{k: v for k, v in h.items() if v is not None})
    assert pub(qos=3) == (400, "INVALID_QOS")
    assert pub(qos="x") == (400, "INVALID_QOS")
    assert pub(topic="a/#") == (403, "UNACCEPTED_TOPIC")
    assert pub(topic="/".join("x" * 257)) == (403, "UNACCEPTED_TOPIC")
    assert pub(tenant_id="nobody") == (404, "no such tenant")
    for name in ("tenant_id", "topic", "qos", "client_type"):
        assert pub(**{name: None}) == (400, "header not found: " + name)
    for bad in ("0", "-1", "x", "4294967296", ""):
        assert pub(expiry_seconds=bad) == (400, "expiry_seconds must be a number from 1 to 4294967295, or a time such as 90s, 5m, 1h or 7d")
    assert api_request(port, "POST", "/pub", token=OPERATE, body=b"x" * 300000, **head)[0] == 413
    for path in ("/session", "/session/inbox", "/sessions", "/subs", "/retain"):
        assert api_request(port, "GET", path, token=READ) == (400, "header not found: tenant_id"), path
    assert api_request(port, "GET", "/sessions", token=READ, tenant_id="default", limit=0)[0] == 400
    assert api_request(port, "GET", "/sessions", token=READ, tenant_id="default", limit=1001)[0] == 400
    assert api_request(port, "GET", "/retain", token=READ, tenant_id="default", topic_filter="a/#/b") == (400, "TOPIC_FILTER_INVALID")
    kill = dict(tenant_id="default", client_type="t", client_id="c")
    assert api_request(port, "DELETE", "/kill", token=OPERATE, **dict(kill, server_redirect="away"))[0] == 400
    assert api_request(port, "DELETE", "/kill", token=OPERATE, tenant_id="default") == (400, "header not found: client_type")
    assert api_request(port, "PUT", "/sub", token=OPERATE, tenant_id="default", client_id="c", topic_filter="a/#/b", sub_qos=1) \
        == (400, "TOPIC_FILTER_INVALID")
    assert api_request(port, "PUT", "/sub", token=OPERATE, tenant_id="default", client_id="c", topic_filter="a", sub_qos=3)[0] == 400
    for method in ("PUT", "PATCH", "OPTIONS"):
        assert api_request(port, method, "/pub", token=ADMIN, body=b"x", **head) == (400, "no such path and method"), method
    assert api_request(port, "GET", "/store/ranges", token=READ, store_name="nothing")[0] == 404
    assert api_request(port, "GET", "/service/landscape", token=READ, service_name="nothing")[0] == 404
    assert api_request(port, "GET", "/cluster/", token=READ)[0] == 400
    c.nothing()
    assert api_get(port, "/subs", tenant_id="default", client_id="c")["subscriptions"][0]["topicFilter"] == "#"
    with socket.create_connection(("127.0.0.1", port)) as s:
        s.sendall(b"NONSENSE\r\n\r\n")
        s.settimeout(DEADLINE)
        assert b" 400 " in s.recv(4096)
    with socket.create_connection(("127.0.0.1", port)) as s:  # a header that does not end
        s.settimeout(DEADLINE)
        s.sendall(b"GET /cluster HTTP/1.1\r\n" + b"x: " + b"y" * 20000 + b"\r\n\r\n")
        assert b" 400 " in s.recv(4096)
    assert api_request(port, "GET", "/healthz") == (200, "ok\n")


@slow("takes about 10 s")
def test_api_closes_slow_clients(w):
    n, port = api_node(w)
    slow = [socket.create_connection(("127.0.0.1", port)) for _ in range(20)]
    for s in slow:
        s.sendall(b"POST /pub HTTP/1.1\r\nContent-Length: 10\r\n\r\nabc")
    assert api_request(port, "GET", "/healthz") == (200, "ok\n")
    end = time.monotonic() + DEADLINE
    for s in slow:
        s.settimeout(max(0.1, end - time.monotonic()))
        got = b""
        while part := s.recv(4096):
            got += part
        assert b" 408 " in got and got.endswith(b"the request did not arrive whole within 10 s"), got
        s.close()
    assert api_request(port, "GET", "/healthz") == (200, "ok\n")
    assert log_of(n).count("the request did not arrive whole within 10 s by 127.0.0.1: 408") == 20


def test_api_with_tls(w):
    n = w.node()
    key, cert = os.path.join(n.dir, "k.pem"), os.path.join(n.dir, "c.pem")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=localhost",
                    "-addext", "subjectAltName=IP:127.0.0.1,DNS:localhost", "-keyout", key, "-out", cert],
                   check=True, capture_output=True)
    port = with_api(n, 'enableSSL = true; sslConfig: { certFile = "%s"; keyFile = "%s"; };' % (cert, key))
    n.start()
    context = ssl.create_default_context(cafile=cert)
    assert api_request(port, "GET", "/healthz", scheme="https", context=context) == (200, "ok\n")
    assert api_request(port, "GET", "/cluster", scheme="https", context=context)[0] == 401
    assert api_request(port, "GET", "/cluster", scheme="https", context=context, token=READ)[0] == 200
    try:
        api_request(port, "GET", "/healthz")
        assert False, "answered without TLS"
    except (OSError, urllib.error.URLError):
        pass


def test_api_unix_socket_group(w):
    n, _ = api_node(w)
    path = os.path.join(n.dir, "api.sock")
    assert os.stat(path).st_mode & 0o777 == 0o660, oct(os.stat(path).st_mode)
    with socket.socket(socket.AF_UNIX) as s:
        s.connect(path)
        s.sendall(b"DELETE /kill HTTP/1.1\r\nHost: x\r\nConnection: close\r\ntenant_id: default\r\nclient_type: t\r\n"
                  b"client_id: x\r\n\r\n")
        got = b""
        while part := s.recv(4096):
            got += part
    assert b" 404 " in got and got.endswith(b"NO_SESSION"), got
    assert "by uid %d: 404" % os.getuid() in log_of(n)


def status_for_group(path, gid):
    """The answer to a process of the user nobody with this group: the status, or "" if it may not connect."""
    read, write = os.pipe()
    if (child := os.fork()) == 0:
        reply = b""
        try:
            os.setgroups([])
            os.setgid(gid)
            os.setuid(65534)
            with socket.socket(socket.AF_UNIX) as s:
                s.connect(path)
                s.sendall(b"GET /cluster HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
                reply = s.recv(4096).split()[1]
        except PermissionError:
            pass
        finally:
            os.write(write, reply)
            os._exit(0)
    os.close(write)
    os.waitpid(child, 0)
    with os.fdopen(read) as f:
        return f.read()


def test_api_unix_socket_access_by_user_and_group(w):
    if os.getuid() != 0:
        raise w.skip("needs root to change the user")
    n, _ = api_node(w, extra='unixGroup = "daemon";')
    os.chmod(n.dir, 0o755)
    path = os.path.join(n.dir, "api.sock")
    assert status_for_group(path, grp.getgrnam("daemon").gr_gid) == "200"
    assert status_for_group(path, 65534) == ""
    with socket.socket(socket.AF_UNIX) as s:
        s.connect(path)
        s.sendall(b"GET /cluster HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        assert s.recv(4096).split()[1] == b"200"


def test_api_lists_sessions_by_page(w):
    n, port = api_node(w)
    live = []
    for i in range(7):
        c = Client(n.port, 5)
        c.connect("live-%d" % i)
        assert c.subscribe(("a/%d" % i, 1)) == [1]
        live.append(c)
    persistent = Client(n.port, 5)
    persistent.connect("kept-0", clean=False, p=[(0x11, 600)])
    assert persistent.subscribe(("k/#", 2), ("$share/g/s", 1), ("all", 0)) == [2, 1, 0]
    persistent.disconnect()
    wait_detached(port, "kept-0")
    back = Client(n.port, 5)
    back.connect("kept-1", clean=False, will=("gone", "x", 1, True, [(0x18, 9)]), p=[(0x11, 600)])
    want = ["kept-0", "kept-1"] + ["live-%d" % i for i in range(7)]
    got = retry(lambda: one_page(port, want))
    by_id = {s["clientId"]: s for s in got}
    assert not by_id["kept-0"]["online"] and by_id["kept-0"]["inbox"]["subscriptions"] == 3, by_id["kept-0"]
    assert by_id["kept-1"]["online"] and by_id["kept-1"]["persistent"] and "owner" in by_id["kept-1"]["inbox"]
    assert by_id["live-3"]["protocol"] == "5.0" and by_id["live-3"]["address"].startswith("127.0.0.1:")
    names, after, pages = [], "", 0
    while True:
        page = api_get(port, "/sessions", tenant_id="default", limit=2, **({"after": after} if after else {}))
        assert len(page["sessions"]) <= 2
        names += [s["clientId"] for s in page["sessions"]]
        pages += 1
        if "after" not in page:
            break
        after = page["after"]
    assert names == want and pages >= 5, names
    assert [s["clientId"] for s in api_get(port, "/sessions", tenant_id="default", prefix="kept-")["sessions"]] == want[:2]
    assert [s["clientId"] for s in api_get(port, "/sessions", tenant_id="default", online="true", limit=3)["sessions"]] \
        == ["kept-1", "live-0", "live-1"]
    assert api_get(port, "/sessions", tenant_id="other") == {"sessions": []}
    # their subscriptions
    subs = api_get(port, "/subs", tenant_id="default")["subscriptions"]
    assert sorted((s["clientId"], s["topicFilter"], s["qos"]) for s in subs) == sorted(
        [("kept-0", "$share/g/s", 1), ("kept-0", "all", 0), ("kept-0", "k/#", 2)]
        + [("live-%d" % i, "a/%d" % i, 1) for i in range(7)]), subs
    assert [s["clientId"] for s in api_get(port, "/subs", tenant_id="default", topic_filter="a/4")["subscriptions"]] == ["live-4"]
    assert len(api_get(port, "/subs", tenant_id="default", client_id="kept-0")["subscriptions"]) == 3
    assert len(api_get(port, "/subs", tenant_id="default", limit=3)["subscriptions"]) == 4  # kept-0, kept-1 and live-0
    # one of each
    got = api_get(port, "/session", tenant_id="default", client_id="live-3")
    assert got["type"] == "MQTT" and got["tenantId"] == "default" and got["clientId"] == "live-3"
    meta = dict(got["metadata"])  # BifroMQ's ClientInfo
    assert int(meta.pop("channelId")) > 0 and meta == {
        "ver": "5", "userId": "", "clientId": "live-3", "address": got["address"], "broker": got["node"], "sessionType": "t"}, got
    assert api_request(port, "GET", "/session", token=READ, tenant_id="default", client_id="kept-0") == (404, "NO_SESSION")
    assert api_request(port, "GET", "/session", token=READ, tenant_id="default", client_id="live-3", user_id="x") == (404, "NO_SESSION")
    got = api_get(port, "/session/inbox", tenant_id="default", client_id="kept-0")  # BifroMQ's InboxState, and more
    assert (got["expirySeconds"], got["undeliveredMsgCount"], got["unfetchedQoS0MsgCount"]) == (600, 0, 0), got
    assert got["createdAt"] <= got["detachedAt"] == got["lastActiveAt"] and got["dropOldest"] is True, got
    assert {f: o["qos"] for f, o in got["topicFilters"].items()} == {"k/#": 2, "$share/g/s": 1, "all": 0}, got
    got = api_get(port, "/session/inbox", tenant_id="default", client_id="kept-1")
    assert got["will"] == {"topic": "gone", "qos": 1, "isRetain": True, "delaySeconds": 9} and "detachedAt" not in got, got
    got = api_get(port, "/session/inbox", tenant_id="default", client_id="live-3")  # a clean session: listed by its node
    assert got["expirySeconds"] == 0 and got["topicFilters"] == {
        "a/3": {"qos": 1, "subId": 0, "retainAsPublished": False, "noLocal": False}}, got
    assert api_request(port, "GET", "/session/inbox", token=READ, tenant_id="default", client_id="nobody") == (404, "NO_INBOX")
    # stored sessions are deleted by age
    assert api_request(port, "DELETE", "/session", token=OPERATE, tenant_id="default", expiry_seconds=3600) == (200, '{"removed":0}')
    assert api_request(port, "DELETE", "/session", token=OPERATE, tenant_id="default", expiry_seconds=0) == (200, '{"removed":1}')
    assert api_request(port, "GET", "/session/inbox", token=READ, tenant_id="default", client_id="kept-0") == (404, "NO_INBOX")
    assert api_request(port, "DELETE", "/session/inbox", token=ADMIN, tenant_id="default", client_id="kept-1") == (200, "OK")
    back.closed()


def one_page(port, want):
    got = api_get(port, "/sessions", tenant_id="default")
    assert [s["clientId"] for s in got["sessions"]] == want and "after" not in got, got
    return got["sessions"]


def test_api_subscribes_for_a_client(w):
    n, port = api_node(w)
    for cid, kw in (("clean", {}), ("kept", {"clean": False, "p": [(0x11, 600)]})):
        c = Client(n.port, 5)
        c.connect(cid, **kw)
        who = dict(token=OPERATE, tenant_id="default", client_id=cid)
        assert api_request(port, "PUT", "/sub", topic_filter="s/+", sub_qos=1, **who) == (200, "OK"), cid
        assert api_request(port, "PUT", "/sub", topic_filter="s/+", sub_qos=1, **who) == (200, "EXISTS"), cid
        assert api_request(port, "POST", "/pub", token=OPERATE, body=b"x", tenant_id="default", topic="s/1", qos=1,
                           client_type="t") == (200, "OK")
        assert c.message() == ("s/1", "x")
        assert api_request(port, "PUT", "/sub", topic_filter="$share/g/s/+", sub_qos=2, **who) == (200, "OK"), cid
        assert [(s["topicFilter"], s["qos"]) for s in api_get(port, "/subs", tenant_id="default", client_id=cid)["subscriptions"]] \
            in ([("s/+", 1), ("$share/g/s/+", 2)], [("$share/g/s/+", 2), ("s/+", 1)])
        assert api_request(port, "DELETE", "/unsub", topic_filter="s/+", **who) == (200, "OK"), cid
        assert api_request(port, "DELETE", "/unsub", topic_filter="s/+", **who) == (200, "NO_SUB"), cid
        assert api_request(port, "DELETE", "/unsub", topic_filter="$share/g/s/+", **who) == (200, "OK"), cid
        c.publish("s/1", "y", 1)
        c.nothing()
    assert api_request(port, "PUT", "/sub", token=OPERATE, tenant_id="default", client_id="kept", user_id="x", topic_filter="s",
                       sub_qos=0) == (404, "NO_SESSION")
    assert api_request(port, "PUT", "/sub", token=OPERATE, tenant_id="default", client_id="nobody", topic_filter="s", sub_qos=0) \
        == (404, "NO_SESSION")


def test_api_disconnects_clients_users_and_tenants(w):
    n, port = api_node(w)

    def clients(*names):
        out = []
        for cid, user in names:
            c = Client(n.port, 5)
            c.connect(cid, user=user)
            out.append(c)
        return out
    head = dict(token=OPERATE, tenant_id="default", client_type="t")
    a, b, c = clients(("a", None), ("b", None), ("c", None))
    assert api_request(port, "DELETE", "/kill", client_id="a", **head) == (200, '{"killed":1}')
    assert a.closed() == 0x98
    assert api_request(port, "DELETE", "/kill", client_id="a", **head) == (404, "NO_SESSION")
    assert api_request(port, "DELETE", "/kill", client_id="b", server_redirect="temp_use", server_reference="other:1883", **head) \
        == (200, '{"killed":1}')
    p = b.expect(DISCONNECT)
    assert p.reason == 0x9C and p.prop(0x1C) == "other:1883", (p.reason, p.props)
    assert api_request(port, "DELETE", "/kill", client_id="c", server_redirect="move", server_reference="new:1883", **head)[0] == 200
    assert c.expect(DISCONNECT).reason == 0x9D
    many = clients(*[("m-%d" % i, None) for i in range(150)])
    assert api_request(port, "DELETE", "/kill", user_id="somebody", **head) == (404, "NO_SESSION")
    many[0].nothing()
    assert api_request(port, "DELETE", "/kill", **head) == (200, '{"killed":150}')
    assert [m.closed() for m in many] == [0x98] * 150
    assert api_request(port, "DELETE", "/kill", **head) == (404, "NO_SESSION")
    assert api_get(port, "/sessions", tenant_id="default") == {"sessions": []}


def test_api_of_a_single_node(w):
    _, port = api_node(w)
    got = api_get(port, "/cluster")
    assert got["nodes"] == [] and not got["joined"], got
    assert api_get(port, "/services") == ["mqtt.broker", "dist.server", "inbox.server", "retain.server", "session.dict"]
    assert api_get(port, "/stores") == ["dist.worker", "inbox.store", "retain.store", "accounts.store"]
    assert [s["id"] for s in api_get(port, "/service/landscape", service_name="mqtt.broker")] == [got["local"]]
    assert [s["id"] for s in api_get(port, "/store/landscape", store_name="inbox.store")] == [got["local"]]
    assert api_get(port, "/service/traffic", service_name="mqtt.broker") == {}
    assert api_request(port, "PUT", "/service/traffic", token=ADMIN, body=b"{}", service_name="mqtt.broker")[0] == 409
    assert api_request(port, "DELETE", "/cluster", token=ADMIN, node_id=got["local"])[0] == 409
    assert api_get(port, "/status")["nodes"][0]["id"] == got["local"]


# The answer about rules that have no effect.
NO_EFFECT_ANSWER = "OK, but without effect: every node does this for its own clients; only session.dict follows the rules"


def test_api_on_any_node_serves_the_whole_cluster(w):
    nodes, ports = cluster_with_api(w, 3)
    clients = []
    for i in range(6):
        retry(lambda: Client(nodes[i % 3].port, 5).connect("probe"))
        c = Client(nodes[i % 3].port, 5)
        c.connect("c-%d" % i)
        assert c.subscribe(("t/%d" % i, 1)) == [1]
        clients.append(c)
    for p in ports:
        names = [s["clientId"] for s in api_get(p, "/sessions", tenant_id="default", prefix="c-")["sessions"]]
        assert names == ["c-%d" % i for i in range(6)], names
        page = api_get(p, "/sessions", tenant_id="default", prefix="c-", limit=2)
        assert [s["clientId"] for s in page["sessions"]] == ["c-0", "c-1"] and page["after"] == "c-1"
        subs = api_get(p, "/subs", tenant_id="default")["subscriptions"]
        assert [s["topicFilter"] for s in subs if s["clientId"].startswith("c-")] == ["t/%d" % i for i in range(6)]
    ids = [s["node"] for s in api_get(ports[0], "/sessions", tenant_id="default", prefix="c-")["sessions"]]
    assert len(set(ids)) == 3 and ids[0] == ids[3]
    assert api_get(ports[1], "/session", tenant_id="default", client_id="c-2")["node"] == ids[2]
    head = dict(token=OPERATE, tenant_id="default", client_type="t")
    # a publish, a subscription and a disconnect on another node
    retry(lambda: expect_ok(api_request(ports[0], "POST", "/pub", body=b"x", topic="t/1", qos=1, **head)))
    assert clients[1].message() == ("t/1", "x")
    assert api_request(ports[0], "PUT", "/sub", client_id="c-2", topic_filter="more", sub_qos=1, **head) == (200, "OK")
    retry(lambda: expect_ok(api_request(ports[1], "POST", "/pub", body=b"y", topic="more", qos=1, **head)))
    assert clients[2].message() == ("more", "y")
    assert api_request(ports[0], "DELETE", "/unsub", client_id="c-2", topic_filter="more", **head) == (200, "OK")
    assert api_request(ports[2], "DELETE", "/kill", client_id="c-0", **head) == (200, '{"killed":1}')
    assert clients[0].closed() == 0x98
    status, text = api_request(ports[1], "DELETE", "/kill", **head)
    assert status == 200 and json.loads(text)["killed"] >= 5, text
    assert [c.closed() for c in clients[1:]] == [0x98] * 5
    # rules are the same on all nodes
    rules = {"": {"": 1}, "acme": {"fast": 3}}
    assert api_request(ports[0], "PUT", "/service/traffic", token=ADMIN, body=json.dumps(rules).encode(),
                       service_name="inbox.server") == (200, NO_EFFECT_ANSWER)
    assert api_request(ports[0], "PUT", "/service/traffic", token=ADMIN, body=json.dumps(rules).encode(),
                       service_name="session.dict") == (200, "OK")
    for p in ports[1:]:
        retry(lambda: assert_equal(api_get(p, "/service/traffic", service_name="inbox.server"), rules))
    for bad in (b"", b"[]", b"{", b'{"a":1}', b'{"a":{"g":-1}}', b'{"a":{"g":"x"}}', b'{"b":{"g":1},"a":7}'):
        assert api_request(ports[0], "PUT", "/service/traffic", token=ADMIN, body=bad, service_name="inbox.server")[0] == 400, bad
    assert api_request(ports[1], "DELETE", "/service/traffic", token=ADMIN, body=b'["acme"]', service_name="inbox.server") == (200, "OK")
    retry(lambda: assert_equal(api_get(ports[2], "/service/traffic", service_name="inbox.server"), {"": {"": 1}}))
    assert api_request(ports[0], "PUT", "/service/group", token=ADMIN, body=b'["fast"]', service_name="inbox.server",
                       server_id=ids[1]) == (200, NO_EFFECT_ANSWER)
    retry(lambda: assert_equal({s["id"]: s["groups"] for s in api_get(ports[2], "/service/landscape", service_name="inbox.server")},
                               {ids[0]: [], ids[1]: ["fast"], ids[2]: []}))


def assert_has_replica(port, node_id):
    """A node that has just joined gets its replica later, and then the members of the range."""
    ranges = api_get(port, "/store/ranges", store_name="inbox.store", store_id=node_id)
    assert_not_empty(ranges)
    for r in ranges:
        assert r["role"] in ("leader", "follower", "learner", "candidate") and node_id in json.dumps(r["clusterConfig"]), r


def test_api_reads_stored_data_from_any_node(w):
    nodes, ports = cluster_with_api(w, 3)
    head = dict(token=OPERATE, tenant_id="default", client_type="t")
    mine = dict(tenant_id="default", client_id="kept")
    retry(lambda: Client(nodes[0].port, 5).connect("probe"))
    c = Client(nodes[0].port, 5)
    c.connect("kept", clean=False, p=[(0x11, 3600)])
    assert c.subscribe(("q/+", 1)) == [1]
    for p in ports:
        retry(lambda: assert_equal(api_get(p, "/session/inbox", **mine)["subscriptions"], 1))
        assert api_request(p, "GET", "/session/inbox", token=READ, user_id="bob", **mine) == (404, "NO_INBOX")
    c.disconnect()
    wait_detached(ports[0], "kept")
    for i, p in enumerate(ports):
        retry(lambda: expect_ok(api_request(p, "POST", "/pub", body=b"x", topic="q/%d" % i, qos=1, **head)))
        retry(lambda: assert_equal(api_request(p, "POST", "/retain", body=b"x", topic="r/%d" % i, qos=i, **head), (200, "RETAINED")))
    for p in ports:
        retry(lambda: assert_equal(api_get(p, "/session/inbox", **mine)["queued"], 3))
        retry(lambda: assert_equal([(m["topic"], m["qos"]) for m in api_get(p, "/retain", tenant_id="default")["messages"]],
                                   [("r/0", 0), ("r/1", 1), ("r/2", 2)]))
        retry(lambda: assert_equal([(s["topicFilter"], s["online"]) for s in api_get(p, "/subs", **mine)["subscriptions"]], [("q/+", False)]))
    for p in ports:
        retry(lambda: assert_not_empty(api_get(p, "/store/landscape", store_name="retain.store")))  # changes on other nodes arrive by gossip
        local = api_get(p, "/cluster")["local"]
        retry(lambda: assert_has_replica(p, local))
        assert api_request(p, "GET", "/store/ranges", token=READ, store_name="inbox.store",
                           store_id="00000000-0000-0000-0000-00000000000a") == (404, "no such node (bilrostctl cluster shows them)")
    assert retry(lambda: assert_equal(api_request(ports[1], "DELETE", "/retain", expiry_seconds=0, **head), (200, '{"removed":3}'))) is None
    retry(lambda: assert_equal(api_get(ports[2], "/retain", tenant_id="default"), {"messages": []}))
    assert api_request(ports[2], "DELETE", "/session", expiry_seconds=0, **head) == (200, '{"removed":1}')
    retry(lambda: assert_equal(api_request(ports[0], "GET", "/session/inbox", token=READ, **mine), (404, "NO_INBOX")))


def assert_not_empty(rows):
    assert rows


@slow("takes about 10 s")
def test_api_shows_and_changes_ranges(w):
    nodes, ports = cluster_with_api(w, 3)
    for p in ports:
        retry(lambda: assert_voter_count(p, 3))
    ids = [m["id"] for m in api_get(ports[0], "/cluster")["nodes"]]

    def led():
        found = api_get(ports[1], "/store/ranges", store_name="inbox.store")[0]
        assert "leader" in found, found  # not while it moves between two nodes
        return found

    r = retry(led)
    assert r["boundary"] == {"startKey": None, "endKey": None} and sorted(r["clusterConfig"]["voters"]) == sorted(ids)
    other = next(i for i in ids if i != r["leader"])
    head = dict(token=ADMIN, store_name="inbox.store", range_id=r["id"])
    assert api_request(ports[0], "PUT", "/store/range/transfer", node_id="x", **head)[0] == 400
    assert api_request(ports[0], "PUT", "/store/range/transfer", token=ADMIN, store_name="inbox.store", range_id="1-2", node_id=other)[0] == 400
    two = ",".join(ids[:2])
    status, text = api_request(ports[0], "PUT", "/store/range/config", voters=two, **head)
    assert status == 400 and "odd" in text, text
    assert api_request(ports[0], "PUT", "/store/range/config", voters=ids[0] + "," + ids[0] + "," + ids[1], **head)[0] == 400
    assert api_request(ports[0], "PUT", "/store/range/split", key="xyz", **head)[0] == 400
    status, text = api_request(ports[0], "PUT", "/store/range/recover", confirm="yes", **head)
    assert status == 400 and "lost" in text, text

    def transfer():  # the balancer may have moved the leader meanwhile
        follower = min(set(ids) - {led()["leader"]})
        expect_ok(api_request(ports[0], "PUT", "/store/range/transfer", node_id=follower, **head))
    retry(transfer)
    # the other nodes know the new leader a moment later
    got = retry(lambda: status_of_three(ports[2]))
    assert all(n["memoryBytes"] > 1 << 20 and n["diskBytes"] > 0 for n in got["nodes"])
    # a node dies: the others report it, and what to do
    nodes[2].kill()
    dead = retry(lambda: dead_alarm(ports[0]))
    assert "bilrostctl cluster forget" in dead["do"], dead
    assert api_request(ports[0], "DELETE", "/cluster", token=ADMIN, node_id=ids[0] if ids[0] not in dead["what"] else ids[1])[0] == 409
    gone = next(i for i in ids if i in dead["what"])
    assert api_request(ports[0], "DELETE", "/cluster", token=ADMIN, node_id=gone) == (200, "OK")
    retry(lambda: assert_equal([m["state"] for m in api_get(ports[1], "/cluster")["nodes"] if m["id"] == gone], ["left"]))


def status_of_three(port):
    got = api_get(port, "/status")
    assert len(got["nodes"]) == 3 and all(n["ready"] for n in got["nodes"]), got["nodes"]
    assert got["ranges"]["total"] >= 3 and got["ranges"]["withoutQuorum"] == 0, got["ranges"]
    return got


def dead_alarm(port):
    found = [a for a in api_get(port, "/status")["alarms"] if "is dead" in a["what"]]
    assert found, "no alarm yet"
    return found[0]


def test_api_answers_during_shutdown(w):
    n, port = api_node(w)
    clients = []
    for i in range(50):
        c = Client(n.port, 4)
        c.connect("c-%d" % i)
        clients.append(c)
    socks = []
    for _ in range(10):
        s = socket.create_connection(("127.0.0.1", port))
        s.sendall(b"GET /sessions HTTP/1.1\r\nHost: x\r\ntenant_id: default\r\nAuthorization: Bearer " + READ.encode() + b"\r\n\r\n")
        socks.append(s)
    n.process.terminate()
    assert n.process.wait(DEADLINE) == 0


def test_reload_with_a_first_gossip_key_keeps_the_tokens(w):
    n, port = api_node(w, data=True, config='clusterConfig : { enable = true; env = "keys"; host = "127.0.0.1"; port = %d; };\n'
                             'rpcConfig : { port = %d; };\n' % (free_port(), free_port()))
    n.file("tokens", "admin %s\n" % ADMIN)
    n.edit('env = "keys";', 'env = "keys"; keyFile = "%s";' % n.file("keys", "ab" * 32 + "\n"))
    n.reload("to add the first key")
    assert api_request(port, "GET", "/metrics", READ)[0] == 200


def test_reload_with_a_bad_token_file_changes_nothing(w):
    """Everything is checked before anything is applied: tokens, settings and listeners stay the same."""
    n, port = api_node(w)
    n.file("tokens", "nonsense\n")
    other = free_port()
    n.edit("listeners = ( ", 'listeners = ( { kind = "tcp"; address = "127.0.0.1:%d"; auth = "anonymous"; }, ' % other)
    with open(n.conf, "a") as f:
        f.write("tenants : { default : { MaximumQoS = 1; }; };\n")
    n.reload("nothing was changed")
    assert api_request(port, "GET", "/metrics", READ)[0] == 200
    c = Client(n.port, 5)
    assert c.connect().prop(0x24) is None
    try:
        Client(other)
        assert False, "the new listener is open"
    except ConnectionRefusedError:
        pass
