/* The persistent sessions that are attached on one loop, by tenant and client.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/sessions/live_priv.h"

#include "base/mem.h"
#include "stores/core/stores_priv.h"

struct live_session_key {
    struct str tenant, client;
};

static bool live_session_eq(const void *item, const void *key)
{
    const struct stores_live_session *live = item;
    const struct live_session_key *k = key;
    return str_eq(live->client, k->client) && str_eq(live->tenant, k->tenant);
}

static uint64_t live_session_hash(const struct stores_client *c, struct str tenant,
                                  struct str client)
{
    return hash_str(client, hash_str(tenant, c->stores->conf.seed));
}

struct stores_live_session *stores_live_session_find(struct stores_client *c, struct str tenant,
                                                     struct str client)
{
    struct live_session_key key = {tenant, client};
    return map_find(&c->live_sessions, live_session_hash(c, tenant, client), live_session_eq, &key);
}

struct stores_live_session *stores_live_session_of(struct stores_client *c,
                                                   const struct stores_session *s)
{
    struct stores_live_session *live = stores_live_session_find(c, s->tenant, s->client);
    bool is_same =
        live != NULL && live->incarnation == s->incarnation && live->attach_seq == s->attach_seq;
    return is_same ? live : NULL;
}

struct stores_live_session *stores_live_session_ensure(struct stores_client *c, struct str tenant,
                                                       struct str client)
{
    struct stores_live_session *live = stores_live_session_find(c, tenant, client);
    if (live == NULL) {
        struct stores_live_session init = {.tenant = tenant, .client = client};
        live = STR_PACK(&init, &init.tenant, &init.client);
        live->hash = live_session_hash(c, tenant, client);
        list_init(&live->verify_link);
        map_put(&c->live_sessions, live->hash, live);
    }
    return live;
}

void stores_live_session_free(struct stores_client *c, struct stores_live_session *live)
{
    map_del(&c->live_sessions, live->hash, live);
    list_del(&live->verify_link);
    c->deferred_bytes -= live->deferred.n;
    buf_deinit(&live->deferred);
    mem_free(live);
}
