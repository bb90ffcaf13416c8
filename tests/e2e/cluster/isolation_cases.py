"""A node that was isolated while its clients stayed connected to it.  SPDX-License-Identifier: Apache-2.0"""
import resource
import signal
import time

from api import api_get, wait_detached
from case_runner import slow
from clients import PERSISTENT, answers_ping, assert_delivered, connected, publish_acked, subscribed
from clusters import pause, ready_cluster, wait_three_voters
from deadlines import DEADLINE
from logs import log_count, wait_logged
from mqtt import CONNACK, DISCONNECT, SUBSCRIBE, UNSUBSCRIBE, Client, props, text
from names import topic, unique_name
from timing import report_speed, seconds
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, assert_equal, retry

MISSED = 0x83  # the reason code of a connection that may have missed messages
SERVER_BUSY = 0x89
REPORT_SECONDS = 2.5


def isolate_while(nodes, isolated, meanwhile):
    """Pauses a node until the others declare it dead, and calls meanwhile(). Then resumes the node and waits until the
    others see it alive."""
    others = [n for n in nodes if n is not isolated]
    was = [log_count(n, "is alive") for n in others]

    def is_declared_dead():
        assert all(log_count(n, "is dead") for n in others)

    def is_alive_again():
        assert all(log_count(n, "is alive") > k for n, k in zip(others, was))
    isolated.process.send_signal(signal.SIGSTOP)
    try:
        retry(is_declared_dead, 2 * CLUSTER_TIMEOUT)
        meanwhile()
    finally:
        isolated.process.send_signal(signal.SIGCONT)
    retry(is_alive_again)


def publish_all(p, t, count, qos):
    """Publishes so many messages. Each is acknowledged, whether it has a known subscriber or not."""
    for i in range(count):
        reason = p.publish(t, str(i), qos)
        assert reason in (0, 0x10), (i, reason)


@slow("takes about 10 s")
def test_clean_sessions_end_after_an_isolation_if_messages_may_be_missed(w):
    """A node is stopped until the others continue without it. A clean session there that may have missed a message
    is disconnected. Other sessions and newer connections stay."""
    nodes = w.cluster(3)
    t, moved = topic("away"), unique_name("moved")
    wait_three_voters(nodes)
    missing = [subscribed(nodes[0], t + "/" + f, q) for f, q in (("a", 0), ("a", 1), ("a", 2), ("#", 1))]
    missing.append(subscribed(nodes[0], "$share/g/" + t + "/a", 1))
    old = subscribed(nodes[0], t + "/a", 1, moved, will=(t + "/will", "old", 1, False))
    stored = unique_name("stored")
    subscribed(nodes[0], t + "/a", 1, stored, **PERSISTENT)
    unsubscribed = connected(nodes[0])
    watch = subscribed(nodes[1], t + "/will", 1)
    p, new = connected(nodes[1]), []
    assert_delivered(p, t + "/a", *missing[:4], old)

    def meanwhile():
        will = (t + "/will", "new", 1, False)
        new.append(retry(lambda: subscribed(nodes[2], t + "/a", 1, moved, will=will), within=RECOVERY_TIMEOUT))
        publish_all(p, t + "/a", 20, 1)
        publish_all(p, t + "/a", 20, 2)
    isolate_while(nodes, nodes[0], meanwhile)
    for c in missing:
        assert c.closed(CLUSTER_TIMEOUT) == MISSED
    old.closed(CLUSTER_TIMEOUT)
    # a new connection to the resumed node misses no message
    persistent = retry(lambda: connected(nodes[0], stored, **PERSISTENT), within=RECOVERY_TIMEOUT)
    while persistent.message(CLUSTER_TIMEOUT)[1] != "0":
        pass
    assert [persistent.message(CLUSTER_TIMEOUT)[1] for _ in range(39)] == [str(i % 20) for i in range(1, 40)]
    assert answers_ping(new[0]) and answers_ping(unsubscribed)
    wait_logged(nodes[0], "messages may have been missed")
    later = [retry(lambda: subscribed(nodes[0], t + "/b", q), within=RECOVERY_TIMEOUT) for q in (1, 2)]
    for i in range(40):  # each of them arrives: none is taken for an older one
        retry(lambda: publish_acked(p, t + "/b", str(i)), within=RECOVERY_TIMEOUT)
        for c in later:
            assert c.message(CLUSTER_TIMEOUT) == (t + "/b", str(i))
    retry(lambda: publish_acked(p, t + "/will", "end"), within=RECOVERY_TIMEOUT)
    wills = []
    while not wills or wills[-1] != "end":
        wills.append(watch.message(CLUSTER_TIMEOUT)[1])
    assert wills == ["old", "end"], wills


@slow("takes about 10 s")
def test_clean_sessions_without_missed_messages_stay_connected(w):
    nodes = w.cluster(3)
    t = topic("calm")
    wait_three_voters(nodes)
    c, p = subscribed(nodes[0], t + "/a", 1), connected(nodes[1])
    assert_delivered(p, t + "/a", c)
    isolate_while(nodes, nodes[0], lambda: publish_all(p, t + "/b", 20, 1))
    time.sleep(REPORT_SECONDS)  # before the reports of the others, a message of QoS 1 could be behind a gap

    def gets_message():  # the links may still be connecting
        p.publish(t + "/a", "0", 0)
        assert c.message(1)
    retry(gets_message)
    retry(lambda: assert_delivered(p, t + "/a", c, within=2), within=2 * RECOVERY_TIMEOUT)


@slow("takes about 25 s")
def test_messages_count_as_missed_when_the_publishing_node_restarted(w):
    """The node that acknowledged the messages has restarted meanwhile, and does not know about them."""
    nodes = w.cluster(3)
    t = topic("forgot")
    wait_three_voters(nodes)
    c, p = subscribed(nodes[0], t, 1), connected(nodes[1])
    assert_delivered(p, t, c)

    def meanwhile():
        publish_all(p, t, 1, 1)
        nodes[1].kill()
        nodes[1].start()
        retry(lambda: publish_all(connected(nodes[1]), topic("else"), 1, 1))  # it serves clients again
    isolate_while(nodes, nodes[0], meanwhile)
    assert c.closed(CLUSTER_TIMEOUT) == MISSED


@slow("takes about 35 s")
def test_clients_leave_a_node_without_a_quorum(w):
    """The other nodes may continue without this one, so all clients are disconnected after half a minute."""
    nodes = w.cluster(3)
    t = topic("alone")
    wait_three_voters(nodes)
    subscribers, other = [subscribed(nodes[0], t, qos) for qos in (0, 1)], connected(nodes[0])
    for n in nodes[1:]:
        n.process.send_signal(signal.SIGSTOP)
    try:
        assert [c.closed(2 * CLUSTER_TIMEOUT) for c in (*subscribers, other)] == [MISSED] * 3
    finally:
        for n in nodes[1:]:
            n.process.send_signal(signal.SIGCONT)


@slow("takes about 10 s")
def test_node_that_hung_refuses_no_subscription(w):
    """Clients do not repeat a SUBSCRIBE that was refused, but they connect again after a DISCONNECT."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    clean, persistent = connected(nodes[0]), connected(nodes[0], unique_name("hung"), **PERSISTENT)
    without_retained = 2 << 4  # an UNSUBSCRIBE would wait for them
    leaving = subscribed(nodes[0], "hung", 1 | without_retained, unique_name("hung"), **PERSISTENT)
    pause(nodes[1:])
    for c, kind, options in ((clean, SUBSCRIBE, b"\1"), (persistent, SUBSCRIBE, b"\1"), (leaving, UNSUBSCRIBE, b"")):
        c.send(kind, 2, b"\0\7" + props(()) + text("hung") + options)
    time.sleep(0.3)
    pause(nodes[:1])
    time.sleep(6)  # the time of a request to a store
    nodes[0].process.send_signal(signal.SIGCONT)
    answers = [c.recv(RECOVERY_TIMEOUT) for c in (clean, persistent, leaving)]
    assert [(p.kind, p.reason) for p in answers] == [(DISCONNECT, SERVER_BUSY)] * 3


@slow("connects 15,000 clients", "alone")
def test_detached_clients_are_disconnected_when_their_node_returns(w):
    """The periodic comparison of all sessions would need more than a minute."""
    count = 15000
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if files_max < count + 1000:
        raise w.skip("may not open so many files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    nodes = ready_cluster(w, 3)
    wait_three_voters(nodes)
    devices = []
    while len(devices) < count:
        batch = [Client(nodes[0].port, 5) for _ in range(100)]
        for i, c in enumerate(batch, len(devices)):
            c.connect("device%d" % i, keepalive=0, ok=False, **PERSISTENT)
        assert {c.expect(CONNACK).reason for c in batch} == {0}
        devices += batch
    isolate_while(nodes, nodes[0], lambda: [wait_detached(nodes[1].api, "device%d" % i) for i in range(0, count, 100)])
    took = seconds(lambda: retry(lambda: assert_equal(api_get(nodes[0].api, "/status")["clients"], 0), DEADLINE))
    report_speed("15,000 detached clients are disconnected", took, 5)
