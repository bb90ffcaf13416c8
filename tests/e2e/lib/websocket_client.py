"""A WebSocket client that shows each frame.  SPDX-License-Identifier: Apache-2.0"""
import os
import socket
import struct

from deadlines import DEADLINE
from mqtt import Reader

BINARY, CLOSE, PING, PONG = 2, 8, 9, 10
KEY = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="
USUAL = ("Upgrade: websocket", "Connection: Upgrade", "Sec-WebSocket-Protocol: mqtt")


def masked(opcode, payload):
    """A frame of a client."""
    n, mask = len(payload), os.urandom(4)
    size = bytes([0x80 | n]) if n < 126 else b"\xfe" + struct.pack(">H", n) if n < 65536 else b"\xff" + struct.pack(">Q", n)
    return bytes([0x80 | opcode]) + size + mask + bytes(b ^ mask[i & 3] for i, b in enumerate(payload))


def websocket_upgrade(s):
    s.sendall(b"GET /mqtt HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
              b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n"
              b"Sec-WebSocket-Protocol: mqtt\r\n\r\n")
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        head += s.recv(1)
    assert b"101" in head and b"Sec-WebSocket-Protocol: mqtt" in head, head


class WebSocket:
    """Replaces a socket: sends whole binary messages; .frames has (opcode, payload) of each received frame."""

    def __init__(self, port, path="/mqtt", headers=USUAL):
        self.s = socket.create_connection(("127.0.0.1", port), timeout=DEADLINE)
        self.frames, self.taken, self.buf = [], 0, b""
        lines = ("GET %s HTTP/1.1" % path, "Host: localhost", KEY, "Sec-WebSocket-Version: 13") + tuple(headers)
        self.s.sendall("\r\n".join(lines + ("", "")).encode())
        while b"\r\n\r\n" not in self.buf:
            got = self.s.recv(4096)
            assert got, self.buf
            self.buf += got
        self.head, _, self.buf = self.buf.partition(b"\r\n\r\n")
        self.status = int(self.head.split()[1])

    def send(self, opcode, payload=b""):
        self.s.sendall(masked(opcode, payload))

    def frame(self):
        """The next frame, or None at the end of the connection."""
        while True:
            r = Reader(self.buf)
            try:
                first, n = r.number(1), r.number(1)
                payload = r.take({126: lambda: r.number(2), 127: lambda: r.number(8)}.get(n, lambda: n)())
            except AssertionError:
                got = self.s.recv(1 << 16)
                if not got:
                    assert not self.buf, self.buf
                    return None
                self.buf += got
                continue
            assert first & 0x80 and n < 128, "a part of a message, or masked"
            self.buf = self.buf[r.at:]
            self.frames.append((first & 15, payload))
            return self.frames[-1]

    def sendall(self, payload):
        self.send(BINARY, payload)

    def settimeout(self, t):
        self.s.settimeout(t)

    def recv(self, _):
        while True:
            got = self.frame()
            if got is None or got[0] == BINARY:
                return got[1] if got else b""

    def close(self):
        self.s.close()
