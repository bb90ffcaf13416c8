"""--close-local, and the warning about anonymous listeners.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import subprocess

from run import CTL, answers, until
from service import Service


def test_closed_local_listener_keeps_connectors_working(w):
    first, second, hook = w.host("first"), w.host("second"), Service(lambda *_: 204, is_raw=True)
    line = first.init(serve=False)
    first.start()
    assert "warn  clients: the listener 127.0.0.1:%d is anonymous" % first.mqtt in first.setup("check").stdout
    first.refused(78, "expose --close-local", "init", "--close-local")
    first.refused(64, "belongs to init, join and expose", "check", "--close-local")
    for said in "is closed on this host", "closed already":
        r = first.setup("expose", "--close-local")
        assert r.returncode == 0 and said in r.said, r.said
    first.stop()
    first.start()
    first.serve()
    assert second.join(line).returncode == 0
    second.start()
    for h in first, second:
        until(h.ready, "the node is not ready")
        assert not answers(h.mqtt) and "anonymous" not in h.setup("check").stdout
        assert os.stat(h.root + "/run/connect.sock").st_mode & 0o777 == 0o660
    second.processes.append(subprocess.Popen([os.path.join(os.path.dirname(CTL), "bilrost-connect"), "--api", "unix:%s/run/api.sock" % second.root],
                                             stderr=subprocess.DEVNULL, start_new_session=True))
    try:
        assert first.ctl("connector", "add", "hook", "http", "url=" + hook.url("/"), "filter=a").returncode == 0
        assert first.ctl("-q", "1", "pub", "a", "x").returncode == 0
        until(lambda: [body for _, (_, body) in hook.asked] == [b"x"], "the connector sends nothing")
    finally:
        hook.stop()
    assert {s["listener"] for s in json.loads(first.ctl("session", "list").stdout)["sessions"]} == {"connect"}


def test_init_closes_the_local_listener_unless_connectors_name_it(w):
    h = w.host("first")
    h.write("../default/bilrost-connect", 'OPTIONS="--broker mqtt://localhost:%d"\n' % h.mqtt)
    h.refused(78, "the connectors would stop", "init", *h.place(), "--enrol-port", h.enrol, "--close-local")
    h.write("../default/bilrost-connect", "")
    h.init("--close-local", serve=False)
    h.start_for_clients()
    assert not answers(h.mqtt)
