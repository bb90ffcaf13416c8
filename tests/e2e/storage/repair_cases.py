"""Damaged tables of running nodes.  SPDX-License-Identifier: Apache-2.0"""
import os

from api import socket_request, with_api
from case_runner import slow
from clusters import disable_balancer, ready_cluster, wait_replicated
from ctl import ctl, wait_for_status
from deadlines import DEADLINE
from disks import LongQueue, data_path, flip_bit_of, store_metric
from queues import resume
from ranges import move_leaders, session_leader
from waiting import expect, retry

DAMAGED = 20  # number of the message


def damaged_cluster(w, neighbours=()):
    """neighbours: further queues, which share its value files."""
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    disable_balancer([n.api for n in nodes], "inbox.store", "RangeLeaderBalancer")
    queue = LongQueue(nodes[0], "backend")
    for q in [queue, *(LongQueue(nodes[0], name) for name in neighbours)] * 10:
        assert not q.fill(nodes[0], 2)
    leader = session_leader(nodes, "backend")
    table = retry(lambda: flip_bit_of(leader, queue.body(DAMAGED)[:40]))
    return leader, [n for n in nodes if n is not leader], queue, table


def wait_repaired(n, event="kv.replica.refilled"):
    retry(lambda: expect(event in n.tail(1 << 20)), within=2 * DEADLINE)
    retry(lambda: expect(not store_metric(n, "damaged")))


def assert_serves_after_repair(n, others, queue):
    retry(lambda: expect(socket_request(n.dir, "/readyz")[0] == 200), within=4 * DEADLINE)
    wait_replicated([n, *others])
    move_leaders(n, "inbox.store")
    queue.read_all(n)
    assert store_metric(n, "damage_total") == 1


def test_consumer_of_a_damaged_leader_gets_every_message(w):
    leader, others, queue, table = damaged_cluster(w)
    others[1].kill()  # the range needs the vote of the damaged replica
    queue.read_all(leader)
    assert not queue.fill(leader, 1)
    wait_repaired(leader)
    assert table in leader.tail(1 << 20)
    move_leaders(leader, "inbox.store")
    queue.read_all(leader)


@slow("waits for the repair")
def test_one_of_two_nodes_keeps_its_vote_without_its_store(w):
    leader, others, queue, _ = damaged_cluster(w)
    others[0].kill()
    assert not queue.fill(leader, 1)  # only the log of the damaged node will have these
    others[1].kill()
    leader.kill()
    (data_path(leader) / "state/inbox.store/CURRENT").unlink()
    leader.start()
    others[0].start()
    wait_repaired(leader)
    assert not queue.fill(leader, 1)
    move_leaders(leader, "inbox.store")
    queue.read_all(leader)


@slow("waits for the new replica")
def test_damage_that_a_backup_finds_is_repaired(w):
    leader, others, queue, _ = damaged_cluster(w)
    path = os.path.join(leader.dir, "backup.zst")
    assert ctl(w, leader, "backup", path)[0] == 0
    acked = queue.acked
    wait_repaired(leader)
    assert_serves_after_repair(leader, others, queue)
    assert ctl(w, leader, "--yes", "restore", path)[0] == 0
    queue.acked = acked
    queue.read_all(leader)


@slow("waits for the new replica")
def test_missing_value_file_is_repaired_after_the_start(w):
    leader, others, queue, file = damaged_cluster(w)
    leader.terminate()
    (data_path(leader) / "state/inbox.store" / file).unlink()
    wait_repaired(leader.start())
    assert_serves_after_repair(leader, others, queue)


@slow("restarts a node four times")
def test_value_file_that_is_put_back_is_used_again(w):
    n = w.node(data=True)
    n.api = with_api(n)
    queue = LongQueue(n.start().wait_ready(), "backend")
    assert not queue.fill(n, 20)
    n.terminate()
    file = max((data_path(n) / "state/inbox.store").glob("values-*"), key=lambda path: path.stat().st_size)
    content = file.read_bytes()

    # First it is missing, then its copy is incomplete.
    for put_back in file.unlink, lambda: file.write_bytes(content[:len(content) // 2]):
        put_back()
        n.start()
        retry(lambda: expect(store_metric(n, "damaged")))
        n.terminate()

    file.write_bytes(content)
    queue.read_all(n.start().wait_ready())
    assert not store_metric(n, "damaged")


@slow("waits for the new replica")
def test_damage_that_reclaiming_finds_is_repaired(w):
    leader, others, queue, _ = damaged_cluster(w, ["a"])
    assert ctl(w, others[0], "--yes", "queue", "purge", "a")[0] == 0
    wait_repaired(leader)
    assert_serves_after_repair(leader, others, queue)


@slow("waits for the new replica")
def test_store_that_cannot_be_opened_is_repaired(w):
    leader, others, queue, _ = damaged_cluster(w)
    leader.kill()
    (data_path(leader) / "state/inbox.store/CURRENT").unlink()
    leader.start()
    wait_repaired(leader, "kv.store.replaced")
    retry(lambda: expect("catching up" in socket_request(leader.dir, "/readyz")[1]))
    assert_serves_after_repair(leader, others, queue)


def test_single_node_names_the_damaged_file(w):
    n = w.node(data=True)
    with_api(n)
    n.start().wait_ready()
    queue, other = LongQueue(n, "backend"), LongQueue(n, "other")
    assert not queue.fill(n, 12)
    table = retry(lambda: flip_bit_of(n, queue.body(0)[:40]))

    def read_queue():
        with resume(n, "backend").s:
            retry(lambda: expect(store_metric(n, "damage_total")), within=1)
    retry(read_queue)  # until LevelDB has finished the table, it reads these rows from memory
    wait_for_status(w, n, r"critical: node \S+: no intact replica is left of damaged data in inbox.store .*%s: the block at byte \d+" % table, code=1)
    assert not other.fill(n, 1)
