/* Splits a machine into two in memory.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A range is split between two buckets of a tenant. So a session, its queue and its wills go
 * to the same half. Both halves may need the same tenants, owners and shared messages. Each half gets its
 * own, and each shared message its own row.
 *
 * 1. Both halves are in the state that loading them from their rows would give.
 * 2. State that is not replicated (reminders, proposals) starts empty in the right half. */
#include "base/mem.h"
#include "inbox/queues/lanes_priv.h"
#include "inbox/machine_priv.h"
#include "inbox/queues/payload_priv.h"
#include "inbox/rows/order_priv.h"

struct split {
    struct inbox_machine *left, *right;
    struct str tenant; /* tenant of the first key of the right half */
    uint8_t bucket;    /* bucket of that key */
    /* the last tenant that goes_right has compared, and its copy in the right half */
    const struct inbox_tenant *cached_left;
    struct inbox_tenant *cached_right;
    /* result of comparing the name of cached_left with `tenant` */
    int cached_order;
    /* shared messages of the left half that have a copy in the right half */
    struct inbox_shared_message **copied;
    size_t copied_count, copied_cap;
};

/* Tells whether this bucket of a tenant belongs to the right half. Caches the comparison of the
 * tenant. */
static bool goes_right(struct split *split, const struct inbox_tenant *t, uint8_t bucket)
{
    if (t != split->cached_left) {
        split->cached_order = str_cmp(str_view(t->name, t->len), split->tenant);
        split->cached_left = t;
        split->cached_right = NULL;
    }
    return split->cached_order > 0 || (split->cached_order == 0 && bucket >= split->bucket);
}

static void add_session_stat(struct inbox_machine *m, const struct inbox_session *s,
                             uint64_t factor)
{
    s->tenant->stat.sessions += inbox_session_group(s) == NULL ? factor : 0;
    s->tenant->stat.subs += factor * s->sub_count;
    s->tenant->footprint.memory_bytes +=
        factor * (inbox_session_memory_bytes(s) + inbox_subs_encoded(s).n);
    s->tenant->footprint.name_bytes += factor * inbox_session_name_bytes(s);
    inbox_queue_count_usage(m, s, factor);
}

static struct inbox_shared_message *right_copy_ensure(struct split *split,
                                                      struct inbox_shared_message *shared)
{
    if (shared->right_copy == NULL) {
        shared->right_copy = inbox_shared_copy(split->right, shared, split->bucket);
        split->copied = mem_grow(split->copied, &split->copied_cap, split->copied_count + 1,
                                 sizeof(struct inbox_shared_message *));
        split->copied[split->copied_count++] = shared;
    }
    return shared->right_copy;
}

/* Points a reference of a session that moves right to a copy, if the shared message stays in the left
 * half. */
static void copy_shared(void *arg, struct inbox_shared_message **ref)
{
    struct split *split = arg;
    if (*ref == NULL || (*ref)->shared_bucket >= split->bucket)
        return;
    (*ref)->refs--;
    *ref = right_copy_ensure(split, *ref);
    (*ref)->refs++;
}

/* Writes a row for each copied shared message, and removes the originals that the left half no
 * longer needs. */
static void write_copies(struct split *split, struct range_out *out)
{
    for (size_t i = 0; i < split->copied_count; i++) {
        struct inbox_shared_message *shared = split->copied[i];
        range_out_copy(out, inbox_shared_key(split->left, shared),
                       inbox_shared_key(split->right, shared->right_copy));
        shared->right_copy = NULL;
        if (shared->refs > 0)
            continue;
        range_out_del(out, inbox_shared_key(split->left, shared));
        inbox_shared_free(split->left, shared);
    }
    mem_free(split->copied);
}

/* Callback of map_split. Moves the owner, tenant and statistics of a session that belongs to the
 * right half, and returns true for it. */
static bool move_session(void *arg, void *item)
{
    struct split *split = arg;
    struct inbox_session *s = item;
    struct inbox_tenant *from = s->tenant;
    if (!goes_right(split, from, s->bucket))
        return false;
    if (split->cached_order == 0 && s->live != NULL)
        inbox_shared_each_ref(s->live, copy_shared, split);
    inbox_holds_move(split->left, split->right, s);
    struct inbox_owner owner;
    bool is_owned = s->owner_entry != NULL;
    if (is_owned) {
        owner = s->owner_entry->owner;
        inbox_session_clear_owner(split->left, s);
    }
    add_session_stat(split->left, s, UINT64_MAX); /* unsigned arithmetic: subtracts one */
    if (split->cached_right == NULL)
        split->cached_right = inbox_tenant_ref(split->right, inbox_session_tenant(s));
    else
        split->cached_right->refs++;
    s->tenant = split->cached_right;
    inbox_seen_set_move(split->left, split->right, s);
    if (from->refs == 1) /* this frees it */
        split->cached_left = NULL;
    inbox_tenant_unref(split->left, from);
    add_session_stat(split->right, s, 1);
    if (is_owned)
        inbox_session_set_owner(split->right, s, &owner);
    if (inbox_session_group(s) != NULL) {
        list_del(&s->live->group->link);
        list_push_back(&split->right->all_groups, &s->live->group->link);
        list_del(&s->live->waiting);
        inbox_update_waiting_list(split->right, s);
    }
    return true;
}

static bool order_goes_right(void *arg, void *item)
{
    const struct inbox_session *s = ((const struct inbox_order *)item)->session[0];
    return goes_right(arg, s->tenant, s->bucket);
}

static bool due_goes_right(void *arg, const struct heap_node *x)
{
    const struct inbox_session *s = container_of(x, const struct inbox_session, due);
    return goes_right(arg, s->tenant, s->bucket);
}

/* Keeps the left half in this machine and returns a new one with the right half. Returns NULL if
 * the right half does not begin with a bucket. */
void *inbox_split(void *arg, const struct range_bounds *left, const struct range_bounds *right,
                  struct range_out *out)
{
    struct inbox_machine *m = arg;
    struct str key = right->start;
    const char *nul = key.n > 1 ? memchr(key.p, 0, key.n - 1) : NULL;
    bool is_bucket = nul != NULL && nul + 2 == key.p + key.n;
    if (!is_bucket || !list_empty(&m->pushing))
        return NULL;
    struct split split = {.left = m,
                          .right = inbox_machine_new(NULL),
                          .tenant = str_view(key.p, (size_t)(nul - key.p)),
                          .bucket = (uint8_t)nul[1]};
    inbox_machine_set_bounds(split.left, left);
    inbox_machine_set_bounds(split.right, right);
    inbox_shared_split(m, split.right); /* before the sessions add their copies */
    map_split(&m->orders, &split.right->orders, order_goes_right, &split);
    map_split(&m->by_name, &split.right->by_name, move_session, &split);
    heap_split(&m->due, &split.right->due, due_goes_right, &split);
    inbox_pending_will_split(m, split.right);
    inbox_recent_clear(split.left);
    inbox_garbage_split(split.left, split.right);
    write_copies(&split, out);
    inbox_shared_loaded(split.left);
    inbox_shared_loaded(split.right);
    inbox_payloads_split(split.left, split.right, out);
    return split.right;
}
