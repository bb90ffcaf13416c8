"""What the nodes of a round may cost.  SPDX-License-Identifier: Apache-2.0"""
import collections

from meter import symbols
from plan import MIB
from testbed import last_log_line

TURN_USEC_MAX = 100000
UNCOUNTED_BYTES = 200 * 1000 * 1000  # beside memory_max, by docs/LIMITS.md
TEXT_COPIES = 4  # a name is in the key of its row, in its route, in the index and in the connection
GROWTH_MAX = 20  # for ten times the input
PROCESSOR_SECONDS_MIN = 0.06  # the bystander hides a smaller cost
CALLERS_COMPARED = 9

Finding = collections.namedtuple("Finding", "kind text stack", defaults=[()])
Cost = collections.namedtuple("Cost", "step seconds bytes")  # from the beginning of a pass to the end of this step


def identity(finding):
    """The kind, and the outer functions of the stack. The inner ones differ between samples of the same work."""
    return finding.kind, [frame.split()[0] for frame in finding.stack[-CALLERS_COMPARED:]]


def allowed_bytes(plan, loads):
    """The budgets, and the state that the loads have asked for. In a cluster of three, each node has all of it."""
    state = sum(fixed + TEXT_COPIES * texts for load in loads for fixed, texts in load.items.values())
    return plan.memory_max + UNCOUNTED_BYTES + state


def ended_nodes(testbed):
    for number, node in enumerate(testbed.nodes, 1):
        if node.process.poll() is not None:
            yield Finding("node ends", "node %d has ended with %d: %s" % (number, node.process.returncode, last_log_line(node)),
                          symbols(testbed.broker, node.meter.crash))


def excess_memory(peak_bytes, allowed):
    if peak_bytes > allowed:
        yield Finding("memory", "a node has allocated %d MiB; the budgets and its state explain %d MiB" % (peak_bytes // MIB, allowed // MIB))


def long_turns(testbed):
    """The longest turn since the last call, if it is too long."""
    meter = max((node.meter for node in testbed.nodes), key=lambda meter: meter.turn_usec_max)
    usec, stack = meter.turn_usec_max, list(meter.longest_turn)
    for node in testbed.nodes:
        node.meter.turn_usec_max = 0

    if usec > TURN_USEC_MAX:
        yield Finding("long turn", "a turn took %d ms of processor time" % (usec // 1000), symbols(testbed.broker, stack))


def steep_growth(plan, small, large):
    """Compares the costs of a tenth of the input with those of all."""
    subject = "ten times the %s, up to the step %s" % (plan.scaled, large.step)
    if large.seconds > GROWTH_MAX * max(small.seconds, PROCESSOR_SECONDS_MIN):
        yield Finding("growth of time", "%s: %.2f s of processor time instead of %.2f s" % (subject, large.seconds, small.seconds))

    # The sockets of the kernel may take all of the small input, while the large one rightly fills the budget.
    if large.bytes > GROWTH_MAX * max(small.bytes, 2 * MIB) + plan.memory_max:
        yield Finding("growth of memory", "%s: %d MiB instead of %d MiB" % (subject, large.bytes // MIB, small.bytes // MIB))
