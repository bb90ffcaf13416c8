/* Removes the routes of sessions that have ended.  SPDX-License-Identifier: Apache-2.0
 *
 * The leader of an inbox removes the routes of a session after its end.  If that leader fails in between,
 * nobody knows of them any more.  So one node reads all routes in turn, page by page, and asks the inboxes
 * which of their sessions have ended.
 *
 * A route is added only after its session was stored, so an answer that follows the reading is final.  A
 * removal names the incarnation that was read, and so spares a route that was added since. */
#include "stores/routes/audit_priv.h"

#include <stdlib.h>

#include "base/capacity.h"
#include "base/mem.h"
#include "stores/core/op_priv.h"
#include "stores/routes/route_priv.h"
#include "stores/core/stores_priv.h"

#define PAGE_ROUTES ((uint32_t)capacity("page of an audit", 1000, 1))
#define PAGE_PAUSE_USEC (300 * USEC_MSEC) /* so the audit takes the same small share in any fleet */
#define HASTY_PAUSE_USEC (10 * USEC_MSEC) /* after a removal, as further ones are likely */
#define PASS_PAUSE_USEC (30 * USEC_SEC)

struct suspect {
    struct dist_route route;
    uint8_t bucket; /* of its session */
    bool has_ended;
};

struct page {
    struct stores_op op;
    struct buf rows; /* the routes are views into them */
    struct buf next; /* the key after this page */
    bool is_last, has_removals;
    struct suspect *suspect; /* in the order of the keys of their sessions */
    size_t count, cap, answered_count, removal_count;
};

/* A page that has failed is read again. */
static void page_end(struct page *page, bool is_done)
{
    struct stores_client *c = page->op.client;
    struct stores_route_audit *audit = &c->route_audit;
    usec_t pause = page->has_removals ? HASTY_PAUSE_USEC : PAGE_PAUSE_USEC;
    if (!is_done || page->is_last)
        pause = PASS_PAUSE_USEC;

    if (is_done) {
        audit->cursor.n = 0;
        buf_put_str(&audit->cursor, page->is_last ? STR("") : buf_str(&page->next));
    }

    if (is_done && page->is_last) {
        if (audit->removed_count > 0)
            log_line(c->stores->conf.log, LOG_LEVEL_NOTICE, "stores.routes.removed",
                     "removed %llu routes of sessions that had ended",
                     (unsigned long long)audit->removed_count);
        audit->removed_count = 0;
    }

    audit->is_busy = false;
    if (audit->is_in_charge)
        net_timer_set(c->net, &audit->timer, net_loop_now(c->net) + pause);
    buf_deinit(&page->rows);
    buf_deinit(&page->next);
    mem_free(page->suspect);
    stores_op_free(&page->op);
}

/* ---- removing ---- */

/* The next pass finds a route again whose removal has failed. */
static void on_removed(void *arg, enum outcome outcome)
{
    struct page *page = arg;
    page->op.client->route_audit.removed_count += outcome == OUTCOME_OK;
    if (--page->removal_count == 0)
        page_end(page, /*is_done=*/true);
}

static void remove_routes(struct page *page)
{
    for (size_t i = 0; i < page->count; i++) {
        if (!page->suspect[i].has_ended)
            continue;
        page->has_removals = true;
        page->removal_count++;
        stores_dist_route_del(page->op.client, &page->suspect[i].route, on_removed, page);
    }
    if (page->removal_count == 0)
        page_end(page, /*is_done=*/true);
}

/* ---- asking the inboxes ---- */

static void on_verdicts(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv);

/* The range of the first session answers for as many of them as it has. */
static void ask_next_range(struct page *page)
{
    if (page->answered_count == page->count) {
        remove_routes(page);
        return;
    }

    struct buf sessions = {0};
    for (size_t i = page->answered_count; i < page->count; i++) {
        const struct dist_route *r = &page->suspect[i].route;
        inbox_ended_list_put(&sessions, &(struct inbox_ref){r->tenant, r->client, r->session, 0});
    }

    const struct dist_route *first = &page->suspect[page->answered_count].route;
    struct stores_op *op = &page->op;
    op->table = STORES_TABLE_INBOX;
    op->read = KV_READ_LINEAR;
    op->end = on_verdicts;
    op->deadline = op->key.n = op->bytes.n = 0;
    inbox_key(&op->key, first->tenant, first->client);
    inbox_query_ended(&op->bytes, buf_str(&sessions));
    buf_deinit(&sessions);
    stores_op_send(op);
}

static void on_verdicts(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct page *page = container_of(op, struct page, op);
    if (outcome != OUTCOME_OK || kv->bytes.n == 0 ||
        kv->bytes.n > page->count - page->answered_count) {
        page_end(page, /*is_done=*/false);
        return;
    }

    for (size_t i = 0; i < kv->bytes.n; i++)
        page->suspect[page->answered_count++].has_ended = kv->bytes.p[i] == INBOX_E_NONE;
    ask_next_range(page);
}

/* ---- reading ---- */

static int compare_by_range(const void *a, const void *b)
{
    const struct suspect *x = a, *y = b;
    int order = str_cmp(x->route.tenant, y->route.tenant);
    return order != 0 ? order : x->bucket - y->bucket;
}

/* Returns the key of the last row; empty if there is none. */
static struct str suspects_read(struct page *page)
{
    struct str rest = buf_str(&page->rows), key = STR("");
    struct dist_route route;
    while (dist_reply_row(&rest, &key, &route)) {
        if (route.kind != DIST_KIND_INBOX)
            continue;
        page->suspect = mem_grow(page->suspect, &page->cap, page->count + 1, sizeof *page->suspect);
        page->suspect[page->count++] = (struct suspect){route, inbox_bucket(route.client), false};
    }

    if (page->count > 1)
        qsort(page->suspect, page->count, sizeof *page->suspect, compare_by_range);
    return key;
}

static void on_rows(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct page *page = container_of(op, struct page, op);
    if (outcome != OUTCOME_OK) {
        page_end(page, /*is_done=*/false);
        return;
    }

    buf_put_str(&page->rows, kv->bytes);
    struct str last_key = suspects_read(page);
    if (last_key.n > 0) {
        buf_put_str(&page->next, last_key);
        buf_put_u8(&page->next, 0);
    } else {
        buf_put_str(&page->next, kv->range_end);
        page->is_last = kv->is_last;
    }
    ask_next_range(page);
}

static void on_timer(void *arg, usec_t now)
{
    (void)now;
    struct stores_client *c = arg;
    struct stores_route_audit *audit = &c->route_audit;
    struct page *page = stores_op_new(c, STORES_TABLE_DIST, sizeof *page, on_rows);
    audit->is_busy = true;
    page->op.is_query = true;
    page->op.read = KV_READ_STALE;
    buf_put_str(&page->op.key, buf_str(&audit->cursor));
    dist_query_rows(&page->op.bytes, buf_str(&audit->cursor), PAGE_ROUTES);
    stores_op_send(&page->op);
}

/* The first page waits too: a new leader is often part of a failover, which has more urgent work. */
void stores_route_audit_set_in_charge(struct stores_client *c, bool is_in_charge)
{
    struct stores_route_audit *audit = &c->route_audit;
    audit->is_in_charge = is_in_charge;
    if (is_in_charge && !audit->is_busy)
        net_timer_set(c->net, &audit->timer, net_loop_now(c->net) + PASS_PAUSE_USEC);
    else
        net_timer_del(c->net, &audit->timer);
}

void stores_route_audit_init(struct stores_client *c)
{
    net_timer_init(&c->route_audit.timer, on_timer, c);
}

void stores_route_audit_deinit(struct stores_client *c)
{
    stores_route_audit_set_in_charge(c, false);
    buf_deinit(&c->route_audit.cursor);
}
