"""Nodes of released versions.  SPDX-License-Identifier: Apache-2.0"""
import os
import signal
import subprocess

from api import api_get, with_api
from case_runner import Skip
from clusters import assert_voter_count
from deadlines import DEADLINE
from paths import TOP
from waiting import assert_equal, retry

FIRST, SECOND, THIRD = "6edf0a0", "54607200", "fecb4bd6"
WITHOUT_HEALTH = "d685ea38"  # the last one that knows no sick nodes
FIFTH = "84138b1c"  # 0.2.0
PREVIOUS = "95729b4c"  # 0.3.0
FORMAT_OF = {FIRST: 1, SECOND: 1, THIRD: 3, WITHOUT_HEALTH: 4, FIFTH: 5, PREVIOUS: 6}  # in the file FORMAT
FORMAT = 7
ALL = tuple(FORMAT_OF)
RELEASES = os.path.join(TOP, "build/releases")


def release(commit):
    """The path of bilrostd of this commit, with bilrostctl and the example plugin beside it."""
    made = subprocess.run([os.path.join(TOP, "scripts/ci/build-releases"), commit], capture_output=True, text=True, check=False)
    if made.returncode == os.EX_UNAVAILABLE:
        raise Skip(made.stderr.strip())
    assert made.returncode == 0, made.stderr[-2000:]
    return os.path.join(RELEASES, commit, "build/bilrostd")


def install(node, broker):
    """The node runs this program from its next start on."""
    node.args = type(node.args)(**{**vars(node.args), "broker": broker})


def ctl_of(broker, node, *argv):
    """Runs the bilrostctl beside this broker; returns exit code, output and errors."""
    r = subprocess.run([os.path.join(os.path.dirname(broker), "bilrostctl"), "-H", "unix:" + os.path.join(node.dir, "api.sock"), *argv],
                       capture_output=True, text=True, timeout=2 * DEADLINE, check=False, stdin=subprocess.DEVNULL)
    return r.returncode, r.stdout, r.stderr


def old_cluster(w, count=3, commit=PREVIOUS):
    """A cluster of a release, in which each range has three voters; its nodes and API ports."""
    ports = []

    def prepare(n):
        install(n, release(commit))
        ports.append(with_api(n))
    nodes = w.cluster(count, prepare=prepare, started=3)
    retry(lambda: assert_voter_count(ports[0], 3))
    return nodes, ports


def restart_with(n, broker):
    """A released version may crash at the very end of its stop, when it has closed the socket of gossip."""
    is_released = n.args.broker.startswith(RELEASES)
    assert n.terminate() in ((0, -signal.SIGSEGV) if is_released else (0,))
    install(n, broker)
    n.start().wait_ready()


def upgrade_stopped(w, nodes):
    """Kills all nodes, and starts them with the program under test. Their logs then have commands of the old release."""
    for n in nodes:
        n.kill()
    for n in nodes:
        install(n, w.args.broker)
        n.start()
    for n in nodes:
        n.wait_ready()


def format_on_disk(n):
    with open(os.path.join(n.dir, "data/FORMAT")) as f:
        return int(f.read().split()[1])


def wait_switched(nodes, ports, to=FORMAT):
    retry(lambda: assert_equal([api_get(p, "/status")["dataFormat"] for p in ports], [to] * len(ports)))
    assert [format_on_disk(n) for n in nodes] == [to] * len(nodes)
