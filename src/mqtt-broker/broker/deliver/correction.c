/* Sends the stored message of a topic once more, as if it had just been published with QoS 0. So it has the
 * options of the subscriptions that match now. Shared subscriptions do not get it: for them it would be a
 * second job.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/correction_priv.h"

#include "broker/admit/access_priv.h"
#include "broker/admit/quota_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/retained_priv.h"
#include "codec/topic.h"
#include "dist/index.h"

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

static bool wants(const struct stores_session_info *s, const struct stores_session_filter *sub,
                  const struct codec_msg *stored)
{
    struct codec_topic_filter f;
    if (codec_topic_filter_parse(sub->filter, NULL, &f) != 0 || f.kind != CODEC_TOPIC_NORMAL ||
        f.is_queue)
        return false;
    return codec_topic_match(f.filter, stored->topic) &&
           !(sub->is_no_local && str_eq(s->client, stored->publisher));
}

/* Returns the number of copies that the session gets. They are in the arena of the turn. */
static size_t copies_for(struct broker_loop *l, const struct broker_tenant *tenant,
                         const struct stores_session_info *s, const struct codec_msg *stored,
                         struct stores_receiver **out)
{
    bool is_merged = !tenant->loop[l->index].settings->value.copy_per_subscription;
    struct stores_receiver *copy = *out =
        arena_alloc(net_loop_arena(l->net), (s->sub_count + 1) * sizeof *copy);
    uint32_t *ids = arena_alloc(net_loop_arena(l->net), (s->sub_count + 1) * sizeof *ids);
    size_t count = 0;

    struct str filters = s->filters;
    struct stores_session_filter sub;
    for (size_t i = 0; i < s->sub_count && stores_session_filter(&filters, &sub); i++) {
        if (!wants(s, &sub, stored))
            continue;

        if (count == 0 || !is_merged)
            copy[count++] = (struct stores_receiver){
                .client = s->client, .incarnation = s->incarnation, .sub_id = ids};
        if (sub.is_as_published)
            copy[count - 1].options = DIST_OPTION_AS_PUBLISHED;
        if (sub.sub_id != 0) {
            *ids++ = sub.sub_id;
            copy[count - 1].sub_id_count++;
        }
    }
    return count;
}

void broker_correction_send_to_session(struct broker_conn *c, const struct stores_session_info *s,
                                       const struct codec_msg *stored)
{
    /* An access service has allowed the older message of this topic a moment ago. */
    if (!broker_access_is_used(c) && !broker_rights_may_read(c, stored->topic))
        return;

    struct stores_receiver *copy;
    size_t count = copies_for(c->loop, c->tenant, s, stored, &copy);
    for (size_t i = 0; i < count; i++)
        send_copy(c, &(struct session_delivery){.msg = stored,
                                                .is_retain_as_published = copy[i].options != 0,
                                                .sub_id = copy[i].sub_id,
                                                .sub_id_count = copy[i].sub_id_count});
}

/* The connection that reads the queue checks the rights. */
void broker_correction_queue(struct broker_loop *l, struct broker_tenant *tenant,
                             const struct stores_session_info *s, const struct codec_msg *stored)
{
    struct stores_receiver *copy;
    size_t count = copies_for(l, tenant, s, stored, &copy);
    if (count == 0)
        return;

    struct stores_origin from = {.limits = broker_quota_queue_limits(l, tenant),
                                 .has_copies = count > 1,
                                 .is_acknowledged = true};
    stores_insert(l->stores, tenant->name.view, stored, &from, copy, count, NULL, NULL);
}
