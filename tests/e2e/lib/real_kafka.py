"""Apache Kafka in KRaft mode on loopback, from the files that tests/kafka/get fetches.  SPDX-License-Identifier: Apache-2.0"""
import os
import socket
import struct
import subprocess

from case_runner import MissingTool
from deadlines import DEADLINE
from mqtt import text
from paths import TOP
from ports import free_port
from targets import Process, pairs_of
from waiting import assert_equal, retry

HOME = os.path.join(TOP, "build/kafka")
JAVA = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-cp", HOME + "/jars/*"]
QUICK_START = "-XX:TieredStopAtLevel=1"
LOGIN = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=export\nsasl.password=secret\n"
SCRAM_LOGIN = LOGIN.replace("=PLAIN\n", "=SCRAM-SHA-512\n")

# Numbers of Kafka's protocol.
CREATE_TOPICS, CREATE_ACLS, DELETE_ACLS, ALTER_CONFIGS, ALTER_QUOTAS = 19, 30, 31, 44, 49
TOPIC, TRANSACTIONAL_ID = 2, 5
ALL, WRITE, DESCRIBE = 2, 4, 8
DENY, ALLOW = 2, 3
LITERAL, PREFIXED = 3, 4

SETTINGS = """
controller.listener.names=CONTROLLER
inter.broker.listener.name=ADMIN
listener.security.protocol.map=CONTROLLER:PLAINTEXT,ADMIN:PLAINTEXT,OUTER:PLAINTEXT,USER:SASL_PLAINTEXT,TLS:SSL
auto.create.topics.enable=false
log.cleaner.dedupe.buffer.size=8000000
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:CN=export
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
listener.name.user.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_export="secret";
listener.name.user.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
"""


def with_library(version):
    """The environment of a program that runs with this version of librdkafka."""
    return {**os.environ, "LD_LIBRARY_PATH": os.path.join(HOME, version, "lib")}


def array(items):
    return struct.pack(">i", len(items)) + b"".join(items)


class RealKafka(Process):
    """Clients of the listener ADMIN may do everything. Those of USER log in as `export`, who has no right at first. OUTER advertises an
    address at which nobody listens. TLS exists if the settings name a keystore. With `first`, it is a second broker of that cluster."""

    def __init__(self, w, settings="", first=None, is_tuned=False):
        if not os.path.exists(HOME + "/jars"):
            raise MissingTool("Kafka (tests/kafka/get)")
        self.w, self.dir, self.java = w, w.directory(), JAVA if is_tuned else [*JAVA, QUICK_START]
        names = ["ADMIN", "USER", "OUTER"] + ["TLS"] * ("keystore" in settings) + ["CONTROLLER"] * (first is None)
        self.port, self.conf = {name: free_port() for name in names}, self.dir + "/server.properties"
        with open(self.conf, "w") as f:
            print("node.id=2\nprocess.roles=broker" if first else "node.id=1\nprocess.roles=broker,controller", file=f)
            print("controller.quorum.voters=1@127.0.0.1:%d" % (first or self).port["CONTROLLER"], file=f)
            for key, ports in ("listeners", self.port), ("advertised.listeners", {**self.port, "OUTER": free_port()}):
                print(key + "=" + ",".join("%s://127.0.0.1:%d" % x for x in ports.items()), file=f)
            print("log.dirs=%s/data" % self.dir, SETTINGS, settings, sep="\n", file=f)

        users = [] if first else ["--add-scram", "SCRAM-SHA-512=[name=export,password=secret]"]
        subprocess.run([*JAVA, QUICK_START, "kafka.tools.StorageTool", "format", "-t", "Ymlscm9zdC1rYWZrYS0wMQ", "-c", self.conf, *users],
                       check=True, capture_output=True)
        self.keys = self.keys_of("ADMIN")
        self.start()

    def keys_of(self, listener, topic="mqtt"):
        return ["kafka", "brokers=127.0.0.1:%d" % self.port[listener], "topic=" + topic]

    def start(self):
        self.process = self.w.server(self.dir + "/kafka.log", *self.java, "kafka.Kafka", self.conf)
        retry(lambda: self.kcat("-L"), within=3 * DEADLINE)

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def kcat(self, *argv):
        r = subprocess.run(["kcat", "-b", "127.0.0.1:%d" % self.port["ADMIN"], *argv], capture_output=True, text=True, timeout=3 * DEADLINE)
        assert r.returncode == 0, r.stderr
        return r.stdout

    def received(self, topic="mqtt", isolation="read_uncommitted"):
        """By default as a consumer of Java does, which also gets the records of aborted transactions."""
        return pairs_of(self.kcat("-Cqe", "-t", topic, "-f", "%k %s\n", "-X", "isolation.level=" + isolation, "-X", "fetch.wait.max.ms=20"))

    def request(self, api, version, body):
        """Returns the answer from behind its throttle time."""
        message = struct.pack(">hhi", api, version, 1) + text("test") + body
        with socket.create_connection(("127.0.0.1", self.port["ADMIN"]), DEADLINE) as s, s.makefile("rb") as answer:
            s.sendall(struct.pack(">i", len(message)) + message)
            return answer.read(struct.unpack(">i", answer.read(4))[0])[8:]

    def create(self, topic="mqtt", settings=(), partitions=6, replicas=1):
        pairs = array([text(key) + text(str(value)) for key, value in dict(settings).items()])
        body = array([text(topic) + struct.pack(">ih", partitions, replicas) + array([]) + pairs]) + struct.pack(">i?", 30000, False)
        retry(lambda: assert_equal(self.request(CREATE_TOPICS, 2, body)[4:8 + len(topic)], text(topic) + b"\0\0"))
        retry(lambda: assert_equal(self.kcat("-L", "-t", topic).count(", leader "), partitions))
        return self

    def set(self, key, value, topic="mqtt"):
        change = array([text(key) + b"\0" + text(str(value))])
        assert self.request(ALTER_CONFIGS, 0, array([bytes([TOPIC]) + text(topic) + change]) + b"\0")[4:6] == b"\0\0"

    def acl(self, operation, name="mqtt", permission=ALLOW, kind=TOPIC, api=CREATE_ACLS):
        pattern = PREFIXED if kind == TRANSACTIONAL_ID else LITERAL
        rule = bytes([kind]) + text(name) + bytes([pattern]) + text("User:export") + text("*") + bytes([operation, permission])
        assert self.request(api, 1, array([rule]))[4:6] == b"\0\0"

    def limit_rate(self, bytes_per_second):
        """For all producers of Bilrost; 0 ends the limit."""
        rate = text("producer_byte_rate") + struct.pack(">d?", bytes_per_second, bytes_per_second == 0)
        body = array([array([text("client-id") + text("bilrost-connect")]) + array([rate])]) + b"\0"
        assert self.request(ALTER_QUOTAS, 0, body)[4:6] == b"\0\0"
