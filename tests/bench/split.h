/* The duration of a split of a state machine in memory.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "bench/bench.h"
#include "range/machine.h"

/* Measures a split of the state machine near the key `hint`, and frees the right half. */
static inline void bench_split(const struct range_machine_ops *ops, void *m, struct str hint)
{
    struct buf key = {0};
    char line[80];
    ops->split_key(m, hint, &key);
    struct range_bounds left = {.start = STR(""), .end = buf_str(&key)},
                        right = {.start = buf_str(&key), .end = STR(""), .is_open = true};
    double t = bench_cpu();
    struct range_out rows = {0};
    void *half = ops->split(m, &left, &right, &rows);
    t = bench_cpu() - t;
    must(half != NULL);
    snprintf(line, sizeof line, "%s: the machine is cut in two", ops->name);
    bench_line(line, t * 1e3, "ms");
    range_out_deinit(&rows);
    ops->free(half);
    buf_deinit(&key);
}
