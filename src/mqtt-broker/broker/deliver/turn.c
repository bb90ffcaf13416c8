/* The turn of a member in a queue with a single reader.
 *
 * 1. An active reader that may have lost its turn is disconnected, so that its client stops working.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/turn_priv.h"

#include "stores/queue.h"

/* An election is shorter. */
#define UNCONFIRMED_USEC (CONTACT_NEW_LEADER_USEC + 2 * STORES_BEAT_USEC)

void broker_turn_note_active(struct broker_member *m)
{
    if (!m->turn.is_active)
        m->turn.confirmed_at = broker_loop_now(m->conn->loop);
    m->turn.is_active = m->terms.is_single;
}

static void on_beat(void *arg, enum outcome outcome, bool is_active)
{
    struct broker_member *m = arg;
    m->turn.beat_count--;
    broker_member_wake(m);
    if (m->machine.state == MEMBER_GONE)
        return;
    if (outcome == OUTCOME_E_CONFLICT) {
        member_removed(&m->machine);
    } else if (outcome == OUTCOME_OK && is_active) {
        m->turn.is_active = true;
        m->turn.confirmed_at = broker_loop_now(m->conn->loop);
    } else if (outcome == OUTCOME_OK && !m->turn.is_notified) {
        /* It has subscribed again with QoS 0. The next reader waits until this one has finished its jobs. */
        m->turn.is_active = false;
    }
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_member *m = arg;
    struct stores_session ref = broker_member_ref(m);
    if (m->machine.state == MEMBER_GONE)
        return;
    if (m->turn.is_active && now > usec_add(m->turn.confirmed_at, UNCONFIRMED_USEC))
        broker_member_kick(m, SESSION_END_INBOX_TRANSIENT_ERROR, CODEC_MQTT_RC_SERVER_BUSY,
                           "the queue does not answer, and may have another active reader");
    m->turn.beat_count++;
    stores_queue_beat(m->conn->loop->stores, &ref, on_beat, m);
    net_timer_set(m->conn->loop->net, &m->turn.timer, usec_add(now, STORES_BEAT_USEC));
}

void broker_turn_init(struct broker_member *m)
{
    net_timer_init(&m->turn.timer, on_timer, m);
}

void broker_turn_joined(struct broker_member *m)
{
    if (m->terms.is_single)
        on_timer(m, broker_loop_now(m->conn->loop));
}

bool broker_turn_is_notice_due(const struct broker_member *m)
{
    return m->turn.is_active && !m->turn.is_notified && m->options.wants_notice &&
           !member_has_stopped(&m->machine);
}

void broker_turn_notify(struct broker_member *m)
{
    if (!broker_turn_is_notice_due(m))
        return;
    m->turn.is_notified = true;
    (void)broker_member_send(
        m, &(struct codec_msg){.topic = broker_member_filter(m), .payload = STR("active")}, 0,
        NULL);
}

void broker_turn_removed(struct broker_member *m)
{
    if (m->turn.is_active)
        broker_member_kick(m, SESSION_END_BY_SERVER, CODEC_MQTT_RC_ADMINISTRATIVE_ACTION,
                           "the queue has changed, or has another active reader");
}
