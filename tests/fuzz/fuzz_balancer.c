/* Invalid answers of custom balancers: all texts of the result can be printed, and no accepted
 * command names an old version or weakens a quorum. The same bytes also serve as rules.
 * SPDX-License-Identifier: Apache-2.0 */
#include "balance/custom.h"
#include "base/escape.h"

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n);

#define NODE_COUNT 5
#define MEMBER_COUNT 4 /* the last one is a learner */

static void check_printable(const char *text)
{
    struct str s = str_of(text);
    uint32_t code;
    for (size_t i = 0; i < s.n;) {
        i += escape_next(str_view(s.p + i, s.n - i), &code);
        must(escape_is_safe(code));
    }
}

static void check_accepted(const struct balance_command *c)
{
    const struct balance_step *s = &c->action;
    unsigned voters = 0; /* a bit for each node */
    must(!c->is_malformed && s->id.epoch == 1 && s->id.id < 2);
    must(s->version.boundary == 1 && s->version.config == 1);
    if (s->action == BALANCE_DO_TRANSFER)
        must(s->node[0].b[0] == 1 || s->node[0].b[0] == 2);
    if (s->action != BALANCE_DO_CONFIG)
        return;
    for (unsigned i = 0; i < s->voter_count; i++) {
        must(s->node[i].b[0] < MEMBER_COUNT);
        voters |= 1u << s->node[i].b[0];
    }
    must(s->voter_count == 3 && __builtin_popcount(voters) == 3 && (voters & 1));
}

static void check_answer(struct balance_answer *a)
{
    struct balance_node node[NODE_COUNT];
    struct range_descriptor range[2] = {
        {.id = {1, 0}, .version = {1, 1}, .bounds = {.start = STR(""), .end = STR("m")}},
        {.id = {1, 1}, .version = {1, 1}, .bounds = {.start = STR("m"), .is_open = true}}};
    for (uint8_t i = 0; i < NODE_COUNT; i++) {
        node[i] = (struct balance_node){.node = {{i}}, .is_live = true};
        for (size_t k = 0; k < 2 && i < MEMBER_COUNT; k++)
            range[k].member[range[k].member_count++] =
                (struct range_member){.node = {{i}}, .is_voter = i < 3, .is_current = true};
    }
    const struct balance_view v = {.node = node,
                                   .node_count = NODE_COUNT,
                                   .range = range,
                                   .range_count = 2,
                                   .rule = balance_rule_default()};
    balance_answer_check(a, &v, BALANCE_DUTY_LEADERS | BALANCE_DUTY_REPLICAS | BALANCE_DUTY_BOUNDS);
    for (size_t i = 0; i < a->count; i++) {
        check_printable(a->command[i].why);
        check_printable(a->command[i].rejected);
        if (!a->command[i].rejected[0])
            check_accepted(&a->command[i]);
    }
}

static void check_rules(struct str text)
{
    const struct str defaults = STR("{\"zone\":\"\",\"n\":1,\"list\":[]}");
    char why[BALANCE_RULE_WHY_MAX];
    struct buf once = {0}, twice = {0};
    if (balance_custom_rules_merge(defaults, STR(""), text, &once, why) != 0)
        must(balance_custom_rules_merge(defaults, text, STR(""), &once, why) == 0);
    must(balance_custom_rules_merge(defaults, buf_str(&once), STR(""), &twice, why) == 0);
    must(str_eq(buf_str(&once), buf_str(&twice)));
    buf_deinit(&once);
    buf_deinit(&twice);
}

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n)
{
    struct balance_answer a;
    balance_answer_decode(str_view(p, n), &a);
    check_printable(a.error);
    must(!a.error[0] || a.count == 0);
    must(a.wait_usec <= BALANCE_ANSWER_WAIT_SEC_MAX * USEC_SEC);
    check_answer(&a);
    balance_answer_deinit(&a);
    check_rules(str_view(p, n));
    return 0;
}
