"""The web console without a browser: files, sign-in, sessions.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from accounts import assert_refused, login
from api import ADMIN, READ, api_node, api_request, assert_status_ok, with_api
from clock import clock_set, with_clock
from clusters import assert_voter_count
from console_page import FILES, Page, console, operator
from ctl import checked_output, ctl
from deadlines import DEADLINE
from logs import log_of
from mqtt import Client
from waiting import assert_equal, retry


def test_console_files(w):
    n, port = console(w)
    p = Page(port)
    assert p.send_request("GET", "/")[0] == 302 and p.headers["Location"] == "/console/"
    status, text = p.send_request("GET", "/console/", own=False)
    assert status == 200 and "app.js" in text and p.headers["Content-Type"].startswith("text/html")
    assert "frame-ancestors 'none'" in p.headers["Content-Security-Policy"] and "unsafe" not in p.headers["Content-Security-Policy"]
    assert p.headers["X-Content-Type-Options"] == "nosniff"
    assert p.send_request("GET", "/console/", If_None_Match=p.headers["ETag"]) == (304, "")
    assert p.send_request("GET", "/console/pages/overview.js")[0] == 200
    for path in ("/console/../bilrostd.conf", "/console/%2e%2e/Makefile", "/console/pages", "/console//etc/passwd", "/console/x"):
        assert p.send_request("GET", path)[0] in (400, 401, 404), path
    assert api_request(port, "PUT", "/console/", token=ADMIN)[0] == 400
    n, port = api_node(w, config='console_dir = "";')
    assert Page(port).send_request("GET", "/console/")[0] == 401


def test_console_session_has_the_role_of_its_user(w):
    """Until the role is removed, the password changes or the user signs out."""
    n, port = console(w)
    p = Page(port)
    assert p.who() == {}
    operator(w, n, "ann", "read")
    status, text = p.sign_in("ann", "secret")
    assert status == 200 and json.loads(text)["role"] == "read", text
    assert "HttpOnly" in p.headers["Set-Cookie"] and "SameSite=Strict" in p.headers["Set-Cookie"]
    assert p.who()["name"] == "ann" and p.send_request("GET", "/cluster")[0] == 200 and p.headers["Cache-Control"] == "no-store"
    assert p.send_request("PUT", "/user", {}, user_id="ann", operator="admin")[0] == 403
    checked_output(ctl(w, n, "user", "operator", "ann", "admin"))
    retry(lambda: assert_status_ok(p.send_request("PUT", "/user", {"newPassword": "other"}, user_id="ann")))  # which ends the session
    retry(lambda: assert_signed_out(p))
    assert p.sign_in("ann", "secret")[0] == 401 and p.sign_in("ann", "other")[0] == 200
    for change in ("disable", "enable"):
        checked_output(ctl(w, n, "user", change, "ann"))
        retry(lambda: assert_signed_out(p))
    assert p.sign_in("ann", "other")[0] == 200
    assert p.send_request("DELETE", "/console/session")[0] == 200 and p.who() == {} and p.send_request("GET", "/cluster")[0] == 401
    assert p.sign_in("ann", "other")[0] == 200
    checked_output(ctl(w, n, "user", "operator", "ann", "no"))
    retry(lambda: assert_signed_out(p))
    assert p.sign_in("ann", "other")[0] == 401
    text = log_of(n)
    assert "POST /console/session" in text and "by ann at 127.0.0.1: 401" in text and "secret" not in text


def assert_signed_out(p):
    assert p.send_request("GET", "/cluster")[0] == 401


def test_console_session_expires(w):
    """After half an hour without a request, and after twelve hours in any case."""
    def console_with_clock(n):
        with_clock([0])(n)
        n.edit("data_dir", 'console_dir = "%s";\ndata_dir' % FILES)
        ports.append(with_api(n))
    ports = []
    (n,) = w.cluster(1, prepare=console_with_clock)
    p, ahead = Page(ports[0]), 0
    retry(lambda: assert_equal(api_request(ports[0], "GET", "/readyz", token=READ)[0], 200))
    assert p.sign_in(token=ADMIN)[0] == 200
    for _ in range(24):
        ahead += 1790
        clock_set(n, ahead, "boot")
        assert p.send_request("GET", "/cluster")[0] == 200, ahead
    clock_set(n, ahead + 300, "boot")
    assert_signed_out(p)
    assert p.sign_in(token=ADMIN)[0] == 200 and p.send_request("GET", "/cluster")[0] == 200
    clock_set(n, ahead + 300 + 1810, "boot")
    assert_signed_out(p)


def test_console_sign_in_waits_until_the_node_knows_all_users(w):
    """Right after a start: without the others it cannot know whether a user was removed."""
    ports = []
    nodes = w.cluster(3, prepare=lambda n: (n.edit("data_dir", 'console_dir = "%s";\ndata_dir' % FILES), ports.append(with_api(n))))
    for p in ports:  # before that, the first node has a quorum alone, or the second one has no vote
        retry(lambda: assert_voter_count(p, 3))
    operator(w, nodes[0], "ann", "read")
    for n in nodes:
        n.kill()
    nodes[0].start()

    def sign_in():  # on a busy machine, a start and an election can take longer than the 9 s that a request waits
        for _ in range(10):
            began = time.monotonic()
            got = Page(ports[0]).sign_in("ann", "secret")
            if got[0] != 503 or time.monotonic() - began < 8.5:
                break
        return got
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(sign_in)
        time.sleep(1)
        assert not answer.done()
        nodes[1].start()
        assert answer.result()[0] == 200, answer.result()


def test_console_sign_in_with_a_token(w):
    n, port = console(w)
    p = Page(port)
    assert p.sign_in(token="wrong-token-0123456789")[0] == 401
    assert p.sign_in(token=ADMIN)[0] == 200 and p.who()["role"] == "admin" and p.send_request("GET", "/cluster")[0] == 200
    with open(os.path.join(n.dir, "tokens"), "w") as f:
        f.write("read %s\n" % READ)
    n.reload()
    assert_signed_out(p)


def test_console_rejects_cross_site_requests(w):
    n, port = console(w, 'console_names = ["console.example.org"];\n')
    p = Page(port)
    assert p.sign_in(token=ADMIN)[0] == 200
    here = "http://127.0.0.1:%d" % port
    assert p.send_request("PUT", "/drain", own=False)[0] == 401  # a form cannot set this header
    for origin in ("http://evil.example", "null", "http://127.0.0.1:1", here + ".evil.example"):
        assert p.send_request("GET", "/cluster", Origin=origin)[0] == 401, origin
        assert p.send_request("POST", "/console/session", {"token": ADMIN}, Origin=origin)[0] == 403, origin
    assert p.send_request("GET", "/cluster", Origin=here)[0] == 200
    cookie = p.cookie
    for name, status in (("evil.example:%d" % port, 403), ("localhost:1", 200), ("[::1]:80", 200), ("Console.Example.org", 200)):
        p = Page(port, name)  # a host name of another site that resolves to this node
        assert p.send_request("GET", "/console/session")[0] == status, name
        p.cookie = cookie
        assert p.send_request("GET", "/cluster")[0] == (200 if status == 200 else 401), name


def test_console_rejects_invalid_sign_ins(w):
    n, port = console(w)
    retry(lambda: checked_output(ctl(w, n, "user", "add", "ann", stdin="x\n")))  # the node has the users
    for body, status in (({"user": 5, "password": 6}, 400), ({"user": "", "password": ""}, 401), ([], 400), (None, 400)):
        retry(lambda body=body, status=status: assert_equal(Page(port).send_request("POST", "/console/session", body)[0], status))
    assert Page(port).send_request("PUT", "/console/session", {})[0] == 400 and Page(port).who() == {}


def test_console_delays_password_guessing(w):
    n, port = console(w)
    operator(w, n, "ann", "read")
    p = Page(port)
    retry(lambda: assert_status_ok(p.sign_in("ann", "secret")))  # the node has the users, and earlier answers are not counted
    answers = [p.sign_in("ann", "guess %d" % i)[0] for i in range(8)]
    assert answers[:4] == [401] * 4 and 429 in answers, answers
    retry(lambda: assert_status_ok(p.sign_in("ann", "secret")), DEADLINE)
    assert [p.sign_in("ann", "x")[0] for i in range(4)] == [401] * 4  # counting starts again


def test_console_parameters_can_have_any_characters(w):
    """Browsers send only Latin-1 in headers, and strip blanks at the ends."""
    n, port = console(w)
    for name in (" blank ", "ümläut €", "line\nline", "100 %", "%41", "<b>x</b>"):
        quoted = urllib.parse.quote(name, safe="")
        assert api_request(port, "PUT", "/user", token=ADMIN, body=b'{"newPassword": "x"}', header_encoding="percent", create="true",
                           user_id=quoted) == (200, "OK"), name
        status, text = api_request(port, "GET", "/user", token=READ, header_encoding="percent", user_id=quoted)
        assert status == 200 and json.loads(text)["name"] == name, text
    for wrong in ("%", "%4", "%zz", "a%00b"):
        assert api_request(port, "GET", "/user", token=READ, header_encoding="percent", user_id=wrong)[0] == 400, wrong
    assert "line\nline" not in log_of(n)


def test_console_passwords_are_hashed_by_the_node(w):
    n = w.node(auth="password")
    port = with_api(n)
    n.start()
    put = dict(token=ADMIN, user_id="ann", create="if-missing")
    retry(lambda: assert_status_ok(api_request(port, "PUT", "/user", body=b'{"newPassword": "geheim"}', **put)))
    text = api_request(port, "GET", "/user", token=ADMIN, user_id="ann")[1]
    assert "geheim" not in text and json.loads(text)["password"].startswith("$argon2id$")
    login(n, "ann", "geheim")
    assert_refused(n, "ann", "secret")
    assert api_request(port, "PUT", "/user", body=b'{"newPassword": ""}', **put)[0] == 400
    assert api_request(port, "PUT", "/user", body=b'{"newPassword": 7}', **put)[0] == 400


def test_history_has_rates_of_all_nodes(w):
    ports = []
    nodes = w.cluster(2, prepare=lambda n: ports.append(with_api(n)))
    port = ports[0]
    retry(lambda: [checked_output(ctl(w, n, "ready")) for n in nodes])
    c = Client(nodes[1].port, 5)
    c.connect("c")

    def seen():
        c.publish("a", b"x", qos=0)
        h = history(port)
        assert h["periodSeconds"] == 5 and h["incomplete"] == [] and len(h["nodes"]) == 2
        assert sorted(n["connections"][-1] for n in h["nodes"]) == [0, 1] and any(n["publishedPerSecond"][-1] for n in h["nodes"])
    retry(seen, DEADLINE)
    assert [len(n["connections"]) for n in history(port, limit="1")["nodes"]] == [1, 1]


def history(port, **headers):
    return json.loads(api_request(port, "GET", "/history", token=READ, **headers)[1])
