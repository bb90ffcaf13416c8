"""The ranges of the stores, however many there are.  SPDX-License-Identifier: Apache-2.0

The functions ask a node at its unix socket. They fail while it lacks a range, as it may during a split."""
import json
import os

from api import socket_request
from waiting import retry

CRC32C = 0x82F63B78


def socket_get(n, path, **headers):
    status, text = socket_request(n.dir, path, **headers)
    assert status == 200, (path, status, text)
    return json.loads(text)


def node_id(n):
    return socket_get(n, "/cluster")["local"]


def start_key(r):
    return bytes.fromhex(r["boundary"]["startKey"] or "")


def complete(ranges):
    """Sorts the ranges of a store, which must cover all keys."""
    ranges = sorted(ranges, key=start_key)
    starts, ends = ([r["boundary"][side] for r in ranges] for side in ("startKey", "endKey"))
    assert ranges and starts + [None] == [None] + ends, (starts, ends)
    return ranges


def ranges_of(n, *stores):
    return [r for store in stores for r in complete(socket_get(n, "/store/ranges", store_name=store))]


def led_ranges(n, *stores):
    """The ranges at a moment when each has a leader. A node knows none while a balancer moves it."""
    def attempt():
        ranges = ranges_of(n, *stores)
        assert all("leader" in r for r in ranges), ranges
        return ranges
    return retry(attempt)


def range_at(n, store, key):
    return [r for r in ranges_of(n, store) if start_key(r) <= key][-1]


def session_key(client, tenant="default"):
    """The key of a session in inbox.store, as inbox_key makes it."""
    name, crc = os.fsencode(client), 0xFFFFFFFF
    for byte in name:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ CRC32C * (crc & 1)
    return b"%s\0%c%s" % (tenant.encode(), crc >> 24 ^ 0xFF, name)


def queue_key(name):
    """The same for a named queue."""
    return session_key(b"\xff$queue/" + name.encode())


def roles(nodes, store, key=b""):
    """For the range of a key: the node of its leader, those of its other replicas, and the other nodes."""
    by_id = {node_id(n): n for n in nodes}

    def attempt():
        r = range_at(nodes[0], store, key)
        leader = by_id[r["leader"]]
        members = [by_id[x] for x in r["clusterConfig"]["voters"] + r["clusterConfig"]["learners"]]
        return leader, [n for n in members if n is not leader], [n for n in nodes if n not in members]
    return retry(attempt)


def session_leader(nodes, client):
    return roles(nodes, "inbox.store", session_key(client))[0]


def move_leaders(n, store):
    """Makes this node the leader of each range. RangeLeaderBalancer must be disabled."""
    leader = node_id(n)

    def attempt():
        others = [r for r in ranges_of(n, store) if r.get("leader") != leader]
        for r in others:
            socket_request(n.dir, "/store/range/transfer", "PUT", store_name=store, range_id=r["id"], node_id=leader)
        assert not others, others
    retry(attempt)
