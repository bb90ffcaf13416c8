/* Applies the access rules to a connection.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/rights_priv.h"

#include "base/hash.h"
#include "broker/admit/access_priv.h"
#include "broker/report/report_priv.h"

bool broker_topic_is_reserved(struct str topic)
{
    return str_has_prefix(topic, STR("$SYS/")) &&
           !str_has_prefix(topic, STR("$SYS/broker/connection/"));
}

/* Rules of the login or the user come before those of the files. */
const struct auth_acl *broker_rights_acl(const struct broker_conn *c)
{
    if (c->admit.acl)
        return c->admit.acl;
    return c->loop->auth_files ? auth_acl_find(c->loop->auth_files, c->tenant->name.view) : NULL;
}

bool broker_rights_may_read(const struct broker_conn *c, struct str topic)
{
    const struct auth_acl *acl = broker_rights_acl(c);
    if (unlikely(c->admit.access))
        return broker_access_read(c, topic) == BROKER_ACCESS_ALLOWED;
    if (!acl)
        return true;
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_READ, topic, 0);
    return broker_rights_acl_allows(c, acl, &q);
}

enum auth_acl_cover broker_rights_covers(const struct broker_conn *c, struct str filter,
                                         uint8_t qos)
{
    const struct auth_acl *acl = broker_rights_acl(c);
    if (unlikely(c->admit.access))
        return broker_access_covers(c, filter, qos);
    return acl ? broker_rights_acl_covers(c, acl, filter, qos) : AUTH_ACL_ALL;
}

/* In the ACL file of mosquitto and the rules of EMQX, a rule about $share/ has no effect. */
bool broker_rights_deny_group(const struct broker_conn *c, const struct codec_topic_filter *f)
{
    const struct broker_conn_account *account = c->admit.account;
    bool has_rules_of_cluster = c->admit.acl && account && (account->has_rules || account->roles);
    if (f->kind == CODEC_TOPIC_NORMAL || f->is_queue || !has_rules_of_cluster)
        return false;

    struct buf name = {0};
    buf_printf(&name, "$share/%.*s/%.*s", STR_ARG(f->group), STR_ARG(f->filter));
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_READ, buf_str(&name), 0);
    bool is_denied = auth_acl_denies_group(c->admit.acl, &q);
    buf_deinit(&name);
    return is_denied;
}

bool broker_rights_may_share(const struct broker_conn *c, struct str subscription, uint8_t qos)
{
    struct codec_topic_filter f;
    if (codec_topic_filter_parse(subscription, NULL, &f) != 0 || broker_rights_deny_group(c, &f))
        return false;
    return broker_rights_covers(c, f.filter, qos) != AUTH_ACL_NONE;
}

enum auth_acl_verdict broker_rights_rule_for(const struct broker_conn *c, struct str name,
                                             uint8_t qos)
{
    const struct auth_acl *acl[] = {broker_access_login_rules(c), broker_rights_acl(c)};
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_READ, name, qos);
    for (size_t i = 0; i < countof(acl); i++) {
        if (!acl[i])
            continue;
        struct auth_acl_coverage found = auth_acl_coverage(acl[i], &q);
        if (found.is_complete)
            return found.has_deny ? AUTH_ACL_NO : AUTH_ACL_YES;
    }
    return AUTH_ACL_UNMATCHED;
}

bool broker_rights_may_publish(const struct broker_conn *c, const struct codec_msg *msg)
{
    struct str topic = msg->topic;
    const struct auth_acl *acl = broker_rights_acl(c);
    if (broker_topic_is_reserved(topic))
        return false;
    if (unlikely(c->admit.access))
        return broker_access_may_publish(c, msg);
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_WRITE, topic, msg->qos);
    q.is_retain = msg->is_retain;
    return !acl || broker_rights_acl_allows(c, acl, &q);
}

/* Reports that the rules cannot decide about c. Returns ByPassPermCheckError. */
static bool acl_error_allows(const struct broker_conn *c, struct str topic)
{
    broker_report_topic(
        c, EVENT_ACCESS_CONTROL_ERROR, topic,
        "a rule with %u or %c cannot be applied to this user name or client identifier");
    return c->settings->value.bypass_perm_check_error != 0;
}

bool broker_rights_acl_allows(const struct broker_conn *c, const struct auth_acl *acl,
                              const struct auth_acl_query *q)
{
    enum auth_acl_verdict v = auth_acl_decide(acl, q);
    return unlikely(v == AUTH_ACL_ERROR) ? acl_error_allows(c, q->topic) : v == AUTH_ACL_YES;
}

enum auth_acl_cover broker_rights_acl_covers(const struct broker_conn *c,
                                             const struct auth_acl *acl, struct str filter,
                                             uint8_t qos)
{
    struct auth_acl_query q = broker_rights_acl_query(c, AUTH_ACL_READ, filter, qos);
    struct auth_acl_coverage found = auth_acl_coverage(acl, &q);
    if (found.cover == AUTH_ACL_NONE && auth_acl_decide(acl, &q) == AUTH_ACL_ERROR &&
        acl_error_allows(c, filter))
        return found.has_deny ? AUTH_ACL_SOME : AUTH_ACL_ALL;
    return found.cover;
}

/* The hash of the last allowed topic saves the check for the next publish. */
bool broker_rights_admit_publish(struct broker_conn *c, const struct codec_msg *msg)
{
    struct broker_loop *l = c->loop;
    const struct auth_acl *acl = broker_rights_acl(c);
    if (likely(!acl && !c->admit.access && msg->topic.p[0] != '$'))
        return true;
    uint64_t seed = l->broker->seed ^ (uintptr_t)acl ^ (msg->qos + 4u * msg->is_retain);
    uint64_t hash = hash_str(msg->topic, seed) | 1;
    if (hash == c->admit.allowed_topic_hash && !c->admit.access)
        return true;
    if (!broker_rights_may_publish(c, msg)) {
        broker_report_topic(c, EVENT_PUB_ACTION_DISALLOW, msg->topic, broker_access_error_text(c));
        return false;
    }
    c->admit.allowed_topic_hash = hash;
    return true;
}

void broker_rights_forget_allowed_topic(struct broker_conn *c)
{
    c->admit.allowed_topic_hash = 0;
}
