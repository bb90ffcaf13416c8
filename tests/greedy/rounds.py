"""Plays one round: the load, the lists, a restart and the removal of the rest.  SPDX-License-Identifier: Apache-2.0"""
import asyncio
import contextlib
import time

import checks
import operators
from bystander import FAILURES, Bystander
from checks import Cost, Finding
from deadlines import scaled
from load import Load
from testbed import Testbed

# These times only keep a round short. A step that needs longer is cut off, which is no finding.
STEP_SECONDS, SMALL_STEP_SECONDS, SETTLE_SECONDS, CALLS_SECONDS = scaled(4), scaled(1.5), scaled(2), scaled(4)
POLL_SECONDS = 0.15


class Round:
    def __init__(self, plan, broker, is_verbose):
        self.plan, self.is_verbose = plan, is_verbose
        self.testbed = Testbed(plan, broker)
        self.findings, self.loads = [], []
        self.bystander = None
        self.turn_usec = 0  # of the longest turn in the last phase
        self.began = time.monotonic()

    def play(self):
        """Returns the findings."""
        try:
            self.testbed.start()
            self.note("start")
            with self.beside_bystander(sends_to_absent=True):
                asyncio.run(self.apply_load())

            # With a node that has ended, a restart would show nothing new.
            if not self.has_found("node ends") and self.restart():
                self.check_absent_device()
                with self.beside_bystander(sends_to_absent=False):
                    asyncio.run(self.call_all("removal", operators.removals(self.testbed, self.loads[-1].shapes)))
        finally:
            self.testbed.world.close()
        return self.findings

    def has_found(self, *kinds):
        return any(finding.kind in kinds for finding in self.findings)

    def add(self, findings, phase=None):
        """Keeps the first finding of each kind, as later ones mostly follow from it. Long turns differ by their callers."""
        for finding in findings:
            if checks.identity(finding) not in map(checks.identity, self.findings):
                self.findings.append(finding._replace(text="%s: %s" % (phase, finding.text)) if phase else finding)

    def note(self, text):
        if self.is_verbose:
            print("    %5.1f s  turn %3d ms  %s" % (time.monotonic() - self.began, self.turn_usec // 1000, text), flush=True)

    @contextlib.contextmanager
    def beside_bystander(self, sends_to_absent):
        bystander = Bystander(self.testbed.nodes, sends_to_absent)
        self.bystander = self.bystander or bystander
        try:
            yield
        finally:
            complaints = bystander.stop()

        self.check_nodes("at the end")
        if not self.has_found("node ends"):
            self.add((Finding(*complaint) for complaint in complaints), "load" if sends_to_absent else "removal")

    def take_peak(self):
        """The most that a node has allocated since the last call."""
        peak = 0
        for node in self.testbed.nodes:
            peak = max(peak, node.meter.allocated_bytes_max)
            node.meter.allocated_bytes_max = node.meter.allocated_bytes
        return peak

    def must_stop(self, phase):
        """Checks for the findings after which further load would only drive a node into its cap."""
        peak = self.take_peak()
        if peak > self.plan.memory_max + checks.UNCOUNTED_BYTES:
            self.add(checks.excess_memory(peak, checks.allowed_bytes(self.plan, self.loads)), phase)
        if not self.has_found("node ends"):
            self.add(checks.ended_nodes(self.testbed), phase)
        return self.has_found("node ends", "memory")

    def check_nodes(self, phase):
        self.must_stop(phase)
        self.turn_usec = max(node.meter.turn_usec_max for node in self.testbed.nodes)
        self.add(checks.long_turns(self.testbed), phase)

    async def perform(self, phase, work, seconds):
        """Runs the work for at most so long, and lets the nodes finish what it has caused. Returns whether both have ended."""
        task, end = asyncio.ensure_future(work), time.monotonic() + seconds
        while not task.done() and time.monotonic() < end and not self.must_stop(phase):
            await asyncio.wait([task], timeout=POLL_SECONDS)

        is_complete = task.done()
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task

        is_idle, has_settled, end = self.testbed.idle_probe(), False, time.monotonic() + SETTLE_SECONDS
        while not has_settled and time.monotonic() < end and not self.must_stop(phase):
            await asyncio.sleep(POLL_SECONDS)
            has_settled = is_idle()

        self.check_nodes(phase)
        return is_complete and has_settled

    async def run_steps(self, load, seconds, label):
        """Returns the cost after each step. Also returns how many steps have ended before one was cut off, as later costs
        are only lower bounds."""
        self.loads.append(load)
        spent = self.testbed.processor_seconds()

        # A node may still free memory of the last pass, which would hide the cost of this one. So it counts from the lowest point.
        meters = [node.meter for node in self.testbed.nodes]
        for meter in meters:
            meter.allocated_bytes_min = meter.allocated_bytes
            meter.rise_bytes_max = 0

        costs, complete_count = [], 0
        for step in load.plan.steps:
            if self.has_found("node ends", "memory"):
                break
            is_complete = await self.perform(label + step, getattr(load, step)(), seconds)
            if is_complete and complete_count == len(costs):
                complete_count += 1

            costs.append(Cost(step, self.testbed.processor_seconds() - spent, max(meter.rise_bytes_max for meter in meters)))
            self.note("%s%s%s: %.2f s, %d MiB; %d of %d connections are open, with %d answers" % (
                label, step, "" if is_complete else " (cut off)", costs[-1].seconds, costs[-1].bytes >> 20,
                sum(not c.is_closed for c in load.connections), len(load.connections), sum(c.answer_count for c in load.connections)))
        return costs, complete_count

    def compare(self, small_costs, costs):
        for small_cost, cost in zip(small_costs, costs):
            self.add(checks.steep_growth(self.plan, small_cost, cost))

    async def apply_load(self):
        # If a tenth is expensive already, the full pass is cut off before it has cost twenty times as much. A hundredth then shows it.
        previous_costs = []
        for divisor, prefix, label in (100, "c", "a hundredth of "), (10, "a", "a tenth of "):
            if not (plan := self.plan.fraction(divisor)):
                continue
            load = Load(plan, self.testbed, prefix)
            costs, complete_count = await self.run_steps(load, SMALL_STEP_SECONDS, label)
            self.compare(previous_costs, costs)

            # Work that remains from this pass, such as its wills, would count for the next one.
            has_settled = await self.perform(label + "close", self.close(load), SMALL_STEP_SECONDS)
            previous_costs = costs[:complete_count] if has_settled else []

        load = Load(self.plan, self.testbed, "b")
        costs, _ = await self.run_steps(load, STEP_SECONDS, "")
        self.compare(previous_costs, costs)

        await self.call_all("lists", operators.listings(self.testbed, load.shapes))
        await self.perform("close", self.close(load), STEP_SECONDS)

    async def close(self, load):
        load.close()
        await asyncio.sleep(0)

    async def call_all(self, phase, calls):
        async def work():
            for each in calls:
                await asyncio.to_thread(each)
        await self.perform(phase, work(), CALLS_SECONDS)
        self.note(phase)

    def restart(self):
        if problem := self.testbed.stop():
            self.add([Finding("node does not stop", problem)])

        self.take_peak()
        for node in self.testbed.nodes:
            node.meter.allocated_bytes = node.meter.allocated_bytes_max = 0

        try:
            self.testbed.launch()
        except (RuntimeError, AssertionError) as e:
            cause = next(checks.ended_nodes(self.testbed), Finding(None, " ".join(str(e).split())[-300:]))
            self.add([cause._replace(kind="node does not start")])
            return False

        self.check_nodes("restart")
        self.note("restart")
        return True

    def check_absent_device(self):
        try:
            if missing := self.bystander.missing_messages():
                text = "an absent device misses %d of %d acknowledged messages" % (missing, self.bystander.acknowledged.value)
                self.add([Finding("bystander loses messages", text)])
        except FAILURES as e:
            self.add([Finding("bystander refused", "an absent device returns: %s %s" % (type(e).__name__, e))], "restart")
