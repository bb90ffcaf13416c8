"""Work that concerns many sessions finishes, and delays no other client.  SPDX-License-Identifier: Apache-2.0"""
import json
import re
import time

from accounts import assert_disconnected
from api import admin_request, api_get, api_node, wait_detached
from case_runner import slow
from clients import connected
from clusters import disable_balancer, pause, place_replicas, ready_cluster, split, wait_ready
from ctl import ctl
from fleets import FAST_CONNECTS, store_fleet
from logs import log_of
from mqtt import PUBLISH
from queues import resume
from ranges import move_leaders, ranges_of, roles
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
    n, n.api = api_node(w, config=FAST_CONNECTS, data=True)
    split(n.api, "inbox.store", HALVES)
    names = store_fleet(n.port, "fleet", 25000)
    staying = [resume(n, name) for name in names[:100]]
    wait_detached(n.api, names[-1])

    listed, page = [], {"after": ""}
    while "after" in page:
        page = api_get(n.api, "/sessions", tenant_id="default", limit=700, **({"after": page["after"]} if page["after"] else {}))
        listed += [session["clientId"] for session in page["sessions"]]
    assert listed == sorted(names)

    assert_equal(admin_request(n, "DELETE", "/session", tenant_id="default", expiry_seconds=0, limit=600), (200, '{"removed":600}'))
    assert_equal(ctl(w, n, "--yes", "session", "expire", "0"), (0, "removed: 24300\n", "bilrostctl: 20000 sessions have ended so far\n"))
    retry(lambda: assert_equal(route_count(n), len(staying)))


def test_changed_user_reaches_each_of_its_connections(w):
    """A loop finds a few connections by their user, and visits all for a user that has many."""
    n, n.api = api_node(w, config=FAST_CONNECTS, auth="password", data=True)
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
