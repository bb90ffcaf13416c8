/* Read leases: a write is answered only when every node that reads its local copy has applied it.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every node may read its local state machine without asking the leader (safe_time.c). A node may
 * do so for CONTACT_STALENESS_USEC after a request to the leader. The leader's answer is the lease.
 * Until the lease ends, the leader does not answer writes that this node has not applied. So every
 * local reader sees all answered writes. A node that hangs or is cut off delays writes only until
 * its lease ends. The method follows Moraru, Andersen, Kaminsky, "Paxos Quorum Leases", with one
 * lease for each reader.
 *
 *   follower -> leader: READ with the follower's applied index
 *   leader -> follower: the answer, which is the lease
 *   follower -> leader: APPLIED after each write
 *
 * 1. The leader counts the lease from the arrival of the request: the answer may wait for a quorum, and then
 * has the commit index of that moment. The follower counts from its sending, which is earlier.
 * 2. A new leader does not know the leases of the former one. Therefore it waits for all members
 * during the first lease period.
 * 3. Nodes of older versions do not report what they have applied. The leader does not wait for
 * them.
 * 4. A replica that was removed from the range keeps its lease until it ends, also under a new leader.
 * 5. The process may have hung since the turn began. Therefore leases use
 * net_loop_input_now.
 * 6. A lease that is requested after the commit of an entry delays no answer to it, because the reader
 * must apply the entry before it uses that lease. A reader whose disk hangs keeps asking. */
#include "kv/replica/peer_priv.h"
#include "kv/requests/requests_priv.h"

struct kv_lease_holder {
    uint64_t id; /* replica id */
    uint64_t applied;
    usec_t until;      /* end of its lease, or of one from the former leader; 0: it has none */
    bool has_reported; /* it reports what it has applied */
};

static struct kv_lease_holder *holder_find(const struct kv_replica *r, uint64_t id)
{
    for (size_t i = 0; i < r->requests.lease.count; i++)
        if (r->requests.lease.reader[i].id == id)
            return &r->requests.lease.reader[i];
    return NULL;
}

static struct kv_lease_holder *holder_add(struct kv_replica *r, uint64_t id)
{
    r->requests.lease.reader =
        mem_grow(r->requests.lease.reader, &r->requests.lease.cap, r->requests.lease.count + 1,
                 sizeof(struct kv_lease_holder));
    struct kv_lease_holder *holder = &r->requests.lease.reader[r->requests.lease.count++];
    *holder = (struct kv_lease_holder){.id = id};
    return holder;
}

/* Returns when the last lease ends that delays the answer to this entry; 0: the answer can be
 * sent. */
usec_t kv_lease_blocked_until(const struct kv_replica *r, const struct kv_entry *e)
{
    usec_t now = kv_loop_now(r->loop), until = 0;
    for (size_t i = 0; i < r->requests.lease.count; i++) {
        const struct kv_lease_holder *holder = &r->requests.lease.reader[i];
        if (holder->id != r->id && holder->until > now && holder->applied < e->index &&
            holder->until > until)
            until = holder->until;
    }
    return now < e->leases_end_at ? usec_min(until, e->leases_end_at) : 0;
}

/* Answers applied entries in order, until one must wait for a reader that has a lease and has not
 * applied it. */
static void answer_unblocked(struct kv_replica *r)
{
    while (!list_empty(&r->requests.lease.unanswered)) {
        struct kv_entry *e = container_of(r->requests.lease.unanswered.next, struct kv_entry, link);
        usec_t until = kv_lease_blocked_until(r, e);
        if (until) {
            net_timer_set(r->loop->net, &r->requests.lease.timer, until);
            return;
        }
        kv_entry_answer(r, e, OUTCOME_OK);
    }
    net_timer_del(r->loop->net, &r->requests.lease.timer);
}

static void on_lease_expired(void *arg, usec_t now)
{
    (void)now;
    answer_unblocked(arg);
}

void kv_lease_init(struct kv_replica *r)
{
    list_init(&r->requests.lease.unanswered);
    net_timer_init(&r->requests.lease.timer, on_lease_expired, r);
}

void kv_lease_deinit(struct kv_replica *r)
{
    while (!list_empty(&r->requests.lease.unanswered))
        kv_entry_answer(r, container_of(r->requests.lease.unanswered.next, struct kv_entry, link),
                        OUTCOME_E_UNKNOWN);
    net_timer_del(r->loop->net, &r->requests.lease.timer);
    r->requests.lease.reader = mem_free(r->requests.lease.reader);
    r->requests.lease.count = r->requests.lease.cap = 0;
}

/* A new leader does not know the leases of the former one, so it assumes that every member has
 * one. */
void kv_lease_on_elected(struct kv_replica *r)
{
    const struct raft_config *c = raft_config_get(&r->raft);
    usec_t now = kv_loop_input_now(r->loop);
    r->requests.lease.count = 0;
    for (size_t i = 0; i < c->count; i++)
        holder_add(r, c->member[i].id)->until = usec_add(now, CONTACT_LEASE_USEC);

    /* The former leader has renewed the lease of a removed replica until the commit of the removal. */
    if (now < r->requests.lease.removal_until)
        holder_add(r, /*id=*/0)->until = usec_add(now, CONTACT_LEASE_USEC);
}

void kv_lease_on_members_changed(struct kv_replica *r)
{
    size_t count = raft_config_get(&r->raft)->count;
    if (count < r->requests.lease.member_count)
        r->requests.lease.removal_until =
            usec_add(kv_loop_input_now(r->loop), 2 * CONTACT_LEASE_USEC);
    r->requests.lease.member_count = count;
}

/* Holds back the answer to an applied entry while a reader with a lease lacks it, or an earlier
 * entry waits. Returns false if the caller must answer now. */
bool kv_lease_defer_answer(struct kv_replica *r, struct kv_entry *e)
{
    bool is_first = list_empty(&r->requests.lease.unanswered);
    if (!r->home->store->conf.has_safe_time || list_empty(&e->batches))
        return false;
    e->leases_end_at = usec_add(kv_loop_input_now(r->loop), CONTACT_LEASE_USEC);
    if (is_first && kv_lease_blocked_until(r, e) == 0)
        return false;
    list_del(&e->link);
    list_push_back(&r->requests.lease.unanswered, &e->link);
    if (is_first)
        answer_unblocked(r);
    return true;
}

/* Starts or renews the read lease of a follower whose ReadIndex request has arrived. Older
 * versions do not report their applied index, and get none. */
void kv_lease_grant(struct kv_replica *r, uint64_t reader)
{
    struct kv_lease_holder *holder = holder_find(r, reader);
    if (holder && holder->has_reported)
        holder->until = usec_add(kv_loop_input_now(r->loop), CONTACT_LEASE_USEC);
}

/* Sends a follower's new applied index to the leader, which delays its answers to writes until
 * then. */
void kv_lease_report_applied(struct kv_replica *r)
{
    struct raft_status st = raft_status_get(&r->raft);
    if (!r->home->store->conf.has_safe_time || st.leader == r->id ||
        (r->requests.lease.reported == r->applied.index &&
         r->requests.lease.reported_term == st.term))
        return;
    struct uuid leader = kv_replica_leader(r), no_leader = {{0}};
    if (uuid_eq(&leader, &no_leader))
        return;
    struct buf body = {0};
    r->requests.lease.reported = r->applied.index;
    r->requests.lease.reported_term = st.term;
    buf_put_varint(&body, r->id);
    buf_put_varint(&body, r->applied.index);
    kv_peer_send(r->loop, &leader, kv_shard(r->home->store, r->range_id), KV_WIRE_FRAME_APPLIED,
                 r->tag, NULL, buf_str(&body));
    buf_deinit(&body);
}

/* At the leader: records a follower's applied index, and answers the writes that waited for it. */
void kv_lease_reader_applied(struct kv_replica *r, uint64_t reader, uint64_t applied)
{
    if (!r->home->store->conf.has_safe_time || !kv_replica_is_leader(r))
        return;
    struct kv_lease_holder *holder = holder_find(r, reader);
    if (!holder)
        holder = holder_add(r, reader);
    holder->has_reported = true;
    if (holder->applied < applied)
        holder->applied = applied;
    answer_unblocked(r);
}
