/* The definition of a connector.  SPDX-License-Identifier: Apache-2.0 */
#include "definition/connector.h"

#include "base/hash.h"
#include "codec/topic.h"
#include "mapping/mapping.h"

enum {
    MQTT = DEFINITION_MQTT,
    HTTP = DEFINITION_HTTP,
    KAFKA = DEFINITION_KAFKA,
    POSTGRESQL = DEFINITION_POSTGRESQL,
    ALL = MQTT | HTTP | KAFKA | POSTGRESQL,
};

static const struct definition_key keys[] = {
#define X(name, type, field, kinds, preset, min, max, choices)                                     \
    {name,                                                                                         \
     DEFINITION_##type,                                                                            \
     offsetof(struct definition_connector, field),                                                 \
     kinds,                                                                                        \
     preset,                                                                                       \
     min,                                                                                          \
     max,                                                                                          \
     choices},
#include "definition/connector.def"
#undef X
};

static struct definition_table table_of(const struct codec_json *j)
{
    static const char *const name[] = {"mqtt", "http", "kafka", "postgresql"};
    struct definition_table t = {keys, countof(keys), 0};
    for (unsigned i = 0; i < countof(name); i++)
        if (str_eq(codec_json_text(codec_json_get(j, "kind")), str_of(name[i])))
            t.kind = 1u << i;
    return t;
}

struct definition_table definition_connector_keys(void)
{
    return (struct definition_table){keys, countof(keys), ALL};
}

static struct codec_json *parse(struct str text)
{
    char ignored[CODEC_JSON_ERROR_MAX];
    return codec_json_parse(text, ignored);
}

void definition_connector_init(struct definition_connector *c, struct str text)
{
    *c = (struct definition_connector){.json = text.n > 0 ? parse(text) : NULL};
    struct definition_table t = table_of(c->json);
    c->kind = t.kind;
    definition_read(&t, c->json, c);
}

void definition_connector_deinit(struct definition_connector *c)
{
    c->json = codec_json_free(c->json);
}

bool definition_connector_is_single(const struct definition_connector *c)
{
    return c->kind == HTTP && c->batch_max == 1 && c->measurement.n == 0;
}

struct mapping *definition_connector_mapping_new(const struct definition_connector *c,
                                                 char out_error[DEFINITION_ERROR_MAX])
{
    struct definition_table t = table_of(c->json);
    struct mapping_conf conf = {.fields = c->fields,
                                .conditions = c->conditions,
                                .tags = c->tags,
                                .each = c->each,
                                .body = c->body,
                                .measurement = c->measurement,
                                .content_type = c->content_type,
                                .is_for_table = c->kind == POSTGRESQL,
                                .is_single = definition_connector_is_single(c)};
    bool is_known = c->kind != 0 ? definition_keys_check(&t, c->json, out_error)
                                 : definition_fail(out_error, "its kind is unknown");
    return is_known ? mapping_new(&conf, out_error) : NULL;
}

bool definition_connector_has_later_key(const struct codec_json *j)
{
    static const char *const key[] = {"urlFile", "maxPause",    "contentType", "proxy",
                                      "field",   "where",       "each",        "batchWait",
                                      "body",    "measurement", "tag"};
    for (size_t i = 0; i < countof(key); i++)
        if (codec_json_get(j, key[i]))
            return true;
    return codec_json_get(j, "onConflict") || codec_json_get(j, "maxRetryAfter") ||
           (codec_json_get(j, "maxRate") && table_of(j).kind == HTTP);
}

/* ---- addresses ---- */

static bool has(struct str text, const char *part)
{
    return text.n > 0 && memmem(text.p, text.n, part, strlen(part));
}

/* The part of a URL between :// and the path. */
static struct str authority_of(struct str url)
{
    const char *from = url.n > 0 ? memmem(url.p, url.n, "://", 3) : NULL, *end = url.p + url.n;
    if (!from)
        return STR("");
    const char *to = from += 3;
    while (to < end && *to != '/' && *to != '?')
        to++;
    return str_view(from, (size_t)(to - from));
}

bool definition_address_parse(struct str url, struct definition_address *out)
{
    static const struct {
        const char *prefix;
        uint16_t port;
    } scheme[] = {{"mqtt://", 1883}, {"mqtts://", 8883}, {"ws://", 80}, {"wss://", 443}};
    size_t i = 0;
    while (i < countof(scheme) && !str_has_prefix(url, str_of(scheme[i].prefix)))
        i++;
    struct str rest = authority_of(url), host;
    if (i == countof(scheme) || rest.n == 0 || has(rest, "@") || has(url, " "))
        return false;
    struct str path = str_view(rest.p + rest.n, (size_t)(url.p + url.n - rest.p) - rest.n);
    uint64_t port = scheme[i].port;
    if (rest.p[0] == '[') {
        struct str before_colon;
        rest = str_view(rest.p + 1, rest.n - 1);
        if (!str_next(&rest, ']', &host) || !str_next(&rest, ':', &before_colon) || before_colon.n)
            return false;
    } else {
        (void)str_next(&rest, ':', &host);
    }
    if (rest.p && !str_to_u64(rest, &port))
        return false;
    *out = (struct definition_address){.host = host, .port = (uint16_t)port, .is_tls = i % 2};
    if (i >= 2)
        out->ws_path = path.n > 0 ? path : STR("/mqtt");
    return host.n > 0 && port > 0 && port <= UINT16_MAX && (i >= 2 || path.n <= 1);
}

/* ---- the checks of each kind: they return NULL, or what is wrong ---- */

static bool has_password(struct str url)
{
    struct str rest = authority_of(url), user;
    return (str_next(&rest, '@', &user) && rest.p && has(user, ":")) || has(url, "password=");
}

static enum mapping_url placeholders_of(const struct definition_connector *c, struct str url)
{
    char ignored[DEFINITION_ERROR_MAX];
    struct mapping *m = definition_connector_mapping_new(c, ignored);
    enum mapping_url result = m ? mapping_url_check(m, url) : MAPPING_URL_FIXED;
    mapping_free(m);
    return result;
}

static const char *http_url_check(const struct definition_connector *c, struct str url)
{
    bool is_tls = str_has_prefix(url, STR("https://"));
    if ((!is_tls && !str_has_prefix(url, STR("http://"))) || authority_of(url).n == 0 ||
        has(url, " "))
        return "url must be http://HOST/PATH or https://HOST/PATH";
    if (has(authority_of(url), "@"))
        return "secrets stay in files: write the header Authorization into a headersFile";
    if (has(authority_of(url), "{"))
        return "a field or {topic} may only be in the path or the query of the url";
    if (placeholders_of(c, url) == MAPPING_URL_UNKNOWN_FIELD)
        return "a name in braces in the url is neither a field nor topic";
    if (placeholders_of(c, url) == MAPPING_URL_VARIES && !definition_connector_is_single(c))
        return "a batch has several topics, so its url cannot have {topic} or a field";
    if (c->measurement.n > 0 && has(url, "precision=") && !has(url, "precision=n"))
        return "points have nanoseconds: remove precision from the url";
    return !is_tls && (c->ca_file.n || c->cert_file.n) ? "certificates need a url with https://"
                                                       : NULL;
}

static const char *postgresql_url_check(struct str url)
{
    if (!str_has_prefix(url, STR("postgresql://")) && !str_has_prefix(url, STR("postgres://")))
        return "url must be postgresql://USER@HOST/DATABASE";
    if (has_password(url))
        return "secrets stay in files: write the password into a passwordFile";
    return NULL;
}

static const char *mqtt_url_check(const struct definition_connector *c, struct str url)
{
    struct definition_address a;
    if (!definition_address_parse(url, &a))
        return "url must be HOST:PORT after mqtt://, mqtts://, ws:// or wss://; the login has "
               "the keys user and passwordFile";
    if (!a.is_tls && (c->ca_file.n || c->cert_file.n || c->alpn.n || c->server_name.n))
        return "certificates, alpn and serverName need a url with mqtts:// or wss://";
    return NULL;
}

const char *definition_connector_url_check(const struct definition_connector *c, struct str url)
{
    return c->kind == MQTT   ? mqtt_url_check(c, url)
           : c->kind == HTTP ? http_url_check(c, url)
                             : postgresql_url_check(url);
}

struct str definition_connector_url(const struct definition_connector *c, size_t i)
{
    return c->kind == MQTT ? definition_item(c->urls, i) : i == 0 ? c->url : STR("");
}

static const char *urls_check(const struct definition_connector *c)
{
    const char *why = NULL;
    if (c->url_file.n > 0)
        return c->urls || c->url.n
                   ? "a connector has url or urlFile; url= or urlFile= removes the other one"
                   : NULL;
    for (size_t i = 0; !why && (i == 0 || i < codec_json_count(c->urls)); i++)
        why = definition_connector_url_check(c, definition_connector_url(c, i));
    return why;
}

static const char *http_check(const struct definition_connector *c)
{
    if (c->content_type.n > 0 && !has(c->content_type, "/"))
        return "contentType must be a media type, such as application/json";
    if (codec_json_get(c->json, "ratePeriod") && c->rate_max == 0)
        return "ratePeriod needs a maxRate";
    if (c->proxy.n == 0)
        return c->proxy_login_file.n > 0 ? "proxyLoginFile needs a proxy" : NULL;
    if (has(c->proxy, "@"))
        return "secrets stay in files: write USER:PASSWORD into a proxyLoginFile";
    bool is_known = str_has_prefix(c->proxy, STR("http://")) ||
                    str_has_prefix(c->proxy, STR("https://")) ||
                    str_has_prefix(c->proxy, STR("socks5h://"));
    return is_known && has(authority_of(c->proxy), ":") && !has(c->proxy, " ")
               ? NULL
               : "proxy must be HOST:PORT after http://, https:// or socks5h://";
}

static const char *kafka_check(const struct definition_connector *c)
{
    char ignored[DEFINITION_ERROR_MAX];
    if (c->brokers.n == 0)
        return "Kafka needs brokers=HOST:PORT, or several with commas between them";
    return definition_name_check(c->topic, DEFINITION_NAME_MAX, ignored)
               ? NULL
               : "Kafka needs topic=NAME, with up to 128 letters, digits and the characters _ - .";
}

static const char *postgresql_check(const struct definition_connector *c)
{
    struct str rest = c->table, part;
    for (int i = 0; str_next(&rest, '.', &part); i++)
        if (i > 1 || part.n == 0 || part.n > 63)
            return "table must be NAME or SCHEMA.NAME, each with at most 63 bytes";
    return c->fields && codec_json_get(c->json, "payload")
               ? "with fields, the key payload has no effect: payload= removes it"
               : NULL;
}

static const char *mqtt_check(const struct definition_connector *c)
{
    if ((!c->urls && !c->url_file.n) || !c->rules)
        return "a bridge needs a url and a rule";
    if (c->state_topic.n && codec_topic_name_check(c->state_topic, NULL) != 0)
        return "stateTopic is not a topic for messages";
    return c->password_file.n && !c->user.n ? "passwordFile needs a user" : NULL;
}

static const char *kind_check(const struct definition_connector *c)
{
    if (c->kind != MQTT && !c->filters)
        return "the connector needs filter=FILTER, which selects its messages";
    if (has(c->url_file, "://") ||
        (str_has_prefix(c->secret_file, STR("whsec_")) && !has(c->secret_file, ".")))
        return "urlFile and secretFile take the name of a file, not its content";
    if (c->key_file.n && !c->cert_file.n)
        return "keyFile needs a certFile";
    if (c->local_password_file.n && !c->local_user.n)
        return "localPasswordFile needs a localUser";
    if (c->batch_wait_ms > 0 && c->batch_max == 1)
        return "batchWait needs a batch above 1";
    if (c->kind == KAFKA)
        return kafka_check(c);
    const char *why = c->kind == MQTT   ? mqtt_check(c)
                      : c->kind == HTTP ? http_check(c)
                                        : postgresql_check(c);
    return why ? why : urls_check(c);
}

/* ---- filters ---- */

static void item_put(struct buf *list, struct str text)
{
    buf_put_str(list, list->p[list->n - 1] == '[' ? STR("") : STR(","));
    codec_json_put(list, text);
}

/* Appends a JSON list of the filters that a bridge has on this side. */
static void rule_filters_put(const struct definition_connector *c, enum definition_side side,
                             struct buf *out)
{
    char ignored[DEFINITION_ERROR_MAX];
    struct definition_rules r;
    bool is_valid = definition_rules_init(&r, c->rules, ignored);
    buf_put_u8(out, '[');
    for (size_t i = 0; is_valid && i < r.count; i++)
        if (r.rule[i].is_from[side])
            item_put(out, buf_str(&r.rule[i].filter[side]));
    buf_put_u8(out, ']');
    definition_rules_deinit(&r);
}

uint64_t definition_connector_revision(const struct definition_connector *c)
{
    struct buf text = {0};
    codec_json_print(c->json, &text);
    uint64_t hash = hash_str(buf_str(&text), 0);
    buf_deinit(&text);
    return (hash >> 11 | 1) + definition_connector_has_later_key(c->json); /* exact in JSON */
}

void definition_connector_queue_put(const struct definition_connector *c, struct buf *out)
{
    buf_printf(out, "{\"revision\":%llu,", (unsigned long long)definition_connector_revision(c));
    buf_put_str(out, STR("\"singleReader\":true,\"user\":"));
    codec_json_put(out, c->local_user.n ? c->local_user : STR(""));
    buf_put_str(out, STR(",\"filter\":"));
    if (c->kind == MQTT)
        rule_filters_put(c, DEFINITION_LOCAL, out);
    else
        codec_json_print(c->filters, out);
    buf_put_u8(out, '}');
}

static struct codec_json *remote_filters_of(const struct definition_connector *c)
{
    struct buf text = {0};
    rule_filters_put(c, DEFINITION_REMOTE, &text);
    struct codec_json *list = parse(buf_str(&text));
    buf_deinit(&text);
    return list;
}

static bool list_has(const struct codec_json *list, struct str text)
{
    for (size_t i = 0; i < codec_json_count(list); i++)
        if (str_eq(definition_item(list, i), text))
            return true;
    return false;
}

/* Appends the latest remote filters that `old` had or remembered, and that c does not have. */
static void former_filters_put(const struct definition_connector *old,
                               const struct definition_connector *c, struct buf *out)
{
    struct codec_json *before = remote_filters_of(old), *now = remote_filters_of(c);
    const struct codec_json *lists[] = {before, old->former_filters};
    size_t count = 0;
    buf_put_str(out, STR(",\"formerFilter\":["));
    for (size_t k = 0; k < countof(lists); k++)
        for (size_t i = 0; i < codec_json_count(lists[k]); i++)
            if (!list_has(now, definition_item(lists[k], i)) && count++ < DEFINITION_LIST_MAX)
                item_put(out, definition_item(lists[k], i));
    buf_put_u8(out, ']');
    codec_json_free(before);
    codec_json_free(now);
}

/* ---- changing a definition ---- */

/* Checks the rules, and the queue that the connector would have. */
static bool queue_check(struct str name, const struct definition_connector *c, char *error)
{
    struct buf text = {0}, queue = {0}, queue_name = {0};
    struct definition_rules rules;
    buf_printf(&queue_name, DEFINITION_CONNECTOR_QUEUE "%.*s", STR_ARG(name));
    definition_connector_queue_put(c, &text);
    struct codec_json *patch = parse(buf_str(&text));
    text.n = 0;
    definition_dead_topic_put(&text, c->dead_letter_topic, buf_str(&queue_name));
    bool is_valid =
        definition_rules_init(&rules, c->rules, error) &&
        definition_queue_merge(buf_str(&queue_name), STR(""), patch, &queue, error) &&
        definition_dead_topic_check(buf_str(&text), codec_json_get(patch, "filter"), error);
    definition_rules_deinit(&rules);
    codec_json_free(patch);
    buf_deinit(&text);
    buf_deinit(&queue);
    buf_deinit(&queue_name);
    return is_valid;
}

/* Appends c with the keys that the operator does not choose. */
static bool complete(const struct definition_change *change, const struct definition_connector *old,
                     const struct definition_connector *c, struct buf *out, char *error)
{
    struct definition_table t = table_of(c->json);
    struct buf text = {0};
    buf_put_str(&text, STR("{\"tenant\":"));
    codec_json_put(&text, old->json ? old->tenant : change->tenant);
    if (old->json)
        buf_printf(&text, ",\"id\":\"%.*s\"", STR_ARG(old->id));
    else
        buf_printf(&text, ",\"id\":\"%016llx\"", (unsigned long long)change->id);
    if (c->kind == MQTT)
        former_filters_put(old, c, &text);
    buf_put_u8(&text, '}');
    struct codec_json *patch = parse(buf_str(&text));
    bool is_valid = definition_merge(&t, c->json, patch, out, error);
    codec_json_free(patch);
    buf_deinit(&text);
    return is_valid;
}

static bool patch_check(const struct definition_change *change,
                        const struct definition_connector *old, char *error)
{
    const struct codec_json *tenant = codec_json_get(change->patch, "tenant");
    unsigned kind = table_of(change->patch).kind;
    if (!old->json && kind == 0)
        return definition_fail(error, "the kind is mqtt, http, kafka or postgresql");
    if (old->json &&
        (old->kind == 0 || (codec_json_get(change->patch, "kind") && kind != old->kind)))
        return definition_fail(error, "the kind of a connector cannot change");
    if (tenant && !str_eq(codec_json_text(tenant), old->json ? old->tenant : change->tenant))
        return definition_fail(error,
                               "--tenant chooses the tenant of a new connector; it cannot change");
    return definition_name_check(change->name, DEFINITION_CONNECTOR_NAME_MAX, error);
}

/* A stored definition may have these mistakes. It keeps running, and takes edits of other keys. */
static bool texts_review(const struct definition_connector *c, const struct mapping *m,
                         const struct codec_json *patch, char *error)
{
    const struct {
        const char *key;
        struct str text;
        enum mapping_takes takes;
    } texts[] = {{"body", c->body, MAPPING_TAKES_SOURCES},
                 {"measurement", c->measurement, MAPPING_TAKES_SOURCES},
                 {"url", c->kind == HTTP ? c->url : STR(""), MAPPING_TAKES_FIELDS},
                 {"table", c->table, MAPPING_TAKES_NONE},
                 {"deadLetterTopic", c->dead_letter_topic, MAPPING_TAKES_NONE}};
    for (size_t i = 0; i < countof(texts); i++)
        if (codec_json_get(patch, texts[i].key) &&
            !mapping_braces_review(m, texts[i].key, texts[i].text, texts[i].takes, error))
            return false;

    bool has_condition = codec_json_get(patch, "where") || codec_json_get(patch, "field");
    return !has_condition || mapping_conditions_review(m, error);
}

bool definition_connector_merge(const struct definition_change *change, struct buf *out,
                                char out_error[DEFINITION_ERROR_MAX])
{
    struct definition_connector old, c;
    struct buf merged = {0};
    definition_connector_init(&old, change->old);
    struct definition_table t = table_of(old.json ? old.json : change->patch);
    bool is_valid = patch_check(change, &old, out_error) &&
                    definition_merge(&t, old.json, change->patch, &merged, out_error);
    definition_connector_init(&c, is_valid ? buf_str(&merged) : STR(""));
    struct mapping *mapping = is_valid ? definition_connector_mapping_new(&c, out_error) : NULL;
    is_valid = mapping != NULL && texts_review(&c, mapping, change->patch, out_error);
    mapping_free(mapping);
    const char *why = is_valid ? kind_check(&c) : NULL;
    if (why)
        is_valid = definition_fail(out_error, "%s", why);
    is_valid = is_valid && queue_check(change->name, &c, out_error) &&
               complete(change, &old, &c, out, out_error);
    definition_connector_deinit(&c);
    definition_connector_deinit(&old);
    buf_deinit(&merged);
    return is_valid;
}

bool definition_connector_queue_merge(const struct definition_connector *c, struct str name,
                                      struct str old, struct buf *out,
                                      char out_error[DEFINITION_ERROR_MAX])
{
    char ignored[CODEC_JSON_ERROR_MAX];
    struct buf text = {0};
    definition_connector_queue_put(c, &text);
    struct codec_json *patch = codec_json_parse(buf_str(&text), ignored);
    bool is_valid = definition_queue_merge(name, old, patch, out, out_error);
    codec_json_free(patch);
    buf_deinit(&text);
    return is_valid;
}
