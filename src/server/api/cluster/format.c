/* Shows, holds and releases the data format.  SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <stdio.h>

#include "api/cluster/cluster_priv.h"
#include "cluster/cluster.h"
#include "codec/json.h"

void api_put_waiting_features(const struct api *api, const char *name, struct buf *b)
{
    static const char *const feature[] = {
#define X(name, text) text,
#include "base/format.def"
#undef X
    };
    size_t count = api->conf.data_format->in_use < FORMAT_NEWEST ? countof(feature) : 0;

    api_put_array(b, name);
    for (size_t i = 0; i < count; i++) {
        if (i > 0)
            buf_put_u8(b, ',');
        codec_json_put(b, str_of(feature[i]));
    }
    buf_put_u8(b, ']');
}

void api_format(struct api_request *req)
{
    const struct api *api = req->api;
    struct buf b = {0};
    buf_put_u8(&b, '{');
    api_put_number(&b, "dataFormat", api->conf.data_format->in_use);
    api_put_number(&b, "newest", FORMAT_NEWEST);
    api_put_bool(&b, "held", api_is_format_held(api));
    api_put_waiting_features(api, "waiting", &b);
    buf_put_u8(&b, '}');
    api_reply_json(req, &b);
}

/* Returns false after it has answered. A node that has not joined may not know the hold that it should end. */
static bool change_hold(struct api_request *req, bool is_held)
{
    const struct api_conf *c = &req->api->conf;
    if (!is_held && c->cluster_view && !cluster_is_joined(c->cluster_view)) {
        api_reply_text(req, 503, "this node has not joined its cluster");
        return false;
    }

    int r = c->hold_format(c->arg, is_held);
    if (r == -EALREADY)
        api_reply_text(req, 409, "too late: the switch to the new data format has begun");
    else if (r != 0)
        api_reply_text(req, 500,
                       "the file HOLD_FORMAT in the data directory cannot be changed: see the log");
    return r == 0;
}

void api_format_hold(struct api_request *req)
{
    if (!change_hold(req, /*is_held=*/true))
        return;

    char text[160];
    if (req->api->conf.data_format->in_use < FORMAT_NEWEST)
        snprintf(text, sizeof text,
                 "data format %u is held: each node can go back to " FORMAT_PREVIOUS_RELEASE,
                 FORMAT_PREVIOUS);
    else
        snprintf(text, sizeof text,
                 "data format %u is held for the next upgrade; it is in use, so there is no way "
                 "back to " FORMAT_PREVIOUS_RELEASE,
                 FORMAT_NEWEST);
    api_reply_text(req, 200, text);
}

void api_format_release(struct api_request *req)
{
    if (!change_hold(req, /*is_held=*/false))
        return;

    bool is_newest = req->api->conf.data_format->in_use == FORMAT_NEWEST;
    api_reply_text(req, 200,
                   is_newest ? "the data format is not held"
                             : "the data format is released: it switches when all nodes are "
                               "upgraded, unless one of them brings a file HOLD_FORMAT");
}
