/* Passes the QoS 2 jobs of a member on to its session.
 *
 * No other member may get a QoS 2 message once its delivery has begun [MQTT-4.8.2-4, -5]. So the queue
 * first pins the lease to the session. A persistent session gets the message through its inbox. The
 * job is finished when the client has the message, so it counts against the window, and no other
 * member overtakes it in a lane of $oshare.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/member_qos2_priv.h"

#include "base/hash.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/report/loss_priv.h"
#include "dist/index.h"

static void record_loss(const struct broker_member *m, struct str client)
{
    broker_loss_record(m->conn->loop, &(struct broker_loss){.tenant = m->conn->tenant->name.view,
                                                            .client = client,
                                                            .count = 1,
                                                            .cause = BROKER_LOSS_SESSION_ENDED});
}

/* The lane of the queue acts as the publisher of a stored job, so that the inbox recognises a
 * repetition by another member. */
static uint64_t publisher_of(const struct broker_job *job)
{
    return hash_u64(job->member->incarnation + broker_job_lane(job)) | 1;
}

static bool is_session_idle(const struct broker_conn *c)
{
    const struct broker_inbox_reader *reader = c->deliver.reader;
    return session_head_seq(c->session) == session_offered_seq(c->session) &&
           session_queue_count(c->session) == 0 &&
           (!reader || reader->next_seq >= reader->known_seq);
}

static void store_done(void *arg, const struct stores_inserted *r)
{
    struct broker_job *job = arg;
    struct broker_member *m = job->member;
    struct stores_receiver holder;
    uint32_t sub_id;
    broker_member_wake(m);
    if (r->outcome != OUTCOME_OK) {
        broker_job_free(job);
        broker_member_stop(m, /*needs_successor=*/true);
        return;
    }
    if (r->gone)
        record_loss(m, stores_group_holder(job->lease.holder, &holder, &sub_id)
                           ? holder.client
                           : session_client_id(m->conn->session));

    /* An insert that is repeated after a failover finds its own first copy, which the client still lacks. */
    if ((r->stored || r->duplicate) && job->lease.holder.n == 0)
        broker_job_release_message(job); /* broker_member_finish_stored continues */
    else
        broker_job_finish(job, MEMBER_DONE);
}

/* A stored job has not reached the idle session. Either its push was lost, or an operator has purged the
 * session. Only the inbox knows which, and other members must not overtake a job that is still there. */
static void look_for_unread_jobs(struct broker_conn *c)
{
    if (!broker_inbox_reader_look(c))
        return;

    list_each_item (m, &c->deliver.members->awake, struct broker_member, awake_link)
        list_each_item (job, &m->machine.jobs[MEMBER_PASSED_ON], struct broker_job, base.link)
            job->is_looked_for = job->msg == NULL && job->end_seq == 0;
}

void broker_member_on_inbox_end(struct broker_conn *c)
{
    if (!broker_member_exists(c))
        return;

    list_each_item (m, &c->deliver.members->awake, struct broker_member, awake_link)
        list_each_item (job, &m->machine.jobs[MEMBER_PASSED_ON], struct broker_job, base.link)
            if (job->is_looked_for && job->end_seq == 0) {
                broker_job_finish(job, MEMBER_DONE);
                broker_member_wake(m);
            }
}

/* Finishes the stored jobs that the session has delivered, or that it will not deliver now. */
void broker_member_finish_stored(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    bool may_deliver = c->is_open && m->machine.state != MEMBER_GONE;
    struct broker_job *job;
    while ((job = broker_job_first(m, MEMBER_PASSED_ON)) != NULL && !job->msg) {
        bool is_unread = job->end_seq == 0 && session_is_persistent(c->session);
        if (may_deliver && is_unread) {
            if (m->machine.fetch == MEMBER_FETCH_DUE && is_session_idle(c))
                look_for_unread_jobs(c);
            return;
        }

        if (may_deliver && job->end_seq > session_head_seq(c->session) && !is_session_idle(c))
            return;
        broker_job_finish(job, MEMBER_DONE);
    }
}

static uint64_t unread_hash(const struct codec_msg *stored)
{
    return hash_u64(stored->incarnation + stored->exchange) | 1;
}

static bool is_stored_as(const void *item, const void *key)
{
    const struct broker_job *job = item;
    const struct codec_msg *stored = key;
    return job->lease.seq == stored->exchange && publisher_of(job) == stored->incarnation;
}

/* A member and its successor may have stored the same job. */
void broker_member_on_read(struct broker_conn *c, const struct stores_delivery *d)
{
    const struct map *unread = &c->deliver.members->unread;
    for (struct broker_job *job;
         (job = map_find(unread, unread_hash(d->msg), is_stored_as, d->msg)) != NULL;) {
        job->end_seq = d->seq + 1;
        broker_job_forget_unread(job);
    }
}

struct stores_receiver broker_member_own_session(const struct broker_member *m)
{
    const struct broker_conn *c = m->conn;
    return (struct stores_receiver){
        .client = session_client_id(c->session),
        .incarnation = session_is_persistent(c->session) ? c->deliver.reader->incarnation : 0,
        .qos = 2,
        .options = m->options.is_as_published ? 2 | DIST_OPTION_AS_PUBLISHED : 2,
        .sub_id_count = m->options.sub_id != 0,
        .sub_id = &m->options.sub_id};
}

/* Stores a pinned job in the inbox of its holder. */
void broker_job_store_for(struct broker_job *job, const struct stores_receiver *holder)
{
    struct broker_member *m = job->member;
    struct codec_msg copy;
    memcpy(&copy, job->msg, sizeof(copy));
    atomic_init(&copy.refs, 0);
    copy.incarnation = publisher_of(job);
    copy.exchange = job->lease.seq;
    broker_job_move(job, MEMBER_PASSED_ON);
    job->unread_hash = unread_hash(&copy);
    map_put(&m->conn->deliver.members->unread, job->unread_hash, job);

    stores_insert(
        m->conn->loop->stores, m->conn->tenant->name.view, &copy,
        &(struct stores_origin){.floor = job->lease.floor, .is_moved = true, .is_awaited = true},
        holder, 1, store_done, job);
}

/* The queue has recorded that the delivery of these jobs begins. */
void broker_member_pass_claimed_on(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    struct stores_receiver own = broker_member_own_session(m);
    for (struct broker_job *job; (job = broker_job_first(m, MEMBER_CLAIMED)) != NULL;) {
        if (session_is_persistent(c->session)) {
            broker_job_store_for(job, &own);
            continue;
        }
        broker_job_move(job, MEMBER_PASSED_ON);
        if (c->is_open)
            (void)broker_member_send(m, job->msg, 2, NULL);
        else
            record_loss(m, own.client);
        job->end_seq = session_offered_seq(c->session);
        broker_job_release_message(job);
    }
}

void broker_member_passed_on_init(struct broker_member *m)
{
    const struct broker_inbox_reader *reader = m->conn->deliver.reader;
    if (!session_is_persistent(m->conn->session) || m->options.qos < 2)
        return;
    uint64_t unread = reader->known_seq - reader->next_seq;
    uint64_t max = session_window_limits(m->conn->session).max;
    m->passed_on = unread < max ? unread : max;
    m->session_head = reader->next_seq;
}

/* The session acknowledges its QoS 2 messages of the group like its own ones. So this is only an upper
 * bound, which falls whenever the session finishes any message. */
void broker_member_passed_on_update(struct broker_member *m)
{
    const struct broker_conn *c = m->conn;
    uint64_t head = session_head_seq(c->session);
    uint64_t finished = head > m->session_head ? head - m->session_head : 0;
    bool is_idle = is_session_idle(c);
    m->passed_on = is_idle || finished > m->passed_on ? 0 : m->passed_on - finished;
    m->session_head += finished;
}
