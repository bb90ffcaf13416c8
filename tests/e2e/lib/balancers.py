"""Commands for balancers, and a custom balancer that a case controls.  SPDX-License-Identifier: Apache-2.0"""
import json
import os

from api import admin_request, api_get, with_api
from ctl import checked_output, ctl
from plugins import build_plugin

STORE = "inbox.store"
SPLIT_KEY = b"default\0\x80".hex()

# Answers with the file "answer" in the directory of its settings. Blocks while the file "block" exists, and gives it one byte.
SCRIPTED = r"""
#include <bilrost/plugin.h>
#include <stdio.h>
#include <unistd.h>
static char answer[4096], block[4096];

static int open_it(const struct bilrost_host *host, const char *settings, char *error, void **self)
{
    (void)host, (void)error, (void)self;
    snprintf(answer, sizeof answer, "%s/answer", settings);
    snprintf(block, sizeof block, "%s/block", settings);
    return 0;
}

static void close_it(void *self)
{
    (void)self;
}

static void balance(void *self, struct bilrost_round *round)
{
    char part[4096];
    (void)self;
    while (truncate(block, 1) == 0)
        usleep(20000);
    FILE *f = fopen(answer, "r");
    for (size_t n; f && (n = fread(part, 1, sizeof part, f)) > 0;)
        round->write(round, part, n);
    if (f)
        fclose(f);
}

static const struct bilrost_balancer scripted = {
    "Scripted", BILROST_BALANCES_LEADERS | BILROST_BALANCES_REPLICAS | BILROST_BALANCES_BOUNDS, NULL, balance};
const struct bilrost_plugin bilrost_plugin = {.abi = BILROST_PLUGIN_ABI, .size = sizeof(struct bilrost_plugin),
                                              .name = "scripted", .open = open_it, .close = close_it, .balancer = &scripted};
"""


def add_scripted(w, n):
    """Gives a node that has not started the balancer Scripted."""
    build_plugin(w, n.file("scripted.c", SCRIPTED), n.dir + "/scripted.so")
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
    return api_get(n.api, "/store/ranges", store_name=STORE)[0]["leader"]
