"""Bodies of the admin API with wrong keys, types and encodings.  SPDX-License-Identifier: Apache-2.0"""
import json
import os

from api import ADMIN, api_get, api_node, api_request
from clients import connected
from waiting import assert_equal


def send(port, method, path, body, **headers):
    return api_request(port, method, path, token=ADMIN, body=body if isinstance(body, bytes) else json.dumps(body).encode(),
                       **headers)


def test_unknown_keys_and_wrong_types_are_rejected_by_name(w):
    n, port = api_node(w, config='console_dir = "%s";\n' % os.path.abspath("console"))
    user, inbox = dict(user_id="ann", create="true"), dict(tenant_id="default", client_id="away")
    c = connected(n, "stays")
    for method, path, headers, body, named in (
            ("PUT", "/user", user, {"newPassword": "x", "role": ["r"]}, '"role"'),
            ("PUT", "/user", user, {"enabled": False}, '"enabled"'),
            ("PUT", "/user", user, {"rules": "read a"}, '"rules"'),
            ("PUT", "/user", dict(user, roles="r"), {"enabled": False}, '"enabled"'),
            ("PUT", "/user", dict(user, disabled="yes"), b"", "disabled"),
            ("PUT", "/session/inbox", inbox, {"a": {"qos": "1"}}, '"qos"'),
            ("PUT", "/session/inbox", inbox, {"a": {"qos": 1.5}}, '"qos"'),
            ("PUT", "/session/inbox", inbox, {"a": {"QoS": 1}}, '"QoS"'),
            ("POST", "/console/session", {"X-Bilrost-Console": "1"}, {"username": "ann", "password": "x"}, '"username"'),
            ("DELETE", "/kill", dict(tenant_id="default", client_type="t"), {"clientId": "other"}, "client_id")):
        status, text = send(port, method, path, body, **headers)
        assert status == 400 and named in text, (path, body, status, text)
    assert api_get(port, "/users")["accounts"] == []
    assert [s["clientId"] for s in api_get(port, "/sessions", tenant_id="default")["sessions"]] == ["stays"]
    c.disconnect()


def test_answers_are_accepted_as_bodies(w):
    _, port = api_node(w)
    assert_equal(send(port, "PUT", "/user", {"newPassword": "x"}, user_id="ann", create="true", roles="r"), (200, "OK"))
    ann = api_get(port, "/user", user_id="ann")
    assert ann["hasPassword"] and ann["roles"] == ["r"], ann
    assert_equal(send(port, "PUT", "/user", ann, user_id="ann"), (200, "OK"))
    assert_equal(api_get(port, "/user", user_id="ann"), ann)
    assert send(port, "PUT", "/user", dict(ann, name="bob"), user_id="ann")[0] == 400
    inbox = dict(tenant_id="default", client_id="away")
    assert_equal(send(port, "PUT", "/session/inbox", {"a": {"qos": 1}}, **inbox), (200, "OK"))
    assert_equal(send(port, "PUT", "/session/inbox", api_get(port, "/session/inbox", **inbox)["topicFilters"], **inbox), (200, "OK"))


def test_rules_are_read_in_any_encoding(w):
    _, port = api_node(w)
    for encoding in ("utf-8-sig", "utf-16", "utf-16-be"):
        assert_equal(send(port, "PUT", "/role", "read ü/#\r\ndeny b\r\n".encode(encoding), role_id=encoding), (200, "OK"))
        assert_equal(api_get(port, "/role", role_id=encoding)["rules"], ["read ü/#", "deny b"])
