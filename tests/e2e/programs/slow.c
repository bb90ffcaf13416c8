/* A plugin that answers logins later, from another thread.
 * SPDX-License-Identifier: Apache-2.0 */
#include <bilrost/plugin.h>
#include <pthread.h>
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static const struct bilrost_host *host;
static struct bilrost_ask *kept[16];
static int count;

static int open_it(const struct bilrost_host *h, const char *settings, char *error, void **self)
{
    (void)settings, (void)error, (void)self;
    host = h;
    return 0;
}

static void close_it(void *self)
{
    (void)self; /* against its word: what it kept is never answered */
}

/* Keeps them until one comes whose name is "go"; "rules" gets some that cannot be read. */
static void ask(void *self, const struct bilrost_client *c, struct bilrost_ask *a)
{
    struct bilrost_verdict v = {.answer = BILROST_LET_IN};
    (void)self;
    pthread_mutex_lock(&lock);
    if (c->user.n == 5)
        v.rules = (struct bilrost_bytes){"nonsense", 8};
    else if (c->user.n != 2)
        kept[count++] = a;
    if (c->user.n == 2)
        while (count > 0)
            host->answer(kept[--count], &v);
    if (c->user.n == 2 || c->user.n == 5)
        host->answer(a, &v);
    pthread_mutex_unlock(&lock);
}

const struct bilrost_plugin bilrost_plugin = {.abi = BILROST_PLUGIN_ABI,
                                              .size = sizeof(struct bilrost_plugin),
                                              .name = "slow",
                                              .open = open_it,
                                              .close = close_it,
                                              .authenticate = ask};
