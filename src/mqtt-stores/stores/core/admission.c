/* Lets fetches wait for memory.
 *
 * A fetch reserves the size of its reply. Its messages then stay in the output of a client, which is
 * charged to the same budget. Fetches wait in three lanes, so that neither a transfer of large messages to
 * slow clients nor the backlogs of a fleet stop the other sessions.
 *
 * 1. Each lane is served in order. Its fetches in progress have at most the share of the loop, or are
 *    a single fetch.
 * 2. A waiting fetch has no reservation, so fetches cannot wait for each other in a circle.
 * 3. Small fetches wait only for small fetches, and those of a few rows only for their like. The output
 *    limit of each connection bounds them.
 * 4. Large fetches also wait for spare memory. If there is none, they may still fill the outputs of
 *    their loop up to its share. So they wait only for clients with large messages, and the host ends
 *    those that do not read.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/core/admission_priv.h"

#include "base/budget.h"
#include "stores/core/stores_priv.h"

#define SHARE_BYTES_MAX (16u << 20)
#define GRANT_BYTES_MAX (1u << 20) /* for a fetch that has asked for less */
#define RETRY_USEC (5 * USEC_MSEC) /* no event reports that a client has read its output */
#define CREDIT_USEC (100 * USEC_MSEC)

static struct budget *memory_of(const struct stores_client *c)
{
    return c->stores->conf.host.memory;
}

static size_t share_of(const struct stores_client *c)
{
    uint64_t share = budget_limit(memory_of(c)) / 4 / c->stores->conf.loop_count;
    return share < SHARE_BYTES_MAX ? share : SHARE_BYTES_MAX;
}

static struct stores_lane *lane_of(struct stores_admission *a, const struct stores_ticket *t)
{
    if (t->bytes > KV_SMALL_REPLY_BYTES)
        return &a->large;
    return t->is_few ? &a->few : &a->small;
}

static struct stores_ticket *first_of(const struct stores_lane *lane)
{
    return list_first(&lane->waiting, struct stores_ticket, link);
}

static bool has_share(const struct stores_client *c, const struct stores_lane *lane, size_t bytes)
{
    return lane->bytes == 0 || lane->bytes + bytes <= share_of(c);
}

/* Takes spare memory or credit for a large fetch (invariant 4). */
static bool take_memory(struct stores_client *c, size_t bytes)
{
    struct stores_admission *a = &c->admission;
    const struct stores_host *host = &c->stores->conf.host;
    usec_t now = net_loop_now(c->net);
    if (budget_has_spare(host->memory, bytes)) {
        a->credit = 0;
        return true;
    }
    if (bytes > a->credit && now >= a->credit_at && a->large.bytes == 0) {
        size_t output = host->release_output(host->arg, c->loop), share = share_of(c);
        a->credit = output < share ? share - output : 0;
        a->credit = output == 0 && bytes > share ? bytes : a->credit;
        a->credit_at = now + CREDIT_USEC;
    }
    if (bytes > a->credit)
        return false;
    a->credit -= bytes;
    return true;
}

static bool has_spare(const struct stores_client *c, size_t bytes)
{
    return list_empty(&c->admission.large.waiting) && budget_has_spare(memory_of(c), bytes);
}

bool stores_admission_has_spare(const struct stores_client *c)
{
    return has_spare(c, GRANT_BYTES_MAX);
}

/* Fetches get more than they need while few of them compete, which saves round trips. */
static size_t generous_size(const struct stores_client *c, size_t bytes)
{
    const struct stores_admission *a = &c->admission;
    size_t share = share_of(c), more = a->large.bytes < share ? (share - a->large.bytes) / 4 : 0;
    more = more < GRANT_BYTES_MAX ? more : GRANT_BYTES_MAX;
    return more > bytes && has_spare(c, more) ? more : bytes;
}

static void grant(struct stores_client *c, struct stores_ticket *t)
{
    list_del(&t->link);
    t->bytes = t->is_modest ? t->bytes : generous_size(c, t->bytes);
    lane_of(&c->admission, t)->bytes += t->bytes;
    budget_force_charge(memory_of(c), t->bytes);
    t->granted(t);
}

static void run_at(struct stores_client *c, usec_t at)
{
    struct net_timer *timer = &c->admission.timer;
    if (!c->stores->is_stopping)
        net_timer_set_by(c->net, timer, at);
}

static void grant_within_share(struct stores_client *c, const struct stores_lane *lane)
{
    for (struct stores_ticket *t; (t = first_of(lane)) != NULL && has_share(c, lane, t->bytes);)
        grant(c, t);
}

static void on_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct stores_admission *a = &c->admission;
    struct stores_ticket *t;
    budget_return(memory_of(c), a->turn_bytes);
    a->turn_bytes = 0;
    while ((t = first_of(&a->large)) != NULL && has_share(c, &a->large, t->bytes)) {
        if (!take_memory(c, t->bytes)) {
            run_at(c, now + RETRY_USEC);
            break;
        }
        grant(c, t);
    }
    grant_within_share(c, &a->few);
    grant_within_share(c, &a->small);
}

/* Runs on_timer after the outputs of this turn are written or charged. */
static void run_in_next_turn(struct stores_client *c)
{
    run_at(c, net_loop_now(c->net) + 1);
}

static void charge_for_turn(struct stores_client *c, size_t bytes)
{
    c->admission.turn_bytes += bytes;
    budget_force_charge(memory_of(c), bytes);
    run_in_next_turn(c);
}

void stores_admission_request(struct stores_client *c, struct stores_ticket *t, size_t bytes)
{
    t->bytes = bytes;
    struct stores_lane *lane = lane_of(&c->admission, t);
    bool is_next = list_empty(&lane->waiting);
    list_push_back(&lane->waiting, &t->link);
    if (is_next && lane != &c->admission.large && has_share(c, lane, bytes))
        grant(c, t);
    else
        run_in_next_turn(c);
}

void stores_admission_end(struct stores_client *c, struct stores_ticket *t, size_t output_bytes)
{
    if (!stores_ticket_is_waiting(t)) {
        lane_of(&c->admission, t)->bytes -= t->bytes;
        budget_return(memory_of(c), t->bytes);
    }
    list_del(&t->link);
    t->bytes = 0;
    charge_for_turn(c, output_bytes);
}

struct budget *stores_admission_payer(const struct stores_client *c, struct str tenant)
{
    const struct stores_host *host = &c->stores->conf.host;
    struct budget *own = host->tenant_memory ? host->tenant_memory(host->arg, tenant) : NULL;
    return own != NULL ? own : host->memory;
}

/* Thousands of subscribers would each keep their part of a page while they wait for the rest. All of
 * them together get only the share of the loop. */
bool stores_admission_keep_for_page(struct stores_client *c, struct budget *payer, size_t bytes)
{
    c->admission.page_bytes += bytes;
    budget_force_charge(payer, bytes);
    return c->admission.page_bytes < share_of(c) && stores_admission_has_spare(c) &&
           budget_has_spare(payer, 0);
}

void stores_admission_end_page(struct stores_client *c, struct budget *payer, size_t bytes)
{
    c->admission.page_bytes -= bytes;
    budget_return(payer, bytes);
}

bool stores_admission_admit_push(struct stores_client *c, size_t bytes)
{
    if (likely(bytes <= KV_SMALL_REPLY_BYTES) || budget_limit(memory_of(c)) == UINT64_MAX)
        return true;

    /* A refused broadcast becomes a fetch for each receiver. So a push passes the waiting fetches,
     * unless it would take the memory of the next one. */
    const struct stores_ticket *next = first_of(&c->admission.large);
    size_t awaited_bytes = next != NULL ? next->bytes : 0;
    if (!budget_has_spare(memory_of(c), bytes + awaited_bytes))
        return false;

    charge_for_turn(c, bytes);
    return true;
}

void stores_admission_init(struct stores_client *c)
{
    list_init(&c->admission.few.waiting);
    list_init(&c->admission.small.waiting);
    list_init(&c->admission.large.waiting);
    net_timer_init(&c->admission.timer, on_timer, c);
}

void stores_admission_stop(struct stores_client *c)
{
    struct stores_admission *a = &c->admission;
    for (struct stores_ticket *t;
         (t = first_of(&a->few)) || (t = first_of(&a->small)) || (t = first_of(&a->large));) {
        stores_admission_end(c, t, /*output_bytes=*/0);
        t->granted(t);
    }
    if (a->turn_bytes > 0) /* the second call comes after the end of the budget */
        budget_return(memory_of(c), a->turn_bytes);
    a->turn_bytes = 0;
    net_timer_del(c->net, &a->timer);
}
