"""Connectors tell a bad message from a bad target.  SPDX-License-Identifier: Apache-2.0"""
from case_runner import slow
from clients import connected, publish_acked
from connectors import assert_trial, command, connect_node, dead_letters, queue_info, wait_backlog, wait_state
from ctl import wait_for_status
from deadlines import DEADLINE
from queues import numbers, publish_all
from targets import GuardedMosquitto, Picky, Postgres
from waiting import assert_equal, retry, until

BELIEVED = 20  # rejections in a row


def webhook(w, status, *keys):
    n, hook = connect_node(w), Picky(w, status)
    command(w, n, "connector", "add", "out", *hook.keys, "filter=a/#", *keys)
    return n, hook


def assert_backlog_waits(w, n, repair, received):
    publish_all(connected(n), "a/1", numbers(300))
    wait_state(n, "out", "retrying", "rejects the messages of the topic a/1, and has got no others")
    assert_trial(w, n, "out", 1, "failed")
    publish_acked(connected(n), "a/2", "other")
    wait_state(n, "out", "paused", "accepts no message")
    wait_for_status(w, n, "connector out is paused", code=1)

    repair()
    wait_backlog(n, "connector.out", 0)
    assert queue_info(n, "dead")["queued"] == BELIEVED
    command(w, n, "queue", "retry", "connector.out")
    retry(lambda: assert_equal([x for x in received() if x != "other"][-300:], numbers(300 - BELIEVED, BELIEVED) + numbers(BELIEVED)))
    assert "other" in received()
    wait_state(n, "out", "running")


def test_backlog_waits_for_a_webhook_that_rejects_all(w):
    n, hook = webhook(w, lambda _: 400)
    assert_backlog_waits(w, n, lambda: setattr(hook, "status", lambda _: 204), hook.bodies)


def test_backlog_waits_for_the_rights_of_a_bridge(w):
    n, far = connect_node(w), GuardedMosquitto(w).record("a/#")
    command(w, n, "connector", "add", "out", *far.keys, "rule=a/#")
    assert_backlog_waits(w, n, lambda: far.allow("#"), lambda: [body for _, body in far.received()])


@slow("needs PostgreSQL")
def test_backlog_waits_for_a_late_partition(w):
    n, db = connect_node(w), Postgres(w)
    db.create("mqtt_messages", "PARTITION BY RANGE (time)")
    command(w, n, "connector", "add", "out", *db.keys, "filter=a/#")
    assert_trial(w, n, "out", 1, "no partition")
    assert_backlog_waits(w, n, lambda: db.sql("CREATE TABLE rest PARTITION OF mqtt_messages DEFAULT"), lambda: [x for _, x in db.received()])
    assert_trial(w, n, "out", 0, "may insert")
    assert len(db.received()) == 301


@slow("waits for eight failures")
def test_message_that_causes_status_500_is_set_aside(w):
    n, hook = webhook(w, lambda body: 500 if body == "nan" else 204)
    publish_all(connected(n), "a/1", ["nan"] + numbers(1500))
    (_, payload, why), = dead_letters(n, 1)
    wait_backlog(n, "connector.out", 0)
    assert payload == b"nan" and "status 500" in why and hook.bodies() == numbers(1500)


@slow("waits for the window to grow")
def test_bad_backlog_does_not_block_good_messages(w):
    """All are of one device, so its last message is the probe that the window lacks."""
    n, hook = webhook(w, lambda body: 422 if body == "bad" else 204)
    publish_all(connected(n), "a/1", ["bad"] * 300 + ["near"] + ["bad"] * 1500 + ["far"])
    wait_backlog(n, "connector.out", 0)
    assert hook.bodies() == ["near", "far", "far"] and queue_info(n, "dead")["queued"] == 1800


def test_max_pause_releases_a_bad_backlog(w):
    n, hook = webhook(w, lambda _: 422)
    publish_all(connected(n), "a/1", numbers(100))
    wait_state(n, "out", "retrying", "status 422")
    command(w, n, "connector", "set", "out", "maxPause=0")
    wait_backlog(n, "connector.out", 0)
    assert hook.bodies() == [] and queue_info(n, "dead")["queued"] == 100


@slow("waits for the strikes of three answers")
def test_flood_of_one_gateway_does_not_stop_other_devices(w):
    """The gateway has many topics, and its messages are also the last ones."""
    for status in 400, 500, 502:
        n, hook = webhook(w, lambda body, status=status: status if body == "bad" else 204, "disabled=true")
        gateway = connected(n, "gateway")
        for i in range(100):
            publish_all(gateway, "a/%d" % i, ["bad"] * 25)
        connected(n, "pump").publish("a/pump", "good", 1, retain=True, p=[(0x26, ("unit", "bar"))])
        publish_all(gateway, "a/1", ["bad"] * 10)
        command(w, n, "connector", "set", "out", "disabled=")

        wait_backlog(n, "dead", 2500, within=3 * DEADLINE)
        wait_backlog(n, "connector.out", 10)
        headers, = [headers for _, (headers, body) in hook.asked if body == b"good"]
        assert (headers["mqtt-client"], headers["mqtt-retain"]) == ("pump", "true") and "bar" in headers["mqtt-properties"]
        assert headers["webhook-id"].endswith("-2501")


@slow("waits for several searches")
def test_good_messages_are_found_between_floods(w):
    """One gateway publishes for all. The first messages of the good device are skipped, and one is bad."""
    n, hook = webhook(w, lambda body: 400 if body == "0" else 204, "disabled=true", "where=payload >= 0")
    gateway = connected(n)
    for topic, bodies in ("a/1", ["0"] * 1500), ("a/good", ["-1", "0", "1", "2", "-1"]), ("a/2", ["0"] * 5):
        publish_all(gateway, topic, bodies)
    command(w, n, "connector", "set", "out", "disabled=")
    retry(lambda: assert_equal(hook.bodies()[-2:], ["1", "2"]), within=2 * DEADLINE)


def test_purge_removes_the_message_that_a_connector_holds(w):
    n, hook = webhook(w, lambda body: 502 if body == "nan" else 204)
    p = connected(n)
    publish_acked(p, "a/1", "nan")
    wait_state(n, "out", "retrying", "status 502")
    command(w, n, "--yes", "queue", "purge", "connector.out")
    publish_acked(p, "a/1", "new")
    until(lambda: hook.bodies() == ["new"])


@slow("each test waits for the reports of the hosts")
def test_connector_test_needs_an_accepted_message(w):
    n, hook = webhook(w, lambda body: 204 if body == "good" else 400)
    far = GuardedMosquitto(w)
    far.allow("a/good")
    command(w, n, "connector", "add", "site", *far.keys, "rule=a/#")
    for name in "out", "site":
        assert_trial(w, n, name, 0, "Not proven")
    publish_acked(connected(n), "a/bad", "bad")
    wait_backlog(n, "dead", 2)
    for name in "out", "site":
        assert_trial(w, n, name, 1, "failed")
    publish_acked(connected(n), "a/good", "good")
    for name in "out", "site":
        wait_backlog(n, "connector." + name, 0)
        assert "Not proven" not in command(w, n, "connector", "test", name)
    assert hook.bodies() == ["good"]
