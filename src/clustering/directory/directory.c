/* Creates the session directory and connects it to the cluster.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "cluster/cluster.h"
#include "cluster/link.h"
#include "directory/directory_priv.h"

bool directory_is_client_closed(const struct directory_loop *d, uint64_t conn_id)
{
    const struct directory_host *h = &d->directory->conf.host;
    return h->is_closed != NULL && h->is_closed(h->arg, d->index, conn_id);
}

/* Claim numbers come from a hybrid logical clock over the time of the cluster. */
uint64_t directory_number_next(struct directory_loop *d)
{
    return hlc_now_bounded(&d->claim_clock, net_loop_time(d->net));
}

void directory_number_seen(struct directory_loop *d, uint64_t number)
{
    hlc_update(&d->claim_clock, net_loop_time(d->net), number);
}

/* ---- the cluster ----------------------------------------------------------------------------- */

/* Returns true for a CLAIM, REGISTER or PROBE while this loop does not act as a registrar. The sender then
 * uses the next registrar. First checks whether this loop has hung. */
static bool check_refusal(struct directory_loop *d, struct str message)
{
    struct directory_message m;
    directory_tick(d);
    return !directory_acts_as_registrar(d) && directory_decode(message, &m) &&
           (m.kind == DIRECTORY_CLAIM || m.kind == DIRECTORY_REGISTER || m.kind == DIRECTORY_PROBE);
}

static void on_message(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                       struct str payload)
{
    if (rq != NULL && check_refusal(arg, payload)) {
        cluster_request_refuse(rq);
        return;
    }
    if (rq != NULL)
        /* confirms the receipt; results come as separate messages */
        cluster_request_reply(rq, DIRECTORY_CONFIRMATION);
    directory_receive(arg, &from->peer, payload);
}

/* A change of the members or the traffic rules may change the registrars of clients. */
static void on_cluster_event(void *arg, struct cluster_view *cluster_view,
                             const struct cluster_event *ev)
{
    struct directory_loop *d = arg;
    (void)cluster_view;
    if (ev->row == NULL && !directory_members_check_flags(d) && ev->kind != CLUSTER_EV_UP &&
        ev->kind != CLUSTER_EV_DOWN)
        return;
    if (ev->row == NULL)
        directory_await_owners(d);
    directory_members_changed(d);
    if (ev->row == NULL && ev->kind == CLUSTER_EV_UP && ev->member->flaps > 0)
        /* the member may have been considered dead, which removed the entries of its clients */
        directory_claims_request(d, ev->member);
}

static void attach_to_cluster(struct directory_loop *d)
{
    struct cluster_view *cluster_view = directory_cluster_view(d);
    cluster_link_serve(cluster_view_link(cluster_view), CLUSTER_SERVICE_SESSION, on_message, d);
    d->watch = cluster_watch_new(cluster_view,
                                 cluster_space_bit(CLUSTER_SPACE_TRAFFIC) |
                                     cluster_space_bit(CLUSTER_SPACE_GROUP),
                                 on_cluster_event, d);
}

static void detach_from_cluster(struct directory_loop *d)
{
    cluster_link_serve(cluster_view_link(directory_cluster_view(d)), CLUSTER_SERVICE_SESSION, NULL,
                       NULL);
    d->watch = cluster_watch_free(d->watch);
}

/* ---- creation -------------------------------------------------------------------------------- */

struct directory *directory_new(const struct directory_conf *conf)
{
    struct directory *dir = mem_new(sizeof *dir);
    dir->conf = *conf;
    dir->loop = mem_new(conf->loop_count * sizeof *dir->loop);
    for (unsigned i = 0; i < conf->loop_count; i++) {
        struct directory_loop *d = &dir->loop[i];
        d->directory = dir;
        d->index = i;
        d->net = conf->loop[i];
        directory_members_init(d);
        directory_peers_init(d);
        directory_send_init(d);
        directory_sweep_init(d);
        directory_barrier_init(d);
        directory_claims_init(d);
        if (conf->cluster_view != NULL)
            attach_to_cluster(d);
    }
    return dir;
}

void directory_stop(struct directory *dir)
{
    for (unsigned i = 0; i < dir->conf.loop_count; i++) {
        dir->loop[i].is_stopped = true;
        directory_claims_drop(&dir->loop[i]);
    }
}

struct directory *directory_free(struct directory *dir)
{
    if (dir == NULL)
        return NULL;
    for (unsigned i = 0; i < dir->conf.loop_count; i++) {
        struct directory_loop *d = &dir->loop[i];
        if (dir->conf.cluster_view != NULL)
            detach_from_cluster(d);
        directory_claims_deinit(d);
        directory_members_deinit(d);
        directory_barrier_deinit(d);
        directory_sweep_deinit(d);
        directory_send_deinit(d);
        directory_registrar_deinit(d);
        directory_peers_deinit(d);
        buf_deinit(&d->scratch);
    }
    dir->loop = mem_free(dir->loop);
    return mem_free(dir);
}

struct directory_loop *directory_loop_get(struct directory *dir, unsigned loop)
{
    must(loop < dir->conf.loop_count);
    return &dir->loop[loop];
}
