/* Makes sure that the last retained message which a subscriber gets on a topic is the stored one.
 *
 * Messages with RETAIN can reach a subscriber in another order than they reached the store:
 *
 * - Two clients publish the topic at the same moment, and their messages take different ways.
 * - A persistent session has one queue for QoS 0, and one for QoS 1 and 2.
 * - A will comes after a later message, which it has not replaced in the store.
 *
 * One order for all would make each publish wait for the previous one of its topic, and dropping the
 * late message would lose it. So it is delivered, and this file notes the doubt. When the topic has
 * been quiet for a second, it reads the store. If the subscriber has ended with another message, it
 * gets the stored one again, with QoS 0.
 *
 * 1. Messages of one publisher and QoS arrive in their order, so they are never repeated.
 * 2. A recheck is in by_key, and either in `waiting`, in the order of due_at, or being read.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/recheck_priv.h"

#include "base/capacity.h"
#include "base/hash.h"
#include "base/mem.h"
#include "broker/admit/access_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/deliver/deliver_priv.h"
#include "broker/deliver/inbox_reader_priv.h"
#include "dist/index.h"

#define QUIET_USEC USEC_SEC  /* a message that was stored earlier is not on its way any more */
#define CONTENTION_MS 10000u /* a message is rarely delayed for longer */
#define RECHECKS_MAX 262144u /* of a loop */
/* in progress on a loop */
#define READS_MAX ((uint32_t)capacity("reads of rechecks", 64, 1))
#define WRITER_SLOTS 32768u /* a collision can hide that a topic is contended */

/* The last publisher of a topic, as far as this loop has delivered its messages. */
struct broker_recheck_writer {
    uint32_t topic_tag, publisher_tag;
    uint64_t hlc;
    uint64_t contended_until_ms; /* by the time of messages */
};

/* The last message of a topic for one persistent session, or for all clean ones of the loop. */
struct recheck {
    struct list link;
    struct broker_loop *loop; /* NULL: the loop has ended during the read */
    struct broker_tenant *tenant;
    uint64_t conn_id; /* 0: the clean sessions */
    uint64_t key;
    usec_t due_at;
    uint64_t delivered_ms; /* of the last message, by the time of the cluster */
    bool is_reading;
    bool has_changed; /* during the read */

    uint64_t hlc;
    uint32_t publisher_tag;
    uint8_t qos;
    bool is_outdated;   /* it is known that a later message exists */
    uint64_t plain_hlc; /* of a message without RETAIN that came behind it; or 0 */

    uint8_t options; /* of the subscription of a persistent session */
    size_t sub_id_count;
    const uint32_t *sub_id;
    struct str topic;
};

/* Messages of the admin API have no publisher, and no order among each other. */
static uint32_t publisher_tag_of(const struct codec_msg *msg)
{
    if (msg->publisher.n == 0)
        return (uint32_t)hash_str(msg->payload, msg->hlc);
    return (uint32_t)hash_str(msg->publisher, 0);
}

static uint64_t topic_hash_of(const struct broker_loop *l, const struct broker_tenant *tenant,
                              struct str topic)
{
    return hash_str(topic, hash_str(tenant->name.view, l->broker->seed));
}

static uint64_t session_key_of(const struct broker_conn *c, uint64_t topic_hash,
                               const struct stores_delivery *d)
{
    uint32_t sub_id = d->sub_id_count > 0 ? d->sub_id[0] : 0;
    return hash_u64(hash_u64(topic_hash + c->conn_id) + sub_id);
}

/* ---- topics with several publishers ---- */

static struct broker_recheck_writer *writer_of(struct broker_loop *l, uint64_t topic_hash,
                                               const struct codec_msg *msg)
{
    struct broker_rechecks *all = &l->deliver.rechecks;
    if (all->writers == NULL)
        all->writers = mem_new(WRITER_SLOTS * sizeof *all->writers);

    struct broker_recheck_writer *w = &all->writers[topic_hash % WRITER_SLOTS];
    uint32_t topic_tag = (uint32_t)(topic_hash >> 32);
    if (w->topic_tag != topic_tag)
        *w = (struct broker_recheck_writer){topic_tag, publisher_tag_of(msg), msg->hlc, 0};
    return w;
}

/* Returns true if another client has published the topic at about the same time. */
static bool writer_update(struct broker_recheck_writer *w, const struct codec_msg *msg)
{
    uint64_t ms = hlc_ms(msg->hlc), previous_ms = hlc_ms(w->hlc);
    uint32_t publisher_tag = publisher_tag_of(msg);
    if (publisher_tag != w->publisher_tag && ms < previous_ms + CONTENTION_MS)
        w->contended_until_ms = usec_max(ms, previous_ms) + CONTENTION_MS;

    w->publisher_tag = publisher_tag;
    w->hlc = msg->hlc;
    return ms < w->contended_until_ms;
}

/* ---- open rechecks ---- */

/* The key is a seeded hash of 64 bits, which the map has compared. */
static bool is_any(const void *item, const void *key)
{
    (void)item, (void)key;
    return true;
}

static void schedule(struct recheck *r)
{
    struct broker_rechecks *all = &r->loop->deliver.rechecks;
    r->due_at = usec_add(broker_loop_now(r->loop), QUIET_USEC);
    list_del(&r->link);
    list_push_back(&all->waiting, &r->link);
    if (!net_timer_is_set(&all->timer))
        net_timer_set(r->loop->net, &all->timer, r->due_at);
}

static struct recheck *recheck_new(struct broker_loop *l, struct broker_tenant *tenant,
                                   uint64_t key, const struct stores_delivery *d)
{
    size_t id_bytes = d->sub_id_count * sizeof *d->sub_id;
    struct recheck *r = mem_new(sizeof *r + id_bytes + d->msg->topic.n);
    r->loop = l;
    r->tenant = tenant;
    r->key = key;
    r->options = d->options;
    r->sub_id_count = d->sub_id_count;
    if (id_bytes > 0)
        r->sub_id = memcpy(r + 1, d->sub_id, id_bytes);
    r->topic = str_view(memcpy((char *)(r + 1) + id_bytes, d->msg->topic.p, d->msg->topic.n),
                        d->msg->topic.n);

    list_init(&r->link);
    map_put(&l->deliver.rechecks.by_key, key, r);
    budget_force_charge(&l->broker->memory, sizeof *r + r->topic.n);
    return r;
}

static void recheck_forget(struct recheck *r)
{
    struct broker_rechecks *all = &r->loop->deliver.rechecks;
    budget_return(&r->loop->broker->memory, sizeof *r + r->topic.n);
    list_del(&r->link);
    must(map_del(&all->by_key, r->key, r));
    if (all->by_key.count == 0)
        map_deinit(&all->by_key);
}

static void recheck_free(struct recheck *r)
{
    recheck_forget(r);
    mem_free(r);
}

/* Returns the open recheck with this key. Begins one if the message is in doubt. */
static struct recheck *recheck_for(struct broker_loop *l, struct broker_tenant *tenant,
                                   uint64_t key, const struct stores_delivery *d, bool is_in_doubt)
{
    struct broker_rechecks *all = &l->deliver.rechecks;
    struct recheck *r = map_find(&all->by_key, key, is_any, NULL);
    bool has_room = all->by_key.count < RECHECKS_MAX && l->pressure < BROKER_PRESSURE_SHED;
    if (r == NULL && is_in_doubt && has_room)
        return recheck_new(l, tenant, key, d);
    return r;
}

static void recheck_set_last(struct recheck *r, const struct codec_msg *msg, bool is_outdated)
{
    r->hlc = msg->hlc;
    r->publisher_tag = publisher_tag_of(msg);
    r->qos = msg->qos;
    r->is_outdated = is_outdated;
    r->plain_hlc = 0;
    r->delivered_ms = broker_loop_time_ms(r->loop);
    if (r->is_reading)
        r->has_changed = true;
    else
        schedule(r);
}

/* ---- comparing with the store ---- */

/* The inbox may still have the stored message for this client. */
static bool has_unread(const struct broker_conn *c)
{
    const struct broker_inbox_reader *reader = c->deliver.reader;
    return reader->is_fetching || reader->next_seq < reader->known_seq ||
           reader->qos0_next_seq < reader->qos0_known_seq;
}

static bool has_ended_with_another(const struct recheck *r, const struct codec_msg *stored)
{
    /* Two nodes can give their messages the same time. */
    bool has_same_publisher = publisher_tag_of(stored) == r->publisher_tag;
    if (stored->hlc == r->hlc && has_same_publisher)
        return false;
    if (r->plain_hlc >= stored->hlc) /* the subscriber shows a newer value */
        return false;
    if (r->is_outdated)
        return true;

    /* A limit of the tenant has kept the delivered message out of the store. */
    if (hlc_ms(stored->hlc) + CONTACT_REPORT_USEC / USEC_MSEC < hlc_ms(r->hlc))
        return false;
    return !has_same_publisher || stored->qos != r->qos; /* invariant 1 */
}

static bool may_be_on_its_way(const struct broker_loop *l, const struct codec_msg *stored)
{
    uint64_t now_ms = broker_loop_time_ms(l), ms = hlc_ms(stored->hlc);
    return usec_max(now_ms, ms) - usec_min(now_ms, ms) < QUIET_USEC / USEC_MSEC;
}

/* A failed link may have lost the push of the stored message, which would then come twice. One look
 * into the inbox serves all topics of the session that were quiet by then. */
static bool may_be_in_inbox(const struct recheck *r, const struct broker_conn *c,
                            const struct codec_msg *stored)
{
    uint64_t last_ms = r->delivered_ms, stored_ms = hlc_ms(stored->hlc);
    if (stored_ms <= broker_loop_time_ms(r->loop)) /* an older version may have been ahead */
        last_ms = usec_max(last_ms, stored_ms);
    return c->deliver.reader->looked_ms < last_ms + QUIET_USEC / USEC_MSEC;
}

/* c: NULL for the clean sessions. */
static void repeat(const struct recheck *r, struct broker_conn *c, const struct codec_msg *stored)
{
    struct codec_msg msg;
    memcpy(&msg, stored, sizeof msg);
    msg.qos = 0;
    if (c == NULL) {
        broker_deliver_local(r->loop, broker_targets_match(r->loop, r->tenant, r->topic), &msg);
        return;
    }

    bool is_own = (r->options & DIST_OPTION_NO_LOCAL) && broker_conn_is_publisher(c, &msg);
    if (is_own || (!broker_access_is_used(c) && !broker_rights_may_read(c, r->topic)))
        return;
    struct session_delivery d = {
        .msg = &msg,
        .is_retain_as_published = (r->options & DIST_OPTION_AS_PUBLISHED) != 0,
        .sub_id = r->sub_id,
        .sub_id_count = r->sub_id_count,
    };
    (void)broker_deliver_to(c, &d);
}

static void compare(struct recheck *r, const struct stores_retained *found)
{
    struct broker_conn *c = r->conn_id != 0 ? broker_conn_find(r->loop, r->conn_id) : NULL;
    if (r->conn_id != 0 && c == NULL) {
        recheck_free(r);
        return;
    }
    if (found->outcome != OUTCOME_OK || r->has_changed || (c != NULL && has_unread(c))) {
        schedule(r);
        return;
    }

    const struct codec_msg *stored = found->msg_count > 0 ? &found->msg[0] : NULL;
    if (stored == NULL || !has_ended_with_another(r, stored)) {
        recheck_free(r);
    } else if (may_be_on_its_way(r->loop, stored)) {
        schedule(r);
    } else if (c != NULL && c->is_open && may_be_in_inbox(r, c, stored)) {
        (void)broker_inbox_reader_look(c);
        schedule(r);
    } else {
        recheck_forget(r);
        repeat(r, c, stored);
        mem_free(r);
    }
}

static void on_read(void *arg, const struct stores_retained *found)
{
    struct recheck *r = arg;
    struct broker_loop *l = r->loop;
    if (l == NULL) {
        mem_free(r);
        return;
    }

    r->is_reading = false;
    l->deliver.rechecks.read_count--;
    compare(r, found);
    net_timer_set(l->net, &l->deliver.rechecks.timer, broker_loop_now(l));
}

static void begin_read(struct recheck *r)
{
    struct broker_conn *c = r->conn_id != 0 ? broker_conn_find(r->loop, r->conn_id) : NULL;
    if (r->conn_id != 0 && c == NULL) {
        recheck_free(r);
        return;
    }
    if (c != NULL && has_unread(c)) {
        schedule(r);
        return;
    }

    list_del(&r->link);
    r->is_reading = true;
    r->has_changed = false;
    r->loop->deliver.rechecks.read_count++;
    stores_retain_last_write(r->loop->stores, r->tenant->name.view, r->topic, on_read, r);
}

static void on_timer(void *arg, usec_t now)
{
    struct broker_loop *l = arg;
    struct broker_rechecks *all = &l->deliver.rechecks;
    for (struct recheck *r; (r = list_first(&all->waiting, struct recheck, link)) != NULL;) {
        if (r->due_at > now) {
            net_timer_set(l->net, &all->timer, r->due_at);
            return;
        }
        if (all->read_count == READS_MAX) /* on_read continues */
            return;
        begin_read(r);
    }
}

/* ---- functions for other files ---- */

void broker_recheck_note_live(struct broker_loop *l, struct broker_tenant *tenant,
                              const struct codec_msg *msg)
{
    uint64_t key = topic_hash_of(l, tenant, msg->topic);
    struct broker_recheck_writer *w = writer_of(l, key, msg);

    /* A client that moves can overtake its own last message. */
    bool is_outdated = msg->is_outdated || msg->hlc < w->hlc;
    bool is_contended = writer_update(w, msg);

    struct recheck *r = recheck_for(l, tenant, key, &(struct stores_delivery){.msg = msg},
                                    is_outdated || is_contended);
    if (r != NULL)
        recheck_set_last(r, msg, is_outdated);
}

/* Only the other queue can have passed a message. What it has delivered on earlier connections is
 * unknown. */
static bool may_have_been_passed(const struct broker_conn *c, const struct stores_delivery *d)
{
    return c->deliver.reader->has_got_state[d->qos == 0] || d->msg->hlc < c->opened_hlc;
}

/* The jobs of a shared subscription are for one member. QoS 2 brings them through its inbox. */
static bool may_be_job(const struct broker_conn *c, const struct stores_delivery *d)
{
    return c->deliver.members != NULL && d->qos == 2;
}

void broker_recheck_note_stored(struct broker_conn *c, const struct stores_delivery *d,
                                bool is_late)
{
    const struct codec_msg *msg = d->msg;
    if (may_be_job(c, d))
        return;

    uint64_t topic_hash = topic_hash_of(c->loop, c->tenant, msg->topic);
    bool is_contended = writer_update(writer_of(c->loop, topic_hash, msg), msg);
    bool is_in_doubt = msg->is_outdated || is_contended || (is_late && may_have_been_passed(c, d));
    c->deliver.reader->has_got_state[d->qos > 0] = true;

    /* Each device of a fleet would read its firmware a second time. */
    if (codec_msg_is_large_part(msg->payload))
        is_in_doubt = false;

    uint64_t key = session_key_of(c, topic_hash, d);
    struct recheck *r = recheck_for(c->loop, c->tenant, key, d, is_in_doubt);
    if (r != NULL) {
        r->conn_id = c->conn_id;
        recheck_set_last(r, msg, msg->is_outdated);
    }
}

static void note_plain(struct broker_loop *l, uint64_t key, const struct codec_msg *msg)
{
    struct recheck *r = map_find(&l->deliver.rechecks.by_key, key, is_any, NULL);
    if (r != NULL)
        r->plain_hlc = msg->hlc;
}

void broker_recheck_note_live_plain(struct broker_loop *l, const struct broker_tenant *tenant,
                                    const struct codec_msg *msg)
{
    note_plain(l, topic_hash_of(l, tenant, msg->topic), msg);
}

void broker_recheck_note_stored_plain(struct broker_conn *c, const struct stores_delivery *d)
{
    uint64_t topic_hash = topic_hash_of(c->loop, c->tenant, d->msg->topic);
    note_plain(c->loop, session_key_of(c, topic_hash, d), d->msg);
}

void broker_recheck_init(struct broker_loop *l)
{
    list_init(&l->deliver.rechecks.waiting);
    net_timer_init(&l->deliver.rechecks.timer, on_timer, l);
}

void broker_recheck_deinit(struct broker_loop *l)
{
    struct broker_rechecks *all = &l->deliver.rechecks;
    size_t at = 0;
    for (struct recheck *r; (r = map_next(&all->by_key, &at)) != NULL;) {
        budget_return(&l->broker->memory, sizeof *r + r->topic.n);
        r->loop = NULL;
        if (!r->is_reading) /* otherwise its answer frees it */
            mem_free(r);
    }

    map_deinit(&all->by_key);
    net_timer_del(l->net, &all->timer);
    mem_free(all->writers);
}
