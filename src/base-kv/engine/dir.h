/* The data directory of a node: its owner, its format version, and a lock for one process.
 * SPDX-License-Identifier: Apache-2.0
 *
 *   FORMAT         "bilrost-data 1": the format version; a newer one is refused and left unchanged
 *   NODE           node id, cluster name and epoch, with a checksum; always replaced as a whole
 *   LOCK           locked while a process has the directory open
 *   RESERVE        space that a node needs to start on a full disk
 *   HOLD_FORMAT    empty; the operator holds the data format, and may create it while any version runs
 *   LAST_BACKUP    empty; its time is that of the last backup of a node without a cluster
 *   TIMED_BACKUP   the schedule and last result of its timed backups
 *   STARTS         the times of the last starts, for the alarm about a node that keeps restarting
 *   TOKEN_KEYS     the keys for tokens that the identity providers had last
 *   log/           the Raft log (engine/log.h)
 *   state/<store>/ the applied state of a store (engine/state.h) */
#pragma once

#include "base/format.h"
#include "base/log.h"
#include "base/uuid.h"
#include "engine/fs.h"

/* A new directory has the first format until its node has made sure that its cluster is not too old. */
#define ENGINE_DIR_FORMAT_FIRST 1u
#define ENGINE_DIR_FORMAT 7u

struct engine_dir;

enum engine_dir_outcome {
    ENGINE_DIR_E_NEWER = 1, /* a newer version wrote it; the process exits with status 78 */
    ENGINE_DIR_E_LOCKED,    /* another process has it open */
    ENGINE_DIR_E_FOREIGN,   /* belongs to another cluster, or to another node than asked for */
    ENGINE_DIR_E_STRANGE,   /* not empty, and not a data directory of Bilrost */
    ENGINE_DIR_E_DAMAGED,   /* FORMAT or NODE cannot be read */
};

struct engine_dir_conf {
    const char *path; /* created when missing; its parent must exist */
    struct engine_fs fs;
    /* Name of the cluster, at most 255 bytes. The first open writes it, later opens compare it.
     * Empty: no comparison. */
    struct str cluster;
    struct uuid node; /* Expected node id; a new directory gets this id. Zero: accept any id. */
    /* The epoch is at least this value. Callers pass milliseconds since 1970, so that two copies of
     * one directory get different epochs. */
    uint64_t epoch_min;
    uint64_t reserve_bytes; /* largest size of RESERVE; 0: none */
    uint8_t random[16];     /* a new directory without `node` gets a node id made of these bits */
    const struct log *log;
};

/* Returns 0, -errno or an outcome. For an outcome, out_why (may be NULL) holds a message for the
 * operator. */
must_use int engine_dir_open(const struct engine_dir_conf *conf, struct engine_dir **out,
                             struct buf *out_why);

/* Reads the node id of a directory. Takes no lock and changes nothing, so it also works while a
 * process uses the directory. Returns the same values as engine_dir_open, and -ENOENT when the
 * directory does not exist yet. */
must_use int engine_dir_read_node_id(struct engine_fs fs, const char *path, struct uuid *out,
                                     struct buf *out_why);

/* Checks whether engine_dir_open would accept the directory. Takes no lock and changes nothing, so
 * it also works while a process uses the directory. */
struct engine_dir_found {
    unsigned format; /* 0: the directory is empty */
    struct uuid node;
    bool has_cluster; /* a node of a cluster has opened it */
};
must_use int engine_dir_check(const struct engine_dir_conf *conf, struct engine_dir_found *out,
                              struct buf *out_why);

/* Creates or enlarges RESERVE as far as space allows.  Call it regularly once the stores are open,
 * on any thread, so that the node can start on a full disk more than once. */
void engine_dir_keep_reserve(const struct engine_dir *d);

/* Releases the lock. Returns NULL. */
struct engine_dir *engine_dir_close(struct engine_dir *d);

struct uuid engine_dir_node(const struct engine_dir *d);

/* The format that the directory had when it was opened. */
unsigned engine_dir_format(const struct engine_dir *d);

/* Records a later format durably. May be called on any thread. Returns 0 or -errno. */
must_use int engine_dir_format_raise(struct engine_dir *d, unsigned format);

/* The file HOLD_FORMAT. It is changed durably. Returns 0 or -errno. */
bool engine_dir_has_hold(const struct engine_dir *d);
must_use int engine_dir_set_hold(const struct engine_dir *d, bool is_held);

/* The format of the oldest version that has used the directory, or has written its data; at least
 * FORMAT_UNMARKED. */
enum format engine_dir_oldest_format(const struct engine_dir *d);
/* Records a lower one durably. Returns 0 or -errno. */
must_use int engine_dir_mark_upgraded(struct engine_dir *d, enum format from);

/* Counts the opens of this directory, including this one. Peers use it to tell a restarted node
 * from its former process. */
uint64_t engine_dir_epoch(const struct engine_dir *d);

/* Creates the subdirectory `sub` when it is missing; its parent must exist. *out is its path on the
 * heap, which the caller frees with mem_free. Returns 0 or -errno. */
must_use int engine_dir_ensure_subdir(struct engine_dir *d, const char *sub, char **out);

/* Locks and reads an existing directory; writes no data. Returns the same values as
 * engine_dir_open, and -ENOENT when there is no directory. */
must_use int engine_dir_peek(struct engine_fs fs, const char *path, struct engine_dir **out,
                             struct buf *out_why);

/* Writes NODE and FORMAT again if they are damaged. Returns the number of such files, or -errno. */
must_use int engine_dir_scrub(struct engine_dir *d);
/* The same for the directory of this node while it is stopped. False: it has changed nothing. */
bool engine_dir_mend(struct engine_fs fs, const char *path, struct uuid node);
