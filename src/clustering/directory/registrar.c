/* The owners of the clients whose registrar is this loop.
 *
 * The registrar numbers the claims in the order in which they began, with times of the cluster. Of two
 * connections of a client, the one with the higher number stays. That decides if two nodes were the
 * registrar of the client at the same time, because one of them was cut off, had just started or did
 * not run.
 *
 * A CLAIM can arrive late, after a link has failed or because its thread did not run. By then its claim
 * may have moved to another registrar, and the client may have a newer connection. Before a CLAIM ends a
 * connection, the registrar therefore asks for it once more (REPEAT_CLAIM).
 *
 * While owners move to this registrar, a client may have one that it does not know yet. The grant then
 * waits (barrier.c).
 *
 * 1. An entry has one owner.
 * 2. A waiting claim becomes the owner only when the owner has released the client, or its node
 *    does not answer or is unresponsive.
 * 3. A newer claim replaces an older waiting one, which is refused.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "cluster/cluster.h"
#include "directory/directory_priv.h"

/* A claim that has waited for less counts from its arrival here. Its way takes the rest of CONTACT_CLOCK_ERROR_USEC. */
#define PROMPT_USEC (CONTACT_CLOCK_ERROR_USEC * 4 / 5)

/* A KILL that is answered when the entry is freed. */
struct kill_request {
    struct kill_request *next;
    struct directory_owner requester;
};

/* A client that has an owner, and at most one claim that waits to replace the owner. */
struct entry {
    struct directory_owner owner;
    struct directory_owner *waiting; /* NULL: none */
    uint64_t takeover_at; /* when the latest claim with an open connection first arrived, or 0 */
    struct kill_request *kill_request;
    uint16_t tenant_len, client_len;
    bool is_waiting_closed; /* the client has closed the waiting connection */
    bool is_delayed;        /* the owner has no GRANT yet; is_waiting_closed then applies to it */
    char text[];            /* the tenant and the client */
};

static struct str entry_tenant(const struct entry *e)
{
    return str_view(e->text, e->tenant_len);
}

static struct str entry_client(const struct entry *e)
{
    return str_view(e->text + e->tenant_len, e->client_len);
}

/* Copies the claim that waits. NULL: none waits any more. */
static void waiting_set(struct entry *e, const struct directory_owner *claim)
{
    mem_free(e->waiting);
    e->waiting = claim != NULL ? mem_dup(claim, sizeof *claim) : NULL;
}

struct entry_key {
    struct str tenant, client;
};

static bool entry_eq(const void *item, const void *key)
{
    const struct entry *e = item;
    const struct entry_key *k = key;
    return str_eq(entry_client(e), k->client) && str_eq(entry_tenant(e), k->tenant);
}

static struct entry *entry_find(struct directory_loop *d, struct str tenant, struct str client)
{
    struct entry_key key = {tenant, client};
    return map_find(&d->entry, directory_client_hash(tenant, client), entry_eq, &key);
}

static struct entry *entry_new(struct directory_loop *d, const struct directory_message *m)
{
    size_t size = offsetof(struct entry, text) + m->tenant.n + m->client.n;
    struct entry *e = mem_new(size > sizeof *e ? size : sizeof *e);
    e->owner = m->owner;
    e->tenant_len = (uint16_t)m->tenant.n;
    e->client_len = (uint16_t)m->client.n;
    directory_names_copy(e->text, m->tenant, m->client);
    map_put(&d->entry, directory_client_hash(m->tenant, m->client), e);
    return e;
}

/* Sends a message with the client and the current owner of the entry to the claim or query `to`. */
static void send_about_entry(struct directory_loop *d, const struct directory_owner *to,
                             enum directory_kind kind, const struct entry *e, uint64_t value)
{
    struct directory_message m = {.kind = kind,
                                  .tenant = entry_tenant(e),
                                  .client = entry_client(e),
                                  .owner = e->owner,
                                  .token = to->conn_id,
                                  .value = value};
    directory_send(d, to, &m);
}

static uint64_t entry_hash(const struct entry *e)
{
    return directory_client_hash(entry_tenant(e), entry_client(e));
}

static void delay_begin(struct directory_loop *d, struct entry *e)
{
    e->is_delayed = true;
    map_put(&d->delayed, entry_hash(e), e);
}

static void delay_end(struct directory_loop *d, struct entry *e)
{
    if (e->is_delayed)
        must(map_del(&d->delayed, entry_hash(e), e));
    e->is_delayed = false;
}

static void entry_grant(struct directory_loop *d, struct entry *e)
{
    delay_end(d, e);
    send_about_entry(d, &e->owner, DIRECTORY_GRANT, e, 0);
}

/* Ends the KILLs that wait for the owner of this entry. */
static void kills_end(struct directory_loop *d, struct entry *e, bool should_answer)
{
    for (struct kill_request *k; (k = e->kill_request) != NULL; mem_free(k)) {
        e->kill_request = k->next;
        if (should_answer)
            send_about_entry(d, &k->requester, DIRECTORY_FOUND, e, DIRECTORY_HAS_OWNER);
    }
}

static void entry_free(struct directory_loop *d, struct entry *e)
{
    delay_end(d, e);
    map_del(&d->entry, entry_hash(e), e);
    kills_end(d, e, true);
    mem_free(e->waiting);
    mem_free(e);
}

/* The owner is gone. The waiting claim becomes the owner, or the entry is freed. */
static void entry_promote_waiting(struct directory_loop *d, struct entry *e)
{
    kills_end(d, e, true);
    if (e->waiting == NULL) {
        entry_free(d, e);
        return;
    }
    e->owner = *e->waiting;
    waiting_set(e, NULL);
    entry_grant(d, e);
}

/* Replaces an owner that did not release the client. If its process is alive, it is told to
 * disconnect. */
static void entry_replace_owner(struct directory_loop *d, struct entry *e)
{
    if (directory_is_live(d, &e->owner))
        send_about_entry(d, &e->owner, DIRECTORY_DISCONNECT, e, DIRECTORY_DISCONNECT_TAKEOVER);
    entry_promote_waiting(d, e);
}

static bool owner_eq(const struct directory_owner *a, const struct directory_owner *b)
{
    return a->conn_id == b->conn_id && a->epoch == b->epoch && uuid_eq(&a->node, &b->node);
}

static bool is_waiting(const struct entry *e, const struct directory_owner *claim)
{
    return e->waiting != NULL && owner_eq(e->waiting, claim);
}

/* This owner did not confirm a DISCONNECT, so the waiting claim no longer waits for it. */
void directory_registrar_replace_owner(struct directory_loop *d, struct str tenant,
                                       struct str client, const struct directory_owner *owner)
{
    struct entry *e = entry_find(d, tenant, client);
    if (e != NULL && owner_eq(&e->owner, owner))
        entry_promote_waiting(d, e);
}

/* Tells whether a connected after b. Equal numbers come from registrars that could not reach each
 * other. Node and conn_id break the tie, so that all registrars choose the same owner. */
static bool is_later(const struct directory_owner *a, const struct directory_owner *b)
{
    if (a->number != b->number)
        return a->number > b->number;
    int order = memcmp(&a->node, &b->node, sizeof a->node);
    return order != 0 ? order > 0 : a->conn_id > b->conn_id;
}

/* Tells whether a CLAIM may be out of date. The sender moves it to another registrar after
 * CONTACT_TAKEOVER_USEC without a confirmation. Only a repetition that arrives within this time
 * after our REPEAT_CLAIM is certainly current. Its token is the time of that request. */
static bool may_be_late(const struct directory_loop *d, const struct directory_message *m)
{
    return (m->value & DIRECTORY_CAN_REPEAT) &&
           usec_until(m->token, net_loop_input_now(d->net)) >= CONTACT_TAKEOVER_USEC;
}

/* A claim of this node may be late too, but it cannot have moved to another registrar. */
static bool may_have_moved(const struct directory_loop *d, const struct directory_message *m)
{
    return may_be_late(d, m) && !uuid_eq(&m->owner.node, &d->directory->conf.node);
}

/* Asks the sender of a CLAIM to send it again, with our current time as its token. */
static void request_repetition(struct directory_loop *d, const struct directory_message *m)
{
    const struct directory_conf *conf = &d->directory->conf;
    struct directory_message request = {
        .kind = DIRECTORY_REPEAT_CLAIM,
        .tenant = m->tenant,
        .client = m->client,
        .owner = {.node = conf->node, .epoch = conf->epoch, .loop = d->index},
        .token = m->owner.conn_id,
        .value = net_loop_now(d->net)};
    directory_send(d, &m->owner, &request);
}

/* Tells whether a CLAIM must not displace another claim: its connection is already closed, or it
 * is a repetition and the other claim has arrived since we asked for it. */
static bool is_superseded(const struct entry *e, const struct directory_message *m)
{
    if (is_waiting(e, &m->owner))
        return false;
    return (e->waiting != NULL && (m->value & DIRECTORY_IS_CLOSED)) ||
           (m->token != 0 && m->token < e->takeover_at);
}

/* Numbers a CLAIM by its arrival, but at most CONTACT_CLOCK_ERROR_USEC after that of its CONNECT. Its client
 * may have connected elsewhere while it waited at a node that hung, at a throttle, or for a registrar. */
static uint64_t number_of_claim(struct directory_loop *d, const struct directory_message *m)
{
    uint64_t now = directory_number_next(d);
    uint64_t back = hlc_of_ms(usec_until(PROMPT_USEC, m->waited) / USEC_MSEC);
    return back == 0 || (now > back && now - back > m->owner.number) ? now - back : m->owner.number;
}

/* Tells whether a claim that has waited began before the owner or an open waiting connection. */
static bool is_overtaken(const struct entry *e, const struct directory_message *m)
{
    return m->waited > PROMPT_USEC && !is_waiting(e, &m->owner) &&
           (is_later(&e->owner, &m->owner) ||
            (e->waiting != NULL && !e->is_waiting_closed && is_later(e->waiting, &m->owner)));
}

/* A CONNECT that has waited at a hanging node must not supersede a later one that is being repeated. */
static void note_arrival(struct directory_loop *d, struct entry *e,
                         const struct directory_message *m)
{
    usec_t at = m->token != 0 ? m->token : net_loop_now(d->net);
    if (!(m->value & DIRECTORY_IS_CLOSED))
        e->takeover_at = usec_until(usec_until(PROMPT_USEC, m->waited), at);
}

/* The client has no known owner. */
static void on_first_claim(struct directory_loop *d, const struct directory_message *m)
{
    struct entry *e = entry_new(d, m);
    if (!may_have_moved(d, m))
        note_arrival(d, e, m);
    e->is_waiting_closed = (m->value & DIRECTORY_IS_CLOSED) != 0;
    if (directory_is_awaiting_owners(d))
        delay_begin(d, e);
    else
        entry_grant(d, e);
}

/* A node whose links are broken may still confirm a DISCONNECT, but then cannot finish the work of
 * that connection. */
static bool can_release(const struct directory_loop *d, const struct directory_owner *owner)
{
    bool is_remote = !uuid_eq(&owner->node, &d->directory->conf.node);
    return directory_is_responsive(d, owner) &&
           !(is_remote && cluster_member_has_flag(directory_cluster_view(d), &owner->node,
                                                  CLUSTER_FLAG_UNRESPONSIVE));
}

/* Grants a claim if the client has no owner. Otherwise the claim waits until the owner has
 * released the client. */
static void on_claim(struct directory_loop *d, const struct directory_message *m)
{
    struct entry *e = entry_find(d, m->tenant, m->client);
    if (e != NULL && owner_eq(&e->owner, &m->owner)) {
        e->owner.attempt = m->owner.attempt;
        if (!e->is_delayed)
            entry_grant(d, e);
        return;
    }
    bool may_end_a_connection = e != NULL || directory_is_awaiting_owners(d);
    if (may_end_a_connection && may_be_late(d, m)) {
        request_repetition(d, m);
        return;
    }
    struct directory_message numbered = *m;
    numbered.owner.number = number_of_claim(d, m);
    if (e != NULL && (is_superseded(e, m) || is_overtaken(e, &numbered))) {
        send_about_entry(d, &m->owner, DIRECTORY_REFUSE, e, DIRECTORY_REFUSED);
        return;
    }
    if (e == NULL) {
        on_first_claim(d, &numbered);
        return;
    }
    if (e->is_delayed) /* only a granted connection can be told to disconnect */
        entry_grant(d, e);
    if (e->waiting != NULL && !is_waiting(e, &m->owner))
        send_about_entry(d, e->waiting, DIRECTORY_REFUSE, e, DIRECTORY_REFUSED);
    waiting_set(e, &numbered.owner);
    e->is_waiting_closed = (m->value & DIRECTORY_IS_CLOSED) != 0;
    note_arrival(d, e, m);
    if (!can_release(d, &e->owner))
        entry_replace_owner(d, e);
    else if (!(m->value & DIRECTORY_IS_CLOSED))
        send_about_entry(d, &e->owner, DIRECTORY_DISCONNECT, e, DIRECTORY_DISCONNECT_TAKEOVER);
}

/* A new owner has registered while a claim waits. The later of them stays. */
static void entry_resolve_waiting(struct directory_loop *d, struct entry *e)
{
    if (is_later(&e->owner, e->waiting)) {
        send_about_entry(d, e->waiting, DIRECTORY_REFUSE, e, DIRECTORY_REFUSED);
        waiting_set(e, NULL);
    } else if (!e->is_waiting_closed) {
        send_about_entry(d, &e->owner, DIRECTORY_DISCONNECT, e, DIRECTORY_DISCONNECT_TAKEOVER);
    }
}

/* Records an owner that another registrar has granted. If the client has two owners, the earlier
 * one is disconnected. */
static void on_register(struct directory_loop *d, const struct directory_message *m)
{
    directory_barrier_note_progress(d, &m->owner);

    struct entry *e = entry_find(d, m->tenant, m->client);
    if (e == NULL) {
        (void)entry_new(d, m);
        return;
    }
    if (owner_eq(&e->owner, &m->owner)) {
        e->owner.number = m->owner.number > e->owner.number ? m->owner.number : e->owner.number;
        delay_end(d, e);
        return;
    }
    if (e->is_delayed) {
        delay_end(d, e);
        waiting_set(e, &e->owner);
        e->owner = m->owner;
        entry_resolve_waiting(d, e);
        return;
    }
    if (is_waiting(e, &m->owner))
        waiting_set(e, NULL);
    if (!is_later(&m->owner, &e->owner)) {
        send_about_entry(d, &m->owner, DIRECTORY_DISCONNECT, e, DIRECTORY_DISCONNECT_TAKEOVER);
        return;
    }
    if (directory_is_live(d, &e->owner))
        send_about_entry(d, &e->owner, DIRECTORY_DISCONNECT, e, DIRECTORY_DISCONNECT_TAKEOVER);
    e->owner = m->owner;
    if (e->waiting != NULL)
        entry_resolve_waiting(d, e);
}

/* Removes the waiting claim, or the owner, which the waiting claim then replaces. An owner that has
 * only moved to another registrar is still connected, so a closed connection must not replace
 * it. */
static void on_release(struct directory_loop *d, const struct directory_message *m)
{
    struct entry *e = entry_find(d, m->tenant, m->client);
    if (e == NULL)
        return;
    if (is_waiting(e, &m->owner)) {
        waiting_set(e, NULL);
        return;
    }
    if (!owner_eq(&e->owner, &m->owner))
        return;
    if ((m->value & DIRECTORY_IS_MOVED) && e->waiting != NULL && e->is_waiting_closed) {
        send_about_entry(d, e->waiting, DIRECTORY_REFUSE, e, DIRECTORY_REFUSED);
        waiting_set(e, NULL);
    }
    entry_promote_waiting(d, e);
}

static void on_find(struct directory_loop *d, const struct directory_message *m)
{
    struct entry *e = entry_find(d, m->tenant, m->client);
    struct directory_message no_owner = {.kind = DIRECTORY_FOUND,
                                         .tenant = m->tenant,
                                         .client = m->client,
                                         .token = m->owner.conn_id,
                                         .value = DIRECTORY_NO_OWNER};
    if (e != NULL)
        send_about_entry(d, &m->owner, DIRECTORY_FOUND, e, DIRECTORY_HAS_OWNER);
    else
        directory_send(d, &m->owner, &no_owner);
}

/* Tells the owner to disconnect. The answer follows when it is gone. */
static void on_kill(struct directory_loop *d, const struct directory_message *m)
{
    struct entry *e = entry_find(d, m->tenant, m->client);
    if (e == NULL) {
        on_find(d, m);
        return;
    }
    if (e->is_delayed)
        entry_grant(d, e);
    struct kill_request *k = mem_new(sizeof *k);
    k->requester = m->owner;
    k->next = e->kill_request;
    e->kill_request = k;
    send_about_entry(d, &e->owner, DIRECTORY_DISCONNECT, e, DIRECTORY_DISCONNECT_KILL);
}

/* A later message of the sender may have released this claim, or brought it back. The sender is
 * asked, and answers only if the claim belongs here. */
static void on_out_of_order(struct directory_loop *d, const struct directory_message *m)
{
    const struct entry *e = entry_find(d, m->tenant, m->client);
    bool is_known = e != NULL && (owner_eq(&e->owner, &m->owner) || is_waiting(e, &m->owner));
    bool is_release = m->kind == DIRECTORY_RELEASE;
    if (is_release)
        on_release(d, m);
    if (is_known == is_release)
        request_repetition(d, m);
}

void directory_registrar_receive(struct directory_loop *d, const struct directory_message *m)
{
    bool is_query = m->kind == DIRECTORY_FIND || m->kind == DIRECTORY_KILL;
    if (!is_query && (m->tenant.n > UINT16_MAX || m->client.n > UINT16_MAX))
        return; /* no connection has such a name */
    if (!is_query && !directory_check_order(d, m))
        on_out_of_order(d, m);
    else if (m->kind == DIRECTORY_CLAIM)
        on_claim(d, m);
    else if (m->kind == DIRECTORY_REGISTER)
        on_register(d, m);
    else if (m->kind == DIRECTORY_RELEASE)
        on_release(d, m);
    else if (m->kind == DIRECTORY_FIND)
        on_find(d, m);
    else
        on_kill(d, m);
}

void directory_registrar_grant_delayed(struct directory_loop *d)
{
    for (size_t at = 0; d->delayed.count > 0;)
        entry_grant(d, map_any(&d->delayed, &at));
}

void directory_entry_review(struct directory_loop *d, struct entry *e)
{
    if (e->waiting != NULL ? !can_release(d, &e->owner) : !directory_is_live(d, &e->owner))
        entry_replace_owner(d, e);
}

void directory_registrar_deinit(struct directory_loop *d)
{
    size_t at = 0;
    for (struct entry *e; (e = map_any(&d->entry, &at)) != NULL;) {
        kills_end(d, e, false);
        entry_free(d, e);
    }
    map_deinit(&d->entry);
    map_deinit(&d->delayed);
}
