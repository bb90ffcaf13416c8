"""The durability of acknowledgements: each pair of node and tenant settings.  SPDX-License-Identifier: Apache-2.0"""
import re
import signal
import subprocess

from api import READ, api_request, with_api
from ctl import wait_for_status
from deadlines import DEADLINE
from logs import wait_logged
from mqtt import PUBACK, PUBREC, Client
from names import topic
from ports import free_port
from startup import BARE, TCP, assert_start_fails

LEVEL = ["quorum-fsync", "quorum", "memory"]  # the name in PUBACK; its number is the value of Durability and of the metric
NODES = (("durability = \"quorum_fsync\";\n", True, 0), ("durability = \"quorum\";\n", True, 1),
         ("durability = \"memory\";\n", True, 1), ("", True, 0), ("", False, 1))


def reported_durability(port):
    """The durability in PUBACK and PUBREC for messages that a session stores."""
    t, keeper, p = topic("dl"), Client(port, 5), Client(port, 5)
    keeper.connect(t.replace("/", "-"), clean=False, p=[(0x11, 600)])
    keeper.subscribe((t, 2))
    p.connect()
    found = set()
    for qos, kind in ((1, PUBACK), (2, PUBREC)):
        p.publish(t, "x", qos, wait=False)
        ack = p.expect(kind)
        assert ack.reason == 0
        found.add(ack.prop(0x26))
        assert keeper.message() == (t, "x")
    keeper.disconnect()
    assert len(found) == 1, found
    return found.pop()[1]


def tenant_config(requested):
    return "a%s : { DurabilityInPubAck = true; %s };" % ("" if requested is None else requested, "" if requested is None else "Durability = %d;" % requested)


def test_tenants_get_at_least_their_durability(w):
    """PUBACK, PUBREC, metrics and log show the durability of a tenant. It is at least the configured one, or the
    configuration is refused."""
    for config, has_disk, given in NODES:
        for requested in range(given):
            assert_start_fails(w, 78, 'Durability is %d (the disks of a quorum), but this node has ' % requested,
                               BARE.replace('data_dir = ""', 'data_dir = "%s"' % ("@DIR@/data" if has_disk else "")) + TCP % "127.0.0.1:0" + config
                               + "tenants : { %s };\n" % tenant_config(requested))
        tenants = [None, *range(given, 3)]
        n = w.node(data=has_disk, config=config + "tenants : { %s };\n" % " ".join(map(tenant_config, tenants)))
        api, tokens = free_port(), n.file("tokens", "read %s\n" % READ)
        n.set_api('httpPort = %d; tokenFile = "%s";' % (api, tokens))
        ports = {a: n.add_listener("tcp", 'tenant = "a%s";' % ("" if a is None else a)) for a in tenants}
        n.start()
        for requested, port in ports.items():
            got = given if requested is None else 2 if requested == 2 else min(requested, given)
            assert got <= (requested if requested is not None else given), "more is fine, less is not"
            assert reported_durability(port) == LEVEL[got], (config, requested)
            tenant = "a%s" % ("" if requested is None else requested)
            _, metrics = api_request(api, "GET", "/metrics", READ)
            assert 'mqtt_durability_gauge{tenantId="%s"} %d\n' % (tenant, got) in metrics, (config, requested)
            wait_logged(n, "acknowledgements of tenant %s wait for: %s" % (
                tenant, ["the disks of a quorum", "the memory of a quorum", "the memory of one node"][got]))
        assert n.stop() == 0


def test_reload_with_insufficient_durability_is_refused(w):
    """The settings of the running node count, not those that the file has for its next start."""
    n = w.node(data=True, config='durability = "quorum";\ntenants : { a : { DurabilityInPubAck = true; }; };\n')
    port = n.add_listener("tcp", 'tenant = "a";')
    n.start()
    assert reported_durability(port) == "quorum"

    def reload(old, new, expected, bad):
        n.edit(old, new)
        r = subprocess.run([w.args.broker, "-c", n.conf, "--test-config"], capture_output=True, text=True, timeout=DEADLINE, check=False)
        assert r.returncode == bad, r.stderr
        n.process.send_signal(signal.SIGHUP)
        wait_logged(n, expected)
        assert reported_durability(port) == "quorum"
    reload("DurabilityInPubAck = true;", "DurabilityInPubAck = true; Durability = 0;",
           'Durability is 0 (the disks of a quorum), but this node has durability = "quorum"', 78)
    reload('durability = "quorum"', 'durability = "quorum_fsync"',
           'Durability is 0 (the disks of a quorum), but this node runs with durability = "quorum" until its next restart', 0)
    reload(" Durability = 0;", "", "durability changes with the next restart", 0)
    assert n.terminate() == 0
    n.edit("DurabilityInPubAck = true;", "DurabilityInPubAck = true; Durability = 0;")
    n.start()
    assert reported_durability(port) == "quorum-fsync"


def test_status_reports_different_durability(w):
    """A cluster on disk has one node in memory, until that node is restarted with the same durability."""
    def memory_node(n):
        with_api(n)
        if len(w.nodes) == 3:
            n.edit('data_dir = ', 'durability = "quorum"; data_dir = ')
    nodes = w.cluster(3, prepare=memory_node)
    for n in nodes:
        out = wait_for_status(w, n, r"^  critical: node \S+ gives durability \w+, node \S+ gives \w+: ack.*\n    -> give all nodes the same", code=1)
        assert sorted(re.findall(r"gives (?:durability )?(quorum\w*)", out)) == ["quorum", "quorum_fsync"], out
    assert nodes[2].terminate() == 0
    nodes[2].edit('durability = "quorum"; ', '')
    nodes[2].start()
    for n in nodes:
        wait_for_status(w, n, "3 of 3 nodes are ready", "^no alarms$", code=0)
