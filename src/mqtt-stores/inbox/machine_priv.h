/* What the files above the parts share.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/sessions/session_priv.h"

extern const struct range_mender_ops inbox_mender;

/* inbox.c */
void *inbox_machine_new(void *conf);
void inbox_machine_set_bounds(struct inbox_machine *m, const struct range_bounds *b);

/* insert.c */
void inbox_apply_insert(struct inbox_apply_ctx *st);

/* commit.c */
void inbox_apply_commit(struct inbox_apply_ctx *st, struct str fields);

/* fetch.c */
/* These answer inbox_query_fetch and inbox_query_payloads. */
int inbox_fetch_answer(struct inbox_machine *m, struct str fields, struct buf *reply,
                       struct range_scan *scan);
int inbox_payloads_answer(struct inbox_machine *m, struct str fields, struct buf *reply,
                          struct range_scan *scan);
uint64_t inbox_seq_after_gap(const struct inbox_session *s, uint64_t seq);

/* query.c */
int inbox_query(void *arg, uint64_t hlc, struct str request, struct buf *reply,
                struct range_scan *scan);
uint64_t inbox_tick(void *arg, uint64_t hlc, struct buf *out_command);

/* session_list.c */
/* Encodes and decodes the description of a session (session_list.c). */
void inbox_state_put(struct buf *v, const struct inbox_session *s, bool omits_filters);
must_use bool inbox_state_decode(const struct inbox_state_record *f, struct inbox_state *out);
/* Answers inbox_query_list. */
void inbox_session_list(const struct inbox_machine *m, struct str fields, struct buf *reply);
/* These answer inbox_query_busy_groups and inbox_query_named. */
void inbox_busy_group_list(const struct inbox_machine *m, struct buf *reply);
void inbox_named_list(const struct inbox_machine *m, struct buf *reply);

/* load.c */
void inbox_loaded(void *arg);
size_t inbox_run_prefix(struct str key);
void inbox_load(void *arg, struct str key, struct str value);

/* split.c */
void *inbox_split(void *arg, const struct range_bounds *left, const struct range_bounds *right,
                  struct range_out *out);

/* check.c */
uint64_t inbox_state_hash(void *arg);
