/* Checks the rights of a will again when it is due, which may be hours after its connection has ended.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "broker/core/conn_priv.h"

/* Appends what that check needs to know about the login of c. It is stored with the will. */
void broker_will_rights_put(const struct broker_conn *c, const struct codec_msg *will,
                            struct buf *out);

/* Tells whether PublisherProperties was on at the login. */
bool broker_will_rights_had_publisher_properties(const struct stores_will *will);

enum broker_will_right {
    BROKER_WILL_ALLOWED,
    BROKER_WILL_DENIED,
    BROKER_WILL_UNDECIDED, /* this node may lack changes of the accounts: ask again soon */
};

/* Sets *out_why for a denied will. */
enum broker_will_right broker_will_rights_check(struct broker_loop *l,
                                                const struct broker_tenant *t,
                                                const struct stores_will *will,
                                                const char **out_why);

/* Call it before the loop gets other files. */
void broker_will_rights_note_files(struct broker_loop *l);
