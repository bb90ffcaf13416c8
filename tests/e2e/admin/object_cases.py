"""No command guesses its object.  SPDX-License-Identifier: Apache-2.0"""
import json
import signal
from concurrent.futures import ThreadPoolExecutor

from api import admin_request, with_api
from case_runner import slow
from clients import connected, offline_session
from connectors import command, queue_node
from ctl import checked_output, ctl
from queues import numbers, publish_all


def assert_refused(w, n, line, code, *texts):
    got, _, err = ctl(w, n, "--yes", *line.split(" "))
    assert got == code and all(text in err for text in texts), (line, got, err)


def purged(w, n, *words):
    return json.loads(command(w, n, "--yes", "--json", "queue", "purge", *words))["purged"]


def assert_purge_is_exact(w, n):
    for name in "billing", "only-queue":
        command(w, n, "queue", "add", name, "jobs")
    for name in "billing", "only-client", "$queue/billing":
        offline_session(n.port, name, "payments", 1)
    publish_all(connected(n), "jobs", numbers(3))
    publish_all(connected(n), "payments", numbers(5))
    assert_refused(w, n, "queue purge billing", 1, "'$queue/billing'", "--client billing")
    assert_refused(w, n, "queue purge --client only-queue", 1, "this name")
    assert_refused(w, n, "queue purge --limit 1 only-queue", 64, "takes no --limit")
    assert "payments" in command(w, n, "queue", "show", "--client", "billing")
    assert [purged(w, n, *line.split()) for line in ("$queue/billing", "--client billing", "only-queue", "only-client")] == [3, 5, 3, 5]


def test_ambiguous_queue_is_refused_with_both_spellings(w):
    assert_purge_is_exact(w, n := queue_node(w))
    assert_refused(w, n, "queue show billing", 1, "'$queue/billing'", "--client billing")
    assert purged(w, n, "--client", "$queue/billing") == 5


def assert_tenant_counts(w, n):
    command(w, n, "tenant", "add", "acme")
    for owner, other in ("acme", "default"), ("default", "acme"):
        option = ["-T", owner] * (owner != "default")
        command(w, n, *option, "connector", "add", "hook", "http", "url=http://127.0.0.1:1/", "filter=a")
        checked_output(ctl(w, n, *option, "user", "add", "bob", stdin="secret\n"))
        for line in "connector remove hook", "connector set hook disabled=true", "user remove bob", "user disable bob", "user rules bob ":
            assert_refused(w, n, "-T %s %s" % (other, line), 1, "tenant")
        assert "disabled" not in command(w, n, "user", "show", "bob") + command(w, n, "connector")
        command(w, n, "connector", "set", "hook", "batch=2")
        command(w, n, "-T", owner, "--yes", "connector", "remove", "hook")
        command(w, n, "-T", owner, "user", "remove", "bob")


def test_command_for_a_tenant_touches_no_other(w):
    assert_tenant_counts(w, n := queue_node(w))
    command(w, n, "-T", "acme", "connector", "add", "hook", "http", "url=http://127.0.0.1:1/", "filter=a")
    assert admin_request(n, "DELETE", "/connector", name="hook", tenant_id="default")[0] == 404
    for line in "restore file", "role remove r", "drops acknowledge", "rebalance", "ban user bob", "ban address 127.0.0.1":
        assert_refused(w, n, "-T acme " + line, 64, "all tenants")
    assert_refused(w, n, "user disable --for 1h bob", 64, "takes no --for")


def test_ambiguous_node_is_refused_with_all_identifiers(w):
    n = w.cluster(2, prepare=with_api)[1]
    members = json.loads(command(w, n, "--json", "cluster"))["nodes"]
    for verb in "drain", "drain remove", "cluster forget", "cluster revoke":
        assert_refused(w, n, verb + " " + members[0]["name"].split("/")[0], 1, members[0]["id"], members[1]["id"])


@slow("waits for a node that hangs")
def test_command_that_misses_a_node_is_an_error(w):
    n, other = w.cluster(2, prepare=with_api)
    other.process.send_signal(signal.SIGSTOP)
    cases = [("drops acknowledge", "did not answer"), ("drops", "incomplete"), ("--json session list", "incomplete")]
    with ThreadPoolExecutor(len(cases)) as pool:  # after the first timeout, the node may count as dead
        list(pool.map(lambda case: assert_refused(w, n, case[0], 1, case[1]), cases))
