"""The requests of a page of the web console.  SPDX-License-Identifier: Apache-2.0"""
import http.client
import json
import os

from api import api_node
from ctl import checked_output, ctl
from deadlines import DEADLINE
from paths import TOP

FILES = os.path.join(TOP, "console")


class Page:
    """Requests that a page of the console, or of another site, can send."""

    def __init__(self, port, host=None):
        self.port, self.host, self.cookie, self.headers = port, host or "127.0.0.1:%d" % port, None, {}

    def send_request(self, method, path, body=None, own=True, **headers):
        c = http.client.HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE)
        c.putrequest(method, path, skip_host=True)
        c.putheader("Host", self.host)
        if own:
            c.putheader("X-Bilrost-Console", "1")
        if self.cookie:
            c.putheader("Cookie", "other=1; " + self.cookie)
        for name, value in headers.items():
            c.putheader(name.replace("If_", "If-").replace("None_", "None-"), value)
        data = json.dumps(body).encode() if body is not None else b""
        c.putheader("Content-Length", str(len(data)))
        c.endheaders(data)
        r = c.getresponse()
        self.headers, text = r.headers, r.read().decode()
        if r.headers["Set-Cookie"]:
            self.cookie = r.headers["Set-Cookie"].split(";")[0]
        c.close()
        return r.status, text

    def sign_in(self, user=None, password=None, **more):
        return self.send_request("POST", "/console/session", dict(user=user, password=password) if user else more)

    def who(self):
        status, text = self.send_request("GET", "/console/session")
        assert status == 200, text
        return json.loads(text)


def console(w, conf="", **kw):
    n, port = api_node(w, config='console_dir = "%s";\n%s' % (FILES, conf), **kw)
    return n, port


def operator(w, n, name, role, password="secret"):
    checked_output(ctl(w, n, "user", "add", name, stdin=password + "\n"))
    checked_output(ctl(w, n, "user", "operator", name, role))
