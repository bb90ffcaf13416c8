/* Tells the inbox that a connection has ended.
 *
 * The command has a hundred bytes, but makes each replica copy the will several times. When a site loses its
 * network, one log entry would move the large wills of thousands of devices in one turn. So a loop has only
 * some of those in progress, and the others wait here.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/sessions/detach_priv.h"

#include "base/capacity.h"
#include "stores/core/inbox_reply_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/sessions/live_priv.h"

#define LARGE_WILL_KIB 2u
#define MOVING_KIB_MAX capacity("KiB of moving wills", 2048, 1)

struct detach {
    struct stores_op op;
    struct list link; /* in stores_detaches.waiting */
    size_t will_kib;  /* of a large will, until the first attempt has ended; otherwise 0 */
    stores_done *done;
    void *arg;
};

void stores_detaches_init(struct stores_client *c)
{
    list_init(&c->detaches.waiting);
}

void stores_detaches_continue(struct stores_client *c)
{
    struct stores_detaches *all = &c->detaches;
    while (!list_empty(&all->waiting) && (all->moving_kib < MOVING_KIB_MAX || !c->may_postpone)) {
        struct detach *detach = container_of(list_pop_front(&all->waiting), struct detach, link);
        all->moving_kib += detach->will_kib;
        stores_op_send(&detach->op);
    }
}

/* Repeats the command until it succeeds. Otherwise the session would stay attached to a living
 * node: it would not expire, and its will would not be published. */
static void on_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct detach *detach = container_of(op, struct detach, op);
    struct inbox_reply reply;
    if (!stores_inbox_reply_take(op, kv, &outcome, &reply))
        return;

    op->client->detaches.moving_kib -= detach->will_kib;
    detach->will_kib = 0;
    stores_detaches_continue(op->client);

    stores_done *done = detach->done;
    void *arg = detach->arg;
    detach->done = NULL;
    if (!outcome_is_temporary(outcome) || !stores_op_retry_forever(op))
        stores_op_free(op);
    if (done != NULL)
        done(arg, outcome);
}

/* The will replaces the retained messages of other clients up to this time; 0: all of them.
 *
 * While all disks hang, a device gives up its connection and returns under another identifier. Its
 * will becomes due seconds later, possibly after the new birth. We know when that connection ended,
 * so a doubt about the clocks counts for the will. After a failure of the node it counts against it. */
static uint64_t alive_hlc_of(struct stores_client *c, const struct stores_detach *d)
{
    if (d->alive_at != 0)
        return stores_time_before(c, d->alive_at);
    if (d->ended_at == 0)
        return 0;
    return stores_time_before(c, d->ended_at) + hlc_of_ms(2 * CONTACT_CLOCK_ERROR_USEC / USEC_MSEC);
}

static void put_command(struct stores_op *op, const struct stores_session *s,
                        const struct stores_detach *d)
{
    struct inbox_detach command = {.ref = {s->tenant, s->client, s->incarnation, s->attach_seq},
                                   .expiry_sec = d->expiry_sec,
                                   .keep_will = !d->is_will_discarded,
                                   .sent = d->sent_seq,
                                   .reason = d->reason};
    if (command.keep_will && stores_can(op->client, FORMAT_CAN_LATE_WILLS)) {
        command.will_delay_sec_min = d->alive_at != 0 ? d->will_delay_sec_min : 0;
        command.alive_hlc = alive_hlc_of(op->client, d);
    }

    inbox_key(&op->key, s->tenant, s->client);
    inbox_command_detach(&op->bytes, &command);
}

/* Stops the deliveries to the connection at once, then tells the inbox. */
void stores_detach(struct stores_client *c, const struct stores_session *s,
                   const struct stores_detach *d, stores_done *done, void *arg)
{
    struct detach *detach = stores_op_new(c, STORES_TABLE_INBOX, sizeof *detach, on_reply);
    detach->done = done;
    detach->arg = arg;
    put_command(&detach->op, s, d);

    struct stores_live_session *live = stores_live_session_find(c, s->tenant, s->client);
    if (live != NULL && live->incarnation == s->incarnation && live->attach_seq == s->attach_seq) {
        if (!d->is_will_discarded && live->will_kib >= LARGE_WILL_KIB)
            detach->will_kib = live->will_kib;
        stores_live_session_free(c, live);
    }

    if (detach->will_kib == 0) {
        stores_op_send(&detach->op);
        return;
    }
    list_push_back(&c->detaches.waiting, &detach->link);
    stores_detaches_continue(c);
}
