/* /alarms: the alarms that this node has seen since its start.  SPDX-License-Identifier: Apache-2.0
 *
 * The node computes the status regularly, so that it also records alarms that nobody looks at. */
#include <ctype.h>

#include "api/health/health_priv.h"
#include "base/hash.h"
#include "base/mem.h"
#include "net/clock.h"
#include "net/loop.h"

#define PERIOD_USEC (5 * USEC_SEC)
#define ENTRIES_MAX 200u
#define SUBJECT_WORDS_MIN 4u /* "node X:" and "range STORE ID:" do not name a problem yet */

struct entry {
    uint64_t key;
    uint64_t raised_ms, ended_ms; /* since 1970; ended_ms 0: the alarm lasts */
    bool is_critical;             /* at any time */
    bool is_present;              /* in the status that is being recorded */
    struct buf what, remedy;      /* the latest texts */
};

struct api_alarm_history {
    struct net_timer timer;
    uint64_t since_ms;
    bool is_sampling;
    size_t count;
    struct entry entry[ENTRIES_MAX]; /* oldest first */
};

/* True for "12" and "(3.5", but not for an IP address. */
static bool is_quantity(struct str word)
{
    unsigned dots = 0;
    for (size_t i = 0; i < word.n; i++) {
        if (isalpha((unsigned char)word.p[i]))
            return false;
        dots += word.p[i] == '.';
    }
    return dots <= 1;
}

/* Hashes a text without the parts that change while an alarm lasts: quantities, and the details
 * after a colon. */
static uint64_t hash_subject(struct str text, uint64_t hash)
{
    struct str word;
    for (unsigned count = 1; text.n && str_next(&text, ' ', &word); count++) {
        if (!is_quantity(word))
            hash = hash_bytes(word.p, word.n, hash);
        if (count >= SUBJECT_WORDS_MIN && word.n && word.p[word.n - 1] == ':')
            break;
    }
    return hash;
}

static uint64_t key_of(const struct codec_json *alarm)
{
    const struct codec_json *cause = codec_json_get(alarm, "cause");
    uint64_t hash = hash_subject(codec_json_text(cause ? cause : codec_json_get(alarm, "what")), 0);
    return hash_subject(codec_json_text(codec_json_get(alarm, "do")), hash);
}

static void entry_remove(struct api_alarm_history *h, size_t i)
{
    buf_deinit(&h->entry[i].what);
    buf_deinit(&h->entry[i].remedy);
    memmove(&h->entry[i], &h->entry[i + 1], (--h->count - i) * sizeof *h->entry);
}

/* Returns the lasting alarm with this key, or a new entry, which may replace the oldest alarm that
 * has ended.  NULL if all entries are lasting alarms. */
static struct entry *entry_get(struct api_alarm_history *h, uint64_t key)
{
    for (size_t i = 0; i < h->count; i++)
        if (h->entry[i].key == key && !h->entry[i].ended_ms)
            return &h->entry[i];
    for (size_t i = 0; i < h->count && h->count == ENTRIES_MAX; i++)
        if (h->entry[i].ended_ms)
            entry_remove(h, i);
    if (h->count == ENTRIES_MAX)
        return NULL;
    h->entry[h->count] = (struct entry){.key = key, .raised_ms = net_clock_wall() / USEC_MSEC};
    return &h->entry[h->count++];
}

void api_alarm_history_record(struct api *api, struct str alarms, bool is_sample)
{
    struct api_alarm_history *h = api->alarm_history;
    struct codec_json *all = api_json_parse(alarms);
    for (size_t i = 0; i < codec_json_count(all); i++) {
        const struct codec_json *a = codec_json_at(all, i);
        struct entry *e = entry_get(h, key_of(a));
        if (!e)
            continue;
        e->is_present = true;
        e->is_critical |= str_eq(codec_json_text(codec_json_get(a, "level")), STR("critical"));
        e->what.n = e->remedy.n = 0;
        buf_put_str(&e->what, codec_json_text(codec_json_get(a, "what")));
        buf_put_str(&e->remedy, codec_json_text(codec_json_get(a, "do")));
    }
    for (struct entry *e = h->entry; e < h->entry + h->count; e++) {
        if (!e->is_present && !e->ended_ms)
            e->ended_ms = net_clock_wall() / USEC_MSEC;
        e->is_present = false;
    }
    h->is_sampling &= !is_sample;
    codec_json_free(all);
}

static void on_sample(void *arg, usec_t now)
{
    struct api *api = arg;
    struct api_alarm_history *h = api->alarm_history;
    net_timer_set(api->conf.loop, &h->timer, now + PERIOD_USEC);
    if (h->is_sampling)
        return;
    h->is_sampling = true;
    api_status(api_request_new(api, NULL));
}

void api_alarm_history_open(struct api *api)
{
    struct api_alarm_history *h = api->alarm_history = mem_new(sizeof *h);
    h->since_ms = net_clock_wall() / USEC_MSEC;
    net_timer_init(&h->timer, on_sample, api);
    net_timer_set(api->conf.loop, &h->timer, net_loop_now(api->conf.loop) + PERIOD_USEC);
}

void api_alarm_history_close(struct api *api)
{
    struct api_alarm_history *h = api->alarm_history;
    if (!h)
        return;
    net_timer_del(api->conf.loop, &h->timer);
    while (h->count)
        entry_remove(h, h->count - 1);
    api->alarm_history = mem_free(h);
}

void api_alarms(struct api_request *req)
{
    const struct api_alarm_history *h = req->api->alarm_history;
    struct buf b = {0};
    buf_put_u8(&b, '{');
    api_put_uuid(&b, "node", &req->api->conf.node);
    api_put_number(&b, "startedAt", h->since_ms);
    api_put_array(&b, "alarms");
    for (size_t i = h->count; i-- > 0;) {
        const struct entry *e = &h->entry[i];
        api_put_object(&b, NULL);
        api_put_text(&b, "level", e->is_critical ? STR("critical") : STR("warning"));
        api_put_text(&b, "what", buf_str(&e->what));
        api_put_text(&b, "do", buf_str(&e->remedy));
        api_put_number(&b, "raisedAt", e->raised_ms);
        if (e->ended_ms)
            api_put_number(&b, "endedAt", e->ended_ms);
        buf_put_u8(&b, '}');
    }
    buf_put_str(&b, STR("]}"));
    api_reply_json(req, &b);
}
