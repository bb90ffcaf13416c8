"""Searches of operators: clients by part of a name, topics by level, live messages, failures, tenants.
SPDX-License-Identifier: Apache-2.0"""
import base64
import json
import os
import threading
import time
import urllib.request

from accounts import CHANGE_TIMEOUT, login
from api import OPERATE, READ, api_get, api_node, api_request, with_api
from case_runner import has_speed_target, slow
from clusters import assert_all_ready, assert_voter_count, cluster_with_api
from ctl import checked_output, ctl
from deadlines import DEADLINE
from mqtt import CONNACK, Client
from timing import report_speed
from waiting import assert_equal, retry

D = {"tenant_id": "default"}


def pages(port, path, key, **headers):
    """All rows of a list, and the number of pages."""
    rows, after, count = [], {}, 0
    while count == 0 or after:
        page = api_get(port, path, **D, **headers, **after)
        rows += page[key]
        after = {"after": page["after"]} if "after" in page else {}
        count += 1
        assert count < 100, rows
    return rows, count


def with_users(w, count, *names):
    """A cluster where these users can log in with the password x."""
    ports = []
    nodes = w.cluster(count, prepare=lambda n: ports.append(with_api(n)), auth="password")
    retry(lambda: assert_all_ready(ports))
    for name in names:
        checked_output(ctl(w, nodes[0], "user", "add", name, stdin="x\n"))
        for n in nodes:
            retry(lambda n=n, name=name: login(n, name, "x"), CHANGE_TIMEOUT).disconnect()
    return nodes, ports


def test_clients_are_found_by_part_of_a_name(w):
    """Searches client identifiers, users and addresses; of clients that are connected to any node, or disconnected."""
    nodes, ports = with_users(w, 3, "hall0", "hall1")
    live = [login(nodes[i % 3], "hall%d" % (i % 2), "x", "pump-%02d" % i) for i in range(30)]
    for i in range(12):
        login(nodes[i % 3], "hall%d" % (i % 2), "x", "away-pump-%02d" % i, clean=False, p=[(0x11, 600)]).disconnect()
    retry(lambda: assert_equal(len(api_get(ports[1], "/sessions", **D, contains="pump", online="true")["sessions"]), 30))
    names = lambda port, **h: [s["clientId"] for s in pages(port, "/sessions", "sessions", **h)[0]]
    assert names(ports[0], contains="p-07") == ["away-pump-07", "pump-07"]
    hall1 = ["away-pump-%02d" % i for i in range(1, 12, 2)] + ["pump-%02d" % i for i in range(1, 30, 2)]
    for port in ports:
        assert names(port, contains="all1") == names(port, user_id="hall1", limit=4) == hall1
    assert names(ports[1], user_id="all1") == []
    assert api_get(ports[1], "/sessions", **D, user_id="hall1")["sessions"][0]["userId"] == "hall1"
    assert len(names(ports[2], contains="127.0.0.1:")) == 30
    assert names(ports[2], contains="nothing") == []
    rows, count = pages(ports[0], "/sessions", "sessions", contains="ump-", limit=5)
    assert len(rows) == 42 and count in (9, 10), (len(rows), count)
    assert live[0].publish("a/b", "12345", 1) == 0x10
    one = api_get(ports[1], "/session", **D, client_id="pump-00")
    assert one["published"] == 1 and one["delivered"] == 0 and one["receivedBytes"] > 10 and one["sentBytes"] > 4, one
    live[0].subscribe(("a/b", 1))
    assert live[1].publish("a/b", "12345", 1) == 0 and live[0].message() == ("a/b", "12345")
    assert api_get(ports[1], "/session", **D, client_id="pump-00")["delivered"] == 1


@has_speed_target
@slow("20,000 sessions")
def test_users_are_found_among_20000_stored_sessions(w):
    """All of their clients are disconnected."""
    nodes, ports = with_users(w, 3, "crowd", "ann")
    bench = os.path.join(os.path.dirname(w.args.broker), "bilrost-bench")
    for i in range(4):  # below the limit of open files
        w.tool(bench, "conn", "--persistent", "--subscribers", "5000", "--publishers", "0", "--username", "crowd", "--password", "x",
               "--quiet", "--prefix", "crowd%d" % i, *[a for n in nodes for a in ("--host", "127.0.0.1:%d" % n.port)], within=4 * DEADLINE)
        login(nodes[0], "ann", "x", "crowd%d-x" % i, clean=False, p=[(0x11, 600)]).disconnect()
    retry(lambda: assert_equal(api_get(ports[0], "/tenant", **D)["clients"], 0))
    longest = 0

    def timed(port, **h):
        nonlocal longest
        began = time.monotonic()
        page = api_get(port, "/sessions", **D, **h)
        longest = max(longest, time.monotonic() - began)
        return page
    for port in ports:
        assert len(timed(port, contains="ann", limit=50)["sessions"]) == 4
        seen, after = 0, {}
        while seen == 0 or after:
            page = timed(port, user_id="crowd", limit=1000, **after)
            seen += len(page["sessions"])
            after = {"after": page["after"]} if "after" in page else {}
        assert seen == 20000, seen
    report_speed("the longest answer", longest, 1)


def test_stored_session_shows_user_and_queue_age(w):
    (n,), (port,) = with_users(w, 1, "ann")
    c = login(n, "ann", "x", "away", clean=False, p=[(0x11, 600)])
    c.subscribe(("a", 1))
    c.disconnect()
    retry(lambda: assert_equal(api_get(port, "/sessions", **D)["sessions"][0]["online"], False))
    got = api_get(port, "/session/inbox", **D, client_id="away")
    assert got["userId"] == "ann" and "oldestAt" not in got, got
    assert api_request(port, "POST", "/pub", OPERATE, b"x", **D, topic="a", qos=1, client_type="t") == (200, "OK")
    got = api_get(port, "/session/inbox", **D, client_id="away")
    assert got["queued"] == 1 and abs(got["oldestAt"] - got["lastActiveAt"]) < 600000, got


@slow("takes about 10 s")
def test_retained_topics_are_listed_by_level(w):
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_all_ready(ports))
    c = Client(nodes[0].port, 5)
    c.connect("c")
    topics = ["a", "a-1", "a/", "a/b", "a/b-1", "a/b/c", "a/b/c/d", "a/z", "/x", "//y", "z/ü", "z/\U0001f600/é"]
    topics += ["many/%03d/state" % i for i in range(250)] + ["leaves/%03d" % i for i in range(250)]
    for t in topics:
        assert c.publish(t, "payload of " + t, 1, retain=True) in (0, 0x10)

    def level(prefix, port=ports[1], **h):
        if prefix:
            h["prefix"] = prefix.encode().decode("latin-1")
        return [e.get("branch") or e["topic"] for e in pages(port, "/retain/level", "entries", **h)[0]]
    top = [t for t in level("") if t != "$SYS/"]
    assert top == ["/", "a", "a-1", "a/", "leaves/", "many/", "z/"], top
    retry(lambda: assert_equal(level("")[0], "$SYS/"))
    assert level("/") == ["//", "/x"] and level("//") == ["//y"]
    assert level("a/") == ["a/", "a/b", "a/b-1", "a/b/", "a/z"], level("a/")
    assert level("a/b/") == ["a/b/c", "a/b/c/"] and level("b/") == []
    assert level("z/") == ["z/ü", "z/\U0001f600/"]
    for limit in (1, 7, 100, 1000):
        assert level("many/", limit=limit) == ["many/%03d/" % i for i in range(250)] if limit > 1 else True
        assert level("leaves/", ports[2], limit=max(limit, 3)) == ["leaves/%03d" % i for i in range(250)]
    got = api_get(ports[0], "/retain/level", **D, prefix="a/b/", payload="true", limit=1)
    assert got["entries"][0]["payload"] == "payload of a/b/c" and got["after"] == "a/b/c", got
    got = api_get(ports[0], "/retain/level", **D, prefix="z/", payload=14)["entries"][0]
    assert got["payload"] == "payload of z/" and got["bytes"] == 15, got  # ü is not cut in half
    assert api_get(ports[0], "/retain/level", **D, prefix="a/b/", after="a/b/c")["entries"] == [{"branch": "a/b/c/"}]
    for bad in ("a", "a/+/", "#/"):
        assert api_request(ports[0], "GET", "/retain/level", READ, **D, prefix=bad)[0] == 400, bad


class MessageStream:
    """GET /messages, read in another thread."""

    def __init__(self, port, topic_filter):
        q = urllib.request.Request("http://127.0.0.1:%d/messages" % port, headers={
            "Authorization": "Bearer " + READ, "tenant_id": "default", "topic_filter": topic_filter, "seconds": "300"})
        self.answer, self.lines = urllib.request.urlopen(q, timeout=DEADLINE), []
        self.thread = threading.Thread(target=self.read, daemon=True)
        self.thread.start()

    def read(self):
        for line in self.answer:
            if line.strip():
                self.lines.append(json.loads(line))

    def find(self, **want):
        return [x for x in self.lines if all(x.get(k) == v for k, v in want.items())]


def test_live_messages_are_shown(w):
    """Each message is shown once with its payload, for publishers on any node and without subscribers."""
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3))
    watch = MessageStream(ports[0], "hall/#")
    clients = [Client(n.port, 5) for n in nodes]
    for i, c in enumerate(clients):
        c.connect("c%d" % i)
    clients[0].subscribe(("hall/+", 1))

    def begun(c):
        c.publish("hall/begin", "x", 0)
        assert watch.find(topic="hall/begin", clientId=c.cid)
    for c, name in zip(clients, ("c0", "c1", "c2")):
        c.cid = name
        retry(lambda c=c: begun(c))  # below the display rate
    binary = bytes(range(1, 256))
    clients[1].publish("hall/text", "grün <b>", 1, retain=True)
    clients[2].publish("hall/deep/er", binary, 2)
    clients[0].publish("other", "secret", 1)
    assert api_request(ports[2], "POST", "/pub", OPERATE, b"", **D, topic="hall/api", qos=0, client_type="t")[0] == 200
    big = b"\xc3\xa4" * 40000
    clients[0].publish("hall/big", big, 1)
    for name in ("text", "deep/er", "api", "big"):
        retry(lambda name=name: assert_equal(len(watch.find(topic="hall/" + name)), 1))
    text, deep = watch.find(topic="hall/text")[0], watch.find(topic="hall/deep/er")[0]
    assert text["payload"] == "grün <b>" and text["retain"] and text["qos"] == 1 and text["clientId"] == "c1", text
    assert base64.b64decode(deep["payloadBase64"]) == binary and deep["bytes"] == 255, deep
    seen = watch.find(topic="hall/big")[0]
    assert seen["bytes"] == 80000 and seen["payload"] == "ä" * 32768, (seen["bytes"], len(seen["payload"]))
    assert not watch.find(topic="other") and {x["type"] for x in watch.lines} <= {"message", "missed"}
    nodes[2].kill()
    retry(lambda: assert_equal(len(watch.find(type="silent")), 1))
    for i in range(2000):  # above the display rate, messages are left out and counted
        clients[1].publish("hall/flood", "%d" % i, 0)
    retry(lambda: watch.find(type="missed")[0])
    clients[0].publish("hall/end", "x", 1)
    retry(lambda: assert_equal(len(watch.find(topic="hall/end")), 1))

    def all_counted():  # the flood is on another node than the last message
        assert len(watch.find(topic="hall/flood")) + sum(x["count"] for x in watch.find(type="missed")) >= 2000
    retry(all_counted)


def test_client_failures_are_recorded(w):
    ports = []
    nodes = w.cluster(3, prepare=lambda n: ports.append(with_api(n)), started=2)
    nodes[2].edit("workers = %d" % w.args.workers, "workers = 1")  # each event loop counts its own repeated failures
    nodes[2].start()
    retry(lambda: assert_all_ready(ports))
    retry(lambda: assert_voter_count(ports[0], 3))
    failures = lambda port=ports[0], **h: api_get(port, "/failures", **D, **h)["failures"]
    duplicates = [Client(n.port, 5) for n in nodes]  # three devices with one client identifier
    for c in duplicates:
        c.connect("duplicate")
    retry(lambda: assert_equal([f["event"] for f in failures(client_id="duplicate")], ["KICKED", "KICKED"]))
    for _ in range(2):
        odd = Client(nodes[2].port, 5)
        odd.connect("odd")
        odd.publish("a/+", "x", 0)
        odd.closed()
    retry(lambda: assert_equal([f["times"] for f in failures(ports[1], client_id="odd") if f["event"] == "INVALID_TOPIC"], [2]))
    got = [f for f in failures(client_id="odd") if f["event"] == "INVALID_TOPIC"][0]
    assert got["topic"] == "a/+" and got["address"].startswith("127.0.0.1:"), got
    assert got["node"] == api_get(ports[2], "/cluster")["local"] and got["what"], got
    times = [f["at"] for f in failures()]
    assert len(times) >= 3 and times == sorted(times, reverse=True)
    assert len(failures(limit=1)) == 1 and failures(client_id="nobody") == []
    full = Client(nodes[0].port, 5)
    full.connect("x" * 2000, ok=False)
    assert full.expect(CONNACK).reason == 0
    full.publish("#", "x", 0)
    retry(lambda: assert_equal(failures(client_id="x" * 2000)[0]["clientId"], "x" * 1024))


def test_tenants_show_their_usage(w):
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3))
    clients = [Client(n.port, 5) for n in nodes]
    for i, c in enumerate(clients):
        c.connect("c%d" % i, clean=False, p=[(0x11, 600)])
        c.subscribe(("a/%d" % i, 1 | 32))  # a read of retained messages could deliver the next one twice
        c.publish("a/%d" % i, "x" * 100, 1, retain=True)

    def full():
        t = api_get(ports[1], "/tenants")
        assert "incomplete" not in t and [x["tenantId"] for x in t["tenants"]] == ["default"], t
        t = t["tenants"][0]
        assert (t["clients"], t["sessions"], t["delivered"]) == (3, 3, 3), t
        assert t["published"] >= 3, t  # including $SYS
        assert t["retained"] >= 3 and t["retainedBytes"] > 300 and t["routes"] >= 3, t
        assert t["publishedBytes"] > 300 and t["deliveredBytes"] > 300 and t["dropped"] == 0, t
    retry(full)
    one = api_get(ports[2], "/tenant", **D)
    assert one["clients"] == 3 and one["limits"]["maxConnections"] == 0, one
    inbox = [s for s in one["settings"] if s["name"] == "SessionInboxSize"][0]
    assert (inbox["value"], inbox["default"]) == (0, 0) and "queue" in inbox["meaning"], inbox
    assert api_request(ports[0], "GET", "/tenant", READ, tenant_id="nobody") == (404, "no such tenant")
    nodes[0].kill()
    retry(lambda: assert_equal(api_get(ports[1], "/tenants")["tenants"][0]["clients"], 2))


def test_tenants_show_their_limits_and_settings(w):
    _, port = api_node(w, config="tenants : { acme : { maxConnections = 7; SessionInboxSize = 99; }; };\n")
    one = api_get(port, "/tenant", tenant_id="acme")
    assert one["limits"]["maxConnections"] == 7 and one["tenantId"] == "acme", one
    assert [s["value"] for s in one["settings"] if s["name"] == "SessionInboxSize"] == [99]
    assert [t["tenantId"] for t in api_get(port, "/tenants")["tenants"]] == ["acme", "default"]


@slow("needs much processor time")
def test_subscriptions_of_one_client_fill_several_pages(w):
    """Each row repeats the client identifier, so the rows of one client exceed a message between nodes."""
    nodes, ports = cluster_with_api(w, 2)
    filters = ["f/%d" % i for i in range(300)]
    clients, want = [], []
    for name, is_clean, own in (("a", True, filters[:2]), ("b" * 60000, True, filters), ("c" * 60000, False, filters[:100]),
                                ("d#0123456789abcdef", True, filters[:2]), ("e", False, filters[:2])):
        clients.append(Client(nodes[1].port, 4))
        clients[-1].connect(name, clean=is_clean)
        assert set(clients[-1].subscribe(*[(f, 0) for f in own])) == {0}
        want += [(name[0], f) for f in own]

    def listed(**params):
        return sorted((row["clientId"][0], row["topicFilter"]) for row in pages(ports[0], "/subs", "subscriptions", **params)[0])
    assert listed() == sorted(want)
    assert listed(limit=1) == sorted(want)
    assert listed(client_id="c" * 60000) == sorted(row for row in want if row[0] == "c")
    exported = checked_output(ctl(w, nodes[0], "export"))
    assert exported.count('"topicFilter"') == sum(row[0] in "ce" for row in want)


def test_client_with_huge_filters_is_described(w):
    """JSON needs six bytes for a control character."""
    nodes, ports = cluster_with_api(w, 2)
    c = Client(nodes[1].port, 4)
    c.connect("c")
    filters = ["needle/#"] + ["%d/" % i + "\x01" * 4000 for i in range(750)] + ["needle/+"]
    for first in range(0, len(filters), 100):
        assert set(c.subscribe(*[(f, 0) for f in filters[first:first + 100]])) == {0}

    for path in ("/session", "/session/inbox"):
        answer = api_get(ports[0], path, **D, client_id="c")
        assert answer["moreTopicFilters"] and 0 < len(answer["topicFilters"]) < len(filters)
    assert len(api_get(ports[0], "/explain", **D, client_id="c", topic="needle/x")["subscriptions"]) == 2
    assert sorted(row["topicFilter"] for row in pages(ports[0], "/subs", "subscriptions")[0]) == sorted(filters)

    stored = Client(nodes[1].port, 4)
    stored.connect("stored", clean=False)
    assert set(stored.subscribe(*[(f, 0) for f in filters[:100]])) == {0}
    assert api_get(ports[0], "/session/inbox", **D, client_id="stored")["moreTopicFilters"]
