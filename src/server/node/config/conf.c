/* The values of a configuration, their origin, and the checks between them.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. tenant[0] always exists and is named "default".
 * 2. A value of lower rank never replaces one of higher rank.
 * 3. `errors` has error_count lines, up to ERRORS_MAX. */
#include "node/conf.h"

#include <ctype.h>
#include <errno.h>
#include <grp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/text.h"
#include "broker/broker.h"
#include "cluster/label.h"
#include "kv/kv.h"
#include "net/address.h"
#include "node/config/conf_priv.h"

#define ERRORS_MAX 50

void node_conf_error(struct node_conf *c, const char *where, const char *fmt, ...)
{
    char text[512];
    va_list args;
    if (++c->error_count > ERRORS_MAX)
        return;
    va_start(args, fmt);
    vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    struct text_lookalike lookalike;
    char name[TEXT_ERROR_MAX];
    buf_printf(&c->errors, "%s: %s", where, text);
    /* an invisible character would make the message confusing */
    if (text_lookalike_find(str_of(text), &lookalike)) {
        text_character_name(str_of(text + lookalike.at), name);
        buf_printf(&c->errors, " (the value has %s in it)", name);
    }
    buf_put_u8(&c->errors, '\n');
}

void node_conf_check_text(struct node_conf *c, const char *where, const struct node_key *k,
                          const void *base, struct str value)
{
    struct text_lookalike lookalike;
    char name[TEXT_ERROR_MAX];
    if (definition_is_count_with_suffix(node_key_type(k), value)) {
        buf_printf(&c->warnings,
                   "%s: %s is not a size, so write it without a suffix: \"%.*s\" acts as ", where,
                   k->path, STR_ARG(value));
        node_key_format(k, base, &c->warnings);
        buf_put_u8(&c->warnings, '\n');
    }
    if (!text_lookalike_at_ends(value, &lookalike))
        return;
    text_character_name(str_view(value.p + lookalike.at, value.n - lookalike.at), name);
    buf_printf(&c->warnings, "%s: the text of %s %s with %s\n", where, k->path,
               lookalike.at ? "ends" : "begins", name);
}

void node_conf_tenant_init(struct node_conf_tenant *t, struct str name, const char *where)
{
    memset(t, 0, sizeof *t);
    t->name = mem_dup(name.p, name.n);
    t->origin = mem_dup_text(where);
    node_keys_init(&node_keys_tenant, t);
    t->settings = mem_new(sizeof *t->settings);
    session_settings_init(t->settings);
}

void node_conf_tenant_deinit(struct node_conf_tenant *t)
{
    node_keys_deinit(&node_keys_tenant, t);
    mem_free(t->settings);
    mem_free(t->name);
    mem_free(t->origin);
}

struct node_conf_tenant *node_conf_tenant_ensure(struct node_conf *c, struct str name,
                                                 const char *where)
{
    for (size_t i = 0; i < c->tenant_count; i++)
        if (str_eq(name, str_of(c->tenant[i].name)))
            return &c->tenant[i];
    c->tenant = mem_grow(c->tenant, &c->tenant_cap, c->tenant_count + 1, sizeof *c->tenant);
    struct node_conf_tenant *t = &c->tenant[c->tenant_count++];
    node_conf_tenant_init(t, name, where);
    return t;
}

struct node_conf *node_conf_new(void)
{
    struct node_conf *c = mem_new(sizeof *c);
    node_keys_init(&node_keys_root, c);
    c->origin = mem_new(node_keys_root.count * sizeof *c->origin);
    c->rank = mem_new(node_keys_root.count);
    (void)node_conf_tenant_ensure(c, STR("default"), "default");
    return c;
}

static void listener_init(struct node_conf_listener *l, const char *where)
{
    memset(l, 0, sizeof *l);
    node_keys_init(&node_keys_listener, l);
    l->origin = mem_dup_text(where);
}

static void listener_deinit(struct node_conf_listener *l)
{
    node_keys_deinit(&node_keys_listener, l);
    mem_free(l->origin);
}

void node_conf_listener_reset(struct node_conf_listener *l, const char *where)
{
    listener_deinit(l);
    listener_init(l, where);
}

struct node_conf_listener *node_conf_listener_find(struct node_conf *c, const char *name)
{
    for (size_t i = 0; i < c->listener_count; i++)
        if (strcmp(c->listener[i].name, name) == 0)
            return &c->listener[i];
    return NULL;
}

static void remove_disabled_listeners(struct node_conf *c)
{
    size_t kept = 0;
    for (size_t i = 0; i < c->listener_count; i++) {
        if (c->listener[i].enable)
            c->listener[kept++] = c->listener[i];
        else
            listener_deinit(&c->listener[i]);
    }
    c->listener_count = kept;
}

struct node_conf_listener *node_conf_listener_add(struct node_conf *c, const char *where)
{
    c->listener =
        mem_grow(c->listener, &c->listener_cap, c->listener_count + 1, sizeof *c->listener);
    struct node_conf_listener *l = &c->listener[c->listener_count++];
    listener_init(l, where);
    return l;
}

struct node_conf *node_conf_free(struct node_conf *c)
{
    if (!c)
        return NULL;
    for (size_t i = 0; i < c->listener_count; i++)
        listener_deinit(&c->listener[i]);
    mem_free(c->listener);
    for (size_t i = 0; i < c->tenant_count; i++)
        node_conf_tenant_deinit(&c->tenant[i]);
    mem_free(c->tenant);
    for (size_t i = 0; i < node_keys_root.count; i++)
        mem_free(c->origin[i]);
    mem_free(c->origin);
    mem_free(c->rank);
    node_keys_deinit(&node_keys_root, c);
    buf_deinit(&c->errors);
    buf_deinit(&c->warnings);
    return mem_free(c);
}

void node_conf_put(struct node_conf *c, const struct node_key *k, struct str text,
                   const char *where, enum node_rank rank)
{
    char why[256];
    size_t i = (size_t)(k - node_keys_root.key);
    const char *problem = node_key_set(k, c, text, why);
    if (problem) {
        node_conf_error(c, where, "%s %s", k->path, problem);
        return;
    }
    node_conf_check_text(c, where, k, c, text);
    mem_free(c->origin[i]);
    c->origin[i] = mem_dup_text(where);
    c->rank[i] = (uint8_t)rank;
}

void node_conf_setting_put(struct node_conf *c, struct node_conf_tenant *t,
                           const struct session_setting *s, struct str text, const char *where)
{
    size_t count, row = (size_t)(s - session_settings_table(&count));
    struct node_key k = node_key_of_setting(s);
    char why[256];
    must(count <= NODE_CONF_SETTINGS_MAX);
    const char *problem = node_key_set(&k, t->settings, text, why);
    if (problem) {
        node_conf_error(c, where, "%s %s", s->name, problem);
        return;
    }
    node_conf_check_text(c, where, &k, t->settings, text);
    t->is_set[row] = true;
}

/* A tenant setting in the environment or on the command line belongs to the tenant "default".
 * Returns false if `name` is not a tenant setting. */
static bool put_default_tenant_setting(struct node_conf *c, struct str name, struct str value,
                                       const char *where)
{
    const struct session_setting *s = session_settings_find(name);
    if (s)
        node_conf_setting_put(c, &c->tenant[0], s, value, where);
    return s != NULL;
}

/* Copies the settings of "default" to tenants that do not set them. */
static void inherit_default_settings(struct node_conf *c)
{
    size_t count;
    const struct session_setting *s = session_settings_table(&count);
    for (size_t i = 1; i < c->tenant_count; i++)
        for (size_t j = 0; j < count; j++)
            if (!c->tenant[i].is_set[j])
                memcpy((char *)c->tenant[i].settings + s[j].offset,
                       (char *)c->tenant[0].settings + s[j].offset, sizeof(int64_t));
}

/* Shells allow no dots in the names of variables, so each dot of a key is an underscore there. */
static const struct node_key *key_of_variable(struct str name)
{
    for (size_t i = 0; i < node_keys_root.count; i++) {
        const char *path = node_keys_root.key[i].path;
        size_t at = 0;
        while (at < name.n && path[at] && name.p[at] == (path[at] == '.' ? '_' : path[at]))
            at++;
        if (at == name.n && !path[at])
            return &node_keys_root.key[i];
    }
    return NULL;
}

void node_conf_read_environment(struct node_conf *c, char *const *environment)
{
    for (; *environment; environment++) {
        struct str rest = str_of(*environment), name;
        (void)str_next(&rest, '=', &name);
        if (memchr(name.p, '.', name.n) || !rest.p)
            continue;
        while (rest.n && rest.p[rest.n - 1] == '\r') /* from a file that was saved on Windows */
            rest.n--;
        const struct node_key *k = key_of_variable(name);
        if (k)
            node_conf_put(c, k, rest, "environment", NODE_RANK_ENVIRONMENT);
        else
            (void)put_default_tenant_setting(c, name, rest, "environment");
    }
}

void node_conf_read_argument(struct node_conf *c, const char *text)
{
    struct str rest = str_of(text), name;
    (void)str_next(&rest, '=', &name);
    if (!rest.p) {
        node_conf_error(c, "command line", "-D %s has no value: write -D name=value", text);
        return;
    }
    const struct node_key *k = node_key_find(&node_keys_root, name);
    if (k) {
        node_conf_put(c, k, rest, "command line", NODE_RANK_ARGUMENT);
        return;
    }
    if (put_default_tenant_setting(c, name, rest, "command line"))
        return;
    struct str suggestion = node_key_nearest(&node_keys_root, name, /*with_settings=*/true);
    node_conf_error(c, "command line", "unknown name \"%.*s\"%s%.*s%s", STR_ARG(name),
                    suggestion.n ? "; did you mean \"" : "", STR_ARG(suggestion),
                    suggestion.n ? "\"?" : "");
}

/* Checks that involve several keys. */

const char *node_conf_origin(const struct node_conf *c, const char *path)
{
    const struct node_key *k = node_key_find(&node_keys_root, str_of(path));
    const char *o = c->origin[k - node_keys_root.key];
    return o ? o : "default";
}

bool node_conf_is_set(const struct node_conf *c, const char *path)
{
    return c->origin[node_key_find(&node_keys_root, str_of(path)) - node_keys_root.key] != NULL;
}

static void check_file_readable(struct node_conf *c, const char *where, const char *key,
                                const char *file)
{
    char problem[512];
    if (!file[0] || access(file, R_OK) == 0)
        return;
    snprintf(problem, sizeof problem, "cannot read \"%.400s\": %s", file, strerrordesc_np(errno));

    /* a file that several keys name is one mistake */
    if (c->errors.n && memmem(c->errors.p, c->errors.n, problem, strlen(problem)))
        return;
    node_conf_error(c, where, "%s: %s", key, problem);
}

static void check_voters(struct node_conf *c, const char *path, int64_t count)
{
    if (count % 2 == 0)
        node_conf_error(c, node_conf_origin(c, path),
                        "%s is %lld, but must be odd: an even count survives no more failures and "
                        "needs a larger quorum",
                        path, (long long)count);
}

static void check_balancers(struct node_conf *c)
{
    struct str all = str_of(c->balancers), one;
    while (all.n && str_next(&all, ',', &one))
        if (!kv_balancer_is_known(one))
            node_conf_error(c, node_conf_origin(c, "balancers"),
                            "balancers has \"%.*s\", but there is no such balancer: bilrostctl "
                            "balancer dist.worker shows them",
                            STR_ARG(one));
}

static void check_tenant_exists(struct node_conf *c, const char *where, const char *key,
                                const char *name)
{
    struct buf known = {0};
    for (size_t i = 0; i < c->tenant_count; i++) {
        if (strcmp(c->tenant[i].name, name) == 0) {
            buf_deinit(&known);
            return;
        }
        buf_printf(&known, "%s%s", i ? ", " : "", c->tenant[i].name);
    }

    /* The name of a section has a stricter syntax than that of a tenant. */
    if (name[0] != 0 && (!isalpha((uint8_t)name[0]) || strpbrk(name, ".@")))
        node_conf_error(c, where,
                        "%s is \"%s\", which no section of tenants can be called: give a tenant "
                        "of this file that loginName, and name it here",
                        key, name);
    else
        node_conf_error(
            c, where,
            "%s is \"%s\", but there is no such tenant: add it to tenants, which has %.*s", key,
            name, STR_ARG(buf_str(&known)));
    buf_deinit(&known);
}

/* Two tenants must not have the same name in logins. */
static void check_login_name(struct node_conf *c, const struct node_conf_tenant *t)
{
    for (size_t i = 0; i < c->tenant_count && t->login_name[0]; i++)
        if (&c->tenant[i] != t && (strcmp(c->tenant[i].name, t->login_name) == 0 ||
                                   strcmp(c->tenant[i].login_name, t->login_name) == 0))
            node_conf_error(c, t->origin,
                            "tenant \"%s\": loginName is \"%s\", but tenant \"%s\" has that name",
                            t->name, t->login_name, c->tenant[i].name);
}

/* An error of the group database (such as LDAP) is not a mistake in the configuration. */
static void check_group_exists(struct node_conf *c, const char *where, const char *key,
                               const char *group)
{
    errno = 0;
    if (group[0] && !getgrnam(group) && (errno == 0 || errno == ENOENT || errno == ESRCH))
        node_conf_error(
            c, where,
            "%s is \"%s\", but this machine has no such group: create it with groupadd, "
            "or leave the key empty for the group of the service",
            key, group);
}

/* Checks that each authentication method of a listener is known and has the settings it needs. */
static void check_auth(struct node_conf *c, const struct node_conf_listener *l)
{
    struct str all = str_of(l->auth), one;
    bool has_method = false;
    while (all.n && str_next(&all, ',', &one)) {
        has_method = true;
        if (str_eq(one, STR("certificate"))) {
            if (strcmp(l->client_auth, "NONE") == 0)
                node_conf_error(
                    c, l->origin,
                    "auth has \"certificate\", but clientAuth is NONE: use OPTIONAL or REQUIRE");
        } else if (str_eq(one, STR("psk"))) {
            if (!l->psk[0])
                node_conf_error(c, l->origin, "auth has \"psk\", but pskFile is not set");
        } else if (str_eq(one, STR("plugin"))) {
            if (!c->plugins[0])
                node_conf_error(c, l->origin, "auth has \"plugin\", but plugins names none");
        } else if (str_eq(one, STR("jwt"))) {
            if (!c->jwt_keys[0])
                node_conf_error(c, l->origin, "auth has \"jwt\", but auth.jwt_keys names no file");
        } else if (str_eq(one, STR("http"))) {
            if (!c->http_login[0])
                node_conf_error(c, l->origin, "auth has \"http\", but auth.http_login is empty");
        } else if (!str_eq(one, STR("anonymous")) && !str_eq(one, STR("password")) &&
                   !str_eq(one, STR("scram"))) {
            node_conf_error(c, l->origin,
                            "auth has \"%.*s\", but must have certificate, plugin, jwt, http, "
                            "password, scram or anonymous",
                            STR_ARG(one));
        }
    }
    bool needs_certificate =
        strcmp(l->tenant_identity, "O") == 0 || strcmp(l->tenant_identity, "OU") == 0;
    if (needs_certificate && strcmp(l->client_auth, "NONE") == 0)
        node_conf_error(c, l->origin,
                        "tenantIdentity is %s, but clientAuth is NONE: use OPTIONAL or REQUIRE",
                        l->tenant_identity);
    if (!has_method)
        node_conf_error(c, l->origin,
                        "auth is empty: nobody could connect; use for example [\"password\"]");
}

/* Rejects TLS settings on a listener without TLS: they would have no effect, although the operator
 * relies on them. */
static void check_no_tls(struct node_conf *c, const struct node_conf_listener *l)
{
    const struct {
        const char *key;
        bool is_given;
    } tls_key[] = {
        {"certFile", l->cert[0]},        {"keyFile", l->key[0]},
        {"altCertFile", l->alt_cert[0]}, {"trustCertsFile", l->ca[0]},
        {"crlFile", l->crl[0]},          {"clientAuth", strcmp(l->client_auth, "NONE") != 0},
        {"serverNames", l->sni[0]},      {"pskFile", l->psk[0]}};
    for (size_t i = 0; i < countof(tls_key); i++)
        if (tls_key[i].is_given)
            node_conf_error(c, l->origin, "%s is given, but kind is \"%s\": use tls or wss",
                            tls_key[i].key, l->kind);
}

static void check_ranges(struct node_conf *c, const struct node_conf_listener *l, const char *key,
                         const char *list)
{
    struct net_cidr range;
    for (struct str rest = str_of(list), one; rest.n && str_next(&rest, ',', &one);)
        if (net_cidr_parse(one, &range))
            node_conf_error(c, l->origin,
                            "%s has \"%.*s\", but needs addresses or ranges like 10.0.0.0/8", key,
                            STR_ARG(one));
}

static void check_listener(struct node_conf *c, const struct node_conf_listener *l)
{
    bool is_tls = strcmp(l->kind, "tls") == 0 || strcmp(l->kind, "wss") == 0;
    bool is_path = strcmp(l->kind, "unix") == 0 || strcmp(l->kind, "systemd") == 0;
    struct str host;
    uint16_t port;
    if (!is_path && net_address_split(str_of(l->address), &host, &port))
        node_conf_error(
            c, l->origin,
            "address is \"%s\", but must be ADDRESS:PORT, for example 127.0.0.1:1883 or *:1883",
            l->address);
    if (strcmp(l->kind, "unix") == 0 && l->address[0] != '/')
        node_conf_error(c, l->origin, "address is \"%s\", but a unix socket needs a path from /",
                        l->address);
    bool has_only_psks = l->psk[0] && !l->cert[0] && !l->key[0];
    if (is_tls && (!l->cert[0] || !l->key[0]) && !has_only_psks)
        node_conf_error(c, l->origin, "kind is \"%s\": certFile and keyFile are needed", l->kind);
    if (!is_tls)
        check_no_tls(c, l);
    if ((strcmp(l->kind, "ws") == 0 || strcmp(l->kind, "wss") == 0) && l->path[0] &&
        l->path[0] != '/')
        node_conf_error(c, l->origin, "path is \"%s\", but must begin with /, for example /mqtt",
                        l->path);
    check_file_readable(c, l->origin, "certFile", l->cert);
    check_file_readable(c, l->origin, "keyFile", l->key);
    if (!l->alt_cert[0] != !l->alt_key[0])
        node_conf_error(c, l->origin, "altCertFile and altKeyFile are needed together");
    check_file_readable(c, l->origin, "trustCertsFile", l->ca);
    check_file_readable(c, l->origin, "crlFile", l->crl);
    check_file_readable(c, l->origin, "pskFile", l->psk);
    if (strlen(l->psk_hint) > NET_TLS_PSK_HINT_MAX)
        node_conf_error(c, l->origin, "pskHint is longer than %d bytes", NET_TLS_PSK_HINT_MAX);
    if (strcmp(l->client_auth, "NONE") != 0 && !l->ca[0])
        node_conf_error(
            c, l->origin,
            "clientAuth is %s, but trustCertsFile is not set: it names the CA of the clients",
            l->client_auth);
    check_ranges(c, l, "proxyFrom", l->proxy_from);
    check_ranges(c, l, "networks", l->networks);
    char *end;
    unsigned long mode = strtoul(l->unix_mode, &end, 8);
    if (*end || mode > 0777)
        node_conf_error(c, l->origin, "mode is \"%s\", but must be octal, for example 0660",
                        l->unix_mode);
    check_group_exists(c, l->origin, "group", l->unix_group);
    check_tenant_exists(c, l->origin, "tenant", l->tenant);
    check_auth(c, l);
}

void node_conf_labels_format(const struct node_conf *c, struct buf *out)
{
    if (c->cluster_zone[0])
        buf_printf(out, CLUSTER_LABEL_ZONE "=%s%s", c->cluster_zone,
                   c->cluster_labels[0] ? "," : "");
    buf_put_str(out, str_of(c->cluster_labels));
}

static void check_labels(struct node_conf *c)
{
    char why[CLUSTER_LABELS_ERROR_MAX];
    struct buf labels = {0};
    node_conf_labels_format(c, &labels);
    if (c->cluster_zone[0] && !cluster_label_part_is_valid(str_of(c->cluster_zone)))
        node_conf_error(c, node_conf_origin(c, "clusterConfig.zone"),
                        "clusterConfig.zone must have " CLUSTER_LABEL_PART_RULE);
    else if (!cluster_labels_check(buf_str(&labels), why))
        node_conf_error(c, node_conf_origin(c, "clusterConfig.labels"), "clusterConfig.labels: %s",
                        why);
    buf_deinit(&labels);
}

static void check_cluster(struct node_conf *c)
{
    if (!c->cluster_enable && strcmp(c->bootstrap, "false") == 0)
        node_conf_error(c, node_conf_origin(c, "bootstrap"),
                        "bootstrap = false needs clusterConfig.enable: without a cluster, no "
                        "other node can found the stores");
    if (!c->cluster_enable && c->cluster_arbiter)
        node_conf_error(c, node_conf_origin(c, "clusterConfig.arbiter"),
                        "clusterConfig.arbiter needs clusterConfig.enable");
    if (!c->cluster_enable)
        return;
    if (c->cluster_arbiter && c->cluster_addresses[0])
        node_conf_error(c, node_conf_origin(c, "clusterConfig.virtualAddresses"),
                        "an arbiter takes no clients: remove clusterConfig.virtualAddresses");
    if (!c->cluster_env[0] || strlen(c->cluster_env) > 63)
        node_conf_error(c, node_conf_origin(c, "clusterConfig.env"),
                        "clusterConfig.env needs a name of 1 to 63 characters");
    if (c->rpc_ssl && (!c->rpc_cert[0] || !c->rpc_key[0] || !c->rpc_ca[0]))
        node_conf_error(c, node_conf_origin(c, "rpcConfig.enableSSL"),
                        "rpcConfig.enableSSL needs sslConfig.certFile, keyFile and trustCertsFile");
    if (c->cluster_founders[0] && strcmp(c->bootstrap, "true") == 0)
        node_conf_error(c, node_conf_origin(c, "bootstrap"),
                        "bootstrap = true contradicts clusterConfig.founders: remove one of them");
    if (c->cluster_founders[0] && !c->cluster_seeds[0] && !c->cluster_domain[0])
        node_conf_error(c, node_conf_origin(c, "clusterConfig.founders"),
                        "clusterConfig.founders needs clusterDomainName or seedEndpoints");
    struct str all = str_of(c->cluster_seeds), one, host;
    uint16_t port;
    while (all.n && str_next(&all, ',', &one))
        if (net_address_split(one, &host, &port))
            node_conf_error(c, node_conf_origin(c, "clusterConfig.seedEndpoints"),
                            "clusterConfig.seedEndpoints has \"%.*s\", but needs HOST:PORT",
                            STR_ARG(one));
    struct net_cidr r;
    for (all = str_of(c->cluster_addresses); all.n && str_next(&all, ',', &one);)
        if (memchr(one.p, '/', one.n) || net_cidr_parse(text_trim(one), &r) ||
            r.base.sa.sa_family == AF_UNIX)
            node_conf_error(c, node_conf_origin(c, "clusterConfig.virtualAddresses"),
                            "clusterConfig.virtualAddresses has \"%.*s\", but needs IP addresses",
                            STR_ARG(one));
}

/* Completes the configuration (inherited settings, disabled listeners), then checks it. */
size_t node_conf_check(struct node_conf *c)
{
    inherit_default_settings(c);
    node_conf_durability_resolve(c, c);
    remove_disabled_listeners(c);
    check_voters(c, "dist_worker_range_voter_count", c->dist_voters);
    check_voters(c, "inbox_store_range_voter_count", c->inbox_voters);
    check_voters(c, "retain_store_range_voter_count", c->retain_voters);
    check_balancers(c);
    check_file_readable(c, node_conf_origin(c, "auth.password_file"), "auth.password_file",
                        c->password_file);
    check_file_readable(c, node_conf_origin(c, "auth.acl_file"), "auth.acl_file", c->acl_file);
    node_conf_token_check(c);
    check_file_readable(c, node_conf_origin(c, "auth.http_ca_file"), "auth.http_ca_file",
                        c->http_ca_file);
    check_file_readable(c, node_conf_origin(c, "auth.http_cert_file"), "auth.http_cert_file",
                        c->http_cert_file);
    check_file_readable(c, node_conf_origin(c, "auth.http_key_file"), "auth.http_key_file",
                        c->http_key_file);
    check_file_readable(c, node_conf_origin(c, "apiServerConfig.tokenFile"),
                        "apiServerConfig.tokenFile", c->api_tokens);
    check_file_readable(c, node_conf_origin(c, "apiServerConfig.sslConfig.certFile"),
                        "apiServerConfig.sslConfig.certFile", c->api_cert);
    check_file_readable(c, node_conf_origin(c, "apiServerConfig.sslConfig.keyFile"),
                        "apiServerConfig.sslConfig.keyFile", c->api_key);
    if (c->api_ssl && (!c->api_cert[0] || !c->api_key[0]))
        node_conf_error(c, node_conf_origin(c, "apiServerConfig.enableSSL"),
                        "apiServerConfig.enableSSL needs sslConfig.certFile and keyFile");
    check_group_exists(c, node_conf_origin(c, "apiServerConfig.unixGroup"),
                       "apiServerConfig.unixGroup", c->api_group);
    check_tenant_exists(c, node_conf_origin(c, "sys_tenant"), "sys_tenant", c->sys_tenant);
    check_cluster(c);
    check_labels(c);
    for (size_t i = 0; i < c->listener_count; i++)
        check_listener(c, &c->listener[i]);
    node_conf_check_ports(c);
    if (c->tenant_count > BROKER_TENANT_COUNT_MAX)
        node_conf_error(c, c->tenant[BROKER_TENANT_COUNT_MAX].origin,
                        "there are %zu tenants, but a node can have %d", c->tenant_count,
                        BROKER_TENANT_COUNT_MAX);
    for (size_t i = 0; i < c->tenant_count; i++) {
        const char *name = session_settings_conflict(c->tenant[i].settings);
        if (name)
            node_conf_error(c, c->tenant[i].origin,
                            "tenant \"%s\": %s is above the setting that is its upper limit",
                            c->tenant[i].name, name);
        check_file_readable(c, c->tenant[i].origin, "aclFile", c->tenant[i].acl_file);
        check_login_name(c, &c->tenant[i]);
    }
    return c->error_count;
}
