/* Takes certificates and revocation lists that another program has replaced.  SPDX-License-Identifier: Apache-2.0
 *
 * This is no reload: the operator may be halfway through an edit of the configuration. */
#include "node/node_priv.h"

#define LOOK_USEC (10 * USEC_SEC)
#define LOOKS_TO_ALARM 4u /* a person may copy the key a while after the certificate */

static bool renew(struct node *n, struct net_tls *tls, const char *where)
{
    char why[NET_TLS_ERROR_MAX];
    enum net_tls_renewal result = tls ? net_tls_renew(tls, why) : NET_TLS_CURRENT;
    if (result == NET_TLS_OUTDATED)
        buf_printf(&n->renewal.failures, "%s\t%s\n", where, why);
    if (result != NET_TLS_RENEWED)
        return false;
    log_line(n->log, LOG_LEVEL_NOTICE, "node.renewal", "%s: the changed TLS files are in use",
             where);
    n->renewal.has_new_dates = true;
    return true;
}

void node_renewal_update(struct node *n, usec_t now)
{
    if (now < n->renewal.due_at)
        return;
    n->renewal.due_at = now + LOOK_USEC;
    n->renewal.failures.n = 0;
    bool may_have_revoked = false;
    for (size_t i = 0; i < n->listener_count; i++)
        may_have_revoked |= renew(n, n->listener[i].tls, n->listener[i].origin);
    if (may_have_revoked)
        broker_auth_set(n->broker, n->auth); /* it checks its clients again */
    (void)renew(n, n->api_tls, "apiServerConfig.sslConfig");
    (void)renew(n, n->rpc_tls[0], "rpcConfig.sslConfig, incoming");
    (void)renew(n, n->rpc_tls[1], "rpcConfig.sslConfig, outgoing");

    n->renewal.failed_looks = n->renewal.failures.n > 0 ? n->renewal.failed_looks + 1 : 0;
    /* The date in a file that is not in use must not end the warning about the one that is. */
    if (n->renewal.has_new_dates && n->renewal.failed_looks == 0)
        node_warnings_read_dates(n);
}

void node_renewal_alarms(const struct node *n, struct alarm_list *out)
{
    if (n->renewal.failed_looks < LOOKS_TO_ALARM)
        return;

    struct str rest = buf_str(&n->renewal.failures), why, where;
    while (rest.n && str_next(&rest, '\n', &why) && str_next(&why, '\t', &where))
        (void)alarm_raise(out, ALARM_CERTIFICATE_NOT_RENEWED,
                          &(struct alarm_values){.name = where, .detail = why});
}
