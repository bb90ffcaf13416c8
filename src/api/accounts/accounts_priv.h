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
    void (*read)(struct api_record_change *c); /* begins a try */
};

void api_record_change_free(struct api_record_change *c);

/* Sends the response and frees the change. */
void api_record_change_end(struct api_record_change *c, int status, const char *text);

/* Takes the result of the write.  Returns true if the record is stored.  Otherwise the change has
 * begun another try, or has ended. */
must_use bool api_record_change_written(struct api_record_change *c, enum outcome outcome,
                                        struct str result);

/* ---- tenant_change.c ---- */

void api_tenant_waits_open(struct api *api);
void api_tenant_waits_close(struct api *api);
