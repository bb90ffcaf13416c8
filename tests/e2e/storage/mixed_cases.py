"""Each route of the API in a cluster with nodes of the previous release.  SPDX-License-Identifier: Apache-2.0"""
import re
import subprocess

from api import admin_request, api_get, with_api
from case_runner import slow
from clients import PERSISTENT, subscribed
from clusters import STORES, disable_balancer, wait_three_voters
from ctl import checked_output, ctl
from ranges import range_at, session_key
from releases import PREVIOUS, install, release, restart_with
from routes import BODY, endpoints, valid_headers
from waiting import assert_equal, retry

SLOW = slow("old releases")
REFUSAL = "this needs all nodes upgraded; an older version is on "
NEED_FORMAT_7 = {"PUT /role/networks"}


def mixed_cluster(w):
    """Two nodes of the previous release, which lead the ranges, and an upgraded one."""
    def prepare(n):
        install(n, release(PREVIOUS))
        n.api = with_api(n)
    nodes = w.cluster(3, prepare=prepare)
    wait_three_voters(nodes, STORES[:3])
    for store in STORES[:3]:
        disable_balancer([n.api for n in nodes], store, "RangeLeaderBalancer")
    restart_with(nodes[2], w.args.broker)
    retry(lambda: assert_equal(ctl(w, nodes[2], "status")[1].count(" ready "), 3))
    return nodes


def named_nodes(text):
    assert REFUSAL in text, text
    return sorted(re.findall(r"([0-9a-f]{8}) \(127\.0\.0\.1, 0\.3\.0[^,)]*(, down)?\)", text))


def assert_routes_answer_or_name_old_nodes(nodes):
    old = sorted((api_get(n.api, "/status")["id"][:8], "") for n in nodes[:2])
    inbox = range_at(nodes[2], "inbox.store", session_key("kept"))
    for method, path, _, _, headers in endpoints():
        who, head = method + " " + path, valid_headers(path, headers)
        subscribed(nodes[0], "kept/#", 1, "kept", **PERSISTENT).disconnect(wait=True)
        head.update({k: v for k, v in dict(range_id=inbox["id"], seconds="1", client_id="kept").items() if k in headers})
        if who == "PUT /drain":
            head["node_id"] = "f" * 8 + "-ffff-ffff-ffff-" + "f" * 12  # the node must stay in service for the other routes
        status, text = admin_request(nodes[2], method, path, body={**BODY, "PUT /session/inbox": b'{"a":{"qos":1}}'}.get(who), **head)
        if who in NEED_FORMAT_7:
            assert (status, named_nodes(text)) == (409, old), (who, status, text)
        elif who == "GET /backup/host" and status == 503:  # it asks one node, and an old one has no such files
            assert "runs an older version" in text, text
        else:
            assert status < 500 and "upgrade" not in text[:40], (who, status, text)


def test_mixed_cluster_with_the_previous_release(w):
    nodes = mixed_cluster(w)
    new = nodes[2]
    version, commit = re.fullmatch(r"bilrostd (\S+) \(commit (\S+)\)\n", subprocess.check_output([w.args.broker, "-V"], text=True)).groups()
    rows = [line.split()[-2:] for line in ctl(w, new, "status")[1].splitlines() if " ready " in line]
    assert [commit, version] in rows and sum(row[1].startswith("0.3.0") for row in rows) == 2, rows
    assert_routes_answer_or_name_old_nodes(nodes)

    last, change = api_get(nodes[0].api, "/status")["id"][:8], ("ban", "address", "192.0.2.0/24")
    checked_output(ctl(w, new, "--yes", "format", "release"))  # one of the routes has held it
    restart_with(nodes[1], w.args.broker)
    nodes[0].kill()
    retry(lambda: assert_equal(named_nodes(ctl(w, new, *change)[2]), [(last, ", down")]))
    install(nodes[0], w.args.broker)
    nodes[0].start()
    retry(lambda: checked_output(ctl(w, new, *change)))
