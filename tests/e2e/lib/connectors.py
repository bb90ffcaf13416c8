"""bilrost-connect beside nodes, and what an operator sees of connectors and named queues.  SPDX-License-Identifier: Apache-2.0"""
import os
import struct

from api import api_get, api_node
from clients import connected
from ctl import checked_output, ctl
from deadlines import DEADLINE
from mqtt import PUBACK, PUBLISH
from waiting import assert_equal, retry


class Host:
    """bilrost-connect for one node. Relative names of files are in the directory of that node."""

    def __init__(self, w, node, name="host", broker=None, env=None):
        self.program = os.path.join(os.path.dirname(broker or w.args.broker), "bilrost-connect")
        self.w, self.node, self.name, self.log = w, node, name, os.path.join(node.dir, name + ".log")
        self.env = env
        self.start()

    def start(self):
        self.process = self.w.server(self.log, self.program,
                                     "--broker", "mqtt://127.0.0.1:%d" % self.node.port, "--host", self.name,
                                     "--api", "unix:" + os.path.join(self.node.dir, "api.sock"), "--directory", self.node.dir,
                                     env=self.env)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(DEADLINE) == 0

    def peak_bytes(self):
        with open("/proc/%d/status" % self.process.pid) as f:
            return next(int(x.split()[1]) for x in f if x.startswith("VmHWM:")) * 1024


def command(w, n, *argv):
    return checked_output(ctl(w, n, *argv))


def queue_node(w, **kw):
    n, n.api = api_node(w, **kw)
    return n


def connect_node(w, **kw):
    """A single node, with bilrost-connect in .host."""
    n = queue_node(w, **kw)
    n.host = Host(w, n)
    return n


def queue_info(n, name):
    return api_get(n.api, "/queue/named", tenant_id="default", name=name)


def wait_backlog(n, name, count, **kw):
    retry(lambda: assert_equal(queue_info(n, name)["queued"], count), **kw)


def wait_state(n, name, state, error=""):
    """Returns the connector when it has this state, and this text in its last error."""
    def attempt():
        c = api_get(n.api, "/connector", name=name)
        assert c["state"] == state and error in c.get("error", ""), c
        return c
    return retry(attempt)


def assert_trial(w, n, name, code, text):
    got, out, err = ctl(w, n, "connector", "test", name)
    assert got == code and text in out, (got, out, err)


def reader(n, name, qos=1, **kw):
    """A client of MQTT 5 that reads a queue and acknowledges nothing by itself."""
    c = connected(n, **kw)
    c.acks = False
    assert c.subscribe(("$queue/" + name, qos)) == [min(qos, 1)]
    return c


def acknowledge(c, p, reason=0):
    c.send(PUBACK, 0, struct.pack(">HB", p.pid, reason) if reason else struct.pack(">H", p.pid))
    return p


def take(c, count):
    return [acknowledge(c, c.expect(PUBLISH)) for _ in range(count)]


def dead_letters(n, count):
    """The first dead letters as (topic, payload, reason)."""
    c = reader(n, "dead")
    letters = [(p.user()["dead-topic"], p.payload, p.user()["dead-reason"]) for p in take(c, count)]
    wait_backlog(n, "dead", 0)
    c.disconnect()
    return letters
