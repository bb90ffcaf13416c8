/* Reserves the exchange for the next QoS 2 message of a client that waits for each PUBCOMP.
 *
 * Such a client would wait for three syncs: the packet identifier, the message and the release. But clients
 * count their identifiers in fixed steps. So the sync of a release also stores the exchange for the identifier
 * that will come next. That message is then routed while the inbox stores its PUBLISH.
 *
 * The node may die when receivers have the message, and the inbox has only the reservation. The next PUBLISH
 * with that identifier gets the reserved exchange, whenever and behind whatever it comes. It may be the repetition
 * or a new message, so the number that receivers compare includes the hash of the content.
 *
 * That PUBLISH may never come, and a floor that waited for it would make all receivers remember all later
 * messages. So the inbox gives each reservation a free track, which receivers see as a publisher of its own.
 *
 * 1. A reservation that a message was routed with is never withdrawn.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/reservation_priv.h"

#include "base/hash.h"
#include "broker/deliver/inbox_reader_priv.h"

#define CONTENT_BITS 32
/* So many bits of an exchange fit above the content. The others go into the name of the publisher. */
#define EXCHANGE_BITS 31

/* Identifiers run from 1 to 65535, and begin again. */
static uint16_t next_id_of(const struct broker_reservation *r)
{
    return (uint16_t)((r->last_id - 1u + r->step) % UINT16_MAX + 1);
}

static void learn(struct broker_reservation *r, uint16_t packet_id, bool is_alone)
{
    r->is_regular = is_alone && r->last_id != 0 && packet_id == next_id_of(r);
    if (r->last_id == 0)
        r->step = 1;
    else
        r->step = (uint16_t)((packet_id + UINT16_MAX - r->last_id) % UINT16_MAX);
    r->last_id = packet_id;
}

bool broker_reservation_take(struct broker_waiting *w, bool is_alone)
{
    struct broker_reservation *r = &w->publisher->reservation;
    learn(r, w->packet_id, is_alone);
    if (w->packet_id != r->packet_id)
        return false;

    uint64_t exchange = r->exchange;
    r->packet_id = 0;
    r->exchange = 0; /* invariant 1 */

    /* The repetition of a retained message needs the place that the inbox keeps for it. */
    if (exchange == 0 || w->is_retain)
        return false;

    w->exchange.exchange = exchange;
    w->exchange.track = r->track;
    return true;
}

void broker_reservation_identify(struct broker_waiting *w)
{
    struct stores_exchange *x = &w->exchange;
    uint64_t name = hash_u64(hash_u64(broker_inbox_of(w->conn).incarnation) + x->track);
    w->msg->incarnation = hash_u64(name + (x->exchange >> EXCHANGE_BITS)) | 1;

    x->floor = (x->exchange % (UINT64_C(1) << EXCHANGE_BITS)) << CONTENT_BITS;
    w->msg->exchange = x->floor | w->content;
}

static void on_reserved(void *arg, const struct stores_exchange *x)
{
    struct broker_conn *c = arg;
    struct broker_reservation *r = &c->publish.publisher->reservation;

    /* A PUBLISH that has come before this answer has taken the reservation by its receive. */
    if (x->outcome == OUTCOME_OK && r->packet_id != 0) {
        r->exchange = x->exchange;
        r->track = x->track;
    }
    broker_conn_packet_end(c);
}

void broker_reservation_renew(struct broker_conn *c, usec_t patience)
{
    struct broker_reservation *r = c->publish.publisher ? &c->publish.publisher->reservation : NULL;
    if (r == NULL || !r->is_regular || !c->is_open ||
        !stores_can(c->loop->stores, FORMAT_CAN_RESERVED_EXCHANGES))
        return;

    uint64_t unused_exchange = r->exchange;
    r->packet_id = next_id_of(r);
    r->exchange = 0;
    r->is_regular = false;

    struct stores_session s = broker_inbox_of(c);
    struct stores_packet packet = {.id = r->packet_id, .patience = patience};
    broker_conn_packet_begin(c); /* the detach waits, so that it can withdraw the reservation */
    stores_qos2_reserve(c->loop->stores, &s, &packet, unused_exchange, on_reserved, c);
}

void broker_reservation_withdraw(struct broker_conn *c, usec_t patience)
{
    const struct broker_publisher *publisher = c->publish.publisher;
    if (publisher == NULL || publisher->reservation.exchange == 0)
        return;

    struct stores_session s = broker_inbox_of(c);
    struct stores_packet none = {.patience = patience};
    stores_qos2_reserve(c->loop->stores, &s, &none, publisher->reservation.exchange, /*cb=*/NULL,
                        NULL);
}
