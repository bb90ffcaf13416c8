/* Tells a bad message from a bad target.  SPDX-License-Identifier: Apache-2.0 */
#include "connect/judge.h"

/* After so many bad messages with one code, that code counts as a rejection. A broken device may send
 * them faster than each one can be proven. */
#define PROVEN_COUNT 3u
#define PROVEN_USEC (600 * USEC_SEC)
/* The first repeats have no probe between them. A load balancer could give each probe to its good server. */
#define PROBE_FAILURES 4u
#define OVERTAKE_FAILURES 7u
#define TIMEOUT_STRIKES 4u
#define PROBE_SHARE 20u /* of the waiting time, so an outage rarely ends during a probe */
#define WAIT_USEC_MIN (25 * USEC_MSEC)
#define WAIT_USEC_MAX (10 * USEC_SEC)
#define BAD_USEC (20 * USEC_SEC)
#define BAD_COUNT 3u

void connect_judge_pass(struct connect_judge *j, const struct connect_attempt *a)
{
    j->passed_at = ++j->clock;
    j->do_others_pass = true;
    j->failed_count = j->rejected_count = 0;
    j->pause_usec = j->failed_time = j->release_count = j->release_left = 0;
    if (a->evidence->failure_count > 0) {
        j->acquitted_at = j->clock;
        j->probed_seq = j->proven_count = 0;
        *a->evidence = (struct connect_evidence){0};
    } else if (a->is_probe) {
        j->probed_seq = a->seq;
    }
}

static unsigned proven_count(const struct connect_judge *j, const struct connect_attempt *a)
{
    return a->code == j->proven_code && a->now < j->proven_time + PROVEN_USEC ? j->proven_count : 0;
}

/* The repeat notices a target that has begun to fail at random. */
static bool is_rejection(const struct connect_judge *j, const struct connect_attempt *a)
{
    return a->blame == CONNECT_BLAME_MESSAGE ||
           (proven_count(j, a) == PROVEN_COUNT && a->evidence->failure_count > 1);
}

/* If the target fails at random, a strike is at most as likely as a success. */
static void failure_note(struct connect_judge *j, const struct connect_attempt *a)
{
    struct connect_evidence *e = a->evidence;
    bool is_new = e->failed_at <= j->acquitted_at && e->strike_count == 0;
    j->failed_count += e->failed_at <= j->passed_at;
    e->failed_at = ++j->clock;
    if (e->failure_count++ == 0) {
        e->first_failed_at = j->clock;
        e->first_failed_time = a->now;
    }
    if (!a->is_probe && j->do_others_pass && j->passed_at > e->first_failed_at)
        e->strike_count += a->code == CONNECT_CODE_TIMEOUT ? TIMEOUT_STRIKES : 1;
    else if (is_new)
        j->do_others_pass = false;
}

/* Good messages may wait behind more bad ones than the connector can hold. The time of an outage between
 * two failures does not count. */
static bool release(struct connect_judge *j, const struct connect_attempt *a)
{
    if (a->blame < CONNECT_BLAME_UNCLEAR ||
        (a->blame == CONNECT_BLAME_UNCLEAR && a->evidence->failure_count == 1))
        return false;
    if (j->failed_time != 0 && j->release_left == 0)
        j->pause_usec += usec_min(a->now - j->failed_time, 2 * WAIT_USEC_MAX);
    j->failed_time = a->now;
    if (j->release_left == 0 && j->pause_usec >= j->pause_usec_max) {
        j->release_left = j->release_count = usec_max(CONNECT_JUDGE_RELEASE, 2 * j->release_count);
        j->pause_usec = 0;
    }
    if (j->release_left == 0)
        return false;
    j->release_left--;
    return true;
}

bool connect_judge_fail(struct connect_judge *j, const struct connect_attempt *a)
{
    if (a->blame < CONNECT_BLAME_UNLIKELY)
        return false;
    failure_note(j, a);
    if (a->is_probe)
        return false;
    unsigned proven = proven_count(j, a);
    bool is_bad = a->blame != CONNECT_BLAME_MESSAGE &&
                  a->evidence->strike_count >= CONNECT_JUDGE_STRIKES >> proven;
    if (!is_bad && is_rejection(j, a))
        is_bad = a->seq < j->probed_seq ||
                 (a->blame >= CONNECT_BLAME_UNCLEAR && j->rejected_count++ < CONNECT_JUDGE_CREDIT);
    if (is_bad && a->blame != CONNECT_BLAME_MESSAGE) {
        j->proven_code = a->code;
        j->proven_count = proven + (proven < PROVEN_COUNT);
        j->proven_time = a->now;
    }
    return is_bad || release(j, a);
}

struct connect_plan connect_judge_plan(const struct connect_judge *j,
                                       const struct connect_attempt *a)
{
    const struct connect_evidence *e = a->evidence;
    uint32_t count = j->do_others_pass && e->strike_count > 0 ? e->strike_count : e->failure_count;
    usec_t wait = usec_min(WAIT_USEC_MIN << usec_min(count, 16), WAIT_USEC_MAX);
    bool may_overtake =
        a->blame >= CONNECT_BLAME_UNCLEAR || a->now - e->first_failed_time >= j->pause_usec_max;
    if (a->code == CONNECT_CODE_TIMEOUT)
        return (struct connect_plan){true, may_overtake, 0, wait};
    if (is_rejection(j, a))
        return (struct connect_plan){true, may_overtake, USEC_SEC, wait};
    return (struct connect_plan){.needs_probe = e->failure_count >= PROBE_FAILURES,
                                 .may_overtake =
                                     may_overtake && e->failure_count >= OVERTAKE_FAILURES,
                                 .probe_usec = j->do_others_pass ? 0 : wait / PROBE_SHARE,
                                 .wait_usec = e->failure_count > 1 ? wait : 0};
}

bool connect_judge_is_target_bad(const struct connect_judge *j, enum connect_blame blame)
{
    if (blame == CONNECT_BLAME_MESSAGE)
        return j->rejected_count > CONNECT_JUDGE_CREDIT;
    return blame == CONNECT_BLAME_UNCLEAR && j->failed_count >= BAD_COUNT &&
           (j->pause_usec >= BAD_USEC || j->release_count > 0);
}
