"""Commands for balancers, and a custom balancer that a case controls.  SPDX-License-Identifier: Apache-2.0"""
import json
import os

from api import admin_request, api_get, with_api
from ctl import checked_output, ctl
from programs import copy_plugin
from ranges import led_ranges

STORE = "inbox.store"
SPLIT_KEY = b"default\0\x80".hex()


def add_scripted(w, n):
    """Gives a node that has not started the balancer Scripted."""
    copy_plugin("scripted", n.dir + "/scripted.so")
    n.edit("clusterConfig : {", 'plugins = ["%s/scripted.so=%s"];\nclusterConfig : {' % (n.dir, n.dir))


def scripted_cluster(w, count):
    """Only the first node has the plugin."""
    def prepare(n):
        n.api = with_api(n)
        if n is w.nodes[0]:
            add_scripted(w, n)
    return w.cluster(count, prepare=prepare)


def set_answer(n, answer):
    os.replace(n.file("next", answer if isinstance(answer, str) else json.dumps(answer)), n.dir + "/answer")


def balancer(w, n, *argv):
    return checked_output(ctl(w, n, "balancer", *argv))


def refusal(w, n, *argv):
    code, out, err = ctl(w, n, "balancer", *argv)
    assert code == 1, (code, out, err)
    return err


def dry_run(n, name, **rules):
    status, text = admin_request(n, "POST", "/store/balancer/dry-run", body=json.dumps(rules).encode(), store_name=STORE,
                                 balancer_factory_class=name)
    assert status == 200, text
    return json.loads(text)


def rules_of(n, name):
    return api_get(n.api, "/store/balancer/rules", store_name=STORE, balancer_factory_class=name)


def leader_of(n):
    """The node that leads all ranges of the store."""
    leaders = {r["leader"] for r in led_ranges(n, STORE)}
    assert len(leaders) == 1, leaders
    return leaders.pop()
