/* Commands that only earlier releases wrote must have the same results as in those releases.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hlc.h"
#include "base/hash.h"
#include "base/rng.h"
#include "unit/mqtt-stores/inbox/group_unit.h"

START_TEST(queue_byte_limit)
{
    struct fixture w;
    fixture_open(&w);
    w.old_format = 1;
    struct inbox_attach a = attach_of("c", 1);
    a.qos0_drop_oldest = true;
    inbox_command_attach(&w.command, &a);
    old_attach_put_byte_max(&w.command, 10);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    struct inbox_ref ref = {a.tenant, a.client, w.reply.incarnation, w.reply.attach_seq};
    ck_assert_uint_eq(insert(&w, &ref, 1, "12345678", 0, 0), INBOX_OK);
    ck_assert_uint_eq(insert(&w, &ref, 1, "123", 0, 0), INBOX_E_DROPPED);
    ck_assert_uint_eq(insert(&w, &ref, 1, "12", 0, 0), INBOX_OK);
    ck_assert_uint_eq(commit(&w, &ref, 0, 1, INBOX_PHASE_RECEIVED), INBOX_OK);
    /* a released message has no bytes */
    ck_assert_uint_eq(insert(&w, &ref, 1, "123", 0, 0), INBOX_OK);
    ck_assert_uint_eq(detach(&w, &ref, 100, true), INBOX_OK);
    ck_assert_uint_eq(insert(&w, &ref, 0, "12345", 0, 0), INBOX_OK);
    ck_assert_uint_eq(insert(&w, &ref, 0, "123456789", 0, 0),
                      INBOX_E_DROPPED); /* and the other one is dropped without need */
    uint64_t hash = w.r.ops->state_hash(w.r.m);
    replica_reload(&w.r);
    ck_assert_uint_eq(w.r.ops->state_hash(w.r.m), hash);
    fixture_close(&w);
}
END_TEST

static uint8_t insert_if_connected(struct fixture *w, const struct inbox_ref *ref, uint8_t qos,
                                   const char *message)
{
    static const uint32_t ids[] = {7, 70000};
    inbox_command_insert(&w->command);
    old_message_put(&w->command, (struct old_insert){.format = 1, .is_for_connected = true},
                    &(struct inbox_message){.tenant = ref->tenant}, str_of(message));
    inbox_command_insert_receiver(
        &w->command, &(struct inbox_receiver){ref->client, ref->incarnation, qos, 8, 2, ids});
    ck_assert_uint_eq(apply(w), INBOX_OK);
    return (uint8_t)w->reply.results.p[0];
}

/* A member of a shared subscription is disconnected, so that another member can get the message. */
START_TEST(shared_message_is_refused_for_a_disconnected_member)
{
    struct fixture w;
    fixture_open(&w);
    w.old_format = 1;
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    ck_assert_uint_eq(insert_if_connected(&w, &ref, 1, "here"), INBOX_OK);
    ck_assert_uint_eq(insert_if_connected(&w, &ref, 0, "here"), INBOX_E_PUSHED);
    ck_assert_uint_eq(detach(&w, &ref, 100, true), INBOX_OK);
    uint64_t hash = w.r.ops->state_hash(w.r.m);
    ck_assert_uint_eq(insert_if_connected(&w, &ref, 1, "away"), INBOX_E_AWAY);
    ck_assert_uint_eq(insert_if_connected(&w, &ref, 0, "away"), INBOX_E_AWAY);
    ck_assert_uint_eq(w.r.ops->state_hash(w.r.m), hash);
    ck_assert_uint_eq(insert(&w, &ref, 1, "nobody else", 0, 0), INBOX_OK);
    ref = attach(&w, &a);
    ck_assert_uint_eq(w.reply.next, 3);
    ck_assert_uint_eq(insert_if_connected(&w, &ref, 1, "back"), INBOX_OK);
    fixture_close(&w);
}
END_TEST

/* Requests that `member` gets exchange 1 of this group; returns whether `want` has it. */
static bool assign_returns(struct fixture *w, const struct inbox_ref *ref, uint64_t group,
                           const char *member, const char *gone, const char *want)
{
    old_assign_put(&w->command, &(struct old_assign){*ref, 1, group, str_of(member), str_of(gone)});
    return apply(w) == INBOX_OK &&
           str_eq(old_assigned_member(buf_str(&w->r.out.reply)), str_of(want));
}

START_TEST(shared_member_of_an_exchange_is_fixed)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    ck_assert(!assign_returns(&w, &ref, 7, "one", "", "one")); /* no such exchange */
    ck_assert_uint_eq(w.reply.outcome, INBOX_E_INVALID);
    inbox_command_receive(&w.command, &ref, &(struct inbox_packet){.id = 9});
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert(assign_returns(&w, &ref, 7, "one", "", "one"));
    ck_assert(assign_returns(&w, &ref, 8, "two", "", "two"));
    struct inbox_ref old = ref;
    a.owner.node.b[0] = 2;
    ref = attach(&w, &a);
    replica_reload(&w.r);
    ck_assert(!assign_returns(&w, &old, 7, "two", "one", "two"));
    ck_assert_uint_eq(w.reply.outcome, INBOX_E_CONFLICT);
    ck_assert(assign_returns(&w, &ref, 7, "two", "", "one"));
    ck_assert(assign_returns(&w, &ref, 7, "two", "one", "two"));
    ck_assert(assign_returns(&w, &ref, 7, "three", "one", "two")); /* the same command again */
    ck_assert(assign_returns(&w, &ref, 8, "three", "", "two"));
    inbox_command_release(&w.command, &ref, 9);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert(!assign_returns(&w, &ref, 8, "three", "", "two"));
    fixture_close(&w);
}
END_TEST

#define PERSISTENT_MEMBER "\2\1\1\1\1\1\1\1\1one"

START_TEST(shared_member_of_a_will_is_fixed)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.will = STR("will");
    struct inbox_ref ref = attach(&w, &a);
    ck_assert_uint_eq(detach(&w, &ref, 0, true), INBOX_OK);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    struct old_assign s = {
        {ref.tenant, ref.client, ref.incarnation, 0}, e.will_id, 7, STR("one"), STR("")};
    for (int i = 0; i < 2; i++) {
        old_assign_put(&w.command, &s);
        ck_assert_uint_eq(apply(&w), INBOX_OK);
        ck_str(old_assigned_member(buf_str(&w.r.out.reply)), STR("one"));
        s.member = STR("two");
        replica_reload(&w.r);
    }

    s.group = 8;
    s.member = STR(PERSISTENT_MEMBER);
    old_assign_put(&w.command, &s);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    w.ms += INBOX_WILL_RETRY_MS;
    w.command.n = 0;
    (void)w.r.ops->tick(w.r.m, hlc_of_ms(w.ms), &w.command);
    apply(&w);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    struct inbox_receiver member;
    ck_assert(inbox_reply_member(e.assigned, 8, &member) && str_eq(member.client, STR("one")));

    inbox_command_will_done(&w.command, ref.tenant, ref.client, s.exchange);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    old_assign_put(&w.command, &s);
    ck_assert_uint_eq(apply(&w), INBOX_E_INVALID);
    fixture_close(&w);
}
END_TEST

START_TEST(repeated_exchange_names_the_groups_that_have_a_member)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    inbox_command_receive(&w.command, &ref, &(struct inbox_packet){.id = 9});
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(w.reply.assigned.n, 0);
    ck_assert(assign_returns(&w, &ref, 6, "Q", "", "Q")); /* the queue of the group */
    ck_assert(assign_returns(&w, &ref, 7, PERSISTENT_MEMBER, "", PERSISTENT_MEMBER));
    ck_assert(assign_returns(&w, &ref, 8, "\3clean session", "", "\3clean session"));
    replica_reload(&w.r);

    inbox_command_receive(&w.command, &ref, &(struct inbox_packet){.id = 9});
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    struct inbox_receiver member = {0};
    for (uint64_t group = 5; group <= 8; group++)
        ck_assert(inbox_reply_member(w.reply.assigned, group, &member) == (group == 7));
    ck_assert(str_eq(member.client, STR("one")) && member.incarnation == 0x0101010101010101);
    fixture_close(&w);
}
END_TEST

START_TEST(declaration_of_format_4_deletes_former_filters_at_once)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct str replaced = STR(""), filter[] = {STR("a"), STR("b")};
    for (size_t i = 0; i < countof(filter); replaced = filter[i++]) {
        struct buf list = {0};
        inbox_filter_put(&list, filter[i]);
        inbox_command_declare(&w.command,
                              &(struct inbox_declaration){.tenant = STR("t"),
                                                          .queue = STR(INBOX_NAMED_PREFIX "q"),
                                                          .definition = filter[i],
                                                          .replaced = replaced,
                                                          .filters = buf_str(&list)});
        old_declaration_put(&w.command);
        ck_assert_uint_eq(apply(&w), INBOX_OK);
        ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_GONE, &e), i);
        buf_deinit(&list);
    }
    fixture_close(&w);
}
END_TEST

/* _i: the join has format 4. */
START_TEST(join_of_format_4_postpones_a_failed_message_that_is_due)
{
    static const char group[] = INBOX_GROUP_PREFIX "$share/g/a";
    struct fixture w;
    struct buf failed = {0};
    fixture_open(&w);
    w.role = INBOX_ROLE_ACKNOWLEDGING;
    struct member m = join(&w, group, 1, 1);
    ck_assert_uint_eq(publish(&w, group, 1, 0, 1), INBOX_OK);
    for (uint64_t number = 1; number <= 2; number++) {
        inbox_verdict_put(&failed, INBOX_VERDICT_FAILED);
        inbox_finished_put(&failed, number, 2);
        inbox_command_progress(&w.command, &(struct inbox_progress){.ref = m.ref,
                                                                    .credit = 2,
                                                                    .finished = buf_str(&failed),
                                                                    .is_leaving = number == 2});
        ck_assert_uint_eq(apply(&w), INBOX_OK);
        failed.n = 0;
        advance_time(&w, 60000);
    }

    inbox_command_join(&w.command, &(struct inbox_join){.tenant = STR("t"),
                                                        .group = str_of(group),
                                                        .owner = {.node = {{2}}, .epoch = 1},
                                                        .id = 99,
                                                        .credit = 1,
                                                        .role = INBOX_ROLE_ACKNOWLEDGING});
    if (_i)
        old_join_put(&w.command);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    m.ref.attach_seq = w.reply.attach_seq;
    ck_str(fetch(&w, &m), _i ? STR("") : STR("1."));
    buf_deinit(&failed);
    fixture_close(&w);
}
END_TEST

/* --- a log with the inserts of all earlier formats */

#define CLIENTS 20
#define COMMANDS_PER_FORMAT 600

static void random_insert_put(struct buf *out, struct rng *r, unsigned format,
                              const struct inbox_ref ref[CLIENTS], uint64_t exchange)
{
    static const size_t sizes[] = {10, 128, 129, 512, 513, 16384};
    static const char text[16384];
    struct inbox_message m = {.tenant = STR("t"), .exchange = exchange, .floor = exchange / 8 * 8};
    m.publisher = rng_below(r, 3);
    m.has_fixed_floor = format >= 2;
    m.lifetime_ms = rng_below(r, 2) * 20000;
    m.limits.count_max = rng_below(r, 30);
    m.limits.byte_max = rng_below(r, 2) * 40000;

    /* Not all senders learn of a new format at once. */
    struct old_insert old = {.format = format > 1 && rng_below(r, 8) == 0 ? format - 1 : format};
    old.is_for_connected = old.format < 3 && rng_below(r, 8) == 0;
    inbox_command_insert(out);
    old_message_put(out, old, &m, str_view(text, sizes[rng_below(r, countof(sizes))]));

    for (size_t i = rng_below(r, 2) * rng_below(r, CLIENTS); i < CLIENTS; i++) {
        struct inbox_receiver receiver = {.client = ref[i].client,
                                          .incarnation = ref[i].incarnation};
        receiver.qos = (uint8_t)rng_below(r, 3);
        inbox_command_insert_receiver(out, &receiver);
    }
}

static void random_attach(struct fixture *w, struct rng *r, struct inbox_ref *ref)
{
    struct inbox_attach a = attach_of(ref->client.p, 1);
    a.expiry_sec = INBOX_NEVER;
    a.limit = rng_below(r, 2) ? 20 : INBOX_LIMIT_MAX;
    a.qos0_drop_oldest = rng_below(r, 2);
    inbox_command_attach(&w->command, &a);
    old_attach_put_byte_max(&w->command, rng_below(r, 2) * 40000);
    ck_assert_uint_eq(apply(w), INBOX_OK);
    *ref = (struct inbox_ref){a.tenant, a.client, w->reply.incarnation, w->reply.attach_seq};
}

static void random_commit(struct fixture *w, struct rng *r, struct inbox_ref *ref)
{
    random_attach(w, r, ref);
    struct inbox_msg_phase phase;
    struct inbox_commit c = {.ref = *ref, .phases = &phase, .phase_count = 1};
    c.acked = w->reply.acked + rng_below(r, 16);
    c.qos0_acked = w->reply.qos0_acked + rng_below(r, 16);
    phase.seq = c.acked + rng_below(r, 4);
    phase.phase = (uint8_t)rng_between(r, INBOX_PHASE_RECEIVED, INBOX_PHASE_DONE);
    inbox_command_commit(&w->command, &c);
    ck_assert_uint_eq(apply(w), INBOX_OK);

    if (rng_below(r, 2) == 0)
        ck_assert_uint_eq(detach(w, ref, INBOX_NEVER, false), INBOX_OK);
}

static uint64_t rows_hash(const struct replica *r, uint64_t hash)
{
    for (size_t i = 0; i < r->row_count; i++)
        hash = hash_str(r->row[i].value.view, hash_str(r->row[i].key.view, hash));
    return hash;
}

/* Release 0.3.0 has computed the expected hash. A replica that gets another one differs from its peers. */
START_TEST(old_log_gives_the_same_replies_and_rows)
{
    struct fixture w;
    struct rng r;
    char name[CLIENTS][8];
    struct inbox_ref ref[CLIENTS];
    fixture_open(&w);
    rng_init(&r, 1);
    for (int i = 0; i < CLIENTS; i++) {
        snprintf(name[i], sizeof name[i], "c%d", i);
        ref[i].client = str_of(name[i]);
        random_attach(&w, &r, &ref[i]);
    }

    uint64_t hash = 0;
    for (unsigned n = 0; n < 5 * COMMANDS_PER_FORMAT; n++) {
        if (rng_below(&r, 2) == 0) {
            random_commit(&w, &r, &ref[rng_below(&r, CLIENTS)]);
        } else {
            random_insert_put(&w.command, &r, 1 + n / COMMANDS_PER_FORMAT, ref,
                              n / 2 + rng_below(&r, 12));
            ck_assert_uint_eq(apply(&w), INBOX_OK);
            hash = hash_str(w.reply.results, hash);
        }

        if (n % 100 == 99) {
            advance_time(&w, 7000);
            hash = rows_hash(&w.r, hash);
            replica_reload(&w.r);
        }
    }
    ck_assert_uint_eq(hash, UINT64_C(18414254612241902690));
    fixture_close(&w);
}
END_TEST

Suite *inbox_old_commands_suite(void)
{
    Suite *s = suite_create("inbox old commands");
    TCase *t = tcase_create("old commands");
    tcase_set_timeout(t, 120);
    tcase_add_test(t, queue_byte_limit);
    tcase_add_test(t, shared_message_is_refused_for_a_disconnected_member);
    tcase_add_test(t, shared_member_of_an_exchange_is_fixed);
    tcase_add_test(t, shared_member_of_a_will_is_fixed);
    tcase_add_test(t, repeated_exchange_names_the_groups_that_have_a_member);
    tcase_add_test(t, declaration_of_format_4_deletes_former_filters_at_once);
    tcase_add_loop_test(t, join_of_format_4_postpones_a_failed_message_that_is_due, 0, 2);
    tcase_add_test(t, old_log_gives_the_same_replies_and_rows);
    suite_add_tcase(s, t);
    return s;
}
