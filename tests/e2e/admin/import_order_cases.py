"""An import passes through no state that loses or leaks.  SPDX-License-Identifier: Apache-2.0"""
import base64
import hashlib
import json
import os
import random
import threading
import time
import types

from api import api_get, api_node
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from connectors import command, connect_node, queue_node, wait_state
from mqtt import CONNACK, Client
from proxies import Relay, remote
from targets import Mosquitto
from waiting import assert_equal, retry, until

SLOW = slow("many imports")
SALT = b"twelve bytes"
# A weak hash, as these cases log in very often.
HASH = "$7$101$%s$%s" % (base64.b64encode(SALT).decode(), base64.b64encode(hashlib.pbkdf2_hmac("sha512", b"pw", SALT, 101)).decode())
TOPICS = "a", "b", "c"
USERS = "u0", "u1", "u2", "u3"
ROLES = "r0", "r1", "r2", "r3"
RULES = ["%s %s" % (access, topic) for access in ("write", "write", "deny") for topic in TOPICS] + ["read jobs", "read $queue/jobs"] * 3
FIXED = [{"kind": "user", "name": "probe", "password": HASH, "rules": ["readwrite #"]},
         {"kind": "role", "name": "base", "rules": ["read nothing"]},
         {"kind": "ban", "type": "user", "name": "nobody"}]


def text_of(*lines):
    return "".join(json.dumps(line) + "\n" for line in lines)


def roles(first, second):
    return text_of({"kind": "role", "name": "first", "rules": first}, {"kind": "role", "name": "second", "rules": second})


def random_rules(rng, most):
    return sorted(set(rng.sample(RULES, rng.randint(0, most))))


def random_definitions(rng):
    """Each file has all kinds, so that --prune removes what the next one lacks."""
    names = rng.sample(ROLES, rng.randint(2, len(ROLES)))
    lines = [{"kind": "tenant", "name": "default", "settings": {"QueueGrantRequired": rng.random() < 0.5}}, *FIXED]
    lines += [{"kind": "role", "name": name, "rules": random_rules(rng, 5)} for name in names]

    for name in rng.sample(USERS, rng.randint(3, len(USERS))):
        own_rules = random_rules(rng, 2) + ["read jobs"] * (name == "u0")  # u0 may be the user of the queue
        own_roles = ["base"] + sorted(rng.sample(names, rng.randint(0, 2)))
        lines.append({"kind": "user", "name": name, "password": HASH, "roles": own_roles, "rules": own_rules, "disabled": rng.random() < 0.1})
        if rng.random() < 0.1:
            lines.append({"kind": "ban", "type": "user", "name": name})

    lines.append({"kind": "queue", "name": "jobs", "definition": {"filter": ["jobs"], **({"user": "u0"} if rng.random() < 0.3 else {})}})
    for name in rng.sample(("q0", "q1", "q2"), rng.randint(1, 3)):
        lines.append({"kind": "queue", "name": name, "definition": {"filter": rng.sample(TOPICS, rng.randint(1, 2))}})
    lines.append({"kind": "connector", "name": "hook", "definition": {"kind": "http", "url": "http://127.0.0.1:1/", "filter": [rng.choice(TOPICS)]}})
    return text_of(*lines)


def password_node(w):
    n, n.api = api_node(w, auth="password")
    return n


def try_login(n, user):
    c = Client(n.port, 5)
    c.connect(user=user, password="pw", ok=False)
    return c if c.expect(CONNACK).reason == 0 else c.drop()


def what_works(n):
    """The rights of each user, and the topics that a queue collects, as real clients find them."""
    found = set()
    # An unknown user would only cost the time of a password hash.
    for user in {u["name"] for u in api_get(n.api, "/users")["accounts"]} & set(USERS):
        if not (c := try_login(n, user)):
            continue
        found.add((user, "connect"))
        found |= {(user, topic) for topic in TOPICS if c.publish(topic, "x", 1) < 0x80}
        if c.subscribe(("$queue/jobs", 1)) == [1]:
            found.add((user, "$queue/jobs"))
        c.disconnect()

    probe = try_login(n, "probe")
    found |= {("collected", topic) for topic in TOPICS if probe.publish(topic, "x", 1) == 0}
    probe.disconnect()
    return found


class Watch:
    """Passes the changes of an import on one by one, and tries the cluster after each."""

    def __init__(self, w, n):
        self.relay, self.lock = Relay(w, n.api), threading.Lock()
        self.relay.handle = self.handle
        self.states, self.changes_left, self.look = [], -1, lambda: what_works(n)

    def handle(self, request):
        if request.method == "GET" or "check_only" in request.path:
            return self.relay.forward(request)
        with self.lock:
            if self.changes_left == 0:
                return types.SimpleNamespace(status=502, headers={}, body=b"")
            self.changes_left -= 1
            answer = self.relay.forward(request)
            self.states.append((request.method, request.path, request.body, self.look()))
            return answer


def check_random_pairs(w, seed, count):
    n = password_node(w)
    rng, watch = random.Random(seed), Watch(w, n)
    command(w, n, "import", n.file("definitions", random_definitions(rng)))
    old = what_works(n)

    for number in range(count):
        words = "import", "--prune", "--drop-messages", n.file("definitions", random_definitions(rng))
        watch.states, watch.changes_left = [], rng.randrange(30)  # this interrupts most imports
        if remote(w, watch.relay.url, *words)[0] != 0:
            watch.changes_left = -1
            code, _, errors = remote(w, watch.relay.url, *words)
            assert code == 0 and all(line.endswith("lose its deny rules") for line in errors.splitlines()), errors

        new = what_works(n)
        for *change, state in watch.states:
            lost, leaked = (old & new) - state, state - (old | new)
            assert not lost and not leaked, (seed, number, change, lost, leaked)
        assert "0 added, 0 changed, 0 removed" in command(w, n, *words) and "~import" not in command(w, n, "export", "definitions")
        old = new


def test_imports_of_random_files_neither_lose_nor_leak(w):
    check_random_pairs(w, seed=int(os.environ.get("SEED", 2)), count=60)


def test_rule_moves_between_roles_of_connected_users_that_the_file_lacks(w):
    n = password_node(w)
    user = {"kind": "user", "name": "u0", "password": HASH, "roles": ["first", "second"]}
    command(w, n, "import", n.file("old", roles(["write a", "write b"], ["deny b"]) + text_of(user, FIXED[0])))
    device, watch, answers = retry(lambda: try_login(n, "u0")), Watch(w, n), set()
    has_ended = threading.Event()

    def publish():
        while not has_ended.is_set():
            answers.add((device.publish("a", "x", 1), device.publish("b", "x", 1)))
    traffic = threading.Thread(target=publish, daemon=True)
    traffic.start()

    new = n.file("new", roles([], ["write a"]))
    watch.changes_left = 4  # the two copies, the user, and one role
    assert remote(w, watch.relay.url, "import", new)[0] != 0 and "first~import-" in command(w, n, "user", "show", "u0")
    watch.changes_left = -1
    assert remote(w, watch.relay.url, "import", new)[0] == 0
    has_ended.set()
    traffic.join()

    assert_equal(answers, {(0x10, 0x87)})
    assert all(state == {("u0", "connect"), ("u0", "a")} for *_, state in watch.states), watch.states
    assert "~import" not in command(w, n, "export") and '"roles":["first","second"]' in command(w, n, "export", "user")


def test_slow_import_is_overtaken_by_another_of_the_same_file(w):
    n = password_node(w)
    user = {"kind": "user", "name": "u0", "password": HASH, "roles": ["first", "second"]}
    command(w, n, "import", n.file("old", roles(["write a", "write b"], ["deny b"]) + text_of(user, FIXED[0])))
    new, watch = n.file("new", roles([], ["write a"])), Watch(w, n)

    def overtake_after_the_copies():
        if len(watch.states) == 1:
            command(w, n, "import", new)
        return what_works(n)
    watch.look = overtake_after_the_copies
    assert_equal(remote(w, watch.relay.url, "import", new)[::2], (0, ""))
    assert all(state == {("u0", "connect"), ("u0", "a")} for *_, state in watch.states), watch.states
    assert "~import" not in command(w, n, "export")


def test_setting_moves_between_tenants_and_their_default(w):
    n = queue_node(w)

    def tenants(of_default, of_zeta):
        return n.file("tenants", text_of({"kind": "tenant", "name": "default", "settings": of_default}, {"kind": "tenant", "name": "zeta", "settings": of_zeta}))

    def values():
        settings = {s["name"]: s["value"] for s in api_get(n.api, "/tenant", tenant_id="zeta")["settings"]}
        return settings["SessionInboxSize"], settings["MaxTopicLevels"]
    command(w, n, "import", tenants({"SessionInboxSize": 5000, "MaxTopicLevels": 2}, {"MaxTopicLevels": 50}))
    watch = Watch(w, n)
    watch.look = values
    assert remote(w, watch.relay.url, "import", tenants({"SessionInboxSize": 10, "MaxTopicLevels": 50}, {"SessionInboxSize": 5000}))[0] == 0
    assert_equal({state for *_, state in watch.states}, {(5000, 50)})


def test_new_target_never_gets_an_old_filter(w):
    n = queue_node(w)

    def hook(name, path, topic):
        return {"kind": "connector", "name": name, "definition": {"kind": "http", "url": "http://127.0.0.1:1/" + path, "filter": [topic]}}

    def routes():
        definitions = [json.loads(line)["definition"] for line in command(w, n, "export", "connector").splitlines()]
        return {(d["url"].rpartition("/")[2], topic) for d in definitions for topic in d["filter"]}
    command(w, n, "import", n.file("old", text_of(hook("out", "accountant", "payroll"))))
    watch = Watch(w, n)
    watch.look = routes
    assert remote(w, watch.relay.url, "import", n.file("new", text_of(hook("out", "partner", "news"), hook("pay", "accountant", "payroll"))))[0] == 0
    assert all(("accountant", "payroll") in state and ("partner", "payroll") not in state for *_, state in watch.states), watch.states

    code, _, err = remote(w, watch.relay.url, "import", n.file("swap", text_of(hook("out", "bank", "payroll"), hook("pay", "accountant", "news"))))
    assert code == 65 and "second import" in err, err


def test_renamed_bridge_loses_no_incoming_message(w):
    n, far = connect_node(w), Mosquitto(w)

    def bridge(name):
        definition = {"kind": "mqtt", "url": [far.url.removeprefix("url=")], "rule": ["down in 1"]}
        return n.file("bridge", text_of({"kind": "connector", "name": name, "definition": definition}))
    command(w, n, "import", bridge("old"))
    until(lambda: "connectedRevision" in wait_state(n, "old", "running")["hosts"][0])
    backend, source, sent = subscribed(n, "down", 1, "backend", **PERSISTENT), connected(far), set()

    importing = threading.Thread(target=command, args=(w, n, "import", "--prune", bridge("new")))
    importing.start()
    while importing.is_alive():
        source.publish("down", str(len(sent)), 1)
        sent.add(str(len(sent)))
        time.sleep(0.01)
    assert '"old"' not in command(w, n, "export", "connector")
    while sent:
        sent.discard(backend.message()[1])
