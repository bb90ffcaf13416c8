"""Custom balancers that hang, move replicas, or meet a released version.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil

from api import api_get
from balancers import SPLIT_KEY, STORE, balancer, dry_run, refusal, rules_of, scripted_cluster, set_answer
from case_runner import slow
from clusters import even_voters
from ctl import ctl, ctl_path
from deadlines import DEADLINE
from logs import log_count
from mqtt import Client
from releases import FIRST, SECOND, THIRD, release
from waiting import assert_equal, retry, until

SLOW = slow("long waits for balancers, and old releases")


def replaced_by(n):
    return rules_of(n, "RangeLeaderBalancer").get("replacedBy")


def test_scripted_balancer_loses_its_duties_while_it_hangs(w):
    n, other = scripted_cluster(w, 2)
    balancer(w, n, "enable", STORE, "Scripted")
    retry(lambda: assert_equal(replaced_by(other), "Scripted"))
    block = n.file("block", "")
    assert "not answered within 10 s" in refusal(w, n, "dry-run", STORE, "Scripted")
    retry(lambda: assert_equal(replaced_by(other), None))
    c = Client(n.port, 5)
    c.connect("kept", clean=False, p=[(0x11, 3600)])
    assert c.subscribe(("t", 1)) == [1] and c.publish("t", "x", 1) == 0 and c.message() == ("t", "x")
    c.disconnect()
    os.unlink(block)
    retry(lambda: assert_equal(replaced_by(other), "Scripted"))


def stop_during_a_call(w):
    """Returns the node, and the file that blocks the call."""
    n, = scripted_cluster(w, 1)
    block = n.file("block", "")
    w.spawn(ctl_path(w), "-H", "unix:" + n.dir + "/api.sock", "balancer", "enable", STORE, "Scripted")
    until(lambda: os.path.getsize(block) > 0)
    n.process.terminate()
    return n, block


def test_scripted_balancer_is_running_when_the_node_stops(w):
    n, block = stop_during_a_call(w)
    until(lambda: ctl(w, n, "balancer", STORE)[0] != 0)
    os.unlink(block)
    assert n.process.wait(DEADLINE) == 0


def test_scripted_balancer_that_hangs_does_not_prevent_a_stop(w):
    n, _ = stop_during_a_call(w)
    assert n.process.wait(DEADLINE) == os.EX_SOFTWARE
    assert log_count(n, "the balancer Scripted does not return") == 1
    n.start().wait_ready()


def test_scripted_balancer_is_disabled_by_a_node_without_the_plugin(w):
    n, other = scripted_cluster(w, 2)
    assert "no such balancer" in ctl(w, other, "balancer", "disable", STORE, "Scripted")[2]
    for command in "disable", "reset":
        retry(lambda: balancer(w, n, "enable", STORE, "Scripted"))
        retry(lambda: assert_equal(replaced_by(other), "Scripted"))
        assert "lacks the plugin" in refusal(w, other, "enable", STORE, "Scripted")
        balancer(w, other, command, STORE, "Scripted")
        retry(lambda: assert_equal((rules_of(n, "Scripted"), replaced_by(other)), ({"disable": True}, None)))


def test_scripted_balancer_gives_commands_of_all_kinds(w):
    nodes = scripted_cluster(w, 4)
    n = nodes[0]
    retry(lambda: even_voters(n))
    balancer(w, n, "enable", STORE, "Scripted")
    for other in nodes:
        retry(lambda: assert_equal(replaced_by(other), "Scripted"))

    def ranges():
        return dry_run(n, "Scripted")["view"]["ranges"]

    def members(r, is_voter):
        return sorted(m["node"] for m in r["members"] if m["voter"] == is_voter)

    def run(is_done, **command):
        """Gives the command for the first range until it has taken effect."""
        def attempt():
            now = ranges()
            set_answer(n, "" if is_done(now) else {"commands": [{"range": now[0]["id"], "version": now[0]["version"], **command}]})
            assert is_done(now), now
        retry(attempt)

    first, = ranges()
    voters = members(first, True)
    spare, = {m["id"] for m in api_get(n.api, "/cluster")["nodes"]} - set(voters)
    moved = sorted([first["leader"], spare, min(set(voters) - {first["leader"]})])
    run(lambda now: members(now[0], False) == [spare], action="configure", voters=voters, learners=[spare])
    run(lambda now: members(now[0], True) == moved, action="configure", voters=moved)
    run(lambda now: len(now) == 2, action="split", key=SPLIT_KEY)
    run(lambda now: now[0]["leader"] == spare, action="transfer", to=spare)
    run(lambda now: len(now) == 1 and now[0]["endKey"] is None, action="merge")
    last, = ranges()
    assert (last["leader"], members(last, True), members(last, False)) == (spare, moved, []), last


def test_plugins_of_released_versions_work(w):
    for commit in (FIRST, SECOND, THIRD):
        tree = os.path.dirname(os.path.dirname(release(commit)))
        n = w.node(auth="plugin", config='plugins = ["@DIR@/door.so=swordfish"];\n')
        shutil.copy(tree + "/build/door.so", n.dir)
        c = Client(n.start().port, 5)
        c.connect("ann", user="ann", password="swordfish")
        assert c.subscribe(("ann/#", 1), ("bob/#", 1)) == [1, 0x87]
