"""Nodes that are half alive: a disk or an event loop hangs, or links lose packets.  SPDX-License-Identifier: Apache-2.0"""
import os
import pathlib
import re
import time

from api import socket_request, with_api
from case_runner import slow
from clients import PERSISTENT, assert_delivered, connected, publish_acked, subscribed
from clusters import STORES, wait_replicated
from ctl import checked_output, ctl, wait_for_status
from deadlines import scaled
from disks import HANGS, LongQueue, cluster_with_disks, delay_disk, with_adjustable_disk
from logs import log_count, wait_logged
from mqtt import CLOSED, SUBSCRIBE, Client, props, text
from names import topic, unique_name
from pictures import last_will
from programs import copy_plugin
from ranges import led_ranges, node_id, session_leader, socket_get
from releases import old_cluster, restart_with
from virtual_cluster import Nodes, node_request
from waiting import RECOVERY_TIMEOUT, assert_equal, retry, until

MISSED, USE_ANOTHER_SERVER = 0x83, 0x9C


def leader_and_others(nodes, client):
    leader = session_leader(nodes, client)
    return leader, [n for n in nodes if n is not leader]


def readiness(n):
    return socket_request(n.dir, "/readyz")


def leaders(n):
    return [r["leader"] for r in led_ranges(n, *STORES)]


def test_node_with_a_hanging_disk_gives_up_its_ranges(w):
    nodes, t = cluster_with_disks(w), topic("hang")
    sick, healthy = leader_and_others(nodes, "device")
    device, stays, publisher = subscribed(healthy[0], t, 1, "device", **PERSISTENT), subscribed(sick, t, 1), connected(healthy[1])
    delay_disk(sick, "all", HANGS)
    assert_delivered(publisher, t, device, stays)
    until(lambda: node_id(sick) not in leaders(healthy[0]))
    # SUBACK waits for no lease of the sick node, whose publishers still find the new subscribers
    newcomers = [subscribed(n, t + "/new", 1, unique_name("new"), **session) for n in nodes for session in ({}, PERSISTENT)]
    assert_delivered(stays, t + "/new", *newcomers)
    wait_for_status(w, healthy[0], "2 of 3 nodes are ready", r"critical: node \S+ is sick: its disk hangs", "survives no further", code=1)
    assert readiness(sick)[0] == 503 and socket_request(sick.dir, "/healthz")[0] == 200
    assert 'bilrost_node_sick{symptom="disk_hangs"} 1' in socket_request(sick.dir, "/metrics")[1]
    assert [m["id"] for m in socket_get(healthy[0], "/cluster")["nodes"] if m["sick"]] == [node_id(sick)]
    delay_disk(sick, "all", 0)


@slow("takes about a minute")
def test_five_nodes_survive_a_second_hanging_disk(w):
    healthy = nodes = cluster_with_disks(w, 5)
    subscribed(nodes[0], "news", 1, "device", **PERSISTENT).disconnect()
    for ready in (4, 3):
        sick, healthy = leader_and_others(healthy, "device")
        delay_disk(sick, "all", HANGS)
        device = connected(healthy[0], "device", **PERSISTENT)
        publish_acked(connected(healthy[1]), "news", str(ready))
        until(lambda: device.message() == ("news", str(ready)))
        device.disconnect()
        wait_for_status(w, healthy[0], "%d of 5 nodes are ready" % ready, "survives 1 node failure")
    for n in nodes:
        delay_disk(n, "all", 0)
    wait_for_status(w, nodes[0], "5 of 5 nodes are ready", code=0)


@slow("waits for two holds")
def test_sick_node_returns_later_after_a_relapse(w):
    nodes = cluster_with_disks(w)
    sick, healthy = leader_and_others(nodes, "device")
    device = subscribed(healthy[0], "own", 1, "device", keepalive=0, **PERSISTENT)
    for hold in (15, 30):
        delay_disk(sick, "sync", 1000)
        publish_acked(device, "own", "slow")
        wait_logged(sick, "until it has been healthy for %d s" % hold)
        until(lambda: node_id(sick) not in leaders(healthy[0]))
        delay_disk(sick, "sync", 0)
        wait_for_status(w, healthy[0], r"warning: node \S+ is recovering: its disk was slow")
        assert node_id(sick) not in leaders(healthy[0]) or readiness(sick)[0] == 200
        until(lambda: readiness(sick)[0] == 200)
        until(lambda: node_id(sick) in leaders(healthy[0]))


@slow("waits until a node is sick")
def test_node_that_leads_nothing_counts_no_sick_voter(w):
    sick, other, _ = cluster_with_disks(w)
    device = subscribed(sick, "own", 1, "device", **PERSISTENT)
    delay_disk(sick, "sync", 1000)
    publish_acked(device, "own", "slow")
    until(lambda: "sick" in readiness(sick)[1] and node_id(sick) not in leaders(other))
    delay_disk(sick, "sync", 0)

    # From here on the replicas of the node keep up, so only its health tells that its votes are not to be counted on.
    wait_for_status(w, other, r"warning: node \S+ is recovering", "survives no further")
    for _ in range(30):
        status = ctl(w, sick, "status")[1]
        assert "survives no further" in status or "is recovering" not in status, status
        time.sleep(0.1)


@slow("takes about 40 s")
def test_equally_slow_disks_move_nothing(w):
    nodes = cluster_with_disks(w)
    device = subscribed(nodes[0], "own", 1, "device", **PERSISTENT)
    for n in nodes:
        delay_disk(n, "sync", 700)
    for _ in range(10):
        assert_delivered(device, "own", device)
    status = wait_for_status(w, nodes[0], "3 of 3 nodes are ready", code=0)
    assert len(re.findall(r"warning: node \S+: the disk is slow", status)) == 3, status
    assert [log_count(n, "node.sick") for n in nodes] == [0] * 3
    for n in nodes:
        delay_disk(n, "sync", 0)


@slow("takes about 15 s")
def test_backlog_arrives_while_the_reads_of_its_leader_hang(w):
    nodes = cluster_with_disks(w)
    queue = LongQueue(nodes[0], "away")
    assert not queue.fill(nodes[0], 60)
    sick, healthy = leader_and_others(nodes, "away")
    delay_disk(sick, "read", HANGS)
    queue.read_all(healthy[0])
    wait_logged(sick, "this node is sick: its disk hangs")
    delay_disk(sick, "read", 0)


@slow("takes about 10 s")
def test_ban_applies_at_a_node_whose_disk_hangs(w):
    sick, other, _ = cluster_with_disks(w)
    client = connected(sick, "intruder")
    delay_disk(sick, "all", HANGS)
    until(lambda: "sick" in readiness(sick)[1] and node_id(sick) not in leaders(other))
    checked_output(ctl(w, other, "ban", "client", "intruder"))
    client.closed()
    sick.edit("clusterConfig", "sick_delay_ms = 0;\nclusterConfig")  # the operator overrules the judgement
    sick.reload()
    until(lambda: "sick" not in readiness(sick)[1])
    delay_disk(sick, "all", 0)


@slow("takes about 15 s")
def test_publishers_do_not_wait_for_a_stuck_loop(w):
    def prepare(n):
        n.api = with_api(n)
        n.edit("clusterConfig", 'plugins = ["%s"];\nclusterConfig' % copy_plugin("stuck", os.path.join(n.dir, "stuck.so")))
    sick, *healthy = nodes = w.cluster(3, prepare=prepare, auth="plugin")
    wait_replicated(nodes)
    t, switch = topic("stuck"), pathlib.Path(sick.file("stuck", ""))
    left, device = [subscribed(sick, t, 1) for _ in range(4)], subscribed(healthy[0], t, 1, "device", **PERSISTENT)
    publishers = [connected(healthy[1]) for _ in range(4)]
    for _ in range(4):
        blocker = Client(sick.port, 5)
        blocker.connect(user=str(switch), ok=False)
        left.append(blocker)
    until(lambda: "sick: an event loop hangs" in readiness(sick)[1])
    for publisher in publishers:
        assert_delivered(publisher, t, device)
    wait_for_status(w, healthy[0], r"critical: node \S+ is sick: an event loop hangs")
    switch.unlink()
    assert [c.closed() for c in left[:4]] == [USE_ANOTHER_SERVER] * 4  # they must not miss messages unnoticed
    assert all(c.connect_result() in (0, CLOSED) for c in left[4:])


@slow("takes about 50 s")
def test_lossy_node_sends_clean_subscribers_away(w):
    with Nodes(w, netns=True) as n:
        n.run("whole")
        clean, casual, stored = n.client(3), n.client(3), n.client(3, "stored", **PERSISTENT)
        for client, qos in ((clean, 1), (casual, 0), (stored, 1)):
            assert_equal(client.subscribe(("news", qos))[0], qos)

        def lose(percent):
            for ends in ("13", "31", "23", "32"):
                n.run("lose", *ends, str(percent))
        lose(20)
        assert clean.closed(RECOVERY_TIMEOUT) == USE_ANOTHER_SERVER
        assert "sick: its network is slow or loses packets" in node_request(n, 3, "/readyz")[1]
        lose(5)
        again = retry(lambda: n.client(3))
        again.send(SUBSCRIBE, 2, b"\0\1" + props(()) + text("news") + b"\1")
        assert again.closed() == USE_ANOTHER_SERVER
        with_will = retry(lambda: n.client(3, will=last_will(topic("will"))))
        assert with_will.subscribe(("unused", 1)) == [1]  # each refusal would publish the will
        lose(0)
        publisher = n.client(1)
        retry(lambda: assert_delivered(publisher, "news", casual, within=1))  # QoS 0 is lost while a link reconnects
        assert stored.message()[0] == "news"
        assert [n.count_of(i, "node.sick") for i in (1, 2, 3)] == [0, 0, 1]
        assert with_will.closed(scaled(90)) == MISSED  # when the node has recovered


@slow("needs a release")
def test_older_nodes_take_over_from_a_sick_one(w):
    (sick, *older), _ = old_cluster(w)
    with_adjustable_disk(sick)
    restart_with(sick, w.args.broker)
    until(lambda: node_id(sick) in leaders(older[0]))
    delay_disk(sick, "all", HANGS)
    until(lambda: node_id(sick) not in leaders(older[0]))
    assert_delivered(connected(older[1]), "mixed", subscribed(older[0], "mixed", 1, "device", **PERSISTENT))
    wait_for_status(w, older[0], "2 of 3 nodes are ready", "sick: its disk hangs")
    delay_disk(sick, "all", 0)
