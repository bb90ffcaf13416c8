/* Implements slip.h.  SPDX-License-Identifier: Apache-2.0 */
#include "definition/slip.h"

#include <string.h>

#include "base/text.h"

static bool contains(struct str s, const char *part)
{
    return s.n > 0 && memmem(s.p, s.n, part, strlen(part)) != NULL;
}

static bool is_access_word(struct str word)
{
    return str_eq(word, STR("read")) || str_eq(word, STR("write")) ||
           str_eq(word, STR("readwrite")) || str_eq(word, STR("deny"));
}

/* As other brokers call them. */
static bool is_like_access_word(struct str word)
{
    static const char *const words[] = {"read",    "write", "readwrite", "deny", "subscribe",
                                        "publish", "sub",   "pub",       "all"};
    for (size_t i = 0; i < countof(words); i++)
        if (text_eq_ignoring_case(word, str_of(words[i])))
            return true;
    return false;
}

static bool is_quoted(struct str s)
{
    return s.n > 1 && (s.p[0] == '"' || s.p[0] == '\'') && memchr(s.p + 1, s.p[0], s.n - 1);
}

static bool has_comment(struct str s)
{
    return contains(s, " #") || contains(s, "\t#") || contains(s, " //") || contains(s, " ;");
}

const char *definition_slip_in_user(struct str name)
{
    if (has_comment(name))
        return "the comment is part of the user name: a comment needs a line of its own";
    if (is_quoted(name))
        return "the quotes are part of the user name";
    if (contains(name, ", "))
        return "this is one user name with a comma: each user needs a line and rules of its own";
    if (str_eq(name, STR("*")) || str_eq(name, STR("#")) || str_eq(name, STR("%u")))
        return "a user name has no wildcards: use pattern lines for all users";
    return NULL;
}

const char *definition_slip_in_filter(struct str filter, bool is_pattern)
{
    struct str after = filter;
    if (is_like_access_word(text_take_word(&after)) && after.n)
        return "the second access word is part of the topic filter: write readwrite for both, or "
               "deny alone";
    if (has_comment(filter))
        return "the comment is part of the topic filter: a comment needs a line of its own";
    if (is_quoted(filter))
        return "the quotes are part of the topic filter";
    if (contains(filter, ", "))
        return "this is one topic filter with a comma: each filter needs a line of its own";
    if (!is_pattern && (contains(filter, "%u") || contains(filter, "%c")))
        return "%u and %c are replaced in pattern lines only";
    if (contains(filter, "${"))
        return is_pattern ? "${...} is not replaced: use %u or %c"
                          : "${...} is not replaced: use %u or %c in a pattern line";
    if (contains(filter, "/*") || (filter.n > 0 && filter.p[filter.n - 1] == '*'))
        return "* is no wildcard: use + or #";
    return NULL;
}

const char *definition_slip_in_rule(struct str rule, bool is_pattern)
{
    struct str filter = text_trim(rule), first = text_take_word(&filter);
    if (filter.n > 0)
        return definition_slip_in_filter(filter, is_pattern);
    if (is_access_word(first))
        return "the topic filter is missing: the line allows the topic with the name of the access";
    return definition_slip_in_filter(first, is_pattern);
}

bool definition_slip_trusts_client_id(struct str rule)
{
    struct str filter = text_trim(rule);
    bool is_deny = str_eq(text_take_word(&filter), STR("deny"));
    return contains(rule, "%c") && (is_deny || !contains(rule, "%u"));
}
