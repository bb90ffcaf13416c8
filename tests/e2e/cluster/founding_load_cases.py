"""Clients write, and nodes fail, while a founding is removed.  SPDX-License-Identifier: Apache-2.0"""
import os
import random
import threading
import time

from case_runner import slow
from clients import connected
from clusters import gossip_port, wait_three_voters
from ctl import checked_output, ctl
from foundings import bridge, foundings, lone_nodes, member, retained, wait_one_founding
from logs import log_count, wait_logged
from mqtt import Closed
from ports import free_port
from waiting import expect, retry

SLOW = slow("several foundings under load")


class Writer(threading.Thread):
    """Publishes retained messages to new topics, and connects again after any failure."""

    def __init__(self, n, name):
        super().__init__(daemon=True)
        self.n, self.prefix, self.acked, self.is_stopped = n, "w/%s/" % name, set(), False
        self.start()

    def run(self):
        c, number = None, 0
        while not self.is_stopped:
            number += 1
            try:
                c = c or connected(self.n)
                if c.publish(self.prefix + str(number), "x", 1, retain=True) in (0, 0x10):
                    self.acked.add(self.prefix + str(number))
            except (AssertionError, Closed, OSError):
                c = None
            time.sleep(0.01)

    def wait_progress(self):
        before = len(self.acked)
        retry(lambda: expect(len(self.acked) > before + 10))

    def end(self):
        self.wait_progress()
        self.is_stopped = True
        self.join()
        return self.acked


def keep(w, n, survivor):
    retry(lambda: checked_output(ctl(w, n, "--yes", "founding", "keep", survivor, n.dir)))


def assert_nothing_lost(w, n, acked):
    """Each message is in the cluster, or in the backup of the removed founding."""
    found = retained(w, n, "w/#")
    for name in os.listdir(n.dir):
        if name.startswith("founding-"):
            checked_output(ctl(w, n, "--yes", "restore", os.path.join(n.dir, name)))
            found |= retained(w, n, "w/#")
    assert acked <= found, sorted(acked - found)


def race_with_the_balancer(w, is_killed):
    nodes = old, young = lone_nodes(w, 2)
    survivor = foundings(old)[0]["id"]
    third = bridge(w, nodes).start()
    wait_logged(young, "is alive")
    time.sleep(random.uniform(0, 2))  # the removal begins within this time
    writer = Writer(young, "young")
    if is_killed:
        young.kill()
        young.start()
    writer.wait_progress()

    def settle():
        """A write that comes first makes the younger founding the only one with data."""
        seen = foundings(young)
        if len(seen) == 2 and all(f.get("retained") for f in seen):
            keep(w, old, survivor)
        assert len(foundings(young)) == 1
    retry(settle)
    w.note("the %s founding stays" % ("older" if wait_one_founding(w, nodes) == survivor else "younger"))
    assert_nothing_lost(w, old, writer.end())
    for n in (*nodes, third):
        n.kill()


def test_founding_load_races_with_the_balancer(w):
    for i in range(6):
        race_with_the_balancer(w, is_killed=i % 2 == 1)


def test_founding_load_of_two_clusters_of_three(w):
    """Both have writers. A node of the older one is down during its removal, and deletes its replicas when it returns."""
    sides = [[n] for n in lone_nodes(w, 2)]
    for side in sides:
        side += [member(w, side[0].cluster_env, free_port(), [gossip_port(side[0])]).start() for _ in range(2)]
        wait_three_voters(side)
    old, young = sides
    survivor = foundings(young[0])[0]["id"]
    writers = [Writer(n, i) for i, n in enumerate((old[1], young[1]))]
    for writer in writers:
        writer.wait_progress()
    bridge(w, [old[0], young[0]]).start()
    wait_logged(young[1], "this node now serves founding")
    writers[1].wait_progress()
    old[0].kill()
    keep(w, young[0], survivor)
    assert wait_one_founding(w, old[1:] + young) == survivor
    old[0].start()
    assert wait_one_founding(w, old + young) == survivor
    assert log_count(old[0], "was removed: this node deletes") > 0
    assert_nothing_lost(w, young[0], writers[0].end() | writers[1].end())


def test_founding_load_stays_with_a_new_founding(w):
    """It meets an empty older one within its first second. A single write to that one would make both hold data."""
    nodes = old, young = lone_nodes(w, 2)
    writer = Writer(young, "young")
    writer.wait_progress()
    survivor = foundings(young)[0]["id"]
    bridge(w, nodes).start()
    assert wait_one_founding(w, nodes) == survivor
    assert_nothing_lost(w, old, writer.end())
