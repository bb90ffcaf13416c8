/* Asserts the invariants of gossip.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "support/checks.h"

#include "gossip/gossip_priv.h"

void gossip_queue_check(const struct gossip_queue *q)
{
    size_t count = 0;
    for (unsigned r = 0; r < GOSSIP_RANK_COUNT; r++)
        for (unsigned t = 0; t < GOSSIP_TRANSMITS_MAX; t++)
            list_each_item (m, &q->queue[r][t], const struct gossip_rumour, link) {
                must(m->rank == r && m->transmits == t);     /* Q2 */
                must(gossip_queue_find(q, m->subject) == m); /* Q1 */
                count++;
            }
    must(count == q->by_subject.count);
}

void gossip_table_check(const struct gossip_table *t)
{
    uint64_t hash = 0;
    size_t at = 0, shared = 0, counted = 0;
    for (size_t i = 0; i < t->count; i++) {
        const struct gossip_row *r = &t->row[i]->pub;
        must(i == 0 ||
             gossip_table_row_cmp(&t->row[i - 1]->pub, r->space, r->key, &r->owner) < 0); /* T1 */
        if (r->space < GOSSIP_SPACE_SHARED)
            continue;
        hash += gossip_table_shared_hash(r);
        shared++;
    }
    for (const struct table_owner *o; (o = map_next(&t->owners, &at)) != NULL;) {
        uint64_t seq = 0;
        hash += gossip_table_owner_hash(o);
        list_each_item (r, &((struct table_owner *)(uintptr_t)o)->by_seq, const struct table_row,
                        by_seq) {
            must(r->pub.seq > seq);         /* T2 */
            must(r->pub.epoch == o->epoch); /* T2 */
            seq = r->pub.seq;
            counted++;
        }
        must(!(o->out_of_order & 1)); /* T4 */
    }
    must(shared == t->shared_count);
    must(counted + shared == t->count);
    must(hash == t->hash); /* T3 */
}

void gossip_suspicion_check(const struct gossip_suspicion *s)
{
    must(s->deadline >= s->start + s->min);        /* S1 */
    must(s->deadline <= s->start + s->max);        /* S1 */
    must(s->count >= 1);                           /* S2 */
    must(s->count <= s->confirmations_needed + 1); /* S2 */
    for (unsigned i = 0; i < s->count; i++)
        for (unsigned j = 0; j < i; j++)
            must(!uuid_eq(&s->accuser[i], &s->accuser[j])); /* S2 */
}

/* The numbers in the comments are those of the invariants in README.md. */
void gossip_check(const struct gossip *g)
{
    size_t at = 0, live = 0, suspects = 0;
    uint64_t hash = 0;
    for (const struct gossip_peer *p; (p = map_next(&g->peers, &at)) != NULL;) {
        hash += p == g->self || gossip_is_live(p) ? gossip_member_hash(&p->pub) : 0;
        if (p == g->self) {
            must(p->pub.state == (g->is_leaving ? GOSSIP_ST_LEFT : GOSSIP_ST_ALIVE)); /* 2 */
            continue;
        }
        must(gossip_is_live(p) == (p->ring_at != SIZE_MAX));  /* 5 */
        must(!gossip_is_live(p) || g->ring[p->ring_at] == p); /* 5 */
        live += gossip_is_live(p);
        if (p->pub.state == GOSSIP_ST_SUSPECT) {
            suspects++;
            gossip_suspicion_check(&p->suspicion); /* 3 */
        }
        const struct table_owner *o = gossip_table_owner_find(&g->table, &p->pub.uuid);
        must(o == NULL || !o->is_visible ||
             (gossip_is_live(p) && o->epoch == p->pub.epoch)); /* 6 */
    }
    must(live == g->ring_count);                  /* 5 */
    must(hash == g->member_hash);                 /* 8 */
    must(suspects == g->suspect_count);           /* 3 */
    gossip_queue_check(&g->rumours);              /* 4 */
    gossip_table_check(&g->table);                /* 6, 8 */
    must(g->awareness.score <= GOSSIP_SCORE_MAX); /* 7 */
}
