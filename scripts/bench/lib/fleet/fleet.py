"""Builds a fleet.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import itertools
import multiprocessing
import pathlib
import random
import shutil
import sys
from typing import Iterator, Sequence

from lib.fleet.device import CONNACK, DAY_SECONDS, PUBACK, RULES, SUBACK, Device, name_of, user_line
from lib.fleet.meter import BYSTANDERS, Meter, Scope
from lib.fleet.nodes import NUMBERS, Nodes, new_nodes, wait_for

CONNECTED_SHARE = 0.015  # one process of the benchmark has a socket for each
CONNECTING, PROCESSES = 300, 3
BACKEND = "backend"


def arrivals(ports: Sequence[int], numbers: Sequence[int], will_delay: int) -> Iterator[Device]:
    for first in range(0, len(numbers), CONNECTING):
        devices = [Device(ports[number % len(ports)], number) for number in numbers[first:first + CONNECTING]]
        for device in devices:
            device.connect(will_delay)
            device.announce()
        for device in devices:
            device.expect(CONNACK, SUBACK, PUBACK)
        yield from devices


def visit(ports: Sequence[int], numbers: Sequence[int]) -> None:
    """Each device loses its connection, so its session keeps the will."""
    for device in arrivals(ports, numbers, DAY_SECONDS):
        device.close()


class Fleet:
    def __init__(self, nodes: Nodes, meter: Meter, size: int) -> None:
        self.nodes, self.meter, self.size = nodes, meter, size
        self.ports = [nodes.port(number) for number in NUMBERS]
        self.connected: list[Device] = []
        self.connected_count = int(size * CONNECTED_SHARE)
        self.absent = itertools.cycle(random.Random(1).sample(range(self.connected_count, size), size // 2))

    def take_absent(self, count: int) -> list[int]:
        """Returns devices that no step has used yet, so that no cache has them."""
        return list(itertools.islice(self.absent, count))

    def build(self) -> None:
        users = self.nodes.where / "users"
        with users.open("w") as f:
            f.writelines(user_line(name_of(number)) for number in range(self.size))
        with self.meter.step("import of all users", Scope.MANY, adds_data=True):
            self.nodes.ctl("import", str(users))
        self.meter.wait_calm()

        numbers = range(self.connected_count, self.size)
        with (multiprocessing.get_context("spawn").Pool(PROCESSES) as pool,
              self.meter.step("first visit of a device", Scope.ONE, len(numbers), adds_data=True)):
            pool.starmap(visit, [(self.ports, numbers[len(numbers) * i // PROCESSES:len(numbers) * (i + 1) // PROCESSES]) for i in range(PROCESSES)])

    def copy_data(self, saved: pathlib.Path) -> None:
        """Loads the fleet from this directory if it exists, and else saves it there."""
        is_loading = saved.exists()
        for number in NUMBERS:
            self.nodes.run("kill", str(number))

        for number in NUMBERS:
            data, copy = self.nodes.file(number, "data"), saved / str(number)
            if is_loading:
                shutil.rmtree(data)
                shutil.copytree(copy, data)
            else:
                shutil.copytree(data, copy)

        for number in NUMBERS:
            self.nodes.run("start", str(number))
        self.nodes.wait_whole()

    def connect_all(self) -> None:
        self.disconnect_all()
        self.connected = list(arrivals(self.ports, range(self.connected_count), will_delay=0))

    def disconnect_all(self) -> None:
        while self.connected:
            self.connected.pop().close()

    def move_devices(self, number: int) -> None:
        """The devices of this node connect to the others."""
        lost = [device for device in self.connected if device.number % len(NUMBERS) == number - 1]
        others = [port for port in self.ports if port != self.nodes.port(number)]
        for device in lost:
            device.close()
        for device in arrivals(others, [device.number for device in lost], will_delay=0):
            self.connected[device.number] = device

    def expect_total(self, what: str, count: int) -> None:
        wait_for(lambda: self.nodes.total(what) == count, "%d %s" % (count, what))


def expect_count(what: str, count: int, expected: int) -> None:
    if count != expected:
        sys.exit("%d %s instead of %d" % (count, what, expected))


@contextlib.contextmanager
def new_fleet(size: int, saved: pathlib.Path | None) -> Iterator[Fleet]:
    with new_nodes("fleet-%d" % size) as nodes:
        nodes.ctl("role", "set", "device", RULES)
        nodes.ctl("role", "set", "service", "readwrite #")
        services = nodes.where / "services"
        services.write_text("".join(user_line(name, "service") for name in (*BYSTANDERS, BACKEND)))
        nodes.ctl("import", str(services))

        with contextlib.closing(Meter(nodes)) as meter:
            meter.learn_idle_share()
            fleet = Fleet(nodes, meter, size)
            if not saved or not saved.exists():
                fleet.build()
            if saved:
                fleet.copy_data(saved)

            fleet.connect_all()
            fleet.expect_total("routes", 3 * size + 1)
            meter.learn_idle_share()
            yield fleet
            fleet.disconnect_all()
