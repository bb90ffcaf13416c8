"""Clients that show the effect of a setting of a tenant.  SPDX-License-Identifier: Apache-2.0"""
import re
import struct

from api import READ, api_request
from clients import connected_to
from mqtt import PUBACK, PUBLISH, Client, gather
from names import topic, unique_id

METRICS = {}


def stored(port, cid=None, **kw):
    c = Client(port, 5)
    c.connect(cid or unique_id(), clean=False, p=[(0x11, 600)], **kw)
    return c


def received(c, least):
    """Waits for so many messages, and a moment for further ones. Acknowledges and returns all of them."""
    got = [c.expect(PUBLISH) for _ in range(max(least, len(c.inbox)))]
    while (m := c.recv(0.3)) is not None:
        got.append(m)
        if m.qos:
            c.send(PUBACK, 0, struct.pack(">H", m.pid))
    return got


def event(tenant_event):
    _, body = api_request(METRICS["port"], "GET", "/metrics", READ)
    return int(re.search(r'event="%s"} (\d+)' % tenant_event, body).group(1))


def make_subscribers(port, makers, t):
    return [make(port, t) for make in makers]


def count_receivers(clients, t, publisher, payload="x"):
    """The number of these subscribers that get a message, and the answer to its publisher."""
    code = publisher.publish(t, payload, 1)
    gather(clients, len(clients) if code == 0 else 1)
    return sum(len(received(c, 0)) for c in clients), code


def member(group):
    def make(port, t):
        c = connected_to(port, 5)
        c.subscribe(("$share/%s/%s" % (group, t), 1))
        return c
    return make


def persistent_subscriber(port, t):
    c = stored(port)
    c.subscribe((t, 1))
    return c


def send_from_three(port, body, each):
    """Three clients of a tenant, each of which sends all its messages at once."""
    t, three = topic("rate"), [connected_to(port, 5) for _ in range(3)]
    for qos in (0, 1):
        for c in three:
            for _ in range(each):
                c.publish(t, body, qos, wait=False)
    for c in three:
        for _ in range(each):
            c.expect(PUBACK)
