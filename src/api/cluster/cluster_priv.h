/* Members, stores, backups and virtual addresses.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/core/core_priv.h"

/* ---- cluster.c ---- */

/* Writes the object of GET /cluster, which GET /status contains too. */
void api_put_members(const struct api *api, struct buf *b);
/* Begins the object of a server, in the format of BifroMQ. m: NULL for an unknown node. */
void api_put_server(const struct uuid *node, const struct cluster_member *m, struct buf *b);

/* ---- store.c ---- */

/* The i-th store name; NULL after the last. */
const char *api_store_at(size_t i);

/* ---- backup.c ---- */

void api_restore_free(struct api *api);

/* ---- last_backup.c ---- */

/* Adds the member "lastBackup" of GET /status. */
void api_put_last_backup(const struct api *api, struct buf *b);

/* ---- address.c ---- */

/* Writes the addresses of the cluster with their holders. */
void api_put_addresses(const struct cluster_view *v, struct buf *b);
/* Writes the addresses of this node, as part of its facts. */
void api_put_local_addresses(const struct api *api, struct buf *b);
/* Appends a line for each address that this node must not take, because it has no listener there. */
void api_put_unserved_addresses(const struct api *api, struct buf *text);

/* Adds the alarms about virtual addresses.  nodes: the JSON array of facts. */
void api_address_alarms(const struct cluster_view *v, const struct codec_json *nodes,
                        struct api_alarms *alarms);
