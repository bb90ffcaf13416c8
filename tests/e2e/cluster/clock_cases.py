"""Clients do not see differences between the wall clocks of the nodes.  SPDX-License-Identifier: Apache-2.0"""
import signal
import time

from api import socket_request
from case_runner import slow
from clock import clock_set, with_clock
from clusters import wait_three_voters
from logs import wait_logged
from mqtt import PUBLISH, Client
from names import topic
from ranges import session_leader
from waiting import CLUSTER_TIMEOUT, assert_equal, retry

HOUR, YEAR = 3600, 365 * 86400
EXPIRY = 0x02  # of a message
LIFETIME = 600  # s, of each message


def connect_with_retry(node, cid="", expiry=None):
    """Connects to the node as soon as it serves the session, whose leader may have just failed."""
    def attempt():
        c = Client(node.port, 5)
        c.present = c.connect(cid, clean=expiry is None, p=[(0x11, expiry)] if expiry else ()).present
        return c
    return retry(attempt)


def check_message(got, payload, began):
    """The message was published after `began`, and has aged no faster than the real time."""
    least = LIFETIME - (time.monotonic() - began) - 30  # the clocks differ by hours
    assert got.payload == payload and least < got.prop(EXPIRY) <= LIFETIME, (payload, got.payload, least, got.prop(EXPIRY))


def assert_retained_everywhere(nodes, t, payload, began):
    for n in nodes:
        c = connect_with_retry(n)
        c.subscribe((t, 1))
        check_message(c.expect(PUBLISH), payload, began)
        c.disconnect()


@slow("takes about 10 s")
def test_expiry_does_not_depend_on_wall_clocks(w):
    """Each node leads in turn, and all clocks are set meanwhile. Sessions, stored and retained messages expire at the
    right time."""
    nodes = w.cluster(3, prepare=with_clock((0, 3 * YEAR, -5 * HOUR)))
    t, count, began = topic("clock"), 100, time.monotonic()
    away = connect_with_retry(nodes[0], "away", 600)
    away.subscribe((t + "/q", 1))
    away.disconnect()
    for n in nodes:
        c = connect_with_retry(n)
        for i in range(count):
            assert c.publish(t + "/q", "%d" % i, 1, p=[(EXPIRY, LIFETIME)]) == 0
        c.publish(t + "/r", "by %d" % nodes.index(n), 1, retain=True, p=[(EXPIRY, LIFETIME)])
        c.disconnect()
    assert_retained_everywhere(nodes, t + "/r", b"by 2", began)
    wait_three_voters(nodes)
    for n, ahead in zip(nodes, (YEAR, -YEAR, 2 * HOUR)):
        n.kill()
        clock_set(nodes[nodes.index(n) - 1], ahead)  # of a running node
        connect_with_retry(nodes[nodes.index(n) - 1], "other", 600).disconnect()  # written by another leader
        n.start()
    assert_retained_everywhere(nodes, t + "/r", b"by 2", began)
    short = connect_with_retry(nodes[1], "short", 2)
    short.disconnect()
    end = time.monotonic() + CLUSTER_TIMEOUT
    while (c := connect_with_retry(nodes[2], "short", 2)).present:
        c.disconnect()
        assert time.monotonic() < end, "a session of 2 s never ends"
        time.sleep(4)
    away = connect_with_retry(nodes[1], "away", 600)
    assert away.present
    for i in range(3 * count):
        check_message(away.expect(PUBLISH), b"%d" % (i % count), began)


def cluster_with_absent_device(w):
    """Returns the nodes, the leader of the session first."""
    nodes = w.cluster(3, prepare=with_clock((0, 0, 0)))
    wait_three_voters(nodes)
    away = connect_with_retry(nodes[0], "away", 600)
    away.subscribe(("commands", 1))
    away.disconnect(wait=True)
    assert connect_with_retry(nodes[0]).publish("commands", "open", 1, p=[(EXPIRY, LIFETIME)]) == 0
    leader = session_leader(nodes, "away")
    return sorted(nodes, key=lambda n: n is not leader)


def leap_of_one_clock(w, leaping, dead=None, dead_later=None):
    began, nodes = time.monotonic(), cluster_with_absent_device(w)
    if dead is not None:
        nodes[dead].kill()
    clock_set(nodes[leaping], 40 * 24 * HOUR, "boot")
    wait_logged(nodes[leaping], "s ahead; check the clock")
    time.sleep(7)  # a node follows the median of the clocks after five seconds
    if dead_later is not None:
        nodes[dead_later].kill()

    away = connect_with_retry(nodes[leaping], "away", 600)
    assert away.present
    check_message(away.expect(PUBLISH), b"open", began)


@slow("takes about 15 s")
def test_leap_of_the_leaders_clock_ends_no_session(w):
    leap_of_one_clock(w, 0)


@slow("takes about 15 s")
def test_leap_of_one_of_two_clocks_ends_no_session(w):
    leap_of_one_clock(w, 0, dead=2)


@slow("takes about 15 s")
def test_leap_of_a_followers_clock_ends_no_session_later(w):
    leap_of_one_clock(w, 1, dead_later=0)


@slow("takes about 10 s")
def test_sessions_expire_while_all_hosts_sleep(w):
    nodes = cluster_with_absent_device(w)

    def state():
        return socket_request(nodes[0].dir, "/session/inbox", tenant_id="default", client_id="away")

    assert state()[0] == 200
    for n in nodes:
        n.process.send_signal(signal.SIGSTOP)
    for n in nodes:
        clock_set(n, HOUR, "boot")
    for n in nodes:
        n.process.send_signal(signal.SIGCONT)
    retry(lambda: assert_equal(state()[0], 404))
