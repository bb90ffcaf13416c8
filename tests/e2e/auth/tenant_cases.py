"""Clients of several tenants on one port.  SPDX-License-Identifier: Apache-2.0"""
import os

from accounts import CHANGE_TIMEOUT, account_cluster, assert_disconnected, assert_refused, login
from certificates import issue_certificate, make_authority, tls
from clients import PERSISTENT, client_on_socket, first_receiver
from clusters import wait_three_voters
from ctl import Trace, checked_output, ctl
from logs import wait_logged
from mqtt import CONNACK, DISCONNECT, Client
from programs import copy_plugin
from ranges import range_at
from waiting import assert_equal, retry
from web_tokens import jwt_login, jwt_node, token
from websocket_client import WebSocket

TENANTS = "tenants : { red : { maxConnections = 2; MaximumQoS = 1; }; blue : { }; };\n"


def test_tenant_is_chosen_by_user(w):
    """Clients of two tenants have the same identifiers and topics on one port, and are separate, also on other nodes."""
    nodes = account_cluster(w, config=TENANTS)
    checked_output(ctl(w, nodes[0], "user", "add", "ann", "--tenant", "red", stdin="x\n"))
    checked_output(ctl(w, nodes[1], "user", "add", "ben", "--tenant", "blue", stdin="x\n"))
    checked_output(ctl(w, nodes[2], "user", "add", "cid", stdin="x\n"))
    ann, ben, cid = (retry(lambda n=n, u=u: login(n, u, "x", "same", will=("t", u + " is gone", 1, False), clean=False, p=[(0x11, 60)]), CHANGE_TIMEOUT)
                     for n, u in zip(nodes, ("ann", "ben", "cid")))
    watch = [retry(lambda u=u: login(nodes[0], u, "x", "watch"), CHANGE_TIMEOUT) for u in ("ann", "ben", "cid")]
    for c in (ann, ben, cid, *watch):
        c.subscribe(("t", 2))
    for c, text in ((ann, "of red"), (ben, "of blue"), (cid, "of default")):
        assert c.publish("t", text, 1) == 0
    for pair, text in zip(zip((ann, ben, cid), watch), ("of red", "of blue", "of default")):
        for c in pair:
            assert c.message(CHANGE_TIMEOUT) == ("t", text)
            c.nothing()
    ann.drop()
    assert watch[0].message(CHANGE_TIMEOUT) == ("t", "ann is gone")
    watch[1].nothing()
    retry(lambda: login(nodes[1], "ben", "x", "same", clean=False, p=[(0x11, 60)]), CHANGE_TIMEOUT)  # takes over one session
    assert ben.expect(DISCONNECT, CHANGE_TIMEOUT).reason == 0x8E
    cid.nothing()


def test_limits_and_bans_of_the_users_tenant(w):
    n, = account_cluster(w, 1, config=TENANTS)
    checked_output(ctl(w, n, "user", "add", "ann", "--tenant", "red", stdin="x\n"))
    checked_output(ctl(w, n, "user", "add", "ben", "--tenant", "blue", stdin="x\n"))
    checked_output(ctl(w, n, "user", "add", "cid", stdin="x\n"))
    c = Client(n.port, 5)
    c.connect("r0", ok=False, user="ann", password="x")
    assert c.expect(CONNACK).prop(0x24) == 1  # Maximum QoS of the tenant
    two = [c, login(n, "ann", "x", "r1")]
    assert_refused(n, "ann", "x", 0x97)
    others = [login(n, "ben", "x", "b%d" % i) for i in range(3)]
    for c in two + others:
        c.disconnect()
    checked_output(ctl(w, n, "ban", "client", "dev", "--tenant", "blue"))
    retry(lambda: assert_refused_as(n, "ben", "dev", 0x8A), CHANGE_TIMEOUT)
    retry(lambda: login(n, "ann", "x", "dev"), CHANGE_TIMEOUT)

    # the user gets another tenant, and its clients reconnect there
    b = login(n, "ben", "x", "mover")
    checked_output(ctl(w, n, "user", "tenant", "ben", "default"))
    assert_disconnected(b)
    c = login(n, "cid", "x", "other")
    c.subscribe(("t", 1))
    retry(lambda: login(n, "ben", "x", "mover"), CHANGE_TIMEOUT).publish("t", "hello", 1)
    assert c.message(CHANGE_TIMEOUT) == ("t", "hello")
    checked_output(ctl(w, n, "user", "tenant", "ben", ""))  # the tenant of the listener: the same one
    assert "red" in checked_output(ctl(w, n, "user"))

    # a tenant that does not exist
    assert "no such tenant" in ctl(w, n, "user", "tenant", "ben", "green")[2]
    assert "no such tenant" in ctl(w, n, "user", "add", "eve", "--tenant", "green", stdin="x\n")[2]
    n.terminate()
    n.edit("red :", "green :")
    n.start()
    retry(lambda: assert_refused(n, "ann", "x", 0x87), CHANGE_TIMEOUT)
    wait_logged(n, 'its tenant "red" does not exist')


def assert_refused_as(n, user, cid, want):
    c = Client(n.port, 5)
    c.connect(cid, ok=False, user=user, password="x")
    assert c.expect(CONNACK).reason == want


def readers_of(ports):
    """A subscriber in each tenant, by its name."""
    readers = {}
    for name, port in ports.items():
        c = readers[name] = Client(port, 5)
        c.connect("reader")
        c.subscribe(("t", 0))
    return readers


def only_receiver(readers, c, text):
    """The name of the only subscriber that gets a message of c."""
    assert c.publish("t", text, 1) == 0
    name = list(readers)[first_receiver(list(readers.values()))]
    for r in readers.values():
        assert r.recv(0.05) is None
        r.nothing()
    return name


def test_tenant_is_chosen_by_token(w):
    """Over TCP and WebSocket. The token takes precedence over the listener."""
    n = jwt_node(w, 'jwt_tenant_claim = "org";')
    n.edit("apiServerConfig", 'tenants : { red : { loginName = "7, Red Ltd."; }; blue : { }; };\napiServerConfig')
    ports = {name: n.add_listener("tcp", 'tenant = "%s";' % name) for name in ("default", "red", "blue")}
    ws = n.add_listener("ws", 'path = "/mqtt";')
    n.edit('"127.0.0.1:%d"; auth = "anonymous"' % ws, '"127.0.0.1:%d"; auth = "jwt"' % ws)
    n.start()
    readers = readers_of(ports)
    for org, want in (("red", "red"), ("7, Red Ltd.", "red"), ("blue", "blue"), (None, "default")):
        password = token(**({"org": org} if org else {}))
        c, reason = jwt_login(n.port, password)
        assert reason == 0 and only_receiver(readers, c, "x") == want
        c = client_on_socket(WebSocket(ws))
        c.connect("w", user="ignored", password=password)
        assert only_receiver(readers, c, "x") == want
    assert jwt_login(n.port, token(org="green"))[1] == 0x87
    wait_logged(n, 'its tenant "green" does not exist')
    assert jwt_login(n.port, token(org=7))[1] == 0x86
    n.edit("Red Ltd.", "Red Inc.")
    n.reload()
    assert jwt_login(n.port, token(org="7, Red Ltd."))[1] == 0x87
    assert jwt_login(n.port, token(org="7, Red Inc."))[1] == 0


def test_trace_of_a_tenant_includes_connect(w):
    """Although only the login names the tenant."""
    n, = account_cluster(w, 1, config=TENANTS)
    for user, tenant in (("ann", "red"), ("ben", "blue")):
        checked_output(ctl(w, n, "user", "add", user, "--tenant", tenant, stdin="x\n"))
    t = Trace(w, n, "client", "dev", "--tenant", "red")

    def seen():
        c = login(n, "ann", "x", "dev")
        assert any(x.get("packet") == "CONNECT" and x["userId"] == "ann" for x in t.lines)  # the trace has begun
        return c
    c = retry(seen, CHANGE_TIMEOUT)
    t.saw(type="sent", packet="CONNACK", reason=0)
    login(n, "ben", "x", "dev").publish("t", "of another tenant", 1)
    c.publish("t", "x", 1)
    t.saw(type="received", packet="PUBLISH", userId="ann")
    assert not [x for x in t.lines if x.get("userId") == "ben" and x["type"] == "received" and x["packet"] == "PUBLISH"], t.lines
    t.end()


def test_tenant_is_chosen_by_certificate(w):
    """With every authentication method."""
    n = w.node(config="tenants : { red : { }; blue : { }; };\n")
    ca = make_authority(w, n.dir, "ca")
    keys = 'certFile = "%s"; keyFile = "%s"; trustCertsFile = "%s"; clientAuth = "REQUIRE"; ' % (*issue_certificate(w, n.dir, ca, "server"), ca[0])
    by_o, by_ou = n.add_listener("tls", keys + 'tenantIdentity = "O";'), n.add_listener("tls", keys + 'tenantIdentity = "OU";')
    n.edit('"127.0.0.1:%d"; auth = "anonymous"' % by_ou, '"127.0.0.1:%d"; auth = "certificate"' % by_ou)
    ports = {name: n.add_listener("tcp", 'tenant = "%s";' % name) for name in ("default", "red", "blue")}
    n.start()
    readers = readers_of(ports)
    for subject, of_o, of_ou in (("a/O=red/OU=blue", "red", "blue"), ("b/O=blue", "blue", "default")):
        cert = issue_certificate(w, n.dir, ca, subject)
        for port, want in ((by_o, of_o), (by_ou, of_ou)):
            c = tls(port, ca[0], cert)
            c.connect("c")
            assert only_receiver(readers, c, "x") == want, (subject, want)
    c = tls(by_o, ca[0], issue_certificate(w, n.dir, ca, "c/O=green"))
    c.connect("c", ok=False)
    assert c.expect(CONNACK).reason == 0x87


def test_tenant_is_chosen_by_plugin(w):
    n = w.node(auth="plugin", config='plugins = ["@DIR@/tenant.so"];\ntenants : { red : { }; };\n')
    copy_plugin("tenant", os.path.join(n.dir, "tenant.so"))
    ports = {name: n.add_listener("tcp", 'tenant = "%s";' % name) for name in ("default", "red")}
    n.start()
    readers = readers_of(ports)
    for password, want in (("red", "red"), (None, "default")):
        c = Client(n.port, 5)
        c.connect("c", user="ann", password=password)
        assert only_receiver(readers, c, "x") == want
    assert_refused(n, "ann", "green", 0x87)


LIMITS = "tenants : { red : { maxSessions = 3; maxSubscriptions = 4; }; };\n"


def reason(n, user, cid, version=5, **kw):
    """The reason code in the CONNACK of a persistent session, which disconnects at once."""
    c = Client(n.port, version)
    c.connect(cid, ok=False, user=user, password="x", **{**PERSISTENT, **kw})
    code = c.expect(CONNACK).reason
    if code == 0:
        c.disconnect()
    return code


def test_tenant_limits_apply_to_the_whole_cluster(w):
    """Sessions and subscriptions on all nodes, also while one is down."""
    nodes = account_cluster(w, config=LIMITS)
    wait_three_voters(nodes)
    for user, tenant in (("ann", "red"), ("cid", "default")):
        checked_output(ctl(w, nodes[0], "user", "add", user, "--tenant", tenant, stdin="x\n"))
    for n in nodes:
        retry(lambda n=n: login(n, "ann", "x"), CHANGE_TIMEOUT)
        retry(lambda n=n: login(n, "cid", "x"), CHANGE_TIMEOUT)
    assert [reason(n, "ann", "s%d" % i) for i, n in enumerate(nodes)] == [0, 0, 0]
    for n in nodes:
        assert reason(n, "ann", "s3") == 0x97
        assert reason(n, "ann", "s3", 4, p=()) == 3
        assert reason(n, "ann", "s0") == 0  # it has its session already
        assert reason(n, "cid", "s3") == 0
        login(n, "ann", "x")  # a clean session is not stored
        wait_logged(n, "the tenant has maxSessions", CHANGE_TIMEOUT)
    c = login(nodes[0], "ann", "x", "s0", **PERSISTENT)
    assert c.subscribe(("a", 1), ("b", 1), ("$share/g/c", 1)) == [1, 1, 1]
    live = [retry(lambda n=n: login(n, "ann", "x"), CHANGE_TIMEOUT) for n in nodes]
    retry(lambda: assert_equal(live[1].subscribe(("a", 1)), [1]), CHANGE_TIMEOUT)

    def is_full(x):
        codes = x.subscribe(("d", 1), ("e", 1))
        x.unsubscribe("d", "e")  # a node whose index is behind grants one, and would then always grant it
        assert codes == [0x97, 0x97], codes
    for x in live[0], live[2]:
        retry(lambda x=x: is_full(x), CHANGE_TIMEOUT)
    assert live[1].subscribe(("a", 0)) == [0]
    assert c.subscribe(("a", 0), ("f", 1), ("$share/g/c", 0)) == [0, 0x97, 0]

    nodes[1].kill()
    for n in nodes[0], nodes[2]:  # a node admits new sessions while it finds no leader that counts them
        retry(lambda n=n: assert_equal(reason(n, "ann", "s1"), 0))
    retry(lambda: assert_equal(reason(nodes[0], "ann", "s3"), 0x97), CHANGE_TIMEOUT)
    retry(lambda: assert_equal(reason(nodes[2], "ann", "s1", clean=True, p=()), 0), CHANGE_TIMEOUT)  # ends its session
    retry(lambda: assert_equal(reason(nodes[2], "ann", "s3"), 0), CHANGE_TIMEOUT)
    c.unsubscribe("b")
    x = login(nodes[2], "ann", "x")
    retry(lambda: assert_equal(x.subscribe(("d", 1)), [1]), CHANGE_TIMEOUT)


def test_retained_limit_applies_over_all_ranges(w):
    """After a second, because the numbers of other ranges are not requested for each message."""
    n, = account_cluster(w, 1, config="tenants : { red : { maxRetained = 6; maxRetainedBytes = 2000; }; };\n")
    checked_output(ctl(w, n, "user", "add", "ann", "--tenant", "red", stdin="x\n"))
    c = retry(lambda: login(n, "ann", "x"), CHANGE_TIMEOUT)
    for t in "abc", "xyz":
        for x in t:
            assert c.publish(x, "1", 1, retain=True) == 0x10
    assert c.publish("d", "1", 1, retain=True) == 0x97
    store = range_at(n, "retain.store", b"red\0m")["id"]
    checked_output(ctl(w, n, "range", "split", "retain.store", store, (b"red\0m").hex()))

    def refuses(topic, payload="1"):
        code = c.publish(topic, payload, 1, retain=True)
        assert c.publish(topic, "", 1, retain=True) == 0x10
        assert code == 0x97
    for topic in "d", "u":
        retry(lambda topic=topic: refuses(topic), CHANGE_TIMEOUT)
    assert c.publish("a", "2", 1, retain=True) == 0x10  # replaced
    for topic in "a", "x":
        assert c.publish(topic, "", 1, retain=True) == 0x10
    retry(lambda: assert_equal(c.publish("u", "y" * 1000, 1, retain=True), 0x10), CHANGE_TIMEOUT)
    retry(lambda: refuses("b", "y" * 1000), CHANGE_TIMEOUT)
