/* Runs the machine of the module member for each shared subscription and named queue of a connection.
 * reader.c passes the jobs to the session.
 *
 * 1. The next connection of the client waits until the queue knows what this one has acknowledged.
 * 2. A member is awake while it has news, or depends on the session of its connection.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/member_priv.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "broker/deliver/backlog_priv.h"
#include "broker/deliver/failed_job_priv.h"
#include "broker/deliver/inbox_access_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/member_qos2_priv.h"
#include "broker/deliver/reader_priv.h"
#include "broker/deliver/role_priv.h"
#include "broker/deliver/terms_priv.h"
#include "broker/deliver/turn_priv.h"
#include "net/pace.h"

#define BYTES_MAX                                                                                  \
    ((size_t)256 << 10) /* of the messages in memory; further leases are fetched later */
/* A single reader takes nothing from others. It holds more, so that it does not wait for the log. */
#define SINGLE_FACTOR 16u
/* A restarted worker gives its library the handler together with the SUBSCRIBE. Until then the library
 * discards messages, and would empty the queue of the whole group. */
#define RETURN_WAIT_USEC USEC_SEC
#define COMMAND_BYTES 256u /* of a command without its names */
/* About a thousand commands. A replica may apply those of all loops of the cluster in one turn. */
#define WINDOW_BYTES capacity("commands of members", 256 << 10, 64)
#define OWN_WINDOW_BYTES (WINDOW_BYTES / 64)

/* The queue cannot tell a node that it takes for dead. */
#define VERIFY_USEC capacity("pause between checks of members", 10 * USEC_SEC, 100 * USEC_MSEC)

static bool member_eq(const void *item, const void *key)
{
    return ((const struct broker_member *)item)->id == *(const uint64_t *)key;
}

struct filter_key {
    const struct broker_conn *conn;
    struct str filter;
};

static uint64_t filter_hash(const struct broker_conn *c, struct str filter)
{
    return hash_str(filter, c->loop->broker->seed + c->conn_id);
}

static bool has_filter(const struct broker_member *m, const struct filter_key *key)
{
    return m->conn == key->conn && str_eq(broker_member_filter(m), key->filter);
}

static bool is_current(const void *item, const void *key)
{
    const struct broker_member *m = item;
    return (!member_has_stopped(&m->machine) || m->machine.needs_successor) && has_filter(m, key);
}

static bool is_refused(const void *item, const void *key)
{
    const struct broker_member *m = item;
    return m->refusal != 0 && has_filter(m, key);
}

static struct broker_member *find_by_filter(const struct broker_conn *c, struct str filter,
                                            map_eq *is_wanted)
{
    return map_find(&c->loop->deliver.members.by_filter, filter_hash(c, filter), is_wanted,
                    &(struct filter_key){c, filter});
}

static bool holds_more(const struct broker_member *m)
{
    return m->terms.is_single && m->options.qos > 0;
}

static bool has_room(const struct broker_member *m)
{
    return m->bytes < BYTES_MAX * (holds_more(m) ? SINGLE_FACTOR : 1);
}

static void timer_arm(struct broker_loop *l, usec_t span)
{
    usec_t at = usec_add(broker_loop_now(l), span);
    net_timer_set_by(l->net, &l->deliver.members.timer, at);
}

/* ---- beginning and ending ---- */

static void options_set(struct broker_member *m, const struct broker_member_options *options)
{
    str_set(&m->handled, options->handled);
    m->options = *options;
    m->options.handled = m->handled.view;
}

static void on_return_wait_over(void *member, usec_t now)
{
    (void)now;
    broker_member_wake(member);
}

static struct broker_members *members_ensure(struct broker_conn *c)
{
    if (c->deliver.members)
        return c->deliver.members;

    struct broker_members *members = mem_new(sizeof *members);
    list_init(&members->all);
    list_init(&members->awake);
    list_init(&members->unsent);
    c->deliver.members = members;
    return members;
}

static void members_free_if_empty(struct broker_conn *c)
{
    if (!list_empty(&c->deliver.members->all))
        return;

    map_deinit(&c->deliver.members->unread);
    c->deliver.members = mem_free(c->deliver.members);
}

static struct broker_member *member_create(struct broker_conn *c, struct str filter,
                                           const struct broker_member_options *options)
{
    struct broker_loop *l = c->loop;
    struct broker_member *m = mem_new(sizeof(*m) + 1 + filter.n);
    m->conn = c;
    options_set(m, options);
    m->id = rng_u64(net_loop_rng(l->net)) ^ hash_u64(l->broker->conf.epoch);
    member_init(&m->machine);
    broker_member_passed_on_init(m);
    m->name_len = 1 + filter.n;
    m->name[0] = STORES_GROUP_PREFIX[0];
    memcpy(m->name + 1, filter.p, filter.n);
    m->is_named = str_has_prefix(filter, STR(CODEC_TOPIC_QUEUE));
    list_init(&m->dead_letters);
    list_init(&m->waits);
    broker_turn_init(m);
    net_timer_init(&m->return_timer, on_return_wait_over, m);
    list_init(&m->awake_link);
    list_init(&m->unsent_link);
    list_push_back(&members_ensure(c)->all, &m->link);
    session_force_charge(c->session, sizeof *m + m->name_len);
    map_put(&l->deliver.members.by_filter, filter_hash(c, filter), m);
    map_put(&l->deliver.members.by_id, m->id, m);
    broker_conn_ref(c);
    broker_member_wake(m);
    timer_arm(l, VERIFY_USEC);
    return m;
}

/* The caller drops the reference to the connection. */
static void member_free(struct broker_member *m)
{
    list_del(&m->link);
    list_del(&m->awake_link);
    list_del(&m->unsent_link);
    session_uncharge_for_host(m->conn->session, sizeof *m + m->name_len);
    must(map_del(&m->conn->loop->deliver.members.by_filter,
                 filter_hash(m->conn, broker_member_filter(m)), m));

    list_pop_each (wait, &m->waits, struct broker_member_wait, link)
        mem_free(wait);
    broker_failed_jobs_free(m);
    net_timer_del(m->conn->loop->net, &m->turn.timer);
    net_timer_del(m->conn->loop->net, &m->return_timer);
    broker_topic_question_free(m->question);
    definition_queue_deinit(&m->terms);
    str_free(&m->definition);
    str_free(&m->handled);
    buf_deinit(&m->props);
    for (enum member_stage stage = 0; stage < MEMBER_STAGES; stage++)
        broker_jobs_free(m, stage);
    must(map_del(&m->conn->loop->deliver.members.by_id, m->id, m));
    member_deinit(&m->machine);
    mem_free(m);
}

static void create_successor(struct broker_member *m)
{
    if (m->machine.state == MEMBER_GONE)
        broker_turn_removed(m);
    if (m->conn->is_open)
        memcpy(member_create(m->conn, broker_member_filter(m), &m->options)->direct_lanes,
               m->direct_lanes, sizeof m->direct_lanes);
    broker_member_stop(m, /*needs_successor=*/false);
}

/* The queue no longer has the member. It may have executed an earlier attempt to claim jobs. */
static void give_up_claims(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    broker_jobs_free(m, MEMBER_TO_CLAIM);
    if (m->machine.command != MEMBER_NO_COMMAND)
        return;
    if (broker_job_first(m, MEMBER_CLAIMED) && !session_is_persistent(c->session) && c->is_open)
        broker_conn_kick_for_store(c);
    broker_jobs_free(m, MEMBER_CLAIMED);
}

/* ---- leases ---- */

void broker_member_acknowledged(void *lease, uint8_t reason, uint32_t overtaken)
{
    struct broker_job *job = lease;
    broker_member_wake(job->member);
    member_note_overtaken(&job->member->machine, overtaken);
    if (reason >= 0x80)
        broker_job_refused(job, reason);
    else
        broker_job_finish(job, MEMBER_DONE);
}

/* Also plans the next turn of the member. */
static enum member_answer take_outcome(struct broker_member *m, enum outcome outcome)
{
    broker_member_wake(m);
    if (outcome == OUTCOME_OK)
        return MEMBER_OK;
    broker_member_retry_later(m);
    bool is_final = outcome == OUTCOME_E_NO_SESSION || outcome == OUTCOME_E_CONFLICT ||
                    outcome == OUTCOME_E_LIMIT;
    return is_final ? MEMBER_REFUSED : MEMBER_TRY_AGAIN;
}

static void fetch_done(void *arg, const struct stores_fetched *r)
{
    struct broker_member *m = arg;
    member_fetched(&m->machine, take_outcome(m, r->outcome), r->count);
    for (size_t i = 0;
         r->outcome == OUTCOME_OK && m->machine.state == MEMBER_ACTIVE && i < r->count; i++)
        if (r->delivery[i].seq >= m->machine.next_number) /* member_go_back may have returned it */
            broker_job_take(m, &r->delivery[i]);
}

/* UNSUBACK does not wait for a queue that fails. That queue may still pass messages of QoS 0 to the member. */
static bool has_left_unconfirmed(const struct broker_member *m)
{
    bool is_leaving = m->machine.state == MEMBER_STOPPING || m->machine.state == MEMBER_WITHDRAWING;
    return is_leaving && !m->machine.needs_successor && list_empty(&m->waits);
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
        if (m->conn->is_open && !has_left_unconfirmed(m))
            broker_reader_push(m, d->msg);
        return true;
    }
    if (!d && leased->next_number <= m->machine.known_number) /* a reminder: messages wait */
        broker_role_check_group(m);
    if (leased->next_number == 0 && m->attach_seq != 0)
        member_removed(&m->machine);
    member_announce(&m->machine, leased->next_number);
    if (d && member_expects(&m->machine, d->seq) && has_room(m))
        broker_job_take(m, d);
    broker_member_wake(m);
    return true;
}

/* ---- commands ---- */

static void command_begin(struct broker_member *m, const struct member_command *command)
{
    member_send(&m->machine, command);
    m->command_bytes = COMMAND_BYTES + m->name_len + session_client_id(m->conn->session).n;
    m->conn->deliver.members->command_bytes += m->command_bytes;
    m->conn->loop->deliver.members.command_bytes += m->command_bytes;
}

static void command_end(struct broker_member *m, enum outcome outcome)
{
    m->conn->deliver.members->command_bytes -= m->command_bytes;
    m->conn->loop->deliver.members.command_bytes -= m->command_bytes;
    m->command_bytes = 0;
    member_answered(&m->machine, take_outcome(m, outcome));
}

static void command_done(void *arg, enum outcome outcome)
{
    struct broker_member *m = arg;
    command_end(m, outcome);
    if (outcome == OUTCOME_OK)
        broker_member_pass_claimed_on(m);
    if (m->machine.state != MEMBER_STOPPING || outcome != OUTCOME_OK)
        broker_member_end_waits(m);
}

static void join_done(void *arg, enum outcome outcome, const struct stores_leased *joined)
{
    struct broker_member *m = arg;
    command_end(m, outcome);
    m->refusal = outcome == OUTCOME_E_LIMIT ? CODEC_MQTT_RC_QUOTA_EXCEEDED : 0;
    m->options.member_max = 0; /* after SUBACK, it must not be refused */
    if (outcome == OUTCOME_OK) {
        m->incarnation = joined->incarnation;
        m->attach_seq = joined->attach_seq;
        member_announce(&m->machine, joined->next_number);
        broker_turn_joined(m);
    } else if (outcome == OUTCOME_E_NO_SESSION || outcome == OUTCOME_E_CONFLICT) {
        str_free(&m->definition); /* the queue has another one by now */
    }
    broker_role_check_group(m);
    if (m->machine.state != MEMBER_STOPPING)
        broker_member_end_waits(m);
}

static void send_join(struct broker_member *m, const struct member_command *command)
{
    struct broker_conn *c = m->conn;
    if (net_timer_is_set(&m->return_timer) || !broker_terms_prepare(m))
        return;
    command_begin(m, command);
    struct stores_join join = {.tenant = c->tenant->name.view,
                               .group = str_view(m->name, m->name_len),
                               .client = session_client_id(c->session),
                               .member_id = m->id,
                               .connected_at = c->opened_hlc,
                               .credit = command->credit,
                               .definition = m->definition.view,
                               .role = command->role,
                               .member_max =
                                   command->role != MEMBER_NO_ROLE ? m->options.member_max : 0};
    stores_group_join(c->loop->stores, &join, join_done, m);
}

static bool has_tight_limit(const struct broker_member *m)
{
    const struct broker_conn *c = m->conn;
    if (m->is_named)
        return broker_backlog_is_byte_limit_tight(m->terms.byte_max);
    return broker_backlog_is_byte_limit_tight(c->tenant->limits.queue_bytes_max) ||
           broker_backlog_is_count_limit_tight((uint64_t)c->settings->value.session_inbox_size);
}

static void send_progress(struct broker_member *m, const struct member_command *command)
{
    struct stores_session ref = broker_member_ref(m);
    struct stores_receiver own = broker_member_own_session(m);
    usec_t patience = command->may_wait ? net_pace_patience_max(m->conn->loop->net) : 0;
    command_begin(m, command);
    stores_group_progress(m->conn->loop->stores, &ref,
                          &(struct stores_progress){.credit = command->credit,
                                                    .role = command->role,
                                                    .finished = buf_str(&m->machine.finished),
                                                    .pinned = buf_str(&m->machine.pinned),
                                                    .holder = &own,
                                                    .subscriber_count = m->subscriber_count,
                                                    .return_from = m->machine.return_from,
                                                    .patience = patience,
                                                    .is_leaving = command->kind == MEMBER_LEAVE},
                          command_done, m);
    m->subscriber_count = 0;
}

/* A connection in ten thousand groups leaves all of them at once. So the commands of a loop share a window.
 * A connection passes a full one while it has little in it; otherwise its own answers continue it. */
static bool may_send_command(const struct broker_conn *c)
{
    return c->deliver.members->command_bytes < OWN_WINDOW_BYTES ||
           c->loop->deliver.members.command_bytes < WINDOW_BYTES;
}

static void send_requests(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    struct stores_session ref = broker_member_ref(m);
    if (has_room(m) && member_fetch(&m->machine))
        stores_fetch(c->loop->stores, &ref, /*is_qos0=*/false, m->machine.next_number,
                     SESSION_WINDOW_MAX, fetch_done, m);
    struct window_limits limits = session_window_limits(c->session);
    if (holds_more(m))
        limits.min = limits.max *= SINGLE_FACTOR;
    broker_member_passed_on_update(m);
    struct member_command command =
        member_plan(&m->machine, limits, m->passed_on, broker_loop_now(c->loop));
    if (has_tight_limit(m))
        command.may_wait = false;
    if (member_must_hurry(&m->machine))
        stores_hurry(c->loop->stores, &ref);
    if (command.kind == MEMBER_NO_COMMAND)
        return;

    if (!may_send_command(c)) {
        if (list_empty(&m->unsent_link))
            list_push_back(&c->deliver.members->unsent, &m->unsent_link);
    } else if (command.kind == MEMBER_JOIN) {
        send_join(m, &command);
    } else {
        send_progress(m, &command);
    }
}

/* In data format 1, the messages of a group went to the inboxes of its members. They are older
 * than those in its queue. */
static bool may_have_older_messages(const struct broker_conn *c)
{
    const struct broker_inbox_reader *reader = c->deliver.reader;
    return reader && !reader->is_past_old_format && reader->next_seq < reader->known_seq;
}

/* The members share the send window. They take turns, so that a backlog cannot starve the other queues. */
static void begin_jobs(struct broker_members *members)
{
    struct list ready;
    list_init(&ready);
    list_each_item (m, &members->awake, struct broker_member, awake_link) {
        broker_turn_notify(m);
        list_push_back(&ready, &m->ready);
    }
    list_pop_each (m, &ready, struct broker_member, ready) {
        struct broker_job *job = broker_job_first(m, MEMBER_WAITING);
        if (!job || !broker_reader_begin(m, job))
            continue;
        list_push_back(&ready, &m->ready);
        list_del(&m->awake_link);
        list_push_back(&members->awake, &m->awake_link);
    }
}

/* Tells whether it waits for something that wakes only its connection. */
static bool depends_on_session(const struct broker_member *m)
{
    return broker_job_first(m, MEMBER_WAITING) || broker_job_first(m, MEMBER_PASSED_ON) ||
           m->passed_on > 0 || broker_turn_is_notice_due(m) || m->machine.state == MEMBER_GONE;
}

static bool is_needed(const struct broker_member *m)
{
    return !member_is_done(&m->machine) || m->is_querying || m->turn.beat_count > 0 ||
           broker_topic_question_is_waiting(m->question);
}

/* Does what the state of the member allows. It may free it. */
static void member_advance(struct broker_member *m)
{
    struct broker_conn *c = m->conn;
    broker_member_finish_stored(m);
    if (m->machine.state != MEMBER_GONE) {
        send_requests(m);
    } else {
        give_up_claims(m);
        broker_member_end_waits(m);
    }

    if (!is_needed(m)) {
        member_free(m);
        broker_conn_unref(c);
    } else if (!m->has_news && !depends_on_session(m)) {
        list_del(&m->awake_link);
    }
}

void broker_member_turn_end(struct broker_conn *c)
{
    struct broker_members *members = c->deliver.members;
    broker_conn_ref(c);
    list_each_item (m, &members->awake, struct broker_member, awake_link) {
        m->has_news = false;
        if (m->machine.needs_successor)
            create_successor(m);
    }
    list_each_item (m, &members->awake, struct broker_member, awake_link)
        broker_role_update(m);

    if (c->subscribing == 0 && !may_have_older_messages(c))
        begin_jobs(members);

    /* Those that have waited come first, so that busy members cannot starve them. */
    while (!list_empty(&members->unsent) && may_send_command(c))
        member_advance(
            container_of(list_pop_front(&members->unsent), struct broker_member, unsent_link));
    list_each_item (m, &members->awake, struct broker_member, awake_link)
        member_advance(m);

    members_free_if_empty(c);
    broker_conn_unref(c);
}

/* ---- subscriptions ---- */

static struct broker_member *member_find(const struct broker_conn *c, struct str filter)
{
    return find_by_filter(c, filter, is_current);
}

/* Calls done when the next command of the member has ended. m is NULL if there is nothing to wait
 * for. */
static void wait_for(struct broker_member *m, void (*done)(void *arg), void *arg)
{
    if (!done)
        return;
    if (!m || m->machine.is_paused) {
        done(arg);
        return;
    }

    struct broker_member_wait wait = {.done = done, .arg = arg};
    struct broker_member_wait *kept = mem_dup(&wait, sizeof wait);
    list_push_back(&m->waits, &kept->link);
}

void broker_member_subscribe(struct broker_conn *c, struct str filter,
                             const struct broker_member_options *options, void (*done)(void *arg),
                             void *arg)
{
    struct broker_member *m = member_find(c, filter);
    c->deliver.member_changes++;
    if (!m) {
        wait_for(c->is_open ? member_create(c, filter, options) : NULL, done, arg);
        return;
    }

    /* A successor is offered the messages for which this member had no handler. */
    if (m->has_declined && !str_eq(m->options.handled, options->handled))
        broker_member_stop(m, /*needs_successor=*/true);
    options_set(m, options);
    broker_member_wake(m);

    bool must_join = net_timer_is_set(&m->return_timer) || (m->is_named && m->attach_seq == 0);
    if (must_join) { /* the SUBACK needs its result */
        net_timer_del(c->loop->net, &m->return_timer);
        member_resume(&m->machine, /*must_verify=*/false);
    }

    /* An earlier SUBSCRIBE for the same filter may still be refused. */
    wait_for(must_join || !list_empty(&m->waits) ? m : NULL, done, arg);
}

void broker_member_return(struct broker_conn *c, struct str filter,
                          const struct broker_member_options *options)
{
    if (!c->is_open || member_find(c, filter))
        return;

    struct broker_member *m = member_create(c, filter, options);
    net_timer_set(c->loop->net, &m->return_timer, broker_loop_now(c->loop) + RETURN_WAIT_USEC);
}

bool broker_member_is_in(const struct broker_conn *c, struct str filter)
{
    return member_find(c, filter) != NULL;
}

bool broker_member_has_other_filter(const struct broker_conn *c, const struct codec_topic_filter *f)
{
    const struct broker_member *m = f->spelling.n > 0 ? member_find(c, f->text) : NULL;
    return m && !str_eq(m->options.handled, codec_topic_spelled_filter(f->spelling));
}

void broker_member_put_denied(const struct broker_conn *c, struct buf *out)
{
    if (!broker_member_exists(c))
        return;

    list_each_item (m, &c->deliver.members->all, const struct broker_member, link)
        if (m->refusal == CODEC_MQTT_RC_NOT_AUTHORIZED)
            buf_printf(out, "%.*s\n", STR_ARG(broker_member_filter(m)));
}

uint8_t broker_member_refusal(const struct broker_conn *c, struct str filter)
{
    const struct broker_member *m = member_find(c, filter);
    if (m)
        return m->refusal;

    /* The refusal of an earlier SUBSCRIBE for the same filter has stopped the member. */
    m = find_by_filter(c, filter, is_refused);
    return m ? m->refusal : CODEC_MQTT_RC_UNSPECIFIED_ERROR;
}

void broker_member_unsubscribe(struct broker_conn *c, struct str filter, void (*done)(void *arg),
                               void *arg)
{
    struct broker_member *m = member_find(c, filter);
    c->deliver.member_changes++;
    if (m)
        broker_member_stop(m, /*needs_successor=*/false);
    wait_for(m, done, arg);
}

void broker_member_conn_ended(struct broker_conn *c, bool is_by_client)
{
    if (!broker_member_exists(c))
        return;

    list_each_item (m, &c->deliver.members->all, struct broker_member, link) {
        broker_member_stop(m, /*needs_successor=*/false);
        if (is_by_client)
            broker_job_blame_first(m);
        broker_jobs_free(m, MEMBER_IN_FLIGHT);
        broker_jobs_free(m, MEMBER_TO_CLAIM);
        m->delays_detach = m->machine.state != MEMBER_GONE && !m->machine.is_paused;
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
        if (m->machine.is_paused || is_verify_due)
            broker_member_wake(m);
        member_resume(&m->machine, is_verify_due);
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
    size_t at = 0;
    for (struct broker_member *m; (m = map_any(&l->deliver.members.by_id, &at)) != NULL;) {
        struct broker_conn *c = m->conn;
        member_free(m);
        members_free_if_empty(c);
    }
    map_deinit(&l->deliver.members.by_id);
    map_deinit(&l->deliver.members.by_filter);
    net_timer_del(l->net, &l->deliver.members.timer);
}
