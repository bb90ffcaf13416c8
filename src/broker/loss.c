/* Counts dropped messages, and logs them with their clients.
 *
 * A ledger has one entry for each client and cause.  The first drop is logged at once, further ones
 * as a sum after SUM_USEC.  Lines above the rate limit wait in their entries, so that a hundred
 * thousand sessions that expire together are all named, one after the other.  When the ledger is
 * full, further clients share one entry for each tenant and cause.  QoS 0 has its own ledger, so it
 * does not delay the lines about acknowledged messages.
 *
 * 1. The numbers in the log and the `unlogged` of all entries add up to the counters.
 * 2. An entry is in `waiting` if it has unlogged messages, else in `logged`.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/loss_priv.h"

#include "base/hash.h"
#include "base/mem.h"

#define SUM_USEC (5 * USEC_SEC)
#define LINES_PER_SEC 200u /* of one ledger on all loops; journald accepts 333 by default */
#define LINES_PER_SEC_MIN 10u
#define LEDGER_BYTES_MAX ((size_t)16 << 20) /* of all loops; QoS 0 gets a sixteenth */
#define LOGGED_MAX 1024u                    /* entries that are kept after their line */
#define STOP_LINES_MAX 1000u                /* clients that a loop names when it stops */
#define GROUP_PREFIX 0xFF                   /* of the queue of a shared subscription in the store */

struct entry {
    struct list link;
    struct broker_loss loss; /* its names follow the entry; count: all messages */
    uint64_t hash, unlogged;
    usec_t due;     /* the earliest time of the next line */
    bool is_others; /* stands for the clients that did not fit */
};

struct ledger {
    struct map entries;
    struct list waiting, logged; /* the oldest first */
    size_t logged_count, bytes, bytes_max;
    usec_t second_began;
    unsigned lines_left; /* in this second */
};

struct broker_losses {
    struct ledger ledger[2]; /* by is_qos0 */
    struct net_timer timer;  /* runs while entries wait */
    _Atomic uint64_t count[2][BROKER_LOSS_CAUSES];
};

static const struct {
    const char *name, *why;
    bool is_requested;
} causes[BROKER_LOSS_CAUSES] = {
#define LOSS(id, name, is_requested, why, remedy) {name, why, is_requested},
#include "broker/loss.def"
#undef LOSS
};

/* ---- entries ---- */

static size_t entry_size(const struct broker_loss *loss)
{
    return sizeof(struct entry) + loss->tenant.n + loss->client.n + loss->user.n;
}

static bool entry_is_for(const void *item, const void *key)
{
    const struct entry *a = item, *b = key;
    return a->loss.cause == b->loss.cause && a->is_others == b->is_others &&
           str_eq(a->loss.client, b->loss.client) && str_eq(a->loss.tenant, b->loss.tenant);
}

static struct entry *entry_find(const struct broker_loop *l, const struct ledger *g,
                                struct entry *key)
{
    key->hash =
        hash_str(key->loss.client, hash_str(key->loss.tenant, l->broker->seed + key->loss.cause));
    return map_find(&g->entries, key->hash, entry_is_for, key);
}

static struct entry *entry_new(struct ledger *g, const struct entry *key)
{
    struct entry *e = mem_new(entry_size(&key->loss));
    *e = *key;
    e->loss.count = 0;
    char *at = (char *)(e + 1);
    struct str *name[] = {&e->loss.tenant, &e->loss.client, &e->loss.user};
    for (size_t i = 0; i < countof(name); i++) {
        if (name[i]->n)
            memcpy(at, name[i]->p, name[i]->n);
        name[i]->p = at;
        at += name[i]->n;
    }
    g->bytes += entry_size(&e->loss);
    map_put(&g->entries, e->hash, e);
    list_push_back(&g->logged, &e->link);
    g->logged_count++;
    return e;
}

static void forget_oldest_logged(struct ledger *g)
{
    struct entry *e = container_of(list_pop_front(&g->logged), struct entry, link);
    g->logged_count--;
    g->bytes -= entry_size(&e->loss);
    map_del(&g->entries, e->hash, e);
    mem_free(e);
}

static struct entry *others_ensure(const struct broker_loop *l, struct ledger *g,
                                   const struct broker_loss *loss)
{
    struct entry key = {
        .loss = {.tenant = loss->tenant, .cause = loss->cause, .is_qos0 = loss->is_qos0},
        .is_others = true};
    struct entry *e = entry_find(l, g, &key);
    return e ? e : entry_new(g, &key);
}

static struct entry *entry_ensure(const struct broker_loop *l, struct ledger *g,
                                  const struct broker_loss *loss)
{
    struct entry key = {.loss = *loss};
    if (loss->client.n && (uint8_t)loss->client.p[0] == GROUP_PREFIX)
        key.loss.client = str_view(loss->client.p + 1, loss->client.n - 1);
    struct entry *e = entry_find(l, g, &key);
    if (likely(e))
        return e;
    size_t size = entry_size(&key.loss);
    while (g->logged_count > 0 && g->bytes + size > g->bytes_max)
        forget_oldest_logged(g);
    return g->bytes + size > g->bytes_max ? others_ensure(l, g, loss) : entry_new(g, &key);
}

/* ---- the log ---- */

static const char *receiver_text(const struct entry *e)
{
    if (e->is_others)
        return " for further clients";
    if (e->loss.client.n == 0)
        return "";
    if (str_has_prefix(e->loss.client, STR("$share/")) ||
        str_has_prefix(e->loss.client, STR("$oshare/")))
        return " for a shared subscription";
    return e->loss.is_connected ? " for a connected client" : " for a disconnected client";
}

static void entry_mark_logged(struct ledger *g, struct entry *e)
{
    e->unlogged = 0;
    list_del(&e->link);
    list_push_back(&g->logged, &e->link);
    g->logged_count++;
    while (g->logged_count > LOGGED_MAX)
        forget_oldest_logged(g);
}

static void entry_log(struct broker_loop *l, struct ledger *g, struct entry *e)
{
    const struct broker_loss *loss = &e->loss;
    struct broker_event_client who = {
        .tenant = loss->tenant, .user = loss->user, .client_id = loss->client};
    bool is_expected = loss->is_qos0 || causes[loss->cause].is_requested;
    broker_event_log(l->broker->conf.log, is_expected ? LOG_LEVEL_NOTICE : LOG_LEVEL_WARN,
                     "messages.dropped", &who, "dropped %llu message%s of QoS %s%s: %s",
                     (unsigned long long)e->unlogged, e->unlogged == 1 ? "" : "s",
                     loss->is_qos0 ? "0" : "1 or 2", receiver_text(e), causes[loss->cause].why);
    e->due = usec_add(broker_loop_now(l), SUM_USEC);
    entry_mark_logged(g, e);
}

static bool take_line(const struct broker_loop *l, struct ledger *g)
{
    usec_t now = broker_loop_now(l);
    if (g->second_began == 0 || usec_until(g->second_began, now) >= USEC_SEC) {
        unsigned share = LINES_PER_SEC / l->broker->loop_count;
        g->second_began = now;
        g->lines_left = share > LINES_PER_SEC_MIN ? share : LINES_PER_SEC_MIN;
    }
    if (g->lines_left == 0)
        return false;
    g->lines_left--;
    return true;
}

static struct entry *first_waiting(const struct ledger *g)
{
    return list_empty(&g->waiting) ? NULL : container_of(g->waiting.next, struct entry, link);
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    for (size_t i = 0; i < countof(l->losses->ledger); i++) {
        struct ledger *g = &l->losses->ledger[i];
        struct entry *e;
        while ((e = first_waiting(g)) != NULL && e->due <= now && take_line(l, g))
            entry_log(l, g, e);
        if (e)
            net_timer_set(l->net, &l->losses->timer, usec_add(now, USEC_SEC));
    }
}

/* Returns true if the entry had no unlogged messages before. */
static bool entry_add(struct ledger *g, struct entry *e, uint64_t count)
{
    e->loss.count += count;
    e->unlogged += count;
    if (e->unlogged > count)
        return false;
    list_del(&e->link);
    g->logged_count--;
    list_push_back(&g->waiting, &e->link);
    return true;
}

void broker_loss_record(struct broker_loop *l, const struct broker_loss *loss)
{
    if (loss->count == 0)
        return;
    struct broker_losses *s = l->losses;
    struct ledger *g = &s->ledger[loss->is_qos0];
    atomic_fetch_add_explicit(&s->count[loss->is_qos0][loss->cause], loss->count,
                              memory_order_relaxed);
    struct entry *e = entry_ensure(l, g, loss);
    e->loss.is_connected = loss->is_connected;
    if (likely(!entry_add(g, e, loss->count)))
        return;
    usec_t now = broker_loop_now(l);
    const struct entry *first = first_waiting(g);
    bool is_next = first == e || first->due > now; /* no other line is overdue */
    if (e->due <= now && is_next && take_line(l, g))
        entry_log(l, g, e);
    else if (!net_timer_is_set(&s->timer))
        net_timer_set(l->net, &s->timer, usec_add(now, USEC_SEC));
}

/* ---- metrics ---- */

void broker_loss_metrics_format(const struct broker *b, struct buf *out)
{
    buf_put_str(out, STR("# HELP mqtt_dropped_messages_total dropped messages by cause and QoS\n"
                         "# TYPE mqtt_dropped_messages_total counter\n"));
    for (int is_qos0 = 0; is_qos0 < 2; is_qos0++)
        for (int cause = 0; cause < BROKER_LOSS_CAUSES; cause++) {
            uint64_t n = 0;
            for (unsigned i = 0; i < b->loop_count; i++)
                n += atomic_load_explicit(&b->loop[i].losses->count[is_qos0][cause],
                                          memory_order_relaxed);
            buf_printf(out, "mqtt_dropped_messages_total{cause=\"%s\",qos=\"%s\"} %llu\n",
                       causes[cause].name, is_qos0 ? "0" : "1-2", (unsigned long long)n);
        }
}

/* ---- begin and end ---- */

void broker_loss_init(struct broker_loop *l)
{
    l->losses = mem_new(sizeof(*l->losses));
    net_timer_init(&l->losses->timer, on_timer, l);
    for (size_t i = 0; i < countof(l->losses->ledger); i++) {
        struct ledger *g = &l->losses->ledger[i];
        list_init(&g->waiting);
        list_init(&g->logged);
        g->bytes_max = LEDGER_BYTES_MAX / (i ? 16 : 1) / l->broker->loop_count;
    }
}

static void ledger_deinit(struct broker_loop *l, struct ledger *g)
{
    struct entry *e;
    for (unsigned lines = 0; (e = first_waiting(g)) != NULL; lines++) {
        if (lines < STOP_LINES_MAX || e->is_others) {
            entry_log(l, g, e);
            continue;
        }
        (void)entry_add(g, others_ensure(l, g, &e->loss), e->unlogged);
        entry_mark_logged(g, e);
    }
    while (g->logged_count > 0)
        forget_oldest_logged(g);
    map_deinit(&g->entries);
}

void broker_loss_deinit(struct broker_loop *l)
{
    for (size_t i = 0; i < countof(l->losses->ledger); i++)
        ledger_deinit(l, &l->losses->ledger[i]);
    net_timer_del(l->net, &l->losses->timer);
    l->losses = mem_free(l->losses);
}
