"""The nodes of a round: all kinds of listeners, two tenants, a cap on memory and a meter.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import http.client
import os
import ssl
import subprocess
import time
import types

from api import with_api
from clusters import wait_three_voters
from deadlines import DEADLINE
from meter import attach_meter, processor_seconds
from nodes import World
from paths import TOP
from ports import free_port
from waiting import assert_equal, retry
from web_tokens import SECRET, jwks, token

GREEDY_TENANT, OTHER_TENANT = "greedy", "other"

# Far above what any round may use. It only protects the machine from a node that grows without end.
DATA_BYTES_MAX = 2 << 30

TRUSTING_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TRUSTING_TLS.check_hostname, TRUSTING_TLS.verify_mode = False, ssl.CERT_NONE

CONFIG = """
memory_max = %(memory_max)d;
queue_disk_max = "64M";
drain_notice_seconds = 0;
console_dir = "%(top)s/console";
auth: { jwt_keys = ["%(keys)s"]; jwt_audience = "mqtt"; jwt_tenant_claim = "tenant";
        operator_audience = "api"; operator_roles_claim = "role"; operator_tenant_claim = "tenant"; };
tenants: { %(greedy)s: { %(settings)s }; %(other)s: { }; };
"""


def client_token(tenant, user):
    return token(sub=user, aud="mqtt", tenant=tenant)


def operator_token(user, role):
    """The role admin applies to the greedy tenant, and cluster-admin to all."""
    return token(sub=user, aud="api", role=role, tenant=GREEDY_TENANT)


def call(node, method, target, headers, body=None):
    """One request on a new connection to the admin port. Returns the response, with its body in .content."""
    if node.admin_port == "https":
        connection = http.client.HTTPSConnection("127.0.0.1", node.api, timeout=DEADLINE, context=TRUSTING_TLS)
    else:
        connection = http.client.HTTPConnection("127.0.0.1", node.api, timeout=DEADLINE)

    with contextlib.closing(connection):
        connection.request(method, target, body, headers)
        response = connection.getresponse()
        response.content = response.read()
    return response


def last_log_line(node):
    return node.tail(300).strip().rpartition("\n")[2]


class Testbed:
    """Each node has its readings in .meter, and the address of each kind of listener in .addresses."""

    def __init__(self, plan, broker):
        self.plan, self.broker = plan, broker
        self.world = World(types.SimpleNamespace(broker=broker, workers=plan.workers, port=0), 0)
        self.nodes = self.world.nodes

    def start(self):
        if self.plan.nodes == 1:
            self.prepare(self.world.node(data=True, auth="jwt"))
        else:
            self.world.cluster(self.plan.nodes, prepare=self.prepare, started=0, auth="jwt")
        self.launch()

    def prepare(self, node):
        plan = self.plan
        node.wrapper = ["prlimit", "--core=0", "--data=%d" % DATA_BYTES_MAX]
        node.meter = attach_meter(node)

        certificate = 'certFile = "%s"; keyFile = "%s";' % node.certificate()
        node.admin_port = "https" if plan.listener == "https" else "http"
        node.api = with_api(node, "enableSSL = true; sslConfig: { %s };" % certificate if node.admin_port == "https" else "")

        path = os.path.join(node.dir, "mqtt.sock")
        node.addresses = {"tcp": ("127.0.0.1", node.port), node.admin_port: ("127.0.0.1", node.api), "unix": path}
        listeners = '{ kind = "unix"; address = "%s"; auth = "jwt"; }, ' % path
        for name, kind, more in [("tls", "tls", certificate), ("ws", "ws", ""), ("wss", "wss", certificate),
                                 ("proxy", "tcp", 'proxyFrom = ["127.0.0.0/8"];')]:
            port = free_port()
            node.addresses[name] = ("127.0.0.1", port)
            listeners += '{ name = "%s"; kind = "%s"; address = "127.0.0.1:%d"; auth = "jwt"; %s }, ' % (name, kind, port, more)

        config = CONFIG % dict(memory_max=plan.memory_max, top=TOP, keys=node.file("keys", jwks(SECRET)), greedy=GREEDY_TENANT,
                               other=OTHER_TENANT, settings=" ".join("%s = %s;" % item for item in plan.tenant.items()))
        node.edit("listeners = ( ", config + "listeners = ( " + listeners)

    def launch(self):
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            node.wait_ready(DEADLINE).wait()
        if len(self.nodes) > 1:
            wait_three_voters(self.nodes)
        for node in self.nodes:
            retry(lambda: assert_equal(call(node, "GET", "/readyz", {}).content, b"ready\n"))

        for node in self.nodes:
            assert node.meter.turn_count and node.meter.allocated_bytes, "the meter sees no event loop or no allocator"
            node.meter.turn_usec_max = 0  # a node that loads its data has no clients yet

    def stop(self):
        """Stops all nodes. Returns what went wrong, or None."""
        problem = None
        if self.plan.stops_gently:  # only the first node, as the last ones would wait for a quorum
            try:
                if code := self.nodes[0].terminate():
                    problem = "node 1 exits with %d after SIGTERM: %s" % (code, last_log_line(self.nodes[0]))
            except subprocess.TimeoutExpired:
                problem = "node 1 does not stop after SIGTERM"

        for node in self.nodes:
            node.kill()
        return problem

    def running(self):
        return [node for node in self.nodes if node.process.poll() is None]

    def processor_seconds(self):
        return sum(map(processor_seconds, self.running()))

    def idle_probe(self):
        """Returns a function that tells whether the nodes had little to do since its last call."""
        last = [time.monotonic(), self.processor_seconds()]

        def is_idle():
            began, spent = last
            last[:] = time.monotonic(), self.processor_seconds()
            return last[1] - spent < (last[0] - began) * (0.1 + 0.06 * len(self.nodes))
        return is_idle
