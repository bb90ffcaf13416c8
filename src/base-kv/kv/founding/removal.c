/* Removes a founding: RedundantEpochRemovalBalancer, and the steps of an operator.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A removal seals the anchor and then all other ranges with items, each through its own log. The
 * balancer continues only if every range is empty under its seal; an operator saves the rows. Then
 * the seal of the anchor is made final.
 *
 * 1. Other ranges end a seal only after the anchor has ended it, and then it cannot become final. So
 * a founding is removed with exactly the items that were counted or saved.
 * 2. Between the seal and the decision, the survivor confirms through its log that it is not
 * sealed. Of foundings that try to remove each other, the last one to be sealed fails here. So one
 * always stays.
 * 3. The leader of the anchor ends what an interrupted removal has left: a seal of the balancer (odd
 * serial) at once, that of an operator (even serial) when it is no longer renewed. */
#include "kv/founding/founding_priv.h"

#define COMMAND_USEC (5 * USEC_SEC) /* enough for a new leader */
#define COUNT_USEC (2 * USEC_SEC)   /* between two counts of the items */
#define RENEW_USEC (60 * USEC_SEC)

enum step {
    STEP_DONE,
    STEP_CHECK_SURVIVOR,
    STEP_CHOOSE_SERIAL,
    STEP_RENEW,
    STEP_FINAL,
    STEP_UNSEAL,
    STEP_COUNT_ALL, /* from here on: all ranges with items, one after the other, the anchor first */
    STEP_SEAL_ALL,
    STEP_CHECK_ALL,
    STEP_UNSEAL_ALL,
};

static const enum kv_seal_op op_of_step[] = {
    [STEP_CHECK_SURVIVOR] = KV_SEAL_END, /* of the serial 0, which changes nothing */
    [STEP_CHOOSE_SERIAL] = KV_SEAL_READ, [STEP_RENEW] = KV_SEAL_READ,
    [STEP_FINAL] = KV_SEAL_FINAL,        [STEP_UNSEAL] = KV_SEAL_END,
    [STEP_COUNT_ALL] = KV_SEAL_READ,     [STEP_SEAL_ALL] = KV_SEAL_BEGIN,
    [STEP_CHECK_ALL] = KV_SEAL_READ,     [STEP_UNSEAL_ALL] = KV_SEAL_END,
};

struct job {
    struct kv_loop *loop;
    const enum step *step;
    struct kv_founding founding; /* gets the numbers of items */
    uint64_t survivor, serial;
    bool is_balancer;
    unsigned store; /* this and `start`: the range of the running command */
    struct buf start;
    struct kv_founding_range *range; /* those of the last step for all ranges */
    size_t range_count, range_cap;
    void (*end)(struct job *j, enum kv_founding_result result);
    kv_founding_done *done;
    void *arg;
};

static bool is_for_all_ranges(enum step step)
{
    return step >= STEP_COUNT_ALL;
}

static bool is_of_balancer(uint64_t serial)
{
    return serial % 2 == 1;
}

/* --- steps */

static void job_end(struct job *j, enum kv_founding_result result)
{
    if (j->end)
        j->end(j, result);
    buf_deinit(&j->start);
    mem_free(j->range);
    mem_free(j);
}

static struct kv_client *client_of(const struct job *j)
{
    return j->loop->kv->store[j->store]->home[j->loop->index].client;
}

/* The range of the founding that begins at j->start. The start of a range never changes, and its
 * reply names its end, so outdated routes cannot hide a range. */
static const struct kv_route *find_next_range(const struct job *j)
{
    const struct kv_route *r, *best = NULL;
    for (size_t i = 0; (r = kv_client_route_at(client_of(j), i)); i++)
        if (r->id.epoch == j->founding.store[j->store].epoch &&
            str_eq(r->bounds.start, buf_str(&j->start)) &&
            (!best || r->version.boundary > best->version.boundary))
            best = r;
    return best;
}

static void on_reply(void *arg, const struct kv_reply *reply);

static void send_command(struct job *j)
{
    bool is_survivor = *j->step == STEP_CHECK_SURVIVOR;
    struct buf encoded = {0};
    struct kv_command cmd = {.kind = KV_CMD_SEAL,
                             .id = {is_survivor ? j->survivor : j->founding.id, 0},
                             .deadline = usec_add(kv_loop_now(j->loop), COMMAND_USEC)};
    if (is_for_all_ranges(*j->step)) {
        const struct kv_route *r = find_next_range(j);
        if (!r) {
            job_end(j, KV_FOUNDING_E_UNAVAILABLE);
            return;
        }
        cmd.id = (struct kv_range_id){r->id.epoch, r->id.id};
        j->range = mem_grow(j->range, &j->range_cap, j->range_count + 1, sizeof *j->range);
        j->range[j->range_count++] =
            (struct kv_founding_range){j->founding.store[j->store].name, cmd.id};
    }
    kv_seal_command_encode(op_of_step[*j->step], is_survivor ? 0 : j->serial, &encoded);
    cmd.key = buf_str(&encoded);
    kv_client_run(client_of(j), &cmd, on_reply, j);
    buf_deinit(&encoded);
}

static void step_begin(struct job *j)
{
    j->store = kv_founding_anchor_store(j->loop->kv);
    j->start.n = 0;
    if (is_for_all_ranges(*j->step)) {
        j->range_count = 0;
        for (unsigned i = 0; i < j->founding.store_count; i++)
            j->founding.store[i].item_count = 0;
    }
    if (*j->step == STEP_DONE)
        job_end(j, KV_FOUNDING_OK);
    else
        send_command(j);
}

/* An operator continues with the seal of an earlier attempt, and replaces that of the balancer. */
static enum kv_founding_result choose_serial(struct job *j, struct range_seal seal)
{
    if (seal.state == RANGE_SEAL_FINAL)
        return KV_FOUNDING_E_UNKNOWN;
    if (seal.state == RANGE_SEAL_ON && j->is_balancer)
        return KV_FOUNDING_E_BUSY;
    j->serial = seal.serial + (seal.state == RANGE_SEAL_OPEN);
    j->serial += is_of_balancer(j->serial) != j->is_balancer;
    return KV_FOUNDING_OK;
}

/* Decides from the reply of a range whether the job goes on. */
static enum kv_founding_result check_reply(struct job *j, const struct kv_seal_reply *r)
{
    bool is_ours = r->seal.serial == j->serial;
    bool is_sealed = is_ours && r->seal.state != RANGE_SEAL_OPEN;
    switch (*j->step) {
    case STEP_CHECK_SURVIVOR:
        return r->seal.state == RANGE_SEAL_OPEN ? KV_FOUNDING_OK : KV_FOUNDING_E_BUSY;
    case STEP_CHOOSE_SERIAL:
        return choose_serial(j, r->seal);
    case STEP_SEAL_ALL:
        return is_sealed && !(j->is_balancer && r->item_count > 0) ? KV_FOUNDING_OK
                                                                   : KV_FOUNDING_E_BUSY;
    case STEP_RENEW:
    case STEP_CHECK_ALL:
        return is_sealed ? KV_FOUNDING_OK : KV_FOUNDING_E_NOT_SEALED;
    case STEP_UNSEAL: /* rule 1 */
        return r->seal.state == RANGE_SEAL_FINAL ? KV_FOUNDING_E_UNKNOWN : KV_FOUNDING_OK;
    case STEP_FINAL:
        if (r->seal.state != RANGE_SEAL_FINAL)
            return KV_FOUNDING_E_NOT_SEALED;
        kv_founding_put_removed(j->loop, j->founding.id);
        return is_ours ? KV_FOUNDING_OK : KV_FOUNDING_E_NOT_SEALED;
    case STEP_COUNT_ALL:
    case STEP_UNSEAL_ALL:
    case STEP_DONE:
        break;
    }
    return KV_FOUNDING_OK;
}

/* Moves to the range after the one that has replied. Returns false after the last one. */
static bool advance(struct job *j, const struct kv_reply *reply)
{
    const struct kv_founding *f = &j->founding;
    j->start.n = 0;
    if (!reply->is_last) {
        buf_put_str(&j->start, reply->range_end);
        return true;
    }
    do
        j->store++;
    while (j->store < f->store_count &&
           !(f->store[j->store].has_items && f->store[j->store].epoch != 0));
    return j->store < f->store_count;
}

static void on_reply(void *arg, const struct kv_reply *reply)
{
    struct job *j = arg;
    struct kv_seal_reply r;
    if (j->loop->kv->is_stopping || reply->outcome != OUTCOME_OK ||
        !kv_seal_reply_decode(reply->bytes, &r)) {
        job_end(j, KV_FOUNDING_E_UNAVAILABLE);
        return;
    }
    enum kv_founding_result result = check_reply(j, &r);
    if (result != KV_FOUNDING_OK) {
        job_end(j, result);
        return;
    }
    if (is_for_all_ranges(*j->step))
        j->founding.store[j->store].item_count += r.item_count;
    if (is_for_all_ranges(*j->step) && advance(j, reply)) {
        send_command(j);
        return;
    }
    j->step++;
    step_begin(j);
}

static void job_start(const struct job *params)
{
    step_begin(mem_dup(params, sizeof *params));
}

static enum kv_founding_result check_removal(const struct kv_loop *l,
                                             const struct kv_foundings *all,
                                             const struct kv_founding *f,
                                             const struct kv_founding *survivor)
{
    if (!survivor || survivor == f || !kv_founding_is_active(survivor))
        return KV_FOUNDING_E_UNKNOWN;
    if (!cluster_is_joined(l->cluster_view))
        return KV_FOUNDING_E_UNAVAILABLE;
    for (unsigned i = 0; i < f->store_count; i++) {
        uint64_t epoch = f->store[i].epoch;
        if (epoch != 0 && survivor->store[i].epoch == 0)
            return KV_FOUNDING_E_ENTANGLED;
        for (size_t k = 0; epoch != 0 && k < all->count; k++)
            if (&all->at[k] != f && all->at[k].store[i].epoch == epoch)
                return KV_FOUNDING_E_ENTANGLED;
    }
    return KV_FOUNDING_OK;
}

/* --- the leader of an anchor */

static void balancer_start(struct job *params)
{
    params->is_balancer = true;
    params->loop->founding.is_busy = true;
    job_start(params);
}

static void on_cleaned_up(struct job *j, enum kv_founding_result result)
{
    j->loop->founding.is_busy = false;
    if (result == KV_FOUNDING_OK)
        j->loop->founding.unsealed = j->serial;
}

static void on_removed(struct job *j, enum kv_founding_result result)
{
    j->loop->founding.is_busy = false;
    if (result == KV_FOUNDING_OK)
        log_line(j->loop->kv->conf.log, LOG_LEVEL_NOTICE, "kv.founding.removed",
                 "RedundantEpochRemovalBalancer has removed founding %016llx, which held no client "
                 "data; founding %016llx stays",
                 (unsigned long long)j->founding.id, (unsigned long long)j->survivor);
}

/* An empty founding gives way to one with items, and to an older one. 0: to none. */
static uint64_t find_survivor(const struct kv_loop *l, const struct kv_foundings *all,
                              const struct kv_founding *f)
{
    for (const struct kv_founding *s = all->at; s < all->at + all->count; s++)
        if ((s->id < f->id || kv_founding_item_count(s) > 0) &&
            check_removal(l, all, f, s) == KV_FOUNDING_OK)
            return s->id;
    return 0;
}

static bool has_same_epochs(const struct kv_founding *a, const struct kv_founding *b)
{
    for (unsigned i = 0; i < a->store_count; i++)
        if (a->store[i].epoch != b->store[i].epoch)
            return false;
    return true;
}

/* Tells the cluster what the founding holds, and removes it if that is nothing. */
static void on_counted(struct job *j, enum kv_founding_result result)
{
    /* The first check keeps a survivor without a quorum from stopping the clients here. */
    static const enum step steps[] = {STEP_CHECK_SURVIVOR, STEP_CHOOSE_SERIAL, STEP_SEAL_ALL,
                                      STEP_CHECK_SURVIVOR, STEP_FINAL,         STEP_DONE};
    struct kv_loop *l = j->loop;
    l->founding.is_busy = false;
    if (result != KV_FOUNDING_OK)
        return;
    struct kv_foundings all = kv_foundings_read(l);
    const struct kv_founding *f = kv_foundings_find(&all, j->founding.id);
    uint64_t survivor = 0;
    if (f && has_same_epochs(f, &j->founding)) {
        j->founding.is_counted = true;
        kv_founding_put(l, &j->founding);
        survivor = kv_founding_item_count(&j->founding) == 0 ? find_survivor(l, &all, f) : 0;
    }
    if (survivor != 0)
        balancer_start(&(struct job){
            .loop = l, .step = steps, .founding = *f, .survivor = survivor, .end = on_removed});
    mem_free(all.at);
}

/* True if nobody works with this seal of the anchor any more. */
static bool poll_is_abandoned(struct kv_loop *l, uint64_t serial, usec_t now)
{
    l->founding.renewed_at = l->founding.renewed_at ? l->founding.renewed_at : now;
    return is_of_balancer(serial) || now >= usec_add(l->founding.renewed_at, RENEW_USEC);
}

static bool is_alone(const struct kv_foundings *all, const struct kv_founding *f)
{
    for (size_t i = 0; i < all->count; i++)
        if (&all->at[i] != f && kv_founding_is_active(&all->at[i]))
            return false;
    return true;
}

void kv_removal_run(struct kv_replica *anchor, const struct kv_foundings *all)
{
    static const enum step unseal[] = {STEP_UNSEAL, STEP_UNSEAL_ALL, STEP_DONE},
                           count[] = {STEP_COUNT_ALL, STEP_DONE};
    struct kv_loop *l = anchor->loop;
    const struct kv_founding *f = kv_foundings_find(all, anchor->range_id.epoch);
    struct range_seal seal = anchor->range.seal;
    struct job job = {.loop = l, .founding = *f, .serial = seal.serial};
    usec_t now = kv_loop_now(l);
    if (seal.state == RANGE_SEAL_OPEN)
        l->founding.renewed_at = 0;
    if (l->founding.is_busy || f->is_removed)
        return;
    if (seal.state == RANGE_SEAL_FINAL)
        kv_founding_put_removed(l, f->id);
    else if (seal.state == RANGE_SEAL_ON ? poll_is_abandoned(l, seal.serial, now)
                                         : seal.serial > l->founding.unsealed) {
        job.step = unseal;
        job.end = on_cleaned_up;
    } else if (is_alone(all, f)) {
        job.founding.is_counted = false;
        kv_founding_put(l, &job.founding);
    } else if (seal.state == RANGE_SEAL_OPEN && now >= l->founding.count_at) {
        l->founding.count_at = usec_add(now, COUNT_USEC);
        job.step = count;
        job.end = on_counted;
    }
    if (job.step)
        balancer_start(&job);
}

/* --- operators */

static void on_operator_job_end(struct job *j, enum kv_founding_result result)
{
    static const enum step unseal[] = {STEP_UNSEAL, STEP_DONE};
    /* The operator does not learn the serial of a seal that has failed halfway. */
    if (*j->step == STEP_SEAL_ALL && !j->loop->kv->is_stopping)
        job_start(&(struct job){
            .loop = j->loop, .step = unseal, .founding = j->founding, .serial = j->serial});
    j->done(j->arg, &(struct kv_founding_reply){result, j->serial, j->range, j->range_count});
}

static void operator_start(struct kv *kv, const struct kv_founding_removal *q,
                           const enum step *steps, kv_founding_done *done, void *arg)
{
    struct kv_loop *l = &kv->loop[0];
    struct kv_foundings all = kv_foundings_read(l);
    const struct kv_founding *f = kv_foundings_find(&all, q->id);
    enum kv_founding_result result = KV_FOUNDING_OK;
    bool is_sealing = steps[0] == STEP_CHECK_SURVIVOR;
    if (!f || !kv_founding_is_active(f))
        result = KV_FOUNDING_E_UNKNOWN;
    else if (!is_sealing && (q->seal == 0 || is_of_balancer(q->seal)))
        result = KV_FOUNDING_E_NOT_SEALED;
    else if (is_sealing || steps[0] == STEP_CHECK_ALL)
        result = check_removal(l, &all, f, kv_foundings_find(&all, q->survivor));
    if (result != KV_FOUNDING_OK)
        done(arg, &(struct kv_founding_reply){.result = result});
    else
        job_start(&(struct job){.loop = l,
                                .step = steps,
                                .founding = *f,
                                .survivor = q->survivor,
                                .serial = q->seal,
                                .end = on_operator_job_end,
                                .done = done,
                                .arg = arg});
    mem_free(all.at);
}

void kv_founding_seal(struct kv *kv, const struct kv_founding_removal *q, kv_founding_done *done,
                      void *arg)
{
    static const enum step steps[] = {STEP_CHECK_SURVIVOR, STEP_CHOOSE_SERIAL, STEP_SEAL_ALL,
                                      STEP_DONE};
    operator_start(kv, q, steps, done, arg);
}

void kv_founding_renew(struct kv *kv, const struct kv_founding_removal *q, kv_founding_done *done,
                       void *arg)
{
    static const enum step steps[] = {STEP_RENEW, STEP_DONE};
    operator_start(kv, q, steps, done, arg);
}

/* The leader of the anchor ends the seals of the other ranges. */
void kv_founding_unseal(struct kv *kv, const struct kv_founding_removal *q, kv_founding_done *done,
                        void *arg)
{
    static const enum step steps[] = {STEP_RENEW, STEP_UNSEAL, STEP_DONE};
    operator_start(kv, q, steps, done, arg);
}

void kv_founding_remove(struct kv *kv, const struct kv_founding_removal *q, kv_founding_done *done,
                        void *arg)
{
    static const enum step steps[] = {STEP_CHECK_ALL, STEP_CHECK_SURVIVOR, STEP_FINAL, STEP_DONE};
    operator_start(kv, q, steps, done, arg);
}
