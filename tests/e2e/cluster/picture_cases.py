"""A clean session has a current picture, or it loses its connection.  SPDX-License-Identifier: Apache-2.0"""
import signal
import time

from case_runner import slow
from clients import answers_ping, assert_delivered, connected, publish_acked, subscribed
from clusters import pause
from deadlines import scaled
from disks import HANGS, cluster_with_disks, delay_disk
from logs import wait_logged
from names import topic
from pictures import (QUIET_SECONDS, Picture, assert_end_with, device, last_will, read_late_messages, replicated_cluster,
                      stored, watch)
from virtual_cluster import Nodes
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, retry

MISSED = 0x83  # the reason code of a connection that may have missed messages


def subscribed_at(n, i, name, **kw):
    """A subscriber with QoS 0 at node i of a virtual cluster."""
    c = n.client(i, **kw)
    assert c.subscribe((name, 0)) == [0]
    return c


def assert_stay_connected(*clients):
    time.sleep(QUIET_SECONDS)
    assert [answers_ping(c) for c in clients] == [True] * len(clients)


@slow("takes about 15 s")
def test_paused_node_ends_clean_sessions_that_missed_qos0(w):
    """A node hangs until the others take it for dead, and misses one message of QoS 0. It ends each clean session with a
    subscription, also one for another topic. A client without subscriptions and those of the healthy nodes stay."""
    nodes, t = replicated_cluster(w), topic("paused")
    with_will = subscribed(nodes[0], t, 0, will=last_will(t + "/will"))
    plain, with_qos1 = subscribed(nodes[0], t, 0), subscribed(nodes[0], t, 1)
    other_topic, unsubscribed = subscribed(nodes[0], t + "/other", 0), connected(nodes[0])
    healthy, publisher = [subscribed(nodes[1], t, 0), subscribed(nodes[2], t, 1)], connected(nodes[1])
    assert_delivered(publisher, t, with_will, plain, with_qos1, *healthy)

    pause(nodes[:1])
    for n in nodes[1:]:
        wait_logged(n, "is dead", CLUSTER_TIMEOUT)
    publisher.publish(t, "missed")
    assert [c.message() for c in healthy] == [(t, "missed")] * 2
    time.sleep(QUIET_SECONDS)  # a node that returns at once still gets the message
    nodes[0].process.send_signal(signal.SIGCONT)

    with_will.closed()  # the node may learn first that the others have published the will
    for c in plain, with_qos1, other_topic:
        assert c.closed() == MISSED
    assert_stay_connected(unsubscribed, publisher, *healthy)


@slow("takes about 25 s")
def test_cut_off_node_ends_only_its_own_clean_sessions(w):
    """A node loses its links to both others, and each side publishes QoS 0 for subscribers of the other side."""
    with Nodes(w, netns=True) as n:
        n.run("whole")
        inward, outward = topic("inward"), topic("outward")
        plain, with_will = subscribed_at(n, 3, inward), subscribed_at(n, 3, inward, will=last_will(topic("will")))
        healthy = [subscribed_at(n, 1, outward), subscribed_at(n, 2, outward, will=last_will(topic("will")))]
        healthy_publisher, cut_off_publisher = n.client(1), n.client(3)
        assert_delivered(healthy_publisher, inward, plain, with_will)
        assert_delivered(cut_off_publisher, outward, *healthy)

        for other in "1", "2":
            n.run("part", other, "3")
        cut_off_publisher.publish(outward, "before the others notice")
        n.until_live(2, (1, 2), 12)
        n.until_live(1, (3,), 12)
        healthy_publisher.publish(inward, "missed")
        cut_off_publisher.publish(outward, "after the others have noticed")
        time.sleep(QUIET_SECONDS)
        for other in "1", "2":
            n.run("join", other, "3")
        n.until_live(3, (1, 2, 3), 25)

        with_will.closed()
        assert plain.closed() == MISSED
        retry(lambda: publish_acked(n.client(3), outward, "healed"), within=RECOVERY_TIMEOUT)
        for c in healthy:
            Picture(c).wait_heard(outward, "healed")
        assert_stay_connected(healthy_publisher, *healthy)


class Stream:
    """Numbered messages of QoS 0. A case sends fewer than the queue of a subscriber holds."""

    def __init__(self, publisher, name):
        self.publisher, self.name, self.sent = publisher, name, []

    def publish_for(self, seconds):
        for _ in range(int(seconds * 50)):
            self.sent.append(str(len(self.sent)))
            self.publisher.publish(self.name, self.sent[-1])
            time.sleep(1 / 50)

    def assert_received_by(self, *subscribers):
        """Each message has arrived once and in order, and all clients are still connected."""
        pictures = [Picture(c) for c in subscribers]
        for picture in pictures:
            picture.wait_heard(self.name, self.sent[-1])
        read_late_messages(*pictures)

        for picture in pictures:
            got = picture.payloads(self.name)
            assert len(got) == len(self.sent), "%d of %d messages" % (len(got), len(self.sent))
            assert got == self.sent
        assert all(answers_ping(c) for c in (self.publisher, *subscribers))


@slow("a link fails for some seconds", "timing")
def test_qos0_is_repeated_after_a_link_failure(w):
    """The nodes of publisher and subscribers lose their link. The third node relays until the link works again."""
    with Nodes(w, netns=True) as n:
        n.run("whole")
        t = topic("parted")
        subscribers = [subscribed_at(n, 1, t), subscribed_at(n, 1, t, will=last_will(t + "/will"))]
        stream = Stream(n.client(2), t)
        assert_delivered(stream.publisher, t, *subscribers)

        stream.publish_for(0.5)
        n.run("part", "1", "2")
        stream.publish_for(8)
        n.run("join", "1", "2")
        stream.publish_for(3)
        stream.assert_received_by(*subscribers)


@slow("a pause must end before the others take the node for dead", "timing")
def test_qos0_is_repeated_after_a_short_pause(w):
    """The node of the subscribers hangs for 2.5 s."""
    nodes, t = replicated_cluster(w), topic("short")
    subscribers = [subscribed(nodes[0], t, 0), subscribed(nodes[0], t, 0, will=last_will(t + "/will"))]
    stream = Stream(connected(nodes[1]), t)
    assert_delivered(stream.publisher, t, *subscribers)

    stream.publish_for(0.5)
    pause(nodes[:1])
    stream.publish_for(2.5)
    nodes[0].process.send_signal(signal.SIGCONT)
    stream.publish_for(1)
    stream.assert_received_by(*subscribers)


@slow("takes about 35 s")
def test_node_without_a_quorum_ends_clean_subscribers_of_any_qos(w):
    """The other nodes may continue without this one, so its subscribers must leave after half a minute."""
    nodes, t = replicated_cluster(w), topic("alone")
    subscribers = [subscribed(nodes[0], t, qos, will=will) for qos in (2, 1, 0) for will in (None, last_will(t + "/will"))]
    unsubscribed = connected(nodes[0])

    pause(nodes[1:])
    for c in *subscribers, unsubscribed:
        assert c.closed() == MISSED


@slow("takes about 15 s")
def test_retained_qos0_that_cannot_be_stored_ends_its_connection(w):
    """QoS 0 has no acknowledgement, so only the end of the connection tells the publisher to send its state again."""
    nodes, t = replicated_cluster(w), topic("unstored")
    retaining, plain = connected(nodes[0]), connected(nodes[0])

    for n in nodes[1:]:
        n.kill()
    plain.publish(t + "/event", "pressed")
    retaining.publish(t + "/state", "on", retain=True)
    retaining.closed(scaled(25))  # earlier than the node sends its subscribers away
    assert_stay_connected(plain)


@slow("the disks must work again before the node sends its subscribers away", "timing")
def test_retained_message_that_is_stored_after_its_timeout_reaches_the_subscribers(w):
    """The writes wait for hanging disks, and their publisher never repeats them."""
    nodes, names = cluster_with_disks(w), ["late/%d" % i for i in range(20)]
    picture, publisher = watch(nodes[0], "late/+", 0), connected(nodes[0])
    for name in names:
        assert publisher.publish(name, "old", 1, retain=True) == 0
    picture.wait_count(len(names))

    for n in nodes:
        delay_disk(n, "all", HANGS)
    for name in names:
        publisher.publish(name, "new", retain=True)
    publisher.closed(scaled(40))
    for n in nodes:
        delay_disk(n, "all", 0)

    retry(lambda: device(nodes[0], topic("recovered")), within=RECOVERY_TIMEOUT)
    read_late_messages(picture)
    assert_end_with(stored(nodes[0], "late/+", len(names)), picture)


@slow("the messages must arrive before the node sends its subscribers away", "timing")
def test_qos0_reaches_a_local_subscriber_with_a_will_without_a_quorum(w):
    """Only the will needs the store. The messages of the clean session do not."""
    nodes, t = replicated_cluster(w), topic("local")
    picture, stream = watch(nodes[0], t, 0, will=last_will(t + "/will")), Stream(connected(nodes[0]), t)
    assert_delivered(stream.publisher, t, picture.client)

    for n in nodes[1:]:
        n.kill()
    stream.publish_for(8)
    picture.wait_heard(t, stream.sent[-1], scaled(20))
    assert picture.payloads(t) == stream.sent
    assert answers_ping(stream.publisher)
