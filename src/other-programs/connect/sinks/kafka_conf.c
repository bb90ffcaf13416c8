/* The properties of a producer for Kafka.  SPDX-License-Identifier: Apache-2.0 */
#include "connect/sinks/kafka_conf.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/hash.h"
#include "base/text.h"

/* An older library starts its sequence numbers again when a topic has been away for a moment. Kafka then
 * takes new records for repeats: it confirms them, and stores nothing. */
#define VERSION_FOR_IDEMPOTENCE 0x01090000
#define VERSION_FOR_FLUSH 0x01080200 /* from this one on, a flush ends the linger */

struct property {
    const char *name, *value;
};

static const struct property presets[] = {
    {"client.id", "bilrost-connect"},
    {"partitioner", "murmur2_random"},
    {"compression.codec", "lz4"},
    {"linger.ms", "5"},
    {"socket.keepalive.enable", "true"},
    {"socket.nagle.disable", "true"},
    {"log_level", "0"},
    {"topic.metadata.propagation.max.ms", "5000"},
};

/* The promises of the connector depend on these, so another value is refused. */
static const struct property fixed[] = {
    {"enable.idempotence", "true"},   {"acks", "all"},
    {"request.required.acks", "all"}, {"message.timeout.ms", "0"},
    {"delivery.timeout.ms", "0"},     {"delivery.report.only.error", "false"},
};

/* The sink cuts the batches itself, and needs each one as a whole: see kafka.c. It only learns the error
 * of a request that the library has given up. A file may name these, but without an effect. */
static const struct property overridden[] = {
    {"batch.size", "2147483647"},
    {"batch.num.messages", "1000000"},
    {"retries", "10"},
};

struct reader {
    const struct connect_setup *setup;
    rd_kafka_conf_t *conf;
    struct connect_kafka_options *options;
    struct connect_result *result;
    bool has_user, has_mechanism;
    struct connect_result unreadable; /* a certificate; it only matters with TLS */
};

static void set(rd_kafka_conf_t *conf, const char *name, const char *value)
{
    must(rd_kafka_conf_set(conf, name, value, NULL, 0) == RD_KAFKA_CONF_OK);
}

static void set_all(rd_kafka_conf_t *conf, const struct property *p, size_t count)
{
    for (size_t i = 0; i < count; i++)
        set(conf, p[i].name, p[i].value);
}

static double number_get(const rd_kafka_conf_t *conf, const char *name)
{
    char text[32];
    size_t size = sizeof text;
    must(rd_kafka_conf_get(conf, name, text, &size) == RD_KAFKA_CONF_OK);
    return strtod(text, NULL);
}

static bool refuse(const struct reader *r, const char *name, const char *why)
{
    return connect_result_set(r->result, CONNECT_SETUP, "%s: %s %s",
                              r->setup->def.properties_file.p, name, why);
}

static bool contradicts_fixed(const char *name, const char *value)
{
    for (size_t i = 0; i < countof(fixed); i++) {
        bool is_alias = strcmp(fixed[i].value, "all") == 0 && strcmp(value, "-1") == 0;
        if (strcmp(name, fixed[i].name) == 0)
            return strcmp(value, fixed[i].value) != 0 && !is_alias;
    }
    return false;
}

static bool is_of_oidc(const char *name, const char *value)
{
    return str_has_prefix(str_of(name), STR("sasl.oauthbearer.")) &&
           (strcmp(name, "sasl.oauthbearer.method") != 0 || strcasecmp(value, "oidc") == 0);
}

/* The error of the library may quote a secret value. */
static bool value_set(const struct reader *r, const char *name, const char *value)
{
    char why[CONNECT_TEXT_MAX];
    if (contradicts_fixed(name, value))
        return refuse(r, name, "cannot change, or messages might be lost");

    rd_kafka_conf_res_t res = rd_kafka_conf_set(r->conf, name, value, why, sizeof why);
    bool is_left_out = res == RD_KAFKA_CONF_INVALID && strstr(why, "at build time") != NULL;
    explicit_bzero(why, sizeof why);
    if (res == RD_KAFKA_CONF_OK)
        return true;
    if (res == RD_KAFKA_CONF_INVALID && !is_left_out)
        return refuse(r, name, "has an invalid value");

    if (is_of_oidc(name, value))
        (void)snprintf(why, sizeof why,
                       "is unknown to librdkafka %s, which is too old for this OIDC login or was "
                       "built without it (see INSTALL)",
                       rd_kafka_version_str());
    else if (is_left_out)
        (void)snprintf(why, sizeof why, "needs a feature that this build of librdkafka %s lacks",
                       rd_kafka_version_str());
    else
        (void)snprintf(why, sizeof why, "is not a property of librdkafka %s",
                       rd_kafka_version_str());
    return refuse(r, name, why);
}

static bool names_file(const char *name, const char *value)
{
    const char *last = strrchr(name, '.');
    return str_has_prefix(str_of(name), STR("ssl.")) && strcmp(last, ".location") == 0 &&
           value[0] != 0 && strcmp(value, "probe") != 0;
}

/* The library reads a certificate once, so a renewed one must lead to a new producer. */
static bool file_set(struct reader *r, const char *name, const char *value)
{
    struct stat st;
    struct str_owned in_directory = connect_setup_path(r->setup, str_of(value));
    bool is_in_cwd = access(in_directory.p, F_OK) != 0 && access(value, F_OK) == 0;
    const char *path = is_in_cwd ? value : in_directory.p;
    if (stat(path, &st) == 0 && access(path, R_OK) == 0) {
        const uint64_t facts[] = {st.st_ino, (uint64_t)st.st_size, (uint64_t)st.st_mtim.tv_sec,
                                  (uint64_t)st.st_mtim.tv_nsec};
        r->options->stamp = hash_str(str_view(facts, sizeof facts), r->options->stamp);
    } else if (r->unreadable.fault == CONNECT_OK) {
        connect_result_set(&r->unreadable, CONNECT_SETUP, "cannot read %s: %s", path,
                           strerrordesc_np(errno));
    }

    bool is_valid = value_set(r, name, path);
    str_free(&in_directory);
    return is_valid;
}

/* Connectors may share a file, and would fence each other with the same identifier. */
static bool id_prefix_set(const struct reader *r, const char *name, struct str value)
{
    if (value.n >= sizeof r->options->id_prefix)
        return refuse(r, name, "is longer than 127 bytes");
    str_copy(r->options->id_prefix, sizeof r->options->id_prefix, value);
    r->options->no_transactions = value.n == 0 ? "transactional.id is empty" : NULL;
    return true;
}

/* Errors quote the name. In "sasl.password: SECRET==", the password comes before the first =, and a password
 * in base64 may stand alone on a line. So only what looks like a property counts as a name. */
static bool may_be_name(struct str text)
{
    for (size_t i = 0; i < text.n; i++) {
        char c = text.p[i];
        if (!(c >= 'a' && c <= 'z') && !(c >= '0' && c <= '9') && c != '.' && c != '_')
            return false;
    }
    return text.n > 0;
}

static bool refuse_line(const struct reader *r, struct str text, struct str line)
{
    size_t number = 1;
    for (const char *at = text.p; at < line.p; at++)
        number += *at == '\n';

    char name[32];
    (void)snprintf(name, sizeof name, "line %zu", number);
    return refuse(r, name, "must be NAME=VALUE, with a name such as sasl.password");
}

/* line: a part of `text`. */
static bool line_read(struct reader *r, struct str text, struct str line)
{
    struct str left;
    (void)str_next(&line, '=', &left);
    if (!line.p || !may_be_name(text_trim(left)))
        return refuse_line(r, text, left);

    struct str_owned name = str_dup(text_trim(left)), value = str_dup(text_trim(line));
    r->has_user |= str_eq(name.view, STR("sasl.username"));
    r->has_mechanism |= str_has_prefix(name.view, STR("sasl.mechanism")) ||
                        str_has_prefix(name.view, STR("sasl.kerberos."));
    bool is_valid;
    if (str_eq(name.view, STR("transactional.id")))
        is_valid = id_prefix_set(r, name.p, value.view);
    else if (names_file(name.p, value.p))
        is_valid = file_set(r, name.p, value.p);
    else
        is_valid = value_set(r, name.p, value.p);

    explicit_bzero(value.p, value.n);
    str_free(&name);
    str_free(&value);
    return is_valid;
}

static bool protocol_has(const rd_kafka_conf_t *conf, const char *layer)
{
    char protocol[32] = "";
    size_t size = sizeof protocol;
    (void)rd_kafka_conf_get(conf, "security.protocol", protocol, &size);
    return strstr(protocol, layer) != NULL;
}

static bool file_read(struct reader *r)
{
    struct buf text = {0};
    bool is_valid = connect_setup_read(r->setup, r->setup->def.properties_file, &text, r->result);
    r->options->stamp = hash_str(buf_str(&text), 0);
    for (struct str rest = buf_str(&text), line; is_valid && connect_line_next(&rest, &line);)
        is_valid = line_read(r, buf_str(&text), line);
    buf_wipe(&text);

    if (is_valid && r->unreadable.fault != CONNECT_OK && protocol_has(r->conf, "ssl")) {
        *r->result = r->unreadable;
        return false;
    }

    /* The library would try Kerberos, and ask for a keytab. */
    if (is_valid && r->has_user && !r->has_mechanism && protocol_has(r->conf, "sasl"))
        return refuse(r, "sasl.username", "needs sasl.mechanism, such as PLAIN or SCRAM-SHA-512");
    return is_valid;
}

static void conf_finish(rd_kafka_conf_t *conf, struct connect_kafka_options *options)
{
    options->linger_usec = (usec_t)(number_get(conf, "linger.ms") * USEC_MSEC);
    options->request_bytes_max = (size_t)number_get(conf, "message.max.bytes");
    set_all(conf, fixed, countof(fixed));
    set_all(conf, overridden, countof(overridden));

    /* The library must not begin to send while the sink still passes it records. */
    set(conf, "linger.ms", rd_kafka_version() >= VERSION_FOR_FLUSH ? "1000" : "20");
    if (rd_kafka_version() < VERSION_FOR_IDEMPOTENCE) {
        set(conf, "enable.idempotence", "false");
        set(conf, "max.in.flight", "1");
        options->no_transactions = "librdkafka is older than 1.9";
    }
}

rd_kafka_conf_t *connect_kafka_conf_new(const struct connect_setup *s,
                                        struct connect_kafka_options *out_options,
                                        struct connect_result *out_result)
{
    struct reader r = {
        .setup = s, .conf = rd_kafka_conf_new(), .options = out_options, .result = out_result};
    *out_options = (struct connect_kafka_options){.id_prefix = "bilrost"};
    set(r.conf, "bootstrap.servers", s->def.brokers.p);
    set_all(r.conf, presets, countof(presets));
    if (!file_read(&r)) {
        rd_kafka_conf_destroy(r.conf);
        return NULL;
    }

    conf_finish(r.conf, out_options);
    return r.conf;
}

/* The sink gives a transaction up long before Kafka does, and the library refuses longer requests. */
void connect_kafka_conf_set_id(rd_kafka_conf_t *conf, const char *transactional_id)
{
    set(conf, "transactional.id", transactional_id);
    set(conf, "transaction.timeout.ms", "60000");
    set(conf, "socket.timeout.ms", "60000");
}
