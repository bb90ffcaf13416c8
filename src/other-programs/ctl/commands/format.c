/* Holds the data format, also before an upgrade from a release without that route.
 * SPDX-License-Identifier: Apache-2.0 */
#include "ctl/commands/format.h"

#include "base/escape.h"
#include "base/text.h"

int ctl_format_hold(const struct ctl_options *o)
{
    struct buf answer = {0}, text = {0};
    const struct ctl_call call = {.method = "PUT", .path = "/format/hold"};
    int code = ctl_call_question(o, &call, &answer);
    escape_put(&text, text_trim(buf_str(&answer)));

    if (code == CTL_EXIT_OK)
        printf("%.*s\n", STR_ARG(buf_str(&text)));
    else if (code == CTL_EXIT_REFUSED && str_has_prefix(buf_str(&answer), STR(CTL_UNKNOWN_ROUTE)))
        fputs("bilrostctl: this node is not upgraded yet: ask one that is, or create the file "
              "HOLD_FORMAT in the data directory of each node\n",
              stderr);
    else if (code == CTL_EXIT_REFUSED && answer.n > 0)
        fprintf(stderr, "bilrostctl: %.*s\n", STR_ARG(buf_str(&text)));

    buf_deinit(&answer);
    buf_deinit(&text);
    return code;
}
