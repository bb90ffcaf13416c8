/* Looks for a probe behind the messages that a connector has.
 *
 * A search ends at the first message of a new publisher. If it reaches the end of the queue instead, it
 * takes the last message with a new topic, or else the last one: the device may have been repaired.
 * The searches of one examination read each message once.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "connect/scout.h"

#include "base/escape.h"
#include "base/hash.h"
#include "base/mem.h"
#include "codec/props_json.h"
#include "connect/call.h"
#include "net/clock.h"

#define GET(j, key) codec_json_get(j, key)
#define SEEN_BITS 65536u /* a collision only makes a message look less promising */

enum novelty { NOT_FOUND, NOTHING_NEW, NEW_TOPIC, NEW_PUBLISHER };

struct connect_scout {
    const struct connect_setup *setup;
    const struct connect_receiver *window;
    connect_scout_found *found;
    void *arg;

    struct connect_call *call;
    struct connect_receiver own; /* has the item that was found */
    uint64_t queue_id, read_seq;
    uint8_t publishers[SEEN_BITS / 8], topics[SEEN_BITS / 8];
    bool may_overtake;

    /* the best message of this search */
    enum novelty novelty;
    uint64_t best_seq;
    bool overtakes;
};

/* Tells whether the name is new. */
static bool see(uint8_t *seen, struct str name)
{
    uint64_t bit = hash_str(name, 0) % SEEN_BITS;
    bool is_new = !(seen[bit / 8] >> bit % 8 & 1);
    seen[bit / 8] |= (uint8_t)(1u << bit % 8);
    return is_new;
}

static void queue_read(struct connect_scout *s, uint64_t after_seq, const char *options,
                       connect_call_done *done)
{
    struct buf path = {0};
    buf_printf(&path,
               "/queue?client_id=%%24queue%%2F%s&after=%llu&%s&tenant_id=", s->setup->queue.p,
               (unsigned long long)after_seq, options);
    escape_put_percent(&path, s->setup->def.tenant);
    connect_call_begin(s->call, "GET", buf_str(&path), STR(""), done);
    buf_deinit(&path);
}

static bool position_of(const struct codec_json *message, uint64_t *out)
{
    return str_to_u64(codec_json_text(GET(message, "position")), out);
}

static void page_read(struct connect_scout *s);

/* ---- the message that was chosen ---- */

static struct connect_item *item_new(struct connect_scout *s, const struct codec_json *j)
{
    char ignored[CODEC_JSON_ERROR_MAX];
    struct buf payload = {0}, props = {0};
    struct connect_item *item = NULL;
    buf_put_str(&payload, codec_json_text(GET(j, "payload")));

    if (codec_json_base64_decode(codec_json_text(GET(j, "payloadBase64")), &payload) &&
        (!GET(j, "properties") || codec_props_from_json(GET(j, "properties"), &props, ignored))) {
        struct codec_msg m = {.topic = codec_json_text(GET(j, "topic")),
                              .payload = buf_str(&payload),
                              .props = buf_str(&props),
                              .publisher = codec_json_text(GET(j, "publisher")),
                              .expiry_sec = (uint32_t)codec_json_u64(GET(j, "expirySeconds")),
                              .has_expiry = GET(j, "expirySeconds") != NULL,
                              .qos = (uint8_t)codec_json_u64(GET(j, "qos")),
                              .is_retain = codec_json_bool(GET(j, "retain"))};
        item = connect_receiver_add_queued(&s->own, &m);
    }

    buf_deinit(&payload);
    buf_deinit(&props);
    return item;
}

static void on_message(void *arg, const struct connect_answer *answer)
{
    struct connect_scout *s = arg;
    const struct codec_json *j = codec_json_at(GET(answer->json, "messages"), 0);
    uint64_t seq;
    bool is_there = position_of(j, &seq) && seq == s->best_seq;
    struct connect_item *item = is_there ? item_new(s, j) : NULL;
    s->novelty = NOT_FOUND;
    if (!item)
        return;

    item->queue_id = s->queue_id;
    item->seq = seq;
    item->time_ms = codec_json_u64(GET(j, "publishedAt"));
    usec_t expiry = item->time_ms * USEC_MSEC + item->msg->expiry_sec * USEC_SEC;
    item->expires_at = net_loop_now(s->setup->env->loop) + usec_until(net_clock_wall(), expiry);
    item->is_scouted = true;
    item->overtakes = s->overtakes;
    if (s->found(s->arg, item))
        return;

    connect_item_finish(item);
    page_read(s);
}

/* ---- the search ---- */

static void consider(struct connect_scout *s, const struct codec_json *message, uint64_t seq)
{
    bool is_new_publisher = see(s->publishers, codec_json_text(GET(message, "publisher")));
    bool is_new_topic = see(s->topics, codec_json_text(GET(message, "topic")));
    enum novelty novelty = is_new_topic ? NEW_TOPIC : NOTHING_NEW;
    if (is_new_publisher)
        novelty = NEW_PUBLISHER;

    s->read_seq = seq;
    if (novelty < s->novelty || (!is_new_topic && !s->may_overtake))
        return;
    s->novelty = novelty;
    s->best_seq = seq;
    s->overtakes = !is_new_topic;
}

/* After a failed request, the next search repeats it. */
static void on_page(void *arg, const struct connect_answer *answer)
{
    struct connect_scout *s = arg;
    const struct codec_json *messages = GET(answer->json, "messages");
    size_t count = 0;
    uint64_t seq;
    while (s->novelty != NEW_PUBLISHER && position_of(codec_json_at(messages, count), &seq))
        consider(s, codec_json_at(messages, count++), seq);

    if (s->novelty != NEW_PUBLISHER && count > 0 && GET(answer->json, "after"))
        page_read(s);
    else if (s->novelty != NOT_FOUND)
        queue_read(s, s->best_seq - 1, "limit=1&payload=true", on_message);
}

static void page_read(struct connect_scout *s)
{
    queue_read(s, s->read_seq, "limit=1000", on_page);
}

void connect_scout_search(struct connect_scout *s, bool may_overtake)
{
    if (connect_call_is_running(s->call))
        return;
    connect_receiver_deinit(&s->own);
    connect_receiver_init(&s->own, NULL);

    list_each_item (item, &s->window->items, const struct connect_item, link) {
        (void)see(s->publishers, item->msg->publisher);
        (void)see(s->topics, item->msg->topic);
        s->queue_id = item->queue_id;
        s->read_seq = usec_max(s->read_seq, item->seq);
    }
    s->may_overtake = may_overtake;
    if (s->read_seq != 0)
        page_read(s);
}

struct connect_scout *connect_scout_new(const struct connect_setup *setup,
                                        const struct connect_receiver *window,
                                        connect_scout_found *found, void *arg)
{
    struct connect_scout *s = mem_new(sizeof *s);
    s->setup = setup;
    s->window = window;
    s->found = found;
    s->arg = arg;
    s->call = connect_call_new(setup->env, s);
    connect_receiver_init(&s->own, NULL);
    return s;
}

struct connect_scout *connect_scout_free(struct connect_scout *s)
{
    if (!s)
        return NULL;
    connect_call_close(s->call);
    connect_receiver_deinit(&s->own);
    return mem_free(s);
}
