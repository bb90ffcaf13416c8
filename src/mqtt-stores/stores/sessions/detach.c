/* Tells the inbox that a connection or a session has ended.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/core/inbox_reply_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/sessions/heavy_priv.h"
#include "stores/sessions/live_priv.h"
#include "stores/sessions/session_priv.h"

struct ending {
    struct stores_op op;
    struct stores_heavy heavy;
    size_t command_len; /* without what stores_heavy_send appends */
    bool is_detach;
    stores_done *done;
    void *arg;
};

static void send_again(struct stores_op *op)
{
    struct ending *e = container_of(op, struct ending, op);
    op->bytes.n = e->command_len;
    op->deadline = 0;
    stores_heavy_send(&e->heavy, op);
}

/* Repeats a detach until it succeeds. Otherwise the session would stay attached to a living
 * node: it would not expire, and its will would not be published. */
static void on_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct ending *e = container_of(op, struct ending, op);
    struct inbox_reply reply;
    if (stores_heavy_wait(&e->heavy, outcome, kv, send_again))
        return;

    outcome = stores_inbox_reply_take(outcome, kv, &reply);
    stores_done *done = e->done;
    void *arg = e->arg;
    e->done = NULL;
    if (!e->is_detach || !outcome_is_temporary(outcome) || !stores_op_retry_forever(op))
        stores_op_free(op);
    if (done != NULL)
        done(arg, outcome);
}

static struct ending *ending_new(struct stores_client *c, const struct stores_session *s,
                                 stores_done *done, void *arg)
{
    struct ending *e = stores_op_new(c, STORES_TABLE_INBOX, sizeof *e, on_reply);
    e->done = done;
    e->arg = arg;
    inbox_key(&e->op.key, s->tenant, s->client);
    return e;
}

static void ending_send(struct ending *e)
{
    e->command_len = e->op.bytes.n;
    stores_heavy_send(&e->heavy, &e->op);
}

static struct inbox_ref ref_of(const struct stores_session *s)
{
    return (struct inbox_ref){s->tenant, s->client, s->incarnation, s->attach_seq};
}

/* ---- the connection ---- */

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
                        const struct stores_detach *d, bool is_settled)
{
    struct inbox_detach command = {.ref = ref_of(s),
                                   .expiry_sec = d->expiry_sec,
                                   .keep_will = !d->is_will_discarded,
                                   .sent = d->sent_seq,
                                   .reason = d->reason,
                                   .is_settled = is_settled};
    if (command.keep_will) {
        command.will_delay_sec_min = d->alive_at != 0 ? d->will_delay_sec_min : 0;
        command.alive_hlc = alive_hlc_of(op->client, d);
    }

    inbox_command_detach(&op->bytes, &command);
}

/* Stops the deliveries to the connection at once, then tells the inbox. */
void stores_detach(struct stores_client *c, const struct stores_session *s,
                   const struct stores_detach *d, stores_done *done, void *arg)
{
    struct ending *e = ending_new(c, s, done, arg);
    e->is_detach = true;
    e->op.patience = d->patience;

    struct stores_live_session *live = stores_live_session_of(c, s);
    bool is_settled = live != NULL && live->settled_hlc != 0 && live->unconfirmed_subs == 0;
    put_command(&e->op, s, d, is_settled);

    if (live != NULL)
        stores_live_session_free(c, live);
    ending_send(e);
}

/* ---- the session ---- */

static void send_delete(struct stores_client *c, const struct stores_session *s,
                        void (*encode)(struct buf *, const struct inbox_ref *), stores_done *done,
                        void *arg)
{
    struct ending *e = ending_new(c, s, done, arg);
    struct inbox_ref ref = ref_of(s);
    encode(&e->op.bytes, &ref);
    ending_send(e);
}

void stores_delete_session(struct stores_client *c, const struct stores_session *s,
                           stores_done *done, void *arg)
{
    send_delete(c, s, inbox_command_delete, done, arg);
}

void stores_delete_for_clean_start(struct stores_client *c, const struct stores_session *s,
                                   stores_done *done, void *arg)
{
    send_delete(c, s, inbox_command_clean_start, done, arg);
}
