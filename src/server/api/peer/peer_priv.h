/* Requests between nodes, about connections that only their own node knows.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The requests are records (codec/record.h) for the service API of the link.  A node rejects
 * unknown requests, which counts as no answer. */
#pragma once

#include "api/core/core_priv.h"

enum api_peer_op {
    API_PEER_LIST = 1,    /* a page of sessions, or of their subscriptions */
    API_PEER_KILL,        /* disconnects clients */
    API_PEER_SUB,         /* subscribes or unsubscribes a connected client */
    API_PEER_FACTS,       /* facts about the node itself */
    API_PEER_TRACE,       /* starts or polls the trace conn_id; is_unsubscribe ends it */
    API_PEER_RESTORE,     /* can this node take part in a restore? */
    API_PEER_TOP,         /* rates and slow subscribers; uses count_max */
    API_PEER_MESSAGES,    /* as TRACE, for messages with their payloads */
    API_PEER_FAILURES,    /* the latest failures of clients; uses tenant and client */
    API_PEER_TENANTS,     /* the totals of each tenant on the node; uses tenant */
    API_PEER_HISTORY,     /* rates of the last hour; uses count_max */
    API_PEER_DROPS,       /* dropped messages; uses tenant, client and count_max */
    API_PEER_DROP_ALARMS, /* those of them that raise an alarm */
    API_PEER_ACKNOWLEDGE, /* the same, and ends the alarms */
    API_PEER_RESTORED, /* a restore has replaced the stored sessions: disconnects their clients */
    API_PEER_TENANT_WAIT, /* answers when the record of the tenant no longer has `version` */
    API_PEER_MOVE,        /* broker_move; reference has the targets */
    API_PEER_CONNECTORS,  /* the reports of bilrost-connect; `version` begins a test of `topic` */
    API_PEER_DAMAGE,      /* scrub and salvage; `version` has the actions of health/damage.c */
    API_PEER_HOST_FILES,  /* `text` has them; `code` is an errno */
    API_PEER_OP_END,
};

struct api_peer_request {
    enum api_peer_op op;
    /* the headers of the HTTP request; reference is the Server Reference for DISCONNECT */
    struct str tenant, user, client, prefix, after, filter, reference, topic, address, contains;
    bool has_user, has_client; /* otherwise all users and clients */
    bool wants_subs, is_unsubscribe;
    bool is_ranked; /* LIST: as in broker_clients_query */
    /* LIST with wants_subs: the position at which a page of subscriptions begins (clients/subs.c).  Nodes
     * of 0.3.0 ignore it, and send 0: they cannot continue within a client. */
    uint64_t subs_from;
    uint64_t count_max;
    uint64_t conn_id, loop;  /* SUB: the connection and its event loop */
    uint64_t qos;            /* SUB */
    uint64_t reason;         /* KILL: the Reason Code for DISCONNECT */
    uint64_t version;        /* TENANT_WAIT; 0: no record */
    uint64_t connected_ms;   /* MOVE */
    bool includes_kept;      /* MOVE */
    bool needs_known_tenant; /* TRACE, FAILURES: for the operator of one tenant */
};

struct api_peer_answer {
    uint64_t count;     /* KILL: disconnected clients; TRACE: missed lines */
    uint64_t code;      /* SUB: a code as in broker_client_subscribed */
    bool is_new;        /* SUB */
    bool is_more;       /* LIST */
    uint64_t subs_next; /* LIST: the last item continues at this position; 0: it is complete */
    bool is_ranked;     /* LIST: the node has obeyed is_ranked; 0.3.0 reads this */
    struct str text;    /* FACTS, TOP, TENANTS, HISTORY: a JSON object; others: one per line */
    struct str items;   /* LIST: api_peer_item_next */
};

void api_peer_request_encode(struct buf *b, const struct api_peer_request *request);
must_use bool api_peer_request_decode(struct str bytes, struct api_peer_request *out);
void api_peer_answer_encode(struct buf *b, const struct api_peer_answer *answer);
must_use bool api_peer_answer_decode(struct str bytes, struct api_peer_answer *out);

/* Items of an answer: a client identifier, and JSON about the client.  For subscriptions, the JSON
 * is a list of objects with commas between them, possibly empty. */
struct api_peer_item {
    struct str client, json;
};
void api_peer_item_put(struct buf *b, struct str client, struct str json);
/* Reads the next item.  Returns false at the end or when the data are truncated. */
must_use bool api_peer_item_next(struct str *rest, struct api_peer_item *out);

/* Sends a request to one node, possibly this one.  cb is called exactly once, possibly at once.
 * answer is NULL when the node did not answer. */
typedef void api_peer_cb(void *arg, const struct uuid *node, const struct api_peer_answer *answer);
void api_peer_call(struct api *api, const struct uuid *node, const struct api_peer_request *request,
                   api_peer_cb *cb, void *arg);

/* Sends a request to all live nodes.  Calls `each` for every node, then `end`. */
void api_peer_call_all(struct api *api, const struct api_peer_request *request, api_peer_cb *each,
                       void (*end)(void *arg), void *arg);
/* The same for an answer with api_put_incomplete.  Nodes that are down count as silent if the answer is about
 * the past, or if this node is cut off and they may still have clients. */
void api_peer_list_all(struct api *api, const struct api_peer_request *request, api_peer_cb *each,
                       void (*end)(void *arg), void *arg);

/* Start and stop answering peer requests. */
void api_peer_open(struct api *api, api_peer_serve_fn *serve);
void api_peer_close(struct api *api);

/* Sends the answer and frees the job.  A NULL answer refuses the request. */
void api_peer_job_end(struct api_peer_job *job, const struct api_peer_answer *answer);
/* The same with JSON as the text of the answer.  Empties json. */
void api_peer_job_end_json(struct api_peer_job *job, struct buf *json);

/* The later parts answer the requests. */
api_peer_serve_fn api_serve_list, api_serve_kill, api_serve_sub, api_serve_facts, api_serve_trace,
    api_serve_restore, api_serve_top, api_serve_failures, api_serve_tenants, api_serve_history,
    api_serve_drops, api_serve_tenant_wait, api_serve_move, api_serve_connectors, api_serve_damage,
    api_serve_host_files;
