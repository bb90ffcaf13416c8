"""Nodes that are killed while clients exchange messages.  SPDX-License-Identifier: Apache-2.0"""
import json
import signal
import time

from api import with_api
from case_runner import slow
from clients import PERSISTENT, assert_delivered, connected, publish_acked, subscribed
from clusters import STORES, assert_voters, pause, wait_three_voters
from deadlines import DEADLINE
from load import wait_for_load
from mqtt import DISCONNECT, PUBCOMP, PUBREC, PUBREL, Client
from names import topic, unique_name
from paths import BENCH
from ranges import ranges_of, session_leader
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, retry


@slow("takes about 10 s")
def test_voter_counts_of_each_store(w):
    """Each store has as many voters as its own key configures, or as many as there are nodes; its data stays."""
    ports = []

    def prepare(n):
        ports.append(with_api(n))
        with open(n.conf, "a") as f:
            f.write("dist_worker_range_voter_count = 1;\ninbox_store_range_voter_count = 3;\nretain_store_range_voter_count = 5;\n")
    nodes = w.cluster(5, prepare=prepare, started=1)
    t, cid = topic("grow"), unique_name("grow")
    subscribed(nodes[0], t, 1, cid, **PERSISTENT).disconnect()
    publish_acked(connected(nodes[0]), t, "of the first hour")
    for count, want in ((1, (1, 1, 1, 1)), (3, (1, 3, 3, 3)), (5, (1, 3, 5, 3))):
        for n in nodes[:count]:
            if n.process is None:
                n.start()

        def assert_members():
            for store, voters in zip(STORES, want):
                assert_voters(ranges_of(nodes[0], store), voters)
            for r in ranges_of(nodes[0], "dist.worker"):  # all nodes have the subscriptions
                assert len(r["clusterConfig"]["learners"]) == count - want[0], r
        retry(assert_members, 2 * CLUSTER_TIMEOUT)
    back = retry(lambda: connected(nodes[4], cid, **PERSISTENT), within=RECOVERY_TIMEOUT)
    assert back.message(CLUSTER_TIMEOUT) == (t, "of the first hour")


def test_wills_of_a_dead_node_are_published_once(w):
    """The other nodes publish wills of clean and persistent sessions, with and without a delay, and not again after the
    node restarts."""
    nodes = w.cluster(3)
    t = topic("wills")
    watchers = [subscribed(n, t + "/#", 2, unique_name("watcher"), **PERSISTENT) for n in nodes[1:]]
    wait_three_voters(nodes)
    assert_delivered(connected(nodes[0]), t + "/probe", *watchers)
    victims = []
    for i in range(16):
        session, delay = (PERSISTENT if i % 2 else {}), ([(0x18, 2)] if i % 4 == 3 else [])
        c, cid = Client(nodes[0].port, 4 if i % 8 == 0 else 5), unique_name("victim")
        c.connect(cid, will=(t + "/%d" % i, "gone", i % 3, False, delay), **session)
        victims.append((c, cid, session))
    nodes[0].kill()
    want = sorted(t + "/%d" % i for i in range(len(victims)))
    for watcher in watchers:
        assert sorted(watcher.message(CLUSTER_TIMEOUT)[0] for _ in want) == want
    nodes[0].start()
    for _, cid, session in victims:  # answered when the previous connection is completely ended
        retry(lambda: connected(nodes[0], cid, **session), within=RECOVERY_TIMEOUT).disconnect()
    p = retry(lambda: connected(nodes[0]), within=RECOVERY_TIMEOUT)
    assert_next_message(p, t + "/end", *watchers)


def assert_next_message(p, t, *subs):
    """Checks that the next message of these clients is this one. Retries the publish, because a node has failed."""
    retry(lambda: publish_acked(p, t, "end", 2), within=RECOVERY_TIMEOUT)
    for i, s in enumerate(subs):
        got = s.message(CLUSTER_TIMEOUT)
        assert got == (t, "end"), (i, got)


def finish_qos2(c, open_, received):
    """Like [MQTT-4.4.0-1]: sends PUBREL for received messages and repeats the others, until all are complete."""
    for pid, (t, body) in open_.items():
        if pid in received:
            c.send(PUBREL, 2, pid.to_bytes(2, "big"))
        else:
            c.publish(t, body, 2, dup=True, pid=pid, wait=False)
    while open_:
        p = c.recv(CLUSTER_TIMEOUT)
        assert p is not None and p.kind in (PUBREC, PUBCOMP) and p.reason == 0, p and (p.kind, p.reason)
        if p.kind == PUBREC:
            c.send(PUBREL, 2, p.pid.to_bytes(2, "big"))
        else:
            open_.pop(p.pid)


def test_repeated_qos2_publish_is_not_refused(w):
    """Subscribers may have got it on an earlier connection, and after a refusal it would be a new message. Without a
    quorum the connection ends instead, and the client repeats the message on the next one."""
    nodes = w.cluster(3)
    n, t, cid = nodes[0], topic("repeat"), unique_name("p")
    s = subscribed(n, t, 2)
    wait_three_voters(nodes)

    def repeat(dup=True):
        c = connected(n, cid, **PERSISTENT)
        c.publish(t, "old", 2, dup=dup, pid=9, wait=False)
        assert c.expect(PUBREC, CLUSTER_TIMEOUT).reason == 0
        return c
    repeat(False).drop()
    assert s.message(CLUSTER_TIMEOUT) == (t, "old")
    c = connected(n, cid, **PERSISTENT)
    pause(nodes[1:])
    try:
        c.publish(t, "old", 2, dup=True, pid=9, wait=False)
        assert c.recv(CLUSTER_TIMEOUT).kind == DISCONNECT
    finally:
        for other in nodes[1:]:
            other.process.send_signal(signal.SIGCONT)
    c = retry(repeat)
    c.send(PUBREL, 2, (9).to_bytes(2, "big"))
    assert c.expect(PUBCOMP, CLUSTER_TIMEOUT).reason == 0
    assert c.publish(t, "new", 2, pid=9) == 0
    assert s.message(CLUSTER_TIMEOUT) == (t, "new")


def test_qos2_is_exactly_once_when_the_node_of_the_publisher_fails(w):
    """At any moment of the exchange, for persistent and clean subscribers, in order."""
    nodes = w.cluster(3)
    t = topic("once")
    subs = [subscribed(nodes[1], t + "/#", 2, unique_name("s"), **PERSISTENT), subscribed(nodes[2], t + "/#", 2)]
    wait_three_voters(nodes)
    pubs = [(v, unique_name("p%d" % v)) for v in (4, 5)]
    rows = {}
    for v, cid in pubs:
        c = publisher(nodes[0], v, cid)
        assert_delivered(c, t + "/probe", *subs)
        c.pid = 100 * v
        rows[v] = c
    open_, received = {v: {} for v, _ in pubs}, {v: set() for v, _ in pubs}
    for i in range(60):
        for v, c in rows.items():
            c.publish(t + "/%d" % v, str(i), 2, wait=False)
            open_[v][c.pid] = (t + "/%d" % v, str(i))
    for v, c in rows.items():  # some exchanges are complete, some are partly complete, some are unanswered
        while len(received[v]) < 20 or len(open_[v]) > 50:
            p = c.recv(CLUSTER_TIMEOUT)
            assert p is not None and p.kind in (PUBREC, PUBCOMP) and p.reason == 0, p and (p.kind, p.reason)
            if p.kind == PUBCOMP:
                open_[v].pop(p.pid)
                continue
            received[v].add(p.pid)
            if len(received[v]) <= 10:
                c.send(PUBREL, 2, p.pid.to_bytes(2, "big"))
    nodes[0].kill()
    for i, (v, cid) in enumerate(pubs):
        finish_qos2(retry(lambda: publisher(nodes[1 + i], v, cid), 2 * CLUSTER_TIMEOUT), open_[v], received[v])
    for s in subs:
        got = {t + "/%d" % v: [] for v, _ in pubs}
        for _ in range(60 * len(pubs)):
            where, body = s.message(CLUSTER_TIMEOUT)
            got[where].append(int(body))
        assert all(row == list(range(60)) for row in got.values()), got
    assert_next_message(connected(nodes[1]), t + "/end", *subs)


def test_clean_subscriber_gets_no_repeated_qos2_publish(w):
    """A thousand exchanges are open when the connections break, and none displaces the memory of another."""
    n, t = w.node().start(), topic("many")
    s = subscribed(n, t + "/#", 0)
    cids = [unique_name("p") for _ in range(10)]
    open_ = {pid: (t + "/open", str(pid)) for pid in range(1, 101)}
    for cid in cids:
        c = publisher(n, 5, cid)
        for pid, (where, body) in open_.items():
            c.publish(where, body, 2, pid=pid, wait=False)
        assert [s.message(CLUSTER_TIMEOUT) for _ in open_] == list(open_.values())
        c.drop()
    for cid in cids:
        finish_qos2(publisher(n, 5, cid), dict(open_), set())
    assert_next_message(connected(n), t + "/end", s)


def publisher(n, version, cid):
    c = Client(n.port, version)
    c.connect(cid, clean=False, p=PERSISTENT["p"] if version == 5 else ())
    return c


def test_qos_2_of_clean_publishers_is_stored_once(w):
    """The leader of the sessions fails before it has answered, so the other nodes repeat their commands. No inbox of a
    publisher numbers these messages."""
    nodes = w.cluster(3)
    for i in range(2):
        wait_three_voters(nodes)
        victim = session_leader(nodes, "once%d-s0" % i)
        others = [n for n in nodes if n is not victim]
        hosts = [x for n in others for x in ("--host", "127.0.0.1:%d" % n.port)]
        load = w.spawn(BENCH, "pairs", "--json", "--persistent", "--qos", "2", "--mqtt", "5", "--publishers", "10",
                       "--window", "8", "--prefix", "once%d" % i, "--seconds", "900", "--drain", "60", *hosts)
        wait_for_load(others[0], "once%d" % i)
        victim.kill()
        victim.start()
        wait_for_load(victim, "once%d" % i)
        load.terminate()  # it waits for pending messages
        out, _ = load.communicate(timeout=3 * DEADLINE)
        r = json.loads(out[out.index("{"):])
        assert r["ok"] and r["lost"] == 0 and r["duplicate"] == 0, r


def test_killed_single_node_loses_no_acknowledged_message(w):
    n = w.node(data=True).start()
    loads = [w.spawn(BENCH, "failover", "--json", "--qos", str(q), "--mqtt", "5", "--publishers", "10", "--rate", "300",
                     "--prefix", "alone%d" % q, "--seconds", "900", "--drain", "60", "--host", "127.0.0.1:%d" % n.port) for q in (1, 2)]
    for _ in range(2):
        wait_for_load(n, "alone1", "alone2")
        time.sleep(2)  # of load
        n.kill()
        n.start()
    for q, load in zip((1, 2), loads):
        load.terminate()  # it waits for pending messages
        out, _ = load.communicate(timeout=3 * DEADLINE)
        r = json.loads(out[out.index("{"):])
        assert r["ok"] and r["lost"] == 0 and r["sessions_lost"] == 0 and r["connections_lost"] >= 40, r
        assert q == 1 or r["duplicate"] == 0, r
