/* Format 1 wrote the command RETAIN_KIND_EXPIRE, which may still be in a log. It deletes up to `max` messages
 * of a tenant that are older than age_sec.
 * SPDX-License-Identifier: Apache-2.0 */
#include "retain/legacy/expire_priv.h"

#include "base/hlc.h"

void retain_legacy_apply_expire(struct retain_machine *m, struct codec_cursor c, uint64_t now_ms,
                                void (*delete_item)(struct retain_machine *, struct retain_item *,
                                                    struct range_out *),
                                struct range_out *out)
{
    struct codec_field f;
    struct str tenant = STR("");
    uint64_t age_sec = 0, max = 0, removed = 0;
    while (codec_record_next(&c, &f)) {
        if (f.tag == RETAIN_TAG_TENANT && f.is_bytes)
            tenant = f.bytes;
        else if (f.tag == RETAIN_TAG_AGE)
            age_sec = f.u64;
        else if (f.tag == RETAIN_TAG_MAX)
            max = f.u64;
    }
    if (c.bad)
        return;

    struct buf from = {0}, to = {0};
    retain_key_tenant(&from, &to, tenant);
    struct skip_node *n = skip_seek(&m->items, buf_str(&from));
    while (n != NULL && removed < max && str_cmp(n->key, buf_str(&to)) < 0) {
        struct retain_item *item = container_of(n, struct retain_item, node);
        n = n->next[0];
        if (item->tenant != NULL && age_sec <= UINT32_MAX &&
            hlc_ms(item->hlc) + age_sec * 1000 < now_ms) {
            delete_item(m, item, out);
            removed++;
        }
    }

    buf_put_varint(&out->reply, removed);
    buf_deinit(&from);
    buf_deinit(&to);
}
