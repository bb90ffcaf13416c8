/* Keeps, reads and writes histories.  SPDX-License-Identifier: Apache-2.0 */
#include "sim/model/history.h"

#include "base/hash.h"
#include "base/mem.h"

#define FRACTION_DIGITS 6

static const char *const kind_name[] = {
#define KIND(id, name) name,
#define NUMBER(field)
#define TEXT(field)
#include "sim/model/history.def"
};

static const struct field {
    const char *name;
    size_t offset;
    bool is_text;
} fields[] = {
#define KIND(id, name)
#define NUMBER(field) {#field, offsetof(struct history_line, field), false},
#define TEXT(field) {#field, offsetof(struct history_line, field), true},
#include "sim/model/history.def"
};

static const char **text_in(const struct history_line *line, const struct field *f)
{
    return (const char **)((char *)line + f->offset);
}

static uint32_t *number_in(const struct history_line *line, const struct field *f)
{
    return (uint32_t *)((char *)line + f->offset);
}

static bool is_text(const void *item, const void *key)
{
    return str_eq(str_of(item), *(const struct str *)key);
}

const char *history_text(struct history *h, struct str text)
{
    if (text.n == 0)
        return NULL;

    uint64_t hash = hash_str(text, 0);
    char *copy = map_find(&h->texts, hash, is_text, &text);
    if (!copy) {
        copy = memcpy(mem_new(text.n + 1), text.p, text.n);
        map_put(&h->texts, hash, copy);
    }
    return copy;
}

void history_add(struct history *h, struct history_line line)
{
    for (const struct field *f = fields; f < fields + countof(fields); f++)
        if (f->is_text)
            *text_in(&line, f) = history_text(h, str_of(*text_in(&line, f)));

    h->line = mem_grow(h->line, &h->cap, h->count + 1, sizeof *h->line);
    h->line[h->count++] = line;
}

void history_deinit(struct history *h)
{
    void *text;
    for (size_t at = 0; (text = map_next(&h->texts, &at)) != NULL;)
        mem_free(text);
    map_deinit(&h->texts);
    mem_free(h->line);
}

/* ---- text ---- */

void history_line_format(const struct history_line *line, struct buf *out)
{
    buf_printf(out, "%llu.%06llu %s", (unsigned long long)(line->at / USEC_SEC),
               (unsigned long long)(line->at % USEC_SEC), kind_name[line->kind]);
    for (const struct field *f = fields; f < fields + countof(fields); f++) {
        if (f->is_text && *text_in(line, f))
            buf_printf(out, " %s=%s", f->name, *text_in(line, f));
        else if (!f->is_text && *number_in(line, f))
            buf_printf(out, " %s=%u", f->name, *number_in(line, f));
    }
    buf_put_u8(out, '\n');
}

static bool time_parse(struct str text, usec_t *out)
{
    struct str whole;
    uint64_t seconds, fraction;
    if (!str_next(&text, '.', &whole) || text.n != FRACTION_DIGITS)
        return false;
    if (!str_to_u64(whole, &seconds) || !str_to_u64(text, &fraction))
        return false;
    *out = seconds * USEC_SEC + fraction;
    return true;
}

static bool field_parse(struct history *h, struct str word, struct history_line *line)
{
    struct str name;
    uint64_t number;
    if (!str_next(&word, '=', &name))
        return false;

    for (const struct field *f = fields; f < fields + countof(fields); f++) {
        if (!str_eq(name, str_of(f->name)))
            continue;
        if (f->is_text)
            *text_in(line, f) = history_text(h, word);
        else if (str_to_u64(word, &number) && number <= UINT32_MAX)
            *number_in(line, f) = (uint32_t)number;
        else
            return false;
        return true;
    }
    return false;
}

static bool line_parse(struct history *h, struct str text)
{
    struct history_line line = {0};
    struct str word;
    if (!str_next(&text, ' ', &word) || !time_parse(word, &line.at) || !str_next(&text, ' ', &word))
        return false;

    while (line.kind < HISTORY_KIND_COUNT && !str_eq(word, str_of(kind_name[line.kind])))
        line.kind++;
    if (line.kind == HISTORY_KIND_COUNT || (h->count > 0 && line.at < h->line[h->count - 1].at))
        return false;

    while (text.n > 0 && str_next(&text, ' ', &word))
        if (!field_parse(h, word, &line))
            return false;
    history_add(h, line);
    return true;
}

size_t history_parse(struct history *h, struct str file)
{
    struct str text;
    for (size_t number = 1; file.n > 0 && str_next(&file, '\n', &text); number++)
        if (text.n > 0 && text.p[0] != '#' && !line_parse(h, text))
            return number;
    return 0;
}
