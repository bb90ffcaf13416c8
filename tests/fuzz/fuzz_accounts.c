/* Commands, requests, replies and rows of accounts.  SPDX-License-Identifier: Apache-2.0 */
#include "accounts/machine.h"
#include "accounts/mirror.h"
#include "base/buf.h"

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n);

static void free_now(void *arg, void *ptr, void (*fn)(void *ptr))
{
    (void)arg;
    fn(ptr);
}

/* The first reply can start a copy, of which the second one is a page. */
static void feed_mirror(struct str reply)
{
    struct accounts_index *index =
        accounts_index_new(&(struct accounts_index_conf){.reclaim = free_now});
    struct accounts_mirror *m = accounts_mirror_new(index);
    for (int i = 0; i < 3; i++)
        (void)accounts_mirror_apply(m, reply);
    accounts_mirror_free(m);
    accounts_index_free(index);
}

int LLVMFuzzerTestOneInput(const uint8_t *p, size_t n)
{
    const struct range_machine_ops *ops = accounts_machine();
    struct range_bounds all = {.start = STR(""), .end = STR(""), .is_open = true};
    struct range_out out = {0};
    struct buf reply = {0};
    struct range_scan scan;
    struct accounts_reply r;
    struct accounts_record record;
    void *m = ops->new (NULL);
    ops->reset(m, &all);
    ops->loaded(m);
    struct range_apply in = {.index = 1, .hlc = 5, .command = str_view(p, n)};
    ops->apply(m, &in, &out);
    (void)ops->query(m, 6, str_view(p, n), &reply, &scan);
    if (accounts_reply_begin(str_view(p, n), &r))
        while (accounts_reply_next(&r, &record))
            ;
    ops->load(m, str_view(p, n / 2), str_view(p + n / 2, n - n / 2));
    feed_mirror(str_view(p, n));
    range_out_deinit(&out);
    buf_deinit(&reply);
    ops->free(m);
    return 0;
}
