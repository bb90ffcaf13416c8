/* Says whether the cluster is saturated, and by which resource.  SPDX-License-Identifier: Apache-2.0
 *
 * The node of a publisher knows what it waits for. The resource itself may be on any node. */
#include "api/health/health_priv.h"
#include "codec/json.h"
#include "kv/disk.h"
#include "net/loop.h"

#define GET(j, key) codec_json_get(j, key)
#define BUSY_PERCENT 60u
#define LAGGED_USEC (10 * USEC_SEC)

enum resource { DISK, PROCESSORS, LOG, NETWORK };

static const struct {
    const char *name, *what, *remedy;
} resources[] = {
    [DISK] = {"disk", "writing to disk", "use faster disks, or add nodes"},
    [PROCESSORS] = {"processors", "processor time", "add cores or nodes"},
    [LOG] = {"log", "syncing and replicating the Raft log", "use faster disks or a faster network"},
    [NETWORK] = {"network", "the network between the nodes", "use a faster network"},
};

static const char *const cause_key[] = {
    [BROKER_TOP_ROWS] = "rows", [BROKER_TOP_COMMITS] = "commits", [BROKER_TOP_LINKS] = "links"};

bool api_saturation_is_disk_behind(const struct api *api)
{
    usec_t at = api->conf.kv ? kv_disk_lagged_at(api->conf.kv) : 0;
    return at != 0 && net_loop_now(api->conf.loop) < at + LAGGED_USEC;
}

void api_saturation_put_local(struct buf *b, const struct broker_top *t)
{
    api_put_number(b, "slowedCount", t->slowed_count);
    api_put_number(b, "busyPercent", t->busy_percent);
    api_put_object(b, "waited");
    for (size_t i = 0; i < BROKER_TOP_CAUSES; i++)
        api_put_number(b, cause_key[i], t->waited[i]);
    buf_put_u8(b, '}');
}

void api_saturation_add(struct api_saturation *s, const struct uuid *node,
                        const struct codec_json *top)
{
    const struct codec_json *first = codec_json_at(GET(top, "slowed"), 0);
    s->client_count += codec_json_u64(GET(top, "slowedCount"));
    for (size_t i = 0; i < BROKER_TOP_CAUSES; i++)
        s->waited[i] += codec_json_u64(GET(GET(top, "waited"), cause_key[i]));
    if (codec_json_bool(GET(top, "diskBehind")))
        s->behind = (struct api_culprits){*node, s->behind.count + 1};
    if (codec_json_u64(GET(top, "busyPercent")) >= BUSY_PERCENT)
        s->busy = (struct api_culprits){*node, s->busy.count + 1};
    if (first && s->client.n == 0)
        alarm_put_client_name(&s->client, codec_json_text(GET(first, "tenantId")),
                              codec_json_text(GET(first, "clientId")));

    const struct codec_json *busiest = codec_json_at(GET(top, "busiest"), 0);
    double percent = codec_json_number(GET(busiest, "loopPercent"));
    if (percent > s->busiest_percent) {
        s->busiest_percent = percent;
        s->busiest.n = 0;
        alarm_put_client_name(&s->busiest, codec_json_text(GET(busiest, "tenantId")),
                              codec_json_text(GET(busiest, "clientId")));
    }
}

void api_saturation_deinit(struct api_saturation *s)
{
    buf_deinit(&s->client);
    buf_deinit(&s->busiest);
}

static enum resource resource_of(const struct api_saturation *s)
{
    usec_t rows = s->waited[BROKER_TOP_ROWS], commits = s->waited[BROKER_TOP_COMMITS],
           links = s->waited[BROKER_TOP_LINKS];
    /* Between two merges of LevelDB the log is the limit, but a faster one would not help. */
    if (3 * rows > commits + links)
        return DISK;
    if (s->busy.count > 0)
        return PROCESSORS;
    return commits >= links ? LOG : NETWORK;
}

static void describe(const struct api_saturation *s, struct buf *out)
{
    enum resource r = resource_of(s);
    const struct api_culprits *nodes = r == DISK ? &s->behind : &s->busy;
    char id[UUID_TEXT];
    uuid_format(&nodes->last, id);
    buf_printf(out, "the limit is %s", resources[r].what);
    if (nodes->count == 1)
        buf_printf(out, " on node %s", id);
    else if (nodes->count > 1)
        buf_printf(out, " on %u nodes", nodes->count);
    buf_printf(out, "; it slows the publisher %.*s", STR_ARG(buf_str(&s->client)));
    if (s->client_count > 1)
        buf_printf(out, " and %llu more", (unsigned long long)s->client_count - 1);
    if (r == PROCESSORS && s->busiest.n > 0)
        buf_printf(out, "; the client %.*s takes the most time", STR_ARG(buf_str(&s->busiest)));
}

void api_saturation_put(const struct api_saturation *s, struct buf *b)
{
    struct alarm_list alarms = {0};
    api_saturation_alarm(s, &alarms);
    if (alarms.count == 0)
        return;

    api_put_object(b, "saturation");
    api_put_text(b, "resource", str_of(resources[resource_of(s)].name));
    api_put_number(b, "clients", s->client_count);
    api_put_text(b, "what", alarms.alarm[0]->what);
    buf_put_u8(b, '}');
    alarm_list_deinit(&alarms);
}

void api_saturation_alarm(const struct api_saturation *s, struct alarm_list *alarms)
{
    struct buf text = {0};
    if (s->client_count == 0)
        return;
    describe(s, &text);
    struct alarm_values v = {.detail = buf_str(&text),
                             .advice = str_of(resources[resource_of(s)].remedy)};
    (void)alarm_raise(alarms, ALARM_SATURATED, &v);
    buf_deinit(&text);
}
