"""Nodes that are forgotten, stopped, isolated or configured for another cluster: how the other nodes react.
SPDX-License-Identifier: Apache-2.0"""
import os
import shutil
import time

from api import ADMIN, api_get, api_request, expect_ok, with_api
from balancers import balancer
from case_runner import slow
from clients import connected, offline_session, publish_acked
from clusters import STORES, assert_voter_count, cluster_with_api, disable_balancer, even_voters
from ctl import ctl, wait_for_status
from deadlines import DEADLINE, scaled
from ranges import move_leaders, range_at, session_key
from waiting import assert_equal, retry, until

MINUTE = scaled(60)


def voters(port):
    """The live voters of all ranges, which must be three each."""
    found = api_get(port, "/store/ranges")
    assert found and all(r["liveVoters"] == r["voterCount"] == 3 and not r["clusterConfig"]["nextVoters"] for r in found), found
    return {v for r in found for v in r["clusterConfig"]["voters"]}


def assert_replaced(port, uuid):
    assert uuid not in voters(port)


def member(port, uuid):
    return next(m for m in api_get(port, "/cluster")["nodes"] if m["id"] == uuid)


def state(port, uuid):
    return member(port, uuid)["state"]


@slow("takes about 35 s")
def test_forgotten_node_is_replaced_within_a_minute(w):
    """Whether it was stopped or killed: after "forget", no node waits for its return."""
    nodes, ports = cluster_with_api(w, 5)
    retry(lambda: voters(ports[0]), within=2 * DEADLINE)
    ids = [api_get(p, "/cluster")["local"] for p in ports]
    gone = []
    for want in ("left", "dead"):
        i = max(map(ids.index, retry(lambda: voters(ports[0]))))
        end = nodes[i].terminate if want == "left" else nodes[i].kill
        gone.append(i)
        assert api_request(ports[0], "DELETE", "/cluster", token=ADMIN, node_id=ids[i])[0] == 409
        end()
        retry(lambda: assert_equal(state(ports[0], ids[i]), want), within=2 * DEADLINE)
        begun = time.monotonic()
        assert api_request(ports[0], "DELETE", "/cluster", token=ADMIN, node_id=ids[i]) == (200, "OK")
        retry(lambda: assert_replaced(ports[0], ids[i]), within=MINUTE)
        w.note("%s: replaced after %.1f s" % (want, time.monotonic() - begun))
        retry(lambda: assert_equal(member(ports[1], ids[i]).get("removed"), True))
    nodes[gone[0]].start()
    wait_for_status(w, nodes[gone[0]], "forgotten: the cluster continues without this node", code=1)
    assert_equal(state(ports[0], ids[gone[0]]), "left")


@slow("takes about 20 s")
def test_node_is_forgotten_after_a_restart_of_all_nodes(w):
    """Gossip no longer knows the lost node then, but it is still a voter."""
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: voters(ports[0]), within=2 * DEADLINE)
    lost = api_get(ports[2], "/cluster")["local"]
    for n in nodes:
        n.kill()
    shutil.rmtree(os.path.join(nodes[2].dir, "data"))
    for n in nodes:
        n.start()
    for n in nodes:
        n.wait_ready()

    stranger = "11111111-1111-4111-8111-111111111111"
    assert_equal(api_request(ports[0], "DELETE", "/cluster", token=ADMIN, node_id=stranger)[0], 404)
    assert_equal(api_request(ports[0], "DELETE", "/cluster", token=ADMIN, node_id=lost), (200, "OK"))
    retry(lambda: assert_replaced(ports[0], lost), within=MINUTE)


@slow("takes about 20 s")
def test_range_that_cannot_be_split_delays_no_repair(w):
    """One session makes its range too large. The event loop that leads it must also repair ranges of other stores."""
    def prepare(n):
        n.api = with_api(n)
        n.edit("workers = %d;" % n.args.workers, "workers = 1;")
    nodes = w.cluster(4, prepare=prepare)
    ports = [n.api for n in nodes]
    retry(lambda: even_voters(nodes[0]))
    members = {s: sorted(range_at(nodes[0], s, session_key("away"))["clusterConfig"]["voters"]) for s in STORES}
    for store in STORES:
        disable_balancer(ports, store, "RangeLeaderBalancer")
    by_id = {api_get(p, "/cluster")["local"]: x for x, p in zip(nodes, ports)}
    lost, = set(by_id) - set(members["inbox.store"])
    leader = members["inbox.store"][0]
    n, port = by_id[leader], ports[nodes.index(by_id[leader])]
    for store in STORES:
        if leader in members[store]:
            move_leaders(n, store)
    balancer(w, n, "rules", "inbox.store", "RangeSplitBalancer", '{"maxBytesPerRange": 1000000}')
    retry(lambda: offline_session(n.port, "away", "t", 1))
    p = connected(n)
    for _ in range(40):
        publish_acked(p, "t", os.urandom(50000).hex())

    def largest():
        return max(r["bytes"] for r in api_get(port, "/store/ranges", store_name="inbox.store"))
    until(lambda: largest() > 1000000)
    by_id[lost].kill()
    retry(lambda: expect_ok(api_request(port, "DELETE", "/cluster", token=ADMIN, node_id=lost)), within=2 * DEADLINE)
    retry(lambda: assert_replaced(port, lost), within=MINUTE)
    assert largest() > 1000000


def test_status_reports_a_stopped_node(w):
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3), within=DEADLINE)
    assert nodes[2].terminate() == 0
    wait_for_status(w, nodes[0], r"warning: node .* was stopped [0-9]+ s ago\n    -> wait if it restarts; else start it", code=0)
    nodes[2].start()
    wait_for_status(w, nodes[0], "^no alarms$", code=0)


@slow("takes about 15 s")
def test_isolated_node_reports_itself_as_isolated(w):
    """It cannot know whether the others are dead, so it suggests the check of its own network first."""
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3), within=DEADLINE)
    for n in nodes[1:]:
        n.kill()
    code, out, _ = ctl(w, nodes[0], "status")  # gossip takes longer to declare both dead
    assert code == 1 and "critical: this node is isolated: it reaches 0 of 2 other nodes\n    -> check the network of this host" in out, out
    assert "forget" not in out and "is dead" not in out, out


def test_status_reports_a_different_env_on_both_sides(w):
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3), within=DEADLINE)
    assert nodes[2].terminate() == 0
    env = api_get(ports[0], "/cluster")["env"]
    shutil.rmtree(os.path.join(nodes[2].dir, "data"))  # with data of a cluster, it does not start with another name
    nodes[2].edit('"%s"' % env, '"other"')
    nodes[2].start()
    wait_for_status(w, nodes[2], 'critical: node .* is not ready: not joined: .* rejected this node: its clusterConfig.env is "%s", here it is "other"'
                    % env, code=1)
    wait_for_status(w, nodes[0], r"warning: a node was rejected: 127.0.0.1:[0-9]+ belongs to another cluster \(clusterConfig.env differs\)")


def test_status_reports_unreachable_seeds(w):
    nodes, _ = cluster_with_api(w, 2)
    for n in nodes:
        n.kill()
    nodes[1].start()
    wait_for_status(w, nodes[1], r"critical: node .* is not ready: not joined: .*127.0.0.1:[0-9]+ Connection refused", code=1)
