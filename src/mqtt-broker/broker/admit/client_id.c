/* Implements client_id_priv.h.  SPDX-License-Identifier: Apache-2.0 */
#include "broker/admit/client_id_priv.h"

#include "broker/admit/connector_priv.h"

static uint8_t tie_to_prefix(const struct broker_conn *c, struct str sent, struct str assigned,
                             struct buf *out_id, const char **out_why)
{
    struct str separator = c->settings->client_id_separator.view;
    struct buf prefix = {0};
    buf_put_str(&prefix, c->user.view);
    buf_put_str(&prefix, separator);

    /* With the separator -, the user pump would own the identifiers of the user pump-7. */
    const uint8_t *first = memmem(prefix.p, prefix.n, separator.p, separator.n);
    uint8_t reason = 0;
    if (first != prefix.p + c->user.n) {
        *out_why = "ClientIdBeginsWithUser: the user name must not contain clientIdSeparator";
        reason = CODEC_MQTT_RC_NOT_AUTHORIZED;
    } else if (sent.n == 0) {
        buf_put_str(out_id, buf_str(&prefix));
        buf_put_str(out_id, assigned);
    } else if (!str_eq(sent, c->user.view) && !str_has_prefix(sent, buf_str(&prefix))) {
        *out_why = "ClientIdBeginsWithUser: the client identifier must be the user name, or begin "
                   "with it and clientIdSeparator";
        reason = CODEC_MQTT_RC_CLIENT_IDENTIFIER_NOT_VALID;
    }
    buf_deinit(&prefix);
    return reason;
}

uint8_t broker_client_id_tie(const struct broker_conn *c, struct str sent, struct str assigned,
                             struct buf *out_id, const char **out_why)
{
    const struct session_settings *s = &c->settings->value;
    bool is_whole = s->client_id_replaced_by_user || s->client_id_equals_user;
    if (likely(!is_whole && !s->client_id_begins_with_user))
        return 0;

    /* The definition of a connector ties its identifiers to its user. */
    if (broker_connector_is_login(c->loop->broker, sent, c->user.view))
        return 0;
    if (c->user.n == 0) {
        *out_why = "the tenant ties the client identifier to the user, but the client is anonymous";
        return CODEC_MQTT_RC_NOT_AUTHORIZED;
    }
    if (!is_whole)
        return tie_to_prefix(c, sent, assigned, out_id, out_why);

    if (s->client_id_replaced_by_user || sent.n == 0) {
        buf_put_str(out_id, c->user.view);
    } else if (!str_eq(sent, c->user.view)) {
        *out_why = "ClientIdEqualsUser: the client identifier must be the user name";
        return CODEC_MQTT_RC_CLIENT_IDENTIFIER_NOT_VALID;
    }
    return 0;
}
