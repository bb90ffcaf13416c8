/* Continues after the loss of a majority.  SPDX-License-Identifier: Apache-2.0
 *
 * The lost nodes are shut out first, so that none can return while only some ranges are recovered. Each step can be
 * repeated, so a second run completes one that was interrupted. */
#include "ctl/commands/recover.h"

#include <unistd.h>

#include "base/escape.h"
#include "ctl/core/guard.h"
#include "ctl/core/json.h"
#include "ctl/core/node_name.h"
#include "net/clock.h"

#define WAIT_USEC                                                                                  \
    (120 * USEC_SEC) /* two nodes of five need over a minute to take the others for dead */
#define POLL_USEC (250 * USEC_MSEC)
#define PARAM_MAX 96

static bool is_set(const struct codec_json *plan, const char *key)
{
    return codec_json_bool(GET(plan, key));
}

static int refuse(const char *why)
{
    fprintf(stderr, "bilrostctl: %s\n", why);
    return CTL_EXIT_REFUSED;
}

/* ---- the plan ---- */

static int read_settled_plan(const struct ctl_options *o, struct codec_json **plan)
{
    const struct ctl_call call = {.method = "GET", .path = "/cluster/recovery"};
    for (usec_t end = net_clock_now() + WAIT_USEC; net_clock_now() < end; usleep(POLL_USEC)) {
        int code = ctl_call_json(o, &call, plan);
        if (code != 0 || is_set(*plan, "settled"))
            return code;
    }
    return refuse("nothing was changed, as it is not clear yet which nodes are lost: see "
                  "bilrostctl status");
}

static void put_lost_node(const struct codec_json *plan, struct str id, struct buf *out)
{
    const struct codec_json *members = GET(GET(plan, "cluster"), "nodes");
    buf_put_str(out, STR("  "));
    escape_put(out, ctl_node_name(id));
    for (size_t i = 0; i < codec_json_count(members); i++) {
        const struct codec_json *m = codec_json_at(members, i);
        if (!str_eq(text_of(m, "id"), id))
            continue;
        buf_put_str(out, STR(" at "));
        escape_put(out, text_of(m, "address"));
        buf_put_u8(out, ' ');
        escape_put(out, text_of(m, "why"));
    }
    buf_put_u8(out, '\n');
}

static const char *loss_of(struct str store)
{
    if (str_eq(store, STR("inbox.store")))
        return "sessions and acknowledged messages; delivered ones may arrive again";
    if (str_eq(store, STR("retain.store")))
        return "retained messages";
    if (str_eq(store, STR("dist.worker")))
        return "subscriptions";
    return "users, roles, bans and settings";
}

/* The ranges come in the order of their stores. */
static void put_stores(const struct codec_json *ranges, struct buf *out)
{
    size_t count = 0;
    for (size_t i = 0; i < codec_json_count(ranges); i++) {
        struct str store = text_of(codec_json_at(ranges, i), "store");
        count++;
        if (i + 1 < codec_json_count(ranges) &&
            str_eq(store, text_of(codec_json_at(ranges, i + 1), "store")))
            continue;

        buf_put_str(out, STR("  "));
        escape_put(out, store);
        buf_printf(out, " (%zu %s): %s\n", count, count == 1 ? "range" : "ranges", loss_of(store));
        count = 0;
    }
}

static void print_plan(const struct codec_json *plan)
{
    const struct codec_json *lost = GET(plan, "lost");
    struct buf out = {0};
    ctl_node_names_set(GET(plan, "cluster"));
    if (!is_set(plan, "forgotten")) {
        buf_put_str(&out, STR("These nodes will be forgotten and revoked:\n"));
        for (size_t i = 0; i < codec_json_count(lost); i++)
            put_lost_node(plan, codec_json_text(codec_json_at(lost, i)), &out);
    }

    buf_put_str(&out, STR("These stores will continue with the remaining copies, which may lack "
                          "the latest changes of:\n"));
    put_stores(GET(plan, "ranges"), &out);
    fwrite(out.p, 1, out.n, stdout);
    fflush(stdout);
    buf_deinit(&out);
}

/* ---- the steps ---- */

static int shut_out(const struct ctl_options *o, struct str id)
{
    char node[PARAM_MAX];
    snprintf(node, sizeof node, "node_id: %.*s", STR_ARG(id));
    int code = ctl_call(o, &(struct ctl_call){"DELETE", "/cluster", {node}, STR("")}, NULL);
    if (code == 0)
        code = ctl_call(o, &(struct ctl_call){"PUT", "/cluster/revoked", {node}, STR("")}, NULL);
    return code;
}

static int recover_range(const struct ctl_options *o, const struct codec_json *range)
{
    char store[PARAM_MAX], id[PARAM_MAX], node[PARAM_MAX];
    snprintf(store, sizeof store, "store_name: %.*s", STR_ARG(text_of(range, "store")));
    snprintf(id, sizeof id, "range_id: %.*s", STR_ARG(text_of(range, "id")));
    snprintf(node, sizeof node, "node_id: %.*s", STR_ARG(text_of(range, "survivor")));
    const struct ctl_call call = {
        "PUT", "/store/range/recover", {store, id, node, "confirm: may-lose-data"}, STR("")};
    return ctl_call(o, &call, NULL);
}

static int await_readiness(const struct ctl_options *o)
{
    const struct ctl_call call = {.method = "GET", .path = "/status"};
    struct codec_json *status = NULL;
    int code = 0;
    for (usec_t end = net_clock_now() + WAIT_USEC; net_clock_now() < end; usleep(POLL_USEC)) {
        code = ctl_call_json(o, &call, &status);
        if (code != 0 || is_set(status, "ready"))
            break;
    }

    if (code == 0 && !is_set(status, "ready"))
        code = refuse("the ranges are recovered, but this node is not ready: bilrostctl ready says "
                      "why");
    codec_json_free(status);
    return code;
}

static int carry_out(const struct ctl_options *o, const struct codec_json *plan)
{
    const struct codec_json *lost = GET(plan, "lost"), *ranges = GET(plan, "ranges");

    /* A forgotten node recovers only so that its data can be saved. The nodes that it misses are the cluster. */
    bool is_forgotten = is_set(plan, "forgotten");
    int code = 0;
    for (size_t i = 0; code == 0 && !is_forgotten && i < codec_json_count(lost); i++)
        code = shut_out(o, codec_json_text(codec_json_at(lost, i)));
    for (size_t i = 0; code == 0 && i < codec_json_count(ranges); i++)
        code = recover_range(o, codec_json_at(ranges, i));
    if (code != 0) {
        (void)refuse("the recovery is not complete: run this command again");
        return code;
    }

    if (is_forgotten) {
        puts("The ranges are recovered.  Save their data now: bilrostctl backup FILE");
        return CTL_EXIT_OK;
    }

    code = await_readiness(o);
    if (code == 0)
        puts("The cluster serves again.  Save a backup, and add hosts until it has three.");
    return code;
}

static int recover_by(const struct ctl_options *o, const struct ctl_command *c,
                      const struct codec_json *plan)
{
    if (!is_set(plan, "complete"))
        return refuse("nothing was changed, as some ranges have no copy on the remaining nodes: "
                      "start a lost node, or restore a backup into a new cluster");
    if (codec_json_count(GET(plan, "ranges")) == 0)
        return refuse("each range has a majority of its voters, so there is nothing to recover; "
                      "bilrostctl cluster forget removes a lost node");

    print_plan(plan);
    if (o->is_dry_run)
        return CTL_EXIT_OK;
    if (!ctl_guard_confirm(o, c, c->more))
        return CTL_EXIT_USAGE;
    return carry_out(o, plan);
}

int ctl_recover(const struct ctl_options *o, const struct ctl_command *c)
{
    struct codec_json *plan = NULL;
    int code = read_settled_plan(o, &plan);
    if (code == 0)
        code = recover_by(o, c, plan);
    codec_json_free(plan);
    return code;
}
