"""etcd and the API server, controllers and scheduler of Kubernetes. Hosts and volumes are only records.
SPDX-License-Identifier: Apache-2.0"""
import json
import os
import ssl
import urllib.request

from deadlines import DEADLINE
from engine import GATEWAY, output, write
from kube import NAMESPACE
from waiting import retry, until

SERVER = "https://127.0.0.1:6443"
INSIDE = "/api/v1/namespaces/" + NAMESPACE


class ControlPlane:
    """In the network of the engine. kubectl and helm of this process use it."""

    def __init__(self, engine, hosts):
        self.dir, self.token = engine.directory(), os.urandom(16).hex()
        d = self.dir
        os.environ.update(HOME=d, KUBECONFIG=write(d + "/config", json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test", "users": [{"name": "test", "user": {"token": self.token}}],
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": d + "/apiserver.crt"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}]})))
        output("openssl", "genrsa", "-out", d + "/key")
        engine.serve("etcd", "--unsafe-no-fsync", "--data-dir=%s/etcd" % d)
        engine.serve("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--cert-dir=" + d, "--bind-address=127.0.0.1",
                     "--advertise-address=" + GATEWAY, "--service-cluster-ip-range=10.96.0.0/24", "--service-account-issuer=" + SERVER,
                     "--service-account-key-file=%s/key" % d, "--service-account-signing-key-file=%s/key" % d,
                     "--token-auth-file=" + write(d + "/tokens", self.token + ",admin,1,system:masters\n"))
        retry(lambda: self.call("GET", "/api/v1/namespaces/default"))
        shared = "--kubeconfig=%s/config" % d, "--leader-elect=false", "--secure-port=0"
        engine.serve("kube-controller-manager", *shared, "--node-monitor-grace-period=24h")
        engine.serve("kube-scheduler", *shared)
        self.create("/api/v1/namespaces", NAMESPACE, {"pod-security.kubernetes.io/enforce": "restricted"})
        for name in ("host%d" % i for i in range(hosts)):
            self.create("/api/v1/nodes", name, {"kubernetes.io/hostname": name},
                        status={"capacity": {"cpu": 8, "memory": "16Gi", "pods": 99}, "conditions": [{"type": "Ready", "status": "True"}]})
        self.create("/apis/storage.k8s.io/v1/storageclasses", "disk", provisioner="kubernetes.io/no-provisioner", allowVolumeExpansion=True)
        self.call("PATCH", "/apis/storage.k8s.io/v1/storageclasses/disk",
                  {"metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}})
        for i in range(6):
            self.create("/api/v1/persistentvolumes", "disk%d" % i, spec={
                "storageClassName": "disk", "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}})
        until(lambda: not any(node["spec"].get("taints") for node in self.call("GET", "/api/v1/nodes")["items"]))
        retry(lambda: self.call("GET", INSIDE + "/serviceaccounts/default"))

    def call(self, method, path, body=None):
        headers = {"Authorization": "Bearer " + self.token, "Content-Type": "application/" + ("merge-patch+json" if method == "PATCH" else "json")}
        request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), headers, method=method)
        with urllib.request.urlopen(request, timeout=DEADLINE, context=ssl.create_default_context(cafile=self.dir + "/apiserver.crt")) as answer:
            return json.load(answer)

    def create(self, path, name, labels=None, **members):
        self.call("POST", path, {"metadata": {"name": name, "labels": labels}, **members})

    def pods(self):
        return self.call("GET", INSIDE + "/pods")["items"]
