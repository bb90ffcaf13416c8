/* Keeps forgotten nodes apart from the others, and tells them so.  SPDX-License-Identifier: Apache-2.0
 *
 * A forgotten node has the shared row "forgotten/UUID" of CLUSTER_SPACE_SETTING. It learns of that from a notice,
 * which is the end of a reject (cipher_priv.h):
 *
 *   UUID of the sender, u8 length of the proofs, the proofs, the UUIDs of all forgotten nodes
 *
 * The cluster usually changes its keys when it forgets a node, so it cannot encrypt the notice. Instead, the row has a
 * proof for each key of that moment: a value that is derived from the key and the UUID. Nobody without a key can
 * compute it, and it is of no use against any other node. */
#include "cluster/forgotten.h"

#include "cluster/cluster_priv.h"
#include "codec/cursor.h"
#include "crypto/aead.h"

#define PREFIX "forgotten/"
#define KEY_MAX (sizeof PREFIX + UUID_TEXT)
#define PROOF_LEN ((size_t)16)
#define PROOFS_LEN_MAX (CLUSTER_KEYRING_MAX * PROOF_LEN)
#define SENDER_SHOWN_USEC (60 * USEC_SEC) /* a node tries its seeds twice a minute */

static struct str key_of(const struct uuid *node, char out[KEY_MAX])
{
    memcpy(out, PREFIX, sizeof PREFIX);
    uuid_format(node, out + sizeof PREFIX - 1);
    return str_of(out);
}

bool cluster_forgotten_key_parse(struct str key, struct uuid *out_node)
{
    const struct str prefix = STR(PREFIX);
    return str_has_prefix(key, prefix) &&
           uuid_parse(str_view(key.p + prefix.n, key.n - prefix.n), out_node);
}

static const struct cluster_row *row_find(const struct cluster_view *s, const struct uuid *node)
{
    char key[KEY_MAX];
    return cluster_row_find(s, CLUSTER_SPACE_SETTING, key_of(node, key), NULL);
}

/* An existing row stays, as only its proofs may fit the keys of the node. */
static void row_ensure(struct cluster_view *s, const struct uuid *node, struct str proofs)
{
    char key[KEY_MAX];
    if (row_find(s, node) == NULL)
        must(cluster_row_put(s, CLUSTER_SPACE_SETTING, key_of(node, key), proofs));
}

bool cluster_is_forgotten(const struct cluster_view *s, const struct uuid *node)
{
    return row_find(s, node) != NULL;
}

bool cluster_forgotten_is_apart(const struct cluster_view *s, const struct uuid *peer)
{
    return cluster_is_forgotten(s, peer) != cluster_is_forgotten(s, cluster_self(s));
}

/* --- proofs --- */

static void proof_derive(const struct cluster_key *key, const struct uuid *node,
                         uint8_t out[CRYPTO_AEAD_KEY_LEN])
{
    char purpose[KEY_MAX];
    crypto_aead_derive(key->bytes, key_of(node, purpose), out);
}

void cluster_forgotten_put(struct cluster_view *s, const struct uuid *node)
{
    const struct keyring *keyring = &s->c->keyring;
    struct buf proofs = {0};
    for (size_t i = 0; i < keyring->count; i++) {
        uint8_t proof[CRYPTO_AEAD_KEY_LEN];
        proof_derive(&keyring->key[i], node, proof);
        buf_put(&proofs, proof, PROOF_LEN);
    }
    row_ensure(s, node, buf_str(&proofs));
    buf_deinit(&proofs);
}

/* A cluster without keys believes every packet. */
static bool is_proven(const struct cluster *c, struct str proofs)
{
    for (size_t i = 0; i < c->keyring.count; i++) {
        uint8_t expected[CRYPTO_AEAD_KEY_LEN];
        proof_derive(&c->keyring.key[i], &c->id.uuid, expected);
        for (size_t at = 0; at + PROOF_LEN <= proofs.n; at += PROOF_LEN)
            if (crypto_aead_are_equal(proofs.p + at, expected, PROOF_LEN))
                return true;
    }
    return c->keyring.count == 0;
}

/* --- the notice --- */

void cluster_forgotten_notice_put(const struct cluster *c, const struct uuid *node, struct buf *out)
{
    const struct cluster_view *s = &c->cluster_view[0];
    struct str proofs = row_find(s, node)->value;
    if (proofs.n > PROOFS_LEN_MAX)
        proofs.n = PROOFS_LEN_MAX;
    buf_put(out, c->id.uuid.b, sizeof c->id.uuid.b);
    buf_put_u8(out, (uint8_t)proofs.n);
    buf_put_str(out, proofs);

    const struct cluster_row *row;
    struct uuid other;
    for (size_t at = 0; (row = cluster_row_next(s, CLUSTER_SPACE_SETTING, STR(PREFIX), &at));)
        if (cluster_forgotten_key_parse(row->key, &other))
            buf_put(out, other.b, sizeof other.b);
}

static bool uuid_read(struct codec_cursor *in, struct uuid *out)
{
    struct str bytes = codec_cursor_bytes(in, sizeof out->b);
    if (!in->bad)
        memcpy(out->b, bytes.p, sizeof out->b);
    return !in->bad;
}

void cluster_forgotten_notice_read(struct cluster *c, struct str notice)
{
    struct cluster_view *s = &c->cluster_view[0];
    struct codec_cursor in = codec_cursor_of(notice);
    struct uuid sender = {0}, node;
    (void)uuid_read(&in, &sender);
    struct str proofs = codec_cursor_bytes(&in, codec_cursor_u8(&in));
    if (in.bad || cluster_is_forgotten(s, &c->id.uuid) || !is_proven(c, proofs))
        return;

    /* Operators in both rooms have forgotten the other one. If both believed it, neither would serve. */
    if (cluster_is_forgotten(s, &sender))
        return;

    for (size_t i = 0; i < GOSSIP_SHARED_ROWS_MAX / 2 && uuid_read(&in, &node); i++)
        row_ensure(s, &node, STR(""));
}

/* --- for the operator --- */

void cluster_forgotten_sender_note(struct cluster *c, const struct uuid *node,
                                   const struct gossip_addr *from)
{
    c->forgotten_sender.node = *node;
    c->forgotten_sender.addr = *from;
    c->forgotten_sender.shown_until = net_loop_now(c->loop0) + SENDER_SHOWN_USEC;
}

bool cluster_forgotten_sender(const struct cluster_view *s, struct uuid *out_node,
                              struct buf *out_address)
{
    const struct cluster *c = s->c;
    if (net_loop_now(c->loop0) >= c->forgotten_sender.shown_until)
        return false;

    struct net_address address;
    char host[NET_ADDRESS_TEXT];
    cluster_addr_to_net(&c->forgotten_sender.addr, &address);
    (void)net_address_format_host(&address, host);
    buf_put_str(out_address, str_of(host));
    *out_node = c->forgotten_sender.node;
    return true;
}
