/* Finds the messages that the members of shared subscriptions do not finish, for an alarm.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/stuck_priv.h"

#include "base/escape.h"
#include "base/mem.h"
#include "inbox/group.h"
#include "stores/stores_priv.h"

#define SEARCH_USEC (5 * USEC_SEC)
#define LINES_BYTES_MAX 4096u /* of one loop */
#define NAME_LEN_MAX 200u

struct report {
    struct net_message message;
    struct stores_client *from;
    struct str lines;
};

static void on_report(struct net_loop *here, struct net_message *message)
{
    struct report *report = container_of(message, struct report, message);
    (void)here;
    str_set(&report->from->stuck.lines, report->lines);
    mem_free(report);
}

static void put_line(void *arg, const struct inbox_stuck *stuck)
{
    struct buf *b = arg;
    if (b->n >= LINES_BYTES_MAX)
        return;
    escape_put_value(b, str_view(stuck->group.p + 1, stuck->group.n - 1), NAME_LEN_MAX);
    buf_put_str(b, STR(" of tenant "));
    escape_put_value(b, stuck->tenant, NAME_LEN_MAX);
    buf_put_str(b, stuck->label.n > 0 ? STR(": the message ") : STR(": a message"));
    escape_put(b, stuck->label);
    if (stuck->repeats > 0)
        buf_printf(b, " has come back %llu times", (unsigned long long)stuck->repeats);
    else if (stuck->is_denied)
        buf_put_str(b, STR(" is denied to all connected members"));
    else
        buf_put_str(b, STR(" exceeds the Maximum Packet Size of all members"));
    if (stuck->count > 1)
        buf_printf(b, "; further such messages: %llu", (unsigned long long)stuck->count - 1);
    buf_put_u8(b, '\n');
}

static void search_machine(void *arg, const void *machine)
{
    inbox_machine_each_stuck(machine, put_line, arg);
}

static void on_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct buf lines = {0};
    if (c->stores->is_stopping)
        return;
    stores_orphans_each_led_inbox(c, search_machine, &lines);
    if (lines.n > 0 || c->stuck.has_found) {
        struct report init = {.from = c, .lines = buf_str(&lines)};
        struct report *report = STR_PACK(&init, &init.lines);
        net_loop_post(c->net, c->stores->client[0].net, &report->message, on_report);
    }
    c->stuck.has_found = lines.n > 0;
    buf_deinit(&lines);
    net_timer_set(c->net, &c->stuck.timer, now + SEARCH_USEC);
}

void stores_stuck_describe(const struct stores *s, struct buf *out)
{
    for (unsigned i = 0; i < s->conf.loop_count; i++)
        buf_put_str(out, s->client[i].stuck.lines.view);
}

void stores_stuck_init(struct stores_client *c)
{
    net_timer_init(&c->stuck.timer, on_timer, c);
    net_timer_set(c->net, &c->stuck.timer, net_loop_now(c->net) + SEARCH_USEC);
}

void stores_stuck_deinit(struct stores_client *c)
{
    net_timer_del(c->net, &c->stuck.timer);
    str_free(&c->stuck.lines);
}
