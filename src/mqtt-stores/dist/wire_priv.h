/* The encoding of a route in commands, replies and rows.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "codec/record.h"
#include "dist/index.h"

/* Appends the fields of a route as a bytes field `tag`. Fields that are 0 or empty are left out. */
void dist_wire_put(struct buf *out, uint32_t tag, const struct dist_route *r);

/* Decodes a route; its texts are views. Returns false if the encoding is damaged. The values are
 * not checked. */
must_use bool dist_wire_decode(struct str fields, struct dist_route *out, uint32_t *out_member_max);
