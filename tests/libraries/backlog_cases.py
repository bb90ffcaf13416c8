"""Workers that start read the backlog of their group or session.  SPDX-License-Identifier: Apache-2.0"""
from api import wait_detached
from applications import Application, chosen_libraries, describe, wait_for_all, wait_subscribed
from clients import connected, publish_acked
from clusters import ready_cluster, wait_replicated
from connectors import command
from queues import numbers, publish_all
from waiting import assert_equal

BACKLOG_COUNT = 500


def find_losses(workers, sent):
    for worker in workers:
        if missing := sent - worker.messages():
            yield worker, "lacks " + describe(missing)


class Groups:
    """For each library, a group with one worker. All groups have the same topics."""

    def __init__(self, w, prefix):
        self.w, self.prefix = w, prefix
        self.sent, self.workers = set(), []
        self.libraries = [library for library in chosen_libraries(w) if library.has_bound_handler]
        if not self.libraries:
            raise w.skip("the library cannot bind a handler to a shared subscription")

        nodes = ready_cluster(w, 3)
        wait_replicated(nodes)
        self.node = nodes[0]

    def join(self):
        for library in self.libraries:
            topic_filter = "%s%s/jobs/#" % (self.prefix, library)
            self.workers.append(Application(self.w, library, "bound", 1, topic_filter, [self.node.port]))
        wait_subscribed(self.node, self.workers)

    def publish(self):
        payloads = numbers(BACKLOG_COUNT, first=len(self.sent))
        assert_equal(set(publish_all(connected(self.node), "jobs/new", payloads)), {0})
        self.sent.update(payloads)

    def find_losses(self):
        return find_losses(self.workers, self.sent)

    def assert_all_read_across_a_restart(self):
        wait_for_all(self.prefix + " first connection", self.find_losses)

        for worker in self.workers:
            worker.stop()
        self.publish()
        for worker in self.workers:
            worker.start()
        wait_for_all(self.prefix + " restart of the worker", self.find_losses)


def test_backlog_of_a_named_queue(w):
    groups = Groups(w, "$share/$queue:")
    for library in groups.libraries:
        command(w, groups.node, "queue", "add", str(library), "jobs/#")

    groups.publish()
    groups.join()
    groups.assert_all_read_across_a_restart()


def check_shared_subscription(w, prefix):
    """Unlike a named queue, such a group has no backlog before its first member."""
    groups = Groups(w, prefix)
    groups.join()
    groups.publish()
    groups.assert_all_read_across_a_restart()


def test_backlog_of_an_ordered_group(w):
    check_shared_subscription(w, "$share/$ordered:")


def test_backlog_of_a_plain_group(w):
    check_shared_subscription(w, "$share/")


def test_backlog_of_a_spring_session(w):
    """Spring handles no message before its SUBACK, and Paho Java buffers only ten."""
    libraries = [library for library in chosen_libraries(w) if library.name == "spring"]
    if not libraries:
        raise w.skip("only Spring waits for its SUBACK")
    nodes = ready_cluster(w, 3)
    wait_replicated(nodes)

    workers = [Application(w, library, "worker", qos, "jobs", [nodes[0].port]) for library in libraries for qos in (0, 1, 2)]
    wait_subscribed(nodes[0], workers)
    for worker in workers:
        worker.stop()
        wait_detached(nodes[0].api, worker.name)  # until then, QoS 0 goes to the connection

    publisher, sent = connected(nodes[0]), set(numbers(BACKLOG_COUNT))
    for payload in sent:
        publish_acked(publisher, "jobs", payload, 2)
    for worker in workers:
        worker.start()
    wait_for_all("restart of the worker", lambda: find_losses(workers, sent))
