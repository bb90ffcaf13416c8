/* A plugin that chooses the tenant of a client.
 * SPDX-License-Identifier: Apache-2.0 */
#include <bilrost/plugin.h>
static const struct bilrost_host *host;

static int open_it(const struct bilrost_host *h, const char *settings, char *error, void **self)
{
    (void)settings, (void)error, (void)self;
    host = h;
    return 0;
}

static void close_it(void *self)
{
    (void)self;
}

/* The password is the tenant. */
static void ask(void *self, const struct bilrost_client *c, struct bilrost_ask *a)
{
    struct bilrost_reply r = {.verdict.answer = BILROST_LET_IN, .tenant = c->password};
    (void)self;
    host->reply(a, &r);
}

const struct bilrost_plugin bilrost_plugin = {.abi = BILROST_PLUGIN_ABI,
                                              .size = sizeof(struct bilrost_plugin),
                                              .name = "tenant",
                                              .open = open_it,
                                              .close = close_it,
                                              .authenticate = ask};
