/* Pairs of clients that survive the failure of a node.  SPDX-License-Identifier: Apache-2.0
 *
 * Publisher and subscriber have persistent sessions.  After a lost connection they try the next
 * host until one accepts them.  The publisher keeps unacknowledged messages and sends them again
 * with the same packet ids: PUBLISH with DUP, or PUBREL if PUBREC was received [MQTT-4.4.0-1].  So
 * if an acknowledged message never arrives, the broker lost it; if a QoS 2 message arrives twice,
 * the broker duplicated it.
 *
 * A message that the broker refuses is counted and not sent again, because it would be a new
 * message that is out of order. */
#include "bench/failover.h"

#include "base/mem.h"

/* mean delay before a client reconnects; adds to the measured outage */
#define RETRY_USEC (50 * USEC_MSEC)

static void on_retry_timer(void *arg, usec_t now)
{
    struct bench_retry *r = arg;
    (void)now;
    bench_client_connect(r->client);
}

void bench_failover_init(struct bench_load *l)
{
    l->pair = mem_new(l->conf->publishers * sizeof *l->pair);
    for (uint32_t i = 0; i < l->conf->publishers; i++) {
        for (unsigned k = 0; k < 2; k++) { /* a single subscriber belongs to the first pair */
            struct bench_retry *r = &l->pair[i].retry[k];
            r->client = k == 0 ? &l->publisher[i] : &l->subscriber[i % l->conf->subscribers];
            net_timer_init(&r->timer, on_retry_timer, r);
        }
        if (l->conf->qos > 0)
            l->publisher[i].publish_state = mem_new(BENCH_PACKET_IDS);
        if (l->conf->qos == 2)
            l->pair[i].sent_at = mem_new(BENCH_PACKET_IDS * sizeof *l->pair[i].sent_at);
    }
}

void bench_failover_deinit(struct bench_load *l)
{
    for (uint32_t i = 0; l->pair != NULL && i < l->conf->publishers; i++) {
        for (unsigned k = 0; k < 2; k++)
            net_timer_del(l->loop, &l->pair[i].retry[k].timer);
        mem_free(l->pair[i].sent_at);
    }
    l->pair = mem_free(l->pair);
}

/* Notes the start of an outage, and reconnects the client after a short random delay. */
void bench_failover_lost(struct bench_load *l, struct bench_client *c)
{
    struct bench_pair *p = &l->pair[c->index];
    usec_t now = net_loop_now(l->loop);
    if (p->outage_began == 0 && l->phase == BENCH_PHASE_RUN)
        p->outage_began = now;
    net_timer_set(l->loop, &p->retry[c->is_publisher ? 0 : 1].timer,
                  now + RETRY_USEC / 2 + rng_below(net_loop_rng(l->loop), RETRY_USEC));
}

static void resend_unacked(struct bench_load *l, struct bench_client *c)
{
    for (uint64_t seq = c->oldest_unacked; c->publish_state != NULL && seq < c->seq; seq++) {
        switch ((enum bench_publish_state)c->publish_state[bench_client_packet_id(seq)]) {
        case BENCH_PUBLISH_NONE:
            break;
        case BENCH_PUBLISH_SENT:
            bench_load_send(l, c, seq, /*is_dup=*/true);
            break;
        case BENCH_PUBLISH_PUBREL_SENT:
            bench_client_send_pubrel(c, seq);
            break;
        }
    }
}

void bench_failover_ready(struct bench_load *l, struct bench_client *c)
{
    if (c->was_ready && !c->is_session_present)
        l->result.sessions_lost++;
    if (c->is_publisher)
        resend_unacked(l, c);
}

/* A message of this pair arrived.  This ends its outage, if it has one. */
void bench_failover_message(struct bench_load *l, uint32_t pair)
{
    struct bench_pair *p = &l->pair[pair];
    if (p->outage_began == 0)
        return;
    bench_hist_put(&l->outage, net_loop_now(l->loop) - p->outage_began);
    p->outage_began = 0;
}
