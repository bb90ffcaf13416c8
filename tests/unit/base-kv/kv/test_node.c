/* One node on a real disk: it creates its stores, acknowledges durable writes, and finds them after
 * a restart.
 * SPDX-License-Identifier: Apache-2.0 */
#include "lib/engine.h"
#include "support/faulty_rows.h"
#include "unit/base-kv/kv/one_node.h"

static atomic_bool is_no_space;

static int64_t free_space(void *fs, const char *path)
{
    return atomic_load(&is_no_space) ? 0 : engine_fs_posix().ops->space(fs, path);
}

/* The rows cannot be written. Proposals are refused although the log could accept them; reads
 * continue. */
START_TEST(proposals_are_refused_while_rows_cannot_be_written)
{
    struct node n;
    node_init(&n);
    struct engine_fs_ops ops = *engine_fs_posix().ops;
    ops.space = free_space;
    struct engine_fs fs = {&ops, NULL};
    n.fs = &fs;
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    atomic_store(&is_no_space, true);
    usec_t until = net_clock_now() + TEST_PATIENCE(60 * USEC_SEC);
    enum outcome got = OUTCOME_OK;
    while (got != OUTCOME_E_FULL &&
           net_clock_now() < until) /* a busy machine may miss a deadline */
        got = try_put(&n, STR("b"), 50 * USEC_MSEC);
    ck_assert_str_eq(outcome_name(got), "full");
    ck_assert_int_eq(kv_disk_get(n.kv), KV_DISK_FULL);
    check_query(&n, 0, KV_READ_LINEAR, STR("ga"), STR("1"));
    atomic_store(&is_no_space, false);
    while (got != OUTCOME_OK && net_clock_now() < until)
        got = try_put(&n, STR("c"), 2 * USEC_SEC);
    ck_assert_str_eq(outcome_name(got), "ok");
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

START_TEST(acknowledged_writes_survive_a_restart)
{
    struct node n;
    node_init(&n);
    n.loop_count = (unsigned)_i + 1;
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    check_propose(&n, n.loop_count - 1, 'a', STR("l"), STR("x"), STR("x"));
    check_propose(&n, 0, 'a', STR("l"), STR("y"), STR("xy"));
    check_propose(&n, 0, 'e', STR("q"), STR("boo"), STR(""));
    ck_assert_uint_eq(n.leaders, 1);
    ck_assert_uint_eq(n.effects, 1);
    check_query(&n, 0, KV_READ_LINEAR, STR("gl"), STR("xy"));
    check_query(&n, n.loop_count - 1, KV_READ_STALE, STR("ga"), STR("1"));
    check_query(&n, 0, KV_READ_LINEAR, STR("r\0z"), STR("\1a\0011\1l\2xy"));
    for (int round = 0; round < 3; round++) {
        node_stop(&n);
        node_start(&n);
        check_query(&n, n.loop_count - 1, KV_READ_LINEAR, STR("gl"), STR("xy"));
        check_query(&n, 0, KV_READ_LINEAR, STR("ga"), round ? STR("12") : STR("1"));
        check_propose(&n, 0, 's', STR("a"), STR("12"), STR("12"));
    }
    struct kv_stats st;
    kv_stats_get(n.kv, &st);
    ck_assert_uint_eq(st.replica_count, 1);
    ck_assert_uint_eq(st.leader_count, 1);
    ck_assert_uint_eq(st.pending_count, 0);
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

/* A batch for a former term may have been delayed. The leader refuses it and names its term, so that
 * a sender that still waits for the answer repeats the batch. */
START_TEST(batch_for_a_former_term_is_refused)
{
    struct node n;
    struct kv_stats before, after;
    node_init(&n);
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    node_stop(&n);
    node_start(&n);
    check_propose(&n, 0, 'a', STR("a"), STR("2"), STR("12"));
    struct kv_client_route *route = kv_client_route_find(kv_client_get(n.store, 0), STR("a"));
    uint64_t term = route->info.term--;
    kv_stats_get(n.kv, &before);
    check_propose(&n, 0, 'a', STR("a"), STR("3"), STR("123"));
    kv_stats_get(n.kv, &after);
    ck_assert_uint_eq(after.retry_count, before.retry_count + 1);
    ck_assert_uint_eq(route->info.term, term);
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

static void await_groups(struct node *n, size_t want)
{
    usec_t until = net_clock_now() + DEADLINE;
    size_t count = 0;
    while (net_clock_now() < until) {
        mem_free(engine_log_groups(n->kv->log, &count));
        if (count == want)
            return;
        run_loops(n);
    }
    ck_assert_uint_eq(count, want);
}

START_TEST(ranges_split_and_merge)
{
    struct node n;
    node_init(&n);
    n.loop_count = (unsigned)_i + 1;
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    check_propose(&n, 0, 's', STR("x"), STR("2"), STR("2"));
    for (unsigned round = 0; round < 3; round++) {
        run_range_command(&n, KV_CMD_SPLIT, STR("m"));
        check_propose(&n, 0, 's', STR("a"), STR("3"), STR("3"));
        check_propose(&n, n.loop_count - 1, 'a', STR("l"), STR("x"), STR("x"));
        check_propose(&n, 0, 'a', STR("y"), STR("y"), STR("y"));
        await_groups(&n, 2);
        run_range_command(&n, KV_CMD_MERGE, STR(""));
        check_propose(&n, n.loop_count - 1, 'a', STR("y"), STR("z"), STR("yz"));
        check_query(&n, 0, KV_READ_LINEAR, STR("gl"), STR("x"));
        await_groups(&n, 1);
        if (round == 1) {
            node_stop(&n);
            node_start(&n);
        }
        check_query(&n, n.loop_count - 1, KV_READ_LINEAR, STR("r\0z"),
                    STR("\1a\0013\1l\1x\1x\0012\1y\2yz"));
        check_propose(&n, 0, 's', STR("l"), STR(""), STR(""));
        check_propose(&n, 0, 's', STR("y"), STR(""), STR(""));
    }
    struct kv_stats st;
    kv_stats_get(n.kv, &st);
    ck_assert_uint_eq(st.replica_count, 1);
    ck_assert_uint_eq(st.leader_count, 1);
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

struct writer {
    struct node *n;
    unsigned left;
    struct buf cmd;
    uint64_t *done;
};

static void on_written(void *arg, const struct kv_reply *r)
{
    struct writer *w = arg;
    ck_assert_int_eq(r->outcome, OUTCOME_OK);
    (*w->done)++;
    if (w->left > 0 && --w->left > 0)
        kv_client_propose(kv_client_get(w->n->store, 0), STR("k"), buf_str(&w->cmd),
                          net_loop_now(w->n->loop[0]) + DEADLINE, on_written, w);
}

/* 64 writers share the syncs of the disk. */
START_TEST(writers_share_disk_syncs)
{
    struct node n;
    struct writer w[64];
    char value[256] = {0};
    uint64_t done = 0;
    const unsigned each = 100;
    struct engine_log_stats before, after;

    node_init(&n);
    node_start(&n);
    check_propose(&n, 0, 's', STR("k"), STR("1"), STR("1"));
    engine_log_stats(n.kv->log, &before);
    usec_t began = net_clock_now();
    for (size_t i = 0; i < countof(w); i++) {
        w[i] = (struct writer){.n = &n, .left = each, .done = &done};
        test_command_encode(&w[i].cmd, 's', STR("k"), str_view(value, sizeof value));
        kv_client_propose(kv_client_get(n.store, 0), STR("k"), buf_str(&w[i].cmd),
                          net_loop_now(n.loop[0]) + DEADLINE, on_written, &w[i]);
    }
    while (done < countof(w) * each && net_clock_now() < began + DEADLINE)
        run_loops(&n);
    usec_t took = net_clock_now() - began;
    engine_log_stats(n.kv->log, &after);
    ck_assert_uint_eq(done, countof(w) * each);
    uint64_t syncs = after.syncs - before.syncs;
    if (getenv("VERBOSE"))
        printf("%llu proposals, %llu syncs, %.1f per sync, %.0f/s\n", (unsigned long long)done,
               (unsigned long long)syncs, (double)done / (double)syncs,
               1e6 * (double)done / (double)took);
    ck_assert_uint_ge(done, syncs * 20);
    for (size_t i = 0; i < countof(w); i++)
        buf_deinit(&w[i].cmd);
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

START_TEST(memory_store)
{
    struct node n;
    node_init(&n);
    n.is_memory = true;
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    check_query(&n, 0, KV_READ_LINEAR, STR("ga"), STR("1"));
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

START_TEST(oversized_proposal_is_refused)
{
    struct node n;
    struct awaited_reply g = {0};
    char *big = calloc(1, 14 << 20);
    node_init(&n);
    node_start(&n);
    kv_client_propose(kv_client_get(n.store, 0), STR("k"), str_view(big, 14 << 20),
                      net_loop_now(n.loop[0]) + DEADLINE, on_reply, &g);
    ck_assert(!g.is_done);
    await(&n, &g);
    ck_assert_int_eq(g.outcome, OUTCOME_E_INVALID);
    node_stop(&n);
    node_deinit(&n);
    free(big);
}
END_TEST

static void split(struct node *n, struct str key)
{
    struct awaited_reply g = {0};
    struct found_range f = {0};
    usec_t until = net_clock_now() + DEADLINE;
    do {
        f = (struct found_range){0};
        kv_status(kv_client_get(n->store, 0), on_range, &f);
        run_loops(n);
    } while (!f.has_leader && net_clock_now() < until);
    struct kv_command c = {.kind = KV_CMD_SPLIT,
                           .id = f.id,
                           .key = key,
                           .deadline = net_loop_now(n->loop[0]) + DEADLINE};
    kv_client_run(kv_client_get(n->store, 0), &c, on_reply, &g);
    await(n, &g);
    ck_assert_str_eq(outcome_name(g.outcome), "ok");
}

/* A command writes outside its range. None of it is stored, in memory or on disk, and everything
 * else continues. */
START_TEST(rows_outside_the_range_are_refused)
{
    struct node n;
    struct buf cmd = {0};
    struct awaited_reply g = {0};
    node_init(&n);
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    check_propose(&n, 0, 's', STR("z"), STR("2"), STR("2"));
    split(&n, STR("m"));
    check_propose(&n, 0, 's', STR("y"), STR("3"), STR("3"));
    test_command_encode(&cmd, 's', STR("a"), STR("poison"));
    for (unsigned i = 0; i < 2; i++) {
        g.is_done = false;
        kv_client_propose(kv_client_get(n.store, 0), STR("z"), buf_str(&cmd),
                          net_loop_now(n.loop[0]) + DEADLINE, on_reply, &g);
        await(&n, &g);
        ck_assert_str_eq(outcome_name(g.outcome), "ok");
        ck_assert_uint_eq(g.bytes.n, 0);
        check_propose(&n, 0, 'a', STR("z"), STR("+"), i ? STR("2++") : STR("2+"));
        check_query(&n, 0, KV_READ_LINEAR, STR("ga"), STR("1"));
        struct test_machine *m = test_machine_at(kv_client_get(n.store, 0), STR("z"));
        ck_assert_ptr_nonnull(test_cell_find(m, STR("y")));
        ck_assert_ptr_null(test_cell_find(m, STR("a")));
    }
    buf_deinit(&cmd);
    node_stop(&n);
    node_start(&n);
    check_query(&n, 0, KV_READ_LINEAR, STR("ga"), STR("1"));
    check_query(&n, 0, KV_READ_LINEAR, STR("gz"), STR("2++"));
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

/* The state machines of a store share data with one writer, so the halves of its ranges stay on
 * the loop of the first one, also after a restart. */
START_TEST(single_writer_store_stays_on_one_loop)
{
    struct node n;
    node_init(&n);
    n.loop_count = 3;
    n.is_one_loop = true;
    node_start(&n);
    for (unsigned start = 0; start < 2; start++) {
        for (unsigned i = 0; start == 0 && i < 7; i++) {
            char key[] = {(char)('h' - i), 0};
            check_propose(&n, i % 3, 's', str_of(key), STR("1"), STR("1"));
            split(&n, str_of(key));
        }
        await_groups(&n, 8);
        for (unsigned i = 0; i < 7; i++) {
            char request[] = {'g', (char)('h' - i), 0};
            check_query(&n, i % 3, KV_READ_LINEAR, str_of(request), STR("1"));
        }
        ck_assert_int_eq(__builtin_popcount(n.ready_loops), 1);
        node_stop(&n);
        node_start(&n);
    }
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

/* Rows that cannot be read when a running node loads them: the range is not served, and
 * everything else continues. */
START_TEST(range_with_unreadable_rows_is_not_served)
{
    struct node n;
    struct awaited_reply g = {0};
    node_init(&n);
    n.is_memory = true;
    n.ops = test_machine_loading_ops();
    n.mem = engine_mem_new();
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    check_propose(&n, 0, 's', STR("z"), STR("2"), STR("2"));
    engine_mem_fail_reads(n.mem, -EBADMSG);
    split(&n, STR("m")); /* both halves are loaded again */
    usec_t until = net_clock_now() + DEADLINE;
    while (kv_damage_get(n.kv, NULL) == KV_REMEDY_NONE && net_clock_now() < until)
        run_loops(&n);
    ck_assert_int_eq(kv_damage_get(n.kv, NULL), KV_REMEDY_REBUILD);
    struct kv_query q = {STR("a"), STR("ga"), KV_READ_LINEAR,
                         net_loop_now(n.loop[0]) + 100 * USEC_MSEC, .grace = 0};
    kv_client_query(kv_client_get(n.store, 0), &q, on_reply, &g);
    await(&n, &g);
    ck_assert(g.outcome != OUTCOME_OK && g.outcome != OUTCOME_E_UNKNOWN);
    node_stop(&n);
    engine_mem_fail_reads(n.mem, 0);
    engine_mem_free(n.mem);
    node_deinit(&n);
}
END_TEST

/* A replica was closed in this turn, and a completion of the disk releases it before the turn
 * ends. */
START_TEST(closed_replica_ends_once)
{
    struct node n;
    struct kv_stats st;
    node_init(&n);
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    struct kv_loop *l = &n.kv->loop[0];
    struct kv_replica *r = container_of(l->replicas.next, struct kv_replica, link);
    r->life.ref_count++;
    kv_replica_close(r, false);
    kv_replica_release(r);
    for (unsigned i = 0; i < 10; i++)
        run_loops(&n);
    kv_stats_get(n.kv, &st);
    ck_assert_uint_eq(st.replica_count, 0);
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

static void ignore_completions(void *arg, const struct engine_state_done *done, size_t count)
{
    (void)arg, (void)done, (void)count;
}

/* Opens the database of the store. The node must be stopped. */
static struct engine_state *rows_open(struct node *n)
{
    struct engine_state *s;
    char dir[128];
    snprintf(dir, sizeof dir, "%s/test.store", n->state_path);
    struct engine_state_conf conf = {
        .dir = dir, .fs = engine_fs_posix(), .done = ignore_completions};
    ck_assert_int_eq(engine_state_open(&conf, &s), 0);
    return s;
}

/* While the node is stopped: sets the applied index in the row of a group, and returns the
 * previous row. */
static struct kv_wire_applied rewrite_applied(struct node *n, char group, struct kv_wire_applied a)
{
    const char text[9] = {'a', 0, 0, 0, 0, 0, 0, 0, group};
    const struct str key = str_view(text, sizeof text);
    struct engine_state *s = rows_open(n);
    struct buf row = {0}, out = {0};
    struct kv_wire_applied original;
    struct engine_batch *b = engine_batch_new();
    ck_assert_int_eq(engine_test_get(s, (struct engine_scan){.is_meta = true}, key, &row), 0);
    ck_assert_int_eq(kv_wire_applied_decode(buf_str(&row), &original), 0);
    kv_wire_applied_encode(&a, &out);
    engine_batch_put_meta(b, key, buf_str(&out));
    engine_state_write(s, b, NULL, 0);
    engine_state_close(s);
    buf_deinit(&row);
    buf_deinit(&out);
    return original;
}

/* The only copy of the younger of two ranges has lost the end of its log. The start is refused
 * when the other range is open already. It leaks no memory (AddressSanitizer checks that) and
 * changes nothing on disk: with the original row, all data is there. */
START_TEST(refused_start_changes_nothing)
{
    struct node n;
    struct kv_wire_applied original;
    node_init(&n);
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    check_propose(&n, 0, 's', STR("z"), STR("2"), STR("2"));
    split(&n, STR("m"));
    check_propose(&n, 0, 's', STR("z"), STR("3"), STR("3"));
    node_stop(&n);
    original = rewrite_applied(&n, 2, (struct kv_wire_applied){.index = 1000, .term = 1});
    for (unsigned i = 0; i < 2; i++) {
        node_open(&n);
        ck_assert_int_eq(kv_start(n.kv), -EBADMSG);
        ck_assert(!list_empty(&n.kv->loop[0].replicas));
        node_stop(&n);
    }
    (void)rewrite_applied(&n, 2, original);
    node_start(&n);
    check_query(&n, 0, KV_READ_LINEAR, STR("ga"), STR("1"));
    check_query(&n, 0, KV_READ_LINEAR, STR("gz"), STR("3"));
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

/* The same in a cluster, where other nodes may have the entries: the node serves its other range
 * and does not change this one. */
START_TEST(healthy_ranges_are_served_beside_a_damaged_one)
{
    struct node n;
    struct kv_wire_applied original;
    node_init(&n);
    n.is_clustered = true;
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    check_propose(&n, 0, 's', STR("z"), STR("2"), STR("2"));
    split(&n, STR("m"));
    check_propose(&n, 0, 's', STR("z"), STR("3"), STR("3"));
    node_stop(&n);
    original = rewrite_applied(&n, 2, (struct kv_wire_applied){.index = 1000, .term = 1});
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("4"), STR("4"));
    ck_assert_str_eq(outcome_name(try_put(&n, STR("z"), 300 * USEC_MSEC)), "no range");
    node_stop(&n);
    (void)rewrite_applied(&n, 2, original);
    node_start(&n);
    check_query(&n, 0, KV_READ_LINEAR, STR("ga"), STR("4"));
    check_query(&n, 0, KV_READ_LINEAR, STR("gz"), STR("3"));
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

/* While the node is stopped: writes the row of the only replica with this config (if not empty)
 * and snapshot (if not 0). */
static void rewrite_replica_row(struct node *n, struct buf *original, struct str config,
                                uint64_t snapshot)
{
    const struct str key = str_view("r\0\0\0\0\0\0\0\1", 9);
    struct engine_state *s = rows_open(n);
    struct engine_batch *b = engine_batch_new();
    struct buf out = {0};
    struct kv_wire_replica w;
    if (original->n == 0)
        ck_assert_int_eq(engine_test_get(s, (struct engine_scan){.is_meta = true}, key, original),
                         0);
    ck_assert_int_eq(kv_wire_replica_decode(buf_str(original), &w), 0);
    if (config.n > 0)
        w.config = config;
    if (snapshot > 0)
        w.snapshot_index = snapshot;
    kv_wire_replica_encode(&w, &out);
    engine_batch_put_meta(b, key, buf_str(&out));
    engine_state_write(s, b, NULL, 0);
    engine_state_close(s);
    buf_deinit(&out);
}

/* The members of a range cannot be read. This may be the only copy, so none of it is deleted. */
START_TEST(range_with_an_unreadable_configuration_is_kept)
{
    struct node n;
    struct buf original = {0};
    node_init(&n);
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    node_stop(&n);
    rewrite_replica_row(&n, &original, STR("no configuration"), 0);
    node_open(&n);
    ck_assert_int_eq(kv_start(n.kv), -EBADMSG);
    node_stop(&n);
    rewrite_replica_row(&n, &original, STR(""), 0);
    node_start(&n);
    check_query(&n, 0, KV_READ_LINEAR, STR("ga"), STR("1"));
    node_stop(&n);
    node_deinit(&n);
    buf_deinit(&original);
}
END_TEST

/* While the node is stopped: marks the rows of the only replica as a snapshot at (index, term). */
static void mark_as_snapshot(struct node *n, uint64_t index, uint64_t term)
{
    struct buf original = {0};
    struct kv_wire_applied a = rewrite_applied(n, 1, (struct kv_wire_applied){.index = 1});
    a.index = index;
    a.term = term;
    (void)rewrite_applied(n, 1, a);
    rewrite_replica_row(n, &original, STR(""), index);
    buf_deinit(&original);
}

/* The node crashed after a snapshot was installed and before the log was truncated. The entries
 * at and behind the index of the snapshot have another term: they must not count as committed,
 * nor in a vote. */
START_TEST(log_is_truncated_behind_an_installed_snapshot)
{
    struct node n;
    node_init(&n);
    node_start(&n);
    for (unsigned i = 0; i < 8; i++)
        check_propose(&n, 0, 's', STR("k"), STR("v"), STR("v"));
    node_stop(&n);
    mark_as_snapshot(&n, 5, 77);
    node_start(&n);
    struct kv_replica *r = container_of(n.kv->loop[0].replicas.next, struct kv_replica, link);
    ck_assert_uint_eq(r->raft.log.base, 5);
    ck_assert_uint_eq(r->raft.log.base_term, 77);
    ck_assert_uint_eq(r->raft.log.last, 5);
    check_propose(&n, 0, 's', STR("k"), STR("w"), STR("w"));
    node_stop(&n);
    node_start(&n); /* and so it is on disk */
    check_query(&n, 0, KV_READ_LINEAR, STR("gk"), STR("w"));
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

/* The commands of the state machine itself: first one that Raft refuses, then a valid one. */
static unsigned tick_count;
static size_t tick_bytes;

static uint64_t refused_tick(void *arg, uint64_t hlc, struct buf *out)
{
    (void)arg, (void)hlc;
    tick_count++;
    if (tick_count == 1)
        memset(buf_reserve(out, tick_bytes), 0, tick_bytes), out->n += tick_bytes;
    else if (tick_count == 2)
        test_command_encode(out, 's', STR("due"), STR("done"));
    return UINT64_MAX;
}

START_TEST(refused_command_of_a_state_machine_is_requested_again)
{
    struct node n;
    struct range_machine_ops ops = *test_machine_ops();
    ops.tick = refused_tick;
    tick_count = 0;
    node_init(&n);
    n.ops = &ops;
    node_start(&n);
    tick_bytes = n.kv->raft_conf.entry_bytes_max;
    usec_t until = net_clock_now() + DEADLINE;
    while (tick_count < 3 && net_clock_now() < until) /* the third: after the second was applied */
        run_loops(&n);
    ck_assert_uint_ge(tick_count, 3);
    check_query(&n, 0, KV_READ_LINEAR, STR("gdue"), STR("done"));
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

static uint64_t range_ms(struct node *n)
{
    struct list *first = n->kv->loop[0].replicas.next;
    return hlc_ms(kv_replica_now(container_of(first, struct kv_replica, link)));
}

/* The clock of the previous leader was a day ahead, and that of the next one is right. Time
 * continues from the last command, also after a restart, and neither jumps nor stops. */
START_TEST(time_of_a_range_is_monotonic)
{
    const uint64_t day_ms = 86400000;
    struct node n;
    node_init(&n);
    node_start(&n);
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    int64_t right = (int64_t)(net_loop_time(n.loop[0]) - net_loop_now(n.loop[0]));
    net_loop_time_set(n.loop[0], right + (int64_t)(day_ms * USEC_MSEC));
    check_propose(&n, 0, 's', STR("a"), STR("2"), STR("2"));
    net_loop_time_set(n.loop[0], right);
    for (int round = 0; round < 2; round++) {
        uint64_t then = range_ms(&n);
        usec_t at = net_loop_now(n.loop[0]);
        ck_assert_uint_gt(then, net_loop_time(n.loop[0]) / USEC_MSEC + day_ms - 60000);
        while (net_loop_now(n.loop[0]) < at + 200 * USEC_MSEC)
            run_loops(&n);
        uint64_t idle = (net_loop_now(n.loop[0]) - at) / USEC_MSEC;
        check_propose(&n, 0, 's', STR("a"), STR("3"), STR("3"));
        uint64_t passed = (net_loop_now(n.loop[0]) - at) / USEC_MSEC, shown = range_ms(&n) - then;
        ck_assert_uint_ge(shown + 50, idle); /* it does not advance between propose and apply */
        ck_assert_uint_le(shown, passed + 1);
        node_stop(&n);
        node_start(&n);
        check_propose(&n, 0, 's', STR("a"), STR("4"), STR("4"));
    }
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

/* Otherwise an idle range would stay ahead for ever, and could never merge. */
START_TEST(range_that_is_ahead_loses_time)
{
    const usec_t idle = 20 * USEC_SEC;
    struct node n;
    node_init(&n);
    node_start(&n);
    int64_t right = (int64_t)(net_loop_time(n.loop[0]) - net_loop_now(n.loop[0]));
    net_loop_time_set(n.loop[0], right + (int64_t)(3600 * USEC_SEC));
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));
    net_loop_time_set(n.loop[0], right);
    usec_t began = net_loop_now(n.loop[0]);
    uint64_t before = range_ms(&n);
    struct kv_replica *r = container_of(n.kv->loop[0].replicas.next, struct kv_replica, link);

    /* A leap of the monotonic clock alone does not count. */
    r->time.at -= idle;
    ck_assert_uint_le(range_ms(&n) - before, 2 + (net_clock_now() - began) / USEC_MSEC);

    r->time.cluster_time -= idle;
    uint64_t shown = range_ms(&n) - before;
    ck_assert_uint_ge(shown, 19979);
    ck_assert_uint_le(shown, 19982 + (net_clock_now() - began) / USEC_MSEC);
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

/* The left (_i = 0) or right range got a command from a clock that was 5 s ahead. A merge would
 * move the time of the other range forward, so it must wait until the clocks have caught up. */
START_TEST(ranges_with_different_times_do_not_merge)
{
    const int64_t lead = 5 * USEC_SEC;
    struct str key = _i == 0 ? STR("a") : STR("z");
    struct node n;
    node_init(&n);
    node_start(&n);
    check_propose(&n, 0, 's', key, STR("1"), STR("1"));
    run_range_command(&n, KV_CMD_SPLIT, STR("m"));
    check_propose(&n, 0, 's', STR("a"), STR("2"), STR("2"));
    check_propose(&n, 0, 's', STR("z"), STR("2"), STR("2"));
    int64_t right = (int64_t)(net_loop_time(n.loop[0]) - net_loop_now(n.loop[0]));
    net_loop_time_set(n.loop[0], right + lead);
    check_propose(&n, 0, 's', key, STR("3"), STR("3"));
    net_loop_time_set(n.loop[0], right);
    ck_assert_int_eq(try_range_command(&n, KV_CMD_MERGE, STR("")), OUTCOME_E_CONFLICT);
    net_loop_time_set(n.loop[0], right + lead);
    run_range_command(&n, KV_CMD_MERGE, STR(""));
    check_query(&n, 0, KV_READ_LINEAR, _i == 0 ? STR("ga") : STR("gz"), STR("3"));
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

static struct net_loop *slow_machine_loop;
static unsigned slow_applied_count;

/* Each command uses up the slice of its replica, without taking that time. */
static void slow_apply(void *arg, const struct range_apply *in, struct range_out *out)
{
    test_machine_apply(arg, in, out);
    slow_applied_count++;
    usec_t until = net_loop_turn_usec(slow_machine_loop) + NET_LOOP_LONG_TURN_USEC;
    while (net_loop_turn_usec(slow_machine_loop) < until)
        net_loop_expect_output(slow_machine_loop, 1u << 20);
}

/* Each command fills an entry, and one sync commits several of them. */
START_TEST(expensive_entries_are_applied_in_several_turns)
{
    static const char value[600 << 10];
    struct range_machine_ops ops = *test_machine_ops();
    struct awaited_reply reply[12] = {0};
    struct buf command = {0};
    struct node n;
    ops.apply = slow_apply;
    node_init(&n);
    n.ops = &ops;
    node_start(&n);
    slow_machine_loop = n.loop[0];
    check_propose(&n, 0, 's', STR("a"), STR("1"), STR("1"));

    usec_t until = net_loop_now(n.loop[0]) + DEADLINE;
    test_command_encode(&command, 's', STR("a"), str_view(value, sizeof value));
    for (size_t i = 0; i < countof(reply); i++)
        kv_client_propose(kv_client_get(n.store, 0), STR("a"), buf_str(&command), until, on_reply,
                          &reply[i]);
    for (size_t i = 0; i < countof(reply); i++) {
        while (!reply[i].is_done) {
            slow_applied_count = 0;
            run_loops(&n);
            ck_assert_uint_le(slow_applied_count, 1);
        }
        ck_assert_str_eq(outcome_name(reply[i].outcome), "ok");
        buf_deinit(&reply[i].bytes);
    }

    buf_deinit(&command);
    node_stop(&n);
    node_deinit(&n);
}
END_TEST

Suite *suite_node(void)
{
    Suite *s = suite_create("node");
    TCase *t = tcase_create("one node");
    tcase_set_timeout(t, TEST_PATIENCE(120));
    tcase_add_loop_test(t, acknowledged_writes_survive_a_restart, 0, 2);
    tcase_add_test(t, batch_for_a_former_term_is_refused);
    tcase_add_test(t, proposals_are_refused_while_rows_cannot_be_written);
    tcase_add_loop_test(t, ranges_split_and_merge, 0, 3);
    tcase_add_test(t, range_that_is_ahead_loses_time);
    tcase_add_loop_test(t, ranges_with_different_times_do_not_merge, 0, 2);
    tcase_add_test(t, single_writer_store_stays_on_one_loop);
    tcase_add_test(t, writers_share_disk_syncs);
    tcase_add_test(t, expensive_entries_are_applied_in_several_turns);
    tcase_add_test(t, memory_store);
    tcase_add_test(t, oversized_proposal_is_refused);
    tcase_add_test(t, rows_outside_the_range_are_refused);
    tcase_add_test(t, range_with_unreadable_rows_is_not_served);
    tcase_add_test(t, closed_replica_ends_once);
    tcase_add_test(t, refused_start_changes_nothing);
    tcase_add_test(t, healthy_ranges_are_served_beside_a_damaged_one);
    tcase_add_test(t, range_with_an_unreadable_configuration_is_kept);
    tcase_add_test(t, log_is_truncated_behind_an_installed_snapshot);
    tcase_add_test(t, time_of_a_range_is_monotonic);
    tcase_add_test(t, refused_command_of_a_state_machine_is_requested_again);
    suite_add_tcase(s, t);
    return s;
}
