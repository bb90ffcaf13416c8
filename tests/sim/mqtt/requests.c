/* Lets requests to the stores fail or run twice. The linker redirects these calls, as those of seams.c.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "base/mem.h"
#include "kv/damage.h"
#include "kv/replica/replica_priv.h"
#include "kv_client/copy.h"
#include "kv_client/route.h"
#include "sim/mqtt/simulation.h"

#define LASTING_FAILURES_MAX 200 /* clients would repeat their messages without end */

SEAM(kv_client_query);
SEAM(kv_client_propose);
SEAM(kv_client_propose_repeatable);
SEAM(kv_client_restore_begin);
SEAM(kv_client_restore_put);
SEAM(kv_client_route_of);
SEAM(kv_store_has_damage);
SEAM(kv_salvage_each);
SEAM(kv_replica_view);

/* In earnest, a request to a store fails only when its range has had no leader for many seconds. So a failure
 * would hardly ever meet the later steps of an operation. */
struct request {
    kv_reply_cb *cb;
    void *arg;
    enum outcome failure;
    uint8_t kind;
};

/* The rare kinds of requests would hardly ever fail by the same chance as the others. */
static bool is_lost(const struct request *r)
{
    static uint64_t count, failed_counts[2][UINT8_MAX + 1];
    uint64_t *failed_count = &failed_counts[r->failure == OUTCOME_E_UNKNOWN][r->kind];
    const struct action *fault = fault_find(ACTION_LOST_REPLIES);
    if (!fault)
        return false;

    uint64_t hash = hash_u64(play.settings->seed + ++count);
    bool is_chosen = hash % (2 + *failed_count) == 0 || faults_strike(ACTION_LOST_REPLIES);

    /* Or one step of an operation fails for so long that the others give up waiting for it. */
    if (fault->pick / 256 % 3 == 0)
        is_chosen = hash_u64(fault->pick + r->kind + (uint64_t)r->failure * 256) % 6 == 0 &&
                    *failed_count < LASTING_FAILURES_MAX;
    *failed_count += is_chosen;
    return is_chosen;
}

static void on_store_reply(void *arg, const struct kv_reply *reply)
{
    struct request r = *(struct request *)arg;
    struct kv_reply failed = {.outcome = r.failure, .bytes = STR(""), .range_end = STR("")};
    mem_free(arg);
    r.cb(r.arg, reply->outcome == OUTCOME_OK && is_lost(&r) ? &failed : reply);
}

static struct request *request_new(kv_reply_cb *cb, void *arg, enum outcome failure,
                                   struct str bytes)
{
    struct request r = {cb, arg, failure, bytes.n > 0 ? (uint8_t)bytes.p[0] : 0};
    return mem_dup(&r, sizeof r);
}

void __wrap_kv_client_query(struct kv_client *c, const struct kv_query *q, kv_reply_cb *cb,
                            void *arg)
{
    __real_kv_client_query(c, q, on_store_reply,
                           request_new(cb, arg, OUTCOME_E_UNAVAILABLE, q->request));
}

struct repetition {
    struct list link;
    bool is_followed; /* by another command of its client */
    struct kv_client *client;
    struct kv_proposal proposal;
    kv_reply_cb *cb;
    void *arg;
};

static struct list repetitions = {&repetitions, &repetitions};

/* In earnest, the later commands would be repeated too, behind this one. */
static void repetitions_note_command(const struct kv_client *c)
{
    list_each_item (r, &repetitions, struct repetition, link)
        r->is_followed |= r->client == c;
}

static void on_first_reply(void *arg, const struct kv_reply *reply)
{
    struct repetition *r = arg;
    list_del(&r->link);
    if (reply->outcome == OUTCOME_OK && !r->is_followed)
        __real_kv_client_propose_repeatable(r->client, &r->proposal, r->cb, r->arg);
    else
        r->cb(r->arg, reply);
    mem_free(r);
}

static void propose_twice(struct repetition init)
{
    struct kv_proposal *p = &init.proposal;
    p->buffer = NULL; /* the copy of the command is not in it */
    struct repetition *r = STR_PACK(&init, &p->key, &p->command, &p->last);
    list_push_back(&repetitions, &r->link);
    __real_kv_client_propose_repeatable(r->client, &r->proposal, on_first_reply, r);
}

void __wrap_kv_client_propose(struct kv_client *c, struct str key, struct str command,
                              usec_t deadline, kv_reply_cb *cb, void *arg)
{
    repetitions_note_command(c);
    if (cb)
        __real_kv_client_propose(c, key, command, deadline, on_store_reply,
                                 request_new(cb, arg, OUTCOME_E_UNKNOWN, command));
    else
        __real_kv_client_propose(c, key, command, deadline, cb, arg);
}

void __wrap_kv_client_propose_repeatable(struct kv_client *c, const struct kv_proposal *p,
                                         kv_reply_cb *cb, void *arg)
{
    repetitions_note_command(c);
    if (!p->is_expendable && fault_find(ACTION_REPEATS))
        propose_twice((struct repetition){.client = c, .proposal = *p, .cb = cb, .arg = arg});
    else
        __real_kv_client_propose_repeatable(c, p, on_store_reply,
                                            request_new(cb, arg, OUTCOME_E_UNKNOWN, p->command));
}

/* A restore needs a leader of each range, and a node that knows them. */
static bool restore_lacks_range(void)
{
    return fault_find(ACTION_RESTORE) && faults_strike(ACTION_LOST_REPLIES);
}

void __wrap_kv_client_restore_begin(const struct kv_copy_stores *stores, uint64_t id,
                                    usec_t deadline, kv_copy_done *cb, void *arg)
{
    if (restore_lacks_range())
        cb(arg, OUTCOME_E_UNAVAILABLE);
    else
        __real_kv_client_restore_begin(stores, id, deadline, cb, arg);
}

bool __wrap_kv_client_restore_put(struct kv_client *c, uint64_t id, struct str rows,
                                  usec_t deadline, kv_copy_done *cb, void *arg)
{
    return !restore_lacks_range() && __real_kv_client_restore_put(c, id, rows, deadline, cb, arg);
}

const struct kv_route *__wrap_kv_client_route_of(const struct kv_client *c, struct str key)
{
    return restore_lacks_range() ? NULL : __real_kv_client_route_of(c, key);
}

/* The simulator `kv` damages and salvages ranges in earnest. Here only the work behind that matters. */
static bool has_salvaged;

bool __wrap_kv_store_has_damage(const struct kv_store *s)
{
    return __real_kv_store_has_damage(s) || fault_find(ACTION_SALVAGE);
}

bool __wrap_kv_salvage_each(struct kv *kv, void (*fn)(void *arg, const struct kv_salvaged *r),
                            void *arg)
{
    has_salvaged = true;
    fn(arg, &(struct kv_salvaged){.store = "dist.worker"});
    return __real_kv_salvage_each(kv, fn, arg);
}

void __wrap_kv_replica_view(const struct kv_replica *r, struct kv_range_view *out)
{
    __real_kv_replica_view(r, out);
    if (has_salvaged)
        out->salvage_hlc = r->range.hlc;
}
