/* What all parts of the broker may do with a connection. client/dispatch.c drives it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/core/conn_priv.h"

#include "base/hash.h"

static bool conn_id_eq(const void *item, const void *key)
{
    return ((const struct broker_conn *)item)->conn_id == *(const uint64_t *)key;
}

struct broker_conn *broker_conn_find(struct broker_loop *l, uint64_t conn_id)
{
    return map_find(&l->by_conn_id, hash_u64(conn_id), conn_id_eq, &conn_id);
}

void broker_conn_unref(struct broker_conn *c)
{
    must(c->refs > 0);
    if (--c->refs == 0 && !c->stream)
        c->loop->conn_ops->free(c);
}

void broker_conn_packet_begin(struct broker_conn *c)
{
    c->packets_in_progress++;
    broker_conn_ref(c);
}

void broker_conn_packet_end(struct broker_conn *c)
{
    must(c->packets_in_progress > 0);
    if (--c->packets_in_progress == 0 && c->state == BROKER_CONN_FINISHING)
        c->loop->conn_ops->detach(c);
    broker_conn_unref(c);
}

usec_t broker_conn_deadline(const struct broker_conn *c)
{
    usec_t at = session_deadline(c->session);
    return c->ends_at ? usec_min(at, c->ends_at) : at;
}

void broker_conn_arm_timer(struct broker_conn *c)
{
    usec_t at = broker_conn_deadline(c);
    if (at != USEC_NEVER)
        net_timer_set_by(c->loop->net, &c->timer, at);
}

void broker_conn_resume_reading(struct broker_conn *c)
{
    if (c->is_reading_ahead && c->stream)
        net_stream_read_again(c->stream);
    if (!c->is_waiting)
        return;
    c->is_waiting = false;
    if (c->stream)
        net_stream_resume(c->stream);
}

void broker_conn_kick_with_reference(struct broker_conn *c, enum session_end_cause cause,
                                     uint8_t reason, struct str reference)
{
    struct session_event ev = {.type = SESSION_EV_KICK};
    ev.kick.cause = cause;
    ev.kick.reason = reason;
    ev.kick.reason_string = str_of(codec_mqtt_reason_text(reason));
    ev.kick.server_reference = reference;
    broker_conn_step(c, &ev);
}

void broker_conn_kick(struct broker_conn *c, enum session_end_cause cause, uint8_t reason)
{
    broker_conn_kick_with_reference(c, cause, reason, STR(""));
}

void broker_conn_mark_dirty(struct broker_conn *c)
{
    if (c->is_dirty)
        return;
    c->is_dirty = true;
    list_push_back(&c->loop->dirty, &c->dirty);
    net_loop_defer(c->loop->net, &c->loop->turn_end);
}

void broker_conn_kick_for_store(struct broker_conn *c)
{
    broker_conn_kick(c, SESSION_END_INBOX_TRANSIENT_ERROR,
                     broker_result_code(BROKER_E_UNAVAILABLE));
}

const struct net_address *broker_conn_peer(const struct broker_conn *c)
{
    if (c->stream != NULL)
        return net_stream_peer(c->stream);
    return c->closed != NULL ? &c->closed->peer : NULL;
}
