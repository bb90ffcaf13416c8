/* Execution of a scenario.  SPDX-License-Identifier: Apache-2.0
 *
 *   CONNECT --all ready--> RUN --count or seconds--> DRAIN --all arrived, or timeout--> DONE
 *
 * Scenarios with several rounds (subscribe, retain, offline, backlog) repeat CONNECT and RUN.
 * `round` is the number of the round. */
#include "bench/load.h"

#include <stdio.h>

#include "base/hash.h"
#include "base/mem.h"
#include "bench/cpu.h"
#include "bench/failover.h"
#include "bench/payload.h"
#include "net/clock.h"

/* The run fails if no further client is ready for so long.  Thousands of TLS handshakes take this program
 * itself a minute. */
#define CONNECT_USEC_MAX (60 * USEC_SEC)
#define TICK_USEC (1 * USEC_MSEC) /* granularity of --rate */
/* without progress for this time, publishers skip lost messages */
#define NO_PROGRESS_USEC (1 * USEC_SEC)

/* ---- topics and receivers ---- */

/* True if the subscribers are disconnected while the publishers send. */
static bool is_offline(const struct bench_load *l)
{
    return l->conf->scenario == BENCH_OFFLINE || l->conf->scenario == BENCH_BACKLOG;
}

static void topic_put(const struct bench_load *l, uint64_t i, struct buf *out)
{
    buf_printf(out, "%s/%llu", l->conf->prefix, (unsigned long long)i);
}

/* True if all publishers send to one subscriber. */
static bool is_fanin(const struct bench_conf *c)
{
    return c->scenario == BENCH_FANIN || c->scenario == BENCH_BACKLOG ||
           (c->scenario == BENCH_FAILOVER && c->subscribers < c->publishers);
}

static bool has_track_per_publisher(const struct bench_conf *c)
{
    return is_fanin(c) || c->scenario == BENCH_SHARED || c->scenario == BENCH_RETAIN;
}

/* Appends the topic filter number i of a subscriber. */
static void filter_put(const struct bench_client *c, uint32_t i, struct buf *out)
{
    const struct bench_load *l = c->arg;
    switch (is_fanin(l->conf) ? BENCH_FANIN : l->conf->scenario) {
    case BENCH_FANIN:
    case BENCH_BACKLOG:
        buf_printf(out, "%s/+", l->conf->prefix);
        break;
    case BENCH_FANOUT:
        topic_put(l, 0, out);
        break;
    case BENCH_SHARED:
        buf_printf(out, "$share/bench/%s/+", l->conf->prefix);
        break;
    case BENCH_SUBSCRIBE:
        buf_printf(out, "%s/%u/%u", l->conf->prefix, c->index, i);
        break;
    case BENCH_RETAIN:
        buf_printf(out, "%s/retain/#", l->conf->prefix);
        break;
    case BENCH_PAIRS:
    case BENCH_FAILOVER:
    case BENCH_OFFLINE:
    case BENCH_CONN:
    case BENCH_LOGIN:
    case BENCH_SCENARIO_COUNT:
        topic_put(l, c->index, out);
        break;
    }
}

/* offline: number of subscribers that publisher p writes to in turn. */
static uint64_t subscribers_of_publisher(const struct bench_load *l, uint32_t p)
{
    const struct bench_conf *c = l->conf;
    return (c->subscribers - p + c->publishers - 1) / c->publishers;
}

/* Number of messages that publishers have sent so far to track t. */
static uint64_t track_sent_count(const struct bench_load *l, size_t t)
{
    const struct bench_conf *c = l->conf;
    if (c->scenario == BENCH_FANOUT)
        return l->publisher[0].seq;
    if (c->scenario != BENCH_OFFLINE)
        return l->publisher[t].seq;
    uint32_t p = (uint32_t)t % c->publishers;
    uint64_t position = t / c->publishers, n = l->publisher[p].seq,
             subscriber_count = subscribers_of_publisher(l, p);
    return n / subscriber_count + (position < n % subscriber_count);
}

/* Index of the track that counts a message. */
static size_t track_of(const struct bench_load *l, const struct bench_client *sub,
                       uint32_t publisher)
{
    return has_track_per_publisher(l->conf) ? publisher : sub->index;
}

static uint64_t fanout_of(const struct bench_load *l)
{
    return l->conf->scenario == BENCH_FANOUT ? l->conf->subscribers : 1;
}

/* True if subscribers receive while the publishers send: pairs, fanin, fanout, shared, failover. */
static bool has_live_subscribers(const struct bench_load *l)
{
    return l->conf->scenario <= BENCH_SHARED || l->conf->scenario == BENCH_FAILOVER;
}

/* True in the round of offline and retain that reads the published messages. */
static bool is_reading(const struct bench_load *l)
{
    return (is_offline(l) && l->round == 2) || (l->conf->scenario == BENCH_RETAIN && l->round == 1);
}

/* ---- publishing ---- */

/* Checks the limits of publisher p: the phase, the message count and the window. */
static bool may_publish(const struct bench_load *l, const struct bench_client *p)
{
    const struct bench_conf *c = l->conf;
    if (l->phase != BENCH_PHASE_RUN || !bench_client_poll_writable(p))
        return false;
    uint64_t count_max = c->scenario == BENCH_RETAIN ? c->filters : c->count;
    if (count_max != 0 && p->seq >= count_max)
        return false;
    uint64_t inflight_max = c->window < p->receive_max ? c->window : p->receive_max;
    if (c->qos > 0 && bench_client_inflight(p) >= inflight_max) /* [MQTT-3.3.4-7] */
        return false;
    return c->rate != 0 || !has_live_subscribers(l) ||
           p->seq < p->delivered / fanout_of(l) + c->window;
}

static usec_t choose_send_time(struct bench_load *l, const struct bench_client *p, uint64_t seq,
                               bool is_dup)
{
    usec_t *sent_at = l->pair ? l->pair[p->index].sent_at : NULL;
    if (!sent_at)
        return net_loop_now(l->loop);

    if (!is_dup)
        sent_at[bench_client_packet_id(seq)] = net_loop_now(l->loop);
    return sent_at[bench_client_packet_id(seq)];
}

/* Sends message `seq` of publisher p.  retain uses one topic per message.  offline writes to the
 * subscribers of p in turn, and numbers the messages per subscriber. */
void bench_load_send(struct bench_load *l, struct bench_client *p, uint64_t seq, bool is_dup)
{
    struct bench_payload head = {choose_send_time(l, p, seq, is_dup), l->run, p->index, seq};
    char topic[256];
    uint64_t target = p->index;
    if (l->conf->scenario == BENCH_RETAIN) {
        target = seq;
    } else if (l->conf->scenario == BENCH_OFFLINE) {
        uint64_t subscriber_count = subscribers_of_publisher(l, p->index);
        target = p->index + seq % subscriber_count * l->conf->publishers;
        head.seq = seq / subscriber_count;
    }
    const char *format = l->conf->scenario == BENCH_RETAIN ? "%s/retain/%llu" : "%s/%llu";
    snprintf(topic, sizeof topic, format, l->conf->prefix, (unsigned long long)target);
    bench_payload_put(l->payload, &head);
    /* Random, so that the broker cannot compress the queues. */
    uint64_t start = hash_u64((uint64_t)p->index << 32 ^ seq);
    for (size_t i = BENCH_PAYLOAD_MIN; i < l->conf->size; i += sizeof(uint64_t)) {
        uint64_t noise = hash_u64(start + i);
        memcpy(l->payload + i, &noise, sizeof noise);
    }
    struct bench_message m = {.seq = seq,
                              .topic = str_of(topic),
                              .payload = str_view(l->payload, l->conf->size),
                              .qos = l->conf->qos,
                              .is_retain =
                                  l->conf->is_retained || l->conf->scenario == BENCH_RETAIN,
                              .is_dup = is_dup};
    bench_client_publish(p, &m);
}

static void publish(struct bench_load *l, struct bench_client *p)
{
    uint64_t seq = p->seq++;
    bench_load_send(l, p, seq, false);
    l->result.published++;
}

/* Lets p publish later in this turn of the loop.  With --rate, the timer publishes instead. */
static void schedule_publisher(struct bench_load *l, struct bench_client *p)
{
    if (l->conf->rate != 0 || l->phase != BENCH_PHASE_RUN || !list_empty(&p->runnable_link))
        return;
    list_push_back(&l->runnable, &p->runnable_link);
    net_loop_defer(l->loop, &l->publish_defer);
}

static void run_publishers(void *arg)
{
    struct bench_load *l = arg;
    list_pop_each (p, &l->runnable, struct bench_client, runnable_link)
        while (may_publish(l, p))
            publish(l, p);
}

/* Sends the messages that are due by --rate, from the publishers in turn.  A publisher that may not
 * publish loses its turn. */
static void publish_at_rate(struct bench_load *l, usec_t now)
{
    /* the loop's time may be before run_began */
    uint64_t due = usec_until(l->run_began, now) * l->conf->rate / USEC_SEC;
    for (; l->rate_allowed < due; l->rate_allowed++) {
        struct bench_client *p = &l->publisher[l->rate_next];
        l->rate_next = (l->rate_next + 1) % l->conf->publishers;
        if (may_publish(l, p))
            publish(l, p);
    }
}

/* ---- phases ---- */

/* Number of clients that connect in this round. */
static uint32_t client_count(const struct bench_load *l)
{
    if (l->conf->scenario == BENCH_RETAIN)
        return 1;
    if (is_offline(l))
        return l->round == 1 ? l->conf->publishers : l->conf->subscribers;
    return l->conf->subscribers + l->conf->publishers;
}

/* Client i of this round in connection order: subscribers first. */
static struct bench_client *client_at(struct bench_load *l, uint32_t i)
{
    if (is_offline(l))
        return l->round == 1 ? &l->publisher[i] : &l->subscriber[i];
    if (l->conf->scenario == BENCH_RETAIN)
        return l->round == 0 ? &l->publisher[0] : &l->subscriber[0];
    return i < l->conf->subscribers ? &l->subscriber[i] : &l->publisher[i - l->conf->subscribers];
}

/* Opens further connections, at most --connect-window at the same time. */
static void connect_more(struct bench_load *l)
{
    while (l->connect_next < client_count(l) &&
           l->connect_next - l->ready_count < l->conf->connect_window)
        bench_client_connect(client_at(l, l->connect_next++));
}

static void round_begin(struct bench_load *l, uint32_t round)
{
    l->round = round;
    l->phase = BENCH_PHASE_CONNECT;
    l->connect_next = l->ready_count = 0;
    l->round_began = net_clock_now();
    connect_more(l);
}

/* Ends the run and computes the results. */
static void finish_run(struct bench_load *l)
{
    struct bench_result *r = &l->result;
    if (l->phase == BENCH_PHASE_DONE)
        return;
    l->phase = BENCH_PHASE_DONE;
    for (size_t t = 0; t < l->track_count; t++) {
        uint64_t want = track_sent_count(l, t);
        uint64_t have = l->track[t].unique + l->track[t].refused_missing;
        r->lost += want > have ? want - have : 0;
        r->duplicate += l->track[t].duplicate;
        if (l->conf->scenario != BENCH_RETAIN) /* no order between topics */
            r->reordered += l->track[t].reordered;
    }
    r->cpu_usec = bench_cpu_usec(l->conf->pid, l->conf->pid_count) - l->cpu_at_start;
    r->cpu_self_usec = net_clock_cpu() - l->cpu_self_at_start;
    for (uint32_t i = 0; i < l->conf->publishers; i++) {
        r->acked += l->publisher[i].acked;
        r->refused += l->publisher[i].refused;
        r->refused_requests += l->publisher[i].refused_requests;
    }
    for (uint32_t i = 0; i < l->conf->subscribers; i++)
        r->refused_requests += l->subscriber[i].refused_requests;
    net_loop_stop(l->loop);
}

static void fail_run(struct bench_load *l, const char *why)
{
    if (l->result.error == NULL)
        l->result.error = why;
    finish_run(l);
}

/* True when all messages were acknowledged and received, or refused. */
static bool all_arrived(const struct bench_load *l)
{
    for (uint32_t i = 0; i < l->conf->publishers; i++)
        if (l->conf->qos > 0 && bench_client_inflight(&l->publisher[i]) > 0)
            return false;
    /* otherwise the last messages would stay in the stored sessions */
    for (uint32_t i = 0; l->conf->scenario == BENCH_FAILOVER && i < l->conf->subscribers; i++)
        if (!bench_client_has_acknowledged_all(&l->subscriber[i]))
            return false;
    uint64_t want = 0, have = 0;
    for (size_t t = 0; t < l->track_count; t++) {
        want += track_sent_count(l, t);
        have += l->track[t].unique + l->track[t].refused_missing;
    }
    return have >= want || !(has_live_subscribers(l) || is_reading(l));
}

/* Stops publishing, and begins to wait for the messages in flight. */
static void drain_begin(struct bench_load *l, usec_t now)
{
    l->phase = BENCH_PHASE_DRAIN;
    /* the loop's time may be before run_began */
    l->result.run_usec = usec_until(l->run_began, now);
    l->result.received_in_run = l->result.received;
    l->drain_deadline = now + l->conf->drain_sec * USEC_SEC;
}

/* True if the run has a message count, and all messages are sent and, above QoS 0, answered. */
static bool all_published(const struct bench_load *l)
{
    uint64_t count_max = l->conf->scenario == BENCH_RETAIN ? l->conf->filters : l->conf->count;
    for (uint32_t i = 0; count_max != 0 && i < l->conf->publishers; i++)
        if (l->publisher[i].seq < count_max ||
            (l->conf->qos > 0 && bench_client_inflight(&l->publisher[i]) > 0))
            return false;
    return count_max != 0;
}

static void reading_round_begin(struct bench_load *l)
{
    round_begin(l, l->round + 1);
    l->drain_deadline = l->round_began + l->conf->drain_sec * USEC_SEC;
}

/* Ends the publishing round of an offline, backlog or retain run. */
static void publishing_round_end(struct bench_load *l, usec_t now)
{
    l->result.run_usec = usec_until(l->run_began, now);
    for (uint32_t i = 0; i < l->conf->publishers; i++)
        bench_client_disconnect(&l->publisher[i]);
    if (!l->conf->is_pausing) {
        reading_round_begin(l);
        return;
    }
    l->phase = BENCH_PHASE_PAUSED;
    puts("paused");
    fflush(stdout);
}

/* Starts publishing and the measurement. */
static void run_begin(struct bench_load *l)
{
    usec_t now = net_clock_now();
    l->phase = BENCH_PHASE_RUN;
    if (l->result.connect_usec == 0)
        l->result.connect_usec = now - l->started;
    l->run_began = l->progress_at = now;
    l->run_ends = l->conf->count != 0 || l->conf->scenario == BENCH_RETAIN
                      ? USEC_NEVER
                      : now + l->conf->seconds * USEC_SEC;
    l->cpu_at_start = bench_cpu_usec(l->conf->pid, l->conf->pid_count);
    l->cpu_self_at_start = net_clock_cpu();
    for (uint32_t i = 0; i < l->conf->publishers; i++)
        schedule_publisher(l, &l->publisher[i]);
}

/* All clients of this round are ready.  Begins the next step of the scenario. */
static void on_all_ready(struct bench_load *l)
{
    usec_t now = net_clock_now();
    switch (l->conf->scenario) {
    case BENCH_CONN:
        run_begin(l);
        l->run_ends = now + l->conf->hold_sec * USEC_SEC;
        break;
    case BENCH_LOGIN:
        run_begin(l);
        for (uint32_t i = 0; i < l->conf->subscribers; i++)
            bench_client_disconnect(&l->subscriber[i]);
        break;
    case BENCH_SUBSCRIBE:
        if (l->round == 0) {
            run_begin(l);
            l->round = 1;
            l->phase = BENCH_PHASE_CONNECT;
            l->ready_count = 0;
            for (uint32_t i = 0; i < l->conf->subscribers; i++)
                bench_client_subscribe(&l->subscriber[i]);
        } else {
            l->result.run_usec = now - l->run_began;
            l->result.published = l->result.received =
                (uint64_t)l->conf->subscribers * l->conf->filters;
            finish_run(l);
        }
        break;
    case BENCH_OFFLINE:
    case BENCH_BACKLOG:
        if (l->round == 0)
            for (uint32_t i = 0; i < l->conf->subscribers; i++)
                bench_client_disconnect(&l->subscriber[i]);
        else if (l->round == 1)
            run_begin(l);
        else
            l->phase = BENCH_PHASE_DRAIN;
        break;
    case BENCH_RETAIN:
        if (l->round == 0)
            run_begin(l);
        else
            l->phase = BENCH_PHASE_DRAIN;
        break;
    case BENCH_PAIRS:
    case BENCH_FAILOVER:
    case BENCH_FANIN:
    case BENCH_FANOUT:
    case BENCH_SHARED:
    case BENCH_SCENARIO_COUNT:
        run_begin(l);
        break;
    }
}

/* ---- client callbacks ---- */

/* A client is ready.  The round begins when all of its clients are. */
static void on_ready(void *arg, struct bench_client *c)
{
    struct bench_load *l = arg;
    if (l->conf->scenario == BENCH_FAILOVER)
        bench_failover_ready(l, c);
    if (l->conf->scenario == BENCH_LOGIN && l->phase != BENCH_PHASE_CONNECT) {
        l->result.published++;
        bench_client_disconnect(c);
        return;
    }
    if (l->phase != BENCH_PHASE_CONNECT) { /* reconnected */
        schedule_publisher(l, c);
        return;
    }
    l->ready_at = net_loop_now(l->loop);
    l->ready_count++;
    if (l->ready_count ==
        client_count(l) -
            (l->conf->scenario == BENCH_SUBSCRIBE && l->round == 1 ? l->conf->publishers : 0))
        on_all_ready(l);
    else
        connect_more(l);
}

/* Reads the header of the payload.  Returns false if this run did not send the message to this
 * receiver. */
static bool parse_own_payload(const struct bench_load *l, const struct bench_client *c,
                              const struct codec_mqtt_publish *m, struct bench_payload *out)
{
    const struct bench_conf *conf = l->conf;
    if (m->payload.n < BENCH_PAYLOAD_MIN || l->track_count == 0)
        return false;
    *out = bench_payload_get(m->payload.p);
    if (out->run != l->run || out->publisher >= conf->publishers)
        return false;
    if ((conf->scenario == BENCH_PAIRS || conf->scenario == BENCH_FAILOVER ||
         conf->scenario == BENCH_OFFLINE) &&
        !is_fanin(conf) && out->publisher != c->index % conf->publishers)
        return false;
    return out->seq < track_sent_count(l, track_of(l, c, out->publisher));
}

/* Counts a received message, records its latency, and lets its publisher continue. */
static void on_message(void *arg, struct bench_client *c, const struct codec_mqtt_publish *m)
{
    struct bench_load *l = arg;
    struct bench_result *r = &l->result;
    struct bench_payload p;
    if (!parse_own_payload(l, c, m, &p)) {
        r->stray++;
        return;
    }
    usec_t now = net_loop_now(l->loop);
    l->progress_at = now;
    struct bench_track *t = &l->track[track_of(l, c, p.publisher)];
    bool is_new = bench_track_put(t, p.seq);
    if (r->received++ == 0 && l->conf->scenario == BENCH_RETAIN)
        r->first_usec = net_clock_now() - l->round_began;
    if (has_live_subscribers(l)) {
        bench_hist_put(&l->hist, usec_until(p.sent, now));
        struct bench_client *pub = &l->publisher[p.publisher];
        pub->delivered += is_new;
        schedule_publisher(l, pub);
        if (l->conf->scenario == BENCH_FAILOVER)
            bench_failover_message(l, p.publisher);
    }
    if (l->conf->scenario == BENCH_RETAIN && t->unique == l->publisher[0].seq) {
        r->drain_usec = net_clock_now() - l->round_began;
        finish_run(l);
    }
}

static void on_acked(void *arg, struct bench_client *c)
{
    struct bench_load *l = arg;
    l->progress_at = net_loop_now(l->loop);
    schedule_publisher(l, c);
}

/* The window continues without the refused message. */
static void on_refused(void *arg, struct bench_client *c, uint64_t seq, uint8_t reason)
{
    struct bench_load *l = arg;
    l->refused_by_reason[reason]++;
    bench_track_refused(&l->track[c->index], seq); /* failover: one track per publisher */
    c->delivered++;
    on_acked(l, c);
}

static void on_lost(void *arg, struct bench_client *c, const char *why)
{
    struct bench_load *l = arg;
    l->result.connections_lost++;
    if (l->conf->scenario == BENCH_FAILOVER && l->phase != BENCH_PHASE_DONE)
        bench_failover_lost(l, c);
    else if (l->phase != BENCH_PHASE_DONE)
        fail_run(l, why);
}

/* A client has disconnected on purpose.  login: it reconnects with a new client id.  offline: the
 * publishers begin when the last subscriber has disconnected. */
static void on_disconnected(void *arg, struct bench_client *c)
{
    struct bench_load *l = arg;
    if (l->conf->scenario == BENCH_LOGIN && l->phase == BENCH_PHASE_RUN) {
        c->index = l->login_next++;
        bench_client_connect(c);
        return;
    }
    if (!is_offline(l) || l->round != 0 || c->is_publisher)
        return;
    if (--l->ready_count == 0)
        round_begin(l, 1);
}

static const struct bench_client_ops ops = {.ready = on_ready,
                                            .message = on_message,
                                            .acked = on_acked,
                                            .refused = on_refused,
                                            .writable = on_acked,
                                            .lost = on_lost,
                                            .disconnected = on_disconnected};

/* Keeps idle connections open: each client sends PINGREQ within half of its keep-alive time. */
static void send_pings(struct bench_load *l, usec_t now)
{
    const struct bench_conf *c = l->conf;
    uint32_t total = c->subscribers + c->publishers, period_sec = c->keep_alive_sec / 2;
    if (c->keep_alive_sec == 0 || now < l->ping_at)
        return;
    l->ping_at = now + USEC_SEC / 2;
    for (uint32_t i = 0; i < total / (2 * (period_sec ? period_sec : 1)) + 1; i++) {
        uint32_t at = l->ping_next++ % total;
        bench_client_ping(at < c->subscribers ? &l->subscriber[at]
                                              : &l->publisher[at - c->subscribers]);
    }
}

/* Lets publishers continue when lost messages fill their window. */
static void skip_lost(struct bench_load *l, usec_t now)
{
    if (!has_live_subscribers(l) || l->conf->rate != 0 ||
        now < (l->progress_at > l->skipped_at ? l->progress_at : l->skipped_at) + NO_PROGRESS_USEC)
        return;
    l->skipped_at = now;
    for (uint32_t i = 0; i < l->conf->publishers; i++) {
        struct bench_client *p = &l->publisher[i];
        if (p->delivered < p->seq * fanout_of(l))
            p->delivered = p->seq * fanout_of(l);
        schedule_publisher(l, p);
    }
}

/* True if a run with a message count makes no progress.  Failover runs allow more time because
 * outages are expected. */
static bool is_stuck(const struct bench_load *l, usec_t now)
{
    usec_t timeout = l->conf->drain_sec * USEC_SEC +
                     (l->conf->scenario == BENCH_FAILOVER ? CONNECT_USEC_MAX : NO_PROGRESS_USEC);
    return l->run_ends == USEC_NEVER && now > l->progress_at + timeout;
}

/* Independent devices do not send in bursts, which would save the broker wake-ups. */
static usec_t tick_usec(const struct bench_conf *c)
{
    return c->is_even && c->rate != 0 ? usec_min(TICK_USEC, USEC_SEC / c->rate + 1) : TICK_USEC;
}

/* Publishes at the given rate and changes the phase. */
static void on_tick(void *arg, usec_t now)
{
    struct bench_load *l = arg;
    net_timer_set(l->loop, &l->timer, now + tick_usec(l->conf));
    send_pings(l, now);
    if (l->phase == BENCH_PHASE_CONNECT &&
        now > usec_max(l->round_began, l->ready_at) + CONNECT_USEC_MAX)
        fail_run(l, "not all clients could connect");
    if (l->phase == BENCH_PHASE_RUN) {
        if (l->conf->rate != 0)
            publish_at_rate(l, now);
        skip_lost(l, now);
        if (is_stuck(l, now)) {
            l->result.error = "the broker no longer responds";
            drain_begin(l, now);
            return;
        }
        if (now < l->run_ends && !all_published(l))
            return;
        if (is_offline(l) || l->conf->scenario == BENCH_RETAIN)
            publishing_round_end(l, now);
        else
            drain_begin(l, now);
    } else if (l->phase == BENCH_PHASE_DRAIN) {
        if (!all_arrived(l) && now < l->drain_deadline)
            return;
        if (is_reading(l))
            l->result.drain_usec = usec_until(l->round_began, now);
        finish_run(l);
    }
}

/* ---- start and end ---- */

static void client_init(struct bench_load *l, struct bench_client *c, uint32_t index,
                        bool is_publisher)
{
    const struct bench_conf *conf = l->conf;
    *c = (struct bench_client){.conf = conf,
                               .ops = &ops,
                               .arg = l,
                               .loop = l->loop,
                               .tls = l->tls,
                               .index = index,
                               .is_publisher = is_publisher,
                               .is_clean = !conf->is_persistent ||
                                           (is_publisher && conf->scenario != BENCH_FAILOVER),
                               .filter = filter_put};
    list_init(&c->runnable_link);
    if (is_publisher || conf->scenario == BENCH_CONN || conf->scenario == BENCH_LOGIN)
        return;
    c->filter_count = conf->scenario == BENCH_SUBSCRIBE ? conf->filters : 1;
    /* subscribes in round 1, all clients at the same time */
    c->is_subscribed = conf->scenario == BENCH_SUBSCRIBE;
}

struct progress_timer {
    struct net_timer timer;
    struct bench_load *load;
    void (*progress)(const struct bench_load *l);
};

static void on_progress_timer(void *arg, usec_t now)
{
    struct progress_timer *p = arg;
    p->progress(p->load);
    net_timer_set(p->load->loop, &p->timer, now + USEC_SEC);
}

void bench_load_run(struct bench_load *l, const struct bench_conf *conf, struct net_loop *loop,
                    struct net_tls *tls, void (*progress)(const struct bench_load *l))
{
    *l = (struct bench_load){
        .conf = conf, .loop = loop, .tls = tls, .run = (uint32_t)rng_u64(net_loop_rng(loop))};
    l->login_next = l->run;
    list_init(&l->runnable);
    net_defer_init(&l->publish_defer, run_publishers, l);
    net_timer_init(&l->timer, on_tick, l);
    l->publisher = mem_new(conf->publishers * sizeof *l->publisher);
    l->subscriber = mem_new(conf->subscribers * sizeof *l->subscriber);
    for (uint32_t i = 0; i < conf->publishers; i++)
        client_init(l, &l->publisher[i], i, true);
    for (uint32_t i = 0; i < conf->subscribers; i++)
        client_init(l, &l->subscriber[i], i, false);
    if (has_live_subscribers(l) || is_offline(l) || conf->scenario == BENCH_RETAIN)
        l->track_count = has_track_per_publisher(conf) ? conf->publishers : conf->subscribers;
    l->track = mem_new(l->track_count * sizeof *l->track);
    l->payload = mem_new(conf->size + sizeof(uint64_t));
    if (conf->scenario == BENCH_FAILOVER)
        bench_failover_init(l);
    struct progress_timer p = {.load = l, .progress = progress};
    net_timer_init(&p.timer, on_progress_timer, &p);
    usec_t now = net_clock_now();
    l->started = now;
    net_timer_set(loop, &l->timer, now + TICK_USEC);
    if (progress != NULL)
        net_timer_set(loop, &p.timer, now + USEC_SEC);
    round_begin(l, 0);
    while (conf->is_even && l->phase != BENCH_PHASE_DONE) /* timers wait for a full millisecond */
        net_loop_turn(loop, usec_until(net_clock_now(), l->timer.node.at));
    if (l->phase != BENCH_PHASE_DONE && net_loop_run(loop) != 0)
        fail_run(l, "the event loop failed");
    net_timer_del(loop, &p.timer);
    net_timer_del(loop, &l->timer);
}

void bench_load_end(struct bench_load *l)
{
    if (l->phase == BENCH_PHASE_RUN)
        l->run_ends = 0;
    bench_load_resume(l);
}

void bench_load_resume(struct bench_load *l)
{
    if (l->phase == BENCH_PHASE_PAUSED)
        reading_round_begin(l);
}

void bench_load_deinit(struct bench_load *l)
{
    bench_failover_deinit(l);
    for (uint32_t i = 0; i < l->conf->publishers; i++)
        bench_client_deinit(&l->publisher[i]);
    for (uint32_t i = 0; i < l->conf->subscribers; i++)
        bench_client_deinit(&l->subscriber[i]);
    for (size_t t = 0; t < l->track_count; t++)
        bench_track_deinit(&l->track[t]);
    l->track = mem_free(l->track);
    l->publisher = mem_free(l->publisher);
    l->subscriber = mem_free(l->subscriber);
    l->payload = mem_free(l->payload);
}
