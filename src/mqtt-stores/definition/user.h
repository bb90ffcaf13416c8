/* What the JSON of a user says about its rights; auth/account.h has its members.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The functions accept NULL. */
#pragma once

#include "codec/json.h"

/* A new operator without roles and rules gets this role. A user that has nothing else cannot connect
 * as a client. The role needs no record. */
#define DEFINITION_CONSOLE_ROLE "console-only"

/* Follows the name of a user for which definition_user_becomes_operator_and_device holds. */
#define DEFINITION_OPERATOR_WARNING                                                                \
    "is an operator and has rights for MQTT, so each device with its password can sign in to the " \
    "console: give operators their own users"

/* An import gives users a copy of a changing role for a while. Its name is that of the role, this mark and
 * 16 hexadecimal digits. Returns false for another name. */
#define DEFINITION_COPY_MARK "~import-"
bool definition_role_is_copy(struct str name, struct str *out_original);

/* False for a user without roles and rules, which has those of the ACL files. */
bool definition_user_has_rules(const struct codec_json *user);
bool definition_user_is_console_only(const struct codec_json *user);
bool definition_user_becomes_operator_and_device(const struct codec_json *old,
                                                 const struct codec_json *user);
