/* Replaces the cluster and its links for the tests of the directory.
 * SPDX-License-Identifier: Apache-2.0 */
#include "unit/clustering/directory/fake_cluster.h"

#include "cluster/traffic.h"
#include "unit/unit.h"

struct cluster_view view;
struct net_loop *loop[LOOPS];
struct directory *dir;
struct directory_loop *d;
struct fake_handler handler[LOOPS];
struct fake_call call[CALLS_MAX];
unsigned call_count;
unsigned avoid_count[NODES];
bool was_refused, is_link_full;

static struct cluster_view *views[LOOPS] = {&view, &view};
static unsigned handler_count;

struct uuid uuid_of(uint8_t node)
{
    return (struct uuid){{node, 1}};
}

/* ---- the cluster ----------------------------------------------------------------------------- */

const struct cluster_member *cluster_member_at(const struct cluster_view *s, size_t i)
{
    return i < NODES ? &s->member[i] : NULL;
}

const struct cluster_member *cluster_member_find(const struct cluster_view *s,
                                                 const struct uuid *uuid)
{
    return &s->member[uuid->b[0]];
}

bool cluster_is_live(const struct cluster_view *s, const struct uuid *uuid, uint64_t epoch)
{
    return s->member[uuid->b[0]].epoch == epoch;
}

const struct cluster_member *
cluster_traffic_pick(const struct cluster_view *s, struct str service, struct str tenant,
                     uint64_t hash, bool (*usable)(void *arg, const struct cluster_member *m),
                     void *arg)
{
    (void)service, (void)tenant;
    for (size_t i = 0; i < NODES; i++)
        if (usable(arg, &s->member[(hash + i) % NODES]))
            return &s->member[(hash + i) % NODES];
    return NULL;
}

struct cluster_link *cluster_view_link(struct cluster_view *s)
{
    (void)s;
    return NULL;
}

int cluster_link_call(struct cluster_link *l, const struct cluster_call *c,
                      cluster_link_reply_cb *cb, void *arg, uint64_t *out_id)
{
    (void)l, (void)out_id;
    if (is_link_full)
        return CLUSTER_LINK_E_OVERLOADED;
    must(call_count < CALLS_MAX && directory_decode(c->payload, &call[call_count].message));
    call[call_count].to = c->peer;
    call[call_count].hedge_after = c->hedge_after;
    call[call_count].timeout = c->timeout;
    call[call_count].fn = cb;
    call[call_count++].arg = arg;
    return 0;
}

int cluster_link_cast(struct cluster_link *l, const struct cluster_call *c)
{
    struct directory_message m;
    (void)l;
    must(directory_decode(c->payload, &m));
    avoid_count[c->peer.b[0]] += m.kind == DIRECTORY_AVOID;
    return 0;
}

void cluster_link_serve(struct cluster_link *l, uint16_t service, cluster_link_handler *fn,
                        void *arg)
{
    (void)l, (void)service;
    if (fn == NULL)
        return;
    handler[handler_count].fn = fn;
    handler[handler_count++].arg = arg;
}

void cluster_request_reply(struct cluster_request *rq, struct str payload)
{
    (void)rq, (void)payload;
    was_refused = false;
}

void cluster_request_refuse(struct cluster_request *rq)
{
    (void)rq;
    was_refused = true;
}

struct cluster_watch *cluster_watch_new(struct cluster_view *s, uint64_t space_mask,
                                        cluster_watch_cb *cb, void *arg)
{
    (void)s, (void)space_mask, (void)cb, (void)arg;
    return NULL;
}

struct cluster_watch *cluster_watch_free(struct cluster_watch *w)
{
    (void)w;
    return NULL;
}

/* ---- the directory --------------------------------------------------------------------------- */

void setup(void)
{
    for (uint8_t i = 0; i < NODES; i++)
        view.member[i] = (struct cluster_member){
            .uuid = uuid_of(i), .epoch = 1, .loops = LOOPS, .state = CLUSTER_ST_ALIVE};
    for (unsigned i = 0; i < LOOPS; i++) {
        struct net_loop_conf lc = {.index = i, .seed = 1};
        ck_assert_int_eq(net_loop_new(&lc, &loop[i]), 0);
    }
    handler_count = 0;
    is_link_full = false;
    memset(avoid_count, 0, sizeof avoid_count);
    dir = directory_new(&(struct directory_conf){.node = uuid_of(0),
                                                 .epoch = 1,
                                                 .loop = loop,
                                                 .loop_count = LOOPS,
                                                 .cluster_view = views,
                                                 .connect_usec = USEC_SEC});
    d = directory_loop_get(dir, 0);
}

/* Messages are sent at the end of a turn and arrive in the next one. */
void turn(void)
{
    for (unsigned i = 0; i < 2 * LOOPS; i++)
        net_loop_turn(loop[i % LOOPS], 0);
}

void teardown(void)
{
    turn();
    directory_stop(dir);
    while (call_count > 0) { /* a link ends every call */
        call_count--;
        call[call_count].fn(call[call_count].arg, CLUSTER_LINK_E_TIMEOUT, STR(""));
    }
    dir = directory_free(dir);
    for (unsigned i = 0; i < LOOPS; i++)
        loop[i] = net_loop_free(loop[i]);
}

struct directory_owner owner_at(uint8_t node)
{
    return (struct directory_owner){.node = uuid_of(node), .epoch = 1, .conn_id = 1};
}

const struct directory_message *find_sent(uint8_t node, enum directory_kind kind)
{
    struct uuid to = uuid_of(node);
    for (unsigned i = call_count; i-- > 0;)
        if (call[i].message.kind == kind && uuid_eq(&call[i].to, &to))
            return &call[i].message;
    return NULL;
}

void receive(uint8_t node, const struct directory_message *m)
{
    struct buf b = {0};
    struct cluster_from from = {.peer = uuid_of(node), .epoch = 1};
    directory_encode(&b, m);
    handler[0].fn(handler[0].arg, NULL, &from, buf_str(&b));
    buf_deinit(&b);
}

void receive_claim(uint8_t node, uint64_t value, uint64_t token)
{
    receive(node, &(struct directory_message){.kind = DIRECTORY_CLAIM,
                                              .tenant = STR("t"),
                                              .client = STR("c"),
                                              .owner = owner_at(node),
                                              .value = value,
                                              .token = token});
}

/* Node 2 reports that it avoids this node. */
void receive_avoid(uint8_t node)
{
    receive(2, &(struct directory_message){.kind = DIRECTORY_AVOID,
                                           .tenant = STR(""),
                                           .client = STR(""),
                                           .owner = owner_at(node)});
}
