/* Access rules: what they allow, for topics and for filters.
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/acl.h"

#include <stdio.h>

#include "base/buf.h"
#include "base/rng.h"
#include "lib/acl.h"
#include "unit/unit.h"

static const char rules[] = "# for clients without a name\n"
                            "topic read public/#\n"
                            "\n"
                            "user alice\n"
                            "topic readwrite a/b\n"
                            "topic write w/+/x\n"
                            "topic deny a/b/secret\n"
                            "topic a/#\n"
                            "user bob smith\n"
                            "topic read #\r\n"
                            "pattern readwrite own/%u/%c/#\n";

static struct auth_acl *acl_parse(const char *text)
{
    struct auth_acl *acl = NULL;
    size_t line = 0;
    char error[AUTH_ACL_ERROR_MAX] = "";
    ck_assert_msg(auth_acl_parse(str_of(text), &acl, &line, error) == 0, "line %zu: %s", line,
                  error);
    return acl;
}

START_TEST(acl_decides_topics)
{
    static const struct {
        const char *user, *client, *topic;
        enum auth_acl_action action;
        bool want;
    } c[] = {
        {"", "c", "public/x", AUTH_ACL_READ, true},
        {"", "c", "public/x", AUTH_ACL_WRITE, false},
        {"", "c", "public", AUTH_ACL_READ, true},
        {"alice", "c", "public/x", AUTH_ACL_READ, false},
        {"alice", "c", "a/b", AUTH_ACL_WRITE, true},
        {"alice", "c", "a/c/d", AUTH_ACL_WRITE, true},
        {"alice", "c", "a/b/secret", AUTH_ACL_READ, false},
        {"alice", "c", "w/1/x", AUTH_ACL_WRITE, true},
        {"alice", "c", "w/1/x", AUTH_ACL_READ, false},
        {"alice", "c", "w/1/2/x", AUTH_ACL_WRITE, false},
        {"bob smith", "c", "anything", AUTH_ACL_READ, true},
        {"bob smith", "c", "$SYS/x", AUTH_ACL_READ, false},
        {"bob smith", "c9", "own/bob smith/c9/t", AUTH_ACL_WRITE, true},
        {"bob smith", "c8", "own/bob smith/c9/t", AUTH_ACL_WRITE, false},
        {"+", "c9", "own/x/c9/t", AUTH_ACL_WRITE, false},
        {"eve", "a/b", "own/eve/a/b", AUTH_ACL_WRITE, true},
    };
    struct auth_acl *acl = acl_parse(rules);
    for (size_t i = 0; i < countof(c); i++)
        ck_assert_msg(acl_allows(acl, str_of(c[i].user), str_of(c[i].client), c[i].action,
                                 str_of(c[i].topic)) == c[i].want,
                      "case %zu: %s %s", i, c[i].user, c[i].topic);
    auth_acl_free(acl);
}
END_TEST

/* Each answer is that of mosquitto 2.0.11 with these rules: MQTT 5 clients of these names published
 * to the topic or were sent a message of it. */
static const char mosquitto_rules[] = "# anonymous\n"
                                      "topic read public/#\n"
                                      "topic write up/+/x\n"
                                      "user alice\n"
                                      "topic readwrite a/b\n"
                                      "topic write w/+/x\n"
                                      "topic a/#\n"
                                      "topic deny a/b/secret\n"
                                      "topic deny own/alice/no/#\n"
                                      "user bob smith\n"
                                      "topic read #\n"
                                      "topic write write\n"
                                      "topic deny deny\n"
                                      "user alice\n"
                                      "topic read late/#\n"
                                      "user carl\n"
                                      "topic deny own/carl/c/blocked\n"
                                      "topic readwrite own/carl/c/free/#\n"
                                      "topic write mail/%u\n"
                                      "pattern readwrite own/%u/%c/#\n"
                                      "pattern deny own/%u/c/blocked\n"
                                      "pattern deny a/c\n"
                                      "pattern deny own/carl/c/free/x\n"
                                      "pattern read all/#\n"
                                      "pattern write dev/%c\n"
                                      "pattern write $dollar/%c\n"
                                      "topic read after-pattern/#\n"
                                      "user sys\n"
                                      "topic read $SYS/#\n"
                                      "topic read +/x\n";

static const struct {
    const char *user, *client;
    enum auth_acl_action action;
    const char *topic;
    bool want;
} mosquitto_cases[] = {
    {"", "c", AUTH_ACL_READ, "public/x", true},
    {"", "c", AUTH_ACL_READ, "public", true},
    {"", "c", AUTH_ACL_WRITE, "public/x", false},
    {"", "c", AUTH_ACL_WRITE, "up/1/x", true},
    {"", "c", AUTH_ACL_READ, "all/x", true},
    {"", "c", AUTH_ACL_WRITE, "dev/c", true},
    {"alice", "c", AUTH_ACL_READ, "public/x", false},
    {"alice", "c", AUTH_ACL_WRITE, "a/b", true},
    {"alice", "c", AUTH_ACL_WRITE, "a/c/d", true},
    {"alice", "c", AUTH_ACL_WRITE, "a/c", true},
    {"alice", "c", AUTH_ACL_READ, "a/c", true},
    {"alice", "c", AUTH_ACL_READ, "a/b/secret", false},
    {"alice", "c", AUTH_ACL_WRITE, "w/1/x", true},
    {"alice", "c", AUTH_ACL_READ, "w/1/x", false},
    {"alice", "c", AUTH_ACL_WRITE, "w/1/2/x", false},
    {"alice", "c", AUTH_ACL_READ, "late/x", true},
    {"alice", "c", AUTH_ACL_WRITE, "late/x", false},
    {"alice", "c", AUTH_ACL_WRITE, "own/alice/c/t", true},
    {"alice", "c", AUTH_ACL_WRITE, "own/alice/no/t", false},
    {"alice", "no", AUTH_ACL_WRITE, "own/alice/no/t", false},
    {"bob smith", "c", AUTH_ACL_READ, "anything", true},
    {"bob smith", "c", AUTH_ACL_WRITE, "write", true},
    {"bob smith", "c", AUTH_ACL_WRITE, "anything", false},
    {"bob smith", "c", AUTH_ACL_READ, "deny", false},
    {"carl", "c", AUTH_ACL_WRITE, "own/carl/c/blocked", false},
    {"carl", "c", AUTH_ACL_WRITE, "own/carl/c/free/x", true},
    {"carl", "c", AUTH_ACL_WRITE, "own/carl/c/free/y", true},
    {"carl", "c", AUTH_ACL_WRITE, "mail/carl", false},
    {"carl", "c", AUTH_ACL_WRITE, "mail/%u", true},
    {"carl", "c", AUTH_ACL_READ, "after-pattern/x", true},
    {"dora", "c", AUTH_ACL_WRITE, "own/dora/c/blocked", false},
    {"dora", "c", AUTH_ACL_WRITE, "own/dora/c/other", true},
    {"dora", "c", AUTH_ACL_READ, "after-pattern/x", false},
    {"dora", "a/b", AUTH_ACL_WRITE, "own/dora/a/b/t", true},
    {"dora/x", "c", AUTH_ACL_WRITE, "own/dora/x/c/t", true},
    {"dora", "a/b", AUTH_ACL_WRITE, "dev/a/b", true},
    {"+", "c", AUTH_ACL_WRITE, "own/x/c/t", false},
    {"dora", "#", AUTH_ACL_READ, "all/x", false},
    {"dora+", "c", AUTH_ACL_READ, "all/x", false},
    {"alice", "x#", AUTH_ACL_WRITE, "a/b", true},
    {"sys", "c", AUTH_ACL_READ, "a/x", true},
    {"dora", "c", AUTH_ACL_WRITE, "$dollar/c", true},
};

START_TEST(acl_agrees_with_mosquitto)
{
    struct auth_acl *acl = acl_parse(mosquitto_rules);
    for (size_t i = 0; i < countof(mosquitto_cases); i++)
        ck_assert_msg(acl_allows(acl, str_of(mosquitto_cases[i].user),
                                 str_of(mosquitto_cases[i].client), mosquitto_cases[i].action,
                                 str_of(mosquitto_cases[i].topic)) == mosquitto_cases[i].want,
                      "case %zu: %s %s %s", i, mosquitto_cases[i].user, mosquitto_cases[i].client,
                      mosquitto_cases[i].topic);
    auth_acl_free(acl);
}
END_TEST

/* Lines that mosquitto 2.0.11 rejects, and lines that it accepts. */
START_TEST(acl_lines_that_mosquitto_rejects)
{
    static const struct {
        const char *line, *want_error; /* NULL: accepted */
    } c[] = {
        {"topic Deny secret/#", "\"Deny\" is not read, write, readwrite or deny"},
        {"topic allow x", "\"allow\" is not"},
        {"topic READ x", "\"READ\" is not"},
        {"topic a b/c", "\"a\" is not"},
        {"topic deny secret/# # nobody", "a comment needs a line of its own"},
        {"topic read a/b # x", "a comment needs a line of its own"},
        {"topic read a#", "\"a#\" is not a topic filter"},
        {"topic +a", "\"+a\" is not a topic filter"},
        {"topic read a/#/b", "is not a topic filter"},
        {"pattern deny %u+/x", "is not a topic filter"},
        {"pattern read %c#", "is not a topic filter"},
        {"topic", "a topic filter is missing"},
        {"pattern ", "a topic filter is missing"},
        {"user", "user needs a name"},
        {"Topic read x", "\"Topic\" is not user, topic or pattern"},
        {"topic read\xC2\xA0"
         "a/b",
         "column 11 has a no-break space"},
        {"topic deny\xC2\xA0 a/b", "column 11 has a no-break space"},
        {"user alice\xC2\xA0", "column 11 has a no-break space"},
        {"user \xE2\x80\x9C"
         "alice\xE2\x80\x9D",
         "column 6 has a typographic quote"},
        {"topic read caf\xE9/#", "column 15 has a byte that is not UTF-8"},
        {"user jos\xE9", "column 9 has a byte that is not UTF-8"},
        {"topic read", NULL},
        {"topic read a b", NULL},
        {"topic read  a/b  ", NULL},
        {" topic read x", NULL},
        {"user a b #x", NULL},
        {"topic read x\xC2\xA0y/#", NULL},
        {"# caf\xE9", NULL},
    };
    for (size_t i = 0; i < countof(c); i++) {
        struct auth_acl *acl = NULL;
        size_t line = 0;
        char text[128], error[AUTH_ACL_ERROR_MAX] = "";
        snprintf(text, sizeof text, "user q\n%s\n", c[i].line);
        int r = auth_acl_parse(str_of(text), &acl, &line, error);
        if (!c[i].want_error) {
            ck_assert_msg(r == 0, "%s: %s", c[i].line, error);
            auth_acl_free(acl);
            continue;
        }
        ck_assert_msg(r == AUTH_ACL_E_SYNTAX && line == 2, "%s: %d, line %zu", c[i].line, r, line);
        ck_assert_msg(strstr(error, c[i].want_error) != NULL, "%s: %s", c[i].line, error);
    }
}
END_TEST

START_TEST(acl_decides_filters)
{
    static const struct {
        const char *user, *filter;
        enum auth_acl_cover want;
    } c[] = {
        {"", "public/#", AUTH_ACL_ALL},
        {"", "public/+/x", AUTH_ACL_ALL},
        {"", "#", AUTH_ACL_SOME},
        {"", "other/#", AUTH_ACL_NONE},
        {"alice", "a/#", AUTH_ACL_SOME},
        {"alice", "a/b/secret", AUTH_ACL_NONE},
        {"alice", "a/c/+", AUTH_ACL_ALL},
        {"alice", "w/1/x", AUTH_ACL_NONE},
        {"alice", "+/b", AUTH_ACL_SOME},
        {"bob smith", "x/+/#", AUTH_ACL_ALL},
        {"bob smith", "$SYS/#", AUTH_ACL_NONE},
    };
    struct auth_acl *acl = acl_parse(rules);
    for (size_t i = 0; i < countof(c); i++)
        ck_assert_msg(auth_acl_covers(acl, str_of(c[i].user), STR("c"), str_of(c[i].filter)) ==
                          c[i].want,
                      "case %zu: %s %s", i, c[i].user, c[i].filter);
    auth_acl_free(acl);
}
END_TEST

START_TEST(pattern_without_its_value_allows_nothing_and_denies_more)
{
    static const struct {
        const char *user, *client, *topic;
        bool want;
    } c[] = {
        {"ann", "c", "up/c/x", true},
        {"ann", "c/cmd", "up/c/cmd/x", false},
        {"c/cmd", "c/cmd", "up/c/cmd/x", true},
        {"ann", "c", "cfg/lock/other", true},
        {"ann", "c/cmd", "cfg/lock/other", false},
        {"ann", "c/cmd", "cfg/name", true},
        {"ann", "c", "cfg/own/ann", false},
        {"ann", "c", "cfg/own/bob", true},
        {"", "c", "cfg/own/bob", false},
    };
    struct auth_acl *acl = acl_parse("pattern write up/%c/#\npattern write cfg/#\npattern deny "
                                     "cfg/lock/%c\npattern deny cfg/own/%u\n");
    for (size_t i = 0; i < countof(c); i++) {
        struct auth_acl_query q = {.user = str_of(c[i].user),
                                   .client_id = str_of(c[i].client),
                                   .topic = str_of(c[i].topic),
                                   .action = AUTH_ACL_WRITE};
        ck_assert_msg((auth_acl_decide(acl, &q) == AUTH_ACL_YES) == c[i].want, "case %zu", i);
    }
    auth_acl_free(acl);
}
END_TEST

START_TEST(invalid_acl_names_the_line)
{
    static const struct {
        const char *text;
        size_t line;
    } c[] = {{"topic read a\nuser\n", 2},
             {"nonsense a\n", 1},
             {"topic read\ntopic\n", 2},
             {"\n\npattern \n", 3}};
    for (size_t i = 0; i < countof(c); i++) {
        struct auth_acl *acl = NULL;
        size_t line = 0;
        char error[AUTH_ACL_ERROR_MAX] = "";
        ck_assert_int_eq(auth_acl_parse(str_of(c[i].text), &acl, &line, error), AUTH_ACL_E_SYNTAX);
        ck_assert_uint_eq(line, c[i].line);
        ck_assert_str_ne(error, "");
    }
}
END_TEST

/* Rules without a variable are skipped by their first levels. */
START_TEST(rules_agree_with_and_without_a_variable)
{
    static const char *const level[] = {"x", "building-12", "building-13", "+", "b", "a"};
    struct rng rng;
    rng_init(&rng, 1);
    for (int round = 0; round < 20000; round++) {
        struct buf fixed = {0}, variable = {0}, topic = {0};
        for (uint64_t i = 0, count = 1 + rng_below(&rng, 5); i < count; i++) {
            struct buf rest = {0};
            for (uint64_t n = rng_below(&rng, 4); n > 0; n--)
                buf_printf(&rest, "/%s", level[rng_below(&rng, countof(level))]);
            buf_printf(&rest, "%s\n", rng_below(&rng, 2) ? "/#" : "");
            const char *access = rng_below(&rng, 3) ? "read" : "deny";
            buf_printf(&fixed, "pattern %s plant-7%.*s", access, (int)rest.n, (char *)rest.p);
            buf_printf(&variable, "pattern %s %%c%.*s", access, (int)rest.n, (char *)rest.p);
            buf_deinit(&rest);
        }
        buf_printf(&topic, rng_below(&rng, 8) ? "plant-7" : "plant");
        for (uint64_t n = rng_below(&rng, 4); n > 0; n--)
            buf_printf(&topic, "/%s", level[rng_below(&rng, 3)]);
        buf_put_u8(&fixed, 0);
        buf_put_u8(&variable, 0);
        struct auth_acl *a = acl_parse((char *)fixed.p), *b = acl_parse((char *)variable.p);
        ck_assert_msg(acl_check(a, STR(""), STR("plant-7"), AUTH_ACL_READ, buf_str(&topic)) ==
                          acl_check(b, STR(""), STR("plant-7"), AUTH_ACL_READ, buf_str(&topic)),
                      "%s%.*s", (char *)fixed.p, (int)topic.n, (char *)topic.p);
        auth_acl_free(a);
        auth_acl_free(b);
        buf_deinit(&fixed);
        buf_deinit(&variable);
        buf_deinit(&topic);
    }
}
END_TEST

#define LONG_LIST 40

static void random_levels(struct rng *rng, struct buf *out, size_t kinds)
{
    static const char *const level[] = {"a", "b", "", "ann", "$x", "+", "%u", "%c", "n-%c"};
    uint64_t count = rng_below(rng, 8) ? 1 + rng_below(rng, 4) : 12;
    for (uint64_t i = 0; i < count; i++)
        buf_printf(out, "%s%s", i ? "/" : "",
                   level[rng_below(rng, count == 12 && i < 9 ? 1 : kinds)]);
    if (out->n == 0)
        buf_put_u8(out, 'a');
}

/* Short lists have no index, so each rule is asked alone. */
static enum auth_acl_verdict decide_rule_by_rule(struct auth_acl *const *single,
                                                 const struct auth_acl_query *q)
{
    enum auth_acl_verdict without_rule = AUTH_ACL_UNMATCHED;
    for (size_t i = 0; i < LONG_LIST; i++) {
        enum auth_acl_verdict verdict = auth_acl_decide(single[i], q);
        if (verdict == AUTH_ACL_YES || verdict == AUTH_ACL_NO)
            return verdict;
        if (verdict == AUTH_ACL_ERROR)
            without_rule = verdict;
    }
    return without_rule;
}

START_TEST(long_list_decides_as_its_rules_one_by_one)
{
    static const char *const name[] = {"ann", "ann", "a", "b", "a/b", "", "+"};
    struct rng rng;
    rng_init(&rng, (uint64_t)_i + 1);

    char error[AUTH_ACL_ERROR_MAX];
    struct buf filter[LONG_LIST] = {{0}};
    struct auth_acl_rule rule[LONG_LIST];
    struct auth_acl *single[LONG_LIST], *all;
    for (size_t i = 0; i < LONG_LIST; i++) {
        random_levels(&rng, &filter[i], /*kinds=*/9);
        buf_printf(&filter[i], "%s", rng_below(&rng, 5) ? "" : "/#");
        rule[i] = (struct auth_acl_rule){.filter = buf_str(&filter[i]),
                                         .actions = 1 + (unsigned)rng_below(&rng, 3),
                                         .is_deny = rng_below(&rng, 2)};
        ck_assert_msg(auth_acl_new_ordered(&rule[i], 1, &single[i], error), "%s", error);
    }
    ck_assert(auth_acl_new_ordered(rule, LONG_LIST, &all, error));

    for (int round = 0; round < 2000; round++) {
        struct buf topic = {0};
        random_levels(&rng, &topic, /*kinds=*/5);
        struct auth_acl_query q = {.user = str_of(name[rng_below(&rng, countof(name))]),
                                   .client_id = str_of(name[rng_below(&rng, countof(name))]),
                                   .topic = buf_str(&topic),
                                   .action = rng_below(&rng, 2) ? AUTH_ACL_READ : AUTH_ACL_WRITE};
        if (auth_acl_decide(all, &q) != decide_rule_by_rule(single, &q))
            ck_abort_msg("%.*s for %.*s", STR_ARG(q.topic), STR_ARG(q.client_id));
        buf_deinit(&topic);
    }

    for (size_t i = 0; i < LONG_LIST; i++) {
        auth_acl_free(single[i]);
        buf_deinit(&filter[i]);
    }
    auth_acl_free(all);
}
END_TEST

START_TEST(long_lists_of_a_file_keep_their_users_apart)
{
    struct buf text = {0};
    for (int i = 0; i < 3 * LONG_LIST; i++) {
        if (i % LONG_LIST == 0)
            buf_printf(&text, "user u%d\ntopic deny t/%d/secret\n", i / LONG_LIST, i);
        buf_printf(&text, "topic t/%d/#\npattern p/%d/%%u\n", i, i);
    }
    buf_put_u8(&text, 0);
    struct auth_acl *acl = acl_parse((char *)text.p);

    static const struct {
        const char *topic;
        enum auth_acl_verdict verdict;
    } cases[] = {{"t/39/x", AUTH_ACL_UNMATCHED},  {"t/40/x", AUTH_ACL_YES},
                 {"t/40/secret", AUTH_ACL_NO},    {"t/79", AUTH_ACL_YES},
                 {"t/80/x", AUTH_ACL_UNMATCHED},  {"p/119/u1", AUTH_ACL_YES},
                 {"p/119/u2", AUTH_ACL_UNMATCHED}};
    for (size_t i = 0; i < countof(cases); i++) {
        struct auth_acl_query q = {STR("u1"), STR("c"), str_of(cases[i].topic),
                                   .action = AUTH_ACL_WRITE};
        ck_assert_msg(auth_acl_decide(acl, &q) == cases[i].verdict, "%s", cases[i].topic);
    }
    auth_acl_free(acl);
    buf_deinit(&text);
}
END_TEST

Suite *suite_acl(void)
{
    Suite *s = suite_create("acl");
    TCase *t = tcase_create("acl");
    tcase_add_test(t, acl_decides_topics);
    tcase_add_test(t, acl_agrees_with_mosquitto);
    tcase_add_test(t, acl_lines_that_mosquitto_rejects);
    tcase_add_test(t, acl_decides_filters);
    tcase_add_test(t, pattern_without_its_value_allows_nothing_and_denies_more);
    tcase_add_test(t, invalid_acl_names_the_line);
    tcase_add_test(t, rules_agree_with_and_without_a_variable);
    tcase_add_loop_test(t, long_list_decides_as_its_rules_one_by_one, 0, 20);
    tcase_add_test(t, long_lists_of_a_file_keep_their_users_apart);
    suite_add_tcase(s, t);
    return s;
}
