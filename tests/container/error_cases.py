"""Pods that cannot start: one line, an exit code, and no second cluster.  SPDX-License-Identifier: Apache-2.0"""
import os
import re

from deadlines import DEADLINE
from engine import write
from kube import Release
from traffic import Load
from waiting import retry


def assert_fails(release, ordinal, code, expected):
    """The only error is the expected one. Only a node that has run for a while may log anything else."""
    pod = release.start(ordinal).pods[ordinal]
    assert pod.wait(2 * DEADLINE) == code, pod.log()
    lines = [line for line in pod.log().splitlines() if code != 69 or " error " in line]
    assert len(lines) == 1 and re.search(expected, lines[0]) and "created store" not in pod.log(), pod.log()
    print(lines[0])
    release.kill(ordinal)


def test_missing_secret(w):
    release = Release(w)
    data = release.only("Secret")["data"]
    for key in set(data) - {"metrics-token"}:
        value = data.pop(key)
        assert_fails(release, 0, 78, "/etc/bilrost/secrets/%s.*No such file" % key)
        data[key] = value


def test_unusable_volume(w):
    release = Release(w)
    release.read_only = {"data"}
    assert_fails(release, 0, 71, '"/var/lib/bilrost": Read-only file system; user 10883 must be able to write')
    release.read_only = set()
    os.chown(release.claim(0), 999, 999)
    assert_fails(release, 0, 77, '"/var/lib/bilrost": Permission denied; user 10883 must be able to write')
    write(release.claim(1) + "/PG_VERSION", "15\n")
    assert_fails(release, 1, 78, "is no data directory of Bilrost")
    assert sorted(os.listdir(release.claim(1))) == ["PG_VERSION", "lost+found"]


def test_faults_of_pod_0_leave_the_cluster_alone(w):
    """A volume of another cluster, its own one read-only, and an empty one with wrong DNS names."""
    other = Release(w, clusterName="other").start(0)
    retry(lambda: other.pods[0].probe("startup"))
    other.kill(0)
    release = Release(w).start(0, 1, 2).wait_ready()
    load = Load(release)
    release.wait_whole()
    release.delete(0)
    own, release.claims[0] = release.claims[0], other.claims[0]
    assert_fails(release, 0, 78, 'the data belong to the cluster "other", not to "iot.mq-bilrost"')
    release.claims[0], release.read_only = own, {"data"}
    assert_fails(release, 0, 71, "Read-only file system")
    release.read_only = set()
    for name, has in (("nowhere.test", "no address"), ("database.test", "only addresses of other hosts")):
        wrong = Release(w, env=[{"name": "clusterConfig_clusterDomainName", "value": name}, {"name": "clusterConfig_domainTimeoutSec", "value": "10"}])
        wrong.is_dns_current = False
        w.set_names([("database.test", w.new_address())])
        assert_fails(wrong, 0, 69, 'clusterDomainName: after 10 s, the name "%s" has %s' % (name, has))
    release.start(0).wait_ready().wait_whole()
    load.assert_nothing_lost()
