"""Parameters in the query, and commands through proxies.  SPDX-License-Identifier: Apache-2.0"""
import os
import select

from api import ADMIN, api_get, api_node, api_request, with_api
from case_runner import slow
from clients import answers_ping, connected, subscribed
from ctl import checked_output, ctl, ctl_path
from deadlines import DEADLINE
from logs import wait_logged
from mqtt import DISCONNECT
from proxies import Relay, proxy, remote
from queues import drain_noise, queue_noise
from releases import FIRST, SECOND, THIRD, WITHOUT_HEALTH, ctl_of, old_cluster, release
from waiting import assert_equal, retry

ODD = " a+b&client_id=c %41#ü? "


def drained(port):
    return [x["node"] for x in api_get(port, "/drain")]


def test_parameters_are_read_from_the_query(w):
    n, port = api_node(w)
    target, other, kill = subscribed(n, "a/+", 1, "a b"), connected(n, "other"), "/kill?tenant_id=default&client_type=test"
    assert api_request(port, "POST", "/pub?topic=a%2F1&qos=1&client_type=t&client_meta_k=%C3%BC", ADMIN, b"x", tenant_id="default") == (200, "OK")
    assert target.recv().user() == {"k": "ü"}
    assert api_get(port, "/subs?tenant_id=default&topic_filter=a/%2B&_=17")["subscriptions"][0]["clientId"] == "a b"
    for query, headers, why in (("&clientid=other", {}, "did you mean client_id"), ("&id=other", {}, "no parameter id"),
                                ("&client_id=", {}, "is empty"), ("&client_id", {}, "is empty"), ("&client_id=other%00", {}, "%00"),
                                ("&client_id=%", {}, "hexadecimal"), ("&client_id=other&client_id=x", {}, "twice"),
                                ("&client_id=other", {"client_id": "x"}, "twice"), ("&client_meta_a=1" * 300, {}, "at most 256"),
                                ("", {"Bilrost-Parameters": 3}, "missing")):
        status, text = api_request(port, "DELETE", kill + query, ADMIN, **headers)
        assert status == 400 and why in text, (query, text)
    assert api_request(port, "DELETE", kill, ADMIN, b"x=1&client_id=other")[0] == 400
    assert api_request(port, "GET", "/status?Authorization=Bearer+" + ADMIN)[0] == 401
    assert api_request(port, "GET", "/readyz?verbose&limit=%")[0] == 200
    assert api_request(port, "POST", "/pub", ADMIN, b"x", tenant_id="default", topic="t", qos=0, client_type="t", client_meta_k="x" * 70000)[0] == 400
    assert api_request(port, "DELETE", kill + "&client_id=a+b", ADMIN, client_id="a b") == (200, '{"killed":1}')
    assert target.expect(DISCONNECT) and answers_ping(other)


def assert_commands_work(w, n, url, *options):
    """Ends with a dead node."""
    def run(*words):
        return checked_output(remote(w, url, *options, *words))
    target, other, path = connected(n, ODD), connected(n, ODD.strip()), os.path.join(n.dir, "backup")
    run("kill", ODD)
    assert target.expect(DISCONNECT) and answers_ping(other) and "ready" in run("status")
    count = queue_noise(n, "away", 2)
    run("backup", path)
    run("session", "delete", "away")
    run("--yes", "restore", path)
    drain_noise(n, "away", count)
    trace = w.spawn(ctl_path(w), "-H", url, "-t", ADMIN, *options, "--for", "1h", "trace", "client", ODD.strip())
    for _ in range(12):  # fewer lines than a buffer of nginx holds
        if answers_ping(other) and select.select([trace.stdout], [], [], 0.5)[0]:
            break
    assert select.select([trace.stdout], [], [], DEADLINE)[0] and "PING" in trace.stdout.readline()
    n.kill()
    assert trace.wait(DEADLINE) == 76 and "cut off" in trace.stdout.read()
    code, out, err = remote(w, url, *options, "status")
    assert (code, out) == (69, "") and "no answer from a node" in err, err


def test_commands_work_through_proxies_with_their_defaults(w):
    for program in "nginx", "haproxy":
        n, port = api_node(w, data=True)
        with proxy(program, port) as url:
            assert_commands_work(w, n, url)


@slow("takes about 9 s, with much processor time")
def test_commands_work_through_the_proxies_of_the_manual(w):
    for program in "nginx", "haproxy":
        n, port = api_node(w, data=True)
        with proxy(program, port, certificate := n.certificate()) as url:
            assert remote(w, url, "ready")[0] == 76
            assert_commands_work(w, n, url, "--ca", certificate[0])
        wait_logged(n, "by admin at 127.0.0.1 for 127.0.0.1: 200")


def test_lost_parameter_never_redirects_a_drain(w):
    ports = []
    w.cluster(2, prepare=lambda n: ports.append(with_api(n)))
    second, relay = api_get(ports[1], "/status")["id"], Relay(w, ports[0])
    for has_query, has_underscores in (True, False), (False, True), (False, False):
        def lose(request):
            request.path = request.path if has_query else request.path.partition("?")[0]
            request.headers = {k: v for k, v in request.headers.items() if has_underscores or "_" not in k}
            return relay.forward(request)
        relay.handle = lose
        works = has_query or has_underscores
        assert remote(w, relay.url, "drain", second)[0] == (0 if works else 76)
        retry(lambda: assert_equal(drained(ports[0]), [second] * works))
        assert api_request(ports[0], "DELETE", "/drain", ADMIN, node_id=second)[0] == 200
        retry(lambda: assert_equal(drained(ports[0]), []))


@slow("old releases")
def test_nodes_before_the_previous_release_get_no_command_with_parameters(w):
    for commit in FIRST, SECOND, THIRD, WITHOUT_HEALTH:
        nodes, ports = old_cluster(w, commit=commit)
        code, _, err = ctl(w, nodes[0], "drain", api_get(ports[2], "/status")["id"])
        assert code == 76 and "nothing was done" in err and drained(ports[0]) == [], (commit, err)
        for n in nodes:
            n.kill()


@slow("old releases")
def test_old_and_new_bilrostctl_work_with_the_other_nodes(w):
    old = release(WITHOUT_HEALTH)
    for n, program in (old_cluster(w)[0][0], w.args.broker), (w.cluster(2, prepare=with_api)[0], old):
        def run(*words):
            return checked_output(ctl_of(program, n, "--yes", *words))
        target, count = connected(n, ODD), queue_noise(n, "away", 1)
        checked_output(ctl(w, n, "user", "add", "ann", stdin="secret\n"))
        for line in ("tenant add acme", "user tenant ann acme", "user roles ann ", "-T acme connector add c http url=http://127.0.0.1:1/ filter=a",
                     "connector set c batch=2", "connector show c", "connector", "connector remove c", "queue add q b", "queue info q",
                     "retain set t x", "backup %s/backup" % n.dir, "queue show away", "queue purge away", "status", "alarms", "top", "ready",
                     "metrics", "cluster", "cluster keyring", "cluster ca", "service", "store", "range", "balancer inbox.store", "balancer log",
                     "drain list", "session list", "session inbox away", "session absent 1d", "queue", "drops", "drops acknowledge", "sub",
                     "explain away t", "--for 1 trace topic t", "retain", "founding", "user", "role", "tenant", "tenant show acme", "ban"):
            run(*line.split(" "))
        run("kill", ODD)
        assert target.expect(DISCONNECT)
        code, exported, err = ctl_of(program, n, "export")
        assert code == 0, err
        run("import", n.file("export", exported))
        run("restore", n.dir + "/backup")
        drain_noise(n, "away", count)
