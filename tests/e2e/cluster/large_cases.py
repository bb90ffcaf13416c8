"""A cluster with more nodes than a range has members.  SPDX-License-Identifier: Apache-2.0"""
from case_runner import slow
from clients import connected, subscribed
from clusters import wait_ready
from deadlines import DEADLINE
from every_login import LoginCluster
from ranges import roles
from service import Service
from waiting import assert_equal, retry

SLOW = slow("24 nodes", "alone")
NODES, MEMBERS = 24, 16


def test_24_nodes_are_complete(w):
    """Every node checks every login method, applies changes to its clients, routes, and matches retained messages."""
    with Service(lambda *_: {"result": "allow"}) as service:
        cluster = LoginCluster(w, NODES, service)
        nodes = cluster.nodes
        wait_ready(nodes)
        for store in ("accounts.store", "retain.store", "dist.worker"):
            retry(lambda: assert_equal(len(roles(nodes, store)[2]), NODES - MEMBERS), 5 * DEADLINE)
        cluster.check_bans()
        cluster.check_roles_and_passwords()
        publisher = connected(nodes[0])
        for i, n in enumerate(nodes):
            assert publisher.publish("state/x", str(i), 1, retain=True) in (0, 0x10)
            s = subscribed(n, "state/+", 1)
            assert_equal(s.message(), ("state/x", str(i)))
            s.drop()
        cluster.check_restart(next(n for n in roles(nodes, "accounts.store")[2] if n is not nodes[0]))
