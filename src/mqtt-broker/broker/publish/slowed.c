/* Records how long publishers wait at the gates, for operators.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/slowed_priv.h"

#include "base/mem.h"

#define CALM_USEC (2 * USEC_SEC)  /* without a wait: the record ends */
#define BURST_USEC (3 * USEC_SEC) /* shorter records are not shown */
#define SPAN_USEC (20 * USEC_SEC) /* a longer record is halved */
#define PERCENT_MIN 20

struct broker_slowed {
    struct list link; /* in `slowed` of the loop */
    struct broker_conn *conn;
    usec_t since, counted_at;
    usec_t waited[BROKER_TOP_CAUSES];
    enum broker_gate gate;
    bool is_waiting, had_lag;
};

static const struct gate *gate_of(const struct broker_slowed *s)
{
    return &s->conn->loop->publish.admission.gate[s->gate];
}

static bool has_lag(const struct gate *g)
{
    return g->lag > g->horizon / 2;
}

static void count_wait(struct broker_slowed *s)
{
    struct broker_conn *c = s->conn;
    usec_t now = broker_loop_now(c->loop), span = now - s->counted_at;
    s->counted_at = now;
    if (gate_is_stuck(gate_of(s))) /* a range without a leader is not saturated */
        return;
    broker_count(c->loop, c->tenant, METRIC_SATURATED_WAIT, span);
    if (s->gate != BROKER_GATE_STORES)
        s->waited[BROKER_TOP_LINKS] += span;
    else
        s->waited[s->had_lag || has_lag(gate_of(s)) ? BROKER_TOP_ROWS : BROKER_TOP_COMMITS] += span;
    for (; now > s->since + SPAN_USEC; s->since += (now - s->since) / 2)
        for (size_t i = 0; i < BROKER_TOP_CAUSES; i++)
            s->waited[i] /= 2;
}

void broker_slowed_wait_begin(struct broker_flows *f, enum broker_gate gate)
{
    struct broker_loop *l = f->conn->loop;
    usec_t now = broker_loop_now(l);
    if (f->slowed && now > f->slowed->counted_at + CALM_USEC)
        broker_slowed_drop(f);
    if (!f->slowed) {
        f->slowed = mem_new(sizeof *f->slowed);
        *f->slowed = (struct broker_slowed){.conn = f->conn, .since = now};
        list_push_back(&l->publish.admission.slowed, &f->slowed->link);
    }
    f->slowed->gate = gate;
    f->slowed->counted_at = now;
    f->slowed->is_waiting = true;
    f->slowed->had_lag = has_lag(gate_of(f->slowed));
}

void broker_slowed_wait_end(struct broker_flows *f)
{
    count_wait(f->slowed);
    f->slowed->is_waiting = false;
}

void broker_slowed_drop(struct broker_flows *f)
{
    if (f->slowed)
        list_del(&f->slowed->link);
    f->slowed = mem_free(f->slowed);
}

void broker_slowed_visit(struct broker_loop *l, struct broker_top *t,
                         void (*fn)(struct broker_top *t, const struct broker_conn *c,
                                    double percent))
{
    usec_t now = broker_loop_now(l);
    list_each_item (s, &l->publish.admission.slowed, struct broker_slowed, link) {
        if (s->is_waiting)
            count_wait(s);
        if (now > s->counted_at + CALM_USEC) {
            broker_slowed_drop(s->conn->publish.flows);
            continue;
        }
        usec_t waited = 0, span = now - s->since;
        for (size_t i = 0; i < BROKER_TOP_CAUSES; i++)
            waited += s->waited[i];
        if (span < BURST_USEC || waited * 100 < span * PERCENT_MIN || !s->conn->is_open)
            continue;
        t->slowed_count++;
        for (size_t i = 0; i < BROKER_TOP_CAUSES; i++)
            t->waited[i] += s->waited[i];
        fn(t, s->conn, 100 * (double)waited / (double)span);
    }
}
