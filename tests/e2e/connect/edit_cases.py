"""Edits of connectors, and who may read their queues.  SPDX-License-Identifier: Apache-2.0"""
from accounts import login
from case_runner import slow
from clients import connected, publish_acked, subscribed
from connectors import Host, acknowledge, command, connect_node, dead_letters, queue_info, queue_node, reader, wait_backlog, wait_state
from ctl import checked_output, ctl
from mqtt import PUBLISH, SUBACK, SUBSCRIBE, props, text
from queues import numbers, publish_all
from releases import WITHOUT_HEALTH, old_cluster, release, restart_with, wait_switched
from targets import Mosquitto, Picky
from waiting import retry, until

USER = 0x26


def test_message_after_an_edit_goes_to_the_new_target(w):
    n, hook = connect_node(w), Picky(w)
    command(w, n, "connector", "add", "out", *hook.keys, "filter=a")
    wait_state(n, "out", "running")
    p = connected(n)
    for k in numbers(3):
        command(w, n, "connector", "set", "out", "url=" + hook.url("/" + k))
        publish_acked(p, "a", k)
        wait_backlog(n, "connector.out", 0)
    assert hook.got == [("/" + k, k) for k in numbers(3)]


def test_backlog_without_a_rule_waits_as_dead_letters(w):
    n, far = connect_node(w), Mosquitto(w)
    there, p = subscribed(far, "#", 1), connected(n)
    command(w, n, "connector", "add", "out", *far.keys, "rule=old", "disabled=true")
    publish_all(p, "old", numbers(100))
    command(w, n, "connector", "set", "out", "rule=new", "disabled=")
    wait_backlog(n, "connector.out", 0)
    assert "no rule" in command(w, n, "queue", "show", "dead")
    command(w, n, "connector", "set", "out", "rule=new", "rule=old")
    command(w, n, "queue", "retry", "connector.out")
    assert [there.message()[1] for _ in range(100)] == numbers(100)


def test_incoming_dead_letter_is_retried_inwards(w):
    n, far = connect_node(w), Mosquitto(w)
    checked_output(ctl(w, n, "user", "add", "site", stdin="secret\n"))
    rules = "write $dead/#\nwrite state\nread here/#"
    command(w, n, "user", "rules", "site", rules)
    n.file("password", "secret\n")
    state, here, there = subscribed(n, "state", 1), subscribed(n, "here/#", 1), subscribed(far, "#", 1)
    command(w, n, "connector", "add", "out", *far.keys, "rule=# both 1 here/ there/", "localUser=site", "localPasswordFile=password", "stateTopic=state")
    until(lambda: state.message()[1] == "1")
    publish_acked(connected(far), "there/a", "in")
    for count in 1, 2:
        until(lambda: (queue_info(n, "dead")["lastSeq"], queue_info(n, "dead")["queued"]) == (count, 1))
        command(w, n, "user", "rules", "site", rules + "\nwrite here/#" * (count == 2))
        assert "retried: 1" in command(w, n, "queue", "retry", "connector.out")
    p = here.expect(PUBLISH)
    assert (p.topic, p.payload, list(p.user())) == ("here/a", b"in", ["bilrost-via"])
    connected(n).publish("here/a", "forged", 1, p=[(USER, ("queue-incoming", "1"))])
    assert [there.message()[1] for _ in range(2)] == ["in", "forged"]


def test_each_dead_letter_has_a_queue(w):
    n, hook = connect_node(w), Picky(w, lambda _: 422)
    command(w, n, "connector", "add", "out", *hook.keys, "filter=a", "deadLetterTopic=errors/out")
    command(w, n, "queue", "add", "jobs", "b", "attempts=1", "deadLetterTopic=errors/jobs")
    assert queue_info(n, "dead")["definition"]["filter"] == ["$dead/#", "errors/out", "errors/jobs"]
    command(w, n, "--yes", "queue", "remove", "dead")
    p, c = subscribed(n, "errors/#", 0), reader(n, "jobs")
    for topic in "ab":
        publish_acked(p, topic, "x")

    def is_refused_for_good():
        if m := c.recv(0.1):
            assert m.kind == PUBLISH
            acknowledge(c, m, 0x80)
        return queue_info(n, "jobs")["queued"] == 0
    until(is_refused_for_good)
    wait_backlog(n, "connector.out", 0)
    assert sorted(topic for topic, _, _ in dead_letters(n, 2)) == ["a", "b"]


def test_only_its_connector_reads_a_queue(w):
    n = queue_node(w)
    command(w, n, "connector", "add", "out", "http", "url=http://127.0.0.1:1/", "filter=a")
    assert [connected(n).subscribe(("$queue/connector.out", qos)) for qos in (0, 1)] == [[0x87]] * 2
    revision = queue_info(n, "connector.out")["definition"]["revision"]
    for guess, code in [("", 0x87), (revision + 2, 0x83), (revision, 1)]:
        c = connected(n, "connect.out.host.1")
        user = props([(USER, ("queue-notify", "1")), (USER, ("queue-revision", str(guess)))])
        c.send(SUBSCRIBE, 2, b"\0\1" + user + text("$queue/connector.out") + b"\1")
        assert c.expect(SUBACK).body[-1] == code
    assert ctl(w, n, "queue", "set", "connector.out", "revision=")[0] != 0


def test_connector_logs_in_at_an_anonymous_listener(w):
    n, hook = connect_node(w), Picky(w)
    checked_output(ctl(w, n, "user", "add", "export", stdin="secret\n"))
    n.file("password", "wrong\n")
    command(w, n, "connector", "add", "my.out", *hook.keys, "filter=a", "localUser=export", "localPasswordFile=password")
    publish_acked(login(n, "export", "the listener ignores it"), "a", "x")
    wait_state(n, "my.out", "inactive", "refuses the connection")
    n.file("password", "secret\n")
    until(lambda: hook.bodies() == ["x"])


@slow("an old release")
def test_connector_works_through_an_upgrade_in_either_order(w):
    (nodes, ports), hook = old_cluster(w), Picky(w)
    n = nodes[0]
    n.api = ports[0]
    retry(lambda: command(w, n, "connector", "add", "out", *hook.keys, "filter=a"))

    def assert_exported(body, broker=None):
        host = Host(w, n, broker=broker)
        retry(lambda: publish_acked(connected(n), "a", body))
        until(lambda: body in hook.bodies())
        host.stop()
    assert_exported("new service, old nodes")
    restart_with(n, w.args.broker)
    retry(lambda: command(w, n, "connector", "set", "out", "timeout=20"))
    assert_exported("new service, mixed nodes")
    for other in nodes[1:]:
        restart_with(other, w.args.broker)
    wait_switched(nodes, ports)
    until(lambda: "revision" in queue_info(n, "connector.out")["definition"])
    assert_exported("old service, new nodes", release(WITHOUT_HEALTH))
    assert_exported("all new")


@slow("an old release")
def test_older_service_runs_no_definition_with_later_keys(w):
    n, hook = queue_node(w), Picky(w)
    Host(w, n, "old", release(WITHOUT_HEALTH))
    command(w, n, "connector", "add", "out", *hook.keys, "filter=a")
    publish_acked(p := connected(n), "a", "1")
    wait_backlog(n, "connector.out", 0)
    command(w, n, "connector", "set", "out", "where=payload > 30")
    for body in "2", "31":
        publish_acked(p, "a", body)
    wait_state(n, "out", "inactive", "needs a newer version")
    Host(w, n, "new")
    wait_backlog(n, "connector.out", 0)
    assert hook.bodies() == ["1", "31"]
