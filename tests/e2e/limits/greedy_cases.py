"""One client or stranger that takes as much memory or time as it can. tests/greedy searches for further ones.
SPDX-License-Identifier: Apache-2.0"""
import collections
import concurrent.futures
import contextlib
import itertools
import os
import select
import signal
import socket
import threading
import time

from api import READ, api_get, api_request, metrics_node
from case_runner import slow
from clients import PERSISTENT, assert_delivered, connected_to, small_buffer_client
from clusters import pause, wait_three_voters
from fleets import store_fleet
from logs import log_of
from mqtt import CONNACK, PUBACK, PUBLISH, PUBREC, SUBACK, Client, text, varint
from names import topic
from nodes import rss
from waiting import CLUSTER_TIMEOUT, assert_equal, retry
from websocket_client import WebSocket, masked, websocket_upgrade

MIB = 1 << 20
SUBSCRIPTION_IDENTIFIER, SESSION_EXPIRY, WILL_DELAY, RECEIVE_MAXIMUM = 0x0B, 0x11, 0x18, 0x21
PING, CLOSE = 9, 8


def two_tenants(w, memory_max, greedy=""):
    """n.greedy is the port of the tenant `greedy` with these settings, and n.port that of another one."""
    config = 'memory_max = "%s";\ntenants : { greedy : { %s }; };\n' % (memory_max, greedy)
    return metrics_node(w, config, prepare=lambda n: setattr(n, "greedy", n.add_listener("tcp", 'tenant = "greedy";')))


@contextlib.contextmanager
def growth_below(w, n, mebibytes):
    before = rss(n, "VmHWM")
    yield
    grown = (rss(n, "VmHWM") - before) // MIB
    assert "/san-" in w.args.broker or grown < mebibytes, grown  # a sanitizer keeps freed memory


def pour(s, block, mebibytes):
    """Stops early if the node no longer reads."""
    s.settimeout(1)
    with contextlib.suppress(OSError):
        for _ in range(mebibytes * MIB // len(block)):
            s.sendall(block)


def assert_served(port):
    c, t = connected_to(port), topic("other")
    c.subscribe((t, 1))
    assert_delivered(c, t, c)
    c.disconnect()


def alarm_texts(n, identifier):
    return [a["what"] for a in api_get(n.api, "/status")["alarms"] if a["id"] == identifier]


def overlapping_filters(count):
    """All of them match the topics below the prefix that is returned with them."""
    levels = count.bit_length()
    filters = ["/".join("+" if number >> bit & 1 else "a" for bit in range(levels)) + "/+" for number in range(count)]
    return filters, "a/" * levels


# ---- strangers ----

def test_unread_pongs_take_no_memory(w):
    n, _ = metrics_node(w, "", prepare=lambda n: setattr(n, "ws", n.add_listener("ws")))
    s = small_buffer_client(n.ws).s
    websocket_upgrade(s)
    with growth_below(w, n, 20):
        pour(s, masked(PING, bytes(125)) * 8000, 64)

    s.sendall(masked(PING, b"the last one"))
    s.settimeout(CLUSTER_TIMEOUT)
    received = b""
    while not received.endswith(b"the last one"):
        received = received[-20:] + s.recv(1 << 16)


def test_close_frame_does_not_overtake_packets_that_wait(w):
    """The client sends all at once, so its PUBLISH waits for the login."""
    n, _ = metrics_node(w, "", prepare=lambda n: setattr(n, "ws", n.add_listener("ws")))
    t, s = topic("visit"), connected_to(n.port)
    s.subscribe((t, 0))
    connect, publish = text("MQTT") + b"\4\2\0\0" + text("visitor"), text(t) + b"reading"
    packets = b"\x10" + varint(len(connect)) + connect + b"\x30" + varint(len(publish)) + publish + b"\xe0\0"

    ws = WebSocket(n.ws)
    ws.s.sendall(masked(2, packets) + masked(CLOSE, b""))
    assert s.message() == (t, "reading")


def test_unfinished_connects_give_way(w):
    n, metric = metrics_node(w, 'memory_max = "32M";\n')
    early = Client(n.port)
    strangers = [socket.create_connection(("127.0.0.1", n.port)) for _ in range(100)]
    with growth_below(w, n, 32):
        for s in strangers:
            with contextlib.suppress(OSError):
                s.sendall(b"\x10" + varint(500000) + text("MQTT") + b"\5" + bytes(490000))
        retry(lambda: assert_equal(metric("mqtt_connect_refused_count_total") > 80, True))

    assert "too many connections without a login" in log_of(n)
    early.connect("early")  # it is the oldest, but small
    assert_served(n.port)


# ---- memory of a tenant ----

@slow("waits until the client has stalled for 5 s")
def test_client_that_does_not_read_its_answers_gives_way(w):
    n, metric = two_tenants(w, "128M", 'maxMemory = "8M";')
    neighbour, pinger = connected_to(n.greedy), small_buffer_client(n.greedy)
    pinger.connect("pinger", keepalive=0)
    with growth_below(w, n, 40):
        pour(pinger.s, b"\xc0\0" * MIB, 100)
        assert_served(n.port)
        retry(lambda: assert_equal(metric("mqtt_memory_ended_count_total"), 1))

    what, = alarm_texts(n, "clients_ended_for_memory")
    assert "tenant greedy" in what and "pinger" in what, what
    neighbour.nothing()
    assert_served(n.greedy)


@slow("must end within the 5 s after which such a client has stalled")
def test_client_that_is_behind_with_its_feed_is_read_while_its_tenant_is_full(w):
    n, metric = two_tenants(w, "256M", 'maxMemory = "2M";')
    feed, machine, dashboards = connected_to(n.greedy), connected_to(n.greedy), [small_buffer_client(n.greedy) for _ in range(6)]
    machine.subscribe(("commands", 0))
    for dashboard in dashboards:
        dashboard.connect("")
        dashboard.subscribe(("feed", 0))

    def feed_some():
        for _ in range(50):
            feed.publish("feed", "x" * 2000)
        feed.publish("commands", "fed")
        assert machine.message() == ("commands", "fed")

    while metric("mqtt_memory_slowed_count_total") == 0:
        feed_some()
    for _ in range(4):
        feed_some()

    dashboards[0].publish("commands", "stop")
    assert machine.message() == ("commands", "stop")


def assert_slow_readers_stay_near_the_limit(w, qos, is_clean):
    """Each of them makes enough progress not to count as stalled."""
    n, metric = two_tenants(w, "512M", 'maxMemory = "8M";')
    readers = [small_buffer_client(n.greedy, has_small_segments=True) for _ in range(1000)]
    for number, reader in enumerate(readers):
        reader.connect("reader%d" % number, keepalive=0, clean=is_clean)
        reader.subscribe(("t/%d" % number, qos))
        reader.s.setblocking(False)

    cameras, peak = [connected_to(n.greedy) for _ in range(500)], 0
    for _ in range(20):
        for number, reader in enumerate(readers):
            with contextlib.suppress(OSError):
                reader.s.recv(4096)
            with contextlib.suppress(OSError):  # a camera has as much memory as a reader, and may have to give way too
                cameras[number // 2].publish("t/%d" % number, os.urandom(20000), qos, wait=False)
        peak = max(peak, metric("mqtt_session_mem_gauge"))
        time.sleep(0.3)

    assert 8 * MIB < peak < 64 * MIB, peak // MIB
    assert_served(n.port)


@slow("sends 400 MB")
def test_slow_readers_stay_near_the_memory_of_their_tenant(w):
    assert_slow_readers_stay_near_the_limit(w, qos=0, is_clean=True)


@slow("stores 400 MB")
def test_slow_readers_of_stored_messages_stay_near_the_memory_of_their_tenant(w):
    assert_slow_readers_stay_near_the_limit(w, qos=1, is_clean=False)


def test_pictures_on_their_way_to_other_nodes_count(w):
    """The other nodes hang, as behind a narrow link, so no picture leaves the node of the cameras."""
    nodes = w.cluster(3, prepare=lambda n: n.edit("listeners = ( ", 'memory_max = "32M";\nlisteners = ( '))
    wait_three_voters(nodes)
    viewer = connected_to(nodes[1].port)
    viewer.subscribe(("pictures", 1))
    cameras = [connected_to(nodes[0].port) for _ in range(40)]
    assert_delivered(cameras[0], "pictures", viewer)

    body = text("pictures") + b"\0\1" + os.urandom(4 * MIB)
    picture = b"\x32" + varint(len(body)) + body
    senders = [threading.Thread(target=pour, args=(camera.s, picture, 5)) for camera in cameras]
    pause(nodes[1:])
    with growth_below(w, nodes[0], 80):
        for sender in senders:
            sender.start()
        for sender in senders:
            sender.join()


@slow("sends 320 MB")
def test_pictures_for_the_stores_wait_at_the_gate(w):
    """They reach the other nodes together. On its way into a store, each one has further copies."""
    nodes = w.cluster(3, prepare=lambda n: n.edit("listeners = ( ", 'memory_max = "512M";\nlisteners = ( '))
    wait_three_voters(nodes)
    archive = connected_to(nodes[1].port, 5, cid="archive", **PERSISTENT)
    archive.subscribe(("pictures", 1))
    archive.disconnect(wait=True)
    cameras = [connected_to(nodes[0].port) for _ in range(40)]

    with growth_below(w, nodes[0], 700), concurrent.futures.ThreadPoolExecutor(len(cameras)) as pool:
        def send(camera):
            camera.publish("pictures", os.urandom(8 * MIB), 1, wait=False)
            camera.expect(PUBACK, CLUSTER_TIMEOUT)
        list(pool.map(send, cameras))


def assert_passes_connections_with_much_to_do(w, payload):
    n = w.node()
    n.edit("workers = %d;" % w.args.workers, "workers = 1;")
    n.start()
    watcher, device = connected_to(n.port), connected_to(n.port)
    watcher.subscribe(("done", 0))
    pingers = [connected_to(n.port) for _ in range(800)]

    pause([n])
    for pinger in pingers:
        pinger.s.sendall(b"\x30\3\0\1x" * 3000)  # a fast processor would answer all pings in short turns
        pinger.publish("done", "pinger")
    device.publish("done", payload)
    n.process.send_signal(signal.SIGCONT)

    order = [watcher.message()[1] for _ in range(len(pingers) + 1)]
    assert order[-1] == "pinger"


def test_small_input_passes_connections_with_much_to_do(w):
    assert_passes_connections_with_much_to_do(w, "device")


def test_one_report_passes_connections_with_much_to_do(w):
    assert_passes_connections_with_much_to_do(w, "report" * 2000)


def has_input(c):
    poll = select.poll()
    poll.register(c.s, select.POLLIN)
    return bool(poll.poll(0))


@slow("must look before the node has read five million messages")
def test_uploads_take_turns_by_tenant(w):
    n = w.node(config="tenants : { greedy : { }; };\n")
    n.edit("workers = %d;" % w.args.workers, "workers = 1;")
    n.greedy = n.add_listener("tcp", 'tenant = "greedy";')
    n.start()
    gateway, uploaders = connected_to(n.port), [connected_to(n.greedy) for _ in range(800)]

    pause([n])
    for c in *uploaders, gateway:
        c.s.sendall(b"\x30\3\0\1x" * 6000)
        c.publish("done", "x", 1, wait=False)
    n.process.send_signal(signal.SIGCONT)

    gateway.expect(PUBACK, CLUSTER_TIMEOUT)
    pause([n])
    finished_count = sum(map(has_input, uploaders))
    n.process.send_signal(signal.SIGCONT)
    assert finished_count < len(uploaders) // 2, finished_count


@slow("delivers five million messages")
def test_retained_message_passes_bursts_for_a_crowd(w):
    """The first log entry has about ten messages of each burst, and the device may be in the second one."""
    n = w.node()
    n.edit("workers = %d;" % w.args.workers, "workers = 1;")
    n.start()
    crowd = [connected_to(n.port) for _ in range(2500)]
    for c in crowd:
        c.subscribe(("news/#", 0))
    watcher, device = connected_to(n.port), connected_to(n.port)
    watcher.subscribe(("news/#", 0), ("state", 0))
    publishers = [connected_to(n.port) for _ in range(20)]

    pause([n])
    for number, publisher in enumerate(publishers):
        for _ in range(100):
            publisher.publish("news/%d" % number, "x", 1, retain=True, wait=False)
    device.publish("state", "on", 1, retain=True, wait=False)
    n.process.send_signal(signal.SIGCONT)

    topics = [watcher.message()[0] for _ in range(2001)]
    earlier = collections.Counter(topics[:topics.index("state")])
    assert sum(count > 20 for count in earlier.values()) < 10, earlier

    change_count = sum(topic != following for topic, following in itertools.pairwise(topics))
    assert change_count > 10 * len(publishers), "the publishers do not take turns: %d" % change_count


def test_last_packets_count_although_a_delivery_fails(w):
    """The device has closed, while its packets wait behind those of others. Its feed then meets a reset."""
    n = w.node()
    n.edit("workers = %d;" % w.args.workers, "workers = 1;")
    n.start()
    watcher, device = connected_to(n.port), connected_to(n.port, will=("done", "will"))
    watcher.subscribe(("done", 0))
    device.subscribe(("feed", 0))
    uploaders = [connected_to(n.port) for _ in range(300)]

    pause([n])
    for uploader in uploaders:
        uploader.publish("feed", "tick")
        uploader.s.sendall(b"\xc0\0" * 7500)
    device.s.sendall(b"\xc0\0" * 3000)
    device.publish("done", "report")
    device.s.sendall(b"\xe0\0")
    device.drop()
    n.process.send_signal(signal.SIGCONT)

    assert watcher.message() == ("done", "report")
    watcher.nothing()


def test_unread_answers_are_bounded_without_any_limit(w):
    n, _ = metrics_node(w, "memory_max = 0;\n")
    pinger = small_buffer_client(n.port)
    pinger.connect("pinger", keepalive=0)
    with growth_below(w, n, 80):
        pour(pinger.s, b"\xc0\0" * MIB, 128)

    top = api_get(n.api, "/top")
    assert top["largest"][0]["clientId"] == top["busiest"][0]["clientId"] == "pinger", top
    assert top["largest"][0]["memoryBytes"] > 16 * MIB and top["largestTenants"][0]["tenantId"] == "default", top


@slow("needs much processor time")
def test_repeated_subscribe_keeps_no_old_replays(w):
    """The client acknowledges nothing, so retained messages wait for each filter. It renews half of them at a time."""
    n, _ = metrics_node(w, "")
    filters, prefix = overlapping_filters(100)
    server, c = connected_to(n.port), Client(n.port, 5)
    for level in "ab":
        server.publish(prefix + level, "on", 1, retain=True)
    c.acks = False
    c.connect(p=[(RECEIVE_MAXIMUM, 1)])

    with growth_below(w, n, 15):
        for _ in range(1500):
            for half in filters[:50], filters[50:]:
                assert c.subscribe(*[(f, 1) for f in half]) == [1] * 50


def assert_pages_stay_small(w, memory_max, size):
    n, _ = metrics_node(w, 'memory_max = "%s";\n' % memory_max)
    camera, topics = connected_to(n.port), ["picture/%d" % number for number in range(1200000 // size)]
    for t in topics:
        camera.publish(t, os.urandom(size), 1, retain=True)
    viewers = [connected_to(n.port) for _ in range(400)]

    with growth_below(w, n, 150):
        pause([n])
        for viewer in viewers:
            viewer.s.sendall(b"\x82\x0e\0\1" + text("picture/#") + b"\0")
        n.process.send_signal(signal.SIGCONT)

        viewers[-1].expect(SUBACK)
        assert sorted(viewers[-1].expect(PUBLISH).topic for _ in topics) == sorted(topics)


def test_pages_of_large_retained_messages_count(w):
    assert_pages_stay_small(w, "64M", 100000)


@slow("needs much processor time")
def test_pages_of_large_retained_messages_leave_a_large_budget_free(w):
    assert_pages_stay_small(w, "4G", 30000)


@slow("needs much processor time")
def test_overlapping_scrapes_of_thousands_of_tenants_are_complete(w):
    """Two Prometheus servers ask at once, and the 22 MB of text take several turns."""
    names = ["tenant%d" % i for i in range(4000)]
    n, _ = metrics_node(w, "tenants : { %s };\n" % " ".join("%s : { };" % name for name in names))
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        answers = list(pool.map(lambda _: api_request(n.api, "GET", "/metrics", READ), range(6)))

    for status, series in answers:
        assert_equal(status, 200)
        assert_equal(series.count('mqtt_connect_count_total{tenantId="tenant'), len(names))
        assert "\nbilrost_scrub_overdue " in series


def test_top_lists_few_clients_with_long_identifiers(w):
    """It gives their whole names, which a ban needs."""
    n, _ = metrics_node(w, "")
    names = [("%d-" % number).ljust(60000, "x") for number in range(30)]
    clients = [connected_to(n.port, cid=name) for name in names]

    listed = [row["clientId"] for row in api_get(n.api, "/top?limit=100")["largest"]]
    assert len(listed) == 5 and set(listed) < set(names), len(listed)
    clients[0].nothing()


def test_top_names_the_publisher_whose_messages_cause_the_work(w):
    """A retained message is delivered after its packet was read. A ban needs the whole identifier."""
    n, _ = metrics_node(w, "")
    name = "gateway-".ljust(5000, "x")
    gateway, crowd = connected_to(n.port, cid=name), [connected_to(n.port) for _ in range(500)]
    for c in crowd:
        c.subscribe(("news", 0))

    def publish_and_look():
        for _ in range(100):
            gateway.publish("news", "x", 1, retain=True, wait=False)
        for _ in range(100):
            gateway.expect(PUBACK)
        top = api_get(n.api, "/top")
        busiest = top["busiest"][:1]
        assert [row["clientId"] for row in busiest] == [top["clients"][0]["clientId"]] == [name]
        assert busiest[0]["loopPercent"] >= 2, busiest[0]["loopPercent"]

    retry(publish_and_look)


def test_default_memory_max_stays_below_the_limit_of_the_address_space(w):
    data_bytes = 1 << (48 if "/san-" in w.args.broker else 30)  # a sanitizer reserves terabytes
    n, _ = metrics_node(w, "", prepare=lambda n: n.wrapper.extend(["prlimit", "--data=%d" % data_bytes]))
    status = api_request(n.api, "GET", "/status", READ)[1]
    assert 0 < int(status.split('"memoryMaxBytes":')[1].split(",")[0]) <= data_bytes // 4


@slow("downloads for 10 s")
def test_slow_download_that_fills_the_memory_arrives(w):
    n, metric = two_tenants(w, "256M", 'maxMemory = "8M";')
    device, t, firmware = small_buffer_client(n.greedy), topic("firmware"), os.urandom(7500000)
    device.connect("device", keepalive=0)
    device.subscribe((t, 0))
    connected_to(n.greedy).publish(t, firmware)

    received, began = bytearray(), time.monotonic()
    while not received.endswith(firmware[-32:]):
        part = device.s.recv(1 << 16)
        assert part, "the node has closed the connection"
        received += part
        time.sleep(max(0, began + 10 * len(received) / len(firmware) - time.monotonic()))
    assert received.endswith(firmware) and metric("mqtt_memory_ended_count_total") == 0


@slow("waits until the client has stalled for 5 s")
def test_largest_client_gives_way_for_the_process(w):
    """All clients are of one tenant, and nothing has a limit of its own. Only the one that does not acknowledge ends."""
    n, metric = metrics_node(w, 'memory_max = "8M";\n')
    t, p, small, large = topic("hoard"), connected_to(n.port), connected_to(n.port, 5), Client(n.port, 5)
    large.connect("hoarder", p=[(0x21, 1)])
    large.acks = False
    large.subscribe((t, 1))
    for _ in range(93):
        p.publish(t, os.urandom(80000), 1, wait=False)

    what, = retry(lambda: alarm_texts(n, "clients_ended_for_memory") or assert_equal("no alarm", "an alarm"))
    assert "hoarder" in what, what
    assert_served(n.port)
    small.nothing()
    assert metric("mqtt_memory_ended_count_total") == 1 and metric("mqtt_memory_refused_count_total") == 0


def test_large_packets_take_turns(w):
    """Together they need five times the memory of their tenant. All arrive, and nobody is disconnected."""
    n, metric = two_tenants(w, "256M", 'maxMemory = "16M";')
    cameras, picture = [connected_to(n.greedy, 5) for _ in range(40)], bytes(2 * MIB)
    uploads = [threading.Thread(target=c.publish, args=("pictures", picture, 1), kwargs={"wait": False}) for c in cameras]
    with growth_below(w, n, 48):
        for c, upload in zip(cameras, uploads):
            c.s.settimeout(CLUSTER_TIMEOUT)
            upload.start()
        for c, upload in zip(cameras, uploads):
            upload.join()
            assert c.expect(PUBACK, CLUSTER_TIMEOUT).reason < 0x80
    assert metric("mqtt_memory_ended_count_total") == 0


def upload_slowly(c, payload, seconds):
    body = text("pictures") + b"\0\1\0" + payload
    packet, step = b"\x32" + varint(len(body)) + body, len(body) // (10 * seconds)
    c.s.settimeout(CLUSTER_TIMEOUT)
    for at in range(0, len(packet), step):
        c.s.sendall(packet[at:at + step])
        time.sleep(0.1)


@slow("uploads for 9 s")
def test_slow_upload_that_fills_the_memory_arrives(w):
    n, metric = two_tenants(w, "256M", 'maxMemory = "8M";')
    camera = connected_to(n.greedy, 5)
    upload_slowly(camera, bytes(7500000), 9)
    assert camera.expect(PUBACK).reason < 0x80
    assert metric("mqtt_memory_ended_count_total") == 0


@slow("waits until the upload has stalled for 5 s")
def test_stalled_upload_gives_way_to_a_packet_that_waits(w):
    """The memory is not full, and a smaller packet passes meanwhile."""
    n, metric = two_tenants(w, "256M", 'maxMemory = "16M";')
    stalled = [connected_to(n.greedy, 5, keepalive=0) for _ in range(2)]
    camera = connected_to(n.greedy, 5)
    for c in stalled:
        c.raw(b"\x30" + varint(4 * MIB) + text("never") + bytes(4 * MIB - 100))
    assert camera.publish("pictures", bytes(200000), 1) < 0x80
    assert metric("mqtt_memory_ended_count_total") == 0

    upload_slowly(camera, bytes(4 * MIB), 1)
    assert camera.expect(PUBACK, CLUSTER_TIMEOUT).reason < 0x80
    assert metric("mqtt_memory_ended_count_total") == 2


def test_unfinished_packets_stay_within_the_memory_of_their_tenant(w):
    n, _ = two_tenants(w, "64M", 'maxMemory = "8M";')
    devices = [connected_to(n.greedy, keepalive=0) for _ in range(20)]
    with growth_below(w, n, 40):
        for c in devices:
            c.s.settimeout(0.1)
            with contextlib.suppress(OSError):
                c.raw(b"\x30" + varint(4 * MIB) + text("never") + bytes(4 * MIB - 100))
        assert_served(n.port)


# ---- subscriptions ----

def test_overlapping_filters_take_memory_in_proportion(w):
    n, _ = metrics_node(w, "")
    c, (filters, prefix) = connected_to(n.port, 5), overlapping_filters(6000)
    assert set(c.subscribe(*[(f, 0) for f in filters], p=[(SUBSCRIPTION_IDENTIFIER, 7)])) == {0}
    with growth_below(w, n, 20):
        c.publish(prefix + "x", "x")
        assert c.message() == (prefix + "x", "x")


def test_route_cache_stays_within_the_budget(w):
    n, metric = metrics_node(w, 'memory_max = "16M";\n')
    s, p = connected_to(n.port), connected_to(n.port)
    s.subscribe(("events/#", 0))
    for first in range(0, 4000, 100):
        names = [("events/%d" % number).ljust(4000, "x") for number in range(first, first + 100)]
        for name in names:
            p.publish(name, "x")
        assert [s.message()[0] for _ in names] == names
    assert 0 < metric("mqtt_route_cache_size_gauge") < 1000


def test_deep_filters_count_by_their_cost(w):
    n, _ = two_tenants(w, "256M", 'maxMemory = "2M";')
    c = connected_to(n.greedy, 5, cid="deep", clean=False, p=[(SESSION_EXPIRY, 600)])
    deep = [("%d" % number + "/" * 250, 1) for number in range(3000)]
    with growth_below(w, n, 40):
        codes = c.subscribe(*deep)
    assert set(codes) == {1, 0x97} and codes[0] == 1 and codes[-1] == 0x97

    # It can still repeat a subscription, and ordinary ones do not count.
    assert set(c.subscribe(deep[0], *[("devices/%d/commands/#" % number, 1) for number in range(5000)])) == {1}
    assert_delivered(connected_to(n.greedy), deep[0][0], c)


def test_idle_clients_cannot_make_memory_short(w):
    """Their wills and long filters stay. Further ones are refused before publishers would be slowed."""
    n, metric = two_tenants(w, "256M", 'maxMemory = "2M";')
    devices = [connected_to(n.greedy, 5, will=("wills", "x" * 20000, 0)) for _ in range(40)]
    codes = devices[0].subscribe(*[(("%d/" % number).ljust(4000, "x"), 0) for number in range(100)])
    for c in devices[1:]:
        codes += c.subscribe((topic("long").ljust(4000, "x"), 0))
    assert_equal(set(codes), {0, 0x97})

    assert_served(n.greedy)
    assert metric("mqtt_memory_slowed_count_total") == 0


def test_many_filters_of_one_packet_all_take_effect(w):
    """They are added and removed in windows. Packets behind them wait for the last one."""
    n, _ = metrics_node(w, "")
    for session in {}, {"cid": "stored", "clean": False}:
        c, t = connected_to(n.port, 5, **session), topic("many")
        filters = ["%s%s/%d" % ("$share/g/" * (number % 4 == 0), t, number) for number in range(2000)]
        assert c.subscribe(*[(f, 1) for f in filters]) == [1] * len(filters)
        for number in 0, 1, 1996, 1999:
            assert_delivered(c, "%s/%d" % (t, number), c)
        assert c.unsubscribe(*filters, "none") == [0] * len(filters) + [0x11]
        assert c.publish(t + "/1999", "x", 1) == 0x10


@slow("writes 600 MB of names")
def test_messages_for_long_client_identifiers_take_steps(w):
    """Each message has 6 MB of names. The storage engine keeps about 200 MB of keys, however many messages come."""
    n, _ = metrics_node(w, 'memory_max = "1G";\nqueue_disk_max = "8M";\n', data=True)
    t = topic("fleet")
    for number in range(100):
        c = connected_to(n.port, cid=("%d" % number).rjust(60000, "c"), clean=False)
        c.subscribe((t, 1))
        c.disconnect(wait=True)

    publisher = connected_to(n.port)
    with growth_below(w, n, 400):
        for _ in range(100):
            publisher.publish(t, "x", 1, wait=False)
        for _ in range(100):
            publisher.expect(PUBACK, CLUSTER_TIMEOUT)


# ---- wills ----

def lose_phones(n, t, count):
    phones = [connected_to(n.port, will=(t, "%d" % number, 1)) for number in range(count)]
    for c in phones:
        c.drop()


@slow("stores a fleet of 10,000 devices")
def test_wills_for_a_fleet_wait_at_the_gate(w):
    n, _ = metrics_node(w, 'memory_max = "32M";\n')
    t, watcher = topic("presence"), connected_to(n.port)
    store_fleet(n.port, t, 10000)
    watcher.subscribe((t, 1))
    with growth_below(w, n, 300):
        lose_phones(n, t, 800)
        for _ in range(40):
            watcher.message(CLUSTER_TIMEOUT)
        assert_served(n.port)


def test_will_and_qos_2_reach_thousands_of_groups_once(w):
    """The groups with QoS 0 have no queue. A message for two groups comes before, and must not be overtaken."""
    n, _ = metrics_node(w, "")
    worker, counts = connected_to(n.port, 5), {0: 20, 1: 4000}
    for qos, count in counts.items():
        filters = ["$share/g%d-%d/%s" % (qos, number, "many" if number else "#") for number in range(count)]
        assert worker.subscribe(*[(f, qos) for f in filters]) == [qos] * count

    will, count = "w" * 8000, sum(counts.values())
    device = connected_to(n.port, 5, cid="device", will=("many", will, 1), **PERSISTENT)
    with growth_below(w, n, 120):
        device.publish("few", "first", 2, pid=1, wait=False)
        device.publish("many", "second", 2, pid=2, wait=False)
        received = [worker.message()[1] for _ in range(2 + count)]
        device.drop()
        received += [worker.message()[1] for _ in range(count)]

    assert_equal(collections.Counter(received), {"first": 2, "second": count, will: count})
    assert received[0] == "first"
    worker.nothing()


@slow("needs much processor time")
def test_qos_2_for_thousands_of_groups_waits_at_the_gate(w):
    """Up to some hundred messages are stored before the first PUBREC. Without a disk, their rows would count."""
    n, _ = metrics_node(w, 'memory_max = "32M";\n', data=True)
    worker = connected_to(n.port, 5, cid="worker", **PERSISTENT)
    worker.subscribe(*[("$share/g%d/jobs" % number, 2) for number in range(5000)])
    worker.disconnect(wait=True)

    devices = [connected_to(n.port, 5, cid="device%d" % number, **PERSISTENT) for number in range(200)]
    with growth_below(w, n, 300):
        for device in devices:
            for _ in range(5):
                device.publish("jobs", "x", 2, wait=False)
        devices[0].expect(PUBREC, CLUSTER_TIMEOUT)
        assert_served(n.port)


@slow("needs much processor time")
def test_wills_that_have_waited_arrive_once(w):
    """So little memory makes each will wait for the one before."""
    n, _ = metrics_node(w, 'memory_max = "2M";\n')
    t, count = topic("presence"), 30
    fleet = store_fleet(n.port, t)
    lose_phones(n, t, count)

    device = connected_to(n.port, cid=fleet[-1], clean=False)
    assert sorted(int(device.message(CLUSTER_TIMEOUT)[1]) for _ in range(count)) == list(range(count))
    device.nothing()


def test_large_wills_that_are_due_together_arrive_once(w):
    """They are several times as much as a loop moves at once."""
    n, _ = metrics_node(w, "")
    t, count = topic("presence"), 300
    watcher = connected_to(n.port)
    watcher.subscribe((t, 1))
    devices = [connected_to(n.port, will=(t, "%d %s" % (number, "x" * 60000), 1)) for number in range(count)]

    pause([n])
    for device in devices:
        device.s.close()
    n.process.send_signal(signal.SIGCONT)

    assert sorted(int(watcher.message()[1].split()[0]) for _ in range(count)) == list(range(count))
    watcher.nothing()


def test_clean_starts_set_off_each_large_will_once(w):
    """The wills wait in the store, and one log entry has time for only a few of them."""
    n, _ = metrics_node(w, "")
    t, count = topic("presence"), 200
    watcher = connected_to(n.port)
    watcher.subscribe((t, 1))
    for number in range(count):
        will = (t, "%d %s" % (number, "x" * 60000), 1, False, [(WILL_DELAY, 3600)])
        connected_to(n.port, 5, cid="device%d" % number, will=will, **PERSISTENT).drop()
    successors = [Client(n.port, 5) for _ in range(count)]

    pause([n])
    for number, c in enumerate(successors):
        c.connect("device%d" % number, ok=False, p=[(SESSION_EXPIRY, number % 2)])  # with and without a stored session
    n.process.send_signal(signal.SIGCONT)

    assert sorted(int(watcher.message()[1].split()[0]) for _ in range(count)) == list(range(count))
    assert [c.expect(CONNACK).reason for c in successors] == [0] * count
    watcher.nothing()
