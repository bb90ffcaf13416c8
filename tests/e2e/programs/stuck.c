/* A plugin that blocks an event loop other than the first one, while the file exists that the user name names.
 * SPDX-License-Identifier: Apache-2.0 */
#include <bilrost/plugin.h>
#include <stdio.h>
#include <unistd.h>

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

static void ask(void *self, const struct bilrost_client *c, struct bilrost_ask *a)
{
    char path[4096];
    (void)self;
    snprintf(path, sizeof path, "%.*s", (int)c->user.n, c->user.n ? (const char *)c->user.p : "");
    while (gettid() != getpid() && access(path, F_OK) == 0)
        usleep(10000);
    host->answer(a, &(struct bilrost_verdict){.answer = BILROST_LET_IN});
}

const struct bilrost_plugin bilrost_plugin = {.abi = BILROST_PLUGIN_ABI,
                                              .size = sizeof(struct bilrost_plugin),
                                              .name = "stuck",
                                              .open = open_it,
                                              .close = close_it,
                                              .authenticate = ask};
