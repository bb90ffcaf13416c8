"""Plugins: authentication, authorization, and invalid shared objects.  SPDX-License-Identifier: Apache-2.0"""
import os
import subprocess
import time

from deadlines import DEADLINE
from mqtt import AUTH, CLOSED, CONNACK, Client
from passwords import DATA, METHOD, auth_send
from programs import copy_plugin


def assert_refused(port, reason, **kw):
    c = Client(port, 5)
    c.connect("x", ok=False, **kw)
    assert c.connect_result() == reason, kw


def check_config(w, n):
    """The result of --test-config with the configuration of n: (exit code, text)."""
    r = subprocess.run([w.args.broker, "--config", n.conf, "--test-config"], capture_output=True, text=True, timeout=DEADLINE)
    return r.returncode, r.stdout + r.stderr


def test_plugin_authenticates_and_authorizes(w):
    n = w.node(auth="plugin", config='plugins = ["@DIR@/door.so=swordfish"];\n')
    copy_plugin("door", os.path.join(n.dir, "door.so"))
    n.start()
    assert_refused(n.port, 0x86, user="ann", password="wrong")
    assert_refused(n.port, 0x86, user="ann")
    assert_refused(n.port, 0x87)  # it requires a user name
    assert_refused(n.port, 0x87, user="guest1", password="swordfish")  # not a user of the plugin, and no other method is asked
    ann, bob = Client(n.port, 5), Client(n.port, 4)
    ann.connect("ann", user="ann", password="swordfish")
    bob.connect("bob", user="bob", password="swordfish")
    assert ann.subscribe(("ann/#", 1), ("bob/#", 1), ("notice/x", 0), ("#", 1)) == [1, 0x87, 0, 1]
    assert ann.publish("ann/a", "mine", 1) == 0
    assert ann.message() == ("ann/a", "mine")
    assert ann.publish("bob/a", "his", 1) == 0x87
    assert ann.publish("notice/x", "to all", 1) == 0x87
    assert bob.subscribe(("bob/+", 1)) == [1]
    bob.publish("bob/b", "his", 1)  # ann subscribes to "#", but does not get topics that she may not read
    assert bob.message() == ("bob/b", "his")
    assert ann.publish("ann/c", "last", 1) == 0
    assert ann.message() == ("ann/c", "last")
    assert n.terminate() == 0
    n.log.seek(0)
    assert "let in 2, heard of 2 connections" in n.log.read()


def test_undecided_plugin_login_continues_in_the_chain(w):
    n = w.node(auth="plugin\", \"anonymous", config='plugins = ["@DIR@/door.so=swordfish"];\n')
    n.edit('auth = "plugin", "anonymous"', 'auth = ["plugin", "anonymous"]')
    copy_plugin("door", os.path.join(n.dir, "door.so"))
    n.start()
    c = Client(n.port, 5)
    c.connect("g", user="guest1")
    assert c.subscribe(("bob/#", 1)) == [1]  # without rules of its own
    assert_refused(n.port, 0x86, user="ann", password="wrong")


def test_invalid_plugin_files_are_rejected(w):
    n = w.node(auth="plugin", config='plugins = ["@DIR@/door.so=swordfish"];\n')
    so = os.path.join(n.dir, "door.so")

    def assert_config_error(*words):
        code, text = check_config(w, n)
        assert code == 78, (code, text)
        for word in words + ("plugins",):
            assert word in text, text
        assert len(text.strip().splitlines()) == 1, text

    assert_config_error(so, "No such file")
    copy_plugin("wall_clock", so)
    assert_config_error(so, "does not export bilrost_plugin")
    copy_plugin("future", so)
    assert_config_error(so, "interface 99", "this broker supports 1 to 4")
    copy_plugin("door", so)
    assert check_config(w, n)[0] == 0
    n.edit("door.so=swordfish", "door.so")
    assert_config_error("the word is missing")
    n.launch()  # a start gives the same message
    assert n.process.wait(DEADLINE) == 78
    n.log.seek(0)
    assert "the word is missing" in n.log.read()
    n.edit(n.dir + "/door.so", "door.so")
    assert_config_error("must be an absolute path")


def test_plugin_answers_asynchronously(w):
    n = w.node(auth="plugin", config='plugins = ["@DIR@/slow.so"];\ndrain_seconds = 1;\n')
    copy_plugin("slow", os.path.join(n.dir, "slow.so"))
    n.start()
    gone, waits = Client(n.port, 5), Client(n.port, 4)
    gone.connect("gone", ok=False, user="left")
    waits.connect("waits", ok=False, user="wait")
    gone.drop()  # the client has disconnected when the answer arrives
    assert_refused(n.port, CLOSED, user="rules")
    end, answer = time.monotonic() + DEADLINE, None
    while answer is None:  # repeated until the plugin has received "go"
        go = Client(n.port, 5)
        go.connect("go", user="go")
        answer = waits.recv(1)
        assert time.monotonic() < end
    assert answer.kind == CONNACK and answer.reason == 0
    assert waits.subscribe(("a", 1)) == [1]
    assert go.publish("a", "x", 1) == 0
    assert waits.message() == ("a", "x")
    Client(n.port, 5).connect("late", ok=False, user="late")  # the plugin never answers
    code = n.terminate()
    n.log.seek(0)
    assert code == 0, (code, n.log.read()[-3000:])


def sums_node(w):
    n = w.node(auth="plugin", config='plugins = ["@DIR@/one.so=ONE", "@DIR@/two.so=TWO"];\n')
    for name in ("one", "two"):
        copy_plugin("sums", os.path.join(n.dir, name + ".so"))
    return n.start()


def sums_connect(port, cid, answers=(b"4", b"9"), method="TWO"):
    """The client and its CONNACK, after so many answers."""
    c = Client(port, 5)
    c.connect(cid, ok=False, p=[(METHOD, method), (DATA, cid.encode())])
    sums_answer(c, answers, method)
    return c, c.expect(CONNACK)


def sums_answer(c, answers, method="TWO"):
    for sum_, data in zip((b"2+2", b"3*3"), answers):
        ask = c.expect(AUTH)
        assert (ask.reason, ask.prop(METHOD), ask.prop(DATA)) == (0x18, method, sum_)
        auth_send(c, 0x18, data, method)


def test_plugin_enhanced_authentication(w):
    n = sums_node(w)
    for method in ("ONE", "TWO"):  # only the first step is passed from plugin to plugin
        c, ack = sums_connect(n.port, "ann", method=method)
        assert (ack.reason, ack.prop(METHOD), ack.prop(DATA)) == (0, method, b"bye")
        assert c.subscribe(("ann/#", 1), ("bob/#", 1), ("later/#", 1)) == [1, 0x87, 0x87]
        assert c.publish("ann/x", "mine", 1) == 0
        assert c.message() == ("ann/x", "mine")
    for answers in ((b"5",), (b"4", b"8"), (b"",)):
        c, ack = sums_connect(n.port, "ann", answers)
        assert (ack.reason, ack.prop(METHOD), ack.prop(DATA)) == (0x86, "TWO", b"wrong sum")
        c.closed()
    gone = Client(n.port, 5)
    gone.connect("gone", ok=False, p=[(METHOD, "TWO"), (DATA, b"gone")])
    gone.expect(AUTH)
    gone.drop()  # no plugin continues this exchange
    assert_refused(n.port, 0x8C, p=[(METHOD, "THREE"), (DATA, b"x")])
    assert_refused(n.port, 0x8C, p=[(METHOD, "SCRAM-SHA-256"), (DATA, b"x")])  # not in this listener's chain
    assert_refused(n.port, 0x87, p=[(METHOD, "TWO"), (DATA, b"not its id")])
    assert_refused(n.port, CLOSED, p=[(METHOD, "TWO"), (DATA, b"busy")])
    assert_refused(n.port, CLOSED, p=[(METHOD, "ONE"), (DATA, b"much")])  # longer than AUTH allows
    assert_refused(n.port, 0x87, user="ann", password="x")  # no plugin checks passwords
    assert n.terminate() == 0


def test_plugin_reauthentication(w):
    n = sums_node(w)
    c, _ = sums_connect(n.port, "ann")
    assert c.subscribe(("ann/#", 1), ("early/#", 1)) == [1, 1]
    assert c.publish("later/x", "no", 1) == 0x87
    other, _ = sums_connect(n.port, "carl")
    other.publish("early/x", "allowed", 1)
    assert c.message() == ("early/x", "allowed")
    for _ in range(2):
        auth_send(c, 0x19, b"ann", "TWO")
        ask = c.expect(AUTH)
        assert (ask.reason, ask.prop(DATA)) == (0x18, b"2+2")
        assert c.publish("ann/x", "meanwhile", 1) == 0
        assert c.message() == ("ann/x", "meanwhile")
        auth_send(c, 0x18, b"4", "TWO")
        assert c.expect(AUTH).prop(DATA) == b"3*3"
        auth_send(c, 0x18, b"9", "TWO")
        done = c.expect(AUTH)
        assert (done.reason, done.prop(METHOD), done.prop(DATA)) == (0, "TWO", b"bye")
        assert c.publish("later/x", "yes", 1) in (0, 0x10)  # it has new rules
        other.publish("early/x", "denied now", 1)
        c.nothing()
    for answers in ((b"5",), (b"4", b"8"), (b"4", b"nine")):  # the last answer is correct, but names another user
        c, ack = sums_connect(n.port, "bob")
        assert ack.reason == 0
        auth_send(c, 0x19, b"bob", "TWO")
        sums_answer(c, answers)
        assert c.closed() == 0x87, answers
    assert n.terminate() == 0
