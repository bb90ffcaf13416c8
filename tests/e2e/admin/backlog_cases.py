"""Operators learn of late subscribers, abandoned sessions and partial answers.  SPDX-License-Identifier: Apache-2.0"""
import json
import time

from api import api_get, api_request, wait_detached, with_api
from case_runner import slow
from clients import connected, subscribed
from clock import clock_set, with_clock
from clusters import ready_cluster
from ctl import checked_output, ctl, wait_for_status
from queues import publish_all
from waiting import assert_equal, retry

LONG = dict(clean=False, p=[(0x11, 30 * 86400)])


def two_days_later(w, **filters):
    """A node on which ten messages for each of these sessions are two days old."""
    n = w.node(data=True)
    with_clock([0])(n)
    n.api = with_api(n)
    n.start().wait_ready()
    for name, flt in filters.items():
        subscribed(n, flt, 1, name, **LONG).disconnect(wait=True)
        wait_detached(n.api, name)
    assert set(publish_all(connected(n), "t", ["x" * 20000] * 10)) == {0}
    assert n.terminate() == 0
    clock_set(n, 2 * 86400)
    n.start().wait_ready()
    return n


@slow("waits for two silent clients")
def test_late_subscriber_raises_an_alarm(w):
    """All its messages are in flight."""
    n = two_days_later(w, device="t", worker="$share/g/t")
    for name, queue in (("device", "device"), ("worker", ".share/g/t")):
        wait_for_status(w, n, "^no alarms$")
        c = connected(n, name, **LONG)
        wait_for_status(w, n, r"\A.*\nalarms:\n  warning: a connected subscriber is late: 10 messages wait for %s, the oldest for 48 h" % queue)
        assert "\nbilrost_queue_age_seconds 17" in api_request(n.api, "GET", "/metrics")[1]
        for _ in range(10):
            c.message()
    wait_for_status(w, n, "^no alarms$")


def test_abandoned_sessions_are_summed_up_and_ended(w):
    n = two_days_later(w, a="t", b="t", back="t")
    connected(n, "back", **LONG).drop()
    assert "2 clients are absent for more than a day, with 20 messages" in checked_output(ctl(w, n, "queue"))
    n.edit("data_dir", "queue_disk_max = 300000;\ndata_dir")
    n.reload()
    wait_for_status(w, n, "disk budget.*; 2 clients that are absent for more than a day have 39. KiB")

    def session(*words):
        return json.loads(checked_output(ctl(w, n, "--json", "session", *words)))
    assert_equal([session("absent", age)["sessions"] for age in ("36h", "3d", "86400")], [2, 0, 2])
    assert "such as 12h" in ctl(w, n, "session", "expire", "1 week")[2]
    assert_equal(session("expire", "36h"), {"removed": 2})
    assert "absent" not in checked_output(ctl(w, n, "queue"))


@slow("waits until two nodes count as dead")
def test_answers_without_a_quorum_say_that_they_are_partial(w):
    nodes = ready_cluster(w, 3)
    for n in nodes[1:]:
        n.kill()
    retry(lambda: assert_equal([m["state"] for m in api_get(nodes[0].api, "/cluster")["nodes"]].count("dead"), 2))
    for command in (["drops"], ["top"], ["tenant"], ["balancer", "log"]):
        assert_equal((command, ctl(w, nodes[0], *command)[1].count("did not answer")), (command, 2))


@slow("measures a rate")
def test_top_shows_what_a_node_without_publishers_sends(w):
    nodes = ready_cluster(w, 2)
    reader, source = subscribed(nodes[1], "t", 1), connected(nodes[0])
    while not all(len(n["sentPerSecond"]) > 1 for n in api_get(nodes[0].api, "/history")["nodes"]):
        source.publish("t", "x", 1)
        reader.message()
        time.sleep(0.01)
    assert sum(n["sentPerSecond"] for n in api_get(nodes[0].api, "/top")["nodes"]) > 0
