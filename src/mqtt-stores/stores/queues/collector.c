/* Finds the named queues that collect dead letters, and provides one.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/dead_letter.h"

#include "base/mem.h"
#include "definition/queue.h"
#include "stores/queues/queue_priv.h"
#include "stores/core/stores_priv.h"

struct search {
    struct str tenant, topic;
    stores_collectors_cb *cb;
    void *arg;
};

static void name_add(struct buf *names, struct str client)
{
    size_t skip = strlen(STORES_QUEUE_PREFIX);
    if (!inbox_is_named(client))
        return;
    struct str name = str_view(client.p + skip, client.n - skip), line;
    for (struct str rest = buf_str(names); rest.n > 0 && str_next(&rest, '\n', &line);)
        if (str_eq(line, name))
            return;
    buf_printf(names, "%.*s\n", STR_ARG(name));
}

static void on_routes(void *arg, enum outcome outcome, struct dist_index *index)
{
    struct search *search = arg;
    struct dist_match match = {0};
    struct buf names = {0};
    if (index != NULL)
        dist_index_match(index, search->tenant, search->topic, &match);
    for (size_t i = 0; i < match.count; i++)
        for (const struct dist_receiver *r = dist_filter_receivers(match.filter[i]); r != NULL;
             r = dist_receiver_next(r))
            name_add(&names, str_view(r->client, r->client_len));
    search->cb(search->arg, outcome, buf_str(&names));
    dist_match_deinit(&match);
    if (index != NULL)
        dist_index_free(index);
    buf_deinit(&names);
    mem_free(search);
}

void stores_collectors_find(struct stores_client *c, struct str tenant, struct str topic,
                            stores_collectors_cb *cb, void *arg)
{
    struct search init = {tenant, topic, cb, arg};
    stores_match_some(c, tenant, topic, STR(STORES_QUEUE_PREFIX), on_routes,
                      STR_PACK(&init, &init.tenant, &init.topic));
}

/* ---- the queue `dead` ---- */

struct provision {
    struct stores_client *client;
    struct str tenant, topic;
    stores_done *done;
    void *arg;
    struct buf old; /* its definition */
};

static void provision_begin(struct provision *p);

/* E_CONFLICT: another command has added its topic meanwhile. */
static void provision_end(void *arg, enum outcome outcome)
{
    struct provision *p = arg;
    buf_deinit(&p->old);
    if (outcome == OUTCOME_E_CONFLICT) {
        provision_begin(p);
        return;
    }
    if (p->done != NULL)
        p->done(p->arg, outcome);
    mem_free(p);
}

static bool is_default(struct str topic)
{
    return str_has_prefix(topic, STR(DEFINITION_DEAD_PREFIX));
}

static struct codec_json *patch_new(const struct provision *p)
{
    char ignored[CODEC_JSON_ERROR_MAX];
    struct definition_queue old;
    struct buf text = {0};
    definition_queue_init(&old, buf_str(&p->old));
    buf_put_str(&text, STR("{\"filter\":["));
    if (p->old.n == 0)
        buf_put_str(&text, STR("\"" DEFINITION_DEAD_PREFIX "#\""));
    for (size_t i = 0; i < codec_json_count(old.filters); i++) {
        buf_put_str(&text, i > 0 ? STR(",") : STR(""));
        codec_json_put(&text, definition_item(old.filters, i));
    }
    if (p->old.n == 0 ? !is_default(p->topic) : !definition_filters_match(old.filters, p->topic)) {
        buf_put_u8(&text, ',');
        codec_json_put(&text, p->topic);
    }
    buf_put_str(&text, STR("]}"));
    struct codec_json *patch = codec_json_parse(buf_str(&text), ignored);
    definition_queue_deinit(&old);
    buf_deinit(&text);
    return patch;
}

static void on_collectors(void *arg, enum outcome outcome, struct str names)
{
    struct provision *p = arg;
    char ignored[DEFINITION_ERROR_MAX];
    struct buf definition = {0};
    struct str name = STR(DEFINITION_DEAD_QUEUE);
    struct codec_json *patch = patch_new(p);
    if (outcome != OUTCOME_OK || names.n > 0)
        provision_end(p, outcome);
    else if (!definition_queue_merge(name, buf_str(&p->old), patch, &definition, ignored))
        provision_end(p, OUTCOME_E_INVALID);
    else
        stores_queue_declare(
            p->client,
            &(struct stores_declaration){p->tenant, name, buf_str(&definition), buf_str(&p->old)},
            provision_end, p);
    codec_json_free(patch);
    buf_deinit(&definition);
}

static void on_queue(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct provision *p = arg;
    if (outcome == OUTCOME_OK)
        buf_put_str(&p->old, s->named.definition);
    if (outcome != OUTCOME_OK && outcome != OUTCOME_E_NO_SESSION)
        provision_end(p, outcome);
    else if (p->old.n == 0 && is_default(p->topic))
        on_collectors(p, OUTCOME_OK, STR(""));
    else
        stores_collectors_find(p->client, p->tenant, p->topic, on_collectors, p);
}

static void provision_begin(struct provision *p)
{
    stores_queue_read(p->client, p->tenant, STR(DEFINITION_DEAD_QUEUE), on_queue, p);
}

void stores_collector_ensure(struct stores_client *c, struct str tenant, struct str topic,
                             stores_done *done, void *arg)
{
    struct provision init = {
        .client = c, .tenant = tenant, .topic = topic, .done = done, .arg = arg};
    provision_begin(STR_PACK(&init, &init.tenant, &init.topic));
}
