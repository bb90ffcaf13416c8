"""An upgraded cluster keeps the codes of CONNACK, the aliases and the wills of 0.2.0.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import shutil
import subprocess

from case_runner import slow
from clients import PERSISTENT, assert_connect_refused, connected
from clusters import wait_three_voters
from connectors import command, queue_node
from ctl import ctl_path
from deadlines import DEADLINE
from mqtt import Client
from names import unique_id
from paths import TOP
from pictures import device, last_will, read_late_messages, stored, watch
from ports import refuses_connections
from releases import FIFTH, install, old_cluster, release, restart_with, upgrade_stopped, wait_switched
from waiting import RECOVERY_TIMEOUT, assert_equal, retry, until

ADVICE = "tenant", "set", "default", "RefuseConnectWhenUnavailable=false", "PersistentTopicAlias=false"


def offers_aliases(n):
    return Client(n.port, 5).connect(unique_id(), **PERSISTENT).prop(0x22) is not None


def setup_check(w, n):
    root = os.path.join(n.dir, "root")
    os.makedirs(root + "/etc/bilrost", exist_ok=True)
    shutil.copy(n.conf, root + "/etc/bilrost/bilrostd.conf")
    env = dict(os.environ, BILROSTD=w.args.broker, BILROSTCTL=ctl_path(w))
    return subprocess.run([os.path.join(TOP, "scripts/shipped/bilrost-setup"), "check", "--root", root],
                          env=env, capture_output=True, text=True, timeout=DEADLINE, check=False).stdout


@slow("old releases")
def test_upgraded_cluster_keeps_former_defaults_until_they_are_turned_off(w):
    nodes, ports = old_cluster(w, 4, FIFTH)
    upgrade_stopped(w, nodes[:3])
    wait_switched(nodes[:3], ports[:3])

    newcomer = nodes[3]
    install(newcomer, w.args.broker)
    newcomer.start().wait_ready()
    retry(lambda: assert_equal([offers_aliases(n) for n in nodes], [True] * 4))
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
    install(old, release(FIFTH))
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


@slow("old releases")
def test_export_carries_former_defaults_to_a_new_cluster(w):
    old, new = w.node(data=True), queue_node(w, data=True)
    old.set_api('host = "";')
    install(old, release(FIFTH))
    restart_with(old.start().wait_ready(), w.args.broker)
    command(w, old, "tenant", "add", "acme")
    exported = old.file("export", command(w, old, "export", "definitions"))
    with open(exported) as f:
        settings = {line["name"]: line["settings"] for line in map(json.loads, f) if line["kind"] == "tenant"}
    assert_equal(settings, {"acme": {}, "default": dict.fromkeys(
        ("NoLWTWhenServerShuttingDown", "RefuseConnectWhenUnavailable", "PersistentTopicAlias", "ClientIdSlashInRules"), True)})

    assert not json.loads(command(w, old, "--json", "import", exported))["changed"]
    assert "PersistentTopicAlias" in setup_check(w, old) and "upgrade:" not in setup_check(w, new)
    assert not offers_aliases(new)
    command(w, new, "import", exported)
    assert offers_aliases(new)
    assert_equal(command(w, new, "export", "definitions"), command(w, old, "export", "definitions"))


@slow("old releases")
def test_upgraded_cluster_discards_wills_at_a_stop_until_that_is_turned_off(w):
    """A node stops twice with a connected device: before and after the operator changes the setting."""
    nodes, ports = old_cluster(w, 3, FIFTH)
    upgrade_stopped(w, nodes)
    wait_switched(nodes, ports)
    wait_three_voters(nodes)
    picture = retry(lambda: watch(nodes[1], "will/+"), within=RECOVERY_TIMEOUT)

    def restart_with_a_client(name):
        c = retry(lambda: connected(nodes[0], will=last_will(name)), within=RECOVERY_TIMEOUT)
        restart_with(nodes[0], w.args.broker)
        c.closed()

    restart_with_a_client("will/before")
    command(w, nodes[0], "tenant", "set", "default", "NoLWTWhenServerShuttingDown=false")
    restart_with_a_client("will/after")
    picture.wait_heard("will/after", "offline")
    read_late_messages(picture)
    assert list(picture.packets) == ["will/after"]


@slow("old releases")
def test_wills_stored_in_format_5_are_published_after_the_upgrade(w):
    """All nodes are killed and start with the new program. The store then has the wills of a clean and a persistent session,
    and one that waits for its delay."""
    nodes, ports = old_cluster(w, 3, FIFTH)
    clients = [device(nodes[0], "will/clean"), connected(nodes[1], "persistent", will=last_will("will/persistent"), **PERSISTENT)]
    assert clients[0].subscribe(("commands", 1)) == [1]
    connected(nodes[2], "delayed", will=last_will("will/delayed", 15), **PERSISTENT).disconnect(0x04, wait=True)

    upgrade_stopped(w, nodes)
    wait_switched(nodes, ports)
    published = dict.fromkeys(("will/clean", "will/persistent", "will/delayed"), "offline")
    retry(lambda: assert_equal(stored(nodes[0], "will/+", len(published)), published))
