/* Finds out who has sent a request.  SPDX-License-Identifier: Apache-2.0
 *
 * A proxy with a login adds its own header Authorization to the requests of a browser.  So a header that
 * means nothing here does not hide the cookie of the console.  The proxy adds it to requests that the page
 * of another site has caused too, so a token of the identity provider gets the defence of a cookie. */
#include <stdio.h>

#include "api/access/access_priv.h"
#include "auth/standing.h"
#include "broker/broker.h"
#include "net/loop.h"
#include "stores/accounts.h"

void api_identify_token(const struct api *api, struct str token, struct api_caller *out)
{
    *out = (struct api_caller){.who = "a wrong token"};
    if (!api_token_identify(api, token, out) && api_provider_knows(api, token))
        api_provider_identify(api, token, out);
}

enum auth_rank api_caller_rank(const struct api_caller *caller)
{
    if (caller->role == API_ROLE_ADMIN)
        return caller->tenant ? AUTH_RANK_TENANT_ADMIN : AUTH_RANK_CLUSTER_ADMIN;
    if (caller->role == API_ROLE_OPERATE)
        return caller->tenant ? AUTH_RANK_TENANT_OPERATE : AUTH_RANK_CLUSTER_OPERATE;
    return AUTH_RANK_NONE;
}

void api_caller_check_standing(const struct api_request *req, struct api_caller *caller)
{
    const struct api_conf *conf = &req->api->conf;
    if (caller->role == API_ROLE_NONE || !caller->user[0])
        return;

    struct net_address peer;
    struct auth_account account = {0};
    struct auth_subject who = {.user = str_of(caller->user),
                               .address = http_peer(req->http, &peer) ? &peer : NULL,
                               .rank = api_caller_rank(caller),
                               .is_operator = true,
                               .is_label = caller->is_of_file};
    enum auth_standing standing = auth_standing_of(stores_accounts(conf->stores), &who,
                                                   net_loop_time(conf->loop) / USEC_MSEC, &account);
    auth_account_deinit(&account);
    if (standing == AUTH_ADMITTED)
        return;

    caller->role = API_ROLE_NONE;
    snprintf(caller->why, sizeof caller->why, "this operator is refused: %s",
             auth_standing_text(standing));
}

/* Each browser names the origin of a request that changes something. */
static bool may_be_forged(const struct api_request *req)
{
    bool is_from_browser =
        api_header(req, "Origin").n > 0 || api_header(req, "Sec-Fetch-Site").n > 0;
    return is_from_browser && !api_is_from_console(req);
}

static void identify_remote(struct api_request *req)
{
    struct api_caller *caller = &req->caller;
    struct str header = http_header(req->http, "Authorization");
    struct str token = api_bearer_token(header);
    if (token.p && api_token_identify(req->api, token, caller)) {
        api_caller_check_standing(req, caller);
        return;
    }
    if (api_login_identify(req, caller))
        return;

    snprintf(caller->who, sizeof caller->who, "%s", header.n ? "a wrong token" : "nobody");
    if (!token.p || !api_provider_knows(req->api, token))
        return;

    api_provider_identify(req->api, token, caller);
    api_caller_check_standing(req, caller);
    caller->is_from_proxy = true;
    if (may_be_forged(req)) {
        caller->role = API_ROLE_NONE;
        snprintf(caller->why, sizeof caller->why,
                 "in a browser, only the console can use a token of the identity provider");
    }
}

void api_authenticate(struct api_request *req)
{
    uint32_t uid, gid;
    req->caller = (struct api_caller){0};
    if (http_peer_cred(req->http, &uid, &gid)) {
        snprintf(req->caller.who, sizeof req->caller.who, "uid %u", uid);
        /* the mode of the socket admits only root, the service and its group */
        req->caller.role = API_ROLE_ADMIN;
        return;
    }

    identify_remote(req);
    api_who_append_address(req);
}

void api_reply_unidentified(struct api_request *req)
{
    if (req->caller.is_undecided) {
        api_reply_text(req, 503, "this node does not have the key of the token yet: try again");
        return;
    }

    const char *why = req->caller.why;
    http_reply_header(req->http, "WWW-Authenticate", STR("Bearer"));
    api_reply_text(req, 401, why[0] ? why : "a token is needed: Authorization: Bearer TOKEN");
}

bool api_is_still_allowed(struct api_request *req)
{
    api_authenticate(req);
    const struct broker_tenant *tenant = req->caller.tenant;
    return req->caller.role >= req->route->role &&
           (!tenant || str_eq(tenant->name.view, api_param(req, "tenant_id")));
}
