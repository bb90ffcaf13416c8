/* A short form of the access check for tests.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "auth/acl.h"

/* auth_acl_decide for QoS 0 without RETAIN, with the rules of mosquitto for an identifier with /. */
static inline enum auth_acl_verdict acl_check(const struct auth_acl *acl, struct str user,
                                              struct str client_id, enum auth_acl_action action,
                                              struct str topic)
{
    struct auth_acl_query q = {.user = user,
                               .client_id = client_id,
                               .topic = topic,
                               .action = action,
                               .permits_slash = true};
    enum auth_acl_verdict v = auth_acl_decide(acl, &q);
    return v == AUTH_ACL_UNMATCHED ? AUTH_ACL_NO : v;
}

static inline bool acl_allows(const struct auth_acl *acl, struct str user, struct str client_id,
                              enum auth_acl_action action, struct str topic)
{
    return acl_check(acl, user, client_id, action, topic) == AUTH_ACL_YES;
}

/* auth_acl_coverage for QoS 0. */
static inline enum auth_acl_cover auth_acl_covers(const struct auth_acl *acl, struct str user,
                                                  struct str client_id, struct str filter)
{
    struct auth_acl_query q = {.user = user, .client_id = client_id, .topic = filter};
    return auth_acl_coverage(acl, &q).cover;
}
