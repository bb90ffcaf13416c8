"""Messages and acknowledgements share log entries, and so syncs (src/foundation/net/pace.h).  SPDX-License-Identifier: Apache-2.0"""
import json
import time

from api import metrics_node
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from connectors import command
from deadlines import DEADLINE
from mqtt import PUBACK, PUBLISH
from paths import BENCH

RECEIVE_MAXIMUM = 0x21
ENTRIES = "bilrost_store_entries_total"
WRITTEN = "bilrost_disk_written_bytes_total"


def send(w, n, metric, *options):
    """Returns the entries for each message, and for each second."""
    before, began = metric(ENTRIES), time.monotonic()
    report = json.loads(w.tool(BENCH, "fanin", "--json", "--mqtt", "5", "--qos", "1", "--even", "--host", "127.0.0.1:%d" % n.port,
                               "--drain", str(DEADLINE), *options))
    assert report["received"] == report["published"] > 0, report
    entries = metric(ENTRIES) - before
    return entries / report["received"], entries / (time.monotonic() - began)


def test_messages_of_a_fleet_share_their_entries(w):
    n, metric = metrics_node(w, "batch_delay_ms = 80;", data=True)
    for options in ["--persistent"], ["--retain"]:
        per_message, _ = send(w, n, metric, "--publishers", "200", "--rate", "500", "--count", "3", *options)
        assert per_message < 0.3, options


def test_messages_of_a_gateway_share_their_entries(w):
    n, metric = metrics_node(w, "", data=True)
    per_message, _ = send(w, n, metric, "--persistent", "--publishers", "1", "--rate", "2000", "--count", "8000")
    assert per_message < 0.5


def test_ticks_false_gives_each_message_its_entries(w):
    n, metric = metrics_node(w, "ticks = false; batch_delay_ms = 200;", data=True)
    reader, publisher = subscribed(n, "t", 1, "reader", **PERSISTENT), connected(n)
    before, written = metric(ENTRIES), metric(WRITTEN)
    for number in range(1, 21):
        publisher.publish("t", "x", 1)
        reader.expect(PUBLISH)
        while metric(ENTRIES) < before + 2 * number:
            reader.nothing()
    assert metric(WRITTEN) - written >= 20 * 4096


def test_acknowledgement_joins_the_next_message(w):
    n, metric = metrics_node(w, "batch_delay_ms = 200;", data=True)
    reader, publisher = subscribed(n, "t", 1, "reader", **PERSISTENT), connected(n)
    before = metric(ENTRIES)
    for _ in range(100):
        publisher.publish("t", "x", 1)
        reader.expect(PUBLISH)
        reader.nothing()  # the node has read the acknowledgement before the next message
    assert metric(ENTRIES) - before < 130


def test_clients_that_wait_for_answers_are_not_delayed(w):
    """If a step waited for a beat, the rounds would have no more entries than beats."""
    n, metric = metrics_node(w, "batch_delay_ms = 200;", data=True)
    for scenario in ("--qos", "1"), ("--qos", "2"):
        _, per_second = send(w, n, metric, "--persistent", "--publishers", "1", "--window", "1", "--count", "200", *scenario)
        assert per_second > 50, scenario


def assert_acknowledgements_do_not_wait(n, metric, topic, topic_filter):
    """Each message follows the entry of the last acknowledgement, so that the two cannot share one. Waits would take 90 s."""
    reader, publisher = subscribed(n, topic_filter, 1, "reader-" + topic, **PERSISTENT), connected(n)
    before, end = metric(ENTRIES), time.monotonic() + DEADLINE
    for number in range(1, 301):
        publisher.publish(topic, "x", 1)
        reader.expect(PUBLISH)
        while metric(ENTRIES) < before + 2 * number:
            assert time.monotonic() < end, topic_filter


@slow("needs much processor time")
def test_acknowledgements_of_a_short_queue_do_not_wait(w):
    """They would keep room that the next burst needs."""
    n, metric = metrics_node(w, "batch_delay_ms = 200;", data=True)
    command(w, n, "queue", "add", "small", "named", "maxBytes=10MB")
    assert_acknowledgements_do_not_wait(n, metric, "named", "$queue/small")
    for number, limits in enumerate((("SessionInboxSize=10",), ("SessionInboxSize=0", "maxQueueBytes=10MB"))):
        command(w, n, "tenant", "set", "default", *limits)
        assert_acknowledgements_do_not_wait(n, metric, "own%d" % number, "own%d" % number)
        assert_acknowledgements_do_not_wait(n, metric, "shared%d" % number, "$share/g/shared%d" % number)


def test_worker_with_a_small_window_drains_a_backlog_without_waits(w):
    """Each wait would take 450 ms."""
    n, _ = metrics_node(w, "batch_delay_ms = 200;", data=True)
    command(w, n, "queue", "add", "jobs", "t")
    publisher = connected(n)
    for _ in range(400):
        publisher.publish("t", "x", 1, wait=False)
    for _ in range(400):
        publisher.expect(PUBACK)

    worker, end = subscribed(n, "$queue/jobs", 1, "worker", p=[(RECEIVE_MAXIMUM, 2)]), time.monotonic() + DEADLINE
    for _ in range(400):
        worker.expect(PUBLISH, end - time.monotonic())


def test_program_with_one_message_on_its_way_is_not_delayed(w):
    """No answer tells the broker that these publishers wait. If each message waited for a bar, this would take 72 s."""
    n, _ = metrics_node(w, "batch_delay_ms = 200;", data=True)
    reader, pool = subscribed(n, "t", 1, "reader", **PERSISTENT), [connected(n) for _ in range(8)]
    end = time.monotonic() + DEADLINE
    for number in range(400):
        pool[number % len(pool)].publish("t", "x", 0)
        reader.expect(PUBLISH, end - time.monotonic())


@slow("takes about 10 s")
def test_range_waits_again_when_devices_follow_such_a_program(w):
    n, metric = metrics_node(w, "", data=True)
    reader, publisher = subscribed(n, "t", 1, "reader", **PERSISTENT), connected(n)
    for _ in range(200):
        publisher.publish("t", "x", 0)
        reader.expect(PUBLISH)

    per_message, _ = send(w, n, metric, "--persistent", "--publishers", "100", "--rate", "100", "--count", "8")
    assert per_message < 0.85


def test_longer_delay_does_not_cause_more_entries(w):
    """These publishers send more often than the beats, but do not wait for their answers."""
    n, metric = metrics_node(w, "batch_delay_ms = 200;", data=True)
    per_message, _ = send(w, n, metric, "--persistent", "--publishers", "10", "--rate", "300", "--count", "60")
    assert per_message < 0.4
