/* Restores sessions, retained messages and accounts.
 * SPDX-License-Identifier: Apache-2.0
 *
 * 1. The stores are frozen first. Then no session can get a route that would be removed next.
 * 2. A call ends when all its parts have ended: the rows in `kv` and the routes in `dist`.
 * 3. Whatever fails is repeated until the deadline, as nothing else can change the stores.
 * 4. The routes of the former sessions stay until the end. A publish during the restore therefore
 *    finds its subscribers and waits for them; without routes it would be acknowledged and lost.
 * 5. Exactly the restored routes have the incarnation `hlc`. Routes with a later one, from a clock
 *    that was ahead, could not be replaced and are removed at the beginning.
 * 6. One batch of rows is written at a time, while the pieces of the next one arrive. Otherwise each
 *    small piece would wait for the disks of a quorum.
 * 7. After a failure, no further row is written, and every put and flush reports it. */
#include "stores/restore.h"

#include "base/capacity.h"
#include "base/mem.h"
#include "kv_client/copy.h"
#include "kv_client/route.h"
#include "stores/core/op_priv.h"
#include "stores/upkeep/restore_shared_priv.h"
#include "stores/routes/route_priv.h"
#include "stores/routes/purge_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/sessions/verify_priv.h"

#define CALL_USEC (30 * USEC_SEC) /* long enough for a new leader on a busy disk */
/* Routes that one batch adds. */
#define ROUTES_MAX capacity("restored routes", 1000, 1)
#define ROW_BYTES_MAX ((size_t)16 << 20)
/* No further row is added to a command of this size. */
#define PUT_BYTES capacity("restored rows", 2 << 20, 64)

struct stores_restore {
    struct stores_client *client;
    struct kv_copy_stores stores;
    uint64_t id;
    uint64_t hlc;        /* when the stores were frozen */
    struct buf received; /* and not yet written; it may end within a row */
    struct buf rows;     /* those of the running command, as they are to be written */
    struct buf
        needed; /* shared messages that earlier rows refer to: the name and the new key of each */
    struct inbox_restore inbox;
    struct stores_shared_spool shared;
    struct stores_route_purge later_routes, former_routes;
    bool has_rows;                /* `received` may have a complete row, or `needed` a message */
    bool is_abandoned;            /* freed by its owner while a batch was being written */
    struct {                      /* a put or flush that waits for earlier rows */
        struct kv_client *client; /* NULL: a flush */
        struct buf piece;
        stores_done *done; /* NULL: none waits */
        void *arg;
    } waiting;
    /* the running call */
    struct kv_client *put_client; /* the store that gets its rows */
    size_t pending_count;
    enum outcome outcome;
    usec_t deadline;
    stores_done *done;
    void *arg;
};

static const struct {
    const char *name;
    enum stores_table table;
} backup_stores[] = {
    {"inbox.store", STORES_TABLE_INBOX},
    {"retain.store", STORES_TABLE_RETAIN},
    {"accounts.store", STORES_TABLE_ACCOUNTS},
};

const char *stores_restore_store_name(size_t i)
{
    return i < countof(backup_stores) ? backup_stores[i].name : NULL;
}

struct kv_client *stores_restore_client(const struct stores_client *c, size_t i)
{
    struct kv_client *kv = c->kv[backup_stores[i].table];
    bool is_optional = backup_stores[i].table == STORES_TABLE_ACCOUNTS;
    return is_optional && kv_client_route_at(kv, 0) == NULL ? NULL : kv;
}

/* The client of a store that this restore has, or NULL. */
static struct kv_client *find_store_client(const struct stores_restore *restore, struct str name)
{
    for (size_t i = 0; i < restore->stores.count; i++)
        for (size_t k = 0; k < countof(backup_stores); k++)
            if (str_eq(name, str_of(backup_stores[k].name)) &&
                restore->stores.client[i] == restore->client->kv[backup_stores[k].table])
                return restore->stores.client[i];
    return NULL;
}

bool stores_restore_has_sessions(const struct stores_restore *restore)
{
    return find_store_client(restore, STR("inbox.store")) != NULL;
}

/* Returns NULL if `names` is empty, or has an unknown or repeated store. */
struct stores_restore *stores_restore_new(struct stores_client *c, struct str names)
{
    struct stores_restore *restore = mem_new(sizeof *restore);
    struct str name;
    restore->client = c;
    restore->shared.dir = c->stores->conf.data_dir;
    restore->id = kv_client_restore_id(c->kv[STORES_TABLE_INBOX]);
    while (names.n && str_next(&names, ' ', &name)) {
        size_t k = 0;
        while (k < countof(backup_stores) && !str_eq(name, str_of(backup_stores[k].name)))
            k++;
        if (k == countof(backup_stores) || find_store_client(restore, name))
            return stores_restore_free(restore);
        restore->stores.client[restore->stores.count++] = c->kv[backup_stores[k].table];
    }
    return restore->stores.count > 0 ? restore : stores_restore_free(restore);
}

struct stores_restore *stores_restore_free(struct stores_restore *restore)
{
    if (restore == NULL)
        return NULL;
    restore->is_abandoned = true;
    if (restore->pending_count > 0)
        return NULL; /* batch_done frees it */
    buf_deinit(&restore->waiting.piece);
    buf_deinit(&restore->received);
    stores_shared_spool_deinit(&restore->shared);
    buf_deinit(&restore->rows);
    buf_deinit(&restore->needed);
    stores_route_purge_deinit(&restore->later_routes);
    stores_route_purge_deinit(&restore->former_routes);
    return mem_free(restore);
}

/* Starts a call: the beginning, a batch of rows, or the end. It has one pending operation at first. */
static void call_begin(struct stores_restore *restore, stores_done *done, void *arg)
{
    must(restore->pending_count == 0);
    restore->pending_count = 1;
    restore->outcome = OUTCOME_OK;
    restore->deadline = usec_add(net_loop_now(restore->client->net), CALL_USEC);
    restore->done = done;
    restore->arg = arg;
}

/* Counts a finished operation of the running call. The last one calls the callback. */
static void pending_done(struct stores_restore *restore, enum outcome outcome)
{
    if (outcome != OUTCOME_OK)
        restore->outcome = outcome;
    if (--restore->pending_count == 0)
        restore->done(restore->arg, restore->outcome);
}

static enum outcome restore_outcome_of(enum outcome o)
{
    return o == OUTCOME_OK           ? OUTCOME_OK
           : o == OUTCOME_E_INVALID  ? OUTCOME_E_INVALID
           : o == OUTCOME_E_CONFLICT ? OUTCOME_E_CONFLICT
                                     : OUTCOME_E_UNAVAILABLE;
}

static void kv_restore_done(void *arg, enum outcome outcome)
{
    pending_done(arg, restore_outcome_of(outcome));
}

/* --- the beginning */

/* The stores now accept only the restore. */
static void on_stores_frozen(void *arg, enum outcome outcome)
{
    struct stores_restore *restore = arg;
    restore->hlc = stores_time(restore->client);
    restore->former_routes.incarnation_max = restore->hlc - 1;
    restore->later_routes.incarnation_min = restore->hlc;
    restore->later_routes.incarnation_max = UINT64_MAX;
    if (outcome == OUTCOME_OK && stores_restore_has_sessions(restore))
        stores_route_purge_run(restore->client, &restore->later_routes, UINT64_MAX, kv_restore_done,
                               restore);
    else
        kv_restore_done(restore, outcome);
}

void stores_restore_begin(struct stores_restore *restore, stores_done *done, void *arg)
{
    call_begin(restore, done, arg);
    kv_client_restore_begin(&restore->stores, restore->id, restore->deadline, on_stores_frozen,
                            restore);
}

/* --- rows */

struct restored_route {
    struct stores_restore *restore;
    struct dist_route route;
};

/* Adds the route again after a temporary failure, until the deadline of the call. */
static void restore_route_done(void *arg, enum outcome outcome)
{
    struct restored_route *request = arg;
    struct stores_restore *restore = request->restore;
    bool is_retryable =
        outcome != OUTCOME_OK && outcome != OUTCOME_E_INVALID && outcome != OUTCOME_E_LIMIT;
    if (is_retryable && !restore->is_abandoned &&
        net_loop_now(restore->client->net) < restore->deadline) {
        stores_dist_route_add(restore->client, &request->route, restore_route_done, request);
        return;
    }
    mem_free(request);
    pending_done(restore, outcome);
}

/* Adds the route of a restored subscription, as a backup contains no routes. */
static void restore_route(void *arg, struct str tenant, struct str client, uint64_t incarnation,
                          const struct inbox_sub *sub)
{
    struct stores_restore *restore = arg;
    struct codec_topic_filter f;
    if (codec_topic_filter_parse(sub->filter, NULL, &f) != 0)
        return;
    struct restored_route init = {.restore = restore};
    init.route = (struct dist_route){.tenant = tenant,
                                     .filter = f.filter,
                                     .share = stores_route_share(&f),
                                     .group = f.group,
                                     .kind = DIST_KIND_INBOX,
                                     .client = client,
                                     .session = incarnation,
                                     .incarnation = restore->hlc,
                                     .options = sub->options,
                                     .sub_id = sub->sub_id};
    struct restored_route *request = STR_PACK(&init, DIST_ROUTE_TEXTS(init.route));
    restore->pending_count++;
    stores_dist_route_add(restore->client, &request->route, restore_route_done, request);
}

static void row_put(void *arg, struct str key, struct str value)
{
    struct stores_restore *restore = arg;
    kv_client_row_put(&restore->rows, key, value);
}

static void keep_shared(void *arg, struct str name, struct str message)
{
    struct stores_restore *restore = arg;
    stores_shared_spool_put(&restore->shared, name, message);
}

/* One row can refer to a whole series of firmware images, which no command could take. */
static void need_shared(void *arg, struct str name, struct str key)
{
    struct stores_restore *restore = arg;
    kv_client_row_put(&restore->needed, name, key);
}

/* Moves shared messages from the spool to `rows`, until the command is full. The ranges are frozen, so their
 * routes stay as they are. Without a route, the write of the row that needs a message fails. */
static void take_needed(struct stores_restore *restore)
{
    struct str rest = buf_str(&restore->needed), name, key;
    struct buf message = {0};
    if (rest.n == 0)
        return;

    while (restore->rows.n < PUT_BYTES && kv_client_row_next(&rest, &name, &key)) {
        const struct kv_route *route = kv_client_route_of(restore->put_client, key);
        message.n = 0;
        if (route != NULL && stores_shared_spool_get(&restore->shared, name, route->tag, &message))
            row_put(restore, key, buf_str(&message));
    }
    buf_drop(&restore->needed, restore->needed.n - rest.n);
    buf_deinit(&message);
}

/* Moves complete rows from `received` to `rows`. Starts to add the routes of the subscriptions
 * among them. */
static void take_rows(struct stores_restore *restore)
{
    struct str rest = buf_str(&restore->received), key, value;
    bool is_inbox = restore->put_client == restore->client->kv[STORES_TABLE_INBOX];
    restore->rows.n = 0;
    restore->inbox = (struct inbox_restore){.id = restore->id,
                                            .hlc = stores_time(restore->client),
                                            .put = row_put,
                                            .subscribe = restore_route,
                                            .keep_shared = keep_shared,
                                            .put_shared = need_shared,
                                            .arg = restore,
                                            .incarnation = restore->inbox.incarnation};
    take_needed(restore);
    while (restore->rows.n < PUT_BYTES && restore->pending_count <= ROUTES_MAX &&
           (restore->has_rows = kv_client_row_next(&rest, &key, &value))) {
        if (is_inbox)
            inbox_row_restore(&restore->inbox, key, value);
        else
            row_put(restore, key, value);
        take_needed(restore);
    }
    buf_drop(&restore->received, restore->received.n - rest.n);
}

static void batch_done(void *arg, enum outcome outcome);

/* Starts to write the next rows, unless a batch is running. */
static void batch_start(struct stores_restore *restore)
{
    if (restore->pending_count > 0 || !restore->has_rows || restore->outcome != OUTCOME_OK)
        return;
    call_begin(restore, batch_done, restore);
    take_rows(restore);
    if (restore->shared.error != 0)
        pending_done(restore, OUTCOME_E_FULL);
    else if (!restore->has_rows && restore->received.n > ROW_BYTES_MAX)
        pending_done(restore, OUTCOME_E_INVALID);
    else if (restore->rows.n == 0)
        pending_done(restore, OUTCOME_OK);
    else if (!kv_client_restore_put(restore->put_client, restore->id, buf_str(&restore->rows),
                                    restore->deadline, kv_restore_done, restore))
        pending_done(restore, OUTCOME_E_UNAVAILABLE);
}

/* Answers the waiting put or flush if it need not wait longer. Its callback may free the restore. */
static void answer_waiting(struct stores_restore *restore)
{
    stores_done *done = restore->waiting.done;
    bool is_same_store = restore->waiting.client == restore->put_client;
    bool has_room = is_same_store && restore->received.n < PUT_BYTES;
    if (done == NULL || (restore->pending_count > 0 && !has_room))
        return;
    restore->waiting.done = NULL;
    if (restore->outcome == OUTCOME_OK && !is_same_store && restore->received.n > 0)
        restore->outcome = OUTCOME_E_INVALID; /* the store ends within a row */
    if (restore->outcome == OUTCOME_OK && restore->waiting.client) {
        restore->put_client = restore->waiting.client;
        buf_put_str(&restore->received, buf_str(&restore->waiting.piece));
        restore->has_rows = true;
        batch_start(restore);
    }
    done(restore->waiting.arg, restore->outcome);
}

static void batch_done(void *arg, enum outcome outcome)
{
    struct stores_restore *restore = arg;
    (void)outcome; /* it stays in the restore */
    if (restore->is_abandoned) {
        stores_restore_free(restore);
        return;
    }
    /* The next batch may end at once, and must not run a callback that frees the restore. */
    stores_done *done = restore->waiting.done;
    restore->waiting.done = NULL;
    batch_start(restore);
    restore->waiting.done = done;
    answer_waiting(restore);
}

static void wait_for_rows(struct stores_restore *restore, struct kv_client *client,
                          struct str piece, stores_done *done, void *arg)
{
    must(restore->waiting.done == NULL);
    restore->waiting.client = client;
    restore->waiting.piece.n = 0;
    buf_put_str(&restore->waiting.piece, piece);
    restore->waiting.done = done;
    restore->waiting.arg = arg;
    answer_waiting(restore);
}

void stores_restore_put(struct stores_restore *restore, struct str store, struct str piece,
                        stores_done *done, void *arg)
{
    struct kv_client *client = find_store_client(restore, store);
    if (client)
        wait_for_rows(restore, client, piece, done, arg);
    else
        done(arg, OUTCOME_E_INVALID);
}

void stores_restore_flush(struct stores_restore *restore, stores_done *done, void *arg)
{
    wait_for_rows(restore, /*client=*/NULL, STR(""), done, arg);
}

/* --- the end */

/* Visits one loop after the other, and then returns to loop 0. */
struct disconnect_round {
    struct net_message message;
    struct stores *stores;
    unsigned visited_count;
    stores_done *done;
    void *arg;
};

static void on_disconnect_round(struct net_loop *here, struct net_message *message)
{
    struct disconnect_round *round = container_of(message, struct disconnect_round, message);
    struct stores *s = round->stores;
    if (round->visited_count == s->conf.loop_count || s->is_stopping) {
        round->done(round->arg, s->is_stopping ? OUTCOME_E_STOPPED : OUTCOME_OK);
        mem_free(round);
        return;
    }
    stores_verify_fail_all(&s->client[round->visited_count++]);
    net_loop_post(here, s->conf.loop[round->visited_count % s->conf.loop_count], message,
                  on_disconnect_round);
}

void stores_restore_disconnect_clients(struct stores *s, stores_done *done, void *arg)
{
    struct disconnect_round *round = mem_new(sizeof *round);
    *round = (struct disconnect_round){.stores = s, .done = done, .arg = arg};
    net_loop_post(s->conf.loop[0], s->conf.loop[0], &round->message, on_disconnect_round);
}

bool stores_restore_has_routes_left(const struct stores_restore *restore)
{
    return stores_restore_has_sessions(restore) && !restore->former_routes.is_done;
}

static void on_former_routes_removed(void *arg, enum outcome outcome)
{
    struct stores_restore *restore = arg;
    if (outcome != OUTCOME_OK || stores_restore_has_routes_left(restore)) {
        kv_restore_done(restore, outcome);
        return;
    }
    restore->deadline = usec_add(net_loop_now(restore->client->net), CALL_USEC);
    kv_client_restore_end(&restore->stores, restore->id, restore->deadline, kv_restore_done,
                          restore);
}

void stores_restore_end(struct stores_restore *restore, uint64_t route_max, stores_done *done,
                        void *arg)
{
    call_begin(restore, done, arg);
    if (stores_restore_has_routes_left(restore))
        stores_route_purge_run(restore->client, &restore->former_routes, route_max,
                               on_former_routes_removed, restore);
    else
        on_former_routes_removed(restore, OUTCOME_OK);
}
