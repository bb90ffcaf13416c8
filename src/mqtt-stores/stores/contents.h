/* Lists the contents of the stores for operators, and deletes old contents.
 *
 * Threads and lifetime are those of stores.h. Each request visits all ranges that may have data of
 * the tenant.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "stores/stores.h"

#define STORES_SESSION_PAGE_MAX 1000u /* sessions per page */

struct codec_msg;

/* What only a named queue has (stores/queue.h). */
struct stores_named_info {
    struct str name, definition; /* definition: empty for all other sessions */
    uint64_t repeats, dead_letters, kept_count, kept_bytes;
    uint64_t kept_seq, taken_seq, last_seq; /* a rewind returns to [kept_seq, taken_seq) */
};

/* A persistent session, connected or not, the queue of a shared subscription, or a named queue. */
struct stores_session_info {
    struct str client;
    uint64_t incarnation, attach_seq;
    /* since 1970; detached_ms is 0 while a connection owns the session */
    uint64_t created_ms, detached_ms;
    /* messages that are not acknowledged, and those of the QoS 0 queue */
    uint64_t queue_count, qos0_count;
    uint64_t added_count; /* messages that have ever entered these queues */
    uint64_t next_seq;    /* of the queue of QoS 1 and 2 */
    uint64_t bytes;       /* of both queues */
    uint64_t dropped;     /* messages of QoS 1 and 2 that were dropped or purged */
    /* limit: of the messages in each queue at the last attach, or 0; received_count: inbound QoS 2 messages without
     * PUBREL */
    uint32_t expiry_sec, limit, sub_count, received_count;
    bool has_will, is_qos0_oldest_dropped, is_group;
    bool is_bound;      /* to its user */
    struct uuid node;   /* of the owner; zero: none */
    struct str filters; /* read them with stores_session_filter */
    struct str user;
    const struct codec_msg *will; /* only in the answer of stores_session_info_read; NULL: none */
    uint32_t will_delay_sec;
    uint32_t member_count; /* connected members of a shared subscription */
    struct str tenant;     /* only of a group, as is in_flight_count */
    uint64_t in_flight_count;
    struct stores_named_info named;
};

/* The client identifier, or the filter of a shared subscription as in SUBSCRIBE. */
struct str stores_queue_name(const struct stores_session_info *s);

/* The bytes of its messages, and of a long name in their keys. */
uint64_t stores_queue_size(const struct stores_session_info *s);

struct stores_session_filter {
    struct str filter; /* as in the SUBSCRIBE packet */
    uint8_t qos;
    bool is_no_local, is_as_published;
    uint32_t sub_id;
    struct str spelling; /* of struct codec_topic_filter */
};
/* The text with which an import creates the same subscription. */
static inline struct str stores_session_filter_spelled(const struct stores_session_filter *f)
{
    return f->spelling.n > 0 ? f->spelling : f->filter;
}
/* Reads the next entry of s->filters. Begin with rest = s->filters. Returns false at the end. */
must_use bool stores_session_filter(struct str *rest, struct stores_session_filter *out);

/* The outcome is OK with s set, E_NO_SESSION or E_UNAVAILABLE. */
typedef void stores_session_info_cb(void *arg, enum outcome outcome,
                                    const struct stores_session_info *s);
void stores_session_info_read(struct stores_client *c, struct str tenant, struct str client,
                              stores_session_info_cb *cb, void *arg);

/* The same for $share/GROUP/FILTER, $oshare/GROUP/FILTER or $queue/NAME. */
void stores_queue_find(struct stores_client *c, struct str tenant, struct str filter,
                       stores_session_info_cb *cb, void *arg);

/* Appends the key in inbox.store under which the session is stored. */
void stores_session_key(struct buf *out, struct str tenant, struct str client);

/* Reads when the oldest message in the queues of s was published: milliseconds since 1970, or 0
 * when there is none. Copies the names. */
typedef void stores_oldest_cb(void *arg, uint64_t published_ms);
void stores_queue_oldest(struct stores_client *c, struct str tenant,
                         const struct stores_session_info *s, stores_oldest_cb *cb, void *arg);

/* The sessions with this prefix after `after`, in the order of client identifiers, at most
 * count_max. */
struct stores_session_page {
    enum outcome outcome;
    const struct stores_session_info *session;
    size_t count;
    bool is_more;
};
typedef void stores_session_page_cb(void *arg, const struct stores_session_page *s);
struct stores_session_query {
    struct str tenant, prefix, after;
    /* contains: a part of the client identifier or user name. */
    struct str contains, user, filter;
    struct str topic;   /* that a subscription of the session matches */
    uint32_t count_max; /* 1 .. STORES_SESSION_PAGE_MAX */
    bool is_ranked;     /* the longest queues first, also those of shared subscriptions */
    bool is_by_size;    /* ranks by stores_queue_size; a leader of 0.3.0 chooses by length */
    bool omits_filters;
};
void stores_list_sessions(struct stores_client *c, const struct stores_session_query *q,
                          stores_session_page_cb *cb, void *arg);

/* Counts the persistent sessions of a tenant in the whole cluster, connected or not, with those that
 * only keep the will of a connected client. Attaches that were answered before the call count. */
typedef void stores_count_cb(void *arg, enum outcome outcome, uint64_t count);
void stores_count_sessions(struct stores_client *c, struct str tenant, stores_count_cb *cb,
                           void *arg);

/* Sums up the sessions that stores_expire_sessions would delete. */
struct stores_absent {
    uint64_t sessions, messages, bytes;
};
typedef void stores_absent_cb(void *arg, enum outcome outcome, const struct stores_absent *sum);
void stores_count_absent(struct stores_client *c, struct str tenant, uint32_t age_sec,
                         stores_absent_cb *cb, void *arg);

/* The stored totals of a tenant in ranges that this node leads. The sum over all nodes counts
 * everything once. `routes` has those of the whole cluster on one node, and is 0 on the others. */
struct stores_tenant_usage {
    uint64_t routes;
    uint64_t members; /* of shared subscriptions; reported like routes */
    /* persistent sessions, connected or not, and the messages and bytes of their queues */
    uint64_t sessions, session_messages, session_bytes;
    uint64_t attached_sessions, session_subs; /* those with a connection; subscriptions of all */
    uint64_t retained, retained_bytes;
};
/* h has one entry per requested tenant; an empty name stands for the sessions of all tenants.
 * The callback does not depend on other nodes. */
typedef void stores_tenant_usage_cb(void *arg, const struct stores_tenant_usage *h);
void stores_tenant_usage_read(struct stores_client *c, const struct str *tenant, size_t count,
                              stores_tenant_usage_cb *cb, void *arg);

/* Deletes up to count_max sessions of a tenant that had no owner for age_sec. count: the number of
 * deleted ones, also after an error. Unless count_max is UINT64_MAX, it also stops after some seconds.
 * is_more: it has stopped early. */
typedef void stores_expired_cb(void *arg, enum outcome outcome, uint64_t count, bool is_more);
void stores_expire_sessions(struct stores_client *c, struct str tenant, uint32_t age_sec,
                            uint64_t count_max, stores_expired_cb *cb, void *arg);

/* Checks up to count_max retained messages of a tenant, and deletes those older than age_sec, except
 * topics that begin with $. after: where the next call continues; empty: at the start, or the end. */
struct stores_retained_expiry {
    struct str tenant, after;
    uint32_t age_sec;
    uint64_t count_max;
};
typedef void stores_retained_expired_cb(void *arg, enum outcome outcome, uint64_t count,
                                        struct str after);
void stores_expire_retained(struct stores_client *c, const struct stores_retained_expiry *e,
                            stores_retained_expired_cb *cb, void *arg);
