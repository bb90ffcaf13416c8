/* Endpoints for stores and their ranges.  SPDX-License-Identifier: Apache-2.0
 *
 * Ranges with a replica on this node are shown exactly; others as their leader last published them.
 * A change with a version applies only if the range still has that version. */
#include "api/cluster/cluster_priv.h"
#include "base/hex.h"
#include "base/mem.h"
#include "cluster/cluster.h"
#include "kv/kv.h"
#include "net/loop.h"

#define COMMAND_USEC (30 * USEC_SEC)

static const char *const stores[] = {"dist.worker", "inbox.store", "retain.store",
                                     "accounts.store"};

const char *api_store_at(size_t i)
{
    return i < countof(stores) ? stores[i] : NULL;
}

void api_stores(struct api_request *req)
{
    api_reply_names(req, stores, countof(stores));
}

/* Finds the store of the request; *out is NULL if this node keeps it in memory.  For an unknown
 * store, sends a 404 and returns false. */
static bool require_store(struct api_request *req, struct kv_client **out)
{
    struct str name = api_param(req, "store_name");
    struct kv *kv = req->api->conf.kv;
    struct kv_store *s = kv ? kv_store_of_name(kv, name) : NULL;
    /* without a cluster and in memory there are no ranges */
    for (size_t i = 0; !s && i < countof(stores); i++)
        if (str_eq(name, str_of(stores[i]))) {
            *out = NULL;
            return true;
        }
    *out = s ? kv_client_get(s, /*loop=*/0) : NULL;
    if (!s)
        api_reply_text(req, 404, "no such store: use dist.worker, inbox.store or retain.store");
    return s != NULL;
}

/* ---- listings ---- */

/* A response that lists ranges, or the nodes that hold them. */
struct listing {
    struct api_request *request;
    struct buf json;
    char store[40];   /* empty: all stores */
    struct uuid node; /* with has_node: only ranges with a replica on this node */
    bool has_node;
    struct uuid *seen; /* landscape: nodes that are already listed */
    size_t seen_count, seen_cap;
};

static struct listing *listing_new(struct api_request *req)
{
    struct listing *listing = mem_new(sizeof *listing);
    listing->request = req;
    str_copy(listing->store, sizeof listing->store, api_param(req, "store_name"));
    buf_put_u8(&listing->json, '[');
    return listing;
}

/* Sends the response and frees the listing. */
static void listing_end(struct listing *listing)
{
    buf_put_u8(&listing->json, ']');
    api_reply_json(listing->request, &listing->json);
    mem_free(listing->seen);
    mem_free(listing);
}

static void put_server(struct listing *listing, const struct uuid *node)
{
    struct cluster_view *cluster_view = listing->request->api->conf.cluster_view;
    const struct cluster_member *m = cluster_view ? cluster_member_find(cluster_view, node) : NULL;
    api_put_server(node, m, &listing->json);
    buf_put_u8(&listing->json, '}');
}

static void add_node_once(struct listing *listing, const struct uuid *node)
{
    for (size_t i = 0; i < listing->seen_count; i++)
        if (uuid_eq(&listing->seen[i], node))
            return;
    listing->seen =
        mem_grow(listing->seen, &listing->seen_cap, listing->seen_count + 1, sizeof *listing->seen);
    listing->seen[listing->seen_count++] = *node;
    put_server(listing, node);
}

/* Adds the nodes of a range of the requested store.  r is NULL after the last range. */
static void landscape_on_range(void *arg, const struct kv_range_status *r)
{
    struct listing *listing = arg;
    if (!r)
        listing_end(listing);
    if (!r || !listing->request->api)
        return;
    for (unsigned i = 0; strcmp(r->store, listing->store) == 0 && i < r->member_count; i++)
        add_node_once(listing, &r->member[i].node);
}

/* Lists the nodes that have replicas of a store; BifroMQ calls this list the landscape. */
void api_store_landscape(struct api_request *req)
{
    struct kv_client *c;
    if (!require_store(req, &c))
        return;
    struct listing *listing = listing_new(req);
    if (c) {
        kv_status(c, landscape_on_range, listing);
        return;
    }
    add_node_once(listing, &req->api->conf.node);
    listing_end(listing);
}

static void put_hex_key(struct buf *b, const char *name, struct str key, bool is_set)
{
    api_put_key(b, name);
    if (!is_set) {
        buf_put_str(b, STR("null"));
        return;
    }
    buf_put_u8(b, '"');
    hex_put(b, key);
    buf_put_u8(b, '"');
}

enum member_set { VOTERS, LEARNERS, NEXT_VOTERS, NEXT_LEARNERS };

/* Writes one set of members.  The two NEXT sets are empty except during joint consensus. */
static void put_member_set(struct buf *b, const char *name, const struct kv_range_status *r,
                           enum member_set set)
{
    bool is_joint = false;
    for (unsigned i = 0; i < r->member_count; i++)
        is_joint |= r->member[i].is_voter != r->member[i].is_next_voter;
    api_put_array(b, name);
    for (unsigned i = 0; i < r->member_count; i++) {
        const struct kv_member *m = &r->member[i];
        bool is_in = set == VOTERS        ? m->is_voter
                     : set == LEARNERS    ? !m->is_voter && !m->is_next_voter
                     : set == NEXT_VOTERS ? is_joint && m->is_next_voter
                                          : is_joint && !m->is_next_voter && m->is_voter;
        if (is_in)
            api_put_uuid(b, NULL, &m->node);
    }
    buf_put_u8(b, ']');
}

static const struct kv_member *member_find(const struct kv_range_status *r, const struct uuid *node)
{
    for (unsigned i = 0; i < r->member_count; i++)
        if (uuid_eq(&r->member[i].node, node))
            return &r->member[i];
    return NULL;
}

/* The Raft role in this range of the node that the request names, or else of this node. */
static const char *node_role_name(const struct listing *listing, const struct kv_range_status *r)
{
    const struct uuid *node =
        listing->has_node ? &listing->node : &listing->request->api->conf.node;
    const struct kv_member *m = member_find(r, node);
    if (uuid_eq(node, &listing->request->api->conf.node) && r->is_local)
        return kv_role_name(r->role);
    return !m                                           ? "none"
           : r->has_leader && uuid_eq(&r->leader, node) ? "leader"
           : m->is_voter                                ? "follower"
                                                        : "learner";
}

static void put_range(struct buf *b, const struct kv_range_status *r)
{
    char id[API_RANGE_TEXT];
    uint64_t lag = 0;
    unsigned voters = 0, live = 0;
    api_range_format(&r->id, id);
    for (unsigned i = 0; i < r->member_count; i++) {
        lag = r->member[i].lag > lag ? r->member[i].lag : lag;
        voters += r->member[i].is_voter;
        live += r->member[i].is_voter && r->member[i].is_live;
    }
    api_put_text(b, "store", str_of(r->store));
    api_put_text(b, "id", str_of(id));
    api_put_key(b, "ver");
    buf_printf(b, "%llu", (unsigned long long)r->boundary_version << 32 | r->config_version);
    api_put_object(b, "boundary");
    put_hex_key(b, "startKey", r->start, r->start.n > 0);
    put_hex_key(b, "endKey", r->end, !r->is_open);
    buf_put_u8(b, '}');
    api_put_text(b, "state", r->reason.n ? STR("degraded") : STR("normal"));
    if (r->reason.n)
        api_put_text(b, "reason", r->reason);
    if (r->has_leader)
        api_put_uuid(b, "leader", &r->leader);
    api_put_number(b, "term", r->term);
    api_put_number(b, "commit", r->commit);
    api_put_number(b, "applied", r->applied);
    api_put_number(b, "bytes", r->bytes);
    api_put_number(b, "logBytes", r->log_bytes);
    api_put_number(b, "load", r->load);
    api_put_number(b, "lag", lag);
    api_put_number(b, "liveVoters", live);
    api_put_number(b, "voterCount", voters);
    api_put_object(b, "clusterConfig");
    put_member_set(b, "voters", r, VOTERS);
    put_member_set(b, "learners", r, LEARNERS);
    put_member_set(b, "nextVoters", r, NEXT_VOTERS);
    put_member_set(b, "nextLearners", r, NEXT_LEARNERS);
    buf_put_u8(b, '}');
}

/* Called for each range, and with NULL at the end. */
static void ranges_on_range(void *arg, const struct kv_range_status *r)
{
    struct listing *listing = arg;
    if (!r) {
        listing_end(listing);
        return;
    }
    bool is_wanted = listing->store[0] == 0 || strcmp(r->store, listing->store) == 0;
    if (!listing->request->api || !is_wanted ||
        (listing->has_node && !member_find(r, &listing->node)))
        return;
    api_put_object(&listing->json, NULL);
    put_range(&listing->json, r);
    api_put_text(&listing->json, "role", str_of(node_role_name(listing, r)));
    buf_put_u8(&listing->json, '}');
}

static bool is_known_node(const struct api *api, const struct uuid *node)
{
    return uuid_eq(node, &api->conf.node) ||
           (api->conf.cluster_view && cluster_member_find(api->conf.cluster_view, node));
}

/* As require_store, but without a store name returns any client, as each one can list all
 * ranges. */
static bool require_store_or_any(struct api_request *req, struct kv_client **out)
{
    struct kv *kv = req->api->conf.kv;
    if (api_param(req, "store_name").n > 0)
        return require_store(req, out);
    struct kv_store *s = kv ? kv_store_of_name(kv, str_of(stores[0])) : NULL;
    *out = s ? kv_client_get(s, /*loop=*/0) : NULL;
    return true;
}

void api_store_ranges(struct api_request *req)
{
    struct kv_client *c;
    struct uuid node;
    bool has_node = api_param(req, "store_id").n > 0;
    if (!require_store_or_any(req, &c) || (has_node && !api_param_node(req, "store_id", &node)))
        return;
    if (has_node && !is_known_node(req->api, &node)) {
        api_reply_text(req, 404, "no such node (bilrostctl cluster shows them)");
        return;
    }
    struct listing *listing = listing_new(req);
    listing->has_node = has_node;
    if (has_node)
        listing->node = node;
    if (c)
        kv_status(c, ranges_on_range, listing);
    else
        listing_end(listing);
}

/* ---- changes ---- */

/* Sends the reason why a change is invalid, or impossible in the current state of the range. */
static void reject_command(struct api_request *req, enum outcome o)
{
    static const struct {
        void (*fn)(struct api_request *req);
        const char *invalid, *conflict;
    } row[] = {
        {api_range_transfer, "this node is not a member of the range",
         "the node does not vote in the range or is behind, or another change of the range is in "
         "progress"},
        {api_range_config, "these cannot be the members of the range",
         "a new voter must first be a learner, or another change of the range is in progress"},
        {api_range_split, "the range has no such key",
         "the range cannot be split there (an empty range needs a key), or another change of "
         "it is in progress"},
        {api_range_recover, "this node has no usable replica of the range",
         "a majority of its voters is alive: there is nothing to recover"},
    };
    size_t i = 0;
    while (req->route->fn != row[i].fn)
        must(++i < countof(row));
    api_reply_text(req, o == OUTCOME_E_INVALID ? 400 : 409,
                   o == OUTCOME_E_INVALID ? row[i].invalid : row[i].conflict);
}

/* Sends the result of a change to a range. */
static void command_done(void *arg, const struct kv_reply *reply)
{
    struct api_request *req = arg;
    switch (reply->outcome) {
    case OUTCOME_OK:
        api_reply_text(req, 200, "OK");
        return;
    case OUTCOME_E_VERSION:
        api_reply_text(req, 409, "the range has another version now: read it again");
        return;
    case OUTCOME_E_CONFLICT:
    case OUTCOME_E_INVALID:
        reject_command(req, reply->outcome);
        return;
    case OUTCOME_E_NO_RANGE:
        api_reply_text(req, 404, "no such range");
        return;
    case OUTCOME_E_NO_LEADER:
    case OUTCOME_E_LOST:
        api_reply_text(req, 503, "the range has no leader");
        return;
    case OUTCOME_E_UNAVAILABLE:
    case OUTCOME_E_UNKNOWN:
        api_reply_text(req, 408,
                       "no answer in time: the change may have been made, check the range");
        return;
    case OUTCOME_E_FULL:
        api_reply_text(req, 429, "BACK_PRESSURE_REJECTED");
        return;
    case OUTCOME_E_STOPPED:
    case OUTCOME_E_CROSS_RANGE:
    case OUTCOME_E_LATE:
    case OUTCOME_E_NO_SESSION:
    case OUTCOME_E_LIMIT:
    case OUTCOME_E_EXISTS:
    case OUTCOME_E_NO_SUB:
    case OUTCOME_E_BOUND:
    case OUTCOME_COUNT:
        break;
    }
    api_reply_text(req, 503, "this node is stopping");
}

/* The same for a change that copies rows. */
static void copying_command_done(void *arg, const struct kv_reply *reply)
{
    if (reply->outcome == OUTCOME_E_FULL)
        api_reply_text(arg, 409,
                       "a node has no room for the messages that this would copy: let clients read "
                       "their queues, free disk space, or raise queue_disk_max");
    else
        command_done(arg, reply);
}

/* Prepares a command for the range that the request names, and finds the client of its store.  On
 * an error, sends the response and returns false. */
static bool command_init(struct api_request *req, struct kv_command *cmd, struct kv_client **c)
{
    if (!require_store(req, c))
        return false;
    if (!*c) {
        api_reply_text(req, 409, "this node has its stores in memory, without ranges");
        return false;
    }
    *cmd = (struct kv_command){.key = STR("")};
    cmd->deadline = usec_add(net_loop_now(req->api->conf.loop), COMMAND_USEC);
    if (api_range_parse(api_param(req, "range_id"), &cmd->id))
        return true;
    api_reply_text(req, 400, "range_id is not an id as in GET /store/ranges");
    return false;
}

static void command_run(struct api_request *req, struct kv_client *c, const struct kv_command *cmd,
                        kv_reply_cb *done)
{
    if (kv_client_lacks_range(c, cmd->id))
        done(req, &(struct kv_reply){.outcome = OUTCOME_E_NO_RANGE});
    else
        kv_client_run(c, cmd, done, req);
}

void api_range_transfer(struct api_request *req)
{
    struct kv_command cmd;
    struct kv_client *c;
    if (!command_init(req, &cmd, &c) || !api_param_node(req, "node_id", &cmd.node[0]))
        return;
    cmd.kind = KV_CMD_TRANSFER;
    cmd.node_count = 1;
    command_run(req, c, &cmd, command_done);
}

/* Appends comma-separated nodes to cmd.  Returns false for an invalid or repeated one, or too
 * many. */
static bool parse_nodes(const struct api *api, struct str list, struct kv_command *cmd)
{
    struct str one;
    while (list.n && str_next(&list, ',', &one)) {
        if (cmd->node_count == KV_MEMBER_MAX ||
            !api_node_parse(api, one, &cmd->node[cmd->node_count]))
            return false;
        for (unsigned i = 0; i < cmd->node_count; i++)
            if (uuid_eq(&cmd->node[i], &cmd->node[cmd->node_count]))
                return false;
        cmd->node_count++;
    }
    return true;
}

void api_range_config(struct api_request *req)
{
    struct kv_command cmd;
    struct kv_client *c;
    if (!command_init(req, &cmd, &c) ||
        !api_param_number(req, "version", 0, UINT64_MAX, 0, &cmd.version))
        return;
    bool is_valid = parse_nodes(req->api, api_param(req, "voters"), &cmd);
    cmd.voter_count = cmd.node_count;
    is_valid = is_valid && parse_nodes(req->api, api_param(req, "learners"), &cmd);
    if (!is_valid) {
        api_reply_text(
            req, 400,
            "voters and learners must be IDs of different nodes, separated by commas, at most 16");
    } else if (cmd.voter_count % 2 == 0) {
        api_reply_text(
            req, 400,
            "the number of voters must be odd: an even number tolerates no more failures and needs "
            "a larger quorum");
    } else {
        cmd.kind = KV_CMD_CONFIG;
        command_run(req, c, &cmd, copying_command_done);
    }
}

void api_range_split(struct api_request *req)
{
    struct kv_command cmd;
    struct kv_client *c;
    struct str hex = api_param(req, "key");
    struct buf key = {0};
    if (!command_init(req, &cmd, &c))
        return;
    if (!api_hex_decode(hex, &key)) {
        api_reply_text(req, 400, "key is not hexadecimal, as in boundary of GET /store/ranges");
    } else {
        cmd.kind = KV_CMD_SPLIT;
        cmd.key = buf_str(&key);
        command_run(req, c, &cmd, copying_command_done);
    }
    buf_deinit(&key);
}

/* Makes one node, by default this one, the only voter of a range that has lost its quorum. */
void api_range_recover(struct api_request *req)
{
    struct kv_command cmd;
    struct kv_client *c;
    if (!str_eq(api_param(req, "confirm"), STR("may-lose-data"))) {
        api_reply_text(
            req, 400,
            "confirm must be may-lose-data: data that only the lost majority had are lost, even if "
            "they were acknowledged");
        return;
    }
    if (!command_init(req, &cmd, &c))
        return;
    cmd.kind = KV_CMD_RECOVER;
    cmd.node[0] = req->api->conf.node;
    if (api_param(req, "node_id").n > 0 && !api_param_node(req, "node_id", &cmd.node[0]))
        return;
    cmd.node_count = cmd.voter_count = 1;
    command_run(req, c, &cmd, command_done);
}
