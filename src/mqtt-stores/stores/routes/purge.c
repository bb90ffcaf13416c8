/* Reads the rows page by page, and proposes one command for each page.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/routes/purge_priv.h"

#include "base/capacity.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

#define PAGE_ROUTES ((uint32_t)capacity("page of a purge", 1000, 1))

struct run {
    struct stores_op op;
    struct stores_route_purge *purge;
    uint64_t last_count; /* the run ends at this checked_count */
    /* where the purge continues when the routes of this page are removed */
    struct buf next_key;
    bool is_last_page;
    stores_done *done;
    void *arg;
};

void stores_route_purge_deinit(struct stores_route_purge *purge)
{
    buf_deinit(&purge->key);
}

static void run_end(struct run *run, enum outcome outcome)
{
    stores_done *done = run->done;
    void *arg = run->arg;
    buf_deinit(&run->next_key);
    stores_op_free(&run->op);
    done(arg, outcome);
}

static void on_page(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv);

static void page_read(struct run *run)
{
    struct stores_op *op = &run->op;
    struct str key = buf_str(&run->purge->key);
    op->is_query = true;
    op->end = on_page;
    op->deadline = op->key.n = op->bytes.n = 0;
    buf_put_str(&op->key, key);
    dist_query_rows(&op->bytes, key, PAGE_ROUTES);
    stores_op_send(op);
}

static void page_done(struct run *run)
{
    struct stores_route_purge *purge = run->purge;
    purge->key.n = 0;
    buf_put_str(&purge->key, buf_str(&run->next_key));
    purge->is_done = run->is_last_page;
    if (purge->is_done || purge->checked_count >= run->last_count)
        run_end(run, OUTCOME_OK);
    else
        page_read(run);
}

/* After a split, some routes of the page are in another range. */
static void on_removed(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct run *run = container_of(op, struct run, op);
    if (outcome != OUTCOME_OK)
        run_end(run, outcome);
    else if (kv->bytes.n > 0 && memchr(kv->bytes.p, DIST_REPLY_MOVED, kv->bytes.n) != NULL)
        page_read(run);
    else
        page_done(run);
}

static bool is_purged(const struct stores_route_purge *purge, const struct dist_route *route)
{
    return route->kind == DIST_KIND_INBOX && route->incarnation >= purge->incarnation_min &&
           route->incarnation <= purge->incarnation_max;
}

/* Appends a command with the removals for one page. Returns false if there are none. */
static bool take_rows(struct run *run, const struct kv_reply *kv, struct buf *command)
{
    struct str rest = kv->bytes, key = STR("");
    struct dist_route route;
    bool has_removals = false;
    dist_command_begin(command);
    while (dist_reply_row(&rest, &key, &route)) {
        run->purge->checked_count++;
        if (is_purged(run->purge, &route)) {
            dist_command_del(command, &route);
            has_removals = true;
        }
    }

    bool is_end_of_range = key.n == 0;
    run->is_last_page = is_end_of_range && kv->is_last;
    run->next_key.n = 0;
    if (is_end_of_range) {
        buf_put_str(&run->next_key, kv->range_end);
    } else {
        buf_put_str(&run->next_key, key);
        buf_put_u8(&run->next_key, 0);
    }
    return has_removals;
}

static void on_page(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct run *run = container_of(op, struct run, op);
    if (outcome != OUTCOME_OK) {
        run_end(run, outcome);
        return;
    }

    op->deadline = op->bytes.n = 0;
    if (take_rows(run, kv, &op->bytes)) {
        op->is_query = false;
        op->end = on_removed;
        stores_op_send(op);
    } else {
        page_done(run);
    }
}

void stores_route_purge_run(struct stores_client *c, struct stores_route_purge *purge,
                            uint64_t count_max, stores_done *done, void *arg)
{
    struct run *run = stores_op_new(c, STORES_TABLE_DIST, sizeof *run, on_page);
    run->purge = purge;
    run->last_count = usec_add(purge->checked_count, count_max);
    run->done = done;
    run->arg = arg;
    page_read(run);
}
