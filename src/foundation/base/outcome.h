/* The results of requests to the replicated stores and to the session directory.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdbool.h>

/* With E_UNKNOWN, a command may have been executed or may still be: check, or repeat it if that is
 * harmless. E_EXISTS and E_NO_SUB are results of commands that were executed. With the other errors
 * it was certainly not executed.
 *
 * Nodes send each other the numbers up to E_STOPPED, so these never change. */
enum outcome {
    OUTCOME_OK = 0,
    OUTCOME_E_UNKNOWN = 1,
    OUTCOME_E_NO_RANGE = 2,  /* no range has the key */
    OUTCOME_E_NO_LEADER = 3, /* the node that was asked does not lead the range */
    OUTCOME_E_VERSION = 4,   /* the range has other bounds than expected */
    OUTCOME_E_FULL = 5,      /* too many requests in progress */
    OUTCOME_E_LOST = 6,      /* another leader has replaced the command */
    OUTCOME_E_INVALID = 7,   /* too large, or not understood */
    /* not possible in the present state; the session has another owner, or its client has sent a
     * later message */
    OUTCOME_E_CONFLICT = 8,
    OUTCOME_E_STOPPED = 9, /* the node is stopping */

    OUTCOME_E_UNAVAILABLE, /* no answer before the deadline */
    OUTCOME_E_CROSS_RANGE, /* only with kv_proposal.last: the keys are now in different ranges */
    OUTCOME_E_LATE,        /* only with kv_proposal.local_term */
    OUTCOME_E_NO_SESSION,  /* the session does not exist, or has another incarnation */
    OUTCOME_E_LIMIT,       /* a limit of the tenant */
    OUTCOME_E_EXISTS,      /* the item existed already */
    OUTCOME_E_NO_SUB,      /* the subscription did not exist */
    OUTCOME_E_BOUND,       /* the session belongs to another user */
    OUTCOME_COUNT
};

/* Tells whether the request could not be executed in time: try again later. */
bool outcome_is_unavailable(enum outcome o);
/* A command that is safe to repeat may succeed later. */
bool outcome_is_temporary(enum outcome o);
const char *outcome_name(enum outcome o);
