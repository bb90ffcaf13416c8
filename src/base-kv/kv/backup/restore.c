/* Replaces the rows of a range with those of a backup.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. From BEGIN to END, the range accepts only rows of this restore (range/range.c). So all replicas
 * have the same rows at the end, although their state machines still have the former state.
 * 2. BEGIN gives the replica a new space. END loads the machine from its rows, as after a snapshot. */
#include "kv/backup/backup_priv.h"
#include "kv_client/copy.h"

/* Deletes the rows of the range, and gives it a new, empty space in the engine. */
static void drop_all_rows(struct kv_replica *r)
{
    struct kv_home *h = r->home;
    kv_home_flush(h); /* rows that were written before must not follow their deletion */
    kv_spans_drop(&r->spaces, &r->range.bounds, kv_home_batch(h));
    kv_space_map_free(&r->spaces);
    r->spaces.space = engine_state_new_bulk_space(h->store->state);
    r->applied.is_meta_dirty = true;
}

static void put_rows(struct kv_replica *r, struct range_command *c)
{
    struct str rows, key, value;
    while (range_command_next(c, &rows))
        while (kv_client_row_next(&rows, &key, &value))
            if (range_bounds_has(&r->range.bounds, key)) { /* the leader has checked this */
                engine_batch_put(kv_home_batch(r->home), r->spaces.space, key, value);
                r->size.written_bytes += key.n + value.n;
            }
}

/* Applies a step of a restore: BEGIN deletes all rows, ROWS adds some, END reloads the machine. */
void kv_restore_apply(struct kv_replica *r, struct range_command *c)
{
    r->backup.restore_count++;
    if (c->kind == RANGE_CMD_RESTORE_BEGIN)
        drop_all_rows(r);
    else if (c->kind == RANGE_CMD_RESTORE_ROWS)
        put_rows(r, c);
    else {
        r->applied.is_meta_dirty = true;
        r->loading.needs_reload = true; /* apply.c loads the machine after this entry */
    }
}

static bool are_rows_in_bounds(const struct kv_replica *r, struct str rows)
{
    struct str key, value;
    while (kv_client_row_next(&rows, &key, &value))
        if (!range_bounds_has(&r->range.bounds, key))
            return false;
    return rows.n == 0;
}

/* Returns OK if the leader can propose this step of a restore now, otherwise the reason to refuse
 * it. */
static enum outcome check_command(const struct kv_replica *r, const struct kv_copy_command *cmd)
{
    bool is_this_restore = r->range.frozen == cmd->id;
    if (!range_serial_is_restore(cmd->id))
        return OUTCOME_E_INVALID;
    if (r->range.seal.state != RANGE_SEAL_OPEN)
        return OUTCOME_E_CONFLICT;
    if (cmd->op == KV_COPY_BEGIN && r->range.frozen != 0 &&
        !range_serial_is_restore(r->range.frozen))
        return OUTCOME_E_CONFLICT; /* a merge */
    if (!r->is_leader_announced || r->command.request || r->command.entry ||
        r->range.merge.state != RANGE_MERGE_NONE || (cmd->op == KV_COPY_ROWS && !is_this_restore) ||
        (cmd->op == KV_COPY_END && !is_this_restore && r->range.frozen != 0))
        return OUTCOME_E_CONFLICT;
    if (cmd->op == KV_COPY_ROWS && !are_rows_in_bounds(r, cmd->data))
        return OUTCOME_E_VERSION;
    /* The former rows free their space meanwhile. */
    if (kv_store_disk(r->home->store) != KV_DISK_OK ||
        (cmd->op == KV_COPY_ROWS && kv_disk_room(r->loop->kv).for_copies == 0))
        return OUTCOME_E_FULL;
    return OUTCOME_OK;
}

static void propose_restore_command(struct kv_replica *r, const struct kv_copy_command *cmd)
{
    struct buf payload = {0};
    struct range_command c = {.kind = cmd->op == KV_COPY_BEGIN  ? RANGE_CMD_RESTORE_BEGIN
                                      : cmd->op == KV_COPY_ROWS ? RANGE_CMD_RESTORE_ROWS
                                                                : RANGE_CMD_RESTORE_END,
                              .hlc = kv_replica_hlc(r),
                              .serial = cmd->id};
    range_command_restore(&payload, &c);
    if (cmd->data.n > 0)
        range_command_add(&payload, cmd->data);
    kv_propose_command(r, buf_str(&payload));
    buf_deinit(&payload);
}

/* At the leader: proposes a step of a restore. The request is answered when the entry is
 * applied. */
void kv_restore_run(struct kv_replica *r, struct kv_request *req)
{
    struct kv_copy_command cmd;
    bool is_valid =
        kv_client_copy_command_decode(req->command.key, &cmd) == 0 && cmd.op >= KV_COPY_BEGIN;
    enum outcome status = is_valid ? check_command(r, &cmd) : OUTCOME_E_INVALID;
    /* The command may be a repetition, because its answer was lost. */
    bool is_done = (cmd.op == KV_COPY_BEGIN && r->range.frozen == cmd.id) ||
                   (cmd.op == KV_COPY_END && r->range.frozen == 0);
    if (status != OUTCOME_OK || is_done) {
        kv_request_done(r->loop->net, req, status);
        return;
    }
    r->backup.restore_count_before = r->backup.restore_count;
    r->command.request = req;
    list_del(&req->link);
    propose_restore_command(r, &cmd);
}
