/* Deletes old retained messages of a tenant.
 *
 * The messages are read page by page, and each old one is cleared with its own time. A message that
 * was replaced in the meantime is newer and stays. Topics that begin with $ belong to the broker
 * ($SYS) or to other programs: # does not match them [MQTT-4.7.2-1], so they stay too.
 *
 * 1. pending_count counts the commands in progress, and one more while a page is being walked.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include "base/mem.h"
#include "base/capacity.h"
#include "codec/msg.h"
#include "retain/retain.h"
#include "stores/core/op_priv.h"
#include "stores/core/stores_priv.h"
#include "stores/contents.h"

#define PAGE_MAX capacity("page of an expiry", 500, 1)

struct expire {
    struct stores_client *client;
    struct str_owned tenant;
    struct buf after;   /* start of the next page; empty: there is none */
    uint64_t before_ms; /* messages that were published earlier are deleted */
    uint64_t deleted_count;
    uint64_t left_count; /* of the messages to check */
    unsigned pending_count;
    enum outcome outcome;
    stores_retained_expired_cb *cb;
    void *arg;
};

struct delete_op {
    struct stores_op op;
    struct expire *expire;
};

static void request_page(struct expire *expire);

/* Counts a finished deletion or page. After the last one, requests the next page or calls the
 * callback. */
static void pending_done(struct expire *expire)
{
    if (--expire->pending_count > 0)
        return;
    if (expire->outcome == OUTCOME_OK && expire->after.n > 0 && expire->left_count > 0) {
        request_page(expire);
        return;
    }
    expire->cb(expire->arg, expire->outcome, expire->deleted_count, buf_str(&expire->after));
    str_free(&expire->tenant);
    buf_deinit(&expire->after);
    mem_free(expire);
}

static void delete_done(struct stores_op *op, enum outcome outcome, const struct kv_reply *kv)
{
    struct expire *expire = container_of(op, struct delete_op, op)->expire;
    uint8_t result = outcome == OUTCOME_OK && kv->bytes.n == 1 ? (uint8_t)kv->bytes.p[0] : 0;
    if (outcome != OUTCOME_OK)
        expire->outcome = outcome;
    else
        expire->deleted_count += result == 0;
    stores_op_free(op);
    pending_done(expire);
}

/* Sets an empty message with the time of m, so that a newer message on the topic stays. */
static void delete_message(struct expire *expire, const struct codec_msg *m)
{
    struct delete_op *deletion =
        stores_op_new(expire->client, STORES_TABLE_RETAIN, sizeof *deletion, delete_done);
    struct retain_message empty_message = {.topic = m->topic,
                                           .payload = STR(""),
                                           .props = STR(""),
                                           .publisher = STR(""),
                                           .hlc = m->hlc,
                                           .expiry_sec = UINT32_MAX};
    deletion->expire = expire;
    retain_key(&deletion->op.key, expire->tenant.view, m->topic);
    retain_command_begin(&deletion->op.bytes);
    retain_command_set(&deletion->op.bytes, &(struct retain_put){.tenant = expire->tenant.view,
                                                                 .message = empty_message});
    expire->pending_count++;
    stores_op_send(&deletion->op);
}

/* Deletes the old messages of one page. */
static void on_page(void *arg, const struct stores_retained *r)
{
    struct expire *expire = arg;
    expire->outcome = r->outcome;
    expire->after.n = 0;
    buf_put_str(&expire->after, r->after);
    for (size_t i = 0; i < r->msg_count; i++)
        if (hlc_ms(r->msg[i].hlc) < expire->before_ms)
            delete_message(expire, &r->msg[i]);
    pending_done(expire);
}

static void request_page(struct expire *expire)
{
    struct str_owned after = str_dup(buf_str(&expire->after));
    uint32_t count = (uint32_t)usec_min(expire->left_count, PAGE_MAX);
    expire->left_count -= count;
    expire->pending_count = 1;
    stores_retain_match(expire->client, expire->tenant.view, STR("#"), after.view, count, on_page,
                        expire);
    str_free(&after);
}

void stores_expire_retained(struct stores_client *c, const struct stores_retained_expiry *e,
                            stores_retained_expired_cb *cb, void *arg)
{
    struct expire *expire = mem_new(sizeof *expire);
    uint64_t now_ms = hlc_ms(stores_time(c)), age_ms = e->age_sec * UINT64_C(1000);
    expire->client = c;
    expire->tenant = str_dup(e->tenant);
    expire->left_count = e->count_max;
    buf_put_str(&expire->after, e->after);
    expire->before_ms = now_ms > age_ms ? now_ms - age_ms : 0;
    expire->cb = cb;
    expire->arg = arg;
    request_page(expire);
}
