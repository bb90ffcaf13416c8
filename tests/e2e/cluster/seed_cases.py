"""Seeds and addresses: DNS names, SRV records, unreachable addresses.

SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import shutil
import subprocess
import sys
import time

from api import socket_request
from case_runner import MissingTool, slow
from clusters import wait_three_voters
from deadlines import DEADLINE
from logs import log_of, wait_logged
from paths import TOP
from waiting import retry


class IsolatedNetwork:
    """A separate network with its own name server and only a loopback address; needs root."""

    def __init__(self, w):
        if os.geteuid() != 0:
            raise w.skip("needs root")
        self.w, self.nodes = w, []
        self.place = w.node()  # keeps the files
        self.zone = self.place.file("zone", "")
        resolv = self.place.file("resolv.conf", "nameserver 127.0.0.1\noptions timeout:1 attempts:2\n")
        self.holder = subprocess.Popen(["unshare", "-n", "-m", "sh", "-c", "mount --bind %s /etc/resolv.conf && "
                                        "ip link set lo up && { for i in 1 2 3 4; do ip -6 address add fd00::$i/128 dev lo nodad; "
                                        "done; } && echo ready && exec cat" % resolv], stdin=subprocess.PIPE,
                                       stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        if self.holder.stdout.readline() != "ready\n":
            raise w.skip("namespaces are not allowed here")
        self.inside = ["nsenter", "-n", "-m", "-t", str(self.holder.pid)]
        self.server = subprocess.Popen([*self.inside, sys.executable, os.path.join(TOP, "tests/e2e/lib/dns.py"), "127.0.0.1", "53", self.zone],
                                       stdout=subprocess.PIPE, text=True)
        assert self.server.stdout.readline() == "ready\n"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for n in self.nodes:
            n.kill()
        for p in (self.server, self.holder):
            p.kill()
            p.wait()

    def names(self, *lines):
        """Sets the records of the name server."""
        with open(self.zone + ".new", "w") as f:
            f.write("\n".join(lines) + "\n")
        os.rename(self.zone + ".new", self.zone)

    def node(self, host, port, seeds, rpc=8898, api=None):
        n = self.w.node(data=True, listeners='{ kind = "tcp"; address = "127.0.0.1:%d"; auth = "anonymous"; }' %
                        (1883 + len(self.nodes)), config='clusterConfig : { enable = true; env = "dns"; host = "%s"; port = %d; '
                        '%s };\nrpcConfig : { host = "%s"; port = %d; };\n' % (host, port, seeds, host, rpc))
        n.set_api('host = "%s";' % (api or host))
        n.process = subprocess.Popen([*self.inside, self.w.args.broker, "-c", n.conf], stdout=n.log_writer, stderr=n.log_writer,
                                     start_new_session=True)
        self.nodes.append(n)
        return n

    def until_members(self, count, within=DEADLINE):
        """Waits until each node counts so many as alive."""
        end = time.monotonic() + within
        while True:
            try:
                if all(sum(m["state"] == "alive" for m in json.loads(socket_request(n.dir, "/cluster")[1])["nodes"]) == count
                       for n in self.nodes):
                    return
            except (OSError, ValueError):
                pass
            assert time.monotonic() < end, "\n\n".join("\n".join(x for x in log_of(n).splitlines() if "cluster" in x)[-1500:] for n in self.nodes)
            time.sleep(0.05)


def test_seeds_are_found_by_dns(w):
    """By SRV records with different ports, by a name with several addresses, and by names as seeds; all of them are
    wrong at first."""
    with IsolatedNetwork(w) as i:
        i.names("elsewhere.test A 127.0.0.9")
        srv = 'clusterDomainName = "_gossip._udp.cluster.test";'
        a = i.node("127.0.0.1", 7001, srv)
        b = i.node("127.0.0.2", 7002, srv)
        for n in (a, b):
            wait_logged(n, "joined 0 of 1 seeds: _gossip._udp.cluster.test no address", 60)
            assert "cluster.joined" not in log_of(n), log_of(n)
        # only its own address, and an unused one: no success either
        i.names("_gossip._udp.cluster.test SRV 7001 one.test", "_gossip._udp.cluster.test SRV 7001 gone.test",
                "one.test A 127.0.0.1", "gone.test A 127.0.0.9")
        c = i.node("127.0.0.3", 7001, 'clusterDomainName = "nodes.test";')
        wait_logged(c, "joined 0 of 1 seeds: nodes.test no address", 60)
        assert "cluster.joined" not in log_of(c), log_of(c)
        i.names("_gossip._udp.cluster.test SRV 7001 one.test", "_gossip._udp.cluster.test SRV 7002 two.test",
                "one.test A 127.0.0.1", "two.test A 127.0.0.2", "nodes.test A 127.0.0.9", "nodes.test A 127.0.0.1",
                "nodes.test A 127.0.0.3")
        i.until_members(3)
        for n in (a, b, c):
            wait_logged(n, "cluster.joined", 60)
        i.node("127.0.0.4", 7004, 'seedEndpoints = "two.test:7002";')
        i.until_members(4)


def test_unresolvable_seeds_are_reported(w):
    with IsolatedNetwork(w) as i:
        i.names("here.test A 127.0.0.9")
        n = i.node("127.0.0.1", 7001, 'seedEndpoints = ["nowhere.test:7001", "here.test:7001"];')
        wait_logged(n, "joined 0 of 2 seeds: ", 60)
        reported = re.search("joined 0 of 2 seeds: (.*)", log_of(n)).group(1)
        assert re.match("nowhere.test:7001 no address .*; here.test:7001 [^;]+$", reported), reported
        assert "cluster.joined" not in log_of(n), log_of(n)


def test_first_dns_seed_bootstraps_the_cluster(w):
    """All nodes have the same list. It has no address, only a name for each node."""
    with IsolatedNetwork(w) as i:
        i.names(*["n%d.test A 127.0.0.%d" % (k, k) for k in (1, 2, 3)])
        seeds = "seedEndpoints = [%s];" % ", ".join('"n%d.test:7001"' % k for k in (3, 1, 2))
        nodes = [i.node("127.0.0.%d" % k, 7001, seeds) for k in (1, 2, 3)]
        i.until_members(3)
        wait_three_voters(nodes)
        assert [log_of(n).count("this node created store") for n in nodes] == [0, 0, 4], [log_of(n)[-2000:] for n in nodes]


@slow("takes about 25 s")
def test_node_behind_address_translation(w):
    """With address translation, it listens at one address and announces another one, for gossip and links."""
    if not shutil.which("nft"):
        raise MissingTool("nft")
    with IsolatedNetwork(w) as i:
        subprocess.run([*i.inside, "nft", "add table ip t; add chain ip t o { type nat hook output priority -100; };"
                        "add rule ip t o ip daddr 127.0.0.9 udp dport 7009 dnat to 127.0.0.2:7002;"
                        "add rule ip t o ip daddr 127.0.0.9 tcp dport 7009 dnat to 127.0.0.2:7002;"
                        "add rule ip t o ip daddr 127.0.0.9 tcp dport 8898 dnat to 127.0.0.2:8898"], check=True)
        nodes = [i.node("127.0.0.1", 7001, ""),
                 i.node("127.0.0.2", 7002, 'advertiseHost = "127.0.0.9"; advertisePort = 7009; seedEndpoints = "127.0.0.1:7001";'),
                 i.node("127.0.0.3", 7003, 'seedEndpoints = "127.0.0.9:7009";')]
        i.until_members(3)
        wait_three_voters(nodes)  # over its links
        for n in nodes:
            reported = json.loads(socket_request(n.dir, "/cluster")[1])["nodes"]
            assert [(m["address"], m["port"], m["rpc"]) for m in reported].count(("127.0.0.9", 7009, "127.0.0.9:8898")) == 1, reported

        def suspicions():
            return [log_of(n).count("does not answer") for n in nodes]

        def stays_unsuspected():  # although its answers come from another address; a busy machine causes single suspicions
            before = suspicions()
            for _ in range(20):
                time.sleep(1)
                assert suspicions() == before
        retry(stays_unsuspected)
        for n in nodes:
            assert "is dead" not in log_of(n), log_of(n)


def assert_ready(nodes):
    for n in nodes:
        assert socket_request(n.dir, "/readyz")[0] == 200, socket_request(n.dir, "/readyz")


def is_delivered(network, sub):
    """Publishes on the first node; returns whether the subscriber has received the message."""
    subprocess.run([*network.inside, "mosquitto_pub", "-p", "1883", "-q", "1", "-t", "v6", "-m", "hello"], check=False, timeout=DEADLINE)
    time.sleep(0.2)
    assert sub.poll() is not None, "nothing has come"
    assert (sub.returncode, sub.stdout.read()) == (0, "hello\n")


def test_cluster_over_ipv6(w):
    """Nodes with one name as seed find each other by its AAAA records, over IPv6 only. The node with the least
    address bootstraps when more than half are up, and messages are delivered between nodes. A fourth node joins by a
    seed in brackets."""
    if not shutil.which("mosquitto_sub"):
        raise MissingTool("mosquitto clients")
    with IsolatedNetwork(w) as i:
        i.names(*["nodes.test AAAA fd00::%d" % k for k in (2, 3, 1)])
        only_name = 'insecure = true; clusterDomainName = "nodes.test";'
        nodes = [i.node("fd00::1", 7001, only_name)]
        wait_logged(nodes[0], "joined 0 of 1 seeds: nodes.test ", 60)
        assert "this node created store" not in log_of(nodes[0]), log_of(nodes[0])
        nodes += [i.node("fd00::%d" % k, 7001, only_name) for k in (2, 3)]
        i.until_members(3)
        wait_three_voters(nodes)
        retry(lambda: assert_ready(nodes), 2 * DEADLINE)
        founders = [n for n in nodes if "this node created store" in log_of(n)]
        assert founders == nodes[:1], [log_of(n)[-2000:] for n in founders]
        sub = subprocess.Popen([*i.inside, "mosquitto_sub", "-p", "1885", "-i", "there", "-c", "-q", "1", "-t", "v6", "-C", "1"],
                               stdout=subprocess.PIPE, text=True)
        try:
            retry(lambda: is_delivered(i, sub), 2 * DEADLINE)
        finally:
            sub.kill()
        fourth = i.node("fd00::4", 7004, 'insecure = true; seedEndpoints = "[fd00::1]:7001";')
        i.until_members(4)
        shown = subprocess.run([os.path.join(os.path.dirname(w.args.broker), "bilrostctl"), "-H", "unix:" + fourth.dir + "/api.sock", "cluster"],
                               capture_output=True, text=True, check=True).stdout
        for k in (1, 2, 3):
            assert "[fd00::%d]:7001" % k in shown, shown
        assert "[fd00::4]:7004" in shown, shown


def test_node_address_can_be_a_name(w):
    """The name gets another address while the node runs. The other nodes and their links use the new one."""
    with IsolatedNetwork(w) as i:
        i.names("named.test A 127.0.0.2")
        nodes = [i.node("127.0.0.1", 7001, ""), i.node("named.test", 7002, 'insecure = true; seedEndpoints = "127.0.0.1:7001";', 8888, "127.0.0.2"),
                 i.node("127.0.0.3", 7003, 'seedEndpoints = "named.test:7002";')]
        i.until_members(3)
        wait_three_voters(nodes)

        def at(address):
            for n in nodes:
                all_of = {m["port"]: m for m in json.loads(socket_request(n.dir, "/cluster")[1])["nodes"]}
                assert all_of[7002]["address"] == address and all_of[7002]["rpc"] == address + ":8888", all_of[7002]
                assert all(m["state"] == "alive" for m in all_of.values()), all_of
        retry(lambda: at("127.0.0.2"))
        i.names("named.test A 127.0.0.4")
        retry(lambda: at("127.0.0.4"), 2 * DEADLINE)
        wait_logged(nodes[1], "the address of this node (named.test) has changed to 127.0.0.4:7002")


def test_unresolvable_node_address_is_an_error(w):
    with IsolatedNetwork(w) as i:
        n = i.node("nowhere.test", 7001, "", api="127.0.0.1")
        assert n.process.wait(DEADLINE) == 69
        assert 'clusterConfig.host: the name "nowhere.test" has no address' in log_of(n), log_of(n)
