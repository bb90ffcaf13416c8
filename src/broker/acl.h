/* Access rules in the syntax of the acl_file of mosquitto.
 *
 *   user NAME                  the topic lines that follow are for NAME; topic lines before the
 *                              first user line are for clients without a user name
 *   topic [ACCESS] FILTER      ACCESS is read, write, readwrite (the default) or deny
 *   pattern [ACCESS] FILTER    for all clients; %u is the user name, %c the client identifier
 *
 * The rules apply in the order of mosquitto: deny rules of the user, other rules of the user, deny
 * patterns, other patterns. The first rule that matches the topic decides. A topic without a
 * matching rule is denied. Rules never change after parsing, so that all loops can read them.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/text.h"

struct broker_acl;

enum broker_acl_action {
    BROKER_ACL_READ = 1,
    BROKER_ACL_WRITE = 2,
};

enum broker_acl_outcome {
    BROKER_ACL_E_SYNTAX = 1,
};

#define BROKER_ACL_ERROR_MAX 200

/* Parses rules; text is copied and its lines end in \n. A bad line returns BROKER_ACL_E_SYNTAX with
 * its number and one sentence. The caller owns the rules: broker_acl_free. */
must_use int broker_acl_parse(struct str text, struct broker_acl **out_acl, size_t *out_line,
                              char out_error[BROKER_ACL_ERROR_MAX]);
/* Warns about the lines of a valid file that probably do not mean what their author intended. They
 * keep the meaning that they have for mosquitto. */
void broker_acl_warn(struct str text, struct text_warnings *w);
/* Parses the rules of one client. All lines are pattern lines. A rule without %u and %c applies
 * whatever the names of the client are. */
must_use int broker_acl_parse_for_client(struct str text, struct broker_acl **out_acl,
                                         size_t *out_line, char out_error[BROKER_ACL_ERROR_MAX]);

/* A rule of a list whose order counts. */
struct broker_acl_rule {
    struct str filter; /* with %u and %c; empty: all topics, also those with $ */
    unsigned actions;  /* set of enum broker_acl_action */
    bool is_deny;
    /* The filter has no variables, and matches only a subscription with the same text. */
    bool is_exact;
    uint8_t excluded_qos;    /* the rule does not apply to QoS n if bit n is set */
    uint8_t excluded_retain; /* nor to publishes without RETAIN (bit 0) or with it (bit 1) */
};
/* The rules of one client: the first that matches decides. The texts are copied. On an error, returns
 * false with one sentence. */
must_use bool broker_acl_new_ordered(const struct broker_acl_rule *rule, size_t count,
                                     struct broker_acl **out_acl,
                                     char out_error[BROKER_ACL_ERROR_MAX]);
struct broker_acl *broker_acl_free(struct broker_acl *acl);

enum broker_acl_verdict {
    BROKER_ACL_NO,
    BROKER_ACL_YES,
    /* The rules of the user do not decide, and patterns cannot be applied to a user name or client
     * identifier that contains + or #. */
    BROKER_ACL_ERROR,
    BROKER_ACL_UNMATCHED, /* only from broker_acl_decide */
};

struct broker_acl_query {
    struct str user, client_id;
    struct str topic; /* for broker_acl_coverage: a filter */
    enum broker_acl_action action;
    uint8_t qos; /* of the publish or the SUBSCRIBE */
    bool is_retain;
};

/* Tells whether the client may publish to (WRITE) or receive from (READ) this topic name. It may
 * receive what it could subscribe to with some QoS. */
enum broker_acl_verdict broker_acl_decide(const struct broker_acl *acl,
                                          const struct broker_acl_query *q);
/* The same for QoS 0 without RETAIN. A topic without a matching rule is denied. */
enum broker_acl_verdict broker_acl_check(const struct broker_acl *acl, struct str user,
                                         struct str client_id, enum broker_acl_action action,
                                         struct str topic);

/* The part of a filter's topics that a client may read. */
enum broker_acl_cover {
    BROKER_ACL_NONE, /* none: refuse the subscription */
    BROKER_ACL_SOME, /* maybe some: grant it and ask broker_acl_check for each topic */
    BROKER_ACL_ALL,
};
struct broker_acl_coverage {
    enum broker_acl_cover cover;
    bool has_deny;    /* a deny rule is about some of the topics */
    bool is_complete; /* each topic has a matching rule */
};
struct broker_acl_coverage broker_acl_coverage(const struct broker_acl *acl,
                                               const struct broker_acl_query *q);
/* The same for QoS 0. */
enum broker_acl_cover broker_acl_covers(const struct broker_acl *acl, struct str user,
                                        struct str client_id, struct str filter);
