/* Takes the messages of a shared subscription from its queue (inbox/group.h) for one connection.
 *
 * A leased message is a job. What happens to it depends on the QoS at which the client gets it:
 *
 *   QoS 0   waiting -> written, and finished
 *   QoS 1   waiting -> in flight -> finished by PUBACK
 *   QoS 2   waiting -> claimed -> passed on to the session
 *
 * No other member may get a QoS 2 message once its delivery has begun [MQTT-4.8.2-4, -5]. So the queue
 * first pins the lease to the session. A persistent session gets the message through its inbox. The
 * job is finished when the client has the message, so it counts against the window, and no other
 * member overtakes it in a lane of $oshare.
 *
 * 1. A member has at most one command and one fetch in progress. A failed command is repeated.
 * 2. It takes its leases in the order of their numbers.
 * 3. A member that the queue has removed is replaced by a new one, and stays only for its jobs.
 * 4. The next connection of the client waits until the queue knows what this one has acknowledged.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/member_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/output_priv.h"
#include "broker/report/loss_priv.h"
#include "broker/report/report_priv.h"
#include "dist/index.h"

/* A member holds this many jobs, and as many more as it has recently finished in PERIOD_USEC. So a
 * slow member leaves the backlog to others, even if its Receive Maximum is large. */
#define WINDOW_MIN 16u
#define PERIOD_USEC (500 * USEC_MSEC)
#define BYTES_MAX                                                                                  \
    ((size_t)256 << 10) /* of the messages in memory; further leases are fetched later */
#define RETRY_USEC (200 * USEC_MSEC)
#define VERIFY_USEC (10 * USEC_SEC) /* the queue cannot tell a node that it takes for dead */

struct job {
    struct list link;
    struct broker_member *member;
    struct codec_msg *msg; /* NULL: in flight */
    uint64_t number;
    uint64_t end_seq; /* QoS 2: behind its seq in the session; 0: not read from the inbox yet */
    struct stores_lease lease; /* its holder points to holder_bytes */
    char holder_bytes[];
};

struct broker_member {
    struct broker_member *next; /* of the connection */
    struct broker_conn *conn;   /* referenced */
    struct broker_member_options options;
    uint64_t id;
    uint64_t incarnation, attach_seq;    /* 0: it has not joined */
    uint64_t next_number, known_number;  /* the next lease to take; the queue has those below */
    uint64_t fetch_known_number, credit; /* known_number when the fetch began; as last sent */
    /* Jobs. to_claim: for the next command. claimed: in a command. storing: passed on to a session. */
    struct list waiting, in_flight, to_claim, claimed, storing;
    size_t job_count, bytes;
    struct buf finished;  /* leases that the queue has not confirmed as finished */
    size_t finished_sent; /* bytes of them in the current command */
    uint64_t passed_on;   /* jobs of earlier connections that the session may still have */
    uint64_t session_head;
    uint32_t recent[2]; /* jobs that were finished in this and the previous period */
    usec_t period_start;
    uint64_t return_from; /* with is_stopping: the first lease that it has not used */
    void (*done)(void *arg);
    void *arg;
    bool is_stopping, is_stop_sent, is_leave_sent, is_removed;
    bool is_busy, is_fetching, is_join_sent;
    bool has_failed, must_verify; /* both are for the timer */
    bool delays_detach;
    size_t name_len;
    char name[]; /* of the queue */
};

static struct str filter_of(const struct broker_member *m)
{
    return str_view(m->name + 1, m->name_len - 1);
}

static struct stores_session ref_of(const struct broker_member *m)
{
    return (struct stores_session){m->conn->tenant->name.view, str_view(m->name, m->name_len),
                                   m->incarnation, m->attach_seq};
}

static bool member_eq(const void *item, const void *key)
{
    return ((const struct broker_member *)item)->id == *(const uint64_t *)key;
}

static void timer_arm(struct broker_loop *l, usec_t span)
{
    usec_t at = usec_add(broker_loop_now(l), span);
    net_timer_set_by(l->net, &l->deliver.members.timer, at);
}

static void retry_later(struct broker_member *m)
{
    m->has_failed = true;
    timer_arm(m->conn->loop, RETRY_USEC);
}

/* ---- jobs ---- */

static struct job *first_job(const struct list *jobs)
{
    return list_first(jobs, struct job, link);
}

static void job_move(struct job *job, struct list *to)
{
    list_del(&job->link);
    list_push_back(to, &job->link);
}

static void job_release_message(struct job *job)
{
    if (!job->msg)
        return;
    job->member->bytes -= job->lease.size;
    budget_return(&job->member->conn->tenant->memory, job->lease.size);
    job->msg = codec_msg_unref(job->msg);
}

static void job_free(struct job *job)
{
    job_release_message(job);
    job->member->job_count--;
    list_del(&job->link);
    mem_free(job);
}

static void jobs_free(struct list *jobs)
{
    list_each (jobs, it)
        job_free(container_of(it, struct job, link));
}

static void job_take(struct broker_member *m, const struct stores_delivery *d)
{
    struct job *job = mem_alloc(sizeof(*job) + d->lease.holder.n);
    *job = (struct job){
        .member = m, .msg = codec_msg_keep(d->msg), .number = d->seq, .lease = d->lease};
    if (d->lease.holder.n)
        memcpy(job->holder_bytes, d->lease.holder.p, d->lease.holder.n);
    job->lease.holder.p = job->holder_bytes;
    list_push_back(&m->waiting, &job->link);
    budget_force_charge(&m->conn->tenant->memory, d->lease.size);
    m->bytes += d->lease.size;
    m->job_count++;
    m->next_number = d->seq + 1;
}

static void job_finish(struct job *job)
{
    struct broker_member *m = job->member;
    stores_group_put_finished(&m->finished, job->number, job->lease.size);
    m->recent[0]++;
    job_free(job);
}

static void record_loss(const struct broker_member *m, struct str client)
{
    broker_loss_record(m->conn->loop, &(struct broker_loss){.tenant = m->conn->tenant->name.view,
                                                            .client = client,
                                                            .count = 1,
                                                            .cause = BROKER_LOSS_SESSION_ENDED});
}

/* ---- beginning and ending ---- */

static struct broker_member *member_new(struct broker_conn *c, struct str filter,
                                        const struct broker_member_options *options)
{
    struct broker_loop *l = c->loop;
    struct broker_member *m = mem_new(sizeof(*m) + 1 + filter.n);
    m->conn = c;
    m->options = *options;
    m->id = rng_u64(net_loop_rng(l->net)) ^ hash_u64(l->broker->conf.epoch);
    m->next_number = 1;
    if (c->deliver.reader) { /* the inbox may have jobs of an earlier connection */
        uint64_t unread = c->deliver.reader->known_seq - c->deliver.reader->next_seq;
        uint64_t max = options->qos == 2 ? session_window_size(c->session) : 0;
        m->passed_on = unread < max ? unread : max;
        m->session_head = c->deliver.reader->next_seq;
    }
    struct list *lists[] = {&m->waiting, &m->in_flight, &m->to_claim, &m->claimed, &m->storing};
    for (size_t i = 0; i < countof(lists); i++)
        list_init(lists[i]);
    m->name_len = 1 + filter.n;
    m->name[0] = STORES_GROUP_PREFIX[0];
    memcpy(m->name + 1, filter.p, filter.n);
    m->next = c->deliver.members;
    c->deliver.members = m;
    map_put(&l->deliver.members.by_id, m->id, m);
    broker_conn_ref(c);
    broker_conn_mark_dirty(c);
    timer_arm(l, VERIFY_USEC);
    return m;
}

/* Ends the waits of SUBACK, UNSUBACK and the detach. */
static void end_waits(struct broker_member *m)
{
    void (*done)(void *) = m->done;
    m->done = NULL;
    if (done)
        done(m->arg);
    if (m->delays_detach && (m->is_removed || m->has_failed)) {
        m->delays_detach = false;
        broker_conn_packet_end(m->conn);
    }
}

/* The caller drops the reference to the connection. */
static void member_free(struct broker_member *m)
{
    struct broker_member **at = &m->conn->deliver.members;
    while (*at != m)
        at = &(*at)->next;
    *at = m->next;
    struct list *lists[] = {&m->waiting, &m->in_flight, &m->to_claim, &m->claimed, &m->storing};
    for (size_t i = 0; i < countof(lists); i++)
        jobs_free(lists[i]);
    must(map_del(&m->conn->loop->deliver.members.by_id, m->id, m));
    buf_deinit(&m->finished);
    mem_free(m);
}

/* Takes no further jobs, and gives up those that have not begun. */
static void member_stop(struct broker_member *m)
{
    if (m->is_stopping)
        return;
    const struct job *unused = first_job(&m->waiting);
    m->return_from = unused ? unused->number : m->next_number;
    m->is_stopping = true;
    jobs_free(&m->waiting);
    broker_conn_mark_dirty(m->conn);
}

/* The leases of the member return to the group when it has left, and a new one takes its place. */
static void member_replace(struct broker_member *m)
{
    if (!m->is_stopping)
        (void)member_new(m->conn, filter_of(m), &m->options);
    member_stop(m);
}

/* The queue no longer has the member. It may have executed an earlier attempt to claim jobs. */
static void member_removed(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    m->is_removed = true;
    member_replace(m);
    jobs_free(&m->to_claim);
    broker_conn_mark_dirty(c);
    if (m->is_busy)
        return;
    if (!list_empty(&m->claimed) && !session_is_persistent(c->session) && c->is_open)
        broker_conn_kick_for_store(c);
    jobs_free(&m->claimed);
}

/* ---- passing jobs on ---- */

/* Returns the result of session_deliver. job: NULL unless the message has QoS 1 for this client. */
static int send_to_client(struct broker_member *m, const struct codec_msg *msg, uint8_t qos,
                          struct job *job)
{
    struct broker_conn *c = m->conn;
    struct session_delivery d = {.msg = msg,
                                 .qos = qos,
                                 .is_retain_as_published = m->options.is_as_published,
                                 .lease = job,
                                 .sub_id = &m->options.sub_id,
                                 .sub_id_count = m->options.sub_id != 0};
    if (qos > 0)
        broker_output_note_stored(c, msg);
    return broker_deliver_to(c, &d);
}

/* The lane of the queue acts as the publisher of a stored job, so that the inbox recognises a
 * repetition by another member. */
static uint64_t publisher_of(const struct job *job)
{
    return hash_u64(job->member->incarnation + (job->lease.seq >> 56)) | 1;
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
    struct job *job = arg;
    struct broker_member *m = job->member;
    struct stores_receiver holder;
    uint32_t sub_id;
    broker_conn_mark_dirty(m->conn);
    if (r->outcome != OUTCOME_OK) {
        job_free(job);
        member_replace(m);
        return;
    }
    if (r->gone)
        record_loss(m, stores_group_holder(job->lease.holder, &holder, &sub_id)
                           ? holder.client
                           : session_client_id(m->conn->session));
    if (r->stored && job->lease.holder.n == 0)
        job_release_message(job); /* finish_stored continues */
    else
        job_finish(job);
}

/* Finishes the stored jobs that the session has delivered, or that it will not deliver now. */
static void finish_stored(struct broker_member *m)
{
    const struct broker_conn *c = m->conn;
    for (struct job *job; (job = first_job(&m->storing)) != NULL && !job->msg; job_finish(job)) {
        bool is_unread = job->end_seq == 0 && c->deliver.reader != NULL;
        bool is_over = is_unread
                           ? m->must_verify && is_session_idle(c) /* purged */
                           : job->end_seq <= session_head_seq(c->session) || is_session_idle(c);
        if (!is_over && c->is_open && !m->is_removed)
            return;
    }
}

/* The session reads its jobs in order, so the unread ones are at the end of the list. */
void broker_member_on_read(struct broker_conn *c, const struct stores_delivery *d)
{
    for (struct broker_member *m = c->deliver.members; m; m = m->next)
        for (struct list *it = m->storing.prev; it != &m->storing; it = it->prev) {
            struct job *job = container_of(it, struct job, link);
            if (job->end_seq != 0)
                break;
            if (job->lease.seq == d->msg->exchange && publisher_of(job) == d->msg->incarnation)
                job->end_seq = d->seq + 1;
        }
}

static struct stores_receiver own_session_of(const struct broker_member *m)
{
    const struct broker_conn *c = m->conn;
    return (struct stores_receiver){
        .client = session_client_id(c->session),
        .incarnation = c->deliver.reader ? c->deliver.reader->incarnation : 0,
        .qos = 2,
        .options = m->options.is_as_published ? 2 | DIST_OPTION_AS_PUBLISHED : 2,
        .sub_id_count = m->options.sub_id != 0,
        .sub_id = &m->options.sub_id};
}

/* Stores a pinned job in the inbox of its holder. */
static void store_for(struct job *job, const struct stores_receiver *holder)
{
    struct broker_member *m = job->member;
    struct codec_msg copy;
    memcpy(&copy, job->msg, sizeof(copy));
    atomic_init(&copy.refs, 0);
    copy.incarnation = publisher_of(job);
    copy.exchange = job->lease.seq;
    job_move(job, &m->storing);
    stores_insert(m->conn->loop->stores, m->conn->tenant->name.view, &copy,
                  &(struct stores_origin){.floor = job->lease.floor, .is_moved = true}, holder, 1,
                  store_done, job);
}

/* The queue has recorded that the delivery of these jobs begins. */
static void pass_claimed_on(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    struct stores_receiver own = own_session_of(m);
    for (struct job *job; (job = first_job(&m->claimed)) != NULL;) {
        if (session_is_persistent(c->session)) {
            store_for(job, &own);
            continue;
        }
        job_move(job, &m->storing);
        if (c->is_open)
            (void)send_to_client(m, job->msg, 2, NULL);
        else
            record_loss(m, own.client);
        job->end_seq = session_offered_seq(c->session);
        job_release_message(job);
    }
}

/* Begins the first waiting job. Returns false if it must go on waiting. */
static bool job_begin(struct broker_member *m, struct job *job)
{
    struct broker_conn *c = m->conn;
    struct stores_receiver holder;
    uint32_t sub_id;
    uint8_t qos = job->msg->qos < m->options.qos ? job->msg->qos : m->options.qos;
    if (stores_group_holder(job->lease.holder, &holder, &sub_id)) {
        store_for(job, &holder);
        return true;
    }
    if (!broker_rights_may_read(c, job->msg->topic)) { /* the rules have changed: others take it */
        broker_report_topic(c, EVENT_SUB_ACTION_DISALLOW, filter_of(m), "");
        member_stop(m);
        return false;
    }
    struct session_out *out = broker_output_prepare(c);
    if (qos != 1 && session_is_stalled(c->session, out)) {
        broker_conn_request_drained(c, out);
        return false;
    }
    if (qos == 2) {
        job_move(job, &m->to_claim);
        return true;
    }
    job_move(job, &m->in_flight);
    int r = send_to_client(m, job->msg, qos, qos == 1 ? job : NULL);
    if (r == SESSION_DELIVER_E_FULL) {
        list_del(&job->link);
        list_push_front(&m->waiting, &job->link);
    } else if (r == 0 && qos == 1) {
        job_release_message(job);
    } else {
        job_finish(job);
    }
    return r != SESSION_DELIVER_E_FULL;
}

void broker_member_acknowledged(void *lease)
{
    struct job *job = lease;
    broker_conn_mark_dirty(job->member->conn);
    job_finish(job);
}

/* ---- fetching ---- */

static void fetch_done(void *arg, const struct stores_fetched *r)
{
    struct broker_member *m = arg;
    m->is_fetching = false;
    broker_conn_mark_dirty(m->conn);
    if (r->outcome == OUTCOME_E_NO_SESSION || r->outcome == OUTCOME_E_CONFLICT)
        member_removed(m);
    else if (r->outcome != OUTCOME_OK)
        retry_later(m);
    if (r->outcome != OUTCOME_OK || m->is_stopping)
        return;
    m->must_verify = false;
    for (size_t i = 0; i < r->count; i++)
        job_take(m, &r->delivery[i]);
    if (r->count == 0 && m->next_number < m->fetch_known_number) /* they were purged */
        m->next_number = m->fetch_known_number;
}

static void fetch_if_needed(struct broker_member *m)
{
    if (m->is_fetching || m->is_stopping || m->bytes >= BYTES_MAX ||
        (m->next_number >= m->known_number && !m->must_verify))
        return;
    struct stores_session ref = ref_of(m);
    m->is_fetching = true;
    m->fetch_known_number = m->known_number;
    stores_fetch(m->conn->loop->stores, &ref, /*is_qos0=*/false, m->next_number, SESSION_WINDOW_MAX,
                 fetch_done, m);
}

bool broker_member_on_leased(void *arg, unsigned loop, const struct stores_leased *leased)
{
    struct broker_loop *l = &((struct broker *)arg)->loop[loop];
    struct broker_member *m =
        map_find(&l->deliver.members.by_id, leased->member_id, member_eq, &leased->member_id);
    const struct stores_delivery *d = leased->delivery;
    if (!m || (m->attach_seq != 0 &&
               (m->incarnation != leased->incarnation || m->attach_seq != leased->attach_seq)))
        return false;
    if (d && d->seq == 0) {
        if (m->conn->is_open && broker_rights_may_read(m->conn, d->msg->topic))
            (void)send_to_client(m, d->msg, 0, NULL);
        else if (m->conn->is_open)
            broker_inbox_reader_record_denied(m->conn, /*is_qos0=*/true);
        return true;
    }
    if (leased->next_number == 0 && m->attach_seq != 0) {
        member_removed(m);
        return true;
    }
    if (m->known_number < leased->next_number)
        m->known_number = leased->next_number;
    if (m->attach_seq == 0) /* it fetches when the answer to its join has come */
        m->must_verify = true;
    else if (d && d->seq == m->next_number && !m->is_fetching && !m->is_stopping &&
             m->bytes < BYTES_MAX)
        job_take(m, d);
    broker_conn_mark_dirty(m->conn);
    return true;
}

/* ---- commands ---- */

/* The session acknowledges its QoS 2 messages of the group like its own ones. So this is only an upper
 * bound, which falls whenever the session finishes any message. */
static void passed_on_update(struct broker_member *m)
{
    const struct broker_conn *c = m->conn;
    uint64_t head = session_head_seq(c->session);
    uint64_t finished = head > m->session_head ? head - m->session_head : 0;
    bool is_idle = is_session_idle(c);
    m->passed_on = is_idle || finished > m->passed_on ? 0 : m->passed_on - finished;
    m->session_head += finished;
}

/* The number up to which the member may get leases. */
static uint64_t credit_of(struct broker_member *m)
{
    usec_t now = broker_loop_now(m->conn->loop), age = usec_until(m->period_start, now);
    if (age >= PERIOD_USEC) {
        m->recent[1] = age < 2 * PERIOD_USEC ? m->recent[0] : 0;
        m->recent[0] = 0;
        m->period_start = now;
    }
    passed_on_update(m);
    uint64_t window = session_window_size(m->conn->session), held = m->job_count + m->passed_on;
    uint64_t by_rate = WINDOW_MIN + (m->recent[0] > m->recent[1] ? m->recent[0] : m->recent[1]);
    window = by_rate < window ? by_rate : window;
    return m->next_number - 1 + (window > held ? window - held : 0);
}

static void command_done(void *arg, enum outcome outcome)
{
    struct broker_member *m = arg;
    m->is_busy = false;
    broker_conn_mark_dirty(m->conn);
    if (outcome == OUTCOME_OK) {
        buf_drop(&m->finished, m->finished_sent);
        pass_claimed_on(m);
        m->is_removed |= m->is_leave_sent;
    } else if (outcome_is_temporary(outcome) && !m->is_removed) {
        m->credit = 0;
        m->is_stop_sent = m->is_leave_sent = false;
        retry_later(m);
    } else {
        member_removed(m);
    }
    if (!m->is_stopping || m->is_stop_sent || outcome != OUTCOME_OK)
        end_waits(m);
}

static void join_done(void *arg, enum outcome outcome, const struct stores_leased *joined)
{
    struct broker_member *m = arg;
    m->is_busy = false;
    broker_conn_mark_dirty(m->conn);
    if (outcome == OUTCOME_OK) {
        m->incarnation = joined->incarnation;
        m->attach_seq = joined->attach_seq;
        m->known_number = joined->next_number;
    } else {
        retry_later(m);
    }
    if (!m->is_stopping || outcome != OUTCOME_OK)
        end_waits(m);
}

static void send_join(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    if (!stores_has_long_queues(c->loop->stores)) { /* publishers choose a member themselves */
        retry_later(m);
        end_waits(m);
        return;
    }
    m->is_busy = m->is_join_sent = true;
    m->credit = credit_of(m);
    struct stores_join join = {.tenant = c->tenant->name.view,
                               .group = str_view(m->name, m->name_len),
                               .client = session_client_id(c->session),
                               .member_id = m->id,
                               .connected_at = c->opened_hlc,
                               .credit = m->credit};
    stores_group_join(c->loop->stores, &join, join_done, m);
}

/* Claims the jobs that wait for it, and repeats the claims of a failed command. */
static void claims_put(struct broker_member *m, struct buf *pinned)
{
    for (struct job *job; (job = first_job(&m->to_claim)) != NULL;)
        job_move(job, &m->claimed);
    list_each (&m->claimed, it)
        stores_group_put_pinned(pinned, container_of(it, struct job, link)->number);
}

static void send_progress_if_any(struct broker_member *m)
{
    uint64_t credit = m->is_stopping ? 0 : credit_of(m);
    bool is_leaving = m->is_stopping && m->job_count == 0;
    if (credit <= m->credit && m->finished.n == 0 && list_empty(&m->to_claim) &&
        list_empty(&m->claimed) && m->is_stopping == m->is_stop_sent && !is_leaving)
        return;
    struct buf pinned = {0};
    struct stores_session ref = ref_of(m);
    struct stores_receiver own = own_session_of(m);
    claims_put(m, &pinned);
    m->finished_sent = m->finished.n;
    m->credit = credit > m->credit ? credit : m->credit;
    m->is_stop_sent = m->is_stopping;
    m->is_leave_sent = is_leaving;
    m->is_busy = true;
    stores_group_progress(m->conn->loop->stores, &ref,
                          &(struct stores_progress){.credit = credit,
                                                    .finished = buf_str(&m->finished),
                                                    .pinned = buf_str(&pinned),
                                                    .holder = &own,
                                                    .return_from = m->return_from,
                                                    .is_leaving = is_leaving},
                          command_done, m);
    buf_deinit(&pinned);
}

/* In the old data format, the messages of a group went to the inboxes of its members. They are older
 * than those in its queue. */
static bool may_have_older_messages(const struct broker_conn *c)
{
    const struct broker_inbox_reader *reader = c->deliver.reader;
    return reader && !reader->is_past_old_format && reader->next_seq < reader->known_seq;
}

/* Does what the state of the member allows. Returns false when it can be freed. */
static bool member_advance(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    bool may_begin = c->subscribing == 0 && !may_have_older_messages(c);
    for (struct job *job; may_begin && (job = first_job(&m->waiting)) != NULL;)
        if (!job_begin(m, job))
            break;
    finish_stored(m);
    if (m->is_stopping && !m->is_join_sent)
        m->is_removed = true;
    if (m->is_removed) {
        end_waits(m);
        return m->is_busy || m->is_fetching || m->job_count > 0;
    }
    if (m->has_failed)
        return true;
    if (m->attach_seq != 0)
        fetch_if_needed(m);
    if (!m->is_busy && m->attach_seq != 0)
        send_progress_if_any(m);
    else if (!m->is_busy)
        send_join(m);
    return true;
}

void broker_member_turn_end(struct broker_conn *c)
{
    broker_conn_ref(c);
    for (struct broker_member *m = c->deliver.members, *next; m; m = next) {
        bool is_needed = member_advance(m);
        next = m->next;
        if (is_needed)
            continue;
        member_free(m);
        broker_conn_unref(c);
    }
    broker_conn_unref(c);
}

/* ---- subscriptions ---- */

static struct broker_member *member_find(const struct broker_conn *c, struct str filter)
{
    struct broker_member *m = c->deliver.members;
    while (m && (m->is_stopping || !str_eq(filter_of(m), filter)))
        m = m->next;
    return m;
}

/* Calls done when the next command of the member has ended. m is NULL if there is nothing to wait
 * for. */
static void wait_for(struct broker_member *m, void (*done)(void *arg), void *arg)
{
    if (m && !m->done && !m->has_failed) {
        m->done = done;
        m->arg = arg;
    } else if (done) {
        done(arg);
    }
}

void broker_member_subscribe(struct broker_conn *c, struct str filter,
                             const struct broker_member_options *options, void (*done)(void *arg),
                             void *arg)
{
    struct broker_member *m = member_find(c, filter);
    c->deliver.member_changes++;
    if (m)
        m->options = *options;
    wait_for(m || !c->is_open ? NULL : member_new(c, filter, options), done, arg);
}

void broker_member_unsubscribe(struct broker_conn *c, struct str filter, void (*done)(void *arg),
                               void *arg)
{
    struct broker_member *m = member_find(c, filter);
    c->deliver.member_changes++;
    if (m)
        member_stop(m);
    wait_for(m, done, arg);
}

void broker_member_reauthorize(struct broker_conn *c)
{
    if (c->deliver.reader->has_denied_group)
        broker_member_resume_later(c);
    c->deliver.reader->has_denied_group = false;
    for (struct broker_member *m = c->deliver.members; m; m = m->next)
        if (!m->is_stopping && !broker_member_is_allowed(c, filter_of(m), m->options.qos))
            member_stop(m);
}

void broker_member_conn_ended(struct broker_conn *c)
{
    for (struct broker_member *m = c->deliver.members; m; m = m->next) {
        member_stop(m);
        jobs_free(&m->in_flight);
        jobs_free(&m->to_claim);
        broker_conn_mark_dirty(c);
        m->delays_detach = !m->is_removed && !m->has_failed;
        if (m->delays_detach)
            broker_conn_packet_begin(c);
    }
}

/* ---- the loop ---- */

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    bool is_verify_due = now >= l->deliver.members.verify_at;
    size_t at = 0;
    if (is_verify_due)
        l->deliver.members.verify_at = usec_add(now, VERIFY_USEC);
    for (struct broker_member *m; (m = map_next(&l->deliver.members.by_id, &at)) != NULL;) {
        if (m->has_failed || is_verify_due)
            broker_conn_mark_dirty(m->conn);
        m->has_failed = false;
        m->must_verify |= is_verify_due;
    }
    if (l->deliver.members.by_id.count > 0)
        net_timer_set(l->net, &l->deliver.members.timer, l->deliver.members.verify_at);
}

void broker_member_on_verify(void *arg, unsigned loop)
{
    struct broker_loop *l = &((struct broker *)arg)->loop[loop];
    l->deliver.members.verify_at = 0;
    timer_arm(l, 0);
}

void broker_member_init(struct broker_loop *l)
{
    net_timer_init(&l->deliver.members.timer, on_timer, l);
}

void broker_member_deinit(struct broker_loop *l)
{
    size_t at;
    for (struct broker_member *m; at = 0, (m = map_next(&l->deliver.members.by_id, &at)) != NULL;)
        member_free(m);
    map_deinit(&l->deliver.members.by_id);
    net_timer_del(l->net, &l->deliver.members.timer);
}
