"""Hosts that are lost for good: the roster, the recovery, and forgotten nodes that return.
SPDX-License-Identifier: Apache-2.0"""
import itertools
import json
import os
import socket
import struct
import uuid

from api import ADMIN, api_get, api_request, with_api
from case_runner import slow
from clients import assert_delivered, connected, connected_to, offline_session, publish_acked, subscribed
from clusters import STORES, gossip_port, ready_cluster, wait_three_voters
from ctl import checked_output, ctl, wait_for_status
from logs import wait_logged
from ranges import node_id, ranges_of
from waiting import assert_equal, expect, retry

COUNT = 20


def send(n, prefix):
    p = connected(n)
    for i in range(COUNT):
        publish_acked(p, "up/sensor", "%s %d" % (prefix, i))


def assert_archived(n, *prefixes):
    archive = connected_to(n.port, 5, cid="archive", clean=False, p=[(0x11, 600)])
    for prefix in prefixes:
        for i in range(COUNT):
            assert_equal(archive.message(), ("up/sensor", "%s %d" % (prefix, i)))


def wait_copied(nodes):
    """Each replica has all that its leader has committed."""
    def attempt():
        commits = {}
        for n in nodes:
            assert_equal(api_get(n.api, "/status")["ranges"]["catchingUp"], 0)
            for r in ranges_of(n, *STORES):
                if r["role"] != "none":
                    commits.setdefault((r["store"], r["id"]), set()).add(r["applied"])
        assert all(len(found) == 1 for found in commits.values()), commits
    retry(attempt)


def cluster_with_archive(w, count, nodes=None):
    nodes = nodes or ready_cluster(w, count)
    if count >= 3:
        wait_three_voters(nodes)
    offline_session(nodes[0].port, "archive", "up/#", 1)
    send(nodes[0], "before")
    return nodes


def wait_dead(n, count):
    retry(lambda: assert_equal(sum(m["state"] == "dead" for m in api_get(n.api, "/cluster")["nodes"]), count))


def alarm_ids(w, n):
    return {a["id"] for a in json.loads(ctl(w, n, "--json", "status")[1])["alarms"]}


def recover(w, n):
    return checked_output(ctl(w, n, "--yes", "cluster", "recover"))


@slow("takes about 25 s")
def test_second_of_two_nodes_continues_with_all_data(w):
    nodes = ready_cluster(w, 2)
    retry(lambda: expect(all(r["clusterConfig"]["learners"] == [node_id(nodes[1])] for r in ranges_of(nodes[0], *STORES))))
    cluster_with_archive(w, 2, nodes)
    wait_copied(nodes)
    nodes[0].kill()
    wait_for_status(w, nodes[1], "only if they are permanently lost: bilrostctl cluster recover", code=1)
    recover(w, nodes[1])
    assert_archived(nodes[1], "before")


@slow("takes about 15 s")
def test_node_that_stays_off_after_a_stop_of_all_is_named(w):
    nodes = ready_cluster(w, 3)
    wait_three_voters(nodes)
    lost = node_id(nodes[2])
    for n in nodes:
        n.kill()
    for n in nodes[:2]:
        n.start()
    wait_for_status(w, nodes[0], ": 2 of 3 nodes are ready$", "critical: node [^ ]+/%s .* is dead: has been down for" % lost[:8], code=1)

    assert_equal(checked_output(ctl(w, nodes[0], "cluster", "forget", lost[:8])), "OK\n")
    wait_for_status(w, nodes[1], ": 2 of 2 nodes are ready$")


@slow("takes about 40 s")
def test_last_node_recovers_and_restarts(w):
    """It has restarted before the recovery, so only the roster knows the others."""
    nodes = cluster_with_archive(w, 3)
    wait_copied(nodes)
    code, _, err = ctl(w, nodes[2], "--yes", "cluster", "recover")
    assert code == 1 and "there is nothing to recover" in err, err

    lost = [node_id(n) for n in nodes[:2]]
    for n in nodes:
        n.kill()
    survivor = nodes[2].start()
    wait_for_status(w, survivor, "if they are lost for good: bilrostctl cluster recover", code=1)

    code, plan, err = ctl(w, survivor, "cluster", "recover")
    assert code == 64 and "needs --yes" in err and all(node[:8] in plan for node in lost), (code, plan, err)
    assert_equal(checked_output(ctl(w, survivor, "--dry-run", "cluster", "recover")), plan)
    assert_equal(len(api_get(survivor.api, "/cluster/recovery")["lost"]), 2)

    assert "The cluster serves again" in recover(w, survivor)
    retry(lambda: send(survivor, "after"))
    survivor.kill()
    survivor.start()
    wait_for_status(w, survivor, ": 1 of 1 nodes are ready$", "only one copy of the data is left", code=0)
    assert_archived(survivor, "before", "after")


@slow("takes about 90 s")
def test_two_of_five_nodes_recover(w):
    """Each of them lacks some ranges of sessions."""
    nodes = cluster_with_archive(w, 5)
    for store in STORES:
        checked_output(ctl(w, nodes[0], "balancer", "disable", store, "ReplicaCntBalancer"))
    wait_three_voters(nodes)
    wait_copied(nodes)
    by_id = {node_id(n): n for n in nodes}
    voter_sets = [set(r["clusterConfig"]["voters"]) for r in ranges_of(nodes[0], "inbox.store")]
    asked, other = next(pair for pair in itertools.permutations(by_id, 2)
                        if all(voters & set(pair) for voters in voter_sets) and any(pair[0] not in voters for voters in voter_sets))
    for node in set(by_id) - {asked, other}:
        by_id[node].kill()
    wait_dead(by_id[asked], 3)

    recover(w, by_id[asked])
    for store in STORES:
        checked_output(ctl(w, by_id[asked], "balancer", "enable", store, "ReplicaCntBalancer"))
    wait_for_status(w, by_id[other], ": 2 of 2 nodes are ready$", " 0 without quorum", code=0)
    assert_archived(by_id[other], "before")
    assert_delivered(connected(by_id[asked]), "t", subscribed(by_id[other], "t", 1))


@slow("takes about 20 s")
def test_recovery_is_refused_when_a_range_has_no_copy(w):
    nodes = cluster_with_archive(w, 5)
    checked_output(ctl(w, nodes[0], "balancer", "disable", "inbox.store", "ReplicaCntBalancer"))
    wait_three_voters(nodes)
    by_id = {node_id(n): n for n in nodes}
    members = ranges_of(nodes[0], "inbox.store")[0]["clusterConfig"]
    lost = set(members["voters"] + members["learners"])
    for node in lost:
        by_id[node].kill()
    survivor = by_id[min(set(by_id) - lost)]
    wait_dead(survivor, len(lost))

    code, _, err = ctl(w, survivor, "--yes", "cluster", "recover")
    assert code == 1 and "some ranges have no copy on the remaining nodes" in err, err
    assert not any(m.get("removed") for m in api_get(survivor.api, "/cluster")["nodes"])


def keyed_cluster(w, count=3):
    def prepare(n):
        n.api = with_api(n)
        n.file("keys", "ab" * 32 + "\n")
        n.edit("seedEndpoints", 'keyFile = "%s/keys"; seedEndpoints' % n.dir)
    return w.cluster(count, prepare=prepare)


def send_notice_without_proof(n):
    """As a node would that has forgotten n. See forgotten.c."""
    notice = bytes([0xB1, 0xF5, 1, 255, 8, 0, 0]) + uuid.uuid4().bytes + bytes([16]) + bytes(16) + uuid.UUID(node_id(n)).bytes
    with socket.create_connection(("127.0.0.1", gossip_port(n))) as s:
        s.sendall(struct.pack(">I", len(notice)) + notice)
        wait_logged(n, "an operator has told the cluster to forget it")


def test_only_a_node_without_keys_believes_a_notice_without_proof(w):
    keyed, plain = keyed_cluster(w, 1)[0], ready_cluster(w, 1)[0]
    for n in keyed, plain:
        send_notice_without_proof(n)
    retry(lambda: assert_equal(alarm_ids(w, plain), {"node_forgotten"}))
    assert "node_forgotten" not in alarm_ids(w, keyed)


@slow("takes about 50 s")
def test_forgotten_majority_stays_out_and_keeps_its_data(w):
    """The larger room is switched on again, while its line is down. The survivor has changed its key meanwhile."""
    *old, survivor = cluster_with_archive(w, 3, keyed_cluster(w))
    wait_copied(old + [survivor])
    for n in old:
        n.kill()
    wait_dead(survivor, 2)
    recover(w, survivor)
    survivor.file("keys", "cd" * 32 + "\n")
    survivor.terminate()

    for n in old:
        n.start()
    for n in old:
        n.wait_ready()
    send(old[0], "apart")
    device = connected(old[1])
    survivor.start()
    for n in old:
        retry(lambda: assert_equal(alarm_ids(w, n), {"node_forgotten"}))
    assert device.closed()
    assert_equal(api_request(old[0].api, "POST", "/pub", token=ADMIN, tenant_id="default", topic="t", qos=1, client_type="test")[0], 503)
    retry(lambda: assert_equal(alarm_ids(w, survivor), {"forgotten_node_runs", "single_copy"}))

    # One of them is enough to save what they have acknowledged.
    wait_copied(old)
    old[1].kill()
    old[0].terminate()
    old[0].start()
    wait_for_status(w, old[0], "forgotten: the cluster continues without this node", code=1)
    assert "Save their data now" in recover(w, old[0])
    saved = os.path.join(old[0].dir, "saved.zst")
    checked_output(ctl(w, old[0], "backup", saved))

    spare = w.node(data=True)
    with_api(spare)
    spare.start().wait_ready()
    checked_output(ctl(w, spare, "--yes", "restore", saved))
    assert_archived(spare, "before", "apart")
    assert_archived(survivor, "before")
