"""What clients and an operator may expect while the network is half broken.  SPDX-License-Identifier: Apache-2.0

Each check returns the problems that it has found. If a whole node is faulty, the other nodes are healthy. If one link is faulty,
the nodes at neither end are healthy, and the cluster may give up one end."""
import concurrent.futures
import contextlib
import functools
import json
import re
import time
from typing import Any, Callable, Iterator, Optional

from api import socket_request
from broken_network import BrokenNetwork, Host
from clusters import STORES
from deadlines import scaled
from visits import visit

PAUSE_SECONDS = 0.3
FAILOVER_SECONDS = scaled(5)
DROPS_TO_NOTICE = 5  # fewer lost packets degrade nothing
# Wrong clocks, the queues of other clients and earlier kills raise these alarms in a perfect network too.
UNRELATED_ALARM = re.compile(r".*clock|.* dropped because |queue_|group_|connector_|backup_|disk_|damage|scrub_|config_|memory_|"
                             r"messages_dropped|subscriber_late|node_restarts|saturated|\w+_refused")

Check = Callable[[], list[str]]


def run_together(*checks: Check) -> list[str]:
    with concurrent.futures.ThreadPoolExecutor(len(checks)) as pool:
        running = [pool.submit(check) for check in checks]
    return [problem for check in running for problem in check.result()]


def rounds(seconds: float) -> Iterator[None]:
    """Yields at least once."""
    end = time.monotonic() + seconds
    yield
    while time.monotonic() + PAUSE_SECONDS < end:
        time.sleep(PAUSE_SECONDS)
        yield


def ask(host: Host, path: str, **headers: str) -> Any:
    """The answer of the admin API, or None."""
    with contextlib.suppress(OSError):
        status, text = socket_request(host.dir, path, **headers)
        if status == 200:
            return json.loads(text)
    return None


def unready_reason(host: Host) -> Optional[str]:
    """None if /readyz answers 200."""
    try:
        status, text = socket_request(host.dir, "/readyz")
    except OSError as error:
        return str(error)
    return None if status == 200 else "%d %s" % (status, " ".join(text.split()))


def check_service(host: Host, partner: Host, must_be_ready: bool, seconds: float) -> list[str]:
    """A node that calls itself ready serves clients."""
    for _ in rounds(seconds):
        reason = unready_reason(host)
        if reason and must_be_ready:
            return ["progress: %s is healthy, but not ready: %s" % (host.name, reason)]
        if reason or not (failure := visit(host, partner)):
            continue

        if must_be_ready:
            return ["progress: clients of the healthy %s fail: %s" % (host.name, failure)]
        if not unready_reason(host):
            return ["readiness: %s is ready, but its clients fail: %s" % (host.name, failure)]
    return []


def voter_counts(host: Host) -> dict[str, int]:
    """For each store, the lowest number of voters among its ranges. A single range would vanish in a split."""
    counts: dict[str, int] = {}
    for store in STORES:
        configs = [r["clusterConfig"] for r in ask(host, "/store/ranges", store_name=store) or ()]
        sizes = [len(c[role]) for c in configs for role in ("voters", "nextVoters") if c.get(role)]
        if sizes:
            counts[store] = min(sizes)
    return counts


class NetworkChecks:
    """Create it before the fault begins."""

    def __init__(self, network: BrokenNetwork, hosts: list[Host]):
        self.network, self.hosts = network, hosts
        self.suspects = [network.node] + (network.peers if network.fault.peer else [])
        self.healthy = [host for host in hosts if host not in self.suspects]
        self.voters_before = voter_counts(self.healthy[0])
        self.alarms: set[str] = set()

    def service(self, seconds: float) -> list[str]:
        """The healthy nodes serve their clients, and so does each other node that is ready."""
        checks: list[Check] = [functools.partial(self.one_end_is_ready, seconds)] if self.network.fault.peer else []
        for i, host in enumerate(self.healthy + self.suspects):
            partner = self.healthy[(i + 1) % len(self.healthy)]
            checks.append(functools.partial(check_service, host, partner, host in self.healthy, seconds))
        return run_together(*checks)

    def one_end_is_ready(self, seconds: float) -> list[str]:
        for _ in rounds(seconds):
            reasons = [unready_reason(end) for end in self.suspects]
            if all(reasons):
                return ["progress: neither end of the link is ready: %s" % reasons]
        return []

    def alarm(self, seconds: float) -> list[str]:
        """A healthy node raises an alarm, unless the fault has cost no packets that matter. It may only meet packets that nobody sends."""
        is_degraded = self.network.dropped_count("link", "gossip-udp") >= DROPS_TO_NOTICE
        for _ in rounds(seconds):
            for host in self.healthy:
                alarms = (ask(host, "/status") or {}).get("alarms", ())
                names = [alarm.get("id", alarm["what"]) for alarm in alarms]  # 0.2.0 has no identifiers
                self.alarms.update(name for name in names if not UNRELATED_ALARM.match(name))
                if self.alarms:
                    return []
        return ["alarm: packets are lost, but no healthy node has an alarm"] if is_degraded else []

    def no_promise(self, seconds: float) -> list[str]:
        """Three nodes with a blocked link depend on one of them, so status must not say that any one may fail."""
        for _ in rounds(seconds):
            for host in self.healthy:
                survives = (ask(host, "/status") or {}).get("survives")
                if survives and survives["nodeFailures"] > 0:
                    return ['survival: a link is blocked, but %s says "%s"' % (host.name, survives["nodeText"])]
        return []

    def voters(self, seconds: float) -> list[str]:
        """No range loses a voter. The faulty node is asked too: its decisions as a leader may not have reached the other nodes yet."""
        for _ in rounds(seconds):
            for host in self.hosts:
                for store, count in voter_counts(host).items():
                    if count < self.voters_before.get(store, 0):
                        return ["voters: a range of %s has %d voters instead of %d" % (store, count, self.voters_before[store])]
        return []

    def everything(self, seconds: float) -> list[str]:
        checks = [self.service, self.alarm, self.voters]
        if len(self.hosts) == 3 and self.network.fault.blocks_a_link():
            checks.append(self.no_promise)
        return run_together(*(functools.partial(check, seconds) for check in checks))

    def failover(self, killed: Host) -> list[str]:
        """Call it right after the kill. No fault is left between the other nodes, so all of them must serve."""
        time.sleep(FAILOVER_SECONDS)
        survivors = [host for host in self.hosts if host != killed]
        failures = [(host, visit(host, partner)) for host, partner in zip(survivors, survivors[1:] + survivors[:1])]
        return ["failover: clients of %s fail after the loss of %s: %s" % (host.name, killed.name, failure)
                for host, failure in failures if failure]
