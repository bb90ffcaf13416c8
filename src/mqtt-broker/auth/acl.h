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

struct auth_acl;

enum auth_acl_action {
    AUTH_ACL_READ = 1,
    AUTH_ACL_WRITE = 2,
};

enum auth_acl_outcome {
    AUTH_ACL_E_SYNTAX = 1,
};

#define AUTH_ACL_ERROR_MAX 200

/* Parses rules; text is copied and its lines end in \n. A bad line returns AUTH_ACL_E_SYNTAX with
 * its number and one sentence. The caller owns the rules: auth_acl_free. */
must_use int auth_acl_parse(struct str text, struct auth_acl **out_acl, size_t *out_line,
                            char out_error[AUTH_ACL_ERROR_MAX]);
/* Warns about the lines of a valid file that probably do not mean what their author intended. They
 * keep the meaning that they have for mosquitto. */
void auth_acl_warn(struct str text, struct text_warnings *w);
/* The first such warning about parsed rules, with its filter; NULL: none. Accepts NULL. */
const char *auth_acl_find_slip(const struct auth_acl *acl, struct str *out_filter);
/* Tells whether a rule has %c. Accepts NULL. */
bool auth_acl_uses_client_id(const struct auth_acl *acl);

/* Parses the rules of one client. All lines are pattern lines. A rule without %u and %c applies
 * whatever the names of the client are. */
must_use int auth_acl_parse_for_client(struct str text, struct auth_acl **out_acl, size_t *out_line,
                                       char out_error[AUTH_ACL_ERROR_MAX]);

/* A rule of a list whose order counts. */
struct auth_acl_rule {
    struct str filter; /* with %u and %c; empty: all topics, also those with $ */
    unsigned actions;  /* set of enum auth_acl_action */
    bool is_deny;
    /* The filter has no variables, and matches only a subscription with the same text. */
    bool is_exact;
    uint8_t excluded_qos;    /* the rule does not apply to QoS n if bit n is set */
    uint8_t excluded_retain; /* nor to publishes without RETAIN (bit 0) or with it (bit 1) */
};
/* The rules of one client: the first that matches decides. The texts are copied. On an error, returns
 * false with one sentence. */
must_use bool auth_acl_new_ordered(const struct auth_acl_rule *rule, size_t count,
                                   struct auth_acl **out_acl, char out_error[AUTH_ACL_ERROR_MAX]);
/* The rules of one client from two sources: the deny rules of `roles`, then `own` in its order, then
 * the other rules of `roles`. Both are rules of one client, and are copied. */
struct auth_acl *auth_acl_join(const struct auth_acl *roles, const struct auth_acl *own);
/* These accept NULL. */
bool auth_acl_allows_a_topic(const struct auth_acl *acl);
struct auth_acl *auth_acl_free(struct auth_acl *acl);

enum auth_acl_verdict {
    AUTH_ACL_NO,
    AUTH_ACL_YES,
    /* The rules of the user do not decide, and patterns cannot be applied to a user name or client
     * identifier that contains + or #. */
    AUTH_ACL_ERROR,
    AUTH_ACL_UNMATCHED, /* no rule is about this topic */
};

struct auth_acl_query {
    struct str user, client_id;
    struct str topic; /* for auth_acl_coverage: a filter */
    enum auth_acl_action action;
    uint8_t qos; /* of the publish or the SUBSCRIBE */
    bool is_retain;
    bool permits_slash; /* a client identifier with / replaces %c */
};

/* Tells whether the client may publish to (WRITE) or receive from (READ) this topic name. It may
 * receive what it could subscribe to with some QoS. */
enum auth_acl_verdict auth_acl_decide(const struct auth_acl *acl, const struct auth_acl_query *q);

/* Tells whether the rules forbid the shared subscription $share/GROUP/FILTER, which is q->topic. Only
 * rules that begin with $share/ count. `deny $share/#` spares the subscriptions that such a rule allows. */
bool auth_acl_denies_group(const struct auth_acl *acl, const struct auth_acl_query *q);

/* The part of a filter's topics that a client may read. */
enum auth_acl_cover {
    AUTH_ACL_NONE, /* none: refuse the subscription */
    AUTH_ACL_SOME, /* maybe some: grant it and ask auth_acl_decide for each topic */
    AUTH_ACL_ALL,
};
struct auth_acl_coverage {
    enum auth_acl_cover cover;
    bool has_deny;    /* a deny rule is about some of the topics */
    bool is_complete; /* each topic has a matching rule */
};
struct auth_acl_coverage auth_acl_coverage(const struct auth_acl *acl,
                                           const struct auth_acl_query *q);
