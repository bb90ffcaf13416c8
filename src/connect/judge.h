/* Tells a bad message from a bad target. Pure.  SPDX-License-Identifier: Apache-2.0
 *
 * A code alone proves nothing: a missing partition rejects each row, and one payload can cause status 500.
 * The evidence against a message is that others pass. */
#pragma once

#include <stdbool.h>

#include "base/str.h"
#include "base/usec.h"

#define CONNECT_JUDGE_CREDIT 20u    /* rejections in a row that are believed */
#define CONNECT_JUDGE_STRIKES 8u    /* other failures of a message while the rest passes */
#define CONNECT_JUDGE_RELEASE 1000u /* dead letters after the first long pause */

#define CONNECT_CODE_TIMEOUT 1u /* each such attempt holds up all messages, so few must suffice */

/* What the code of a failure suggests. */
enum connect_blame {
    CONNECT_BLAME_TARGET, /* it has not looked at the message */
    CONNECT_BLAME_LOAD,   /* it asks all hosts to wait */
    CONNECT_BLAME_UNLIKELY, /* usual in an outage, but a message can cause it: a timeout, status 502 */
    CONNECT_BLAME_UNCLEAR, /* status 500 */
    CONNECT_BLAME_MESSAGE, /* a rejection */
};

/* Of one message. Times that end in _at are numbers of attempts; 0: never. */
struct connect_evidence {
    uint64_t first_failed_at, failed_at;
    uint32_t failure_count, strike_count;
    usec_t first_failed_time;
};

/* Of a single message. A probe is sent ahead of one that fails. */
struct connect_attempt {
    struct connect_evidence *evidence;
    uint64_t seq;
    bool is_probe;
    /* after a failure */
    enum connect_blame blame;
    unsigned code; /* tells kinds of failures apart */
    usec_t now;
};

/* Zero it, and set the first field. */
struct connect_judge {
    usec_t pause_usec_max;
    uint64_t clock, passed_at;
    uint64_t acquitted_at; /* a message has passed that had failed, so the target was to blame */
    uint64_t probed_seq;   /* this probe has passed while the messages before it failed */
    bool do_others_pass;
    /* since the last success */
    uint32_t failed_count, rejected_count; /* of messages */
    usec_t pause_usec, failed_time;
    uint64_t release_count, release_left;
    /* bad messages that had the same code */
    unsigned proven_code, proven_count;
    usec_t proven_time;
};

void connect_judge_pass(struct connect_judge *j, const struct connect_attempt *a);
/* True: the message becomes a dead letter. Never for a probe. */
must_use bool connect_judge_fail(struct connect_judge *j, const struct connect_attempt *a);

/* What follows a failure that has made no dead letter. */
struct connect_plan {
    bool needs_probe;
    bool may_overtake; /* a probe may pass messages of its own topic */
    usec_t probe_usec; /* for further probes */
    usec_t wait_usec;  /* then the message is repeated */
};
struct connect_plan connect_judge_plan(const struct connect_judge *j,
                                       const struct connect_attempt *a);

/* Tells whether failures of this kind have gone on for so long that an operator must act. */
bool connect_judge_is_target_bad(const struct connect_judge *j, enum connect_blame blame);
