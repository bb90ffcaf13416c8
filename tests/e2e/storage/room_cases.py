"""Long queues on slow and small disks, and nodes that return to them.  SPDX-License-Identifier: Apache-2.0"""
import concurrent.futures
import time

from api import socket_request, with_api
from case_runner import slow
from clients import PERSISTENT, connected
from clusters import disable_balancer, split, wait_replicated
from ctl import ctl, wait_for_status
from deadlines import DEADLINE
from disks import MIB, LongQueue, free_mib, leave_free, mount_disk, stall_switch, store_metric
from ranges import move_leaders, node_id, ranges_of, session_key, session_leader
from waiting import expect, retry

SLOW = slow("writes hundreds of megabytes")
QUOTA_EXCEEDED = 0x97


def cluster_on(w, *disk_mib):
    """0: the node shares the large disk. Only the first node leads sessions."""
    sizes = iter(disk_mib)

    def prepare(n):
        n.api, mib = with_api(n), next(sizes)
        if mib:
            mount_disk(w, n, mib)
    nodes = w.cluster(len(disk_mib), prepare=prepare)
    wait_replicated(nodes)
    disable_balancer([n.api for n in nodes], "inbox.store", "RangeLeaderBalancer")
    move_leaders(nodes[0], "inbox.store")
    return nodes


def wait_measured(n, mib):
    retry(lambda: expect(sum(r["bytes"] for r in ranges_of(n, "inbox.store")) > mib * MIB * 2 // 3))


def assert_catches_up(nodes, queue):
    """The last node becomes a voter that can lead, with every message. While it is sick, it would give the leadership away."""
    retry(lambda: expect(socket_request(nodes[2].dir, "/readyz")[0] == 200), within=4 * DEADLINE)
    retry(lambda: move_leaders(nodes[2], "inbox.store"), within=4 * DEADLINE)
    retry(lambda: expect(session_leader(nodes, queue.name) is nodes[2]))  # as the first node sees it
    queue.read_all(nodes[2])


def test_slow_disk_slows_publishers(w):
    n = w.node(data=True)
    with_api(n)
    stalled = stall_switch(n)
    queue = LongQueue(n.start().wait_ready(), "backend")
    stalled.touch()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        refusals = pool.submit(queue.fill, n, 130)
        assert "full" not in wait_for_status(w, n, r"warning: node \S+: the disk is slow", code=0)
        stalled.unlink()
        assert not refusals.result()
    wait_for_status(w, n, "^no alarms$")
    queue.read_all(n)


def test_full_disks_refuse_messages_and_serve_consumers(w):
    nodes = cluster_on(w, 1500, 1500, 1500)
    for n in nodes:
        leave_free(n, 600)
    kept, purged = LongQueue(nodes[0], "kept"), LongQueue(nodes[0], "purged")
    assert not kept.fill(nodes[0], 20)
    assert purged.fill(nodes[0], 600) == {QUOTA_EXCEEDED}
    kept.read_all(nodes[1])
    assert ctl(w, nodes[2], "--yes", "queue", "purge", "purged")[0] == 0
    retry(lambda: expect(min(map(free_mib, nodes)) > 530), within=4 * DEADLINE)
    retry(lambda: expect(not kept.fill(nodes[2], 1)))


def test_reserve_refuses_retained_messages_but_not_their_removal(w):
    n = w.node(data=True)
    with_api(n)
    mount_disk(w, n, 1000)
    queue, p = LongQueue(n.start().wait_ready(), "backend"), connected(n)
    assert not queue.fill(n, 10) and p.publish("kept", "first", 1, retain=True) < 0x80
    other = leave_free(n, 100)
    wait_for_status(w, n, "only the reserve of the disk is left")
    retry(lambda: expect(p.publish("new", "more", 1, retain=True) >= 0x80))
    assert queue.fill(n, 1) == {QUOTA_EXCEEDED}
    assert p.publish("kept", "", 1, retain=True) < 0x80
    queue.read_all(n)
    other.unlink()
    retry(lambda: expect(p.publish("new", "more", 1, retain=True) < 0x80))


def cluster_with_a_long_queue(w):
    nodes = cluster_on(w, 0, 0, 0)
    queue = LongQueue(nodes[0], "backend")
    assert not queue.fill(nodes[0], 400)
    wait_measured(nodes[1], 400)
    retry(lambda: expect(all(r["logBytes"] < 8 * MIB for n in nodes for r in ranges_of(n, "inbox.store"))))
    return nodes, queue


def test_returning_node_gets_the_log_across_a_split(w):
    """The queue moves to the new range, but the missed entries stay in the log of the old one."""
    nodes, queue = cluster_with_a_long_queue(w)
    assert nodes[2].terminate() == 0
    assert not queue.fill(nodes[0], 80)
    split(nodes[0].api, "inbox.store", [session_key("backend").removesuffix(b"backend")])
    assert not queue.fill(nodes[0], 20)
    time.sleep(10)  # two intervals between compactions of a log
    nodes[2].start()
    assert_catches_up(nodes, queue)
    assert store_metric(nodes[2], "snapshots_received_total") == 0


def test_returning_node_gets_the_log_from_a_new_leader(w):
    nodes, queue = cluster_with_a_long_queue(w)
    assert nodes[2].terminate() == 0
    assert not queue.fill(nodes[0], 80)
    move_leaders(nodes[1], "inbox.store")
    nodes[2].start()
    assert_catches_up(nodes, queue)
    assert store_metric(nodes[2], "snapshots_received_total") == 0


def miss_the_log(nodes, queue, mib):
    nodes[2].kill()
    assert not queue.fill(nodes[0], mib)
    retry(lambda: expect(all(r["logBytes"] < mib * MIB * 3 // 4 for r in ranges_of(nodes[0], "inbox.store"))))


def test_node_gets_one_snapshot_under_load_and_a_drain_waits(w):
    nodes = cluster_on(w, 0, 0, 0)
    queue, stalled = LongQueue(nodes[0], "backend"), stall_switch(nodes[2])
    miss_the_log(nodes, queue, 80)
    stalled.touch()
    nodes[2].start()
    wait_for_status(w, nodes[0], r"is not ready: catching up: .* [1-9]\d* of at least \d+ MiB are copied")
    assert socket_request(nodes[2].dir, "/readyz")[0] == 503
    retry(lambda: expect("node.catch_up" in nodes[2].tail(MIB)))
    assert not queue.fill(nodes[0], 100)
    assert ctl(w, nodes[0], "drain", node_id(nodes[1]))[0] == 0
    retry(lambda: expect(node_id(nodes[2]) in ctl(w, nodes[0], "drain", "list")[1]))
    assert socket_request(nodes[1].dir, "/readyz")[0] == 200
    stalled.unlink()
    assert_catches_up(nodes, queue)
    assert store_metric(nodes[2], "snapshots_received_total") == 1
    wait_for_status(w, nodes[0], "is out of service")


def test_snapshot_replaces_rows_beside_which_it_does_not_fit(w):
    nodes = cluster_on(w, 0, 0, 1500)
    old, queue = LongQueue(nodes[0], "old"), LongQueue(nodes[0], "backend")
    assert not old.fill(nodes[0], 150)
    retry(lambda: expect(all(r["logBytes"] < 8 * MIB for r in ranges_of(nodes[2], "inbox.store"))))
    nodes[2].kill()
    assert ctl(w, nodes[0], "--yes", "queue", "purge", "old")[0] == 0
    miss_the_log(nodes, queue, 200)
    leave_free(nodes[2], 330)
    nodes[2].start()
    assert_catches_up(nodes, queue)
    assert "kv.replica.no_room" in nodes[2].tail(MIB) and "no disk space" not in nodes[2].tail(MIB)


def test_snapshot_waits_for_room(w):
    nodes = cluster_on(w, 0, 0, 1500)
    queue = LongQueue(nodes[0], "backend")
    miss_the_log(nodes, queue, 100)
    other = leave_free(nodes[2], 220)
    nodes[2].start()
    wait_for_status(w, nodes[0], r"critical: .* its disk lacks \d+ MiB for a snapshot")
    assert free_mib(nodes[2]) > 190
    other.unlink()
    assert_catches_up(nodes, queue)


def test_node_with_a_full_disk_recovers_after_a_purge(w):
    nodes = cluster_on(w, 0, 0, 1500)
    old, queue = LongQueue(nodes[0], "old"), LongQueue(nodes[0], "backend")
    assert not old.fill(nodes[0], 300)
    retry(lambda: expect(all(r["logBytes"] < 8 * MIB for r in ranges_of(nodes[2], "inbox.store"))))
    leave_free(nodes[2], 20)
    retry(lambda: expect(not queue.fill(nodes[0], 5)))  # the node may have measured its disk while the file grew
    wait_for_status(w, nodes[0], "the disk is full")
    assert ctl(w, nodes[0], "--yes", "queue", "purge", "old")[0] == 0
    retry(lambda: expect(free_mib(nodes[2]) > 200), within=4 * DEADLINE)
    assert_catches_up(nodes, queue)


def test_node_with_a_full_disk_stops(w):
    n = w.node(data=True)
    mount_disk(w, n, 1000)
    queue = LongQueue(n.start().wait_ready(), "backend")
    assert not queue.fill(n, 10)
    other = leave_free(n, 20)
    connected(n, "backend", **PERSISTENT)  # its read waits for a write
    retry(lambda: expect("no disk space" in n.tail(MIB)))
    assert n.terminate(2 * DEADLINE) == 0
    other.unlink()
    queue.read_all(n.start().wait_ready())
