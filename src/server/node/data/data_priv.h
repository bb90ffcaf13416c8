/* The data of a node and its place in the cluster.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "node/process/node_priv.h"

/* storage.c */
struct engine_monitor_space node_storage_space(const struct node *n); /* zeros without a disk */
void node_storage_update(struct node *n, usec_t now);

/* scrub.c */
must_use int node_scrub_start(struct node *n);
void node_scrub_apply(struct node *n); /* the configuration */
void node_scrub_stop(struct node *n);
bool node_scrub_get(void *node, bool should_begin, struct api_scrub *out);
bool node_scrub_is_overdue(const struct node *n);
/* Raises the alarms for which the node is not ready, although it can serve its clients. */
void node_storage_readiness_alarms(const struct node *n, struct alarm_list *out);
/* Raises those that leave it ready. */
void node_storage_alarms(const struct node *n, struct alarm_list *out);
/* Returns another node that is catching up, or NULL. */
const struct uuid *node_storage_other_catching_up(const struct node *n);

/* disk_budget.c: passes queue_disk_max to the stores, with the present size of the disk. */
void node_disk_budget_apply(struct node *n);

/* founding.c */
void node_founding_update(struct node *n);

/* founders.c: clusters whose nodes are known by their host names. */
bool node_founders_are_set(const struct node_conf *c);
void node_founders_update(struct node *n, usec_t now);
/* Tells whether the node `self` may found the stores, if the hosts in `fresh` are live and have
 * never had stores.  The lists have commas.  Appends the other founders to `missing`. */
bool node_founders_decide(struct str founders, struct str self, struct str fresh,
                          struct buf *missing);

/* format.c */
/* Before the data directory is opened: NODE_E_DATA if the cluster is too old for this node. A check of
 * the configuration, as opposed to a start, asks other nodes only if the directory exists. */
must_use int node_format_check_cluster(const struct node_conf *c, bool is_start,
                                       char error[NODE_ERROR_MAX]);
/* Before anything else is written. A node without a cluster switches here. */
must_use int node_format_open(struct node *n, char error[NODE_ERROR_MAX]);
void node_format_update(struct node *n, usec_t now);
/* True if the switch is probably a moment away, so that the first clients should wait for it. */
bool node_format_is_pending(const struct node *n, usec_t now);

/* True from the first node that records the newest format until this node writes it. */
bool node_format_is_switching(const struct node *n);

/* format_hold.c */
void node_format_hold_read_file(struct node *n);
void node_format_hold_update(struct node *n, usec_t now);
bool node_format_is_held(const void *node);
int node_format_hold_set(void *node, bool is_held); /* api_conf.hold_format */

/* upgraded.c: sets format.state.oldest. */
void node_upgraded_open(struct node *n);
void node_upgraded_update(struct node *n);
void node_upgraded_mark(void *node, enum format from);

/* balancer.c: the balancers of plugins. Open them before kv starts, and stop them before it ends. */
must_use int node_balancers_open(struct node *n); /* returns 0 or -errno */
void node_balancers_stop(struct node *n);
void node_balancers_free(struct node *n);
void node_usage_update(struct node *n, usec_t now);

/* data.c: data directory, replicated tables and stores; starts the broker. */
must_use int node_data_open(struct node *n, char error[NODE_ERROR_MAX]);
must_use int node_stores_open(struct node *n, char error[NODE_ERROR_MAX]);
void node_data_close(struct node *n);
/* Renews the reserve of the data directory when that is due. */
void node_data_keep_reserve(struct node *n, usec_t now);

/* cluster.c: membership and links; opened before the stores. */
must_use int node_cluster_open(struct node *n, char error[NODE_ERROR_MAX]);
must_use int node_cluster_try(const struct node_conf *c, char error[NODE_ERROR_MAX]);
struct cluster_survey;
must_use int node_cluster_survey(const struct node_conf *c, struct cluster_survey *survey,
                                 char error[NODE_ERROR_MAX]);
/* On the reader: loads the gossip keys and the certificates. */
must_use int node_cluster_reload_prepare(const struct node *n, struct node_reloading *job);
void node_cluster_reload_finish(struct node *n, const struct node_reloading *job, bool is_applied);
void node_cluster_announce_role(struct node *n);
void node_cluster_announce_ready(struct node *n); /* the node serves clients */
/* Reports once that all ranges of this node serve, so a quorum is reachable. */
void node_cluster_announce_serving(struct node *n);
/* A draining node accepts no new work. */
void node_cluster_announce_draining(struct node *n, bool is_draining);
void node_cluster_leave(struct node *n, void (*done)(void *arg), void *arg);
/* The loops have stopped: closes the connections to other nodes. */
void node_cluster_stop(struct node *n);
void node_cluster_free(struct node *n);
