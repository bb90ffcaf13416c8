/* The lines of a password file: "NAME:HASH", as `bilrostctl passwd` and mosquitto_passwd write them.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "base/text.h"

enum broker_password_line {
    BROKER_PASSWORD_LINE_EMPTY,   /* or a comment */
    BROKER_PASSWORD_LINE_USER,    /* the hash is empty if the user is locked with ! or * */
    BROKER_PASSWORD_LINE_NO_HASH, /* a user who cannot log in, as the hash is unusable */
    BROKER_PASSWORD_LINE_INVALID,
};

struct broker_password {
    struct str user, hash; /* views into the line */
};

/* With NO_HASH and INVALID, out_why has the reason. It never quotes the line, which may be a
 * password. */
enum broker_password_line broker_password_line_parse(struct str line, struct broker_password *out,
                                                     char out_why[TEXT_ERROR_MAX]);
