/* The tokens and their roles.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariant: the tokens are replaced together, after the whole file was read without errors.
 * Tokens are never logged and are compared in constant time. */
#include <errno.h>
#include <stdio.h>

#include "api/access/access_priv.h"
#include "base/err.h"
#include "base/mem.h"
#include "crypto/password.h"
#include "net/file.h"

#define TOKENS_MAX 1024
#define TOKEN_LEN_MIN 16
#define NAME_LEN_MAX 64

struct api_tokens {
    char *file;
    struct token {
        enum api_role role;
        char *text;
        char *label; /* ROLE or ROLE:NAME */
    } * token;
    size_t count, cap;
};

static const struct token *find(const struct api *api, struct str token)
{
    const struct token *found = NULL;
    /* compare with all tokens, so that the time reveals nothing */
    for (size_t i = 0; api->tokens && i < api->tokens->count; i++)
        if (crypto_password_eq(token, str_of(api->tokens->token[i].text)))
            found = &api->tokens->token[i];
    return found;
}

bool api_token_identify(const struct api *api, struct str token, struct api_caller *out)
{
    const struct token *t = find(api, token);
    if (!t)
        return false;

    *out = (struct api_caller){.role = t->role, .name = "token", .is_of_file = true};
    snprintf(out->who, sizeof out->who, "%s", t->label);
    const char *colon = strchr(t->label, ':');
    snprintf(out->user, sizeof out->user, "%s", colon ? colon + 1 : "");
    return true;
}

/* The case of the scheme does not matter (RFC 9110, 11.1). */
struct str api_bearer_token(struct str header)
{
    static const struct str scheme = {"Bearer ", 7};
    if (!api_has_prefix_nocase(header, scheme))
        return (struct str){0};
    header = str_view(header.p + scheme.n, header.n - scheme.n);
    while (header.n && header.p[0] == ' ')
        header = str_view(header.p + 1, header.n - 1);
    return header;
}

struct api_tokens *api_tokens_free(struct api_tokens *t)
{
    if (!t)
        return NULL;
    for (size_t i = 0; i < t->count; i++) {
        mem_free(t->token[i].text);
        mem_free(t->token[i].label);
    }
    mem_free(t->token);
    mem_free(t->file);
    return mem_free(t);
}

enum api_role api_role_parse(struct str name)
{
    enum api_role role = API_ROLE_ADMIN;
    while (role > API_ROLE_NONE && !str_eq(name, str_of(api_role_name(role))))
        role--;
    return role;
}

static void token_add(struct api_tokens *into, enum api_role role, struct str label,
                      struct str text)
{
    into->token = mem_grow(into->token, &into->cap, into->count + 1, sizeof *into->token);
    into->token[into->count++] =
        (struct token){role, mem_dup(text.p, text.n), mem_dup(label.p, label.n)};
}

/* Returns the text before " #", or "" if there is none.  " #" may begin a comment or be part of the
 * token, so the caller accepts both tokens. */
static struct str before_comment(struct str token)
{
    const char *at = memmem(token.p, token.n, " #", 2);
    return at ? text_trim(str_view(token.p, (size_t)(at - token.p))) : STR("");
}

/* Reads "ROLE TOKEN" or "ROLE:NAME TOKEN".  On an error, returns false with a reason. */
static bool parse_line(struct str line, struct api_tokens *into, char error[TEXT_ERROR_MAX])
{
    struct text_lookalike lookalike;
    struct str token = text_trim(line);
    size_t n = 0;
    while (n < token.n && token.p[n] != ' ' && token.p[n] != '\t')
        n++;
    struct str label = str_view(token.p, n), name = label, role_name;
    must(str_next(&name, ':', &role_name));
    enum api_role role = api_role_parse(role_name);
    token = text_trim(str_view(token.p + n, token.n - n));
    if (text_lookalike_find(line, &lookalike)) {
        text_character_describe(line, lookalike.at, error);
        return false;
    }
    if (role == API_ROLE_NONE || token.n < TOKEN_LEN_MIN || into->count + 1 >= TOKENS_MAX) {
        snprintf(error, TEXT_ERROR_MAX,
                 "needs ROLE TOKEN, the role metrics, read, operate or admin, the token at least "
                 "%d characters",
                 TOKEN_LEN_MIN);
        return false;
    }
    if (name.p && (name.n == 0 || name.n > NAME_LEN_MAX)) {
        snprintf(error, TEXT_ERROR_MAX,
                 "needs ROLE:NAME TOKEN, the name 1 to %d bytes without a blank", NAME_LEN_MAX);
        return false;
    }
    token_add(into, role, label, token);
    if (before_comment(token).n >= TOKEN_LEN_MIN)
        token_add(into, role, label, before_comment(token));
    return true;
}

/* A probable mistake, or NULL. Released versions accept such tokens as they are written. */
static const char *mistake_in(struct str token)
{
    if (api_bearer_token(token).p || api_has_prefix_nocase(token, STR("Authorization:")))
        return "\"Bearer\" counts as a part of the token: write the token alone";
    if ((token.p[0] == '"' || token.p[0] == '\'') && memchr(token.p + 1, token.p[0], token.n - 1))
        return "the quotes count as a part of the token: write it without them";
    return NULL;
}

static int parse_tokens(struct str text, const struct log *log, struct api_tokens *into,
                        char out_error[API_ERROR_MAX])
{
    struct str line, trimmed;
    for (unsigned number = 1; str_next(&text, '\n', &line); number++) {
        char why[TEXT_ERROR_MAX];
        trimmed = text_trim(line);
        size_t first = into->count;
        if (trimmed.n == 0 || trimmed.p[0] == '#')
            continue;
        if (!parse_line(line, into, why)) {
            snprintf(out_error, API_ERROR_MAX, "%s:%u: %s", into->file, number, why);
            return -EINVAL;
        }
        const char *mistake = mistake_in(str_of(into->token[first].text));
        if (mistake && log)
            log_line(log, LOG_LEVEL_WARN, "node.warning", "%s:%u: %s", into->file, number, mistake);
    }
    return 0;
}

int api_tokens_read(const char *file, const struct log *log, struct api_tokens **tokens,
                    char out_error[API_ERROR_MAX])
{
    struct api_tokens *fresh = mem_new(sizeof *fresh);
    struct buf text = {0};
    char why[TEXT_ERROR_MAX];
    fresh->file = mem_dup_text(file);
    int r = net_file_read_text(file, &text, why);
    if (r)
        snprintf(out_error, API_ERROR_MAX, "cannot read \"%s\": %s", file, why);
    else
        r = parse_tokens(buf_str(&text), log, fresh, out_error);
    buf_wipe(&text);
    api_tokens_free(r ? fresh : *tokens);
    if (r == 0)
        *tokens = fresh;
    return err_trace(r);
}
