/* Name lookups.  libevent resolves host names; it does not support SRV records, which the resolver
 * of the C library queries.  SPDX-License-Identifier: Apache-2.0
 *
 * Invariants:
 * 1. A query is answered once, from the top level of the loop, or cancelled.  Then it is freed.
 * 2. `pending` counts the lookups of libevent and the worker that still refer to the query.  A
 *    cancelled query lives until `pending` is 0. */
#include "net/loop/resolve_priv.h"

#include <errno.h>
#include <arpa/nameser.h>
#include <event2/dns.h>
#include <event2/util.h>
#include <netdb.h>
#include <resolv.h>
#include <stdio.h>
#include <sys/stat.h>

#include "base/hash.h"
#include "base/mem.h"
#include "net/loop/loop_priv.h"

#define TIMEOUT_USEC (5 * USEC_SEC)
#define SRV_TIMEOUT_USEC (10 * USEC_SEC) /* must be longer than a worker waits for the servers */
#define SRV_WAIT_SEC 2                   /* with SRV_TRIES: how long a lookup blocks a thread */
#define SRV_TRIES 2
#define SRV_ANSWER_MAX 8192 /* bytes; enough for far more than TARGETS_MAX records */
#define TARGETS_MAX 16

struct net_resolve {
    struct net_loop *loop;
    net_resolve_fn *fn;
    void *arg;
    struct net_timer timer;
    struct net_defer answer; /* runs on_answer */
    struct net_address found[NET_RESOLVE_COUNT_MAX];
    size_t count;
    unsigned pending; /* lookups that still refer to this query */
    int status;       /* reported only if no address was found */
    bool is_done;     /* fn was called, or the query was cancelled */
};

static void query_free(struct net_resolve *r)
{
    net_timer_del(r->loop, &r->timer);
    net_defer_del(&r->answer);
    mem_free(r);
}

/* Reports the result once, and frees the query when no lookup refers to it. */
static void on_answer(void *arg)
{
    struct net_resolve *r = arg;
    if (!r->is_done) {
        r->is_done = true;
        net_timer_del(r->loop, &r->timer);
        r->fn(r->arg, r->count ? 0 : r->status, r->found, r->count);
    }
    if (r->pending == 0)
        query_free(r);
}

/* Defers on_answer if there is a result to report or the query can be freed. */
static void schedule_answer(struct net_resolve *r)
{
    if (r->pending == 0 || !r->is_done)
        net_loop_defer(r->loop, &r->answer);
}

static void on_timeout(void *arg, usec_t now)
{
    (void)now;
    struct net_resolve *r = arg;
    r->status = -ETIMEDOUT;
    schedule_answer(r);
}

static int status_of(int error)
{
    if (error == EVUTIL_EAI_NONAME || error == EVUTIL_EAI_NODATA)
        return -ENOENT;
    return -EAGAIN;
}

static void lookup_host_done(int error, struct evutil_addrinfo *list, void *arg)
{
    struct net_resolve *r = arg;
    net_loop_begin_turn(r->loop);
    r->loop->dns_lookups--;
    for (struct evutil_addrinfo *i = list; i && r->count < NET_RESOLVE_COUNT_MAX; i = i->ai_next) {
        struct net_address *a = &r->found[r->count];
        memset(a, 0, sizeof *a);
        if (i->ai_addrlen > sizeof a->v6)
            continue;
        memcpy(&a->v6, i->ai_addr, i->ai_addrlen);
        r->count++;
    }
    if (list)
        evutil_freeaddrinfo(list);
    if (error)
        r->status = status_of(error);
    if (--r->pending == 0)
        schedule_answer(r);
}

/* The result changes when a file changes that libevent reads only when it creates a resolver. */
static uint64_t config_files_hash(void)
{
    static const char *const path[] = {"/etc/hosts", "/etc/resolv.conf"};
    uint64_t hash = 0;
    for (size_t i = 0; i < countof(path); i++) {
        struct stat st = {0};
        (void)stat(path[i], &st);
        hash = hash_u64(hash + st.st_ino);
        hash = hash_u64(hash + (uint64_t)st.st_mtim.tv_sec * 1000000000 +
                        (uint64_t)st.st_mtim.tv_nsec);
    }
    return hash;
}

/* Returns the resolver of the loop, or NULL. Replaces an idle resolver whose configuration files
 * have changed. */
static struct evdns_base *dns_ensure(struct net_loop *l)
{
    uint64_t hash = config_files_hash();
    if (l->dns && hash != l->dns_files_hash && l->dns_lookups == 0) {
        evdns_base_free(l->dns, 0);
        l->dns = NULL;
    }
    if (!l->dns) {
        l->dns_files_hash = hash;
        l->dns = evdns_base_new(l->base, EVDNS_BASE_INITIALIZE_NAMESERVERS |
                                             EVDNS_BASE_DISABLE_WHEN_INACTIVE);
    }
    return l->dns;
}

void net_resolve_loop_deinit(struct net_loop *l)
{
    if (l->dns)
        evdns_base_free(l->dns, 0);
    l->dns = NULL;
}

static struct net_resolve *query_new(struct net_loop *l, usec_t timeout_usec, net_resolve_fn *fn,
                                     void *arg)
{
    struct net_resolve *r = mem_new(sizeof *r);
    r->loop = l;
    r->fn = fn;
    r->arg = arg;
    r->status = -ENOENT;
    net_defer_init(&r->answer, on_answer, r);
    net_timer_init(&r->timer, on_timeout, r);
    net_timer_set(l, &r->timer, usec_add(l->now, timeout_usec ? timeout_usec : TIMEOUT_USEC));
    return r;
}

/* Starts the query for the addresses of a host.  lookup_host_done is also called on errors. */
static void lookup_host(struct net_resolve *r, const char *host, uint16_t port)
{
    char service[8];
    snprintf(service, sizeof service, "%u", port);
    struct evutil_addrinfo hints = {.ai_family = AF_UNSPEC,
                                    .ai_socktype = SOCK_STREAM,
                                    .ai_protocol = IPPROTO_TCP,
                                    .ai_flags = EVUTIL_AI_NUMERICSERV};
    r->pending++;
    r->loop->dns_lookups++;

    /* An address needs no resolver, of which a container without /etc/resolv.conf has none. */
    struct evutil_addrinfo numeric_hints = hints, *list;
    numeric_hints.ai_flags |= EVUTIL_AI_NUMERICHOST;
    if (evutil_getaddrinfo(host, service, &numeric_hints, &list) == 0) {
        lookup_host_done(0, list, r);
        return;
    }

    struct evdns_base *dns = dns_ensure(r->loop);
    if (dns)
        (void)evdns_getaddrinfo(dns, host, service, &hints, lookup_host_done, r);
    else
        lookup_host_done(EVUTIL_EAI_AGAIN, NULL, r);
}

struct net_resolve *net_resolve_host(struct net_loop *l, struct str host, uint16_t port,
                                     usec_t timeout_usec, net_resolve_fn *fn, void *arg)
{
    struct net_resolve *r = query_new(l, timeout_usec, fn, arg);
    char z[256];
    if (host.n == 0 || host.n >= sizeof z) {
        schedule_answer(r);
        return r;
    }
    str_copy(z, sizeof z, host);
    lookup_host(r, z, port);
    return r;
}

/* SRV. */

struct srv_job {
    struct net_worker_job job;
    struct net_resolve *query;
    char name[NS_MAXDNAME];
    bool has_server;
    struct sockaddr_in server;
    int status;
    size_t count;
    struct {
        char host[NS_MAXDNAME];
        uint16_t port;
    } target[TARGETS_MAX];
};

/* Collects the targets of a DNS answer. Skips records that are truncated or not SRV. */
static void srv_parse_answer(struct srv_job *s, const unsigned char *answer, int len)
{
    ns_msg m;
    ns_rr rr;
    if (ns_initparse(answer, len, &m) != 0)
        return;
    for (int i = 0; i < ns_msg_count(m, ns_s_an) && s->count < TARGETS_MAX; i++) {
        if (ns_parserr(&m, ns_s_an, i, &rr) != 0)
            return;
        if (ns_rr_type(rr) != ns_t_srv || ns_rr_rdlen(rr) < 7)
            continue;
        const unsigned char *data = ns_rr_rdata(rr); /* priority, weight, port, target */
        char *host = s->target[s->count].host;
        if (ns_name_uncompress(ns_msg_base(m), ns_msg_end(m), data + 6, host, NS_MAXDNAME) < 0 ||
            host[0] == 0 || strcmp(host, ".") == 0)
            continue;
        s->target[s->count++].port = (uint16_t)(data[4] << 8 | data[5]);
    }
}

/* Queries SRV records.  Runs on a worker thread, because the resolver of the C library blocks. */
static void srv_work(struct net_worker_job *job)
{
    struct srv_job *s = container_of(job, struct srv_job, job);
    struct __res_state state;
    unsigned char answer[SRV_ANSWER_MAX];
    memset(&state, 0, sizeof state);
    if (res_ninit(&state) != 0)
        return;
    state.retrans = SRV_WAIT_SEC;
    state.retry = SRV_TRIES;
    if (s->has_server) {
        state.nscount = 1;
        state.nsaddr_list[0] = s->server;
    }
    int n = res_nquery(&state, s->name, ns_c_in, ns_t_srv, answer, sizeof answer);
    if (n > 0 && n <= (int)sizeof answer)
        srv_parse_answer(s, answer, n);
    if (s->count > 0 || state.res_h_errno == HOST_NOT_FOUND || state.res_h_errno == NO_DATA)
        s->status = -ENOENT;
    res_nclose(&state);
}

/* Back on the loop: looks up the addresses of the SRV targets. */
static void srv_done(struct net_worker_job *job)
{
    struct srv_job *s = container_of(job, struct srv_job, job);
    struct net_resolve *r = s->query;
    r->status = s->status;
    for (size_t i = 0; i < s->count && !r->is_done; i++)
        lookup_host(r, s->target[i].host, s->target[i].port);
    if (--r->pending == 0)
        schedule_answer(r);
    mem_free(s);
}

struct net_resolve *net_resolve_srv(struct net_loop *l, struct net_worker *worker, struct str name,
                                    const struct net_address *server, net_resolve_fn *fn, void *arg)
{
    struct net_resolve *r = query_new(l, SRV_TIMEOUT_USEC, fn, arg);
    struct srv_job *s = mem_new(sizeof *s);
    s->query = r;
    s->status = -EAGAIN;
    s->has_server = server != NULL;
    if (server != NULL)
        s->server = server->v4;
    bool fits = name.n > 0 && name.n < sizeof s->name;
    if (fits)
        str_copy(s->name, sizeof s->name, name);
    if (!fits || net_worker_push(worker, l, &s->job, srv_work, srv_done) != 0) {
        r->status = fits ? -EAGAIN : -ENOENT;
        mem_free(s);
        schedule_answer(r);
        return r;
    }
    r->pending++;
    return r;
}

void net_resolve_cancel(struct net_resolve *r)
{
    r->is_done = true;
    net_timer_del(r->loop, &r->timer);
    if (r->pending == 0)
        net_loop_defer(r->loop, &r->answer);
}
