/* Properties that hosts depend on: few messages, little memory, bounded reads.
 * SPDX-License-Identifier: Apache-2.0 */
#include <malloc.h>

#include "base/mem.h"
#include "raft/raft_priv.h"
#include "unit/raft/suites.h"

/* A leader of three replicas. The test answers for the two others. */
struct fixture {
    struct raft_conf conf;
    struct raft raft;
    struct raft_out out;
    usec_t now;
};

static void step(struct fixture *l, struct raft_event ev)
{
    ev.now = l->now;
    raft_out_reset(&l->out);
    raft_step(&l->raft, &ev, &l->out);
    raft_check(&l->raft);
}

static void recv(struct fixture *l, struct raft_message m)
{
    m.to = 1;
    if (m.term == 0)
        m.term = l->raft.hard.term;
    step(l, (struct raft_event){.kind = RAFT_EV_RECV, .message = &m});
}

static void persist(struct fixture *l)
{
    step(l, (struct raft_event){.kind = RAFT_EV_PERSISTED, .seq = l->raft.seq});
}

static void fixture_init_with(struct fixture *l, uint8_t role_of_third)
{
    struct raft_member m[3];
    for (uint64_t i = 0; i < 3; i++)
        m[i] = (struct raft_member){.id = i + 1, .role = i < 2 ? RAFT_VOTER : role_of_third};
    struct raft_config *c = raft_config_new(m, 3, 0);
    *l = (struct fixture){.now = 1000 * USEC_SEC};
    raft_conf_default(&l->conf);
    raft_init(&l->raft, &l->conf,
              &(struct raft_boot){.id = 1, .now = l->now, .seed = 1, .is_new = true, .config = c});
    mem_free(c);
}

static void fixture_init(struct fixture *l)
{
    fixture_init_with(l, RAFT_VOTER);
}

static void fixture_lead(struct fixture *l)
{
    step(l, (struct raft_event){.kind = RAFT_EV_CAMPAIGN});
    recv(l, (struct raft_message){.from = 2, .type = RAFT_MSG_PREVOTE_REPLY, .term = 1});
    persist(l);
    recv(l, (struct raft_message){.from = 2, .type = RAFT_MSG_VOTE_REPLY});
    persist(l);
    for (uint64_t p = 2; p <= 3; p++)
        recv(l, (struct raft_message){.from = p, .type = RAFT_MSG_APPEND_REPLY, .index = 1});
    step(l, (struct raft_event){.kind = RAFT_EV_APPLIED, .index = 1});
    ck_assert(raft_status_get(&l->raft).is_ready);
}

static void fixture_deinit(struct fixture *l)
{
    raft_deinit(&l->raft);
    raft_out_deinit(&l->out);
}

static size_t count(const struct fixture *l, uint8_t type)
{
    size_t n = 0;
    for (size_t i = 0; i < l->out.message_count; i++)
        n += l->out.message[i].type == type;
    return n;
}

START_TEST(test_batch_is_one_message)
{
    struct fixture l;
    struct str payload[500];
    fixture_init(&l);
    fixture_lead(&l);
    for (size_t i = 0; i < countof(payload); i++)
        payload[i] = STR("a small command");
    step(&l, (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {payload, countof(payload)}});
    ck_assert_int_eq(l.out.outcome, RAFT_OK);
    ck_assert_uint_eq(l.out.index, 2);
    ck_assert_uint_eq(count(&l, RAFT_MSG_APPEND), 2); /* one for each peer */
    ck_assert_uint_eq(l.out.message_count, 2);
    ck_assert_uint_eq(l.out.message[0].entry_count, 500);
    ck_assert_ptr_eq(l.out.message[0].entry, l.out.message[1].entry); /* collected once */
    ck_assert_ptr_eq(l.out.message[0].entry, l.out.persist.entry);
    ck_assert_uint_eq(l.out.persist.entry_count, 500);
    fixture_deinit(&l);
}
END_TEST

START_TEST(test_acknowledgements_are_merged)
{
    struct fixture l;
    struct raft_entry e = {.term = 1, .payload = STR("x")};
    fixture_init(&l);
    for (uint64_t i = 0; i < 10; i++) { /* ten appends before the first disk write completes */
        e.index = i + 1;
        recv(&l, (struct raft_message){.from = 2,
                                       .type = RAFT_MSG_APPEND,
                                       .term = 1,
                                       .index = i,
                                       .log_term = i > 0,
                                       .entry = &e,
                                       .entry_count = 1});
        ck_assert_uint_eq(l.out.message_count, 0);
    }
    persist(&l);
    ck_assert_uint_eq(l.out.message_count, 1);
    ck_assert_uint_eq(l.out.message[0].index, 10);
    fixture_deinit(&l);
}
END_TEST

START_TEST(test_reads_share_a_round)
{
    struct fixture l;
    fixture_init(&l);
    l.conf.has_lease = false;
    fixture_lead(&l);
    size_t rounds = 0, done = 0;
    for (uint64_t i = 1; i <= 10000; i++) {
        step(&l, (struct raft_event){.kind = RAFT_EV_READ, .read = {i, false}});
        rounds += count(&l, RAFT_MSG_HEARTBEAT) / 2;
    }
    ck_assert_uint_eq(rounds, 1);
    for (int i = 0; i < 2; i++) {
        recv(&l, (struct raft_message){.from = 2,
                                       .type = RAFT_MSG_HEARTBEAT_REPLY,
                                       .round = l.raft.round,
                                       .stamp = l.now,
                                       .hint = 1});
        rounds += count(&l, RAFT_MSG_HEARTBEAT) / 2;
        for (size_t k = 0; k < l.out.read_count; k++)
            ck_assert_int_eq(l.out.read[k].outcome, RAFT_OK);
        done += l.out.read_count;
    }
    ck_assert_uint_eq(rounds, 2);
    ck_assert_uint_eq(done, 10000);
    l.conf.read_max = 3;
    for (uint64_t i = 1; i <= 4; i++)
        step(&l, (struct raft_event){.kind = RAFT_EV_READ, .read = {i, true}});
    ck_assert_int_eq(l.out.outcome, RAFT_E_FULL);
    fixture_deinit(&l);
}
END_TEST

/* Heartbeats to 2 and 3 in a second; 2 answers. */
static void count_heartbeats(struct fixture *l, size_t *out)
{
    out[0] = out[1] = 0;
    for (usec_t end = l->now + USEC_SEC; l->now < end;) {
        l->now += 10 * USEC_MSEC;
        step(l, (struct raft_event){.kind = RAFT_EV_TICK});
        size_t n = l->out.message_count;
        for (size_t i = 0; i < n; i++)
            out[l->out.message[i].to - 2] += l->out.message[i].type == RAFT_MSG_HEARTBEAT;
        if (n > 0)
            recv(l, (struct raft_message){.from = 2,
                                          .type = RAFT_MSG_HEARTBEAT_REPLY,
                                          .round = l->raft.round,
                                          .stamp = l->now,
                                          .hint = l->raft.log.last});
    }
}

START_TEST(test_learners_get_fewer_heartbeats)
{
    struct fixture l;
    size_t n[2];
    struct str payload = STR("x");
    fixture_init_with(&l, RAFT_LEARNER);
    l.conf.hibernate_usec = 0;
    fixture_lead(&l);
    count_heartbeats(&l, n); /* the commit index first */
    count_heartbeats(&l, n);
    ck_assert_uint_eq(n[0], 10);
    ck_assert_uint_ge(n[1], 2);
    ck_assert_uint_le(n[1], 3);
    step(&l, (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {&payload, 1}});
    count_heartbeats(&l, n);
    ck_assert_uint_eq(n[1], 10); /* it is missing an entry */
    fixture_deinit(&l);
}
END_TEST

START_TEST(test_lease_bound)
{
    struct fixture l;
    fixture_init(&l);
    fixture_lead(&l);
    recv(&l,
         (struct raft_message){
             .from = 2, .type = RAFT_MSG_HEARTBEAT_REPLY, .round = 1, .stamp = l.now, .hint = 1});
    /* 1 s, 1 % drift on both sides, 10 ms margin: 970.198 ms */
    ck_assert(raft_has_lease(&l.raft, l.now));
    ck_assert(raft_has_lease(&l.raft, l.now + 970197));
    ck_assert(!raft_has_lease(&l.raft, l.now + 970198));
    fixture_deinit(&l);
}
END_TEST

START_TEST(test_idle_group_uses_little_memory)
{
#ifndef BILROST_SANITIZED
    enum { GROUPS = 1000 };
    struct fixture *l = mem_new(GROUPS * sizeof *l);
    struct raft_out out = {0};
    struct str payload[64];
    for (size_t i = 0; i < countof(payload); i++)
        payload[i] = STR("0123456789012345678901234567890123456789");
    size_t before = mallinfo2().uordblks;
    for (size_t i = 0; i < GROUPS; i++) {
        fixture_init(&l[i]);
        l[i].out = out;
        fixture_lead(&l[i]);
        step(&l[i], (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {payload, 64}});
        persist(&l[i]);
        for (uint64_t p = 2; p <= 3; p++)
            recv(&l[i],
                 (struct raft_message){.from = p, .type = RAFT_MSG_APPEND_REPLY, .index = 65});
        step(&l[i], (struct raft_event){.kind = RAFT_EV_APPLIED, .index = 65});
        while (!raft_status_get(&l[i].raft).is_quiet) {
            l[i].now = raft_deadline(&l[i].raft);
            step(&l[i], (struct raft_event){.kind = RAFT_EV_TICK});
            for (uint64_t p = 2; p <= 3 && !raft_status_get(&l[i].raft).is_quiet; p++)
                recv(&l[i], (struct raft_message){.from = p,
                                                  .type = RAFT_MSG_HEARTBEAT_REPLY,
                                                  .round = l[i].raft.round,
                                                  .stamp = l[i].now,
                                                  .hint = 65});
        }
        ck_assert(raft_deadline(&l[i].raft) == USEC_NEVER);
        out = l[i].out;
    }
    size_t each = (mallinfo2().uordblks - before) / GROUPS + sizeof(struct raft);
    ck_assert_msg(each <= 2048, "an idle group takes %zu bytes", each);
    for (size_t i = 0; i < GROUPS; i++)
        raft_deinit(&l[i].raft);
    raft_out_deinit(&out);
    mem_free(l);
#endif
}
END_TEST

START_TEST(test_slow_apply_stops_appends)
{
    struct fixture l;
    char data[1000] = {0};
    struct raft_entry e = {.term = 1, .payload = str_view(data, sizeof data)};
    fixture_init(&l);
    l.conf.tail_bytes_max = 5000;
    uint64_t taken = 0;
    for (uint64_t i = 0; i < 100; i++) {
        e.index = i + 1;
        recv(&l, (struct raft_message){.from = 2,
                                       .type = RAFT_MSG_APPEND,
                                       .term = 1,
                                       .index = i,
                                       .log_term = i > 0,
                                       .commit = i,
                                       .entry = &e,
                                       .entry_count = 1});
        persist(&l); /* no entry is ever APPLIED */
    }
    taken = l.raft.log.last;
    ck_assert_uint_ge(taken, 10);
    ck_assert_uint_le(taken, 13);
    step(&l, (struct raft_event){.kind = RAFT_EV_APPLIED, .index = l.raft.log.applying});
    e.index = taken + 1;
    recv(&l, (struct raft_message){.from = 2,
                                   .type = RAFT_MSG_APPEND,
                                   .term = 1,
                                   .index = taken,
                                   .log_term = 1,
                                   .commit = taken,
                                   .entry = &e,
                                   .entry_count = 1});
    ck_assert_uint_eq(l.raft.log.last, taken + 1);
    fixture_deinit(&l);
}
END_TEST

/* Member 3 returns with an older copy of its disk, which ends at entry 2. */
START_TEST(test_lost_entries_are_resent)
{
    struct fixture l;
    struct raft_peer p;
    struct str payload[4] = {STR("a"), STR("b"), STR("c"), STR("d")};
    fixture_init(&l);
    fixture_lead(&l);
    step(&l, (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {payload, 4}});
    persist(&l);
    struct raft_message beaten = {
        .from = 3, .type = RAFT_MSG_HEARTBEAT_REPLY, .round = 1, .stamp = l.now, .hint = 2};
    l.now += USEC_MSEC;
    for (uint64_t i = 2; i <= 3; i++)
        recv(&l, (struct raft_message){.from = i, .type = RAFT_MSG_APPEND_REPLY, .index = 5});
    ck_assert_uint_eq(l.raft.log.commit, 5);

    recv(&l, beaten); /* the reply is older than the acknowledgement, so it proves nothing */
    ck_assert(raft_peer_get(&l.raft, 3, &p) && p.match == 5);

    l.now += 200 * USEC_MSEC;
    step(&l, (struct raft_event){.kind = RAFT_EV_TICK});
    beaten.round = l.raft.round;
    beaten.stamp = l.now;
    recv(&l, beaten);
    ck_assert(raft_peer_get(&l.raft, 3, &p) && p.match < 3);
    ck_assert_uint_eq(count(&l, RAFT_MSG_APPEND), 1);
    ck_assert_uint_eq(l.out.message[0].to, 3);
    ck_assert_uint_eq(l.out.message[0].index, 2);
    ck_assert_uint_eq(l.out.message[0].entry_count, 3);

    step(&l, (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {payload, 1}});
    persist(&l);
    /* member 3 does not count for the entries that it lost */
    ck_assert_uint_eq(l.raft.log.commit, 5);
    recv(&l, (struct raft_message){.from = 3, .type = RAFT_MSG_APPEND_REPLY, .index = 5});
    recv(&l, (struct raft_message){.from = 3, .type = RAFT_MSG_APPEND_REPLY, .index = 6});
    ck_assert_uint_eq(l.raft.log.commit, 6); /* without member 2 */
    fixture_deinit(&l);
}
END_TEST

static void append(struct fixture *l, uint64_t term, uint64_t index, uint64_t entry_term)
{
    struct raft_entry e = {.index = index + 1, .term = entry_term, .payload = STR("x")};
    recv(l, (struct raft_message){.from = 2,
                                  .type = RAFT_MSG_APPEND,
                                  .term = term,
                                  .index = index,
                                  .log_term = index > 0,
                                  .commit = index + 1,
                                  .entry = &e,
                                  .entry_count = 1});
    persist(l);
}

/* A majority has lost entries that are committed here, and has elected a leader that continues
 * without them. The replica reports this and takes no part in the group, also when its own log
 * was truncated behind them. */
START_TEST(test_majority_has_lost_entries)
{
    struct fixture l;
    fixture_init(&l);
    for (uint64_t i = 0; i < 5; i++)
        append(&l, 1, i, 1);
    ck_assert_uint_eq(l.raft.log.commit, 5);
    if (_i == 1) {
        step(&l, (struct raft_event){.kind = RAFT_EV_APPLIED, .index = 5});
        step(&l, (struct raft_event){.kind = RAFT_EV_COMPACT, .index = 5});
        ck_assert_uint_eq(l.raft.log.base, 5);
        persist(&l);
    }
    append(&l, 1, 2, 1); /* a late copy of existing entries */
    ck_assert_uint_eq(l.out.message_count, 0);
    ck_assert_uint_eq(l.out.changed & RAFT_CH_DIVERGED, 0);

    struct raft_entry e = {.index = 4, .term = 2, .payload = STR("y")};
    recv(&l, (struct raft_message){.from = 3,
                                   .type = RAFT_MSG_APPEND,
                                   .term = 2,
                                   .index = 3,
                                   .log_term = 1,
                                   .entry = &e,
                                   .entry_count = 1});
    ck_assert(l.out.changed & RAFT_CH_DIVERGED);
    ck_assert_uint_eq(count(&l, RAFT_MSG_APPEND_REPLY), 0);
    ck_assert_uint_eq(l.raft.log.last, 5);
    l.now += 100 * USEC_SEC;
    step(&l, (struct raft_event){.kind = RAFT_EV_TICK});
    ck_assert_uint_eq(l.out.message_count, 0); /* it starts no election */
    fixture_deinit(&l);
}
END_TEST

Suite *suite_step(void)
{
    Suite *s = suite_create("step");
    TCase *t = tcase_create("step");
    tcase_set_timeout(t, 60);
    tcase_add_test(t, test_batch_is_one_message);
    tcase_add_test(t, test_acknowledgements_are_merged);
    tcase_add_test(t, test_reads_share_a_round);
    tcase_add_test(t, test_learners_get_fewer_heartbeats);
    tcase_add_test(t, test_lease_bound);
    tcase_add_test(t, test_idle_group_uses_little_memory);
    tcase_add_test(t, test_slow_apply_stops_appends);
    tcase_add_test(t, test_lost_entries_are_resent);
    tcase_add_loop_test(t, test_majority_has_lost_entries, 0, 2);
    suite_add_tcase(s, t);
    return s;
}
