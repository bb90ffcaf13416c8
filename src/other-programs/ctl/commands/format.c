/* Holds the data format, and waits until the cluster knows it.  SPDX-License-Identifier: Apache-2.0
 *
 * The hold spreads by gossip, so a node accepts it even while it is cut off. The operator then upgrades the
 * last node, and would learn too late that the others have switched. */
#include "ctl/commands/format.h"

#include <unistd.h>

#include "base/escape.h"
#include "base/format.h"
#include "base/text.h"
#include "ctl/core/json.h"
#include "net/clock.h"

#define CONFIRMATION_USEC (10 * USEC_SEC)
#define POLL_USEC (100 * USEC_MSEC)

static const struct codec_json *facts_of(const struct codec_json *status, struct str id)
{
    const struct codec_json *nodes = GET(status, "nodes");
    for (size_t i = 0; i < codec_json_count(nodes); i++) {
        const struct codec_json *facts = codec_json_at(nodes, i);
        if (str_eq(text_of(facts, "id"), id) && !codec_json_bool(GET(facts, "silent")))
            return facts;
    }
    return NULL;
}

/* A majority answers, and each upgraded node in it has the hold. Nodes of 0.3.0 pass it on without reporting it. */
static bool is_confirmed(const struct codec_json *status)
{
    const struct codec_json *members = GET(GET(status, "cluster"), "nodes");
    size_t member_count = 0, answer_count = 0;
    for (size_t i = 0; i < codec_json_count(members); i++) {
        const struct codec_json *m = codec_json_at(members, i);
        const struct codec_json *facts = facts_of(status, text_of(m, "id"));
        bool is_upgraded = number_of(m, "protocolMax") >= format_protocol(FORMAT_NEWEST);
        if (facts && is_upgraded && !GET(facts, "heldFeatures"))
            return false;
        answer_count += facts != NULL;
        member_count +=
            !codec_json_bool(GET(m, "removed")) && !str_eq(text_of(m, "state"), STR("left"));
    }
    return GET(status, "heldFeatures") && (member_count == 0 || 2 * answer_count > member_count);
}

static int await_confirmation(const struct ctl_options *o)
{
    for (usec_t end = net_clock_now() + CONFIRMATION_USEC; net_clock_now() < end;
         usleep(POLL_USEC)) {
        struct codec_json *status = NULL;
        int code =
            ctl_call_json(o, &(struct ctl_call){.method = "GET", .path = "/status"}, &status);
        bool is_done = code != 0 || is_confirmed(status);
        codec_json_free(status);
        if (is_done)
            return code;
    }

    fputs(
        "bilrostctl: the other nodes have not confirmed the hold, so it may not apply: upgrade no "
        "further node, see bilrostctl status, and run this command again\n",
        stderr);
    return CTL_EXIT_REFUSED;
}

int ctl_format_hold(const struct ctl_options *o)
{
    struct buf answer = {0}, text = {0};
    const struct ctl_call call = {.method = "PUT", .path = "/format/hold"};
    int code = ctl_call_question(o, &call, &answer);
    escape_put(&text, text_trim(buf_str(&answer)));

    if (code == CTL_EXIT_REFUSED && str_has_prefix(buf_str(&answer), STR(CTL_UNKNOWN_ROUTE)))
        fputs("bilrostctl: this node is not upgraded yet: ask one that is, or create the file "
              "HOLD_FORMAT in the data directory of each node\n",
              stderr);
    else if (code == CTL_EXIT_REFUSED && answer.n > 0)
        fprintf(stderr, "bilrostctl: %.*s\n", STR_ARG(buf_str(&text)));

    if (code == CTL_EXIT_OK)
        code = await_confirmation(o);
    if (code == CTL_EXIT_OK)
        printf("%.*s\n", STR_ARG(buf_str(&text)));

    buf_deinit(&answer);
    buf_deinit(&text);
    return code;
}
