"""Failed logins delay their client, address and user; a client that reconnects in a loop is delayed.
SPDX-License-Identifier: Apache-2.0"""
import base64
import hashlib
import threading
import time

from case_runner import slow
from clients import assert_connect_refused
from deadlines import DEADLINE
from logs import wait_logged
from mqtt import CONNACK, Client

HEAD = b"PROXY TCP4 %s 192.0.2.1 5555 1883\r\n"


def password_node(w):
    """A node that is not started yet. Its password hash has the format of mosquitto: with Argon2, logins on a busy machine fail too slowly
    to reach the limits."""
    n, salt = w.node(auth="password", config='auth : { password_file = "@DIR@/passwords"; };\n'), b"twelve bytes"
    digest = hashlib.pbkdf2_hmac("sha512", b"secret", salt, 101)
    n.file("passwords", "alice:$7$101$%s$%s\n" % (base64.b64encode(salt).decode(), base64.b64encode(digest).decode()))
    return n


def login(port, cid, password="secret", head=b"", version=5):
    """The reason code of CONNACK and the time until it arrived."""
    c, began = Client(port, version), time.monotonic()
    if head:
        c.raw(head)
    c.connect(cid, ok=False, user="alice", password=password)
    reason = c.expect(CONNACK, DEADLINE).reason
    took = time.monotonic() - began
    c.drop()
    return reason, took


def test_wrong_passwords_delay_only_their_client(w):
    n = password_node(w).start()
    for i in range(15):
        assert_connect_refused(n.port, 5, 0x86, user="alice", password="wrong")  # all with one client identifier
    wait_logged(n, "LOGIN_THROTTLED", DEADLINE)
    line = next(x for x in n.tail(100000).splitlines() if "LOGIN_THROTTLED" in x)
    assert "alice" in line and "127.0.0.1:" in line and "default" in line, line
    assert login(n.port, "x")[0] == 0  # the right password is accepted after a delay
    seen = n.tail(100000).count("LOGIN_THROTTLED")
    assert login(n.port, "other")[0] == 0
    assert n.tail(100000).count("LOGIN_THROTTLED") == seen


@slow("needs much processor time")
def test_password_guessing_delays_its_address_briefly(w):
    n = password_node(w)
    port = n.add_listener("tcp", 'proxyFrom = [ "127.0.0.0/8" ];')
    n.edit('auth = "anonymous"; proxyFrom', 'auth = "password"; proxyFrom')
    n.start()
    bad, good = HEAD % b"203.0.113.7", HEAD % b"203.0.113.8"
    assert login(port, "phone", head=bad)[0] == 0
    is_over, answers = threading.Event(), []

    def attack(i):
        k = 0
        while not is_over.is_set():
            k += 1
            answers.append(login(port, "g%d-%d" % (i, k), "guess %d %d" % (i, k), bad)[0])
    threads = [threading.Thread(target=attack, args=(i,)) for i in range(50)]
    for t in threads:
        t.start()
    try:
        end = time.monotonic() + DEADLINE
        while 0x9F not in answers:
            assert time.monotonic() < end, answers
            time.sleep(0.05)
        assert login(port, "phone", head=bad)[0] == 0  # a known client of the same address
        assert login(port, "phone", head=good)[0] == 0  # the same client at another address
        assert login(port, "new", head=good)[0] == 0
    finally:
        is_over.set()
        for t in threads:
            t.join()
    assert set(answers) == {0x86, 0x9F}
    end = time.monotonic() + DEADLINE
    while login(port, "new", head=bad)[0] != 0:  # soon after the attack, every client can log in
        assert time.monotonic() < end
        time.sleep(0.05)


def test_duplicate_client_identifiers_are_delayed_and_reported(w):
    n = w.node().start()
    kept = None
    for i in range(24):
        c = Client(n.port, 5)
        c.connect("duplicate", ok=False)
        assert c.expect(CONNACK, DEADLINE).reason == 0
        kept, c = c, kept
    wait_logged(n, "RECONNECT_THROTTLED", DEADLINE)
    assert any("RECONNECT_THROTTLED" in x and "duplicate" in x for x in n.tail(100000).splitlines())
    Client(n.port, 5).connect("single")
    assert not any("RECONNECT_THROTTLED" in x and "single" in x for x in n.tail(100000).splitlines())
