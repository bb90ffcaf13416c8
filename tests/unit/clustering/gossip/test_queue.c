/* The queue of broadcasts.  SPDX-License-Identifier: Apache-2.0 */
#include "unit/unit.h"

#include "base/rng.h"
#include "gossip/queue.h"
#include "support/checks.h"

static void collect(void *arg, struct str msg)
{
    buf_put_str(arg, msg);
    buf_put_u8(arg, ' ');
}

/* Messages are 40 bytes long and identified by their first letter. */
static struct str message(char letter)
{
    static char t[8][40];
    static unsigned at;
    char *p = t[at++ % 8];
    memset(p, '.', 40);
    p[0] = letter;
    return str_view(p, 40);
}

/* Returns the letters of the collected messages, and empties b. */
static struct str take_letters(struct buf *b)
{
    static char out[64];
    size_t n = 0;
    for (size_t i = 0; i < b->n; i++)
        if (b->p[i] >= 'A' && b->p[i] <= 'Z')
            out[n++] = (char)b->p[i];
    b->n = 0;
    return str_view(out, n);
}

START_TEST(test_order_and_limit)
{
    struct gossip_queue q;
    struct buf b = {0};
    gossip_queue_init(&q);
    gossip_queue_put(&q, 1, GOSSIP_RANK_ROW, message('R'));
    gossip_queue_put(&q, 2, GOSSIP_RANK_SUSPECT, message('S'));
    gossip_queue_put(&q, 3, GOSSIP_RANK_ALIVE, message('A'));
    gossip_queue_put(&q, 4, GOSSIP_RANK_GONE, message('D'));
    gossip_queue_put(&q, 5, GOSSIP_RANK_REFUTE, message('X'));
    gossip_queue_check(&q);
    gossip_queue_take(&q, 2, 1000, collect, &b);
    ck_str(take_letters(&b), STR("XDASR"));
    for (unsigned i = 0; i < 3; i++) { /* the limit is doubled while a rank has few messages */
        ck_assert_uint_eq(gossip_queue_len(&q), 5);
        gossip_queue_take(&q, 2, 100, collect, &b); /* room for two */
        ck_str(take_letters(&b), STR("XD"));
    }
    ck_assert_uint_eq(gossip_queue_len(&q), 3); /* those two have reached their transmit limit */
    for (unsigned i = 0; i < 3; i++) {
        ck_assert_uint_eq(gossip_queue_len(&q), 3);
        gossip_queue_take(&q, 2, 1000, collect, &b);
        ck_str(take_letters(&b), STR("ASR"));
    }
    ck_assert_uint_eq(gossip_queue_len(&q), 0);
    gossip_queue_deinit(&q);
    buf_deinit(&b);
}
END_TEST

START_TEST(test_newer_replaces_older)
{
    struct gossip_queue q;
    struct buf b = {0};
    gossip_queue_init(&q);
    gossip_queue_put(&q, 7, GOSSIP_RANK_SUSPECT, message('S'));
    gossip_queue_take(&q, 9, 1000, collect, &b);
    b.n = 0;
    gossip_queue_put(&q, 7, GOSSIP_RANK_ALIVE, message('A'));
    ck_assert(gossip_queue_has(&q, 7));
    gossip_queue_take(&q, 9, 1000, collect, &b);
    ck_str(take_letters(&b), STR("A"));
    /* messages with fewer transmits are sent first */
    gossip_queue_put(&q, 8, GOSSIP_RANK_ALIVE, message('B'));
    gossip_queue_take(&q, 9, 50, collect, &b);
    ck_str(take_letters(&b), STR("B"));
    gossip_queue_del(&q, 7);
    ck_assert(!gossip_queue_has(&q, 7));
    gossip_queue_check(&q);
    gossip_queue_deinit(&q);
    buf_deinit(&b);
}
END_TEST

/* Many rows have the ordinary limit, so that a burst of them does not take twice as long. */
START_TEST(test_many_rows_have_the_ordinary_limit)
{
    struct gossip_queue q;
    struct buf b = {0};
    gossip_queue_init(&q);
    for (uint64_t i = 0; i < GOSSIP_RANK_FEW + 1; i++)
        gossip_queue_put(&q, 1 + i, GOSSIP_RANK_ROW, message('R'));
    gossip_queue_take(&q, 2, 1000, collect, &b);
    ck_assert_uint_eq(gossip_queue_len(&q), GOSSIP_RANK_FEW + 1);
    gossip_queue_take(&q, 2, 1000, collect, &b);
    ck_assert_uint_eq(gossip_queue_len(&q), 0);
    gossip_queue_check(&q);
    gossip_queue_deinit(&q);
    buf_deinit(&b);
}
END_TEST

START_TEST(test_rows_are_bounded)
{
    struct gossip_queue q;
    gossip_queue_init(&q);
    gossip_queue_put(&q, 1, GOSSIP_RANK_GONE, message('D'));
    for (uint64_t i = 0; i < GOSSIP_QUEUE_ROWS_MAX + 500; i++)
        gossip_queue_put(&q, 1000 + i, GOSSIP_RANK_ROW, message('R'));
    gossip_queue_check(&q);
    ck_assert_uint_eq(gossip_queue_len(&q), GOSSIP_QUEUE_ROWS_MAX + 1);
    ck_assert(gossip_queue_has(&q, 1));
    gossip_queue_deinit(&q);
}
END_TEST

/* A message that fits is found behind any number of longer ones. The search behind a sent
 * message is limited. */
START_TEST(test_long_messages_do_not_block_short_ones)
{
    struct gossip_queue q;
    struct buf b = {0};
    char large[400];
    memset(large, '.', sizeof large);
    gossip_queue_init(&q);
    gossip_queue_put(&q, 1, GOSSIP_RANK_ROW, message('A'));
    for (uint64_t i = 0; i < 200; i++)
        gossip_queue_put(&q, 10 + i, GOSSIP_RANK_ROW, str_view(large, sizeof large));
    gossip_queue_take(&q, 9, 300, collect, &b);
    ck_str(take_letters(&b), STR("A"));
    gossip_queue_put(&q, 2, GOSSIP_RANK_ROW, message('B'));
    for (uint64_t i = 0; i < 20; i++)
        gossip_queue_put(&q, 300 + i, GOSSIP_RANK_ROW, str_view(large, sizeof large));
    gossip_queue_put(&q, 3, GOSSIP_RANK_ROW, message('C'));
    gossip_queue_take(&q, 9, 300, collect, &b); /* 20 messages between these two are too long */
    ck_str(take_letters(&b), STR("CB"));
    gossip_queue_check(&q);
    gossip_queue_deinit(&q);
    buf_deinit(&b);
}
END_TEST

Suite *suite_queue(void);

Suite *suite_queue(void)
{
    Suite *s = suite_create("queue");
    TCase *t = tcase_create("queue");
    tcase_add_test(t, test_order_and_limit);
    tcase_add_test(t, test_newer_replaces_older);
    tcase_add_test(t, test_many_rows_have_the_ordinary_limit);
    tcase_add_test(t, test_rows_are_bounded);
    tcase_add_test(t, test_long_messages_do_not_block_short_ones);
    suite_add_tcase(s, t);
    return s;
}
