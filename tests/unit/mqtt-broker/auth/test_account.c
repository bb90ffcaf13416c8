/* Records of users as the broker reads them.  SPDX-License-Identifier: Apache-2.0 */
#include "accounts/accounts_priv.h"
#include "auth/account.h"
#include "base/mem.h"
#include "lib/acl.h"
#include "unit/unit.h"

static void free_now(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg;
    fn(ptr);
}

static void record_put(struct accounts_index *index, enum accounts_kind kind, const char *name,
                       const char *value, uint64_t version)
{
    struct accounts_item *i = mem_new(sizeof *i);
    i->record = (struct accounts_record){
        .kind = kind, .name = str_of(name), .value = str_of(value), .version = version};
    accounts_index_put(index, i);
}

static bool may_read(const struct auth_account *a, const char *topic)
{
    return acl_check(a->acl, STR("ann"), STR("c"), AUTH_ACL_READ, str_of(topic)) == AUTH_ACL_YES;
}

/* The result is cached until the user, its roles or the name change. */
START_TEST(account_is_cached_until_it_changes)
{
    struct accounts_index *index =
        accounts_index_new(&(struct accounts_index_conf){.reclaim = free_now});
    struct auth_account a = {0};
    ck_assert(!auth_account_read(index, STR("ann"), &a));
    record_put(index, ACCOUNTS_USER, "ann",
               "{\"password\":\"1\",\"roles\":[\"r\"],\"rules\":[\"read a\"]}", 7);
    ck_assert(auth_account_read(index, STR("ann"), &a));
    const struct auth_acl *acl = a.acl;
    ck_str(buf_str(&a.hash), STR("1"));
    ck_assert(may_read(&a, "a") && !may_read(&a, "b"));
    ck_assert(auth_account_read(index, STR("ann"), &a));
    ck_assert_ptr_eq(a.acl, acl);
    record_put(index, ACCOUNTS_ROLE, "r", "{\"rules\":[\"read b\"]}", 8);
    ck_assert(auth_account_read(index, STR("ann"), &a));
    ck_assert(may_read(&a, "a") && may_read(&a, "b"));
    record_put(index, ACCOUNTS_USER, "bob", "{\"password\":\"2\"}",
               7); /* changed by the same command */
    ck_assert(auth_account_read(index, STR("bob"), &a));
    ck_str(buf_str(&a.hash), STR("2"));
    ck_assert_ptr_null(a.acl);
    record_put(index, ACCOUNTS_USER, "bob", "{\"password\":\"3\",\"disabled\":true}", 9);
    ck_assert(auth_account_read(index, STR("bob"), &a));
    ck_str(buf_str(&a.hash), STR("3"));
    ck_assert(a.is_disabled);
    accounts_index_del(index, STR("ubob"));
    ck_assert(!auth_account_read(index, STR("bob"), &a));
    ck_assert(a.hash.n == 0 && !a.is_disabled);
    auth_account_deinit(&a);
    accounts_index_free(index);
}
END_TEST

Suite *suite_account(void)
{
    TCase *t = tcase_create("account");
    tcase_add_test(t, account_is_cached_until_it_changes);
    Suite *s = suite_create("account");
    suite_add_tcase(s, t);
    return s;
}
