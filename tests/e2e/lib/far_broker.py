"""The other broker of a bridge, played by a case packet for packet.  SPDX-License-Identifier: Apache-2.0"""
import socket
import struct

from clients import client_on_socket
from deadlines import DEADLINE
from mqtt import CONNACK, CONNECT, SUBACK, SUBSCRIBE, UNSUBACK, UNSUBSCRIBE, Reader, props
from ports import free_port


class FarBroker:
    """context: an ssl.SSLContext for TLS."""

    def __init__(self, w, context=None):
        self.port, self.context = free_port(), context
        self.listener = w.exits.enter_context(socket.create_server(("127.0.0.1", self.port)))
        self.listener.settimeout(DEADLINE)
        self.keys = ["mqtt", "url=mqtt%s://localhost:%d" % ("s" if context else "", self.port)]

    def accept(self, present=False, p=(), refusal=0):
        """Returns the next connection, with the fields of its CONNECT. A refusal is in the form of MQTT 3."""
        s = self.listener.accept()[0]
        s.settimeout(DEADLINE)
        c = client_on_socket(self.context.wrap_socket(s, server_side=True) if self.context else s)
        r, c.acks = Reader(c.expect(CONNECT).body), False
        r.text()
        c.level, c.flags, _ = r.number(1), r.number(1), r.number(2)
        c.version = c.level & 0x7F
        c.props, c.client_id = r.props() if c.version == 5 else [], r.text().decode()
        c.login = [r.text().decode() for bit in (0x80, 0x40) if c.flags & bit]
        c.send(CONNACK, 0, bytes([present, refusal]) + (props(p) if c.version == 5 and not refusal else b""))
        return c


def answer(c, kind, pid, reason=0):
    c.send(kind, 0, struct.pack(">H", pid) + bytes([reason] if reason else []))


def grant(c, kind=SUBSCRIBE, code=1):
    """Answers the next SUBSCRIBE or UNSUBSCRIBE, and returns its filters; for SUBSCRIBE with their options."""
    r, filters = Reader(c.expect(kind).body), []
    head = r.take(2) + (props(r.props()) if c.version == 5 else b"")
    while r.at < len(r.b):
        filters.append(r.text().decode() if kind == UNSUBSCRIBE else (r.text().decode(), r.number(1)))
    c.send(SUBACK if kind == SUBSCRIBE else UNSUBACK, 0, head + bytes([code if kind == SUBSCRIBE else 0]) * len(filters))
    return filters
