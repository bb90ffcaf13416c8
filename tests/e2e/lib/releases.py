"""Builds released versions from the history of this repository.  SPDX-License-Identifier: Apache-2.0"""
import fcntl
import os
import shutil
import subprocess

from api import api_get, with_api
from case_runner import Skip
from clusters import assert_voter_count
from paths import TOP
from waiting import assert_equal, retry

FIRST, PREVIOUS = "6edf0a0", "54607200"


def release(commit):
    """The path of bilrostd of this commit, with bilrostctl beside it. Builds them once, in build/releases."""
    tree = os.path.abspath(os.path.join(TOP, "build/releases", commit))
    programs = ["build/bilrostd", "build/bilrostctl"]
    os.makedirs(os.path.dirname(tree), exist_ok=True)
    with open(tree + ".lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not os.path.exists(tree + "/complete"):
            sources = shutil.which("git") and subprocess.run(["git", "-C", TOP, "archive", commit], capture_output=True, check=False)
            if not sources or sources.returncode:
                raise Skip("the history of git lacks the release %s" % commit)
            shutil.rmtree(tree, ignore_errors=True)
            os.mkdir(tree)
            subprocess.run(["tar", "-x", "-C", tree], input=sources.stdout, check=True)
            env = {k: v for k, v in os.environ.items() if k not in ("MAKEFLAGS", "MFLAGS", "SAN")}
            made = subprocess.run(["make", "-s", "-C", tree, "-j%d" % os.cpu_count(), "OPT=-O0", "HARDEN=-fPIE -g0", "WERROR=", *programs],
                                  env=env, capture_output=True, text=True, check=False)
            assert made.returncode == 0, made.stderr[-2000:]
            open(tree + "/complete", "w").close()
    return os.path.join(tree, programs[0])


def install(node, broker):
    """The node runs this program from its next start on."""
    node.args = type(node.args)(**{**vars(node.args), "broker": broker})


def ctl_of(broker, node, *argv):
    """Runs the bilrostctl beside this broker; returns exit code, output and errors."""
    r = subprocess.run([os.path.join(os.path.dirname(broker), "bilrostctl"), "-H", "unix:" + os.path.join(node.dir, "api.sock"), *argv],
                       capture_output=True, text=True, timeout=100, check=False, stdin=subprocess.DEVNULL)
    return r.returncode, r.stdout, r.stderr


def old_cluster(w, count=3):
    """A cluster of the previous release, in which each range has three voters; its nodes and API ports."""
    ports = []

    def prepare(n):
        install(n, release(PREVIOUS))
        ports.append(with_api(n))
    nodes = w.cluster(count, prepare=prepare, started=3)
    retry(lambda: assert_voter_count(ports[0], 3))
    return nodes, ports


def restart_with(n, broker):
    assert n.terminate() == 0
    install(n, broker)
    n.start().wait_ready()


def format_on_disk(n):
    with open(os.path.join(n.dir, "data/FORMAT")) as f:
        return int(f.read().split()[1])


def wait_switched(nodes, ports):
    retry(lambda: assert_equal([api_get(p, "/status")["dataFormat"] for p in ports], [3] * len(ports)))
    assert [format_on_disk(n) for n in nodes] == [3] * len(nodes)
