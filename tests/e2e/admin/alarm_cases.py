"""Alarms as data: in the status, in the metrics, and as reasons not to stop a node.  SPDX-License-Identifier: Apache-2.0"""
import os

from alarms import alarms_of, scraped_alarms, wait_alarms
from api import api_get, socket_request, with_api
from case_runner import slow
from clients import connected, publish_acked
from clock import clock_set, with_clock
from clusters import ready_cluster, wait_replicated
from connectors import Host, command, connect_node, queue_node, reader, wait_state
from ctl import ctl, wait_for_status
from deadlines import DEADLINE
from disks import cluster_with_disks, delay_disk
from prometheus import Prometheus
from targets import Picky
from waiting import assert_equal, retry, until

FOR_EVER_MS = 10 ** 9


def node_id(n):
    return api_get(n.api, "/cluster")["local"]


def wait_may_stop(w, n, *argv):
    retry(lambda: assert_equal(ctl(w, n, "may-stop", *argv), (0, "yes\n", "")), within=2 * DEADLINE)


def wait_may_not_stop(w, n, reason, *argv):
    def attempt():
        code, out, err = ctl(w, n, "may-stop", *argv)
        assert code == 1 and out.startswith("no: ") and reason in out, (code, out, err)
    retry(attempt)


def test_stopped_node_forbids_stopping_another(w):
    a, b, c = nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    wait_may_stop(w, a, "any")
    retry(lambda: assert_equal((socket_request(a.dir, "/may-stop"), scraped_alarms(a.dir)), ((200, "yes\n"), {})))
    stopped = node_id(c)
    assert c.terminate() == 0

    (alarm,) = wait_alarms(a, "node_stopped")
    assert alarm["node"] == stopped and alarm["forbidsStop"] and {e["id"] for e in alarm["effects"]} == {"range_voter_down"}, alarm
    wait_for_status(w, a, "^    effect: range .* 2 of 3 voters are alive")
    for argv in [], ["any"], [node_id(b)]:
        wait_may_not_stop(w, a, "was stopped", *argv)
    assert socket_request(a.dir, "/may-stop")[0] == 409
    wait_may_stop(w, a, stopped)
    retry(lambda: assert_equal(scraped_alarms(b.dir), {"node_stopped": "warning"}))
    assert "node_stopped" in {past["id"] for past in api_get(a.api, "/alarms")["alarms"]}

    c.start()
    wait_may_stop(w, a, "any")


@slow("drains two nodes")
def test_last_node_that_takes_clients_may_not_stop(w):
    a, b, c = nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    for n in b, c:
        command(w, n, "drain", "--yes")
    for argv in [], ["any"]:
        wait_may_not_stop(w, a, "only one node takes clients", *argv)
    wait_may_stop(w, b)
    assert ctl(w, a, "may-stop", "8408f831-2aeb-45b5-bd72-1e53b62552f4")[0] != 0

    a.kill()
    until(lambda: scraped_alarms(b.dir).get("all_out_of_service") == "critical")


@slow("waits until a node is sick")
def test_only_the_sick_node_may_stop(w):
    a, _, sick = cluster_with_disks(w)
    delay_disk(sick, "sync", FOR_EVER_MS)
    try:
        wait_may_not_stop(w, a, "is sick: its disk")
        wait_may_stop(w, sick)
        assert "\nbilrost_ready 0\n" in socket_request(sick.dir, "/metrics")[1]
    finally:
        delay_disk(sick, "sync", 0)


@slow("waits for two deaths")
def test_metrics_have_the_alarms_without_a_quorum(w):
    a, b, c = nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    command(w, a, "queue", "add", "jobs", "jobs/#")
    publish_acked(connected(a), "jobs/1", "waits")
    monitor = Prometheus(w, [a])
    monitor.wait_alarms([])
    assert monitor.panel("Ready") == 1 and monitor.panel("Disk") > 0 and monitor.panel("Memory") > 0
    b.kill()
    c.kill()
    monitor.wait_alarms(["isolated"])
    assert (monitor.panel("Ready"), monitor.panel("Alarms")) == (0, 1)


@slow("waits for hanging disks")
def test_metrics_answer_while_all_disks_hang(w):
    nodes = cluster_with_disks(w)
    command(w, nodes[0], "queue", "add", "jobs", "jobs/#")
    publisher = connected(nodes[0])
    publish_acked(publisher, "jobs/1", "x" * 100_000)
    try:
        for n in nodes:
            delay_disk(n, "all", FOR_EVER_MS)
        publisher.publish("jobs/2", "waits", 1, wait=False)
        for n in nodes:
            until(lambda n=n: scraped_alarms(n.dir).get("disk_hangs") == "critical")
        wait_may_not_stop(w, nodes[0], "it hangs")
    finally:
        for n in nodes:
            delay_disk(n, "all", 0)


def test_node_that_keeps_crashing_raises_an_alarm(w):
    n = w.node(data=True)
    with_clock([0])(n)
    n.api = with_api(n)
    for end in n.terminate, n.kill, n.terminate, n.kill:
        n.start().wait_ready()
        end()
    n.start().wait_ready()
    assert not alarms_of(n)
    n.kill()
    n.start().wait_ready()
    assert "keeps restarting: 3 starts in the last hour" in wait_alarms(n, "node_restarts")[0]["what"]
    clock_set(n, 3601)
    wait_alarms(n)


def test_metrics_quote_no_payload(w):
    n, hook = connect_node(w), Picky(w)
    command(w, n, "connector", "add", "out", *hook.keys, "filter=home/#", "field=value:float:payload")
    wait_state(n, "out", "running")
    publish_acked(connected(n), "home/door", "pin4711")
    assert "pin4711" in wait_alarms(n, "connector_rejects")[0]["what"]
    page = socket_request(n.dir, "/metrics")[1]
    assert 'bilrost_connector_error{connector="out",host="host",error="rejected"} 1' in page and "pin4711" not in page and "door" not in page


def test_paused_connector_is_one_alarm_although_it_is_late(w):
    n, hook = w.node(data=True), Picky(w)
    with_clock([0])(n)
    n.api = with_api(n)
    n.start().wait_ready()
    command(w, n, "connector", "add", "out", *hook.keys, "filter=a")
    publish_acked(connected(n), "a", "old")
    assert n.terminate() == 0
    clock_set(n, 3600)
    n.start().wait_ready()
    hook.status = lambda _: 401
    Host(w, n)
    until(lambda: [e["id"] for e in wait_alarms(n, "connector_paused")[0].get("effects", [])] == ["connector_late"])


def test_explain_knows_full_queues(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "jobs/#", "maxBytes=100KB")
    p, live = connected(n), connected(n, "live")
    live.subscribe(("jobs/#", 1))
    worker = reader(n, "jobs", cid="worker")
    until(lambda: p.publish("jobs/1", os.urandom(9000), 1) == 0x97)

    def explain(client):
        x = api_get(n.api, "/explain", tenant_id="default", client_id=client, topic="jobs/1")
        return x["reaches"], x["why"]
    assert explain("live")[0] == "maybe" and "no room for another message of its usual size" in explain("live")[1]
    until(lambda: p.publish("jobs/1", os.urandom(100), 1) == 0x97)
    for client in "live", "worker":
        assert explain(client) == ("no", "the queue of $queue/jobs is full: publishes of QoS 1 and 2 on this topic are refused")

    command(w, n, "queue", "set", "jobs", "whenFull=drop")
    assert explain("worker") == ("no", "$queue/jobs is full, and drops new messages") and explain("live")[0] != "no"
    command(w, n, "queue", "set", "jobs", "whenFull=wait", "maxBytes=50KB")
    assert explain("live") == ("later", "the queue of $queue/jobs is full: publishes of QoS 1 and 2 on this topic wait until it has room")
    worker.drop()
