/* Admits a SUBSCRIBE or UNSUBSCRIBE. Ends one that has been answered, and starts its retained messages.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/subscribe_request_priv.h"

#include "base/mem.h"
#include "broker/deliver/retained_priv.h"
#include "broker/publish/admission_priv.h"

/* With fewer filters, a query for all of them saves too little for its additional round trip. */
#define COVERED_FILTERS_MIN 8

/* A SUBSCRIBE can be answered faster than the store looks for its retained messages. So many of these
 * queries hold up the next request, or they would pile up for a client that repeats it. */
#define FIRST_PAGES_MAX 256u

/* Hundreds of connections can each fill their own window, and all their answers would come in one turn. */
#define LOOP_WINDOW_BYTES (4 * (uint64_t)BROKER_SUBSCRIBE_WINDOW_BYTES)

bool broker_subscribe_uses_gate(const struct broker_conn *c)
{
    if (!c->is_open)
        return false;
    return c->loop->client.unfinished_filter_bytes >= LOOP_WINDOW_BYTES ||
           (session_is_persistent(c->session) && broker_admission_has_long_name(c));
}

bool broker_subscribe_must_wait(struct broker_conn *c)
{
    if (c->client.unfinished_filter_bytes >= BROKER_SUBSCRIBE_WINDOW_BYTES ||
        broker_retained_first_pages(c) >= FIRST_PAGES_MAX)
        return true;
    return broker_subscribe_uses_gate(c) && !broker_admission_ask_for_session(c, /*on_turn=*/NULL);
}

/* Tells whether a filter is granted and its Retain Handling option demands retained messages. */
static bool wants_retained(const struct filter_item *item)
{
    return item->may_get_retained && item->request->code[item->index] <= 2 &&
           (item->retain_handling == 0 || item->is_new);
}

void broker_subscribe_request_end(struct subscribe_request *s, bool may_have_retained)
{
    struct broker_conn *c = s->conn;
    for (uint32_t i = 0; i < s->count && broker_conn_has_session(c); i++) {
        const struct filter_item *item = &s->item[i];
        struct broker_retained_sub sub = {item->qos, item->no_local, s->sub_id};
        if (wants_retained(item) && may_have_retained)
            broker_retained_begin(c, str_dup(item->text), &sub);
        else if (wants_retained(item))
            broker_retained_skip(c, item->text);
    }
    if (!s->is_unsubscribe)
        broker_retained_unwatch(c);
    if (!s->done)
        *(s->is_unsubscribe ? &c->unsubscribing : &c->subscribing) -= 1;
    broker_conn_resume_reading(c); /* the request of an operator fills the window too */
    session_uncharge_for_host(c->session, s->charged);
    mem_free(s->code);
    mem_free(s);
    broker_conn_packet_end(c);
}

static void on_covered_retained(void *arg, const struct stores_retained *page)
{
    broker_subscribe_request_end(arg, page->outcome != OUTCOME_OK || page->msg_count > 0 ||
                                          page->after.n > 0);
}

/* Appends a filter that covers all filters that want retained messages: their common levels and #.
 * Returns false if these are few, or if one begins with $ and # would not cover it. */
static bool covering_filter_put(const struct subscribe_request *s, struct buf *out)
{
    struct str common = {0};
    uint32_t count = 0;
    bool has_dollar = false;
    for (uint32_t i = 0; i < s->count; i++) {
        struct str text = s->item[i].text;
        if (!wants_retained(&s->item[i]))
            continue;
        if (count++ == 0)
            common = text;
        while (common.n > 0 && (common.p[common.n - 1] != '/' || !str_has_prefix(text, common)))
            common.n--;
        has_dollar |= text.p[0] == '$';
    }
    if (count < COVERED_FILTERS_MIN || (common.n == 0 && has_dollar))
        return false;
    buf_put_str(out, common);
    buf_put_u8(out, '#');
    return true;
}

/* One query tells whether any of many filters can have a retained message. A persistent session
 * needs a replay for each filter anyway, which removes its position from the inbox. */
void broker_subscribe_send_retained(struct subscribe_request *s)
{
    struct broker_conn *c = s->conn;
    struct buf cover = {0};
    if (c->is_open && !session_is_persistent(c->session) && covering_filter_put(s, &cover))
        stores_retain_match(c->loop->stores, c->tenant->name.view, buf_str(&cover), STR(""),
                            /*count_max=*/1, on_covered_retained, s);
    else
        broker_subscribe_request_end(s, true);
    buf_deinit(&cover);
}
