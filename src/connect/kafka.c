/* The sink for Kafka.
 *
 * The producer is idempotent and never gives a message up, which keeps the order of a partition. So a
 * batch lasts as long as an outage. After a wrong setup or a fatal error, a new producer reads the
 * properties again. The thread makes each call that may block.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include <fcntl.h>
#include <librdkafka/rdkafka.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/text.h"
#include "codec/props_json.h"
#include "connect/sink.h"
#include "connect/thread.h"

#define TRIAL_USEC_MAX (5 * USEC_SEC)

struct producer {
    struct sink *sink; /* NULL: closed */
    struct connect_setup *setup;
    struct connect_thread thread;
    rd_kafka_t *kafka;
    rd_kafka_topic_t *topic;
    rd_kafka_queue_t *events;
    int pipe[2];
    struct net_watch *watch;
    struct connect_result last_error; /* of its connections */
    rd_kafka_resp_err_t trial_error;  /* of the thread */
    int partition_count;
};

struct sink {
    struct connect_setup *setup;
    struct producer *producer; /* NULL: none yet */
    struct connect_batch *batch;
    size_t pending_count; /* of delivery reports */
    struct connect_result result;
    struct net_timer timer; /* ends the batch */
};

/* The promises of the connector depend on these. NULL: it must not be set. */
static const char *const fixed[][2] = {
    {"enable.idempotence", "true"},   {"acks", "all"},
    {"request.required.acks", "all"}, {"message.timeout.ms", "0"},
    {"delivery.timeout.ms", "0"},     {"delivery.report.only.error", "false"},
    {"transactional.id", NULL},
};
static const char *const presets[][2] = {
    {"client.id", "bilrost-connect"},
    {"partitioner", "murmur2_random"},
    {"compression.codec", "lz4"},
    {"linger.ms", "5"},
    {"socket.keepalive.enable", "true"},
    {"socket.nagle.disable", "true"},
    {"log_level", "0"},
    {"topic.metadata.propagation.max.ms", "5000"},
};

static enum connect_fault fault_of(rd_kafka_resp_err_t e)
{
    switch ((int)e) { /* there are two hundred codes */
    case RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE:
    case RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE:
    case RD_KAFKA_RESP_ERR_INVALID_RECORD:
    case RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP:
        return CONNECT_REJECTED;
    case RD_KAFKA_RESP_ERR__AUTHENTICATION:
    case RD_KAFKA_RESP_ERR__SSL:
    case RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC:
    case RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART:
    case RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION:
    case RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED:
    case RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED:
    case RD_KAFKA_RESP_ERR_UNSUPPORTED_COMPRESSION_TYPE:
    case RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE:
        return CONNECT_SETUP;
    default:
        return CONNECT_PASSING;
    }
}

/* ---- the end of a batch ---- */

static void producer_close(struct sink *s)
{
    struct producer *p = s->producer;
    if (!p)
        return;
    s->producer = NULL;
    s->pending_count = 0;
    p->sink = NULL;
    p->watch = net_watch_free(p->watch);
    rd_kafka_queue_io_event_enable(p->events, -1, NULL, 0);
    (void)rd_kafka_purge(p->kafka, RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_INFLIGHT |
                                       RD_KAFKA_PURGE_F_NON_BLOCKING);
    connect_thread_close(&p->thread);
}

static void on_end(void *arg, usec_t now)
{
    struct sink *s = arg;
    struct connect_batch *b = s->batch;
    (void)now;
    if (s->result.fault == CONNECT_SETUP || s->result.fault == CONNECT_PASSING)
        producer_close(s);
    s->batch = NULL;
    b->result = s->result;
    b->done(b);
}

static void batch_end(struct sink *s)
{
    net_timer_set(s->setup->env->loop, &s->timer, 0);
}

/* The first message that fails decides. */
static void message_fail(struct sink *s, size_t index, rd_kafka_resp_err_t e)
{
    if (index >= s->batch->confirmed_count)
        return;
    s->batch->confirmed_count = index;
    connect_result_set(&s->result, fault_of(e), "topic %s: %s", s->setup->def.topic.p,
                       rd_kafka_err2str(e));
    s->result.code = (unsigned)e;
    if (e == RD_KAFKA_RESP_ERR_UNKNOWN || e == RD_KAFKA_RESP_ERR_INVALID_MSG ||
        e == RD_KAFKA_RESP_ERR_POLICY_VIOLATION)
        s->result.blame = CONNECT_BLAME_UNCLEAR;
    if (e == RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE || e == RD_KAFKA_RESP_ERR_INVALID_RECORD)
        s->result.blame = CONNECT_BLAME_PROVEN;
}

static void on_error(struct sink *s, rd_kafka_event_t *ev)
{
    struct producer *p = s->producer;
    rd_kafka_resp_err_t e = rd_kafka_event_error(ev);
    if (e != RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN || p->last_error.fault == CONNECT_OK)
        connect_result_set(&p->last_error,
                           fault_of(e) == CONNECT_SETUP ? CONNECT_SETUP : CONNECT_PASSING, "%s",
                           rd_kafka_event_error_string(ev));
    if (!s->batch || s->pending_count == 0)
        return;
    s->batch->result = p->last_error;
    if (rd_kafka_event_error_is_fatal(ev) || p->last_error.fault == CONNECT_SETUP) {
        s->result = p->last_error;
        s->batch->confirmed_count = s->pending_count = 0;
        batch_end(s);
    }
}

/* The pipe gets a byte when the queue stops being empty. */
static void on_events(void *arg, unsigned events)
{
    struct producer *p = arg;
    struct sink *s = p->sink;
    char bytes[64];
    (void)events;
    while (read(p->pipe[0], bytes, sizeof bytes) == sizeof bytes)
        continue;
    for (rd_kafka_event_t *ev; (ev = rd_kafka_queue_poll(p->events, 0)) != NULL;) {
        const rd_kafka_message_t *m;
        if (rd_kafka_event_type(ev) == RD_KAFKA_EVENT_ERROR)
            on_error(s, ev);
        while (rd_kafka_event_type(ev) == RD_KAFKA_EVENT_DR && s->pending_count > 0 &&
               (m = rd_kafka_event_message_next(ev)) != NULL) {
            if (m->err)
                message_fail(s, (size_t)((struct connect_item **)m->_private - s->batch->item),
                             m->err);
            else
                p->last_error.fault = CONNECT_OK;
            if (--s->pending_count == 0)
                batch_end(s);
        }
        rd_kafka_event_destroy(ev);
    }
}

/* ---- the producer ---- */

static void trial_work(void *arg)
{
    struct producer *p = arg;
    const struct rd_kafka_metadata *m;
    int ms = (int)(usec_min(p->setup->timeout_usec, TRIAL_USEC_MAX) / USEC_MSEC);
    p->trial_error = rd_kafka_metadata(p->kafka, 0, p->topic, &m, ms);
    p->partition_count = -1;
    if (p->trial_error)
        return;
    p->trial_error = m->topic_cnt == 1 ? m->topics[0].err : RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC;
    p->partition_count = m->topic_cnt == 1 ? m->topics[0].partition_cnt : 0;
    rd_kafka_metadata_destroy(m);
}

static void trial_done(void *arg)
{
    struct producer *p = arg;
    struct sink *s = p->sink;
    const char *topic = s->setup->def.topic.p;
    if (!p->trial_error)
        connect_result_set(&s->result, CONNECT_OK, "the topic %s has %d partitions", topic,
                           p->partition_count);
    else if (p->partition_count < 0 && p->last_error.fault != CONNECT_OK)
        s->result = p->last_error;
    else
        connect_result_set(&s->result, fault_of(p->trial_error), "topic %s: %s", topic,
                           rd_kafka_err2str(p->trial_error));
    batch_end(s);
}

static void producer_finish(void *arg)
{
    struct producer *p = arg;
    rd_kafka_queue_destroy(p->events);
    rd_kafka_topic_destroy(p->topic);
    rd_kafka_destroy(p->kafka);
}

static void producer_release(void *arg)
{
    struct producer *p = arg;
    close(p->pipe[0]);
    close(p->pipe[1]);
    connect_setup_unref(p->setup);
    mem_free(p);
}

/* The error of the library may quote a secret value. */
static bool property_set(rd_kafka_conf_t *conf, struct str line, const char *file,
                         struct connect_result *out)
{
    struct str left;
    (void)str_next(&line, '=', &left);
    if (!line.p)
        return connect_result_set(out, CONNECT_SETUP, "%s: each line must be NAME=VALUE", file);
    struct str_owned name = str_dup(text_trim(left)), value = str_dup(text_trim(line));
    rd_kafka_conf_res_t r = rd_kafka_conf_set(conf, name.p, value.p, NULL, 0);
    const char *why = r == RD_KAFKA_CONF_OK        ? NULL
                      : r == RD_KAFKA_CONF_UNKNOWN ? "is not a property of librdkafka"
                                                   : "has an invalid value";
    for (size_t i = 0; i < countof(fixed); i++)
        if (strcmp(name.p, fixed[i][0]) == 0 && (!fixed[i][1] || strcmp(value.p, fixed[i][1]) != 0))
            why = "cannot change, or messages might be lost";
    if (why)
        connect_result_set(out, CONNECT_SETUP, "%s: %s %s", file, name.p, why);
    explicit_bzero(value.p, value.n);
    str_free(&name);
    str_free(&value);
    return !why;
}

/* Returns NULL with the reason in *out. */
static rd_kafka_t *kafka_new(const struct connect_setup *s, struct connect_result *out)
{
    char error[CONNECT_TEXT_MAX];
    struct buf text = {0};
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    rd_kafka_conf_set_events(conf, RD_KAFKA_EVENT_DR | RD_KAFKA_EVENT_ERROR);
    (void)rd_kafka_conf_set(conf, "bootstrap.servers", s->def.brokers.p, NULL, 0);
    for (size_t i = 0; i < countof(presets); i++)
        (void)rd_kafka_conf_set(conf, presets[i][0], presets[i][1], NULL, 0);
    for (size_t i = 0; i < countof(fixed); i++)
        must(!fixed[i][1] || rd_kafka_conf_set(conf, fixed[i][0], fixed[i][1], NULL, 0) == 0);
    bool is_valid = connect_setup_read(s, s->def.properties_file, &text, out);
    for (struct str rest = buf_str(&text), line; is_valid && connect_line_next(&rest, &line);)
        is_valid = property_set(conf, line, s->def.properties_file.p, out);
    buf_wipe(&text);
    rd_kafka_t *kafka =
        is_valid ? rd_kafka_new(RD_KAFKA_PRODUCER, conf, error, sizeof error) : NULL;
    if (is_valid && !kafka)
        connect_result_set(out, CONNECT_SETUP, "%s", error);
    if (!kafka)
        rd_kafka_conf_destroy(conf);
    return kafka;
}

static bool producer_open(struct sink *s)
{
    static const struct connect_thread_ops ops = {trial_work, trial_done, producer_finish,
                                                  producer_release};
    rd_kafka_t *kafka = kafka_new(s->setup, &s->result);
    if (!kafka)
        return false;
    struct producer *p = s->producer = mem_new(sizeof *p);
    p->sink = s;
    p->setup = connect_setup_ref(s->setup);
    p->kafka = kafka;
    p->topic = rd_kafka_topic_new(kafka, s->setup->def.topic.p, NULL);
    p->events = rd_kafka_queue_get_main(kafka);
    must(p->topic && pipe2(p->pipe, O_CLOEXEC | O_NONBLOCK) == 0);
    rd_kafka_queue_io_event_enable(p->events, p->pipe[1], "", 1);
    must(write(p->pipe[1], "", 1) == 1); /* for the events until now */
    p->watch = net_watch_new(s->setup->env->loop, p->pipe[0], NET_WATCH_READ, on_events, p);
    connect_thread_init(&p->thread, s->setup->env, "kafka", &ops, p);
    return true;
}

/* ---- messages ---- */

static void header_add(rd_kafka_headers_t *h, struct str name, struct str value)
{
    (void)rd_kafka_header_add(h, name.p, (ssize_t)name.n, value.p ? value.p : "", (ssize_t)value.n);
}

/* Readers take the last header with a name, so a publisher cannot replace ours. */
static rd_kafka_headers_t *headers_new(const struct connect_item *item, uint64_t record_number)
{
    const struct codec_msg *m = item->msg;
    char id[MAPPING_ID_MAX], qos = (char)('0' + m->qos);
    struct buf props = {0};
    rd_kafka_headers_t *h = rd_kafka_headers_new(8);
    for (struct str rest = m->props, name, value; codec_mqtt_user_next(&rest, &name, &value);)
        header_add(h, name, value);
    header_add(h, STR("mqtt-id"), connect_item_id(item, record_number, id));
    header_add(h, STR("mqtt-client"), m->publisher);
    header_add(h, STR("mqtt-qos"), str_view(&qos, 1));
    header_add(h, STR("mqtt-retain"), m->is_retain ? STR("true") : STR("false"));
    if (m->props.n > 0) {
        codec_props_to_json(m->props, &props);
        header_add(h, STR("mqtt-properties"), buf_str(&props));
    }
    buf_deinit(&props);
    return h;
}

/* A value of NULL would delete the key in a compacted topic. */
static rd_kafka_resp_err_t produce(struct producer *p, struct connect_item **at,
                                   const struct mapping_record *r)
{
    const struct codec_msg *m = (*at)->msg;
    rd_kafka_headers_t *h = headers_new(*at, r->number);
    const rd_kafka_vu_t field[] = {
        {RD_KAFKA_VTYPE_RKT, {.rkt = p->topic}},
        {RD_KAFKA_VTYPE_MSGFLAGS, {.i = RD_KAFKA_MSG_F_COPY}},
        {RD_KAFKA_VTYPE_KEY, {.mem = {(void *)m->topic.p, m->topic.n}}},
        {RD_KAFKA_VTYPE_VALUE, {.mem = {(void *)(r->text.n ? r->text.p : ""), r->text.n}}},
        {RD_KAFKA_VTYPE_TIMESTAMP, {.i64 = (int64_t)(*at)->time_ms}},
        {RD_KAFKA_VTYPE_OPAQUE, {.ptr = at}},
        {RD_KAFKA_VTYPE_HEADERS, {.headers = h}},
    };
    rd_kafka_error_t *error = rd_kafka_produceva(p->kafka, field, countof(field));
    rd_kafka_resp_err_t e = rd_kafka_error_code(error);
    if (error) {
        rd_kafka_headers_destroy(h);
        rd_kafka_error_destroy(error);
    }
    return e;
}

static void message_produce(struct sink *s, size_t index)
{
    struct connect_item **at = &s->batch->item[index];
    struct mapping_record record = {.text = (*at)->msg->payload};
    struct str rest = connect_batch_records(s->batch, index);
    (void)mapping_record_next(&rest, &record);
    do {
        rd_kafka_resp_err_t e = produce(s->producer, at, &record);
        if (e) {
            message_fail(s, index, e);
            return;
        }
        s->pending_count++;
    } while (mapping_record_next(&rest, &record));
}

static void sink_write(void *sink, struct connect_batch *b)
{
    struct sink *s = sink;
    s->batch = b;
    s->result = (struct connect_result){.fault = CONNECT_OK};
    if (!s->producer && !producer_open(s)) {
        batch_end(s);
        return;
    }
    if (b->count == 0) {
        connect_thread_run(&s->producer->thread);
        return;
    }
    b->confirmed_count = b->count;
    b->result = s->producer->last_error;
    for (size_t i = 0; i < b->confirmed_count; i++)
        message_produce(s, i);
    if (s->pending_count == 0)
        batch_end(s);
}

static void *sink_open(struct connect_setup *setup)
{
    struct sink *s = mem_new(sizeof *s);
    s->setup = setup;
    net_timer_init(&s->timer, on_end, s);
    return s;
}

static void sink_close(void *sink)
{
    struct sink *s = sink;
    producer_close(s);
    net_timer_del(s->setup->env->loop, &s->timer);
    mem_free(s);
}

const struct connect_sink_ops connect_kafka_ops = {sink_open, sink_write, sink_close};
