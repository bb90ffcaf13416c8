"""Authentication between nodes, and nodes that are rejected.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import pathlib
import random
import re
import shutil
import signal
import socket
import subprocess
import threading
import time

from alarms import alarms_of
from api import socket_request
from case_runner import MissingTool, slow
from certificates import issue_certificate, make_authority, tls
from clients import PERSISTENT, assert_delivered, connected, publish_acked, subscribed
from clusters import gossip_port, wait_three_voters
from deadlines import DEADLINE
from logs import log_of, wait_logged
from names import topic
from ports import free_port
from startup import BARE, TCP, assert_start_fails
from waiting import RECOVERY_TIMEOUT, expect, retry


def openssl(*argv, **kw):
    subprocess.run(["openssl", *argv], check=True, capture_output=True, timeout=DEADLINE, **kw)


def make_ca(path):
    openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2", "-subj", "/CN=cluster",
            "-keyout", path + ".key", "-out", path + ".pem")


def issue_node_certificate(node, uuid, ca):
    """Writes node.pem and node.key to its directory, with its uuid as DNS name and as URI."""
    at = os.path.join(node.dir, "node")
    openssl("req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=node", "-keyout", at + ".key",
            "-out", at + ".csr")
    ext = node.file("ext", "subjectAltName=DNS:%s,URI:node:%s\n" % (uuid, uuid))
    openssl("x509", "-req", "-in", at + ".csr", "-CA", ca + ".pem", "-CAkey", ca + ".key", "-CAcreateserial", "-days", "2",
            "-extfile", ext, "-out", at + ".pem")


def secure_node(w, env, seed, ca, keys, host="127.0.0.1", port=None):
    n = w.node(data=True, config='clusterConfig : { enable = true; env = "%s"; host = "%s"; port = %d; '
               'seedEndpoints = [%s]; keyFile = "@DIR@/keys"; };\n'
               'rpcConfig : { host = "127.0.0.1"; port = %d; enableSSL = true; sslConfig : { certFile = "@DIR@/node.pem"; '
               'keyFile = "@DIR@/node.key"; trustCertsFile = "%s.pem"; }; };\n'
               % (env, host, port or free_port(), ", ".join('"127.0.0.1:%d"' % s for s in seed), free_port(), ca))
    n.file("keys", keys)
    # the data directory has the identity, and the certificate needs it
    with open(n.conf) as f:
        text = f.read()
    bare = n.file("bare.conf", text[:text.index("clusterConfig")])
    r = subprocess.run([w.args.broker, "-c", bare, "--node-id"], capture_output=True, text=True, timeout=DEADLINE, check=True)
    n.uuid = r.stdout.strip()
    issue_node_certificate(n, n.uuid, ca)
    return n


def secure_cluster(w, count, env):
    if shutil.which("openssl") is None:
        raise MissingTool("openssl")
    seed, nodes = free_port(), []
    place = w.node(data=False)  # keeps the files of the CA
    ca = os.path.join(place.dir, "ca")
    make_ca(ca)
    key = os.urandom(32).hex() + "\n"
    for i in range(count):
        nodes.append(secure_node(w, env, [seed] if i else [], ca, key, port=None if i else seed).start())
    for n in nodes:
        n.wait_ready()
    return nodes, ca, key


@slow("takes about 10 s")
def test_three_nodes_under_tls_with_keys(w):
    nodes, ca, key = secure_cluster(w, 3, "tls3")
    t = topic("tls")
    subs = [subscribed(n, t + "/#", 1) for n in nodes]
    for k, n in enumerate(nodes):
        assert_delivered(connected(n), t + "/%d" % k, *subs)
    for n in nodes:
        assert "cluster.link.failed" not in log_of(n), log_of(n)
    # new certificates and a new key, one node after the other, while they run
    fresh = os.urandom(32).hex() + "\n"
    for n in nodes:
        issue_node_certificate(n, n.uuid, ca)
        n.file("keys", key + fresh)
        n.reload()
    for step in (fresh + key, fresh):
        for n in nodes:
            n.file("keys", step)
            n.reload()
        time.sleep(0.3)  # for packets with the previous key that are on their way
    end = time.monotonic() + 4
    p, sent = connected(nodes[0]), 0
    while time.monotonic() < end:
        publish_acked(p, t + "/x", str(sent))
        for s in subs:
            assert s.message() == (t + "/x", str(sent))
        sent += 1
    for n in nodes:
        text = log_of(n)
        for bad in ("cluster.foreign", "cluster.member.dead"):
            assert bad not in text, text
    # a certificate of another CA: the node is a member of gossip, but no link to it opens
    other = os.path.join(nodes[0].dir, "other")
    make_ca(other)
    seed = gossip_port(nodes[0])
    bad = secure_node(w, "tls3", [seed], other, fresh)
    bad.launch()
    wait_logged(bad, "cluster.link.failed")
    assert "unknown ca" in log_of(bad) or "certificate" in log_of(bad), log_of(bad)
    bad.kill()  # it would wait for ranges that it cannot reach


def test_node_of_another_cluster_is_rejected_within_a_second(w):
    first = w.cluster(1)[0]
    wait_logged(first, "node.ready")
    seed = gossip_port(first)
    other = w.node(data=True, config='clusterConfig : { enable = true; env = "another"; host = "127.0.0.1"; port = %d; '
                   'seedEndpoints = ["127.0.0.1:%d", "127.0.0.1:%d"]; };\nrpcConfig : { host = "127.0.0.1"; port = %d; };\n'
                   % (free_port(), seed, free_port(), free_port()))
    other.launch()
    wait_logged(other, "joined 0 of 2 seeds: ")
    wait_logged(first, "belongs to another cluster")
    log = log_of(other)
    assert 'here it is "another"' in log and "cluster.joined" not in log, log
    # with the first exchange, not with a report, which begins 3 s after the start
    assert 0 <= log.find("rejected this node: its clusterConfig.env is ") < log.find("joined 0 of 2 seeds: "), log
    other.kill()


def metric(node, name):
    text = socket_request(node.dir, "/metrics")[1]
    return float(re.search(r"^%s (\S+)" % re.escape(name), text, re.M).group(1))


class VersionProxy:
    """A proxy between a node and one that joins, which changes the protocol version in their packets to the next one."""

    def __init__(self, to):
        self.to = to
        self.server = socket.create_server(("127.0.0.1", 0))
        self.port = self.server.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            joining = self.server.accept()[0]
            try:
                host = socket.create_connection(("127.0.0.1", self.to))
            except OSError:
                return
            for a, b in ((joining, host), (host, joining)):
                threading.Thread(target=self.forward, args=(a, b), daemon=True).start()

    @staticmethod
    def forward(a, b):
        """Frames: a length of 32 bits, and a packet whose third byte is the version."""
        try:
            with a.makefile("rb") as f:
                while len(head := f.read(4)) == 4:
                    p = f.read(int.from_bytes(head, "big"))
                    b.sendall(head + p[:2] + bytes([p[2] + 1]) + p[3:])
            b.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass


@slow("takes about 15 s")
def test_invalid_gossip_packets_are_counted(w):
    """Replayed and modified packets of a real node, random bytes, and packets with another key or env at the same port."""
    def node(seed, env, key, port=None):
        n = w.node(data=True, config='clusterConfig : { enable = true; env = "%s"; host = "127.0.0.1"; port = %d; '
                   'seedEndpoints = [%s]; keyFile = "@DIR@/keys"; };\nrpcConfig : { host = "127.0.0.1"; port = %d; };\n'
                   % (env, port or free_port(), '"127.0.0.1:%d"' % seed if seed else "", free_port()))
        n.file("keys", key)
        n.launch()
        return n

    def state_of(n):
        cluster = json.loads(socket_request(n.dir, "/cluster")[1])  # its own incarnation grows when its metadata changes
        return [(m["id"], m["epoch"], m["id"] != cluster["local"] and m["incarnation"], m["state"]) for m in cluster["nodes"]]

    def until(done, within=DEADLINE):
        end = time.monotonic() + within
        while not done():
            assert time.monotonic() < end, log_of(a)
            time.sleep(0.05)
    key = os.urandom(32).hex() + "\n"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        a = node(None, "one", key)
        wait_logged(a, "node.ready", 60)
        port = gossip_port(a)
        b = node(port, "one", key)
        wait_logged(a, "is alive", 60)
        # b dies, and the test receives what a sends to it: packets of a real sender
        b.kill()
        receiver.bind(("127.0.0.1", gossip_port(b)))
        receiver.settimeout(DEADLINE)
        captured = [receiver.recv(2048) for _ in range(3)]
        receiver.close()
        until(lambda: [s[3] for s in state_of(a)].count("dead") == 1)
        was, refutes = state_of(a), metric(a, "bilrost_gossip_refutes_total")
        sender.setblocking(False)

        def send_packets(packet):
            sender.sendto(packet, ("127.0.0.1", port))
        # sends a's own packets back to it, with each byte changed and at each length; then random bytes
        dropped = {r: metric(a, 'bilrost_gossip_dropped_total{reason="%s"}' % r)
                   for r in ("junk", "foreign", "unkeyed", "forged", "replayed", "flooded")}
        for p in captured[:1]:
            for k in range(min(len(p), 200)):
                send_packets(p[:k])
                send_packets(p[:k] + bytes([p[k] ^ 1]) + p[k + 1:])

        def counted():  # the kernel drops packets that arrive too fast: repeated until enough have arrived
            for _ in range(200):
                send_packets(os.urandom(random.randrange(1, 1400)))
            return sum(metric(a, 'bilrost_gossip_dropped_total{reason="%s"}' % r) - v for r, v in dropped.items()) >= 5000
        until(counted)
        for p in captured:
            send_packets(p)
        assert state_of(a) == was, (state_of(a), was)
        # other nodes that do not fit: both sides log what differs, and they do not become members
        c = node(port, "one", os.urandom(32).hex() + "\n")
        wait_logged(c, "rejected this node: it has the key numbers ", 60)
        wait_logged(a, "encrypts with a key that this node does not have", 60)
        d = node(port, "two", key)
        wait_logged(d, 'rejected this node: its clusterConfig.env is "one", here it is "two"', 60)
        junk, between = metric(a, 'bilrost_gossip_dropped_total{reason="junk"}'), VersionProxy(port)
        e = node(between.port, "one", key)
        wait_logged(e, "rejected this node: it uses version 2 of the packet format, this node version 1", 60)
        wait_logged(a, "uses another version of the packet format", 60)
        assert metric(a, 'bilrost_gossip_dropped_total{reason="junk"}') > junk
        for n in (c, d, e):
            wait_logged(n, "joined 0 of 1 seeds: ", 60)
            assert "cluster.joined" not in log_of(n), log_of(n)
            n.kill()
        assert state_of(a) == was, (state_of(a), was)
        assert metric(a, 'bilrost_gossip_dropped_total{reason="foreign"}') > 0
        assert metric(a, 'bilrost_gossip_dropped_total{reason="unkeyed"}') > 0
        assert metric(a, "bilrost_cluster_live_members") == 1 and metric(a, "bilrost_gossip_refutes_total") == refutes
        try:
            raise AssertionError("it answered: %r" % sender.recv(2048))
        except BlockingIOError:
            pass
        a.kill()


def test_public_address_requires_keys_and_tls(w):
    conf = BARE + TCP % ("127.0.0.1:%d" % free_port()) + 'clusterConfig : { enable = true; env = "x"; host = "192.0.2.1"; %s };\n'
    assert_start_fails(w, 78, "needs cluster keys and TLS between the nodes", conf % "")
    assert_start_fails(w, 78, "192.0.2.2: an address other than loopback needs cluster keys and TLS between the nodes",
                       conf.replace("192.0.2.1", "127.0.0.1") % "" + 'rpcConfig : { host = "192.0.2.2"; };\n')
    # acknowledged by the operator: it starts, and fails because the address is not ours
    expected = "192.0.2.1"
    try:
        assert_start_fails(w, 69, expected, conf % "insecure = true;")
    except AssertionError as e:
        assert "needs cluster keys" not in str(e) and expected in str(e), e


@slow("takes about 35 s")
def test_data_directory_is_used_by_one_node(w):
    first = w.cluster(1)[0]
    wait_logged(first, "node.ready")
    seed = gossip_port(first)
    # the same directory
    with open(first.conf) as f:
        text = f.read()
    again_conf = first.file("again.conf", text.replace(":%d" % first.port, ":%d" % free_port()))
    r = subprocess.run([w.args.broker, "-c", again_conf], capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert r.returncode != 0 and "another process" in r.stdout + r.stderr, (r.returncode, r.stdout + r.stderr)
    # a copy of it: the copy stops and logs the reason
    copy = w.node(data=True, config='clusterConfig : { enable = true; env = "e2e%d"; host = "127.0.0.1"; port = %d; '
                  'seedEndpoints = "127.0.0.1:%d"; };\nrpcConfig : { host = "127.0.0.1"; port = %d; };\n'
                  % (seed, free_port(), seed, free_port()))
    first.process.send_signal(signal.SIGSTOP)  # a running node renames and deletes files
    try:
        os.waitpid(first.process.pid, os.WUNTRACED)
        shutil.copytree(os.path.join(first.dir, "data"), os.path.join(copy.dir, "data"))
    finally:
        first.process.send_signal(signal.SIGCONT)
    copy.launch()
    assert copy.process.wait(DEADLINE) == 78 and "bilrost-setup reset --force" in log_of(copy), log_of(copy)
    assert_delivered(connected(first), "stays", subscribed(first, "stays", 1))


@slow("restarts nodes")
def test_running_node_wins_against_its_clone(w):
    nodes, ca, key = secure_cluster(w, 3, "clone")
    wait_three_voters(nodes)
    original, device = nodes[2], subscribed(nodes[2], "plant", 1, "device", **PERSISTENT)
    clone = secure_node(w, "clone", [gossip_port(nodes[0])], ca, key)
    shutil.rmtree(os.path.join(clone.dir, "data"))
    original.process.send_signal(signal.SIGSTOP)
    os.waitpid(original.process.pid, os.WUNTRACED)
    subprocess.run(["cp", "-a", *(os.path.join(original.dir, name) for name in ("data", "node.pem", "node.key")), clone.dir], check=True)
    original.process.send_signal(signal.SIGCONT)

    clone.launch()
    assert clone.process.wait(DEADLINE) == 78 and "To make this host a new node" in log_of(clone), log_of(clone)
    retry(lambda: expect(original.uuid in alarms_of(nodes[0])["node_copied"]["what"]))
    time.sleep(10)  # a node whose packets count as replays would be dead by now
    assert_delivered(connected(nodes[0]), "plant", device)
    assert not any("cluster.member.dead" in log_of(n) for n in nodes)

    # The clone boots again while its original restarts.
    assert original.terminate() == 0
    clone.launch()
    assert clone.process.wait(DEADLINE) == 78 and "COPIED" in log_of(clone)
    original.start().wait_ready()
    wait_three_voters(nodes)


def check_config(n):
    return subprocess.run([n.args.broker, "-c", n.conf, "--test-config"], capture_output=True, text=True, timeout=DEADLINE, check=False)


@slow("waits for the looks of the nodes at their files")
def test_node_keeps_a_certificate_that_works(w):
    nodes, ca, _ = secure_cluster(w, 3, "renewal")
    new_ca = os.path.join(nodes[0].dir, "new-ca")
    make_ca(new_ca)
    issue_node_certificate(nodes[0], nodes[0].uuid, new_ca)
    issue_node_certificate(nodes[1], nodes[2].uuid, ca)
    for n, why in (nodes[0], "is not valid by the CA file"), (nodes[1], "lacks the names DNS:" + nodes[1].uuid):
        assert (r := check_config(n)).returncode == 78 and why in r.stderr, r.stderr
        assert why in n.reload("nothing was changed")
    retry(lambda: expect("the old certificate stays" in alarms_of(nodes[0])["certificate_not_renewed"]["what"]), within=3 * DEADLINE)

    nodes[2].kill()
    nodes[2].start().wait_ready()
    wait_three_voters(nodes)


@slow("starts three nodes")
def trust(n, *cas):
    n.file("trusted", "".join(pathlib.Path(ca + ".pem").read_text() for ca in cas))


def cluster_with_own_ca_files(w):
    """Returns the nodes, their CA and another one."""
    if shutil.which("openssl") is None:
        raise MissingTool("openssl")
    old, new, seed = os.path.join(w.directory(), "old"), os.path.join(w.directory(), "new"), free_port()
    make_ca(old)
    make_ca(new)

    nodes = [secure_node(w, "order", [seed] if i else [], old, "ab" * 32, port=None if i else seed) for i in range(3)]
    for n in nodes:
        n.edit(old + ".pem", n.dir + "/trusted")
        trust(n, old)
        n.start().wait_ready()
    return nodes, old, new


@slow("waits for the looks of the nodes at their files")
def test_nodes_take_both_cas_and_new_certificates_at_once(w):
    nodes, old, new = cluster_with_own_ca_files(w)
    for n in nodes:
        trust(n, old, new)
        issue_node_certificate(n, n.uuid, new)
    retry(lambda: expect(all("the changed TLS files are in use" in log_of(n) for n in nodes)), within=2 * DEADLINE)

    # A start takes what a renewal refuses.
    assert nodes[2].terminate() == 0
    trust(nodes[2], old)
    nodes[2].launch()
    retry(lambda: expect("is not valid by the CA file" in alarms_of(nodes[2])["link_certificate_unfit"]["what"]))


def test_ca_of_the_links_changes_only_in_the_right_order(w):
    """Each node has its own CA file, so only a handshake tells what the others trust."""
    nodes, old, new = cluster_with_own_ca_files(w)
    first = nodes[0]
    trust(first, old, new)
    issue_node_certificate(first, first.uuid, new)
    assert "refuses the new certificate" in first.reload("nothing was changed")
    for n in nodes[1:]:
        trust(n, old, new)
        n.reload()
    first.reload()

    trust(first, new)
    assert "would not be valid by the CA file" in first.reload("nothing was changed")
    for n in nodes[1:]:
        issue_node_certificate(n, n.uuid, new)
        n.reload()
    first.reload()


def write_revocation_list(n, ca, certs, days=2):
    """Writes the revocation list."""
    conf, base = os.path.join(n.dir, "ca.conf"), os.path.join(n.dir, "index")
    with open(conf, "w") as f:
        f.write("[ca]\ndefault_ca = x\n[x]\ndatabase = %s\ndefault_md = sha256\n" % base)
    open(base, "w").close()
    signer = ("ca", "-config", conf, "-cert", ca[0], "-keyfile", ca[1])
    for cert in certs:
        openssl(*signer, "-revoke", cert[0])
    dates = ("-crldays", str(days)) if days else ("-crl_lastupdate", "200101000000Z", "-crl_nextupdate", "200102000000Z")
    openssl(*signer, "-gencrl", *dates, "-out", base + ".new")
    os.rename(base + ".new", os.path.join(n.dir, "crl"))


def test_revoked_client_certificates_are_refused(w):
    """With mosquitto clients. A revoked certificate is refused after a reload, also for a connected client."""
    for tool in ("openssl", "mosquitto_pub", "mosquitto_sub"):
        if shutil.which(tool) is None:
            raise MissingTool(tool)
    n = w.node()
    ca = make_authority(w, n.dir, "ca")
    server = issue_certificate(w, n.dir, ca, "server")
    ann, bob = issue_certificate(w, n.dir, ca, "ann", "email:ann@example.org"), issue_certificate(w, n.dir, ca, "bob", "URI:urn:dev:bob")
    write_revocation_list(n, ca, [])
    n.file("acl", "pattern readwrite %u/#\n")
    n.edit("apiServerConfig", 'auth : { acl_file = "%s/acl"; };\napiServerConfig' % n.dir)
    ports = [n.add_listener("tls", 'certFile = "%s"; keyFile = "%s"; trustCertsFile = "%s"; crlFile = "%s/crl"; clientAuth = "REQUIRE"; '
                            'identity = "%s";' % (*server, ca[0], n.dir, field)) for field in ("CN", "SAN")]
    for port in ports:
        n.edit('127.0.0.1:%d"; auth = "anonymous"' % port, '127.0.0.1:%d"; auth = "certificate"' % port)
    n.start()

    def publish_error(port, cert, topic):
        """None, or the reason why mosquitto_pub fails."""
        r = subprocess.run(["mosquitto_pub", "-V", "5", "-h", "localhost", "-p", str(port), "--cafile", ca[0], "--cert", cert[0],
                            "--key", cert[1], "-q", "1", "-t", topic, "-m", "x"], capture_output=True, text=True, timeout=DEADLINE, check=False)
        return r.stderr + r.stdout if r.returncode or r.stderr else None
    for port, cert, mine, other in ((ports[0], ann, "ann/x", "ann@example.org/x"), (ports[1], ann, "ann@example.org/x", "ann/x"),
                                    (ports[1], bob, "urn:dev:bob/x", "bob/x")):
        assert publish_error(port, cert, mine) is None
        assert "authori" in publish_error(port, cert, other)
    sub = w.spawn("mosquitto_sub", "-h", "localhost", "-p", str(ports[0]), "--cafile", ca[0], "--cert", bob[0], "--key", bob[1],
                  "-t", "bob/#", "-C", "1", "-W", "60")
    stays, goes = tls(ports[0], ca[0], bob), tls(ports[0], ca[0], ann)
    stays.connect("stays")
    goes.connect("goes")
    write_revocation_list(n, ca, [ann])
    n.reload()
    goes.closed()
    for port in ports:
        assert publish_error(port, ann, "ann/x")
    retry(lambda: publish_acked(stays, "bob/y", "x"), within=RECOVERY_TIMEOUT)  # mosquitto_sub may not have subscribed yet
    assert sub.wait(DEADLINE) == 0
    write_revocation_list(n, ca, [ann], days=0)
    assert "has expired" in n.reload("nothing was changed") and not publish_error(ports[0], bob, "bob/x")
    n.terminate()
    assert "revocation list expired on 2020-01-02" in log_of(n.start().wait_ready())
