/* Checks the answers of the admin API.  SPDX-License-Identifier: Apache-2.0
 *
 * The getters of JSON take a missing member for an empty one. Without this check, {} would be a
 * cluster without alarms, or a backup without ranges. */
#include "ctl/core/answer.h"

#include "codec/json.h"
#include "http/admin.h"

enum form { TEXT, BYTES, OBJECT, ARRAY };

/* Other requests get a word or a sentence. */
static const struct shape {
    const char *method, *path;
    enum form form;
    /* BYTES: the content type. Otherwise the members that each release sends in the object, or in
     * each item of the array; "*": at least one. */
    const char *detail;
} shapes[] = {
    {"GET", "/status", OBJECT, "id nodes ranges alarms"},
    {"GET", "/alarms", OBJECT, "alarms"},
    {"GET", "/top", OBJECT, "nodes clients topics"},
    {"GET", "/retain", OBJECT, "messages"},
    {"DELETE", "/retain", OBJECT, "removed"},
    {"GET", "/session", OBJECT, "tenantId metadata"},
    {"DELETE", "/session", OBJECT, "removed"},
    {"GET", "/session/absent", OBJECT, "sessions queued"},
    {"GET", "/sessions", OBJECT, "sessions"},
    {"GET", "/session/inbox", OBJECT, "topicFilters"},
    {"GET", "/queues", OBJECT, "queues"},
    {"GET", "/queue", OBJECT, "queued messages"},
    {"DELETE", "/queue", OBJECT, "purged"},
    {"GET", "/queue/named", OBJECT, "queued definition"},
    {"POST", "/queue/rewind", OBJECT, "rewound"},
    {"POST", "/queue/retry", OBJECT, "from retried expired unfit"},
    {"POST", "/queue/skip", OBJECT, "skipped"},
    {"GET", "/connectors", OBJECT, "connectors"},
    {"GET", "/connector", OBJECT, "definition hosts state"},
    {"POST", "/connector/preview", OBJECT, "result records"},
    {"POST", "/connector/test", OBJECT, "id"},
    {"GET", "/store/damage", OBJECT, "nodes"},
    {"POST", "/store/scrub", OBJECT, "nodes"},
    {"POST", "/store/salvage", OBJECT, "nodes"},
    {"GET", "/drops", OBJECT, "drops"},
    {"DELETE", "/drops/alarms", OBJECT, "acknowledged"},
    {"DELETE", "/kill", OBJECT, "killed"},
    {"GET", "/subs", OBJECT, "subscriptions"},
    {"GET", "/explain", OBJECT, "reaches why"},
    {"GET", "/trace", BYTES, "application/x-ndjson"},
    {"GET", "/users", OBJECT, "accounts"},
    {"GET", "/user", OBJECT, "name"},
    {"GET", "/roles", OBJECT, "accounts"},
    {"GET", "/bans", OBJECT, "bans"},
    {"GET", "/tenants", OBJECT, "tenants"},
    {"GET", "/tenant", OBJECT, "tenantId settings"},
    {"GET", "/cluster", OBJECT, "nodes"},
    {"GET", "/cluster/recovery", OBJECT, "settled complete forgotten lost ranges cluster"},
    {"GET", "/cluster/keyring", OBJECT, "keys"},
    {"GET", "/cluster/ca", BYTES, "application/x-pem-file"},
    {"GET", "/format", OBJECT, "dataFormat held"},
    {"GET", "/services", ARRAY, ""},
    {"GET", "/service/landscape", ARRAY, "id"},
    {"GET", "/service/traffic", OBJECT, ""},
    {"GET", "/stores", ARRAY, ""},
    {"GET", "/store/landscape", ARRAY, "id"},
    {"GET", "/store/ranges", ARRAY, "id state"},
    {"GET", "/store/balancer", OBJECT, "*"},
    {"POST", "/store/balancer/dry-run", OBJECT, "steps"},
    {"GET", "/store/balancer/log", OBJECT, "steps"},
    {"GET", "/drain", ARRAY, "node mark"},
    {"GET", "/rebalance", OBJECT, "nodes even"},
    {"POST", "/rebalance", OBJECT, "nodes even"},
    {"POST", "/backup", OBJECT, "id createdAt ranges"},
    {"GET", "/backup", BYTES, "application/octet-stream"},
    {"GET", "/foundings", ARRAY, "id"},
    {"POST", "/founding/seal", OBJECT, "id createdAt ranges"},
    {"POST", "/restore", OBJECT, "id"},
    {"PUT", "/restore", OBJECT, "id"},
    {"PUT", "/restore/end", OBJECT, "id"},
};

bool ctl_answer_is_of_node(const struct http_answer *a)
{
    return http_answer_header(a, "req_id").n > 0 || http_answer_header(a, HTTP_ADMIN_LENGTH).n > 0;
}

static struct shape shape_of(const char *method, const char *path)
{
    for (size_t i = 0; i < countof(shapes); i++)
        if (strcmp(shapes[i].method, method) == 0 && strcmp(shapes[i].path, path) == 0)
            return shapes[i];
    return (struct shape){method, path, TEXT, "text/plain"};
}

static bool has_members(const struct codec_json *j, const char *names)
{
    char key[32];
    for (struct str rest = str_of(names), name; rest.n > 0 && str_next(&rest, ' ', &name);) {
        str_copy(key, sizeof key, name);
        if (key[0] == '*' ? codec_json_count(j) == 0 : !codec_json_get(j, key))
            return false;
    }
    return true;
}

static const char *json_fault(const struct shape *shape, struct str body)
{
    char ignored[CODEC_JSON_ERROR_MAX];
    struct codec_json *j = codec_json_parse(body, ignored);
    if (!j)
        return "the answer is cut off, or is not JSON";
    bool is_array = shape->form == ARRAY;
    bool is_whole = codec_json_kind(j) == (is_array ? CODEC_JSON_ARRAY : CODEC_JSON_OBJECT);
    for (size_t i = 0; is_whole && i < (is_array ? codec_json_count(j) : 1); i++)
        is_whole = has_members(is_array ? codec_json_at(j, i) : j, shape->detail);
    codec_json_free(j);
    return is_whole ? NULL : "the answer is incomplete";
}

const char *ctl_answer_fault(const char *method, const char *path, const struct http_answer *a)
{
    struct shape shape = shape_of(method, path);
    uint64_t len;
    if (a->status != 200 || !ctl_answer_is_of_node(a))
        return "this is not the admin API: another server has answered";
    if (str_to_u64(http_answer_header(a, HTTP_ADMIN_LENGTH), &len) && len != a->body.n)
        return "the answer was cut off or changed on its way";
    if (shape.form >= OBJECT)
        return json_fault(&shape, buf_str(&a->body));
    if (!str_has_prefix(http_answer_header(a, "Content-Type"), str_of(shape.detail)) ||
        (shape.form == TEXT && (a->body.n == 0 || strchr("<{[", a->body.p[0]))))
        return "the answer does not belong to this request";
    return NULL;
}
