/* Implements pushed_priv.h.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/pushed_priv.h"

#include "base/capacity.h"
#include "base/mem.h"

#define LOOP_BYTES_MAX capacity("early pushes", 4 << 20, 512)
#define KEEP_USEC USEC_SEC /* the client may have stopped reading, or its queue may be purged */

struct broker_pushed {
    struct broker_loop *loop;
    struct list items;
    struct net_timer timer;
};

struct item {
    struct list link;
    struct stores_delivery delivery;
    struct codec_msg *msg;
    uint32_t sub_id[];
};

static size_t cost_of(const struct stores_delivery *d)
{
    return sizeof(struct item) + d->sub_id_count * sizeof *d->sub_id + codec_msg_cost(d->msg);
}

static void on_timer(void *arg, usec_t now)
{
    (void)now;
    (void)broker_pushed_skip_to(arg, UINT64_MAX);
}

void broker_pushed_keep(struct broker_pushed **slot, struct broker_loop *l,
                        const struct stores_delivery *d)
{
    if (l->deliver.pushed_bytes + cost_of(d) > LOOP_BYTES_MAX || !stores_may_read_ahead(l->stores))
        return;
    if (*slot == NULL) {
        *slot = mem_new(sizeof **slot);
        (*slot)->loop = l;
        list_init(&(*slot)->items);
        net_timer_init(&(*slot)->timer, on_timer, slot);
        net_timer_set(l->net, &(*slot)->timer, usec_add(broker_loop_now(l), KEEP_USEC));
    }
    struct item *item = mem_new(sizeof *item + d->sub_id_count * sizeof *d->sub_id);
    for (size_t i = 0; i < d->sub_id_count; i++)
        item->sub_id[i] = d->sub_id[i];
    item->delivery = *d;
    item->delivery.msg = item->msg = codec_msg_keep(d->msg);
    item->delivery.sub_id = item->sub_id;
    l->deliver.pushed_bytes += cost_of(&item->delivery);
    list_push_back(&(*slot)->items, &item->link);
}

const struct stores_delivery *broker_pushed_skip_to(struct broker_pushed **slot, uint64_t seq)
{
    struct broker_pushed *p = *slot;
    if (p == NULL)
        return NULL;
    list_each_item (item, &p->items, struct item, link) {
        if (item->delivery.seq >= seq)
            return item->delivery.seq == seq ? &item->delivery : NULL;
        p->loop->deliver.pushed_bytes -= cost_of(&item->delivery);
        list_del(&item->link);
        item->msg = codec_msg_unref(item->msg);
        mem_free(item);
    }
    net_timer_del(p->loop->net, &p->timer);
    mem_free(p);
    *slot = NULL;
    return NULL;
}
