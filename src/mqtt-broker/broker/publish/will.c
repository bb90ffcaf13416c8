/* Publishes the wills and presence messages that the inbox store reports as due.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/publish_priv.h"

#include <stdio.h>

#include "base/mem.h"
#include "broker/admit/will_rights_priv.h"
#include "broker/deliver/loop_link_priv.h"
#include "broker/publish/presence_priv.h"
#include "broker/publish/reserved_priv.h"
#include "broker/publish/sender_priv.h"
#include "broker/report/failure_priv.h"
#include "stores/accounts.h"

#define UNDECIDED_CHECK_USEC (50 * USEC_MSEC)
#define UNDECIDED_USEC_MAX (4 * USEC_SEC) /* the inbox repeats a will after 5 s */

/* A will that waits until this node knows the users. Its user may be new, or a restore may have just brought it
 * back, so a will is dropped only after the leader of the accounts has confirmed what this node knows. The next
 * connection of its client waits for it, so the repetition of the inbox would come too late. */
struct undecided_will {
    struct list link;
    struct broker_tenant *tenant;
    struct codec_msg *msg;
    struct stores_will will;
    usec_t since;
};

/* A will that is being published. */
struct will {
    struct broker_loop *loop;
    struct telemetry_event_client from; /* the connection that left it; owned except the tenant */
    uint64_t id;
    struct str assigned;
    uint8_t reason; /* the result of the publish */
    bool is_presence;
    bool is_obsolete; /* another node has published it, or will do so */
};

/* Tells whether this node must still publish a will that had to wait. If another node became the
 * leader in the meantime, that node publishes the will and lets the client reconnect. Our copy
 * would then follow newer messages of the client. */
static bool will_is_needed(void *arg)
{
    struct will *w = arg;
    w->is_obsolete = !stores_will_is_due(w->loop->stores, w->from.tenant, w->from.client_id, w->id);
    return !w->is_obsolete;
}

/* Callback when a will has been published. The store publishes it again unless this is reported. A
 * will that exceeds a limit would exceed it again, and its client would wait for it. */
static void will_end(struct broker_loop *l, void *arg)
{
    struct will *w = arg;
    uint8_t reason = w->reason;
    const struct telemetry_event_client *from = &w->from;
    bool is_published = reason < 0x80;
    bool was_sent = is_published && !w->is_obsolete;
    /* Only the leader tells the store, as the client must wait for the copy of a new leader. */
    bool is_still_due = !w->is_obsolete && will_is_needed(w);
    if ((was_sent || is_still_due) && !(w->is_presence && is_published))
        broker_loop_report(l, is_published ? EVENT_WILL_DISTED : EVENT_WILL_DIST_ERROR, from,
                           is_published ? "" : codec_mqtt_reason_text(reason));
    if (is_still_due && (is_published || reason == CODEC_MQTT_RC_QUOTA_EXCEEDED))
        stores_will_done(l->stores, from->tenant, from->client_id, w->id);
    mem_free(w);
}

static void will_done(void *arg, uint8_t reason)
{
    struct will *w = arg;
    w->reason = reason;
    broker_loop_link_await(w->loop, will_end, w);
}

static void will_abandon(void *arg)
{
    mem_free(arg);
}

static struct telemetry_event_client client_of(const struct broker_tenant *tenant,
                                               const struct stores_will *will, struct str topic)
{
    return (struct telemetry_event_client){tenant->name.view, will->origin.user, will->client,
                                           will->origin.address, topic};
}

static void will_send(struct broker_loop *l, struct broker_tenant *tenant,
                      const struct stores_will *will)
{
    struct buf topic = {0}, payload = {0};
    struct codec_msg msg;
    memcpy(&msg, will->msg, sizeof(msg));
    atomic_init(&msg.refs, 0);
    if (will->event.n > 0) {
        broker_presence_format(l, will, &topic, &payload);
        msg.topic = buf_str(&topic);
        msg.payload = buf_str(&payload);
    } else if (tenant->loop[l->index].settings->value.publisher_properties ||
               broker_will_rights_had_publisher_properties(will)) {
        broker_reserved_name_publisher(l, will->origin.user, &msg);
    }

    struct will init = {.loop = l,
                        .id = will->id,
                        .assigned = will->assigned,
                        .is_presence = will->event.n > 0,
                        .from = client_of(tenant, will, msg.topic)};
    struct will *w = STR_PACK(&init, &init.from.user, &init.from.client_id, &init.from.address,
                              &init.from.topic, &init.assigned);
    struct broker_publish_done done = {.fn = will_done,
                                       .arg = w,
                                       .from = &w->from,
                                       .is_needed = will_is_needed,
                                       .alive_hlc = will->alive_hlc,
                                       .claim = will->origin.claim,
                                       .abandon = will_abandon,
                                       .assigned = w->assigned};
    broker_sender_publish(l, &(struct broker_sender_key){tenant, will->client}, &msg, &done);
    buf_deinit(&topic);
    buf_deinit(&payload);
}

/* Publishes or drops the will. Returns false if its rights are not known yet. */
static bool will_decide(struct broker_loop *l, struct broker_tenant *tenant,
                        const struct stores_will *will, bool are_accounts_confirmed)
{
    /* The inbox repeats a will every few seconds until it is published. */
    struct broker_sender_key key = {tenant, will->client};
    if (broker_sender_has_waiting(l, &key, will->msg->exchange))
        return true;

    const char *why = NULL;
    enum broker_will_right right = BROKER_WILL_ALLOWED;
    if (will->event.n == 0) /* presence is a message of the broker */
        right = broker_will_rights_check(l, tenant, will, &why);
    if (right == BROKER_WILL_DENIED && !are_accounts_confirmed)
        return false;

    if (right == BROKER_WILL_ALLOWED) {
        will_send(l, tenant, will);
    } else if (right == BROKER_WILL_DENIED) {
        char text[120];
        struct telemetry_event_client from = client_of(tenant, will, will->msg->topic);
        snprintf(text, sizeof text, "the will is dropped: %s", why);
        broker_loop_report(l, EVENT_PUB_ACTION_DISALLOW, &from, text);
        stores_will_done(l->stores, will->tenant, will->client, will->id);
    }
    return right != BROKER_WILL_UNDECIDED;
}

/* ---- wills that wait for the users ---- */

static void undecided_add(struct broker_loop *l, struct broker_tenant *tenant,
                          const struct stores_will *will)
{
    usec_t now = broker_loop_now(l);
    struct undecided_will init = {
        .tenant = tenant, .msg = codec_msg_dup(will->msg), .will = *will, .since = now};
    init.will.msg = init.msg;
    struct undecided_will *u =
        STR_PACK(&init, &init.will.tenant, &init.will.client, &init.will.origin.user,
                 &init.will.origin.address, &init.will.origin.login, &init.will.assigned);
    list_push_back(&l->publish.undecided_wills.all, &u->link);
    net_timer_set_by(l->net, &l->publish.undecided_wills.timer, now);
}

static void undecided_free(struct undecided_will *u)
{
    list_del(&u->link);
    codec_msg_unref(u->msg);
    mem_free(u);
}

/* Returns false if the turn has become long. */
static bool decide_waiting(struct broker_loop *l, usec_t now)
{
    struct broker_undecided_wills *wills = &l->publish.undecided_wills;
    list_each_item (u, &wills->all, struct undecided_will, link) {
        bool is_due = now < u->since + UNDECIDED_USEC_MAX &&
                      stores_will_is_due(l->stores, u->will.tenant, u->will.client, u->will.id);
        if (is_due && u->since > wills->confirmed_at)
            break;
        if (is_due && !will_decide(l, u->tenant, &u->will, /*are_accounts_confirmed=*/true))
            break;

        undecided_free(u);
        if (net_loop_is_turn_long(l->net))
            return false;
    }
    return true;
}

static void on_accounts_confirmed(void *arg, bool is_confirmed)
{
    struct broker_loop *l = arg;
    struct broker_undecided_wills *wills = &l->publish.undecided_wills;
    if (is_confirmed)
        wills->confirmed_at = wills->asked_at;
    wills->asked_at = 0;

    bool can_decide = is_confirmed && stores_accounts_are_current(l->broker->stores);
    if (!l->broker->is_stopping)
        net_timer_set_by(l->net, &wills->timer,
                         broker_loop_now(l) + (can_decide ? 1 : UNDECIDED_CHECK_USEC));
}

static void on_undecided_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_undecided_wills *wills = &l->publish.undecided_wills;
    if (l->broker->is_stopping)
        return;

    if (!decide_waiting(l, now)) {
        net_timer_set_by(l->net, &wills->timer, now + 1);
    } else if (!list_empty(&wills->all) && wills->asked_at == 0) {
        wills->asked_at = now;
        stores_accounts_confirm(l->stores, on_accounts_confirmed, l);
    }
}

/* ---- functions for other files ---- */

void broker_will_publish(void *arg, unsigned loop, const struct stores_will *will)
{
    struct broker *b = arg;
    struct broker_tenant *tenant = broker_tenant_find(b, will->tenant);
    if (tenant && !will_decide(&b->loop[loop], tenant, will, /*are_accounts_confirmed=*/false))
        undecided_add(&b->loop[loop], tenant, will);
}

void broker_will_init(struct broker_loop *l)
{
    list_init(&l->publish.undecided_wills.all);
    net_timer_init(&l->publish.undecided_wills.timer, on_undecided_timer, l);
}

void broker_will_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->publish.undecided_wills.timer);
    list_pop_each (u, &l->publish.undecided_wills.all, struct undecided_will, link)
        undecided_free(u);
}
