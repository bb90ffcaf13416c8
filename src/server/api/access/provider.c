/* Operators with a token of the identity provider (single sign-on).
 * SPDX-License-Identifier: Apache-2.0
 *
 * A provider omits the claim with the tenant if a client does not ask for it.  That must not make the
 * operator of one tenant an operator of all.  So where tokens can name a tenant, only the roles with the
 * prefix "cluster-" apply to the whole cluster, and the others need the tenant. */
#include <stdio.h>

#include "api/access/access_priv.h"
#include "auth/jwt.h"
#include "base/escape.h"
#include "broker/broker.h"
#include "net/clock.h"

#define CLUSTER_PREFIX "cluster-"
#define NAME_LEN_MAX 100

/* The highest of the roles whose name has this prefix. */
static enum api_role highest_role(struct str names, struct str prefix)
{
    enum api_role highest = API_ROLE_NONE;
    for (struct str name; names.n && str_next(&names, '\n', &name);) {
        if (!str_has_prefix(name, prefix))
            continue;

        enum api_role role = api_role_parse(str_view(name.p + prefix.n, name.n - prefix.n));
        if (role > highest)
            highest = role;
    }
    return highest;
}

/* In Keycloak a role belongs to the person.  With `admin`, the admin of one organization would be that of
 * each other one of which it is a member, so a role can name its tenant: `acme:admin`. */
static enum api_role highest_role_in_tenant(const struct auth_jwt_login *login)
{
    if (login->tenant.n == 0)
        return API_ROLE_NONE;

    struct buf prefix = {0};
    buf_put_str(&prefix, buf_str(&login->tenant));
    buf_put_u8(&prefix, ':');
    enum api_role role = highest_role(buf_str(&login->roles), buf_str(&prefix));
    buf_deinit(&prefix);
    return role;
}

/* Finds a tenant by its name or its loginName. */
static const struct broker_tenant *tenant_find(const struct api *api, struct str name)
{
    const struct broker_tenant *t = api_tenant_find(api, name);
    return t ? t : api_tenant_of_login_name(api, name);
}

/* Sets the role and the tenant.  Returns NULL, or why the person is no operator.  tenant_error matters only
 * to the operator of a tenant: that of the cluster may be a member of several organizations. */
static const char *rights_read(const struct api *api, const struct auth_jwt *jwt,
                               const struct auth_jwt_login *login, const char *tenant_error,
                               struct api_caller *out)
{
    if (login->remaining == 0)
        return "the token of an operator must expire";

    enum api_role of_cluster = highest_role(buf_str(&login->roles), STR(CLUSTER_PREFIX));
    enum api_role plain = highest_role(buf_str(&login->roles), STR(""));
    enum api_role of_tenant = highest_role_in_tenant(login);
    if (of_tenant > plain)
        plain = of_tenant;
    if (!auth_jwt_reads_tenant(jwt) && plain > of_cluster)
        of_cluster = plain;
    if (of_cluster >= API_ROLE_READ || (of_cluster > API_ROLE_NONE && plain < API_ROLE_READ)) {
        out->role = of_cluster;
        return NULL;
    }

    if (plain < API_ROLE_READ)
        return "the token has none of the roles read, operate and admin";
    if (tenant_error)
        return tenant_error;
    if (login->tenant.n == 0)
        return "the token names no tenant, and none of the roles cluster-read, cluster-operate and "
               "cluster-admin";

    out->tenant = tenant_find(api, buf_str(&login->tenant));
    if (!out->tenant)
        return "the tenant in the token does not exist";
    out->role = plain;
    return NULL;
}

static void name_set(struct api_caller *caller, struct str user)
{
    struct buf who = {0};
    buf_put_str(&who, STR("sso:"));
    escape_put_value(&who, user, NAME_LEN_MAX);
    (void)str_copy(caller->who, sizeof caller->who, buf_str(&who));
    (void)str_copy(caller->name, sizeof caller->name, user);
    (void)str_copy(caller->user, sizeof caller->user, user);
    buf_deinit(&who);
}

bool api_provider_knows(const struct api *api, struct str token)
{
    return api->conf.operator_tokens(api->conf.arg) && auth_jwt_is_token(token);
}

/* A signature takes less time than the TLS handshake of the request, so it is checked on the loop. */
void api_provider_identify(const struct api *api, struct str token, struct api_caller *out)
{
    struct auth_jwt *jwt = api->conf.operator_tokens(api->conf.arg);
    struct auth_jwt_login login = {0};
    const char *why = auth_jwt_check(jwt, token, STR(""), net_clock_wall(), &login);

    *out = (struct api_caller){.who = "a wrong token", .is_undecided = login.may_need_new_key};
    if (login.user.n > 0)
        name_set(out, buf_str(&login.user));
    if (!why || login.lacks_only_tenant)
        why = rights_read(api, jwt, &login, why, out);
    if (why)
        (void)str_copy(out->why, sizeof out->why, str_of(why));
    auth_jwt_login_deinit(&login);
}
