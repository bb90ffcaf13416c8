"""No command guesses its object.  SPDX-License-Identifier: Apache-2.0"""
import json

from api import admin_request, with_api
from clients import connected, offline_session
from connectors import command, queue_node
from ctl import checked_output, ctl
from queues import numbers, publish_all


def assert_refused(w, n, line, code, *texts):
    got, _, err = ctl(w, n, "--yes", *line.split(" "))
    assert got == code and all(text in err for text in texts), (line, got, err)


def test_ambiguous_queue_is_refused_with_both_spellings(w):
    def purged(*words):
        return json.loads(command(w, n, "--yes", "--json", "queue", "purge", *words))["purged"]
    n = queue_node(w)
    for name in "billing", "only-queue":
        command(w, n, "queue", "add", name, "jobs")
    for name in "billing", "only-client", "$queue/billing":
        offline_session(n.port, name, "payments", 1)
    publish_all(connected(n), "jobs", numbers(3))
    publish_all(connected(n), "payments", numbers(5))
    for verb in "show", "purge":
        assert_refused(w, n, "queue %s billing" % verb, 1, "'$queue/billing'", "--client billing")
    assert_refused(w, n, "queue purge --client only-queue", 1, "no stored queue")
    assert_refused(w, n, "queue purge --limit 1 only-queue", 64, "takes no --limit")
    assert [purged("$queue/billing"), purged("--client", "billing"), purged("--client", "$queue/billing")] == [3, 5, 5]
    assert [purged("only-queue"), purged("only-client")] == [3, 5]


def test_command_for_a_tenant_touches_no_other(w):
    n = queue_node(w)
    command(w, n, "tenant", "add", "acme")
    for owner, other in ("acme", "default"), ("default", "acme"):
        option = ["-T", owner] * (owner != "default")
        command(w, n, *option, "connector", "add", "hook", "http", "url=http://127.0.0.1:1/", "filter=a")
        checked_output(ctl(w, n, *option, "user", "add", "bob", stdin="secret\n"))
        for line in "connector remove hook", "connector set hook disabled=true", "user remove bob", "user disable bob", "user rules bob ":
            assert_refused(w, n, "-T %s %s" % (other, line), 1, "tenant")
        assert admin_request(n, "DELETE", "/connector", name="hook", tenant_id=other)[0] == 404
        assert "disabled" not in command(w, n, "user", "show", "bob") + command(w, n, "connector")
        command(w, n, "connector", "set", "hook", "batch=2")
        command(w, n, "-T", owner, "--yes", "connector", "remove", "hook")
        command(w, n, "-T", owner, "user", "remove", "bob")
    for line in "restore file", "rebalance", "ban user bob", "ban address 127.0.0.1":
        assert_refused(w, n, "-T acme " + line, 64, "all tenants")
    assert_refused(w, n, "user disable --for 1h bob", 64, "takes no --for")


def test_ambiguous_node_is_refused_with_all_identifiers(w):
    n = w.cluster(2, prepare=with_api)[1]
    members = json.loads(command(w, n, "--json", "cluster"))["nodes"]
    for verb in "drain", "drain remove", "cluster forget", "cluster revoke":
        assert_refused(w, n, verb + " " + members[0]["name"].split("/")[0], 1, members[0]["id"], members[1]["id"])
