"""The life of a cluster that the chart has installed.  SPDX-License-Identifier: Apache-2.0"""
import base64
import glob
import os
import re
import subprocess
import time

from deadlines import DEADLINE
from engine import output, read
from kube import CHART, Release, render, selects
from mqtt import CONNACK
from paths import TOP
from traffic import USER, Load
from waiting import assert_equal, retry

# A node that may found the stores does so two seconds after it has joined.
FOUNDING_SECONDS = 8


def running(w, **values):
    release = Release(w, **values).start(0, 1, 2).wait_ready()
    before_ready = release.pods[0].log().split("node.ready")[0]
    assert re.search("range inbox.store .*: 3 voters", before_ready), "an acknowledgement could have had one copy"
    load = Load(release)
    release.wait_whole()
    return release, load


def assert_waiting(release, missing):
    """The pods have met, are alive and not ready, and found nothing."""
    founders, pods = release.engine.founders(), release.nodes()
    for pod in pods:
        retry(lambda: pod.probe("liveness"))
    retry(lambda: [m for m in pods[0].ctl("cluster")["nodes"] if m["state"] == "alive"][len(pods) - 1])
    pods[0].wait_logged("founders of a new cluster: ")
    time.sleep(FOUNDING_SECONDS)
    assert missing in pods[0].log() and release.engine.founders() == founders
    assert [pod.get("api", "/readyz")[0] for pod in pods] == [503] * len(pods)


def test_chart_is_valid(w):
    everything = {"replicas": 5, "secrets": {"existingSecret": "own"}, "tls": {"existingSecret": "public"}, "service": {"type": "LoadBalancer"},
                  "listeners": {"mqtt": {"enabled": True}, "wss": {"enabled": True}}, "persistence": {"storageClass": "ssd"},
                  "env": [{"name": "log_level", "value": "warn"}], "podLabels": {"a": "b"}, "podAnnotations": {"c": "d"},
                  "volumes": [{"name": "more", "emptyDir": {}}], "volumeMounts": [{"name": "more", "mountPath": "/more"}]}
    for values in ({}, everything):
        output("helm", "lint", "--strict", CHART, "--values", "-", input=str(values))
        objects = render(values)
        template = objects["StatefulSet", "mq-bilrost"]["spec"]["template"]
        budget, spread = objects["PodDisruptionBudget", "mq-bilrost"]["spec"], template["spec"]["topologySpreadConstraints"]
        assert budget["maxUnavailable"] == 1 and selects(budget["selector"]["matchLabels"], template)
        assert [s["topologyKey"] for s in spread if selects(s["labelSelector"]["matchLabels"], template)] == [
            "kubernetes.io/hostname", "topology.kubernetes.io/zone"]
        assert (("Secret", "mq-bilrost") in objects) == (not values)
        assert len(objects["Service", "mq-bilrost"]["spec"]["ports"]) == (3 if values else 1)
    refused = subprocess.run(["helm", "template", CHART, "--set", "replicas=2"], capture_output=True, text=True, check=False)
    assert refused.returncode and "replicas" in refused.stderr


def test_packaged_chart_names_the_image(w):
    packaged = output("make", "-s", "--no-print-directory", "-C", TOP, "chart").split()[-1]
    pod = render({}, packaged if packaged.startswith("/") else TOP + "/" + packaged)["StatefulSet", "mq-bilrost"]["spec"]["template"]["spec"]
    assert pod["containers"][0]["image"] == "bilrost:" + output(TOP + "/container/tag", output(TOP + "/scripts/package/version").strip()).strip()
    assert [output(TOP + "/container/tag", *v).strip() for v in (["1.2.0"], ["1.2.0~20260102.030405"], ["1.2.0+20260102.030405"],
                                                                 ["1.2.0+20260102.030405", "chart"])] == [
        "1.2.0", "1.2.0-20260102T030405", "1.2.0_20260102T030405", "1.2.0+20260102T030405"]


def test_first_start_in_any_order(w):
    """DNS is empty at first, then lists two of three pods as if they were all, and at last only the third."""
    release = Release(w)
    release.is_dns_current, release.zones = False, {"mq-bilrost-%d" % i: "zone-%d" % i for i in range(3)}
    release.start(2, 0)
    release.pods[0].wait_logged("no address")
    release.publish(0, 2)
    assert_waiting(release, "mq-bilrost-1")
    release.start(1).publish(1)
    load = Load(release.wait_ready())
    release.wait_whole()
    assert sorted(m["zone"] for m in release.pods[0].ctl("cluster")["nodes"]) == sorted(release.zones.values())
    load.assert_nothing_lost()


def test_cluster_is_secured(w):
    release = Release(w).start(0, 1, 2).wait_ready()
    pod, tokens = release.pods[1], dict(line.split() for line in release.secret("api-tokens").splitlines())
    for login in (dict(user=None, password=None), dict(password="wrong")):
        client = retry(release.open_client)
        client.connect(ok=False, **login)
        assert client.expect(CONNACK).reason in (0x86, 0x87)
    assert [pod.get("api", path)[0] for path in ("/metrics", "/cluster")] == [401, 401]
    assert pod.get("api", "/metrics", Authorization="Bearer " + tokens["metrics"])[0] == 200
    assert "1883" not in pod.run("netstat", "-ltn")
    assert not read(pod.dir + "/stderr") and "node.ready" in read(pod.dir + "/stdout")
    assert not any(secret in pod.log() for secret in (*tokens.values(), release.secret("gossip.keys").strip()))


def test_own_secrets_and_commands_of_the_manual(w):
    release = Release(w, secrets={"existingSecret": "own"}, tls={"existingSecret": "public"})
    release.host_name = "mqtt.example.org"
    for secret, name in (("own", release.domain), ("public", release.host_name)):
        d = w.directory()
        output(TOP + "/container/files/bilrost-secrets", d, name)
        release.objects["Secret", secret] = {"data": {key: base64.b64encode(read(d + "/" + key).encode()) for key in os.listdir(d)}}
    load, pod = Load(release.start(0, 1, 2).wait_ready()), release.pods[0]
    release.upgrade(replicas=4)
    release.upgrade(replicas=3)
    pod.run("kill", "-HUP", "1")
    pod.wait_logged("node.reloaded")
    assert pod.run("sh", "-c", "bilrostctl backup - | head -c 4 | xxd -p").strip() == "28b52ffd"  # zstd
    assert "<html" in pod.get("api", "/console/")[1]
    release.wait_whole()
    load.assert_nothing_lost()


def test_rolling_update(w):
    release, load = running(w)
    before = dict(release.pods)
    release.upgrade(config="connection_max = 5000;")
    assert all(release.pods[i].address != before[i].address for i in before)
    assert "connection_max = 5000" in release.pods[0].run("bilrostd", "--config", "/etc/bilrost/cluster.conf", "--dump-config")
    release.wait_whole()
    load.assert_nothing_lost()


def test_lost_volume_of_each_pod(w):
    """In the end, no disk of the first start is left."""
    release, load = running(w)
    for i, stop in ((0, release.kill), (2, release.delete), (1, release.kill)):
        stop(i)
        del release.claims[i]
        release.start(i).wait_ready().wait_whole()
        load.wait_progress()
    load.assert_nothing_lost()


def test_lost_volume_of_pod_0_while_all_are_down(w):
    """Pod 0 returns first, together with two new pods: three empty nodes that DNS shows as the whole cluster."""
    release, load = running(w)
    release.kill(0, 1, 2)
    del release.claims[0]
    release.start(0, 3, 4)
    assert_waiting(release, "mq-bilrost-1, mq-bilrost-2")
    release.start(2, 1).wait_ready().wait_whole()
    load.assert_nothing_lost()


def test_two_lost_volumes_found_nothing(w):
    """The empty pods are a majority, and still wait for the operator."""
    release, _ = running(w)
    release.kill(0, 1, 2)
    del release.claims[0], release.claims[1]
    release.start(0, 1)
    assert_waiting(release, "mq-bilrost-2")
    last = release.start(2).pods[2]
    retry(lambda: assert_equal(len(last.ctl("cluster")["nodes"]), 3))
    time.sleep(FOUNDING_SECONDS)
    for line in last.run("bilrostctl", "range").splitlines()[1:]:
        retry(lambda: last.run("bilrostctl", "--yes", "store", "recover", *line.split()[:2]))
    release.wait_ready().wait_whole()
    assert USER in release.pods[0].run("bilrostctl", "user") and len(w.founders()) == 1


def test_all_addresses_change(w):
    """First all pods are killed, and DNS keeps their old addresses for a while. Then they stop and swap addresses."""
    release, load = running(w)
    release.is_dns_current = False
    release.kill(0, 1, 2)
    release.start(1, 0, 2)
    for pod in release.nodes():
        pod.wait_logged("joined 0 of 1 seeds")
    release.is_dns_current = True
    release.update_dns()
    release.wait_ready().wait_whole()
    load.wait_progress()
    swapped = {i: release.pods[(i + 1) % 3].address for i in range(3)}
    release.delete(0, 1, 2)
    release.start(2, 1, 0, addresses=swapped).wait_ready().wait_whole()
    load.assert_nothing_lost()


def give_majority_to_last_pods(release):
    """The worst case for the range with the sessions. A new voter must be a learner first."""
    pod = release.pods[0]
    ids = {m["name"]: m["id"] for m in pod.ctl("cluster")["nodes"]}
    voters = ",".join(ids["mq-bilrost-%d" % i] for i in (0, 3, 4))
    pod.run("bilrostctl", "balancer", "rules", "inbox.store", "ReplicaCntBalancer", '{"learnersPerRange": -1}')
    retry(lambda: pod.run("bilrostctl", "range", "config", "inbox.store", pod.ctl("range", "inbox.store")[0]["id"], voters))
    pod.run("bilrostctl", "balancer", "reset", "inbox.store", "ReplicaCntBalancer")


def test_three_nodes_to_five_and_back(w):
    """Twice: the second time, the new pods find their old volumes."""
    release, load = running(w)
    first = dict(release.pods)
    for _ in range(2):
        release.upgrade(replicas=5)
        release.wait_whole()
        give_majority_to_last_pods(release)
        release.upgrade(replicas=3)
        release.wait_whole()
        load.wait_progress()
    assert release.pods == first
    release.delete(2)
    release.run_hook()  # does not try to remove the former nodes again
    release.start(2).wait_ready()
    load.assert_nothing_lost()


def test_upgrade_does_not_wait_for_a_cluster_that_is_down(w):
    release = Release(w, config="no_such_key = 1;").start(0, 1, 2)
    assert [pod.wait(DEADLINE) for pod in release.nodes()] == [78] * 3
    release.kill(0, 1, 2)
    release.upgrade(config="")
    release.wait_whole()


def test_limits_of_the_control_group(w):
    for processors, loops in (("500m", 1), ("2", min(2, int(output("nproc"))))):
        release = Release(w, resources={"limits": {"cpu": processors, "memory": "400Mi"}})
        release.has_limits = True
        pod = release.start(0).pods[0]
        retry(lambda: pod.probe("startup"))
        assert "memory_max is %d bytes" % (300 << 20) in pod.log()
        threads = [read(path) for path in glob.glob("/proc/%d/task/*/comm" % pod.pid())]
        assert 1 + sum(name.startswith("loop-") for name in threads) == loops, threads
        release.kill(0)
