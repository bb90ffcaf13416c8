"""`make bench-connect`: prints how fast connectors pass on messages of 256 bytes with QoS 1.  SPDX-License-Identifier: Apache-2.0

Three nodes, the target and the publishers share the machine. "backlog": the messages are queued, and the nodes idle, before the connector starts.
"live": from the first publish to the last confirmation, with publishers that send as fast as they can. "paced": the same with PACE per second."""
import concurrent.futures
import os
import pathlib
import signal
import struct
import time

from clients import connected_to
from clusters import ready_cluster, wait_replicated
from connectors import Host, command, queue_info, wait_state
from mqtt import text, varint
from real_kafka import RealKafka
from targets import Mosquitto, Postgres, Webhook
from waiting import until

ONLY_WHEN_NAMED = True
PACE = 31_000
COUNT, PUBLISHERS, WINDOW, SIZE = 180_000, 6, 100, 256


def skip_bytes(c, count):
    while count > 0:
        count -= len(got := c.s.recv(min(count, 1 << 20)))
        assert got


def pour(brokers, per_second=float("inf")):
    """Each publisher has one or two windows in flight."""
    def publish(i):
        c = connected_to(brokers[i % len(brokers)].port)
        bodies = [text("load/%d/%02d" % (i, k % 50)) + struct.pack(">H", k + 1) + os.urandom(SIZE // 2).hex().encode()
                  for k in range(2 * WINDOW)]
        windows = [b"".join(b"\x32" + varint(len(b)) + b for b in bodies[at:at + WINDOW]) for at in (0, WINDOW)]
        for turn in range(COUNT // PUBLISHERS // WINDOW):
            time.sleep(max(0, began + turn * WINDOW * PUBLISHERS / per_second - time.monotonic()))
            c.raw(windows[turn % 2])
            skip_bytes(c, 4 * WINDOW * (turn > 0))
        skip_bytes(c, 4 * WINDOW)
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(PUBLISHERS) as pool:
        list(pool.map(publish, range(PUBLISHERS)))


def cpu_seconds(processes):
    total = 0
    for p in processes:
        with open("/proc/%d/stat" % p.pid) as f:
            total += sum(map(int, f.read().rpartition(")")[2].split()[11:13]))
    return total / os.sysconf("SC_CLK_TCK")


def settle(nodes):
    """Waits until the nodes have compacted what the last step wrote."""
    processes, before = [n.process for n in nodes], -1
    while (now := cpu_seconds(processes)) - before > 0.2:
        before = now
        time.sleep(1)


def cluster_with(w, *keys):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    command(w, nodes[0], "connector", "add", "out", *keys)
    hosts = [Host(w, n, name) for name, n in zip("abc", nodes)]
    wait_state(nodes[0], "out", "running")
    return nodes, hosts


def report(w, name, action, nodes, hosts, *targets):
    groups = [[x.process for x in group] for group in (hosts, nodes, targets)]
    before, began = [cpu_seconds(g) for g in groups], time.monotonic()
    action()
    rate = COUNT / (time.monotonic() - began)
    own, brokers, far = ((cpu_seconds(g) - old) / COUNT * 1e6 for g, old in zip(groups, before))
    line = "%-28s %6.0f msg/s; us per message: brokers %4.1f" % (name, rate, brokers) + ", target %4.1f" % far * len(targets)
    w.note(line + (", bilrost-connect %4.1f; %.0f MB" % (own, max(h.peak_bytes() for h in hosts) / 1e6) if hosts else ""))
    return rate


def sink_speed(w, target, *keys, label=None):
    def drain():
        while queue_info(nodes[0], "connector.out")["queued"] > 0:
            time.sleep(0.05)
    nodes, hosts = cluster_with(w, *target.keys, "filter=load/#", *keys)
    label = label or target.keys[0]
    report(w, label + ", paced", lambda: (pour(nodes, PACE), drain()), nodes, hosts)
    report(w, label + ", live", lambda: (pour(nodes), drain()), nodes, hosts)
    command(w, nodes[0], "connector", "set", "out", "disabled=true")
    until(lambda: queue_info(nodes[0], "connector.out")["members"] == 0)
    pour(nodes)
    settle(nodes)
    command(w, nodes[0], "connector", "set", "out", "disabled=false")
    until(lambda: queue_info(nodes[0], "connector.out")["members"] > 0)
    report(w, label + ", backlog", drain, nodes, hosts)
    assert queue_info(nodes[0], "connector.out")["lastSeq"] >= 3 * COUNT and queue_info(nodes[0], "dead")["queued"] == 0
    for x in hosts + nodes:
        x.kill()


def test_speed_of_http(w):
    sink_speed(w, Webhook(w))


def test_speed_of_kafka(w):
    kafka = RealKafka(w, is_tuned=True).create()
    for name, line in ("transactions", ""), ("none", "transactional.id="):
        properties = pathlib.Path(kafka.dir, name)
        properties.write_text(line)
        sink_speed(w, kafka, "propertiesFile=%s" % properties, label="kafka, " + name)


def test_speed_of_postgresql(w):
    sink_speed(w, db := Postgres(w))
    assert db.sql("SELECT count(*) FROM mqtt_messages") == "%d\n" % (3 * COUNT)


def bridge_speed(w, name, far, brokers, hosts):
    """A subscriber counts every 50th message at the other broker. The backlog builds up while that one is stopped."""
    def arrive(c, count):
        skip_bytes(c, count * (3 + 2 + len("load/0/49") + SIZE))

    def counter():
        c = connected_to(far.port)
        c.subscribe(("load/+/49", 0))
        return c
    c = counter()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        live = report(w, name + ", live", lambda: (pool.submit(pour, brokers), arrive(c, COUNT // 50)), brokers, hosts, far)
    far.stop()
    pour(brokers)
    settle(brokers)
    for p in (paused := [x.process for x in hosts or brokers]):
        p.send_signal(signal.SIGSTOP)
    far.start()
    c = counter()
    for p in paused:
        p.send_signal(signal.SIGCONT)
    arrive(c, 1)
    return live, report(w, name + ", backlog", lambda: arrive(c, COUNT // 50 - 1), brokers, hosts, far)


def test_speed_of_the_bridge(w):
    far = Mosquitto(w)
    peer = Mosquitto(w, "connection out", "address 127.0.0.1:%d" % far.port, "topic load/# out 1", "restart_timeout 1")
    until(lambda: "New bridge connected" in pathlib.Path(far.dir, "mosquitto.log").read_text())
    theirs = bridge_speed(w, "bridge of mosquitto", far, [peer], [])
    peer.stop()
    for protocol in ("3.1.1", "5"):
        nodes, hosts = cluster_with(w, *far.keys, "rule=load/#", "protocol=" + protocol)
        ours = bridge_speed(w, "bridge with " + protocol, far, nodes, hosts)
        w.note("ratio to mosquitto: live %.2f, backlog %.2f" % (ours[0] / theirs[0], ours[1] / theirs[1]))
        for x in hosts + nodes:
            x.kill()
