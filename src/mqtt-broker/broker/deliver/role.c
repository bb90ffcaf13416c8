/* The role of a member: with QoS 0, it must not take what another subscriber can acknowledge.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/role_priv.h"

static bool has_qos0_role(const struct broker_member *m)
{
    return m->machine.role == MEMBER_VIEWER || m->machine.role == MEMBER_TAKER;
}

/* The queue may have made a taker a viewer, so it is told again. */
static void on_subscribers_counted(void *arg, enum outcome outcome, uint32_t count,
                                   bool has_acknowledging)
{
    struct broker_member *m = arg;
    m->is_querying = false;
    broker_member_wake(m);
    if (outcome == OUTCOME_OK && m->has_denied) {
        m->subscriber_count = count;
        member_set_role(&m->machine, m->machine.role);
    }
    if (outcome == OUTCOME_OK && has_qos0_role(m) &&
        (!has_acknowledging || m->machine.role == MEMBER_TAKER))
        member_set_role(&m->machine, has_acknowledging ? MEMBER_VIEWER : MEMBER_TAKER);
}

void broker_role_check_group(struct broker_member *m)
{
    struct stores_session ref = broker_member_ref(m);
    if (!(has_qos0_role(m) || m->has_denied) || m->is_querying || m->machine.state != MEMBER_ACTIVE)
        return;
    m->is_querying = true;
    stores_group_count_subscribers(m->conn->loop->stores, &ref, on_subscribers_counted, m);
}

void broker_role_update(struct broker_member *m)
{
    bool is_right = m->options.qos > 0 ? m->machine.role == MEMBER_ACKNOWLEDGING : has_qos0_role(m);
    if (is_right)
        return;
    member_set_role(&m->machine, m->options.qos > 0 ? MEMBER_ACKNOWLEDGING : MEMBER_VIEWER);
    broker_role_check_group(m);
}
