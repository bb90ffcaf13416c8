"""An upgraded cluster keeps the codes of CONNACK and the aliases of 0.2.0.  SPDX-License-Identifier: Apache-2.0"""
import os

from case_runner import slow
from clients import PERSISTENT, assert_connect_refused
from connectors import command, queue_node
from ctl import ctl
from mqtt import Client
from names import unique_id
from ports import refuses_connections
from releases import PREVIOUS, install, old_cluster, release, restart_with, wait_switched
from waiting import retry, until

ADVICE = "tenant", "set", "default", "RefuseConnectWhenUnavailable=false", "PersistentTopicAlias=false"


def offers_aliases(n):
    return Client(n.port, 5).connect(unique_id(), **PERSISTENT).prop(0x22) is not None


@slow("old releases")
def test_upgraded_cluster_keeps_former_defaults_until_they_are_turned_off(w):
    nodes, ports = old_cluster(w, 4, PREVIOUS)
    restart_with(nodes[0], w.args.broker)
    assert offers_aliases(nodes[0])
    for change in ADVICE, ("queue", "add", "jobs", "a", "whenFull=wait"):
        assert "this needs all nodes upgraded" in ctl(w, nodes[0], *change)[2]
    for n in nodes[1:3]:
        restart_with(n, w.args.broker)
    wait_switched(nodes[:3], ports[:3])

    newcomer = nodes[3]
    install(newcomer, w.args.broker)
    newcomer.start().wait_ready()
    assert all(offers_aliases(n) for n in nodes)
    command(w, newcomer, "--yes", "drain")
    retry(lambda: assert_connect_refused(newcomer.port, 5, 0x9C))

    command(w, nodes[0], *ADVICE)
    until(lambda: refuses_connections(newcomer.port))
    assert not any(offers_aliases(n) for n in nodes[:3])

    for n in nodes:
        n.kill()
    assert refuses_connections(nodes[0].start().port)


@slow("old releases")
def test_backup_of_an_upgraded_node_brings_its_former_defaults(w):
    old, new = w.node(data=True), queue_node(w, data=True)
    old.set_api('host = "";')
    install(old, release(PREVIOUS))
    old.start().wait_ready()
    for _ in range(2):
        for n in old, new:
            restart_with(n, w.args.broker)
        assert offers_aliases(old) and not offers_aliases(new)

    backup = os.path.join(old.dir, "backup")
    command(w, old, "backup", backup)
    command(w, new, "--yes", "restore", backup)
    assert offers_aliases(new)
    restart_with(new, w.args.broker)
    assert offers_aliases(new)
