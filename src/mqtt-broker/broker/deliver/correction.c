/* Sends the stored message of a topic once more, as if it had just been published with QoS 0. So it has the
 * options of the subscriptions that match now. Shared subscriptions do not get it: for them it would be a
 * second job.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/correction_priv.h"

#include "broker/admit/access_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/retained_priv.h"
#include "codec/topic.h"
#include "stores/contents.h"

static void send_copy(struct broker_conn *c, const struct session_delivery *d)
{
    if (broker_deliver_to(c, d) != SESSION_DELIVER_E_DROPPED)
        broker_retained_note_live(c, d->msg);
}

void broker_correction_send_to_clean(struct broker_loop *l, struct broker_tenant *tenant,
                                     const struct broker_conn *only, const struct codec_msg *stored)
{
    const struct broker_targets *t = broker_targets_match(l, tenant, stored->topic);
    for (size_t i = 0; i < t->local_count; i++) {
        const struct broker_target *target = &t->local[i];
        struct broker_conn *c = target->conn;
        if (only != NULL && c != only)
            continue;
        if ((target->flags & BROKER_TARGET_NO_LOCAL) && broker_conn_is_publisher(c, stored))
            target = broker_target_for_own_message(t, target);
        if (target == NULL)
            continue;

        send_copy(c, &(struct session_delivery){.msg = stored,
                                                .is_retain_as_published =
                                                    target->flags & BROKER_TARGET_AS_PUBLISHED,
                                                .sub_id = t->sub_id + target->sub_id_at,
                                                .sub_id_count = target->sub_id_count});
    }
}

static bool wants(const struct broker_conn *c, const struct stores_session_filter *sub,
                  const struct codec_msg *stored)
{
    struct codec_topic_filter f;
    if (codec_topic_filter_parse(sub->filter, NULL, &f) != 0 || f.kind != CODEC_TOPIC_NORMAL ||
        f.is_queue)
        return false;
    return codec_topic_match(f.filter, stored->topic) &&
           !(sub->is_no_local && broker_conn_is_publisher(c, stored));
}

void broker_correction_send_to_session(struct broker_conn *c, struct str filters,
                                       const struct codec_msg *stored)
{
    /* An access service has allowed the older message of this topic a moment ago. */
    if (!broker_access_is_used(c) && !broker_rights_may_read(c, stored->topic))
        return;

    struct session_delivery merged = {0};
    struct buf ids = {0};
    for (struct stores_session_filter sub; stores_session_filter(&filters, &sub);) {
        if (!wants(c, &sub, stored))
            continue;

        struct session_delivery d = {.msg = stored,
                                     .is_retain_as_published = sub.is_as_published,
                                     .sub_id = &sub.sub_id,
                                     .sub_id_count = sub.sub_id != 0};
        if (c->settings->value.copy_per_subscription) {
            send_copy(c, &d);
            continue;
        }
        merged.msg = stored;
        merged.is_retain_as_published |= d.is_retain_as_published;
        buf_put(&ids, d.sub_id, d.sub_id_count * sizeof *d.sub_id);
    }

    merged.sub_id = (const void *)ids.p;
    merged.sub_id_count = ids.n / sizeof *merged.sub_id;
    if (merged.msg != NULL)
        send_copy(c, &merged);
    buf_deinit(&ids);
}
