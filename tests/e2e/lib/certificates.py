"""Issues certificates, and connects with TLS.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil
import socket
import ssl
import subprocess

from case_runner import MissingTool
from clients import client_on_socket
from deadlines import DEADLINE

EC = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


def openssl(w, *argv):
    if shutil.which("openssl") is None:
        raise MissingTool("openssl")
    subprocess.run(["openssl", *argv], check=True, capture_output=True)


def make_authority(w, d, cn):
    crt, key = os.path.join(d, cn + ".crt"), os.path.join(d, cn + ".key")
    openssl(w, "req", "-x509", *EC, "-keyout", key, "-out", crt, "-days", "2", "-subj", "/CN=" + cn,
            "-addext", "keyUsage=critical,digitalSignature,keyCertSign,cRLSign")
    return crt, key


def issue_certificate(w, d, ca, cn, san="DNS:localhost,IP:127.0.0.1"):
    """A certificate signed by ca: returns the paths of certificate and key. cn may have more fields, as in "ann/O=Example"."""
    base = os.path.join(d, cn.replace("/", ",") + "-" + os.path.basename(ca[0])[:-4])
    ext = base + ".ext"
    with open(ext, "w") as f:
        f.write("subjectAltName=%s\n" % san)
    openssl(w, "req", "-new", *EC, "-keyout", base + ".key", "-out", base + ".csr", "-subj", "/CN=" + cn)
    openssl(w, "x509", "-req", "-in", base + ".csr", "-CA", ca[0], "-CAkey", ca[1], "-CAcreateserial", "-days", "2", "-extfile", ext,
            "-out", base + ".crt")
    return base + ".crt", base + ".key"


def tls(port, ca, cert=None, server="localhost", newest=None, ciphers=None):
    context = ssl.create_default_context(cafile=ca)
    if cert:
        context.load_cert_chain(*cert)
    if newest:
        context.maximum_version = newest
    if ciphers:
        context.set_ciphers(ciphers)
    raw = socket.create_connection(("127.0.0.1", port), timeout=DEADLINE)
    return client_on_socket(context.wrap_socket(raw, server_hostname=server))
