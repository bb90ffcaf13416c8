"""The programs of all libraries on one node of a cluster, and the count of their messages.  SPDX-License-Identifier: Apache-2.0

There is one topic for each QoS, so a worker gets the messages of all libraries. A worker that reconnects later than some
publishers thus finds a backlog. A message that no worker has got counts against its publisher, and any other against the
workers that lack it."""
import socket
import time

from applications import Application, chosen_libraries, describe, wait_for_all, wait_subscribed
from clusters import ready_cluster, wait_replicated
from faults import clients_of
from ports import free_port
from waiting import retry

PROGRESS_COUNT = 5  # one success could belong to a publish from before the fault

# As in docs/CLIENTS.md, except that all clients go to the first node while it is ready.
HAPROXY = """listen bilrost
    mode tcp
    bind 127.0.0.1:{port}
    balance leastconn
    timeout connect 3s
    timeout client 2h
    timeout server 2h
    option allbackups
    option redispatch 1
    option httpchk GET /readyz?draining_is_404=true
    http-check disable-on-404
    http-check expect status 200
    default-server inter 2s fall 2 rise 2 check on-marked-down shutdown-sessions
    server n1 127.0.0.1:{0.port} port {0.api}
    server n2 127.0.0.1:{1.port} port {1.api} backup
    server n3 127.0.0.1:{2.port} port {2.api} backup
"""


def start_balancer(w, nodes):
    port = free_port()
    config = nodes[0].file("haproxy", HAPROXY.format(*nodes, port=port))
    w.server(config + ".log", "haproxy", "-n", "400", "-db", "-f", config)
    retry(lambda: socket.create_connection(("127.0.0.1", port)).close())
    return port


class Fleet:
    """After its construction, messages flow and all clients are connected to .first_node."""

    def __init__(self, w, needs_connack_timeout=False):
        self.w, self.needs_connack_timeout = w, needs_connack_timeout
        self.nodes = ready_cluster(w, 3)
        self.first_node, *self.other_nodes = self.nodes
        wait_replicated(self.nodes)
        self.balancer_port = start_balancer(w, self.nodes)

        libraries = chosen_libraries(w)
        self.workers = [self.start(library, "worker", qos) for library in libraries for qos in library.qos_levels]
        wait_subscribed(self.first_node, self.workers)
        self.clean_subscribers = [self.start(library, "clean", 1) for library in libraries]
        wait_subscribed(self.first_node, self.clean_subscribers)
        self.publishers = [self.start(worker.built_on, "publisher", worker.qos) for worker in self.workers]
        self.assert_messages_flow("start")

        names = {application.name for application in self.workers + self.clean_subscribers + self.publishers}
        elsewhere = names - clients_of(self.first_node)
        assert not elsewhere, "the fault would miss %s" % sorted(elsewhere)

    def start(self, library, role, qos):
        would_hang = self.needs_connack_timeout and not library.has_connack_timeout
        if library.has_host_list and not would_hang:
            ports = [node.port for node in self.nodes]
        else:
            ports = [self.balancer_port]
        return Application(self.w, library, role, qos, "numbers/qos%d" % qos, ports)

    def assert_recovered(self, fault):
        began = time.monotonic()
        self.assert_messages_flow(fault)
        self.w.note("%s: recovered after %.0f s" % (fault, time.monotonic() - began))

        # This also counts what the fastest publishers have sent while other programs were still reconnecting.
        self.assert_messages_flow(fault)

    def assert_messages_flow(self, stage):
        """Each program makes progress from now on, and each worker gets all that publishers have reported until then."""
        before = {application: application.messages() for application in self.publishers + self.clean_subscribers}
        latest = dict(before)

        def is_stalled(application):
            return len(latest[application] - before[application]) < PROGRESS_COUNT

        def find_problems():
            # The record of a publisher ends with its progress, or workers would always lack its last message.
            for application in filter(is_stalled, before):
                latest[application] = application.messages()
                if is_stalled(application):
                    yield application, "makes no progress"
            yield from self.find_losses({publisher: latest[publisher] for publisher in self.publishers})

        wait_for_all(stage, find_problems)

    def find_losses(self, sent):
        handled = {worker: worker.messages() for worker in self.workers}
        arrived = set().union(*handled.values())

        for publisher in self.publishers:
            if lost := sent[publisher] - arrived:
                yield publisher, "reported success, but no worker got " + describe(lost)

        for worker in self.workers:
            expected = set().union(*(sent[publisher] for publisher in self.publishers if publisher.qos == worker.qos))
            if missing := (expected & arrived) - handled[worker]:
                yield worker, "lacks " + describe(missing)
