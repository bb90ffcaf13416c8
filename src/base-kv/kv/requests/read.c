/* Serves queries from the state machine of a replica.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. A linear read is served at an index that was committed after the read was requested. Its rows
 * come from a view that contains this index. A follower or learner gets the index from the leader.
 * 2. The loop thread never reads rows.
 * 3. A home runs one long and one short scan at a time.
 * A scan holds a row of each level of the engine, however large.
 * 4. The view of a scan of consecutive rows has exactly the state that the query has seen. So a missing row
 * means damage. */
#include "kv/requests/requests_priv.h"

/* A follower that needs longer for a read is behind or cut off, and leaves the read to the leader. */
#define FOLLOWER_WAIT_USEC (250 * USEC_MSEC)
#define LONG_SCANS_PER_JOB 8 /* then the worker thread is free for others */

/* The rows that a scan with is_consecutive must find. */
struct expected_rows {
    struct numbers {
        uint64_t from, to; /* `from` advances with each row */
    } * span;
    size_t count, cap, at;                      /* count 0: any rows are right */
    uint64_t tag, group, switch_count, applied; /* of the replica, when the query ran */
    bool has_gap;
};

/* A query that cannot be answered at once. */
struct pending_read {
    struct list link; /* of replica.reads, home.scans or scan_job.reads */
    struct kv_request *request;
    /* Number of its ReadIndex request. */
    uint64_t ctx;
    uint64_t index;        /* the answer, which must be applied first; 0: unknown */
    usec_t give_up_at;     /* 0: it began at the leader */
    struct kv_spans spans; /* rows to read, and the rest of the limits */
    uint32_t row_max, byte_max;
    struct expected_rows expected;
    bool has_rows;
    int result;
};

static struct pending_read *pending_new(struct kv_request *req, struct list *where)
{
    struct pending_read *p = mem_new(sizeof *p);
    p->request = req;
    list_push_back(where, &p->link);
    return p;
}

/* Frees p and returns its request, which the caller must answer. */
static struct kv_request *pending_free(struct pending_read *p)
{
    struct kv_request *req = p->request;
    list_del(&p->link);
    kv_spans_free(&p->spans);
    mem_free(p->expected.span);
    mem_free(p);
    return req;
}

static struct str str_max(struct str a, struct str b)
{
    return str_cmp(a, b) < 0 ? b : a;
}

/* Appends the part of [from, to) that is within the range's bounds. */
static void spans_append(const struct kv_replica *r, struct kv_spans *all, struct str from,
                         struct str to)
{
    const struct range_bounds *b = &r->range.bounds;
    if (!b->is_open && (to.n == 0 || str_cmp(b->end, to) < 0))
        to = b->end;
    struct kv_spans more = kv_spans_of(&r->spaces, str_max(from, b->start), to);
    all->at = mem_resize(all->at, (all->count + more.count) * sizeof *all->at);
    memcpy(all->at + all->count, more.at, more.count * sizeof *all->at);
    all->count += more.count;
    mem_free(more.at);
}

static void expect_span(struct expected_rows *e, struct str from, struct str to)
{
    e->span = mem_grow(e->span, &e->cap, e->count + 1, sizeof *e->span);
    e->span[e->count++] = (struct numbers){range_key_number(from), range_key_number(to)};
}

/* Puts a query into the list of those that need rows. */
static void queue_scan(struct kv_replica *r, struct kv_request *req, const struct range_scan *scan)
{
    struct kv_home *h = r->home;
    struct pending_read *p = pending_new(req, &h->requests.reads);
    p->expected = (struct expected_rows){.tag = r->tag,
                                         .group = r->group,
                                         .switch_count = r->snapshot.switch_count,
                                         .applied = r->applied.index};
    struct str from = scan->from, to = scan->to;
    for (struct codec_cursor c = codec_cursor_of(scan->more); !c.bad;) {
        spans_append(r, &p->spans, from, to);
        /* During a restore, a stale read finds the former machine and the new rows. */
        if (scan->is_consecutive && r->range.frozen == 0)
            expect_span(&p->expected, from, to);
        from = codec_cursor_sized(&c);
        to = codec_cursor_sized(&c);
    }
    p->row_max = scan->row_max > 0 ? scan->row_max : UINT32_MAX;
    p->byte_max = scan->byte_max > 0 ? scan->byte_max : UINT32_MAX;
    if (list_empty(&h->scans_link))
        list_push_back(&h->loop->turn.scans, &h->scans_link);
    kv_loop_wake(h->loop);
    kv_counter_add(&h->loop->count.scan_count, 1);
}

/* Runs a query on the state machine, and answers it unless the machine asks for rows. */
static void run_query(struct kv_replica *r, struct kv_request *req)
{
    struct range_scan scan = {.from = STR(""), .to = STR("")};
    const struct range_bounds *b = &r->range.bounds;

    if (r->range.frozen != 0 && req->read != KV_READ_STALE) {
        /* After the freeze, the merged range may have newer writes. */
        kv_request_done(r->loop->net, req, OUTCOME_E_FULL);
        return;
    }
    if (!range_bounds_has(b, buf_str(&req->key))) {
        kv_request_done(r->loop->net, req, OUTCOME_E_VERSION);
        return;
    }
    if (!b->is_open)
        buf_put_str(&req->range_end, b->end);
    req->is_last = b->is_open;
    int result = r->home->store->conf.ops->query(r->machine, kv_replica_now(r),
                                                 buf_str(&req->query), &req->reply, &scan);
    if (result == RANGE_QUERY_E_SCAN)
        queue_scan(r, req, &scan);
    else
        kv_request_done(r->loop->net, req, result == 0 ? OUTCOME_OK : OUTCOME_E_INVALID);
}

/* Ends the reads of a follower that have waited too long. The oldest come first in the lists. */
static void on_follower_timer(void *arg, usec_t now)
{
    struct kv_replica *r = arg;
    struct list *lists[] = {&r->requests.reads.waiting, &r->requests.reads.new};
    for (size_t i = 0; i < countof(lists); i++)
        list_each_item (p, lists[i], struct pending_read, link) {
            if (p->give_up_at > now) {
                net_timer_set(r->loop->net, &r->requests.reads.timer, p->give_up_at);
                return;
            }
            if (p->give_up_at != 0)
                kv_replica_answer(r, pending_free(p), OUTCOME_E_NO_LEADER);
        }
}

/* A follower or learner asks its leader for the read index. */
static void start_at_follower(struct kv_replica *r, struct kv_request *req)
{
    if (req->read != KV_READ_REPLICA || raft_status_get(&r->raft).leader == 0) {
        kv_replica_answer(r, req, OUTCOME_E_NO_LEADER);
        return;
    }
    usec_t give_up_at = usec_add(kv_loop_input_now(r->loop), FOLLOWER_WAIT_USEC);
    pending_new(req, &r->requests.reads.new)->give_up_at = give_up_at;
    if (!net_timer_is_set(&r->requests.reads.timer))
        net_timer_set(r->loop->net, &r->requests.reads.timer, give_up_at);
    kv_propose_soon(r);
}

/* Runs a stale read at once, and also a linearizable read if the leader is the only voter and has
 * applied all committed entries. Other reads wait for a ReadIndex. */
void kv_read_start(struct kv_replica *r, struct kv_request *req)
{
    if (r->life.is_closed || !r->is_ready)
        kv_replica_answer(r, req, OUTCOME_E_NO_RANGE);
    else if (req->read == KV_READ_STALE)
        run_query(r, req);
    else if (!kv_replica_is_leader(r))
        start_at_follower(r, req);
    else if (raft_is_sole_leader(&r->raft) && r->applied.index >= raft_status_get(&r->raft).commit)
        run_query(r, req);
    else {
        (void)pending_new(req, &r->requests.reads.new);
        kv_propose_soon(r);
    }
}

/* All new reads of a turn share one ReadIndex request (Raft thesis 6.4). Returns its number, or 0. */
uint64_t kv_read_take_new(struct kv_replica *r)
{
    if (list_empty(&r->requests.reads.new))
        return 0;
    uint64_t ctx = ++r->read_ctx;
    for (struct list *x; (x = list_pop_front(&r->requests.reads.new));) {
        container_of(x, struct pending_read, link)->ctx = ctx;
        list_push_back(&r->requests.reads.waiting, x);
    }
    return ctx;
}

void kv_read_on_refused(struct kv_replica *r, uint64_t ctx, int raft_outcome)
{
    kv_safe_time_on_read_index(r, &(struct raft_read_done){.ctx = ctx, .outcome = raft_outcome});
    list_each_item (p, &r->requests.reads.waiting, struct pending_read, link)
        if (p->ctx == ctx)
            kv_replica_answer(r, pending_free(p),
                              raft_outcome == RAFT_E_NOT_LEADER ? OUTCOME_E_NO_LEADER
                                                                : OUTCOME_E_FULL);
}

/* Handles the answers to ReadIndex requests: each read learns the index that it must wait for, or
 * fails. */
void kv_read_on_index(struct kv_replica *r, const struct raft_out *out)
{
    for (size_t i = 0; i < out->read_count; i++) {
        kv_safe_time_on_read_index(r, &out->read[i]);
        list_each_item (p, &r->requests.reads.waiting, struct pending_read, link) {
            if (p->ctx != out->read[i].ctx || p->index != 0)
                continue;
            if (out->read[i].outcome == RAFT_OK)
                p->index = out->read[i].index;
            else
                kv_replica_answer(r, pending_free(p), OUTCOME_E_NO_LEADER);
        }
    }
}

/* Runs the waiting reads whose read index has been applied. */
void kv_read_on_applied(struct kv_replica *r)
{
    if (list_empty(&r->requests.reads.waiting) || !r->is_ready)
        return;
    list_each_item (p, &r->requests.reads.waiting, struct pending_read, link)
        if (p->index != 0 && p->index <= r->applied.index)
            run_query(r, pending_free(p));
}

void kv_read_init(struct kv_replica *r)
{
    list_init(&r->requests.reads.new);
    list_init(&r->requests.reads.waiting);
    net_timer_init(&r->requests.reads.timer, on_follower_timer, r);
}

void kv_read_init_home(struct kv_home *h)
{
    list_init(&h->requests.reads);
    list_init(&h->requests.long_jobs);
    list_init(&h->requests.short_jobs);
    list_init(&h->scans_link);
}

void kv_read_deinit(struct kv_replica *r)
{
    net_timer_del(r->loop->net, &r->requests.reads.timer);
    struct list *lists[] = {&r->requests.reads.waiting, &r->requests.reads.new};
    for (size_t i = 0; i < countof(lists); i++)
        for (struct list *x; (x = list_pop_front(lists[i]));)
            kv_replica_answer(r, pending_free(container_of(x, struct pending_read, link)),
                              OUTCOME_E_NO_RANGE);
}

/* --- rows */

struct scan_job {
    struct kv_state_job view, barrier;
    struct net_worker_job job;
    struct kv_home *home;
    struct list *lane, link; /* in home.requests */
    struct list reads;
};

/* False if this is not the next row. */
static bool expected_take(struct expected_rows *e, struct str key)
{
    e->has_gap = e->at == e->count || range_key_number(key) != e->span[e->at].from;
    if (!e->has_gap && ++e->span[e->at].from == e->span[e->at].to)
        e->at++;
    return !e->has_gap;
}

/* The replica that has run the query, or NULL if it has been closed or has got a snapshot since. */
static struct kv_replica *replica_find(const struct kv_home *h, const struct expected_rows *e)
{
    struct kv_replica *r = kv_replica_find(h->loop, e->tag);
    bool is_same = r != NULL && r->group == e->group && r->snapshot.switch_count == e->switch_count;
    return is_same && !r->life.is_closed && r->is_ready ? r : NULL;
}

/* Appends a row to the reply, and subtracts it from the limits of the query. */
static bool scan_row(void *arg, struct str key, struct str value)
{
    struct pending_read *p = arg;
    struct buf *reply = &p->request->reply;
    size_t n = key.n + value.n;
    if (p->expected.count > 0 && !expected_take(&p->expected, key))
        return false;
    if (p->request->size.is_strict && n > p->request->size.bytes) {
        p->request->answer.refused_bytes = p->has_rows ? 0 : (uint32_t)n;
        return false;
    }
    p->has_rows = true;
    buf_put_sized(reply, key);
    buf_put_sized(reply, value);
    p->row_max -= p->row_max > 0;
    p->byte_max = n < p->byte_max ? p->byte_max - (uint32_t)n : 0;
    /* The step behind the last row could pass a million deleted ones of a neighbour. */
    return p->expected.count == 0 || p->expected.at < p->expected.count;
}

/* Scans one span after the other until a limit is reached. */
static void scan_spans(struct scan_job *j, struct pending_read *p)
{
    for (size_t i = 0; i < p->spans.count; i++) {
        const struct kv_span *s = &p->spans.at[i];
        bool is_first = i == 0;
        if (!is_first && (p->row_max == 0 || p->byte_max == 0)) {
            p->result = ENGINE_STATE_E_MORE;
            return;
        }
        struct engine_scan scan = {
            .space = s->space,
            .from = buf_str(&s->from),
            .to = buf_str(&s->to),
            .row_max = p->row_max,
            .byte_max = p->byte_max,
            .row = scan_row,
            .arg = p,
        };
        p->result = engine_state_scan(j->home->store->state, j->view.view, &scan);
        if (p->result != 0)
            return;
    }
    p->expected.has_gap = p->expected.at < p->expected.count;
}

static void scan_work(struct net_worker_job *job)
{
    struct scan_job *j = container_of(job, struct scan_job, job);
    list_each (&j->reads, x)
        scan_spans(j, container_of(x, struct pending_read, link));
}

/* The key has the names of tenant and client, between other bytes. */
static void report_gap(struct kv_replica *r, const struct pending_read *p)
{
    struct buf what = {0};
    const struct buf *key = &p->request->key;
    buf_put_str(&what, STR("a row is missing at the key "));
    for (size_t i = 0; i < key->n; i++)
        buf_put_u8(&what, key->p[i] >= ' ' && key->p[i] <= '~' ? key->p[i] : '.');
    buf_put_u8(&what, 0);
    const struct kv_span *span = &p->spans.at[usec_min(p->expected.at, p->spans.count - 1)];
    engine_state_add_hole(r->home->store->state, span->space, buf_str(&span->from),
                          buf_str(&span->to), (const char *)what.p);
    buf_deinit(&what);
}

static void scan_end(struct scan_job *j)
{
    struct kv_home *h = j->home;
    bool had_view = j->view.view != NULL; /* an engine that cannot write gives none */
    engine_view_free(h->store->state, j->view.view);
    list_pop_each (p, &j->reads, struct pending_read, link) {
        bool is_ok = !j->job.is_cancelled && (p->result == 0 || p->result == ENGINE_STATE_E_MORE);
        if (p->expected.has_gap) {
            struct kv_replica *r = replica_find(h, &p->expected);
            if (r != NULL && had_view)
                report_gap(r, p);
            is_ok = false;
        }
        kv_request_done(h->loop->net, pending_free(p), is_ok ? OUTCOME_OK : OUTCOME_E_FULL);
    }
    list_del(&j->link);
    mem_free(j);
}

static void scan_done(struct net_worker_job *job);

/* Scans the first view on a worker thread, or fails its queries if the worker's queue is full. */
static void run_first_job(struct kv_home *h, struct list *lane)
{
    while (!list_empty(lane)) {
        struct scan_job *j = container_of(lane->next, struct scan_job, link);
        if (net_worker_push(h->store->kv->conf.worker, h->loop->net, &j->job, scan_work,
                            scan_done) == 0)
            return;
        j->job.is_cancelled = true;
        scan_end(j);
    }
}

static void on_scan_dropped(struct kv_state_job *view)
{
    struct scan_job *j = container_of(view, struct scan_job, view);
    for (struct list *x; (x = list_pop_front(&j->reads));) /* their clients answer them */
        (void)pending_free(container_of(x, struct pending_read, link));
    mem_free(j);
}

static void on_barrier(struct kv_state_job *barrier)
{
    struct scan_job *j = container_of(barrier, struct scan_job, barrier);
    engine_view_free(j->home->store->state, barrier->view);
    run_first_job(j->home, j->lane);
}

static void on_barrier_dropped(struct kv_state_job *barrier)
{
    struct scan_job *j = container_of(barrier, struct scan_job, barrier);
    struct list *lane = j->lane;
    list_pop_each (waiting, lane, struct scan_job, link) {
        engine_view_free(waiting->home->store->state, waiting->view.view);
        on_scan_dropped(&waiting->view);
    }
}

static void scan_done(struct net_worker_job *job)
{
    struct scan_job *j = container_of(job, struct scan_job, job);
    struct kv_home *h = j->home;
    struct list *lane = j->lane;
    scan_end(j);
    if (lane == &h->requests.short_jobs || list_empty(lane)) {
        run_first_job(h, lane);
        return;
    }
    /* A backlog is read faster than its rows are deleted, and each view waits for the deletions. */
    j = container_of(lane->next, struct scan_job, link);
    j->barrier =
        (struct kv_state_job){.loop = h->loop, .done = on_barrier, .drop = on_barrier_dropped};
    kv_state_view(h->store, &j->barrier);
}

static void on_scan_view(struct kv_state_job *view)
{
    struct scan_job *j = container_of(view, struct scan_job, view);
    bool is_first = list_empty(j->lane);
    list_push_back(j->lane, &j->link);
    if (is_first)
        run_first_job(j->home, j->lane);
}

/* A command after the query in the same turn, such as an acknowledgement, may have deleted rows that the
 * query expects (rule 4). */
static void repeat_outdated_queries(struct kv_home *h)
{
    list_each_item (p, &h->requests.reads, struct pending_read, link) {
        if (p->expected.count == 0)
            continue;
        struct kv_replica *r = replica_find(h, &p->expected);
        if (r == NULL) {
            kv_request_done(h->loop->net, pending_free(p), OUTCOME_E_NO_RANGE);
        } else if (r->applied.index != p->expected.applied) {
            p->request->reply.n = p->request->range_end.n = 0;
            run_query(r, pending_free(p));
        }
    }
    list_del(&h->scans_link); /* queue_scan has asked for another view */
}

static bool is_short(const struct pending_read *p)
{
    uint64_t rows = 0;
    for (size_t i = 0; i < p->expected.count; i++)
        rows += p->expected.span[i].to - p->expected.span[i].from;
    return rows <= KV_SHORT_SCAN_ROWS && p->request->size.bytes <= KV_SMALL_REPLY_BYTES;
}

static struct scan_job *scan_job_new(struct kv_home *h, struct list *lane)
{
    struct scan_job *j = mem_new(sizeof *j);
    list_init(&j->reads);
    j->home = h;
    j->lane = lane;
    j->view.loop = h->loop;
    j->view.done = on_scan_view;
    j->view.drop = on_scan_dropped;
    kv_state_view(h->store, &j->view);
    return j;
}

/* At the end of the turn: requests views of the rows for all queries that need a scan. */
void kv_read_start_scans(struct kv_home *h)
{
    struct scan_job *of_short = NULL, *of_long = NULL;
    size_t long_count = 0;
    repeat_outdated_queries(h);
    list_pop_each (p, &h->requests.reads, struct pending_read, link) {
        if (is_short(p)) {
            of_short = of_short ? of_short : scan_job_new(h, &h->requests.short_jobs);
            list_push_back(&of_short->reads, &p->link);
            continue;
        }
        if (long_count++ % LONG_SCANS_PER_JOB == 0)
            of_long = scan_job_new(h, &h->requests.long_jobs);
        list_push_back(&of_long->reads, &p->link);
    }
}
