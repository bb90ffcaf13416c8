"""A node without the subscription index asks the nodes that have it.  SPDX-License-Identifier: Apache-2.0"""
import json

from api import admin_request
from case_runner import slow
from clients import connected, publish_acked, subscribed
from clusters import STORES, even_voters, ready_cluster
from logs import log_count
from mqtt import PUBACK, gather
from names import topic
from ranges import range_at, ranges_of
from waiting import RECOVERY_TIMEOUT, retry

RULES = {"store_name": "dist.worker", "balancer_factory_class": "ReplicaCntBalancer"}
ASKING = "subscription index incomplete, asking peers"


def set_index_replicas(nodes, voters, learners):
    """Sets how many nodes have the subscription index; returns the nodes with it, and the others."""
    body = json.dumps({"votersPerRange": voters, "learnersPerRange": learners}).encode()
    assert admin_request(nodes[0], "PUT", "/store/balancer/rules", body=body, **RULES)[0] == 200
    want = (voters, learners if learners >= 0 else len(nodes) - voters)

    def members(n):
        configs = [r["clusterConfig"] for r in ranges_of(n, "dist.worker")]
        assert all((len(c["voters"]), len(c["learners"]), c["nextVoters"]) == (*want, []) for c in configs), configs
        return sorted(set.intersection(*(set(c["voters"] + c["learners"]) for c in configs)))

    def assert_has_rules(n):  # until then its balancers use the former rules
        rules = json.loads(admin_request(n, "GET", "/store/balancer/rules", **RULES)[1])
        assert (rules["votersPerRange"], rules["learnersPerRange"]) == (voters, learners), rules
    for action in (assert_has_rules, even_voters, members):
        for n in nodes:
            retry(lambda: action(n))
    name = {json.loads(admin_request(n, "GET", "/cluster")[1])["local"]: n for n in nodes}
    has = [name[x] for x in retry(lambda: members(nodes[0]))]
    return has, [n for n in nodes if n not in has]


def assert_three_voters(r):
    assert len(r["clusterConfig"]["voters"]) == 3 and not r["clusterConfig"]["nextVoters"], r


def publish_accepted(p, t, body, qos):
    """Publishes once, to a subscriber, and is not refused."""
    reason = p.publish(t, body, qos)
    assert reason in (0, None), (t, body, qos, reason)


def assert_all_receive(subscribers, t, body):
    for s in subscribers:
        assert s.message() == (t, body)


@slow("takes about 10 s")
def test_node_without_the_subscription_index_asks_peers(w):
    nodes = ready_cluster(w, 4)
    (*_, full), (bare,) = set_index_replicas(nodes, 3, 0)
    t = topic("lookup")
    note = t + "/note"
    # replicas may still be moving
    clean = retry(lambda: subscribed(bare, note + "/+", 2), within=RECOVERY_TIMEOUT)
    stored = retry(lambda: subscribed(full, note + "/#", 2, "s", clean=False, p=[(0x11, 300)]), within=RECOVERY_TIMEOUT)
    here = retry(lambda: subscribed(bare, t + "/here", 1, "h", clean=False, p=[(0x11, 300)]), within=RECOVERY_TIMEOUT)
    members = [retry(lambda: subscribed(n, "$share/g/%s/job" % t, 1), within=RECOVERY_TIMEOUT) for n in (bare, full)]
    p, far = connected(bare), connected(full)
    for qos in (0, 1, 2):
        publish_accepted(p, note + "/x", "here %d" % qos, qos)
        assert_all_receive((clean, stored), note + "/x", "here %d" % qos)
        publish_acked(far, note + "/x", "far %d" % qos, qos or 1)
        assert_all_receive((clean, stored), note + "/x", "far %d" % qos)
    publish_accepted(p, t + "/here", "1", 1)
    assert here.message() == (t + "/here", "1")
    assert p.publish(topic("nobody"), "x", 1) == 0x10
    # members of a group on both nodes take turns, and each message is delivered once
    jobs = ["job %d" % i for i in range(8)]
    for body in jobs:
        publish_accepted(p, t + "/job", body, 1)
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
    publish_accepted(p, note + "/x", "kept for the one who left", 1)
    clean.nothing()
    assert log_count(bare, ASKING) > 0 and log_count(full, ASKING) == 0
    # the node gets the subscription index and loses it; its subscribers do not notice
    assert clean.subscribe((note + "/+", 1)) == [1]
    for learners in (-1, 0):
        set_index_replicas(nodes, 3, learners)
        for c in (p, far):
            retry(lambda: publish_acked(c, note + "/y", "again"), within=RECOVERY_TIMEOUT)
            assert clean.message() == (note + "/y", "again")


@slow("takes about 10 s")
def test_node_without_the_subscription_index_survives_a_leader_failure(w):
    nodes = ready_cluster(w, 4)
    _, (bare,) = set_index_replicas(nodes, 3, 0)
    t = topic("orphan")
    stored = retry(lambda: subscribed(bare, t, 1, "stored", clean=False, p=[(0x11, 300)]), within=RECOVERY_TIMEOUT)
    p = connected(bare)
    publish_accepted(p, t, "before", 1)
    assert stored.message() == (t, "before")
    for store in STORES:
        retry(lambda: [assert_three_voters(r) for r in ranges_of(bare, store)])
    leader = retry(lambda: range_at(nodes[0], "dist.worker", b"default\0")["leader"])
    next(n for n in nodes if json.loads(admin_request(n, "GET", "/cluster")[1])["local"] == leader).kill()
    retry(lambda: publish_acked(p, t, "after"), within=RECOVERY_TIMEOUT)
    assert stored.message() == (t, "after")


@slow("takes about 40 s")
def test_node_without_a_replica_reports_a_lost_quorum(w):
    nodes = ready_cluster(w, 4)
    (one, two, _), (bare,) = set_index_replicas(nodes, 3, 0)
    one.kill()
    two.kill()

    def assert_no_quorum():
        r = range_at(bare, "dist.worker", b"default\0")
        assert r.get("reason", "").startswith("no quorum: 1 of 3 voters are alive"), r
    retry(assert_no_quorum)  # with one node to confirm it, a dead node is declared dead after 30 s
