"""Invalid input of every kind: it raises one event, gets the right reason code or closes the connection, and affects no
other client.  SPDX-License-Identifier: Apache-2.0"""
import socket
import struct
import time

from api import metrics_node
from case_runner import slow
from clients import connected_to
from close_watcher import CloseWatcher
from deadlines import DEADLINE
from mqtt import (CONNECT, DISCONNECT, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, SUBSCRIBE, UNSUBACK,
                  UNSUBSCRIBE, Client, props, text, varint)

PID = struct.pack(">H", 1)
BAD = b"\0\1\xff"         # a string that is not UTF-8
SURROGATE = b"\0\3\xed\xa0\x80"


def packet(kind, flags, *body):
    b = b"".join(body)
    return bytes([kind << 4 | flags]) + varint(len(b)) + b


def connect_packet(version=5, flags=2, cid=text("bad"), tail=b"", p=b"\0"):
    """A CONNECT with these fields."""
    return packet(CONNECT, 0, text("MQTT"), bytes([version, flags]), b"\0\x3c", p if version == 5 else b"", cid, tail)


def publish(t, p=b"\0", qos=0, more=b"x"):
    return packet(PUBLISH, qos << 1, t, PID if qos else b"", p, more)


# The first bytes of a connection: description, bytes, event, reason in CONNACK (None: closed without an answer).
FIRST = (
    ("a reserved flag in CONNECT", connect_packet(flags=3), "PROTOCOL_ERROR", 0x81),
    ("will QoS 3", connect_packet(flags=0x1e, tail=b"\0" + text("w") + text("x")), "PROTOCOL_ERROR", 0x81),
    ("an unknown property", connect_packet(p=b"\2\x7f\1"), "PROTOCOL_ERROR", 0x81),
    ("a property twice", connect_packet(p=props([(0x21, 1), (0x21, 1)])), "PROTOCOL_ERROR", 0x82),
    ("Receive Maximum 0", connect_packet(p=props([(0x21, 0)])), "PROTOCOL_ERROR", 0x82),
    ("a string longer than the packet", connect_packet(cid=b"\0\x20bad"), "PROTOCOL_ERROR", 0x81),
    ("bytes behind the last field", connect_packet(tail=b"xx"), "PROTOCOL_ERROR", 0x81),
    ("a CONNECT longer than any", b"\x10\xff\xff\xff\x7f", "PROTOCOL_ERROR", None),
    ("a length of five bytes", b"\x10\xff\xff\xff\xff\1", "PROTOCOL_ERROR", None),
    ("another protocol's first bytes", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "PROTOCOL_ERROR", None),
    ("PUBLISH before CONNECT", publish(text("t")), "PROTOCOL_ERROR", None),
    ("PINGREQ before CONNECT", b"\xc0\0", "PROTOCOL_ERROR", None),
    ("a client identifier that is not UTF-8", connect_packet(cid=BAD), "MALFORMED_CLIENT_IDENTIFIER", 0x85),
    ("a user name that is not UTF-8", connect_packet(flags=0x82, tail=SURROGATE), "MALFORMED_USERNAME", 0x81),
    ("a will topic that is not UTF-8", connect_packet(flags=6, tail=b"\0" + BAD + text("x")), "MALFORMED_WILL_TOPIC", 0x81),
    ("a will to a filter", connect_packet(flags=6, tail=b"\0" + text("a/+") + text("x")), "INVALID_TOPIC", 0x90),
    ("an unknown version", connect_packet(version=6), "UNACCEPTED_PROTOCOL_VER", 0x84),
)

# On an open connection of MQTT 5: description, bytes, event, reason in DISCONNECT.
OPEN = (
    ("packet type 0", b"\0\0", "BAD_PACKET", 0x81),
    ("reserved flags", b"\xc1\0", "BAD_PACKET", 0x81),
    ("a length of five bytes", b"\x30\xff\xff\xff\xff\1", "BAD_PACKET", 0x81),
    ("QoS 3", packet(PUBLISH, 6, text("t"), PID, b"\0"), "BAD_PACKET", 0x81),
    ("DUP with QoS 0", packet(PUBLISH, 8, text("t"), b"\0"), "PROTOCOL_VIOLATION", 0x82),
    ("packet identifier 0", packet(PUBLISH, 2, text("t"), b"\0\0", b"\0"), "PROTOCOL_VIOLATION", 0x82),
    ("a topic longer than the packet", packet(PUBLISH, 0, b"\0\x20t"), "BAD_PACKET", 0x81),
    ("properties longer than the packet", publish(text("t"), p=b"\x7f"), "BAD_PACKET", 0x81),
    ("SUBSCRIBE without a filter", packet(SUBSCRIBE, 2, PID, b"\0"), "PROTOCOL_VIOLATION", 0x82),
    ("SUBSCRIBE with reserved options", packet(SUBSCRIBE, 2, PID, b"\0", text("f"), b"\xc0"), "BAD_PACKET", 0x81),
    ("SUBSCRIBE with 65,536 filters", packet(SUBSCRIBE, 2, PID, b"\0", (text("a") + b"\0") * 65536), "TOO_LARGE_SUBSCRIPTION", 0x98),
    ("UNSUBSCRIBE with 65,536 filters", packet(UNSUBSCRIBE, 2, PID, b"\0", text("a") * 65536), "TOO_LARGE_UNSUBSCRIPTION", 0x98),
    ("UNSUBSCRIBE without a filter", packet(UNSUBSCRIBE, 2, PID, b"\0"), "PROTOCOL_VIOLATION", 0x82),
    ("a packet longer than the largest", b"\x30\xff\xff\xff\x7f", "BAD_PACKET", 0x95),
    ("CONNECT again", connect_packet(), "PROTOCOL_VIOLATION", 0x82),
    ("a server's packet", packet(SUBACK, 0, PID, b"\0\0"), "PROTOCOL_VIOLATION", 0x82),
    ("AUTH without a method", b"\xf0\0", "PROTOCOL_VIOLATION", 0x82),
    ("a reason PUBACK does not have", packet(PUBACK, 0, PID, b"\x55"), "PROTOCOL_VIOLATION", 0x82),
    ("a reason PUBREL does not have", packet(PUBREL, 2, PID, b"\x10"), "PROTOCOL_VIOLATION", 0x82),
    ("a reason DISCONNECT does not have", packet(DISCONNECT, 0, b"\x55"), "PROTOCOL_VIOLATION", 0x82),
    *(("DISCONNECT with a server's reason, %02X" % r, packet(DISCONNECT, 0, bytes([r])), "PROTOCOL_VIOLATION", 0x82)
      for r in (0x87, 0x89, 0x8B, 0x8D, 0x8E, 0x8F, 0x9A, 0x9B, 0x9C, 0x9D, 0x9E, 0x9F, 0xA0, 0xA1, 0xA2)),
    ("session expiry from 0 at the end", packet(DISCONNECT, 0, b"\0", props([(0x11, 5)])), "PROTOCOL_VIOLATION", 0x82),
    ("a topic that is not UTF-8", publish(BAD), "MALFORMED_TOPIC", 0x81),
    ("a topic with a surrogate", publish(SURROGATE), "MALFORMED_TOPIC", 0x81),
    ("a topic with NUL", publish(text("a\0b")), "MALFORMED_TOPIC", 0x81),
    ("a filter that is not UTF-8", packet(SUBSCRIBE, 2, PID, b"\0", BAD, b"\0"), "MALFORMED_TOPIC_FILTER", 0x81),
    ("an UNSUBSCRIBE that is not UTF-8", packet(UNSUBSCRIBE, 2, PID, b"\0", BAD), "MALFORMED_TOPIC_FILTER", 0x81),
    ("a user property that is not UTF-8", publish(text("t"), p=b"\x07\x26\0\1a" + BAD), "BAD_PACKET", 0x81),
    ("a topic with a wildcard", publish(text("a/+/b")), "INVALID_TOPIC", 0x90),
    ("an empty topic", publish(text("")), "PROTOCOL_VIOLATION", 0x82),
    ("an empty filter", packet(SUBSCRIBE, 2, PID, b"\0", text(""), b"\0"), "PROTOCOL_VIOLATION", 0x82),
    ("an UNSUBSCRIBE of an empty filter", packet(UNSUBSCRIBE, 2, PID, b"\0", text("")), "PROTOCOL_VIOLATION", 0x82),
    ("an empty response topic", publish(text("t"), p=props([(0x08, "")])), "PROTOCOL_VIOLATION", 0x82),
    ("a response topic with a wildcard", publish(text("t"), p=props([(0x08, "a/#")])), "PROTOCOL_VIOLATION", 0x82),
    ("a subscription identifier from a client", publish(text("t"), p=props([(0x0b, 1)])), "PROTOCOL_VIOLATION", 0x82),
    ("alias 0", publish(text("t"), p=props([(0x23, 0)])), "PROTOCOL_VIOLATION", 0x94),
    ("an alias above the maximum", publish(text("t"), p=props([(0x23, 11)])), "PROTOCOL_VIOLATION", 0x94),
    ("an unknown alias", publish(text(""), p=props([(0x23, 3)])), "PROTOCOL_VIOLATION", 0x82),
    ("an alias twice", publish(text("t"), p=b"\6\x23\0\1\x23\0\1"), "PROTOCOL_VIOLATION", 0x82),
)

# On an open connection of MQTT 3.1.1, which has no reason codes here: description, bytes, event.
OPEN_V4 = (
    ("QoS 3", packet(PUBLISH, 6, text("t"), PID), "BAD_PACKET"),
    ("SUBSCRIBE with QoS 3", packet(SUBSCRIBE, 2, PID, text("f"), b"\3"), "BAD_PACKET"),
    ("CONNECT again", connect_packet(4), "PROTOCOL_VIOLATION"),
    ("AUTH", b"\xf0\0", "BAD_PACKET"),
    ("a topic that is not UTF-8", packet(PUBLISH, 0, BAD), "MALFORMED_TOPIC"),
    ("a topic with a wildcard", packet(PUBLISH, 0, text("a/#")), "INVALID_TOPIC"),
    ("an empty filter", packet(SUBSCRIBE, 2, PID, text(""), b"\0"), "PROTOCOL_VIOLATION"),
    ("a packet longer than the largest", b"\x30\xff\xff\xff\x7f", "BAD_PACKET"),
)

# Errors that are answered, while the connection stays open: description, version, bytes, answer, event.
NON_FATAL = (
    ("# in the middle", 5, packet(SUBSCRIBE, 2, PID, b"\0", text("a/#/b"), b"\0"), packet(SUBACK, 0, PID, b"\0\x8f"), "INVALID_TOPIC_FILTER"),
    ("+ within a level", 4, packet(SUBSCRIBE, 2, PID, text("a+"), b"\0"), packet(SUBACK, 0, PID, b"\x80"), "INVALID_TOPIC_FILTER"),
    ("a share without a filter", 5, packet(SUBSCRIBE, 2, PID, b"\0", text("$share/g"), b"\0"), packet(SUBACK, 0, PID, b"\0\x8f"), "INVALID_TOPIC_FILTER"),
    ("an UNSUBSCRIBE of no filter", 5, packet(UNSUBSCRIBE, 2, PID, b"\0", text("a/#/b")), packet(UNSUBACK, 0, PID, b"\0\x8f"), "INVALID_TOPIC_FILTER"),
    ("PUBREL of nothing", 5, packet(PUBREL, 2, PID), packet(PUBCOMP, 0, PID), None),
    ("PUBREC of nothing", 5, packet(PUBREC, 0, PID), packet(PUBREL, 2, PID, b"\x92"), None),
    ("PUBACK of nothing", 5, packet(PUBACK, 0, PID) + b"\xc0\0", b"\xd0\0", None),
)


@slow("takes about 30 s")
def test_malformed_packets_end_only_their_connection(w):
    n, _ = metrics_node(w, "")
    watch = CloseWatcher(n)
    for what, data, event, reason in FIRST:
        c = Client(n.port, 5)
        c.raw(data)
        assert (got := c.closed(DEADLINE)) == reason, (what, got)
        watch.assert_event(what, event)
    for version, table in ((5, OPEN), (4, [row + (None,) for row in OPEN_V4])):
        for what, data, event, reason in table:
            c = connected_to(n.port, version)
            c.raw(data)
            assert (got := c.closed(DEADLINE)) == reason, (what, got)
            watch.assert_event(what, event)


def read_bytes(c, n):
    """Reads so many bytes from the broker."""
    c.s.settimeout(DEADLINE)
    got = b""
    while len(got) < n:
        more = c.s.recv(n - len(got))
        assert more, got
        got += more
    return got


def test_errors_with_a_reason_code_keep_the_connection(w):
    n, _ = metrics_node(w, "")
    watch = CloseWatcher(n)
    for what, version, data, want, event in NON_FATAL:
        c = connected_to(n.port, version)
        c.raw(data)
        assert (got := read_bytes(c, len(want))) == want, (what, got)
        c.nothing()
        if event:
            watch.assert_event(what, event)
        c.disconnect()
        watch.assert_event(what, "BY_CLIENT")


def send_slowly(c, data):
    """Sends a byte now and then until the connection is closed."""
    end = time.monotonic() + DEADLINE
    for b in data:
        c.s.settimeout(0.2)
        try:
            c.raw(bytes([b]))
            if not c.s.recv(100):
                return
        except socket.timeout:
            pass
        except ConnectionError:
            return
        assert time.monotonic() < end, "still open"
    assert False, "it waited for the last byte"


@slow("takes about 10 s")
def test_incomplete_packets_time_out(w):
    """Half-open sockets, incomplete packets, and one byte at a time."""
    n, _ = metrics_node(w, "", prepare=lambda n: setattr(n, "hasty", n.add_listener("tcp", "connTimeoutSec = 1;")))
    watch = CloseWatcher(n)
    assert Client(n.hasty, 5).closed(DEADLINE) is None
    watch.assert_event("not a word", "CONNECT_TIMEOUT")
    send_slowly(Client(n.hasty, 5), connect_packet(tail=b"", p=props([(0x26, ("a", "b" * 2000))])))
    watch.assert_event("a CONNECT, byte by byte", "CONNECT_TIMEOUT")
    c = Client(n.hasty, 5)
    c.raw(connect_packet()[:9])
    assert c.closed(DEADLINE) is None
    watch.assert_event("half a CONNECT", "CONNECT_TIMEOUT")
    c = Client(n.port, 5)
    c.raw(connect_packet()[:9])
    c.s.shutdown(socket.SHUT_WR)
    assert c.closed(DEADLINE) is None
    watch.assert_event("half a CONNECT and the end", "BY_CLIENT")
    c = connected_to(n.port, 5)
    c.raw(publish(text("t"))[:4])
    c.s.shutdown(socket.SHUT_WR)
    assert c.closed(DEADLINE) is None
    watch.assert_event("half a PUBLISH and the end", "BY_CLIENT")
    for c, data, event in ((Client(n.port, 5), connect_packet()[:9], "CHANNEL_ERROR"), (connected_to(n.port, 5), publish(text("t"))[:4], "CLIENT_CHANNEL_ERROR")):
        c.raw(data)
        c.s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        c.s.close()  # with a reset
        watch.assert_event("half a packet and a reset", event)
    for version, reason in ((5, 0x8d), (4, None)):
        c = Client(n.port, version)
        c.connect(keepalive=1)
        assert c.closed(DEADLINE) == reason
        watch.assert_event("nothing more from it", "IDLE")
    c = Client(n.port, 5)
    c.connect(keepalive=1)
    c.raw(b"\x30\x7f")  # the beginning of a packet is not a packet
    assert c.closed(DEADLINE) == 0x8d
    watch.assert_event("half a packet and no more", "IDLE")
