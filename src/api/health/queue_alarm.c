/* Alarms about queues that are stuck, full or forgotten.  SPDX-License-Identifier: Apache-2.0 */
#include "api/health/health_priv.h"

#define MAKE_ROOM                                                                                  \
    "start a reader, raise the limit (bilrostctl queue set NAME maxBytes=SIZE), or purge or "      \
    "remove the queue"

static const struct {
    const char *fact, *level, *remedy;
} alarm_of[STORES_FINDING_COUNT] = {
    [STORES_STUCK_IN_SHARE] =
        {"stuckMessages", "warning",
         "it stays queued (bilrostctl queue): start a member that can acknowledge it"},
    [STORES_STUCK_IN_NAMED] = {"stuckInNamedQueues", "warning",
                               "it stays queued: start a reader that can acknowledge it, or make "
                               "it a dead letter (bilrostctl queue skip NAME POSITION)"},
    [STORES_FILLING] = {"fillingQueues", "warning", MAKE_ROOM},
    [STORES_FULL] = {"fullQueues", "critical", MAKE_ROOM},
    [STORES_WITHOUT_CONNECTOR] = {"queuesWithoutConnector", "warning",
                                  "a command was interrupted: repeat bilrostctl connector add, or "
                                  "run bilrostctl queue remove NAME"},
};

const char *api_queue_fact_name(enum stores_finding which)
{
    return alarm_of[which].fact;
}

void api_queue_alarms(struct api_alarms *alarms, const struct codec_json *facts)
{
    for (size_t k = 0; k < countof(alarm_of); k++) {
        const struct codec_json *lines = codec_json_get(facts, alarm_of[k].fact);
        for (size_t i = 0; i < codec_json_count(lines); i++) {
            struct str_owned what = str_dup(codec_json_text(codec_json_at(lines, i)));
            api_alarm_add(alarms, alarm_of[k].level, what.p, alarm_of[k].remedy);
            str_free(&what);
        }
    }
}
