/* Stores a message for very many receivers in steps, which the commands of other clients pass.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A step has receivers of one range. A large payload travels only with the first step for each range;
 * the others are bare, and name the receivers that need the bytes after all.
 *
 * 1. Each publisher with a broadcast has a line, in which its later messages wait. The next one begins
 *    when no step can come before it any more. From there on, kv_client keeps the order.
 * 2. The lines take turns. Their steps share one window, and wait while the stores lag.
 * 3. All copies for one session are in one step.
 * 4. A large retained message for a new subscription begins with a bare step, as the range may have it
 *    for other devices. Its line is that of its receiver. If the range lacks it, a very large one
 *    goes ahead as a parcel. */
#include "base/budget.h"
#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "stores/messages/line_priv.h"
#include "stores/core/stores_priv.h"

#define STEP_BYTES (512u << 10)    /* of the receivers, whose names may be long */
#define BARE_BYTES_MIN (64u << 10) /* a smaller message is in each step, and is pushed from there */
/* Of a message with its copies for all ranges. */
#define AT_ONCE_BYTES_MAX capacity("copies at once", 4 << 20, 256)
#define WINDOW_BYTES (16u << 20)
#define WINDOW_USEC_PER_RECEIVER 10u /* of the horizon, so that distant nodes get a larger window */
#define WINDOW_RECEIVERS_MAX 32768u
#define TINY_STEP_RECEIVERS 2u
/* Steps go round these parts of the buckets. If they went from the first bucket to the last, only one
 * range would work at a time, and the balancers would chase that load. */
#define PART_BUCKETS 16u
#define PART_STRIDE 7u
#define LAG_DIVISOR 2u
#define PREFETCH_DISTANCE 16u
#define BACKLOG_BYTES capacity("backlog of broadcasts", 128 << 20, 64)

/* ---- lines ---- */

static uint64_t publisher_of(const struct stores_insert *insert, const struct codec_msg *msg,
                             const struct stores_receiver *r)
{
    if (insert->is_replay)
        return hash_str(r->client, r->incarnation);

    /* Messages without a client keep their order for each topic. */
    return hash_str(msg->publisher.n > 0 ? msg->publisher : msg->topic,
                    hash_str(insert->tenant, 0));
}

/* ---- the beginning and the end ---- */

size_t stores_broadcast_step_receivers(const struct stores_insert *insert)
{
    if (insert->client->stores->conf.has_tiny_steps)
        return TINY_STEP_RECEIVERS;
    return STORES_STEP_RECEIVERS / insert->receiver_cost;
}

static size_t range_count(const struct stores_insert *insert, size_t first_bucket,
                          size_t last_bucket)
{
    struct buf *keys = &insert->client->scratch;
    keys->n = 0;
    inbox_key_bucket(keys, insert->tenant, (uint8_t)first_bucket);
    inbox_key_bucket(keys, insert->tenant, (uint8_t)last_bucket);

    size_t len = keys->n / 2;
    return 1 + kv_client_count_boundaries(insert->client->kv[STORES_TABLE_INBOX],
                                          str_view(keys->p, len), str_view(keys->p + len, len));
}

/* What the message takes at most in further ranges, if it has `count` receivers. */
static size_t copy_bytes(const struct stores_insert *insert, const struct codec_msg *msg,
                         size_t count)
{
    return msg->payload.n * (usec_min(count, range_count(insert, 0, INBOX_BUCKETS - 1)) - 1);
}

static bool needs_steps(const struct stores_insert *insert, const struct codec_msg *msg,
                        const struct stores_receiver *r, size_t count)
{
    if (count > stores_broadcast_step_receivers(insert))
        return true;

    /* Two hundred of the longest client identifiers exceed a command, and no receiver would get the message. */
    if (stores_receivers_weight(r, count) > STORES_STEP_RECEIVERS)
        return true;

    if (msg->payload.n * (count - 1) <= AT_ONCE_BYTES_MAX)
        return false;
    return copy_bytes(insert, msg, count) > AT_ONCE_BYTES_MAX;
}

bool stores_broadcast_is_needed(const struct stores_insert *insert, const struct codec_msg *msg,
                                const struct stores_receiver *r, size_t count)
{
    const struct stores_broadcasts *all = &insert->client->broadcasts;
    if (all->is_stopped)
        return false;
    if (insert->is_replay && msg->payload.n >= BARE_BYTES_MIN)
        return true;
    return needs_steps(insert, msg, r, count) ||
           (all->lines.count > 0 && stores_line_find(all, publisher_of(insert, msg, r)) != NULL);
}

bool stores_has_broadcast_backlog(const struct stores_client *c, uint64_t planned_bytes)
{
    uint64_t share = budget_limit(c->stores->conf.host.memory) / 4 / c->stores->conf.loop_count;
    return c->broadcasts.waiting_bytes + planned_bytes > usec_min(share, BACKLOG_BYTES);
}

static void heads_put(struct stores_broadcast *b, struct inbox_message m,
                      const struct codec_msg *msg)
{
    size_t size = stores_insert_put_head(&b->head, &m, msg);
    b->step_receivers = stores_broadcast_step_receivers(b->insert);
    if (size < BARE_BYTES_MIN && !b->insert->client->stores->conf.has_tiny_steps)
        return;

    if (m.payload.origin != 0) {
        m.omitted_size = (uint32_t)size;
        (void)stores_insert_put_head(&b->bare_head, &m, NULL);
    } else { /* during an upgrade, each step stores a copy */
        b->step_receivers = SIZE_MAX;
    }
}

void stores_broadcast_begin(struct stores_insert *insert, struct inbox_message m,
                            const struct codec_msg *msg, const struct stores_receiver *r,
                            size_t count)
{
    struct stores_client *c = insert->client;
    size_t bucket_count = needs_steps(insert, msg, r, count) ? INBOX_BUCKETS : 1;
    struct stores_broadcast *b = mem_new(sizeof *b + bucket_count * sizeof *b->bucket);
    b->insert = insert;
    b->bucket_count = bucket_count;

    /* A simulator would rarely see a range lose the payload between two steps. */
    bool is_loss_simulated = c->stores->conf.has_tiny_steps && m.payload.number % 4 == 0;
    b->bucket[0].is_supplied = insert->is_replay || is_loss_simulated;

    /* Each range sees only its own copy. Together they would exceed the budget, and the small
     * messages of other absent clients would be dropped. */
    m.limits.disk_free = usec_until(copy_bytes(insert, msg, count), m.limits.disk_free);
    heads_put(b, m, msg);

    for (size_t i = 0; i < count; i++) {
        if (i + PREFETCH_DISTANCE < count)
            __builtin_prefetch(r[i + PREFETCH_DISTANCE].client.p);
        size_t bucket = bucket_count > 1 ? inbox_bucket(r[i].client) : 0;
        stores_insert_put_receiver(&b->bucket[bucket].all, &r[i]);
    }

    b->charged_bytes = b->head.n;
    for (size_t i = 0; i < bucket_count; i++)
        b->charged_bytes += b->bucket[i].all.n;
    c->broadcasts.waiting_bytes += b->charged_bytes;

    insert->broadcast = b;
    insert->is_paced = true;
    insert->pending_count++;
    list_push_back(&stores_line_ensure(&c->broadcasts, publisher_of(insert, msg, r))->broadcasts,
                   &b->link);
    stores_broadcasts_run_soon(c);
}

static void broadcast_end(struct stores_broadcast *b, enum outcome outcome)
{
    struct stores_insert *insert = b->insert;
    insert->client->broadcasts.waiting_bytes -= b->charged_bytes;
    insert->broadcast = NULL;

    list_del(&b->link);
    buf_deinit(&b->head);
    buf_deinit(&b->bare_head);
    buf_deinit(&b->repeated.all);
    for (size_t i = 0; i < b->bucket_count; i++)
        buf_deinit(&b->bucket[i].all);
    mem_free(b);
    stores_insert_release(insert, outcome);
}

/* ---- steps ---- */

/* Moves receivers into a step. Returns false if it had no room for all. */
static bool step_fill(struct stores_step *step, struct buf *command,
                      struct stores_encoded_receivers *from, size_t count_max)
{
    if (from->all.n == 0)
        return true;

    struct str rest = str_view(from->all.p + from->sent_len, from->all.n - from->sent_len),
               client = STR("");
    while (rest.n > 0) {
        struct inbox_receiver r;
        struct str bytes = inbox_insert_receiver_next(&rest, &r);
        bool is_full =
            step->receiver_count >= count_max || command->n - step->head_len >= STEP_BYTES;
        if (is_full && !str_eq(r.client, client))
            return false;

        buf_put_str(command, bytes);
        from->sent_len += bytes.n;
        step->receiver_count++;
        client = r.client;
    }
    buf_deinit(&from->all);
    *from = (struct stores_encoded_receivers){.is_supplied = from->is_supplied};
    return true;
}

/* Also moves next_bucket on to one with receivers. */
static bool has_receivers(struct stores_broadcast *b)
{
    for (size_t i = 0; i < b->bucket_count; i++) {
        if (b->bucket[b->next_bucket].all.n > 0)
            return true;
        b->next_bucket = (b->next_bucket + 1) % b->bucket_count;
    }
    return b->repeated.all.n > 0;
}

static bool is_range_supplied(const struct stores_broadcast *b, size_t bucket)
{
    for (size_t i = 0; i < b->bucket_count; i++)
        if (b->bucket[i].is_supplied &&
            range_count(b->insert, usec_min(i, bucket), usec_max(i, bucket)) == 1)
            return true;
    return false;
}

static void step_send(struct stores_broadcast *b)
{
    size_t first = b->next_bucket;
    bool is_repetition = b->repeated.all.n > 0;
    bool is_bare = !is_repetition && b->bare_head.n > 0 && is_range_supplied(b, first);

    struct str head = buf_str(is_bare ? &b->bare_head : &b->head);
    struct stores_step step = {.head_len = head.n, .is_bare = is_bare};
    struct buf command = {0};
    buf_put_str(&command, head);

    if (is_repetition) {
        (void)step_fill(&step, &command, &b->repeated, b->step_receivers);
    } else {
        b->bucket[first].is_supplied |= !is_bare;
        for (size_t i = first; i < b->bucket_count; i++) {
            if (b->bucket[i].all.n == 0)
                continue;
            if (range_count(b->insert, first, i) > 1 ||
                !step_fill(&step, &command, &b->bucket[i], b->step_receivers))
                break;
        }
        b->next_bucket = ++b->step_count * PART_STRIDE * PART_BUCKETS % b->bucket_count;
    }
    stores_insert_send(b->insert, command, step);
}

/* ---- turns ---- */

/* If only the lag forbids a step, sets the timer for it. */
static bool check_window(struct stores_client *c, usec_t now)
{
    const struct stores_broadcasts *all = &c->broadcasts;
    struct stores_delays delays = stores_delays_get(c);
    size_t window = usec_min(delays.horizon / WINDOW_USEC_PER_RECEIVER, WINDOW_RECEIVERS_MAX);
    if (c->stores->conf.has_tiny_steps)
        window = TINY_STEP_RECEIVERS + 1;
    if (all->sent_receivers >= window || all->sent_bytes >= WINDOW_BYTES)
        return false;

    usec_t at = all->sent_at + delays.lag / LAG_DIVISOR;
    if (at > now)
        stores_broadcasts_run_at(c, at);
    return at <= now;
}

/* Ends the first broadcasts of a line if they have nothing more to send. Returns the next one, or NULL. */
static struct stores_broadcast *line_advance(struct stores_line *line)
{
    struct stores_broadcast *b;
    while ((b = list_first(&line->broadcasts, struct stores_broadcast, link)) != NULL) {
        if (!b->is_abandoned && (has_receivers(b) || b->bare_count > 0))
            break;
        broadcast_end(b, b->is_abandoned ? OUTCOME_E_UNAVAILABLE : OUTCOME_OK);
    }
    return b;
}

/* Returns whether the line has sent a step. */
static bool line_take_turn(struct stores_client *c, struct stores_line *line, usec_t now)
{
    struct stores_broadcast *b = line_advance(line);
    if (b == NULL) {
        stores_line_free(&c->broadcasts, line);
        return false;
    }

    /* A small message has passed its gate, and has waited here only for its order. */
    bool is_small = b->bucket_count == 1;
    if (!has_receivers(b) || b->insert->awaits_parcel || !(is_small || check_window(c, now)))
        return false;

    step_send(b);
    if (!is_small)
        c->broadcasts.sent_at = now;
    return true;
}

static void on_timer(void *arg, usec_t now)
{
    struct stores_client *c = arg;
    struct list *turns = &c->broadcasts.turns;
    for (bool has_sent = true; has_sent;) {
        has_sent = false;
        list_each_item (line, turns, struct stores_line, link) {
            if (!line_take_turn(c, line, now))
                continue;
            has_sent = true;
            list_del(&line->link);
            list_push_back(turns, &line->link);
        }
    }
}

void stores_broadcasts_init(struct stores_client *c)
{
    list_init(&c->broadcasts.turns);
    net_timer_init(&c->broadcasts.timer, on_timer, c);
}

void stores_broadcasts_stop(struct stores_client *c)
{
    c->broadcasts.is_stopped = true;
    net_timer_del(c->net, &c->broadcasts.timer);
    list_pop_each (line, &c->broadcasts.turns, struct stores_line, link) {
        list_pop_each (b, &line->broadcasts, struct stores_broadcast, link)
            broadcast_end(b, OUTCOME_E_STOPPED);
        stores_line_free(&c->broadcasts, line);
    }
    map_deinit(&c->broadcasts.lines);
}
