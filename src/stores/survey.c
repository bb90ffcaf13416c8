/* Finds the queues that need an operator. Each loop looks at the ranges that it leads, and reports to loop 0.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/survey_priv.h"

#include "base/escape.h"
#include "base/mem.h"
#include "definition/queue.h"
#include "stores/accounts.h"
#include "stores/queue_priv.h"
#include "stores/stores_priv.h"

#define SURVEY_USEC (2 * USEC_SEC)
#define LINES_BYTES_MAX 4096u /* of one loop and finding */
#define NAME_LEN_MAX 200u
#define UNREAD_MS 30000u /* longer than adding a connector takes */

struct stores_survey_report {
    struct net_message message;
    struct stores_client *from;
    struct buf lines[STORES_FINDING_COUNT];
    struct buf short_of_room; /* for stores_room_share */
    bool has_found;
};

static void report_free(struct stores_survey_report *report)
{
    if (report == NULL)
        return;
    for (size_t i = 0; i < STORES_FINDING_COUNT; i++)
        buf_deinit(&report->lines[i]);
    buf_deinit(&report->short_of_room);
    mem_free(report);
}

/* NULL: there are enough lines. */
static struct buf *line_begin(struct stores_survey_report *report, enum stores_finding which,
                              struct str tenant, struct str group)
{
    struct buf *b = &report->lines[which];
    if (b->n >= LINES_BYTES_MAX)
        return NULL;
    report->has_found = true;
    escape_put_value(b, str_view(group.p + 1, group.n - 1), NAME_LEN_MAX);
    buf_put_str(b, STR(" of tenant "));
    escape_put_value(b, tenant, NAME_LEN_MAX);
    return b;
}

static void on_stuck(void *report, const struct inbox_stuck *stuck)
{
    bool is_named = inbox_is_named(stuck->group);
    struct buf *b = line_begin(report, is_named ? STORES_STUCK_IN_NAMED : STORES_STUCK_IN_SHARE,
                               stuck->tenant, stuck->group);
    if (b == NULL)
        return;
    buf_put_str(b, stuck->label.n > 0 ? STR(": the message ") : STR(": a message"));
    escape_put(b, stuck->label);
    if (stuck->repeats > 0)
        buf_printf(b, " has come back %llu times", (unsigned long long)stuck->repeats);
    else if (stuck->is_denied)
        buf_put_str(b, STR(" is denied to all connected members"));
    else if (is_named)
        buf_put_str(
            b, STR(" is outside the FILTER or exceeds the Maximum Packet Size of all members"));
    else
        buf_put_str(b, STR(" exceeds the Maximum Packet Size of all members"));
    if (is_named)
        buf_printf(b, " (position %llu)", (unsigned long long)stuck->seq);
    if (stuck->count > 1)
        buf_printf(b, "; further such messages: %llu", (unsigned long long)stuck->count - 1);
    buf_put_u8(b, '\n');
}

/* A node has died while it added or removed the connector. */
static bool lacks_connector(const struct stores_client *c, const struct inbox_named_view *q)
{
    return str_has_prefix(q->name, STR(DEFINITION_CONNECTOR_QUEUE)) && q->unread_since_hlc != 0 &&
           hlc_ms(q->unread_since_hlc) + UNREAD_MS < hlc_ms(stores_time(c)) &&
           stores_accounts_are_current(c->stores) && stores_queue_connector(c, q->name) == NULL;
}

static void on_named(void *arg, const struct inbox_named_view *q)
{
    struct stores_survey_report *report = arg;
    struct str tenant = q->ref.tenant, name = q->ref.client;
    struct buf *b = lacks_connector(report->from, q)
                        ? line_begin(report, STORES_WITHOUT_CONNECTOR, tenant, name)
                        : NULL;
    if (b != NULL)
        buf_put_str(b, STR(" collects messages for a connector that does not exist\n"));
    if (q->fill == INBOX_FILL_LOW)
        return;
    if (!q->is_dropping)
        buf_put_u64(&report->short_of_room, q->ref.incarnation);
    b = line_begin(report, q->fill == INBOX_FILL_FULL ? STORES_FULL : STORES_FILLING, tenant, name);
    if (b == NULL)
        return;
    if (q->fill == INBOX_FILL_FULL)
        buf_put_str(b, STR(" is full: it"));
    else
        buf_printf(b, " has %u %% of its maxBytes: at the limit it",
                   (unsigned)(q->bytes * 100 / q->byte_max));
    if (q->is_dropping)
        buf_put_str(b, STR(" drops new messages\n"));
    else if (q->is_delaying)
        buf_put_str(b, STR(" lets the publishers of its topics wait\n"));
    else
        buf_put_str(b, STR(" refuses the publishers of its topics\n"));
}

static void survey_machine(void *report, const void *machine)
{
    inbox_machine_each_stuck(machine, on_stuck, report);
    inbox_machine_each_named(machine, on_named, report);
}

static void share_room(struct stores *s)
{
    struct buf all = {0};
    for (unsigned i = 0; i < s->conf.loop_count; i++)
        if (s->client[i].survey.report != NULL)
            buf_put_str(&all, buf_str(&s->client[i].survey.report->short_of_room));
    stores_room_share(&s->client[0], buf_str(&all));
    buf_deinit(&all);
}

static void on_report(struct net_loop *here, struct net_message *message)
{
    struct stores_survey_report *report =
        container_of(message, struct stores_survey_report, message);
    (void)here;
    report_free(report->from->survey.report);
    report->from->survey.report = report;
    if (!report->from->stores->is_stopping)
        share_room(report->from->stores);
}

static void on_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    if (c->stores->is_stopping)
        return;
    struct stores_survey_report *report = mem_new(sizeof *report);
    bool had_found = c->survey.has_found;
    report->from = c;
    stores_orphans_each_led_inbox(c, survey_machine, report);
    c->survey.has_found = report->has_found;
    if (c->loop == 0)
        on_report(c->net, &report->message);
    else if (had_found || report->has_found)
        net_loop_post(c->net, c->stores->client[0].net, &report->message, on_report);
    else
        report_free(report);
    net_timer_set(c->net, &c->survey.timer, now + SURVEY_USEC);
}

void stores_survey_describe(const struct stores *s, enum stores_finding which, struct buf *out)
{
    for (unsigned i = 0; i < s->conf.loop_count; i++)
        if (s->client[i].survey.report != NULL)
            buf_put_str(out, buf_str(&s->client[i].survey.report->lines[which]));
}

void stores_survey_init(struct stores_client *c)
{
    net_timer_init(&c->survey.timer, on_timer, c);
    net_timer_set(c->net, &c->survey.timer, net_loop_now(c->net) + SURVEY_USEC);
}

void stores_survey_deinit(struct stores_client *c)
{
    net_timer_del(c->net, &c->survey.timer);
    report_free(c->survey.report);
}
