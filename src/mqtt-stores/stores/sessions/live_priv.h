/* The persistent sessions that are attached on one loop.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "base/list.h"
#include "stores/stores.h"

/* A persistent session that is attached, or being attached, on this loop. Pushed messages find
 * their connection here. */
struct stores_live_session {
    uint64_t hash;
    struct str tenant, client;
    uint64_t conn_id;
    uint64_t incarnation, attach_seq; /* 0: being attached */
    /* The session of the last push or announcement during the attach, and the seq after its messages.
     * It may be a former session of the client. Incarnation 0: nothing has come. */
    uint64_t missed_incarnation, missed_next_seq;
    uint64_t pushed_hlc;       /* the latest log entry that has pushed a message */
    struct buf deferred;       /* QoS 0 messages that were pushed during the attach (push.c) */
    uint32_t dropped_count;    /* those that found no room there */
    bool is_abandoned;         /* the connection ended during the attach */
    uint64_t settled_hlc;      /* as in struct inbox_reply */
    uint32_t unconfirmed_subs; /* changes of subscriptions; one that has failed stays unconfirmed */
    struct list verify_link;   /* in stores_verify.waiting */
};

struct stores_live_session *stores_live_session_find(struct stores_client *c, struct str tenant,
                                                     struct str client);

/* The entry of this very attach, or NULL. */
struct stores_live_session *stores_live_session_of(struct stores_client *c,
                                                   const struct stores_session *s);

/* Returns the existing entry, or a new one. */
struct stores_live_session *stores_live_session_ensure(struct stores_client *c, struct str tenant,
                                                       struct str client);

void stores_live_session_free(struct stores_client *c, struct stores_live_session *live);
