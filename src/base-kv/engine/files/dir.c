/* The data directory of a node.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The files are created in the order LOCK, NODE, FORMAT. A directory without FORMAT was not
 * finished and is created again.
 *
 * D1 NODE is replaced as a whole.
 * D2 The epoch grows with every open, and is on disk before the open succeeds.
 * D3 Nothing is written into a directory of another owner or of a newer format. */
#include "engine/dir.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>

#include "base/crc.h"
#include "base/err.h"
#include "base/mem.h"
#include "base/usec.h"
#include "codec/record.h"

#define FORMAT_TEXT "bilrost-data "
#define HOLD_FILE "HOLD_FORMAT"
#define FILE_MAX 4096u /* upper bound only: FORMAT and NODE are far smaller */
#define CLUSTER_MAX 255u
#define PATH_BYTES 4096u

enum { KIND_NODE = 1 }; /* disk format */
/* TAG_OLDEST_FORMAT counts from FORMAT_UNMARKED. Each version writes NODE at its start, with at most its own
 * format; the versions before that tag omit it. */
enum { TAG_NODE = 1, TAG_CLUSTER, TAG_EPOCH, TAG_OLDEST_FORMAT };

struct engine_dir {
    char *path;
    struct engine_fs fs;
    struct engine_file *lock;
    struct uuid node;
    struct str_owned cluster;
    uint64_t epoch;
    unsigned format;
    pthread_mutex_t mutex; /* for FORMAT and NODE, and the next two fields */
    unsigned raised_format;
    unsigned formats_since; /* that the oldest version on these data did not know */
    uint64_t reserve_bytes;
    uint64_t released_bytes; /* of the reserve, for this start on a full disk */
};

/* Advice for a directory whose owner cannot be read any more. */
#define DAMAGED_HINT "; run bilrostctl store salvage DATA_DIR, or restore a copy of the directory"

static void explain(struct buf *why, const char *path, const char *what)
{
    if (why != NULL)
        buf_printf(why, "%s: %s", path, what);
}

static int read_file(const struct engine_dir *d, const char *name, struct buf *out)
{
    char path[PATH_BYTES];
    if (snprintf(path, sizeof path, "%s/%s", d->path, name) >= (int)sizeof path)
        return -ENAMETOOLONG;
    return err_trace(engine_fs_read_file(d->fs, path, FILE_MAX, out));
}

/* Checks the version in the file FORMAT. Returns 0, -errno (-ENOENT: no such file), or an
 * outcome. */
static int read_format(struct engine_dir *d, struct buf *why)
{
    struct buf b = {0};
    uint64_t v;
    int r = read_file(d, "FORMAT", &b);
    struct str s = buf_str(&b);
    if (r == 0) {
        bool is_ours = str_has_prefix(s, STR(FORMAT_TEXT)) && s.p[s.n - 1] == '\n';
        s = is_ours ? str_view(s.p + sizeof FORMAT_TEXT - 1, s.n - sizeof FORMAT_TEXT) : STR("");
        if (!is_ours || !str_to_u64(s, &v) || v == 0) {
            explain(why, d->path, "the file FORMAT is damaged" DAMAGED_HINT);
            r = ENGINE_DIR_E_DAMAGED;
        } else if (v > ENGINE_DIR_FORMAT) {
            explain(why, d->path,
                    "a newer version wrote the data; install that version or a later one");
            r = ENGINE_DIR_E_NEWER;
        } else {
            d->format = (unsigned)v;
        }
    }
    buf_deinit(&b);
    return r;
}

/* Reads the file NODE: the ids of the node and its cluster, and the epoch of its last start. */
static int read_node(struct engine_dir *d, struct buf *why)
{
    struct buf b = {0};
    int r = read_file(d, "NODE", &b);
    if (r < 0) {
        buf_deinit(&b);
        return r;
    }
    struct codec_cursor c = codec_cursor_of(buf_str(&b));
    uint32_t crc = codec_cursor_u32(&c);
    uint8_t kind, version;
    bool is_valid = !c.bad && crc == crc_update(0, c.p, codec_cursor_left(&c));
    codec_record_head(&c, &kind, &version);
    is_valid = is_valid && !c.bad && kind == KIND_NODE;
    str_free(&d->cluster);
    d->formats_since = FORMAT_NEWEST - FORMAT_UNMARKED;
    for (struct codec_field f; is_valid && codec_record_next(&c, &f);) {
        if (f.tag == TAG_NODE && f.is_bytes)
            (void)uuid_of_bytes(f.bytes, &d->node);
        else if (f.tag == TAG_CLUSTER && f.bytes.n > 0 && d->cluster.p == NULL)
            d->cluster = str_dup(f.bytes);
        else if (f.tag == TAG_EPOCH && !f.is_bytes)
            d->epoch = f.u64;
        else if (f.tag == TAG_OLDEST_FORMAT && !f.is_bytes)
            d->formats_since = (unsigned)usec_until(f.u64, FORMAT_NEWEST - FORMAT_UNMARKED);
    }
    if (!is_valid || c.bad || uuid_is_zero(&d->node)) {
        explain(why, d->path, "the file NODE is damaged" DAMAGED_HINT);
        r = ENGINE_DIR_E_DAMAGED;
    }
    buf_deinit(&b);
    return r;
}

static int write_node(struct engine_dir *d)
{
    struct buf rec = {0}, b = {0};
    codec_record_begin(&rec, KIND_NODE, 1);
    codec_record_bytes(&rec, TAG_NODE, str_view(d->node.b, sizeof d->node.b));
    if (d->cluster.n > 0)
        codec_record_bytes(&rec, TAG_CLUSTER, d->cluster.view);
    codec_record_u64(&rec, TAG_EPOCH, d->epoch);
    if (engine_dir_oldest_format(d) > FORMAT_UNMARKED)
        codec_record_u64(&rec, TAG_OLDEST_FORMAT, engine_dir_oldest_format(d) - FORMAT_UNMARKED);
    buf_put_u32(&b, crc_update(0, rec.p, rec.n));
    buf_put_str(&b, buf_str(&rec));
    int r = engine_fs_replace(d->fs, d->path, "NODE", buf_str(&b));
    buf_deinit(&rec);
    buf_deinit(&b);
    return err_trace(r);
}

/* Old data that bilrost-setup put aside.  They stay in the directory if it is a disk of its own. */
#define OLD_DATA_PREFIX "before-"

/* Checks that a directory without FORMAT may be used. It may contain only old data that were put
 * aside, and files left by an interrupted creation. */
static int check_empty(struct engine_dir *d, struct buf *why)
{
    static const char *const allowed[] = {"LOCK",       "NODE",    "NODE.new",
                                          "FORMAT.new", HOLD_FILE, "lost+found"};
    struct buf names = {0};
    int r = d->fs.ops->list(d->fs.arg, d->path, &names);
    for (size_t at = 0; r == 0 && at < names.n;) {
        const char *name = (const char *)names.p + at;
        at += strlen(name) + 1;
        bool is_allowed = strncmp(name, OLD_DATA_PREFIX, sizeof OLD_DATA_PREFIX - 1) == 0;
        for (size_t i = 0; i < countof(allowed); i++)
            is_allowed = is_allowed || strcmp(name, allowed[i]) == 0;
        if (!is_allowed) {
            explain(
                why, d->path,
                "the directory is not empty and is no data directory of Bilrost; choose or create "
                "an empty one");
            r = ENGINE_DIR_E_STRANGE;
        }
    }
    buf_deinit(&names);
    return r;
}

static int lock_dir(struct engine_dir *d, struct buf *why)
{
    char path[PATH_BYTES];
    if (snprintf(path, sizeof path, "%s/LOCK", d->path) >= (int)sizeof path)
        return -ENAMETOOLONG;
    int r = d->fs.ops->open(d->fs.arg, path, ENGINE_FS_WRITE, &d->lock);
    if (r < 0) {
        d->lock = NULL;
        return err_trace(r);
    }
    r = d->fs.ops->lock(d->lock);
    if (r == -EWOULDBLOCK) {
        explain(why, d->path, "another process is using it");
        r = ENGINE_DIR_E_LOCKED;
    }
    return r;
}

static int write_format(const struct engine_dir *d, unsigned format)
{
    char text[64];
    int n = snprintf(text, sizeof text, FORMAT_TEXT "%u\n", format);
    return engine_fs_replace(d->fs, d->path, "FORMAT", str_view(text, (size_t)n));
}

/* Writes NODE and then FORMAT, which marks the directory as complete. */
static int init_new_dir(struct engine_dir *d, const struct engine_dir_conf *conf)
{
    d->node = uuid_is_zero(&conf->node) ? uuid_from_random(conf->random) : conf->node;
    str_set(&d->cluster, conf->cluster);
    d->epoch = conf->epoch_min > 1 ? conf->epoch_min : 1;
    d->format = ENGINE_DIR_FORMAT_FIRST;
    int r = write_node(d);
    if (r == 0)
        r = write_format(d, d->format);
    return err_trace(r);
}

/* Reads NODE and checks that node id and cluster name are the expected ones. */
static int check_owner(struct engine_dir *d, const struct engine_dir_conf *conf, struct buf *why)
{
    int r = read_node(d, why);
    if (r == -ENOENT) {
        explain(why, d->path, "the file NODE is missing" DAMAGED_HINT);
        return ENGINE_DIR_E_DAMAGED;
    }
    if (r != 0)
        return r;
    if (!uuid_is_zero(&conf->node) && !uuid_eq(&conf->node, &d->node)) {
        explain(why, d->path, "the data belong to another node; each node needs its own directory");
        return ENGINE_DIR_E_FOREIGN;
    }
    if (conf->cluster.n > 0 && d->cluster.n > 0 && !str_eq(conf->cluster, d->cluster.view)) {
        if (why != NULL)
            buf_printf(why,
                       "%s: the data belong to the cluster \"%.*s\", not to \"%.*s\"; correct the "
                       "name of the cluster or the directory",
                       d->path, STR_ARG(d->cluster), STR_ARG(conf->cluster));
        return ENGINE_DIR_E_FOREIGN;
    }
    return 0;
}

/* For an existing directory: checks its owner and stores a higher epoch. */
static int start_next_epoch(struct engine_dir *d, const struct engine_dir_conf *conf,
                            struct buf *why)
{
    int r = check_owner(d, conf, why);
    if (r != 0)
        return r;
    if (conf->cluster.n > 0 && d->cluster.n == 0)
        d->cluster = str_dup(conf->cluster);
    d->epoch++;
    if (d->epoch < conf->epoch_min)
        d->epoch = conf->epoch_min;
    return err_trace(write_node(d));
}

/* Gives the space of RESERVE back if the disk is full.  Otherwise a node that was killed could not
 * start: it must write its new epoch, and LevelDB new files.  Returns whether it is full. */
static bool release_reserve_if_full(struct engine_dir *d, const struct engine_dir_conf *conf)
{
    char path[PATH_BYTES];
    int64_t space = d->fs.ops->space(d->fs.arg, d->path);
    if (space < 0 || (uint64_t)space >= conf->reserve_bytes)
        return false;
    if (snprintf(path, sizeof path, "%s/RESERVE", d->path) >= (int)sizeof path ||
        d->fs.ops->unlink(d->fs.arg, path) != 0)
        return true;
    (void)d->fs.ops->dirsync(d->fs.arg, d->path); /* now the file system can use the blocks */
    int64_t released = d->fs.ops->space(d->fs.arg, d->path) - space;
    d->released_bytes = released > 0 ? (uint64_t)released : 0;
    log_line(conf->log, LOG_LEVEL_WARN, "engine.dir.reserve",
             "the disk of %s is full. This node starts with its reserve, and then refuses writes "
             "until there is space",
             d->path);
    return true;
}

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* On a small disk, the reserve takes a quarter of the free space.  After a start on a full disk it
 * takes back what it gave, except a little for the file system.  Returns 0 or -errno. */
static int grow_reserve(const struct engine_dir *d, struct engine_file *f)
{
    int64_t space = d->fs.ops->space(d->fs.arg, d->path), size = d->fs.ops->size(f);
    if (space < 0 || size < 0)
        return (int)(space < 0 ? space : size);
    uint64_t has = (uint64_t)size, available = (uint64_t)space + has;
    uint64_t regained = smaller(d->released_bytes, available - available / 64);
    uint64_t want = smaller(d->reserve_bytes, regained > available / 4 ? regained : available / 4);
    bool is_worthwhile = want > has + has / 8 || (want == d->reserve_bytes && want > has);
    return is_worthwhile ? d->fs.ops->allocate(f, want) : 0;
}

/* Ignores failures: the next call tries again. */
void engine_dir_keep_reserve(const struct engine_dir *d)
{
    char path[PATH_BYTES];
    struct engine_file *f;
    if (d->reserve_bytes == 0 ||
        snprintf(path, sizeof path, "%s/RESERVE", d->path) >= (int)sizeof path ||
        d->fs.ops->open(d->fs.arg, path, ENGINE_FS_WRITE, &f) < 0)
        return;
    (void)grow_reserve(d, f);
    d->fs.ops->close(f);
}

static int open_dir(struct engine_dir *d, const struct engine_dir_conf *conf, struct buf *why)
{
    int r = engine_fs_mkdir(d->fs, d->path);
    if (r < 0)
        return err_trace(r);
    r = read_format(d, why);
    bool is_new = r == -ENOENT;
    if (is_new)
        r = check_empty(d, why);
    if (r == 0)
        r = lock_dir(d, why);
    if (r != 0)
        return r;
    bool is_full = !is_new && release_reserve_if_full(d, conf);
    r = is_new ? init_new_dir(d, conf) : start_next_epoch(d, conf, why);
    d->reserve_bytes = conf->reserve_bytes;
    if (r == 0 && !is_full)
        engine_dir_keep_reserve(d);
    return r;
}

static struct engine_dir *dir_new(struct engine_fs fs, const char *path)
{
    struct engine_dir *d = mem_new(sizeof *d);
    d->fs = fs;
    pthread_mutex_init(&d->mutex, NULL);
    d->path = mem_dup_text(path);
    return d;
}

int engine_dir_open(const struct engine_dir_conf *conf, struct engine_dir **out,
                    struct buf *out_why)
{
    must(conf->cluster.n <= CLUSTER_MAX);
    struct engine_dir *d = dir_new(conf->fs, conf->path);
    int r = open_dir(d, conf, out_why);
    if (r != 0) {
        engine_dir_close(d);
        return r;
    }
    *out = d;
    return 0;
}

/* Opens and locks an existing directory without starting a new epoch. */
int engine_dir_peek(struct engine_fs fs, const char *path, struct engine_dir **out,
                    struct buf *out_why)
{
    struct engine_dir *d = dir_new(fs, path);
    int r = read_format(d, out_why);
    if (r == 0)
        r = lock_dir(d, out_why);
    if (r == 0)
        r = read_node(d, out_why);
    if (r != 0) {
        engine_dir_close(d);
        return r;
    }
    *out = d;
    return 0;
}

int engine_dir_read_node_id(struct engine_fs fs, const char *path, struct uuid *out,
                            struct buf *out_why)
{
    struct engine_dir *d = dir_new(fs, path);
    int r = read_format(d, out_why);
    if (r == 0)
        r = read_node(d, out_why);
    if (r == 0)
        *out = d->node;
    engine_dir_close(d);
    return r;
}

int engine_dir_check(const struct engine_dir_conf *conf, struct engine_dir_found *out,
                     struct buf *out_why)
{
    struct engine_dir *d = dir_new(conf->fs, conf->path);
    int r = read_format(d, out_why);
    if (r == -ENOENT)
        r = check_empty(d, out_why);
    else if (r == 0)
        r = check_owner(d, conf, out_why);
    *out = (struct engine_dir_found){d->format, d->node, d->cluster.n > 0};
    engine_dir_close(d);
    return r;
}

struct engine_dir *engine_dir_close(struct engine_dir *d)
{
    if (d == NULL)
        return NULL;
    if (d->lock != NULL)
        d->fs.ops->close(d->lock);
    str_free(&d->cluster);
    pthread_mutex_destroy(&d->mutex);
    mem_free(d->path);
    return mem_free(d);
}

struct uuid engine_dir_node(const struct engine_dir *d)
{
    return d->node;
}

unsigned engine_dir_format(const struct engine_dir *d)
{
    return d->format;
}

int engine_dir_format_raise(struct engine_dir *d, unsigned format)
{
    pthread_mutex_lock(&d->mutex);
    d->raised_format = format;
    int r = write_format(d, format);
    pthread_mutex_unlock(&d->mutex);
    return err_trace(r);
}

/* root may have created the file so that this process cannot read it. */
bool engine_dir_has_hold(const struct engine_dir *d)
{
    struct buf content = {0};
    int r = read_file(d, HOLD_FILE, &content);
    buf_deinit(&content);
    return r != -ENOENT;
}

int engine_dir_set_hold(const struct engine_dir *d, bool is_held)
{
    if (is_held)
        return err_trace(engine_fs_replace(d->fs, d->path, HOLD_FILE, STR("")));

    char path[PATH_BYTES];
    if (snprintf(path, sizeof path, "%s/" HOLD_FILE, d->path) >= (int)sizeof path)
        return -ENAMETOOLONG;
    int r = d->fs.ops->unlink(d->fs.arg, path);
    return err_trace(r == 0 || r == -ENOENT ? d->fs.ops->dirsync(d->fs.arg, d->path) : r);
}

enum format engine_dir_oldest_format(const struct engine_dir *d)
{
    return FORMAT_NEWEST - d->formats_since;
}

int engine_dir_mark_upgraded(struct engine_dir *d, enum format from)
{
    pthread_mutex_lock(&d->mutex);
    d->formats_since = FORMAT_NEWEST - from;
    int r = write_node(d);
    pthread_mutex_unlock(&d->mutex);
    return err_trace(r);
}

static bool is_damage(int result)
{
    return result > 0 || result == -ENOENT || result == -EIO;
}

int engine_dir_scrub(struct engine_dir *d)
{
    struct engine_dir *found = dir_new(d->fs, d->path);
    pthread_mutex_lock(&d->mutex);
    unsigned format = d->raised_format != 0 ? d->raised_format : d->format;
    int r = read_format(found, NULL);
    bool lacks_format = is_damage(r) || (r == 0 && found->format != format);
    bool lacks_node = is_damage(read_node(found, NULL));
    r = lacks_node ? write_node(d) : 0;
    if (r == 0 && lacks_format)
        r = write_format(d, format);
    pthread_mutex_unlock(&d->mutex);
    engine_dir_close(found);
    return r < 0 ? r : lacks_node + lacks_format;
}

/* The next start takes the epoch from the clock, and the name and the format from the cluster. */
bool engine_dir_mend(struct engine_fs fs, const char *path, struct uuid node)
{
    struct engine_dir *d = dir_new(fs, path);
    bool is_mended = false;
    int r = read_format(d, NULL);
    if (r != ENGINE_DIR_E_NEWER && !uuid_is_zero(&node) && lock_dir(d, NULL) == 0) {
        d->node = node;
        d->format = r == 0 ? d->format : ENGINE_DIR_FORMAT_FIRST;
        is_mended = engine_dir_scrub(d) > 0;
    }
    engine_dir_close(d);
    return is_mended;
}

uint64_t engine_dir_epoch(const struct engine_dir *d)
{
    return d->epoch;
}

int engine_dir_ensure_subdir(struct engine_dir *d, const char *sub, char **out)
{
    struct buf b = {0};
    buf_printf(&b, "%s/%s", d->path, sub);
    buf_put_u8(&b, 0);
    int r = engine_fs_mkdir(d->fs, (const char *)b.p);
    if (r < 0) {
        buf_deinit(&b);
        return err_trace(r);
    }
    *out = (char *)b.p;
    return 0;
}
