"""bilrostctl status shows each problem and its solution.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import signal
import socket
import subprocess

from api import api_get, with_api
from case_runner import slow
from clients import small_buffer_client
from clock import with_clock
from clusters import assert_voter_count, cluster_with_api, split, wait_three_voters
from ctl import ctl, wait_for_status
from deadlines import DEADLINE
from mqtt import Client
from waiting import assert_equal, retry


@slow("takes about 10 s")
def test_status_reports_a_stalled_node(w):
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3), within=DEADLINE)

    def assert_healthy():
        out = wait_for_status(w, nodes[0], "^cluster e2e[0-9]+: 3 of 3 nodes are ready$", "^no alarms$",
                              r"^ranges: (\d+), \1 have a leader; 0 under-replicated, 0 without quorum; largest lag [0-9]+ entries$", code=0)
        rows = re.findall(r"^\S+/([0-9a-f]{8}) .* ready +(\d+) +(\d+)/(\d+) +[\d.]+ MiB +[\d.]+ [MGT]iB ", out, re.M)
        ranges = re.search(r"^ranges: (\d+)", out, re.M).group(1)
        assert len(rows) == 3 and sum(int(r[2]) for r in rows) == int(ranges) and {r[3] for r in rows} == {ranges}, out
    retry(assert_healthy)
    c = Client(nodes[0].port, 5)
    c.connect("c")
    nodes[2].process.send_signal(signal.SIGSTOP)

    def lags():
        for i in range(20):
            assert c.publish("lag/%d" % i, "x", 1, retain=True) in (0, 0x10)
        out = ctl(w, nodes[0], "status")[1]
        assert re.search("largest lag [1-9][0-9]* entries", out), out
    retry(lags)
    out = wait_for_status(w, nodes[0], "2 of 3 nodes are ready", "; [1-9] under-replicated, 0 without quorum", r"^\S+/[0-9a-f]{8} .* dead +-",
                          " is dead: ", code=1)
    hung = re.search(r"^\S+/([0-9a-f]{8}) .* dead +-", out, re.M)
    assert hung and len(re.findall(r"^\S+/%s " % hung.group(1), out, re.M)) == 1, out
    assert re.search("critical: node [^ ]+/%s.* is dead: .*\n    -> start it again, or, .*bilrostctl cluster forget %s" % (
        hung.group(1), hung.group(1)), out), out
    nodes[2].process.send_signal(signal.SIGCONT)
    wait_for_status(w, nodes[0], "3 of 3 nodes are ready", " 0 under-replicated, 0 without quorum; largest lag 0 entries", "^no alarms$", code=0)


def test_one_dead_node_is_one_alarm(w):
    """From the kill on, however many ranges it had."""
    nodes, ports = cluster_with_api(w, 3)
    retry(lambda: assert_voter_count(ports[0], 3))
    split(ports[0], "retain.store", [b"default\0%d" % i for i in range(8)])
    wait_for_status(w, nodes[0], "^no alarms$")
    lost, seen = api_get(ports[2], "/cluster")["local"], set()
    nodes[2].kill()

    def assert_dead():
        alarms = tuple(a["what"] for a in api_get(ports[0], "/status")["alarms"])
        seen.add(alarms)
        assert any(" is dead: " in a for a in alarms)
    retry(assert_dead)
    assert all(len(alarms) == 1 and lost in alarms[0] for alarms in seen), seen


def test_nodes_have_names_and_alarms_a_history(w):
    nodes, _ = cluster_with_api(w, 3)
    wait_for_status(w, nodes[0], "3 of 3 nodes are ready", "^no alarms$")
    members = json.loads(ctl(w, nodes[0], "--json", "cluster")[1])["nodes"]
    names = ["%s/%s" % (socket.gethostname(), m["id"][:8]) for m in sorted(members, key=lambda m: m["port"])]
    for n, command in zip(nodes, ("status", "cluster", "top")):
        retry(lambda n=n, command=command: assert_equal(re.findall(r"(?:^|ready +)(\S+/[0-9a-f]{8})\b", ctl(w, n, command)[1], re.M), names))
    assert ctl(w, nodes[0], "drain", socket.gethostname())[0] == 1  # all three have this host name
    assert ctl(w, nodes[0], "drain", names[1])[:2] == (0, "OK\n")

    def assert_history(lasted):  # the node records the alarm although nobody asks for the status
        out = ctl(w, nodes[2], "alarms")[1]
        assert len(re.findall("is out of service", out)) == 1, out
        assert re.search("%s +warning +node %s is out of service" % (lasted, re.escape(names[1])), out), out
    retry(lambda: assert_history("active"), within=DEADLINE)
    assert ctl(w, nodes[0], "undrain", names[1])[:2] == (0, "OK\n")
    wait_for_status(w, nodes[2], "^no alarms$")
    assert_history(r"\d s")


@slow("takes about 4 s, with much processor time")
def test_status_reports_low_memory_and_disk(w):
    n = w.node(data=True, config="memory_max = 8000000;\ntenants : { default : { SessionInboxSize = 65535; }; };\n")
    with_api(n)
    data = os.path.join(n.dir, "data")
    os.mkdir(data)
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=500m", "none", data], capture_output=True, check=False).returncode:
        raise w.skip("may not mount")
    try:
        n.start()
        wait_for_status(w, n, "^one node alone, ready$", r"^ranges: (\d+), \1 have a leader; ", "^no alarms$", code=0)
        free = os.statvfs(data)  # rows below 128 MiB are kept in memory
        with open(os.path.join(data, "filler"), "wb") as f:
            f.write(b"x" * (free.f_bavail * free.f_frsize - (40 << 20)))
        wait_for_status(w, n, r"^  warning: node \S+: only the reserve of the disk is left\n    -> .* or free space under data_dir\n"
                        r"    effect: node \S+: [0-9]+ MiB of its disk are left$", code=0)
        os.unlink(os.path.join(data, "filler"))
        stalled, p = [small_buffer_client(n.port) for _ in range(8)], Client(n.port, 4)
        p.connect("p")
        for c in stalled:
            c.connect()
            c.subscribe(("slow", 0))

        def fill():
            for _ in range(40):
                p.publish("slow", os.urandom(20000), 0)
            return assert_status(w, n, r"^  warning: node \S+: clients use [0-9] of the 7 MiB of memory_max.*\n    -> publishers are slowed")
        retry(fill, within=2 * DEADLINE)
        for c in stalled:
            c.s.close()
        wait_for_status(w, n, "^no alarms$", code=0)
    finally:
        if n.process:
            n.kill()
        subprocess.run(["umount", data], capture_output=True, check=False)


@slow("takes about 8 s, with much processor time")
def test_status_reports_balancer_steps(w):
    """Four nodes, of which one joins late and one is removed. The status shows the current steps, the recent ones with
    their balancer, and what is pending; also a disabled balancer."""
    ports = []
    nodes = w.cluster(4, prepare=lambda n: ports.append(with_api(n)), started=3)
    retry(lambda: assert_voter_count(ports[0], 3), within=DEADLINE)
    wait_for_status(w, nodes[0], "^steps of the balancers in the last 10 minutes:$", "^AGO +STORE +STEP +WHY$",
                    r"^\d+ s +(dist.worker|inbox.store|retain.store) +[345] members, 3 of them vote +members adjusted to the rules$", "^no alarms$", code=0)
    store = ("balancer", "disable", "inbox.store", "ReplicaCntBalancer")
    assert ctl(w, nodes[1], *store)[:2] == (0, "OK\n")
    wait_for_status(w, nodes[0], "^  warning: ReplicaCntBalancer of inbox.store is switched off\n"
                    "    -> when it is needed again: bilrostctl balancer enable inbox.store ReplicaCntBalancer$")
    wait_for_status(w, nodes[2], "ReplicaCntBalancer of inbox.store is switched off")
    assert ctl(w, nodes[2], "balancer", "enable", *store[2:])[:2] == (0, "OK\n")
    wait_for_status(w, nodes[0], "^no alarms$")
    nodes[3].start()

    def arranged():
        ranges = json.loads(ctl(w, nodes[3], "--json", "range")[1])  # also while its own replicas are created and have no data yet
        if not all(r["voterCount"] == 3 for r in ranges):
            raise RuntimeError(ranges)  # retry() does not catch this exception
        assert all(r.get("leader") for r in ranges), ranges  # a range has none while its leadership moves
        out = ctl(w, nodes[0], "status")[1]
        assert ": 4 of 4 nodes are ready\n" in out and "gets a learner first\n" in out and "votes are spread evenly\n" in out, out
    retry(arranged, within=2 * DEADLINE)
    ids = {n: json.loads(ctl(w, n, "--json", "cluster")[1])["local"] for n in nodes}
    gone = ids[nodes[1]]
    assert ctl(w, nodes[0], "drain", "remove", gone)[:2] == (0, "OK\n")
    wait_for_status(w, nodes[0], r"^  warning: node \S+/%s is out of service permanently: 0 clients, 0 leaderships, 0 replicas are on it\n"
                    r"    -> the node is empty: stop it; to keep it: bilrostctl undrain %s$" % (gone[:8], gone),
                    "; 0 under-replicated, 0 without quorum", "^[^ ]*/%s .* draining +0 +0/0 " % gone[:8])
    assert nodes[1].terminate() == 0
    wait_for_status(w, nodes[0], ": 3 of 3 nodes are ready$", "^no alarms$", code=0)


@slow("takes about 15 s")
def test_removal_of_a_dead_node_ends_its_alarm(w):
    nodes, ports = cluster_with_api(w, 4)
    retry(lambda: assert_voter_count(ports[0], 3), within=DEADLINE)
    gone = json.loads(ctl(w, nodes[3], "--json", "cluster")[1])["local"]
    nodes[3].kill()
    wait_for_status(w, nodes[0], ": 3 of 4 nodes are ready$", " is dead: ")

    assert ctl(w, nodes[0], "drain", "remove", gone)[:2] == (0, "OK\n")
    for node in nodes[:3]:
        wait_for_status(w, node, ": 3 of 3 nodes are ready$", "^no alarms$", code=0)


def test_status_reports_missing_fault_tolerance(w):
    nodes = w.cluster(2, prepare=with_api)
    wait_for_status(w, nodes[0], r"^  warning: \d+ ranges have one voter, as there are too few nodes for more: each stops when its voter's node does, "
                    "and the copy on the other node may lack the last acknowledged messages\n    -> add a third node", ": 2 of 2 nodes are ready$", code=0)
    other = json.loads(ctl(w, nodes[1], "--json", "cluster")[1])["local"]
    assert ctl(w, nodes[0], "cluster", "revoke", other)[:2] == (0, "OK\n")
    wait_for_status(w, nodes[0], "^  critical: node [^ ]+/%s runs, but its certificate was revoked\n"
                    "    -> stop it, or, to take it back: bilrostctl cluster unrevoke %s$" % (other[:8], other), code=1)
    assert ctl(w, nodes[0], "cluster", "unrevoke", other)[:2] == (0, "OK\n")
    wait_for_status(w, nodes[0], ": 2 of 2 nodes are ready$", code=0)


def test_status_reports_a_wrong_clock(w):
    """The clock of one node is 5 s ahead until it is restarted. Every node reports which clocks differ."""
    nodes = w.cluster(3, prepare=with_api)
    wait_three_voters(nodes)
    assert nodes[2].terminate() == 0
    with_clock([5])(nodes[2])
    nodes[2].start().wrapper = []

    def reports(n, relation, count):
        out = wait_for_status(w, n, r"^  warning: node \S+: its clock is [45] s %s that of the node which was asked\n    -> timedatectl" % relation, code=0)
        assert out.count("its clock is") == count, out
    retry(lambda: reports(nodes[0], "ahead of", 1))
    retry(lambda: reports(nodes[2], "behind", 2))
    assert nodes[2].terminate() == 0
    nodes[2].start()
    wait_for_status(w, nodes[0], "3 of 3 nodes are ready", "^no alarms$", code=0)


def assert_status(w, n, pattern):
    out = ctl(w, n, "status")[1]
    assert re.search(pattern, out, re.M), out


def test_status_reports_different_password_and_acl_files(w):
    """The order of lines and comments in a password file are ignored."""
    hashes = ["%s:$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$%s\n" % (user, "A" * 43) for user in ("ann", "bob")]
    count = []

    def prepare(n):
        with_api(n)
        count.append(n)
        n.file("passwords", "".join(hashes) if len(count) == 1 else "# other order\n" + "".join(reversed(hashes)))
        n.file("acl", "topic readwrite #\n")
        with open(n.conf, "a") as f:
            f.write('auth : { password_file = "%s/passwords"; acl_file = "%s/acl"; };\n' % (n.dir, n.dir))
    nodes = w.cluster(3, prepare=prepare)
    wait_for_status(w, nodes[0], "3 of 3 nodes are ready$", "^no alarms$", code=0)
    nodes[2].file("passwords", hashes[0])
    nodes[1].file("acl", "topic read #\n")
    nodes[2].reload()
    nodes[1].reload()
    ids = [json.loads(ctl(w, n, "--json", "cluster")[1])["local"] for n in nodes]
    out = wait_for_status(w, nodes[0], "^  warning: node [^ ]+/%s has another password file than the node that was asked\n    -> copy" % ids[2][:8],
                          "^  warning: node [^ ]+/%s has other ACL files than the node that was asked\n    -> copy" % ids[1][:8], code=0)
    assert out.count("than the node that was asked") == 2, out
    assert "A" * 20 not in ctl(w, nodes[0], "--json", "status")[1]
