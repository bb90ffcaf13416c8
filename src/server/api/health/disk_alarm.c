/* Warns before the queues have used up their disk budget or the limit of their tenant, and names the
 * largest ones.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The stores know which tenants store most, and then list the queues of these. */
#include <stdio.h>

#include "api/health/health_priv.h"
#include "api/messages/messages_priv.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "stores/contents.h"
#include "stores/footprint.h"

#define GET(j, key) codec_json_get(j, key)
#define WARNING_PERCENT 50u
#define WARNING_SEC 3600u      /* a shorter time left raises the alarm earlier, */
#define GROWTH_PERCENT_MIN 5u  /* but not for a burst that uses little */
#define LIMIT_DIVISOR 16u      /* a single queue stops just after this part of the budget is left */
#define FULL_BYTES (32u << 20) /* with less free space, the engine writes no rows */
#define NAMED_MAX 5u
#define TENANT_WARNING_PERCENT 75u
#define ARGUMENT_LEN_MAX 128u

/* ---- how urgent it is ---- */

static uint64_t bytes_until_limit(const struct stores_disk_usage *u)
{
    uint64_t limit = u->max_bytes - u->max_bytes / LIMIT_DIVISOR;
    return limit > u->used_bytes ? limit - u->used_bytes : 0;
}

/* UINT64_MAX: the queues do not grow. */
static uint64_t seconds_left(const struct stores_disk_usage *u)
{
    return u->bytes_per_sec > 0 ? bytes_until_limit(u) / u->bytes_per_sec : UINT64_MAX;
}

static unsigned percent_used(const struct stores_disk_usage *u)
{
    return u->used_bytes >= u->max_bytes
               ? 100
               : (unsigned)(100.0 * (double)u->used_bytes / (double)u->max_bytes);
}

static bool deserves_alarm(const struct stores_disk_usage *u)
{
    return u->max_bytes > 0 &&
           (percent_used(u) >= WARNING_PERCENT ||
            (percent_used(u) >= GROWTH_PERCENT_MIN && seconds_left(u) < WARNING_SEC));
}

void api_disk_node_compare(struct api_disk_node *worst, const struct codec_json *facts,
                           const char *id)
{
    struct stores_disk_usage u = {codec_json_u64(GET(facts, "queueDiskMaxBytes")),
                                  codec_json_u64(GET(facts, "queueDiskBytes")),
                                  codec_json_u64(GET(facts, "queueDiskBytesPerSec"))};
    if (!deserves_alarm(&u) ||
        (worst->id[0] && bytes_until_limit(&worst->usage) <= bytes_until_limit(&u)))
        return;
    snprintf(worst->id, sizeof worst->id, "%s", id);
    worst->usage = u;
    worst->is_full = codec_json_u64(GET(facts, "diskBytes")) > 0 &&
                     codec_json_u64(GET(facts, "diskFreeBytes")) < FULL_BYTES;
}

/* ---- rankings ---- */

/* The largest entries so far, in order. */
struct ranking {
    struct entry {
        struct buf name;
        uint64_t bytes;
    } entry[NAMED_MAX];
};

/* A name that is there already keeps the larger size. */
static void ranking_add(struct ranking *r, struct str name, uint64_t bytes)
{
    size_t at = 0;
    while (at < NAMED_MAX - 1 && !str_eq(buf_str(&r->entry[at].name), name))
        at++;
    struct entry e = r->entry[at];
    if (bytes <= e.bytes)
        return;
    e.name.n = 0;
    buf_put_str(&e.name, name);
    e.bytes = bytes;
    for (; at > 0 && r->entry[at - 1].bytes < bytes; at--)
        r->entry[at] = r->entry[at - 1];
    r->entry[at] = e;
}

static void ranking_deinit(struct ranking *r)
{
    for (size_t i = 0; i < NAMED_MAX; i++)
        buf_deinit(&r->entry[i].name);
}

/* What the search has found for one alarm. */
struct findings {
    struct ranking tenants, queues; /* the names of queues are ready for the text */
    size_t tenant_at;               /* the one whose queues are being listed */
    struct stores_absent absent;    /* of the listed tenants */
    struct buf command;             /* that frees most of the largest tenant */
};

struct search {
    struct api_request *request;
    struct api_disk_node node;
    struct findings found;
    /* The tenants near their own limit. Their alarms follow that of the budget. */
    struct ranking limited;
    size_t limited_count;           /* of those whose search has begun */
    struct stores_disk_usage usage; /* of the last of them */
    struct alarm_list *alarms;
    void (*done)(void *arg);
    void *arg;
};

/* ---- the text ---- */

static void put_size(struct buf *b, uint64_t bytes)
{
    static const char *const unit[] = {"bytes", "KiB", "MiB", "GiB"};
    size_t i = 0;
    for (; i + 1 < countof(unit) && bytes >= 10240; i++)
        bytes >>= 10;
    buf_printf(b, "%llu %s", (unsigned long long)bytes, unit[i]);
}

static void put_state(struct buf *b, const struct api_disk_node *node)
{
    const struct stores_disk_usage *u = &node->usage;
    buf_put_u8(b, '(');
    put_size(b, u->max_bytes);
    if (bytes_until_limit(u) == 0) {
        buf_put_str(b, STR("): the largest queues take no more messages"));
    } else if (u->bytes_per_sec == 0) {
        buf_put_str(b, STR(") and do not grow at present"));
    } else {
        buf_put_str(b, STR("): at the present rate it is used up in about "));
        alarm_put_duration(b, seconds_left(u));
    }
}

/* Operators paste the command into a shell, and a client chooses its name. */
static void put_argument(struct buf *b, struct str name)
{
    bool is_safe = name.n <= ARGUMENT_LEN_MAX;
    for (size_t i = 0; is_safe && i < name.n; i++)
        is_safe = name.p[i] >= ' ' && name.p[i] <= '~' && name.p[i] != '\'' && name.p[i] != '\\';

    if (is_safe && !str_has_prefix(name, STR("-")))
        buf_printf(b, "'%.*s'", STR_ARG(name));
    else
        buf_put_str(b, STR("NAME"));
}

static void command_set(struct findings *f, const char *verb, struct str name)
{
    f->command.n = 0;
    buf_printf(&f->command, "bilrostctl --tenant %.*s %s ",
               STR_ARG(buf_str(&f->tenants.entry[0].name)), verb);
    put_argument(&f->command, name);
}

static void put_remedy(struct buf *b, const struct findings *f, const char *raise)
{
    struct str command = buf_str(&f->command);
    if (command.n == 0)
        command = STR("bilrostctl queue purge NAME");
    buf_printf(b,
               "let these clients read their messages, drop them (%.*s; for many absent clients: "
               "session expire TIME), or raise %s",
               STR_ARG(command), raise);
}

static void put_node_remedy(struct buf *b, const struct search *s)
{
    const struct api_disk_node *node = &s->node;
    if (node->is_full && node->usage.used_bytes > node->usage.max_bytes)
        buf_put_str(b, STR("restart this node: it then uses its file RESERVE to shrink the queues. "
                           "If the disk "
                           "stays full, enlarge it"));
    else if (node->is_full)
        buf_put_str(
            b, STR("free space under data_dir first: on a full disk, no message can be deleted"));
    else
        put_remedy(b, &s->found, "queue_disk_max and reload");
}

static void put_ranking(struct buf *b, const char *title, const struct ranking *r)
{
    for (size_t i = 0; i < NAMED_MAX && r->entry[i].bytes > 0; i++) {
        buf_printf(b, "%s%.*s (", i == 0 ? title : ", ", STR_ARG(buf_str(&r->entry[i].name)));
        put_size(b, r->entry[i].bytes);
        buf_put_u8(b, ')');
    }
}

static void put_queues(struct buf *b, const struct findings *f)
{
    put_ranking(b, "; largest queues: ", &f->queues);
    if (f->absent.bytes > 0) {
        buf_printf(b, "; %llu clients that are absent for more than a day have ",
                   (unsigned long long)f->absent.sessions);
        put_size(b, f->absent.bytes);
    }
}

static void put_overdraft(struct buf *b, const struct search *s)
{
    const struct api *api = s->request->api;
    struct str tenant = buf_str(&s->found.tenants.entry[0].name);
    uint64_t bytes = api ? stores_footprint_get(api_stores_client(api), tenant).overdrawn_bytes : 0;
    if (bytes < STORES_OVERDRAFT_BYTES_MAX)
        return;

    buf_printf(
        b,
        "; even connected clients of tenant %.*s get only tiny messages, as its clients have left ",
        STR_ARG(tenant));
    put_size(b, bytes);
    buf_put_str(b, STR(" unacknowledged beyond the budget"));
}

static void budget_alarm_raise(const struct search *s)
{
    struct buf what = {0}, remedy = {0};
    put_state(&what, &s->node);
    put_queues(&what, &s->found);
    put_ranking(&what, "; largest tenants: ", &s->found.tenants);
    put_overdraft(&what, s);
    put_node_remedy(&remedy, s);

    struct alarm_values v = {.node = str_of(s->node.id),
                             .count = percent_used(&s->node.usage),
                             .detail = buf_str(&what),
                             .advice = buf_str(&remedy)};
    enum alarm_kind kind =
        bytes_until_limit(&s->node.usage) == 0 ? ALARM_DISK_BUDGET_USED : ALARM_DISK_BUDGET_FILLING;
    alarm_raise(s->alarms, kind, &v)->key =
        kind; /* nodes with equal disks take turns as the fullest */
    buf_deinit(&what);
    buf_deinit(&remedy);
}

static void tenant_alarm_raise(const struct search *s)
{
    struct buf what = {0}, remedy = {0};
    buf_put_u8(&what, '(');
    put_size(&what, s->usage.max_bytes);
    buf_put_u8(&what, ')');
    put_queues(&what, &s->found);
    put_overdraft(&what, s);
    put_remedy(&remedy, &s->found, "maxStoredBytes");

    struct alarm_values v = {.name = buf_str(&s->found.tenants.entry[0].name),
                             .count = percent_used(&s->usage),
                             .detail = buf_str(&what),
                             .advice = buf_str(&remedy)};
    (void)alarm_raise(s->alarms, ALARM_TENANT_DISK_SHORT, &v);
    buf_deinit(&what);
    buf_deinit(&remedy);
}

/* ---- the search ---- */

static void list_next_tenant(struct search *s);

static struct stores_disk_usage tenant_usage(const struct api *api, const struct broker_tenant *t)
{
    struct stores_footprint f = stores_footprint_get(api_stores_client(api), t->name.view);
    return (struct stores_disk_usage){.max_bytes = t->limits.stored_bytes_max,
                                      .used_bytes = f.disk_bytes};
}

/* Begins the search for the next tenant near its limit, or ends the request. */
static void search_next(struct search *s)
{
    const struct api *api = s->request->api;
    ranking_deinit(&s->found.tenants);
    ranking_deinit(&s->found.queues);
    buf_deinit(&s->found.command);
    s->found = (struct findings){0};

    if (!api || s->limited_count == NAMED_MAX || s->limited.entry[s->limited_count].bytes == 0) {
        s->done(s->arg);
        ranking_deinit(&s->limited);
        mem_free(s);
        return;
    }

    /* The broker keeps even a removed tenant. */
    const struct entry *next = &s->limited.entry[s->limited_count++];
    s->usage = tenant_usage(api, broker_tenant_find(api->conf.broker, buf_str(&next->name)));
    ranking_add(&s->found.tenants, buf_str(&next->name), next->bytes);
    list_next_tenant(s);
}

static void search_end(struct search *s)
{
    if (s->limited_count == 0)
        budget_alarm_raise(s);
    else
        tenant_alarm_raise(s);
    search_next(s);
}

static void on_absent(void *arg, enum outcome outcome, const struct stores_absent *sum)
{
    struct search *s = arg;
    if (outcome == OUTCOME_OK) {
        s->found.absent.sessions += sum->sessions;
        s->found.absent.bytes += sum->bytes;
    }
    s->found.tenant_at++;
    list_next_tenant(s);
}

static struct str listed_tenant(const struct search *s)
{
    return buf_str(&s->found.tenants.entry[s->found.tenant_at].name);
}

static void count_absent(struct search *s)
{
    if (s->request->api)
        stores_count_absent(api_stores_client(s->request->api), listed_tenant(s),
                            API_LONG_ABSENT_SEC, on_absent, s);
    else
        search_end(s);
}

/* A session may keep thousands of groups alive. A purge would empty only one of them. */
static void on_members(void *arg, const struct stores_session_page *page)
{
    struct search *s = arg;
    if (page->outcome == OUTCOME_OK && page->count == 1)
        command_set(&s->found, "session delete", page->session[0].client);
    count_absent(s);
}

/* Tells whether this is one of many shared subscriptions, which have most of the tenant together. */
static bool is_one_of_many_groups(const struct search *s, const struct stores_session_info *queue)
{
    struct stores_footprint f =
        stores_footprint_get(api_stores_client(s->request->api), listed_tenant(s));
    bool is_shared_subscription = queue->is_group && queue->named.definition.n == 0;
    return is_shared_subscription && f.group_bytes > f.disk_bytes / 2 &&
           stores_queue_size(queue) < f.group_bytes / NAMED_MAX;
}

static void on_queues(void *arg, const struct stores_session_page *page)
{
    struct search *s = arg;
    struct buf name = {0};
    for (size_t i = 0; i < page->count; i++) {
        name.n = 0;
        alarm_put_client_name(&name, listed_tenant(s), stores_queue_name(&page->session[i]));
        ranking_add(&s->found.queues, buf_str(&name), stores_queue_size(&page->session[i]));
    }
    buf_deinit(&name);

    if (page->outcome != OUTCOME_OK || !s->request->api) {
        search_end(s); /* the other tenants would wait as long */
        return;
    }
    if (s->found.tenant_at > 0 || page->count == 0) {
        count_absent(s);
        return;
    }

    const struct stores_session_info *largest = &page->session[0];
    command_set(&s->found, largest->is_group ? "queue purge" : "queue purge --client",
                stores_queue_name(largest));
    struct stores_session_query members = {.tenant = listed_tenant(s),
                                           .filter = stores_queue_name(largest),
                                           .count_max = 2,
                                           .omits_filters = true};
    if (is_one_of_many_groups(s, largest))
        stores_list_sessions(api_stores_client(s->request->api), &members, on_members, s);
    else
        count_absent(s);
}

static void list_next_tenant(struct search *s)
{
    const struct findings *f = &s->found;
    if (!s->request->api || f->tenant_at == NAMED_MAX ||
        f->tenants.entry[f->tenant_at].bytes == 0) {
        search_end(s);
        return;
    }

    /* Leaders of 0.3.0 rank by the number of messages, so the page is as long as possible. */
    struct stores_session_query q = {.tenant = listed_tenant(s),
                                     .count_max = STORES_SESSION_PAGE_MAX,
                                     .is_ranked = true,
                                     .is_by_size = true,
                                     .omits_filters = true};
    stores_list_sessions(api_stores_client(s->request->api), &q, on_queues, s);
}

void api_disk_alarm_read(struct api_request *req, const struct api_disk_node *worst,
                         struct alarm_list *alarms, void (*done)(void *arg), void *arg)
{
    if (!req->api) {
        done(arg);
        return;
    }
    struct search *s = mem_new(sizeof *s);
    *s =
        (struct search){.request = req, .node = *worst, .alarms = alarms, .done = done, .arg = arg};

    const struct broker_tenant *t;
    for (size_t i = 0; (t = broker_tenant_at(req->api->conf.broker, i)) != NULL; i++) {
        struct stores_disk_usage u = tenant_usage(req->api, t);
        ranking_add(&s->found.tenants, t->name.view, u.used_bytes);
        if (u.max_bytes > 0 && percent_used(&u) >= TENANT_WARNING_PERCENT &&
            !broker_tenant_is_removed(t))
            ranking_add(&s->limited, t->name.view, u.used_bytes);
    }

    if (worst->id[0])
        list_next_tenant(s);
    else
        search_next(s);
}
