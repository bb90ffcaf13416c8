/* A balancer that answers with the file "answer" in the directory of its settings. It blocks while
 * the file "block" exists, and gives it one byte.
 * SPDX-License-Identifier: Apache-2.0 */
#include <bilrost/plugin.h>
#include <stdio.h>
#include <unistd.h>
static char answer[4096], block[4096];

static int open_it(const struct bilrost_host *host, const char *settings, char *error, void **self)
{
    (void)host, (void)error, (void)self;
    snprintf(answer, sizeof answer, "%s/answer", settings);
    snprintf(block, sizeof block, "%s/block", settings);
    return 0;
}

static void close_it(void *self)
{
    (void)self;
}

static void balance(void *self, struct bilrost_round *round)
{
    char part[4096];
    (void)self;
    while (truncate(block, 1) == 0)
        usleep(20000);
    FILE *f = fopen(answer, "r");
    for (size_t n; f && (n = fread(part, 1, sizeof part, f)) > 0;)
        round->write(round, part, n);
    if (f)
        fclose(f);
}

static const struct bilrost_balancer scripted = {
    "Scripted", BILROST_BALANCES_LEADERS | BILROST_BALANCES_REPLICAS | BILROST_BALANCES_BOUNDS,
    NULL, balance};
const struct bilrost_plugin bilrost_plugin = {.abi = BILROST_PLUGIN_ABI,
                                              .size = sizeof(struct bilrost_plugin),
                                              .name = "scripted",
                                              .open = open_it,
                                              .close = close_it,
                                              .balancer = &scripted};
