/* Alarms, and the parts of their texts.  SPDX-License-Identifier: Apache-2.0 */
#include "api/core/core_priv.h"
#include "base/escape.h"

#define NAME_LEN_MAX 100u /* of a client or tenant in a text */

void api_alarm_add(struct api_alarms *alarms, const char *level, const char *what,
                   const char *remedy)
{
    struct buf *b = strcmp(level, "critical") == 0 ? &alarms->critical : &alarms->warnings;
    api_put_object(b, NULL);
    api_put_text(b, "level", str_of(level));
    api_put_text(b, "what", str_of(what));
    api_put_text(b, "do", str_of(remedy));
    buf_put_u8(b, '}');
}

void api_put_client_name(struct buf *b, struct str tenant, struct str client)
{
    escape_put_value(b, client, NAME_LEN_MAX);
    if (!str_eq(tenant, STR("default"))) {
        buf_put_str(b, STR(" of tenant "));
        escape_put_value(b, tenant, NAME_LEN_MAX);
    }
}

void api_put_duration(struct buf *b, unsigned long long seconds)
{
    if (seconds < 120)
        buf_printf(b, "%llu s", seconds);
    else if (seconds < 7200)
        buf_printf(b, "%llu min", seconds / 60);
    else
        buf_printf(b, "%llu h", seconds / 3600);
}
