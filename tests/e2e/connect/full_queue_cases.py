"""Queues at their limits.  SPDX-License-Identifier: Apache-2.0"""
import contextlib

from api import admin_request
from clients import PERSISTENT, connected, connected_to, offline_session, subscribed
from clusters import ready_cluster, wait_replicated
from connectors import command, queue_info, queue_node, reader, take, wait_backlog
from ctl import ctl, wait_for_status
from mqtt import PUBACK, Closed
from queues import publish_all, read_to_end
from waiting import until

KB = "x" * 1000


def test_full_queue_is_named_and_refuses_before_others_get_the_message(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "a", "maxBytes=20000")
    assert set(publish_all(connected(n), "a", [KB] * 16)) == {0}
    wait_for_status(w, n, r"\$queue/jobs of tenant default has 8\d % of its maxBytes", code=0)
    assert 0x97 in publish_all(connected(n), "a", [KB] * 10)
    wait_for_status(w, n, r"\$queue/jobs of tenant default is full", code=1)
    others = [subscribed(n, "#", 1), subscribed(n, "#", 1, "stored", **PERSISTENT)]
    for p in connected(n), connected(n, "device", **PERSISTENT):
        assert [p.publish("a", KB, qos, retain=True) for qos in (1, 2)] == [0x97] * 2
    old = connected_to(n.port, 4)
    old.publish("a", KB, 1, wait=False)
    old.closed()
    assert admin_request(n, "POST", "/pub", KB.encode(), tenant_id="default", topic="a", qos="1", client_type="test")[0] != 200
    assert read_to_end(n, subscribed(n, "#", 1), "b") == []
    assert [c.message()[0] for c in others] == ["b", "b"]
    command(w, n, "--yes", "queue", "purge", "jobs")
    assert p.publish("a", KB, 2) == 0 and others[1].message() == ("a", KB)
    until(lambda: "maxBytes" not in ctl(w, n, "status")[1])


def test_nothing_behind_a_refused_publish_of_mqtt_3_is_delivered(w):
    n = queue_node(w, data=True)
    command(w, n, "queue", "add", "jobs", "full", "maxBytes=2000")
    assert 0x97 in publish_all(connected(n), "full", [KB] * 5)
    other = subscribed(n, "orders", 1, "stored", **PERSISTENT)
    old, packets = connected_to(n.port, 4), []
    write, old.raw = old.raw, packets.append
    old.publish("orders", "before", 1, retain=True, wait=False)
    old.publish("full", KB, 1, wait=False)
    for qos in 0, 1, 2:
        for retain in False, True:
            old.publish("orders", "behind", qos, retain=retain, wait=False)
    write(b"".join(packets))

    old.expect(PUBACK)
    old.closed()
    assert read_to_end(n, other, "orders") == ["before"]
    assert subscribed(n, "orders", 1).message() == ("orders", "before")


def test_nothing_is_delivered_behind_the_publish_of_mqtt_3_that_finds_the_last_room_taken(w):
    """The queue has room for each reading alone."""
    n = queue_node(w, data=True)
    command(w, n, "queue", "add", "jobs", "full", "maxBytes=20000")
    assert 0x97 in publish_all(connected(n), "full", [KB] * 25)
    before = queue_info(n, "jobs")["queued"]
    command(w, n, "queue", "set", "jobs", "maxBytes=23000")
    other, old, packets = subscribed(n, "orders", 1), connected_to(n.port, 4), []
    write, old.raw = old.raw, packets.append
    for i in range(10):
        old.publish("full", KB, 1, wait=False)
        old.publish("orders", str(i), 1, wait=False)
    write(b"".join(packets))

    with contextlib.suppress(Closed):
        while True:
            old.expect(PUBACK)
    accepted = queue_info(n, "jobs")["queued"] - before
    assert 0 < accepted < 10 and read_to_end(n, other, "orders") == [str(i) for i in range(accepted)]


def test_nothing_is_delivered_behind_the_first_refusal_of_a_queue_that_fills_at_once(w):
    n = queue_node(w, data=True)
    command(w, n, "queue", "add", "jobs", "full", "maxBytes=30000")
    other, old, packets = subscribed(n, "orders", 1), connected_to(n.port, 4), []
    write, old.raw = old.raw, packets.append
    with contextlib.suppress(Closed):
        for burst in range(0, 40, 4):
            for i in range(burst, burst + 4):
                old.publish("full", KB, 1, wait=False)
                old.publish("orders", str(i), 1, wait=False)
            write(b"".join(packets))
            packets.clear()
            for _ in range(8):
                old.expect(PUBACK)
    accepted = queue_info(n, "jobs")["queued"]
    assert accepted < 40 and read_to_end(n, other, "orders") == [str(i) for i in range(accepted)]


def test_one_large_message_makes_no_full_queue(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "a", "maxBytes=100KB")
    for reason, text in [(0, r"has 5\d % of its maxBytes"), (0x97, "is full")]:
        assert connected(n).publish("a", KB * 55, 1) == reason
        wait_for_status(w, n, text)


def test_full_queue_is_known_to_a_node_after_one_refusal_at_most(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    command(w, nodes[0], "queue", "add", "jobs", "a", "maxBytes=5000")
    assert 0x97 in publish_all(connected(nodes[0]), "a", [KB] * 10)
    other = subscribed(nodes[1], "#", 1, "stored", **PERSISTENT)
    assert {connected(n).publish("a", KB, 1) for n in nodes * 5} == {0x97}
    assert len(read_to_end(nodes[1], other, "b")) <= 2


def test_full_queue_stores_wills_or_counts_them(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "states", "a", "maxBytes=5000")
    stored = publish_all(connected(n), "a", [KB] * 10).count(0)
    for _ in range(40):
        connected(n, will=("a", KB * 30, 1)).drop()
    until(lambda: (q := queue_info(n, "states"))["queued"] + q.get("dropped", 0) == stored + 40)
    assert queue_info(n, "states")["dropped"] == 6  # a MiB takes 34


def test_kept_messages_give_way_to_a_session(w):
    n, budget = queue_node(w, data=True, config="queue_disk_max = 4194304;\n"), 4 << 20
    command(w, n, "queue", "add", "jobs", "a", "keep=1h")
    offline_session(n.port, "device", "b", 1)
    p, c = connected(n), reader(n, "jobs")
    for _ in range(18):
        take(c, publish_all(p, "a", [KB * 10] * 20).count(0))
    wait_backlog(n, "jobs", 0)
    assert queue_info(n, "jobs")["kept"] == 360
    assert set(publish_all(p, "b", [KB * 10] * 200)) == {0}
    until(lambda: queue_info(n, "jobs")["keptBytes"] < budget - 2000000)
    assert queue_info(n, "jobs")["kept"] > 0
    assert len(read_to_end(n, connected(n, "device", **PERSISTENT), "b")) == 200


def test_full_queue_refuses_an_oversized_message_early_between_small_ones(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "a", "maxBytes=20000")
    p = connected(n)
    assert p.publish("a", KB * 30, 1) == 0x97
    other = subscribed(n, "a", 1)
    assert [p.publish("a", body, 1) for body in ("small", KB * 30) * 3] == [0, 0x97] * 3
    assert [len(body) for body in read_to_end(n, other, "a")] == [len("small")] * 3


def test_full_queue_of_a_session_or_group_refuses_before_others_get_the_message(w):
    n = queue_node(w)
    command(w, n, "tenant", "set", "default", "SessionInboxSize=5", "RejectWhenQueuesFull=true")
    for t, topic_filter in ("a", "a"), ("b", "$share/g/b"):
        offline_session(n.port, "absent-" + t, topic_filter, 1)
        p = connected(n)
        until(lambda: p.publish(t, "x", 1) == 0x97)
        other = subscribed(n, "#", 1)
        assert [p.publish(t, "refused", qos) for qos in (1, 2)] == [0x97] * 2
        assert read_to_end(n, other, "c") == []
    command(w, n, "tenant", "set", "default", "RejectWhenQueuesFull=false")
    for t in "ab":
        until(lambda: p.publish(t, "accepted", 1) == 0)
        assert other.message() == (t, "accepted")
