/* A thin wrapper of the JSON library.  SPDX-License-Identifier: Apache-2.0
 *
 * struct codec_json is the value of the library under another name. */
#include "codec/json.h"

#include <jansson.h>
#include <stdio.h>

#include "base/base64.h"
#include "base/escape.h"
#include "base/hex.h"

static json_t *to_jansson(const struct codec_json *j)
{
    return (json_t *)(uintptr_t)j;
}

static const struct codec_json *from_jansson(const json_t *j)
{
    return (const struct codec_json *)j;
}

struct codec_json *codec_json_parse(struct str text, char out_error[CODEC_JSON_ERROR_MAX])
{
    json_error_t why;
    json_t *j = json_loadb(text.p ? text.p : "", text.n,
                           JSON_REJECT_DUPLICATES | JSON_DECODE_ANY | JSON_ALLOW_NUL, &why);
    if (j == NULL)
        snprintf(out_error, CODEC_JSON_ERROR_MAX, "not JSON, line %d column %d: %.140s", why.line,
                 why.column, why.text);
    return (struct codec_json *)j;
}

struct codec_json *codec_json_free(struct codec_json *j)
{
    json_decref(to_jansson(j));
    return NULL;
}

enum codec_json_kind codec_json_kind(const struct codec_json *j)
{
    if (j == NULL)
        return CODEC_JSON_NULL;
    switch (json_typeof(to_jansson(j))) {
    case JSON_OBJECT:
        return CODEC_JSON_OBJECT;
    case JSON_ARRAY:
        return CODEC_JSON_ARRAY;
    case JSON_STRING:
        return CODEC_JSON_TEXT;
    case JSON_INTEGER:
    case JSON_REAL:
        return CODEC_JSON_NUMBER;
    case JSON_TRUE:
    case JSON_FALSE:
        return CODEC_JSON_BOOL;
    case JSON_NULL:
        break;
    }
    return CODEC_JSON_NULL;
}

const struct codec_json *codec_json_get(const struct codec_json *j, const char *key)
{
    return from_jansson(json_object_get(to_jansson(j), key));
}

size_t codec_json_count(const struct codec_json *j)
{
    return json_is_object(to_jansson(j)) ? json_object_size(to_jansson(j))
                                         : json_array_size(to_jansson(j));
}

const struct codec_json *codec_json_at(const struct codec_json *j, size_t i)
{
    return from_jansson(json_array_get(to_jansson(j), i));
}

struct str codec_json_text(const struct codec_json *j)
{
    const char *p = json_string_value(to_jansson(j));
    return str_view(p, p ? json_string_length(to_jansson(j)) : 0);
}

double codec_json_number(const struct codec_json *j)
{
    return json_number_value(to_jansson(j));
}

uint64_t codec_json_u64(const struct codec_json *j)
{
    if (json_is_integer(to_jansson(j)))
        return json_integer_value(to_jansson(j)) > 0 ? (uint64_t)json_integer_value(to_jansson(j))
                                                     : 0;
    double d = json_real_value(to_jansson(j));
    return d > 0 && d < 1.8e19 ? (uint64_t)d : 0;
}

bool codec_json_bool(const struct codec_json *j)
{
    return json_is_true(to_jansson(j));
}

bool codec_json_eq(const struct codec_json *a, const struct codec_json *b)
{
    return json_equal(to_jansson(a), to_jansson(b)) != 0;
}

bool codec_json_next(const struct codec_json *j, void **at, struct str *out_key,
                     const struct codec_json **out_value)
{
    *at = *at ? json_object_iter_next(to_jansson(j), *at) : json_object_iter(to_jansson(j));
    if (*at == NULL)
        return false;
    *out_key = str_of(json_object_iter_key(*at));
    *out_value = from_jansson(json_object_iter_value(*at));
    return true;
}

static bool is_plain(uint8_t c)
{
    return c >= ' ' && c <= '~' && c != '"' && c != '\\';
}

/* A client may choose megabytes of control characters for its filters, and printf is too slow for them. */
static void put_escaped(struct buf *b, uint32_t code)
{
    char text[sizeof "\\u0000"] = "\\u";
    hex_format((uint8_t[]){(uint8_t)(code >> 8), (uint8_t)code}, 2, text + 2);
    buf_put(b, text, sizeof text - 1);
}

void codec_json_put(struct buf *b, struct str s)
{
    uint32_t code;
    buf_put_u8(b, '"');
    for (size_t i = 0, n; i < s.n; i += n) {
        for (n = 0; i + n < s.n && is_plain((uint8_t)s.p[i + n]);)
            n++;
        buf_put(b, s.p + i, n);
        if (n > 0)
            continue;
        n = escape_next(str_view(s.p + i, s.n - i), &code);
        if (code == '"' || code == '\\')
            buf_put(b, (char[]){'\\', (char)code}, 2);
        else if (escape_is_safe(code))
            buf_put(b, s.p + i, n);
        else
            put_escaped(b, code);
    }
    buf_put_u8(b, '"');
}

bool codec_json_base64_decode(struct str s, struct buf *out)
{
    return base64_parse_to_buf(s, BASE64_LENIENT, out);
}

void codec_json_put_base64(struct buf *b, struct str s)
{
    buf_put_u8(b, '"');
    base64_put(b, s, BASE64_PADDED);
    buf_put_u8(b, '"');
}

void codec_json_put_payload(struct buf *b, struct str payload, size_t bytes_max)
{
    size_t n = payload.n < bytes_max ? payload.n : bytes_max;
    while (n < payload.n && n > 0 && (payload.p[n] & 0xC0) == 0x80)
        n--; /* do not cut within a UTF-8 character */
    payload.n = n;
    if (str_is_utf8_text(payload)) {
        buf_put_str(b, STR("\"payload\":"));
        codec_json_put(b, payload);
    } else {
        buf_put_str(b, STR("\"payloadBase64\":"));
        codec_json_put_base64(b, payload);
    }
}

/* The library passes whole characters, and escapes only those below U+0020. */
static int on_dump(const char *p, size_t size, void *arg)
{
    uint32_t code;
    for (size_t i = 0, n; i < size; i += n) {
        n = escape_next(str_view(p + i, size - i), &code);
        if (escape_is_safe(code))
            buf_put(arg, p + i, n);
        else
            put_escaped(arg, code);
    }
    return 0;
}

void codec_json_print(const struct codec_json *j, struct buf *b)
{
    if (j != NULL)
        (void)json_dump_callback(to_jansson(j), on_dump, b,
                                 JSON_COMPACT | JSON_SORT_KEYS | JSON_ENCODE_ANY);
}
