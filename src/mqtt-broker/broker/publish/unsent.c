/* Sends retained messages that the store has taken although their publish has failed.
 *
 * While the other nodes hang, a write to the retain store times out, and is committed when they are
 * back. Its publisher has lost the connection, and may never repeat the message. Connected
 * subscribers would then show another value than the store has. So this file reads the topic when the
 * store answers again. If it finds the message, it sends it to the subscribers, with QoS 0.
 *
 * 1. An entry is in `waiting`, in the order of due_at, or in `reading`.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/unsent_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/publish/publish_priv.h"

#define READ_DELAY_USEC USEC_SEC
/* in progress on a loop */
#define READS_MAX ((uint32_t)capacity("reads of unsent messages", 64, 1))

struct unsent {
    struct list link;
    struct broker_loop *loop; /* NULL: the loop has ended during the read */
    struct broker_tenant *tenant;
    usec_t due_at;
    bool was_read; /* the store has answered once since the failure */
    uint64_t sent_at, content_hash;
    struct str topic;
};

static uint64_t content_hash_of(const struct codec_msg *msg)
{
    return hash_str(msg->payload, hash_str(msg->publisher, 0));
}

static void schedule(struct unsent *u)
{
    struct broker_unsent *all = &u->loop->publish.unsent;
    u->due_at = usec_add(broker_loop_now(u->loop), READ_DELAY_USEC);
    list_push_back(&all->waiting, &u->link);
    net_timer_set_by(u->loop->net, &all->timer, u->due_at);
}

static void unsent_free(struct unsent *u)
{
    budget_return(&u->loop->broker->memory, sizeof *u + u->topic.n);
    mem_free(u);
}

static bool is_stored(const struct unsent *u, const struct stores_retained *found)
{
    return found->msg_count > 0 && found->msg[0].hlc == u->sent_at &&
           content_hash_of(&found->msg[0]) == u->content_hash;
}

static void on_read(void *arg, const struct stores_retained *found)
{
    struct unsent *u = arg;
    struct broker_loop *l = u->loop;
    if (l == NULL) {
        mem_free(u);
        return;
    }

    list_del(&u->link);
    l->publish.unsent.read_count--;
    net_timer_set_by(l->net, &l->publish.unsent.timer, broker_loop_now(l));

    /* The first answer after a failure can come before the commit of the writes that have waited. */
    if (found->outcome != OUTCOME_OK || !u->was_read) {
        u->was_read = found->outcome == OUTCOME_OK;
        schedule(u);
        return;
    }

    if (is_stored(u, found))
        broker_publish_stored(l, u->tenant, &found->msg[0]);
    unsent_free(u);
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_unsent *all = &l->publish.unsent;
    for (struct unsent *u; (u = list_first(&all->waiting, struct unsent, link)) != NULL;) {
        if (u->due_at > now) {
            net_timer_set(l->net, &all->timer, u->due_at);
            return;
        }
        if (all->read_count == READS_MAX) /* on_read continues */
            return;

        list_del(&u->link);
        list_push_back(&all->reading, &u->link);
        all->read_count++;
        stores_retain_last_write(l->stores, u->tenant->name.view, u->topic, /*unless_version=*/0,
                                 on_read, u);
    }
}

void broker_unsent_add(struct broker_loop *l, struct broker_tenant *tenant,
                       const struct codec_msg *msg)
{
    if (l->pressure >= BROKER_PRESSURE_SHED)
        return;

    struct unsent *u = mem_new(sizeof *u + msg->topic.n);
    u->loop = l;
    u->tenant = tenant;
    u->sent_at = msg->hlc;
    u->content_hash = content_hash_of(msg);
    u->topic = str_view(memcpy(u + 1, msg->topic.p, msg->topic.n), msg->topic.n);
    budget_force_charge(&l->broker->memory, sizeof *u + u->topic.n);
    schedule(u);
}

void broker_unsent_init(struct broker_loop *l)
{
    list_init(&l->publish.unsent.waiting);
    list_init(&l->publish.unsent.reading);
    net_timer_init(&l->publish.unsent.timer, on_timer, l);
}

void broker_unsent_deinit(struct broker_loop *l)
{
    struct broker_unsent *all = &l->publish.unsent;
    list_pop_each (u, &all->waiting, struct unsent, link)
        unsent_free(u);

    list_pop_each (u, &all->reading, struct unsent, link) {
        budget_return(&l->broker->memory, sizeof *u + u->topic.n);
        u->loop = NULL; /* its answer frees it */
    }
    net_timer_del(l->net, &all->timer);
}
