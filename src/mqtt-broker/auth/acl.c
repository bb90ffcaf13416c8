/* Access rules in the syntax and order of the acl_file of mosquitto.
 *
 * 1. The filter of a rule is a valid topic filter, or empty for all topics.
 * 2. The rules of one user are adjacent, deny rules first. The patterns come last in the same
 *    order. The first rule that matches decides.
 * 3. A user name or client identifier with + or # never replaces %u or %c, as the pattern would
 *    then match topics of other clients. Nor does an identifier with /, unless the query permits it.
 * 4. A rule whose variable has no such value never allows. If it denies, it applies to all topics
 *    below the levels before that variable. */
#include "auth/acl.h"

#include <stdio.h>
#include <stdlib.h>

#include "auth/acl_index_priv.h"
#include "base/mem.h"
#include "base/text.h"
#include "codec/topic.h"
#include "definition/slip.h"

enum {
    ACCESS_DENY = 4, /* with the actions that it denies */
    ACCESS_ALL = AUTH_ACL_READ | AUTH_ACL_WRITE,
};
#define INDEXED_RULES_MIN 16 /* of one user, or patterns */
static_assert(AUTH_ACL_ERROR_MAX >= TEXT_ERROR_MAX, "an error of base/text fits");

struct rule {
    struct str user;   /* empty: clients without a user name; always empty in patterns */
    struct str filter; /* view into text */
    size_t prefix_len; /* the length of its first levels that have no wildcard and no variable */
    /* the last 8 bytes of these levels, or all of them if there are fewer */
    uint64_t prefix_tail, prefix_tail_mask;
    size_t number;  /* position in the file */
    uint8_t access; /* set of enum auth_acl_action, and ACCESS_DENY */
    bool is_pattern, has_variable, needs_user, needs_client_id;
    bool is_exact; /* these three as in auth_acl_rule; is_exact only with wildcards */
    uint8_t excluded_qos, excluded_retain;
    uint32_t indexed_end; /* not 0: the index has a list from this rule up to that one */
};

struct auth_acl {
    struct str_owned text;
    struct rule *rule;
    size_t count, cap;
    size_t first_pattern;   /* index of the first pattern */
    bool is_for_one_client; /* the rules of one client */
    bool has_qos_condition;
    struct auth_acl_index *index; /* NULL: there is no long list */
    bool index_needs_user, index_needs_client_id;
};

/* ---- parsing ---- */

/* The state of parsing one line. */
struct parser {
    struct auth_acl *acl;
    struct str line, user;
    char *error;
};

#define FAIL(r, ...) (snprintf((r)->error, AUTH_ACL_ERROR_MAX, __VA_ARGS__), false)

static bool fail_character(struct parser *r, const char *at)
{
    text_character_describe(r->line, (size_t)(at - r->line.p), r->error);
    return false;
}

/* Reports a word that is not allowed at its place. */
static bool fail_word(struct parser *r, struct str word, const char *expected)
{
    struct text_lookalike lookalike;
    if (text_lookalike_find(word, &lookalike))
        return fail_character(r, word.p + lookalike.at);
    return FAIL(r, "\"%.*s\" is not %s", (int)(word.n < 40 ? word.n : 40), word.p, expected);
}

static const struct {
    const char *name;
    uint8_t access;
} accesses[] = {{"read", AUTH_ACL_READ},
                {"write", AUTH_ACL_WRITE},
                {"readwrite", ACCESS_ALL},
                {"deny", ACCESS_DENY | ACCESS_ALL}};

/* Parses "[ACCESS] FILTER" and leaves the filter in *rest. A single word is the filter, even if it
 * is "read" or another access word. */
static bool read_access(struct parser *r, struct str *rest, uint8_t *out)
{
    struct str after = *rest, first = text_take_word(&after);
    struct text_lookalike lookalike;
    *out = ACCESS_ALL;
    for (size_t i = 0; i < countof(accesses); i++) {
        struct str name = str_of(accesses[i].name);
        if (after.n && str_eq(first, name)) {
            *out = accesses[i].access;
            *rest = after;
            return true;
        }
        if (str_has_prefix(first, name) && text_lookalike_find(first, &lookalike) &&
            lookalike.at == name.n)
            return fail_character(r, first.p + lookalike.at);
    }
    return after.n == 0 || fail_word(r, first, "read, write, readwrite or deny");
}

/* The first 8 bytes; zeros follow a shorter text. */
static uint64_t first_bytes(struct str s)
{
    uint64_t x = 0;
    if (s.n)
        memcpy(&x, s.p, s.n < sizeof x ? s.n : sizeof x);
    return x;
}

/* Records the leading levels without wildcards and variables, for the quick check in may_match. */
static void set_literal_prefix(struct rule *rule)
{
    struct str f = rule->filter;
    size_t i = 0;
    while (i < f.n && f.p[i] != '+' && f.p[i] != '#' && f.p[i] != '%')
        i++;
    while (i < f.n && i > 0 && f.p[i] != '/')
        i--;
    rule->prefix_len = i;
    size_t n = i < sizeof rule->prefix_tail ? i : sizeof rule->prefix_tail;
    rule->prefix_tail = first_bytes(str_view(f.p + i - n, n));
    memset(&rule->prefix_tail_mask, 0xff, n);
}

static void set_variables(struct rule *rule)
{
    for (size_t i = 0; rule->is_pattern && i + 1 < rule->filter.n; i++)
        if (rule->filter.p[i] == '%') {
            rule->needs_user |= rule->filter.p[i + 1] == 'u';
            rule->needs_client_id |= rule->filter.p[i + 1] == 'c';
        }
    rule->has_variable = rule->needs_user || rule->needs_client_id;
}

static bool read_filter(struct parser *r, struct str rest, struct rule *rule)
{
    struct codec_topic_filter filter;
    if (!text_value_check(r->line, rest, r->error))
        return false;
    bool is_share = str_has_prefix(rest, STR("$share/")) || str_has_prefix(rest, STR("$oshare/"));
    if (!is_share && codec_topic_filter_parse(rest, NULL, &filter))
        return FAIL(r, "\"%.*s\" is not a topic filter: %s", (int)(rest.n < 80 ? rest.n : 80),
                    rest.p,
                    memmem(rest.p, rest.n, " #", 2) ? "a comment needs a line of its own"
                                                    : "+ must fill a level, # the last one");
    rule->filter = rest;
    set_literal_prefix(rule);
    set_variables(rule);
    return true;
}

/* Parses the text after "topic" or "pattern". */
static bool read_rule(struct parser *r, struct str rest, struct rule *rule)
{
    if (rest.n == 0)
        return FAIL(r, "a topic filter is missing");
    return read_access(r, &rest, &rule->access) && read_filter(r, rest, rule);
}

static bool read_line(struct parser *r)
{
    struct str rest = text_trim(r->line);
    if (rest.n == 0 || rest.p[0] == '#')
        return true;
    struct str key = text_take_word(&rest);
    if (str_eq(key, STR("user"))) {
        r->user = rest;
        return rest.n ? text_value_check(r->line, rest, r->error) : FAIL(r, "user needs a name");
    }
    struct auth_acl *acl = r->acl;
    struct rule rule = {.is_pattern = str_eq(key, STR("pattern")), .number = acl->count};
    if (!rule.is_pattern && !str_eq(key, STR("topic")))
        return fail_word(r, key, "user, topic or pattern");
    if (!read_rule(r, rest, &rule))
        return false;
    rule.user = rule.is_pattern ? STR("") : r->user;
    acl->rule = mem_grow(acl->rule, &acl->cap, acl->count + 1, sizeof rule);
    acl->rule[acl->count++] = rule;
    return true;
}

/* Gives the order of invariant 2. Otherwise rules keep the order of the file. */
static int rule_cmp(const void *x, const void *y)
{
    const struct rule *a = x, *b = y;
    if (a->is_pattern != b->is_pattern)
        return a->is_pattern ? 1 : -1;
    int c = str_cmp(a->user, b->user);
    if (c)
        return c;
    if ((a->access & ACCESS_DENY) != (b->access & ACCESS_DENY))
        return a->access & ACCESS_DENY ? -1 : 1;
    return a->number < b->number ? -1 : 1;
}

static void index_list(struct auth_acl *acl, size_t first, size_t end)
{
    if (end - first < INDEXED_RULES_MIN)
        return;

    if (acl->index == NULL)
        acl->index = auth_acl_index_new(acl->count);
    acl->rule[first].indexed_end = (uint32_t)end;
    for (size_t i = end; i-- > first;) {
        auth_acl_index_add(acl->index, (uint32_t)first, acl->rule[i].filter, (uint32_t)i);
        acl->index_needs_user |= acl->rule[i].needs_user;
        acl->index_needs_client_id |= acl->rule[i].needs_client_id;
    }
}

/* Call it when the rules have their final order. */
static void index_build(struct auth_acl *acl)
{
    index_list(acl, acl->first_pattern, acl->count);
    for (size_t end = acl->first_pattern, first = end; first-- > 0;) {
        if (first > 0 && str_eq(acl->rule[first - 1].user, acl->rule[first].user))
            continue;
        index_list(acl, first, end);
        end = first;
    }
}

int auth_acl_parse(struct str text, struct auth_acl **out_acl, size_t *out_line,
                   char out_error[AUTH_ACL_ERROR_MAX])
{
    struct auth_acl *acl = mem_new(sizeof *acl);
    acl->text = str_dup(text);
    struct parser r = {.acl = acl, .user = STR(""), .error = out_error};
    struct str left = acl->text.view;
    for (size_t number = 1; str_next(&left, '\n', &r.line); number++)
        if (!read_line(&r)) {
            *out_line = number;
            auth_acl_free(acl);
            return AUTH_ACL_E_SYNTAX;
        }
    if (acl->count)
        qsort(acl->rule, acl->count, sizeof *acl->rule, rule_cmp);
    while (acl->first_pattern < acl->count && !acl->rule[acl->first_pattern].is_pattern)
        acl->first_pattern++;
    index_build(acl);
    *out_acl = acl;
    return 0;
}

int auth_acl_parse_for_client(struct str text, struct auth_acl **out_acl, size_t *out_line,
                              char out_error[AUTH_ACL_ERROR_MAX])
{
    int r = auth_acl_parse(text, out_acl, out_line, out_error);
    if (r == 0)
        (*out_acl)->is_for_one_client = true;
    return r;
}

/* Tells whether a name can replace %u or %c (invariant 3). */
static bool is_wildcard_free(struct str s)
{
    return s.n == 0 || (!memchr(s.p, '+', s.n) && !memchr(s.p, '#', s.n));
}

bool auth_acl_new_ordered(const struct auth_acl_rule *in, size_t count, struct auth_acl **out_acl,
                          char out_error[AUTH_ACL_ERROR_MAX])
{
    struct auth_acl *acl = mem_new(sizeof *acl);
    struct buf text = {0};
    struct parser r = {.acl = acl, .error = out_error};
    bool is_valid = true;
    acl->is_for_one_client = true;
    acl->rule = mem_new((count + 1) * sizeof *acl->rule);
    for (size_t i = 0; i < count; i++)
        buf_put_str(&text, in[i].filter);
    acl->text = str_dup(buf_str(&text));
    buf_deinit(&text);
    for (const char *at = acl->text.p; is_valid && acl->count < count; acl->count++) {
        const struct auth_acl_rule *x = &in[acl->count];
        struct rule *rule = &acl->rule[acl->count];
        *rule = (struct rule){.is_pattern = true};
        r.line = str_view(at, x->filter.n);
        is_valid = r.line.n == 0 || read_filter(&r, r.line, rule);
        if (x->is_exact)
            rule->has_variable = rule->needs_user = rule->needs_client_id = false;
        rule->is_exact = x->is_exact && !is_wildcard_free(r.line);
        rule->excluded_qos = x->excluded_qos;
        rule->excluded_retain = x->excluded_retain;
        acl->has_qos_condition |= x->excluded_qos != 0;
        rule->access = (uint8_t)(x->actions | (x->is_deny ? ACCESS_DENY : 0));
        at += x->filter.n;
    }
    if (is_valid)
        index_build(acl);
    *out_acl = is_valid ? acl : auth_acl_free(acl);
    return is_valid;
}

/* The text of `from` is at this offset in that of `acl`. */
static void rule_copy(struct auth_acl *acl, const struct auth_acl *from, size_t i, size_t offset)
{
    struct rule rule = from->rule[i];
    rule.indexed_end = 0;
    if (rule.filter.n > 0)
        rule.filter.p = acl->text.p + offset + (rule.filter.p - from->text.p);
    acl->rule[acl->count++] = rule;
}

struct auth_acl *auth_acl_join(const struct auth_acl *roles, const struct auth_acl *own)
{
    must(roles->is_for_one_client && own->is_for_one_client);
    struct auth_acl *acl = mem_new(sizeof *acl);
    acl->is_for_one_client = true;
    acl->has_qos_condition = roles->has_qos_condition || own->has_qos_condition;
    acl->rule = mem_new((roles->count + own->count + 1) * sizeof *acl->rule);

    struct buf text = {0};
    buf_put_str(&text, roles->text.view);
    buf_put_str(&text, own->text.view);
    acl->text = str_dup(buf_str(&text));
    buf_deinit(&text);

    size_t next = 0;
    while (next < roles->count && (roles->rule[next].access & ACCESS_DENY))
        rule_copy(acl, roles, next++, 0);
    for (size_t i = 0; i < own->count; i++)
        rule_copy(acl, own, i, roles->text.n);
    while (next < roles->count)
        rule_copy(acl, roles, next++, 0);
    index_build(acl);
    return acl;
}

bool auth_acl_allows_a_topic(const struct auth_acl *acl)
{
    for (size_t i = 0; acl && i < acl->count; i++)
        if (!(acl->rule[i].access & ACCESS_DENY))
            return true;
    return false;
}

struct auth_acl *auth_acl_free(struct auth_acl *acl)
{
    if (!acl)
        return NULL;
    str_free(&acl->text);
    auth_acl_index_free(acl->index);
    mem_free(acl->rule);
    return mem_free(acl);
}

/* ---- warnings ---- */

void auth_acl_warn(struct str text, struct text_warnings *w)
{
    struct str line;
    for (size_t number = 1; str_next(&text, '\n', &line); number++) {
        struct str rest = text_trim(line);
        if (rest.n == 0 || rest.p[0] == '#')
            continue;
        struct str key = text_take_word(&rest);
        const char *warning = str_eq(key, STR("user"))
                                  ? definition_slip_in_user(rest)
                                  : definition_slip_in_rule(rest, str_eq(key, STR("pattern")));
        if (warning)
            text_warn(w, number, "%s", warning);
    }
}

const char *auth_acl_find_slip(const struct auth_acl *acl, struct str *out_filter)
{
    for (size_t i = 0; acl && i < acl->count; i++) {
        const struct rule *r = &acl->rule[i];
        const char *slip = definition_slip_in_filter(r->filter, r->is_pattern);
        if (!slip && r->access == ACCESS_ALL) /* its line may have had a single word */
            slip = definition_slip_in_rule(r->filter, r->is_pattern);
        if (slip) {
            *out_filter = r->filter;
            return slip;
        }
    }
    return NULL;
}

bool auth_acl_uses_client_id(const struct auth_acl *acl)
{
    for (size_t i = acl ? acl->first_pattern : 0; acl && i < acl->count; i++)
        if (acl->rule[i].needs_client_id)
            return true;
    return false;
}

/* ---- checking ---- */

/* The index of the first rule of a user, or where it would be. */
static size_t first_rule_of_user(const struct auth_acl *acl, struct str user)
{
    size_t low = 0, high = acl->first_pattern;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (str_cmp(acl->rule[middle].user, user) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Iterates over the rules for one client: the rules of its user, then the patterns. */
struct rule_iter {
    const struct auth_acl *acl;
    struct str user, client_id;
    size_t next;
    struct buf scratch;
    bool has_plain_names;          /* user name and client identifier have no + or # */
    bool fills_user, fills_client; /* these names may replace %u and %c */
    bool has_skipped_pattern;      /* a pattern was skipped because of the names of the client */
};

/* As "pump/cmd", a device would get the topics below those of the pump. A user name is not its choice. */
static bool reaches_other_levels(const struct auth_acl_query *q)
{
    bool has_slash = q->client_id.n > 0 && memchr(q->client_id.p, '/', q->client_id.n);
    return has_slash && !q->permits_slash && !str_eq(q->client_id, q->user);
}

static struct rule_iter rule_iter_begin(const struct auth_acl *acl, const struct auth_acl_query *q)
{
    bool is_user_plain = is_wildcard_free(q->user), is_id_plain = is_wildcard_free(q->client_id);
    return (struct rule_iter){.acl = acl,
                              .user = q->user,
                              .client_id = q->client_id,
                              .next = first_rule_of_user(acl, q->user),
                              .has_plain_names = is_user_plain && is_id_plain,
                              .fills_user = is_user_plain && q->user.n > 0,
                              .fills_client = is_id_plain && !reaches_other_levels(q)};
}

/* The filter of a rule for this client; a view into iter->scratch or the rule. Empty: all topics. */
static struct str expand_filter(struct rule_iter *iter, const struct rule *r)
{
    struct buf *out = &iter->scratch;
    size_t level_start = 0;
    if (!r->has_variable)
        return r->filter;

    out->n = 0;
    for (size_t i = 0; i < r->filter.n; i++) {
        char next = r->filter.p[i] == '%' && i + 1 < r->filter.n ? r->filter.p[i + 1] : 0;
        if (next != 'u' && next != 'c') {
            buf_put_u8(out, (uint8_t)r->filter.p[i]);
            if (r->filter.p[i] == '/')
                level_start = out->n;
            continue;
        }

        if (!(next == 'u' ? iter->fills_user : iter->fills_client)) { /* invariant 4 */
            out->n = level_start;
            if (level_start > 0)
                buf_put_u8(out, '#');
            break;
        }
        buf_put_str(out, next == 'u' ? iter->user : iter->client_id);
        i++;
    }
    return buf_str(out);
}

/* Tells whether a rule applies to the client. As in mosquitto, a wildcard in either name switches all
 * allowing patterns of a file off. */
static bool rule_iter_accept(struct rule_iter *iter, const struct rule *r)
{
    if (!r->is_pattern || (iter->acl->is_for_one_client && !r->has_variable))
        return true;

    bool is_deny = r->access & ACCESS_DENY;
    if (!iter->has_plain_names) {
        iter->has_skipped_pattern = true;
        return is_deny;
    }
    bool lacks_value =
        (r->needs_user && !iter->fills_user) || (r->needs_client_id && !iter->fills_client);
    return is_deny || !lacks_value;
}

/* The next rule for this client; NULL: no further rule. */
static const struct rule *rule_iter_next(struct rule_iter *iter)
{
    const struct auth_acl *acl = iter->acl;
    if (iter->next < acl->first_pattern && !str_eq(acl->rule[iter->next].user, iter->user))
        iter->next = acl->first_pattern;
    while (iter->next < acl->count && !rule_iter_accept(iter, &acl->rule[iter->next]))
        iter->next++;
    return iter->next < acl->count ? &acl->rule[iter->next++] : NULL;
}

static enum codec_topic_relation rule_iter_compare(struct rule_iter *iter, const struct rule *r,
                                                   struct str topic)
{
    struct str filter = expand_filter(iter, r);
    if (filter.n == 0 && (r->filter.n == 0 || (r->access & ACCESS_DENY)))
        return CODEC_TOPIC_COVERS;
    return codec_topic_compare(filter, topic);
}

/* A quick check, as most rules are about other topics: false if the action or the literal prefix
 * differs. first: the first 8 bytes of the topic. */
static bool may_match(const struct rule *r, enum auth_acl_action action, struct str topic,
                      uint64_t first)
{
    uint64_t x = first;
    if (!(r->access & (unsigned)action) || r->prefix_len > topic.n)
        return false;
    if (r->prefix_len > sizeof x)
        memcpy(&x, topic.p + r->prefix_len - sizeof x, sizeof x);
    return ((x ^ r->prefix_tail) & r->prefix_tail_mask) == 0;
}

/* An exact rule is about a subscription. If it allows one, it also allows its messages. */
static bool conditions_hold(const struct rule *r, const struct auth_acl_query *q, unsigned qos)
{
    bool is_write = q->action == AUTH_ACL_WRITE;
    if ((r->excluded_qos >> qos & 1) || (is_write && (r->excluded_retain >> q->is_retain & 1)))
        return false;
    return !r->is_exact || !(is_write || (r->access & ACCESS_DENY));
}

/* The search for the rule that decides about one topic. */
struct decision {
    struct rule_iter iter;
    const struct auth_acl_query *query;
    unsigned qos;
    uint64_t first_bytes; /* of the topic */
    uint32_t list_first, list_end;
};

static bool decides(struct decision *d, const struct rule *r)
{
    const struct auth_acl_query *q = d->query;
    return may_match(r, q->action, q->topic, d->first_bytes) && conditions_hold(r, q, d->qos) &&
           rule_iter_compare(&d->iter, r, q->topic) == CODEC_TOPIC_COVERS;
}

static bool indexed_rule_decides(void *arg, uint32_t number)
{
    struct decision *d = arg;
    bool is_in_list = number >= d->list_first && number < d->list_end; /* hashes collide */
    return is_in_list && decides(d, &d->iter.acl->rule[number]);
}

static bool is_one_level(struct str name)
{
    return name.n > 0 && !memchr(name.p, '/', name.n);
}

/* The index takes each variable for one level, and knows nothing of invariants 3 and 4. */
static bool may_use_index(const struct rule_iter *iter)
{
    const struct auth_acl *acl = iter->acl;
    return iter->has_plain_names && (!acl->index_needs_user || is_one_level(iter->user)) &&
           (!acl->index_needs_client_id || is_one_level(iter->client_id));
}

/* The first rule that covers the topic decides. */
static const struct rule *deciding_rule(struct decision *d)
{
    const struct auth_acl *acl = d->iter.acl;
    for (const struct rule *r; (r = rule_iter_next(&d->iter)) != NULL;) {
        if (r->indexed_end == 0 || !may_use_index(&d->iter)) {
            if (decides(d, r))
                return r;
            continue;
        }

        d->list_first = (uint32_t)(r - acl->rule);
        d->list_end = r->indexed_end;
        uint32_t number = auth_acl_index_find(acl->index, d->list_first, d->query->topic,
                                              indexed_rule_decides, d);
        if (number != AUTH_ACL_INDEX_NONE)
            return &acl->rule[number];
        d->iter.next = r->indexed_end;
    }
    return NULL;
}

static enum auth_acl_verdict decide_for_qos(const struct auth_acl *acl,
                                            const struct auth_acl_query *q, unsigned qos)
{
    struct decision d = {.iter = rule_iter_begin(acl, q),
                         .query = q,
                         .qos = qos,
                         .first_bytes = first_bytes(q->topic)};
    const struct rule *r = deciding_rule(&d);
    buf_deinit(&d.iter.scratch);
    if (!r)
        return d.iter.has_skipped_pattern ? AUTH_ACL_ERROR : AUTH_ACL_UNMATCHED;
    return r->access & ACCESS_DENY ? AUTH_ACL_NO : AUTH_ACL_YES;
}

enum auth_acl_verdict auth_acl_decide(const struct auth_acl *acl, const struct auth_acl_query *q)
{
    if (likely(!acl->has_qos_condition) || q->action == AUTH_ACL_WRITE)
        return decide_for_qos(acl, q, q->qos);
    enum auth_acl_verdict best = AUTH_ACL_NO;
    for (unsigned qos = 0; qos <= 2 && best != AUTH_ACL_YES; qos++) {
        enum auth_acl_verdict v = decide_for_qos(acl, q, qos);
        best = v == AUTH_ACL_NO ? best : v;
    }
    return best;
}

bool auth_acl_denies_group(const struct auth_acl *acl, const struct auth_acl_query *q)
{
    struct rule_iter iter = rule_iter_begin(acl, q);
    bool is_denied = false, denies_all = false, is_allowed = false;
    for (const struct rule *r; (r = rule_iter_next(&iter)) != NULL;) {
        if (!(r->access & AUTH_ACL_READ) || !str_has_prefix(r->filter, STR("$share/")))
            continue;

        enum codec_topic_relation relation = rule_iter_compare(&iter, r, q->topic);
        if (!(r->access & ACCESS_DENY))
            is_allowed |= relation == CODEC_TOPIC_COVERS;
        else if (str_eq(r->filter, STR("$share/#")))
            denies_all = true;
        else
            is_denied |= relation != CODEC_TOPIC_DISJOINT;
    }
    buf_deinit(&iter.scratch);
    return is_denied || (denies_all && !is_allowed);
}

static enum codec_topic_relation compare_to_subscription(struct rule_iter *iter,
                                                         const struct rule *r,
                                                         const struct auth_acl_query *q)
{
    if (!(r->access & AUTH_ACL_READ) || (r->excluded_qos >> q->qos & 1))
        return CODEC_TOPIC_DISJOINT;
    if (r->is_exact)
        return str_eq(r->filter, q->topic) ? CODEC_TOPIC_COVERS : CODEC_TOPIC_DISJOINT;
    return rule_iter_compare(iter, r, q->topic);
}

struct auth_acl_coverage auth_acl_coverage(const struct auth_acl *acl,
                                           const struct auth_acl_query *q)
{
    struct rule_iter iter = rule_iter_begin(acl, q);
    struct auth_acl_coverage c = {.cover = AUTH_ACL_NONE};
    for (const struct rule *r; !c.is_complete && (r = rule_iter_next(&iter)) != NULL;) {
        enum codec_topic_relation rel = compare_to_subscription(&iter, r, q);
        c.is_complete = rel == CODEC_TOPIC_COVERS;
        if (rel != CODEC_TOPIC_DISJOINT && (r->access & ACCESS_DENY))
            c.has_deny = true;
        else if (rel != CODEC_TOPIC_DISJOINT)
            c.cover = rel == CODEC_TOPIC_COVERS && !c.has_deny ? AUTH_ACL_ALL : AUTH_ACL_SOME;
    }
    buf_deinit(&iter.scratch);
    return c;
}
