"""Applies a fault of network_faults to a cluster of scripts/virtualcluster --netns.  SPDX-License-Identifier: Apache-2.0

Each rule lives in the namespace of a node and names the address of another node, so no client is affected. The receiver drops the
packets, because a sender would get an error for a packet that its own host drops."""
import dataclasses
import os
import pathlib
import random
import re
import subprocess

from network_faults import Fault
from virtual_cluster import VIRTUALCLUSTER

LINK_PORT, GOSSIP_PORT = 8898, 8899
PORTS = {"link": ("tcp", LINK_PORT), "gossip-udp": ("udp", GOSSIP_PORT), "gossip-tcp": ("tcp", GOSSIP_PORT)}
TABLE = "ip half_broken"


@dataclasses.dataclass(frozen=True)
class Host:
    name: str
    dir: str
    address: str
    port: int  # for MQTT
    namespace: str

    def run(self, command: str, script: str = "") -> str:
        return subprocess.run(["ip", "netns", "exec", self.namespace, *command.split()], input=script, stdout=subprocess.PIPE,
                              text=True, check=True).stdout

    def control(self, command: str) -> None:
        """Runs a command of scripts/virtualcluster for this node."""
        subprocess.run([VIRTUALCLUSTER, command, self.name, "-d", os.path.dirname(self.dir)], stdout=subprocess.DEVNULL, check=True)


def find_host(mqtt_address: str, directory: str) -> Host:
    """The node must be running."""
    pid = pathlib.Path(directory, "pid").read_text().strip()
    namespace = subprocess.check_output(["ip", "netns", "identify", pid], text=True).strip()
    assert namespace, "the node in %s has no network namespace" % directory
    address, port = mqtt_address.rsplit(":", 1)
    return Host(os.path.basename(directory), directory, address, int(port), namespace)


def drop_rules(fault: Fault, sender: Host, mark: int) -> list[str]:
    """The rules for the input of a receiver. Each kind of traffic has its own counter."""
    source, rules = "ip saddr %s" % sender.address, []
    conditions = "ip length > %d numgen random mod 100 <= %d" % (fault.above, fault.loss - 1)
    if fault.connections != "all":
        # "ct state new" would also match an older connection that the kernel has not tracked yet.
        rules.append("%s tcp flags & (syn | ack) == syn ct mark set %d" % (source, mark))
        conditions = "ct mark %d ct direction original %s" % (mark, conditions)

    for traffic, (protocol, port) in PORTS.items():
        if fault.traffic not in (traffic, "all"):
            continue
        # A packet gets one verdict, or the rules would add up to more than the share.
        for side in ("sport", "dport"):
            packets = "%s %s %s %d" % (source, protocol, side, port)
            rules += ['%s %s counter drop comment "%s"' % (packets, conditions, traffic), packets + " accept"]

    if fault.traffic == "all":
        rules.append("%s %s drop" % (source, conditions))
    return rules


class BrokenNetwork:
    """The fault lasts from apply to repair, or for a `with` block. A host can drop packets for only one fault at a time."""

    def __init__(self, fault: Fault, node: Host, hosts: list[Host]):
        assert fault.peer < len(hosts), "the cluster has no peer %d" % fault.peer
        at = hosts.index(node)
        following = hosts[at + 1:] + hosts[:at]
        self.fault, self.node = fault, node
        self.peers = [following[fault.peer - 1]] if fault.peer else following
        self.filtering: list[Host] = []
        self.lines: list[str] = []

    def __enter__(self) -> "BrokenNetwork":
        self.apply()
        return self

    def __exit__(self, *_: object) -> None:
        self.repair()

    def apply(self) -> None:
        directions = ("in", "out") if self.fault.direction == "both" else (self.fault.direction,)
        if self.fault.loss and "in" in directions:
            self.drop_packets(self.node, self.peers)
        if self.fault.loss and "out" in directions:
            for peer in self.peers:
                self.drop_packets(peer, [self.node])

        if self.fault.mbit:
            self.node.run("tc qdisc add dev eth0 clsact")
            for direction in directions:
                self.narrow_line(direction)

        if self.fault.connections == "restart":
            self.node.control("kill")
            self.node.control("start")

    def drop_packets(self, receiver: Host, senders: list[Host]) -> None:
        mark = random.randrange(1, 2 ** 31)  # connections keep the mark of an earlier fault
        rules = "\n".join(rule for sender in senders for rule in drop_rules(self.fault, sender, mark))
        receiver.run("nft -f -", "table %s {\nchain input {\ntype filter hook input priority 0\n%s\n}\n}\n" % (TABLE, rules))
        self.filtering.append(receiver)

    def narrow_line(self, direction: str) -> None:
        """The packets of the peers take a detour through a slow device, which they share like a real line."""
        line = "line-" + direction
        self.node.run("ip link add name %s up type ifb" % line)
        self.lines.append(line)
        self.node.run("tc qdisc add dev %s root tbf rate %dmbit burst 80kb latency 20ms" % (line, self.fault.mbit))

        hook, side = ("ingress", "src") if direction == "in" else ("egress", "dst")
        for peer in self.peers:
            self.node.run("tc filter add dev eth0 %s protocol ip u32 match ip %s %s/32 action mirred egress redirect dev %s"
                          % (hook, side, peer.address, line))

    def dropped_count(self, *traffic: str) -> int:
        """How many packets of these kinds the fault has dropped. Ask before the repair."""
        rules = "".join(host.run("nft list table " + TABLE) for host in self.filtering)
        counters = re.findall(r'counter packets (\d+) .* comment "(\S+)"', rules)
        return sum(int(count) for count, kind in counters if kind in traffic)

    def repair(self) -> None:
        while self.filtering:
            self.filtering.pop().run("nft delete table " + TABLE)
        if self.lines:
            self.node.run("tc qdisc del dev eth0 clsact")
        while self.lines:
            self.node.run("ip link del " + self.lines.pop())
