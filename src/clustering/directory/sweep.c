/* Visits all claims and entries of this loop after a change of the registrars, some in each turn.
 *
 * A claim moves to its new registrar, or registers again with one that has asked for that. An entry loses an
 * owner whose process has ended. A change during a sweep causes another one.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "directory/directory_priv.h"

#define STEP_COUNT 2048 /* of the claims and of the entries; that takes about 2 ms */

static void begin(struct directory_loop *d)
{
    d->sweep.is_due = false;
    d->sweep.is_running = true;
    d->sweep.view = directory_view(d);
    list_each_item (p, &d->peers, struct directory_peer, link) {
        p->gets_all_claims = p->wants_all_claims;
        p->wants_all_claims = false;
    }
}

static void end(struct directory_loop *d)
{
    d->sweep.is_running = false;
    map_scan_reset(&d->sweep.claims);
    map_scan_reset(&d->sweep.entries);
    list_each_item (p, &d->peers, struct directory_peer, link)
        directory_barrier_answer_if_due(d, p);
}

static void step(struct directory_loop *d)
{
    struct map_scan *claims = &d->sweep.claims, *entries = &d->sweep.entries;
    if (!d->sweep.is_running)
        begin(d);

    map_scan_step(&d->claim, claims, STEP_COUNT);
    for (size_t i = 0; i < claims->count; i++)
        directory_claim_review(d, claims->item[i]);

    map_scan_step(&d->entry, entries, STEP_COUNT);
    for (size_t i = 0; i < entries->count; i++)
        directory_entry_review(d, entries->item[i]);

    if (claims->is_done && entries->is_done)
        end(d);
    if (!directory_sweep_is_idle(d))
        net_timer_set(d->net, &d->sweep.timer, net_loop_now(d->net) + 1);
}

static void on_timer(void *arg, usec_t now)
{
    (void)now;
    step(arg);
}

bool directory_sweep_is_idle(const struct directory_loop *d)
{
    return !d->sweep.is_running && !d->sweep.is_due;
}

void directory_sweep_request(struct directory_loop *d)
{
    bool was_idle = directory_sweep_is_idle(d);
    d->sweep.is_due = true;
    if (was_idle)
        step(d);
}

void directory_sweep_init(struct directory_loop *d)
{
    net_timer_init(&d->sweep.timer, on_timer, d);
}

void directory_sweep_deinit(struct directory_loop *d)
{
    net_timer_del(d->net, &d->sweep.timer);
    map_scan_reset(&d->sweep.claims);
    map_scan_reset(&d->sweep.entries);
}
