"""The scrub finds damage that nothing reads, and a salvage ends what no replica can repair.  SPDX-License-Identifier: Apache-2.0"""
import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

from api import api_get, with_api
from case_runner import slow
from clients import PERSISTENT, connected, publish_acked, subscribed
from clusters import ready_cluster, wait_replicated
from connectors import command, reader, take, wait_backlog
from ctl import ctl, wait_for_status
from deadlines import DEADLINE
from disks import NOISE, LongQueue, data_path, flip_bit_of, store_metric
from prometheus import Prometheus
from queues import publish_all, resume
from ranges import session_leader
from waiting import expect, retry, until

DAMAGED = 65  # exit code
BODIES = ["%05d" % i + NOISE[i * 1000:i * 1000 + 1000] for i in range(300)]
BLOCK_MESSAGES = 5
BLOCK_POINTERS = 4096 // 24
TABLES = "state/inbox.store/[0-9]*.ldb"  # without the value files
NO_SUBSCRIBERS = 0x10


def single_node(w, config=""):
    n = w.node(data=True, config=config)
    n.api = with_api(n)
    return n.start().wait_ready()


def scrub(w, n):
    return ctl(w, n, "store", "scrub")[0]


def scrub_state(n):
    return api_get(n.api, "/store/damage")["nodes"][0]["scrub"]


def restart(n):
    """A start writes the newest rows to a table."""
    n.terminate()
    n.start()


def salvage(w, n):
    wait_for_status(w, n, r"no intact replica is left of damaged data .*\n.*: bilrostctl store salvage\n", code=1)
    answer = json.loads(command(w, n, "--yes", "--json", "store", "salvage"))
    until(lambda: all(x["remedy"] == "none" for x in api_get(n.api, "/store/damage")["nodes"]))
    return [r for x in answer["nodes"] for r in x["salvaged"]]


def fill_session(n):
    subscribed(n, "t", 1, "backend", **PERSISTENT).disconnect()
    assert set(publish_all(connected(n), "t", BODIES)) == {0}


def missing_in_session(n):
    """The session must also get a new message."""
    retry(lambda: expect(connected(n).publish("t", "end", 1) == 0))
    got = list(iter(lambda c=resume(n, "backend"): c.message()[1], "end"))
    assert got == [x for x in BODIES if x in got]
    return len(BODIES) - len(got)


def both_followers_damaged(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    queue = LongQueue(nodes[0], "backend")
    assert not queue.fill(nodes[0], 20)
    leader = session_leader(nodes, "backend")
    others = [n for n in nodes if n is not leader]
    for n, number in zip(others, (20, 40)):
        retry(lambda: flip_bit_of(n, queue.body(number)[:40]))
    return leader, others, queue


@slow("three nodes with a backlog")
def test_scrub_saves_a_backlog_before_the_leader_is_lost(w):
    leader, others, queue = both_followers_damaged(w)
    assert scrub(w, leader) == DAMAGED
    until(lambda: all("kv.replica.refilled" in n.tail(1 << 20) for n in others))
    assert "Nothing is changed" in command(w, leader, "--yes", "store", "salvage")
    leader.kill()
    retry(lambda: resume(others[0], "backend").disconnect())
    queue.read_all(others[0])
    retry(lambda: expect(scrub(w, others[0]) == 0))


@slow("three nodes with a backlog")
def test_salvage_of_two_damaged_replicas_loses_one_block(w):
    leader, others, queue = both_followers_damaged(w)
    monitor = Prometheus(w, others)
    leader.kill()
    assert scrub(w, others[0]) == DAMAGED
    monitor.wait_alerts("Damage", ["DamageFound"])
    until(lambda: monitor.query('ALERTS{alertname="BilrostCriticalAlarm",alarm="damage_without_replica"}'))
    assert not queue.fill(others[0], 30)
    (result,) = salvage(w, others[0])
    assert result["queues"] == [{"tenantId": "default", "name": "backend", "lostMessages": 1, "exact": True}]
    queue.acked.remove(20 if " is salvaged" in others[0].tail(1 << 20) else 40)
    leader.start()
    assert not queue.fill(others[0], 1)
    retry(lambda: expect(store_metric(leader, "snapshots_received_total")), within=2 * DEADLINE)
    queue.read_all(others[1])


def test_salvage_counts_what_each_kind_of_queue_has_lost(w):
    n = single_node(w)
    command(w, n, "queue", "add", "jobs", "j")
    jobs = [x[::-1] for x in BODIES]
    publish_all(connected(n), "j", jobs)
    fill_session(n)
    restart(n)
    assert "last scrub of all nodes: none yet" in ctl(w, n, "status")[1] and scrub(w, n) == 0
    for body in BODIES[100], jobs[100]:
        flip_bit_of(n, body[500:520])
    assert scrub(w, n) == DAMAGED
    (result,) = salvage(w, n)
    lost = {q["name"]: q["lostMessages"] for q in result["queues"]}
    assert result["exact"] and 0 < missing_in_session(n) == lost["backend"] <= BLOCK_MESSAGES
    got = [p.payload.decode() for p in take(reader(n, "jobs"), len(jobs) - lost["$queue/jobs"])]
    assert got == [x for x in jobs if x in got] and lost["$queue/jobs"] <= BLOCK_MESSAGES
    wait_backlog(n, "jobs", 0)
    assert scrub(w, n) == 0 and n.terminate() == 0
    assert "no damage" in command(w, n, "store", "verify", str(data_path(n)))


@slow("several restarts")
def test_backlog_outlives_the_rows_of_its_session(w):
    for is_stopped in False, True:
        n = single_node(w)
        fill_session(n)
        restart(n)
        flip_bit_at(next(data_path(n).glob(TABLES)), 1000)
        if is_stopped:
            restart(n)
        assert scrub(w, n) == DAMAGED
        (result,) = salvage(w, n)
        assert result["exact"] != is_stopped and result["lostMessages"] == missing_in_session(n) <= BLOCK_POINTERS


@slow("several restarts")
def test_salvage_of_routes_and_retained_messages(w):
    n = single_node(w)
    topics = ["%s/%d" % (body[5:200], i) for i, body in enumerate(BODIES)]
    c = connected(n, "backend", **PERSISTENT)
    for topic in topics:
        c.publish("r/" + topic, "kept", 1, retain=True)
        c.subscribe((topic, 1))
    c.disconnect()
    restart(n)
    for store in "dist.worker", "retain.store":
        flip_bit_of(n, sorted(topics)[150][50:62], "state/%s/*.ldb" % store)
    assert scrub(w, n) == DAMAGED
    until(lambda: store_metric(n, "damage_total") == 2)
    lost = next(r["lostItems"] for r in salvage(w, n) if r["store"] == "retain.store")
    restart(n)
    n.wait_ready()
    assert 0 < lost == len(topics) - len(api_get(n.api, "/retain", tenant_id="default", topic_filter="r/#", limit=1000)["messages"])
    p = connected(n)
    until(lambda: {p.publish(topic, "x", 1) for topic in topics} == {0})


@slow("waits for the log")
def test_scrub_mends_the_log_of_a_single_node(w):
    n = single_node(w)
    fill_session(n)
    flip_bit_of(n, BODIES[100][:40], "log/*.rlog")
    assert scrub(w, n) == DAMAGED and scrub(w, n) == 0
    n.kill()
    assert missing_in_session(n.start()) == 0


def flip_bit_at(path, offset):
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


def check_rebuild(w, n, damage):
    damage(data_path(n))
    n.launch()
    assert n.process.wait(DEADLINE) != 0 and "bilrostctl store salvage" in n.tail(4096)
    code, out, err = ctl(w, n, "--yes", "store", "salvage", str(data_path(n)))
    assert code == 0 and "usable again" in out
    salvage(w, n.start())
    restart(n)
    assert scrub(w, n) == 0
    return out + err


@slow("several restarts")
def test_node_that_does_not_start_is_salvaged(w):
    for damage in [lambda d: next(d.glob("state/inbox.store/MANIFEST-*")).write_text("x"),
                   lambda d: (d / "state/dist.worker/CURRENT").unlink(),
                   lambda d: flip_bit_at(next(d.glob(TABLES)), -70),  # the index
                   lambda _: flip_bit_of(n, BODIES[100][:40], "log/*.rlog")]:
        n = single_node(w)
        fill_session(n)
        restart(n)
        n.terminate()
        check_rebuild(w, n, damage)
        assert missing_in_session(n) == 0


@slow("several restarts")
def test_damaged_log_of_a_killed_node_loses_one_entry(w):
    n = single_node(w)
    subscribed(n, "t", 1, "backend", **PERSISTENT).disconnect()
    p = connected(n)
    for body in BODIES:
        publish_acked(p, "t", body)
    n.kill()
    shutil.rmtree(data_path(n) / "state")  # the rows of the last seconds are only in the log
    check_rebuild(w, n, lambda _: flip_bit_of(n, BODIES[100][:40], "log/*.rlog"))
    assert missing_in_session(n) == 1


@slow("several restarts")
def test_last_entry_of_a_log_counts_as_lost(w):
    n = single_node(w)
    subscribed(n, "t", 1, "backend", **PERSISTENT).disconnect()
    p = connected(n)
    publish_acked(p, "t", BODIES[0])
    for _ in range(3):  # later writes tell the damage from a torn end
        p.publish("r", "x", 1, retain=True)
    n.kill()
    shutil.rmtree(data_path(n) / "state")
    assert "Unreadable entries: at least 1" in check_rebuild(w, n, lambda _: flip_bit_of(n, BODIES[0][:40], "log/*.rlog"))


@slow("three nodes with restarts")
def test_salvage_of_routes_loses_no_message(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    subscribed(nodes[0], "$share/g/t", 1, "backend", **PERSISTENT).disconnect()
    filler = connected(nodes[0], "filler", **PERSISTENT)
    for body in BODIES[:50]:  # the metadata get a block of their own
        filler.subscribe(("z/" + body[:200], 1))
    filler.disconnect()
    assert set(publish_all(connected(nodes[0]), "t", BODIES)) == {0}
    for n in nodes:
        restart(n)
        n.wait_ready()
    for n in nodes:
        flip_bit_at(max(data_path(n).glob("state/dist.worker/*.ldb"), key=lambda f: f.stat().st_size), 9)
    assert scrub(w, nodes[0]) == DAMAGED
    codes, p = set(), connected(nodes[0])
    with ThreadPoolExecutor() as pool:
        done = pool.submit(salvage, w, nodes[0])
        while not done.done():
            try:
                codes.add(p.publish("t", "end", 1))
            except (AssertionError, EOFError, OSError):  # the salvage disconnects all clients
                p = retry(lambda: connected(nodes[0]))
    assert done.result() and NO_SUBSCRIBERS not in codes and missing_in_session(nodes[0]) == 0


@slow("three nodes with restarts")
def test_old_damage_in_a_log_costs_no_new_entry(w):
    """A node that has run with a damaged log has put its files aside."""
    n, behind, lost = nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    subscribed(n, "old", 1, "other", **PERSISTENT).disconnect()
    publish_acked(connected(n), "old", NOISE[-100:])
    restart(n)
    n.wait_ready()
    behind.terminate()
    fill_session(n)
    lost.kill()
    n.kill()
    flip_bit_of(n, NOISE[-100:], "log/*.rlog")
    behind.start()
    wait_for_status(w, n.start(), "salvage DATA_DIR", code=1)
    n.terminate()
    assert list(data_path(n).glob("log/kept-*"))
    command(w, n, "--yes", "store", "salvage", str(data_path(n)))
    assert missing_in_session(n.start().wait_ready()) == 0


@slow("several restarts")
def test_small_files_are_mended(w):
    n = single_node(w)
    fill_session(n)
    for name in "NODE", "FORMAT":
        flip_bit_at(data_path(n) / name, 9)
        assert scrub(w, n) == DAMAGED
        restart(n)
    n.terminate()
    for pattern in "NODE", "FORMAT", "state/dist.worker/*.ldb":  # that table has one block
        flip_bit_at(min(data_path(n).glob(pattern)), 9)
    assert "usable again" in command(w, n, "--yes", "store", "salvage", str(data_path(n)))
    command(w, n.start().wait_ready(), "--yes", "store", "salvage")
    assert missing_in_session(n) == 0


@slow("a slow scrub")
def test_overdue_scrub_runs_at_its_rate_and_across_a_restart(w):
    n = single_node(w, "scrub_rate = 2000000;\n")
    assert not LongQueue(n, "backend").fill(n, 30)
    monitor = Prometheus(w, [n])
    n.terminate()
    (data_path(n) / "SCRUB").write_text("1 1 1 0 0 0 0 0 0 0 0 \n")
    began = time.monotonic()
    n.start()
    monitor.wait_alarms(["scrub_overdue"])
    wait_for_status(w, n, "the scrub is overdue")
    until(lambda: scrub_state(n)["percent"] > 45)
    restart(n)
    assert scrub_state(n)["percent"] > 15
    until(lambda: not scrub_state(n)["running"])  # Prometheus also shows no alarm after a scrape of the stopped node
    monitor.wait_alarms([])
    state = scrub_state(n)
    assert 30e6 < state["bytes"] < 2e6 * (time.monotonic() - began) and state["damagedFiles"] == 0
