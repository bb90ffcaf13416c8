/* The match index: finds the filters that match a topic, and the receivers of each filter.
 *
 * One thread writes (dist_index_add, _del, _node_*, _sweep*, _free). Any thread may read without a
 * lock, inside an RCU read section of the host: dist_index_match, _find, the dist_filter_* and
 * dist_group_* getters, and the host slot. Results of a reader are valid until its read section
 * ends. The writer publishes with release stores. It passes removed parts to conf.reclaim, which
 * must free them after a grace period.
 *
 * A filter entry (struct dist_filter) keeps its address while it is linked. It has three kinds of
 * routes: nodes (one route for all clean sessions of a node), single persistent sessions
 * ("inboxes"), and shared groups. Tenants do not see the filters of each other.
 *
 * Routes belong to the range that has added them, or to the host (DIST_OWNER_HOST). The host adds
 * routes of this process whose range is not on this node. Additions and removals by a range ignore
 * the routes of other owners, so that the replicated table is the same on every replica.
 *
 * Costs: about 110 bytes for a filter with one node route (a trie node, an entry and a hash slot),
 * and about 64 bytes plus the client identifier for a persistent receiver. Adding, removing and
 * finding a route takes O(levels). A match visits only trie nodes that match a prefix of the topic.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdatomic.h>

#include "base/str.h"
#include "base/uuid.h"

/* levels in a filter or topic; a longer filter is refused, and a longer topic matches nothing */
#define DIST_LEVEL_MAX 256
#define DIST_TEXT_MAX 65535        /* bytes of a filter */
#define DIST_SUB_ID_MAX 268435455u /* MQTT5 3.8.2.1.2 */

enum dist_outcome {
    DIST_E_OLD = 1, /* the route exists with the same or a newer incarnation: nothing changed */
    DIST_E_NONE,    /* removal: there is no such route */
    DIST_E_FULL,    /* the shared group has member_max members */
    DIST_E_INVALID, /* not a valid filter, or a field exceeds its limits */
    DIST_E_GONE,    /* host slot: the entry is being removed; find it again */
    DIST_E_CHANGED, /* host slot: it did not have the expected value */
};

enum dist_share {
    DIST_SHARE_NONE = 0,
    DIST_SHARE_UNORDERED, /* $share: any member, chosen for each message */
    DIST_SHARE_ORDERED,   /* $oshare: a publisher keeps its member */
};

enum dist_kind {
    /* all clean sessions of (node, epoch) with this filter; share must be NONE */
    DIST_KIND_NODE = 1,
    DIST_KIND_INBOX, /* the persistent session (client, session), alone or as a member of a group */
    DIST_KIND_MEMBER, /* the clean session `client` on (node, epoch), only as a member of a group */
};

enum dist_option {                      /* bits of dist_route.options */
                   DIST_OPTION_QOS = 3, /* granted QoS: 0, 1, 2 */
                   DIST_OPTION_NO_LOCAL = 4,
                   DIST_OPTION_AS_PUBLISHED = 8, /* Retain As Published */
};

/* One route, as it is added, removed and stored. All texts are views; the index copies them. The
 * identity of a route is tenant, filter, share, group, kind, and node + epoch (NODE, MEMBER) or
 * client (INBOX, MEMBER). A newer incarnation replaces session, incarnation, options and sub_id. */
struct dist_route {
    struct str tenant;
    struct str filter; /* without $share/<group>/ */
    enum dist_share share;
    struct str group; /* share name; empty when share is NONE */
    enum dist_kind kind;
    struct uuid node; /* NODE, MEMBER */
    uint64_t epoch;   /* of the process on that node */
    /* INBOX: client identifier; MEMBER: name of the session on its node; at most 65535 bytes */
    struct str client;
    uint64_t session; /* INBOX: incarnation of the session */
    /* orders additions and removals; a hybrid logical clock, the larger value wins */
    uint64_t incarnation;
    uint8_t options; /* INBOX, MEMBER */
    uint32_t sub_id; /* INBOX, MEMBER: Subscription Identifier; 0: none */
};
#define DIST_ROUTE_TEXTS(r) &(r).tenant, &(r).filter, &(r).group, &(r).client /* for STR_PACK */

/* A process of a cluster node. There is one structure per (uuid, epoch) for the life of the
 * index. */
struct dist_node {
    struct uuid uuid;
    uint64_t epoch;
    _Atomic bool is_dead;  /* its routes are not matched (dist_index_node_set_dead) */
    _Atomic bool is_local; /* this process */
    uint64_t route_count;  /* used by the writer only */
};

/* One receiver in a list, or a member of a group. For readers, only `next` changes. */
struct dist_receiver {
    struct dist_receiver *_Atomic next;
    union {                         /* used by the writer only */
        struct dist_receiver *prev; /* in a list */
        uint32_t place;             /* in a group */
    };
    struct dist_node *node; /* NODE, MEMBER; else NULL */
    uint64_t session;
    uint64_t incarnation;
    uint32_t sub_id;
    uint32_t hash;  /* low bits of that of its identity, in a table */
    uint32_t owner; /* used by the writer only */
    uint16_t client_len;
    uint8_t kind; /* enum dist_kind */
    uint8_t options;
    char client[];
};

/* The members of a group in the order of their arrival. One that leaves makes its place vacant. */
struct dist_members {
    _Atomic uint32_t place_count; /* never 0 */
    uint32_t cap;
    struct dist_receiver *_Atomic place[]; /* NULL: vacant */
};

struct dist_group {
    struct dist_group *_Atomic next;
    struct dist_members *_Atomic members;
    _Atomic uint32_t member_count; /* never 0 */
    _Atomic uint32_t persistent_count;
    _Atomic uint32_t acknowledging_count; /* members with QoS 1 or 2 */
    uint16_t name_len;
    uint8_t share; /* enum dist_share */
    char name[];
};

struct dist_filter;
struct dist_index;

struct dist_index_conf {
    uint64_t seed; /* for hashes; from a random source */
    /* The writer calls it for everything it has removed. It must call fn(ptr) when no reader can
     * use ptr any more. */
    void (*reclaim)(void *arg, void *ptr, void (*fn)(void *ptr));
    /* The writer calls it when a route of this process (dist_index_set_local_node) was removed. The
     * callback knows whether the route is still needed. It is not called when a range leaves this
     * node, as its routes still exist on other nodes. May be NULL. Must not change
     * the index. */
    void (*lost)(void *arg, const struct dist_route *r);
    void *arg;
};

struct dist_index *dist_index_new(const struct dist_index_conf *conf) must_use;

/* Frees everything at once. There must be no readers. */
void dist_index_free(struct dist_index *index);

/* ---- functions for the writer ---- */

#define DIST_OWNER_HOST 1 /* for the other owners see owner.h */

/* Adds or replaces a route. member_max: limit for the members of a shared group, which only
 * commands of formats 1 to 3 have; 0: none. Returns
 * 0, DIST_E_OLD, _FULL or _INVALID. A route of another owner is replaced whatever its incarnation,
 * except that the host does not replace a route whose range is on this node. */
must_use int dist_index_add(struct dist_index *index, uint32_t owner, const struct dist_route *r,
                            uint32_t member_max);

/* Removes a route unless a newer incarnation exists. Returns 0, DIST_E_OLD, _NONE or _INVALID.
 * An owner removes its own routes, and the host also those whose range has left this node. */
must_use int dist_index_del(struct dist_index *index, uint32_t owner, const struct dist_route *r);

/* Sets the process to which this index belongs. */
void dist_index_set_local_node(struct dist_index *index, const struct uuid *node, uint64_t epoch);

/* The cluster has decided that (node, epoch) is dead or alive. Its routes are matched only while it
 * is alive. They stay in the index until a command removes them. */
void dist_index_node_set_dead(struct dist_index *index, const struct uuid *node, uint64_t epoch,
                              bool is_dead);

/* Iterates over the known processes. Begin with *at = 0. Returns NULL at the end. */
const struct dist_node *dist_index_node_next(const struct dist_index *index, size_t *at);

/* Calls fn for each route of one owner, in no particular order, and visits at most `max` filters.
 * *at begins as 0 and is 0 again at the end. Routes may be added or removed between calls, but not
 * by fn. Such routes may be missed, and any route may be seen twice. */
void dist_index_walk(const struct dist_index *index, uint32_t owner, uint64_t *at, size_t max,
                     void (*fn)(void *arg, const struct dist_route *r), void *arg);

struct dist_index_stat {
    uint64_t tenants, filters, trie_nodes, node_routes, inbox_routes, groups, members;
    uint64_t host_routes; /* of any kind */
};
void dist_index_stat(const struct dist_index *index, struct dist_index_stat *out);

/* Counts of one tenant. Call it on the thread of the writer. */
struct dist_tenant_stat {
    uint64_t filters, routes, groups, members;
};
void dist_index_tenant_stat(const struct dist_index *index, struct str tenant,
                            struct dist_tenant_stat *out);
/* The number of routes of a tenant, including members of groups. Any thread may call it inside a
 * read section. */
uint64_t dist_index_tenant_size(const struct dist_index *index, struct str tenant);

/* Limits on the number of routes bound the memory of ordinary ones. This estimates what a route takes
 * beyond that, by its long names or many levels. Only the texts of r count. */
#define DIST_ROUTE_ORDINARY_BYTES 1536u
uint64_t dist_route_extra_bytes(const struct dist_route *r);
/* Each ordered group adds this once, for the 256 lanes of its queue. */
#define DIST_ORDERED_GROUP_BYTES (28u << 10)
/* The sums for all routes, and for those of a tenant. Any thread, inside a read section. */
uint64_t dist_index_extra_bytes(const struct dist_index *index);
uint64_t dist_index_tenant_extra_bytes(const struct dist_index *index, struct str tenant);

/* ---- functions for readers ---- */

/* The filters that match a topic. Reuse the structure, as its array only grows. */
struct dist_match {
    struct dist_filter **filter;
    size_t count, cap;
    uint64_t version; /* of the index before the match */
};

/* Finds all matching filters of this tenant, each once, in no particular order. A wildcard in the
 * first level does not match topics that begin with $ [MQTT-4.7.2-1]. A filter that is being added
 * or removed may be included. */
void dist_index_match(const struct dist_index *index, struct str tenant, struct str topic,
                      struct dist_match *out);
void dist_match_deinit(struct dist_match *m);

/* Counts changes. The result of a match is valid while this version is that of the match. Compare
 * the versions and use the entries inside one read section. */
uint64_t dist_index_version(const struct dist_index *index);

/* The entry of this filter, or NULL. */
struct dist_filter *dist_index_find(const struct dist_index *index, struct str tenant,
                                    struct str filter);

/* The first node route, which is the only route of most filters. NULL if there is none or the node
 * is dead. */
const struct dist_node *dist_filter_live_node(const struct dist_filter *f);

/* The first node route, even if the node is dead. */
const struct dist_node *dist_filter_first_node(const struct dist_filter *f);

/* The other routes: further nodes and persistent receivers, in no particular order. Check each with
 * dist_receiver_is_live. */
const struct dist_receiver *dist_filter_receivers(const struct dist_filter *f);

uint32_t dist_filter_receiver_count(const struct dist_filter *f);
uint32_t dist_filter_group_count(const struct dist_filter *f);

/* The one of them with the identity of this route, or NULL. The time does not depend on their number. */
const struct dist_receiver *dist_filter_receiver_find(const struct dist_index *index,
                                                      const struct dist_filter *f,
                                                      const struct dist_route *r);

/* The member of a shared group with the identity of this route, or NULL. */
const struct dist_receiver *dist_filter_member_find(const struct dist_index *index,
                                                    const struct dist_filter *f,
                                                    const struct dist_route *r);

const struct dist_group *dist_filter_groups(const struct dist_filter *f);

/* The group with this name, or NULL. f may be NULL. Only the writer may change the group. */
struct dist_group *dist_group_find(const struct dist_index *index, const struct dist_filter *f,
                                   enum dist_share share, struct str name);

static inline const struct dist_receiver *dist_receiver_next(const struct dist_receiver *r)
{
    return atomic_load_explicit(&r->next, memory_order_acquire);
}

static inline const struct dist_group *dist_group_next(const struct dist_group *g)
{
    return atomic_load_explicit(&g->next, memory_order_acquire);
}

static inline uint32_t dist_group_size(const struct dist_group *g)
{
    return atomic_load_explicit(&g->member_count, memory_order_relaxed);
}

static inline bool dist_group_has_persistent(const struct dist_group *g)
{
    return atomic_load_explicit(&g->persistent_count, memory_order_relaxed) > 0;
}

static inline bool dist_group_has_acknowledging(const struct dist_group *g)
{
    return atomic_load_explicit(&g->acknowledging_count, memory_order_relaxed) > 0;
}

static inline uint32_t dist_members_place_count(const struct dist_members *m)
{
    return atomic_load_explicit(&m->place_count, memory_order_acquire);
}

static inline struct dist_receiver *dist_members_at(const struct dist_members *m, uint32_t place)
{
    return atomic_load_explicit(&m->place[place], memory_order_acquire);
}

/* Visits each member once. Members that join or leave meanwhile may be left out. */
struct dist_member_cursor {
    const struct dist_members *members;
    uint32_t at;         /* the next place */
    uint32_t left_count; /* of places */
    uint32_t place_count;
};

/* Begins at the place with this number, modulo their count, and continues at the first after the last. */
static inline struct dist_member_cursor dist_group_members_from(const struct dist_group *g,
                                                                uint32_t place)
{
    const struct dist_members *m = atomic_load_explicit(&g->members, memory_order_acquire);
    uint32_t count = dist_members_place_count(m);
    return (struct dist_member_cursor){m, place % count, count, count};
}

static inline struct dist_member_cursor dist_group_members(const struct dist_group *g)
{
    return dist_group_members_from(g, 0);
}

/* Returns NULL at the end. Only the writer may change the member. */
static inline struct dist_receiver *dist_member_next(struct dist_member_cursor *c)
{
    struct dist_receiver *r = NULL;
    for (; r == NULL && c->left_count > 0; c->left_count--) {
        r = dist_members_at(c->members, c->at);
        c->at = c->at + 1 < c->place_count ? c->at + 1 : 0;
    }
    return r;
}

/* Tells whether the receiver is persistent or its node is not known to be dead. */
static inline bool dist_receiver_is_live(const struct dist_receiver *r)
{
    return r->node == NULL || !atomic_load_explicit(&r->node->is_dead, memory_order_relaxed);
}

/* Copies the fields of a receiver to a route. Tenant, filter and group of *r do not change. The
 * client is a view of c. */
static inline void dist_receiver_to_route(const struct dist_receiver *c, struct dist_route *r)
{
    r->kind = (enum dist_kind)c->kind;
    r->node = c->node != NULL ? c->node->uuid : (struct uuid){{0}};
    r->epoch = c->node != NULL ? c->node->epoch : 0;
    r->client = str_view(c->client, c->client_len);
    r->session = c->session;
    r->incarnation = c->incarnation;
    r->options = c->options;
    r->sub_id = c->sub_id;
}

/* Writes the text of the filter without its share prefix to dst, which must have DIST_TEXT_MAX
 * bytes. Returns the length. */
size_t dist_filter_text(const struct dist_filter *f, char *dst);
struct str dist_filter_tenant(const struct dist_filter *f);

/* The host slot is a pointer of the host in each entry. While it is not NULL, the entry stays
 * linked, even without routes. dist_filter_host_set returns 0, DIST_E_CHANGED (the value is not
 * `from`) or DIST_E_GONE (the entry is being removed). Set the slot to NULL before the last route is removed. */
void *dist_filter_host(const struct dist_filter *f);
must_use int dist_filter_host_set(struct dist_filter *f, void *from, void *to);
