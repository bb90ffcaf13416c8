/* Rates of clients, topics and listeners, and subscribers that are behind.
 *
 * Each loop counts for itself in two windows, the current one and the one before. A table keeps the
 * names with the most messages (the space-saving algorithm of Metwally, Agrawal and El Abbadi): a
 * new name takes the place of the one with the lowest count and begins with that count, which is
 * noted as its possible error. The rates leave out the error, so they are never too high.
 *
 * The sample becomes thinner after each hundred publishes of a period, so that it follows a burst at
 * once. The next period begins with what the last one needed.
 *
 * 1. A publish costs one subtraction and comparison, unless it is in the sample.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/top_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/ranking_priv.h"
#include "broker/core/visit_priv.h"
#include "broker/deliver/backlog_priv.h"
#include "broker/publish/slowed_priv.h"
#include "net/busy.h"

#define WINDOW_USEC (10 * USEC_SEC)
#define PERIOD_USEC (100 * USEC_MSEC) /* the sample is adapted to the load this often */
#define PERIOD_SAMPLES 100u           /* publishes counted in a period, about */
#define STEP_MAX (1u << 16)
#define ENTRIES 128u
#define SAMPLED_KINDS BROKER_TOP_SLOWED
#define TEXT_MAX 104u
#define LIST_BYTES_MAX (256u << 10) /* of the names in one list */
#define VISITS_MAX 4096u            /* subscribers behind that one request looks at on each loop */

struct entry {
    uint64_t hash, count, error;
    const struct broker_tenant *tenant;
    uint8_t len;
    char text[TEXT_MAX];
};

struct broker_top_window {
    usec_t began; /* 0: not in use */
    uint64_t published;
    uint64_t sent; /* messages that the loop had sent when the window began */
    uint32_t used[SAMPLED_KINDS];
    struct entry entry[SAMPLED_KINDS][ENTRIES];
};

/* ---- counting ---- */

static uint64_t sent_total(const struct broker_loop *l)
{
    uint64_t n = 0;
    const struct broker_tenant *t;
    for (size_t i = 0; (t = broker_tenant_at(l->broker, i)) != NULL; i++)
        for (int q = 0; q < 3; q++)
            n += atomic_load_explicit(&t->loop[l->index].metrics.count[METRIC_EGRESS_QOS0 + q],
                                      memory_order_relaxed);
    return n;
}

static void window_begin(struct broker_loop *l, struct broker_top_window *w, usec_t now)
{
    memset(w->used, 0, sizeof w->used);
    w->published = 0;
    w->sent = sent_total(l);
    w->began = now;
}

/* Returns the current window, and begins a new one first if its time is over. */
static struct broker_top_window *window_rotate(struct broker_loop *l)
{
    struct broker_top_window **w = l->publish.top.window;
    usec_t now = broker_loop_now(l);
    for (int i = 0; i < 2; i++)
        if (!w[i])
            w[i] = mem_new(sizeof *w[i]);
    usec_t age = w[0]->began ? usec_until(w[0]->began, now) : USEC_NEVER;
    if (age < WINDOW_USEC)
        return w[0];
    struct broker_top_window *old = w[1];
    w[1] = w[0];
    w[0] = old;
    if (age >= 2 * WINDOW_USEC)
        w[1]->began = 0;
    window_begin(l, w[0], now);
    return w[0];
}

/* Finds the entry of a name. In a full table, a new name replaces the one with the lowest count and
 * inherits that count as its error. */
static struct entry *entry_ensure(struct broker_top_window *w, enum broker_top_kind kind,
                                  const struct broker_tenant *tenant, struct str name)
{
    uint64_t hash = hash_str(name, tenant->index);
    struct entry *all = w->entry[kind], *least = &all[0];
    for (uint32_t i = 0; i < w->used[kind]; i++) {
        if (all[i].hash == hash)
            return &all[i];
        if (all[i].count < least->count)
            least = &all[i];
    }
    uint64_t error = 0;
    if (w->used[kind] < ENTRIES)
        least = &all[w->used[kind]++];
    else
        error = least->count;
    *least = (struct entry){.hash = hash, .count = error, .error = error, .tenant = tenant};
    least->len = (uint8_t)(name.n < TEXT_MAX ? name.n : TEXT_MAX);
    memcpy(least->text, name.p, least->len);
    if (name.n > TEXT_MAX)
        memcpy(least->text + TEXT_MAX - 3, "...", 3);
    return least;
}

/* The first two levels, as a filter. */
static struct str prefix_of(struct broker_loop *l, struct str topic)
{
    struct str rest = topic, level;
    (void)codec_topic_next(&rest, &level);
    if (!rest.p || !codec_topic_next(&rest, &level) || !rest.p)
        return topic;
    l->publish.top.text.n = 0;
    buf_put(&l->publish.top.text, topic.p, (size_t)(rest.p - topic.p));
    buf_put_u8(&l->publish.top.text, '#');
    return buf_str(&l->publish.top.text);
}

/* Chooses the next publish for the sample. A random distance avoids that always the same one of
 * several clients is chosen. */
static void choose_next_sample(struct broker_loop *l)
{
    struct broker_top_state *s = &l->publish.top;
    s->until_sample =
        s->step > 1 ? (uint32_t)rng_between(net_loop_rng(l->net), 1, 2 * s->step - 1) : 1;
    s->weight = s->until_sample;
}

/* Adapts the sample to the publishes of the last period. */
static void on_period(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_top_state *s = &l->publish.top;
    uint64_t passed = s->weight - s->until_sample;
    s->period_count += passed;
    s->uncounted += passed;
    if (s->period_count > 0)
        net_timer_set(l->net, &s->timer, usec_add(now, PERIOD_USEC));
    s->step = (uint32_t)(s->period_count / PERIOD_SAMPLES) + 1;
    s->period_count = s->sample_count = 0;
    choose_next_sample(l);
}

/* Counts a sampled publish for its client, topic prefix and listener, weighted by the publishes
 * that it stands for. */
void broker_top_add(const struct broker_conn *c, struct str topic)
{
    struct broker_loop *l = c->loop;
    struct broker_top_state *s = &l->publish.top;
    struct broker_top_window *w = window_rotate(l);
    uint64_t n = s->weight + s->uncounted;
    s->period_count += s->weight;
    s->uncounted = 0;
    w->published += n;
    entry_ensure(w, BROKER_TOP_CLIENTS, c->tenant, session_client_id(c->session))->count += n;
    entry_ensure(w, BROKER_TOP_TOPICS, c->tenant, prefix_of(l, topic))->count += n;
    entry_ensure(w, BROKER_TOP_LISTENERS, c->tenant, str_of(c->listener->name))->count += n;
    if (++s->sample_count == PERIOD_SAMPLES &&
        s->step < STEP_MAX) { /* a burst must not cost more */
        s->step *= 2;
        s->sample_count = 0;
    }
    if (!net_timer_is_set(&s->timer))
        net_timer_set(l->net, &s->timer, usec_add(broker_loop_now(l), PERIOD_USEC));
    choose_next_sample(l);
}

void broker_top_add_time(const struct broker_conn *c, usec_t spent)
{
    struct broker_top_window *w = window_rotate(c->loop);
    entry_ensure(w, BROKER_TOP_BUSY, c->tenant, session_client_id(c->session))->count += spent;
}

/* ---- requests ---- */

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

static void row_add(struct top_request *req, enum broker_top_kind kind, const struct entry *e,
                    double span)
{
    struct str name = str_view(e->text, e->len);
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
    struct broker_top_window *const *w = l->publish.top.window;
    usec_t began = w[1]->began ? w[1]->began : w[0]->began;
    double span = (double)usec_max(usec_until(began, broker_loop_now(l)), USEC_SEC) / 1e6;
    uint64_t sent = w[1]->began ? w[1]->sent : w[0]->sent;
    req->top.sent_per_sec += (double)(sent_total(l) - sent) / span;
    for (int i = 0; i < 2; i++) {
        if (!w[i]->began)
            continue;
        req->top.published_per_sec += (double)w[i]->published / span;
        int first_kind = req->count_max > 0 ? 0 : BROKER_TOP_BUSY;
        for (int kind = first_kind; kind < SAMPLED_KINDS; kind++)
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

    (void)window_rotate(l); /* on a loop without publishers, only the regular requests do this */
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

void broker_top_init(struct broker_loop *l)
{
    net_timer_init(&l->publish.top.timer, on_period, l);
    l->publish.top.step = l->publish.top.until_sample = l->publish.top.weight = 1;
}

void broker_top_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->publish.top.timer);
    buf_deinit(&l->publish.top.text);
    mem_free(l->publish.top.window[0]);
    mem_free(l->publish.top.window[1]);
}
