"""A node with a password file, and the AUTH packets of SCRAM.  SPDX-License-Identifier: Apache-2.0"""
import base64
import hashlib
import hmac
import os

from case_runner import MissingTool
from mqtt import AUTH, CONNACK, Client, props

ACL = """user alice
topic readwrite a/#
topic deny a/secret
pattern readwrite own/%u/#
"""
METHOD, DATA = 0x15, 0x16


def password_node(w, auth="password", config=""):
    ctl = os.path.join(os.path.dirname(w.args.broker), "bilrostctl")
    if not os.path.exists(ctl):
        raise MissingTool("bilrostctl")
    n = w.node(auth=auth,
               config='auth : { password_file = "@DIR@/passwords"; acl_file = "@DIR@/acl"; };\n' + config)
    n.file("acl", ACL)
    path = n.file("passwords", "")
    w.tool(ctl, "passwd", path, "alice", stdin="secret\n")
    w.tool(ctl, "passwd", "-s", path, "sam", stdin="pencil\n")
    return n.start()


def auth_send(c, reason, data, method="SCRAM-SHA-256"):
    c.send(AUTH, 0, bytes([reason]) + props([(METHOD, method), (DATA, data)]))


class Scram:
    """The client's side of RFC 7677."""

    def __init__(self, user, password):
        self.password, self.first = password.encode(), "n=%s,r=fyko+d2lbbFgONRv9qkxdawL" % user

    def begin(self):
        return ("n,," + self.first).encode()

    def proof(self, challenge):
        self.nonce, salt, count = [x[2:] for x in challenge.decode().split(",")]
        salted = hashlib.pbkdf2_hmac("sha256", self.password, base64.b64decode(salt), int(count))
        key = hmac.new(salted, b"Client Key", "sha256").digest()
        last = "c=biws,r=" + self.nonce
        self.text = (self.first + "," + challenge.decode() + "," + last).encode()
        sign = hmac.new(hashlib.sha256(key).digest(), self.text, "sha256").digest()
        self.server = hmac.new(hmac.new(salted, b"Server Key", "sha256").digest(), self.text, "sha256").digest()
        return last.encode() + b",p=" + base64.b64encode(bytes(a ^ b for a, b in zip(key, sign)))

    def is_server(self, last):
        return last == b"v=" + base64.b64encode(self.server)


def scram_connect(port, user, password, cid=None):
    """The client and the answer to its CONNECT."""
    c, s = Client(port, 5), Scram(user, password)
    c.connect(cid or "scram-" + user, ok=False, p=[(METHOD, "SCRAM-SHA-256"), (DATA, s.begin())])
    ask = c.recv()
    if ask.kind == CONNACK and ask.reason:
        return c, ask
    assert ask.kind == AUTH and ask.reason == 0x18 and ask.prop(METHOD) == "SCRAM-SHA-256"
    auth_send(c, 0x18, s.proof(ask.prop(DATA)))
    ack = c.expect(CONNACK)
    assert ack.reason or (s.is_server(ack.prop(DATA)) and ack.prop(METHOD) == "SCRAM-SHA-256")
    return c, ack
