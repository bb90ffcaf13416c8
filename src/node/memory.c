/* Returns freed memory to the system.  SPDX-License-Identifier: Apache-2.0 */
#include "node/memory_priv.h"

#include <stdbool.h>
#include <stddef.h>

/* A function of jemalloc; NULL with another allocator. */
int mallctl(const char *name, void *old, size_t *old_len, void *new_value, size_t new_len)
    __attribute__((weak));

/* Starts the background thread of jemalloc, which returns freed memory to the system. */
void node_memory_purge_start(void)
{
    bool is_on = true;
    if (mallctl)
        (void)mallctl("background_thread", NULL, NULL, &is_on, sizeof is_on);
}
