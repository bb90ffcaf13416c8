"""mosquitto as a bridge, MQTT.js, and a node for all their transports.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil
import tempfile

from case_runner import MissingTool
from mqtt import Client
from paths import NODE_MODULES
from ports import free_port
from waiting import CLUSTER_TIMEOUT, retry

PEER = """listener %d 127.0.0.1
allow_anonymous true
max_queued_messages 0
log_type all
connection %s
address %s
restart_timeout 1
%s
"""


class Bridge:
    """A mosquitto that forwards messages to a broker."""

    def __init__(self, w, ports, name, *lines):
        self.port, self.name = free_port(), name
        program = shutil.which("mosquitto", path=os.environ.get("PATH", "") + ":/usr/sbin")
        if program is None:
            raise MissingTool("mosquitto")
        self.dir = tempfile.TemporaryDirectory(prefix="bilrost-e2e-")
        conf = os.path.join(self.dir.name, "mosquitto.conf")
        with open(conf, "w") as f:
            f.write(PEER % (self.port, name, " ".join("127.0.0.1:%d" % p for p in ports), "\n".join(lines)))
        os.chmod(self.dir.name, 0o755)  # it gives up root's rights
        self.log = open(os.path.join(self.dir.name, "log"), "w+")
        self.process = w.spawn("sh", "-c", "exec %s -c %s >%s 2>&1" % (program, conf, self.log.name))

    def client(self):
        """A client of mosquitto. Retries until mosquitto has started."""
        def attempt():
            c = Client(self.port, 5)
            c.connect()
            return c
        return retry(attempt)

    def log_text(self):
        with open(self.log.name) as f:
            return f.read()

    def close(self):
        self.process.terminate()
        self.process.wait(CLUSTER_TIMEOUT)
        self.log.close()
        self.dir.cleanup()


def with_mqttjs(w):
    if not os.path.isdir(os.path.join(NODE_MODULES, "mqtt")):
        raise MissingTool("MQTT.js")
    return "NODE_PATH=" + NODE_MODULES


def node_with_all_listeners(w):
    """A node with every kind of listener: its URLs and the certificate to trust."""
    n = w.node()
    crt, key = n.certificate()
    files = 'certFile = "%s"; keyFile = "%s";' % (crt, key)
    ports = {kind: n.add_listener(kind, files if kind in ("tls", "wss") else "") for kind in ("tls", "ws", "wss")}
    n.start()
    return {"mqtt": n.port, "mqtts": ports["tls"], "ws": ports["ws"], "wss": ports["wss"]}, crt
