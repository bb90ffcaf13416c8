/* Finds the retained messages that match a filter, page by page.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Topics are in bytewise order, so all topics that begin with "a/b/" are neighbours. The search can
 * skip a whole branch with one seek. For each visited topic there are four results: it matches;
 * continue with the next topic; no topic before a certain key can match; no later topic can match.
 *
 * Invariant: the target of a seek is greater than the current topic, so the search ends. */
#include "retain/rows/retain_priv.h"

#include "base/usec.h"
#include "codec/topic.h"

enum verdict { VERDICT_MATCH, VERDICT_NEXT, VERDICT_SEEK, VERDICT_END };

/* Seeks to the first key after all topics that begin with prefix, which ends with '/'. The next
 * character after '/' is '0'. */
static enum verdict seek_past_prefix(struct buf *seek_key, struct str prefix)
{
    must(prefix.n > 0);
    buf_put(seek_key, prefix.p, prefix.n - 1);
    buf_put_u8(seek_key, '/' + 1);
    return VERDICT_SEEK;
}

/* The level `literal` of the filter differs from the topic, whose earlier levels are `prefix`.
 * Writes the next key that could match to seek_key: prefix + literal, its subtopics, or the key
 * after the whole prefix. */
static enum verdict seek_after_mismatch(struct buf *seek_key, struct str topic, struct str prefix,
                                        struct str literal)
{
    buf_put_str(seek_key, prefix);
    buf_put_str(seek_key, literal);
    if (str_cmp(topic, buf_str(seek_key)) < 0)
        return VERDICT_SEEK;
    buf_put_u8(seek_key, '/');
    if (str_cmp(topic, buf_str(seek_key)) < 0)
        return VERDICT_SEEK;
    seek_key->n = 0;
    return prefix.n == 0 ? VERDICT_END : seek_past_prefix(seek_key, prefix);
}

/* Compares a topic with the filter. With VERDICT_SEEK, no topic before seek_key can match. */
static enum verdict match_or_seek(struct str filter, struct str topic, struct buf *seek_key)
{
    struct str rest = filter, level;
    size_t pos = 0;
    bool is_topic_end = false; /* all levels of the topic are consumed */
    seek_key->n = 0;
    if (str_eq(filter, STR(CODEC_TOPIC_ALL_DOLLAR))) {
        if (str_has_prefix(topic, STR("$")))
            return VERDICT_MATCH;
        buf_put_u8(seek_key, '$');
        return str_cmp(topic, STR("$")) < 0 ? VERDICT_SEEK : VERDICT_END;
    }
    while (str_next(&rest, '/', &level)) {
        bool is_multi_level = level.n == 1 && level.p[0] == '#',
             is_single_level = level.n == 1 && level.p[0] == '+';
        if (pos == 0 && !is_topic_end && (is_multi_level || is_single_level) && topic.n > 0 &&
            topic.p[0] == '$') {
            /* a leading wildcard does not match topics that begin with '$' [MQTT-4.7.2-1] */
            buf_put_u8(seek_key, '$' + 1);
            return VERDICT_SEEK;
        }
        if (is_multi_level)
            return VERDICT_MATCH; /* '#' also matches the parent level [MQTT5 4.7.1.2] */
        if (is_topic_end)
            return VERDICT_NEXT;
        const char *slash = topic.n > pos ? memchr(topic.p + pos, '/', topic.n - pos) : NULL;
        size_t end = slash != NULL ? (size_t)(slash - topic.p) : topic.n;
        if (!is_single_level && !str_eq(level, str_view(topic.p + pos, end - pos)))
            return seek_after_mismatch(seek_key, topic, str_view(topic.p, pos), level);
        is_topic_end = slash == NULL;
        pos = is_topic_end ? topic.n : end + 1;
    }
    return is_topic_end ? VERDICT_MATCH : seek_past_prefix(seek_key, str_view(topic.p, pos));
}

/* Appends topic and value to a page. The value of a large message is empty. */
static void put_match(const struct retain_item *item, struct buf *out)
{
    struct str topic = retain_item_topic(item);
    buf_put_sized(out, topic);
    buf_put_sized(out, retain_item_value(item));
}

/* Scans the tenant's topics in order, and skips branches that cannot match, until a limit of the
 * page is reached. */
void retain_match(const struct retain_machine *m, const struct retain_page *p,
                  struct buf *out_messages, struct buf *out_after)
{
    struct buf key = {0}, seek_key = {0};
    uint32_t messages = 0;
    uint64_t cleared_version = 0;
    retain_key(&key, p->tenant, p->after.n > 0 ? p->after : p->from);
    if (p->after.n > 0)
        buf_put_u8(&key, 0); /* the first key after it */
    size_t prefix_n = p->tenant.n + 1;
    struct skip_node *n = skip_seek(&m->items, buf_str(&key));
    for (uint32_t steps = 1; n != NULL; steps++) {
        const struct retain_item *item = container_of(n, struct retain_item, node);
        if (!str_has_prefix(n->key, str_view(key.p, prefix_n)))
            break;
        struct str topic = str_view(n->key.p + prefix_n, n->key.n - prefix_n);
        enum verdict v = match_or_seek(p->filter, topic, &seek_key);
        if (v == VERDICT_END)
            break;
        if (v == VERDICT_MATCH && item->tenant == NULL)
            cleared_version = usec_max(cleared_version, retain_item_version(item));
        if (v == VERDICT_MATCH && item->tenant != NULL &&
            (item->due.position == 0 || item->due.at > p->now_ms)) {
            put_match(item, out_messages);
            messages++;
        }
        if (steps == RETAIN_PAGE_STEPS || messages == p->message_max ||
            out_messages->n >= p->byte_max) {
            buf_put_str(out_after, topic);
            break;
        }
        if (v == VERDICT_SEEK) {
            key.n = prefix_n;
            buf_put_str(&key, buf_str(&seek_key));
            n = skip_seek(&m->items, buf_str(&key));
        } else {
            n = n->next[0];
        }
    }

    if (p->wants_cleared && cleared_version != 0) {
        buf_put_sized(out_messages, STR(""));
        buf_put_varint(out_messages, sizeof cleared_version);
        buf_put_u64(out_messages, cleared_version);
    }
    buf_deinit(&key);
    buf_deinit(&seek_key);
}
