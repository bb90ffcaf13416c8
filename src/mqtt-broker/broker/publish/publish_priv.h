/* Processes a PUBLISH up to its acknowledgement.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/mem.h"
#include "broker/core/conn_priv.h"

enum broker_publish_outcome {
    BROKER_PUBLISH_E_PENDING = 1, /* broker_conn_ops.published will be called */
};

/* Routes a publish of a client. Returns 0 when it is done; *out_reason is then for the
 * acknowledgement. */
must_use int broker_publish(struct broker_conn *c, const struct session_publish *p,
                            uint8_t *out_reason);

/* Routes a message that no connected client published: a will, a $SYS topic or a message of the
 * API. done may be NULL, and may be called before the function returns. */
struct broker_publish_done {
    void (*fn)(void *arg, uint8_t reason);
    void *arg;
    /* the client that left the message, for events; valid until fn is called; NULL: none */
    const struct telemetry_event_client *from;
    /* Only for wills. Asked when the message is routed after a wait, or repeated: false drops it. */
    bool (*is_needed)(void *arg);
    uint64_t alive_hlc, claim; /* of a will, as in struct stores_will and its origin */
    /* Instead of fn, if the broker is freed while the message waits at a gate. May be NULL. */
    void (*abandon)(void *arg);
    struct str assigned; /* of a will, as in struct stores_will; valid until fn is called */
};
void broker_publish_message(struct broker_loop *l, struct broker_tenant *tenant,
                            const struct codec_msg *msg, const struct broker_publish_done *done);
/* The same for a message that has passed the gates. Its work counts for `flows`. */
void broker_publish_admitted(struct broker_loop *l, struct broker_tenant *tenant,
                             const struct codec_msg *msg, const struct broker_publish_done *done,
                             struct broker_flows *flows);

/* Sends a message of the retain store to its subscribers, with QoS 0. */
void broker_publish_stored(struct broker_loop *l, struct broker_tenant *tenant,
                           const struct codec_msg *stored);

void broker_will_init(struct broker_loop *l);
void broker_will_deinit(struct broker_loop *l);
/* stores_host.will; arg is the broker. */
void broker_will_publish(void *arg, unsigned loop, const struct stores_will *will);

void broker_publish_conn_deinit(struct broker_conn *c);
