/* Finds slips in access rules: text that is valid, but does not mean what its author thinks.
 * SPDX-License-Identifier: Apache-2.0
 *
 * People write rules as another broker has them. A deny rule with such a slip denies nothing. Each function
 * returns one sentence, or NULL. is_pattern: %u and %c are replaced in this rule. */
#pragma once

#include "base/str.h"

/* rule: "[ACCESS] FILTER". */
const char *definition_slip_in_rule(struct str rule, bool is_pattern);
const char *definition_slip_in_filter(struct str filter, bool is_pattern);
/* For the line "user NAME" of an ACL file. */
const char *definition_slip_in_user(struct str name);

/* Tells whether a client could gain a topic by its choice of an identifier. An allow rule that has %u too
 * keeps it among the topics of its own user. */
bool definition_slip_trusts_client_id(struct str rule);
