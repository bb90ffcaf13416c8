/* /may-stop: the one answer to "may this node stop now?".  SPDX-License-Identifier: Apache-2.0
 *
 * The table of alarms decides.  The votes are counted as well, because a voter can be behind for a
 * moment without an alarm.  A range with one or two voters loses its quorum with every restart.
 * Waiting would not help there, so it is no reason. */
#include "api/health/status_priv.h"
#include "cluster/cluster.h"

static bool lacks_quorum_without(const struct kv_range_status *r, bool is_next,
                                 const struct uuid *node)
{
    unsigned voter_count = 0, working_count = 0;
    bool has_vote = uuid_is_zero(node);
    for (const struct kv_member *m = r->member; m < r->member + r->member_count; m++) {
        if (!(is_next ? m->is_next_voter : m->is_voter))
            continue;
        bool is_working = m->is_live && !m->is_sick && !m->is_new;
        voter_count++;
        working_count += is_working;
        has_vote |= is_working && uuid_eq(&m->node, node);
    }

    unsigned quorum = voter_count / 2 + 1;
    return voter_count >= 3 && has_vote && working_count <= quorum;
}

/* During a change of members, the old and the new voters each need a majority (Raft thesis 4.3). */
bool api_range_needs_vote(const struct kv_range_status *r, const struct uuid *node)
{
    return lacks_quorum_without(r, /*is_next=*/false, node) ||
           lacks_quorum_without(r, /*is_next=*/true, node);
}

void api_stop_count_node(struct api_status *s, const struct uuid *node,
                         const struct codec_json *facts)
{
    if (!codec_json_bool(codec_json_get(facts, "ready")) ||
        codec_json_bool(codec_json_get(facts, "arbiter")))
        return;
    s->ready_count++;
    s->is_stopping_ready |= uuid_is_zero(&s->stopping) || uuid_eq(node, &s->stopping);
}

static void put_reasons(const struct api_status *s, struct str node, struct buf *text)
{
    for (size_t i = 0; i < s->alarms.count; i++) {
        const struct alarm *a = s->alarms.alarm[i];
        if (!a->cause && alarm_forbids_stop_of(a, node))
            buf_printf(text, "%.*s\n", STR_ARG(a->what));
    }

    if (text->n == 0 && s->endangered_count > 0)
        buf_printf(text, "%u ranges would lose their quorum, as another voter is down or behind\n",
                   s->endangered_count);

    /* The others were drained and forgotten.  They still vote, so no range objects. */
    if (text->n == 0 && s->server_count > 1 && s->ready_count == 1 && s->is_stopping_ready)
        buf_put_str(text,
                    STR("only one node takes clients: the others are drained or not ready\n"));
}

static void reply(struct api_status *s)
{
    char id[UUID_TEXT] = "";
    struct buf reasons = {0};
    if (!uuid_is_zero(&s->stopping))
        uuid_format(&s->stopping, id);
    put_reasons(s, str_of(id), &reasons);

    if (reasons.n > 0)
        api_reply(s->request, 409, "text/plain", buf_str(&reasons));
    else
        api_reply_text(s->request, 200, "yes\n");
    buf_deinit(&reasons);
}

void api_may_stop(struct api_request *req)
{
    struct uuid node = req->api->conf.node;
    if (!api_require_word(req, "any", "true false") || !api_require_not_empty(req, "node_id"))
        return;

    if (str_eq(api_param(req, "any"), STR("true")))
        node = (struct uuid){0};
    else if (api_param(req, "node_id").n > 0 && !api_param_node(req, "node_id", &node))
        return;

    const struct cluster_view *v = req->api->conf.cluster_view;
    bool is_known = uuid_is_zero(&node) || uuid_eq(&node, &req->api->conf.node) ||
                    (v && cluster_member_find(v, &node));
    if (is_known)
        api_status_collect(req, &node, reply);
    else
        api_reply_text(req, 400, "node_id is not the ID of a node (see bilrostctl cluster)");
}
