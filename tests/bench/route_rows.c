/* The processor time that a new subscription needs at least: its route in the index, and its row in
 * LevelDB. There is no network, Raft log or broker.  bench/route_rows EMPTY_DIRECTORY
 * SPDX-License-Identifier: Apache-2.0 */
#include "bench/bench.h"
#include "dist/dist.h"
#include "engine/state.h"

#define COUNT 1000000
#define BATCH_ROWS 1000
#define SETTLE_SECONDS 12 /* for the compaction that follows a burst */

static void reclaim(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg;
    fn(ptr);
}

/* Applies the route of a clean session with a filter of scripts/bench/items. */
static void add_route(void *machine, unsigned i, struct buf *command, struct range_out *out)
{
    char filter[64];
    int n = snprintf(filter, sizeof filter, "site/device-%u/value-%u", i / 1000, i % 1000);
    struct dist_route r = {.tenant = STR("default"),
                           .filter = str_view(filter, (size_t)n),
                           .kind = DIST_KIND_NODE,
                           .node = {{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}},
                           .epoch = 1,
                           .incarnation = (UINT64_C(1) << 56) + i};
    command->n = 0;
    dist_command_begin(command);
    dist_command_add(command, &r, /*member_max=*/0);
    range_out_reset(out);
    dist_machine()->apply(machine, &(struct range_apply){.command = buf_str(command)}, out);
    must(out->row_count == 1);
}

/* Applies all routes and fills the batches with their rows. */
static void apply_routes(struct engine_batch **batch, uint64_t space)
{
    struct dist_conf conf = {dist_index_new(&(struct dist_index_conf){.reclaim = reclaim})};
    void *machine = dist_machine()->new (&conf);
    struct buf command = {0};
    struct range_out out = {0};
    double began = bench_cpu();
    for (unsigned i = 0; i < COUNT; i++) {
        if (i % BATCH_ROWS == 0)
            batch[i / BATCH_ROWS] = engine_batch_new();
        add_route(machine, i, &command, &out);
        struct range_write row = range_out_row(&out, 0);
        engine_batch_put(batch[i / BATCH_ROWS], space, row.key, row.value);
    }
    bench_line("encode and apply a route", (bench_cpu() - began) * 1e6 / COUNT, "us");
    range_out_deinit(&out);
    buf_deinit(&command);
    dist_machine()->free(machine);
    dist_index_free(conf.index);
}

int main(int argc, char **argv)
{
    static struct engine_batch *batch[COUNT / BATCH_ROWS];
    struct engine_state *state;
    struct engine_state_conf conf = {
        .dir = argv[1], .fs = engine_fs_posix(), .hold_usec = USEC_SEC};
    if (argc != 2 || engine_state_open(&conf, &state) != 0) {
        fputs("usage: route_rows EMPTY_DIRECTORY\n", stderr);
        return 2;
    }
    apply_routes(batch, engine_state_new_space(state));
    double began = bench_cpu();
    for (size_t i = 0; i < countof(batch); i++)
        engine_state_write(state, batch[i], NULL, 0);
    sleep(SETTLE_SECONDS);
    engine_state_close(state);
    bench_line("store its row, with compactions", (bench_cpu() - began) * 1e6 / COUNT, "us");
    return 0;
}
