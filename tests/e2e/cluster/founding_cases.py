"""Which node founds the stores, and what happens when they were founded twice.  SPDX-License-Identifier: Apache-2.0"""
import json
import os

from accounts import assert_refused, login
from api import admin_request
from case_runner import slow
from clients import assert_delivered, connected, offline_session, publish_acked, subscribed
from clusters import STORES, wait_three_voters
from ctl import checked_output, ctl, wait_for_status
from foundings import bridge, foundings, lone_nodes, member, retained, wait_one_founding
from logs import log_count, wait_logged
from mqtt import DISCONNECT
from ports import free_port
from releases import THIRD, install, release, upgrade_stopped
from startup import assert_start_fails
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, assert_equal, retry

CREATED = "this node created store"


@slow("takes about 8 s, with much processor time")
def test_bootstrap_decides_which_node_founds(w):
    """The first seed never founds with false, and the cluster says why it has no stores. Two nodes with true found them once."""
    assert_start_fails(w, 78, "bootstrap = false needs clusterConfig.enable", "bootstrap = false;\n")
    ports = [free_port() for _ in range(4)]
    nodes = [member(w, ports[0], port, ports, config)
             for port, config in zip(ports, ("bootstrap = false;\n", "", "bootstrap = true;\n", "bootstrap = true;\n"))]
    for n in nodes[:2]:
        n.start()
    for n in nodes[:2]:
        wait_for_status(w, n, "critical: node .* is not ready: the stores do not exist, and no running node may found them\n"
                        "    -> .*set bootstrap = true on one node", code=1)
        wait_logged(n, "no running node may found them: start")
    for n in nodes[2:]:
        n.launch()
    wait_for_status(w, nodes[0], "4 of 4 nodes are ready", "^ranges: %d," % len(STORES))
    assert not any(log_count(n, CREATED) for n in nodes[:2]) and sum(log_count(n, CREATED) for n in nodes) == len(STORES)
    assert_delivered(connected(nodes[0]), "founded", subscribed(nodes[1], "founded", 1))


def store_data(w, n, name):
    """A session with a queued message, a retained message and a user."""
    offline_session(n.port, name, "queue/" + name, 1)
    c = connected(n)
    publish_acked(c, "queue/" + name, "queued")
    assert c.publish("kept/" + name, name, 1, retain=True) in (0, 0x10)
    checked_output(ctl(w, n, "user", "add", name, stdin="secret\n"))


def assert_data(w, n, name):
    assert retained(w, n, "kept/#") == {"kept/" + name}
    assert [u["name"] for u in json.loads(checked_output(ctl(w, n, "--json", "user")))["accounts"]] == [name]
    c = connected(n, name, clean=False, p=[(0x11, 600)])
    assert c.message() == ("queue/" + name, "queued")


def assert_user(n, name, not_):
    login(n, name, "secret")
    assert_refused(n, not_, "secret")


def assert_deliveries(a, b):
    assert_delivered(connected(a), "news", subscribed(b, "news", 1))
    assert_delivered(connected(b), "news", subscribed(a, "news", 1))


@slow("takes about 20 s")
def test_empty_foundings_are_removed(w):
    """The one with data survives, although one empty founding is older and one younger. The statistics in $SYS are no data."""
    nodes = lone_nodes(w, 3, config="sys_interval_seconds = 1;\n")
    store_data(w, nodes[1], "ann")
    survivor = foundings(nodes[1])[0]["id"]
    for n in nodes:
        retry(lambda n=n: assert_equal(bool(retained(w, n, "$SYS/#")), True))
    clients = [subscribed(n, "news", 1) for n in nodes]
    bridge(w, nodes).start()
    assert wait_one_founding(w, nodes) == survivor
    for n, c in ((nodes[0], clients[0]), (nodes[2], clients[2])):
        assert c.expect(DISCONNECT, CLUSTER_TIMEOUT).reason == 0x83
        assert log_count(n, "RedundantEpochRemovalBalancer has removed founding") == 1
    assert_delivered(connected(nodes[0]), "news", clients[1], subscribed(nodes[2], "news", 1))
    wait_three_voters(nodes)
    nodes[0].kill()
    nodes[0].start()  # it has no seeds, and must not found the stores again
    assert wait_one_founding(w, nodes) == survivor
    assert_data(w, nodes[0], "ann")


@slow("takes about 15 s")
def test_operator_chooses_one_of_two_foundings(w):
    """Both have data. The older one serves all clients until the operator keeps the younger one."""
    nodes = old, young = lone_nodes(w, 2, prepare=lambda n: n.edit('auth = "anonymous"', 'auth = ["password", "anonymous"]'))
    store_data(w, old, "ann")
    store_data(w, young, "bob")
    earlier = subscribed(young, "news", 1)
    loser, survivor = (foundings(n)[0]["id"] for n in nodes)
    bridge(w, nodes).start()
    has = "has 1 sessions, 1 retained messages, 1 accounts"
    wait_for_status(w, young, r"^  critical: the stores have 2 foundings, .*: %s \(in use; on .*\) %s; %s \(on .*\) %s\n"
                    r"    -> .*bilrostctl founding keep FOUNDING DIRECTORY" % (loser, has, survivor, has), code=1)
    assert earlier.expect(DISCONNECT, CLUSTER_TIMEOUT).reason == 0x83
    wait_logged(young, "this node now serves founding " + loser)
    assert_deliveries(old, young)
    assert retained(w, young, "kept/#") == {"kept/ann"}
    retry(lambda: assert_user(young, "ann", not_="bob"))
    listed = checked_output(ctl(w, young, "founding"))
    assert loser in listed and survivor in listed, listed
    checked_output(ctl(w, young, "backup", os.path.join(young.dir, "both.zst")))

    def request(method, path, **headers):
        return admin_request(young, method, path, founding_id=loser, **headers)

    def remove(seal, confirm="backup-is-saved"):
        return request("DELETE", "/founding", survivor_id=survivor, backup_id=seal, confirm=confirm)[0]
    assert request("POST", "/founding/seal", survivor_id=loser)[0] == 404
    seal = json.loads(request("POST", "/founding/seal", survivor_id=survivor)[1])["id"]
    assert admin_request(old, "POST", "/founding/seal", founding_id=survivor, survivor_id=loser)[0] == 409
    old.kill()
    old.start()
    retry(lambda: assert_equal(request("PUT", "/founding/seal", backup_id=seal)[0], 200))
    assert remove(seal, confirm="yes") == 400
    assert request("DELETE", "/founding/seal", backup_id=seal)[0] == 200
    assert remove(seal) == 409

    saved = os.path.join(young.dir, "founding-%s.zst" % loser)
    assert ctl(w, young, "founding", "keep", survivor, young.dir)[0] == 64  # it asks first
    assert ctl(w, young, "--yes", "founding", "keep", "0123", young.dir)[0] == 1
    os.mkdir(saved)  # the backup cannot get its name
    code, _, err = ctl(w, young, "--yes", "founding", "keep", survivor, young.dir)
    assert code == 1 and "was not saved, so it stays" in err, err
    os.rmdir(saved)
    c = retry(lambda: connected(old), within=RECOVERY_TIMEOUT)
    assert c.publish("late", "x", 1, retain=True) in (0, 0x10)
    assert len(foundings(young)) == 2

    out = checked_output(ctl(w, young, "--yes", "founding", "keep", survivor, young.dir))
    assert "saved and verified " + saved in out and "removed founding " + loser in out, out
    assert wait_one_founding(w, nodes) == survivor
    assert_data(w, old, "bob")
    for n in nodes:
        retry(lambda n=n: assert_user(n, "bob", not_="ann"))
    assert_deliveries(old, young)

    checked_output(ctl(w, young, "--yes", "restore", saved))
    assert retained(w, young, "late") == {"late"}
    assert_data(w, young, "ann")


@slow("an old release")
def test_two_foundings_of_the_third_release_are_upgraded(w):
    """That release uses the older one and cannot count items. The upgraded nodes keep the one with items."""
    env = free_port()
    old, young = [member(w, env, free_port()) for _ in range(2)]
    nodes = [old, young, bridge(w, [old, young])]
    for n in nodes:
        install(n, release(THIRD))
    nodes[2].edit("bootstrap = false;", "")
    assert connected(old.start().wait_ready()).publish("kept/ann", "ann", 1, retain=True) in (0, 0x10)
    young.start().wait_ready()
    nodes[2].start()
    wait_for_status(w, young, "critical: .*was founded twice", code=1)
    upgrade_stopped(w, nodes)
    wait_one_founding(w, nodes)
    assert retained(w, young, "kept/#") == {"kept/ann"}
    assert_deliveries(old, young)
