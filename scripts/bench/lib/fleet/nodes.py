"""Three nodes whose clients need a password.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import http.client
import json
import os
import pathlib
import secrets
import socket
import subprocess
import sys
import tempfile
import time
from typing import Any, Callable, Iterator

from lib.brokers import BILROSTD

NUMBERS = 1, 2, 3
MEMORY_MAX = 512 << 20  # the key memory_max
SECONDS_MAX = 1800  # of one step


def wait_for(is_done: Callable[[], bool], what: str) -> None:
    end = time.monotonic() + SECONDS_MAX
    while not is_done():
        if time.monotonic() > end:
            sys.exit("timeout while waiting for " + what)
        time.sleep(0.25)


class Nodes:
    def __init__(self, where: str, name: str) -> None:
        self.where = pathlib.Path(where)
        self.token = secrets.token_hex(16)
        self.pids: dict[int, int] = {}

        tokens = self.where / "tokens"
        tokens.touch(0o600)
        tokens.write_text("admin %s\n" % self.token)
        self.environment = os.environ | {
            "VIRTUALCLUSTER_DIR": where + "/cluster",
            "BILROSTD": os.path.abspath(BILROSTD),
            "clusterConfig_env": name,  # saved nodes remember addresses, where another cluster may be now
            "MQTT_AUTH": '"password", "scram"',
            "apiServerConfig_tokenFile": str(tokens),
            "EXTRA_CONF": "memory_max = %d; mqttServiceConfig: { server: { maxConnPerSec = 0; }; };" % MEMORY_MAX}

    def run(self, *command: str) -> None:
        """Runs a command of virtualcluster."""
        subprocess.run(["scripts/virtualcluster", *command], env=self.environment, stdout=subprocess.DEVNULL, check=True)
        if command[0] in ("up", "start"):
            self.pids = {number: int(self.file(number, "pid").read_text()) for number in NUMBERS}

    def file(self, number: int, name: str) -> pathlib.Path:
        return self.where / "cluster" / ("n%d" % number) / name

    def port(self, number: int, service: str = "mqtt") -> int:
        addresses = dict(line.split("=") for line in self.file(number, "node").read_text().split())
        return int(addresses[service].rpartition(":")[2])

    def request(self, method: str, target: str, body: str = "", number: int = 1) -> tuple[int, bytes]:
        with contextlib.closing(http.client.HTTPConnection("localhost")) as c:
            c.sock = socket.socket(socket.AF_UNIX)
            c.sock.settimeout(SECONDS_MAX)
            c.sock.connect(str(self.file(number, "api.sock")))
            c.request(method, target, body)
            answer = c.getresponse()
            return answer.status, answer.read()

    def get(self, target: str, number: int = 1) -> Any:
        status, text = self.request("GET", target, number=number)
        if status != 200:
            sys.exit("GET %s: %d %r" % (target, status, text))
        return json.loads(text)

    def ctl(self, *words: str, number: int = 1) -> str:
        """Returns the output of bilrostctl, which must succeed."""
        host = "unix:%s" % self.file(number, "api.sock")
        done = subprocess.run(["build/bilrostctl", "-H", host, "--yes", *words], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            sys.exit("bilrostctl %s: %s" % (" ".join(words), done.stderr[-2000:]))
        return done.stdout

    def node_id(self, number: int) -> str:
        return str(self.get("/cluster", number)["local"])

    def ranges(self, store: str) -> list[Any]:
        return list(self.get("/store/ranges?store_name=" + store))

    def total(self, what: str) -> int:
        return int(self.get("/tenant?tenant_id=default")[what])

    def wait_whole(self) -> None:
        """Waits until each node is ready, and has all its replicas up to date."""
        def is_whole() -> bool:
            try:
                are_ready = all(self.request("GET", "/readyz", number=number)[0] == 200 for number in NUMBERS)
                return are_ready and self.request("GET", "/may-stop?any=true")[0] == 200
            except OSError:
                return False

        wait_for(is_whole, "a whole cluster")

    def sick_count(self) -> int:
        return sum(self.file(number, "log").read_bytes().count(b" node.sick: ") for number in NUMBERS)


@contextlib.contextmanager
def new_nodes(name: str) -> Iterator[Nodes]:
    with tempfile.TemporaryDirectory(prefix="bilrost-bench-") as where:
        nodes = Nodes(where, name)
        try:
            nodes.run("up", "-n", str(len(NUMBERS)))
            nodes.run("whole")
            yield nodes
        finally:
            nodes.run("down")
