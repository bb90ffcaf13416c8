/* A connector while it is active, and what it publishes here.  SPDX-License-Identifier: Apache-2.0 */
#include "connect/run.h"

#include "base/mem.h"
#include "definition/dead_letter.h"

#define KEEP_ALIVE_SEC 10
#define TIMEOUT_USEC (30 * USEC_SEC)
#define BACKOFF_USEC_MAX USEC_SEC
#define CUT_LEN 1024u /* of the payload of a dead letter that is too large for the local broker */

const struct connect_target_ops *connect_target_ops_of(const struct connect_setup *s)
{
    return s->def.kind == 0                 ? NULL
           : s->def.kind == DEFINITION_MQTT ? &connect_bridge_ops
                                            : &connect_batcher_ops;
}

bool connect_run_take(struct connect_run *run, const struct codec_mqtt_publish *p)
{
    struct connect_item *item = connect_receiver_take_queued(&run->queue, p);
    if (item)
        connect_target_ops_of(run->setup)->send(run->target, item);
    return item != NULL;
}

void connect_run_confirm(struct connect_run *run, struct connect_item *item)
{
    run->health->sent_count++;
    connect_item_finish(item);
}

void connect_run_publish(struct connect_run *run, struct connect_item *item,
                         const struct codec_msg *out)
{
    connect_sender_push(&run->sender, item, out);
}

/* ---- stateTopic ---- */

/* One state is on its way at a time, and its end is the occasion for the next. */
static void state_publish(struct connect_run *run)
{
    struct codec_msg m = {.topic = run->setup->def.state_topic,
                          .payload = run->is_target_up ? STR("1") : STR("0"),
                          .qos = 1,
                          .is_retain = true};
    if (m.topic.n > 0 && list_empty(&run->own.items))
        connect_sender_push(&run->sender, connect_receiver_add(&run->own, &m), &m);
}

static void state_finish(struct connect_run *run, struct connect_item *item)
{
    bool was_up = item->msg->payload.p[0] == '1';
    connect_item_finish(item);
    if (was_up != run->is_target_up)
        state_publish(run);
}

void connect_run_set_target_up(struct connect_run *run, bool is_up)
{
    if (run->is_target_up == is_up)
        return;
    run->is_target_up = is_up;
    state_publish(run);
}

/* ---- dead letters ---- */

static bool is_not_format(uint32_t id, struct str name)
{
    (void)name;
    return id != CODEC_MQTT_P_PAYLOAD_FORMAT_INDICATOR;
}

static void dead_letter_push(struct connect_run *run, struct connect_item *item, const char *why,
                             bool is_cut)
{
    const struct codec_msg *m = item->msg;
    struct str queue = run->setup->queue.view;
    struct buf topic = {0}, props = {0};
    definition_dead_topic_put(&topic, run->setup->def.dead_letter_topic, queue);
    /* The format indicator may be the reason for the rejection. */
    if (!is_cut && (!m->is_utf8 || str_is_utf8_text(m->payload)))
        buf_put_str(&props, m->props);
    else if (!is_cut)
        codec_mqtt_props_put_selected(&props, m->props, is_not_format);
    definition_death_put(
        &props,
        &(struct definition_death){queue, str_of(why), item->seq, item->time_ms, m->expiry_sec}, m);
    struct codec_msg letter = {
        .topic = buf_str(&topic), .payload = m->payload, .props = buf_str(&props), .qos = 1};
    if (is_cut && letter.payload.n > CUT_LEN)
        letter.payload.n = CUT_LEN;
    item->is_dead_letter = true;
    connect_sender_push(&run->sender, item, &letter);
    buf_deinit(&topic);
    buf_deinit(&props);
}

void connect_run_reject(struct connect_run *run, struct connect_item *item, const char *why)
{
    struct connect_result r;
    connect_result_set(&r, CONNECT_REJECTED, "%s", why);
    connect_health_note_rejected(run->health, item->msg->topic, r.text);
    dead_letter_push(run, item, r.text, /*is_cut=*/false);
}

static void on_confirmed(void *arg, struct connect_item *item, uint8_t reason)
{
    struct connect_run *run = arg;
    if (item->is_dead_letter && reason == CODEC_MQTT_RC_NO_MATCHING_SUBSCRIBERS)
        log_line(run->setup->env->log, LOG_LEVEL_WARN, "connector.dead_letter_lost",
                 "%s: no queue and no subscriber has got a dead letter on %.*s", run->setup->name.p,
                 STR_ARG(item->out->topic));
    connect_health_set(run->health, CONNECT_PUBLISHER, NULL);
    if (item->receiver == &run->own) {
        state_finish(run, item);
        return;
    }
    run->health->received_count += !item->is_dead_letter;
    connect_item_finish(item);
}

static void on_rejected(void *arg, struct connect_item *item, uint8_t reason, const char *why)
{
    struct connect_run *run = arg;
    struct connect_result r;
    if (item->receiver == &run->own) {
        log_line(run->setup->env->log, LOG_LEVEL_WARN, "connector.state_refused",
                 "%s: the local broker refuses the stateTopic: %s", run->setup->name.p, why);
        state_finish(run, item);
    } else if (!item->is_dead_letter) {
        connect_result_set(&r, CONNECT_REJECTED, "the local broker refuses it: %s", why);
        connect_run_reject(run, item, r.text);
    } else if (reason == CODEC_MQTT_RC_PACKET_TOO_LARGE && item->out->payload.n > CUT_LEN) {
        connect_result_set(&r, CONNECT_REJECTED,
                           DEFINITION_REASON_CUT ": this is the beginning of %zu bytes",
                           item->msg->payload.n);
        dead_letter_push(run, item, r.text, /*is_cut=*/true);
    } else {
        connect_sender_push(&run->sender, item, item->out);
        connect_link_fail(&run->publisher, CONNECT_SETUP,
                          "the broker refuses a dead letter on %.*s: %s", STR_ARG(item->out->topic),
                          why);
    }
}

/* ---- the connection ---- */

/* All hosts use one identifier, so the will of a former host comes before the state of this one. */
static void dial(void *arg)
{
    struct connect_run *run = arg;
    struct buf id = {0};
    buf_printf(&id, DEFINITION_CONNECTOR_CLIENT "%s", run->setup->name.p);
    struct codec_mqtt_connect c = {.client_id = buf_str(&id),
                                   .keep_alive_sec = KEEP_ALIVE_SEC,
                                   .has_will = run->setup->def.state_topic.n > 0,
                                   .will = {.topic = run->setup->def.state_topic,
                                            .payload = STR("0"),
                                            .qos = 1,
                                            .is_retain = true}};
    connect_link_dial_local(&run->publisher, run->setup, &c);
    buf_deinit(&id);
}

static void on_open(void *arg, const struct codec_mqtt_connack *ack)
{
    struct connect_run *run = arg;
    if (connect_sender_is_idle(&run->sender))
        connect_health_set(run->health, CONNECT_PUBLISHER, NULL);
    connect_sender_link_opened(&run->sender, ack);
    connect_sender_start(&run->sender);
    state_publish(run);
}

static bool on_packet(void *arg, struct codec_mqtt_packet *p)
{
    return connect_sender_on_packet(&((struct connect_run *)arg)->sender, p);
}

static void on_drained(void *arg)
{
    connect_sender_wake(&((struct connect_run *)arg)->sender);
}

static void on_end(void *arg, enum connect_link_end end, const struct connect_result *r)
{
    struct connect_run *run = arg;
    connect_sender_link_ended(&run->sender, end);
    connect_health_set(run->health, CONNECT_PUBLISHER, r);
}

struct connect_run *connect_run_new(struct connect_setup *s, struct connect_health *h,
                                    struct connect_link *reader)
{
    static const struct connect_link_ops ops = {dial, on_open, on_packet, on_drained, on_end};
    struct connect_run *run = mem_new(sizeof *run);
    run->setup = s;
    run->health = h;
    connect_health_set_active(h, true);
    connect_receiver_init(&run->queue, reader);
    connect_receiver_init(&run->own, NULL);
    connect_link_init(&run->publisher, s->env->loop, &ops, run, BACKOFF_USEC_MAX);
    connect_sender_init(&run->sender, &(struct connect_sender_conf){.link = &run->publisher,
                                                                    .on_confirmed = on_confirmed,
                                                                    .on_rejected = on_rejected,
                                                                    .arg = run,
                                                                    .timeout_usec = TIMEOUT_USEC,
                                                                    .qos_max = 2,
                                                                    .sends_retain = true});
    run->target = connect_target_ops_of(s)->open(run);
    return run;
}

struct connect_run *connect_run_free(struct connect_run *run)
{
    if (!run)
        return NULL;
    connect_sender_deinit(&run->sender);
    connect_target_ops_of(run->setup)->close(run->target);
    connect_link_deinit(&run->publisher, run->setup->def.state_topic.n > 0);
    connect_receiver_deinit(&run->queue);
    connect_receiver_deinit(&run->own);
    connect_health_set_active(run->health, false);
    return mem_free(run);
}
