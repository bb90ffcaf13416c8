"""The routes of the admin API, with a valid request for each.  SPDX-License-Identifier: Apache-2.0"""
import os
import re

from paths import TOP

NOBODY = "00000000-0000-0000-0000-00000000000a"


def endpoints():
    """The rows of routes.def: method, path, role, is it open, {header: is it required}."""
    with open(os.path.join(TOP, "src/server/api/routes.def")) as f:
        text = f.read()
    row = r'^X\((\w+), "([^"]+)", (\w+), (\d),\s*\w+,\s*"([^"]*)"'
    for method, path, role, is_open, headers in re.findall(row, text, re.M):
        yield method, path, role.lower(), is_open == "1", {h.rstrip("!*"): h.endswith("!") for h in headers.split()}


# A request that succeeds with the right role. So only the role, or the part that a case changes, can be the reason for
# a refusal.
VALUE = dict(tenant_id="default", topic="roles/set", qos="1", client_type="test", client_id="kept", expiry_seconds="0",
             topic_filter="roles/more", sub_qos="1", node_id=NOBODY, order="add", service_name="session.dict", server_id=NOBODY,
             store_name="inbox.store", range_id="0" * 16 + "-" + "0" * 16, voters=NOBODY, confirm="may-lose-data",
             balancer_factory_class="ReplicaCntBalancer", backup_id="0" * 16, restore_id="0" * 16,
             founding_id="1" * 16, survivor_id="2" * 16, failures="1", limit="1",
             user_id="nobody", role_id="none", networks="all", kind="client", name="nobody", time="0")
BODY = {"POST /pub": b"x", "POST /retain": b"x", "PUT /cluster/keyring": b"0" * 64, "PUT /cluster/ca": b"-----BEGIN CMS-----\n", "PUT /service/traffic": b'{"":{"":2}}',
        "DELETE /service/traffic": b'[""]', "PUT /service/group": b'["g"]',
        "PUT /store/balancer/rules": b'{"votersPerRange":1}'}


def valid_headers(path, headers):
    return {h: VALUE[h] for h, is_required in headers.items() if is_required}
