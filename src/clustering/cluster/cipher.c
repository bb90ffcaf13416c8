/* Encrypts and decrypts gossip packets.  SPDX-License-Identifier: Apache-2.0
 *
 * A sender is stored only after one of its packets was authenticated, so others cannot fill the
 * memory.  There are at most SENDERS_MAX senders; the one that was silent longest is replaced.
 *
 * Invariants:
 *   K1  The counter for a (uuid, epoch, key) only grows.
 *   K2  A packet (sender, epoch, counter) is accepted at most once, and none of an epoch below that of
 *       the member.  Higher epochs count side by side, as one may be a copy of the node, which must not
 *       silence the original or its next start.  Beyond EPOCHS_MAX of them, one is forgotten.
 *       After a restart this holds for the senders stored by cluster_cipher_senders_save.
 *
 * The caller sends the replies to rejected packets. */
#include "cluster/cipher_priv.h"

#include "base/crc.h"
#include "base/map.h"
#include "base/mem.h"
#include "base/usec.h"
#include "codec/cursor.h"
#include "crypto/aead.h"

#define MAGIC 0xB1F5
#define KEY_NONE 0
#define KEY_REJECT 255
#define SENDERS_MAX 4096
#define EPOCHS_MAX 8       /* of one sender */
#define REPLAY_WINDOW 1024 /* how far a packet may arrive out of order */
#define TAG_LEN CRYPTO_AEAD_TAG_LEN
#define CRC_LEN 4
#define SENDER_LEN 32 /* size of a sender in cluster_cipher_senders_save */

/* An epoch of another node from which an authenticated packet has arrived. The map has the lowest one. */
struct sender {
    struct uuid uuid;
    uint64_t epoch;
    uint64_t highest;   /* the highest packet counter received in this epoch */
    uint64_t last_used; /* use_count of the cipher at its last packet */
    /* ring of bits: the counters up to `highest` that have arrived */
    uint64_t seen[REPLAY_WINDOW / 64];
    uint8_t key_id;
    struct crypto_aead *aead; /* for key_id; NULL: not created yet */
    struct sender *later;     /* the next higher epoch; may be NULL */
};

struct cluster_cipher {
    struct uuid self;
    uint64_t epoch;
    uint64_t counter;   /* of the last packet sent; serves as the nonce */
    uint64_t use_count; /* logical clock, to find the least recently used sender */
    uint32_t label;
    char env[64];
    struct cluster_key key[CLUSTER_KEYS_MAX];
    size_t key_count;
    struct crypto_aead *own; /* encrypts the packets of this node; NULL without keys */
    struct map senders;
    cluster_cipher_epoch_fn *member_epoch; /* may be NULL */
    void *member_arg;
};

struct head {
    uint8_t key_id;
    uint32_t label;
    struct uuid uuid;
    uint64_t epoch, counter;
};

static bool sender_eq(const void *item, const void *key)
{
    return uuid_eq(&((const struct sender *)item)->uuid, key);
}

/* Returns the next higher epoch. */
static struct sender *epoch_free(struct sender *sender)
{
    struct sender *later = sender->later;
    crypto_aead_free(sender->aead);
    mem_free(sender);
    return later;
}

static void sender_free(struct sender *sender)
{
    while (sender != NULL)
        sender = epoch_free(sender);
}

/* Without a list of members, the last epoch is the valid one. */
static uint64_t lowest_valid_epoch(const struct cluster_cipher *s, const struct sender *first)
{
    if (s->member_epoch != NULL)
        return usec_max(first->epoch, s->member_epoch(s->member_arg, &first->uuid));
    while (first->later != NULL)
        first = first->later;
    return first->epoch;
}

/* The epochs before the result are no longer needed. */
static struct sender *first_needed(const struct cluster_cipher *s, struct sender *first)
{
    uint64_t lowest = lowest_valid_epoch(s, first);
    while (first->later != NULL && first->later->epoch <= lowest)
        first = first->later;
    return first;
}

void cluster_cipher_members_set(struct cluster_cipher *s, cluster_cipher_epoch_fn *fn, void *arg)
{
    s->member_epoch = fn;
    s->member_arg = arg;
}

uint32_t cluster_cipher_label(struct str env)
{
    return crc_update(0, env.p, env.n);
}

/* Derives the key of one sender and epoch from a cluster key. */
static struct crypto_aead *sender_aead_new(const struct cluster_key *k, const struct uuid *uuid,
                                           uint64_t epoch)
{
    struct buf info = {0};
    uint8_t sender_key[CRYPTO_AEAD_KEY_LEN];
    buf_put(&info, "gossip", 6);
    buf_put(&info, uuid->b, sizeof uuid->b);
    buf_put_u64(&info, epoch);
    crypto_aead_derive(k->bytes, buf_str(&info), sender_key);
    buf_deinit(&info);
    return crypto_aead_new(sender_key);
}

/* Also drops the derived keys of all senders; their next packets derive them again. */
void cluster_cipher_keys_set(struct cluster_cipher *s, const struct cluster_key *key,
                             size_t key_count)
{
    size_t at = 0;
    must(key_count <= CLUSTER_KEYS_MAX);
    s->key_count = key_count;
    if (key_count > 0)
        memcpy(s->key, key, key_count * sizeof *key);
    s->own = crypto_aead_free(s->own);
    if (key_count > 0)
        s->own = sender_aead_new(&s->key[0], &s->self, s->epoch);
    for (struct sender *sender; (sender = map_next(&s->senders, &at)) != NULL;)
        for (; sender != NULL; sender = sender->later)
            sender->aead = crypto_aead_free(sender->aead);
}

struct cluster_cipher *cluster_cipher_new(const struct uuid *self, uint64_t epoch, struct str env,
                                          const struct cluster_key *key, size_t key_count)
{
    struct cluster_cipher *s = mem_new(sizeof *s);
    s->self = *self;
    s->epoch = epoch;
    s->label = cluster_cipher_label(env);
    str_copy(s->env, sizeof s->env, env);
    cluster_cipher_keys_set(s, key, key_count);
    return s;
}

struct cluster_cipher *cluster_cipher_free(struct cluster_cipher *s)
{
    size_t at = 0;
    if (s == NULL)
        return NULL;
    for (struct sender *sender; (sender = map_next(&s->senders, &at)) != NULL;)
        sender_free(sender);
    map_deinit(&s->senders);
    crypto_aead_free(s->own);
    return mem_free(s);
}

static void head_encode(struct buf *b, const struct head *h)
{
    buf_put_u16(b, MAGIC);
    buf_put_u8(b, CLUSTER_CIPHER_VERSION);
    buf_put_u8(b, h->key_id);
    buf_put_u32(b, h->label);
    buf_put(b, h->uuid.b, sizeof h->uuid.b);
    buf_put_u64(b, h->epoch);
    buf_put_u64(b, h->counter);
}

void cluster_cipher_encrypt(struct cluster_cipher *s, struct str packet, struct buf *out)
{
    struct head h = {
        .key_id = s->key_count > 0 ? s->key[0].id : KEY_NONE,
        .label = s->label,
        .uuid = s->self,
        .epoch = s->epoch,
        .counter = ++s->counter, /* K1 */
    };
    size_t at = out->n;
    head_encode(out, &h);
    if (h.key_id == KEY_NONE) {
        buf_put_str(out, packet);
        buf_put_u32(out, crc_update(0, out->p + at, out->n - at));
        return;
    }
    (void)buf_reserve(out, packet.n + TAG_LEN);
    crypto_aead_encrypt(s->own, h.counter, str_view(out->p + at, CLUSTER_CIPHER_HEAD_LEN), packet,
                        out->p + out->n);
    out->n += packet.n + TAG_LEN;
}

/* --- decrypting --- */

/* Returns 0 or a cluster_cipher_outcome.  Does not authenticate the packet. */
static int head_decode(struct str p, struct head *h)
{
    struct codec_cursor c = codec_cursor_of(p);
    uint16_t magic = codec_cursor_u16(&c);
    uint8_t version = codec_cursor_u8(&c);
    h->key_id = codec_cursor_u8(&c);
    if (c.bad || magic != MAGIC)
        return CLUSTER_CIPHER_E_JUNK;
    if (h->key_id == KEY_REJECT)
        return CLUSTER_CIPHER_E_REJECT;
    if (version != CLUSTER_CIPHER_VERSION)
        return CLUSTER_CIPHER_E_VERSION;
    h->label = codec_cursor_u32(&c);
    struct str uuid = codec_cursor_bytes(&c, 16);
    h->epoch = codec_cursor_u64(&c);
    h->counter = codec_cursor_u64(&c);
    if (c.bad || codec_cursor_left(&c) < (h->key_id == KEY_NONE ? CRC_LEN : TAG_LEN))
        return CLUSTER_CIPHER_E_JUNK;
    memcpy(h->uuid.b, uuid.p, 16);
    return 0;
}

bool cluster_cipher_sender(const struct cluster_cipher *s, struct str encrypted, struct uuid *out)
{
    struct head h;
    if (head_decode(encrypted, &h) != 0 || h.label != s->label)
        return false;
    *out = h.uuid;
    return true;
}

/* A packet that is older than the replay window also counts as a replay. */
static bool is_replay(const struct sender *sender, uint64_t counter)
{
    if (counter > sender->highest)
        return false;
    if (sender->highest - counter >= REPLAY_WINDOW)
        return true;
    return sender->seen[counter / 64 % (REPLAY_WINDOW / 64)] >> (counter % 64) & 1;
}

/* Marks a packet as received in the replay window, which covers the latest counters. */
static void mark_seen(struct sender *sender, uint64_t counter)
{
    if (counter > sender->highest) {
        if (counter - sender->highest >= REPLAY_WINDOW)
            memset(sender->seen, 0, sizeof sender->seen);
        else
            for (uint64_t i = sender->highest + 1; i <= counter; i++)
                sender->seen[i / 64 % (REPLAY_WINDOW / 64)] &= ~((uint64_t)1 << (i % 64));
        sender->highest = counter;
    }
    sender->seen[counter / 64 % (REPLAY_WINDOW / 64)] |= (uint64_t)1 << (counter % 64);
}

/* Removes the sender that was silent longest when the table is full. */
static void evict_sender_if_full(struct cluster_cipher *s)
{
    size_t at = 0;
    struct sender *oldest = NULL;
    if (s->senders.count < SENDERS_MAX)
        return;
    for (struct sender *sender; (sender = map_next(&s->senders, &at)) != NULL;)
        if (oldest == NULL || sender->last_used < oldest->last_used)
            oldest = sender;
    (void)map_del(&s->senders, uuid_hash(&oldest->uuid), oldest);
    sender_free(oldest);
}

/* Returns the lowest epoch, or NULL for an unknown node. */
static struct sender *sender_find(const struct cluster_cipher *s, const struct head *h)
{
    return map_find(&s->senders, uuid_hash(&h->uuid), sender_eq, &h->uuid);
}

static struct sender *epoch_find(struct sender *sender, uint64_t epoch)
{
    while (sender != NULL && sender->epoch != epoch)
        sender = sender->later;
    return sender;
}

/* A copy that restarts again and again must not fill the memory. */
static void evict_epoch_if_full(struct sender *first)
{
    struct sender **oldest = &first->later;
    size_t count = 1;
    for (struct sender **at = &first->later; *at != NULL; at = &(*at)->later, count++)
        if ((*at)->last_used < (*oldest)->last_used)
            oldest = at;
    if (count == EPOCHS_MAX)
        *oldest = epoch_free(*oldest);
}

/* Begins a new replay window. first may be NULL. */
static struct sender *begin_epoch(struct cluster_cipher *s, struct sender *first,
                                  const struct head *h)
{
    if (first == NULL) {
        evict_sender_if_full(s);
    } else {
        must(map_del(&s->senders, uuid_hash(&h->uuid), first));
        for (const struct sender *needed = first_needed(s, first); first != needed;)
            first = epoch_free(first);
        evict_epoch_if_full(first);
    }

    struct sender **at = &first;
    while (*at != NULL && (*at)->epoch < h->epoch)
        at = &(*at)->later;
    struct sender *sender = mem_new(sizeof *sender);
    *sender = (struct sender){.uuid = h->uuid, .epoch = h->epoch, .later = *at};
    *at = sender;
    map_put(&s->senders, uuid_hash(&h->uuid), first);
    return sender;
}

/* Finds or adds the sender of an authenticated packet. */
static struct sender *sender_ensure(struct cluster_cipher *s, const struct head *h)
{
    struct sender *sender = epoch_find(sender_find(s, h), h->epoch);
    if (sender == NULL)
        sender = begin_epoch(s, sender_find(s, h), h);
    sender->last_used = sender_find(s, h)->last_used = ++s->use_count;
    return sender;
}

/* Writes the uuid, epoch and highest counter of each sender, then the CRC-32C of everything
 * before. */
void cluster_cipher_senders_save(const struct cluster_cipher *s, struct buf *out)
{
    size_t from = out->n, at = 0;
    if (s->senders.count == 0)
        return;
    for (struct sender *first; (first = map_next(&s->senders, &at)) != NULL;) {
        const struct sender *sender = first_needed(s, first);
        buf_put(out, sender->uuid.b, sizeof sender->uuid.b);
        buf_put_u64(out, sender->epoch);
        buf_put_u64(out, sender->highest);
    }
    buf_put_u32(out, crc_update(0, out->p + from, out->n - from));
}

bool cluster_cipher_senders_restore(struct cluster_cipher *s, struct str saved)
{
    size_t n = saved.n < CRC_LEN ? 0 : saved.n - CRC_LEN;
    struct codec_cursor c = codec_cursor_of(saved);
    struct codec_cursor crc = codec_cursor_of(str_view(saved.p + n, saved.n - n));
    if (n % SENDER_LEN != 0 || codec_cursor_u32(&crc) != crc_update(0, saved.p, n) || crc.bad)
        return false;
    while (codec_cursor_left(&c) > CRC_LEN) {
        struct head h = {0};
        memcpy(h.uuid.b, codec_cursor_bytes(&c, sizeof h.uuid.b).p, sizeof h.uuid.b);
        h.epoch = codec_cursor_u64(&c);
        struct sender *sender = sender_ensure(s, &h);
        sender->highest = codec_cursor_u64(&c);
        /* it is not stored which of the last packets arrived, so all of them count as received */
        memset(sender->seen, 0xFF, sizeof sender->seen);
    }
    return true;
}

/* Checks the CRC of a packet without a key, and copies its body to out. */
static int read_unencrypted(struct str encrypted, struct buf *out)
{
    size_t n = encrypted.n - CRC_LEN;
    struct codec_cursor c = codec_cursor_of(str_view(encrypted.p + n, CRC_LEN));
    if (crc_update(0, encrypted.p, n) != codec_cursor_u32(&c))
        return CLUSTER_CIPHER_E_FORGED;
    out->n = 0;
    buf_put(out, encrypted.p + CLUSTER_CIPHER_HEAD_LEN, n - CLUSTER_CIPHER_HEAD_LEN);
    return 0;
}

static bool decrypt_with(struct crypto_aead *aead, const struct head *h, struct str encrypted,
                         struct buf *out)
{
    struct str body =
        str_view(encrypted.p + CLUSTER_CIPHER_HEAD_LEN, encrypted.n - CLUSTER_CIPHER_HEAD_LEN);
    out->n = 0;
    (void)buf_reserve(out, body.n);
    if (crypto_aead_decrypt(aead, h->counter, str_view(encrypted.p, CLUSTER_CIPHER_HEAD_LEN), body,
                            out->p) != 0)
        return false;
    out->n = body.n - TAG_LEN;
    return true;
}

/* *aead is the cached key of the sender, or NULL. If another key decrypts the packet, *aead is that
 * key, and the caller owns it. An ID has one byte, so several keys may have it. */
static int decrypt(struct cluster_cipher *s, const struct head *h, struct str encrypted,
                   struct crypto_aead **aead, struct buf *out)
{
    if (*aead != NULL && decrypt_with(*aead, h, encrypted, out))
        return 0;
    int r = CLUSTER_CIPHER_E_KEY;
    for (size_t i = 0; i < s->key_count; i++) {
        if (s->key[i].id != h->key_id)
            continue;
        struct crypto_aead *derived = sender_aead_new(&s->key[i], &h->uuid, h->epoch);
        if (decrypt_with(derived, h, encrypted, out)) {
            *aead = derived;
            return 0;
        }
        crypto_aead_free(derived);
        r = CLUSTER_CIPHER_E_FORGED;
    }
    return r;
}

/* Changes the stored sender only after the packet is authenticated. */
int cluster_cipher_decrypt(struct cluster_cipher *s, struct str encrypted, struct buf *out)
{
    struct head h;
    struct crypto_aead *aead = NULL;
    int r = head_decode(encrypted, &h);
    if (r != 0)
        return r;
    if (h.label != s->label)
        return CLUSTER_CIPHER_E_LABEL;

    struct sender *first = sender_find(s, &h), *sender = epoch_find(first, h.epoch);
    if ((first != NULL && h.epoch < lowest_valid_epoch(s, first)) ||
        (sender != NULL && is_replay(sender, h.counter)))
        return CLUSTER_CIPHER_E_REPLAYED;

    bool is_same_key = sender != NULL && sender->key_id == h.key_id;
    if (h.key_id == KEY_NONE) {
        r = s->key_count > 0 ? CLUSTER_CIPHER_E_KEY : read_unencrypted(encrypted, out);
    } else {
        aead = is_same_key ? sender->aead : NULL;
        r = decrypt(s, &h, encrypted, &aead, out);
    }
    if (r != 0)
        return r;
    sender = sender_ensure(s, &h);
    if (sender->aead != aead) {
        crypto_aead_free(sender->aead);
        sender->aead = aead;
    }
    sender->key_id = h.key_id;
    mark_seen(sender, h.counter); /* K2 */
    return 0;
}

void cluster_cipher_reject(struct cluster_cipher *s, int why, struct buf *out)
{
    size_t n = strlen(s->env);
    buf_put_u16(out, MAGIC);
    buf_put_u8(out, CLUSTER_CIPHER_VERSION);
    buf_put_u8(out, KEY_REJECT);
    buf_put_u8(out, (uint8_t)why);
    buf_put_u8(out, (uint8_t)n);
    buf_put(out, s->env, n);
    buf_put_u8(out, (uint8_t)s->key_count);
    for (size_t i = 0; i < s->key_count; i++)
        buf_put_u8(out, s->key[i].id);
}

bool cluster_cipher_reject_read(struct str packet, struct cluster_cipher_reject *out)
{
    struct head h;
    struct codec_cursor c = codec_cursor_of(packet);
    if (head_decode(packet, &h) != CLUSTER_CIPHER_E_REJECT)
        return false;
    (void)codec_cursor_u16(&c);
    out->version = codec_cursor_u8(&c);
    (void)codec_cursor_u8(&c);
    out->why = codec_cursor_u8(&c);
    out->env = codec_cursor_bytes(&c, codec_cursor_u8(&c));
    out->keys = codec_cursor_bytes(&c, codec_cursor_u8(&c));
    out->rest = codec_cursor_bytes(&c, codec_cursor_left(&c));
    return !c.bad;
}

void cluster_cipher_key_numbers_format(struct str numbers, struct buf *out)
{
    for (size_t i = 0; i < numbers.n && i < CLUSTER_KEYS_MAX; i++)
        buf_printf(out, "%s%u", i > 0 ? ", " : "", (unsigned)(uint8_t)numbers.p[i]);
    if (numbers.n == 0)
        buf_put_str(out, STR("none"));
}

void cluster_cipher_keys_format(const struct cluster_cipher *s, struct buf *out)
{
    uint8_t id[CLUSTER_KEYS_MAX];
    for (size_t i = 0; i < s->key_count; i++)
        id[i] = s->key[i].id;
    cluster_cipher_key_numbers_format(str_view(id, s->key_count), out);
}
