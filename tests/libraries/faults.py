"""The faults of the node to which all programs are connected. Each sleep is the length of a fault.
SPDX-License-Identifier: Apache-2.0

A fleet has .nodes, .first_node, .other_nodes and assert_recovered(FAULT)."""
import signal
import time

from api import admin_request, api_get, expect_ok
from clusters import pause, wait_ready
from waiting import assert_equal, retry

NO_QUORUM_SEC = 40


def kill_with_messages_in_flight(nodes):
    """The pause is longer than the interval of the publishers, so each has a PUBLISH to repeat."""
    pause(nodes)
    time.sleep(1)
    for node in nodes:
        node.kill()


def restart(fleet, nodes):
    for node in nodes:
        node.launch()
    wait_ready(fleet.nodes)


def clients_of(node):
    node_id = api_get(node.api, "/cluster")["local"]
    sessions = api_get(node.api, "/sessions", tenant_id="default", online="true", limit=200)["sessions"]
    return {session["clientId"] for session in sessions if session["node"] == node_id}


def kill(fleet):
    kill_with_messages_in_flight([fleet.first_node])
    fleet.assert_recovered("kill")

    restart(fleet, [fleet.first_node])
    fleet.assert_recovered("return after the kill")


def hang(fleet):
    pause([fleet.first_node])
    fleet.assert_recovered("hang")

    fleet.first_node.process.send_signal(signal.SIGCONT)
    wait_ready(fleet.nodes)
    fleet.assert_recovered("return after the hang")


def drain(fleet):
    expect_ok(admin_request(fleet.first_node, "PUT", "/drain"))
    retry(lambda: assert_equal(clients_of(fleet.first_node), set()))
    fleet.assert_recovered("drain")


def lose_quorum(fleet):
    kill_with_messages_in_flight(fleet.other_nodes)
    time.sleep(NO_QUORUM_SEC)
    assert_equal(admin_request(fleet.first_node, "GET", "/readyz?draining_is_404=true")[0], 503)

    restart(fleet, fleet.other_nodes)
    fleet.assert_recovered("lost quorum")


def restart_all(fleet):
    kill_with_messages_in_flight(fleet.nodes)
    restart(fleet, fleet.nodes)
    fleet.assert_recovered("restart of all")
