/* Drops queued QoS 0 messages while memory is short.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/shed_priv.h"

#include "broker/admit/shortage_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/retained_priv.h"

#define SHED_USEC (50 * USEC_MSEC) /* interval in which the largest queues are searched */

/* Drops the QoS 0 messages of the largest queues. While memory is short, QoS 0 queues stay below
 * half that length. */
static void on_shed_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    l->pressure = broker_shortage_pressure(&l->broker->memory);
    if (l->pressure < BROKER_PRESSURE_SHED) {
        l->deliver.qos0_bytes_max = 0;
        return;
    }
    size_t largest = 0;
    list_each_item (c, &l->conns, struct broker_conn, link) {
        size_t n = session_queue_bytes(c->session);
        largest = n > largest ? n : largest;
    }
    l->deliver.qos0_bytes_max = l->pressure == BROKER_PRESSURE_FULL ? 1 : largest / 2 + 1;
    list_each_item (c, &l->conns, struct broker_conn, link) {
        if (largest == 0 || session_queue_bytes(c->session) < largest / 2 ||
            session_queue_shed(c->session, &l->deliver.out) == 0)
            continue;
        broker_count(l, c->tenant, METRIC_MEMORY_SHED, 1);
        broker_deliver_flush_counts(c, &l->deliver.out);
        broker_retained_continue(c);
        broker_deliver_update_backpressure(c);
    }
    net_timer_set(l->net, &l->deliver.shed_timer, usec_add(now, SHED_USEC));
}

void broker_shed_init(struct broker_loop *l)
{
    net_timer_init(&l->deliver.shed_timer, on_shed_timer, l);
}

void broker_shed_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->deliver.shed_timer);
}
