"""Information about clients for operators: log lines, delivery decisions, traces, rates and metrics.
SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import socket
import time

from api import OPERATE, READ, api_get, api_node, api_request, metrics_node, with_api
from case_runner import slow
from clusters import assert_all_ready, assert_voter_count, cluster_with_api
from ctl import Trace, checked_output, ctl
from deadlines import DEADLINE
from logs import log_of
from mqtt import CONNACK, Client
from passwords import password_node
from ports import free_port
from waiting import assert_equal, retry

ESCAPE = "\x1b[2Jnote user=root\u009b1m\u202e"


def last_event_line(n, event, client):
    """The last log line of this event that names this client."""
    found = []

    def look():
        found[:] = [x for x in log_of(n).split("\n") if " %s: " % event in x and "client_id=" + client in x]
        assert found, "no %s names %s" % (event, client)
    retry(look)
    return found[-1]


def test_log_lines_name_the_client(w):
    """Also the lines about refused clients and refused topics."""
    n = password_node(w)
    alice = {"user": "alice", "password": "secret"}
    c = Client(n.port, 5)
    c.connect("refused", user="mallory", password="x", ok=False)
    assert c.expect(CONNACK).reason == 0x86
    assert re.search(r" tenant=default client_id=refused user=mallory address=127\.0\.0\.1:\d+$",
                     last_event_line(n, "UNAUTHENTICATED_CLIENT", "refused"))
    c = Client(n.port, 4)
    c.connect("dreamer", will=("other/will", "x"), ok=False, **alice)
    assert c.expect(CONNACK).reason == 0
    assert " user=alice address=127.0.0.1:" in last_event_line(n, "PUB_ACTION_DISALLOW", "dreamer")
    assert last_event_line(n, "PUB_ACTION_DISALLOW", "dreamer").endswith(" topic=other/will")
    c = Client(n.port, 5)
    c.connect("reader", **alice)
    assert c.publish("b/c", "x", 1) == 0x87 and c.subscribe(("b/#", 1)) == [0x87]
    for event, topic in (("PUB_ACTION_DISALLOW", "b/c"), ("SUB_ACTION_DISALLOW", "b/#")):
        assert re.search(r" user=alice address=127\.0\.0\.1:\d+ topic=%s$" % topic, last_event_line(n, event, "reader"))
    c.drop()
    assert " user=alice address=127.0.0.1:" in last_event_line(n, "BY_CLIENT", "reader")
    c = Client(n.port, 5)
    c.connect("odd", **alice)
    c.publish("a/+", "x", 0)
    c.closed()
    assert last_event_line(n, "INVALID_TOPIC", "odd").endswith(" topic=a/+")


def test_log_lines_of_stores_name_client_and_topic(w):
    """For a will whose connection has ended, and for a filter and a message above a limit."""
    n = password_node(w, config="tenants : { default : { SessionInboxSize = 1; MaxTopicFiltersPerInbox = 1; }; };\n")
    alice = {"user": "alice", "password": "secret"}
    c = Client(n.port, 5)
    c.connect("full", clean=False, p=[(0x11, 60)], **alice)
    assert c.subscribe(("a/+", 1)) == [1] and c.subscribe(("a/b/#", 1)) == [0x97]
    assert re.search(r" client_id=full user=alice address=127\.0\.0\.1:\d+ topic=a/b/#$",
                     last_event_line(n, "OUT_OF_TENANT_RESOURCE", "full"))
    c.disconnect(wait=True)
    c = Client(n.port, 5)
    c.connect("writer", **alice)
    c.publish("a/1", "x", 1)
    c.publish("a/2", "x", 1)
    assert last_event_line(n, "OVERFLOWED", "full").endswith(" tenant=default client_id=full user=alice topic=a/2")
    c = Client(n.port, 5)
    c.connect("gone", will=("a/will", "x"), **alice)
    c.drop()
    assert re.search(r" tenant=default client_id=gone user=alice address=127\.0\.0\.1:\d+ topic=a/will$",
                     last_event_line(n, "WILL_DISTED", "gone"))


def test_client_text_is_escaped_in_the_log(w):
    """No client can move the cursor, begin a line or add a field."""
    n = password_node(w)
    c = Client(n.port, 5)
    c.connect("tricky " + ESCAPE, user="a\nb", password="x", ok=False)
    c.closed()
    output = last_event_line(n, "UNAUTHENTICATED_CLIENT", '"tricky')
    assert r'client_id="tricky \x1b[2Jnote user=root\xc2\x9b1m\xe2\x80\xae" user=a\nb' in output.replace(r"\x0a", r"\n"), output


def explain(port, client, on, **more):
    return api_get(port, "/explain", tenant_id="default", client_id=client, topic=on, **more)


def test_explain_shows_why_a_message_is_delivered_or_not(w):
    """On each of three nodes, for clients of another one."""
    acl = "topic deny secret/#\ntopic readwrite #\n"

    def prepare(n):
        n.file("acl", acl)
        n.edit("data_dir", 'auth : { acl_file = "%s/acl"; };\ntenants : { default : { SessionInboxSize = 3; }; };\ndata_dir' % n.dir)
        ports.append(with_api(n))

    def assert_names_leader(port):
        """A node knows no leader for a moment while the balancer moves the leadership."""
        found = explain(port, "away", "a/b")["queue"]["range"]
        assert found.get("leader") in found["replicas"], found

    def assert_prints_queue():
        output = checked_output(ctl(w, nodes[2], "explain", "away", "a/b"))
        assert output.startswith("no: the queue of its session is full") and "queue: 3 messages of at most 3" in output, output
        assert " of inbox.store, led by " in output, output
    ports = []
    nodes = w.cluster(3, prepare=prepare)
    retry(lambda: assert_all_ready(ports))
    retry(lambda: [assert_voter_count(p, 3) for p in ports])
    here = Client(nodes[0].port, 5)
    here.connect("here")
    here.subscribe(("a/+", 1), ("#", 0), ("own", 4))
    away = Client(nodes[1].port, 5)
    away.connect("away", clean=False, p=[(0x11, 600)])
    away.subscribe(("a/b", 1), ("$share/g/shared", 1))
    away.disconnect()
    retry(lambda: assert_equal(explain(ports[2], "away", "a/b")["online"], False))
    pub = Client(nodes[2].port, 5)
    pub.connect("pub")
    for port in ports:
        got = explain(port, "here", "a/b")
        assert (got["reaches"], got["online"], got["mayRead"]) == ("now", True, True), got
        assert sorted(s["topicFilter"] for s in got["subscriptions"]) == ["#", "a/+"], got
        assert explain(port, "here", "secret/x")["why"] == "the access rules do not let the client read this topic"
        assert explain(port, "here", "$SYS/x")["why"] == "none of its 3 subscriptions matches the topic"
        got = explain(port, "nobody", "a/b")
        assert (got["reaches"], got["why"]) == ("no", "the client is not connected and has no stored session"), got
        assert explain(port, "away", "shared")["reaches"] == "maybe"
        retry(lambda p=port: assert_equal(explain(p, "away", "shared")["subscriptions"][0].get("members"), 1))
    here.unsubscribe("#")
    assert "No Local" in explain(ports[1], "here", "own", publisher="here")["why"]
    assert explain(ports[1], "here", "own", publisher="pub")["reaches"] == "now"
    for i in range(4):
        assert pub.publish("a/b", str(i), 1) in (0, 0x97)
        got = explain(ports[i % 3], "away", "a/b")
        assert got["reaches"] == ("later" if i < 2 else "no"), (i, got)
        queue = got["queue"]
        assert (queue["messages"], queue["limit"], queue["store"]) == (min(i + 1, 3), 3, "inbox.store"), queue
        assert 0 <= time.time() - queue["oldestAt"] / 1000 < 120 and len(queue["range"]["replicas"]) == 3, queue
        retry(lambda port=ports[i % 3]: assert_names_leader(port))
    assert "is full" in got["why"], got
    assert api_request(ports[0], "GET", "/explain", READ, tenant_id="default", client_id="x", topic="a/#") == (400, "UNACCEPTED_TOPIC")
    retry(assert_prints_queue)


def publish_until_traced(clients, trace, **want):
    """Publishes until all nodes trace and the output shows it."""
    def attempt():
        for c in clients:
            c.publish("stir/x", "x", 1)
        assert any(all(x.get(k) == v for k, v in want.items()) for x in trace.lines), trace.lines[-5:]
    retry(attempt)


def test_trace_covers_the_cluster_during_a_node_failure(w):
    """Packets and decisions of clients on any node, shown on any node. The trace continues without the killed node."""
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: [assert_voter_count(p, 3) for p in ports])
    ids = [api_get(p, "/cluster")["local"] for p in ports]
    clients = []
    for i, n in enumerate(nodes):
        clients.append(Client(n.port, 5))
        clients[i].connect("c%d" % i)
    topic, client = Trace(w, nodes[1], "topic", "stir/#"), Trace(w, nodes[1], "client", "c0")
    host = Trace(w, nodes[1], "address", "127.0.0.0/8")
    for i in range(3):
        publish_until_traced(clients, topic, type="received", packet="PUBLISH", topic="stir/x", clientId="c%d" % i, node=ids[i], qos=1)
        publish_until_traced(clients, host, clientId="c%d" % i)
    publish_until_traced(clients, client, clientId="c0")
    clients[0].subscribe(("stir/+", 1))
    topic.saw(type="received", packet="SUBSCRIBE", topic="stir/+", clientId="c0")
    client.saw(type="sent", packet="SUBACK", reasons=[1])
    clients[2].publish("stir/y", "secret payload", 1, retain=True)
    topic.saw(type="routed", topic="stir/y", clientId="c2", otherNodes=1)
    for t in (topic, client, host):
        t.saw(type="sent", packet="PUBLISH", topic="stir/y", clientId="c0", node=ids[0], bytes=14)
    host.saw(type="sent", packet="PUBACK", clientId="c2")
    assert not any(x.get("clientId") == "c2" for x in client.lines), client.lines
    nodes[2].kill()
    topic.saw(type="silent", node=ids[2])
    assert clients[1].publish("stir/after", "x", 1) == 0
    topic.saw(type="received", topic="stir/after", clientId="c1", node=ids[1])
    client.saw(type="sent", packet="PUBLISH", topic="stir/after", node=ids[0])
    clients[0].drop()
    client.saw(type="event", event="MQTT_SESSION_STOP", clientId="c0")
    moved = Client(nodes[1].port, 5)  # the same client on another node
    moved.connect("c0", user="somebody")
    client.saw(type="received", packet="CONNECT", clientId="c0", userId="somebody", node=ids[1])
    client.saw(type="sent", packet="CONNACK", reason=0, node=ids[1])
    for t in (topic, client, host):
        times = [x["at"] for x in t.lines]
        assert all(a <= b + 5000 for a, b in zip(times, times[1:])), times
        assert "secret" not in json.dumps(t.lines)
        t.end()


@slow("takes about 10 s")
def test_trace_ends_on_timeout_or_disconnect(w):
    n, port = api_node(w)
    c = Client(n.port, 5)
    c.connect("c")
    assert ctl(w, n, "trace", "client", "c", "--for", "2h")[0] == 64
    assert api_request(port, "GET", "/trace", READ, tenant_id="default") \
        == (400, "one of client_id, topic_filter and address must be set")
    assert api_request(port, "GET", "/trace", READ, tenant_id="default", address="nowhere")[0] == 400
    timed = Trace(w, n, "client", "c", "--for", "5s")
    publish_until_traced([c], timed, packet="PUBLISH", clientId="c")
    for _ in range(12):  # more than the number of concurrent traces
        t = Trace(w, n, "client", "c")
        publish_until_traced([c], t, packet="PUBLISH", clientId="c")
        t.end()
    with socket.create_connection(("127.0.0.1", port)) as s:  # in chunks, as a browser reads it
        s.sendall(b"GET /trace HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\ntenant_id: default\r\nclient_id: c\r\n"
                  b"seconds: 5\r\n\r\n" % READ.encode())
        got = b""
        while not got.endswith(b"\r\n0\r\n\r\n"):
            c.publish("stir/x", "x", 0)
            part = s.recv(65536)
            assert part, got
            got += part
    assert b"Transfer-Encoding: chunked" in got and b'"packet":"PUBLISH"' in got, got
    assert timed.p.wait(DEADLINE) == 0


def test_top_ranks_clients_of_all_nodes(w):
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: [assert_voter_count(p, 3) for p in ports])
    slow = Client(nodes[2].port, 5)  # one message at a time, without acknowledgement
    slow.connect("slow", p=[(0x21, 1)])
    slow.acks = False
    slow.subscribe(("plant/hall/slow", 1))
    late = Client(nodes[2].port, 5)
    late.connect("late", clean=False, p=[(0x21, 1), (0x11, 600)])
    late.acks = False
    late.subscribe(("plant/hall/slow", 1))
    clients = [Client(n.port, 5) for n in nodes]
    for i, c in enumerate(clients):
        c.connect("busy%d" % i)

    def busy():
        for i, c in enumerate(clients):
            for k in range(10 * (3 - i)):
                c.publish("plant/hall/%d" % k, "x", 0)
            c.publish("office/x", "x", 1)
        clients[0].publish("plant/hall/slow", "x", 1)
        got = api_get(ports[1], "/top", limit=3)
        assert [c["clientId"] for c in got["clients"]] == ["busy0", "busy1", "busy2"], got
        assert [t["topicFilter"] for t in got["topics"]] == ["plant/hall/#", "office/x"], got
        assert len(got["nodes"]) == 3 and all(n["publishedPerSecond"] > 0 for n in got["nodes"]), got
        assert got["listeners"][0]["perSecond"] >= got["clients"][0]["perSecond"] > 0, got
        assert {s["clientId"] for s in got["slowest"]} == {"slow", "late"}, got
        assert all(s["queued"] > 2 and s["ageSeconds"] > 0 for s in got["slowest"]), got
        return got
    got = retry(busy)
    assert "incomplete" not in got
    total = sum(n["publishedPerSecond"] for n in got["nodes"])
    assert abs(sum(c["perSecond"] for c in got["clients"]) - total) < 0.1 * total + 1, got
    output = checked_output(ctl(w, nodes[0], "top"))
    assert "PUBLISHED/S" in output and "plant/hall/#" in output and "SLOWEST SUBSCRIBER" in output, output
    nodes[1].kill()
    retry(lambda: assert_equal(len(api_get(ports[0], "/top")["nodes"]), 2))


def test_metrics_show_the_condition_of_a_node(w):
    """Disk, certificates, refused logins and queued messages."""
    def prepare(n):
        crt, key = n.certificate()
        n.add_listener("tls", 'certFile = "%s"; keyFile = "%s";' % (crt, key))
        n.file("passwords", "")
        n.locked = free_port()
        n.edit("listeners = ( ", 'listeners = ( { kind = "tcp"; address = "127.0.0.1:%d"; auth = "password"; }, ' % n.locked)
    n, metric = metrics_node(w, 'auth : { password_file = "@DIR@/passwords"; };\n', prepare=prepare, data=True)
    disk = os.statvfs(n.dir)
    assert 0 < metric("bilrost_disk_free_bytes") <= metric("bilrost_disk_bytes") == disk.f_blocks * disk.f_frsize
    left = metric("bilrost_certificate_expires_timestamp_seconds") - time.time()
    assert 1.9 * 86400 < left <= 2 * 86400, left
    assert metric("bilrost_logins_refused_total") == 0 == metric("bilrost_queue_age_seconds")
    c = Client(n.locked, 5)
    c.connect("x", user="u", password="p", ok=False)
    assert c.expect(CONNACK).reason == 0x86
    text = api_request(n.api, "GET", "/metrics", READ)[1]
    assert 'bilrost_logins_refused_total{reason="credentials"} 1\n' in text, text
    slow, pub = Client(n.port, 5), Client(n.port, 5)
    slow.connect("slow", p=[(0x21, 1)])
    slow.acks = False
    slow.subscribe(("t", 1))
    pub.connect("pub")
    for i in range(3):
        pub.publish("t", "x", 1)
    retry(lambda: assert_equal(metric("bilrost_queue_age_seconds") > 0, True))
    slow.drop()
    retry(lambda: assert_equal(metric("bilrost_queue_age_seconds"), 0))


def test_api_respects_tenant_limits(w):
    """And does not change retained messages of the broker."""
    n, port = api_node(w, config="tenants : { default : { maxRetained = 2; maxInMsgsPerSec = 5; }; };\n")
    head = dict(tenant_id="default", qos=0, client_type="t")

    def put(on):
        return retry(lambda: other(api_request(port, "POST", "/retain", OPERATE, b"x", topic=on, **head), (429, "BACK_PRESSURE_REJECTED")))
    assert [put(t) for t in ("$SYS/broker/connection/kept/state", "a", "b")] == [(200, "RETAINED"), (200, "RETAINED"), (400, "EXCEED_LIMIT")]
    assert api_request(port, "DELETE", "/retain", OPERATE, tenant_id="default", expiry_seconds=3600) == (200, '{"removed":0}')
    assert api_request(port, "DELETE", "/retain", OPERATE, tenant_id="default", expiry_seconds=0) == (200, '{"removed":1}')
    assert api_get(port, "/retain", tenant_id="default", topic_filter="$SYS/broker/connection/kept/state")["messages"], "it is deleted"
    assert api_get(port, "/retain", tenant_id="default") == {"messages": []}
    answers = {api_request(port, "POST", "/pub", OPERATE, b"x", topic="t", **head) for _ in range(50)}
    assert (429, "BACK_PRESSURE_REJECTED") in answers, answers


def other(got, than):
    assert got != than
    return got
