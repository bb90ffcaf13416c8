"""Work that concerns many sessions finishes, and delays no other client.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import threading
import time

from accounts import account_cluster, assert_disconnected, login
from api import admin_request, api_get, api_node, wait_detached
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from clusters import disable_balancer, pause, place_replicas, ready_cluster, split, wait_ready
from ctl import checked_output, ctl, ctl_path
from fleets import store_fleet
from logs import log_of
from mqtt import PUBLISH
from queues import publish_all, resume
from ranges import move_leaders, queue_key, ranges_of, roles
from waiting import assert_equal, retry, until

HALVES = [b"default\0\x80"]


def route_count(n):
    return api_get(n.api, "/tenant", tenant_id="default")["routes"]


@slow("waits for a pass over all routes")
def test_routes_go_although_their_removal_was_lost(w):
    nodes = ready_cluster(w, 3)
    for store in "dist.worker", "inbox.store":
        disable_balancer([n.api for n in nodes], store, "RangeLeaderBalancer")
    place_replicas(nodes, "dist.worker", voters=1, learners=2)
    keeper, (leader, witness), _ = roles(nodes, "dist.worker")
    split(leader.api, "inbox.store", HALVES)
    move_leaders(leader, "inbox.store")

    staying, leaving = store_fleet(witness.port, "staying", 700), store_fleet(witness.port, "leaving", 700)
    retry(lambda: assert_equal(route_count(witness), 1400))

    # The only node that knows of the removals dies before the routes have a leader again.
    keeper.kill()
    for name in leaving:
        retry(lambda: assert_equal(admin_request(leader, "DELETE", "/session/inbox", tenant_id="default", client_id=name)[0], 200))
    leader.kill()
    keeper.start()
    leader.start()
    wait_ready(nodes)
    split(witness.api, "dist.worker", HALVES)
    assert_equal(route_count(witness), 1400)

    retry(lambda: assert_equal(route_count(witness), 700), 120)
    until(lambda: any("removed 700 routes of sessions that had ended" in log_of(n) for n in nodes))
    server = connected(witness)
    assert_equal([server.publish(topic, "hello", 1) for topic in ("leaving", "staying")], [0x10, 0])
    for name in staying[::50]:
        assert resume(witness, name).expect(PUBLISH).payload == b"hello"


def check_waiting_broadcasts(w, index_voters):
    nodes = ready_cluster(w, 3)
    place_replicas(nodes, "retain.store", voters=1, learners=0)
    place_replicas(nodes, "dist.worker", voters=index_voters, learners=0)
    keeper, _, others = roles(nodes, "retain.store")
    n = next(x for x in others if index_voters == 3 or x in roles(nodes, "dist.worker")[2])
    store_fleet(n.port, "all", 1000)

    server = connected(n)
    assert server.publish("all", "a node without the index learns the number of receivers", 1) == 0
    pause([keeper])  # each retained message now waits before its match
    for _ in range(500):
        server.publish("all", "x", 0, retain=True, wait=False)
    time.sleep(1)

    admitted = int(re.search(r"^mqtt_ingress_qos0_bytes_count\S* (\d+)", admin_request(n, "GET", "/metrics")[1], re.M)[1])
    keeper.kill()
    assert 0 < admitted < 100, admitted


@slow("a cluster with a hanging node")
def test_waiting_broadcasts_are_charged_for_their_receivers(w):
    check_waiting_broadcasts(w, index_voters=3)


@slow("a cluster with a hanging node")
def test_waiting_broadcasts_are_charged_at_a_node_without_the_index(w):
    check_waiting_broadcasts(w, index_voters=1)


@slow("a cluster with a hanging node")
def test_small_broadcasts_of_many_clients_leave_room_for_light_ones(w):
    nodes = ready_cluster(w, 3)
    place_replicas(nodes, "retain.store", voters=1, learners=0)
    keeper, _, (n, _) = roles(nodes, "retain.store")
    store_fleet(n.port, "all", 10000)
    phones = [connected(n) for _ in range(800)]
    watcher = subscribed(n, "status", 0)

    pause([keeper])  # each retained message now waits before its match
    for phone in phones:
        phone.publish("all", "offline", 0, retain=True, wait=False)
    time.sleep(.5)

    connected(n).publish("status", "light", 0, wait=False)
    assert watcher.expect(PUBLISH).payload == b"light"
    assert "QOS0_DIST_ERROR" not in log_of(n), "it has waited until the broadcasts failed"
    keeper.kill()


def test_merge_waits_for_a_backup(w):
    n, = ready_cluster(w, 1)
    server = connected(n)
    for topic in "a", "z":
        server.publish(topic, "on", 1, retain=True)
    split(n.api, "retain.store", [b"default\0m"])
    backup = json.loads(admin_request(n, "POST", "/backup")[1])

    balancer = {"store_name": "retain.store", "balancer_factory_class": "RangeMergeBalancer"}
    assert_equal(admin_request(n, "PUT", "/store/balancer/rules", b'{"minBytesPerRange": 1000000, "minCommandsPerSecond": 1000}', **balancer), (200, "OK"))
    until(lambda: api_get(n.api, "/store/balancer/log", **balancer)["steps"])

    assert_equal(len(ranges_of(n, "retain.store")), 2)
    assert admin_request(n, "DELETE", "/backup", backup_id=backup["id"])[0] == 200
    retry(lambda: assert_equal(len(ranges_of(n, "retain.store")), 1))


@slow("25,000 sessions")
def test_sessions_are_listed_and_expired_in_steps(w):
    n, n.api = api_node(w, data=True)
    split(n.api, "inbox.store", HALVES)
    names = store_fleet(n.port, "fleet", 25000)
    staying = [resume(n, name) for name in names[:100]]
    wait_detached(n.api, names[-1])

    listed, page = [], {"after": ""}
    while "after" in page:
        page = api_get(n.api, "/sessions", tenant_id="default", limit=700, **({"after": page["after"]} if page["after"] else {}))
        listed += [session["clientId"] for session in page["sessions"]]
    assert listed == sorted(names)

    assert_equal(admin_request(n, "DELETE", "/session", tenant_id="default", expiry_seconds=0, limit=600), (200, '{"removed":600,"more":true}'))
    assert_equal(ctl(w, n, "--yes", "session", "expire", "0")[:2], (0, "removed: 24300\n"))
    retry(lambda: assert_equal(route_count(n), len(staying)))


@slow("takes about 5 s, with much processor time")
def test_changed_user_reaches_each_of_its_connections(w):
    """A loop finds a few connections by their user, and visits all for a user that has many."""
    n, n.api = api_node(w, auth="password", data=True)
    counts = {"one": 1, "few": 12, "many": 2500, "other": 3}
    for user in counts:
        assert ctl(w, n, "user", "add", user, stdin="secret\n")[0] == 0
    clients = {user: [connected(n, user=user, password="secret") for _ in range(count)] for user, count in counts.items()}

    for c in clients["few"][:6]:
        c.disconnect(wait=True)
    del clients["few"][:6]
    for user in "one", "few", "many":
        assert ctl(w, n, "user", "disable", user)[0] == 0
        for c in clients[user]:
            assert_disconnected(c)
    assert_equal([c.publish("t", "x", 1) for c in clients["other"]], [0x10] * 3)


@slow("thousands of connections on each event loop")
def test_change_for_a_fleet_is_logged(w):
    n, n.api = api_node(w, data=True)
    clients = [connected(n) for _ in range(2500 * w.args.workers)]
    assert ctl(w, n, "tenant", "set", "default", "MaxUserPayloadBytes=64KiB")[0] == 0

    def logged_count():
        return sum(map(int, re.findall(r"has applied changed settings or rights to all (\d+) connections", log_of(n))))
    retry(lambda: assert_equal(logged_count(), len(clients)))


@slow("a cluster with thousands of sessions")
def test_node_without_the_index_reads_a_large_filter_in_pages(w):
    nodes = ready_cluster(w, 3)
    place_replicas(nodes, "dist.worker", voters=1, learners=0)
    keeper, _, (n, other) = roles(nodes, "dist.worker")
    listeners = [connected(x) for x in (keeper, n, other)]
    for c in listeners:
        c.subscribe(("all", 1))
    names = store_fleet(keeper.port, "all") + store_fleet(keeper.port, "all/#", 2500)
    store_fleet(keeper.port, "all2", 10)

    assert connected(n).publish("all", "hello", 1) == 0
    for c in listeners:
        assert c.expect(PUBLISH).payload == b"hello"
    retry(lambda: assert_equal(api_get(n.api, "/session/absent", tenant_id="default", expiry_seconds=0)["queued"], len(names)))


def test_restore_removes_former_routes_in_rounds(w):
    n, n.api = api_node(w, data=True)
    store_fleet(n.port, "former", 2500)
    split(n.api, "dist.worker", HALVES)
    restore = json.loads(admin_request(n, "POST", "/restore", store_name="inbox.store", confirm="replaces-all")[1])

    ends = [False]
    while not ends[-1]:
        ends.append(json.loads(admin_request(n, "PUT", "/restore/end", restore_id=restore["id"], limit=1000)[1])["ended"])
    assert_equal((ends[1:], route_count(n)), ([False, False, True], 0))
    store_fleet(n.port, "later", 1)


def test_retained_messages_expire_in_rounds(w):
    n, n.api = api_node(w, data=True)
    server = connected(n)
    for number in range(700):
        server.publish("state/%03d" % number, "on", 1, retain=True)
    time.sleep(0.01)

    def expire(age, **more):
        return json.loads(admin_request(n, "DELETE", "/retain", tenant_id="default", expiry_seconds=age, limit=600, **more)[1])

    page = expire(3600)
    assert page["removed"] == 0
    assert_equal(expire(0, after=page["after"]), {"removed": 100})
    assert_equal(ctl(w, n, "--yes", "retain", "expire", "0")[:2], (0, "removed: 600\n"))


def test_pages_list_each_connected_client_once(w):
    n, n.api = api_node(w)
    names = [prefix + str(number) for prefix in ("a", "b", "b1-", "c") for number in range(400)]
    clients = [connected(n, name) for name in names]

    listed, page = [], {"after": "a"}
    while "after" in page:
        page = api_get(n.api, "/sessions", tenant_id="default", limit=70, prefix="b", after=page["after"])
        listed += [session["clientId"] for session in page["sessions"]]
    assert listed == sorted(name for name in names if name[0] == "b")

    assert admin_request(n, "DELETE", "/kill", tenant_id="default", client_id="b1", client_type="test")[0] == 200
    assert_disconnected(clients[names.index("b1")], 0x98)
    assert clients[names.index("b10")].publish("t", "x", 1) == 0x10


def store_gateways(n, count, filter_count):
    names = ["gateway-%d" % number for number in range(count)]
    for name in names:
        c = connected(n, name, **PERSISTENT)
        c.subscribe(*[(("%s/%d/" % (name, number)).ljust(200, "x"), 1) for number in range(filter_count)])
        c.disconnect(wait=True)
    wait_detached(n.api, names[-1])
    return sorted(names)


@slow("30,000 subscriptions")
def test_steps_are_bounded_by_the_subscriptions_of_gateways(w):
    n, n.api = api_node(w, data=True)
    split(n.api, "inbox.store", HALVES)
    names = store_gateways(n, 30, 1000)

    listed, page = [], {"after": "a"}
    while "after" in page:
        page = api_get(n.api, "/subs", tenant_id="default", limit=200, after=page["after"])
        assert len(page["subscriptions"]) <= 8000
        listed += [sub["clientId"] for sub in page["subscriptions"]]
    assert listed == [name for name in names for _ in range(1000)]

    assert_equal(ctl(w, n, "--yes", "session", "expire", "0")[:2], (0, "removed: 30\n"))
    retry(lambda: assert_equal(route_count(n), 0), 120)


@slow("a node dies")
def test_import_outlasts_the_death_of_a_node(w):
    nodes = ready_cluster(w, 3)
    for store in "inbox.store", "dist.worker":
        place_replicas(nodes, store, voters=3, learners=0)
    leader = roles(nodes, "inbox.store")[0]
    n = next(x for x in nodes if x is not leader)
    path = os.path.join(n.dir, "subscriptions")
    with open(path, "w") as f:
        f.writelines('{"kind":"subscription","clientId":"c%d","topicFilter":"t","qos":1}\n' % number for number in range(5000))

    death = threading.Thread(target=lambda: (until(lambda: route_count(n) > 0), leader.kill()))
    death.start()
    code, _, errors = ctl(w, n, "--yes", "import", path)
    death.join()
    assert code == 0, errors
    retry(lambda: assert_equal(route_count(n), 5000))


@slow("a node dies")
def test_wills_of_a_dead_node_show_their_progress(w):
    nodes = ready_cluster(w, 3)
    place_replicas(nodes, "inbox.store", voters=3, learners=0)
    victim = roles(nodes, "inbox.store")[0]
    others = [n for n in nodes if n is not victim]
    backend = connected(others[0])
    backend.subscribe(("will/#", 0))
    devices = [connected(victim, will=("will/%d" % number, "gone"), **PERSISTENT) for number in range(1500)]

    victim.kill()
    topics = {backend.expect(PUBLISH).topic for _ in devices}
    assert_equal(len(topics), len(devices))
    until(lambda: any("has no sessions or wills of a dead node left" in log_of(n) for n in others))
    assert any(re.search(r"has [1-9]\d+ sessions of a dead node to disconnect", log_of(n)) for n in others)


@slow("150,000 messages")
def test_purge_shows_its_progress(w):
    n, = ready_cluster(w, 1)
    backend = connected(n, "backend", **PERSISTENT)
    backend.subscribe(("report", 1))
    backend.disconnect(wait=True)
    assert_equal(set(publish_all(connected(n), "report", ["x"] * 150000)), {0})
    assert "stores.purge" not in log_of(n)

    assert_equal(checked_output(ctl(w, n, "--yes", "queue", "purge", "backend")), "purged: 150000\n")
    until(lambda: "has no removed messages left to delete" in log_of(n))
    assert re.search(r"stores.purge.progress: .* has 1\d{5} removed messages to delete", log_of(n))


@slow("400,000 messages, and a node dies")
def test_next_leader_finishes_a_purge(w):
    nodes = ready_cluster(w, 3)
    place_replicas(nodes, "inbox.store", voters=3, learners=0)
    checked_output(ctl(w, nodes[0], "queue", "add", "reports", "report"))
    assert_equal(set(publish_all(connected(nodes[0]), "report", ["x"] * 400000)), {0})
    leader, others, _ = roles(nodes, "inbox.store", queue_key("reports"))

    assert_equal(admin_request(others[0], "DELETE", "/queue", tenant_id="default", client_id="$queue/reports"), (200, '{"purged":400000}'))
    leader.kill()
    until(lambda: any("has no removed messages left to delete" in log_of(n) for n in others))
    assert any(re.search(r"has \d{6} removed messages to delete", log_of(n)) for n in others)

    assert connected(others[0]).publish("report", "later", 1) == 0
    reader = connected(others[1])
    reader.subscribe(("$queue/reports", 1))
    assert reader.expect(PUBLISH).payload == b"later"


def check_list_outlasts_its_leader(w, *words):
    nodes = ready_cluster(w, 3)
    place_replicas(nodes, "inbox.store", voters=3, learners=0)
    split(nodes[0].api, "inbox.store", HALVES)
    names = store_fleet(nodes[0].port, "fleet", 12000)
    wait_detached(nodes[0].api, names[-1])
    leader, (n, _), _ = roles(nodes, "inbox.store")

    # The pipe holds the command back until the leader is dead.
    lister = w.spawn(ctl_path(w), "-H", "unix:" + os.path.join(n.dir, "api.sock"), "--json", *words)
    text = lister.stdout.readline()
    leader.kill()
    text += lister.stdout.read()
    assert lister.wait() == 0 or "some nodes did not answer" in text, text[-500:]  # the dead one cannot name its clean sessions
    assert re.findall(r'"clientId":"(fleet-\d+)"', text) == sorted(names)


@slow("a node dies")
def test_list_of_sessions_outlasts_its_leader(w):
    check_list_outlasts_its_leader(w, "session", "list")


@slow("a node dies")
def test_list_of_subscriptions_outlasts_its_leader(w):
    check_list_outlasts_its_leader(w, "sub")


@slow("a node dies")
def test_changed_role_outlasts_its_leader(w):
    nodes = account_cluster(w)
    checked_output(ctl(w, nodes[0], "role", "set", "device", "read news"))
    checked_output(ctl(w, nodes[0], "user", "add", "fleet", stdin="secret\n"))
    checked_output(ctl(w, nodes[0], "user", "roles", "fleet", "device"))
    leader, others, _ = roles(nodes, "accounts.store")
    devices = [retry(lambda: login(n, "fleet", "secret")) for n in others for _ in range(2500)]
    assert_equal({c.publish("reports", "x", 1) for c in devices}, {0x87})

    checked_output(ctl(w, leader, "role", "set", "device", "write reports"))
    leader.kill()
    for c in devices:
        retry(lambda: assert_equal(c.publish("reports", "x", 1), 0x10))


@slow("15 MiB of topic filters")
def test_session_with_the_longest_filters_stays_usable(w):
    nodes = ready_cluster(w, 3)
    c = connected(nodes[0], "gateway", **PERSISTENT)
    codes = []
    for packet in range(45):
        codes += c.subscribe(*[(("%d/%d/" % (packet, number)).ljust(4000, "x"), 1) for number in range(100)])
    c.disconnect(wait=True)
    assert_equal(set(codes), {1, 0x97})

    for n in nodes:
        code, text, errors = ctl(w, n, "export", "subscription")
        assert_equal((code, errors, text.count('"kind":"subscription"')), (0, "", codes.count(1)))
        connected(n, "gateway", **PERSISTENT).disconnect(wait=True)
