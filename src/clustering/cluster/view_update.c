/* Copies the state of gossip into the lists that cluster views read.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Runs on loop 0.  Each change creates a new object and an event.  All changes of a turn are
 * published together, at the end of its deferred work.
 *
 * Invariant: after each publish, the lists are sorted (members by UUID; rows by space, key and
 * owner) and equal the state of gossip.  Only round-trip times are updated less often, every
 * REFRESH_EVERY. */
#include "base/mem.h"
#include "cluster/cluster_priv.h"

#define REFRESH_EVERY (5 * USEC_SEC)

/* Queues an event for the watchers of all loops, and schedules the next publish. */
void cluster_view_update_queue(struct cluster *c, enum cluster_event_kind kind,
                               struct shared_member *m, struct shared_row *r)
{
    c->view_update.change =
        mem_grow(c->view_update.change, &c->view_update.change_cap, c->view_update.change_count + 1,
                 sizeof *c->view_update.change);
    /* takes over the references */
    c->view_update.change[c->view_update.change_count++] = (struct shared_change){kind, m, r};
    net_loop_defer(c->loop0, &c->view_update.publish);
}

static struct shared_member *ref_member(struct shared_member *m)
{
    atomic_fetch_add_explicit(&m->refs, 1, memory_order_relaxed);
    return m;
}

static struct shared_row *ref_row(struct shared_row *r)
{
    atomic_fetch_add_explicit(&r->refs, 1, memory_order_relaxed);
    return r;
}

/* Binary search in the sorted members.  Returns the position of the UUID, or where to insert it. */
static size_t member_index(const struct cluster *c, const struct uuid *uuid, bool *out_found)
{
    size_t lo = 0, hi = c->view_update.member_count;
    *out_found = false;
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        const struct shared_member *m = c->view_update.member[mid];
        int r = uuid_cmp(&m->pub.uuid, uuid);
        *out_found |= r == 0;
        if (r < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

/* Copies the current state of a member from gossip into the sorted list: inserts, replaces or
 * removes its object. */
struct shared_member *cluster_view_update_member(struct cluster *c, const struct uuid *uuid)
{
    const struct gossip_member *g = gossip_member_find(c->gossip, uuid);
    bool is_found;
    size_t at = member_index(c, uuid, &is_found);
    if (g == NULL) {
        if (is_found) {
            cluster_shared_member_unref(c->view_update.member[at]);
            c->view_update.member_count--;
            memmove(c->view_update.member + at, c->view_update.member + at + 1,
                    (c->view_update.member_count - at) * sizeof *c->view_update.member);
        }
        return NULL;
    }
    struct shared_member *m =
        cluster_shared_member_new(g, gossip_member_suspicion(c->gossip, uuid));
    if (is_found) {
        cluster_shared_member_unref(c->view_update.member[at]);
    } else {
        c->view_update.member =
            mem_grow(c->view_update.member, &c->view_update.member_cap,
                     c->view_update.member_count + 1, sizeof *c->view_update.member);
        memmove(c->view_update.member + at + 1, c->view_update.member + at,
                (c->view_update.member_count - at) * sizeof *c->view_update.member);
        c->view_update.member_count++;
    }
    c->view_update.member[at] = m;
    c->view_update.members_changed = true;
    return m;
}

void cluster_log_member(struct cluster *c, const struct gossip_effect *e, enum log_level level,
                        const char *event, const char *what)
{
    char uuid[UUID_TEXT], at[NET_ADDRESS_TEXT];
    struct net_address a;
    uuid_format(&e->uuid, uuid);
    cluster_addr_to_net(&e->addr, &a);
    (void)net_address_format(&a, at);
    log_line(c->log, level, event, "node %s at %s %s", uuid, at, what);
}

/* Queues DOWN for the epoch of the effect.  If gossip already knows the member with its next epoch,
 * the event carries a copy of the old object, marked as dead. */
static void member_down(struct cluster *c, const struct gossip_effect *e)
{
    bool is_found;
    size_t at = member_index(c, &e->uuid, &is_found);
    struct shared_member *old = is_found ? ref_member(c->view_update.member[at]) : NULL;
    struct shared_member *current = cluster_view_update_member(c, &e->uuid);
    if (current == NULL || current->pub.epoch == e->epoch || old == NULL ||
        old->pub.epoch != e->epoch) {
        cluster_shared_member_unref(old);
        if (current != NULL)
            cluster_view_update_queue(c, CLUSTER_EV_DOWN, ref_member(current), NULL);
        return;
    }
    struct shared_member *dead = mem_dup(old, sizeof *old);
    dead->refs = 1;
    dead->pub.state = CLUSTER_ST_DEAD;
    dead->pub.host = dead->pub.rpc_host = dead->pub.api = dead->pub.release = "";
    dead->pub.commit = dead->pub.host_name = "";
    dead->pub.labels = STR("");
    cluster_shared_member_unref(old);
    cluster_view_update_queue(c, CLUSTER_EV_DOWN, dead, NULL);
}

/* Logs a change of a member, updates its object and queues the event for the watchers. */
void cluster_view_update_member_event(struct cluster *c, const struct gossip_effect *e)
{
    struct shared_member *m;
    switch ((unsigned)e->kind) {
    case GOSSIP_OUT_DEAD:
        cluster_log_member(c, e, LOG_LEVEL_WARN, "cluster.member.dead", "is dead");
        member_down(c, e);
        break;
    case GOSSIP_OUT_LEFT:
        cluster_log_member(c, e, LOG_LEVEL_NOTICE, "cluster.member.left", "has left");
        member_down(c, e);
        break;
    case GOSSIP_OUT_ALIVE:
        cluster_log_member(c, e, LOG_LEVEL_NOTICE, "cluster.member.alive", "is alive");
        m = cluster_view_update_member(c, &e->uuid);
        if (m != NULL)
            cluster_view_update_queue(c, CLUSTER_EV_UP, ref_member(m), NULL);
        break;
    case GOSSIP_OUT_SUSPECT:
        cluster_log_member(c, e, LOG_LEVEL_INFO, "cluster.member.suspect", "does not answer");
        m = cluster_view_update_member(c, &e->uuid);
        if (m != NULL)
            cluster_view_update_queue(c, CLUSTER_EV_SUSPECT, ref_member(m), NULL);
        break;
    default:
        m = cluster_view_update_member(c, &e->uuid);
        if (m != NULL)
            cluster_view_update_queue(c, CLUSTER_EV_CHANGED, ref_member(m), NULL);
        break;
    }
    cluster_persist_peers(c);
}

/* Inserts, replaces or removes a row in the sorted list, and queues the event for the watchers. */
void cluster_view_update_row(struct cluster *c, const struct gossip_effect *e)
{
    const struct gossip_row *g = &e->row;
    size_t at = cluster_shared_row_lower_bound(c->view_update.row, c->view_update.row_count,
                                               g->space, g->key, &g->owner);
    struct shared_row *old = at < c->view_update.row_count ? c->view_update.row[at] : NULL;
    if (old != NULL && cluster_shared_row_cmp(&old->pub, g->space, g->key, &g->owner) != 0)
        old = NULL;
    c->view_update.rows_changed = true;
    if (g->is_tombstone) {
        if (old == NULL)
            return;
        c->view_update.row_count--;
        memmove(c->view_update.row + at, c->view_update.row + at + 1,
                (c->view_update.row_count - at) * sizeof *c->view_update.row);
        cluster_view_update_queue(c, CLUSTER_EV_ROW_GONE, NULL, old);
        return;
    }
    struct shared_row *r = cluster_shared_row_new(g);
    if (old != NULL) {
        cluster_shared_row_unref(old);
    } else {
        c->view_update.row = mem_grow(c->view_update.row, &c->view_update.row_cap,
                                      c->view_update.row_count + 1, sizeof *c->view_update.row);
        memmove(c->view_update.row + at + 1, c->view_update.row + at,
                (c->view_update.row_count - at) * sizeof *c->view_update.row);
        c->view_update.row_count++;
    }
    c->view_update.row[at] = r;
    cluster_view_update_queue(c, CLUSTER_EV_ROW, NULL, ref_row(r));
}

/* Deferred on loop 0: sends the queued events and the changed lists to all cluster views. */
void cluster_view_update_publish(void *arg)
{
    struct cluster *c = arg;
    if (c->cluster_view == NULL)
        return;
    struct shared_update *update =
        mem_new(sizeof *update + c->view_update.change_count * sizeof update->change[0]);
    update->refs = 1;
    update->members = c->view_update.members_changed
                          ? cluster_shared_list_new(c->view_update.member,
                                                    c->view_update.member_count, /*is_rows=*/false)
                          : NULL;
    update->rows = c->view_update.rows_changed
                       ? cluster_shared_list_new(c->view_update.row, c->view_update.row_count,
                                                 /*is_rows=*/true)
                       : NULL;
    update->is_joined = c->state.is_joined;
    update->is_isolated = c->state.is_isolated;
    update->may_bootstrap = c->state.may_bootstrap = cluster_seeds_may_bootstrap(c);
    update->count = c->view_update.change_count;
    if (c->view_update.change_count > 0)
        memcpy(update->change, c->view_update.change,
               c->view_update.change_count * sizeof *c->view_update.change);
    c->view_update.change_count = 0;
    c->view_update.members_changed = c->view_update.rows_changed = false;
    cluster_view_broadcast(c, update);
    cluster_roster_list_absent(c);
}

/* Round-trip times change with every probe, so they are published periodically. */
void cluster_view_update_refresh(void *arg, usec_t now)
{
    struct cluster *c = arg;
    for (size_t i = 0; i < c->view_update.member_count; i++) {
        const struct shared_member *m = c->view_update.member[i];
        const struct gossip_member *g = gossip_member_find(c->gossip, &m->pub.uuid);
        if (g != NULL && g->rtt != m->pub.rtt)
            (void)cluster_view_update_member(c, &g->uuid);
    }
    if (c->view_update.members_changed)
        net_loop_defer(c->loop0, &c->view_update.publish);
    net_timer_set(c->loop0, &c->view_update.refresh, now + REFRESH_EVERY);
    cluster_roster_update(c);
}
