/* Example plugin: a balancer that prefers leaders in one zone.  SPDX-License-Identifier: Apache-2.0
 *
 * A range is led from the zone whenever one of its voters there is ready.  Among the nodes of the
 * zone, and among the others while the zone is down, the leaderships are spread evenly.  Each move
 * brings a leader into the zone or makes the spread more even, so the moves come to an end.
 *
 *     cc -shared -fPIC -o leader_zone.so leader_zone.c $(pkg-config --cflags --libs bilrost jansson)
 *     plugins = ["/usr/lib/bilrost/plugins/leader_zone.so"];
 *     bilrostctl balancer rules inbox.store LeaderZoneBalancer '{"zone": "a"}'
 *     bilrostctl balancer enable inbox.store LeaderZoneBalancer
 */
#include <bilrost/plugin.h>
#include <jansson.h>
#include <stdbool.h>
#include <stdlib.h>

struct node {
    json_t *id;
    bool is_preferred;
    size_t leads;
};

struct nodes {
    struct node *node;
    size_t count;
};

static struct node *find_node(const struct nodes *all, const json_t *id)
{
    for (size_t i = 0; i < all->count; i++)
        if (json_equal(all->node[i].id, id))
            return &all->node[i];
    return NULL;
}

static void read_nodes(struct nodes *all, const json_t *view, const json_t *zone)
{
    const json_t *ranges = json_object_get(view, "ranges");
    for (size_t i = 0; i < all->count; i++) {
        const json_t *node = json_array_get(json_object_get(view, "nodes"), i);
        all->node[i].id = json_object_get(node, "id");
        all->node[i].is_preferred =
            json_equal(json_object_get(json_object_get(node, "labels"), "zone"), zone);
    }
    for (size_t i = 0; i < json_array_size(ranges); i++) {
        struct node *leader = find_node(all, json_object_get(json_array_get(ranges, i), "leader"));
        if (leader)
            leader->leads++;
    }
}

/* Within a zone, a must lead more than `margin` ranges fewer than b. */
static bool is_better(const struct node *a, const struct node *b, size_t margin)
{
    return a->is_preferred != b->is_preferred ? a->is_preferred : a->leads + margin < b->leads;
}

/* The best of the voters that could lead at once; NULL: none. */
static struct node *best_voter(const struct nodes *all, const json_t *range)
{
    const json_t *members = json_object_get(range, "members");
    struct node *best = NULL;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *member = json_array_get(members, i);
        struct node *node = find_node(all, json_object_get(member, "node"));
        if (node && json_is_true(json_object_get(member, "voter")) &&
            json_is_true(json_object_get(member, "ready")) && (!best || is_better(node, best, 0)))
            best = node;
    }
    return best;
}

static json_t *find_commands(const struct nodes *all, const json_t *ranges)
{
    json_t *commands = json_array();
    for (size_t i = 0; i < json_array_size(ranges); i++) {
        const json_t *range = json_array_get(ranges, i);
        struct node *from = find_node(all, json_object_get(range, "leader"));
        struct node *to = best_voter(all, range);
        if (json_is_true(json_object_get(range, "busy")) || !from || !to || !is_better(to, from, 1))
            continue;
        const char *why = to->is_preferred != from->is_preferred
                              ? "the new leader is in the preferred zone"
                              : "the new leader leads fewer ranges";
        json_array_append_new(commands, json_pack("{ss sO sO sO ss}", "action", "transfer", "range",
                                                  json_object_get(range, "id"), "version",
                                                  json_object_get(range, "version"), "to", to->id,
                                                  "why", why));
        from->leads--;
        to->leads++;
    }
    return commands;
}

static json_t *decide(const json_t *view, const json_t *zone)
{
    struct nodes all = {.count = json_array_size(json_object_get(view, "nodes"))};
    if (json_string_length(zone) == 0)
        return json_pack("{ss}", "error", "the rule \"zone\" must name a zone");
    all.node = calloc(all.count + 1, sizeof *all.node);
    if (!all.node)
        return NULL;
    read_nodes(&all, view, zone);
    json_t *commands = find_commands(&all, json_object_get(view, "ranges"));
    free(all.node);
    return json_pack("{so}", "commands", commands);
}

static int write_part(const char *part, size_t n, void *arg)
{
    struct bilrost_round *round = arg;
    round->write(round, part, n);
    return 0;
}

static void zone_balance(void *self, struct bilrost_round *round)
{
    json_t *view = json_loads(round->view, 0, NULL), *rules = json_loads(round->rules, 0, NULL);
    json_t *answer = decide(view, json_object_get(rules, "zone"));
    (void)self;
    if (answer)
        json_dump_callback(answer, write_part, round, JSON_COMPACT);
    json_decref(answer);
    json_decref(rules);
    json_decref(view);
}

/* The balancer has no state, because another node can take over after any call. */
static int zone_open(const struct bilrost_host *host, const char *settings,
                     char error[BILROST_PLUGIN_ERROR_MAX], void **out_self)
{
    (void)host, (void)settings, (void)error, (void)out_self;
    return 0;
}

static void zone_close(void *self)
{
    (void)self;
}

static const struct bilrost_balancer balancer = {
    .name = "LeaderZoneBalancer",
    .duties = BILROST_BALANCES_LEADERS,
    .rules = "{\"zone\": \"\"}",
    .balance = zone_balance,
};

const struct bilrost_plugin bilrost_plugin = {
    .abi = BILROST_PLUGIN_ABI,
    .size = sizeof(struct bilrost_plugin),
    .name = "leader_zone",
    .open = zone_open,
    .close = zone_close,
    .balancer = &balancer,
};
