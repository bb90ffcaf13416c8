"""What operators see of queues and of dropped messages.  SPDX-License-Identifier: Apache-2.0"""
import json
import re
import time

from api import ADMIN, OPERATE, api_get, api_node, api_request, wait_detached, with_api
from case_runner import slow
from clients import connected, subscribed
from clusters import assert_voter_count, cluster_with_api, wait_three_voters
from ctl import checked_output, ctl
from logs import log_of
from mqtt import PUBLISH, Client
from waiting import assert_equal, retry

SESSION_EXPIRY, RECEIVE_MAXIMUM = 0x11, 0x21
T = {"tenant_id": "default"}


def subscriber(n, name, topic, expiry=600, window=None):
    """A client that acknowledges nothing. expiry 0: with a clean session."""
    c = Client(n.port, 5)
    c.connect(name, clean=not expiry, p=[(SESSION_EXPIRY, expiry)] + ([(RECEIVE_MAXIMUM, window)] if window else []))
    c.acks = False
    assert c.subscribe((topic, 1)) == [1]
    return c


def absent(n, port, name, topic, expiry=600):
    subscriber(n, name, topic, expiry).disconnect(wait=True)
    wait_detached(port, name)


def publish(n, topic, count, qos=1):
    c = Client(n.port, 5)
    c.connect("")
    for i in range(count):
        c.publish(topic, "m%d" % i, qos)
    c.publish("nobody", "", 1)
    c.disconnect()


def drop_alarms(port):
    return {a["cause"]: a for a in api_get(port, "/status")["alarms"] if "cause" in a}


def logged(nodes, text):
    """The sum of the numbers in the log lines about drops that contain this text."""
    lines = [x for n in nodes for x in log_of(n).split("\n") if " messages.dropped: " in x and text in x]
    return sum(int(re.search(r"dropped (\d+) message", x).group(1)) for x in lines)


def all_messages(port, name, limit):
    """Reads a queue in pages of this size."""
    page = api_get(port, "/queue", client_id=name, limit=limit, payload="true", **T)
    messages = page["messages"]
    while "after" in page:
        assert len(page["messages"]) == limit
        page = api_get(port, "/queue", client_id=name, limit=limit, payload="true", after=page["after"], **T)
        assert page["messages"]
        messages = messages + page["messages"]
    return messages


def purge(port, name):
    status, text = api_request(port, "DELETE", "/queue", token=ADMIN, client_id=name, **T)
    assert status == 200, text
    return json.loads(text)["purged"]


def test_drops_raise_an_alarm_with_their_clients(w):
    """On all nodes, until an operator acknowledges it. The log has the same numbers."""
    ports, odd = [], "odd \x1b[2J"
    nodes = w.cluster(3, prepare=lambda n: (n.edit("data_dir", "tenants : { default : { SessionInboxSize = 5; }; };\ndata_dir"),
                                            ports.append(with_api(n))))
    absent(nodes[0], ports[0], "away", "a")
    online = subscriber(nodes[1], odd, "b", window=1)
    publish(nodes[2], "a", 20, qos=0)
    retry(lambda: assert_equal([(d["clientId"], d["count"], d["qos0"]) for d in api_get(ports[0], "/drops")["drops"]], [("away", 15, True)]))
    assert drop_alarms(ports[0]) == {}, "QoS 0 raises no alarm"
    publish(nodes[2], "a", 35)
    for port in ports:
        retry(lambda: assert_equal(drop_alarms(port)["queue_limit"]["dropped"], 30))
    output = checked_output(ctl(w, nodes[1], "status"))
    assert re.search(r"warning: 30 messages were dropped because the queue was at its limit \(\d+ s ago\): 30 for away\n +-> raise SessionInboxSize", output), output
    assert re.search(r"^away +default +30 +1, 2 .* the queue was at its limit\naway +default +15 +0 ", checked_output(ctl(w, nodes[2], "drops", "away")), re.M)
    assert api_get(ports[1], "/session/inbox", client_id="away", **T)["dropped"] == 30
    assert "dropped by the queue of the session: 30" in checked_output(ctl(w, nodes[0], "explain", "away", "a"))
    assert api_request(ports[1], "DELETE", "/drops/alarms", token=OPERATE) == (200, '{"acknowledged":30}')
    assert [drop_alarms(port) for port in ports] == [{}] * 3
    publish(nodes[2], "a", 2)
    publish(nodes[2], "b", 5)
    assert purge(ports[0], odd) == 5
    retry(lambda: assert_equal({k: [(c["clientId"], c["count"]) for c in a["clients"]] for k, a in drop_alarms(ports[2]).items()},
                               {"queue_limit": [("away", 2)], "purged": [(odd, 5)]}))
    assert r'5 for "odd \x1b[2J"' in checked_output(ctl(w, nodes[0], "status"))
    retry(lambda: assert_equal(logged(nodes, "1 or 2 for a disconnected client: the queue was at its limit tenant=default client_id=away"), 32))
    assert logged(nodes, "for a connected client: an operator purged the queue") == 5
    retry(lambda: assert_equal(sum(sum(n["dropped"]) for n in api_get(ports[0], "/history")["nodes"]), 37))
    retry(lambda: assert_equal(sum(n["queued"][-1] for n in api_get(ports[0], "/history")["nodes"]), 10))
    online.drop()


def test_queues_are_ranked_shown_and_purged(w):
    nodes, ports = cluster_with_api(w, 3)
    absent(nodes[0], ports[0], "away", "a/#")
    absent(nodes[0], ports[0], "empty", "none")
    hung, clean = subscriber(nodes[1], "hung", "h", window=1), subscriber(nodes[2], "clean", "c", expiry=0, window=1)
    publish(nodes[0], "a/1", 7)
    publish(nodes[0], "a/0", 3, qos=0)
    publish(nodes[0], "h", 20)
    publish(nodes[0], "c", 16)

    def ranking(**more):
        return [(q["clientId"], q["kind"], q["online"], q["queued"]) for q in api_get(ports[0], "/queues", **T, **more)["queues"]]
    retry(lambda: assert_equal(ranking(), [("hung", "persistent", True, 20), ("clean", "clean", True, 16), ("away", "persistent", False, 10)]))
    assert [q[0] for q in ranking(limit=1) + ranking(contains="wa")] == ["hung", "away"]
    assert re.search(r"^away +persistent +away +- +10 .* \d+ s +-$", checked_output(ctl(w, nodes[1], "queue", "list")), re.M)
    for limit in (1, 3, 7, 10):
        messages = all_messages(ports[limit % 3], "away", limit)
        assert [(m["topic"], m["qos"], m["bytes"], m["payload"]) for m in messages] == \
            [("a/1", 1, 2, "m%d" % i) for i in range(7)] + [("a/0", 0, 2, "m%d" % i) for i in range(3)], messages
    assert abs(messages[0]["publishedAt"] / 1000 - time.time()) < 600
    output = checked_output(ctl(w, nodes[2], "queue", "show", "away", "2", "--limit", "2"))
    assert re.search(r"^3 +a/1 +1 +2 B +\d+ s +m2\n4 .* m3\n2 of 10 messages; the next ones are after 4$", output, re.M), output
    assert ctl(w, nodes[2], "queue", "show", "away", "x")[0] == 1
    assert "only persistent sessions" in ctl(w, nodes[2], "queue", "purge", "clean", "--yes")[2]
    assert "needs --yes" in ctl(w, nodes[2], "queue", "purge", "hung")[2]
    assert checked_output(ctl(w, nodes[2], "queue", "purge", "hung", "--yes")) == "purged: 20\n"
    assert [q[0] for q in ranking()] == ["clean", "away"]
    retry(lambda: assert_equal(api_get(ports[0], "/tenant", **T)["dropped"], 20))
    assert api_request(ports[0], "DELETE", "/queue", token=ADMIN, client_id="\xff$share/g/t", **T) == (400, "client_id is not valid UTF-8")
    first = hung.expect(PUBLISH)  # the client continues with later messages
    hung.acks = True
    hung.send(4, 0, first.pid.to_bytes(2, "big"))
    publish(nodes[0], "h", 1)
    assert hung.message() == ("h", "m0")
    retry(lambda: assert_equal(api_get(ports[0], "/top")["slowest"][-1]["clientId"], "clean"))
    clean.drop()


def test_queues_of_shared_subscriptions_have_their_filter_as_name(w):
    """Everywhere, also in the log. They are not sessions."""
    n, port = api_node(w, config="tenants : { default : { SessionInboxSize = 12; MaxGroupFanout = 2; }; };\n")
    plain, ordered = "$share/g/jobs/#", "$oshare/o/jobs/#"
    absent(n, port, "away", ordered)
    worker = subscriber(n, "worker", plain, window=2)
    publish(n, "jobs/first", 1)
    time.sleep(0.2)
    for i in range(13):  # each from another publisher
        publish(n, "jobs/%d" % i, 1)
    queues = api_get(port, "/queues", **T)["queues"]
    assert [(q["clientId"], q["kind"], q["members"], q["queued"], q["dropped"]) for q in queues] == \
        [(ordered, "shared", 0, 12, 2), (plain, "shared", 1, 12, 2)], queues
    assert [s["clientId"] for s in api_get(port, "/sessions", **T)["sessions"]] == ["away", "worker"]
    assert api_get(port, "/tenant", **T)["sessions"] == 2
    for q in queues:
        messages = all_messages(port, q["clientId"], 5)
        assert sorted(m["topic"] for m in messages) == sorted(["jobs/first"] + ["jobs/%d" % i for i in range(11)])
        assert abs(q["oldestAt"] - min(m["publishedAt"] for m in messages)) < 100, (q, messages)
    assert re.search(r"^\$share/g/jobs/# +shared +1 connected +- +12 ", checked_output(ctl(w, n, "queue")), re.M)
    assert checked_output(ctl(w, n, "queue", "purge", plain, "--yes")) == "purged: 12\n"
    assert all_messages(port, plain, 5) == [] and len(all_messages(port, ordered, 5)) == 12
    assert drop_alarms(port)["purged"]["what"].endswith(": 12 for " + plain)
    third = subscriber(n, "third", "$share/h/jobs/#")
    publish(n, "jobs/last", 1)
    assert drop_alarms(port)["fanout_limit"]["clients"][0]["clientId"] in (plain, ordered, "$share/h/jobs/#")
    assert logged([n], "for a shared subscription: an operator purged the queue tenant=default client_id=" + plain) == 12
    shown = log_of(n) + json.dumps(api_get(port, "/failures", **T), ensure_ascii=False)
    assert "\\xff" not in shown and "\ufffd" not in shown, shown
    worker.drop()
    third.drop()


def test_top_shows_the_age_of_the_oldest_message(w):
    """Also if that message is in flight, and if later messages of QoS 0 have arrived."""
    n, port = api_node(w)
    clients = [subscriber(n, "stored", "t", window=2), subscriber(n, "clean", "t", expiry=0, window=2)]
    publish(n, "t", 1)
    time.sleep(2.1)
    publish(n, "t", 3)
    publish(n, "t", 1, qos=0)
    slowest = {s["clientId"]: s["ageSeconds"] for s in api_get(port, "/top")["slowest"]}.items()
    assert len(slowest) == len(clients) and all(age >= 2 for _, age in slowest), slowest
    assert int(re.search(r"^bilrost_queue_age_seconds (\d+)", checked_output(ctl(w, n, "metrics")), re.M).group(1)) >= 2


def test_sessions_that_expire_together_are_all_logged(w):
    """More than the log takes in one second; a node that stops logs the rest."""
    n, port = api_node(w)
    names = ["device-%d" % i for i in range(300)]
    clients = [subscriber(n, name, "t", expiry=1, window=1) for name in names]
    publish(n, "t", 3)
    for c in clients:
        c.drop()
    retry(lambda: assert_equal(drop_alarms(port)["session_expired"]["dropped"], 900))
    assert drop_alarms(port)["session_expired"]["what"].endswith(", 885 for others")
    assert 'mqtt_dropped_messages_total{cause="session_expired",qos="1-2"} 900\n' in checked_output(ctl(w, n, "metrics"))
    assert n.terminate() == 0
    assert sorted(re.findall(r"dropped 3 messages .*: the session expired .*client_id=(\S+)", log_of(n))) == sorted(names)


@slow("takes about 10 s")
def test_drops_outside_queues_are_counted(w):
    """Receivers above a fan-out limit, messages for a node that dies, and acknowledgements from memory without a quorum."""
    ports = []
    tenants = "tenants : { default : { MaxPersistentFanout = 1; Durability = 2; }; };\n"
    nodes = w.cluster(3, prepare=lambda n: (n.edit("data_dir", tenants + "data_dir"), ports.append(with_api(n))))
    retry(lambda: [assert_voter_count(p, 3) for p in ports])
    for name, topic in (("one", "wide"), ("two", "wide"), ("only", "narrow")):
        absent(nodes[0], ports[0], name, topic)
    clean = subscriber(nodes[2], "clean", "live", expiry=0)
    c = Client(nodes[0].port, 5)
    c.connect("publisher")
    assert c.publish("wide", "x", 1) == 0x97
    assert [x["clientId"] for x in drop_alarms(ports[0])["fanout_limit"]["clients"]] in (["one"], ["two"])
    nodes[2].kill()
    assert c.publish("live", "x", 1) == 0
    retry(lambda: assert_equal(logged(nodes, "clean sessions ended with their node"), 1))
    nodes[1].kill()
    assert c.publish("narrow", "x", 1) == 0
    retry(lambda: assert_equal(logged(nodes, "could not be stored tenant=default client_id=only"), 1))
    clean.drop()


def test_messages_for_a_killed_node_count_once(w):
    """The nodes also keep reports of these messages for it, which are no messages."""
    ports = []
    nodes = w.cluster(3, prepare=lambda n: ports.append(with_api(n)))
    wait_three_voters(nodes)
    display, meter = subscribed(nodes[0], "reading", 1), connected(nodes[1])
    nodes[0].kill()
    for _ in range(20):
        meter.publish("reading", "x", 1)
    assert 0 < sum(d["count"] for d in api_get(ports[1], "/drops")["drops"]) <= 20
    display.drop()
