"""Starts clusters, and waits for their nodes and replicas.  SPDX-License-Identifier: Apache-2.0"""
import collections
import json
import os
import signal

from api import ADMIN, api_get, api_request, expect_ok, with_api
from ranges import complete, ranges_of, start_key
from waiting import assert_equal, retry

STORES = ("dist.worker", "inbox.store", "retain.store", "accounts.store")


def cluster_with_api(w, count):
    ports = []
    nodes = w.cluster(count, prepare=lambda n: ports.append(with_api(n)))
    retry(lambda: assert_all_ready(ports))
    return nodes, ports


def ready_cluster(w, count):
    """The nodes of a ready cluster; each has the port of its admin API in .api."""
    nodes, ports = cluster_with_api(w, count)
    for n, port in zip(nodes, ports):
        n.api = port
    wait_ready(nodes)
    return nodes


def assert_all_ready(ports):
    for p in ports:
        status, text = api_request(p, "GET", "/readyz")
        assert status == 200, text
        assert sum(m["state"] == "alive" for m in api_get(p, "/cluster")["nodes"]) == len(ports)


def wait_ready(nodes):
    """Waits until each node knows that all are ready. Clients are redirected only to such nodes."""
    for n in nodes:
        retry(lambda: assert_equal([(m["state"], m["ready"]) for m in api_get(n.api, "/cluster")["nodes"]], [("alive", True)] * len(nodes)))


def assert_voters(ranges, count):
    for r in ranges:
        assert len(r["clusterConfig"]["voters"]) == count and not r["clusterConfig"]["nextVoters"] and r["state"] == "normal", r


def wait_three_voters(nodes, stores=STORES):
    """Waits until each running node knows three voters for every range of these stores."""
    for n in nodes:
        if n.process and n.process.poll() is None:
            retry(lambda: assert_voters(ranges_of(n, *stores), 3))


def assert_voter_count(port, count):
    for store in api_get(port, "/stores"):
        assert_voters(complete(api_get(port, "/store/ranges", store_name=store)), count)


def live_voters(n):
    """The voters of each range, which must be three live ones."""
    ranges = ranges_of(n, *STORES)
    assert all(r["liveVoters"] == r["voterCount"] == 3 and not r["clusterConfig"]["nextVoters"] for r in ranges), ranges
    return [sorted(r["clusterConfig"]["voters"]) for r in ranges]


def even_voters(n):
    """Like live_voters, for four nodes whose numbers of votes differ by at most one. Until then the balancer moves replicas."""
    voters = live_voters(n)
    votes = collections.Counter(sum(voters, [])).values()
    assert len(votes) == 4 and max(votes) - min(votes) <= 1, voters
    return voters


def wait_replicated(nodes):
    """Waits until any one node may stop."""
    wait_ready(nodes)
    for n in nodes:
        retry(lambda: live_voters(n))


def disable_balancer(ports, store, balancer):
    """Returns when the nodes with these API ports know the rule."""
    head = dict(store_name=store, balancer_factory_class=balancer)
    retry(lambda: expect_ok(api_request(ports[0], "PUT", "/store/balancer/disable", token=ADMIN, **head)))
    for p in ports:
        retry(lambda: assert_equal(api_get(p, "/store/balancer", **head)["disable"], True))


def place_replicas(nodes, store, voters, learners):
    """Sets the numbers of voters and learners of a store, and waits until every node has followed."""
    body = json.dumps({"votersPerRange": voters, "learnersPerRange": learners}).encode()
    head = dict(store_name=store, balancer_factory_class="ReplicaCntBalancer")
    retry(lambda: expect_ok(api_request(nodes[0].api, "PUT", "/store/balancer/rules", token=ADMIN, body=body, **head)))

    def check(n):
        assert_equal(api_get(n.api, "/store/balancer/rules", **head)["learnersPerRange"], learners)
        for c in (r["clusterConfig"] for r in ranges_of(n, store)):
            assert_equal((len(c["voters"]), len(c["learners"]), c["nextVoters"]), (voters, learners, []))
    for n in nodes:
        retry(lambda: check(n))


def gossip_port(node):
    with open(node.conf) as f:
        return int(f.read().split("port = ")[1].split(";")[0])


def pause(nodes):
    """SIGSTOP. The threads of a node continue until one of them has taken the signal, so this waits for that."""
    for n in nodes:
        n.process.send_signal(signal.SIGSTOP)
    for n in nodes:
        os.waitid(os.P_PID, n.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


def split(port, store, keys):
    """Makes each of these keys the start of a range."""
    def attempt(key):
        r = [r for r in complete(api_get(port, "/store/ranges", store_name=store)) if start_key(r) <= key][-1]
        if start_key(r) != key:
            expect_ok(api_request(port, "PUT", "/store/range/split", token=ADMIN, store_name=store, range_id=r["id"], key=key.hex()))
        assert_equal(start_key(r), key)
    for key in keys:
        retry(lambda: attempt(key))
