"""Retained messages that are kept in value files.  SPDX-License-Identifier: Apache-2.0"""
import json
import random

from case_runner import slow
from clients import connected
from clusters import ready_cluster, wait_replicated
from deadlines import DEADLINE
from disks import MIB, data_path
from waiting import assert_equal, expect, retry


def value_files(n):
    return list((data_path(n) / "state/retain.store").glob("values-*"))


def retain_images(n, version):
    images = {"firmware/%d" % number: random.Random(100 * version + number).randbytes(MIB).hex() for number in range(8)}
    images["firmware/notes"] = "version %d " % version * 20000  # is compressed
    images["firmware/version"] = str(version)
    server = connected(n)
    for topic, image in images.items():
        assert server.publish(topic, image, 1, retain=True) < 0x80
    return images


def assert_retained(n, images):
    device = connected(n)
    device.subscribe(("firmware/#", 0))
    received = dict(device.message() for _ in images)
    assert_equal([topic for topic in images if received.get(topic) != images[topic]], [])


def test_large_retained_documents_are_compressed(w):
    """A gateway retains the list of its devices. A disk that was large enough for LevelDB must stay so."""
    devices = json.dumps([{"name": "lamp %d" % number, "type": "Router", "supported": True} for number in range(8000)])
    lists = {"firmware/%d" % number: devices for number in range(8)}
    n = w.node(data=True).start().wait_ready()
    gateway = connected(n)
    for topic, text in lists.items():
        assert gateway.publish(topic, text, 1, retain=True) < 0x80
    n.terminate()

    assert 0 < sum(file.stat().st_size for file in value_files(n)) < len(lists) * len(devices) / 4
    assert_retained(n.start().wait_ready(), lists)


@slow("waits until the space is reclaimed")
def test_large_retained_messages_are_replaced_in_value_files(w):
    """In LevelDB, each merge would hold many of them in memory."""
    n = w.node(data=True)
    for version in range(4):
        images = retain_images(n.start().wait_ready(), version)
        n.terminate()
    assert value_files(n)

    assert_retained(n.start().wait_ready(), images)
    retry(lambda: expect(sum(file.stat().st_size for file in value_files(n)) < 32 * MIB), within=2 * DEADLINE)
    n.kill()
    assert_retained(n.start().wait_ready(), images)


@slow("waits for the new replica")
def test_lost_file_of_large_retained_messages_is_repaired(w):
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)
    n = nodes[0]
    images = retain_images(n, 1)
    assert_retained(n, images)
    n.terminate()
    max(value_files(n), key=lambda file: file.stat().st_size).unlink()

    n.start().wait_ready()
    retry(lambda: assert_retained(n, images), within=3 * DEADLINE)
