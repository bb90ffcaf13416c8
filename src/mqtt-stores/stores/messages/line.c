/* The broadcasts that wait for their next step, and what the answers to their steps change.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/messages/line_priv.h"

#include "base/hash.h"
#include "base/mem.h"
#include "stores/place.h"
#include "stores/core/stores_priv.h"

void stores_broadcasts_run_at(struct stores_client *c, usec_t at)
{
    if (!c->broadcasts.is_stopped)
        net_timer_set_by(c->net, &c->broadcasts.timer, at);
}

void stores_broadcasts_run_soon(struct stores_client *c)
{
    stores_broadcasts_run_at(c, net_loop_now(c->net));
}

static bool is_line_of(const void *item, const void *key)
{
    return ((const struct stores_line *)item)->publisher == *(const uint64_t *)key;
}

struct stores_line *stores_line_find(const struct stores_broadcasts *all, uint64_t publisher)
{
    return map_find(&all->lines, publisher, is_line_of, &publisher);
}

struct stores_line *stores_line_ensure(struct stores_broadcasts *all, uint64_t publisher)
{
    struct stores_line *line = stores_line_find(all, publisher);
    if (line != NULL)
        return line;

    line = mem_new(sizeof *line);
    line->publisher = publisher;
    list_init(&line->broadcasts);
    list_push_back(&all->turns, &line->link);
    map_put(&all->lines, publisher, line);
    return line;
}

bool stores_broadcast_has_will(const struct stores_client *c, struct str tenant, struct str client)
{
    const struct stores_line *line =
        stores_line_find(&c->broadcasts, hash_str(client, hash_str(tenant, 0)));
    if (line == NULL)
        return false;

    list_each_item (b, &line->broadcasts, const struct stores_broadcast, link)
        if (b->insert->is_will && !b->is_abandoned)
            return true;
    return false;
}

void stores_line_free(struct stores_broadcasts *all, struct stores_line *line)
{
    must(map_del(&all->lines, line->publisher, line));
    list_del(&line->link);
    mem_free(line);
}

void stores_broadcast_abandon(struct stores_insert *insert)
{
    if (insert->broadcast == NULL)
        return;
    insert->broadcast->is_abandoned = true;
    stores_broadcasts_run_soon(insert->client);
}

void stores_broadcasts_cancel(struct stores_client *c, uint64_t cancel_group)
{
    if (cancel_group == 0)
        return;
    list_each_item (line, &c->broadcasts.turns, const struct stores_line, link)
        list_each_item (b, &line->broadcasts, const struct stores_broadcast, link)
            if (b->insert->cancel_group == cancel_group)
                stores_broadcast_abandon(b->insert);
}

void stores_broadcast_count_step(struct stores_insert *insert, struct stores_step step, int change)
{
    struct stores_broadcasts *all = &insert->client->broadcasts;
    if (!insert->is_paced)
        return;

    all->sent_receivers += (size_t)change * step.receiver_count * insert->receiver_cost;
    all->sent_bytes += (size_t)change * step.command_len;
    if (step.is_bare && insert->broadcast != NULL)
        insert->broadcast->bare_count += (size_t)change;
    if (change < 0)
        stores_broadcasts_run_soon(insert->client);
}

static void on_parcel_arrived(void *arg)
{
    struct stores_insert *insert = arg;
    insert->awaits_parcel = false;
    stores_broadcasts_run_soon(insert->client);
}

/* No publisher has sent the payload of a replay ahead. */
static void send_ahead(struct stores_broadcast *b, struct str receiver)
{
    struct stores_insert *insert = b->insert;
    struct stores_places places = {.client = insert->client, .tenant = insert->tenant};
    struct inbox_receiver r;
    (void)inbox_insert_receiver_next(&receiver, &r);
    stores_places_add_inbox(&places, r.client);
    insert->parcel = stores_places_send(&places, buf_str(&b->head), on_parcel_arrived, insert);
    insert->awaits_parcel = insert->parcel != NULL;
}

void stores_broadcast_repeat(struct stores_insert *insert, struct str receiver)
{
    struct stores_broadcast *b = insert->broadcast;
    if (b == NULL) /* the insert has failed */
        return;
    buf_put_str(&b->repeated.all, receiver);
    if (insert->is_replay && insert->parcel == NULL &&
        stores_places_are_needed(insert->client, b->head.n))
        send_ahead(b, receiver);
}
