/* A SUBSCRIBE or UNSUBSCRIBE in progress, and its end.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/client/subscribe_priv.h"

/* One topic filter of a SUBSCRIBE or UNSUBSCRIBE. */
struct filter_item {
    struct subscribe_request *request;
    uint32_t index;
    uint32_t work_bytes;
    /* for a shared subscription of a clean session: number of its broker_shared_sub */
    uint64_t shared_number;
    struct str text, spelling; /* of struct codec_topic_filter; in the memory of `request` */
    bool may_get_retained;
    uint8_t qos;
    uint8_t retain_handling;
    bool is_shared, is_queue;
    bool needs_acl_check;
    bool is_new;
    bool is_admitted, is_started;
    bool is_unknown_to_inbox;  /* of an UNSUBSCRIBE */
    enum broker_result result; /* of the stores or the access service */
    bool no_local, is_as_published;
    uint8_t code;                   /* while the queue of a shared subscription is asked */
    struct broker_pending *pending; /* messages that match the filter wait until the index has it */
    struct gate_ticket ticket;
};

/* A SUBSCRIBE or UNSUBSCRIBE in progress. */
struct subscribe_request {
    struct list link; /* in put_off_requests of the loop */
    struct broker_conn *conn;
    uint16_t packet_id;
    bool is_unsubscribe;
    bool has_failed;   /* a store or service has failed for one of the filters */
    bool wants_notice; /* these two: of struct broker_member_options */
    uint64_t revision;
    uint32_t sub_id;
    uint32_t count, filters_left;
    uint32_t next;           /* the first filter that start_filters has not looked at */
    uint32_t started_bytes;  /* of the filters that are started and have not ended */
    size_t unfinished_bytes; /* of those that have not ended */
    size_t charged;          /* to the session */
    bool is_starting;
    usec_t began;
    uint8_t *code;
    /* for a request of an operator; NULL: the client sent the packet */
    broker_subscribe_done *done;
    void *arg;
    struct filter_item item[];
};

/* Notes the result of a filter, and returns its reason code. */
uint8_t broker_subscribe_result_set(struct filter_item *item, enum broker_result result);

/* The route or stored subscription of a filter has been added or removed. For a shared subscription,
 * the connection then joins or leaves its queue. */
void broker_subscribe_filter_stored(struct filter_item *item, uint8_t code);

/* Sets the reason code of one filter. The last one answers the packet. */
void broker_subscribe_filter_done(struct subscribe_request *s, uint32_t index, uint8_t code);

/* Tells whether each filter of this client counts at the gate of the stores. */
bool broker_subscribe_uses_gate(const struct broker_conn *c);

/* Starts the retained messages of the filters, unless none exist, and frees the request. */
void broker_subscribe_request_end(struct subscribe_request *s, bool may_have_retained);

/* Finds out whether the filters of an answered SUBSCRIBE have retained messages, and then ends it. */
void broker_subscribe_send_retained(struct subscribe_request *s);
