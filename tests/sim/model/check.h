/* Compares a history with what one broker would have done.  SPDX-License-Identifier: Apache-2.0
 *
 * The model knows MQTT 3.1.1, MQTT 5 and the manual, and nothing of the implementation. README.md has
 * the kinds of findings, and what the clients of a history must do. */
#pragma once

#include "sim/model/history.h"

#define CHECK_KIND_MAX 96
#define CHECK_TEXT_MAX 240
#define CHECK_FINDINGS_MAX 32

/* The first finding of one kind. */
struct check_finding {
    char kind[CHECK_KIND_MAX]; /* the broken rule, and after a colon the circumstances */
    char text[CHECK_TEXT_MAX];

    /* What it is about. Each may be empty or 0. */
    char topic[CHECK_KIND_MAX], client[CHECK_KIND_MAX];
    uint32_t message;

    usec_t at;
    uint64_t count; /* of this kind */
};

struct check_result {
    struct check_finding finding[CHECK_FINDINGS_MAX];
    size_t finding_count;
    uint64_t due_count; /* deliveries that the model has demanded */
};

void check_history(struct history *h, struct check_result *out);

/* Appends the lines of the history that lead to the finding, without those that a reader can guess. */
void check_story(const struct history *h, const struct check_finding *f, struct buf *out);

/* Tells whether known.def lists this kind. */
bool check_is_known(const char *kind);
