"""Clusters with users, and their logins.  SPDX-License-Identifier: Apache-2.0"""
import base64
import hashlib
import os
import pathlib

from api import with_api
from clusters import wait_three_voters
from ctl import checked_output, ctl
from deadlines import scaled
from mqtt import CONNACK, DISCONNECT, Client
from waiting import assert_equal, retry

CHANGE_TIMEOUT = scaled(30)  # s: changes arrive within milliseconds, but the machine may be busy


def account_cluster(w, count=3, config=""):
    def prepare(n):
        n.api = with_api(n)
        n.edit("apiServerConfig", config + "apiServerConfig")
    nodes = w.cluster(count, prepare=prepare, auth="password")
    retry(lambda: [checked_output(ctl(w, n, "ready")) for n in nodes])
    if count == 3:
        wait_three_voters(nodes, ["accounts.store"])  # a node is ready before it has a copy of the users
    return nodes


def login(n, user, password, cid="", **kw):
    c = Client(n.port, 5)
    c.connect(cid, user=user, password=password, **kw)
    return c


def assert_refused(n, user, password, want=0x86, cid=""):
    c = Client(n.port, 5)
    c.connect(cid, ok=False, user=user, password=password)
    assert_equal(c.expect(CONNACK).reason, want)


def wait_refused(*args):
    """After a change: its command waits only for the leader, and a node may still poll for it after its replica has it."""
    retry(lambda: assert_refused(*args), CHANGE_TIMEOUT)


def assert_disconnected(c, want=0x87):
    assert c.expect(DISCONNECT, CHANGE_TIMEOUT).reason == want


def mosquitto_hash(password, iterations):
    salt = os.urandom(12)
    digest = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, iterations)
    return "$7$%d$%s$%s" % (iterations, base64.b64encode(salt).decode(), base64.b64encode(digest).decode())


def hashing_ticks(n):
    """Clock ticks of the threads that check slow password hashes."""
    ticks = 0
    for path in pathlib.Path("/proc/%d/task" % n.process.pid).glob("*/stat"):
        name, fields = path.read_text().rsplit(")", 1)
        ticks += int(fields.split()[11]) if "bilrost-hash" in name else 0
    return ticks
