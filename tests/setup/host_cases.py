"""Hosts that leave, fail or change their address.  SPDX-License-Identifier: Apache-2.0"""
import os
import re
import signal

from mqtt import Client
from ports import free_port
from run import BROKER, CTL, until
from setup_cases import seeds_of


def cluster(w):
    """Starts three hosts and waits until each range has three voters."""
    h = [w.host("n%d" % i) for i in (1, 2, 3)]
    line = h[0].init()
    h[0].start()
    for n in h[1:]:
        r = n.join(line)
        assert r.returncode == 0, r.said
        n.start()
    for n in h:
        until(n.ready, "%s is not ready" % n.name)
    until(lambda: all(voters(w, n) == 3 and n.alive() == 3 for n in h), "the ranges do not get their voters")
    return h


def ctl(w, h, *argv):
    return w.tool(CTL, "-H", "unix:%s/run/api.sock" % h.root, *argv)


def voters(w, h):
    """The number of voters of each range, or 0 if the ranges differ."""
    found = set(re.findall(r'"voterCount":(\d+)', ctl(w, h, "--json", "range")))
    return int(found.pop()) if len(found) == 1 else 0


def uuid_of(w, h):
    return w.tool(BROKER, "-c", h.etc + "/bilrostd.conf", "--node-id").strip()


def reload(h):
    """Controls the service like systemctl."""
    h.processes[-1].send_signal(signal.SIGHUP)


def test_leaving_hosts_lose_no_data(w):
    """Three hosts become two and then one. The last one has all stored data."""
    h = cluster(w)
    c = Client(h[0].mqtt, 5)
    c.connect("p")
    until(lambda: c.publish("kept", "x", 1, retain=True) in (0, 0x10), "it is not stored")
    h[2].refused(78, "only 2 other nodes would remain.*--fewer-replicas", "leave")
    r = h[2].setup("leave", "--fewer-replicas", env={"BILROST_LEAVE_SECONDS": "0"})
    if r.returncode == 75 and "did not take over" in r.said:  # unless it was empty at once
        assert "This node is back in service" in r.said, r.said
        until(lambda: "all nodes are in service" in ctl(w, h[0], "drain", "list"), "another node keeps the mark")
    for n in (h[2], h[1]):
        r = n.refused(75, "this node is drained: stop bilrostd, then run the command again", "leave", "--fewer-replicas")
        n.stop()
        r = n.setup("leave", "--fewer-replicas")
        assert r.returncode == 0 and "has left the cluster" in r.said, r.said
        until(h[0].ready, "a range has lost its quorum")
        until(lambda: voters(w, h[0]) == 1, "the ranges keep their voters")
        assert "kept" in ctl(w, h[0], "retain")
    until(lambda: "only one copy of the data is left" in ctl(w, h[0], "--json", "status"), "the last copy raises no alarm")
    # removed hosts are no seeds any more, also without --prune
    until(lambda: h[0].setup("sync").returncode == 0 and len(seeds_of(h[0])) == 1, "the seeds keep those that left")


def test_host_joins_after_a_mistaken_init(w):
    """init on the second host by mistake, then leave and join: it gets the users and tokens of the cluster."""
    a, b = w.host("n1"), w.host("n2")
    line = a.init("--password-file", "-", stdin="first\n")
    b.init("--password-file", "-", stdin="second\n", serve=False)
    own = b.read("passwords")
    b.refused(78, "node of another cluster.*bilrost-setup leave first", "join", line, *b.place())
    r = b.setup("leave")
    assert r.returncode == 0 and not os.path.exists(b.etc + "/ca"), r.said
    r = b.join(line)
    assert r.returncode == 0 and "is replaced by the cluster's file; a copy of the old file is kept" in r.said, r.said
    for f in ("passwords", "api-tokens"):
        assert b.read(f) == a.read(f), f
    assert own in [v.decode() for k, v in b.files().items() if "/removed-" in k]
    before = {k for k in b.files() if "/removed-" not in k}
    assert "old data: " in b.setup("check").stdout
    r = b.setup("clean", "--dry-run")
    assert r.returncode == 0 and "deletes " in r.said and before != set(b.files()), r.said
    r = b.setup("clean")
    assert r.returncode == 0 and set(b.files()) == before, r.said
    assert not [d for d in os.listdir(b.root + "/var/lib") if ".before-" in d]
    assert "nothing to delete" in b.setup("clean").said


def test_host_that_left_is_closed(w):
    """leave removes the listeners and the console of expose, and names public listeners of the operator."""
    h = w.host("n1")
    h.init(serve=False)
    r = h.setup("expose", "--self-signed", "--name", "x", "--console", "--tls-port", free_port(), "--wss-port", 0)
    assert r.returncode == 0, r.said
    h.write("conf.d/90-own.conf", 'listeners = ( { name = "mine"; address = "*:%d"; } );\n' % h.enrol)
    r = h.setup("leave")
    assert r.returncode == 0 and "must stay stopped" in r.said and "tcp *:%d mine" % h.enrol in r.said, r.said
    dump = w.tool(BROKER, "-c", h.etc + "/bilrostd.conf", "--dump-config")
    assert "server.pem" not in dump and "127.0.0.1:%d" % h.mqtt not in r.said, dump


def test_first_host_is_replaced(w):
    """Another host gets its own CA, the other hosts accept it, and a new host joins there."""
    h = cluster(w)
    h[1].refused(78, "bilrost-setup take-ca here first", "token")
    lost = uuid_of(w, h[0])
    h[0].stop()
    r = h[1].setup("take-ca", "--enrol-port", h[1].enrol)
    assert r.returncode == 0 and "This host has a CA of the cluster" in r.said, r.said
    reload(h[1])
    assert "nothing was changed" in h[1].setup("take-ca").said
    # a certificate that no node has signed is rejected
    crt, key = os.path.join(w.dir, "c.pem"), os.path.join(w.dir, "k.pem")
    w.tool("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key, "-out", crt,
           "-days", "2", "-subj", "/CN=%s" % uuid_of(w, h[1]))
    forged = w.tool("openssl", "cms", "-sign", "-binary", "-nodetach", "-outform", "PEM", "-signer", crt, "-inkey", key, "-in", crt)
    ctl(w, h[1], "cluster", "ca-add", "--", forged)
    until(lambda: ctl(w, h[2], "cluster", "ca").count("BEGIN CMS") == 2, "the offers do not arrive")
    r = h[2].setup("sync")
    assert r.returncode == 0 and h[2].read("cluster/ca.pem").count("BEGIN") == 2, r.said
    assert h[2].read("cluster/ca.pem") == h[1].read("cluster/ca.pem")
    reload(h[2])
    line = h[1].setup("token").stdout.split()[2]
    h[1].serve()
    new = w.host("n4")
    r = new.join(line)
    assert r.returncode == 0, r.said
    new.start()
    until(new.ready, "the new host does not serve")
    until(lambda: h[1].setup("forget", lost).returncode == 0, "the first one cannot be forgotten")
    until(lambda: voters(w, new) == 3 and lost not in ctl(w, new, "--json", "range"), "it is not replaced")


def test_host_address_changes(w):
    """The other hosts find it, and their seeds are updated."""
    h = cluster(w)
    h[1].refused(64, "move needs the new address", "move")
    h[1].refused(69, "no-such-host.invalid has no address", "move", "no-such-host.invalid")
    assert "nothing was changed" in h[1].setup("move", "127.0.0.1", "--loopback").said
    h[1].stop()
    r = h[1].setup("move", "127.0.0.2", "--loopback")
    assert r.returncode == 0, r.said
    h[1].start()
    until(h[1].ready, "it does not serve at its new address")
    old, new = "127.0.0.1:%d" % h[1].gossip, "127.0.0.2:%d" % h[1].gossip
    assert new in seeds_of(h[1]) and old not in seeds_of(h[1])

    def follows():
        assert h[0].setup("sync").returncode == 0
        return new in seeds_of(h[0]) and old not in seeds_of(h[0])
    until(follows, "the seeds of the others do not follow", 240)
    # the host with the CA: new join lines have the new address
    h[0].stop()
    r = h[0].setup("move", "localhost", "--loopback")
    assert r.returncode == 0 and "Join lines with the old address are no longer valid" in r.said, r.said
    h[0].start()
    until(h[0].ready, "it does not serve under its name")
    assert h[0].setup("token").stdout.split()[2].startswith("localhost:")


def test_join_line_with_a_host_name(w):
    a, b = w.host("n1"), w.host("n2")
    line = a.init("--host", "localhost")
    assert line.startswith("localhost:%d/" % a.enrol), line
    r = b.join(line, "--host", "localhost")
    assert r.returncode == 0, r.said
    assert seeds_of(a) == seeds_of(b) == ["localhost:%d" % n.gossip for n in (a, b)]
    a.start()
    b.start()
    until(lambda: a.alive() == b.alive() == 2, "they do not meet")
    assert b.setup("sync").returncode == 0 and seeds_of(b) == ["localhost:%d" % n.gossip for n in (a, b)]


def test_check_explains_problems(w):
    h = w.host("n1")
    h.init(serve=False)
    r = h.setup("check")
    assert r.returncode == 1 and re.search("BAD   service: bilrostd does not answer on .*api.sock: .", r.stdout), r.said
    h.start()
    until(h.ready, "it is not ready")
    r = h.setup("check")
    assert r.returncode == 0 and "BAD" not in r.stdout and "upgrade:" not in r.stdout, r.said
    assert h.ctl("format", "hold").returncode == 0
    r = h.setup("check")
    assert r.returncode == 0 and "note  upgrade: the data format is held" in r.stdout, r.said
