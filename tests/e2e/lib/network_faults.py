"""Describes a network that works in part, and draws one at random.  SPDX-License-Identifier: Apache-2.0

Real networks rarely fail as a whole. A firewall blocks one port, or only new connections. A tunnel drops large packets. A line is
narrow. Nobody can list all combinations, so each property of a fault is drawn separately. broken_network applies the result."""
import dataclasses
import random

TRAFFIC = {"link": "TCP on the link port", "gossip-udp": "UDP on the gossip port", "gossip-tcp": "TCP on the gossip port", "all": "all ports"}
DIRECTIONS = {"in": "from {others} to {node}", "out": "from {node} to {others}", "both": "between {node} and {others}"}
CONNECTIONS = {
    "all": "",
    "new": ", only in new TCP connections",
    "restart": ", only in new TCP connections, and {node} restarts",
}
KILLS = {"none": "", "node": "; then {node} is killed", "peer": "; then {others} is killed"}
WORDS = {"traffic": TRAFFIC, "direction": DIRECTIONS, "connections": CONNECTIONS, "kill": KILLS, "repair": ("before", "after")}


@dataclasses.dataclass(frozen=True)
class Fault:
    """A fault of one node, or of one of its links. It does not name the node, so it can be repeated under another leader."""

    peer: int = 0  # 0: all links of the node; 1: only the link to the next node; 2: to the one after that; and so on
    direction: str = "both"  # as the node sees it
    traffic: str = "all"  # the packets that can be lost
    connections: str = "all"  # "restart" is "new" at a host that has just booted, so no older connection exists
    above: int = 0  # only packets of more bytes are lost
    loss: int = 100  # percent
    mbit: int = 0  # the bandwidth for all ports together; 0: unlimited
    kill: str = "none"
    repair: str = "after"  # the failover that follows the kill

    def __post_init__(self) -> None:
        for name, words in WORDS.items():
            if getattr(self, name) not in words:
                raise ValueError("%s must be one of: %s" % (name, ", ".join(words)))
        if min(self.peer, self.above, self.loss, self.mbit) < 0 or self.loss > 100:
            raise ValueError("no number may be negative, and loss is at most 100")
        if self.kill == "peer" and not self.peer:
            raise ValueError("kill=peer needs a peer")
        if self.traffic == "gossip-udp" and self.connections != "all":
            raise ValueError("UDP has no connections")

    def is_partial_loss(self) -> bool:
        return 0 < self.loss < 100

    def blocks_a_link(self) -> bool:
        """Whether two nodes cannot exchange a single request. An open connection needs both directions, but either end can open one."""
        drops_everything = self.traffic in ("link", "all") and self.loss == 100 and self.above == 0
        cannot_reconnect = self.connections == "restart" and self.direction == "both"
        return drops_everything and (self.connections == "all" or cannot_reconnect)

    def words(self) -> str:
        """The text that parse_fault reads."""
        return " ".join("%s=%s" % field for field in dataclasses.asdict(self).items())

    def sentence(self, node: str, others: str) -> str:
        effects = []
        if self.loss:
            size = " above %d bytes" % self.above if self.above else ""
            effects.append("%d %% of the packets%s are lost (%s%s)" % (self.loss, size, TRAFFIC[self.traffic], CONNECTIONS[self.connections]))
        if self.mbit:
            effects.append("the line has %d Mbit/s" % self.mbit)

        text = DIRECTIONS[self.direction] + ", " + (" and ".join(effects) or "nothing is wrong") + KILLS[self.kill]
        if self.kill != "none":
            text += " as the fault ends" if self.repair == "before" else " while the fault lasts"
        return text.format(node=node, others=others)


def parse_fault(text: str) -> Fault:
    """Reads words like "peer=1 traffic=link". Raises ValueError."""
    fault, fields = Fault(), {}
    for word in text.split():
        name, _, value = word.partition("=")
        if name not in dataclasses.asdict(fault):
            raise ValueError("%s is none of: %s" % (name, ", ".join(dataclasses.asdict(fault))))
        fields[name] = type(getattr(fault, name))(value)
    return dataclasses.replace(fault, **fields)


def draw_loss(dice: random.Random, fault: Fault) -> Fault:
    """Most of these faults meet the link port, because it carries the work."""
    traffic = dice.choices(("link", "all", "gossip-udp", "gossip-tcp"), (4, 4, 1, 1))[0]
    connections = "all" if traffic == "gossip-udp" else dice.choices(("all", "new", "restart"), (7, 1, 2))[0]
    above = dice.randint(600, 1450) if dice.random() < 0.35 else 0
    loss = dice.randint(10, 50) if dice.random() < 0.3 else 100
    return dataclasses.replace(fault, traffic=traffic, connections=connections, above=above, loss=loss)


def draw_fault(seed: int, node_count: int) -> Fault:
    dice = random.Random(seed)
    peer = dice.randrange(1, node_count) if dice.random() < 0.4 else 0
    direction = dice.choice(("in", "out", "both", "both"))
    kill = dice.choice(("none", "node", "node", "peer") if peer else ("none", "node"))
    fault = Fault(peer=peer, direction=direction, loss=0, kill=kill, repair=dice.choice(("before", "after")))

    kind = dice.choices(("loss", "bandwidth", "both"), (7, 1, 2))[0]
    if kind != "bandwidth":
        fault = draw_loss(dice, fault)
    if kind != "loss":
        fault = dataclasses.replace(fault, mbit=dice.randint(5, 100))
    return fault
