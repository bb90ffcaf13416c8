"""The connector for HTTP, and what all connectors share.  SPDX-License-Identifier: Apache-2.0"""
import base64
import hashlib
import hmac
import json
import time
import urllib.parse

from accounts import login
from api import READ, api_get, api_request
from case_runner import slow
from certificates import issue_certificate, make_authority
from clients import connected, publish_acked
from connectors import Host, assert_trial, command, connect_node, dead_letters, queue_info, queue_node, wait_backlog, wait_state
from ctl import checked_output, ctl, wait_for_status
from outage import MEMORY_MAX
from ports import free_port
from queues import numbers, publish_all
from service import raw
from targets import Webhook
from waiting import assert_equal, retry, until


def add(w, n, hook, *keys, name="hook"):
    command(w, n, "connector", "add", name, *hook.keys, "filter=a/#", *keys)


def single(w, answer=lambda *_: 204, path="/in", **kw):
    hook = Webhook(w, answer, **kw)
    hook.keys = ["http", "url=" + hook.url(path)]
    return hook


def bodies(hook):
    return [body.decode() for _, (_, body) in hook.asked]


def test_webhook_gets_signed_messages(w):
    n, hook, keys = connect_node(w), single(w, path="/in/{topic}?t={topic}"), [bytes(range(i, i + 24)) for i in (0, 100)]
    n.file("secret", "".join("whsec_%s\r\n" % base64.b64encode(k).decode() for k in keys))
    n.file("headers", "# the login\nAuthorization: Bearer abc\n")
    add(w, n, hook, "secretFile=secret", "headersFile=headers", "connections=1")
    p, topic = connected(n, "c 1"), "a/ü ?x=1&y%2F\\@"
    p.publish(topic, b"\xff\0", 1, retain=True, p=[(0x26, ("k", "v\r\nEvil: 1")), (0x03, "x\r\nEvil: 1")])
    p.publish("a/../admin", "dots", 1)
    p.publish("a/2", "", 1, p=[(0x03, "application/json")])
    assert [x[:2] for x in dead_letters(n, 1)] == [("a/../admin", b"dots")]
    wait_backlog(n, "connector.hook", 0)
    (path, (head, body)), (_, (second, empty)) = hook.asked
    quoted = urllib.parse.quote(topic, safe="")
    assert (path, body, empty) == ("/in/%s?t=%s" % (quoted, quoted), b"\xff\0", b"") and "Evil" not in head
    assert [head[k] for k in ("mqtt-topic", "mqtt-client", "mqtt-qos", "mqtt-retain", "Authorization", "Content-Type")] == \
        [quoted, "c%201", "1", "true", "Bearer abc", "application/octet-stream"]
    assert json.loads(urllib.parse.unquote(head["mqtt-properties"]))["userProperties"] == [["k", "v\r\nEvil: 1"]]
    assert second.get_all("Content-Type") == ["application/json"] and second["webhook-id"] != head["webhook-id"]
    signed = ("%s.%s." % (head["webhook-id"], head["webhook-timestamp"])).encode() + body
    assert head["webhook-signature"].split() == ["v1," + base64.b64encode(hmac.digest(k, signed, hashlib.sha256)).decode() for k in keys]
    assert abs(int(head["webhook-timestamp"]) - time.time()) < 120 and "." not in head["webhook-id"]
    n.host.stop()


def test_rejected_message_does_not_block_its_batch(w):
    accepted = []

    def answer(_, request):
        lines = [json.loads(x) for x in request[1].splitlines()]
        if any(x.get("payload") in ("17", "18", "499") for x in lines):
            return 422, "no \x1b[31mway"
        accepted.extend(lines)
        return 200, "x" * 100_000
    n, hook = queue_node(w), Webhook(w, answer)
    add(w, n, hook)
    p = connected(n, "sensor")
    publish_all(p, "a/1", numbers(500))
    publish_acked(p, "a/1", b"\xff")
    Host(w, n)
    letters = dead_letters(n, 3)
    assert [x[1] for x in letters] == [b"17", b"18", b"499"] and "status 422" in letters[0][2]
    wait_backlog(n, "connector.hook", 0)
    assert [x.get("payload") for x in accepted] == [x for x in numbers(499) if x not in ("17", "18")] + [None]
    assert accepted[-1]["payloadBase64"] == "/w==" and len({x["id"] for x in accepted}) == 498 and len(hook.asked) < 100
    assert {k: accepted[0][k] for k in ("topic", "client", "qos", "retain")} == dict(topic="a/1", client="sensor", qos=1, retain=False)
    assert "\x1b" not in wait_for_status(w, n, "connector hook has rejected messages")


def test_passing_errors_of_a_webhook_are_repeated(w):
    """Other brokers give a message up after 500, 502 and 504, or when the receiver is slow."""
    script = [500, 502, 504, raw(""), raw("", pause=2), 204,
              raw("HTTP/1.1 429 Slow\r\nRetry-After: 2\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"), 204]
    times = []
    n, hook = connect_node(w), single(w, lambda *_: times.append(time.monotonic()) or script.pop(0))
    add(w, n, hook, "timeout=1")
    publish_all(connected(n), "a/1", ["one", "two"])
    wait_backlog(n, "connector.hook", 0)
    assert bodies(hook) == ["one"] * 6 + ["two"] * 2 and times[-1] - times[-2] >= 2
    assert len({head["webhook-id"] for _, (head, _) in hook.asked}) == 2 and queue_info(n, "dead")["queued"] == 0


def test_wrong_setup_pauses_a_connector_and_raises_an_alarm(w):
    n, hook = connect_node(w), single(w, lambda _, request: 204 if request[0]["Authorization"] == "right" else (401, "who?"))
    add(w, n, hook, "headersFile=headers")
    publish_acked(connected(n), "a/1", "one")
    wait_state(n, "hook", "paused", "cannot read " + n.dir)
    n.file("headers", "Authorization: wrong\n")
    assert wait_state(n, "hook", "paused", "status 401")["queue"]["queued"] == 1
    wait_for_status(w, n, r"^hook +http +paused +host +1 .*status 401", "connector hook is paused", code=1)
    assert 'bilrost_connector_state{connector="hook",host="host",state="paused"} 1\n' in api_request(n.api, "GET", "/metrics", READ)[1]
    assert_trial(w, n, "hook", 1, "check headersFile")
    n.file("headers", "Authorization: right\n")
    wait_backlog(n, "connector.hook", 0)
    wait_state(n, "hook", "running")
    assert_trial(w, n, "hook", 0, "status 204")
    assert "connector hook" not in command(w, n, "status") and hook.asked[-1][1][0]["bilrost-test"] == "true"


def test_webhook_verifies_and_presents_certificates(w):
    n = connect_node(w)
    ca, other = make_authority(w, n.dir, "ca"), make_authority(w, n.dir, "other")
    hook, (crt, key) = single(w, certificate=issue_certificate(w, n.dir, ca, "server"), client_ca=ca[0]), issue_certificate(w, n.dir, ca, "me")
    add(w, n, hook, "caFile=" + other[0], "certFile=" + crt, "keyFile=" + key)
    publish_acked(connected(n), "a/1", "one")
    wait_state(n, "hook", "paused", "TLS fails")
    assert not hook.asked
    command(w, n, "connector", "set", "hook", "caFile=ca.crt")
    until(lambda: bodies(hook) == ["one"])


def test_webhook_gets_json(w):
    n, hook = connect_node(w), single(w, lambda _, request: 204 if request[0]["Content-Type"] == "application/json" else 415)
    add(w, n, hook)
    assert_trial(w, n, "hook", 1, "set contentType")
    for batch, parse in [(1, json.loads), (9, lambda body: json.loads(json.loads(body)[0]["payload"]))]:
        command(w, n, "connector", "set", "hook", "contentType=application/json", "batch=%d" % batch)
        publish_acked(connected(n), "a/1", '{"t": %d}' % batch)
        wait_backlog(n, "connector.hook", 0)
        assert parse(bodies(hook)[-1]) == {"t": batch} and queue_info(n, "dead")["queued"] == 0


def test_proxy_gets_its_password_unchanged(w):
    n, proxy = connect_node(w), single(w)
    n.file("login", "ann:100%41:x\n")
    command(w, n, "connector", "add", "hook", "http", "url=http://127.0.0.1:1/in", "filter=a", "proxy=" + proxy.url(), "proxyLoginFile=login")
    assert_trial(w, n, "hook", 0, "status 204")
    (url, (head, _)), = proxy.asked
    assert url == "http://127.0.0.1:1/in" and base64.b64decode(head["Proxy-Authorization"].split()[1]) == b"ann:100%41:x"


@slow("needs tinyproxy")
def test_webhook_is_reached_through_a_proxy(w):
    n, port = connect_node(w), free_port()
    w.server(n.dir + "/proxy.log", "tinyproxy", "-dc", n.file("proxy.conf", "Port %d\nListen 127.0.0.1\nBasicAuth ann secret\n" % port))
    n.file("login", "ann:secret\r\n")
    for name, certificate in [("plain", None), ("tls", issue_certificate(w, n.dir, make_authority(w, n.dir, "ca"), "server"))]:
        hook = single(w, certificate=certificate)
        add(w, n, hook, "proxy=http://127.0.0.1:%d" % port, "caFile=" + ("ca.crt" if certificate else ""), name=name)
        publish_acked(connected(n), "a/1", name)
        wait_state(n, name, "paused", "check proxyLoginFile")
        command(w, n, "connector", "set", name, "proxyLoginFile=login")
        wait_backlog(n, "connector." + name, 0)
        assert bodies(hook) == [name]
    assert "secrets stay in files" in ctl(w, n, "connector", "set", "tls", "proxy=http://ann:secret@127.0.0.1:1")[2]


def test_connector_is_disabled_and_removed(w):
    n, hook = queue_node(w), single(w)
    add(w, n, hook)
    wait_for_status(w, n, "connector hook is active on no host", code=1)
    command(w, n, "connector", "set", "hook", "disabled=true")
    host, p = Host(w, n), connected(n)
    publish_acked(p, "a/1", "one")
    until(lambda: api_get(n.api, "/connector", name="hook")["hosts"])
    assert wait_state(n, "hook", "disabled")["queue"]["queued"] == 1 and not hook.asked
    command(w, n, "connector", "set", "hook", "disabled=")
    until(lambda: bodies(hook) == ["one"])
    command(w, n, "--yes", "connector", "remove", "hook")
    retry(lambda: assert_equal(p.publish("a/1", "two", 1), 0x10))
    until(lambda: "connect." not in command(w, n, "session", "list"))
    host.stop()
    add(w, n, hook)
    assert "runs on no host" in ctl(w, n, "connector", "test", "hook")[2]


def test_connector_has_a_login_in_its_tenant(w):
    n, hook = connect_node(w, auth="password"), single(w, lambda _, request: 400 if request[1] == b"bad" else 204)
    command(w, n, "tenant", "add", "acme")
    checked_output(ctl(w, n, "user", "add", "export", "--tenant", "acme", stdin="secret\n"))
    command(w, n, "user", "rules", "export", "readwrite a/#")
    command(w, n, "--tenant", "acme", "connector", "add", "hook", *hook.keys, "filter=a/#")
    wait_state(n, "hook", "inactive", "refuses the connection")
    n.file("password", "secret\n")
    command(w, n, "connector", "set", "hook", "localUser=export", "localPasswordFile=password")
    publish_all(login(n, "export", "secret"), "a/1", ["bad", "good"])
    wait_state(n, "hook", "paused", "refuses a dead letter on $dead/connector.hook")
    command(w, n, "user", "rules", "export", "readwrite a/#\nwrite $dead/#")
    until(lambda: bodies(hook)[-1] == "good")
    until(lambda: api_get(n.api, "/queue/named", tenant_id="acme", name="dead")["queued"] == 1)
    command(w, n, "user", "rules", "export", "write a/#\nread a/1")
    publish_acked(login(n, "export", "secret"), "a/2", "denied")
    wait_state(n, "hook", "inactive", "the access rules deny a message")
    assert bodies(hook)[-1] == "good"
    command(w, n, "user", "rules", "export", "readwrite a/#")
    until(lambda: bodies(hook)[-1] == "denied")


@slow("needs much processor time")
def test_connector_stays_small_with_large_messages(w):
    n, hook = queue_node(w, data=True), Webhook(w)
    add(w, n, hook)
    p = connected(n)
    for size in [4_000_000] * 20 + [8_000_000] * 3:
        publish_acked(p, "a/%d" % size, b"\xff" * size)
    hook.hang()
    host = Host(w, n)
    until(lambda: hook.asked)
    hook.resume()
    wait_backlog(n, "connector.hook", 0)
    w.note("%.0f MB" % (host.peak_bytes() / 1e6))
    assert len(hook.asked) == 23 and (host.peak_bytes() < MEMORY_MAX or "san-" in w.args.broker), host.peak_bytes()


@slow("waits for the rate")
def test_requests_of_all_connections_keep_the_rate(w):
    """A message with many records takes longer than the timeout, which is no error."""
    times = []
    n, hook = connect_node(w), single(w, lambda *_: times.append(time.monotonic()) or 204)
    add(w, n, hook, "maxRate=240", "ratePeriod=1m", "timeout=1", "each=payload", "body={item}")
    p, began = connected(n), time.monotonic()
    for i in range(8):
        publish_acked(p, "a/%d" % i, "[1]")
    publish_acked(p, "a/1", json.dumps([2] * 12))
    wait_backlog(n, "connector.hook", 0)
    assert len(times) == 20 and all(at - began >= i / 4 - 0.01 for i, at in enumerate(times))
    assert "does not answer" not in command(w, n, "connector")

    command(w, n, "connector", "set", "hook", "maxRate=1")
    publish_all(p, "a/1", ["[3]", "[4]"])
    until(lambda: len(times) == 21)
    n.host.stop()


def test_message_expires_while_it_waits_for_the_rate(w):
    n, hook = connect_node(w), single(w)
    add(w, n, hook, "maxRate=1", "ratePeriod=4")
    p = connected(n)
    publish_acked(p, "a/1", "first")
    until(lambda: bodies(hook))
    p.publish("a/1", "stale", 1, p=[(0x02, 2)])
    publish_acked(p, "a/1", "last")
    wait_backlog(n, "connector.hook", 0)
    assert bodies(hook) == ["first", "last"]


def test_retry_after_is_bounded_and_holds_all_connections(w):
    script, times = [raw("HTTP/1.1 429 Slow\r\nRetry-After: 86400\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")], []
    n, hook = connect_node(w), single(w, lambda *_: times.append(time.monotonic()) or (script.pop() if script else 204))
    add(w, n, hook, "maxRetryAfter=3")
    p = connected(n)
    publish_acked(p, "a/first", "x")
    wait_state(n, "hook", "retrying", "429")
    for i in range(10):
        publish_acked(p, "a/%d" % i, "x")
    wait_backlog(n, "connector.hook", 0)
    assert len(times) == 12 and times[1] - times[0] >= 3
