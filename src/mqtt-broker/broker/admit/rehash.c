/* Each loop hashes one password at a time, so the first logins of a fleet do not wait for this. After any failure, the
 * next login tries again.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/rehash_priv.h"

#include "auth/account.h"
#include "base/mem.h"
#include "crypto/generated.h"
#include "crypto/successor.h"
#include "stores/accounts.h"

#define WAITING_BYTES_MAX (8u << 20)

struct rehash {
    struct list link; /* the first one is at a worker */
    struct broker_loop *loop;
    struct net_worker_job job;
    struct str user, password, weak;
    uint64_t version;
    char successor[CRYPTO_PASSWORD_TEXT_MAX];
    bool is_made;
};

static size_t bytes_of(const struct rehash *r)
{
    return sizeof *r + r->user.n + r->password.n + r->weak.n;
}

static void rehash_free(struct rehash *r)
{
    r->loop->admit.rehash_bytes -= bytes_of(r);
    list_del(&r->link);
    explicit_bzero((void *)(uintptr_t)r->password.p, r->password.n);
    mem_free(r);
}

/* NULL: another device of the user, or an operator, was faster. */
static const struct accounts_record *record_of(const struct rehash *r)
{
    const struct accounts_record *record =
        accounts_index_find(stores_accounts(r->loop->broker->stores), ACCOUNTS_USER, r->user);
    return record && record->version == r->version && !r->loop->broker->is_stopping ? record : NULL;
}

static void on_stored(void *arg, enum outcome outcome, struct str result)
{
    (void)arg, (void)outcome, (void)result;
}

static void store(const struct rehash *r, struct accounts_record record)
{
    struct buf value = {0}, command = {0};
    auth_account_put_with_hash(record.value, str_of(r->successor), &value);
    record.value = buf_str(&value);
    accounts_command_begin(&command);
    accounts_command_put(&command, &record);
    stores_accounts_change(r->loop->stores, buf_str(&command), on_stored, NULL);
    buf_deinit(&value);
    buf_deinit(&command);
}

static void hash_work(struct net_worker_job *job)
{
    struct rehash *r = container_of(job, struct rehash, job);
    r->is_made = crypto_successor_make(r->password, r->weak, r->successor);
}

static void hash_done(struct net_worker_job *job);

static void hash_first(struct broker_loop *l)
{
    list_each_item (r, &l->admit.rehashes, struct rehash, link) {
        if (record_of(r) && net_worker_push_low_priority(l->broker->conf.hash_worker, l->net,
                                                         &r->job, hash_work, hash_done) == 0)
            return;
        rehash_free(r);
    }
}

static void hash_done(struct net_worker_job *job)
{
    struct rehash *r = container_of(job, struct rehash, job);
    struct broker_loop *l = r->loop;
    const struct accounts_record *record = r->is_made ? record_of(r) : NULL;
    if (record)
        store(r, *record);
    rehash_free(r);
    hash_first(l);
}

static void rehash_add(struct broker_loop *l, const struct auth_account *a, struct str password)
{
    if (password.n == 0 || !crypto_hash_is_weak(buf_str(&a->hash)) ||
        l->admit.rehash_bytes > WAITING_BYTES_MAX)
        return;

    struct rehash init = {.loop = l,
                          .user = buf_str(&a->name),
                          .password = password,
                          .weak = buf_str(&a->hash),
                          .version = a->version};
    struct rehash *r = STR_PACK(&init, &init.user, &init.password, &init.weak);
    bool is_first = list_empty(&l->admit.rehashes);
    list_push_back(&l->admit.rehashes, &r->link);
    l->admit.rehash_bytes += bytes_of(r);
    if (is_first)
        hash_first(l);
}

void broker_rehash_offer(struct broker_loop *l, const struct auth_request *auth)
{
    const struct auth_account *a = auth->account;
    bool has_used_password = a && auth->out_login.id != 0;
    if (!has_used_password)
        return;

    bool is_asked_for =
        auth_upgrades_hashes(l->auth_files) && !crypto_generated_is_hash(buf_str(&a->hash));
    if (a->is_operator || is_asked_for)
        rehash_add(l, a, auth->password);
}

void broker_rehash_operator(struct broker *b, struct str user, struct str password)
{
    struct auth_account account = {0};
    if (auth_account_read(stores_accounts(b->stores), user, &account))
        rehash_add(&b->loop[0], &account, password);
    auth_account_deinit(&account);
}

void broker_rehash_init(struct broker_loop *l)
{
    list_init(&l->admit.rehashes);
}
