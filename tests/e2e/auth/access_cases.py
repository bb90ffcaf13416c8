"""Topic access that an HTTP service decides.  SPDX-License-Identifier: Apache-2.0"""
import time

from logs import wait_logged
from mqtt import CLOSED, DISCONNECT, SUBSCRIBE, Client, Closed, text
from ports import free_port
from service import Service, access_node, auth_count, service_login


def allow_own_topics(path, fields):
    """A client may use topics below its user name."""
    return {"result": "allow" if path == "/login" or fields["topic"].startswith(fields["username"] + "/") else "deny"}


def access_requests(s):
    """The access requests since the last call."""
    found = [fields for path, fields in s.asked if path == "/access"]
    del s.asked[:]
    return found


def assert_closed_without_packet(c):
    try:
        assert False, c.recv()
    except Closed:
        pass


def test_http_access_service_decides_topics(w):
    with Service(allow_own_topics) as s:
        n = access_node(w, s)
        c = service_login(n.port)
        assert c.subscribe(("ann/#", 1), ("$share/g/ann/+", 1), ("ben/#", 1)) == [1, 1, 0x87]
        client = {"username": "ann", "clientid": "x", "peerhost": "127.0.0.1"}
        assert access_requests(s) == [{**client, "topic": t, "action": "subscribe"} for t in ("ann/#", "ann/+", "ben/#")]
        assert [c.publish(t, "", 1) for t in ("ben/1", "ann", "$SYS/x")] == [0x87] * 3
        assert access_requests(s) == [{**client, "topic": t, "action": "publish"} for t in ("ben/1", "ann", "$SYS/x")]
        for _ in range(20):
            assert c.publish("ann/1", "x", 1) == 0
        assert len(access_requests(s)) == 1
        assert c.publish("ann/2", "", 1, p=[(0x23, 1)]) == 0 and c.publish("", "", 1, p=[(0x23, 1)]) == 0  # a topic alias
        assert c.publish("ben/2", "", 1, p=[(0x23, 2)]) == 0x87 and c.publish("", "", 1, p=[(0x23, 2)]) == 0x87
        for version in (4, 5):
            service_login(n.port, "ben", version=version, cid="d", will=("ann/will", "forged")).drop()
        d = service_login(n.port, "ann", cid="d", will=("ann/will", "gone"))
        d.drop()
        while (got := c.message())[0] != "ann/will":
            pass
        assert got[1] == "gone"
        wait_logged(n, "the will is dropped")


def test_packets_keep_their_order_while_the_access_service_answers(w):
    """The answers take different times. The order of packets stays, and other clients are served."""
    def slow(path, fields):
        time.sleep(0.3 if fields.get("topic", "").endswith(("/0", "/3")) else 0)
        return allow_own_topics(path, fields)

    with Service(slow) as s:
        n = access_node(w, s)
        ann, other = service_login(n.port), service_login(n.port, "ben", cid="ben")
        assert ann.subscribe(("ann/#", 0)) == [0] and other.subscribe(("ben/0", 0)) == [0]
        for i in range(8):
            ann.publish("ann/%d" % i, str(i), 0)
            ann.publish("ben/%d" % i, str(i), 0)
        assert other.publish("ben/9", "", 1) in (0, 0x10)
        assert [ann.message() for _ in range(8)] == [("ann/%d" % i, str(i)) for i in range(8)]
        other.nothing()
        gone = service_login(n.port, cid="gone")  # it disconnects while its request is pending
        gone.publish("ann/3", "late", 0)
        gone.drop()
        assert other.publish("ben/9", "", 1) in (0, 0x10)


def test_access_is_not_granted_without_a_valid_answer(w):
    """The client learns that it may try again, and MQTT 3 gets no acknowledgement."""
    now = [allow_own_topics]
    with Service(lambda path, fields: now[0](path, fields), port=free_port()) as s:  # the port stays free during the stop
        n = access_node(w, s, "http_cache_seconds = 0;")
        c = service_login(n.port)
        assert c.publish("ann/1", "", 1) == 0x10
        subscribers = [service_login(n.port, cid="subscriber%d" % i) for i in range(6)]
        for bad in (500, 302, "allow", 429, {"result": 1}, []):
            now[0] = lambda *_, bad=bad: bad
            assert c.publish("ann/1", "", 1) == 0x83, bad
            subscriber = subscribers.pop()
            subscriber.send(SUBSCRIBE, 2, b"\0\1\0" + text("ann/1") + b"\1")
            assert subscriber.expect(DISCONNECT).reason == 0x89, bad
        assert auth_count(n, "answer") == 12
        assert "PUB_ACTION_DISALLOW" in n.tail(5000) and "the authentication service gave no valid answer" in n.tail(5000)
        now[0] = lambda path, _: {"result": "allow"} if path == "/login" else 503
        service_login(n.port, cid="will", want=CLOSED, will=("ann/will", "gone"))
        old = service_login(n.port, cid="old", version=4)
        old.publish("ann/1", "", 1, wait=False)
        assert_closed_without_packet(old)
        s.stop()
        assert c.publish("ann/1", "", 1) == 0x83
        now[0] = allow_own_topics
        s.start(s.port)
        assert c.publish("ann/1", "", 1) == 0x10


def test_access_service_formats_of_other_brokers(w):
    """The request formats of mosquitto-go-auth and RabbitMQ."""
    rabbit = {"username": "ann", "vhost": "/", "resource": "topic", "name": "amq.topic", "tags": "one two",
              "variable_map.client_id": "x", "variable_map.username": "ann", "variable_map.vhost": "/"}
    for kind, good, more, subscribe, publish in (
            ("mosquitto", 200, "http_superuser", [{"username": "ann", "clientid": "x", "topic": "a/+/b", "acc": n} for n in (4, 1)],
             [{"username": "ann", "clientid": "x", "topic": "a.b/c", "acc": 2}]),
            ("rabbitmq", "allow one two", "", [{**rabbit, "permission": "read", "routing_key": "a.*.b"}],
             [{**rabbit, "permission": "write", "routing_key": "a.b.c"}])):
        with Service(lambda path, _, good=good: 403 if path == "/superuser" else good) as s:
            n = access_node(w, s, 'http_format = "%s"; %s' % (kind, '%s = "%s";' % (more, s.url("/superuser")) if more else ""))
            c = service_login(n.port)
            assert c.subscribe(("a/+/b", 1)) == [1] and access_requests(s) == subscribe
            assert c.publish("a.b/c", "", 1) == 0x10 and access_requests(s) == publish
            n.terminate()
    with Service(lambda path, _: 403 if path == "/access" else 200) as s:
        n = access_node(w, s, 'http_format = "mosquitto"; http_superuser = "%s";' % s.url("/superuser"))
        assert service_login(n.port).subscribe(("#", 1)) == [1] and access_requests(s) == []
        assert service_login(n.port, "+").subscribe(("#", 1)) == [0x87] and [path for path, _ in s.asked] == ["/login"]
        wait_logged(n, "the user name or client identifier has +, # or /")


def test_undecided_topics_pass_to_the_next_rules(w):
    """From the rules of the login to the service, and from there to the ACL file. Without one, access is denied."""
    rules = {"empty": [], "some": [{"permission": "deny", "action": "all", "topic": "yes/secret"},
                                   {"permission": "allow", "action": "all", "topic": "no/mine", "qos": [1]},
                                   {"permission": "allow", "action": "all", "topic": "no/#", "zone": "a"}]}

    def decide(path, fields):
        if path == "/login":
            return {"result": "allow", "acl": rules[fields["username"]]}
        return {"result": {"yes": "allow", "no": "deny"}.get(fields["topic"].split("/")[0], "ignore")}

    with Service(decide) as s:
        n = access_node(w, s)
        empty, some = service_login(n.port, "empty", cid="empty"), service_login(n.port, "some", cid="some")
        wait_logged(n, "a rule with the unknown field")
        assert [empty.publish(t, "", 1) for t in ("yes/1", "no/1", "file/1")] == [0x10, 0x87, 0x87]
        assert [some.publish(t, "", 1) for t in ("yes/1", "yes/secret", "no/mine", "no/1")] == [0x10, 0x87, 0x10, 0x87]
        assert some.publish("no/mine", "", 2) == 0x87
        n.edit("http_access", 'acl_file = "%s"; http_access' % n.file("acl", "pattern file/1\npattern no/#\n"))
        n.reload()
        assert some.subscribe(("yes/#", 1), ("file/#", 1), ("other", 1), ("$share/g/other", 1)) == [1, 1, 0x87, 0x87]
        assert [empty.publish(t, "", 1) for t in ("file/2", "no/1")] == [0x87, 0x87]
        for t in ("yes/secret", "yes/1", "file/1"):
            assert empty.publish(t, "", 1) < 0x80
        assert [some.message()[0] for _ in range(2)] == ["yes/1", "file/1"]
        n.edit("http_access", "# http_access")
        n.edit('/access"; ', '/access";\n')
        n.reload()
        for c in (empty, service_login(n.port, "empty", cid="new")):
            assert [c.publish(t, "", 1) < 0x80 for t in ("no/1", "yes/1")] == [True, False]


def test_rules_in_the_login_answer_replace_access_requests(w):
    with Service(lambda path, _: {"result": "allow", "acl": ["readwrite a/#"]} if path == "/login" else {"result": "allow"}) as s:
        n = access_node(w, s)
        c = service_login(n.port)
        assert c.subscribe(("a/1", 1), ("b", 1)) == [1, 0x87] and access_requests(s) == []
        n.edit("http_access", "http_superuser")
        n.reload()
        other = Client(n.port, 5)
        other.connect("y", user="ben", password="x")
