/* Keeps publishers from forging the User Properties of queues, dead letters and publishers.
 *
 * Named queues and the topics $dead/# lose such properties. All other subscribers get them, as MQTT
 * demands [MQTT-3.3.2-17].
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/reserved_priv.h"

#include "broker/admit/connector_priv.h"
#include "broker/report/report_priv.h"
#include "definition/connector.h"
#include "definition/publisher.h"
#include "dist/index.h"
#include "stores/accounts.h"
#include "stores/queue.h"

struct str broker_reserved_remove(struct broker_loop *l, struct str props)
{
    struct buf rest = {0};
    definition_props_put_unreserved(&rest, props);
    props = rest.n > 0 ? arena_dup(net_loop_arena(l->net), buf_str(&rest)) : STR("");
    buf_deinit(&rest);
    return props;
}

void broker_reserved_name_publisher(struct broker_loop *l, struct str user, struct codec_msg *msg)
{
    usec_t arrived_at = net_loop_to_wall_time(l->net, hlc_ms(msg->hlc) * USEC_MSEC);
    struct definition_publisher who = {
        .user = user, .client = msg->publisher, .time_ms = arrived_at / USEC_MSEC};

    struct buf props = {0};
    definition_publisher_put(&props, msg->props, &who);
    msg->props = arena_dup(net_loop_arena(l->net), buf_str(&props));
    buf_deinit(&props);
}

/* The same login may read the queue of the connector. */
static bool is_connector_of(const struct broker_conn *c, struct str queue, struct str topic)
{
    const struct accounts_record *record = stores_queue_connector(c->loop->stores, queue);
    struct str client = session_client_id(c->session), prefix = STR(DEFINITION_CONNECTOR_CLIENT);
    struct definition_connector d;
    struct buf dead_topic = {0};
    if (!record || !str_has_prefix(client, prefix) ||
        !str_eq(str_view(client.p + prefix.n, client.n - prefix.n), record->name))
        return false;
    definition_connector_init(&d, record->value);
    definition_dead_topic_put(&dead_topic, STR(""), queue);
    /* It may still use a former deadLetterTopic. Only a bridge also publishes what others have written. */
    bool is_own = d.kind != DEFINITION_MQTT || str_eq(topic, buf_str(&dead_topic)) ||
                  str_eq(topic, d.dead_letter_topic);
    is_own &= str_eq(d.tenant, c->tenant->name.view) && str_eq(d.local_user, c->user.view);
    buf_deinit(&dead_topic);
    definition_connector_deinit(&d);
    return is_own;
}

bool broker_reserved_admit(const struct broker_conn *c, struct codec_msg *msg)
{
    struct definition_dead_letter d;
    if (!definition_dead_letter_read(msg, &d))
        return true;
    msg->is_dead_letter = is_connector_of(c, d.death.queue, msg->topic);
    bool is_circling = msg->is_dead_letter && d.death.seq != 0 &&
                       definition_has_died_in(d.original.props, d.death.queue);
    definition_dead_letter_deinit(&d);
    if (is_circling)
        broker_report_topic(c, EVENT_PUB_ACTION_DISALLOW, msg->topic,
                            "other queues pass the dead letters of this connector back to it");
    return !is_circling;
}

/* An older bilrost-connect would drop the dead letter. */
bool broker_reserved_lacks_queue(const struct broker_publishing *p, const struct broker_targets *t)
{
    for (size_t i = 0; i < t->inbox_count; i++)
        if (str_has_prefix(str_view(t->inbox[i]->client, t->inbox[i]->client_len),
                           STR(STORES_QUEUE_PREFIX)))
            return false;
    return !p->conn || !broker_connector_may_be_older(p->loop);
}
