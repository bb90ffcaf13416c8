/* Bans of clients, users and addresses.  SPDX-License-Identifier: Apache-2.0 */
#include "auth/ban.h"

#include <stdio.h>

#include "accounts/accounts.h"
#include "api/access/access_priv.h"
#include "api/accounts/accounts_priv.h"
#include "base/mem.h"
#include "broker/broker.h"
#include "net/loop.h"
#include "stores/accounts.h"

#define LIMIT_MAX 1000u
#define TENANT_TEXT_MAX 512u    /* client identifier and reason */
#define TENANT_BANS_MAX 100000u /* of the whole cluster */
#define SECONDS_MAX ((uint64_t)3650 * 86400)

/* ---- reading ---- */

static void put_ban(const struct api_request *req, const struct accounts_record *r, struct buf *b)
{
    static const char *const text_key[] = {"kind", "name", "tenant", "why", "setBy"};
    struct codec_json *j = api_json_parse(r->value);
    api_put_object(b, NULL);
    for (size_t i = 0; i < countof(text_key); i++)
        if (codec_json_get(j, text_key[i]))
            api_put_text(b, text_key[i], codec_json_text(codec_json_get(j, text_key[i])));
    api_put_number(b, "bannedAt", codec_json_u64(codec_json_get(j, "at")));
    if (r->until_ms)
        api_put_number(b, "endsAt",
                       net_loop_to_wall_time(req->api->conf.loop, r->until_ms * USEC_MSEC) /
                           USEC_MSEC);
    buf_put_u8(b, '}');
    codec_json_free(j);
}

/* How the records that the caller may see begin: the operator of a tenant sees only the bans of its
 * clients.  They are adjacent in the list. */
static void visible_prefix_put(const struct api_request *req, struct buf *out)
{
    if (req->caller.tenant)
        auth_ban_record_name_put(out, AUTH_BAN_CLIENT, req->caller.tenant->name.view, STR(""));
}

static void list_done(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct api_request *req = arg;
    struct accounts_record r;
    struct buf b = {0};
    if (outcome != OUTCOME_OK) {
        api_reply_outcome(req, outcome);
        return;
    }

    struct buf prefix = {0};
    visible_prefix_put(req, &prefix);
    buf_put_str(&b, STR("{\"bans\":["));
    while (accounts_reply_next(reply, &r))
        if (str_has_prefix(r.name, buf_str(&prefix)))
            put_ban(req, &r, &b);

    bool has_more = str_has_prefix(reply->after, buf_str(&prefix));
    buf_deinit(&prefix);
    api_reply_page(req, &b, has_more ? reply->after : STR(""));
}

void api_bans(struct api_request *req)
{
    uint64_t count;
    if (!api_param_number(req, "limit", 1, LIMIT_MAX, 100, &count))
        return;
    struct accounts_page page = {.kind = ACCOUNTS_BAN,
                                 .after = api_param(req, "after"),
                                 .contains = api_param(req, "contains"),
                                 .count_max = (uint32_t)count};

    struct buf prefix = {0};
    visible_prefix_put(req, &prefix);
    if (str_cmp(page.after, buf_str(&prefix)) < 0)
        page.after = buf_str(&prefix);
    stores_accounts_list(api_stores_client(req->api), &page, list_done, req);
    buf_deinit(&prefix);
}

/* ---- changing ---- */

/* Appends the name of the ban's record to out.  *subject is the banned client, user or address, an
 * address in its canonical form.  On an error, sends a 400 and returns false. */
static bool parse_record_name(struct api_request *req, struct buf *out, struct str *subject)
{
    enum auth_ban ban = auth_ban_of(api_param(req, "kind"));
    struct net_cidr range;
    *subject = api_param(req, "name");
    if (ban == AUTH_BAN_COUNT) {
        api_reply_text(req, 400, "kind must be client, user or address");
        return false;
    }
    if (ban == AUTH_BAN_ADDRESS) {
        char *text = arena_alloc(net_loop_arena(req->api->conf.loop), NET_ADDRESS_TEXT);
        if (net_cidr_parse(*subject, &range)) {
            api_reply_text(req, 400, "the name must be an IP address, or a range like 10.0.0.0/8");
            return false;
        }
        *subject = str_view(text, net_cidr_format(&range, text));
        if (strchr(text, '/') && !api_require_upgraded(req, FORMAT_CAN_IDENTITIES))
            return false;
    }
    auth_ban_record_name_put(out, ban, api_param(req, "tenant_id"), *subject);
    return true;
}

static void put_record_value(const struct api_request *req, struct str subject,
                             const struct accounts_record *old, struct buf *out)
{
    struct codec_json *before = old ? api_json_parse(old->value) : NULL;
    bool is_client = str_eq(api_param(req, "kind"), STR("client"));
    buf_put_u8(out, '{');
    api_put_text(out, "kind", api_param(req, "kind"));
    api_put_text(out, "name", subject);
    if (is_client)
        api_put_text(out, "tenant", api_param(req, "tenant_id"));
    if (api_param(req, "why").n)
        api_put_text(out, "why", api_param(req, "why"));
    api_put_number(out, "at",
                   before ? codec_json_u64(codec_json_get(before, "at"))
                          : api_wall_time(req->api) / USEC_MSEC);
    api_put_text(out, "setBy", str_of(auth_rank_name(api_caller_rank(&req->caller))));
    codec_json_free(before);
    buf_put_u8(out, '}');
}

/* Each node has all bans in memory, and no limit of a tenant covers them.  If the operator of a tenant
 * asks for too much, sends an error and returns false. */
static bool require_room_for_ban(struct api_request *req)
{
    if (!req->caller.tenant)
        return true;

    const struct accounts_index *index = stores_accounts(req->api->conf.stores);
    if (api_param(req, "name").n + api_param(req, "why").n > TENANT_TEXT_MAX)
        api_reply_text(req, 400, "the name and the reason have more than 512 bytes");
    else if (accounts_index_count(index, ACCOUNTS_BAN) >= TENANT_BANS_MAX)
        api_reply_text(req, 403, "with 100000 bans, only an operator of the cluster can add one");
    else
        return true;
    return false;
}

/* Reads a ban, and replaces or removes it if it is still the one whose rank was checked. */
struct change {
    struct api_record_change record;
    bool is_removal;
    uint64_t duration_sec; /* 0: for good */
    struct str subject;
};

static void on_written(void *arg, enum outcome outcome, struct str result)
{
    struct change *c = arg;
    if (outcome == OUTCOME_OK && result.n == 1 && result.p[0] == ACCOUNTS_E_NONE)
        api_record_change_end(&c->record, 404, "there is no such ban");
    else if (outcome == OUTCOME_OK && result.n == 1 && result.p[0] == ACCOUNTS_E_INVALID)
        api_record_change_end(&c->record, 400, "the name or the reason is too long");
    else if (api_record_change_written(&c->record, outcome, result))
        api_record_change_end(&c->record, 200, "OK");
}

/* old: NULL if there is no such ban. */
static void change_write(struct change *c, const struct accounts_record *old)
{
    struct api_request *req = c->record.request;
    struct buf value = {0}, command = {0};
    struct accounts_record ban = {
        .kind = ACCOUNTS_BAN, .name = c->record.name.view, .version = old ? old->version : 0};

    accounts_command_begin(&command);
    if (c->is_removal) {
        accounts_command_del(&command, ACCOUNTS_BAN, ban.name, ban.version);
    } else {
        put_record_value(req, c->subject, old, &value);
        ban.value = buf_str(&value);
        if (c->duration_sec > 0)
            ban.until_ms = net_loop_time(req->api->conf.loop) / USEC_MSEC + c->duration_sec * 1000;
        req->is_unchanged =
            old && old->until_ms == 0 && ban.until_ms == 0 && str_eq(old->value, ban.value);
        accounts_command_put(&command, &ban);
    }

    stores_accounts_change(api_stores_client(req->api), buf_str(&command), on_written, c);
    buf_deinit(&value);
    buf_deinit(&command);
}

static bool is_of_higher_rank(const struct api_request *req, const struct accounts_record *ban)
{
    return auth_ban_is_active(ban, net_loop_time(req->api->conf.loop) / USEC_MSEC) &&
           auth_ban_rank(ban) > api_caller_rank(&req->caller);
}

static void on_read(void *arg, enum outcome outcome, struct accounts_reply *reply)
{
    struct change *c = arg;
    struct accounts_record old;
    char text[100];
    bool exists = outcome == OUTCOME_OK && accounts_reply_next(reply, &old);
    if (outcome != OUTCOME_OK || !c->record.request->api) {
        api_record_change_end(&c->record, 503, "TRY_LATER");
    } else if (exists && c->record.must_be_new) {
        api_record_change_end(&c->record, 409, "this ban exists already: end it first");
    } else if (!exists && c->is_removal) {
        api_record_change_end(&c->record, 404, "there is no such ban");
    } else if (exists && is_of_higher_rank(c->record.request, &old)) {
        snprintf(text, sizeof text, "this ban was set by %s: a lower role cannot change or end it",
                 auth_rank_name(auth_ban_rank(&old)));
        api_record_change_end(&c->record, 403, text);
    } else {
        change_write(c, exists ? &old : NULL);
    }
}

static void change_read(struct api_record_change *record)
{
    struct accounts_page page = {.kind = ACCOUNTS_BAN, .name = record->name.view, .count_max = 1};
    stores_accounts_list(api_stores_client(record->request->api), &page, on_read,
                         container_of(record, struct change, record));
}

static void change_begin(struct api_request *req, struct change *init)
{
    struct buf name = {0};
    if (api_require_known_standing(req) && parse_record_name(req, &name, &init->subject)) {
        struct change *c = STR_PACK(init, &init->subject);
        c->record.request = req;
        c->record.name = str_dup(buf_str(&name));
        c->record.read = change_read;
        change_read(&c->record);
    }
    buf_deinit(&name);
}

/* Adds or replaces a ban.  Without the header "seconds", it never expires. */
void api_ban(struct api_request *req)
{
    struct change init = {.record.must_be_new = str_eq(api_param(req, "create"), STR("true"))};
    if (!require_room_for_ban(req) || !api_require_word(req, "create", "true if-missing false") ||
        !api_param_number(req, "seconds", 0, SECONDS_MAX, 0, &init.duration_sec))
        return;

    if (str_eq(api_param(req, "kind"), STR("user")))
        api_advise_on_user_ban(req, api_param(req, "name"));
    change_begin(req, &init);
}

void api_unban(struct api_request *req)
{
    change_begin(req, &(struct change){.is_removal = true});
}
