"""Nodes without a replica of accounts.store, as in a large cluster.  SPDX-License-Identifier: Apache-2.0"""
from accounts import assert_disconnected
from api import api_request
from case_runner import slow
from clusters import disable_balancer, place_replicas, wait_replicated
from every_login import BANNED, KICKED, LoginCluster
from ranges import roles
from service import Service
from waiting import assert_equal, retry

STORE = "accounts.store"


@slow("takes about 15 s")
def test_nodes_without_a_replica_of_accounts_check_all_logins(w):
    """They lose their replicas while they run, and get new ones at the end."""
    with Service(lambda *_: {"result": "allow"}) as service:
        cluster = LoginCluster(w, 3, service)
        nodes = cluster.nodes
        wait_replicated(nodes)
        disable_balancer([n.api for n in nodes], STORE, "RangeLeaderBalancer")
        place_replicas(nodes, STORE, 1, 0)
        leader, _, without = roles(nodes, STORE)
        nodes[:] = [leader, *without]
        cluster.check_bans()
        cluster.check_roles_and_passwords()
        cluster.check_restart(without[0])

        # A node that starts cannot learn the bans while their only replica is down.
        leader.kill()
        without[0].kill()
        without[0].start()
        cluster.admitted(without[1], "password", "known")
        assert_equal(api_request(without[0].api, "GET", "/readyz")[0], 503)
        leader.start()
        retry(lambda: assert_equal(cluster.login(without[0], "anonymous", "evil")[1], BANNED))

        clients = [cluster.admitted(n, "password", "d%d" % i) for i, n in enumerate(nodes)]
        place_replicas(nodes, STORE, 3, 0)
        cluster.ctl("ban", "user", "ann")
        for c in clients:
            assert_disconnected(c, KICKED)
