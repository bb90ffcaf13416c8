"""Listeners with pre-shared keys.  SPDX-License-Identifier: Apache-2.0"""
import socket
import ssl
import subprocess

from certificates import tls
from clients import client_on_socket
from deadlines import DEADLINE
from logs import log_of, wait_logged
from waiting import retry

VERSIONS = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
KEYS = {"ann": bytes(range(16)), "bob": bytes(range(16, 48))}
NOT_AUTHORIZED = 0x87


def key_lines(keys):
    return "# the fleet\n" + "".join("%s:%s\n" % (identity, key.hex()) for identity, key in keys.items())


def psk_node(w, has_certificate=False):
    n = w.node(config='auth : { acl_file = "@DIR@/acl"; };\n')
    n.file("acl", "pattern readwrite own/%u\n")
    more = 'pskFile = "%s"; pskHint = "fleet";' % n.file("psk", key_lines(KEYS))
    if has_certificate:
        more += ' certFile = "%s"; keyFile = "%s";' % n.certificate()
    port = n.add_listener("tls", more)
    n.edit('auth = "anonymous"; pskFile', 'auth = "psk"; pskFile')
    return n, port


def device(port, version, identity, key):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
    context.set_ciphers("ALL")
    context.set_psk_client_callback(lambda _hint: (identity, key))
    c = client_on_socket(context.wrap_socket(socket.create_connection(("127.0.0.1", port), DEADLINE)))
    c.connect(user="bob", ok=False)
    return c


def is_admitted(*arguments):
    try:
        return device(*arguments).connect_result() == 0
    except OSError:
        return False


def test_identity_of_a_pre_shared_key_is_the_user(w):
    for has_certificate in False, True:
        n, port = psk_node(w, has_certificate)
        n.start()
        for version in VERSIONS:
            c = device(port, version, "ann", KEYS["ann"])
            assert c.connect_result() == 0
            assert list(c.subscribe(("own/ann", 1), ("own/bob", 1))) == [1, NOT_AUTHORIZED]
            assert not is_admitted(port, version, "ann", KEYS["bob"])
            assert not is_admitted(port, version, "eve", KEYS["ann"])
        wait_logged(n, "pskFile has no key for its identity")
        assert KEYS["ann"].hex() not in log_of(n)

    c = tls(port, n.dir + "/s.crt")
    c.connect(user="ann", ok=False)
    assert c.connect_result() == NOT_AUTHORIZED


def test_reload_ends_the_clients_of_a_changed_key(w):
    n, port = psk_node(w)
    n.start()
    clients = {identity: [device(port, version, identity, key) for version in VERSIONS] for identity, key in KEYS.items()}
    assert all(c.connect_result() == 0 for both in clients.values() for c in both)

    n.file("psk", key_lines({"ann": KEYS["ann"], "bob": b"new key of bob"}))
    n.reload()
    assert [c.closed() for c in clients["bob"]] == [NOT_AUTHORIZED] * 2
    for c in clients["ann"]:
        c.nothing()
    for version in VERSIONS:
        assert not is_admitted(port, version, "bob", KEYS["bob"])
        retry(lambda: device(port, version, "bob", b"new key of bob").connect_result())


def test_wrong_line_of_the_keys_is_named_without_its_content(w):
    n, _ = psk_node(w)
    for line, why in (("carl", "not IDENTITY:KEY"), ("carl:secret", "other characters"), ("carl:", "1 to 512"),
                      ("ann:00", "an earlier line"), (":00", "the identity needs"), ("carl:00dora:00", "other characters")):
        n.file("psk", key_lines(KEYS) + line + "\n")
        result = subprocess.run([w.args.broker, "--test-config", "-c", n.conf], capture_output=True, text=True, check=False)
        assert result.returncode != 0 and "psk:4: " in result.stderr and why in result.stderr, result.stderr
        assert "secret" not in result.stderr
