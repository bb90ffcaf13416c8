"""Connects clients and exchanges messages. Each function tries once.  SPDX-License-Identifier: Apache-2.0"""
import random
import select
import socket

from deadlines import DEADLINE
from mqtt import CONNACK, PINGREQ, PINGRESP, PUBLISH, Client, Closed
from names import topic, unique_id
from waiting import CLUSTER_TIMEOUT

VERSIONS = (3, 4, 5)
PERSISTENT = dict(clean=False, p=[(0x11, 3600)])


def connected(node, cid="", **kw):
    """Connects a client of MQTT 5. Tries once, because a healthy cluster must not refuse it."""
    c = node.open_client() if hasattr(node, "open_client") else Client(node.port, 5)
    c.connect(cid, **kw)
    return c


def connected_to(port, version=4, **kw):
    c = Client(port, version)
    c.connect(**{"cid": unique_id() if version == 3 else "", **kw})
    return c


def subscribed(node, flt, qos, cid="", **kw):
    """Connects a client and subscribes. Tries once."""
    c = connected(node, cid, **kw)
    codes = c.subscribe((flt, qos))
    assert codes == [qos & 3], codes
    return c


def persistent(w, cid, version=4):
    c = Client(w.port, version)
    ack = c.connect(cid, clean=False, p=[(0x11, 3600)] if version == 5 else ())
    return c, ack.present


def offline_session(port, cid, topic_filter, qos):
    """Stores a session with this subscription. Its will shows that the store knows of the disconnect."""
    t, watch = topic("left"), connected_to(port)
    watch.subscribe((t, 0))
    c = connected_to(port, 5, cid=cid, clean=False, will=(t, "left"), p=[(0x11, 600)])
    assert c.subscribe((topic_filter, qos)) == [qos]
    c.disconnect(4)
    assert watch.message() == (t, "left")


def client_on_socket(s, version=5):
    """A client on an existing socket."""
    c = Client.__new__(Client)
    c.version, c.buf, c.pid, c.acks, c.inbox, c.s = version, b"", 0, True, [], s
    return c


def small_buffer_client(port, has_small_segments=False):
    """A connection with a small receive buffer, so that the broker notices soon if the client does not read."""
    c = Client.__new__(Client)
    c.version, c.buf, c.pid, c.acks, c.inbox = 4, b"", 0, True, []
    c.s = socket.socket()
    c.s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    if has_small_segments:  # or the kernel takes megabytes into the send buffer of the broker
        c.s.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1000)
    c.s.settimeout(CLUSTER_TIMEOUT)
    c.s.connect(("127.0.0.1", port))
    return c


def publish_acked(client, t, body, qos=1):
    """Publishes once. The acknowledgement must report success and a matching subscriber."""
    reason = client.publish(t, body, qos)
    assert reason == 0, reason


def assert_delivered(p, t, *subs, within=DEADLINE):
    """Publishes once; each subscriber must receive the message. Discards their earlier messages."""
    mark = "probe-%d" % random.getrandbits(40)
    publish_acked(p, t, mark)
    for s in subs:
        while s.message(within) != (t, mark):
            pass


def first_receiver(clients):
    """Waits for a message to one of these clients; returns the index of that client."""
    sockets = [c.s for c in clients]
    readable = select.select(sockets, [], [], DEADLINE)[0]
    assert readable, "no client gets a message"
    at = sockets.index(readable[0])
    clients[at].expect(PUBLISH)
    return at


def answers_ping(c):
    try:
        c.send(PINGREQ, 0, b"")
        c.expect(PINGRESP)
        return True
    except (Closed, OSError):
        return False


def assert_connect_refused(port, version, want, **kw):
    c = Client(port, version)
    c.connect("x", ok=False, **kw)
    assert c.expect(CONNACK).reason == want


def pass_message(address, name):
    """A persistent session at HOST:PORT subscribes, and gets its own message."""
    host, port = address.rsplit(":", 1)
    client = Client(int(port), 5, host)
    try:
        client.connect(name, p=[(0x11, 1)])
        assert client.subscribe((name, 1))[0] == 1
        publish_acked(client, name, "own")
        assert client.message() == (name, "own")
    finally:
        client.drop()
