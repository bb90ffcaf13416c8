/* Finds out who has sent a request.  SPDX-License-Identifier: Apache-2.0 */
#include <stdio.h>

#include "api/access/access_priv.h"

/* Tries the unix socket, then the header Authorization, or without it the cookie of the console. */
enum api_role api_authenticate(struct api_request *req)
{
    uint32_t uid, gid;
    if (http_peer_cred(req->http, &uid, &gid)) {
        snprintf(req->who, sizeof req->who, "uid %u", uid);
        /* the mode of the socket admits only root, the service and its group */
        return API_ROLE_ADMIN;
    }
    struct str header = http_header(req->http, "Authorization");
    struct str token = api_bearer_token(header);
    enum api_role role = token.p    ? api_token_find(req->api, token)
                         : header.n ? API_ROLE_NONE
                                    : api_login_authenticate(req);
    if (token.p && role != API_ROLE_NONE)
        api_token_name(req, token);
    else if (!req->who[0])
        snprintf(req->who, sizeof req->who, "%s", header.n ? "a wrong token" : "nobody");
    api_who_append_address(req);
    return role;
}

bool api_is_still_allowed(struct api_request *req)
{
    req->who[0] = 0;
    return api_authenticate(req) >= req->route->role;
}
