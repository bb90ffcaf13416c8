"""Pods of the chart that start in a chosen order, with faults of DNS and volumes.  SPDX-License-Identifier: Apache-2.0"""
import glob
import re
import subprocess
import time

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


def test_chart_leaves_the_user_to_openshift(w):
    values = {"definitions": [{"kind": "role", "name": "r"}], "backup": {"existingClaim": "backups"}}
    assert [len(re.findall(r"': 10883", str(render({**values, "openShift": is_set})))) for is_set in (False, True)] == [18, 0]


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
    release = Release(w, serviceMonitor={"enabled": True}).start(0, 1, 2).wait_ready()
    pod, tokens = release.pods[1], dict(line.split() for line in release.secret("api-tokens").splitlines())
    for login in (dict(user=None, password=None), dict(password="wrong")):
        client = retry(release.open_client)
        client.connect(ok=False, **login)
        assert client.expect(CONNACK).reason in (0x86, 0x87)
    assert [pod.get("api", path)[0] for path in ("/metrics", "/cluster")] == [401, 401]
    monitor = release.only("ServiceMonitor")["spec"]
    scrape, = monitor["endpoints"]
    assert selects(monitor["selector"]["matchLabels"], release.headless) and release.headless["metadata"]["labels"][monitor["jobLabel"]] == "bilrost"
    assert release.secret(**scrape["authorization"]["credentials"]) == tokens["metrics"] and scrape["tlsConfig"]["serverName"] == release.domain
    assert pod.get(scrape["port"], scrape["path"], Authorization="Bearer " + tokens["metrics"])[0] == 200
    assert "1883" not in pod.run("netstat", "-ltn")
    assert not read(pod.dir + "/stderr") and "node.ready" in read(pod.dir + "/stdout")
    assert not any(secret in pod.log() for secret in (*tokens.values(), release.secret("gossip.keys").strip()))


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
