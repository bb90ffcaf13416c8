/* Answers broker/top.h: collects the rates of all loops, and the clients that are behind, slowed or large.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/top.h"

#include "base/mem.h"
#include "broker/admit/ranking_priv.h"
#include "broker/core/visit_priv.h"
#include "broker/deliver/backlog_priv.h"
#include "broker/publish/slowed_priv.h"
#include "broker/report/rates_priv.h"
#include "net/busy.h"

#define LIST_BYTES_MAX (256u << 10) /* of the names in one list */
#define VISITS_MAX 4096u            /* subscribers behind that one request looks at on each loop */

struct top_request {
    struct broker_visit visit;
    size_t count_max;
    struct broker_top top;
    struct broker_ranking by_memory;
    /* names are on the heap */
    struct broker_top_row *row[BROKER_TOP_KINDS];
    size_t row_cap[BROKER_TOP_KINDS];
    struct broker_top_slow *slow;
    size_t slow_cap;
    uint64_t queued_min; /* a shorter queue cannot enter `slow` any more */
    broker_top_cb *cb;
    void *arg;
};

static void row_add(struct top_request *req, enum broker_top_kind kind,
                    const struct broker_rates_entry *e, double span)
{
    struct str name = e->whole.view.n > 0 ? e->whole.view : str_view(e->text, e->len);
    double per_sec = (double)(e->count - e->error) / span;
    if (kind == BROKER_TOP_BUSY)
        per_sec *= 100.0 / (double)USEC_SEC;

    size_t n = req->top.row_count[kind];
    for (size_t i = 0; i < n; i++) {
        struct broker_top_row *r = &req->row[kind][i];
        if (str_eq(r->name.view, name) && str_eq(r->tenant, e->tenant->name.view)) {
            r->per_sec += per_sec;
            return;
        }
    }
    req->row[kind] = mem_grow(req->row[kind], &req->row_cap[kind], n + 1, sizeof *req->row[kind]);
    req->row[kind][req->top.row_count[kind]++] =
        (struct broker_top_row){e->tenant->name.view, str_dup(name), per_sec};
}

static void rates_add(struct top_request *req, struct broker_loop *l)
{
    struct broker_rates_window *const *w = broker_rates_windows(l);
    usec_t began = w[1]->began ? w[1]->began : w[0]->began;
    double span = (double)usec_max(usec_until(began, broker_loop_now(l)), USEC_SEC) / 1e6;
    uint64_t sent = w[1]->began ? w[1]->sent : w[0]->sent;
    req->top.sent_per_sec += (double)(broker_rates_sent_total(l) - sent) / span;
    for (int i = 0; i < 2; i++) {
        if (!w[i]->began)
            continue;
        req->top.published_per_sec += (double)w[i]->published / span;
        int first_kind = req->count_max > 0 ? 0 : BROKER_TOP_BUSY;
        for (int kind = first_kind; kind < BROKER_RATES_KINDS; kind++)
            for (uint32_t e = 0; e < w[i]->used[kind]; e++)
                row_add(req, (enum broker_top_kind)kind, &w[i]->entry[kind][e], span);
    }
}

static int by_queue(const void *a, const void *b)
{
    const struct broker_top_slow *x = a, *y = b;
    return x->queued < y->queued   ? 1
           : x->queued > y->queued ? -1
                                   : str_cmp(x->client_id.view, y->client_id.view);
}

static void slow_sort_and_trim(struct top_request *req)
{
    if (req->top.slow_count > 1)
        qsort(req->slow, req->top.slow_count, sizeof *req->slow, by_queue);
    while (req->top.slow_count > req->count_max)
        str_free(&req->slow[--req->top.slow_count].client_id);
}

static void slow_add(void *arg, const struct broker_conn *c)
{
    struct top_request *req = arg;
    usec_t age = broker_backlog_age(c);
    struct broker_top_slow row = {
        .tenant = c->tenant->name.view, .queued = broker_backlog_count(c), .age_usec = age};
    if (age > req->top.latest.age_usec) {
        str_free(&req->top.latest.client_id);
        req->top.latest = row;
        req->top.latest.client_id = str_dup(session_client_id(c->session));
    }
    req->top.memory_queued +=
        session_is_persistent(c->session) ? session_queue_count(c->session) : row.queued;
    if (req->count_max == 0)
        return;

    /* An identifier can have 64 KiB, so it is copied only if its client may stay in the list. */
    if (req->top.slow_count == 2 * req->count_max) {
        slow_sort_and_trim(req);
        req->queued_min = req->slow[req->count_max - 1].queued + 1;
    }
    if (row.queued < req->queued_min)
        return;

    req->slow = mem_grow(req->slow, &req->slow_cap, req->top.slow_count + 1, sizeof *req->slow);
    row.client_id = str_dup(session_client_id(c->session));
    req->slow[req->top.slow_count++] = row;
}

static int by_rate(const void *a, const void *b)
{
    const struct broker_top_row *x = a, *y = b;
    return x->per_sec < y->per_sec   ? 1
           : x->per_sec > y->per_sec ? -1
                                     : str_cmp(x->name.view, y->name.view);
}

static void memory_rows_take(struct top_request *req)
{
    struct broker_ranking *ranking = &req->by_memory;
    struct broker_top_row *row = mem_new((ranking->count + 1) * sizeof *row);
    for (size_t i = 0; i < ranking->count; i++) {
        const struct broker_ranked *r = &ranking->row[i];
        row[i] = (struct broker_top_row){r->tenant->name.view, str_dup(r->client_id.view),
                                         (double)r->bytes};
    }

    req->row[BROKER_TOP_MEMORY] = row;
    req->top.row_count[BROKER_TOP_MEMORY] = ranking->count;
    broker_ranking_deinit(ranking);
}

/* The lists go to other nodes and through a parser of JSON. Cutting long identifiers instead would keep
 * the operator from banning their clients. */
static size_t rows_within_limit(const struct broker_top_row *row, size_t count)
{
    size_t bytes = 0, i = 0;
    for (; i < count && bytes < LIST_BYTES_MAX; i++)
        bytes += row[i].name.view.n;
    return i;
}

static void slow_cut_to_limit(struct top_request *req)
{
    size_t bytes = 0, kept = 0;
    for (; kept < req->top.slow_count && bytes < LIST_BYTES_MAX; kept++)
        bytes += req->slow[kept].client_id.view.n;
    while (req->top.slow_count > kept)
        str_free(&req->slow[--req->top.slow_count].client_id);
}

static void request_end(struct broker_visit *v)
{
    struct top_request *req = container_of(v, struct top_request, visit);
    memory_rows_take(req);
    slow_cut_to_limit(req);
    req->top.slow = req->slow;
    for (int i = 0; i < BROKER_TOP_KINDS; i++) {
        size_t n = req->top.row_count[i];
        if (n > 1)
            qsort(req->row[i], n, sizeof *req->row[i], by_rate);
        req->top.row[i] = req->row[i];
        size_t wanted = usec_max(req->count_max, i == BROKER_TOP_SLOWED || i == BROKER_TOP_BUSY);
        req->top.row_count[i] = rows_within_limit(req->row[i], usec_min(n, wanted));
        req->row_cap[i] = n; /* from here on the number of names to free */
    }
    req->cb(req->arg, &req->top);
    for (int i = 0; i < BROKER_TOP_KINDS; i++) {
        for (size_t r = 0; r < req->row_cap[i]; r++)
            str_free(&req->row[i][r].name);
        mem_free(req->row[i]);
    }
    req->count_max = 0;
    slow_sort_and_trim(req);
    str_free(&req->top.latest.client_id);
    mem_free(req->slow);
    mem_free(req);
}

static void slowed_add(struct broker_top *t, const struct broker_conn *c, double percent)
{
    struct top_request *req = container_of(t, struct top_request, top);
    const enum broker_top_kind kind = BROKER_TOP_SLOWED;
    size_t n = t->row_count[kind];
    if (n == VISITS_MAX)
        return;
    req->row[kind] = mem_grow(req->row[kind], &req->row_cap[kind], n + 1, sizeof *req->row[kind]);
    req->row[kind][t->row_count[kind]++] = (struct broker_top_row){
        c->tenant->name.view, str_dup(session_client_id(c->session)), percent};
}

/* Since a request that is at least a second old. */
static unsigned busy_percent(struct broker_loop *l)
{
    struct broker_top_state *s = &l->publish.top;
    usec_t now = broker_loop_now(l), total = net_busy_usec();
    if (now >= s->busy[1].at + USEC_SEC) {
        s->busy[0] = s->busy[1];
        s->busy[1].at = now;
        s->busy[1].total = total;
    }
    return (unsigned)(usec_until(s->busy[0].total, total) * 100 / (now - s->busy[0].at + 1));
}

static bool collect_on_loop(struct broker_visit *v, struct broker_loop *l)
{
    struct top_request *req = container_of(v, struct top_request, visit);
    if (req->count_max > 0 && !broker_ranking_step(&req->by_memory, l))
        return false;

    rates_add(req, l);
    broker_backlog_visit(l, VISITS_MAX, slow_add, req);
    broker_slowed_visit(l, &req->top, slowed_add);
    req->top.busy_percent = (unsigned)usec_max(req->top.busy_percent, busy_percent(l));
    slow_sort_and_trim(req);
    return true;
}

void broker_top_get(struct broker *b, size_t count_max, broker_top_cb *cb, void *arg)
{
    struct top_request *req = mem_new(sizeof *req);
    req->count_max = req->by_memory.count_max = count_max;
    req->cb = cb;
    req->arg = arg;
    req->visit.on_loop = collect_on_loop;
    req->visit.end = request_end;
    broker_visit_begin(b, &req->visit);
}
