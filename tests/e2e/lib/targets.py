"""The systems that connectors write to.  SPDX-License-Identifier: Apache-2.0

Those for outages have: keys, for `connector add`; stop() and start(); hang() and resume(), between which it accepts connections without
answering; and received(), the topics and payloads of Flood in the order of their arrival."""
import glob
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import urllib.parse
import urllib.request

from case_runner import MissingTool
from clients import connected
from clusters import ready_cluster, wait_replicated
from connectors import command, wait_backlog
from deadlines import DEADLINE
from ports import free_port
from service import Service
from waiting import retry


class Process:
    """A target whose kernel goes on accepting connections while it is stopped."""

    def signal(self, number):
        self.process.send_signal(number)

    def hang(self):
        self.signal(signal.SIGSTOP)

    def resume(self):
        self.signal(signal.SIGCONT)


def pairs_of(text):
    return [tuple(line.split(" ", 1)) for line in text[:text.rfind("\n") + 1].splitlines()]


def pairs_in(path):
    with open(path) as f:
        return pairs_of(f.read())


class Webhook(Service):
    """answer(path, (headers, body)) as in Service."""

    def __init__(self, w, answer=lambda *_: 204, batch=500, **kw):
        self.awake, self.decide = threading.Event(), answer
        self.resume()
        super().__init__(lambda *request: self.awake.wait() and self.decide(*request), port=free_port(), is_raw=True, **kw)
        self.keys = ["http", "url=" + self.url("/in"), "batch=%d" % batch]
        w.exits.callback(lambda: (self.resume(), self.stop()))

    def start(self, port=None):
        super().start(port or self.port)

    def hang(self):
        self.awake.clear()

    def resume(self):
        self.awake.set()

    def lines(self):
        return (json.loads(line) for _, (_, body) in list(self.asked) for line in body.splitlines())

    def received(self):
        return [(x["topic"], x["payload"]) for x in self.lines()]


class Picky(Webhook):
    """Takes single messages. status(body) answers; .got has the confirmed ones as (path, body)."""

    def __init__(self, w, status=lambda _: 204):
        self.status, self.got = status, []
        super().__init__(w, self.take, batch=1)

    def take(self, path, request):
        status = self.status(body := request[1].decode())
        if status == 204 and "bilrost-test" not in request[0]:
            self.got.append((path, body))
        return status

    def bodies(self):
        return [body for _, body in self.got]


class Postgres(Process):
    """The user `app` owns the database `iot`; `ann` needs a password. With a primary, it is an asynchronous standby."""

    def __init__(self, w, primary=None):
        self.bin = max(glob.glob("/usr/lib/postgresql/*/bin"), default=None)
        if self.bin is None:
            raise MissingTool("postgresql")
        self.w, self.dir, self.port = w, w.directory(), free_port()
        self.owner = {"user": "nobody", "cwd": "/"} if os.getuid() == 0 else {}
        if self.owner:
            shutil.chown(self.dir, "nobody")
        self.keys = ["postgresql", "url=" + self.url("app")]
        if primary:
            subprocess.run([self.bin + "/pg_basebackup", "-RN", "-c", "fast", "-D", self.dir + "/data", "-d", primary.url("postgres")],
                           check=True, capture_output=True, **self.owner)
            self.start()
            return
        subprocess.run([self.bin + "/initdb", "-D", self.dir + "/data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale",
                        "--no-sync"], check=True, capture_output=True, **self.owner)
        with open(self.dir + "/data/pg_hba.conf", "w") as f:
            f.write("host all ann 127.0.0.1/32 scram-sha-256\nhost all,replication all 127.0.0.1/32 trust\n")
        self.start()
        self.sql("CREATE ROLE app LOGIN", "CREATE DATABASE iot OWNER app", database="postgres")

    def url(self, user, database="iot"):
        return "postgresql://%s@127.0.0.1:%d/%s" % (user, self.port, database)

    def start(self):
        self.process = self.w.server(self.dir + "/postgresql.log", self.bin + "/postgres", "-D", self.dir + "/data", "-p", str(self.port),
                                     "-h", "127.0.0.1", "-k", "", "-c", "log_min_error_statement=panic",
                                     "-c", "recovery_init_sync_method=syncfs", **self.owner)
        self.w.exits.callback(self.stop)
        retry(lambda: self.sql("SELECT 1", database="postgres"))

    def stop(self):
        """Like a crash, but it frees its shared memory."""
        if self.process.poll() is None:
            self.resume()
            self.process.send_signal(signal.SIGQUIT)
            self.process.wait()

    def signal(self, number):
        self.process.send_signal(number)
        subprocess.run(["pkill", "--signal", str(int(number)), "--parent", str(self.process.pid)], check=False)

    def sql(self, *statements, database="iot", url=None):
        r = subprocess.run([self.bin + "/psql", "-XqAt", "-F", " ", "-v", "ON_ERROR_STOP=1", url or self.url("postgres", database),
                            *("--command=" + s for s in statements)], capture_output=True, text=True, check=False,
                           env={"PGCLIENTENCODING": "UTF8"})
        assert r.returncode == 0, r.stderr
        return r.stdout

    def create(self, table, more="", **types):
        columns = {"time": "timestamptz", "id": "text", "topic": "text", "client": "text", "qos": "smallint", "retain": "boolean",
                   "payload": "bytea", "properties": "jsonb", **types}
        self.sql("SET ROLE app", "CREATE TABLE %s (%s) %s" % (table, ", ".join(map(" ".join, columns.items())), more))

    def received(self):
        """Rows have no order but that of their transactions and identifiers."""
        return pairs_of(self.sql("SELECT topic, convert_from(payload, 'UTF8') FROM mqtt_messages "
                                 "ORDER BY xmin::text::bigint, split_part(id, '-', 2)::bigint"))


def post(url, body):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, body.encode(), DEADLINE) as answer:
        return answer.read().decode()


class Influx:
    def __init__(self, w):
        home, self.address = w.directory(), "127.0.0.1:%d" % free_port()
        with open(home + "/conf", "w") as f:
            f.write('reporting-enabled = false\nreporting-disabled = true\nbind-address = "127.0.0.1:{1}"\n[meta]\ndir = "{0}/meta"\n'
                    '[data]\ndir = "{0}/data"\nwal-dir = "{0}/wal"\n[http]\nbind-address = "{2}"\n'.format(home, free_port(), self.address))
        w.server(home + "/influxdb.log", "influxd", "-config", home + "/conf")
        retry(lambda: self.query("SHOW DATABASES"))

    def query(self, text):
        result, = json.loads(post("http://%s/query?db=iot" % self.address, urllib.parse.urlencode({"q": text})))["results"]
        return [row for series in result.get("series", []) for row in series.get("values", [])]


class ClickHouse:
    def __init__(self, w):
        home, port = w.directory(), free_port()
        self.address = "127.0.0.1:%d" % port
        with open(home + "/config.xml", "w") as f:
            f.write("<yandex><logger><console>1</console><level>warning</level></logger><listen_host>127.0.0.1</listen_host>"
                    "<http_port>%d</http_port><path>%s/</path><timezone>UTC</timezone><mark_cache_size>1000000</mark_cache_size>"
                    "<profiles><default/></profiles><quotas><default/></quotas><users><default><password/><networks><ip>127.0.0.1</ip>"
                    "</networks><profile>default</profile><quota>default</quota></default></users></yandex>" % (port, home))
        w.server(home + "/clickhouse.log", "clickhouse-server", "--config-file=" + home + "/config.xml", cwd=home)
        retry(lambda: self.query("SELECT 1"))

    def query(self, text):
        return json.loads(post("http://%s/" % self.address, text + " FORMAT JSONCompact"))["data"]


class Kafka(Process):
    """The mock keeps only 5 MiB for each partition, so kcat reads all the time."""

    def __init__(self, w, partitions=8, form="%k %s\n"):
        home = w.directory()
        self.process = w.server(home + "/kafka.log", sys.executable, os.path.join(os.path.dirname(__file__), "kafka_mock.py"),
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.brokers, self.file = self.process.stdout.readline().strip(), home + "/records"
        if not self.brokers:
            raise MissingTool("librdkafka")
        self.tell("topic mqtt %d" % partitions)
        self.keys = ["kafka", "brokers=" + self.brokers, "topic=mqtt"]
        if form:
            with open(self.file, "w") as f:
                w.server(home + "/kcat.log", "kcat", "-C", "-b", self.brokers, "-t", "mqtt", "-o", "beginning", "-uqEZ", "-f", form,
                         "-X", "fetch.wait.max.ms=20", "-X", "reconnect.backoff.max.ms=200", "-X", "fetch.error.backoff.ms=20",
                         "-X", "topic.metadata.refresh.interval.ms=500", stdout=f)

    def tell(self, line):
        print(line, file=self.process.stdin, flush=True)
        assert self.process.stdout.readline() == "done\n"

    def stop(self):
        self.tell("down")

    def start(self):
        self.tell("up")

    def received(self):
        return pairs_in(self.file)


class Mosquitto(Process):
    """Keeps its sessions over stop() and start()."""

    def __init__(self, w, *lines):
        self.w, self.dir, self.port = w, w.directory(), free_port()
        self.conf, self.file = self.dir + "/mosquitto.conf", self.dir + "/messages"
        with open(self.conf, "w") as f:
            f.write("user root\nlistener %d 127.0.0.1\nallow_anonymous true\nmax_queued_messages 0\npersistence true\n"
                    "persistence_location %s/\nset_tcp_nodelay true\n%s\n" % (self.port, self.dir, "\n".join(lines)))
        self.url = "url=mqtt://127.0.0.1:%d" % self.port
        self.keys = ["mqtt", self.url]
        self.start()

    def start(self):
        self.process = self.w.server(self.dir + "/mosquitto.log", "mosquitto", "-c", self.conf)
        retry(lambda: connected(self).disconnect())

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def record(self, topic_filter):
        """For received(). The session exists before the subscriber connects."""
        c = connected(self, "recorder", clean=False, p=[(0x11, 3600)])
        c.subscribe((topic_filter, 1))
        c.disconnect(wait=True)
        with open(self.file, "w") as f:
            self.w.server(self.dir + "/subscriber.log", "mosquitto_sub", "-p", str(self.port), "-h", "127.0.0.1", "-c", "-i", "recorder",
                          "-q", "1", "-v", "-t", topic_filter, stdout=f)
        return self

    def received(self):
        return pairs_in(self.file)


class GuardedMosquitto(Mosquitto):
    """Its clients may write only what allow() has named."""

    def __init__(self, w):
        self.acl, self.filters = w.directory() + "/acl", ()
        super().__init__(w, "acl_file " + self.acl)

    def start(self):
        """Until it reloads its rules, mosquitto 2.0.11 acknowledges and drops the messages for the sessions that it has restored."""
        self.write_rules()
        super().start()
        self.allow(*self.filters)

    def write_rules(self, *filters):
        with open(self.acl + ".new", "w") as f:
            f.write("topic read #\n" + "".join("topic write %s\n" % x for x in filters))
        os.replace(self.acl + ".new", self.acl)

    def allow(self, *filters):
        self.filters = filters
        self.write_rules(*filters)
        self.signal(signal.SIGHUP)


class Cluster(Process):
    """Three nodes of Bilrost, with a named queue for received(). stop() kills all of them."""

    def __init__(self, w, topic_filter):
        self.w, self.nodes, self.file = w, ready_cluster(w, 3), w.directory() + "/messages"
        wait_replicated(self.nodes)
        command(w, self.nodes[0], "queue", "add", "got", topic_filter, "singleReader=true")
        self.keys = ["mqtt", *("url=mqtt://127.0.0.1:%d" % n.port for n in self.nodes)]

    def signal(self, number):
        for n in self.nodes:
            n.process.send_signal(number)

    def start(self):
        for n in [n.start() for n in self.nodes]:
            n.wait_ready()

    def stop(self):
        for n in self.nodes:
            n.kill()

    def received(self):
        if not os.path.exists(self.file):
            with open(self.file, "w") as f:
                self.w.server(self.file + ".log", "mosquitto_sub", "-p", str(self.nodes[0].port), "-h", "127.0.0.1", "-q", "1", "-v",
                              "-t", "$queue/got", stdout=f)
            wait_backlog(self.nodes[0], "got", 0, within=15 * DEADLINE)
        return pairs_in(self.file)
