/* Shrinks a scenario while it still has a finding of one kind.  SPDX-License-Identifier: Apache-2.0
 *
 * Each change moves the timing of all that follows, so a race may get lost although its causes are
 * still there. Then the change is undone. The result is small, but not the smallest. */
#include "base/mem.h"
#include "sim/mqtt/attempt.h"

/* Of the simulated system, in all attempts. That takes half a minute. */
#define EVENTS_MAX 25000000u

struct shrinker {
    struct scenario *best;
    struct scenario trial;
    const char *kind;
    uint64_t event_count;
    bool has_shrunk;
};

static struct scenario *trial_begin(struct shrinker *k)
{
    k->trial.settings = k->best->settings;
    k->trial.count = 0;
    for (size_t i = 0; i < k->best->count; i++)
        scenario_add(&k->trial, k->best->action[i]);
    return &k->trial;
}

static bool is_unchanged(const struct scenario *a, const struct scenario *b)
{
    return a->count == b->count && memcmp(&a->settings, &b->settings, sizeof a->settings) == 0 &&
           memcmp(a->action, b->action, a->count * sizeof *a->action) == 0;
}

/* Keeps the trial if it has the finding. */
static bool trial_end(struct shrinker *k)
{
    struct attempt result;
    if (k->trial.count == 0 || is_unchanged(&k->trial, k->best) || k->event_count >= EVENTS_MAX)
        return false;

    attempt_run(&k->trial, ATTEMPT_SILENT, &result);
    k->event_count += result.event_count;
    if (!attempt_find(&result, k->kind))
        return false;

    struct scenario former = *k->best;
    *k->best = k->trial;
    k->trial = former;
    k->has_shrunk = true;
    return true;
}

/* ---- fewer actions ---- */

static void remove_where(struct shrinker *k, bool (*is_meant)(const struct action *a, uint32_t x),
                         uint32_t x)
{
    struct scenario *s = trial_begin(k);
    s->count = 0;
    for (size_t i = 0; i < k->best->count; i++)
        if (!is_meant(&k->best->action[i], x))
            scenario_add(s, k->best->action[i]);
    (void)trial_end(k);
}

static bool is_in_round(const struct action *a, uint32_t round)
{
    return a->round == round;
}

static bool is_of_kind(const struct action *a, uint32_t kind)
{
    return a->kind == kind;
}

static bool is_of_client(const struct action *a, uint32_t client)
{
    return action_is_of_client(a) && a->client == client;
}

static void remove_families(struct shrinker *k)
{
    for (uint32_t round = ROUND_MAX; round-- > 0;)
        remove_where(k, is_in_round, round);
    for (uint32_t client = 0; client < CLIENT_MAX; client++)
        remove_where(k, is_of_client, client);
    for (uint32_t kind = ACTION_KIND_COUNT; kind-- > 0;)
        remove_where(k, is_of_kind, kind);
}

static void remove_runs(struct shrinker *k, size_t length)
{
    for (size_t end = k->best->count; end > 0; end = usec_until(length, end)) {
        struct scenario *s = trial_begin(k);
        size_t first = usec_until(length, end);
        memmove(s->action + first, s->action + end, (s->count - end) * sizeof *s->action);
        s->count -= end - first;
        (void)trial_end(k);
    }
}

/* ---- simpler ones ---- */

/* Tries the least value, and then halves. */
static void number_shrink(struct shrinker *k, size_t index, size_t offset)
{
    for (uint32_t divisor = UINT32_MAX;; divisor = 2) {
        uint32_t *value = (uint32_t *)((char *)&trial_begin(k)->action[index] + offset);
        if (*value <= 1)
            return;
        *value = (uint32_t)usec_max(*value / divisor, 1);
        if (!trial_end(k) && divisor == 2)
            return;
    }
}

static void actions_simplify(struct shrinker *k)
{
    for (size_t i = 0; i < k->best->count; i++) {
        number_shrink(k, i, offsetof(struct action, width));
        number_shrink(k, i, offsetof(struct action, count));
        number_shrink(k, i, offsetof(struct action, depth));
    }
}

#define TRY_SETTING(k, field, value) (trial_begin(k)->settings.field = (value), (void)trial_end(k))

static bool has_actions(const struct scenario *s, uint32_t client)
{
    for (size_t i = 0; i < s->count; i++)
        if (is_of_client(&s->action[i], client))
            return true;
    return false;
}

static void settings_simplify(struct shrinker *k)
{
    TRY_SETTING(k, tiny_percent, 0);
    TRY_SETTING(k, preemption_ppm, 0);
    TRY_SETTING(k, has_long_turns, false);
    TRY_SETTING(k, jitter_usec, 0);
    TRY_SETTING(k, loop_count, 1);
    TRY_SETTING(k, has_wrong_clocks, false);
    TRY_SETTING(k, queue_limit, 0);
    TRY_SETTING(k, has_few_indexes, false);
    TRY_SETTING(k, has_presence, false);
    TRY_SETTING(k, acknowledges_early, false);
    TRY_SETTING(k, is_left, false);

    for (uint32_t i = 0; i < CLIENT_MAX; i++) {
        if (!has_actions(k->best, i))
            continue;
        TRY_SETTING(k, client[i].has_will, false);
        TRY_SETTING(k, client[i].has_birth, false);
        TRY_SETTING(k, client[i].is_eager, false);
        TRY_SETTING(k, client[i].spare_count, 0);
    }
}

void scenario_shrink(struct scenario *s, const char *kind)
{
    struct shrinker k = {.best = s, .kind = kind};
    do {
        k.has_shrunk = false;
        remove_families(&k);
        for (size_t length = s->count / 4; length > 1; length /= 2)
            remove_runs(&k, length);
        remove_runs(&k, 1);
        actions_simplify(&k);
        settings_simplify(&k);
    } while (k.has_shrunk);
    scenario_deinit(&k.trial);
}
