"""A client or a stranger repeats one unit of a protocol, and ignores the answers.  SPDX-License-Identifier: Apache-2.0"""
import json
import struct

from mqtt import CONNECT, PINGREQ, PUBREL, text
from operators import CONSOLE_HEADER, http_request
from shapes import packet
from websocket_client import BINARY, PING, PONG
from wire import UPGRADE, frame

BLOCK_BYTES = 1 << 18
CONNECT_BYTES_MAX = 500000  # a node refuses a much larger one by its header

# For a unit that belongs to the handshake of a layer: the layers below it.
LOWER_LAYERS = {"tls_hello": (), "proxy_header": (), "upgrade": ("tls",)}


def tls_hello(size):
    """A ClientHello of zeros, in as many records as it needs."""
    message = b"\1" + size.to_bytes(3, "big") + bytes(size)
    return b"".join(b"\x16\3\1" + text(message[at:at + 16384]) for at in range(0, len(message), 16384))


def wrong_connect(shapes, number):
    request = shapes.connect(shapes.identifier("x", number), password="wrong")
    size = min(shapes.plan.payload, CONNECT_BYTES_MAX)
    if size <= len(request):
        return request
    return packet(CONNECT, 0, text("MQTT") + b"\5" + bytes(size))


def build_unit(shapes, connection, number):
    plan = shapes.plan
    packets = {
        "connect": lambda: wrong_connect(shapes, number),
        "pingreq": lambda: packet(PINGREQ, 0, b""),
        "publish": lambda: shapes.publish(number, 0),
        "publish_qos2": lambda: shapes.publish(number, 2),
        "pubrel": lambda: packet(PUBREL, 2, b"\0\1"),
        "subscribe": lambda: shapes.subscribe([shapes.filter(number, 0)]),
        "unsubscribe": lambda: shapes.unsubscribe([shapes.filter(number, 0)]),
    }
    if plan.unit in packets:
        return connection.framed(packets[plan.unit]())

    padding = min(plan.payload, 65000)
    others = {
        "ws_ping": lambda: frame(PING, bytes(125)),
        "ws_pong": lambda: frame(PONG, bytes(125)),
        "ws_empty": lambda: frame(BINARY, b""),
        "upgrade": lambda: UPGRADE[:-2] + b"Cookie: c\r\n" * (padding // 11) + b"\r\n",
        "tls_hello": lambda: tls_hello(min(plan.payload, 130000)),
        "proxy_header": lambda: b"\r\n\r\n\0\r\nQUIT\n\x21\x11" + struct.pack(">H", 15 + padding) + bytes(12) + b"\4" + text(bytes(padding)),
        "console_file": lambda: http_request("GET /console/app.js"),
        "open_route": lambda: http_request("GET /metrics"),
        "no_request": lambda: b"N" * padding + b"\r\n\r\n",
        "wrong_sign_in": lambda: http_request("POST /console/session", CONSOLE_HEADER, json.dumps({"user": "u", "password": "p" * padding}).encode()),
    }
    return others[plan.unit]()


async def send_stream(load, number):
    plan = load.plan
    if plan.actor == "client":
        connection = await load.log_in("r", number)
    elif plan.unit in LOWER_LAYERS:
        connection = await load.open(number, plan.listener, layers=LOWER_LAYERS[plan.unit])
    else:
        connection = await load.open(number, plan.listener)

    connection.discards_input, connection.is_slow = True, plan.slow
    if plan.not_reading:
        connection.stop_reading()

    # Without a volume, the connection sends one unit. If it does not read, it needs enough answers to fill the socket.
    unit = build_unit(load.shapes, connection, number)
    volume = max(plan.volume // plan.connections, 16384 * plan.not_reading)
    count = max(volume // len(unit), 1) - plan.not_finishing

    block_count = BLOCK_BYTES // len(unit) + 1
    block = unit * min(block_count, count)
    for at in range(0, count, block_count):
        await connection.write(block[:(count - at) * len(unit)])
    if plan.not_finishing:
        await connection.write(unit[:-1])
