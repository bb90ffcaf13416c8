/* The kinds of lines of an import.  SPDX-License-Identifier: Apache-2.0
 *
 * A line may also have the members that the lists of the API return. */
#include "ctl/import_line.h"

#include <stdio.h>

#include "codec/json_schema.h"
#include "codec/props_json.h"
#include "ctl/json.h"

#define FAIL(why, ...) (snprintf(why, CODEC_JSON_ERROR_MAX, __VA_ARGS__), false)

struct line_request {
    struct buf param[countof((struct ctl_call){0}.param)];
    size_t param_count;
    struct buf body;
};

static struct buf *param_begin(struct line_request *req, const char *name)
{
    must(req->param_count < countof(req->param));
    struct buf *b = &req->param[req->param_count++];
    buf_printf(b, "%s: ", name);
    return b;
}

static bool name_check(const struct codec_json *j, const char *key, char why[CODEC_JSON_ERROR_MAX])
{
    struct str s = text_of(j, key);
    return (s.n > 0 && s.n <= UINT16_MAX && !memchr(s.p, 0, s.n)) ||
           FAIL(why, "\"%s\" is missing, empty, too long or has U+0000", key);
}

/* ---- retained messages ---- */

static const struct codec_json_member retained_schema[] = {
    {"kind", CODEC_JSON_T_IGNORED, 0},
    {"topic", CODEC_JSON_T_TEXT, 0},
    {"qos", CODEC_JSON_T_NUMBER, 2},
    {"expirySeconds", CODEC_JSON_T_NUMBER, UINT32_MAX},
    {"payload", CODEC_JSON_T_TEXT, 0},
    {"payloadBase64", CODEC_JSON_T_TEXT, 0},
    {"properties", CODEC_JSON_T_OBJECT, 0},
    {"bytes", CODEC_JSON_T_IGNORED, 0},
    {"retainedAt", CODEC_JSON_T_IGNORED, 0},
    {"publisher", CODEC_JSON_T_IGNORED, 0},
    {0},
};

/* Appends "payload" or the decoded "payloadBase64".  Returns false for both at once or bad
 * Base64. */
static bool payload_read(const struct codec_json *j, struct buf *out)
{
    struct str text = text_of(j, "payload"), bytes = text_of(j, "payloadBase64");
    buf_put_str(out, text);
    return !bytes.p || (!text.p && codec_json_base64_decode(bytes, out));
}

static bool retained_check(const struct codec_json *j, char why[CODEC_JSON_ERROR_MAX])
{
    struct buf scratch = {0};
    const struct codec_json *props = GET(j, "properties");
    bool is_valid = name_check(j, "topic", why);
    if (is_valid && (!payload_read(j, &scratch) || scratch.n == 0))
        is_valid = FAIL(why, "it needs \"payload\" or \"payloadBase64\", and not an empty one");
    if (is_valid && codec_json_count(props) > 0)
        is_valid = codec_props_from_json(props, &scratch, why);
    buf_deinit(&scratch);
    return is_valid;
}

static void retained_build(const struct codec_json *j, struct line_request *req)
{
    unsigned expiry = (unsigned)number_of(j, "expirySeconds");
    buf_put_str(param_begin(req, "topic"), text_of(j, "topic"));
    buf_printf(param_begin(req, "qos"), "%u", (unsigned)number_of(j, "qos"));
    buf_put_str(param_begin(req, "client_type"), STR("bilrostctl"));
    if (expiry > 0)
        buf_printf(param_begin(req, "expiry_seconds"), "%u", expiry);
    if (codec_json_count(GET(j, "properties")) > 0)
        codec_json_print(GET(j, "properties"), param_begin(req, "mqtt_properties"));
    (void)payload_read(j, &req->body);
}

/* ---- subscriptions ---- */

static const struct codec_json_member subscription_schema[] = {
    {"kind", CODEC_JSON_T_IGNORED, 0},
    {"clientId", CODEC_JSON_T_TEXT, 0},
    {"topicFilter", CODEC_JSON_T_TEXT, 0},
    {"qos", CODEC_JSON_T_NUMBER, 2},
    {"noLocal", CODEC_JSON_T_BOOL, 0},
    {"retainAsPublished", CODEC_JSON_T_BOOL, 0},
    {"subscriptionId", CODEC_JSON_T_NUMBER, 268435455},
    {"persistent", CODEC_JSON_T_IGNORED, 0},
    {"online", CODEC_JSON_T_IGNORED, 0},
    {0},
};

static bool subscription_check(const struct codec_json *j, char why[CODEC_JSON_ERROR_MAX])
{
    return name_check(j, "clientId", why) && name_check(j, "topicFilter", why);
}

static void subscription_build(const struct codec_json *j, struct line_request *req)
{
    buf_put_str(param_begin(req, "client_id"), text_of(j, "clientId"));
    buf_put_u8(&req->body, '{');
    codec_json_put(&req->body, text_of(j, "topicFilter"));
    buf_printf(&req->body, ":{\"qos\":%u,\"subId\":%u,\"noLocal\":%s,\"retainAsPublished\":%s}}",
               (unsigned)number_of(j, "qos"), (unsigned)number_of(j, "subscriptionId"),
               codec_json_bool(GET(j, "noLocal")) ? "true" : "false",
               codec_json_bool(GET(j, "retainAsPublished")) ? "true" : "false");
}

/* ---- users and roles ---- */

static const struct codec_json_member user_schema[] = {
    {"kind", CODEC_JSON_T_IGNORED, 0},        {"name", CODEC_JSON_T_TEXT, 0},
    {"password", CODEC_JSON_T_TEXT, 0},       {"disabled", CODEC_JSON_T_BOOL, 0},
    {"tenant", CODEC_JSON_T_TEXT, 0},         {"operator", CODEC_JSON_T_TEXT, 0},
    {"roles", CODEC_JSON_T_LINES, 0},         {"rules", CODEC_JSON_T_LINES, 0},
    {"hasPassword", CODEC_JSON_T_IGNORED, 0}, {0},
};

static const struct codec_json_member role_schema[] = {
    {"kind", CODEC_JSON_T_IGNORED, 0},
    {"name", CODEC_JSON_T_TEXT, 0},
    {"rules", CODEC_JSON_T_LINES, 0},
    {0},
};

static bool account_check(const struct codec_json *j, char why[CODEC_JSON_ERROR_MAX])
{
    return name_check(j, "name", why);
}

/* Members that the line does not have are removed from the user. */
static void user_build(const struct codec_json *j, struct line_request *req)
{
    buf_put_str(param_begin(req, "user_id"), text_of(j, "name"));
    buf_put_str(param_begin(req, "create"), STR("if-missing"));
    for (const struct codec_json_member *m = user_schema; m->name; m++) {
        if (m->type == CODEC_JSON_T_IGNORED || strcmp(m->name, "name") == 0)
            continue;
        buf_printf(&req->body, "%s\"%s\":", req->body.n ? "," : "{", m->name);
        if (GET(j, m->name))
            codec_json_print(GET(j, m->name), &req->body);
        else
            buf_put_str(&req->body, STR("null"));
    }
    buf_put_u8(&req->body, '}');
}

static void role_build(const struct codec_json *j, struct line_request *req)
{
    const struct codec_json *rules = GET(j, "rules");
    buf_put_str(param_begin(req, "role_id"), text_of(j, "name"));
    for (size_t i = 0; i < codec_json_count(rules); i++)
        buf_printf(&req->body, "%.*s\n", STR_ARG(codec_json_text(codec_json_at(rules, i))));
}

/* ---- tenants ---- */

static const struct codec_json_member tenant_schema[] = {
    {"kind", CODEC_JSON_T_IGNORED, 0},
    {"name", CODEC_JSON_T_TEXT, 0},
    {"settings", CODEC_JSON_T_OBJECT, 0},
    {0},
};

/* Values that the line does not have are reset. */
static void tenant_build(const struct codec_json *j, struct line_request *req)
{
    buf_put_str(param_begin(req, "tenant_id"), text_of(j, "name"));
    buf_put_str(param_begin(req, "create"), STR("if-missing"));
    buf_put_str(param_begin(req, "replace"), STR("true"));
    if (codec_json_count(GET(j, "settings")) > 0)
        codec_json_print(GET(j, "settings"), &req->body);
}

/* ---- lines ---- */

static const struct kind {
    const char *name, *method, *path;
    const struct codec_json_member *schema;
    bool (*check)(const struct codec_json *j, char why[CODEC_JSON_ERROR_MAX]);
    void (*build)(const struct codec_json *j, struct line_request *req);
} kinds[] = {
    {"retained", "POST", "/retain", retained_schema, retained_check, retained_build},
    {"subscription", "PUT", "/session/inbox", subscription_schema, subscription_check,
     subscription_build},
    {"role", "PUT", "/role", role_schema, account_check, role_build},
    {"user", "PUT", "/user", user_schema, account_check, user_build},
    {"tenant", "PUT", "/tenant", tenant_schema, account_check, tenant_build},
};

static const struct kind *kind_find(const struct codec_json *line)
{
    for (size_t i = 0; i < countof(kinds); i++)
        if (str_eq(text_of(line, "kind"), str_of(kinds[i].name)))
            return &kinds[i];
    return NULL;
}

bool ctl_import_line_check(const struct codec_json *line, char why[CODEC_JSON_ERROR_MAX])
{
    const struct kind *kind = kind_find(line);
    if (!kind)
        return FAIL(why, "\"kind\" must be retained, subscription, role, user or tenant");
    return codec_json_check(line, kind->schema, why) && kind->check(line, why);
}

int ctl_import_line_send(const struct ctl_options *o, const struct codec_json *line,
                         bool is_check_only)
{
    const struct kind *kind = kind_find(line);
    struct line_request req = {.param_count = 0};
    struct buf answer = {0};
    must(kind != NULL);
    if (kind->build != tenant_build)
        buf_put_str(param_begin(&req, "tenant_id"), str_of(o->tenant));
    if (is_check_only)
        buf_put_str(param_begin(&req, "check_only"), STR("true"));
    kind->build(line, &req);
    struct ctl_call c = {kind->method, kind->path, {0}, buf_str(&req.body)};
    for (size_t i = 0; i < req.param_count; i++) {
        buf_put_u8(&req.param[i], 0);
        c.param[i] = (const char *)req.param[i].p;
    }
    int r = ctl_call(o, &c, &answer);
    /* A line that only has to wait for the end of an upgrade is not invalid. */
    if (r == CTL_EXIT_REFUSED && is_check_only &&
        !str_has_prefix(buf_str(&answer), STR("this needs all nodes upgraded")))
        r = CTL_EXIT_DAMAGED;
    for (size_t i = 0; i < req.param_count; i++)
        buf_deinit(&req.param[i]);
    buf_deinit(&req.body);
    buf_deinit(&answer);
    return r;
}
