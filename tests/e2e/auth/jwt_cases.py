"""Logins with JSON Web Tokens that the test signs.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil
import subprocess
import time

from case_runner import MissingTool
from deadlines import scaled
from mqtt import DISCONNECT
from web_tokens import jwks, jwt_login, jwt_node, signed, token


def test_login_with_a_token(w):
    """The access rules are in the token. The log has the reason of a refusal, the answer to the client does not."""
    n = jwt_node(w, 'jwt_audience = "mqtt"; jwt_client_claim = "device";').start()
    good = {"aud": ["mqtt", "web"], "device": "x", "acl": ["readwrite up/%c/#", "read news/%u", "deny up/x/secret"]}
    for version in (4, 5):
        c, reason = jwt_login(n.port, token(**good), version)
        assert reason == 0
        assert c.subscribe(("up/x/1", 1), ("news/ann", 1), ("up/y/1", 1))[:2] == [1, 1]
        assert c.publish("up/x/1", "yes", 1) in (None, 0)
        assert c.message() == ("up/x/1", "yes")
        if version == 5:
            assert [c.publish(t, "no", 1) for t in ("up/y/1", "news/ann", "up/x/secret")] == [0x87] * 3
        c.drop()
    now = int(time.time())
    for want, password in (("the token has expired", token(**{**good, "exp": now - 60})),
                           ("the token is not valid yet", token(**good, nbf=now + 600)),
                           ("the token is for another audience", token(**{**good, "aud": "web"})),
                           ("the token is for another client identifier", token(**{**good, "device": "y"})),
                           ("the signature of the token is wrong", token(b"another secret of at least 32 bytes", **good)),
                           ("the algorithm of the token is not allowed", signed(lambda _: b"", {"alg": "none"}, good))):
        assert [jwt_login(n.port, password, v)[1] for v in (4, 5)] == [0x04, 0x86], want
        assert want in n.tail(3000), n.tail(3000)
    assert jwt_login(n.port, "secret")[1] == 0x87  # no method accepts it
    assert jwt_login(n.port, "")[1] == 0x87


def test_connection_ends_when_its_token_expires(w):
    """Also for an idle connection. 30 s of tolerance for clocks."""
    n = jwt_node(w).start()
    short, reason = jwt_login(n.port, token(exp=time.time() - 30 + scaled(6)), client_id="short")
    older, reason4 = jwt_login(n.port, token(exp=time.time() - 30 + scaled(6)), 4, "older")
    longer, reason5 = jwt_login(n.port, token(), client_id="longer")
    assert (reason, reason4, reason5) == (0, 0, 0)
    assert short.expect(DISCONNECT).reason == 0x87
    short.closed()
    older.closed()
    assert "the token has expired" in n.tail(3000)
    assert longer.subscribe(("a", 1)) == [1]


def test_token_keys_are_reloaded(w):
    n = jwt_node(w).start()
    new = b"the next secret of at least 32 bytes"
    c, reason = jwt_login(n.port, token(), client_id="before")
    assert reason == 0 and jwt_login(n.port, token(new))[1] == 0x86
    n.file("jwks", jwks(new))
    n.reload()
    assert jwt_login(n.port, token(new))[1] == 0 and jwt_login(n.port, token())[1] == 0x86
    assert c.subscribe(("a", 1)) == [1]  # the client stays connected
    n.file("jwks", "{}")
    n.reload("has no key that verifies tokens")
    assert jwt_login(n.port, token(new))[1] == 0  # the old keys remain


def test_tokens_and_passwords_together(w):
    """Public keys of an identity provider. A password that is no token is checked against the password file."""
    ctl = os.path.join(os.path.dirname(w.args.broker), "bilrostctl")
    if not os.path.exists(ctl) or not shutil.which("openssl"):
        raise MissingTool("bilrostctl or openssl")
    n = w.node(auth='jwt", "password', config='auth : { jwt_keys = ["@DIR@/public.pem"]; password_file = "@DIR@/passwords"; };\n')
    n.edit('auth = "jwt", "password"', 'auth = ["jwt", "password"]')
    key = os.path.join(n.dir, "key.pem")
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
    subprocess.run(["openssl", "rsa", "-in", key, "-pubout", "-out", os.path.join(n.dir, "public.pem")], check=True, capture_output=True)
    w.tool(ctl, "passwd", n.file("passwords", ""), "ignored", stdin="secret\n")
    n.start()

    def sign(text):
        return subprocess.run(["openssl", "dgst", "-sha256", "-sign", key], input=text, check=True, capture_output=True).stdout

    assert jwt_login(n.port, signed(sign, {"alg": "RS256"}, {"sub": "ann"}))[1] == 0
    with open(os.path.join(n.dir, "public.pem"), "rb") as f:
        assert jwt_login(n.port, token(f.read()))[1] == 0x86  # the public key is no secret
    assert jwt_login(n.port, "secret")[1] == 0
    assert jwt_login(n.port, "wrong")[1] == 0x86
