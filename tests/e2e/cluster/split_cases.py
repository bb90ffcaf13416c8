"""Stores with several ranges behave like stores with one range.  SPDX-License-Identifier: Apache-2.0"""
import random

from api import api_get, with_api
from clients import connected, publish_acked, subscribed
from clusters import STORES, split
from names import topic
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, retry


def test_stores_with_many_ranges(w):
    """Existing data stays, new data goes to the right range, and lists return everything once and in order."""
    ports = []
    n, = w.cluster(1, prepare=lambda n: ports.append(with_api(n)))
    t, names = topic("cut"), ["cut-%d-%d" % (i, random.getrandbits(30)) for i in range(40)]
    persistent = dict(clean=False, p=[(0x11, 600)])
    for name in names:
        subscribed(n, t + "/" + name, 1, name, **persistent).disconnect()
    p = connected(n)
    retained = ["%s/r/%03d" % (t, i) for i in range(200)]
    for i, x in enumerate(retained):
        assert p.publish(x, str(i), 1, retain=True) in (0, 0x10)
    for name in names:
        publish_acked(p, t + "/" + name, "before")
    head = b"default\0"
    for store, keys in zip(STORES, ([head + bytes([b]) for b in (0x30, 0x80, 0xF1)], [head + bytes([b]) for b in (0x20, 0x90, 0xE0)],
                                    [head + retained[i].encode() for i in (1, 64, 130)])):
        split(ports[0], store, keys)
    for name in names:
        retry(lambda: publish_acked(p, t + "/" + name, "after"), within=RECOVERY_TIMEOUT)
    all_ = connected(n)
    assert all_.subscribe((t + "/r/#", 1)) == [1]
    assert [all_.message(CLUSTER_TIMEOUT) for _ in retained] == [(x, str(i)) for i, x in enumerate(retained)]
    all_.nothing()
    one = subscribed(n, retained[64], 1)
    assert one.message() == (retained[64], "64")
    page = api_get(ports[0], "/retain", tenant_id="default", topic_filter=t + "/r/+", limit=150)
    assert [m["topic"] for m in page["messages"]] == retained[:150], page
    assert len(api_get(ports[0], "/sessions", tenant_id="default", limit=100)["sessions"]) >= len(names)
    for name in names:
        c = connected(n, name, **persistent)
        assert [c.message(CLUSTER_TIMEOUT)[1] for _ in range(2)] == ["before", "after"]
