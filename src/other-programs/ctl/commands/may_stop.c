/* Asks whether a node may stop now.  SPDX-License-Identifier: Apache-2.0 */
#include "ctl/commands/may_stop.h"

#include "base/escape.h"
#include "codec/json.h"
#include "ctl/core/node_name.h"

static void print_reasons(const struct ctl_options *o, struct str reasons)
{
    struct codec_json *cluster = NULL;
    if (ctl_call_json(o, &(struct ctl_call){.method = "GET", .path = "/cluster"}, &cluster) == 0)
        ctl_node_names_set(cluster);
    codec_json_free(cluster);

    struct buf named = {0}, text = {0};
    ctl_node_names_put(&named, reasons);
    for (struct str rest = buf_str(&named), line; rest.n && str_next(&rest, '\n', &line);) {
        buf_put_str(&text, STR("no: "));
        escape_put(&text, line);
        buf_put_u8(&text, '\n');
    }
    fwrite(text.p, 1, text.n, stdout);
    buf_deinit(&named);
    buf_deinit(&text);
}

int ctl_may_stop(const struct ctl_options *o, const char *node, bool is_any)
{
    struct buf param = {0}, answer = {0};
    if (node)
        buf_printf(&param, "node_id: %s%c", node, 0);
    struct ctl_call call = {"GET", "/may-stop", {is_any ? "any: true" : (char *)param.p}, STR("")};

    int code = ctl_call_question(o, &call, &answer);
    if (code == CTL_EXIT_REFUSED && str_has_prefix(buf_str(&answer), STR(CTL_UNKNOWN_ROUTE)))
        code = ctl_report_old_node(o);
    else if (code == CTL_EXIT_OK)
        puts("yes");
    else if (code == CTL_EXIT_REFUSED && answer.n > 0)
        print_reasons(o, buf_str(&answer));

    buf_deinit(&param);
    buf_deinit(&answer);
    return code;
}
