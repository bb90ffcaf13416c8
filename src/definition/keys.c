/* Checks and converts the values of a definition.  SPDX-License-Identifier: Apache-2.0 */
#include "definition/keys.h"

#include <stdarg.h>

#include "base/quantity.h"
#include "base/text.h"
#include "codec/mqtt.h"
#include "codec/topic.h"

bool definition_fail(char out_error[DEFINITION_ERROR_MAX], const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    (void)vsnprintf(out_error, DEFINITION_ERROR_MAX, fmt, args);
    va_end(args);
    return false;
}

bool definition_name_check(struct str name, size_t len_max, char out_error[DEFINITION_ERROR_MAX])
{
    return (name.n <= len_max && codec_topic_is_queue_name(name)) ||
           definition_fail(out_error,
                           "a name has 1 to %zu letters, digits and the characters _ - .", len_max);
}

/* ---- one value ---- */

static bool is_choice(const struct definition_key *k, struct str text)
{
    struct str rest = str_of(k->choices), choice;
    while (str_next(&rest, '|', &choice))
        if (str_eq(choice, text))
            return true;
    return k->choices[0] == 0;
}

static bool text_put(const struct definition_key *k, const struct codec_json *value,
                     struct buf *out, char *error)
{
    struct str text = codec_json_text(value);
    if (text.n == 0 || text.n > DEFINITION_TEXT_MAX || !str_is_utf8(text) ||
        codec_mqtt_has_control(text))
        return definition_fail(error, "%s must be %s of 1 to %d bytes without control characters",
                               k->name, k->type == DEFINITION_LIST ? "texts" : "one text",
                               DEFINITION_TEXT_MAX);
    if (!is_choice(k, text))
        return definition_fail(error, "%s must be one of %s", k->name, k->choices);
    codec_json_put(out, text);
    return true;
}

static bool list_put(const struct definition_key *k, const struct codec_json *value,
                     struct buf *out, char *error)
{
    bool is_list = codec_json_kind(value) == CODEC_JSON_ARRAY;
    size_t count = is_list ? codec_json_count(value) : 1;
    if (count > DEFINITION_LIST_MAX)
        return definition_fail(error, "%s has more than %d values", k->name, DEFINITION_LIST_MAX);
    buf_put_u8(out, '[');
    for (size_t i = 0; i < count; i++) {
        buf_put_str(out, i ? STR(",") : STR(""));
        if (!text_put(k, is_list ? codec_json_at(value, i) : value, out, error))
            return false;
    }
    buf_put_u8(out, ']');
    return true;
}

static bool number_parse(enum definition_type type, struct str text, uint64_t *out)
{
    if (type == DEFINITION_BYTES)
        return quantity_size_parse(text, out);
    if (type == DEFINITION_SECONDS)
        return quantity_duration_parse(text, USEC_SEC, out);
    if (type == DEFINITION_NUMBER)
        return str_to_u64(text, out);
    *out = str_eq(text, STR("true"));
    return *out || str_eq(text, STR("false"));
}

static bool number_put(const struct definition_key *k, const struct codec_json *value,
                       struct buf *out, char *error)
{
    struct buf printed = {0};
    uint64_t n = 0;
    if (codec_json_kind(value) == CODEC_JSON_TEXT)
        buf_put_str(&printed, codec_json_text(value));
    else
        codec_json_print(value, &printed);
    bool is_valid = number_parse(k->type, buf_str(&printed), &n);
    buf_deinit(&printed);
    if (k->type == DEFINITION_BOOL) {
        buf_put_str(out, n ? STR("true") : STR("false"));
        return is_valid || definition_fail(error, "%s must be true or false", k->name);
    }
    buf_printf(out, "%llu", (unsigned long long)n);
    return (is_valid && n >= k->min && n <= k->max) ||
           definition_fail(error, "%s must be a number from %llu to %llu%s", k->name,
                           (unsigned long long)k->min, (unsigned long long)k->max,
                           k->type == DEFINITION_BYTES     ? " bytes, such as 64K or 10G"
                           : k->type == DEFINITION_SECONDS ? " seconds, such as 90s, 2h or 7d"
                                                           : "");
}

/* ---- all values ---- */

static bool key_check(const struct definition_table *t, struct str name, char *error)
{
    const char *similar = NULL;
    for (const struct definition_key *k = t->key; k < t->key + t->count; k++) {
        if (!(k->kinds & t->kind))
            continue;
        if (str_eq(name, str_of(k->name)))
            return true;
        if (!similar && text_edit_distance(name, str_of(k->name)) <= 2)
            similar = k->name;
    }
    name.n = name.n < DEFINITION_NAME_MAX ? name.n : DEFINITION_NAME_MAX;
    return definition_fail(error, "there is no key %.*s%s%s%s", STR_ARG(name),
                           similar ? "; did you mean " : "", similar ? similar : "",
                           similar ? "?" : "");
}

static bool is_removal(const struct codec_json *value)
{
    enum codec_json_kind kind = codec_json_kind(value);
    return kind == CODEC_JSON_NULL || (kind == CODEC_JSON_TEXT && codec_json_text(value).n == 0) ||
           (kind == CODEC_JSON_ARRAY && codec_json_count(value) == 0);
}

bool definition_merge(const struct definition_table *t, const struct codec_json *old,
                      const struct codec_json *patch, struct buf *out,
                      char out_error[DEFINITION_ERROR_MAX])
{
    const struct codec_json *value;
    const char *comma = "";
    struct str name;
    for (void *at = NULL; codec_json_next(patch, &at, &name, &value);)
        if (!key_check(t, name, out_error))
            return false;
    buf_put_u8(out, '{');
    for (const struct definition_key *k = t->key; k < t->key + t->count; k++) {
        value = codec_json_get(codec_json_get(patch, k->name) ? patch : old, k->name);
        if (!(k->kinds & t->kind) || !value || is_removal(value))
            continue;
        buf_printf(out, "%s\"%s\":", comma, k->name);
        comma = ",";
        if (!(k->type == DEFINITION_TEXT   ? text_put
              : k->type == DEFINITION_LIST ? list_put
                                           : number_put)(k, value, out, out_error))
            return false;
    }
    buf_put_u8(out, '}');
    return true;
}

void definition_read(const struct definition_table *t, const struct codec_json *j, void *out)
{
    for (const struct definition_key *k = t->key; k < t->key + t->count; k++) {
        const struct codec_json *value = codec_json_get(j, k->name);
        struct str preset = str_of(k->preset[0] ? k->preset : NULL);
        void *field = (char *)out + k->offset;
        uint64_t number = 0;
        if (!(k->kinds & t->kind))
            continue;
        if (k->type >= DEFINITION_BOOL && preset.n > 0)
            must(number_parse(k->type, preset, &number));
        if (k->type == DEFINITION_TEXT)
            *(struct str *)field = value ? codec_json_text(value) : preset;
        else if (k->type == DEFINITION_LIST)
            *(const struct codec_json **)field = value;
        else if (k->type == DEFINITION_BOOL)
            *(bool *)field = value ? codec_json_bool(value) : number != 0;
        else
            *(uint64_t *)field = value ? codec_json_u64(value) : number;
    }
}
