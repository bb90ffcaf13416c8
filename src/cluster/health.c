/* The host of the health machine.  SPDX-License-Identifier: Apache-2.0 */
#include "cluster/health.h"

#include "base/mem.h"
#include "cluster/admin_state.h"
#include "net/loop.h"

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

static void probe_send(struct cluster_health *h, unsigned peer, uint8_t wants)
{
    struct cluster_call call = {.peer = h->machine.peer[peer].member.node,
                                .service = CLUSTER_SERVICE_HEALTH,
                                .priority = CLUSTER_PRIORITY_PROBE,
                                .shard = 0,
                                .timeout = HEALTH_PROBE_TIMEOUT_USEC,
                                .payload = str_view(&wants, 1)};
    int outcome =
        cluster_link_call(cluster_view_link(h->conf.view), &call, on_answer, &h->probe[peer], NULL);
    if (outcome != 0)
        on_answer(&h->probe[peer], outcome, STR(""));
}

/* Chooses the live members that follow this node in the order of the UUIDs, so that each node of a
 * large cluster answers the same number of probes. */
static unsigned peers_choose(const struct cluster_view *v,
                             struct health_member out[HEALTH_PEER_MAX])
{
    const struct cluster_member *m;
    size_t total = 0, self = 0;
    unsigned count = 0;
    for (; (m = cluster_member_at(v, total)) != NULL; total++)
        if (uuid_eq(&m->uuid, cluster_self(v)))
            self = total;
    for (size_t i = 1; i < total && count < HEALTH_PEER_MAX; i++) {
        m = cluster_member_at(v, (self + i) % total);
        bool is_serving = (m->flags & CLUSTER_FLAG_READY) && !(m->flags & CLUSTER_FLAG_SICK);
        if (m->state <= CLUSTER_ST_SUSPECT && !cluster_is_revoked(v, &m->uuid))
            out[count++] = (struct health_member){m->uuid, m->epoch, is_serving};
    }
    return count;
}

/* --- the verdict */

static uint32_t flags_of(const struct cluster_health *h)
{
    const struct health_verdict *v = &h->machine.verdict;
    bool is_sick = health_is_sick(&h->machine);
    /* The balancers of older versions would give a sick node its leaderships back. */
    bool has_bad_disk = v->is_disk_failed || v->sickness == HEALTH_DISK_HANGS ||
                        v->sickness == HEALTH_DISK_SLOW ||
                        (is_sick && !cluster_all_know(h->conf.view, FORMAT_CAN_SICK_FLAGS));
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
        ev.member_count = peers_choose(h->conf.view, member);
    struct health_out out = step(h, &ev);
    if (h->conf.view)
        announce(h);
    for (unsigned i = 0; i < HEALTH_PEER_MAX; i++)
        if (out.must_probe[i])
            probe_send(h, i, out.wants);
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
