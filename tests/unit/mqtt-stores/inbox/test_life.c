/* The life cycle of a session: its owner, late commands, expiry.
 * SPDX-License-Identifier: Apache-2.0 */
#include "unit/mqtt-stores/inbox/inbox_unit.h"

#include "base/hlc.h"

START_TEST(attach_fences_the_former_owner)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref one = attach(&w, &a);
    ck_assert(!w.reply.is_present);
    ck_assert_uint_eq(one.attach_seq, 1);
    ck_assert_uint_eq(w.reply.next, 1);

    a.owner.node.b[0] = 2;
    struct inbox_effect e;
    struct inbox_ref two = attach(&w, &a);
    ck_assert(w.reply.is_present);
    ck_assert_uint_eq(two.incarnation, one.incarnation);
    ck_assert_uint_eq(two.attach_seq, 2);
    ck_assert_uint_eq(w.reply.old.node.b[0], 1);
    ck_assert_uint_eq(w.reply.old.shard, 3);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_TAKEN, &e), 1);
    ck_assert_uint_eq(e.owner.node.b[0], 1);

    ck_assert_uint_eq(detach(&w, &one, 100, true), INBOX_E_CONFLICT);
    ck_assert_uint_eq(commit(&w, &one, 0, 0, 0), INBOX_E_CONFLICT);
    inbox_command_receive(&w.command, &one, &(struct inbox_packet){.id = 1});
    ck_assert_uint_eq(apply(&w), INBOX_E_CONFLICT);
    struct inbox_sub sub = {.filter = STR("a/+"), .options = 1, .sub_id = 5};
    inbox_command_sub(&w.command, &one, &sub, 0);
    ck_assert_uint_eq(apply(&w), INBOX_E_CONFLICT);

    a.clean_start = true;
    struct inbox_ref three = attach(&w, &a);
    ck_assert(!w.reply.is_present);
    ck_assert(three.incarnation != two.incarnation);
    ck_assert_uint_eq(detach(&w, &two, 100, true), INBOX_E_NONE);
    ck_assert_uint_eq(insert(&w, &two, 1, "x", 0, 0), INBOX_E_NONE);
    ck_assert_uint_eq(detach(&w, &three, 0, false), INBOX_OK);
    ck_assert_uint_eq(w.r.row_count, 0);
    ck_assert_uint_eq(detach(&w, &three, 0, false), INBOX_E_NONE);

    a.limit = 0;
    inbox_command_attach(&w.command, &a);
    ck_assert_uint_eq(apply(&w), INBOX_E_INVALID);
    a.limit = 1;
    a.client = STR("");
    inbox_command_attach(&w.command, &a);
    ck_assert_uint_eq(apply(&w), INBOX_E_INVALID);
    a.client = str_view("a\0b", 3);
    inbox_command_attach(&w.command, &a);
    ck_assert_uint_eq(apply(&w), INBOX_E_INVALID);
    buf_put_str(&w.command, STR("\xB0"));
    ck_assert_uint_eq(apply(&w), INBOX_E_INVALID);
    fixture_close(&w);
}
END_TEST

static uint8_t attach_with_token(struct fixture *w, const struct inbox_attach *a, uint64_t token)
{
    inbox_command_attach(&w->command, a);
    inbox_command_attach_token(&w->command, token);
    return apply(w);
}

/* A delayed attach finds a newer owner, connected or disconnected, and does not change the
 * session. */
START_TEST(late_attach_is_rejected)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct inbox_attach early = attach_of("c", 1), late = attach_of("c", 2);
    late.will = STR("bye");
    late.will_delay_sec = 3;
    ck_assert_uint_eq(attach_with_token(&w, &late, 20), INBOX_OK);
    struct inbox_ref ref = {late.tenant, late.client, w.reply.incarnation, w.reply.attach_seq};
    for (int i = 0; i < 2; i++) {
        early.clean_start = i == 1;
        ck_assert_uint_eq(attach_with_token(&w, &early, 19), INBOX_E_CONFLICT);
        ck_assert_uint_eq(w.reply.token, 20);
        ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_TAKEN, &e), 0);
    }
    replica_reload(&w.r);
    ck_assert_uint_eq(detach(&w, &ref, 100, true), INBOX_OK);
    ck_assert_uint_eq(attach_with_token(&w, &early, 19), INBOX_E_CONFLICT);
    ck_assert_uint_eq(attach_with_token(&w, &early, 21), INBOX_OK);
    fixture_close(&w);
}
END_TEST

static void query_attached(struct fixture *w, uint64_t token)
{
    w->query.n = w->answer.n = 0;
    struct inbox_attach a = attach_of("c", 1);
    inbox_query_attached(&w->query, STR("t"), STR("c"), &a.owner, token);
    ck_assert_int_eq(replica_query(&w->r, 0, buf_str(&w->query), &w->answer), 0);
    ck_assert(inbox_reply_decode(buf_str(&w->answer), &w->reply));
}

/* A node that did not get the answer queries the result, and how long the will before it takes
 * to be published. */
START_TEST(attach_result_can_be_queried)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.will = STR("bye");
    query_attached(&w, 5);
    ck_assert_uint_eq(w.reply.outcome, INBOX_E_CONFLICT);
    ck_assert_uint_eq(attach_with_token(&w, &a, 5), INBOX_OK);
    ck_assert(!w.reply.has_wills);
    query_attached(&w, 5);
    ck_assert_uint_eq(w.reply.outcome, INBOX_OK);
    ck_assert(!w.reply.is_present && !w.reply.has_wills);
    ck_assert_uint_eq(attach_with_token(&w, &a, 6), INBOX_OK);
    ck_assert(w.reply.is_present && w.reply.has_wills);
    struct inbox_reply attach_reply = w.reply;
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    replica_reload(&w.r);
    query_attached(&w, 5);
    ck_assert_uint_eq(w.reply.outcome, INBOX_E_CONFLICT);
    query_attached(&w, 6);
    ck_assert(w.reply.is_present && w.reply.has_wills);
    ck_assert_uint_eq(w.reply.incarnation, attach_reply.incarnation);
    ck_assert_uint_eq(w.reply.attach_seq, attach_reply.attach_seq);
    ck_assert_uint_eq(w.reply.next, attach_reply.next);
    inbox_command_will_done(&w.command, STR("t"), STR("c"), e.will_id);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    query_attached(&w, 6);
    ck_assert(w.reply.is_present && !w.reply.has_wills);
    fixture_close(&w);
}
END_TEST

/* The leader that applied the command has failed. The next one has not published the will, and
 * the client waits for it. */
START_TEST(new_leader_publishes_due_wills)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.will = STR("bye");
    (void)attach(&w, &a);
    inbox_command_attach(&w.command, &a);
    struct str reply = replica_apply(&w.r, hlc_of_ms(w.ms) + 1, buf_str(&w.command), false);
    ck_assert(inbox_reply_decode(reply, &w.reply) && w.reply.has_wills);
    ck_assert_uint_eq(advance_time(&w, 0), 1);
    ck_assert_uint_eq(advance_time(&w, INBOX_WILL_RETRY_MS - 1), 0);
    ck_assert_uint_eq(advance_time(&w, 1), 1);
    fixture_close(&w);
}
END_TEST

/* The node stops. The client returns in time (0) or never (1), and the leader changes meanwhile. */
START_TEST(will_waits_for_a_client_that_was_sent_away)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.will = STR("bye");
    struct inbox_detach d = {.ref = attach(&w, &a),
                             .expiry_sec = 100,
                             .keep_will = true,
                             .will_delay_sec_min = 30,
                             .alive_hlc = hlc_of_ms(w.ms - 500)};
    inbox_command_detach(&w.command, &d);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 0);

    replica_reload(&w.r);
    ck_assert_uint_eq(advance_time(&w, 29999), 0);
    if (_i == 0) {
        (void)attach(&w, &a);
        ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 0);
        ck_assert_uint_eq(advance_time(&w, 60000), 0);
    } else {
        ck_assert_uint_eq(advance_time(&w, 1), 1);
        replica_reload(&w.r);
        ck_assert_uint_eq(advance_time(&w, 0), 1);
        ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
        ck_assert_uint_eq(e.alive_hlc, d.alive_hlc);
    }
    fixture_close(&w);
}
END_TEST

/* Without a later sign of life, the CONNECT is the last one. */
START_TEST(will_of_a_dead_node_has_its_last_sign_of_life)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.will = STR("bye");
    inbox_command_attach(&w.command, &a);
    inbox_command_attach_token(&w.command, 500);
    ck_assert_uint_eq(apply(&w), INBOX_OK);

    w.query.n = w.command.n = 0;
    inbox_query_dead(&w.query, &a.owner, UINT64_MAX, 4);
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&w.query), &w.command), 0);
    inbox_command_orphan_alive(&w.command, _i == 0 ? 0 : 900);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    ck_assert_uint_eq(e.alive_hlc, _i == 0 ? 500 : 900);
    fixture_close(&w);
}
END_TEST

/* A retained will that follows a later one of its client would be dropped as outdated. */
START_TEST(wills_of_a_client_are_published_in_order)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.will = STR("first");
    (void)attach(&w, &a);
    a.will = STR("second");
    (void)attach(&w, &a);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    uint64_t first_id = e.will_id;
    (void)attach(&w, &a);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 0);
    replica_reload(&w.r); /* a new leader */
    ck_assert_uint_eq(advance_time(&w, 0), 1);
    inbox_command_will_done(&w.command, a.tenant, a.client, first_id);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    ck_str(e.message, STR("second"));
    fixture_close(&w);
}
END_TEST

/* A session without expiry ends with its connection. A takeover finds no session, and a delayed
 * will is due. */
START_TEST(takeover_of_a_session_without_expiry)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.expiry_sec = 0;
    a.will = STR("bye");
    a.will_delay_sec = 10;
    struct inbox_ref ref = attach(&w, &a);
    ck_assert_uint_eq(insert(&w, &ref, 1, "x", 0, 0), INBOX_OK);
    a.owner.node.b[0] = 2;
    struct inbox_ref next = attach(&w, &a);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_GONE, &e), 1);
    ck_assert(next.incarnation != ref.incarnation);
    ck_assert_uint_eq(insert(&w, &ref, 1, "x", 0, 0), INBOX_E_NONE);
    ck_assert_uint_eq(insert(&w, &next, 1, "x", 0, 0), INBOX_OK);
    fixture_close(&w);
}
END_TEST

START_TEST(session_expiry)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1), never = attach_of("d", 1);
    struct inbox_ref ref = attach(&w, &a), ever = attach(&w, &never);
    ck_assert_uint_eq(detach(&w, &ref, 100, true), INBOX_OK);
    ck_assert_uint_eq(detach(&w, &ever, INBOX_NEVER, true), INBOX_OK);
    advance_time(&w, 99999);
    ck_assert_uint_eq(insert(&w, &ref, 1, "x", 0, 0), INBOX_OK);
    advance_time(&w, 1);
    ck_assert_uint_eq(insert(&w, &ref, 1, "x", 0, 0), INBOX_E_NONE);
    advance_time(&w, UINT64_C(1) << 40);
    ck_assert_uint_eq(insert(&w, &ever, 1, "x", 0, 0), INBOX_OK);
    w.query.n = w.command.n = 0;
    inbox_query_expire(&w.query, STR("t"), 10, 100);
    ck_assert_int_eq(replica_query(&w.r, w.ms << 16, buf_str(&w.query), &w.command), 0);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(w.r.row_count, 0);
    /* an attach after the expiry finds a new session, even if the old one has not been removed */
    ref = attach(&w, &a);
    ck_assert_uint_eq(detach(&w, &ref, 100, true), INBOX_OK);
    w.ms += 100000;
    ref = attach(&w, &a);
    ck_assert(!w.reply.is_present);
    fixture_close(&w);
}
END_TEST

/* The answer to the attach was lost, and the node was then declared dead. Its session had no
 * expiry, so it has ended, and its will is published. The node must learn that, because a second
 * attach would restore the will. */
START_TEST(owner_of_an_expired_session_learns_its_token)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.expiry_sec = 0;
    a.will = STR("bye");
    ck_assert_uint_eq(attach_with_token(&w, &a, 5), INBOX_OK);
    w.query.n = w.command.n = 0;
    inbox_query_dead(&w.query, &a.owner, UINT64_MAX, 4);
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&w.query), &w.command), 0);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    query_attached(&w, 5);
    ck_assert_uint_eq(w.reply.outcome, INBOX_E_CONFLICT);
    ck_assert_uint_eq(w.reply.token, 5);
    fixture_close(&w);
}
END_TEST

/* The node was taken for dead a second before it attached the session. A merge or snapshot then
 * loads the rows. The second token is from a clock that was a day ahead, and proves nothing. */
START_TEST(attach_of_a_node_that_is_back_is_known_after_a_reload)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    uint64_t now = hlc_of_ms(w.ms), token = now + hlc_of_ms(_i == 0 ? 0 : 86400000);
    ck_assert_uint_eq(attach_with_token(&w, &a, token), INBOX_OK);
    replica_reload(&w.r);
    w.query.n = w.command.n = 0;
    inbox_query_dead(&w.query, &a.owner, now - hlc_of_ms(1000), 4);
    ck_assert_int_eq(replica_query(&w.r, now, buf_str(&w.query), &w.command), 0);
    ck_assert((w.command.n == 0) == (_i == 0));
    fixture_close(&w);
}
END_TEST

START_TEST(sessions_of_a_dead_node)
{
    struct fixture w;
    struct inbox_effect e;
    char name[8];
    fixture_open(&w);
    for (int i = 0; i < 30; i++) {
        snprintf(name, sizeof name, "c%d", i);
        struct inbox_attach a = attach_of(name, (uint8_t)(1 + i % 2));
        a.owner.shard = (uint32_t)i % 3;
        a.will = STR("bye");
        attach(&w, &a);
    }
    struct inbox_owner dead = {.node = {{1}}, .epoch = 1};
    unsigned offered = 0, rounds = 0;
    for (;; rounds++) {
        w.query.n = w.command.n = 0;
        inbox_query_dead(&w.query, &dead, UINT64_MAX, 4);
        ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&w.query), &w.command), 0);
        if (w.command.n == 0)
            break;
        ck_assert_uint_eq(apply(&w), INBOX_OK);
        offered += count_effects(&w, INBOX_EFFECT_WILL, &e);
    }
    ck_assert_uint_eq(offered, 15);
    ck_assert_uint_eq(rounds, 4);
    struct buf reply = {0};
    struct inbox_owner o;
    uint64_t count, sum = 0;
    w.query.n = 0;
    inbox_query_owners(&w.query);
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&w.query), &reply), 0);
    for (struct str rest = buf_str(&reply); inbox_reply_owner(&rest, &o, &count); sum += count)
        ck_assert_uint_eq(o.node.b[0], 2);
    ck_assert_uint_eq(sum, 15);
    struct inbox_stat stat;
    w.query.n = reply.n = 0;
    inbox_query_stat(&w.query, STR("t"));
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&w.query), &reply), 0);
    ck_assert(inbox_reply_stat(buf_str(&reply), &stat));
    ck_assert_uint_eq(stat.sessions, 30);
    ck_assert_uint_eq(stat.attached, 15);
    buf_deinit(&reply);
    fixture_close(&w);
}
END_TEST

/* Two users have both found no session, and attach one after the other. The first one has a clean session with _i. */
START_TEST(bound_session_refuses_another_user)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach own = attach_of("c", 1), other = attach_of("c", 2);
    own.binds_user = other.binds_user = true;
    own.expiry_sec = _i ? 0 : 100;
    other.user = STR("other");
    struct inbox_ref ref = attach(&w, &own);
    replica_reload(&w.r);

    ck_assert_uint_eq(attach_with_token(&w, &other, 5), INBOX_E_BOUND);
    other.clean_start = true;
    ck_assert_uint_eq(attach_with_token(&w, &other, 6), INBOX_E_BOUND);

    inbox_command_unbind(&w.command, &ref);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    replica_reload(&w.r);
    ck_assert_uint_eq(attach_with_token(&w, &other, 7), INBOX_OK);
    ck_assert_uint_eq(attach_with_token(&w, &own, 8), INBOX_E_BOUND);
    own.ignores_binding = true;
    ck_assert_uint_eq(attach_with_token(&w, &own, 9), INBOX_OK);
    fixture_close(&w);
}
END_TEST

/* Sets off the will of a session with a detach, a delete or a Clean Start. */
static uint8_t end_session(struct fixture *w, const struct inbox_ref *ref, int how, bool may_wait)
{
    struct inbox_attach a = attach_of("", 2);
    a.client = ref->client;
    a.clean_start = true;
    if (how == 0)
        inbox_command_detach(&w->command, &(struct inbox_detach){.ref = *ref, .keep_will = true});
    else if (how == 1)
        inbox_command_delete(&w->command, ref);
    else
        inbox_command_attach(&w->command, &a);

    if (may_wait)
        inbox_command_may_wait(&w->command);
    uint8_t outcome = apply(w);
    w->r.sub++;
    return outcome;
}

START_TEST(log_entry_moves_only_some_large_wills)
{
    static char will[250000];
    static const char *const names[] = {"a", "b", "c", "d", "e", "f", "g", "small"};
    struct inbox_ref ref[countof(names)];
    struct fixture w;
    fixture_open(&w);
    for (size_t i = 0; i < countof(names); i++) {
        struct inbox_attach a = attach_of(names[i], 1);
        a.will = str_view(will, i < 7 ? sizeof will : 100);
        ref[i] = attach(&w, &a);
    }

    for (size_t i = 0; i < 5; i++)
        ck_assert_uint_eq(end_session(&w, &ref[i], _i, /*may_wait=*/true), INBOX_OK);
    ck_assert_uint_eq(end_session(&w, &ref[5], _i, /*may_wait=*/true), INBOX_E_LATER);
    ck_assert_uint_ge(w.reply.work_bytes, sizeof will);
    ck_assert_uint_eq(w.r.out.row_count + w.r.out.effect_count, 0);

    ck_assert_uint_eq(end_session(&w, &ref[7], _i, /*may_wait=*/true), INBOX_OK);
    ck_assert_uint_eq(end_session(&w, &ref[6], _i, /*may_wait=*/false), INBOX_OK);

    w.r.sub = 0;
    ck_assert_uint_eq(end_session(&w, &ref[5], _i, /*may_wait=*/true), INBOX_OK);
    ck_assert_uint_eq(inbox_machine_will_count(w.r.m), countof(names));
    fixture_close(&w);
}
END_TEST

Suite *inbox_life_suite(void)
{
    Suite *s = suite_create("inbox life");
    TCase *t = tcase_create("commands");
    tcase_add_test(t, attach_fences_the_former_owner);
    tcase_add_test(t, late_attach_is_rejected);
    tcase_add_test(t, attach_result_can_be_queried);
    tcase_add_test(t, new_leader_publishes_due_wills);
    tcase_add_loop_test(t, will_waits_for_a_client_that_was_sent_away, 0, 2);
    tcase_add_loop_test(t, will_of_a_dead_node_has_its_last_sign_of_life, 0, 2);
    tcase_add_test(t, wills_of_a_client_are_published_in_order);
    tcase_add_test(t, takeover_of_a_session_without_expiry);
    tcase_add_test(t, session_expiry);
    tcase_add_test(t, owner_of_an_expired_session_learns_its_token);
    tcase_add_loop_test(t, attach_of_a_node_that_is_back_is_known_after_a_reload, 0, 2);
    tcase_add_test(t, sessions_of_a_dead_node);
    tcase_add_loop_test(t, bound_session_refuses_another_user, 0, 2);
    tcase_add_loop_test(t, log_entry_moves_only_some_large_wills, 0, 3);
    suite_add_tcase(s, t);
    return s;
}
