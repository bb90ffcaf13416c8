/* The hash of the state of a machine, by which replicas compare themselves.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "inbox/queues/expiry_priv.h"
#include "inbox/groups/group_priv.h"
#include "inbox/machine_priv.h"
#include "inbox/queues/payload_priv.h"

#define STATE_SEED 0x696e626f78u /* fixed, because processes compare their hashes */

static void hash_mix(uint64_t *h, uint64_t v)
{
    *h = hash_u64(*h ^ v) + 1;
}

/* qos0_first: the first seq of a QoS 0 queue, else 0. A queue without expiry has the hash of format 3. */
static uint64_t hash_ring(const struct inbox_ring *r, uint64_t qos0_first)
{
    uint64_t h = r->count;
    for (size_t i = 0; i < r->count; i++) {
        const struct inbox_item *item = inbox_ring_at(r, i);
        hash_mix(&h, qos0_first != 0 ? item->seq - qos0_first - i : item->publisher);
        hash_mix(&h, qos0_first != 0 ? item->expires_ms : item->exchange);
        hash_mix(&h, qos0_first != 0 ? (item->run << 16) + item->count - 1 : item->floor);
        hash_mix(&h, item->size);
        hash_mix(&h, item->phase);
        hash_mix(&h, item->shared != NULL
                         ? hash_bytes(item->shared->id, INBOX_SHARED_ID_LEN, STATE_SEED)
                         : 0);
    }
    return h;
}

static uint64_t hash_live(const struct inbox_session *s)
{
    struct inbox_live room;
    const struct inbox_live *l = inbox_live_view(s, &room);
    uint64_t h = 0, sum = 0;
    if (l == NULL)
        return 0;
    hash_mix(&h, hash_ring(&l->queue, 0));
    hash_mix(&h, hash_ring(&l->qos0, s->qos0_acked + 1));
    hash_mix(&h, l->counted.disk_bytes);
    hash_mix(&h, l->acked_offset);
    hash_mix(&h, l->end_offset);
    hash_mix(&h, inbox_dedup_hash(l->dedup));
    hash_mix(&h, l->group != NULL ? inbox_group_hash(l->group) : 0);
    for (size_t i = 0; i < l->note_count; i++) {
        const struct inbox_note *note = &l->note[i];
        hash_mix(&h, (note->seq << 2 | note->phase) + ((uint64_t)note->done_before << 48));
        if (note->shared != NULL)
            hash_mix(&h, hash_bytes(note->shared->id, INBOX_SHARED_ID_LEN, STATE_SEED));
    }
    for (size_t i = 0; i < l->seen_count; i++) {
        hash_mix(&h, l->seen[i].publisher);
        hash_mix(&h, l->seen[i].exchange);
        hash_mix(&h, l->seen[i].floor);
    }
    for (size_t i = 0; i < l->inbound_count; i++) {
        const struct inbox_inbound *inbound = &l->inbound[i];
        sum += hash_bytes(inbound->assigned.p, inbound->assigned.n,
                          inbound->exchange << 16 ^ inbound->packet_id);
        /* 0 in format 6, whose hashes 0.3.0 compares */
        sum += inbound->exchange *
               (inbound->claim + 2 * inbound->counter + inbound->is_routed + inbound->content +
                4 * inbound->reserved_by + 8 * inbound->track + 2 * (uint64_t)inbound->is_unused);
    }
    hash_mix(&h, sum + inbox_segments_hash(l->segments) + inbox_holds_sum(s).hash);
    return h;
}

/* Hashes everything that replicas must agree on. Parts without a fixed order are added up, so that
 * their order does not matter. */
static uint64_t hash_session(const struct inbox_session *s)
{
    uint64_t h = hash_str(inbox_session_client(s), hash_str(inbox_session_tenant(s), STATE_SEED));
    const uint64_t v[] = {s->incarnation, s->attach_seq,    s->created_hlc,      s->detached_hlc,
                          s->acked,       s->next,          s->qos0_acked,       s->qos0_next,
                          s->byte_max,    s->exchange_next, s->expiry_sec,       s->limit,
                          s->window,      s->sub_count,     s->qos0_drop_oldest, s->sent,
                          s->token,       s->dropped};
    for (size_t i = 0; i < countof(v); i++)
        hash_mix(&h, v[i]);
    if (s->is_bound) /* other sessions have the same hash as in earlier releases */
        hash_mix(&h, INBOX_FLAG_BOUND);
    if (s->settled_hlc != 0)
        hash_mix(&h, s->settled_hlc);
    if (s->is_caught_up)
        hash_mix(&h, INBOX_FLAG_CAUGHT_UP);
    if (s->owner_entry != NULL) {
        hash_mix(&h, hash_bytes(&s->owner_entry->owner.node, sizeof s->owner_entry->owner.node,
                                STATE_SEED));
        hash_mix(&h, s->owner_entry->owner.epoch);
        hash_mix(&h, s->owner_entry->owner.shard);
    }
    if (s->will != NULL) {
        hash_mix(&h, s->will->delay_sec + s->will->alive_hlc);
        hash_mix(&h, hash_bytes(s->will->message, s->will->len, STATE_SEED));
    }
    if (inbox_presence_of(s).n > 0)
        hash_mix(&h, hash_str(inbox_presence_of(s), STATE_SEED));
    struct str rest = inbox_subs_encoded(s);
    struct inbox_sub sub;
    uint64_t sum = 0;
    while (inbox_sub_next(&rest, &sub))
        sum += hash_str(sub.filter, (uint64_t)sub.sub_id << 8 | sub.options);
    hash_mix(&h, sum + inbox_replay_hash(s) + inbox_seen_set_hash(s));
    hash_mix(&h, hash_str(inbox_session_user(s), STATE_SEED));
    hash_mix(&h, hash_live(s));
    return h;
}

uint64_t inbox_state_hash(void *arg)
{
    const struct inbox_machine *m = arg;
    uint64_t sum = inbox_garbage_hash(m) + inbox_payloads_sum(m).hash;
    size_t at = 0;
    for (const struct inbox_session *s; (s = map_next(&m->by_name, &at)) != NULL;)
        sum += hash_session(s);
    for (size_t i = 0; i < inbox_pending_wills(m)->count; i++) {
        const struct inbox_pending_will *w =
            container_of(inbox_pending_wills(m)->slot[i].node, struct inbox_pending_will, retry);
        sum += hash_str(w->message.view, hash_str(w->client.view, w->id ^ w->incarnation)) ^
               hash_bytes(w->assigned.p, w->assigned.n, w->id) ^ w->event.n ^ w->alive_hlc;
    }
    at = 0;
    for (const struct inbox_shared_message *shared;
         (shared = map_next(inbox_shared_all(m), &at)) != NULL;)
        sum += hash_bytes(shared->id, INBOX_SHARED_ID_LEN, shared->refs) ^ shared->size;
    return hash_u64(sum);
}
