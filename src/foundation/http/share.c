/* The groups of connections and their budgets.  SPDX-License-Identifier: Apache-2.0 */
#include "http/share_priv.h"

void http_group_init(struct http_group *g, size_t bytes_max)
{
    *g = (struct http_group){.bytes_max = bytes_max};
    list_init(&g->members);
}

void http_member_move(struct http_member *m, struct http_group *to)
{
    if (m->group) {
        list_del(&m->link);
        m->group->count--;
        m->group->bytes -= m->bytes;
    }

    m->group = to;
    if (to) {
        list_push_back(&to->members, &m->link);
        to->count++;
        to->bytes += m->bytes;
    }
}

void http_member_charge(struct http_member *m, size_t bytes)
{
    m->group->bytes = m->group->bytes - m->bytes + bytes;
    m->bytes = bytes;
}

/* The oldest member with at least the average size gives way.  That spares a small health check, and
 * also a large transfer that has just begun beside others that are stuck. */
struct http_member *http_group_find_excess(struct http_group *g)
{
    if (g->bytes <= g->bytes_max)
        return NULL;

    list_each_item (m, &g->members, struct http_member, link)
        if (m->bytes >= g->bytes / g->count)
            return m;
    return NULL;
}
