/* Publishers on other nodes do not wait for an unresponsive node (peer/fate.c). So it keeps no
 * clean session with a subscription of QoS 1 or 2. Its other clients stay until it really misses a
 * message (peer/contact.c): they delay nobody, and may know no other address.
 *
 * A client with a will is sent away only once. If it comes back, each further refusal would publish
 * its will. It stays until the node has recovered, and then reads the retained messages again.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/client/sick_priv.h"

#include "broker/client/drain_priv.h"
#include "broker/client/subscribe_priv.h"
#include "broker/peer/contact_priv.h"
#include "cluster/cluster.h"
#include "net/clock.h"

#define REASON "this node is sick, and a clean session could miss messages here"

static bool send_away(struct broker_conn *c)
{
    char reference[BROKER_REFERENCE_MAX];
    if (!c->loop->client.is_unresponsive || !c->is_open || !broker_subscribe_has_qos(c))
        return false;
    struct session_event ev = {.type = SESSION_EV_KICK, .kick = broker_drain_refusal(c, reference)};
    ev.kick.reason = CODEC_MQTT_RC_USE_ANOTHER_SERVER;
    ev.kick.reason_string = STR(REASON);
    ev.kick.why = REASON;
    broker_conn_step(c, &ev);
    return true;
}

bool broker_sick_refuse_subscriber(struct broker_conn *c)
{
    return c->is_open && session_will(c->session) == NULL && send_away(c);
}

static void on_cluster_event(void *arg, struct cluster_view *view, const struct cluster_event *ev)
{
    struct broker_loop *l = arg;
    bool was_unresponsive = l->client.is_unresponsive;
    unsigned count = 0;
    (void)ev;
    l->client.is_unresponsive =
        cluster_member_has_flag(view, cluster_self(view), CLUSTER_FLAG_UNRESPONSIVE);
    if (was_unresponsive && !l->client.is_unresponsive)
        broker_contact_disconnect(l, BROKER_MISSED_BY_ACKNOWLEDGING, net_clock_now());
    if (was_unresponsive || !l->client.is_unresponsive)
        return;

    list_each_item (c, &l->conns, struct broker_conn, link)
        count += send_away(c);
    if (count > 0)
        log_line(l->broker->conf.log, LOG_LEVEL_NOTICE, "broker.sick",
                 "%u clients disconnected: " REASON, count);
}

void broker_sick_start(struct broker_loop *l)
{
    if (broker_peer_view(l))
        l->client.watch =
            cluster_watch_new(broker_peer_view(l), /*space_mask=*/0, on_cluster_event, l);
}

void broker_sick_deinit(struct broker_loop *l)
{
    if (l->client.watch)
        l->client.watch = cluster_watch_free(l->client.watch);
}
