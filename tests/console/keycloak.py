"""Keycloak and Apache, set up by the recipe in LOGINS.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import textwrap
import urllib.parse
import urllib.request

from case_runner import MissingTool
from certificates import issue_certificate, make_authority
from deadlines import DEADLINE
from failures import keep_log
from paths import TOP
from ports import free_port
from waiting import retry

HOME = os.path.join(TOP, "build/keycloak")
APACHE = "/usr/sbin/apache2"
MODULES = "mpm_event authn_core authz_core authz_user socache_shmcb ssl headers proxy proxy_http auth_openidc".split()


class Recipe:
    """The blocks of the recipe, with addresses on this host.  The provider and the proxy are different sites."""

    def __init__(self):
        self.dir, self.servers = tempfile.mkdtemp(prefix="bilrost-keycloak-"), {}
        self.provider_port, self.proxy_port = free_port(), free_port()
        self.provider, self.proxy = "http://127.0.0.1:%d" % self.provider_port, "https://localhost:%d" % self.proxy_port
        self.authority = make_authority(None, self.dir, "authority")

        with open(os.path.join(TOP, "docs/LOGINS.md")) as f:
            text = re.search(r"### A recipe for Keycloak\n(.*?)\n## ", f.read(), re.S).group(1)
        text = text.replace("https://id.example.org", self.provider).replace("https://admin.example.org", self.proxy)
        self.steps = [[textwrap.dedent(block) for block in re.findall(r"^    .*\n(?:\n?    .*\n)*", step, re.M)]
                      for step in re.split(r"^\*\*\d\. ", text, flags=re.M)]

    def start(self, name, port, *argv, env=None):
        with open(os.path.join(self.dir, name + ".log"), "w") as log:
            self.servers[name] = subprocess.Popen(argv, stdout=log, stderr=log, env=env, start_new_session=True)
        retry(lambda: socket.create_connection(("127.0.0.1", port)).close(), 4 * DEADLINE)

    def stop(self, name):
        server = self.servers.pop(name)
        os.killpg(server.pid, signal.SIGKILL)
        server.wait()
        keep_log(os.path.join(self.dir, name + ".log"))

    def start_keycloak(self):
        if not os.path.exists(os.path.join(HOME, "prepared")):
            raise AssertionError("run tests/console/get-keycloak first")
        env = dict(os.environ, KC_BOOTSTRAP_ADMIN_USERNAME="admin", KC_BOOTSTRAP_ADMIN_PASSWORD="admin",
                   JAVA_OPTS_APPEND="-XX:TieredStopAtLevel=1", DBUS_SYSTEM_BUS_ADDRESS="unix:path=%s/no-bus" % self.dir)
        self.start("keycloak", self.provider_port, HOME + "/bin/kc.sh", "start", "--optimized", "--cache=local", "--http-enabled=true",
                   "--http-host=127.0.0.1", "--http-port=%d" % self.provider_port, "--hostname=" + self.provider, env=env)
        retry(self.sign_in_as_admin, 4 * DEADLINE)

    def sign_in_as_admin(self):
        self.shell("kcadm.sh config credentials --server %s --realm master --user admin --password admin" % self.provider)

    def start_apache(self, api, scope):
        if not os.path.exists(APACHE):
            raise MissingTool("apache2")
        for source, name in zip(issue_certificate(None, self.dir, self.authority, "localhost"), ("admin.pem", "admin.pem.key")):
            shutil.copy(source, os.path.join(self.dir, name))

        site = self.steps[5][0].replace("/etc/ssl", self.dir).replace("127.0.0.1:8091", api).replace("OIDCScope openid", 'OIDCScope "%s"' % scope)
        site = site.replace("*:443", "*:%d" % self.proxy_port).replace("admin.example.org", "localhost")
        lines = ["LoadModule %s_module /usr/lib/apache2/modules/mod_%s.so" % (name, name) for name in MODULES]
        lines += ["ServerName localhost", "Listen 127.0.0.1:%d" % self.proxy_port, "PidFile apache.pid", "ErrorLog apache.log",
                  "User #65534", "Group #65534", site]
        with open(os.path.join(self.dir, "apache.conf"), "w") as f:
            f.write("\n".join(lines))
        self.start("apache", self.proxy_port, APACHE, "-d", self.dir, "-f", "apache.conf", "-DFOREGROUND")

    def shell(self, script, socket_path=""):
        """Runs commands of the recipe.  Their variables stay for later calls."""
        frame = ('kcadm.sh() { "$KEYCLOAK/bin/kcadm.sh" "$@" --config kcadm.json; }\n'
                 'bilrostctl() { "$TOP/build/bilrostctl" -H "unix:$SOCKET" "$@"; }\n'
                 'touch variables; . ./variables\n%s\necho "console=${console:-}" >variables')
        env = dict(os.environ, KEYCLOAK=HOME, TOP=TOP, SOCKET=socket_path, KC_OPTS="-XX:TieredStopAtLevel=1")
        r = subprocess.run(["bash", "-ec", frame % script], cwd=self.dir, env=env, capture_output=True, text=True, timeout=4 * DEADLINE, check=False)
        assert r.returncode == 0, (script, r.stderr)
        return r.stdout

    def tokens(self, realm="iot", **form):
        url = "%s/realms/%s/protocol/openid-connect/token" % (self.provider, realm)
        with urllib.request.urlopen(url, urllib.parse.urlencode(form).encode(), timeout=DEADLINE) as answer:
            return json.load(answer)

    def admin(self, method, path, body=None):
        """What an administrator does beyond the recipe.  This is faster than kcadm.sh."""
        token = self.tokens("master", grant_type="password", client_id="admin-cli", username="admin", password="admin")["access_token"]
        request = urllib.request.Request("%s/admin/realms/iot%s" % (self.provider, path), None if body is None else json.dumps(body).encode(),
                                         {"Authorization": "Bearer " + token, "Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=DEADLINE) as answer:
            return json.loads(answer.read() or "null")

    def set_role(self, method, user, client, role):
        """POST gives the role, and DELETE takes it."""
        user_id = self.admin("GET", "/users?exact=true&username=" + user)[0]["id"]
        client_id = self.admin("GET", "/clients?clientId=" + client)[0]["id"]
        self.admin(method, "/users/%s/role-mappings/clients/%s" % (user_id, client_id), [self.admin("GET", "/clients/%s/roles/%s" % (client_id, role))])

    def close(self):
        for name in list(self.servers):
            self.stop(name)
        shutil.rmtree(self.dir, ignore_errors=True)
