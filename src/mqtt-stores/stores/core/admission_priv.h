/* Lets fetches wait for memory.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/list.h"
#include "net/loop.h"

struct stores_client;

/* A request for memory, and then the reservation. */
struct stores_ticket {
    struct list link; /* of a lane, while it waits */
    size_t bytes;     /* wanted while it waits, then granted; 0: neither */
    bool is_modest;   /* it wants no more than it asks for */
    bool is_few;      /* it reads so few rows that its scan is short */
    /* `bytes` may be more than was requested; 0: the node stops. */
    void (*granted)(struct stores_ticket *t);
};

struct stores_lane {
    struct list waiting;
    size_t bytes; /* granted to its fetches in progress */
};

/* The state of one loop. */
struct stores_admission {
    struct stores_lane few, small, large;
    size_t turn_bytes; /* charged until the outputs of this turn are charged themselves */
    size_t page_bytes; /* of the pages of retained messages that are not complete */
    size_t credit;     /* what large fetches may take although the budget is short */
    usec_t credit_at;  /* when the credit is computed next */
    struct net_timer timer;
};

void stores_admission_init(struct stores_client *c);
/* Ends the waiting tickets and returns all charges. */
void stores_admission_stop(struct stores_client *c);

/* Requests at least this memory for a fetch. t->granted may be called at once. */
void stores_admission_request(struct stores_client *c, struct stores_ticket *t, size_t bytes);

static inline bool stores_ticket_is_waiting(const struct stores_ticket *t)
{
    return !list_empty(&t->link);
}

/* Ends a request or a reservation, if there is one. output_bytes were written to a client in its
 * place. */
void stores_admission_end(struct stores_client *c, struct stores_ticket *t, size_t output_bytes);

/* Tells whether there is memory that no fetch waits for. */
bool stores_admission_has_spare(const struct stores_client *c);

/* The budget for what is kept for the clients of a tenant. */
struct budget *stores_admission_payer(const struct stores_client *c, struct str tenant);

/* Charges a part of a page of retained messages until the page is complete. Returns whether the page may
 * take another large message. */
bool stores_admission_keep_for_page(struct stores_client *c, struct budget *payer, size_t bytes);
void stores_admission_end_page(struct stores_client *c, struct budget *payer, size_t bytes);

/* Charges a pushed message that is about to be written to a link, or to any number of clients.
 * Returns false if it must be fetched instead. */
must_use bool stores_admission_admit_push(struct stores_client *c, size_t bytes);
