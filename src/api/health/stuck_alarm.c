/* Alarms about messages that a shared subscription does not finish.  SPDX-License-Identifier: Apache-2.0 */
#include "api/health/health_priv.h"

void api_stuck_alarms(struct api_alarms *alarms, const struct codec_json *facts)
{
    const struct codec_json *lines = codec_json_get(facts, "stuckMessages");
    for (size_t i = 0; i < codec_json_count(lines); i++) {
        struct str_owned what = str_dup(codec_json_text(codec_json_at(lines, i)));
        api_alarm_add(alarms, "warning", what.p,
                      "it stays queued (bilrostctl queue): start a member that can acknowledge it");
        str_free(&what);
    }
}
