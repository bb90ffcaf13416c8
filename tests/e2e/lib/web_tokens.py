"""Signs JSON Web Tokens, and logs in with them.  SPDX-License-Identifier: Apache-2.0"""
import base64
import hashlib
import hmac
import json
import time

from mqtt import CONNACK, Client

SECRET = b"a secret of at least 32 bytes for HS256"


def base64url(raw):
    return base64.urlsafe_b64encode(raw).rstrip(b"=").decode()


def signed(sign, header, claims):
    text = base64url(json.dumps(header).encode()) + "." + base64url(json.dumps(claims).encode())
    return text + "." + base64url(sign(text.encode()))


def signed_with_secret(claims, secret=SECRET):
    return signed(lambda text: hmac.new(secret, text, hashlib.sha256).digest(), {"alg": "HS256", "typ": "JWT"}, claims)


def token(secret=SECRET, **claims):
    return signed_with_secret({"sub": "ann", "exp": int(time.time()) + 600, **claims}, secret)


def jwks(*secrets):
    return json.dumps({"keys": [{"kty": "oct", "alg": "HS256", "k": base64url(s)} for s in secrets]})


def jwt_node(w, more=""):
    n = w.node(auth="jwt", config='auth : { jwt_keys = ["@DIR@/jwks"]; %s };\n' % more)
    n.file("jwks", jwks(SECRET))
    return n


def jwt_login(port, password, version=5, client_id="x", **kw):
    """The client and the reason code of its CONNACK."""
    c = Client(port, version)
    c.connect(client_id, ok=False, user="ignored", password=password, **kw)
    return c, c.expect(CONNACK).reason
