/* Waits at the start for what may come by itself.  SPDX-License-Identifier: Apache-2.0
 *
 * After a power cut, the host may be up minutes before its DHCP server, its name server or the mount
 * with its certificates. The unit restarts the node without end. Each start waits here for a while,
 * which keeps the reason in `systemctl status` and the journal short. It then fails, so that
 * `systemctl start` does not hang after a typing error. */
#include "node/await_priv.h"

#include <stdlib.h>
#include <systemd/sd-daemon.h>
#include <unistd.h>

#include "net/clock.h"
#include "node/node.h"

#define WAIT_USEC (15 * USEC_SEC)
#define RETRY_USEC (500 * USEC_MSEC)

bool node_is_supervised(void)
{
    return getenv("NOTIFY_SOCKET") != NULL;
}

/* This and the next function also report the reason. */
static bool awaits_files(const struct node_conf *c)
{
    bool lacks_only_files = c->error_count == c->absent_count;
    struct str rest = buf_str(&c->errors), first = STR("");
    (void)str_next(&rest, '\n', &first);
    sd_notifyf(0, "STATUS=%s%.*s", lacks_only_files ? "waiting: " : "", STR_ARG(first));
    return lacks_only_files;
}

static bool awaits_resources(const struct node_conf *c)
{
    char error[NODE_ERROR_MAX];
    int outcome = node_try_resources(c, /*running=*/NULL, /*warnings=*/NULL, error);
    if (!node_outcome_may_pass(outcome))
        return false;
    sd_notifyf(0, "STATUS=waiting: %s", error);
    return true;
}

struct node_conf *node_await(struct node_conf *(*read_conf)(void *arg), void *arg)
{
    usec_t end = net_clock_now() + WAIT_USEC;
    for (;;) {
        struct node_conf *c = read_conf(arg);
        bool has_errors = node_conf_check(c) > 0;
        if (!node_is_supervised() || !(has_errors ? awaits_files(c) : awaits_resources(c)) ||
            net_clock_now() >= end)
            return c;

        node_conf_free(c);
        usleep(RETRY_USEC);
    }
}
