/* Decides by which index a waiting message is matched, or that it cannot be matched yet.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/peer/contact_priv.h"
#include "broker/publish/publishing_priv.h"

/* Tells whether a message of c, which may be NULL, can be matched by the index of this node at once. */
static inline bool broker_match_is_possible(struct broker_loop *l, const struct broker_conn *c)
{
    if (unlikely(stores_index_state_get(l->stores) != STORES_INDEX_CURRENT))
        return false;

    l->publish.match.behind_since = 0;
    return !c || likely(!broker_contact_has_moved(c) && !broker_contact_is_absent(l));
}

enum broker_match_verdict {
    BROKER_MATCH_WAIT,
    BROKER_MATCH_WAIT_LONG,   /* for the lookup of a large topic, which should delay nobody else */
    BROKER_MATCH_INDEX,       /* that of this node is complete */
    BROKER_MATCH_STALE_INDEX, /* it may lack subscriptions, but QoS 0 has waited long enough */
    BROKER_MATCH_LOOKUP,      /* another node has answered */
    BROKER_MATCH_FAIL,
};

/* w is the first message of its publisher, and needs nothing else. */
enum broker_match_verdict broker_match_decide(struct broker_waiting *w);

/* Begins the lookup of a message that is still behind others, if it will need one. */
void broker_match_prepare(struct broker_waiting *w);

/* Tells the operator that messages have begun to wait. */
void broker_match_log_wait(struct broker_loop *l);
