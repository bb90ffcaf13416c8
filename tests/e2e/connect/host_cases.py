"""A connector runs on a host where it works.  SPDX-License-Identifier: Apache-2.0"""
import os
import pathlib
import signal
import time

from alarms import alarms_of, scraped_alarms, wait_alarms
from api import READ, api_request
from case_runner import slow
from clients import connected, publish_acked
from clusters import ready_cluster, wait_replicated
from connectors import Host, assert_trial, command, dead_letters, wait_backlog, wait_state
from ctl import wait_for_status
from deadlines import DEADLINE
from outage import assert_frozen_host_writes_nothing
from prometheus import Prometheus
from queues import numbers, publish_all
from targets import Picky, Webhook
from waiting import assert_equal, retry, until

SLOW = slow("waits for the checks of standbys")


def two_hosts(w):
    """The webhook, the active host and the standby."""
    nodes, hook = ready_cluster(w, 3), Picky(w)
    wait_replicated(nodes)
    for n in nodes:
        n.file("headers", "Authorization: x\n")
    command(w, nodes[0], "connector", "add", "out", *hook.keys, "filter=a", "headersFile=headers")
    active = Host(w, nodes[0], "a")
    wait_state(active.node, "out", "running")
    return hook, active, Host(w, nodes[1], "b")


def test_failing_host_yields_and_is_reported(w):
    hook, active, standby = two_hosts(w)
    n = active.node
    os.remove(n.dir + "/headers")
    publish_acked(connected(n), "a", "x")
    retry(lambda: assert_equal(hook.bodies(), ["x"]), within=3 * DEADLINE)
    assert wait_state(n, "out", "running")["host"] == standby.name and len(hook.asked) == 1
    wait_for_status(w, n, "could not take over on the standby a: cannot read")
    assert 'bilrost_connector_standby_error{connector="out",host="a"' in api_request(n.api, "GET", "/metrics", READ)[1]
    n.file("headers", "Authorization: x\n")
    assert_trial(w, n, "out", 0, "status 204")
    until(lambda: "standby" not in command(w, n, "status"))
    active.stop()
    standby.stop()
    wait_for_status(w, n, "runs nowhere", code=1)


def test_host_stays_while_the_target_is_down_for_all(w):
    hook, active, _ = two_hosts(w)
    hook.stop()
    publish_acked(connected(active.node), "a", "x")
    failing = 0
    while failing < 25:
        c = wait_state(active.node, "out", "retrying")
        before, failing = failing, max(h["failingSeconds"] for h in c["hosts"])
        assert c["host"] == active.name and failing >= before
        time.sleep(1)
    hook.start()
    until(lambda: hook.got)


def test_message_that_hangs_does_not_move_the_connector(w):
    hook, active, _ = two_hosts(w)
    n, hook.status = active.node, lambda body: time.sleep(100) if body == "hang" else 204
    command(w, n, "connector", "set", "out", "timeout=15", "filter=a/#")
    p = connected(n)
    for body in ["hang"] + numbers(100):
        publish_acked(p, "a/" + body, body)
    wait_backlog(n, "connector.out", 0, within=3 * DEADLINE)
    assert sorted(hook.bodies(), key=int) == numbers(100) and dead_letters(n, 1)[0][1] == b"hang"
    assert not any("yieldedSecondsAgo" in h for h in wait_state(n, "out", "running")["hosts"])


def test_passed_test_leaves_the_alarm_of_a_host_that_has_yielded(w):
    hook, active, standby = two_hosts(w)
    n = active.node
    n.file("headers", "Authorization: wrong\n")
    hook.decide = lambda path, request: 401 if request[0]["Authorization"] == "wrong" else hook.take(path, request)
    time.sleep(1)  # so long a file counts as read
    publish_acked(connected(n), "a", "x")
    retry(lambda: assert_equal(hook.bodies(), ["x"]), within=3 * DEADLINE)
    wait_alarms(n, "connector_yielded")
    n.file("headers", "Authorization: x\n")
    assert_trial(w, n, "out", 0, "status 204")
    assert set(alarms_of(n)) == {"connector_yielded"}


def test_frozen_host_sends_no_further_request(w):
    assert_frozen_host_writes_nothing(w, Webhook(w, batch=20), 6)


def test_host_with_a_full_window_stops_when_its_node_hangs(w):
    hook, active, _ = two_hosts(w)
    hook.status = lambda _: 429
    assert set(publish_all(connected(active.node), "a", ["x" * 100_000] * 40)) == {0}
    wait_state(active.node, "out", "retrying")
    active.node.process.send_signal(signal.SIGSTOP)
    w.exits.callback(active.node.process.send_signal, signal.SIGCONT)
    until(lambda: "no longer active" in pathlib.Path(active.log).read_text())


def test_alerts_and_panels_follow_a_connector(w):
    hook, active, standby = two_hosts(w)
    n = active.node
    monitor = Prometheus(w, w.nodes)
    monitor.wait_alarms([])
    monitor.wait_alerts("DeadLetters", [])
    hook.status = lambda body: 422 if body == "bad" else 204
    for body in "bad", "good":
        publish_acked(connected(n), "a", body)
    os.remove(standby.node.dir + "/headers")
    assert_trial(w, n, "out", 1, "cannot read")
    monitor.wait_alerts("DeadLetters", ["DeadLettersWait"])
    monitor.wait_alarms(["connector_rejects", "connector_standby_unfit"])
    hook.status = lambda _: 401
    command(w, n, "queue", "set", "connector.out", "maxBytes=100KB")
    publish_acked(connected(n), "a", "x" * 90_000)
    monitor.wait_alarms(["connector_paused"])  # its full queue is an effect, and makes it critical
    until(lambda: scraped_alarms(n.dir) == {"connector_paused": "critical"})
    assert (monitor.panel("Named queues: backlog"), monitor.panel("Waiting dead letters")) == (2, 1)
    for title in "Named queues: oldest message", "Connectors: messages", "Connectors: failing for", "New dead letters":
        until(lambda: monitor.panel(title) > 0)
    active.stop()
    standby.stop()
    monitor.wait_alarms(["connector_without_service"])
