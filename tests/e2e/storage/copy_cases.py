"""Splits of ranges that hold a backlog for a whole fleet.  SPDX-License-Identifier: Apache-2.0"""
import random
import time

from api import metrics_node, socket_request, with_api
from balancers import SPLIT_KEY, STORE, balancer
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from ctl import wait_for_status
from deadlines import DEADLINE
from disks import MIB, LongQueue, free_mib, leave_free, mount_disk
from mqtt import PUBACK
from queues import publish_all, resume
from ranges import node_id, ranges_of
from releases import FIFTH, ctl_of, install, release
from waiting import assert_equal, expect, retry

QUOTA_EXCEEDED = 0x97
DEVICES = ["device%d" % i for i in range(200)]
SMALL_RANGES = "rules", STORE, "RangeSplitBalancer", '{"automatic": true, "maxBytesPerRange": %d}' % (32 * MIB)


def with_large_budget(n):
    with_api(n)
    n.edit("clusterConfig", 'queue_disk_max = "1G";\nclusterConfig')


def store_devices(n):
    for name in DEVICES:
        subscribed(n, "firmware", 1, name, **PERSISTENT).disconnect()


def change_first_range(n, action, **headers):
    return socket_request(n.dir, "/store/range/" + action, "PUT", store_name=STORE, range_id=ranges_of(n, STORE)[0]["id"], **headers)


def publish_firmware(n, mib):
    """For absent devices; returns the parts."""
    store_devices(n)
    parts, server = [random.Random(i).randbytes(MIB // 2).hex() for i in range(mib)], connected(n)
    for part in parts:
        assert publish_all(server, "firmware", [part]) == [0]
    return parts


def is_dropped(server, part):
    """Publishes a part of the firmware. The acknowledgement tells whether some queue was full."""
    server.publish("firmware", part, 1, wait=False)
    ack = server.expect(PUBACK, DEADLINE)
    assert_equal(ack.reason, 0)
    return bool(ack.props)


def assert_devices_get(n, parts):
    for name in DEVICES[::40]:
        device = resume(n, name)
        assert all(device.message()[1] == part for part in parts), name
        device.disconnect()


def test_split_needs_room_for_its_copies(w):
    n = w.node(data=True, config='queue_disk_max = "8M";\n')
    with_api(n)
    parts = publish_firmware(n.start().wait_ready(), 4)

    status, text = change_first_range(n, "split", key=SPLIT_KEY)
    assert status == 409 and "no room" in text, (status, text)

    n.edit('"8M"', '"64M"')
    n.reload()
    retry(lambda: assert_equal(change_first_range(n, "split", key=SPLIT_KEY)[0], 200))
    n.kill()
    assert_devices_get(n.start().wait_ready(), parts)


@slow("waits for the size of a range")
def test_size_of_a_range_includes_the_latest_messages(w):
    """The engine holds new rows back. A measurement that missed them would admit a split without room."""
    n = w.node(data=True, config='queue_disk_max = "64M";\n')
    with_api(n)
    store_devices(n.start().wait_ready())
    server, sizes, published_mib = connected(n), {0}, 0
    while len(sizes) < 3:
        assert publish_all(server, "firmware", [random.randbytes(MIB // 16).hex()]) == [0]
        published_mib += 1 / 8
        time.sleep(0.2)
        sizes.add(ranges_of(n, STORE)[0]["bytes"])
    assert max(sizes) / MIB >= published_mib - 1, (sizes, published_mib)  # messages also arrive during a measurement


@slow("waits for the size of a range")
def test_move_needs_room_on_its_target(w):
    nodes = w.cluster(4, prepare=with_large_budget)
    retry(lambda: assert_equal(ranges_of(nodes[0], STORE)[0]["voterCount"], 3))
    publish_firmware(nodes[0], 40)
    retry(lambda: expect(ranges_of(nodes[0], STORE)[0]["bytes"] > 16 * MIB), within=2 * DEADLINE)

    voters = ranges_of(nodes[0], STORE)[0]["clusterConfig"]["voters"]
    spare, = (n for n in nodes if node_id(n) not in voters)
    spare.edit('"1G"', '"8M"')
    spare.reload()
    for n in nodes:  # a node that knows the small budget stores nothing more
        retry(lambda n=n: expect(is_dropped(connected(n), "probe")))

    def move():
        status, text = change_first_range(nodes[0], "config", voters=",".join([*voters[:2], node_id(spare)]))
        assert status == 409 and "no room" in text, (status, text)
    retry(move)


@slow("waits for the measurement of the budget")
def test_firmware_for_many_ranges_leaves_room_for_others(w):
    n, metric = metrics_node(w, 'queue_disk_max = "20M";\n', data=True)
    store_devices(n.wait_ready())
    subscribed(n, "valve", 1, "valve", **PERSISTENT).disconnect(wait=True)
    for bucket in range(224, 0, -32):
        retry(lambda key=b"default\0%c" % bucket: assert_equal(change_first_range(n, "split", key=key.hex())[0], 200))

    server, part = connected(n), bytes(MIB)
    for count in 1, 2:
        assert not is_dropped(server, part)
        retry(lambda count=count: assert_equal(metric("bilrost_queue_disk_bytes") // MIB, 8 * count))
    assert is_dropped(server, part)

    server.publish("valve", "close", 1)
    assert_equal(resume(n, "valve").message()[1], "close")


@slow("waits for a split and for the sizes of its halves")
def test_budget_that_copies_have_filled_refuses_messages(w):
    n, = w.cluster(1, prepare=with_large_budget)
    store_devices(n)
    balancer(w, n, "rules", STORE, "RangeSplitBalancer", '{"automatic": true, "maxBytesPerRange": %d}' % MIB)
    server = connected(n)

    def grow():  # a measurement misses the rows that the engine still holds, and only new writes cause the next one
        server.publish("firmware", bytes(50), 1)
        assert len(ranges_of(n, STORE)) > 1
    retry(grow, within=2 * DEADLINE)
    balancer(w, n, "disable", STORE, "RangeSplitBalancer")  # it would merge the copies

    assert not any(is_dropped(server, bytes(MIB)) for _ in range(40))
    retry(lambda: expect(all(r["bytes"] > 20 * MIB for r in ranges_of(n, STORE))), within=2 * DEADLINE)
    n.edit('"1G"', '"64M"')
    n.reload()
    retry(lambda: assert_equal(publish_all(server, "firmware", ["reboot"]), [QUOTA_EXCEEDED]))


@slow("fills a disk")
def test_status_advises_no_purge_on_a_full_disk(w):
    def prepare(node):
        with_api(node)
        mount_disk(w, node, 800)
    n, = w.cluster(1, prepare=prepare)
    publish_firmware(n, 20)
    leave_free(n, 16)
    assert "queue purge" not in wait_for_status(w, n, "free space under data_dir first")


@slow("waits for splits that must not come")
def test_firmware_and_giant_queue_cause_no_split(w):
    n, = w.cluster(1, prepare=with_api)
    balancer(w, n, *SMALL_RANGES)
    publish_firmware(n, 40)
    assert not LongQueue(n, "backend").fill(n, 120)
    retry(lambda: expect(ranges_of(n, STORE)[0]["bytes"] > 120 * MIB), within=2 * DEADLINE)
    time.sleep(5)
    assert len(ranges_of(n, STORE)) == 1


@slow("old releases")
def test_disk_that_splits_have_filled_recovers_after_the_upgrade(w):
    def prepare(node):
        with_api(node)
        mount_disk(w, node, 800)
        install(node, release(FIFTH))
    n, = w.cluster(1, prepare=prepare)
    parts = publish_firmware(n, 100)
    assert ctl_of(release(FIFTH), n, "balancer", *SMALL_RANGES)[0] == 0
    retry(lambda: expect(free_mib(n) < 32), within=6 * DEADLINE)

    n.kill()
    install(n, w.args.broker)
    n.start().wait_ready()
    retry(lambda: expect(free_mib(n) > 400), within=9 * DEADLINE)
    assert_devices_get(n, parts)
