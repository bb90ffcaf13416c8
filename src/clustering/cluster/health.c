/* The host of the health machine.  SPDX-License-Identifier: Apache-2.0 */
#include "cluster/health.h"

#include "base/mem.h"
#include "cluster/admin_state.h"
#include "net/loop.h"

/* Members beyond the neighbours are probed for so long after a connection to them has failed. */
#define DOUBT_USEC (30 * USEC_SEC)

struct cluster_health {
    struct cluster_health_conf conf;
    struct health machine;
    struct net_timer timer;
    struct probe { /* the argument of the callback for the peer with the same index */
        struct cluster_health *host;
    } probe[HEALTH_PEER_MAX];
    uint32_t flags; /* as announced */
};

static struct health_out step(struct cluster_health *h, struct health_event *ev)
{
    ev->now = net_loop_input_now(h->conf.loop);
    return health_step(&h->machine, ev);
}

/* --- probes */

/* The receiver ignores the zeros behind a probe or a report. */
static void pad(struct buf *b, size_t size)
{
    if (b->n >= size)
        return;
    memset(buf_reserve(b, size - b->n), 0, size - b->n);
    b->n = size;
}

static void on_probe(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                     struct str payload)
{
    struct buf answer = {0};
    if (rq == NULL)
        return;
    struct health_event ev = {.kind = HEALTH_EV_PROBE,
                              .from = from->peer,
                              .wants = payload.n > 0 ? (uint8_t)payload.p[0] : 0};
    struct health_out out = step(arg, &ev);
    health_report_encode(&out.report, &answer);
    pad(&answer, payload.n);
    cluster_request_reply(rq, buf_str(&answer));
    buf_deinit(&answer);
}

static void on_answer(void *arg, int outcome, struct str answer)
{
    const struct probe *p = arg;
    struct health_report report;
    struct health_event ev = {.kind = HEALTH_EV_ANSWER, .peer = (unsigned)(p - p->host->probe)};
    if (outcome == 0 && health_report_decode(answer, &report))
        ev.report = &report;
    else if (outcome != CLUSTER_LINK_E_NO_SERVICE)
        ev.kind = HEALTH_EV_FAILURE;
    (void)step(p->host, &ev);
}

static void probe_send(struct cluster_health *h, unsigned peer, const struct health_out *out)
{
    struct cluster_link *link = cluster_view_link(h->conf.view);
    struct cluster_call call = {.peer = h->machine.peer[peer].member.node,
                                .service = CLUSTER_SERVICE_HEALTH,
                                .priority = CLUSTER_PRIORITY_PROBE,
                                .shard = 0,
                                .timeout = HEALTH_PROBE_TIMEOUT_USEC};
    if (out->must_reconnect[peer])
        cluster_link_reconnect(link, &call);

    struct buf probe = {0};
    buf_put_u8(&probe, out->wants);
    pad(&probe, cluster_link_packet_payload(link, &call));
    call.payload = buf_str(&probe);
    int outcome = cluster_link_call(link, &call, on_answer, &h->probe[peer], NULL);
    buf_deinit(&probe);
    if (outcome != 0)
        on_answer(&h->probe[peer], outcome, STR(""));
}

/* --- peers */

static bool is_peer(const struct cluster_view *v, const struct cluster_member *m)
{
    return m->state <= CLUSTER_ST_SUSPECT && !uuid_eq(&m->uuid, cluster_self(v)) &&
           !cluster_is_revoked(v, &m->uuid);
}

static struct health_member member_of(const struct cluster_view *v, const struct cluster_member *m)
{
    struct cluster_sighting seen = cluster_member_sighting(v, &m->uuid);
    return (struct health_member){.node = m->uuid,
                                  .epoch = m->epoch,
                                  .is_serving = (m->flags & CLUSTER_FLAG_READY) &&
                                                !(m->flags & CLUSTER_FLAG_SICK),
                                  .is_unresponsive = m->flags & CLUSTER_FLAG_UNRESPONSIVE,
                                  .is_apart = m->flags & CLUSTER_FLAG_INDIRECT,
                                  .is_arbiter = m->flags & CLUSTER_FLAG_ARBITER,
                                  .alive_at = seen.alive_at,
                                  .link_failed_at = seen.link_failed_at};
}

/* A member that is apart may fail to reach this node, which learns that only by asking. */
static bool is_in_doubt(const struct cluster_health *h, const struct cluster_member *m)
{
    usec_t failed_at = cluster_member_sighting(h->conf.view, &m->uuid).link_failed_at;
    return (m->flags & CLUSTER_FLAG_INDIRECT) ||
           (failed_at != 0 && h->machine.now < failed_at + DOUBT_USEC);
}

/* The neighbours are the live members before and behind this node in the order of the UUIDs. So each
 * node of a large cluster answers the same number of probes, and both ends of a link probe it. */
static unsigned peers_choose(const struct cluster_health *h,
                             struct health_member out[HEALTH_PEER_MAX])
{
    const struct cluster_view *v = h->conf.view;
    const struct cluster_member *m;
    size_t total = 0, self = 0, peer_count = 0;
    for (; (m = cluster_member_at(v, total)) != NULL; total++) {
        peer_count += is_peer(v, m);
        if (uuid_eq(&m->uuid, cluster_self(v)))
            self = total;
    }

    const size_t side = HEALTH_NEIGHBOUR_MAX / 2;
    unsigned count = 0, doubt_count = 0;
    for (size_t i = 1, position = 0; i < total; i++) {
        m = cluster_member_at(v, (self + i) % total);
        if (!is_peer(v, m))
            continue;
        bool is_neighbour = position < side || position + side >= peer_count;
        position++;
        if (is_neighbour) {
            out[count++] = member_of(v, m);
        } else if (doubt_count < HEALTH_PEER_MAX - HEALTH_NEIGHBOUR_MAX && is_in_doubt(h, m)) {
            out[count++] = member_of(v, m);
            doubt_count++;
        }
    }
    return count;
}

/* --- the verdict */

static uint32_t flags_of(const struct cluster_health *h)
{
    const struct health_verdict *v = &h->machine.verdict;
    bool is_sick = health_is_sick(&h->machine);
    bool has_bad_disk =
        v->is_disk_failed || v->sickness == HEALTH_DISK_HANGS || v->sickness == HEALTH_DISK_SLOW;
    return (is_sick ? CLUSTER_FLAG_SICK : 0u) | (v->is_chronic ? CLUSTER_FLAG_CHRONIC : 0u) |
           (v->is_unresponsive ? CLUSTER_FLAG_UNRESPONSIVE : 0u) |
           (v->is_unresponsive || v->has_hung ? CLUSTER_FLAG_DEGRADED : 0u) |
           (has_bad_disk ? CLUSTER_FLAG_STORAGE_FAILED : 0u) |
           (v->is_apart ? CLUSTER_FLAG_INDIRECT : 0u);
}

static void announce(struct cluster_health *h)
{
    uint32_t flags = flags_of(h);
    if (flags != h->flags)
        cluster_flags_set(h->conf.view, flags, h->flags & ~flags);
    h->flags = flags;
}

static void log_changes(const struct cluster_health *h, const struct health_verdict *old)
{
    const struct health_verdict *v = &h->machine.verdict;
    const struct log *log = h->conf.log;
    if (old->sickness == HEALTH_NO_SYMPTOM && health_is_sick(&h->machine)) {
        struct buf text = {0};
        health_sickness_format(&h->machine, &text);
        log_line(log, LOG_LEVEL_ERROR, "node.sick",
                 "this node is %.*s; other nodes take over until it has been healthy for %llu s",
                 STR_ARG(buf_str(&text)), (unsigned long long)(h->machine.hold_usec / USEC_SEC));
        buf_deinit(&text);
    }
    if (old->sickness != HEALTH_NO_SYMPTOM && !health_is_sick(&h->machine))
        log_line(log, LOG_LEVEL_NOTICE, "node.recovered", "this node is back in service");
    if (v->is_disk_slow != old->is_disk_slow)
        log_line(log, v->is_disk_slow ? LOG_LEVEL_WARN : LOG_LEVEL_NOTICE, "node.disk", "%s",
                 v->is_disk_slow ? "the disk is slow" : "the disk is no longer slow");
    if (v->has_hung != old->has_hung)
        log_line(log, LOG_LEVEL_NOTICE, "node.pace", "%s",
                 v->has_hung ? "this node is slow: an event loop has hung"
                             : "this node is no longer slow");
    if (v->is_apart != old->is_apart)
        log_line(log, LOG_LEVEL_WARN, "node.apart", "%s",
                 v->is_apart ? "some live nodes answer only through others: other nodes take over "
                               "the ranges that this one leads"
                             : "all live nodes answer directly again");
}

static void on_tick(void *arg, usec_t now)
{
    struct cluster_health *h = arg;
    struct health_member member[HEALTH_PEER_MAX];
    struct health_event ev = {.kind = HEALTH_EV_TICK, .member = member};
    struct health_verdict old = h->machine.verdict;
    (void)now;
    h->conf.measure(h->conf.arg, &ev.sample);
    if (h->conf.view)
        ev.member_count = peers_choose(h, member);
    struct health_out out = step(h, &ev);
    if (h->conf.view)
        announce(h);
    for (unsigned i = 0; i < HEALTH_PEER_MAX; i++)
        if (out.must_probe[i])
            probe_send(h, i, &out);
    if (out.must_sync)
        h->conf.start_sync(h->conf.arg);
    log_changes(h, &old);
    net_timer_set(h->conf.loop, &h->timer, health_deadline(&h->machine));
}

struct cluster_health *cluster_health_new(const struct cluster_health_conf *conf)
{
    struct cluster_health *h = mem_new(sizeof *h);
    h->conf = *conf;
    for (unsigned i = 0; i < HEALTH_PEER_MAX; i++)
        h->probe[i].host = h;
    health_init(&h->machine, &conf->node);
    if (conf->view)
        cluster_link_serve(cluster_view_link(conf->view), CLUSTER_SERVICE_HEALTH, on_probe, h);
    net_timer_init(&h->timer, on_tick, h);
    net_timer_set(conf->loop, &h->timer, net_loop_now(conf->loop));
    return h;
}

struct cluster_health *cluster_health_free(struct cluster_health *h)
{
    if (h)
        net_timer_del(h->conf.loop, &h->timer);
    return mem_free(h);
}

const struct health *cluster_health_get(const struct cluster_health *h)
{
    return &h->machine;
}
