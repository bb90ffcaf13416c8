/* The rules of the balancers, from the configuration and from changes at run time.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Changes are stored in rows of CLUSTER_SPACE_BALANCER_RULE. The key is "<store>/<balancer>", and
 * balance/rule.h describes the value. An invalid row (for example from a newer version) is
 * ignored. */
#include "balance/rule.h"
#include "codec/json.h"
#include "kv/balance/custom_priv.h"

struct str kv_rule_key(const struct kv_store *s, struct str balancer, char out[KV_RULE_KEY_MAX])
{
    snprintf(out, KV_RULE_KEY_MAX, "%s/%.*s", s->name, STR_ARG(balancer));
    return str_of(out);
}

static struct str key_of(const struct kv_store *s, enum balance_kind k, char out[KV_RULE_KEY_MAX])
{
    return kv_rule_key(s, str_of(balance_name(k)), out);
}

/* These two cannot be disabled: one creates the stores, the other one loses no data. */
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

/* Whoever uses one of our own names knows all of them, and has left the others out on purpose. */
static bool has_only_classes_of_bifromq(struct str names)
{
    for (struct str name; names.n > 0 && str_next(&names, ',', &name);)
        if (!memchr(name.p, '.', name.n) && !memmem(name.p, name.n, "Factory", strlen("Factory")))
            return false;
    return true;
}

/* Disables the balancers that the configuration does not list. An empty list enables all. */
void kv_rule_init(struct kv *kv)
{
    struct str names = str_of(kv->conf.balancers ? kv->conf.balancers : ""), name;
    char why[KV_RULE_WHY_MAX];
    for (int k = 0; k < BALANCE_KIND_COUNT; k++)
        kv->balance.is_balancer_off[k] = names.n > 0 && !is_always_on((enum balance_kind)k);

    /* A list of BifroMQ cannot name these: it always runs the first, and lacks the second. */
    if (has_only_classes_of_bifromq(names)) {
        kv->balance.is_balancer_off[BALANCE_UNREACHABLE] = false;
        kv->balance.is_balancer_off[BALANCE_MERGE] = false;
    }

    while (names.n && str_next(&names, ',', &name)) {
        enum balance_kind k = balance_kind_of(name);
        if (k == BALANCE_RECOVERY)
            warn_deprecated(kv, why);
        if (k < BALANCE_KIND_COUNT)
            kv->balance.is_balancer_off[k] = false;
    }
}

static void configured_rule_of(const struct kv_loop *l, const struct kv_store *s,
                               struct balance_rule *out)
{
    *out = balance_rule_default();
    out->voter_count = s->conf.voter_count;
    out->learner_count = s->conf.learner_count;
    out->dead_usec = l->kv->conf.dead_usec;
    out->split_bytes = s->conf.split_bytes;
    out->is_automatic = s->conf.is_sharded;
    memcpy(out->is_off, l->kv->balance.is_balancer_off, sizeof out->is_off);
}

/* Returns the rules for a store: the configured ones, overridden by those set at run time. */
void kv_rule_of(const struct kv_loop *l, const struct kv_store *s, struct balance_rule *out)
{
    char key[KV_RULE_KEY_MAX], why[BALANCE_RULE_WHY_MAX];
    configured_rule_of(l, s, out);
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
    return i != BALANCE_RECOVERY && r.is_off[i] && !h->store->kv->balance.is_balancer_off[i];
}

bool kv_balancer_is_known(struct str name)
{
    return balance_kind_of(name) < BALANCE_KIND_COUNT;
}

bool kv_balancer_is_custom(const struct kv *kv, struct str name)
{
    return kv_custom_find(kv, name) != NULL;
}

const char *kv_balancer_name_of(const struct kv *kv, struct str name)
{
    const struct kv_custom *custom = kv_custom_find(kv, name);
    return custom ? custom->conf.name : kv_balancer_at(balance_kind_of(name));
}

/* --- custom balancers */

int kv_custom_rules(const struct kv_home *h, const struct kv_custom *c, struct str changes,
                    struct buf *out, char out_why[KV_RULE_WHY_MAX])
{
    const struct cluster_row *row = kv_custom_rules_row(h, str_of(c->conf.name));
    return balance_custom_rules_merge(str_of(c->conf.rules), row ? row->value : STR(""), changes,
                                      out, out_why) == 0
               ? 0
               : KV_RULE_E_BAD;
}

/* Refuses to enable a balancer that would work against another one. */
static int check_enabling(const struct kv_home *h, const struct kv_custom *c,
                          char out_why[KV_RULE_WHY_MAX])
{
    struct str rival = kv_custom_holder(h, c->duties, str_of(c->conf.name));
    if (rival.n > 0) {
        snprintf(out_why, KV_RULE_WHY_MAX, "%.*s has the same duty in this store: disable it first",
                 STR_ARG(rival));
        return KV_RULE_E_BAD;
    }
    return 0;
}

static int custom_row_put(struct kv_home *h, const struct kv_custom *c,
                          const struct kv_rule_change *change, struct buf *row,
                          char out_why[KV_RULE_WHY_MAX])
{
    int r = change->is_replacement ? balance_custom_rules_merge(str_of(c->conf.rules), STR(""),
                                                                change->rules, row, out_why)
                                   : kv_custom_rules(h, c, change->rules, row, out_why);
    if (r != 0)
        return KV_RULE_E_BAD;
    return balance_custom_is_enabled(buf_str(row)) ? check_enabling(h, c, out_why) : 0;
}

/* For a balancer that only other nodes have, or had. Only the plugin can check new rules, so the
 * stored ones stand for its defaults, and the only possible change is to disable it. */
static int foreign_row_put(const struct cluster_row *old, struct str changes, struct buf *row,
                           char out_why[KV_RULE_WHY_MAX])
{
    if (str_eq(changes, KV_RULE_DISABLE))
        return balance_custom_rules_merge(old->value, STR(""), changes, row, out_why) == 0
                   ? 0
                   : KV_RULE_E_BAD;
    snprintf(out_why, KV_RULE_WHY_MAX,
             "this node lacks the plugin: it can only disable or reset the balancer");
    return KV_RULE_E_BAD;
}

/* --- requests of operators */

int kv_rule_get(struct kv_client *c, struct str balancer, struct buf *out)
{
    struct kv_home *h = kv_home_of(c);
    struct balance_rule r;
    const struct kv_custom *custom = kv_custom_find(h->store->kv, balancer);
    char why[KV_RULE_WHY_MAX];
    enum balance_kind k = balance_kind_of(balancer);
    if (custom)
        return kv_custom_rules(h, custom, STR(""), out, why);
    if (k == BALANCE_KIND_COUNT)
        return KV_RULE_E_UNKNOWN;
    kv_rule_of(h->loop, h->store, &r);
    balance_rule_print(&r, k, out);
    struct str other =
        h->loop->cluster_view ? kv_custom_holder(h, balance_duty_of(k), STR("")) : STR("");
    if (other.n > 0) {
        out->n--; /* reopens the object */
        buf_put_str(out, STR(",\"replacedBy\":"));
        codec_json_put(out, other);
        buf_put_u8(out, '}');
    }
    return 0;
}

struct str kv_rule_stored(struct kv_client *c, struct str balancer)
{
    const struct cluster_row *row = kv_custom_rules_row(kv_home_of(c), balancer);
    return row ? row->value : STR("");
}

static int predefined_row_put(struct kv_home *h, const struct kv_rule_change *change,
                              struct buf *row, char out_why[KV_RULE_WHY_MAX])
{
    struct balance_rule r;
    enum balance_kind k = balance_kind_of(change->balancer);
    (change->is_replacement ? configured_rule_of : kv_rule_of)(h->loop, h->store, &r);
    if (balance_rule_put(&r, k, change->rules, out_why) != 0)
        return KV_RULE_E_BAD;
    if (r.is_off[k] && is_always_on(k)) {
        snprintf(out_why, KV_RULE_WHY_MAX, "%s cannot be disabled", balance_name(k));
        return KV_RULE_E_BAD;
    }

    balance_rule_print(&r, k, row);
    if (k == BALANCE_RECOVERY)
        warn_deprecated(h->loop->kv, out_why);
    return 0;
}

/* Shares the complete rules with the cluster. Also unchanged ones, as other rules may be on their way here. */
int kv_rule_change(struct kv_client *c, struct kv_rule_change *change,
                   char out_why[KV_RULE_WHY_MAX])
{
    struct kv_home *h = kv_home_of(c);
    struct buf row = {0};
    char key[KV_RULE_KEY_MAX];
    const struct kv_custom *custom = kv_custom_find(h->store->kv, change->balancer);
    const char *known = kv_balancer_name_of(h->store->kv, change->balancer);
    struct str name = known ? str_of(known) : change->balancer;
    const struct cluster_row *old = kv_custom_rules_row(h, name);
    out_why[0] = 0;
    if (!known && !old)
        return KV_RULE_E_UNKNOWN;
    if (!h->loop->cluster_view)
        return KV_RULE_E_NO_CLUSTER;
    int r = custom  ? custom_row_put(h, custom, change, &row, out_why)
            : known ? predefined_row_put(h, change, &row, out_why)
                    : foreign_row_put(old, change->rules, &row, out_why);
    change->out_is_unchanged = old && str_eq(old->value, buf_str(&row));
    if (r == 0 && !change->is_check_only)
        must(cluster_row_put(h->loop->cluster_view, CLUSTER_SPACE_BALANCER_RULE,
                             kv_rule_key(h->store, name, key), buf_str(&row)));
    buf_deinit(&row);
    return r;
}

int kv_rule_put(struct kv_client *c, struct str balancer, struct str rules,
                char out_why[KV_RULE_WHY_MAX])
{
    return kv_rule_change(c, &(struct kv_rule_change){.balancer = balancer, .rules = rules},
                          out_why);
}

int kv_rule_reset(struct kv_client *c, struct str balancer)
{
    struct kv_home *h = kv_home_of(c);
    char key[KV_RULE_KEY_MAX];
    const char *name = kv_balancer_name_of(h->store->kv, balancer);
    if (!name && !kv_custom_rules_row(h, balancer))
        return KV_RULE_E_UNKNOWN;
    if (!h->loop->cluster_view)
        return KV_RULE_E_NO_CLUSTER;
    cluster_row_del(h->loop->cluster_view, CLUSTER_SPACE_BALANCER_RULE,
                    kv_rule_key(h->store, name ? str_of(name) : balancer, key));
    return 0;
}
