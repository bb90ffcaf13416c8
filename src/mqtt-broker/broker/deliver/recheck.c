/* Makes sure that the last retained message which a subscriber gets on a topic is the stored one.
 *
 * Messages with RETAIN can reach a subscriber in another order than they reached the store:
 *
 * - Two clients publish the topic at the same moment, and their messages take different ways.
 * - A persistent session has one queue for QoS 0, and one for QoS 1 and 2.
 * - A new subscription reads version 8 from the store, while version 7 is still on its way to it.
 *   Or it reads nothing, as version 8 has cleared the topic.
 *
 * One order for all would make each publish wait for the previous one of its topic, and dropping the late
 * message would lose it. So it is delivered. But its version is below one that was delivered before, and
 * that opens a *recheck*: it reads the store, and the stored message follows again with QoS 0 (correction.c).
 *
 * 1. The table has the highest version of a topic for each persistent connection, and one for all clean
 *    sessions of the loop. A clean connection has entries of its own only from replays.
 *    The entry of a connection for the empty topic is the latest clear that its replays have met.
 * 2. A recheck is in by_key, and either in `ready`, in `delayed`, or waiting for an answer.
 * 3. That of a persistent session outlasts the connection: a device may go to sleep right behind its backlog.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/recheck_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/deliver/correction_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/versions_priv.h"
#include "stores/contents.h"

#define RETRY_USEC (500 * USEC_MSEC)
#define RECHECKS_MAX 262144u /* of a loop */
/* in progress on a loop */
#define READS_MAX ((uint32_t)capacity("reads of rechecks", 64, 1))

/* One topic, whose last message for one connection or for all clean sessions may be outdated. */
struct recheck {
    struct list link;
    struct broker_loop *loop; /* NULL: the loop has ended during the read */
    struct broker_tenant *tenant;
    uint64_t conn_id;     /* 0: the clean sessions */
    uint64_t incarnation; /* of a persistent session, as is `client`; else 0 */
    uint64_t key;
    usec_t due_at;

    uint64_t last_version;
    uint64_t passed_version; /* messages up to this version may have come before the last one */
    bool is_outdated;        /* so has the stored one, whatever its version */
    bool stays_stored;       /* the store has the last message until another one replaces it */

    bool is_reading;
    bool has_changed, is_settled; /* during the read */
    uint32_t request_count;   /* of the persistent session, when its subscriptions were asked for */
    struct codec_msg *stored; /* while they are */
    struct str topic, client;
};

struct receiver {
    struct broker_loop *loop;
    struct broker_tenant *tenant;
    uint64_t conn_id, incarnation; /* these three: as in struct recheck */
    struct str client;
    uint64_t highest_version; /* it has got no higher one on any topic */
    uint64_t unknown_version; /* it may have got any up to this one, unknown to the table */
};

static size_t size_of(const struct recheck *r)
{
    return sizeof *r + r->topic.n + r->client.n;
}

static uint64_t key_of(const struct broker_loop *l, const struct broker_tenant *tenant,
                       uint64_t conn_id, struct str topic)
{
    return hash_str(topic, hash_u64(hash_u64(l->broker->seed + tenant->index) + conn_id));
}

/* ---- open rechecks ---- */

/* The key is a seeded hash of 64 bits, which the map has compared. */
static bool is_any(const void *item, const void *key)
{
    (void)item, (void)key;
    return true;
}

static struct recheck *recheck_find(const struct broker_loop *l, uint64_t key)
{
    return map_find(&l->deliver.rechecks.by_key, key, is_any, NULL);
}

static void make_ready(struct recheck *r)
{
    struct broker_rechecks *all = &r->loop->deliver.rechecks;
    list_push_back(&all->ready, &r->link);
    net_timer_set_by(r->loop->net, &all->timer, broker_loop_now(r->loop));
}

static void delay(struct recheck *r)
{
    struct broker_rechecks *all = &r->loop->deliver.rechecks;
    r->due_at = usec_add(broker_loop_now(r->loop), RETRY_USEC);
    list_push_back(&all->delayed, &r->link);
    net_timer_set_by(r->loop->net, &all->timer, r->due_at);
}

/* NULL: the loop has no room for it. */
static struct recheck *recheck_new(const struct receiver *to, struct str topic)
{
    struct broker_loop *l = to->loop;
    struct broker_rechecks *all = &l->deliver.rechecks;
    if (all->by_key.count >= RECHECKS_MAX || l->pressure >= BROKER_PRESSURE_SHED)
        return NULL;

    struct recheck init = {.loop = l,
                           .tenant = to->tenant,
                           .conn_id = to->conn_id,
                           .incarnation = to->incarnation,
                           .key = key_of(l, to->tenant, to->conn_id, topic),
                           .topic = topic,
                           .client = to->incarnation != 0 ? to->client : STR("")};
    struct recheck *r = STR_PACK(&init, &init.topic, &init.client);
    map_put(&all->by_key, r->key, r);
    budget_force_charge(&l->broker->memory, size_of(r));
    make_ready(r);
    return r;
}

static void recheck_free(struct recheck *r)
{
    struct broker_rechecks *all = &r->loop->deliver.rechecks;
    must(!r->is_reading);
    budget_return(&r->loop->broker->memory, size_of(r));
    list_del(&r->link);
    must(map_del(&all->by_key, r->key, r));
    if (all->by_key.count == 0)
        map_deinit(&all->by_key);
    mem_free(r);
}

/* The subscriber has got a message that nothing needs to follow. */
static void recheck_settle(struct recheck *r)
{
    if (r->is_reading)
        r->is_settled = true;
    else
        recheck_free(r);
}

/* ---- comparing with the store ---- */

static struct broker_conn *conn_of(const struct recheck *r)
{
    return r->conn_id != 0 ? broker_conn_find(r->loop, r->conn_id) : NULL;
}

static bool has_lost_receiver(const struct recheck *r)
{
    return r->conn_id != 0 && r->incarnation == 0 && conn_of(r) == NULL;
}

/* The stored message may still come out of the inbox. */
static bool has_backlog(const struct broker_conn *c)
{
    const struct broker_inbox_reader *reader = c ? c->deliver.reader : NULL;
    return reader && (reader->is_fetching || reader->next_seq < reader->known_seq ||
                      reader->qos0_next_seq < reader->qos0_known_seq);
}

/* An answer has come. Returns false if it is of no use; the recheck is then freed or will read again. */
static bool read_end(struct recheck *r, bool has_failed)
{
    struct broker_loop *l = r->loop;
    if (l == NULL) {
        mem_free(r);
        return false;
    }

    r->is_reading = false;
    l->deliver.rechecks.read_count--;
    net_timer_set_by(l->net, &l->deliver.rechecks.timer, broker_loop_now(l));

    const struct broker_conn *c = conn_of(r);
    if (r->is_settled || has_lost_receiver(r))
        recheck_free(r);
    else if (has_failed || has_backlog(c))
        delay(r);
    else if (r->has_changed)
        make_ready(r);
    else
        return true;
    return false;
}

static void read_begin(struct recheck *r)
{
    r->is_reading = true;
    r->has_changed = false;
    r->loop->deliver.rechecks.read_count++;
}

/* The subscriber has what the store has. The table follows the store even if it had more, as after a restore. */
static void recheck_end(struct recheck *r, uint64_t stored_version)
{
    broker_versions_set(&r->loop->deliver.rechecks.versions, r->key, stored_version);
    recheck_free(r);
}

/* A dashboard reads its backlog and unsubscribes at once. The options that the backlog has are history. */
static void on_subscriptions(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct recheck *r = arg;
    struct codec_msg *stored = r->stored;
    r->stored = NULL;

    struct broker_conn *c = r->loop ? conn_of(r) : NULL;
    bool has_session = outcome == OUTCOME_OK && s->incarnation == r->incarnation;
    r->is_settled |= !has_session && (outcome == OUTCOME_OK || outcome == OUTCOME_E_NO_SESSION);
    r->has_changed |= c != NULL && c->deliver.reader->request_count != r->request_count;

    /* The stored message may be in the queue, and its push may be lost. It must not come twice. */
    if (c != NULL && has_session) {
        broker_inbox_reader_backlog(c, s->next_seq, /*qos0_next_seq=*/0);
        c = conn_of(r);
    }
    if (read_end(r, outcome != OUTCOME_OK)) {
        struct broker_loop *l = r->loop;
        struct broker_tenant *tenant = r->tenant;
        recheck_end(r, codec_msg_version(stored));
        if (c != NULL)
            broker_correction_send_to_session(c, s, stored);
        else
            broker_correction_queue(l, tenant, s, stored);
    }
    codec_msg_unref(stored);
}

static void correct(struct recheck *r, const struct codec_msg *stored)
{
    struct broker_loop *l = r->loop;
    struct broker_tenant *tenant = r->tenant;
    struct broker_conn *c = conn_of(r);
    if (r->incarnation == 0) {
        broker_correction_send_to_clean(l, tenant, c, stored);
        recheck_end(r, codec_msg_version(stored));
        return;
    }

    r->stored = codec_msg_dup(stored);
    r->request_count = c != NULL ? c->deliver.reader->request_count : 0;
    read_begin(r);
    stores_session_info_read(l->stores, tenant->name.view, r->client, on_subscriptions, r);
}

/* A device was away while its topic was set with QoS 1 and then cleared with QoS 0. The tombstone is gone. */
static void correct_with_clear(struct recheck *r)
{
    struct codec_msg empty = {.topic = r->topic,
                              .payload = STR(""),
                              .props = STR(""),
                              .publisher = STR(""),
                              .hlc = r->last_version,
                              .version = r->last_version + 1,
                              .is_retain = true};
    correct(r, &empty);
}

static void on_stored(void *arg, const struct stores_retained *found)
{
    struct recheck *r = arg;
    if (!read_end(r, found->outcome != OUTCOME_OK))
        return;

    if (found->msg_count == 0) {
        if (r->stays_stored && !found->is_unchanged)
            correct_with_clear(r);
        else
            recheck_end(r, r->last_version);
        return;
    }

    const struct codec_msg *stored = &found->msg[0];
    uint64_t version = codec_msg_version(stored);
    if (r->is_outdated || (version > r->last_version && version <= r->passed_version))
        correct(r, stored);
    else if (version > r->last_version) /* it has passed nothing, so it is still on its way */
        recheck_free(r);
    else
        recheck_end(r, r->last_version);
}

static void read_store(struct recheck *r)
{
    const struct broker_conn *c = conn_of(r);
    if (has_lost_receiver(r) || stores_is_stopping(r->loop->stores)) {
        recheck_free(r);
    } else if (has_backlog(c)) {
        delay(r);
    } else {
        read_begin(r);
        stores_retain_last_write(r->loop->stores, r->tenant->name.view, r->topic,
                                 r->is_outdated ? 0 : r->last_version, on_stored, r);
    }
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_rechecks *all = &l->deliver.rechecks;
    for (struct recheck *r; (r = list_first(&all->delayed, struct recheck, link)) != NULL;) {
        if (r->due_at > now) {
            net_timer_set_by(l->net, &all->timer, r->due_at);
            break;
        }
        list_del(&r->link);
        list_push_back(&all->ready, &r->link);
    }

    /* The end of a read sets the timer again. */
    while (all->read_count < READS_MAX && !list_empty(&all->ready))
        read_store(container_of(list_pop_front(&all->ready), struct recheck, link));
}

/* ---- delivered messages ---- */

static void note(const struct receiver *to, const struct codec_msg *msg)
{
    struct broker_loop *l = to->loop;
    struct broker_versions *versions = &l->deliver.rechecks.versions;
    uint64_t key = key_of(l, to->tenant, to->conn_id, msg->topic);
    uint64_t version = codec_msg_version(msg), known = broker_versions_get(versions, key);
    if (version > known)
        broker_versions_set(versions, key, version);

    struct recheck *r = recheck_find(l, key);
    uint64_t passed = known != 0 ? known : usec_min(versions->forgotten, to->highest_version);
    passed = usec_max(passed, usec_max(to->unknown_version, r ? r->passed_version : 0));
    if (version >= passed && !msg->is_outdated) {
        if (r != NULL)
            recheck_settle(r);
        return;
    }

    if (r == NULL && (r = recheck_new(to, msg->topic)) == NULL)
        return;
    r->last_version = version;
    r->passed_version = passed;
    r->is_outdated = msg->is_outdated;
    r->stays_stored = msg->version != 0 && msg->payload.n > 0 && !msg->has_expiry;
    r->has_changed = true;
    r->is_settled = false;
}

void broker_recheck_note_live(struct broker_loop *l, struct broker_tenant *tenant,
                              const struct codec_msg *msg)
{
    note(&(struct receiver){.loop = l, .tenant = tenant, .highest_version = UINT64_MAX}, msg);
}

void broker_recheck_note(struct broker_conn *c, const struct codec_msg *msg)
{
    struct receiver to = {.loop = c->loop,
                          .tenant = c->tenant,
                          .conn_id = c->conn_id,
                          .highest_version = c->deliver.highest_version};
    if (codec_msg_version(msg) < to.highest_version)
        to.unknown_version = broker_versions_get(&c->loop->deliver.rechecks.versions,
                                                 key_of(c->loop, c->tenant, c->conn_id, STR("")));

    if (!session_is_persistent(c->session)) {
        if (!msg->is_outdated) /* the recheck for all clean sessions corrects that */
            note(&to, msg);
        return;
    }

    to.incarnation = c->deliver.reader->incarnation;
    to.client = session_client_id(c->session);

    /* A leader of format 6 would send each device of a fleet its firmware a second time. */
    if (msg->version != 0 || !codec_msg_is_large_part(msg->payload))
        to.unknown_version = usec_max(to.unknown_version, c->deliver.reader->resumed_hlc);
    note(&to, msg);
    c->deliver.highest_version = usec_max(c->deliver.highest_version, codec_msg_version(msg));
}

void broker_recheck_note_replayed(struct broker_conn *c, const struct codec_msg *msg)
{
    struct broker_versions *versions = &c->loop->deliver.rechecks.versions;
    uint64_t key = key_of(c->loop, c->tenant, c->conn_id, msg->topic);
    uint64_t version = codec_msg_version(msg), known = broker_versions_get(versions, key);
    c->deliver.highest_version = usec_max(c->deliver.highest_version, version);

    /* A dashboard may read a million old messages. They count as forgotten from the start. */
    if (version > (known != 0 ? known : versions->forgotten))
        broker_versions_set(versions, key, version);
}

void broker_recheck_note_cleared(struct broker_conn *c, uint64_t version)
{
    broker_recheck_note_replayed(c, &(struct codec_msg){.topic = STR(""), .version = version});
}

bool broker_recheck_has_later(const struct broker_conn *c, const struct codec_msg *msg)
{
    uint64_t key = key_of(c->loop, c->tenant, c->conn_id, msg->topic);
    return broker_versions_get(&c->loop->deliver.rechecks.versions, key) > codec_msg_version(msg);
}

void broker_recheck_note_plain(struct broker_loop *l, const struct broker_tenant *tenant,
                               uint64_t conn_id, struct str topic)
{
    struct recheck *r = recheck_find(l, key_of(l, tenant, conn_id, topic));
    if (r != NULL)
        recheck_settle(r);
}

void broker_recheck_init(struct broker_loop *l)
{
    list_init(&l->deliver.rechecks.ready);
    list_init(&l->deliver.rechecks.delayed);
    net_timer_init(&l->deliver.rechecks.timer, on_timer, l);
}

void broker_recheck_deinit(struct broker_loop *l)
{
    struct broker_rechecks *all = &l->deliver.rechecks;
    size_t at = 0;
    for (struct recheck *r; (r = map_next(&all->by_key, &at)) != NULL;) {
        budget_return(&l->broker->memory, size_of(r));
        r->loop = NULL;
        if (!r->is_reading) /* otherwise its answer frees it */
            mem_free(r);
    }

    map_deinit(&all->by_key);
    net_timer_del(l->net, &all->timer);
    broker_versions_deinit(&all->versions);
}
