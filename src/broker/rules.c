/* Access rules in JSON. A rule with a condition that the broker does not know is an error: without
 * the condition it could allow too much.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/rules.h"

#include <stdio.h>

#include "base/mem.h"
#include "broker/account.h"

#define FAIL(error, ...) (snprintf(error, BROKER_ACL_ERROR_MAX, __VA_ARGS__), false)

struct rules {
    struct broker_acl_rule *rule;
    size_t count, cap;
    struct buf text; /* the filters, one after the other */
};

static bool texts_read(const struct codec_json *list, struct broker_acl **out,
                       char error[BROKER_ACL_ERROR_MAX])
{
    struct buf text = {0};
    size_t line;
    bool is_valid = broker_account_rules_put(list, &text);
    if (!is_valid)
        (void)FAIL(error, "a rule must be a text of one line, \"ACCESS FILTER\"");
    is_valid = is_valid && broker_acl_parse_for_client(buf_str(&text), out, &line, error) == 0;
    buf_deinit(&text);
    return is_valid;
}

/* Appends a filter with %u and %c in place of ${username} and ${clientid}. */
static void rule_put(struct rules *r, struct str filter, unsigned actions, bool is_deny)
{
    static const struct {
        struct str name, variable;
    } known[] = {{STR("${username}"), STR("%u")}, {STR("${clientid}"), STR("%c")}};
    size_t begin = r->text.n;
    while (filter.n) {
        size_t skip = 0;
        for (size_t i = 0; i < countof(known) && !skip; i++)
            if (str_has_prefix(filter, known[i].name)) {
                buf_put_str(&r->text, known[i].variable);
                skip = known[i].name.n;
            }
        if (!skip) {
            buf_put_u8(&r->text, (uint8_t)filter.p[0]);
            skip = 1;
        }
        filter = str_view(filter.p + skip, filter.n - skip);
    }
    r->rule = mem_grow(r->rule, &r->cap, r->count + 1, sizeof *r->rule);
    r->rule[r->count++] = (struct broker_acl_rule){{NULL, r->text.n - begin}, actions, is_deny};
}

static unsigned actions_of(struct str name)
{
    return str_eq(name, STR("publish"))     ? (unsigned)BROKER_ACL_WRITE
           : str_eq(name, STR("subscribe")) ? (unsigned)BROKER_ACL_READ
           : str_eq(name, STR("all"))       ? BROKER_ACL_WRITE | BROKER_ACL_READ
                                            : 0u;
}

static bool has_wildcard(struct str filter)
{
    return memchr(filter.p, '#', filter.n) || memchr(filter.p, '+', filter.n);
}

/* Reads {"permission", "action", "topic"}. */
static bool object_read(const struct codec_json *j, struct rules *r,
                        char error[BROKER_ACL_ERROR_MAX])
{
    struct str permission = codec_json_text(codec_json_get(j, "permission")),
               filter = codec_json_text(codec_json_get(j, "topic"));
    unsigned actions = actions_of(codec_json_text(codec_json_get(j, "action")));
    bool is_deny = str_eq(permission, STR("deny")), is_literal = str_has_prefix(filter, STR("eq "));
    if (codec_json_count(j) != 3 || !actions || filter.n == 0 ||
        (!is_deny && !str_eq(permission, STR("allow"))))
        return FAIL(error, "a rule must have permission, action and topic, and nothing else");
    if (is_literal)
        filter = str_view(filter.p + 3, filter.n - 3);
    /* A subscription to a/# receives all topics below a, so allowing "eq a/#" allows a/#. */
    if (is_literal && is_deny && has_wildcard(filter))
        return FAIL(error, "a deny rule with \"eq \" and a wildcard is not supported");
    rule_put(r, filter, actions, is_deny);
    return true;
}

/* Reads {"pub": [FILTER...], "sub": ..., "all": ...}. */
static bool lists_read(const struct codec_json *j, struct rules *r,
                       char error[BROKER_ACL_ERROR_MAX])
{
    static const struct {
        const char *key, *action;
    } row[] = {{"pub", "publish"}, {"sub", "subscribe"}, {"all", "all"}};
    size_t known = 0;
    for (size_t i = 0; i < countof(row); i++) {
        const struct codec_json *list = codec_json_get(j, row[i].key);
        known += list != NULL;
        if (list && codec_json_kind(list) != CODEC_JSON_ARRAY)
            return FAIL(error, "%s must be a list of topic filters", row[i].key);
        for (size_t k = 0; k < codec_json_count(list); k++) {
            struct str filter = codec_json_text(codec_json_at(list, k));
            if (filter.n == 0)
                return FAIL(error, "%s must have texts", row[i].key);
            rule_put(r, filter, actions_of(str_of(row[i].action)), false);
        }
    }
    return known == codec_json_count(j) || FAIL(error, "only pub, sub and all are known");
}

static bool rules_finish(struct rules *r, struct broker_acl **out, char error[BROKER_ACL_ERROR_MAX])
{
    const char *at = (const char *)r->text.p;
    for (size_t i = 0; i < r->count; at += r->rule[i++].filter.n)
        r->rule[i].filter.p = at;
    return broker_acl_new_ordered(r->rule, r->count, out, error);
}

bool broker_rules_read(const struct codec_json *acl, struct broker_acl **out,
                       char out_error[BROKER_ACL_ERROR_MAX])
{
    enum codec_json_kind kind = codec_json_kind(acl);
    struct rules r = {0};
    bool is_valid = true;
    *out = NULL;
    if (!acl)
        return true;
    if (kind != CODEC_JSON_ARRAY && kind != CODEC_JSON_OBJECT)
        return FAIL(out_error, "the rules must be a list");
    if (kind == CODEC_JSON_ARRAY && codec_json_kind(codec_json_at(acl, 0)) != CODEC_JSON_OBJECT)
        return texts_read(acl, out, out_error);
    if (kind == CODEC_JSON_OBJECT)
        is_valid = lists_read(acl, &r, out_error);
    for (size_t i = 0; kind == CODEC_JSON_ARRAY && is_valid && i < codec_json_count(acl); i++)
        is_valid = object_read(codec_json_at(acl, i), &r, out_error);
    is_valid = is_valid && rules_finish(&r, out, out_error);
    buf_deinit(&r.text);
    mem_free(r.rule);
    return is_valid;
}
