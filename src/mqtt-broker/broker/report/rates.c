/* Counts the publishes of clients, topics and listeners, and the time that clients take.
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
#include "broker/report/rates_priv.h"

#include "base/hash.h"
#include "base/mem.h"

#define WINDOW_USEC (10 * USEC_SEC)
#define PERIOD_USEC (100 * USEC_MSEC) /* the sample is adapted to the load this often */
#define PERIOD_SAMPLES 100u           /* publishes counted in a period, about */
#define STEP_MAX (1u << 16)
#define WHOLE_BYTES_MAX (256u << 10) /* of the long names of one kind in a window */

uint64_t broker_rates_sent_total(const struct broker_loop *l)
{
    uint64_t n = 0;
    const struct broker_tenant *t;
    for (size_t i = 0; (t = broker_tenant_at(l->broker, i)) != NULL; i++)
        for (int q = 0; q < 3; q++)
            n += atomic_load_explicit(&t->loop[l->index].metrics.count[METRIC_EGRESS_QOS0 + q],
                                      memory_order_relaxed);
    return n;
}

static void window_clear(struct broker_rates_window *w)
{
    for (int kind = 0; w && kind < BROKER_RATES_KINDS; kind++) {
        while (w->used[kind] > 0)
            str_free(&w->entry[kind][--w->used[kind]].whole);
        w->whole_bytes[kind] = 0;
    }
}

static void window_begin(struct broker_loop *l, struct broker_rates_window *w, usec_t now)
{
    window_clear(w);
    w->published = 0;
    w->sent = broker_rates_sent_total(l);
    w->began = now;
}

/* Returns the current window, and begins a new one first if its time is over. */
static struct broker_rates_window *window_rotate(struct broker_loop *l)
{
    struct broker_rates_window **w = l->report.rates.window;
    usec_t now = broker_loop_now(l);
    for (int i = 0; i < 2; i++)
        if (!w[i])
            w[i] = mem_new(sizeof *w[i]);
    usec_t age = w[0]->began ? usec_until(w[0]->began, now) : USEC_NEVER;
    if (age < WINDOW_USEC)
        return w[0];
    struct broker_rates_window *old = w[1];
    w[1] = w[0];
    w[0] = old;
    if (age >= 2 * WINDOW_USEC)
        w[1]->began = 0;
    window_begin(l, w[0], now);
    return w[0];
}

struct broker_rates_window *const *broker_rates_windows(struct broker_loop *l)
{
    (void)window_rotate(l); /* on a loop without publishers, nothing else does this */
    return l->report.rates.window;
}

static struct broker_rates_entry *with_whole_name(struct broker_rates_window *w,
                                                  enum broker_top_kind kind,
                                                  struct broker_rates_entry *e, struct str name)
{
    bool is_lacking =
        name.n > BROKER_RATES_TEXT_MAX && e->whole.view.n == 0 && kind != BROKER_TOP_TOPICS;
    if (unlikely(is_lacking) && w->whole_bytes[kind] < WHOLE_BYTES_MAX) {
        e->whole = str_dup(name);
        w->whole_bytes[kind] += name.n;
    }
    return e;
}

/* Finds the entry of a name. In a full table, a new name replaces the one with the lowest count and
 * inherits that count as its error. */
static struct broker_rates_entry *entry_ensure(struct broker_rates_window *w,
                                               enum broker_top_kind kind,
                                               const struct broker_tenant *tenant, struct str name)
{
    uint64_t hash = hash_str(name, tenant->index);
    struct broker_rates_entry *all = w->entry[kind], *least = &all[0];
    for (uint32_t i = 0; i < w->used[kind]; i++) {
        if (all[i].hash == hash)
            return with_whole_name(w, kind, &all[i], name);
        if (all[i].count < least->count)
            least = &all[i];
    }
    uint64_t error = 0;
    if (w->used[kind] < BROKER_RATES_ENTRIES)
        least = &all[w->used[kind]++];
    else
        error = least->count;
    w->whole_bytes[kind] -= least->whole.view.n;
    str_free(&least->whole);
    *least =
        (struct broker_rates_entry){.hash = hash, .count = error, .error = error, .tenant = tenant};
    least->len = (uint8_t)(name.n < BROKER_RATES_TEXT_MAX ? name.n : BROKER_RATES_TEXT_MAX);
    memcpy(least->text, name.p, least->len);
    if (name.n > BROKER_RATES_TEXT_MAX)
        memcpy(least->text + BROKER_RATES_TEXT_MAX - 3, "...", 3);
    return with_whole_name(w, kind, least, name);
}

/* The first two levels, as a filter. */
static struct str prefix_of(struct broker_loop *l, struct str topic)
{
    struct str rest = topic, level;
    (void)codec_topic_next(&rest, &level);
    if (!rest.p || !codec_topic_next(&rest, &level) || !rest.p)
        return topic;
    l->report.rates.text.n = 0;
    buf_put(&l->report.rates.text, topic.p, (size_t)(rest.p - topic.p));
    buf_put_u8(&l->report.rates.text, '#');
    return buf_str(&l->report.rates.text);
}

/* Chooses the next publish for the sample. A random distance avoids that always the same one of
 * several clients is chosen. */
static void choose_next_sample(struct broker_loop *l)
{
    struct broker_rates *s = &l->report.rates;
    s->until_sample =
        s->step > 1 ? (uint32_t)rng_between(net_loop_rng(l->net), 1, 2 * s->step - 1) : 1;
    s->weight = s->until_sample;
}

/* Adapts the sample to the publishes of the last period. */
static void on_period(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_rates *s = &l->report.rates;
    uint64_t passed = s->weight - s->until_sample;
    s->period_count += passed;
    if (passed > 0) /* the next sample may be of another client, and much later */
        window_rotate(l)->published += passed;
    if (s->period_count > 0)
        net_timer_set(l->net, &s->timer, usec_add(now, PERIOD_USEC));
    s->step = (uint32_t)(s->period_count / PERIOD_SAMPLES) + 1;
    s->period_count = s->sample_count = 0;
    choose_next_sample(l);
}

/* Counts a sampled publish for its client, topic prefix and listener, weighted by the publishes
 * that it stands for. */
void broker_rates_add(const struct broker_conn *c, struct str topic)
{
    struct broker_loop *l = c->loop;
    struct broker_rates *s = &l->report.rates;
    struct broker_rates_window *w = window_rotate(l);
    uint64_t n = s->weight;
    s->period_count += s->weight;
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

void broker_rates_add_time(struct broker_loop *l, const struct broker_tenant *tenant,
                           struct str client_id, usec_t spent)
{
    l->report.rates.counted_usec += spent;
    entry_ensure(window_rotate(l), BROKER_TOP_BUSY, tenant, client_id)->count += spent;
}

void broker_rates_init(struct broker_loop *l)
{
    net_timer_init(&l->report.rates.timer, on_period, l);
    l->report.rates.step = l->report.rates.until_sample = l->report.rates.weight = 1;
}

void broker_rates_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->report.rates.timer);
    buf_deinit(&l->report.rates.text);
    for (size_t i = 0; i < countof(l->report.rates.window); i++) {
        window_clear(l->report.rates.window[i]);
        mem_free(l->report.rates.window[i]);
    }
}
