"""bilrostctl with answers that are not whole, and the alarm about backups.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
from types import SimpleNamespace as Answer

from api import ADMIN, OPERATE, api_get, api_node, api_request, with_api
from case_runner import slow
from connectors import command
from ctl import checked_output, ctl, run_ctl
from paths import TOP
from proxies import Relay, remote
from ranges import node_id
from waiting import assert_equal, retry

WITHOUT_REQUEST = {"store verify", "connector convert", "config check", "config show", "config explain", "enrol", "passwd", "help",
                   "completion", "manual", "user convert"}


def commands():
    with open(os.path.join(TOP, "src/other-programs/ctl/core/command.def")) as f:
        return [((name + " " + sub).strip(), args.split()) for name, sub, args in re.findall(r'^X\("(.*?)", "(.*?)", "(.*?)"', f.read(), re.M)]


def test_help_has_each_command_under_one_subject(w):
    text = checked_output(run_ctl(w, "help"))
    assert "\nBackups:\n  backup FILE" in text
    for name, args in commands():
        assert len(re.findall(r"^  %s(?:  |$)" % re.escape(" ".join([name, *args])), text, re.M)) == 1, name


@slow("tries every command with each wrong answer")
def test_no_command_succeeds_with_a_wrong_answer(w):
    n, _ = api_node(w, data=True)
    command(w, n, "backup", n.dir + "/good")
    command(w, n, "retain", "set", "t", "x")
    relay, of_node = Relay(w), {"req_id": "1", "Content-Type": "application/json"}
    special = {"retain copy": ["mqtt://127.0.0.1:%d" % n.port],
               "backup": [n.dir + "/new"], "restore": [n.dir + "/good"], "founding keep": ["0" * 16, n.dir], "queue rewind": ["q", "--to", "1h"],
               "import": [n.file("lines", '{"kind":"role","name":"r"}')], "user add": ["-s", "u"], "user passwd": ["-s", "u"],
               "user generate-all": [n.file("names", "u\n"), n.dir + "/passwords"]}
    for headers, body in (({"Content-Type": "text/html"}, b"<html>Sign in</html>"), (of_node, b"{}"), (of_node, b'{"nodes":[{"id":"')):
        for name, args in commands():
            if name in WITHOUT_REQUEST:
                continue
            # A service may really have no traffic rules.
            answer = Answer(status=200, headers={} if (name, body) == ("service traffic", b"{}") else headers, body=body)
            relay.handle, relay.count = lambda _: answer, 0
            words = special.get(name) or ["k=1" if "=" in a else "1" for a in args if a[0] != "["]
            # Without --json, some commands would end at their first request, for the names of nodes.
            code, out, err = remote(w, relay.url, "--yes", *["--json"] * (headers is of_node), *name.split(), *words, stdin="secret\n")
            assert (code, out) == (76, "") and err and relay.count > 0, (name, body, code, out, err)
    for headers, body in (({}, b"OK"), ({"req_id": "1", "Content-Length": "2"}, b"O"), ({"Bilrost-Length": "2"}, b"O"), ({"req_id": "1"}, b""),
                          ({"req_id": "1", "Transfer-Encoding": "chunked"}, b"2\r\nOK\r\n")):
        relay.handle = lambda _: Answer(status=200, headers={"Content-Type": "text/plain", **headers}, body=body)
        code, _, err = remote(w, relay.url, "drain", "n3")
        assert code == 76 and "may have taken effect" in err, (headers, err)
    assert not os.path.exists(n.dir + "/new")


def test_incomplete_backup_replaces_no_older_one(w):
    (n, port), directory = api_node(w, data=True), w.directory()
    command(w, n, "retain", "set", "t", "x")
    for key in "20", "10":
        retry(lambda: command(w, n, "range", "split", "retain.store", api_get(port, "/store/ranges", store_name="retain.store")[0]["id"], key))
    older = "bilrost-2999-01-01T00-00-00Z.zst"  # of a clock that was wrong
    command(w, n, "backup", os.path.join(directory, older))
    relay = Relay(w, port)

    def without_range(store, index):
        def handle(request):
            answer = relay.forward(request)
            if request.method == "POST" and answer.status == 200:
                description = json.loads(answer.body)
                description["ranges"].remove([r for r in description["ranges"] if r["store"] == store][index])
                answer.body = json.dumps(description).encode()
                answer.headers["Bilrost-Length"] = len(answer.body)
            return answer
        return handle, "lacks ranges of " + store

    def without_rows(request):
        answer = relay.forward(request)
        answer.body = b"" if request.method == "GET" else answer.body
        return answer

    def without_rows_and_length(request):
        answer = without_rows(request)
        if not answer.body:
            del answer.headers["Bilrost-Length"]
        return answer
    for relay.handle, why in (*(without_range("retain.store", i) for i in range(3)), without_range("accounts.store", 0),
                              (without_rows, "cut off"), (without_rows_and_length, "cut off")):
        code, out, err = remote(w, relay.url, "backup", directory, "1")
        assert (code, out, os.listdir(directory)) == (76, "", [older]) and why in err, err
    saved = command(w, n, "backup", directory, "1").split()[3].rstrip(":")
    assert os.listdir(directory) == [os.path.basename(saved)]


def test_second_backup_leaves_the_file_of_a_running_one_alone(w):
    n, port = api_node(w, data=True)
    relay, path, second = Relay(w, port), n.dir + "/backup", []

    def start_second_before_the_check(request):
        answer = relay.forward(request)
        if request.method == "DELETE":
            second.append(ctl(w, n, "backup", path))
        return answer
    relay.handle = start_second_before_the_check
    checked_output(remote(w, relay.url, "backup", path))
    assert second[0][0] == 1 and "another backup writes" in second[0][2]
    command(w, n, "--yes", "restore", path)


@slow("takes about 12 s, with much processor time")
def test_failed_or_overdue_timed_backup_raises_an_alarm(w):
    single = api_node(w, data=True)[0]
    for n, watcher in w.cluster(2, prepare=with_api), (single, single):
        def wait_alarm(word):
            def shown():
                alarms = [a["what"] for a in json.loads(command(w, watcher, "--json", "status"))["alarms"] if "backup" in a["what"]]
                return re.findall("failed|overdue", str(alarms)), re.findall(r"^bilrost_backup_(\w+) 1$", command(w, watcher, "metrics"), re.M)
            retry(lambda: assert_equal(shown(), (word.split(), word.split())))
        assert ctl(w, n, "backup", n.dir + "/missing/by-hand")[0] == 1
        wait_alarm("")
        assert ctl(w, n, "--every", "1d", "backup", n.dir + "/unmounted", "7")[0] != 0
        if n is single:
            assert n.terminate() == 0
            command(w, n, "store", "verify", n.dir + "/data")
            n.start().wait_ready()
        wait_alarm("failed")
        command(w, n, "backup", w.directory(), "7")
        wait_alarm("")
        command(w, n, "--every", "1s", "backup", w.directory())
        wait_alarm("overdue")
        command(w, n, "alarms", "forget-backups")
        wait_alarm("")


def test_any_node_hands_the_files_of_a_host_to_an_admin(w):
    def prepare(n):
        n.api = with_api(n)
        n.edit("clusterConfig : {", 'host_files = "%s/files.age"; clusterConfig : {' % n.dir)

    asked, host = w.cluster(2, prepare=prepare)
    path = "/backup/host?node_id=" + node_id(host)
    assert api_request(asked.api, "GET", path, token=ADMIN)[0] == 404

    host.file("files.age", "encrypted\n")
    assert api_request(asked.api, "GET", path, token=ADMIN) == (200, "encrypted\n")
    assert api_request(asked.api, "GET", path, token=OPERATE)[0] == 403
