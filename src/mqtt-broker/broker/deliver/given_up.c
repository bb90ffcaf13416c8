/* Finds the message at which a client keeps ending its connections.
 *
 * If the client has not confirmed the message, an alarm names the client. The message stays: a program that
 * crashes because its database is down looks the same, and would lose its whole queue, message by message.
 *
 * If it has confirmed the message and ends its connections at the PUBREL, the exchange is given up.
 * A device has sent PUBCOMP and forgotten the message, but its node has died before it stored that. So the next
 * connection begins with the PUBREL. coreMQTT and MQTT-C take an unknown one for an error, and reconnect. The
 * device would never get a message again.
 *
 * It has confirmed the message with PUBREC. But some libraries hand it to their program only at the PUBREL,
 * and a device whose radio gets nothing ends connections too. So the third connection delays the PUBREL
 * (session/opening.c), and counts only if the client has shown meanwhile that it has got its CONNACK.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/given_up_priv.h"

#include "base/mem.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/report/failing_priv.h"
#include "broker/report/loss_priv.h"

void broker_given_up_begin(struct broker_conn *c, const struct stores_attached *a)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    reader->first_seq = a->acked_seq + 1;

    size_t cap = 0;
    for (size_t i = 0; i < a->phase_count; i++) {
        if (a->phases[i].phase == STORES_PHASE_DONE)
            continue;
        reader->repeated =
            mem_grow(reader->repeated, &cap, reader->repeated_count + 1, sizeof *reader->repeated);
        reader->repeated[reader->repeated_count++] = a->phases[i];
    }
}

/* A hasty device sends its packets behind the CONNECT, and closes while the CONNACK is on its way. */
void broker_given_up_note_stream(struct broker_conn *c, const struct net_stream *s)
{
    struct broker_inbox_reader *reader = c->deliver.reader;
    if (reader && reader->repeated_count > 0)
        reader->has_got_nothing = net_stream_has_got_nothing(s);
}

/* Only the first one without an answer can be the cause. */
static const struct stores_msg_phase *find_ignored(const struct broker_conn *c)
{
    const struct broker_inbox_reader *reader = c->deliver.reader;
    for (size_t i = 0; i < reader->repeated_count; i++)
        if (session_awaits_pubcomp(c->session, reader->repeated[i].seq))
            return &reader->repeated[i];
    return NULL;
}

static enum stores_phase next_phase(enum stores_phase phase)
{
    if (phase == STORES_PHASE_RECEIVED)
        return STORES_PHASE_IGNORED_ONCE;
    return phase == STORES_PHASE_IGNORED_ONCE ? STORES_PHASE_IGNORED_TWICE : STORES_PHASE_DONE;
}

static void on_given_up(void *arg, enum outcome outcome)
{
    struct broker_conn *c = arg;
    broker_loss_record(c->loop, &(struct broker_loss){.tenant = c->tenant->name.view,
                                                      .client = session_client_id(c->session),
                                                      .user = c->user.view,
                                                      .count = outcome == OUTCOME_OK,
                                                      .cause = BROKER_LOSS_GIVEN_UP});
    broker_conn_unref(c);
}

static bool is_by_client(enum session_end_cause cause)
{
    return cause == SESSION_END_BY_CLIENT || cause == SESSION_END_CLIENT_CHANNEL_ERROR;
}

/* A device that leaves its old connection open gets the delay, and with it the later messages. But its radio
 * may just have failed, so it loses nothing. */
static bool counts_as_ignored(const struct broker_conn *c, enum stores_phase phase,
                              enum session_end_cause cause)
{
    if (phase == STORES_PHASE_IGNORED_TWICE)
        return is_by_client(cause) && session_has_spoken(c->session) &&
               !c->deliver.reader->has_got_nothing;
    return is_by_client(cause) || cause == SESSION_END_KICKED;
}

/* arduino-mqtt disconnects at a message that exceeds its buffer, and so never gets a later one. */
static void note_unconfirmed(const struct broker_conn *c, enum session_end_cause cause)
{
    const struct broker_inbox_reader *reader = c->deliver.reader;
    bool was_repeated = reader->first_seq < reader->dup_seq;
    if (is_by_client(cause) && was_repeated &&
        session_awaits_receipt(c->session, reader->first_seq))
        broker_failing_note(c, &(struct broker_failing_note){ALARM_REASON_DELIVERY_UNCONFIRMED,
                                                             .ignores_address = true});
}

void broker_given_up_note_end(struct broker_conn *c, enum session_end_cause cause)
{
    note_unconfirmed(c, cause);
    const struct stores_msg_phase *ignored = find_ignored(c);
    if (!ignored || !counts_as_ignored(c, ignored->phase, cause))
        return;

    struct stores_session s = broker_inbox_of(c);
    struct stores_msg_phase next = {ignored->seq, next_phase(ignored->phase)};
    struct stores_commit commit = {.phases = &next, .phase_count = 1};
    if (next.phase == STORES_PHASE_DONE) {
        broker_conn_ref(c);
        stores_commit(c->loop->stores, &s, &commit, on_given_up, c);
    } else {
        stores_commit(c->loop->stores, &s, &commit, /*done=*/NULL, NULL);
    }
}
