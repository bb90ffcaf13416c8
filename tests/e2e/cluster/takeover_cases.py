"""Several connections of one client: the newest one stays, and the will of the previous one is published first.
SPDX-License-Identifier: Apache-2.0"""
import os
import signal
import socket
import threading
import time

from case_runner import has_speed_target, slow
from clients import PERSISTENT, answers_ping, assert_delivered, connected, publish_acked, subscribed
from clusters import pause, wait_three_voters
from mqtt import CONNACK, DISCONNECT, PUBACK, Client, Closed, gather
from names import topic, unique_name
from ranges import session_leader
from timing import report_speed
from virtual_cluster import Nodes
from waiting import RECOVERY_TIMEOUT, retry

PAUSE_SECONDS = 14.0  # a node is stopped for so long that its clients have reconnected elsewhere, and the others have declared it dead
ISOLATION_SECONDS = 4.0  # the kernel has ended the links of the node, but its publishes still wait
HANG_SECONDS = 2.0  # the node notices that it has hung
CLAIM_SECONDS = 0.3  # a node has read its waiting connections, and still waits for the registrars of their clients


def is_open(c):
    """Discards what has arrived."""
    try:
        while c.recv(0.01):
            pass
        return True
    except (Closed, OSError):
        return False


@slow("takes about 20 s")
def test_resumed_node_closes_no_newer_connection(w):
    """Covers every kind of session. The resumed node removes the former connections, and clients that gave up are
    disconnected."""
    nodes = w.cluster(3)
    t = topic("back")
    wait_three_voters(nodes)
    watch = subscribed(nodes[1], t + "/#", 1)
    kinds = [dict(), dict(clean=False, p=PERSISTENT["p"]), dict(will=True), dict(will=True, clean=False, p=PERSISTENT["p"])]
    clients = [(unique_name("c%d" % i), dict(kinds[i % 4], keepalive=0)) for i in range(32)]

    def connect(node, generation, within=0):
        def one(cid, kw):
            kw = dict(kw, will=(t + "/" + generation, cid, 1, False) if "will" in kw else None)
            return retry(lambda: connected(node(cid), cid, **kw), within=within)
        return [one(*c) for c in clients]
    old = connect(lambda cid: nodes[0], "old")
    nodes[0].process.send_signal(signal.SIGSTOP)
    began = time.monotonic()
    try:
        for cid, kw in clients[::2]:  # the kernel accepts them, the broker does not answer, and they try another node
            c = Client(nodes[0].port, 5)
            c.connect(cid, ok=False, clean=kw.get("clean", True), p=kw.get("p", ()))
            c.drop()
        new = connect(lambda cid: nodes[1 + len(cid) % 2], "new", within=RECOVERY_TIMEOUT)
        time.sleep(max(0.0, PAUSE_SECONDS - (time.monotonic() - began)))
    finally:
        nodes[0].process.send_signal(signal.SIGCONT)
    retry(lambda: [c.closed(1) for c in old])
    closed = [cid for (cid, _), c in zip(clients, new) if not answers_ping(c)]
    assert not closed, "%d of %d newest connections were closed" % (len(closed), len(new))
    retry(lambda: publish_acked(connected(nodes[2]), t + "/end", "end"), within=RECOVERY_TIMEOUT)
    wills = [cid for at, cid in iter(watch.message, (t + "/end", "end")) if at == t + "/new"]
    assert not wills, "%d wills of living connections" % len(wills)


@slow("takes about 10 s")
def test_clean_start_that_was_given_up_in_a_short_stall_deletes_no_later_session(w):
    """The node stands still for less than a second, so it does not count as hung."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    devices = [topic("device") for _ in range(12)]
    leader = session_leader(nodes, devices[0])
    stalled = next(n for n in nodes if n is not leader)

    def visit(device):
        c = Client(leader.port, 5)
        is_present = c.connect(device, **PERSISTENT).present
        c.disconnect(wait=True)
        return is_present

    pause([stalled])
    try:
        for d in devices:
            c = Client(stalled.port, 5)
            c.connect(d, ok=False)
            c.s.close()
        time.sleep(0.52)
        visits = [threading.Thread(target=visit, args=(d,)) for d in devices]
        for v in visits:
            v.start()
        time.sleep(0.05)
    finally:
        stalled.process.send_signal(signal.SIGCONT)

    for v in visits:
        v.join()
    time.sleep(1)  # for the old CONNECTs
    assert [visit(d) for d in devices] == [True] * len(devices)


@slow("takes about 10 s")
def test_client_that_gives_up_just_after_a_hang_is_not_served(w):
    """The connections are still open when the node continues and reads them. They end while it waits for the other nodes."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    devices = [topic("device") for _ in range(6)]
    session = dict(clean=False, p=PERSISTENT["p"])

    pause(nodes[:1])
    try:
        began, first = time.monotonic(), [Client(nodes[0].port, 5) for _ in devices]
        for c, d in zip(first, devices):
            c.connect(d, ok=False, will=(d, "first will", 1, True), **session)
            c.publish(d, "first birth", 1, retain=True, wait=False)
        for d in devices:
            second = retry(lambda: connected(nodes[1], d, **session), within=RECOVERY_TIMEOUT)
            assert second.publish(d, "second birth", 1, retain=True) < 0x80
            second.disconnect()
        time.sleep(max(0.0, began + HANG_SECONDS - time.monotonic()))

        pause(nodes[1:])
        nodes[0].process.send_signal(signal.SIGCONT)
        time.sleep(CLAIM_SECONDS)
        for c in first:
            c.s.shutdown(socket.SHUT_WR)
    finally:
        for n in nodes:
            n.process.send_signal(signal.SIGCONT)

    assert 0 not in [c.closed() for c in first], "a client that had left got a CONNACK"
    for d in devices:
        reader = retry(lambda: subscribed(nodes[1], d, 1), within=RECOVERY_TIMEOUT)
        assert reader.message() == (d, "second birth")


def test_will_comes_before_messages_of_the_next_connection(w):
    """The will does not overwrite the "online" message of the next connection, even if that message is sent together with
    CONNECT. Covers a takeover on the same node, on another node, and after a node failure."""
    nodes = w.cluster(3)
    t = topic("order")
    wait_three_voters(nodes)
    watch = [subscribed(n, t + "/#", 1) for n in nodes[1:]]
    assert_delivered(connected(nodes[1]), t + "/probe", *watch)
    devices = [(t + "/%d" % i, dict(clean=False, p=PERSISTENT["p"]) if i % 2 else {}) for i in range(48)]
    former = [connected(nodes[0], d, will=(d, "offline", 1, True), **session) for d, session in devices]
    for generation in range(4):
        if generation == 3:
            nodes[0].kill()
        back = []
        for i, (d, session) in enumerate(devices):
            c = Client(nodes[(i + i // 3) % 3 if generation < 2 else 0 if generation == 2 else 1 + i % 2].port, 5)
            c.connect(d, ok=False, will=(d, "offline", 1, True) if generation < 3 else None, **session)
            c.publish(d, "online %d" % generation, 1, retain=True, wait=False)
            back.append(c)
        for c in back:
            assert c.expect(CONNACK).reason == 0 and c.expect(PUBACK).reason == 0
        gather(watch, 2 * len(devices) * len(watch))
        for s in watch:
            for d, _ in devices:
                seen = [m.payload.decode() for m in s.inbox if m.topic == d]
                assert seen == ["offline", "online %d" % generation], (generation, d, seen)
            s.inbox.clear()
        for i, (d, _) in enumerate(devices[::8]):
            late = retry(lambda: subscribed(nodes[1 + i % 2], d, 1), within=RECOVERY_TIMEOUT)
            assert late.message() == (d, "online %d" % generation)
            late.disconnect()
        for c in former:
            c.drop()
        former = back


def test_qos0_messages_during_a_takeover_are_delivered(w):
    """The will is published before CONNACK, when the session already belongs to the new connection."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    for i in range(9):
        cid, t = unique_name("device"), topic("own")
        old = subscribed(nodes[i % 3], t, 0, cid, will=(t, "will", 0, True), **PERSISTENT)
        new = connected(nodes[i // 3], cid, **PERSISTENT)
        assert new.message() == (t, "will")
        old.drop()


@slow("takes about 20 s")
def test_late_will_does_not_replace_newer_retained_messages(w):
    """The only node with the retained messages is down. Clients can connect before their wills are published. A subscriber
    gets each will before the birth, and the clients stay online."""
    def prepare(n):
        with open(n.conf, "a") as f:
            f.write("retain_store_range_voter_count = 1;\n")
    nodes, t = w.cluster(3, prepare=prepare), topic("stuck")
    wait_three_voters(nodes, ("dist.worker", "inbox.store"))
    names = [t + "/%d" % i for i in range(24)]
    former = [connected(nodes[1], d, will=(d, "offline", 1, True), **(PERSISTENT if i % 2 else {})) for i, d in enumerate(names)]
    assert former[0].publish(t + "/probe", "x", 1, retain=True) == 0x10
    watcher = subscribed(nodes[1], t + "/+", 1)
    assert watcher.message() == (t + "/probe", "x")
    nodes[0].kill()  # it has created the stores
    for c in former:
        c.drop()
    back = [Client(nodes[2].port, 5) for _ in names]
    for i, c in enumerate(back):
        c.connect(names[i], ok=False, **(PERSISTENT if i % 2 else {}))
    assert [c.expect(CONNACK).reason for c in back] == [0] * len(back)
    nodes[0].start()

    def online(d, c):
        assert c.publish(d, "online", 1, retain=True) in (0, 0x10)
    for d, c in zip(names, back):
        retry(lambda d=d, c=c: online(d, c))
    first = {}
    while len(first) < len(names):
        first.setdefault(*watcher.message())
    assert first == dict.fromkeys(names, "offline"), first
    time.sleep(5)  # the wills are published again every two seconds
    reader = retry(lambda: connected(nodes[1]), within=RECOVERY_TIMEOUT)
    reader.subscribe((t + "/+", 1))
    got = dict(reader.message() for _ in range(len(names) + 1))
    assert [got[d] for d in names] == ["online"] * len(names), got


def test_no_will_after_disconnect_and_immediate_reconnect(w):
    """The next CONNECT may arrive before the DISCONNECT is read, on the same node or on another one."""
    nodes = w.cluster(3)
    t = topic("bye")
    wait_three_voters(nodes)
    watch = subscribed(nodes[2], t + "/#", 1)
    names, last = ["%s-%d" % (t, i) for i in range(40)], [None] * 40
    for generation in range(20):
        new = [Client(nodes[(i + generation) % 3].port, 5) for i in range(len(names))]
        for i, c in enumerate(new):
            if last[i]:
                last[i].disconnect()
            c.connect(names[i], ok=False, will=(t + "/%d" % i, str(generation), 1, False), **(PERSISTENT if i % 2 else {}))
        for c in new:
            assert c.expect(CONNACK).reason == 0
        last = new
    for c in last:
        c.disconnect()
    connected(nodes[0]).publish(t + "/end", "end", 1)
    assert watch.message() == (t + "/end", "end")


def move_clients(old, new, t, others, last=lambda i: "new"):
    """Each client has published "old" on its node, which does not answer, and now publishes on another one.
    Retries the new connections, because the cluster is failing over."""
    for i, c in enumerate(old):
        c.publish("%s/%d" % (t, i), "old", 1, retain=True, wait=False)
        if i % 2:
            c.drop()  # the other clients do not even close their connection
    for i in range(len(old)):
        c = retry(lambda: new(others[i // 2 % 2], "%s-%d" % (t, i)), within=RECOVERY_TIMEOUT)
        assert c.publish("%s/%d" % (t, i), last(i), 1, retain=True) in (0, 0x10)
        if i % 4 > 1:
            c.disconnect()


def assert_refused_or_closed(c):
    """The broker refuses the pending publish or closes the connection."""
    try:
        p = c.recv()
        assert p and p.kind in (PUBACK, DISCONNECT) and p.reason >= 0x80, p
    except Closed:
        pass


def retained_messages(reader, t):
    """The retained messages of the numbered topics below t. They come in the order of their topics, so a retained
    message marks the end. A live one could overtake them."""
    assert reader.publish(t + "/end", "end", 1, retain=True) in (0, 0x10)
    reader.subscribe((t + "/#", 1))
    return dict(iter(reader.message, (t + "/end", "end")))


@slow("takes about 10 s")
def test_resumed_node_replaces_no_newer_retained_message(w):
    """The resumed node has unread messages of clients that published on another node while it was stopped. A client that has waited
    is served."""
    nodes, count = w.cluster(3), 24
    t = topic("late")

    def last(i):
        return "" if i % 8 > 5 else "new"  # some clear their topics
    wait_three_voters(nodes)
    old = [connected(nodes[0], "%s-%d" % (t, i), **(dict(clean=False, p=PERSISTENT["p"]) if i % 3 else {})) for i in range(count)]
    waits = connected(nodes[0])
    for i, c in enumerate([*old, waits]):
        assert c.publish("%s/%d" % (t if c is not waits else t + "-waits", i), "first", 1, retain=True) == 0x10
    nodes[0].process.send_signal(signal.SIGSTOP)
    try:
        waits.publish("%s-waits/%d" % (t, count), "waited", 1, retain=True, wait=False)
        move_clients(old, connected, t, nodes[1:], last)
    finally:
        nodes[0].process.send_signal(signal.SIGCONT)
    assert waits.expect(PUBACK).reason == 0x10
    retry(lambda: [c.closed(1) for c in old[::2]])
    reader = retry(lambda: connected(nodes[1]), within=RECOVERY_TIMEOUT)
    got = {int(topic.split("/")[-1]): value for topic, value in retained_messages(reader, t).items()}
    assert got == {i: last(i) for i in range(count) if last(i)}, got
    assert retry(lambda: subscribed(nodes[2], t + "-waits/#", 1), within=RECOVERY_TIMEOUT).message()[1] == "waited"


@slow("takes about 15 s")
def test_isolated_node_replaces_no_newer_retained_message(w):
    """The isolated node reaches its clients but not the other nodes, and later retries the messages that it could not store."""
    t, count = topic("cut"), 16

    def last(i):
        return "" if i >= 8 else "new"  # half of them clear their topics
    with Nodes(w, netns=True) as n:
        n.run("whole")
        old = [n.client(1, "%s-%d" % (t, i)) for i in range(count)]
        for other in "23":
            n.run("part", "1", other)
        move_clients(old, n.client, t, (2, 3), last)
        for other in "23":
            n.run("join", "1", other)
        for c in old[::2]:
            assert_refused_or_closed(c)
        reader = retry(lambda: n.client(2), within=RECOVERY_TIMEOUT)
        assert retained_messages(reader, t) == {"%s/%d" % (t, i): "new" for i in range(count) if last(i)}


class Movers:
    """Clients that publish on node 1 while it is away, and then on another node. One more client waits at node 1."""

    def __init__(self, connect):
        self.connect, self.topic = connect, topic("away")
        self.names = ["%s/%d" % (self.topic, i) for i in range(16)]
        self.sessions = [PERSISTENT if i & 8 else {} for i in range(len(self.names))]
        self.watchers = [connect(2, unique_name("live")), connect(3, unique_name("stored"), **PERSISTENT)]
        for s in self.watchers:
            assert s.subscribe((self.topic + "/#", 1)) == [1]
        self.old = [connect(1, name, **kw) for name, kw in zip(self.names, self.sessions)]
        self.waits = connect(1, unique_name("waits"))
        time.sleep(0.5)  # a move within a round trip after CONNACK is not recognised

    def publish_old(self, first_qos):
        """Half of the clients close their connection."""
        self.waits.publish(self.topic + "/waits", "waited", 1, wait=False)
        for i, c in enumerate(self.old):
            c.publish(self.names[i], "old", first_qos if i & 4 else 1, wait=False)
            if i & 1:
                c.drop()

    def publish_new(self):
        """Half of the clients have left again when node 1 is back."""
        self.new = [self.connect(2 + i // 2 % 2, self.names[i], ok=False, **kw) for i, kw in enumerate(self.sessions)]
        for c, name in zip(self.new, self.names):
            c.publish(name, "new", 1, wait=False)
        for i, c in enumerate(self.new):
            assert c.expect(CONNACK, RECOVERY_TIMEOUT).reason == 0 and c.expect(PUBACK, RECOVERY_TIMEOUT).reason == 0
            if i & 2:
                c.disconnect()

    def check(self, must_serve):
        """must_serve: the waiting client gets its PUBACK. A node without a quorum may tell it to repeat the message."""
        answer = self.waits.recv(RECOVERY_TIMEOUT)
        is_served = (answer.kind, answer.reason) == (PUBACK, 0)
        assert is_served or (not must_serve and (answer.kind, answer.reason) == (DISCONNECT, 0x89)), answer
        end = self.topic + "/end"
        retry(lambda: publish_acked(self.connect(1, unique_name("end")), end, "end"), within=RECOVERY_TIMEOUT)
        for s in self.watchers:
            got = list(iter(s.message, (end, "end")))
            late = [name for name in self.names if [v for at, v in got if at == name][-1:] != ["new"]]
            assert not late, "%d of %d old messages came last" % (len(late), len(self.names))
            assert not is_served or (self.topic + "/waits", "waited") in got
        retry(lambda: [c.closed(1) for c in self.old[::2]])
        assert all(answers_ping(c) for i, c in enumerate(self.new) if not i & 2)


def test_resumed_node_delivers_no_message_behind_later_ones(w):
    """The resumed node reads messages of clients that have published on another node since."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    movers = Movers(lambda i, cid, **kw: connected(nodes[i - 1], cid, **kw))
    nodes[0].process.send_signal(signal.SIGSTOP)
    try:
        os.waitid(os.P_PID, nodes[0].process.pid, os.WSTOPPED | os.WNOWAIT)  # all threads have stopped
        movers.publish_old(first_qos=0)
        movers.publish_new()
    finally:
        nodes[0].process.send_signal(signal.SIGCONT)
    movers.check(must_serve=True)


@slow("the fault lies between two timeouts of the nodes", "timing")
def test_takeover_finds_the_old_connection_after_a_short_pause(w):
    """Only node 2 has clients that wait for the paused node. After the longer pause, that node notices it too."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    for seconds in (1.2, 1.8):
        moves = [(unique_name("c%d" % i), nodes[i % 3], nodes[(i + 1 + i // 3 % 2) % 3]) for i in range(72)]
        old = [connected(first, cid) for cid, first, _ in moves]
        nodes[0].process.send_signal(signal.SIGSTOP)
        try:
            waiting = [connected(nodes[1], unique_name("w%d" % i), ok=False) for i in range(24)]
            time.sleep(seconds)
        finally:
            nodes[0].process.send_signal(signal.SIGCONT)
        assert [c.expect(CONNACK, RECOVERY_TIMEOUT).reason for c in waiting] == [0] * len(waiting)
        time.sleep(0.5)
        new = [connected(second, cid) for cid, _, second in moves]
        missed = [c for c in old if is_open(c)]
        assert not missed, "%d of %d old connections are open after a pause of %s s" % (len(missed), len(old), seconds)
        assert all(answers_ping(c) for c in new)


@slow("the fault lies between two timeouts of the nodes", "timing")
def test_isolated_node_delivers_no_message_behind_later_ones(w):
    """The node has passed the messages on before it notices that it is cut off. It is back before it would give them up."""
    with Nodes(w, netns=True) as n:
        n.run("whole")
        movers = Movers(n.client)
        for other in "23":
            n.run("part", "1", other)
        began = time.monotonic()
        movers.publish_old(first_qos=1)
        movers.publish_new()
        time.sleep(max(0.0, ISOLATION_SECONDS - (time.monotonic() - began)))
        for other in "23":
            n.run("join", "1", other)
        movers.check(must_serve=False)


@slow("the fault lies between two timeouts of the nodes", "timing")
def test_waiting_connect_of_an_isolated_node_closes_no_newer_connection(w):
    """The clients leave their first CONNECT open, and try another node while it still waits for a registrar."""
    kinds = [dict(), dict(clean=False, p=PERSISTENT["p"]), dict(will=("gone", "x", 1, False))]
    clients = [(unique_name("c%d" % i), dict(kinds[i % 3], keepalive=0)) for i in range(48)]
    with Nodes(w, netns=True) as n:
        n.run("whole")
        for other in "23":
            n.run("part", "1", other)
        old = [n.client(1, cid, ok=False, **kw) for cid, kw in clients]
        time.sleep(0.75)
        new = [n.client(2 + i % 2, cid, ok=False, **kw) for i, (cid, kw) in enumerate(clients)]
        assert [c.expect(CONNACK, RECOVERY_TIMEOUT).reason for c in new] == [0] * len(new)
        for other in "23":
            n.run("join", "1", other)

        def one_connection_of_each_has_ended():
            assert not any(answers_ping(b) and is_open(a) for a, b in zip(old, new))
        retry(one_connection_of_each_has_ended, within=RECOVERY_TIMEOUT)
        closed = [cid for (cid, _), c in zip(clients, new) if not answers_ping(c)]
        assert not closed, "%d of %d newest connections were closed" % (len(closed), len(new))


@slow("the fault lies between two timeouts of the nodes", "timing")
def test_clients_move_between_two_nodes_without_a_link(w):
    """Each client publishes on n1 and moves to n2 at once. Subscribers on all nodes get its packets in their order."""
    t, count = topic("moved"), 24
    with Nodes(w, netns=True) as n:
        n.run("whole")
        watchers = [n.client(i) for i in (1, 2, 3)]
        for s in watchers:
            assert s.subscribe((t + "/#", 1)) == [1]
        names = ["%s/%d" % (t, i) for i in range(count)]
        old = [n.client(1, name, **(dict(will=(name, "will", 1, True)) if i % 2 else {})) for i, name in enumerate(names)]
        n.run("part", "1", "2")
        for c, name in zip(old, names):
            c.publish(name, "old", 1, retain=True, wait=False)
        time.sleep(0.1)
        new = [n.client(2, name, ok=False) for name in names]
        for c, name in zip(new, names):
            c.publish(name, "", 1, retain=True, wait=False)
        assert [c.expect(CONNACK, RECOVERY_TIMEOUT).reason for c in new] == [0] * count
        assert [c.expect(PUBACK, RECOVERY_TIMEOUT).reason for c in new] == [0] * count
        n.run("join", "1", "2")
        publish_acked(n.client(1), t + "/last", "last")
        for s in watchers:
            got = list(iter(s.message, (t + "/last", "last")))
            for i, name in enumerate(names):
                assert [v for at, v in got if at == name] == (["old", "will", ""] if i % 2 else ["old", ""]), (name, got)
        assert all(answers_ping(c) for c in new)
        assert retained_messages(n.client(3), t) == {}


@has_speed_target
@slow("the fault lies between two timeouts of the nodes", "timing")
def test_clients_wait_during_a_failover(w):
    """Some client libraries never reconnect after a refusing CONNACK, so clients that connect, subscribe or publish
    wait for the new leader of the stored sessions. The old leader is paused, so its clients do not notice that their
    connections are dead."""
    nodes, longest, ends = w.cluster(3), [0.0], [False]
    t = topic("wait")
    wait_three_voters(nodes)
    victim = nodes.index(session_leader(nodes, t + "-0-0"))
    others, refused = [n for n in nodes if n is not nodes[victim]], []

    def reconnect_loop(k):
        i = 0
        while not ends[0]:
            i, began = i + 1, time.monotonic()
            c = Client(others[(i + k) % 2].port, 5)
            c.connect("%s-%d-%d" % (t, k, i % 3), ok=False, clean=i % 4 == 0, p=PERSISTENT["p"])
            codes = [c.expect(CONNACK).reason]
            longest[0] = max(longest[0], time.monotonic() - began)
            if codes == [0]:
                codes += c.subscribe((t + "/%d" % (i % 50), 1)) + [c.publish(t + "/%d" % (i % 50), "x", 1)]
            if codes not in ([0, 1, 0], [0, 1, 0x10]):
                refused.append("%s after %.1f s" % (codes, time.monotonic() - began))
            c.disconnect()
    threads = [threading.Thread(target=reconnect_loop, args=(k,)) for k in range(24)]
    for x in threads:
        x.start()
    time.sleep(1)  # of load
    nodes[victim].process.send_signal(signal.SIGSTOP)
    time.sleep(9)
    ends[0] = True
    for x in threads:
        x.join()
    nodes[victim].process.send_signal(signal.SIGCONT)
    report_speed("the longest CONNECT", longest[0], 9.5)
    assert not refused, refused


def test_no_will_after_disconnect_during_a_failover(w):
    """The killed node leads the sessions and is the registrar of some clients. Their DISCONNECT and their next CONNECT
    wait for the same election, on different nodes."""
    nodes = w.cluster(3, prepare=lambda n: n.edit("data_dir", 'balancers = ["ReplicaCntBalancer"];\ndata_dir'))
    wait_three_voters(nodes)
    t = topic("bye")
    watch = subscribed(nodes[1], t + "/#", 1)
    names = ["%s/%d" % (t, i) for i in range(300)]
    old = [connected(nodes[1], d, will=(d, "offline", 1), **(PERSISTENT if i % 4 < 2 else {})) for i, d in enumerate(names)]
    nodes[0].kill()  # it has created the stores
    for c in old:
        c.disconnect()
    new = [Client(nodes[2].port, 5) for _ in names]
    for i, c in enumerate(new):
        c.connect(names[i], ok=False, will=(names[i], "later", 1) if i % 2 else None, **(PERSISTENT if i % 4 < 2 else {}))
        time.sleep(0.005)  # some arrive during the election
    assert [c.expect(CONNACK).reason for c in new] == [0] * len(new)
    publish_acked(new[0], t, "end")  # a will comes before CONNACK
    assert watch.message() == (t, "end")
