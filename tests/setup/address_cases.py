"""Virtual IP addresses: the files that bilrost-setup address writes, and what status and check report.
SPDX-License-Identifier: Apache-2.0"""
import json
import re

from host_cases import ctl
from ports import free_port
from run import until


def keepalived(h):
    """The VRRP instances of the file by their addresses."""
    out = {}
    for text in h.read("keepalived.conf").split("vrrp_instance ")[1:]:
        peers = "".join(re.findall(r"unicast_peer \{([^}]*)\}", text)).split()
        address = re.findall(r"virtual_ipaddress\w* \{\s*(\S+)", text)[-1]
        out[address] = {"peers": sorted(peers), "text": text, "priority": int(re.search(r"priority (\d+)", text).group(1)),
                        "id": int(re.search(r"virtual_router_id (\d+)", text).group(1))}
    return out


def known(w, h):
    return json.loads(ctl(w, h, "--json", "cluster"))["virtualAddresses"]


def test_virtual_addresses(w):
    """Three hosts with the same addresses use the same peers, identifiers and priorities; status and check show the
    owner."""
    h = [w.host("n%d" % i) for i in (1, 2, 3)]
    here = w.shim("keepalived", "exit 0\n")
    h[0].refused(78, "not a node of a cluster", "address", "127.0.0.50", env=here)
    line = h[0].init("--host", "127.0.0.1")
    h[0].start()
    assert h[0].setup("address", "127.0.0.50", "127.0.0.51", env=here).returncode == 0
    assert "unicast" not in keepalived(h[0])["127.0.0.50/32"]["text"], "keepalived refuses unicast without a peer"
    for i, n in enumerate(h[1:], 2):
        r = n.join(line, "--host", "127.0.0.%d" % i)
        assert r.returncode == 0, r.said
        n.start()
    for n in h:
        until(n.ready, "%s is not ready" % n.name)
    h[0].refused(64, "needs one or more free IP addresses", "address", env=here)
    h[0].refused(64, '"mqtt" is not an IP address', "address", "mqtt", env=here)
    h[0].refused(64, "given twice", "address", "127.0.0.50", "127.0.0.50", env=here)
    h[0].refused(64, "must be 1 to 255", "address", "127.0.0.50", "--router-id", "256", env=here)
    h[0].refused(78, "127.0.0.3 is the address of a node", "address", "127.0.0.3", env=here)
    h[0].refused(78, "203.0.113.5 is not in any network of this host", "address", "203.0.113.5", env=here)
    until(lambda: h[0].setup("sync").returncode == 0 and keepalived(h[0])["127.0.0.50/32"]["peers"] == ["127.0.0.2", "127.0.0.3"],
          "keepalived does not learn of hosts that joined later")
    two = ("127.0.0.50", "127.0.0.51")
    for n in h:
        # the other hosts may not be in the seeds yet: the sync of the timer adds them
        until(lambda n=n: n.setup("sync").returncode == 0 and n.read("conf.d/50-cluster.conf").count("127.0.0.") >= 5, "seeds are missing")
        r = n.setup("address", *two, env=here)
        assert r.returncode == 0 and "No listener accepts clients there yet: bilrost-setup expose" in r.said, r.said
        n.processes[-1].send_signal(1)
    for i, n in enumerate(h, 1):
        for a in two:
            assert keepalived(n)[a + "/32"]["peers"] == ["127.0.0.%d" % k for k in (1, 2, 3) if k != i]
            assert keepalived(n)[a + "/32"]["id"] == int(a.split(".")[3])
    for k, a in enumerate(two):
        assert len({keepalived(n)[a + "/32"]["priority"] for n in h}) == 3
        best = max(h, key=lambda n: keepalived(n)[a + "/32"]["priority"])
        assert best is h[k] and "preempt_delay" in keepalived(best)[a + "/32"]["text"]
        assert [n for n in h if "nopreempt" in keepalived(n)[a + "/32"]["text"]] == [n for n in h if n is not best]
    # on loopback, each node has every address, as in a cluster whose firewalls drop VRRP
    until(lambda: all([len(a["holders"]) for a in known(w, n)] == [3, 3] for n in h), "the nodes do not tell what they have")
    assert "both have the virtual address 127.0.0.50" in ctl_status(w, h[1])
    assert "127.0.0.50 is on several nodes: let IP protocol 112" in h[1].setup("check").stdout
    # again: nothing changes; with other addresses check reports the difference
    before = h[2].files()
    assert h[2].setup("address", *two, env=here).returncode == 0 and h[2].files() == before
    assert h[2].setup("address", "127.0.0.50", env=here).returncode == 0
    assert "nopreempt" in h[2].read("keepalived.conf") and "preempt_delay" not in h[2].read("keepalived.conf")
    h[2].processes[-1].send_signal(1)
    until(lambda: "127.0.0.51 is not configured on 127.0.0.3" in h[0].setup("check").stdout, "check does not see the difference")
    r = h[2].setup("address", "--remove")
    assert r.returncode == 0 and "55-addresses" not in " ".join(k for k in h[2].files() if "/removed-" not in k), r.said
    assert "nothing was changed" in h[2].setup("address", "--remove").said


def ctl_status(w, h):
    """It exits with 1 because of the alarm."""
    return json.dumps(json.loads(ctl(w, h, "--json", "status"))["alarms"])


def test_virtual_addresses_beside_existing_keepalived(w):
    """Without keepalived, beside an existing one, with IPv6, and in the certificate for clients."""
    h = w.host("n1")
    h.init(serve=False)
    h.start()
    until(h.ready, "it is not ready")
    h.refused(69, "keepalived is missing: (apt|dnf) install keepalived", "address", "127.0.0.50", env={"PATH": "/usr/bin:/bin"})
    here = w.shim("keepalived", "exit 0\n")
    network = w.shim("ip", 'case "$*" in *"route show match fd00:"*) echo "fd00::/64 dev eth9 proto kernel metric 256" ;; *) exec /bin/ip "$@" ;; esac\n')
    here["PATH"] = network["PATH"].split(":")[0] + ":" + here["PATH"]
    own = "../keepalived/conf.d/web.conf"
    h.write(own, "vrrp_instance web {\n  virtual_router_id 50\n}\n")
    h.refused(78, "virtual_router_id 50 is used in /etc/keepalived already.*--router-id", "address", "127.0.0.50", env=here)
    r = h.setup("address", "127.0.0.50", "fd00::1:32", "--router-id", "7", env=here)
    assert r.returncode == 0 and "web" in h.read(own), r.said
    four, six = keepalived(h)["127.0.0.50/32"], keepalived(h)["fd00::1:32/128"]
    assert (four["id"], six["id"]) == (7, 8) and "dev eth9" in six["text"] and "dev lo" in four["text"]
    r = h.setup("expose", "--self-signed", "--name", "mqtt.example.org", "--tls-port", "0", "--wss-port", h.enrol)
    assert r.returncode == 0, r.said
    text = w.tool("openssl", "x509", "-in", h.etc + "/tls/server.pem", "-noout", "-text")
    assert all(name in text for name in ("DNS:mqtt.example.org", "IP Address:127.0.0.50", "IP Address:FD00:0:0:0:0:0:1:32")), text


def test_join_takes_over_addresses_and_names_listeners(w):
    """The new node takes no address while it has no listener."""
    a, b = w.host("n1"), w.host("n2")
    here = w.shim("keepalived", "exit 0\n")
    line, port = a.init(), free_port()
    assert a.setup("address", "127.0.0.50", "--router-id", "9", env=here).returncode == 0
    certificates = []
    for _ in range(2):
        assert a.setup("expose", "--self-signed", "--name", "x", "--tls-port", port, "--wss-port", 0).returncode == 0
        certificates.append(a.read("tls/server.pem"))
    a.write("both.pem", "".join(certificates))
    w.tool("openssl", "verify", "-CAfile", a.etc + "/both.pem", a.etc + "/tls/server.pem")
    a.start()
    r = b.join(line, env=here)
    assert r.returncode == 0 and "tls *:%d mqtts" % port in r.said, r.said
    assert "expose --cert server.pem --key server.key --tls-port %d --wss-port 0\n" % port in r.said, r.said
    assert keepalived(b)["127.0.0.50/32"]["id"] == 9 and "vrrp_higher_prio_send_advert true" in b.read("keepalived.conf")
    b.start()
    until(lambda: "no listener: 127.0.0.50 " in b.ctl("ready").stdout, "it may take the address")
    until(lambda: a.ctl("ready").stdout == "ready\n", "the node with the listener may not take the address")
    until(lambda: "has no listener for the virtual address 127.0.0.50" in ctl_status(w, a), "no alarm")
    # on loopback both nodes have the address; the row of a killed node stays for a while
    until(lambda: "both have" in ctl_status(w, a), "no alarm about VRRP")
    b.processes[-1].kill()
    b.processes[-1].wait()
    assert "both have" not in ctl_status(w, a)
