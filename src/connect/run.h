/* A connector while it is active on this host. SPDX-License-Identifier: Apache-2.0
 *
 * A run ends with the connection of its reader. Its messages then return to the queue, so it has
 * nothing to save. */
#pragma once

#include "connect/health.h"
#include "connect/sender.h"

struct connect_run;

/* A test ends with one call of `done`, in a later turn. */
struct connect_test {
    struct connect_setup *setup;
    void (*done)(struct connect_test *test, const struct connect_result *r);
};

/* A kind of connector. */
struct connect_target_ops {
    void *(*open)(struct connect_run *run);
    /* Ends with connect_run_confirm or connect_run_reject. */
    void (*send)(void *target, struct connect_item *item);
    void (*close)(void *target);
    void *(*test_open)(struct connect_test *test);
    void (*test_close)(void *state); /* not within `done` */
};

/* NULL: a kind of a later version. */
const struct connect_target_ops *connect_target_ops_of(const struct connect_setup *s);
extern const struct connect_target_ops connect_bridge_ops, connect_batcher_ops;

struct connect_run {
    struct connect_setup *setup;
    struct connect_health *health;
    struct connect_receiver queue, own;
    struct connect_link publisher; /* to the local broker */
    struct connect_sender sender;
    void *target;
    bool is_target_up; /* for stateTopic */
};

struct connect_run *connect_run_new(struct connect_setup *s, struct connect_health *h,
                                    struct connect_link *reader);
/* Accepts NULL; returns NULL. */
struct connect_run *connect_run_free(struct connect_run *run);

/* Passes a message of the queue to the target. False: it is not one. */
must_use bool connect_run_take(struct connect_run *run, const struct codec_mqtt_publish *p);

/* Each of these finishes the item: at once, or when the local broker has confirmed. */
void connect_run_confirm(struct connect_run *run, struct connect_item *item);
void connect_run_reject(struct connect_run *run, struct connect_item *item, const char *why);
void connect_run_publish(struct connect_run *run, struct connect_item *item,
                         const struct codec_msg *out);

void connect_run_set_target_up(struct connect_run *run, bool is_up);
