"""What concerns the whole fleet: exports, backups, nodes that go and come, and the end of all sessions.
SPDX-License-Identifier: Apache-2.0"""
import contextlib
import json
from typing import Any, Iterator

from lib.fleet.device import CONNACK, PUBACK, PUBLISH, RULES, SUBACK, UNSUBACK, Client
from lib.fleet.fleet import BACKEND, Fleet, expect_count
from lib.fleet.meter import BYSTANDERS, Scope
from lib.fleet.nodes import NUMBERS, wait_for
from lib.fleet.packets import measure_broadcast

SERVICES = len(BYSTANDERS) + 1  # sessions and users beside the devices
IN_FLIGHT = 200  # the default of ReceivingMaximum
VICTIM = 3  # the bystander uses the other nodes
MIDDLES = {"inbox.store": b"default\0\x7f", "dist.worker": b"default\0\x7f", "retain.store": b"default\0state/device-8"}


@contextlib.contextmanager
def event(fleet: Fleet, name: str, may_wait: bool = False) -> Iterator[None]:
    """Includes the work that the nodes do afterwards."""
    with fleet.meter.step(name, Scope.MANY, may_wait=may_wait):
        yield
        fleet.meter.wait_calm()


def measure_lists(fleet: Fleet) -> None:
    for kind, lines in ("user", fleet.size + SERVICES), ("retained", fleet.size), ("subscription", 3 * fleet.size + 1):
        with fleet.meter.step("export " + kind, Scope.MANY):
            text = fleet.nodes.ctl("export", kind)
        expect_count("lines of the kind " + kind, text.count('"kind":"%s"' % kind), lines)

    with fleet.meter.step("list of all sessions", Scope.MANY):
        text = fleet.nodes.ctl("--json", "--limit", str(2 * fleet.size), "session", "list")
    expect_count("listed sessions", text.count('"clientId":"device-'), fleet.size)


def measure_purge(fleet: Fleet) -> None:
    """The queue has as many messages as there are devices."""
    nodes = fleet.nodes
    nodes.ctl("queue", "add", "reports", "report/#")
    with contextlib.closing(Client(fleet.ports[0], BACKEND)) as backend:
        backend.connect()
        backend.expect(CONNACK)
        for _ in range(fleet.size // IN_FLIGHT):
            for number in range(IN_FLIGHT):
                backend.publish("report/%d" % number, packet_id=1 + number)
            backend.expect(*[PUBACK] * IN_FLIGHT)
    fleet.meter.wait_calm()

    with event(fleet, "purge of a queue with a message of each device"):
        answer = json.loads(nodes.ctl("--json", "queue", "purge", "$queue/reports"))
    expect_count("purged messages", answer["purged"], fleet.size // IN_FLIGHT * IN_FLIGHT)
    nodes.ctl("queue", "remove", "reports")


def range_with(ranges: list[Any], key: bytes) -> str:
    """A balancer may have split the store already."""
    starts = {bytes.fromhex(r["boundary"]["startKey"] or ""): str(r["id"]) for r in ranges}
    return starts[max(start for start in starts if start < key)]


def measure_changes(fleet: Fleet) -> None:
    nodes = fleet.nodes
    with event(fleet, "change of the devices' role"):
        nodes.ctl("role", "set", "device", RULES + "\nread news")
    with event(fleet, "change of their tenant"):
        nodes.ctl("tenant", "set", "default", "MaxUserPayloadBytes=64KiB")
    with event(fleet, "scrub"):
        nodes.ctl("store", "scrub")

    for store, middle in MIDDLES.items():
        before = nodes.ranges(store)
        with event(fleet, "split of " + store):
            nodes.ctl("range", "split", store, range_with(before, middle), middle.hex())
            wait_for(lambda: len(nodes.ranges(store)) > len(before), "the split")


def place_index(fleet: Fleet, voters: int, learners: int) -> None:
    rules = {"votersPerRange": voters, "learnersPerRange": learners}
    fleet.nodes.ctl("balancer", "rules", "dist.worker", "ReplicaCntBalancer", json.dumps(rules))
    wait_for(lambda: all(len(members_of(r)) == voters for r in fleet.nodes.ranges("dist.worker")), "the replicas of the index")


def members_of(row: Any) -> list[str]:
    return [*row["clusterConfig"]["voters"], *row["clusterConfig"]["learners"]]


def measure_index(fleet: Fleet) -> None:
    """A node without the index asks for the receivers of each message."""
    nodes = fleet.nodes
    with event(fleet, "two nodes give up the index"):
        place_index(fleet, voters=1, learners=0)

    keepers = members_of(nodes.ranges("dist.worker")[0])
    number = next(number for number in NUMBERS if nodes.node_id(number) not in keepers)
    with contextlib.closing(Client(nodes.port(number), BACKEND)) as backend:
        backend.connect()
        backend.expect(CONNACK)
        measure_broadcast(fleet, backend, "PUBLISH to all devices without the index")

    with event(fleet, "they get it back"):
        place_index(fleet, voters=len(NUMBERS), learners=-1)
        nodes.wait_whole()


def measure_kill(fleet: Fleet) -> None:
    """The route of the visitor stays behind, and must be found among all the others."""
    with (contextlib.closing(Client(fleet.ports[0], BACKEND)) as backend,
          contextlib.closing(Client(fleet.ports[VICTIM - 1], BACKEND)) as visitor):
        backend.connect()
        backend.subscribe("will/#", qos=1)
        backend.expect(CONNACK, SUBACK)
        visitor.connect_without_session()
        visitor.subscribe("news")
        visitor.expect(CONNACK, SUBACK)

        with event(fleet, "kill of a node, until the last will", may_wait=True):
            fleet.nodes.run("kill", str(VICTIM))
            missing = {device.name for device in fleet.connected[VICTIM - 1::len(fleet.ports)]}
            while missing:
                body = backend.expect(PUBLISH)
                missing.discard(body[2:2 + int.from_bytes(body[:2])].decode().removeprefix("will/"))
        backend.unsubscribe("will/#")
        backend.expect(UNSUBACK)

    with event(fleet, "its devices move to the other nodes"):
        fleet.move_devices(VICTIM)
    with event(fleet, "its start"):
        fleet.nodes.run("start", str(VICTIM))
        fleet.nodes.wait_whole()
        fleet.expect_total("routes", 3 * fleet.size + 1)


def is_drained(fleet: Fleet) -> bool:
    left = [drain["left"] for drain in fleet.nodes.get("/drain") if "left" in drain]
    return bool(left) and left[0]["clients"] == left[0]["leaders"] == 0


def measure_nodes(fleet: Fleet) -> None:
    nodes = fleet.nodes
    measure_kill(fleet)

    fleet.connect_all()
    with event(fleet, "restart of a node"):
        nodes.run("stop", str(VICTIM))
        nodes.run("start", str(VICTIM))
        nodes.wait_whole()

    fleet.connect_all()
    with event(fleet, "drain and return"):
        nodes.ctl("drain", number=VICTIM)
        wait_for(lambda: is_drained(fleet), "the drain")
        nodes.ctl("undrain", number=VICTIM)
        nodes.wait_whole()

    former = nodes.node_id(VICTIM)
    with event(fleet, "replacement of a node"):
        nodes.run("stop", str(VICTIM))
        nodes.run("wipe", str(VICTIM))
        wait_for(lambda: nodes.request("DELETE", "/cluster?node_id=" + former)[0] == 200, "the removal")
        nodes.run("start", str(VICTIM))
        nodes.wait_whole()


def measure_backup(fleet: Fleet) -> None:
    path = str(fleet.nodes.where / "backup")
    with event(fleet, "backup"):
        fleet.nodes.ctl("backup", path)
    with event(fleet, "restore", may_wait=True):
        fleet.nodes.ctl("restore", path)
        fleet.nodes.wait_whole()
    fleet.expect_total("routes", 3 * fleet.size + 1)


def measure_end(fleet: Fleet) -> None:
    fleet.disconnect_all()
    fleet.meter.wait_calm()
    with event(fleet, "expiry of all sessions, with their wills"):
        fleet.nodes.ctl("session", "expire", "0")
        fleet.expect_total("routes", 1)
    with event(fleet, "expiry of all retained states"):
        fleet.nodes.ctl("retain", "expire", "0")
    expect_count("retained states", len(fleet.nodes.get("/retain?tenant_id=default&topic_filter=state/%23")["messages"]), 0)
