/* Members, stores, backups and virtual addresses.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/core/core_priv.h"

/* ---- cluster.c ---- */

/* If this node is not part of a cluster, sends a 409, which frees req, and returns false. */
must_use bool api_require_cluster(struct api_request *req);
/* Writes the object of GET /cluster, which GET /status contains too. */
void api_put_members(const struct api *api, struct buf *b);
/* Begins the object of a server, in the format of BifroMQ. m: NULL for an unknown node. */
void api_put_server(const struct uuid *node, const struct cluster_member *m, struct buf *b);

/* ---- format.c ---- */

/* Adds the list of features that wait for the newest data format. */
void api_put_waiting_features(const struct api *api, const char *name, struct buf *b);

/* ---- store.c ---- */

/* The i-th store name; NULL after the last. */
const char *api_store_at(size_t i);

/* ---- placement.c ---- */

/* Counts the live nodes that are neither drained nor removed, without `except`. */
unsigned api_in_service_count(const struct cluster_view *cluster_view,
                              const struct cluster_member *except);

/* ---- survive.c ---- */

struct api_survival;
struct kv_range_status;

/* Takes each call of a kv_status_cb, also the last one. */
void api_survival_collect(struct api_survival *s, const struct api *api,
                          const struct kv_range_status *r);
/* Adds the member "survives" of GET /status. */
void api_put_survival(const struct api_survival *s, struct buf *b);

/* ---- backup.c ---- */

void api_restore_free(struct api *api);
/* The description of a backup: up to the open list of its ranges, and one of these. */
void api_backup_put_head(const struct api *api, uint64_t id, struct buf *b);
void api_backup_put_range(const char *store, const struct kv_range_id *id, struct buf *b);

/* ---- founding.c ---- */

/* Adds an alarm and returns true if the cluster has several foundings. */
bool api_founding_alarm(const struct api *api, struct alarm_list *alarms);

/* ---- last_backup.c ---- */

/* Adds the member "lastBackup" of GET /status. */
void api_put_last_backup(const struct api *api, struct buf *b);

/* ---- timed_backup.c ---- */

void api_timed_backup_open(struct api *api);
void api_timed_backup_close(struct api *api);
bool api_timed_backup_has_failed(const struct api *api);
bool api_timed_backup_is_overdue(const struct api *api);
void api_timed_backup_alarm(const struct api *api, struct alarm_list *alarms);

/* ---- address.c ---- */

/* Writes the addresses of the cluster with their holders. */
void api_put_addresses(const struct cluster_view *v, struct buf *b);
/* Writes the addresses of this node, as part of its facts. */
void api_put_local_addresses(const struct api *api, struct buf *b);
/* Appends a line for each address that this node must not take, because it has no listener there. */
void api_put_unserved_addresses(const struct api *api, struct buf *text);

/* Adds the alarms about virtual addresses.  nodes: the JSON array of facts. */
void api_address_alarms(const struct cluster_view *v, const struct codec_json *nodes,
                        struct alarm_list *alarms);

/* placement.c.  Returns the store of the request.  On an error, sends the response and returns
 * NULL. */
struct kv_client *api_require_balanced_store(struct api_request *req);
/* Sends the response for a kv_rule_outcome. */
void api_reply_rule_error(struct api_request *req, int outcome, const char *why);

/* balancer_step.c: writes the members of an object. */
struct kv_balancer_entry;
void api_put_balancer_step(struct buf *b, const struct kv_balancer_entry *s);

void api_last_backup_open(struct api *api);

/* note.c.  out has PATH_MAX bytes.  False: there is no data directory. */
bool api_note_path(const struct api *api, const char *name, char *out);
/* Replaces this file of the data directory, and answers the request. */
void api_note_write(struct api_request *req, const char *name, struct str text);
