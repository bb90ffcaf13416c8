"""Each way of logging in, crossed with each way of revoking and each thing that a user can hold.
SPDX-License-Identifier: Apache-2.0"""
import http.client
import itertools
import json
import os

from accounts import CHANGE_TIMEOUT, account_cluster, login
from api import ADMIN, OPERATE, admin_request, api_request, expect_ok, with_api
from case_runner import slow
from certificates import issue_certificate, make_authority, tls
from clients import PERSISTENT, connected, subscribed
from connectors import command
from ctl import ctl_path
from deadlines import DEADLINE
from logs import wait_logged
from mqtt import CONNACK, Client, Closed
from passwords import DATA, METHOD, Scram, auth_send
from paths import TOP
from programs import copy_plugin
from service import Service
from waiting import assert_equal, retry
from web_tokens import SECRET, jwks, token

CLIENT_LOGINS = "password", "scram", "file", "certificate", "jwt", "http", "plugin"
OPERATOR_LOGINS = "local", "sso", "tokenfile"
REVOCATIONS = "none", "banuser", "banclient", "disable", "remove", "password", "narrow", "usernetworks", "rolenetworks"
CONSOLE = {"X-Bilrost-Console": "1"}
WILL_DELAY = 0x18

# The plugin gives its clients rules of their own, so they never had those of the role.
STAYS_CLIENT = {(login, "none") for login in CLIENT_LOGINS} | {("plugin", "narrow")}

# These revocations have no meaning for such an operator.
STAYS_OPERATOR = {(login, "banclient") for login in OPERATOR_LOGINS} | set(itertools.product(("sso", "tokenfile"), ("remove", "password", "narrow")))


class Site:
    """A node with a listener for each method. Each cell of the table has a user and a role with the name LOGIN-REVOCATION."""

    def __init__(self, w, service):
        self.w, self.n = w, w.node(data=True)
        n, plugin = self.n, copy_plugin("door", os.path.join(self.n.dir, "door.so"))
        self.ca = make_authority(w, n.dir, "ca")
        keys = 'certFile = "%s"; keyFile = "%s"; trustCertsFile = "%s"; clientAuth = "REQUIRE";' % (
            *issue_certificate(w, n.dir, self.ca, "server"), self.ca[0])
        self.hash = self.scram_keys()
        self.passwords = {"file-" + revocation: self.hash for revocation in REVOCATIONS}

        n.edit("listeners = ", """plugins = ["%s=secret"];
            auth : { jwt_keys = ["%s"]; jwt_audience = "mqtt"; jwt_roles_claim = "roles"; http_login = "%s"; password_file = "%s";
                     acl_file = "%s"; operator_audience = "console"; operator_roles_claim = "roles"; };
            console_dir = "%s"; listeners = """ % (plugin, n.file("jwks", jwks(SECRET)), service.url("/login"), self.write_passwords(),
                                                  n.file("acl", "pattern readwrite #\n"), os.path.join(TOP, "console")))
        n.api, self.ports = with_api(n), {}
        with open(os.path.join(n.dir, "tokens"), "a") as f:
            f.writelines("operate:tokenfile-%s %s\n" % (revocation, self.file_token(revocation)) for revocation in REVOCATIONS)
        for name in CLIENT_LOGINS:
            port = self.ports[name] = n.add_listener("tls", keys) if name == "certificate" else n.add_listener("tcp")
            n.edit(':%d"; auth = "anonymous"' % port, ':%d"; auth = "%s"' % (port, "password" if name == "file" else name))
        n.start().wait_ready()

    def scram_keys(self):
        """They also verify a plain password."""
        path = self.n.file("scram", "")
        self.w.tool(ctl_path(self.w), "passwd", "-s", path, "any", stdin="secret\n")
        with open(path) as f:
            return f.read().strip().split(":", 1)[1]

    def write_passwords(self):
        return self.n.file("passwords", "".join("%s:%s\n" % line for line in self.passwords.items()))

    @staticmethod
    def file_token(revocation):
        return "a-token-of-the-file-" + revocation

    def put_user(self, user, **members):
        expect_ok(admin_request(self.n, "PUT", "/user", json.dumps({"roles": [user], **members}).encode(), user_id=user, create="if-missing"))

    def put_role(self, user, rule):
        expect_ok(admin_request(self.n, "PUT", "/role", rule.encode(), role_id=user))

    def prepare(self, way, user):
        self.put_role(user, "readwrite #")
        if way != "file":  # its user in the cluster comes with the revocation
            self.put_user(user, password=self.hash, **({"operator": "operate"} if way in ("local", "tokenfile") else {}))

    def connect(self, way, user, cid, will):
        options = dict(ok=False, will=will, **PERSISTENT)
        if way == "certificate":
            c = tls(self.ports[way], self.ca[0], issue_certificate(self.w, self.n.dir, self.ca, user))
            c.connect(cid, **options)
        elif way == "scram":
            c, exchange = Client(self.ports[way], 5), Scram(user, "secret")
            c.connect(cid, **{**options, "p": options["p"] + [(METHOD, "SCRAM-SHA-256"), (DATA, exchange.begin())]})
            auth_send(c, 0x18, exchange.proof(c.recv().prop(DATA)))
        else:
            c = Client(self.ports[way], 5)
            c.connect(cid, user=user, password=token(sub=user, aud="mqtt", roles=[user]) if way == "jwt" else "secret", **options)
        assert_equal((cid, c.expect(CONNACK).reason), (cid, 0))
        return c

    def revoke(self, way, revocation, user):
        def ban(kind, name):
            expect_ok(admin_request(self.n, "PUT", "/ban", kind=kind, name=name, tenant_id="default"))

        if revocation == "banuser":
            ban("user", user)
        elif revocation == "banclient":
            ban("client", user + "/live")
            ban("client", user + "/away")
        elif revocation == "disable":
            self.put_user(user, disabled=True)
        elif revocation == "remove" and way == "file":
            del self.passwords[user]
            self.write_passwords()
            self.n.reload()
        elif revocation == "password" and way == "file":
            self.passwords[user] = self.scram_keys()
            self.write_passwords()
            self.n.reload()
        elif revocation == "password":
            self.put_user(user, password=self.scram_keys())
        elif revocation == "remove":
            expect_ok(admin_request(self.n, "DELETE", "/user", user_id=user))
        elif revocation == "narrow":
            self.put_role(user, "readwrite other")
            self.put_user(user, operator=None, password=self.hash)
        elif revocation == "usernetworks":
            self.put_user(user, networks=["10.0.0.0/8", "::1"], password=self.hash)
        elif revocation == "rolenetworks":
            expect_ok(admin_request(self.n, "PUT", "/role/networks", role_id=user, networks="10.0.0.0/8"))
            self.put_user(user, password=self.hash)

    def open(self, method, path, headers, body=None):
        c = http.client.HTTPConnection("127.0.0.1", self.n.api, timeout=DEADLINE)
        c.request(method, path, body, headers)
        return c.getresponse()

    def sign_in(self, way, revocation, user):
        """The headers of the console, and those with which this operator makes other requests."""
        bearer = token(sub=user, aud="console", roles=["operate"]) if way == "sso" else self.file_token(revocation)
        credentials = {"user": user, "password": "secret"} if way == "local" else {"token": bearer}
        answer = self.open("POST", "/console/session", CONSOLE, json.dumps(credentials))
        assert answer.status == 200, answer.read()
        cookie = {**CONSOLE, "Cookie": answer.headers["Set-Cookie"].split(";")[0]}
        return cookie, cookie if way == "local" else {"Authorization": "Bearer " + bearer}


class Device:
    """Holds a connection with a subscription and a will, and a session that is away with a delayed will."""

    def __init__(self, site, way, user):
        self.site, self.user = site, user
        self.live = site.connect(way, user, user + "/live", (user + "/will/live", "open", 1))
        assert self.live.subscribe((user + "/down", 1)) == [1]
        site.connect(way, user, user + "/away", (user + "/will/away", "open", 1, False, [(WILL_DELAY, 3600)])).disconnect(4, wait=True)

    def is_served(self, server):
        try:
            server.publish(self.user + "/down", "command", 1)
            may_publish = self.live.publish(self.user + "/up", "reading", 1) < 0x80
            if may_publish:
                self.live.message()
            else:
                self.live.nothing()
            return may_publish
        except (Closed, OSError):
            return False

    def make_wills_due(self):
        self.live.drop()
        for cid in self.user + "/live", self.user + "/away":
            admin_request(self.site.n, "DELETE", "/session/inbox", client_id=cid, tenant_id="default")


class Operator:
    """Holds a console session, the means for other requests, and a stream of all messages."""

    def __init__(self, site, way, revocation, user):
        self.site = site
        self.cookie, self.headers = site.sign_in(way, revocation, user)
        self.stream = site.open("GET", "/messages?tenant_id=default&topic_filter=secret&seconds=600", self.headers)
        assert self.stream.status == 200

    def has_rights(self):
        answers = {self.site.open("GET", "/cluster", headers).status for headers in (self.cookie, self.headers)}
        assert answers in ({200}, {401}), answers
        return answers == {200}


@slow("needs much processor time")
def test_revocation_reaches_all_that_a_user_holds(w):
    with Service(lambda *_: {"result": "allow"}) as service:
        site = Site(w, service)
        watcher, server = subscribed(site.n, "+/will/#", 1), connected(site.n)
        devices, operators = {}, {}
        for cell in itertools.product(CLIENT_LOGINS, REVOCATIONS):
            site.prepare(cell[0], "-".join(cell))
            devices[cell] = Device(site, cell[0], "-".join(cell))

        for cell, device in devices.items():
            assert device.is_served(server), cell
            site.revoke(*cell, device.user)

        # The wills that must arrive are due last, so any other would come before them.
        for cell in sorted(devices, key=STAYS_CLIENT.__contains__):
            retry(lambda: assert_equal((cell, devices[cell].is_served(server)), (cell, cell in STAYS_CLIENT)), CHANGE_TIMEOUT)
            devices[cell].make_wills_due()

        # A node has only a few streams at a time.
        for cell in itertools.product(OPERATOR_LOGINS, REVOCATIONS):
            site.prepare(cell[0], "-".join(cell))
            operator = operators[cell] = Operator(site, *cell, "-".join(cell))
            assert operator.has_rights(), cell
            site.revoke(*cell, "-".join(cell))
            if cell[1] == "none" or cell in STAYS_OPERATOR:
                assert operator.has_rights(), cell
                operator.stream.close()
            else:
                retry(lambda: assert_equal((cell, operator.has_rights()), (cell, False)), CHANGE_TIMEOUT)
                operator.stream.read()  # returns at its end

        kept = {"%s/will/%s" % (devices[cell].user, place) for cell in STAYS_CLIENT for place in ("live", "away")}
        assert_equal({watcher.message()[0] for _ in kept}, kept)
        for place in "live", "away":
            wait_logged(site.n, "topic=password-banuser/will/" + place)  # that it is dropped
        watcher.nothing()


def test_will_of_a_revoked_user_is_dropped_at_every_node(w):
    """The leader of the session decides, which has not seen the login. It publishes the will of a user that is new."""
    nodes = account_cluster(w)
    secret = command(w, nodes[0], "user", "generate", "door").strip()
    door = retry(lambda: login(nodes[1], "door", secret))
    assert door.subscribe(("door/#", 1)) == [1]

    for number, n in enumerate(nodes):
        for user in "stolen%d" % number, "honest%d" % number:
            secret = command(w, n, "user", "generate", user).strip()
            will = ("door/" + user, "open", 1, True, [(WILL_DELAY, 3600)])
            retry(lambda: login(n, user, secret, user, will=will, **PERSISTENT)).disconnect(4, wait=True)

        # The same name with another password is another user.
        command(w, n, "user", "remove", "stolen%d" % number)
        command(w, n, "user", "generate", "stolen%d" % number)
        retry(lambda: [assert_equal(admin_request(other, "GET", "/user", user_id="stolen%d" % number)[0], 200) for other in nodes])
        for user in "stolen%d" % number, "honest%d" % number:
            command(w, n, "session", "delete", user)
        assert_equal(door.message()[0], "door/honest%d" % number)

    def dropped():
        return sum(n.tail(1 << 20).count("the will is dropped: its user") for n in nodes)
    retry(lambda: assert_equal(dropped() >= len(nodes), True))
    door.nothing()


def leave_wills(n, secrets):
    for user, secret in secrets.items():
        will = ("door/" + user, "closed", 1, False, [(WILL_DELAY, 3600)])
        retry(lambda: login(n, user, secret, user, will=will, **PERSISTENT)).disconnect(4, wait=True)


def test_will_of_a_user_in_the_file_of_one_node_is_published(w):
    def prepare(n):
        n.edit("listeners = ", 'auth : { password_file = "%s"; };\nlisteners = ' % n.file("passwords", ""))
        w.tool(ctl_path(w), "passwd", os.path.join(n.dir, "passwords"), os.path.basename(n.dir), stdin="secret\n")
        with_api(n)

    nodes = w.cluster(3, prepare=prepare, auth="password")
    users = [os.path.basename(n.dir) for n in nodes]
    door = login(nodes[0], users[0], "secret")
    assert door.subscribe(("door/#", 1)) == [1]
    for n, user in zip(nodes, users):
        leave_wills(n, {user: "secret"})
        command(w, n, "session", "delete", user)
        assert_equal(door.message(), ("door/" + user, "closed"))


@slow("restores thousands of users")
def test_restore_brings_the_users_back_before_their_wills_are_checked(w):
    old, new = (account_cluster(w, 1)[0] for _ in range(2))
    passwords, backup = os.path.join(old.dir, "passwords.csv"), os.path.join(old.dir, "backup")
    command(w, old, "user", "generate-all", old.file("names", "".join("d%d\n" % number for number in range(20000))), passwords)
    with open(passwords) as f:
        secrets = dict(line.strip().split(",") for line in itertools.islice(f, 10) if line.startswith("d"))

    door = retry(lambda: login(old, "d0", secrets["d0"], "door", **PERSISTENT))
    assert door.subscribe(("door/#", 1)) == [1]
    devices = [login(old, user, secret, user, will=("door/" + user, "closed", 1)) for user, secret in secrets.items()]
    command(w, old, "backup", backup)
    command(w, new, "--yes", "restore", backup)

    door = retry(lambda: login(new, "d0", secrets["d0"], "door", **PERSISTENT))
    assert_equal({door.message()[0] for _ in devices}, {"door/" + user for user in secrets})


def test_token_is_not_revoked_with_a_device_of_the_same_name(w):
    n, = account_cluster(w, 1)
    with open(os.path.join(n.dir, "tokens"), "a") as f:
        f.write("operate:backup a-token-of-the-file\n")
    n.reload()
    command(w, n, "user", "generate", "backup")
    command(w, n, "user", "disable", "backup")
    assert_equal(api_request(n.api, "GET", "/cluster", "a-token-of-the-file")[0], 200)


def test_nobody_lifts_the_ban_of_a_higher_rank(w):
    n = w.node(config="""auth : { jwt_keys = ["@DIR@/jwks"]; jwt_audience = "mqtt"; operator_audience = "console";
        operator_roles_claim = "roles"; operator_tenant_claim = "tenant"; };\n""")
    n.file("jwks", jwks(SECRET))
    n.api = with_api(n)
    n.start().wait_ready()
    ranks = [token(sub=role, aud="console", roles=[role], tenant="default") for role in ("operate", "admin")] + [OPERATE, ADMIN]

    def ban(bearer, method, **more):
        return api_request(n.api, method, "/ban", bearer, **{"kind": "client", "name": "dev", "tenant_id": "default", **more})[0]

    for (setter_rank, setter), (rank, other) in itertools.product(enumerate(ranks), repeat=2):
        for method, more in ("PUT", {"seconds": 1}), ("DELETE", {}):
            assert ban(setter, "PUT") == 200
            assert_equal((setter_rank, rank, ban(other, method, **more)), (setter_rank, rank, 200 if rank >= setter_rank else 403))
            ban(ADMIN, "DELETE")

    # Nor does a lower rank shut a higher one out.
    boss = token(sub="boss", aud="console", roles=["cluster-admin"])
    assert ban(OPERATE, "PUT", kind="user", name="boss") == 200 and api_request(n.api, "GET", "/cluster", boss)[0] == 200
    assert ban(ADMIN, "PUT", kind="user", name="boss") == 200
    assert_equal(api_request(n.api, "GET", "/cluster", boss), (401, "this operator is refused: it is banned"))
