/* Prepares the text of a configuration file for libconfig.  SPDX-License-Identifier: Apache-2.0
 *
 * libconfig 1.5 truncates numbers above 32 bits, and reports everything unknown as a syntax error.
 * This file therefore adds the suffix that large numbers need, and explains characters that only
 * look correct.  The number of lines and the meaning of valid files do not change. */
#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "node/conf_priv.h"

#define DIGITS_MAX 64 /* longer than any valid number */

struct scan {
    struct str left; /* the text that is not processed yet */
    bool is_included; /* libconfig reads the file itself, so the text cannot be changed */
    const char *line_start;
    unsigned line;
    struct buf *out;
    struct node_conf_text_error *error;
};

/* Records an error at the current line, and evaluates to false. */
#define FAIL(s, ...)                                                                               \
    ((s)->error->line = (s)->line,                                                                 \
     snprintf((s)->error->text, sizeof(s)->error->text, __VA_ARGS__), false)

/* Copies n bytes unchanged. */
static void copy(struct scan *s, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (s->left.p[i] == '\n') {
            s->line++;
            s->line_start = s->left.p + i + 1;
        }
    buf_put(s->out, s->left.p, n);
    s->left = str_view(s->left.p + n, s->left.n - n);
}

/* Copies everything up to and including `end`, or the whole rest. */
static void copy_through(struct scan *s, struct str end)
{
    const char *at = memmem(s->left.p, s->left.n, end.p, end.n);
    copy(s, at ? (size_t)(at - s->left.p) + end.n : s->left.n);
}

/* Describes the character at p of the current line. */
static void describe_character(const struct scan *s, const char *p, char out[TEXT_ERROR_MAX])
{
    const char *text_end = s->left.p + s->left.n,
               *line_end = memchr(p, '\n', (size_t)(text_end - p));
    text_character_describe(
        str_view(s->line_start, (size_t)((line_end ? line_end : text_end) - s->line_start)),
        (size_t)(p - s->line_start), out);
}

/* A string that continues on the next line may have a typographic quote at its end.  Remember it as
 * the likely reason in case libconfig finds a mistake. */
static void note_typographic_quote(struct scan *s, struct str quoted)
{
    struct text_lookalike lookalike;
    char description[TEXT_ERROR_MAX];
    const char *end = memchr(quoted.p, '\n', quoted.n);
    if (!end || s->error->line ||
        !text_lookalike_find(str_view(quoted.p, (size_t)(end - quoted.p)), &lookalike))
        return;
    describe_character(s, quoted.p + lookalike.at, description);
    (void)FAIL(s, "%s: a string begins and ends with \"", description);
}

static void copy_quoted(struct scan *s)
{
    size_t n = 1;
    while (n < s->left.n && s->left.p[n] != '"')
        n += s->left.p[n] == '\\' ? 2 : 1;
    n = n < s->left.n ? n + 1 : s->left.n;
    note_typographic_quote(s, str_view(s->left.p, n));
    copy(s, n);
}

/* Returns the index of the first character at or after `from` that fails the predicate. */
static size_t skip_while(struct str s, size_t from, int (*predicate)(int))
{
    while (from < s.n && predicate((uint8_t)s.p[from]))
        from++;
    return from;
}

static int is_name_char(int c)
{
    return isalnum(c) || c == '_' || c == '-' || c == '*';
}

/* Without quotes, libconfig reads a size with a unit as two words. */
static bool fail_unquoted(struct scan *s, size_t n)
{
    size_t end = skip_while(s->left, n, isalpha);
    return FAIL(s, "a number with a unit is a string: write \"%.*s\"", (int)end, s->left.p);
}

static int is_fraction_char(int c)
{
    return isdigit(c) || (c && strchr(".eE+-", c));
}

/* Parses an integer.  *out_n is its length with the suffix.  Returns false when the number is too
 * large. *out_is_whole is false for a fraction. */
static bool parse_integer(struct str left, int64_t *out, size_t *out_n, bool *out_is_whole)
{
    char digits[DIGITS_MAX];
    char *end;
    (void)str_copy(digits, sizeof digits, left);
    bool is_hex = digits[0] == '0' && (digits[1] == 'x' || digits[1] == 'X');
    errno = 0;
    long long v = strtoll(digits, &end, is_hex ? 16 : 10);
    bool is_in_range = errno == 0;
    *out_n = (size_t)(end - digits);
    *out_is_whole = is_hex || *out_n >= left.n || !strchr(".eE", left.p[*out_n]);
    while (*out_n < left.n && left.p[*out_n] == 'L')
        ++*out_n;
    *out = v;
    return is_in_range;
}

/* Copies a number, and appends the suffix L to an integer that needs more than 32 bits. */
static bool copy_number(struct scan *s)
{
    int64_t v;
    size_t n;
    bool is_whole;
    bool is_in_range = parse_integer(s->left, &v, &n, &is_whole);
    if (!is_whole) {
        copy(s, skip_while(s->left, n, is_fraction_char));
        return true;
    }
    if (!is_in_range)
        return FAIL(s, "%.*s is larger than the largest number", (int)n, s->left.p);
    if (n < s->left.n && strchr("KkMmGgTt", s->left.p[n]))
        return fail_unquoted(s, n);
    if (v == (int32_t)v || s->left.p[n - 1] == 'L') {
        copy(s, n);
        return true;
    }
    if (s->is_included)
        return FAIL(s, "in an included file this number needs an L at its end: %lldL",
                    (long long)v);
    buf_printf(s->out, "%lldL", (long long)v);
    s->left = str_view(s->left.p + n, s->left.n - n);
    return true;
}

static bool fail_character(struct scan *s)
{
    char description[TEXT_ERROR_MAX];
    describe_character(s, s->left.p, description);
    return FAIL(s, "%s: allowed only in \"quoted\" strings and comments", description);
}

/* Copies the next comment, string, number, name or single character.  Returns false after an
 * error. */
static bool copy_token(struct scan *s)
{
    struct str left = s->left;
    char c = left.p[0], next = left.n > 1 ? left.p[1] : 0;
    if (c == '#' || (c == '/' && next == '/'))
        copy_through(s, STR("\n"));
    else if (c == '/' && next == '*')
        copy_through(s, STR("*/"));
    else if (c == '"')
        copy_quoted(s);
    else if (isdigit((uint8_t)c) || ((c == '-' || c == '+') && isdigit((uint8_t)next)))
        return copy_number(s);
    else if ((uint8_t)c >= 0x7F || ((uint8_t)c < ' ' && !isspace((uint8_t)c)))
        return fail_character(s);
    else
        copy(s, is_name_char((uint8_t)c) ? skip_while(left, 0, is_name_char) : 1);
    return true;
}

bool node_conf_text_prepare(struct str text, bool is_included, struct buf *out,
                            struct node_conf_text_error *out_error)
{
    struct scan s = {.left = text,
                     .is_included = is_included,
                     .line_start = text.p,
                     .line = 1,
                     .out = out,
                     .error = out_error};
    *out_error = (struct node_conf_text_error){0};
    while (s.left.n > 0)
        if (!copy_token(&s))
            return false;
    return true;
}

/* ---- configuration files of other brokers ---- */

/* Words at the beginning of a line in mosquitto.conf, followed by a blank and a value. */
static const char *const mosquitto_words[] = {
    "listener",
    "port",
    "bind_address",
    "allow_anonymous",
    "password_file",
    "acl_file",
    "persistence",
    "log_dest",
    "log_type",
    "persistence_location",
    "include_dir",
    "protocol",
    "cafile",
    "certfile",
    "keyfile",
    "connection",
    "pid_file",
    "user",
    "max_connections",
    "per_listener_settings",
    "autosave_interval",
    "require_certificate",
    "max_queued_messages",
    "persistent_client_expiration",
};

static bool is_mosquitto(struct str line)
{
    for (size_t i = 0; i < countof(mosquitto_words); i++) {
        struct str w = str_of(mosquitto_words[i]);
        if (!str_has_prefix(line, w) || line.n <= w.n + 1 || line.p[w.n] != ' ')
            continue;
        struct str value = text_trim(str_view(line.p + w.n, line.n - w.n));
        return value.n > 0 && !strchr("=:{(", value.p[0]);
    }
    return false;
}

/* Recognizes a YAML section: a name with a colon, followed by an indented name with a colon. */
static bool is_yaml(struct str line, struct str rest)
{
    struct str next = STR("");
    size_t n = skip_while(line, 0, is_name_char);
    if (str_eq(text_trim(line), STR("---")))
        return true;
    if (n == 0 || !str_eq(text_trim(str_view(line.p + n, line.n - n)), STR(":")))
        return false;
    while (str_next(&rest, '\n', &next) && (text_trim(next).n == 0 || text_trim(next).p[0] == '#'))
        ;
    struct str inner = text_trim(next);
    size_t m = skip_while(inner, 0, is_name_char);
    return next.n > 0 && next.p[0] == ' ' && m > 0 && m < inner.n && inner.p[m] == ':' &&
           !memchr(inner.p, ';', inner.n);
}

const char *node_conf_text_detect_other_broker(struct str text)
{
    struct str line;
    while (text.n && str_next(&text, '\n', &line)) {
        if (is_mosquitto(line))
            return "a configuration of mosquitto";
        if (is_yaml(line, text))
            return "YAML, as BifroMQ has it";
    }
    return NULL;
}
