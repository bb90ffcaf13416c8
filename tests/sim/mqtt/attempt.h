/* Plays a scenario in a process of its own, and checks its history.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "sim/model/check.h"
#include "sim/clients/scenario.h"

struct attempt {
    struct check_result check; /* a node that ends or hangs is a finding too */
    uint64_t trace, event_count;
    usec_t simulated_usec;
};

/* What the attempt prints. */
struct attempt_output {
    bool is_verbose;      /* the whole history, and the logs of the nodes */
    const char *story_of; /* the lines that lead to the finding of this kind; may be NULL */
};

#define ATTEMPT_SILENT ((struct attempt_output){0})

void attempt_run(const struct scenario *s, struct attempt_output output, struct attempt *out);

/* NULL: it has no finding of this kind. */
const struct check_finding *attempt_find(const struct attempt *a, const char *kind);

/* shrink.c: removes and simplifies all that a finding of this kind does not need. */
void scenario_shrink(struct scenario *s, const char *kind);
