"""Pods of the chart as containers in namespaces, in place of a kubelet.  SPDX-License-Identifier: Apache-2.0"""
import base64
import concurrent.futures
import http.client
import json
import os
import ssl
import time

import yaml
from deadlines import DEADLINE
from engine import Container, output, write
from paths import TOP
from releases import PREVIOUS
from traffic import Entrance
from waiting import retry

CHART = TOP + "/container/chart"
OLD_TREE = TOP + "/build/releases/" + PREVIOUS  # its files replace those of an image with this tag
NAMESPACE = "iot"
RESOLVER = "search {0}.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n".format(NAMESPACE)
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # as the probes of Kubernetes
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def render(values, chart=CHART):
    text = output("helm", "template", "mq", chart, "--namespace", NAMESPACE, "--values", "-", input=json.dumps(values))
    return {(o["kind"], o["metadata"]["name"]): o for o in yaml.safe_load_all(text) if o}


def selects(selector, template):
    return selector.items() <= template["metadata"]["labels"].items()


def parse_limits(limits):
    cpu = limits["cpu"]
    return int(limits["memory"][:-2]) << {"Mi": 20, "Gi": 30}[limits["memory"][-2:]], int(cpu[:-1]) / 1000 if cpu.endswith("m") else int(cpu)


class Pod(Container):
    """One container of a pod, by default the first. volumes: the directories that exist already, by name; it adds the others."""

    def __init__(self, release, name, template, volumes, address=None, spec=None):
        self.pod, self.spec, self.is_terminating = template["spec"], spec or template["spec"]["containers"][0], False
        engine, security = release.engine, self.pod["securityContext"]
        address = address or engine.new_address()
        volumes.update({v["name"]: release.volume(v, template) for v in self.pod["volumes"] if v["name"] not in volumes})
        fields = {"status.podIP": address, "metadata.labels['topology.kubernetes.io/zone']": release.zones.get(name, "")}
        env = {e["name"]: e["value"] if "value" in e else fields[e["valueFrom"]["fieldRef"]["fieldPath"]] for e in self.spec.get("env", [])}
        mounts = [(volumes[m["name"]], m["mountPath"], m.get("readOnly", m["name"] in release.read_only)) for m in self.spec["volumeMounts"]]
        if self.spec["image"].endswith(":" + PREVIOUS):
            mounts += [(OLD_TREE + "/build/bilrostd", "/usr/sbin/bilrostd", True), (OLD_TREE + "/container/files/cluster.conf", "/etc/bilrost/cluster.conf", True)]
        super().__init__(engine, name, self.spec.get("command", engine.image.config["Entrypoint"]) + self.spec.get("args", []), env, mounts,
                         address, "%(runAsUser)d:%(runAsGroup)d" % security, self.spec["securityContext"]["readOnlyRootFilesystem"],
                         release.has_limits and parse_limits(self.spec["resources"]["limits"]), RESOLVER)

    def port(self, name):
        return {p["name"]: p["containerPort"] for p in self.spec["ports"]}[name]

    def get(self, port, path, timeout=DEADLINE, **headers):
        connection = http.client.HTTPSConnection(self.address, self.port(port), timeout=timeout, context=UNVERIFIED)
        try:
            connection.request("GET", path, headers=headers)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        finally:
            connection.close()

    def probe(self, kind):
        probe = self.spec[kind + "Probe"]
        assert probe["httpGet"]["scheme"] == "HTTPS"
        status, text = self.get(probe["httpGet"]["port"], probe["httpGet"]["path"], probe["timeoutSeconds"])
        assert status == 200, (self.name, text)

    def terminate(self):
        self.is_terminating, began = True, time.monotonic()
        self.run(*self.spec["lifecycle"]["preStop"]["exec"]["command"])
        self.stop(self.pod["terminationGracePeriodSeconds"] - (time.monotonic() - began))
        assert "node.drain" in self.log() and "node.stopped" in self.log()


class Release(Entrance):
    """A rendered chart. Its pods start when a case says so."""

    def __init__(self, engine, **values):
        self.engine, self.values, self.objects = engine, values, render(values)
        self.pods, self.claims, self.zones, self.read_only = {}, {}, {}, set()
        self.has_limits, self.is_dns_current = False, True
        services = [o for (kind, _), o in self.objects.items() if kind == "Service" and selects(o["spec"]["selector"], self.set()["template"])]
        self.headless, = [s for s in services if s["spec"].get("clusterIP") == "None"]
        self.service, = [s for s in services if s is not self.headless]
        assert self.headless["spec"]["publishNotReadyAddresses"] and self.headless["metadata"]["name"] == self.set()["serviceName"]
        self.domain = "%s.%s.svc.cluster.local" % (self.set()["serviceName"], NAMESPACE)
        self.host_name = "%s.%s.svc" % (self.service["metadata"]["name"], NAMESPACE)

    def only(self, wanted):
        found, = [o for (kind, _), o in self.objects.items() if kind == wanted]
        return found

    def set(self):
        return self.only("StatefulSet")["spec"]

    def secret_data(self, name):
        return self.objects["Secret", name]["data"]

    def secret(self, key, name="mq-bilrost"):
        return base64.b64decode(self.secret_data(name)[key]).decode()

    def ca(self):
        return self.secret("ca.crt", self.values.get("tls", {}).get("existingSecret", "mq-bilrost"))

    def files_of(self, volume, template):
        if "downwardAPI" in volume:
            return {i["path"]: template["metadata"]["annotations"][i["fieldRef"]["fieldPath"].split("'")[1]] for i in volume["downwardAPI"]["items"]}
        files = {}
        for source in (s["secret"] for s in volume.get("projected", {}).get("sources", [volume]) if "secret" in s):
            name = source.get("secretName") or source["name"]
            for item in source.get("items", [{"key": key, "path": key} for key in self.secret_data(name)]):
                files[item["path"]] = self.secret(item["key"], name)
        return files

    def volume(self, volume, template):
        if "persistentVolumeClaim" in volume:
            return self.claim(volume["persistentVolumeClaim"]["claimName"])
        group, (source,) = template["spec"]["securityContext"]["fsGroup"], (volume[key] for key in volume if key != "name")
        path = self.engine.directory(0, group, 0o2777 if "emptyDir" in volume else 0o2755)
        for name, text in self.files_of(volume, template).items():
            os.chmod(write("%s/%s" % (path, name), text), source.get("defaultMode", 0o644))
        return path

    def claim(self, ordinal):
        if ordinal not in self.claims:
            self.claims[ordinal] = self.engine.directory(0, self.set()["template"]["spec"]["securityContext"]["fsGroup"], 0o2775)
            os.mkdir(self.claims[ordinal] + "/lost+found", 0o700)
        return self.claims[ordinal]

    def publish(self, *ordinals):
        """Puts the addresses of these pods into DNS."""
        pods = [self.pods[i] for i in ordinals]
        self.engine.set_names([(name, p.address) for p in pods for name in (self.domain, "%s.%s" % (p.name, self.domain))])

    def update_dns(self):
        if self.is_dns_current:
            self.publish(*self.pods)

    def start(self, *ordinals, addresses=None):
        assert self.set()["podManagementPolicy"] == "Parallel"
        claim, = self.set()["volumeClaimTemplates"]
        for i in ordinals:
            self.pods[i] = Pod(self, "%s-%d" % (self.only("StatefulSet")["metadata"]["name"], i), self.set()["template"],
                               {claim["metadata"]["name"]: self.claim(i)}, addresses and addresses[i])
            self.update_dns()
        return self

    def kill(self, *ordinals):
        for i in ordinals:
            self.pods.pop(i).remove()
        self.update_dns()

    def delete(self, *ordinals):
        """Terminates these pods at the same time."""
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(Pod.terminate, [self.pods[i] for i in ordinals]))
        self.kill(*ordinals)

    def wait_ready(self):
        for pod in self.pods.values():
            for kind in ("startup", "readiness", "liveness"):
                retry(lambda: pod.probe(kind))
        return self

    def nodes(self):
        return list(self.pods.values())

    def endpoint(self, pod):
        assert not pod.is_terminating
        pod.probe("readiness")
        return pod.port(self.service["spec"]["ports"][0]["targetPort"])
