"""$SYS topics and metrics of a single node and of a cluster.  SPDX-License-Identifier: Apache-2.0"""
import re
import time

from api import OPERATE, READ, api_request, metrics_node, with_api
from case_runner import slow
from clients import connected, publish_acked
from clusters import wait_three_voters
from deadlines import DEADLINE
from mqtt import PUBLISH, PUBREC, Client, text
from names import topic
from waiting import CLUSTER_TIMEOUT, assert_equal, retry

TOPICS = {"version", "uptime", "subscriptions/count", "shared_subscriptions/count", "retained messages/count", "messages/stored",
          "store/messages/count", "store/messages/bytes", "publish/messages/dropped",
          *("clients/" + t for t in ("connected", "active", "disconnected", "inactive", "total", "maximum")),
          *(t + way for t in ("messages/", "bytes/", "publish/messages/", "publish/bytes/") for way in ("received", "sent")),
          *("load/%s/%dmin" % (t, minutes) for minutes in (1, 5, 15)
            for t in ("messages/received", "messages/sent", "publish/received", "publish/sent", "publish/dropped", "bytes/received",
                      "bytes/sent", "connections", "sockets"))}


def sys_values(port):
    """The values that a new subscriber gets, as numbers by topic."""
    c, found = Client(port, 5), {}
    c.connect()
    assert c.subscribe(("$SYS/#", 0)) == [0]
    end = time.monotonic() + DEADLINE
    while set(found) < TOPICS:
        t, value = c.message(end - time.monotonic())
        assert t.startswith("$SYS/broker/"), t
        found[t[len("$SYS/broker/"):]] = value if t.endswith("version") else float(value) if "/load/" in t else int(value)
    c.disconnect()
    assert set(found) == TOPICS, found
    return found


def wait_for_counts(port, clients, subscriptions):
    """Waits until this port reports these numbers of clients and subscriptions, without the observer."""
    def attempt():
        got = sys_values(port)
        assert got["clients/connected"] - clients in (0, 1), got  # the observer may be counted
        assert got["subscriptions/count"] - subscriptions in (0, 1), got
        return got
    return retry(attempt)


def test_sys_topics_of_a_single_node(w):
    n = w.node(config="sys_interval_seconds = 1;\n").start()
    a, b = Client(n.port, 5), Client(n.port, 4)
    a.connect()
    b.connect()
    a.subscribe(("sys/a", 1), ("sys/b", 1))
    before = wait_for_counts(n.port, 2, 2)
    for _ in range(20):
        assert b.publish("sys/a", "x", 1) == 0

    def grown():
        got = sys_values(n.port)
        assert got["messages/received"] >= before["messages/received"] + 20, got
        assert got["messages/sent"] >= before["messages/sent"] + 20 and got["uptime"] > before["uptime"], got
    retry(grown)
    b.disconnect()
    wait_for_counts(n.port, 1, 2)
    refused = Client(n.port, 5)
    refused.connect()
    code = refused.publish("$SYS/broker/uptime", "0", 1)
    assert code >= 0x80, code


def test_sys_topics_count_stored_data_and_open_connections(w):
    n = w.node(config="sys_interval_seconds = 1;\n").start()
    away, worker, publisher = (connected(n, name, clean=False, p=[(0x11, 600)]) for name in ("away", "worker", "publisher"))
    assert away.subscribe(("a", 1), ("b", 1)) == [1, 1] and worker.subscribe(("$share/g/c", 1)) == [1]
    clean = connected(n)
    assert clean.subscribe(("$share/g/c", 1)) == [1]
    away.disconnect()
    for _ in range(3):
        assert publisher.publish("a", "x" * 10000, 1, retain=True) == 0

    def counted():
        got = sys_values(n.port)
        assert got["subscriptions/count"] in (4, 5) and got["shared_subscriptions/count"] == 2 and got["clients/disconnected"] == 1, got
        assert got["clients/total"] == got["clients/connected"] + 1 and got["version"].startswith("Bilrost version "), got
        assert got["retained messages/count"] == len(TOPICS) + 1 == got["store/messages/count"] - 3, got
        assert got["publish/messages/received"] == 3 and 30000 <= got["publish/bytes/received"] < 30100, got
        assert got["bytes/received"] > 30000 and got["bytes/sent"] > 0, got
        assert 0 < got["load/publish/received/15min"] <= 0.2 and 0 < got["load/publish/received/1min"] <= 3, got
    retry(counted)


def test_prefixes_of_other_brokers_are_refused(w):
    n = w.node()
    api = with_api(n)
    n.start()
    c, old = connected(n), Client(n.port, 4)
    old.connect()
    for prefix in ("$queue/", "$stream/", "$exclusive/", "$delayed/"):
        assert c.subscribe((prefix + "a", 1), ("$share/g/" + prefix + "#", 1), (prefix[:-1] + "s/a", 1)) == [0x8F, 0x8F, 1]
        assert c.publish(prefix + "5/a", "x", 1) == 0x90 and old.subscribe((prefix + "a", 1)) == [0x80]
        status, why = api_request(api, "POST", "/pub", OPERATE, b"x", tenant_id="default", topic=prefix + "a", qos=1, client_type="t")
        assert status == 403 and prefix + (" is only for subscriptions" if prefix == "$queue/" else " is not supported") in why


@slow("takes about 10 s")
def test_sys_topics_of_a_cluster(w):
    """One node publishes the sums, and another one when it fails. The numbers of a single node are never published as
    sums."""
    nodes = w.cluster(3, prepare=lambda n: n.edit("data_dir", "sys_interval_seconds = 1;\ndata_dir"))
    wait_three_voters(nodes)
    clients = [connected(n, "sys%d" % i) for i, n in enumerate(nodes)] + [connected(nodes[0])]
    for c in clients[:3]:
        assert c.subscribe(("sys/of/%d" % clients.index(c), 0)) == [0]
    watcher = connected(nodes[2])
    assert watcher.subscribe(("$SYS/broker/clients/connected", 0)) == [0]
    while watcher.message(CLUSTER_TIMEOUT)[1] != "5":  # not with wait_for_counts(), whose observers would be in later sums
        pass
    more = [connected(nodes[i % 3]) for i in range(5)]

    value = 0
    while value != 10:  # and the numbers of a single node are never published
        t, text = watcher.message(CLUSTER_TIMEOUT)
        value = int(text)
        assert t == "$SYS/broker/clients/connected" and 5 <= value <= 12, value
    for c in more:
        c.disconnect()
    for n in nodes:
        wait_for_counts(n.port, 5, 4)
    nodes[1].kill()  # the client of this node is gone with its subscription; it may have been the publishing node
    for n in (nodes[0], nodes[2]):
        wait_for_counts(n.port, 4, 3)


def test_store_sizes_are_reported_by_one_node(w):
    """Summed over all nodes: sessions with queued messages, routes and retained messages."""
    api = []

    def prepare(n):
        n.edit("data_dir", "sys_interval_seconds = 0;\ndata_dir")
        api.append(with_api(n))
    nodes = w.cluster(3, prepare=prepare)
    for i in range(5):
        c = connected(nodes[i % 3], "held%d" % i, clean=False, p=[(0x11, 600)])
        assert_equal(c.subscribe(("held/%d" % (i % 2), 1), ("held/all", 1)), [1, 1])
        c.disconnect()
    p = connected(nodes[1])
    publish_acked(p, "held/0", "x" * 1000)
    for i in range(4):
        assert p.publish("kept/%d" % i, "x" * 1000, 1, retain=True) in (0, 0x10)

    def gauge_values(name):
        return [int(v) for port in api for v in re.findall(r'^%s\{tenantId="default"} (\d+)$' % name, api_request(port, "GET", "/metrics", READ)[1], re.M)]

    def assert_sizes():
        for name, least, most in (("mqtt_psession_num_gauge", 5, 5), ("mqtt_psession_space_gauge", 3000, 4000), ("mqtt_route_num_gauge", 10, 10),
                                  ("mqtt_retained_num_gauge", 4, 4), ("mqtt_retain_space_gauge", 4000, 5000)):
            found = gauge_values(name)
            assert len(found) == 3 and least <= sum(found) <= most, (name, found)
    retry(assert_sizes)


def test_metrics_of_messages_in_flight(w):
    """Seven messages are allowed in flight, one is, and each is acknowledged. A repeated publish is counted once."""
    n, metric = metrics_node(w, "")
    n.wait_ready()
    t, live, persistent = topic("way"), connected(n, p=[(0x21, 7)]), connected(n, "kept", clean=False, p=[(0x11, 600), (0x21, 7)])
    live.subscribe((t, 2))
    persistent.subscribe((t, 2))
    for i in range(10):
        live.publish(t, str(i), 1)
        assert live.message()[1] == persistent.message()[1] == str(i)
        for c in (live, persistent):
            c.nothing()  # the node has read the PUBACK before the next message
    for _ in range(2):
        p = connected(n, "p", clean=False, p=[(0x11, 600)])
        p.send(PUBLISH, 4 | 8, text(t) + b"\0\7\0again")
        p.expect(PUBREC)
        p.drop()
    assert live.message()[1] == persistent.message()[1] == "again"

    def counted():
        got = {m: (metric(m + "_sum"), metric(m + "_count")) for m in ("mqtt_ex_quota", "mqtt_ex_confirming", "mqtt_ex_dedup_bytes")}
        assert got == {"mqtt_ex_quota": (22 * 7, 22), "mqtt_ex_confirming": (22, 22), "mqtt_ex_dedup_bytes": (len(t + "again"), 1)}, got
        assert (metric("mqtt_ex_qos1_latency_count"), metric("mqtt_ex_qos2_latency_count")) == (20, 2)
    retry(counted)
