"""Splits of ranges that hold a backlog for a whole fleet.  SPDX-License-Identifier: Apache-2.0"""
import random
import time

from api import socket_request, with_api
from balancers import SPLIT_KEY, STORE, balancer
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from deadlines import DEADLINE
from disks import MIB, LongQueue, free_mib, mount_disk
from queues import publish_all, resume
from ranges import ranges_of
from releases import PREVIOUS, ctl_of, install, release
from waiting import assert_equal, expect, retry

DEVICES = ["device%d" % i for i in range(200)]
SMALL_RANGES = "rules", STORE, "RangeSplitBalancer", '{"automatic": true, "maxBytesPerRange": %d}' % (32 * MIB)


def publish_firmware(n, mib):
    """For absent devices; returns the parts."""
    for name in DEVICES:
        subscribed(n, "firmware", 1, name, **PERSISTENT).disconnect()
    parts, server = [random.Random(i).randbytes(MIB // 2).hex() for i in range(mib)], connected(n)
    for part in parts:
        assert publish_all(server, "firmware", [part]) == [0]
    return parts


def assert_devices_get(n, parts):
    for name in DEVICES[::40]:
        device = resume(n, name)
        assert all(device.message()[1] == part for part in parts), name
        device.disconnect()


def test_split_needs_room_for_its_copies(w):
    n = w.node(data=True, config='queue_disk_max = "8M";\n')
    with_api(n)
    parts = publish_firmware(n.start().wait_ready(), 4)

    def split():
        return socket_request(n.dir, "/store/range/split", "PUT", store_name=STORE, range_id=ranges_of(n, STORE)[0]["id"], key=SPLIT_KEY)
    status, text = split()
    assert status == 409 and "no room" in text, (status, text)

    n.edit('"8M"', '"64M"')
    n.reload()
    retry(lambda: assert_equal(split()[0], 200))
    n.kill()
    assert_devices_get(n.start().wait_ready(), parts)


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
        install(node, release(PREVIOUS))
    n, = w.cluster(1, prepare=prepare)
    parts = publish_firmware(n, 100)
    assert ctl_of(release(PREVIOUS), n, "balancer", *SMALL_RANGES)[0] == 0
    retry(lambda: expect(free_mib(n) < 32), within=6 * DEADLINE)

    n.kill()
    install(n, w.args.broker)
    n.start().wait_ready()
    retry(lambda: expect(free_mib(n) > 400), within=9 * DEADLINE)
    assert_devices_get(n, parts)
