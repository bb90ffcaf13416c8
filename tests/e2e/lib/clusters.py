"""Starts clusters, and waits for their nodes and replicas.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import signal

from api import ADMIN, api_get, api_request, expect_ok, with_api
from waiting import CLUSTER_TIMEOUT, assert_equal, retry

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


def wait_three_voters(nodes, stores=STORES):
    """Waits until a node has logged that the range of each store has three voters."""
    def attempt():
        logs = "".join(open(n.log.name).read() for n in nodes)
        for store in stores:
            assert re.search(r"range %s .*\b3 voters\b" % re.escape(store), logs), store
    retry(attempt, 2 * CLUSTER_TIMEOUT)


def assert_voter_count(port, count):
    for store in api_get(port, "/stores"):
        ranges = api_get(port, "/store/ranges", store_name=store)
        assert ranges, store
        for r in ranges:
            assert len(r["clusterConfig"]["voters"]) == count and r["state"] == "normal", r


def live_voters(n):
    """The voters of the only range of each store, which must be three live ones."""
    ranges = [r for s in STORES for r in api_get(n.api, "/store/ranges", store_name=s)]
    assert len(ranges) == len(STORES), ranges
    assert all(r["liveVoters"] == r["voterCount"] == 3 and not r["clusterConfig"]["nextVoters"] for r in ranges), ranges
    return [sorted(r["clusterConfig"]["voters"]) for r in ranges]


def even_voters(n):
    """Like live_voters, for four nodes with three votes each. Until then the balancer moves replicas."""
    voters = live_voters(n)
    got = sum(voters, [])
    assert [got.count(x) for x in set(got)] == [3, 3, 3, 3], voters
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
    """Sets the numbers of voters and learners of a store with one range, and waits until every node has followed."""
    body = json.dumps({"votersPerRange": voters, "learnersPerRange": learners}).encode()
    head = dict(store_name=store, balancer_factory_class="ReplicaCntBalancer")
    retry(lambda: expect_ok(api_request(nodes[0].api, "PUT", "/store/balancer/rules", token=ADMIN, body=body, **head)))

    def check(n):
        assert_equal(api_get(n.api, "/store/balancer/rules", **head)["learnersPerRange"], learners)
        c = api_get(n.api, "/store/ranges", store_name=store)[0]["clusterConfig"]
        assert_equal((len(c["voters"]), len(c["learners"]), c["nextVoters"]), (voters, learners, []))
    for n in nodes:
        retry(lambda: check(n))


def roles(nodes, store):
    """For a store with one range: the node of its leader, those of its other replicas, and the other nodes."""
    by_id = {api_get(n.api, "/cluster")["local"]: n for n in nodes}

    def attempt():
        r = api_get(nodes[0].api, "/store/ranges", store_name=store)[0]
        assert r["leader"] in by_id, r
        members = [by_id[x] for x in r["clusterConfig"]["voters"] + r["clusterConfig"]["learners"]]
        return by_id[r["leader"]], [n for n in members if n is not by_id[r["leader"]]], [n for n in nodes if n not in members]
    return retry(attempt)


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
    """Splits the last range of the store at each of these keys, in order."""
    def attempt(key):
        last = max(api_get(port, "/store/ranges", store_name=store), key=lambda r: r["boundary"]["startKey"] or "")
        expect_ok(api_request(port, "PUT", "/store/range/split", token=ADMIN, store_name=store, range_id=last["id"], key=key.hex()))
    for i, key in enumerate(keys):
        retry(lambda: attempt(key))
        retry(lambda: assert_equal(len(api_get(port, "/store/ranges", store_name=store)), i + 2))
