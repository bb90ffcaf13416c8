/* The keyring of this node, and its changes.  SPDX-License-Identifier: Apache-2.0
 *
 * Each node publishes the fingerprints of its keys in a row of the table, beginning with the key
 * that it uses.  Every node thus sees which members have a change.  A change is sent as a call to
 * loop 0 of each live member that is not revoked.  Its payload is encrypted like a gossip packet,
 * so the sender must have a key.  The payload names the epoch of the receiver, so it cannot be
 * replayed after a restart.
 *
 * The file "keyring" in the data directory stores a keyring that was changed at run time.  Its line
 * "origin" has the fingerprints of the configured keys at that time.  When the configured keys have
 * changed since then, they are newer, and the file is ignored.
 *
 * Invariant: when keys are configured, the keyring is never empty. Keys never appear in log lines
 * or rows. */
#include "cluster/keyring_priv.h"

#include <errno.h>

#include "base/crc.h"
#include "base/hex.h"
#include "base/mem.h"
#include "cluster/admin_state.h"
#include "cluster/cluster_priv.h"
#include "cluster/record_priv.h"
#include "crypto/aead.h"

#define ROW_KEY "keyring"
#define FINGERPRINT_LEN 8
#define FILE_NAME "keyring"
#define FILE_MAX 4096
#define CHANGE_TIMEOUT (5 * USEC_SEC)

struct pending_change { /* a change that waits for the results of other members */
    struct list link;
    struct cluster *c;
    cluster_keyring_cb *cb;
    void *arg;
    struct cluster_keyring_result result;
    unsigned waiting_count; /* unanswered calls, plus one until the change is applied here */
    bool is_sent;           /* the change was sent to all members */
    struct net_defer end;   /* calls cb */
};

struct pending_call { /* the call that carries a change to one member */
    struct pending_change *change;
    struct uuid peer;
};

bool cluster_key_parse(struct str text, uint8_t out[CLUSTER_KEY_LEN])
{
    return text.n == (size_t)2 * CLUSTER_KEY_LEN && hex_parse(text, out);
}

uint8_t cluster_key_id(const uint8_t key[CLUSTER_KEY_LEN])
{
    return (uint8_t)(1 + crc_update(0, key, CLUSTER_KEY_LEN) % 254);
}

static void fingerprint_compute(const uint8_t *key, uint8_t out[FINGERPRINT_LEN])
{
    uint8_t derived[CRYPTO_AEAD_KEY_LEN];
    crypto_aead_derive(key, STR("print"), derived);
    memcpy(out, derived, FINGERPRINT_LEN);
}

void cluster_key_fingerprint(const uint8_t key[CLUSTER_KEY_LEN], char out[CLUSTER_KEY_FINGERPRINT])
{
    uint8_t fingerprint[FINGERPRINT_LEN];
    fingerprint_compute(key, fingerprint);
    hex_format(fingerprint, FINGERPRINT_LEN, out);
}

/* --- the keyring of this node --- */

static struct cluster_key *ring_find(struct keyring *k, struct str fingerprint)
{
    for (size_t i = 0; i < k->count; i++) {
        char text[CLUSTER_KEY_FINGERPRINT];
        cluster_key_fingerprint(k->key[i].bytes, text);
        if (str_eq(fingerprint, str_of(text)))
            return &k->key[i];
    }
    return NULL;
}

/* Announces the fingerprints of the keys of this node, so that operators see which nodes have
 * them. */
static void publish_fingerprints(struct cluster *c)
{
    uint8_t value[CLUSTER_KEYRING_MAX * FINGERPRINT_LEN];
    struct keyring *k = &c->keyring;
    for (size_t i = 0; i < k->count; i++)
        fingerprint_compute(k->key[i].bytes, value + i * FINGERPRINT_LEN);
    struct gossip_event ev = {
        .kind = GOSSIP_EV_ROW_PUT,
        .space = CLUSTER_SPACE_NODE,
        .key = STR(ROW_KEY),
        .bytes = str_view(value, k->count * FINGERPRINT_LEN),
    };
    cluster_step(c, &ev);
}

/* Makes a changed keyring effective, announces it and stores it. */
static void on_ring_changed(struct cluster *c)
{
    cluster_cipher_keys_set(c->cipher, c->keyring.key, c->keyring.count);
    publish_fingerprints(c);
    cluster_persist_keyring(c);
}

static int ring_add(struct keyring *k, const uint8_t *bytes)
{
    for (size_t i = 0; i < k->count; i++)
        if (memcmp(k->key[i].bytes, bytes, CLUSTER_KEY_LEN) == 0)
            return 0;
    if (k->count == CLUSTER_KEYRING_MAX)
        return CLUSTER_KEYRING_E_FULL;
    k->key[k->count].id = cluster_key_id(bytes);
    memcpy(k->key[k->count++].bytes, bytes, CLUSTER_KEY_LEN);
    return 0;
}

/* Moves the key to the front, because the first key encrypts. */
static void ring_use(struct keyring *k, struct cluster_key *key)
{
    struct cluster_key first = *key;
    memmove(k->key + 1, k->key, (size_t)(key - k->key) * sizeof *key);
    k->key[0] = first;
}

/* An unknown key counts as removed.  The key that encrypts cannot be removed. */
static int ring_remove(struct keyring *k, struct str fingerprint)
{
    struct cluster_key *key = ring_find(k, fingerprint);
    if (key == NULL)
        return 0;
    if (key == k->key)
        return CLUSTER_KEYRING_E_USED;
    memmove(key, key + 1, (size_t)(k->key + --k->count - key) * sizeof *key);
    return 0;
}

/* Applies a change of an operator to the keyring of this node. */
static int change_apply(struct cluster *c, const struct cluster_keyring_change *change)
{
    struct keyring *k = &c->keyring;
    int r = 0;
    if (k->count == 0)
        return CLUSTER_KEYRING_E_UNENCRYPTED;
    if (change->op == CLUSTER_KEYRING_ADD)
        r = ring_add(k, change->key);
    else if (change->op == CLUSTER_KEYRING_REMOVE)
        r = ring_remove(k, change->fingerprint);
    else if (ring_find(k, change->fingerprint) == NULL)
        r = CLUSTER_KEYRING_E_UNKNOWN;
    else
        ring_use(k, ring_find(k, change->fingerprint));
    if (r != 0)
        return r;
    static const char *const what[] = {"", "added a key to the keyring",
                                       "encrypts with another key of the keyring",
                                       "removed a key from the keyring"};
    log_line(c->log, LOG_LEVEL_NOTICE, "cluster.keyring", "this node %s", what[change->op]);
    on_ring_changed(c);
    return 0;
}

/* --- the keys of all members --- */

/* Finds or inserts the entry of a fingerprint in the sorted list.  Returns NULL when the list is
 * full. */
static struct cluster_keyring_key *key_list_ensure(struct cluster_keyring_key *list, size_t *count,
                                                   const char *fingerprint)
{
    size_t i = 0;
    while (i < *count && strcmp(list[i].fingerprint, fingerprint) < 0)
        i++;
    if (i < *count && strcmp(list[i].fingerprint, fingerprint) == 0)
        return &list[i];
    if (*count == CLUSTER_KEYRING_LIST_MAX)
        return NULL;
    memmove(list + i + 1, list + i, (*count - i) * sizeof *list);
    ++*count;
    list[i] = (struct cluster_keyring_key){0};
    memcpy(list[i].fingerprint, fingerprint, CLUSTER_KEY_FINGERPRINT);
    return &list[i];
}

/* Reads the "keyring" row of each member: its fingerprints, beginning with the key that
 * encrypts. */
size_t cluster_keyring_list(const struct cluster_view *s,
                            struct cluster_keyring_key out[CLUSTER_KEYRING_LIST_MAX])
{
    size_t count = 0, at = 0;
    const struct cluster_row *r;
    while ((r = cluster_row_next(s, CLUSTER_SPACE_NODE, STR(ROW_KEY), &at)) != NULL) {
        if (cluster_is_revoked(s, &r->owner))
            continue;
        for (size_t i = 0; str_eq(r->key, STR(ROW_KEY)) && (i + 1) * FINGERPRINT_LEN <= r->value.n;
             i++) {
            char fingerprint[CLUSTER_KEY_FINGERPRINT];
            hex_format((const uint8_t *)r->value.p + i * FINGERPRINT_LEN, FINGERPRINT_LEN,
                       fingerprint);
            struct cluster_keyring_key *k = key_list_ensure(out, &count, fingerprint);
            if (k == NULL)
                continue;
            k->holders++;
            k->users += i == 0;
            k->is_ours |= uuid_eq(&r->owner, cluster_self(s));
        }
    }
    return count;
}

static const struct cluster_keyring_key *key_list_find(const struct cluster_keyring_key *list,
                                                       size_t count, struct str fingerprint)
{
    for (size_t i = 0; i < count; i++)
        if (str_eq(fingerprint, str_of(list[i].fingerprint)))
            return &list[i];
    return NULL;
}

/* True for the members that get changes of the keyring: live and not revoked. */
static bool is_receiver(const struct cluster_view *s, const struct cluster_member *m)
{
    return m->state <= CLUSTER_ST_SUSPECT && !cluster_is_revoked(s, &m->uuid);
}

static size_t receiver_count(const struct cluster_view *s)
{
    const struct cluster_member *m;
    size_t count = 0;
    for (size_t i = 0; (m = cluster_member_at(s, i)) != NULL; i++)
        count += is_receiver(s, m);
    return count;
}

/* Checks that the change does not cut off a live member. */
static int change_check(const struct cluster_view *s, const struct cluster_keyring_change *change)
{
    struct cluster_keyring_key list[CLUSTER_KEYRING_LIST_MAX];
    size_t count = cluster_keyring_list(s, list);
    const struct cluster_keyring_key *k = key_list_find(list, count, change->fingerprint);
    if (s->c->keyring.count == 0)
        return CLUSTER_KEYRING_E_UNENCRYPTED;
    if (change->op == CLUSTER_KEYRING_ADD)
        return 0;
    if (k == NULL)
        return CLUSTER_KEYRING_E_UNKNOWN;
    if (change->op == CLUSTER_KEYRING_REMOVE)
        return k->users > 0 ? CLUSTER_KEYRING_E_USED : 0;
    return k->holders < receiver_count(s) ? CLUSTER_KEYRING_E_MISSING : 0;
}

/* --- sending a change to the other members --- */

/* Encodes the change for one member and its current epoch, and encrypts it like a gossip packet. */
static void request_encrypt(struct cluster *c, const struct cluster_keyring_change *change,
                            const struct cluster_member *to, struct buf *out)
{
    struct buf plain = {0};
    struct cluster_keyring_request request = {.op = change->op,
                                              .key = STR(""),
                                              .fingerprint = change->fingerprint,
                                              .target = to->uuid,
                                              .epoch = to->epoch};
    if (change->op == CLUSTER_KEYRING_ADD) {
        request.key = str_view(change->key, CLUSTER_KEY_LEN);
        request.fingerprint = STR("");
    }
    cluster_record_keyring_request_put(&plain, &request);
    cluster_cipher_encrypt(c->cipher, buf_str(&plain), out);
    buf_deinit(&plain);
}

/* Returns false unless this is a valid change for the current epoch of this node. */
static bool request_decode(const struct cluster *c, struct str plain,
                           struct cluster_keyring_change *change)
{
    struct cluster_keyring_request request;
    if (!cluster_record_keyring_request_get(plain, &request) ||
        !uuid_eq(&request.target, &c->id.uuid) || request.epoch != c->id.epoch)
        return false;
    *change = (struct cluster_keyring_change){(enum cluster_keyring_op)request.op,
                                              (const uint8_t *)request.key.p, request.fingerprint};
    return true;
}

/* Executes a keyring change of another node.  The change is encrypted like a gossip packet, which
 * proves that the sender has a key of the cluster. */
static void on_change_request(void *arg, struct cluster_request *rq,
                              const struct cluster_from *from, struct str payload)
{
    struct cluster *c = arg;
    struct cluster_keyring_change change;
    struct buf plain = {0};
    (void)from;
    if (rq == NULL)
        return;
    if (cluster_cipher_decrypt(c->cipher, payload, &plain) != 0 ||
        !request_decode(c, buf_str(&plain), &change)) {
        c->stats.forged++;
        cluster_request_refuse(rq);
    } else {
        char outcome = (char)change_apply(c, &change);
        cluster_request_reply(rq, str_view(&outcome, 1));
    }
    buf_deinit(&plain);
}

/* Reports the result to the caller of cluster_keyring_apply. */
static void change_end(void *arg)
{
    struct pending_change *pending = arg;
    list_del(&pending->link);
    pending->cb(pending->arg, &pending->result);
    mem_free(pending);
}

/* One member, possibly this node, has finished.  After the last one the result is reported. */
static void change_step_done(struct pending_change *pending)
{
    pending->waiting_count--;
    if (pending->waiting_count == 0 && pending->is_sent)
        net_loop_defer(pending->c->loop0, &pending->end);
}

/* The result names only one failed member: the last. */
static void change_set_failure(struct pending_change *pending, const struct uuid *peer, int outcome,
                               bool is_silent)
{
    pending->result.failed = *peer;
    pending->result.outcome = outcome;
    pending->result.is_link_error = is_silent;
}

/* The reply of a member is one byte: 0 or a cluster_keyring_outcome. */
static void on_reply(void *arg, int outcome, struct str reply)
{
    struct pending_call *call = arg;
    struct pending_change *pending = call->change;
    if (outcome == 0 && reply.n == 1 && reply.p[0] == 0)
        pending->result.done++;
    else
        change_set_failure(pending, &call->peer,
                           outcome != 0 || reply.n != 1 ? outcome : (uint8_t)reply.p[0],
                           outcome != 0);
    mem_free(call);
    change_step_done(pending);
}

static void change_send(struct pending_change *pending, const struct cluster_keyring_change *change,
                        const struct cluster_member *m)
{
    struct buf encrypted = {0};
    struct pending_call *k = mem_new(sizeof *k);
    k->change = pending;
    k->peer = m->uuid;
    pending->result.asked++;
    request_encrypt(pending->c, change, m, &encrypted);
    struct cluster_call call = {
        .peer = m->uuid,
        .service = CLUSTER_SERVICE_KEYRING,
        .priority = CLUSTER_PRIORITY_CONTROL,
        .timeout = CHANGE_TIMEOUT,
        .payload = buf_str(&encrypted),
    };
    int r = cluster_link_call(pending->c->links.by_loop[0], &call, on_reply, k, NULL);
    if (r == 0) {
        pending->waiting_count++;
    } else {
        change_set_failure(pending, &m->uuid, r, true);
        mem_free(k);
    }
    buf_deinit(&encrypted);
}

int cluster_keyring_apply(struct cluster_view *s, const struct cluster_keyring_change *change,
                          cluster_keyring_cb *cb, void *arg)
{
    struct cluster *c = s->c;
    must(s->loop == c->loop0);
    int r = change_check(s, change);
    if (r != 0)
        return r;
    struct pending_change *pending = mem_new(sizeof *pending);
    *pending = (struct pending_change){
        .c = c, .cb = cb, .arg = arg, .result = {.asked = 1, .done = 1}, .waiting_count = 1};
    net_defer_init(&pending->end, change_end, pending);
    list_push_back(&c->keyring.pending_change, &pending->link);
    const struct cluster_member *m;
    for (size_t i = 0; (m = cluster_member_at(s, i)) != NULL; i++)
        if (is_receiver(s, m) && !uuid_eq(&m->uuid, cluster_self(s)))
            change_send(pending, change, m);
    r = change_apply(c, change); /* must come last: the change is sent with the old key */
    if (r != 0) {
        pending->result.done--;
        change_set_failure(pending, cluster_self(s), r, false);
    }
    pending->is_sent = true;
    change_step_done(pending);
    return 0;
}

/* --- the file, and the start --- */

/* Writes the fingerprints of the configured keys, separated by commas. */
static void origin_format(const struct cluster_host_key *key, size_t count, char *out)
{
    for (size_t i = 0; i < count; i++) {
        cluster_key_fingerprint(key[i].bytes, out);
        out += CLUSTER_KEY_FINGERPRINT;
        out[-1] = i + 1 < count ? ',' : 0;
    }
}

void cluster_keyring_format(const struct keyring *k, struct buf *out)
{
    buf_printf(out, "origin %s\n", k->origin);
    for (size_t i = 0; i < k->count; i++) {
        hex_put(out, str_view(k->key[i].bytes, CLUSTER_KEY_LEN));
        buf_put_u8(out, '\n');
    }
}

int cluster_keyring_parse(struct str text, struct keyring *k)
{
    struct str line;
    uint8_t bytes[CLUSTER_KEY_LEN];
    if (!str_next(&text, '\n', &line) || !str_has_prefix(line, STR("origin ")))
        return -EINVAL;
    if (!str_eq(str_view(line.p + 7, line.n - 7), str_of(k->origin)))
        return -ESTALE;
    while (str_next(&text, '\n', &line))
        if (line.n > 0 && (!cluster_key_parse(line, bytes) || ring_add(k, bytes) != 0))
            return -EINVAL;
    return k->count == 0 ? -EINVAL : 0;
}

/* Reads the stored keyring into *k.  Returns 0 only if the file belongs to the configured keys. */
static int ring_load(const char *data_path, struct keyring *k)
{
    struct buf b = {0};
    if (data_path == NULL)
        return -ENOENT;
    int r = cluster_file_read(data_path, FILE_NAME, FILE_MAX, &b);
    if (r == 0)
        r = cluster_keyring_parse(buf_str(&b), k);
    buf_deinit(&b);
    return r;
}

bool cluster_keyring_read(const char *data_path, const struct cluster_host_key *key,
                          size_t key_count, struct keyring *out)
{
    *out = (struct keyring){0};
    origin_format(key, key_count, out->origin);
    int r = key_count > 0 ? ring_load(data_path, out) : 0;
    if (r == 0)
        return true;

    /* duplicate keys are skipped; the ring cannot become full */
    out->count = 0;
    for (size_t i = 0; i < key_count; i++)
        (void)!ring_add(out, key[i].bytes);
    return r != -EINVAL;
}

/* Called at the start and after each reload of the configuration.  Only the first call finds the
 * list of pending changes uninitialized. */
void cluster_keyring_init(struct cluster *c, const struct cluster_host_key *key, size_t key_count)
{
    struct keyring ring = {0};
    origin_format(key, key_count, ring.origin);
    if (c->keyring.pending_change.next == NULL) {
        list_init(&c->keyring.pending_change);
        cluster_link_serve(c->links.by_loop[0], CLUSTER_SERVICE_KEYRING, on_change_request, c);
    } else if (strcmp(ring.origin, c->keyring.origin) == 0) {
        return; /* the configured keys are unchanged: keep the changes made at run time */
    }
    if (!cluster_keyring_read(c->data_path, key, key_count, &ring))
        log_line(c->log, LOG_LEVEL_ERROR, "cluster.file.damaged",
                 "%s/" FILE_NAME " is damaged: the configured keys are used", c->data_path);
    memcpy(c->keyring.key, ring.key, sizeof ring.key);
    c->keyring.count = ring.count;
    memcpy(c->keyring.origin, ring.origin, sizeof ring.origin);
    cluster_cipher_keys_set(c->cipher, c->keyring.key, c->keyring.count);
    if (c->keyring.count > 0)
        publish_fingerprints(c);
}

void cluster_keyring_deinit(struct cluster *c)
{
    if (c->keyring.pending_change.next == NULL)
        return;
    list_pop_each (pending, &c->keyring.pending_change, struct pending_change, link) {
        net_defer_del(&pending->end);
        mem_free(pending);
    }
}
