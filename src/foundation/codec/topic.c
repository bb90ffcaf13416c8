/* Topic names and topic filters.  SPDX-License-Identifier: Apache-2.0
 *
 * A valid name or filter is non-empty UTF-8 without U+0000, within the limits, with wildcards only
 * where MQTT allows them [MQTT-4.7.1-2] [MQTT-4.7.1-3].  The checks read each byte once and
 * allocate no memory. */
#include "codec/topic.h"

#define SHARE STR("$share/")
#define OSHARE STR("$oshare/")
#define QUEUE STR(CODEC_TOPIC_QUEUE)
#define GROUP_OF_QUEUE STR("$queue:")
#define GROUP_OF_ORDERED STR("$ordered:")
#define QUEUE_NAME_MAX 128

enum byte_class {
    PLAIN,
    SLASH,
    WILDCARD,
    MULTIBYTE, /* first byte of a longer character, or invalid */
    NUL,
};

static enum byte_class classify(unsigned char c)
{
    static const uint8_t table[256] = {
        [0] = NUL, ['/'] = SLASH, ['+'] = WILDCARD, ['#'] = WILDCARD, [0x80 ... 0xFF] = MULTIBYTE};
    return (enum byte_class)table[c];
}

/* Returns the length of the character at p in bytes, or 0 when it is invalid. */
static size_t character_len(const char *p, size_t left)
{
    unsigned char c = (unsigned char)p[0];
    size_t n = c >= 0xF0 ? 4 : c >= 0xE0 ? 3 : 2;
    return n <= left && str_is_utf8(str_view(p, n)) ? n : 0;
}

/* Counts levels and characters. */
struct topic_counts {
    uint32_t levels;
    size_t level_at;          /* first byte of the level */
    size_t level_extra_bytes; /* UTF-8 continuation bytes in the level */
    size_t extra_bytes;       /* the same in the whole topic */
    bool exceeds_limit;
};

/* Counts the level that ends at byte `at`, and checks it against the limits. */
static void end_level(struct topic_counts *counts, const struct codec_topic_limits *limits,
                      size_t at)
{
    counts->levels++;
    if (limits->level_len_max != 0 &&
        at - counts->level_at - counts->level_extra_bytes > limits->level_len_max)
        counts->exceeds_limit = true;
    if (limits->level_max != 0 && counts->levels > limits->level_max)
        counts->exceeds_limit = true;
    counts->level_at = at + 1;
    counts->level_extra_bytes = 0;
}

/* "+" must be alone in its level, "#" alone in the last one. */
static bool is_wildcard_valid(struct str s, size_t i)
{
    bool begins = i == 0 || s.p[i - 1] == '/';
    bool ends = i + 1 == s.n || (s.p[i] == '+' && s.p[i + 1] == '/');
    return begins && ends;
}

/* Checks a topic or filter in one pass over its bytes. */
static int topic_check(struct str s, const struct codec_topic_limits *limits, bool is_filter,
                       bool *out_wildcard)
{
    static const struct codec_topic_limits none;
    const struct codec_topic_limits *l = limits != NULL ? limits : &none;
    struct topic_counts counts = {0};
    bool is_invalid = s.n == 0; /* [MQTT-4.7.3-1] */
    *out_wildcard = false;
    if (s.n > UINT16_MAX)
        return CODEC_TOPIC_E_LIMIT;
    for (size_t i = 0, n; i < s.n; i++) {
        enum byte_class kind = classify((unsigned char)s.p[i]);
        if (likely(kind == PLAIN)) /* before the comparisons of the switch, as most bytes are */
            continue;

        switch (kind) {
        case PLAIN:
            break;
        case SLASH:
            end_level(&counts, l, i);
            break;
        case WILDCARD:
            *out_wildcard = true;
            is_invalid = is_invalid || !is_filter || !is_wildcard_valid(s, i);
            break;
        case MULTIBYTE:
            n = character_len(s.p + i, s.n - i);
            if (n == 0)
                return CODEC_TOPIC_E_MALFORMED;
            counts.level_extra_bytes += n - 1;
            counts.extra_bytes += n - 1;
            i += n - 1;
            break;
        case NUL:
            return CODEC_TOPIC_E_MALFORMED; /* [MQTT-4.7.3-2] */
        }
    }
    end_level(&counts, l, s.n);
    if (is_invalid)
        return CODEC_TOPIC_E_INVALID;
    if (counts.exceeds_limit || (l->len_max != 0 && s.n - counts.extra_bytes > l->len_max))
        return CODEC_TOPIC_E_LIMIT;
    return 0;
}

int codec_topic_name_check(struct str name, const struct codec_topic_limits *limits)
{
    bool has_wildcard;
    int r = topic_check(name, limits, false, &has_wildcard);
    if (r == 0 && name.p[0] == '$' && (str_has_prefix(name, SHARE) || str_has_prefix(name, OSHARE)))
        return CODEC_TOPIC_E_INVALID;
    return r;
}

const char *codec_topic_unsupported(struct str text)
{
    static const struct {
        const char *prefix, *why;
    } reserved[] = {
        {CODEC_TOPIC_QUEUE, "$queue/ is only for subscriptions to $queue/NAME, a named queue"},
        {"$stream/", "$stream/ is not supported: use a named queue with keep"},
        {"$exclusive/", "$exclusive/ is not supported"},
        {"$delayed/", "$delayed/ is not supported"},
    };
    if (likely(text.n == 0 || text.p[0] != '$'))
        return NULL;
    for (size_t i = 0; i < countof(reserved); i++)
        if (str_has_prefix(text, str_of(reserved[i].prefix)))
            return reserved[i].why;
    return NULL;
}

bool codec_topic_is_queue_name(struct str name)
{
    for (size_t i = 0; i < name.n; i++) {
        char c = name.p[i];
        if (!(c >= 'a' && c <= 'z') && !(c >= 'A' && c <= 'Z') && !(c >= '0' && c <= '9') &&
            c != '_' && c != '-' && c != '.')
            return false;
    }
    return name.n > 0 && name.n <= QUEUE_NAME_MAX;
}

int codec_topic_filter_parse(struct str text, const struct codec_topic_limits *limits,
                             struct codec_topic_filter *out)
{
    *out = (struct codec_topic_filter){
        .kind = CODEC_TOPIC_NORMAL, .group = str_view("", 0), .filter = text, .text = text};
    size_t prefix = 0;
    if (str_has_prefix(text, SHARE)) {
        out->kind = CODEC_TOPIC_SHARE;
        prefix = SHARE.n;
    } else if (str_has_prefix(text, OSHARE)) {
        out->kind = CODEC_TOPIC_OSHARE;
        prefix = OSHARE.n;
    } else if (str_has_prefix(text, QUEUE)) {
        out->is_queue = codec_topic_is_queue_name(str_view(text.p + QUEUE.n, text.n - QUEUE.n));
    }
    if (prefix > 0) {
        struct str rest = str_view(text.p + prefix, text.n - prefix);
        if (!str_is_utf8(text))
            return CODEC_TOPIC_E_MALFORMED;
        if (!codec_topic_next(&rest, &out->group) || out->group.n == 0 || rest.p == NULL)
            return CODEC_TOPIC_E_INVALID; /* [MQTT-4.8.2-1] [MQTT-4.8.2-2] */
        if (memchr(out->group.p, '+', out->group.n) != NULL ||
            memchr(out->group.p, '#', out->group.n) != NULL)
            return CODEC_TOPIC_E_INVALID;
        out->filter = rest;
    }
    return topic_check(out->filter, limits, true, &out->has_wildcard);
}

/* Writes the prefix and the text without its first `skip` bytes. */
static struct str replace_prefix(char *room, struct str prefix, struct str text, size_t skip)
{
    memcpy(room, prefix.p, prefix.n);
    memcpy(room + prefix.n, text.p + skip, text.n - skip);
    return str_view(room, prefix.n + text.n - skip);
}

int codec_topic_subscription_parse(struct str text, const struct codec_topic_limits *limits,
                                   char *room, struct codec_topic_filter *out)
{
    int r = codec_topic_filter_parse(text, limits, out);
    if (r != 0 || out->kind != CODEC_TOPIC_SHARE)
        return r;

    if (str_has_prefix(out->group, GROUP_OF_ORDERED)) {
        struct str plain = replace_prefix(room, OSHARE, text, SHARE.n + GROUP_OF_ORDERED.n);
        return codec_topic_filter_parse(plain, limits, out);
    }
    if (!str_has_prefix(out->group, GROUP_OF_QUEUE))
        return 0;

    struct str plain = replace_prefix(room, QUEUE, out->group, GROUP_OF_QUEUE.n);
    if (codec_topic_filter_parse(plain, NULL, out) != 0 || !out->is_queue)
        return CODEC_TOPIC_E_INVALID;
    out->spelling = text;
    return 0;
}

struct str codec_topic_spelled_filter(struct str spelling)
{
    struct codec_topic_filter f;
    if (spelling.n == 0 || codec_topic_filter_parse(spelling, NULL, &f) != 0)
        return STR("");
    return f.filter;
}

bool codec_topic_match(struct str filter, struct str name)
{
    struct str filter_level, name_level, filter_rest = filter, name_rest = name;
    if (name.n > 0 && name.p[0] == '$' && filter.n > 0 &&
        (filter.p[0] == '+' || filter.p[0] == '#'))
        return false;
    while (codec_topic_next(&filter_rest, &filter_level)) {
        if (filter_level.n == 1 && filter_level.p[0] == '#')
            return true; /* also matches the parent level (MQTT5 4.7.1.2) */
        if (!codec_topic_next(&name_rest, &name_level) ||
            !((filter_level.n == 1 && filter_level.p[0] == '+') ||
              str_eq(filter_level, name_level)))
            return false;
    }
    return name_rest.p == NULL;
}

enum codec_topic_relation codec_topic_compare(struct str a, struct str b)
{
    struct str la, lb;
    enum codec_topic_relation r = CODEC_TOPIC_COVERS;
    if (a.n && b.n && (a.p[0] == '+' || a.p[0] == '#') && b.p[0] == '$')
        return CODEC_TOPIC_DISJOINT;
    if (a.n && b.n && a.p[0] == '$' && (b.p[0] == '+' || b.p[0] == '#'))
        return CODEC_TOPIC_DISJOINT;
    for (;;) {
        bool has_a = str_next(&a, '/', &la), has_b = str_next(&b, '/', &lb);
        if (has_a && str_eq(la, STR("#")))
            return r;
        if (has_b && str_eq(lb, STR("#")))
            return CODEC_TOPIC_OVERLAPS;
        if (has_a != has_b) {
            /* "x/#" also matches "x", so the rest of the longer filter may be a single #. */
            return CODEC_TOPIC_DISJOINT;
        }
        if (!has_a)
            return r;
        if (str_eq(la, STR("+")))
            continue;
        if (str_eq(lb, STR("+")))
            r = CODEC_TOPIC_OVERLAPS;
        else if (!str_eq(la, lb))
            return CODEC_TOPIC_DISJOINT;
    }
}

bool codec_topic_subscription_match(struct str text, struct str name)
{
    /* A search calls this for each subscription of a tenant, and most of them need no parsing. */
    if (!str_has_prefix(text, STR("$")))
        return codec_topic_match(text, name);

    struct codec_topic_filter f;
    return codec_topic_filter_parse(text, NULL, &f) == 0 && !f.is_queue &&
           codec_topic_match(f.filter, name);
}
