/* The broadcasts of one loop, in one line for each publisher. broadcast.c has their rules.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "stores/messages/insert_priv.h"
#include "stores/messages/state_priv.h"

/* Encoded receivers. */
struct stores_encoded_receivers {
    struct buf all;
    size_t sent_len;
    bool is_supplied; /* a step with the bytes has begun in this bucket */
};

struct stores_broadcast {
    struct list link; /* in its line */
    struct stores_insert *insert;
    struct buf head, bare_head; /* the second one is empty if each step has the bytes */
    size_t step_receivers, charged_bytes;
    size_t step_count;
    size_t bare_count; /* steps without an answer */
    bool is_abandoned;
    struct stores_encoded_receivers repeated; /* they need the bytes, and may be in any range */
    size_t next_bucket, bucket_count;         /* a small message has all its receivers in one */
    struct stores_encoded_receivers bucket[];
};

struct stores_line {
    struct list link; /* in `turns` */
    uint64_t publisher;
    struct list broadcasts;
};

/* Sets the timer that sends the next steps, unless it fires earlier anyway. */
void stores_broadcasts_run_at(struct stores_client *c, usec_t at);
void stores_broadcasts_run_soon(struct stores_client *c);

struct stores_line *stores_line_find(const struct stores_broadcasts *all, uint64_t publisher);
struct stores_line *stores_line_ensure(struct stores_broadcasts *all, uint64_t publisher);
void stores_line_free(struct stores_broadcasts *all, struct stores_line *line);
