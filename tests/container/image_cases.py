"""The image alone, and with the compose file, under Podman.  SPDX-License-Identifier: Apache-2.0"""
import json
import os

import podman
from engine import output, read, write
from mqtt import CONNACK
from paths import TOP
from traffic import PASSWORD, USER, Entrance, Load, User, Webhook
from waiting import assert_equal, retry


def test_archive_has_both_formats(w):
    oci, docker = (json.loads(output("skopeo", "inspect", "--config", "--raw", kind + w.image.archive)) for kind in ("oci-archive:", "docker-archive:"))
    output("skopeo", "--insecure-policy", "copy", "docker-archive:" + w.image.archive, "dir:" + w.directory())
    assert oci == docker and os.path.getsize(w.image.archive) < 25e6
    assert {"bilrost", "libc6", "libssl3", "busybox"} <= set(os.listdir(w.image.root + "/var/lib/dpkg/status.d"))
    assert not output("find", w.image.root, "-type", "f", "-perm", "/6002")


def test_single_node_with_the_defaults_of_the_image(w):
    image = podman.start(w)
    command = next(line for line in read(TOP + "/docs/CONTAINERS.md").splitlines() if "docker run" in line).split()[1:-1]
    node = podman.Running(w, output("podman", *command, "--pull=never", "-e", "MaximumQoS=1", image).strip())
    retry(node.check_health)
    assert node.run("id", "-u") != "0\n" and "CapEff:\t0000000000000000" in node.run("cat", "/proc/1/status")
    assert w.image.config["Labels"]["org.opencontainers.image.version"] in node.run("bilrostd", "--version")
    stranger = User(1883, 5)
    stranger.connect(ok=False)
    assert stranger.expect(CONNACK).reason == 0x86
    node.run("bilrostctl", "user", "add", USER, stdin=PASSWORD + "\n")
    assert User(1883, 5).connect().prop(0x24) == 1
    output("podman", "stop", node.id)
    assert node.inspect()["State"]["ExitCode"] == 0 and "node.stopped" in output("podman", "logs", node.id)


class Compose(Entrance):
    host_name = "mqtt.example.org"

    def __init__(self, engine, files):
        self.engine, self.running, self.certificate = engine, [], None
        os.environ.update(BILROST_IMAGE=podman.start(engine), BILROST_NAMES=self.host_name + " 192.0.2.1", BILROST_CONNECTOR_FILES=files,
                          COMPOSE_FILE=TOP + "/container/compose.yaml", COMPOSE_PROFILES="connectors")

    def up(self):
        output("docker-compose", "up", "-d", "--pull=never")
        self.running = [podman.Running(self.engine, "bilrost-node%d-1" % i) for i in (1, 2, 3)]
        for node in self.running:
            retry(node.check_health)
        self.certificate = self.certificate or self.running[0].run("cat", "/etc/bilrost/secrets/ca.crt")
        return self

    def ca(self):
        return self.certificate

    def nodes(self):
        return self.running

    def endpoint(self, node):
        return 8883


def test_compose_survives_a_kill_and_a_restart(w):
    files = w.directory()
    write(files + "/headers", Webhook.HEADERS)
    compose = Compose(w, files).up()
    Webhook.start()
    node = compose.nodes()[0]
    node.run("bilrostctl", "connector", "add", "hook", "http", "url=" + Webhook.URL, "filter=load", "headersFile=headers")
    load = Load(compose)
    compose.wait_whole()
    output("podman", "kill", compose.running.pop(0).id)
    load.wait_progress()
    output("podman", "start", node.id)
    retry(node.check_health)
    node.inspect()
    compose.running.append(node)
    compose.wait_whole()
    assert len(w.founders()) == 1
    output("docker-compose", "down")
    compose.up().wait_whole()
    acknowledged = load.assert_nothing_lost()
    retry(lambda: assert_equal(acknowledged - Webhook.bodies, set()))
