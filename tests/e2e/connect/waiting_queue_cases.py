"""Queues with whenFull=wait.  SPDX-License-Identifier: Apache-2.0"""
from api import with_api
from certificates import tls
from clients import PERSISTENT, client_on_socket, connected, connected_to, publish_acked, subscribed
from clusters import ready_cluster, wait_replicated
from connectors import command, queue_info, queue_node, reader, take
from ctl import wait_for_status
from mqtt import PUBACK, PUBREC
from queues import numbers, read_to_end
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


def test_waiting_publisher_that_leaves_gets_its_will_published(w):
    n = queue_node(w)
    add_full_queue(w, n)
    watcher, p = subscribed(n, "will", 1), connected(n, will=("will", "gone", 1))
    publish_numbers(p, "a/b", 50)
    p.nothing()
    p.drop()
    assert watcher.message() == ("will", "gone")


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
