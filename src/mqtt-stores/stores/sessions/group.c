/* Commands of the members of shared subscriptions.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/sessions/group_priv.h"

#include "base/mem.h"
#include "codec/cursor.h"
#include "codec/msg.h"
#include "inbox/named.h"
#include "stores/core/inbox_reply_priv.h"
#include "stores/core/op_priv.h"
#include "stores/routes/route_priv.h"
#include "stores/routes/summary_priv.h"
#include "stores/sessions/group_end_priv.h"
#include "stores/core/stores_priv.h"

struct group_op {
    struct stores_op op;
    struct inbox_ref ref;
    bool is_leaving;
    stores_joined_cb *joined;
    stores_done *done;
    void *arg;
};

static struct group_op *group_op_new(struct stores_client *c, struct str tenant, struct str group,
                                     void (*end)(struct stores_op *, enum outcome,
                                                 const struct kv_reply *))
{
    struct group_op init = {.ref = {.tenant = tenant, .client = group}};
    struct group_op *request = stores_op_init(
        c, STORES_TABLE_INBOX, STR_PACK(&init, &init.ref.tenant, &init.ref.client), end);
    inbox_key(&request->op.key, tenant, group);
    return request;
}

/* ---- members ---- */

static void on_command_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct group_op *request = container_of(op, struct group_op, op);
    struct inbox_reply reply;
    outcome = stores_inbox_reply_take(outcome, kv, &reply);
    if (outcome == OUTCOME_OK && request->is_leaving)
        stores_group_end_if_unused(op->client, request->ref.tenant, request->ref.client);
    if (request->joined != NULL)
        request->joined(request->arg, outcome,
                        &(struct stores_leased){.incarnation = reply.incarnation,
                                                .attach_seq = reply.attach_seq,
                                                .next_number = reply.next});
    else if (request->done != NULL)
        request->done(request->arg, outcome);
    stores_op_free(&request->op);
}

void stores_group_join(struct stores_client *c, const struct stores_join *j, stores_joined_cb *cb,
                       void *arg)
{
    const struct stores_conf *conf = &c->stores->conf;
    struct group_op *request = group_op_new(c, j->tenant, j->group, on_command_reply);
    request->joined = cb;
    request->arg = arg;
    inbox_command_join(&request->op.bytes,
                       &(struct inbox_join){.tenant = j->tenant,
                                            .group = j->group,
                                            .owner = {conf->node, conf->epoch, c->loop},
                                            .id = j->member_id,
                                            .client_hash = hash_str(j->client, 0),
                                            .token = j->connected_at,
                                            .credit = j->credit,
                                            .role = (enum inbox_role)j->role,
                                            .member_max = j->member_max,
                                            .version = inbox_named_version(j->definition)});
    stores_op_send(&request->op);
}

static void holder_put(struct buf *b, const struct stores_receiver *r)
{
    buf_put_u64(b, r->incarnation);
    buf_put_u8(b, r->options);
    buf_put_u32(b, r->sub_id_count > 0 ? r->sub_id[0] : 0);
    buf_put_str(b, r->client);
}

bool stores_group_holder(struct str holder, struct stores_receiver *out, uint32_t *out_sub_id)
{
    struct codec_cursor c = codec_cursor_of(holder);
    *out = (struct stores_receiver){.qos = 2, .sub_id = out_sub_id};
    out->incarnation = codec_cursor_u64(&c);
    out->options = codec_cursor_u8(&c);
    *out_sub_id = codec_cursor_u32(&c);
    out->sub_id_count = *out_sub_id != 0;
    out->client = codec_cursor_bytes(&c, codec_cursor_left(&c));
    return !c.bad && out->client.n > 0;
}

void stores_group_progress(struct stores_client *c, const struct stores_session *member,
                           const struct stores_progress *p, stores_done *done, void *arg)
{
    struct group_op *request = group_op_new(c, member->tenant, member->client, on_command_reply);
    request->done = done;
    request->arg = arg;
    request->is_leaving = p->is_leaving;
    request->op.patience = p->patience;
    c->scratch.n = 0;
    if (p->pinned.n > 0)
        holder_put(&c->scratch, p->holder);
    inbox_command_progress(&request->op.bytes, &(struct inbox_progress){
                                                   .ref = {member->tenant, member->client,
                                                           member->incarnation, member->attach_seq},
                                                   .credit = p->credit,
                                                   .role = (enum inbox_role)p->role,
                                                   .subscriber_count = p->subscriber_count,
                                                   .finished = p->finished,
                                                   .pinned = p->pinned,
                                                   .holder = buf_str(&c->scratch),
                                                   .return_from = p->return_from,
                                                   .is_leaving = p->is_leaving});
    stores_op_send(&request->op);
}

struct stores_lease stores_group_lease(const struct inbox_lease_info *info, struct str message,
                                       uint64_t hlc)
{
    return (struct stores_lease){.seq = info->seq,
                                 .floor = info->floor,
                                 .size = message.n,
                                 .holder = info->holder,
                                 .hlc = hlc,
                                 .repeats = info->repeats,
                                 .failures = info->failures};
}

/* A member that the broker does not know has joined by a delayed command. It must leave, or it would
 * keep its leases. */
void stores_group_receive(struct stores_client *c, const struct inbox_effect *e)
{
    const struct stores_host *host = &c->stores->conf.host;
    struct stores_leased leased = {e->member_id, e->incarnation, e->attach_seq, e->next, NULL};
    struct inbox_lease_info info = {.number = 0};
    struct str rest = e->rest;
    struct codec_msg msg;
    struct stores_delivery d;
    if (e->message.n > 0 && codec_msg_decode(e->message, &msg) == 0 &&
        (rest.n == 0 || inbox_lease_info_next(&rest, &info))) {
        d = (struct stores_delivery){.seq = info.number,
                                     .msg = &msg,
                                     .lease = stores_group_lease(&info, e->message, e->hlc)};
        if (info.number == 0 || stores_admission_admit_push(c, e->message.n))
            leased.delivery = &d; /* otherwise the member fetches it */
    }
    if ((host->leased != NULL && host->leased(host->arg, c->loop, &leased)) || e->next == 0)
        return;
    stores_group_progress(
        c, &(struct stores_session){e->tenant, e->client, e->incarnation, e->attach_seq},
        &(struct stores_progress){.is_leaving = true}, NULL, NULL);
}

/* ---- the subscribers of a group ---- */

struct count_request {
    stores_group_count_cb *cb;
    void *arg;
};

static void on_summary(void *arg, enum outcome outcome, const struct dist_summary *summary)
{
    struct count_request *request = arg;
    uint32_t count = summary->member_count;
    if (count >= DIST_MEMBER_SAMPLE_SIZE) /* there may be any number more */
        count = UINT32_MAX;

    request->cb(request->arg, outcome, count, summary->has_acknowledging);
    mem_free(request);
}

void stores_group_count_subscribers(struct stores_client *c, const struct stores_session *member,
                                    stores_group_count_cb *cb, void *arg)
{
    struct dist_route group;
    must(stores_route_of_group(member->tenant, member->client, &group));

    struct count_request *request = mem_new(sizeof *request);
    *request = (struct count_request){cb, arg};
    stores_summary_read(c, &group, /*wants_member=*/false, on_summary, request);
}
