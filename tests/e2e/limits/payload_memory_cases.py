"""The memory of a node that sends the same large payloads to many clients.
SPDX-License-Identifier: Apache-2.0"""
import os
import selectors
import socket
import ssl

from api import READ, api_request, metrics_node
from case_runner import slow
from clients import client_on_socket, connected_to
from deadlines import DEADLINE
from mqtt import PUBLISH, SUBACK, SUBSCRIBE, text, varint
from names import topic, unique_id
from nodes import rss
from waiting import assert_equal, retry
from websocket_client import WebSocket


def slow_socket(port):
    """With the usual segments and buffers of loopback, the kernel would take a whole firmware."""
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)
    s.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
    s.settimeout(DEADLINE)
    s.connect(("127.0.0.1", port))
    return s


def node_with_fleet(w):
    """Devices with each transport, protocol version and kind of session."""
    def prepare(n):
        n.crt, key = n.certificate()
        n.tls_port = n.add_listener("tls", 'certFile = "%s"; keyFile = "%s";' % (n.crt, key))
        n.ws_port = n.add_listener("ws", "")
    n, metric = metrics_node(w, 'memory_max = "16M";\n', prepare, data=True)

    context = ssl.create_default_context(cafile=n.crt)
    devices = []
    for version in (4, 5):
        for is_clean in (True, False):
            encrypted = context.wrap_socket(slow_socket(n.tls_port), server_hostname="localhost")
            for s in (slow_socket(n.port), encrypted, WebSocket(n.ws_port)):
                c = client_on_socket(s, version)
                expiry_and_aliases = [(0x11, 0 if is_clean else 300), (0x22, 4)]
                c.connect(unique_id(), clean=is_clean, p=expiry_and_aliases if version == 5 else ())
                devices.append(c)
    return n, metric, devices


def assert_shared_and_delivered(metric, devices, parts):
    """The devices read one after the other. Meanwhile the node has a single copy."""
    size = sum(map(len, parts))
    retry(lambda: assert_equal(metric("mqtt_session_mem_gauge") > size / 2, True))

    for c in devices:
        # The last fetch of the previous device may still have its reservation.
        retry(lambda: assert_equal(metric("mqtt_session_mem_gauge") < 1.5 * size, True))
        for part in parts:
            assert c.expect(PUBLISH).payload == part

    retry(lambda: assert_equal(metric("mqtt_session_mem_gauge") < 4096, True))


def broadcast(w, qos, parts):
    n, metric, devices = node_with_fleet(w)
    t, p = topic("firmware"), connected_to(n.port)
    for c in devices:
        c.subscribe((t, qos))

    for part in parts:
        p.publish(t, part, qos)
    assert_shared_and_delivered(metric, devices, parts)


def test_slow_readers_share_a_firmware(w):
    for qos in (0, 1):
        broadcast(w, qos, [os.urandom(1000000)])


def test_slow_readers_share_the_parts_of_a_firmware(w):
    """The parts exceed the output buffer, so clean sessions queue them."""
    broadcast(w, 1, [os.urandom(16384) for _ in range(100)])


def test_slow_readers_share_a_retained_firmware(w):
    n, metric, devices = node_with_fleet(w)
    t, firmware = topic("firmware"), os.urandom(1000000)
    connected_to(n.port).publish(t, firmware, 1, retain=True)

    for c in devices:
        c.subscribe((t, 1))
    assert_shared_and_delivered(metric, devices, [firmware])


def test_simultaneous_subscribers_read_a_retained_firmware_in_turns(w):
    n, _ = metrics_node(w, 'memory_max = "16M";\n', data=True)
    t, firmware = topic("firmware"), os.urandom(1000000)
    connected_to(n.port).publish(t, firmware, 1, retain=True)
    devices = [connected_to(n.port, 4) for _ in range(150)]
    before = rss(n, "VmHWM")

    for i, c in enumerate(devices):
        c.send(SUBSCRIBE, 2, b"\0\1" + text(t if i % 2 else t + "/#") + b"\0")
    for c in devices:
        c.expect(SUBACK)
        assert c.expect(PUBLISH).payload == firmware

    growth = rss(n, "VmHWM") - before
    assert "/san-" in w.args.broker or growth < 48 << 20, growth  # a sanitizer keeps freed memory


def test_memory_max_has_a_default(w):
    n, _ = metrics_node(w, "")
    status = api_request(n.api, "GET", "/status", READ)[1]
    memory_max = int(status.split('"memoryMaxBytes":')[1].split(",")[0])
    assert 0 < memory_max <= os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE") * 3 // 4


def test_large_properties_exist_once_for_a_fleet(w):
    """Copies for the devices that have not read yet would exceed memory_max. MQTT 3 gets only the payloads."""
    n, metric, devices = node_with_fleet(w)
    t, server = topic("properties"), connected_to(n.port, 5)
    for c in devices:
        c.subscribe((t, 1), p=[(0x0B, 7)])

    sizes = [0, 10, 5000] * 10
    properties = [[(0x26, ("part", os.urandom(30000).hex())), (0x26, ("size", str(size)))] for size in sizes]
    for size, pairs in zip(sizes, properties):
        assert server.publish(t, b"x" * size, 1, p=pairs) == 0

    assert metric("mqtt_session_mem_gauge") < 5 << 20
    for c in devices:
        for size, pairs in zip(sizes, properties):
            got = c.expect(PUBLISH)
            assert got.payload == b"x" * size
            assert [pair for pair in got.props if pair[0] == 0x26] == (pairs if c.version == 5 else [])


@slow("sends 5 GB to 1,500 clients")
def test_output_buffers_of_a_broadcast_are_reused(w):
    """These payloads are too small to be shared. The allocator must not take fresh pages for the copies of each turn."""
    n, _ = metrics_node(w, "")
    devices, server = [connected_to(n.port) for _ in range(1500)], connected_to(n.port)
    readable = selectors.DefaultSelector()
    for c in devices:
        c.subscribe(("fleet", 0))
        readable.register(c.s, selectors.EVENT_READ)

    before, buffer, payload = rss(n, "VmHWM"), bytearray(1 << 20), b"x" * 3500
    packet = bytes([PUBLISH << 4]) + varint(len(text("fleet") + payload)) + text("fleet") + payload
    for _ in range(20):
        server.raw(packet * 50)
        left = len(packet) * 50 * len(devices)
        while left > 0:
            ready = readable.select(DEADLINE)
            assert ready
            left -= sum(key.fileobj.recv_into(buffer) for key, _ in ready)
    assert rss(n, "VmHWM") - before < 200 << 20
