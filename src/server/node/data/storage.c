/* Reports the state of the disk and of the replicas: full, slow, damaged, or catching up.
 * SPDX-License-Identifier: Apache-2.0 */
#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "node/data/data_priv.h"

#define PROGRESS_USEC (10 * USEC_SEC)

static bool is_behind(const struct kv_catch_up *c)
{
    return c->range_count + c->deleted_count > 0;
}

/* A rolling upgrade must not stop the next node yet. */
static bool is_returning(const struct kv_catch_up *c)
{
    return c->returning_count + c->deleted_count > 0;
}

static enum alarm_kind progress_kind(const struct node *n, const struct kv_catch_up *c)
{
    if (c->missing_room > 0)
        return is_returning(c) ? ALARM_NODE_CANNOT_RETURN : ALARM_NODE_STAYS_BEHIND;
    if (is_returning(c))
        return ALARM_NODE_RETURNING;
    return n->conf->cluster_arbiter ? ALARM_ARBITER_BEHIND : ALARM_NODE_BEHIND;
}

static const struct alarm *raise_progress(const struct node *n, const struct kv_catch_up *c,
                                          struct alarm_list *out)
{
    struct buf detail = {0};
    if (c->missing_room == 0 && c->range_count == 0)
        buf_put_str(&detail,
                    STR("it has deleted damaged or outdated replicas, and waits for new ones"));
    else if (c->missing_room == 0)
        buf_printf(&detail, "%llu log entries are missing in %llu of its ranges",
                   (unsigned long long)c->entry_count, (unsigned long long)c->range_count);
    if (c->snapshot_bytes > 0)
        buf_printf(&detail, "; %llu of at least %llu MiB are copied",
                   (unsigned long long)(c->received_bytes >> 20),
                   (unsigned long long)(c->snapshot_bytes >> 20));

    struct alarm_values v = {.count = (c->missing_room >> 20) + 1, .detail = buf_str(&detail)};
    const struct alarm *a = alarm_raise(out, progress_kind(n, c), &v);
    buf_deinit(&detail);
    return a;
}

void node_storage_readiness_alarms(const struct node *n, struct alarm_list *out)
{
    struct kv_catch_up c = kv_catch_up_get(n->kv);
    if (n->storage.disk == KV_DISK_HALTED)
        (void)alarm_raise(out, ALARM_DAMAGED_STORE, NULL);
    if (is_returning(&c))
        (void)raise_progress(n, &c, out);
}

static void raise_damage(const struct node *n, struct alarm_list *out)
{
    static const enum alarm_kind kind[] = {[KV_REMEDY_COPY] = ALARM_DAMAGE,
                                           [KV_REMEDY_SALVAGE] = ALARM_DAMAGE_WITHOUT_REPLICA,
                                           [KV_REMEDY_REBUILD] = ALARM_DAMAGED_FILES};
    struct buf damage = {0};
    enum kv_remedy remedy = kv_damage_get(n->kv, &damage);
    if (remedy != KV_REMEDY_NONE)
        (void)alarm_raise(out, kind[remedy], &(struct alarm_values){.detail = buf_str(&damage)});
    buf_deinit(&damage);
}

void node_storage_alarms(const struct node *n, struct alarm_list *out)
{
    raise_damage(n, out);
    if (node_scrub_is_overdue(n))
        (void)alarm_raise(out, ALARM_SCRUB_OVERDUE, NULL);

    const struct health *health = cluster_health_get(n->health);
    if (health->verdict.is_disk_stuck && !health_is_sick(health))
        (void)alarm_raise(out, ALARM_DISK_HANGS, NULL);
    else if (health->verdict.is_disk_slow && !health_is_sick(health))
        (void)alarm_raise(out, ALARM_DISK_SLOW, NULL);
    if (n->storage.disk != KV_DISK_FULL && kv_disk_room(n->kv).for_data == 0)
        (void)alarm_raise(out, ALARM_DISK_AT_RESERVE, NULL);

    /* The advice to wait would mislead while a sick node falls further behind. */
    struct kv_catch_up c = kv_catch_up_get(n->kv);
    if (is_behind(&c) && !is_returning(&c) &&
        (!health_is_sick(health) || health->verdict.is_recovering))
        (void)raise_progress(n, &c, out);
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
    struct alarm_list progress = {0};
    if (!is_behind(&c) && n->storage.progress_at != 0) {
        n->storage.progress_at = 0;
        cluster_row_del(n->cluster_view[0], CLUSTER_SPACE_NODE, CLUSTER_CATCHING_UP_KEY);
        log_line(n->log, LOG_LEVEL_NOTICE, "node.catch_up", "this node has caught up");
    }
    if (!is_behind(&c) || now < n->storage.progress_at)
        return;
    if (n->storage.progress_at == 0)
        must(cluster_row_put(n->cluster_view[0], CLUSTER_SPACE_NODE, CLUSTER_CATCHING_UP_KEY,
                             STR("1")));
    n->storage.progress_at = now + PROGRESS_USEC;
    const struct alarm *a = raise_progress(n, &c, &progress);
    log_line(n->log, LOG_LEVEL_NOTICE, "node.catch_up", "%s%.*s",
             a->kind == ALARM_ARBITER_BEHIND ? "" : "this node is ", STR_ARG(a->line));
    alarm_list_deinit(&progress);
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
    for (size_t at = 0; (row = cluster_row_next(n->cluster_view[0], CLUSTER_SPACE_NODE,
                                                CLUSTER_CATCHING_UP_KEY, &at));)
        if (!uuid_eq(&row->owner, &n->uuid))
            return &row->owner;
    return NULL;
}
