"""The recipe for Keycloak in LOGINS, with the real server, Apache and a browser.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import json
import os
import signal
import ssl

from api import api_request
from keycloak import Recipe
from service import Service
from waiting import assert_equal, until
from web_tokens import jwt_login
from world import Cluster

ONLY_WHEN_NAMED = True  # tests/console/get-keycloak must run first
PUMP = {"grant_type": "client_credentials", "client_id": "pump", "client_secret": "PUMP_SECRET"}


def login(cluster, password, node=1, client_id="x"):
    host, port = cluster.value(node, "mqtt").split(":")
    assert host == "127.0.0.1"
    return jwt_login(int(port), password, client_id=client_id)


def app_tokens(recipe, user, scope="openid"):
    return recipe.tokens(grant_type="password", client_id="app", username=user, password="PASSWORD", scope=scope)


def add_person(recipe, name):
    recipe.admin("POST", "/users", {"username": name, "enabled": True, "email": name + "@example.org", "firstName": name, "lastName": "Example",
                                    "credentials": [{"type": "password", "value": "PASSWORD"}]})
    return recipe.admin("GET", "/users?exact=true&username=" + name)[0]["id"]


def sign_in_at_keycloak(w, recipe, user):
    w.close_page()
    w.driver.get(recipe.proxy)
    w.type("#username", user)
    if not w.all("#password"):  # with organizations, the password has its own page
        w.click("#kc-login")
    w.type("#password", "PASSWORD")
    w.click("#kc-login")


def check_devices(recipe, cluster):
    token = json.loads(recipe.shell(recipe.steps[4][0], cluster.dir + "/n1/api.sock").splitlines()[-1])["access_token"]
    for node in 1, 2, 3:
        until(lambda: login(cluster, token, node)[1] == 0)  # the role is on its way
        c, _ = login(cluster, token, node)
        assert_equal([c.publish(topic, "x", 1) for topic in ("up/service-account-pump/1", "commands/1")], [0x10, 0x87])
    assert cluster.api("GET", "/status")[1]["alarms"] == []

    recipe.admin("POST", "/clients", {"clientId": "app", "publicClient": True, "directAccessGrantsEnabled": True})
    add_person(recipe, "ann")
    recipe.set_role("POST", "ann", "mqtt", "device")
    tokens = app_tokens(recipe, "ann")
    assert_equal([login(cluster, tokens[kind])[1] for kind in ("access_token", "id_token")], [0, 0x86])

    recipe.set_role("DELETE", "ann", "mqtt", "device")
    assert_equal(login(cluster, app_tokens(recipe, "ann")["access_token"])[1], 0x86)
    return token


def check_operator(w, recipe, cluster):
    sign_in_at_keycloak(w, recipe, "olga")
    w.wait_text("olga", ".who")
    w.wait_text("Overview")
    w.open("#/tenants")
    w.click("button", "Add a tenant…")
    w.type("dialog input[name=tenant]", "lab")
    w.click("dialog button.primary")
    until(lambda: "by sso:olga at 127.0.0.1 for 127.0.0.1: 200" in cluster.log())

    form = '<form method="post" action="%s/retain?tenant_id=default&topic=forged&qos=1&client_type=x"><button name="a">Go</button></form>'

    def send_page(handler):
        handler.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n" + (form % recipe.proxy).encode())
    with Service(lambda *_: send_page, certificate=(recipe.dir + "/admin.pem", recipe.dir + "/admin.pem.key")) as other_site:
        w.driver.get(other_site.url())  # on the same host, so that each cookie goes along
        w.click("button")
        w.wait_text("only the console can use", "body")
    assert cluster.api("GET", "/retain", {"tenant_id": "default"})[1]["messages"] == []

    w.driver.get(recipe.proxy)
    w.click("button", "Sign out")
    w.wait("#username")

    sign_in_at_keycloak(w, recipe, "ann")
    w.wait_text("The single sign-on gives no access: the token has none of the roles", "body")
    w.click("a", "Sign in as somebody else")
    w.wait("#username")


def check_foreign_tokens(recipe, device_token):
    def through_proxy(token):
        context = ssl.create_default_context(cafile=recipe.authority[0])
        return api_request(recipe.proxy_port, "GET", "/status", token, scheme="https", context=context)

    assert_equal(through_proxy(device_token), (401, "the token is for another audience"))
    assert_equal(through_proxy(app_tokens(recipe, "olga")["access_token"]), (401, "the token lacks the required claim azp=bilrost-console"))


def check_tenants(w, recipe, cluster):
    recipe.sign_in_as_admin()
    recipe.shell(recipe.steps[6][1], cluster.dir + "/n1/api.sock")
    with open(cluster.dir + "/n1/bilrostd.conf") as f:
        settings = f.read()
    settings = settings.replace('jwt_required_claims = ["typ=Bearer"];', recipe.steps[6][0].partition("{")[2].rpartition("}")[0])
    with open(cluster.dir + "/n1/bilrostd.conf", "w") as f:
        f.write(settings)
    with open(cluster.dir + "/n1/pid") as f:
        os.kill(int(f.read()), signal.SIGHUP)
    until(lambda: "node.reloaded" in cluster.log())
    recipe.stop("apache")
    recipe.start_apache(cluster.value(1, "api"), "openid organization")

    acme = recipe.admin("GET", "/organizations")[0]["id"]
    recipe.admin("POST", "/organizations/%s/members" % acme, add_person(recipe, "tina"))
    recipe.set_role("POST", "tina", "mqtt", "device")
    recipe.set_role("POST", "tina", "bilrost-console", "acme:admin")
    assert_equal(login(cluster, app_tokens(recipe, "tina")["access_token"])[1], 0x86)
    device, reason = login(cluster, app_tokens(recipe, "tina", "organization")["access_token"], client_id="of-acme")
    assert reason == 0

    sign_in_at_keycloak(w, recipe, "tina")
    w.wait_text("of-acme")
    assert_equal(w.text("nav").split(), ["Clients", "Topics", "Queues"])
    w.driver.get_log("browser")
    for route, text in ("#/clients/of-acme", "tina"), ("#/topics", "0 messages"), ("#/queues", "There is no named queue."):
        w.open(route)
        w.wait_text(text)
    assert_equal([m["message"] for m in w.driver.get_log("browser") if "403" in m["message"]], [])
    device.disconnect()

    sign_in_at_keycloak(w, recipe, "olga")
    w.wait_text("Overview")


def check_outage(w, recipe, cluster):
    token = recipe.tokens(**PUMP)["access_token"]
    w.close_page()
    recipe.stop("keycloak")
    cluster.run("stop", "2")
    cluster.run("start", "2")
    cluster.wait_healthy()
    assert_equal(login(cluster, token, 2)[1], 0)

    w.sign_in("ann", url="http://%s/console/" % cluster.value(2, "api"))
    w.wait_text("the old keys stay in use")
    w.close_page()


def test_recipe_for_keycloak(w):
    w.expected += ["status of 401", "favicon"]
    w.driver.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})
    with contextlib.closing(Recipe()) as recipe:
        recipe.start_keycloak()
        recipe.shell(recipe.steps[1][0] + recipe.steps[2][0])

        # virtualcluster has the section of the API, and a file can have it only once.
        settings, api_section, sign_out = recipe.steps[3][0].partition("apiServerConfig: { metricsWithoutToken = false; healthWithoutToken = true; };")
        assert api_section
        with contextlib.closing(Cluster(conf=settings + sign_out, auth='"jwt"')) as cluster:
            cluster.env.update(apiServerConfig_metricsWithoutToken="false", apiServerConfig_healthWithoutToken="true")
            cluster.start()
            recipe.start_apache(cluster.value(1, "api"), "openid")

            device_token = check_devices(recipe, cluster)
            check_operator(w, recipe, cluster)
            check_foreign_tokens(recipe, device_token)
            check_tenants(w, recipe, cluster)
            check_outage(w, recipe, cluster)
