/* The memory limit of a control group.  SPDX-License-Identifier: Apache-2.0
 *
 * A line of /proc/self/cgroup is "0::/path" (version 2) or "N:controllers:/path" (version 1), see
 * cgroups(7).  Unreadable files count as "no limit". */
#include "node/memory_priv.h"

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include "base/str.h"

/* A function of jemalloc; NULL with another allocator. */
int mallctl(const char *name, void *old, size_t *old_len, void *new_value, size_t new_len)
    __attribute__((weak));

#define PATH_BYTES 4096
#define UNLIMITED (UINT64_C(1) << 60) /* version 1 reports "no limit" as a number near 2^63 */

/* Returns the smaller limit, where 0 means no limit. */
static uint64_t min_limit(uint64_t a, uint64_t b)
{
    return a == 0 || (b != 0 && b < a) ? b : a;
}

static uint64_t read_limit(const char *path)
{
    unsigned long long bytes = 0;
    FILE *f = fopen(path, "re");
    if (!f)
        return 0;
    int n = fscanf(f, "%llu", &bytes); /* fails for "max" */
    fclose(f);
    return n == 1 && bytes < UNLIMITED ? bytes : 0;
}

/* Reads the limits of the group and all its parents.  Modifies `group`. */
static uint64_t cgroup_limit(const char *root, char *group, const char *file)
{
    char path[2 * PATH_BYTES];
    uint64_t limit = 0;
    for (char *end = group + strlen(group); end; end = strrchr(group, '/')) {
        *end = 0;
        snprintf(path, sizeof path, "%s%s/%s", root, group, file);
        limit = min_limit(limit, read_limit(path));
    }
    return limit;
}

static bool has_memory_controller(const char *controllers)
{
    struct str all = str_of(controllers), one;
    while (all.n && str_next(&all, ',', &one))
        if (str_eq(one, STR("memory")))
            return true;
    return false;
}

/* Returns the smallest memory limit of the control groups of this process, or 0 without a limit. */
uint64_t node_memory_limit(const char *proc, const char *sys)
{
    char line[PATH_BYTES], root[PATH_BYTES];
    uint64_t limit = 0;
    FILE *f = fopen(proc, "re");
    if (!f)
        return 0;
    while (fgets(line, sizeof line, f)) {
        line[strcspn(line, "\n")] = 0;
        char *controllers = strchr(line, ':');
        char *group = controllers ? strchr(++controllers, ':') : NULL;
        if (!group)
            continue;
        *group++ = 0;
        if (controllers[0] == 0) {
            limit = min_limit(limit, cgroup_limit(sys, group, "memory.max"));
        } else if (has_memory_controller(controllers)) {
            snprintf(root, sizeof root, "%.2000s/memory", sys);
            limit = min_limit(limit, cgroup_limit(root, group, "memory.limit_in_bytes"));
        }
    }
    fclose(f);
    return limit;
}

/* Starts the background thread of jemalloc, which returns freed memory to the system. */
void node_memory_purge_start(void)
{
    bool is_on = true;
    if (mallctl)
        (void)mallctl("background_thread", NULL, NULL, &is_on, sizeof is_on);
}
