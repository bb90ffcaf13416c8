"""Commands that write to two stores, and nodes that die between the two.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import threading

from api import admin_request, api_get
from case_runner import slow
from clients import PERSISTENT, connected
from clusters import pause, place_replicas, ready_cluster, wait_replicated
from connectors import acknowledge, command, queue_info, queue_node, reader, take, wait_backlog
from ctl import checked_output, ctl, ctl_path
from mqtt import PUBLISH, SUBSCRIBE, props, text
from queues import numbers, publish_all
from ranges import roles
from releases import WITHOUT_HEALTH, ctl_of, install, old_cluster, upgrade_stopped, wait_switched
from waiting import retry, until


def test_change_of_its_filters_leaves_no_gap_in_a_queue(w):
    n, answers = queue_node(w, data=True), []
    command(w, n, "queue", "add", "jobs", "a/+")

    def change():
        for k in range(100):
            body = json.dumps({"filter": ["a/" + "#+"[k % 2]]}).encode()
            answers.append((admin_request(n, "PUT", "/queue/named", body, tenant_id="default", name="jobs")[0], probe.publish("a/b/c", "x", 1)))
    p, probe, thread, codes = connected(n), connected(n), threading.Thread(target=change), []
    thread.start()
    while thread.is_alive():
        codes += publish_all(p, "a/b", numbers(50))
    assert answers == [(200, 0), (200, 0x10)] * 50
    assert set(codes) == {0} and queue_info(n, "jobs")["queued"] == len(codes) + 50


def stop_store(nodes, store, before=lambda caller: None):
    """Lets the only voter of this store hang. Returns it, and two other nodes."""
    place_replicas(nodes, store, 1, 2)
    voter, others, _ = roles(nodes, store)
    before(others[0])
    pause([voter])
    return voter, *others


def begin(w, n, *argv):
    w.spawn(ctl_path(w), "-H", "unix:%s/api.sock" % n.dir, *argv)


def kill_and_restart_first(*nodes):
    """What the first one has not read is lost."""
    for n in nodes:
        n.kill()
    nodes[0].start()


@slow("two failovers")
def test_routes_follow_the_stores_after_a_node_has_died(w):
    nodes, clients = ready_cluster(w, 3), []
    wait_replicated(nodes)
    command(w, nodes[0], "queue", "add", "jobs", "old")
    voter, caller, other = stop_store(nodes, "dist.worker", lambda n: clients.append(connected(n, "device", **PERSISTENT)))
    retry(lambda: queue_info(caller, "jobs"))
    begin(w, caller, "queue", "set", "jobs", "filter=new")
    clients[0].send(SUBSCRIBE, 2, b"\0\1" + props(()) + text("own") + b"\1")
    until(lambda: queue_info(other, "jobs")["definition"]["filter"] == ["new"])
    until(lambda: '"own"' in json.dumps(api_get(other.api, "/session/inbox", tenant_id="default", client_id="device")))
    kill_and_restart_first(voter, caller)
    until(lambda: [connected(other).publish(t, "x", 1) for t in ("old", "new", "own")] == [0x10, 0, 0])


@slow("two failovers")
def test_queue_follows_its_connector_after_a_node_has_died(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    for name in "changed", "removed":
        command(w, nodes[0], "connector", "add", name, "http", "url=http://127.0.0.1:1/", "filter=old")
    voter, caller, other = stop_store(nodes, "inbox.store")
    retry(lambda: command(w, caller, "role", "set", "probe", "read a"))
    begin(w, caller, "connector", "set", "changed", "filter=new")
    begin(w, caller, "--yes", "connector", "remove", "removed")

    def records():
        return admin_request(other, "POST", "/connector/report", b'{"host":"h","connectors":{}}')[1]
    until(lambda: '"new"' in records() and "removed" not in records())
    kill_and_restart_first(voter, caller)
    until(lambda: queue_info(other, "connector.changed")["definition"]["filter"] == ["new"] and connected(other).publish("new", "x", 1) == 0)
    until(lambda: "$queue/connector.removed of tenant default collects messages for a connector that does not" in ctl(w, other, "status")[1])


def old_command(n, *argv):
    return checked_output(ctl_of(n.args.broker, n, *argv))


def old_nodes(w):
    nodes, ports = old_cluster(w, commit=WITHOUT_HEALTH)
    for n, port in zip(nodes, ports):
        n.api = port
    return nodes, ports


@slow("an old release")
def test_queue_that_an_old_release_left_without_routes_heals(w):
    nodes, _ = old_nodes(w)
    _, caller, other = stop_store(nodes, "dist.worker")
    retry(lambda: old_command(caller, "queue", "named"))
    w.spawn(os.path.join(os.path.dirname(caller.args.broker), "bilrostctl"), "-H", "unix:%s/api.sock" % caller.dir, "queue", "add", "jobs", "a")
    retry(lambda: queue_info(other, "jobs"))
    for broker, code in (nodes[0].args.broker, 0x10), (w.args.broker, 0):
        for n in nodes:
            n.kill()
        for n in nodes:
            install(n, broker)
            n.start()
        until(lambda: connected(other).publish("a", "x", 1) == code)


@slow("an old release")
def test_named_queue_and_its_dead_letters_pass_an_upgrade(w):
    nodes, ports = old_nodes(w)
    old_command(nodes[0], "queue", "add", "jobs", "a", "attempts=2", "keep=1h")
    for k, run in enumerate((old_command, lambda *argv: command(w, *argv))):
        run(nodes[0], "queue", "set", "jobs", "filter=t%d" % k)
        assert set(publish_all(connected(nodes[1]), "t%d" % k, numbers(100))) == {0}
        c = reader(nodes[0], "jobs")
        for _ in range(101):
            acknowledge(c, m := c.expect(PUBLISH), 0x80 * (m.payload == b"7"))
        wait_backlog(nodes[0], "jobs", 0)
        if k == 0:
            c.disconnect(wait=True)
            upgrade_stopped(w, nodes)
    wait_switched(nodes, ports)
    command(w, nodes[0], "queue", "retry", "jobs")
    assert [(m.topic, m.payload) for m in take(c, 2)] == [("t0", b"7"), ("t1", b"7")]
