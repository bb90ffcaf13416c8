/* Adds the routes of all sessions of a range again.  SPDX-License-Identifier: Apache-2.0
 *
 * The index of this node may still have the lost ones, so it cannot tell which these are. */
#include "stores/reroute.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "codec/cursor.h"
#include "inbox/named.h"
#include "stores/routes/route_priv.h"
#include "stores/core/stores_priv.h"

#define GROUPS_KEPT_USEC (3600 * USEC_SEC)
#define HOLD_USEC (3 * USEC_SEC)
#define PAGE_ROUTES capacity("page of new routes", 512, 1)
#define FAILURES_MAX 100u /* each one takes the timeout of a request */

struct reroute {
    struct stores_client *client;
    uint64_t hlc;
    struct buf list; /* tenant, client and subscriptions with their lengths, and the incarnation */
    size_t page_at, page_end, pending_count;
    unsigned failure_count;
    bool has_failed;
};

static void session_note(void *arg, const struct inbox_ref *ref, struct str subs)
{
    buf_put_sized(arg, ref->tenant);
    buf_put_sized(arg, ref->client);
    buf_put_sized(arg, subs);
    buf_put_varint(arg, ref->incarnation);
}

static void page_send(struct reroute *r);

static void on_added(void *arg, enum outcome outcome)
{
    struct reroute *r = arg;
    r->has_failed |= outcome != OUTCOME_OK && outcome != OUTCOME_E_CONFLICT;
    if (--r->pending_count > 0)
        return;
    r->failure_count += r->has_failed;
    if (!r->has_failed || r->failure_count > FAILURES_MAX)
        r->page_at = r->page_end;
    if (r->page_at < r->list.n && !r->client->stores->is_stopping) {
        page_send(r);
        return;
    }
    if (r->failure_count > FAILURES_MAX)
        log_line(r->client->stores->conf.log, LOG_LEVEL_ERROR, "stores.reroute",
                 "some sessions may lack their routes: take a backup, and restore it");
    r->client->stores->reroute_count--;
    buf_deinit(&r->list);
    mem_free(r);
}

static void page_send(struct reroute *r)
{
    struct codec_cursor c = codec_cursor_of(buf_str(&r->list));
    (void)codec_cursor_bytes(&c, r->page_at);
    r->pending_count = 1;
    r->has_failed = false;
    while (codec_cursor_left(&c) > 0 && r->pending_count <= PAGE_ROUTES) {
        struct inbox_ref ref = {.tenant = codec_cursor_sized(&c)};
        ref.client = codec_cursor_sized(&c);
        struct str subs = codec_cursor_sized(&c);
        ref.incarnation = codec_cursor_varint(&c);
        for (struct inbox_sub sub; inbox_effect_filter(&subs, &sub);) {
            struct dist_route route;
            if ((inbox_is_named(ref.client) && inbox_filter_is_retired(&sub)) ||
                !stores_route_of_sub(&ref, &sub, &route))
                continue;
            route.incarnation = r->hlc;
            r->pending_count++;
            stores_dist_route_add(r->client, &route, on_added, r);
        }
    }
    r->page_end = r->list.n - codec_cursor_left(&c);
    on_added(r, OUTCOME_OK);
}

void stores_reroute_range(struct stores_client *c, const void *machine)
{
    struct reroute *r = mem_new(sizeof *r);
    r->client = c;
    c->stores->reroute_count++;
    r->hlc = stores_time(c);
    inbox_machine_each_subscriber(machine, session_note, &r->list);
    page_send(r);
}

void stores_reroute_keep_groups(struct stores_client *c)
{
    c->stores->groups_kept_until = net_loop_now(c->net) + GROUPS_KEPT_USEC;
}

void stores_reroute_hold_publishes(struct stores_client *c)
{
    c->stores->publishes_held_until = net_loop_now(c->net) + HOLD_USEC;
}

bool stores_reroute_is_running(const struct stores *s)
{
    return s->reroute_count > 0;
}
