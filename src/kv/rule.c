/* The rules of the balancers, from the configuration and from changes at run time.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Changes are stored in rows of CLUSTER_SPACE_BALANCER_RULE. The key is "<store>/<balancer>", and
 * balance/rule.h describes the value. An invalid row (for example from a newer version) is
 * ignored. */
#include "balance/rule.h"
#include "kv/loop_priv.h"

#define KEY_MAX 96

static struct str key_of(const struct kv_store *s, enum balance_kind k, char out[KEY_MAX])
{
    snprintf(out, KEY_MAX, "%s/%s", s->name, balance_name(k));
    return str_of(out);
}

/* These two cannot be disabled: one creates the stores, the other one never acts. */
static bool is_always_on(enum balance_kind k)
{
    return k == BALANCE_BOOTSTRAP || k == BALANCE_REDUNDANT;
}

static void warn_deprecated(const struct kv *kv, char out_why[KV_RULE_WHY_MAX])
{
    snprintf(out_why, KV_RULE_WHY_MAX,
             "RecoveryBalancer is deprecated and does nothing. If a range has lost its majority, "
             "use bilrostctl store recover");
    log_line(kv->conf.log, LOG_LEVEL_WARN, "kv.rule.deprecated", "%s", out_why);
}

/* Disables the balancers that the configuration does not list. An empty list enables all. */
void kv_rule_init(struct kv *kv)
{
    struct str names = str_of(kv->conf.balancers ? kv->conf.balancers : ""), name;
    char why[KV_RULE_WHY_MAX];
    for (int k = 0; k < BALANCE_KIND_COUNT; k++)
        kv->is_balancer_off[k] = names.n > 0 && !is_always_on((enum balance_kind)k);
    while (names.n && str_next(&names, ',', &name)) {
        enum balance_kind k = balance_kind_of(name);
        if (k == BALANCE_RECOVERY)
            warn_deprecated(kv, why);
        if (k < BALANCE_KIND_COUNT)
            kv->is_balancer_off[k] = false;
    }
}

/* Returns the rules for a store: the configured ones, overridden by those set at run time. */
void kv_rule_of(const struct kv_loop *l, const struct kv_store *s, struct balance_rule *out)
{
    char key[KEY_MAX], why[BALANCE_RULE_WHY_MAX];
    *out = balance_rule_default();
    out->voter_count = s->conf.voter_count;
    out->learner_count = s->conf.learner_count;
    out->dead_usec = l->kv->conf.dead_usec;
    out->split_bytes = s->conf.split_bytes;
    memcpy(out->is_off, l->kv->is_balancer_off, sizeof out->is_off);
    for (int k = 0; k < BALANCE_KIND_COUNT && l->cluster_view; k++) {
        const struct cluster_row *row =
            cluster_row_find(l->cluster_view, CLUSTER_SPACE_BALANCER_RULE,
                             key_of(s, (enum balance_kind)k, key), NULL);
        if (row && balance_rule_put(out, (enum balance_kind)k, row->value, why) != 0)
            log_line(l->kv->conf.log, LOG_LEVEL_DEBUG, "kv.rule", "%s: %s", key, why);
    }
}

const char *kv_balancer_at(size_t i)
{
    return i < BALANCE_KIND_COUNT ? balance_name((enum balance_kind)i) : NULL;
}

bool kv_balancer_is_disabled(struct kv_client *c, size_t i)
{
    struct kv_home *h = kv_home_of(c);
    struct balance_rule r;
    kv_rule_of(h->loop, h->store, &r);
    return i != BALANCE_RECOVERY && r.is_off[i] && !h->store->kv->is_balancer_off[i];
}

bool kv_balancer_is_known(struct str name)
{
    return balance_kind_of(name) < BALANCE_KIND_COUNT;
}

int kv_rule_get(struct kv_client *c, struct str balancer, struct buf *out)
{
    struct kv_home *h = kv_home_of(c);
    struct balance_rule r;
    enum balance_kind k = balance_kind_of(balancer);
    if (k == BALANCE_KIND_COUNT)
        return KV_RULE_E_UNKNOWN;
    kv_rule_of(h->loop, h->store, &r);
    balance_rule_print(&r, k, out);
    return 0;
}

/* Checks the new rules, and shares the balancer's complete rules with the cluster. */
int kv_rule_put(struct kv_client *c, struct str balancer, struct str rules,
                char out_why[KV_RULE_WHY_MAX])
{
    struct kv_home *h = kv_home_of(c);
    struct balance_rule r;
    struct buf row = {0};
    char key[KEY_MAX];
    enum balance_kind k = balance_kind_of(balancer);
    out_why[0] = 0;
    if (k == BALANCE_KIND_COUNT)
        return KV_RULE_E_UNKNOWN;
    if (!h->loop->cluster_view)
        return KV_RULE_E_NO_CLUSTER;
    kv_rule_of(h->loop, h->store, &r);
    if (balance_rule_put(&r, k, rules, out_why) != 0)
        return KV_RULE_E_BAD;
    if (r.is_off[k] && is_always_on(k)) {
        snprintf(out_why, KV_RULE_WHY_MAX, "%s cannot be disabled%s", balance_name(k),
                 k == BALANCE_REDUNDANT ? "; it deletes nothing by itself" : "");
        return KV_RULE_E_BAD;
    }
    balance_rule_print(&r, k, &row);
    must(cluster_row_put(h->loop->cluster_view, CLUSTER_SPACE_BALANCER_RULE,
                         key_of(h->store, k, key), buf_str(&row)));
    buf_deinit(&row);
    if (k == BALANCE_RECOVERY)
        warn_deprecated(h->loop->kv, out_why);
    if (k == BALANCE_REDUNDANT)
        snprintf(out_why, KV_RULE_WHY_MAX,
                 "RedundantEpochRemovalBalancer deletes nothing by itself. If a store was created "
                 "twice, bilrostctl status reports this and tells what to do");
    return 0;
}

int kv_rule_reset(struct kv_client *c, struct str balancer)
{
    struct kv_home *h = kv_home_of(c);
    char key[KEY_MAX];
    enum balance_kind k = balance_kind_of(balancer);
    if (k == BALANCE_KIND_COUNT)
        return KV_RULE_E_UNKNOWN;
    if (!h->loop->cluster_view)
        return KV_RULE_E_NO_CLUSTER;
    cluster_row_del(h->loop->cluster_view, CLUSTER_SPACE_BALANCER_RULE, key_of(h->store, k, key));
    return 0;
}
