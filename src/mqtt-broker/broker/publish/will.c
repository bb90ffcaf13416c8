/* Publishes the wills and presence messages that the inbox store reports as due.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/publish_priv.h"

#include "base/mem.h"
#include "broker/deliver/loop_link_priv.h"
#include "broker/publish/presence_priv.h"
#include "broker/publish/sender_priv.h"
#include "broker/report/failure_priv.h"

/* A will that is being published. */
struct will {
    struct broker_loop *loop;
    struct telemetry_event_client from; /* the connection that left it; owned except the tenant */
    uint64_t id;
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

void broker_will_publish(void *arg, unsigned loop, const struct stores_will *will)
{
    struct broker *b = arg;
    struct broker_tenant *tenant = broker_tenant_find(b, will->tenant);
    if (!tenant)
        return;

    /* The inbox repeats a will every few seconds until it is published. */
    struct broker_sender_key key = {tenant, will->client};
    if (broker_sender_has_waiting(&b->loop[loop], &key, will->msg->exchange))
        return;

    struct buf topic = {0}, payload = {0};
    struct codec_msg msg;
    memcpy(&msg, will->msg, sizeof(msg));
    if (will->event.n > 0) {
        broker_presence_format(&b->loop[loop], will, &topic, &payload);
        msg.topic = buf_str(&topic);
        msg.payload = buf_str(&payload);
    }
    struct will init = {
        .loop = &b->loop[loop],
        .id = will->id,
        .is_presence = will->event.n > 0,
        .from = {tenant->name.view, will->user, will->client, will->address, msg.topic}};
    struct will *w = STR_PACK(&init, &init.from.user, &init.from.client_id, &init.from.address,
                              &init.from.topic);
    struct broker_publish_done done = {will_done,       w,           &w->from, will_is_needed,
                                       will->alive_hlc, will_abandon};
    broker_sender_publish(w->loop, &key, &msg, &done);
    buf_deinit(&topic);
    buf_deinit(&payload);
}
