"""Resumption of TLS sessions, revocation, and reloads that fail.  SPDX-License-Identifier: Apache-2.0"""
import os
import re
import shutil
import socket
import ssl
import subprocess
import time

from api import READ, api_request, with_api
from case_runner import slow
from certificates import make_authority, openssl
from clients import client_on_socket
from clusters import wait_three_voters
from deadlines import DEADLINE
from ports import free_port
from waiting import assert_equal, retry

V12, V13 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
METHODS = [(V13, True), (V12, True), (V12, False)]  # the version, and whether the client takes tickets
EC = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")


def stamp(seconds):
    return time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + seconds))


def read(path):
    with open(path) as f:
        return f.read()


class Certificate:
    """A key and its certificate in the directory of a node. `file` has both, and the issuers below the root."""

    def __init__(self, w, n, name, issuer=None, is_ca=False, seconds=86400 * 90, key=EC, age=60, more=()):
        self.w, self.issuer = w, issuer
        self.crt, self.key, csr = (os.path.join(n.dir, name + end) for end in (".crt", ".key", ".csr"))
        self.conf = n.file(name + ".cnf", "[ca]\ndefault_ca = x\n[x]\ndatabase = %s\nnew_certs_dir = %s\nrand_serial = yes\n"
                           "default_md = sha256\npolicy = p\ncopy_extensions = copy\n[p]\nCN = supplied\n"
                           % (n.file(name + ".index", ""), n.dir))
        request = ("req", *key, "-nodes", "-keyout", self.key, "-subj", "/CN=" + name)
        if issuer:
            openssl(w, *request, "-out", csr, "-addext", "basicConstraints=CA:%s" % str(is_ca).upper(), *more)
            issuer.ca("-batch", "-notext", "-in", csr, "-out", self.crt, "-startdate", stamp(-age), "-enddate", stamp(seconds))
        else:
            openssl(w, *request, "-x509", "-days", "90", "-out", self.crt)
        self.chain = read(self.crt) + issuer.chain if issuer else ""
        self.file = n.file(name + ".pem", (self.chain or read(self.crt)) + read(self.key))

    def ca(self, *argv):
        openssl(self.w, "ca", "-config", self.conf, "-cert", self.crt, "-keyfile", self.key, *argv)

    def crl(self, *revoked, age=60, seconds=86400 * 90):
        for c in revoked:
            self.ca("-revoke", c.crt)
        self.ca("-gencrl", "-crl_lastupdate", stamp(-age), "-crl_nextupdate", stamp(seconds), "-out", self.crt + ".crl")
        return read(self.crt + ".crl")


class Device:
    """A client that offers its previous TLS session."""

    def __init__(self, version=V13, takes_tickets=True, cert=None, ciphers=None):
        self.context, self.session, self.client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), None, None
        self.context.check_hostname, self.context.verify_mode, self.context.maximum_version = False, ssl.CERT_NONE, version
        self.context.options |= 0 if takes_tickets else ssl.OP_NO_TICKET
        if cert:
            self.context.load_cert_chain(cert.file)
        if ciphers:
            self.context.set_ciphers(ciphers)

    def login(self, port, name=None, keeps_session=False):
        """Returns "full", "resumed" or "refused"."""
        try:
            s = self.context.wrap_socket(socket.create_connection(("127.0.0.1", port), 60), server_hostname=name, session=self.session)
            s.sendall(b"\x10\x0c\0\4MQTT\4\2\0\0\0\0")
            if s.recv(4) != b"\x20\2\0\0":
                return "refused"
        except OSError:
            return "refused"
        self.client = s
        if not keeps_session:
            self.session = s.session
        return "resumed" if s.session_reused else "full"

    def shown(self):
        return ssl.DER_cert_to_PEM_cert(self.client.getpeercert(True))


def files_of(cert):
    return 'certFile = "%s"; keyFile = "%s"; ' % (cert.file, cert.file)


def mutual(n, server, trusted, crl=None):
    return n.add_listener("tls", files_of(server) + 'clientAuth = "REQUIRE"; trustCertsFile = "%s"; ' % n.file("trusted", trusted)
                          + ('crlFile = "%s";' % n.file("crl", crl) if crl else ""))


def logins(devices, port):
    return {d.login(port) for d in devices}


def test_resumed_tls_sessions_are_verified_again(w):
    """After a revocation of the certificate or of its intermediate CA, and when the CA is no longer trusted."""
    n = w.node()
    root, other = Certificate(w, n, "root"), Certificate(w, n, "other")
    good_ca, bad_ca = (Certificate(w, n, name, root, is_ca=True) for name in ("good-ca", "bad-ca"))
    certs = {name: Certificate(w, n, name, issuer)
             for name, issuer in (("good", good_ca), ("revoked", good_ca), ("orphan", bad_ca), ("foreign", other))}
    port = mutual(n, root, read(root.crt) + read(other.crt), good_ca.crl() + bad_ca.crl() + other.crl())  # the root needs no list
    open_port = n.add_listener("tls", files_of(root))
    n.start()
    devices = {name: [Device(*m, cert) for m in METHODS] for name, cert in certs.items()}
    everyone = sum(devices.values(), [])
    assert logins(everyone, port) == {"full"}
    first_connections = [d.client for d in devices["orphan"]]
    assert logins(everyone, port) == {"resumed"}
    assert logins(everyone, port) == {"resumed"}
    n.file("trusted", read(root.crt))
    n.file("crl", root.crl(bad_ca) + good_ca.crl(certs["revoked"]) + bad_ca.crl() + other.crl())
    n.reload()
    for s in first_connections + [d.client for d in devices["orphan"] + devices["revoked"]]:
        assert s.recv(1) == b"", "the reload disconnects it"
    assert {name: logins(d, port) for name, d in devices.items()} == {
        "good": {"resumed"}, "revoked": {"refused"}, "orphan": {"refused"}, "foreign": {"refused"}}
    assert Device(cert=certs["orphan"]).login(port) == "refused"
    strangers = [Device(*m) for m in METHODS]
    assert logins(strangers, open_port) == {"full"} and logins(strangers, port) == {"refused"}


def test_expired_certificate_does_not_resume(w):
    n = w.node()
    root = Certificate(w, n, "root")
    port = mutual(n, root, read(root.crt))
    n.start().wait_ready()
    for seconds in (3, 10, 60):  # a busy machine needs longer for the first logins
        cert = Certificate(w, n, "for%d" % seconds, root, seconds=seconds)
        devices = [Device(*m, cert) for m in METHODS]
        if logins(devices, port) == {"full"} and logins(devices, port) == {"resumed"}:
            break
    assert all(d.session for d in devices)
    while Device(cert=cert).login(port) != "refused":
        time.sleep(0.5)
    assert logins(devices, port) == {"refused"}


def test_tickets_work_at_other_nodes_after_a_kill(w):
    ports = []
    nodes = w.cluster(3, prepare=lambda n: ports.append(n.add_listener("tls", files_of(Certificate(w, n, "own")))))
    devices = [Device(V13), Device(V12)]
    assert logins(devices, ports[0]) == {"full"}

    def resume_everywhere():
        assert {d.login(port, keeps_session=True) for d in devices for port in ports[1:]} == {"resumed"}
    retry(resume_everywhere, within=DEADLINE)
    wait_three_voters(nodes)
    nodes[0].kill()
    nodes[1].reload()
    retry(resume_everywhere, within=DEADLINE)


def test_listener_has_an_rsa_and_an_ecdsa_certificate(w):
    n = w.node()
    ec, named, rsa = Certificate(w, n, "ec"), Certificate(w, n, "named"), Certificate(w, n, "rsa", key=("-newkey", "rsa:2048"))
    port = n.add_listener("tls", files_of(ec) + 'altCertFile = "{0}"; altKeyFile = "{0}"; serverNames = ["a={1}:{1}", "a={0}:{0}"];'
                          .format(rsa.file, named.file))
    n.start()
    for ciphers, name, cert in (("aRSA", None, rsa), ("aECDSA", None, ec), ("aRSA", "a", rsa), ("aECDSA", "a", named)):
        d = Device(V12, ciphers=ciphers)
        assert d.login(port, name) == "full" and d.shown() == read(cert.crt), (ciphers, name)
        assert d.login(port, name) == "resumed"
    shutil.copy(named.file, rsa.file)
    n.reload("has the same type as the first key")


def test_short_lived_crl_has_a_metric_and_warnings(w):
    n = w.node()
    api, root = with_api(n), Certificate(w, n, "root")
    mutual(n, root, read(root.crt), root.crl())
    n.start().wait_ready()
    assert "revocation list" not in api_request(api, "GET", "/status", READ)[1]
    before, crl = time.time(), root.crl(age=0, seconds=4)
    n.file("crl", crl)
    n.reload()
    expires = re.search(r'expires_timestamp_seconds\{file=".*/crl"} (\d+)', api_request(api, "GET", "/metrics", READ)[1])
    assert before + 3 <= int(expires[1]) <= time.time() + 4

    def warned():
        assert "the revocation list expired on" in api_request(api, "GET", "/status", READ)[1]
    retry(warned, within=DEADLINE)
    n.file("crl", root.crl())
    n.reload()
    assert "revocation list" not in api_request(api, "GET", "/status", READ)[1]


def shown_at(port):
    return ssl.get_server_certificate(("127.0.0.1", port))


@slow("waits for the looks of the node at its files")
def test_renewed_files_apply_without_a_reload(w):
    """A link that points elsewhere, as with certbot and in a pod; a revocation list that is overwritten."""
    n = w.node()
    api, root = with_api(n), Certificate(w, n, "root")
    old, new, kept, revoked = (Certificate(w, n, name, root, seconds=seconds) for name, seconds in (
        ("old", 3600), ("new", 86400 * 90), ("kept", 3600), ("revoked", 3600)))
    link = os.path.join(n.dir, "live")
    os.symlink(old.file, link)
    port = n.add_listener("tls", 'certFile = "{0}"; keyFile = "{0}";'.format(link))
    mutual_port = mutual(n, root, read(root.crt), root.crl())
    n.start().wait_ready()
    devices = Device(), Device(cert=kept), Device(cert=revoked)
    assert logins(devices[:1], port) | logins(devices[1:], mutual_port) == {"full"}
    n.edit("listeners = ", "an unfinished edit ")
    os.symlink(new.file, link + ".new")
    os.rename(link + ".new", link)
    n.file("crl", root.crl(revoked))

    def is_renewed():
        expires = re.search(r'expires_timestamp_seconds\{file=".*/live"} (\d+)', api_request(api, "GET", "/metrics", READ)[1])
        assert shown_at(port) == read(new.crt) and int(expires[1]) > time.time() + 86400
    retry(is_renewed, within=2 * DEADLINE)
    assert devices[2].client.recv(1) == b""
    for d in devices[:2]:
        d.client.sendall(b"\xc0\0")
        assert d.client.recv(2) == b"\xd0\0"


@slow("waits for the looks of the node at its files")
def test_broken_renewal_keeps_the_old_certificate(w):
    n = w.node()
    api, (cut, mixed, old, new) = with_api(n), (Certificate(w, n, name) for name in ("cut", "mixed", "old", "new"))
    ports = {c: n.add_listener("tls", files_of(c)) for c in (cut, mixed, old)}
    n.start().wait_ready()
    n.file("cut.pem", read(new.file)[:300])
    n.file("mixed.pem", read(new.crt) + read(mixed.key))
    shutil.copy(Certificate(w, n, "expired", new, seconds=-30).file, old.file)

    def alarms_are(*wanted):
        status = api_request(api, "GET", "/status", READ)[1]
        assert set(re.findall(r"(cut off|does not belong|has expired)[a-z ]*; the old certificate stays", status)) == set(wanted), status
    retry(lambda: alarms_are("cut off", "does not belong", "has expired"), within=3 * DEADLINE)
    for c, port in ports.items():
        assert shown_at(port) == read(c.crt)
        shutil.copy(new.file, c.file)
    retry(lambda: assert_equal({shown_at(port) for port in ports.values()}, {read(new.crt)}), within=2 * DEADLINE)
    assert "the old certificate stays" not in api_request(api, "GET", "/status", READ)[1]


def test_reload_refuses_files_with_which_no_client_connects(w):
    n = w.node()
    root, other = Certificate(w, n, "root"), Certificate(w, n, "other")
    server, device = Certificate(w, n, "server", root), Certificate(w, n, "device", root)
    port = mutual(n, server, read(root.crt), root.crl())
    n.start().wait_ready()

    for name, text, why in (("crl", root.crl(age=120, seconds=-60), "has expired or is not valid yet"),
                            ("crl", other.crl(), "is signed by no CA of the CA file"),
                            ("trusted", read(device.crt), "has no root certificate"),
                            ("server.pem", read(Certificate(w, n, "expired", root, seconds=-30).file), "has expired")):
        good = read(os.path.join(n.dir, name))
        n.file(name, text)
        assert why in n.reload("nothing was changed")
        assert re.search("warning: .*(%s|expired on)" % why, subprocess.run([w.args.broker, "-tc", n.conf], capture_output=True, text=True, check=False).stderr)
        assert Device(cert=device).login(port) == "full"
        n.file(name, good)


def test_reload_judges_each_chain_and_list_by_itself(w):
    """A certificate of another name and the list of a retired CA have expired long ago."""
    n = w.node()
    root, retired = Certificate(w, n, "root"), Certificate(w, n, "retired")
    issuer, expired_issuer = Certificate(w, n, "issuer", root, is_ca=True), Certificate(w, n, "old", root, is_ca=True, seconds=-30)
    server, expired = Certificate(w, n, "server", issuer), Certificate(w, n, "expired", issuer, seconds=-30)
    n.add_listener("tls", files_of(server) + 'serverNames = ["old.test=%s:%s"];' % (expired.file, expired.file))
    old_list = retired.crl(age=120, seconds=-60)
    mutual(n, root, read(root.crt) + read(retired.crt), root.crl() + old_list)
    n.start().wait_ready()

    namesake = Certificate(w, w.node(), "root")
    for name, text, why in (("server.pem", read(expired.file), "has expired"),
                            ("server.pem", read(Certificate(w, n, "early", issuer, age=-200).file), "is not valid yet"),
                            ("server.pem", read(Certificate(w, n, "orphan", expired_issuer).file), "that one has expired"),
                            ("server.pem", read(server.crt) + read(expired_issuer.crt) + read(server.key), "have not signed it"),
                            ("crl", root.crl(age=120, seconds=-60) + old_list, "has expired or is not valid yet"),
                            ("crl", root.crl(age=-200) + old_list, "has expired or is not valid yet"),
                            ("crl", namesake.crl() + old_list, "signed by another key")):
        good = read(os.path.join(n.dir, name))
        n.file(name, text)
        assert why in n.reload("nothing was changed")
        n.file(name, good)

    address = "-addext", "authorityInfoAccess=caIssuers;URI:http://ca.invalid/"
    private = Certificate(w, n, "private", Certificate(w, n, "corporate", root, is_ca=True, more=address), more=address)
    n.file("server.pem", read(private.crt) + read(private.key))
    assert "lacks the issuer" in n.reload("nothing was changed")
    n.file("server.pem", read(private.file))
    n.reload()


@slow("waits for the looks of the node at its files")
def test_renewal_that_may_lock_clients_out_needs_a_reload(w):
    n = w.node()
    api, root, other = with_api(n), Certificate(w, n, "root"), Certificate(w, n, "other")
    issuer = Certificate(w, n, "issuer", root, is_ca=True)
    chained, named, elsewhere = Certificate(w, n, "chained", issuer), n.certificate(), make_authority(w, n.dir, "elsewhere")
    n.add_listener("tls", files_of(chained))
    n.add_listener("tls", 'certFile = "%s"; keyFile = "%s";' % named)
    port = mutual(n, root, read(root.crt))
    n.start().wait_ready()

    n.file("chained.pem", read(chained.crt) + read(chained.key))
    n.file("trusted", read(other.crt))
    for new, old in zip(elsewhere, named):
        shutil.copy(new, old)

    def has_alarms():
        status = api_request(api, "GET", "/status", READ)[1]
        assert all(x in status for x in ("no longer has the issuer", "has no name of the old one", "has none of its old CAs")), status
    retry(has_alarms, within=3 * DEADLINE)
    assert Device(cert=Certificate(w, n, "device", root)).login(port) == "full"
    n.reload()
    assert Device(cert=Certificate(w, n, "newcomer", other)).login(port) == "full"


def test_reload_that_cannot_bind_changes_nothing(w):
    n = w.node(config="sys_interval_seconds = 10;\n")
    api, old, new = with_api(n), Certificate(w, n, "old"), Certificate(w, n, "new")
    port, moved = n.add_listener("tls", files_of(old)), n.add_listener("tcp")
    n.start().wait_ready()
    shutil.copy(new.file, old.file)
    n.file("tokens", "read %s\n" % ("x" * 32))
    n.edit("127.0.0.1:%d" % moved, "127.0.0.2:%d" % moved)
    n.edit("sys_interval_seconds = 10;", 'sys_interval_seconds = "1m"; tenants: { added: {}; };')
    added = free_port()
    n.edit("listeners = ( ", 'listeners = ( { address = "127.0.0.1:%d"; }, ' % added)
    d = Device()
    with socket.create_server(("127.0.0.2", moved)):
        n.reload("nothing was changed")
    assert d.login(port) == "full" and d.shown() == read(old.crt)
    status, text = api_request(api, "GET", "/status", READ)
    assert status == 200 and "the last reload was refused" in text and "next restart" not in text
    assert "added" not in api_request(api, "GET", "/tenants", READ)[1]
    client_on_socket(socket.create_connection(("127.0.0.1", moved), 60)).connect()
    with socket.socket() as s:
        assert s.connect_ex(("127.0.0.1", added)) != 0

    for _ in range(2):
        n.reload()
        assert "sys_interval_seconds changes with the next restart" in api_request(api, "GET", "/status", "x" * 32)[1]
    d = Device()
    assert d.login(port) == "full" and d.shown() == read(new.crt)
    client_on_socket(socket.create_connection(("127.0.0.2", moved), 60)).connect()
    assert "run systemctl restart bilrostd there" in api_request(api, "GET", "/status", "x" * 32)[1]
    n.edit('"1m"', '10; clusterConfig: { seedEndpoints = "127.0.0.1:%d"; }' % free_port())  # new seeds need no restart
    n.reload()
    assert "next restart" not in api_request(api, "GET", "/status", "x" * 32)[1]


def test_keep_alive_waits_for_a_slow_upload(w):
    """Also within one TLS record. The client is disconnected when its bytes stop."""
    n = w.node()
    tls_port = n.add_listener("tls", files_of(Certificate(w, n, "own")))
    n.start().wait_ready()
    connect, publish = b"\x10\x0c\0\4MQTT\4\2\0\1\0\0", b"\x32\x23\0\1t\0\1" + bytes(30)
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = Device().context.wrap_bio(incoming, outgoing)

    def call(function, *argv):
        while True:
            try:
                return function(*argv)
            except ssl.SSLWantReadError:
                secure.sendall(outgoing.read())
                incoming.write(secure.recv(65536)) or incoming.write_eof()
    plain, secure = (socket.create_connection(("127.0.0.1", port), 60) for port in (n.port, tls_port))
    call(tls.do_handshake)
    tls.write(connect)
    assert call(tls.read, 4) == b"\x20\2\0\0"
    plain.sendall(connect)
    assert plain.recv(4) == b"\x20\2\0\0"
    tls.write(publish)
    record = outgoing.read()
    for i in range(len(publish) - 1):  # takes more than twice the limit of 1.5 s
        plain.sendall(publish[i:i + 1])
        secure.sendall(record[i:i + 1])
        time.sleep(0.1)
    plain.sendall(publish[i + 1:] + publish[:5])
    secure.sendall(record[i + 1:])
    assert plain.recv(4) == call(tls.read, 4) == b"\x40\2\0\1"
    assert plain.recv(1) == b""
