"""An operator holds the data format, and takes an upgrade back.  SPDX-License-Identifier: Apache-2.0"""
import os
import pathlib

from api import api_get, api_node, with_api
from case_runner import slow
from clients import PERSISTENT, connected, publish_acked, subscribed
from clusters import pause
from connectors import command, reader, take
from ctl import checked_output, ctl
from deadlines import DEADLINE
from load import Publisher, Subscriber, assert_nothing_lost, wait_progress
from queues import numbers, publish_all, resume
from releases import FIFTH, FORMAT, FORMAT_OF, PREVIOUS, ctl_of, format_on_disk, install, old_cluster, release, restart_with, upgrade_stopped, wait_switched
from waiting import assert_equal, retry

EXIT_CONFIG = 78
HELD = FORMAT_OF[PREVIOUS]
NEEDS_NEW_FORMAT = "ban", "address", "192.0.2.0/24"
LARGE = "x" * 100000  # the new format stores such a retained message in another way


def hold_file(n):
    return pathlib.Path(n.dir, "data/HOLD_FORMAT")


def assert_held(w, n):
    status = ctl(w, n, "status")[1]
    assert "data format %d is held" % HELD in status and "maxStoredBytes" in status and "format release" in status, status
    code, _, errors = ctl(w, n, *NEEDS_NEW_FORMAT)
    assert code == 1 and "is held" in errors and "format release" in errors, errors
    assert format_on_disk(n) == HELD


def test_hold_of_a_single_node_lasts_until_its_release(w):
    n = w.node(data=True)
    port = with_api(n)
    hold_file(n).parent.mkdir(exist_ok=True)
    hold_file(n).touch()
    assert_held(w, n.start().wait_ready())
    restart_with(n, w.args.broker)
    assert_held(w, n)

    command(w, n, "--yes", "format", "release")
    wait_switched([n], [port])
    command(w, n, *NEEDS_NEW_FORMAT)
    assert not hold_file(n).exists() and "held" not in ctl(w, n, "status")[1]


def test_hold_of_the_newest_format_is_for_the_next_upgrade(w):
    n, port = api_node(w, data=True)
    assert "no way back" in command(w, n, "format", "hold")
    restart_with(n, w.args.broker)
    assert api_get(port, "/format") == {"dataFormat": FORMAT, "newest": FORMAT, "held": True, "waiting": []}
    command(w, n, "--yes", "format", "release")
    assert not api_get(port, "/format")["held"]


def held_cluster(w, count=3, started=None):
    def prepare(n):
        n.api = with_api(n)
        hold_file(n).parent.mkdir(exist_ok=True)
        hold_file(n).touch()
    return w.cluster(count, prepare=prepare, started=started)


@slow("it waits for a confirmation in vain")
def test_hold_needs_the_confirmation_of_a_majority(w):
    first, *others = held_cluster(w)
    command(w, first, "format", "hold")
    pause(others)
    code, out, errors = ctl(w, first, "format", "hold")
    assert (code, out) == (1, "") and "have not confirmed" in errors, errors


@slow("four nodes")
def test_node_that_has_switched_alone_does_not_end_a_hold(w):
    *nodes, stray = held_cluster(w, 4, started=3)
    hold_file(stray).unlink()
    stray.edit("clusterConfig : { enable = true;", "clusterConfig : { enable = false;")
    assert stray.start().wait_ready().terminate() == 0 and format_on_disk(stray) == FORMAT
    stray.edit("clusterConfig : { enable = false;", "clusterConfig : { enable = true;")
    stray.launch()
    assert stray.process.wait(DEADLINE) == EXIT_CONFIG and "Start with an empty directory" in stray.tail(1000)
    assert_held(w, nodes[0])

    command(w, nodes[0], "--yes", "format", "release")
    wait_switched(nodes, [n.api for n in nodes])
    stray.start().wait_ready()


@slow("an old release")
def test_hold_works_without_a_quorum_and_by_a_late_file(w):
    nodes, _ = old_cluster(w)
    for n in nodes:
        n.kill()
    for n in nodes:
        install(n, w.args.broker)
    ctl(w, nodes[1].start(), "format", "hold")  # nobody is there to confirm it
    upgrade_stopped(w, nodes[1:2] + nodes[::2])
    assert_held(w, nodes[1])

    restart_with(nodes[2], release(PREVIOUS))
    retry(lambda: assert_equal(hold_file(nodes[1]).exists(), False))
    command(w, nodes[0], "--yes", "format", "release")
    for n in nodes:
        hold_file(n).touch()
    restart_with(nodes[2], w.args.broker)
    for n in nodes:
        retry(lambda: assert_held(w, n))


@slow("an old release")
def test_held_upgrade_is_taken_back_under_load(w):
    nodes, ports = old_cluster(w)
    new, old = w.args.broker, release(PREVIOUS)
    assert "HOLD_FORMAT" in ctl(w, nodes[0], "format", "hold")[2]
    subscribers = [Subscriber(nodes, 0, "reader", "load")]
    members = [Subscriber(nodes, i, "member%d" % i, "$share/g/load") for i in (1, 2)]
    publishers = [Publisher(nodes, 1), Publisher(nodes, 2)]

    def restart_all(broker, first=0):
        for n in nodes[first:]:
            wait_progress(publishers)
            restart_with(n, broker)
        wait_progress(publishers)

    restart_with(nodes[0], new)
    command(w, nodes[0], "format", "hold")
    restart_all(new, first=1)
    for n in nodes:
        assert_held(w, n)

    subscribed(nodes[0], "t", 2, "away", **PERSISTENT).disconnect(wait=True)
    command(w, nodes[0], "queue", "add", "jobs", "t")
    command(w, nodes[0], "ban", "client", "banned")
    assert set(publish_all(connected(nodes[1]), "t", numbers(500))) == {0}
    assert connected(nodes[2]).publish("large", LARGE, 1, retain=True) < 0x80
    backup = os.path.join(nodes[0].dir, "backup")
    command(w, nodes[0], "backup", backup)

    restart_all(old)
    away = resume(nodes[0], "away")
    assert_equal([away.message()[1] for _ in range(500)], numbers(500))
    assert_equal([m.payload.decode() for m in take(reader(nodes[1], "jobs"), 500)], numbers(500))
    assert subscribed(nodes[2], "large", 1).message() == ("large", LARGE)
    assert "banned" in checked_output(ctl_of(old, nodes[0], "ban"))

    restart_all(new)  # the hold has lasted
    assert_held(w, nodes[2])
    command(w, nodes[1], "--yes", "format", "release")
    wait_switched(nodes, ports)
    wait_progress(publishers)
    for p in publishers:
        p.end()
    assert_nothing_lost(publishers, subscribers)
    assert_nothing_lost(publishers, members)
    for s in subscribers + members:
        s.end()

    single = w.node(data=True)
    with_api(single)
    install(single, old)
    checked_output(ctl_of(old, single.start().wait_ready(), "--yes", "restore", backup))
    assert resume(single, "away").message() == ("t", "0")


@slow("an old release")
def test_file_holds_a_cluster_whose_nodes_are_upgraded_at_once(w):
    nodes, ports = old_cluster(w, commit=FIFTH)
    subscribed(nodes[0], "t", 1, "away", **PERSISTENT).disconnect(wait=True)
    publish_acked(connected(nodes[0]), "t", "kept")
    for n in nodes:
        hold_file(n).touch()
    upgrade_stopped(w, nodes)
    retry(lambda: assert_equal([hold_file(n).exists() for n in nodes], [False] * 3))
    upgrade_stopped(w, nodes)
    for n in nodes:
        assert_held(w, n)

    restart_with(nodes[0], release(PREVIOUS))
    command(w, nodes[1], "--yes", "format", "release")
    assert resume(nodes[0], "away").message() == ("t", "kept")
    assert "needs all nodes upgraded" in ctl(w, nodes[1], *NEEDS_NEW_FORMAT)[2]
    restart_with(nodes[0], w.args.broker)
    wait_switched(nodes, ports)


@slow("an old release")
def test_file_holds_a_single_node_of_the_previous_release(w):
    n = w.node(data=True)
    with_api(n)
    install(n, release(PREVIOUS))
    subscribed(n.start().wait_ready(), "t", 1, "away", **PERSISTENT).disconnect(wait=True)
    hold_file(n).touch()
    restart_with(n, w.args.broker)
    assert_held(w, n)
    publish_acked(connected(n), "t", "kept")
    restart_with(n, release(PREVIOUS))
    assert resume(n, "away").message() == ("t", "kept")
