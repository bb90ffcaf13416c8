/* Asks the leaders which subscriptions match a topic, for a node that lacks ranges of the table.
 *
 * The ranges of the tenant are asked one after the other with linearizable reads. The answer
 * therefore has every route that was confirmed before the question.  The persistent sessions of a
 * large filter follow afterwards, page by page.
 *
 * A route may be replaced by one in another range: a wide route by a narrow one, or the filter of a named queue.
 * The new one is added first. But its range may have answered just before that, and the other one just after the
 * removal. So the ranges before the last one are asked a second time.
 *
 * 1. An answer is complete, or there is none.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/capacity.h"
#include "codec/cursor.h"
#include "dist/dist.h"
#include "stores/routes/match_priv.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"

#define PAGE_ROUTES ((uint32_t)capacity("page of a match", 2000, 1))
#define TURN_USEC (2 * USEC_MSEC)

struct match {
    struct stores_op op;
    struct buf end_key; /* end of the keys of the tenant */
    struct buf first_key, last_range_key;
    bool is_second_pass;
    struct buf client_prefix;
    struct buf
        prefixes; /* of the keys of the rows that are still to be read, each with its length */
    struct dist_index *index;
    struct list link;           /* in stores_large_matches.waiting */
    void (*delayed)(void *arg); /* NULL: it takes no turn */
    stores_match_cb *cb;
    void *arg;
};

/* Frees at once, as the index has no other readers. */
static void reclaim_now(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg;
    fn(ptr);
}

static void match_end(struct match *match, enum outcome outcome)
{
    struct stores_client *c = match->op.client;
    if (c->large_matches.waiting.next == &match->link) {
        c->large_matches.is_reading = false;
        if (!c->stores->is_stopping)
            net_timer_set(c->net, &c->large_matches.timer, net_loop_now(c->net));
    }
    list_del(&match->link);

    if (outcome != OUTCOME_OK) {
        dist_index_free(match->index);
        match->index = NULL;
    }
    match->cb(match->arg, outcome, match->index);
    buf_deinit(&match->end_key);
    buf_deinit(&match->first_key);
    buf_deinit(&match->last_range_key);
    buf_deinit(&match->client_prefix);
    buf_deinit(&match->prefixes);
    stores_op_free(&match->op);
}

static bool route_add(struct match *match, const struct dist_route *r)
{
    return dist_index_add(match->index, DIST_OWNER_HOST, r, /*member_max=*/0) != DIST_E_INVALID;
}

static void send_query(struct match *match)
{
    match->op.deadline = usec_add(net_loop_now(match->op.client->net), CONTACT_PUBLISH_USEC);
    stores_op_send(&match->op);
}

/* ---- large filters ---- */

static void on_rows(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv);

static void rows_read(struct match *match, struct str from, bool is_exclusive)
{
    struct stores_op *op = &match->op;
    op->end = on_rows;
    op->key.n = op->bytes.n = 0;
    buf_put_str(&op->key, from);
    if (is_exclusive)
        buf_put_u8(&op->key, 0);
    dist_query_rows(&op->bytes, buf_str(&op->key), PAGE_ROUTES);
    send_query(match);
}

static void read_next_filter(struct match *match)
{
    struct codec_cursor c = codec_cursor_of(buf_str(&match->prefixes));
    if (match->prefixes.n == 0)
        match_end(match, OUTCOME_OK);
    else
        rows_read(match, codec_cursor_sized(&c), /*is_exclusive=*/false);
}

/* All rows of a filter are in one range, so an empty page is its end too. */
static void on_rows(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct match *match = container_of(op, struct match, op);
    if (outcome != OUTCOME_OK) {
        match_end(match, outcome);
        return;
    }

    struct codec_cursor prefixes = codec_cursor_of(buf_str(&match->prefixes));
    struct str prefix = codec_cursor_sized(&prefixes), rest = kv->bytes, key = STR("");
    struct dist_route r;
    bool is_valid = true;
    while (is_valid && dist_reply_row(&rest, &key, &r) && str_has_prefix(key, prefix))
        is_valid = route_add(match, &r);

    if (!is_valid) {
        match_end(match, OUTCOME_E_INVALID);
    } else if (str_has_prefix(key, prefix)) {
        rows_read(match, key, /*is_exclusive=*/true);
    } else {
        buf_drop(&match->prefixes, match->prefixes.n - codec_cursor_left(&prefixes));
        read_next_filter(match);
    }
}

/* Each result has a copy of all routes, so a burst of messages must not read them all at once. */
static void on_turn_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct stores_large_matches *large = &c->large_matches;
    if (large->is_reading || list_empty(&large->waiting))
        return;
    if (!list_empty(&c->broadcasts.turns)) {
        net_timer_set(c->net, &large->timer, now + TURN_USEC);
        return;
    }

    large->is_reading = true;
    read_next_filter(container_of(large->waiting.next, struct match, link));
}

static void read_large_filters(struct match *match)
{
    struct stores_client *c = match->op.client;
    if (match->prefixes.n == 0 || match->delayed == NULL || c->stores->is_stopping) {
        read_next_filter(match);
        return;
    }

    list_push_back(&c->large_matches.waiting, &match->link);
    net_timer_set(c->net, &c->large_matches.timer, net_loop_now(c->net));
    match->delayed(match->arg);
}

void stores_large_matches_init(struct stores_client *c)
{
    list_init(&c->large_matches.waiting);
    net_timer_init(&c->large_matches.timer, on_turn_timer, c);
}

void stores_large_matches_stop(struct stores_client *c)
{
    list_each_item (match, &c->large_matches.waiting, struct match, link)
        if (&match->link != c->large_matches.waiting.next || !c->large_matches.is_reading)
            match_end(match, OUTCOME_E_STOPPED);
    net_timer_del(c->net, &c->large_matches.timer);
}

/* ---- the ranges ---- */

static bool has_prefix(const struct match *match, struct str rows)
{
    struct codec_cursor c = codec_cursor_of(buf_str(&match->prefixes));
    while (codec_cursor_left(&c) > 0) {
        struct str prefix = codec_cursor_sized(&c);
        if (prefix.n == rows.n + match->client_prefix.n && str_has_prefix(prefix, rows))
            return true;
    }
    return false;
}

static void prefix_add(struct match *match, struct str rows)
{
    if (match->is_second_pass && has_prefix(match, rows))
        return;

    buf_put_varint(&match->prefixes, rows.n + match->client_prefix.n);
    buf_put_str(&match->prefixes, rows);
    buf_put_str(&match->prefixes, buf_str(&match->client_prefix));
}

/* Adds the routes that one range has returned to the result. Returns false if the reply is
 * invalid. */
static bool add_routes_of_reply(struct match *match, struct str reply)
{
    struct dist_reply_cursor c = {.rest = reply};
    struct dist_route r;
    bool is_valid = true;
    while (is_valid && dist_reply_match(&c, &r)) {
        if (c.rows.n > 0)
            prefix_add(match, c.rows);
        else
            is_valid = route_add(match, &r);
    }
    return is_valid && !c.is_bad;
}

/* Sets the key of the next query. Returns false at the end. */
static bool next_range(struct match *match, const struct kv_reply *kv)
{
    struct stores_op *op = &match->op;
    if (match->is_second_pass)
        return stores_op_next_range(op, kv, &match->last_range_key);
    if (stores_op_next_range(op, kv, &match->end_key))
        return true;
    if (str_eq(buf_str(&op->key), buf_str(&match->first_key)))
        return false;

    match->is_second_pass = true;
    buf_put_str(&match->last_range_key, buf_str(&op->key));
    op->key.n = 0;
    buf_put_str(&op->key, buf_str(&match->first_key));
    return true;
}

static void on_match_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct match *match = container_of(op, struct match, op);
    if (outcome == OUTCOME_OK && !add_routes_of_reply(match, kv->bytes))
        outcome = OUTCOME_E_INVALID;
    if (outcome != OUTCOME_OK)
        match_end(match, outcome);
    else if (next_range(match, kv))
        stores_op_send(op);
    else
        read_large_filters(match);
}

/* Collects the matching routes from all ranges of the tenant in a temporary index. */
static struct match *match_new(struct stores_client *c, struct str tenant, stores_match_cb *cb,
                               void *arg)
{
    struct stores *s = c->stores;
    struct match *match = stores_op_new(c, STORES_TABLE_DIST, sizeof *match, on_match_reply);
    struct dist_index_conf conf = {.seed = s->conf.seed, .reclaim = reclaim_now};
    match->cb = cb;
    match->arg = arg;
    match->index = dist_index_new(&conf);
    dist_index_set_local_node(match->index, &s->conf.node, s->conf.epoch);
    match->op.is_query = true;
    list_init(&match->link);
    match->op.grace = CONTACT_PUBLISH_GRACE_USEC;
    dist_key_tenant(&match->op.key, &match->end_key, tenant);
    buf_put_str(&match->first_key, buf_str(&match->op.key));
    return match;
}

void stores_match(struct stores_client *c, struct str tenant, struct str topic,
                  void (*delayed)(void *arg), stores_match_cb *cb, void *arg)
{
    struct match *match = match_new(c, tenant, cb, arg);
    match->delayed = delayed;
    dist_query_match(&match->op.bytes, tenant, topic, DIST_MEMBERS_FOR_QUEUE);
    send_query(match);
}

void stores_match_some(struct stores_client *c, struct str tenant, struct str topic,
                       struct str client_prefix, stores_match_cb *cb, void *arg)
{
    struct match *match = match_new(c, tenant, cb, arg);
    buf_put_str(&match->client_prefix, client_prefix);
    dist_query_match(&match->op.bytes, tenant, topic, DIST_MEMBERS_SAMPLE);
    send_query(match);
}
