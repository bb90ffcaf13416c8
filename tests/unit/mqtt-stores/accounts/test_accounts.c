/* Compares accounts with a plain array, and reads the index from other threads.
 * SPDX-License-Identifier: Apache-2.0 */
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>

#include "accounts/index.h"
#include "accounts/machine.h"
#include "accounts/mirror.h"
#include "base/hlc.h"
#include "base/rng.h"
#include "support/chance.h"
#include "unit/replica.h"
#include "unit/unit.h"

#define NAMES 40u
#define NOW 1000000u

/* The expected state of one user. */
struct model_record {
    bool exists;
    uint64_t version, until_ms;
    char value[32];
};

/* Memory that the index has released. It is freed only at the end of the test, as a reader may
 * still use it. */
struct garbage {
    struct {
        void *ptr;
        void (*fn)(void *ptr);
    } * item;
    size_t count, cap;
};

static void reclaim_later(void *arg, void *ptr, void (*fn)(void *ptr))
{
    struct garbage *g = arg;
    g->item = mem_grow(g->item, &g->cap, g->count + 1, sizeof *g->item);
    g->item[g->count].ptr = ptr;
    g->item[g->count++].fn = fn;
}

static void reclaim_all(struct garbage *g)
{
    for (size_t i = 0; i < g->count; i++)
        g->item[i].fn(g->item[i].ptr);
    mem_free(g->item);
    *g = (struct garbage){0};
}

struct fixture {
    struct garbage garbage;
    struct accounts_index *index;
    struct accounts_conf conf;
    struct replica replica;
};

static void fixture_open(struct fixture *f)
{
    *f = (struct fixture){0};
    f->index = accounts_index_new(
        &(struct accounts_index_conf){.reclaim = reclaim_later, .arg = &f->garbage});
    f->conf.index = f->index;
    replica_open(&f->replica, accounts_machine(), &f->conf);
}

static void fixture_close(struct fixture *f)
{
    replica_close(&f->replica);
    reclaim_all(&f->garbage);
    accounts_index_free(f->index);
}

/* Applies a put command. Returns 0 or ACCOUNTS_E_*, or -1 for a malformed reply. */
static int user_put(struct fixture *f, struct str name, struct str value, uint64_t expected_version,
                    uint64_t until_ms)
{
    struct buf b = {0};
    accounts_command_begin(&b);
    accounts_command_put(&b, &(struct accounts_record){.kind = ACCOUNTS_USER,
                                                       .name = name,
                                                       .value = value,
                                                       .version = expected_version,
                                                       .until_ms = until_ms});
    struct str reply = replica_apply(&f->replica, hlc_of_ms(NOW), buf_str(&b), false);
    buf_deinit(&b);
    return reply.n == 1 ? reply.p[0] : -1;
}

static int user_del(struct fixture *f, struct str name, uint64_t expected_version)
{
    struct buf b = {0};
    accounts_command_begin(&b);
    accounts_command_del(&b, ACCOUNTS_USER, name, expected_version);
    struct str reply = replica_apply(&f->replica, hlc_of_ms(NOW), buf_str(&b), false);
    buf_deinit(&b);
    return reply.n == 1 ? reply.p[0] : -1;
}

static const struct accounts_record *user_find(const struct fixture *f, const char *name)
{
    return accounts_index_find(f->index, ACCOUNTS_USER, str_of(name));
}

START_TEST(change_requires_the_current_version)
{
    struct fixture f;
    fixture_open(&f);
    ck_assert_int_eq(user_put(&f, STR("ann"), STR("1"), 0, 0), 0);
    uint64_t version = user_find(&f, "ann")->version;
    ck_assert_int_eq(user_put(&f, STR("ann"), STR("2"), 0, 0), ACCOUNTS_E_CONFLICT);
    ck_assert_int_eq(user_put(&f, STR("ann"), STR("2"), version, 0), 0);
    ck_assert_int_eq(user_put(&f, STR("ann"), STR("3"), version, 0), ACCOUNTS_E_CONFLICT);
    ck_assert_int_eq(user_del(&f, STR("ann"), version), ACCOUNTS_E_CONFLICT);
    ck_str(user_find(&f, "ann")->value, STR("2"));
    ck_assert_int_eq(user_put(&f, STR("ann"), STR("4"), ACCOUNTS_ANY, 0), 0);
    ck_assert_int_eq(user_del(&f, STR("ann"), ACCOUNTS_ANY), 0);
    ck_assert_ptr_null(user_find(&f, "ann"));
    ck_assert_int_eq(user_del(&f, STR("ann"), ACCOUNTS_ANY), ACCOUNTS_E_NONE);
    fixture_close(&f);
}
END_TEST

START_TEST(name_and_value_limits)
{
    struct fixture f;
    static char text[ACCOUNTS_VALUE_MAX + 1];
    memset(text, 'x', sizeof text);
    fixture_open(&f);
    ck_assert_int_eq(user_put(&f, STR(""), STR("1"), 0, 0), ACCOUNTS_E_INVALID);
    ck_assert_int_eq(user_put(&f, str_view(text, ACCOUNTS_NAME_MAX), STR("1"), 0, 0), 0);
    ck_assert_int_eq(user_put(&f, str_view(text, ACCOUNTS_NAME_MAX + 1), STR("1"), 0, 0),
                     ACCOUNTS_E_INVALID);
    ck_assert_int_eq(user_put(&f, STR("a"), str_view(text, ACCOUNTS_VALUE_MAX), 0, 0), 0);
    ck_assert_int_eq(user_put(&f, STR("b"), str_view(text, ACCOUNTS_VALUE_MAX + 1), 0, 0),
                     ACCOUNTS_E_INVALID);
    fixture_close(&f);
}
END_TEST

START_TEST(expired_records_are_removed)
{
    struct fixture f;
    struct buf command = {0};
    fixture_open(&f);
    ck_assert_int_eq(user_put(&f, STR("a"), STR("1"), 0, NOW + 10), 0);
    ck_assert_int_eq(user_put(&f, STR("b"), STR("1"), 0, NOW + 20), 0);
    ck_assert_uint_eq(f.replica.ops->tick(f.replica.m, hlc_of_ms(NOW), &command), NOW + 10);
    ck_assert_uint_eq(command.n, 0);
    (void)f.replica.ops->tick(f.replica.m, hlc_of_ms(NOW + 10), &command);
    ck_assert_uint_gt(command.n, 0);
    (void)replica_apply(&f.replica, hlc_of_ms(NOW + 10), buf_str(&command), false);
    ck_assert_ptr_null(user_find(&f, "a"));
    ck_assert_ptr_nonnull(user_find(&f, "b"));
    buf_deinit(&command);
    fixture_close(&f);
}
END_TEST

/* Reads all pages into "NAME NAME ..." and returns the number of records. */
static unsigned list_users(struct fixture *f, struct str contains, uint32_t page_max,
                           struct buf *out)
{
    struct accounts_page p = {.kind = ACCOUNTS_USER, .contains = contains, .count_max = page_max};
    unsigned count = 0;
    char after[64];
    out->n = 0;
    p.after = STR("");
    do {
        struct buf request = {0}, reply = {0};
        struct accounts_reply r;
        struct accounts_record record;
        unsigned in_page = 0;
        accounts_query_list(&request, &p);
        ck_assert_int_eq(replica_query(&f->replica, hlc_of_ms(NOW), buf_str(&request), &reply), 0);
        ck_assert(accounts_reply_begin(buf_str(&reply), &r));
        while (accounts_reply_next(&r, &record)) {
            buf_put_str(out, record.name);
            buf_put_str(out, STR(" "));
            in_page++;
        }
        ck_assert_uint_le(in_page, page_max);
        count += in_page;
        p.after = str_view(after, str_copy(after, sizeof after, r.after));
        buf_deinit(&request);
        buf_deinit(&reply);
    } while (p.after.n > 0);
    return count;
}

START_TEST(paging_returns_each_record_once)
{
    struct fixture f;
    struct buf text = {0};
    fixture_open(&f);
    (void)user_put(&f, STR("b"), STR("1"), 0, 0);
    (void)user_put(&f, STR("a"), STR("1"), 0, 0);
    (void)user_put(&f, STR("ab"), STR("1"), 0, 0);
    (void)user_put(&f, STR("c"), STR("1"), 0, 0);
    struct buf role = {0};
    accounts_command_begin(&role);
    accounts_command_put(&role, &(struct accounts_record){ACCOUNTS_ROLE, STR("x"), STR("1"), 0, 0});
    (void)replica_apply(&f.replica, hlc_of_ms(NOW), buf_str(&role), false);
    buf_deinit(&role);
    for (uint32_t max = 1; max < 6; max++) {
        ck_assert_uint_eq(list_users(&f, STR(""), max, &text), 4);
        ck_str(buf_str(&text), STR("a ab b c "));
        ck_assert_uint_eq(list_users(&f, STR("b"), max, &text), 2);
        ck_str(buf_str(&text), STR("ab b "));
    }
    buf_deinit(&text);
    fixture_close(&f);
}
END_TEST

static void assert_matches_model(struct fixture *f, const struct model_record model[NAMES])
{
    size_t count = 0;
    for (unsigned i = 0; i < NAMES; i++) {
        char name[8];
        snprintf(name, sizeof name, "n%u", i);
        const struct accounts_record *r = user_find(f, name);
        ck_assert(model[i].exists == (r != NULL));
        count += model[i].exists;
        if (!r)
            continue;
        ck_str(r->value, str_of(model[i].value));
        ck_assert_uint_eq(r->until_ms, model[i].until_ms);
    }
    ck_assert_uint_eq(accounts_index_count(f->index, ACCOUNTS_USER), count);
}

/* A copy that loads the rows has the same state. */
static void assert_copy_matches_model(struct fixture *f, const struct model_record model[NAMES])
{
    struct fixture copy = {0};
    copy.index = accounts_index_new(
        &(struct accounts_index_conf){.reclaim = reclaim_later, .arg = &copy.garbage});
    copy.conf.index = copy.index;
    replica_copy(&copy.replica, &f->replica, &copy.conf);
    ck_assert_uint_eq(f->replica.ops->state_hash(f->replica.m),
                      copy.replica.ops->state_hash(copy.replica.m));
    assert_matches_model(&copy, model);
    fixture_close(&copy);
}

START_TEST(latest_changed_users_are_known)
{
    struct fixture f;
    fixture_open(&f);
    uint64_t first = accounts_index_version(f.index, ACCOUNTS_USER);
    ck_assert_int_eq(user_put(&f, STR("ann"), STR("1"), ACCOUNTS_ANY, 0), 0);
    ck_assert_uint_eq(accounts_index_changed_user(f.index, first), accounts_user_hash(STR("ann")));

    for (unsigned i = 0; i < ACCOUNTS_RECENT_USERS; i++)
        ck_assert_int_eq(user_put(&f, STR("ben"), i % 2 ? STR("1") : STR("2"), ACCOUNTS_ANY, 0), 0);
    uint64_t last = accounts_index_version(f.index, ACCOUNTS_USER);
    ck_assert_uint_eq(accounts_index_changed_user(f.index, first), 0);
    ck_assert_uint_eq(accounts_index_changed_user(f.index, last - 1),
                      accounts_user_hash(STR("ben")));
    fixture_close(&f);
}
END_TEST

START_TEST(random_changes_match_a_model)
{
    struct rng rng;
    rng_init(&rng, (uint64_t)_i);
    struct model_record model[NAMES] = {0};
    struct fixture f;
    fixture_open(&f);
    for (unsigned k = 0; k < 2000; k++) {
        unsigned i = (unsigned)rng_below(&rng, NAMES);
        char name[8], value[32];
        snprintf(name, sizeof name, "n%u", i);
        snprintf(value, sizeof value, "%u", k);
        const struct accounts_record *r = user_find(&f, name);
        uint64_t expected_version = rng_below(&rng, 3) == 0   ? 0
                                    : rng_below(&rng, 2) && r ? r->version
                                                              : ACCOUNTS_ANY;
        bool is_version_ok =
            expected_version == ACCOUNTS_ANY || expected_version == (r ? r->version : 0);
        if (rng_below(&rng, 3) == 0) {
            int want = !r ? ACCOUNTS_E_NONE : is_version_ok ? 0 : ACCOUNTS_E_CONFLICT;
            ck_assert_int_eq(user_del(&f, str_of(name), expected_version), want);
            model[i].exists = model[i].exists && want != 0;
        } else {
            uint64_t until_ms = rng_below(&rng, 4) ? 0 : NOW + rng_below(&rng, 100);
            ck_assert_int_eq(user_put(&f, str_of(name), str_of(value), expected_version, until_ms),
                             is_version_ok ? 0 : ACCOUNTS_E_CONFLICT);
            if (is_version_ok) {
                model[i] = (struct model_record){.exists = true, .until_ms = until_ms};
                memcpy(model[i].value, value, sizeof value);
            }
        }
        if (k % 100 == 0) {
            assert_matches_model(&f, model);
            assert_copy_matches_model(&f, model);
            replica_reload(&f.replica); /* as after a snapshot */
            assert_matches_model(&f, model);
        }
    }
    fixture_close(&f);
}
END_TEST

struct reader {
    const struct accounts_index *index;
    _Atomic bool should_stop;
    uint64_t reads;
};

/* Checks in a loop that the user "steady" exists and that its value is not torn (all characters are
 * equal), whatever happens to the other records. */
static void *reader_main(void *arg)
{
    struct reader *r = arg;
    while (!atomic_load(&r->should_stop)) {
        const struct accounts_record *record =
            accounts_index_find(r->index, ACCOUNTS_USER, STR("steady"));
        must(record && record->value.n == 8);
        for (size_t i = 1; i < record->value.n; i++)
            must(record->value.p[i] == record->value.p[0]);
        r->reads++;
    }
    return NULL;
}

START_TEST(index_is_read_without_locks)
{
    struct fixture f;
    pthread_t thread;
    fixture_open(&f);
    (void)user_put(&f, STR("steady"), STR("aaaaaaaa"), 0, 0);
    struct reader r = {.index = f.index};
    ck_assert_int_eq(pthread_create(&thread, NULL, reader_main, &r), 0);
    for (unsigned k = 0; k < 20000; k++) {
        char name[16], value[9];
        snprintf(name, sizeof name, "n%u", k % 3000);
        memset(value, 'a' + (int)(k % 26), 8);
        value[8] = 0;
        if (k % 7 == 0)
            (void)user_put(&f, STR("steady"), str_of(value), ACCOUNTS_ANY, 0);
        else if (k % 3 == 0)
            (void)user_del(&f, str_of(name), ACCOUNTS_ANY);
        else
            (void)user_put(&f, str_of(name), STR("x"), ACCOUNTS_ANY, 0);
        if (k % 5000 == 0)
            replica_reload(&f.replica);
    }
    atomic_store(&r.should_stop, true);
    ck_assert_int_eq(pthread_join(thread, NULL), 0);
    ck_assert_uint_gt(r.reads, 0);
    fixture_close(&f);
}
END_TEST

/* ---- mirrors ---- */

static enum accounts_mirror_state mirror_step(struct accounts_mirror *m, struct fixture *source)
{
    struct buf request = {0}, reply = {0};
    accounts_mirror_request(m, &request);
    ck_assert_int_eq(replica_query(&source->replica, hlc_of_ms(NOW), buf_str(&request), &reply), 0);
    enum accounts_mirror_state state = accounts_mirror_apply(m, buf_str(&reply));
    ck_assert_int_ne(state, ACCOUNTS_MIRROR_E_BAD);
    buf_deinit(&request);
    buf_deinit(&reply);
    return state;
}

/* The values are so large that replies have several parts. */
static void change_random_user(struct fixture *f, struct rng *rng)
{
    static const char value[ACCOUNTS_VALUE_MAX / 2];
    char name[16];
    snprintf(name, sizeof name, "u%u", (unsigned)rng_below(rng, NAMES));
    if (rng_chance(rng, 400000))
        (void)user_del(f, str_of(name), ACCOUNTS_ANY);
    else
        ck_assert_int_eq(user_put(f, str_of(name), str_view(value, rng_below(rng, sizeof value)),
                                  ACCOUNTS_ANY, rng_below(rng, 2) * NOW),
                         0);
}

/* No record of the mirror is older than it was before, and a current mirror has all records. */
static void check_mirror(const struct fixture *copy, const struct fixture *source, bool is_current,
                         uint64_t seen[NAMES])
{
    for (unsigned i = 0; i < NAMES; i++) {
        char name[16];
        snprintf(name, sizeof name, "u%u", i);
        const struct accounts_record *got = user_find(copy, name), *want = user_find(source, name);
        ck_assert(!got || got->version >= seen[i]);
        seen[i] = got ? got->version : seen[i];
        ck_assert(!is_current || !got == !want);
        ck_assert(!is_current || !got ||
                  (got->version == want->version && got->until_ms == want->until_ms &&
                   str_eq(got->value, want->value)));
    }
}

/* Records change between the requests, and the replica sometimes loses its history. */
START_TEST(mirror_follows_random_changes)
{
    struct fixture source, copy;
    struct rng rng;
    uint64_t seen[NAMES] = {0};
    unsigned count[ACCOUNTS_MIRROR_E_BAD] = {0};
    rng_init(&rng, (uint64_t)_i);
    fixture_open(&source);
    fixture_open(&copy);
    struct accounts_mirror *m = accounts_mirror_new(copy.index);
    for (unsigned k = 0; k < 400; k++) {
        for (uint64_t n = rng_below(&rng, k % 10 == 0 ? 40 : 3); n > 0; n--)
            change_random_user(&source, &rng);
        if (rng_chance(&rng, 20000))
            replica_reload(&source.replica);
        enum accounts_mirror_state state = mirror_step(m, &source);
        count[state]++;
        check_mirror(&copy, &source, state == ACCOUNTS_MIRROR_CURRENT, seen);
    }
    for (size_t i = 0; i < countof(count); i++)
        ck_assert_uint_gt(count[i], 0);
    accounts_mirror_free(m);
    fixture_close(&copy);
    fixture_close(&source);
}
END_TEST

struct observer {
    const struct fixture *copy;
    unsigned state_count;
};

/* In the source, ann never has a later value than ben. */
static void check_order_of_values(void *arg)
{
    struct observer *o = arg;
    const struct accounts_record *ann = user_find(o->copy, "ann"), *ben = user_find(o->copy, "ben");
    ck_assert(!ann || (ben && ann->value.p[0] <= ben->value.p[0]));
    o->state_count++;
}

static void reclaim_now(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg;
    fn(ptr);
}

static void put_large_value(struct fixture *f, const char *name, char first)
{
    static char value[ACCOUNTS_VALUE_MAX];
    value[0] = first;
    ck_assert_int_eq(user_put(f, str_of(name), str_view(value, sizeof value), ACCOUNTS_ANY, 0), 0);
}

/* With _i, the mirror must read all rows, and the two users are on different pages. */
START_TEST(readers_of_a_mirror_see_only_states_of_the_replica)
{
    struct fixture source, copy = {0};
    struct observer observer = {.copy = &copy};
    fixture_open(&source);
    copy.index = accounts_index_new(&(struct accounts_index_conf){
        .reclaim = reclaim_now, .changed = check_order_of_values, .arg = &observer});
    struct accounts_mirror *m = accounts_mirror_new(copy.index);

    put_large_value(&source, "ben", '1');
    put_large_value(&source, "ann", '1');
    put_large_value(&source, "anna", '1');
    if (_i)
        replica_reload(&source.replica);
    for (char value = '2'; value < '6'; value++) {
        put_large_value(&source, "ben", value);
        put_large_value(&source, "ann", value);
        (void)mirror_step(m, &source);
    }
    while (mirror_step(m, &source) != ACCOUNTS_MIRROR_CURRENT)
        ;

    ck_assert_uint_gt(observer.state_count, 0);
    accounts_mirror_free(m);
    accounts_index_free(copy.index);
    fixture_close(&source);
}
END_TEST

START_TEST(mirror_reads_all_rows_after_more_changes_than_the_history_keeps)
{
    struct fixture source, copy;
    fixture_open(&source);
    fixture_open(&copy);
    struct accounts_mirror *m = accounts_mirror_new(copy.index);
    for (unsigned i = 0; i < 60000; i++)
        ck_assert_int_eq(user_put(&source, STR("ann"), STR("1"), ACCOUNTS_ANY, 0), 0);
    ck_assert_int_eq(mirror_step(m, &source), ACCOUNTS_MIRROR_COPYING);
    ck_assert_int_eq(mirror_step(m, &source), ACCOUNTS_MIRROR_COPYING);
    ck_assert_int_eq(user_put(&source, STR("ben"), STR("2"), 0, 0), 0);
    ck_assert_int_eq(mirror_step(m, &source), ACCOUNTS_MIRROR_CURRENT);
    ck_assert_uint_eq(accounts_index_count(copy.index, ACCOUNTS_USER), 2);
    accounts_mirror_free(m);
    fixture_close(&copy);
    fixture_close(&source);
}
END_TEST

START_TEST(replica_leaves_the_index_to_a_mirror)
{
    struct fixture f;
    fixture_open(&f);
    ck_assert_int_eq(user_put(&f, STR("ann"), STR("1"), 0, 0), 0);
    f.conf.is_mirrored = true;
    ck_assert_int_eq(user_del(&f, STR("ann"), ACCOUNTS_ANY), 0);
    ck_assert_int_eq(user_put(&f, STR("ben"), STR("2"), 0, 0), 0);
    replica_reload(&f.replica);
    ck_assert(user_find(&f, "ann") && !user_find(&f, "ben"));
    f.conf.is_mirrored = false;
    accounts_machine_fill_index(f.replica.m);
    ck_assert(!user_find(&f, "ann") && user_find(&f, "ben"));
    struct accounts_mirror *m = accounts_mirror_new(f.index);
    ck_assert_int_eq(mirror_step(m, &f), ACCOUNTS_MIRROR_CURRENT); /* nothing is read again */
    accounts_mirror_free(m);
    fixture_close(&f);
}
END_TEST

Suite *unit_suites(int i)
{
    if (i != 0)
        return NULL;
    Suite *s = suite_create("accounts");
    TCase *t = tcase_create("records");
    tcase_add_test(t, change_requires_the_current_version);
    tcase_add_test(t, name_and_value_limits);
    tcase_add_test(t, expired_records_are_removed);
    tcase_add_test(t, paging_returns_each_record_once);
    tcase_add_test(t, latest_changed_users_are_known);
    tcase_add_loop_test(t, random_changes_match_a_model, 1, 11);
    tcase_add_test(t, index_is_read_without_locks);
    tcase_add_loop_test(t, mirror_follows_random_changes, 1, 4);
    tcase_add_loop_test(t, readers_of_a_mirror_see_only_states_of_the_replica, 0, 2);
    tcase_add_test(t, mirror_reads_all_rows_after_more_changes_than_the_history_keeps);
    tcase_add_test(t, replica_leaves_the_index_to_a_mirror);
    suite_add_tcase(s, t);
    return s;
}
