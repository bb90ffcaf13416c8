/* What follows from a history about connections, sessions, subscriptions and messages.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A client sees neither when a packet takes effect, nor whether one without an answer does. So most
 * facts have two spans: one in which they are certain, and a wider one in which they are possible. The
 * model demands what is certain, and allows what is possible. */
#pragma once

#include "base/arena.h"
#include "sim/model/check.h"

/* While nothing fails, a packet takes effect within this time. */
#define MODEL_PROMPT_USEC (1500 * USEC_MSEC)

/* After a fault, the nodes may be busy with it for this long. LIMITS, "How long a publish waits", has
 * 30 seconds as the longest wait, and TCP needs some more to notice that a link is back. */
#define MODEL_RECOVERY_USEC (40 * USEC_SEC)

/* A growing array of pointers. */
#define ARRAY(type)                                                                                \
    struct {                                                                                       \
        type **at;                                                                                 \
        size_t count, cap;                                                                         \
    }
#define array_add(m, array, item)                                                                  \
    ((array).at = model_grow((m), (array).at, &(array).cap, (array).count),                        \
     (array).at[(array).count++] = (item))
#define array_each(x, array)                                                                       \
    for (__typeof__(*(array).at) *x##_at = (array).at, x;                                          \
         x##_at && x##_at < (array).at + (array).count && (x = *x##_at, true); x##_at++)

struct span {
    usec_t from, until;
};

struct fault {
    const struct history_line *line;
    usec_t ended_at;
};

enum ending { ENDING_NONE, ENDING_CLOSED, ENDING_VANISHED, ENDING_BROKEN, ENDING_UNANSWERED };

struct connection {
    const struct history_line *connect;
    struct client *client;
    struct connection *previous, *next; /* of its client */
    struct session *session;            /* NULL: no CONNACK has accepted it */
    usec_t accepted_at, ended_at;       /* as the client has seen them, or USEC_NEVER */
    usec_t
        rival_until; /* it has no order with the connections of its client that begin until then */
    usec_t stored_until; /* its messages of QoS 0 so far, if each waits for the one before */
    enum ending ending;
    uint32_t code; /* of a refusal, or of the DISCONNECT of its node */
    const struct history_line *disconnect, *alive;
    struct message *will;
    bool is_present, has_stalled;
    uint32_t last_packet_count; /* without an answer, and of QoS 0 from its last moment */
    ARRAY(struct request) requests;
    ARRAY(struct delivery) deliveries;
};

struct session {
    struct client *client;
    struct span certain, possible;
    struct connection *first, *last;
};

struct client {
    const char *name;
    struct connection *first, *last;
    ARRAY(struct session) sessions;
    ARRAY(struct subscription) subscriptions;
    ARRAY(const struct history_line) drops;
    ARRAY(const struct history_line) interventions; /* of the operator */
};

/* A PUBLISH, SUBSCRIBE or UNSUBSCRIBE that demands an answer. */
struct request {
    const struct history_line *line;
    const struct connection *connection;
    usec_t answered_at;
    usec_t
        cleared_at; /* the last answer to a request of any client up to this one, while nothing failed */
    usec_t all_answered_at; /* this one, and those before it in its connection */
    uint32_t code;
};

struct subscription {
    const struct history_line *line;
    struct connection *connection;
    const struct request *request;
    const char *filter;
    struct group *group; /* NULL: it is not shared */
    struct span certain, possible;
    usec_t changed_at;      /* by a later packet, at the earliest */
    usec_t unsubscribed_at; /* at the latest; a SUBSCRIBE that replaces it does not count */
    const struct history_line *unsubscribe; /* the first one that was granted, or NULL */
};

struct group {
    const char *name;   /* the whole topic filter */
    const char *filter; /* of its messages */
    bool is_ordered;
    usec_t declared_at;   /* of a named queue; USEC_NEVER: it is none */
    uint32_t attempt_max; /* 0: no limit */
    ARRAY(struct subscription) members;
};

struct topic {
    const char *name;
    ARRAY(struct message) messages;
};

struct message {
    const struct history_line *line; /* its first PUBLISH, or the will */
    struct topic *topic;
    struct connection *connection, *last_connection; /* of the first and the last PUBLISH */
    uint32_t send_count;
    usec_t answered_at; /* USEC_NEVER: it has no PUBACK or PUBREC */
    bool is_refused;

    struct span effect; /* if it takes effect, then within this span */
    bool is_certain;    /* it does */
    bool is_impossible; /* it must not */
    ARRAY(struct delivery) deliveries;
};

struct delivery {
    const struct history_line *line;
    struct connection *connection;
    struct message *message; /* NULL: its payload is empty */
    struct group *group;     /* through which it came, or NULL */
    usec_t acknowledged_at;
    bool is_returned; /* by that acknowledgement */
    usec_t idle_usec; /* for which its connection had had nothing to read or acknowledge */
    bool may_be_copy; /* of the stored retained message */
    usec_t asked_at;  /* it is such a copy, for a SUBSCRIBE of this time or later; or USEC_NEVER */
};

struct model {
    struct history *history;
    struct check_result *result;
    struct arena arena;
    uint32_t node_count, queue_limit, durability;
    usec_t recovery_usec, ended_at;
    ARRAY(struct client) clients;
    ARRAY(struct connection) connections;
    ARRAY(struct request) requests;
    ARRAY(struct message) messages;
    ARRAY(struct topic) topics;
    ARRAY(struct group) groups;
    ARRAY(struct fault) faults;
    ARRAY(const struct history_line) quiets;
    ARRAY(const struct history_line) inspections;   /* of the operator */
    ARRAY(const struct history_line) interventions; /* that concern no single client */
    struct map index;                               /* of read.c */

    /* What the next findings are about. Each may be NULL. */
    struct focus {
        const struct client *client;
        const struct topic *topic;
        const struct message *message;
    } focus;
};

static inline bool span_has(struct span s, usec_t at)
{
    return s.from <= at && at <= s.until;
}

static inline bool span_covers(struct span outer, struct span inner)
{
    return outer.from <= inner.from && inner.until <= outer.until;
}

static inline bool spans_meet(struct span a, struct span b)
{
    return a.from <= b.until && b.from <= a.until;
}

static inline bool is_will(const struct message *msg)
{
    return msg->line->kind == HISTORY_WILL;
}

/* ---- check.c ---- */

void *model_new(struct model *m, size_t size);
void *model_grow(struct model *m, void *items, size_t *cap, size_t count);

/* `kind` is a rule, and may be followed by ": " and circumstances. */
void model_report(struct model *m, usec_t at, const char *kind, const char *format, ...)
    print_like(4, 5);

bool filter_matches(const char *filter, const char *topic);

/* ---- read.c ---- */

void model_read(struct model *m);
struct connection *model_connection(const struct model *m, uint32_t number);

/* ---- faults.c ---- */

/* With the recovery from it. */
struct span fault_span(const struct model *m, const struct fault *f);

static inline bool fault_is(const struct fault *f, const char *name)
{
    return str_eq(str_of(f->line->name), str_of(name));
}

/* The fault that meets the span, or NULL if none or several do. */
const struct fault *only_fault(const struct model *m, struct span s);

/* The fault of other nodes that lasts through the span, if the cluster has had the time to cope with it.
 * Otherwise NULL. */
const struct fault *cured_fault(const struct model *m, uint32_t node, struct span s);

/* Tells whether no fault and no recovery from one meets the span. */
bool is_healthy(const struct model *m, struct span s);

/* Tells whether a client of this node may notice faults in the span: one is at the node, or together they
 * leave no healthy majority. */
bool is_concerned(const struct model *m, uint32_t node, struct span s);

bool may_still_be_sick(const struct model *m, uint32_t node, usec_t at);

/* The pause of the node at that time, if nothing but such pauses happens until the next quiet moment.
 * Otherwise NULL. */
const struct fault *only_hang(const struct model *m, uint32_t node, usec_t at);

/* Until when faults may hold up a CONNECT that was sent to the node at that time, without the node knowing for how
 * long. 0: they cannot. */
usec_t delayed_until(const struct model *m, uint32_t node, usec_t sent_at);

/* Tells whether the network of any node loses packets in the span. */
bool has_faulty_network(const struct model *m, struct span s);

bool has_fault_named(const struct model *m, const char *name, struct span s);
bool may_have_full_queues(const struct model *m, struct span s);

/* The first quiet moment from then on, or USEC_NEVER. */
usec_t next_quiet(const struct model *m, usec_t at);

/* GUARANTEES, "Overload": clients wait while they offer more than the stores finish. Returns when the nodes were
 * through with the requests that all clients had sent by then. */
usec_t cleared_at(const struct model *m, usec_t sent_at);

/* By when a packet of that time has taken effect, if it does. */
usec_t settled_at(const struct model *m, usec_t sent_at);

/* When the operator has made the first request of this kind about the client that may take effect in the
 * span, or USEC_NEVER. */
usec_t intervened_at(const struct model *m, const struct client *client, enum history_kind kind,
                     struct span s);

/* Tells the same of a request that concerns no single client. */
bool has_intervened(const struct model *m, enum history_kind kind, struct span s);

/* The same for all requests that end a connection. */
usec_t ejected_at(const struct model *m, const struct client *client, struct span s);

static inline bool may_be_purged(const struct model *m, const struct client *client, struct span s)
{
    return intervened_at(m, client, HISTORY_PURGE, s) != USEC_NEVER;
}

/* ---- sessions.c ---- */

static inline bool is_persistent(const struct connection *c)
{
    return c->connect->expiry > 0;
}

static inline bool has_open_requests(const struct connection *c)
{
    return c->requests.count > 0 &&
           c->requests.at[c->requests.count - 1]->all_answered_at == USEC_NEVER;
}

static inline struct span life_of(const struct connection *c)
{
    return (struct span){c->connect->at, c->ended_at};
}

static inline bool has_rival_before(const struct connection *c)
{
    for (const struct connection *early = c->previous; early; early = early->previous)
        if (early->rival_until >= c->connect->at)
            return true;
    return false;
}

/* LOGINS, "Failed logins and reconnect loops": a client whose connections end "more than 20 times, and more
 * often than every 3 s, waits up to 5 s at each CONNECT." */
#define MODEL_THROTTLE_USEC_MAX (5 * USEC_SEC)
bool may_be_throttled(const struct connection *c);

/* A node may need this long for the packets that a connection has left without an answer. */
#define MODEL_LAST_PACKETS_USEC (5 * USEC_SEC)

/* How many of these requests, which are in the order of time, were sent by then. */
size_t count_requests_until(struct request *const *requests, size_t count, usec_t at);

/* GUARANTEES, "Overload": a packet waits for those before it in its connection. Returns when it is the turn
 * of one that was sent at this time, or when the connection has ended without the answers. */
usec_t turn_at(const struct connection *c, usec_t sent_at);

/* When the broker takes the connection for ended. */
struct span end_at_broker(const struct model *m, const struct connection *c);

/* The connection of this client that is accepted and open then, or NULL. */
struct connection *connection_at(const struct client *client, usec_t at);

void sessions_derive(struct model *m);

/* ---- messages.c ---- */

void messages_derive(struct model *m);

/* Tells whether the message may have expired by then. */
bool may_have_expired(const struct message *msg, usec_t at);

/* Tells whether it may exceed the Maximum Packet Size of a connection of this client. */
bool may_be_too_large(const struct message *msg, const struct client *client);

/* Tells whether its publisher has moved on while a failed node may still have had the message. */
bool may_be_late(const struct model *m, const struct message *msg);

/* Tells whether that node must have learnt of the move before it has read the message. */
bool is_left_behind(const struct model *m, const struct message *msg);

/* Tells whether a restore may have interrupted the exchange of QoS 2 of this delivery before then. */
bool may_be_interrupted(const struct model *m, const struct delivery *d, usec_t until);

/* Tells whether the node has certainly got the acknowledgement, and has had the time to store it. */
bool is_settled(const struct model *m, const struct delivery *d);

/* Tells whether a full queue may have refused it with a PUBREC that its publisher has not read. */
bool may_be_refused_unseen(const struct model *m, const struct message *msg);

/* Tells whether another client may have written a retained message to its topic in the span. */
bool has_rival(const struct message *msg, struct span s);

/* ---- the checks ---- */

void check_connections(struct model *m);
void check_unwanted(struct model *m);
void check_missing(struct model *m);
void check_order(struct model *m);
void check_groups(struct model *m);
void check_retained(struct model *m);
void check_service(struct model *m);
