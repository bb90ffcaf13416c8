"""Clients do not see differences between the wall clocks of the nodes.  SPDX-License-Identifier: Apache-2.0"""
import time

from case_runner import slow
from clock import clock_set, with_clock
from clusters import wait_three_voters
from mqtt import PUBLISH, Client
from names import topic
from waiting import CLUSTER_TIMEOUT, retry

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
