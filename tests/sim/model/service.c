/* While a fault lasts, the other nodes are ready, and the operator learns of it.
 * SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/model.h"

/* OPERATE, "A node is sick", and LIMITS, "Links that fail". Whether other faults count depends on their strength. */
static bool must_raise_alarm(const struct fault *f)
{
    static const char *const names[] = {"kill",       "power",         "pause",
                                        "disk-hangs", "isolate",       "deaf",
                                        "cut",        "small-packets", "no-new-connections"};
    for (size_t i = 0; i < countof(names); i++)
        if (fault_is(f, names[i]))
            return true;
    return false;
}

static void check_inspection(struct model *m, const struct history_line *line)
{
    const struct fault *f = cured_fault(m, line->node, (struct span){line->at, line->at});
    if (!f)
        return;

    /* CLIENTS, "Load balancers", has the reasons for which a node is not ready. */
    if (line->kind == HISTORY_READY && line->code != 200)
        model_report(m, line->at, "not ready",
                     "node %u answers /readyz with %u during the fault %s", line->node, line->code,
                     f->line->name);
    if (line->kind == HISTORY_ALARMS && line->count == 0 && must_raise_alarm(f))
        model_report(m, line->at, "no alarm", "node %u knows nothing of the fault %s", line->node,
                     f->line->name);

    /* OPERATE, "Balancers must pause": a range has three voters, and even a dead one stays for five minutes. */
    if (line->kind == HISTORY_VOTERS && line->count < usec_min(m->node_count, 3))
        model_report(m, line->at, "voter dropped", "a range has %u voters during the fault %s",
                     line->count, f->line->name);
}

void check_service(struct model *m)
{
    m->focus = (struct focus){0};
    array_each (line, m->inspections)
        check_inspection(m, line);
}
