"""Nodes that stop and return: no client is refused, and no message is lost.  SPDX-License-Identifier: Apache-2.0"""
import json
import signal
import socket
import statistics
import subprocess
import threading
import time

from api import admin_request, api_get, with_api
from case_runner import has_speed_target, slow
from clients import connected
from clusters import STORES, even_voters, live_voters, ready_cluster, wait_replicated, wait_three_voters
from connectors import command
from deadlines import DEADLINE
from load import wait_for_load
from logs import log_count
from mqtt import CONNACK, DISCONNECT, PUBLISH, Client, Closed
from paths import BENCH
from ports import free_port, refuses_connections
from ranges import ranges_of
from timing import report_speed
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, assert_equal, retry, until


def disconnect_packet(client):
    """The DISCONNECT that the node sends: its packet, or None."""
    last, end = None, time.monotonic() + CLUSTER_TIMEOUT
    try:
        while time.monotonic() < end:
            p = client.recv(1)
            if p is not None and p.kind == DISCONNECT:
                last = p
    except Closed:
        return last
    assert False, "not closed"


def slow_count(nodes):
    return sum(log_count(n, "this node is slow") + log_count(n, "does not answer") for n in nodes)


def test_stopping_node_redirects_its_clients(w):
    nodes = ready_cluster(w, 3)
    wait_three_voters(nodes)
    until(lambda: all(m["state"] == "alive" and not m["degraded"] for m in api_get(nodes[0].api, "/cluster")["nodes"]))
    slow = slow_count(nodes)
    new = [connected(nodes[0], "away-%d" % i) for i in range(6)]
    old = Client(nodes[0].port, 4)
    old.connect("old")
    assert nodes[0].terminate(CLUSTER_TIMEOUT) == 0
    others, references = {"127.0.0.1:%d" % n.port for n in nodes[1:]}, set()
    for c in new:
        p = disconnect_packet(c)
        assert p is not None and p.reason == 0x9C, p and p.reason
        references.add(p.prop(0x1C))
    # distributed in turn, except a node that has become slow or suspect
    assert references == others or (references and references < others and slow_count(nodes) > slow), references
    assert disconnect_packet(old) is None
    # no node is left for the last clients
    alone = retry(lambda: connected(nodes[1], "last"), within=RECOVERY_TIMEOUT)
    assert nodes[2].terminate(CLUSTER_TIMEOUT) == 0
    until(lambda: sum(m["state"] == "alive" for m in api_get(nodes[1].api, "/cluster")["nodes"]) == 1)
    nodes[1].process.terminate()
    p = disconnect_packet(alone)
    assert p is not None and p.reason == 0x8B, p and p.reason


@has_speed_target
@slow("needs much processor time")
def test_rolling_restart_loses_and_doubles_no_message(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)

    def added():
        return sum(log_count(n, "new members start as learners") for n in nodes)
    before = added()  # nodes that join at different times are added in several steps
    hosts = [x for n in nodes for x in ("--host", "127.0.0.1:%d" % n.port)]
    loads = [w.spawn(BENCH, "failover", "--json", "--qos", str(q), "--mqtt", "5", "--publishers", "10", "--rate", "200",
                     "--prefix", "roll%d" % q, "--seconds", "900", "--drain", "60", *hosts) for q in (1, 2)]
    for n in nodes:
        wait_for_load(n, "roll1", "roll2")
        time.sleep(2)  # of load
        code = n.terminate(CLUSTER_TIMEOUT)
        assert code == 0, (code, open(n.log.name).read()[-1500:])
        n.start()
        wait_replicated(nodes)
    for q, load in zip((1, 2), loads):
        load.terminate()  # it waits for pending messages
        out, _ = load.communicate(timeout=3 * DEADLINE)
        r = json.loads(out[out.index("{"):])
        assert r["ok"] and r["lost"] == 0 and r["sessions_lost"] == 0, r
        assert r["acknowledged"] == r["published"], r
        assert q == 1 or r["duplicate"] == 0, r
        report_speed("the longest outage at QoS %d" % q, r["outage_max_ms"] / 1000, 5)  # no client waited for an election or a restart
    assert added() == before >= len(STORES)  # a restart moves no data


@slow("drains each node in turn under load")
def test_rolling_drain_under_load_loses_no_message(w):
    """Each node is drained until only its replicas are left, stopped as for maintenance, restarted and undrained."""
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    hosts = [x for n in nodes for x in ("--host", "127.0.0.1:%d" % n.port)]
    load = w.spawn(BENCH, "failover", "--json", "--qos", "2", "--mqtt", "5", "--publishers", "10", "--rate", "200", "--prefix", "drained",
                   "--seconds", "900", "--drain", "60", *hosts)
    for i, n in enumerate(nodes):
        wait_for_load(n, "drained")
        uuid, other = api_get(n.api, "/cluster")["local"], nodes[i - 1]
        marked = lambda: [x for x in api_get(other.api, "/drain") if x["node"] == uuid]
        until(lambda: admin_request(other, "PUT", "/drain", node_id=uuid) == (200, "OK"))
        until(lambda: [(x["left"]["clients"], x["left"]["leaders"]) for x in marked() if "left" in x] == [(0, 0)])
        assert n.terminate(CLUSTER_TIMEOUT) == 0
        until(lambda: [m["state"] for m in api_get(other.api, "/cluster")["nodes"] if m["id"] == uuid] == ["left"])
        n.start()
        until(lambda: admin_request(n, "DELETE", "/drain", node_id=uuid) == (200, "OK"))
        until(lambda: admin_request(n, "GET", "/readyz")[0] == 200)
        wait_replicated(nodes)
    load.terminate()  # it waits for pending messages
    out, _ = load.communicate(timeout=3 * DEADLINE)
    r = json.loads(out[out.index("{"):])
    assert r["ok"] and r["lost"] == 0 and r["duplicate"] == 0 and r["sessions_lost"] == 0, r
    assert r["acknowledged"] == r["published"], r


@slow("takes about 10 s")
def test_balancer_rules_apply_to_all_nodes_and_persist(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    head = {"store_name": "inbox.store", "balancer_factory_class": "ReplicaCntBalancer"}

    def rules(n):
        return api_get(n.api, "/store/balancer/rules", **head)

    until(lambda: rules(nodes[0])["votersPerRange"] == 3)
    for body, why in ((b'{"votersPerRange":4}', "odd"), (b'{"votersPerRange":0}', "1 to 15"),
                      (b'{"voters":3}', "no rule")):
        status, text = admin_request(nodes[0], "PUT", "/store/balancer/rules", body=body, **head)
        assert status == 409 and why in text, (status, text)
    assert admin_request(nodes[0], "PUT", "/store/balancer/rules", body=b"{", **head)[0] == 400
    assert admin_request(nodes[0], "PUT", "/store/balancer/rules", body=b"{}", store_name="inbox.store",
                         balancer_factory_class="NoSuchBalancer")[0] == 404
    assert admin_request(nodes[0], "PUT", "/store/balancer/enable", store_name="nothing", balancer_factory_class="x")[0] == 404
    status, text = admin_request(nodes[0], "PUT", "/store/balancer/disable", store_name="inbox.store",
                                 balancer_factory_class="RangeBootstrapBalancer")
    assert status == 409 and "cannot be disabled" in text
    for switch, code in (("enable", 200), ("disable", 409)):
        for name in ("RedundantEpochRemovalBalancer", "RedundantRangeRemovalBalancer"):
            status, text = admin_request(nodes[0], "PUT", "/store/balancer/" + switch, store_name="inbox.store",
                                         balancer_factory_class=name)
            assert status == code, (status, text)
    status, text = admin_request(nodes[0], "PUT", "/store/balancer/enable", store_name="dist.worker",
                                 balancer_factory_class="RecoveryBalancer")
    assert status == 200 and "deprecated" in text and "bilrostctl store recover" in text, (status, text)
    assert log_count(nodes[0], "RecoveryBalancer is deprecated") == 1
    assert admin_request(nodes[0], "PUT", "/store/balancer/rules", body=b'{"learnersPerRange":0}', **head)[0] == 200
    assert admin_request(nodes[1], "PUT", "/store/balancer/disable", store_name="dist.worker",
                         balancer_factory_class="org.apache.bifromq.RangeLeaderBalancerFactory")[0] == 200
    assert admin_request(nodes[0], "PUT", "/store/balancer/rules", body=b'{"votersPerRange":1}', **head)[0] == 200
    until(lambda: all(rules(n)["votersPerRange"] == 1 for n in nodes))
    until(lambda: all("RangeLeaderBalancer\":{\"disable\":true" in admin_request(n, "GET", "/store/balancer", store_name="dist.worker")[1]
                      for n in nodes))
    voters = lambda n: {len(r["clusterConfig"]["voters"]) for r in ranges_of(n, "inbox.store")}
    until(lambda: voters(nodes[2]) == {1})  # the rules are applied
    for n in nodes:
        assert n.terminate(CLUSTER_TIMEOUT) == 0
    for n in nodes:
        n.launch()
    for n in nodes:
        n.wait()
    until(lambda: all(rules(n)["votersPerRange"] == 1 for n in nodes))
    assert admin_request(nodes[2], "DELETE", "/store/balancer/rules", **head)[0] == 200
    until(lambda: all(rules(n)["votersPerRange"] == 3 for n in nodes))
    until(lambda: voters(nodes[0]) == {3})


@slow("takes about 60 s")
def test_dead_node_is_replaced_after_the_grace_period(w):
    """A fourth node could take over at once. A restart within the grace period moves no data."""
    nodes = ready_cluster(w, 4)

    def voters():
        return live_voters(nodes[0])

    def state(uuid):
        return next(m["state"] for m in api_get(nodes[0].api, "/cluster")["nodes"] if m["id"] == uuid)

    def snapshots_sent():
        return {n["id"]: n["stores"]["snapshotsReceived"] for n in api_get(nodes[0].api, "/status")["nodes"]}

    before, count = retry(lambda: even_voters(nodes[0])), retry(snapshots_sent)
    dead = next(n for n in nodes[1:] if api_get(n.api, "/cluster")["local"] in before[0])
    uuid = api_get(dead.api, "/cluster")["local"]
    p = connected(nodes[0])
    dead.kill()
    until(lambda: state(uuid) == "dead")
    retry(lambda: assert_equal(p.publish("while/away", "x", 1, retain=True) in (0, 0x10), True), CLUSTER_TIMEOUT)
    dead.start()
    until(lambda: state(uuid) == "alive")
    assert retry(voters, CLUSTER_TIMEOUT) == before
    retry(lambda: assert_equal(snapshots_sent(), dict(count, **{uuid: 0})))  # a new process starts counting at 0
    for s in STORES:
        assert admin_request(nodes[0], "PUT", "/store/balancer/rules", body=b'{"deadSeconds":1}', store_name=s,
                             balancer_factory_class="ReplicaCntBalancer") == (200, "OK")
    dead.kill()
    until(lambda: not any(uuid in v for v in retry(voters, CLUSTER_TIMEOUT)))


def test_leaders_of_many_ranges_are_balanced(w):
    """Without balancing, the leader of a range leads all ranges that are split from it."""
    nodes, count = ready_cluster(w, 3), 60
    wait_replicated(nodes)
    store = {"store_name": "retain.store"}
    leader = dict(store, balancer_factory_class="RangeLeaderBalancer")
    ranges = lambda: api_get(nodes[0].api, "/store/ranges", **store)

    def leads():
        got = [r.get("leader") for r in ranges()]
        return sorted(got.count(x) for x in set(got))

    def is_split(key):  # a request that failed may have taken effect
        return (admin_request(nodes[0], "PUT", "/store/range/split", range_id=first, key=key, **store) == (200, "OK")
                or key in [r["boundary"]["startKey"] for r in ranges()])

    def has_one_leader():  # undoes the elections of a busy machine
        leaders = {r["id"]: r["leader"] for r in ranges()}
        most = statistics.mode(leaders.values())
        for range_id in [k for k, v in leaders.items() if v != most]:
            admin_request(nodes[0], "PUT", "/store/range/transfer", range_id=range_id, node_id=most, **store)
        return leads() == [count]

    assert admin_request(nodes[0], "PUT", "/store/balancer/disable", **leader)[0] == 200
    until(lambda: all(api_get(n.api, "/store/balancer/rules", **leader)["disable"] for n in nodes))
    first = ranges()[0]["id"]
    for i in range(count - 1, 0, -1):  # the first one keeps its id
        until(lambda: is_split("%04x" % (i << 8)))
    until(has_one_leader)
    begun = time.monotonic()
    assert admin_request(nodes[0], "PUT", "/store/balancer/enable", **leader)[0] == 200
    until(lambda: leads() == [count // 3] * 3)
    w.note("leaders of %d ranges are even after %.1f s" % (count, time.monotonic() - begun))


def test_balancers_are_configurable(w):
    """Only the named balancers run. A deprecated name is accepted with a warning. Settings at run time take precedence."""
    n = w.node(data=True, config='balancers = ["ReplicaCntBalancer", "org.apache.bifromq.RecoveryBalancerFactory"];\n'
               'clusterConfig : { enable = true; env = "named"; host = "127.0.0.1"; port = %d; };\n'
               'rpcConfig : { host = "127.0.0.1"; port = %d; };\n' % (free_port(), free_port()))
    n.api = with_api(n)
    n.start()
    assert log_count(n, "RecoveryBalancer is deprecated and does nothing. If a range has lost its majority, use") == 1
    store = {"store_name": "inbox.store"}

    def disabled_balancers():
        return [k for k, v in api_get(n.api, "/store/balancer", **store).items() if v["disable"]]

    rest = ["UnreachableReplicaRemovalBalancer", "RangeLeaderBalancer", "RangeSplitBalancer", "RangeMergeBalancer"]
    assert retry(disabled_balancers) == rest
    until(lambda: api_get(n.api, "/status")["alarms"] == [])
    assert admin_request(n, "PUT", "/store/balancer/enable", balancer_factory_class=rest[1], **store) == (200, "OK")
    until(lambda: disabled_balancers() == rest[:1] + rest[2:])


def test_hot_filter_gets_its_own_range(w):
    n = ready_cluster(w, 1)[0]
    head = {"store_name": "dist.worker", "balancer_factory_class": "RangeSplitBalancer"}
    for i in range(30):
        c = Client(n.port, 5)
        c.connect("sub%d" % i, clean=False, p=[(0x11, 3600)])
        assert list(c.subscribe(("crowd/+", 1), ("own/%d" % i, 1))) == [1, 1]
        c.disconnect()
    bounds = lambda: [(r["boundary"]["startKey"], r["boundary"]["endKey"]) for r in
                      api_get(n.api, "/store/ranges", store_name="dist.worker")]
    until(lambda: len(bounds()) == 1)
    assert admin_request(n, "PUT", "/store/balancer/rules", body=b'{"maxFanoutPerRange":20}', **head)[0] == 200
    assert n.terminate(CLUSTER_TIMEOUT) == 0
    n.launch()  # the rule applies when it becomes leader
    n.wait()
    until(lambda: len(bounds()) == 3)  # the bucket of the filter, and the keys before and after it
    p = Client(n.port, 5)
    p.connect("p")
    assert p.publish("crowd/x", "all", 1) == 0 and p.publish("own/7", "one", 1) == 0
    for i in range(30):
        c = Client(n.port, 5)
        c.connect("sub%d" % i, clean=False, p=[(0x11, 3600)])
        assert c.expect(PUBLISH).topic == "crowd/x"
        assert i != 7 or c.expect(PUBLISH).topic == "own/7"
    assert len(bounds()) == 3


def test_drain_and_undrain_a_node(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    uuid = api_get(nodes[0].api, "/cluster")["local"]
    c = connected(nodes[0], "moves", clean=False, p=[(0x11, 300)])
    assert admin_request(nodes[1], "PUT", "/drain", node_id="00000000-0000-0000-0000-000000000001")[0] == 404
    until(lambda: "fewer than 3 nodes" in admin_request(nodes[1], "PUT", "/drain", node_id=uuid, remove="true")[1])
    assert admin_request(nodes[1], "PUT", "/drain", node_id=uuid) == (200, "OK")  # requested on another node
    p = disconnect_packet(c)
    assert p is not None and p.reason == 0x9C and p.prop(0x1C) in ["127.0.0.1:%d" % n.port for n in nodes[1:]]
    assert refuses_connections(nodes[0].port)

    def left():
        return api_get(nodes[2].api, "/drain")

    until(lambda: [n.get("left", {}).get(k) for n in left() for k in ("leaders", "clients")] == [0, 0])
    assert left()[0]["node"] == uuid and left()[0]["left"]["replicas"] > 0
    assert admin_request(nodes[0], "GET", "/readyz")[0] == 503
    assert admin_request(nodes[0], "GET", "/readyz?draining_is_404=true")[0] == 404
    assert admin_request(nodes[1], "GET", "/readyz?draining_is_404=true")[0] == 200
    nodes[0].terminate(CLUSTER_TIMEOUT)
    nodes[0].start()  # it is still out of service
    until(lambda: "out of service" in admin_request(nodes[0], "GET", "/readyz")[1])
    assert admin_request(nodes[0], "DELETE", "/drain") == (200, "OK")
    until(lambda: admin_request(nodes[0], "GET", "/readyz")[0] == 200)
    back = retry(lambda: connected(nodes[0], "moves", clean=False, p=[(0x11, 300)]), within=RECOVERY_TIMEOUT)
    back.disconnect()
    until(lambda: left() == [])  # requested on another node: gossip distributes it


def start_with_socket(n, sock):
    """Starts the node with socket activation, like systemd: descriptor 3 is named mqtt."""
    n.port = sock.getsockname()[1]
    n.process = subprocess.Popen(
        ["bash", "-c", 'exec 3<&%d; LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES=mqtt exec "$0" "$@"' % sock.fileno(), n.args.broker,
         "--config", n.conf], stdout=n.log_writer, stderr=n.log_writer, pass_fds=[sock.fileno()], start_new_session=True)


def test_restart_with_socket_activation_refuses_no_client(w):
    """Clients that connect while the old process ends, or before the new one has its ranges, wait and are served."""
    n = w.node(data=True, listeners='{ kind = "systemd"; address = "mqtt"; auth = "anonymous"; }',
               config='clusterConfig : { enable = true; env = "handed"; host = "127.0.0.1"; port = %d; };\n'
               'rpcConfig : { host = "127.0.0.1"; port = %d; };\n' % (free_port(), free_port()))
    sock = socket.create_server(("127.0.0.1", 0), backlog=1024)
    start_with_socket(n, sock)
    over, answers = threading.Event(), []

    def connect_client(k):
        i = 0
        while not over.is_set():
            c, i = Client(n.port, (4, 5)[k % 2]), i + 1
            try:
                c.connect("k%d-%d" % (k, i % 5), clean=i % 2 == 0, p=[(0x11, 60)] if k % 2 else (), ok=False)
                answers.append(c.expect(CONNACK).reason)
                c.publish("t/%d" % k, "x", 1)
                c.disconnect()
            except (Closed, OSError, AssertionError):
                pass  # disconnected after CONNACK: it connects again
            c.s.close()
    threads = [threading.Thread(target=connect_client, args=(k,)) for k in range(6)]
    for t in threads:
        t.start()
    try:
        for _ in range(2):
            count = len(answers)
            until(lambda: len(answers) > count + 40)
            n.process.terminate()
            assert n.process.wait(CLUSTER_TIMEOUT) == 0
            start_with_socket(n, sock)
        count = len(answers)
        until(lambda: len(answers) > count + 40)
    finally:
        over.set()
        for t in threads:
            t.join()
        sock.close()
    assert set(answers) == {0}, {a: answers.count(a) for a in set(answers)}


def test_server_reference_omits_closed_listeners(w):
    nodes = ready_cluster(w, 2)
    retry(lambda: command(w, nodes[0], "tenant", "set", "default", "RefuseConnectWhenUnavailable=true"))
    uuid = api_get(nodes[0].api, "/cluster")["local"]
    more = [n.add_listener("tcp", 'name = "second";') for n in nodes]

    def refused_by(port):
        c = Client(port, 5)
        c.connect("late", ok=False)
        p = c.expect(CONNACK)
        c.s.close()
        return p.reason, p.prop(0x1C)
    for n, port in zip(nodes, more):
        n.process.send_signal(signal.SIGHUP)
        until(lambda: socket.socket().connect_ex(("127.0.0.1", port)) == 0)
    until(lambda: admin_request(nodes[1], "PUT", "/drain", node_id=uuid) == (200, "OK"))
    until(lambda: refused_by(more[0]) == (0x9C, "127.0.0.1:%d" % more[1]))
    nodes[1].edit('{ kind = "tcp"; address = "127.0.0.1:%d"; auth = "anonymous"; name = "second"; }, ' % more[1], "")
    nodes[1].process.send_signal(signal.SIGHUP)
    until(lambda: refused_by(more[0]) == (0x88, None))  # there is no other node
    until(lambda: refused_by(nodes[0].port) == (0x9C, "127.0.0.1:%d" % nodes[1].port))  # not while it is suspect
