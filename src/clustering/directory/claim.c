/* The claims of the connections of this loop.
 *
 * Every loop has two parts. Claims, by conn_id, are what connections of this loop own or request.
 * Entries (registrar.c) are the owners of the clients whose registrar is this loop. The parts
 * exchange one-way messages (send.c):
 *
 *   claims   CLAIM, REGISTER (again, to a new registrar), RELEASE, FIND, KILL  -->  registrar
 *   claims   <--  GRANT, REFUSE, DISCONNECT, FOUND, LIST_CLAIMS, REPEAT_CLAIM       registrar
 *
 * 1. A lost message may cause a claim to time out, but never leads to two owners.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "directory/directory_priv.h"

enum claim_state {
    CLAIM_ST_PENDING, /* requested; done has not been called */
    CLAIM_ST_GRANTED,
    CLAIM_ST_QUERY, /* not a claim, but a FIND or KILL that waits for its answer */
};

/* The caller of a pending claim or a query. */
struct caller {
    struct heap_node due; /* in directory_loop.deadlines */
    struct claim *claim;
    directory_done *done;
    directory_found *found; /* set instead of `done` by directory_find */
    void *arg;
    usec_t age; /* of the connection, when its claim began */
};

/* Each connection keeps one, so the fields that it needs only for a moment are separate. */
struct claim {
    uint64_t conn_id;
    uint64_t number; /* the time of the CONNECT, then as given by its registrar */
    usec_t deadline;
    struct directory_owner registrar; /* node, epoch and loop where it is registered */
    struct caller *caller;            /* NULL: granted */
    /* with REGISTER: the previous registrar until the new one has confirmed; NULL: none */
    struct directory_owner *former_registrar;
    uint32_t attempt; /* counts the registrars to which the CLAIM was sent */
    uint32_t tenant_len, client_len;
    uint8_t state;  /* enum claim_state */
    bool is_closed; /* the client has closed the connection: do not disconnect an owner for it */
    char text[];    /* the tenant and the client */
};

static struct str claim_tenant(const struct claim *claim)
{
    return str_view(claim->text, claim->tenant_len);
}

static struct str claim_client(const struct claim *claim)
{
    return str_view(claim->text + claim->tenant_len, claim->client_len);
}

static bool claim_eq(const void *item, const void *key)
{
    return ((const struct claim *)item)->conn_id == *(const uint64_t *)key;
}

static struct claim *claim_find(const struct directory_loop *d, uint64_t conn_id)
{
    return map_find(&d->claim, hash_u64(conn_id), claim_eq, &conn_id);
}

static void arm_deadline_timer(struct directory_loop *d)
{
    net_timer_set(d->net, &d->deadline_timer, heap_deadline(&d->deadlines));
}

static struct claim *claim_alloc(struct str tenant, struct str client, uint64_t conn_id)
{
    struct claim *claim = mem_new(sizeof *claim + tenant.n + client.n);
    claim->conn_id = conn_id;
    claim->tenant_len = (uint32_t)tenant.n;
    claim->client_len = (uint32_t)client.n;
    directory_names_copy(claim->text, tenant, client);
    return claim;
}

/* Creates a pending claim, chooses its registrar and starts its timeout. Sends nothing. */
static struct claim *claim_new(struct directory_loop *d, struct str tenant, struct str client,
                               uint64_t conn_id)
{
    must(conn_id != 0 && claim_find(d, conn_id) == NULL);
    struct claim *claim = claim_alloc(tenant, client, conn_id);
    claim->caller = mem_new(sizeof *claim->caller);
    claim->caller->claim = claim;
    claim->attempt = 1;
    claim->number = directory_number_next(d);
    directory_tick(d);
    claim->registrar = directory_registrar_choose(d, tenant, client);
    map_put(&d->claim, hash_u64(conn_id), claim);
    claim->deadline = usec_add(net_loop_now(d->net), d->directory->conf.connect_usec);
    heap_put(&d->deadlines, &claim->caller->due, claim->deadline);
    arm_deadline_timer(d);
    return claim;
}

static void caller_free(struct directory_loop *d, struct claim *claim)
{
    if (claim->caller != NULL)
        heap_del(&d->deadlines, &claim->caller->due);
    claim->caller = mem_free(claim->caller);
}

static void claim_free(struct directory_loop *d, struct claim *claim)
{
    map_del(&d->claim, hash_u64(claim->conn_id), claim);
    caller_free(d, claim);
    mem_free(claim->former_registrar);
    mem_free(claim);
}

/* Builds a message that names this claim as the owner. */
static struct directory_message claim_message(const struct directory_loop *d,
                                              const struct claim *claim, enum directory_kind kind)
{
    const struct directory_conf *conf = &d->directory->conf;
    return (struct directory_message){.kind = kind,
                                      .tenant = claim_tenant(claim),
                                      .client = claim_client(claim),
                                      .owner = {.node = conf->node,
                                                .epoch = conf->epoch,
                                                .loop = d->index,
                                                .conn_id = claim->conn_id,
                                                .number = claim->number},
                                      .value = claim->is_closed ? DIRECTORY_IS_CLOSED : 0u};
}

usec_t directory_claim_waited(const struct directory_loop *d, uint64_t conn_id)
{
    usec_t began_at = directory_deadline(d, conn_id) - d->directory->conf.connect_usec;
    const struct claim *claim = claim_find(d, conn_id);
    usec_t age = claim != NULL && claim->caller != NULL ? claim->caller->age : 0;
    return age + usec_until(began_at, net_loop_now(d->net));
}

/* Sends the CLAIM to the registrar. requested_at: `value` of the REPEAT_CLAIM that it answers, or
 * 0. */
static void send_claim_request(struct directory_loop *d, struct claim *claim, uint64_t requested_at)
{
    struct directory_message m = claim_message(d, claim, DIRECTORY_CLAIM);
    m.value |= DIRECTORY_CAN_REPEAT;
    m.token = requested_at;
    m.waited = directory_claim_waited(d, claim->conn_id);
    m.owner.attempt = claim->attempt;
    directory_send(d, &claim->registrar, &m);
}

/* is_moved, for a RELEASE: the connection still exists, and its claim is now at another
 * registrar. */
static void claim_send_flagged(struct directory_loop *d, const struct claim *claim,
                               const struct directory_owner *registrar, enum directory_kind kind,
                               bool is_moved)
{
    struct directory_message m = claim_message(d, claim, kind);
    m.value |= is_moved ? DIRECTORY_IS_MOVED : 0u;
    directory_send(d, registrar, &m);
}

static void claim_send_to(struct directory_loop *d, const struct claim *claim,
                          const struct directory_owner *registrar, enum directory_kind kind)
{
    claim_send_flagged(d, claim, registrar, kind, false);
}

static void claim_send(struct directory_loop *d, const struct claim *claim,
                       enum directory_kind kind)
{
    claim_send_to(d, claim, &claim->registrar, kind);
}

static bool is_same_process(const struct directory_owner *a, const struct directory_owner *b)
{
    return uuid_eq(&a->node, &b->node) && a->epoch == b->epoch;
}

/* Attempt 0 means that the message names no attempt, and matches any. */
static bool is_current_attempt(const struct claim *claim, const struct directory_owner *owner)
{
    return owner->attempt == 0 || owner->attempt == claim->attempt;
}

bool directory_claim_is_registered_at(struct directory_loop *d, const struct directory_owner *owner,
                                      const struct directory_owner *registrar)
{
    const struct claim *claim = claim_find(d, owner->conn_id);
    return claim != NULL && is_same_process(&claim->registrar, registrar) &&
           is_current_attempt(claim, owner);
}

/* Sends a RELEASE to the registrar from which the claim has moved, if it still holds the claim. */
static void release_former_registrar(struct directory_loop *d, struct claim *claim, bool is_moved)
{
    if (claim->former_registrar != NULL)
        claim_send_flagged(d, claim, claim->former_registrar, DIRECTORY_RELEASE, is_moved);
    claim->former_registrar = mem_free(claim->former_registrar);
}

void directory_claim_registered(struct directory_loop *d, uint64_t conn_id,
                                const struct directory_owner *registrar)
{
    struct claim *claim = claim_find(d, conn_id);
    if (claim != NULL && is_same_process(&claim->registrar, registrar))
        release_former_registrar(d, claim, true);
}

/* Moves a claim to another registrar. A pending claim starts again there. A granted one stays at
 * the old registrar until the new one has confirmed it, so that other claims always find the
 * owner. */
static void claim_move_to(struct directory_loop *d, struct claim *claim,
                          const struct directory_owner *registrar)
{
    struct directory_owner previous = claim->registrar;
    claim->registrar = *registrar;
    if (claim->state == CLAIM_ST_PENDING) {
        claim->is_closed = claim->is_closed || directory_is_client_closed(d, claim->conn_id);
        /* the CLAIM may still arrive there */
        claim_send_to(d, claim, &previous, DIRECTORY_RELEASE);
        claim->attempt++;
        send_claim_request(d, claim, 0);
        return;
    }
    if (claim->former_registrar == NULL)
        claim->former_registrar = mem_dup(&previous, sizeof previous);
    else
        claim_send_flagged(d, claim, &previous, DIRECTORY_RELEASE, true);
    /* also if that node has restarted, as its new process would get the RELEASE */
    if (uuid_eq(&claim->former_registrar->node, &registrar->node))
        claim->former_registrar = mem_free(claim->former_registrar);
    claim_send(d, claim, DIRECTORY_REGISTER);
    if (uuid_eq(&registrar->node, &d->directory->conf.node))
        release_former_registrar(d, claim, true);
}

/* Chooses the registrar again after a failure. Returns false if the choice is still the same. */
bool directory_claim_move(struct directory_loop *d, uint64_t conn_id)
{
    struct claim *claim = claim_find(d, conn_id);
    if (claim == NULL)
        return true;
    struct directory_owner registrar =
        directory_registrar_choose(d, claim_tenant(claim), claim_client(claim));
    if (is_same_process(&registrar, &claim->registrar))
        return false;
    claim_move_to(d, claim, &registrar);
    return true;
}

/* Ends a query or a pending claim and runs its callback. Only a granted claim exists afterwards. */
static void claim_complete(struct directory_loop *d, struct claim *claim, enum outcome outcome,
                           const struct directory_owner *owner)
{
    struct caller copy = *claim->caller;
    if (outcome == OUTCOME_OK && claim->state == CLAIM_ST_PENDING) {
        claim->state = CLAIM_ST_GRANTED;
        caller_free(d, claim);
    } else {
        claim_free(d, claim);
    }
    arm_deadline_timer(d);
    if (copy.found != NULL)
        copy.found(copy.arg, outcome, outcome == OUTCOME_OK ? owner : NULL);
    else
        copy.done(copy.arg, outcome);
}

/* Fails the claims and queries whose deadline has passed. A claim is also released, as its
 * registrar may still grant it. */
static void on_deadline(void *arg, usec_t now)
{
    struct directory_loop *d = arg;
    for (struct heap_node *n; (n = heap_top(&d->deadlines)) != NULL && n->at <= now;) {
        struct claim *claim = container_of(n, struct caller, due)->claim;
        if (claim->state == CLAIM_ST_PENDING && now < directory_grace_end(d, claim->deadline)) {
            heap_put(&d->deadlines, n, now + DIRECTORY_TICK_USEC); /* the grace may end early */
            continue;
        }

        if (claim->state == CLAIM_ST_PENDING)
            claim_send(d, claim, DIRECTORY_RELEASE);
        claim_complete(d, claim, OUTCOME_E_UNAVAILABLE, NULL);
    }
    arm_deadline_timer(d);
}

/* A registrar has named a connection that this process does not have. That registrar needs a
 * RELEASE, because the next claim of the client waits for it. */
static void release_unknown(struct directory_loop *d, const struct uuid *from,
                            const struct directory_message *m)
{
    struct claim *unknown = claim_alloc(m->tenant, m->client, m->token);
    unknown->registrar = directory_registrar_at(d, from, m->tenant, m->client);
    claim_send(d, unknown, DIRECTORY_RELEASE);
    mem_free(unknown);
}

/* Ignores a grant for an earlier attempt: the current registrar may know an owner for which the
 * claim must wait. Releases a grant for a claim that has timed out. */
static void on_grant(struct directory_loop *d, const struct uuid *from,
                     const struct directory_message *m)
{
    struct claim *claim = claim_find(d, m->token);
    if (claim != NULL && claim->state == CLAIM_ST_PENDING &&
        uuid_eq(&claim->registrar.node, from) && is_current_attempt(claim, &m->owner)) {
        if (m->owner.number > claim->number)
            claim->number = m->owner.number;
        claim_complete(d, claim, OUTCOME_OK, NULL);
    } else if (claim == NULL) { /* the claim has timed out */
        release_unknown(d, from, m);
    }
}

/* The registrar knows another connection of the client and asks whether this claim is still valid.
 * A claim that has moved elsewhere does not answer, as that connection may be newer. A granted
 * claim registers again, so that the claim numbers decide. */
static void on_repeat_claim(struct directory_loop *d, const struct directory_message *m)
{
    struct claim *claim = claim_find(d, m->token);
    if (claim == NULL || !is_same_process(&claim->registrar, &m->owner))
        return;
    if (claim->state == CLAIM_ST_GRANTED)
        claim_send(d, claim, DIRECTORY_REGISTER);
    if (claim->state != CLAIM_ST_PENDING)
        return;
    claim->is_closed = claim->is_closed || directory_is_client_closed(d, claim->conn_id);
    send_claim_request(d, claim, m->value);
}

/* Another connection of the client, or an operator, requests the end of this one. */
static void on_disconnect(struct directory_loop *d, const struct uuid *from,
                          const struct directory_message *m)
{
    const struct claim *claim = claim_find(d, m->token);
    const struct directory_host *h = &d->directory->conf.host;
    if (claim != NULL && claim->state == CLAIM_ST_GRANTED) {
        h->disconnect(h->arg, d->index, m->token, (enum directory_disconnect)m->value);
    } else if (claim == NULL) {
        /* the claim was released and the messages crossed, or this process never had it */
        release_unknown(d, from, m);
    }
}

/* The registrar was cut off, or considered this process dead and forgot its owners. */
static void on_list_claims(struct directory_loop *d, const struct directory_owner *registrar)
{
    directory_registrar_announced(d, registrar);
    directory_peer_ensure(d, registrar)->wants_all_claims = true;
    directory_sweep_request(d);
}

/* REFUSE ends a pending claim, FOUND a query. */
static void on_refuse_or_found(struct directory_loop *d, const struct directory_message *m)
{
    struct claim *claim = claim_find(d, m->token);
    bool is_refused = m->kind == DIRECTORY_REFUSE;
    if (claim != NULL && claim->state == (is_refused ? CLAIM_ST_PENDING : CLAIM_ST_QUERY))
        claim_complete(d, claim,
                       is_refused                       ? OUTCOME_E_CONFLICT
                       : m->value == DIRECTORY_NO_OWNER ? OUTCOME_E_NO_SESSION
                                                        : OUTCOME_OK,
                       &m->owner);
}

void directory_receive(struct directory_loop *d, const struct uuid *from, struct str message)
{
    struct directory_message m;
    if (directory_decode(message, &m))
        directory_message_handle(d, from, &m);
}

/* Passes a message to the registrar or to the claims of this loop, according to its kind. */
void directory_message_handle(struct directory_loop *d, const struct uuid *from,
                              const struct directory_message *m)
{
    directory_tick(d);
    directory_number_seen(d, m->owner.number);
    switch (m->kind) {
    case DIRECTORY_CLAIM:
    case DIRECTORY_REGISTER:
    case DIRECTORY_RELEASE:
    case DIRECTORY_FIND:
    case DIRECTORY_KILL:
        directory_registrar_receive(d, m);
        break;
    case DIRECTORY_GRANT:
        on_grant(d, from, m);
        break;
    case DIRECTORY_DISCONNECT:
        on_disconnect(d, from, m);
        break;
    case DIRECTORY_REFUSE:
    case DIRECTORY_FOUND:
        on_refuse_or_found(d, m);
        break;
    case DIRECTORY_LIST_CLAIMS:
        on_list_claims(d, &m->owner);
        break;
    case DIRECTORY_REPEAT_CLAIM:
        on_repeat_claim(d, m);
        break;
    case DIRECTORY_AVOID:
    case DIRECTORY_PROBE:
        directory_members_receive(d, from, m);
        break;
    case DIRECTORY_BARRIER:
    case DIRECTORY_BARRIER_DONE:
        directory_barrier_receive(d, m);
        break;
    }
}

void directory_claim_review(struct directory_loop *d, struct claim *claim)
{
    if (claim->state == CLAIM_ST_QUERY)
        return;

    struct directory_owner registrar =
        directory_registrar_choose(d, claim_tenant(claim), claim_client(claim));
    if (!is_same_process(&registrar, &claim->registrar) || registrar.loop != claim->registrar.loop)
        claim_move_to(d, claim, &registrar);
    else if (claim->state == CLAIM_ST_GRANTED &&
             directory_peer_ensure(d, &registrar)->gets_all_claims)
        claim_send(d, claim, DIRECTORY_REGISTER);
}

void directory_claims_review_pending(struct directory_loop *d)
{
    for (size_t i = 0; i < d->deadlines.count; i++)
        directory_claim_review(d,
                               container_of(d->deadlines.slot[i].node, struct caller, due)->claim);
}

/* ---- functions of directory.h ---- */

void directory_claim(struct directory_loop *d, struct str tenant, struct str client,
                     const struct directory_claimant *who, directory_done *done, void *arg)
{
    /* A CONNECT may be read in the last turns of a node, and the answer would outlive its connection. */
    if (d->is_stopped)
        return;

    struct claim *claim = claim_new(d, tenant, client, who->conn_id);
    claim->number -= usec_min(hlc_of_ms(who->age / USEC_MSEC), claim->number - 1);
    claim->is_closed = who->is_closed;
    claim->caller->age = who->age;
    claim->caller->done = done;
    claim->caller->arg = arg;
    send_claim_request(d, claim, 0);
}

usec_t directory_deadline(const struct directory_loop *d, uint64_t conn_id)
{
    const struct claim *claim = claim_find(d, conn_id);
    return claim != NULL ? claim->deadline
                         : usec_add(net_loop_now(d->net), d->directory->conf.connect_usec);
}

usec_t directory_grace_end(const struct directory_loop *d, usec_t deadline)
{
    return directory_was_absent(d) ? deadline : usec_add(deadline, d->directory->conf.grace_usec);
}

uint64_t directory_claim_number(struct directory_loop *d, uint64_t conn_id, uint64_t above)
{
    const struct claim *claim = claim_find(d, conn_id);
    uint64_t number = claim != NULL ? claim->number : directory_number_next(d);
    return number > above ? number : above + 1;
}

/* Releases the claim at its registrar, and at the former one if the claim is just moving. */
void directory_release(struct directory_loop *d, struct str tenant, struct str client,
                       uint64_t conn_id)
{
    /* The stop has ended all claims, and a detach may fail after it. */
    if (d->is_stopped)
        return;

    struct claim *claim = claim_find(d, conn_id);
    must(claim != NULL && str_eq(claim_tenant(claim), tenant) &&
         str_eq(claim_client(claim), client));
    claim_send(d, claim, DIRECTORY_RELEASE);
    release_former_registrar(d, claim, false);
    claim_free(d, claim);
    arm_deadline_timer(d);
}

/* Sends a FIND or KILL. The query is stored among the claims, with a random conn_id whose top bit
 * is set. */
static struct claim *query_start(struct directory_loop *d, struct str tenant, struct str client,
                                 enum directory_kind kind)
{
    uint64_t token;
    do
        token = rng_u64(net_loop_rng(d->net)) | (uint64_t)1 << 63;
    while (claim_find(d, token) != NULL);
    struct claim *claim = claim_new(d, tenant, client, token);
    claim->state = CLAIM_ST_QUERY;
    claim_send(d, claim, kind);
    return claim;
}

void directory_kill(struct directory_loop *d, struct str tenant, struct str client,
                    directory_done *done, void *arg)
{
    struct claim *claim = query_start(d, tenant, client, DIRECTORY_KILL);
    claim->caller->done = done;
    claim->caller->arg = arg;
}

void directory_find(struct directory_loop *d, struct str tenant, struct str client,
                    directory_found *cb, void *arg)
{
    struct claim *claim = query_start(d, tenant, client, DIRECTORY_FIND);
    claim->caller->found = cb;
    claim->caller->arg = arg;
}

void directory_claims_init(struct directory_loop *d)
{
    net_timer_init(&d->deadline_timer, on_deadline, d);
}

void directory_claims_drop(struct directory_loop *d)
{
    size_t at = 0;
    for (struct claim *claim; (claim = map_any(&d->claim, &at)) != NULL;)
        claim_free(d, claim);
}

void directory_claims_deinit(struct directory_loop *d)
{
    net_timer_del(d->net, &d->deadline_timer);
    directory_claims_drop(d);
    map_deinit(&d->claim);
    heap_deinit(&d->deadlines);
}
