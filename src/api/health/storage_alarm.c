/* Alarms about the disk and the replicas of a node.  SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "api/health/health_priv.h"

bool api_storage_alarm(struct api_alarms *alarms, const char *id, struct str line, bool is_ready)
{
    static const char repair[] = "wait, and stop no node: it copies the data from an intact "
                                 "replica; a further alarm says if there is none";
    static const struct {
        const char *prefix, *level, *remedy;
    } row[] = {
        {"the disk is full", "critical",
         "free space under data_dir, or enlarge the disk: with 32 MiB free, "
         "the node continues automatically"},
        {"only the reserve", "warning",
         "let consumers read their queues, purge a queue, or free space under data_dir"},
        {"the disk is slow: it hangs", "critical", "check the volume of its data_dir, and dmesg"},
        {"the disk is slow", "warning", "if it stays, lower the load or use a faster disk"},
        {"no intact replica is left of damaged data", "critical",
         "start the missing nodes if you can; otherwise this saves all that is readable: "
         "bilrostctl store salvage"},
        {"no intact replica", "critical",
         "start the missing nodes if you can; otherwise stop this node, and run there: bilrostctl "
         "store salvage DATA_DIR"},
        {"the scrub is overdue", "warning",
         "wait if the node was off; otherwise raise scrub_rate, and look for node.scrub in its "
         "journal"},
        {"damaged data", "critical", repair},
        {"a damaged store", "critical", repair},
        {"catching up: its disk lacks", "critical",
         "free space under data_dir, or shorten the queues; do not stop another node"},
        {"catching up", "warning", "wait, and do not stop another node until then"},
    };
    char what[1024];
    for (size_t i = 0; i < countof(row); i++) {
        if (!str_has_prefix(line, str_of(row[i].prefix)))
            continue;
        snprintf(what, sizeof what, "node %s%s: %.*s", id, is_ready ? "" : " is not ready",
                 STR_ARG(line));
        api_alarm_add(alarms, row[i].level, what, row[i].remedy);
        return true;
    }
    return false;
}
