/* Several foundings of the stores in one cluster: their list, their alarm, and their removal.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A seal is a backup of one founding: the client reads it with GET /backup.  The removal needs the
 * ID of this backup, and succeeds only if the founding has not changed since. */
#include <stdio.h>

#include "api/cluster/cluster_priv.h"
#include "base/hex.h"
#include "base/mem.h"
#include "cluster/cluster.h"
#include "kv/founding.h"
#include "net/loop.h"

#define ALARM_NODES_MAX 5u
#define ALARM_FOUNDINGS_MAX 8u

static const struct {
    const char *store, *key, *words;
} item_name[] = {
    {"inbox.store", "sessions", "sessions"},
    {"retain.store", "retained", "retained messages"},
    {"accounts.store", "accounts", "accounts"},
};

static uint64_t item_count(const struct kv_founding *f, const char *store)
{
    for (unsigned i = 0; i < f->store_count; i++)
        if (strcmp(f->store[i].name, store) == 0)
            return f->store[i].item_count;
    return 0;
}

static bool has_replica(const struct cluster_view *v, const struct kv_founding *f,
                        const struct uuid *node)
{
    for (unsigned i = 0; i < f->store_count; i++) {
        char prefix[64];
        const struct cluster_row *row;
        size_t at = 0;
        snprintf(prefix, sizeof prefix, "%s/%016llx-", f->store[i].name,
                 (unsigned long long)f->store[i].epoch);
        while ((row = cluster_row_next(v, CLUSTER_SPACE_RANGE_DIRECTORY, str_of(prefix), &at)))
            if (uuid_eq(&row->owner, node))
                return true;
    }
    return false;
}

/* Returns the members with replicas of a founding, then NULL.  The caller frees the array. */
static const struct cluster_member **members_of(const struct cluster_view *v,
                                                const struct kv_founding *f)
{
    const struct cluster_member **all = api_members_sorted(v);
    size_t count = 0;
    for (size_t i = 0; all[i]; i++)
        if (has_replica(v, f, &all[i]->uuid))
            all[count++] = all[i];
    all[count] = NULL;
    return all;
}

static struct kv_founding *list(const struct api *api, size_t *out_count)
{
    *out_count = 0;
    return api->conf.kv ? kv_founding_list(api->conf.kv, out_count) : NULL;
}

static void put_founding(const struct api *api, const struct kv_founding *f, struct buf *b)
{
    const struct cluster_member **member = members_of(api->conf.cluster_view, f);
    char id[16];
    hex_format_u64(f->id, id);
    api_put_object(b, NULL);
    api_put_text(b, "id", str_view(id, sizeof id));
    api_put_number(b, "createdAt",
                   net_loop_to_wall_time(api->conf.loop, hlc_ms(f->id) * USEC_MSEC) / USEC_MSEC);
    api_put_bool(b, "served", f->is_served);
    for (size_t i = 0; f->is_counted && i < countof(item_name); i++)
        api_put_number(b, item_name[i].key, item_count(f, item_name[i].store));
    api_put_array(b, "nodes");
    for (size_t i = 0; member[i]; i++)
        api_put_uuid(b, NULL, &member[i]->uuid);
    buf_put_str(b, STR("]}"));
    mem_free(member);
}

void api_founding_list(struct api_request *req)
{
    struct buf b = {0};
    size_t count;
    struct kv_founding *all = list(req->api, &count);
    buf_put_u8(&b, '[');
    for (size_t i = 0; i < count; i++)
        put_founding(req->api, &all[i], &b);
    buf_put_u8(&b, ']');
    mem_free(all);
    api_reply_json(req, &b);
}

/* ---- the alarm ---- */

static void describe(const struct cluster_view *v, const struct kv_founding *f, struct buf *b)
{
    const struct cluster_member **member = members_of(v, f);
    char name[API_NODE_NAME];
    buf_printf(b, "%016llx (%son", (unsigned long long)f->id, f->is_served ? "in use; " : "");
    for (size_t i = 0; member[i] && i <= ALARM_NODES_MAX; i++) {
        api_node_name(v, member[i], name);
        buf_printf(b, "%s %s", i ? "," : "", i < ALARM_NODES_MAX ? name : "...");
    }
    buf_put_str(b, f->is_counted ? STR(") has") : STR(") has not been counted yet"));
    for (size_t i = 0; f->is_counted && i < countof(item_name); i++)
        buf_printf(b, "%s %llu %s", i ? "," : "",
                   (unsigned long long)item_count(f, item_name[i].store), item_name[i].words);
    mem_free(member);
}

bool api_founding_alarm(const struct api *api, struct alarm_list *alarms)
{
    struct buf what = {0};
    size_t count;
    struct kv_founding *all = list(api, &count);
    for (size_t i = 0; count > 1 && i < count && i < ALARM_FOUNDINGS_MAX; i++) {
        buf_put_str(&what, i ? STR("; ") : STR(""));
        describe(api->conf.cluster_view, &all[i], &what);
    }
    if (count > 1)
        (void)alarm_raise(alarms, ALARM_SEVERAL_FOUNDINGS,
                          &(struct alarm_values){.count = count, .detail = buf_str(&what)});
    buf_deinit(&what);
    mem_free(all);
    return count > 1;
}

/* ---- removal ---- */

static void reply_result(void *arg, const struct kv_founding_reply *reply)
{
    static const struct {
        int status;
        const char *text;
    } row[] = {
        [KV_FOUNDING_OK] = {200, "OK"},
        [KV_FOUNDING_E_UNKNOWN] = {404, "there is no such founding, or no other one to keep: see "
                                        "bilrostctl founding"},
        [KV_FOUNDING_E_ENTANGLED] = {409, "the foundings share a store, or the one to keep lacks a "
                                          "store: see bilrostctl range"},
        [KV_FOUNDING_E_BUSY] = {409, "a restore, a change of ranges or another removal is "
                                     "running: try again"},
        [KV_FOUNDING_E_NOT_SEALED] = {409, "the seal of this backup has ended, and nothing was "
                                           "removed: begin again"},
        [KV_FOUNDING_E_UNAVAILABLE] = {503, "a range does not answer: see bilrostctl status, then "
                                            "begin again"},
    };
    api_reply_text(arg, row[reply->result].status, row[reply->result].text);
}

static bool read_id(struct api_request *req, const char *name, uint64_t *out)
{
    char text[96];
    struct str value = api_param(req, name);
    if (value.n <= 16 && hex_parse_u64(value, out))
        return true;
    snprintf(text, sizeof text, "%s must have 16 hexadecimal digits", name);
    api_reply_text(req, 400, text);
    return false;
}

/* Reads the headers that the request has.  On an error, sends the response and returns false. */
static bool require_removal(struct api_request *req, struct kv_founding_removal *out)
{
    return read_id(req, "founding_id", &out->id) && read_id(req, "survivor_id", &out->survivor) &&
           read_id(req, "backup_id", &out->seal);
}

static void on_sealed(void *arg, const struct kv_founding_reply *reply)
{
    struct api_request *req = arg;
    struct buf b = {0};
    if (reply->result != KV_FOUNDING_OK || !req->api) {
        reply_result(req, reply);
        return;
    }
    api_backup_put_head(req->api, reply->seal, &b);
    for (size_t i = 0; i < reply->range_count; i++)
        api_backup_put_range(reply->range[i].store, &reply->range[i].id, &b);
    buf_put_str(&b, STR("]}"));
    api_reply_json(req, &b);
}

void api_founding_seal(struct api_request *req)
{
    struct kv_founding_removal q;
    if (require_removal(req, &q))
        kv_founding_seal(req->api->conf.kv, &q, on_sealed, req);
}

void api_founding_renew(struct api_request *req)
{
    struct kv_founding_removal q;
    if (require_removal(req, &q))
        kv_founding_renew(req->api->conf.kv, &q, reply_result, req);
}

void api_founding_unseal(struct api_request *req)
{
    struct kv_founding_removal q;
    if (require_removal(req, &q))
        kv_founding_unseal(req->api->conf.kv, &q, reply_result, req);
}

void api_founding_remove(struct api_request *req)
{
    struct kv_founding_removal q;
    if (!require_removal(req, &q))
        return;
    if (str_eq(api_param(req, "confirm"), STR("backup-is-saved")))
        kv_founding_remove(req->api->conf.kv, &q, reply_result, req);
    else
        api_reply_text(req, 400,
                       "confirm must be backup-is-saved: the data of this founding are deleted");
}
