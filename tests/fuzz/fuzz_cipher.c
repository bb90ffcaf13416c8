/* Invalid encrypted packets, for a node without keys and for one with two.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Input: a byte that says which node and what is done, then bytes.  Bit 0: with keys; bit 1: the
 * bytes are a packet that a member encrypts, and the second byte says which byte of it is changed
 * (0: none); else they are the packet. */
#include "cluster/cipher_priv.h"

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n);

static const struct uuid sender_id = {.b = {1}}, receiver_id = {.b = {2}};
static const struct cluster_key ring[] = {{.id = 1, .bytes = {1}}, {.id = 2, .bytes = {2}}};

/* An encrypted packet can be decrypted once, to the same bytes, and not at all after any change. */
static void check_round_trip(size_t key_count, uint8_t flip_at, struct str packet)
{
    struct cluster_cipher *a = cluster_cipher_new(&sender_id, 5, STR("env"), ring, key_count);
    struct cluster_cipher *b = cluster_cipher_new(&receiver_id, 6, STR("env"), ring, key_count);
    struct buf encrypted = {0}, got = {0};
    cluster_cipher_encrypt(a, packet, &encrypted);
    if (flip_at > 0) {
        encrypted.p[flip_at * 131u % encrypted.n] ^= 1;
        must(cluster_cipher_decrypt(b, buf_str(&encrypted), &got) != 0);
    } else {
        must(cluster_cipher_decrypt(b, buf_str(&encrypted), &got) == 0);
        must(str_eq(buf_str(&got), packet));
        must(cluster_cipher_decrypt(b, buf_str(&encrypted), &got) == CLUSTER_CIPHER_E_REPLAYED);
    }
    buf_deinit(&encrypted);
    buf_deinit(&got);
    cluster_cipher_free(a);
    cluster_cipher_free(b);
}

static void check_raw_packet(size_t key_count, struct str packet)
{
    struct cluster_cipher *b = cluster_cipher_new(&receiver_id, 6, STR("env"), ring, key_count);
    struct cluster_cipher_reject reject;
    struct buf got = {0}, text = {0};
    int r = cluster_cipher_decrypt(b, packet, &got);
    if (r == 0)
        must(cluster_cipher_decrypt(b, packet, &got) == CLUSTER_CIPHER_E_REPLAYED);
    if (cluster_cipher_reject_read(packet, &reject)) {
        must(r == CLUSTER_CIPHER_E_REJECT && reject.env.n + reject.keys.n <= packet.n);
        cluster_cipher_key_numbers_format(reject.keys, &text);
        must(text.n > 0);
    }
    text.n = 0;
    cluster_cipher_reject(b, r, &text);
    must(cluster_cipher_reject_read(buf_str(&text), &reject) && reject.why == r &&
         str_eq(reject.env, STR("env")) && reject.keys.n == key_count);
    buf_deinit(&got);
    buf_deinit(&text);
    cluster_cipher_free(b);
}

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n)
{
    if (n < 2)
        return 0;
    size_t key_count = p[0] & 1 ? countof(ring) : 0;
    if (p[0] & 2)
        check_round_trip(key_count, p[1], str_view(p + 2, n - 2));
    else
        check_raw_packet(key_count, str_view(p + 1, n - 1));
    return 0;
}
