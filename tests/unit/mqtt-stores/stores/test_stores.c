/* The stores: sessions.  SPDX-License-Identifier: Apache-2.0 */
#include "base/budget.h"
#include "cluster/cluster_priv.h"
#include "cluster/link_priv.h"
#include "inbox/inbox.h"
#include "kv/replica/replica_priv.h"
#include "kv_client/client_priv.h"
#include "lib/steady_clock.h"
#include "stores/upkeep/orphan_priv.h"
#include "unit/clustering/directory/register.h"
#include "stores/upkeep/restore_shared_priv.h"
#include "unit/mqtt-stores/stores/node.h"

/* ---- sessions -------------------------------------------------------------------------------- */

static void on_fetched(void *arg, const struct stores_fetched *f)
{
    struct answer *a = arg;
    for (size_t i = 0; i < f->count && a->count < 8; i++) {
        a->seq[a->count] = f->delivery[i].seq;
        a->payload_n = f->delivery[i].msg->payload.n;
        str_copy(a->payload[a->count++], 64, f->delivery[i].msg->payload);
    }
    answer_done(a, f->outcome);
}

static void wait_usec(usec_t usec)
{
    for (usec_t until = net_clock_now() + usec; net_clock_now() < until; turn())
        net_loop_turn(loop[0], USEC_MSEC);
}

static void subscribe(const struct stores_session *s, enum outcome want)
{
    struct answer a;
    struct stores_sub sub = {.options = 1, .sub_max = 10};
    ck_assert_int_eq(codec_topic_filter_parse(STR("a/#"), NULL, &sub.filter), 0);
    CALL_AND_WAIT(a, stores_sub(client[1], s, &sub, answer_done, &a));
    ck_assert_int_eq(a.outcome, want);
}

START_TEST(session_keeps_its_messages)
{
    struct answer a;
    struct stores_session s = attach(1, false, &a);
    ck_assert(!a.attached.is_present);
    subscribe(&s, OUTCOME_OK);
    subscribe(&s, OUTCOME_E_EXISTS);
    ck_assert_uint_eq(match_count(STR("a/b/c")), 1);
    insert(&s, STR("online"), &a);
    turn();
    turn();
    ck_assert_uint_eq(observed.deliveries, 1);
    ck_assert_uint_eq(observed.seq[0], 1);
    ck_assert_str_eq(observed.payload[0], "online");
    CALL_AND_WAIT(
        a, stores_commit(client[1], &s, &(struct stores_commit){.acked_seq = 1}, answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    CALL_AND_WAIT(
        a, stores_detach(client[1], &s,
                         &(struct stores_detach){.expiry_sec = 100, .is_will_discarded = true},
                         answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    insert(&s, STR("away"), &a);
    ck_assert_uint_eq(a.inserted.stored, 1);
    ck_assert_uint_eq(observed.deliveries, 1);
    struct stores_session s2 = attach(2, false, &a);
    ck_assert(a.attached.is_present);
    ck_assert_uint_eq(a.attached.acked_seq, 1);
    ck_assert_uint_eq(a.attached.next_seq, 3);
    ck_assert_uint_gt(s2.attach_seq, s.attach_seq);
    CALL_AND_WAIT(a, stores_fetch(client[1], &s2, false, 2, 10, on_fetched, &a));
    ck_assert_uint_eq(a.count, 1);
    ck_assert_uint_eq(a.seq[0], 2);
    ck_assert_str_eq(a.payload[0], "away");
    CALL_AND_WAIT(a, stores_commit(client[1], &s, &(struct stores_commit){.acked_seq = 2},
                                   answer_done, &a)); /* the former owner is fenced */
    ck_assert_int_eq(a.outcome, OUTCOME_E_CONFLICT);
    struct stores_session s3 = attach(3, true, &a); /* Clean Start: a new session */
    ck_assert(!a.attached.is_present);
    ck_assert_uint_ne(s3.incarnation, s2.incarnation);
    usec_t end = net_clock_now() + WAIT_USEC;
    while (match_count(STR("a/b/c")) > 0 && net_clock_now() < end)
        turn();
    ck_assert_uint_eq(match_count(STR("a/b/c")), 0); /* its routes were removed with it */
}
END_TEST

/* Resets the claim clock of both loops to this time, as in a registrar that knows no earlier
 * claim. */
static void number_claims_from(uint64_t ms)
{
    for (unsigned i = 0; i < 2; i++)
        stores_directory(client[i])->claim_clock.last = hlc_of_ms(ms);
}

/* The time of the cluster was once wrong. */
START_TEST(attach_succeeds_with_a_stored_token_of_the_future)
{
    struct answer a;
    number_claims_from(net_loop_time(loop[1]) / USEC_MSEC + 9000);
    struct stores_session s = attach(1, false, &a);
    number_claims_from(0);
    CALL_AND_WAIT(a, directory_claim(stores_directory(client[1]), TENANT, CLIENT_ID, CLAIMANT(2),
                                     answer_done, &a));
    struct stores_session s2 = attach(2, false, &a);
    ck_assert(a.attached.is_present);
    ck_assert_uint_eq(s2.incarnation, s.incarnation);
    directory_release(stores_directory(client[1]), TENANT, CLIENT_ID, 2);
}
END_TEST

/* Another registrar knew the previous connection, and the inbox has no leader for some seconds. */
START_TEST(attach_succeeds_long_after_its_claim)
{
    struct answer a;
    number_claims_from(0);
    struct stores_session s = attach(1, false, &a);
    number_claims_from(0);
    wait_usec(2 * USEC_MSEC);
    CALL_AND_WAIT(a, directory_claim(stores_directory(client[1]), TENANT, CLIENT_ID, CLAIMANT(2),
                                     answer_done, &a));
    wait_usec(USEC_SEC + 100 * USEC_MSEC);
    struct stores_session s2 = attach(2, false, &a);
    ck_assert_uint_eq(s2.incarnation, s.incarnation);
    directory_release(stores_directory(client[1]), TENANT, CLIENT_ID, 2);
}
END_TEST

/* The attach of connection 1 was delayed, and the client has connected again meanwhile. */
START_TEST(late_attach_of_an_older_connection_fails)
{
    struct answer a;
    CALL_AND_WAIT(a, directory_claim(stores_directory(client[0]), TENANT, CLIENT_ID, CLAIMANT(1),
                                     answer_done, &a));
    for (unsigned i = 0; i < 2; i++)
        directory_register(stores_directory(client[i]), TENANT, CLIENT_ID, 2, 1000);
    struct stores_session s = attach(2, false, &a);
    struct stores_attach late = {.tenant = TENANT,
                                 .client = CLIENT_ID,
                                 .conn_id = 1,
                                 .is_clean = true,
                                 .receive_max = 10,
                                 .queue_len_max = 1};
    CALL_AND_WAIT(a, stores_attach(client[0], &late, on_attached, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_E_CONFLICT);
    subscribe(&s, OUTCOME_OK); /* connection 2 still has the session */
    directory_release(stores_directory(client[0]), TENANT, CLIENT_ID, 1);
}
END_TEST

/* A takeover by a connection for which the session directory could not ask the node of the
 * former one. */
START_TEST(owner_is_notified_of_a_takeover)
{
    struct answer a;
    for (unsigned i = 0; i < 4; i++) {
        attach_at(client[i % 2], i + 1, i == 3, &a);
        for (unsigned k = 0; k < 4; k++)
            turn();
        ck_assert_uint_eq(observed.disconnects, i);
        ck_assert_uint_eq(observed.disconnect_conn_id, i);
    }
    ck_assert_int_eq(observed.why, DIRECTORY_DISCONNECT_GONE);
}
END_TEST

#define SESSION_COUNT 20

static char session_name[SESSION_COUNT][8];

/* Creates detached sessions, and returns the last one. */
static struct stores_session attach_many(struct stores_receiver r[SESSION_COUNT])
{
    struct answer a;
    struct stores_session s = {.attach_seq = 0};
    for (size_t i = 0; i < SESSION_COUNT; i++) {
        struct stores_attach at = {.tenant = TENANT,
                                   .conn_id = 1,
                                   .expiry_sec = 100,
                                   .receive_max = 10,
                                   .queue_len_max = 100};
        snprintf(session_name[i], sizeof session_name[i], "many%zu", i);
        at.client = str_of(session_name[i]);
        CALL_AND_WAIT(a, stores_attach(client[1], &at, on_attached, &a));
        ck_assert_int_eq(a.outcome, OUTCOME_OK);
        s = (struct stores_session){TENANT, at.client, a.attached.incarnation,
                                    a.attached.attach_seq};
        CALL_AND_WAIT(
            a, stores_detach(client[1], &s,
                             &(struct stores_detach){.expiry_sec = 100, .is_will_discarded = true},
                             answer_done, &a));
        r[i] = (struct stores_receiver){.client = s.client, .incarnation = s.incarnation, .qos = 1};
    }
    return s;
}

/* Long messages for many sessions are stored once, beside the rows of the sessions. */
START_TEST(sessions_read_a_message_that_is_stored_once)
{
    struct answer a;
    struct stores_receiver r[SESSION_COUNT];
    char text[200];
    struct stores_session s = attach_many(r);
    memset(text, '.', sizeof text);
    for (char i = 'a'; i <= 'e'; i++) {
        text[0] = i;
        struct codec_msg m = {.topic = STR("a/b"), .payload = {text, sizeof text}, .qos = 1};
        CALL_AND_WAIT(a, stores_insert(client[0], TENANT, &m, &(struct stores_origin){0}, r,
                                       countof(r), on_inserted, &a));
        ck_assert_uint_eq(a.inserted.stored, countof(r));
    }
    CALL_AND_WAIT(a, stores_fetch(client[1], &s, false, 1, 10, on_fetched, &a));
    ck_assert_uint_eq(a.count, 5);
    for (size_t i = 0; i < 5; i++) {
        ck_assert_uint_eq(a.seq[i], i + 1);
        ck_assert_int_eq(a.payload[i][0], (int)('a' + i));
    }
}
END_TEST

static void on_split(void *arg, const struct kv_reply *r)
{
    answer_done(arg, r->outcome);
}

/* Returns the replica of the inbox range that starts at this key, or NULL. */
static struct kv_replica *inbox_replica_find(struct str key)
{
    for (unsigned i = 0; i < 2; i++)
        list_each (&tables.kv->loop[i].replicas, x) {
            struct kv_replica *r = container_of(x, struct kv_replica, link);
            if (r->home->store == stores->store[STORES_TABLE_INBOX] &&
                str_eq(r->range.bounds.start, key))
                return r;
        }
    return NULL;
}

/* Splits the inboxes before this bucket, and returns the replica that begins there. */
static struct kv_replica *split_inboxes_at(uint8_t bucket)
{
    struct answer a;
    struct buf key = {0};
    struct kv_replica *r;
    struct kv_client *c = kv_client_get(stores->store[STORES_TABLE_INBOX], 0);
    const struct kv_route *all = &c->routes.chain[0]->info;
    inbox_key_bucket(&key, TENANT, bucket);
    struct kv_command split = {.kind = KV_CMD_SPLIT,
                               .id = {all->id.epoch, all->id.id},
                               .key = buf_str(&key),
                               .deadline = net_clock_now() + WAIT_USEC};
    CALL_AND_WAIT(a, kv_client_run(c, &split, on_split, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    while (!(r = inbox_replica_find(buf_str(&key))))
        turn();
    buf_deinit(&key);
    return r;
}

/* Otherwise the client would regard a QoS 2 message as refused although some sessions have it. The
 * other range has stopped (_i is 0), or is busy with a restore. */
START_TEST(insert_is_unsure_if_only_one_range_has_the_message)
{
    struct answer a;
    struct stores_receiver r[SESSION_COUNT];
    struct codec_msg m = {.topic = STR("a/b"), .payload = STR("x"), .qos = 2};
    (void)attach_many(r);
    struct kv_replica *other = split_inboxes_at(INBOX_BUCKETS / 2);
    if (_i == 0)
        kv_replica_close(other, false);
    else
        other->range.frozen = 2; /* restores have even serials */
    CALL_AND_WAIT(a, stores_insert(client[0], TENANT, &m, &(struct stores_origin){0}, r,
                                   SESSION_COUNT, on_inserted, &a));
    ck_assert_uint_gt(a.inserted.stored, 0);
    ck_assert_uint_lt(a.inserted.stored, SESSION_COUNT);
    ck_assert_int_eq(a.outcome, OUTCOME_E_UNKNOWN);
}
END_TEST

/* A merge can last longer than a timeout when a node fails. It is no overload, which would end the
 * wait although there is a quorum. */
START_TEST(range_that_merges_is_not_overloaded)
{
    struct answer a;
    struct stores_receiver r[SESSION_COUNT];
    struct codec_msg m = {.topic = STR("a/b"), .payload = STR("x"), .qos = 1};
    (void)attach_many(r);
    inbox_replica_find(STR(""))->range.frozen = 1;
    CALL_AND_WAIT(a, stores_insert(client[0], TENANT, &m, &(struct stores_origin){0}, r,
                                   SESSION_COUNT, on_inserted, &a));
    ck_assert_msg(outcome_is_unavailable(a.outcome), "%s", outcome_name(a.outcome));
}
END_TEST

START_TEST(clean_start_removes_the_session)
{
    struct answer a;
    struct stores_session s = attach(1, false, &a);
    subscribe(&s, OUTCOME_OK);
    CALL_AND_WAIT(
        a, stores_detach(client[1], &s,
                         &(struct stores_detach){.expiry_sec = 100, .is_will_discarded = true},
                         answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    CALL_AND_WAIT(a, stores_clean_start(client[1], STR("t"), STR("nobody"), 1, answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    ck_assert_uint_eq(match_count(STR("a/b/c")), 1);
    CALL_AND_WAIT(a, stores_clean_start(client[1], s.tenant, s.client, 1, answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    for (int i = 0; i < 6; i++)
        turn();
    ck_assert_uint_eq(match_count(STR("a/b/c")), 0);
    attach(2, false, &a);
    ck_assert(!a.attached.is_present);
}
END_TEST

START_TEST(large_payloads_are_returned_whole)
{
    struct answer a;
    char *big = mem_new(100000);
    memset(big, 'x', 100000);
    struct stores_session s = attach(1, false, &a);
    CALL_AND_WAIT(
        a, stores_detach(client[1], &s,
                         &(struct stores_detach){.expiry_sec = 100, .is_will_discarded = true},
                         answer_done, &a));
    insert(&s, str_view(big, 100000), &a);
    s = attach(2, false, &a);
    CALL_AND_WAIT(a, stores_fetch(client[1], &s, false, 1, 10, on_fetched, &a));
    ck_assert_uint_eq(a.count, 1);
    ck_assert_uint_eq(a.payload_n, 100000);
    mem_free(big);
}
END_TEST

/* ---- memory ---------------------------------------------------------------------------------- */

#define MEMORY_MAX (8u << 20)
#define LARGE_BYTES 100000

static struct budget memory;
static size_t large_output; /* of the clients of the host */

static size_t on_release_output(void *arg, unsigned l)
{
    (void)arg;
    (void)l;
    return large_output;
}

/* Fills the budget with the output of clients, and queues a small and a large message. */
static struct stores_session session_without_memory(void)
{
    static char payload[LARGE_BYTES];
    struct answer a;
    budget_init(&memory, NULL, MEMORY_MAX);
    budget_force_charge(&memory, large_output = MEMORY_MAX);
    stores->conf.host.memory = &memory;
    stores->conf.host.release_output = on_release_output;
    struct stores_session s = attach(1, false, &a);
    insert(&s, STR("small"), &a);
    insert(&s, str_view(payload, sizeof payload), &a);
    return s;
}

START_TEST(large_push_becomes_a_fetch_without_memory)
{
    (void)session_without_memory();
    for (usec_t end = net_clock_now() + WAIT_USEC; observed.backlogs == 0 && net_clock_now() < end;)
        turn();
    ck_assert_uint_eq(observed.deliveries, 1);
    ck_assert_uint_ge(observed.backlogs, 1);
}
END_TEST

/* The output is read (0), or the memory belongs to something else (1). */
START_TEST(large_fetch_waits_for_memory)
{
    struct answer small, large = {0}, abandoned = {0};
    struct stores_session s = session_without_memory();
    stores_fetch(client[1], &s, false, 2, 10, on_fetched, &large);
    struct stores_fetch *fetch = stores_fetch(client[1], &s, false, 2, 10, on_fetched, &abandoned);
    wait_usec(150 * USEC_MSEC);
    CALL_AND_WAIT(small, stores_fetch(client[1], &s, false, 1, 10, on_fetched, &small));
    ck_assert_uint_eq(small.count, 1);
    stores_fetch_abandon(fetch);
    wait_for(&abandoned);
    ck_assert_int_eq(abandoned.outcome, OUTCOME_E_STOPPED);
    ck_assert(!large.is_done);
    large_output = 0;
    budget_return(&memory, _i == 0 ? MEMORY_MAX : 0);
    wait_for(&large);
    ck_assert_uint_eq(large.payload_n, LARGE_BYTES);
    wait_usec(10 * USEC_MSEC);
    turn();
    ck_assert_uint_eq(budget_used(&memory), _i == 0 ? 0 : MEMORY_MAX);
}
END_TEST

START_TEST(few_rows_pass_the_backlogs_of_a_fleet)
{
    enum { FLEET_COUNT = 2000 };
    static struct answer fleet[FLEET_COUNT];
    struct answer a;
    struct stores_session s = attach(1, false, &a);
    insert(&s, STR("stored"), &a);
    for (size_t i = 0; i < FLEET_COUNT; i++)
        stores_fetch(client[1], &s, false, 1, 10, on_fetched, &fleet[i]);

    CALL_AND_WAIT(a, stores_fetch_few(client[1], &s, 1, 10, on_fetched, &a));
    ck_assert_uint_eq(a.count, 1);
    ck_assert(!fleet[FLEET_COUNT / 2].is_done);
    for (size_t i = 0; i < FLEET_COUNT; i++)
        wait_for(&fleet[i]);
}
END_TEST

/* The commit deletes the shared message between the two steps of the fetch. */
START_TEST(fetch_continues_behind_a_deleted_shared_message)
{
    static char payload[20000];
    struct answer a, fetched = {0};
    struct stores_session s = attach(1, false, &a);
    struct codec_msg m = {.topic = STR("a"), .payload = {payload, sizeof payload}, .qos = 1};
    struct stores_receiver r[2] = {{.client = CLIENT_ID, .incarnation = s.incarnation, .qos = 1}};
    r[1] = r[0];
    CALL_AND_WAIT(
        a, stores_insert(client[0], TENANT, &m, &(struct stores_origin){0}, r, 2, on_inserted, &a));
    insert(&s, STR("valid"), &a);
    stores_fetch(client[1], &s, false, 1, 1, on_fetched, &fetched);
    for (int i = 0; i < _i; i++)
        turn();
    CALL_AND_WAIT(
        a, stores_commit(client[1], &s, &(struct stores_commit){.acked_seq = 2}, answer_done, &a));
    wait_for(&fetched);
    ck_assert_uint_eq(fetched.count, 1);
}
END_TEST

static const struct stores_fetched *kept;

static void on_fetched_keep(void *arg, const struct stores_fetched *f)
{
    stores_fetched_keep(f, &kept);
    ck_assert_ptr_eq(kept, f);
    ck_assert_uint_gt(budget_used(&memory), (size_t)2 * LARGE_BYTES); /* the output, and the copy */
    answer_done(arg, f->outcome);
}

START_TEST(unused_read_ahead_is_freed)
{
    struct answer a;
    struct stores_session s = session_without_memory();
    budget_return(&memory, MEMORY_MAX);
    CALL_AND_WAIT(a, stores_fetch(client[1], &s, false, 1, 10, on_fetched_keep, &a));
    wait_usec(1100 * USEC_MSEC);
    turn();
    ck_assert_ptr_null(kept);
    ck_assert_uint_eq(budget_used(&memory), 0);
}
END_TEST

START_TEST(release_of_an_unknown_packet_id_is_refused)
{
    struct answer a;
    struct stores_session s = attach(1, false, &a);
    CALL_AND_WAIT(
        a, stores_qos2_release(client[1], &s, &(struct stores_packet){.id = 5}, answer_done, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_E_NO_SUB);
}
END_TEST

START_TEST(will_of_a_lost_session_is_published_once)
{
    struct answer a;
    struct codec_msg will = {.topic = STR("w"), .payload = STR("gone"), .qos = 1};
    struct stores_attach at = {.tenant = TENANT,
                               .client = CLIENT_ID,
                               .conn_id = 1,
                               .expiry_sec = 0,
                               .receive_max = 10,
                               .queue_len_max = 10,
                               .user = STR("ann"),
                               .address = STR("192.0.2.1:5"),
                               .will = &will};
    CALL_AND_WAIT(a, stores_attach(client[1], &at, on_attached, &a));
    struct stores_session s = {TENANT, CLIENT_ID, a.attached.incarnation, a.attached.attach_seq};
    CALL_AND_WAIT(a, stores_detach(client[1], &s, &(struct stores_detach){0}, answer_done, &a));
    usec_t end = net_clock_now() + WAIT_USEC;
    while (observed.wills == 0 && net_clock_now() < end)
        turn();
    ck_assert_uint_eq(observed.wills, 1);
    ck_assert_str_eq(observed.will_topic, "w");
    ck_assert_str_eq(observed.will_user, "ann");
    ck_assert_str_eq(observed.will_address, "192.0.2.1:5");
    ck_assert(stores_will_is_due(client[observed.will_loop], TENANT, CLIENT_ID, observed.will_id));
    stores_will_done(client[observed.will_loop], TENANT, CLIENT_ID, observed.will_id);
    end = net_clock_now() + WAIT_USEC;
    while (stores_will_is_due(client[observed.will_loop], TENANT, CLIENT_ID, observed.will_id) &&
           net_clock_now() < end)
        turn();
    ck_assert(!stores_will_is_due(client[observed.will_loop], TENANT, CLIENT_ID, observed.will_id));
    ck_assert_uint_eq(observed.wills, 1);
}
END_TEST

static void assert_wait_ends_with_the_will(void)
{
    struct answer a = {0};
    usec_t began = net_clock_now();
    stores_await_wills(client[1], TENANT, CLIENT_ID, answer_done, &a);
    while (net_clock_now() < began + 100 * USEC_MSEC)
        turn();
    ck_assert(!a.is_done);

    stores_will_done(client[observed.will_loop], TENANT, CLIENT_ID, observed.will_id);
    wait_for(&a);
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
}

/* Later publishes of the client must not come before "gone". A will that cannot be published
 * blocks no client. */
START_TEST(next_connection_waits_for_the_will)
{
    struct answer a;
    struct codec_msg will = {.topic = STR("w"), .payload = STR("gone"), .qos = 1};
    struct stores_attach at = {.tenant = TENANT,
                               .client = CLIENT_ID,
                               .conn_id = 1,
                               .expiry_sec = 100,
                               .receive_max = 10,
                               .queue_len_max = 10,
                               .will = &will};
    CALL_AND_WAIT(a, stores_attach(client[1], &at, on_attached, &a));
    /* the will is published late (0), never (1), and before a Clean Start (2) */
    for (unsigned i = 0; i < 3; i++) {
        usec_t began = net_clock_now();
        observed.wills = 0;
        a = (struct answer){0};
        if (i < 2)
            stores_attach(client[i], &at, on_attached, &a);
        else
            stores_clean_start(client[0], TENANT, CLIENT_ID, 2, answer_done, &a);
        while (observed.wills == 0 || net_clock_now() < began + 100 * USEC_MSEC)
            turn();
        ck_assert(!a.is_done);
        if (i != 1)
            stores_will_done(client[observed.will_loop], TENANT, CLIENT_ID, observed.will_id);
        wait_for(&a);
        ck_assert_int_eq(a.outcome, OUTCOME_OK);
        ck_assert(i == 2 || a.attached.is_present);
        /* The deadline is earlier, but the will could then still replace a new retained message. */
        ck_assert(i != 1 || net_clock_now() >= began + CONTACT_LATE_WILL_USEC);
        ck_assert(a.attached.has_wills == (i == 1));
        if (i == 1)
            assert_wait_ends_with_the_will();
    }
}
END_TEST

static struct buf page_text;

/* Writes the page to page_text: for each session the client, + (attached) or - (detached), and its
 * filters. "..." means that more pages follow. */
static void on_session_page(void *arg, const struct stores_session_page *s)
{
    struct answer *a = arg;
    struct buf *b = &page_text;
    b->n = 0;
    for (size_t i = 0; i < s->count; i++) {
        struct str rest = s->session[i].filters;
        struct stores_session_filter f;
        buf_put_str(b, s->session[i].client);
        buf_put_u8(b, s->session[i].detached_ms ? '-' : '+');
        while (stores_session_filter(&rest, &f))
            buf_put_str(b, f.filter);
    }
    if (s->is_more)
        buf_put_str(b, STR("..."));
    answer_done(a, s->outcome);
}

static void on_session_info(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct answer *a = arg;
    a->count = (unsigned)s->queue_count;
    a->is_last = s->detached_ms == 0;
    answer_done(a, outcome);
}

static void on_count(void *arg, enum outcome outcome, uint64_t count)
{
    struct answer *a = arg;
    a->count = (unsigned)count;
    answer_done(a, outcome);
}

static void on_sessions_expired(void *arg, enum outcome outcome, uint64_t count, bool is_more)
{
    ck_assert(!is_more);
    on_count(arg, outcome, count);
}

static void on_retained_expired(void *arg, enum outcome outcome, uint64_t count, struct str after)
{
    ck_assert_uint_eq(after.n, 0);
    on_count(arg, outcome, count);
}

START_TEST(sessions_are_listed_and_expired)
{
    struct answer a;
    struct stores_session_query q = {
        .tenant = TENANT, .prefix = STR(""), .after = STR(""), .count_max = 5};
    CALL_AND_WAIT(a, stores_session_info_read(client[0], TENANT, CLIENT_ID, on_session_info, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_E_NO_SESSION);
    struct stores_session s = attach(1, false, &a);
    subscribe(&s, OUTCOME_OK);
    CALL_AND_WAIT(a, stores_list_sessions(client[0], &q, on_session_page, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    ck_str(buf_str(&page_text), STR("sensor+a/#"));
    CALL_AND_WAIT(a, stores_count_sessions(client[0], TENANT, on_count, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    ck_assert_uint_eq(a.count, 1);
    CALL_AND_WAIT(a, stores_count_sessions(client[0], STR("other"), on_count, &a));
    ck_assert_uint_eq(a.count, 0);
    insert(&s, STR("waits"), &a);
    CALL_AND_WAIT(a, stores_session_info_read(client[0], TENANT, CLIENT_ID, on_session_info, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    ck_assert_uint_eq(a.count, 1);
    ck_assert(a.is_last);
    CALL_AND_WAIT(
        a, stores_expire_sessions(client[0], TENANT, 0, UINT64_MAX, on_sessions_expired, &a));
    ck_assert_uint_eq(a.count, 0); /* it is connected */
    CALL_AND_WAIT(
        a, stores_detach(client[1], &s,
                         &(struct stores_detach){.expiry_sec = 100, .is_will_discarded = true},
                         answer_done, &a));
    CALL_AND_WAIT(a, stores_list_sessions(client[1], &q, on_session_page, &a));
    ck_str(buf_str(&page_text), STR("sensor-a/#"));
    CALL_AND_WAIT(
        a, stores_expire_sessions(client[0], TENANT, 3600, UINT64_MAX, on_sessions_expired, &a));
    ck_assert_uint_eq(a.count, 0); /* too recent */
    CALL_AND_WAIT(
        a, stores_expire_sessions(client[0], TENANT, 0, UINT64_MAX, on_sessions_expired, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    ck_assert_uint_eq(a.count, 1);
    CALL_AND_WAIT(a, stores_count_sessions(client[0], TENANT, on_count, &a));
    ck_assert_uint_eq(a.count, 0);
    CALL_AND_WAIT(a, stores_list_sessions(client[0], &q, on_session_page, &a));
    ck_str(buf_str(&page_text), STR(""));
    retain(STR("r/1"), STR("one"));
    retain(STR("r/2"), STR("two"));
    struct stores_retained_expiry expiry = {.tenant = STR("other"), .count_max = UINT64_MAX};
    CALL_AND_WAIT(a, stores_expire_retained(client[0], &expiry, on_retained_expired, &a));
    ck_assert_uint_eq(a.count, 0);
    for (int i = 0; i < 20; i++)
        turn();
    expiry.tenant = TENANT;
    expiry.age_sec = 3600;
    CALL_AND_WAIT(a, stores_expire_retained(client[0], &expiry, on_retained_expired, &a));
    ck_assert_uint_eq(a.count, 0);
    buf_deinit(&page_text);
    page_text = (struct buf){0};
}
END_TEST

/* ---- sessions of dead processes -------------------------------------------------------------- */

static struct shared_list no_rows; /* the timer of the disk budget reads them */
static struct cluster_link no_connections = {
    .accepted = {&no_connections.accepted, &no_connections.accepted}};
static struct cluster_view cluster = {.rows = &no_rows, .link = &no_connections};
static struct cluster_view *cluster_views[2] = {&cluster, &cluster};

/* Gossip reports another node as dead since this time. */
static void report_node_dead(const struct uuid *node, usec_t since)
{
    struct gossip_member g = {.uuid = *node, .epoch = 3, .state = GOSSIP_ST_DEAD, .since = since};
    struct shared_member *m = cluster_shared_member_new(&g, NULL);
    cluster.members = cluster_shared_list_unref(cluster.members);
    cluster.members = cluster_shared_list_new((void *[]){m}, 1, false);
    (void)cluster_shared_member_unref(m);
    stores->conf.cluster_view = cluster_views;
}

static bool stays_attached_after_orphan_search(void)
{
    struct answer a;
    for (unsigned i = 0; i < 2; i++)
        stores_orphans_schedule_search(client[i]);
    for (usec_t end = net_clock_now() + 100 * USEC_MSEC; net_clock_now() < end;)
        turn();
    CALL_AND_WAIT(a, stores_session_info_read(client[0], TENANT, CLIENT_ID, on_session_info, &a));
    ck_assert_int_eq(a.outcome, OUTCOME_OK);
    return a.is_last;
}

/* The process hung. It works again, which gossip has not reported yet. */
START_TEST(session_stays_attached_when_its_node_is_just_back)
{
    struct answer a;
    struct stores_conf *conf = &stores->conf, own = *conf;
    struct uuid other = {{2}};
    report_node_dead(&other, net_clock_now() - USEC_SEC);
    conf->node = other;
    conf->epoch = 3;
    (void)attach(1, false, &a);
    conf->node = own.node;
    conf->epoch = own.epoch;
    ck_assert(stays_attached_after_orphan_search());
    report_node_dead(&other, net_clock_now());
    ck_assert(!stays_attached_after_orphan_search());
    conf->cluster_view = NULL;
    cluster.members = cluster_shared_list_unref(cluster.members);
}
END_TEST

START_TEST(spool_of_a_restore_reports_a_file_that_it_cannot_create)
{
    struct stores_shared_spool spool = {.dir = "/dev/null"};
    struct buf message = {0};
    stores_shared_spool_put(&spool, STR("name"), STR("message"));
    ck_assert_int_eq(spool.error, -ENOTDIR);
    ck_assert(!stores_shared_spool_get(&spool, STR("name"), /*range_tag=*/1, &message));
    stores_shared_spool_deinit(&spool);
}
END_TEST

Suite *unit_suites(int i)
{
    if (i > 0)
        return NULL;
    Suite *s = suite_create("stores");
    TCase *t = tcase_create("all");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, session_keeps_its_messages);
    tcase_add_test(t, attach_succeeds_with_a_stored_token_of_the_future);
    tcase_add_test(t, attach_succeeds_long_after_its_claim);
    tcase_add_test(t, late_attach_of_an_older_connection_fails);
    tcase_add_test(t, owner_is_notified_of_a_takeover);
    tcase_add_test(t, sessions_read_a_message_that_is_stored_once);
    tcase_add_loop_test(t, insert_is_unsure_if_only_one_range_has_the_message, 0, 2);
    tcase_add_test(t, range_that_merges_is_not_overloaded);
    tcase_add_test(t, clean_start_removes_the_session);
    tcase_add_test(t, large_payloads_are_returned_whole);
    tcase_add_test(t, large_push_becomes_a_fetch_without_memory);
    tcase_add_loop_test(t, large_fetch_waits_for_memory, 0, 2);
    tcase_add_test(t, few_rows_pass_the_backlogs_of_a_fleet);
    tcase_add_loop_test(t, fetch_continues_behind_a_deleted_shared_message, 0, 4);
    tcase_add_test(t, unused_read_ahead_is_freed);
    tcase_add_test(t, release_of_an_unknown_packet_id_is_refused);
    tcase_add_test(t, will_of_a_lost_session_is_published_once);
    tcase_add_test(t, next_connection_waits_for_the_will);
    tcase_add_test(t, sessions_are_listed_and_expired);
    tcase_add_test(t, session_stays_attached_when_its_node_is_just_back);
    tcase_add_test(t, spool_of_a_restore_reports_a_file_that_it_cannot_create);
    suite_add_tcase(s, t);
    suite_add_tcase(s, test_case_routes());
    suite_add_tcase(s, test_case_pushes());
    suite_add_tcase(s, test_case_queues());
    suite_add_tcase(s, test_case_retained());
    return s;
}
