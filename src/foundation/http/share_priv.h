/* Shares the connections and the memory of a server between strangers and known clients.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Anybody can open a connection, send half a request, or leave a response unread.  Refusing new
 * connections at a limit would let such strangers lock out everybody else.  So each connection is in one
 * of two groups, each group has its own budget of memory, and old connections give way to new ones. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

#include "base/list.h"

struct http_group {
    struct list members; /* the oldest first */
    size_t count;
    size_t bytes, bytes_max;
};

/* The part of a connection that its group knows. */
struct http_member {
    struct list link;
    struct http_group *group; /* NULL: none */
    size_t bytes;
};

void http_group_init(struct http_group *g, size_t bytes_max);

/* Makes m the newest member of a group, also if it is in that group already.  NULL: of none. */
void http_member_move(struct http_member *m, struct http_group *to);

/* Sets the memory that m takes now. */
void http_member_charge(struct http_member *m, size_t bytes);

/* Returns the member that must give way because the group exceeds its budget, or NULL. */
struct http_member *http_group_find_excess(struct http_group *g);
