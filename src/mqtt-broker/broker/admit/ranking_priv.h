/* Finds the connections with the most memory. Those with a few kilobytes are left out.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

struct broker_ranked {
    const struct broker_tenant *tenant;
    uint64_t conn_id, bytes;
    uint64_t position; /* grows while the client does what would free that memory */
    bool is_uploading; /* it has begun a large packet */
    struct str_owned client_id;
};

/* Begin with zeros, and set the first three fields. */
struct broker_ranking {
    const struct broker_tenant *tenant; /* NULL: all tenants */
    size_t count_max;
    bool names_only_first;     /* other rows may lack their client_id, which can have 64 KiB */
    struct broker_ranked *row; /* the largest first, after each step */
    size_t count, cap;
    struct buf resume_key; /* in the roster of the present loop; empty: at its start */
};

/* Looks at some connections of the loop, as on_loop of a visit. Returns true after the last one. */
bool broker_ranking_step(struct broker_ranking *r, struct broker_loop *l);

void broker_ranking_deinit(struct broker_ranking *r);
