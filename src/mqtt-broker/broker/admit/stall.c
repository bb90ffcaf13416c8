/* Tells clients that keep memory from those that use it.
 *
 * A camera that uploads over a slow line is as large as a client that never finishes its packet, and a
 * device that downloads its firmware as large as one that never reads. They differ in their progress. It
 * counts in proportion to the memory, so that a byte now and then is not enough.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/stall_priv.h"

#include <stdlib.h>

#include "base/mem.h"

/* A client must move a sixtieth of its bytes in five seconds: at that pace, it needs five minutes. */
#define STALLED_USEC (5 * USEC_SEC)
#define PROGRESS_DIVISOR 60u

/* The last progress of a client. */
struct broker_stall_mark {
    uint64_t conn_id, position;
    usec_t at;
};

static int by_conn_id(const void *a, const void *b)
{
    const struct broker_stall_mark *x = a, *y = b;
    return (x->conn_id > y->conn_id) - (x->conn_id < y->conn_id);
}

static const struct broker_stall_mark *mark_find(const struct broker_tenant *t, uint64_t conn_id)
{
    struct broker_stall_mark key = {.conn_id = conn_id};
    if (t->shortage.mark_count == 0)
        return NULL;
    return bsearch(&key, t->shortage.mark, t->shortage.mark_count, sizeof key, by_conn_id);
}

void broker_stall_observe(struct broker_tenant *t, const struct broker_ranking *r, usec_t now)
{
    struct broker_stall_mark *mark = mem_new((r->count + 1) * sizeof *mark);
    for (size_t i = 0; i < r->count; i++) {
        const struct broker_ranked *row = &r->row[i];
        const struct broker_stall_mark *last = mark_find(t, row->conn_id);

        /* The position jumps when a packet begins or ends. That is progress too. */
        if (last && row->position - last->position < row->bytes / PROGRESS_DIVISOR)
            mark[i] = *last;
        else
            mark[i] = (struct broker_stall_mark){row->conn_id, row->position, now};
    }
    qsort(mark, r->count, sizeof *mark, by_conn_id);

    broker_stall_forget(t);
    t->shortage.mark = mark;
    t->shortage.mark_count = r->count;
}

bool broker_stall_is_stalled(const struct broker_tenant *t, uint64_t conn_id, usec_t now)
{
    const struct broker_stall_mark *mark = mark_find(t, conn_id);
    return mark && now >= mark->at + STALLED_USEC;
}

void broker_stall_forget(struct broker_tenant *t)
{
    t->shortage.mark = mem_free(t->shortage.mark);
    t->shortage.mark_count = 0;
}
