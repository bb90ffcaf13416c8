"""One message for thousands of stored sessions.  SPDX-License-Identifier: Apache-2.0"""
import os

from api import metrics_node, wait_detached
from case_runner import slow
from clients import PERSISTENT, connected, offline_session, subscribed
from fleets import store_fleet
from mqtt import PUBLISH, PUBREC
from nodes import rss
from queues import publish_all, resume
from ranges import roles
from releases import FIFTH, old_cluster, restart_with, upgrade_stopped, wait_switched
from waiting import CLUSTER_TIMEOUT, assert_equal, expect, retry


def assert_queues(node, names, bodies):
    for name in names:
        c = resume(node, name)
        for place, body in enumerate(bodies):
            assert c.expect(PUBLISH, CLUSTER_TIMEOUT).payload == body, (name, place)
        c.nothing()
        c.disconnect()


def test_broadcast_is_stored_once_and_keeps_its_place(w):
    """The watchers need the bytes in their step, and have a second subscription that matches."""
    n, metric = metrics_node(w, "", data=True)
    names, firmware = store_fleet(n.port, "fleet"), os.urandom(1000000)
    watchers = [subscribed(n, "#", i % 2, "watcher-%d" % i, **PERSISTENT) for i in range(8)]
    for c in watchers:
        c.subscribe(("fleet", 0))

    server = connected(n)
    server.publish("fleet", firmware, 1, wait=False)
    server.publish("direct", "after", 1, wait=False)
    server.publish("fleet", "reboot", 1, wait=False)
    for c in watchers:
        assert [c.expect(PUBLISH).payload for _ in range(3)] == [firmware, b"after", b"reboot"]

    retry(lambda: assert_equal(metric("bilrost_queue_disk_bytes") // len(firmware), 1))
    assert_queues(n, names[::500], [firmware, b"reboot"])


def test_qos0_backlog_exceeds_the_output_buffer(w):
    n = w.node(data=True).start().wait_ready()
    names, bodies = ["a", "b", "c"], [os.urandom(20000) for _ in range(300)]
    for name in names:
        offline_session(n.port, name, "fleet", 0)

    assert_equal(set(publish_all(connected(n), "fleet", bodies)), {0})
    assert_queues(n, names, bodies)


def test_retained_firmware_is_stored_once(w):
    n, metric = metrics_node(w, "", data=True)
    names, firmware = ["device-%d" % i for i in range(10)], os.urandom(1000000)
    connected(n).publish("firmware", firmware, 1, retain=True)
    for name in names:
        c = connected(n, name, **PERSISTENT)
        c.acks = False
        c.subscribe(("firmware", 1))
        c.expect(PUBLISH)
        c.drop()

    retry(lambda: assert_equal(metric("mqtt_psession_queued_gauge"), len(names)))
    retry(lambda: assert_equal(metric("bilrost_queue_disk_bytes") // len(firmware), 1))
    assert_queues(n, names, [firmware])


@slow("stores 900,000 messages")
def test_narrow_subscriptions_of_others_cost_a_fleet_no_memory(w):
    n = w.node(data=True).start().wait_ready()
    names, bodies = store_fleet(n.port, "price/#", 3000), [os.urandom(300) for _ in range(300)]
    guests = ["till-0", "till-1", names[0]]
    for place, name in enumerate(guests):
        c = connected(n, name, **PERSISTENT)
        for number in range(place, len(bodies), len(guests)):
            c.subscribe(("price/%d" % number, 1))
        c.disconnect(wait=True)

    before, server = rss(n, "RssAnon"), connected(n)
    for number, body in enumerate(bodies):
        server.publish("price/%d" % number, body, 2)
    retry(lambda: expect(rss(n, "RssAnon") - before < 50 << 20))
    assert_queues(n, names[::1000], bodies)
    assert_queues(n, ["till-1"], bodies[1::3])


@slow("stores 20,000 sessions on three nodes")
def test_broadcasts_of_qos2_survive_their_leader(w):
    nodes = w.cluster(3)
    names = store_fleet(nodes[0].port, "fleet", 20000)
    leader, (survivor, _), _ = roles(nodes, "inbox.store")
    first, server = resume(survivor, names[0]), connected(survivor, "server", **PERSISTENT)

    bodies = [os.urandom(size) for size in (100000, 20, 1000) * 5]
    for body in bodies:
        server.publish("fleet", body, 2, wait=False)
    first.expect(PUBLISH)
    leader.kill()

    assert_equal({server.expect(PUBREC, CLUSTER_TIMEOUT).reason for _ in bodies}, {0})
    assert_queues(survivor, names[1::100], bodies)


@slow("stores three million messages")
def test_wills_for_a_fleet_are_not_repeated_while_they_wait(w):
    """The wills take turns, so each lasts longer than the five seconds after which an inbox asks for it again."""
    n, metric = metrics_node(w, "", data=True)
    names = store_fleet(n.port, "fleet", 10000)
    for c in [connected(n, "backend-%d" % i, will=("fleet", "gone", 1, False), **PERSISTENT) for i in range(300)]:
        c.drop()

    retry(lambda: assert_equal(metric("mqtt_psession_queued_gauge"), 300 * len(names)), within=3 * CLUSTER_TIMEOUT)
    assert_queues(n, names[::2000], [b"gone"] * 300)

    # A will whose last step is under way may come again.
    assert metric("mqtt_ex_dedup_bytes_count") < 100 * len(names)


@slow("needs release 0.2.0")
def test_broadcasts_continue_through_an_upgrade(w):
    """Queues of QoS 0 and 1 get messages from old and from upgraded nodes."""
    nodes, ports = old_cluster(w, commit=FIFTH)
    names, bodies = store_fleet(nodes[0].port, "fleet"), []
    subscribed(nodes[0], "fleet", 0, "qos0", **PERSISTENT).disconnect(wait=True)
    wait_detached(ports[0], "qos0")

    def broadcast(node):
        bodies.extend(os.urandom(size) for size in (100000, 20, 1000))
        assert_equal(set(publish_all(connected(node), "fleet", bodies[-3:])), {0})

    broadcast(nodes[0])
    upgrade_stopped(w, nodes)
    broadcast(nodes[1])
    wait_switched(nodes, ports)
    broadcast(nodes[0])

    for n in nodes:
        restart_with(n, w.args.broker)
    assert_queues(nodes[1], ["qos0", *names[::100]], bodies)


@slow("needs much processor time")
def test_long_identifiers_do_not_stop_a_message(w):
    """Together they are larger than a command."""
    n, _ = metrics_node(w, "", data=True)
    names = ["ordinary"] + [str(i).ljust(65000, "x") for i in range(220)]
    clients = [subscribed(n, "news", 1, name, **PERSISTENT) for name in names]
    assert connected(n).publish("news", "hello", 1) == 0
    for c in clients:
        assert c.expect(PUBLISH).payload == b"hello"
