/* Names and limits of the rules.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. No accepted rule can break a quorum: the number of voters is odd and at least one.
 * 2. Unknown names, values outside the limits and other types are refused; the message names the
 * rule.
 * 3. A limit of RangeSplitBalancer turns its predefined policy off, unless the same text names
 * "automatic". So rules of older versions keep their meaning, and those versions can read all
 * printed rules without the policy. */
#include "balance/rule.h"

#include <stdio.h>

#include "codec/json.h"

#define VOTERS_MAX 15

/* X(name, balancer, field, its type, its unit, min, max) */
#define RULES(X)                                                                                   \
    X("votersPerRange", REPLICAS, voter_count, unsigned, 1, 1, VOTERS_MAX)                         \
    X("learnersPerRange", REPLICAS, learner_count, int, 1, -1, RANGE_MEMBER_MAX - 1)               \
    X("maxMoves", REPLICAS, move_max, unsigned, 1, 1, 1000)                                        \
    X("deadSeconds", REPLICAS, dead_usec, usec_t, USEC_SEC, 1, INT64_C(30) * 86400)                \
    X("unreachableSeconds", UNREACHABLE, unreachable_usec, usec_t, USEC_SEC, 1, 86400)             \
    X("maxBytesPerRange", SPLIT, split_bytes, uint64_t, 1, 0, INT64_MAX)                           \
    X("maxCommandsPerSecond", SPLIT, split_rate, uint64_t, 1, 0, UINT32_MAX)                       \
    X("maxFanoutPerRange", SPLIT, split_fanout, uint64_t, 1, 0, UINT32_MAX)                        \
    X("maxRangesPerStore", SPLIT, replica_max, unsigned, 1, 0, INT32_MAX)                          \
    X("idleSeconds", MERGE, idle_usec, usec_t, USEC_SEC, 1, INT64_C(365) * 86400)                  \
    X("minBytesPerRange", MERGE, merge_bytes, uint64_t, 1, 0, INT64_MAX)                           \
    X("minCommandsPerSecond", MERGE, merge_rate, uint64_t, 1, 0, UINT32_MAX)

#define ACCESSORS(name, kind, field, type, unit, min, max)                                         \
    static int64_t field##_get(const struct balance_rule *r)                                       \
    {                                                                                              \
        return (int64_t)(r->field / (unit));                                                       \
    }                                                                                              \
    static void field##_set(struct balance_rule *r, int64_t v)                                     \
    {                                                                                              \
        r->field = (type)v * (unit);                                                               \
    }
RULES(ACCESSORS)

#define ROW(name, kind, field, type, unit, min, max)                                               \
    {name, BALANCE_##kind, min, max, field##_get, field##_set},
static const struct {
    const char *name;
    enum balance_kind kind;
    int64_t min, max;
    int64_t (*get)(const struct balance_rule *r);
    void (*set)(struct balance_rule *r, int64_t v);
} rules[] = {RULES(ROW)};

static bool flag_read(struct str name, const struct codec_json *value, bool *out, char *why)
{
    *out = codec_json_bool(value);
    snprintf(why, BALANCE_RULE_WHY_MAX, "%.*s must be true or false", STR_ARG(name));
    return codec_json_kind(value) == CODEC_JSON_BOOL;
}

/* Some programs write 3 as 3.0. The only negative value of a rule is -1. */
static bool integer_read(const struct codec_json *value, int64_t *out)
{
    double number = codec_json_number(value);
    *out = number < 0 ? -1 : (int64_t)(codec_json_u64(value) & INT64_MAX);
    return codec_json_kind(value) == CODEC_JSON_NUMBER && (double)*out == number;
}

static bool limit_read(enum balance_kind k, struct str name, const struct codec_json *value,
                       struct balance_rule *r, char *why)
{
    int64_t v;
    size_t i = 0;
    while (i < countof(rules) && (rules[i].kind != k || !str_eq(name, str_of(rules[i].name))))
        i++;
    if (i == countof(rules)) {
        snprintf(why, BALANCE_RULE_WHY_MAX, "%s has no rule \"%.64s\"", balance_name(k), name.p);
    } else if (!integer_read(value, &v) || v < rules[i].min || v > rules[i].max) {
        snprintf(why, BALANCE_RULE_WHY_MAX, "%s must be %lld to %lld, as a whole number",
                 rules[i].name, (long long)rules[i].min, (long long)rules[i].max);
    } else if (rules[i].set == voter_count_set && v % 2 == 0) {
        snprintf(why, BALANCE_RULE_WHY_MAX,
                 "votersPerRange must be odd: with an even number, no more nodes may fail than "
                 "with one voter less");
    } else {
        rules[i].set(r, v);
        return true;
    }
    return false;
}

/* These rules of BifroMQ measure its engine. A script may set them, and is told that they do nothing. */
static bool is_without_effect(enum balance_kind k, struct str name)
{
    return k == BALANCE_SPLIT &&
           (str_eq(name, STR("maxCpuUsagePerRange")) || str_eq(name, STR("maxIODensityPerRange")) ||
            str_eq(name, STR("ioNanosLimitPerRange")));
}

static bool number_check(struct str name, const struct codec_json *value, char *why)
{
    snprintf(why, BALANCE_RULE_WHY_MAX, "%.*s must be a number from 0 on", STR_ARG(name));
    return codec_json_kind(value) == CODEC_JSON_NUMBER && codec_json_number(value) >= 0;
}

int balance_rule_put(struct balance_rule *r, enum balance_kind k, struct str text,
                     char out_why[BALANCE_RULE_WHY_MAX])
{
    char error[CODEC_JSON_ERROR_MAX] = "";
    struct balance_rule updated = *r; /* so that an error changes nothing */
    const struct codec_json *value;
    struct str name;
    bool has_rule_without_effect = false;
    bool is_long = text.n > BALANCE_RULE_TEXT_MAX;
    struct codec_json *all = is_long ? NULL : codec_json_parse(text, error);
    bool is_valid = codec_json_kind(all) == CODEC_JSON_OBJECT;
    snprintf(out_why, BALANCE_RULE_WHY_MAX, "the rules %s%s%.100s",
             is_long ? "are too long" : "must be a JSON object", error[0] ? "; " : "", error);
    for (void *at = NULL; is_valid && codec_json_next(all, &at, &name, &value);) {
        if (str_eq(name, STR("disable"))) {
            is_valid = flag_read(name, value, &updated.is_off[k], out_why);
        } else if (k == BALANCE_SPLIT && str_eq(name, STR("automatic"))) {
            is_valid = flag_read(name, value, &updated.is_automatic, out_why);
        } else if (is_without_effect(k, name)) {
            is_valid = number_check(name, value, out_why);
            has_rule_without_effect = true;
        } else {
            is_valid = limit_read(k, name, value, &updated, out_why);
            bool causes_splits = k == BALANCE_SPLIT && !str_eq(name, STR("maxRangesPerStore"));
            if (causes_splits && !codec_json_get(all, "automatic")) /* rule 3 */
                updated.is_automatic = false;
        }
    }
    codec_json_free(all);
    if (!is_valid)
        return BALANCE_RULE_E_BAD;
    *r = updated;
    out_why[0] = 0;
    if (has_rule_without_effect)
        snprintf(out_why, BALANCE_RULE_WHY_MAX,
                 "OK, but the rules about processor and I/O have no effect: ranges are split by "
                 "their load");
    return 0;
}

/* These rules are printed only if they are set, so that answers and exports stay as in earlier releases. */
static bool is_later_rule_at_default(const struct balance_rule *r, size_t i)
{
    struct balance_rule preset = balance_rule_default();
    bool is_later = rules[i].get == idle_usec_get || rules[i].get == replica_max_get;
    return is_later && rules[i].get(r) == rules[i].get(&preset);
}

void balance_rule_print(const struct balance_rule *r, enum balance_kind k, struct buf *out)
{
    buf_printf(out, "{\"disable\":%s", r->is_off[k] ? "true" : "false");
    if (k == BALANCE_SPLIT && r->is_automatic)
        buf_put_str(out, STR(",\"automatic\":true"));
    for (size_t i = 0; i < countof(rules); i++)
        if (rules[i].kind == k && !is_later_rule_at_default(r, i))
            buf_printf(out, ",\"%s\":%lld", rules[i].name, (long long)rules[i].get(r));
    buf_put_u8(out, '}');
}
