"""A command does what its words say: tenants, names, secrets and sizes.  SPDX-License-Identifier: Apache-2.0"""
import base64
import functools
import http.client
import json
import os
import resource
import select
import socket
import stat
import subprocess
import time

from api import ADMIN, READ, admin_request, api_node, api_request
from case_runner import slow
from clients import connected
from connectors import command, queue_node
from console_page import Page, console, operator
from ctl import checked_output, ctl, ctl_path, run_ctl
from deadlines import DEADLINE
from logs import log_of
from proxies import remote
from waiting import assert_equal, retry

SECRET = "Zq7secret"
RETAINED = {"kind": "retained", "topic": "a", "payload": "x"}
ARGON2 = "$argon2id$v=19$m=%d,t=%d,p=1$" + "A" * 22 + "$" + "A" * 43


def import_of(w, n, lines, *options):
    return ctl(w, n, "import", "-", *options, stdin="".join(json.dumps(line) + "\n" for line in lines))


def tenants_of_users(w, n):
    return {u["name"]: u.get("tenant") for u in json.loads(command(w, n, "--json", "user"))["accounts"]}


def user(name, **more):
    return {"kind": "user", "name": name, **more}


def warning_of(answer):
    code, _, err = answer
    assert code == 0, answer
    return err


# ---- tenants and names

def test_users_of_an_import_belong_to_its_tenant(w):
    n = queue_node(w)
    checked_output(import_of(w, n, [{"kind": "tenant", "name": "acme"}, user("ours")]))
    checked_output(import_of(w, n, [user("theirs"), user("guest", tenant=None), user("gone"), RETAINED], "--tenant", "acme"))
    assert_equal(tenants_of_users(w, n), {"ours": None, "theirs": "acme", "guest": None, "gone": "acme"})

    code, _, err = import_of(w, n, [user("ours", disabled=True)], "--tenant", "acme")
    assert code == 65 and "exists outside the tenant" in err, err
    assert "--prune keeps 2 definitions" in warning_of(import_of(w, n, [user("theirs")], "--tenant", "acme", "--prune"))
    wanted = {"ours": None, "theirs": "acme", "guest": None}
    assert_equal(tenants_of_users(w, n), wanted)

    # An export has all users, and the messages of one tenant. That of an older version has no "tenant": null.
    exported = command(w, n, "--tenant", "acme", "export")
    for text, warning in (exported, ""), (exported.replace(',"tenant":null', ""), "does not apply to users"):
        other = queue_node(w)
        err = warning_of(ctl(w, other, "--tenant", "acme", "import", "-", stdin=text))
        assert warning in err and bool(err) == bool(warning), err
        assert_equal(tenants_of_users(w, other), wanted)


def test_converters_take_the_tenant(w):
    n = w.node()
    users, bridges = n.file("users", "ann:" + ARGON2 % (19456, 2)), n.file("m.conf", "connection c\naddress a\ntopic t\nnew_option 1\n")
    assert '"tenant":"acme"' in run_ctl(w, "user", "convert", users, "--tenant", "acme")[1]
    assert run_ctl(w, "user", "convert", users, "tenant=other", "--tenant", "acme")[:2] == (64, "")
    script = checked_output(run_ctl(w, "connector", "convert", bridges, "--tenant", "acme"))
    assert "bilrostctl --tenant 'acme' connector add c " in script and "# new_option: not converted" in script, script


def test_names_without_effect_are_reported(w):
    n = queue_node(w)
    command(w, n, "role", "set", "device", "write up/#")
    checked_output(ctl(w, n, "user", "add", "pump", stdin="pw\n"))
    for words, warning in ((("user", "roles", "pump", "device,gerät"), "there is no role gerät"),
                           (("user", "operator", "pump", "admin"), "each device with its password can sign in"),
                           (("queue", "add", "jobs", "a", "user=wroker"), "has a user wroker"),
                           (("connector", "add", "c", "http", "url=http://127.0.0.1:1/", "filter=a", "localUser=exprot", "localPasswordFile=p"),
                            "has a user exprot"),
                           (("role", "remove", "device"), "users such as pump still have this role"),
                           (("--tenant", "acne", "ban", "client", "c"), "there is no tenant acne"),
                           (("--tenant", "acne", "session", "list"), "there is no tenant acne"),
                           (("--tenant", "acne", "user"), "user ignores --tenant"),
                           (("--tenant", "acne", "export", "user"), "definitions of all tenants")):
        err = warning_of(ctl(w, n, *words))
        assert err.count("\n") == 1 and err.startswith("bilrostctl: warning: ") and warning in err, (words, err)
    assert "can sign in" in warning_of(import_of(w, n, [user("valve", rules=["write a"], operator="read")]))
    assert "can sign in" in warning_of(import_of(w, n, [user("unrestricted", operator="read")]))
    assert "there is no tenant acne" in ctl(w, n, "--tenant", "acne", "--yes", "kill", "all")[2]
    reserved = {"kind": "queue", "name": "q", "definition": {"filter": "a", "user": "wroker"}}
    assert "no user wroker" in warning_of(import_of(w, n, [user("worker"), reserved]))
    assert ctl(w, n, "--tenant", "", "kill", "c")[0] == 64


def test_adding_a_role_or_ban_replaces_none(w):
    n = queue_node(w)
    for target, body in ("/role?role_id=r", b"read a"), ("/ban?tenant_id=default&kind=user&name=u", None):
        assert_equal([admin_request(n, "PUT", target + "&create=true", body)[0] for _ in range(2)], [200, 409])


def test_backup_replaces_no_special_file(w):
    n = queue_node(w)
    os.mkfifo(pipe := os.path.join(n.dir, "pipe"))
    code, _, err = ctl(w, n, "backup", pipe)
    assert code == 64 and "not a regular file" in err and stat.S_ISFIFO(os.stat(pipe).st_mode), err


# ---- secrets

def test_only_admins_see_secrets_anywhere_in_a_connector(w):
    n = queue_node(w)
    command(w, n, "connector", "add", "hook", "http", "url=http://127.0.0.1:1/", "filter=a", "field=t:/t", "proxy=http://127.0.0.1:2/" + SECRET,
            'body={"routing_key": "%s", "t": {t}}' % SECRET, 'where=/key == "%s"' % SECRET)
    command(w, n, "connector", "add", "bridge", "mqtt", "url=mqtt://127.0.0.1:1", "user=" + SECRET, "clientId=" + SECRET,
            "rule=old in 1 cmd/ %s/" % SECRET)
    command(w, n, "connector", "set", "bridge", "rule=# out 1 up/ %s/" % SECRET, "rule=down/# in")
    for path in "/status", "/connectors":
        text = api_request(n.api, "GET", path, READ)[1]
        assert SECRET not in text and all(shown in text for shown in ("down/# in", "t:/t", "mqtt://127.0.0.1:1")), text
    exported = command(w, n, "export")
    assert exported.count(SECRET) == 6 and SECRET not in log_of(n)
    assert SECRET not in checked_output(ctl(w, n, "import", "--dry-run", "-", stdin=exported.replace(SECRET, SECRET + "2")))


def test_redacted_export_cannot_be_imported(w):
    n = queue_node(w)
    checked_output(ctl(w, n, "user", "add", "ann", stdin="pw\n"))
    command(w, n, "connector", "add", "db", "postgresql", "url=postgresql://export@127.0.0.1", "filter=a")
    before = command(w, n, "export")
    code, out, err = remote(w, "http://127.0.0.1:%d" % n.api, "export", token=READ)
    assert code == 0 and "only an admin" in err, err

    ann, *_, db = out.splitlines()
    for line in ann, db, db.replace(',"redacted":true', ""):
        code, _, err = ctl(w, n, "import", "-", stdin=line)
        assert code == 65 and "secrets are hidden" in err, (line, err)
    assert admin_request(n, "PUT", "/connector?name=db", json.dumps(json.loads(db)["definition"]).encode())[0] == 400
    assert_equal(command(w, n, "export"), before)


def test_removed_token_or_operator_loses_its_stream(w):
    n, port = console(w)
    operator(w, n, "rita", "read")
    page, device = Page(port), connected(n)
    retry(lambda: assert_equal(page.sign_in("rita", "secret")[0], 200))

    def watch(**headers):
        api = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)
        api.request("GET", "/messages?tenant_id=default&topic_filter=a&seconds=3600", headers=headers)
        return api.getresponse()
    streams = [watch(Authorization="Bearer " + READ), watch(Cookie=page.cookie, **{"X-Bilrost-Console": "1"}), watch(Authorization="Bearer " + ADMIN)]
    assert [s.status for s in streams] == [200] * 3

    n.file("tokens", "admin %s\n" % ADMIN)
    n.reload()
    command(w, n, "user", "remove", "rita")
    assert all(s.read().strip() == b"" for s in streams[:2])
    device.publish("a", "after", 1)
    assert any(b"after" in line for line in streams[2])


# ---- sizes

@slow("large messages")
def test_export_with_the_largest_messages_is_imported(w):
    old, new = queue_node(w), queue_node(w)
    command(w, old, "tenant", "set", "default", "MaxUserPayloadBytes=9MiB")
    payloads, device = {"large": os.urandom(9 << 20), **{"medium/%d" % i: os.urandom(700_000) for i in range(12)}}, connected(old)
    for topic, payload in payloads.items():
        assert device.publish(topic, payload, 1, retain=True) < 0x80
    code, _, err = ctl(w, new, "import", "-", stdin=command(w, old, "export"))
    assert code == 0 and all(line.endswith(("are checked", "are done")) for line in err.splitlines()), err  # progress

    lines = [json.loads(line) for line in command(w, new, "export", "retained").splitlines()]
    assert {line["topic"]: base64.b64decode(line["payloadBase64"]) for line in lines} == payloads


def test_export_with_data_beyond_its_limits_is_imported(w):
    old, new = queue_node(w), queue_node(w)
    command(w, old, "retain", "set", "a/b/c", "x" * 2000)
    command(w, old, "tenant", "set", "default", "MaxUserPayloadBytes=1KiB", "RetainEnabled=false", "MaxTopicLevels=2")
    exported = command(w, old, "export")
    checked_output(ctl(w, new, "import", "-", stdin=exported))
    assert_equal(command(w, new, "export"), exported)


def test_few_large_requests_are_read_at_once(w):
    n, port = api_node(w)
    head = b"POST /retain HTTP/1.1\r\nHost: n\r\nContent-Length: %d\r\n\r\n"

    def begin(length, sent):
        s = w.exits.enter_context(socket.create_connection(("127.0.0.1", port), DEADLINE))
        s.sendall(head % length + b"x" * sent)
        return s
    assert b"larger than 12582912" in begin(13 << 20, 0).recv(999)

    # 680,000 bytes exceed the usual limits of head and body together.
    strangers = [begin(8 << 20, 680_000) for _ in range(5)]
    readable = select.select(strangers, [], [], DEADLINE)[0]
    assert [s.recv(999).split()[1] for s in readable] == [b"429"]
    command(w, n, "retain", "set", "small", "x")


def test_export_with_a_removed_tenant_is_imported(w):
    old, new = queue_node(w), queue_node(w)
    checked_output(import_of(w, old, [{"kind": "tenant", "name": "gone"}, user("left", tenant="gone"), user("stays")]))
    command(w, old, "--yes", "tenant", "remove", "gone")
    code, out, err = ctl(w, old, "export")
    assert code == 0 and "removed tenants, such as gone" in err and '"left"' in out, (out, err)
    checked_output(ctl(w, new, "import", "-", stdin=out))
    assert_equal(tenants_of_users(w, new), {"stays": None})


def test_oversized_files_and_hashes_are_refused(w):
    n = queue_node(w)
    with open(path := n.file("large", ""), "w") as f:
        f.truncate(2 << 30)
    too_large = "larger than 1 GiB"
    limit, endless = functools.partial(resource.setrlimit, resource.RLIMIT_AS, (256 << 20,) * 2), "memory"
    if "/san-" in w.args.broker:  # a sanitizer reserves terabytes of addresses
        limit, endless = None, too_large
    for words, why in ((("import", path), too_large), (("user", "convert", path), too_large), (("import", "/dev/zero"), endless)):
        r = subprocess.run([ctl_path(w), *words], capture_output=True, text=True, check=False, preexec_fn=limit)
        assert r.returncode == 1 and why in r.stderr, r

    checked_output(import_of(w, n, [user("usual", password=ARGON2 % (256 << 10, 3))]))
    for costly in ARGON2 % (4 << 20, 1), ARGON2 % (19456, 1 << 30):
        code, _, err = import_of(w, n, [user("costly", password=costly)])
        status, text = admin_request(n, "PUT", "/user?user_id=usual", json.dumps({"password": costly}).encode())
        assert (code, status) == (65, 400) and "256 MiB" in err and "256 MiB" in text, (err, text)


def cpu_seconds(n):
    with open("/proc/%d/stat" % n.process.pid) as f:
        node = sum(map(int, f.read().rpartition(")")[2].split()[11:13])) / os.sysconf("SC_CLK_TCK")
    return node + sum(os.times()[2:4])


@slow("thousands of tenants")
def test_import_of_tenants_takes_linear_time(w):
    def cost(count):
        n = queue_node(w)
        before, began = cpu_seconds(n), time.monotonic()
        checked_output(import_of(w, n, [{"kind": "tenant", "name": "t%d" % i, "settings": {"loginName": "Firm %d" % i}} for i in range(count)]))
        w.note("%d tenants: %.1f s, %.2f s of CPU" % (count, time.monotonic() - began, cpu_seconds(n) - before))
        return cpu_seconds(n) - before
    assert cost(4000) < 25 * cost(400)
