"""Clients that do not read, send incomplete packets or use too many resources, and their effect on other clients.
SPDX-License-Identifier: Apache-2.0"""
import os
import re
import signal
import socket
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from api import READ, api_request, metrics_node, with_api
from case_runner import has_speed_target, slow
from clients import connected_to, small_buffer_client, subscribed
from clusters import pause, wait_three_voters
from deadlines import DEADLINE, scaled
from logs import log_of
from mqtt import CONNACK, PUBACK, PUBLISH, SUBACK, SUBSCRIBE, Client, Closed, text
from names import topic, unique_id
from nodes import rss
from timing import report_speed
from waiting import CLUSTER_TIMEOUT, assert_equal, retry


@slow("takes about 10 s")
def test_memory_stays_within_its_budget_while_queues_drain(w):
    """A firmware update: all devices return at once, and read only after a while."""
    nodes = w.cluster(3, prepare=lambda n: n.edit("apiServerConfig", 'memory_max = "16M";\napiServerConfig'))
    wait_three_voters(nodes)
    t, count, body = topic("firmware"), 2, b"x" * 2000000
    ids = [unique_id() for _ in range(60)]
    for cid in ids:
        retry(lambda: subscribed(nodes[0], t, 1, cid, clean=False, p=[(0x11, 300)])).disconnect(wait=True)
    p = connected_to(nodes[0].port)
    for i in range(count):
        assert p.publish(t, b"%d" % i + body, 1) == 0
    before = [rss(n, "VmHWM") for n in nodes]
    devices = [Client(nodes[1].port) for _ in ids]
    for c, cid in zip(devices, ids):
        c.connect(cid, clean=False, ok=False)
    time.sleep(0.5)

    def read(c):
        assert c.expect(CONNACK).reason == 0
        return all(c.expect(PUBLISH).payload == b"%d" % i + body for i in range(count))
    with ThreadPoolExecutor(len(devices)) as pool:
        assert all(pool.map(read, devices))
    growth = [(rss(n, "VmHWM") - b) >> 20 for n, b in zip(nodes, before)]
    assert "/san-" in w.args.broker or max(growth) < 64, growth  # a sanitizer keeps freed memory


def test_subscriber_gets_its_queue_after_a_stall(w):
    """After a stall of any length the queue is delivered, also if no new message arrives."""
    n = w.node(config="tenants : { default : { SessionInboxSize = 65535; }; };\n").start()
    for size in (300, 3000, 30000, 300000 // 2):
        for q in (0, 1):
            t = topic("again")
            s, p = small_buffer_client(n.port), connected_to(n.port)
            s.connect()
            s.subscribe((t, q))
            count = max(40, 4000000 // size)
            for i in range(count):
                p.publish(t, b"%08d" % i + b"x" * size, q, wait=False)
            p.nothing() if q == 0 else None
            for i in range(count):
                m = s.expect(PUBLISH)
                assert int(m.payload[:8]) == i, "message %d instead of %d of %d bytes" % (int(m.payload[:8]), i, size)


@has_speed_target
def test_memory_stays_within_its_budget(w):
    """Clients that subscribe with QoS 0 and never read. First publishers are paused, and then the longest queue is
    dropped. Each step is counted, the others go on, and the process stays near its budget."""
    budget = 32 << 20
    n, metric = metrics_node(w, "memory_max = %d;\ntenants : { default : { SessionInboxSize = 65535; }; };\n" % budget)
    t, body = topic("mem"), b"x" * 20000
    before = rss(n)
    stalled = [small_buffer_client(n.port) for _ in range(12)]
    for k, c in enumerate(stalled):
        c.connect()
        c.subscribe((t + "/stalled/%d" % k, 0))
    alive, p = connected_to(n.port), connected_to(n.port)
    alive.subscribe((t + "/alive", 1))
    worst = 0.0
    for i in range(300):
        for k in range(16):  # different payloads, because equal ones would share their memory
            p.publish(t + "/stalled/%d" % (k % len(stalled)), b"%d %d" % (i, k) + body, 0)
        if i % 20 == 0:
            began = time.monotonic()
            connected_now = connected_to(n.port)
            connected_now.publish(t + "/alive", "%d" % i, 1)
            assert alive.message()[1] == "%d" % i
            worst = max(worst, time.monotonic() - began)
            connected_now.disconnect()
        p.nothing()
        assert "/san-" in w.args.broker or rss(n) - before < 2 * budget  # a sanitizer keeps freed memory
    report_speed("the longest wait of other clients", worst, 5)
    assert metric("mqtt_memory_slowed_count_total") > 0
    assert metric("mqtt_memory_shed_count_total") > 0
    assert metric("mqtt_drop_resource_count_total") > 0
    assert 0 < metric("mqtt_session_mem_gauge") <= budget
    for c in stalled:
        c.drop()
    retry(lambda: assert_equal(metric("mqtt_session_mem_gauge") < len(body), True))  # the route cache remains
    p.publish(t + "/alive", "after", 1)
    assert alive.message()[1] == "after"


@slow("needs much processor time")
def test_publishers_wait_while_the_cluster_cannot_store(w):
    """Many clients flood a node while it cannot store anything. It uses little memory, all clients wait, and no message
    is lost."""
    count, size, clients = 60, 30000, {1: 24, 0: 12}  # by QoS; 65 MB in total
    nodes = w.cluster(3, prepare=lambda n: setattr(n, "api", with_api(n)))
    n, t = nodes[0], topic("slow")

    def metric(name):
        lines = api_request(n.api, "GET", "/metrics", READ)[1].split("\n")
        return sum(float(line.split()[-1]) for line in lines if line.startswith(name + "{"))
    wait_three_voters(nodes)
    for q, many in clients.items():
        for i in range(many):
            subscribed(n, "%s/%d/%d" % (t, q, i), 1, "slow-%d-%d" % (q, i), clean=False, p=[(0x11, 600)]).disconnect()
    publishers = [(q, i, connected_to(n.port)) for q, many in clients.items() for i in range(many)]

    def flood(q, i, c):
        c.s.settimeout(CLUSTER_TIMEOUT)
        paused.wait()
        for k in range(count):
            c.publish("%s/%d/%d" % (t, q, i), b"%03d" % k + b"x" * size, q, wait=False)
    # The pause must be shorter than the timeout of the stores, so the threads start before it.
    paused, threads = threading.Event(), [threading.Thread(target=flood, args=p, daemon=True) for p in publishers]
    for x in threads:
        x.start()
    before = rss(n)
    pause(nodes[1:])
    try:
        paused.set()
        end = time.monotonic() + DEADLINE
        while metric("mqtt_read_paused_count_total") < len(publishers):
            assert time.monotonic() < end, "publishers are still read"
            time.sleep(0.02)
        grown = rss(n) - before
    finally:
        for other in nodes[1:]:
            other.process.send_signal(signal.SIGCONT)
    w.note("memory grew by %d KB" % (grown >> 10))
    assert "/san-" in w.args.broker or grown < 100 << 20, grown
    for x in threads:  # a PINGREQ must not be sent in the middle of a PUBLISH
        x.join()
    for q, _, c in publishers:
        for _ in range(count if q else 0):
            c.expect(PUBACK, CLUSTER_TIMEOUT)
        c.nothing()  # QoS 0 has been read as well
    assert metric("mqtt_drop_overflow_count_total") + metric("mqtt_drop_link_count_total") == 0
    for q, many in clients.items():
        for i in range(many):
            s = retry(lambda: connected_to(n.port, 5, cid="slow-%d-%d" % (q, i), clean=False))
            assert [int(s.message(CLUSTER_TIMEOUT)[1][:3]) for _ in range(count)] == list(range(count)), (q, i)
            s.disconnect()


def test_short_memory_drops_no_acknowledged_message(w):
    """QoS 1 messages for a client that does not acknowledge stay while they slow the publishers. New clients get in."""
    n, metric = metrics_node(w, "memory_max = 4400000;\ntenants : { default : { SessionInboxSize = 65535; }; };\n")
    t, s, p = topic("full"), Client(n.port, 5), connected_to(n.port)
    s.acks = False
    s.connect(p=[(0x21, 1)])
    s.subscribe((t, 1))
    for i in range(46):
        p.publish(t, b"%02d" % i + b"y" * 80000, 1, wait=False)
    retry(lambda: assert_equal(metric("mqtt_session_mem_gauge") > 3500000, True))
    assert is_admitted(n.port)
    p.publish(t, "46", 1, wait=False)  # the other messages may have been read before memory was low
    retry(lambda: assert_equal(metric("mqtt_memory_slowed_count_total") > 0, True))
    s.acks = True
    count, end = 0, time.monotonic() + CLUSTER_TIMEOUT
    while (m := s.recv(0.5)) or count < 47:
        assert time.monotonic() < end, count
        if m:  # one after the other: Receive Maximum is 1
            count += m.kind == PUBLISH
            s.send(PUBACK, 0, m.pid.to_bytes(2, "big"))
    assert count == 47
    connected_to(n.port, cid="late").disconnect()


def test_slow_subscriber_does_not_delay_others(w):
    """One subscriber acknowledges nothing. Others get the same and other messages of the same publisher, which never
    waits."""
    n, metric = metrics_node(w, "")
    t, p = topic("behind"), connected_to(n.port)
    others, late = connected_to(n.port), connected_to(n.port, 5)
    late.acks = False
    late.subscribe((t + "/both", 1), (t + "/late", 1))
    others.subscribe((t + "/both", 1), (t + "/others", 1))
    for reported, heard in (("/both", "/both"), ("/late", None), ("/others", "/others")):
        end = time.monotonic() + 2 * CLUSTER_TIMEOUT
        for i in range(3000):  # more than its window holds
            p.publish(t + reported, str(i), 1)
            if heard:
                assert others.message() == (t + heard, str(i))
            elif i % 10 == 0:
                p.publish(t + "/others", str(i), 1)
                assert others.message() == (t + "/others", str(i))
            assert time.monotonic() < end, "%s: only %d" % (reported, i)
    assert metric("mqtt_drop_overflow_count_total") == 0 and metric("mqtt_read_paused_count_total") == 0


def test_publisher_waits_for_its_only_receiver(w):
    """Many more messages than its queue holds, sent at once: none is dropped."""
    t, p, s = topic("wait"), connected_to(w.port), Client(w.port, 5)
    s.connect(p=[(0x21, 20)])
    s.subscribe((t, 1))
    for i in range(5000):
        p.publish(t, str(i), 1, wait=False)
    for i in range(5000):
        assert s.message() == (t, str(i))


@slow("needs much processor time")
def test_retained_messages_wait_for_a_slow_subscriber(w):
    """Many more messages than any queue holds, for a client that does not read at first: none is missing, and few are
    queued."""
    n, metric = metrics_node(w, "tenants : { default : { SessionInboxSize = 50; }; };\n")
    t, p, count = topic("many"), connected_to(n.port), 3000
    for i in range(count):
        p.publish("%s/%d" % (t, i), "x" * 2000, 1, retain=True)
    for qos, is_kept in ((0, False), (1, False), (1, True), (0, True)):
        s = small_buffer_client(n.port)
        s.connect(unique_id(), clean=not is_kept)
        s.send(SUBSCRIBE, 2, b"\0\1" + text(t + "/#") + bytes([qos]))
        end, held = time.monotonic() + DEADLINE, -1
        while (now := metric("mqtt_retain_matched_bytes_count")) != held:  # until no more data is read
            assert time.monotonic() < end
            held = now
            p.nothing()
        assert metric("mqtt_session_mem_gauge") < 3000000
        s.expect(SUBACK)
        got = {s.message()[0] for _ in range(count)}
        assert len(got) == count, (qos, is_kept, len(got))
        s.disconnect()


def is_admitted(port):
    try:
        connected_to(port).disconnect()
        return True
    except (AssertionError, Closed, OSError):  # a CONNACK that refuses, or a close
        return False


def refusal(port, version, cid):
    c = Client(port, version)
    c.connect(cid, ok=False)
    return c.expect(CONNACK).reason


def test_refused_connections_get_a_reason(w):
    """A CONNACK for each connection limit. Connections without CONNECT do not block other clients."""
    n, _ = metrics_node(w, "tenants : { small : { maxConnections = 1; }; slow : { maxConnPerSec = 1; }; };\n", prepare=lambda n: setattr(
        n, "ports", [n.add_listener("tcp", more) for more in ("maxConnections = 1;", 'tenant = "small";', 'tenant = "slow";')]))
    for port, reason, why in zip(n.ports, (0x97, 0x97, 0x9F), ("too many connections here", "too many connections", "too many connections a second")):
        began, admitted = time.monotonic(), 0
        first = connected_to(port, 5)
        for version, want in ((5, reason), (4, 3), (3, 3)):
            while (got := refusal(port, version, "late%d" % version)) == 0 and reason == 0x9F:
                admitted += 1
                assert admitted <= time.monotonic() - began  # the rate allows one more for each second
            assert got == want, why
        assert re.search(r"RESOURCE_THROTTLED: .*%s tenant=\w+ client_id=late5 " % why, log_of(n)), why
        first.disconnect()
    for port in n.ports[:2]:
        silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(300)]
        retry(lambda: connected_to(port)).disconnect()
        for s in silent:
            s.close()


@has_speed_target
def test_full_tenant_does_not_affect_others(w):
    """Clients of the tenant wait and are refused, clients of other tenants are not."""
    n, metric = metrics_node(w, "tenants : { small : { maxMemory = 4000000; SessionInboxSize = 65535; }; };\n",
                             prepare=lambda n: setattr(n, "small", n.add_listener("tcp", 'tenant = "small";')))
    t, s, p = topic("small"), Client(n.small, 5), connected_to(n.small, 5)
    s.acks = False
    s.connect(p=[(0x21, 1)])
    s.subscribe((t, 1))

    def fill():
        for _ in range(60):
            p.publish(t, os.urandom(80000), 1, wait=False)

    # A send of the slowed publisher can block until the subscriber has been disconnected, and the tenant has room again.
    filler = threading.Thread(target=fill)
    filler.start()
    retry(lambda: assert_equal(is_admitted(n.small), False))
    assert is_admitted(n.port) and metric("mqtt_memory_refused_count_total") > 0
    other = connected_to(n.port, 5)
    other.subscribe((t, 1))
    times = []
    for i in range(50):
        began = time.monotonic()
        other.publish(t, b"x" * 80000, 1)
        other.message()
        times.append(time.monotonic() - began)
    report_speed("a message of another tenant", statistics.median(times), 0.06)  # a publisher of the full tenant waits 100 ms after each message
    s.disconnect()
    filler.join()


def test_reload_changes_global_limits(w):
    """connection_max, memory_max, maxOutBufferBytes, and maxConnections of a tenant."""
    server = "mqttServiceConfig : { server : { maxOutBufferBytes = %d; }; };\n"
    n, metric = metrics_node(w, "connection_max = 0;\nmemory_max = 0;\n" + server % (1 << 20) +
                             "tenants : { default : { maxConnections = 0; SessionInboxSize = 1; }; };\n")
    here = connected_to(n.port, 5)
    for key in ("connection_max", "maxConnections"):
        n.edit(key + " = 0;", key + " = 1;")
        n.reload()
        assert not is_admitted(n.port), key
        n.edit(key + " = 1;", key + " = 0;")
        n.reload()
        assert is_admitted(n.port), key
    n.edit("memory_max = 0;", "memory_max = 12345678;")
    n.reload()
    assert '"memoryMaxBytes":12345678' in api_request(n.api, "GET", "/status", READ)[1]

    def waiting():
        """The bytes for a client that does not read, with a queue of one message."""
        t, s = topic("out"), small_buffer_client(n.port)
        s.connect()
        s.subscribe((t, 0))
        held, dropped = 0, metric("mqtt_drop_overflow_count_total") + 50
        while metric("mqtt_drop_overflow_count_total") < dropped:
            for _ in range(10):
                here.publish(t, os.urandom(20000), 0)
            here.nothing()
            held = max(held, metric("mqtt_session_mem_gauge"))
        held = max(held, metric("mqtt_session_mem_gauge"))
        s.drop()
        retry(lambda: assert_equal(metric("mqtt_session_mem_gauge") < 20000, True))  # the route cache remains
        return held
    much = waiting()
    n.edit(server % (1 << 20), server % (1 << 16))
    n.reload()
    little = waiting()
    assert little < 200000 < 1000000 < much, (little, much)


def test_file_descriptors_are_reserved_for_the_node(w):
    """Idle connections use descriptors. The node keeps enough for its own files and its admin API."""
    n, metric = metrics_node(w, "", prepare=lambda n: n.wrapper.extend(["prlimit", "--nofile=200"]), data=True)
    keeper, t = Client(n.port, 5), topic("files")
    keeper.connect(unique_id(), clean=False, p=[(0x11, 600)])
    keeper.subscribe((t, 1))
    keeper.disconnect()
    p = connected_to(n.port)
    idle = [socket.create_connection(("127.0.0.1", n.port), timeout=DEADLINE) for _ in range(300)]
    retry(lambda: assert_equal(metric("mqtt_connect_refused_count_total") >= 100, True))
    for _ in range(30):  # new files of the log and of the rows
        for _ in range(20):
            p.publish(t, b"x" * 200000, 1, wait=False)
        for _ in range(20):
            p.expect(PUBACK)
    for s in idle:
        s.close()
    retry(lambda: assert_equal(metric("bilrost_connections") <= 1, True))
    connected_to(n.port).disconnect()


def test_incomplete_connects_time_out(w):
    """Slowloris: many connections that send no complete packet, or one byte at a time, end after connTimeoutSec."""
    n = w.node(config="mqttServiceConfig : { server : { connTimeoutSec = 2; }; };\n").start()
    packet = b"\x10\x0e\x00\x04MQTT\x04\x02\x00\x3c\x00\x02ab"
    slow = [socket.create_connection(("127.0.0.1", n.port), timeout=DEADLINE) for _ in range(300)]
    began = time.monotonic()
    for i, s in enumerate(slow):
        s.sendall(packet[:i % len(packet)])
    drip, at = socket.create_connection(("127.0.0.1", n.port), timeout=DEADLINE), 0
    is_open = True
    while is_open:
        connected_to(n.port).disconnect()
        assert time.monotonic() - began < scaled(15)  # the default is 20 s
        try:
            if at < len(packet) - 1:
                drip.sendall(packet[at:at + 1])
                at += 1
            drip.settimeout(0.3)
            is_open = drip.recv(1) != b""
        except socket.timeout:
            pass
        except OSError:
            is_open = False
    assert time.monotonic() - began > 1
    for s in slow:
        s.settimeout(scaled(15))
        try:
            assert s.recv(16) == b""
        except ConnectionResetError:
            pass
        s.close()


def test_retained_messages_of_many_filters_fit_into_a_small_queue(w):
    """One SUBSCRIBE of a persistent session with 100 filters, each with 10 retained messages: none is missing, although
    the queue holds 50."""
    n, _ = metrics_node(w, "tenants : { default : { SessionInboxSize = 50; }; };\n")
    t, p, filters, each = topic("filters"), connected_to(n.port), 100, 10
    for i in range(filters * each):
        p.publish("%s/%d/%d" % (t, i % filters, i), "x" * 2000, 1, retain=True)
    s = small_buffer_client(n.port)
    s.connect(unique_id(), clean=False)
    s.subscribe(*(("%s/%d/#" % (t, i), 1) for i in range(filters)))
    assert len({s.message()[0] for _ in range(filters * each)}) == filters * each


def test_messages_that_are_not_sent_leave_the_queue(w):
    """Messages that are larger than the client accepts do not fill the queue of its session."""
    n, _ = metrics_node(w, "tenants : { default : { SessionInboxSize = 50; }; };\n")
    t, p, s = topic("large"), connected_to(n.port), Client(n.port, 5)
    s.connect(unique_id(), clean=False, p=[(0x11, 600), (0x27, 1000)])
    s.subscribe((t, 1))
    for i in range(200):
        p.publish(t, "x" * 2000, 1)
        s.nothing()  # the event loop of the subscriber keeps up
    p.publish(t, "small", 1)
    assert s.message() == (t, "small")
