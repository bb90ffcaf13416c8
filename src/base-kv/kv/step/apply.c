/* Applies committed entries.
 * SPDX-License-Identifier: Apache-2.0
 *
 * An applied entry changes the machine, its rows go to the engine, and the callers get the answers.
 *
 * 1. Entries are applied in log order, each exactly once. The applied index is written together
 * with the rows of the turn.
 * 2. An entry that this node proposed is answered with the machine's replies if it is in the log
 * with the same index and term. If an entry of another term has replaced it, the answer is LOST.
 * 3. Effects go to the host only while the host knows that this replica leads the range.
 * 4. A command that writes outside its range is refused on every replica in the same way: the reply
 * is empty, and the machine is reloaded from its rows. */
#include "kv/backup/backup_priv.h"
#include "kv/founding/founding_priv.h"
#include "kv/resize/resize_priv.h"
#include "kv/step/step_priv.h"

#define ROWS_BYTES (1u << 20) /* approximate size of one engine batch of rows */

/* --- entries */

/* The machine wrote outside the range. Drops the rows, and reloads the machine to clear its memory
 * of the command (rule 4). */
static void refuse_rows(struct kv_replica *r, const struct range_apply *in, struct range_out *out)
{
    log_line(r->loop->kv->conf.log, LOG_LEVEL_ERROR, "kv.command.refused",
             "command %u in entry %llu of a range of %s wrote rows outside the range. All replicas "
             "ignored the command. Please report this bug",
             in->sub, (unsigned long long)in->index, r->home->store->name);
    range_out_reset(out);
    r->loading.needs_reload = true;
}

/* Adds the rows that a command changed to the engine batch of this turn. */
static void put_rows(struct kv_replica *r, const struct range_out *out, struct shared_buf *entry)
{
    struct engine_batch *rows = out->row_count ? kv_home_batch(r->home) : NULL;
    for (size_t i = 0; i < out->row_count; i++) {
        struct range_write w = range_out_row(out, i);
        r->size.written_bytes += w.key.n + (w.is_del ? 0 : w.value.n + w.tail.n);
        r->size.added_rows += w.is_new;
        r->size.deleted_rows += w.is_del;
        if (range_row_is_common(r->home->store->conf.ops, w.key)) {
            if (w.is_del)
                r->size.common.deleted_rows++;
            else
                r->size.common.new_bytes += w.key.n + w.value.n + w.tail.n;
        }

        uint64_t space = kv_space_map_lookup(&r->spaces, w.key);
        if (w.is_del)
            engine_batch_del(rows, space, w.key);
        else if (unlikely(w.tail.n > 0))
            engine_batch_put_new_with_tail(rows, space, w.key,
                                           (struct engine_tailed){w.value, w.tail, entry});
        else if (w.is_new)
            engine_batch_put_new(rows, space, w.key, w.value);
        else
            engine_batch_put(rows, space, w.key, w.value);
    }
}

/* Passes the effects of a command (requests such as a delivery) to the code that owns the store. */
static void emit_effects(struct kv_replica *r, struct range_out *out)
{
    const struct kv_host *h = &r->home->store->conf.host;
    if (!h->effect || out->effect_count == 0)
        return;
    struct kv_range_view v;
    kv_replica_view(r, &v);
    for (size_t i = 0; i < out->effect_count; i++)
        h->effect(h->arg, &v, range_out_effect_get(out, i));
    r->applied.has_effects = true;
}

/* Returns the batch that contains command `sub` of the entry, or NULL. *at only moves forward. */
static struct kv_batch *batch_at(struct kv_entry *e, struct list **at, uint32_t sub)
{
    while (e && *at != &e->batches) {
        struct kv_batch *b = container_of(*at, struct kv_batch, link);
        if (sub < b->first)
            return NULL;
        if (sub < b->first + b->count)
            return b;
        *at = (*at)->next;
    }
    return NULL;
}

/* Applies the commands of an entry to the machine. If this replica proposed it, also collects the
 * replies. */
static void apply_commands(struct kv_replica *r, const struct raft_entry *entry,
                           struct range_command *c, struct kv_entry *proposal)
{
    const struct range_machine_ops *ops = r->home->store->conf.ops;
    struct range_out *out = &r->loop->machine_out;
    struct range_apply in = {
        .index = entry->index, .hlc = c->hlc, .has_host = r->is_leader_announced};
    struct list *at = proposal ? proposal->batches.next : NULL;

    must(r->range.frozen == 0 && c->hlc == r->range.hlc); /* invariants 18 and 15 */
    while (range_command_next(c, &in.command)) {
        range_out_reset(out);
        out->keeps_tails = entry->buffer != NULL;
        ops->apply(r->machine, &in, out);
        if (!range_contains_rows(&r->range, out))
            refuse_rows(r, &in, out);
        put_rows(r, out, entry->buffer);
        struct kv_batch *b = batch_at(proposal, &at, in.sub);
        if (b)
            buf_put_sized(&b->reply, buf_str(&out->reply));
        if (in.has_host) {
            kv_meter_count(r, out);
            emit_effects(r, out);
        }
        in.sub++;
    }
    r->meter.command_count += in.sub;
    kv_counter_add(&r->loop->count.apply_count, in.sub);
}

/* Applies a write, or a step of a split, merge or restore: first to the range's description, then
 * to the machine and the rows. */
static void apply_data(struct kv_replica *r, const struct raft_entry *entry,
                       struct kv_entry *proposal)
{
    struct range_command c;
    struct range right;
    if (range_command_decode(entry->payload, &c) != 0) {
        kv_propose_answer(r, proposal, OUTCOME_E_INVALID);
        return;
    }
    if (c.salvage > r->range.salvage) {
        r->damage.salvage = c.salvage;
        kv_replica_stop(r, "another replica of its range was salvaged");
        return;
    }
    if (c.kind == RANGE_CMD_SPLIT)
        kv_home_flush(r->home); /* the split copies some of these rows */
    int verdict = range_apply(&r->range, &c, &right);
    (void)kv_replica_now(r); /* records when the command was applied */
    if (verdict != RANGE_OK) {
        if (r->range.frozen != 0)
            kv_sequence_reset(r); /* after a thaw, later batches must not overtake this entry */
        kv_propose_answer(r, proposal,
                          verdict == RANGE_E_VERSION ? OUTCOME_E_VERSION : OUTCOME_E_CONFLICT);
        return;
    }
    if (c.kind == RANGE_CMD_MERGE_COMMIT)
        kv_merge_apply(r);
    if (c.kind == RANGE_CMD_SPLIT) {
        r->applied.is_meta_dirty = r->is_route_dirty = true;
        kv_split_apply(r, &right);
        range_deinit(&right);
    } else if (c.kind == RANGE_CMD_WRITE) {
        apply_commands(r, entry, &c, proposal);
        kv_cut_apply(r, entry->index, &c);
    } else if (c.kind >= RANGE_CMD_SEAL)
        kv_seal_apply(r, proposal);
    else if (c.kind >= RANGE_CMD_RESTORE_BEGIN)
        kv_restore_apply(r, &c);
    else {
        r->applied.is_meta_dirty = r->is_route_dirty = true;
        if (r->range.frozen != 0)
            kv_safe_time_reset(r);
    }
    kv_propose_answer(r, proposal, OUTCOME_OK);
}

/* Logs a change of members on every node, so that operators can follow it. Replayed entries are old
 * and not logged. */
static void log_members(const struct kv_replica *r)
{
    unsigned voters = 0;
    char id[RANGE_ID_TEXT];
    if (r->applied.config->is_joint || r->applied.index < r->applied.boot_commit)
        return;
    for (size_t i = 0; i < r->applied.config->count; i++)
        voters += (r->applied.config->member[i].role & RAFT_VOTER) != 0;
    range_id_format(r->range_id, id);
    log_line(r->loop->kv->conf.log, LOG_LEVEL_INFO, "kv.range.members",
             "range %s %s: %u voters, %u learners", r->home->store->name, id, voters,
             (unsigned)r->applied.config->count - voters);
}

static void apply_config(struct kv_replica *r, const struct raft_entry *entry)
{
    struct raft_config *c = raft_config_decode(entry->payload);
    must(c != NULL); /* raft has already decoded it */
    mem_free(r->applied.config);
    r->applied.config = c;
    log_members(r);
    range_config_changed(&r->range);
    r->applied.is_meta_dirty = r->is_route_dirty = true;
}

/* Applies the next committed entry. The new applied index is written in the same batch as its
 * rows. */
static void apply_entry(struct kv_replica *r, const struct raft_entry *entry)
{
    struct kv_entry *proposal = kv_propose_match(r, entry->index, entry->term);
    must(entry->index == r->applied.index + 1); /* invariants 3 and 10 */
    must(entry->index <= r->raft.log.commit && entry->index <= r->raft.log.stable);
    /* A new leader may apply its first proposal in one step with the first entry of its term. */
    if (proposal && !r->is_leader_announced)
        kv_replica_announce_leadership(r);
    if (entry->type == RAFT_ENTRY_DATA)
        apply_data(r, entry, proposal);
    else if (entry->type == RAFT_ENTRY_CONFIG)
        apply_config(r, entry);
    if (kv_replica_is_stopped(r))
        return;
    r->applied.index = entry->index;
    r->applied.term = entry->term;
    list_del(&r->applied.link);
    list_push_back(&r->home->rows.dirty, &r->applied.link);
    if (engine_batch_bytes(kv_home_batch(r->home)) > ROWS_BYTES)
        kv_home_flush(r->home);
    r->applied.is_unreported = true;
    if (r->loading.needs_reload && !r->loading.is_paused)
        kv_load_begin(r);
    r->loading.needs_reload = false;
}

/* Copies an entry, to apply it when the load or merge that pauses the replica has ended. */
static void defer_entry(struct kv_replica *r, const struct raft_entry *entry)
{
    if (entry->index <= r->applied.index)
        return; /* the snapshot that is being loaded contains it */
    r->loading.deferred = mem_grow(r->loading.deferred, &r->loading.deferred_cap,
                                   r->loading.deferred_count + 1, sizeof(struct raft_entry *));
    struct raft_entry *copy = STR_PACK(entry, &entry->payload);
    copy->buffer = NULL;
    r->loading.deferred[r->loading.deferred_count++] = copy;
}

/* After a series of entries: tells the host that the effects are complete, reports a replica that
 * has caught up as ready, and lets the machine propose its own commands. */
static void apply_end(struct kv_replica *r)
{
    const struct kv_host *h = &r->home->store->conf.host;
    if (r->applied.has_effects && h->effects_end) {
        struct kv_range_view v;
        kv_replica_view(r, &v);
        h->effects_end(h->arg, &v);
    }
    r->applied.has_effects = false;
    if (r->loading.is_loaded && !r->is_ready)
        kv_replica_set_ready(r, /*is_ready=*/true);
    if (r->applied.is_unreported)
        kv_replica_tick_soon(r);
}

/* Applies the entries that a raft step has committed, or defers them while the replica is
 * paused. */
void kv_apply(struct kv_replica *r, const struct raft_out *out)
{
    for (size_t i = 0; i < out->apply_count && !kv_replica_is_stopped(r); i++)
        if (r->loading.is_paused || kv_merge_pause_for_handoff(r, &out->apply[i]))
            defer_entry(r, &out->apply[i]);
        else
            apply_entry(r, &out->apply[i]);
    apply_end(r);
}

/* Applies the deferred entries, until one of them pauses the replica again. */
void kv_apply_resume(struct kv_replica *r)
{
    size_t done = 0;
    while (done < r->loading.deferred_count && !r->loading.is_paused && !kv_replica_is_stopped(r) &&
           !kv_merge_pause_for_handoff(r, r->loading.deferred[done])) {
        if (r->loading.deferred[done]->index >
            r->applied.index) /* a snapshot may have replaced it in the meantime */
            apply_entry(r, r->loading.deferred[done]);
        mem_free(r->loading.deferred[done]);
        done++;
    }
    r->loading.deferred_count -= done;
    if (done > 0)
        memmove(r->loading.deferred, r->loading.deferred + done,
                r->loading.deferred_count * sizeof(struct raft_entry *));
    apply_end(r);
}
