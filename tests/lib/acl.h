/* A short form of the access check for tests.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/acl.h"

static inline bool acl_allows(const struct broker_acl *acl, struct str user, struct str client_id,
                              enum broker_acl_action action, struct str topic)
{
    return broker_acl_check(acl, user, client_id, action, topic) == BROKER_ACL_YES;
}
