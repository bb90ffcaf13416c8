"""Dead letters, queue retry and queue skip.  SPDX-License-Identifier: Apache-2.0"""
import json
import time

from api import api_get
from case_runner import slow
from clients import connected, publish_acked, subscribed
from clusters import ready_cluster, wait_replicated
from connectors import acknowledge, command, connect_node, queue_info, queue_node, reader, take, wait_backlog, wait_state
from ctl import ctl, run_relayed
from mqtt import PUBLISH
from queues import numbers, publish_all
from targets import Webhook
from waiting import until

EXPIRY, CONTENT_TYPE, USER = 0x02, 0x03, 0x26


def refuse(n, name, count, reason=0x80):
    c = reader(n, name)
    got = [acknowledge(c, c.expect(PUBLISH), reason) for _ in range(count)]
    wait_backlog(n, name, 0)
    c.disconnect(wait=True)
    return got


def retried(w, n, *argv):
    return json.loads(command(w, n, "--json", "queue", "retry", *argv))["retried"]


def shown(n, name):
    return api_get(n.api, "/queue", tenant_id="default", client_id="$queue/" + name, payload="true")["messages"]


def test_dead_letter_returns_with_all_that_it_had(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "a/#", "attempts=1")
    command(w, n, "queue", "add", "other", "a/#")
    p, live = connected(n, "pump-7\n"), subscribed(n, "a/#", 1)
    p.publish("a/5%", b"\xff", 2, retain=True, p=[(EXPIRY, 600), (CONTENT_TYPE, "x/y"), (USER, ("k", "v"))])
    first, = refuse(n, "jobs", 1, 0x99)
    assert first.user()["queue-client"] == "pump-7%0A"
    assert all(text in command(w, n, "queue", "show", "dead") for text in ("a/5%", " jobs ", "Payload format invalid", "pump-7?"))
    assert "expirySeconds" not in shown(n, "dead")[0]
    assert retried(w, n, "jobs") == 1 and shown(n, "jobs")[0]["publisher"] == "pump-7\n"
    c = connected(n)
    c.subscribe(("$queue/jobs", 1 | 8))
    again = c.expect(PUBLISH)
    assert (again.topic, again.payload, again.retain, again.prop(CONTENT_TYPE)) == ("a/5%", b"\xff", True, "x/y")
    assert again.user() == {**first.user(), "queue-seq": "2"} and 400 < again.prop(EXPIRY) <= 600
    assert [queue_info(n, name)["queued"] for name in ("dead", "other")] == [0, 1]
    live.expect(PUBLISH)
    live.nothing()


def test_dead_letters_are_selected_for_a_retry(w):
    n = queue_node(w, data=True)
    for name in "ab":
        command(w, n, "queue", "add", name, name + "/#", "attempts=1")
    p = connected(n)
    for i, (t, reason) in enumerate([("a/x", 0x80), ("b/x", 0x80), ("a/y", 0x80), ("a/x", 0x99), ("a/x", 0x80), ("b/x", 0x80)]):
        publish_acked(p, t, str(i))
        refuse(n, t[0], 1, reason)
    for argv in (["topic="], ["topic=a/#/x"], ["position=3-2"], ["resaon=x"], ["--limit", "1"], ["from=none"]):
        assert ctl(w, n, "queue", "retry", "a", *argv)[0] != 0, argv
    assert ctl(w, n, "--yes", "--dry-run", "queue", "purge", "dead")[0] != 0
    assert retried(w, n, "a", "--dry-run") == 4 and queue_info(n, "dead")["queued"] == 6
    assert [retried(w, n, "a", x) for x in ("position=5-6", "topic=+/y", "reason=format")] == [1, 1, 1]
    n.kill()
    n.start().wait_ready()
    command(w, n, "queue", "add", "archive", "$dead/+")
    assert "from=archive" in ctl(w, n, "queue", "retry", "a")[2] and retried(w, n, "a", "from=dead") == 1
    assert [[m["payload"] for m in shown(n, name)] for name in ("a", "dead")] == [list("4230"), list("15")]


def test_dead_letters_stay_if_they_have_expired_or_find_no_room(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "parked", "failed")
    command(w, n, "queue", "add", "jobs", "a", "attempts=1", "deadLetterTopic=failed", "whenFull=drop")
    p, c = connected(n), reader(n, "jobs")
    p.publish("a", "stale", 1, p=[(EXPIRY, 3)])
    acknowledge(c, c.expect(PUBLISH), 0x80)
    c.disconnect(wait=True)
    publish_all(p, "a", ["%01000d" % i for i in range(20)])
    refuse(n, "jobs", 20)
    command(w, n, "queue", "set", "jobs", "maxBytes=5500")
    until(lambda: "have expired: 1" in command(w, n, "queue", "retry", "jobs", "--dry-run"))
    code, _, err = ctl(w, n, "queue", "retry", "jobs")
    assert code == 1 and "is full" in err and "dropped" not in queue_info(n, "jobs")
    assert [queue_info(n, name)["queued"] for name in ("jobs", "parked")] == [5, 16]


def test_publisher_forges_no_property_of_a_queue_or_dead_letter(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "a", "attempts=1")
    forged = [(USER, x) for x in {"queue-seq": "9", "dead-queue": "jobs", "dead-seq": "1", "dead-topic": "a", "dead-reason": "x",
                                  "queue-name": "own"}.items()]
    live, watcher = subscribed(n, "a", 1), subscribed(n, "$dead/#", 1)
    p = connected(n, will=("$dead/jobs", "x", 1, False, forged))
    for t in "a", "$dead/jobs":
        assert p.publish(t, "x", 1, p=forged) == 0
    p.drop()
    assert live.expect(PUBLISH).props == forged
    assert [watcher.expect(PUBLISH).user() for _ in range(2)] == [{"queue-name": "own"}] * 2
    assert [x for x in take(reader(n, "jobs"), 1)[0].props if x in forged] == forged[-1:]
    wait_backlog(n, "dead", 2)
    assert retried(w, n, "jobs") == 0


def test_two_queues_pass_a_dead_letter_back_only_once(w):
    n = queue_node(w)
    for name, other in "ab", "ba":
        command(w, n, "queue", "add", name, name, "attempts=1", "deadLetterTopic=" + other)
    publish_acked(connected(n), "a", "x")
    refuse(n, "a", 1)
    refuse(n, "b", 1)
    c = reader(n, "a")
    assert [acknowledge(c, c.expect(PUBLISH), 0x80).user()["queue-attempt"] for _ in range(2)] == ["1", "2"]
    assert [queue_info(n, name)["lastSeq"] for name in "ab"] == [2, 1]


def test_blocking_message_is_skipped(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "a", "singleReader=true")
    assert "empty" in ctl(w, n, "queue", "skip", "jobs")[2]
    publish_all(connected(n), "a", numbers(4))
    hung = reader(n, "jobs", p=[(0x21, 1)])
    hung.expect(PUBLISH)
    assert json.loads(command(w, n, "--json", "queue", "skip", "jobs"))["skipped"] == 1
    hung.closed()
    command(w, n, "queue", "skip", "jobs", "3")
    for argv in (["jobs", "3"], ["jobs", ""], ["dead"]):
        assert ctl(w, n, "queue", "skip", *argv)[0] != 0, argv
    assert queue_info(n, "jobs")["deadLetters"] == 2 and "skipped" in shown(n, "dead")[0]["dead"]["reason"]
    assert retried(w, n, "jobs") == 2
    assert [int(m.payload) for m in take(reader(n, "jobs"), 4)] == [1, 3, 0, 2]


@slow("waits for four failures")
def test_message_that_a_single_reader_cannot_get_raises_an_alarm(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "a", "singleReader=true")
    publish_all(connected(n), "a", ["x" * 5000, "small"])
    for _ in range(4):
        c = reader(n, "jobs", p=[(0x27, 1000)])
        assert c.recv().kind != PUBLISH
    until(lambda: "(position 1)" in ctl(w, n, "status")[1])
    command(w, n, "queue", "skip", "jobs")
    assert take(reader(n, "jobs", p=[(0x27, 1000)]), 1)[0].payload == b"small"


def test_dead_letters_of_a_connector_are_retried(w):
    status = [422]
    n, hook = connect_node(w), Webhook(w, lambda *_: status[0])
    command(w, n, "connector", "add", "hook", *hook.keys, "filter=a")
    connected(n, "sensor").publish("a", "x", 2, retain=True)
    wait_backlog(n, "dead", 1)
    assert "422" in shown(n, "dead")[0]["dead"]["reason"]
    status[0] = 204
    assert retried(w, n, "connector.hook") == 1
    wait_backlog(n, "connector.hook", 0)
    first, *_, again = hook.lines()
    assert first.pop("id") != again.pop("id") and first == again


def test_connector_pauses_at_a_dead_letter_that_circles(w):
    n, hook = connect_node(w), Webhook(w, lambda *_: 422)
    for name, other in "ab", "ba":
        command(w, n, "connector", "add", name, *hook.keys, "filter=" + name, "deadLetterTopic=" + other)
    publish_acked(connected(n), "a", "x")
    wait_state(n, "a", "paused", "refuses a dead letter")
    assert [queue_info(n, "connector." + name)["lastSeq"] for name in "ab"] == [2, 1]


@slow("20,000 dead letters and a failover")
def test_interrupted_retry_loses_no_dead_letter(w):
    nodes, count = ready_cluster(w, 3), 20000
    wait_replicated(nodes)
    command(w, nodes[0], "queue", "add", "jobs", "a", "attempts=1")
    publish_all(connected(nodes[0]), "a", numbers(count))
    refuse(nodes[0], "jobs", count)
    assert run_relayed(w, nodes[0], lambda _: nodes[0].kill(), 3000, "queue", "retry", "jobs")[0] != 0
    until(lambda: 0 < queue_info(nodes[1], "dead")["queued"] < count)
    until(lambda: ctl(w, nodes[1], "queue", "retry", "jobs")[0] == 0)
    queued = queue_info(nodes[1], "jobs")["queued"]
    assert queued <= count + 1024 and queue_info(nodes[1], "dead")["queued"] == 0
    assert {int(m.payload) for m in take(reader(nodes[1], "jobs"), queued)} == set(range(count))


@slow("writes a gigabyte", "alone")
def test_retry_needs_no_memory_for_each_dead_letter(w):
    """The first retry fills the caches and buffers of the node. The second has four times its size."""
    def peak_bytes():
        with open("/proc/%d/status" % n.process.pid) as f:
            return next(int(x.split()[1]) for x in f if x.startswith("VmHWM:")) * 1024
    n, size = queue_node(w, data=True), 2000
    command(w, n, "queue", "add", "jobs", "a", "attempts=1")
    publish_all(connected(n), "a", ["%0*d" % (size, i) for i in range(125000)])
    refuse(n, "jobs", 125000)
    n.terminate()
    n.start().wait_ready()
    assert retried(w, n, "jobs", "position=1-25000") == 25000
    before, began = peak_bytes(), time.monotonic()
    assert retried(w, n, "jobs") == 100000
    w.note("100,000 dead letters: %.1f s, peak %d MiB after %d MiB" % (time.monotonic() - began, peak_bytes() >> 20, before >> 20))
    assert peak_bytes() - before < 100000 * size / 4
