"""Clean sessions that are slower than their publishers.  SPDX-License-Identifier: Apache-2.0"""
import os
import time
from concurrent.futures import ThreadPoolExecutor

from case_runner import slow
from clients import connected, subscribed
from logs import log_count
from mqtt import DISCONNECT, PUBACK, PUBLISH
from names import topic
from waiting import CLUSTER_TIMEOUT, retry

RECEIVE_MAXIMUM, REASON_STRING = 0x21, 0x1F


def flood(client, t, count, size):
    """Sends all messages before it reads an acknowledgement."""
    client.s.settimeout(CLUSTER_TIMEOUT)
    for i in range(count):
        client.publish(t, b"%06d" % i + b"x" * size, 1, wait=False)
    assert all(client.expect(PUBACK, CLUSTER_TIMEOUT).reason == 0 for _ in range(count))


@slow("takes about 15 s")
def test_publishers_of_all_nodes_wait_for_a_slow_subscriber(w):
    """One publisher on another node, then 30 on all nodes, send three times the limit of the queue."""
    nodes, size = w.cluster(3), 20000
    for publisher_count, count in ((1, 2400), (30, 80)):
        t = topic("slow")
        s = subscribed(nodes[1], t + "/#", 1, p=[(RECEIVE_MAXIMUM, 10)])
        got = {"%s/%d" % (t, i): [] for i in range(publisher_count)}
        with ThreadPoolExecutor(publisher_count) as pool:
            floods = [pool.submit(flood, connected(nodes[i % 3]), name, count, size) for i, name in enumerate(got)]
            for _ in range(publisher_count * count):
                m = s.expect(PUBLISH, CLUSTER_TIMEOUT)
                got[m.topic].append(int(m.payload[:6]))
                time.sleep(0.001)
        assert [f.result() for f in floods] and all(numbers == list(range(count)) for numbers in got.values())
        s.nothing()


def test_stuck_subscriber_is_disconnected_with_a_reason(w):
    """At each limit the stuck client gets its messages without a gap, then DISCONNECT. Other subscribers get all."""
    for limit, why, has_other in (("maxQueueBytes = 500000", "maxQueueBytes", True), ("SessionInboxSize = 20", "SessionInboxSize", False),
                                  ("maxMemory = 200000", "no memory", True)):
        n, t, count = w.node(config="tenants : { default : { %s; }; };\n" % limit).start(), topic("stuck"), 60
        stuck = subscribed(n, t, 1, "stuck", p=[(RECEIVE_MAXIMUM, 2)])
        stuck.acks = False
        other, p = subscribed(n, t, 1) if has_other else None, connected(n)
        for _ in range(count):
            assert p.publish(t, os.urandom(5000).hex(), 1) < 0x80
            assert not other or other.message()[0] == t
        end = stuck.expect(DISCONNECT)
        assert end.reason == 0x97 and why in str(end.prop(REASON_STRING)) and len(stuck.inbox) == 2

        def assert_logged():
            assert log_count(n, "OUT_OF_TENANT_RESOURCE") == 1 and log_count(n, "messages.dropped") > 0
        retry(assert_logged)
