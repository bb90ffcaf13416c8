"""Three nodes that act like one broker.  SPDX-License-Identifier: Apache-2.0"""
import os
import random
import subprocess
import time

from api import wait_detached, with_api
from case_runner import slow
from clients import assert_delivered, connected, publish_acked, subscribed
from clusters import STORES, cluster_with_api, disable_balancer, wait_three_voters
from deadlines import DEADLINE
from logs import log_count, wait_for_log
from mqtt import DISCONNECT, PUBACK, Client, Closed, gather
from names import topic
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, assert_equal, retry


def test_first_seed_bootstraps_the_cluster(w):
    nodes = w.cluster(3, same_seeds=True)
    t = topic("founded")
    c = retry(lambda: subscribed(nodes[2], t, 1, "keeps", clean=False, p=[(0x11, 300)]), within=RECOVERY_TIMEOUT)
    retry(lambda: publish_acked(c, t, "x"), within=RECOVERY_TIMEOUT)

    def assert_created_once():  # readiness waits for existing ranges, not for a store that has not been created yet
        found = [log_count(n, "this node created store") for n in nodes]
        assert found == [4, 0, 0], found
    retry(assert_created_once)


def test_three_nodes_exchange_messages(w):
    nodes = w.cluster(3)
    t = topic("c3")
    subs = [subscribed(n, t + "/#", 2) for n in nodes]
    pubs = [connected(n) for n in nodes]
    for p in pubs:
        assert_delivered(p, t + "/probe", *subs)
    for q in (0, 1, 2):
        for k, p in enumerate(pubs):
            for i in range(20):
                p.publish(t + "/%d" % k, "%d" % i, q)
            for s in subs:
                for i in range(20):
                    assert s.message() == (t + "/%d" % k, "%d" % i)
    members = [subscribed(n, "$share/g/" + t + "/s", 1) for n in nodes]
    for i in range(60):
        publish_acked(pubs[i % 3], t + "/s", str(i))
    gather(members, 60)
    assert sorted(int(m.payload) for c in members for m in c.inbox) == list(range(60))
    publish_acked(pubs[0], t + "/r", "kept")
    pubs[0].publish(t + "/r", "kept", 1, retain=True)
    late = subscribed(nodes[2], t + "/r", 1)
    assert late.message() == (t + "/r", "kept")
    pubs[0].publish(t + "/r", "", 1, retain=True)


def test_cluster_share_skips_a_disconnected_persistent_member(w):
    """With the publisher on any node, the connected members get all messages of QoS 0 and 1."""
    nodes, ports = cluster_with_api(w, 3)
    t, persistent = topic("cs"), dict(clean=False, p=[(0x11, 600)])
    flt = "$share/g/" + t
    away = [subscribed(n, flt, 1, "away-%d" % i, **persistent) for i, n in enumerate(nodes)]
    pubs = [connected(n) for n in nodes]
    for i, c in enumerate(away):
        c.disconnect()
        wait_detached(ports[i], "away-%d" % i)
    publish_acked(pubs[0], t, "nobody else")  # the session waits for one of them
    here = [subscribed(nodes[0], flt, 1), subscribed(nodes[2], flt, 1, "here-%d" % random.getrandbits(30), **persistent)]

    def got():
        for c in here:  # reads without blocking: a wait for one client would leave the other one unread
            for m in iter(lambda: c.recv(0.02), None):
                c.inbox.append(m)
                c.send(PUBACK, 0, m.pid.to_bytes(2, "big")) if m.qos else None
        return {m.payload.decode() for c in here for m in c.inbox}

    def until(what, action):
        def attempt():
            action()
            missing = what - got()
            assert not missing, missing
        retry(attempt)
    for k, p in enumerate(pubs):  # each node knows a connected member
        until({"probe-%d" % k}, lambda: publish_acked(p, t, "probe-%d" % k))
    for i in range(60):
        publish_acked(pubs[i % 3], t, "1-%d" % i)
        pubs[i % 3].publish(t, "0-%d" % i, 0)
    until({"%d-%d" % (q, i) for q in (0, 1) for i in range(60)}, lambda: None)
    assert all(len(c.inbox) >= 10 for c in here), [len(c.inbox) for c in here]


def test_cluster_share_finds_the_only_connected_member(w):
    """The connected member gets every message, however many other members are disconnected."""
    nodes, ports = cluster_with_api(w, 3)
    t, persistent = topic("co"), dict(clean=False, p=[(0x11, 600)])
    names = ["only-%d-%d" % (i, random.getrandbits(30)) for i in range(14)]
    for i, name in enumerate(names):
        subscribed(nodes[i % 3], "$share/g/" + t, 1, name, **persistent).disconnect()
        wait_detached(ports[i % 3], name)
    here = connected(nodes[1], names[7], **persistent)
    pubs = [connected(n) for n in nodes]
    got = set()
    for k, p in enumerate(pubs):
        publish_acked(p, t, "1-%d" % k)
        p.publish(t, "0-%d" % k, 0)
    while not got >= {"%d-%d" % (q, k) for q in (0, 1) for k in range(3)}:
        got.add(here.message(CLUSTER_TIMEOUT)[1])
    stored, wants = [Client(n.port, 5) for n in nodes], set()
    for k, p in enumerate(stored):  # these must be assigned first: exchanges of stored publishers, wills
        p.connect("from-%d-%d" % (k, random.getrandbits(30)), will=(t, "will-%d" % k, 2, False), **persistent)
        for i in range(5):
            p.publish(t, "2-%d-%d" % (k, i), 2)
            wants.add("2-%d-%d" % (k, i))
        p.disconnect(4)
        wants.add("will-%d" % k)
    found = [here.message(CLUSTER_TIMEOUT)[1] for _ in wants]
    assert sorted(found) == sorted(wants), found


def test_session_moves_between_nodes(w):
    nodes = w.cluster(3)
    t, cid = topic("mv"), "mv-%d" % random.getrandbits(30)
    a = subscribed(nodes[0], t, 1, cid, clean=False, p=[(0x11, 600)])
    p = connected(nodes[1])
    b = Client(nodes[2].port, 5)
    assert b.connect(cid, clean=False, p=[(0x11, 600)]).present
    assert a.closed() == 0x8E
    for i in range(30):
        publish_acked(p, t, str(i))
    for i in range(30):
        assert b.message() == (t, str(i))


def test_client_finds_its_session_during_a_failover(w):
    nodes = w.cluster(3)
    t = topic("over")
    names = ["fo-%d-%d" % (i, random.getrandbits(30)) for i in range(12)]
    for i, name in enumerate(names):
        subscribed(nodes[i % 3], t + "/" + name, 1, name, clean=False, p=[(0x11, 600)]).disconnect()
    p = connected(nodes[1])
    for name in names:
        publish_acked(p, t + "/" + name, "kept")
    wait_three_voters(nodes)
    nodes[0].kill()  # it created the ranges and leads them
    refused, waiting, end = set(), list(enumerate(names)), time.monotonic() + 2 * CLUSTER_TIMEOUT
    while waiting:
        i, name = waiting.pop(0)
        assert time.monotonic() < end, refused
        c = Client(nodes[1 + i % 2].port, 5 if i % 4 < 2 else 4)
        c.connect(name, clean=False, ok=False, p=[(0x11, 600)] if c.version == 5 else ())
        try:
            ack = c.recv(CLUSTER_TIMEOUT)
        except Closed:
            ack = None
        if ack is not None and ack.reason == 0:
            assert ack.present, name
            assert c.message(CLUSTER_TIMEOUT) == (t + "/" + name, "kept")
        else:
            refused.add((c.version, ack.reason if ack else None))
            waiting.append((i, name))
    assert refused <= {(5, None), (4, None)}, refused


def test_killed_node_loses_no_acknowledged_message(w):
    nodes = w.cluster(3)
    t, cid = topic("kill"), "kill-%d" % random.getrandbits(30)
    s = subscribed(nodes[1], t + "/#", 1, cid, clean=False, p=[(0x11, 600)])
    s.disconnect()
    watch = subscribed(nodes[1], t + "-will", 1)
    victim = connected(nodes[0], "victim-%d" % random.getrandbits(30), will=(t + "-will", "died", 1, False))
    p, sent = connected(nodes[2]), 0
    while sent < 400:  # fewer than SessionInboxSize, while ranges get their three voters
        publish_acked(p, t + "/x", str(sent))
        sent += 1
    wait_three_voters(nodes)
    nodes[0].kill()
    for _ in range(50):
        retry(lambda: publish_acked(p, t + "/x", str(sent)), within=RECOVERY_TIMEOUT)
        sent += 1
    back = retry(lambda: connected(nodes[1], cid, clean=False, p=[(0x11, 600)]), within=RECOVERY_TIMEOUT)
    got = set()
    while len(got) < sent:
        got.add(int(back.message(CLUSTER_TIMEOUT)[1]))
    assert watch.message(CLUSTER_TIMEOUT) == (t + "-will", "died")
    del victim


@slow("takes about 20 s")
def test_memory_durability_applies_only_to_its_tenant(w):
    """Without a quorum, a tenant with Durability 2 is acknowledged from memory, and another one is not. Later the
    message arrives."""
    ports, apis = [], []

    def prepare(n):
        with open(n.conf, "a") as f:
            f.write('tenants : { quick : { Durability = 2; DurabilityInPubAck = true; }; };\n')
        ports.append(n.add_listener("tcp", 'tenant = "quick";'))
        apis.append(with_api(n))
    nodes = w.cluster(3, prepare=prepare, started=1)
    # The subscriptions stay on the first node. Half a second after the loss of their quorum, it would hold all publishes.
    disable_balancer(apis[:1], "dist.worker", "ReplicaCntBalancer")
    for n in nodes[1:]:
        n.start()
    for n in nodes[1:]:
        n.wait_ready()
    t, cid = topic("dura"), "du-%d" % random.getrandbits(30)

    def connect_to(port, cid="", **kw):
        c = Client(port, 5)
        c.connect(cid, **kw)
        return c
    assert_equal(connect_to(ports[0], cid, clean=False, p=[(0x11, 600)]).subscribe((t, 1)), [1])
    subscribed(nodes[0], t, 1, cid, clean=False, p=[(0x11, 600)]).disconnect()
    p, safe = connect_to(ports[0]), connected(nodes[0])
    publish_acked(p, t, "before")
    publish_acked(safe, t, "before")
    wait_three_voters(nodes, ["inbox.store"])
    for n in nodes[1:]:
        n.kill()
    p.publish(t, "meanwhile", 1, wait=False)
    ack = p.expect(PUBACK, CLUSTER_TIMEOUT)
    assert (ack.reason, ack.prop(0x26)) == (0, ("durability", "memory"))
    # Until then the message might reach a leader, so the node would disconnect the client instead of refusing it.
    wait_for_log(nodes[0], ["range inbox.store", "no quorum: 1 of 3 voters are alive"])
    safe.publish(t, "meanwhile", 1, wait=False)
    assert safe.expect(PUBACK, CLUSTER_TIMEOUT).reason >= 0x80


def assert_quorum_loss_reported(w, nodes):
    """The log of the last node names each range and its missing voters, and its status shows the reason."""
    ctl = os.path.join(os.path.dirname(os.path.abspath(w.args.broker)), "bilrostctl")
    for store in STORES:
        wait_for_log(nodes[0], ["range " + store, "no quorum: 1 of 3 voters are alive; missing: node "])

    def attempt():
        r = subprocess.run([ctl, "-H", "unix:%s/api.sock" % nodes[0].dir, "status"], capture_output=True, text=True,
                           timeout=DEADLINE, check=False)
        assert "4 without quorum" in r.stdout, r.stdout + r.stderr
        # the other nodes may be healthy, so it does not suggest removing them
        assert "critical: this node is isolated: it reaches 0 of 2 other nodes" in r.stdout, r.stdout
    if os.path.exists(ctl):
        retry(attempt)


def test_no_publish_is_acknowledged_without_a_quorum(w):
    nodes = w.cluster(3, prepare=with_api)
    t, cid = topic("quorum"), "q-%d" % random.getrandbits(30)
    subscribed(nodes[0], t + "/kept", 1, cid, clean=False, p=[(0x11, 600)]).disconnect()
    live = subscribed(nodes[0], t + "/live", 0)
    p5, p4, to_live = connected(nodes[0]), Client(nodes[0].port, 4), connected(nodes[0])
    p4.connect()
    publish_acked(p5, t + "/kept", "before")
    wait_three_voters(nodes)
    for n in nodes[1:]:
        n.kill()

    # All requests wait at the same time. One after the other, they would last until the node gives up its clients.
    p4.publish(t + "/kept", "v4", 1, wait=False)
    p5.publish(t + "/kept", "v5", 1, wait=False)
    # Other nodes may have subscribers that this one does not know. QoS 0 reaches the known ones, until they are disconnected.
    late = retry(lambda: connected(nodes[0]), within=RECOVERY_TIMEOUT)
    late.publish(t + "/live", "not promised")
    to_live.publish(t + "/live", "refused", 1, wait=False)
    refused = Client(nodes[0].port, 5)
    refused.connect(cid, clean=False, ok=False, p=[(0x11, 600)])  # the former leader may commit it later, with this expiry

    assert live.message() == (t + "/live", "not promised")
    answer = p5.recv(CLUSTER_TIMEOUT)
    is_refused = (answer.kind, answer.reason) == (PUBACK, 0x83)
    if not is_refused:  # the message is in the log of the former leader, which may commit it later
        assert (answer.kind, answer.reason) == (DISCONNECT, 0x89)
    try:
        p4.expect(PUBACK, CLUSTER_TIMEOUT)
        assert False, "a PUBACK without a quorum"
    except Closed:
        pass  # MQTT 3.1.1 has no other way to refuse
    assert to_live.expect(PUBACK, CLUSTER_TIMEOUT).reason >= 0x80
    assert refused.closed(CLUSTER_TIMEOUT) is None
    assert_quorum_loss_reported(w, nodes)
    live.expect(DISCONNECT, CLUSTER_TIMEOUT)  # without the refused message
    nodes[1].launch()
    for store in STORES:
        wait_for_log(nodes[0], ["range " + store, "has a leader again"])
    back = retry(lambda: connected(nodes[0], cid, clean=False, p=[(0x11, 600)]), within=RECOVERY_TIMEOUT)
    assert back.message(CLUSTER_TIMEOUT) == (t + "/kept", "before")
    retry(lambda: publish_acked(connected(nodes[0]), t + "/kept", "after"), within=RECOVERY_TIMEOUT)
    while (payload := back.message(CLUSTER_TIMEOUT)[1]) != "after":
        assert payload == "v4" or (payload == "v5" and not is_refused), payload
