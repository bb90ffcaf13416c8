/* The sizes of internal tables, pages and batches, and the pauses between checks.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stddef.h>

/* Returns `usual`. The simulator replaces this function and returns any size from `least` on, so that a
 * few messages reach the code for a full table. The size for one name never changes in a cluster.
 *
 * A name that begins with "budget" is a limit at which the node drops or refuses work, as under overload.
 * The simulator shrinks it only for a while, so read it at each use. */
size_t capacity(const char *name, size_t usual, size_t least) __attribute__((const));
