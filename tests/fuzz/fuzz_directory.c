/* Invalid messages of the session directory.  SPDX-License-Identifier: Apache-2.0 */
#include "base/buf.h"
#include "directory/wire_priv.h"

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n);

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n)
{
    struct directory_message m, again;
    struct buf b = {0};
    if (directory_decode(str_view(p, n), &m)) {
        must(m.kind >= DIRECTORY_CLAIM && m.kind <= DIRECTORY_BARRIER_DONE);
        must(m.kind > DIRECTORY_KILL || m.owner.conn_id != 0);
        must(m.kind != DIRECTORY_DISCONNECT || m.value <= DIRECTORY_DISCONNECT_GONE);
        directory_encode(&b, &m);
        must(directory_decode(buf_str(&b), &again));
        must(again.kind == m.kind && again.token == m.token && again.value == m.value);
        must(str_eq(again.tenant, m.tenant) && str_eq(again.client, m.client));
        must(uuid_eq(&again.owner.node, &m.owner.node) && again.owner.epoch == m.owner.epoch &&
             again.owner.loop == m.owner.loop && again.owner.conn_id == m.owner.conn_id &&
             again.owner.number == m.owner.number);
    }
    buf_deinit(&b);
    return 0;
}
