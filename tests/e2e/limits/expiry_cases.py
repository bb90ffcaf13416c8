"""Expired messages leave their queues without a consumer.  SPDX-License-Identifier: Apache-2.0"""
from api import READ, api_get, api_request, wait_detached
from case_runner import slow
from clients import PERSISTENT, connected, publish_acked, subscribed
from clusters import ready_cluster
from connectors import acknowledge, command, queue_node, reader, take, wait_backlog
from mqtt import PUBACK, PUBLISH
from queues import WINDOW, read_to_end, resume
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, assert_equal, retry, until

MESSAGE_EXPIRY, RECEIVE_MAXIMUM = 0x02, 0x21


def publish_around(node, count, seconds=1):
    """Publishes two messages without expiry, each followed by `count` that expire."""
    p = connected(node)
    for body in ("first", "second"):
        publish_acked(p, "t", body)
        for _ in range(count // WINDOW):
            for _ in range(WINDOW):
                p.publish("t", "old", 1, wait=False, p=[(MESSAGE_EXPIRY, seconds)])
            assert [p.expect(PUBACK, CLUSTER_TIMEOUT).reason for _ in range(WINDOW)] == [0] * WINDOW


def leave_session(node, name, flt="t", qos=1):
    subscribed(node, flt, qos, name, **PERSISTENT).disconnect(wait=True)
    wait_detached(node.api, name)


def wait_queued(node, name, count):
    def queued():
        return api_get(node.api, "/session/inbox", tenant_id="default", client_id=name)["undeliveredMsgCount"]
    retry(lambda: assert_equal(queued(), count), within=RECOVERY_TIMEOUT)


def expired_count(node):
    lines = api_request(node.api, "GET", "/metrics", READ)[1].split("\n")
    return sum(float(x.split()[-1]) for x in lines if x.startswith("mqtt_drop_expired_count_total"))


def test_expired_messages_leave_every_kind_of_queue(w):
    n = queue_node(w)
    sessions = {"plain": ("t", 1), "qos0": ("t", 0), "share": ("$share/g/t", 1), "oshare": ("$oshare/g/t", 1)}
    for name, subscription in sessions.items():
        leave_session(n, name, *subscription)
    command(w, n, "queue", "add", "jobs", "t", "keep=1h")
    publish_around(n, 200)
    retry(lambda: assert_equal(expired_count(n), 5 * 400))
    for name in sessions:
        c = resume(n, name)
        assert [c.message()[1], c.message()[1]] == ["first", "second"], name
    c = reader(n, "jobs")
    assert [p.payload for p in take(c, 2)] == [b"first", b"second"]
    wait_backlog(n, "jobs", 0)
    command(w, n, "queue", "rewind", "jobs", "--to", "1h")
    assert [p.payload for p in take(c, 2)] == [b"first", b"second"]
    assert expired_count(n) == 5 * 400


def test_messages_expire_behind_the_window_of_a_stalled_client(w):
    n = queue_node(w)
    c = subscribed(n, "t", 1, "stalled", **dict(PERSISTENT, p=PERSISTENT["p"] + [(RECEIVE_MAXIMUM, 2)]))
    c.acks = False
    publish_around(n, 1000, seconds=3)
    in_flight = [c.expect(PUBLISH), c.expect(PUBLISH)]
    until(lambda: expired_count(n) > 1900)
    for p in in_flight:
        acknowledge(c, p)
    c.acks = True
    assert read_to_end(n, c, "t") == ["second"]
    wait_queued(n, "stalled", 0)
    retry(lambda: assert_equal(expired_count(n), 1999))


@slow
def test_gap_of_expired_messages_is_longer_than_the_packet_identifiers(w):
    n = queue_node(w, data=True)
    leave_session(n, "away")
    publish_around(n, 70000, seconds=3)
    n.kill()
    n.start().wait_ready()
    wait_queued(n, "away", 2)
    assert read_to_end(n, resume(n, "away"), "t") == ["first", "second"]
    wait_queued(n, "away", 0)


@slow
def test_new_leader_removes_expired_messages(w):
    nodes = ready_cluster(w, 3)
    leave_session(nodes[0], "away")
    publish_around(nodes[0], 1000, seconds=8)
    for n in nodes:
        n.kill()
        n.start().wait_ready()
    wait_queued(nodes[0], "away", 2)
    assert read_to_end(nodes[1], resume(nodes[1], "away"), "t") == ["first", "second"]
