/* The statements of the sink for PostgreSQL, and their parameters. Pure.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each function replaces *out with a text that a NUL ends. Messages are parameters, never a part of it. */
#pragma once

#include "connect/sink.h"

/* In the binary format. */
enum connect_sql_parameter {
    CONNECT_SQL_QUEUE,
    CONNECT_SQL_AFTER, /* rows up to this position are stored already */
    CONNECT_SQL_SEQ,
    CONNECT_SQL_TIME,
    CONNECT_SQL_TOPIC,
    CONNECT_SQL_CLIENT,
    CONNECT_SQL_QOS,
    CONNECT_SQL_RETAIN,
    CONNECT_SQL_PAYLOAD,
    CONNECT_SQL_PROPS,
    CONNECT_SQL_PARAMETER_COUNT
};
/* Appends to each one except CONNECT_SQL_AFTER. */
void connect_sql_parameters_put(const struct connect_batch *b, struct buf *out);

void connect_sql_create(const struct definition_connector *def, struct buf *out);
/* Begins a transaction, and advances the position. Unless `to` is 0, returns the previous one, and the
 * highest one of all tables: an edit may have sent messages to another table for a while. */
void connect_sql_begin(const struct definition_connector *def, const struct connect_span *span,
                       struct buf *out);

/* The same in one statement, for an implicit transaction. Fails unless the position is `from`. */
void connect_sql_advance(const struct definition_connector *def, const struct connect_span *span,
                         struct buf *out);
/* Returns a row if the table has a position. */
void connect_sql_is_used(const struct definition_connector *def, struct buf *out);

/* Returns a row with these texts for each column of the table. */
void connect_sql_describe(const struct definition_connector *def, struct buf *out);
struct connect_sql_column {
    const char *name, *type, *category; /* of the base type for a domain */
    const char *type_oid, *row_type;
};
void connect_sql_insert(const struct definition_connector *def,
                        const struct connect_sql_column *column, size_t count, struct buf *out);
