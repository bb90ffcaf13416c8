/* See gossip_net.h.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/lib/gossip_net.h"

#include "base/mem.h"
#include "support/chance.h"
#include "support/checks.h"

#define DELAY_MIN (100) /* usec */
#define DELAY_MAX (2 * USEC_MSEC)
#define WALL_START ((usec_t)1700000000 * USEC_SEC)

#define CONNECT_RETRY_MAX 3 /* connecting to an unreachable address: after 1, 3 and 7 s, like TCP */

enum { DELIVERY_PACKET, DELIVERY_FRAME, DELIVERY_FAILED, DELIVERY_CONNECT };

struct delivery { /* a packet or event for a node */
    struct world_event ev;
    struct gossip_net *net;
    unsigned kind, to, boot_id;
    /* DELIVERY_CONNECT: the node that `to` wants to reach, and the number of attempts */
    unsigned target, attempts;
    uint64_t stream;
    struct gossip_addr from;
    size_t n;
    char bytes[];
};

static void on_timer(void *arg, struct world_event *ev);
static void run_effects(struct gossip_net *n, unsigned i);

void gossip_net_init(struct gossip_net *n, struct world *w, unsigned count)
{
    bool is_one_host = n->is_one_host;
    must(count <= NET_NODES_MAX);
    memset(n, 0, sizeof *n);
    n->is_one_host = is_one_host;
    n->w = w;
    n->count = count;
    n->check_every = 64;
    for (unsigned i = 0; i < count; i++) {
        struct net_node *node = &n->node[i];
        uint8_t random[16];
        for (unsigned k = 0; k < 16; k += 8) {
            uint64_t r = rng_u64(&w->rng);
            memcpy(random + k, &r, 8);
        }
        node->uuid = uuid_from_random(random);
        node->addr.ip[10] = node->addr.ip[11] = 0xFF;
        node->addr.ip[12] = 10;
        node->addr.ip[14] = is_one_host ? 0 : (uint8_t)(i >> 8);
        node->addr.ip[15] = is_one_host ? 1 : (uint8_t)i;
        node->addr.port = is_one_host ? (uint16_t)(20000 + i) : 8899;
    }
}

static void free_delivery(struct world_event *ev)
{
    if (ev->fire != on_timer)
        mem_free(container_of(ev, struct delivery, ev));
}

void gossip_net_deinit(struct gossip_net *n)
{
    world_deinit(n->w, free_delivery);
    for (unsigned i = 0; i < n->count; i++)
        n->node[i].g = gossip_free(n->node[i].g);
    gossip_out_deinit(&n->out);
    mem_free(n->stream);
}

static usec_t wall_of(const struct gossip_net *n, unsigned i)
{
    return (usec_t)((int64_t)(WALL_START + n->w->now) + n->node[i].skew);
}

static int node_at(const struct gossip_net *n, const struct gossip_addr *a)
{
    for (unsigned i = 0; i < n->count; i++)
        if (gossip_addr_eq(&n->node[i].addr, a))
            return (int)i;
    return -1;
}

static bool is_cut(const struct gossip_net *n, unsigned from, unsigned to, bool is_stream)
{
    const struct net_node *a = &n->node[from], *b = &n->node[to];
    if (a->partition != b->partition || a->is_mute || b->is_deaf)
        return true;
    if (is_stream && (a->is_deaf || b->is_mute))
        return true; /* a connection needs both ways */
    if (n->cut[0] && ((from == n->cut_a && to == n->cut_b) || (from == n->cut_b && to == n->cut_a)))
        return true;
    return (is_stream ? n->tcp_blocked : n->udp_blocked) && (from == n->cut_a || to == n->cut_a);
}

static void arm_timer(struct gossip_net *n, unsigned i)
{
    struct net_node *node = &n->node[i];
    world_unschedule(n->w, &node->timer);
    if (node->g == NULL)
        return;
    usec_t at = gossip_deadline(node->g);
    at = at < node->stalled_until ? node->stalled_until : at;
    must(at != USEC_NEVER);
    world_schedule(n->w, &node->timer, at > n->w->now ? at - n->w->now : 0, on_timer);
}

void gossip_net_step(struct gossip_net *n, unsigned i, struct gossip_event *ev)
{
    struct net_node *node = &n->node[i];
    if (node->g == NULL)
        return;
    ev->now = n->w->now;
    gossip_step(node->g, ev, &n->out);
    if (++n->steps % n->check_every == 0)
        gossip_check(node->g);
    run_effects(n, i);
    if (node->g != NULL)
        arm_timer(n, i);
}

static void on_timer(void *arg, struct world_event *ev)
{
    struct net_node *node = container_of(ev, struct net_node, timer);
    struct gossip_net *n = arg;
    struct gossip_event tick = {.kind = GOSSIP_EV_TICK};
    gossip_net_step(n, (unsigned)(node - n->node), &tick);
}

static bool try_connect(struct gossip_net *n, struct delivery *c);

/* Delivers a packet, a frame or a stream failure to its node, or repeats a connection attempt. */
static void on_delivery(void *arg, struct world_event *ev)
{
    struct delivery *c = container_of(ev, struct delivery, ev);
    struct gossip_net *n = arg;
    struct net_node *node = &n->node[c->to];
    if (c->kind == DELIVERY_CONNECT && node->g != NULL && node->boot_id == c->boot_id &&
        try_connect(n, c))
        return;
    if (node->g == NULL || node->boot_id != c->boot_id || c->kind == DELIVERY_CONNECT) {
        mem_free(c);
        return;
    }
    if (node->stalled_until > n->w->now) { /* it waits in the socket buffer */
        world_schedule(n->w, &c->ev, node->stalled_until - n->w->now, on_delivery);
        return;
    }
    struct gossip_event e = {
        .kind = c->kind == DELIVERY_PACKET  ? GOSSIP_EV_PACKET
                : c->kind == DELIVERY_FRAME ? GOSSIP_EV_STREAM
                                            : GOSSIP_EV_STREAM_FAILED,
        .addr = c->from,
        .stream = c->stream,
        .bytes = str_view(c->bytes, c->n),
    };
    gossip_net_step(n, c->to, &e);
    mem_free(c);
}

/* Schedules the delivery of a copy of s to the node `to`. */
static void schedule_delivery(struct gossip_net *n, unsigned kind, unsigned from, unsigned to,
                              uint64_t stream, struct str s, usec_t delay)
{
    struct delivery *c = mem_new(sizeof *c + s.n);
    c->net = n;
    c->kind = kind;
    c->to = to;
    c->boot_id = n->node[to].boot_id;
    c->stream = stream;
    c->from = n->node[from].addr;
    c->n = s.n;
    memcpy(c->bytes, s.p, s.n);
    world_schedule(n->w, &c->ev, delay, on_delivery);
}

static usec_t random_delay(struct gossip_net *n)
{
    return rng_between(&n->w->rng, DELAY_MIN, DELAY_MAX);
}

static void send_packet(struct gossip_net *n, unsigned from, const struct gossip_addr *addr,
                        struct str s)
{
    int to = node_at(n, addr);
    n->packets++;
    must(s.n <= 1400);
    if (to < 0 || is_cut(n, from, (unsigned)to, false) || n->node[to].g == NULL)
        return;
    uint32_t loss = n->loss_ppm;
    loss = n->node[from].loss_ppm > loss ? n->node[from].loss_ppm : loss;
    loss = n->node[to].loss_ppm > loss ? n->node[to].loss_ppm : loss;
    if (rng_chance(&n->w->rng, loss))
        return;
    schedule_delivery(n, DELIVERY_PACKET, from, (unsigned)to, 0, s, random_delay(n));
}

/* The index of the stream that node i has opened and not closed; stream_count: none. */
static size_t find_opened_stream(const struct gossip_net *n, unsigned i, uint64_t id)
{
    size_t k = n->stream_count;
    while (k > 0 && !(n->stream[k - 1].a.node == i && n->stream[k - 1].a.id == id &&
                      n->stream[k - 1].boot_id_a == n->node[i].boot_id))
        k--;
    return k > 0 ? k - 1 : n->stream_count;
}

/* One connection attempt.  On success, the first frame is sent.  True if c has been scheduled for
 * another attempt; otherwise the caller frees it. */
static bool try_connect(struct gossip_net *n, struct delivery *c)
{
    size_t k = find_opened_stream(n, c->to, c->stream);
    if (k == n->stream_count)
        return false; /* cancelled meanwhile */
    if (is_cut(n, c->to, c->target, true)) {
        if (++c->attempts > CONNECT_RETRY_MAX) {
            n->stream[k] = n->stream[--n->stream_count];
            schedule_delivery(n, DELIVERY_FAILED, c->to, c->to, c->stream, STR(""), 0);
            return false;
        }
        world_schedule(n->w, &c->ev, USEC_SEC << (c->attempts - 1), on_delivery);
        return true;
    }
    if (n->node[c->target].g == NULL) {
        n->stream[k] = n->stream[--n->stream_count];
        schedule_delivery(n, DELIVERY_FAILED, c->to, c->to, c->stream, STR(""),
                          random_delay(n)); /* refused */
        return false;
    }
    uint64_t theirs = GOSSIP_STREAM_ACCEPTED | ++n->node[c->target].streams;
    n->stream[k].b = (struct net_stream_end){c->target, theirs};
    n->stream[k].boot_id_b = n->node[c->target].boot_id;
    n->stream[k].is_open = true;
    schedule_delivery(n, DELIVERY_FRAME, c->to, c->target, theirs, str_view(c->bytes, c->n),
                      2 * random_delay(n));
    return false;
}

static void open_stream(struct gossip_net *n, unsigned from, const struct gossip_effect *e,
                        struct str s)
{
    int to = node_at(n, &e->addr);
    if (to < 0) {
        schedule_delivery(n, DELIVERY_FAILED, from, from, e->stream, STR(""),
                          5 * USEC_SEC); /* times out */
        return;
    }
    n->stream = mem_grow(n->stream, &n->stream_cap, n->stream_count + 1, sizeof *n->stream);
    size_t k = n->stream_count++;
    n->stream[k].a = n->stream[k].b = (struct net_stream_end){from, e->stream};
    n->stream[k].boot_id_a = n->stream[k].boot_id_b = n->node[from].boot_id;
    n->stream[k].is_open = false;
    struct delivery *c = mem_new(sizeof *c + s.n);
    *c = (struct delivery){
        .net = n, .kind = DELIVERY_CONNECT, .to = from, .boot_id = n->node[from].boot_id};
    c->target = (unsigned)to;
    c->stream = e->stream;
    c->n = s.n;
    memcpy(c->bytes, s.p, s.n);
    if (!try_connect(n, c))
        mem_free(c);
}

/* Finds the other end of a stream of node i; false if it is not open or the peer has restarted.
 * Sets *at to the index of the stream if it exists. */
static bool other_end(struct gossip_net *n, unsigned i, uint64_t id, struct net_stream_end *out,
                      size_t *at)
{
    for (size_t k = n->stream_count; k-- > 0;) {
        bool is_a = n->stream[k].a.node == i && n->stream[k].a.id == id &&
                    n->stream[k].boot_id_a == n->node[i].boot_id;
        bool is_b = n->stream[k].b.node == i && n->stream[k].b.id == id &&
                    n->stream[k].boot_id_b == n->node[i].boot_id;
        if (!is_a && !is_b)
            continue;
        *at = k;
        if (!n->stream[k].is_open)
            return false;
        *out = is_a ? n->stream[k].b : n->stream[k].a;
        return n->node[out->node].boot_id ==
               (is_a ? n->stream[k].boot_id_b : n->stream[k].boot_id_a);
    }
    return false;
}

static void send_stream(struct gossip_net *n, unsigned i, const struct gossip_effect *e,
                        struct str s)
{
    struct net_stream_end to;
    size_t at;
    if (!other_end(n, i, e->stream, &to, &at))
        return;
    if (is_cut(n, i, to.node, true) || n->node[to.node].g == NULL)
        schedule_delivery(n, DELIVERY_FAILED, i, i, e->stream, STR(""), 5 * USEC_SEC);
    else
        schedule_delivery(n, DELIVERY_FRAME, i, to.node, to.id, s, 2 * DELAY_MAX); /* in order */
}

static void close_stream(struct gossip_net *n, unsigned i, uint64_t id)
{
    struct net_stream_end to;
    size_t at = n->stream_count;
    if (other_end(n, i, id, &to, &at) && !is_cut(n, i, to.node, true) && n->node[to.node].g != NULL)
        schedule_delivery(n, DELIVERY_FAILED, i, to.node, to.id, STR(""), 3 * DELAY_MAX);
    if (at < n->stream_count)
        n->stream[at] = n->stream[--n->stream_count];
}

static int node_of(const struct gossip_net *n, const struct uuid *u)
{
    for (unsigned i = 0; i < n->count; i++)
        if (uuid_eq(&n->node[i].uuid, u))
            return (int)i;
    return -1;
}

/* Invariant 1 of the machine, checked from outside: (epoch, incarnation, state) only grows. */
static void check_monotonic(struct gossip_net *n, unsigned i, unsigned member)
{
    struct net_seen_state *b = &n->seen_state[i][member];
    const struct gossip_member *m =
        n->node[i].g != NULL ? gossip_member_find(n->node[i].g, &n->node[member].uuid) : NULL;
    if (m == NULL || i == member)
        return;
    struct net_seen_state now = {m->epoch, m->incarnation, m->state, n->node[i].boot_id};
    bool is_regression = b->boot_id == now.boot_id &&
                         (now.epoch < b->epoch ||
                          (now.epoch == b->epoch &&
                           (now.inc < b->inc || (now.inc == b->inc && now.state < b->state))));
    if (is_regression)
        world_fail(n->w, "node %u goes back on node %u: inc %u state %u, was inc %u state %u", i,
                   member, (unsigned)now.inc, now.state, (unsigned)b->inc, b->state);
    *b = now;
}

/* Checks, traces and counts a change of a member's state that node i has reported. */
static void on_member_change(struct gossip_net *n, unsigned i, const struct gossip_effect *e)
{
    struct net_node *node = &n->node[i];
    int member = node_of(n, &e->uuid);
    if (member < 0)
        return;
    check_monotonic(n, i, (unsigned)member);
    if (n->w->is_verbose || e->kind == GOSSIP_OUT_DEAD)
        world_trace(n->w, "%u: %d %s", i, member,
                    e->kind == GOSSIP_OUT_DEAD      ? "dead"
                    : e->kind == GOSSIP_OUT_SUSPECT ? "suspect"
                    : e->kind == GOSSIP_OUT_LEFT    ? "left"
                    : e->kind == GOSSIP_OUT_ALIVE   ? "alive"
                                                    : "changed");
    if (e->kind == GOSSIP_OUT_ALIVE)
        node->alive_seen++;
    if (e->kind == GOSSIP_OUT_LEFT)
        node->left_seen++;
    if (e->kind != GOSSIP_OUT_DEAD)
        return;
    node->dead_seen++;
    if (n->node[member].g != NULL && n->node[member].epoch == e->epoch) {
        n->false_deaths++;
        if (n->expect_no_deaths)
            world_fail(n->w, "node %u took the living node %d for dead", i, member);
    }
}

static void run_effects(struct gossip_net *n, unsigned i)
{
    for (size_t k = 0; k < n->out.count; k++) {
        const struct gossip_effect *e = &n->out.effect[k];
        struct str s = gossip_effect_bytes(&n->out, e);
        if (n->watch != NULL)
            n->watch(n, i, e);
        switch (e->kind) {
        case GOSSIP_OUT_PACKET:
            send_packet(n, i, &e->addr, s);
            break;
        case GOSSIP_OUT_STREAM_OPEN:
            open_stream(n, i, e, s);
            break;
        case GOSSIP_OUT_STREAM_SEND:
            send_stream(n, i, e, s);
            break;
        case GOSSIP_OUT_STREAM_CLOSE:
            close_stream(n, i, e->stream);
            break;
        case GOSSIP_OUT_ALIVE:
        case GOSSIP_OUT_SUSPECT:
        case GOSSIP_OUT_DEAD:
        case GOSSIP_OUT_LEFT:
        case GOSSIP_OUT_UPDATED:
            on_member_change(n, i, e);
            break;
        case GOSSIP_OUT_ISOLATED:
            n->node[i].isolated_seen++;
            break;
        case GOSSIP_OUT_DUPLICATE:
        case GOSSIP_OUT_REFUSED:
            n->node[i].duplicate_seen++;
            break;
        case GOSSIP_OUT_LEAVE_DONE:
            n->node[i].gone_seen++;
            break;
        case GOSSIP_OUT_COPY_FOUND:
            break;
        case GOSSIP_OUT_PACKET_ONLY:
            n->node[i].packet_only_seen++;
            break;
        case GOSSIP_OUT_FORGOTTEN:
        case GOSSIP_OUT_ROW:
        case GOSSIP_OUT_SHARED:
        case GOSSIP_OUT_JOINED:
        case GOSSIP_OUT_ALONE:
        case GOSSIP_OUT_RECOVERED:
        case GOSSIP_OUT_REFUTED:
        case GOSSIP_OUT_HUNG:
        case GOSSIP_OUT_VERSION_MISMATCH:
        case GOSSIP_OUT_TIME:
        case GOSSIP_OUT_STREAM_ONLY:
            break;
        }
    }
    gossip_out_reset(&n->out);
}

void gossip_net_start(struct gossip_net *n, unsigned i, unsigned seed_from, unsigned seed_count)
{
    struct net_node *node = &n->node[i];
    struct gossip_addr seed[100];
    must(node->g == NULL && seed_count <= countof(seed));
    usec_t wall_ms = wall_of(n, i) / USEC_MSEC;
    node->epoch = node->epoch + 1 > wall_ms ? node->epoch + 1 : wall_ms;
    node->boot_id++;
    struct gossip_conf c = {
        .uuid = node->uuid,
        .epoch = node->epoch,
        .addr = node->addr,
        .meta = STR("facts about this node, as long as they usually are: loops, rpc, api"),
        .version_min = node->version_min ? node->version_min : 1,
        .version_max = node->version_max ? node->version_max : 1,
        .flags = GOSSIP_FLAG_READY,
    };
    node->g = gossip_new(&c, n->w->now, wall_of(n, i), rng_u64(&n->w->rng));
    for (unsigned k = 0; k < seed_count; k++)
        seed[k] = n->node[seed_from + k].addr;
    struct gossip_event ev = {.kind = GOSSIP_EV_SEEDS, .seed = seed, .seed_count = seed_count};
    gossip_net_step(n, i, &ev);
}

void gossip_net_kill(struct gossip_net *n, unsigned i)
{
    n->node[i].g = gossip_free(n->node[i].g);
    world_unschedule(n->w, &n->node[i].timer);
}

void gossip_net_put(struct gossip_net *n, unsigned i, uint8_t space, const char *key,
                    struct str value)
{
    struct gossip_event ev = {
        .kind = GOSSIP_EV_ROW_PUT, .space = space, .key = str_of(key), .bytes = value};
    gossip_net_step(n, i, &ev);
}

void gossip_net_del(struct gossip_net *n, unsigned i, uint8_t space, const char *key)
{
    struct gossip_event ev = {
        .kind = GOSSIP_EV_ROW_DEL, .space = space, .key = str_of(key), .bytes = STR("")};
    gossip_net_step(n, i, &ev);
}

enum gossip_state gossip_net_view(const struct gossip_net *n, unsigned a, unsigned b,
                                  bool *out_known)
{
    const struct gossip_member *m = gossip_member_find(n->node[a].g, &n->node[b].uuid);
    *out_known = m != NULL;
    return m != NULL ? m->state : GOSSIP_ST_DEAD;
}

bool gossip_net_agrees(const struct gossip_net *n)
{
    for (unsigned i = 0; i < n->count; i++) {
        size_t running = 0;
        if (n->node[i].g == NULL)
            continue;
        for (unsigned j = 0; j < n->count; j++)
            running += n->node[j].g != NULL && n->node[j].partition == n->node[i].partition;
        if (gossip_live_count(n->node[i].g) != running)
            return false;
        for (unsigned j = 0; j < n->count; j++) {
            const struct gossip_member *m = gossip_member_find(n->node[i].g, &n->node[j].uuid);
            bool here = n->node[j].g != NULL && n->node[j].partition == n->node[i].partition;
            bool seen = m != NULL && m->state <= GOSSIP_ST_SUSPECT;
            if (here != seen || (here && m->epoch != n->node[j].epoch))
                return false;
        }
    }
    return true;
}

bool gossip_net_same_table(const struct gossip_net *n)
{
    uint64_t hash = 0;
    bool first = true;
    for (unsigned i = 0; i < n->count; i++) {
        if (n->node[i].g == NULL)
            continue;
        uint64_t h = gossip_table_hash(gossip_table_of(n->node[i].g));
        if (!first && h != hash)
            return false;
        hash = h;
        first = false;
    }
    return true;
}
