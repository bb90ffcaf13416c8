"""A cluster whose nodes have a listener for every login method.  SPDX-License-Identifier: Apache-2.0"""
import json
import os

from accounts import CHANGE_TIMEOUT, assert_disconnected
from api import admin_request, expect_ok, with_api
from certificates import issue_certificate, make_authority, tls
from ctl import checked_output, ctl
from mqtt import CONNACK, Client
from passwords import scram_connect
from programs import copy_plugin
from waiting import assert_equal, retry
from web_tokens import SECRET, jwks, token

METHODS = ("anonymous", "certificate", "plugin", "jwt", "http", "password", "scram")
BANNED, KICKED, NOT_AUTHORIZED = 0x8A, 0x98, 0x87


class LoginCluster:
    """The user ann can log in with every method. service: an HTTP service that allows all logins."""

    def __init__(self, w, count, service):
        self.w, self.service, home = w, service, w.node()
        self.ca = make_authority(w, home.dir, "ca")
        self.server, self.ann = (issue_certificate(w, home.dir, self.ca, cn) for cn in ("server", "ann"))
        self.plugin, self.keys = copy_plugin("door", os.path.join(home.dir, "door.so")), home.file("jwks", jwks(SECRET))
        self.nodes = w.cluster(count, prepare=self.prepare)
        self.set_password("secret")

    def prepare(self, n):
        n.edit("workers = %d;" % self.w.args.workers, 'workers = 2; plugins = ["%s=secret"];\nauth : { jwt_keys = ["%s"]; http_login = "%s"; };'
               % (self.plugin, self.keys, self.service.url("/login")))
        n.api, n.ports = with_api(n), {}
        keys = 'certFile = "%s"; keyFile = "%s"; trustCertsFile = "%s"; clientAuth = "REQUIRE";' % (*self.server, self.ca[0])
        for method in METHODS:
            port = n.ports[method] = n.add_listener("tls", keys) if method == "certificate" else n.add_listener("tcp")
            n.edit(':%d"; auth = "anonymous"' % port, ':%d"; auth = "%s"' % (port, method))

    def ctl(self, *argv, **kw):
        return checked_output(ctl(self.w, self.nodes[0], *argv, **kw))

    def set_password(self, password):
        """SCRAM keys also verify a plain password."""
        path = self.nodes[0].file("passwords", "")
        self.w.tool(os.path.join(os.path.dirname(self.w.args.broker), "bilrostctl"), "passwd", "-s", path, "ann", stdin=password + "\n")
        with open(path) as f:
            body = json.dumps({"password": f.read().strip().split(":", 1)[1]}).encode()
        expect_ok(admin_request(self.nodes[0], "PUT", "/user", body, user_id="ann", create="if-missing"))

    def login(self, n, method, cid, password="secret"):
        """The client and the reason code of its CONNACK."""
        if method == "scram":
            c, ack = scram_connect(n.ports[method], "ann", password, cid)
            return c, ack.reason
        c = tls(n.ports[method], self.ca[0], self.ann) if method == "certificate" else Client(n.ports[method], 5)
        credentials = {} if method in ("anonymous", "certificate") else {"user": "ann", "password": token() if method == "jwt" else password}
        c.connect(cid, ok=False, **credentials)
        return c, c.expect(CONNACK).reason

    def admitted(self, n, method, cid, password="secret"):
        """Waits for the latest change to reach the node."""
        def attempt():
            c, reason = self.login(n, method, cid, password)
            assert_equal((method, reason), (method, 0))
            return c
        return retry(attempt, CHANGE_TIMEOUT)

    def assert_banned(self, n, cid):
        for method in METHODS:
            assert_equal((method, self.login(n, method, cid)[1]), (method, BANNED))

    def check_bans(self):
        clients = [self.admitted(n, m, "%s-%d" % (m, i)) for i, n in enumerate(self.nodes) for m in METHODS]
        self.ctl("ban", "address", "127.0.0.1")
        for c in clients:
            assert_disconnected(c, KICKED)
        for n in self.nodes:
            self.assert_banned(n, "any")
        self.ctl("unban", "address", "127.0.0.1")

    def check_roles_and_passwords(self):
        """Also that a message from each node reaches each node."""
        self.ctl("role", "set", "device", "readwrite up/#")
        self.ctl("user", "roles", "ann", "device")
        clients = [self.admitted(n, "password", "c%d" % i) for i, n in enumerate(self.nodes)]
        for c in clients:
            retry(lambda: assert_equal(c.publish("down/x", "", 1), NOT_AUTHORIZED), CHANGE_TIMEOUT)
        readers = [self.admitted(n, "scram", "r%d" % i) for i, n in enumerate(self.nodes)]
        for r in readers:
            assert_equal(r.subscribe(("up/#", 1)), [1])
        for i, c in enumerate(clients):
            assert_equal(c.publish("up/x", str(i), 1), 0)
        for r in readers:
            assert_equal(sorted(int(r.message()[1]) for _ in clients), list(range(len(clients))))
        self.ctl("role", "set", "device", "readwrite down/#")
        for c in clients:
            retry(lambda: assert_equal(c.publish("down/x", "", 1), 0x10), CHANGE_TIMEOUT)
        self.set_password("new")
        for i, (n, c) in enumerate(zip(self.nodes, clients)):
            assert_disconnected(c)
            assert_equal(self.login(n, "password", "c%d" % i, "new")[1], 0)
        assert_equal(self.login(self.nodes[-1], "password", "old")[1], 0x86)
        self.set_password("secret")

    def check_restart(self, n):
        """The first logins at a node already see a ban from the time when it was down."""
        assert n is not self.nodes[0]
        n.kill()
        retry(lambda: self.ctl("ban", "client", "evil"))
        n.start()
        for port in n.ports.values():
            retry(lambda port=port: Client(port).drop())
        self.assert_banned(n, "evil")
        n.wait_ready()
