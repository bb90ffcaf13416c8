"""A cluster that grows and shrinks under load: replicas are balanced automatically, and no acknowledged message is
lost.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import shutil
import signal
import time

from api import ADMIN, admin_request
from case_runner import slow
from clusters import STORES
from deadlines import DEADLINE
from paths import BENCH
from ports import free_port
from waiting import assert_equal, retry

SLOW = slow("moves many replicas under load")
RANGES = 6  # of the inbox store: enough for different numbers on five nodes
SCALE_TIMEOUT = 3 * DEADLINE


def with_api(n):
    tokens = n.file("tokens", "admin %s\n" % ADMIN)
    n.api = free_port()
    n.set_api('httpPort = %d; tokenFile = "%s";' % (n.api, tokens))


def api_get(n, path, **headers):
    status, text = admin_request(n, "GET", path, **headers)
    assert status == 200, (path, status, text)
    return json.loads(text)


def even(counts, ids):
    """The numbers of these nodes differ by at most one, and other nodes have none."""
    assert set(counts) <= set(ids), (counts, ids)
    all_ranges = [counts.get(i, 0) for i in ids]
    assert max(all_ranges) - min(all_ranges) <= 1, counts


def assert_balanced(n, ids, ranges=RANGES):
    """Asks a cluster of these nodes: every range has three live voters, and votes and leaders are balanced."""
    led = {}
    for store in STORES:
        votes, leads = {}, {}
        all_ranges = api_get(n, "/store/ranges", store_name=store)
        assert len(all_ranges) == (ranges if store == "inbox.store" else 1), (store, len(all_ranges))
        for r in all_ranges:
            assert r["liveVoters"] == r["voterCount"] == 3 and not r["clusterConfig"]["nextVoters"], r
            assert r.get("leader"), r  # there may be no leader during a transfer
            leads[r["leader"]] = leads.get(r["leader"], 0) + 1
            led[r["leader"]] = led.get(r["leader"], 0) + 1
            for v in r["clusterConfig"]["voters"]:
                votes[v] = votes.get(v, 0) + 1
        even(votes, ids)
        even(leads, ids)
    s = api_get(n, "/status")
    assert not [a for a in s["alarms"] if a["level"] == "critical"], s["alarms"]
    assert s["ranges"]["underReplicated"] == 0 and s["ranges"]["withoutQuorum"] == 0, s["ranges"]


def split_inbox(n):
    """Splits until there are so many ranges, near the middle of the load's rows. Gossip announces each split, so the
    next one is requested after the previous one is visible."""
    def attempt(count):
        all_ranges = api_get(n, "/store/ranges", store_name="inbox.store")
        if len(all_ranges) < count:
            assert any(admin_request(n, "PUT", "/store/range/split", store_name="inbox.store", range_id=r["id"])[0] == 200
                       for r in sorted(all_ranges, key=lambda r: -r["bytes"])), all_ranges

    def assert_split_visible(count):
        all_ranges = api_get(n, "/store/ranges", store_name="inbox.store")
        assert len(all_ranges) >= count, (len(all_ranges), count)

    for count in range(2, RANGES + 1):
        retry(lambda: attempt(count), SCALE_TIMEOUT)
        retry(lambda: assert_split_visible(count), SCALE_TIMEOUT)


class Load:
    """Persistent pairs at QoS 1 and 2 that reconnect to the next host when theirs fails. No message may be missing at
    the end."""

    def __init__(self, w, nodes, prefix):
        hosts = [x for n in nodes for x in ("--host", "127.0.0.1:%d" % n.port)]
        self.note = w.note
        self.run = {q: w.spawn(BENCH, "failover", "--json", "--qos", str(q), "--mqtt", "5", "--publishers", "16", "--rate", "150",
                               "--prefix", "%s%d" % (prefix, q), "--seconds", "900", "--drain", "60", *hosts) for q in (1, 2)}

    def end(self):
        for load in self.run.values():
            load.send_signal(signal.SIGINT)
        for q, load in self.run.items():
            out, _ = load.communicate(timeout=3 * DEADLINE)
            r = json.loads(out[out.index("{"):])
            assert r["ok"] and r["lost"] == 0 and r["sessions_lost"] == 0, r
            assert r["acknowledged"] > 0 and (q == 1 or r["duplicate"] == 0), r
            self.note("QoS %d: %d acknowledged, longest outage %.0f ms" % (q, r["acknowledged"], r["outage_max_ms"]))


def test_scale_to_five_and_back_under_load(w):
    nodes = w.cluster(5, prepare=with_api, started=3)
    id_of = [retry(lambda n=n: api_get(n, "/cluster")["local"]) for n in nodes[:3]]
    retry(lambda: assert_balanced(nodes[0], id_of, 1), SCALE_TIMEOUT)
    load = Load(w, nodes, "scale")
    begun = time.monotonic()

    def step(what, is_done):
        retry(is_done, SCALE_TIMEOUT)
        w.note("%s after %.1f s" % (what, time.monotonic() - begun))

    split_inbox(nodes[0])
    step("%d ranges, even over three nodes" % RANGES, lambda: assert_balanced(nodes[0], id_of))
    for n in nodes[3:]:
        n.start()
    id_of += [retry(lambda n=n: api_get(n, "/cluster")["local"]) for n in nodes[3:]]
    step("even over five nodes", lambda: assert_balanced(nodes[1], id_of))
    for i in (0, 4):  # one that created it and one that joined
        status, text = admin_request(nodes[1], "PUT", "/drain", node_id=id_of[i], remove="true")
        assert status == 200, (status, text)
    step("even over three again", lambda: assert_balanced(nodes[1], id_of[1:4]))
    retry(lambda: assert_equal([n.get("left") for n in api_get(nodes[1], "/drain")], [{"mark": "remove", "leaders": 0, "clients": 0, "replicas": 0}] * 2))
    for i in (0, 4):
        assert nodes[i].terminate(SCALE_TIMEOUT) == 0
    step("the two are stopped", lambda: assert_balanced(nodes[2], id_of[1:4]))
    load.end()


def test_lost_node_is_replaced_under_load(w):
    """As described in "A node is lost for good" of docs/OPERATE.md."""
    nodes = w.cluster(3, prepare=with_api)
    id_of = [retry(lambda n=n: api_get(n, "/cluster")["local"]) for n in nodes]
    retry(lambda: assert_balanced(nodes[0], id_of, 1), SCALE_TIMEOUT)
    load = Load(w, nodes, "lost")
    split_inbox(nodes[0])
    retry(lambda: assert_balanced(nodes[0], id_of), SCALE_TIMEOUT)
    lost, begun = id_of[2], time.monotonic()
    nodes[2].kill()
    shutil.rmtree(os.path.join(nodes[2].dir, "data"))
    nodes[2].start()
    id_of[2] = retry(lambda: api_get(nodes[2], "/cluster")["local"])
    assert id_of[2] != lost
    retry(lambda: assert_ok(admin_request(nodes[0], "PUT", "/drain", node_id=lost, remove="true")), SCALE_TIMEOUT)
    retry(lambda: assert_ok(admin_request(nodes[0], "DELETE", "/cluster", node_id=lost)), SCALE_TIMEOUT)
    retry(lambda: assert_balanced(nodes[0], id_of), SCALE_TIMEOUT)
    w.note("even again %.1f s after a node was killed" % (time.monotonic() - begun))
    load.end()


def assert_ok(answer):
    assert answer == (200, "OK"), answer
