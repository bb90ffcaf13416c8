/* Writes log lines to the journal, or as text.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/log.h"

struct node_sink {
    struct log log;
    bool is_journal;
    int fd; /* of the text */
};

/* level and output are values of the keys log_level and log_output. */
void node_sink_init(struct node_sink *s, const char *level, const char *output);
void node_sink_level_set(struct node_sink *s, const char *level);
