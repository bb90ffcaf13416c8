"""How bilrost-setup reads firewalls, with programs that print prepared rules.  The lab has the real ones.
SPDX-License-Identifier: Apache-2.0"""
import os

from run import TOP, free_port

FIREWALLD = '''case $1 in
--get-default-zone) echo public ;;
--info-service=outer) printf 'outer\\n  ports: 10/tcp\\n  protocols: \\n  includes: inner\\n' ;;
--info-service=inner) printf 'inner\\n  ports: 11/udp\\n  protocols: vrrp\\n  includes: \\n' ;;
--list-all-zones) cat <<END
home
  target: default
  services:
  ports: 1-65535/tcp
public (default)
  target: default
  services: outer
  ports: 20-29/tcp
  rich rules:
\trule family="ipv4" source address="10.1.0.0/17" port port="30" protocol="tcp" accept
\trule family="ipv6" source address="fd00:a::/32" port port="30" protocol="tcp" accept
\trule family="ipv4" source address="10.1.0.9" reject
\trule source ipset="nodes" port port="31" protocol="tcp" accept
\trule source ipset="banned" drop
trusted (active)
  target: ACCEPT
  sources: 10.2.0.0/255.255.0.0
  services:
work (active)
  target: default
  interfaces: eth1
  services:
  ports: 40/tcp
END
;;
--list-all-policies) printf '%s (active)\\n  target: CONTINUE\\n  egress-zones: %s\\n  services: \\n  ports: %s/tcp\\n' in HOST 50 through ANY 51 ;;
esac
'''
IPTABLES = '''case $2 in
INPUT) echo '-P INPUT DROP' ;;
ufw-before-input) cat <<END
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -m conntrack --ctstate INVALID -j DROP
-A ufw-before-input -s 10.1.0.0/24 -p 112 -j ACCEPT
END
;;
ufw-user-input) cat <<END
-A ufw-user-input -s 10.1.0.9/32 -j DROP
-A ufw-user-input -i eth7 -j DROP
-A ufw-user-input -s 10.1.0.0/24 -p tcp -m multiport --dports 10,20:29 -m comment --comment dapp_x -j ACCEPT
-A ufw-user-input -p tcp -m tcp --dport 30 -j REJECT --reject-with tcp-reset
-A ufw-user-input -p tcp -m tcp --dport 30 -j ACCEPT
END
esac
'''


def install(h, path, text):
    path = os.path.join(h.root, path)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "w") as f:
        f.write("#!/bin/sh\n" + text)
    os.chmod(path, 0o755)


def expect(w, h, firewall, rows):
    """A row is "open|closed PORT SOURCE INTERFACE"."""
    zones = '"$(firewalld_zones $source $interface)"' if firewall == "firewalld" else "-"
    script = '''root=$1; . "$2"; load_rules %s
        while read -r _ port source interface; do
            accepts $port $source %s && echo open $port $source $interface || echo closed $port $source $interface
        done <<<"$3"''' % (firewall, zones)
    got = w.tool("bash", "-c", script, "-", h.root, TOP + "/scripts/shipped/setup/rules.sh", "\n".join(rows)).splitlines()
    assert got == rows, set(got) - set(rows)


def test_firewall_rules_are_understood(w):
    h = w.host("a")
    install(h, "usr/bin/firewall-cmd", FIREWALLD)
    install(h, "usr/sbin/iptables", IPTABLES)
    expect(w, h, "firewalld", [
        "open 10/tcp any eth0", "closed 10/udp any eth0", "open 11/udp 10.0.0.1 eth0", "open vrrp 10.0.0.1 eth0",
        "open 20/tcp any eth0", "open 29/tcp any eth0", "closed 19/tcp any eth0", "closed 200/tcp any eth0",
        "open 30/tcp any eth0", "open 30/tcp 10.1.127.1 eth0", "closed 30/tcp 10.1.128.1 eth0", "closed 30/tcp 10.1.0.9 eth0",
        "open 30/tcp fd00:a:1::5 eth0", "closed 30/tcp fd00:b::5 eth0", "open 31/tcp 10.0.0.1 eth0", "open 99/tcp 10.2.3.4 eth0",
        "open 40/tcp any eth1", "closed 20/tcp any eth1", "closed vrrp 10.0.0.1 eth1", "open 50/tcp any eth1", "closed 51/tcp any eth1"])
    expect(w, h, "ufw", [
        "open 10/tcp any eth0", "open 25/tcp 10.1.0.8 eth0", "closed 25/tcp 10.1.0.9 eth0", "closed 25/tcp 10.1.1.8 eth0",
        "closed 11/tcp any eth0", "closed 30/tcp any eth0", "open vrrp 10.1.0.8 eth0", "closed vrrp 10.1.1.8 eth0"])


def test_closed_ports_are_found(w):
    h, port = w.host("a"), free_port()
    h.write("conf.d/70-own.conf", 'listeners = ( { name = "own"; address = "*:%d"; auth = ["anonymous"]; },\n'
            '  { name = "off"; enable = false; address = "*:%d"; auth = ["anonymous"]; } );\n' % (port, free_port()))
    h.refused(69, "neither firewalld nor ufw is active", "firewall", "10.1.0.0/24")
    for network in ("10.1.0.300", "10.1.0.0/33", "10.1", "010.1.0.1", "default", "10.1.0.1 accept"):
        h.refused(64, "neither an IP address nor a network", "firewall", network)
    h.refused(64, "stands for all hosts", "firewall", "::/0")
    install(h, "usr/sbin/ufw", "echo 'Status: active'\n")
    install(h, "usr/sbin/iptables", IPTABLES)
    r = h.setup("check")
    assert r.returncode == 1 and [x for x in r.stdout.splitlines() if " firewall: " in x] == [
        "BAD   firewall: ufw closes %d/tcp (listener own): bilrost-setup firewall opens it" % port], r.said
