/* Gets new rows for the replicas whose rows are damaged.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Such a replica keeps its id, its log and its vote. It applies entries as long as it can.
 * 2. It asks any intact replica for a snapshot. Raft takes no part, so appends go on.
 * 3. Its old rows stay until the new ones are complete. Then it applies its own log from their index.
 * 4. It may win an election, as it may be the only one with the last entries. It then hands over to a voter
 *    with better rows. */
#include "kv/replica/peer_priv.h"
#include "kv/recovery/recovery_priv.h"
#include "kv/recovery/snapshot_priv.h"
#include "kv/step/step_priv.h"

#define ASK_USEC (2 * USEC_SEC)
#define ALONE_USEC (3 * USEC_SEC) /* a new leader knows its members and their descriptors by then */

/* --- the state of the rows */

/* The only replica of a range in a halted store still answers from its memory. */
static void rows_update(struct kv_replica *r)
{
    const struct kv_store *s = r->home->store;
    if (engine_state_is_halted(s->state) && raft_config_get(&r->raft)->count > 1)
        kv_replica_stop(r, "its store cannot be written");
    if (kv_replica_is_stopped(r)) /* a sleeping range has no other step that tells the clients */
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_APPLIED});
    else if (kv_spans_have_hole(s, &r->spaces, &r->range.bounds, NULL))
        kv_replica_set_rows(r, RANGE_ROWS_HOLED);
    else
        kv_replica_set_rows(r, engine_state_is_damaged(s->state, NULL) ? RANGE_ROWS_SUSPECT
                                                                       : RANGE_ROWS_INTACT);
}

/* --- other replicas */

/* The member with the best rows that are better than ours; the leader among equals. NULL: none. */
static const struct raft_member *best_member(const struct kv_replica *r, bool must_vote,
                                             enum range_rows *out_rows)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    const struct raft_member *best = NULL;
    struct raft_status st = raft_status_get(&r->raft);
    *out_rows = r->damage.rows;
    for (const struct raft_member *m = c->member; m < c->member + c->count; m++) {
        struct range_descriptor d;
        struct raft_peer p;
        if (m->id == r->id || (must_vote && !raft_config_is_voter(c, m->id)) ||
            !kv_range_directory_of_node(r->home, r->range_id, &m->store, &d) ||
            d.replica != m->id || d.version.boundary == 0)
            continue;
        if (raft_peer_get(&r->raft, m->id, &p) && p.match < st.base)
            continue; /* it needs a snapshot itself */
        if (d.rows < *out_rows || (best && d.rows == *out_rows && m->id == st.leader)) {
            best = m;
            *out_rows = d.rows;
        }
    }
    return best;
}

static void hand_over(struct kv_replica *r)
{
    enum range_rows rows;
    const struct raft_member *to = best_member(r, /*must_vote=*/true, &rows);
    if (to && kv_replica_is_leader(r))
        kv_replica_step(r, &(struct raft_event){.kind = RAFT_EV_TRANSFER, .peer = to->id});
}

static bool needs_rows(const struct kv_replica *r)
{
    const struct kv_store *s = r->home->store;
    return r->damage.rows >= RANGE_ROWS_HOLED && !r->life.is_closed && !r->loading.is_paused &&
           !engine_state_is_damaged(s->state, NULL) && !kv_store_is_replacing(s);
}

/* Applying a split or a merge again would concern the neighbour too. */
bool kv_refill_accepts(const struct kv_replica *r, const struct range *range)
{
    return needs_rows(r) && range->version.boundary >= r->range.version.boundary;
}

static void ask(struct kv_replica *r, const struct uuid *node, usec_t now)
{
    struct buf id = {0};
    if (!needs_rows(r) || kv_snapshot_receiver_is_running(r) || now < r->recovery.damage.ask_at)
        return;
    r->recovery.damage.ask_at = now + ASK_USEC;
    buf_put_varint(&id, r->id);
    kv_peer_send(r->loop, node, kv_shard(r->home->store, r->range_id), KV_WIRE_FRAME_REFILL, r->tag,
                 NULL, buf_str(&id));
    buf_deinit(&id);
}

/* A follower leaves the verdict to its leader, which knows more about the members. */
static enum kv_remedy seek_rows(struct kv_replica *r, usec_t now)
{
    enum range_rows rows;
    struct uuid leader = kv_replica_leader(r);
    const struct raft_member *source = best_member(r, /*must_vote=*/false, &rows);
    bool has_source = source && rows <= RANGE_ROWS_SUSPECT;
    if (has_source)
        ask(r, &source->store, now);
    if (has_source || (!kv_replica_is_leader(r) && kv_node_is_live(r->loop, &leader)))
        r->recovery.damage.alone_since = 0;
    else if (r->recovery.damage.alone_since == 0)
        r->recovery.damage.alone_since = now;
    bool is_only_one = raft_config_get(&r->raft)->count == 1 && kv_replica_is_leader(r);
    if (r->recovery.damage.alone_since == 0 ||
        (now < r->recovery.damage.alone_since + ALONE_USEC && !is_only_one))
        return KV_REMEDY_COPY;
    return engine_state_is_damaged(r->home->store->state, NULL) ? KV_REMEDY_REBUILD
                                                                : KV_REMEDY_SALVAGE;
}

static enum kv_remedy replica_upkeep(struct kv_replica *r, usec_t now)
{
    rows_update(r);
    if (r->damage.rows == RANGE_ROWS_INTACT)
        return KV_REMEDY_NONE;
    if (r->recovery.damage.is_salvaging)
        return KV_REMEDY_SALVAGE;
    hand_over(r);
    return seek_rows(r, now);
}

void kv_refill_upkeep(struct kv_home *h, usec_t now)
{
    struct kv *kv = h->store->kv;
    struct kv_finding worst = {
        kv_damaged_remedy(h, now),
        "a log is damaged, and the other live replicas may lack its last entries"};
    bool is_decided = true;
    if (engine_state_is_damaged(h->store->state, worst.what) && worst.remedy == KV_REMEDY_NONE)
        worst.remedy = KV_REMEDY_COPY;
    list_each_item (r, &h->loop->replicas, struct kv_replica, link) {
        if (r->home != h || r->life.is_closed || !r->has_range)
            continue;
        enum kv_remedy remedy = replica_upkeep(r, now);
        if (remedy > worst.remedy) {
            worst.remedy = remedy;
            kv_replica_finding(r, worst.what);
        }
        r->recovery.damage.remedy = remedy;
        is_decided &= remedy != KV_REMEDY_COPY || r->recovery.damage.alone_since == 0;
    }
    if (is_decided) /* an operator may ask right after a scrub or a start */
        kv_salvage_if_requested(h);
    pthread_mutex_lock(&kv->recovery.damage_mutex);
    h->recovery.damage = worst;
    pthread_mutex_unlock(&kv->recovery.damage_mutex);
}

enum kv_remedy kv_damage_get(struct kv *kv, struct buf *out_what)
{
    const struct kv_home *worst = NULL;
    enum kv_remedy remedy = KV_REMEDY_NONE;
    pthread_mutex_lock(&kv->recovery.damage_mutex);
    for (unsigned i = 0; i < kv->store_count; i++)
        for (const struct kv_home *h = kv->store[i]->home; h < kv->store[i]->home + kv->loop_count;
             h++)
            if (h->recovery.damage.remedy > remedy) {
                worst = h;
                remedy = h->recovery.damage.remedy;
            }
    if (worst && out_what)
        buf_printf(out_what, "%s (%s)", worst->store->name, worst->recovery.damage.what);
    pthread_mutex_unlock(&kv->recovery.damage_mutex);
    return remedy;
}

bool kv_store_has_damage(const struct kv_store *s)
{
    bool has_damage = false;
    pthread_mutex_lock(&s->kv->recovery.damage_mutex);
    for (const struct kv_home *h = s->home; h < s->home + s->kv->loop_count; h++)
        has_damage |= h->recovery.damage.remedy != KV_REMEDY_NONE;
    pthread_mutex_unlock(&s->kv->recovery.damage_mutex);
    return has_damage;
}
