/* The packets of gossip on the network: authenticated, encrypted and protected against replay.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Format: magic u16, version u8, key number u8, label u32, sender UUID 16 bytes, epoch u64, counter
 * u64, ciphertext, tag.
 *
 * The header is authenticated.  Each sender has its own key, derived from the cluster key and its
 * (uuid, epoch), and counts its packets.  No nonce is thus used twice.  Without keys (key number
 * 0), a CRC-32C replaces the tag; this is for loopback and tests. */
#pragma once

#include "base/buf.h"
#include "base/usec.h"
#include "base/uuid.h"

#define CLUSTER_CIPHER_VERSION 1
#define CLUSTER_CIPHER_HEAD_LEN 40
#define CLUSTER_CIPHER_OVERHEAD (CLUSTER_CIPHER_HEAD_LEN + 16)
#define CLUSTER_KEYS_MAX 8

struct cluster_key {
    uint8_t id; /* 1 to 254, the same on all nodes */
    uint8_t bytes[32];
};

/* the values are sent in rejects */
enum cluster_cipher_outcome {
    CLUSTER_CIPHER_E_JUNK = 1, /* not a gossip packet */
    CLUSTER_CIPHER_E_LABEL,    /* from another cluster (env) */
    /* encrypted with an unknown key, or not encrypted */
    CLUSTER_CIPHER_E_KEY,
    /* authentication failed: another key with the same number, or a modified packet */
    CLUSTER_CIPHER_E_FORGED,
    CLUSTER_CIPHER_E_REPLAYED, /* received before, or too old */
    /* the peer rejected one of our packets; see cluster_cipher_reject_read */
    CLUSTER_CIPHER_E_REJECT,
    CLUSTER_CIPHER_E_VERSION,   /* another version of the packet format */
    CLUSTER_CIPHER_E_FORGOTTEN, /* only in rejects: see forgotten.c */
};

struct cluster_cipher;

/* The first key encrypts, all keys decrypt; without keys packets are not protected.  env is the
 * name of the cluster. */
struct cluster_cipher *cluster_cipher_new(const struct uuid *self, uint64_t epoch, struct str env,
                                          const struct cluster_key *key, size_t key_count) must_use;
struct cluster_cipher *cluster_cipher_free(struct cluster_cipher *s);

/* Replaces the keys. */
void cluster_cipher_keys_set(struct cluster_cipher *s, const struct cluster_key *key,
                             size_t key_count);

/* Returns the epoch that gossip has accepted for a node; 0: none. */
typedef uint64_t cluster_cipher_epoch_fn(void *arg, const struct uuid *uuid);
/* From now on, packets of that epoch stay valid when one of a higher epoch has arrived. */
void cluster_cipher_members_set(struct cluster_cipher *s, cluster_cipher_epoch_fn *fn, void *arg);

/* Hash of env, as sent in packets. */
uint32_t cluster_cipher_label(struct str env);

/* Appends the encrypted packet. */
void cluster_cipher_encrypt(struct cluster_cipher *s, struct str packet, struct buf *out);

/* Finds the node that a packet of this cluster names as its sender.  That is not authenticated. */
bool cluster_cipher_sender(const struct cluster_cipher *s, struct str encrypted, struct uuid *out);

/* Replaces *out by the decrypted packet.  Returns 0 or an outcome. */
must_use int cluster_cipher_decrypt(struct cluster_cipher *s, struct str encrypted,
                                    struct buf *out);

/* Save and restore which packets were received, so that recorded packets cannot be replayed after a
 * restart.  Restoring needs a new cipher; it returns false and changes nothing when the data is
 * damaged. */
void cluster_cipher_senders_save(const struct cluster_cipher *s, struct buf *out);
bool cluster_cipher_senders_restore(struct cluster_cipher *s, struct str saved) must_use;

/* Appends a reject of a packet; why is a cluster_cipher_outcome. */
void cluster_cipher_reject(struct cluster_cipher *s, int why, struct buf *out);

/* The content of a reject.  It is not authenticated: use it only for log lines. */
struct cluster_cipher_reject {
    int why;
    uint8_t version; /* packet format of the peer */
    struct str env;  /* env of the peer; points into the packet */
    struct str keys; /* key numbers of the peer, one byte each */
    struct str rest; /* what the caller of cluster_cipher_reject has appended */
};

/* Returns false when the packet is not a reject. */
bool cluster_cipher_reject_read(struct str packet, struct cluster_cipher_reject *out);

/* Appends our key numbers as text; "none" without keys. */
void cluster_cipher_keys_format(const struct cluster_cipher *s, struct buf *out);
void cluster_cipher_key_numbers_format(struct str numbers, struct buf *out);
