/* Files that survive a restart.  SPDX-License-Identifier: Apache-2.0
 *
 * Each file is written as a whole by the worker, with at most one write per file at a time:
 * shared.rows  "BLNKROW1", each row as u32 length and record, and the CRC-32C of everything before.
 *              Written after every change.
 * peers        One line "address:port" per member that has not left; if all have left, the last known
 *              ones.  Written 1 s after a change, but at most every 10 s, and at the end.
 * heard        Counters of received packets (cipher.c), so that recorded packets cannot be
 *              replayed.  Written every minute and at the end.  After a crash, packets of the last
 *              minute can be replayed; they only contain versions of rows that the table already
 *              has.
 * keyring      See keyring.c.
 *
 * A damaged file does not prevent the start: it is reported and ignored. */
#include <errno.h>

#include "base/mem.h"
#include "cluster/cluster_priv.h"
#include "cluster/record_priv.h"

/* indexes of cluster.files.file */
#define FILE_SHARED 0
#define FILE_PEERS 1
#define FILE_KEYRING 2
#define FILE_RECEIVED 3
#define PEERS_EVERY (10 * USEC_SEC)
/* short, so that a node without seeds finds the cluster again even after a very short run */
#define PEERS_DELAY USEC_SEC
#define RECEIVED_EVERY (60 * USEC_SEC)
#define SHARED_FILE_BYTES_MAX ((size_t)64 << 20)
#define PEERS_MAX 256
#define PEERS_FILE "peers"

/* --- encoding --- */

static void encode_shared_rows(struct cluster *c, struct buf *b)
{
    const struct gossip_table *t = gossip_table_of(c->gossip);
    cluster_record_rows_begin(b);
    size_t at = 0;
    for (const struct gossip_row *r; (r = gossip_table_next_shared(t, &at)) != NULL;)
        cluster_record_row_put(b, r);
    cluster_record_rows_end(b);
}

static void encode_peers(struct cluster *c, struct buf *b)
{
    size_t at = 0;
    unsigned count = 0;
    for (const struct gossip_member *m; (m = gossip_member_next(c->gossip, &at)) != NULL;) {
        struct net_address a;
        char text[NET_ADDRESS_TEXT];
        if (m == gossip_self(c->gossip) || m->state == GOSSIP_ST_LEFT || ++count > PEERS_MAX)
            continue;
        cluster_addr_to_net(&m->addr, &a);
        (void)net_address_format(&a, text);
        buf_printf(b, "%s\n", text);
    }
}

/* --- writing --- */

static void write_on_worker(struct net_worker_job *job)
{
    struct saved_file *saved = container_of(job, struct saved_file, job);
    saved->result = cluster_file_write(saved->c->data_path, saved->name, buf_str(&saved->content));
}

static void write_start(struct saved_file *saved);

/* Runs on loop 0 after a write.  Starts the next write if the content has changed meanwhile. */
static void write_done(struct net_worker_job *job)
{
    struct saved_file *saved = container_of(job, struct saved_file, job);
    saved->is_busy = false;
    if (job->is_cancelled) {
        saved->is_dirty = true; /* cluster_persist_deinit writes the file */
        return;
    }
    if (saved->result != 0)
        log_line(saved->c->log, LOG_LEVEL_ERROR, "cluster.file.failed",
                 "%s/%s cannot be written: %s", saved->c->data_path, saved->name,
                 strerrordesc_np(-saved->result));
    if (saved->is_dirty)
        write_start(saved);
}

/* Encodes the current content of a file and writes it, on a worker thread if there is one.  Does
 * nothing while the previous write is running. */
static void write_start(struct saved_file *saved)
{
    struct cluster *c = saved->c;
    if (c->data_path == NULL || saved->is_busy)
        return;
    saved->is_dirty = false;
    saved->content.n = 0;
    if (saved == &c->files.file[FILE_SHARED])
        encode_shared_rows(c, &saved->content);
    else if (saved == &c->files.file[FILE_PEERS])
        encode_peers(c, &saved->content);
    else if (saved == &c->files.file[FILE_KEYRING])
        cluster_keyring_format(&c->keyring, &saved->content);
    else
        cluster_cipher_senders_save(c->cipher, &saved->content);
    if ((saved == &c->files.file[FILE_PEERS] || saved == &c->files.file[FILE_RECEIVED]) &&
        saved->content.n == 0)
        return; /* keep the peers that left last: they are contacted after a restart */
    if (c->worker != NULL) {
        saved->is_busy =
            net_worker_push(c->worker, c->loop0, &saved->job, write_on_worker, write_done) == 0;
        saved->is_dirty = !saved->is_busy; /* the pool is full: the next timer tries again */
        return;
    }
    saved->job.is_cancelled = false;
    write_on_worker(&saved->job);
    write_done(&saved->job);
}

/* Writes the files that are out of date.  The replay counters count as changed once a minute. */
static void on_timer(void *arg, usec_t now)
{
    struct cluster *c = arg;
    if (now >= c->files.received_write_at) {
        c->files.file[FILE_RECEIVED].is_dirty = true;
        c->files.received_write_at = now + RECEIVED_EVERY;
    }
    for (unsigned i = 0; i < countof(c->files.file); i++)
        if (c->files.file[i].is_dirty)
            write_start(&c->files.file[i]);
    c->files.peers_write_at = now + PEERS_EVERY;
    net_timer_set(c->loop0, &c->files.timer, c->files.peers_write_at);
}

void cluster_persist_shared(struct cluster *c)
{
    c->files.file[FILE_SHARED].is_dirty = true;
    write_start(&c->files.file[FILE_SHARED]);
}

/* Schedules a write of the peer file, so that many changes of members cause only one write. */
void cluster_persist_peers(struct cluster *c)
{
    usec_t at = net_loop_now(c->loop0) + PEERS_DELAY;
    if (!c->files.file[FILE_PEERS].is_dirty && c->data_path != NULL)
        net_timer_set(c->loop0, &c->files.timer,
                      at > c->files.peers_write_at ? at : c->files.peers_write_at);
    c->files.file[FILE_PEERS].is_dirty = true; /* the timer writes the file */
}

void cluster_persist_keyring(struct cluster *c)
{
    c->files.file[FILE_KEYRING].is_dirty = true;
    write_start(&c->files.file[FILE_KEYRING]);
}

/* --- reading --- */

static void log_ignored_file(const struct cluster *c, const struct saved_file *saved, int r)
{
    log_line(c->log, LOG_LEVEL_ERROR, "cluster.file.damaged", "%s/%s is ignored: %s", c->data_path,
             saved->name, r == -EINVAL ? "it is damaged" : strerrordesc_np(-r));
}

static void load_replay_counters(struct cluster *c)
{
    struct buf b = {0};
    int r = cluster_file_read(c->data_path, c->files.file[FILE_RECEIVED].name, 1 << 20, &b);
    if (r == 0 && !cluster_cipher_senders_restore(c->cipher, buf_str(&b)))
        r = -EINVAL;
    if (r != 0 && r != -ENOENT)
        log_ignored_file(c, &c->files.file[FILE_RECEIVED], r);
    buf_deinit(&b);
}

/* Passes the stored shared rows to gossip. */
static void load_shared_rows(struct cluster *c)
{
    struct buf b = {0};
    struct codec_cursor in = codec_cursor_of(STR(""));
    struct gossip_event ev;
    int r =
        cluster_file_read(c->data_path, c->files.file[FILE_SHARED].name, SHARED_FILE_BYTES_MAX, &b);
    if (r == 0 && !cluster_record_rows_open(buf_str(&b), &in)) {
        in = codec_cursor_of(STR(""));
        r = -EINVAL;
    }
    if (r != 0 && r != -ENOENT)
        log_ignored_file(c, &c->files.file[FILE_SHARED], r);
    while (cluster_record_row_next(&in, &ev))
        cluster_step(c, &ev);
    buf_deinit(&b);
}

size_t cluster_persist_read_peers(const char *data_path, struct gossip_addr **out)
{
    struct buf b = {0};
    struct str line;
    size_t count = 0;
    *out = NULL;
    if (cluster_file_read(data_path, PEERS_FILE, 1 << 20, &b) == 0) {
        struct str text = buf_str(&b);
        *out = mem_new(PEERS_MAX * sizeof **out);
        while (str_next(&text, '\n', &line) && count < PEERS_MAX) {
            struct net_address a;
            if (line.n > 0 && net_address_parse(line, &a) == 0)
                cluster_addr_from_net(&a, &(*out)[count++]);
        }
    }
    buf_deinit(&b);
    return count;
}

void cluster_persist_load(struct cluster *c)
{
    c->files.file[FILE_SHARED].name = "shared.rows";
    c->files.file[FILE_PEERS].name = PEERS_FILE;
    c->files.file[FILE_KEYRING].name = "keyring";
    c->files.file[FILE_RECEIVED].name = "heard";
    for (unsigned i = 0; i < countof(c->files.file); i++)
        c->files.file[i].c = c;
    net_timer_init(&c->files.timer, on_timer, c);
    if (c->data_path == NULL)
        return;
    net_timer_set(c->loop0, &c->files.timer, net_loop_now(c->loop0) + PEERS_EVERY);
    load_replay_counters(c);
    c->seeds.cached_count = cluster_persist_read_peers(c->data_path, &c->seeds.cached);
    load_shared_rows(c);
    c->files.file[FILE_SHARED].is_dirty = false;
}

void cluster_persist_deinit(struct cluster *c)
{
    net_timer_del(c->loop0, &c->files.timer);
    c->worker = NULL; /* the worker has stopped: write on this thread */
    c->files.file[FILE_RECEIVED].is_dirty = true;
    for (unsigned i = 0; i < countof(c->files.file); i++) {
        struct saved_file *saved = &c->files.file[i];
        if (saved->is_dirty)
            write_start(saved);
        buf_deinit(&saved->content);
    }
}
