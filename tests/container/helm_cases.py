"""What an operator does with helm and kubectl.  SPDX-License-Identifier: Apache-2.0"""
import glob
import re
import select

from control_plane import INSIDE
from deadlines import DEADLINE
from engine import output, read
from installed import Installed
from kube import OLD_TREE
from paths import TOP
from releases import FORMAT, PREVIOUS, release as build_release
from traffic import PASSWORD, USER, Load, Webhook
from waiting import assert_equal, retry, until


def running(w, **values):
    release = Installed(w, **values).upgrade()
    load = Load(release)
    release.wait_whole()
    return release, load


def connected_at(release, pod):
    client = release.open_client(pod)
    client.connect(keepalive=0)
    return client


def has_setting(pod, text):
    return text in pod.run("bilrostd", "--config", "/etc/bilrost/cluster.conf", "--dump-config")


def test_one_install_gives_a_usable_broker(w):
    """On a single host, with a user, a connector and backups."""
    definitions = [{"kind": "user", "name": USER, "passwordFile": "ann"}, {
        "kind": "connector", "name": "hook", "queue": {"maxBytes": 1 << 30},
        "definition": {"kind": "http", "url": Webhook.URL, "filter": "load", "headersFile": "headers"}}]
    release = Installed(w, hosts=1, spread={"hosts": "ScheduleAnyway"}, definitions=definitions, passwordSecrets=["passwords"],
                        connectors={"existingSecret": "files"}, backup={"existingClaim": "backups", "schedule": "0 0 29 2 *"})
    release.api.create(INSIDE + "/secrets", "passwords", stringData={"ann": PASSWORD})
    release.api.create(INSIDE + "/secrets", "files", stringData={"headers": Webhook.HEADERS})
    release.api.create(INSIDE + "/persistentvolumeclaims", "backups",
                       spec={"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
    Webhook.start()
    load, pods = Load(release.upgrade(), has_user=True), dict(release.pods)
    release.upgrade(definitions=[*definitions, {"kind": "role", "name": "r"}], pruneDefinitions=True)
    assert "1 added, 0 changed, 0 removed" in release.jobs["mq-bilrost-define"].log()
    assert release.helm(definitions=[*definitions, {"kind": "role", "nmae": "r"}]) and "line 3" in release.jobs["mq-bilrost-define"].log()
    output("kubectl", "create", "job", "now", "--from=cronjob/mq-bilrost-backup")
    until(lambda: glob.glob(release.claims["backups"] + "/*.zst") and pods[0].ctl("status")["lastBackup"])
    acknowledged = load.assert_nothing_lost()
    retry(lambda: assert_equal(acknowledged - Webhook.bodies, set()))
    assert release.pods == pods


def test_typo_reaches_no_pod(w):
    release = Installed(w)
    assert release.helm(config="no_such_key = 1;") and "no_such_key" in release.jobs["mq-bilrost-check"].log() and not release.hosts()
    pods = dict(release.upgrade(config="").pods)
    assert release.helm(config="conection_max = 1;") and "conection_max" in release.jobs["mq-bilrost-check"].log() and release.pods == pods
    output("kubectl", "drain", "host0", "--delete-emptydir-data")
    until(lambda: "Unschedulable" in str(release.api.pods()))
    assert_equal(release.hosts(), ["", "host1", "host2"])
    output("kubectl", "uncordon", "host0")
    release.wait_rollout().wait_whole()
    assert_equal(release.hosts(), ["host0", "host1", "host2"])


def test_upgrade_from_the_released_chart(w):
    build_release(PREVIOUS)
    release = Installed(w, config="connection_max = 5000;").upgrade(chart=OLD_TREE + "/container/chart", image={"tag": PREVIOUS})
    load = Load(release)
    release.wait_whole()
    assert release.pods[0].ctl("status")["commit"] == PREVIOUS
    assert_equal(release.helm("--reset-then-reuse-values", image={"tag": ""}), "")
    assert "5000" in release.files_of({"configMap": {"name": "mq-bilrost"}}, None)["20-values.conf"]  # the old pods still mount it
    retry(lambda: assert_equal(release.pods[0].ctl("status")["dataFormat"], FORMAT), within=3 * DEADLINE)
    release.wait_rollout().wait_whole()
    assert all(has_setting(pod, "connection_max = 5000;") for pod in release.nodes())
    load.assert_nothing_lost()


def take_down(release, ordinal):
    release.down.add(ordinal)
    until(lambda: ordinal not in release.pods and "survives no" in release.nodes()[0].run("sh", "-c", "bilrostctl status || true"))


def test_upgrade_with_a_pod_down_stops_no_other(w):
    release, load = running(w)
    take_down(release, 0)
    others, setting = dict(release.pods), "connection_max = 5000;"
    assert release.helm(config=setting) and "cannot spare a node" in release.jobs["mq-bilrost-shrink"].log()
    assert_equal(release.helm(config=setting, restartPods=False), "")
    output("kubectl", "delete", "pod", "mq-bilrost-0")
    release.down.clear()
    until(lambda: has_setting(release.pods[0], setting))
    assert others.items() <= release.pods.items() and not any(pod.is_terminating or has_setting(pod, setting) for pod in others.values())
    release.upgrade(restartPods=True).wait_whole()
    assert all(has_setting(pod, setting) for pod in release.nodes())
    load.assert_nothing_lost()


def test_restart_waits_for_a_pod_that_is_down(w):
    release, load = running(w)
    take_down(release, 0)
    last = release.pods[2]
    output("kubectl", "rollout", "restart", "statefulset/mq-bilrost")
    last.wait_logged("this one stays")
    until(lambda count=len(load.publishers[0].acknowledged): len(load.publishers[0].acknowledged) > count + 100)  # longer than a stop
    assert "node.drain" not in last.log()
    release.down.clear()
    release.wait_rollout().wait_whole()
    load.assert_nothing_lost()


def test_deleted_pods_stop_in_turn(w):
    release, load = running(w)
    pods = dict(release.pods)
    output("kubectl", "cordon", *(hosts := release.hosts()))
    output("kubectl", "delete", "pod", "mq-bilrost-1", "mq-bilrost-2", "--wait=false")
    until(lambda: len(release.pods) < 3)
    load.wait_progress()
    _, waiting = sorted(release.pods)
    pods[waiting].wait_logged("this one stays")
    output("kubectl", "uncordon", *hosts)
    until(lambda: release.pods.get(waiting) is not pods[waiting])
    release.wait_rollout().wait_whole()
    load.assert_nothing_lost()


def test_next_pod_waits_for_a_long_drain(w):
    """60 clients leave at one per second, which outlasts the announcement of the stop."""
    release, load = running(w, config="mqttServiceConfig: { server: { maxDisconnPerSec = 1; }; };")
    staying, waiting, draining = (release.pods[ordinal] for ordinal in range(3))
    clients, moved = [connected_at(release, draining) for _ in range(60)], []
    output("kubectl", "delete", "pod", draining.name, "--wait=false")
    draining.wait_logged("node.drain")
    output("kubectl", "delete", "pod", waiting.name, "--wait=false")

    while clients:
        assert "node.drain" not in waiting.log()
        closed, _, _ = select.select([c.s for c in clients], [], [], DEADLINE)
        assert 0 < len(closed) < 10, len(closed)
        clients = [c for c in clients if c.s not in closed]
        moved += [connected_at(release, staying) for _ in closed]
    until(lambda: release.pods.get(1) is not waiting)
    release.wait_rollout().wait_whole()
    load.assert_nothing_lost()


def test_rollback_repairs_a_bad_upgrade(w):
    release, load = running(w, connectors={"enabled": True})
    assert "cannot change" in release.helm(clusterName="other") and "cannot change" in release.helm(persistence={"storageClass": "other"})
    assert_equal(release.helm("--set=nodeSelector.no=such", "--no-hooks"), "")
    until(lambda: 2 not in release.pods)
    output("helm", "rollback", "mq")
    pods = dict(release.wait_rollout().pods)
    assert release.upgrade(connectors={}).pods == pods and "bilrost-connect" in output("helm", "get", "manifest", "mq")
    load.assert_nothing_lost()
    output("kubectl", "delete", "secret", "mq-bilrost")
    assert "is missing" in release.helm()


def test_names_and_size_change_later(w):
    release = Installed(w).upgrade()
    pods, before = dict(release.pods), release.secret_data("mq-bilrost")
    after = release.upgrade(secrets={"names": ["mqtt.example.org", "192.0.2.1"]}).secret_data("mq-bilrost")
    assert_equal({key for key in before if before[key] != after[key]}, {"tls.crt", "tls.key"})
    assert re.search("DNS:mqtt.example.org.*IP Address:192.0.2.1", output("openssl", "x509", "-text", input=release.secret("tls.crt")))
    assert "Larger volumes" in release.helm(persistence={"size": "20Gi"})
    procedure = re.search(r"# Larger volumes.*?\n\n(    .*?)    helm upgrade", read(TOP + "/docs/CONTAINERS.md"), re.S)[1]
    output("sh", "-ec", procedure.replace("instance=bilrost", "instance=mq").replace("statefulset bilrost", "statefulset mq-bilrost"))
    release.upgrade(persistence={"size": "20Gi"})
    assert output("kubectl", "get", "pvc", "-o=jsonpath={..requests.storage}") == "20Gi 20Gi 20Gi"
    assert release.pods == pods and release.secret_data("mq-bilrost") == after
    release.down.update(pods)
    until(lambda: not release.pods)
    assert_equal(release.helm(config="connection_max = 5000;"), "")  # a cluster that is down has no quorum to lose


def give_majority_to_last_pods(release):
    """The worst case for the range with the sessions. A new voter must be a learner first."""
    pod = release.pods[0]
    ids = {m["name"]: m["id"] for m in pod.ctl("cluster")["nodes"]}
    voters = ",".join(ids["mq-bilrost-%d" % i] for i in (0, 3, 4))
    pod.run("bilrostctl", "balancer", "rules", "inbox.store", "ReplicaCntBalancer", '{"learnersPerRange": -1}')
    retry(lambda: pod.run("bilrostctl", "range", "config", "inbox.store", pod.ctl("range", "inbox.store")[0]["id"], voters))
    pod.run("bilrostctl", "balancer", "reset", "inbox.store", "ReplicaCntBalancer")


def test_three_nodes_to_five_and_back(w):
    """With own secrets. After `kubectl scale` a pod stays for its quorum, and the manual leads out. The second time, the new pods find their old volumes."""
    release = Installed(w, hosts=5, secrets={"existingSecret": "own"}, tls={"existingSecret": "public"})
    release.host_name = "mqtt.example.org"
    for secret, name in (("own", release.domain), ("public", release.host_name)):
        output(TOP + "/container/files/bilrost-secrets", d := w.directory(), name)
        output("kubectl", "create", "secret", "generic", secret, "--from-file", d)
    load, first = Load(release.upgrade()), dict(release.pods)
    for is_scaled_by_hand in False, True:
        release.upgrade(replicas=5).wait_whole()
        give_majority_to_last_pods(release)
        for count in (3, 5) if is_scaled_by_hand else ():
            output("kubectl", "scale", "statefulset/mq-bilrost", "--replicas=%d" % count)
            until(lambda: len(release.pods) == max(count, 4))
        until(lambda: len(release.pods) == 5 and not any(pod.is_terminating for pod in release.nodes()))
        release.wait_rollout().upgrade(*["--force-conflicts"] * is_scaled_by_hand, replicas=3).wait_whole()
        load.wait_progress()
    assert release.upgrade().pods == first  # the hook does not try to remove the former nodes again
    assert first[0].run("sh", "-c", "bilrostctl backup - | head -c 4 | xxd -p").strip() == "28b52ffd"  # zstd
    assert "<html" in first[0].get("api", "/console/")[1]
    load.assert_nothing_lost()
