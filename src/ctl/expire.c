/* Ends absent sessions in rounds, as a million take longer than a request may.
 * SPDX-License-Identifier: Apache-2.0 */
#include "ctl/expire.h"

#include <stdio.h>

#include "ctl/json.h"

#define ROUND_SESSIONS 20000u

int ctl_session_expire(const struct ctl_options *o, const char *age)
{
    struct buf tenant = {0}, expiry = {0}, limit = {0}, body = {0};
    buf_printf(&tenant, "tenant_id: %s%c", o->tenant, 0);
    buf_printf(&expiry, "expiry_seconds: %s%c", age, 0);
    buf_printf(&limit, "limit: %u%c", ROUND_SESSIONS, 0);
    struct ctl_call call = {.method = "DELETE",
                            .path = "/session",
                            .param = {buf_str(&tenant).p, buf_str(&expiry).p, buf_str(&limit).p}};

    unsigned long long total = 0;
    int code;
    for (;;) {
        char ignored[CODEC_JSON_ERROR_MAX];
        body.n = 0;
        code = total == 0 ? ctl_call_question(o, &call, &body) : ctl_call(o, &call, &body);

        /* An older node has no limit.  For any other refusal, this call prints the reason. */
        if (code == CTL_EXIT_REFUSED && total == 0) {
            call.param[2] = NULL;
            body.n = 0;
            code = ctl_call(o, &call, &body);
        }

        struct codec_json *j = code == 0 ? codec_json_parse(buf_str(&body), ignored) : NULL;
        uint64_t count = number_of(j, "removed");
        codec_json_free(j);
        total += count;
        if (count < ROUND_SESSIONS || call.param[2] == NULL)
            break;
        fprintf(stderr, "bilrostctl: %llu sessions have ended so far\n", total);
    }

    if (code == 0)
        printf(o->is_json ? "{\"removed\":%llu}\n" : "removed: %llu\n", total);
    else if (total > 0)
        fprintf(stderr, "bilrostctl: repeat the command for the other sessions\n");
    buf_deinit(&tenant);
    buf_deinit(&expiry);
    buf_deinit(&limit);
    buf_deinit(&body);
    return code;
}
