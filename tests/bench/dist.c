/* Bytes per filter and time per match of the index at 1,000,000 filters.
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "base/rng.h"
#include "bench/bench.h"
#include "bench/split.h"
#include "dist/dist.h"
#include "dist/index.h"

static void free_now(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg;
    fn(ptr);
}

static struct str topic_of(char *at, size_t cap, size_t client, size_t n, const char *suffix)
{
    return str_view(at, (size_t)snprintf(at, cap, "bench/c%zu/dev%zu%s", client, n, suffix));
}

static void measure_match(struct dist_index *index, const char *what, size_t clients,
                          size_t filters_each, const char *suffix)
{
    struct rng r;
    struct dist_match m = {0};
    char at[64];
    size_t hits = 0, runs = 1000000;
    rng_init(&r, 3);
    double t = bench_cpu();
    for (size_t i = 0; i < runs; i++) {
        struct str s =
            topic_of(at, sizeof at, rng_below(&r, clients), rng_below(&r, filters_each), suffix);
        dist_index_match(index, STR("tenant"), s, &m);
        hits += m.count;
    }
    t = bench_cpu() - t;
    char line[80];
    snprintf(line, sizeof line, "match, %s (%.2f hits), with making the topic", what,
             (double)hits / (double)runs);
    bench_line(line, t / (double)runs * 1e9, "ns");
    dist_match_deinit(&m);
}

/* Adds filters_each filters for each client, then measures matches, removals and a split. */
static void measure_index(size_t clients, size_t filters_each, const char *suffix)
{
    struct dist_index *index =
        dist_index_new(&(struct dist_index_conf){.seed = 1, .reclaim = free_now});
    struct dist_route r = {
        .tenant = STR("tenant"), .kind = DIST_KIND_NODE, .node = {{1}}, .incarnation = 1};
    struct dist_conf conf = {index};
    void *m = dist_machine()->new (&conf);
    uint32_t owner = DIST_OWNER_HOST + 1; /* of the first machine of a new index */
    char at[64], line[80];
    size_t count = clients * filters_each;
    dist_machine()->reset(m, &(struct range_bounds){.is_open = true});
    double before = bench_rss(), t = bench_cpu();
    for (size_t i = 0; i < count; i++) {
        r.filter = topic_of(at, sizeof at, i % clients, i / clients, suffix);
        must(dist_index_add(index, owner, &r, 0) == 0);
    }
    t = bench_cpu() - t;
    printf("-- %zu filters bench/c*/dev*%s of %zu clients\n", count, suffix, clients);
    bench_line("add", t / (double)count * 1e9, "ns");
    bench_line("memory", (bench_rss() - before) / (double)count, "bytes a filter");
    measure_match(index, "named", clients, filters_each, suffix);
    r.filter = STR("bench/+/dev1/#");
    must(dist_index_add(index, owner, &r, 0) == 0);
    r.filter = STR("#");
    must(dist_index_add(index, owner, &r, 0) == 0);
    measure_match(index, "two wildcard filters besides", clients, filters_each, suffix);
    measure_match(index, "nothing named", clients, filters_each, "/none");
    t = bench_cpu();
    for (size_t i = 0; i < filters_each; i++) {
        r.filter = topic_of(at, sizeof at, 1, i, suffix);
        must(dist_index_del(index, owner, &r) == 0);
    }
    t = bench_cpu() - t;
    snprintf(line, sizeof line, "removal of one client's %zu filters", filters_each);
    bench_line(line, t / (double)filters_each * 1e9, "ns each");
    bench_split(dist_machine(), m, str_view("tenant\0\x80", 8));
    dist_machine()->free(m);
    dist_index_free(index);
}

int main(void)
{
    measure_index(1000, 1000, "");
    measure_index(1000, 1000, "/cmd");
    return 0;
}
