"""Backups of a running cluster, and restores into others.  SPDX-License-Identifier: Apache-2.0"""
import os
import random
import select
import socket
import subprocess
import threading
import time

from api_cases import OPERATE, ask, cluster_with_api, members_full, node, same, wait_detached
from cluster_cases import PATIENCE, RECOVERY_TIMEOUT, acked, again, connected, subscribed
from ctl_cases import ctl, done, tool
from mqtt import Client

KEPT = dict(clean=False, p=[(0x11, 3600)])
BIG = "x" * (1 << 20)


class Counting(threading.Thread):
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
                again(lambda: acked(self.client, side, str(self.number)), within=RECOVERY_TIMEOUT)
                self.slowest = max(self.slowest, time.monotonic() - at)
            self.number += 1

    def end(self):
        self.is_over = True
        self.join()
        self.client.disconnect()


def queue_of(n, name, topic):
    """The queued messages of the session. A new message to this topic of its subscription marks their end.
    Retries the connections and the publish, because callers may have restored a backup."""
    c = again(lambda: connected(n, name, **KEPT), within=RECOVERY_TIMEOUT)
    got = [c.message(PATIENCE)]
    again(lambda: acked(connected(n), topic, "after"), within=RECOVERY_TIMEOUT)
    got += iter(lambda: c.message(PATIENCE), (topic, "after"))
    c.disconnect()
    return got


def run_relayed(w, n, interrupt, size, *argv):
    """Runs bilrostctl through a relay, which calls interrupt(process) when `size` bytes have passed. Returns exit code
    and output."""
    path, peer, end = os.path.join(n.dir, "relay.sock"), {}, time.monotonic() + 2 * PATIENCE
    with socket.create_server(path, family=socket.AF_UNIX) as relay:
        process = w.spawn(tool(w), "-H", "unix:" + path, *argv)
        while process.poll() is None:
            assert time.monotonic() < end, "bilrostctl does not end"
            for s in select.select([relay, *peer], [], [], 0.1)[0][:1]:
                if s is relay:
                    client, server = relay.accept()[0], socket.socket(socket.AF_UNIX)
                    server.connect(os.path.join(n.dir, "api.sock"))
                    peer.update({client: server, server: client})
                    continue
                try:
                    peer[s].sendall(data := s.recv(1 << 18))
                except ConnectionError:
                    data = b""
                if not data:
                    peer.pop(peer[s]).close()
                    peer.pop(s).close()
                if 0 < size <= len(data):
                    interrupt(process)
                size -= len(data)
    for s in peer:
        s.close()
    os.unlink(path)
    out = process.stdout.read()
    assert size <= 0, "bilrostctl ended before the interruption: " + out
    return process.returncode, out


def check(w, n, before):
    """The restored cluster has the state that the other one had at one moment."""
    left, right = ([int(body) for _, body in queue_of(n, name, name)] for name in ("left", "right"))
    assert left == list(range(len(left))) and right == list(range(len(right))), (left, right)
    assert len(right) >= before and len(right) <= len(left) <= len(right) + 1, (before, len(left), len(right))
    assert [len(body) for _, body in queue_of(n, "big", "big/1")] == [len(BIG)] * 40
    assert queue_of(n, "wide", "wide/x")[:20] == [("wide/%d" % i, "to all") for i in range(20)]
    out = done(ctl(w, n, "retain", "r/#"))
    assert [line.split()[0] for line in out.splitlines()[1:]] == ["r/%d" % i for i in range(9)], out
    # A member of a shared subscription gets its message; the deleted one is not restored.
    again(lambda: acked(connected(n), "work", "one"), within=RECOVERY_TIMEOUT)
    assert ("work", "one") in queue_of(n, "worker", "work")
    rule = '"maxCommandsPerSecond":777'  # it arrives by gossip
    again(lambda: same(rule in done(ctl(w, n, "--json", "balancer", "inbox.store")).replace(" ", ""), True))


def test_backup_under_load_is_restored_into_a_cluster_of_another_size(w):
    nodes, ports = cluster_with_api(w, 3)
    again(lambda: members_full(ports[0], 3))
    for name, flt in (("left", "left"), ("right", "right"), ("big", "big/#"), ("wide", "wide/#"), ("worker", "$share/g/work")):
        subscribed(nodes[0], flt, 1, name, **KEPT).disconnect()
    for i in range(20):  # a long message is stored once for all
        subscribed(nodes[i % 3], "wide/#", 1, "wide-%d" % i, **KEPT).disconnect()
    done(ctl(w, nodes[0], "balancer", "rules", "inbox.store", "RangeSplitBalancer", '{"maxCommandsPerSecond": 777}'))
    p = connected(nodes[1])
    for i in range(20):
        acked(p, "wide/%d" % i, "to all")
    for i in range(9):
        done(ctl(w, nodes[0], "retain", "set", "r/%d" % i, "kept"))
    for i in range(40):
        acked(p, "big/%d" % i, BIG)
    load = Counting(nodes[0])
    again(lambda: same(load.number > 20, True))
    path = os.path.join(nodes[0].dir, "backup")
    load.slowest, before = 0, load.number

    def kill_node(_):
        w.note("slowest PUBACK while a backup begins: %.0f ms" % (1000 * load.slowest))
        nodes[2].kill()
    same(run_relayed(w, nodes[0], kill_node, 10 * len(BIG), "backup", path), (0, ""))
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
            again(lambda: members_full(ports[0], 3 if count == 5 else count))
            again(lambda: done(ctl(w, others[0], "range", "split", "inbox.store",
                                   done(ctl(w, others[0], "range", "inbox.store")).split("\n")[1].split()[0],
                                   b"default\0\x80".hex())))
        path = others[0].file("backup", "")
        with open(path, "wb") as f:
            f.write(saved)
        assert done(ctl(w, others[0], "--yes", "restore", path)) == ""
        check(w, others[-1], before)
        for n in others:
            n.kill()


def test_damaged_backup_is_rejected(w):
    n, _ = node(w, data=True)
    subscribed(n, "a", 1, "stays", **KEPT).disconnect()
    acked(connected(n), "a", "first")
    path = os.path.join(n.dir, "backup")
    done(ctl(w, n, "backup", path))
    with open(path, "rb") as f:
        good = f.read()
    acked(connected(n), "a", "second")
    rng = random.Random(7)
    for i in range(40):
        bad = bytearray(good)
        if i % 2:
            del bad[rng.randrange(len(bad)):]
        else:
            bad[rng.randrange(len(bad))] ^= 1 << rng.randrange(8)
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


def test_interrupted_restore_can_be_repeated(w):
    n, _ = node(w, data=True)
    subscribed(n, "big/#", 1, "big", **KEPT).disconnect()
    p = connected(n)
    for i in range(30):
        acked(p, "big/%d" % i, BIG + str(i) + os.urandom(1 << 19).hex())
    sock = "unix:" + os.path.join(n.dir, "api.sock")
    path = os.path.join(n.dir, "backup")
    with open(path, "wb") as f:  # to standard output
        assert subprocess.run([tool(w), "-H", sock, "backup", "-"], stdout=f, timeout=100, check=False).returncode == 0
    acked(p, "big/x", "later")
    subscribed(n, "big/#", 1, "new", **KEPT).disconnect()
    for size in (len(BIG), 10 * len(BIG)):
        run_relayed(w, n, subprocess.Popen.kill, size, "--yes", "restore", path)
    with open(path, "rb") as f:
        r = subprocess.run([tool(w), "-H", sock, "--yes", "restore", "-"], stdin=f, capture_output=True, timeout=100, check=False)
    assert (r.returncode, r.stdout, r.stderr) == (0, b"", b""), r
    assert [t for t, _ in queue_of(n, "big", "big/y")] == ["big/%d" % i for i in range(30)]
    assert "new" not in done(ctl(w, n, "session", "list"))
    assert done(ctl(w, n, "pub", "big/z", "1")) == "OK\n"
    assert n.stop() == 0


def test_exported_sessions_are_imported(w):
    n, port = node(w, data=True)
    subscribed(n, "a/#", 1, "away", **KEPT).disconnect()
    wait_detached(port, "away")
    done(ctl(w, n, "retain", "set", "r/text", 'with "quotes" and ü'))
    assert ask(port, "POST", "/retain", token=OPERATE, body=b"\xff\0\n", tenant_id="default", topic="r/bytes", qos=1,
               client_type="t") == (200, "RETAINED")
    lines = done(ctl(w, n, "export"))
    assert len(lines.splitlines()) == 3 and done(ctl(w, n, "export", "subscription")) == lines.splitlines()[2] + "\n", lines

    def restored():
        assert done(ctl(w, n, "export")).splitlines() == lines.splitlines()
        c = Client(n.port, 5)
        c.connect("away", **KEPT)
        again(lambda: acked(connected(n), "a/b", "it is subscribed"), within=RECOVERY_TIMEOUT)
        assert c.message(PATIENCE) == ("a/b", "it is subscribed")
        c.disconnect()
        wait_detached(port, "away")  # an import refuses a connected client

    def emptied():
        for topic in ("r/text", "r/bytes"):
            done(ctl(w, n, "retain", "clear", topic))
        again(lambda: done(ctl(w, n, "session", "delete", "away")))
        assert done(ctl(w, n, "export")) == ""

    # In the formats of editors, spreadsheets and other systems.
    for how, text in (("utf-8", lines), ("utf-8-sig", lines.replace("\n", "\r\n")), ("utf-16", lines), ("utf-16-le", "\ufeff" + lines),
                      ("utf-8", lines.rstrip("\n")), ("utf-8", lines.replace("\n", "\n\n  \n"))):
        emptied()
        with open(n.file("lines", ""), "wb") as f:
            f.write(text.encode(how))
        assert done(ctl(w, n, "import", f.name)) == ""
        restored()
    assert done(ctl(w, n, "import", "-", stdin=lines)) == ""  # what is there already does no harm
    restored()
    good = lines.splitlines()
    for i, bad in enumerate(("{", '{"kind":"user"}', '{"kind":"retained","topic":"x"}', '{"kind":"retained","topic":"x","payload":"y","qos":3}',
                             '{"kind":"retained","topic":"x","payloadBase64":"?"}', '{"kind":"subscription","clientId":"x"}',
                             good[0] + ",", "[1]")):
        code, out, err = ctl(w, n, "import", "-", stdin='{"kind":"retained","topic":"new","payload":"x"}\n\n%s\n' % bad)
        assert code == 65 and out == "" and "line 3: " in err and "Nothing was changed" in err, (i, code, err)
    code, _, err = ctl(w, n, "import", "-", stdin='{"kind":"retained","topic":"a/#","payload":"x"}\n')
    assert code == 1 and "UNACCEPTED_TOPIC" in err and "line 1 was refused" in err, err
    live = connected(n, "live")
    code, _, err = ctl(w, n, "import", "-", stdin='{"kind":"subscription","clientId":"live","topicFilter":"x"}\n')
    assert code == 1 and "the client is connected" in err, err
    live.disconnect()
    assert done(ctl(w, n, "export")) == lines
