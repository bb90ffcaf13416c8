/* Commands, queries, results and rows as structs.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each RECORD(x) of records.def gives `struct inbox_x`, its decoder `inbox_x_of(fields)`, and
 * INBOX_TAG(x, field) for writers. A missing field is 0 or empty, and of a repeated one the last counts.
 * Decoding checks only the form; the machine checks the values. */
#pragma once

#include "codec/record.h"
#include "inbox/inbox.h"

enum inbox_flag {
    INBOX_FLAG_CLEAN = 1,
    INBOX_FLAG_DROP_OLDEST = 2,
    INBOX_FLAG_KEEP_WILL = 4,
    INBOX_FLAG_PRESENT = 8,
    INBOX_FLAG_FOR_CONNECTED = 16,
    INBOX_FLAG_WILLS = 32,
    INBOX_FLAG_FIXED_FLOOR = 64,
    INBOX_FLAG_LONG = 128, /* all inserts since format 3 */
    INBOX_FLAG_REJECTING = 256,
    INBOX_FLAG_IF_NEW = 1 << 15,
    INBOX_FLAG_LISTS_GROUPS = 512, /* all replies to an attach; 0.3.0 checks it */
    INBOX_FLAG_KEPT_YIELD = 1024, /* all inserts since format 5: the budget ignores kept messages */
    INBOX_FLAG_UNREPEATABLE = 2048,
    INBOX_FLAG_NEVER_DROPPED = 4096,
    INBOX_FLAG_COPIES = 8192,
    INBOX_FLAG_COMPACT = 1 << 14, /* all inserts since format 6 */
    INBOX_FLAG_BROADCAST = 1 << 16,
    INBOX_FLAG_BOUND = 1 << 17,
    INBOX_FLAG_IGNORES_BINDING = 1 << 18,
    INBOX_FLAG_TAKES_WARNINGS = 1 << 19, /* the same: a refusing queue may answer INBOX_E_CROWDED */
    INBOX_FLAG_AWAITS_HANDOVER = 1 << 20,
    INBOX_FLAG_TENANT_SHARE = 1 << 21,
    INBOX_FLAG_MAY_OVERDRAW = 1 << 22,
    INBOX_FLAG_OVERDRAWN = 1 << 23,
    INBOX_FLAG_ROUTED = 1 << 24,
    INBOX_FLAG_RETAINED = 1 << 25,
    INBOX_FLAG_CAUGHT_UP = 1 << 26,
    INBOX_FLAG_SKIPS_QOS0 = 1 << 27,
    INBOX_FLAG_SETTLED = 1 << 28,
    INBOX_FLAG_UNUSED = 1 << 29,
};

enum inbox_kind { /* kinds of records; the numbers are stored in logs, so new ones come last */
                  INBOX_K_ATTACH = 0xB0,
                  INBOX_K_DETACH,
                  INBOX_K_SUB,
                  INBOX_K_UNSUB,
                  INBOX_K_INSERT,
                  INBOX_K_COMMIT,
                  INBOX_K_RECEIVE,
                  INBOX_K_RELEASE,
                  INBOX_K_DELETE,
                  INBOX_K_WILL_DONE,
                  INBOX_K_DUE,    /* sessions and wills that are due */
                  INBOX_K_ORPHAN, /* sessions of a dead owner */
                  INBOX_K_EXPIRE, /* sessions to end */
                  INBOX_K_REPLY,
                  INBOX_K_EFFECT,
                  INBOX_K_ROW,
                  INBOX_K_Q_FETCH,
                  INBOX_K_Q_SHARED,
                  INBOX_K_Q_STATE,
                  INBOX_K_Q_DEAD,
                  INBOX_K_Q_OWNERS,
                  INBOX_K_Q_EXPIRE,
                  INBOX_K_Q_STAT,
                  INBOX_K_Q_LIST,
                  INBOX_K_ASSIGN,
                  INBOX_K_Q_ATTACHED,
                  INBOX_K_PURGE,
                  INBOX_K_REPLAY,
                  INBOX_K_JOIN,
                  INBOX_K_PROGRESS,
                  INBOX_K_END_GROUP,
                  INBOX_K_DECLARE,
                  INBOX_K_REWIND,
                  INBOX_K_Q_KEPT,
                  INBOX_K_Q_BEAT,
                  INBOX_K_Q_NAMED,
                  INBOX_K_Q_BUSY_GROUPS,
                  INBOX_K_Q_ABSENT,
                  INBOX_K_ROUTED,
                  INBOX_K_REMOVE,
                  INBOX_K_TRIM,
                  INBOX_K_Q_ROOM,
                  INBOX_K_Q_PAYLOADS,
                  INBOX_K_UNBIND,
                  INBOX_K_Q_ENDED,
                  INBOX_K_INBOUND_ROUTED,
                  INBOX_K_RESERVE,
};
#define INBOX_VERSION 1

enum inbox_common_tag {
    INBOX_T_TENANT = 1,
    INBOX_T_CLIENT,
    INBOX_T_INCARNATION,
    INBOX_T_ATTACH_SEQ,
    INBOX_T_NODE = 10,
    INBOX_T_EPOCH,
    INBOX_T_SHARD,
};

struct inbox_owner_fields {
    struct str node;
    uint64_t epoch, shard;
};

/* clang-format off */
#define RECORD(x) struct inbox_##x inbox_##x##_of(struct str fields); struct inbox_##x {
#define REF struct inbox_ref ref;
#define OWNER struct inbox_owner_fields owner;
#define NUMBER(name, tag) uint64_t name;
#define BYTES(name, tag) struct str name;
#define END bool is_truncated; };
#include "inbox/rows/records.def"

/* The size of each member is its tag. */
#define RECORD(x) struct inbox_##x##_tags {
#define REF char ref;
#define OWNER
#define NUMBER(name, tag) char name[tag];
#define BYTES NUMBER
#define END };
#include "inbox/rows/records.def"
/* clang-format on */
#define INBOX_TAG(x, field) ((uint32_t)sizeof(((struct inbox_##x##_tags *)NULL)->field))

/* Splits off the head. False: the record has another version. */
must_use bool inbox_record_open(struct str record, uint8_t *out_kind, struct str *out_fields);
/* The same, but also false if the fields are truncated. An insert checks its many fields itself. */
must_use bool inbox_record_check(struct str record, uint8_t *out_kind, struct str *out_fields);
/* Without an owner, *out is zero. False: it is invalid. */
must_use bool inbox_owner_decode(const struct inbox_owner_fields *f, struct inbox_owner *out);

void inbox_put_u64(struct buf *b, uint32_t tag, uint64_t v);   /* omitted when 0 */
void inbox_put_str(struct buf *b, uint32_t tag, struct str v); /* omitted when empty */
void inbox_put_ref(struct buf *b, const struct inbox_ref *r);
void inbox_put_owner(struct buf *b, const struct inbox_owner *o);
