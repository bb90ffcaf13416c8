"""Clients of a cluster of containers, and the proof that it has lost nothing.  SPDX-License-Identifier: Apache-2.0"""
import http.server
import random
import ssl
import threading

from clients import PERSISTENT, connected, subscribed
from deadlines import DEADLINE
from engine import GATEWAY
from load import Publisher, Subscriber, wait_progress
from mqtt import Client
from waiting import assert_equal, retry

USER, PASSWORD = "ann", "a long password"


class User(Client):
    def connect(self, cid="", **kw):
        return super().connect(cid, **{"user": USER, "password": PASSWORD, **kw})


class Entrance:
    """A load balancer for a class with engine, host_name, ca(), nodes() and endpoint(node)."""

    def open_client(self, node=None):
        node = node or random.choice(self.nodes() or [None])
        assert node, "no node runs"
        client = User(self.endpoint(node), 5, node.address)
        client.s = ssl.create_default_context(cadata=self.ca()).wrap_socket(client.s, server_hostname=self.host_name)
        return client

    def wait_whole(self):
        """Waits until only these nodes count, and each range has three voters on them. The deadline is far below the five
        minutes after which a cluster gives a dead node up by itself."""
        def check():
            nodes = self.nodes()
            members = [m for m in nodes[0].ctl("cluster")["nodes"] if not m.get("removed")]
            assert_equal(sorted((m["name"], m["address"], m["state"]) for m in members), sorted((n.name, n.address, "alive") for n in nodes))
            status = nodes[0].ctl("status")
            assert_equal(status["alarms"], [])
            assert "survives 1 node failure" in nodes[0].run("bilrostctl", "status")
        retry(check, 2 * DEADLINE)


class Load:
    """Publishers of QoS 1 and 2, a subscriber, and a session whose messages stay on the disks until the end."""

    def __init__(self, cluster, has_user=False):
        self.cluster = cluster
        if not has_user:
            retry(lambda: cluster.nodes()[0].run("bilrostctl", "user", "add", USER, stdin=PASSWORD + "\n"))
        retry(lambda: subscribed(cluster, "load", 1, "absent", **PERSISTENT).disconnect(wait=True))
        self.subscriber = retry(lambda: Subscriber([cluster], 0, "present", "load"))
        self.publishers = [Publisher([cluster], qos, pause=0.1) for qos in (1, 2)]
        cluster.engine.threads += [self.subscriber, *self.publishers]
        self.wait_progress()

    def wait_progress(self):
        wait_progress(self.publishers)

    def assert_nothing_lost(self):
        self.wait_progress()
        for p in self.publishers:
            p.end()
        acknowledged = {body for p in self.publishers for body in p.acknowledged}
        retry(lambda: assert_equal(acknowledged - set(self.subscriber.received), set()))
        self.subscriber.end()
        once = [body for body in self.subscriber.received if body.startswith("2 ")]
        assert len(once) == len(set(once))
        absent, missing = retry(lambda: connected(self.cluster, "absent", **PERSISTENT)), set(acknowledged)
        while missing:
            missing.discard(absent.message()[1])
        absent.disconnect()
        assert len(self.cluster.engine.founders()) == 1, self.cluster.engine.founders()
        print("%d acknowledged, 0 lost" % len(acknowledged), end="; ")
        return acknowledged


class Webhook(http.server.BaseHTTPRequestHandler):
    """The target of a connector. It demands the header that a secret file has."""
    URL, HEADERS, bodies = "http://%s:8080/" % GATEWAY, "Authorization: secret\n", set()

    @classmethod
    def start(cls):
        threading.Thread(target=http.server.ThreadingHTTPServer((GATEWAY, 8080), cls).serve_forever, daemon=True).start()

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        if is_allowed := self.headers["Authorization"] == "secret":
            self.bodies.add(body)
        self.send_response(204 if is_allowed else 401)
        self.end_headers()

    def log_message(self, *_):
        pass
