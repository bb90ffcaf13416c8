/* The roster of the cluster.  SPDX-License-Identifier: Apache-2.0
 *
 * Each node that has joined writes the shared row "member/UUID" of CLUSTER_SPACE_SETTING, which all nodes keep on
 * disk. Its value is the gossip address (16 bytes and a port) and the lasting part of the node's meta data.
 *
 * Everything here runs on loop 0. */
#include "cluster/roster.h"

#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/cluster_priv.h"
#include "codec/cursor.h"

#define PREFIX "member/"
#define COMPLETE_AFTER_USEC (10 * USEC_SEC)

/* Returns the next row of the roster and its node, or NULL. *at begins with 0. */
static const struct cluster_row *entry_next(const struct cluster_view *s, size_t *at,
                                            struct uuid *out_node)
{
    const struct str prefix = STR(PREFIX);
    const struct cluster_row *row;
    while ((row = cluster_row_next(s, CLUSTER_SPACE_SETTING, prefix, at)) != NULL)
        if (uuid_parse(str_view(row->key.p + prefix.n, row->key.n - prefix.n), out_node))
            return row;
    return NULL;
}

static bool is_gone(const struct cluster_view *s, const struct uuid *node)
{
    const struct cluster_member unknown = {.uuid = *node, .state = CLUSTER_ST_DEAD};
    const struct cluster_member *m = cluster_member_find(s, node);
    if (cluster_is_live(s, node, /*epoch=*/0))
        return false;
    return cluster_admin_state_get(s, node) == CLUSTER_ADMIN_REMOVE ||
           cluster_is_lost(s, m != NULL ? m : &unknown);
}

/* --- absent nodes --- */

static struct shared_member *absent_new(const struct uuid *node, struct str entry, usec_t now)
{
    struct gossip_member m = {.uuid = *node,
                              .state = GOSSIP_ST_DEAD,
                              .since = now,
                              .version_min = CLUSTER_PROTOCOL,
                              .version_max = CLUSTER_PROTOCOL};
    struct codec_cursor in = codec_cursor_of(entry);
    struct str ip = codec_cursor_bytes(&in, sizeof m.addr.ip);
    m.addr.port = codec_cursor_u16(&in);
    if (!in.bad)
        memcpy(m.addr.ip, ip.p, sizeof m.addr.ip);
    m.meta = in.bad ? STR("") : codec_cursor_bytes(&in, codec_cursor_left(&in));
    return cluster_shared_member_new(&m, /*s=*/NULL);
}

void cluster_roster_list_absent(struct cluster *c)
{
    const struct cluster_view *s = &c->cluster_view[0];
    const struct cluster_row *row;
    struct uuid node;
    void **absent = NULL;
    size_t count = 0, cap = 0;
    for (size_t at = 0; (row = entry_next(s, &at, &node)) != NULL;) {
        if (cluster_member_find(s, &node) != NULL || is_gone(s, &node))
            continue;

        const struct shared_member *before = cluster_shared_member_find(c->roster.absent, &node);
        usec_t since = before != NULL ? before->pub.since : net_loop_now(c->loop0);
        absent = mem_grow(absent, &cap, count + 1, sizeof *absent);
        absent[count++] = absent_new(&node, row->value, since);
    }

    cluster_shared_list_unref(c->roster.absent);
    c->roster.absent = cluster_shared_list_new(absent, count, /*is_rows=*/false);
    for (size_t i = 0; i < count; i++)
        cluster_shared_member_unref(absent[i]);
    mem_free(absent);
}

bool cluster_roster_is_complete(const struct cluster_view *s)
{
    return s->c->roster.absent != NULL && net_loop_now(s->loop) >= s->c->roster.complete_at;
}

const struct cluster_member *cluster_roster_at(const struct cluster_view *s, size_t i)
{
    if (i < s->members->count || !cluster_roster_is_complete(s))
        return cluster_member_at(s, i);

    const struct shared_list *absent = s->c->roster.absent;
    i -= s->members->count;
    return i < absent->count ? &((const struct shared_member *)absent->item[i])->pub : NULL;
}

const struct cluster_member *cluster_roster_find(const struct cluster_view *s,
                                                 const struct uuid *uuid)
{
    const struct shared_member *m = cluster_shared_member_find(s->members, uuid);
    if (m == NULL)
        m = cluster_shared_member_find(s->c->roster.absent, uuid);
    return m != NULL ? &m->pub : NULL;
}

/* --- the rows --- */

static void own_entry_put(struct cluster *c)
{
    const struct gossip_member *self = gossip_self(c->gossip);
    struct meta meta;
    cluster_meta_get(self->meta, &meta);
    meta.pid = 0; /* a restart alone changes no row */

    struct buf value = {0};
    buf_put(&value, self->addr.ip, sizeof self->addr.ip);
    buf_put_u16(&value, self->addr.port);
    cluster_meta_put(&value, &meta);

    char key[sizeof PREFIX + UUID_TEXT] = PREFIX;
    uuid_format(&c->id.uuid, key + sizeof PREFIX - 1);
    const struct cluster_row *row =
        cluster_row_find(&c->cluster_view[0], CLUSTER_SPACE_SETTING, str_of(key), NULL);
    if (row == NULL || !str_eq(row->value, buf_str(&value)))
        cluster_step(c, &(struct gossip_event){.kind = GOSSIP_EV_ROW_PUT,
                                               .space = CLUSTER_SPACE_SETTING,
                                               .key = str_of(key),
                                               .bytes = buf_str(&value)});
    buf_deinit(&value);
}

static void gone_entries_delete(struct cluster *c)
{
    const struct cluster_view *s = &c->cluster_view[0];
    const struct cluster_row *row;
    struct uuid node;
    for (size_t at = 0; (row = entry_next(s, &at, &node)) != NULL;)
        if (is_gone(s, &node))
            cluster_step(c, &(struct gossip_event){.kind = GOSSIP_EV_ROW_DEL,
                                                   .space = CLUSTER_SPACE_SETTING,
                                                   .key = row->key,
                                                   .bytes = STR("")});
}

/* Two of three hosts are lost and forgotten. The third one restarts, and its seeds still name them. */
static bool is_last_member(const struct cluster_view *s)
{
    struct uuid node;
    bool has_own_entry = false;
    for (size_t at = 0; entry_next(s, &at, &node) != NULL;) {
        if (uuid_eq(&node, cluster_self(s)))
            has_own_entry = true;
        else if (!is_gone(s, &node))
            return false;
    }
    return has_own_entry && cluster_has_removed_nodes(s);
}

void cluster_roster_update(struct cluster *c)
{
    const struct cluster_view *s = &c->cluster_view[0];
    cluster_roster_list_absent(c);
    if (cluster_roster_is_complete(s) && is_last_member(s))
        cluster_set_joined(c);
    if (!c->state.is_joined || c->leave.is_begun)
        return;

    own_entry_put(c);
    gone_entries_delete(c);
}

void cluster_roster_init(struct cluster *c)
{
    c->roster.complete_at = net_loop_now(c->loop0) + COMPLETE_AFTER_USEC;
}

void cluster_roster_deinit(struct cluster *c)
{
    c->roster.absent = cluster_shared_list_unref(c->roster.absent);
}
