/* Reports the state of the disk and of the replicas: full, slow, damaged, or catching up.
 * SPDX-License-Identifier: Apache-2.0
 *
 * api/health/storage_alarm.c finds the remedy by the first words of each line. */
#include "cluster/cluster.h"
#include "node/node_priv.h"

#define PROGRESS_USEC (10 * USEC_SEC)
#define ROW_KEY STR("catching_up") /* in CLUSTER_SPACE_NODE */

static bool is_behind(const struct kv_catch_up *c)
{
    return c->range_count + c->deleted_count > 0;
}

/* A rolling upgrade must not stop the next node yet. */
static bool is_returning(const struct kv_catch_up *c)
{
    return c->returning_count + c->deleted_count > 0;
}

static void put_progress(const struct kv_catch_up *c, struct buf *out)
{
    buf_put_str(out, STR("catching up: "));
    if (c->missing_room > 0)
        buf_printf(out, "its disk lacks %llu MiB for a snapshot",
                   (unsigned long long)(c->missing_room >> 20) + 1);
    else if (c->range_count == 0)
        buf_put_str(out,
                    STR("it has deleted damaged or outdated replicas, and waits for new ones"));
    else
        buf_printf(out, "%llu log entries are missing in %llu of its ranges",
                   (unsigned long long)c->entry_count, (unsigned long long)c->range_count);
    if (c->snapshot_bytes > 0)
        buf_printf(out, "; %llu of at least %llu MiB are copied",
                   (unsigned long long)(c->received_bytes >> 20),
                   (unsigned long long)(c->snapshot_bytes >> 20));
    buf_put_u8(out, '\n');
}

void node_storage_reasons(const struct node *n, struct buf *why)
{
    struct kv_catch_up c = kv_catch_up_get(n->kv);
    if (n->storage.disk == KV_DISK_HALTED)
        buf_put_str(why, STR("a damaged store cannot be written\n"));
    if (is_returning(&c))
        put_progress(&c, why);
}

void node_storage_conditions(const struct node *n, struct buf *out)
{
    struct kv_catch_up c = kv_catch_up_get(n->kv);
    struct buf damage = {0};
    static const char *const head[] = {
        [KV_REMEDY_COPY] = "damaged data",
        [KV_REMEDY_SALVAGE] = "no intact replica is left of damaged data",
        [KV_REMEDY_REBUILD] = "no intact replica is left of damaged files"};
    enum kv_remedy remedy = kv_damage_get(n->kv, &damage);
    if (remedy != KV_REMEDY_NONE)
        buf_printf(out, "%s in %.*s\n", head[remedy], STR_ARG(buf_str(&damage)));
    if (node_scrub_is_overdue(n))
        buf_put_str(out, STR("the scrub is overdue\n"));
    buf_deinit(&damage);
    const struct health *health = cluster_health_get(n->health);
    if (health->verdict.is_disk_stuck && !health_is_sick(health))
        buf_put_str(out, STR("the disk is slow: it hangs, and publishers wait for it\n"));
    else if (health->verdict.is_disk_slow && !health_is_sick(health))
        buf_put_str(out, STR("the disk is slow: publishers wait for it\n"));
    if (n->storage.disk != KV_DISK_FULL && kv_disk_room(n->kv).for_data == 0)
        buf_put_str(out, STR("only the reserve of the disk is left\n"));
    /* The advice to wait would mislead while a sick node falls further behind. */
    if (is_behind(&c) && !is_returning(&c) &&
        (!health_is_sick(health) || health->verdict.is_recovering))
        put_progress(&c, out);
}

struct engine_monitor_space node_storage_space(const struct node *n)
{
    return n->monitor ? engine_monitor_space_get(n->monitor) : (struct engine_monitor_space){0};
}

static void disk_update(struct node *n)
{
    static const char *const text[] = {
        [KV_DISK_OK] = "the disk accepts data again",
        [KV_DISK_HALTED] = "a damaged store cannot be written: other nodes take over",
        [KV_DISK_FULL] = "the disk is full: new data are rejected, and other nodes take over",
    };
    enum kv_disk disk = kv_disk_get(n->kv);
    if (disk == KV_DISK_BUSY)
        disk = KV_DISK_OK;
    if (disk != n->storage.disk)
        log_line(n->log, disk == KV_DISK_OK ? LOG_LEVEL_NOTICE : LOG_LEVEL_ERROR, "node.disk", "%s",
                 text[disk]);
    n->storage.disk = disk;
}

static void catch_up_update(struct node *n, usec_t now)
{
    struct kv_catch_up c = kv_catch_up_get(n->kv);
    struct buf text = {0};
    if (!is_behind(&c) && n->storage.progress_at != 0) {
        n->storage.progress_at = 0;
        cluster_row_del(n->cluster_view[0], CLUSTER_SPACE_NODE, ROW_KEY);
        log_line(n->log, LOG_LEVEL_NOTICE, "node.catch_up", "this node has caught up");
    }
    if (!is_behind(&c) || now < n->storage.progress_at)
        return;
    if (n->storage.progress_at == 0)
        must(cluster_row_put(n->cluster_view[0], CLUSTER_SPACE_NODE, ROW_KEY, STR("1")));
    n->storage.progress_at = now + PROGRESS_USEC;
    put_progress(&c, &text);
    log_line(n->log, LOG_LEVEL_NOTICE, "node.catch_up", "this node is %.*s", (int)text.n - 1,
             (const char *)text.p);
    buf_deinit(&text);
}

void node_storage_update(struct node *n, usec_t now)
{
    disk_update(n);
    if (n->cluster_view)
        catch_up_update(n, now);
}

const struct uuid *node_storage_other_catching_up(const struct node *n)
{
    const struct cluster_row *row;
    for (size_t at = 0;
         (row = cluster_row_next(n->cluster_view[0], CLUSTER_SPACE_NODE, ROW_KEY, &at));)
        if (!uuid_eq(&row->owner, &n->uuid))
            return &row->owner;
    return NULL;
}
