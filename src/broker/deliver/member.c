/* Takes the messages of a shared subscription or a named queue (inbox/group.h) for one connection.
 *
 * A leased message is a job. What happens to it depends on the QoS at which the client gets it:
 *
 *   QoS 0   waiting -> written, and finished
 *   QoS 1   waiting -> in flight -> finished by PUBACK
 *   QoS 2   waiting -> claimed -> passed on to the session (member_qos2.c)
 *
 * queue_reader.c has what differs for a named queue.
 *
 * 1. A member has at most one command and one fetch in progress. A failed command is repeated.
 * 2. It takes its leases in the order of their numbers.
 * 3. A member that the queue has removed is replaced by a new one, and stays only for its jobs.
 * 4. The next connection of the client waits until the queue knows what this one has acknowledged.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/job_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/output_priv.h"
#include "broker/deliver/queue_reader_priv.h"
#include "broker/report/report_priv.h"

/* A member holds this many jobs, and as many more as it has recently finished in PERIOD_USEC. So a
 * slow member leaves the backlog to others, even if its Receive Maximum is large. */
#define WINDOW_MIN 16u
#define PERIOD_USEC (500 * USEC_MSEC)
#define BYTES_MAX                                                                                  \
    ((size_t)256 << 10) /* of the messages in memory; further leases are fetched later */
/* A single reader takes nothing from others. It holds more, so that it does not wait for the log. */
#define SINGLE_FACTOR 16u
#define RETRY_USEC (200 * USEC_MSEC)
#define VERIFY_USEC (10 * USEC_SEC) /* the queue cannot tell a node that it takes for dead */

static bool member_eq(const void *item, const void *key)
{
    return ((const struct broker_member *)item)->id == *(const uint64_t *)key;
}

static bool is_single(const struct broker_member *m)
{
    return m->reader && broker_queue_reader_is_single(m->reader);
}

static bool has_room(const struct broker_member *m)
{
    return m->bytes < BYTES_MAX * (is_single(m) ? SINGLE_FACTOR : 1);
}

static void timer_arm(struct broker_loop *l, usec_t span)
{
    usec_t at = usec_add(broker_loop_now(l), span);
    net_timer_set_by(l->net, &l->deliver.members.timer, at);
}

void broker_member_retry_later(struct broker_member *m)
{
    m->has_failed = true;
    timer_arm(m->conn->loop, RETRY_USEC);
}

/* ---- jobs ---- */

void broker_job_release_message(struct broker_job *job)
{
    if (!job->msg)
        return;
    job->member->bytes -= job->lease.size;
    budget_return(&job->member->conn->tenant->memory, job->lease.size);
    job->msg = codec_msg_unref(job->msg);
}

void broker_job_free(struct broker_job *job)
{
    broker_job_release_message(job);
    job->member->job_count--;
    list_del(&job->link);
    mem_free(job);
}

static void jobs_free(struct list *jobs)
{
    list_each (jobs, it)
        broker_job_free(container_of(it, struct broker_job, link));
}

static void job_take(struct broker_member *m, const struct stores_delivery *d)
{
    struct broker_job *job = mem_alloc(sizeof(*job) + d->lease.holder.n);
    *job = (struct broker_job){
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

void broker_job_finish(struct broker_job *job)
{
    struct broker_member *m = job->member;
    stores_group_put_finished(&m->finished, job->number, job->lease.size);
    m->recent[0]++;
    broker_job_free(job);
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
    if (str_has_prefix(filter, STR(CODEC_TOPIC_QUEUE)))
        m->reader = broker_queue_reader_new(m);
    m->next = c->deliver.members;
    c->deliver.members = m;
    map_put(&l->deliver.members.by_id, m->id, m);
    broker_conn_ref(c);
    broker_conn_mark_dirty(c);
    timer_arm(l, VERIFY_USEC);
    return m;
}

/* Ends the waits of SUBACK, UNSUBACK and the detach. */
void broker_member_end_waits(struct broker_member *m)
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
    broker_queue_reader_free(m->reader);
    struct list *lists[] = {&m->waiting, &m->in_flight, &m->to_claim, &m->claimed, &m->storing};
    for (size_t i = 0; i < countof(lists); i++)
        jobs_free(lists[i]);
    must(map_del(&m->conn->loop->deliver.members.by_id, m->id, m));
    buf_deinit(&m->finished);
    mem_free(m);
}

/* Takes no further jobs, and gives up those that have not begun. */
void broker_member_stop(struct broker_member *m)
{
    if (m->is_stopping)
        return;
    const struct broker_job *unused = broker_job_first(&m->waiting);
    m->return_from = unused ? unused->number : m->next_number;
    m->is_stopping = true;
    jobs_free(&m->waiting);
    broker_conn_mark_dirty(m->conn);
}

/* The leases of the member return to the group when it has left, and a new one takes its place. */
void broker_member_replace(struct broker_member *m)
{
    if (!m->is_stopping)
        (void)member_new(m->conn, broker_member_filter(m), &m->options);
    broker_member_stop(m);
}

/* The queue no longer has the member. It may have executed an earlier attempt to claim jobs. */
void broker_member_removed(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    if (m->reader)
        broker_queue_reader_removed(m->reader);
    m->is_removed = true;
    broker_member_replace(m);
    jobs_free(&m->to_claim);
    broker_conn_mark_dirty(c);
    if (m->is_busy)
        return;
    if (!list_empty(&m->claimed) && !session_is_persistent(c->session) && c->is_open)
        broker_conn_kick_for_store(c);
    jobs_free(&m->claimed);
}

/* ---- passing jobs on ---- */

int broker_member_send(struct broker_member *m, const struct codec_msg *msg, uint8_t qos,
                       struct broker_job *job)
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

/* Begins the first waiting job. Returns false if it must go on waiting. */
static bool job_begin(struct broker_member *m, struct broker_job *job)
{
    struct broker_conn *c = m->conn;
    struct stores_receiver holder;
    uint32_t sub_id;
    uint8_t qos = job->msg->qos < m->options.qos ? job->msg->qos : m->options.qos;
    if (stores_group_holder(job->lease.holder, &holder, &sub_id)) {
        broker_job_store_for(job, &holder);
        return true;
    }
    if (!broker_rights_may_read(c, job->msg->topic)) { /* the rules have changed: others take it */
        broker_report_topic(c, EVENT_SUB_ACTION_DISALLOW, broker_member_filter(m), "");
        broker_member_stop(m);
        return false;
    }
    struct session_out *out = broker_output_prepare(c);
    if (qos != 1 && session_is_stalled(c->session, out)) {
        broker_conn_request_drained(c, out);
        return false;
    }
    if (qos == 2) {
        broker_job_move(job, &m->to_claim);
        return true;
    }
    broker_job_move(job, &m->in_flight);
    int r = broker_member_send(m, job->msg, qos, qos == 1 ? job : NULL);
    if (r == SESSION_DELIVER_E_FULL) {
        list_del(&job->link);
        list_push_front(&m->waiting, &job->link);
    } else if (r == 0 && qos == 1) {
        broker_job_release_message(job);
    } else {
        broker_job_finish(job);
    }
    return r != SESSION_DELIVER_E_FULL;
}

void broker_member_acknowledged(void *lease, uint8_t reason)
{
    struct broker_job *job = lease;
    broker_conn_mark_dirty(job->member->conn);
    if (job->member->reader && reason >= 0x80)
        broker_queue_reader_refused(job->member->reader, job, reason);
    else
        broker_job_finish(job);
}

/* ---- fetching ---- */

static void fetch_done(void *arg, const struct stores_fetched *r)
{
    struct broker_member *m = arg;
    m->is_fetching = false;
    broker_conn_mark_dirty(m->conn);
    if (r->outcome == OUTCOME_E_NO_SESSION || r->outcome == OUTCOME_E_CONFLICT)
        broker_member_removed(m);
    else if (r->outcome != OUTCOME_OK)
        broker_member_retry_later(m);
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
    if (m->is_fetching || m->is_stopping || !has_room(m) ||
        (m->next_number >= m->known_number && !m->must_verify))
        return;
    struct stores_session ref = broker_member_ref(m);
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
            (void)broker_member_send(m, d->msg, 0, NULL);
        else if (m->conn->is_open)
            broker_inbox_reader_record_denied(m->conn, /*is_qos0=*/true);
        return true;
    }
    if (leased->next_number == 0 && m->attach_seq != 0) {
        broker_member_removed(m);
        return true;
    }
    if (m->known_number < leased->next_number)
        m->known_number = leased->next_number;
    if (m->attach_seq == 0) /* it fetches when the answer to its join has come */
        m->must_verify = true;
    else if (d && d->seq == m->next_number && !m->is_fetching && !m->is_stopping && has_room(m))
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
    bool is_idle = broker_member_is_session_idle(c);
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
    window = is_single(m) ? window * SINGLE_FACTOR : by_rate < window ? by_rate : window;
    return m->next_number - 1 + (window > held ? window - held : 0);
}

static void command_done(void *arg, enum outcome outcome)
{
    struct broker_member *m = arg;
    m->is_busy = false;
    broker_conn_mark_dirty(m->conn);
    if (outcome == OUTCOME_OK) {
        buf_drop(&m->finished, m->finished_sent);
        broker_member_pass_claimed_on(m);
        m->is_removed |= m->is_leave_sent;
    } else if (outcome_is_temporary(outcome) && !m->is_removed) {
        m->credit = 0;
        m->is_stop_sent = m->is_leave_sent = false;
        broker_member_retry_later(m);
    } else {
        broker_member_removed(m);
    }
    if (!m->is_stopping || m->is_stop_sent || outcome != OUTCOME_OK)
        broker_member_end_waits(m);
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
        broker_member_retry_later(m);
    }
    if (m->reader)
        broker_queue_reader_joined(m->reader, outcome);
    if (!m->is_stopping || outcome != OUTCOME_OK)
        broker_member_end_waits(m);
}

static void send_join(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    struct str definition = {0};
    if (m->reader && !broker_queue_reader_may_join(m->reader, &definition))
        return;
    if (!stores_has_long_queues(c->loop->stores)) { /* publishers choose a member themselves */
        broker_member_retry_later(m);
        broker_member_end_waits(m);
        return;
    }
    m->is_busy = m->is_join_sent = true;
    m->credit = credit_of(m);
    struct stores_join join = {.tenant = c->tenant->name.view,
                               .group = str_view(m->name, m->name_len),
                               .client = session_client_id(c->session),
                               .member_id = m->id,
                               .connected_at = c->opened_hlc,
                               .credit = m->credit,
                               .definition = definition};
    stores_group_join(c->loop->stores, &join, join_done, m);
}

/* Claims the jobs that wait for it, and repeats the claims of a failed command. */
static void claims_put(struct broker_member *m, struct buf *pinned)
{
    for (struct broker_job *job; (job = broker_job_first(&m->to_claim)) != NULL;)
        broker_job_move(job, &m->claimed);
    list_each (&m->claimed, it)
        stores_group_put_pinned(pinned, container_of(it, struct broker_job, link)->number);
}

/* True while the queue knows at least half of the credit that the member has left. */
static bool has_ample_credit(const struct broker_member *m, uint64_t credit)
{
    uint64_t taken = m->next_number - 1;
    return m->credit > taken && credit <= m->credit + (m->credit - taken);
}

static void send_progress_if_any(struct broker_member *m)
{
    uint64_t credit = m->is_stopping ? 0 : credit_of(m);
    bool is_leaving = m->is_stopping && m->job_count == 0;
    bool is_routine = list_empty(&m->to_claim) && list_empty(&m->claimed) &&
                      m->is_stopping == m->is_stop_sent && !is_leaving;
    if (is_routine && credit <= m->credit && m->finished.n == 0)
        return;
    /* shares a log entry with the messages of the tick */
    if (is_routine && !m->is_stopping && has_ample_credit(m, credit) &&
        broker_conn_mark_dirty_at_tick(m->conn))
        return;
    struct buf pinned = {0};
    struct stores_session ref = broker_member_ref(m);
    struct stores_receiver own = broker_member_own_session(m);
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
    for (struct broker_job *job; may_begin && (job = broker_job_first(&m->waiting)) != NULL;)
        if (m->reader ? !broker_queue_reader_begin(m->reader, job) : !job_begin(m, job))
            break;
    if (m->reader && may_begin)
        broker_queue_reader_notify(m->reader);
    broker_member_finish_stored(m);
    if (m->is_stopping && !m->is_join_sent)
        m->is_removed = true;
    if (m->is_removed) {
        broker_member_end_waits(m);
        return m->is_busy || m->is_fetching || m->job_count > 0 ||
               (m->reader && broker_queue_reader_is_busy(m->reader));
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
    while (m && (m->is_stopping || !str_eq(broker_member_filter(m), filter)))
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
    if (m && m->reader && m->attach_seq == 0) { /* the SUBACK needs its result */
        m->has_failed = false;
        broker_conn_mark_dirty(c);
        wait_for(m, done, arg);
        return;
    }
    wait_for(m || !c->is_open ? NULL : member_new(c, filter, options), done, arg);
}

uint8_t broker_member_refusal(const struct broker_conn *c, struct str filter)
{
    const struct broker_member *m = member_find(c, filter);
    return m ? broker_queue_reader_refusal(m->reader) : CODEC_MQTT_RC_UNSPECIFIED_ERROR;
}

void broker_member_unsubscribe(struct broker_conn *c, struct str filter, void (*done)(void *arg),
                               void *arg)
{
    struct broker_member *m = member_find(c, filter);
    c->deliver.member_changes++;
    if (m)
        broker_member_stop(m);
    wait_for(m, done, arg);
}

void broker_member_reauthorize(struct broker_conn *c)
{
    for (struct broker_member *m = c->deliver.members; m; m = m->next)
        if (m->reader && !m->is_stopping)
            broker_queue_reader_reauthorize(m->reader);
    if (!c->is_open || !session_is_persistent(c->session))
        return;
    if (c->deliver.reader->has_denied_group)
        broker_member_resume_later(c);
    c->deliver.reader->has_denied_group = false;
    for (struct broker_member *m = c->deliver.members; m; m = m->next)
        if (!m->reader && !m->is_stopping &&
            !broker_member_is_allowed(c, broker_member_filter(m), m->options.qos))
            broker_member_stop(m);
}

void broker_member_conn_ended(struct broker_conn *c, bool is_by_client)
{
    for (struct broker_member *m = c->deliver.members; m; m = m->next) {
        broker_member_stop(m);
        if (m->reader)
            broker_queue_reader_conn_ended(m->reader, is_by_client);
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
