"""Real nodes with network partitions, paused processes, crashes and restarts.  SPDX-License-Identifier: Apache-2.0

Cases with their own network need root and network namespaces, and are skipped without them."""
import os
import re
import shutil
import subprocess
import time

from case_runner import slow
from clients import publish_acked
from deadlines import DEADLINE
from mqtt import PUBACK, PUBREC
from names import topic
from virtual_cluster import VIRTUALCLUSTER, Nodes, members_of, node_json, node_request
from waiting import RECOVERY_TIMEOUT, expect, retry


@slow("takes about 10 s")
def test_virtualcluster_starts_all_nodes_again_in_turn(w):
    with Nodes(w) as n:
        n.run("whole")
        for command in "kill", "start":
            for i in "123":
                n.run(command, i)
        n.run("whole")


@slow("takes about 10 s")
def test_virtualcluster_commands_affect_only_its_nodes(w):
    with Nodes(w, 2) as n:
        def status():
            return n.run("status").splitlines()

        def fails(expected, *argv):
            r = subprocess.run([VIRTUALCLUSTER, *argv, "-d", n.dir], env=n.env, capture_output=True, text=True, timeout=DEADLINE, check=False)
            assert r.returncode != 0 and expected in r.stderr, (argv, r)

        def pid_of(i):
            with open(os.path.join(n.home(i), "pid")) as f:
                return f.read().strip()
        line = "n1 pid=%s mqtt=%s api=%s running" % (pid_of(1), n.mqtt[1], n.api[1])
        assert status()[0] == line and len(status()) == 2, (line, status())
        fails("has a cluster", "up")
        fails("there is no n7", "kill", "7")
        fails("needs a node number", "stop")
        fails("made with up --netns", "cut", "1")
        fails("n1 is running", "wipe", "1")
        out = subprocess.run([VIRTUALCLUSTER, "exec", "-d", n.dir, "--", "sh", "-c", "echo $NODES $MQTT_1 $API_2"], env=n.env,
                             capture_output=True, text=True, timeout=DEADLINE, check=True).stdout.split()
        assert out == ["2", n.mqtt[1], n.api[2]], out
        n.run("pause", "2")
        n.until("n2 has taken the signal", 10, lambda: status()[1].endswith(" paused"))
        n.run("resume", "2")
        assert status()[1].endswith(" running"), status()
        old = pid_of(2)
        n.run("kill", "2")
        assert status()[1] == "n2 stopped mqtt=%s api=%s" % (n.mqtt[2], n.api[2]), status()
        n.run("start", "2")
        assert pid_of(2) != old and status()[1].endswith(" running"), status()
        assert "is already running" in n.run("start", "2")
        n.run("stop", "2")
        # the file has the number of a process that is not ours: it must not be signalled
        with subprocess.Popen(["sleep", "600"]) as other:
            with open(os.path.join(n.home(2), "pid"), "w") as f:
                f.write("%d\n" % other.pid)
            fails("n2 is not running", "kill", "2")
            one = int(pid_of(1))
            n.run("down")
            assert other.poll() is None
            other.kill()
        assert not os.path.exists(n.dir)
        retry(lambda: expect(not os.path.exists("/proc/%d" % one) or ") Z " in open("/proc/%d/stat" % one).read()))


@slow("takes about 25 s")
def test_isolated_node_rejoins(w):
    with Nodes(w, netns=True) as n:
        n.until_live(3, (1, 2, 3), 10)
        n.run("whole")
        t = topic("cut")
        s, p = n.client(2), n.client(1)
        assert s.subscribe((t, 1)) == [1]
        publish_acked(p, t, "before")
        assert s.message() == (t, "before")
        there = n.client(3)  # stays connected to the isolated node; with QoS 1 only for half a minute
        assert there.subscribe((t + "/far", 0)) == [0]
        publish_acked(p, t + "/far", "before")
        assert there.message() == (t + "/far", "before")
        n.run("cut", "3")
        n.until_live(2, (1, 2), 12)
        n.until("n3 says that it is cut off", 20, lambda: readiness(n, 3)[0] == 503)
        assert re.search("isolated|no leader", readiness(n, 3)[1]), readiness(n, 3)
        for k in range(20):
            retry(lambda: publish_acked(p, t, "during %d" % k), within=RECOVERY_TIMEOUT)
            assert s.message() == (t, "during %d" % k)
        n.until("the isolated node notices too", 12, lambda: n.count_of(3, "is dead") >= 2)
        n.run("heal", "3")
        n.until_live(3, (1, 2, 3), 25)
        late = retry(lambda: n.client(3), within=RECOVERY_TIMEOUT)
        retry(lambda: expect(late.subscribe((t, 1)) == [1]))
        retry(lambda: publish_acked(p, t, "after"), within=RECOVERY_TIMEOUT)
        assert late.message() == (t, "after")
        retry(lambda: publish_acked(p, t + "/far", "after"), within=RECOVERY_TIMEOUT)  # its subscriptions are still known
        assert there.message() == (t + "/far", "after")
        for i in (1, 2):  # no other node was declared dead
            assert n.count_of(i, "is dead") == 1, n.log(i)


@slow("waits for the end of a partition")
def test_partitioned_bootstrap_creates_one_cluster(w):
    with Nodes(w, 2, netns=True) as a, Nodes(w, 2, netns=True) as b:
        for one, other in ((a, b), (b, a)):
            one.until_live(2, (1, 2), 60)
            assert one.mqtt[1].rsplit(".", 1)[0] != other.mqtt[1].rsplit(".", 1)[0]
            retry(lambda: other.client(1), within=RECOVERY_TIMEOUT).disconnect()


@slow("takes about 20 s")
def test_node_with_blocked_udp_stays_a_member(w):
    with Nodes(w, netns=True) as n:
        n.until_live(3, (1, 2, 3), 10)
        n.block(2, "meta l4proto udp")
        end = time.monotonic() + 15
        while time.monotonic() < end:
            assert all(n.live(i) == 3 for i in (1, 2, 3))
            time.sleep(0.2)
        for i in (1, 2, 3):
            assert n.count_of(i, "is dead") == 0, n.log(i)
        n.until("the problem is reported", 60, lambda: all(n.count_of(i, "answers over TCP but not over UDP") for i in (1, 2, 3)))


@slow("takes about 10 s")
def test_node_with_blocked_tcp_stays_a_member(w):
    with Nodes(w, netns=True) as n:
        n.until_live(3, (1, 2, 3), 10)
        n.block(2, "tcp dport 8899", "tcp sport 8899")
        n.until("the problem is reported", 60, lambda: any(n.count_of(i, "answers over UDP but not over TCP") for i in (1, 2, 3)))
        for i in (1, 2, 3):
            assert n.live(i) == 3 and n.count_of(i, "is dead") == 0, n.log(i)


class CpuLimit:
    """Limits a process to this share of one core; needs root and control groups."""

    def __init__(self, w, percent):
        self.parent = next((d for d in ("/sys/fs/cgroup/cpu", "/sys/fs/cgroup") if os.path.isdir(d)), "")
        self.dir = os.path.join(self.parent, "bilrost-test-%d" % os.getpid())
        try:
            os.mkdir(self.dir)
            if os.path.exists(os.path.join(self.dir, "cpu.max")):
                self.write("cpu.max", "%d 100000" % (percent * 1000))
            else:
                self.write("cpu.cfs_quota_us", percent * 1000)
        except OSError as e:
            self.__exit__()
            raise w.skip("may not limit a process: %s" % e)

    def write(self, name, value, where=None):
        with open(os.path.join(where or self.dir, name), "w") as f:
            f.write(str(value))

    def take(self, pid):
        self.write("cgroup.procs", pid)
        self.pid = pid

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if hasattr(self, "pid"):
            self.write("cgroup.procs", self.pid, self.parent)
        if os.path.isdir(self.dir):
            os.rmdir(self.dir)


@slow("takes about 45 s")
def test_node_with_a_tenth_of_a_core_stays_a_member(w):
    """The clients send more than the node can process. They wait, and no node is declared dead."""
    load = os.path.join(os.path.dirname(w.args.broker), "bilrost-bench")
    with Nodes(w) as n, CpuLimit(w, 10) as share:
        n.until_live(3, (1, 2, 3), 10)
        n.run("whole")
        with open(os.path.join(n.home(3), "pid")) as f:
            share.take(int(f.read()))
        clients = w.spawn(load, "pairs", "--qos", "1", "--publishers", "50", "--count", "1000000", "--host", n.mqtt[3])
        end = time.monotonic() + 40
        while time.monotonic() < end:
            assert n.live(1) == 3 and n.live(2) == 3, n.log(1)
            time.sleep(0.5)
        assert clients.poll() is None, clients.stdout.read()  # the members were alive all the time
        clients.kill()
        for i in (1, 2, 3):
            assert n.count_of(i, "is dead") == 0, n.log(i)
        assert "nr_throttled 0\n" not in open(os.path.join(share.dir, "cpu.stat")).read()


@slow("waits until the node counts as dead")
def test_paused_process_rejoins_with_its_identity(w):
    with Nodes(w) as n:
        n.until_live(3, (1, 2, 3), 10)
        n.run("pause", "3")
        n.until_live(2, (1, 2), 12)
        n.run("resume", "3")
        n.until_live(3, (1, 2, 3), 5)
        n.until("n3 reports the pause", 10, lambda: n.count_of(3, "cluster.stalled"))
        assert n.count_of(3, "is dead") == 0, n.log(3)  # the paused node itself caused the delay


def test_leaving_node_is_known_immediately(w):
    with Nodes(w) as n:
        n.until_live(3, (1, 2, 3), 10)
        n.run("whole")
        was = {i: n.count_of(i, "does not answer") for i in (1, 2)}  # a node may answer late while it starts
        n.run("stop", "3")
        n.until_live(2, (1, 2), 2)
        for i in (1, 2):
            n.until("n%d logs it" % i, 10, lambda: n.count_of(i, "has left"))
            assert n.count_of(i, "has left") == 1 and n.count_of(i, "does not answer") == was[i], n.log(i)


@slow("restarts a node many times")
def test_repeated_restarts_of_a_node(w):
    with Nodes(w) as n:
        n.until_live(3, (1, 2, 3), 10)
        for i in (3, 1):  # the second one is the seed of the others, and has no seeds itself
            others = [k for k in (1, 2, 3) if k != i]
            was = {k: n.count_of(k, "is alive") for k in others}
            n.run("kill", str(i))
            n.run("start", str(i))
            n.until("the new life of n%d is known" % i, 10, lambda: all(n.count_of(k, "is alive") > was[k] for k in others))
            n.until_live(3, (1, 2, 3), 10)
        # a new identity at the same address: the old one is declared dead at once
        n.run("kill", "2")
        shutil.rmtree(os.path.join(n.home(2), "data"))
        was = {k: n.count_of(k, "is dead") for k in (1, 3)}
        n.run("start", "2")
        n.until("the old identity is dead", 4, lambda: all(n.count_of(k, "is dead") > was[k] for k in (1, 3)))
        n.until_live(3, (1, 2, 3), 5)


def readiness(n, i):
    return node_request(n, i, "/readyz")


@slow("takes about 15 s")
def test_full_disk_is_reported_to_other_nodes(w):
    """The node with the full disk stays a member, reports the problem, and leads nothing. Then space is freed."""
    with Nodes(w) as n:
        data = os.path.join(n.home(3), "data")
        n.until_live(3, (1, 2, 3), 10)
        n.run("whole")
        n.run("stop", "3")
        saved = data + ".kept"
        os.rename(data, saved)
        os.mkdir(data)
        if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m", "none", data], capture_output=True,
                          check=False).returncode:
            raise w.skip("may not mount")
        try:
            shutil.copytree(saved, data, dirs_exist_ok=True)
            n.run("start", "3")
            n.until_live(3, (1, 2, 3), 30)
            _, three = members_of(n, 3)
            n.until("n3 is well", 30, lambda: not members_of(n, 1)[0][three]["storageFailed"])

            def ranges():
                return [r for x in ("dist.worker", "inbox.store", "retain.store", "accounts.store")
                        for r in node_json(n, 1, "/store/ranges", store_name=x)]

            def make_leader():  # the balancer may move the leader back before n1 has seen it
                found = ranges()
                assert found
                r = found[0]
                if r.get("leader") != three:
                    node_json(n, 1, "/store/range/transfer", "PUT", store_name=r["store"], range_id=r["id"], node_id=three)
            retry(make_leader)
            filler = os.path.join(data, "filler")
            with open(filler, "wb", buffering=0) as f:
                try:
                    while f.write(b"x" * 65536):
                        pass
                except OSError:
                    pass
            # the log has a spare segment: only writes beyond it fail
            c = retry(lambda: n.client(1), within=RECOVERY_TIMEOUT)
            t = topic("full")
            # with a persistent session, publishes reach every log
            persistent = retry(lambda: n.client(1, "keeps-full", clean=False), within=RECOVERY_TIMEOUT)
            retry(lambda: expect(persistent.subscribe((t, 1)) == [1]))

            def is_reported():
                retry(lambda: publish_acked(c, t, "x" * 60000), within=RECOVERY_TIMEOUT)
                return members_of(n, 1)[0][three]["storageFailed"]
            n.until("n1 knows that the disk is full", 60, is_reported)
            n.until("n3 is not ready", 10, lambda: readiness(n, 3)[0] == 503)
            assert "the disk is full" in readiness(n, 3)[1], readiness(n, 3)
            status = subprocess.run([os.path.join(os.path.dirname(w.args.broker), "bilrostctl"), "-H",
                                     "unix:" + os.path.join(n.home(1), "api.sock"), "status"], capture_output=True, text=True,
                                    check=False)
            screen = status.stdout
            assert status.returncode == 1, screen
            assert re.search("critical: node [^ ]+/%s is not ready: the disk is full: .*\n    -> free space under data_dir" % three[:8], screen), screen
            n.until("n3 leads nothing", 60, lambda: three not in [r.get("leader") for r in ranges()])
            assert members_of(n, 1)[0][three]["state"] in ("alive", "suspect"), members_of(n, 1)
            os.unlink(filler)
            n.until("n3 is well again", 30, lambda: not members_of(n, 1)[0][three]["storageFailed"])
        finally:
            n.run("kill", "3")
            subprocess.run(["umount", data], capture_output=True, check=False)


@slow("waits for the timeouts of a link", "timing")
def test_clean_sessions_get_messages_from_a_node_without_a_link(w):
    """There is a quorum, so no publish is refused: the third node relays the messages."""
    with Nodes(w, netns=True) as n:
        n.until_live(3, (1, 2, 3), 10)
        n.run("whole")
        t = topic("relayed")
        s, p = n.client(1), n.client(2)
        assert s.subscribe((t, 1)) == [1]

        def exchange(name, qos, count):
            payloads = ["%s %d" % (name, k) for k in range(count)]
            for payload in payloads:
                assert p.publish(t, payload, qos) in (None, 0), payload
            assert [s.message()[1] for _ in payloads] == payloads

        exchange("before", 1, 1)
        n.run("part", "1", "2")
        exchange("first", 1, 1)
        for qos in (0, 1, 2):
            exchange("during", qos, 10)
        n.run("join", "1", "2")
        end = time.monotonic() + 8  # longer than the delay between two attempts to connect
        while time.monotonic() < end:
            exchange("after", 0, 200)
        n.run("kill", "3")
        n.until_live(2, (1, 2), 30)
        exchange("direct", 1, 10)


def switch_leader_balancers(n, action):
    for store in {r["store"] for r in node_json(n, 1, "/store/ranges")}:
        retry(lambda store=store: node_json(n, 1, "/store/balancer/" + action, "PUT", store_name=store,
                                            balancer_factory_class="RangeLeaderBalancer"))


def pin_leaders(n, i):
    """Node i leads all ranges, and keeps them."""
    _, leader = members_of(n, i)

    def leads_all():
        others = [r for r in node_json(n, i, "/store/ranges") if r.get("leader") != leader]
        for r in others:
            node_request(n, i, "/store/range/transfer", "PUT", store_name=r["store"], range_id=r["id"], node_id=leader)
        return not others
    switch_leader_balancers(n, "disable")
    n.until("n%d leads all ranges" % i, 10, leads_all)


@slow("waits for the timeouts of a link")
def test_earlier_failure_does_not_make_a_reachable_leader_missing(w):
    """A read of n2 has failed at n3, and no write to that range follows. Later n2 loses n1, but reaches n3."""
    with Nodes(w, netns=True) as n:
        n.until_live(3, (1, 2, 3), 10)
        n.run("whole")
        pin_leaders(n, 3)
        n.run("part", "2", "3")
        node_request(n, 2, "/users")
        n.until("n2 misses its leaders", 20, lambda: "no leader" in readiness(n, 2)[1])
        n.run("join", "2", "3")
        n.until("they reach each other again", 30, lambda: not any("apart:" in readiness(n, i)[1] for i in (2, 3)))

        n.run("part", "1", "2")
        n.until("n2 notices", 20, lambda: "apart:" in readiness(n, 2)[1])
        end = time.monotonic() + 4  # several rounds in which the node judges its readiness
        while time.monotonic() < end:
            assert readiness(n, 2)[0] == 200, readiness(n, 2)
            time.sleep(0.2)


@slow("waits for the timeouts of a link", "timing")
def test_publishes_wait_for_leaders_that_move_late(w):
    """There is a quorum, so no publish is refused, although n2 cannot reach the leaders for longer than all timeouts."""
    with Nodes(w, netns=True) as n:
        n.until_live(3, (1, 2, 3), 10)
        n.run("whole")
        pin_leaders(n, 1)
        t = topic("late")
        s = n.client(3, "late", clean=False, p=[(0x11, 600)])
        assert s.subscribe((t, 2)) == [2]
        early, late = n.client(2), n.client(2)
        publish_acked(early, t, "before")
        assert s.message() == (t, "before")
        n.run("part", "1", "2")
        early.publish(t, "waits for the store", 2, wait=False)
        n.until("n2 knows that its index may be old", 5, lambda: "apart:" in readiness(n, 2)[1])
        late.publish(t, "waits for the index", 1, wait=False)
        assert late.recv(12) is None and early.recv(0.1) is None
        assert "no leader" in readiness(n, 2)[1]  # so that a load balancer sends it no further clients
        switch_leader_balancers(n, "enable")
        assert early.expect(PUBREC, RECOVERY_TIMEOUT).reason == 0
        assert late.expect(PUBACK, RECOVERY_TIMEOUT).reason == 0
        assert {s.message()[1], s.message()[1]} == {"waits for the store", "waits for the index"}
        s.nothing()


@slow("takes about 15 s")
def test_two_nodes_without_a_link_serve_their_clients(w):
    """The third node leads all ranges then, because it reaches both."""
    with Nodes(w, netns=True) as n:
        n.until_live(3, (1, 2, 3), 10)
        n.run("whole")
        n.run("part", "1", "2")

        def without_link():
            return [i for i in (1, 2, 3) if "apart:" in readiness(n, i)[1]]
        n.until("they notice", 20, lambda: without_link() == [1, 2])
        _, three = members_of(n, 3)
        n.until("n3 leads all ranges", 20, lambda: {r.get("leader") for r in node_json(n, 3, "/store/ranges")} == {three})
        t = topic("apart")
        s = retry(lambda: n.client(1, "far", clean=False, p=[(0x11, 600)]), within=RECOVERY_TIMEOUT)
        p = retry(lambda: n.client(2), within=RECOVERY_TIMEOUT)

        def subscribe():
            assert s.subscribe((t, 1)) == [1]
        retry(subscribe)
        for k in range(20):
            retry(lambda: publish_acked(p, t, "during %d" % k), within=RECOVERY_TIMEOUT)
            assert s.message() == (t, "during %d" % k)
        n.until("all know the leaders", 10, lambda: "no leader" not in "".join(readiness(n, i)[1] for i in (1, 2, 3)))
        n.run("join", "1", "2")
        n.until("they reach each other again", 30, lambda: without_link() == [])
