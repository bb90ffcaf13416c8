"""A session belongs to its user.  SPDX-License-Identifier: Apache-2.0"""
import json

from accounts import account_cluster, assert_disconnected, login
from case_runner import slow
from clients import PERSISTENT, answers_ping, connected, publish_acked
from connectors import command, connect_node, wait_backlog
from ctl import checked_output, ctl
from logs import log_of
from mqtt import CONNACK, Client
from targets import Webhook
from waiting import RECOVERY_TIMEOUT, assert_equal, retry

NOT_AUTHORIZED, TAKEN_OVER = 0x87, 0x8E


def add_users(w, nodes, *names):
    for name in names:
        checked_output(ctl(w, nodes[0], "user", "add", name, stdin="pw\n"))
    retry(lambda: [login(n, names[-1], "pw").disconnect() for n in nodes])


def bind(w, n, is_on="true"):
    command(w, n, "tenant", "set", "default", "SessionBoundToUser=" + is_on)


def answer_to(n, user, cid, version=5, **kw):
    c = Client(n.port, version)
    c.connect(cid, ok=False, user=user, password="pw", **kw)
    return c.expect(CONNACK).reason


def assert_kept_out(n, user, cid):
    assert_equal([answer_to(n, user, cid), answer_to(n, user, cid, **PERSISTENT), answer_to(n, user, cid, 4, clean=False)],
                 [NOT_AUTHORIZED, NOT_AUTHORIZED, 5])


def test_other_user_can_neither_continue_take_over_nor_clean_a_session(w):
    n, = account_cluster(w, 1)
    add_users(w, [n], "backend", "device")
    bind(w, n)
    backend, dashboard = login(n, "backend", "pw", "store", **PERSISTENT), login(n, "backend", "pw", "dashboard")
    assert backend.subscribe(("up", 1)) == [1]

    assert_kept_out(n, "device", "store")
    assert_kept_out(n, "device", "dashboard")
    assert answers_ping(backend) and answers_ping(dashboard) and "belongs to another user" in log_of(n)

    backend.disconnect(wait=True)
    publish_acked(login(n, "device", "pw"), "up", "kept")
    assert_kept_out(n, "device", "store")
    assert login(n, "backend", "pw", "store", **PERSISTENT).message() == ("up", "kept")

    # Its own user still takes a session over, and a clean one ends with its connection.
    successor = login(n, "backend", "pw", "dashboard")
    assert_disconnected(dashboard, TAKEN_OVER)
    successor.disconnect()
    retry(lambda: assert_equal(answer_to(n, "device", "dashboard"), 0))


def test_existing_session_is_bound_at_its_next_login_and_released(w):
    n, = account_cluster(w, 1)
    add_users(w, [n], "old", "new")

    def owner():
        state = json.loads(command(w, n, "--json", "session", "inbox", "store"))
        return state.get("boundToUser") and state["userId"]

    def visit(user):
        login(n, user, "pw", "store", **PERSISTENT).disconnect(wait=True)
        return owner()
    assert visit("new") is None
    bind(w, n)
    assert visit("old") == "old"

    retry(lambda: checked_output(ctl(w, n, "import", "-", stdin='{"kind": "subscription", "clientId": "store", "topicFilter": "up", "qos": 1}')))
    publish_acked(login(n, "old", "pw"), "up", "kept")
    assert_kept_out(n, "new", "store")
    assert ctl(w, n, "session", "release", "nobody")[0] == 1
    command(w, n, "session", "release", "store")
    assert login(n, "new", "pw", "store", **PERSISTENT).message() == ("up", "kept")
    assert_kept_out(n, "old", "store")

    bind(w, n, "false")
    assert visit("old") is None


@slow("a failover and a restore")
def test_binding_survives_a_failover_and_a_restore(w):
    first, second, third = nodes = account_cluster(w)
    add_users(w, nodes, "backend", "device")
    bind(w, first)
    backend = login(first, "backend", "pw", "store", **PERSISTENT)
    assert_kept_out(second, "device", "store")
    assert answers_ping(backend)

    first.kill()
    retry(lambda: assert_kept_out(third, "device", "store"), within=RECOVERY_TIMEOUT)
    saved = second.file("saved", "")
    assert retry(lambda: checked_output(ctl(w, second, "backup", saved)), within=RECOVERY_TIMEOUT)

    other, = account_cluster(w, 1)
    assert ctl(w, other, "--yes", "restore", saved)[0] == 0
    retry(lambda: assert_kept_out(other, "device", "store"))
    assert answer_to(other, "backend", "store", **PERSISTENT) == 0


def test_bound_connector_gets_another_local_user(w):
    n, hook = connect_node(w), Webhook(w)
    add_users(w, [n], "exporter")
    bind(w, n)
    command(w, n, "connector", "add", "hook", "http", "url=" + hook.url("/"), "filter=a")
    publish_acked(connected(n), "a", "1")
    wait_backlog(n, "connector.hook", 0)

    sessions = json.loads(command(w, n, "--json", "session", "list"))["sessions"]
    n.file("password", "pw")
    command(w, n, "connector", "set", "hook", "localUser=exporter", "localPasswordFile=password")
    publish_acked(connected(n), "a", "2")
    wait_backlog(n, "connector.hook", 0)
    assert sessions and len(hook.asked) >= 2
