"""A node and the package refuse a cluster that is older than the previous release.  SPDX-License-Identifier: Apache-2.0"""
import os
import pathlib
import subprocess

from api import api_get, with_api
from case_runner import slow
from clients import PERSISTENT, connected, publish_acked, subscribed
from ctl import ctl
from deadlines import DEADLINE
from logs import log_of, wait_logged
from paths import TOP
from queues import resume
from releases import ALL, FIFTH, FORMAT_OF, PREVIOUS, format_on_disk, install, old_cluster, release, restart_with, upgrade_stopped, wait_switched
from waiting import assert_equal, retry

SLOW = slow("old releases")
EXIT_CONFIG = 78


def assert_names_both_ways(text):
    assert "to 0.3.0 first" in text and "stop all nodes" in text, text


def files_of(n):
    return {path: path.read_bytes() for path in pathlib.Path(n.dir, "data").rglob("*") if path.is_file()}


def assert_start_is_refused(w, n):
    before = files_of(n)
    install(n, w.args.broker)
    n.launch()
    assert_equal(n.process.wait(DEADLINE), EXIT_CONFIG)
    assert_names_both_ways(n.tail(1000))
    assert files_of(n) == before


def run(*argv, **env):
    return subprocess.run(argv, env={**os.environ, **env}, capture_output=True, text=True, timeout=2 * DEADLINE, check=False)


def before_installation(n):
    """Runs the first script of the RPM package as on the host of this node."""
    script = pathlib.Path(TOP, "rpm/bilrost.spec.in").read_text().split("\n%pre\n")[1].split("\n%")[0]
    return run("sh", "-c", script, BILROST_API="unix:%s/api.sock" % n.dir,
               PATH=os.path.dirname(n.args.broker) + ":" + os.environ["PATH"])


def test_older_cluster_is_refused_and_stays_unchanged(w):
    for commit in ALL[:-1]:
        nodes, ports = old_cluster(w, 4, commit)
        subscribed(nodes[1], "t", 1, "away", **PERSISTENT).disconnect(wait=True)
        publish_acked(connected(nodes[1]), "t", "kept")
        for refusal in before_installation(nodes[0]), run(w.args.broker, "--config", nodes[0].conf, "--test-config"):
            assert refusal.returncode != 0
            assert_names_both_ways(refusal.stderr)

        assert_start_is_refused(w, nodes[3])  # with an empty directory
        assert len(api_get(ports[0], "/cluster")["nodes"]) == 3

        nodes[1].kill()
        assert_start_is_refused(w, nodes[1])
        install(nodes[1], release(commit))
        assert resume(nodes[1].start().wait_ready(), "away").message() == ("t", "kept")
        for n in nodes[:3]:
            n.kill()


def test_older_cluster_is_upgraded_through_the_previous_release(w):
    nodes, ports = old_cluster(w, 4, FIFTH)
    for n in nodes[:2]:
        restart_with(n, release(PREVIOUS))
    assert before_installation(nodes[0]).returncode == 1
    assert_start_is_refused(w, nodes[3])  # its seed has 0.3.0, but not its format
    assert format_on_disk(nodes[0]) == FORMAT_OF[FIFTH]

    nodes, ports = nodes[:3], ports[:3]
    restart_with(nodes[2], release(PREVIOUS))
    wait_switched(nodes, ports, FORMAT_OF[PREVIOUS])
    for n in nodes:
        assert_equal(before_installation(n).returncode, 0)
        restart_with(n, w.args.broker)
    wait_switched(nodes, ports)


def test_only_node_of_an_older_cluster_needs_no_stop(w):
    def prepare(node):
        install(node, release(FIFTH))
        node.api = with_api(node)
    n, = w.cluster(1, prepare=prepare)
    assert_equal(before_installation(n).returncode, 0)
    assert_equal(run(w.args.broker, "--config", n.conf, "--test-config").returncode, 0)
    restart_with(n, w.args.broker)
    wait_switched([n], [n.api])


def test_older_nodes_that_start_later_are_kept_apart(w):
    """The operator has stopped all nodes, but upgraded only one."""
    nodes, ports = old_cluster(w, commit=FIFTH)
    subscribed(nodes[0], "t", 1, "away", **PERSISTENT).disconnect(wait=True)
    for n in nodes:
        n.kill()
    install(nodes[2], w.args.broker)
    for n in reversed(nodes):
        n.start()
    retry(lambda: publish_acked(connected(nodes[0].wait_ready()), "t", "kept"))
    wait_logged(nodes[2], "is rejected as a member")
    assert_names_both_ways(log_of(nodes[2]))
    retry(lambda: assert_names_both_ways(ctl(w, nodes[2], "status")[1]))

    upgrade_stopped(w, nodes)
    wait_switched(nodes, ports)
    assert resume(nodes[2], "away").message() == ("t", "kept")
