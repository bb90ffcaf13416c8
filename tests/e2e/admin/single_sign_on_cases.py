"""Operators come from an identity provider.  SPDX-License-Identifier: Apache-2.0"""
import http.client
import json
import os
import re
import subprocess
import time

from api import ADMIN, api_request, with_api
from clusters import ready_cluster
from connectors import command
from ctl import ctl
from deadlines import DEADLINE, scaled
from logs import wait_logged
from mqtt import Client
from paths import TOP
from proxies import remote
from routes import BODY, VALUE, endpoints
from waiting import assert_equal
from web_tokens import SECRET, jwks, jwt_login, jwt_node, signed_with_secret, token

SETTINGS = 'jwt_audience = "mqtt"; operator_audience = "console"; operator_roles_claim = "access.roles"; '
BY_TENANT = 'operator_tenant_claim = "organization"; '
CONSOLE = {"X-Bilrost-Console": "1"}


def sign_on_node(w, more=""):
    n = jwt_node(w, SETTINGS + more)
    n.edit("workers =", 'console_dir = "%s"; console_sign_out_url = "/bye"; workers =' % os.path.join(TOP, "console"))
    n.api = with_api(n, "metricsWithoutToken = false;")
    return n.start()


def operator(*roles, **claims):
    return token(**{"sub": "olga", "aud": "console", "access": {"roles": ["other", *roles]}, **claims})


def identity(n, bearer, **headers):
    return json.loads(api_request(n.api, "GET", "/console/session", bearer, **CONSOLE, **headers)[1])


def sign_in(n, body, **headers):
    """Returns the cookie."""
    c = http.client.HTTPConnection("127.0.0.1", n.api, timeout=DEADLINE)
    c.request("POST", "/console/session", json.dumps(body), {**CONSOLE, **headers})
    answer = c.getresponse()
    assert answer.status == 200, answer.read()
    c.close()
    return answer.headers["Set-Cookie"].split(";")[0]


def test_claim_gives_the_role_of_an_operator(w):
    n = sign_on_node(w)

    def statuses(bearer):
        return [api_request(n.api, method, path, bearer)[0] for method, path in
                (("GET", "/status"), ("DELETE", "/drops/alarms"), ("PUT", "/role?role_id=new"))]

    assert_equal(statuses(operator("read")), [200, 403, 403])
    assert_equal(statuses(operator("read", "cluster-operate")), [200, 200, 403])
    assert_equal(statuses(operator("admin", "read", sub='olga "at"\nhome')), [200, 200, 200])
    wait_logged(n, r'by sso:"olga \"at\"\x0ahome" at 127.0.0.1: 200')
    assert_equal(remote(w, "http://127.0.0.1:%d" % n.api, "role", "remove", "new", token=operator("admin"))[0], 0)

    for why, bearer in (("none of the roles", operator()),
                        ("another audience", operator("admin", aud="mqtt")),
                        ("also has the audience of MQTT clients", operator("admin", aud=["console", "mqtt"])),
                        ("has expired", operator("admin", exp=time.time() - 60)),
                        ("must expire", signed_with_secret({"sub": "olga", "aud": "console", "access": {"roles": "admin"}})),
                        ("signature of the token is wrong", token(b"another secret of at least 32 bytes", aud="console"))):
        status, text = api_request(n.api, "GET", "/status", bearer)
        assert status == 401 and why in text, (why, status, text)
    assert jwt_login(n.port, operator("admin"))[1] == 0x86


def test_operators_can_have_another_provider(w):
    secret = b"the secret of the provider for people"
    n = jwt_node(w, SETTINGS + 'jwt_issuer = "devices"; operator_keys = ["@DIR@/people"]; operator_user_claim = "mail";'
                               'operator_required_claims = ["amr=otp"];')
    n.file("people", jwks(secret))
    n.api = with_api(n)
    n.start()

    good = {"mail": "olga@example.org", "amr": ["pwd", "otp"], "iss": "people"}
    assert_equal(api_request(n.api, "DELETE", "/drops/alarms", operator("admin", secret=secret, **good))[0], 200)
    wait_logged(n, "by sso:olga@example.org at")
    assert_equal(api_request(n.api, "GET", "/status", operator("admin", **good))[0], 401)
    assert "amr=otp" in api_request(n.api, "GET", "/status", operator("admin", secret=secret, **{**good, "amr": ["pwd"]}))[1]
    assert jwt_login(n.port, token(secret, aud="mqtt", iss="devices"))[1] == 0x86


def test_unsafe_settings_for_operators_are_refused(w):
    for settings, why in ((SETTINGS.replace('"console"', '"mqtt"'), "must differ from auth.jwt_audience"),
                          (SETTINGS.replace('jwt_audience = "mqtt";', ""), "needs auth.jwt_audience"),
                          ('jwt_audience = "mqtt"; operator_audience = "console";', "needs auth.operator_roles_claim"),
                          (SETTINGS + 'operator_required_claims = ["typ="];', "NAME or NAME=VALUE")):
        said = subprocess.run([w.args.broker, "--test-config", "-c", jwt_node(w, settings).conf], capture_output=True, text=True, check=False)
        assert said.returncode == 78 and why in said.stdout + said.stderr, (why, said)


def test_operator_of_a_tenant_reaches_nothing_else(w):
    n = sign_on_node(w, BY_TENANT)
    command(w, n, "tenant", "add", "acme")
    command(w, n, "tenant", "set", "acme", "loginName=Acme, Inc.")
    of_acme, allowed = operator("admin", organization=["Acme, Inc."]), set()

    for method, path, _, _, params in endpoints():
        route, required = "%s %s" % (method, path), {name: VALUE[name] for name, is_required in params.items() if is_required}
        for tenant in "default", "acme":
            headers = {**required, "tenant_id": tenant, **({"seconds": 1} if path in ("/trace", "/messages") else {})}
            if api_request(n.api, method, path, of_acme, BODY.get(route), **headers)[0] != 403:
                allowed.add((tenant, route))
                assert "tenant_id" in params or path in ("/healthz", "/readyz", "/openapi.json", "/bans"), route

    assert_equal({route for tenant, route in allowed if tenant == "default"}, {"GET /healthz", "GET /readyz", "GET /openapi.json", "GET /bans"})
    assert {("acme", route) for route in ("POST /pub", "GET /sessions", "DELETE /kill", "GET /queue/named", "PUT /ban", "GET /tenant")} <= allowed
    assert not {("acme", route) for route in ("PUT /user", "DELETE /user", "PUT /connector", "PUT /queue/named", "PUT /session/inbox", "PUT /tenant", "DELETE /tenant")} & allowed
    assert_equal(api_request(n.api, "GET", "/drops", of_acme)[0], 403)  # without a tenant, it shows all
    assert_equal(api_request(n.api, "PUT", "/ban", of_acme, tenant_id="acme", kind="user", name="ann")[0], 403)
    assert_equal(api_request(n.api, "PUT", "/ban", of_acme, tenant_id="acme", kind="client", name="a", why="x" * 512)[0], 400)
    for words in ("session", "list"), ("explain", "pump", "a/b"):
        assert_equal(remote(w, "http://127.0.0.1:%d" % n.api, "--tenant", "acme", *words, token=of_acme)[::2], (0, ""))
    assert_equal(api_request(n.api, "POST", "/pub", operator("read", organization="acme"), b"x", tenant_id="acme", topic="a", qos=0, client_type="t")[0], 403)

    for words in ("client", "a"), ("--tenant", "acme", "client", "b"), ("--tenant", "acme", "client", "c"), ("user", "u"), ("address", "192.0.2.1"):
        assert ctl(w, n, "ban", *words)[0] == 0
    pages = [json.loads(api_request(n.api, "GET", "/bans?limit=1", of_acme)[1])]
    while "after" in pages[-1]:
        pages.append(json.loads(api_request(n.api, "GET", "/bans?limit=1", of_acme, header_encoding="percent", after=pages[-1]["after"].replace("\n", "%0A"))[1]))
    assert_equal([ban["name"] for page in pages for ban in page["bans"]], ["b", "c"])


def test_missing_tenant_makes_no_operator_of_the_cluster(w):
    n = sign_on_node(w, BY_TENANT)
    assert "names no tenant" in api_request(n.api, "GET", "/status", operator("admin"))[1]
    assert "does not exist" in api_request(n.api, "GET", "/status", operator("admin", organization="gone"))[1]
    assert_equal(identity(n, operator("admin", organization="default"))["tenant"], "default")

    of_cluster = identity(n, operator("cluster-read", "admin", organization="default"))
    assert of_cluster["role"] == "read" and "tenant" not in of_cluster, of_cluster
    assert_equal(identity(n, operator("cluster-read", organization=["a", "b"]))["role"], "read")
    assert_equal(identity(n, operator("acme:admin", "default:read", organization="default"))["role"], "read")
    assert "none of the roles" in identity(n, operator("acme:admin", organization="default"))["refused"]
    assert "several tenants" in identity(n, operator("admin", organization=["a", "b"]))["refused"]


def open_trace(n, bearer, tenant):
    c = http.client.HTTPConnection("127.0.0.1", n.api, timeout=DEADLINE)
    c.request("GET", "/trace?address=127.0.0.0/8&tenant_id=" + tenant, headers={"Authorization": "Bearer " + bearer})
    return c.getresponse()


def read_until(trace, text):
    lines = ""
    while text not in lines:
        lines += trace.readline().decode()
    return lines


def test_operator_of_a_tenant_sees_no_logins_of_others(w):
    n = sign_on_node(w, BY_TENANT + 'jwt_tenant_claim = "organization"; jwt_roles_claim = "roles";')
    command(w, n, "tenant", "add", "acme")
    command(w, n, "role", "set", "device", "write up")
    of_default, of_acme, of_cluster = operator("read", organization="default"), operator("read", organization="acme"), operator("cluster-read")

    traces = [open_trace(n, of_default, "default") for _ in range(5)]
    assert_equal([trace.status for trace in traces], [200] * 4 + [429])
    complete = open_trace(n, of_cluster, "default")
    traces[0].readline(), complete.readline()  # an empty line: they have begun

    for user, claims, reason in (("admitted", {"organization": "acme", "roles": "device"}, 0),
                                 ("roleless", {"organization": "acme"}, 0x87),
                                 ("expired", {"organization": "acme", "exp": 1}, 0x86),
                                 ("own", {"organization": "default", "roles": "device"}, 0)):
        c = Client(n.port, 5)
        c.connect(user, ok=False, user=user, password=token(sub=user, aud="mqtt", **claims))
        assert_equal(c.connect_result(), reason)

    assert "admitted" in read_until(complete, '"own"')
    assert not re.search("admitted|roleless|expired", read_until(traces[0], '"own"'))

    def failed(bearer, tenant):
        answer = json.loads(api_request(n.api, "GET", "/failures", bearer, tenant_id=tenant)[1])
        return {failure.get("clientId") for failure in answer["failures"]} & {"roleless", "expired"}

    assert_equal([failed(of_acme, "acme"), failed(of_default, "default"), failed(of_cluster, "default")], [{"roleless"}, set(), {"expired"}])


def test_nodes_with_other_settings_for_tokens_raise_an_alarm(w):
    nodes = ready_cluster(w, 2)

    def alarms_with(*settings):
        for n, more in zip(nodes, settings):
            with open(n.conf) as f:
                others = [line for line in f if not line.startswith("auth:")]
            with open(n.conf, "w") as f:
                f.write('%s\nauth: { jwt_keys = ["%s"]; %s };\n' % ("".join(others), n.file("keys", jwks(SECRET)), SETTINGS + more))
            n.reload()
        return ctl(w, nodes[0], "status")[1]

    assert "has other settings for tokens" in alarms_with(BY_TENANT, "")
    assert "has other settings for tokens" not in alarms_with(BY_TENANT, BY_TENANT)


def test_roles_for_all_tenants_give_a_warning(w):
    for more, is_warned in ("", True), (BY_TENANT, False):
        n = jwt_node(w, SETTINGS + 'jwt_tenant_claim = "organization"; ' + more)
        said = subprocess.run([w.args.broker, "--test-config", "-c", n.conf], capture_output=True, text=True, check=True)
        assert_equal("set auth.operator_tenant_claim" in said.stdout + said.stderr, is_warned)


def test_other_sites_cannot_use_the_token_that_a_proxy_adds(w):
    n = sign_on_node(w)
    own = "http://127.0.0.1:%d" % n.api
    for want, headers in ((401, {"Origin": "https://other.example.org"}),
                          (401, {"Origin": "null"}),
                          (401, {"Origin": own}),
                          (401, {"Sec-Fetch-Site": "same-site"}),
                          (401, {"Origin": "https://other.example.org", "Sec-Fetch-Site": "cross-site", **CONSOLE}),
                          (200, {"Origin": own, **CONSOLE}),
                          (200, {"Origin": "https://proxy.example.org", "Sec-Fetch-Site": "same-origin", **CONSOLE})):
        assert api_request(n.api, "DELETE", "/drops/alarms", operator("admin"), **headers)[0] == want, headers


def test_console_behind_a_proxy_with_a_login(w):
    n = sign_on_node(w)
    assert ctl(w, n, "user", "add", "local", stdin="secret\n")[0] == ctl(w, n, "user", "operator", "local", "read")[0] == 0
    assert {"name": "olga", "role": "admin", "singleSignOn": True, "signOutUrl": "/bye"}.items() <= identity(n, operator("admin")).items()
    assert "none of the roles" in identity(n, operator())["refused"] and "role" not in identity(n, operator())

    for added in ({"Authorization": "Basic YW5uOnB3"}, {"Authorization": "Bearer " + operator()}, {"Authorization": "Bearer opaque"},
                  {"OIDC_CLAIM_sub": "1", "Company_Login": "ann", "Username": "ann"}):
        headers = {"Cookie": sign_in(n, {"user": "local", "password": "secret"}, **added), **added}
        assert_equal(identity(n, None, **headers)["name"], "local")
        assert_equal(api_request(n.api, "GET", "/status", **CONSOLE, **headers)[0], 200)
        assert_equal(api_request(n.api, "GET", "/sessions?tenant_id=default", **{"Bilrost-Parameters": 1}, **CONSOLE, **headers)[0], 200)
        assert_equal(api_request(n.api, "GET", "/status", **headers)[0], 401)

    assert_equal(api_request(n.api, "GET", "/sessions", ADMIN, tenant_id="default", OIDC_CLAIM_sub="1")[0], 200)
    assert_equal(api_request(n.api, "DELETE", "/kill", ADMIN, tenant_id="default", client_type="t", cleint_id="a", **CONSOLE)[0], 400)


def test_session_and_stream_end_with_the_token(w):
    n = sign_on_node(w)
    short = operator("read", exp=time.time() - 30 + scaled(3))
    cookie = sign_in(n, {"token": short})
    assert_equal(identity(n, None, Cookie=cookie)["name"], "olga")

    # The case would time out if the stream lasted as long as it asks for.
    assert_equal(api_request(n.api, "GET", "/messages", short, tenant_id="default", topic_filter="#", seconds=600)[0], 200)
    assert_equal(identity(n, None, Cookie=cookie), {})


def test_sign_ins_displace_only_own_sessions(w):
    """Neither one person nor all persons of a tenant can sign somebody else out."""
    n = sign_on_node(w, BY_TENANT)

    def session(role, name):
        return sign_in(n, {"token": operator(role, sub=name, organization="default")})

    def is_signed_in(cookie):
        return "role" in identity(n, None, Cookie=cookie)
    admin, colleague = session("cluster-admin", "olga"), session("read", "ann")
    for role in ("read", "cluster-read"):
        own = [session(role, "eve") for _ in range(260)]
        assert is_signed_in(admin) and is_signed_in(colleague)
        assert is_signed_in(own[-1]) and not is_signed_in(own[0])
    for i in range(260):
        session("read", "eve%d" % i)
    assert is_signed_in(admin)
