"""Clusters with users, and their logins.  SPDX-License-Identifier: Apache-2.0"""
import json

from api import with_api
from clusters import wait_three_voters
from ctl import checked_output, ctl
from mqtt import CONNACK, DISCONNECT, Client
from waiting import assert_equal, retry

CHANGE_TIMEOUT = 30  # s: changes arrive within milliseconds, but the machine may be busy


def account_cluster(w, count=3, config=""):
    def prepare(n):
        n.api = with_api(n)
        n.edit("apiServerConfig", config + "apiServerConfig")
    nodes = w.cluster(count, prepare=prepare, auth="password")
    retry(lambda: [checked_output(ctl(w, n, "ready")) for n in nodes])
    if count == 3:
        wait_three_voters(nodes, ["accounts.store"])  # a node is ready before it has a copy of the users
    return nodes


def wait_applied(w, nodes):
    """Waits until all nodes have the changes of users, roles and bans so far. A command waits only for the leader."""
    def replica(n):
        return json.loads(checked_output(ctl(w, n, "--json", "range", "accounts.store")))[0]
    commit = max(replica(n)["commit"] for n in nodes)
    for n in nodes:
        retry(lambda: assert_equal(replica(n)["applied"] >= commit, True))


def login(n, user, password, cid="", **kw):
    c = Client(n.port, 5)
    c.connect(cid, user=user, password=password, **kw)
    return c


def assert_refused(n, user, password, want=0x86):
    c = Client(n.port, 5)
    c.connect("", ok=False, user=user, password=password)
    assert c.expect(CONNACK).reason == want


def assert_disconnected(c, want=0x87):
    assert c.expect(DISCONNECT, CHANGE_TIMEOUT).reason == want
