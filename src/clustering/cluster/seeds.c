/* Finds addresses of other members: configured seeds, a domain name, and known peers.
 * SPDX-License-Identifier: Apache-2.0
 *
 * Names are resolved again every 30 s, and every 5 s while this node knows no other live member.
 * So is the name of this node, if it has one: a new address is announced to the other members.
 * An address that belongs to this node does not count as success.  While the node is alone, it logs
 * the result of each seed every 30 s. */
#include <stdio.h>

#include "base/mem.h"
#include "cluster/cluster_priv.h"
#include "cluster/domain.h"

#define RESOLVE_EVERY (30 * USEC_SEC)
#define RESOLVE_EVERY_ALONE (5 * USEC_SEC)
#define REPORT_FIRST (3 * USEC_SEC)
#define REPORT_EVERY (30 * USEC_SEC)
#define SEEDS_MAX 256

static bool is_alone(const struct cluster *c)
{
    return gossip_live_count(c->gossip) <= 1;
}

/* Passes the addresses of all seeds and of the peer file to gossip. */
static void pass_seeds_to_gossip(struct cluster *c)
{
    struct gossip_addr all[SEEDS_MAX];
    size_t n = 0;
    for (size_t i = 0; i < c->seeds.count; i++)
        for (unsigned k = 0; k < c->seeds.seed[i].addr_count && n < SEEDS_MAX; k++)
            all[n++] = c->seeds.seed[i].addr[k];
    for (size_t i = 0; i < c->seeds.cached_count && n < SEEDS_MAX; i++)
        all[n++] = c->seeds.cached[i];
    struct gossip_event ev = {.kind = GOSSIP_EV_SEEDS, .seed = all, .seed_count = n};
    cluster_step(c, &ev);
}

/* Compares the bytes, so that the order is the same on all nodes. */
static int addr_cmp(const struct gossip_addr *a, const struct gossip_addr *b)
{
    int r = memcmp(a->ip, b->ip, sizeof a->ip);
    return r != 0 ? r : (a->port > b->port) - (a->port < b->port);
}

static bool contains_addr(const struct gossip_addr *all, size_t n, const struct gossip_addr *x)
{
    for (size_t i = 0; i < n; i++)
        if (gossip_addr_eq(&all[i], x))
            return true;
    return false;
}

/* Only the lowest address may bootstrap, and only with a majority, so two nodes never both do. */
bool cluster_seeds_is_lowest(const struct gossip_addr *resolved, size_t n,
                             const struct gossip_addr *self, const struct gossip_addr *peer,
                             size_t peer_count)
{
    size_t count = 0, live = 0;
    if (!contains_addr(resolved, n, self))
        return false;
    for (size_t i = 0; i < n; i++) {
        if (addr_cmp(&resolved[i], self) < 0)
            return false;
        if (contains_addr(resolved, i, &resolved[i]))
            continue; /* a name may contain an address twice */
        count++;
        live += gossip_addr_eq(&resolved[i], self) || contains_addr(peer, peer_count, &resolved[i]);
    }
    return contact_is_majority(live, count);
}

bool cluster_seeds_may_bootstrap(const struct cluster *c)
{
    struct gossip_addr self, peer[SEEDS_MAX];
    const struct gossip_member *m;
    size_t n = 0, at = 0;
    if (c->seeds.count == 0)
        return false;
    cluster_addr_from_net(&c->addr, &self);
    while (n < SEEDS_MAX && (m = gossip_member_next(c->gossip, &at)) != NULL)
        if (m->state == GOSSIP_ST_ALIVE)
            peer[n++] = m->addr;
    return cluster_seeds_is_lowest(c->seeds.seed->addr, c->seeds.seed->addr_count, &self, peer, n);
}

/* Stores the addresses of a seed and passes them to the gossip protocol. */
static void on_seed_resolved(void *arg, int status, const struct net_address *address, size_t count)
{
    struct seed *s = arg;
    struct cluster *c = s->c;
    s->query = NULL;
    if (status != 0) { /* keep the known addresses */
        (void)snprintf(s->result, sizeof s->result, "no address (%s)", strerrordesc_np(-status));
        return;
    }
    s->addr_count = 0;
    for (size_t i = 0; i < count && s->addr_count < countof(s->addr); i++)
        cluster_addr_from_net(&address[i], &s->addr[s->addr_count++]);
    if (s == c->seeds.seed && cluster_seeds_may_bootstrap(c) != c->state.may_bootstrap)
        net_loop_defer(c->loop0, &c->view_update.publish);
    if (is_alone(c) && s->result[0] == 0)
        (void)snprintf(s->result, sizeof s->result, "no answer yet");
    pass_seeds_to_gossip(c);
}

static void seed_resolve(struct cluster *c, struct seed *s)
{
    if (s->query != NULL)
        return;
    if (s->name.is_srv && c->worker != NULL)
        s->query = net_resolve_srv(c->loop0, c->worker, s->name.host, NULL, on_seed_resolved, s);
    else
        s->query = net_resolve_host(c->loop0, s->name.host, s->name.port, /*timeout_usec=*/0,
                                    on_seed_resolved, s);
}

/* Chooses among the addresses of our host name.  Keeps the current address if it is still listed.
 * Otherwise returns the first one of its family, or NULL; a loopback address only replaces
 * another. */
static const struct net_address *choose_own_address(const struct net_address *current,
                                                    const struct net_address *address, size_t count)
{
    const struct net_address *found = NULL;
    for (size_t i = 0; i < count; i++) {
        if (address[i].sa.sa_family != current->sa.sa_family)
            continue;
        if (net_address_eq(&address[i], current))
            return current;
        if (!found && (!net_address_is_loopback(&address[i]) || net_address_is_loopback(current)))
            found = &address[i];
    }
    return found;
}

/* Announces the new address of this node.  Links use it too, unless they have an address of their
 * own. */
static void change_own_address(struct cluster *c, const struct net_address *to)
{
    char text[NET_ADDRESS_TEXT];
    struct gossip_event ev = {.kind = GOSSIP_EV_META};
    struct gossip_addr old;
    struct buf b = {0};
    struct meta meta;
    cluster_meta_get(gossip_self(c->gossip)->meta, &meta);
    cluster_addr_from_net(&c->addr, &old);
    c->addr = *to;
    cluster_addr_from_net(&c->addr, &ev.addr);
    if (memcmp(meta.rpc.ip, old.ip, sizeof old.ip) == 0)
        memcpy(meta.rpc.ip, ev.addr.ip, sizeof old.ip);
    cluster_meta_put(&b, &meta);
    ev.bytes = buf_str(&b);
    cluster_step(c, &ev);
    buf_deinit(&b);
    (void)net_address_format(to, text);
    log_line(c->log, LOG_LEVEL_NOTICE, "cluster.address",
             "the address of this node (%s) has changed to %s", c->seeds.own_name, text);
}

static void on_own_name_resolved(void *arg, int status, const struct net_address *address,
                                 size_t count)
{
    struct cluster *c = arg;
    const struct net_address *to =
        status == 0 ? choose_own_address(&c->addr, address, count) : NULL;
    c->seeds.own_query = NULL;
    if (to && !net_address_eq(to, &c->addr) && !c->leave.is_begun)
        change_own_address(c, to);
}

static void on_resolve_timer(void *arg, usec_t now)
{
    struct cluster *c = arg;
    if (c->seeds.own_name != NULL && c->seeds.own_query == NULL)
        c->seeds.own_query =
            net_resolve_host(c->loop0, str_of(c->seeds.own_name), net_address_port(&c->addr),
                             /*timeout_usec=*/0, on_own_name_resolved, c);
    for (size_t i = 0; i < c->seeds.count; i++)
        seed_resolve(c, &c->seeds.seed[i]);
    if (c->seeds.cached_count > 0 && is_alone(c))
        pass_seeds_to_gossip(c);
    net_timer_set(c->loop0, &c->seeds.timer,
                  now + (is_alone(c) ? RESOLVE_EVERY_ALONE : RESOLVE_EVERY));
}

/* Appends the last result of each seed, except this node. */
static void results_format(const struct cluster *c, struct buf *out)
{
    struct gossip_addr own;
    size_t begin = out->n;
    cluster_addr_from_net(&c->addr, &own);
    for (size_t i = 0; i < c->seeds.count; i++) {
        const struct seed *s = &c->seeds.seed[i];
        if (s->addr_count == 1 && gossip_addr_eq(&s->addr[0], &own))
            continue;
        buf_printf(out, "%s%s %s", out->n > begin ? "; " : "", s->text,
                   s->result[0] != 0 ? s->result : "no answer yet");
    }
    if (c->seeds.mismatch[0] != 0)
        buf_printf(out, "%s%s", out->n > begin ? "; " : "", c->seeds.mismatch);
}

void cluster_seeds_results_format(const struct cluster_view *s, struct buf *out)
{
    results_format(s->c, out);
}

enum cluster_domain cluster_domain_get(const struct cluster_view *s)
{
    const struct cluster *c = s->c;
    const struct seed *domain = &c->seeds.seed[c->seeds.count - 1];
    struct gossip_addr own;
    cluster_addr_from_net(&c->addr, &own);
    return domain->addr_count == 0                                 ? CLUSTER_DOMAIN_EMPTY
           : contains_addr(domain->addr, domain->addr_count, &own) ? CLUSTER_DOMAIN_HAS_SELF
                                                                   : CLUSTER_DOMAIN_LACKS_SELF;
}

/* Logs regularly why this node cannot join, while it knows no other member. */
static void on_report_timer(void *arg, usec_t now)
{
    struct cluster *c = arg;
    struct buf b = {0};
    net_timer_set(c->loop0, &c->seeds.report, now + REPORT_EVERY);
    if (!is_alone(c) || c->seeds.count == 0 || c->leave.is_begun)
        return;
    results_format(c, &b);
    log_line(c->log, LOG_LEVEL_WARN, "cluster.alone", "joined 0 of %zu seeds: %.*s", c->seeds.count,
             (int)b.n, (const char *)b.p);
    buf_deinit(&b);
}

/* Stores the text as the last result of every seed with this address, for the operator. */
void cluster_seeds_result_set(struct cluster *c, const struct gossip_addr *addr, const char *what)
{
    for (size_t i = 0; i < c->seeds.count; i++)
        for (unsigned k = 0; k < c->seeds.seed[i].addr_count; k++)
            if (gossip_addr_eq(&c->seeds.seed[i].addr[k], addr))
                (void)snprintf(c->seeds.seed[i].result, sizeof c->seeds.seed[i].result, "%.190s",
                               what);
}

/* Gossip reports only one such member at a time. The result of the seed may then still be from before its start. */
void cluster_seeds_mismatch_set(struct cluster *c, const struct gossip_addr *addr, const char *what)
{
    cluster_seeds_result_set(c, addr, what);
    for (size_t i = 0; i < c->seeds.count; i++)
        if (contains_addr(c->seeds.seed[i].addr, c->seeds.seed[i].addr_count, addr))
            return;

    struct net_address address;
    char text[NET_ADDRESS_TEXT];
    cluster_addr_to_net(addr, &address);
    (void)net_address_format(&address, text);
    (void)snprintf(c->seeds.mismatch, sizeof c->seeds.mismatch, "%s %.200s", text, what);
}

struct cluster_seed_name cluster_seed_name_of(const char *text, uint16_t default_port,
                                              bool is_domain)
{
    const struct cluster_seed_name whole = {
        .host = str_of(text),
        .port = default_port,
        .is_srv = is_domain && text[0] == '_', /* RFC 2782: _service._proto.name */
    };
    struct cluster_seed_name split = whole;
    if (is_domain || net_address_split(whole.host, &split.host, &split.port) != 0)
        return whole;
    return split;
}

static void seed_add(struct cluster *c, const char *text, uint16_t default_port, bool is_domain)
{
    struct seed *s = &c->seeds.seed[c->seeds.count++];
    s->c = c;
    s->text = mem_dup_text(text);
    s->name = cluster_seed_name_of(s->text, default_port, is_domain);
}

void cluster_seeds_init(struct cluster *c, const struct cluster_host_conf *conf)
{
    size_t max = conf->seed_count + 1;
    c->seeds.seed = mem_new(max * sizeof *c->seeds.seed);
    for (size_t i = 0; i < conf->seed_count; i++)
        seed_add(c, conf->seed[i], net_address_port(&c->addr), false);
    if (conf->domain_name != NULL && conf->domain_name[0] != 0)
        seed_add(c, conf->domain_name, net_address_port(&c->addr), true);
    if (conf->advertise_name != NULL)
        c->seeds.own_name = mem_dup_text(conf->advertise_name);
    net_timer_init(&c->seeds.timer, on_resolve_timer, c);
    net_timer_init(&c->seeds.report, on_report_timer, c);
    net_timer_set(c->loop0, &c->seeds.timer, net_loop_now(c->loop0));
    net_timer_set(c->loop0, &c->seeds.report, net_loop_now(c->loop0) + REPORT_FIRST);
}

void cluster_seeds_deinit(struct cluster *c)
{
    net_timer_del(c->loop0, &c->seeds.timer);
    net_timer_del(c->loop0, &c->seeds.report);
    for (size_t i = 0; i < c->seeds.count; i++) {
        if (c->seeds.seed[i].query != NULL)
            net_resolve_cancel(c->seeds.seed[i].query);
        mem_free(c->seeds.seed[i].text);
    }
    if (c->seeds.own_query != NULL)
        net_resolve_cancel(c->seeds.own_query);
    mem_free(c->seeds.own_name);
    mem_free(c->seeds.seed);
    mem_free(c->seeds.cached);
}
