"""Wills when a node stops or dies, and the clean sessions that have one.  SPDX-License-Identifier: Apache-2.0"""
import json
import select
import time

from api import admin_request, api_get, expect_ok
from case_runner import slow
from clients import PERSISTENT, answers_ping, connected, publish_acked, subscribed
from clusters import wait_three_voters
from connectors import command, queue_node
from ctl import checked_output, ctl
from deadlines import DEADLINE, scaled
from disks import cluster_with_disks, delay_disk
from mqtt import PUBLISH, PUBREL
from names import topic
from pictures import Picture, assert_end_with, device, last_will, read_late_messages, replicated_cluster, stored, watch
from ranges import ranges_of
from waiting import RECOVERY_TIMEOUT, assert_equal, retry

GRACE_SECONDS = 30  # how long the will of a persistent session waits after a planned stop
BEFORE_THE_GRACE_ENDS = scaled(20)
PRESENCE = "tenants : { default : { PresenceEnabled = true; }; };\n"


def cluster_with_tenant(w, tenants):
    nodes = w.cluster(3, prepare=lambda n: n.edit("clusterConfig", tenants + "clusterConfig"))
    wait_three_voters(nodes)
    return nodes


def test_stop_of_a_single_node_publishes_the_will_of_a_clean_session(w):
    """The retained will has replaced the birth when the node is back."""
    n, t = w.node(data=True).start(), topic("single")
    c = device(n, t)
    assert n.terminate() == 0
    c.closed()
    assert stored(n.start().wait_ready(), t, 1) == {t: "offline"}


def check_wills_of_clients_sent_away(w, send_away):
    """Each client has a will on the topic of its name, which tells its session or what it does next."""
    nodes = replicated_cluster(w)
    picture = watch(nodes[1], "will/+")
    clients = [connected(nodes[0], "clean", will=last_will("will/clean")),
               connected(nodes[0], "expires", will=last_will("will/expires"), clean=False, p=[(0x11, 5)]),
               connected(nodes[0], "delayed", will=last_will("will/delayed", GRACE_SECONDS + 10), **PERSISTENT)]
    clients += [connected(nodes[0], name, will=last_will("will/" + name), **PERSISTENT) for name in ("resumes", "restarts", "absent")]

    began = time.monotonic()
    send_away(nodes[0])
    for c in clients:
        c.closed()
    picture.wait_heard("will/clean", "offline", BEFORE_THE_GRACE_ENDS)
    assert not picture.payloads("will/restarts")

    returned = [retry(lambda: connected(nodes[2], "resumes", **PERSISTENT), within=RECOVERY_TIMEOUT),
                retry(lambda: connected(nodes[2], "restarts"), within=RECOVERY_TIMEOUT)]
    for name in "restarts", "expires":
        picture.wait_heard("will/" + name, "offline", BEFORE_THE_GRACE_ENDS)
    assert not picture.payloads("will/absent")

    for name, delay in ("absent", GRACE_SECONDS), ("delayed", GRACE_SECONDS + 10):
        picture.wait_heard("will/" + name, "offline")
        assert time.monotonic() - began > delay - 1, name
    assert sorted(picture.packets) == ["will/" + name for name in ("absent", "clean", "delayed", "expires", "restarts")]
    assert picture.count() == 5 and all(answers_ping(c) for c in returned)


@slow("takes about 45 s")
def test_stop_publishes_the_wills_of_clients_that_do_not_resume(w):
    """The will of a clean session comes at once. That of a persistent one waits half a minute or its own longer delay,
    but not beyond the end of its session."""
    check_wills_of_clients_sent_away(w, lambda n: n.process.terminate())


@slow("takes about 45 s")
def test_drain_publishes_the_wills_of_clients_that_do_not_resume(w):
    """A drain treats wills like a stop."""
    check_wills_of_clients_sent_away(w, lambda n: command(w, n, "--yes", "drain"))


@slow("takes about 40 s")
def test_stop_discards_wills_if_the_tenant_says_so(w):
    """The delayed will of a client at another node shows that the time for all other wills has passed."""
    nodes = cluster_with_tenant(w, "tenants : { default : { NoLWTWhenServerShuttingDown = true; }; };\n")
    picture = watch(nodes[1], "will/+")
    clients = [connected(nodes[0], "clean", will=last_will("will/clean")),
               connected(nodes[0], "persistent", will=last_will("will/persistent"), **PERSISTENT)]
    marker = connected(nodes[1], "marker", will=last_will("will/marker", GRACE_SECONDS + 3), **PERSISTENT)

    assert nodes[0].terminate() == 0
    for c in clients:
        c.closed()
    marker.drop()
    picture.wait_heard("will/marker", "offline")
    assert list(picture.packets) == ["will/marker"]


@slow("takes about 10 s")
def test_device_with_a_new_identifier_ends_as_online_after_a_stop(w):
    """Each device publishes its birth at another node as soon as it is sent away. No takeover orders will and birth."""
    nodes, names = replicated_cluster(w), ["state/%d" % i for i in range(30)]
    pictures = [watch(nodes[1], "state/+", 0), watch(nodes[2], "state/+"), watch(nodes[2], "state/+", 1, "stored", **PERSISTENT)]
    name_of = {device(nodes[0], name, birth="first").s: name for name in names}

    nodes[0].process.terminate()
    returned = []
    while name_of:
        sent_away = select.select(list(name_of), [], [], DEADLINE)[0]
        assert sent_away, "the node keeps its clients"
        for s in sent_away:
            s.close()
            returned.append(device(nodes[1], name_of.pop(s), birth_qos=len(returned) % 2))
    assert nodes[0].process.wait(DEADLINE) == 0

    for name in names:
        pictures[1].wait_heard(name, "offline")
    online = dict.fromkeys(names, "online")
    assert_end_with(online, *pictures)
    assert stored(nodes[2], "state/+", len(names)) == online


AFTER_A_KILL = {"state/returns": "back", "state/absent": "offline"}


def check_late_wills(node, want, *pictures):
    """Each subscriber gets each will once. Only the birth that was published after the kill outlasts its will."""
    for picture in pictures:
        for name in want:
            picture.wait_heard(name, "offline", RECOVERY_TIMEOUT)
    assert_end_with(want, *pictures)

    assert stored(node, "state/+", len(want)) == want
    for picture in pictures:
        assert [picture.payloads(name).count("offline") for name in want] == [1] * len(want)


@slow("takes about 20 s")
def test_late_will_does_not_replace_a_birth_after_the_kill(w):
    """A device returns with a new identifier before the other nodes take its former node for dead."""
    nodes = replicated_cluster(w)
    pictures = [watch(nodes[2], "state/+"), watch(nodes[1], "state/+", 0), watch(nodes[2], "state/+", 1, "stored", **PERSISTENT)]
    devices = [device(nodes[0], name) for name in [*AFTER_A_KILL, "state/overwritten"]]
    assert connected(nodes[1]).publish("state/overwritten", "from another client", 1, retain=True) == 0
    time.sleep(3)  # the uncertainty about the moment of the kill

    nodes[0].kill()
    devices.append(retry(lambda: device(nodes[1], "state/returns", birth="back"), within=RECOVERY_TIMEOUT))
    check_late_wills(nodes[1], {**AFTER_A_KILL, "state/overwritten": "offline"}, *pictures)


@slow("waits for the disks")
def test_will_that_waits_for_the_disks_does_not_replace_a_later_birth(w):
    """The connection still has a publish in progress when its device closes it. So its will becomes due late."""
    nodes = cluster_with_disks(w)
    names = ["state/%d" % i for i in range(20)]
    picture = watch(nodes[2], "state/+")
    old = [device(nodes[0], name) for name in names]
    new = [connected(nodes[1]) for _ in names]
    for n in nodes:
        delay_disk(n, "sync", 3000)
    for c in old:
        c.publish("other", "in progress", 1, retain=True, wait=False)
        c.drop()
    time.sleep(1.5)  # more than the clocks may differ
    for c, name in zip(new, names):
        c.publish(name, "back", 1, retain=True, wait=False)
    time.sleep(.5)
    for n in nodes:
        delay_disk(n, "sync", 0)
    check_late_wills(nodes[1], dict.fromkeys(names, "back"), picture)


@slow("takes about 20 s")
def test_late_will_does_not_undo_the_clear_of_an_operator(w):
    nodes, t = replicated_cluster(w), "state/removed"
    picture, removed = watch(nodes[2], t), device(nodes[0], t)

    nodes[0].kill()
    removed.closed()
    retry(lambda: checked_output(ctl(w, nodes[1], "retain", "clear", t)), within=RECOVERY_TIMEOUT)
    picture.wait_heard(t, "offline", RECOVERY_TIMEOUT)
    assert_end_with({t: ""}, picture)

    newcomer = watch(nodes[1], t)
    read_late_messages(newcomer)
    assert newcomer.count() == 0


@slow("takes about 20 s")
def test_late_will_does_not_replace_a_birth_after_all_nodes_were_killed(w):
    """No node has seen the death of another one. The former node of the devices starts last."""
    nodes = replicated_cluster(w)
    subscribed(nodes[2], "state/+", 1, "stored", **PERSISTENT).disconnect(wait=True)
    devices = [device(nodes[0], name) for name in AFTER_A_KILL]

    for n in nodes:
        n.kill()
    for n in nodes[1:]:
        n.start()
    devices.append(retry(lambda: device(nodes[1], "state/returns", birth="back"), within=RECOVERY_TIMEOUT))
    picture = Picture(retry(lambda: connected(nodes[2], "stored", **PERSISTENT), within=RECOVERY_TIMEOUT))
    nodes[0].start()
    check_late_wills(nodes[1], AFTER_A_KILL, picture)


def check_messages_stay_in_memory(n, **session):
    """The publisher waits for each acknowledgement, so a stored queue would need a log entry for each message."""
    def applied_entries():
        return sum(r["applied"] for r in retry(lambda: ranges_of(n, "inbox.store")))

    count, publisher, c = 100, connected(n), connected(n, "reader", **session)
    before = applied_entries()
    assert c.subscribe(("data", 1)) == [1]
    for i in range(count):
        publish_acked(publisher, "data", str(i))
    listed, = api_get(n.api, "/sessions", tenant_id="default", prefix="reader")["sessions"]

    assert [c.message()[1] for _ in range(count)] == [str(i) for i in range(count)]
    entries = applied_entries() - before
    assert entries < count / 10, "%d log entries for %d messages" % (entries, count)
    inbox = listed.get("inbox", {})
    assert not inbox.get("subscriptions") and not inbox.get("queuedBytes"), inbox


def test_clean_session_with_a_will_keeps_its_messages_in_memory(w):
    check_messages_stay_in_memory(queue_node(w, data=True), will=last_will("state"))


def test_clean_session_with_presence_keeps_its_messages_in_memory(w):
    check_messages_stay_in_memory(queue_node(w, data=True, config=PRESENCE))


def test_clean_session_with_a_will_or_presence_exchanges_qos1_and_qos2(w):
    """Both clients have such a session. The subscription is an ordinary or a shared one."""
    for config, will in ("", last_will("state")), (PRESENCE, None):
        n = w.node(config=config).start()
        for prefix in "", "$share/group/":
            t = topic("both")
            subscriber, publisher = subscribed(n, prefix + t, 2, will=will), connected(n, will=will)
            for qos in 1, 2, 2, 1:
                publish_acked(publisher, t, "QoS %d" % qos, qos)
                p = subscriber.expect(PUBLISH)
                assert (p.qos, p.payload.decode()) == (qos, "QoS %d" % qos)
                if qos == 2:
                    subscriber.expect(PUBREL)
            subscriber.nothing()


def check_will_and_presence_come_once(own_node, other_node, end_connection):
    """Returns the presence message about the end of the connection."""
    will, presence = watch(other_node, "state"), watch(other_node, "$SYS/clients/sensor/+")
    c = subscribed(own_node, "commands", 1, "sensor", will=last_will("state"))
    presence.wait_count(1)

    end_connection(c)
    will.wait_count(1)
    presence.wait_count(2)
    read_late_messages(will, presence)
    assert will.payloads("state") == ["offline"] and presence.count() == 2
    return json.loads(presence.last()["$SYS/clients/sensor/disconnected"])


@slow("waits for messages that must not come")
def test_broken_clean_session_publishes_its_will_and_presence_once(w):
    n = w.node(config=PRESENCE).start()
    check_will_and_presence_come_once(n, n, lambda c: c.drop())


@slow("takes about 15 s")
def test_clean_session_of_a_killed_node_publishes_its_will_and_presence_once(w):
    nodes = cluster_with_tenant(w, PRESENCE)
    event = check_will_and_presence_come_once(nodes[0], nodes[1], lambda c: nodes[0].kill())
    assert event["reason"] == "NODE_FAILED"


def test_api_shows_a_clean_session_with_a_will_as_clean(w):
    n, who = queue_node(w), dict(tenant_id="default", client_id="sensor")
    c = subscribed(n, "commands", 1, "sensor", will=last_will("state"))

    session = api_get(n.api, "/session", **who)
    assert (session["persistent"], session["metadata"]["sessionType"]) == (False, "t"), session
    assert list(session["topicFilters"]) == ["commands"]
    listed = api_get(n.api, "/sessions", tenant_id="default")["sessions"]
    assert [(s["clientId"], s["online"], s["persistent"]) for s in listed] == [("sensor", True, False)]
    subscriptions = api_get(n.api, "/subs", tenant_id="default")["subscriptions"]
    assert [(s["clientId"], s["topicFilter"], s["persistent"]) for s in subscriptions] == [("sensor", "commands", False)]

    state = api_get(n.api, "/session/inbox", **who)
    assert (state["expirySeconds"], list(state["topicFilters"]), state["will"]["topic"]) == (0, ["commands"], "state")

    publisher = connected(n)
    for _ in range(3):
        publish_acked(publisher, "commands", "not acknowledged")
    assert_equal(api_get(n.api, "/session", **who)["queued"], 3)
    assert_equal(api_get(n.api, "/session/inbox", **who)["undeliveredMsgCount"], 3)
    for _ in range(3):
        c.message()
    assert answers_ping(c)


def test_api_acts_on_a_clean_session_with_a_will(w):
    """The operator subscribes and unsubscribes for the client, ends all absent sessions, and disconnects the client."""
    n, who = queue_node(w), dict(tenant_id="default", client_id="sensor")
    c, publisher = subscribed(n, "own", 1, "sensor", will=last_will("state")), subscribed(n, "state", 1, "operator")

    expect_ok(admin_request(n, "PUT", "/sub", topic_filter="added", sub_qos=1, **who))
    expect_ok(admin_request(n, "DELETE", "/unsub", topic_filter="own", **who))
    assert [s["topicFilter"] for s in api_get(n.api, "/subs", **who)["subscriptions"]] == ["added"]
    assert admin_request(n, "DELETE", "/session", tenant_id="default", expiry_seconds=0) == (200, '{"removed":0}')
    for name in "own", "added":
        publisher.publish(name, "x", 1)
    assert c.message() == ("added", "x")

    assert admin_request(n, "DELETE", "/kill", client_type="t", **who) == (200, '{"killed":1}')
    assert c.closed() == 0x98
    assert publisher.message() == ("state", "offline")
    retry(lambda: assert_equal(api_get(n.api, "/sessions", tenant_id="default", prefix="sensor")["sessions"], []))
