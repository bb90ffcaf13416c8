"""All libraries pass through a fault of their node. Each sleep is the length of a fault.  SPDX-License-Identifier: Apache-2.0"""
import signal
import time

from api import admin_request, expect_ok
from clusters import pause, wait_ready
from fleet import Fleet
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


def test_kill(w):
    fleet = Fleet(w)

    kill_with_messages_in_flight([fleet.first_node])
    fleet.assert_recovered("kill")

    restart(fleet, [fleet.first_node])
    fleet.assert_recovered("return after the kill")


def test_hang(w):
    fleet = Fleet(w, needs_connack_timeout=True)

    pause([fleet.first_node])
    fleet.assert_recovered("hang")

    fleet.first_node.process.send_signal(signal.SIGCONT)
    wait_ready(fleet.nodes)
    fleet.assert_recovered("return after the hang")


def test_drain(w):
    fleet = Fleet(w)

    expect_ok(admin_request(fleet.first_node, "PUT", "/drain"))
    retry(lambda: assert_equal(fleet.clients_of_first_node(), set()))
    fleet.assert_recovered("drain")


def test_lost_quorum(w):
    fleet = Fleet(w)

    kill_with_messages_in_flight(fleet.other_nodes)
    time.sleep(NO_QUORUM_SEC)
    assert_equal(admin_request(fleet.first_node, "GET", "/readyz")[0], 503)

    restart(fleet, fleet.other_nodes)
    fleet.assert_recovered("lost quorum")


def test_restart_of_all(w):
    fleet = Fleet(w)

    kill_with_messages_in_flight(fleet.nodes)
    restart(fleet, fleet.nodes)
    fleet.assert_recovered("restart of all")
