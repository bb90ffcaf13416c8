/* Runs the gossip state machine of this node and carries out its effects.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Everything here runs on loop 0.
 *
 * Invariant C2: only cluster_step calls gossip_step, and never recursively. */
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/version.h"
#include "cluster/cluster_priv.h"
#include "cluster/survey.h"
#include "net/random.h"

/* Without seeds, a node waits this long for other members before it counts as joined. */
#define ALONE_WAIT_FIRST_START (1 * USEC_SEC)
#define ALONE_WAIT_RESTART (15 * USEC_SEC) /* the node had peers before */

/* --- effects --- */

void cluster_set_joined(struct cluster *c)
{
    if (c->state.is_joined)
        return;
    c->state.is_joined = true;
    cluster_view_update_queue(c, CLUSTER_EV_JOINED, NULL, NULL);
    net_timer_set(c->loop0, &c->view_update.refresh, net_loop_now(c->loop0)); /* for the roster */
}

/* For this effect, e->epoch holds the versions of the member: min << 16 | max. */
static void log_version_mismatch(struct cluster *c, const struct gossip_effect *e)
{
    char what[200];
    const struct gossip_member *self = gossip_self(c->gossip);
    unsigned min = (unsigned)(e->epoch >> 16), max = (unsigned)(e->epoch & 0xFFFF);
    unsigned previous = format_protocol(FORMAT_PREVIOUS);
    bool can_follow = min < previous && max >= self->version_min;

    /* A new node of the previous release takes the format of this cluster in a moment. */
    if (can_follow && gossip_live_count(c->gossip) > 1)
        return;

    if (can_follow || max < previous)
        str_copy(
            what, sizeof what,
            STR("is rejected as a member: its data format is before 6. " CLUSTER_OLDER_ADVICE));
    else
        (void)snprintf(
            what, sizeof what,
            "is rejected as a member: it supports protocol versions %u to %u, this node %u to %u",
            min, max, (unsigned)self->version_min, (unsigned)self->version_max);
    cluster_seeds_mismatch_set(c, &e->addr, what);
    cluster_log_member(c, e, LOG_LEVEL_WARN, "cluster.member.skew", what);
}

/* For this effect, e->epoch holds the size of the change in microseconds. */
static void log_clock_change(struct cluster *c, const struct gossip_effect *e)
{
    log_line(
        c->log, LOG_LEVEL_NOTICE, "cluster.clock",
        "this node adopted the time of the cluster: its own clock was %llu s %s; check the clock",
        (unsigned long long)(e->epoch / USEC_SEC),
        e->flags & GOSSIP_TIME_BACK ? "ahead" : "behind");
}

/* Two processes with the same identity would corrupt the cluster, so this one stops. If it was
 * superseded while the others took it for dead, its next start finds out which one stays. */
static void on_duplicate_identity(struct cluster *c, const struct gossip_effect *e)
{
    if (c->state.has_duplicate)
        return; /* already reported; the process is ending */
    c->state.has_duplicate = true;

    char at[NET_ADDRESS_TEXT], why[256];
    struct net_address a;
    cluster_addr_to_net(&e->addr, &a);
    (void)net_address_format(&a, at);
    (void)snprintf(
        why, sizeof why,
        "another process at %s uses the identity of this node: was the data directory copied?", at);
    log_line(c->log, LOG_LEVEL_ERROR, "cluster.identity.duplicate", "%s", why);
    if (c->fatal.fn != NULL)
        c->fatal.fn(c->fatal.arg, why, e->kind == GOSSIP_OUT_REFUSED ? at : NULL);
}

static void on_copy_found(struct cluster *c, const struct gossip_effect *e)
{
    struct net_address a;
    char id[UUID_TEXT];
    cluster_addr_to_net(&e->addr, &a);
    uuid_format(&e->uuid, id);

    struct cluster_copy *copy = &c->stats.copy;
    copy->refused_at = net_loop_now(c->loop0);
    copy->original = e->uuid;
    static_assert(sizeof copy->host >= NET_ADDRESS_TEXT, "an address fits");
    (void)net_address_format_host(&a, copy->host);
    log_line(c->log, LOG_LEVEL_WARN, "cluster.identity.copy", "refused a copy of node %s at %s", id,
             copy->host);
}

static void on_leave_done(struct cluster *c)
{
    void (*done)(void *arg) = c->leave.done;
    c->leave.done = NULL;
    if (done != NULL)
        done(c->leave.arg);
}

/* Logs effects that concern this node or the whole cluster, and updates the state. */
static void on_cluster_effect(struct cluster *c, const struct gossip_effect *e)
{
    switch ((unsigned)e->kind) {
    case GOSSIP_OUT_JOINED:
        log_line(c->log, LOG_LEVEL_NOTICE, "cluster.joined", "joined the cluster: %zu members",
                 gossip_live_count(c->gossip));
        cluster_set_joined(c);
        break;
    case GOSSIP_OUT_ALONE:
        log_line(c->log, LOG_LEVEL_WARN, "cluster.alone", "no other live member is known");
        break;
    case GOSSIP_OUT_ISOLATED:
    case GOSSIP_OUT_RECOVERED:
        c->state.is_isolated = e->kind == GOSSIP_OUT_ISOLATED;
        log_line(c->log, LOG_LEVEL_WARN, "cluster.isolated", "%s",
                 c->state.is_isolated
                     ? "most other members stopped answering at once: this node is probably cut off"
                     : "the other members answer again");
        cluster_view_update_queue(c, CLUSTER_EV_ISOLATED, NULL, NULL);
        break;
    case GOSSIP_OUT_REFUTED:
        log_line(c->log, LOG_LEVEL_INFO, "cluster.refuted",
                 "another member suspected this node; the suspicion was refuted");
        cluster_view_update_queue(c, CLUSTER_EV_REFUTED, NULL, NULL);
        break;
    case GOSSIP_OUT_HUNG:
        log_line(c->log, LOG_LEVEL_WARN, "cluster.stalled", "this node was stalled for %llu ms",
                 (unsigned long long)(e->epoch / USEC_MSEC));
        break;
    case GOSSIP_OUT_VERSION_MISMATCH:
        log_version_mismatch(c, e);
        break;
    case GOSSIP_OUT_TIME:
        log_clock_change(c, e);
        break;
    case GOSSIP_OUT_STREAM_ONLY:
        cluster_log_member(
            c, e, LOG_LEVEL_WARN, "cluster.member.datagrams",
            "answers over TCP but not over UDP: check that the port is open for both");
        break;
    case GOSSIP_OUT_PACKET_ONLY:
        cluster_log_member(
            c, e, LOG_LEVEL_WARN, "cluster.member.streams",
            "answers over UDP but not over TCP: check that the port is open for both");
        break;
    case GOSSIP_OUT_DUPLICATE:
    case GOSSIP_OUT_REFUSED:
        on_duplicate_identity(c, e);
        break;
    case GOSSIP_OUT_COPY_FOUND:
        on_copy_found(c, e);
        break;
    case GOSSIP_OUT_LEAVE_DONE:
        on_leave_done(c);
        break;
    default:
        break;
    }
}

/* Executes one effect of the gossip protocol.  Sets *must_save_rows when a shared row has
 * changed. */
static void run_effect(struct cluster *c, const struct gossip_effect *e, bool *must_save_rows)
{
    switch (e->kind) {
    case GOSSIP_OUT_PACKET:
    case GOSSIP_OUT_STREAM_OPEN:
    case GOSSIP_OUT_STREAM_SEND:
    case GOSSIP_OUT_STREAM_CLOSE:
        cluster_wire_run_effect(c, e, gossip_effect_bytes(&c->step.out, e));
        break;
    case GOSSIP_OUT_ALIVE:
    case GOSSIP_OUT_SUSPECT:
    case GOSSIP_OUT_DEAD:
    case GOSSIP_OUT_LEFT:
    case GOSSIP_OUT_UPDATED:
        cluster_view_update_member_event(c, e);
        break;
    case GOSSIP_OUT_FORGOTTEN:
        (void)cluster_view_update_member(c, &e->uuid);
        c->view_update.members_changed = true;
        net_loop_defer(c->loop0, &c->view_update.publish);
        break;
    case GOSSIP_OUT_ROW:
        cluster_view_update_row(c, e);
        break;
    case GOSSIP_OUT_SHARED:
        *must_save_rows = true;
        break;
    case GOSSIP_OUT_JOINED:
    case GOSSIP_OUT_ALONE:
    case GOSSIP_OUT_ISOLATED:
    case GOSSIP_OUT_RECOVERED:
    case GOSSIP_OUT_REFUTED:
    case GOSSIP_OUT_HUNG:
    case GOSSIP_OUT_VERSION_MISMATCH:
    case GOSSIP_OUT_TIME:
    case GOSSIP_OUT_STREAM_ONLY:
    case GOSSIP_OUT_PACKET_ONLY:
    case GOSSIP_OUT_DUPLICATE:
    case GOSSIP_OUT_REFUSED:
    case GOSSIP_OUT_COPY_FOUND:
    case GOSSIP_OUT_LEAVE_DONE:
        on_cluster_effect(c, e);
        break;
    }
}

/* Passes an event to the gossip protocol and executes the resulting effects.  If the step has
 * adjusted the time of the cluster, all loops get the new offset. */
static void step_once(struct cluster *c, struct gossip_event *ev)
{
    bool must_save_rows = false;
    ev->now = net_loop_now(c->loop0);
    int64_t offset = gossip_time_offset(c->gossip);
    gossip_step(c->gossip, ev, &c->step.out);
    for (unsigned i = 0; offset != gossip_time_offset(c->gossip) && i < c->loop_count; i++)
        net_loop_time_set(c->loop[i], gossip_time_offset(c->gossip));
    usec_t time_max = gossip_time_max(c->gossip);
    for (unsigned i = 0; i < c->loop_count; i++)
        net_loop_time_max_set(c->loop[i], time_max);

    for (size_t i = 0; i < c->step.out.count; i++)
        run_effect(c, &c->step.out.effect[i], &must_save_rows);
    gossip_out_reset(&c->step.out);
    if (must_save_rows && ev->kind != GOSSIP_EV_ROW_LOAD)
        cluster_persist_shared(c);
}

/* Datagrams that could not be sent are reported in further steps, as gossip_step must not
 * recurse. */
void cluster_step(struct cluster *c, struct gossip_event *ev)
{
    must(!c->step.is_running); /* invariant C2 */
    c->step.is_running = true;
    step_once(c, ev);
    while (c->step.unsent_count > 0) {
        struct gossip_event failed = {.kind = GOSSIP_EV_SEND_FAILED,
                                      .addr = c->step.unsent[--c->step.unsent_count]};
        step_once(c, &failed);
    }
    c->step.is_running = false;
    net_timer_set(c->loop0, &c->step.timer, gossip_deadline(c->gossip));
}

static void on_gossip_timer(void *arg, usec_t now)
{
    struct gossip_event ev = {.kind = GOSSIP_EV_TICK};
    (void)now;
    cluster_step(arg, &ev);
}

/* A node without seeds stops waiting for other members and forms a cluster on its own. */
static void on_alone_timeout(void *arg, usec_t now)
{
    (void)now;
    cluster_set_joined(arg);
}

/* --- start and stop --- */

static int parse_host(const char *host, uint16_t port, struct net_address *out, char *error)
{
    char text[NET_ADDRESS_TEXT];
    net_address_join(host, port, text, sizeof text);
    int r = net_address_parse(str_of(text), out);
    if (r != 0)
        (void)snprintf(error, CLUSTER_HOST_ERROR_MAX, "\"%.64s\" is not a numeric address", host);
    return r;
}

static bool is_wildcard_address(const struct net_address *a)
{
    static const uint8_t zero[16];
    return a->sa.sa_family == AF_INET ? a->v4.sin_addr.s_addr == 0
                                      : memcmp(&a->v6.sin6_addr, zero, sizeof zero) == 0;
}

/* The address at which other nodes reach this one. */
static const char *advertised_host(const struct cluster_host_conf *conf)
{
    return conf->advertise_host != NULL ? conf->advertise_host : conf->host;
}

static const char *rpc_host(const struct cluster_host_conf *conf)
{
    return conf->rpc_host != NULL ? conf->rpc_host : conf->host;
}

int cluster_host_check(const struct cluster_host_conf *conf, char error[CLUSTER_HOST_ERROR_MAX])
{
    struct net_address at, advertised, rpc;
    size_t n = conf->env != NULL ? strlen(conf->env) : 0;
    int r = parse_host(conf->host, conf->port, &at, error);
    if (r == 0)
        r = parse_host(advertised_host(conf), conf->advertise_port, &advertised, error);
    if (r == 0)
        r = parse_host(rpc_host(conf), conf->rpc_port, &rpc, error);
    if (r != 0)
        return r;
    if (n == 0 || n > 63) {
        (void)snprintf(error, CLUSTER_HOST_ERROR_MAX,
                       "clusterConfig.env must be a name of 1 to 63 bytes");
        return -EINVAL;
    }
    if (is_wildcard_address(&advertised)) {
        (void)snprintf(
            error, CLUSTER_HOST_ERROR_MAX,
            "clusterConfig.host, or else advertiseHost, must be the address at which the "
            "other nodes reach this one");
        return -EINVAL;
    }
    bool is_loopback_only = net_address_is_loopback(&at) && net_address_is_loopback(&rpc);
    if (!is_loopback_only && !conf->is_insecure &&
        (conf->key_count == 0 || conf->tls_server == NULL)) {
        (void)snprintf(
            error, CLUSTER_HOST_ERROR_MAX,
            "%s: an address other than loopback needs cluster keys and TLS between the nodes "
            "(or insecure = true)",
            conf->advertise_name           ? conf->advertise_name
            : net_address_is_loopback(&at) ? rpc_host(conf)
                                           : conf->host);
        return -EACCES;
    }
    if (conf->key_count > CLUSTER_KEYS_MAX) {
        (void)snprintf(error, CLUSTER_HOST_ERROR_MAX, "at most %d cluster keys", CLUSTER_KEYS_MAX);
        return -EINVAL;
    }
    return 0;
}

/* Creates a link object and a view for each loop, and the listener for links. */
static int open_links(struct cluster *c, const struct cluster_host_conf *conf, char *error)
{
    char text[NET_ADDRESS_TEXT];
    c->links.by_loop = mem_new(c->loop_count * sizeof *c->links.by_loop);
    c->cluster_view = mem_new(c->loop_count * sizeof *c->cluster_view);
    for (unsigned i = 0; i < c->loop_count; i++) {
        struct link_conf lc = {
            .loop = c->loop[i],
            .index = i,
            .count = c->loop_count,
            .self = c->id.uuid,
            .epoch = c->id.epoch,
            .label = cluster_cipher_label(str_of(c->env)),
            .tls = c->links.tls_client,
            .log = c->log,
            .find = cluster_view_peer_find,
            .find_relay = cluster_view_relay_find,
            .refuses = cluster_view_is_peer_refused,
            .lost = cluster_view_on_link_lost,
            .arg = &c->cluster_view[i],
        };
        c->links.by_loop[i] = cluster_link_new(&lc);
        cluster_link_siblings_set(c->links.by_loop[i], c->links.by_loop);
        cluster_view_init(&c->cluster_view[i], c, i);
    }
    struct acceptor_conf ac = {.loop = c->loop0,
                               .tls = c->links.tls_server,
                               .link = c->links.by_loop,
                               .link_count = c->loop_count,
                               .log = c->log};
    int r = parse_host(rpc_host(conf), conf->rpc_port, &ac.bind, error);
    if (r != 0)
        return r;
    r = cluster_acceptor_new(&ac, &c->links.acceptor);
    if (r != 0) {
        (void)net_address_format(&ac.bind, text);
        (void)snprintf(error, CLUSTER_HOST_ERROR_MAX, "links cannot listen at %s: %s", text,
                       strerrordesc_np(-r));
    }
    return r;
}

/* Sets c->addr and *meta to the addresses at which other nodes reach this node.  They may differ
 * from the bound ones. */
static int advertised_addresses_init(struct cluster *c, const struct cluster_host_conf *conf,
                                     struct meta *meta, char *error)
{
    struct net_address rpc = *cluster_acceptor_address(c->links.acceptor);
    uint16_t port = conf->advertise_port != 0 ? conf->advertise_port : net_address_port(&c->addr);
    int r = parse_host(advertised_host(conf), port, &c->addr, error);
    if (r == 0 && (conf->advertise_host != NULL || is_wildcard_address(&rpc)))
        r = parse_host(advertised_host(conf), net_address_port(&rpc), &rpc, error);
    if (r != 0)
        return r;
    *meta = (struct meta){
        .loops = c->loop_count,
        .api = str_of(conf->api != NULL ? conf->api : ""),
        .release = str_of(conf->release != NULL ? conf->release : ""),
        .commit = str_of(version_commit),
        .host_name = str_of(conf->host_name != NULL ? conf->host_name : ""),
        .labels = conf->labels,
        .pid = (uint64_t)getpid(),
    };
    cluster_addr_from_net(&rpc, &meta->rpc);
    return 0;
}

/* Creates the gossip state machine, loads the stored rows, peers and keys, and starts the
 * timers. */
static void start_gossip(struct cluster *c, const struct cluster_host_conf *conf,
                         const struct meta *meta)
{
    struct buf b = {0};
    cluster_meta_put(&b, meta);
    const uint16_t previous = (uint16_t)format_protocol(FORMAT_PREVIOUS);
    struct gossip_conf gc = {
        .uuid = c->id.uuid,
        .epoch = c->id.epoch,
        .meta = buf_str(&b),
        .version_min = conf->protocol_min != 0 ? conf->protocol_min : previous,
        .version_max = CLUSTER_PROTOCOL,
        .member_version_min = previous,
        .packet_max = 1400 - CLUSTER_CIPHER_OVERHEAD,
    };
    cluster_addr_from_net(&c->addr, &gc.addr);
    c->gossip = gossip_new(&gc, net_loop_now(c->loop0), net_loop_time(c->loop0), net_random_u64());
    buf_deinit(&b);
    net_timer_init(&c->step.timer, on_gossip_timer, c);
    net_defer_init(&c->view_update.publish, cluster_view_update_publish, c);
    net_timer_init(&c->view_update.refresh, cluster_view_update_refresh, c);
    net_timer_set(c->loop0, &c->view_update.refresh, net_loop_now(c->loop0));
    (void)cluster_view_update_member(c, &c->id.uuid);
    c->view_update.rows_changed = true;
    cluster_roster_init(c);
    cluster_persist_load(c);
    if (c->seeds.cached_count > 0)
        gossip_note_restart(c->gossip, net_loop_now(c->loop0));
    cluster_keyring_init(c, conf->key, conf->key_count);
    cluster_seeds_init(c, conf);
    net_timer_init(&c->state.alone_timer, on_alone_timeout, c);
    if (c->seeds.count == 0)
        net_timer_set(c->loop0, &c->state.alone_timer,
                      net_loop_now(c->loop0) + (c->seeds.cached_count > 0
                                                    ? ALONE_WAIT_RESTART
                                                    : ALONE_WAIT_FIRST_START));
    net_timer_set(c->loop0, &c->step.timer, gossip_deadline(c->gossip));
}

/* Discards the events that wait to be published to the watchers. */
static void drop_queued_changes(struct cluster *c)
{
    for (size_t i = 0; i < c->view_update.change_count; i++) {
        cluster_shared_member_unref(c->view_update.change[i].member);
        cluster_shared_row_unref(c->view_update.change[i].row);
    }
    c->view_update.change_count = 0;
}

/* Creates the first lists of all cluster views, before the loops run. */
static void views_fill(struct cluster *c)
{
    for (unsigned i = 0; i < c->loop_count; i++) {
        c->cluster_view[i].members = cluster_shared_list_new(
            c->view_update.member, c->view_update.member_count, /*is_rows=*/false);
        c->cluster_view[i].rows =
            cluster_shared_list_new(c->view_update.row, c->view_update.row_count, /*is_rows=*/true);
        c->cluster_view[i].live_count = c->view_update.member_count;
    }
    drop_queued_changes(c); /* a new watcher gets all current members and rows anyway */
    c->view_update.members_changed = c->view_update.rows_changed = false;
    net_defer_del(&c->view_update.publish);
}

static struct cluster *cluster_alloc(const struct cluster_host_conf *conf)
{
    struct cluster *c = mem_new(sizeof *c);
    c->loop = mem_dup(conf->loop, conf->loop_count * sizeof *conf->loop);
    c->loop_count = conf->loop_count;
    c->loop0 = conf->loop[0];
    c->log = conf->log;
    c->fatal.fn = conf->fatal;
    c->fatal.arg = conf->arg;
    c->worker = conf->worker;
    c->data_path = mem_dup_text(conf->data_path);
    c->env = mem_dup_text(conf->env);
    c->links.tls_server = conf->tls_server != NULL ? net_tls_ref(conf->tls_server) : NULL;
    c->links.tls_client = conf->tls_client != NULL ? net_tls_ref(conf->tls_client) : NULL;
    c->id.lock = -1;
    return c;
}

static uint64_t member_epoch(void *arg, const struct uuid *uuid)
{
    const struct cluster *c = arg;
    const struct gossip_member *m = gossip_member_find(c->gossip, uuid);
    return m != NULL ? m->epoch : 0;
}

int cluster_new(const struct cluster_host_conf *conf, char error[CLUSTER_HOST_ERROR_MAX],
                struct cluster **out)
{
    struct net_address at;
    struct meta meta;
    int r = cluster_host_check(conf, error);
    if (r == 0)
        r = parse_host(conf->host, conf->port, &at, error);
    if (r != 0)
        return r;
    struct cluster *c = cluster_alloc(conf);
    c->addr = at;
    if (conf->identity != NULL) {
        c->id = *conf->identity;
        c->id.lock = -1; /* the caller keeps the lock */
    } else {
        r = cluster_identity_open(conf->data_path, net_loop_time(c->loop0) / USEC_MSEC, &c->id,
                                  error);
    }
    if (r == 0)
        r = cluster_wire_open(c, conf, error);
    if (r == 0)
        r = open_links(c, conf, error);
    if (r == 0)
        r = advertised_addresses_init(c, conf, &meta, error);
    if (r != 0) {
        cluster_free(c);
        return r;
    }
    c->cipher = cluster_cipher_new(&c->id.uuid, c->id.epoch, str_of(c->env), NULL, /*key_count=*/0);
    start_gossip(c, conf, &meta);
    cluster_cipher_members_set(c->cipher, member_epoch, c);
    views_fill(c);
    *out = c;
    return 0;
}

void cluster_stop(struct cluster *c)
{
    c->links.acceptor = cluster_acceptor_free(c->links.acceptor);
    cluster_wire_close(c);
    net_timer_del(c->loop0, &c->step.timer);
    net_timer_del(c->loop0, &c->state.alone_timer);
    net_timer_del(c->loop0, &c->view_update.refresh);
    net_timer_del(c->loop0, &c->seeds.timer);
    net_timer_del(c->loop0, &c->seeds.report);
    for (unsigned i = 0; i < c->loop_count; i++)
        cluster_link_stop(c->links.by_loop[i]);
}

struct cluster *cluster_free(struct cluster *c)
{
    if (c == NULL)
        return NULL;
    c->links.acceptor = cluster_acceptor_free(c->links.acceptor);
    if (c->gossip != NULL) {
        net_timer_del(c->loop0, &c->step.timer);
        net_timer_del(c->loop0, &c->state.alone_timer);
        net_timer_del(c->loop0, &c->view_update.refresh);
        net_defer_del(&c->view_update.publish);
        cluster_seeds_deinit(c);
        cluster_persist_deinit(c);
    }
    cluster_wire_close(c);
    for (unsigned i = 0; c->cluster_view != NULL && i < c->loop_count; i++) {
        c->links.by_loop[i] = cluster_link_free(c->links.by_loop[i]);
        if (c->cluster_view[i].c != NULL)
            cluster_view_deinit(&c->cluster_view[i]);
    }
    cluster_keyring_deinit(c);
    cluster_roster_deinit(c);
    drop_queued_changes(c);
    for (size_t i = 0; i < c->view_update.member_count; i++)
        cluster_shared_member_unref(c->view_update.member[i]);
    for (size_t i = 0; i < c->view_update.row_count; i++)
        cluster_shared_row_unref(c->view_update.row[i]);
    mem_free(c->view_update.change);
    mem_free(c->view_update.member);
    mem_free(c->view_update.row);
    mem_free(c->step.unsent);
    gossip_free(c->gossip);
    gossip_out_deinit(&c->step.out);
    cluster_cipher_free(c->cipher);
    cluster_identity_close(&c->id);
    net_tls_unref(c->links.tls_server);
    net_tls_unref(c->links.tls_client);
    buf_deinit(&c->wire.encrypted);
    buf_deinit(&c->wire.plain);
    mem_free(c->cluster_view);
    mem_free(c->links.by_loop);
    mem_free(c->data_path);
    mem_free(c->env);
    mem_free(c->loop);
    return mem_free(c);
}

/* --- commands and queries --- */

void cluster_leave(struct cluster *c, void (*done)(void *arg), void *arg)
{
    struct gossip_event ev = {.kind = GOSSIP_EV_LEAVE};
    c->leave.is_begun = true;
    c->leave.done = done;
    c->leave.arg = arg;
    cluster_step(c, &ev);
}

void cluster_keys_set(struct cluster *c, const struct cluster_host_key *key, size_t key_count)
{
    must(key_count <= CLUSTER_KEYRING_MAX);
    cluster_keyring_init(c, key, key_count);
}

struct cluster_view *cluster_view(struct cluster *c, unsigned loop)
{
    must(loop < c->loop_count);
    return &c->cluster_view[loop];
}

uint16_t cluster_port(const struct cluster *c)
{
    return net_address_port(&c->addr);
}

usec_t cluster_rtt_limit(unsigned i)
{
    return gossip_rtt_limit(i);
}

struct cluster_sighting cluster_member_sighting(const struct cluster_view *s,
                                                const struct uuid *uuid)
{
    const struct gossip_member *m = gossip_member_find(s->c->gossip, uuid);
    if (m == NULL)
        return (struct cluster_sighting){0};
    return (struct cluster_sighting){.alive_at = m->answered_at,
                                     .link_failed_at = m->unreachable_at};
}

void cluster_stats_get(const struct cluster_view *s, struct cluster_stats *out)
{
    const struct cluster *c = s->c;
    struct gossip_stats g;
    gossip_stats_get(c->gossip, &g);
    *out = c->stats;
    out->packets_in = g.packets_in;
    out->packets_out = g.packets_out;
    out->bytes_in = g.bytes_in;
    out->bytes_out = g.bytes_out;
    out->malformed = g.malformed;
    out->probes = g.probes;
    out->probes_failed = g.probes_failed;
    out->suspicions = g.suspicions;
    out->refutes = g.refutes;
    out->false_deaths = g.false_deaths;
    out->syncs = g.syncs;
    out->score = g.score;
    out->indirect_count = g.indirect_count;
    out->unpinged_count = g.unpinged_count;
    out->queue_len = g.queue_len;
    out->rows = gossip_table_count(gossip_table_of(c->gossip));
    static_assert(CLUSTER_RTT_COUNT == GOSSIP_RTT_COUNT, "one is shown as the other");
    memcpy(out->rtt, g.rtt, sizeof out->rtt);
    out->rtt_sum = g.rtt_sum;
    out->clock_ahead = g.clock_ahead;
}
