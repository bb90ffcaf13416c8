"""A visit of impatient clients, which shows whether a node really serves.  SPDX-License-Identifier: Apache-2.0

Small packets can pass where large ones vanish, and each kind of session takes another path through the cluster. So a visit has
messages of both sizes, persistent and clean subscribers, and a retained message."""
import contextlib
import os
import time
from typing import Any, Iterator, Optional

from broken_network import Host
from deadlines import scaled
from mqtt import PUBLISH, Client, Closed
from names import topic, unique_name

WAIT_SECONDS = scaled(5)
SMALL, LARGE = 20, 4000


class VisitFailed(Exception):
    pass


class ImpatientClient(Client):
    def expect(self, kind: int, within: float = WAIT_SECONDS) -> Any:
        return super().expect(kind, min(within, WAIT_SECONDS))


@contextlib.contextmanager
def step(what: str) -> Iterator[None]:
    began = time.monotonic()
    try:
        yield
    except (AssertionError, Closed, OSError) as error:
        raise VisitFailed("%s: %s" % (what, str(error) or type(error).__name__)) from error
    if (took := time.monotonic() - began) > WAIT_SECONDS:
        raise VisitFailed("%s took %.1f s" % (what, took))


def subscriber(clients: contextlib.ExitStack, host: Host, name: str, is_persistent: bool) -> Client:
    who = "a %s session at %s" % ("persistent" if is_persistent else "clean", host.name)
    with step("CONNECT of " + who):
        client = ImpatientClient(host.port, 5, host.address)
        clients.callback(client.drop)
        client.connect(unique_name("visitor"), p=[(0x11, 1)] if is_persistent else [])  # such a session ends after a second

    with step("SUBSCRIBE of " + who):
        codes = client.subscribe((name, 1))
        assert codes == [1], "SUBACK 0x%02x" % codes[0]
    return client


def receive(client: Client, payload: bytes) -> None:
    """Skips other messages, because QoS 1 may repeat one."""
    while client.expect(PUBLISH).payload != payload:
        pass


def publish(client: Client, name: str, payload: bytes, retain: bool) -> None:
    reason = client.publish(name, payload, 1, retain)
    assert reason < 0x80, "PUBACK 0x%02x" % reason


def exchange_messages(clients: contextlib.ExitStack, hosts: list[Host]) -> None:
    name = topic("visit")
    persistent = [subscriber(clients, host, name, True) for host in hosts]
    clean = [subscriber(clients, host, name, False) for host in hosts]

    for host, publisher in zip(hosts, clean):
        for size in (SMALL, LARGE):
            payload = os.urandom(size)
            with step("a message of %d bytes from %s" % (size, host.name)):
                publish(publisher, name, payload, retain=False)
                for client in persistent + clean:
                    receive(client, payload)

    state, payload = topic("state"), os.urandom(LARGE)
    with step("a retained message from " + hosts[0].name):
        publish(clean[0], state, payload, retain=True)
    newcomer = subscriber(clients, hosts[0], state, False)
    with step("a retained message for " + hosts[0].name):
        receive(newcomer, payload)
    with step("clearing a retained message at " + hosts[0].name):
        publish(clean[0], state, b"", retain=True)


def visit(host: Host, partner: Host) -> Optional[str]:
    """Clients at a node exchange messages with those at a healthy partner, which can be the same node. Returns what has failed."""
    try:
        with contextlib.ExitStack() as clients:
            exchange_messages(clients, [host] if host == partner else [host, partner])
    except VisitFailed as failure:
        return str(failure)
    return None
