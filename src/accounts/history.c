/* The keys of the latest changes of a replica, for mirrors.  SPDX-License-Identifier: Apache-2.0
 *
 * The history is no part of the replicated state: it is empty after rows were loaded. */
#include "accounts/accounts_priv.h"
#include "base/mem.h"

#define HISTORY_BYTES_MAX (1u << 20) /* about 15,000 changes */

static void free_oldest(struct accounts_history *h)
{
    struct accounts_past_change *c =
        container_of(list_pop_front(&h->changes), struct accounts_past_change, link);
    h->bytes -= sizeof *c + c->key.n;
    mem_free(c);
}

void accounts_history_add(struct accounts_history *h, uint64_t digest_before, struct str key)
{
    struct accounts_past_change init = {.digest_before = digest_before, .key = key};
    struct accounts_past_change *c = STR_PACK(&init, &init.key);
    list_push_back(&h->changes, &c->link);
    h->bytes += sizeof *c + key.n;
    while (h->bytes > HISTORY_BYTES_MAX)
        free_oldest(h);
}

void accounts_history_clear(struct accounts_history *h)
{
    while (!list_empty(&h->changes))
        free_oldest(h);
}

const struct accounts_past_change *accounts_history_find(const struct accounts_history *h,
                                                         uint64_t digest)
{
    for (struct list *x = h->changes.prev; x != &h->changes; x = x->prev) {
        const struct accounts_past_change *c = container_of(x, struct accounts_past_change, link);
        if (c->digest_before == digest)
            return c;
    }
    return NULL;
}

const struct accounts_past_change *accounts_history_next(const struct accounts_history *h,
                                                         const struct accounts_past_change *c)
{
    return c->link.next != &h->changes
               ? container_of(c->link.next, struct accounts_past_change, link)
               : NULL;
}
