/* Each command of the inbox: outcomes, fencing, queues, phases, wills, shared messages.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/rng.h"
#include "support/checks.h"
#include "unit/mqtt-stores/inbox/inbox_unit.h"

START_TEST(session_subscriptions)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    struct inbox_sub sub = {.filter = STR("a/+"), .options = 1, .sub_id = 5};
    inbox_command_sub(&w.command, &ref, &sub, 2);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    uint64_t first = w.reply.hlc;
    sub.options = 2;
    /* at the limit, but the filter was subscribed already */
    inbox_command_sub(&w.command, &ref, &sub, 1);
    ck_assert_uint_eq(apply(&w), INBOX_E_EXISTS);
    ck_assert_uint_eq(w.reply.options, 1);
    ck_assert_uint_gt(w.reply.hlc, first);
    sub.filter = STR("$share/g/b");
    inbox_command_sub(&w.command, &ref, &sub, 1);
    ck_assert_uint_eq(apply(&w), INBOX_E_FULL);
    inbox_command_sub(&w.command, &ref, &sub, 2);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    inbox_command_unsub(&w.command, &ref, STR("zzz"));
    ck_assert_uint_eq(apply(&w), INBOX_E_NO_SUB);
    inbox_command_unsub(&w.command, &ref, STR("a/+"));
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(w.reply.options, 2);
    replica_reload(&w.r);
    inbox_command_delete(&w.command, &(struct inbox_ref){ref.tenant, ref.client, 0, 0});
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    struct inbox_effect e;
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_GONE, &e), 1);
    ck_assert(inbox_effect_filter(&e.rest, &sub));
    ck_str(sub.filter, STR("$share/g/b"));
    ck_assert(!inbox_effect_filter(&e.rest, &sub));
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_TAKEN, &e), 1);
    ck_assert_uint_eq(w.r.row_count, 0);
    fixture_close(&w);
}
END_TEST

/* Thousands of filters are added and removed in any order. Each one exists once. */
START_TEST(many_subscriptions)
{
    struct fixture w;
    struct rng r;
    bool exists[3000] = {0};
    size_t count = 0;
    fixture_open(&w);
    rng_init(&r, 5);
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    for (int i = 0; i < 12000; i++) {
        char text[32];
        size_t k = rng_below(&r, countof(exists));
        bool is_sub = rng_below(&r, 12000) > (uint64_t)i / 2;
        int n = snprintf(text, sizeof text, "%zu/%.*s", k, (int)(k % 9), "abcdefgh");
        struct inbox_sub sub = {.filter = str_view(text, (size_t)n), .options = 1, .sub_id = 5};
        if (is_sub)
            inbox_command_sub(&w.command, &ref, &sub, 5000);
        else
            inbox_command_unsub(&w.command, &ref, sub.filter);
        ck_assert_uint_eq(apply(&w), is_sub ? (exists[k] ? INBOX_E_EXISTS : INBOX_OK)
                                            : (exists[k] ? INBOX_OK : INBOX_E_NO_SUB));
        count += (size_t)is_sub - (size_t)exists[k];
        exists[k] = is_sub;
        if (i == 6000)
            replica_reload(&w.r);
    }
    ck_assert_uint_gt(count, 100);
    fixture_close(&w);
}
END_TEST

START_TEST(queue_positions_only_advance)
{
    struct fixture w;
    fixture_open(&w);
    w.old_format = (unsigned)_i;
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    struct inbox_effect e;
    struct inbox_push p;
    ck_assert_uint_eq(insert(&w, &ref, 1, "m1", 0, 0), INBOX_OK);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_PUSH, &e), 1);
    ck_str(e.message, STR("m1"));
    ck_assert_uint_eq(e.owner.shard, 3);
    ck_assert(inbox_effect_push(&e.rest, &p));
    ck_assert_uint_eq(p.seq, 1);
    ck_assert_uint_eq(p.attach_seq, ref.attach_seq);
    ck_assert_uint_eq(p.sub_id[1], 70000);
    ck_assert(!inbox_effect_push(&e.rest, &p));
    for (int i = 2; i <= 10; i++) {
        char m[8];
        snprintf(m, sizeof m, "m%d", i);
        ck_assert_uint_eq(insert(&w, &ref, 2, m, 0, 0), INBOX_OK);
        ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_PUSH, &e), i <= 5);
        ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_MORE, &e), i == 6);
    }
    ck_str(w.reply.user, STR(""));
    ck_assert_uint_eq(insert(&w, &ref, 1, "m11", 0, 0), INBOX_E_DROPPED);
    ck_str(w.reply.user, STR("user"));
    ck_str(read_backlog(&w, &ref, false, 8), STR("8:m8|9:m9|10:m10"));
    ck_assert_uint_eq(commit(&w, &ref, 2, 4, INBOX_PHASE_RECEIVED), INBOX_OK);
    ck_assert_uint_eq(w.reply.acked, 2);
    ck_assert_uint_eq(w.reply.next, 11);
    ck_assert_uint_eq(commit(&w, &ref, 1, 5, INBOX_PHASE_DONE),
                      INBOX_OK); /* the acknowledged position never goes back */
    ck_assert_uint_eq(w.reply.acked, 2);
    ck_assert_uint_eq(commit(&w, &ref, 0, 5, INBOX_PHASE_RECEIVED),
                      INBOX_OK); /* nor does the phase */
    if (w.old_format != 0)       /* a phase replaces the message of an item */
        ck_str(read_backlog(&w, &ref, false, 0), STR("3:m3|6:m6|7:m7|8:m8|9:m9|10:m10"));
    uint64_t hash = w.r.ops->state_hash(w.r.m);
    replica_reload(&w.r);
    ck_assert_uint_eq(w.r.ops->state_hash(w.r.m), hash);
    a.owner.node.b[0] = 2;
    ref = attach(&w, &a);
    struct inbox_msg_phase phase;
    ck_assert(inbox_reply_phase(&w.reply.phases, &phase));
    ck_assert_uint_eq(phase.seq, 4);
    ck_assert_uint_eq(phase.phase, INBOX_PHASE_RECEIVED);
    ck_assert(inbox_reply_phase(&w.reply.phases, &phase));
    ck_assert_uint_eq(phase.seq, 5);
    ck_assert_uint_eq(phase.phase, INBOX_PHASE_DONE);
    ck_assert(!inbox_reply_phase(&w.reply.phases, &phase));
    /* beyond the last delivered message: all */
    ck_assert_uint_eq(commit(&w, &ref, 1000, 0, 0), INBOX_OK);
    ck_assert_uint_eq(w.reply.acked, 10);
    ck_str(read_backlog(&w, &ref, false, 0), STR(""));
    replica_reload(&w.r);
    ck_assert_uint_eq(insert(&w, &ref, 1, "n", 0, 0), INBOX_OK);
    ck_str(read_backlog(&w, &ref, false, 0),
           STR("11:n")); /* sequence numbers continue, so packet identifiers are not reused */
    fixture_close(&w);
}
END_TEST

/* The store writes nothing for a new row that is deleted soon, as most rows of a phase are. */
START_TEST(first_phase_of_a_message_is_a_new_row)
{
    struct fixture w;
    fixture_open(&w);
    w.old_format = 1;
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m1", 0, 0), INBOX_OK);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m2", 0, 0), INBOX_OK);
    ck_assert_uint_eq(commit(&w, &ref, 0, 2, INBOX_PHASE_RECEIVED), INBOX_OK);
    ck_assert_uint_eq(w.r.out.row_count, 2);
    ck_assert(range_out_row(&w.r.out, 0).is_del && range_out_row(&w.r.out, 1).is_new);
    ck_assert_uint_eq(commit(&w, &ref, 0, 2, INBOX_PHASE_DONE), INBOX_OK);
    ck_assert_uint_eq(w.r.out.row_count, 1);
    ck_assert(!range_out_row(&w.r.out, 0).is_new);
    fixture_close(&w);
}
END_TEST

START_TEST(qos0_messages)
{
    struct fixture w;
    fixture_open(&w);
    w.old_format = (unsigned)_i;
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_effect e;
    struct inbox_push p;
    a.limit = 3;
    struct inbox_ref ref = attach(&w, &a);
    size_t rows = w.r.row_count;
    ck_assert_uint_eq(insert(&w, &ref, 0, "online", 0, 0), INBOX_E_PUSHED);
    ck_assert_uint_eq(w.r.row_count, rows);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_PUSH, &e), 1);
    ck_assert(inbox_effect_push(&e.rest, &p));
    ck_assert_uint_eq(p.seq, 0);
    ck_assert_uint_eq(detach(&w, &ref, 100, true), INBOX_OK);
    for (int i = 0; i < 3; i++)
        ck_assert_uint_eq(insert(&w, &ref, 0, "o", 0, 0), INBOX_OK);
    ck_assert_uint_eq(insert(&w, &ref, 0, "x", 0, 0), INBOX_E_DROPPED);
    a.qos0_drop_oldest = true;
    ref = attach(&w, &a);
    ck_assert_uint_eq(w.reply.qos0_next, 4);
    ck_assert_uint_eq(detach(&w, &ref, 100, true), INBOX_OK);
    ck_assert_uint_eq(insert(&w, &ref, 0, "x", 0, 0), INBOX_E_DISPLACED);
    ck_str(read_backlog(&w, &ref, true, 0), STR("2:o|3:o|4:x"));
    uint64_t hash = w.r.ops->state_hash(w.r.m);
    replica_reload(&w.r);
    ck_assert_uint_eq(w.r.ops->state_hash(w.r.m), hash);
    ref = attach(&w, &a);
    ck_assert_uint_eq(insert(&w, &ref, 0, "y", 0, 0), INBOX_E_DISPLACED); /* behind the backlog */
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_PUSH, &e), 1);
    ck_assert(inbox_effect_push(&e.rest, &p));
    ck_assert_uint_eq(p.seq, 5);
    inbox_command_commit(&w.command, &(struct inbox_commit){.ref = ref, .qos0_acked = 5});
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(insert(&w, &ref, 0, "z", 0, 0), INBOX_E_PUSHED);
    fixture_close(&w);
}
END_TEST

static struct inbox_push push_qos0(struct fixture *w, const struct inbox_ref *ref, const char *text,
                                   bool is_retained)
{
    struct inbox_effect e;
    struct inbox_push push;
    struct inbox_message m = {
        .tenant = ref->tenant, .limits.count_max = 4, .is_retained = is_retained};
    ck_assert_uint_eq(insert_with(w, ref, 0, &m, str_of(text)), INBOX_E_PUSHED);
    ck_assert_uint_eq(count_effects(w, INBOX_EFFECT_PUSH, &e), 1);
    ck_assert(inbox_effect_push(&e.rest, &push));
    return push;
}

START_TEST(pushed_retained_message_stays_until_its_commit)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    struct inbox_push push = push_qos0(&w, &ref, "on", /*is_retained=*/true);
    ck_assert_uint_eq(push.seq, 1);
    ck_assert(push.options & INBOX_OPTION_CAUGHT_UP);

    /* Other messages do not queue behind it, nor do more than half of the limit. */
    replica_reload(&w.r);
    ck_assert_uint_eq(push_qos0(&w, &ref, "click", /*is_retained=*/false).seq, 0);
    ck_assert_uint_eq(push_qos0(&w, &ref, "off", /*is_retained=*/true).seq, 2);
    ck_assert_uint_eq(push_qos0(&w, &ref, "dim", /*is_retained=*/true).seq, 0);
    inbox_command_commit(&w.command, &(struct inbox_commit){.ref = ref, .qos0_acked = 1});
    ck_assert_uint_eq(apply(&w), INBOX_OK);

    /* For the next connection it is a backlog. */
    ref = attach(&w, &a);
    ck_assert_uint_eq(insert(&w, &ref, 0, "later", 0, 0), INBOX_OK);
    ck_str(read_backlog(&w, &ref, true, 0), STR("2:off|3:later"));
    fixture_close(&w);
}
END_TEST

START_TEST(known_packet_identifier_with_other_content_begins_a_new_exchange)
{
    static const struct {
        uint32_t content;
        uint64_t exchange;
    } steps[] = {{7, 1}, {7, 1}, {0, 1}, {9, 2}, {9, 2}};
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    for (size_t i = 0; i < countof(steps); i++) {
        inbox_command_receive(&w.command, &ref,
                              &(struct inbox_packet){.id = 1, .content = steps[i].content});
        ck_assert_uint_eq(apply(&w), INBOX_OK);
        ck_assert_uint_eq(w.reply.exchange, steps[i].exchange);
        ck_assert_uint_eq(w.reply.floor, steps[i].exchange);
        replica_reload(&w.r);
    }
    fixture_close(&w);
}
END_TEST

START_TEST(inbound_qos2)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    inbox_command_receive(&w.command, &ref, &(struct inbox_packet){.id = 9});
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(w.reply.exchange, 1);
    ck_assert_uint_eq(w.reply.floor, 1);
    inbox_command_receive(&w.command, &ref, &(struct inbox_packet){.id = 9});
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(w.reply.exchange, 1);
    ck_assert(w.reply.is_present);
    inbox_command_receive(&w.command, &ref, &(struct inbox_packet){.id = 8});
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(w.reply.exchange, 2);
    a.owner.node.b[0] = 2;
    replica_reload(&w.r);
    ref = attach(&w, &a);
    uint16_t id;
    uint64_t exchange, sum = 0;
    while (inbox_reply_received(&w.reply.received, &id, &exchange))
        sum += id * exchange;
    ck_assert_uint_eq(sum, 9 * 1 + 8 * 2);
    inbox_command_release(&w.command, &ref, 9);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert(w.reply.is_present);
    ck_assert_uint_eq(w.reply.floor, 2);
    inbox_command_release(&w.command, &ref, 9);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert(!w.reply.is_present);
    inbox_command_release(&w.command, &ref, 8);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    replica_reload(&w.r);
    inbox_command_receive(&w.command, &ref, &(struct inbox_packet){.id = 9});
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(w.reply.exchange, 3); /* numbers are never reused */
    inbox_command_receive(&w.command, &ref, &(struct inbox_packet){.id = 0});
    ck_assert_uint_eq(apply(&w), INBOX_E_INVALID);
    fixture_close(&w);
}
END_TEST

/* Packet identifier 9 is used a second time, and the note about its first message comes late. */
START_TEST(repeated_publish_learns_what_the_first_one_has_done)
{
    struct fixture w;
    struct buf routed = {0};
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    inbox_exchanges_add(&routed, 9, 1);

    for (uint64_t exchange = 1; exchange <= 2; exchange++) {
        inbox_command_receive(&w.command, &ref,
                              &(struct inbox_packet){.id = 9, .claim = 100, .counter = exchange});
        ck_assert_uint_eq(apply(&w), INBOX_OK);
        ck_assert(!w.reply.is_routed);
        inbox_command_inbound_routed(&w.command, &ref, buf_str(&routed));
        ck_assert_uint_eq(apply(&w), INBOX_OK);
        replica_reload(&w.r);

        inbox_command_receive(&w.command, &ref,
                              &(struct inbox_packet){.id = 9, .claim = 200, .counter = 7});
        ck_assert_uint_eq(apply(&w), INBOX_OK);
        ck_assert_int_eq(w.reply.is_routed, exchange == 1);
        ck_assert_uint_eq(w.reply.claim, 100);
        ck_assert_uint_eq(w.reply.counter, exchange);
        inbox_command_release(&w.command, &ref, 9);
        ck_assert_uint_eq(apply(&w), INBOX_OK);
    }
    buf_deinit(&routed);
    fixture_close(&w);
}
END_TEST

START_TEST(duplicate_exchanges_are_dropped)
{
    struct fixture w;
    fixture_open(&w);
    w.old_format = (unsigned)_i;
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m", 77, 1), INBOX_OK);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m", 77, 1), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m", 78, 1), INBOX_OK);
    ck_assert_uint_eq(commit(&w, &ref, 2, 0, 0), INBOX_OK);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m", 77, 1), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert(&w, &ref, 0, "m", 77, 2), INBOX_E_PUSHED);
    ck_assert_uint_eq(insert(&w, &ref, 0, "m", 77, 2), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m", 77, 3), INBOX_OK);
    ck_assert_uint_eq(commit(&w, &ref, 0, 3, INBOX_PHASE_RECEIVED), INBOX_OK);
    replica_reload(&w.r);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m", 77, 1), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m", 77, 2), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert(&w, &ref, 2, "m", 77, 3), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert(&w, &ref, 1, "m", 0, 3), INBOX_OK);
    fixture_close(&w);
}
END_TEST

/* A node sent the command before it was isolated. It arrives long after the exchange has ended. */
START_TEST(late_inserts_of_a_finished_exchange_are_dropped)
{
    struct fixture w;
    fixture_open(&w);
    w.old_format = (unsigned)_i;
    struct inbox_attach a = attach_of("c", 1);
    struct inbox_ref ref = attach(&w, &a);
    ck_assert_uint_eq(insert_with_floor(&w, &ref, 77, 4, 4), INBOX_OK);
    ck_assert_uint_eq(insert_with_floor(&w, &ref, 77, 5, 5), INBOX_OK);
    ck_assert_uint_eq(insert_with_floor(&w, &ref, 77, 4, 4), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert_with_floor(&w, &ref, 77, 3, 3), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(commit(&w, &ref, 2, 0, 0), INBOX_OK);
    ck_assert_uint_eq(insert_with_floor(&w, &ref, 77, 4, 4), INBOX_E_DUPLICATE);
    replica_reload(&w.r);
    ck_assert_uint_eq(insert_with_floor(&w, &ref, 77, 4, 4), INBOX_E_DUPLICATE);
    ck_assert_uint_eq(insert_with_floor(&w, &ref, 78, 4, 4), INBOX_OK);
    ck_assert_uint_eq(insert_with_floor(&w, &ref, 77, 6, 5), INBOX_OK);
    fixture_close(&w);
}
END_TEST

/* Commands arrive in any order and repeatedly, while the client takes some messages. Format 1
 * ignored has_fixed_floor, so it must not change any result. */
START_TEST(fixed_floor_changes_no_result)
{
    struct fixture w;
    struct rng rng;
    struct inbox_ref ref[2];
    uint64_t floor_of[400] = {0}, floor = 1, stored = 0;
    fixture_open(&w);
    w.old_format = 1;
    rng_init(&rng, (uint64_t)_i);
    for (unsigned k = 0; k < 2; k++) {
        struct inbox_attach a = attach_of(k ? "with" : "without", 1);
        a.limit = 1000;
        ref[k] = attach(&w, &a);
    }
    for (uint64_t last = 1; last < countof(floor_of); last++) {
        floor += rng_below(&rng, 3) == 0 ? rng_below(&rng, last - floor + 1) : 0;
        floor_of[last] = floor;
        for (unsigned n = 0; n < 3; n++) {
            uint64_t exchange = last - rng_below(&rng, last < 8 ? last : 8);
            struct inbox_message m = {.tenant = ref[0].tenant,
                                      .publisher = 77,
                                      .exchange = exchange,
                                      .floor = floor_of[exchange]};
            uint8_t expected = insert_with(&w, &ref[0], 2, &m, STR("m"));
            m.has_fixed_floor = true;
            ck_assert_uint_eq(insert_with(&w, &ref[1], 2, &m, STR("m")), expected);
            stored += expected == INBOX_OK;
        }
        for (unsigned k = 0; k < 2 && last % 50 == 0; k++)
            ck_assert_uint_eq(commit(&w, &ref[k], stored - 1, 0, 0), INBOX_OK);
    }
    ck_assert_uint_gt(stored, 100);
    fixture_close(&w);
}
END_TEST

START_TEST(wills)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.will = STR("bye");
    a.will_delay_sec = 10;
    struct inbox_ref ref = attach(&w, &a);
    ck_assert_uint_eq(detach(&w, &ref, 100, true), INBOX_OK);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 0);
    ck_assert_uint_eq(advance_time(&w, 9999), 0);
    replica_reload(&w.r); /* a new leader */
    ck_assert_uint_eq(advance_time(&w, 1), 1);
    replica_reload(&w.r); /* another new leader: no will has been confirmed */
    ck_assert_uint_eq(advance_time(&w, 0), 1);
    ck_assert_uint_eq(advance_time(&w, INBOX_WILL_RETRY_MS - 1), 0);
    ck_assert_uint_eq(advance_time(&w, 1), 1);
    w.ms += INBOX_WILL_RETRY_MS;
    (void)w.r.ops->tick(w.r.m, (w.ms << 16) + 5, &w.command);
    apply(&w);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    ck_str(e.message, STR("bye"));
    ck_assert_uint_eq(e.incarnation, ref.incarnation);
    inbox_command_will_done(&w.command, e.tenant, e.client, e.will_id);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(advance_time(&w, INBOX_WILL_RETRY_MS), 0);
    ck_assert_uint_eq(advance_time(&w, 200000), 0); /* the session has ended too */
    ck_assert_uint_eq(w.r.row_count, 0);

    ref = attach(&w, &a); /* a reconnect in time cancels a delayed will */
    ck_assert_uint_eq(detach(&w, &ref, 100, true), INBOX_OK);
    w.ms += 9999;
    ref = attach(&w, &a);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 0);
    ck_assert_uint_eq(detach(&w, &ref, 100, false), INBOX_OK); /* so does a normal DISCONNECT */
    ck_assert_uint_eq(advance_time(&w, 50000), 0);

    a.will_delay_sec = 0;
    ref = attach(&w, &a);
    a.owner.node.b[0] = 2;
    ref = attach(&w, &a); /* after a takeover the will of the old connection is due */
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
    uint64_t id = e.will_id;
    a.clean_start = true;
    ref = attach(&w, &a); /* the session ends */
    ck_assert_uint_eq(detach(&w, &ref, 0, true),
                      INBOX_OK); /* expiry 0: due now, and only the wills remain */
    ck_assert_uint_eq(w.r.row_count, 3);
    for (int i = 0; i < 2; i++) { /* each follows when the one before it is confirmed */
        inbox_command_will_done(&w.command, a.tenant, a.client, id);
        ck_assert_uint_eq(apply(&w), INBOX_OK);
        ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_WILL, &e), 1);
        ck_assert_uint_gt(e.will_id, id);
        id = e.will_id;
    }

    a.will_delay_sec = 1000; /* the end of the session comes first */
    ref = attach(&w, &a);
    ck_assert_uint_eq(detach(&w, &ref, 20, true), INBOX_OK);
    ck_assert_uint_eq(advance_time(&w, 0), 0);
    w.ms += 20000;
    w.command.n = 0;
    (void)w.r.ops->tick(w.r.m, w.ms << 16, &w.command);
    apply(&w);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_GONE, &e), 1);
    fixture_close(&w);
}
END_TEST

START_TEST(messages_for_several_sessions_are_stored_once)
{
    struct fixture w;
    struct inbox_ref ref[200];
    char name[200][8], big[300];
    fixture_open(&w);
    memset(big, 'b', sizeof big);
    for (int i = 0; i < 200; i++) {
        snprintf(name[i], sizeof name[i], "c%d", i);
        struct inbox_attach a = attach_of(name[i], 1);
        ref[i] = attach(&w, &a);
    }
    size_t rows = w.r.row_count;
    inbox_command_insert(&w.command);
    for (int k = 0; k < 2; k++) {
        static const uint32_t ids[] = {7, 70000};
        old_message_put(&w.command, (struct old_insert){.format = 1},
                        &(struct inbox_message){.tenant = STR("t")}, str_view(big, sizeof big));
        for (int i = 0; i < 200; i++)
            inbox_command_insert_receiver(
                &w.command,
                &(struct inbox_receiver){ref[i].client, ref[i].incarnation, 1, 8, 2, ids});
    }
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    ck_assert_uint_eq(w.reply.results.n, 400);
    ck_assert_uint_eq(w.r.row_count, rows + 400 + 2);
    struct inbox_effect e;
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_PUSH, &e),
                      2); /* one for each owner and message */
    ck_str(read_backlog(&w, &ref[3], false, 0), STR("1:bbbbbbbb|2:bbbbbbbb"));
    uint64_t hash = w.r.ops->state_hash(w.r.m);
    replica_reload(&w.r);
    ck_assert_uint_eq(w.r.ops->state_hash(w.r.m), hash);
    inbox_machine_check(w.r.m);
    for (int i = 0; i < 200; i++) {
        if (i % 2 == 0)
            ck_assert_uint_eq(commit(&w, &ref[i], 2, 0, 0), INBOX_OK);
        else
            ck_assert_uint_eq(detach(&w, &ref[i], 0, true), INBOX_OK);
        inbox_machine_check(w.r.m);
    }
    ck_assert_uint_eq(w.r.row_count,
                      100 * 3); /* m, i and k of the remaining sessions; no shared message */
    fixture_close(&w);
}
END_TEST

/* The owner is notified of messages that were not sent to it: with every commit, by a new
 * leader, and repeatedly while nothing changes. */
START_TEST(owners_are_notified_of_unsent_messages)
{
    struct fixture w;
    struct inbox_effect e;
    fixture_open(&w);
    w.old_format = (unsigned)_i;
    struct inbox_attach a = attach_of("c", 1);
    a.window = 2;
    struct inbox_ref ref = attach(&w, &a);
    for (int i = 0; i < 6; i++)
        ck_assert_uint_eq(insert(&w, &ref, 1, "m", 0, 0), INBOX_OK);
    for (uint64_t acked = 1; acked <= 3; acked++) { /* 5, 4 and 3 are left: more than was sent */
        ck_assert_uint_eq(commit(&w, &ref, acked, 0, 0), INBOX_OK);
        ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_MORE, &e), 1);
        ck_assert_uint_eq(e.next, 7);
    }
    /* from 3 to 2: from now on all messages are sent */
    ck_assert_uint_eq(commit(&w, &ref, 4, 0, 0), INBOX_OK);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_MORE, &e), 1);
    ck_assert_uint_eq(commit(&w, &ref, 5, 0, 0), INBOX_OK);
    ck_assert_uint_eq(count_effects(&w, INBOX_EFFECT_MORE, &e), 0);
    replica_reload(&w.r);
    unsigned reminders = 0;
    for (uint64_t ms = 0; ms < 4 * INBOX_REMINDER_MS; ms += 100) {
        w.ms += 100;
        w.command.n = 0;
        (void)w.r.ops->tick(w.r.m, w.ms << 16, &w.command);
        if (w.command.n == 0)
            continue;
        apply(&w);
        reminders += count_effects(&w, INBOX_EFFECT_MORE, &e);
    }
    ck_assert_uint_ge(reminders, 3); /* at once, and after every INBOX_REMINDER_MS */
    ck_assert_uint_le(reminders, 5);
    ck_assert_uint_eq(commit(&w, &ref, 6, 0, 0), INBOX_OK);
    w.command.n = 0;
    ck_assert_uint_eq(w.r.ops->tick(w.r.m, w.ms << 16, &w.command), UINT64_MAX);
    fixture_close(&w);
}
END_TEST

START_TEST(state_query)
{
    struct fixture w;
    fixture_open(&w);
    struct inbox_attach a = attach_of("c", 1);
    a.will = STR("bye");
    a.will_delay_sec = 7;
    struct inbox_ref ref = attach(&w, &a);
    struct inbox_sub sub = {.filter = STR("a/+"), .options = 1, .sub_id = 5};
    inbox_command_sub(&w.command, &ref, &sub, 2);
    ck_assert_uint_eq(apply(&w), INBOX_OK);
    struct buf reply = {0};
    struct inbox_state s;
    inbox_query_state(&w.query, STR("t"), STR("c"));
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&w.query), &reply), 0);
    ck_assert(inbox_reply_state(buf_str(&reply), &s));
    ck_assert_uint_eq(s.outcome, INBOX_OK);
    ck_assert_uint_eq(s.incarnation, ref.incarnation);
    ck_assert_uint_eq(s.sub_count, 1);
    ck_assert(s.has_will);
    ck_str(s.will, STR("bye"));
    ck_assert_uint_eq(s.will_delay_sec, 7);
    ck_str(s.user, STR("user"));
    ck_assert(inbox_effect_filter(&s.filters, &sub));
    ck_str(sub.filter, STR("a/+"));

    w.query.n = reply.n = 0;
    inbox_query_brief_state(&w.query, STR("t"), STR("c"));
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&w.query), &reply), 0);
    ck_assert(inbox_reply_state(buf_str(&reply), &s));
    ck_assert(s.incarnation == ref.incarnation && s.sub_count == 1 && s.has_will);
    ck_assert_uint_eq(s.filters.n + s.will.n, 0);

    w.query.n = reply.n = 0;
    inbox_query_state(&w.query, STR("t"), STR("nobody"));
    ck_assert_int_eq(replica_query(&w.r, 0, buf_str(&w.query), &reply), 0);
    ck_assert(inbox_reply_state(buf_str(&reply), &s));
    ck_assert_uint_eq(s.outcome, INBOX_E_NONE);
    ref.incarnation++;
    ck_str(read_backlog(&w, &ref, false, 0), STR("outcome 1"));
    buf_deinit(&reply);
    fixture_close(&w);
}
END_TEST

/* The answer to a query: names separated by ' ', and "+" if there are more. */
static struct str list_sessions(struct fixture *w, const struct inbox_list_query *q)
{
    static char text[256];
    struct inbox_list l;
    struct inbox_state s;
    struct str client;
    struct buf reply = {0};
    text[0] = 0;
    w->query.n = 0;
    inbox_query_list(&w->query, q);
    ck_assert_int_eq(replica_query(&w->r, 0, buf_str(&w->query), &reply), 0);
    ck_assert(inbox_list_begin(buf_str(&reply), &l));
    while (inbox_list_next(&l, &client, &s)) {
        ck_assert_uint_gt(s.incarnation, 0);
        snprintf(text + strlen(text), sizeof text - strlen(text), "%.*s ", STR_ARG(client));
    }
    ck_assert(!l.is_bad);
    if (l.is_more)
        snprintf(text + strlen(text), sizeof text - strlen(text), "+");
    buf_deinit(&reply);
    return str_of(text);
}

/* The page after `after` with this prefix. */
static struct str list_page(struct fixture *w, const char *prefix, const char *after, uint32_t max)
{
    return list_sessions(w, &(struct inbox_list_query){.tenant = STR("t"),
                                                       .prefix = str_of(prefix),
                                                       .after = str_of(after),
                                                       .count_max = max});
}

/* Also after a takeover by another user, and after a reload. */
START_TEST(sessions_are_found_by_user)
{
    struct fixture w;
    fixture_open(&w);
    static const char *const name[] = {"a", "b-ann", "c", "d"};
    static const char *const user[] = {"ann", "bob", "ann", "joanne"};
    for (size_t i = 0; i < countof(name); i++) {
        struct inbox_attach a = attach_of(name[i], 1);
        a.user = str_of(user[i]);
        struct inbox_ref ref = attach(&w, &a);
        ck_assert_uint_eq(detach(&w, &ref, 100, false), INBOX_OK);
    }
    struct inbox_list_query by_user = {.tenant = STR("t"), .user = STR("ann"), .count_max = 10},
                            by_substring = {
                                .tenant = STR("t"), .contains = STR("ann"), .count_max = 3};
    ck_str(list_sessions(&w, &by_user), STR("a c "));
    ck_str(list_sessions(&w, &by_substring), STR("a b-ann c +"));
    struct inbox_attach taken = attach_of("c", 2);
    taken.user = STR("somebody with a longer name");
    (void)attach(&w, &taken);
    for (int i = 0; i < 2; i++) {
        ck_str(list_sessions(&w, &by_user), STR("a "));
        ck_str(list_sessions(&w, &by_substring), STR("a b-ann d "));
        replica_reload(&w.r);
    }
    fixture_close(&w);
}
END_TEST

START_TEST(sessions_are_listed_by_page)
{
    struct fixture w;
    fixture_open(&w);
    ck_str(list_page(&w, "", "", 10), STR(""));
    static const char *const name[] = {"d", "a2", "b", "a1", "c", "a"};
    for (size_t i = 0; i < countof(name); i++) {
        struct inbox_attach a = attach_of(name[i], 1);
        (void)attach(&w, &a);
    }
    struct inbox_attach other = attach_of("z", 1);
    other.tenant = STR("u");
    (void)attach(&w, &other);
    ck_str(list_page(&w, "", "", 10), STR("a a1 a2 b c d "));
    ck_str(list_page(&w, "", "", 6), STR("a a1 a2 b c d "));
    ck_str(list_page(&w, "", "", 4), STR("a a1 a2 b +"));
    ck_str(list_page(&w, "", "b", 4), STR("c d "));
    ck_str(list_page(&w, "", "d", 4), STR(""));
    ck_str(list_page(&w, "a", "", 2), STR("a a1 +"));
    ck_str(list_page(&w, "a", "a1", 2), STR("a2 "));
    ck_str(list_page(&w, "x", "", 2), STR(""));
    ck_str(list_page(&w, "", "", 0), STR("a +"));
    fixture_close(&w);
}
END_TEST

START_TEST(split_sessions_match_their_rows)
{
    struct fixture w;
    char name[8];
    struct buf key = {0};
    fixture_open(&w);
    for (int i = 0; i < 100; i++) {
        snprintf(name, sizeof name, "c%d", i);
        struct inbox_attach a = attach_of(name, 1);
        attach(&w, &a);
    }
    w.r.ops->split_key(w.r.m, w.r.row[100].key.view, &key);
    ck_assert_uint_eq(key.n, 3);
    ck_assert_uint_eq(key.p[2] & 0x0F, 0);
    buf_put_str(&w.r.end, buf_str(&key));
    w.r.is_open = false;
    replica_reload(&w.r);
    unsigned here = 0, moved = 0;
    for (int i = 0; i < 100; i++) {
        snprintf(name, sizeof name, "c%d", i);
        struct inbox_attach a = attach_of(name, 1);
        inbox_command_attach(&w.command, &a);
        uint8_t got = apply(&w);
        here += got == INBOX_OK && w.reply.is_present;
        moved += got == INBOX_E_MOVED;
    }
    ck_assert_uint_eq(here + moved, 100);
    ck_assert_uint_gt(here, 10);
    ck_assert_uint_gt(moved, 10);
    buf_deinit(&key);
    fixture_close(&w);
}
END_TEST

Suite *inbox_suite(void)
{
    Suite *s = suite_create("inbox");
    TCase *t = tcase_create("commands");
    tcase_add_test(t, session_subscriptions);
    tcase_add_test(t, many_subscriptions);
    tcase_add_loop_test(t, queue_positions_only_advance, 0, 2);
    tcase_add_test(t, first_phase_of_a_message_is_a_new_row);
    tcase_add_loop_test(t, qos0_messages, 0, 2);
    tcase_add_test(t, known_packet_identifier_with_other_content_begins_a_new_exchange);
    tcase_add_test(t, pushed_retained_message_stays_until_its_commit);
    tcase_add_test(t, inbound_qos2);
    tcase_add_test(t, repeated_publish_learns_what_the_first_one_has_done);
    tcase_add_loop_test(t, duplicate_exchanges_are_dropped, 0, 2);
    tcase_add_loop_test(t, late_inserts_of_a_finished_exchange_are_dropped, 0, 2);
    tcase_add_loop_test(t, fixed_floor_changes_no_result, 0, 10);
    tcase_add_test(t, wills);
    tcase_add_test(t, messages_for_several_sessions_are_stored_once);
    tcase_add_loop_test(t, owners_are_notified_of_unsent_messages, 0, 2);
    tcase_add_test(t, state_query);
    tcase_add_test(t, sessions_are_found_by_user);
    tcase_add_test(t, sessions_are_listed_by_page);
    tcase_add_test(t, split_sessions_match_their_rows);
    suite_add_tcase(s, t);
    return s;
}
