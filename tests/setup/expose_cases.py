"""Later runs of bilrost-setup expose change only what they name.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil

from run import free_port

HOOK = "etc/letsencrypt/renewal-hooks/deploy/bilrost"
PAIR = {"etc/bilrost/tls/server.pem", "etc/bilrost/tls/server.key"}
LISTENERS = "conf.d/60-listeners.conf"


def new_pair(w, directory, cert="fullchain.pem", key="privkey.pem"):
    os.makedirs(directory, exist_ok=True)
    paths = os.path.join(directory, cert), os.path.join(directory, key)
    w.tool("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-out", paths[0], "-keyout", paths[1],
           "-days", "2", "-subj", "/CN=localhost")
    return "--cert", paths[0], "--key", paths[1]


def changes(h, *options, **kw):
    """The files that expose creates, replaces or removes, without the copies that it keeps."""
    before = h.files()
    r = h.setup("expose", *options, **kw)
    assert r.returncode == 0, r.said
    after = h.files()
    return {name for name in {*before, *after} if before.get(name) != after.get(name) and "/removed-" not in name}


def test_expose_keeps_its_earlier_options(w):
    h, port, later = w.host("n1"), free_port(), free_port()
    changes(h, *new_pair(w, w.dir), "--bind", "127.0.0.2", "--tls-port", port, "--wss-port", 0)
    h.write(LISTENERS, h.read(LISTENERS) + "# a note of the operator\n")
    assert changes(h, *new_pair(w, w.dir)) == PAIR

    assert changes(h, "--console") == {"etc/bilrost/conf.d/61-console.conf"}
    assert 'host = "127.0.0.2"' in h.read("conf.d/61-console.conf")
    assert not changes(h, "--console") and not changes(h, "--tls-port", port)

    assert changes(h, "--wss-port", later) == {"etc/bilrost/" + LISTENERS}
    assert all('"127.0.0.2:%d"' % p in h.read(LISTENERS) for p in (port, later))
    h.refused(64, "nothing would be opened", "expose", "--tls-port", 0, "--wss-port", 0)


def test_certbot_does_not_undo_later_runs(w):
    h, port = w.host("n1"), free_port()
    live, hook = h.root + "/etc/letsencrypt/live/h.example", os.path.join(h.root, HOOK)
    new_pair(w, live)
    changes(h, "--acme", "h.example", "--bind", "127.0.0.1", "--tls-port", port, "--wss-port", 0)

    def renew():
        """As the hook of 0.2.0, which has the options of its day."""
        new_pair(w, live)
        return changes(h, "--acme", "h.example", "--bind", "*", "--tls-port", 8883, "--wss-port", 8443, env={"RENEWED_LINEAGE": live})
    assert renew() == PAIR
    os.remove(h.root + "/etc/bilrost/" + LISTENERS)
    assert renew() == PAIR
    changes(h, "--tls-port", port, "--wss-port", 0, "--bind", "127.0.0.1")

    shutil.copy2(hook, w.dir + "/old-hook")
    assert changes(h, *new_pair(w, w.dir)) == PAIR | {HOOK} and not os.path.exists(hook)
    shutil.copy2(w.dir + "/old-hook", hook)  # 0.2.0 has left it there
    assert not renew()


def test_expose_discards_no_edit_of_a_listener(w):
    h = w.host("n1")
    changes(h, *new_pair(w, w.dir), "--bind", "127.0.0.2", "--tls-port", free_port(), "--wss-port", free_port())
    h.write(LISTENERS, edited := h.read(LISTENERS).replace('["password"]', '["password", "anonymous"]', 1))
    r = h.setup("expose", "--wss-port", 0)
    assert r.returncode == 78 and "edits that would be lost" in r.said and h.read(LISTENERS) == edited, r.said


def test_expose_keeps_its_address_while_only_the_console_is_open(w):
    h, port = w.host("n1"), free_port()
    changes(h, *new_pair(w, w.dir), "--bind", "127.0.0.2", "--tls-port", 0, "--wss-port", 0, "--console")
    changes(h, "--tls-port", port)
    assert '"127.0.0.2:%d"' % port in h.read(LISTENERS)
