/* The messages of the session directory.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/buf.h"
#include "directory/directory.h"

enum directory_kind {
    DIRECTORY_CLAIM = 1,
    DIRECTORY_REGISTER,
    DIRECTORY_RELEASE,
    DIRECTORY_FIND,
    DIRECTORY_KILL,
    DIRECTORY_GRANT,
    DIRECTORY_REFUSE,
    DIRECTORY_DISCONNECT,
    DIRECTORY_FOUND,
    DIRECTORY_LIST_CLAIMS, /* asks for a REGISTER of each claim whose registrar is the sender */
    /* asks for a CLAIM once more, as the first one may have arrived late; `value` is the time of the
     * registrar, and the repetition returns it as `token` */
    DIRECTORY_REPEAT_CLAIM,
    DIRECTORY_AVOID, /* the sender has begun to avoid the process in `owner` */
    DIRECTORY_PROBE, /* asks an avoided process whether it acts as a registrar; if not, it refuses */
    /* The registrar in `owner` waits for the claims of the receiver. `value` is its view. */
    DIRECTORY_BARRIER,
    DIRECTORY_BARRIER_DONE, /* the loop in `owner` has registered them; it returns the `token` */
};

/* The confirmation of a message. */
#define DIRECTORY_CONFIRMATION STR("1")

/* bits of `value` in CLAIM and RELEASE */
enum {
    /* the client has closed the connection: do not tell an owner to disconnect */
    DIRECTORY_IS_CLOSED = 2,
    DIRECTORY_IS_MOVED = 4,   /* RELEASE: the claim continues with another registrar */
    DIRECTORY_CAN_REPEAT = 8, /* CLAIM: the sender answers REPEAT_CLAIM */
};

/* `value` in FOUND */
enum {
    DIRECTORY_HAS_OWNER = 0,
    DIRECTORY_NO_OWNER = 4,
};

#define DIRECTORY_REFUSED 5 /* `value` in REFUSE: a newer claim won */

struct directory_message {
    enum directory_kind kind;
    struct str tenant, client;
    /* the sender's claim or query; in FOUND: the owner; in LIST_CLAIMS and REPEAT_CLAIM: the
     * registrar */
    struct directory_owner owner;
    uint64_t token; /* conn_id of the receiver's claim or query; in CLAIM: see REPEAT_CLAIM */
    /* DISCONNECT: enum directory_disconnect; others: see above */
    uint64_t value;
    uint64_t seq;    /* counts the messages of a loop to other nodes; 0: unknown */
    uint64_t waited; /* CLAIM: microseconds since the claim began */
};

void directory_encode(struct buf *b, const struct directory_message *m);

/* Decodes a message; its texts are views. Returns false if this version does not know the kind.
 * An unknown value in DISCONNECT is read as DIRECTORY_DISCONNECT_KILL. */
must_use bool directory_decode(struct str bytes, struct directory_message *out);
