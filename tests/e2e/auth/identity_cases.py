"""A client is who it claims to be: its identifier, its network, and its name in its messages.
SPDX-License-Identifier: Apache-2.0"""
import json
import os
import socket
import time

from accounts import CHANGE_TIMEOUT, assert_disconnected, login
from api import OPERATE, admin_request, api_get, api_request, with_api
from case_runner import slow
from clients import PERSISTENT, client_on_socket
from connectors import command
from ctl import ctl
from deadlines import DEADLINE
from logs import wait_logged
from mqtt import CONNACK, PUBLISH, Client
from releases import PREVIOUS, install, old_cluster, release, restart_with, wait_switched
from waiting import assert_equal, retry
from web_tokens import jwt_login, jwt_node, token

ASSIGNED_CLIENT_IDENTIFIER, USER_PROPERTY = 0x12, 0x26


class Site:
    """A node for passwords, with a further listener n.anonymous."""

    def __init__(self, w, listener=""):
        self.w, self.n, self.secrets = w, w.node(auth="password", data=True), {}
        self.n.api, self.n.anonymous = with_api(self.n), self.n.add_listener("tcp", listener)
        self.n.start().wait_ready()

    def ctl(self, *argv):
        return command(self.w, self.n, *argv)

    def add(self, user, *roles):
        self.secrets[user] = self.ctl("user", "generate", user, *roles).strip()

    def connect(self, user, cid, version=5, source="127.0.0.1", **kw):
        """The client and its CONNACK."""
        s = socket.create_connection(("127.0.0.1", self.n.port if user else self.n.anonymous), DEADLINE, (source, 0))
        c = client_on_socket(s, version)
        c.connect(cid, ok=False, user=user, password=self.secrets.get(user), **kw)
        return c, c.expect(CONNACK)

    def reasons(self, user, *identifiers, **kw):
        return [self.connect(user, cid, **kw)[1].reason for cid in identifiers]

    def login(self, user, cid, **kw):
        return login(self.n, user, self.secrets[user], cid, **kw)


def set_role(w, n, name, rules):
    """Returns the warnings."""
    code, _, said = ctl(w, n, "role", "set", name, rules)
    assert code == 0, said
    return said


def test_rule_that_cannot_be_applied_denies(w):
    site = Site(w)
    set_role(w, site.n, "device", "readwrite cfg/#\nwrite up/%c/#\ndeny cfg/%u/limits/#\ndeny cfg/locks/%c")
    site.add("pump", "device")
    topics = "cfg/pump/name", "cfg/pump/limits/bar", "cfg/locks/valve", "up/pump/cmd/x"

    def writable(cid):
        c = site.login("pump", cid)
        return [topic for topic in topics if c.publish(topic, "x", 1) < 0x80]

    assert_equal(writable("pump"), ["cfg/pump/name", "cfg/locks/valve", "up/pump/cmd/x"])
    for cid in "pump+", "pump#", "pump/cmd":
        assert_equal((cid, writable(cid)), (cid, ["cfg/pump/name"]))

    site.ctl("tenant", "set", "default", "ClientIdSlashInRules=true")
    c = site.login("pump", "pump/cmd")
    assert c.publish("up/pump/cmd/x", "x", 1) < 0x80
    wait_logged(site.n, "set ClientIdSlashInRules=false")
    site.ctl("tenant", "set", "default", "ClientIdSlashInRules=false")
    assert c.publish("up/pump/cmd/x", "x", 1) == 0x87


def test_slip_gets_the_same_warning_in_a_role_an_import_and_a_token(w):
    n = jwt_node(w)
    n.api = with_api(n)
    n.start().wait_ready()
    slips = {"deny read secret/#": "the second access word", "deny secret/*": "* is no wildcard", "deny secret/${username}/#": "is not replaced",
             'deny "secret/key"': "the quotes are part", "deny secret/key, secret/pin": "one topic filter with a comma"}
    for rule, warning in slips.items():
        assert warning in set_role(w, n, "device", "readwrite #\n" + rule), rule
        line = json.dumps({"kind": "user", "name": "ann", "rules": [rule]})
        assert warning in ctl(w, n, "import", n.file("definitions", line))[2], rule

    assert jwt_login(n.port, token(acl=["readwrite #", "deny secret/*"]))[1] == 0
    wait_logged(n, "a rule of this login is probably a slip: * is no wildcard")


def test_role_with_an_untied_identifier_gets_a_warning(w):
    site = Site(w)
    assert "chooses %c itself" in set_role(w, site.n, "device", "write up/%c/#")
    assert set_role(w, site.n, "device", "write up/%u/%c/#") == ""
    site.ctl("tenant", "set", "default", "ClientIdEqualsUser=true")
    assert set_role(w, site.n, "device", "write up/%c/#") == ""


def test_client_identifier_is_tied_to_the_user(w):
    site = Site(w)
    for user in "pump", "pump:7":
        site.add(user)
    tried = "pump", "pump:a", "pump-a", "pumps", "valve"

    def assigned(user):
        return site.connect(user, "")[1].prop(ASSIGNED_CLIENT_IDENTIFIER)

    site.ctl("tenant", "set", "default", "ClientIdBeginsWithUser=true")
    assert_equal(site.reasons("pump", *tried), [0, 0, 0x85, 0x85, 0x85])
    assert site.reasons("pump", "valve", version=4) == [2] and assigned("pump").startswith("pump:")
    assert site.reasons("pump:7", "pump:7") == site.reasons(None, "pump") == [0x87]
    site.ctl("tenant", "set", "default", "clientIdSeparator=-")
    assert_equal(site.reasons("pump", *tried), [0, 0x85, 0, 0x85, 0x85])

    site.ctl("tenant", "set", "default", "ClientIdEqualsUser=true")
    assert_equal(site.reasons("pump", *tried), [0, 0x85, 0x85, 0x85, 0x85])
    assert assigned("pump:7") == "pump:7"

    site.ctl("tenant", "set", "default", "ClientIdReplacedByUser=true")
    first, _ = site.connect("pump", "one", **PERSISTENT)
    _, ack = site.connect("pump", "another", **PERSISTENT)
    assert ack.present and ack.prop(ASSIGNED_CLIENT_IDENTIFIER) is None and first.closed() == 0x8E
    site.ctl("ban", "client", "pump")
    assert site.reasons("pump", "any") == [0x8A]


def test_ban_of_a_range_and_allowed_networks(w):
    site = Site(w, listener='networks = ["127.1.0.0/16", "10.0.0.1"];')
    site.ctl("role", "set", "device", "readwrite #")
    site.add("pump", "device")
    sources = "127.0.0.1", "127.1.2.3", "127.1.9.9", "127.2.0.1"

    def reasons(user):
        return [site.reasons(user, "c", source=source)[0] for source in sources]

    assert_equal(reasons(None), [0x87, 0, 0, 0x87])
    inside, outside = (site.connect("pump", source, source=source)[0] for source in ("127.1.2.3", "127.2.0.1"))
    site.ctl("ban", "address", "127.1.2.77/24")
    assert_disconnected(inside, 0x98)
    assert_equal(reasons("pump"), [0, 0x8A, 0, 0])
    assert "127.1.2.0/24" in site.ctl("ban")
    site.ctl("unban", "address", "::ffff:127.1.2.0/120")

    site.ctl("user", "networks", "pump", "127.1.0.0/16, 127.0.0.1")
    assert_disconnected(outside)
    site.ctl("role", "networks", "device", "127.1.9.0/24,127.2.0.0/16")
    site.ctl("role", "set", "device", "readwrite up/#")
    assert_equal(reasons("pump"), [0x87, 0x87, 0, 0x87])

    exported = site.n.file("export", site.ctl("export", "definitions"))
    site.ctl("user", "networks", "pump", "all")
    site.ctl("role", "networks", "device", "all")
    assert_equal(reasons("pump"), [0, 0, 0, 0])
    site.ctl("import", exported)
    assert_equal(reasons("pump"), [0x87, 0x87, 0, 0x87])

    for wrong in ("user", "networks", "pump", "10.0.0.0/33"), ("role", "networks", "device", "example.org"), ("role", "networks", "none", "::1"):
        assert ctl(w, site.n, *wrong)[0] != 0, wrong


def test_subscriber_learns_who_has_published(w):
    site = Site(w)
    for user in "pump", "backend":
        site.add(user)
    forged = [(USER_PROPERTY, pair) for pair in (("publisher-user", "valve"), ("unit", "bar"), ("Publisher-Time", "1"))]
    live, pump = site.login("backend", "live"), site.login("pump", "p1")
    away = site.login("backend", "away", **PERSISTENT)
    for c in live, away:
        assert c.subscribe(("up/#", 1)) == [1]

    def names(c):
        pairs = [pair for key, pair in c.expect(PUBLISH).props if key == USER_PROPERTY]
        assert pairs[-1][0] == "publisher-time" and abs(int(pairs[-1][1]) / 1000 - time.time()) < 600, pairs
        return pairs[:-1]

    pump.publish("up/before", "x", 1, p=forged)
    assert live.expect(PUBLISH).props == away.expect(PUBLISH).props == forged
    away.disconnect(wait=True)

    site.ctl("tenant", "set", "default", "PublisherProperties=true")
    genuine = [("unit", "bar"), ("publisher-user", "pump"), ("publisher-client", "p1")]
    pump.publish("up/state", "x", 1, retain=True, p=forged)
    assert_equal(names(live), genuine)
    assert api_get(site.n.api, "/retain", tenant_id="default", topic_filter="up/#")["messages"][0]["userId"] == "pump"
    assert "pump" in site.ctl("retain", "up/#").split()[-1] and '["publisher-user","pump"]' in site.ctl("export", "retained")
    assert api_get(site.n.api, "/queue", tenant_id="default", client_id="away")["messages"][-1]["userId"] == "pump"
    assert "user: backend" in site.ctl("explain", "away", "up/state")
    assert_equal(names(site.login("backend", "away", **PERSISTENT)), genuine)

    site.login("pump", "p1", will=("up/will", "gone", 1, False, forged)).drop()
    assert_equal(names(live), genuine)
    message = dict(tenant_id="default", topic="up/api", qos=1, client_type="test")
    assert api_request(site.n.api, "POST", "/pub", OPERATE, b"x", **message, **{"client_meta_publisher-user": "valve"})[0] == 200
    assert_equal(names(live), [("publisher-operator", "operate")])


def test_api_refuses_reserved_topics(w):
    site = Site(w)

    def status(path, topic, body):
        return admin_request(site.n, "POST", path, body, tenant_id="default", topic=topic, qos=1, client_type="test")[0]

    for path in "/pub", "/retain":
        assert [status(path, topic, b"x") for topic in ("$SYS/clients/pump/disconnected", "$SYS/broker/connection/b/state")] == [403, 200]
    assert status("/retain", "$SYS/clients/pump/disconnected", b"") == 200


def test_generated_users_need_names_that_devices_can_send(w):
    site = Site(w)
    names, passwords = (os.path.join(site.n.dir, name) for name in ("names", "passwords.csv"))
    refused = {"\ufeffa1\r\n\ufeffa2\r\n".encode(): "byte-order mark", "b1\u00a0\n".encode(): "no-break space", "c\u200b1\n".encode(): "invisible",
               "k\u00fcche\n".encode("cp1252"): "UTF-8", b"d1\n=B3&B4\n": "formula", b"@SUM(B3)\n": "formula", b"+B3\n": "formula"}
    for content, cause in {**refused, b"+491711234567\n": "drops the +"}.items():
        with open(names, "wb") as f:
            f.write(content)
        code, _, said = ctl(w, site.n, "user", "generate-all", names, passwords)
        assert (code != 0) == (content in refused) and cause in said, (content, said)
    assert [user["name"] for user in api_get(site.n.api, "/users")["accounts"]] == ["+491711234567"]


def permits_slash(n):
    settings = api_get(n.api, "/tenant", tenant_id="default")["settings"]
    return next(bool(row["value"]) for row in settings if row["name"] == "ClientIdSlashInRules")


@slow("old releases")
def test_cluster_upgraded_from_format_6_keeps_the_slash_in_rules(w):
    """So do a node that joins later and a restored backup. The defaults of 0.2.0 do not come back."""
    nodes, ports = old_cluster(w, 4, PREVIOUS)
    for n, port in zip(nodes, ports):
        n.api = port
    restart_with(nodes[0], w.args.broker)
    for change in ("ban", "address", "10.0.0.0/8"), ("tenant", "set", "default", "ClientIdEqualsUser=true"):
        assert "this needs all nodes upgraded" in ctl(w, nodes[0], *change)[2]
    for n in nodes[1:3]:
        restart_with(n, w.args.broker)
    wait_switched(nodes[:3], ports[:3])
    install(nodes[3], w.args.broker)
    nodes[3].start().wait_ready()
    retry(lambda: assert_equal([permits_slash(n) for n in nodes], [True] * 4), CHANGE_TIMEOUT)
    assert Client(nodes[3].port, 5).connect("aliases", **PERSISTENT).prop(0x22) is None

    new, backup = Site(w), os.path.join(nodes[0].dir, "backup")
    assert not permits_slash(new.n)
    command(w, nodes[0], "backup", backup)
    new.ctl("--yes", "restore", backup)
    restart_with(new.n, w.args.broker)
    assert permits_slash(new.n)


@slow("old releases")
def test_will_stored_in_format_6_is_published_unless_its_user_is_banned(w):
    n = w.node(auth="password", data=True)
    n.api = with_api(n)
    install(n, release(PREVIOUS))
    n.start().wait_ready()
    secrets = {user: command(w, n, "user", "generate", user).strip() for user in ("stolen", "honest")}
    for user, secret in secrets.items():
        login(n, user, secret, user, will=("door/" + user, "open", 1, False, [(0x18, 3600)]), **PERSISTENT).disconnect(4, wait=True)

    restart_with(n, w.args.broker)
    assert permits_slash(n)
    door = login(n, "honest", secrets["honest"], "door")
    door.subscribe(("door/#", 1))
    command(w, n, "ban", "user", "stolen")
    for user in secrets:
        command(w, n, "session", "delete", user)
    assert door.message() == ("door/honest", "open")
    wait_logged(n, "the will is dropped: it is banned")
