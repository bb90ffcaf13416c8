/* Remembers when the last backup was saved.  SPDX-License-Identifier: Apache-2.0
 *
 * A cluster keeps the time in a shared row.  A node without a cluster keeps it as the modification
 * time of an empty file, which needs no space on the disk. */
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "api/cluster/cluster_priv.h"
#include "cluster/cluster.h"

#define ROW_KEY STR("backup.saved")

static bool format_path(const struct api *api, char out[PATH_MAX])
{
    const char *dir = api->conf.data_path;
    return dir && snprintf(out, PATH_MAX, "%s/LAST_BACKUP", dir) < PATH_MAX;
}

static bool record(const struct api *api)
{
    char text[PATH_MAX];
    if (api->conf.cluster_view) {
        snprintf(text, sizeof text, "%llu", (unsigned long long)(api_wall_time(api) / USEC_SEC));
        return cluster_row_put(api->conf.cluster_view, CLUSTER_SPACE_SETTING, ROW_KEY,
                               str_of(text));
    }
    int fd = format_path(api, text) ? open(text, O_WRONLY | O_CREAT | O_CLOEXEC, 0600) : -1;
    if (fd < 0)
        return false;
    bool is_recorded = futimens(fd, NULL) == 0;
    close(fd);
    return is_recorded;
}

void api_backup_saved(struct api_request *req)
{
    if (record(req->api))
        api_reply_text(req, 200, "OK");
    else
        api_reply_text(req, 409, "this node cannot write to a data directory");
}

/* Seconds since 1970; 0: no backup is known. */
static uint64_t saved_at(const struct api *api)
{
    char path[PATH_MAX];
    struct stat st;
    uint64_t sec;
    if (!api->conf.cluster_view)
        return format_path(api, path) && stat(path, &st) == 0 ? (uint64_t)st.st_mtime : 0;
    const struct cluster_row *row =
        cluster_row_find(api->conf.cluster_view, CLUSTER_SPACE_SETTING, ROW_KEY, NULL);
    return row && str_to_u64(row->value, &sec) ? sec : 0;
}

void api_put_last_backup(const struct api *api, struct buf *b)
{
    uint64_t at = saved_at(api), now = api_wall_time(api) / USEC_SEC;
    api_put_object(b, "lastBackup");
    if (at > 0) {
        api_put_number(b, "savedAt", at * 1000);
        api_put_number(b, "secondsAgo", now > at ? now - at : 0);
    }
    buf_put_u8(b, '}');
}
