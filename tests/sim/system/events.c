/* The simulated time, and the events that advance it.  SPDX-License-Identifier: Apache-2.0 */
#include "base/hash.h"
#include "sim/system/kernel.h"
#include "support/faulty_disk.h"

struct sys_conf sys_conf;

static struct sys_host hosts[SYS_HOST_MAX];
static struct heap events;
static usec_t now, run_end;
static uint64_t trace, event_count;

void sys_init(const struct sys_conf *conf)
{
    sys_conf = *conf;
    for (unsigned i = 0; i < SYS_HOST_MAX; i++)
        hosts[i] = (struct sys_host){.index = i, .disk = engine_fs_mem_new(conf->seed + i)};
}

struct sys_host *sys_host(unsigned index)
{
    must(index < SYS_HOST_MAX);
    return &hosts[index];
}

void sys_rng_init(struct rng *rng, uint64_t a, uint64_t b, uint64_t c)
{
    rng_init(rng, hash_u64(hash_u64(hash_u64(sys_conf.seed + a) + b) + c));
}

usec_t sys_now(void)
{
    return now;
}

void sys_event_set(struct sys_event *event, usec_t at)
{
    if (at == USEC_NEVER)
        heap_del(&events, &event->node);
    else
        heap_put(&events, &event->node, usec_max(at, now));
}

bool sys_event_is_set(const struct sys_event *event)
{
    return event->node.position != 0;
}

bool sys_skip_to(usec_t at)
{
    if (at >= heap_deadline(&events) || at > run_end)
        return false;
    now = usec_max(now, at);
    return true;
}

void sys_run_until(usec_t at)
{
    run_end = at;
    while (heap_deadline(&events) <= at) {
        struct sys_event *event = container_of(heap_top(&events), struct sys_event, node);
        now = event->node.at;
        trace = hash_u64(trace ^ now);
        event_count++;
        heap_del(&events, &event->node);
        event->fn(event);
    }
    now = usec_max(now, at);
}

uint64_t sys_trace(void)
{
    return trace;
}

uint64_t sys_event_count(void)
{
    return event_count;
}
