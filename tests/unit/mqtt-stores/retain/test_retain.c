/* Compares the table of retained messages with a plain array.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hlc.h"
#include "base/mem.h"
#include "base/rng.h"
#include "codec/topic.h"
#include "lib/retain.h"
#include "retain/retain.h"
#include "support/chance.h"
#include "unit/unit.h"

#define ROWS 2000
#define TENANT STR("acme")

/* The expected contents: topics of one tenant, and their rows. */
struct model {
    struct entry {
        char topic[64], payload[1200];
        size_t payload_n;
        uint64_t hlc;
        uint32_t expiry_sec;
    } entry[ROWS];
    size_t count;
    struct row {
        struct str_owned key, value;
    } row[ROWS];
    size_t row_count;
    void *machine;
    uint64_t index, hlc;
};

static struct model *model_new(void)
{
    struct model *m = mem_new(sizeof *m);
    struct range_bounds all = {.start = STR(""), .end = STR(""), .is_open = true};
    m->machine = retain_machine()->new (NULL);
    retain_machine()->reset(m->machine, &all);
    retain_machine()->loaded(m->machine);
    m->hlc = hlc_of_ms(1000000);
    return m;
}

static void row_put(struct model *m, const struct range_write *w)
{
    for (size_t i = 0; i < m->row_count; i++) {
        if (!str_eq(m->row[i].key.view, w->key))
            continue;
        str_free(&m->row[i].key);
        str_free(&m->row[i].value);
        m->row[i] = m->row[--m->row_count];
        break;
    }
    if (w->is_del)
        return;
    ck_assert_uint_lt(m->row_count, ROWS);
    m->row[m->row_count++] = (struct row){str_dup(w->key), str_dup(w->value)};
}

static void model_free(struct model *m)
{
    retain_machine()->free(m->machine);
    for (size_t i = 0; i < m->row_count; i++) {
        str_free(&m->row[i].key);
        str_free(&m->row[i].value);
    }
    mem_free(m);
}

/* Applies a command, stores the rows, and returns the first byte of the reply (255: none). */
static uint8_t apply(struct model *m, struct buf *command)
{
    struct range_out out = {0};
    struct range_apply in = {.index = ++m->index, .hlc = m->hlc, .command = buf_str(command)};
    retain_machine()->apply(m->machine, &in, &out);
    for (size_t i = 0; i < out.row_count; i++) {
        struct range_write w = range_out_row(&out, i);
        row_put(m, &w);
    }
    uint8_t first = out.reply.n > 0 ? out.reply.p[0] : 255;
    range_out_deinit(&out);
    buf_deinit(command);
    *command = (struct buf){0};
    return first;
}

static uint8_t set(struct model *m, struct str topic, struct str payload, uint32_t expiry_sec,
                   uint64_t topic_max)
{
    struct buf b = {0};
    struct retain_message msg = {.topic = topic,
                                 .payload = payload,
                                 .props = STR("\x01\x01"),
                                 .publisher = STR("me"),
                                 .hlc = ++m->hlc,
                                 .expiry_sec = expiry_sec,
                                 .qos = 1};
    retain_command_begin(&b);
    retain_command_set(
        &b, &(struct retain_put){.tenant = TENANT, .message = msg, .topic_max = topic_max});
    return apply(m, &b);
}

static void model_set(struct model *m, struct str topic, struct str payload, uint32_t expiry_sec)
{
    size_t i = 0;
    while (i < m->count && !str_eq(str_of(m->entry[i].topic), topic))
        i++;
    if (payload.n == 0) {
        if (i < m->count)
            m->entry[i] = m->entry[--m->count];
        return;
    }
    if (i == m->count)
        m->count++;
    struct entry *e = &m->entry[i];
    str_copy(e->topic, sizeof e->topic, topic);
    memcpy(e->payload, payload.p, payload.n);
    e->payload_n = payload.n;
    e->hlc = m->hlc;
    e->expiry_sec = expiry_sec;
}

static bool is_unexpired(const struct model *m, const struct entry *e)
{
    return e->expiry_sec == UINT32_MAX || hlc_ms(e->hlc) + e->expiry_sec * 1000ull > hlc_ms(m->hlc);
}

/* Reads all pages of a filter, checks each message, and returns their number. */
static size_t match_all(struct model *m, struct str filter, uint32_t page_max)
{
    char after[128] = "";
    size_t found = 0;
    for (;;) {
        struct buf q = {0}, reply = {0};
        struct range_scan scan;
        struct retain_reply r;
        struct retain_message msg;
        retain_query_match(&q, TENANT, filter, str_of(after), page_max, 1 << 20);
        ck_assert_int_eq(retain_machine()->query(m->machine, m->hlc, buf_str(&q), &reply, &scan),
                         0);
        ck_assert(retain_reply_begin(buf_str(&reply), &r));
        while (retain_reply_next(&r, &msg)) {
            size_t i = 0;
            while (i < m->count && !str_eq(str_of(m->entry[i].topic), msg.topic))
                i++;
            ck_assert_msg(i < m->count, "%.*s was never set", STR_ARG(msg.topic));
            ck_assert(is_unexpired(m, &m->entry[i]));
            if (!msg.is_large)
                ck_str(msg.payload, str_view(m->entry[i].payload, m->entry[i].payload_n));
            found++;
        }
        ck_assert(!r.is_bad);
        str_copy(after, sizeof after, r.after);
        buf_deinit(&q);
        buf_deinit(&reply);
        if (after[0] == 0)
            return found;
    }
}

static size_t model_count(const struct model *m, struct str filter)
{
    size_t n = 0;
    for (size_t i = 0; i < m->count; i++)
        n += is_unexpired(m, &m->entry[i]) && codec_topic_match(filter, str_of(m->entry[i].topic));
    return n;
}

static void random_topic(struct rng *r, char *out, size_t cap, bool is_filter)
{
    static const char *const level[] = {"a", "b", "a-1", "", "$x", "b0", "ab"};
    size_t n = 0;
    uint64_t levels = rng_between(r, 1, 4);
    for (uint64_t i = 0; i < levels; i++) {
        const char *l = level[rng_below(r, countof(level))];
        if (is_filter && rng_chance(r, 300000))
            l = i + 1 == levels && rng_chance(r, 400000) ? "#" : "+";
        n += (size_t)snprintf(out + n, cap - n, "%s%s", i > 0 ? "/" : "", l);
    }
    if (n == 0)
        snprintf(out, cap, "a");
}

START_TEST(random_operations_match_an_array)
{
    struct model *m = model_new();
    struct rng r;
    rng_init(&r, 11);
    char topic[64], filter[64], payload[1200];
    memset(payload, 'p', sizeof payload);
    for (int step = 0; step < 4000; step++) {
        random_topic(&r, topic, sizeof topic, false);
        size_t n = rng_chance(&r, 250000)   ? 0
                   : rng_chance(&r, 200000) ? 1000 + rng_below(&r, 200)
                                            : rng_below(&r, 40) + 1;
        uint32_t expiry = rng_chance(&r, 200000) ? (uint32_t)rng_below(&r, 20) : UINT32_MAX;
        if (m->count + 2 < ROWS || n == 0) {
            ck_assert_uint_eq(set(m, str_of(topic), str_view(payload, n), expiry, 0), 0);
            model_set(m, str_of(topic), str_view(payload, n), expiry);
        }
        m->hlc += rng_below(&r, 1000) << 16;
        random_topic(&r, filter, sizeof filter, true);
        size_t want = model_count(m, str_of(filter));
        size_t got = match_all(m, str_of(filter), (uint32_t)rng_between(&r, 1, 20));
        ck_assert_msg(got == want, "step %d: %s gives %zu of %zu", step, filter, got, want);
    }
    model_free(m);
}
END_TEST

static int row_cmp(const void *a, const void *b)
{
    return str_cmp(((const struct row *)a)->key.view, ((const struct row *)b)->key.view);
}

/* Returns a new state machine with the rows of the model that are within the bounds. */
static void *load_machine(const struct model *m, const struct range_bounds *b)
{
    void *machine = retain_machine()->new (NULL);
    retain_machine()->reset(machine, b);
    for (size_t i = 0; i < m->row_count; i++)
        if (str_cmp(b->start, m->row[i].key.view) <= 0 &&
            (b->is_open || str_cmp(m->row[i].key.view, b->end) < 0))
            retain_machine()->load(machine, m->row[i].key.view, m->row[i].value.view);
    retain_machine()->loaded(machine);
    return machine;
}

static void check_same_state(void *a, void *b)
{
    const struct range_machine_ops *ops = retain_machine();
    struct buf q = {0}, one = {0}, two = {0};
    struct range_scan scan;
    retain_query_stat(&q, TENANT);
    ck_assert_int_eq(ops->query(a, 0, buf_str(&q), &one, &scan), 0);
    ck_assert_int_eq(ops->query(b, 0, buf_str(&q), &two, &scan), 0);
    ck_str(buf_str(&one), buf_str(&two));
    ck_assert_uint_eq(ops->state_hash(a), ops->state_hash(b));
    ck_assert_uint_eq(ops->tick(a, 0, &q), ops->tick(b, 0, &q));
    buf_deinit(&q);
    buf_deinit(&one);
    buf_deinit(&two);
}

/* Split at any key, both halves match their rows. */
static void check_split(struct model *m, struct str topic)
{
    struct buf key = {0};
    retain_key(&key, TENANT, topic);
    struct range_bounds all = {.start = STR(""), .end = STR(""), .is_open = true},
                        left = {.start = STR(""), .end = buf_str(&key)},
                        right = {.start = buf_str(&key), .end = STR(""), .is_open = true};
    void *one = load_machine(m, &all), *left_m = load_machine(m, &left),
         *right_m = load_machine(m, &right);
    void *two = retain_machine()->split(one, &left, &right, NULL);
    check_same_state(one, left_m);
    check_same_state(two, right_m);
    retain_machine()->free(one);
    retain_machine()->free(two);
    retain_machine()->free(left_m);
    retain_machine()->free(right_m);
    buf_deinit(&key);
}

START_TEST(reloaded_rows_give_the_same_state)
{
    struct model *m = model_new();
    struct rng r;
    rng_init(&r, 12);
    char topic[64], payload[900];
    memset(payload, 'q', sizeof payload);
    for (int step = 0; step < 300; step++) {
        random_topic(&r, topic, sizeof topic, false);
        (void)set(m, str_of(topic), str_view(payload, rng_below(&r, sizeof payload)), 5, 0);
        m->hlc += rng_below(&r, 100) << 16;
        struct buf command = {0};
        if (retain_machine()->tick(m->machine, m->hlc, &command) <= hlc_ms(m->hlc))
            (void)apply(m, &command);
        buf_deinit(&command);
    }
    qsort(m->row, m->row_count, sizeof m->row[0], row_cmp);
    struct range_bounds all = {.start = STR(""), .end = STR(""), .is_open = true};
    void *copy = load_machine(m, &all);
    for (int i = 0; i < 50; i++) {
        random_topic(&r, topic, sizeof topic, false);
        check_split(m, str_of(topic));
    }
    ck_assert_uint_eq(retain_machine()->state_hash(copy), retain_machine()->state_hash(m->machine));
    retain_machine()->free(copy);
    model_free(m);
}
END_TEST

/* More messages expire at one time than a command removes. A replica that was loaded from a
 * snapshot has another heap, and removes the same messages. */
START_TEST(replicas_remove_the_same_expired_messages)
{
    struct model *m = model_new();
    struct range_bounds all = {.start = STR(""), .end = STR(""), .is_open = true};
    struct buf command = {0};
    struct range_out out = {0};
    char topic[64];
    for (unsigned i = 0; i < 1500; i++) {
        snprintf(topic, sizeof topic, "t/%u", i * 7919 % 1500);
        ck_assert_uint_eq(set(m, str_of(topic), STR("v"), 5, 0), 0);
    }
    m->hlc += (uint64_t)100 << 16;
    for (unsigned i = 0; i < 300; i++) {
        snprintf(topic, sizeof topic, "later/%u", i);
        ck_assert_uint_eq(set(m, str_of(topic), STR("v"), 5, 0), 0);
    }
    qsort(m->row, m->row_count, sizeof m->row[0], row_cmp);
    void *copy = load_machine(m, &all);
    m->hlc += (uint64_t)6000 << 16;
    ck_assert_uint_le(retain_machine()->tick(m->machine, m->hlc, &command), hlc_ms(m->hlc));
    retain_machine()->apply(
        copy, &(struct range_apply){.hlc = m->hlc, .command = buf_str(&command)}, &out);
    (void)apply(m, &command);
    check_same_state(m->machine, copy);
    ck_assert_uint_eq(m->row_count, 300); /* expires later: removed by the next command */
    range_out_deinit(&out);
    retain_machine()->free(copy);
    model_free(m);
}
END_TEST

START_TEST(large_messages_are_read_from_their_rows)
{
    struct model *m = model_new();
    char payload[1000];
    memset(payload, 'z', sizeof payload);
    (void)set(m, STR("a/b"), str_view(payload, sizeof payload), UINT32_MAX, 0);
    (void)set(m, STR("a/c"), STR("short"), UINT32_MAX, 0);
    struct retain_message msg;
    struct range_scan scan;
    struct buf q = {0}, reply = {0};
    retain_query_get(&q, TENANT, STR("a/b"));
    ck_assert_int_eq(retain_machine()->query(m->machine, m->hlc, buf_str(&q), &reply, &scan),
                     RANGE_QUERY_E_SCAN);
    ck_str(scan.from, m->row[0].key.view);
    ck_assert_int_lt(str_cmp(scan.from, scan.to), 0);
    buf_put_varint(&reply, m->row[0].key.n);
    buf_put_str(&reply, m->row[0].key.view);
    buf_put_varint(&reply, m->row[0].value.n);
    buf_put_str(&reply, m->row[0].value.view);
    ck_assert_int_eq(retain_reply_get(buf_str(&reply), m->hlc, &msg), RETAIN_GET_FOUND);
    ck_str(msg.topic, STR("a/b"));
    ck_str(msg.payload, str_view(payload, sizeof payload));
    ck_str(msg.props, STR("\x01\x01"));
    ck_assert_uint_eq(msg.qos, 1);
    q.n = reply.n = 0;
    retain_query_get(&q, TENANT, STR("a/c"));
    ck_assert_int_eq(retain_machine()->query(m->machine, m->hlc, buf_str(&q), &reply, &scan), 0);
    ck_assert_int_eq(retain_reply_get(buf_str(&reply), m->hlc, &msg), RETAIN_GET_FOUND);
    ck_str(msg.payload, STR("short"));
    q.n = reply.n = 0;
    retain_query_get(&q, STR("acm"), STR("a/c"));
    ck_assert_int_eq(retain_machine()->query(m->machine, m->hlc, buf_str(&q), &reply, &scan), 0);
    ck_assert_int_eq(retain_reply_get(buf_str(&reply), m->hlc, &msg), RETAIN_GET_NONE);
    buf_deinit(&q);
    buf_deinit(&reply);
    model_free(m);
}
END_TEST

START_TEST(topic_limit_and_order_of_pages)
{
    struct model *m = model_new();
    ck_assert_uint_eq(set(m, STR("a"), STR("1"), UINT32_MAX, 2), 0);
    ck_assert_uint_eq(set(m, STR("b"), STR("1"), UINT32_MAX, 2), 0);
    ck_assert_uint_eq(set(m, STR("c"), STR("1"), UINT32_MAX, 2), RETAIN_E_FULL);
    /* replacing a message adds no topic */
    ck_assert_uint_eq(set(m, STR("b"), STR("2"), UINT32_MAX, 2), 0);
    struct buf b = {0};
    struct retain_message old = {
        .topic = STR("b"), .payload = STR("0"), .hlc = 5, .expiry_sec = UINT32_MAX};
    retain_command_begin(&b);
    retain_command_set(&b, &(struct retain_put){.tenant = TENANT, .message = old});
    ck_assert_uint_eq(apply(m, &b), RETAIN_E_OLD);
    buf_put_str(&b, STR("junk"));
    ck_assert_uint_eq(apply(m, &b), 255);
    struct range_bounds half = {.start = STR("acme"), .end = STR("acme\0b"), .is_open = false};
    half.end.n = 6;
    retain_machine()->reset(m->machine, &half);
    ck_assert_uint_eq(set(m, STR("a"), STR("1"), UINT32_MAX, 0), 0);
    ck_assert_uint_eq(set(m, STR("b"), STR("1"), UINT32_MAX, 0), RETAIN_E_MOVED);
    retain_command_expire(&b, TENANT, 0, 10);
    m->hlc += (uint64_t)5000 << 16;
    ck_assert_uint_eq(apply(m, &b), 1); /* one removed */
    model_free(m);
}
END_TEST

Suite *match_suite(void);
Suite *tombstones_suite(void);
Suite *put_suite(void);

Suite *unit_suites(int i)
{
    if (i > 0)
        return i == 1 ? match_suite() : i == 2 ? tombstones_suite() : i == 3 ? put_suite() : NULL;
    Suite *s = suite_create("retain");
    TCase *t = tcase_create("all");
    tcase_set_timeout(t, 120);
    tcase_add_test(t, random_operations_match_an_array);
    tcase_add_test(t, reloaded_rows_give_the_same_state);
    tcase_add_test(t, replicas_remove_the_same_expired_messages);
    tcase_add_test(t, large_messages_are_read_from_their_rows);
    tcase_add_test(t, topic_limit_and_order_of_pages);
    suite_add_tcase(s, t);
    return s;
}
