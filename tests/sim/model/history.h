/* A history: what each client has sent and seen, and when the faults were. history.def has its format.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "base/map.h"
#include "base/usec.h"

enum history_kind {
#define KIND(id, name) HISTORY_##id,
#define NUMBER(field)
#define TEXT(field)
#include "sim/model/history.def"
    HISTORY_KIND_COUNT
};

/* In a history, equal texts have the same address, and an empty one is NULL. */
struct history_line {
    usec_t at;
    enum history_kind kind;
#define KIND(id, name)
#define NUMBER(field) uint32_t field;
#define TEXT(field) const char *field;
#include "sim/model/history.def"
};

struct history {
    struct history_line *line;
    size_t count, cap;
    struct map texts;
};

/* Returns the copy that this history has of a text. */
const char *history_text(struct history *h, struct str text);

void history_add(struct history *h, struct history_line line);

/* Adds the lines of a file. Returns 0, or the number of the first line that is wrong. */
must_use size_t history_parse(struct history *h, struct str file);

void history_line_format(const struct history_line *line, struct buf *out);
void history_deinit(struct history *h);
