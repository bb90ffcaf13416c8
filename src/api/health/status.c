/* The state of the whole cluster: nodes, ranges and alarms.  SPDX-License-Identifier: Apache-2.0
 *
 * All nodes are queried for their facts while the ranges are checked.  Every alarm has a
 * description and a remedy. */
#include <stdio.h>

#include "api/cluster/cluster_priv.h"
#include "api/cluster/survival_priv.h"
#include "api/connectors/connectors_priv.h"
#include "api/health/health_priv.h"
#include "api/peer/peer_priv.h"
#include "base/hex.h"
#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/cluster.h"
#include "codec/json.h"
#include "kv/bootstrap.h"
#include "kv/kv.h"
#include "net/clock.h"
#include "net/loop.h"

#define DISK_LOW_PERCENT 10u
#define MEMORY_HIGH_PERCENT 90u
#define QUEUED_HIGH_PERCENT 75u /* above this, broker/admit/limit.c slows publishers down */
#define API_STORES_MAX 8u
#define DURABILITY_MAX 16u
#define CLOCK_SKEW_MS_MAX 2000u           /* only people and certificates depend on these clocks */
#define RESTART_USEC_MAX (300 * USEC_SEC) /* a host that restarts is back by then */

struct status {
    struct api_request *request;
    unsigned pending_parts; /* the sources that api_status asks */
    usec_t started_at;      /* wall clock at the start of the request */
    struct buf nodes;       /* their facts, as elements of a JSON array */
    struct buf connectors;  /* likewise */
    struct api_alarms alarms;
    /* numbers of ranges, except catching_up (replicas); led: with a leader */
    unsigned ranges, led, healthy, under_replicated, no_quorum, catching_up, single_voter;
    struct api_range_alarms range_alarms;
    struct api_alarms leaderless; /* of nodes that wait for leaders */
    bool has_silent_node;         /* that is not known to be dead yet */
    size_t answer_count;          /* of nodes, with this one */
    bool lacks_most_answers;      /* set at the end */
    uint64_t lag_max;
    struct api_survival survival;
    struct api_disk_node fullest_node;
    struct bootstrap { /* the epoch of the first range seen of each store */
        const char *store;
        uint64_t epoch;
        bool is_reported;
    } bootstrap[API_STORES_MAX];
    unsigned bootstrap_count;
    bool has_foundings; /* several, which have their own alarm */
    struct {
        char durability[DURABILITY_MAX], node[UUID_TEXT];
        bool is_reported;
    } first; /* the first node that reported its durability; the others are compared with it */
    bool is_file_reported[AUTH_KIND_COUNT];
};

/* NULL: there is no cluster, or the API was freed. */
static const struct cluster_view *view_of(const struct status *s)
{
    return s->request->api ? s->request->api->conf.cluster_view : NULL;
}

/* True if this node is probably cut off from the cluster.  The other nodes are then likely to be
 * healthy, so alarms about them would mislead. */
static bool is_isolated(const struct status *s)
{
    const struct cluster_view *v = view_of(s);
    return v && (s->lacks_most_answers || cluster_is_isolated(v) || cluster_is_minority(v));
}

/* ---- ranges ---- */

/* All ranges of a store have the epoch of its creation.  Two epochs mean that the store was created
 * twice.  This alarm is for ranges of no recorded founding, as those of older versions. */
static void double_bootstrap_alarm(struct status *s, const struct kv_range_status *r)
{
    char what[256];
    unsigned i = 0;
    while (i < s->bootstrap_count && strcmp(s->bootstrap[i].store, r->store) != 0)
        i++;
    if (i == API_STORES_MAX)
        return;
    if (i == s->bootstrap_count)
        s->bootstrap[s->bootstrap_count++] = (struct bootstrap){r->store, r->id.epoch, false};
    struct bootstrap *f = &s->bootstrap[i];
    if (f->epoch == r->id.epoch || f->is_reported || s->has_foundings)
        return;
    f->is_reported = true;
    snprintf(
        what, sizeof what,
        "store %s was founded twice (ranges %016llx-... and %016llx-...): two clusters have met, "
        "or a node without seedEndpoints came back with an empty disk",
        r->store, (unsigned long long)f->epoch, (unsigned long long)r->id.epoch);
    api_alarm_add(
        &s->alarms, "critical", what,
        "wait some seconds; if it stays, upgrade and start all nodes: bilrostctl founding then "
        "lists both");
}

static void status_part_done(void *arg);

/* Adds a range to the totals, and an alarm if something is wrong with it. */
static void count_range(struct status *s, const struct kv_range_status *r)
{
    unsigned voters = 0, live = 0;
    for (unsigned i = 0; i < r->member_count; i++) {
        voters += r->member[i].is_voter;
        live += r->member[i].is_voter && r->member[i].is_live;
        s->catching_up += r->member[i].is_new && r->member[i].is_live && !r->member[i].is_sick;
        if (r->member[i].lag > s->lag_max)
            s->lag_max = r->member[i].lag;
    }
    double_bootstrap_alarm(s, r);
    s->ranges++;
    s->led += r->has_leader;
    s->single_voter += voters == 1 && r->voters_configured > 1 && r->voters_wanted == 1;
    s->under_replicated += live < voters || live < r->voters_wanted;
    s->no_quorum += voters > 0 && live * 2 <= voters;
    if (r->reason.n)
        api_range_alarms_add(&s->range_alarms, r);
    else
        s->healthy++;
}

/* r is NULL after the last range. */
static void on_range(void *arg, const struct kv_range_status *r)
{
    struct status *s = arg;
    if (s->request->api)
        api_survival_collect(&s->survival, s->request->api, r);
    if (r)
        count_range(s, r);
    else
        status_part_done(s);
}

/* ---- nodes ---- */

/* Adds an alarm for a reason from node/health.c, whose first words select the remedy.  The alarm is
 * critical if the problem does not go away without an operator. */
static void not_ready_alarm(struct status *s, const char *id, struct str reason)
{
    static const struct {
        const char *prefix, *level, *remedy;
    } row[] = {
        {"draining", "warning", "nothing: the node is stopping"},
        {"some ranges have no leader", "warning",
         "wait some seconds; if it stays, start the nodes that are missing, then look at its "
         "journal"},
        {KV_BOOTSTRAP_BLOCKED, "critical", KV_BOOTSTRAP_REMEDY},
        {"not joined", "critical",
         "correct what the seeds answer: a wrong env, key or port; if they do not answer, start "
         "them or check the network: bilrost-setup check"},
        {"isolated", "critical",
         "check the network of this node: it then recovers automatically; do not remove the "
         "other nodes"},
        {"a port for MQTT", "critical", "stop the program that has taken the port: ss -ltnp"},
        {"", "warning", "wait a minute; if it stays, look at its journal"},
    };
    char what[1024];
    size_t i = 0;
    bool is_leaderless = str_has_prefix(reason, STR("some ranges have no leader"));
    if (is_isolated(s) && (is_leaderless || str_has_prefix(reason, STR("isolated"))))
        return; /* isolated_alarm says more */
    while (!str_has_prefix(reason, str_of(row[i].prefix)))
        i++;
    snprintf(what, sizeof what, "node %s is not ready: %.*s", id, STR_ARG(reason));
    api_alarm_add(is_leaderless ? &s->leaderless : &s->alarms, row[i].level, what, row[i].remedy);
}

static void memory_alarms(struct status *s, const struct codec_json *facts, const char *id)
{
    char what[256];
    uint64_t used = codec_json_u64(codec_json_get(facts, "memoryBytes"));
    uint64_t limit = codec_json_u64(codec_json_get(facts, "memoryLimitBytes"));
    uint64_t queued = codec_json_u64(codec_json_get(facts, "queuedBytes"));
    uint64_t max = codec_json_u64(codec_json_get(facts, "memoryMaxBytes"));
    if (limit && used > limit / 100 * MEMORY_HIGH_PERCENT) {
        snprintf(what, sizeof what, "node %s uses %llu of the %llu MiB that its service may have",
                 id, (unsigned long long)(used >> 20), (unsigned long long)(limit >> 20));
        api_alarm_add(&s->alarms, "critical", what,
                      "raise MemoryMax= of its service, or lower memory_max: above the limit the "
                      "system kills it");
    }
    if (max && queued > max / 100 * QUEUED_HIGH_PERCENT) {
        snprintf(what, sizeof what,
                 "node %s: %llu of the %llu MiB of memory_max wait for slow clients", id,
                 (unsigned long long)(queued >> 20), (unsigned long long)(max >> 20));
        api_alarm_add(&s->alarms, "warning", what,
                      "publishers are slowed: look for slow subscribers (bilrostctl queue), "
                      "or raise memory_max");
    }
}

/* Warns once if nodes differ in durability.  A quorum may contain any node, so acknowledgements
 * have the durability of the weakest one. */
static void durability_alarm(struct status *s, const struct codec_json *facts, const char *id)
{
    char what[256];
    struct str durability = codec_json_text(codec_json_get(facts, "durability"));
    if (!durability.n || durability.n >= DURABILITY_MAX) /* a node of an older version */
        return;
    if (!s->first.durability[0]) {
        snprintf(s->first.durability, sizeof s->first.durability, "%.*s", STR_ARG(durability));
        snprintf(s->first.node, sizeof s->first.node, "%s", id);
    }
    if (s->first.is_reported || str_eq(durability, str_of(s->first.durability)))
        return;
    s->first.is_reported = true;
    snprintf(what, sizeof what,
             "node %s gives durability %.*s, node %s gives %s: acknowledgements may have only "
             "the lower durability",
             id, STR_ARG(durability), s->first.node, s->first.durability);
    api_alarm_add(
        &s->alarms, "critical", what,
        "give all nodes the same durability and a data_dir, and restart the changed ones");
}

/* Warns if the password file or the ACL files of a node differ from those of this node. */
static void auth_files_alarm(struct status *s, const struct codec_json *facts, const char *id)
{
    static const struct {
        const char *key, *what, *remedy;
    } row[] = {
        [AUTH_USERS] = {"passwordFile", "another password file",
                        "copy the right file to all nodes and reload them, or move its users "
                        "into the cluster: bilrostctl user add"},
        [AUTH_RULES] = {"aclFiles", "other ACL files",
                        "copy the right files to all nodes, then run systemctl reload "
                        "bilrostd there"},
    };
    struct str hex = codec_json_text(codec_json_get(facts, "filesSalt"));
    uint64_t salt;
    if (!s->request->api)
        return;
    if (!hex.n || !hex_parse_u64(hex, &salt)) /* a node of an older version */
        return;
    for (unsigned i = 0; i < countof(row); i++) {
        char tag[API_FILES_TAG], what[256];
        api_files_tag(s->request->api, (enum auth_kind)i, salt, tag);
        if (s->is_file_reported[i] ||
            str_eq(codec_json_text(codec_json_get(facts, row[i].key)), str_of(tag)))
            continue;
        s->is_file_reported[i] = true;
        snprintf(what, sizeof what, "node %s has %s than the node that was asked", id, row[i].what);
        api_alarm_add(&s->alarms, "warning", what, row[i].remedy);
    }
}

/* Warns if the node's wall clock is not between the start of the request and now, within a
 * tolerance. */
static void clock_alarm(struct status *s, const struct codec_json *facts, const char *id)
{
    char what[256];
    uint64_t node_ms = codec_json_u64(codec_json_get(facts, "timeMs"));
    uint64_t from = s->started_at / USEC_MSEC, to = net_clock_wall() / USEC_MSEC;
    bool is_behind = node_ms + CLOCK_SKEW_MS_MAX < from;
    /* 0: a node of an older version */
    if (!node_ms || (!is_behind && node_ms <= to + CLOCK_SKEW_MS_MAX))
        return;
    snprintf(what, sizeof what, "node %s: its clock is %llu s %s that of the node which was asked",
             id, (unsigned long long)(is_behind ? from - node_ms : node_ms - to) / 1000,
             is_behind ? "behind" : "ahead of");
    api_alarm_add(
        &s->alarms, "warning", what,
        "timedatectl set-ntp true on both: dates in logs and certificates go by these clocks");
}

/* Reports the progress of a drain that an operator requested. */
static void drain_alarm(struct status *s, const struct codec_json *facts, const char *id)
{
    char what[256], remedy[256];
    const struct codec_json *kv = codec_json_get(facts, "stores");
    const struct cluster_view *cluster_view = view_of(s);
    unsigned long long clients = codec_json_u64(codec_json_get(facts, "clients")),
                       leaders = codec_json_u64(codec_json_get(kv, "leaders")),
                       replicas = codec_json_u64(codec_json_get(kv, "replicas"));
    struct uuid node;
    bool is_remove = cluster_view && uuid_parse(str_of(id), &node) &&
                     cluster_admin_state_get(cluster_view, &node) == CLUSTER_ADMIN_REMOVE;
    snprintf(what, sizeof what,
             "node %s is out of service%s: %llu clients, %llu leaderships, %llu replicas are on it",
             id, is_remove ? " permanently" : "", clients, leaders, replicas);
    if (!is_remove)
        snprintf(remedy, sizeof remedy, "after the maintenance: bilrostctl undrain %s", id);
    else
        snprintf(remedy, sizeof remedy, "%s; to keep it: bilrostctl undrain %s",
                 clients + leaders + replicas ? "wait until the node is empty, then stop it"
                                              : "the node is empty: stop it",
                 id);
    api_alarm_add(&s->alarms, "warning", what, remedy);
}

/* Adds the warnings about the configuration of a node. Clients refuse a certificate that has
 * expired, so that is critical. */
static void config_alarms(struct status *s, const struct codec_json *facts, const char *id)
{
    const struct codec_json *all = codec_json_get(facts, "warnings");
    for (size_t i = 0; i < codec_json_count(all); i++) {
        char what[640];
        snprintf(what, sizeof what, "node %s: %.*s", id,
                 STR_ARG(codec_json_text(codec_json_at(all, i))));
        api_alarm_add(&s->alarms, strstr(what, " expired on ") ? "critical" : "warning", what,
                      strstr(what, " with the next restart")
                          ? "run systemctl restart bilrostd there"
                          : "correct the configuration there, then run bilrostd --test-config && "
                            "systemctl reload bilrostd");
    }
}

/* Adds all alarms that follow from the facts of one node.  id is its UUID. */
static void node_alarms(struct status *s, const struct codec_json *facts, const char *id)
{
    char what[256];
    uint64_t free_bytes = codec_json_u64(codec_json_get(facts, "diskFreeBytes"));
    uint64_t bytes = codec_json_u64(codec_json_get(facts, "diskBytes"));
    if (bytes && free_bytes < bytes / 100 * DISK_LOW_PERCENT) {
        snprintf(what, sizeof what, "node %s: %llu MiB of its disk are left", id,
                 (unsigned long long)(free_bytes >> 20));
        api_alarm_add(&s->alarms, "warning", what,
                      "free space under data_dir, or enlarge the disk");
    }
    api_disk_node_compare(&s->fullest_node, facts, id);
    memory_alarms(s, facts, id);
    config_alarms(s, facts, id);
    durability_alarm(s, facts, id);
    clock_alarm(s, facts, id);
    auth_files_alarm(s, facts, id);
    api_queue_alarms(&s->alarms, facts);
    const struct codec_json *why = codec_json_get(facts, "reasons");
    for (size_t i = 0; i < codec_json_count(why); i++) {
        struct str text = codec_json_text(codec_json_at(why, i));
        if (str_has_prefix(text, STR("out of service"))) {
            drain_alarm(s, facts, id);
            continue;
        }
        if (!api_sick_alarm(&s->alarms, id, text) &&
            !api_storage_alarm(&s->alarms, id, text, /*is_ready=*/false))
            not_ready_alarm(s, id, text);
    }
    const struct codec_json *storage = codec_json_get(facts, "storage");
    for (size_t i = 0; i < codec_json_count(storage); i++)
        (void)api_storage_alarm(&s->alarms, id, codec_json_text(codec_json_at(storage, i)),
                                /*is_ready=*/true);
}

static bool is_dead(const struct status *s, const struct uuid *node)
{
    const struct cluster_view *cluster_view = view_of(s);
    const struct cluster_member *m = cluster_view ? cluster_member_find(cluster_view, node) : NULL;
    return m && m->state == CLUSTER_ST_DEAD;
}

static bool is_revoked(const struct status *s, const struct uuid *node)
{
    const struct cluster_view *cluster_view = view_of(s);
    return cluster_view && cluster_is_revoked(cluster_view, node);
}

/* Adds an alarm for a node that did not answer. */
static void no_answer_alarm(struct status *s, const struct uuid *node, const char *id)
{
    char what[128], remedy[160];
    if (is_isolated(s) || is_dead(s, node)) /* reported in more detail */
        return;
    if (is_revoked(s, node)) {
        snprintf(what, sizeof what, "node %s runs, but its certificate was revoked", id);
        snprintf(remedy, sizeof remedy,
                 "stop it, or, to take it back: bilrostctl cluster unrevoke %s", id);
    } else if (cluster_member_has_flag(view_of(s), node, CLUSTER_FLAG_UNRESPONSIVE)) {
        snprintf(what, sizeof what, "node %s is sick: it did not answer within 5 s", id);
        snprintf(remedy, sizeof remedy, "check its network; bilrostctl ready there says more");
        api_range_alarms_blame(&s->range_alarms, node);
    } else {
        snprintf(what, sizeof what, "node %s did not answer within 5 s", id);
        snprintf(remedy, sizeof remedy,
                 "start it if it is down, and restart it if it hangs; else run bilrost-setup check "
                 "there");
        s->has_silent_node = true;
        api_range_alarms_blame(&s->range_alarms, node);
    }
    api_alarm_add(&s->alarms, "critical", what, remedy);
}

/* Adds the answer of a node, or a placeholder if it did not answer. */
static void on_node_facts(void *arg, const struct uuid *node, const struct api_peer_answer *answer)
{
    struct status *s = arg;
    char id[UUID_TEXT];
    struct codec_json *facts = answer ? api_json_parse(answer->text) : NULL;
    uuid_format(node, id);
    if (facts) {
        api_put_json(&s->nodes, NULL, answer->text);
        s->answer_count++;
        node_alarms(s, facts, id);
    } else {
        api_put_object(&s->nodes, NULL);
        api_put_text(&s->nodes, "id", str_of(id));
        api_put_bool(&s->nodes, "silent", true);
        buf_put_u8(&s->nodes, '}');
        no_answer_alarm(s, node, id);
    }
    codec_json_free(facts);
}

/* Adds an alarm for a node that was stopped and has not been removed.  Its host may just be
 * restarting.  Its ranges keep their alarm, for whose end the packages of all releases wait. */
static void left_alarm(struct status *s, const struct cluster_member *m, const char *id)
{
    const struct api *api = s->request->api;
    usec_t now = net_loop_now(api->conf.loop), stopped_usec = now > m->since ? now - m->since : 0;
    char what[256], remedy[160];
    if (cluster_is_lost(api->conf.cluster_view, m) ||
        cluster_admin_state_get(api->conf.cluster_view, &m->uuid) == CLUSTER_ADMIN_REMOVE)
        return;
    snprintf(what, sizeof what, "node %s (%s) was stopped %llu s ago", id, m->host,
             (unsigned long long)(stopped_usec / USEC_SEC));
    snprintf(remedy, sizeof remedy,
             "wait if it restarts; else start it, or, if it never returns: bilrostctl cluster "
             "forget %s",
             id);
    /* later, other nodes have its replicas, if there are enough of them */
    api_alarm_add(&s->alarms,
                  stopped_usec < RESTART_USEC_MAX || s->under_replicated == 0 ? "warning"
                                                                              : "critical",
                  what, remedy);
}

/* Only a warning: other nodes relay its probes, so it stays a member. */
static void partial_partition_alarm(struct status *s, const struct cluster_member *m,
                                    const char *id)
{
    char what[320];
    snprintf(what, sizeof what, "node %s (%s) reaches some nodes only through others", id, m->host);
    api_alarm_add(&s->alarms, "warning", what,
                  "check the network between the nodes of these alarms");
}

/* Adds an alarm for a member that is suspected, dead, stopped or partly unreachable. */
static void member_alarm(struct status *s, const struct cluster_member *m)
{
    char id[UUID_TEXT], what[320], remedy[160];
    struct buf why = {0};
    uuid_format(&m->uuid, id);
    if (api_range_alarms_is_blamed(&s->range_alarms, &m->uuid)) /* it did not answer */
        return;
    if (m->state == CLUSTER_ST_ALIVE) {
        if (m->flags & CLUSTER_FLAG_SICK) /* its facts have raised the alarm */
            api_range_alarms_blame(&s->range_alarms, &m->uuid);
        else if (m->flags & CLUSTER_FLAG_INDIRECT)
            partial_partition_alarm(s, m, id);
        return;
    }
    if (m->state == CLUSTER_ST_LEFT) {
        left_alarm(s, m, id);
        return;
    }
    api_range_alarms_blame(&s->range_alarms, &m->uuid);
    cluster_member_state_format(s->request->api->conf.cluster_view, m, &why);
    snprintf(what, sizeof what, "node %s (%s) is %s: %.*s", id, m->host,
             m->state == CLUSTER_ST_DEAD ? "dead" : "suspected to be dead", STR_ARG(buf_str(&why)));
    if (m->state == CLUSTER_ST_DEAD)
        snprintf(remedy, sizeof remedy,
                 "start it again, or, if it is permanently lost: bilrostctl cluster forget %s", id);
    else
        snprintf(remedy, sizeof remedy,
                 "wait some seconds; if this happens repeatedly, check its network");
    api_alarm_add(&s->alarms, m->state == CLUSTER_ST_DEAD ? "critical" : "warning", what, remedy);
    buf_deinit(&why);
}

/* Replaces the alarms about all members, because they say little while this node is cut off. */
static void isolated_alarm(struct status *s)
{
    const struct cluster_view *v = s->request->api->conf.cluster_view;
    const struct cluster_member *m;
    char what[160];
    size_t dead = 0, live = cluster_live_count(v) - 1;
    for (size_t i = 0; (m = cluster_member_at(v, i)) != NULL; i++)
        dead += m->state == CLUSTER_ST_DEAD;
    snprintf(what, sizeof what, "this node is isolated: it reaches %zu of %zu other nodes",
             s->answer_count > 0 ? s->answer_count - 1 : 0, live + dead);
    api_alarm_add(&s->alarms, "critical", what,
                  "check the network of this host: ip addr, bilrost-setup check; only if the other "
                  "nodes really are down, start them");
}

/* Another node was rejected: its configuration is wrong, or it does not belong here. */
static void rejected_node_alarm(struct status *s)
{
    struct buf why = {0};
    char what[256];
    if (!cluster_is_joined(s->request->api->conf.cluster_view))
        return; /* this node is the wrong one */
    cluster_rejected_sender_format(s->request->api->conf.cluster_view, &why);
    snprintf(what, sizeof what, "a node was rejected: %.*s", STR_ARG(buf_str(&why)));
    if (why.n)
        api_alarm_add(
            &s->alarms, "warning", what,
            "if it is a node of this cluster, correct clusterConfig.env and keyFile there and "
            "restart it; else remove this cluster from its seedEndpoints");
    buf_deinit(&why);
}

static void member_alarms(struct status *s)
{
    const struct cluster_view *v = s->request->api->conf.cluster_view;
    if (!v)
        return;
    /* A node that is cut off probes slowly. It takes the second member for dead up to 15 s after
     * the first, and must not suggest forgetting that one meanwhile. */
    s->lacks_most_answers = s->has_silent_node && cluster_is_minority_of(v, s->answer_count);
    const struct cluster_member **all = api_members_sorted(v);
    if (is_isolated(s))
        isolated_alarm(s);
    else
        for (size_t i = 0; all[i]; i++)
            member_alarm(s, all[i]);
    mem_free(all);
    rejected_node_alarm(s);
}

/* After the alarms of the nodes, which explain most of them. */
static void range_alarms(struct status *s)
{
    const struct cluster_view *v = view_of(s);
    if (!is_isolated(s) && (!v || cluster_is_joined(v)))
        api_range_alarms_put(&s->range_alarms, &s->alarms);
    if (s->leaderless.warnings.n > 0 && !s->has_silent_node && s->no_quorum == 0)
        api_put_json(&s->alarms.warnings, NULL, buf_str(&s->leaderless.warnings));
}

static void address_alarms(struct status *s)
{
    const struct cluster_view *v = s->request->api->conf.cluster_view;
    struct buf text = {0};
    if (!v || is_isolated(s))
        return;
    api_put_list(&text, NULL, &s->nodes);
    struct codec_json *nodes = api_json_parse(buf_str(&text));
    api_address_alarms(v, nodes, &s->alarms);
    codec_json_free(nodes);
    buf_deinit(&text);
}

/* Warns about ranges with one voter, except in a new cluster, which has had only one node. */
static void single_voter_alarm(struct status *s)
{
    const struct cluster_view *cluster_view = s->request->api->conf.cluster_view;
    char what[160];
    if (s->single_voter == 0 || !cluster_view)
        return;
    if (cluster_live_count(cluster_view) < 2) {
        if (cluster_member_at(cluster_view, 1) || cluster_has_removed_nodes(cluster_view))
            api_alarm_add(&s->alarms, "warning",
                          "only one copy of the data is left: the loss of this node loses them",
                          "add two nodes, and save a backup now: bilrostctl backup FILE");
        return;
    }
    snprintf(what, sizeof what,
             "%u ranges have one voter, as there are too few nodes for more: each stops when its "
             "voter's node does",
             s->single_voter);
    api_alarm_add(&s->alarms, "warning", what,
                  "add a third node: three nodes tolerate the failure of one");
}

/* No alarm while the older node runs: a rolling upgrade continues only without alarms. */
static void data_format_alarm(struct status *s)
{
    const struct api_conf *c = &s->request->api->conf;
    const struct uuid *node = &c->data_format->awaited_node;
    char id[UUID_TEXT], what[256], remedy[256];
    if (uuid_is_zero(node) || cluster_is_live(c->cluster_view, node, /*epoch=*/0) || is_isolated(s))
        return;
    uuid_format(node, id);
    snprintf(what, sizeof what,
             "the cluster keeps the old data format: node %s is down and may run an older version",
             id);
    snprintf(remedy, sizeof remedy,
             "upgrade and start it, or, if it never returns: bilrostctl cluster forget %s", id);
    api_alarm_add(&s->alarms, "warning", what, remedy);
}

/* An operator may have disabled a balancer during an incident and forgotten it. */
static void balancer_alarms(struct status *s)
{
    const struct kv *kv = s->request->api->conf.kv;
    const char *store, *name;
    char what[128], remedy[192];
    for (size_t i = 0; kv && (store = api_store_at(i)); i++) {
        struct kv_client *c = kv_client_get(kv_store_of_name(kv, str_of(store)), /*loop=*/0);
        for (size_t k = 0; (name = kv_balancer_at(k)); k++) {
            if (!kv_balancer_is_disabled(c, k))
                continue;
            snprintf(what, sizeof what, "%s of %s is switched off", name, store);
            snprintf(remedy, sizeof remedy,
                     "when it is needed again: bilrostctl balancer enable %s %s", store, name);
            api_alarm_add(&s->alarms, "warning", what, remedy);
        }
    }
}

/* ---- the response ---- */

/* Sends the response after all nodes have answered or timed out. */
static void status_end(struct status *s)
{
    const struct api *api = s->request->api;
    struct buf b = {0};
    if (api) {
        member_alarms(s);
        range_alarms(s);
        address_alarms(s);
        single_voter_alarm(s);
        balancer_alarms(s);
        data_format_alarm(s);
        api_timed_backup_alarm(api, &s->alarms);
        api_put_facts(api, &b); /* at the top level, for this node */
        b.n--;                  /* reopens the object */
        api_put_last_backup(api, &b);
        api_put_key(&b, "cluster");
        api_put_members(api, &b);
        api_put_list(&b, "nodes", &s->nodes);
        api_put_list(&b, "connectors", &s->connectors);
        api_put_object(&b, "ranges");
        api_put_number(&b, "total", s->ranges);
        api_put_number(&b, "led", s->led);
        api_put_number(&b, "healthy", s->healthy);
        api_put_number(&b, "underReplicated", s->under_replicated);
        api_put_number(&b, "withoutQuorum", s->no_quorum);
        api_put_number(&b, "lagMax", s->lag_max);
        api_put_number(&b, "catchingUp", s->catching_up);
        buf_put_u8(&b, '}');
        api_put_survival(&s->survival, &b);
        api_put_key(&b, "alarms");
        const char *comma = s->alarms.critical.n && s->alarms.warnings.n ? "," : "";
        /* critical alarms first */
        size_t at = b.n;
        buf_printf(&b, "[%.*s%s%.*s]", STR_ARG(buf_str(&s->alarms.critical)), comma,
                   STR_ARG(buf_str(&s->alarms.warnings)));
        api_alarm_history_record(s->request->api, str_view(b.p + at, b.n - at), !s->request->http);
        buf_put_u8(&b, '}');
    }
    api_reply_json(s->request, &b);
    api_survival_deinit(&s->survival);
    api_range_alarms_deinit(&s->range_alarms);
    buf_deinit(&s->leaderless.warnings);
    buf_deinit(&s->nodes);
    buf_deinit(&s->connectors);
    buf_deinit(&s->alarms.critical);
    buf_deinit(&s->alarms.warnings);
    mem_free(s);
}

static void status_part_done(void *arg)
{
    struct status *s = arg;
    if (--s->pending_parts == 0)
        status_end(s);
}

static void nodes_done(void *arg)
{
    struct status *s = arg;
    api_disk_alarm_read(s->request, &s->fullest_node, &s->alarms, status_part_done, s);
}

static void drops_done(void *arg, struct api_drops *drops)
{
    struct status *s = arg;
    api_drop_alarms_put(drops, &s->alarms.warnings);
    status_part_done(s);
}

void api_status(struct api_request *req)
{
    struct status *s = mem_new(sizeof *s);
    struct kv *kv = req->api->conf.kv;
    struct kv_store *store = kv ? kv_store_of_name(kv, STR("dist.worker")) : NULL;
    struct api_peer_request peer_request = {.op = API_PEER_FACTS};
    s->request = req;
    s->started_at = net_clock_wall();
    s->pending_parts = store ? 5 : 4;
    s->has_foundings = api_founding_alarm(req->api, &s->alarms);
    api_late_alarm_read(req->api, &s->alarms, status_part_done, s);
    api_drop_alarms_read(req->api, drops_done, s);
    api_connector_status(req, &s->connectors, &s->alarms, status_part_done, s);
    if (store)
        kv_status(kv_client_get(store, /*loop=*/0), on_range, s);
    api_peer_call_all(req->api, &peer_request, on_node_facts, nodes_done, s);
}
