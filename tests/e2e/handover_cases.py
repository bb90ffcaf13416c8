"""Planned changes of a range while messages flow. A single broker would lose none of them, not even at QoS 0.
SPDX-License-Identifier: Apache-2.0"""
import contextlib
import itertools
import threading
import time

from api_cases import api_get
from basic_cases import topic
from case_runner import measures_time
from cluster_cases import CLUSTER_TIMEOUT, connected, retry, subscribed
from drain_cases import admin_request, ready_cluster, until, wait_replicated
from failover_cases import PERSISTENT, unique_name

STORE = {"store_name": "inbox.store"}


def unbalanced_cluster(w):
    """Three nodes on which only the test changes the ranges of the sessions."""
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    for name in ("RangeLeaderBalancer", "ReplicaCntBalancer", "RangeMergeBalancer"):
        balancer = dict(STORE, balancer_factory_class=name)
        assert admin_request(nodes[0], "PUT", "/store/balancer/disable", **balancer)[0] == 200
        until(lambda: all(api_get(n.api, "/store/balancer/rules", **balancer)["disable"] for n in nodes))
    return nodes


@contextlib.contextmanager
def no_message_is_missed(nodes):
    """Publishes at QoS 0 while the body runs. Afterwards, a persistent session on each node must have every message."""
    t, stop = topic("stream"), threading.Event()
    subscribers = [subscribed(n, t, 0, unique_name("reader"), **PERSISTENT) for n in nodes]
    publisher, received = connected(nodes[0]), [[] for _ in nodes]

    def publish():
        for i in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            publisher.publish(t, str(i))
            time.sleep(0.001)

    def receive(c, numbers):
        while (payload := c.message(CLUSTER_TIMEOUT)[1]) != "end":
            numbers.append(int(payload))

    writer = threading.Thread(target=publish, daemon=True)
    readers = [threading.Thread(target=receive, args=x, daemon=True) for x in zip(subscribers, received)]
    for thread in [writer, *readers]:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()
    publisher.publish(t, "end")
    for reader, numbers in zip(readers, received):
        reader.join()
        missed = sorted(set(range(max(numbers))) - set(numbers))
        assert not missed, "%d of %d missed, first %s" % (len(missed), max(numbers), missed[:10])
        assert sorted(numbers) == list(range(len(numbers)))


def last_range(nodes):
    """The range with the highest keys, as soon as it has a leader."""
    def led():
        r = next(r for r in api_get(nodes[0].api, "/store/ranges", **STORE) if r["boundary"]["endKey"] is None)
        assert "leader" in r
        return r
    return retry(led)


def node_ids(nodes):
    return sorted(m["id"] for m in api_get(nodes[0].api, "/cluster")["nodes"])


def change(nodes, command, **arguments):
    until(lambda: admin_request(nodes[0], "PUT", "/store/range/" + command, range_id=last_range(nodes)["id"], **STORE,
                                **arguments)[0] == 200)


@measures_time
def test_leadership_transfer_loses_no_qos0_message(w):
    nodes = unbalanced_cluster(w)
    ids = node_ids(nodes)
    with no_message_is_missed(nodes):
        for i in range(60):
            change(nodes, "transfer", node_id=ids[i % 3])
            time.sleep(0.02)


@measures_time
def test_removal_of_the_leader_loses_no_qos0_message(w):
    nodes = unbalanced_cluster(w)
    ids = node_ids(nodes)
    with no_message_is_missed(nodes):
        for i in range(15):
            voter = ids[i % 3]
            change(nodes, "config", voters=voter, learners=",".join(x for x in ids if x != voter))
            until(lambda: last_range(nodes)["leader"] == voter)


@measures_time
def test_split_loses_no_qos0_message(w):
    """Each split moves all sessions to a new range, because the keys name tenants that sort before `default`."""
    nodes = unbalanced_cluster(w)
    with no_message_is_missed(nodes):
        for i in range(1, 21):
            change(nodes, "split", key=(b"a%02d\0\0" % i).hex())
            time.sleep(0.02)
