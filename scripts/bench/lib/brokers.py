"""Starts brokers on 127.0.0.1 and measures their processes.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import dataclasses
import json
import os
import re
import resource
import socket
import struct
import subprocess
import sys
import tempfile
import time
from typing import Callable, Iterator

BILROSTD, MOSQUITTO = os.environ.get("BILROSTD", "build/bilrostd"), "mosquitto"
# The default of 2,000 new connections per second would only make the run longer.
CONF = """data_dir = "{dir}/data";
listeners = ({{ kind = "tcp"; address = "127.0.0.1:{port}"; auth = ["anonymous"]; }},
  {{ kind = "tls"; address = "127.0.0.1:{tls_port}"; auth = ["anonymous"]; certFile = "{dir}/cert"; keyFile = "{dir}/key"; {tls_keys} }});
apiServerConfig: {{ enable = false; }};
mqttServiceConfig: {{ server: {{ maxConnPerSec = 0; }}; }};
"""


def prepare() -> None:
    os.chdir(os.path.join(os.path.dirname(os.path.realpath(__file__)), "../../.."))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)


def field(text: str) -> bytes:
    return struct.pack(">H", len(text)) + text.encode()


def packet(kind: int, body: bytes) -> bytes:
    head, rest = [kind], len(body)
    while rest >= 128:
        head.append(rest % 128 + 128)
        rest //= 128
    return bytes([*head, rest]) + body


def expect(s: socket.socket, expected: bytes) -> None:
    with s.makefile("rb") as answers:
        if answers.read(len(expected)) != expected:
            sys.exit("the broker refused a client or a subscription")


@dataclasses.dataclass
class Broker:
    port: int
    tls_port: int
    pid: int
    cleanup: contextlib.ExitStack
    other_nodes: str = ""  # as options of bilrost-bench
    api_socket: str = ""

    def nodes(self) -> list["Broker"]:
        return [self, *(dataclasses.replace(self, pid=int(pid)) for pid in re.findall(r"--pid (\d+)", self.other_nodes))]

    def addresses(self) -> list[str]:
        return ["127.0.0.1:%d" % self.port, *re.findall(r"--host (\S+)", self.other_nodes)]

    def memory(self, key: str) -> int:
        with open("/proc/%d/status" % self.pid) as f:
            return 1024 * next(int(line.split()[1]) for line in f if line.startswith(key))

    def cpu_seconds(self) -> float:
        total = 0
        for thread in os.listdir("/proc/%d/task" % self.pid):
            with open("/proc/%d/task/%s/schedstat" % (self.pid, thread)) as f:
                total += int(f.read().split()[0])
        return total / 1e9

    def descriptors(self) -> int:
        return len(os.listdir("/proc/%d/fd" % self.pid))

    def connect(self, client_id: str, is_clean: bool) -> socket.socket:
        s = self.cleanup.enter_context(socket.create_connection(("127.0.0.1", self.port), timeout=60))
        s.sendall(packet(0x10, field("MQTT") + bytes([4, 2 * is_clean, 0, 0]) + field(client_id)))
        return s

    def bench_command(self, arguments: str, is_tls: bool = False) -> list[str]:
        host = ["--host", "127.0.0.1:%d" % (self.tls_port if is_tls else self.port)] + ["--insecure"] * is_tls
        return ["build/bilrost-bench", *arguments.split(), *host, "--pid", str(self.pid), *self.other_nodes.split(), "--json"]

    def bench(self, arguments: str, is_tls: bool = False) -> dict[str, float]:
        ended = subprocess.run(self.bench_command(arguments, is_tls), stdout=subprocess.PIPE, text=True, check=False)
        if ended.returncode != 0:
            sys.exit("bilrost-bench %s has failed at port %d: %s" % (arguments, self.port, ended.stdout))
        return dict(json.loads(ended.stdout))


def wait_until(is_done: Callable[[], bool], what: str) -> None:
    end = time.monotonic() + 70
    while not is_done():
        if time.monotonic() > end:
            sys.exit("timeout while waiting for " + what)
        time.sleep(0.1)


def accepts_clients(broker: Broker) -> bool:
    with contextlib.suppress(OSError), broker.connect("probe", False) as s:
        return s.recv(4)[3:] == b"\0"
    return False


def write_certificate(certificate: str, key: str) -> None:
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
                    "/CN=bench", "-keyout", key, "-out", certificate], check=True, capture_output=True)


def bilrostd_command(program: str, where: str, port: int, tls_port: int, tls_keys: str = "") -> list[str]:
    write_certificate(where + "/cert", where + "/key")
    os.mkdir(where + "/data")
    with open(where + "/conf", "w") as f:
        f.write(CONF.format(dir=where, port=port, tls_port=tls_port, tls_keys=tls_keys))
    return [program, "-c", where + "/conf", "-D", "log_level=error"]


@contextlib.contextmanager
def new_broker(program: str, tls_keys: str = "", environment: dict[str, str] | None = None,
               wrapper: list[str] | None = None) -> Iterator[Broker]:
    """`program` is MOSQUITTO, or a bilrostd, which gets a data directory and the default settings.
    As for a cluster, EXTRA_CONF of the environment is added to these."""
    environment = os.environ | (environment or {})
    with socket.create_server(("127.0.0.1", 0)) as plain, socket.create_server(("127.0.0.1", 0)) as tls:
        port, tls_port = plain.getsockname()[1], tls.getsockname()[1]
    with tempfile.TemporaryDirectory(prefix="bilrost-bench-") as where, contextlib.ExitStack() as cleanup:
        is_ours = program != MOSQUITTO
        # Without this setting, mosquitto waits 40 ms for a TCP acknowledgement in each window of publishes.
        mosquitto = ["scripts/bench/mosquitto", where, str(port), "set_tcp_nodelay true"]
        command = bilrostd_command(program, where, port, tls_port, tls_keys) if is_ours else mosquitto
        if is_ours:
            with open(where + "/conf", "a") as f:
                f.write(environment.get("EXTRA_CONF", ""))
        process = cleanup.enter_context(subprocess.Popen((wrapper or []) + command, env=environment,
                                                         stderr=None if is_ours else subprocess.DEVNULL))
        cleanup.callback(process.kill)
        broker = Broker(port, tls_port, process.pid, cleanup)
        wait_until(lambda: accepts_clients(broker), program)
        yield broker


@contextlib.contextmanager
def new_cluster(program: str, environment: dict[str, str] | None = None) -> Iterator[Broker]:
    with tempfile.TemporaryDirectory(prefix="bilrost-bench-") as where, contextlib.ExitStack() as cleanup:
        def run(*command: str) -> str:
            return subprocess.check_output(["scripts/virtualcluster", *command, "-d", where + "/cluster"], text=True,
                                           env=os.environ | (environment or {}) | {"BILROSTD": os.path.abspath(program)})

        cleanup.callback(run, "down")
        told = run("up", "-n", "3")
        run("whole")
        (port, pid), *others = zip(re.findall(r"mqtt=\S+:(\d+)", told), re.findall(r"pid=(\d+)", told))
        yield Broker(int(port), int(port) + 4, int(pid), cleanup,
                     " ".join("--host 127.0.0.1:%s --pid %s" % other for other in others),
                     where + "/cluster/n1/api.sock")
