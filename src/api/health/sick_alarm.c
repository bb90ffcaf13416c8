/* Alarms about a sick node. health/text.c has the reasons.  SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "api/health/health_priv.h"

#define MEANWHILE "; stop no other node meanwhile"

bool api_sick_alarm(struct api_alarms *alarms, const char *id, struct str reason)
{
    static const struct {
        const char *prefix, *level, *remedy;
    } row[] = {
        {"sick: its disk", "critical", "check the volume of its data_dir, and dmesg" MEANWHILE},
        {"sick: its network", "critical", "check its network with ping and ip -s link" MEANWHILE},
        {"sick: an event loop", "critical", "restart it, and check its plugins" MEANWHILE},
        {"sick", "critical", "check its host for a lack of processors or memory" MEANWHILE},
        {"recovering", "warning", "wait: each relapse doubles this time"},
    };
    char what[320];
    for (size_t i = 0; i < countof(row); i++) {
        if (str_has_prefix(reason, str_of(row[i].prefix))) {
            snprintf(what, sizeof what, "node %s is %.*s", id, STR_ARG(reason));
            api_alarm_add(alarms, row[i].level, what, row[i].remedy);
            return true;
        }
    }
    return false;
}
