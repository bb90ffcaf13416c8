/* Proposals of one loop to one store: batching, sending, retries and answers.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. Every call ends with exactly one callback, on this loop, and never inside the function that
 * made the call.
 * 2. A call is repeated only before its deadline, and only if it was certainly not executed or if
 * it is repeatable.
 * 3. A repeated call keeps its position. While an older batch of a range waits, nothing newer is
 * sent to that range. A failed batch waits until the batches behind it are answered.
 * 4. Pending calls are limited by bytes and count. Calls beyond the limit end with OUTCOME_E_FULL.
 * 5. Commands of one loop turn for one range are sent as one batch. A command that goes by reference ends it.
 * 6. After a split or merge, a key may belong to another range. Its calls move to that range in
 * order: nothing new is sent there while an older call for one of its keys is pending at the former
 * range. */
#include "contact/contact.h"
#include "kv_client/client_priv.h"

static void on_tick(void *arg, usec_t now);

void kv_client_init(struct kv_client *c, struct kv_client_store *s, struct kv_client_loop *l)
{
    struct list *heads[] = {&c->open_routes,       &c->open_link, &c->waiting,
                            &c->in_flight,         &c->spare,     &c->requests.waiting,
                            &c->requests.in_flight};
    for (size_t i = 0; i < countof(heads); i++)
        list_init(heads[i]);
    c->store = s;
    c->loop = l;
    c->cancel_groups.hold_after = USEC_NEVER;
    c->sender = rng_u64(l->conf.rng) | 1;
    net_timer_init(&c->tick, on_tick, c);
}

void kv_client_schedule_tick(struct kv_client *c, usec_t wait)
{
    usec_t at = kv_client_now(c) + wait;
    net_timer_set_by(c->loop->conf.net, &c->tick, at);
}

static void schedule_flush(struct kv_client *c)
{
    if (list_empty(&c->open_link))
        list_push_back(&c->loop->open, &c->open_link);
    kv_client_wake(c);
}

/* --- proposing */

static void send_batch(struct kv_client *c, struct kv_client_route *r, struct kv_client_batch *b);

static void queue_in_order(struct kv_client *c, struct kv_client_batch *b);

/* True if the command's last key is outside the range. The range was split, and the new route is
 * not known yet. */
static bool crosses_range_end(const struct kv_client_route *r, const struct kv_client_proposal *p)
{
    return p->last.n > 0 && !range_bounds_has(&r->info.bounds, p->last);
}

/* Closes the open batch of a range and returns it. */
static struct kv_client_batch *close_open_batch(struct kv_client_route *r)
{
    struct kv_client_batch *b = r->open_batch;
    r->open_batch = NULL;
    list_del(&r->link);
    b->sent.tag = r->info.tag;
    return b;
}

/* Sends the open batch of a range, or puts it in the waiting list. */
static void send_open_batch(struct kv_client *c, struct kv_client_route *r)
{
    send_batch(c, r, close_open_batch(r));
}

/* Adds a call to the open batch of its range, or to the batch without a route. order: position of a
 * repeated call, otherwise 0. */
static void add_to_batch(struct kv_client *c, const struct kv_client_proposal *p, uint64_t order)
{
    if (c->replacement.batch) {
        kv_client_batch_add(c->replacement.batch, p);
        return;
    }
    struct kv_client_route *r = kv_client_route_find(c, p->key);
    if (unlikely(r && crosses_range_end(r, p))) {
        struct kv_client_batch *b = kv_client_batch_new(c);
        kv_client_batch_add(b, p);
        b->sent.tag = r->info.tag;
        queue_in_order(c, b);
        return;
    }
    struct kv_client_batch **batch = r ? &r->open_batch : &c->unrouted;
    if (r && r->open_batch &&
        (r->open_batch->sent.boundary !=
             r->info.version.boundary || /* the range's bounds have changed */
         r->open_batch->tail_buffer != NULL ||
         r->open_batch->sent.data.n + p->command.n > c->loop->host->conf.limits.batch_bytes_max))
        send_open_batch(c, r);
    if (!*batch) {
        *batch = kv_client_batch_new(c);
        if (order > 0)
            (*batch)->order = order;
        if (r) {
            (*batch)->sent.boundary = r->info.version.boundary;
            list_del(&r->link);
            list_push_back(&c->open_routes, &r->link);
        }
        schedule_flush(c);
    }
    kv_client_batch_add(*batch, p);
}

/* Fails a call without sending it. A batch of its own defers the callback to the end of the
 * turn. */
static void refuse(struct kv_client *c, const struct kv_client_proposal *p, enum outcome status)
{
    struct kv_client_batch *b = kv_client_batch_new(c);
    kv_client_batch_add(b, p);
    b->is_final = true;
    kv_batch_done(c->loop->conf.net, &b->sent, status);
}

/* Counts the call as pending, and adds it to a batch unless it exceeds a limit. */
static void propose(struct kv_client *c, const struct kv_client_proposal *p)
{
    const struct kv_client_limits *limits = &c->loop->host->conf.limits;
    size_t n = p->command.n;
    c->pending.bytes += n;
    c->pending.count++;
    kv_client_counter_add(&c->loop->count.pending_bytes, n);
    kv_client_counter_add(&c->loop->count.pending_count, 1);
    kv_client_counter_add(&c->loop->count.proposal_count, 1);
    kv_client_counter_add(&c->loop->count.proposal_bytes, n);
    if (n > limits->command_bytes_max || p->key.n > RANGE_KEY_MAX)
        refuse(c, p, OUTCOME_E_INVALID);
    else if (c->pending.bytes > limits->pending_bytes_max ||
             c->pending.count > limits->pending_count_max)
        refuse(c, p, OUTCOME_E_FULL);
    else
        add_to_batch(c, p, 0);
}

void kv_client_propose(struct kv_client *c, struct str key, struct str command, usec_t deadline,
                       kv_reply_cb *cb, void *arg)
{
    struct kv_client_proposal p = {
        .key = key, .command = command, .deadline = deadline, .cb = cb, .arg = arg};
    propose(c, &p);
}

/* True if the keys of one command are in several ranges. */
static bool is_in_several_ranges(const struct kv_client *c, struct str key, struct str last)
{
    return last.n > 0 && kv_client_find_boundary(c, key, last).n > 0;
}

void kv_client_propose_repeatable(struct kv_client *c, const struct kv_proposal *p, kv_reply_cb *cb,
                                  void *arg)
{
    must(!is_in_several_ranges(c, p->key, p->last));
    struct kv_client_proposal proposal = {.key = p->key,
                                          .last = p->last,
                                          .command = p->command,
                                          .buffer = p->buffer,
                                          .deadline = p->deadline,
                                          .grace = p->grace,
                                          .patience = p->patience,
                                          .is_repeatable = !p->is_expendable,
                                          .is_expendable = p->is_expendable,
                                          .may_have_run =
                                              c->replacement.batch && c->replacement.may_have_run,
                                          .cancel_group = p->cancel_group,
                                          .local_term = p->local_term,
                                          .cb = cb,
                                          .arg = arg};
    propose(c, &proposal);
}

/* --- sending */

/* Runs on the loop of the local replica, if that is not the caller's loop. */
static void on_batch_message(struct net_loop *here, struct net_message *message)
{
    struct kv_client_batch *b = container_of(message, struct kv_client_batch, message);
    const struct kv_client_host *h = b->client->store->host;
    (void)here;
    h->conf.serve_batch(h->conf.arg, b->shard % h->loop_count, &b->sent);
}

/* Inserts a batch into the waiting list by its order. The open batch of the same range has to leave
 * first: otherwise new calls would join it and overtake this batch. */
static void queue_in_order(struct kv_client *c, struct kv_client_batch *b)
{
    struct kv_client_route *r = kv_client_route_of_tag(c, b->sent.tag);
    if (r && r->open_batch)
        send_open_batch(c, r);
    struct list *after = c->waiting.prev;
    while (after != &c->waiting &&
           container_of(after, struct kv_client_batch, sent.link)->order > b->order)
        after = after->prev;
    list_del(&b->sent.link);
    list_push_front(after, &b->sent.link);
    if (r)
        r->waiting_count++;
    kv_client_schedule_tick(c, KV_CLIENT_RETRY_USEC);
}

/* This loop should have run at `due`. After a hang, the existing batches get no grace time. */
static void detect_hang(struct kv_client *c, usec_t due, usec_t now)
{
    if (contact_is_hang(due, now))
        c->hang_order = c->order_last;
}

/* True if this call of the batch must not be sent any more, as its local_term is over. */
static bool is_late(const struct kv_client *c, const struct kv_client_batch *b, uint32_t i)
{
    struct kv_client_proposal p = kv_client_batch_proposal_at(b, i);
    return p.cb && p.local_term != 0 && !kv_client_route_is_local_term(c, p.key, p.local_term);
}

static bool has_late_calls(const struct kv_client *c, const struct kv_client_batch *b)
{
    bool found = false;
    for (uint32_t i = 0; b->has_local_term && i < b->sent.count && !found; i++)
        found = is_late(c, b, i);
    return found;
}

/* True if no batch may be sent to this range now: it has no usable leader, older calls must go
 * first, or the calls of an ended cancel group must be removed first. */
static bool must_wait(const struct kv_client *c, struct kv_client_route *r)
{
    struct uuid leader = kv_client_route_leader(c, r);
    return kv_client_is_stopping(c) || c->cancel_groups.count > 0 || r->has_failed_batch ||
           r->waiting_count > 0 || uuid_is_zero(&leader) || kv_client_route_would_overtake(c, r);
}

/* Sends a batch to the range's leader, which may be on this loop, another loop or another node. */
static void send_batch(struct kv_client *c, struct kv_client_route *r, struct kv_client_batch *b)
{
    const struct kv_client_host *h = c->store->host;
    b->sent.tag = r->info.tag;
    if (must_wait(c, r) || has_late_calls(c, b) || kv_client_batch_is_held(b)) {
        queue_in_order(c, b);
        return;
    }
    b->peer = r->info.leader;
    b->sent_at = kv_client_now(c);
    b->sent.is_saturated = b->sent_at < c->loop->saturated_until;
    b->shard = r->shard;
    b->sent.sequence = r->sequence;
    b->sent.sequence.term = r->info.term > 0 ? r->info.term : 1; /* 0: the leader is a guess */
    r->sequence.number++;
    list_push_back(&c->in_flight, &b->in_flight_link);
    kv_client_schedule_tick(c, KV_CLIENT_TICK_USEC);
    if (!uuid_eq(&r->info.leader, &h->conf.node)) {
        kv_client_send_remote(c, b, r);
        return;
    }
    unsigned loop = r->shard % h->loop_count;
    if (loop == c->loop->index)
        h->conf.serve_batch(h->conf.arg, loop, &b->sent);
    else
        net_loop_post(c->loop->conf.net, h->loop[loop].conf.net, &b->message, on_batch_message);
}

static void cancel_groups_flush(struct kv_client *c);

/* At the end of the turn: sends the open batches. Calls without a route wait. */
void kv_client_flush(struct kv_client *c)
{
    detect_hang(c, kv_client_now(c), net_loop_input_now(c->loop->conf.net));
    cancel_groups_flush(c);
    while (!list_empty(&c->open_routes))
        send_open_batch(c, container_of(c->open_routes.next, struct kv_client_route, link));
    if (c->unrouted) {
        queue_in_order(c, c->unrouted);
        c->unrouted = NULL;
    }
}

/* --- answers */

/* The callbacks run at the end of the turn, so never inside the function that made a call. */
static void queue_answer(struct kv_client_batch *b)
{
    list_push_back(&b->client->loop->done_batches, &b->sent.link);
    kv_client_wake(b->client);
}

static void on_answer_message(struct net_loop *here, struct net_message *message)
{
    (void)here;
    queue_answer(container_of(message, struct kv_client_batch, message));
}

/* Brings an answer from the loop `here` to the loop of the callers. */
void kv_client_batch_answered(struct kv_batch *sent, struct net_loop *here)
{
    struct kv_client_batch *b = container_of(sent, struct kv_client_batch, sent);
    struct net_loop *home = b->client->loop->conf.net;
    if (here == home)
        queue_answer(b);
    else
        net_loop_post(here, home, &b->message, on_answer_message);
}

/* True for temporary failures after which the batch was certainly not executed. */
static bool is_safe_to_retry(enum outcome s)
{
    return s == OUTCOME_E_NO_RANGE || s == OUTCOME_E_NO_LEADER || s == OUTCOME_E_VERSION ||
           s == OUTCOME_E_FULL || s == OUTCOME_E_LOST;
}

/* Ends a call and runs its callback, unless the call was already answered or has moved to another
 * batch. */
static void run_callback(struct kv_client *c, struct kv_client_call *call, enum outcome outcome,
                         struct str bytes)
{
    kv_reply_cb *cb = call->cb;
    if (!cb)
        return;
    call->cb = NULL;
    c->pending.bytes -= call->command_n;
    c->pending.count--;
    kv_client_counter_add(&c->loop->count.pending_bytes, 0 - (uint64_t)call->command_n);
    kv_client_counter_add(&c->loop->count.pending_count, 0 - (uint64_t)1);
    cb(call->arg, &(struct kv_reply){.outcome = outcome, .bytes = bytes});
}

static void deliver_ok(struct kv_client *c, struct kv_client_batch *b)
{
    struct codec_cursor cur = codec_cursor_of(buf_str(&b->sent.reply));
    for (uint32_t i = 0; i < b->sent.count; i++) {
        struct str bytes = codec_cursor_sized(&cur);
        /* The commands were executed, but the other node sent too few answers. */
        run_callback(c, &b->call[i], cur.bad ? OUTCOME_E_UNKNOWN : OUTCOME_OK, bytes);
    }
}

/* Moves the calls of a batch to the waiting list, at the same position in the order. If the batch
 * may have been executed, only its repeatable calls move. */
static void requeue_calls(struct kv_client *c, struct kv_client_batch *b, bool may_have_run)
{
    struct kv_client_batch *retry = NULL;
    for (uint32_t i = 0; i < b->sent.count; i++) {
        struct kv_client_call *call = &b->call[i];
        struct kv_client_proposal p = kv_client_batch_proposal_at(b, i);
        if (!call->cb || (may_have_run && !call->is_repeatable) ||
            (call->is_expendable && b->is_superseded))
            continue;
        kv_client_counter_add(&c->loop->count.retry_count, 1);
        p.may_have_run = p.may_have_run || may_have_run;
        call->cb = NULL;
        if (!retry) {
            retry = kv_client_batch_new_sibling(b);
            retry->was_overloaded = b->sent.answer.status == OUTCOME_E_FULL && !may_have_run;
        }
        kv_client_batch_add(retry, &p);
    }
    if (retry)
        queue_in_order(c, retry);
}

static bool has_batch_in_flight(const struct kv_client *c, uint64_t tag)
{
    list_each_item (b, &c->in_flight, const struct kv_client_batch, in_flight_link)
        if (b->sent.tag == tag && !b->is_superseded)
            return true;
    return false;
}

/* After a failure, waits until all batches behind the failed one are answered. Then the range
 * continues with a new sequence. */
static void resume_after_failure(struct kv_client *c, uint64_t tag, usec_t wait)
{
    struct kv_client_route *r = kv_client_route_of_tag(c, tag);
    if (!r || !r->has_failed_batch || has_batch_in_flight(c, tag))
        return;
    r->has_failed_batch = false;
    kv_client_start_sequence(c, r);
    kv_client_schedule_tick(c, wait);
}

void kv_client_start_sequence(struct kv_client *c, struct kv_client_route *r)
{
    r->sequence = (struct kv_sequence){.sender = c->sender, .id = ++c->sequence_last};
}

static bool is_at_former_leader(const struct kv_client_batch *b, const struct kv_client_route *r)
{
    return b->sent.tag == r->info.tag && !b->is_superseded &&
           !kv_client_route_is_leader(b->client, r, &b->peer, b->sent.sequence.term);
}

/* A leader whose disk hangs never answers. These calls cannot be repeated, and all that their
 * callers do next would wait until the deadline. So the next tick ends them. */
static void expire_expendable_calls(const struct kv_client *c, struct kv_client_batch *b)
{
    for (uint32_t i = 0; i < b->sent.count; i++) {
        if (!b->call[i].is_expendable)
            continue;
        b->deadline = b->call[i].deadline = kv_client_now(c);
        b->call[i].grace = 0;
    }
}

/* Repeats the repeatable calls that went to a former leader, without waiting for its answer. */
static void supersede_batches(struct kv_client *c, struct kv_client_route *r)
{
    r->resend_at = 0;
    list_each_item (b, &c->in_flight, struct kv_client_batch, in_flight_link) {
        if (!is_at_former_leader(b, r))
            continue;
        b->is_superseded = true;
        requeue_calls(c, b, true);
        expire_expendable_calls(c, b);
    }
    resume_after_failure(c, r->info.tag, 0);
}

/* Only the former leader knows what it has executed. After a planned handover its answers are on the way,
 * so it gets the time after which a silent leader counts as failed. */
void kv_client_resend_to_leader(struct kv_client *c, struct kv_client_route *r)
{
    if (has_batch_in_flight(c, r->info.tag))
        r->has_failed_batch = true; /* the new leader (or term) starts with the oldest batch */
    else
        kv_client_start_sequence(c, r);
    list_each_item (b, &c->in_flight, const struct kv_client_batch, in_flight_link)
        if (is_at_former_leader(b, r)) {
            r->resend_at = usec_max(b->sent_at + CONTACT_ELECTION_USEC,
                                    kv_client_now(c) + KV_CLIENT_HANDOVER_USEC);
            return;
        }
    supersede_batches(c, r);
}

/* A failure is reported as UNKNOWN if an earlier attempt may have been executed. */
static enum outcome failure_outcome(const struct kv_client_call *call, enum outcome o)
{
    return call->may_have_run ? OUTCOME_E_UNKNOWN : o;
}

/* Handles the answer to a batch on the loop of the callers. Calls that may be repeated go back to
 * the waiting list; the other callbacks run now. */
void kv_client_batch_deliver(struct kv_client_batch *b)
{
    struct kv_client *c = b->client;
    enum outcome status = b->sent.answer.status;
    struct kv_client_route *r = kv_client_route_of_tag(c, b->sent.tag);
    list_del(&b->in_flight_link);
    if (status == OUTCOME_OK) {
        if (r) {
            r->answered_at = kv_client_now(c);
            r->info.is_leader_failing = false;
        }
        kv_client_delays_update(c, b);
        deliver_ok(c, b);
    } else {
        bool is_not_executed = is_safe_to_retry(status);
        bool may_repeat = !b->is_final && !kv_client_is_stopping(c);
        if (r && may_repeat && !b->is_superseded &&
            (is_not_executed || status == OUTCOME_E_UNKNOWN))
            r->has_failed_batch = true;
        if (may_repeat && (is_not_executed || status == OUTCOME_E_UNKNOWN))
            requeue_calls(c, b, !is_not_executed);
        if (status == OUTCOME_E_NO_LEADER)
            kv_client_route_redirect(c, b->sent.tag, &b->peer, &b->sent.answer);
        for (uint32_t i = 0; i < b->sent.count; i++)
            run_callback(c, &b->call[i], failure_outcome(&b->call[i], status), STR(""));
    }
    bool has_leader_hint = status == OUTCOME_E_NO_LEADER && !uuid_is_zero(&b->sent.answer.leader);
    resume_after_failure(c, b->sent.tag, has_leader_hint ? 0 : KV_CLIENT_RETRY_USEC);
    b->is_final = false;
    kv_client_batch_free(b);
}

/* --- waiting */

static bool has_quorum(const struct kv_client *c)
{
    const struct kv_client_host_conf *conf = &c->loop->host->conf;
    return conf->has_quorum(conf->arg, c->loop->index);
}

bool kv_client_is_overdue(const struct kv_client *c, usec_t deadline, usec_t grace)
{
    usec_t now = kv_client_now(c);
    return now >= deadline && (now >= usec_add(deadline, grace) || !has_quorum(c));
}

/* Answers calls whose deadline has passed. Returns false if no calls are left. There is no grace
 * after a hang of this process, as the clients may have gone to other nodes. */
static bool expire_calls(struct kv_client *c, struct kv_client_batch *b, enum outcome outcome)
{
    usec_t now = kv_client_now(c), next = USEC_NEVER;
    bool has_calls_left = false;
    if (now < b->deadline)
        return true;
    bool has_grace = !b->was_overloaded && b->order > c->hang_order && has_quorum(c);
    for (uint32_t i = 0; i < b->sent.count; i++) {
        struct kv_client_call *call = &b->call[i];
        if (call->cb && usec_add(call->deadline, has_grace ? call->grace : 0) <= now) {
            if (call->cancel_group != 0)
                kv_client_cancel(c, call->cancel_group);
            run_callback(c, call, failure_outcome(call, outcome), STR(""));
        }
        if (!call->cb)
            continue;
        has_calls_left = true;
        next = usec_min(next, call->deadline);
    }
    b->deadline = next;
    return has_calls_left;
}

/* --- cancel groups */

static bool cancel_group_has_ended(const struct kv_client *c, uint64_t cancel_group)
{
    for (size_t i = 0; cancel_group != 0 && i < c->cancel_groups.count; i++)
        if (c->cancel_groups.ended[i] == cancel_group)
            return true;
    return false;
}

void kv_client_hold_after(struct kv_client *c, usec_t time)
{
    c->cancel_groups.hold_after = time;
}

void kv_client_cancel(struct kv_client *c, uint64_t cancel_group)
{
    if (cancel_group_has_ended(c, cancel_group))
        return;
    c->cancel_groups.ended = mem_grow(c->cancel_groups.ended, &c->cancel_groups.cap,
                                      c->cancel_groups.count + 1, sizeof *c->cancel_groups.ended);
    c->cancel_groups.ended[c->cancel_groups.count++] = cancel_group;
    schedule_flush(c);
}

/* Ends the calls of a batch whose cancel group has ended. Returns true if there were any. */
static bool cancel_calls(struct kv_client *c, struct kv_client_batch *b)
{
    struct kv_client_batch *cancelled = NULL;
    for (uint32_t i = 0; i < b->sent.count; i++) {
        struct kv_client_call *call = &b->call[i];
        if (!call->cb || !cancel_group_has_ended(c, call->cancel_group))
            continue;
        struct kv_client_proposal p = kv_client_batch_proposal_at(b, i);
        call->cb = NULL;
        if (!cancelled)
            cancelled = kv_client_batch_new(c);
        kv_client_batch_add(cancelled, &p);
    }
    if (!cancelled)
        return false;
    cancelled->is_final = true;
    kv_batch_done(c->loop->conf.net, &cancelled->sent, OUTCOME_E_UNKNOWN);
    return true;
}

/* Removes ended calls from an open batch and requeues the rest. */
static void cancel_open_calls(struct kv_client *c, struct kv_client_route *r)
{
    struct kv_client_batch *b = r->open_batch;
    if (!b || !cancel_calls(c, b))
        return;
    requeue_calls(c, close_open_batch(r), false);
    kv_client_batch_free(b);
}

/* Ends the calls of the cancel groups that ended in this turn, in open, waiting and sent
 * batches. */
static void cancel_groups_flush(struct kv_client *c)
{
    if (c->cancel_groups.count == 0)
        return;
    if (c->unrouted) { /* it has no route and waits anyway */
        queue_in_order(c, c->unrouted);
        c->unrouted = NULL;
    }
    for (size_t i = 0; i < c->routes.count; i++)
        cancel_open_calls(c, c->routes.all[i]);
    list_each (&c->waiting, x)
        (void)cancel_calls(c, container_of(x, struct kv_client_batch, sent.link));
    list_each (&c->in_flight, x)
        (void)cancel_calls(c, container_of(x, struct kv_client_batch, in_flight_link));
    c->cancel_groups.count = 0;
}

/* Moves all waiting batches to todo, in order. Open batches are queued behind them, because the
 * keys of waiting calls may now belong to any range. */
static void take_waiting(struct kv_client *c, struct list *todo)
{
    for (size_t i = 0; i < c->routes.count && !list_empty(&c->waiting); i++) {
        struct kv_client_route *r = c->routes.all[i];
        if (r->open_batch)
            queue_in_order(c, close_open_batch(r));
    }
    for (size_t i = 0; i < c->routes.count; i++)
        c->routes.all[i]->waiting_count = 0;
    for (struct list *x; (x = list_pop_front(&c->waiting));)
        list_push_back(todo, x);
}

/* Ends commands whose keys are now in several ranges with OUTCOME_E_CROSS_RANGE, and late ones with
 * OUTCOME_E_LATE. Commands that their callbacks propose take their place, and all other calls of
 * the batch move to the batch that is returned. */
static struct kv_client_batch *end_changed_commands(struct kv_client *c, struct kv_client_batch *b)
{
    bool must_end = has_late_calls(c, b);
    for (uint32_t i = 0; i < b->sent.count && !must_end; i++) {
        struct kv_client_proposal p = kv_client_batch_proposal_at(b, i);
        must_end = p.cb && is_in_several_ranges(c, p.key, p.last);
    }
    if (!must_end)
        return b;
    struct kv_client_batch *new_batch = c->replacement.batch = kv_client_batch_new_sibling(b);
    for (uint32_t i = 0; i < b->sent.count; i++) {
        struct kv_client_proposal p = kv_client_batch_proposal_at(b, i);
        c->replacement.may_have_run = p.may_have_run;
        if (p.cb && is_in_several_ranges(c, p.key, p.last))
            run_callback(c, &b->call[i], OUTCOME_E_CROSS_RANGE, STR(""));
        else if (is_late(c, b, i))
            run_callback(c, &b->call[i], OUTCOME_E_LATE, STR(""));
        else if (p.cb)
            kv_client_batch_add(new_batch, &p);
        b->call[i].cb = NULL;
    }
    c->replacement.batch = NULL;
    kv_client_batch_free(b);
    return new_batch;
}

/* Returns the route of the first remaining call. Calls for other ranges go to a new batch right
 * behind this one. */
static struct kv_client_route *separate_by_range(struct kv_client *c, struct kv_client_batch *b,
                                                 struct list *todo)
{
    struct kv_client_route *r = NULL;
    struct kv_client_batch *rest = NULL;
    bool is_first = true;
    for (uint32_t i = 0; i < b->sent.count; i++) {
        struct kv_client_proposal p = kv_client_batch_proposal_at(b, i);
        if (!p.cb)
            continue;
        struct kv_client_route *call_route = kv_client_route_find(c, p.key);
        if (is_first)
            r = call_route;
        is_first = false;
        if (call_route == r)
            continue;
        b->call[i].cb = NULL;
        if (!rest)
            rest = kv_client_batch_new_sibling(b);
        kv_client_batch_add(rest, &p);
    }
    if (rest)
        list_push_front(todo, &rest->sent.link);
    return r;
}

static bool has_crossing_call(const struct kv_client_batch *b, const struct kv_client_route *r)
{
    bool found = false;
    for (uint32_t i = 0; i < b->sent.count && !found; i++) {
        struct kv_client_proposal p = kv_client_batch_proposal_at(b, i);
        found = p.cb && crosses_range_end(r, &p);
    }
    return found;
}

/* Goes through all waiting batches in order: routes them again, ends expired calls, and sends what
 * can be sent. */
static void retry_waiting(struct kv_client *c)
{
    struct list todo;
    list_init(&todo);
    take_waiting(c, &todo);
    for (struct list *x; (x = list_pop_front(&todo));) {
        struct kv_client_batch *b =
            end_changed_commands(c, container_of(x, struct kv_client_batch, sent.link));
        struct kv_client_route *r = separate_by_range(c, b, &todo);
        if (!expire_calls(c, b,
                          !r                  ? OUTCOME_E_NO_RANGE
                          : b->was_overloaded ? OUTCOME_E_FULL
                                              : OUTCOME_E_NO_LEADER)) {
            kv_client_batch_free(b);
            continue;
        }
        if (!r || must_wait(c, r) || has_crossing_call(b, r) || kv_client_batch_is_held(b)) {
            b->sent.tag = r ? r->info.tag : 0;
            queue_in_order(c, b);
            continue;
        }
        /* Calls that join an open batch get its position. If they failed, they would then
         * overtake a batch in flight that lies between the two positions. */
        if (r->open_batch && r->open_batch->order != b->order &&
            has_batch_in_flight(c, r->info.tag))
            send_open_batch(c, r);
        for (uint32_t i = 0; i < b->sent.count; i++) {
            struct kv_client_proposal p = kv_client_batch_proposal_at(b, i);
            if (p.cb)
                add_to_batch(c, &p, b->order);
        }
        kv_client_batch_free(b);
    }
}

void kv_client_routes_changed(struct kv_client *c)
{
    if (!list_empty(&c->waiting) || !list_empty(&c->requests.waiting))
        kv_client_schedule_tick(c, 0);
}

/* Retries waiting calls, and ends the calls whose deadline has passed. */
static void on_tick(void *arg, usec_t now)
{
    struct kv_client *c = arg;
    detect_hang(c, c->tick.node.at, now);
    for (size_t i = 0; i < c->routes.count; i++)
        if (c->routes.all[i]->resend_at != 0 && c->routes.all[i]->resend_at <= now &&
            c->routes.all[i]->answered_at + CONTACT_ELECTION_USEC <= now)
            supersede_batches(c, c->routes.all[i]);
    retry_waiting(c);
    list_each (&c->in_flight, x)
        (void)expire_calls(c, container_of(x, struct kv_client_batch, in_flight_link),
                           OUTCOME_E_UNKNOWN);
    kv_client_requests_tick(c);
    if (!list_empty(&c->waiting) || !list_empty(&c->requests.waiting))
        kv_client_schedule_tick(c, KV_CLIENT_RETRY_USEC);
    if (!list_empty(&c->in_flight) || !list_empty(&c->requests.in_flight))
        kv_client_schedule_tick(c, KV_CLIENT_TICK_USEC);
}

static void abort_batch(struct kv_client_batch *b, enum outcome outcome)
{
    for (uint32_t i = 0; i < b->sent.count; i++)
        run_callback(b->client, &b->call[i], failure_outcome(&b->call[i], outcome), STR(""));
    kv_client_batch_free(b);
}

/* Ends the calls of one batch that was opened in this turn. Returns false if there is none. */
static bool abort_open_batch(struct kv_client *c)
{
    struct kv_client_batch *b = c->unrouted;
    c->unrouted = NULL;
    for (size_t i = 0; !b && i < c->routes.count; i++)
        if (c->routes.all[i]->open_batch)
            b = close_open_batch(c->routes.all[i]);
    if (b)
        abort_batch(b, OUTCOME_E_STOPPED);
    return b != NULL;
}

/* At shutdown: ends pending calls. Returns true if there were any; their callbacks may have made
 * new ones. */
bool kv_client_end_calls(struct kv_client *c)
{
    bool had_calls = !list_empty(&c->waiting) || !list_empty(&c->in_flight) ||
                     !list_empty(&c->requests.waiting) || !list_empty(&c->requests.in_flight);
    while (!list_empty(&c->waiting))
        abort_batch(container_of(c->waiting.next, struct kv_client_batch, sent.link),
                    OUTCOME_E_STOPPED);
    while (!list_empty(&c->in_flight))
        abort_batch(container_of(c->in_flight.next, struct kv_client_batch, in_flight_link),
                    OUTCOME_E_UNKNOWN);
    kv_client_requests_abort(c);
    return abort_open_batch(c) || had_calls;
}

void kv_client_deinit(struct kv_client *c)
{
    net_timer_del(c->loop->conf.net, &c->tick);
    list_del(&c->open_link);
    kv_client_batch_drop_spare(c);
    kv_client_routes_free(c);
    c->leaders.all = mem_free(c->leaders.all);
    c->cancel_groups.ended = mem_free(c->cancel_groups.ended);
}
