"""Retained messages for a new subscription arrive completely.  SPDX-License-Identifier: Apache-2.0"""
import signal

from clients import connected, publish_acked, subscribed
from clusters import wait_three_voters
from mqtt import PUBACK, PUBLISH
from names import topic
from waiting import CLUSTER_TIMEOUT, retry

SESSION = [(0x11, 600), (0x21, 10)]  # Session Expiry Interval, Receive Maximum


def retain_many(node, t, count, size=1):
    """Returns the topics."""
    p, topics = connected(node), {"%s/%d" % (t, i) for i in range(count)}
    for name in topics:
        p.publish(name, b"x" * size, 1, retain=True, wait=False)
    assert all(p.expect(PUBACK, CLUSTER_TIMEOUT).reason < 0x80 for _ in topics)
    return topics


def receive(client, got, count):
    """Adds topics to the list `got` until it has so many different ones."""
    different = set(got)
    while len(different) < count:
        got.append(client.expect(PUBLISH, CLUSTER_TIMEOUT).topic)
        different.add(got[-1])


def test_large_retained_messages_exceed_no_limit(w):
    """Several filters match ten times the bytes that a queue may hold. Only a stored queue drops a message that exceeds the
    limit by itself."""
    n, t = w.node(config="tenants : { default : { maxQueueBytes = 1000000; }; };\n").start(), topic("large")
    fitting = set().union(*(retain_many(n, "%s/%d" % (t, i), 8, 300000) for i in range(4)))
    huge = retain_many(n, t + "/2/-", 2, 1500000)
    for qos, session, topics in ((0, [], fitting | huge), (1, [], fitting | huge), (0, SESSION, fitting | huge), (1, SESSION, fitting)):
        s, got = connected(n, "reader", p=session), []
        s.subscribe(*(("%s/%d/#" % (t, i), qos) for i in range(4)))
        receive(s, got, len(topics))
        assert sorted(got) == sorted(topics)
        s.disconnect(wait=True)


def test_retained_messages_leave_room_for_live_ones(w):
    n, t = w.node(config="tenants : { default : { SessionInboxSize = 100; }; };\n").start(), topic("room")
    topics, p = retain_many(n, t, 500), connected(n)
    for session in (SESSION[1:], SESSION):
        s, got = subscribed(n, t + "/#", 1, "reader", p=session), []
        for part in range(5):
            receive(s, got, 100 * part)
            for i in range(10):
                publish_acked(p, "%s/live/%d/%d" % (t, part, i), "x")
        receive(s, got, len(topics) + 50)
        s.disconnect(wait=True)


def test_unsubscribe_ends_the_retained_messages(w):
    n, t = w.node().start(), topic("enough")
    retain_many(n, t, 1000)
    s = subscribed(n, t + "/#", 1, "reader", p=SESSION)
    s.unsubscribe(t + "/#")
    got = [m.topic for m in s.inbox]
    s.disconnect(wait=True)
    s = connected(n, "reader", clean=False, p=SESSION)
    s.subscribe((t + "-end", 1))
    publish_acked(connected(n), t + "-end", "x")
    while got[-1:] != [t + "-end"]:
        got.append(s.message()[0])
    s.nothing()
    assert len(got) < 500


def test_retained_messages_continue_after_a_reconnect_and_a_node_failure(w):
    nodes, t, got = w.cluster(3), topic("resumed"), []
    wait_three_voters(nodes)
    topics = retain_many(nodes[0], t, 1500)
    s = subscribed(nodes[0], t + "/#", 1, "reader", p=SESSION)
    receive(s, got, 300)
    s.drop()
    s = connected(nodes[1], "reader", clean=False, p=SESSION)
    receive(s, got, 600)
    nodes[1].process.send_signal(signal.SIGKILL)
    s = retry(lambda: connected(nodes[2], "reader", clean=False, p=SESSION))
    receive(s, got, len(topics))
    assert set(got) == topics and len(got) < len(topics) + 200  # only windows and one page come twice


def test_each_of_many_filters_of_a_packet_gets_its_retained_message(w):
    """The node first asks whether the common levels of the filters have any retained message."""
    p = connected(w)
    for odd_filter, name in (("{t}/ab/x", "{t}/ab/x"), ("{t}/a/#", "{t}/a"), ("{t}/a", "{t}/a"), ("{t}/+/x", "{t}/b/x"),
                             ("other{t}", "other{t}"), ("$other{t}", "$other{t}"), ("{t}/a/7", "{t}/a/7")):
        t = topic("cover")
        filters = [("%s/a/%d" % (t, i), 1) for i in range(10, 30)] + [(odd_filter.format(t=t), 1)]
        p.publish(name.format(t=t), "kept", 1, retain=True)
        for ordered in (filters, filters[::-1]):
            c = connected(w)
            assert c.subscribe(*ordered) == [1] * len(filters)
            assert c.message()[0] == name.format(t=t)
        p.publish(name.format(t=t), "", 1, retain=True)
