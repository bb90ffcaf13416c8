"""Backups of a running cluster, and restores into others.  SPDX-License-Identifier: Apache-2.0"""
import concurrent.futures
import os
import random
import re
import subprocess
import threading
import time

from api import OPERATE, api_node, api_request, wait_detached
from case_runner import slow
from clients import PERSISTENT, connected, publish_acked, subscribed
from clusters import assert_voter_count, cluster_with_api, disable_balancer, split
from ctl import checked_output, ctl, ctl_path, run_relayed
from deadlines import DEADLINE
from mqtt import PUBLISH, Client
from queues import BIG, resume
from releases import wait_switched
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, assert_equal, retry


class CountingPublisher(threading.Thread):
    """Publishes 0, 1, 2, ... to the session "left", and each number to "right" after its acknowledgement."""

    def __init__(self, n):
        super().__init__(daemon=True)
        self.node, self.number, self.is_over = n, 0, False
        self.client, self.slowest = connected(n), 0
        self.start()

    def run(self):
        while not self.is_over and self.number < 990:  # a session queues 1000 messages
            for side in ("left", "right"):
                at = time.monotonic()
                retry(lambda: publish_acked(self.client, side, str(self.number)), within=RECOVERY_TIMEOUT)
                self.slowest = max(self.slowest, time.monotonic() - at)
            self.number += 1

    def end(self):
        self.is_over = True
        self.join()
        self.client.disconnect()


def queue_of(n, name, topic):
    """The queued messages of the session. A new message to this topic of its subscription marks their end.
    Retries the connections and the publish, because callers may have restored a backup."""
    c = retry(lambda: connected(n, name, **PERSISTENT), within=RECOVERY_TIMEOUT)
    got = [c.message(CLUSTER_TIMEOUT)]
    retry(lambda: publish_acked(connected(n), topic, "after"), within=RECOVERY_TIMEOUT)
    got += iter(lambda: c.message(CLUSTER_TIMEOUT), (topic, "after"))
    c.disconnect()
    return got


def assert_restored(w, n, before):
    """The restored cluster has the state that the other one had at one moment."""
    left, right = ([int(body) for _, body in queue_of(n, name, name)] for name in ("left", "right"))
    assert left == list(range(len(left))) and right == list(range(len(right))), (left, right)
    assert len(right) >= before and len(right) <= len(left) <= len(right) + 1, (before, len(left), len(right))
    assert [len(body) for _, body in queue_of(n, "big", "big/1")] == [len(BIG)] * 40
    assert queue_of(n, "wide", "wide/x")[:20] == [("wide/%d" % i, "to all") for i in range(20)]
    out = checked_output(ctl(w, n, "retain", "r/#"))
    assert [line.split()[0] for line in out.splitlines()[1:]] == ["r/%d" % i for i in range(9)], out
    # A member of a shared subscription gets its message; the deleted one is not restored.
    retry(lambda: publish_acked(connected(n), "work", "one"), within=RECOVERY_TIMEOUT)
    assert ("work", "one") in queue_of(n, "worker", "work")
    rule = '"maxCommandsPerSecond":777'  # it arrives by gossip
    retry(lambda: assert_equal(rule in checked_output(ctl(w, n, "--json", "balancer", "inbox.store")).replace(" ", ""), True))


def last_backup(w, n):
    return re.search(r"^last backup: (.*)", ctl(w, n, "status")[1], re.M)[1]


def test_backup_is_summarised_and_its_age_is_shown(w):
    n, _ = api_node(w, data=True)
    for i in range(3):
        checked_output(ctl(w, n, "retain", "set", "r/%d" % i, "kept"))
    assert ctl(w, n, "backup", "/nowhere/backup")[0] == 1 and last_backup(w, n) == "none recorded"
    path = os.path.join(n.dir, "backup")
    saved = checked_output(ctl(w, n, "backup", path))
    assert int(re.search(r"^retained messages +(\d+) ", saved, re.M)[1]) >= 3, saved
    assert checked_output(ctl(w, n, "--yes", "restore", path)) == saved.replace("saved and verified", "restored")
    n.kill()
    n.start().wait_ready()
    retry(lambda: assert_equal(last_backup(w, n).endswith(" s ago"), True))


@slow("runs two clusters under load")
def test_backup_under_load_is_restored_into_a_cluster_of_another_size(w):
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3))
    disable_balancer(ports, "inbox.store", "RangeLeaderBalancer")  # a new leader may queue a message of QoS 1 again
    for name, flt in (("left", "left"), ("right", "right"), ("big", "big/#"), ("wide", "wide/#"), ("worker", "$share/g/work")):
        subscribed(nodes[0], flt, 1, name, **PERSISTENT).disconnect()
    for i in range(20):  # a long message is stored once for all
        subscribed(nodes[i % 3], "wide/#", 1, "wide-%d" % i, **PERSISTENT).disconnect()
    checked_output(ctl(w, nodes[0], "balancer", "rules", "inbox.store", "RangeSplitBalancer", '{"maxCommandsPerSecond": 777}'))
    p = connected(nodes[1])
    for i in range(20):
        publish_acked(p, "wide/%d" % i, "to all")
    for i in range(9):
        checked_output(ctl(w, nodes[0], "retain", "set", "r/%d" % i, "kept"))
    for i in range(40):
        publish_acked(p, "big/%d" % i, BIG)
    load = CountingPublisher(nodes[0])
    retry(lambda: assert_equal(load.number > 20, True))
    path = os.path.join(nodes[0].dir, "backup")
    load.slowest, before = 0, load.number

    def kill_node(_):
        w.note("slowest PUBACK while a backup begins: %.0f ms" % (1000 * load.slowest))
        nodes[2].kill()
    code, out = run_relayed(w, nodes[0], kill_node, 10 * len(BIG), "backup", path)
    assert code == 0 and out.startswith("saved and verified"), out
    retry(lambda: assert_equal(" ago" in last_backup(w, nodes[1]), True))
    load.end()
    assert os.stat(path).st_mode & 0o777 == 0o600
    with open(path, "rb") as f:
        saved = f.read()
    for n in nodes:
        if n.process.poll() is None:
            n.kill()
    for count in (1, 5):
        others, ports = cluster_with_api(w, count)
        if count > 1:  # other bounds than before
            retry(lambda: assert_voter_count(ports[0], 3 if count == 5 else count))
            retry(lambda: checked_output(ctl(w, others[0], "range", "split", "inbox.store",
                                             checked_output(ctl(w, others[0], "range", "inbox.store")).split("\n")[1].split()[0],
                                             b"default\0\x80".hex())))
        path = others[0].file("backup", "")
        with open(path, "wb") as f:
            f.write(saved)
        assert checked_output(ctl(w, others[0], "--yes", "restore", path)).startswith("restored ")
        assert_restored(w, others[-1], before)
        for n in others:
            n.kill()


@slow("takes about 6 s, with much processor time")
def test_shared_messages_are_restored_into_other_ranges(w):
    """A long message is stored once for all sessions of a range. Together the messages exceed one command of a restore."""
    n, port = api_node(w, data=True)
    names, bodies = ["fleet-%d" % i for i in range(24)], [str(i) * 900000 for i in range(6)]
    for name in names:
        subscribed(n, "firmware", 1, name, **PERSISTENT).disconnect(wait=True)
    for body in bodies:
        publish_acked(connected(n), "firmware", body)
    path = os.path.join(n.dir, "backup")
    checked_output(ctl(w, n, "backup", path))
    split(port, "inbox.store", [b"default\0" + bytes([b]) for b in (0x47, 0xA0)])
    checked_output(ctl(w, n, "--yes", "restore", path))
    for name in names:
        c = resume(n, name)
        assert [c.message(CLUSTER_TIMEOUT)[1] for _ in bodies] == bodies, name
        c.drop()


@slow("moves 20 MB through three nodes")
def test_long_series_of_shared_messages_is_restored(w):
    """One row of a session refers to all of them, and together they exceed a frame of the links."""
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3))
    wait_switched(nodes, ports)
    names, bodies = ["valve", "pump"], [chr(ord("a") + i) * 900000 for i in range(22)]
    for name in names:
        subscribed(nodes[0], "firmware", 1, name, **PERSISTENT).disconnect(wait=True)
    backend = connected(nodes[0])
    for body in bodies:
        publish_acked(backend, "firmware", body)

    path = os.path.join(nodes[0].dir, "backup")
    checked_output(ctl(w, nodes[0], "backup", path))
    for n in nodes[:2]:  # at most one of them leads the sessions
        checked_output(ctl(w, n, "--yes", "restore", path))
    for name in names:
        c = resume(nodes[2], name)
        assert [c.message(CLUSTER_TIMEOUT)[1] for _ in bodies] == bodies, name


@slow("a backup takes 16 s")
def test_long_backup_is_not_broken_by_the_next_one(w):
    n, _ = api_node(w, data=True)
    p = connected(n)
    for i in range(80):
        p.publish("r/%d" % i, os.urandom(200_000), 1, retain=True)
    command = [ctl_path(w), "-H", "unix:" + os.path.join(n.dir, "api.sock"), "backup", "-"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as first, concurrent.futures.ThreadPoolExecutor() as pool:
        assert first.stdout.read(1)
        second = pool.submit(ctl, w, n, "backup", os.path.join(n.dir, "backup"))
        while first.stdout.read(100_000):
            time.sleep(0.1)
    assert first.returncode == 0
    assert second.result()[0] == 0 or "another backup" in second.result()[2]


@slow("takes about 9 s, with much processor time")
def test_backups_that_begin_together_take_turns(w):
    """As from the same line in the crontab of each node."""
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for _ in range(8):
            list(pool.map(lambda n: checked_output(ctl(w, n, "backup", os.path.join(n.dir, "backup"))), nodes))


def content_of(backup):
    """None if zstd refuses the file."""
    r = subprocess.run(["zstd", "-d"], input=backup, capture_output=True, check=False)
    return None if r.returncode else r.stdout


def test_damaged_backup_is_rejected(w):
    n, _ = api_node(w, data=True)
    subscribed(n, "a", 1, "stays", **PERSISTENT).disconnect()
    publish_acked(connected(n), "a", "first")
    path = os.path.join(n.dir, "backup")
    checked_output(ctl(w, n, "backup", path))
    with open(path, "rb") as f:
        good = f.read()
    publish_acked(connected(n), "a", "second")
    assert content_of(good)
    rng = random.Random(7)
    for i in range(40):
        bad = bytearray(good)
        if i % 2:
            del bad[rng.randrange(len(bad)):]
        else:
            bad[rng.randrange(len(bad))] ^= 1 << rng.randrange(8)
        if content_of(bad) == content_of(good):  # such as an unused bit, or a match that copies equal bytes from elsewhere
            continue
        with open(path, "wb") as f:
            f.write(bad)
        code, out, err = ctl(w, n, "--yes", "restore", path)
        assert code == 65 and out == "" and "Nothing was changed" in err, (i, code, out, err)
    for name, text in (("config", "tenants = {}\n"), ("empty", "")):
        assert "not a backup" in ctl(w, n, "--yes", "restore", n.file(name, text))[2]
    assert "No such file" in ctl(w, n, "--yes", "restore", path + ".none")[2]
    code, _, err = ctl(w, n, "restore", path)
    assert code == 64 and "needs --yes" in err, err
    assert "No such file" in ctl(w, n, "backup", "/nowhere/backup")[2]
    assert [body for _, body in queue_of(n, "stays", "a")] == ["first", "second"]


@slow("needs much processor time")
def test_interrupted_restore_can_be_repeated(w):
    n, _ = api_node(w, data=True)
    subscribed(n, "big/#", 1, "big", **PERSISTENT).disconnect()
    p = connected(n)
    for i in range(30):
        publish_acked(p, "big/%d" % i, BIG + str(i) + os.urandom(1 << 19).hex())
    sock = "unix:" + os.path.join(n.dir, "api.sock")
    path = os.path.join(n.dir, "backup")
    with open(path, "wb") as f:  # to standard output
        assert subprocess.run([ctl_path(w), "-H", sock, "backup", "-"], stdout=f, timeout=2 * DEADLINE, check=False).returncode == 0
    publish_acked(p, "big/x", "later")
    subscribed(n, "big/#", 1, "new", **PERSISTENT).disconnect()
    for size in (len(BIG), 10 * len(BIG)):
        run_relayed(w, n, subprocess.Popen.kill, size, "--yes", "restore", path)
    with open(path, "rb") as f:
        r = subprocess.run([ctl_path(w), "-H", sock, "--yes", "restore", "-"], stdin=f, capture_output=True, timeout=2 * DEADLINE, check=False)
    assert (r.returncode, r.stdout[:11], r.stderr) == (0, b"restored -:", b""), r
    assert [t for t, _ in queue_of(n, "big", "big/y")] == ["big/%d" % i for i in range(30)]
    assert "new" not in checked_output(ctl(w, n, "session", "list"))
    assert checked_output(ctl(w, n, "pub", "big/z", "1")) == "OK\n"
    assert n.stop() == 0


@slow("takes about 7 s, with much processor time")
def test_exported_sessions_are_imported(w):
    n, port = api_node(w, data=True)
    subscribed(n, "a/#", 1, "away", **PERSISTENT).disconnect()
    wait_detached(port, "away")
    checked_output(ctl(w, n, "retain", "set", "r/text", 'with "quotes" and ü'))
    assert api_request(port, "POST", "/retain", token=OPERATE, body=b"\xff\0\n", tenant_id="default", topic="r/bytes", qos=1,
                       client_type="t") == (200, "RETAINED")
    lines = checked_output(ctl(w, n, "export"))
    assert len(lines.splitlines()) == 3 and checked_output(ctl(w, n, "export", "subscription")) == lines.splitlines()[2] + "\n", lines

    def assert_imported():
        assert checked_output(ctl(w, n, "export")).splitlines() == lines.splitlines()
        c = Client(n.port, 5)
        c.connect("away", **PERSISTENT)
        retry(lambda: publish_acked(connected(n), "a/b", "it is subscribed"), within=RECOVERY_TIMEOUT)
        assert c.message(CLUSTER_TIMEOUT) == ("a/b", "it is subscribed")
        c.disconnect()
        wait_detached(port, "away")  # an import refuses a connected client

    def delete_all():
        for topic in ("r/text", "r/bytes"):
            checked_output(ctl(w, n, "retain", "clear", topic))
        retry(lambda: checked_output(ctl(w, n, "session", "delete", "away")))
        assert checked_output(ctl(w, n, "export")) == ""

    # In the formats of editors, spreadsheets and other systems.
    for how, text in (("utf-8", lines), ("utf-8-sig", lines.replace("\n", "\r\n")), ("utf-16", lines), ("utf-16-le", "\ufeff" + lines),
                      ("utf-8", lines.rstrip("\n")), ("utf-8", lines.replace("\n", "\n\n  \n"))):
        delete_all()
        with open(n.file("lines", ""), "wb") as f:
            f.write(text.encode(how))
        assert "0 changed, 0 removed" in checked_output(ctl(w, n, "import", f.name))
        assert_imported()
    assert "0 changed, 0 removed" in checked_output(ctl(w, n, "import", "-", stdin=lines))  # what is there already does no harm
    assert_imported()
    good = lines.splitlines()
    for i, bad in enumerate(("{", '{"kind":"user"}', '{"kind":"retained","topic":"x"}', '{"kind":"retained","topic":"x","payload":"y","qos":3}',
                             '{"kind":"retained","topic":"x","payloadBase64":"?"}', '{"kind":"subscription","clientId":"x"}',
                             good[0] + ",", "[1]")):
        code, out, err = ctl(w, n, "import", "-", stdin='{"kind":"retained","topic":"new","payload":"x"}\n\n%s\n' % bad)
        assert code == 65 and out == "" and "line 3: " in err and "Nothing was changed" in err, (i, code, err)
    code, _, err = ctl(w, n, "import", "-", stdin='{"kind":"retained","topic":"a/#","payload":"x"}\n')
    assert code == 65 and "UNACCEPTED_TOPIC" in err and "line 1: " in err, err
    live = connected(n, "live")
    code, _, err = ctl(w, n, "import", "-", stdin='{"kind":"subscription","clientId":"live","topicFilter":"x"}\n')
    assert code == 65 and "the client is connected" in err, err
    live.disconnect()
    assert checked_output(ctl(w, n, "export")) == lines


def test_export_keeps_topics_and_properties(w):
    source, target = api_node(w)[0], api_node(w)[0]
    topics = ["!", "$app/x", "$b", "a", "a ", " a", "a\r\nb", "100% ", "\x7f\x9b\u202e"]
    properties = [(0x01, 1), (0x03, "text/\x9b"), (0x08, "re/ "), (0x09, b"\0\xff"), (0x26, ("k", "2")), (0x26, ("", "%")),
                  (0x26, ("k", "1"))]
    p = connected(source)
    for topic in topics:
        assert p.publish(topic, topic, 1, retain=True, p=properties) < 0x80
    lines = checked_output(ctl(w, source, "export"))
    assert lines.replace("\n", "").isprintable() and lines.count("\n") == len(topics), lines
    checked_output(ctl(w, target, "import", "-", stdin=lines))
    for topic in topics:
        sent, got = (subscribed(n, topic, 1).expect(PUBLISH) for n in (source, target))
        assert (got.topic, got.payload, got.props) == (topic, topic.encode(), sent.props) and len(got.props) == len(properties)


def test_invalid_import_changes_nothing(w):
    n, _ = api_node(w)
    good = '{"kind":"role","name":"r","rules":["read a"]}\n{"kind":"retained","topic":"t","payload":"x"}\n'
    user, sub = '"kind":"user","name":"u",', '"kind":"subscription","clientId":"c",'
    message = '"kind":"retained","topic":"m","payload":"x",'
    for bad, named in ((user + '"role":["r"]', '"role"'), (user + '"enabled":false', '"enabled"'),
                       (user + '"password":"plain"', "password"), (user + '"tenant":"none"', "tenant"),
                       (user + '"rules":["red a"]', '"red"'), ('"kind":"role","name":"s","rules":"read a"', '"rules"'),
                       (sub + '"topicFilter":"a","noLocal":"true"', '"noLocal"'), (sub + '"topicFilter":"a#"', "a#"),
                       (message + '"qos":"1"', '"qos"'), (message + '"expirySeconds":-1', '"expirySeconds"'),
                       (message + '"properties":{"userProperties":[["k"]]}', '"userProperties"'),
                       (message + '"properties":{"responseTopic":"#"}', '"responseTopic"')):
        code, _, err = ctl(w, n, "import", "-", stdin=good + "{%s}\n" % bad)
        assert code == 65 and named in err and "line 3: " in err and "Nothing was changed" in err, (bad, code, err)
    assert checked_output(ctl(w, n, "export")) == ""
