/* Makes dead letters, and returns them to their queue.
 *
 * 1. A dead letter is removed only when its queue has stored the message.
 * 2. The message is inserted and not published, so no other subscriber gets it.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/dead_letter.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "definition/dead_letter.h"
#include "definition/queue.h"
#include "stores/queues/queue_priv.h"
#include "stores/core/stores_priv.h"

#define PAGE_MAX ((uint32_t)capacity("page of dead letters", 512, 1))

struct codec_msg *stores_dead_letter_new(const struct stores_client *c,
                                         const struct stores_failure *f)
{
    struct buf topic = {0}, props = {0};
    struct definition_death death = {.queue = f->queue,
                                     .reason = f->reason,
                                     .seq = f->lease->seq,
                                     .time_ms = stores_queue_arrival_ms(c, f->msg, f->lease),
                                     .left_sec =
                                         codec_msg_left_sec(f->msg, hlc_ms(stores_time(c)))};
    definition_dead_topic_put(&topic, f->topic, f->queue);
    buf_put_str(&props, f->msg->props);
    definition_death_put(&props, &death, f->msg);
    struct codec_msg *letter = codec_msg_dup(&(struct codec_msg){.topic = buf_str(&topic),
                                                                 .payload = f->msg->payload,
                                                                 .props = buf_str(&props),
                                                                 .publisher = f->msg->publisher,
                                                                 .qos = 1,
                                                                 .is_utf8 = f->msg->is_utf8,
                                                                 .is_dead_letter = true});
    buf_deinit(&topic);
    buf_deinit(&props);
    return letter;
}

/* ---- retrying ---- */

struct move {
    struct page *page;
    struct stores_position position;
    bool is_stored;
};

struct page {
    struct stores_client *client;
    struct stores_retry what;
    struct stores_retried result;
    stores_retried_cb *cb;
    void *arg;
    struct move *move;
    size_t move_count, pending_count;
};

static void page_end(void *arg, enum outcome outcome, uint64_t removed_count)
{
    struct page *page = arg;
    (void)removed_count;
    if (outcome != OUTCOME_OK)
        page->result.outcome = outcome;
    page->cb(page->arg, &page->result);
    mem_free(page->move);
    mem_free(page);
}

static void part_done(struct page *page)
{
    if (--page->pending_count > 0)
        return;
    struct stores_position *stored = mem_alloc((page->move_count + 1) * sizeof *stored);
    struct stores_removal removal = {.queue = page->what.from, .position = stored};
    for (size_t i = 0; i < page->move_count; i++)
        if (page->move[i].is_stored)
            stored[removal.count++] = page->move[i].position;
    page->result.count += removal.count;
    if (removal.count > 0)
        stores_queue_remove(page->client, &removal, page_end, page);
    else
        page_end(page, OUTCOME_OK, 0);
    mem_free(stored);
}

static void on_inserted(void *arg, const struct stores_inserted *r)
{
    struct move *move = arg;
    move->is_stored = r->stored + r->duplicate > 0;
    if (!move->is_stored)
        move->page->result.outcome = r->refused ? OUTCOME_E_LIMIT
                                     : r->gone  ? OUTCOME_E_NO_SESSION
                                                : OUTCOME_E_UNKNOWN;
    part_done(move->page);
}

static bool is_selected(const struct stores_retry *what, const struct definition_dead_letter *d)
{
    size_t skip = strlen(STORES_QUEUE_PREFIX);
    struct str reason = d->death.reason;
    return str_eq(d->death.queue, str_view(what->to.client.p + skip, what->to.client.n - skip)) &&
           (what->topic_filter.n == 0 ||
            codec_topic_match(what->topic_filter, d->original.topic)) &&
           (what->reason.n == 0 || memmem(reason.p, reason.n, what->reason.p, what->reason.n));
}

/* The message keeps its time, and expires when it would have without its failure. */
static void times_restore(const struct stores_client *c, struct definition_dead_letter *d,
                          uint64_t died_hlc)
{
    uint64_t age_ms =
        d->death.time_ms != 0 ? usec_until(d->death.time_ms, stores_queue_time_ms(c, died_hlc)) : 0;
    d->original.hlc = hlc_of_ms(usec_until(age_ms, hlc_ms(died_hlc)));
    d->original.expiry_sec = (uint32_t)usec_min(d->death.left_sec + age_ms / 1000, UINT32_MAX);
    d->original.is_retried = true;
}

static void move_begin(struct page *page, const struct stores_delivery *letter,
                       struct definition_dead_letter *d)
{
    const struct stores_session *to = &page->what.to;
    times_restore(page->client, d, letter->msg->hlc);
    struct buf props = {0};
    if (d->death.seq == 0) {
        buf_put_str(&props, d->original.props);
        definition_incoming_put(&props);
        d->original.props = buf_str(&props);
    }
    if (str_has_prefix(d->death.reason, STR(DEFINITION_REASON_CUT)) ||
        codec_topic_name_check(d->original.topic, NULL) != 0) {
        page->result.unfit_count++;
    } else if (codec_msg_is_expired(&d->original, hlc_ms(stores_time(page->client)))) {
        page->result.expired_count++;
    } else if (page->what.is_dry_run) {
        page->result.count++;
    } else {
        struct move *move = &page->move[page->move_count++];
        struct stores_receiver queue = {
            .client = to->client, .incarnation = to->incarnation, .qos = d->original.qos};
        *move = (struct move){.page = page, .position = stores_position_of(letter)};
        page->pending_count++;
        stores_insert(page->client, to->tenant, &d->original,
                      &(struct stores_origin){.is_moved = true}, &queue, 1, on_inserted, move);
    }
    buf_deinit(&props);
}

static void on_fetched(void *arg, const struct stores_fetched *f)
{
    struct page *page = arg;
    struct definition_dead_letter d;
    uint64_t until = page->what.until;
    page->result.outcome = f->outcome;
    page->result.after = f->count > 0 ? usec_min(f->delivery[f->count - 1].seq, until) : until;
    page->move = mem_alloc((f->count + 1) * sizeof *page->move);
    for (size_t i = 0; i < f->count && f->delivery[i].seq <= until; i++) {
        if (!definition_dead_letter_read(f->delivery[i].msg, &d))
            continue;
        if (is_selected(&page->what, &d))
            move_begin(page, &f->delivery[i], &d);
        definition_dead_letter_deinit(&d);
    }
    part_done(page);
}

void stores_dead_letters_retry(struct stores_client *c, const struct stores_retry *what,
                               stores_retried_cb *cb, void *arg)
{
    struct page init = {.client = c, .what = *what, .cb = cb, .arg = arg, .pending_count = 1};
    struct page *page =
        STR_PACK(&init, &init.what.from.tenant, &init.what.from.client, &init.what.to.tenant,
                 &init.what.to.client, &init.what.topic_filter, &init.what.reason);
    stores_fetch(c, &what->from, /*is_qos0=*/false, what->after + 1, PAGE_MAX, on_fetched, page);
}
