/* SCRAM: the two messages of a client, separated by a NUL, and lines of a password file.
 * SPDX-License-Identifier: Apache-2.0 */
#include "crypto/scram.h"

#include "base/mem.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const uint8_t secret[CRYPTO_SCRAM_SECRET_LEN];
    struct str text = str_view((const char *)data, size), first;
    struct crypto_scram *s;
    struct buf out = {0};
    (void)!crypto_scram_is_stored(text);
    (void)str_next(&text, 0, &first);
    if (crypto_scram_begin(first, &s) == 0) {
        must(str_is_utf8(crypto_scram_user(s)) && crypto_scram_user(s).n > 0);
        crypto_scram_challenge(s, STR(""), secret, STR("nonce"), &out);
        must(str_has_prefix(buf_str(&out), STR("r=")));
        if (text.p)
            must(crypto_scram_finish(s, text, &out) != 0); /* no user has keys here */
        crypto_scram_free(s);
    }
    buf_deinit(&out);
    return 0;
}
