"""The pages with many clients and topics.  SPDX-License-Identifier: Apache-2.0"""
import os
import subprocess

from case_runner import has_speed_target, slow
from clients_cases import client, rows, stored
from deadlines import DEADLINE
from timing import report_speed, seconds
from topics_cases import pick

BENCH = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../build/bilrost-bench")
CLIENTS, TOPICS = 20000, 100000


def client_count(w):
    return w.cluster.api("GET", "/tenant", {"tenant_id": "default"})[1]["clients"]


def retain(w, count):
    """Publishes plant/000/device-000/state and so on with three clients that do not wait for each acknowledgement."""
    senders = [client(w, "retainer-%d" % i, i) for i in (1, 2, 3)]
    for i in range(0, count, 300):
        for k in range(i, min(i + 300, count)):
            senders[k % 3].publish("many/%03d/device-%03d/state" % (k // 1000, k % 1000), "%d" % k, 1, retain=True, wait=False)
        for s in senders:
            for _ in range(100 if i + 300 <= count else sum(1 for k in range(i, count) if k % 3 == senders.index(s))):
                s.expect(4)


@has_speed_target
@slow("fills the cluster that the cases share", "alone")
def test_pages_work_with_many_clients_and_topics(w):
    def step(what, action):
        report_speed(what, seconds(action), 10)
    load = [subprocess.Popen([BENCH, "conn", "--host", w.cluster.value(1 + i % 3, "mqtt"), "--subscribers", str(CLIENTS // 5), "--publishers", "0",
                              "--hold", "600", "--keep-alive", "600", "--quiet", "--prefix", "load-%d" % i], stdout=subprocess.DEVNULL)
             for i in range(5)]
    try:
        special = stored(w, "needle", "needle/#")
        retain(w, TOPICS)
        w.until(lambda: client_count(w) >= CLIENTS, "the clients do not connect", 5 * DEADLINE)
        w.sign_in("rita")
        step("first page of clients", lambda: (w.open("#/clients"), w.until(lambda: len(rows(w)) == 50)))
        step("next page", lambda: (w.click(".paging button", "Next"), w.wait_text("Page 2")))
        step("search for one", lambda: (w.type("input[type=search]", "eedl"), w.until(lambda: rows(w) == ["needle"])))
        step("one client", lambda: (w.click("td a", "needle"), w.wait_text("needle/#")))
        step("first level of topics", lambda: (w.open("#/topics"), w.wait_text("many")))
        step("100 branches", lambda: (pick(w, "many/"), w.wait_text("099")))
        step("1000 branches, first page", lambda: (pick(w, "050/"), w.wait_text("device-099")))
        step("one message", lambda: (pick(w, "device-042/"), pick(w, "state"), w.wait_text("50042")))
        step("a filter", lambda: (w.type(".halves input[type=search]", "many/+/device-999/#"), w.click(".halves form button", "Find"),
                                    w.wait_text("many/099/device-999/state")))
        special.disconnect()
    finally:
        for p in load:
            p.terminate()
        for p in load:
            p.wait()
        w.cluster.api("DELETE", "/retain", {"tenant_id": "default", "expiry_seconds": "0"})
