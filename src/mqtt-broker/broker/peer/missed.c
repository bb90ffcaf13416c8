/* Tells another process that its subscribers have missed messages.
 *
 * A process that is taken for dead may only have hung or been cut off. When it is back, it gets a report, and
 * disconnects the clients concerned (contact.c). The report comes before any later message, so no subscriber
 * sees the gap. If publishes have only stopped waiting, it concerns the subscribers of QoS 1 and 2.
 *
 * A loop that was cut off or sick itself reports nothing: it would disconnect the clients of the healthy
 * majority.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/batch_priv.h"
#include "broker/peer/contact_priv.h"
#include "broker/peer/forwarding_priv.h"
#include "broker/peer/reach_priv.h"
#include "net/clock.h"

#define DEAD_CHECK_USEC (200 * USEC_MSEC) /* interval of checks whether a dead process is back */

void broker_missed_note(struct broker_forward *f, enum broker_missed who)
{
    f->missed[who] = (struct broker_gap){f, net_clock_now()};
    broker_contact_note_skipped(f->loop, &f->node);
    broker_forward_schedule_retry(f, DEAD_CHECK_USEC);
}

static void on_report_done(void *arg, enum broker_result result)
{
    const struct broker_gap *missed = arg;
    if (result != BROKER_OK)
        broker_missed_note(missed->forward, (enum broker_missed)(missed - missed->forward->missed));
}

void broker_missed_add_report(struct broker_forward *f, enum broker_missed who,
                              struct broker_peer_batch *b)
{
    static const struct broker_forward_ops ops = {.done = on_report_done};
    struct buf ago = {0};
    buf_put_u64(&ago, usec_until(f->missed[who].at, net_clock_now()));
    f->missed[who].at = 0;

    struct codec_msg msg = {
        .topic = STR("missed"), .payload = buf_str(&ago), .props = STR(""), .publisher = STR("")};
    struct broker_peer_record r = {.tenant = BROKER_PEER_MISSED, .qos = (uint8_t)who, .msg = &msg};
    broker_peer_batch_add(
        b, &r,
        &(struct broker_peer_message){.ops = &ops, .arg = &f->missed[who], .is_report = true});
    buf_deinit(&ago);
}

/* Nobody waits for order 5, so the will of its publisher may pass it on the link from another node. The first
 * report therefore leaves at once, and another one when the process is back. */
void broker_missed_note_unawaited(struct broker_forward *f)
{
    if (f->missed[BROKER_MISSED_BY_ACKNOWLEDGING].at == 0) {
        broker_missed_note(f, BROKER_MISSED_BY_ACKNOWLEDGING);
        broker_missed_add_report(f, BROKER_MISSED_BY_ACKNOWLEDGING, broker_forward_open_batch(f));
    }
    broker_missed_note(f, BROKER_MISSED_BY_ACKNOWLEDGING);
}

/* An unresponsive process keeps its subscribers of QoS 0, so it must learn of their losses at once.
 * It has sent the others away already. */
void broker_missed_report(struct broker_forward *f, enum broker_missed who)
{
    if (f->missed[who].at == 0)
        return;

    bool is_back = !broker_fate_seems_dead(f);
    if (who == BROKER_MISSED_BY_ACKNOWLEDGING)
        is_back = is_back && !broker_fate_is_unresponsive(f->loop, &f->node) &&
                  !broker_reach_is_silent(f->reach);
    if (is_back)
        broker_missed_add_report(f, who, broker_forward_open_batch(f));
    else
        broker_forward_schedule_retry(f, DEAD_CHECK_USEC);
}
