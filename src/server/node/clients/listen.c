/* Opens the listeners of the configuration.  SPDX-License-Identifier: Apache-2.0
 *
 * An entry of n->listener is open (it has a broker_index) or is about to be opened.  A reload
 * closes and opens only the listeners whose settings have changed. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>

#include "base/mem.h"
#include "node/config/conf_priv.h"
#include "node/clients/clients_priv.h"
#include "stores/accounts.h"

/* WebSocket subprotocols: "mqtt" of MQTT 5 (6.0-3), and those of MQTT 3.1 clients */
#define WS_PROTOCOLS "mqtt,mqttv3.1,mqttv3.1.1"
#define PROXY_RANGES_MAX 64
#define SERVER_NAMES_MAX 64
/* for three stores (up to 1,000 open files each), log, links and admin API */
#define RESERVED_FDS_MAX 4096
#define RESERVED_FDS_MIN 64 /* for a node without data and cluster */

int node_outcome_from_errno(int r)
{
    switch (r) {
    case -EADDRINUSE:
    case -EADDRNOTAVAIL:
        return NODE_E_ADDRESS;
    case -EACCES:
    case -EPERM:
        return NODE_E_PERMISSION;
    case -EINVAL:
    case -ENOENT:
    case -ENAMETOOLONG:
    case -ESRCH:
        return NODE_E_CONFIG;
    default:
        return NODE_E_SYSTEM;
    }
}

static bool is_tls(const struct node_conf_listener *l)
{
    return strcmp(l->kind, "tls") == 0 || strcmp(l->kind, "wss") == 0;
}

/* Splits "name=certFile:keyFile" in place. */
static bool parse_server_name(char *text, struct net_tls_name *out)
{
    char *eq = strchr(text, '=');
    char *colon = eq ? strchr(eq, ':') : NULL;
    if (!colon)
        return false;
    *eq = *colon = 0;
    *out = (struct net_tls_name){.name = text, .cert_file = eq + 1, .key_file = colon + 1};
    return true;
}

static int listener_tls_new(const struct node *n, const struct node_conf_listener *l,
                            char error[NODE_ERROR_MAX], struct net_tls **out)
{
    struct net_tls_name name[SERVER_NAMES_MAX];
    char *text[SERVER_NAMES_MAX], why[NET_TLS_ERROR_MAX] = "";
    size_t count = 0;
    struct str all = str_of(l->sni), one;
    int r = 0;
    while (r == 0 && all.n && str_next(&all, ',', &one)) {
        text[count] = mem_dup(one.p, one.n);
        if (count + 1 == SERVER_NAMES_MAX || !parse_server_name(text[count], &name[count])) {
            r = -EINVAL;
            snprintf(why, sizeof why, "serverNames has \"%.*s\", but needs name=certFile:keyFile",
                     STR_ARG(one));
        }
        count++;
    }
    struct net_tls_conf conf = {
        .is_server = true,
        .cert_file = node_null_if_empty(l->cert),
        .key_file = l->key,
        .alt_cert_file = node_null_if_empty(l->alt_cert),
        .alt_key_file = l->alt_key,
        .ca_file = node_null_if_empty(l->ca),
        .crl_file = node_null_if_empty(l->crl),
        .psk_file = node_null_if_empty(l->psk),
        .psk_hint = node_null_if_empty(l->psk_hint),
        .verify = strcmp(l->client_auth, "REQUIRE") == 0    ? NET_TLS_VERIFY_REQUIRED
                  : strcmp(l->client_auth, "OPTIONAL") == 0 ? NET_TLS_VERIFY_OPTIONAL
                                                            : NET_TLS_VERIFY_NONE,
        .version_min = l->tls_min,
        .ciphers = node_null_if_empty(l->ciphers),
        .alpn = strcmp(l->kind, "tls") == 0 ? "mqtt" : "http/1.1",
        .name = name,
        .name_count = count,
        .tickets = n->tickets,
    };
    if (r == 0)
        r = net_tls_new(&conf, why, out);
    for (size_t i = 0; i < count; i++)
        mem_free(text[i]);
    if (r == 0)
        return 0;
    snprintf(error, NODE_ERROR_MAX, "%s: %s", l->origin, why);
    return node_outcome_from_errno(r);
}

/* Returns all settings of a listener as text.  A reload keeps a listener whose text is
 * unchanged. */
static char *listener_settings_text(const struct node_conf *c, const struct node_conf_listener *l)
{
    struct buf b = {0};
    for (size_t i = 0; i < node_keys_listener.count; i++) {
        buf_put_u8(&b, '\n');
        node_key_format(&node_keys_listener.key[i], l, &b);
    }
    buf_printf(&b, "\n%lld %lld %lld %lld", (long long)c->mqtt_conn_timeout,
               (long long)c->mqtt_out_bytes, (long long)c->mqtt_conn_per_sec,
               (long long)c->mqtt_bandwidth);
    char *text = mem_dup((char *)b.p, b.n);
    buf_deinit(&b);
    return text;
}

/* Adds an entry that does not listen yet.  It takes the reference to tls, which may be NULL. */
static void listener_add(struct node *n, const struct node_conf *c,
                         const struct node_conf_listener *l, struct net_tls *tls)
{
    n->listener =
        mem_grow(n->listener, &n->listener_cap, n->listener_count + 1, sizeof *n->listener);
    n->listener[n->listener_count++] =
        (struct node_listener){.settings_text = listener_settings_text(c, l),
                               .origin = mem_dup_text(l->origin),
                               .address = mem_dup_text(l->address),
                               .tls = tls,
                               .broker_index = SIZE_MAX};
}

static void listener_remove(struct node *n, size_t i)
{
    struct node_listener *entry = &n->listener[i];
    net_tls_unref(entry->tls);
    mem_free(entry->settings_text);
    mem_free(entry->origin);
    mem_free(entry->address);
    memmove(entry, entry + 1, (--n->listener_count - i) * sizeof *entry);
}

/* Creates an entry for each configured listener and loads its certificates.  Opens no socket. */
int node_listeners_prepare(struct node *n, char error[NODE_ERROR_MAX])
{
    int r = 0;
    for (size_t i = 0; i < n->conf->listener_count && r == 0; i++) {
        const struct node_conf_listener *l = &n->conf->listener[i];
        struct net_tls *tls = NULL;
        r = is_tls(l) ? listener_tls_new(n, l, error, &tls) : 0;
        if (r == 0)
            listener_add(n, n->conf, l, tls);
    }
    return r;
}

/* Many devices check less than a library does, so these faults are no reason to refuse a start. */
void node_listeners_warn(const struct node *n, struct buf *warnings)
{
    char why[NET_TLS_ERROR_MAX];
    for (size_t i = 0; i < n->listener_count; i++)
        if (n->listener[i].tls && net_tls_has_fault(n->listener[i].tls, why))
            buf_printf(warnings, "%s: %s\n", n->listener[i].origin, why);
}

void node_listeners_free(struct node *n)
{
    while (n->listener_count)
        listener_remove(n, n->listener_count - 1);
    n->listener = mem_free(n->listener);
}

void node_listeners_reload_finish(struct node *n, bool is_applied)
{
    for (size_t i = 0; i < n->listener_count; i++)
        net_tls_reload_finish(n->listener[i].tls, is_applied);
}

/* Returns the socket that systemd passed under this name (empty: the first one), or -1. */
static int passed_socket_fd(const struct node_params *params, const char *name)
{
    for (size_t i = 0; params && i < params->passed_socket_count; i++)
        if (!name[0] || strcmp(params->passed_socket[i].name, name) == 0)
            return params->passed_socket[i].fd;
    return -1;
}

static unsigned parse_auth_methods(const char *list)
{
    unsigned m = 0;
    struct str all = str_of(list), one;
    while (str_next(&all, ',', &one))
        m |= str_eq(one, STR("password"))      ? (unsigned)AUTH_PASSWORD
             : str_eq(one, STR("certificate")) ? (unsigned)AUTH_CERTIFICATE
             : str_eq(one, STR("psk"))         ? (unsigned)AUTH_PSK
             : str_eq(one, STR("plugin"))      ? (unsigned)AUTH_PLUGIN
             : str_eq(one, STR("jwt"))         ? (unsigned)AUTH_JWT
             : str_eq(one, STR("http"))        ? (unsigned)AUTH_HTTP
             : str_eq(one, STR("scram"))       ? (unsigned)AUTH_SCRAM
             : str_eq(one, STR("anonymous"))   ? (unsigned)AUTH_ANONYMOUS
                                               : 0u;
    return m;
}

static int64_t value_or_default(int64_t value, int64_t node_default)
{
    return value < 0 ? node_default : value;
}

/* Returns the limit of descriptors for clients; 0: none.  The rest is reserved for the node,
 * because a store that cannot open its next file ends the node. */
static int client_fd_max(const struct node_conf *c)
{
    struct rlimit lim;
    if (getrlimit(RLIMIT_NOFILE, &lim) < 0 || lim.rlim_cur > INT_MAX)
        return 0;
    rlim_t reserved = c->data_dir[0] || c->cluster_enable ? RESERVED_FDS_MAX : RESERVED_FDS_MIN;
    return (int)(lim.rlim_cur - (reserved < lim.rlim_cur / 4 ? reserved : lim.rlim_cur / 4));
}

static void net_conf_init(struct node *n, const struct node_conf *c,
                          const struct node_conf_listener *l, struct net_cidr *range,
                          struct net_listener_conf *out)
{
    bool is_ws = strcmp(l->kind, "ws") == 0 || strcmp(l->kind, "wss") == 0;
    bool is_unix = strcmp(l->kind, "unix") == 0;
    struct str all = str_of(l->proxy_from), one;
    size_t range_count = 0;
    while (all.n && str_next(&all, ',', &one) && range_count < PROXY_RANGES_MAX)
        range_count += net_cidr_parse(one, &range[range_count]) == 0;
    *out = (struct net_listener_conf){
        .kind = is_unix ? NET_LISTENER_UNIX : NET_LISTENER_TCP,
        .address = l->address,
        .unix_mode = (unsigned)strtoul(l->unix_mode, NULL, 8),
        .unix_group = node_null_if_empty(l->unix_group),
        .ws_path = is_ws ? l->path : NULL,
        .ws_protocol = is_ws ? WS_PROTOCOLS : NULL,
        .connection_count_max = (size_t)l->connection_max,
        .fd_max = client_fd_max(c),
        .connect_per_sec_max = (unsigned)value_or_default(l->conn_per_sec, c->mqtt_conn_per_sec),
        .proxy_from = range,
        .proxy_from_count = range_count,
        .limits.read_bytes_per_sec = (uint64_t)value_or_default(l->bandwidth, c->mqtt_bandwidth),
        .limits.tls_record_bytes = (size_t)l->tls_record_bytes,
        .log = n->log,
    };
}

static void log_listening(const struct node *n, const struct node_conf_listener *l,
                          size_t broker_index)
{
    char text[NET_ADDRESS_TEXT];
    const struct net_address *a = broker_listen_address(n->broker, broker_index);
    (void)net_address_format(a, text);
    log_line(n->log, LOG_LEVEL_NOTICE, "node.listen", "listening on %s (%s, tenant %s, auth %s)",
             a->sa.sa_family == AF_UNIX ? l->address : text, l->kind, l->tenant, l->auth);
}

static enum auth_tenant parse_tenant_identity(const char *text)
{
    if (strcmp(text, "O") == 0)
        return AUTH_TENANT_O;
    if (strcmp(text, "OU") == 0)
        return AUTH_TENANT_OU;
    return strcmp(text, "USER") == 0 ? AUTH_TENANT_USER : AUTH_TENANT_NONE;
}

/* Makes the broker listen as configured in l.  params is NULL during a reload, because systemd
 * passes sockets only at the start. */
static int listener_open(struct node *n, const struct node_conf *c,
                         const struct node_conf_listener *l, struct node_listener *entry,
                         const struct node_params *params, char error[NODE_ERROR_MAX])
{
    if (n->conf->cluster_arbiter)
        return 0;

    struct net_cidr range[PROXY_RANGES_MAX];
    struct broker_listen_conf conf = {
        .name = l->name[0] ? l->name : l->kind,
        .tenant = l->tenant,
        .networks = l->networks,
        .auth = {.methods = parse_auth_methods(l->auth),
                 .tenant = parse_tenant_identity(l->tenant_identity),
                 .identity =
                     strcmp(l->identity, "SAN") == 0 ? AUTH_IDENTITY_SAN : AUTH_IDENTITY_CN},
        .connect_usec_max =
            (usec_t)value_or_default(l->conn_timeout, c->mqtt_conn_timeout) * USEC_SEC,
        .out_bytes_max = (size_t)c->mqtt_out_bytes,
        .in_max = {(uint64_t)l->in_bytes_per_sec, (uint64_t)l->in_msgs_per_sec},
    };
    net_conf_init(n, c, l, range, &conf.net);
    conf.net.tls = entry->tls;
    /* On a listener that cannot close, clients wait until the node is ready: before that, it does
     * not know their connections on other nodes. */
    conf.net.is_waiting = !n->is_ready;
    conf.net.is_closed = !n->ports.are_open;
    if (strcmp(l->kind, "systemd") == 0) {
        conf.net.kind = NET_LISTENER_FD;
        conf.net.fd = passed_socket_fd(params, l->address);
        if (conf.net.fd < 0) {
            snprintf(error, NODE_ERROR_MAX,
                     "%s: systemd passed no socket with FileDescriptorName=%s", l->origin,
                     l->address);
            return NODE_E_CONFIG;
        }
    }
    char why[NET_LISTENER_ERROR_MAX];
    size_t broker_index = broker_listen_count(n->broker);
    int r = broker_listen(n->broker, &conf, why);
    if (r == 0) {
        entry->broker_index = broker_index;
        log_listening(n, l, broker_index);
        return 0;
    }
    snprintf(error, NODE_ERROR_MAX, "%s: %s", l->origin, why);
    return node_outcome_from_errno(r);
}

void node_listen_update(struct node *n)
{
    /* A node that has started without a quorum may lack bans, and admits nobody. */
    bool takes_clients = n->is_ready && !n->is_drained && n->tenants.are_loaded &&
                         stores_accounts_are_current(n->stores) && !broker_is_cut_off(n->broker);
    n->ports.error = broker_listen_set_closed(n->broker, !takes_clients);
    n->ports.are_open = takes_clients && n->ports.error == 0;
}

int node_listen(struct node *n, const struct node_params *params, char error[NODE_ERROR_MAX])
{
    int r = 0;
    for (size_t i = 0; i < n->conf->listener_count && r == 0; i++)
        r = listener_open(n, n->conf, &n->conf->listener[i], &n->listener[i], params, error);
    node_listen_update(n);
    return r;
}

/* ---- reload ---- */

/* Returns the entry with the settings of l, or NULL. */
static struct node_listener *listener_find(const struct node *n, const struct node_conf *c,
                                           const struct node_conf_listener *l)
{
    char *text = listener_settings_text(c, l);
    size_t i = 0;
    while (i < n->listener_count && strcmp(n->listener[i].settings_text, text) != 0)
        i++;
    mem_free(text);
    return i < n->listener_count ? &n->listener[i] : NULL;
}

/* True for the same path, or for the same port: *:1883 cannot be opened beside 127.0.0.1:1883. */
static bool addresses_may_conflict(const char *a, const char *b)
{
    struct str host;
    uint16_t a_port, b_port;
    if (net_address_split(str_of(a), &host, &a_port) ||
        net_address_split(str_of(b), &host, &b_port))
        return strcmp(a, b) == 0;
    return a_port == b_port;
}

static void listener_close(struct node *n, struct node_listener *entry)
{
    if (entry->broker_index == SIZE_MAX)
        return;
    broker_listen_stop(n->broker, entry->broker_index);
    entry->broker_index = SIZE_MAX;
    log_line(n->log, LOG_LEVEL_NOTICE, "node.listen.stop", "no longer listening on %s",
             entry->address);
}

/* Opens the listeners of c that are not open.  Closes an unwanted one only if it is in the way. */
static int open_missing_listeners(struct node *n, const struct node_conf *c,
                                  char error[NODE_ERROR_MAX])
{
    int r = 0;
    for (size_t i = 0; i < c->listener_count && r == 0; i++) {
        const struct node_conf_listener *l = &c->listener[i];
        struct node_listener *entry = listener_find(n, c, l);
        if (!entry || entry->broker_index != SIZE_MAX)
            continue;
        /* a socket of systemd could not be opened again */
        for (size_t j = 0; j < n->listener_count && strcmp(l->kind, "systemd") != 0; j++)
            if (!n->listener[j].is_wanted &&
                addresses_may_conflict(n->listener[j].address, l->address))
                listener_close(n, &n->listener[j]);
        if (!broker_tenant_find(n->broker, str_of(l->tenant)))
            node_tenants_add_new(n, c);
        r = listener_open(n, c, l, entry, NULL, error);
    }
    return r;
}

/* Loads the files of a listener whose settings are new.  If it takes the port of a running one, they
 * must not be worse than the files of that one. */
static int successor_tls_new(const struct node *n, const struct node_conf_listener *l,
                             char error[NODE_ERROR_MAX], struct net_tls **out)
{
    int r = listener_tls_new(n, l, error, out);
    for (size_t i = 0; r == 0 && i < n->listener_count; i++) {
        const struct node_listener *old = &n->listener[i];
        char why[NET_TLS_ERROR_MAX];
        if (old->tls && strcmp(old->address, l->address) == 0 &&
            net_tls_is_worse(old->tls, *out, why)) {
            snprintf(error, NODE_ERROR_MAX, "%s: %s", l->origin, why);
            r = NODE_E_CONFIG;
        }
    }
    return r;
}

int node_listeners_reload_prepare(const struct node *n, struct node_reloading *job)
{
    const struct node_conf *c = job->conf;
    char why[NET_TLS_ERROR_MAX], error[NODE_ERROR_MAX];
    int r = 0;
    job->tls = mem_new((c->listener_count + 1) * sizeof(struct net_tls *));
    job->tls_count = c->listener_count;

    for (size_t i = 0; i < c->listener_count && r == 0; i++) {
        const struct node_conf_listener *l = &c->listener[i];
        const struct node_listener *entry = listener_find(n, c, l);
        if (entry && (r = net_tls_reload_prepare(entry->tls, why)) != 0)
            snprintf(error, sizeof error, "%s: %s", l->origin, why);
        if (!entry && is_tls(l))
            r = successor_tls_new(n, l, error, &job->tls[i]);
    }
    if (r)
        buf_printf(&job->report, "%s; no listener has changed\n", error);
    return r ? NODE_E_CONFIG : 0;
}

/* Marks the entries that the new configuration has, and adds the missing ones. */
static void listeners_mark_wanted(struct node *n, struct node_reloading *job)
{
    const struct node_conf *c = job->conf;
    for (size_t i = 0; i < n->listener_count; i++)
        n->listener[i].is_wanted = false;

    for (size_t i = 0; i < c->listener_count; i++) {
        struct node_listener *entry = listener_find(n, c, &c->listener[i]);
        if (!entry) {
            listener_add(n, c, &c->listener[i], job->tls[i]);
            job->tls[i] = NULL;
            entry = &n->listener[n->listener_count - 1];
        }
        entry->is_wanted = true;
    }
}

/* Returns to the listeners of the running configuration, which are the first old_count entries. */
static void listeners_restore(struct node *n, size_t old_count, struct buf *report)
{
    char error[NODE_ERROR_MAX];
    while (n->listener_count > old_count) {
        listener_close(n, &n->listener[n->listener_count - 1]);
        listener_remove(n, n->listener_count - 1);
    }
    for (size_t i = 0; i < old_count; i++)
        n->listener[i].is_wanted = true;
    if (open_missing_listeners(n, n->conf, error))
        buf_printf(report, "%s; this previous listener stays closed\n", error);
}

int node_listen_reload(struct node *n, struct node_reloading *job)
{
    char error[NODE_ERROR_MAX];
    size_t old_count = n->listener_count;
    listeners_mark_wanted(n, job);
    if (open_missing_listeners(n, job->conf, error)) {
        buf_printf(&job->report, "%s; no listener has changed\n", error);
        listeners_restore(n, old_count, &job->report);
        return NODE_E_CONFIG;
    }
    for (size_t i = n->listener_count; i-- > 0;)
        if (!n->listener[i].is_wanted) {
            listener_close(n, &n->listener[i]);
            listener_remove(n, i);
        }
    return 0;
}
