/* Decodes text files.  SPDX-License-Identifier: Apache-2.0 */
#include "base/text.h"

#include <errno.h>
#include <iconv.h>
#include <stdarg.h>
#include <stdio.h>
#include <strings.h>

#include "base/escape.h"

#define UTF8_BOM "\xEF\xBB\xBF" /* U+FEFF in UTF-8 */

/* ---- encodings ---- */

/* Returns the name of the encoding for iconv, or NULL for UTF-8.  Without a byte-order mark, a NUL
 * next to an ASCII character shows the byte order, because text never contains NUL. */
static const char *detect_encoding(struct str s)
{
    static const struct {
        const char *mark;
        size_t n;
        const char *name;
    } known[] = {{"\xFF\xFE\0\0", 4, "UTF-32LE"},
                 {"\0\0\xFE\xFF", 4, "UTF-32BE"},
                 {"\xFF\xFE", 2, "UTF-16LE"},
                 {"\xFE\xFF", 2, "UTF-16BE"}};
    for (size_t i = 0; i < countof(known); i++)
        if (str_has_prefix(s, str_view(known[i].mark, known[i].n)))
            return known[i].name;
    if (s.n < 2 || s.n % 2 != 0)
        return NULL;
    return s.p[0] && !s.p[1] ? "UTF-16LE" : !s.p[0] && s.p[1] ? "UTF-16BE" : NULL;
}

static int convert_to_utf8(const char *from, struct str s, struct buf *out,
                           char error[TEXT_ERROR_MAX])
{
    iconv_t c = iconv_open("UTF-8", from);
    if (c == (iconv_t)-1) {
        snprintf(error, TEXT_ERROR_MAX,
                 "it is %s, which this system cannot convert: save it as UTF-8", from);
        return -EILSEQ;
    }
    char *in = (char *)(uintptr_t)s.p;
    size_t left = s.n, r = 0;
    while (left > 0) {
        size_t room = left * 2 + 4;
        char *at = (char *)buf_reserve(out, room), *begin = at;
        r = iconv(c, &in, &left, &at, &room);
        out->n += (size_t)(at - begin);
        if (r == (size_t)-1 && errno != E2BIG)
            break;
    }
    iconv_close(c);
    if (left == 0)
        return 0;
    snprintf(error, TEXT_ERROR_MAX,
             "byte %zu is not a valid character in %s: save the file as UTF-8", s.n - left + 1,
             from);
    return -EILSEQ;
}

/* Writes each line with one '\n'.  Several '\r' before a '\n' come from repeated conversions and
 * are removed.  Without any '\n', each '\r' ends a line. */
static void put_lines(struct str s, struct buf *out)
{
    bool is_cr_alone = s.n && !memchr(s.p, '\n', s.n);
    for (const char *cr; s.n && (cr = memchr(s.p, '\r', s.n)) != NULL;) {
        size_t n = (size_t)(cr - s.p), skip = n + 1;
        while (!is_cr_alone && skip < s.n && s.p[skip] == '\r')
            skip++;
        buf_put(out, s.p, n);
        if (skip == s.n || s.p[skip] != '\n')
            buf_put_u8(out, '\n');
        s = str_view(s.p + skip, s.n - skip);
    }
    buf_put_str(out, s);
}

int text_decode(struct str bytes, struct buf *out, char out_error[TEXT_ERROR_MAX])
{
    struct buf utf8 = {0};
    const char *from = detect_encoding(bytes);
    int r = from ? convert_to_utf8(from, bytes, &utf8, out_error) : 0;
    struct str s = from ? buf_str(&utf8) : bytes;
    if (str_has_prefix(s, STR(UTF8_BOM)))
        s = str_view(s.p + 3, s.n - 3);
    const char *nul = r == 0 && s.n ? memchr(s.p, 0, s.n) : NULL;
    if (nul) {
        size_t line = 1;
        for (const char *p = s.p; p < nul; p++)
            line += *p == '\n';
        snprintf(out_error, TEXT_ERROR_MAX, "line %zu has a NUL byte: this is not a text file",
                 line);
        r = -EILSEQ;
    }
    if (r == 0)
        put_lines(s, out);
    buf_deinit(&utf8);
    return r;
}

/* ---- lookalike characters ---- */

static const struct {
    uint32_t first, last;
    const char *name;
} lookalikes[] = {
    {0x0001, 0x0008, "a control character"},    {0x000B, 0x001F, "a control character"},
    {0x007F, 0x009F, "a control character"},    {0x00A0, 0x00A0, "a no-break space"},
    {0x00AD, 0x00AD, "a soft hyphen"},          {0x2000, 0x200A, "a typographic space"},
    {0x200B, 0x200F, "an invisible character"}, {0x2018, 0x201F, "a typographic quote"},
    {0x2028, 0x2029, "a line separator"},       {0x202A, 0x202E, "an invisible character"},
    {0x202F, 0x202F, "a no-break space"},       {0x205F, 0x205F, "a typographic space"},
    {0x2060, 0x2064, "an invisible character"}, {0x3000, 0x3000, "a wide space"},
    {0xFEFF, 0xFEFF, "a byte-order mark"},
};

/* Returns the length and the code point of the first character; length 1 and code point 0 for an
 * invalid byte. */
static size_t decode_character(struct str s, uint32_t *out)
{
    size_t n = s.n > 0 ? escape_next(s, out) : 1;
    if (s.n == 0 || (n == 1 && *out >= 0x80))
        *out = 0;
    return n;
}

static const char *lookalike_name(uint32_t code)
{
    for (size_t i = 0; i < countof(lookalikes); i++)
        if (code >= lookalikes[i].first && code <= lookalikes[i].last)
            return lookalikes[i].name;
    return NULL;
}

bool text_lookalike_find(struct str s, struct text_lookalike *out)
{
    for (size_t i = 0, n; i < s.n; i += n) {
        uint32_t code;
        n = decode_character(str_view(s.p + i, s.n - i), &code);
        const char *name = lookalike_name(code);
        if (!name)
            continue;
        *out = (struct text_lookalike){i, n};
        return true;
    }
    return false;
}

/* Finds a lookalike that is the first or the last character of s. */
bool text_lookalike_at_ends(struct str s, struct text_lookalike *out)
{
    size_t last_char_at = s.n;
    while (last_char_at > 0 && ((uint8_t)s.p[--last_char_at] & 0xC0) == 0x80)
        ;
    if (text_lookalike_find(s, out) && out->at == 0)
        return true;
    if (!text_lookalike_find(str_view(s.p + last_char_at, s.n - last_char_at), out))
        return false;
    out->at += last_char_at;
    return true;
}

void text_character_name(struct str s, char out[TEXT_ERROR_MAX])
{
    uint32_t code;
    (void)decode_character(s, &code);
    const char *name = lookalike_name(code);
    if (code == 0)
        snprintf(out, TEXT_ERROR_MAX, "a byte that is not UTF-8");
    else
        snprintf(out, TEXT_ERROR_MAX, "%s (U+%04X)",
                 name ? name : "a character that does not belong there", code);
}

void text_character_describe(struct str line, size_t at, char out[TEXT_ERROR_MAX])
{
    size_t column = 1;
    for (size_t i = 0; i < at; i++)
        column += ((uint8_t)line.p[i] & 0xC0) != 0x80;
    int n = snprintf(out, TEXT_ERROR_MAX, "column %zu has ", column);
    char name[TEXT_ERROR_MAX];
    text_character_name(str_view(line.p + at, line.n - at), name);
    (void)str_copy(out + n, TEXT_ERROR_MAX - (size_t)n, str_of(name));
}

bool text_value_check(struct str line, struct str value, char out_error[TEXT_ERROR_MAX])
{
    struct text_lookalike lookalike;
    size_t at = SIZE_MAX;
    if (text_lookalike_at_ends(value, &lookalike))
        at = lookalike.at;
    for (size_t i = 0; i < value.n && at == SIZE_MAX;) {
        uint32_t code;
        size_t n = decode_character(str_view(value.p + i, value.n - i), &code);
        if (code == 0)
            at = i;
        i += n;
    }
    if (at == SIZE_MAX)
        return true;
    text_character_describe(line, (size_t)(value.p - line.p) + at, out_error);
    return false;
}

static bool is_blank(char c)
{
    return c == ' ' || c == '\t' || c == '\r';
}

struct str text_trim(struct str s)
{
    while (s.n && is_blank(s.p[0]))
        s = str_view(s.p + 1, s.n - 1);
    while (s.n && is_blank(s.p[s.n - 1]))
        s.n--;
    return s;
}

/* The Levenshtein distance, computed row by row. */
size_t text_edit_distance(struct str a, struct str b)
{
    size_t row[128];
    if (b.n >= countof(row) || a.n >= countof(row))
        return SIZE_MAX;
    for (size_t j = 0; j <= b.n; j++)
        row[j] = j;
    for (size_t i = 1; i <= a.n; i++) {
        size_t diagonal = row[0];
        row[0] = i;
        for (size_t j = 1; j <= b.n; j++) {
            size_t up = row[j], change = diagonal + (strncasecmp(a.p + i - 1, b.p + j - 1, 1) != 0);
            size_t least = up < row[j - 1] ? up : row[j - 1];
            row[j] = change < least + 1 ? change : least + 1;
            diagonal = up;
        }
    }
    return row[b.n];
}

void text_warn(struct text_warnings *w, size_t line, const char *fmt, ...)
{
    enum { WARNINGS_MAX = 20 };
    char text[2 * TEXT_ERROR_MAX];
    va_list args;
    va_start(args, fmt);
    vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    if (w->count <= WARNINGS_MAX)
        buf_printf(w->out, "%s:%zu: %s\n", w->file, line,
                   w->count < WARNINGS_MAX ? text
                                           : "further warnings from this line on are left out");
    w->count++;
}

struct str text_take_word(struct str *s)
{
    struct str word = {s->p, 0};
    while (word.n < s->n && s->p[word.n] != ' ' && s->p[word.n] != '\t')
        word.n++;
    *s = text_trim(str_view(s->p + word.n, s->n - word.n));
    return word;
}

static char lower_case(char c)
{
    return c >= 'A' && c <= 'Z' ? (char)(c - 'A' + 'a') : c;
}

bool text_eq_ignoring_case(struct str a, struct str b)
{
    if (a.n != b.n)
        return false;

    for (size_t i = 0; i < a.n; i++)
        if (lower_case(a.p[i]) != lower_case(b.p[i]))
            return false;
    return true;
}
