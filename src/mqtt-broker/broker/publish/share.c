/* Chooses a member of a shared subscription. Rendezvous hashing: Thaler and Ravishankar, 1998.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/publish/share_priv.h"

#include "base/hash.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/member_priv.h"
#include "broker/peer/contact_priv.h"
#include "broker/peer/forward_priv.h"
#include "stores/group.h"

static bool is_stalled(const struct broker_loop *l, const struct dist_receiver *r)
{
    return r->kind == DIST_KIND_MEMBER &&
           atomic_load_explicit(&r->node->is_local, memory_order_relaxed) &&
           broker_deliver_is_stalled(l->broker, broker_share_conn_id(r));
}

bool broker_share_has_queue(const struct broker_loop *l, const struct broker_target_group *g,
                            const struct codec_msg *msg)
{
    /* Only the queue knows which member has a publisher, so its readings of QoS 0 must ask it too. Without
     * a quorum, they rather reach another member than none. */
    bool needs_order =
        msg->qos == 0 && g->group->share == DIST_SHARE_ORDERED && !broker_contact_lacks_quorum(l);
    return g->has_persistent || (g->has_acknowledging && (msg->qos > 0 || needs_order));
}

struct stores_receiver broker_share_queue(struct arena *a, const struct broker_target_group *g,
                                          const struct codec_msg *msg)
{
    char filter[DIST_TEXT_MAX];
    bool is_ordered = g->group->share == DIST_SHARE_ORDERED;
    const struct str parts[] = {is_ordered ? STR(STORES_GROUP_PREFIX "$oshare/")
                                           : STR(STORES_GROUP_PREFIX "$share/"),
                                str_view(g->group->name, g->group->name_len), STR("/"),
                                str_view(filter, dist_filter_text(g->filter, filter))};
    char *name = arena_alloc(a, parts[0].n + parts[1].n + parts[2].n + parts[3].n);
    size_t n = 0;
    for (size_t i = 0; i < countof(parts); n += parts[i++].n)
        memcpy(name + n, parts[i].p, parts[i].n);
    return (struct stores_receiver){.client = str_view(name, n),
                                    .qos = msg->qos,
                                    .options = is_ordered ? broker_member_lane_of(msg) : 0};
}

/* The message has no receiver, although there are members on nodes that are taken for dead. These
 * nodes are told when they come back. */
static void note_missed(struct broker_loop *l, const struct dist_group *g)
{
    struct dist_member_cursor members = dist_group_members(g);
    for (const struct dist_receiver *r; (r = dist_member_next(&members)) != NULL;)
        if (!dist_receiver_is_live(r))
            broker_forward_note_missed(l, r->node, BROKER_MISSED_BY_ACKNOWLEDGING);
}

/* The member with the highest hash for this key wins, so that other keys keep theirs when a member
 * leaves. */
static const struct dist_receiver *pick_by_key(const struct dist_group *g, uint64_t key)
{
    uint64_t best_score = 0;
    const struct dist_receiver *best = NULL;
    struct dist_member_cursor members = dist_group_members(g);
    for (const struct dist_receiver *r; (r = dist_member_next(&members)) != NULL;) {
        if (!dist_receiver_is_live(r))
            continue;
        uint64_t score =
            hash_u64(key ^ hash_bytes(r->client, r->client_len, r->node ? r->node->epoch : 0));
        if (!best || score > best_score) {
            best = r;
            best_score = score;
        }
    }
    return best;
}

/* Returns the members from the one whose turn it is. A vacant place passes its turn on, or the member
 * after it would get two. */
static struct dist_member_cursor next_turn(struct broker_loop *l,
                                           const struct broker_target_group *g)
{
    struct broker_share_turn *turn = &l->publish.share_turns[g->id % BROKER_SHARE_TURN_SLOTS];
    if (turn->group_id != g->id)
        *turn = (struct broker_share_turn){g->id, (uint32_t)hash_u64(turn->next + 1)};

    struct dist_member_cursor members = dist_group_members_from(g->group, turn->next);
    struct dist_member_cursor ahead = members;
    (void)dist_member_next(&ahead);
    turn->next += members.left_count - ahead.left_count;
    return members;
}

/* Members take turns. The first living one is used if none is able to take the message now. */
static const struct dist_receiver *pick_round_robin(struct broker_loop *l,
                                                    struct dist_member_cursor members)
{
    const struct dist_receiver *fallback = NULL;
    for (const struct dist_receiver *r; (r = dist_member_next(&members)) != NULL;) {
        if (!dist_receiver_is_live(r))
            continue;
        if (!is_stalled(l, r))
            return r;
        fallback = fallback ? fallback : r;
    }
    return fallback;
}

static const struct dist_receiver *
pick_living(struct broker_loop *l, const struct broker_target_group *g, const struct codec_msg *msg)
{
    if (g->group->share == DIST_SHARE_ORDERED)
        return pick_by_key(g->group, hash_str(msg->publisher, 0));
    return pick_round_robin(l, next_turn(l, g));
}

const struct dist_receiver *broker_share_pick(struct broker_loop *l,
                                              const struct broker_target_group *g,
                                              const struct codec_msg *msg)
{
    const struct dist_receiver *r = pick_living(l, g, msg);
    if (likely(r) || msg->qos == 0)
        return r;

    /* A node that was cut off may take living nodes for dead, so it tries a member anyway. */
    if (!contact_is_view_reliable(broker_contact_get(l), net_clock_now())) {
        struct dist_member_cursor members = dist_group_members(g->group);
        return dist_member_next(&members);
    }
    note_missed(l, g->group);
    return NULL;
}

const struct dist_receiver *broker_share_pick_for_exchange(const struct broker_target_group *g,
                                                           const struct codec_msg *msg)
{
    bool is_ordered = g->group->share == DIST_SHARE_ORDERED;
    return pick_by_key(g->group,
                       hash_str(msg->publisher, is_ordered ? 0 : msg->incarnation ^ msg->exchange));
}
