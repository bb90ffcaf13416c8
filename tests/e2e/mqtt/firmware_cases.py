"""Habits of firmware that works with mosquitto, replayed with the test client.  SPDX-License-Identifier: Apache-2.0"""
import socket
import ssl
import struct
import time

from alarms import alarms_of
from api import api_get, wait_detached
from case_runner import slow
from clients import PERSISTENT, client_on_socket, connected, publish_acked, subscribed
from clusters import ready_cluster, wait_ready, wait_replicated
from connectors import queue_node
from deadlines import DEADLINE
from mqtt import (CONNACK, PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, SUBSCRIBE, Client, props, text)
from queues import numbers, publish_all, read_to_end
from releases import wait_switched
from waiting import RECOVERY_TIMEOUT, assert_equal, retry

TOPIC_ALIAS, TOPIC_ALIAS_MAXIMUM = 0x23, 0x22
SESSION_EXPIRY, RECEIVE_MAXIMUM = 0x11, 0x21
FIRST_ID = struct.pack(">H", 1)
APPLICATION_DATA = 23
RECORD_OVERHEAD = 24  # with TLS 1.2 and AES-GCM


def node_with_format_7(w, **kw):
    n = queue_node(w, data=True, **kw)
    wait_switched([n], [n.api])
    return n


def leave(n, client, name):
    client.disconnect(wait=True)
    wait_detached(n.api, name)


def test_only_a_skipped_message_comes_again(w):
    n = node_with_format_7(w)
    leave(n, subscribed(n, "down", 1, "blind", **PERSISTENT), "blind")
    backend = connected(n)
    publish_acked(backend, "down", "too long")

    for period in range(4):
        publish_all(backend, "down", numbers(30, 30 * period))
        device, got = connected(n, "blind", **PERSISTENT), []
        device.acks = False
        assert device.message()[1] == "too long"
        while len(got) < 30:
            p = device.expect(PUBLISH)
            got.append(p.payload.decode())
            device.send(PUBACK, 0, struct.pack(">H", p.pid))
        assert got == numbers(30, 30 * period)
        leave(n, device, "blind")
        if period == 1:
            n.terminate()
            n.start()
            backend = connected(n)

    device = connected(n, "blind", **PERSISTENT)
    assert read_to_end(n, device, "down") == ["too long"]
    leave(n, device, "blind")
    assert read_to_end(n, connected(n, "blind", **PERSISTENT), "down") == []


def test_skipped_messages_do_not_fill_the_window(w):
    n = node_with_format_7(w)
    leave(n, subscribed(n, "down", 1, "blind", **PERSISTENT), "blind")
    backend = connected(n)

    for period in range(4):
        publish_all(backend, "down", ["too long"] * 6 + ["short"])
        device = connected(n, "blind", keepalive=0, **PERSISTENT)
        device.acks = False
        for _ in range(6 * (period + 1)):
            assert device.message()[1] == "too long"
        p = device.expect(PUBLISH)
        assert p.payload == b"short"
        device.send(PUBACK, 0, struct.pack(">H", p.pid))
        leave(n, device, "blind")


def test_messages_behind_a_skipped_one_count_for_no_limit(w):
    n = node_with_format_7(w, config="tenants : { default : { SessionInboxSize = 20; }; };\n")
    device, backend = subscribed(n, "down", 1, "blind", clean=False, p=[(SESSION_EXPIRY, 300), (RECEIVE_MAXIMUM, 5)]), connected(n)
    device.acks = False
    publish_acked(backend, "down", "too long")
    assert device.message()[1] == "too long"

    for period in range(6):
        for number in numbers(10, 10 * period):
            publish_acked(backend, "down", number)
            p = device.expect(PUBLISH)
            assert p.payload.decode() == number
            device.send(PUBACK, 0, struct.pack(">H", p.pid))
        leave(n, device, "blind")
        device = connected(n, "blind", clean=False, p=[(SESSION_EXPIRY, 300), (RECEIVE_MAXIMUM, 5)])
        device.acks = False
        assert device.message()[1] == "too long"


def ignore_pubrel(n, times):
    """Leaves an exchange unfinished, and ends that many further connections at its PUBREL without a word."""
    device = subscribed(n, "down", 2, "lock", **PERSISTENT)
    device.acks = False
    connected(n).publish("down", "first", 2)
    device.send(PUBREC, 0, struct.pack(">H", device.expect(PUBLISH).pid))

    for left in range(times, -1, -1):
        assert device.recv().kind == PUBREL
        device.drop()
        wait_detached(n.api, "lock")
        if left:
            device = connected(n, "lock", keepalive=0, **PERSISTENT)


def test_pubrel_that_keeps_ending_the_connection_is_given_up(w):
    n = node_with_format_7(w)
    ignore_pubrel(n, 2)
    device = connected(n, "lock", **PERSISTENT)
    time.sleep(1.5)  # beyond the time in which a client may subscribe
    device.send(PINGREQ, 0, b"")
    assert (device.recv().kind, device.recv().kind) == (PINGRESP, PUBREL)
    device.drop()
    wait_detached(n.api, "lock")

    device = connected(n, "lock", **PERSISTENT)
    connected(n).publish("down", "second", 2)
    assert device.recv().payload == b"second"
    retry(lambda: assert_equal(["lock" in str(alarm) and "PUBREL" in str(alarm) for alarm in alarms_of(n).values()], [True]))


def test_pubrel_outlasts_connections_on_which_nothing_arrives(w):
    """A proxy takes our packets, but the radio behind it loses them. The device gives up again and again."""
    n = node_with_format_7(w)
    ignore_pubrel(n, 5)
    assert connected(n, "lock", keepalive=0, **PERSISTENT).recv().kind == PUBREL
    assert not alarms_of(n)


def test_pubrel_outlasts_a_visit_that_ends_before_it(w):
    n = node_with_format_7(w)
    ignore_pubrel(n, 2)
    device = connected(n, "lock", **PERSISTENT)
    device.raw(b"\xc0\0\xe0\0")  # PINGREQ and DISCONNECT
    wait_detached(n.api, "lock")
    assert connected(n, "lock", keepalive=0, **PERSISTENT).recv().kind == PUBREL


def test_pubrel_outlasts_connections_that_the_client_has_not_ended(w):
    """A device in a tunnel. Its library hands the message to the program only at the PUBREL."""
    n = node_with_format_7(w)
    connections = [subscribed(n, "down", 2, "lock", **PERSISTENT)]
    connections[0].acks = False
    connected(n).publish("down", "first", 2)
    connections[0].send(PUBREC, 0, struct.pack(">H", connections[0].expect(PUBLISH).pid))

    for _ in range(8):
        assert connections[-1].recv().kind == PUBREL
        connections.append(connected(n, "lock", keepalive=0, **PERSISTENT))


def test_readings_with_one_packet_identifier_all_arrive(w):
    """The firmware sets QoS 2 in its packets, but reads no answer."""
    n = node_with_format_7(w)
    backend = subscribed(n, "up", 1, "backend", **PERSISTENT)
    for session in {}, PERSISTENT:
        for pubrel in b"", b"\x62\2" + FIRST_ID:
            device = connected(n, "meter%d" % len(pubrel), **session)
            bodies = [text("up") + FIRST_ID + props(()) + number.encode() for number in numbers(20)]
            device.raw(b"".join(bytes([0x34, len(body)]) + body + pubrel for body in bodies))
            for _ in bodies:
                assert device.recv().kind == PUBREC
                assert not pubrel or device.recv().kind == PUBCOMP
            assert read_to_end(n, backend, "up") == numbers(20)


def test_reading_whose_first_attempt_was_lost_is_no_repetition(w):
    """The meter restarts in an exchange, and counts from 1 again. Only its second attempt reaches the broker."""
    n = node_with_format_7(w)
    backend = subscribed(n, "up", 2, "backend", **PERSISTENT)
    for flags, reading in (0x4, "before"), (0xC, "after"), (0xC, "after"):
        device = connected(n, "meter", **PERSISTENT)
        device.send(PUBLISH, flags, text("up") + FIRST_ID + props(()) + reading.encode())
        assert device.recv().kind == PUBREC
    assert read_to_end(n, backend, "up") == ["before", "after"]


def test_mqtt_3_1_is_judged_by_its_own_standard(w):
    n = queue_node(w)
    reader, old = subscribed(n, "up", 0), Client(n.port, 3)
    old.connect("old")
    old.send(SUBSCRIBE, 0xA, FIRST_ID + text("down") + b"\1")
    assert list(old.expect(SUBACK).codes) == [1]
    old.publish("up", "with DUP", dup=True)
    old.send(PUBREL, 0xA, FIRST_ID)
    old.expect(PUBCOMP)
    old.send(PUBACK, 2, FIRST_ID)
    old.send(PINGREQ, 2, b"")
    old.expect(PINGRESP)
    assert reader.message()[1] == "with DUP"

    newer = Client(n.port, 4)
    newer.connect("newer")
    newer.send(PINGREQ, 2, b"")
    newer.closed()


def test_denied_filter_is_granted_to_mqtt_3_1_or_on_request(w):
    n = w.node(config='auth : { acl_file = "@DIR@/acl"; };\ntenants : { default : { GrantDeniedFilters = false; }; };\n')
    n.file("acl", "topic write up\ntopic read other\n")
    n.start()

    def answers():
        found = []
        for version in 3, 4, 5:
            c = Client(n.port, version)
            c.connect("sensor")
            found += c.subscribe(("up", 1))
            c.publish("up", "reading", 1)
            c.nothing()
        return found
    assert answers() == [1, 0x80, 0x87]
    n.edit("Filters = false", "Filters = true")
    n.reload()
    retry(lambda: assert_equal(answers(), [1, 1, 1]))


def test_aliases_are_sent_only_on_request(w):
    n = queue_node(w, config="tenants : { default : { OutgoingTopicAlias = false; }; };\n")

    def alias():
        c = subscribed(n, "down/pump", 0, p=[(TOPIC_ALIAS_MAXIMUM, 5)])
        c.publish("down/pump", "on")
        return c.expect(PUBLISH).prop(TOPIC_ALIAS)
    assert alias() is None
    n.edit("Alias = false", "Alias = true")
    n.reload()
    retry(lambda: assert_equal(alias(), 1))


def test_retained_messages_pass_the_queue_of_qos_0(w):
    n = node_with_format_7(w)
    device, backend = subscribed(n, "clock", 0, "display", **PERSISTENT), connected(n)
    leave(n, device, "display")
    publish_all(backend, "clock", numbers(600))
    backend.publish("settings", "bright", 1, retain=True)

    device = Client(n.port, 5)
    device.connect("display", ok=False, **PERSISTENT)
    device.send(SUBSCRIBE, 2, FIRST_ID + props(()) + text("settings") + b"\0")
    got = [p for p in (device.recv() for _ in range(603)) if p.kind == PUBLISH]
    assert [p.topic for p in got].index("settings") <= 10
    assert [p.payload.decode() for p in got if p.topic == "clock"] == numbers(600)


def test_queue_of_qos_0_can_be_turned_off(w):
    n = node_with_format_7(w, config="tenants : { default : { QueueQoS0Messages = false; }; };\n")
    device, backend = subscribed(n, "clock", 1, "display", **PERSISTENT), connected(n)
    backend.publish("clock", "awake")
    assert device.message()[1] == "awake"
    leave(n, device, "display")

    backend.publish("clock", "asleep")
    publish_acked(backend, "clock", "important")
    assert read_to_end(n, connected(n, "display", **PERSISTENT), "clock") == ["important"]
    assert alarms_of(n) == {}

    leave(n, subscribed(n, "clock", 0, "simple", **PERSISTENT), "simple")
    assert api_get(n.api, "/explain", tenant_id="default", client_id="simple", topic="clock")["reaches"] == "no"


class CountingTls:
    """A socket with TLS 1.2 that notes the length of each record."""

    def __init__(self, port, pause=0):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, ssl.TLSVersion.TLSv1_2
        self.tcp, self.input, self.output = socket.create_connection(("127.0.0.1", port), DEADLINE), ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls, self.settimeout, self.lengths, self.pause = context.wrap_bio(self.input, self.output), self.tcp.settimeout, [], pause
        self.repeat(self.tls.do_handshake)

    def read_exactly(self, count):
        data = b""
        while len(data) < count:
            more = self.tcp.recv(count - len(data))
            if not more:
                raise ConnectionResetError
            data += more
        return data

    def repeat(self, step):
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                self.tcp.sendall(self.output.read())
                head = self.read_exactly(5)
                body = self.read_exactly(int.from_bytes(head[3:]))
                self.input.write(head + body)
                if head[0] == APPLICATION_DATA:
                    self.lengths.append(len(body) - RECORD_OVERHEAD)
                time.sleep(self.pause)
                self.pause = 0

    def recv(self, size):
        return self.repeat(lambda: self.tls.read(size))

    def sendall(self, data):
        self.tls.write(data)
        self.tcp.sendall(self.output.read())


def tls_node(w, *listeners, config=""):
    n = w.node(config=config)
    files = 'certFile = "%s"; keyFile = "%s"; ' % n.certificate()
    ports = [n.add_listener("tls", files + more) for more in listeners]
    return n.start(), *ports


def test_tls_records_join_whole_packets_up_to_their_limit(w):
    n, usual, wide = tls_node(w, "", "tlsRecordBytes = 16384;")
    backend = connected(n)
    for i in range(100):
        backend.publish("small/%03d" % i, "x" * 486, 1, retain=True)  # a packet of 501 bytes
    backend.publish("large", "x" * 5000, 1, retain=True)

    def record_lengths(c, topic_filter, count):
        c.subscribe((topic_filter, 0))
        c.s.lengths.clear()
        for _ in range(count):
            c.expect(PUBLISH)
        return c.s.lengths

    c = client_on_socket(CountingTls(usual))
    c.connect()
    lengths = record_lengths(c, "small/#", 100)
    assert max(lengths) == 4 * 501 and all(length % 501 == 0 for length in lengths), lengths
    record_lengths(c, "large", 1)
    assert max(record_lengths(c, "small/#", 100)) == 10 * 501

    c = client_on_socket(CountingTls(wide))
    c.connect()
    assert max(record_lengths(c, "small/#", 100)) > 10 * 501


@slow("waits for 12 s")
def test_one_key_bounds_the_handshake(w):
    _, usual, hasty = tls_node(w, "", "connTimeoutSec = 1;")
    client_on_socket(CountingTls(usual, pause=12)).connect()
    try:
        CountingTls(hasty, pause=3)
    except ConnectionError:
        return
    raise AssertionError("the handshake has outlasted connTimeoutSec")


def assert_turned_away(node):
    """A close in place of the CONNACK would end a program of MicroPython."""
    try:
        c = Client(node.port)
        c.connect("pico", clean=False, ok=False)
        c.s.settimeout(2 * DEADLINE)
        answer = c.s.recv(4)
    except (ConnectionRefusedError, ConnectionResetError) as error:
        return type(error)
    raise AssertionError("the node answers %r" % answer)


@slow("waits for 30 s")
def test_node_without_a_quorum_keeps_and_takes_no_client(w):
    lone, *others = nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    devices = [subscribed(lone, "down", 1, "valve", **PERSISTENT), connected(lone, "sensor")]
    for node in others:
        node.kill()

    assert assert_turned_away(lone) is ConnectionResetError
    assert [device.closed(RECOVERY_TIMEOUT) for device in devices] == [0x83, 0x83]
    retry(lambda: assert_equal(assert_turned_away(lone), ConnectionRefusedError))

    for node in others:
        node.launch()
    wait_ready(nodes)
    c = retry(lambda: Client(lone.port, 5), within=RECOVERY_TIMEOUT)
    c.connect("valve", ok=False, **PERSISTENT)
    assert c.expect(CONNACK).reason == 0
    publish_acked(connected(others[0]), "down", "open")
    assert c.message()[1] == "open"
