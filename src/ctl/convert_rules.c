/* Turns the ACLs of mosquitto's dynamic security into access rules.  SPDX-License-Identifier: Apache-2.0
 *
 * There, the first match by priority decides, and reading needs both a subscription and the right to
 * receive. Here, a deny rule comes
 * first and covers both directions. So each allowed filter becomes a rule, and its overlaps with
 * earlier denials become deny rules. */
#include "codec/mqtt.h"
#include "codec/topic.h"
#include "ctl/convert_priv.h"

enum question { SEND, RECEIVE, SUBSCRIBE, QUESTION_COUNT };
static const char *const question_name[] = {"publishClientSend", "publishClientReceive",
                                            "subscribe"};

struct acl {
    const struct convert_grant *grant; /* NULL: the default */
    const struct codec_json *json;
    enum question question;
    struct str filter;
    bool is_allowed;
};

struct acls {
    struct acl *at;
    size_t count, cap;
    struct convert_rules *out;
};

/* ---- filters ---- */

static bool is_variable(struct str level)
{
    return str_eq(level, STR("%u")) || str_eq(level, STR("%c"));
}

static bool has_variable(struct str s)
{
    return s.n > 0 && (memmem(s.p, s.n, "%u", 2) || memmem(s.p, s.n, "%c", 2));
}

/* A rule loses blanks at its ends. */
static bool is_plain(struct str s)
{
    struct text_lookalike lookalike;
    return s.n == 0 || (text_trim(s).n == s.n && !codec_mqtt_has_control(s) &&
                        !text_lookalike_at_ends(s, &lookalike));
}

/* Replaces `out` by the filter of the topics that both match; false: there are none. If b denies, any
 * doubt counts as a match. */
static bool intersect(struct str a, struct str b, bool is_denial, struct buf *out)
{
    const struct str all = STR("#"), one = STR("+");
    out->n = 0;
    if (!is_denial && (a.p[0] == '$') != (b.p[0] == '$'))
        return false;
    for (const char *slash = "";; slash = "/") {
        struct str x = all, y = all;
        bool has_x = str_eq(a, all) || str_next(&a, '/', &x),
             has_y = str_eq(b, all) || str_next(&b, '/', &y);
        if (!has_x || !has_y) /* a/# matches a too */
            return str_eq(x, all) && str_eq(y, all) && out->n > 0;
        if (is_denial && (has_variable(y) || !is_plain(y)))
            y = one;
        bool takes_x = str_eq(y, all) || (str_eq(y, one) && !str_eq(x, all));
        if (!takes_x && !str_eq(x, y) && !str_eq(x, all) && !str_eq(x, one) &&
            !(is_denial && is_variable(x)))
            return false;
        buf_printf(out, "%s%.*s", slash, STR_ARG(takes_x ? x : y));
        if (str_eq(x, all) && str_eq(y, all))
            return true;
    }
}

static enum question question_of(const struct codec_json *acl)
{
    static const char *const type[] = {"publishClientSend", "publishClientReceive",
                                       "subscribePattern", "subscribeLiteral"};
    for (size_t i = 0; i < countof(type); i++)
        if (str_eq(text_of(acl, "acltype"), str_of(type[i])))
            return i < SUBSCRIBE ? (enum question)i : SUBSCRIBE;
    return QUESTION_COUNT;
}

const char *ctl_convert_acl_obstacle(const struct convert *c, const struct codec_json *role,
                                     const struct codec_json *acl)
{
    struct str filter = text_of(acl, "topic"), rest = filter, level;
    struct codec_topic_filter parsed;
    bool is_allowed = codec_json_bool(GET(acl, "allow"));
    if (question_of(acl) == QUESTION_COUNT)
        return is_allowed && str_has_prefix(text_of(acl, "acltype"), STR("unsubscribe"))
                   ? NULL
                   : "there is no such right here";
    if (filter.n == 0 || codec_topic_filter_parse(filter, NULL, &parsed) != 0)
        return "it is no topic filter";
    if (!is_allowed)
        return NULL;
    if (!is_plain(filter) || (filter.p[0] == '$' && !str_has_prefix(filter, STR("$SYS/"))))
        return "this topic may mean something else here";
    while (str_next(&rest, '/', &level))
        if (has_variable(level) && !(c->has_patterns && is_variable(level)))
            return "%u and %c are variables only as whole levels, and with patterns=true for "
                   "mosquitto 2.1";
    if (question_of(acl) == SUBSCRIBE && GET(role, "allowwildcardsubs") &&
        !codec_json_bool(GET(role, "allowwildcardsubs")) && strpbrk(filter.p, "+#"))
        return "no rule can forbid wildcards within a filter";
    return NULL;
}

/* ---- rules ---- */

static void rule_add(struct convert_rules *r, const char *access, struct str filter)
{
    struct buf text = {0};
    size_t i = 0;
    buf_printf(&text, "%s %.*s", access, STR_ARG(filter));
    while (i < r->count && str_cmp(r->rule[i].view, buf_str(&text)) < 0)
        i++;
    if (i == r->count || !str_eq(r->rule[i].view, buf_str(&text))) {
        r->rule = mem_grow(r->rule, &r->cap, r->count + 1, sizeof *r->rule);
        memmove(r->rule + i + 1, r->rule + i, (r->count++ - i) * sizeof *r->rule);
        r->rule[i] = str_dup(buf_str(&text));
    }
    buf_deinit(&text);
}

void ctl_convert_rules_put(struct convert_rules *rules, struct buf *out)
{
    buf_put_u8(out, '[');
    for (size_t i = 0; i < rules->count; i++) {
        buf_put_str(out, i > 0 ? STR(",") : STR(""));
        codec_json_put(out, rules->rule[i].view);
        str_free(&rules->rule[i]);
    }
    buf_put_u8(out, ']');
    rules->rule = mem_free(rules->rule);
    rules->count = rules->cap = 0;
}

/* Only a certain order counts. Within a role, mosquitto asks the literal subscriptions first. */
static bool precedes(const struct acl *a, const struct acl *b)
{
    if (!a->grant)
        return false;
    if (a->grant->group != b->grant->group)
        return !a->grant->group;
    if (a->grant != b->grant)
        return a->grant->priority > b->grant->priority;
    if (!str_eq(text_of(a->json, "acltype"), text_of(b->json, "acltype")))
        return str_eq(text_of(a->json, "acltype"), STR("subscribeLiteral"));
    return codec_json_number(GET(a->json, "priority")) >
           codec_json_number(GET(b->json, "priority"));
}

/* Adds the rules for a filter that a and b allow. */
static void allow(struct acls *all, const struct acl *a, const struct acl *b, struct str filter)
{
    struct buf overlap = {0};
    bool is_void = false;
    for (int writes = 0; writes <= 1 && !is_void; writes++)
        for (const struct acl *d = all->at; d < all->at + all->count; d++) {
            const struct acl *own = d->question == a->question ? a : b;
            if (d->is_allowed || d->question != own->question || precedes(own, d) ||
                !intersect(filter, d->filter, true, &overlap))
                continue;
            all->out->is_narrower = true;
            is_void |= str_eq(buf_str(&overlap), filter);
            if (writes)
                rule_add(all->out, "deny", buf_str(&overlap));
        }
    if (!is_void)
        rule_add(all->out, a->question == SEND ? "write" : "read", filter);
    buf_deinit(&overlap);
}

static void acl_add(struct acls *all, struct acl acl)
{
    all->at = mem_grow(all->at, &all->cap, all->count + 1, sizeof *all->at);
    all->at[all->count++] = acl;
}

void ctl_convert_rules_add(struct convert_rules *out, const struct convert *c,
                           const struct codec_json *defaults, const struct convert_grant *grant,
                           size_t count)
{
    struct acls all = {.out = out};
    struct buf both = {0};
    for (const struct convert_grant *g = grant; count > 0; g++, count--)
        for (size_t i = 0; i < codec_json_count(GET(g->role, "acls")); i++) {
            const struct codec_json *j = codec_json_at(GET(g->role, "acls"), i);
            if (!ctl_convert_acl_obstacle(c, g->role, j))
                acl_add(&all, (struct acl){g, j, question_of(j), text_of(j, "topic"),
                                           codec_json_bool(GET(j, "allow"))});
        }
    for (enum question q = 0; q < QUESTION_COUNT; q++) {
        if (codec_json_bool(GET(defaults, question_name[q])))
            acl_add(&all, (struct acl){NULL, NULL, q, STR("#"), true});
        if (codec_json_bool(GET(defaults, question_name[q])) && q != SEND)
            acl_add(&all, (struct acl){NULL, NULL, q, STR("$SYS/#"), true});
    }
    for (size_t i = 0; i < all.count; i++) {
        const struct acl *a = &all.at[i];
        if (a->is_allowed && a->question == SEND)
            allow(&all, a, a, a->filter);
        for (const struct acl *b = all.at;
             a->is_allowed && a->question == SUBSCRIBE && b < all.at + all.count; b++)
            if (b->is_allowed && b->question == RECEIVE &&
                intersect(a->filter, b->filter, false, &both))
                allow(&all, a, b, buf_str(&both));
    }
    buf_deinit(&both);
    mem_free(all.at);
}
