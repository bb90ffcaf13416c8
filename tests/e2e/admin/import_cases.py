"""A file describes a cluster.  SPDX-License-Identifier: Apache-2.0"""
import http.client
import json
import random
import re
import select
import socket
import socketserver
import subprocess
import threading
import time

from accounts import account_cluster, assert_disconnected, login
from api import ADMIN, api_node
from case_runner import slow
from clients import PERSISTENT, answers_ping, connected, publish_acked, subscribed
from connectors import command, queue_info
from ctl import ctl, ctl_path, run_ctl
from paths import TOP
from releases import old_cluster
from waiting import assert_equal, retry


def manual_example():
    with open(TOP + "/docs/BACKUP.md") as f:
        return re.search(r"(    # .*\n)(    .*\n)+", f.read().split("## Export and import")[1])[0]


def text_of(*lines):
    return "".join(json.dumps(line) + "\n" for line in lines)


def changes(w, n, text, *options):
    code, out, err = ctl(w, n, "import", "--json", *options, n.file("definitions", text))
    assert code == 0 and all("stay stored" in line for line in err.splitlines()), err
    told = json.loads(out)
    assert told["changed"] == bool(told["changes"])
    return {(c["action"], c["kind"], c.get("name")): c["keys"] for c in told["changes"]}


def queue(name, **keys):
    return {"kind": "queue", "name": name, "definition": {"filter": name + "/#", **keys}}


def test_import_of_every_kind_is_declarative(w):
    n, = account_cluster(w, 1)
    n.file("ann.txt", "secret\r\n")
    text = manual_example() + text_of({"kind": "ban", "type": "address", "name": "FD00:0::1", "endsAt": int(time.time() + 9000) * 1000})
    planned = changes(w, n, text, "--dry-run")
    assert command(w, n, "export") == "" and len({kind for _, kind, _ in planned}) == 10
    assert_equal(changes(w, n, text), planned)
    ann, exported = retry(lambda: login(n, "ann", "secret")), command(w, n, "export")
    assert changes(w, n, text, "--prune") == changes(w, n, exported, "--prune") == {} and answers_ping(ann)
    assert_equal(command(w, n, "export"), exported)

    n.file("ann.txt", "other")
    changed = changes(w, n, text.replace(', "attempts": 5', "").replace('"maxBytes": "10GiB"', ""))
    assert_equal(changed, {("change", "user", "ann"): {"password": ["***", "***"]}, ("change", "queue", "jobs"): {"attempts": [5, None]},
                           ("change", "connector", "hook"): {"maxBytes": [10 << 30, None]}})
    assert_disconnected(ann)
    assert "maxBytes" not in queue_info(n, "connector.hook")["definition"]

    other, = account_cluster(w, 1)
    changes(w, other, "".join(reversed(exported.splitlines(True))))
    assert_equal(*(re.sub(r'"endsAt":\d+', "", x) for x in (command(w, other, "export"), exported)))
    renamed = text
    for old, new in ("acme", "b"), ("device", "d"), ('"ann"', '"u"'), ("jobs", "j"), ("hook", "h"), ("stolen", "s"), ("inbox.", "retain."):
        renamed = renamed.replace(old, new)
    assert len({kind for action, kind, _ in changes(w, n, renamed, "--prune") if action == "remove"}) == 8
    assert changes(w, n, renamed, "--prune") == {}


def test_import_prunes_with_care(w):
    n, _ = api_node(w)
    role, user = {"kind": "role", "name": "r", "rules": ["deny a"]}, {"kind": "user", "name": "u", "roles": ["r"]}
    stays = queue("stays", attempts=2, deadLetterTopic="failed")
    text = text_of(role, user, stays, queue("full"), queue("empty"), queue("dead", filter="$dead/#", maxBytes="1MiB"))
    changes(w, n, text)
    assert changes(w, n, text) == {}
    publish_acked(connected(n), "full/1", "x")
    before = command(w, n, "export")
    for line, wanted, why in (stays, 1, "full has 1 stored messages: removing it needs --drop-messages"), ({**role, "name": "s"}, 65, "still in use"):
        code, out, err = ctl(w, n, "import", "--prune", "-", stdin=text_of(line))
        assert (code, out) == (wanted, "") and why in err and command(w, n, "export") == before, err
    code, _, err = ctl(w, n, "import", "-", stdin=text_of(queue("full", maxBytes=1, whenFull="drop")))
    assert code == 1 and "a lower maxBytes needs --drop-messages" in err, err
    assert changes(w, n, "# nothing\n", "--prune") == changes(w, n, text_of(stays)) == {}
    assert_equal(set(changes(w, n, text_of(stays), "--prune", "--drop-messages")), {("remove", "queue", "full"), ("remove", "queue", "empty")})


def test_import_with_an_invalid_definition_changes_nothing(w):
    n, = account_cluster(w, 1)
    hook = {"kind": "connector", "name": "c", "definition": {"kind": "http", "url": "http://127.0.0.1:1/", "filter": "a"}}
    for bad, named in ((queue("q", maxByte=1), "maxBytes?"), ({**queue("q"), "tenant": "none"}, "none"), (queue("connector.c"), "connector"),
                       ({**hook, "queue": {"attempts": 1}}, "attempts"), ({**hook, "definition": {"kind": "ftp"}}, "kind"),
                       ({"kind": "ban", "type": "address", "name": "host"}, "IP address"),
                       ({"kind": "tenant", "name": "other", "settings": {"loginName": "new"}}, "tenant of line 1"),
                       ({"kind": "user", "name": "u", "passwordFile": "/nonexistent"}, "/nonexistent"),
                       ({"kind": "user", "name": "u", "tenant": "new", "rules": ["red a"]}, "red"),
                       ({"kind": "traffic", "service": "session.dict", "prefix": "", "groups": {"g": -1}}, "weights"),
                       ({"kind": "balancer", "store": "inbox.store", "name": "ReplicaCntBalancer", "rules": {"votersPerRange": 2}}, "odd")):
        code, out, err = ctl(w, n, "import", "-", stdin='{"kind": "tenant", // a {\n"name": "new"}\n' + text_of(bad))
        assert (code, out) == (65, "") and named in err and "line 3: " in err, (bad, err)
    assert command(w, n, "export") == ""


def test_import_warns_of_lines_without_effect(w):
    n, _ = api_node(w)
    ban = {"kind": "ban", "type": "client", "name": "c"}
    code, _, err = ctl(w, n, "import", "-", stdin=text_of({"kind": "user", "name": "u", "roles": ["no-secrte"]}, {**ban, "tenant": "acne"},
                                                          {**ban, "endsAt": int(time.time()) + 3600}))
    assert code == 0 and all(text in err for text in ("no role no-secrte", "no tenant acne", "milliseconds")), err


def test_import_leaves_a_connected_subscriber_alone(w):
    n, _ = api_node(w)
    c = subscribed(n, "t", 1, "there", **PERSISTENT)
    assert changes(w, n, command(w, n, "export")) == {} and answers_ping(c)


@slow("takes about 4 s, with much processor time")
def test_interrupted_import_is_repeated(w):
    """Also more queues than one answer of the API has."""
    n, n.api = api_node(w)
    names = ["q"] + ["q%d" % i for i in range(1100)]
    text = text_of(*(queue(name) for name in random.Random(1).sample(names, len(names))))
    with subprocess.Popen([ctl_path(w), "-H", "unix:%s/api.sock" % n.dir, "import", n.file("first", text)], stdout=subprocess.DEVNULL) as first:
        retry(lambda: queue_info(n, "q1"))
        first.kill()
    changes(w, n, text)
    assert_equal([json.loads(line)["name"] for line in command(w, n, "export", "definitions").splitlines()], sorted(names))


def test_import_keeps_its_connections(w):
    """From another host, a connection for each request would use up the ports."""
    n, n.api = api_node(w)
    accepted = []

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            accepted.append(self)
            with socket.socket(socket.AF_UNIX) as node:
                node.connect(n.dir + "/api.sock")
                peer = {node: self.request, self.request: node}
                while data := (source := select.select(list(peer), [], [])[0][0]).recv(1 << 16):
                    peer[source].sendall(data)

    class Server(socketserver.ThreadingUnixStreamServer):
        request_queue_size = 128

    users = n.file("users", text_of(*({"kind": "user", "name": "device%d" % i} for i in range(600))))
    with Server(n.dir + "/relay.sock", Relay) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            code, _, err = run_ctl(w, "-H", "unix:%s/relay.sock" % n.dir, "import", users)
        finally:
            relay.shutdown()
    assert code == 0, err
    assert command(w, n, "export", "user").count('"device') == 600
    assert len(accepted) < 150, len(accepted)


def test_repeated_put_imports_no_change(w):
    n, = account_cluster(w, 1)

    def put(target, body):
        api = http.client.HTTPConnection("127.0.0.1", n.api)
        api.request("PUT", target + "&tenant_id=default", body, {"Authorization": "Bearer " + ADMIN})
        answer = api.getresponse()
        return answer.status, answer.getheader("Bilrost-Unchanged")
    requests = (("/user?user_id=u&create=if-missing", '{"newPassword": "same"}'), ("/role?role_id=r", "read a"), ("/ban?kind=user&name=b", ""),
                ("/tenant?create=if-missing", '{"maxMemory": "1GiB"}'), ("/queue/named?name=q&create=if-missing", '{"filter": "a"}'),
                ("/connector?name=c&create=if-missing", '{"kind": "http", "url": "http://127.0.0.1:1/", "filter": "a"}'),
                ("/store/balancer/rules?store_name=inbox.store&balancer_factory_class=ReplicaCntBalancer", '{"maxMoves": 2}'))
    assert_equal({put(*r) for r in requests}, {(200, None)})
    c = retry(lambda: login(n, "u", "same"))
    assert_equal([put(*r) for r in requests], [(200, "1")] * len(requests))
    assert answers_ping(c) and put(requests[0][0], '{"newPassword": "other"}') == (200, None)
    assert_disconnected(c)


@slow("an old release")
def test_import_works_with_the_last_release(w):
    n = old_cluster(w)[0][0]
    n.file("ann.txt", "secret")
    assert changes(w, n, manual_example())
    retry(lambda: assert_equal(changes(w, n, manual_example()), {}))
    code, out, err = ctl(w, n, "export")
    assert code == 0 and '"hook"' in out and '"jobs"' in out, (code, out, err)
