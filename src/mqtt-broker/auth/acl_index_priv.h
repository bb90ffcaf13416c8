/* Finds the few rules of a long list that may be about a topic.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/str.h"

#define AUTH_ACL_INDEX_NONE UINT32_MAX

struct auth_acl_index;

/* Rules have numbers below rule_count. */
struct auth_acl_index *auth_acl_index_new(size_t rule_count);
/* Accepts NULL. */
void auth_acl_index_free(struct auth_acl_index *index);

/* Add all rules from the highest number down. An empty filter matches all topics, and a level
 * with % matches any one level. */
void auth_acl_index_add(struct auth_acl_index *index, uint32_t list, struct str filter,
                        uint32_t number);

/* Returns the lowest number of the list for which `applies` is true, or AUTH_ACL_INDEX_NONE. That function must
 * compare the filter itself: it is asked about each rule that matches the topic, and about some others,
 * even of other lists. */
uint32_t auth_acl_index_find(const struct auth_acl_index *index, uint32_t list, struct str topic,
                             bool (*applies)(void *arg, uint32_t number), void *arg);
