"""What a cluster survives: more voters, labels and zones.  SPDX-License-Identifier: Apache-2.0"""
import re
import subprocess

from api import admin_request, api_get, api_request, with_api
from case_runner import slow
from clusters import STORES, assert_voter_count, ready_cluster, wait_ready
from ctl import checked_output, ctl, wait_for_status
from load import lossless_load
from ranges import led_ranges
from waiting import assert_equal, retry

BALANCER = "ReplicaCntBalancer"


def zoned_cluster(w, zones):
    rest = iter(zones)

    def prepare(n):
        n.api, n.zone = with_api(n), next(rest)
        n.edit("enable = true; env", 'zone = "%s"; enable = true; env' % n.zone)
    nodes = w.cluster(len(zones), prepare=prepare)
    wait_ready(nodes)
    return nodes


def metric(n, name):
    return int(re.search(r"^bilrost_cluster_%s (\d+)$" % name, api_request(n.api, "GET", "/metrics")[1], re.M)[1])


def rules(n):
    return [api_get(n.api, "/store/balancer", store_name=s) for s in STORES]


def assert_clients_survive(nodes, victims):
    """Kills the nodes at once, while clients publish and receive. Every acknowledged message must arrive."""
    with lossless_load(victims + [n for n in nodes if n not in victims]):
        for n in victims:
            n.process.kill()
        for n in victims:
            n.kill()


def leaders_first(nodes):
    """Nodes that lead sessions come first, then their other voters."""
    ranges = led_ranges(nodes[0], "inbox.store")

    def weight(n):
        node = api_get(n.api, "/cluster")["local"]
        return sum((r["leader"] == node) + (node in r["clusterConfig"]["voters"]) for r in ranges)
    return sorted(nodes, key=weight, reverse=True)


@slow("takes about 15 s")
def test_five_nodes_survive_two_failures(w):
    nodes = ready_cluster(w, 5)
    wait_for_status(w, nodes[0], "^the cluster survives 1 node failure, as wanted$")
    assert "5 voters" in checked_output(ctl(w, nodes[1], "cluster", "survive", "2"))
    for n in nodes:
        wait_for_status(w, n, "^the cluster survives 2 node failures, as wanted$")
    retry(lambda: assert_voter_count(nodes[0].api, 5))
    nodes = leaders_first(nodes)
    assert_clients_survive(nodes, nodes[:2])
    wait_for_status(w, nodes[2], "^the cluster survives no further node failure, 2 wanted: voters are down or behind$")
    assert (metric(nodes[2], "survives_node_failures"), metric(nodes[2], "wanted_node_failures")) == (0, 2)
    retry(lambda: checked_output(ctl(w, nodes[2], "user", "add", "ann", stdin="secret\n")))  # the accounts have a quorum too
    # the rule survives a stop of all nodes, and can be lowered again
    for n in nodes[2:]:
        n.kill()
    for n in nodes:
        n.start()
    wait_for_status(w, nodes[0], "^the cluster survives 2 node failures, as wanted$")
    checked_output(ctl(w, nodes[0], "cluster", "survive", "1"))
    wait_for_status(w, nodes[4], "^the cluster survives 1 node failure, as wanted$")
    retry(lambda: assert_voter_count(nodes[0].api, 3))


def test_survive_changes_only_the_voters(w):
    n = ready_cluster(w, 1)[0]
    wait_for_status(w, n, "^the cluster survives no node failure, 1 wanted: that needs 3 nodes$")
    assert admin_request(n, "PUT", "/cluster/survive", failures=2) == (409, "that needs 5 nodes in service, and the cluster has 1")
    for failures in ("0", "8", "-1", "two"):
        code, _, error = ctl(w, n, "cluster", "survive", "--", failures)
        assert code != 0 and "from 1 to 7" in error, error
    checked_output(ctl(w, n, "balancer", "rules", "inbox.store", BALANCER, '{"votersPerRange": 7, "deadSeconds": 77, "disable": true}'))
    retry(lambda: assert_equal(rules(n)[1][BALANCER]["deadSeconds"], 77))
    status, text = admin_request(n, "PUT", "/cluster/survive", failures=2)
    assert status == 409 and "inbox.store is switched off" in text, text
    checked_output(ctl(w, n, "balancer", "enable", "inbox.store", BALANCER))
    retry(lambda: assert_equal(rules(n)[1][BALANCER]["disable"], False))
    expected = rules(n)
    for store in expected:
        store[BALANCER]["votersPerRange"] = 5
    checked_output(ctl(w, n, "cluster", "survive", "2"))  # fewer voters need no nodes
    retry(lambda: assert_equal(rules(n), expected))


def test_labels_are_shown_and_change_with_a_reload(w):
    nodes = zoned_cluster(w, "aab")
    wait_for_status(w, nodes[2], "^the cluster does not survive the loss of zone a: that needs 3 zones, and the nodes are in 2$",
                    r"VERSION +ZONE$", r" ready .* b$")
    assert metric(nodes[2], "survives_zone_failure") == 0
    nodes[0].edit('zone = "a";', 'zone = "c"; labels = ["rack=7", "disk=ssd"];')
    nodes[0].reload()
    for n in nodes:
        wait_for_status(w, n, "^the cluster survives the loss of any one of its 3 zones$")
    retry(lambda: assert_equal(metric(nodes[2], "survives_zone_failure"), 1))
    assert " zone=c,rack=7,disk=ssd " in checked_output(ctl(w, nodes[2], "cluster"))
    for old, new, reason in (("rack=7", "zone=d", "the label zone is set twice"), ("rack=7", "rack 7", '"rack 7" is not a label'),
                             ('"c"', '"c,d=e"', "clusterConfig.zone must have 1 to 63 letters")):
        nodes[0].edit(old, new)
        r = subprocess.run([w.args.broker, "-c", nodes[0].conf, "--test-config"], capture_output=True, text=True, check=False)
        assert r.returncode == 78 and reason in r.stderr, r.stderr
        nodes[0].edit(new, old)


def test_six_nodes_survive_the_loss_of_a_zone(w):
    """The first three nodes, which get the first voters, are in only two zones."""
    nodes = zoned_cluster(w, "aabbcc")
    zone_of = {m["id"]: m["zone"] for m in api_get(nodes[0].api, "/cluster")["nodes"]}

    def assert_spread():
        ranges = api_get(nodes[0].api, "/store/ranges")
        assert {r["store"] for r in ranges} == set(STORES)
        for r in ranges:
            assert sorted(zone_of[v] for v in r["clusterConfig"]["voters"]) == ["a", "b", "c"], r
    retry(assert_spread)
    wait_for_status(w, nodes[5], "^the cluster survives the loss of any one of its 3 zones$", "survives 1 node failure, as wanted$")
    lost = leaders_first(nodes)[0].zone
    assert_clients_survive(nodes, [n for n in nodes if n.zone == lost])
    wait_for_status(w, next(n for n in nodes if n.zone != lost), "does not survive the loss of zone .: voters in other zones are down or behind$")
