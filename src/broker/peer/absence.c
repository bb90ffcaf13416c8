/* Finds the clients that have connected to other nodes while this node hung or was cut off.
 *
 * Other nodes admit a client when the node of its old connection is silent for a second. Messages
 * of that connection, unread or on their way, would then arrive behind later ones. So a loop that
 * had no contact for a second is *away*: it passes on no messages of clients until the other nodes
 * have reported their arrivals (arrivals.h). The connections of clients that have moved end, and
 * their unacknowledged messages are dropped, as if this node had failed.
 *
 * A current index shows that there is contact. Otherwise the loop asks the other nodes, so that it
 * is not away when only a leader has failed.
 *
 * The request is the length of the period to report, in microseconds. The answer is the number of
 * members that are live for the other node, and its report.
 *
 * 1. A connection ends only if another one of its client began after its CONNACK.
 * 2. The loop is present again at most RETURN_USEC after contact is back.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/peer/absence_priv.h"

#include "base/mem.h"
#include "broker/core/conn_priv.h"
#include "broker/peer/arrivals_priv.h"
#include "cluster/cluster.h"
#include "cluster/link.h"
#include "codec/cursor.h"

#define SILENCE_USEC USEC_SEC        /* other nodes wait so long for this one */
#define ASK_USEC (100 * USEC_MSEC)   /* interval of the requests while the loop is away */
#define HEDGE_USEC (300 * USEC_MSEC) /* then a request also goes through a third node */
#define RETURN_USEC (2 * USEC_SEC)   /* the longest wait for a node that does not answer */
/* Ages count from the moment of the request, so a slow answer hides the earliest moves. */
#define PROMPT_USEC (100 * USEC_MSEC)

/* Another node that this loop asks. */
struct source {
    struct list link;         /* in absence.sources */
    struct broker_loop *loop; /* NULL: the loop has ended */
    struct uuid node;
    usec_t asked_at, answered_at;
    uint64_t round;                         /* for which the open request wants a report; 0: none */
    bool is_asked;                          /* a request is open */
    bool has_reported_slowly, has_reported; /* in the current round */
};

static struct cluster_view *view_of(const struct broker_loop *l)
{
    return l->broker->conf.cluster_view[l->index];
}

static size_t member_count(const struct broker_loop *l)
{
    const struct cluster_member *m;
    size_t count = 0;
    for (size_t i = 0; (m = cluster_member_at(view_of(l), i)) != NULL; i++)
        count += m->state != CLUSTER_ST_LEFT;
    return count;
}

static void on_request(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                       struct str payload)
{
    struct broker_loop *l = arg;
    struct codec_cursor c = codec_cursor_of(payload);
    usec_t period = codec_cursor_u64(&c), now = net_loop_input_now(l->net);
    struct buf answer = {0};
    (void)from;
    if (rq == NULL)
        return;
    buf_put_u64(&answer, cluster_live_count(view_of(l)));
    if (period > 0)
        broker_arrivals_report(l->broker->arrivals, usec_until(period, now), now, &answer);
    cluster_request_reply(rq, buf_str(&answer));
    buf_deinit(&answer);
}

/* ---- clients that have moved ---- */

/* reported_at: not later than the moment of the report. */
static void end_moved_conns(struct broker_loop *l, struct str report, usec_t reported_at)
{
    struct broker_arrivals_index arrivals;
    broker_arrivals_index_init(&arrivals, report);
    list_each(&l->conns, it)
    {
        struct broker_conn *c = container_of(it, struct broker_conn, link);
        if (c->opened_at == 0 || c->peer.has_moved)
            continue;
        usec_t age = broker_arrivals_age(&arrivals, c->tenant->name, session_client_id(c->session));
        if (usec_until(age, reported_at) <= c->opened_at)
            continue;
        c->peer.has_moved = true;
        if (c->packets_in_progress > 0)
            stores_cancel(l->stores, c->conn_id);
        if (c->is_open)
            broker_conn_kick(c, SESSION_END_KICKED, CODEC_MQTT_RC_SESSION_TAKEN_OVER);
    }
    broker_arrivals_index_deinit(&arrivals);
}

/* ---- away and present ---- */

static void set_present_until(struct broker_loop *l, usec_t until)
{
    l->peer.absence.present_until = until;
    stores_hold_after(l->stores, until);
}

/* Begins a round of reports if contact has been missing for too long. Earlier reports are outdated. */
static void note_silence(struct broker_loop *l, usec_t now)
{
    struct broker_absence *a = &l->peer.absence;
    if (now <= usec_add(a->contact_at, SILENCE_USEC) || (a->away_since && !a->returned_at))
        return;
    if (a->away_since == 0)
        a->away_since = a->contact_at;
    a->returned_at = a->live_count = 0;
    a->round++;
    list_each(&a->sources, it)
    {
        struct source *s = container_of(it, struct source, link);
        s->has_reported = s->has_reported_slowly = false;
    }
    set_present_until(l, 0);
    net_timer_set(l->net, &a->timer, now);
}

/* Tells whether all nodes that run have reported. Just after it was cut off, this node takes some of
 * them for dead, so the counts of the other nodes matter too. */
static bool has_all_reports(const struct broker_loop *l)
{
    struct cluster_view *view = view_of(l);
    size_t done = 1; /* this node */
    list_each(&l->peer.absence.sources, it)
    {
        const struct source *s = container_of(it, struct source, link);
        done += s->has_reported || (cluster_is_live(view, &s->node, 0) &&
                                    cluster_link_is_refused(cluster_view_link(view), &s->node));
    }
    return done >= cluster_live_count(view) && done >= l->peer.absence.live_count;
}

static void note_contact(struct broker_loop *l, usec_t now)
{
    struct broker_absence *a = &l->peer.absence;
    a->contact_at = now;
    if (a->away_since && !a->returned_at)
        a->returned_at = now;
    if (a->away_since &&
        (l->conn_count == 0 || has_all_reports(l) || now >= usec_add(a->returned_at, RETURN_USEC)))
        a->away_since = 0;
    if (a->away_since == 0)
        set_present_until(l, usec_add(now, SILENCE_USEC));
}

/* Tells whether this node and those that have just answered are a majority. A node without a
 * complete index never has a current one, and must also work where most members are gone. */
static bool has_enough_answers(const struct broker_loop *l, usec_t now)
{
    size_t heard = 1;
    list_each(&l->peer.absence.sources, it)
    {
        usec_t at = container_of(it, struct source, link)->answered_at;
        heard += at != 0 && usec_until(at, now) < SILENCE_USEC;
    }
    return 2 * heard > member_count(l) ||
           (heard > 1 && stores_index_state_get(l->stores) == STORES_INDEX_PARTIAL);
}

/* ---- requests ---- */

static void take_report(struct source *s, struct str answer, usec_t now)
{
    struct broker_absence *a = &s->loop->peer.absence;
    struct codec_cursor c = codec_cursor_of(answer);
    uint64_t live_count = codec_cursor_u64(&c);
    a->live_count = live_count > a->live_count ? live_count : a->live_count;
    s->has_reported = s->has_reported_slowly || usec_until(s->asked_at, now) <= PROMPT_USEC;
    s->has_reported_slowly = true;
    if (!c.bad)
        end_moved_conns(s->loop, codec_cursor_bytes(&c, codec_cursor_left(&c)), s->asked_at);
}

/* A node of an older version does not have the service. It counts as one without arrivals. */
static void on_answer(void *arg, int outcome, struct str answer)
{
    struct source *s = arg;
    struct broker_loop *l = s->loop;
    s->is_asked = false;
    if (l == NULL) {
        mem_free(s);
        return;
    }
    usec_t now = net_loop_input_now(l->net);
    if ((outcome != 0 && outcome != CLUSTER_LINK_E_NO_SERVICE) ||
        usec_until(s->asked_at, now) > RETURN_USEC)
        return;
    note_silence(l, now);
    s->answered_at = now;
    if (l->peer.absence.away_since && s->round == l->peer.absence.round)
        take_report(s, answer, now);
    if (has_enough_answers(l, now))
        note_contact(l, now);
}

static struct source *source_ensure(struct broker_loop *l, const struct uuid *node)
{
    list_each(&l->peer.absence.sources, it)
    {
        struct source *s = container_of(it, struct source, link);
        if (uuid_eq(&s->node, node))
            return s;
    }
    struct source *s = mem_new(sizeof *s);
    s->loop = l;
    s->node = *node;
    list_push_back(&l->peer.absence.sources, &s->link);
    return s;
}

static void ask(struct source *s, usec_t now)
{
    struct broker_loop *l = s->loop;
    const struct broker_absence *a = &l->peer.absence;
    struct buf period = {0};
    if (s->is_asked)
        return;
    s->round = a->away_since && !s->has_reported ? a->round : 0;
    s->asked_at = now;
    /* longer than the absence, as the request takes time, and the index was current for a while */
    buf_put_u64(&period, s->round ? usec_until(a->away_since, now) + RETURN_USEC : 0);
    struct cluster_call call = {.peer = s->node,
                                .service = CLUSTER_SERVICE_ARRIVALS,
                                .priority = CLUSTER_PRIORITY_CONTROL,
                                .shard = l->index,
                                .timeout = RETURN_USEC,
                                .payload = buf_str(&period),
                                .hedge_after = HEDGE_USEC};
    s->is_asked = cluster_link_call(cluster_view_link(view_of(l)), &call, on_answer, s, NULL) == 0;
    buf_deinit(&period);
}

static void ask_live_members(struct broker_loop *l, usec_t now)
{
    struct cluster_view *view = view_of(l);
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(view, i)) != NULL; i++)
        if (cluster_is_live(view, &m->uuid, m->epoch) && !uuid_eq(&m->uuid, cluster_self(view)))
            ask(source_ensure(l, &m->uuid), now);
}

/* The answer to an open request frees its source. */
static void sources_drop(struct broker_loop *l)
{
    for (struct list *it; (it = list_pop_front(&l->peer.absence.sources)) != NULL;) {
        struct source *s = container_of(it, struct source, link);
        s->loop = NULL;
        if (!s->is_asked)
            mem_free(s);
    }
}

void broker_absence_check(struct broker_loop *l)
{
    struct broker_absence *a = &l->peer.absence;
    usec_t now = net_loop_input_now(l->net);
    note_silence(l, now);
    bool is_sure = l->conn_count == 0 || member_count(l) <= 1 ||
                   stores_index_state_get(l->stores) == STORES_INDEX_CURRENT;
    if (is_sure)
        note_contact(l, now);
    if (is_sure && a->away_since == 0)
        sources_drop(l);
    else
        ask_live_members(l, now);
    net_timer_set(l->net, &a->timer, a->away_since ? usec_add(now, ASK_USEC) : USEC_NEVER);
}

static void on_timer(void *arg, usec_t now)
{
    (void)now;
    broker_absence_check(arg);
}

void broker_absence_init(struct broker_loop *l)
{
    l->peer.absence.present_until = USEC_NEVER;
    list_init(&l->peer.absence.sources);
    net_timer_init(&l->peer.absence.timer, on_timer, l);
}

void broker_absence_start(struct broker_loop *l)
{
    if (l->broker->conf.cluster_view == NULL)
        return;
    note_contact(l, broker_loop_now(l));
    cluster_link_serve(cluster_view_link(view_of(l)), CLUSTER_SERVICE_ARRIVALS, on_request, l);
}

void broker_absence_deinit(struct broker_loop *l)
{
    net_timer_del(l->net, &l->peer.absence.timer);
    sources_drop(l);
}
