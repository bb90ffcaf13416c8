"""Clusters of scripts/virtualcluster, whose network a case can partition.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
import urllib.request

from api import socket_request
from case_runner import MissingTool
from deadlines import DEADLINE, scaled
from failures import keep_log
from mqtt import Client
from paths import TOP
from ports import cluster_base

VIRTUALCLUSTER = os.path.join(TOP, "scripts/virtualcluster")


class StandaloneWorld:
    """The arguments for Nodes in programs other than the test runner: a broker."""

    class skip(Exception):
        pass

    def __init__(self, args):
        self.args = args
        args.port = None


class Nodes:
    """A temporary cluster of scripts/virtualcluster."""

    def __init__(self, w, count=3, netns=False):
        if w.args.port:
            raise w.skip("needs its own nodes")
        self.w, self.count, self.netns = w, count, netns
        self.dir = tempfile.mkdtemp(prefix="bilrost-vc-")
        self.env = dict(os.environ, BILROSTD=os.path.abspath(w.args.broker), EXTRA_CONF="drain_seconds = 2;",
                        PORT_BASE=str(cluster_base()))

    def __enter__(self):
        if self.netns:
            self.need_namespaces()
        lines = self.run("up", "-n", str(self.count), *(["--netns"] if self.netns else []))
        self.mqtt, self.api = {}, {}
        for i, mqtt, api in re.findall(r"^n(\d+) pid=\d+ mqtt=(\S+) api=(\S+)", lines, re.M):
            self.mqtt[int(i)], self.api[int(i)] = mqtt, api
        assert len(self.mqtt) == self.count, lines
        return self

    def __exit__(self, *_):
        for i in range(1, self.count + 1):
            keep_log(os.path.join(self.home(i), "log"))
        subprocess.run([VIRTUALCLUSTER, "down", "-d", self.dir], env=self.env, capture_output=True, timeout=DEADLINE, check=False)
        shutil.rmtree(self.dir, ignore_errors=True)

    def need_namespaces(self):
        if os.geteuid() != 0:
            raise self.w.skip("needs root")
        name = "bvprobe%d" % os.getpid()
        ok = subprocess.run(["ip", "netns", "add", name], capture_output=True, check=False).returncode == 0
        subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)
        if not ok:
            raise self.w.skip("network namespaces are not allowed here")

    def run(self, command, *argv):
        r = subprocess.run([VIRTUALCLUSTER, command, "-d", self.dir, *argv], env=self.env, capture_output=True, text=True,
                           timeout=2 * DEADLINE, check=False)
        assert r.returncode == 0, "%s: %s%s" % (command, r.stdout, r.stderr)
        return r.stdout

    def home(self, i):
        return os.path.join(self.dir, "n%d" % i)

    def log(self, i):
        with open(os.path.join(self.home(i), "log")) as f:
            return f.read()

    def count_of(self, i, text):
        return self.log(i).count(text)

    def until(self, what, within, done):
        """within: seconds on an idle machine; here it may be much slower."""
        end = time.monotonic() + scaled(6 * within)
        while not done():
            assert time.monotonic() < end, "%s: not within %s s\n%s" % (
                what, scaled(6 * within), "\n".join("n%d: %s" % (i, self.log(i)[-1500:]) for i in self.mqtt))
            time.sleep(0.05)

    def live(self, i):
        """The number of members that node i counts as alive; -1 if it does not answer."""
        try:
            with urllib.request.urlopen("http://%s/metrics" % self.api[i], timeout=DEADLINE) as r:
                m = re.search(r"^bilrost_cluster_live_members (\d+)", r.read().decode(), re.M)
                return int(m.group(1))
        except OSError:
            return -1

    def until_live(self, want, nodes, within):
        self.until("%d members" % want, within, lambda: all(self.live(i) == want for i in nodes))

    def client(self, i, cid="", **kw):
        """Connects a client of MQTT 5 to node i. Tries once."""
        host, port = self.mqtt[i].split(":")
        c = Client(int(port), 5, host=host)
        c.connect(cid, **kw)
        return c

    def namespace(self, i, *argv):
        names = subprocess.run(["ip", "netns", "list"], capture_output=True, text=True, check=True).stdout.split()
        tag = "bv%s" % subprocess.run("printf %%s '%s' | cksum | cut -c1-5" % self.dir, shell=True, capture_output=True,
                                      text=True, check=True).stdout.strip()
        assert "%s-%d" % (tag, i) in names, names
        return subprocess.run(["ip", "netns", "exec", "%s-%d" % (tag, i), *argv], capture_output=True, text=True, check=True)

    def block(self, i, *packets):
        """Drops packets to and from node i that match one of these rules."""
        if shutil.which("nft") is None:
            raise MissingTool("nft")
        self.namespace(i, "nft", "add table inet t; " + "".join(
            "add chain inet t %s { type filter hook %s priority 0; }; " % (way, way) +
            "".join("add rule inet t %s %s drop; " % (way, p) for p in packets) for way in ("input", "output")))


def node_request(n, i, path, method="GET", body=None, **headers):
    """Status and text of an answer of the admin API of node i."""
    return socket_request(n.home(i), path, method, body, **headers)


def node_json(n, i, path, method="GET", **headers):
    status, reply = node_request(n, i, path, method, **headers)
    assert status == 200, (path, status, reply)
    return json.loads(reply) if method == "GET" else None


def members_of(n, i):
    """The members as node i sees them: uuid to its fields, and its own uuid."""
    reply = node_json(n, i, "/cluster")
    return {m["id"]: m for m in reply["nodes"]}, reply["local"]
