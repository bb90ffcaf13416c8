"""bilrostctl: every command with real nodes, and its error messages.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import shutil
import socket
import subprocess
import threading

from api import ADMIN, OPERATE, READ, api_get, api_node, api_request, wait_detached, with_api
from case_runner import MissingTool, slow
from clusters import STORES, assert_voter_count, cluster_with_api, disable_balancer
from ctl import checked_output, ctl, ctl_path, run_ctl
from deadlines import DEADLINE
from mqtt import PUBLISH, Client
from paths import TOP
from ports import free_port
from ranges import ranges_of
from waiting import assert_equal, retry


def test_ctl_with_a_single_node(w):
    n, port = api_node(w)
    c = Client(n.port, 5)
    c.connect("victim")
    retry(lambda: checked_output(ctl(w, n, "ready")))

    def assert_healthy():  # a slow start raises an alarm, and the connection that probed the port counts until it is closed
        out = checked_output(ctl(w, n, "status"))
        assert out.startswith("one node alone, ready\n") and "no alarms" in out, out
        assert json.loads(checked_output(ctl(w, n, "--json", "status")))["clients"] == 1
    retry(assert_healthy)
    assert checked_output(ctl(w, n, "ready")) == "ready\n"
    assert "mqtt_connect_count_total" in checked_output(ctl(w, n, "metrics"))
    assert "which is alone" in checked_output(ctl(w, n, "cluster"))
    assert "dist.worker" in checked_output(ctl(w, n, "store")) and "session.dict" in checked_output(ctl(w, n, "service"))
    assert "ADDRESS" in checked_output(ctl(w, n, "store", "landscape", "inbox.store"))
    assert "GROUPS" in checked_output(ctl(w, n, "service", "landscape", "mqtt.broker"))
    assert "RANGE" in checked_output(ctl(w, n, "range", "inbox.store"))
    assert "clientId: victim" in checked_output(ctl(w, n, "session", "victim"))
    # subscriptions, messages
    assert checked_output(ctl(w, n, "-q", "1", "sub", "add", "victim", "a/+")) == "OK\n"
    assert checked_output(ctl(w, n, "sub", "add", "victim", "a/+")) == "EXISTS\n"
    out = checked_output(ctl(w, n, "sub", "victim"))
    assert out.splitlines()[1].split()[:2] == ["victim", "a/+"], out
    assert checked_output(ctl(w, n, "pub", "a/1", "hello")) == "OK\n"
    p = c.expect(PUBLISH)
    assert (p.topic, p.payload) == ("a/1", b"hello")
    assert checked_output(ctl(w, n, "pub", "a/1", "-", stdin="from stdin")) == "OK\n"
    assert c.message() == ("a/1", "from stdin")
    assert checked_output(ctl(w, n, "pub", "b", "x")) == "NO_MATCH\n"
    assert checked_output(ctl(w, n, "sub", "remove", "victim", "a/+")) == "OK\n"
    assert checked_output(ctl(w, n, "retain", "set", "r/1", "kept")) == "RETAINED\n"
    assert "r/1" in checked_output(ctl(w, n, "retain")) and "r/1" in checked_output(ctl(w, n, "retain", "r/+"))
    assert checked_output(ctl(w, n, "retain", "expire", "3600")) == "removed: 0\n"
    assert checked_output(ctl(w, n, "retain", "clear", "r/1")) == "CLEARED\n"
    assert checked_output(ctl(w, n, "retain")).count("\n") == 1
    # sessions
    k = Client(n.port, 5)
    k.connect("kept", clean=False, p=[(0x11, 600)])
    k.disconnect()
    wait_detached(port, "kept")
    assert "away" in checked_output(ctl(w, n, "session", "list", "kept"))
    out = checked_output(ctl(w, n, "session", "list"))
    assert [line.split()[0] for line in out.splitlines()] == ["CLIENT", "kept", "victim"], out
    assert "expirySeconds: 600" in checked_output(ctl(w, n, "session", "inbox", "kept"))
    assert checked_output(ctl(w, n, "session", "expire", "3600")) == "removed: 0\n"
    assert checked_output(ctl(w, n, "session", "delete", "kept")) == "OK\n"
    assert ctl(w, n, "session", "inbox", "kept") == (1, "", "bilrostctl: NO_INBOX: there is no such persistent session\n")
    # disconnects
    assert checked_output(ctl(w, n, "kill", "victim")) == "killed: 1\n"
    c.closed()
    assert ctl(w, n, "kill", "victim") == (1, "", "bilrostctl: NO_SESSION: no such client is connected\n")
    assert ctl(w, n, "session", "victim")[0] == 1
    assert ctl(w, n, "kill", "user", "joe")[0] == 1
    assert ctl(w, n, "kill", "all") == (64, "", "bilrostctl: kill all needs --yes\n")
    assert ctl(w, n, "kill", "all", "--yes") == (1, "", "bilrostctl: NO_SESSION: no such client is connected\n")
    # over TCP, with a token
    api = "http://127.0.0.1:%d" % port
    assert run_ctl(w, "-H", api, "cluster")[0] == 77
    assert run_ctl(w, "-H", api, "-t", READ, "kill", "x")[0] == 77
    assert run_ctl(w, "-H", api, "-t", ADMIN, "kill", "x")[0] == 1
    assert run_ctl(w, "-H", api, "cluster", env=dict(os.environ, BILROST_TOKEN=READ))[0] == 0


def run_on_terminal(w, n, answer, *argv):
    """Runs the command on a terminal and types this; returns exit code and output."""
    here, there = os.openpty()
    p = subprocess.Popen([ctl_path(w), "-H", "unix:" + os.path.join(n.dir, "api.sock"), *argv], stdin=there, stdout=subprocess.PIPE,
                         stderr=subprocess.STDOUT, text=True)
    os.close(there)
    os.write(here, answer.encode())
    out = p.communicate(timeout=2 * DEADLINE)[0]
    os.close(here)
    return p.returncode, out


def test_durations_of_commands_have_units(w):
    n = w.node()
    api = with_api(n)
    n.start().wait_ready()
    assert api_request(api, "POST", "/retain", OPERATE, b"x", tenant_id="default", topic="a", qos=1, client_type="t", expiry_seconds="1.5h")[0] == 200
    checked_output(ctl(w, n, "--yes", "retain", "expire", "30m"))
    assert 5000 < api_get(api, "/retain", tenant_id="default", topic_filter="a")["messages"][0]["expirySeconds"] <= 5400
    code, _, err = ctl(w, n, "--yes", "session", "expire", "30M")
    assert code != 0 and "or a time such as" in err, err


def test_ctl_rejects_empty_arguments(w):
    """bilrostctl drain $NODE, kill "$CLIENT": an empty value means neither this node nor all clients."""
    n, _ = api_node(w)
    c = Client(n.port, 5)
    c.connect("stays")
    alone = "this node is not part of a cluster"
    for command in ("drain", "undrain"):
        code, out, err = ctl(w, n, command)
        assert (code, out) == (64, "") and "without NODE, which is the node that answers, needs --yes" in err, err
        assert alone in ctl(w, n, command, "--yes")[2]
        code, out = run_on_terminal(w, n, "no\n", command)
        assert code == 64 and "Type yes to continue" in out and alone not in out, out
        code, out = run_on_terminal(w, n, "yes\n", command)
        assert code == 1 and alone in out, out
    for words in (("drain", ""), ("undrain", ""), ("drain", "remove", ""), ("kill", ""), ("kill", "user", ""), ("cluster", "forget", ""),
                  ("session", "delete", "")):
        code, out, err = ctl(w, n, *words, "--yes")
        assert (code, out) == (64, "") and "is empty: is a variable not set?" in err, (words, err)
    assert checked_output(ctl(w, n, "retain", "set", "t", "")) != ""  # an empty message is one
    c.nothing()


def test_passwd_reads_files_in_any_encoding(w):
    """For the password and for the file that it is written to."""
    n = w.node()
    path = n.file("pw", "")
    for i, raw in enumerate((b"secret\n", b"secret", b"secret\r\n", b"\xef\xbb\xbfsecret\r\n", "secret\r\n".encode("utf-16"), "secret".encode("utf-16"),
                             b"\xfe\xff" + "secret\n".encode("utf-16-be"))):
        subprocess.run([ctl_path(w), "passwd", path, "u%d" % i], input=raw, check=True, timeout=DEADLINE)
    n.edit('auth = "anonymous"', 'auth = "password"')
    with open(n.conf, "a") as f:
        f.write('auth: { password_file = "%s"; };\n' % path)
    n.start()
    for i in range(7):
        Client(n.port, 5).connect("c", user="u%d" % i, password="secret")
    with open(path, encoding="utf-8") as f:
        text = f.read()
    with open(path, "w", encoding="utf-16", newline="\r\n") as f:
        f.write("# caf\u00e9\n " + text)
    subprocess.run([ctl_path(w), "passwd", path, "u1"], input=b"other", check=True, timeout=DEADLINE)
    subprocess.run([ctl_path(w), "passwd", "-x", path, "u0"], check=True, timeout=DEADLINE)
    with open(path, encoding="utf-8", newline="") as f:
        lines = f.read().split("\n")
    assert lines[0] == "# caf\u00e9" and [x.split(":")[0] for x in lines[1:]] == ["u2", "u3", "u4", "u5", "u6", "u1", ""], lines


def test_ctl_lists_all_pages(w):
    n, _ = api_node(w)
    clients = []
    for i in range(30):
        c = Client(n.port, 4)
        c.connect("c-%02d" % i)
        assert c.subscribe(("t/%d" % i, 0), ("all", 1)) == [0, 1]
        clients.append(c)
    out = checked_output(ctl(w, n, "session", "list"))
    assert [line.split()[0] for line in out.splitlines()[1:]] == ["c-%02d" % i for i in range(30)], out
    assert len(checked_output(ctl(w, n, "--limit", "7", "session", "list")).splitlines()) == 8
    assert len(checked_output(ctl(w, n, "sub")).splitlines()) == 61
    pages = [json.loads(line) for line in checked_output(ctl(w, n, "--json", "--limit", "7", "session", "list")).splitlines()]
    assert [s["clientId"] for p in pages for s in p["sessions"]] == ["c-%02d" % i for i in range(7)]


def test_ctl_help_and_usage(w):
    assert run_ctl(w) [0] == 64
    assert run_ctl(w, "--help")[0] == 0 and "session list [PREFIX]" in run_ctl(w, "--help")[1]
    assert "dead member" in checked_output(run_ctl(w, "help", "cluster"))
    assert "dead member" in checked_output(run_ctl(w, "cluster", "--help"))
    assert run_ctl(w, "help", "nothing")[0] == 64
    code, out, err = run_ctl(w, "nothing")
    assert code == 64 and out == "" and err == 'bilrostctl: no command "nothing": bilrostctl --help lists them\n'
    assert run_ctl(w, "config")[0] == 64 and run_ctl(w, "session")[0] == 64 and run_ctl(w, "kill", "a", "b", "c")[0] == 64
    assert run_ctl(w, "--limit", "x", "sub")[0] == 64 and run_ctl(w, "--nothing", "status")[0] == 64
    assert "event loops" in checked_output(run_ctl(w, "config", "explain", "workers"))
    with open(os.path.join(TOP, "docs/man/bilrostctl.1")) as f:
        assert checked_output(run_ctl(w, "manual")) == f.read()
    assert run_ctl(w, "completion", "tcsh")[0] == 64


def test_ctl_bash_completion(w):
    if shutil.which("bash") is None:
        raise MissingTool("bash")
    script = checked_output(run_ctl(w, "completion", "bash"))

    def completed(*words):
        code = script + "\nCOMP_WORDS=(bilrostctl %s)\nCOMP_CWORD=%d\n_bilrostctl\nprintf '%%s\\n' \"${COMPREPLY[@]}\"\n" \
            % (" ".join("'%s'" % x for x in words), len(words))
        return subprocess.run(["bash", "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert completed("sess") == ["session"]
    assert completed("-H", "x", "cluster", "for") == ["forget"]
    assert set(completed("kill", "")) == {"user", "all"}
    assert "--json" in completed("--")


def test_ctl_explains_connection_errors(w):
    n, port = api_node(w)
    code, out, err = run_ctl(w, "-H", "unix:%s/nothing.sock" % n.dir, "status")
    assert code == 69 and out == "" and "is bilrostd running" in err and err.count("\n") == 1, err
    code, _, err = run_ctl(w, "-H", "http://127.0.0.1:%d" % free_port(), "status")
    assert code == 69 and "is bilrostd running" in err, err
    code, _, err = run_ctl(w, "-H", "nonsense", "status")
    assert code == 64 and "a target is" in err, err
    code, _, err = run_ctl(w, "-H", "unix:" + n.conf, "status")  # a file that is no socket
    assert code == 69 and "is bilrostd running" in err, err
    # another service: the MQTT port closes other protocols
    code, _, err = run_ctl(w, "-H", "http://127.0.0.1:%d" % n.port, "status")
    assert code == 76 and "another service" in err and err.count("\n") == 1, (code, err)
    # HTTPS to a port without TLS
    code, _, err = run_ctl(w, "-H", "https://127.0.0.1:%d" % port, "status")
    assert code in (69, 76) and err.count("\n") == 1, (code, err)
    # an older node does not know the path
    old = socket.socket()
    old.bind(("127.0.0.1", 0))
    old.listen(1)

    def answer():
        s, _ = old.accept()
        s.recv(65536)
        s.sendall(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 23\r\n\r\nno such path and method")
        s.close()
    t = threading.Thread(target=answer)
    t.start()
    code, _, err = run_ctl(w, "-H", "http://127.0.0.1:%d" % old.getsockname()[1], "sub")
    t.join()
    old.close()
    assert code == 76 and "older" in err, err
    # a killed node leaves its socket behind
    n.kill()
    code, _, err = ctl(w, n, "status")
    assert code == 69 and "is bilrostd running" in err, err


def test_ctl_verifies_tls_certificates(w):
    n = w.node()
    crt, key = n.certificate()
    port = with_api(n, 'enableSSL = true; sslConfig: { certFile = "%s"; keyFile = "%s"; };' % (crt, key))
    n.start()
    api = "https://127.0.0.1:%d" % port
    retry(lambda: assert_equal(run_ctl(w, "-H", api, "--ca", crt, "-t", READ, "status")[0], 0))
    code, _, err = run_ctl(w, "-H", api, "--ca", crt, "status")
    assert code == 77 and "a token is needed" in err, (code, err)
    code, out, err = run_ctl(w, "-H", api, "-t", READ, "status")  # the certificate is not trusted
    assert code == 76 and out == "" and err.count("\n") == 1 and "--ca FILE" in err, (code, err)
    code, _, err = run_ctl(w, "-H", "http" + api[5:], "-t", READ, "status")
    assert code in (69, 76) and err.count("\n") == 1, (code, err)


@slow("takes about 10 s")
def test_ctl_with_a_cluster(w):
    nodes, ports = cluster_with_api(w, 3)
    for p in ports:
        retry(lambda: assert_voter_count(p, 3))

    def assert_healthy():
        out = checked_output(ctl(w, nodes[0], "status"))
        assert ": 3 of 3 nodes are ready" in out and "0 under-replicated, 0 without quorum" in out, out
    retry(assert_healthy)
    members = json.loads(checked_output(ctl(w, nodes[0], "cluster", "--json")))["nodes"]
    rows = [re.split(" {2,}", line) for line in checked_output(ctl(w, nodes[1], "cluster")).splitlines()[3:]]
    assert [(row[0], row[3]) for row in rows] == [(m["id"], m["name"]) for m in members]
    assert "not protected" in checked_output(ctl(w, nodes[0], "cluster", "keyring"))
    # the beginning of an id identifies a node, as the status shows it
    brief = members[1]["id"][:8]

    def served():
        return checked_output(ctl(w, nodes[2], "service", "landscape", "mqtt.broker")).splitlines()[1:]
    retry(lambda: assert_equal([line.split()[0] for line in served()], [m["name"] for m in members]))
    assert checked_output(ctl(w, nodes[2], "drain", "list")) == "all nodes are in service\n"
    assert checked_output(ctl(w, nodes[2], "drain", brief)) == "OK\n"
    retry(lambda: assert_equal([x.split() for x in checked_output(ctl(w, nodes[0], "drain", "list")).splitlines()[1:]],
                               [[members[1]["name"], "drain", "yes", "0", "0", "4"]]))

    def drained():
        out = ctl(w, nodes[0], "status")[1]
        assert "out of service" in out and "-> after the maintenance: bilrostctl undrain " + members[1]["id"] in out, out
    retry(drained)
    assert checked_output(ctl(w, nodes[2], "undrain", brief)) == "OK\n"
    unknown = min({"abc", "abd", "abe", "abf"} - {m["id"][:3] for m in members})
    code, _, err = ctl(w, nodes[0], "drain", unknown)
    assert code == 1 and "nor its unique beginning" in err, err
    retry(lambda: assert_equal("no alarms" in ctl(w, nodes[0], "status")[1], True))
    assert ctl(w, nodes[0], "cluster", "keyring-add", "00" * 32) == (
        1, "", "bilrostctl: this cluster runs without keys: the first one needs a restart of all nodes\n")
    assert ctl(w, nodes[0], "cluster", "keyring-add", "xyz")[0] == 1
    disable_balancer(ports, "retain.store", "RangeLeaderBalancer")  # it would undo the transfer

    def retain_range():
        return json.loads(checked_output(ctl(w, nodes[0], "--json", "range", "retain.store")))[0]
    r = retain_range()
    assert len(checked_output(ctl(w, nodes[0], "range", "retain.store")).splitlines()) == 1 + len(ranges_of(nodes[0], "retain.store"))
    every = [line.split()[:2] for line in checked_output(ctl(w, nodes[1], "range")).splitlines()]
    assert every[0] == ["STORE", "RANGE"] and ["retain.store", r["id"]] in every and len(every) == 1 + len(ranges_of(nodes[1], *STORES)), every

    def transfer():
        follower = min({m["id"] for m in members} - {retain_range()["leader"]})
        assert checked_output(ctl(w, nodes[0], "range", "transfer", "retain.store", r["id"], follower)) == "OK\n"
        return follower
    other = retry(transfer)
    retry(lambda: assert_equal(retain_range()["leader"], other))
    code, _, err = ctl(w, nodes[0], "range", "config", "retain.store", r["id"], ",".join(m["id"] for m in members[:2]))
    assert code == 1 and "must be odd" in err, err
    assert ctl(w, nodes[0], "store", "recover", "retain.store", r["id"])[0] == 64
    assert checked_output(ctl(w, nodes[0], "service", "traffic-set", "session.dict", '{"acme":{"fast":3}}')) == "OK\n"
    retry(lambda: assert_equal("fast: 3" in checked_output(ctl(w, nodes[2], "service", "traffic", "session.dict")), True))
    assert ctl(w, nodes[0], "service", "traffic-set", "inbox.server", "{")[0] == 1
    assert ctl(w, nodes[0], "cluster", "forget", other) == (
        1, "", "bilrostctl: this member is alive: stop it first, or use drain remove\n")
    nodes[2].kill()
    code, out, _ = retry(lambda: critical(ctl(w, nodes[0], "status")))
    gone = json.loads(checked_output(ctl(w, nodes[0], "cluster", "--json")))
    dead = next(m["id"] for m in gone["nodes"] if m["state"] == "dead")
    assert [m["ready"] for m in gone["nodes"] if m["id"] == dead] == [False], gone
    assert "bilrostctl cluster forget " + dead in out, out
    assert checked_output(ctl(w, nodes[0], "cluster", "forget", dead)) == "OK\n"
    retry(lambda: assert_equal("is dead" in ctl(w, nodes[0], "status")[1], False))


def critical(answer):
    assert answer[0] == 1 and "is dead" in answer[1], answer
    return answer


def test_names_pass_through_commands_unchanged(w):
    n, _ = api_node(w)
    names = ["pump", "pump ", " pump", "pump\t", "a\nb", "a b", "%41 ", "\x1b[2J\x9b\u202e", "-x", "all", "list"]
    clients = {}
    for name in names:
        clients[name] = Client(n.port, 5)
        clients[name].connect(name, clean=False, p=[(0x11, 3600)])

    def listed(key, field, *argv):
        pages = checked_output(ctl(w, n, "--json", *argv)).splitlines()
        return sorted(row[field] for page in pages for row in json.loads(page)[key])

    for name in names:
        checked_output(ctl(w, n, "sub", "add", "--", name, name))
        checked_output(ctl(w, n, "pub", "--", name, "x"))
        assert clients[name].message() == (name, "x")
        checked_output(ctl(w, n, "retain", "set", "--", name, "x"))
        assert listed("messages", "topic", "retain", "--", name) == [name]
        for argv in (("session", "--", name), ("explain", "--", name, name), ("sub", "--", name)):
            assert checked_output(ctl(w, n, *argv)).replace("\n", "").isprintable(), argv
    assert '"pump "' in checked_output(ctl(w, n, "session", "list"))
    while names:
        name = names.pop()
        assert checked_output(ctl(w, n, "kill", "--", name)) == "killed: 1\n"
        clients[name].closed()
        retry(lambda: checked_output(ctl(w, n, "session", "delete", "--", name)))
        retry(lambda: assert_equal(listed("sessions", "clientId", "session", "list"), sorted(names)))
