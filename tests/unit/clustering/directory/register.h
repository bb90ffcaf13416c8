/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "directory/directory_priv.h"

#define CLAIMANT(id) (&(struct directory_claimant){.conn_id = (id)})

/* Registers a connection of another node here; another registrar granted this number. */
static inline void directory_register(struct directory_loop *at, struct str tenant,
                                      struct str client, uint64_t conn_id, uint64_t number)
{
    struct buf b = {0};
    struct directory_message m = {
        .kind = DIRECTORY_REGISTER,
        .tenant = tenant,
        .client = client,
        .owner = {.node = {{9}}, .epoch = 3, .conn_id = conn_id, .number = number}};
    directory_encode(&b, &m);
    directory_receive(at, &m.owner.node, buf_str(&b));
    buf_deinit(&b);
}
