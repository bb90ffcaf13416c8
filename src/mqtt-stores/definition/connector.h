/* The definition of a connector. connector.def has its keys.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "definition/queue.h"
#include "definition/rule.h"

#define DEFINITION_CONNECTOR_NAME_MAX 64
/* It publishes with this prefix and its name as the client identifier. */
#define DEFINITION_CONNECTOR_CLIENT "connect."

enum definition_kind {
    DEFINITION_MQTT = 1,
    DEFINITION_HTTP = 2,
    DEFINITION_KAFKA = 4,
    DEFINITION_POSTGRESQL = 8,
};

struct definition_connector {
    struct codec_json *json; /* owned; the other fields point into it */
    unsigned kind;           /* enum definition_kind; 0: one of a later version */
    struct str kind_name, tenant;
    struct str id; /* random; tells connectors with the same name in different clusters apart */
    const struct codec_json *filters, *urls, *rules, *fields, *conditions, *tags;
    const struct codec_json
        *former_filters; /* of removed rules: the other broker may still have them */
    struct str local_user, local_password_file, dead_letter_topic, url, url_file;
    struct str password_file, ca_file, cert_file, key_file, secret_file, headers_file;
    struct str proxy, proxy_login_file, content_type, each, body, measurement;
    struct str brokers, topic, properties_file, table, payload_type, on_conflict;
    struct str protocol, client_id, user, alpn, server_name, state_topic;
    uint64_t timeout_sec, batch_max, batch_wait_ms, connection_max, keep_alive_sec,
        session_expiry_sec;
    uint64_t qos_max, packet_len_max, in_flight_max, hop_max, pause_sec_max;
    uint64_t rate_max, rate_period_sec, retry_after_sec_max;
    bool is_disabled, is_clean, tries_private, sends_retain;
};

/* The keys of all kinds. A name occurs twice if its type or default depends on the kind. */
struct definition_table definition_connector_keys(void);

struct definition_change {
    struct str name;
    struct str old; /* empty for a new connector, which gets this tenant and id */
    struct str tenant;
    uint64_t id;
    const struct codec_json *patch;
};
/* Appends the changed definition. */
must_use bool definition_connector_merge(const struct definition_change *change, struct buf *out,
                                         char out_error[DEFINITION_ERROR_MAX]);
/* Reads a result of definition_connector_merge. */
void definition_connector_init(struct definition_connector *c, struct str text);
void definition_connector_deinit(struct definition_connector *c);

/* It points into c. NULL: a kind, key or value is wrong, or one of a later version. */
struct mapping *definition_connector_mapping_new(const struct definition_connector *c,
                                                 char out_error[DEFINITION_ERROR_MAX]) must_use;
/* Tells whether each HTTP request has one message or record. */
bool definition_connector_is_single(const struct definition_connector *c);

/* Tells whether a definition or patch has a key that came after data format 4. Revisions depend on it. */
bool definition_connector_has_later_key(const struct codec_json *j);

/* The i-th value of the key url; empty after the last. */
struct str definition_connector_url(const struct definition_connector *c, size_t i);
/* Checks such a value, or a line of urlFile. Returns NULL, or what is wrong. */
const char *definition_connector_url_check(const struct definition_connector *c, struct str url);

/* A hash of the definition; never 0. It covers the random id, so no MQTT client can know it. */
uint64_t definition_connector_revision(const struct definition_connector *c);
static inline bool definition_revision_has_later_key(uint64_t revision)
{
    return revision % 2 == 0;
}

/* Appends the keys of its queue that follow from the connector, for definition_queue_merge. They include the
 * revision, so each edit of the connector changes the queue, and so ends the turn of its reader. */
void definition_connector_queue_put(const struct definition_connector *c, struct buf *out);
/* definition_queue_merge with all these keys. */
must_use bool definition_connector_queue_merge(const struct definition_connector *c,
                                               struct str name, struct str old, struct buf *out,
                                               char out_error[DEFINITION_ERROR_MAX]);

/* mqtt://HOST[:PORT], mqtts://..., ws://HOST[:PORT]/PATH or wss://... */
struct definition_address {
    struct str host, ws_path; /* ws_path: to the end of the text; empty: no WebSocket */
    uint16_t port;
    bool is_tls;
};
must_use bool definition_address_parse(struct str url, struct definition_address *out);
