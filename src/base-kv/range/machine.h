/* The interface of replicated state machines (dist, inbox, retain, and a test machine).
 * SPDX-License-Identifier: Apache-2.0
 *
 * Every replica of a range applies the same commands in the same order, so a machine must be
 * deterministic. It decides from memory and never reads the engine while it applies a command. It
 * keeps its state in memory and writes it as rows. After a restart, a snapshot or a merge, the host
 * loads the rows again with load(). Large values may exist only in rows: a query names the rows
 * that it needs, and the host reads them on a worker thread.
 *
 * The leader writes the time into each command (base/hlc.h), so all replicas expire the same
 * data. */
#pragma once

#include "base/buf.h"
#include "base/usec.h"

/* The span [start, end) in bytewise order. With is_open there is no upper bound, and end is
 * empty. */
struct range_bounds {
    struct str start;
    struct str end;
    bool is_open;
    char *copy; /* the allocation of range_bounds_dup that holds start and end; otherwise NULL */
};

/* One row to write. The machine chooses keys within the bounds; the host puts the row into the
 * space of the range. */
struct range_write {
    struct str key;
    struct str value; /* ignored when is_del */
    bool is_del;
    bool is_new;  /* there is no row with this key */
    bool is_copy; /* value is the key of another row, whose value is copied; only in a split */
    /* Further bytes of the value, which lie in the command; only with keeps_tails. */
    struct str tail;
};

/* The result of one command. Rows and effects are stored in `bytes` by offset, so that it can grow.
 * Strings returned from it are valid until the next range_out_* call. */
struct range_out {
    struct buf bytes; /* memory of keys, values and effects */
    struct range_row {
        size_t key_at, value_at;
        uint32_t key_n, value_n;
        bool is_del, is_new, is_copy;
        struct str tail;
    } * row;
    size_t row_count, row_cap;
    bool keeps_tails; /* the host can refer to the command; range_out_reset clears this */
    struct buf reply; /* for the proposer, encoded by the machine; may be empty */
    /* Requests to the leader's host (deliver or announce something); they never change the
     * state. */
    struct range_effect {
        size_t at;
        uint32_t n;
        struct str tail; /* its further bytes, which lie in the command */
    } * effect;
    size_t effect_count, effect_cap;
    struct buf joined; /* the effect with a tail that was read last */
};

void range_out_put(struct range_out *out, struct str key, struct str value);
/* Puts a row whose key certainly does not exist, such as one with a new number. If the row is
 * deleted soon, neither change reaches the disk. */
void range_out_put_new(struct range_out *out, struct str key, struct str value);
/* The same for a value that ends with a part of the command. A large message is then not copied. */
void range_out_put_new_with_tail(struct range_out *out, struct str key, struct str head,
                                 struct str tail);
void range_out_del(struct range_out *out, struct str key);
/* Copies the value of the row `from`, as it was before this split, to the row `to`. */
void range_out_copy(struct range_out *out, struct str from, struct str to);
void range_out_effect(struct range_out *out, struct str effect);
/* An effect that ends with a part of the command. A picture for many owners is so in memory only once. */
void range_out_effect_with_tail(struct range_out *out, struct str head, struct str tail);
struct range_write range_out_row(const struct range_out *out, size_t i);
/* Needs the command. An effect with a large tail is valid only until the next call. */
struct str range_out_effect_get(struct range_out *out, size_t i);
void range_out_reset(struct range_out *out);
void range_out_deinit(struct range_out *out);

struct range_apply {
    uint64_t index;     /* of the log entry; strictly increasing */
    uint32_t sub;       /* distinguishes commands of the same entry: (index, sub) is unique */
    uint64_t hlc;       /* clock of the leader at the time of the proposal */
    struct str command; /* valid only during apply */
    bool has_host; /* the host leads and wants effects; must not influence state, rows or reply */
};

/* The rows that a query needs. The host appends each row to the reply as varint key length, key,
 * varint value length, value, until a limit is reached. */
struct range_scan {
    struct str from, to; /* point into the reply buffer or the request */
    uint32_t row_max;
    uint32_t byte_max;
    struct str more; /* further spans to read after it: from and to, each with a varint length */
    /* No span is empty. Its two keys differ only in a number (range_key_number), and each number in between
     * has exactly one row. If one is missing, the replica is damaged. */
    bool is_consecutive;
};

/* The last eight bytes of a key, as buf_put_u64 has written them. */
static inline uint64_t range_key_number(struct str key)
{
    uint64_t number = 0;
    for (size_t i = usec_until(sizeof number, key.n); i < key.n; i++)
        number = number << 8 | (uint8_t)key.p[i];
    return number;
}

enum range_query_outcome {
    RANGE_QUERY_E_SCAN = 1, /* *scan is set: read these rows and append them to the reply */
    RANGE_QUERY_E_INVALID,  /* not a valid request for this machine */
};

/* The host copies what is readable of damaged rows. In a hole, rows may be missing or outdated. */
struct range_salvage {
    const void *former; /* the machine at the index of these rows; NULL: it could not be loaded */
    uint64_t hlc;
    bool (*has_hole)(struct range_salvage *s, struct str from, struct str to);
    void (*put)(struct range_salvage *s, struct str key, struct str value);
    /* Reports a loss. is_exact false: it may have lost more, or other things than messages. */
    void (*lost)(struct range_salvage *s, struct str owner, struct str name, uint64_t count,
                 bool is_exact);
    bool has_reset_clients; /* a result: connections may count on a state that is gone */
};

/* Gets the readable rows in key order, and puts rows that fit together. */
struct range_mender_ops {
    void *(*new)(struct range_salvage *s, const struct range_bounds *b);
    void (*row)(void *mender, struct str key, struct str value);
    void (*end)(void *mender);
    void (*free)(void *mender);
};

struct range_machine_ops {
    const char *name;

    /* Creates a machine for one replica. conf is the value from the registration of the store
     * (limits, the shared index). */
    void *(*new)(void *conf);
    void (*free)(void *m);

    /* Removes all state and sets the bounds. The host then calls load() for every row in key order,
     * and loaded(). Also used after a merge (larger bounds) and after a split that was not done in
     * memory (smaller bounds). */
    void (*reset)(void *m, const struct range_bounds *b);
    void (*load)(void *m, struct str key, struct str value);
    void (*loaded)(void *m);

    /* Does a short step of the work that follows loaded(). The host uses the machine when this has
     * returned true. May be NULL. */
    bool (*tidy)(void *m);

    /* Rows whose keys begin with the same prefix can be a run, of which load() needs only the last
     * row. The host may skip the others. Returns the length of this prefix; 0: the row is in no run.
     * Needs no machine and may run on any thread. May be NULL. */
    size_t (*run_prefix)(struct str key);

    /* Tells whether a row is common: many parts of the range may need it, so a split copies it instead
     * of dividing it, and the machine deletes its second copy after a merge.
     * Needs no machine and may run on any thread. May be NULL. */
    bool (*is_common)(struct str key);

    /* Tells whether load() needs only value.n of a row; value.p may then be NULL. Otherwise as is_common. */
    bool (*loads_only_length)(struct str key);

    /* Splits the machine without reading rows. Keys from right->start on move to the returned
     * machine, whose bounds are `right`; the bounds of m become `left`. Both are then in the state
     * that loading their rows would give, but no operation has to wait. It must be fast, because it
     * runs on the event loop. It copies the rows that both halves need and deletes those that no
     * half needs; `out` gets no reply and no effects. Returns NULL when m cannot be split in
     * memory: m is then unchanged, and the host loads both halves. The function itself may also be
     * NULL. */
    void *(*split)(void *m, const struct range_bounds *left, const struct range_bounds *right,
                   struct range_out *out);

    /* Applies one committed command. An invalid or refused command gives an outcome in the reply,
     * the same on every replica. */
    void (*apply)(void *m, const struct range_apply *in, struct range_out *out);

    /* Answers a read: 0 when the reply is complete, or an outcome above. */
    int (*query)(void *m, uint64_t hlc, struct str request, struct buf *reply,
                 struct range_scan *scan);

    /* Returns the possible split key that is nearest to `hint`, without separating data that belong
     * together. An empty key: no split is possible. */
    void (*split_key)(void *m, struct str hint, struct buf *out_key);

    /* For a row that is one receiver of messages: the length of the key prefix that identifies the
     * filter. Rows with the same prefix are neighbours. 0: another kind of row. NULL: the machine
     * has no such rows. Needs no machine and may run on any thread. */
    size_t (*receiver)(struct str key);

    /* Called only for the leader, about once a second and after each apply. Appends a command that
     * the host should propose (for expired or due data) to out_command. Returns the time of the
     * next call in hlc milliseconds; UINT64_MAX: never. */
    uint64_t (*tick)(void *m, uint64_t hlc, struct buf *out_command);

    /* The number of items that clients and operators have stored; 0 only if deleting the range
     * loses nothing. NULL: the machine has only what follows from other stores. */
    uint64_t (*item_count)(void *m);

    /* A hash of the whole state. It is the same on all replicas at the same index; used by
     * checks. */
    uint64_t (*state_hash)(void *m);

    /* NULL: any selection of rows is a valid state. */
    const struct range_mender_ops *mender;
};

static inline bool range_row_is_common(const struct range_machine_ops *ops, struct str key)
{
    return ops->is_common != NULL && ops->is_common(key);
}
