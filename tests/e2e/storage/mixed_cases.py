"""Each route of the API in a cluster with nodes of a released version.  SPDX-License-Identifier: Apache-2.0"""
import re
import subprocess

from api import admin_request, api_get, with_api
from case_runner import slow
from clients import PERSISTENT, subscribed
from clusters import STORES, disable_balancer, wait_three_voters
from ctl import checked_output, ctl
from ranges import range_at, session_key
from releases import FIRST, SECOND, THIRD, install, release, restart_with
from routes import BODY, endpoints, valid_headers
from waiting import assert_equal, retry

SLOW = slow("old releases")
REFUSAL = "this needs all nodes upgraded; an older version is on "
NEED_PROTOCOL_8 = {"PUT /role/networks"}
NEED_PROTOCOL_5 = {"PUT /tenant", "DELETE /tenant", "GET /rebalance", "POST /rebalance", "GET /session/absent",
                   "GET /queue/named", "PUT /queue/named", "DELETE /queue/named", "POST /queue/rewind", "GET /connectors",
                   "GET /connector", "PUT /connector", "DELETE /connector", "POST /connector/test", "POST /connector/preview",
                   "POST /queue/retry", "POST /queue/skip", "DELETE /session/user"}
NEED_PROTOCOL_4 = {"DELETE /queue"}
NEED_PROTOCOL_3 = {"GET /users", "GET /user", "PUT /user", "PUT /user/rules", "DELETE /user", "GET /roles", "GET /role", "PUT /role",
                   "DELETE /role", "GET /bans", "PUT /ban", "DELETE /ban", "POST /backup", "GET /backup", "PUT /backup",
                   "DELETE /backup", "POST /restore"}


def mixed_cluster(w, commit):
    """Two nodes of this release, which lead the ranges, and an upgraded one."""
    def prepare(n):
        install(n, release(commit))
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
    return sorted(re.findall(r"([0-9a-f]{8}) \(127\.0\.0\.1, 0\.1\.0(, down)?\)", text))


def assert_routes_answer_or_name_old_nodes(nodes, refused):
    old = sorted((api_get(n.api, "/status")["id"][:8], "") for n in nodes[:2])
    inbox = range_at(nodes[2], "inbox.store", session_key("kept"))
    for method, path, _, _, headers in endpoints():
        who, head = method + " " + path, valid_headers(path, headers)
        subscribed(nodes[0], "kept/#", 1, "kept", **PERSISTENT).disconnect(wait=True)
        head.update({k: v for k, v in dict(range_id=inbox["id"], seconds="1", client_id="kept").items() if k in headers})
        if who == "PUT /drain":
            head["node_id"] = "f" * 8 + "-ffff-ffff-ffff-" + "f" * 12  # the node must stay in service for the other routes
        status, text = admin_request(nodes[2], method, path, body={**BODY, "PUT /session/inbox": b'{"a":{"qos":1}}'}.get(who), **head)
        if who in refused | NEED_PROTOCOL_8:
            assert (status, named_nodes(text)) == (409, old), (who, status, text)
        else:
            assert status < 500 and "upgrade" not in text[:40], (who, status, text)


def test_mixed_cluster_with_the_first_release(w):
    nodes = mixed_cluster(w, FIRST)
    new = nodes[2]
    assert_routes_answer_or_name_old_nodes(nodes, NEED_PROTOCOL_3 | NEED_PROTOCOL_4 | NEED_PROTOCOL_5)
    for argv, stdin in (("user", "add", "ann"), "secret\n"), (("import", "-"), '{"kind":"user","name":"ann"}\n'), (("export",), ""):
        code, _, errors = ctl(w, new, *argv, stdin=stdin)
        assert code == 1 and len(named_nodes(errors)) == 2, (argv, code, errors)
    for n in nodes[:2]:
        restart_with(n, w.args.broker)
    retry(lambda: checked_output(ctl(w, new, "user", "add", "ann", stdin="secret\n")))


def test_mixed_cluster_with_the_second_release(w):
    assert_routes_answer_or_name_old_nodes(mixed_cluster(w, SECOND), NEED_PROTOCOL_4 | NEED_PROTOCOL_5)


def test_mixed_cluster_with_the_third_release(w):
    nodes = mixed_cluster(w, THIRD)
    new = nodes[2]
    version, commit = re.fullmatch(r"bilrostd (\S+) \(commit (\S+)\)\n", subprocess.check_output([w.args.broker, "-V"], text=True)).groups()
    rows = [line.split()[-2:] for line in ctl(w, new, "status")[1].splitlines() if " ready " in line]
    assert_equal(sorted(rows), [["-", "0.1.0"], ["-", "0.1.0"], [commit, version]])
    assert_routes_answer_or_name_old_nodes(nodes, NEED_PROTOCOL_5)

    last = api_get(nodes[0].api, "/status")["id"][:8]
    restart_with(nodes[1], w.args.broker)
    nodes[0].kill()
    retry(lambda: assert_equal(named_nodes(ctl(w, new, "tenant", "add", "acme")[2]), [(last, ", down")]))
    install(nodes[0], w.args.broker)
    nodes[0].start()
    retry(lambda: checked_output(ctl(w, new, "tenant", "add", "acme")))
