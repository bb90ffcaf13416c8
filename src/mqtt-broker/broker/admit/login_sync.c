/* Copies logins between the caches of the nodes (login_cache.h), from memory to memory.
 *
 * A node casts each new login to all live members. When a member comes up, which all do for a node
 * that starts, loop 0 reads its whole cache. A lost message only means that a password is hashed
 * again.
 *
 * A cast has encoded logins. A request has the number of a page, and its answer the logins of that
 * page.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/login_sync_priv.h"

#include "base/mem.h"
#include "cluster/cluster.h"
#include "codec/cursor.h"

#define TIMEOUT_USEC (10 * USEC_SEC)
#define RETRY_USEC USEC_SEC

/* Reads the cache of one member, page by page. */
struct reader {
    struct list link;      /* in broker.login_readers */
    struct broker *broker; /* NULL: the broker has ended */
    struct uuid node;
    uint32_t page, pages_left;
    size_t login_count;
    bool is_asking;
    struct net_timer retry;
};

static bool has_service(const struct cluster_view *view, const struct cluster_member *m)
{
    return m && cluster_is_live(view, &m->uuid, m->epoch) && !uuid_eq(&m->uuid, cluster_self(view));
}

static struct cluster_call call_of(const struct uuid *node, const struct buf *payload)
{
    return (struct cluster_call){.peer = *node,
                                 .service = CLUSTER_SERVICE_LOGINS,
                                 .priority = CLUSTER_PRIORITY_TRANSFER,
                                 .shard = CLUSTER_SHARD_ANY,
                                 .timeout = TIMEOUT_USEC,
                                 .payload = buf_str(payload),
                                 .may_relay = true};
}

void broker_login_sync_announce(struct broker_loop *l, const struct auth_login *login)
{
    if (!l->broker->login_watch)
        return;
    struct cluster_view *view = l->broker->conf.cluster_view[l->index];
    const struct cluster_member *m;
    struct buf payload = {0};
    auth_login_encode(login, &payload);
    for (size_t i = 0; (m = cluster_member_at(view, i)) != NULL; i++) {
        struct cluster_call call = call_of(&m->uuid, &payload);
        if (has_service(view, m) && cluster_link_cast(cluster_view_link(view), &call) != 0)
            continue; /* that node will hash the password itself */
    }
    buf_wipe(&payload);
}

static void on_request(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                       struct str payload)
{
    struct broker *b = arg;
    struct codec_cursor c = codec_cursor_of(payload);
    struct buf logins = {0};
    (void)from;
    if (!rq) {
        auth_login_cache_import(b->login_cache, payload);
        return;
    }
    auth_login_cache_export(b->login_cache, codec_cursor_u32(&c), &logins);
    cluster_request_reply(rq, buf_str(&logins));
    buf_wipe(&logins);
}

/* The answer to an open request frees its reader. */
static void reader_end(struct reader *r)
{
    net_timer_del(r->broker->loop[0].net, &r->retry);
    list_del(&r->link);
    r->broker = NULL;
    if (!r->is_asking)
        mem_free(r);
}

static void reader_retry_later(struct reader *r)
{
    struct net_loop *loop = r->broker->loop[0].net;
    net_timer_set(loop, &r->retry, usec_add(net_loop_now(loop), RETRY_USEC));
}

static void reader_log(const struct reader *r)
{
    char node[UUID_TEXT];
    uuid_format(&r->node, node);
    log_line(r->broker->conf.log, LOG_LEVEL_NOTICE, "auth.cache", "read %zu logins from node %s",
             r->login_count, node);
}

static void on_page(void *arg, int outcome, struct str logins);

static void reader_ask(struct reader *r)
{
    struct cluster_view *view = r->broker->conf.cluster_view[0];
    struct buf payload = {0};
    if (r->pages_left == 0 || !has_service(view, cluster_member_find(view, &r->node))) {
        reader_end(r);
        return;
    }
    buf_put_u32(&payload, r->page);
    struct cluster_call call = call_of(&r->node, &payload);
    r->is_asking = cluster_link_call(cluster_view_link(view), &call, on_page, r, NULL) == 0;
    buf_deinit(&payload);
    if (!r->is_asking)
        reader_retry_later(r);
}

static void on_page(void *arg, int outcome, struct str logins)
{
    struct reader *r = arg;
    r->is_asking = false;
    if (!r->broker) {
        mem_free(r);
    } else if (outcome != 0) {
        reader_retry_later(r);
    } else {
        auth_login_cache_import(r->broker->login_cache, logins);
        r->page = (r->page + 1) % AUTH_LOGIN_CACHE_PAGES;
        r->login_count += logins.n / sizeof(struct auth_login);
        if (--r->pages_left == 0 && r->login_count > 0)
            reader_log(r);
        reader_ask(r);
    }
}

static void on_retry(void *arg, usec_t now)
{
    (void)now;
    reader_ask(arg);
}

static void on_member(void *arg, struct cluster_view *view, const struct cluster_event *ev)
{
    struct broker *b = arg;
    if (ev->kind != CLUSTER_EV_UP || !has_service(view, ev->member))
        return;
    list_each_item (r, &b->login_readers, struct reader, link) {
        if (uuid_eq(&r->node, &ev->member->uuid)) {
            r->pages_left = AUTH_LOGIN_CACHE_PAGES;
            return;
        }
    }
    struct reader *r = mem_new(sizeof *r);
    *r = (struct reader){
        .broker = b, .node = ev->member->uuid, .pages_left = AUTH_LOGIN_CACHE_PAGES};
    net_timer_init(&r->retry, on_retry, r);
    list_push_back(&b->login_readers, &r->link);
    reader_ask(r);
}

static void serve(struct broker *b, cluster_link_handler *handler)
{
    for (unsigned i = 0; i < b->loop_count; i++)
        cluster_link_serve(cluster_view_link(b->conf.cluster_view[i]), CLUSTER_SERVICE_LOGINS,
                           handler, b);
}

void broker_login_sync_start(struct broker *b)
{
    if (!b->conf.cluster_view)
        return;
    list_init(&b->login_readers);
    serve(b, on_request);
    b->login_watch = cluster_watch_new(b->conf.cluster_view[0], /*space_mask=*/0, on_member, b);
}

void broker_login_sync_stop(struct broker *b)
{
    if (!b->login_watch)
        return;
    b->login_watch = cluster_watch_free(b->login_watch);
    serve(b, NULL);
    list_each (&b->login_readers, it) {
        reader_end(container_of(it, struct reader, link));
    }
}
