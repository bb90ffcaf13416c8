"""Each kind of connector through a random history of edits, kills and faults of its target.  SPDX-License-Identifier: Apache-2.0

SEED chooses another history."""
import os
import random
import time

from case_runner import slow
from clients import connected
from clusters import ready_cluster, wait_replicated
from connectors import Host, command, queue_info, wait_backlog
from ctl import ctl
from deadlines import DEADLINE
from queues import numbers, publish_all
from unruly import PLACES, Bridge, Http, Incoming, Records, Sql
from waiting import assert_equal, retry

SLOW = slow("outside servers, and a minute of failures")
FILTERS = ["a/#", "b/#"]


class History:
    """Publishers and operator use the first node, which stays."""

    def __init__(self, w, target):
        self.w, self.target, self.random = w, target, random.Random(int(os.environ.get("SEED", "1")))
        nodes = ready_cluster(w, 3)
        wait_replicated(nodes)
        self.n, self.hosts = nodes[0], [Host(w, n, name) for name, n in zip("bc", nodes[1:])]
        self.definitions = []  # (place, filters)
        self.queued = {}  # payload: its filter, and the number of the definition that has queued it
        self.count = 0
        command(w, self.n, "connector", "add", "out", *target.server.keys, "timeout=2", target.keys(PLACES[0], ["none"])[-1])
        self.define(PLACES[0], FILTERS)

    def define(self, place, filters):
        retry(lambda: command(self.w, self.n, "connector", "set", "out", *self.target.keys(place, filters)))
        self.definitions.append((place, filters))

    def publisher(self):
        return connected(self.n)

    def publish(self):
        p = self.publisher()
        for _ in range(6):
            flt, is_bad = self.random.choice(self.definitions[-1][1]), self.random.random() < 0.2
            bodies = numbers(1 if is_bad else self.random.randint(1, 60), self.count)
            self.count += len(bodies)
            codes = publish_all(p, "%s/%d/%s" % (flt[0], self.random.randrange(4), "bad" if is_bad else "good"), bodies)
            self.queued.update((body, (flt, len(self.definitions) - 1)) for body, code in zip(bodies, codes) if code == 0)
        p.disconnect()

    def edit(self):
        self.define(self.random.choice(PLACES), self.random.sample(FILTERS, self.random.randint(1, 2)))

    def kill_hosts(self):
        for host in self.random.sample(self.hosts, self.random.randint(1, 2)):
            host.kill()
            host.start()

    def kill_node(self):
        node = self.random.choice(self.hosts).node
        node.kill()
        node.start().wait_ready()
        retry(lambda: queue_info(self.n, "connector.out"))

    def interrupt_target(self):
        server = self.target.server
        begin, end = self.random.choice([(server.stop, server.start), (server.hang, server.resume)])
        begin()
        self.publish()
        time.sleep(3)
        end()

    def retry_dead_letters(self):
        ctl(self.w, self.n, "queue", "retry", "connector.out")

    def ensure_dead_letter(self):
        """The connector may have been failing over whenever its target rejected messages. The last steps need a dead letter."""
        self.target.behave("picky")
        end = time.monotonic() + DEADLINE
        while queue_info(self.n, "dead")["lastSeq"] == 0:
            assert time.monotonic() < end, "no message becomes a dead letter"
            self.publish()
            time.sleep(2)

    def assert_right_places(self):
        """Returns the payloads that have arrived. A later definition could excuse a wrong place, so each step checks it."""
        arrivals = [x for x in self.target.arrivals() if x[1] in self.queued]
        for place, body in arrivals:
            flt, since = self.queued[body]
            assert any(place == p and flt in filters for p, filters in self.definitions[since:]), (body, place, self.definitions[since:])
        return {body for _, body in arrivals}

    def run(self):
        modes = ["good", "picky", "rejecting", "failing", "good"]
        self.random.shuffle(modes)
        for mode in modes:
            self.target.behave(mode)
            for step in self.random.sample([self.edit, self.edit, self.kill_hosts, self.kill_node, self.interrupt_target, self.retry_dead_letters], 5):
                self.publish()
                step()
                self.publish()
                time.sleep(2 * self.random.random())
                self.assert_right_places()
        self.ensure_dead_letter()
        self.target.behave("good")
        wait_backlog(self.n, "connector.out", 0, within=3 * DEADLINE)
        retry(lambda: assert_equal(len(self.assert_right_places()) + queue_info(self.n, "dead")["queued"] >= len(self.queued), True))
        self.define(self.definitions[-1][0], FILTERS)
        command(self.w, self.n, "queue", "retry", "connector.out")
        retry(lambda: assert_equal(self.queued.keys() - self.assert_right_places(), set()))
        state = queue_info(self.n, "dead")
        self.w.note("%d acknowledged, %d arrivals, %d dead letters" % (len(self.queued), len(self.target.arrivals()), state["lastSeq"]))
        assert state["queued"] == 0


class IncomingHistory(History):
    """The other broker has the publishers."""

    def define(self, place, filters):
        if not self.definitions:
            self.target.attach([self.n] + [host.node for host in self.hosts])
        super().define(place, filters)

    def publisher(self):
        return connected(self.target.server)

    def interrupt_target(self):
        self.target.server.stop()
        self.target.server.start()


def test_http_connector_survives_a_history(w):
    History(w, Http(w)).run()


def test_kafka_connector_survives_a_history(w):
    History(w, Records(w)).run()


def test_postgresql_connector_survives_a_history(w):
    History(w, Sql(w)).run()


def test_bridge_survives_a_history(w):
    History(w, Bridge(w)).run()


def test_incoming_bridge_survives_a_history(w):
    IncomingHistory(w, Incoming(w)).run()
