"""Stores with several ranges behave like stores with one range.  SPDX-License-Identifier: Apache-2.0"""
import random
import unittest

from api import admin_request, api_get, expect_ok, with_api
from clients import PERSISTENT, connected, publish_acked, subscribed
from clusters import STORES, disable_balancer, live_voters, ready_cluster, split, wait_replicated, wait_three_voters
from names import topic
from ranges import node_id, range_at, ranges_of, session_key
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, retry


def test_stores_with_many_ranges(w):
    """Existing data stays, new data goes to the right range, and lists return everything once and in order."""
    ports = []
    n, = w.cluster(1, prepare=lambda n: ports.append(with_api(n)))
    t, names = topic("cut"), ["cut-%d-%d" % (i, random.getrandbits(30)) for i in range(40)]
    persistent = dict(clean=False, p=[(0x11, 600)])
    for name in names:
        subscribed(n, t + "/" + name, 1, name, **persistent).disconnect()
    p = connected(n)
    retained = ["%s/r/%03d" % (t, i) for i in range(200)]
    for i, x in enumerate(retained):
        assert p.publish(x, str(i), 1, retain=True) in (0, 0x10)
    for name in names:
        publish_acked(p, t + "/" + name, "before")
    head = b"default\0"
    for store, keys in zip(STORES, ([head + bytes([b]) for b in (0x30, 0x80, 0xF1)], [head + bytes([b]) for b in (0x20, 0x90, 0xE0)],
                                    [head + retained[i].encode() for i in (1, 64, 130)])):
        split(ports[0], store, keys)
    for name in names:
        retry(lambda: publish_acked(p, t + "/" + name, "after"), within=RECOVERY_TIMEOUT)
    all_ = connected(n)
    assert all_.subscribe((t + "/r/#", 1)) == [1]
    assert [all_.message(CLUSTER_TIMEOUT) for _ in retained] == [(x, str(i)) for i, x in enumerate(retained)]
    all_.nothing()
    one = subscribed(n, retained[64], 1)
    assert one.message() == (retained[64], "64")
    page = api_get(ports[0], "/retain", tenant_id="default", topic_filter=t + "/r/+", limit=150)
    assert [m["topic"] for m in page["messages"]] == retained[:150], page
    assert len(api_get(ports[0], "/sessions", tenant_id="default", limit=100)["sessions"]) >= len(names)
    for name in names:
        c = connected(n, name, **persistent)
        assert [c.message(CLUSTER_TIMEOUT)[1] for _ in range(2)] == ["before", "after"]


def test_helpers_see_every_range(w):
    """Otherwise a case could kill the only voter of a range, or a node that does not lead its session."""
    nodes, store = ready_cluster(w, 3), "inbox.store"
    n = nodes[0]
    wait_replicated(nodes)
    split(n.api, store, [b"default\0" + bytes([b]) for b in (0xC0, 0x40, 0x80)])
    wait_replicated(nodes)
    found = set()
    for client in ("client%d" % i for i in range(16)):
        subscribed(n, "t", 1, client, **PERSISTENT).disconnect(wait=True)
        range_id = range_at(n, store, session_key(client))["id"]
        assert api_get(n.api, "/explain", tenant_id="default", client_id=client, topic="t")["queue"]["range"]["id"] == range_id
        found.add(range_id)
    assert len(found) == 4

    def leave_one_voter():
        last = ranges_of(n, store)[-1]
        admin_request(n, "PUT", "/store/range/config", store_name=store, range_id=last["id"], voters=node_id(n))
        assert last["clusterConfig"]["voters"] == [node_id(n)] and not last["clusterConfig"]["nextVoters"], last
    disable_balancer([x.api for x in nodes], store, "ReplicaCntBalancer")
    retry(leave_one_voter)
    with unittest.TestCase().assertRaises(AssertionError):
        live_voters(n)
    expect_ok(admin_request(n, "PUT", "/store/balancer/enable", store_name=store, balancer_factory_class="ReplicaCntBalancer"))
    wait_three_voters(nodes)
    assert len(ranges_of(n, store)[-1]["clusterConfig"]["voters"]) == 3
