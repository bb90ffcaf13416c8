/* The expected content of a log: a model of its groups, and a hash of it.
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/hash.h"
#include "base/mem.h"

#define GROUPS 6

struct model_entry {
    uint64_t term, hash;
    uint8_t kind;
};

struct model_group {
    bool exists;
    /* floor: the last compacted index; vote, meta and config are hashes */
    uint64_t term, commit, vote, floor, floor_term, last, meta, config;
    struct model_entry *entry; /* [i] is floor + 1 + i */
    size_t cap;
};

static uint64_t hash_mix(uint64_t h, uint64_t v)
{
    return hash_u64(h * 0x9e3779b97f4a7c15u + v);
}

/* A hash of the whole content of a group. */
static uint64_t group_fingerprint(uint64_t id, const struct model_group *g)
{
    uint64_t h = hash_mix(id, g->term);
    h = hash_mix(hash_mix(hash_mix(h, g->commit), g->vote), g->floor);
    h = hash_mix(hash_mix(hash_mix(hash_mix(h, g->floor_term), g->last), g->meta), g->config);
    for (uint64_t i = g->floor + 1; i <= g->last; i++) {
        const struct model_entry *e = &g->entry[i - g->floor - 1];
        h = hash_mix(hash_mix(hash_mix(h, e->term), e->hash), e->kind);
    }
    return h;
}

/* A hash of all GROUPS groups; a sum, so their order does not matter. */
static uint64_t model_fingerprint(const struct model_group *g)
{
    uint64_t h = 1;
    for (uint64_t i = 0; i < GROUPS; i++)
        h += g[i].exists ? group_fingerprint(i + 1, &g[i]) : 0;
    return h;
}

static void model_copy(struct model_group *to, const struct model_group *from)
{
    for (int i = 0; i < GROUPS; i++) {
        to[i] = from[i];
        size_t n = (size_t)(from[i].last - from[i].floor);
        to[i].cap = n;
        to[i].entry = mem_dup(from[i].entry, n * sizeof *from[i].entry);
    }
}

static void model_deinit(struct model_group *g)
{
    for (int i = 0; i < GROUPS; i++)
        mem_free(g[i].entry);
}
