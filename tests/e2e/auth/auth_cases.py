"""Authentication and authorization of clients.  SPDX-License-Identifier: Apache-2.0"""
from clients import assert_connect_refused
from deadlines import DEADLINE
from mqtt import AUTH, DISCONNECT, Client
from passwords import DATA, METHOD, Scram, auth_send, password_node, scram_connect


def test_password_and_acl(w):
    n = password_node(w)
    assert_connect_refused(n.port, 4, 0x04, user="alice", password="wrong")
    assert_connect_refused(n.port, 5, 0x86, user="alice", password="wrong")
    assert_connect_refused(n.port, 5, 0x86, user="nobody", password="secret")
    assert_connect_refused(n.port, 5, 0x87)
    c = Client(n.port, 5)
    c.connect("c", user="alice", password="secret")
    assert c.subscribe(("a/b", 1), ("b/#", 1), ("a/secret", 0), ("own/alice/x", 2)) == [1, 0x87, 0x87, 2]
    assert c.subscribe(("#", 0)) == [0]  # a partial match: messages that it may not read are left out
    assert c.unsubscribe("#") == [0]
    w2 = Client(n.port, 5)
    w2.connect("w2", user="alice", password="secret")
    assert w2.subscribe(("a/#", 1)) == [1]
    assert c.publish("a/b", "yes", 1) == 0
    assert w2.message() == ("a/b", "yes")
    assert c.message() == ("a/b", "yes")
    assert c.publish("b/c", "no", 1) == 0x87
    assert c.publish("a/secret", "no", 2) == 0x87


def test_will_requires_publish_permission(w):
    """Otherwise a client without this permission could publish by closing its connection. The client is admitted
    without its will; a permitted will is published."""
    n = password_node(w)
    alice = {"user": "alice", "password": "secret"}
    watch = Client(n.port, 5)
    watch.connect("watch", **alice)
    assert watch.subscribe(("a/#", 1)) == [1]
    for version in (4, 5):
        for t in ("b/c", "$SYS/broker/uptime", "a/secret"):
            c = Client(n.port, version)
            c.connect("x", will=(t, "denied", 1, True), clean=version == 5, **alice)
            c.drop()
        c = Client(n.port, version)
        c.connect("x", will=("a/b", "gone %d" % version, 1, False), **alice)
        c.drop()
        assert watch.message() == ("a/b", "gone %d" % version)
    assert "the will is dropped" in n.tail(20000) and n.tail(20000).count("WILL_DISTED") <= 2


def test_shutdown_during_password_checks(w):
    """Also with the second SIGTERM, which does not wait for clients."""
    n = password_node(w)
    waiting = []
    for i in range(60):
        c = Client(n.port, 4)
        c.connect("w%d" % i, ok=False, user="alice", password="secret")
        waiting.append(c)
    n.process.terminate()
    n.process.terminate()
    assert n.process.wait(DEADLINE) == 0


def test_scram_authenticates_client_and_server(w):
    n = password_node(w, "scram")
    c, ack = scram_connect(n.port, "sam", "pencil")
    assert ack.reason == 0
    assert c.subscribe(("own/sam/x", 1), ("own/alice/x", 1)) == [1, 0x87]  # the user is sam
    for user, password in (("sam", "wrong"), ("alice", "secret"), ("nobody", "pencil")):  # alice has no SCRAM keys
        c, ack = scram_connect(n.port, user, password)
        assert (ack.reason, ack.prop(DATA)) == (0x86, b"e=invalid-proof")
        c.closed()
    assert_connect_refused(n.port, 5, 0x87, user="sam", password="pencil")  # the chain has no password method
    assert_connect_refused(n.port, 5, 0x8C, p=[(METHOD, "GS2-KRB5"), (DATA, b"x")])
    assert_connect_refused(n.port, 5, 0x87, p=[(METHOD, "SCRAM-SHA-256"), (DATA, b"nonsense")])
    assert_connect_refused(n.port, 5, 0x87, p=[(METHOD, "SCRAM-SHA-256")])


def test_plain_password_with_scram_keys(w):
    n = password_node(w)
    assert_connect_refused(n.port, 5, 0x8C, p=[(METHOD, "SCRAM-SHA-256"), (DATA, b"n,,n=sam,r=x")])
    assert_connect_refused(n.port, 4, 0x04, user="sam", password="wrong")
    c = Client(n.port, 4)
    c.connect("c", user="sam", password="pencil")


def test_scram_reauthentication(w):
    n = password_node(w, "scram")
    for user, password, want in (("sam", "pencil", 0), ("sam", "wrong", 0x87), ("alice", "secret", 0x87)):
        c, _ = scram_connect(n.port, "sam", "pencil")
        c.subscribe(("own/sam/x", 1))
        for _ in range(2):
            s = Scram(user, password)
            auth_send(c, 0x19, s.begin())
            ask = c.expect(AUTH)
            assert ask.reason == 0x18
            assert c.publish("own/sam/x", "meanwhile", 1) == 0
            assert c.message() == ("own/sam/x", "meanwhile")
            auth_send(c, 0x18, s.proof(ask.prop(DATA)))
            if want:
                assert c.closed() == want
                break
            ack = c.expect(AUTH)
            assert ack.reason == 0 and s.is_server(ack.prop(DATA))
    c, _ = scram_connect(n.port, "sam", "pencil")
    auth_send(c, 0x19, b"x", "OTHER")
    assert c.expect(DISCONNECT).reason == 0x82
