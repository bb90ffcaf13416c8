/* Passes the items of a run to its target, and collects evidence when one fails.
 *
 * 1. A probe is the first item of its topic if there is one, so the order of each topic holds.
 * 2. An item that has overtaken one of its topic is early. It is confirmed if those become dead letters,
 *    and otherwise sent again behind them. So the target never ends at an old value.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "connect/triage.h"

#include "base/hash.h"

#define TOPIC_BITS 16384u /* a collision only costs a probe */

enum place { HELD, SENT, EARLY, ENDED };

static void item_send(struct connect_triage *t, struct connect_item *item, bool is_probe)
{
    item->place = SENT;
    item->is_probe = is_probe;
    t->sent_count++;
    t->ops->send(t->arg, item);
}

void connect_triage_add(struct connect_triage *t, struct connect_item *item)
{
    if (!t->is_examining || item->needs_no_target)
        item_send(t, item, /*is_probe=*/false);
}

void connect_triage_return(struct connect_triage *t, struct connect_item *item)
{
    item->place = HELD;
    t->sent_count--;
}

void connect_triage_end(struct connect_triage *t, struct connect_item *item)
{
    item->place = ENDED;
    t->sent_count--;
}

static void report_clear(struct connect_triage *t)
{
    if (t->has_reported)
        t->ops->report(t->arg, NULL);
    t->has_reported = false;
}

static void report(struct connect_triage *t)
{
    struct connect_result r = t->fault;
    if (connect_judge_is_target_bad(&t->judge, r.blame)) {
        connect_result_set(&r, CONNECT_SETUP, "the target accepts no message: %s", t->fault.text);
        r.blame = t->fault.blame;
    }
    t->has_reported = true;
    t->ops->report(t->arg, &r);
}

/* ---- answers ---- */

/* Tells whether the item is early. Early ones behind it must be sent again. */
static bool order_note(struct connect_triage *t, const struct connect_item *item)
{
    bool is_early = false, is_behind = false;
    list_each_item (other, t->items, struct connect_item, link) {
        is_behind |= other == item;
        if (!str_eq(other->msg->topic, item->msg->topic))
            continue;
        if (!is_behind)
            is_early |= other->place == HELD || other->place == EARLY;
        else if (other->place == EARLY)
            other->place = HELD;
    }
    return is_early;
}

void connect_triage_pass(struct connect_triage *t, struct connect_item *item)
{
    connect_judge_pass(&t->judge, &(struct connect_attempt){.evidence = &item->evidence,
                                                            .seq = item->seq,
                                                            .is_probe = item->is_probe});
    report_clear(t);
    connect_triage_return(t, item);
    if (item->is_probe) {
        t->is_probing = false;
        /* A plan with further probes was waiting for this success. */
        t->repeat_time = t->plan.probe_usec > 0 ? 0 : t->failed_time + t->plan.wait_usec;
    }
    if (item->is_probe && t->undoes_probes)
        return;
    item->place = t->is_examining && order_note(t, item) ? EARLY : ENDED;
    if (item->place == ENDED)
        t->ops->confirm(t->arg, item);
}

bool connect_triage_fail(struct connect_triage *t, struct connect_item *item,
                         const struct connect_result *r, usec_t now)
{
    struct connect_attempt a = {&item->evidence, item->seq, item->is_probe, r->blame, r->code, now};
    bool is_bad = connect_judge_fail(&t->judge, &a);
    (is_bad ? connect_triage_end : connect_triage_return)(t, item);
    if (item->is_probe) {
        if (r->blame < CONNECT_BLAME_UNLIKELY)
            t->plan.needs_probe = false;
        return false;
    }
    t->fault = *r;
    if (is_bad ? connect_judge_is_target_bad(&t->judge, r->blame)
               : r->blame != CONNECT_BLAME_MESSAGE)
        report(t);
    else if (is_bad)
        report_clear(t);
    if (is_bad)
        return true;
    t->plan = connect_judge_plan(&t->judge, &a);
    t->failed_time = now;
    t->probe_count = 0;
    t->is_probing = true;
    if (!t->is_examining) {
        t->is_examining = true;
        t->ops->recall(t->arg);
    }
    return false;
}

/* ---- the examination ---- */

/* The item with the fewest failures; among those, one that overtakes nothing. NULL: there is none. */
static struct connect_item *probe_choose(const struct connect_triage *t)
{
    uint8_t seen[TOPIC_BITS / 8] = {0};
    struct connect_item *best = NULL;
    uint64_t best_rank = UINT64_MAX, held_count = 0;
    list_each_item (item, t->items, struct connect_item, link) {
        if (item->place != HELD)
            continue;
        uint64_t bit = hash_str(item->msg->topic, 0) % TOPIC_BITS;
        bool overtakes = seen[bit / 8] >> bit % 8 & 1;
        uint64_t rank = 2 * (uint64_t)item->evidence.failure_count + overtakes;
        seen[bit / 8] |= (uint8_t)(1u << bit % 8);
        if (held_count++ == 0 || item->gets_no_answer || rank >= best_rank ||
            (overtakes && !t->plan.may_overtake && !t->undoes_probes))
            continue;
        best = item;
        best_rank = rank;
    }
    return best;
}

/* Each round has one probe, and further ones with messages that have never been tried. */
static bool probe_send(struct connect_triage *t, usec_t now)
{
    struct connect_item *item = t->plan.needs_probe ? probe_choose(t) : NULL;
    if (!item || (t->probe_count++ > 0 &&
                  (item->evidence.failure_count > 0 || now >= t->failed_time + t->plan.probe_usec)))
        return false;
    item_send(t, item, /*is_probe=*/true);
    return true;
}

static struct connect_item *first_open(const struct connect_triage *t)
{
    list_each_item (item, t->items, struct connect_item, link)
        if (item->place != ENDED)
            return item;
    return NULL;
}

static bool has_early(const struct connect_triage *t)
{
    list_each_item (item, t->items, const struct connect_item, link)
        if (item->place == EARLY)
            return true;
    return false;
}

/* The target may end an item at once, which frees the finished ones around it. */
static void examination_end(struct connect_triage *t)
{
    struct list held;
    list_init(&held);
    t->is_examining = false;
    if (!first_open(t) && !connect_judge_is_target_bad(&t->judge, t->fault.blame))
        report_clear(t); /* the message has expired */
    list_each_item (item, t->items, struct connect_item, link)
        if (item->place == HELD)
            list_push_back(&held, &item->stage);
    list_pop_each (item, &held, struct connect_item, stage)
        item_send(t, item, /*is_probe=*/false);
}

usec_t connect_triage_step(struct connect_triage *t, usec_t now)
{
    struct connect_item *first;
    if (!t->is_examining || t->sent_count > 0 || (t->is_probing && probe_send(t, now)))
        return USEC_NEVER;
    if (t->is_probing && connect_judge_is_target_bad(&t->judge, t->fault.blame))
        report(t);
    if (t->is_probing)
        t->repeat_time = now + t->plan.wait_usec;
    t->is_probing = false;
    if (now < t->repeat_time)
        return t->repeat_time;
    while ((first = first_open(t)) != NULL && first->place == EARLY) {
        first->place = ENDED;
        t->ops->confirm(t->arg, first);
    }
    bool is_suspect =
        first && (first->evidence.failed_at > t->judge.acquitted_at || t->failed_time != 0);
    t->failed_time = 0;
    if (first && (is_suspect || has_early(t)))
        item_send(t, first, /*is_probe=*/false);
    else
        examination_end(t);
    return USEC_NEVER;
}
