"""A fleet logs in quickly after a restart of all nodes.  SPDX-License-Identifier: Apache-2.0"""
import csv
import json
import os
import pathlib
import stat
import subprocess

from accounts import account_cluster, assert_disconnected, assert_refused, hashing_ticks, login, mosquitto_hash, wait_refused
from alarms import alarms_of
from case_runner import slow
from connectors import command
from console_page import Page, console
from ctl import checked_output, ctl
from logs import wait_logged
from mqtt import Client
from waiting import assert_equal, retry, until

COSTLY = "$2y$14$" + "a" * 53  # about a second


def stored_users(w, n):
    return {user["name"]: user for user in map(json.loads, command(w, n, "export", "user").splitlines())}


def import_users(w, n, *users):
    answer = ctl(w, n, "import", "-", stdin="".join(json.dumps({"kind": "user", **user}) + "\n" for user in users))
    assert answer[0] == 0, answer


def passwords_in(path):
    with open(path, newline="") as f:
        return {row["name"]: row["password"] for row in csv.DictReader(f)}


def test_generated_password_needs_no_slow_hash(w):
    n, = account_cluster(w, 1, "auth : { upgrade_hashes = true; };\n")
    command(w, n, "role", "set", "device", "write up/%u")
    password = command(w, n, "user", "generate", "pump", "device").strip()
    c = retry(lambda: login(n, "pump", password))
    assert (c.publish("up/pump", "x", 1), c.publish("other", "x", 1)) == (0x10, 0x87)
    assert_equal(ctl(w, n, "user", "generate", "pump")[:2], (1, ""))
    assert_equal(ctl(w, n, "user", "regenerate", "nobody")[:2], (1, ""))

    renewed = json.loads(command(w, n, "--json", "user", "regenerate", "pump"))["password"]
    assert_disconnected(c)
    wait_refused(n, "pump", password)
    login(n, "pump", renewed)
    assert renewed not in command(w, n, "export", "user")

    # A slow hash would tell an unknown name from a wrong password.
    for i in range(8):
        assert_refused(n, "unknown%d" % i, renewed)
    assert_equal(hashing_ticks(n), 0)


@slow("runs many imports")
def test_generate_all_can_be_repeated_and_spares_existing_users(w):
    n, = account_cluster(w, 1)
    command(w, n, "role", "set", "device", "write up/%u")
    own = command(w, n, "user", "generate", "d0").strip()
    names, out = pathlib.Path(n.dir, "names"), pathlib.Path(n.dir, "passwords.csv")
    names.write_bytes('d0\r\n"d1"\r\n\r\npümpe 2\r\nd1\r\n'.encode("utf-16"))

    # The passwords are saved before the cluster refuses the tenant.
    assert ctl(w, n, "user", "generate-all", str(names), str(out), "device", "--tenant", "unknown")[0] != 0
    first = passwords_in(out)
    assert_equal(list(first), ["d1", "pümpe 2"])
    assert_equal(stat.S_IMODE(out.stat().st_mode), 0o600)

    code, told, warned = ctl(w, n, "user", "generate-all", str(names), str(out), "device")
    assert code == 0 and "2 added" in told and "d1 gets the password that" in warned, (told, warned)
    assert_equal(json.loads(checked_output(ctl(w, n, "--json", "user", "generate-all", "-", str(out), stdin="d1\nd3"))),
                 {"added": 1, "existing": 1, "differing": 0})
    assert first.items() < passwords_in(out).items()
    for name, password in {**passwords_in(out), "d0": own}.items():
        retry(lambda: login(n, name, password))
    assert_equal({name: user.get("roles") for name, user in stored_users(w, n).items()}, {"d0": None, "d1": ["device"], "pümpe 2": ["device"], "d3": None})

    command(w, n, "user", "regenerate", "d1")
    assert "d1 has another password" in ctl(w, n, "user", "generate-all", str(names), str(out))[2]
    out.write_text(out.read_text().replace("name,password", "Name,Password").replace(",", ";").replace("\n", ";hall 2\r\n"))
    assert "0 added" in checked_output(ctl(w, n, "user", "generate-all", "-", str(out), stdin="d3\n"))
    before = out.read_text()
    assert_equal(ctl(w, n, "user", "generate-all", "-", str(out), stdin="d4\nd5,hall 2\n")[0], 65)
    assert_equal(ctl(w, n, "user", "generate-all", "-", n.file("weak", "name,password\nd4,secret\n"), stdin="d4\n")[0], 65)
    assert out.read_text() == before and "d4" not in stored_users(w, n)


def test_only_operators_lose_their_imported_hashes(w):
    n, port = console(w, auth="password")
    weak = mosquitto_hash("secret", 101)
    import_users(w, n, {"name": "device", "password": weak}, {"name": "by-mqtt", "password": weak, "operator": "read", "rules": ["read a"]},
                 {"name": "by-console", "password": weak, "operator": "read"})

    def assert_weak(*names):
        assert_equal([name for name, user in stored_users(w, n).items() if user["password"] == weak], list(names))

    retry(lambda: [login(n, name, "secret") for name in ("device", "by-mqtt")])
    page = Page(port)
    retry(lambda: assert_equal(page.sign_in("by-console", "secret")[0], 200))
    retry(lambda: assert_weak("device"))
    assert_equal(page.who()["name"], "by-console")

    n.edit("console_dir", "auth : { upgrade_hashes = true; };\nconsole_dir")
    n.reload()
    login(n, "device", "secret")
    retry(assert_weak)


def node_with_login_key(w):
    n = w.node(auth="password", data=True, config='auth : { password_file = "@DIR@/passwords"; login_key_file = "@DIR@/key"; };\n')
    n.set_api('host = "";')
    n.file("passwords", "".join("%s:%s\n" % (name, mosquitto_hash("secret", 150000)) for name in ("ann", "ben")))
    os.chmod(n.file("key", os.urandom(32).hex() + "\n"), 0o600)
    return n


@slow("restarts a node three times")
def test_remembered_logins_survive_a_restart_with_their_key(w):
    n = node_with_login_key(w).start()
    saved = pathlib.Path(n.dir, "data/LOGINS")
    retry(lambda: login(n, "ann", "secret"))
    until(saved.exists)
    n.kill()

    n.start()
    retry(lambda: login(n, "ann", "secret"))
    assert_equal(hashing_ticks(n), 0)
    assert_refused(n, "ann", "wrong")
    login(n, "ben", "secret")
    assert n.terminate() == 0

    n.start()
    retry(lambda: login(n, "ben", "secret"))
    assert_equal(hashing_ticks(n), 0)
    assert n.terminate() == 0

    n.file("key", os.urandom(32).hex())
    n.start()
    wait_logged(n, "has another key")
    retry(lambda: login(n, "ben", "secret"))
    assert hashing_ticks(n) > 0

    n.edit('login_key_file = "%s/key";' % n.dir, "")
    n.reload()
    until(lambda: not saved.exists())


@slow("waits for two saves")
def test_unusable_login_key_is_reported(w):
    n = node_with_login_key(w)
    key = pathlib.Path(n.dir, "key").read_text()

    def assert_tested(path, code, why):
        tested = subprocess.run([w.args.broker, "-c", n.conf, "-t", "-D", "auth.login_key_file=" + path], capture_output=True, text=True, check=False)
        assert tested.returncode == code and why in tested.stderr, tested

    assert_tested(n.file("short", "secret"), 0, "fewer than 32 bytes")
    os.mkdir(n.dir + "/data")
    assert_tested(n.file("data/key", key), 78, "it is in data_dir")
    os.unlink(n.dir + "/data/key")

    os.unlink(n.dir + "/key")
    n.start()
    retry(lambda: login(n, "ann", "secret"))
    until(lambda: "logins_unsaved" in alarms_of(n))
    n.file("key", key)
    until(lambda: "logins_unsaved" not in alarms_of(n))


@slow("imports hundreds of users")
def test_status_warns_about_slow_hashes(w):
    n, = account_cluster(w, 1)
    import_users(w, n, *({"name": "d%d" % i, "password": COSTLY} for i in range(200)))
    n.reload()
    assert "hashes_slow" not in alarms_of(n)

    import_users(w, n, *({"name": "e%d" % i, "password": COSTLY} for i in range(300 * len(os.sched_getaffinity(0)))))
    until(lambda: "hashes_slow" in alarms_of(n))
    assert "checking all passwords would take about" in command(w, n, "status")

    n.edit("apiServerConfig", 'auth : { login_key_file = "%s"; };\napiServerConfig' % n.file("key", os.urandom(32).hex()))
    n.reload()
    until(lambda: "hashes_slow" not in alarms_of(n))


def test_fast_hashes_do_not_wait_for_slow_ones(w):
    n = w.node(auth="password", config='auth : { password_file = "@DIR@/passwords"; };\n')
    count = 20 * len(os.sched_getaffinity(0))
    n.file("passwords", "fast:%s\n" % mosquitto_hash("secret", 101) + "".join("d%d:%s\n" % (i, COSTLY) for i in range(count)))
    n.start()
    waiting = [Client(n.port, 5) for _ in range(count)]
    for i, c in enumerate(waiting):
        c.connect("d%d" % i, ok=False, user="d%d" % i, password="secret")

    login(n, "fast", "secret")
    assert waiting[-1].recv(0.01) is None
    priorities = {path.with_name("comm").read_text().strip(): int(path.read_text().rsplit(")", 1)[1].split()[16])
                  for path in pathlib.Path("/proc/%d/task" % n.process.pid).glob("*/stat")}
    assert priorities["bilrost-hash"] > priorities["bilrost-work"], priorities
    n.kill()
