/* Checks whether a node could start with a configuration.  SPDX-License-Identifier: Apache-2.0
 *
 * Opens and closes everything that a start reads: certificates, password and ACL files, plugins,
 * tokens, cluster keys, and the format of the data directory.  Nothing is written or locked, and no
 * port is opened, so this is possible while a node uses the same files. */
#include <errno.h>
#include <stdio.h>

#include "engine/dir.h"
#include "node/clients/clients_priv.h"
#include "node/data/data_priv.h"
#include "node/life/life_priv.h"

static int data_format_try(const struct node_conf *c, char error[NODE_ERROR_MAX])
{
    struct engine_dir_conf conf = {.path = c->data_dir,
                                   .fs = engine_fs_posix(),
                                   .cluster = str_of(c->cluster_enable ? c->cluster_env : "")};
    struct engine_dir_found found;
    struct buf why = {0};
    if (!c->data_dir[0])
        return 0;
    int r = engine_dir_check(&conf, &found, &why);
    /* If the directory is missing or unreadable for this user, the start creates it or reports the
     * error. */
    bool is_fine = r == 0 || r == -ENOENT || r == -EACCES;
    if (!is_fine)
        snprintf(error, NODE_ERROR_MAX, "data_dir \"%s\": %.*s", c->data_dir,
                 why.n ? (int)why.n : 64, why.n ? (const char *)why.p : strerrordesc_np(-r));
    buf_deinit(&why);
    return is_fine ? 0 : r > 0 ? NODE_E_DATA : node_outcome_from_errno(r);
}

static bool has_same_data(const struct node_conf *a, const struct node_conf *b)
{
    return strcmp(a->data_dir, b->data_dir) == 0 && a->cluster_enable == b->cluster_enable &&
           strcmp(a->cluster_env, b->cluster_env) == 0;
}

bool node_keeps_cluster_addresses(const struct node_conf *c, const struct node_conf *running)
{
    return running && c->cluster_enable == running->cluster_enable &&
           c->cluster_port == running->cluster_port && c->rpc_port == running->rpc_port &&
           strcmp(c->cluster_host, running->cluster_host) == 0 &&
           strcmp(c->rpc_host, running->rpc_host) == 0;
}

/* A reload must not depend on the name server for addresses that are in use. */
static int cluster_try(const struct node_conf *c, const struct node_conf *running,
                       char error[NODE_ERROR_MAX])
{
    int r = node_cluster_try(c, error);
    return r == NODE_E_ADDRESS && node_keeps_cluster_addresses(c, running) ? 0 : r;
}

/* Loads and releases every file that a start reads, to find errors without starting a node. */
int node_try(struct node_conf *c, const struct node_conf *running, char error[NODE_ERROR_MAX])
{
    struct node n = {.conf = c};
    struct auth_plugins *plugins = auth_plugins_new(
        &(struct auth_plugins_conf){.version = "", .is_builtin_balancer = kv_balancer_is_known});
    int r = node_listeners_prepare(&n, error);
    if (r == 0 && !running)
        node_listeners_warn(&n, &c->warnings);
    if (r == 0)
        r = node_plugins_open(c, plugins, /*is_trial=*/true, error);
    if (r == 0)
        r = node_auth_open(&n, c, error, &n.auth);
    if (r == 0)
        buf_put_str(&c->warnings, auth_files_warnings(n.auth));
    if (r == 0)
        r = node_logins_try(c, error);
    if (r == 0)
        r = node_admin_try(c, error);
    if (r == 0)
        r = cluster_try(c, running, error);
    if (r == 0 && !(running && has_same_data(c, running))) /* that disk may hang */
        r = data_format_try(c, error);
    if (r == 0 && !running)
        r = node_copy_try(c, error);
    if (r == 0 && !running)
        r = node_format_check_cluster(c, /*is_start=*/false, error);
    node_listeners_free(&n);
    auth_files_unref(n.auth);
    auth_plugins_free(plugins);
    return r;
}
