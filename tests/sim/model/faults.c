/* When the cluster was healthy, and whom a fault concerns.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* A symptom counts for a minute, and the recovery takes up to two after the few relapses of a world. */
#define SICK_USEC_MAX (180 * USEC_SEC)

#define LONG_HANG_USEC USEC_SEC    /* a node notices each one of this length */
#define RESUME_USEC (3 * USEC_SEC) /* until TCP has repeated what a fault has held up */

struct span fault_span(const struct model *m, const struct fault *f)
{
    return (struct span){f->line->at, usec_add(f->ended_at, m->recovery_usec)};
}

const struct fault *only_fault(const struct model *m, struct span s)
{
    const struct fault *found = NULL;
    array_each (f, m->faults) {
        if (!spans_meet(fault_span(m, f), s))
            continue;
        if (found)
            return NULL;
        found = f;
    }
    return found;
}

/* OPERATE, "A node is sick", has the time that each symptom takes to show. The handover needs some more. */
static usec_t cure_usec(const struct fault *f)
{
    if (fault_is(f, "disk-hangs"))
        return 5 * USEC_SEC;
    return fault_is(f, "slow-disk") ? 15 * USEC_SEC : 35 * USEC_SEC;
}

const struct fault *cured_fault(const struct model *m, uint32_t node, struct span s)
{
    const struct fault *f = only_fault(m, s);
    if (!f || (f->line->nodes >> (node - 1) & 1))
        return NULL;
    return span_covers((struct span){f->line->at + cure_usec(f), f->ended_at}, s) ? f : NULL;
}

bool is_healthy(const struct model *m, struct span s)
{
    array_each (f, m->faults)
        if (spans_meet(fault_span(m, f), s))
            return false;
    return true;
}

/* GUARANTEES, "The rule", holds when one node fails. A faulty link concerns the nodes at its ends, and is
 * one failure for the others. */
bool is_concerned(const struct model *m, uint32_t node, struct span s)
{
    uint32_t failed = 0;
    array_each (f, m->faults) {
        if (f->line->nodes == 0 || !spans_meet(fault_span(m, f), s))
            continue;
        if ((f->line->nodes >> (node - 1) & 1) || (failed != 0 && failed != f->line->nodes))
            return true;
        failed = f->line->nodes;
    }
    return false;
}

static struct span active_span(const struct fault *f)
{
    return (struct span){f->line->at, usec_add(f->ended_at, RESUME_USEC)};
}

bool has_faulty_network(const struct model *m, struct span s)
{
    array_each (f, m->faults)
        if ((fault_is(f, "clog") || fault_is(f, "lossy") || fault_is(f, "deaf") ||
             fault_is(f, "isolate")) &&
            spans_meet(active_span(f), s))
            return true;
    return false;
}

usec_t delayed_until(const struct model *m, uint32_t node, usec_t sent_at)
{
    struct span way = {sent_at, usec_add(sent_at, MODEL_PROMPT_USEC)};
    bool is_delayed = false;
    array_each (f, m->faults) {
        struct span active = active_span(f);
        if (!spans_meet(active, way) ||
            !is_concerned(m, node, (struct span){active.from, active.from}))
            continue;

        /* The kernel knows how long a CONNECT has waited for a node that hangs. */
        bool is_measured = fault_is(f, "pause") && f->line->nodes == 1u << (node - 1) &&
                           f->line->at < sent_at && f->ended_at > f->line->at + LONG_HANG_USEC;
        is_delayed |= !is_measured;
        way.until = usec_max(way.until, active.until);
    }
    return is_delayed ? way.until : 0;
}

bool has_fault_named(const struct model *m, const char *name, struct span s)
{
    array_each (f, m->faults)
        if (spans_meet(fault_span(m, f), s) && fault_is(f, name))
            return true;
    return false;
}

/* The request that ends the fault may hang at a node that has failed. */
bool may_have_full_queues(const struct model *m, struct span s)
{
    array_each (f, m->faults) {
        if (!fault_is(f, "full-queues"))
            continue;

        struct span lasting = fault_span(m, f);
        array_each (other, m->faults)
            if (span_has(fault_span(m, other), f->ended_at))
                lasting.until = usec_max(lasting.until, fault_span(m, other).until);
        if (spans_meet(lasting, s))
            return true;
    }
    return false;
}

usec_t next_quiet(const struct model *m, usec_t at)
{
    array_each (quiet, m->quiets)
        if (quiet->at >= at)
            return quiet->at;
    return USEC_NEVER;
}

usec_t cleared_at(const struct model *m, usec_t sent_at)
{
    size_t count = count_requests_until(m->requests.at, m->requests.count, sent_at);
    return count > 0 ? usec_max(sent_at, m->requests.at[count - 1]->cleared_at) : sent_at;
}

usec_t settled_at(const struct model *m, usec_t sent_at)
{
    usec_t soon = usec_add(cleared_at(m, sent_at), MODEL_PROMPT_USEC);
    return is_healthy(m, (struct span){sent_at, soon}) ? soon : next_quiet(m, soon);
}

usec_t intervened_at(const struct model *m, const struct client *client, enum history_kind kind,
                     struct span s)
{
    array_each (line, client->interventions)
        if (line->kind == kind && spans_meet((struct span){line->at, settled_at(m, line->at)}, s))
            return line->at;
    return USEC_NEVER;
}

bool has_intervened(const struct model *m, enum history_kind kind, struct span s)
{
    array_each (line, m->interventions)
        if (line->kind == kind && spans_meet((struct span){line->at, settled_at(m, line->at)}, s))
            return true;
    return false;
}

usec_t ejected_at(const struct model *m, const struct client *client, struct span s)
{
    return usec_min(intervened_at(m, client, HISTORY_KICK, s),
                    intervened_at(m, client, HISTORY_DELETE, s));
}

static bool is_only_at(const struct fault *f, uint32_t node)
{
    return f->line->nodes == 1u << (node - 1);
}

/* OPERATE, "A node is sick": "for 1 s three times a minute". A node that relapses stays sick for longer. */
bool may_still_be_sick(const struct model *m, uint32_t node, usec_t at)
{
    unsigned count = 0;
    array_each (f, m->faults) {
        if (f->line->at >= at || at >= usec_add(f->ended_at, SICK_USEC_MAX))
            continue;
        if (fault_is(f, "skew")) /* it comes and goes with the connections of any node */
            return true;
        count += is_only_at(f, node);
    }
    return count >= 3;
}

const struct fault *only_hang(const struct model *m, uint32_t node, usec_t at)
{
    struct span until_quiet = {at, next_quiet(m, at)};
    const struct fault *found = NULL;
    array_each (f, m->faults) {
        if (!spans_meet(fault_span(m, f), until_quiet))
            continue;
        if (!fault_is(f, "pause") || !is_only_at(f, node))
            return NULL;
        if (f->line->at < at && at < f->ended_at)
            found = f;
    }
    return found;
}
