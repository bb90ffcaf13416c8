"""Data directories and backups of released versions.  SPDX-License-Identifier: Apache-2.0

The first release has no backup command: its backup is a copy of the data directory."""
import os
import struct

from api import api_get, api_node, with_api
from case_runner import slow
from clients import PERSISTENT, connected, publish_acked, subscribed
from clusters import wait_three_voters
from ctl import checked_output, ctl
from mqtt import PUBCOMP, PUBLISH, PUBREC, PUBREL
from queues import numbers, publish_all, read_to_end, resume
from releases import (ALL, FIFTH, FIRST, FORMAT, FORMAT_OF, PREVIOUS, SECOND, THIRD, WITHOUT_HEALTH, ctl_of, format_on_disk, install,
                      old_cluster, release, restart_with, upgrade_stopped, wait_switched)
from waiting import assert_equal, retry

SLOW = slow("old releases")
WIDE = ["wide%d" % i for i in range(20)]
LONG = "stored once " * 100


def fill(n):
    """Leaves one of each kind of row. Returns a client that must stay connected until the node is killed."""
    sessions = [("q0", "q/0", 0), ("q1", "q/1", 1), ("q2", "q/2", 2), ("half", "half", 2), ("wills", "will", 1),
                ("half-member", "$share/h/half", 2),
                ("member0", "$share/g/work", 1), ("member1", "$share/g/work", 1), *((name, "wide", 1) for name in WIDE)]
    for name, topic_filter, qos in sessions:
        subscribed(n, topic_filter, qos, name, **PERSISTENT).disconnect(wait=True)
    p = connected(n)
    for body in numbers(20):
        for topic, qos in (("q/0", 1), ("q/1", 1), ("q/2", 2), ("work", 1)):
            publish_acked(p, topic, body, qos)
    for i in range(3):
        publish_acked(p, "wide", LONG + str(i))
        assert p.publish("kept/%d" % i, LONG * i + "x", 1, retain=True) < 0x80
    sender = connected(n, "sender", **PERSISTENT)  # has PUBREC, but has not sent PUBREL
    sender.publish("half", "first", 2, pid=9, wait=False)
    sender.expect(PUBREC)
    sender.disconnect(wait=True)
    publish_acked(p, "half", "second", 2)
    half = resume(n, "half")  # has sent PUBREC for the first message, but not PUBCOMP
    half.acks = False
    half.send(PUBREC, 0, struct.pack(">H", half.expect(PUBLISH).pid))
    half.expect(PUBREL)
    half.disconnect(wait=True)
    return connected(n, "dying", will=("will", "gone", 1), **PERSISTENT)


def assert_complete(n, is_restored):
    assert set(publish_all(retry(lambda: connected(n)), "q/1", numbers(1500, 20))) == {0}
    for name, topic, expected in (("q1", "q/1", numbers(1520)), ("q2", "q/2", numbers(20)),
                                  *((name, "wide", [LONG + str(i) for i in range(3)]) for name in WIDE)):
        c = resume(n, name)
        assert_equal([c.message()[1] for _ in expected], expected)
    assert read_to_end(n, resume(n, "q0"), "q/0") == numbers(20)
    sender = resume(n, "sender")
    if is_restored:  # its exchange has probably ended since the backup
        sender.send(PUBREL, 2, struct.pack(">H", 9))
        sender.expect(PUBCOMP)
    else:
        assert sender.publish("half", "first", 2, pid=9, dup=True) == 0
    half = resume(n, "half")
    assert half.recv().kind == PUBREL
    assert read_to_end(n, half, "half") == ["second"]
    publish_acked(connected(n), "half", "last", 2)  # "end" has QoS 1, so it may pass the others
    bodies = [body for _, body in iter(resume(n, "half-member").message, ("half", "last"))]
    assert_equal([body for body in bodies if body != "end"], ["first", "second"])
    assert resume(n, "wills").message() == ("will", "gone")
    work = []
    for name in ("member0", "member1"):
        member = resume(n, name)
        work += read_to_end(n, member, "work")
        member.nothing()
        member.disconnect(wait=True)
    assert sorted(work) == sorted(numbers(20)), work
    retained = subscribed(n, "kept/#", 1)
    assert sorted(retained.message() for _ in range(3)) == [("kept/%d" % i, LONG * i + "x") for i in range(3)]


def old_node(w, commit):
    n = w.node(data=True)
    install(n, release(commit))
    with_api(n)
    return n.start().wait_ready()


def assert_directory_opens(w, commit):
    n = old_node(w, commit)
    with fill(n).s:
        n.kill()
    install(n, w.args.broker)
    assert_complete(n.start().wait_ready(), is_restored=False)
    assert n.terminate() == 0 and format_on_disk(n) == FORMAT
    checked_output(ctl(w, n, "store", "verify", os.path.join(n.dir, "data")))


def test_old_data_directory_of_the_first_release(w):
    assert_directory_opens(w, FIRST)


def test_old_data_directory_of_the_second_release(w):
    assert_directory_opens(w, SECOND)


def test_old_data_directory_of_the_third_release(w):
    assert_directory_opens(w, THIRD)


def test_old_data_directory_in_format_4(w):
    assert_directory_opens(w, WITHOUT_HEALTH)


def test_old_data_directory_in_format_5(w):
    assert_directory_opens(w, FIFTH)


def test_old_data_directory_of_the_previous_release(w):
    assert_directory_opens(w, PREVIOUS)


def test_old_data_of_connectors_and_named_queues_pass_an_upgrade(w):
    nodes, ports = old_cluster(w, commit=WITHOUT_HEALTH)
    checked_output(ctl_of(release(WITHOUT_HEALTH), nodes[0], "connector", "add", "hook", "http", "url=http://127.0.0.1:1/", "filter=a"))
    assert set(publish_all(connected(nodes[0]), "a", numbers(20))) == {0}
    change = "connector", "set", "hook", "url=", "urlFile=hook.url"
    upgrade_stopped(w, nodes)
    wait_switched(nodes, ports)
    checked_output(ctl(w, nodes[0], *change))
    assert api_get(ports[1], "/connector", name="hook")["queue"]["queued"] == 20


def test_old_data_of_queues_count_for_their_tenant_in_format_7(w):
    nodes, ports = old_cluster(w, commit=PREVIOUS)
    subscribed(nodes[0], "a", 1, "away", **PERSISTENT).disconnect(wait=True)
    bodies = [body.ljust(10000) for body in numbers(20)]
    change = "tenant", "set", "default", "maxStoredBytes=100000", "RejectWhenQueuesFull=true"
    restart_with(nodes[0], w.args.broker)
    assert set(publish_all(connected(nodes[0]), "a", bodies)) == {0}
    assert "this needs all nodes upgraded" in ctl(w, nodes[0], *change)[2] and format_on_disk(nodes[0]) == 6

    for n in nodes[1:]:
        restart_with(n, w.args.broker)
    wait_switched(nodes, ports)
    checked_output(ctl(w, nodes[0], *change))
    retry(lambda: assert_equal(connected(nodes[1]).publish("a", "more", 1), 0x97))
    away = resume(nodes[2], "away")
    assert [away.message()[1] for _ in bodies] == bodies


def test_old_data_of_a_cluster_of_each_release(w):
    for commit in ALL:
        nodes, ports = old_cluster(w, commit=commit)
        with fill(nodes[0]).s:
            upgrade_stopped(w, nodes)
        wait_switched(nodes, ports)
        assert_complete(nodes[1], is_restored=False)
        checked_output(ctl(w, nodes[2], "user", "add", "ann", stdin="secret\n"))  # the first release had no store for users
        for n in nodes:
            n.kill()


def assert_backups_are_restored(w, n):
    for commit in ALL[1:]:
        old = old_node(w, commit)
        path = os.path.join(old.dir, "backup")
        with fill(old).s:
            checked_output(ctl_of(release(commit), old, "backup", path))
        old.kill()
        checked_output(ctl(w, n, "--yes", "restore", path))
        assert_complete(n, is_restored=True)


def test_old_data_in_a_backup_are_restored(w):
    assert_backups_are_restored(w, api_node(w, data=True)[0])


def test_old_data_in_a_backup_are_restored_into_a_cluster(w):
    nodes = w.cluster(3, prepare=lambda n: setattr(n, "api", with_api(n)))
    wait_three_voters(nodes)
    assert_backups_are_restored(w, nodes[0])


def test_old_data_format_refuses_a_new_backup(w):
    """Whichever version of bilrostctl writes and restores the backup."""
    programs = (w.args.broker, release(PREVIOUS))
    source, _ = api_node(w, data=True)
    nodes, _ = old_cluster(w)
    subscribed(nodes[0], "t", 1, "stays", **PERSISTENT).disconnect(wait=True)
    restart_with(nodes[1], w.args.broker)
    path = os.path.join(source.dir, "backup")
    for writer in programs:
        checked_output(ctl_of(writer, source, "backup", path))
        for reader in programs:
            for n in nodes[:2]:
                code, _, errors = ctl_of(reader, n, "--yes", "restore", path)
                assert code != 0 and "upgrade" in errors and "incomplete" not in errors, errors
            checked_output(ctl_of(reader, source, "--yes", "restore", path))
    resume(nodes[0], "stays")


def test_old_data_format_stays_for_a_node_that_gossip_has_forgotten(w):
    nodes, ports = old_cluster(w)
    missing = api_get(ports[2], "/status")["id"]
    nodes[2].kill()
    upgrade_stopped(w, nodes[:2])
    assert "node %s is down and may run an older version" % missing in ctl(w, nodes[0], "--json", "status")[1]
    assert [format_on_disk(n) for n in nodes] == [FORMAT_OF[PREVIOUS]] * 3
    checked_output(ctl(w, nodes[0], "--yes", "cluster", "forget", missing))
    wait_switched(nodes[:2], ports[:2])
