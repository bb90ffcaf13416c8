/* Writes log lines to the journal, or to standard error.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/log.h"

struct node_sink {
    struct log log;
    bool is_journal;
};

/* level is a value of the key log_level. */
void node_sink_init(struct node_sink *s, const char *level);
void node_sink_level_set(struct node_sink *s, const char *level);
