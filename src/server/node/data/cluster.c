/* The cluster part of a node.  SPDX-License-Identifier: Apache-2.0
 *
 * With clusterConfig.enable, every loop has a cluster view.  The files of the cluster are in the
 * subdirectory "cluster" of the data directory. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"
#include "cluster/survey.h"
#include "engine/dir.h"
#include "net/address.h"
#include "net/file.h"
#include "node/data/data_priv.h"

#define KEYS_MAX CLUSTER_KEYRING_MAX
#define SEEDS_MAX 256
#define CLUSTER_SUBDIR "cluster"

static int outcome_from_cluster_error(int r)
{
    switch (-r) {
    case EADDRINUSE:
    case EADDRNOTAVAIL:
        return NODE_E_ADDRESS;
    case EINVAL:
    case EACCES:
        return NODE_E_CONFIG;
    default:
        return NODE_E_SYSTEM;
    }
}

/* --- keys and certificates --- */

/* Returns a line of the key file without its comment and surrounding white space. */
static struct str strip_comment(struct str line)
{
    const char *comment = line.n ? memchr(line.p, '#', line.n) : NULL;
    return text_trim(comment ? str_view(line.p, (size_t)(comment - line.p)) : line);
}

/* Reads the gossip keys, one per line.  The text is erased from memory afterwards. */
static int gossip_keys_read(const char *path, struct cluster_host_key key[KEYS_MAX], size_t *count,
                            char error[NODE_ERROR_MAX])
{
    struct buf text = {0};
    char why[TEXT_ERROR_MAX];
    int r = 0;
    *count = 0;
    if (net_file_read_text(path, &text, why)) {
        snprintf(error, NODE_ERROR_MAX, "%.200s: cannot be read: %s", path, why);
        r = NODE_E_CONFIG;
    }
    struct str left = buf_str(&text), line;
    for (size_t number = 1; r == 0 && str_next(&left, '\n', &line); number++) {
        line = strip_comment(line);
        if (line.n == 0)
            continue;
        if (*count < KEYS_MAX && cluster_key_parse(line, key[*count].bytes)) {
            ++*count;
            continue;
        }
        struct text_lookalike lookalike;
        why[0] = 0;
        if (text_lookalike_find(line, &lookalike))
            text_character_describe(line, lookalike.at, why);
        snprintf(error, NODE_ERROR_MAX,
                 "%.200s:%zu: at most %d keys, 64 hexadecimal digits a line%s%s", path, number,
                 KEYS_MAX, why[0] ? "; " : "", why);
        r = NODE_E_CONFIG;
    }
    buf_wipe(&text);
    return r;
}

/* Creates one side of the mutual TLS between nodes.  *out is NULL if TLS is disabled. */
static int rpc_tls_new(const struct node_conf *c, const struct uuid *node, bool is_server,
                       char error[NODE_ERROR_MAX], struct net_tls **out)
{
    char why[NET_TLS_ERROR_MAX], id[UUID_TEXT], names[16 + 2 * UUID_TEXT];
    uuid_format(node, id);
    snprintf(names, sizeof names, "URI:node:%s,DNS:%s", id, id);
    char uri[8 + UUID_TEXT];
    snprintf(uri, sizeof uri, "node:%s", id);
    bool is_known = !uuid_is_zero(node);

    struct net_tls_conf conf = {
        .is_server = is_server,
        .is_mutual = true,
        .own_name = is_known ? id : NULL,
        .own_uri = is_known ? uri : NULL,
        .cert_file = node_null_if_empty(c->rpc_cert),
        .key_file = node_null_if_empty(c->rpc_key),
        .issued_names = c->rpc_issue ? names : NULL,
        .ca_file = node_null_if_empty(c->rpc_ca),
        .verify = NET_TLS_VERIFY_REQUIRED,
        .version_min = "1.3",
    };
    *out = NULL;
    if (!c->rpc_ssl || net_tls_new(&conf, why, out) == 0)
        return 0;
    snprintf(error, NODE_ERROR_MAX, "rpcConfig.sslConfig: %s", why);
    return NODE_E_CONFIG;
}

/* --- the cluster --- */

static void on_fatal(void *arg, const char *why, const char *original)
{
    struct node *n = arg;
    if (original)
        node_copy_on_refused(n, original);
    else if (n->events.failed)
        n->events.failed(n->events.arg, NODE_E_SYSTEM, why);
}

/* Splits a comma-separated list in place.  out has room for SEEDS_MAX parts. */
static int seeds_split(char *text, const char **out, size_t *count, char error[NODE_ERROR_MAX])
{
    *count = 0;
    for (char *at = text; at != NULL;) {
        char *next = strchr(at, ',');
        if (next != NULL)
            *next++ = 0;
        while (*at == ' ')
            at++;
        if (*at && *count == SEEDS_MAX) {
            snprintf(error, NODE_ERROR_MAX, "clusterConfig.seedEndpoints: at most %d seeds",
                     SEEDS_MAX);
            return NODE_E_CONFIG;
        }
        if (*at)
            out[(*count)++] = at;
        at = next;
    }
    return 0;
}

static int cluster_create(struct node *n, const struct cluster_host_conf *conf,
                          char error[NODE_ERROR_MAX])
{
    char why[CLUSTER_HOST_ERROR_MAX] = "";
    int r = cluster_new(conf, why, &n->cluster);
    if (r) {
        snprintf(error, NODE_ERROR_MAX, "%s", why);
        return outcome_from_cluster_error(r);
    }
    n->cluster_view = mem_new(n->loop_count * sizeof(struct cluster_view *));
    for (unsigned i = 0; i < n->loop_count; i++)
        n->cluster_view[i] = cluster_view(n->cluster, i);
    return 0;
}

/* The cluster settings of the configuration in the form that the module cluster expects. */
struct cluster_settings {
    struct cluster_host_conf conf; /* points into the other fields and into the configuration */
    struct cluster_host_key key[KEYS_MAX];
    struct net_tls *server, *client; /* NULL: no TLS */
    char *seeds;                     /* copy of the configured list; `seed` points into it */
    char api[160];                   /* "host:port" of the admin API */
    const char *seed[SEEDS_MAX];
    struct node_name host, rpc_host;
};

static int secrets_open(const struct node_conf *c, const struct uuid *node,
                        struct cluster_settings *s, char error[NODE_ERROR_MAX])
{
    int r = c->cluster_key_file[0]
                ? gossip_keys_read(c->cluster_key_file, s->key, &s->conf.key_count, error)
                : 0;
    if (r == 0)
        r = rpc_tls_new(c, node, true, error, &s->server);
    if (r == 0)
        r = rpc_tls_new(c, node, false, error, &s->client);
    return r;
}

/* With a name as clusterConfig.host, its address is announced, unless another one is configured. */
static int hosts_resolve(const struct node_conf *c, struct cluster_settings *s,
                         char error[NODE_ERROR_MAX])
{
    int r = node_name_resolve("clusterConfig.host", c->cluster_host, &s->host, error);
    if (r == 0)
        r = node_name_resolve("rpcConfig.host", c->rpc_host, &s->rpc_host, error);
    if (r)
        return r;
    s->conf.host = s->host.listen;
    s->conf.rpc_host = node_null_if_empty(s->rpc_host.listen);
    s->conf.advertise_host = node_null_if_empty(c->cluster_advertise_host);
    if (s->host.name && !s->conf.advertise_host) {
        s->conf.advertise_host = s->host.address;
        s->conf.advertise_name = s->host.name;
    }
    return 0;
}

/* Derives the settings of the cluster from the configuration, with keys and certificates from their
 * files. */
static int cluster_settings_open(const struct node_conf *c, const struct uuid *node,
                                 struct cluster_settings *s, char error[NODE_ERROR_MAX])
{
    char why[CLUSTER_HOST_ERROR_MAX] = "";
    *s = (struct cluster_settings){.seeds = mem_dup_text(c->cluster_seeds)};
    net_address_join(c->api_host, (uint16_t)c->api_port, s->api, sizeof s->api);
    s->conf = (struct cluster_host_conf){
        .env = c->cluster_env,
        .port = (uint16_t)c->cluster_port,
        .advertise_port = (uint16_t)c->cluster_advertise_port,
        .domain_name = node_null_if_empty(c->cluster_domain),
        .seed = s->seed,
        .rpc_port = (uint16_t)c->rpc_port,
        .key = s->key,
        .is_insecure = c->cluster_insecure,
        .api = c->api_enable && c->api_host[0] ? s->api : NULL,
    };
    int r = hosts_resolve(c, s, error);
    if (r == 0)
        r = seeds_split(s->seeds, s->seed, &s->conf.seed_count, error);
    if (r == 0)
        r = secrets_open(c, node, s, error);
    s->conf.tls_server = s->server;
    s->conf.tls_client = s->client;
    if (r == 0 && cluster_host_check(&s->conf, why) != 0) {
        snprintf(error, NODE_ERROR_MAX, "%s", why);
        r = NODE_E_CONFIG;
    }
    return r;
}

static void cluster_settings_close(struct cluster_settings *s)
{
    net_tls_unref(s->server);
    net_tls_unref(s->client);
    mem_free(s->seeds);
    explicit_bzero(s->key, sizeof s->key);
}

/* Checks the cluster settings, keys and certificates without opening a socket. */
int node_cluster_try(const struct node_conf *c, char error[NODE_ERROR_MAX])
{
    struct cluster_settings s;
    if (!c->cluster_enable)
        return 0;
    int r = cluster_settings_open(c, &(struct uuid){0}, &s, error);
    cluster_settings_close(&s);
    return r;
}

int node_cluster_survey(const struct node_conf *c, struct cluster_survey *survey,
                        char error[NODE_ERROR_MAX])
{
    struct cluster_settings s;
    struct buf path = {0};
    buf_printf(&path, "%s/" CLUSTER_SUBDIR "%c", c->data_dir, 0);
    int r = cluster_settings_open(c, &(struct uuid){0}, &s, error);
    s.conf.data_path = c->data_dir[0] ? buf_str(&path).p : NULL;
    if (r == 0)
        cluster_survey_run(&s.conf, survey);
    cluster_settings_close(&s);
    buf_deinit(&path);
    return r;
}

int node_cluster_try_certificate(const struct node_conf *c, char error[NODE_ERROR_MAX])
{
    struct uuid node = {0};
    struct buf ignored = {0};
    if (!c->cluster_enable || !c->rpc_ssl)
        return 0;
    if (c->data_dir[0] && engine_dir_read_node_id(engine_fs_posix(), c->data_dir, &node, &ignored))
        node = (struct uuid){0};
    buf_deinit(&ignored);

    int r = 0;
    for (int is_server = 0; r == 0 && is_server <= 1; is_server++) {
        struct net_tls *tls;
        char why[NET_TLS_ERROR_MAX];
        r = rpc_tls_new(c, &node, is_server, error, &tls);
        if (r == 0 && net_tls_has_fault(tls, why)) {
            snprintf(error, NODE_ERROR_MAX, "rpcConfig.sslConfig: no link would work: %s", why);
            r = NODE_E_CONFIG;
        }
        net_tls_unref(tls);
    }
    return r;
}

/* Saves what a reload needs: the TLS contexts, and whether gossip is encrypted. */
static void store_secrets(struct node *n, const struct cluster_settings *s)
{
    n->has_gossip_keys = s->conf.key_count > 0;
    if (s->server != NULL) {
        n->rpc_tls[0] = net_tls_ref(s->server);
        n->rpc_tls[1] = net_tls_ref(s->client);
    }
}

int node_cluster_open(struct node *n, char error[NODE_ERROR_MAX])
{
    const struct node_conf *c = n->conf;
    struct cluster_settings s;
    char *path = NULL, host_name[CLUSTER_HOST_NAME_MAX + 1];
    struct cluster_identity identity = {.uuid = n->uuid, .epoch = n->epoch, .lock = -1};
    if (!c->cluster_enable)
        return 0;
    if (n->dir != NULL && engine_dir_ensure_subdir(n->dir, CLUSTER_SUBDIR, &path) != 0) {
        snprintf(error, NODE_ERROR_MAX, "%.200s/cluster: cannot be created", c->data_dir);
        return NODE_E_DATA;
    }
    int r = cluster_settings_open(c, &n->uuid, &s, error);
    s.conf.loop = n->loop;
    s.conf.loop_count = n->loop_count;
    s.conf.worker = n->worker;
    s.conf.data_path = path;
    s.conf.identity = &identity;
    s.conf.release = n->version;
    s.conf.host_name = gethostname(host_name, sizeof host_name) == 0 ? host_name : NULL;
    struct buf labels = {0};
    node_conf_labels_format(c, &labels);
    s.conf.labels = buf_str(&labels);
    s.conf.protocol_min = (uint16_t)format_protocol(n->format.state.recorded);
    s.conf.log = n->log;
    s.conf.fatal = on_fatal;
    s.conf.arg = n;
    if (r == 0) {
        store_secrets(n, &s);
        r = cluster_create(n, &s.conf, error);
    }
    if (r == 0)
        node_cluster_announce_role(n);
    buf_deinit(&labels);
    mem_free(path);
    cluster_settings_close(&s);
    return r;
}

/* Reads the gossip keys for a reload.  The caller erases them, also after an error. */
static int gossip_keys_reread(const struct node *n, const struct node_conf *c,
                              struct cluster_host_key key[KEYS_MAX], size_t *count,
                              struct buf *report)
{
    char error[NODE_ERROR_MAX];
    *count = 0;
    int r = c->cluster_key_file[0] ? gossip_keys_read(c->cluster_key_file, key, count, error) : 0;
    if (r != 0) {
        buf_printf(report, "%s; the old keys stay in use\n", error);
        return r;
    }
    if (n->has_gossip_keys != (*count > 0)) {
        buf_printf(report, "clusterConfig.keyFile: to add the first key or remove the last one, "
                           "restart all nodes\n");
        return NODE_E_CONFIG;
    }
    return 0;
}

/* A reload does not take changed paths, but the next start would. */
static int changed_paths_try(const struct node *n, const struct node_conf *c, struct buf *report)
{
    const struct node_conf *old = n->conf;
    bool are_same = strcmp(c->rpc_cert, old->rpc_cert) == 0 &&
                    strcmp(c->rpc_ca, old->rpc_ca) == 0 && c->rpc_ssl == old->rpc_ssl;
    char error[NODE_ERROR_MAX];
    int r = are_same ? 0 : node_cluster_try_certificate(c, error);
    if (r)
        buf_printf(report, "%s\n", error);
    return r;
}

int node_cluster_reload_prepare(const struct node *n, struct node_reloading *job)
{
    if (!n->cluster)
        return 0;
    int r = gossip_keys_reread(n, job->conf, job->key, &job->key_count, &job->report);
    if (r == 0)
        r = changed_paths_try(n, job->conf, &job->report);
    if (r)
        return r;

    char why[NET_TLS_ERROR_MAX];
    struct net_tls *server = n->rpc_tls[0], *client = n->rpc_tls[1];
    if (net_tls_reload_prepare(server, why) == 0 && net_tls_reload_prepare(client, why) == 0 &&
        !(net_tls_reload_has_changes(client) &&
          cluster_link_try_fails(&n->reader.peers, client, why)))
        return 0;
    buf_printf(&job->report, "rpcConfig.sslConfig: %s; the old certificate stays in use\n", why);
    return NODE_E_CONFIG;
}

void node_cluster_reload_finish(struct node *n, const struct node_reloading *job, bool is_applied)
{
    const struct node_conf *c = job->conf;
    for (unsigned i = 0; i < countof(n->rpc_tls); i++)
        net_tls_reload_finish(n->rpc_tls[i], is_applied);

    if (is_applied && n->cluster) {
        cluster_keys_set(n->cluster, job->key, job->key_count);

        struct buf labels = {0};
        node_conf_labels_format(c, &labels);
        cluster_labels_set(n->cluster, buf_str(&labels));
        buf_deinit(&labels);
    }
}

/* A node of 0.3.0 would ignore the flag. It would choose other registrars, and hand leaderships back. */
void node_cluster_announce_role(struct node *n)
{
    bool is_due =
        n->conf->cluster_arbiter && format_can(n->format.state.recorded, FORMAT_CAN_ARBITER);
    if (is_due && !cluster_member_has_flag(n->cluster_view[0], &n->uuid, CLUSTER_FLAG_ARBITER))
        cluster_flags_set(n->cluster_view[0], CLUSTER_FLAG_ARBITER, /*clear=*/0);
}

void node_cluster_announce_ready(struct node *n)
{
    if (n->cluster_view != NULL)
        cluster_flags_set(n->cluster_view[0], CLUSTER_FLAG_READY, /*clear=*/0);
}

void node_cluster_announce_serving(struct node *n)
{
    if (n->cluster_view != NULL && !n->has_served)
        cluster_clock_settle(n->cluster_view[0]);
    n->has_served = true;
}

void node_cluster_announce_draining(struct node *n, bool is_draining)
{
    if (n->cluster_view == NULL)
        return;
    if (is_draining)
        cluster_flags_set(n->cluster_view[0], CLUSTER_FLAG_DRAINING, CLUSTER_FLAG_READY);
    else
        cluster_flags_set(n->cluster_view[0], CLUSTER_FLAG_READY, CLUSTER_FLAG_DRAINING);
}

void node_cluster_leave(struct node *n, void (*done)(void *arg), void *arg)
{
    if (n->cluster != NULL)
        cluster_leave(n->cluster, done, arg);
    else
        done(arg);
}

void node_cluster_stop(struct node *n)
{
    if (n->cluster != NULL)
        cluster_stop(n->cluster);
}

void node_cluster_free(struct node *n)
{
    n->cluster = cluster_free(n->cluster);
    for (unsigned i = 0; i < countof(n->rpc_tls); i++)
        n->rpc_tls[i] = net_tls_unref(n->rpc_tls[i]);
    n->cluster_view = mem_free(n->cluster_view);
}
