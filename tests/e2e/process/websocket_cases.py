"""MQTT over WebSocket, frame by frame.  SPDX-License-Identifier: Apache-2.0"""
from clients import client_on_socket
from mqtt import PINGRESP, PUBLISH, SUBACK, SUBSCRIBE, Reader, text, varint
from names import topic, unique_id
from websocket_client import BINARY, CLOSE, PING, PONG, USUAL, WebSocket, masked

PINGREQ = b"\xc0\0"


def client(port, cid=None, **kw):
    """A client that is connected with MQTT 5; its socket is .s."""
    c = client_on_socket(WebSocket(port, **kw))
    c.connect(cid or unique_id())
    return c


def packets(payload):
    """The number of packets in these bytes; they must be complete."""
    r, count = Reader(payload), 0
    while r.at < len(payload):
        r.number(1)
        r.take(r.varint())
        count += 1
    return count


def test_websocket_packets_have_separate_frames(w):
    """Also packets that are sent together: small ones, one with a payload that is not copied, and a WebSocket PONG
    between them."""
    n = w.node()
    port = n.add_listener("ws")
    n.start()
    c, t = client(port), topic("frames")
    sizes = [0, 1, 100, 126, 5000, 70000, 3, 200000] + [7] * 200
    c.subscribe((t, 0))
    begin = len(c.s.frames)
    body = b"".join(b"\x30" + varint(len(text(t)) + 1 + size) + text(t) + b"\0" + b"x" * size for size in sizes)
    c.s.send(BINARY, body + PINGREQ * 3 + bytes([SUBSCRIBE << 4 | 2]) + varint(4 + len(text(t))) + b"\0\x09\0" + text(t) + b"\0")
    c.s.send(PING, b"are you there")
    kinds, pongs = [], []
    while kinds.count(PUBLISH) < len(sizes) or kinds.count(PINGRESP) < 3 or SUBACK not in kinds or not pongs:
        opcode, payload = c.s.frame()
        if opcode == PONG:
            pongs.append(payload)
            continue
        assert (opcode, packets(payload)) == (BINARY, 1), (opcode, payload[:40])
        kinds.append(payload[0] >> 4)
    assert pongs == [b"are you there"]
    got = [len(p) - len(text(t)) - 1 for _, p in c.s.frames[begin:] if p[0] >> 4 == PUBLISH]
    assert len(got) == len(sizes) and [g > s for g, s in zip(got, sizes)] == [True] * len(sizes), got


def test_websocket_close_frame_is_answered(w):
    """With the same code, after all other answers. Then the connection ends, also if DISCONNECT arrives with it."""
    n = w.node()
    port = n.add_listener("ws")
    n.start()
    for before, close, want in ((b"", b"\x03\xe8bye", b"\x03\xe8"), (b"", b"", b""), (b"", b"\x0f\xa0", b"\x0f\xa0"),
                                (b"", b"\x03\xed", b"\x03\xea"), (b"", b"x", b"\x03\xea"), (b"", b"\x03\xe8\xff", b"\x03\xef"),
                                (PINGREQ * 2, b"\x03\xe8", b"\x03\xe8"), (b"\xe0\0", b"\x03\xe8", b"\x03\xe8")):
        c = client(port)
        frames = len(c.s.frames)
        c.s.s.sendall((masked(BINARY, before) if before else b"") + masked(CLOSE, close))  # a late frame would cause a reset
        while c.s.frame():
            pass
        answers = [(BINARY, b"\xd0\0")] * 2 if before == PINGREQ * 2 else []
        assert c.s.frames[frames:] == answers + [(CLOSE, want)], (before, close, c.s.frames[frames:])


def test_websocket_path_is_configurable(w):
    n = w.node()
    any_path, one = n.add_listener("ws"), n.add_listener("ws", 'path = "/only";')
    n.start()
    for path in ("/", "/mqtt", "/ws?token=1", "/a/b"):
        client(any_path, path=path)
    client(one, path="/only?x")
    assert WebSocket(one, "/mqtt").status == 404


def test_websocket_header_lists_on_several_lines(w):
    """Proxies and some libraries send them like this."""
    n = w.node()
    port = n.add_listener("ws")
    n.start()
    c = client(port, headers=("connection: keep-alive", "Connection: x, UPGRADE", "Upgrade: h2c", "Upgrade: WebSocket",
                              "Sec-WebSocket-Protocol: amqp", "Sec-WebSocket-Protocol: stomp,  mqttv3.1 ,mqtt"))
    assert b"Sec-WebSocket-Protocol: mqttv3.1\r\n" in c.s.head + b"\r\n", c.s.head
    assert WebSocket(port, headers=USUAL[:2] + ("Sec-WebSocket-Protocol: amqp", "Sec-WebSocket-Protocol: stomp")).status == 400
