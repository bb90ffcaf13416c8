"""Planned changes of a range while messages flow. A single broker would lose none of them, not even at QoS 0.
SPDX-License-Identifier: Apache-2.0"""
import collections
import itertools
import threading
import time

from api import admin_request, api_get
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from clusters import ready_cluster, wait_replicated
from names import topic, unique_name
from waiting import CLUSTER_TIMEOUT, retry, until

SLOW = slow("an unplanned election may lose messages of QoS 0", "timing")
STORE = {"store_name": "inbox.store"}


def unbalanced_cluster(w):
    """Three nodes on which only the test changes the ranges of the sessions."""
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    for name in ("RangeLeaderBalancer", "ReplicaCntBalancer", "RangeSplitBalancer", "RangeMergeBalancer"):
        balancer = dict(STORE, balancer_factory_class=name)
        assert admin_request(nodes[0], "PUT", "/store/balancer/disable", **balancer)[0] == 200
        until(lambda: all(api_get(n.api, "/store/balancer/rules", **balancer)["disable"] for n in nodes))
    return nodes


def missed_during(nodes, action):
    """Publishes at QoS 0 while `action` runs. A persistent session on each node must receive the messages in order.
    Returns those that one of them has missed or has got twice."""
    t, stop = topic("stream"), threading.Event()
    subscribers = [subscribed(n, t, 0, unique_name("reader"), **PERSISTENT) for n in nodes]
    publisher, sent, received = connected(nodes[0]), [], [[] for _ in nodes]

    def publish():
        while not stop.is_set():
            publisher.publish(t, str(len(sent)))
            sent.append(len(sent))
            time.sleep(0.001)

    def receive(c, numbers):
        while (payload := c.message(CLUSTER_TIMEOUT)[1]) != "end":
            numbers.append(int(payload))

    writer = threading.Thread(target=publish, daemon=True)
    readers = [threading.Thread(target=receive, args=x, daemon=True) for x in zip(subscribers, received)]
    for thread in [writer, *readers]:
        thread.start()
    try:
        action()
    finally:
        stop.set()
        writer.join()
    publisher.publish(t, "end")
    for reader, numbers in zip(readers, received):
        reader.join()
        assert numbers and list(dict.fromkeys(numbers)) == sorted(set(numbers))
    counts = [collections.Counter(numbers) for numbers in received]
    return [n for n in sent if any(count[n] != 1 for count in counts)]


def assert_none_missed(nodes, action):
    missed = missed_during(nodes, action)
    assert not missed, missed


def last_range(nodes):
    """The range with the highest keys, as soon as it has a leader."""
    def led():
        ranges = api_get(nodes[0].api, "/store/ranges", **STORE)  # right after a split, the new range may be missing
        r = next((r for r in ranges if r["boundary"]["endKey"] is None), {})
        assert "leader" in r
        return r
    return retry(led)


def node_ids(nodes):
    return sorted(m["id"] for m in api_get(nodes[0].api, "/cluster")["nodes"])


def change(nodes, command, **arguments):
    until(lambda: admin_request(nodes[0], "PUT", "/store/range/" + command, range_id=last_range(nodes)["id"], **STORE,
                                **arguments)[0] == 200)


def test_leadership_transfer_loses_no_qos0_message(w):
    nodes = unbalanced_cluster(w)
    ids = node_ids(nodes)

    def transfer():
        for i in range(30):
            change(nodes, "transfer", node_id=ids[i % 3])
            time.sleep(0.02)
    assert_none_missed(nodes, transfer)


def test_removal_of_the_leader_loses_no_qos0_message(w):
    nodes = unbalanced_cluster(w)
    ids = node_ids(nodes)

    def replace_voter():
        for voter in ids * 5:
            change(nodes, "config", voters=voter, learners=",".join(x for x in ids if x != voter))
            until(lambda: last_range(nodes)["leader"] == voter)
    assert_none_missed(nodes, replace_voter)


def test_split_loses_no_qos0_message(w):
    """Each split moves all sessions to a new range, because the keys name tenants that sort before `default`."""
    nodes, tenants = unbalanced_cluster(w), itertools.count()

    def split():
        for i in itertools.islice(tenants, 10):
            change(nodes, "split", key=(b"a%02d\0\0" % i).hex())
            time.sleep(0.02)
    assert_none_missed(nodes, split)
