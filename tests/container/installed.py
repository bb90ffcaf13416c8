"""The chart under the real Helm and control plane. Threads do the work of the kubelets.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import json
import subprocess
import threading
import time
import urllib.error

from control_plane import INSIDE, ControlPlane
from deadlines import DEADLINE
from engine import output
from kube import CHART, Pod, Release

PERIOD = 0.5


class Installed(Release):
    """down: the ordinals of the pods whose container is killed and does not come back. jobs: the last container of each job."""

    def __init__(self, engine, hosts=3, **values):
        super().__init__(engine, **values)
        self.api, self.down, self.jobs, self.records = ControlPlane(engine, hosts), set(), {}, {}
        self.lock, self.is_over = threading.Lock(), False
        engine.threads.append(self)
        threading.Thread(target=self.watch, daemon=True).start()

    def secret_data(self, name):
        return self.api.call("GET", "%s/secrets/%s" % (INSIDE, name))["data"]

    def files_of(self, volume, template):
        if "configMap" in volume:
            return self.api.call("GET", "%s/configmaps/%s" % (INSIDE, volume["configMap"]["name"]))["data"]
        return super().files_of(volume, template)

    def helm(self, *options, chart=CHART, **values):
        """Installs or upgrades. Returns the error of Helm, or keeps the values."""
        values = {**self.values, **values}
        r = subprocess.run(["helm", "upgrade", "--install", "mq", chart, "--values=-", *options], input=json.dumps(values), capture_output=True,
                           text=True, timeout=5 * DEADLINE, check=False)
        self.values = self.values if r.returncode else values
        return r.stderr if r.returncode else ""

    def upgrade(self, *options, **values):
        assert not (error := self.helm(*options, **values)), error
        return self.wait_rollout()

    def wait_rollout(self):
        for condition in "replicas", "updatedReplicas", "readyReplicas":
            output("kubectl", "wait", "statefulset/mq-bilrost", "--timeout=1h", "--for=jsonpath={.status.%s}=%d" % (condition, self.values.get("replicas", 3)))
        return self

    def hosts(self):
        return sorted(p["spec"].get("nodeName", "") for p in self.api.pods() if p["spec"]["restartPolicy"] == "Always")

    # ---- the kubelets ----

    def watch(self):
        while not self.is_over:
            with contextlib.suppress(OSError):  # the case has ended
                for record in (p for p in self.api.pods() if "nodeName" in p["spec"]):
                    uid = record["metadata"]["uid"]
                    is_new, self.records[uid] = uid not in self.records, record
                    if is_new:
                        run = self.run_node if record["spec"]["restartPolicy"] == "Always" else self.run_job
                        threading.Thread(target=run, args=(record["metadata"]["name"], record), daemon=True).start()
            time.sleep(PERIOD)

    def report(self, name, phase, is_ready=False):
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        self.api.call("PATCH", "%s/pods/%s/status" % (INSIDE, name), {"status": {"phase": phase, "conditions": [condition]}})

    def run_job(self, name, record):
        volumes = {}
        for spec in record["spec"].get("initContainers", []) + record["spec"]["containers"]:
            with self.lock:
                container = self.jobs[record["metadata"]["labels"]["job-name"]] = Pod(self, name, record, volumes, spec=spec)
            if code := container.wait(None):
                break
        self.report(name, "Failed" if code else "Succeeded")

    def run_node(self, name, record):
        ordinal, volumes, containers, was_ready = int(name.split("-")[-1]), {}, [], None
        while "deletionTimestamp" not in self.records[record["metadata"]["uid"]]["metadata"]:
            if self.is_over:
                return
            if containers and ordinal in self.down:
                self.remove(ordinal, containers)
            elif not containers and ordinal not in self.down:
                with self.lock:
                    containers += [Pod(self, name, record, volumes, spec=spec) for spec in record["spec"]["containers"]]
                    self.pods[ordinal] = containers[0]
                    self.update_dns()
            if was_ready != (was_ready := self.is_ready(ordinal)):
                self.report(name, "Running", was_ready)
            time.sleep(PERIOD)
        if containers:
            if containers[0].process.poll() is None:
                containers[0].terminate()
            self.remove(ordinal, containers)
        with contextlib.suppress(urllib.error.HTTPError):  # the collector of garbage was faster
            self.api.call("DELETE", "%s/pods/%s?gracePeriodSeconds=0" % (INSIDE, name))

    def is_ready(self, ordinal):
        with contextlib.suppress(AssertionError, KeyError, OSError):
            self.pods[ordinal].probe("readiness")
            return True
        return False

    def remove(self, ordinal, containers):
        with self.lock:
            self.kill(ordinal)
            while containers:
                containers.pop().remove()
