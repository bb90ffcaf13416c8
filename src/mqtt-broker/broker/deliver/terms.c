/* The terms of a queue, and the right to consume from it.
 *
 * A shared subscription has the default terms. Those of a named queue are its definition, which a member
 * reads before it joins. A refused member looks again with each run of the timer of the members.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/terms_priv.h"

#include "broker/admit/access_priv.h"
#include "broker/admit/connector_priv.h"
#include "broker/admit/rights_priv.h"
#include "broker/report/report_priv.h"
#include "definition/connector.h"
#include "stores/queue.h"

static bool may_read_some_filter(const struct broker_member *m)
{
    const struct codec_json *filters = m->terms.filters;
    for (size_t i = 0; i < codec_json_count(filters); i++)
        if (broker_rights_covers(m->conn, definition_item(filters, i), m->options.qos) !=
            AUTH_ACL_NONE)
            return true;
    return !filters;
}

/* An access service decides alone. A queue that names its user grants it the right. */
static bool may_read_named(const struct broker_member *m)
{
    const struct broker_conn *c = m->conn;
    bool is_reserved = m->terms.user.n > 0 || broker_member_is_connector(m);
    if (is_reserved && !str_eq(m->terms.user, c->user.view))
        return false;
    if (broker_access_has_service(c))
        return broker_rights_covers(c, broker_member_filter(m), m->options.qos) != AUTH_ACL_NONE;
    enum auth_acl_verdict rule = broker_rights_rule_for(c, broker_member_filter(m), m->options.qos);
    bool needs_grant = c->settings->value.queue_grant_required && !is_reserved;
    return (needs_grant ? rule == AUTH_ACL_YES : rule != AUTH_ACL_NO) && may_read_some_filter(m);
}

bool broker_terms_allow(const struct broker_member *m)
{
    if (m->is_named)
        return may_read_named(m);
    return broker_rights_may_share(m->conn, broker_member_filter(m), m->options.qos);
}

/* After an edit, the connector or its queue is ahead for a moment. The connector then tries again. */
static uint8_t refusal_of(const struct broker_member *m)
{
    if (!may_read_named(m))
        return CODEC_MQTT_RC_NOT_AUTHORIZED;
    if (!broker_member_is_connector(m))
        return 0;
    if (!m->options.wants_notice || !broker_connector_has_client_id(m->conn))
        return CODEC_MQTT_RC_NOT_AUTHORIZED;
    if (m->terms.revision == 0 || m->terms.revision == m->options.revision)
        return 0;
    if (m->options.revision != 0 || definition_revision_has_later_key(m->terms.revision))
        return CODEC_MQTT_RC_IMPLEMENTATION_SPECIFIC_ERROR;
    return broker_connector_may_be_older(m->conn->loop) ? 0 : CODEC_MQTT_RC_NOT_AUTHORIZED;
}

static void refuse(struct broker_member *m, uint8_t reason)
{
    if (m->refusal != reason && reason == CODEC_MQTT_RC_NOT_AUTHORIZED)
        broker_report_topic(m->conn, EVENT_SUB_ACTION_DISALLOW, broker_member_filter(m), "");
    else if (m->refusal != reason && reason == CODEC_MQTT_RC_TOPIC_FILTER_INVALID)
        broker_report_topic(m->conn, EVENT_INVALID_TOPIC_FILTER, broker_member_filter(m),
                            "there is no such queue: bilrostctl queue add creates one");
    m->refusal = reason;
    member_pause(&m->machine);
    broker_member_end_waits(m);
}

static void on_definition(void *arg, enum outcome outcome, const struct stores_session_info *s)
{
    struct broker_member *m = arg;
    m->is_querying = false;
    broker_member_wake(m);
    if (member_has_stopped(&m->machine))
        return;
    if (outcome == OUTCOME_E_NO_SESSION) {
        refuse(m, CODEC_MQTT_RC_TOPIC_FILTER_INVALID);
        return;
    }
    if (outcome != OUTCOME_OK) {
        m->refusal = CODEC_MQTT_RC_SERVER_UNAVAILABLE;
        broker_member_retry_later(m);
        broker_member_end_waits(m);
        return;
    }
    definition_queue_deinit(&m->terms);
    definition_queue_init(&m->terms, s->named.definition);
    uint8_t refusal = refusal_of(m);
    /* A connector that waits for a batch looks slow, and would get too few messages to fill it. */
    if (refusal == 0 && broker_member_is_connector(m))
        session_window_open(m->conn->session);
    if (refusal == 0)
        str_set(&m->definition, s->named.definition);
    else
        refuse(m, refusal);
}

bool broker_terms_prepare(struct broker_member *m)
{
    if (!m->is_named || m->definition.n > 0)
        return true;
    if (!m->is_querying)
        stores_queue_read(m->conn->loop->stores, m->conn->tenant->name.view,
                          broker_member_queue_name(m), on_definition, m);
    m->is_querying = true;
    return false;
}

/* A new member is offered the messages that this one has declined. */
void broker_terms_reauthorize(struct broker_member *m)
{
    if (m->definition.n == 0) {
        member_resume(&m->machine, /*must_verify=*/false);
        broker_member_wake(m);
    } else if (m->turn.is_active && !may_read_named(m)) {
        broker_member_kick(m, SESSION_END_NOT_AUTHORIZED_CLIENT, CODEC_MQTT_RC_NOT_AUTHORIZED,
                           "the access rules deny the queue");
    } else if (m->has_declined || !may_read_named(m)) {
        broker_member_stop(m, /*needs_successor=*/true);
    }
}
