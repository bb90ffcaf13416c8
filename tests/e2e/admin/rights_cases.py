"""The least rights, secrets in URLs, and the audit log.  SPDX-License-Identifier: Apache-2.0"""
import json
import re

from api import ADMIN, OPERATE, READ, admin_request, api_get, api_request, with_api
from case_runner import slow
from clients import connected, publish_acked, subscribed
from connectors import command, connect_node, queue_node, wait_backlog, wait_state
from console_page import Page, console
from ctl import checked_output, ctl
from logs import log_of
from proxies import remote
from routes import endpoints
from targets import Postgres, Webhook

METRICS, SECRET = "metrics-token-0123456789", "Zq7secret"


def test_metrics_token_reads_only_metrics(w):
    n, port = console(w, extra="metricsWithoutToken = false;")
    n.file("tokens", "metrics:prometheus %s\nread:rita %s\n" % (METRICS, READ))
    n.reload()
    for method, path, *_ in endpoints():
        assert api_request(port, method, path, METRICS)[0] == (200 if path in ("/metrics", "/healthz", "/readyz") else 403), path
    assert api_request(port, "GET", "/metrics")[0] == 401 and "by metrics:prometheus at" in log_of(n)
    page = Page(port)
    assert page.sign_in(token=METRICS)[0] == 403 and page.sign_in(token=READ)[0] == 200
    assert page.send_request("DELETE", "/drain")[0] == 403 and re.search("DELETE /drain .* by read:rita at", log_of(n))
    n.file("tokens", "admin: ann %s\n" % ADMIN)
    n.reload("needs ROLE:NAME TOKEN")


def test_audit_log_says_who_changed_what_to_what(w):
    n, = w.cluster(1, prepare=lambda n: setattr(n, "api", with_api(n)))
    n.file("tokens", "admin:ann %s\n" % ADMIN)
    n.reload()
    assert admin_request(n, "PUT", "/user?user_id=bob&create=true", json.dumps({"newPassword": SECRET, "operator": "admin"}).encode())[0] == 200
    assert re.search('user_id=bob .*"operator":"admin".* by admin:ann at', log_of(n)) and '"password":"***"' in log_of(n)
    url, rules = "http://127.0.0.1:%d" % n.api, ["read ü/%d" % i for i in range(900)]
    for words, logged in ((("role", "set", "device", "readwrite payroll/#"), '["readwrite payroll/#"]'), (("user", "rules", "bob", "deny x"), '["deny x"]'),
                          (("user", "operator", "bob", "read"), "operator=read"),
                          (("connector", "add", "c", "http", "url=http://127.0.0.1:9/%s?k=%s" % (SECRET, SECRET), "filter=a"), '"http://127.0.0.1:9/***"'),
                          (("connector", "add", "b", "mqtt", "url=ws://127.0.0.1:7/" + SECRET, "url=mqtt://127.0.0.1:8", "rule=a"), "mqtt://127.0.0.1:8"),
                          (("balancer", "rules", "inbox.store", "ReplicaCntBalancer", '{"votersPerRange":1}'), '{"votersPerRange":1}'),
                          (("service", "traffic-set", "session.dict", '{"a":{"g":2}}'), '{"a":{"g":2}}'),
                          (("ban", "client", "x by root: 200"), 'name="x by root: 200"'), (("role", "set", "long", "\n".join(rules)), "values+=")):
        checked_output(remote(w, url, *words))
        line = re.findall(".* api.audit: .*", log_of(n))[-1]
        assert logged in line and " by admin:ann at 127.0.0.1: 200" in line, line
    assert json.loads("".join(re.findall(r"role_id=long \S+ values\+?=(.*) by admin", log_of(n)))) == {"rules": rules}
    for key in "url=http://u:%s@127.0.0.1/", "token=%s", "url= urlFile=http://h/%s", "secretFile=whsec_%s":
        assert remote(w, url, "connector", "set", "c", *(key % SECRET).split())[0] == 1
    assert remote(w, url, "cluster", "keyring-remove", SECRET * 8)[0] == 64
    assert admin_request(n, "PUT", "/cluster/keyring", order="add", key=SECRET * 8)[0] == 400
    assert not re.search("|".join((SECRET, ADMIN, r"\$argon2")), log_of(n))


def test_only_admins_see_the_whole_url_of_a_connector(w):
    n, hook = connect_node(w), Webhook(w, lambda path, _: (404, "Cannot POST " + path))
    command(w, n, "connector", "add", "hook", "http", "url=" + hook.url("/in/%s?key=%s" % (SECRET, SECRET)), "filter=a")
    command(w, n, "connector", "add", "bridge", "mqtt", "url=ws://127.0.0.1:1/mqtt?key=" + SECRET, "rule=a")
    publish_acked(connected(n), "a", "x")
    assert wait_state(n, "hook", "paused", "Cannot POST")["definition"]["url"] == hook.url("/***")
    wait_state(n, "bridge", "retrying", "ws://127.0.0.1:1/***: cannot connect")
    old = {"host": "older", "connectors": {"bridge": {"state": "standby", "error": 'ws://h/"%s: no' % SECRET}}}
    for path in "/status", "/connectors", "/connector?name=bridge", "/alarms", "/metrics":
        for token in READ, OPERATE:
            assert admin_request(n, "POST", "/connector/report", json.dumps(old).encode())[0] == 200
            status, text = api_request(n.api, "GET", path, token)
            assert status == 200 and (path == "/alarms" or "older" in text) and SECRET not in text, (path, text)
    assert SECRET in command(w, n, "connector", "show", "hook")
    with open(n.host.log) as f:
        assert SECRET not in f.read() + log_of(n)


def test_url_of_a_connector_comes_from_a_file(w):
    n, far, hook = connect_node(w), queue_node(w), Webhook(w)
    receiver = subscribed(far, "a", 1)
    n.file("bridge.url", "# the first one is down\nmqtt://127.0.0.1:1\nmqtt://127.0.0.1:%d\n" % far.port)
    n.file("hook.url", "file:///" + SECRET)
    command(w, n, "connector", "add", "bridge", "mqtt", "urlFile=bridge.url", "rule=a")
    command(w, n, "connector", "add", "hook", "http", "urlFile=hook.url", "filter=a")
    assert "url or urlFile" in ctl(w, n, "connector", "set", "hook", "url=" + hook.url("/"))[2]
    publish_acked(connected(n), "a", "x")
    wait_state(n, "hook", "paused", "hook.url: url must be")
    n.file("hook.url", "\ufeff%s \r\n\r\n" % hook.url("/%s/{topic}" % SECRET))
    wait_backlog(n, "connector.hook", 0)
    assert [path for path, _ in hook.asked] == ["/%s/a" % SECRET] and receiver.message() == ("a", "x")
    assert SECRET not in command(w, n, "--json", "connector")


@slow("an outside server")
def test_url_of_postgresql_comes_from_a_file(w):
    n, db = connect_node(w), Postgres(w)
    n.file("db.url", db.url("app") + "\n")
    command(w, n, "connector", "add", "db", "postgresql", "urlFile=db.url", "filter=a")
    publish_acked(connected(n), "a", "x")
    wait_backlog(n, "connector.db", 0)
    assert list(db.received()) == [("a", "x")] and "url" not in api_get(n.api, "/connector", name="db")["definition"]
