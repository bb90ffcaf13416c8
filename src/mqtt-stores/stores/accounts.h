/* Users, roles, bans and tenants of the cluster.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "accounts/index.h"
#include "stores/stores.h"

/* The records of this node, for readers on every loop. */
const struct accounts_index *stores_accounts(const struct stores *s);

/* False while this node cannot decide on logins: after a start until the index has every change
 * that was made before, and while a mirror is far behind. Call it from any loop. */
bool stores_accounts_are_current(const struct stores *s);

/* The host has applied the tenants of this version of the index. Accounts with tenants become
 * current only then, as a login would miss its tenant before. Call it from any loop. */
void stores_accounts_tenants_applied(struct stores *s, uint64_t version);

/* result: one byte for each change, 0 or enum accounts_outcome; empty unless OUTCOME_OK. With
 * E_UNKNOWN the changes may have been made or not. */
typedef void stores_accounts_changed(void *arg, enum outcome outcome, struct str result);

/* Executes an accounts_command. The change is then in the log of the cluster, and reaches the
 * indexes of all replicas within milliseconds, and those of other nodes within 100 ms. */
void stores_accounts_change(struct stores_client *c, struct str command,
                            stores_accounts_changed *done, void *arg);

typedef void stores_accounts_listed(void *arg, enum outcome outcome, struct accounts_reply *reply);
/* Reads one page in the order of names; sees every change that was answered before. */
void stores_accounts_list(struct stores_client *c, const struct accounts_page *page,
                          stores_accounts_listed *done, void *arg);

/* Asks the leader whether the index of this node has every change that was made before this call. */
typedef void stores_accounts_confirmed(void *arg, bool is_confirmed);
void stores_accounts_confirm(struct stores_client *c, stores_accounts_confirmed *done, void *arg);
