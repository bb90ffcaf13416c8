/* What the files about users and tenants share.  SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "api/core/core_priv.h"

/* ---- record.c ---- */

/* A change of one record: read it, then write it if its version is still the same.  This is the
 * first member of an allocation, which ends with it. */
struct api_record_change {
    struct api_request *request;
    struct str_owned name;
    struct codec_json *patch; /* NULL: remove the record */
    bool must_be_new, must_exist, is_check_only;
    unsigned tries;
    size_t checked_roles;                      /* of the patch, in advice.c */
    void (*read)(struct api_record_change *c); /* begins a try */
};

/* A node that has just started may not know yet that its caller is banned, who could then lift that ban.
 * Sends a 503 and returns false meanwhile. */
must_use bool api_require_known_standing(struct api_request *req);
void api_record_change_free(struct api_record_change *c);

/* Sends the response and frees the change. */
void api_record_change_end(struct api_record_change *c, int status, const char *text);

/* Takes the result of the write.  Returns true if the record is stored.  Otherwise the change has
 * begun another try, or has ended. */
must_use bool api_record_change_written(struct api_record_change *c, enum outcome outcome,
                                        struct str result);

/* ---- advice.c: warnings about valid changes ---- */

/* old: NULL for a new user. */
void api_advise_on_user(const struct api_record_change *c, const struct codec_json *old,
                        struct str value);
/* About the rules in the patch of a user or role. value: the new record. */
void api_advise_on_rules(const struct api_record_change *c, struct str value);
void api_advise_on_user_ban(struct api_request *req, struct str name);
void api_advise_on_role_removal(struct api_request *req, struct str role);
/* For a definition that names a user. name may be empty. */
void api_advise_on_named_user(struct api_request *req, struct str name);
/* Ends a successful change, with a warning about each role of the patch that does not exist. */
void api_advise_and_end(struct api_record_change *c);

/* ---- tenant_change.c ---- */

void api_tenant_waits_open(struct api *api);
void api_tenant_waits_close(struct api *api);
