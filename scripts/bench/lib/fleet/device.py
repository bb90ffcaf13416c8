"""A device of the fleet, with MQTT 5.  SPDX-License-Identifier: Apache-2.0

It has a user, a stored session, a will and a retained state. It subscribes to a topic of its own, to that of its group and to a common one."""
import base64
import hashlib
import hmac
import json
import socket
import struct

from lib.brokers import field, packet

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK = range(1, 12)
PINGREQ, PINGRESP, DISCONNECT, AUTH = range(12, 16)

GROUP_SIZE = 100
DAY_SECONDS = 86400
COMMON_TOPIC = "all"
RULES = "readwrite own/%u\nreadwrite state/%u\nwrite will/%u\nreadwrite group/+\nread " + COMMON_TOPIC

# One round of SCRAM-SHA-256. With Argon2id, a million logins would take six hours, and hide all other costs.
PASSWORD, SALT = "secret", b"salt of the fleet"
SALTED = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), SALT, 1)
CLIENT_KEY = hmac.digest(SALTED, b"Client Key", "sha256")
STORED_KEY = hashlib.sha256(CLIENT_KEY).digest()
HASH = "SCRAM-SHA-256$1:%s$%s:%s" % tuple(
    base64.b64encode(part).decode() for part in (SALT, STORED_KEY, hmac.digest(SALTED, b"Server Key", "sha256")))


def name_of(number: int) -> str:
    return "device-%016x" % (number * 0x9E3779B97F4A7C15 % 2 ** 64)


def user_line(name: str, role: str = "device") -> str:
    return json.dumps({"kind": "user", "name": name, "password": HASH, "roles": [role]}) + "\n"


def properties(content: bytes) -> bytes:
    return packet(0, content)[1:]


def scram_properties(message: str) -> bytes:
    return b"\x15" + field("SCRAM-SHA-256") + b"\x16" + field(message)


class Client:
    """Sending and reading are separate calls, so that many clients wait for the broker at the same time."""

    def __init__(self, port: int, name: str) -> None:
        self.name = name
        self.input = bytearray()
        self.socket = socket.socket()
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # a reset frees the port at once
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.connect(("127.0.0.1", port))
        self.socket.settimeout(120)

    def close(self) -> None:
        self.socket.close()

    def send(self, kind: int, body: bytes = b"", flags: int = 0) -> None:
        has_fixed_flag = kind in (PUBREL, SUBSCRIBE, UNSUBSCRIBE)
        self.socket.sendall(packet(kind << 4 | flags | 2 * has_fixed_flag, body))

    def fill(self, size: int) -> None:
        while len(self.input) < size:
            more = self.socket.recv(65536)
            if not more:
                raise ConnectionError("the broker has closed the connection of " + self.name)
            self.input += more

    def read(self) -> tuple[int, bytes]:
        """Returns the first byte and the body of the next packet."""
        size, at = 0, 1
        while at == 1 or self.input[at - 1] >= 128:
            self.fill(at + 1)
            size += self.input[at] % 128 << 7 * (at - 1)
            at += 1

        self.fill(at + size)
        first, body = self.input[0], bytes(self.input[at:at + size])
        del self.input[:at + size]
        return first, body

    def expect(self, *kinds: int) -> bytes:
        """Reads until these packets have come, in any order, and completes each exchange. Returns the body of the last one."""
        missing = list(kinds)
        while missing:
            first, body = self.read()
            kind = first >> 4
            self.answer(kind, first >> 1 & 3, body)
            if kind in missing:
                missing.remove(kind)
        return body

    def answer(self, kind: int, qos: int, body: bytes) -> None:
        reasons = {CONNACK: body[1:2], PUBACK: body[2:3], PUBREC: body[2:3], SUBACK: body[3:], UNSUBACK: body[3:], DISCONNECT: b"\x80"}
        if max(reasons.get(kind, b""), default=0) >= 0x80:
            raise ConnectionError("%s has got a refusal in a packet of type %d: %r" % (self.name, kind, body))

        if kind == PUBLISH and qos > 0:
            at = 2 + int.from_bytes(body[:2])
            self.send(PUBACK if qos == 1 else PUBREC, body[at:at + 2])
        elif kind in (PUBREC, PUBREL):
            self.send(kind + 1, body[:2])

    def connect(self, will_delay: int | None = None, is_clean_start: bool = False, scram: str = "") -> None:
        flags = 2 * is_clean_start
        own_properties = b"\x11" + struct.pack(">I", 30 * DAY_SECONDS)
        payload = field(self.name)
        if will_delay is not None:
            flags |= 0x0C
            payload += properties(b"\x18" + struct.pack(">I", will_delay)) + field("will/" + self.name) + field("offline")

        if scram:
            own_properties += scram_properties(scram)
        else:
            flags |= 0xC0
            payload += field(self.name) + field(PASSWORD)
        self.send(CONNECT, field("MQTT") + bytes([5, flags, 0, 0]) + properties(own_properties) + payload)

    def connect_without_session(self) -> None:
        """Has an identifier of its own."""
        self.send(CONNECT, field("MQTT") + bytes([5, 0xC2, 0, 0]) + properties(b"") + field("") + field(self.name) + field(PASSWORD))

    def begin_scram(self) -> None:
        self.connect(DAY_SECONDS, scram="n,,n=%s,r=nonce" % self.name)

    def end_scram(self) -> None:
        auth = self.expect(AUTH)
        challenge = auth[auth.index(b"r=nonce"):].decode()
        final = "c=biws," + challenge.partition(",")[0]
        signature = hmac.digest(STORED_KEY, ("n=%s,r=nonce,%s,%s" % (self.name, challenge, final)).encode(), "sha256")
        proof = base64.b64encode(bytes(a ^ b for a, b in zip(CLIENT_KEY, signature))).decode()
        self.send(AUTH, b"\x18" + properties(scram_properties(final + ",p=" + proof)))

    def subscribe(self, *filters: str, qos: int = 2) -> None:
        self.send(SUBSCRIBE, b"\0\2\0" + b"".join(field(text) + bytes([qos]) for text in filters))

    def unsubscribe(self, text: str) -> None:
        self.send(UNSUBSCRIBE, b"\0\3\0" + field(text))

    def publish(self, topic: str, qos: int = 1, is_retained: bool = False, payload: bytes = b"x" * 32, packet_id: int = 1) -> None:
        self.send(PUBLISH, field(topic) + packet_id.to_bytes(2) * (qos > 0) + b"\0" + payload, 2 * qos + is_retained)


class Device(Client):
    def __init__(self, port: int, number: int) -> None:
        super().__init__(port, name_of(number))
        self.number = number
        self.own_topic = "own/" + self.name
        self.state_topic = "state/" + self.name
        self.group_topic = "group/%d" % (number // GROUP_SIZE)

    def announce(self) -> None:
        """What a device does after each CONNECT. SUBACK and PUBACK follow."""
        self.subscribe(self.own_topic, self.group_topic, COMMON_TOPIC)
        self.publish(self.state_topic, is_retained=True)
