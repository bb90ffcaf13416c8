/* Properties that hosts depend on: few messages, little memory, bounded reads.
 * SPDX-License-Identifier: Apache-2.0 */
#include <malloc.h>

#include "base/mem.h"
#include "raft/raft_priv.h"
#include "support/checks.h"
#include "unit/base-kv/raft/suites.h"

/* A leader of three replicas. The test answers for the two others. */
struct fixture {
    struct raft_conf conf;
    struct raft raft;
    struct raft_out out;
    usec_t now;
};

static void step(struct fixture *f, struct raft_event ev)
{
    ev.now = f->now;
    raft_out_reset(&f->out);
    raft_step(&f->raft, &ev, &f->out);
    raft_check(&f->raft);
}

static void recv(struct fixture *f, struct raft_message m)
{
    m.to = 1;
    if (m.term == 0)
        m.term = f->raft.hard.term;
    step(f, (struct raft_event){.kind = RAFT_EV_RECV, .message = &m});
}

static void persist(struct fixture *f)
{
    step(f, (struct raft_event){.kind = RAFT_EV_PERSISTED, .seq = f->raft.seq});
}

static void fixture_init_with(struct fixture *f, uint8_t role_of_third)
{
    struct raft_member m[3];
    for (uint64_t i = 0; i < 3; i++)
        m[i] = (struct raft_member){.id = i + 1, .role = i < 2 ? RAFT_VOTER : role_of_third};
    struct raft_config *c = raft_config_new(m, 3, 0);
    *f = (struct fixture){.now = 1000 * USEC_SEC};
    raft_conf_default(&f->conf);
    raft_init(&f->raft, &f->conf,
              &(struct raft_boot){.id = 1, .now = f->now, .seed = 1, .is_new = true, .config = c});
    mem_free(c);
}

static void fixture_init(struct fixture *f)
{
    fixture_init_with(f, RAFT_VOTER);
}

/* Wins the election, then commits and applies the first entry of the term. */
static void become_leader(struct fixture *f)
{
    step(f, (struct raft_event){.kind = RAFT_EV_CAMPAIGN});
    recv(f, (struct raft_message){.from = 2, .type = RAFT_MSG_PREVOTE_REPLY, .term = 1});
    persist(f);
    recv(f, (struct raft_message){.from = 2, .type = RAFT_MSG_VOTE_REPLY});
    persist(f);
    for (uint64_t p = 2; p <= 3; p++)
        recv(f, (struct raft_message){.from = p, .type = RAFT_MSG_APPEND_REPLY, .index = 1});
    step(f, (struct raft_event){.kind = RAFT_EV_APPLIED, .index = 1});
    ck_assert(raft_status_get(&f->raft).is_ready);
}

static void fixture_deinit(struct fixture *f)
{
    raft_deinit(&f->raft);
    raft_out_deinit(&f->out);
}

static size_t count_messages(const struct fixture *f, uint8_t type)
{
    size_t n = 0;
    for (size_t i = 0; i < f->out.message_count; i++)
        n += f->out.message[i].type == type;
    return n;
}

START_TEST(test_batch_is_one_message)
{
    struct fixture f;
    struct str payload[500];
    fixture_init(&f);
    become_leader(&f);
    for (size_t i = 0; i < countof(payload); i++)
        payload[i] = STR("a small command");
    step(&f, (struct raft_event){.kind = RAFT_EV_PROPOSE,
                                 .propose = {payload, countof(payload), NULL}});
    ck_assert_int_eq(f.out.outcome, RAFT_OK);
    ck_assert_uint_eq(f.out.index, 2);
    ck_assert_uint_eq(count_messages(&f, RAFT_MSG_APPEND), 2); /* one for each peer */
    ck_assert_uint_eq(f.out.message_count, 2);
    ck_assert_uint_eq(f.out.message[0].entry_count, 500);
    ck_assert_ptr_eq(f.out.message[0].entry, f.out.message[1].entry); /* collected once */
    ck_assert_ptr_eq(f.out.message[0].entry, f.out.persist.entry);
    ck_assert_uint_eq(f.out.persist.entry_count, 500);
    fixture_deinit(&f);
}
END_TEST

START_TEST(test_follower_with_a_stuck_disk_holds_few_replies)
{
    struct fixture f;
    struct raft_message heartbeat = {.from = 2, .type = RAFT_MSG_HEARTBEAT, .term = 1};
    fixture_init(&f);
    for (heartbeat.round = 1; heartbeat.round < 3000; heartbeat.round++)
        recv(&f, heartbeat);
    ck_assert_uint_lt(f.raft.held_count, 1000);
    persist(&f);
    recv(&f, heartbeat);
    ck_assert(f.out.message_count == 1 && f.out.message[0].round == heartbeat.round);
    fixture_deinit(&f);
}
END_TEST

static void tick_for(struct fixture *f, usec_t span)
{
    for (usec_t end = f->now + span; f->now < end; f->now += 10 * USEC_MSEC)
        step(f, (struct raft_event){.kind = RAFT_EV_TICK});
}

START_TEST(test_election_waits_for_slow_disks)
{
    struct fixture f;
    usec_t write_usec = (usec_t)_i * 700 * USEC_MSEC;
    fixture_init(&f);
    step(&f, (struct raft_event){.kind = RAFT_EV_CAMPAIGN});
    recv(&f, (struct raft_message){.from = 2, .type = RAFT_MSG_PREVOTE_REPLY, .term = 1});
    tick_for(&f, write_usec);
    persist(&f);
    tick_for(&f, 2 * write_usec); /* the voter has just begun another write */
    recv(&f, (struct raft_message){.from = 2, .type = RAFT_MSG_VOTE_REPLY});
    ck_assert_int_eq(f.raft.role, RAFT_LEADER);
    fixture_deinit(&f);
}
END_TEST

START_TEST(test_acknowledgements_are_merged)
{
    struct fixture f;
    struct raft_entry e = {.term = 1, .payload = STR("x")};
    fixture_init(&f);
    for (uint64_t i = 0; i < 10; i++) { /* ten appends before the first disk write completes */
        e.index = i + 1;
        recv(&f, (struct raft_message){.from = 2,
                                       .type = RAFT_MSG_APPEND,
                                       .term = 1,
                                       .index = i,
                                       .log_term = i > 0,
                                       .entry = &e,
                                       .entry_count = 1});
        ck_assert_uint_eq(f.out.message_count, 0);
    }
    persist(&f);
    ck_assert_uint_eq(f.out.message_count, 1);
    ck_assert_uint_eq(f.out.message[0].index, 10);
    fixture_deinit(&f);
}
END_TEST

START_TEST(test_reads_share_a_round)
{
    struct fixture f;
    fixture_init(&f);
    become_leader(&f);
    size_t rounds = 0, done = 0;
    for (uint64_t i = 1; i <= 10000; i++) {
        step(&f, (struct raft_event){.kind = RAFT_EV_READ, .read.ctx = i});
        rounds += count_messages(&f, RAFT_MSG_HEARTBEAT) / 2;
    }
    ck_assert_uint_eq(rounds, 1);
    for (int i = 0; i < 2; i++) {
        recv(&f, (struct raft_message){.from = 2,
                                       .type = RAFT_MSG_HEARTBEAT_REPLY,
                                       .round = f.raft.round,
                                       .stamp = f.now,
                                       .hint = 1});
        rounds += count_messages(&f, RAFT_MSG_HEARTBEAT) / 2;
        for (size_t k = 0; k < f.out.read_count; k++)
            ck_assert_int_eq(f.out.read[k].outcome, RAFT_OK);
        done += f.out.read_count;
    }
    ck_assert_uint_eq(rounds, 2);
    ck_assert_uint_eq(done, 10000);
    f.conf.read_max = 3;
    for (uint64_t i = 1; i <= 4; i++)
        step(&f, (struct raft_event){.kind = RAFT_EV_READ, .read.ctx = i});
    ck_assert_int_eq(f.out.outcome, RAFT_E_FULL);
    fixture_deinit(&f);
}
END_TEST

/* Counts the heartbeats of one second to replicas 2 (out[0]) and 3 (out[1]). Only 2 replies. */
static void count_heartbeats(struct fixture *f, size_t *out)
{
    out[0] = out[1] = 0;
    for (usec_t end = f->now + USEC_SEC; f->now < end;) {
        f->now += 10 * USEC_MSEC;
        step(f, (struct raft_event){.kind = RAFT_EV_TICK});
        size_t n = f->out.message_count;
        for (size_t i = 0; i < n; i++)
            out[f->out.message[i].to - 2] += f->out.message[i].type == RAFT_MSG_HEARTBEAT;
        if (n > 0)
            recv(f, (struct raft_message){.from = 2,
                                          .type = RAFT_MSG_HEARTBEAT_REPLY,
                                          .round = f->raft.round,
                                          .stamp = f->now,
                                          .hint = f->raft.log.last});
    }
}

START_TEST(test_learners_get_fewer_heartbeats)
{
    struct fixture f;
    size_t n[2];
    struct str payload = STR("x");
    fixture_init_with(&f, RAFT_LEARNER);
    f.conf.hibernate_usec = 0;
    become_leader(&f);
    count_heartbeats(&f, n); /* the commit index first */
    count_heartbeats(&f, n);
    ck_assert_uint_eq(n[0], 10);
    ck_assert_uint_ge(n[1], 2);
    ck_assert_uint_le(n[1], 3);
    step(&f, (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {&payload, 1, NULL}});
    count_heartbeats(&f, n);
    ck_assert_uint_eq(n[1], 10); /* it is missing an entry */
    fixture_deinit(&f);
}
END_TEST

START_TEST(test_idle_group_uses_little_memory)
{
#ifndef BILROST_SANITIZED
    enum { GROUPS = 1000 };
    struct fixture *f = mem_new(GROUPS * sizeof *f);
    struct raft_out out = {0};
    struct str payload[64];
    for (size_t i = 0; i < countof(payload); i++)
        payload[i] = STR("0123456789012345678901234567890123456789");
    size_t before = mallinfo2().uordblks;
    for (size_t i = 0; i < GROUPS; i++) {
        fixture_init(&f[i]);
        f[i].out = out;
        become_leader(&f[i]);
        step(&f[i], (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {payload, 64, NULL}});
        persist(&f[i]);
        for (uint64_t p = 2; p <= 3; p++)
            recv(&f[i],
                 (struct raft_message){.from = p, .type = RAFT_MSG_APPEND_REPLY, .index = 65});
        step(&f[i], (struct raft_event){.kind = RAFT_EV_APPLIED, .index = 65});
        while (!raft_status_get(&f[i].raft).is_quiet) {
            f[i].now = raft_deadline(&f[i].raft);
            step(&f[i], (struct raft_event){.kind = RAFT_EV_TICK});
            for (uint64_t p = 2; p <= 3 && !raft_status_get(&f[i].raft).is_quiet; p++)
                recv(&f[i], (struct raft_message){.from = p,
                                                  .type = RAFT_MSG_HEARTBEAT_REPLY,
                                                  .round = f[i].raft.round,
                                                  .stamp = f[i].now,
                                                  .hint = 65});
        }
        ck_assert(raft_deadline(&f[i].raft) == USEC_NEVER);
        out = f[i].out;
    }
    size_t bytes_per_group = (mallinfo2().uordblks - before) / GROUPS + sizeof(struct raft);
    ck_assert_msg(bytes_per_group <= 2048, "an idle group takes %zu bytes", bytes_per_group);
    for (size_t i = 0; i < GROUPS; i++)
        raft_deinit(&f[i].raft);
    raft_out_deinit(&out);
    mem_free(f);
#endif
}
END_TEST

START_TEST(test_slow_apply_stops_appends)
{
    struct fixture f;
    char data[1000] = {0};
    struct raft_entry e = {.term = 1, .payload = str_view(data, sizeof data)};
    fixture_init(&f);
    f.conf.tail_bytes_max = 5000;
    uint64_t taken = 0;
    for (uint64_t i = 0; i < 100; i++) {
        e.index = i + 1;
        recv(&f, (struct raft_message){.from = 2,
                                       .type = RAFT_MSG_APPEND,
                                       .term = 1,
                                       .index = i,
                                       .log_term = i > 0,
                                       .commit = i,
                                       .entry = &e,
                                       .entry_count = 1});
        persist(&f); /* no entry is ever APPLIED */
    }
    taken = f.raft.log.last;
    ck_assert_uint_ge(taken, 10);
    ck_assert_uint_le(taken, 13);
    step(&f, (struct raft_event){.kind = RAFT_EV_APPLIED, .index = f.raft.log.applying});
    e.index = taken + 1;
    recv(&f, (struct raft_message){.from = 2,
                                   .type = RAFT_MSG_APPEND,
                                   .term = 1,
                                   .index = taken,
                                   .log_term = 1,
                                   .commit = taken,
                                   .entry = &e,
                                   .entry_count = 1});
    ck_assert_uint_eq(f.raft.log.last, taken + 1);
    fixture_deinit(&f);
}
END_TEST

/* Member 3 returns with an older copy of its disk, which ends at entry 2. */
START_TEST(test_lost_entries_are_resent)
{
    struct fixture f;
    struct raft_peer p;
    struct str payload[4] = {STR("a"), STR("b"), STR("c"), STR("d")};
    fixture_init(&f);
    become_leader(&f);
    step(&f, (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {payload, 4, NULL}});
    persist(&f);
    struct raft_message heartbeat_reply = {
        .from = 3, .type = RAFT_MSG_HEARTBEAT_REPLY, .round = 1, .stamp = f.now, .hint = 2};
    f.now += USEC_MSEC;
    for (uint64_t i = 2; i <= 3; i++)
        recv(&f, (struct raft_message){.from = i, .type = RAFT_MSG_APPEND_REPLY, .index = 5});
    ck_assert_uint_eq(f.raft.log.commit, 5);

    recv(&f,
         heartbeat_reply); /* the reply is older than the acknowledgement, so it proves nothing */
    ck_assert(raft_peer_get(&f.raft, 3, &p) && p.match == 5);

    f.now += 200 * USEC_MSEC;
    step(&f, (struct raft_event){.kind = RAFT_EV_TICK});
    heartbeat_reply.round = f.raft.round;
    heartbeat_reply.stamp = f.now;
    recv(&f, heartbeat_reply);
    ck_assert(raft_peer_get(&f.raft, 3, &p) && p.match < 3);
    ck_assert_uint_eq(count_messages(&f, RAFT_MSG_APPEND), 1);
    ck_assert_uint_eq(f.out.message[0].to, 3);
    ck_assert_uint_eq(f.out.message[0].index, 2);
    ck_assert_uint_eq(f.out.message[0].entry_count, 3);

    step(&f, (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {payload, 1, NULL}});
    persist(&f);
    /* member 3 does not count for the entries that it lost */
    ck_assert_uint_eq(f.raft.log.commit, 5);
    recv(&f, (struct raft_message){.from = 3, .type = RAFT_MSG_APPEND_REPLY, .index = 5});
    recv(&f, (struct raft_message){.from = 3, .type = RAFT_MSG_APPEND_REPLY, .index = 6});
    ck_assert_uint_eq(f.raft.log.commit, 6); /* without member 2 */
    fixture_deinit(&f);
}
END_TEST

/* Replica 2 sends and commits one entry after `index`; the replica under test persists it. */
static void append(struct fixture *f, uint64_t term, uint64_t index, uint64_t entry_term)
{
    struct raft_entry e = {.index = index + 1, .term = entry_term, .payload = STR("x")};
    recv(f, (struct raft_message){.from = 2,
                                  .type = RAFT_MSG_APPEND,
                                  .term = term,
                                  .index = index,
                                  .log_term = index > 0,
                                  .commit = index + 1,
                                  .entry = &e,
                                  .entry_count = 1});
    persist(f);
}

/* A majority has lost entries that are committed here, and has elected a leader that continues
 * without them. The replica reports this and takes no part in the group, also when its own log
 * was truncated behind them. */
START_TEST(test_majority_has_lost_entries)
{
    struct fixture f;
    fixture_init(&f);
    for (uint64_t i = 0; i < 5; i++)
        append(&f, 1, i, 1);
    ck_assert_uint_eq(f.raft.log.commit, 5);
    if (_i == 1) {
        step(&f, (struct raft_event){.kind = RAFT_EV_APPLIED, .index = 5});
        step(&f, (struct raft_event){.kind = RAFT_EV_COMPACT, .index = 5});
        ck_assert_uint_eq(f.raft.log.base, 5);
        persist(&f);
    }
    append(&f, 1, 2, 1); /* a late copy of existing entries */
    ck_assert_uint_eq(f.out.message_count, 0);
    ck_assert_uint_eq(f.out.changed & RAFT_CH_DIVERGED, 0);

    struct raft_entry e = {.index = 4, .term = 2, .payload = STR("y")};
    recv(&f, (struct raft_message){.from = 3,
                                   .type = RAFT_MSG_APPEND,
                                   .term = 2,
                                   .index = 3,
                                   .log_term = 1,
                                   .entry = &e,
                                   .entry_count = 1});
    ck_assert(f.out.changed & RAFT_CH_DIVERGED);
    ck_assert_uint_eq(count_messages(&f, RAFT_MSG_APPEND_REPLY), 0);
    ck_assert_uint_eq(f.raft.log.last, 5);
    f.now += 100 * USEC_SEC;
    step(&f, (struct raft_event){.kind = RAFT_EV_TICK});
    ck_assert_uint_eq(f.out.message_count, 0); /* it starts no election */
    fixture_deinit(&f);
}
END_TEST

static void propose_one(struct fixture *f)
{
    struct str payload = STR("x");
    step(f, (struct raft_event){.kind = RAFT_EV_PROPOSE, .propose = {&payload, 1, NULL}});
}

/* Starts a transfer to replica 2, which has an entry that the leader has not yet written. */
static void begin_transfer_with_unapplied_entry(struct fixture *f)
{
    fixture_init(f);
    become_leader(f);
    propose_one(f);
    recv(f, (struct raft_message){.from = 2, .type = RAFT_MSG_APPEND_REPLY, .index = 2});
    step(f, (struct raft_event){.kind = RAFT_EV_TRANSFER, .peer = 2});
    ck_assert_int_eq(f->out.outcome, RAFT_OK);
    recv(f, (struct raft_message){
                .from = 2, .type = RAFT_MSG_HEARTBEAT_REPLY, .round = f->raft.round, .hint = 2});
    ck_assert_uint_eq(count_messages(f, RAFT_MSG_TIMEOUT_NOW), 0);
}

START_TEST(test_transfer_waits_until_entries_are_applied)
{
    struct fixture f;
    begin_transfer_with_unapplied_entry(&f);
    persist(&f);
    ck_assert_uint_eq(count_messages(&f, RAFT_MSG_TIMEOUT_NOW), 0);
    step(&f, (struct raft_event){.kind = RAFT_EV_APPLIED, .index = 2});
    ck_assert_uint_eq(count_messages(&f, RAFT_MSG_TIMEOUT_NOW), 1);
    fixture_deinit(&f);
}
END_TEST

START_TEST(test_leader_with_a_stuck_disk_can_transfer)
{
    struct fixture f;
    begin_transfer_with_unapplied_entry(&f);
    f.now += f.conf.election_usec / 2;
    step(&f, (struct raft_event){.kind = RAFT_EV_TICK});
    ck_assert_uint_eq(count_messages(&f, RAFT_MSG_TIMEOUT_NOW), 1);
    fixture_deinit(&f);
}
END_TEST

/* _i is the index of the member that becomes a learner; 0 is the leader. */
START_TEST(test_only_a_leaving_leader_refuses_proposals)
{
    struct fixture f;
    struct raft_member m[3];
    for (int i = 0; i < 3; i++)
        m[i] = (struct raft_member){.id = (uint64_t)i + 1,
                                    .role = i == _i ? RAFT_LEARNER : RAFT_VOTER};
    fixture_init(&f);
    become_leader(&f);
    step(&f, (struct raft_event){.kind = RAFT_EV_CONF, .conf = {.member = m, .count = 3}});
    ck_assert_int_eq(f.out.outcome, RAFT_OK);
    propose_one(&f);
    ck_assert_int_eq(f.out.outcome, _i == 0 ? RAFT_E_TRANSFER : RAFT_OK);
    fixture_deinit(&f);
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
    tcase_add_test(t, test_idle_group_uses_little_memory);
    tcase_add_test(t, test_slow_apply_stops_appends);
    tcase_add_test(t, test_lost_entries_are_resent);
    tcase_add_loop_test(t, test_majority_has_lost_entries, 0, 2);
    tcase_add_test(t, test_transfer_waits_until_entries_are_applied);
    tcase_add_test(t, test_leader_with_a_stuck_disk_can_transfer);
    tcase_add_loop_test(t, test_only_a_leaving_leader_refuses_proposals, 0, 2);
    tcase_add_test(t, test_follower_with_a_stuck_disk_holds_few_replies);
    tcase_add_loop_test(t, test_election_waits_for_slow_disks, 1, 5);
    suite_add_tcase(s, t);
    return s;
}
