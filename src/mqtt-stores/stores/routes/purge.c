/* Reads the rows page by page, and proposes one command for each page.  A leader of an older version
 * cannot read rows, and searches its index instead.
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
    bool reads_rows;
    /* where the purge continues when the routes of this page are removed */
    struct buf next_key;
    uint64_t next_position;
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
    if (run->reads_rows)
        dist_query_rows(&op->bytes, key, PAGE_ROUTES);
    else
        dist_query_collect(&op->bytes, &(struct uuid){{0}}, /*epoch=*/0, run->purge->position,
                           PAGE_ROUTES);
    stores_op_send(op);
}

static void page_done(struct run *run)
{
    struct stores_route_purge *purge = run->purge;
    purge->key.n = 0;
    buf_put_str(&purge->key, buf_str(&run->next_key));
    purge->position = run->next_position;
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

static void continue_in_next_range(struct run *run, const struct kv_reply *kv)
{
    buf_put_str(&run->next_key, kv->range_end);
    run->is_last_page = kv->is_last;
}

/* Appends the removal of each route of a persistent session. */
static void take_rows(struct run *run, const struct kv_reply *kv, struct buf *command)
{
    struct str rest = kv->bytes, key = STR("");
    struct dist_route route;
    dist_command_begin(command);
    while (dist_reply_row(&rest, &key, &route)) {
        run->purge->checked_count++;
        if (route.kind == DIST_KIND_INBOX)
            dist_command_del(command, &route);
    }

    if (key.n == 0) {
        continue_in_next_range(run, kv);
        return;
    }
    buf_put_str(&run->next_key, key);
    buf_put_u8(&run->next_key, 0);
}

static bool take_collected(struct run *run, const struct kv_reply *kv, struct buf *command)
{
    struct str collected;
    if (!dist_reply_collect(kv->bytes, &run->next_position, &collected))
        return false;

    buf_put_str(command, collected);
    if (run->next_position == 0)
        continue_in_next_range(run, kv);
    else
        buf_put_str(&run->next_key, buf_str(&run->purge->key));
    return true;
}

static void on_page(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct run *run = container_of(op, struct run, op);
    struct buf all = {0};
    run->next_key.n = 0;
    run->is_last_page = false;
    if (outcome == OUTCOME_OK && run->reads_rows)
        take_rows(run, kv, &all);
    else if (outcome == OUTCOME_OK && !take_collected(run, kv, &all))
        outcome = OUTCOME_E_INVALID;

    op->deadline = op->bytes.n = 0;
    bool has_removals = dist_command_select(&op->bytes, buf_str(&all), run->purge->incarnation_min,
                                            run->purge->incarnation_max);
    buf_deinit(&all);
    if (outcome != OUTCOME_OK) {
        run_end(run, outcome);
    } else if (has_removals) {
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
    run->reads_rows = stores_can(c, FORMAT_CAN_ROUTE_AUDITS);
    run->done = done;
    run->arg = arg;
    page_read(run);
}
