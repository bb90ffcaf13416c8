"""Tenants that store too much, on disk or in memory.  SPDX-License-Identifier: Apache-2.0"""
import itertools
import json
import os
import re
import resource
import shlex

from accounts import CHANGE_TIMEOUT, account_cluster, login
from api import admin_request, api_get
from case_runner import slow
from clients import PERSISTENT, connected
from ctl import checked_output, ctl
from disks import MIB
from mqtt import CONNACK, PUBACK, Client
from queues import numbers, publish_all, resume
from waiting import assert_equal, retry

QUOTA_EXCEEDED = 0x97
NO_SUBSCRIBERS = 0x10
BODIES = [body.ljust(1000) for body in numbers(30)]


def two_tenants(w, config="", of_red="", count=1):
    """The tenants red and blue, each with a user of its name."""
    nodes = account_cluster(w, count, config=config + "tenants : { red : { %s }; blue : { }; };\n" % of_red)
    for name in "red", "blue":
        checked_output(ctl(w, nodes[0], "user", "add", name, "--tenant", name, stdin="x\n"))
        for n in nodes:
            retry(lambda n=n, name=name: login(n, name, "x"), CHANGE_TIMEOUT).disconnect()
    return nodes


def join(n, tenant, name, *filters):
    c = login(n, tenant, "x", name, **PERSISTENT)
    assert c.subscribe(*[(f, 1) for f in filters]) == [1] * len(filters)
    return c


def fill(n, tenant, topics):
    """Smaller and smaller messages take whatever room is left."""
    c = login(n, tenant, "x")
    for size in 30000, 30000, 3000, 3000, 3000, 300, 300:
        for t in topics:
            c.publish(t, os.urandom(size), 1)


def assert_stores(n, tenant, name):
    assert publish_all(login(n, tenant, "x"), name, BODIES) == [0] * len(BODIES)
    c = login(n, tenant, "x", name, **PERSISTENT)
    assert [c.message()[1] for _ in BODIES] == BODIES
    c.disconnect(wait=True)


def usage(n, tenant):
    return api_get(n.api, "/tenant", tenant_id=tenant)


def wait_alarm(n, pattern):
    def attempt():
        alarms = api_get(n.api, "/status")["alarms"]
        found = [a for a in alarms if re.search(pattern, a["what"])]
        assert found, alarms
        return found[0]
    return retry(attempt)


def follow_remedy(w, n, alarm):
    command = re.search(r"\(bilrostctl (.*?);", alarm["do"]).group(1)
    checked_output(ctl(w, n, "--yes", *shlex.split(command)))


def test_largest_tenant_stops_first_at_the_disk_budget(w):
    n, = two_tenants(w, 'queue_disk_max = "4M";\n')
    topics = ["t/%d" % i for i in range(100)]
    for t in topics:
        join(n, "red", t, t).disconnect(wait=True)
    join(n, "blue", "meter", "meter").disconnect(wait=True)

    fill(n, "red", topics)
    assert_stores(n, "blue", "meter")
    wait_alarm(n, r"largest queues: t/\d+ of tenant red.*; largest tenants: red \(")
    assert 0.95 * 4 * MIB < usage(n, "red")["storedBytes"] < 4 * MIB

    top = checked_output(ctl(w, n, "top"))
    assert re.search(r"LARGEST QUEUE +TENANT +DISK\nt/\d+ +red ", top) and re.search(r"LARGEST TENANT +DISK\nred ", top), top


def assert_groups_leave_room(w, is_connected):
    n, = two_tenants(w, 'queue_disk_max = "4M";\n')
    topics = ["t/%d" % i for i in range(100)]
    member = join(n, "red", "greedy", *["$share/g/" + t for t in topics])
    if not is_connected:
        member.disconnect(wait=True)
    join(n, "red", "meter", "meter").disconnect(wait=True)

    fill(n, "red", topics)
    assert_stores(n, "red", "meter")
    follow_remedy(w, n, wait_alarm(n, r"take no more messages; largest queues: \$share/g/t/\d+ of tenant red"))
    retry(lambda: assert_equal(usage(n, "red")["storedBytes"], 0))


def test_many_groups_leave_room_for_the_sessions_of_their_tenant(w):
    assert_groups_leave_room(w, is_connected=False)


def test_many_groups_stop_although_their_member_is_connected(w):
    assert_groups_leave_room(w, is_connected=True)


def test_small_tenant_stores_although_another_has_exceeded_the_budget(w):
    """A lower budget has the same effect as a burst into several ranges, or as thousands of clients that do not read."""
    n, = two_tenants(w, 'queue_disk_max = "5M";\n')
    join(n, "red", "away", "away").disconnect(wait=True)
    join(n, "blue", "meter", "meter").disconnect(wait=True)
    fill(n, "red", ["away"] * 100)
    n.edit('"5M"', '"3M"')
    n.reload()
    wait_alarm(n, r"queues use 100 % .*\(3072 KiB\)")
    assert_stores(n, "blue", "meter")


def test_large_messages_for_connected_clients_stop_beyond_the_stored_bytes(w):
    n, = two_tenants(w, of_red='maxStoredBytes = "1M";')
    publisher, reasons = login(n, "red", "x"), []
    for number in range(8):
        device = join(n, "red", "device%d" % number, "firmware%d" % number)
        device.acks = False
        reasons.append(publisher.publish("firmware%d" % number, "x" * 500000, 1))

    assert reasons == [0] * 3 + [QUOTA_EXCEEDED] * 5, reasons
    assert publisher.publish("firmware7", "a command", 1) == 0


@slow("stores 128 MiB in 2,200 sessions")
def test_clients_that_acknowledge_nothing_stop_beyond_the_stored_bytes(w):
    """Each has so little in its queue that it may pass the limit."""
    n, = two_tenants(w, of_red='maxStoredBytes = "1M";')
    publisher, healthy, numbers = login(n, "red", "x"), join(n, "red", "healthy", "commands"), itertools.count()

    def hoard():
        name = "device%d" % next(numbers)
        device = join(n, "red", name, name)
        reason = publisher.publish(name, "x" * 60000, 1)
        device.drop()
        return reason

    assert {hoard() for _ in range(2200)} == {0}
    assert any(hoard() == QUOTA_EXCEEDED for _ in range(5000))
    wait_alarm(n, "even connected clients of tenant red get only tiny messages")
    assert publisher.publish("commands", "a command", 1) == 0
    assert healthy.message() == ("commands", "a command")

    checked_output(ctl(w, n, "--yes", "--tenant", "red", "session", "expire", "0"))
    retry(lambda: assert_equal(publisher.publish("commands", "x" * 60000, 1), 0))


@slow("needs much processor time")
def test_clients_that_acknowledge_continue_far_beyond_a_lowered_limit(w):
    n, = two_tenants(w)
    for number in range(100):
        join(n, "red", "away%d" % number, "away%d" % number).disconnect(wait=True)
    fill(n, "red", ["away%d" % number for number in range(100)])
    checked_output(ctl(w, n, "tenant", "set", "red", "maxStoredBytes=1MiB"))
    wait_alarm(n, "tenant red uses .* of its maxStoredBytes")

    publisher, device = login(n, "red", "x"), join(n, "red", "device", "device")
    for _ in range(200):
        assert publisher.publish("device", "x" * 10000, 1) == 0
        device.message()


def test_tenant_stops_at_its_stored_bytes(w):
    n, = two_tenants(w)
    checked_output(ctl(w, n, "tenant", "set", "red", "maxStoredBytes=1MiB"))
    retry(lambda: assert_equal(usage(n, "red")["limits"]["maxStoredBytes"], MIB))
    for tenant in "red", "blue":
        join(n, tenant, "away", "away").disconnect(wait=True)
        assert set(publish_all(login(n, tenant, "x"), "away", [b"x" * 10000] * 200)) == {0}

    join(n, "red", "meter", "meter").disconnect(wait=True)
    assert_stores(n, "red", "meter")
    retry(lambda: assert_equal([usage(n, t)["storedBytes"] // MIB for t in ("red", "blue")], [0, 1]))
    wait_alarm(n, "dropped because the disk budget for queues was used up, or the share of the tenant")
    alarm = wait_alarm(n, r"tenant red uses 9\d % of its maxStoredBytes \(1024 KiB\); largest queues: away of tenant red")
    assert re.search(r"STORED BYTES\nred .* 9\d\d\S* ?K", checked_output(ctl(w, n, "tenant", "show", "red")))
    for client, expected in ("away", "messages are dropped"), ("meter", "stores the message"):
        assert expected in checked_output(ctl(w, n, "--tenant", "red", "explain", client, client))

    checked_output(ctl(w, n, "tenant", "set", "red", "RejectWhenQueuesFull=true"))
    retry(lambda: assert_equal(login(n, "red", "x").publish("away", b"x" * 50000, 1), QUOTA_EXCEEDED))
    follow_remedy(w, n, alarm)
    retry(lambda: assert_equal(login(n, "red", "x").publish("away", b"x" * 50000, 1), 0))


def test_long_client_identifier_counts_for_each_stored_message(w):
    n, = two_tenants(w, 'queue_disk_max = "4M";\n', of_red="RejectWhenQueuesFull = true;")
    join(n, "red", "c" * 60000, "away").disconnect(wait=True)
    reasons = publish_all(login(n, "red", "x"), "away", ["x"] * 100)
    assert 60 < reasons.count(0) < 70 and reasons[-1] == QUOTA_EXCEEDED, reasons


def test_long_client_identifier_allows_fewer_subscriptions(w):
    """The end of the session deletes all their rows at once."""
    n, = two_tenants(w)
    c = login(n, "red", "x", "c" * 65000, **PERSISTENT)
    codes = c.subscribe(*[("t/%d" % i, 1) for i in range(250)])
    assert sorted(codes) == [1] * 241 + [QUOTA_EXCEEDED] * 9, codes


def attempt_session(n, tenant, name):
    """As store_session, but a clean session then ends it. That one is not stored, so it is always admitted."""
    reason = store_session(n, tenant, name)
    login(n, tenant, "x", name).disconnect(wait=True)
    return reason


def test_long_client_identifiers_have_a_limit_of_their_own(w):
    """A session with 60,000 bytes, its subscription and each of its messages count about 470 KB."""
    n, = two_tenants(w, of_red='maxMemory = "2M"; RejectWhenQueuesFull = true;')
    old, new = "o" * 60000, "n" * 60000
    join(n, "red", old, "long").disconnect(wait=True)
    publisher = login(n, "red", "x")
    retry(lambda: assert_equal(publisher.publish("long", "x", 1), QUOTA_EXCEEDED))

    retry(lambda: assert_equal(attempt_session(n, "red", new), QUOTA_EXCEEDED))
    assert [store_session(n, "red", "short"), store_session(n, "blue", new)] == [0, 0]

    device = login(n, "red", "x", old, **PERSISTENT)
    assert device.message() == ("long", "x")
    device.disconnect(wait=True)
    login(n, "red", "x", old).disconnect(wait=True)  # ends the session
    retry(lambda: assert_equal(store_session(n, "red", new), 0))


def test_burst_of_long_client_identifiers_stops_at_their_limit(w):
    """Five of them use up the limit. The nodes count what is stored only once a second."""
    n, = two_tenants(w, of_red='maxMemory = "2M";')
    reasons = [store_session(n, "red", "%02d" % i * 30000) for i in range(40)]
    assert 5 <= reasons.count(0) <= 10, reasons


def subscribe_absent(n, tenant, name, filters):
    body = json.dumps({f: {"qos": 1} for f in filters}).encode()
    return admin_request(n, "PUT", "/session/inbox", body, tenant_id=tenant, client_id=name)


def test_api_obeys_the_limit_for_long_filters(w):
    n, = two_tenants(w, of_red='maxMemory = "1M";')
    filters = ["%d/%s" % (i, "x" * 4000) for i in range(40)]
    answers = [subscribe_absent(n, "red", "away%d" % i, filters) for i in range(20)]
    assert answers[0] == (200, "OK") and answers[-1] == (400, "EXCEED_LIMIT"), answers
    assert subscribe_absent(n, "red", "away0", filters) == (200, "OK")
    assert subscribe_absent(n, "red", "other", ["short"]) == (200, "OK")


def allow_further_memory(n, further_bytes):
    with open("/proc/%d/status" % n.process.pid) as f:
        data_bytes = int(re.search(r"VmData:\s+(\d+)", f.read()).group(1)) * 1024
    resource.prlimit(n.process.pid, resource.RLIMIT_DATA, (data_bytes + further_bytes, resource.RLIM_INFINITY))


def store_session(n, tenant, name, will_bytes=0):
    """Returns the reason code of CONNACK. The will waits in the store."""
    c = Client(n.port, 5)
    will = ("will", "x" * will_bytes, 0, False, [(0x18, 3600)])
    c.connect(name, ok=False, user=tenant, password="x", will=will, **PERSISTENT)
    reason = c.expect(CONNACK).reason
    c.drop()
    return reason


@slow("fills the memory of three nodes")
def test_stored_state_of_the_largest_tenant_stops_before_the_memory_ends(w):
    """The node that runs short is not that of the clients."""
    nodes = two_tenants(w, count=3)
    n = nodes[0]
    old = join(n, "red", "old", "a", "$share/g/b")
    assert old.publish("kept", "1", 1, retain=True) == NO_SUBSCRIBERS
    assert store_session(n, "red", "small") == 0

    allow_further_memory(nodes[2], 500 * MIB)
    assert any(store_session(n, "red", "s%d" % i, 60000) == QUOTA_EXCEEDED for i in range(10000))
    wait_alarm(n, "is near the end of its memory.*tenant red has most")

    assert old.subscribe(("a", 0), ("new", 1), ("$share/new/b", 1)) == [0, QUOTA_EXCEEDED, QUOTA_EXCEEDED]
    assert login(n, "red", "x").subscribe(("$share/g/b", 1)) == [1]
    assert [old.publish(t, "2", 1, retain=True) for t in ("kept", "new")] == [NO_SUBSCRIBERS, QUOTA_EXCEEDED]
    assert [store_session(n, "red", "small", size) for size in (60000, 10)] == [QUOTA_EXCEEDED, 0]
    assert subscribe_absent(n, "red", "new", []) == (400, "EXCEED_LIMIT")

    assert join(n, "blue", "new", "new").publish("kept", "1", 1, retain=True) == NO_SUBSCRIBERS

    checked_output(ctl(w, n, "--yes", "--tenant", "red", "session", "expire", "0"))
    retry(lambda: assert_equal(store_session(n, "red", "new"), 0))


@slow("limits the address space, which a sanitizer does not allow")
def test_queues_with_long_keys_stop_before_the_memory_ends(w):
    """The storage engine keeps their keys in memory. All settings for memory are the defaults."""
    n = w.node(data=True, config="tenants : { default : { RejectWhenQueuesFull = true; }; };\n")
    n.wrapper = ["prlimit", "--data=%d" % (800 * MIB)]
    n.start().wait_ready()
    for name in [("%d" % number).rjust(60000, "c") for number in range(10)] + ["short"]:
        c = connected(n, name, **PERSISTENT)
        assert c.subscribe(("short" if name == "short" else "long", 1)) == [1]
        c.disconnect(wait=True)

    publisher = connected(n)
    assert publish_all(publisher, "long", ["x"] * 1000).count(QUOTA_EXCEEDED) > 900
    assert publish_all(publisher, "short", BODIES) == [0] * len(BODIES)


def assert_starts_again_when_full(w, add):
    """add stores a batch with this number, and returns the reason codes."""
    n = w.node(data=True)
    n.wrapper = ["prlimit", "--data=%d" % (500 * MIB)]
    n.start().wait_ready()
    c = connected(n, "first", **PERSISTENT)
    assert c.publish("kept", "1", 1, retain=True) == NO_SUBSCRIBERS
    assert any(QUOTA_EXCEEDED in add(n, batch) for batch in range(5000))

    n.kill()
    n.start().wait_ready()
    assert resume(n, "first").publish("kept", "2", 1, retain=True) == NO_SUBSCRIBERS


@slow("fills the memory of a node")
def test_node_that_is_full_of_retained_topics_starts_again(w):
    def add(n, batch):
        c = connected(n)
        for i in range(100):
            c.publish("%d/%d/%s" % (batch, i, "t" * 3000), "x" * 400, 1, retain=True, wait=False)
        return [c.expect(PUBACK).reason for _ in range(100)]
    assert_starts_again_when_full(w, add)


@slow("fills the memory of a node")
def test_node_that_is_full_of_subscriptions_starts_again(w):
    def add(n, batch):
        c = Client(n.port, 5)
        c.connect("s%d" % batch, ok=False, **PERSISTENT)
        reason = c.expect(CONNACK).reason
        return [reason] if reason else c.subscribe(*[("%d/%d/%s" % (batch, i, "t" * 600), 1) for i in range(500)])
    assert_starts_again_when_full(w, add)


@slow("fills the memory of a node")
def test_node_that_is_full_of_long_identifiers_starts_again(w):
    def add(n, batch):
        c = Client(n.port, 5)
        c.connect(("%d" % batch).rjust(65000, "c"), ok=False, **PERSISTENT)
        reason = c.expect(CONNACK).reason
        if reason:
            return [reason]
        return c.subscribe(*[("%d/%d" % (batch, i), 1) for i in range(5)]) + publish_all(connected(n), "%d/0" % batch, ["x"] * 5)
    assert_starts_again_when_full(w, add)
