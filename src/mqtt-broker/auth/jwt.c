/* Keys and claims of JSON Web Tokens. crypto/jws.h verifies the signatures.
 *
 * 1. No claim is read before the signature has been verified.
 * 2. A claim that is checked or used and has the wrong type refuses the token.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "auth/jwt.h"

#include <stdatomic.h>
#include <stdio.h>

#include "auth/claim.h"
#include "auth/jwt_key.h"
#include "auth/rules.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/redact.h"
#include "base/text.h"
#include "crypto/jws.h"
#include "net/clock.h"
#include "net/file.h"
#include "net/key_file.h"

#define LEEWAY_SEC 30
#define NEVER_SEC 1e11 /* longer than 3000 years */
#define MISSES 1024

struct source { /* a file or a URL with keys */
    struct str_owned name, text;
    struct buf skipped; /* one line for each key that is not used */
};

/* A key that a token has needed in vain. */
struct miss {
    _Atomic uint64_t hash;
    _Atomic usec_t first_at;
};

struct auth_jwt {
    struct auth_jwt_keys keys;
    struct miss miss[MISSES];
    _Atomic usec_t current_at; /* the URLs had no other keys at this time */
    struct source *source;
    size_t source_count, source_cap;
    _Atomic bool has_key_miss; /* no key fitted a token */
    unsigned algorithms;
    struct str_owned audience, issuer, client_audience;
    struct str_owned user_claim, client_claim, tenant_claim, roles_claim, required_claims;
};

#define FAIL(error, ...) (snprintf(error, AUTH_JWT_ERROR_MAX, __VA_ARGS__), false)

/* ---- keys ---- */

/* Appends the name of the source and a colon. */
static void source_name_put(const struct source *source, struct buf *out)
{
    redact_urls_put(out, source->name.view);
    buf_put_str(out, STR(": "));
}

/* Reads the keys of one source. The error does not name the source. */
static bool keys_read(struct auth_jwt *jwt, struct source *source, char error[AUTH_JWT_ERROR_MAX])
{
    static_assert(AUTH_JWT_ERROR_MAX >= CODEC_JSON_ERROR_MAX, "an error of JSON fits");
    size_t before = jwt->keys.count;
    if (!auth_jwt_keys_read(&jwt->keys, source->text.view, &source->skipped, error))
        return false;
    if (jwt->keys.count > before)
        return true;
    struct str skipped = buf_str(&source->skipped), line;
    struct buf why = {0};
    buf_put_str(&why, STR("has no key that verifies tokens"));
    if (skipped.n == 0)
        buf_put_str(&why, STR("; it must be PEM, a JWK or a JWK Set"));
    while (skipped.n && str_next(&skipped, '\n', &line))
        buf_printf(&why, "; %.*s", STR_ARG(line));
    (void)str_copy(error, AUTH_JWT_ERROR_MAX, buf_str(&why));
    buf_deinit(&why);
    return false;
}

void auth_jwt_warnings_put(const struct auth_jwt *jwt, struct str url, struct buf *out)
{
    for (size_t i = 0; i < jwt->source_count; i++) {
        const struct source *source = &jwt->source[i];
        struct str skipped = buf_str(&source->skipped), line;
        if (url.n ? !str_eq(source->name.view, url) : auth_jwt_is_url(source->name.view))
            continue;
        while (skipped.n && str_next(&skipped, '\n', &line)) {
            source_name_put(source, out);
            buf_printf(out, "%.*s\n", STR_ARG(line));
        }
    }
}

static void source_put(struct auth_jwt *jwt, struct str name, struct str text)
{
    jwt->source =
        mem_grow(jwt->source, &jwt->source_cap, jwt->source_count + 1, sizeof *jwt->source);
    jwt->source[jwt->source_count++] =
        (struct source){.name = str_dup(name), .text = str_dup(text)};
}

bool auth_jwt_is_url(struct str name)
{
    return str_has_prefix(name, STR("https://")) || str_has_prefix(name, STR("http://"));
}

/* Reads a file, and the keys in it. The keys at a URL come later. */
static bool source_read(struct auth_jwt *jwt, struct str name, char error[AUTH_JWT_ERROR_MAX])
{
    struct buf text = {0};
    char why[AUTH_JWT_ERROR_MAX] = "";
    static_assert(AUTH_JWT_ERROR_MAX >= TEXT_ERROR_MAX, "the reason fits");
    if (auth_jwt_is_url(name)) {
        source_put(jwt, name, STR(""));
        return true;
    }
    char *path = mem_dup(name.p, name.n);
    bool is_valid = !net_key_file_is_binary(path, /*wants_private_key=*/false, why) &&
                    net_file_read_text(path, &text, why) == 0;
    source_put(jwt, name, buf_str(&text));
    struct source *source = &jwt->source[jwt->source_count - 1];
    is_valid = is_valid && keys_read(jwt, source, why);
    if (!is_valid) {
        struct buf sentence = {0};
        source_name_put(source, &sentence);
        buf_put_str(&sentence, str_of(why));
        (void)str_copy(error, AUTH_JWT_ERROR_MAX, buf_str(&sentence));
        buf_deinit(&sentence);
    }
    buf_deinit(&text);
    mem_free(path);
    return is_valid;
}

static bool algorithms_read(struct auth_jwt *jwt, const char *list, char error[AUTH_JWT_ERROR_MAX])
{
    struct str all = str_of(list), one;
    while (all.n && str_next(&all, ',', &one)) {
        unsigned a = crypto_jws_algorithm_find(one);
        if (a == 0)
            return FAIL(error,
                        "auth.jwt_algorithms has \"%.*s\", but must have HS256, RS256, PS256, "
                        "ES256 (also with 384 and 512) or EdDSA",
                        (int)(one.n < 100 ? one.n : 100), one.p);
        jwt->algorithms |= a;
    }
    if (jwt->algorithms == 0)
        jwt->algorithms = ~0u;
    return true;
}

static struct str_owned setting_dup(const char *text)
{
    return str_dup(text ? str_of(text) : STR(""));
}

struct auth_jwt *auth_jwt_new(const struct auth_jwt_conf *conf, char out_error[AUTH_JWT_ERROR_MAX])
{
    struct auth_jwt *jwt = mem_new(sizeof *jwt);
    jwt->audience = setting_dup(conf->audience);
    jwt->issuer = setting_dup(conf->issuer);
    jwt->client_audience = setting_dup(conf->client_audience);
    jwt->user_claim = setting_dup(conf->user_claim);
    jwt->client_claim = setting_dup(conf->client_claim);
    jwt->tenant_claim = setting_dup(conf->tenant_claim);
    jwt->roles_claim = setting_dup(conf->roles_claim);
    jwt->required_claims = setting_dup(conf->required_claims);

    struct str all = str_of(conf->keys), one;
    bool is_valid = algorithms_read(jwt, conf->algorithms ? conf->algorithms : "", out_error);
    while (is_valid && all.n && str_next(&all, ',', &one))
        is_valid = source_read(jwt, one, out_error);
    return is_valid ? jwt : auth_jwt_free(jwt);
}

struct auth_jwt *auth_jwt_renew(const struct auth_jwt *old, struct str url, struct str text,
                                char out_error[AUTH_JWT_ERROR_MAX])
{
    struct auth_jwt *jwt = mem_new(sizeof *jwt);
    jwt->audience = str_dup(old->audience.view);
    jwt->issuer = str_dup(old->issuer.view);
    jwt->client_audience = str_dup(old->client_audience.view);
    jwt->user_claim = str_dup(old->user_claim.view);
    jwt->client_claim = str_dup(old->client_claim.view);
    jwt->tenant_claim = str_dup(old->tenant_claim.view);
    jwt->roles_claim = str_dup(old->roles_claim.view);
    jwt->required_claims = str_dup(old->required_claims.view);
    jwt->algorithms = old->algorithms;

    bool is_valid = true;
    for (size_t i = 0; i < old->source_count && is_valid; i++) {
        const struct source *source = &old->source[i];
        source_put(jwt, source->name.view,
                   str_eq(source->name.view, url) ? text : source->text.view);
        if (str_eq(source->name.view, url) || source->text.n)
            is_valid = keys_read(jwt, &jwt->source[i], out_error);
    }
    return is_valid ? jwt : auth_jwt_free(jwt);
}

bool auth_jwt_has_url(const struct auth_jwt *jwt, struct str url)
{
    for (size_t i = 0; i < jwt->source_count; i++)
        if (str_eq(jwt->source[i].name.view, url))
            return true;
    return false;
}

bool auth_jwt_has_keys(const struct auth_jwt *jwt)
{
    return jwt->keys.count > 0;
}

uint64_t auth_jwt_settings_hash(const struct auth_jwt *jwt)
{
    const struct str_owned *setting[] = {
        &jwt->audience,     &jwt->issuer,      &jwt->user_claim,     &jwt->client_claim,
        &jwt->tenant_claim, &jwt->roles_claim, &jwt->required_claims};
    uint64_t hash = 0;
    for (size_t i = 0; i < countof(setting); i++)
        hash = hash_str(setting[i]->view, hash);
    return hash;
}

bool auth_jwt_reads_roles(const struct auth_jwt *jwt)
{
    return jwt->roles_claim.n > 0;
}

bool auth_jwt_names_client(const struct auth_jwt *jwt)
{
    return jwt->client_claim.n > 0;
}

bool auth_jwt_reads_tenant(const struct auth_jwt *jwt)
{
    return jwt->tenant_claim.n > 0;
}

void auth_jwt_set_current(struct auth_jwt *jwt, usec_t at)
{
    jwt->current_at = at;
}

bool auth_jwt_take_key_miss(struct auth_jwt *jwt)
{
    return atomic_exchange_explicit(&jwt->has_key_miss, false, memory_order_relaxed);
}

struct auth_jwt *auth_jwt_free(struct auth_jwt *jwt)
{
    if (!jwt)
        return NULL;
    for (size_t i = 0; i < jwt->source_count; i++) {
        str_free(&jwt->source[i].name);
        str_free(&jwt->source[i].text);
        buf_deinit(&jwt->source[i].skipped);
    }
    mem_free(jwt->source);
    auth_jwt_keys_deinit(&jwt->keys);
    str_free(&jwt->audience);
    str_free(&jwt->issuer);
    str_free(&jwt->client_audience);
    str_free(&jwt->user_claim);
    str_free(&jwt->client_claim);
    str_free(&jwt->tenant_claim);
    str_free(&jwt->roles_claim);
    str_free(&jwt->required_claims);
    return mem_free(jwt);
}

/* ---- the signature ---- */

struct parts {
    struct str header, claims, signature; /* base64url */
    struct str text;                      /* the signed part */
};

static bool parts_get(struct str token, struct parts *out)
{
    struct str rest = token;
    if (!str_next(&rest, '.', &out->header) || !str_next(&rest, '.', &out->claims) || !rest.p ||
        memchr(rest.p, '.', rest.n))
        return false;
    out->signature = rest;
    out->text = str_view(token.p, out->header.n + 1 + out->claims.n);
    return true;
}

/* Returns NULL for text that is not a JSON object in base64url. */
static struct codec_json *object_read(struct str text)
{
    char error[CODEC_JSON_ERROR_MAX];
    struct buf b = {0};
    struct codec_json *json =
        crypto_jws_decode(text, &b) && b.n > 0 ? codec_json_parse(buf_str(&b), error) : NULL;
    buf_deinit(&b);
    return codec_json_kind(json) == CODEC_JSON_OBJECT ? json : codec_json_free(json);
}

bool auth_jwt_is_token(struct str password)
{
    struct parts p;
    struct codec_json *header = parts_get(password, &p) ? object_read(p.header) : NULL;
    bool is_token = codec_json_get(header, "alg") != NULL;
    codec_json_free(header);
    return is_token;
}

/* Tells whether a URL may have the key by now: not all were read since it was first missed. */
static bool may_come_from_url(struct auth_jwt *jwt, struct str key_name)
{
    bool has_url = false;
    for (size_t i = 0; i < jwt->source_count; i++)
        has_url |= auth_jwt_is_url(jwt->source[i].name.view);
    uint64_t hash = hash_str(key_name, 0);
    struct miss *m = &jwt->miss[hash % MISSES];
    if (m->hash != hash) {
        m->first_at = net_clock_now();
        m->hash = hash;
    }
    return has_url && m->first_at >= jwt->current_at;
}

/* Returns NULL if one of the keys verifies the token, else the reason. */
static const char *signature_check(struct auth_jwt *jwt, const struct parts *p,
                                   const struct codec_json *header, bool *out_may_need_new_key)
{
    unsigned algorithm = crypto_jws_algorithm_find(codec_json_text(codec_json_get(header, "alg")));
    struct str id = codec_json_text(codec_json_get(header, "kid"));
    struct buf signature = {0};
    bool has_key = false, has_named_key = false, is_valid = false;
    if (!(algorithm & jwt->algorithms))
        return "the algorithm of the token is not allowed";
    if (codec_json_get(header, "crit"))
        return "the token needs an extension (crit) that is not supported";
    if (!crypto_jws_decode(p->signature, &signature)) {
        buf_deinit(&signature);
        return "the signature of the token is not base64url";
    }
    for (size_t i = 0; i < jwt->keys.count && !is_valid; i++) {
        const struct auth_jwt_key *k = &jwt->keys.key[i];
        if (!(k->algorithms & algorithm) || (id.n && k->id.n && !str_eq(id, k->id.view)))
            continue;
        has_key = true;
        has_named_key |= id.n && k->id.n;
        is_valid = crypto_jws_verify(k->key, (enum crypto_jws_algorithm)algorithm, p->text,
                                     buf_str(&signature));
    }
    buf_deinit(&signature);
    *out_may_need_new_key =
        !is_valid && !has_named_key && may_come_from_url(jwt, id.n ? id : p->signature);
    if (!is_valid) /* without a key identifier, an unknown key looks like a wrong signature */
        atomic_store_explicit(&jwt->has_key_miss, true, memory_order_relaxed);
    return is_valid  ? NULL
           : has_key ? "the signature of the token is wrong"
                     : "there is no key for the token";
}

/* ---- the claims ---- */

/* Returns false if the claim exists and is not a number. */
static bool seconds_get(const struct codec_json *claims, const char *name, double absent,
                        double *out)
{
    const struct codec_json *v = codec_json_get(claims, name);
    *out = v ? codec_json_number(v) : absent;
    return !v || codec_json_kind(v) == CODEC_JSON_NUMBER;
}

/* Checks exp and nbf. Returns NULL or the reason. *out_remaining is 0 for a token that never
 * expires. */
static const char *time_check(const struct codec_json *claims, usec_t now, usec_t *out_remaining)
{
    double expires, begins, at = (double)now / (double)USEC_SEC;
    if (!seconds_get(claims, "exp", NEVER_SEC * 2, &expires) ||
        !seconds_get(claims, "nbf", 0, &begins))
        return "exp and nbf of the token must be numbers";
    double left = expires + LEEWAY_SEC - at;
    if (left <= 0)
        return "the token has expired";
    if (begins - LEEWAY_SEC > at)
        return "the token is not valid yet";
    *out_remaining = left > NEVER_SEC ? 0 : (usec_t)(left * (double)USEC_SEC) + 1;
    return NULL;
}

static bool audience_has(const struct codec_json *aud, struct str name)
{
    bool is_found = str_eq(codec_json_text(aud), name);
    if (codec_json_kind(aud) == CODEC_JSON_ARRAY)
        for (size_t i = 0; i < codec_json_count(aud); i++)
            is_found |= str_eq(codec_json_text(codec_json_at(aud, i)), name);
    return is_found;
}

/* Checks audience, issuer and client identifier. Returns NULL or the reason. */
static const char *names_check(const struct auth_jwt *jwt, const struct codec_json *claims,
                               struct str client_id)
{
    const struct codec_json *aud = codec_json_get(claims, "aud");
    if (jwt->audience.n > 0 && !audience_has(aud, jwt->audience.view))
        return "the token is for another audience";

    /* Keycloak can give a token the audiences of all clients in which its user has a role. */
    if (jwt->client_audience.n > 0 && audience_has(aud, jwt->client_audience.view))
        return "the token also has the audience of MQTT clients, so it is no operator's";

    struct str issuer = auth_claim_text(codec_json_get(claims, "iss"));
    if (jwt->issuer.n > 0 && !str_eq(issuer, jwt->issuer.view))
        return "the token is from another issuer";

    struct str id = auth_claim_text(auth_claim_find(claims, jwt->client_claim.view));
    if (jwt->client_claim.n > 0 && (id.n == 0 || !str_eq(id, client_id)))
        return "the token is for another client identifier";
    return NULL;
}

static const char *demands_check(const struct auth_jwt *jwt, const struct codec_json *claims,
                                 struct buf *why)
{
    struct str list = jwt->required_claims.view;
    struct auth_claim_demand demand;
    while (auth_claim_demand_next(&list, &demand)) {
        if (auth_claim_meets(claims, &demand))
            continue;

        buf_printf(why, "the token lacks the required claim %.*s", STR_ARG(demand.name));
        if (demand.value.p)
            buf_printf(why, "=%.*s", STR_ARG(demand.value));
        buf_put_u8(why, 0);
        return (const char *)why->p;
    }
    return NULL;
}

static const char *user_read(const struct auth_jwt *jwt, const struct codec_json *claims,
                             struct buf *out)
{
    struct str user = auth_claim_text(auth_claim_find(claims, jwt->user_claim.view));
    if (user.n == 0 || user.n > UINT16_MAX || !str_is_utf8(user))
        return "the token has no valid user name";
    buf_put_str(out, user);
    return NULL;
}

static const char *tenant_read(const struct auth_jwt *jwt, const struct codec_json *claims,
                               struct buf *out)
{
    const struct codec_json *tenant = auth_claim_find(claims, jwt->tenant_claim.view);
    if (codec_json_kind(tenant) == CODEC_JSON_ARRAY && codec_json_count(tenant) > 1)
        return "the token names several tenants, but must name one";

    buf_put_str(out, auth_claim_text(tenant));
    return tenant && out->n == 0 ? "the tenant in the token must be a text" : NULL;
}

static const char *roles_read(const struct auth_jwt *jwt, const struct codec_json *claims,
                              struct auth_jwt_login *out)
{
    out->uses_roles = jwt->roles_claim.n > 0;
    if (!auth_claim_values_put(claims, jwt->roles_claim.view, &out->roles))
        return "the roles in the token must be a list of texts";
    return NULL;
}

static const char *rules_read(const struct auth_jwt *jwt, const struct codec_json *claims,
                              struct auth_acl **out)
{
    /* Without roles, a token that has no rules may have all topics, so null is refused there. */
    if (auth_jwt_reads_roles(jwt) &&
        codec_json_kind(codec_json_get(claims, "acl")) == CODEC_JSON_NULL)
        return NULL;

    char error[AUTH_ACL_ERROR_MAX];
    struct auth_rules_values values = {.attributes = codec_json_get(claims, "client_attrs")};
    return auth_rules_read(codec_json_get(claims, "acl"), &values, out, error)
               ? NULL
               : "acl of the token must be a list of rules \"ACCESS FILTER\"";
}

const char *auth_jwt_check(struct auth_jwt *jwt, struct str token, struct str client_id, usec_t now,
                           struct auth_jwt_login *out)
{
    struct parts p;
    if (!parts_get(token, &p))
        return "the password is not a token";
    struct codec_json *header = object_read(p.header), *claims = NULL;
    const char *why = header ? signature_check(jwt, &p, header, &out->may_need_new_key)
                             : "the token has no valid header";
    if (!why && !(claims = object_read(p.claims)))
        why = "the token has no valid claims";
    if (!why)
        why = time_check(claims, now, &out->remaining);
    if (!why)
        why = names_check(jwt, claims, client_id);
    if (!why)
        why = user_read(jwt, claims, &out->user);
    if (!why)
        why = demands_check(jwt, claims, &out->why);
    if (!why)
        why = roles_read(jwt, claims, out);
    if (!why)
        why = rules_read(jwt, claims, &out->acl);
    if (!why) {
        why = tenant_read(jwt, claims, &out->tenant);
        out->lacks_only_tenant = why != NULL;
    }
    codec_json_free(header);
    codec_json_free(claims);
    return why;
}

void auth_jwt_login_deinit(struct auth_jwt_login *l)
{
    buf_deinit(&l->user);
    buf_deinit(&l->tenant);
    buf_deinit(&l->roles);
    buf_deinit(&l->why);
    l->acl = auth_acl_free(l->acl);
}
