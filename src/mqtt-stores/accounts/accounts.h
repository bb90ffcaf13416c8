/* Users, roles, bans, tenants and connectors: records, and the commands and queries for them.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A record has a kind, a name and a value. The value is JSON, which this directory does not read.
 * Every node holds all records in memory: the machine fills an index (accounts/index.h) that all
 * event loops read, so a login asks no other node.
 *
 * A record may have an expiry time. It is measured with the clock of the leader, and a command that
 * tick() requests removes expired records. */
#pragma once

#include "base/buf.h"

enum accounts_kind {
    ACCOUNTS_USER = 'u',
    ACCOUNTS_ROLE = 'r',
    ACCOUNTS_BAN = 'b',
    ACCOUNTS_TENANT = 't',
    ACCOUNTS_CONNECTOR = 'c',
};

#define ACCOUNTS_ADDRESS_BAN "address " /* begins the name of a ban of ADDRESS or ADDRESS/LENGTH */
#define ACCOUNTS_NAME_MAX 65535
#define ACCOUNTS_VALUE_MAX 65536
#define ACCOUNTS_PAGE_MAX 1000 /* records in one reply */

struct accounts_record {
    enum accounts_kind kind;
    struct str name;
    struct str value;
    uint64_t version;  /* changes with every change of the record; never 0 */
    uint64_t until_ms; /* expiry time by the clock of the cluster; 0: never */
};

enum accounts_outcome {
    ACCOUNTS_E_CONFLICT = 1, /* the record does not have the expected version */
    ACCOUNTS_E_NONE,         /* there is no record to remove */
    ACCOUNTS_E_INVALID,      /* the name is empty, or the name or value is too long */
};

/* Appends the key of a record: the byte of its kind, then its name. */
void accounts_key(struct buf *out, enum accounts_kind kind, struct str name);

/* --- commands */

#define ACCOUNTS_ANY UINT64_MAX /* an expected version: the record may exist or not */

/* One command can make several changes, each independent of the others. */
void accounts_command_begin(struct buf *out);
/* r->version is the expected version: ACCOUNTS_ANY, 0 for a record that must not exist, or the
 * version that was read. */
void accounts_command_put(struct buf *out, const struct accounts_record *r);
void accounts_command_del(struct buf *out, enum accounts_kind kind, struct str name,
                          uint64_t version);

/* Changes nothing. When accounts_index_barrier returns this barrier, this node has applied every
 * change that was committed before. */
void accounts_command_barrier(struct buf *out, uint64_t barrier);

/* The reply has one byte for each change, in order: 0 or enum accounts_outcome. It is empty when
 * the command cannot be decoded. */

/* --- queries */

struct accounts_page {
    enum accounts_kind kind;
    struct str name;     /* only this record; empty: all */
    struct str after;    /* the last name of the previous page; empty: the first page */
    struct str contains; /* only records whose name contains this text */
    uint32_t count_max;
};
void accounts_query_list(struct buf *out, const struct accounts_page *p);

struct accounts_reply {
    struct str rest; /* the records that have not been read yet */
    /* continue after this name; empty: this was the last page */
    struct str after;
};
must_use bool accounts_reply_begin(struct str reply, struct accounts_reply *out);
/* The next record; its strings point into the reply. */
must_use bool accounts_reply_next(struct accounts_reply *r, struct accounts_record *out);
