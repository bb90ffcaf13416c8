/* The steps that all changes of users, roles and tenants share.
 * SPDX-License-Identifier: Apache-2.0 */
#include "api/accounts/accounts_priv.h"
#include "base/mem.h"
#include "stores/accounts.h"

/* Each try after the first means that another operator has changed the record. */
#define TRIES_MAX 100

void api_record_change_free(struct api_record_change *c)
{
    str_free(&c->name);
    codec_json_free(c->patch);
    mem_free(c);
}

void api_record_change_end(struct api_record_change *c, int status, const char *text)
{
    if (status == 200 && c->is_check_only)
        api_reply_valid(c->request);
    else
        api_reply_text(c->request, status, text);
    api_record_change_free(c);
}

static void reply_failure(struct api_request *req, enum outcome outcome, uint8_t rejection)
{
    if (outcome == OUTCOME_E_UNAVAILABLE || outcome == OUTCOME_E_FULL)
        api_reply_text(req, 503, "TRY_LATER");
    else if (outcome != OUTCOME_OK)
        api_reply_text(req, 500,
                       "the change may have been made or not: look, and repeat it if necessary");
    else if (rejection == ACCOUNTS_E_CONFLICT)
        api_reply_text(req, 409, "CONFLICT");
    else if (rejection == ACCOUNTS_E_NONE)
        api_reply_text(req, 404, "there is no such name");
    else
        api_reply_text(req, 400, "the name or the value is too long");
}

/* result has one byte: 0, or enum accounts_outcome. */
bool api_record_change_written(struct api_record_change *c, enum outcome outcome, struct str result)
{
    uint8_t rejection = outcome == OUTCOME_OK && result.n == 1 ? (uint8_t)result.p[0] : 0;
    if (outcome == OUTCOME_OK && !rejection)
        return true;
    if (c->request->api && rejection == ACCOUNTS_E_CONFLICT && ++c->tries < TRIES_MAX) {
        c->read(c);
    } else {
        reply_failure(c->request, outcome, rejection);
        api_record_change_free(c);
    }
    return false;
}

bool api_require_known_standing(struct api_request *req)
{
    if (!req->caller.user[0] || stores_accounts_are_current(req->api->conf.stores))
        return true;

    api_reply_text(req, 503, "TRY_LATER");
    return false;
}
