"""Podman with its own storage, in the network of a case.  SPDX-License-Identifier: Apache-2.0"""
import ctypes
import json
import os
import subprocess

from engine import GATEWAY, output, write
from waiting import until

CLONE_NEWNS = 0x20000
SETTINGS = """[network]
network_backend = "netavark"
network_config_dir = "{0}/net"
default_subnet = "10.87.0.0/16"
[engine]
runtime = "runc"  # the crun of Debian 12 refuses hybrid control groups
cgroup_manager = "cgroupfs"
events_logger = "file"
tmp_dir = "{0}/tmp"
lock_type = "file"
[containers]
log_driver = "k8s-file"
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
"""


def start(engine):
    """Loads the image, and returns its name."""
    d = engine.directory()
    assert ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0
    output("mount", "--make-rprivate", "/")
    output("mount", "--bind", write(d + "/resolv.conf", "nameserver %s\n" % GATEWAY), "/etc/resolv.conf")
    output("mount", "-t", "tmpfs", "tmpfs", "/run")
    output("mount", "--bind", d, d)
    engine.exits.callback(output, "umount", "--lazy", d, "/etc/resolv.conf", "/run")  # this process may run a further case
    os.environ.update(CONTAINERS_CONF=write(d + "/containers.conf", SETTINGS.format(d)), DOCKER_HOST="unix:///run/podman.sock",
                      CONTAINERS_STORAGE_CONF=write(d + "/storage.conf", '[storage]\ndriver = "overlay"\ngraphroot = "%s/root"\nrunroot = "/run/c"\n' % d))
    name = output("podman", "load", "-i", engine.image.archive).split()[-1]
    engine.serve("podman", "system", "service", "--time=0", os.environ["DOCKER_HOST"])
    engine.exits.callback(output, "podman", "rm", "--all", "--force", "--time=0")
    until(lambda: os.path.exists("/run/podman.sock"))
    return name


class Running:
    """A container of Podman, with the methods of engine.Container."""

    def __init__(self, engine, container):
        self.id, self.last_log = container, ""
        self.inspect()
        engine.containers.append(self)

    def inspect(self):
        facts, = json.loads(output("podman", "container", "inspect", self.id))
        network, = facts["NetworkSettings"]["Networks"].values()
        self.id, self.name, self.address = facts["Id"], facts["Config"]["Hostname"], network["IPAddress"]
        return facts

    def run(self, *argv, stdin=""):
        return output("podman", "exec", "-i", self.id, *argv, input=stdin)

    def ctl(self, *argv):
        return json.loads(self.run("bilrostctl", "--json", *argv))

    def check_health(self):
        output("podman", "healthcheck", "run", self.id)

    def log(self):
        """After the removal of the container, the result of the last call."""
        r = subprocess.run(["podman", "logs", self.id], capture_output=True, text=True, check=False)
        self.last_log = self.last_log if r.returncode else r.stdout + r.stderr
        return self.last_log

    def remove(self):
        output("podman", "rm", "--force", "--ignore", "--time=0", self.id)
