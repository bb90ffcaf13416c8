/* Reads a file of pre-shared keys, in the form of mosquitto's psk_file.
 * SPDX-License-Identifier: Apache-2.0
 *
 * An error text has the number of a line, but never its content: that may be a key. */
#include <errno.h>
#include <stdio.h>

#include "base/arena.h"
#include "base/hash.h"
#include "base/hex.h"
#include "base/map.h"
#include "base/mem.h"
#include "net/file.h"
#include "net/tls/psk_priv.h"

#define IDENTITY_BYTES_MAX 256 /* of OpenSSL */

struct entry {
    struct str identity;
    size_t key_len;
    uint8_t key[];
};

struct net_tls_psks {
    struct map by_identity;
    struct arena memory;
};

static bool has_identity(const void *item, const void *key)
{
    return str_eq(((const struct entry *)item)->identity, *(const struct str *)key);
}

static const struct entry *entry_find(const struct net_tls_psks *psks, struct str identity)
{
    return map_find(&psks->by_identity, hash_str(identity, 0), has_identity, &identity);
}

/* mosquitto reads the key as a number, so its first digit may stand alone. */
static bool key_parse(struct str digits, uint8_t *out)
{
    if (digits.n % 2 == 0)
        return hex_parse(digits, out);

    const char first[] = {'0', digits.p[0]};
    return hex_parse(str_view(first, sizeof first), out) &&
           hex_parse(str_view(digits.p + 1, digits.n - 1), out + 1);
}

/* Returns what is wrong with the line, or NULL. */
static const char *line_add(struct net_tls_psks *psks, struct str line)
{
    const char *colon = memchr(line.p, ':', line.n);
    if (colon == NULL)
        return "the line is not IDENTITY:KEY";

    size_t at = (size_t)(colon - line.p);
    struct str identity = text_trim(str_view(line.p, at));
    struct str digits = text_trim(str_view(colon + 1, line.n - at - 1));
    size_t key_len = (digits.n + 1) / 2;
    if (identity.n == 0 || identity.n > IDENTITY_BYTES_MAX || !str_is_utf8(identity))
        return "the identity needs 1 to 256 bytes of UTF-8";
    if (entry_find(psks, identity) != NULL)
        return "an earlier line has this identity";
    if (key_len == 0 || key_len > NET_TLS_PSK_BYTES_MAX)
        return "the key needs 1 to 512 hexadecimal digits";

    struct entry *e = arena_alloc(&psks->memory, sizeof *e + key_len);
    *e = (struct entry){arena_dup(&psks->memory, identity), key_len};
    if (!key_parse(digits, e->key))
        return "the key has other characters than hexadecimal digits";
    map_put(&psks->by_identity, hash_str(identity, 0), e);
    return NULL;
}

static int parse(struct net_tls_psks *psks, struct str text, const char *path, char *out_error)
{
    struct str line;
    for (size_t number = 1; str_next(&text, '\n', &line); number++) {
        line = text_trim(line);
        const char *why = line.n == 0 || line.p[0] == '#' ? NULL : line_add(psks, line);
        if (why != NULL) {
            snprintf(out_error, NET_TLS_ERROR_MAX, "%.400s:%zu: %s", path, number, why);
            return -EINVAL;
        }
    }
    return 0;
}

int net_tls_psks_load(const char *path, char out_error[NET_TLS_ERROR_MAX],
                      struct net_tls_psks **out_psks)
{
    struct net_tls_psks *psks = mem_new(sizeof *psks);
    struct buf text = {0};
    char why[TEXT_ERROR_MAX];
    int r = net_file_read_text(path, &text, why);
    if (r != 0)
        snprintf(out_error, NET_TLS_ERROR_MAX, "%.250s: cannot be read: %.200s", path, why);
    else
        r = parse(psks, buf_str(&text), path, out_error);

    if (text.p != NULL)
        explicit_bzero(text.p, text.n);
    buf_deinit(&text);
    if (r != 0)
        net_tls_psks_free(psks);
    else
        *out_psks = psks;
    return r;
}

void net_tls_psks_free(struct net_tls_psks *psks)
{
    if (psks == NULL)
        return;

    size_t at = 0;
    for (struct entry *e; (e = map_next(&psks->by_identity, &at)) != NULL;)
        explicit_bzero(e->key, e->key_len);
    map_deinit(&psks->by_identity);
    arena_deinit(&psks->memory);
    mem_free(psks);
}

size_t net_tls_psks_find(const struct net_tls_psks *psks, struct str identity,
                         uint8_t out_key[NET_TLS_PSK_BYTES_MAX])
{
    const struct entry *e = entry_find(psks, identity);
    if (e == NULL)
        return 0;

    memcpy(out_key, e->key, e->key_len);
    return e->key_len;
}

bool net_tls_psks_find_loss(const struct net_tls_psks *old, const struct net_tls_psks *fresh,
                            char out_error[NET_TLS_ERROR_MAX])
{
    size_t at = 0, lost_count = 0;
    for (const struct entry *e; old != NULL && (e = map_next(&old->by_identity, &at)) != NULL;) {
        const struct entry *now = entry_find(fresh, e->identity);
        lost_count +=
            now == NULL || !str_eq(str_view(now->key, now->key_len), str_view(e->key, e->key_len));
    }

    if (lost_count > 0)
        snprintf(out_error, NET_TLS_ERROR_MAX, "pskFile removes or changes %zu of its keys",
                 lost_count);
    return lost_count > 0;
}
