/* Checks that the history of one append-list is linearizable. Part of tests/sim/kv.c, whose types
 * it uses.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every answer shows the whole list, so the order of all appends is known: what is left to check is
 * that each answer is a prefix of the last list, in an order that respects real time, and that each
 * append is there as often as it was answered. */
#pragma once

static int by_end(const void *a, const void *b)
{
    const struct op *x = *(struct op *const *)a, *y = *(struct op *const *)b;
    return x->end < y->end ? -1 : x->end > y->end;
}

static int by_start(const void *a, const void *b)
{
    const struct op *x = *(struct op *const *)a, *y = *(struct op *const *)b;
    return x->start < y->start ? -1 : x->start > y->start;
}

static uint64_t id_at(struct str list, size_t i)
{
    struct codec_cursor c = codec_cursor_of(str_view(list.p + i * 8, 8));
    return codec_cursor_u64(&c);
}

/* Compares the final list of a key with all answers about it. */
static void check_key(struct world *w, unsigned key, struct str list)
{
    unsigned *occurrences = mem_new((app_of(w)->next_id + 1) * sizeof *occurrences);
    struct op **ended = mem_new(app_of(w)->op_count * sizeof(struct op *)),
              **started = mem_new(app_of(w)->op_count * sizeof(struct op *));
    size_t n = 0, ended_count = 0, len_min = 0;
    for (size_t i = 0; i < list.n / 8; i++)
        if (id_at(list, i) <= app_of(w)->next_id)
            occurrences[id_at(list, i)]++;
    for (size_t i = 0; i < app_of(w)->op_count; i++) {
        struct op *o = app_of(w)->op[i];
        if (o->key != key || !o->is_done)
            continue;
        if (o->id && o->outcome == OUTCOME_OK && occurrences[o->id] != 1)
            fail(w, occurrences[o->id] ? "an acknowledged append exists twice"
                                       : "an append that was acknowledged is lost");
        if (o->id && occurrences[o->id] > 1)
            fail(w, "an append exists twice");
        if (o->id && o->outcome != OUTCOME_OK && o->outcome != OUTCOME_E_UNKNOWN &&
            occurrences[o->id] != 0)
            fail(w, "a refused append exists");
        if (o->outcome != OUTCOME_OK)
            continue;
        if (o->len > list.n || hash_bytes(list.p, o->len, 5) != o->hash)
            fail(w, "a reply has an unknown value");
        else if (o->id && (o->len < 8 || id_at(list, o->len / 8 - 1) != o->id))
            fail(w, "an append does not end in itself");
        ended[n] = started[n] = o;
        n++;
    }
    qsort(ended, n, sizeof *ended, by_end);
    qsort(started, n, sizeof *started, by_start);
    /* a reply is at least as long as every reply that ended before its call began */
    for (size_t i = 0; i < n && !w->failed; i++) {
        while (ended_count < n && ended[ended_count]->end < started[i]->start) {
            len_min = ended[ended_count]->len > len_min ? ended[ended_count]->len : len_min;
            ended_count++;
        }
        if (started[i]->len < len_min)
            fail(w, "a call misses a write that was acknowledged before it began");
    }
    mem_free(occurrences);
    mem_free(ended);
    mem_free(started);
}
