"""A node that was isolated while its clients stayed connected to it.  SPDX-License-Identifier: Apache-2.0"""
import signal

from basic_cases import topic
from cluster_cases import PATIENCE, RECOVERY_TIMEOUT, acked, again, connected, logged, reaches, subscribed, three_voters
from failover_cases import KEPT, name
from takeover_cases import answers

MISSED = 0x83  # the reason code of a connection that may have missed messages


def isolate_while(nodes, gone, meanwhile):
    """Stops the node until the others have declared it dead and done something; then resumes it, and waits until they
    see it."""
    others = [n for n in nodes if n is not gone]
    was = [logged(n, "is alive") for n in others]

    def is_declared_dead():
        assert all(logged(n, "is dead") for n in others)

    def is_alive_again():
        assert all(logged(n, "is alive") > k for n, k in zip(others, was))
    gone.process.send_signal(signal.SIGSTOP)
    try:
        again(is_declared_dead, 2 * PATIENCE)
        meanwhile()
    finally:
        gone.process.send_signal(signal.SIGCONT)
    again(is_alive_again)


def publish_all(p, t, count, qos):
    """Publishes so many messages. Each is acknowledged, whether it has a known subscriber or not."""
    for i in range(count):
        reason = p.publish(t, str(i), qos)
        assert reason in (0, 0x10), (i, reason)


def test_clean_sessions_end_after_an_isolation_if_messages_may_be_missed(w):
    """A node is stopped until the others continue without it. A clean session there that may have missed a message of
    QoS 1 or 2 is disconnected. Other sessions and newer connections stay."""
    nodes = w.cluster(3)
    t, moved = topic("away"), name("moved")
    three_voters(nodes)
    missing = [subscribed(nodes[0], t + "/" + f, q) for f, q in (("a", 1), ("a", 2), ("#", 1))]
    missing.append(subscribed(nodes[0], "$share/g/" + t + "/a", 1))
    old = subscribed(nodes[0], t + "/a", 1, moved, will=(t + "/will", "old", 1, False))
    stored = name("stored")
    subscribed(nodes[0], t + "/a", 1, stored, **KEPT)
    others = [subscribed(nodes[0], t + "/a", 0), connected(nodes[0])]
    watch = subscribed(nodes[1], t + "/will", 1)
    p, new = connected(nodes[1]), []
    reaches(p, t + "/a", *missing[:3], old, others[0])

    def meanwhile():
        will = (t + "/will", "new", 1, False)
        new.append(again(lambda: subscribed(nodes[2], t + "/a", 1, moved, will=will), within=RECOVERY_TIMEOUT))
        publish_all(p, t + "/a", 20, 1)
        publish_all(p, t + "/a", 20, 2)
    isolate_while(nodes, nodes[0], meanwhile)
    for c in missing:
        assert c.closed(PATIENCE) == MISSED
    old.closed(PATIENCE)
    # a connection made there now misses nothing
    kept = again(lambda: connected(nodes[0], stored, **KEPT), within=RECOVERY_TIMEOUT)
    while kept.message(PATIENCE)[1] != "0":
        pass
    assert [kept.message(PATIENCE)[1] for _ in range(39)] == [str(i % 20) for i in range(1, 40)]
    assert answers(new[0]) and all(answers(c) for c in others)
    assert "messages may have been missed" in open(nodes[0].log.name).read()
    later = [again(lambda: subscribed(nodes[0], t + "/b", q), within=RECOVERY_TIMEOUT) for q in (1, 2)]
    for i in range(40):  # each of them arrives: none is taken for an older one
        again(lambda: acked(p, t + "/b", str(i)), within=RECOVERY_TIMEOUT)
        for c in later:
            assert c.message(PATIENCE) == (t + "/b", str(i))
    again(lambda: acked(p, t + "/will", "end"), within=RECOVERY_TIMEOUT)
    wills = []
    while not wills or wills[-1] != "end":
        wills.append(watch.message(PATIENCE)[1])
    assert wills == ["old", "end"], wills


def test_clean_sessions_without_missed_messages_stay_connected(w):
    nodes = w.cluster(3)
    t = topic("calm")
    three_voters(nodes)
    c, p = subscribed(nodes[0], t + "/a", 1), connected(nodes[1])
    reaches(p, t + "/a", c)
    isolate_while(nodes, nodes[0], lambda: publish_all(p, t + "/b", 20, 1))

    def gets_message():  # QoS 0: lost messages do not end the connection
        p.publish(t + "/a", "0", 0)
        assert c.message(1)
    again(gets_message)
    again(lambda: reaches(p, t + "/a", c, within=2), within=2 * RECOVERY_TIMEOUT)


def test_messages_count_as_missed_when_the_publishing_node_restarted(w):
    """The node that acknowledged the messages has restarted meanwhile, and does not know about them."""
    nodes = w.cluster(3)
    t = topic("forgot")
    three_voters(nodes)
    c, p = subscribed(nodes[0], t, 1), connected(nodes[1])
    reaches(p, t, c)

    def meanwhile():
        publish_all(p, t, 1, 1)
        nodes[1].kill()
        nodes[1].start()
        again(lambda: publish_all(connected(nodes[1]), topic("else"), 1, 1))  # it serves clients again
    isolate_while(nodes, nodes[0], meanwhile)
    assert c.closed(PATIENCE) == MISSED


def test_clients_leave_a_node_without_a_quorum(w):
    """The other nodes may continue without this one, so clients that could miss a message are disconnected after half a
    minute."""
    nodes = w.cluster(3)
    t = topic("alone")
    three_voters(nodes)
    c, other = subscribed(nodes[0], t, 1), subscribed(nodes[0], t, 0)
    for n in nodes[1:]:
        n.process.send_signal(signal.SIGSTOP)
    try:
        assert c.closed(2 * PATIENCE) == MISSED
        assert answers(other)
    finally:
        for n in nodes[1:]:
            n.process.send_signal(signal.SIGCONT)
