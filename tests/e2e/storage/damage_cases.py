"""A node that restarts with an old, damaged, empty or full disk.  SPDX-License-Identifier: Apache-2.0"""
import glob
import json
import os
import random
import re
import shutil
import subprocess
import time

import mqtt
from api import READ, api_get, api_request, with_api
from case_runner import slow
from clients import PERSISTENT, connected, publish_acked, subscribed
from clusters import wait_three_voters
from deadlines import DEADLINE
from logs import wait_written
from names import topic
from paths import BENCH
from queues import Sessions
from ranges import session_leader
from waiting import CLUSTER_TIMEOUT, RECOVERY_TIMEOUT, assert_equal, retry


def kill_and_unmount(w, mounts):
    for n in w.nodes:
        if n.process:
            n.kill()
    for m in mounts:
        subprocess.run(["umount", m], capture_output=True, check=False)


def data_of(n):
    return os.path.join(n.dir, "data")


def flip_bits(paths, rng, count):
    """Flips bits of these files in places that were written."""
    written = {}
    for path in paths:
        with open(path, "rb") as f:
            written[path] = len(f.read().rstrip(b"\0"))  # segments of the log are allocated in advance
    paths = sorted(p for p in written if written[p])
    for _ in range(count):
        path = rng.choice(paths)
        with open(path, "r+b") as f:
            at = rng.randrange(written[path])
            f.seek(at)
            b = f.read(1)
            f.seek(at)
            f.write(bytes([b[0] ^ 1 << rng.randrange(8)]))


def log_text(n):
    wait_written(n)
    with open(os.path.join(n.dir, "log"), errors="replace") as f:
        return f.read()


def start_node(n):
    """Starts the node. If it refuses its data, it explains why, and gets an empty disk as OPERATE describes. Returns
    whether it kept its data."""
    before = len(log_text(n))
    n.launch()
    try:
        n.wait()
        return True
    except RuntimeError:
        assert n.process.poll() is not None, "neither up nor ended"
    output = log_text(n)[before:]
    assert n.process.returncode > 0 and any(x in output for x in ("damaged", "cannot be opened")), (n.process.returncode, output)
    shutil.rmtree(data_of(n))
    n.start()
    return False


def check_restarts(w, damage):
    """The third node restarts twice with the disk that damage(node, round) leaves. No acknowledged message is missing,
    and it serves as before."""
    nodes = w.cluster(3)
    s = Sessions(nodes[0], 9)
    wait_three_voters(nodes)
    s.send(nodes[1], "first", within=0)
    for i in range(2):
        nodes[2].kill()
        damage(nodes[2], i)
        s.send(nodes[i % 2], "while it was away %d" % i)
        start_node(nodes[2])
        s.send(nodes[(i + 1) % 2], "when it was back %d" % i)
        s.read(s.names[i], nodes[2])
    for i, name in enumerate(s.names):
        if s.read_count[name] < len(s.sent[name]):
            s.read(name, nodes[i % 3])


def test_node_with_an_old_disk_loses_no_message(w):
    def damage(n, i):
        if i == 0:
            shutil.copytree(data_of(n), n.dir + "/copy")
        else:
            shutil.rmtree(data_of(n))
            shutil.copytree(n.dir + "/copy", data_of(n))
    check_restarts(w, damage)


def test_node_with_a_damaged_raft_log_loses_no_message(w):
    seed = random.getrandbits(30)
    print("seed %d" % seed)
    rng = random.Random(seed)
    check_restarts(w, lambda n, i: flip_bits(glob.glob(data_of(n) + "/log/*.rlog"), rng, 5))


def test_node_with_damaged_rows_loses_no_message(w):
    seed = random.getrandbits(30)
    print("seed %d" % seed)
    rng = random.Random(seed)
    check_restarts(w, lambda n, i: flip_bits(glob.glob(data_of(n) + "/state/*/*"), rng, 5))


def test_node_with_an_empty_disk_loses_no_message(w):
    check_restarts(w, lambda n, i: shutil.rmtree(data_of(n)))


def fill(f):
    try:
        while f.write(b"x" * 65536):
            pass
    except OSError:
        pass


@slow("needs much processor time")
def test_leader_with_a_full_disk_is_replaced_in_time(w):
    """Under load, the leader of the inbox ranges has a full disk for longer than a publish waits."""
    ports, mounts = [], []

    def prepare(n):
        ports.append(with_api(n))
        os.mkdir(data_of(n))
        if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=300m", "none", data_of(n)], capture_output=True, check=False).returncode:
            raise w.skip("may not mount")
        mounts.append(data_of(n))
    try:
        nodes = w.cluster(3, prepare=prepare)
        wait_three_voters(nodes)
        hosts = [x for n in nodes for x in ("--host", "127.0.0.1:%d" % n.port)]
        load = w.spawn(BENCH, "failover", "--json", "--qos", "1", "--mqtt", "5", "--publishers", "10", "--rate", "200",
                       "--prefix", "led", "--seconds", "900", "--drain", "60", *hosts)
        time.sleep(3)  # of load
        full = nodes.index(session_leader(nodes, "led-s0"))
        with open(os.path.join(data_of(nodes[full]), "filler"), "wb", buffering=0) as f:
            end = time.monotonic() + 9
            while time.monotonic() < end:
                fill(f)
                time.sleep(0.1)
        os.unlink(os.path.join(data_of(nodes[full]), "filler"))
        load.terminate()  # it waits for pending messages
        out, _ = load.communicate(timeout=3 * DEADLINE)
        r = json.loads(out[out.index("{"):])
        assert r["ok"] and r["refused"] == 0 and r["lost"] == 0, r
    finally:
        kill_and_unmount(w, mounts)


@slow("takes about 15 s")
def test_single_node_with_a_full_disk_refuses_writes(w):
    """A single node refuses publishes while its disk is full, and still serves subscribers. Later everything works
    again. (The largest queue that can be configured, so that only the disk sets the limit.)"""
    n = w.node(data=True, config="tenants : { default : { SessionInboxSize = 65535; }; };\n")
    port = with_api(n)
    data = data_of(n)
    os.mkdir(data)
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m", "none", data], capture_output=True, check=False).returncode:
        raise w.skip("may not mount")
    try:
        n.start().wait_ready()
        t = topic("full")
        p, live, keeper = connected(n), subscribed(n, t + "/live", 0), "keeper-%d" % random.getrandbits(30)
        subscribed(n, t + "/kept", 1, keeper, **PERSISTENT).disconnect()
        publish_acked(p, t + "/kept", "first")

        def retained():
            reason = p.publish(t + "/retained", "kept", 1, retain=True)
            assert reason in (0, 0x10), reason
        retry(retained)

        def not_ready():
            assert api_request(port, "GET", "/readyz")[0] == 503

        def subscribes(c, topic_filter):
            c.send(mqtt.SUBSCRIBE, 2, b"\0\1\0" + mqtt.text(topic_filter) + b"\0")
            answer = c.recv()
            assert answer.codes == [0] if answer.kind == mqtt.SUBACK else answer.reason == 0x89
            return answer.kind == mqtt.SUBACK

        refused, sent, end = 0, ["first"], time.monotonic() + 2 * DEADLINE
        with open(os.path.join(data, "filler"), "wb", buffering=0) as f:
            while not refused:  # a batch that is held back or fits into the log still succeeds
                assert time.monotonic() < end
                fill(f)
                body = "%d " % len(sent) + "x" * 60000
                reason = p.publish(t + "/kept", body, 1)
                if reason == 0:
                    sent.append(body)
                refused = reason >= 0x80  # by a failed write, or by the queue once the node has measured the disk
            assert reason in (0x80, 0x83, 0x97), reason
            # Each store notices the full disk at its own next write. Until then, subscriptions fit into the log.
            late, count = retry(lambda: connected(n), within=RECOVERY_TIMEOUT), 0
            # These filters differ in two levels, so no wide route covers them.
            while subscribes(late, t + "/%d/%d" % (count, count)):  # fails after as long as a publish waits
                assert time.monotonic() < end
                fill(f)
                count += 1
                time.sleep(0.1)
        assert "no disk space left for" in log_text(n), log_text(n)
        for event, about in (("(QOS1_DIST_ERROR|OVERFLOWED)", "/kept"), ("MATCH_ERROR", "/%d/%d" % (count, count))):
            assert re.search(r" %s: .* client_id=\S+( address=\S+)? topic=%s\n" % (event, t + about), log_text(n)), log_text(n)
        p.publish(t + "/live", "through", 0)
        assert live.message(CLUSTER_TIMEOUT) == (t + "/live", "through")
        status, output = api_request(port, "GET", "/retain", token=READ, tenant_id="default", topic_filter=t + "/#")
        assert status == 200 and t + "/retained" in output, output
        retry(not_ready)
        os.unlink(os.path.join(data, "filler"))
        retry(lambda: publish_acked(p, t + "/kept", "last"), within=2 * RECOVERY_TIMEOUT)
        retry(lambda: assert_equal("there is space again" in log_text(n), True))
        n.kill()
        n.start()
        c, got = retry(lambda: connected(n, keeper, **PERSISTENT), within=RECOVERY_TIMEOUT), []
        while not got or got[-1] != "last":
            got.append(c.message(CLUSTER_TIMEOUT)[1])
        assert [x for x in got if x in sent] == sent, [x[:9] for x in got]  # a refused one may have been stored later
    finally:
        n.kill()
        subprocess.run(["umount", data], capture_output=True, check=False)


def restart_on_a_full_disk(w, count):
    """The last node has a small disk, and is killed twice while that is full."""
    ports, mounts = [], []

    def prepare(n):
        ports.append(with_api(n))
        if len(ports) == count:
            os.mkdir(data_of(n))
            if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=250m", "none", data_of(n)], capture_output=True,
                              check=False).returncode:
                raise w.skip("may not mount")
            mounts.append(data_of(n))

    def retain(n, body):
        assert connected(n).publish("kept", body, 1, retain=True) < 0x80

    def assert_read(n, body):
        assert_equal(subscribed(n, "kept", 0).message(CLUSTER_TIMEOUT), ("kept", body))
    try:
        nodes = w.cluster(count, prepare=prepare)
        n, filler = nodes[-1], os.path.join(mounts[0], "filler")
        if count > 1:
            wait_three_voters(nodes)
        retry(lambda: retain(n, "before"), within=RECOVERY_TIMEOUT)
        p = connected(n)
        for i in range(40):  # the kill loses the last of them from the state, but not from the log
            assert p.publish("large/%d" % i, os.urandom(30000).hex(), 1, retain=True) < 0x80
        for _ in range(2):
            retry(lambda: assert_equal(sum(e.stat().st_size for e in os.scandir(mounts[0]) if e.name == "RESERVE") > 1 << 20, True),
                  within=RECOVERY_TIMEOUT)
            n.kill()
            with open(filler, "ab", buffering=0) as f:
                fill(f)
            n.start()
            retry(lambda: assert_equal(len(api_get(ports[-1], "/retain", tenant_id="default", payload="true")["messages"]), 41),
                  within=2 * RECOVERY_TIMEOUT)
        os.unlink(filler)
        retry(lambda: retain(n, "after"), within=2 * RECOVERY_TIMEOUT)
        retry(lambda: assert_read(n, "after"), within=RECOVERY_TIMEOUT)
        retry(lambda: assert_equal(api_request(ports[-1], "GET", "/readyz")[0], 200), within=RECOVERY_TIMEOUT)
    finally:
        kill_and_unmount(w, mounts)


@slow("takes about 10 s")
def test_single_node_starts_on_a_full_disk(w):
    restart_on_a_full_disk(w, 1)


@slow("takes about 15 s")
def test_member_starts_on_a_full_disk(w):
    restart_on_a_full_disk(w, 3)
