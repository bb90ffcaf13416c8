"""A node without the subscription index asks the nodes that have it.  SPDX-License-Identifier: Apache-2.0"""
import json

from basic_cases import topic
from cluster_cases import RECOVERY_TIMEOUT, STORES, acked, again, connected, logged, subscribed
from drain_cases import asked, even_voters, operated
from mqtt import PUBACK, gather

RULES = {"store_name": "dist.worker", "balancer_factory_class": "ReplicaCntBalancer"}
ASKING = "subscription index incomplete, asking peers"


def table(n, store="dist.worker"):
    """The only range of a store, as this node knows it; other nodes may know it later."""
    def once():
        ranges = json.loads(asked(n, "GET", "/store/ranges", store_name=store)[1])
        assert len(ranges) == 1, ranges
        return ranges[0]
    return again(once)


def ruled(nodes, voters, learners):
    """Sets how many nodes have the subscription index; returns the nodes with it, and the others."""
    body = json.dumps({"votersPerRange": voters, "learnersPerRange": learners}).encode()
    assert asked(nodes[0], "PUT", "/store/balancer/rules", body=body, **RULES)[0] == 200
    want = (voters, learners if learners >= 0 else len(nodes) - voters)

    def members(n):
        c = table(n)["clusterConfig"]
        assert (len(c["voters"]), len(c["learners"]), c["nextVoters"]) == (*want, []), c
        return c["voters"] + c["learners"]

    def knows(n):  # until then its balancers use the former rules
        rules = json.loads(asked(n, "GET", "/store/balancer/rules", **RULES)[1])
        assert (rules["votersPerRange"], rules["learnersPerRange"]) == (voters, learners), rules
    for action in (knows, even_voters, members):
        for n in nodes:
            again(lambda: action(n))
    name = {json.loads(asked(n, "GET", "/cluster")[1])["local"]: n for n in nodes}
    has = [name[x] for x in again(lambda: members(nodes[0]))]
    return has, [n for n in nodes if n not in has]


def three_voters(r):
    assert len(r["clusterConfig"]["voters"]) == 3 and not r["clusterConfig"]["nextVoters"], r


def taken(p, t, body, qos):
    """Publishes once, to a subscriber, and is not refused."""
    reason = p.publish(t, body, qos)
    assert reason in (0, None), (t, body, qos, reason)


def both_get(subscribers, t, body):
    for s in subscribers:
        assert s.message() == (t, body)


def test_node_without_the_subscription_index_asks_peers(w):
    nodes = operated(w, 4)
    (*_, full), (bare,) = ruled(nodes, 3, 0)
    t = topic("lookup")
    note = t + "/note"
    # replicas may still be moving
    clean = again(lambda: subscribed(bare, note + "/+", 2), within=RECOVERY_TIMEOUT)
    stored = again(lambda: subscribed(full, note + "/#", 2, "s", clean=False, p=[(0x11, 300)]), within=RECOVERY_TIMEOUT)
    here = again(lambda: subscribed(bare, t + "/here", 1, "h", clean=False, p=[(0x11, 300)]), within=RECOVERY_TIMEOUT)
    members = [again(lambda: subscribed(n, "$share/g/%s/job" % t, 1), within=RECOVERY_TIMEOUT) for n in (bare, full)]
    p, far = connected(bare), connected(full)
    for qos in (0, 1, 2):
        taken(p, note + "/x", "here %d" % qos, qos)
        both_get((clean, stored), note + "/x", "here %d" % qos)
        acked(far, note + "/x", "far %d" % qos, qos or 1)
        both_get((clean, stored), note + "/x", "far %d" % qos)
    taken(p, t + "/here", "1", 1)
    assert here.message() == (t + "/here", "1")
    assert p.publish(topic("nobody"), "x", 1) == 0x10
    # members of a group on both nodes take turns, and each message is delivered once
    jobs = ["job %d" % i for i in range(8)]
    for body in jobs:
        taken(p, t + "/job", body, 1)
    gather(members, len(jobs))
    got = [[m.payload.decode() for m in c.inbox] for c in members]
    assert sorted(sum(got, [])) == jobs and all(got), got
    # in order, however many are in flight
    row = [str(i) for i in range(200)]
    for body in row:
        p.publish(note + "/row", body, 1, wait=False)
    assert [p.expect(PUBACK).reason for _ in row] == [0] * len(row)
    for s in (clean, stored):
        assert [s.message()[1] for _ in row] == row
    # a session without subscriptions is not found
    clean.unsubscribe(note + "/+")
    stored.disconnect()
    taken(p, note + "/x", "kept for the one who left", 1)
    clean.nothing()
    assert logged(bare, ASKING) > 0 and logged(full, ASKING) == 0
    # the node gets the subscription index and loses it; its subscribers do not notice
    assert clean.subscribe((note + "/+", 1)) == [1]
    for learners in (-1, 0):
        ruled(nodes, 3, learners)
        for c in (p, far):
            again(lambda: acked(c, note + "/y", "again"), within=RECOVERY_TIMEOUT)
            assert clean.message() == (note + "/y", "again")


def test_node_without_the_subscription_index_survives_a_leader_failure(w):
    nodes = operated(w, 4)
    _, (bare,) = ruled(nodes, 3, 0)
    t = topic("orphan")
    stored = again(lambda: subscribed(bare, t, 1, "stored", clean=False, p=[(0x11, 300)]), within=RECOVERY_TIMEOUT)
    p = connected(bare)
    taken(p, t, "before", 1)
    assert stored.message() == (t, "before")
    for store in STORES:
        again(lambda: three_voters(table(bare, store)))
    leader = again(lambda: table(nodes[0])["leader"])
    next(n for n in nodes if json.loads(asked(n, "GET", "/cluster")[1])["local"] == leader).kill()
    again(lambda: acked(p, t, "after"), within=RECOVERY_TIMEOUT)
    assert stored.message() == (t, "after")


def test_node_without_a_replica_reports_a_lost_quorum(w):
    nodes = operated(w, 4)
    (one, two, _), (bare,) = ruled(nodes, 3, 0)
    one.kill()
    two.kill()

    def told():
        r = table(bare)
        assert r.get("reason", "").startswith("no quorum: 1 of 3 voters are alive"), r
    again(told)  # with one node to confirm it, a dead node is declared dead after 30 s
