/* Paces the commands that move large wills or end large sessions.
 *
 * Only the inbox knows how much work such a command causes. It returns those for which its log entry has no
 * time left. They wait here, and are then sent a few at a time, without the permission to return them again.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/sessions/heavy_priv.h"

#include "base/capacity.h"
#include "stores/core/stores_priv.h"

#define RUNNING_BYTES_MAX capacity("work of heavy commands", 2 << 20, 1)

void stores_heavy_init(struct stores_client *c)
{
    list_init(&c->heavy.waiting);
}

void stores_heavy_continue(struct stores_client *c)
{
    struct stores_heavy_commands *all = &c->heavy;
    if (all->is_resuming)
        return; /* thousands of attaches whose clients have left would end one inside the other */

    all->is_resuming = true;
    while (!list_empty(&all->waiting) &&
           (all->running_bytes < RUNNING_BYTES_MAX || !c->may_postpone)) {
        struct stores_heavy *h =
            container_of(list_pop_front(&all->waiting), struct stores_heavy, link);
        all->running_bytes += h->work_bytes;
        h->resume(h->op);
    }
    all->is_resuming = false;
}

void stores_heavy_send(struct stores_heavy *h, struct stores_op *op)
{
    h->op = op;
    if (h->work_bytes == 0 && stores_can(op->client, FORMAT_CAN_WAITING_COMMANDS))
        inbox_command_may_wait(&op->bytes);
    stores_op_send(op);
}

void stores_heavy_end(struct stores_heavy *h)
{
    if (h->work_bytes == 0)
        return;

    struct stores_client *c = h->op->client;
    c->heavy.running_bytes -= h->work_bytes;
    h->work_bytes = 0;
    stores_heavy_continue(c);
}

bool stores_heavy_wait(struct stores_heavy *h, enum outcome outcome, const struct kv_reply *kv,
                       void (*resume)(struct stores_op *op))
{
    stores_heavy_end(h);

    struct inbox_reply reply;
    if (outcome != OUTCOME_OK || !inbox_reply_decode(kv->bytes, &reply) ||
        reply.outcome != INBOX_E_LATER)
        return false;

    struct stores_client *c = h->op->client;
    h->resume = resume;
    h->work_bytes = usec_max(reply.work_bytes, 1);
    list_push_back(&c->heavy.waiting, &h->link);
    stores_heavy_continue(c);
    return true;
}
