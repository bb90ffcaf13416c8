/* Takes a backup and restores it, as bilrostctl does.  SPDX-License-Identifier: Apache-2.0
 *
 * The clients rest meanwhile, so the backup has all that they have stored, and the model goes on demanding it. */
#include <jansson.h>

#include "base/format.h"
#include "base/hex.h"
#include "kv_client/copy.h"
#include "sim/mqtt/call.h"
#include "sim/mqtt/simulation.h"

#define ATTEMPTS_MAX 100
#define FAILING_ATTEMPTS_MAX 5
#define PAUSE_USEC (500 * USEC_MSEC)
#define SPLIT_COUNT 4
#define PICK_OF_ROUTES 3 /* operator.c */
#define ID_MAX 32
#define PIECE_BYTES_MIN 64u
#define PIECES_MAX 200u /* of a store */

static const char *const stores[] = {"inbox.store", "retain.store"};

struct restore {
    const struct action *action;
    uint32_t node;
    char id[ID_MAX];
    struct buf rows[countof(stores)];
    struct buf answer; /* the last one */
};

static bool ask(struct restore *r, const char *request, struct str body)
{
    return call_await(call_start(r->node, request, body), &r->answer) == 200;
}

static void insist(struct restore *r, bool (*try_once)(struct restore *r), const char *what)
{
    for (unsigned count = 0; !try_once(r); count++) {
        if (count == ATTEMPTS_MAX)
            play_fail("the operator cannot %s\n%.*s", what, STR_ARG(buf_str(&r->answer)));
        sys_run_until(sys_now() + PAUSE_USEC);
    }
}

static const char *text_of(const json_t *object, const char *key)
{
    return json_string_value(json_object_get(object, key));
}

static json_t *answer_parse(const struct restore *r)
{
    return json_loadb((const char *)r->answer.p, r->answer.n, 0, NULL);
}

/* ---- the backup ---- */

static bool range_read(struct restore *r, const char *id, const json_t *range, struct buf *rows)
{
    struct buf after = {0};
    bool is_read;
    do {
        char request[CALL_TARGET_MAX];
        snprintf(request, sizeof request,
                 "GET /backup?backup_id=%s&store_name=%s&range_id=%s&after=%.*s", id,
                 text_of(range, "store"), text_of(range, "id"), STR_ARG(buf_str(&after)));
        is_read = ask(r, request, STR(""));

        struct str page = is_read ? buf_str(&r->answer) : STR(""), key, value;
        buf_put_str(rows, page);
        after.n = 0;
        while (kv_client_row_next(&page, &key, &value))
            if (page.n == 0)
                hex_put(&after, key);
    } while (after.n > 0);
    buf_deinit(&after);
    return is_read;
}

static bool backup_try(struct restore *r)
{
    if (!ask(r, "POST /backup", STR("")))
        return false;

    json_t *backup = answer_parse(r);
    const json_t *ranges = json_object_get(backup, "ranges");
    bool is_read = true;
    for (size_t store = 0; store < countof(stores); store++) {
        r->rows[store].n = 0;
        for (size_t i = 0; i < json_array_size(ranges) && is_read; i++) {
            const json_t *range = json_array_get(ranges, i);
            if (strcmp(text_of(range, "store"), stores[store]) == 0)
                is_read = range_read(r, text_of(backup, "id"), range, &r->rows[store]);
        }
    }

    char request[CALL_TARGET_MAX];
    snprintf(request, sizeof request, "DELETE /backup?backup_id=%s", text_of(backup, "id"));
    json_decref(backup);
    return ask(r, request, STR("")) && is_read;
}

/* ---- the restore ---- */

/* The pieces end anywhere within the rows. */
static bool rows_put(struct restore *r, size_t store)
{
    char request[CALL_TARGET_MAX];
    struct str rest = buf_str(&r->rows[store]);
    size_t size = usec_max(PIECE_BYTES_MIN << r->action->pick % 12, rest.n / PIECES_MAX);
    snprintf(request, sizeof request, "PUT /restore?restore_id=%s&store_name=%s", r->id,
             stores[store]);

    while (rest.n > 0) {
        struct str piece = str_view(rest.p, usec_min(size, rest.n));
        if (!ask(r, request, piece))
            return false;
        rest = str_view(rest.p + piece.n, rest.n - piece.n);
    }
    return true;
}

static bool rows_try(struct restore *r)
{
    char request[CALL_TARGET_MAX];
    snprintf(request, sizeof request,
             "POST /restore?confirm=replaces-all&store_name=format.%d%%20%s%%20%s", FORMAT_NEWEST,
             stores[0], stores[1]);
    if (!ask(r, request, STR("")))
        return false;

    json_t *begun = answer_parse(r);
    str_copy(r->id, sizeof r->id, str_of(text_of(begun, "id")));
    json_decref(begun);
    return rows_put(r, 0) && rows_put(r, 1);
}

static bool end_try(struct restore *r)
{
    char request[CALL_TARGET_MAX];
    snprintf(request, sizeof request, "PUT /restore/end?restore_id=%s&limit=4", r->id);
    for (bool has_ended = false; !has_ended;) {
        if (!ask(r, request, STR("")))
            return false;

        json_t *answer = answer_parse(r);
        has_ended = json_is_true(json_object_get(answer, "ended"));
        json_decref(answer);
    }
    return true;
}

/* The stores stay frozen until the next attempt has ended. */
static void interrupt(struct restore *r)
{
    struct action halt = {
        .kind = ACTION_HALT, .node = r->node, .duration = USEC_SEC, .pick = r->action->pick};
    insist(r, rows_try, "begin a restore");
    fault_begin(&halt);
    sys_run_until(sys_now() + 2 * halt.duration);
}

/* The store of the routes is not frozen, so its ranges may split while the former routes are removed. */
static void split_soon(const struct action *restore)
{
    static struct action splits[SPLIT_COUNT];
    for (uint32_t i = 0; i < SPLIT_COUNT; i++)
        splits[i] = (struct action){.kind = ACTION_SPLIT,
                                    .at = (restore->pick % 16 + 1) * play.settings->sync_usec * i,
                                    .pick = (restore->pick + i) << 8 | PICK_OF_ROUTES};
    play_plan(splits, splits + SPLIT_COUNT, operator_act);
}

static bool restore_try(struct restore *r)
{
    if (!rows_try(r))
        return false;
    split_soon(r->action);
    return end_try(r);
}

static bool failing_restore_try(struct restore *r)
{
    struct action failing = {.kind = ACTION_LOST_REPLIES, .pick = r->action->pick};
    struct active *fault = fault_open(&failing);
    bool is_done = false;
    sys_host(r->node)->temporary_bytes_max = r->action->pick / 128 % 3;
    for (unsigned count = 0; count < FAILING_ATTEMPTS_MAX && !is_done; count++)
        is_done = restore_try(r);
    sys_host(r->node)->temporary_bytes_max = 0;
    fault_close(fault);
    return is_done;
}

void restore_play(const struct action *a)
{
    struct restore r = {.action = a, .node = a->pick % play.settings->node_count};
    struct active *whole = fault_open(a);
    insist(&r, backup_try, "take a backup");

    /* The restore has to remove this session with its routes. */
    (void)ask(&r, "PUT /session/inbox" CALL_TENANT "&client_id=stranger",
              STR("{\"a\": {\"qos\": 1}, \"b\": {\"qos\": 1}, \"c\": {\"qos\": 1}, \"d\": "
                  "{\"qos\": 1}}"));
    if (a->pick / 16 % 4 == 0)
        interrupt(&r);

    if (a->pick / 64 % 3 == 0 || !failing_restore_try(&r))
        insist(&r, restore_try, "restore the backup");
    fault_close(whole);

    for (size_t store = 0; store < countof(stores); store++)
        buf_deinit(&r.rows[store]);
    buf_deinit(&r.answer);
}
