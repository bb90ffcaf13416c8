"""A node with a password file, and the AUTH packets of SCRAM.  SPDX-License-Identifier: Apache-2.0"""
import os

from mqtt import AUTH, props

ACL = """user alice
topic readwrite a/#
topic deny a/secret
pattern readwrite own/%u/#
"""
METHOD, DATA = 0x15, 0x16


def password_node(w, auth="password", config=""):
    ctl = os.path.join(os.path.dirname(w.args.broker), "bilrostctl")
    if not os.path.exists(ctl):
        raise w.skip("bilrostctl is not built")
    n = w.node(auth=auth,
               config='auth : { password_file = "@DIR@/passwords"; acl_file = "@DIR@/acl"; };\n' + config)
    n.file("acl", ACL)
    path = n.file("passwords", "")
    w.tool(ctl, "passwd", path, "alice", stdin="secret\n")
    w.tool(ctl, "passwd", "-s", path, "sam", stdin="pencil\n")
    return n.start()


def auth_send(c, reason, data, method="SCRAM-SHA-256"):
    c.send(AUTH, 0, bytes([reason]) + props([(METHOD, method), (DATA, data)]))
