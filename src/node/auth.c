/* Passes the users, access rules and tenants of the configuration to the broker.
 * SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "base/mem.h"
#include "node/node_priv.h"

/* Loads each item of the key `plugins`, which is "FILE" or "FILE=SETTINGS". */
int node_plugins_open(const struct node_conf *c, struct auth_plugins *plugins, bool is_trial,
                      char error[NODE_ERROR_MAX])
{
    struct str all = str_of(c->plugins), one;
    char why[AUTH_PLUGIN_ERROR_MAX];
    int r = 0;
    while (r == 0 && all.n && str_next(&all, ',', &one)) {
        struct str file;
        (void)str_next(&one, '=', &file);
        char *name = mem_dup(file.p, file.n);
        char *settings = mem_dup(one.p ? one.p : "", one.n);
        r = auth_plugins_add(plugins, name, settings, is_trial, why);
        mem_free(name);
        mem_free(settings);
    }
    if (r == 0)
        return 0;
    snprintf(error, NODE_ERROR_MAX, "%s", why);
    return NODE_E_CONFIG;
}

/* Loads the password file, the ACL files and the settings for JWT and HTTP authentication. */
int node_auth_open(const struct node *n, const struct node_conf *c, char error[NODE_ERROR_MAX],
                   struct auth_files **out_files)
{
    struct auth_acl *acl = mem_new((c->tenant_count + 1) * sizeof *acl);
    size_t count = 0;
    for (size_t i = 0; i < c->tenant_count; i++)
        if (c->tenant[i].acl_file[0])
            acl[count++] = (struct auth_acl){c->tenant[i].name, c->tenant[i].acl_file};
    struct auth_jwt_conf jwt = {.keys = c->jwt_keys,
                                .algorithms = c->jwt_algorithms,
                                .audience = c->jwt_audience,
                                .issuer = c->jwt_issuer,
                                .user_claim = c->jwt_user_claim,
                                .client_claim = c->jwt_client_claim,
                                .tenant_claim = c->jwt_tenant_claim};
    struct auth_http_conf http = {
        .format = c->http_format,
        .endpoint = {[AUTH_HTTP_LOGIN] = c->http_login,
                     [AUTH_HTTP_SUPERUSER] = c->http_superuser,
                     [AUTH_HTTP_ACCESS] = c->http_access},
        .header_file = c->http_header_file,
        .ca_file = c->http_ca_file,
        .cert_file = c->http_cert_file,
        .key_file = c->http_key_file,
        .timeout_usec = (usec_t)c->http_timeout_ms * USEC_MSEC,
        .cache_usec = (usec_t)c->http_cache_seconds * USEC_SEC,
        .service = n->http,
    };
    struct auth_conf conf = {.password_file = node_null_if_empty(c->password_file),
                             .acl_file = node_null_if_empty(c->acl_file),
                             .acl = acl,
                             .acl_count = count,
                             .jwt = c->jwt_keys[0] ? &jwt : NULL,
                             .http = &http,
                             .plugins = n->plugins};
    memcpy(conf.secret, n->auth_secret, sizeof conf.secret);
    char why[AUTH_ERROR_MAX];
    int r = auth_files_new(&conf, why, out_files);
    mem_free(acl);
    if (r == 0)
        return 0;
    snprintf(error, NODE_ERROR_MAX, "%s", why);
    return NODE_E_CONFIG;
}

/* Passes the settings and limits of the tenants to the broker.  is_new_only skips tenants that the
 * broker already has. */
static void tenants_put(struct node *n, const struct node_conf *c, bool is_new_only)
{
    for (size_t i = 0; i < c->tenant_count; i++) {
        const struct node_conf_tenant *t = &c->tenant[i];
        if (is_new_only && broker_tenant_find(n->broker, str_of(t->name)))
            continue;
        struct session_settings value = *t->settings;
        session_settings_clamp(&value);
        struct broker_settings *s = broker_settings_new(&value);
        s->response_info = str_dup(str_of(t->response_info));
        s->login_name = str_dup(str_of(t->login_name));
        struct broker_tenant_limits limits = {
            .connection_max = (uint64_t)t->connection_max,
            .connect_per_sec_max = (uint64_t)t->connect_per_sec,
            .in = {(uint64_t)t->in_bytes_per_sec, (uint64_t)t->in_msgs_per_sec},
            .memory_max = (uint64_t)t->memory_max,
            .queue_bytes_max = (uint64_t)t->queue_bytes_max,
            .session_max = (uint64_t)t->session_max,
            .subscription_max = (uint64_t)t->subscription_max,
            .retained_max = (uint64_t)t->retained_max,
            .retained_bytes_max = (uint64_t)t->retained_bytes_max,
        };
        broker_tenant_set(n->broker, str_of(t->name), s, &limits);
        broker_settings_unref(s);
    }
}

/* The broker keeps removed tenants until a restart, so they count against the limit too. */
int node_tenants_check_count(const struct node *n, const struct node_conf *c,
                             char error[NODE_ERROR_MAX])
{
    size_t count = 0;
    while (broker_tenant_at(n->broker, count))
        count++;
    for (size_t i = 0; i < c->tenant_count; i++)
        count += broker_tenant_find(n->broker, str_of(c->tenant[i].name)) == NULL;
    if (count <= BROKER_TENANT_COUNT_MAX)
        return 0;
    snprintf(error, NODE_ERROR_MAX,
             "together with the tenants removed since the start there are %zu, but a node can "
             "have %d: restart the node",
             count, BROKER_TENANT_COUNT_MAX);
    return NODE_E_CONFIG;
}

void node_tenants_put(struct node *n, const struct node_conf *c)
{
    tenants_put(n, c, false);
}

void node_tenants_add_new(struct node *n, const struct node_conf *c)
{
    tenants_put(n, c, true);
}
