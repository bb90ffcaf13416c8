"""Thousands of connections to any kind of listener, in one thread.  SPDX-License-Identifier: Apache-2.0

The clients of tests/e2e wait for each answer and assert what it says. These send as fast as the node reads, and accept any
refusal: it raises ConnectionError, which ends the work of that connection only."""
import asyncio
import socket
import struct

from mqtt import CONNACK, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, UNSUBACK, Reader
from plan import ADMIN_PORTS, WEBSOCKETS
from testbed import TRUSTING_TLS
from websocket_client import BINARY, KEY, USUAL

# A node may slow an address whose logins fail, so the bystander must have another one.
SOURCE_ADDRESS = "127.0.0.2"
UPGRADE = "\r\n".join(["GET /mqtt HTTP/1.1", "Host: localhost", KEY, "Sec-WebSocket-Version: 13", *USUAL, "", ""]).encode()
PROXY_HEADER = b"PROXY TCP4 127.0.0.3 127.0.0.1 1000 1883\r\n"
SLOW_PIECES, SLOW_PAUSE = 50, 0.02


def frame(opcode, payload, is_final=True):
    """A WebSocket frame. Its mask is zero, as Python would need seconds to apply another one."""
    if len(payload) < 126:
        size = bytes([0x80 | len(payload)])
    elif len(payload) < 65536:
        size = b"\xfe" + struct.pack(">H", len(payload))
    else:
        size = b"\xff" + struct.pack(">Q", len(payload))
    return bytes([is_final << 7 | opcode]) + size + bytes(4) + payload


class Connection(asyncio.Protocol):
    def __init__(self, listener):
        self.listener, self.transport = listener, None
        self.is_upgraded = self.is_closed = self.is_full = False
        self.is_slow = self.has_fragments = self.discards_input = False
        self.frames, self.packets = bytearray(), bytearray()
        self.answer_count = self.request_count = 0
        self.changed = asyncio.Event()

    async def open(self, address, has_small_window=False, layers=("tls", "proxy", "ws")):
        """Connects, and passes those of the listener's layers that `layers` names."""
        loop = asyncio.get_running_loop()
        s = socket.socket(socket.AF_UNIX if self.listener == "unix" else socket.AF_INET)
        try:
            s.setblocking(False)
            if self.listener != "unix":
                s.bind((SOURCE_ADDRESS, 0))
                if has_small_window:  # or the kernel would take megabytes of answers from the node
                    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
                    s.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1000)
            await loop.sock_connect(s, address)
        except BaseException:
            s.close()
            raise

        has_tls = "tls" in layers and self.listener in ("tls", "wss", "https")
        await loop.create_connection(lambda: self, sock=s, **(dict(ssl=TRUSTING_TLS, server_hostname="localhost") if has_tls else {}))

        if "proxy" in layers and self.listener == "proxy":
            await self.write(PROXY_HEADER)
        if "ws" in layers and self.listener in WEBSOCKETS:
            await self.write(UPGRADE)
            await self.until(lambda: self.is_upgraded)

    def close(self):
        if self.transport and not self.is_closed:
            self.is_closed = True
            self.transport.abort()

    def stop_reading(self):
        if self.transport and not self.is_closed:
            self.transport.pause_reading()

    async def until(self, condition):
        while not self.is_closed and not condition():
            self.changed.clear()
            await self.changed.wait()
        if self.is_closed:
            raise ConnectionError

    async def write(self, data):
        """Sends bytes as they are."""
        size = len(data) // SLOW_PIECES + 1 if self.is_slow else 1 << 18
        for at in range(0, len(data), size):
            await self.until(lambda: not self.is_full)
            self.transport.write(data[at:at + size])
            await asyncio.sleep(SLOW_PAUSE if self.is_slow else 0)

    def framed(self, packets):
        if not self.is_upgraded:
            return packets
        if not self.has_fragments:
            return frame(BINARY, packets)

        # A limited number of fragments, so that a large packet does not keep Python busy.
        pieces = [packets[at:at + 1] for at in range(min(len(packets), 10000))]
        middle = b"".join(frame(0, piece, is_final=False) for piece in pieces)
        return frame(BINARY, b"", is_final=False) + middle + frame(0, packets[len(pieces):])

    async def request(self, packets, count=1):
        """Sends packets that cause so many answers, and waits for these."""
        self.request_count += count
        await self.write(self.framed(packets))
        await self.until(lambda: self.answer_count >= self.request_count)

    def connection_made(self, transport):
        self.transport = transport

    def connection_lost(self, error):
        self.is_closed = True
        self.changed.set()

    def pause_writing(self):
        self.is_full = True

    def resume_writing(self):
        self.is_full = False
        self.changed.set()

    def data_received(self, data):
        if self.discards_input:
            return

        if self.listener in ADMIN_PORTS:
            self.answer_count += data.count(b"HTTP/1.1 ")
        elif self.listener not in WEBSOCKETS:
            self.take_packets(data)
        elif self.is_upgraded:
            self.take_frames(data)
        else:
            self.is_upgraded = data.endswith(b"\r\n\r\n")
        self.changed.set()

    def take_frames(self, data):
        self.frames += data
        for first, payload in complete_units(self.frames, frame_length):
            if first & 15 in (0, BINARY):
                self.take_packets(payload)

    def take_packets(self, data):
        self.packets += data
        replies = bytearray()
        for first, body in complete_units(self.packets, Reader.varint):
            kind, qos = first >> 4, first >> 1 & 3
            is_refusal = len(body) > 2 and body[2] >= 0x80
            if kind == PUBLISH and qos:
                at = 2 + int.from_bytes(body[:2], "big")
                replies += bytes([(PUBACK if qos == 1 else PUBREC) << 4, 2]) + body[at:at + 2]
            elif kind == PUBREL:
                replies += bytes([PUBCOMP << 4, 2]) + body[:2]
            elif kind == PUBREC and not is_refusal:
                replies += bytes([PUBREL << 4 | 2, 2]) + body[:2]
            elif kind == CONNACK and body[1]:
                self.close()
            elif kind in (CONNACK, SUBACK, UNSUBACK, PUBACK, PUBREC, PUBCOMP):
                self.answer_count += 1

        if replies and not self.is_closed:
            self.transport.write(self.framed(bytes(replies)))


def frame_length(reader):
    length = reader.number(1)
    if length < 126:
        return length
    return reader.number(2 if length == 126 else 8)


def complete_units(buffer, read_length):
    """Removes the complete packets or frames from the buffer, and returns the first byte and the body of each."""
    reader, units, end = Reader(buffer), [], 0
    try:
        while True:
            units.append((reader.number(1), reader.take(read_length(reader))))
            end = reader.at
    except AssertionError:  # the rest has not arrived yet
        del buffer[:end]
    return units
