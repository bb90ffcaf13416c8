/* Members of a group queue.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "inbox/group.h"
#include "unit/mqtt-stores/inbox/inbox_unit.h"

#define LEASES_MAX 64

struct member {
    struct inbox_ref ref; /* attach_seq 0: not joined */
    size_t count;         /* of its leases, as of the last fetch */
    struct inbox_lease_info lease[LEASES_MAX];
    unsigned job[LEASES_MAX];
    size_t size[LEASES_MAX];
};

/* The client has the same number as the node. */
static inline struct member join_version(struct fixture *w, const char *group, uint8_t node,
                                         uint64_t credit, uint64_t version)
{
    inbox_command_join(&w->command, &(struct inbox_join){.tenant = STR("t"),
                                                         .group = str_of(group),
                                                         .owner = {.node = {{node}}, .epoch = 1},
                                                         .id = w->r.index + 1,
                                                         .client_hash = node,
                                                         .token = w->r.index + 1,
                                                         .credit = credit,
                                                         .version = version,
                                                         .role = (enum inbox_role)w->role});
    ck_assert_uint_eq(apply(w), INBOX_OK);
    return (struct member){
        .ref = {STR("t"), str_of(group), w->reply.incarnation, w->reply.attach_seq}};
}

static inline struct member join(struct fixture *w, const char *group, uint8_t node,
                                 uint64_t credit)
{
    return join_version(w, group, node, credit, 0);
}

static inline uint8_t publish(struct fixture *w, const char *group, unsigned job, uint8_t lane,
                              uint8_t qos)
{
    char text[16];
    inbox_command_insert(&w->command);
    message_put(&w->command, &(struct inbox_message){.tenant = STR("t")},
                str_view(text, (size_t)snprintf(text, sizeof text, "%u.", job)));
    inbox_command_insert_receiver(&w->command,
                                  &(struct inbox_receiver){.client = str_of(group),
                                                           .incarnation = w->queue_incarnation,
                                                           .qos = qos,
                                                           .options = lane});
    ck_assert_uint_eq(apply(w), INBOX_OK);
    return (uint8_t)w->reply.results.p[0];
}

/* Reads all leases of the member, and returns their jobs as text. */
static inline struct str fetch(struct fixture *w, struct member *m)
{
    struct buf reply = {0};
    struct inbox_fetch f;
    struct inbox_fetched row;
    w->query.n = w->answer.n = m->count = 0;
    inbox_query_fetch(&w->query, &m->ref, false, 0, LEASES_MAX, 1 << 20);
    ck_assert_int_eq(replica_query(&w->r, 0, buf_str(&w->query), &reply), 0);
    ck_assert(inbox_fetch_begin(buf_str(&reply), &f));
    if (f.outcome != INBOX_OK)
        buf_put_str(&w->answer, STR("removed"));
    for (; inbox_fetch_next(&f, &row); m->count++) {
        m->lease[m->count] = row.lease;
        m->job[m->count] = (unsigned)strtoul(row.message.p, NULL, 10);
        m->size[m->count] = row.message.n;
        buf_put_str(&w->answer, row.message);
        buf_put_str(&w->answer, row.lease.holder);
    }
    ck_assert(!f.is_bad);
    buf_deinit(&reply);
    return buf_str(&w->answer);
}

/* Finishes the first leases of the last fetch. */
static inline uint8_t progress(struct fixture *w, const struct member *m, size_t count,
                               struct inbox_progress p)
{
    struct buf finished = {0};
    for (size_t i = 0; i < count; i++)
        inbox_finished_put(&finished, m->lease[i].number, m->size[i]);
    p.ref = m->ref;
    p.finished = buf_str(&finished);
    inbox_command_progress(&w->command, &p);
    buf_deinit(&finished);
    return apply(w);
}

static inline void node_dies(struct fixture *w, uint8_t node)
{
    w->query.n = 0;
    inbox_query_dead(&w->query, &(struct inbox_owner){.node = {{node}}, .epoch = 1}, UINT64_MAX,
                     100);
    ck_assert_int_eq(replica_query(&w->r, 0, buf_str(&w->query), &w->command), 0);
    if (w->command.n > 0)
        apply(w);
}
