"""Logins and topic access that an HTTP service decides.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil
import subprocess
import time
from unittest import mock

from api import READ, api_request, with_api
from case_runner import MissingTool, slow
from clusters import wait_three_voters
from logs import wait_logged
from mqtt import CLOSED, DISCONNECT, Client
from ports import free_port
from service import Service, auth_count, raw, service_login
from waiting import assert_equal, retry
from web_tokens import jwks, token

ODD = ("a/b+c#d\"e'\\", "Jörg Müller", "名前", "Ω%41%2F%", "a&b=c d;e", "${password}", "x" * 65535)


def node(w, service, more=""):
    return w.node(auth="http", config='auth : { http_login = "%s"; http_cache_seconds = 0; %s };\n' % (service.url("/login"), more))


def test_http_service_decides_logins(w):
    """In the format of EMQX: allow, deny, ignore; with access rules, an expiry, and superuser rights."""
    answer = {}

    def decide(_, fields):
        return answer.get(fields["username"], {"result": "deny"})

    with Service(decide) as s:
        n = node(w, s, 'password_file = "@DIR@/passwords"; }; tenants : { acme : { };')
        n.edit('auth = "http"', 'auth = ["http", "password", "anonymous"]')
        w.tool(os.path.join(os.path.dirname(w.args.broker), "bilrostctl"), "passwd", n.file("passwords", ""), "ben", stdin="secret\n")
        n.start()
        answer.update(ann={"result": "allow"}, ben={"result": "ignore"}, eve={"result": "ignore"}, old=401, new=204)
        service_login(n.port)
        assert s.asked == [("/login", {"username": "ann", "password": "secret", "clientid": "x", "peerhost": "127.0.0.1"})]
        service_login(n.port, "new")
        service_login(n.port, "ben")
        service_login(n.port, "ben", "wrong", 0x86)
        service_login(n.port, "eve", want=0x86)
        service_login(n.port, "old", want=0x86)
        service_login(n.port, "nobody", want=0x86)
        wait_logged(n, "the authentication service refuses the client (status 401)")
        before = len(s.asked)
        Client(n.port, 5).connect("nameless")
        assert len(s.asked) == before

        answer["ann"] = {"result": "allow", "acl": [{"permission": "deny", "action": "publish", "topic": "up/x/secret"},
                                                    {"permission": "allow", "action": "all", "topic": "up/${clientid}/#"},
                                                    {"permission": "allow", "action": "subscribe", "topic": "eq news/#"},
                                                    {"permission": "deny", "action": "all", "topic": "#"}]}
        c = service_login(n.port)
        assert c.subscribe(("up/x/secret", 1), ("news/#", 1), ("up/y/1", 1)) == [1, 1, 0x87]
        assert [c.publish(t, "", 1) for t in ("up/x/secret", "news/1", "up/x/1")] == [0x87, 0x87, 0x10]
        answer["ann"] = {"result": "allow", "is_superuser": True, "acl": []}
        c = service_login(n.port)
        assert c.subscribe(("#", 1), ("$SYS/#", 0), ("$aws/in", 1)) == [1, 0, 1] and c.publish("$aws/out", "", 1) == 0x10
        answer["ann"] = {"result": "allow", "tenant": "acme"}
        service_login(n.port)
        wait_logged(n, "CLIENT_CONNECTED: client connected tenant=acme")
        answer["ann"] = {"result": "allow", "tenant": "unknown"}
        service_login(n.port, want=0x87)
        answer["ann"] = {"result": "allow", "expire_at": int(time.time()) + 6}
        assert service_login(n.port).expect(DISCONNECT).reason == 0x87
        service_login(n.port, want=0x86)


@slow("takes about 10 s")
def test_login_service_formats_of_other_brokers(w):
    """Each format, with the requests of its broker and typical answers."""
    odd = ("ann", "a/b")
    for kind, url, allow, deny, sent in (
            ("mosquitto", "/login", (200, "whatever"), 401, {"username": "ann", "password": "a/b", "clientid": "x"}),
            ("mosquitto-json", "/login", {"ok": True, "error": ""}, {"ok": False, "error": "no"}, {"username": "ann", "password": "a/b", "clientid": "x"}),
            ("mosquitto-text", "/login username=${username}&password=${password}", "ok", "who are you?", {"username": "ann", "password": "a/b"}),
            ("rabbitmq", "/login", "allow management policymaker", "deny", {"username": "ann", "password": "a/b", "vhost": "/", "client_id": "x"}),
            ("rabbitmq", "/login?username=${username}&password=${password}", "allow", "deny", {"username": "ann", "password": "a/b"}),
            ("emqx", '/login {\\"u\\": \\"${username}\\", \\"p\\": [\\"${password}\\"]}', {"result": "allow"}, {"result": "deny"}, {"u": "ann", "p": ["a/b"]})):
        now = [allow]
        with Service(lambda *_, now=now: now[0]) as s:
            n = w.node(auth="http", config='auth : { http_format = "%s"; http_login = "%s"; };\n' % (kind, s.url(url)))
            n.edit("workers = %d" % w.args.workers, "workers = 1")  # each event loop has a cache
            n.start()
            service_login(n.port, *odd)
            service_login(n.port, *odd)  # from the cache
            assert s.asked == [("/login", sent)], (kind, s.asked)
            now[0] = deny
            service_login(n.port, "ben", want=0x86)
            now[0] = allow
            service_login(n.port, "ben")
            n.terminate()


def test_login_service_gets_exact_names(w):
    """In JSON, in a form and in a URL."""
    with Service(lambda *_: {"result": "allow"}) as s:
        for place, cut in (("", 65535), (" u=${username}&username=${username}", 65535), ("?username=${username}", 20000)):
            n = w.node(auth="http", config='auth : { http_login = "%s"; };\n' % s.url("/login" + place)).start()
            for name in ODD:
                del s.asked[:]
                service_login(n.port, name[:cut], name[:cut])
                assert s.asked[0][1]["username"] == name[:cut], (place, name[:80], str(s.asked)[:200])
            n.terminate()


@slow("waits for the timeouts of the service")
def test_failed_login_service_refuses_clients(w):
    """Each kind of failure is counted and logged, does not affect other clients, and can end."""
    now = [{"result": "allow"}]
    head = "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n"
    with Service(lambda *_: now[0], free_port()) as s:
        timeouts = {"timeout": "http_timeout_ms = 1000;", "answer": "http_timeout_ms = 15000;"}  # a late answer must not time out
        current = timeouts["answer"]
        n = node(w, s, current)
        n.edit('auth = "http"', 'auth = ["http", "anonymous"]')
        n.api = with_api(n)
        n.start()
        other = Client(n.port, 5)
        other.connect("other")
        service_login(n.port)
        for want, bad in (("timeout", raw("", 5)), ("timeout", raw(head % 19 + '{"result"', 5)), ("answer", raw(head % 19 + '{"result"')),
                          ("answer", raw("")), ("answer", raw("allow\r\n")), ("answer", 302), ("answer", 500), ("answer", '{"result": "allow"'),
                          ("answer", '{"result": "allow"}' + " " * 2**20), ("answer", "allow"), ("answer", []), ("answer", {"result": True}),
                          ("answer", {"ok": True}), ("answer", 404), ("answer", 429), ("answer", {"result": "allow", "acl": "all"}),
                          ("answer", {"result": "allow", "acl": [{"permission": "allow", "action": "all", "topic": "#", "qos": [3]}]}),
                          ("answer", {"result": "allow", "expire_at": "tomorrow"})):
            if current != timeouts[want]:
                n.edit(current, timeouts[want])
                n.reload()
                current = timeouts[want]
            before = auth_count(n, want)
            now[0] = bad
            c = Client(n.port, 5)
            c.connect("x", ok=False, user="ann", password="secret")
            assert other.publish("a", "1", 1) in (0, 0x10)  # meanwhile
            assert c.connect_result() == CLOSED, str(bad)[:80]
            assert auth_count(n, want) == before + 1, (want, str(bad)[:80])
        wait_logged(n, "the authentication service gave no valid answer")
        wait_logged(n, "no valid answer (status 429)")
        assert "elsewhere" not in str(s.asked)
        now[0] = {"result": "allow"}
        service_login(n.port)
        wait_logged(n, "the authentication service answers again")
        s.stop()
        retry(lambda: service_login(n.port, want=CLOSED))
        assert auth_count(n, "unreachable") > 0
        s.start(s.port)
        service_login(n.port)


def certificate(w, n, name, host):
    """The paths of a new certificate and its key."""
    if not shutil.which("openssl"):
        raise MissingTool("openssl")
    files = [os.path.join(n.dir, name + end) for end in (".pem", ".key")]
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", files[1], "-out", files[0],
                    "-subj", "/CN=" + host, "-addext", "subjectAltName=DNS:" + host], check=True, capture_output=True)
    return files


def test_login_service_certificate_is_verified(w):
    n = w.node(auth="http")
    good, wrong = certificate(w, n, "good", "localhost"), certificate(w, n, "wrong", "example.org")
    with Service(lambda *_: {"result": "allow"}, free_port(), certificate=good) as s:
        n.edit("listeners", 'auth : { http_login = "%s"; http_ca_file = "@DIR@/good.pem"; };\nlisteners'.replace("@DIR@", n.dir) % s.url("/login"))
        n.api = with_api(n)
        n.start()
        service_login(n.port)
        s.stop()
        s.certificate = wrong
        s.start(s.port)
        service_login(n.port, "ben", want=CLOSED)
        assert auth_count(n, "tls") == 1 and "no trusted certificate" in n.tail(3000)


def test_reload_replaces_the_cas_of_the_login_service(w):
    """Also for open connections and cached answers. The CAs of the system are read once for each reload."""
    for is_system in (False, True):
        n = w.node(auth="http")
        old, new = certificate(w, n, "old", "localhost"), certificate(w, n, "new", "localhost")
        ca = shutil.copy(old[0], os.path.join(n.dir, "ca.pem"))
        with Service(lambda *_: {"result": "allow"}, free_port(), certificate=old) as s:
            n.edit("listeners", 'auth : { http_login = "%s"; http_ca_file = "%s"; };\nlisteners' % (s.url("/login"), "" if is_system else ca))
            with mock.patch.dict(os.environ, {"SSL_CERT_FILE": ca} if is_system else {}):
                n.start()
            service_login(n.port)
            shutil.copy(new[0], ca)
            if is_system:
                s.stop()
                s.start(s.port)
                service_login(n.port, "ben")
            n.reload()
            service_login(n.port, want=CLOSED)
            s.stop()
            s.certificate = new
            s.start(s.port)
            service_login(n.port)
            n.terminate()


def test_broker_authenticates_to_the_login_service(w):
    """With a header, which a reload changes, and with a client certificate."""
    n = w.node(auth="http")
    server, client = certificate(w, n, "server", "localhost"), certificate(w, n, "client", "broker")
    n.file("headers", "Authorization: Bearer one\r\n\nX-Site: a: b\n")
    with Service(lambda *_: {"result": "allow"}, certificate=server, client_ca=client[0]) as s:
        keys = 'http_login = "%s"; http_ca_file = "%s"; http_cache_seconds = 0; http_header_file = "%s/headers"; ' % (s.url("/login"), server[0], n.dir)
        n.edit("listeners", "auth : { %s};\nlisteners" % keys)
        n.start()
        service_login(n.port, want=CLOSED)
        n.edit(keys, keys + 'http_cert_file = "%s"; http_key_file = "%s"; ' % tuple(client))
        n.reload()
        retry(lambda: service_login(n.port))
        assert (s.headers["Authorization"], s.headers["X-Site"], s.headers["Content-Type"]) == ("Bearer one", "a: b", "application/json")
        n.file("headers", "Authorization: Bearer two\n")
        n.reload()
        retry(lambda: [service_login(n.port), assert_equal(s.headers["Authorization"], "Bearer two")])
        for bad in ("Authorization Bearer three", "Content-Length: 3", "A B: c", "Name:"):
            n.file("headers", bad)
            output = n.reload("nothing was changed")
            assert "headers: line 1" in output and "three" not in output, output
            service_login(n.port)
            assert s.headers["Authorization"] == "Bearer two"


def test_login_service_during_a_node_failure(w):
    with Service(lambda _, f: {"result": "allow" if f["password"] == "secret" else "deny", "acl": ["readwrite %u/#"]}) as s:
        nodes = w.cluster(3, auth="http", prepare=lambda n: n.edit("listeners", 'auth : { http_login = "%s"; };\nlisteners' % s.url("/login")))
        for i, n in enumerate(nodes):
            retry(lambda n=n, i=i: service_login(n.port, cid="c%d" % i))
        wait_three_voters(nodes)
        nodes[2].kill()
        clients = [retry(lambda n=n, i=i: service_login(n.port, cid="d%d" % i)) for i, n in enumerate(nodes[:2])]
        service_login(nodes[0].port, password="wrong", want=0x86)
        retry(lambda: assert_equal(clients[0].subscribe(("ann/#", 1), ("ben/#", 1)), [1, 0x87]))
        retry(lambda: assert_equal(clients[1].publish("ann/1", "hello", 1), 0))
        assert clients[0].message() == ("ann/1", "hello")
        nodes[2].start()
        retry(lambda: service_login(nodes[2].port))


@slow("takes about 50 s")
def test_keys_from_a_url_are_refreshed(w):
    """Keys are rotated. The service is down, returns invalid data, and recovers. A reload keeps the current keys."""
    old, new = b"a secret of at least 32 bytes, old", b"a secret of at least 32 bytes, new"
    now = [jwks(old)]

    def reason(secret, text=None):
        c = Client(n.port, 5)
        c.connect("x", ok=False, password=text or token(secret))
        return c.connect_result()

    def renewed(secret, want=0):
        got = reason(secret)
        assert got == want, hex(got)

    with Service(lambda *_: now[0], free_port()) as s:
        s.stop()
        n = w.node(auth="jwt", config='auth : { jwt_keys = ["%s"]; };\n' % s.url("/jwks"))
        n.api = with_api(n)
        n.start()
        assert reason(old) == CLOSED  # undecided: the client may retry
        wait_logged(n, "its tokens are refused")
        assert "/jwks: " in status(n)
        s.start(s.port)
        retry(lambda: renewed(old))
        assert reason(new) == CLOSED and "/jwks: " not in status(n)
        now[0] = jwks(old, new)
        retry(lambda: renewed(new))  # an unknown key: requested before the interval has ended
        assert reason(old) == 0
        now[0] = '{"keys": []}'
        retry(lambda: [reason(b"an unknown secret of at least 32 bytes"), assert_equal("/jwks: has no key that verifies tokens" in status(n), True)])
        assert "/jwks: http" not in status(n) and "the old keys stay in use" in status(n)
        assert reason(old) == reason(new) == 0
        s.stop()
        n.reload()
        assert retry(lambda: assert_equal(reason(new), 0)) is None
        assert "bilrost_auth_keys_age_seconds{url=" in api_request(n.api, "GET", "/metrics")[1]
        s.start(s.port)
        now[0] = jwks(new)
        stale = token(old)
        retry(lambda: assert_equal(reason(old, stale), 0x86), 90)  # after one request removed the key, and one more missed it
        assert reason(new) == 0


def status(n):
    return api_request(n.api, "GET", "/status", READ)[1]
