"""The commands of docs/OPERATE.md on real nodes.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import subprocess
from types import SimpleNamespace

from case_runner import slow
from clients import PERSISTENT, connected, publish_acked, subscribed
from deadlines import DEADLINE
from paths import TOP
from queues import Sessions
from virtual_cluster import VIRTUALCLUSTER, Nodes
from waiting import expect, retry

BOOK = os.path.join(TOP, "docs/OPERATE.md")


def chapters():
    """Title -> the indented blocks of the section; each is a script."""
    with open(BOOK) as f:
        parts = re.split(r"^## (.*)\n", f.read(), flags=re.M)
    return {title: ["\n".join(line[4:] for line in block.splitlines())
                    for block in re.findall(r"(?:^    .*\n)+", body, flags=re.M)]
            for title, body in zip(parts[1::2], parts[2::2])}


class Operator:
    """An operator at node 1 who follows the runbook."""

    def __init__(self, w, n):
        self.n, self.names = n, {}
        tool = os.path.join(os.path.dirname(os.path.abspath(w.args.broker)), "bilrostctl")
        self.bin = os.path.join(n.dir, "bin")
        os.mkdir(self.bin)
        conf = n.home(1) + "/bilrostd.conf"
        for name, does in (("bilrostctl", 'exec "%s" -H "unix:%s/api.sock" "$@"' % (tool, n.home(1))),
                           ("bilrostd", 'exec "%s" -c "%s" "$@"' % (tool[:-3] + "d", conf)),
                           ("systemctl", 'case "$*" in\n"reload bilrostd") exec bilrostd --reload $(cat "%s/pid") ;;\n'
                            '"restart bilrostd") "%s" stop -d "%s" 1 && "%s" start -d "%s" 1 ;;\n*) exit 1 ;;\nesac'
                            % (n.home(1), VIRTUALCLUSTER, n.dir, VIRTUALCLUSTER, n.dir))):
            with open(os.path.join(self.bin, name), "w") as f:
                f.write("#!/bin/sh\n%s\n" % does)
            os.chmod(f.name, 0o755)

    def sh(self, script):
        r = subprocess.run(["bash", "-euc", script], capture_output=True, text=True, timeout=2 * DEADLINE, check=False,
                           stdin=subprocess.DEVNULL,
                           env=dict(self.n.env, PATH=self.bin + ":" + os.environ["PATH"], **self.names))
        assert r.returncode == 0, (script, r.stdout, r.stderr)
        return r.stdout

    def local(self, i):
        """The id of node i."""
        return retry(lambda: json.loads(self.sh("bilrostctl -H unix:%s/api.sock --json cluster" % self.n.home(i)))["local"])

    def members(self):
        return {m["id"]: m for m in json.loads(self.sh("bilrostctl --json cluster"))["nodes"]}

    def assert_dead(self, *ids):
        members = self.members()
        assert all(members[i]["state"] == "dead" for i in ids), members

    def assert_healthy(self):
        """Every range has three live voters."""
        for store in ("dist.worker", "inbox.store", "retain.store", "accounts.store"):
            ranges = json.loads(self.sh("bilrostctl --json range " + store))
            assert ranges and all(r["liveVoters"] == r["voterCount"] == 3 for r in ranges), ranges
        self.sh("bilrostctl status && bilrostctl ready")


@slow("takes about 40 s")
def test_runbook_commands_work(w):
    """No acknowledged message for disconnected sessions is lost before, during and after each section. After the
    loss of a majority: no message that the remaining node had."""
    book = chapters()
    with Nodes(w) as n:
        d = Operator(w, n)
        retry(d.assert_healthy, 2 * DEADLINE)
        id_of = {i: d.local(i) for i in (1, 2, 3)}
        node_at = {i: SimpleNamespace(port=int(n.mqtt[i].split(":")[1])) for i in (1, 2, 3)}
        s = Sessions(node_at[1], 5)

        def read():
            for i, name in enumerate(s.names):
                s.read(name, node_at[i % 3 + 1])

        d.names = {"NODE": id_of[2], "LOST": id_of[3]}

        def run_section(title, then=None):
            for block in book.pop(title):
                retry(lambda b=block: d.sh(b), 2 * DEADLINE)
            if then:
                retry(then, 2 * DEADLINE)

        # with systemd: make lab
        for title in ("The cluster shrinks", "The first host is lost", "The address of a host changes", "A host was cloned",
                      "Two hosts"):
            assert book.pop(title), title
        assert len(book.pop("Web console")) == 2  # covered by tests/setup and tests/console
        assert book.pop("More nodes must be allowed to fail") == ["bilrostctl cluster survive 2"]  # covered by survival_cases.py
        assert len(book.pop("Two clusters have met")) == 1  # covered by founding_cases.py
        book.pop("A message does not arrive")  # trace runs until it is stopped: covered by observability_cases.py
        s.send(node_at[2], "at first", within=0)
        run_section("Check the cluster")
        run_section("The load is high, or messages come late")
        for name, topic_filter in (("backend", "jobs/#"), ("worker", "$share/workers/jobs/#")):
            subscribed(node_at[1], topic_filter, 1, name, **PERSISTENT).disconnect(wait=True)
        publish_acked(connected(node_at[2]), "jobs/1", "x")
        run_section("A queue grows", lambda: expect("backend" in d.sh("bilrostctl drops")))
        run_section("Messages were dropped", lambda: expect("dropped" not in d.sh("bilrostctl status")))
        run_section("The configuration changes")
        run_section("Tenants")
        run_section("A file is damaged")
        run_section("A node must restart", d.assert_healthy)
        run_section("A host needs maintenance", d.assert_healthy)
        run_section("The clients are spread unevenly")
        s.send(node_at[3], "after the stop")
        n.run("kill", "3")
        s.send(node_at[2], "one is lost")
        n.run("wipe", "3")
        n.run("start", "3")
        retry(lambda: expect(sum(m["state"] == "alive" for m in d.members().values()) == 3), DEADLINE)
        run_section("A node is lost for good", d.assert_healthy)
        s.send(node_at[3], "by its successor")
        read()
        assert id_of[3] not in d.members() or d.members()[id_of[3]]["state"] != "alive"
        run_section("Balancers must pause")
        run_section("Certificates or keys change")
        # refused while the majority is alive
        r = json.loads(d.sh("bilrostctl --json range inbox.store"))[0]["id"]
        assert "majority" in d.sh("bilrostctl --yes store recover inbox.store %s 2>&1 || true" % r)
        s.send(node_at[2], "all are well")
        retry(lambda: expect(json.loads(d.sh("bilrostctl --json status"))["ranges"]["lagMax"] == 0), DEADLINE)
        d.names["GONE"] = " ".join(d.local(i) for i in (2, 3))
        n.run("kill", "2")
        n.run("kill", "3")
        retry(lambda: expect(subprocess.run([os.path.join(d.bin, "bilrostctl"), "ready"], capture_output=True,
                                            check=False).returncode != 0), 60)
        retry(lambda: d.assert_dead(*d.names["GONE"].split()))
        run_section("A majority is lost for good")
        for i in ("2", "3"):
            n.run("wipe", i)
            n.run("start", i)
        retry(d.assert_healthy, 2 * DEADLINE)
        s.send(node_at[3], "and again")
        read()
        assert all(blocks == [] for blocks in book.values()), book  # every command of the page is tested
