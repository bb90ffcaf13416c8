"""The TLS stacks of devices fetch a backlog.  SPDX-License-Identifier: Apache-2.0"""
import os
import socket
import subprocess

from applications import BUILD
from certificates import openssl
from clients import PERSISTENT, client_on_socket, connected, subscribed
from mqtt import CONNACK
from paths import TOP
from ports import free_port
from queues import publish_all

ADDRESS = "127.0.0.1"
KEY = "sixteen letters!"
COMMANDS = ["%03d" % number * 170 for number in range(40)]


def self_signed_certificate(w):
    """That of QUICKSTART, for an address. Returns the paths of certificate and key, and of the certificate as DER."""
    root = w.directory()
    for directory in "etc/bilrost", "var/lib", "run/bilrost":
        os.makedirs(os.path.join(root, directory))
    with open(TOP + "/etc/bilrostd.conf") as shipped, open(root + "/etc/bilrost/bilrostd.conf", "w") as copy:
        copy.write(shipped.read().replace('"/var/', '"%s/var/' % root).replace('"/run/', '"%s/run/' % root))

    broker = os.path.abspath(w.args.broker)
    subprocess.run([TOP + "/scripts/shipped/bilrost-setup", "expose", "--root", root, "--self-signed", "--name", ADDRESS, "--bind", ADDRESS,
                    "--tls-port", str(free_port()), "--wss-port", "0"], check=True, capture_output=True,
                   env=dict(os.environ, BILROSTD=broker, BILROSTCTL=os.path.dirname(broker) + "/bilrostctl"))
    base = root + "/etc/bilrost/tls/server"
    openssl(w, "x509", "-in", base + ".pem", "-outform", "DER", "-out", base + ".der")
    return base + ".pem", base + ".key", base + ".der"


def assert_backlog_arrives(w, n, stack, port, *credentials):
    subscribed(n, "down", 0, stack, **PERSISTENT).disconnect(wait=True)
    publish_all(connected(n), "down", COMMANDS)

    ours, theirs = socket.socketpair()
    w.server(os.path.join(n.dir, stack + ".log"), BUILD + "/" + stack, ADDRESS, str(port), *credentials, stdin=theirs, stdout=theirs)
    theirs.close()
    device = client_on_socket(ours)
    device.connect(stack, ok=False, **PERSISTENT)
    assert device.expect(CONNACK).reason == 0
    assert [device.message()[1] for _ in COMMANDS] == COMMANDS, stack


def test_tls_stacks_accept_the_certificate_for_an_address(w):
    certificate, key, der = self_signed_certificate(w)
    n = w.node()
    port = n.add_listener("tls", 'certFile = "%s"; keyFile = "%s";' % (certificate, key))
    n.start()
    for stack in "mbedtls", "bearssl", "wolfssl":
        assert_backlog_arrives(w, n, stack, port, der)


def test_tls_stacks_connect_with_a_pre_shared_key(w):
    n = w.node()
    port = n.add_listener("tls", 'pskFile = "%s";' % n.file("psk", "meter:%s\n" % KEY.encode().hex()))
    n.edit('auth = "anonymous"; pskFile', 'auth = "psk"; pskFile')
    n.start()
    for stack in "mbedtls", "wolfssl":
        assert_backlog_arrives(w, n, stack, port, "meter", KEY)
