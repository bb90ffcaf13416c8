"""Queues with whenFull=wait.  SPDX-License-Identifier: Apache-2.0"""
from concurrent.futures import ThreadPoolExecutor

from api import with_api
from certificates import tls
from clients import PERSISTENT, client_on_socket, connected, connected_to, publish_acked, subscribed
from clusters import ready_cluster, wait_replicated
from connectors import command, queue_info, queue_node, reader, take
from ctl import wait_for_status
from mqtt import PINGREQ, PINGRESP, PUBACK, PUBREC
from queues import numbers, publish_all, read_to_end
from waiting import retry
from websocket_client import WebSocket

PADDING = " " * 4000


def fill(w, n, name="jobs"):
    command(w, n, "queue", "set", name, "maxBytes=100KB", "whenFull=wait")
    publish_acked(connected(n), "a/first", "x" * 110000)


def add_full_queue(w, n):
    command(w, n, "queue", "add", "jobs", "a/#")
    fill(w, n)


def publish_numbers(p, t, count, qos=1):
    for number in numbers(count):
        p.publish(t, number + PADDING, qos, wait=False)


def assert_queue_gets(n, topics, count):
    got = take(reader(n, "jobs"), 1 + count * len(topics))
    for t in topics:
        assert [m.payload.decode().strip() for m in got if m.topic == t] == numbers(count), t


def test_waiting_publishers_get_pings_answered_on_every_transport(w):
    n = w.node()
    n.api, (certificate, key) = with_api(n), n.certificate()
    secure, web = n.add_listener("tls", 'certFile = "%s"; keyFile = "%s";' % (certificate, key)), n.add_listener("ws")
    add_full_queue(w, n.start())
    publishers = {"a/tls": tls(secure, certificate), "a/ws": client_on_socket(WebSocket(web))}
    for p in publishers.values():
        p.connect()
    publishers["a/mqtt3"] = connected_to(n.port, 4)

    other = subscribed(n, "#", 1)
    for t, p in publishers.items():
        publish_numbers(p, t, 100)
        p.nothing()
    assert read_to_end(n, other, "b") == [] and queue_info(n, "jobs")["queued"] == 1
    other.disconnect(wait=True)
    wait_for_status(w, n, "lets the publishers of its topics wait", code=1)

    assert_queue_gets(n, publishers, 100)
    for p in publishers.values():
        assert [p.expect(PUBACK).reason for _ in range(100)] == [0] * 100
        p.nothing()


def test_waiting_queue_takes_each_message_once_from_all_nodes(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    add_full_queue(w, nodes[0])
    publishers = {"a/%d" % i: connected(n, "device%d" % i, **PERSISTENT) for i, n in enumerate(nodes)}
    for t, p in publishers.items():
        publish_numbers(p, t, 100, qos=2)

    assert_queue_gets(nodes[1], publishers, 100)
    for p in publishers.values():
        assert [p.expect(PUBREC).reason for _ in range(100)] == [0] * 100


def test_reader_subscribes_behind_its_own_waiting_messages(w):
    n = queue_node(w)
    add_full_queue(w, n)
    worker = connected_to(n.port, 4)
    publish_numbers(worker, "a/b", 50)
    assert worker.subscribe(("other", 1)) == [1]
    worker.unsubscribe("other")
    assert worker.subscribe(("$share/$queue:jobs/a/#", 1)) == [1]

    assert [worker.expect(PUBACK).pid for _ in range(50)] == list(range(1, 51))
    assert [worker.message()[1].strip() for _ in range(51)][1:] == numbers(50)
    worker.nothing()


def test_publisher_goes_on_when_its_topic_leaves_the_queue(w):
    n = queue_node(w)
    add_full_queue(w, n)
    staying, leaving = connected(n), connected(n)
    for p, t in (staying, "a/stays"), (leaving, "a/leaves"):
        publish_numbers(p, t, 1)
        p.nothing()

    command(w, n, "queue", "set", "jobs", "filter=a/stays")
    assert leaving.expect(PUBACK).reason < 0x80
    staying.nothing()


def test_waiting_publisher_that_leaves_gets_its_will_published(w):
    n = queue_node(w)
    add_full_queue(w, n)
    watcher, p = subscribed(n, "will", 1), connected(n, will=("will", "gone", 1))
    publish_numbers(p, "a/b", 50)
    p.nothing()
    p.drop()
    assert watcher.message() == ("will", "gone")


def test_waiting_publisher_that_falls_silent_gets_its_will_published(w):
    n = queue_node(w)
    add_full_queue(w, n)
    watcher, p = subscribed(n, "will", 1), connected(n, will=("will", "gone", 1), keepalive=1)
    publish_numbers(p, "a/b", 50)
    assert watcher.message() == ("will", "gone")


def test_disconnect_behind_waiting_messages_cancels_the_will(w):
    n = queue_node(w)
    add_full_queue(w, n)
    watcher, p = subscribed(n, "will", 1), connected(n, "polite", will=("will", "gone", 1))
    publish_numbers(p, "a/b", 50)
    p.disconnect(wait=True)
    connected(n, "polite")  # a will would come before this CONNACK
    assert read_to_end(n, watcher, "will") == []


def test_waiting_publishers_leave_memory_for_the_reader(w):
    n = queue_node(w, config='memory_max = "32M";')
    add_full_queue(w, n)
    publishers, waiting = [connected(n) for _ in range(200)], 0
    for p in publishers:
        p.publish("a/b", "x" * 250000, 1, wait=False)
        p.send(PINGREQ, 0, b"")
        waiting += p.recv().kind == PINGRESP
    assert waiting > 20
    assert len(take(retry(lambda: reader(n, "jobs")), 20)) == 20


def test_publisher_waits_at_the_disk_budget_and_keeps_its_order(w):
    n = queue_node(w, config='queue_disk_max = "16M";', data=True)
    command(w, n, "queue", "add", "jobs", "a", "whenFull=wait")
    p, count = connected(n), 1200

    def publish():
        for first in range(0, count, 10):
            assert publish_all(p, "a", [str(i).ljust(i % 2 * 60000) for i in range(first, first + 10)]) == [0] * 10

    with ThreadPoolExecutor() as pool:
        published = pool.submit(publish)
        wait_for_status(w, n, "budget", code=1)
        assert [int(m.payload) for m in take(reader(n, "jobs"), count)] == list(range(count))
        published.result()


def test_waiting_publisher_follows_the_changes_of_its_connector(w):
    n = queue_node(w)
    command(w, n, "connector", "add", "hook", "http", "url=http://127.0.0.1:1/", "filter=a/#")
    fill(w, n, "connector.hook")
    p = connected(n)
    for change, reason in (("queue", "set", "connector.hook", "whenFull=refuse"), 0x97), (("connector", "remove", "hook"), 0):
        command(w, n, "queue", "set", "connector.hook", "whenFull=wait")
        publish_numbers(p, "a/b", 1)
        p.nothing()
        command(w, n, "--yes", *change)
        got = p.expect(PUBACK).reason
        assert (got if got >= 0x80 else 0) == reason, got
