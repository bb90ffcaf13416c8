"""Measures what a step costs the nodes and other clients.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import dataclasses
import enum
import multiprocessing
import resource
import threading
import time
from typing import Iterator

from lib.fleet.device import CONNACK, PUBACK, PUBLISH, SUBACK, Client
from lib.fleet.nodes import NUMBERS, Nodes, wait_for

PERIOD_SECONDS = 0.04
BYSTANDERS = "sender", "receiver"
NOISE_SECONDS = 0.01  # of processor time in one measurement


class Scope(enum.Enum):
    """The value is the most that the cost may grow with ten times the devices."""
    ONE = 1.5
    MANY = 15


@dataclasses.dataclass
class Figures:
    scope: Scope
    may_wait: bool  # for an election, or a restore
    noise_seconds: float  # lower costs count as equal
    cpu_seconds: float = float("inf")  # of all nodes, for one repetition
    seconds: float = float("inf")
    peak_bytes: int = 0  # of one node
    passing_bytes: int = 0  # by which the peak exceeds the memory that the stored fleet takes
    wait_seconds: float = 0
    is_sick: bool = False


class Bystander:
    """A process of its own sends a message from node 1 to a stored session at node 2 in each period."""

    def __init__(self, nodes: Nodes) -> None:
        self.ports = nodes.port(1), nodes.port(2)
        self.longest = multiprocessing.Array("d", 1)
        self.began = multiprocessing.Array("d", 1)  # 0: no message is on its way
        self.process = multiprocessing.Process(target=self.run, daemon=True)
        self.process.start()

    def run(self) -> None:
        while True:
            self.began[0] = self.began[0] or time.monotonic()
            with contextlib.suppress(OSError), contextlib.ExitStack() as cleanup:
                clients = [cleanup.enter_context(contextlib.closing(Client(*each))) for each in zip(self.ports, BYSTANDERS)]
                self.exchange(*clients)
            time.sleep(PERIOD_SECONDS)

    def exchange(self, sender: Client, receiver: Client) -> None:
        for client in sender, receiver:
            client.connect()
            client.expect(CONNACK)
        receiver.subscribe("bystander", qos=1)
        receiver.expect(SUBACK)

        while True:
            stamp = repr(time.monotonic()).encode()
            sender.publish("bystander", payload=stamp)
            sender.expect(PUBACK)
            while not receiver.expect(PUBLISH).endswith(stamp):
                pass

            self.longest[0] = max(self.longest[0], time.monotonic() - self.began[0])
            self.began[0] = 0
            time.sleep(PERIOD_SECONDS)
            self.began[0] = time.monotonic()

    def take_longest_wait(self) -> float:
        """Includes the message that is on its way, which may be the one that a step has delayed."""
        began = self.began[0]
        while began and self.began[0] == began and self.process.is_alive():
            time.sleep(0.002)
        longest, self.longest[0] = self.longest[0], 0
        return float(longest)


class Meter:
    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.figures: dict[str, Figures] = {}
        self.cpu_by_pid: dict[int, float] = {}  # keeps the time of nodes that have ended
        self.lifetime_by_pid: dict[int, tuple[float, float]] = {}  # the first and the last sample
        self.peak_bytes = 0
        self.idle_share = 0.0
        self.bystander = Bystander(nodes)
        self.is_closed = threading.Event()
        threading.Thread(target=self.sample_until_closed, daemon=True).start()

    def close(self) -> None:
        self.is_closed.set()
        self.bystander.process.kill()

    def sample(self) -> None:
        for pid in self.nodes.pids.values():
            with contextlib.suppress(OSError), open("/proc/%d/statm" % pid) as f:
                _, resident, of_files, *_ = map(int, f.read().split())
                self.peak_bytes = max(self.peak_bytes, (resident - of_files) * resource.getpagesize())
                self.cpu_by_pid[pid] = time.clock_gettime(~pid << 3 | 2)  # as clock_getcpuclockid
                now = time.monotonic()
                self.lifetime_by_pid[pid] = self.lifetime_by_pid.get(pid, (now, now))[0], now

    def sample_until_closed(self) -> None:
        while not self.is_closed.wait(PERIOD_SECONDS):
            self.sample()

    def cpu_seconds(self) -> float:
        self.sample()
        return sum(list(self.cpu_by_pid.values()))

    def work_seconds(self) -> float:
        """The processor time beyond that of idle nodes. A dead node takes none."""
        cpu_seconds = self.cpu_seconds()
        node_seconds = sum(last - first for first, last in list(self.lifetime_by_pid.values()))
        return cpu_seconds - node_seconds * self.idle_share / len(NUMBERS)

    def memory_bytes(self) -> int:
        self.peak_bytes = 0
        self.sample()
        return self.peak_bytes

    def busy_share(self, seconds: float = 2) -> float:
        before = self.cpu_seconds()
        time.sleep(seconds)
        return (self.cpu_seconds() - before) / seconds

    def wait_calm(self) -> None:
        """Waits for the work that follows a step: removals, compactions, and the rows that the nodes write later."""
        wait_for(lambda: self.busy_share() < 0.2, "calm nodes")

    def learn_idle_share(self) -> None:
        self.wait_calm()
        self.idle_share = min(self.busy_share() for _ in range(3))

    @contextlib.contextmanager
    def step(self, name: str, scope: Scope, count: int = 1, may_wait: bool = False, adds_data: bool = False) -> Iterator[None]:
        """Of several steps with one name, the lowest cost counts, as a compaction may have run beside the others."""
        sick_count = self.nodes.sick_count()

        # The work that follows the last step, or a pass over all routes, must not count for this one.
        wait_for(lambda: self.busy_share(0.1) < 0.25, "a calm moment")
        self.bystander.take_longest_wait()
        bytes_before = self.memory_bytes()
        began, cpu = time.monotonic(), self.work_seconds()
        yield

        cpu, seconds = self.work_seconds() - cpu, time.monotonic() - began
        figures = self.figures.setdefault(name, Figures(scope, may_wait, NOISE_SECONDS / count))
        figures.cpu_seconds = min(figures.cpu_seconds, max(cpu, 0) / count)
        figures.seconds = min(figures.seconds, seconds / count)
        peak_bytes = self.peak_bytes
        figures.peak_bytes = max(figures.peak_bytes, peak_bytes)
        figures.passing_bytes = max(figures.passing_bytes, peak_bytes - max(bytes_before, self.memory_bytes() if adds_data else 0))
        figures.wait_seconds = max(figures.wait_seconds, self.bystander.take_longest_wait())
        figures.is_sick |= self.nodes.sick_count() > sick_count
        if seconds > 10:
            print("  %s: %.0f s" % (name, seconds), flush=True)
