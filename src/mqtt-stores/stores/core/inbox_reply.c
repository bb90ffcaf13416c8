/* Translates the replies of the inbox store.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "stores/core/inbox_reply_priv.h"

enum outcome stores_inbox_outcome(uint8_t outcome)
{
    switch ((enum inbox_outcome)outcome) {
    case INBOX_OK:
        return OUTCOME_OK;
    case INBOX_E_NONE:
        return OUTCOME_E_NO_SESSION;
    case INBOX_E_CONFLICT:
        return OUTCOME_E_CONFLICT;
    case INBOX_E_EXISTS:
        return OUTCOME_E_EXISTS;
    case INBOX_E_NO_SUB:
        return OUTCOME_E_NO_SUB;
    case INBOX_E_FULL:
        return OUTCOME_E_LIMIT;
    case INBOX_E_BOUND:
        return OUTCOME_E_BOUND;
    case INBOX_E_INVALID:
    case INBOX_E_MOVED:
    case INBOX_E_DROPPED:
    case INBOX_E_DISPLACED:
    case INBOX_E_DUPLICATE:
    case INBOX_E_AWAY:
    case INBOX_E_REFUSED:
    case INBOX_E_CROWDED:
    case INBOX_E_DEFERRED:
    case INBOX_E_NEEDS_BYTES:
    case INBOX_E_PUSHED:
    case INBOX_E_LATER:
        break;
    }
    return OUTCOME_E_INVALID;
}

enum outcome stores_inbox_reply_take(enum outcome outcome, const struct kv_reply *kv,
                                     struct inbox_reply *out)
{
    *out = (struct inbox_reply){0};
    if (outcome != OUTCOME_OK)
        return outcome;
    if (!inbox_reply_decode(kv->bytes, out))
        return OUTCOME_E_INVALID;
    return stores_inbox_outcome(out->outcome);
}
