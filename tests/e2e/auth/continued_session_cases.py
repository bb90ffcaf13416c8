"""A client that continues a session gets only what it may read now.  SPDX-License-Identifier: Apache-2.0"""
import os
import re
import threading

from api import api_request, wait_detached, with_api
from case_runner import slow
from certificates import issue_certificate, make_authority, tls
from clusters import wait_three_voters
from ctl import checked_output, ctl, ctl_path
from deadlines import DEADLINE
from logs import wait_logged
from mqtt import CLOSED, PUBACK, PUBLISH, Client
from programs import copy_plugin
from queues import publish_all
from service import Service, access_node, auth_count
from waiting import assert_equal, retry
from web_tokens import jwt_node, token

ALLOW, DENY = {"result": "allow"}, {"result": "deny"}


def connect(n, user, cid="tablet", want=0, p=(), c=None, password=None):
    """By default the password is a token with rules, which services ignore."""
    c = c or Client(n.port, 5)
    rules = {} if user == "backend" else {"acl": ["read %u/#", "read all/#"]}
    c.connect(cid, clean=False, ok=False, user=user, password=password or token(sub=user, **rules), p=[(0x11, 600), *p])
    assert_equal(c.connect_result(), want)
    return c


def denied_counts(n):
    """Of QoS 0, and of QoS 1 and 2."""
    lines = re.findall(r'^mqtt_dropped_messages_total{(.*not_authorized.*)} (\d+)', api_request(n.api, "GET", "/metrics")[1], re.M)
    return [sum(int(count) for labels, count in lines if ('qos="0"' in labels) == is_qos0) for is_qos0 in (True, False)]


def own_topics(path, fields):
    user = fields["username"]
    return ALLOW if path == "/login" or user == "backend" or fields["topic"].split("/")[0] in (user, "all") else DENY


def check_replay(n, backend):
    """Ann leaves in the middle of her retained messages."""
    for i in range(130):
        backend.publish("ann/old/%d" % i, "private", 1, retain=True, wait=False)
    for _ in range(130):
        assert backend.expect(PUBACK).reason < 0x80
    ann = connect(n, "ann", "phone", p=[(0x21, 1)])
    ann.acks = False
    assert ann.subscribe(("all/#", 1), ("ann/old/#", 1)) == [1, 1]
    assert ann.expect(PUBLISH).topic.startswith("ann/old/")
    ann.disconnect(wait=True)
    bob = connect(n, "bob", "phone")
    for i in range(10):
        assert backend.publish("all/%d" % i, "", 1) == 0
        assert bob.message()[0] == "all/%d" % i
    bob.nothing()


def check_second_user(n):
    """Messages in flight, queued and new ones, and those of a shared subscription."""
    backend = connect(n, "backend", "backend")
    ann = connect(n, "ann")
    ann.acks = False
    assert ann.subscribe(("all/#", 1), ("ann/in/#", 2), ("$share/g/ann/jobs", 1)) == [1, 2, 1]
    assert backend.publish("ann/in/flight", "private", 2) == 0
    assert ann.expect(PUBLISH).topic == "ann/in/flight"
    ann.disconnect(wait=True)
    wait_detached(n.api, "tablet")  # until then, a message of QoS 0 goes to her closed connection
    for topic, qos in (("ann/in/queued", 1), ("ann/jobs", 1), ("ann/in/queued", 0), ("all/1", 1)):
        backend.publish(topic, "private", qos)
    bob = connect(n, "bob")
    assert bob.message()[0] == "all/1"
    worker = connect(n, "ann", "worker")
    assert worker.subscribe(("$share/g/ann/jobs", 1)) == [1]
    for topic, qos in [("ann/in/new", 0), ("ann/in/new", 1)] + [("ann/jobs", 0)] * 8 + [("all/2", 1)]:
        backend.publish(topic, "private", qos)
    assert bob.message()[0] == "all/2"
    assert [worker.message()[0] for _ in range(9)] == ["ann/jobs"] * 9
    retry(lambda: assert_equal(denied_counts(n), [2, 3]))
    bob.nothing()
    wait_logged(n, "the session takes no messages of this group")
    wait_logged(n, "the access rules deny the topic to the client")
    bob.disconnect(wait=True)
    worker.disconnect(wait=True)

    ann = connect(n, "ann")  # her subscriptions have stayed
    for topic in ("ann/in/again", "ann/jobs"):
        assert backend.publish(topic, "", 1) == 0
        while ann.message() != (topic, ""):
            pass
    ann.disconnect(wait=True)
    check_replay(n, backend)


@slow("takes about 10 s")
def test_second_user_of_a_session_with_an_access_service(w):
    with Service(own_topics) as s:
        check_second_user(access_node(w, s))


def test_second_user_of_a_session_with_a_token(w):
    n = jwt_node(w)
    n.api = with_api(n)
    check_second_user(n.start())


def test_second_user_of_a_session_with_other_methods(w):
    """A password file, a role, a plugin and a certificate."""
    n = w.node(auth="password", config='plugins = ["@DIR@/door.so=x"];\nauth : { password_file = "@DIR@/passwords"; acl_file = "@DIR@/acl"; };\n')
    copy_plugin("door", os.path.join(n.dir, "door.so"))
    n.file("acl", "pattern %u/#\n")
    passwords, ca = n.file("passwords", ""), make_authority(w, n.dir, "ca")
    for user in ("ann", "bob"):
        w.tool(ctl_path(w), "passwd", passwords, user, stdin="x\n")
    ports = {"plugin": n.add_listener("tcp"),
             "certificate": n.add_listener("tls", 'certFile = "%s"; keyFile = "%s"; trustCertsFile = "%s"; clientAuth = "REQUIRE";'
                                           % (*issue_certificate(w, n.dir, ca, "server"), ca[0]))}
    for method, port in ports.items():
        n.edit('%d"; auth = "anonymous"' % port, '%d"; auth = "%s"' % (port, method))
    n.api = with_api(n)
    n.start()
    retry(lambda: checked_output(ctl(w, n, "role", "set", "own", "readwrite %u/#")))
    for user in ("cat", "dan"):
        checked_output(ctl(w, n, "user", "add", user, stdin="x\n"))
        checked_output(ctl(w, n, "user", "roles", user, "own"))
    certificates = {user: issue_certificate(w, n.dir, ca, user) for user in ("gus", "hal")}
    for count, (first, second, client) in enumerate((
            ("ann", "bob", lambda _: Client(n.port, 5)), ("cat", "dan", lambda _: Client(n.port, 5)),
            ("eve", "fay", lambda _: Client(ports["plugin"], 5)),
            ("gus", "hal", lambda user: tls(ports["certificate"], ca[0], certificates[user]))), 1):
        def login(user, cid):
            c = client(user)
            c.version = 5
            return connect(n, user, cid, c=c, password="x")
        owner, other = login(first, first), login(first, first + "2")
        assert owner.subscribe((first + "/in", 1), ("$share/g/%s/jobs" % first, 1)) == [1, 1]
        owner.disconnect(wait=True)
        assert other.publish(first + "/in", "", 1) == other.publish(first + "/jobs", "", 1) == 0
        guest = login(second, first)
        retry(lambda: assert_equal(denied_counts(n), [0, count]))
        assert other.subscribe(("$share/g/%s/jobs" % first, 1)) == [1] and other.message()[0] == first + "/jobs"
        guest.nothing()


def test_second_user_of_a_session_after_a_node_failure(w):
    with Service(own_topics) as s:
        auth = 'auth : { http_login = "%s"; http_access = "%s"; };\nlisteners' % (s.url("/login"), s.url("/access"))
        nodes = w.cluster(3, auth="http", prepare=lambda n: n.edit("listeners", auth))
        wait_three_voters(nodes)
        ann, backend = connect(nodes[0], "ann"), connect(nodes[1], "backend", "backend")
        ann.acks = False
        assert ann.subscribe(("ann/#", 1), ("all/#", 1)) == [1, 1]
        assert backend.publish("ann/1", "", 1) == backend.publish("all/1", "", 1) == 0
        nodes[0].kill()
        assert retry(lambda: connect(nodes[2], "bob")).message()[0] == "all/1"
        wait_logged(nodes[2], "the access rules deny the topic to the client")


def test_changed_rules_move_a_member_out_of_its_group_and_back(w):
    n = jwt_node(w, 'acl_file = "@DIR@/acl";')
    n.file("acl", "pattern #\n")
    n.start()
    ann, backend = connect(n, "ann", password=token()), connect(n, "backend", "backend")
    assert ann.subscribe(("$share/g/jobs", 1)) == [1]
    n.file("acl", "user backend\ntopic #\n")
    n.reload()
    wait_logged(n, "the session takes no messages of this group")
    assert backend.publish("jobs", "1", 1) == 0
    ann.nothing()
    n.file("acl", "pattern #\n")
    n.reload()
    assert ann.message() == ("jobs", "1")


def test_shared_filter_may_be_wider_than_the_rules(w):
    """Other topics wait for an absent member. Without one they are dropped, and block nothing."""
    n = jwt_node(w, 'acl_file = "@DIR@/acl";')
    n.api = with_api(n)
    n.file("acl", "user backend\ntopic #\nuser ann\ntopic read +/ann\n")
    n.start()
    backend = connect(n, "backend", "backend")
    for i, share in enumerate(("$share/g/0/#", "$oshare/g/1/#")):
        ann, worker = connect(n, "ann", password=token()), connect(n, "backend", "worker")
        assert worker.subscribe((share, 1)) == ann.subscribe((share, 1)) == [1]
        worker.disconnect(wait=True)
        assert backend.publish("%d/ben" % i, "kept", 1) == backend.publish("%d/ann" % i, "first", 1) == 0
        assert ann.message()[1] == "first"
        worker = connect(n, "backend", "worker")
        assert worker.message()[1] == "kept"
        worker.unsubscribe(share)
        assert set(publish_all(backend, "%d/ben" % i, ["dropped"] * 5000)) == {0} and backend.publish("%d/ann" % i, "last", 1) == 0
        assert ann.message()[1] == "last"
        retry(lambda: assert_equal(denied_counts(n), [0, 5000 * (i + 1)]))
        ann.disconnect(wait=True)
    viewer = Client(n.port, 5)
    viewer.connect("viewer", user="ann", password=token())
    assert viewer.subscribe(("$share/g/live/#", 0)) == [0]
    for name in ("ben", "ann"):
        backend.publish("live/" + name, name)
    assert viewer.message() == ("live/ann", "ann")


def test_failing_access_service_drops_no_stored_message(w):
    """The CONNECT fails if the service fails for a subscription. A message without one waits in its queue."""
    failing, revoked, release = set(), set(), threading.Event()

    def decide(path, fields):
        topic = fields.get("topic") if fields["username"] == "ann" else None
        if topic == "ann/slow":
            release.wait(DEADLINE)
        return 503 if topic in failing else DENY if topic in revoked else own_topics(path, fields)

    with Service(decide) as s:
        n = access_node(w, s, "http_cache_seconds = 0; http_timeout_ms = 60000;")
        ann, backend = connect(n, "ann"), connect(n, "backend", "backend")
        filters = ["ann/%d/#" % i for i in range(20)]
        for f in filters + ["ann/left/#"]:
            assert ann.subscribe((f, 1)) == [1]
        ann.acks = False
        topics = ["ann/0/a", "ann/left/a", "ann/left/revoked", "ann/1/a", "ann/19/a"]
        for t in topics:
            assert backend.publish(t, "", 1) == 0
        assert ann.unsubscribe("ann/left/#") == [0]
        ann.disconnect(wait=True)
        failing.update(["ann/19/#", "ann/left/a"])
        connect(n, "ann", want=CLOSED)
        failing.remove("ann/19/#")
        revoked.update(["ann/left/revoked", "ann/1/#", "ann/1/a"])
        before = auth_count(n, "answer")
        ann = connect(n, "ann")
        assert ann.message()[0] == "ann/0/a"
        retry(lambda: assert_equal(auth_count(n, "answer") > before + 1, True))
        ann.nothing()
        assert denied_counts(n) == [0, 0]
        failing.clear()
        assert [ann.message()[0] for _ in range(2)] == ["ann/left/a", "ann/19/a"]
        assert denied_counts(n) == [0, 2]
        wait_logged(n, "a stored subscription")

        release.set()  # a connection ends while the service is asked
        assert ann.subscribe(("ann/slow", 1)) == [1]
        release.clear()
        del s.asked[:]
        first = Client(n.port, 5)
        first.connect("tablet", clean=False, ok=False, user="ann", password="x", p=[(0x11, 600)])
        retry(lambda: assert_equal(any(fields.get("topic") == "ann/slow" for _, fields in s.asked), True))
        first.drop()
        release.set()
        ann = connect(n, "ann")
        assert backend.publish("ann/slow", "last", 1) == 0
        while ann.message() != ("ann/slow", "last"):
            pass
