/* /retain/level: one level of the tree of retained topics, in pages.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Topics are in bytewise order, so the topics of a branch are neighbours. After the first topic of a
 * branch, the search skips the rest of the branch. A level therefore costs one search for each
 * branch on it, however many topics are below.
 *
 * The topic "a/b" and the branch "a/b/" are two entries, as other topics such as "a/b-2" may be
 * between them. */
#include "api/messages/messages_priv.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "codec/topic.h"
#include "stores/stores.h"

#define LIMIT_MAX 1000u
#define ANSWER_BYTES_MAX ((size_t)4 << 20)
#define BYTE_AFTER_ALL 0xFF /* no topic has this byte, and it comes after all others */

struct level_listing {
    struct api_request *request;
    struct stores_client *stores;
    struct str tenant, prefix; /* the prefix is empty or ends with '/' */
    uint64_t limit, count;
    uint32_t batch_size; /* number of messages that the current search asks for */
    size_t payload_max;
    bool is_sys; /* the search is for $SYS, which # does not match */
    struct buf filter, json;
    struct buf seek;  /* the search continues after this topic */
    struct buf after; /* the last entry */
};

/* Sends the response and frees the listing. */
static void level_end(struct level_listing *level, enum outcome o, bool is_more)
{
    if (o == OUTCOME_OK)
        api_reply_page(level->request, &level->json, is_more ? buf_str(&level->after) : STR(""));
    else
        api_reply_outcome(level->request, o);
    buf_deinit(&level->filter);
    buf_deinit(&level->json);
    buf_deinit(&level->seek);
    buf_deinit(&level->after);
    mem_free(level);
}

/* Lets the next search begin after a topic, or after all topics of a branch (ending with '/'). */
static void seek_past(struct level_listing *level, struct str entry)
{
    level->seek.n = 0;
    buf_put_str(&level->seek, entry);
    if (entry.n > level->prefix.n && entry.p[entry.n - 1] == '/')
        buf_put_u8(&level->seek, BYTE_AFTER_ALL);
}

/* Adds the topic, or the branch that it is in. Returns false when the page is full. */
static bool add_entry(struct level_listing *level, const struct codec_msg *m, bool *out_is_branch)
{
    struct str rest = str_view(m->topic.p + level->prefix.n, m->topic.n - level->prefix.n);
    const char *slash = rest.n ? memchr(rest.p, '/', rest.n) : NULL;
    struct str entry = slash ? str_view(m->topic.p, (size_t)(slash + 1 - m->topic.p)) : m->topic;
    if (level->count == level->limit || level->json.n >= ANSWER_BYTES_MAX)
        return false;
    level->count++;
    *out_is_branch = slash != NULL;
    if (slash) {
        api_put_object(&level->json, NULL);
        api_put_text(&level->json, "branch", entry);
        buf_put_u8(&level->json, '}');
    } else {
        api_put_retained(level->request, m, level->payload_max, &level->json);
    }
    level->after.n = 0;
    buf_put_str(&level->after, entry);
    seek_past(level, entry);
    return true;
}

static void search_next(struct level_listing *level);

/* Adds the retained messages up to the first branch, then searches again or ends the page. */
static void search_done(void *arg, const struct stores_retained *r)
{
    struct level_listing *level = arg;
    bool is_branch = false;
    if (r->outcome != OUTCOME_OK || !level->request->api) {
        level_end(level, r->outcome, false);
        return;
    }
    for (size_t i = 0; i < r->msg_count && !is_branch; i++)
        if (!add_entry(level, &r->msg[i], &is_branch)) {
            level_end(level, OUTCOME_OK, true);
            return;
        }
    if (level->is_sys) {
        level->is_sys = false;
        level->seek.n = 0;
    } else if (!is_branch && r->after.n == 0) {
        level_end(level, OUTCOME_OK, false);
        return;
    } else if (!is_branch) {
        level->seek.n = 0;
        buf_put_str(&level->seek, r->after);
    }
    /* ask for more after a topic: most levels have only branches or only topics */
    uint64_t left = level->limit - level->count + 1, more = (uint64_t)level->batch_size * 2;
    level->batch_size = is_branch ? 1 : (uint32_t)(more < left ? more : left);
    search_next(level);
}

static void search_next(struct level_listing *level)
{
    level->filter.n = 0;
    buf_put_str(&level->filter, level->is_sys ? STR("$SYS/") : level->prefix);
    buf_put_u8(&level->filter, '#');
    stores_retain_match(level->stores, level->tenant, buf_str(&level->filter),
                        buf_str(&level->seek), level->batch_size, search_done, level);
}

void api_retain_level(struct api_request *req)
{
    struct str prefix = api_param(req, "prefix"), after = api_param(req, "after");
    uint64_t max;
    size_t payload_max;
    if (!api_param_number(req, "limit", 1, LIMIT_MAX, 100, &max) ||
        !api_param_payload_max(req, &payload_max))
        return;
    if (prefix.n && (prefix.p[prefix.n - 1] != '/' || codec_topic_name_check(prefix, NULL))) {
        api_reply_text(req, 400, "prefix must be the beginning of a topic and end with /");
        return;
    }
    struct level_listing init = {.tenant = api_param(req, "tenant_id"), .prefix = prefix};
    struct level_listing *level = STR_PACK(&init, &init.tenant, &init.prefix);
    level->request = req;
    level->stores = api_stores_client(req->api);
    level->limit = max;
    level->batch_size = 1;
    level->payload_max = payload_max;
    level->is_sys = prefix.n == 0 && after.n == 0;
    if (after.n)
        seek_past(level, after);
    else if (prefix.n) /* the filter also matches the topic of the prefix without its '/' */
        buf_put(&level->seek, prefix.p, prefix.n - 1);
    buf_put_str(&level->json, STR("{\"entries\":["));
    search_next(level);
}
