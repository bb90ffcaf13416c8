"""Arbiters, encrypted backups, and a cluster that is rebuilt on new hosts.  SPDX-License-Identifier: Apache-2.0"""
import glob
import json
import os
import shlex
import subprocess

from mqtt import Client
from run import free_port, until

KEPT = {"clean": False, "p": [(0x11, 3600)]}


def succeeds(r):
    assert r.returncode == 0, r.said
    return r


def new_key(w, name="key"):
    path = os.path.join(w.dir, name)
    w.tool("age-keygen", "-o", path)
    return path, w.tool("age-keygen", "-y", path).strip()


def save(w, h, keep=7):
    directory = os.path.join(w.dir, "backups")
    os.makedirs(directory, exist_ok=True)
    r = h.setup("save-backup", directory, keep, "1d")
    return r, sorted(glob.glob(directory + "/*"))


def alarms(h):
    return {a["id"] for a in json.loads(h.ctl("status").stdout)["alarms"]}


def name_of(h):
    cluster = json.loads(h.ctl("cluster").stdout)
    return next(m["name"].replace("/", "-") for m in cluster["nodes"] if m["id"] == cluster["local"])


def test_cluster_is_rebuilt_on_new_hosts(w):
    old, new = [w.host("old%d" % i) for i in (1, 2)], [w.host("new%d" % i) for i in (1, 2)]
    (secret, public), tls_port = new_key(w), free_port()
    line = old[0].init("--env", "Plant", "--user", "u", "--password-file", "-", stdin="secret\n")
    succeeds(old[0].setup("expose", "--self-signed", "--name", "localhost", "--bind", "127.0.0.1", "--tls-port", tls_port, "--wss-port", 0))
    old[0].write("../bilrost-connect/hook.url", "https://user:word@example.org/")
    succeeds(old[0].setup("backup", public))
    old[0].start_for_clients()
    until(lambda: json.loads(old[0].ctl("format").stdout)["dataFormat"] >= 7, "the data format stays")
    succeeds(old[1].join(line, "--arbiter"))
    old[1].start_for_clients()
    old[1].refused(78, "is an arbiter", "expose", "--self-signed")

    reader = Client(old[0].mqtt, 5)
    reader.connect("reader", **KEPT)
    reader.subscribe(("up", 1))
    reader.disconnect()
    assert old[0].ctl("-q", "1", "pub", "up", "queued").returncode == 0
    until(lambda: old[0].alive() == 2, "the arbiter has not joined")
    r, (backup,) = save(w, old[0])
    assert "with the files of 2 hosts" in succeeds(r).said and "backup_failed" not in alarms(old[0])
    with open(backup, "rb") as f:
        assert f.read(21) == b"age-encryption.org/v1"
    arbiter = name_of(old[1])
    for h in old:
        h.stop()

    new[0].refused(77, "cannot decrypt", "rebuild", backup, "--key", new_key(w, "other")[0], *new[0].place())
    new[0].refused(64, "was an arbiter", "rebuild", backup, "--key", secret, "--as", arbiter, *new[0].place())
    os.mkdir(scratch := w.dir + "/scratch")
    r = succeeds(new[0].setup("rebuild", backup, "--key", secret, *new[0].place(), "--enrol-port", new[0].enrol, env={"TMPDIR": scratch}))
    assert os.listdir(scratch) == [], "the decrypted backup is left"
    new[0].serve()
    new[0].start_for_clients()
    new[0].refused(78, "is a node of a cluster", "rebuild", backup, "--key", secret)
    until(lambda: json.loads(new[0].ctl("format").stdout)["dataFormat"] >= 7, "the data format stays")
    succeeds(new[1].setup(*shlex.split(r.stdout)[1:], *new[1].place()))
    new[1].start_for_clients()
    until(lambda: [m.get("arbiter", False) for m in new[0].members()].count(True) == 1, "the new cluster has no arbiter")

    # The device knows only what it knew before.
    w.tool("mosquitto_pub", "-h", "localhost", "-p", str(tls_port), "--cafile", old[0].etc + "/tls/server.pem", "-u", "u", "-P", "secret",
           "-q", "1", "-t", "up", "-m", "new")
    reader = Client(old[0].mqtt, 5)
    reader.connect("reader", **KEPT)
    assert [reader.message()[1] for _ in range(2)] == ["queued", "new"]
    for name in "api-tokens", "../bilrost-connect/hook.url", "backup-keys":
        assert new[0].read(name) == old[0].read(name)
    for name in "ca/ca.key", "cluster/gossip.keys":
        assert new[0].read(name) != old[0].read(name)


def test_incomplete_or_uncopied_backup_raises_an_alarm(w):
    first, second = w.host("n1"), w.host("n2")
    (secret, public), line = new_key(w), first.init()
    first.start_for_clients()
    succeeds(second.join(line))
    second.start_for_clients()
    until(lambda: first.alive() == 2, "the second node has not joined")
    assert save(w, first)[1][0].endswith(".zst")

    with open(secret) as f:
        first.refused(64, "is a secret key", "backup", f.read().split()[-1])
    first.refused(64, "no public key", "backup", "age1wrong")
    succeeds(first.setup("backup", public))
    r, files = save(w, first, keep=1)
    assert "run bilrost-setup backup KEY there" in r.said and len(files) == 2 and "backup_failed" in alarms(first)

    succeeds(second.setup("backup", public))
    second.write("conf.d/90-own.conf", "# a later note\n")
    succeeds(second.setup("sync"))
    r, (backup,) = save(w, first, keep=1)
    assert "backup_failed" not in alarms(first)
    unpack = 'age -d -i "$0" "$1" | tar -xO "hosts/$2.tgz.age" | age -d -i "$0" | tar -xzO files/etc/bilrost/conf.d/90-own.conf'
    assert subprocess.check_output(["sh", "-c", unpack, secret, backup, name_of(second)], text=True) == "# a later note\n"

    first.write("backup-hook", '#!/bin/sh\ncp "$1" "%s/elsewhere/"\n' % w.dir)
    os.chmod(first.etc + "/backup-hook", 0o700)
    first.refused(73, "is only on this host", "copy-backup", os.path.dirname(backup))
    assert "backup_failed" in alarms(first)
    os.mkdir(w.dir + "/elsewhere")
    succeeds(first.setup("copy-backup", os.path.dirname(backup)))
    assert os.listdir(w.dir + "/elsewhere") == [os.path.basename(backup)]


def test_file_of_a_rehearsal_does_not_return(w):
    old, standby = w.host("old"), w.host("standby")
    secret, public = new_key(w)
    old.init(serve=False)
    old.start_for_clients()
    old.write("conf.d/70-for-now.conf", "# an open listener\n")
    succeeds(old.setup("backup", public))
    standby.write("conf.d/90-site.conf", "# only for this site\n")

    def rebuild():
        succeeds(standby.setup("rebuild", save(w, old)[1][-1], "--key", secret, *standby.place(), "--enrol-port", standby.enrol))
        return {"70-for-now.conf", "90-site.conf"} & set(os.listdir(standby.etc + "/conf.d"))

    assert rebuild() == {"70-for-now.conf", "90-site.conf"}
    succeeds(standby.setup("reset", "--force", "--delete-data"))
    os.unlink(old.etc + "/conf.d/70-for-now.conf")
    succeeds(old.setup("sync"))
    assert rebuild() == {"90-site.conf"}
