"""Every replica of retain.store matches retained messages.  SPDX-License-Identifier: Apache-2.0"""
import glob
import signal

from case_runner import slow
from clients import connected, subscribed
from clusters import disable_balancer, pause, place_replicas, ready_cluster
from ranges import roles
from waiting import assert_equal

STORE = "retain.store"
TOPICS, SUBSCRIPTIONS = 4000, 200


def processor_ms(n):
    total = 0
    for path in glob.glob("/proc/%d/task/*/schedstat" % n.process.pid):
        with open(path) as f:
            total += int(f.read().split()[0])
    return total / 1e6


def retain(publisher, t, body):
    assert publisher.publish(t, body, 1, retain=True) in (0, 0x10)


def fill(n):
    """Only the last topic matches fleet/+/+/alarm, so each subscription looks at all of them."""
    publisher = connected(n)
    for i in range(TOPICS):
        publisher.publish("fleet/%d/%d/state" % (i // 100, i % 100), "on", 0, retain=True)
    retain(publisher, "fleet/z/z/alarm", "0")


def assert_matches(n, body):
    s = subscribed(n, "fleet/+/+/alarm", 0)
    assert_equal(s.message(), ("fleet/z/z/alarm", body))
    s.drop()


def cost_of_matches(w, name, at, nodes):
    """The processor time of each of the nodes for the subscriptions at one of them."""
    before, s = [processor_ms(n) for n in nodes], connected(at)
    for _ in range(SUBSCRIPTIONS):
        assert_equal(s.subscribe(("fleet/+/+/alarm", 0)), [0])
        assert_equal(s.message(), ("fleet/z/z/alarm", "0"))
    cost = [processor_ms(n) - ms for n, ms in zip(nodes, before)]
    s.drop()
    w.note("%d subscriptions at %s: leader %.0f ms, second node %.0f ms, third node %.0f ms" % (SUBSCRIPTIONS, name, *cost))
    return cost


@slow("takes about 15 s")
def test_every_replica_matches_retained_messages(w):
    """With -v, prints the processor time of wildcard subscriptions at a follower, a learner and a node without a replica."""
    nodes = ready_cluster(w, 3)
    place_replicas(nodes, STORE, 3, 0)
    disable_balancer([n.api for n in nodes], STORE, "RangeLeaderBalancer")
    leader, followers, _ = roles(nodes, STORE)
    fill(leader)
    cost = cost_of_matches(w, "the second node, a follower", followers[0], [leader, *followers])
    assert cost[1] > cost[0], cost

    place_replicas(nodes, STORE, 1, 1)
    leader, (learner,), (without,) = roles(nodes, STORE)
    cost = cost_of_matches(w, "the second node, a learner", learner, [leader, learner, without])
    assert cost[1] > cost[0], cost
    cost = cost_of_matches(w, "the third node, without a replica", without, [leader, learner, without])
    assert min(cost[:2]) > cost[2], cost

    # The leader answers for a learner that hangs. The learner has missed a message when it continues.
    publisher = connected(leader)
    pause([learner])
    try:
        retain(publisher, "fleet/z/z/alarm", "1")
        for _ in range(8):
            assert_matches(without, "1")
    finally:
        learner.process.send_signal(signal.SIGCONT)
    assert_matches(learner, "1")
