/* Backs up and restores a cluster through the admin API.  SPDX-License-Identifier: Apache-2.0
 *
 * 1. A backup appears under its name only when it is on the disk and has been read back.  Older
 *    backups are deleted only when that name is on the disk too.
 *    It has every range of every store.
 * 2. A restore reads the whole file first.  Nothing is changed if the file is damaged.
 * 3. Only one page of rows is in memory.
 * 4. A backup on the disk of a node leaves the reserve of that disk free. */
#include "ctl/backup/backup.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/disk_reserve.h"
#include "base/hex.h"
#include "base/mem.h"
#include "base/usec.h"
#include "codec/cursor.h"
#include "codec/json.h"
#include "ctl/backup/archive.h"
#include "ctl/backup/check.h"
#include "ctl/backup/dir.h"
#include "ctl/backup/ranges.h"
#include "ctl/core/json.h"
#include "ctl/core/progress.h"
#include "net/clock.h"

#define ATTEMPT_MAX 5             /* a backup starts again if a node fails during it */
#define RENEW_USEC (3 * USEC_SEC) /* after 10 s, another backup may take the ranges of this one */
#define BYTES_PER_SEC (32u << 20) /* so that clients do not notice the backup */
#define CHUNK_BYTES ((size_t)128 << 10)   /* if the node does not tell its limit */
#define CHUNK_BYTES_MAX ((size_t)1 << 20) /* the default limit of nginx */
#define UNWRITTEN_BYTES (1u << 20)        /* more than zstd holds back and adds */
#define END_LIMIT "limit: 200000"         /* routes; they take some seconds */
#define DEFAULT_DATA_DIR "/var/lib/bilrost"

/* Prints the error and returns the exit code. */
static int report_errno(const char *file, int error)
{
    fprintf(stderr, "bilrostctl: %s: %s\n", file, strerrordesc_np(error));
    return CTL_EXIT_REFUSED;
}

/* Reads the whole file.  Returns an exit code; `consequence` ends the message about a bad file. */
static int verify_archive(int fd, const char *file, const char *consequence,
                          struct ctl_backup_summary *out)
{
    int r = ctl_backup_check(fd, out);
    if (r == 0 &&
        out->stores.n == 0) { /* an older bilrostctl has written such files behind nginx */
        fprintf(stderr, "bilrostctl: %s: this backup is empty: it has no store. %s\n", file,
                consequence);
        return CTL_EXIT_DAMAGED;
    }
    if (r <= 0)
        return r ? report_errno(file, -r) : 0;
    const char *what = r == CTL_ARCHIVE_E_NOT_BACKUP
                           ? "this is not a backup of Bilrost, or only the beginning of one"
                       : r == CTL_ARCHIVE_E_VERSION ? "a newer version of Bilrost wrote this backup"
                                                    : "this backup is truncated or damaged";
    fprintf(stderr, "bilrostctl: %s: %s. %s\n", file, what, consequence);
    return CTL_EXIT_DAMAGED;
}

/* ---- backup ---- */

struct backup {
    const struct ctl_options *options;
    const char *file;
    struct ctl_archive *archive;
    struct ctl_backup_source *source;
    struct buf page;
    struct buf after; /* the parameter that asks for the next page */
    usec_t started_at, renewed_at;
    uint64_t bytes;
    int fd;
    uint64_t reserve_bytes; /* 0: the file is not on the disk of a node */
};

/* The space that must stay free beside the file.  The default directory counts too, because the
 * answer may come from another host. */
static uint64_t reserve_of(int fd, const struct codec_json *answer)
{
    struct stat file, dir;
    struct statvfs fs;
    if (fstat(fd, &file) != 0 || !S_ISREG(file.st_mode) || fstatvfs(fd, &fs) != 0)
        return 0;
    uint64_t bytes = (uint64_t)fs.f_blocks * fs.f_frsize;
    bool is_named = codec_json_u64(codec_json_get(answer, "dataDevice")) == file.st_dev &&
                    codec_json_u64(codec_json_get(answer, "dataDeviceBytes")) == bytes;
    bool is_default = stat(DEFAULT_DATA_DIR, &dir) == 0 && dir.st_dev == file.st_dev;
    return is_named || is_default ? disk_reserve_bytes(bytes) : 0;
}

/* Checks the space for each page, as the node writes to the disk too.  Returns an exit code. */
static int check_reserve(const struct backup *b)
{
    struct statvfs fs;
    if (b->reserve_bytes == 0)
        return 0;
    if (fstatvfs(b->fd, &fs) != 0)
        return report_errno(b->file, errno);
    if ((uint64_t)fs.f_bavail * fs.f_frsize >= b->reserve_bytes + b->page.n + UNWRITTEN_BYTES)
        return 0;
    fprintf(stderr,
            "bilrostctl: %s: no backup was saved, because the node needs a reserve of %llu MiB on "
            "this disk: free space, or save it on another disk\n",
            b->file, (unsigned long long)(b->reserve_bytes >> 20));
    return CTL_EXIT_REFUSED;
}

static void format_param(char out[256], const char *name, struct str value)
{
    snprintf(out, 256, "%s: %.*s", name, STR_ARG(value));
}

/* Sets the parameter `after` to the last key of the page.  Returns false if the page is malformed. */
static bool advance_cursor(struct backup *b)
{
    struct codec_cursor c = codec_cursor_of(buf_str(&b->page));
    struct str key = STR("");
    while (codec_cursor_left(&c) > 0) {
        key = codec_cursor_sized(&c);
        (void)codec_cursor_sized(&c);
    }
    b->after.n = 0;
    buf_put_str(&b->after, STR("after: "));
    hex_put(&b->after, key);
    buf_put_u8(&b->after, 0);
    return !c.bad;
}

/* Sleeps if the backup is ahead of its rate limit, and renews it on the nodes when that is due. */
static int throttle_and_renew(struct backup *b)
{
    usec_t now = net_clock_now(), due = b->started_at + b->bytes * USEC_SEC / BYTES_PER_SEC;
    if (due > now)
        usleep((useconds_t)(due - now));
    if (net_clock_now() < b->renewed_at + RENEW_USEC)
        return 0;
    b->renewed_at = net_clock_now();
    const struct ctl_backup_source *s = b->source;
    struct ctl_call renew = {"PUT", s->path, {s->id, s->founding}, STR("")};
    if (s->founding)
        return ctl_call(b->options, &renew, NULL);
    /* A range may be busy with a move. If it loses its view, a later page fails. */
    (void)ctl_call_quiet(b->options, &renew, NULL);
    return 0;
}

/* Copies all pages of a range to the archive.  Returns 0 or an exit code, which is negated if
 * another attempt cannot help. */
static int copy_range(struct backup *b, struct str store, struct str range)
{
    char name[256], id[256];
    format_param(name, "store_name", store);
    format_param(id, "range_id", range);
    b->after.n = 0;
    for (;;) {
        const char *after = b->after.n ? (const char *)b->after.p : NULL;
        int r = ctl_call(
            b->options,
            &(struct ctl_call){"GET", "/backup", {b->source->id, name, id, after}, STR("")},
            &b->page);
        if (r || b->page.n == 0)
            return r;
        if (!advance_cursor(b)) {
            fputs("bilrostctl: the node sent an invalid answer\n", stderr);
            return CTL_EXIT_PROTOCOL;
        }
        r = check_reserve(b);
        if (r)
            return -r;
        b->bytes += b->page.n;
        ctl_progress("%llu MiB are saved so far", (unsigned long long)(b->bytes >> 20));
        r = ctl_archive_put_rows(b->archive, buf_str(&b->page));
        if (r)
            return -report_errno(b->file, -r);
        r = throttle_and_renew(b);
        if (r)
            return r;
    }
}

/* Copies the ranges that POST /backup has listed.  Returns the same as copy_range. */
static int copy_ranges(struct backup *b, const struct codec_json *ranges)
{
    char last[64] = "";
    int r = 0;
    for (size_t i = 0; r == 0 && i < codec_json_count(ranges); i++) {
        const struct codec_json *one = codec_json_at(ranges, i);
        struct str store = codec_json_text(codec_json_get(one, "store"));
        if (!str_eq(store, str_of(last))) {
            str_copy(last, sizeof last, store);
            r = ctl_archive_put_store(b->archive, store);
            if (r)
                return -report_errno(b->file, -r);
        }
        r = copy_range(b, store, codec_json_text(codec_json_get(one, "id")));
    }
    return r;
}

/* Describes the backup without its ranges, as older versions read only 4096 bytes of the head. */
static struct ctl_archive *archive_begin(int fd, const struct codec_json *answer)
{
    static const char *const name[] = {"id", "createdAt", "cluster", "version"};
    struct buf head = {0};
    buf_put_u8(&head, '{');
    for (size_t i = 0; i < countof(name); i++) {
        const struct codec_json *value = codec_json_get(answer, name[i]);
        if (value)
            buf_printf(&head, "%s\"%s\":", head.n > 1 ? "," : "", name[i]);
        codec_json_print(value, &head);
    }
    buf_put_u8(&head, '}');
    struct ctl_archive *a = ctl_archive_writer_new(fd, buf_str(&head));
    buf_deinit(&head);
    return a;
}

/* The backup of a founding has only its ranges with rows.  Returns an exit code. */
static int check_complete(const struct backup *b, const struct codec_json *description)
{
    struct str store = ctl_backup_incomplete_store(description);
    if (!store.p || b->source->founding)
        return 0;
    fprintf(stderr, "bilrostctl: the answer of the node lacks ranges of %.*s\n", STR_ARG(store));
    return CTL_EXIT_PROTOCOL;
}

/* Takes a backup and writes the file.  Returns 0 or an exit code, which is negated if another
 * attempt cannot help. */
static int try_backup(struct backup *b)
{
    char why[CODEC_JSON_ERROR_MAX];
    struct buf description = {0};
    struct ctl_backup_source *s = b->source;
    int r = ctl_call(b->options,
                     &(struct ctl_call){"POST", s->path, {s->founding, s->survivor}, STR("")},
                     &description);
    if (r) {
        buf_deinit(&description);
        return -r; /* the node has already retried */
    }
    struct codec_json *j = codec_json_parse(buf_str(&description), why);
    snprintf(s->id, sizeof s->id, "backup_id: %.*s",
             STR_ARG(codec_json_text(codec_json_get(j, "id"))));
    b->archive = archive_begin(b->fd, j);
    b->reserve_bytes = reserve_of(b->fd, j);
    b->started_at = b->renewed_at = net_clock_now();
    b->bytes = 0;
    r = check_complete(b, j);
    r = r ? r : copy_ranges(b, codec_json_get(j, "ranges"));
    if (r == 0) {
        r = ctl_archive_end(b->archive);
        r = r ? -report_errno(b->file, -r) : 0;
    }
    b->archive = ctl_archive_free(b->archive);
    /* Otherwise the nodes keep deleted rows for a minute, and delay the next backup. */
    struct ctl_call end = {"DELETE", s->path, {s->id}, STR("")};
    if (r != CTL_EXIT_UNAVAILABLE && !s->founding &&
        ctl_call_quiet(b->options, &end, NULL) == CTL_EXIT_PROTOCOL && r > 0)
        r = -r; /* a proxy spoils each request */
    codec_json_free(j);
    buf_deinit(&description);
    return r;
}

/* Repeats a failed backup from the start, except on standard output.  Returns an exit code. */
static int backup_to_fd(const struct ctl_options *o, struct ctl_backup_source *source,
                        const char *file, int fd)
{
    struct backup b = {.options = o, .source = source, .file = file, .fd = fd};
    bool is_file = strcmp(file, "-") != 0;
    int r = 1;
    for (int i = 0; r > 0 && i < ATTEMPT_MAX; i++) {
        if (i > 0 && !is_file) {
            fputs("bilrostctl: the backup is incomplete: begin it again\n", stderr);
            break;
        }
        if (i > 0) {
            fputs("bilrostctl: beginning the backup again\n", stderr);
            if (ftruncate(fd, 0) || lseek(fd, 0, SEEK_SET) < 0)
                r = -report_errno(file, errno);
        }
        r = r < 0 ? r : try_backup(&b);
    }
    buf_deinit(&b.page);
    buf_deinit(&b.after);
    return r < 0 ? -r : r;
}

/* Tells the cluster, for `status`.  The backup is valid even if the node rejects this. */
static void report_saved(const struct ctl_options *o)
{
    (void)ctl_call_quiet(o, &(struct ctl_call){"PUT", "/backup/saved", {0}, STR("")}, NULL);
}

static int backup_to_stdout(const struct ctl_options *o)
{
    int r = backup_to_fd(o, &(struct ctl_backup_source){.path = "/backup"}, "-", STDOUT_FILENO);
    if (r == 0)
        report_saved(o);
    return r;
}

/* Makes the name of a file durable.  Returns an exit code. */
static int sync_parent(const char *file)
{
    char *copy = mem_dup_text(file);
    char *slash = strrchr(copy, '/');
    if (slash)
        slash[1] = 0;
    const char *dir = slash ? copy : ".";
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC), r = 0;
    /* A directory may be writable but not readable, and some file systems cannot sync one. */
    if (fd < 0 && errno == EACCES)
        sync();
    else if (fd < 0 || (fsync(fd) && errno != EINVAL))
        r = report_errno(dir, errno);
    if (fd >= 0)
        close(fd);
    mem_free(copy);
    return r;
}

/* Syncs and verifies the file `part`, and renames it.  Returns an exit code. */
static int commit_file(int fd, const char *part, const char *file)
{
    struct ctl_backup_summary summary = {0};
    if (fsync(fd))
        return report_errno(file, errno);
    (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED); /* read the disk, not the cache */
    int r = verify_archive(fd, part, "No backup was saved", &summary);
    if (r == 0)
        r = rename(part, file) ? report_errno(file, errno) : sync_parent(file);
    if (r == 0)
        printf("saved and verified %s: %.*s", file, STR_ARG(buf_str(&summary.text)));
    ctl_backup_summary_deinit(&summary);
    return r;
}

/* A second backup must not empty the file that the first one has just verified or renamed. Returns
 * the descriptor, or prints an error. */
static int part_open(const char *path)
{
    struct stat own, named;
    /* Messages and client identifiers are not for other users. */
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd >= 0 && ((flock(fd, LOCK_EX | LOCK_NB) && errno == EWOULDBLOCK) || fstat(fd, &own) ||
                    stat(path, &named) || own.st_ino != named.st_ino))
        fprintf(stderr, "bilrostctl: %s: another backup writes this file\n", path);
    else if (fd < 0 || ftruncate(fd, 0))
        (void)report_errno(path, errno);
    else
        return fd;
    if (fd >= 0)
        close(fd);
    return -1;
}

/* Writes FILE.part, and renames it when it is complete. */
int ctl_backup_save(const struct ctl_options *o, struct ctl_backup_source *source, const char *file)
{
    /* As root, the rename would put the backup in place of a device such as /dev/null. */
    struct stat old;
    if (stat(file, &old) == 0 && !S_ISREG(old.st_mode) && !S_ISDIR(old.st_mode)) {
        fprintf(stderr, "bilrostctl: %s is not a regular file; - writes to standard output\n",
                file);
        return CTL_EXIT_USAGE;
    }

    struct buf part = {0};
    buf_printf(&part, "%s.part", file);
    buf_put_u8(&part, 0);
    const char *path = (const char *)part.p;
    int fd = part_open(path);
    int r = fd < 0 ? CTL_EXIT_REFUSED : backup_to_fd(o, source, file, fd);
    r = r ? r : commit_file(fd, path, file);
    if (r != 0 && fd >= 0)
        (void)unlink(path);
    if (fd >= 0)
        close(fd);
    buf_deinit(&part);
    return r;
}

static int backup_to_file(const struct ctl_options *o, const char *file)
{
    int r = ctl_backup_save(o, &(struct ctl_backup_source){.path = "/backup"}, file);
    if (r == 0)
        report_saved(o);
    return r;
}

static int backup_and_prune(const struct ctl_options *o, const char *file, const char *keep)
{
    struct stat st;
    struct buf path = {0};
    uint64_t count = UINT64_MAX;
    bool is_dir = stat(file, &st) == 0 && S_ISDIR(st.st_mode);
    if (keep && (!is_dir || !str_to_u64(str_of(keep), &count) || count == 0)) {
        fputs("bilrostctl: the number of backups to keep must be positive, and needs a directory\n",
              stderr);
        return CTL_EXIT_USAGE;
    }
    if (strcmp(file, "-") == 0)
        return backup_to_stdout(o);
    if (!is_dir)
        return backup_to_file(o, file);
    ctl_backup_dir_new_path(file, net_clock_wall() / USEC_MSEC, &path);
    buf_put_u8(&path, 0);
    int r = backup_to_file(o, (const char *)path.p);
    int e = r == 0 && keep ? ctl_backup_dir_prune(file, count, (const char *)path.p) : 0;
    buf_deinit(&path);
    return e ? report_errno(file, -e) : r;
}

/* Nobody watches a timer, so the cluster raises an alarm. If the report does not arrive, the backup
 * becomes overdue. */
int ctl_backup(const struct ctl_options *o, const char *file, const char *keep)
{
    char period[256];
    int r = backup_and_prune(o, file, keep);
    format_param(period, "period_seconds", str_of(o->period_sec));
    struct ctl_call report = {
        "PUT",
        "/backup/timed",
        {r ? "failed: true" : "failed: false", o->period_sec[0] ? period : NULL},
        STR("")};
    if (o->period_sec[0] || keep)
        (void)ctl_call_quiet(o, &report, NULL);
    return r;
}

/* ---- restore ---- */

static int send_part(const struct ctl_options *o, const char *id, size_t chunk_bytes,
                     const struct ctl_archive_part *part)
{
    char name[256];
    struct str rest = part->rows;
    struct buf answer = {0};
    int r = 0;
    format_param(name, "store_name", part->store);
    while (r == 0 && rest.n > 0) {
        size_t n = rest.n < chunk_bytes ? rest.n : chunk_bytes;
        struct ctl_call c = {"PUT", "/restore", {id, name}, str_view(rest.p, n)};
        r = ctl_call(o, &c, &answer);
        rest = str_view(rest.p + n, rest.n - n);
    }
    buf_deinit(&answer);
    return r;
}

/* The answers of 0.2.0 lack "ended", and it takes no limit.  That shows only when the restore has begun, and
 * giving up then would leave the cluster without its data. */
static int restore_end(const struct ctl_options *o, const char *id, bool has_rounds)
{
    struct ctl_call call = {"PUT", "/restore/end", {id, has_rounds ? END_LIMIT : NULL}, STR("")};
    struct codec_json *answer = NULL;
    int r = ctl_call_json(o, &call, &answer);
    for (unsigned round = 1; r == 0 && has_rounds && !codec_json_bool(GET(answer, "ended"));
         round++) {
        ctl_progress("removing former subscriptions, round %u", round);
        r = ctl_call_json(o, &call, &answer);
    }
    codec_json_free(answer);
    return r;
}

static void restore_show_progress(int fd)
{
    struct stat file;
    if (fstat(fd, &file) == 0 && file.st_size > 0)
        ctl_progress("%d %% of the backup are restored",
                     (int)(lseek(fd, 0, SEEK_CUR) * 100 / file.st_size));
}

/* Begins a restore of these stores, sends all rows and ends it.  Returns an exit code. */
static int send_archive(const struct ctl_options *o, int fd, const char *file, struct str stores)
{
    char id[64], why[CODEC_JSON_ERROR_MAX];
    struct ctl_archive_part part;
    struct buf answer = {0};
    char names[256];
    format_param(names, "store_name", stores);
    struct ctl_call begin = {"POST", "/restore", {"confirm: replaces-all", names}, STR("")};
    int r = ctl_call(o, &begin, &answer), next = 0;
    if (r) {
        buf_deinit(&answer);
        return r;
    }
    struct codec_json *j = codec_json_parse(buf_str(&answer), why);
    snprintf(id, sizeof id, "restore_id: %.*s", STR_ARG(codec_json_text(codec_json_get(j, "id"))));
    size_t body_max = (size_t)codec_json_u64(codec_json_get(j, "maxContentLength"));
    body_max = body_max < CHUNK_BYTES_MAX ? body_max : CHUNK_BYTES_MAX;
    struct ctl_archive *a = ctl_archive_reader_new(fd);
    while (r == 0 && (next = ctl_archive_next(a, &part)) == 0) {
        restore_show_progress(fd);
        r = part.store.n > 0 ? send_part(o, id, body_max ? body_max : CHUNK_BYTES, &part) : 0;
    }
    if (r == 0 && next != CTL_ARCHIVE_E_END)
        r = report_errno(file,
                         next < 0 ? -next : EIO); /* the file has changed since it was checked */
    if (r == 0)
        r = restore_end(o, id, GET(j, "ended") != NULL);
    if (r)
        fputs("bilrostctl: the restore is incomplete, and the cluster accepts no persistent "
              "sessions and retained messages until it is repeated\n",
              stderr);
    ctl_archive_free(a);
    codec_json_free(j);
    buf_deinit(&answer);
    return r;
}

/* Copies standard input to a file without a name, because a restore reads it twice. */
static int spool_stdin(void)
{
    const char *dir = getenv("TMPDIR");
    uint8_t piece[65536];
    int fd = open(dir ? dir : "/var/tmp", O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    for (ssize_t n = 1; fd >= 0 && n != 0;) {
        n = read(STDIN_FILENO, piece, sizeof piece);
        if (n < 0 || write(fd, piece, (size_t)n) != n) {
            close(fd);
            return -1;
        }
    }
    return fd;
}

int ctl_restore(const struct ctl_options *o, const char *file)
{
    int fd = strcmp(file, "-") == 0 ? spool_stdin() : open(file, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return report_errno(file, errno);
    struct ctl_backup_summary summary = {0};
    int r = verify_archive(fd, file, "Nothing was changed", &summary);
    if (r == 0)
        r = lseek(fd, 0, SEEK_SET) < 0 ? report_errno(file, errno)
                                       : send_archive(o, fd, file, buf_str(&summary.stores));
    if (r == 0)
        printf("restored %s: %.*s", file, STR_ARG(buf_str(&summary.text)));
    ctl_backup_summary_deinit(&summary);
    close(fd);
    return r;
}
