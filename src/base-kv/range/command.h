/* The log entries of a range.
 * SPDX-License-Identifier: Apache-2.0
 *
 * An entry is a record (codec/record.h) of one of the kinds below. A write batch has several
 * commands for the state machine, in order and with the same time. The machine identifies them by
 * (index, sub). */
#pragma once

#include "range/bounds.h"

enum range_command_kind {
    RANGE_CMD_WRITE = 1, /* commands for the state machine */
    RANGE_CMD_SPLIT = 2, /* splits the range at key; the right part becomes range new_id */
    /* Commands of a merge of two neighbours: the left range (merger) takes over the right one
     * (mergee). See range.h. */
    RANGE_CMD_MERGE_BEGIN = 3, /* to the merger: a merge begins; other is the mergee */
    /* to the mergee: refuse all changes from now on; other is the merger */
    RANGE_CMD_MERGE_FREEZE = 4,
    RANGE_CMD_MERGE_COMMIT = 5, /* to the merger: take over the mergee */
    RANGE_CMD_MERGE_CANCEL = 6, /* to the merger: the merge will not happen */
    RANGE_CMD_MERGE_THAW = 7,   /* to the mergee: accept changes again */
    RANGE_CMD_MERGE_END = 8,    /* to the merger: the mergee accepts changes again */
    /* A restore from a backup replaces all rows of the range. See range.h. */
    RANGE_CMD_RESTORE_BEGIN = 9, /* delete all rows, and refuse other changes from now on */
    RANGE_CMD_RESTORE_ROWS = 10, /* add these rows */
    RANGE_CMD_RESTORE_END = 11,  /* load the machine from the rows, and accept changes again */
    /* A seal stops all changes, so that a second founding can be removed. See range.h. */
    RANGE_CMD_SEAL = 12,
    RANGE_CMD_UNSEAL = 13,
    RANGE_CMD_SEAL_FINAL = 14, /* the seal stays for ever */
};

/* A write batch without commands can carry a marker for a backup (kv/backup/cut.c). */
enum range_marker {
    RANGE_MARKER_NONE,
    RANGE_MARKER_CUT,  /* every replica keeps a view of its rows as they are at this entry */
    RANGE_MARKER_KEEP, /* the view is still in use */
    RANGE_MARKER_DROP, /* the view is not needed any more */
};
#define RANGE_CMD_VERSION 1

#define RANGE_KEY_MAX 65535

/* The serial of a restore is even and not 0, and that of a merge is odd. */
static inline bool range_serial_is_restore(uint64_t serial)
{
    return serial != 0 && (serial & 1) == 0;
}

struct range_command {
    enum range_command_kind kind;
    struct range_version version; /* that the proposer expects; a write checks only the boundary */
    uint64_t hlc;                 /* clock of the leader */
    struct str key;               /* SPLIT */
    struct range_id new_id;       /* SPLIT */
    /* WRITE: the commands; RESTORE_ROWS: the rows. Read with range_command_next. */
    struct codec_cursor writes;
    enum range_marker marker; /* WRITE */
    uint64_t cut;             /* WRITE: identifies the cut of the marker */
    uint64_t salvage;         /* range.salvage of the leader */
    /* identifies the merge, the restore or the seal */
    uint64_t serial;
    struct range_id other; /* BEGIN, COMMIT: the mergee; FREEZE: the merger */
    /* BEGIN, THAW: version of the mergee before FREEZE; COMMIT: after it */
    struct range_version other_version;
    struct range_bounds bounds; /* COMMIT: bounds of the mergee */
    uint64_t other_index,
        other_term;     /* COMMIT: every member of the mergee has its log up to this entry */
    uint64_t other_hlc; /* COMMIT: time of the mergee */
};

/* Appends the header of a write batch to out. Then add each command with range_command_add. */
void range_command_begin(struct buf *out, uint32_t boundary, uint64_t hlc);
void range_command_add(struct buf *out, struct str command);
void range_command_add_begin(struct buf *out, size_t command_len); /* its bytes must follow */

/* Appends a new time for the whole batch. Every version reads the last one. */
void range_command_set_time(struct buf *out, uint64_t hlc);

/* Appends this field to any command. */
void range_command_set_salvage(struct buf *out, uint64_t salvage);

/* Appends a write batch without commands, with a marker. Older versions ignore the marker. */
void range_command_marker(struct buf *out, const struct range_command *c);

/* Appends a command of a seal, or the header of a RESTORE_ command. Add the rows with
 * range_command_add. */
void range_command_restore(struct buf *out, const struct range_command *c);

/* Appends a SPLIT command. */
void range_command_split(struct buf *out, const struct range_command *c);
/* Appends a MERGE_ command of the kind c->kind. */
void range_command_merge(struct buf *out, const struct range_command *c);

enum range_command_outcome {
    RANGE_COMMAND_E_BAD = 1, /* not a command that this version knows; *out is unchanged */
};

/* Decodes an entry; *out points into it. */
must_use int range_command_decode(struct str entry, struct range_command *out);

/* Returns the next command of a WRITE, or the next row of RESTORE_ROWS; false at the end. */
bool range_command_next(struct range_command *c, struct str *out_command);
