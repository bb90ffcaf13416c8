"""Nodes that found their stores alone, and meet later.  SPDX-License-Identifier: Apache-2.0"""
import json

from api import admin_request, with_api
from clusters import STORES, gossip_port
from ctl import checked_output, ctl, wait_for_status
from ports import free_port
from waiting import assert_equal, retry


def member(w, env, port, seeds=(), config=""):
    n = w.node(data=True, config=config + 'clusterConfig : { enable = true; env = "e2e%d"; host = "127.0.0.1"; port = %d; '
               'seedEndpoints = [%s]; };\nrpcConfig : { host = "127.0.0.1"; port = %d; };\n'
               % (env, port, ", ".join('"127.0.0.1:%d"' % p for p in seeds), free_port()))
    n.api, n.cluster_env = with_api(n), env
    return n


def foundings(n):
    status, text = admin_request(n, "GET", "/foundings")
    assert status == 200, text
    return json.loads(text)


def lone_nodes(w, count, config="", prepare=None):
    """Starts nodes without seeds that have the same name of the cluster. The first one has the oldest founding."""
    env, nodes = free_port(), []
    for _ in range(count):
        n = member(w, env, free_port(), config=config)
        if prepare:
            prepare(n)
        nodes.append(n.start().wait_ready())
    for n in nodes:
        wait_for_status(w, n, "^ranges: %d, %d have a leader" % (len(STORES), len(STORES)))
        retry(lambda n=n: assert_equal(len(foundings(n)), 1))
    return nodes


def bridge(w, nodes):
    """A node that has all these nodes as seeds, so that they meet when it starts."""
    return member(w, nodes[0].cluster_env, free_port(), [gossip_port(n) for n in nodes], "bootstrap = false;\n")


def wait_one_founding(w, nodes):
    """Waits until all nodes have replicas of the same founding, and no other ranges exist. Returns its ID."""
    def attempt():
        seen = [foundings(n) for n in nodes]
        assert all(len(f) == 1 and f[0]["served"] and f[0]["id"] == seen[0][0]["id"] for f in seen), seen
        for n in nodes:
            ranges = json.loads(checked_output(ctl(w, n, "--json", "range")))
            assert len({(r["store"], r["id"][:16]) for r in ranges}) == len(STORES), ranges
            assert json.loads(checked_output(ctl(w, n, "--json", "status")))["id"] in seen[0][0]["nodes"], seen
            checked_output(ctl(w, n, "ready"))
        return seen[0][0]["id"]
    return retry(attempt)


def retained(w, n, topic_filter):
    pages = checked_output(ctl(w, n, "--json", "retain", topic_filter)).splitlines()
    return {m["topic"] for page in pages for m in json.loads(page)["messages"]}
