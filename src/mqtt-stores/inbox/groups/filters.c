/* The filters of a named queue, and what the host must still do for their routes.
 * SPDX-License-Identifier: Apache-2.0
 *
 * The routes are in another store, and any node may die between two commands. So a filter that the
 * definition has lost stays as a retired one until a host reports that its route is gone. */
#include "inbox/groups/named_priv.h"

#define STAMP_MAX 268435455u /* a restore copies it to the route, as a Subscription Identifier */

void inbox_filter_put(struct buf *list, struct str filter)
{
    inbox_sub_put(list, &(struct inbox_sub){filter, INBOX_FILTER_OPTIONS, 0, STR("")});
}

static bool filter_find(struct str list, struct str filter, struct inbox_sub *out)
{
    while (inbox_sub_next(&list, out))
        if (str_eq(out->filter, filter))
            return true;
    return false;
}

static void filter_store(struct inbox_apply_ctx *st, struct inbox_session *s,
                         const struct inbox_sub *sub)
{
    if (sub->filter.n == 0 || sub->filter.n > UINT16_MAX)
        return;
    if (inbox_subs_has(s, sub->filter))
        inbox_subs_delete(st, s, sub->filter);
    inbox_subs_store(st, s, sub);
}

/* With the stamp, a late report about an earlier retirement does not end this one. */
static void retire(struct inbox_apply_ctx *st, struct inbox_session *s, struct str filter)
{
    uint32_t stamp = (uint32_t)((st->in->index << 10 | st->in->sub % 1024) % STAMP_MAX) + 1;
    filter_store(st, s, &(struct inbox_sub){filter, INBOX_FILTER_OPTIONS, stamp, STR("")});
}

static bool is_current(const struct inbox_session *s, struct str filter)
{
    struct inbox_sub sub;
    return filter_find(inbox_subs_encoded(s), filter, &sub) && !inbox_filter_is_retired(&sub);
}

void inbox_filters_replace(struct inbox_apply_ctx *st, struct inbox_session *s,
                           const struct inbox_declare_command *f)
{
    struct buf gone = {0};
    struct inbox_sub sub, found;
    for (struct str rest = inbox_subs_encoded(s); inbox_sub_next(&rest, &sub);)
        if (!inbox_filter_is_retired(&sub) && !filter_find(f->filters, sub.filter, &found))
            inbox_sub_put(&gone, &sub);

    /* A declaration of format 4 retires nothing: it deletes the filters at once. */
    for (struct str rest = buf_str(&gone); inbox_sub_next(&rest, &sub);)
        (f->retires_filters ? retire : inbox_subs_delete)(st, s, sub.filter);
    if (gone.n > 0 && !f->retires_filters)
        inbox_notify_routes_gone(st, s, buf_str(&gone));
    buf_deinit(&gone);

    for (struct str rest = f->filters; inbox_sub_next(&rest, &sub);)
        if (!is_current(s, sub.filter))
            filter_store(st, s, &sub);
}

void inbox_command_routed(struct buf *out, const struct inbox_ref *ref, struct str filters)
{
    codec_record_begin(out, INBOX_K_ROUTED, INBOX_VERSION);
    inbox_put_ref(out, ref);
    inbox_put_str(out, INBOX_TAG(routed_command, filters), filters);
}

void inbox_apply_routed(struct inbox_apply_ctx *st, struct str fields)
{
    const struct inbox_routed_command f = inbox_routed_command_of(fields);
    struct inbox_session *s = inbox_named_of_command(st, &f.ref);
    struct inbox_sub sub, now;
    if (s == NULL)
        return;
    for (struct str rest = f.filters; inbox_sub_next(&rest, &sub);) {
        if (!inbox_filter_is_retired(&sub)) {
            /* The host may have added this route after another one has removed it. */
            if (!is_current(s, sub.filter))
                retire(st, s, sub.filter);
        } else if (filter_find(inbox_subs_encoded(s), sub.filter, &now) &&
                   now.sub_id == sub.sub_id) {
            inbox_subs_delete(st, s, sub.filter);
        }
    }
    inbox_reply_outcome(st, INBOX_OK);
}
