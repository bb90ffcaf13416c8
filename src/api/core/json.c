/* Writes and reads JSON.  SPDX-License-Identifier: Apache-2.0 */
#include "api/core/core_priv.h"

void api_put_key(struct buf *b, const char *name)
{
    if (b->n && b->p[b->n - 1] != '{' && b->p[b->n - 1] != '[')
        buf_put_u8(b, ',');
    if (name)
        buf_printf(b, "\"%s\":", name);
}

void api_put_object(struct buf *b, const char *name)
{
    api_put_json(b, name, STR("{"));
}

void api_put_array(struct buf *b, const char *name)
{
    api_put_json(b, name, STR("["));
}

void api_put_json(struct buf *b, const char *name, struct str json)
{
    api_put_key(b, name);
    buf_put_str(b, json);
}

void api_put_text(struct buf *b, const char *name, struct str v)
{
    api_put_key(b, name);
    codec_json_put(b, v);
}

void api_put_number(struct buf *b, const char *name, uint64_t v)
{
    api_put_key(b, name);
    buf_printf(b, "%llu", (unsigned long long)v);
}

void api_put_bool(struct buf *b, const char *name, bool v)
{
    api_put_json(b, name, v ? STR("true") : STR("false"));
}

void api_put_uuid(struct buf *b, const char *name, const struct uuid *v)
{
    char text[UUID_TEXT];
    uuid_format(v, text);
    api_put_text(b, name, str_of(text));
}

void api_put_list(struct buf *b, const char *name, const struct buf *elements)
{
    api_put_key(b, name);
    buf_printf(b, "[%.*s]", STR_ARG(buf_str(elements)));
}

void api_put_incomplete(struct buf *b, const struct buf *unanswered)
{
    if (unanswered->n)
        api_put_list(b, "incomplete", unanswered);
}

struct codec_json *api_json_parse(struct str text)
{
    char why[CODEC_JSON_ERROR_MAX];
    return codec_json_parse(text, why);
}
