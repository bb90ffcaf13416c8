/* A disk in memory with configurable faults.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Each file has two contents: `now`, which readers see, and `disk`, which survives a power loss.
 * fdatasync copies `now` to `disk`. A crash goes through the sectors that differ and keeps one of
 * the two by chance.
 *
 * A failed fdatasync behaves as on ext4 and XFS. The pages that did not reach the disk count as
 * clean: readers still see the new content, also after a restart of the process; the next fdatasync
 * succeeds without writing them; a crash brings back the old content.
 *
 * Names are journaled, as in common file systems: dirsync makes all changes durable, and a crash
 * keeps a random prefix of the later changes. With has_loose_names only the guarantees of POSIX
 * hold: dirsync covers only the names directly in its directory, and a crash keeps or loses every
 * other change by chance.
 *
 * M1 After power_off nothing changes until the crash.
 * M2 Synced data survive a crash.
 *
 * This is not a complete POSIX file system: directories are prefixes of names, and a directory that
 * was never created counts as existing. */
#include "support/faulty_disk.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>

#include "base/list.h"
#include "base/mem.h"
#include "support/chance.h"

#define SECTOR 512u /* the unit in which disks tear writes */
#define PAGE 4096u  /* the unit in which a page cache is clean or dirty */

struct inode { /* the content of a file, independent of its names */
    struct list link;
    struct buf now, disk; /* the content that readers see; the content that survives a crash */
    /* One byte for each page: 1 when a failed sync marked it clean. Pages beyond the end are not
     * lost. */
    struct buf lost_pages;
    uint64_t now_end, disk_end; /* nothing was written at or after these offsets */
    /* `now` and `disk` differ only in this range, unless their sizes differ */
    uint64_t dirty_from, dirty_to;
    unsigned refs; /* counts names now, names on disk, and open files */
    bool is_locked, is_unreadable;
    uint64_t unreadable_from;
};

struct name {
    struct list link;
    char *path;
    struct inode *now, *disk; /* NULL: no file has this name */
    bool is_dir;
};

struct change { /* a change of one name, or of two at once (rename) */
    struct name *name[2];
    struct inode *to[2];
};

struct engine_fs_mem {
    pthread_mutex_t mutex;
    struct list inodes, names;
    struct change *change; /* changes of names that are not yet on disk, in order */
    size_t change_count, change_cap;
    struct engine_fs_mem_fault fault;
    /* ops counts changing operations. generation grows with each crash or kill; files opened in an
     * older one are stale. */
    uint64_t ops, generation;
    bool is_off; /* the power has failed */
    struct rng rng;
};

struct engine_file {
    struct engine_fs_mem *m;
    struct inode *inode;
    uint64_t generation;
    bool has_lock;
};

struct engine_fs_mem *engine_fs_mem_new(uint64_t seed)
{
    struct engine_fs_mem *m = mem_new(sizeof *m);
    pthread_mutex_init(&m->mutex, NULL);
    list_init(&m->inodes);
    list_init(&m->names);
    rng_init(&m->rng, seed);
    return m;
}

static void inode_unref(struct inode *n)
{
    if (n == NULL || --n->refs > 0)
        return;
    list_del(&n->link);
    buf_deinit(&n->now);
    buf_deinit(&n->disk);
    buf_deinit(&n->lost_pages);
    mem_free(n);
}

static void inode_mark_dirty(struct inode *n, uint64_t from, uint64_t to)
{
    bool is_clean = n->dirty_from == n->dirty_to;
    n->dirty_from = is_clean || from < n->dirty_from ? from : n->dirty_from;
    n->dirty_to = is_clean || to > n->dirty_to ? to : n->dirty_to;
}

static struct inode *inode_ref(struct inode *n)
{
    if (n != NULL)
        n->refs++;
    return n;
}

static void name_set(struct inode **slot, struct inode *to)
{
    struct inode *old = *slot;
    *slot = inode_ref(to);
    inode_unref(old);
}

static void name_free(struct name *n)
{
    list_del(&n->link);
    name_set(&n->now, NULL);
    name_set(&n->disk, NULL);
    mem_free(n->path);
    mem_free(n);
}

/* Starts a record of a change of names. */
static struct change *change_push(struct engine_fs_mem *m)
{
    m->change = mem_grow(m->change, &m->change_cap, m->change_count + 1, sizeof *m->change);
    m->change[m->change_count] = (struct change){0};
    return &m->change[m->change_count++];
}

/* Points the name n to the file `to` (NULL: removes the name), and records this as part i of the
 * change. */
static void change_add(struct change *c, int i, struct name *n, struct inode *to)
{
    c->name[i] = n;
    c->to[i] = inode_ref(to);
    name_set(&n->now, to);
}

/* Ends a pending change of names: it reaches the disk (is_kept) or is lost. */
static void change_finish(const struct change *c, bool is_kept)
{
    for (int k = 0; k < 2; k++) {
        if (c->name[k] != NULL && is_kept)
            name_set(&c->name[k]->disk, c->to[k]);
        inode_unref(c->to[k]);
    }
}

/* Frees names that exist neither now nor on disk. No change may be pending. */
static void free_unused_names(struct engine_fs_mem *m)
{
    must(m->change_count == 0);
    list_each_item (n, &m->names, struct name, link)
        if (n->now == NULL && n->disk == NULL)
            name_free(n);
}

static bool is_below(const struct name *n, const struct name *dir)
{
    size_t len = strlen(dir->path);
    return strncmp(n->path, dir->path, len) == 0 && n->path[len] == '/';
}

/* Keeps a random prefix of the changes that were not synced, or with is_loose each one by chance.
 * Files in a directory that never reached the disk are lost. */
static void names_crash(struct engine_fs_mem *m, uint32_t keep_per_million, bool is_loose)
{
    bool is_kept = true;
    for (size_t i = 0; i < m->change_count; i++) {
        is_kept = (is_kept || is_loose) && rng_chance(&m->rng, keep_per_million);
        change_finish(&m->change[i], is_kept);
    }
    m->change_count = 0;
    list_each_item (dir, &m->names, struct name, link) {
        if (!dir->is_dir || dir->disk != NULL)
            continue;
        list_each_item (n, &m->names, struct name, link)
            if (is_below(n, dir))
                name_set(&n->disk, NULL);
    }
    list_each_item (n, &m->names, struct name, link)
        name_set(&n->now, n->disk);
    free_unused_names(m);
}

struct engine_fs_mem *engine_fs_mem_free(struct engine_fs_mem *m)
{
    if (m == NULL)
        return NULL;
    names_crash(m, 0, false);
    mem_free(m->change);
    list_each (&m->names, l)
        name_free(container_of(l, struct name, link));
    must(list_empty(&m->inodes)); /* fails when an open file outlives its disk */
    pthread_mutex_destroy(&m->mutex);
    return mem_free(m);
}

/* Counts one changing operation. Returns -EIO when the power is off or fails now. */
static int begin_operation(struct engine_fs_mem *m)
{
    if (m->is_off)
        return -EIO;
    m->ops++;
    if (m->fault.power_off_at > 0 && --m->fault.power_off_at == 0) {
        m->is_off = true;
        return -EIO;
    }
    return 0;
}

static struct name *name_find(struct engine_fs_mem *m, const char *path)
{
    list_each_item (n, &m->names, struct name, link)
        if (strcmp(n->path, path) == 0)
            return n;
    return NULL;
}

static struct name *name_ensure(struct engine_fs_mem *m, const char *path)
{
    struct name *n = name_find(m, path);
    if (n != NULL)
        return n;
    n = mem_new(sizeof *n);
    n->path = mem_dup_text(path);
    list_push_back(&m->names, &n->link);
    return n;
}

static bool is_stale(const struct engine_file *f)
{
    return f->generation != f->m->generation || f->m->is_off;
}

static uint64_t space_used(const struct engine_fs_mem *m)
{
    uint64_t sum = 0;
    list_each (&m->inodes, l)
        sum += container_of(l, struct inode, link)->now.n;
    return sum;
}

static int grow_file(struct engine_fs_mem *m, struct inode *n, uint64_t size)
{
    if (size <= n->now.n)
        return 0;
    uint64_t more = size - n->now.n;
    if (m->fault.space_max > 0 && space_used(m) + more > m->fault.space_max)
        return -ENOSPC;
    memset(buf_reserve(&n->now, more), 0, more);
    inode_mark_dirty(n, n->now.n, size);
    n->now.n = size;
    return 0;
}

/* Creates a file; its name is a pending change until it is synced. */
static struct name *create_file(struct engine_fs_mem *m, const char *path)
{
    struct inode *made = mem_new(sizeof *made);
    list_push_back(&m->inodes, &made->link);
    struct name *n = name_ensure(m, path);
    change_add(change_push(m), 0, n, made);
    return n;
}

static int open_locked(struct engine_fs_mem *m, const char *path, enum engine_fs_open how,
                       struct engine_file **out)
{
    struct name *n = name_find(m, path);
    bool exists = n != NULL && n->now != NULL;
    if (m->is_off)
        return -EIO;
    how = how == ENGINE_FS_READ_UNCACHED ? ENGINE_FS_READ : how;
    if (how == ENGINE_FS_READ && !exists)
        return -ENOENT;
    if (how != ENGINE_FS_READ && (!exists || how == ENGINE_FS_TRUNCATE)) {
        int r = begin_operation(m);
        if (r < 0)
            return r;
    }
    if (!exists) {
        n = create_file(m, path);
    } else if (how == ENGINE_FS_TRUNCATE) {
        n->now->now.n = n->now->now_end = n->now->lost_pages.n = 0;
    }
    struct engine_file *f = mem_new(sizeof *f);
    *f = (struct engine_file){m, inode_ref(n->now), m->generation, false};
    *out = f;
    return 0;
}

static int disk_open(void *fs, const char *path, enum engine_fs_open how, struct engine_file **out)
{
    struct engine_fs_mem *m = fs;
    pthread_mutex_lock(&m->mutex);
    int r = open_locked(m, path, how, out);
    pthread_mutex_unlock(&m->mutex);
    return r;
}

static void disk_close(struct engine_file *f)
{
    struct engine_fs_mem *m = f->m;
    pthread_mutex_lock(&m->mutex);
    if (f->has_lock)
        f->inode->is_locked = false;
    inode_unref(f->inode);
    pthread_mutex_unlock(&m->mutex);
    mem_free(f);
}

static int64_t disk_pread(struct engine_file *f, void *p, size_t n, uint64_t off)
{
    pthread_mutex_lock(&f->m->mutex);
    int64_t r = -EIO;
    if (!is_stale(f)) {
        const struct buf *now = &f->inode->now;
        size_t left = off < now->n ? now->n - off : 0;
        r = (int64_t)(n < left ? n : left);
        if (f->inode->is_unreadable && off + (uint64_t)r > f->inode->unreadable_from)
            r = -EIO;
        if (r > 0)
            memcpy(p, now->p + off, (size_t)r);
    }
    pthread_mutex_unlock(&f->m->mutex);
    return r;
}

/* Copies the first `max` bytes of iov into the content that readers see. */
static void write_to_cache(struct engine_file *f, const struct iovec *iov, int count, uint64_t off,
                           uint64_t max)
{
    struct buf *lost = &f->inode->lost_pages;
    if (max > 0)
        inode_mark_dirty(f->inode, off, off + max);
    for (uint64_t page = off / PAGE; max > 0 && page * PAGE < off + max && page < lost->n; page++)
        lost->p[page] = 0; /* the whole page is dirty again */
    for (int i = 0; i < count && max > 0; i++) {
        size_t n = iov[i].iov_len < max ? iov[i].iov_len : max;
        if (n > 0)
            memcpy(f->inode->now.p + off, iov[i].iov_base, n);
        off += n;
        max -= n;
    }
    f->inode->now_end = off > f->inode->now_end ? off : f->inode->now_end;
}

/* A write that fails with an injected error or a power loss still writes a random prefix of its
 * data. */
static int disk_pwritev(struct engine_file *f, struct iovec *iov, int count, uint64_t off)
{
    struct engine_fs_mem *m = f->m;
    uint64_t total = 0;
    for (int i = 0; i < count; i++)
        total += iov[i].iov_len;
    pthread_mutex_lock(&m->mutex);
    bool was_on = !is_stale(f);
    int r = was_on ? begin_operation(m) : -EIO;
    if (r == 0 && m->fault.write_error_per_million > 0 &&
        rng_chance(&m->rng, m->fault.write_error_per_million))
        r = -EIO;
    if (was_on) {
        int full = grow_file(m, f->inode, off + total);
        f->inode->is_unreadable =
            f->inode->is_unreadable && off + total <= f->inode->unreadable_from;
        if (full == 0)
            write_to_cache(f, iov, count, off, r == 0 ? total : rng_below(&m->rng, total + 1));
        r = r < 0 ? r : full;
    }
    pthread_mutex_unlock(&m->mutex);
    return r;
}

static void copy_content(struct buf *to, const struct buf *from)
{
    to->n = 0;
    buf_put(to, from->p, from->n);
}

static void write_back(struct inode *n)
{
    if (n->disk.n != n->now.n)
        copy_content(&n->disk, &n->now);
    else if (n->dirty_to > n->dirty_from)
        memcpy(n->disk.p + n->dirty_from, n->now.p + n->dirty_from, n->dirty_to - n->dirty_from);
    n->dirty_from = n->dirty_to = 0;
}

/* Writes the dirty pages to the disk. When is_failing, only some pages reach it and the others
 * count as clean. */
static void flush(struct engine_fs_mem *m, struct inode *n, bool is_failing)
{
    size_t pages = (n->now.n + PAGE - 1) / PAGE;
    n->disk_end = n->now_end;
    if (!is_failing && n->lost_pages.n == 0) {
        write_back(n);
        return;
    }
    if (n->lost_pages.n < pages) {
        memset(buf_reserve(&n->lost_pages, pages - n->lost_pages.n), 0, pages - n->lost_pages.n);
        n->lost_pages.n = pages;
    }
    if (n->disk.n < n->now.n)
        memset(buf_reserve(&n->disk, n->now.n - n->disk.n), 0, n->now.n - n->disk.n);
    n->disk.n = n->now.n;
    for (size_t i = 0; i < pages; i++) {
        size_t at = i * PAGE, len = n->now.n - at < PAGE ? n->now.n - at : PAGE;
        bool is_same = memcmp(n->disk.p + at, n->now.p + at, len) == 0;
        if (is_same || n->lost_pages.p[i])
            continue;
        if (is_failing && rng_chance(&m->rng, 700000))
            n->lost_pages.p[i] = 1;
        else
            memcpy(n->disk.p + at, n->now.p + at, len);
    }
}

static int disk_fdatasync(struct engine_file *f)
{
    struct engine_fs_mem *m = f->m;
    pthread_mutex_lock(&m->mutex);
    int r = is_stale(f) ? -EIO : begin_operation(m);
    if (r == 0) {
        bool is_failing = m->fault.sync_error_per_million > 0 &&
                          rng_chance(&m->rng, m->fault.sync_error_per_million);
        flush(m, f->inode, is_failing);
        r = is_failing ? -EIO : 0;
    }
    pthread_mutex_unlock(&m->mutex);
    return r;
}

static int disk_allocate(struct engine_file *f, uint64_t n)
{
    struct engine_fs_mem *m = f->m;
    pthread_mutex_lock(&m->mutex);
    int r = is_stale(f) ? -EIO : begin_operation(m);
    if (r == 0)
        r = grow_file(m, f->inode, n);
    pthread_mutex_unlock(&m->mutex);
    return r;
}

static int64_t disk_size(struct engine_file *f)
{
    pthread_mutex_lock(&f->m->mutex);
    int64_t r = is_stale(f) ? -EIO : (int64_t)f->inode->now.n;
    pthread_mutex_unlock(&f->m->mutex);
    return r;
}

static int64_t disk_written(struct engine_file *f)
{
    pthread_mutex_lock(&f->m->mutex);
    uint64_t end = (f->inode->now_end + SECTOR - 1) / SECTOR * SECTOR, size = f->inode->now.n;
    int64_t r = is_stale(f) ? -EIO : (int64_t)(end < size ? end : size);
    pthread_mutex_unlock(&f->m->mutex);
    return r;
}

static int disk_rename(void *fs, const char *from, const char *to)
{
    struct engine_fs_mem *m = fs;
    pthread_mutex_lock(&m->mutex);
    int r = begin_operation(m);
    struct name *a = name_find(m, from);
    if (r == 0 && (a == NULL || a->now == NULL))
        r = -ENOENT;
    if (r == 0) {
        struct change *c = change_push(m);
        change_add(c, 0, name_ensure(m, to), a->now);
        change_add(c, 1, a, NULL);
    }
    pthread_mutex_unlock(&m->mutex);
    return r;
}

static int disk_unlink(void *fs, const char *path)
{
    struct engine_fs_mem *m = fs;
    pthread_mutex_lock(&m->mutex);
    int r = begin_operation(m);
    struct name *a = name_find(m, path);
    if (r == 0 && (a == NULL || a->now == NULL))
        r = -ENOENT;
    if (r == 0)
        change_add(change_push(m), 0, a, NULL);
    pthread_mutex_unlock(&m->mutex);
    return r;
}

static int disk_mkdir(void *fs, const char *path)
{
    struct engine_fs_mem *m = fs;
    pthread_mutex_lock(&m->mutex);
    const struct name *n = name_find(m, path);
    int r = begin_operation(m);
    if (r == 0 && (n == NULL || n->now == NULL))
        create_file(m, path)->is_dir = true;
    pthread_mutex_unlock(&m->mutex);
    return r;
}

/* Returns the component of path directly below dir, or an empty string when path is not below
 * dir. */
static struct str child_name(const char *path, const char *dir)
{
    size_t n = strlen(dir);
    if (strncmp(path, dir, n) != 0 || path[n] != '/')
        return (struct str){0};
    struct str rest = str_of(path + n + 1), first = {0};
    (void)str_next(&rest, '/', &first);
    return first;
}

static bool is_listed(const struct buf *names, struct str name)
{
    for (size_t at = 0; at < names->n; at += strlen((const char *)names->p + at) + 1)
        if (str_eq(str_of((const char *)names->p + at), name))
            return true;
    return false;
}

/* Tells whether the change is about a name directly in this directory. */
static bool is_change_in_dir(const struct change *c, const char *dir)
{
    size_t n = strlen(dir);
    const char *path = c->name[0]->path;
    n -= n > 0 && dir[n - 1] == '/';
    return strncmp(path, dir, n) == 0 && path[n] == '/' && strchr(path + n + 1, '/') == NULL;
}

/* Makes pending changes of names durable: all of them, or with has_loose_names only those in this
 * directory. */
static int disk_dirsync(void *fs, const char *path)
{
    struct engine_fs_mem *m = fs;
    pthread_mutex_lock(&m->mutex);
    int r = begin_operation(m);
    size_t left = 0;
    for (size_t i = 0; r == 0 && i < m->change_count; i++)
        if (!m->fault.has_loose_names || is_change_in_dir(&m->change[i], path))
            change_finish(&m->change[i], true);
        else
            m->change[left++] = m->change[i];
    if (r == 0)
        m->change_count = left;
    if (r == 0 && left == 0)
        free_unused_names(m);
    pthread_mutex_unlock(&m->mutex);
    return r;
}

static int disk_list(void *fs, const char *path, struct buf *out)
{
    struct engine_fs_mem *m = fs;
    pthread_mutex_lock(&m->mutex);
    list_each_item (n, &m->names, struct name, link) {
        struct str in = n->now != NULL ? child_name(n->path, path) : (struct str){0};
        if (in.n > 0 && !is_listed(out, in)) {
            buf_put_str(out, in);
            buf_put_u8(out, 0);
        }
    }
    int r = m->is_off ? -EIO : 0;
    pthread_mutex_unlock(&m->mutex);
    return r;
}

static int64_t disk_space(void *fs, const char *path)
{
    struct engine_fs_mem *m = fs;
    (void)path;
    pthread_mutex_lock(&m->mutex);
    uint64_t used = space_used(m), max = m->fault.space_max;
    pthread_mutex_unlock(&m->mutex);
    if (max == 0)
        return INT64_MAX;
    return used < max ? (int64_t)(max - used) : 0;
}

static int disk_lock(struct engine_file *f)
{
    pthread_mutex_lock(&f->m->mutex);
    int r = is_stale(f) ? -EIO : f->inode->is_locked ? -EWOULDBLOCK : 0;
    if (r == 0)
        f->has_lock = f->inode->is_locked = true;
    pthread_mutex_unlock(&f->m->mutex);
    return r;
}

static const struct engine_fs_ops disk_ops = {
    .open = disk_open,
    .close = disk_close,
    .pread = disk_pread,
    .pwritev = disk_pwritev,
    .fdatasync = disk_fdatasync,
    .allocate = disk_allocate,
    .size = disk_size,
    .written = disk_written,
    .rename = disk_rename,
    .unlink = disk_unlink,
    .mkdir = disk_mkdir,
    .dirsync = disk_dirsync,
    .list = disk_list,
    .space = disk_space,
    .lock = disk_lock,
};

struct engine_fs engine_fs_mem_fs(struct engine_fs_mem *m)
{
    return (struct engine_fs){&disk_ops, m};
}

void engine_fs_mem_set_faults(struct engine_fs_mem *m, const struct engine_fs_mem_fault *fault)
{
    pthread_mutex_lock(&m->mutex);
    m->fault = *fault;
    pthread_mutex_unlock(&m->mutex);
}

/* After a crash each sector has its synced or its later content, by chance. */
static void inode_crash(struct engine_fs_mem *m, struct inode *n, uint32_t keep_per_million)
{
    bool is_longer_kept = n->now.n > n->disk.n && rng_chance(&m->rng, keep_per_million);
    size_t size = is_longer_kept ? n->now.n : n->disk.n;
    if (n->now.n < n->disk.n && rng_chance(&m->rng, keep_per_million))
        size = n->now.n; /* the truncation reached the disk */
    if (size > n->disk.n) {
        memset(buf_reserve(&n->disk, size - n->disk.n), 0, size - n->disk.n);
        n->disk.n = size;
    }
    for (size_t at = 0; at < size && at < n->now.n; at += SECTOR) {
        size_t end = at + SECTOR < size ? at + SECTOR : size;
        end = end < n->now.n ? end : n->now.n;
        if (at / PAGE < n->lost_pages.n && n->lost_pages.p[at / PAGE])
            continue;
        if (memcmp(n->now.p + at, n->disk.p + at, end - at) != 0 &&
            rng_chance(&m->rng, keep_per_million)) {
            memcpy(n->disk.p + at, n->now.p + at, end - at);
            n->disk_end = end > n->disk_end ? end : n->disk_end;
        }
    }
    n->disk.n = size;
    n->disk_end = n->disk_end < size ? n->disk_end : size;
    n->now_end = n->disk_end;
    copy_content(&n->now, &n->disk);
    n->dirty_from = n->dirty_to = 0;
    n->lost_pages.n = 0;
    n->is_locked = false;
}

void engine_fs_mem_power_off(struct engine_fs_mem *m)
{
    pthread_mutex_lock(&m->mutex);
    m->is_off = true;
    pthread_mutex_unlock(&m->mutex);
}

void engine_fs_mem_crash(struct engine_fs_mem *m, uint32_t keep_per_million)
{
    pthread_mutex_lock(&m->mutex);
    m->is_off = false;
    m->generation++;
    names_crash(m, keep_per_million, m->fault.has_loose_names);
    m->fault = (struct engine_fs_mem_fault){0};
    list_each (&m->inodes, l)
        inode_crash(m, container_of(l, struct inode, link), keep_per_million);
    pthread_mutex_unlock(&m->mutex);
}

void engine_fs_mem_kill(struct engine_fs_mem *m)
{
    pthread_mutex_lock(&m->mutex);
    m->is_off = false;
    m->generation++;
    m->fault = (struct engine_fs_mem_fault){0};
    list_each (&m->inodes, l)
        container_of(l, struct inode, link)->is_locked = false;
    pthread_mutex_unlock(&m->mutex);
}

uint64_t engine_fs_mem_ops(struct engine_fs_mem *m)
{
    pthread_mutex_lock(&m->mutex);
    uint64_t n = m->ops;
    pthread_mutex_unlock(&m->mutex);
    return n;
}

int engine_fs_mem_fail_reads(struct engine_fs_mem *m, const char *path, uint64_t off)
{
    pthread_mutex_lock(&m->mutex);
    struct name *n = name_find(m, path);
    bool exists = n != NULL && n->now != NULL;
    if (exists) {
        n->now->is_unreadable = true;
        n->now->unreadable_from = off;
    }
    pthread_mutex_unlock(&m->mutex);
    return exists ? 0 : -ENOENT;
}

int engine_fs_mem_flip(struct engine_fs_mem *m, const char *path, uint64_t bit)
{
    pthread_mutex_lock(&m->mutex);
    struct name *n = name_find(m, path);
    int r = n == NULL || n->now == NULL ? -ENOENT : bit / 8 >= n->now->now.n ? -ERANGE : 0;
    if (r == 0) {
        n->now->now.p[bit / 8] ^= (uint8_t)(1u << (bit % 8));
        if (bit / 8 < n->now->disk.n)
            n->now->disk.p[bit / 8] ^= (uint8_t)(1u << (bit % 8));
    }
    pthread_mutex_unlock(&m->mutex);
    return r;
}
