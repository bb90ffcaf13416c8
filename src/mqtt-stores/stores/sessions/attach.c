/* Attaches the session of a client to its connection.
 *
 * The fencing token of the command is the number of the connection's claim. The inbox refuses the
 * command after it has seen a higher token.
 *
 * An attach cannot simply be repeated, as it would find the session and the will of its first
 * execution. If the answer is lost together with a leader, the next leader is therefore asked
 * for the result.
 *
 * The wills of earlier connections of the client must be published first. Otherwise their
 * subscribers would take the client for offline, and a retained will would replace a newer message
 * of the client. The answer waits until the wills are published, or until the deadline, as a client
 * without a CONNACK gives up. Its retained messages then go on waiting (former_wills.c).
 *
 * A claim normally waits until the previous connection has detached. After a registrar has failed,
 * it may not, and the attach could overtake the detach of a DISCONNECT and publish its will. The
 * attach then first reads the session, and waits briefly if a responsive node still owns it.
 *
 *   OWNER --no owner with a will, or waited long enough--> ATTACH
 *   ATTACH --answered--> done
 *      |--inbox has seen a higher token--> refused, or ATTACH with a higher token
 *      |--the log entry has no time for it--> ATTACH, at its turn (heavy.c)
 *      |--wills--> QUERY --attached, no wills--> done
 *      \--answer lost--> BARRIER --> QUERY --not attached--> ATTACH
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hlc.h"
#include "base/mem.h"
#include "codec/msg.h"
#include "stores/core/inbox_reply_priv.h"
#include "stores/sessions/heavy_priv.h"
#include "stores/sessions/live_priv.h"
#include "stores/core/op_priv.h"
#include "stores/sessions/push_priv.h"
#include "stores/sessions/session_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/sessions/verify_priv.h"

#define POLL_USEC_MIN (4 * USEC_MSEC)   /* the time to publish a will, for which the client waits */
#define POLL_USEC_MAX (250 * USEC_MSEC) /* for wills that take long */

/* the longest wait for the detach of the previous connection, which may still be open */
#define DETACH_WAIT_USEC (500 * USEC_MSEC)

enum attach_step {
    STEP_OWNER,
    STEP_ATTACH,
    /* a command without effect: when it is answered, all earlier commands have been executed or
     * never will be */
    STEP_BARRIER,
    STEP_QUERY,
};

struct attach {
    struct stores_op op;
    struct stores_heavy heavy;
    enum attach_step step;
    stores_attached_cb *done;
    void *arg;
    struct buf command; /* without its token */
    struct str tenant, client;
    uint64_t conn_id, token; /* token: the fencing token of the last attach command */
    struct buf first_reply;  /* the first answer, while wills are being published */
    uint32_t expiry_sec;
    usec_t started_at, deadline; /* the deadline of the client */
    usec_t poll_delay;           /* before the last query; 0: there was no query */
    usec_t detach_until;         /* of stores_attach_awaits_detach */
};

/* Tells whether the connection still exists, and no later one of this loop has replaced it. */
static bool is_connection_current(const struct attach *attach)
{
    const struct stores_live_session *live =
        stores_live_session_find(attach->op.client, attach->tenant, attach->client);
    return live != NULL && live->conn_id == attach->conn_id && !live->is_abandoned;
}

void stores_attach_abandon(struct stores_client *c, struct str tenant, struct str client,
                           uint64_t conn_id)
{
    struct stores_live_session *live = stores_live_session_find(c, tenant, client);
    if (live != NULL && live->conn_id == conn_id)
        live->is_abandoned = true;
}

/* A client that is attached, and waits only for wills, gets its CONNACK at the deadline. */
static usec_t last_moment(const struct attach *attach)
{
    if (attach->first_reply.n > 0)
        return attach->deadline;
    return directory_grace_end(attach->op.client->directory, attach->deadline);
}

static bool has_time(const struct attach *attach)
{
    return net_loop_now(attach->op.client->net) < last_moment(attach);
}

static usec_t attempt_deadline(const struct attach *attach)
{
    return usec_min(usec_add(net_loop_now(attach->op.client->net), CONTACT_ATTACH_USEC),
                    last_moment(attach));
}

/* For a request that goes to the next leader by itself. The grace may end at any time. */
static usec_t patient_deadline(const struct attach *attach)
{
    return usec_max(attach->deadline, attempt_deadline(attach));
}

/* Sends the attach command with the fencing token of the connection's claim. The token is higher
 * than token_above. */
static void send_attach(struct attach *attach, uint64_t token_above)
{
    attach->step = STEP_ATTACH;
    attach->op.is_at_most_once = true;
    attach->op.deadline = attempt_deadline(attach);
    attach->token =
        directory_claim_number(attach->op.client->directory, attach->conn_id, token_above);
    attach->op.is_query = false;
    attach->op.bytes.n = 0;
    buf_put_str(&attach->op.bytes, buf_str(&attach->command));
    inbox_command_attach_token(&attach->op.bytes, attach->token);
    stores_heavy_send(&attach->heavy, &attach->op);
}

/* ---- result ---- */

/* Completes or removes the entry that pushed messages use to find the connection. */
static void update_live_session(struct attach *attach, const struct inbox_reply *reply,
                                struct stores_attached *result)
{
    struct stores_client *c = attach->op.client;
    struct stores_live_session *live = stores_live_session_find(c, attach->tenant, attach->client);
    if (live == NULL || live->conn_id != attach->conn_id)
        return; /* a later attach on this loop has replaced it */
    if (result->outcome != OUTCOME_OK) {
        stores_live_session_free(c, live);
        return;
    }
    live->incarnation = result->incarnation;
    live->attach_seq = result->attach_seq;
    live->settled_hlc = reply->settled_hlc;
    live->unconfirmed_subs = 0;

    /* After Clean Start, a late push for the former session must not count: the reader would find no
     * messages below its number, and skip the new ones that get these numbers. */
    bool has_missed_own = live->missed_incarnation == result->incarnation;
    if (has_missed_own && live->missed_next_seq > result->next_seq)
        result->next_seq = live->missed_next_seq;

    /* That push may have hidden one for this session. Or another owner has attached in the meantime,
     * which this node was not told. */
    if ((live->missed_incarnation != 0 && !has_missed_own) || attach->poll_delay != 0)
        stores_verify_one(c, live);
}

/* Converts the reply of the inbox and passes it to the caller of stores_attach. */
static void report_result(struct attach *attach, enum outcome outcome,
                          const struct inbox_reply *reply)
{
    struct stores_attached result = {.outcome = outcome,
                                     .incarnation = reply->incarnation,
                                     .attach_seq = reply->attach_seq,
                                     .is_present = reply->is_present,
                                     .acked_seq = reply->acked,
                                     .next_seq = reply->next,
                                     .qos0_acked_seq = reply->qos0_acked,
                                     .qos0_next_seq = reply->qos0_next,
                                     .sent_seq = reply->sent,
                                     .floor = reply->floor,
                                     .sub_count = reply->sub_count,
                                     .groups = reply->groups,
                                     .has_wills = reply->has_wills};
    struct stores_msg_phase *phases = NULL;
    struct stores_inbound_qos2 *received = NULL;
    size_t phase_cap = 0, received_cap = 0;
    struct inbox_msg_phase phase;
    struct stores_inbound_qos2 inbound;
    struct str rest = reply->phases;
    while (outcome == OUTCOME_OK && inbox_reply_phase(&rest, &phase)) {
        bool is_run = phase.phase == INBOX_PHASE_DONE_IN_RUN && result.phase_count > 0;
        uint64_t first = is_run ? phases[result.phase_count - 1].seq + 1 : phase.seq;
        for (uint64_t seq = first; seq <= phase.seq; seq++) {
            phases = mem_grow(phases, &phase_cap, result.phase_count + 1, sizeof *phases);
            phases[result.phase_count++] = (struct stores_msg_phase){
                seq, is_run ? STORES_PHASE_DONE : (enum stores_phase)phase.phase};
        }
    }
    rest = reply->received;
    while (outcome == OUTCOME_OK &&
           inbox_reply_received(&rest, &inbound.packet_id, &inbound.exchange)) {
        received = mem_grow(received, &received_cap, result.received_count + 1, sizeof *received);
        received[result.received_count++] = inbound;
    }
    struct stores_replay *replays = NULL, replay;
    size_t replay_cap = 0;
    rest = reply->replays;
    while (outcome == OUTCOME_OK && inbox_reply_replay(&rest, &replay.filter, &replay.position)) {
        replays = mem_grow(replays, &replay_cap, result.replay_count + 1, sizeof *replays);
        replays[result.replay_count++] = replay;
    }
    result.replays = replays;
    result.phases = phases;
    result.received = received;
    update_live_session(attach, reply, &result);
    attach->done(attach->arg, &result);
    attach->done = NULL;
    stores_push_deliver_deferred(attach->op.client, attach->tenant, attach->client);
    mem_free(phases);
    mem_free(received);
    mem_free(replays);
}

static void attach_free(struct attach *attach)
{
    buf_deinit(&attach->command);
    buf_deinit(&attach->first_reply);
    stores_op_free(&attach->op);
}

static void attach_finish(struct attach *attach, enum outcome outcome,
                          const struct inbox_reply *reply)
{
    report_result(attach, outcome, reply);
    attach_free(attach);
}

static void attach_fail(struct attach *attach, enum outcome outcome)
{
    struct inbox_reply none = {.outcome = INBOX_E_CONFLICT};
    attach_finish(attach, outcome, &none);
}

/* ---- QUERY and BARRIER ---- */

/* Asks the inbox whether this connection is attached and whether wills are pending. The delay
 * before the query doubles each time. */
static void schedule_query(struct attach *attach)
{
    struct stores_client *c = attach->op.client;
    usec_t next = attach->poll_delay * 2 < POLL_USEC_MAX ? attach->poll_delay * 2 : POLL_USEC_MAX;
    attach->poll_delay = next > POLL_USEC_MIN ? next : POLL_USEC_MIN;
    attach->step = STEP_QUERY;
    attach->op.is_query = true;
    attach->op.deadline = attempt_deadline(attach);
    attach->op.bytes.n = 0;
    const struct stores_conf *conf = &c->stores->conf;
    struct inbox_owner owner = {conf->node, conf->epoch, c->loop};
    inbox_query_attached(&attach->op.bytes, attach->tenant, attach->client, &owner, attach->token);
    net_timer_set(c->net, &attach->op.resend_timer,
                  usec_add(net_loop_now(c->net), attach->poll_delay));
}

/* Sends a command without effect after the reply to the attach was lost. Once it is answered, the
 * attach has been applied or never will be. Unlike the attach, it can be repeated at a new
 * leader. */
static void send_barrier(struct attach *attach)
{
    attach->step = STEP_BARRIER;
    attach->op.is_at_most_once = false;
    attach->op.is_query = false;
    attach->op.deadline = patient_deadline(attach);
    attach->op.bytes.n = 0;
    inbox_command_will_done(&attach->op.bytes, attach->tenant, attach->client,
                            /*will_id=*/0); /* no will has number 0, so the command has no effect */
    stores_op_send_again(&attach->op);
}

/* ---- answers ---- */

/* The inbox has seen a higher token. Tokens are times, so it is the token of a later claim, and
 * the attach fails. A token in the future is no claim: the time of the cluster was once wrong, or
 * an earlier release has stored it. The attach is then repeated with a higher token. */
static void on_higher_token(struct attach *attach, uint64_t token)
{
    struct stores_client *c = attach->op.client;
    bool is_later_claim = hlc_ms(token) <= net_loop_time(c->net) / USEC_MSEC;
    if (!is_connection_current(attach) ||
        directory_is_client_closed(c->directory, attach->conn_id) || is_later_claim)
        attach_fail(attach, OUTCOME_E_CONFLICT);
    else
        send_attach(attach, token);
}

/* The reply to the attach was lost, and the inbox, whose last token is `token`, does not have this
 * connection as owner. Attaches again, except in these cases. The token is ours: the attach took
 * effect, but its session has been ended since, and another attach would publish the will twice.
 * The token is higher: there is a later owner. There is no token, and enough time has passed for a
 * later owner whose session has ended, and of whose claim this node may not have learned. */
static void on_not_attached(struct attach *attach, uint64_t token)
{
    const struct stores_client *c = attach->op.client;
    bool may_have_had_later_owner =
        !directory_is_relayed(c->directory) &&
        net_loop_now(c->net) >= usec_add(attach->started_at, CONTACT_LATER_OWNER_USEC);
    if (!is_connection_current(attach) || token >= attach->token ||
        (token == 0 && may_have_had_later_owner))
        attach_fail(attach, OUTCOME_E_CONFLICT);
    else
        send_attach(attach, 0);
}

/* The inbox has returned the attach as too heavy, and its turn has come. */
static void on_turn(struct stores_op *op)
{
    struct attach *attach = container_of(op, struct attach, op);
    bool is_current = is_connection_current(attach);
    if (is_current && has_time(attach)) {
        send_attach(attach, 0);
        return;
    }

    stores_heavy_end(&attach->heavy);
    attach_fail(attach, is_current ? OUTCOME_E_UNAVAILABLE : OUTCOME_E_CONFLICT);
}

/* Processes the answer to the attach command. */
static void on_attach_reply(struct attach *attach, enum outcome outcome,
                            const struct inbox_reply *reply)
{
    if (outcome == OUTCOME_OK && reply->outcome == INBOX_E_CONFLICT && reply->token != 0) {
        on_higher_token(attach, reply->token);
    } else if (outcome == OUTCOME_OK && reply->outcome == INBOX_OK && reply->has_wills) {
        schedule_query(attach);
    } else if (outcome == OUTCOME_E_UNKNOWN) {
        send_barrier(attach);
    } else if ((outcome_is_unavailable(outcome) || outcome == OUTCOME_E_FULL) &&
               is_connection_current(attach) && has_time(attach)) {
        attach->op.deadline = attempt_deadline(attach);
        stores_op_send_again(&attach->op);
    } else {
        attach_finish(
            attach, outcome == OUTCOME_OK ? stores_inbox_outcome(reply->outcome) : outcome, reply);
    }
}

/* The caller was told that the result is unknown. Repeats the request until the inbox answers, and
 * detaches the session if it was attached, as no other code would do so. */
static void undo_attach(struct attach *attach, enum outcome outcome,
                        const struct inbox_reply *reply)
{
    struct stores_session s = {attach->tenant, attach->client, reply->incarnation,
                               reply->attach_seq};
    struct stores_detach d = {.expiry_sec = attach->expiry_sec, .is_will_discarded = true};
    if (outcome != OUTCOME_OK && stores_op_retry_forever(&attach->op))
        return;
    if (outcome == OUTCOME_OK && reply->outcome == INBOX_OK)
        stores_detach(attach->op.client, &s, &d, NULL, NULL);
    attach_free(attach);
}

/* Tells whether to repeat a barrier or query that failed: another leader will answer. */
static bool must_repeat(const struct attach *attach, enum outcome outcome)
{
    return outcome != OUTCOME_OK && outcome != OUTCOME_E_STOPPED && has_time(attach);
}

/* Handles the reply to the query whether this connection is attached, or a barrier that has finally
 * failed. Polls until the wills of earlier connections are published or the deadline has passed. */
static void on_query_reply(struct attach *attach, enum outcome outcome,
                           const struct inbox_reply *reply)
{
    struct inbox_reply first, none = {.outcome = INBOX_E_CONFLICT};
    bool is_late = net_loop_now(attach->op.client->net) >= attach->deadline;
    if (attach->done == NULL) {
        undo_attach(attach, outcome, reply);
    } else if (must_repeat(attach, outcome)) {
        schedule_query(attach);
    } else if (outcome == OUTCOME_OK && reply->outcome == INBOX_OK && reply->has_wills &&
               !is_late) {
        schedule_query(attach);
    } else if (outcome == OUTCOME_OK && reply->outcome != INBOX_OK && attach->first_reply.n > 0) {
        /* attached, but then taken for dead: its will has been published */
        attach_fail(attach, OUTCOME_E_CONFLICT);
    } else if (attach->first_reply.n > 0) { /* only the first reply has `sent` */
        must(inbox_reply_decode(buf_str(&attach->first_reply), &first));
        first.has_wills = outcome != OUTCOME_OK || reply->has_wills;
        attach_finish(attach, OUTCOME_OK, &first);
    } else if (outcome == OUTCOME_OK && reply->outcome == INBOX_OK) {
        attach_finish(attach, OUTCOME_OK, reply);
    } else if (outcome == OUTCOME_OK) {
        on_not_attached(attach, reply->token);
    } else {
        report_result(attach, OUTCOME_E_UNKNOWN, &none);
        undo_attach(attach, outcome, reply);
    }
}

/* ---- OWNER ---- */

bool stores_attach_awaits_detach(struct stores_client *c, const struct inbox_state *state,
                                 usec_t *until)
{
    struct directory_owner owner = {.node = state->owner.node, .epoch = state->owner.epoch};
    if (state->outcome != INBOX_OK || state->detached_hlc != 0 || !state->has_will ||
        !directory_has_registrar_failed(c->directory) ||
        !directory_is_responsive(c->directory, &owner))
        return false;
    if (*until == 0)
        *until = usec_add(net_loop_now(c->net), DETACH_WAIT_USEC);
    return net_loop_now(c->net) < *until;
}

static void send_owner_query(struct attach *attach)
{
    attach->step = STEP_OWNER;
    attach->op.is_query = true;
    attach->op.deadline = patient_deadline(attach);
    inbox_query_brief_state(&attach->op.bytes, attach->tenant, attach->client);
    stores_op_send(&attach->op);
}

/* Attaches, unless the owner of the session may be about to detach. */
static void on_owner_reply(struct attach *attach, enum outcome outcome, const struct kv_reply *kv)
{
    struct stores_client *c = attach->op.client;
    struct inbox_state state;
    attach->op.deadline = patient_deadline(attach);
    if (outcome == OUTCOME_OK && !inbox_reply_state(kv->bytes, &state))
        attach_fail(attach, OUTCOME_E_INVALID);
    else if (!is_connection_current(attach))
        attach_fail(attach, OUTCOME_E_CONFLICT);
    else if (outcome != OUTCOME_OK && !must_repeat(attach, outcome))
        attach_fail(attach, outcome);
    else if (outcome != OUTCOME_OK || stores_attach_awaits_detach(c, &state, &attach->detach_until))
        stores_op_send_again(&attach->op);
    else
        send_attach(attach, 0);
}

/* Callback of every command and query of an attach. Continues according to its step. */
static void on_reply(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct attach *attach = container_of(op, struct attach, op);
    struct inbox_reply reply = {0};
    if (attach->step == STEP_OWNER) {
        on_owner_reply(attach, outcome, kv);
        return;
    }
    if (attach->step == STEP_ATTACH && stores_heavy_wait(&attach->heavy, outcome, kv, on_turn))
        return;

    if (outcome == OUTCOME_OK && !inbox_reply_decode(kv->bytes, &reply))
        outcome = OUTCOME_E_INVALID;
    if (outcome == OUTCOME_OK && reply.outcome == INBOX_OK && reply.has_wills &&
        attach->first_reply.n == 0) {
        buf_put_str(&attach->first_reply, kv->bytes);
        usec_t now = net_loop_now(op->client->net);
        attach->deadline = usec_max(attach->deadline, now + CONTACT_LATE_WILL_USEC);
    }
    if (attach->step == STEP_ATTACH)
        on_attach_reply(attach, outcome, &reply);
    else if (attach->step == STEP_BARRIER && outcome == OUTCOME_OK)
        schedule_query(attach);
    else if (attach->step == STEP_BARRIER && must_repeat(attach, outcome))
        send_barrier(attach);
    else
        on_query_reply(attach, outcome, &reply);
}

/* Registers the connection for pushes, then proposes the attach to the range of the session. */
void stores_attach(struct stores_client *c, const struct stores_attach *a, stores_attached_cb *cb,
                   void *arg)
{
    const struct stores_conf *conf = &c->stores->conf;
    struct attach init = {.tenant = a->tenant, .client = a->client};
    struct attach *attach = stores_op_init(c, STORES_TABLE_INBOX,
                                           STR_PACK(&init, &init.tenant, &init.client), on_reply);
    attach->done = cb;
    attach->arg = arg;
    attach->conn_id = a->conn_id;
    attach->expiry_sec = a->expiry_sec;
    attach->deadline = directory_deadline(c->directory, a->conn_id);
    attach->started_at = net_loop_now(c->net);
    inbox_key(&attach->op.key, a->tenant, a->client);
    struct stores_live_session *live = stores_live_session_ensure(c, a->tenant, a->client);
    live->conn_id = a->conn_id;
    live->incarnation = live->attach_seq = live->missed_incarnation = 0;
    live->is_abandoned = false;
    c->scratch.n = 0;
    if (a->will != NULL) {
        codec_msg_encode(&c->scratch, a->will);
        uint64_t claim = directory_claim_number(c->directory, a->conn_id, /*above=*/0);
        codec_msg_encode_origin(
            &c->scratch, &(struct codec_msg_origin){a->user, a->address, a->will_login, claim});
    }

    bool is_limited = a->queue_len_max > 0 && a->queue_len_max < INBOX_LIMIT_MAX;
    struct inbox_attach command = {.tenant = a->tenant,
                                   .client = a->client,
                                   .clean_start = a->is_clean,
                                   .expiry_sec = a->expiry_sec,
                                   .limit =
                                       is_limited ? (uint32_t)a->queue_len_max : INBOX_LIMIT_MAX,
                                   .window = a->receive_max,
                                   .qos0_drop_oldest = a->is_drop_oldest,
                                   .owner = {conf->node, conf->epoch, c->loop},
                                   .user = a->user,
                                   .binds_user = a->binds_user,
                                   .ignores_binding = a->ignores_binding,
                                   .will = buf_str(&c->scratch),
                                   .presence = a->presence,
                                   .may_settle = stores_can(c, FORMAT_CAN_SETTLED_SESSIONS),
                                   .will_delay_sec = a->will_delay_sec};
    inbox_command_attach(&attach->command, &command);
    if (directory_has_registrar_failed(c->directory))
        send_owner_query(attach);
    else
        send_attach(attach, 0);
}
