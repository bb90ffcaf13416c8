"""The image alone, and with the compose file.  SPDX-License-Identifier: Apache-2.0"""
import json
import os

from deadlines import DEADLINE
from engine import Container, output, read
from mqtt import CONNACK
from paths import TOP
from traffic import PASSWORD, USER, Entrance, Load, User
from waiting import retry


def test_archive_has_both_formats(w):
    oci, docker = (json.loads(output("skopeo", "inspect", "--config", "--raw", kind + w.image.archive)) for kind in ("oci-archive:", "docker-archive:"))
    output("skopeo", "--insecure-policy", "copy", "docker-archive:" + w.image.archive, "dir:" + w.directory())
    assert oci == docker and os.path.getsize(w.image.archive) < 25e6
    assert {"bilrost", "libc6", "libssl3", "busybox"} <= set(os.listdir(w.image.root + "/var/lib/dpkg/status.d"))
    assert not output("find", w.image.root, "-type", "f", "-perm", "/6002")


def test_single_node_with_the_defaults_of_the_image(w):
    config = w.image.config
    node = Container(w, "single", config["Entrypoint"], {"MaximumQoS": "1", "mqttServiceConfig_server_maxConnPerSec": "77"},
                     [(w.volume(path), path, False) for path in config["Volumes"]])
    retry(node.check_health)
    assert node.uid != "0" and "CapEff:\t0000000000000000" in read("/proc/%d/status" % node.pid())
    assert "Read-only file system" in node.run("sh", "-c", "touch /etc/bilrost/secrets/x 2>&1 || true")
    assert config["Labels"]["org.opencontainers.image.version"] in node.run("bilrostd", "--version")
    assert "maxConnPerSec = 77" in node.run("bilrostd", "--dump-config")
    stranger = User(1883, 5, node.address)
    stranger.connect(ok=False)
    assert stranger.expect(CONNACK).reason == 0x86
    node.run("bilrostctl", "user", "add", USER, stdin=PASSWORD + "\n")
    assert User(1883, 5, node.address).connect().prop(0x24) == 1
    node.stop(30)
    assert "node.stopped" in read(node.dir + "/stdout") and not read(node.dir + "/stderr")


class Compose(Entrance):
    """What `docker compose` does with the file."""
    host_name = "mqtt.example.org"

    def __init__(self, engine):
        self.engine, self.volumes, self.running = engine, {}, {}
        self.services = json.loads(output("docker-compose", "-f", TOP + "/container/compose.yaml", "config", "--format", "json",
                                          env={**os.environ, "BILROST_NAMES": self.host_name + " 192.0.2.1"}))["services"]

    def start(self, name):
        service, mounts = self.services[name], []
        for v in service["volumes"]:
            if v["source"] not in self.volumes:
                self.volumes[v["source"]] = self.engine.volume(v["target"])
            mounts.append((self.volumes[v["source"]], v["target"], v.get("read_only", False)))
        for path, options in (entry.split(":") for entry in service.get("tmpfs", [])):
            o = dict(option.split("=") for option in options.split(","))
            mounts.append((self.engine.directory(int(o["uid"]), int(o["gid"]), int(o["mode"], 8)), path, False))
        argv = (service["entrypoint"] or self.engine.image.config["Entrypoint"]) + (service["command"] or [])
        return Container(self.engine, service.get("hostname", name), [word.replace("$$", "$") for word in argv], service.get("environment", {}),
                         mounts, is_read_only=service["read_only"], resolver="options ndots:0\n")

    def up(self):
        first = {name for service in self.services.values() for name in service.get("depends_on", {})}
        for name in first:
            assert self.start(name).wait(DEADLINE) == 0
        self.running = {name: self.start(name) for name in self.services if name not in first}
        self.engine.set_names([(alias, c.address) for name, c in self.running.items()
                               for alias in (name, *self.services[name]["networks"]["default"]["aliases"])])
        for node in self.nodes():
            retry(node.check_health)
        return self

    def down(self):
        for name, node in self.running.items():
            node.stop(int(self.services[name]["stop_grace_period"].rstrip("s")))

    def ca(self):
        return read(self.volumes["secrets"] + "/ca.crt")

    def nodes(self):
        return list(self.running.values())

    def endpoint(self, node):
        return self.services[node.name]["ports"][0]["target"]


def test_compose_starts_a_cluster(w):
    compose = Compose(w).up()
    load, ca = Load(compose), compose.ca()
    compose.wait_whole()
    compose.down()
    compose.up().wait_whole()
    assert len(compose.nodes()) == 3 and compose.ca() == ca
    load.assert_nothing_lost()
