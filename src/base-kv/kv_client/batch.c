/* Batches: calls that are sent, answered and repeated together.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Batches are reused (client.spare). */
#include "kv_client/client_priv.h"

#define SPARE_MAX 32 /* unused batches that are kept; the value is not critical */

/* Returns an empty batch, a spare one if possible, at the end of the client's order. */
struct kv_client_batch *kv_client_batch_new(struct kv_client *c)
{
    struct list *x = list_pop_front(&c->spare);
    struct kv_client_batch *b =
        x ? container_of(x, struct kv_client_batch, sent.link) : mem_new(sizeof *b);
    if (x)
        c->spare_count--;
    else {
        list_init(&b->sent.link);
        list_init(&b->in_flight_link);
    }
    b->client = c;
    b->sent.done = kv_client_batch_answered;
    b->deadline = USEC_NEVER;
    b->is_superseded = b->was_overloaded = b->has_local_term = false;
    b->sent.tag = 0;
    b->sent.patience = USEC_NEVER;
    b->order = ++c->order_last;
    return b;
}

static void tail_release(struct kv_client_batch *b)
{
    b->tail_buffer = shared_buf_unref(b->tail_buffer);
    b->sent.data_tail = STR("");
}

static void batch_delete(struct kv_client_batch *b)
{
    buf_deinit(&b->data);
    buf_deinit(&b->sent.reply);
    buf_deinit(&b->keys);
    mem_free(b->call);
    mem_free(b);
}

/* Keeps the batch for reuse, unless there are enough spare ones or its buffers are large. */
void kv_client_batch_free(struct kv_client_batch *b)
{
    struct kv_client *c = b->client;
    struct kv_batch *sent = &b->sent;
    list_del(&sent->link);
    list_del(&b->in_flight_link);
    if (unlikely(b->tail_buffer != NULL))
        tail_release(b);
    if (c->spare_count == SPARE_MAX || b->data.cap + b->keys.cap + sent->reply.cap >= 256u << 10) {
        batch_delete(b);
        return;
    }
    b->data.n = b->keys.n = sent->reply.n = 0;
    sent->count = sent->first = 0;
    sent->answer = (struct kv_wire_answer){0};
    list_push_front(&c->spare, &sent->link);
    c->spare_count++;
}

void kv_client_batch_drop_spare(struct kv_client *c)
{
    for (struct list *x; (x = list_pop_front(&c->spare));)
        batch_delete(container_of(x, struct kv_client_batch, sent.link));
    c->spare_count = 0;
}

/* Returns an empty batch for the same range and at the same position in the order as b. */
struct kv_client_batch *kv_client_batch_new_sibling(const struct kv_client_batch *b)
{
    struct kv_client_batch *sibling = kv_client_batch_new(b->client);
    sibling->order = b->order;
    sibling->sent.tag = b->sent.tag;
    sibling->was_overloaded = b->was_overloaded;
    return sibling;
}

/* Returns the position of the command. */
static size_t command_put(struct kv_client_batch *b, const struct kv_client_proposal *p)
{
    /* Calls that wait for a route, or are repeated, share a batch whatever their size. */
    if (unlikely(b->tail_buffer != NULL)) {
        buf_put_str(&b->data, b->sent.data_tail);
        tail_release(b);
    }
    if (likely(p->buffer == NULL)) {
        range_command_add(&b->data, p->command);
        return b->data.n - p->command.n;
    }

    must(shared_buf_has(p->buffer, p->command));
    range_command_add_begin(&b->data, p->command.n);
    b->tail_buffer = shared_buf_ref(p->buffer);
    b->sent.data_tail = p->command;
    return b->data.n;
}

/* Appends a proposal. Its keys are copied, and so is a command without a buffer. */
void kv_client_batch_add(struct kv_client_batch *b, const struct kv_client_proposal *p)
{
    b->call = mem_grow(b->call, &b->call_cap, b->sent.count + 1, sizeof *b->call);
    struct kv_client_call *call = &b->call[b->sent.count++];
    size_t command_at = command_put(b, p);
    b->sent.data = buf_str(&b->data);
    *call = (struct kv_client_call){
        .key_at = (uint32_t)b->keys.n,
        .key_n = (uint32_t)p->key.n,
        .last_n = (uint32_t)p->last.n,
        .command_at = (uint32_t)command_at,
        .command_n = (uint32_t)p->command.n,
        .deadline = p->deadline,
        .grace = p->grace,
        .is_repeatable = p->is_repeatable,
        .may_have_run = p->may_have_run,
        .is_expendable = p->is_expendable,
        .cancel_group = p->cancel_group,
        .local_term = p->local_term,
        .cb = p->cb,
        .arg = p->arg,
    };
    buf_put_str(&b->keys, p->key);
    buf_put_str(&b->keys, p->last);
    b->deadline = usec_min(b->deadline, p->deadline);
    b->sent.patience = usec_min(b->sent.patience, p->patience);
    b->has_local_term = b->has_local_term || p->local_term != 0;
}

/* Returns call i as it was proposed. The strings point into the batch. */
struct kv_client_proposal kv_client_batch_proposal_at(const struct kv_client_batch *b, uint32_t i)
{
    const struct kv_client_call *call = &b->call[i];
    const uint8_t *key = b->keys.p + call->key_at;
    bool is_tail = b->tail_buffer != NULL && i + 1 == b->sent.count;
    struct str command =
        is_tail ? b->sent.data_tail : str_view(b->data.p + call->command_at, call->command_n);
    return (struct kv_client_proposal){.key = str_view(key, call->key_n),
                                       .last = str_view(key + call->key_n, call->last_n),
                                       .command = command,
                                       .buffer = is_tail ? b->tail_buffer : NULL,
                                       .deadline = call->deadline,
                                       .grace = call->grace,
                                       .is_repeatable = call->is_repeatable,
                                       .may_have_run = call->may_have_run,
                                       .is_expendable = call->is_expendable,
                                       .cancel_group = call->cancel_group,
                                       .local_term = call->local_term,
                                       .cb = call->cb,
                                       .arg = call->arg};
}

bool kv_client_batch_is_held(const struct kv_client_batch *b)
{
    if (kv_client_now(b->client) <= b->client->cancel_groups.hold_after)
        return false;
    for (uint32_t i = 0; i < b->sent.count; i++)
        if (b->call[i].cb && b->call[i].cancel_group != 0)
            return true;
    return false;
}
