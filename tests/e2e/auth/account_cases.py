"""Users and roles of the cluster, with real clients on three nodes.  SPDX-License-Identifier: Apache-2.0"""
import threading
import time

from accounts import CHANGE_TIMEOUT, account_cluster, assert_disconnected, assert_refused, login, wait_refused
from api import ADMIN, api_get, api_request, with_api
from case_runner import slow
from ctl import checked_output, ctl
from ranges import ranges_of
from waiting import assert_equal, retry


def test_store_of_accounts_rests_without_changes(w):
    """A node that loads its accounts again lets each reader with narrow rights decline its whole queue again."""
    n = account_cluster(w)[0]

    def assert_quiet():
        before = ranges_of(n, "accounts.store")[0]["commit"]
        time.sleep(2)
        assert ranges_of(n, "accounts.store")[0]["commit"] == before
    retry(assert_quiet)


def test_user_can_log_in_on_all_nodes(w):
    """Also while a node is down. A node that was down when a user was removed does not accept that user later."""
    nodes = account_cluster(w)
    checked_output(ctl(w, nodes[0], "user", "add", "ann", stdin="secret\n"))
    checked_output(ctl(w, nodes[1], "user", "add", "ben", stdin="geheim\n"))
    for n in nodes:
        retry(lambda n=n: login(n, "ann", "secret"), CHANGE_TIMEOUT)
        retry(lambda n=n: login(n, "ben", "geheim"), CHANGE_TIMEOUT)
        assert_refused(n, "ann", "geheim")
        assert_refused(n, "eve", "secret")
    nodes[2].kill()
    retry(lambda: checked_output(ctl(w, nodes[0], "user")))  # the killed node may have been the leader
    checked_output(ctl(w, nodes[0], "user", "remove", "ann"))
    checked_output(ctl(w, nodes[0], "user", "passwd", "ben", stdin="new\n"))
    for n in nodes[:2]:
        retry(lambda n=n: assert_refused(n, "ann", "secret"), CHANGE_TIMEOUT)
        retry(lambda n=n: login(n, "ben", "new"), CHANGE_TIMEOUT)
    nodes[2].start()
    assert_refused(nodes[2], "ann", "secret")  # the first login there
    assert_refused(nodes[2], "ben", "geheim")
    login(nodes[2], "ben", "new")


def test_user_changes_apply_to_connected_clients(w):
    """On all nodes, and only to clients of this user."""
    nodes = account_cluster(w)
    for name in ("ann", "ben"):
        checked_output(ctl(w, nodes[0], "user", "add", name, stdin="x\n"))
    assert ctl(w, nodes[0], "role", "set", "device", "write up/%c/#\nread down/%c/#\ndeny up/%c/secret")[0] == 0
    checked_output(ctl(w, nodes[0], "user", "rules", "ben", "-", stdin="readwrite #\n"))
    checked_output(ctl(w, nodes[0], "user", "roles", "ann", "device"))
    assert "write up/%c/#, read down/%c/#, deny up/%c/secret" in checked_output(ctl(w, nodes[2], "role"))
    ann = [retry(lambda i=i: login(n, "ann", "x", "d%d" % i), CHANGE_TIMEOUT) for i, n in enumerate(nodes)]
    ben = retry(lambda: login(nodes[1], "ben", "x"), CHANGE_TIMEOUT)
    for i, c in enumerate(ann):
        retry(lambda: assert_equal(c.publish("up/other", "1", 1), 0x87), CHANGE_TIMEOUT)  # the node has the last change
        assert c.publish("up/d%d/t" % i, "1", 1) in (0, 0x10)
        assert c.publish("up/d%d/secret" % i, "1", 1) == 0x87
        assert c.subscribe(("down/#", 1), ("up/#", 1)) == [1, 0x87]  # of down/# it gets only what it may read
    assert ben.publish("down/d1/x", "hello", 1) == 0
    assert ben.publish("down/other", "hello", 1) in (0, 0x10)
    assert ann[1].message(CHANGE_TIMEOUT) == ("down/d1/x", "hello")
    ann[1].nothing()

    # fewer rights: existing subscriptions no longer get these messages
    checked_output(ctl(w, nodes[2], "role", "set", "device", "write up/#"))

    def is_narrower(c, i):
        assert c.publish("up/d%d/secret" % i, "1", 1) in (0, 0x10)
    for i, c in enumerate(ann):
        retry(lambda c=c, i=i: is_narrower(c, i), CHANGE_TIMEOUT)
    assert ben.publish("down/d1/x", "hello", 1) in (0, 0x10)
    ann[1].nothing()

    # disabled, another password, removed: disconnected everywhere
    checked_output(ctl(w, nodes[1], "user", "disable", "ann"))
    for c in ann:
        assert_disconnected(c)
    assert_refused(nodes[0], "ann", "x", 0x87)
    checked_output(ctl(w, nodes[1], "user", "enable", "ann"))
    c = retry(lambda: login(nodes[2], "ann", "x"), CHANGE_TIMEOUT)
    checked_output(ctl(w, nodes[0], "user", "passwd", "ann", stdin="y\n"))
    assert_disconnected(c)
    c = retry(lambda: login(nodes[2], "ann", "y"), CHANGE_TIMEOUT)
    checked_output(ctl(w, nodes[0], "user", "remove", "ann"))
    assert_disconnected(c)
    assert ben.publish("t", "still here", 1) in (0, 0x10)


def test_concurrent_changes_of_a_user(w):
    """Both changes are stored."""
    nodes = account_cluster(w)
    checked_output(ctl(w, nodes[0], "user", "add", "ann", stdin="x\n"))
    wrong = []

    def change(i):
        for k in range(8):
            what = ("roles", "r%d" % k) if i % 2 else ("rules", "read t/%d" % k)
            answer = ctl(w, nodes[i], "user", what[0], "ann", what[1])
            if answer[0]:
                wrong.append(answer)
    threads = [threading.Thread(target=change, args=(i,)) for i in range(2)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    assert not wrong, wrong
    out = retry(lambda: checked_output(ctl(w, nodes[2], "user")), CHANGE_TIMEOUT)
    assert out.splitlines()[1].split() == ["ann", "yes", "no", "-", "-", "r7", "read", "t/7"], out


@slow("takes about 8 s, with much processor time")
def test_user_names_can_have_any_characters(w):
    nodes = account_cluster(w, 1)
    names = ["a/b", "+", "#", "a+b#c", "it's \"quoted\"", "Дмитрий", "李", "a b", "%u", "x" * 4000]
    for name in names:
        checked_output(ctl(w, nodes[0], "user", "add", name, stdin="x\n"))
        checked_output(ctl(w, nodes[0], "user", "rules", name, "readwrite own/#"))
        c = retry(lambda name=name: login(nodes[0], name, "x"), CHANGE_TIMEOUT)
        assert c.publish("own/x", "1", 1) in (0, 0x10)
        assert c.publish("other", "1", 1) == 0x87
    out = checked_output(ctl(w, nodes[0], "--json", "user"))
    assert all(name.replace('"', '\\"') in out for name in names), out
    for name in names:
        checked_output(ctl(w, nodes[0], "user", "remove", name))
        assert_refused(nodes[0], name, "x")


def test_mosquitto_password_hashes_are_accepted(w):
    """For users of the cluster and in a password file."""
    ports = []
    n = w.node(data=True, auth="password", config='auth : { password_file = "@DIR@/passwords"; };\n')
    path = n.file("passwords", "")
    w.tool("mosquitto_passwd", "-b", path, "ann", "secret")
    w.tool("mosquitto_passwd", "-H", "sha512", "-b", path, "ben", "geheim")
    ports.append(with_api(n))
    n.start()
    login(n, "ann", "secret")
    login(n, "ben", "geheim")
    assert_refused(n, "ann", "geheim")
    with open(path) as f:
        for line in f.read().splitlines():
            name, password = line.split(":", 1)
            status, text = retry(lambda n=name, p=password: api_request(ports[0], "PUT", "/user", token=ADMIN, user_id="new " + n, create="true",
                                                                        body=('{"password": "%s"}' % p).encode()))
            assert status == 200, text
    retry(lambda: login(n, "new ann", "secret"), CHANGE_TIMEOUT)
    retry(lambda: login(n, "new ben", "geheim"), CHANGE_TIMEOUT)
    assert api_get(ports[0], "/user", user_id="new ann") == {"name": "new ann", "hasPassword": True}
    assert api_request(ports[0], "PUT", "/role", token=ADMIN, role_id="r", body=b"read a\n# comment\nwrite b")[0] == 200
    retry(lambda: assert_equal(api_get(ports[0], "/role", role_id="r"), {"name": "r", "rules": ["read a", "write b"]}), CHANGE_TIMEOUT)


def test_bans_apply_on_all_nodes(w):
    """Bans of a client, a user and an address, until they end."""
    nodes = account_cluster(w)
    for name in ("ann", "ben"):
        checked_output(ctl(w, nodes[0], "user", "add", name, stdin="x\n"))
    ann = [retry(lambda i=i: login(n, "ann", "x", "a%d" % i), CHANGE_TIMEOUT) for i, n in enumerate(nodes)]
    ben = retry(lambda: login(nodes[2], "ben", "x", "b"), CHANGE_TIMEOUT)
    checked_output(ctl(w, nodes[1], "ban", "client", "a0", "--why", "it \"floods\""))
    assert_disconnected(ann[0], 0x98)
    for n in nodes:
        wait_refused(n, "ann", "x", 0x8A, "a0")
    login(nodes[1], "ann", "x", "other")
    checked_output(ctl(w, nodes[0], "ban", "user", "ann", "--for", "1h"))
    for c in ann[1:]:
        assert_disconnected(c, 0x98)
    assert_refused(nodes[2], "ann", "x", 0x8A)
    out = checked_output(ctl(w, nodes[2], "ban")).splitlines()
    assert out[1].split()[:2] == ["client", "a0"] and out[1].endswith('it "floods"') and " never " in out[1], out
    assert out[2].split()[:2] == ["user", "ann"] and len(out) == 3, out
    checked_output(ctl(w, nodes[2], "unban", "user", "ann"))
    retry(lambda: login(nodes[0], "ann", "x"), CHANGE_TIMEOUT)
    assert ben.publish("t", "still here", 1) in (0, 0x10)
    checked_output(ctl(w, nodes[0], "ban", "address", "127.0.0.1", "--for", "1h"))
    assert_disconnected(ben, 0x98)
    wait_refused(nodes[1], "ben", "x", 0x8A)
    checked_output(ctl(w, nodes[0], "ban", "address", "127.0.0.1", "--for", "2s"))
    retry(lambda: login(nodes[1], "ben", "x"), CHANGE_TIMEOUT)  # it has ended
    for argv, expected in ((("ban", "address", "10.0.0.0/33"), "must be an IP address"), (("unban", "client", "x"), "there is no such ban")):
        code, _, err = ctl(w, nodes[0], *argv)
        assert code == 1 and expected in err, err


def test_users_are_exported_and_imported(w):
    n = account_cluster(w, 1)[0]
    checked_output(ctl(w, n, "user", "add", "ann", stdin="x\n"))
    checked_output(ctl(w, n, "user", "add", "ben", stdin="y\n"))
    checked_output(ctl(w, n, "user", "disable", "ben"))
    checked_output(ctl(w, n, "role", "set", "r", "read a/#\nwrite b"))
    checked_output(ctl(w, n, "user", "roles", "ann", "r"))
    lines = checked_output(ctl(w, n, "export"))
    assert [line[:15] for line in lines.splitlines()] == ['{"kind":"role",', '{"kind":"user",', '{"kind":"user",'], lines
    for name in ("ann", "ben"):
        checked_output(ctl(w, n, "user", "remove", name))
    checked_output(ctl(w, n, "role", "remove", "r"))
    assert checked_output(ctl(w, n, "export")) == ""
    for _ in range(2):  # existing users are left unchanged
        assert "0 changed, 0 removed" in checked_output(ctl(w, n, "import", "-", stdin=lines))
        assert checked_output(ctl(w, n, "export")) == lines
    c = retry(lambda: login(n, "ann", "x"), CHANGE_TIMEOUT)
    assert c.subscribe(("a/b", 1), ("b", 1)) == [1, 0x87]
    assert_refused(n, "ben", "y", 0x87)


def test_invalid_user_commands_are_rejected(w):
    nodes = account_cluster(w, 1)
    checked_output(ctl(w, nodes[0], "user", "add", "ann", stdin="x\n"))
    for argv, expected in ((("user", "add", "ann"), "this name exists already"),
                           (("user", "passwd", "bob"), "there is no such name"),
                           (("user", "rules", "ann", "red x"), '"red" is not read, write, readwrite or deny'),
                           (("user", "rules", "ann", "read a#"), "is not a topic filter"),
                           (("user", "show", "bob"), "there is no such name"),
                           (("role", "remove", "none"), "there is no such name")):
        code, out, err = ctl(w, nodes[0], *argv, stdin="y\n")
        assert code == 1 and expected in err and out == "", (argv, code, out, err)
    login(nodes[0], "ann", "x")
