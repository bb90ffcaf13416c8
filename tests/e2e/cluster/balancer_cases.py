"""Custom balancers, and dry runs.  SPDX-License-Identifier: Apache-2.0"""
import json
import re

from api import admin_request, api_get, with_api
from balancers import SPLIT_KEY, STORE, balancer, dry_run, leader_of, refusal, rules_of, scripted_cluster, set_answer
from clusters import assert_voters, wait_replicated
from ctl import ctl, wait_for_status
from logs import log_count, wait_for_log
from programs import copy_plugin
from ranges import ranges_of
from waiting import assert_equal, retry

EXAMPLE = "LeaderZoneBalancer"


def test_example_balancer_moves_leaders_into_a_zone(w):
    zones = iter("abc")

    def prepare(n):
        first = w.nodes[0]
        if n is first:
            copy_plugin("leader_zone", first.dir + "/zone.so")
        n.api, n.zone = with_api(n), next(zones)
        n.edit("clusterConfig : {", 'plugins = ["%s/zone.so"];\nclusterConfig : { zone = "%s";' % (first.dir, n.zone))
    nodes = w.cluster(3, prepare=prepare)
    wait_replicated(nodes)
    for n in nodes:
        n.id = api_get(n.api, "/cluster")["local"]
    runner, second, third = sorted(nodes, key=lambda n: n.id)
    assert rules_of(third, EXAMPLE) == {"disable": True, "zone": ""}
    assert 'the rule "zone" must name a zone' in refusal(w, third, "enable", STORE, EXAMPLE)
    assert 'no rule "zones"' in refusal(w, third, "rules", STORE, EXAMPLE, '{"zones": "a"}')

    def try_other_zone():
        target = third if leader_of(third) == second.id else second
        out = balancer(w, third, "dry-run", STORE, EXAMPLE, json.dumps({"zone": target.zone}))
        assert re.search("led by node %s +accepted +the new leader is in the preferred zone" % target.id[:8], out), out
        return target
    target = retry(try_other_zone)
    assert api_get(third.api, "/store/balancer/log", balancer_factory_class=EXAMPLE)["steps"] == []
    assert rules_of(third, EXAMPLE) == {"disable": True, "zone": ""} and EXAMPLE in balancer(w, third, STORE)

    def check_view():
        view = dry_run(third, EXAMPLE, zone="a")["view"]
        assert {x["id"]: x["labels"] for x in view["nodes"]} == {n.id: {"zone": n.zone} for n in nodes}
        assert all(0 < x["diskFreeBytes"] <= x["diskBytes"] and x["cpuPercent"] >= 0 for x in view["nodes"]), view
    retry(check_view)
    builtin = dry_run(third, "ReplicaCntBalancer", votersPerRange=1)
    assert [len(s["voters"]) for s in builtin["steps"]] == [1] and builtin["rules"]["votersPerRange"] == 1, builtin

    balancer(w, third, "rules", STORE, EXAMPLE, json.dumps({"zone": target.zone, "disable": False}))
    retry(lambda: assert_equal(leader_of(third), target.id))
    retry(lambda: assert_equal(rules_of(third, "RangeLeaderBalancer"), {"disable": False, "replacedBy": EXAMPLE}))
    retry(lambda: assert_logged(w, third, EXAMPLE + " +led by node %s +done" % target.id[:8]))
    assert [log_count(n, EXAMPLE + " (") > 0 for n in (runner, second, third)] == [True, False, False]
    assert_voters(ranges_of(third, STORE), 3)

    assert runner.terminate() == 0  # another node takes over
    other = second if target is third else third
    balancer(w, third, "rules", STORE, EXAMPLE, json.dumps({"zone": other.zone}))
    retry(lambda: assert_equal(leader_of(third), other.id))
    balancer(w, third, "reset", STORE, EXAMPLE)
    retry(lambda: assert_equal(rules_of(second, "RangeLeaderBalancer"), {"disable": False}))


def assert_logged(w, n, pattern):
    out = balancer(w, n, "log", STORE)
    assert re.search(pattern, out), out


def test_wrong_commands_of_a_balancer_are_rejected(w):
    n, = scripted_cluster(w, 1)
    set_answer(n, "}garbage")
    assert "the answer of the balancer is invalid" in refusal(w, n, "enable", STORE, "Scripted")
    set_answer(n, {"waitSeconds": 3600})
    assert "it would wait 3600 s" in balancer(w, n, "dry-run", STORE, "Scripted")

    r = retry(lambda: dry_run(n, "Scripted")["view"]["ranges"][0])
    head = {"range": r["id"], "version": r["version"]}
    strangers = ["0%d000000-0000-0000-0000-000000000000" % i for i in (1, 2)]
    set_answer(n, {"commands": [{**head, "action": "configure", "voters": [r["leader"], *strangers]},
                                {**head, "action": "split", "version": r["version"] - 1},
                                {**head, "action": "recover"},
                                {**head, "action": "split", "key": SPLIT_KEY, "why": "two\nlines"}]})
    assert [s.get("failed") for s in dry_run(n, "Scripted")["steps"]] == ["rejected"] * 3 + [None]
    assert len(api_get(n.api, "/store/ranges", store_name=STORE)) == 1
    balancer(w, n, "enable", STORE, "Scripted")
    for pattern in ("rejected.* it would break the quorum", "rejected.* the current version", "rejected.* must be transfer",
                    r"split +done +two\?lines"):
        retry(lambda: assert_logged(w, n, pattern))
    wait_for_log(n, ("kv.balance.rejected", "Scripted", "quorum"))
    wait_for_status(w, n, r"failed \(rejected\)")
    retry(lambda: assert_equal([x["voterCount"] for x in api_get(n.api, "/store/ranges", store_name=STORE)], [1, 1]))

    set_answer(n, " " * (2 << 20))
    assert "more than 1048576 bytes" in refusal(w, n, "dry-run", STORE, "Scripted")
    balancer(w, n, "disable", STORE, "Scripted")  # also when it is broken
    assert n.terminate() == 0


def test_dry_run_of_builtin_balancers_changes_nothing(w):
    n, = w.cluster(1, prepare=lambda n: setattr(n, "api", with_api(n)))
    before = balancer(w, n, STORE)
    assert balancer(w, n, "dry-run", STORE, "RangeLeaderBalancer") == "the balancer would do nothing now\n"
    assert "odd" in refusal(w, n, "dry-run", STORE, "ReplicaCntBalancer", '{"votersPerRange": 2}')
    assert "has no dry run" in refusal(w, n, "dry-run", STORE, "RangeBootstrapBalancer")
    for command in ("dry-run", "log"):
        assert "no such balancer" in ctl(w, n, "balancer", command, STORE, "Nobody")[2]
    assert admin_request(n, "POST", "/store/balancer/dry-run", body=b"[", store_name=STORE, balancer_factory_class="x")[0] == 400
    assert balancer(w, n, STORE) == before


def test_redundant_epoch_removal_has_its_newer_name_everywhere(w):
    old, new = "RedundantEpochRemovalBalancer", "RedundantRangeRemovalBalancer"
    names = (new, "org.apache.bifromq.%sFactory" % new)

    def prepare(n):
        n.api = with_api(n)
        n.edit("clusterConfig : {", "balancers = %s;\nclusterConfig : {" % json.dumps(names))
    n, = w.cluster(1, prepare=prepare)
    for command, *rules in (("enable",), ("disable",), ("rules", "{}"), ("rules", '{"x": 1}'), ("reset",), ("dry-run",), ("log",)):
        want = ctl(w, n, "balancer", command, STORE, old, *rules)
        assert "no such balancer" not in want[2]
        assert_equal([ctl(w, n, "balancer", command, STORE, name, *rules) for name in names], [want] * 2)
    assert_equal([rules_of(n, name) for name in (old, *names)], [{"disable": False}] * 3)
