/* A connector on this host.  SPDX-License-Identifier: Apache-2.0 */
#include "connect/connector.h"

#include "base/mem.h"
#include "codec/topic.h"
#include "connect/run.h"

#define KEEP_ALIVE_SEC 2 /* a program that hangs loses its turn after one and a half times this */
#define BACKOFF_USEC_MAX USEC_SEC
#define TEST_USEC (30 * USEC_SEC)

struct connect_connector {
    struct connect_setup *setup;
    struct connect_health health;
    struct connect_link reader;
    struct buf filter;
    struct connect_run *run; /* NULL: not active */
    bool has_reader;
    struct connect_test test;
    void *test_state; /* NULL: no test runs */
    struct net_timer test_timer;
    uint64_t test_id;
    struct connect_result test_result;
};

/* ---- the reader ---- */

static void dial(void *arg)
{
    struct connect_connector *c = arg;
    const struct connect_env *env = c->setup->env;
    struct buf id = {0};
    buf_printf(&id, "connect.%s.%s.%08x", c->setup->name.p, env->host,
               (unsigned)rng_u64(net_loop_rng(env->loop)));
    connect_link_dial_local(
        &c->reader, c->setup,
        &(struct codec_mqtt_connect){.client_id = buf_str(&id), .keep_alive_sec = KEEP_ALIVE_SEC});
    buf_deinit(&id);
}

static void on_open(void *arg, const struct codec_mqtt_connack *ack)
{
    struct connect_connector *c = arg;
    struct buf user = {0};
    (void)ack;
    codec_mqtt_user_put(&user, STR(DEFINITION_PROP_NOTIFY), STR("1"));
    struct codec_mqtt_subscribe s = {
        .packet_id = 1, .count = 1, .props = {.user = buf_str(&user), .user_count = 1}};
    struct codec_mqtt_sub sub = {
        .filter = buf_str(&c->filter), .qos = 1, .is_retain_as_published = true};
    if (codec_mqtt_subscribe_encode(connect_link_out(&c->reader), &c->reader.peer,
                                    CODEC_MQTT_SUBSCRIBE, &s, &sub) != 0)
        connect_link_fail(&c->reader, CONNECT_SETUP, "the Maximum Packet Size is too small");
    buf_deinit(&user);
}

static bool on_suback(struct connect_connector *c, struct codec_mqtt_packet *p)
{
    struct codec_mqtt_suback ack;
    if (codec_mqtt_suback_decode(p, CODEC_MQTT_V5, &ack) != 0 || ack.codes.n != 1)
        return false;
    uint8_t code = (uint8_t)ack.codes.p[0];
    if (code == 1) {
        connect_health_set(&c->health, CONNECT_READER, NULL);
    } else if (code == 0) {
        connect_link_fail(&c->reader, CONNECT_SETUP, "the queue needs QoS 1, but 0 is granted");
    } else if (code == CODEC_MQTT_RC_NOT_AUTHORIZED) {
        connect_link_fail(&c->reader, CONNECT_SETUP,
                          "the login may not read the queue: check localUser and its access rules");
    } else if (code == CODEC_MQTT_RC_TOPIC_FILTER_INVALID) {
        connect_link_fail(&c->reader, CONNECT_SETUP,
                          "the tenant of the login has no queue %s: localUser must be in the "
                          "tenant %s, and the auth of the listener must have password",
                          c->setup->queue.p, c->setup->def.tenant.p);
    } else {
        connect_link_fail(&c->reader, CONNECT_PASSING, "cannot read the queue: %s",
                          codec_mqtt_reason_text(code));
    }
    return true;
}

/* The first message is the notice that this reader is the active one. */
static bool on_packet(void *arg, struct codec_mqtt_packet *p)
{
    struct connect_connector *c = arg;
    struct codec_mqtt_publish publish;
    if (p->type == CODEC_MQTT_SUBACK)
        return on_suback(c, p);
    if (p->type != CODEC_MQTT_PUBLISH || codec_mqtt_publish_decode(p, CODEC_MQTT_V5, &publish) != 0)
        return false;
    if (!c->run) {
        connect_health_set(&c->health, CONNECT_READER, NULL);
        c->run = connect_run_new(c->setup, &c->health, &c->reader);
    }
    return str_eq(publish.topic, buf_str(&c->filter)) ||
           (publish.qos == 1 && connect_run_take(c->run, &publish));
}

static void on_end(void *arg, enum connect_link_end end, const struct connect_result *r)
{
    struct connect_connector *c = arg;
    (void)end;
    c->run = connect_run_free(c->run);
    connect_health_set(&c->health, CONNECT_READER, r);
}

/* ---- tests ---- */

static void test_stop(struct connect_connector *c)
{
    net_timer_del(c->setup->env->loop, &c->test_timer);
    if (c->test_state)
        connect_target_ops_of(c->setup)->test_close(c->test_state);
    c->test_state = NULL;
}

/* A trial cannot see all that the running connector sees. */
static void on_test_timer(void *arg, usec_t now)
{
    struct connect_connector *c = arg;
    const struct connect_result *fault = connect_health_fault(&c->health);
    (void)now;
    test_stop(c);
    if (c->test_result.fault == CONNECT_OK && fault)
        connect_result_set(&c->test_result, fault->fault,
                           "the target answers, but the connector has "
                           "an error: %s",
                           fault->text);
}

static void on_test_done(struct connect_test *test, const struct connect_result *r)
{
    struct connect_connector *c = container_of(test, struct connect_connector, test);
    c->test_result = *r;
    net_timer_set(c->setup->env->loop, &c->test_timer, 0);
}

void connect_connector_test(struct connect_connector *c, uint64_t id)
{
    const struct connect_target_ops *ops = connect_target_ops_of(c->setup);
    struct net_loop *loop = c->setup->env->loop;
    if (id == c->test_id)
        return;
    test_stop(c);
    c->test_id = id;
    if (!ops) {
        c->test_result = c->health.last_error;
        return;
    }
    connect_result_set(&c->test_result, CONNECT_PASSING, "the target does not answer");
    net_timer_set(loop, &c->test_timer, net_loop_now(loop) + TEST_USEC);
    c->test_state = ops->test_open(&c->test);
}

/* ---- beginning and ending ---- */

struct connect_connector *connect_connector_new(struct connect_env *env, struct str name,
                                                struct str definition)
{
    static const struct connect_link_ops ops = {dial, on_open, on_packet, NULL, on_end};
    struct connect_connector *c = mem_new(sizeof *c);
    struct connect_result r;
    c->setup = connect_setup_new(env, name, definition);
    c->health.setup = c->setup;
    c->test = (struct connect_test){c->setup, on_test_done};
    net_timer_init(&c->test_timer, on_test_timer, c);
    buf_printf(&c->filter, CODEC_TOPIC_QUEUE "%s", c->setup->queue.p);
    if (!connect_target_ops_of(c->setup)) {
        connect_result_set(&r, CONNECT_SETUP, "this kind needs a newer version of bilrost-connect");
        connect_health_set(&c->health, CONNECT_TARGET, &r);
    } else if (!c->setup->def.is_disabled) {
        c->has_reader = true;
        connect_link_init(&c->reader, env->loop, &ops, c, BACKOFF_USEC_MAX);
    }
    return c;
}

void connect_connector_free(struct connect_connector *c)
{
    test_stop(c);
    connect_run_free(c->run);
    if (c->has_reader)
        connect_link_deinit(&c->reader, /*has_will=*/false);
    connect_setup_unref(c->setup);
    buf_deinit(&c->filter);
    mem_free(c);
}

const struct connect_setup *connect_connector_setup(const struct connect_connector *c)
{
    return c->setup;
}

void connect_connector_print(const struct connect_connector *c, struct buf *b)
{
    buf_put_u8(b, '{');
    connect_health_print(&c->health, b);
    if (c->test_id && !c->test_state) {
        buf_printf(b, ",\"test\":{\"id\":%llu,\"ok\":%s,\"text\":", (unsigned long long)c->test_id,
                   c->test_result.fault == CONNECT_OK ? "true" : "false");
        codec_json_put(b, str_of(c->test_result.text));
        buf_put_u8(b, '}');
    }
    buf_put_u8(b, '}');
}
