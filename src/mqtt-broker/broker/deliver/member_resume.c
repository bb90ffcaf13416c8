/* Makes a continued session a member of its shared subscriptions again, as the access rules allow.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/member_priv.h"

#include "base/mem.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/terms_priv.h"
#include "broker/report/report_priv.h"
#include "stores/contents.h"

static bool is_allowed(struct broker_conn *c, struct str filter, uint8_t qos)
{
    if (broker_rights_may_share(c, filter, qos))
        return true;
    c->deliver.reader->has_denied_group = true;
    broker_report_topic(c, EVENT_SUB_ACTION_DISALLOW, filter,
                        "the session takes no messages of this group");
    return false;
}

void broker_member_resume(struct broker_conn *c, struct str filters)
{
    struct stores_session_filter sub;
    struct codec_topic_filter f;
    while (stores_session_filter(&filters, &sub))
        if (codec_topic_filter_parse(sub.filter, NULL, &f) == 0 &&
            (f.is_queue || (f.kind != CODEC_TOPIC_NORMAL && is_allowed(c, sub.filter, sub.qos))))
            broker_member_return(c, sub.filter,
                                 &(struct broker_member_options){
                                     .qos = sub.qos,
                                     .is_as_published = sub.is_as_published,
                                     .sub_id = sub.sub_id,
                                     .handled = codec_topic_spelled_filter(sub.spelling)});
}

struct resume {
    struct broker_conn *conn;
    uint32_t member_changes;
};

static void read_and_resume(struct broker_conn *c);

/* The list may be older than a SUBSCRIBE or UNSUBSCRIBE of this connection: then it is read again. */
static void on_session_read(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct resume *resume = arg;
    struct broker_conn *c = resume->conn;
    bool is_current = resume->member_changes == c->deliver.member_changes && c->unsubscribing == 0;
    mem_free(resume);
    if (c->is_open && outcome == OUTCOME_OK && is_current)
        broker_member_resume(c, s->filters);
    else if (c->is_open && outcome == OUTCOME_OK)
        read_and_resume(c);
    else if (c->is_open && outcome != OUTCOME_E_STOPPED)
        broker_conn_kick_for_store(c);
    broker_conn_unref(c);
}

static void read_and_resume(struct broker_conn *c)
{
    struct resume *resume = mem_alloc(sizeof(*resume));
    *resume = (struct resume){c, c->deliver.member_changes};
    broker_conn_ref(c);
    stores_session_info_read(c->loop->stores, c->tenant->name.view, session_client_id(c->session),
                             on_session_read, resume);
}

static void reauthorize_named(struct broker_conn *c)
{
    list_each_item (m, &c->deliver.members->all, struct broker_member, link)
        if (m->is_named && !member_has_stopped(&m->machine))
            broker_terms_reauthorize(m);
}

static void reauthorize_groups(struct broker_conn *c)
{
    list_each_item (m, &c->deliver.members->all, struct broker_member, link)
        if (!m->is_named && !member_has_stopped(&m->machine) &&
            !is_allowed(c, broker_member_filter(m), m->options.qos))
            broker_member_stop(m, /*needs_successor=*/false);
}

void broker_member_reauthorize(struct broker_conn *c)
{
    if (broker_member_exists(c))
        reauthorize_named(c);
    if (!c->is_open || !session_is_persistent(c->session))
        return;
    if (c->deliver.reader->has_denied_group)
        read_and_resume(c);
    c->deliver.reader->has_denied_group = false;
    if (broker_member_exists(c))
        reauthorize_groups(c);
}
