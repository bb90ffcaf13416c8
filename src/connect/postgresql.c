/* The sink for PostgreSQL.
 *
 * One statement advances the position of the queue and inserts the rows behind the old position. The
 * lock on the row of the position orders hosts. So a repeat inserts nothing, whether it follows a lost
 * answer or a takeover. Messages are parameters, never a part of the statement.
 *
 * SPDX-License-Identifier: Apache-2.0 */
#include <libpq-fe.h>
#include <poll.h>

#include "base/mem.h"
#include "codec/props_json.h"
#include "connect/sink.h"
#include "connect/thread.h"
#include "net/clock.h"

#define POSITION_TABLE "bilrost_position"
#define EPOCH_MS 946684800000u /* PostgreSQL counts from the year 2000 */
#define UNDEFINED_TABLE "42P01"
#define CREATE_LOCK "7091318301135893364" /* any number: hosts may create the tables at once */

enum {
    TARGET,
    QUEUE,
    LAST,
    SEQ,
    TIME,
    TOPIC,
    CLIENT,
    QOS,
    RETAIN,
    PAYLOAD,
    PROPS,
    PARAMETER_COUNT
};
enum {
    BOOL_OID = 16,
    BYTEA_OID = 17,
    INT8_OID = 20,
    INT2_OID = 21,
    TEXT_OID = 25,
    TIME_OID = 1184
};

struct sink {
    struct connect_setup *setup;
    struct connect_thread thread;
    struct connect_batch *batch;
    struct buf insert, create; /* statements */
    /* of the thread, while it works */
    struct buf parameter[PARAMETER_COUNT];
    struct connect_result result;
    char state[6]; /* SQLSTATE */
    usec_t deadline;
    PGconn *conn;
};

/* ---- statements ---- */

static void name_put(struct buf *b, struct str name)
{
    buf_put_u8(b, '"');
    for (size_t i = 0; i < name.n; i++)
        buf_put_str(b, name.p[i] == '"'   ? STR("\"\"")
                       : name.p[i] == '.' ? STR("\".\"")
                                          : str_view(name.p + i, 1));
    buf_put(b, "\"", 2);
}

static void statements_make(struct sink *s)
{
    const struct definition_connector *def = &s->setup->def;
    const char *dot = strchr(def->table.p, '.'), *type = def->payload_type.p;
    struct buf table = {0}, position = {0}, plain = {0};
    buf_printf(&plain, "%.*s" POSITION_TABLE, dot ? (int)(dot + 1 - def->table.p) : 0,
               def->table.p);
    name_put(&table, def->table);
    name_put(&position, buf_str(&plain));
    buf_printf(&s->create,
               "SELECT pg_advisory_xact_lock(" CREATE_LOCK "); "
               "CREATE TABLE IF NOT EXISTS %s (target text, queue text, seq bigint NOT NULL, "
               "previous bigint NOT NULL, PRIMARY KEY (target, queue)); "
               "CREATE TABLE IF NOT EXISTS %s (time timestamptz NOT NULL, id text NOT NULL, "
               "topic text NOT NULL, client text NOT NULL, qos smallint NOT NULL, "
               "retain boolean NOT NULL, payload %s, properties jsonb)%c",
               position.p, table.p, type, 0);
    buf_printf(&s->insert,
               "WITH p AS (INSERT INTO %s AS o (target, queue, seq, previous) "
               "SELECT $1::text, $2::text, $3::bigint, 0 WHERE $3::bigint > 0 "
               "AND (current_setting('synchronous_commit') <> 'off' "
               "OR set_config('synchronous_commit', 'on', true) = 'on') "
               "ON CONFLICT (target, queue) DO UPDATE SET previous = o.seq, "
               "seq = greatest(o.seq, excluded.seq) RETURNING previous) "
               "INSERT INTO %s (time, id, topic, client, qos, retain, payload, properties) "
               "SELECT m.time, $2::text || '-' || m.seq::text, "
               "m.topic, m.client, m.qos, m.retain, %s, nullif(m.props, '')::jsonb "
               "FROM (SELECT unnest($4::bigint[]), unnest($5::timestamptz[]), unnest($6::text[]), "
               "unnest($7::text[]), unnest($8::smallint[]), unnest($9::boolean[]), "
               "unnest($10::bytea[]), unnest($11::text[])) "
               "AS m (seq, time, topic, client, qos, retain, payload, props) "
               "WHERE m.seq > (SELECT previous FROM p)%c",
               position.p, table.p,
               strcmp(type, "bytea") == 0  ? "m.payload"
               : strcmp(type, "text") == 0 ? "convert_from(m.payload, 'UTF8')"
                                           : "nullif(convert_from(m.payload, 'UTF8'), '')::jsonb",
               0);
    buf_deinit(&table);
    buf_deinit(&position);
    buf_deinit(&plain);
}

/* ---- parameters, in the binary format ---- */

static void array_begin(struct buf *b, uint32_t element_oid, size_t count)
{
    const uint32_t head[] = {/*dimensions*/ 1, /*has NULL*/ 0, element_oid, (uint32_t)count,
                             /*first index*/ 1};
    for (size_t i = 0; i < countof(head); i++)
        buf_put_u32(b, head[i]);
}

static void element_put(struct buf *b, struct str value)
{
    buf_put_u32(b, (uint32_t)value.n);
    buf_put_str(b, value);
}

static void element_put_u64(struct buf *b, uint64_t value)
{
    buf_put_u32(b, sizeof value);
    buf_put_u64(b, value);
}

static void parameters_make(struct sink *s, const struct connect_batch *b)
{
    static const uint32_t oid[PARAMETER_COUNT] = {
        [SEQ] = INT8_OID, [TIME] = TIME_OID,   [TOPIC] = TEXT_OID,    [CLIENT] = TEXT_OID,
        [QOS] = INT2_OID, [RETAIN] = BOOL_OID, [PAYLOAD] = BYTEA_OID, [PROPS] = TEXT_OID};
    struct buf *p = s->parameter, props = {0};
    buf_put_str(&p[TARGET], s->setup->def.table);
    buf_printf(&p[QUEUE], "%016llx", b->count ? (unsigned long long)b->item[0]->queue_id : 0);
    buf_put_u64(&p[LAST], b->count ? b->item[b->count - 1]->seq : 0);
    for (size_t i = SEQ; i < PARAMETER_COUNT; i++)
        array_begin(&p[i], oid[i], b->count);
    for (size_t i = 0; i < b->count; i++) {
        const struct codec_msg *m = b->item[i]->msg;
        const uint8_t qos[] = {0, m->qos}, retain = m->is_retain;
        props.n = 0;
        if (m->props.n > 0)
            codec_props_to_json(m->props, &props);
        element_put_u64(&p[SEQ], b->item[i]->seq);
        element_put_u64(&p[TIME], (b->item[i]->time_ms - EPOCH_MS) * USEC_MSEC);
        element_put(&p[TOPIC], m->topic);
        element_put(&p[CLIENT], m->publisher);
        element_put(&p[QOS], str_view(qos, sizeof qos));
        element_put(&p[RETAIN], str_view(&retain, 1));
        element_put(&p[PAYLOAD], m->payload);
        element_put(&p[PROPS], buf_str(&props));
    }
    buf_deinit(&props);
}

/* ---- on the thread ---- */

static void disconnect(void *arg)
{
    struct sink *s = arg;
    PQfinish(s->conn);
    s->conn = NULL;
}

/* By the class of the SQLSTATE. P0001 is the exception that a trigger raises. */
static enum connect_fault fault_of(const char *state)
{
    const char class[] = {state[0], state[1], ' ', 0};
    if (!state[0])
        return CONNECT_PASSING;
    if (strstr("22 23 54 ", class) || strcmp(state, "P0001") == 0)
        return CONNECT_REJECTED;
    return strstr("0A 28 3D 3F 42 ", class) ? CONNECT_SETUP : CONNECT_PASSING;
}

static void error_note(struct sink *s, const PGresult *r)
{
    const char *state = r ? PQresultErrorField(r, PG_DIAG_SQLSTATE) : NULL;
    const char *text = r ? PQresultErrorField(r, PG_DIAG_MESSAGE_PRIMARY) : NULL;
    if (s->result.fault != CONNECT_OK)
        return;
    str_copy(s->state, sizeof s->state, str_of(state));
    if (state && text)
        connect_result_set(&s->result, fault_of(s->state), "%s (SQLSTATE %s)", text, state);
    else
        connect_result_set(&s->result, CONNECT_PASSING, "%s", PQerrorMessage(s->conn));
}

/* The blocking calls of libpq would wait for ever on a server that hangs. */
static bool await_result(struct sink *s)
{
    int unsent;
    while ((unsent = PQflush(s->conn)) > 0 || (unsent == 0 && PQisBusy(s->conn))) {
        struct pollfd p = {.fd = PQsocket(s->conn), .events = unsent ? POLLIN | POLLOUT : POLLIN};
        int n = poll(&p, 1, (int)(usec_until(net_clock_now(), s->deadline) / USEC_MSEC));
        if (n == 0)
            return connect_result_set(&s->result, CONNECT_PASSING, "the server does not answer");
        if (!PQconsumeInput(s->conn))
            break;
    }
    if (unsent >= 0 && PQstatus(s->conn) == CONNECTION_OK)
        return true;
    error_note(s, NULL);
    return false;
}

/* The commit follows the result of the statement, so only the end of all results confirms it. */
static bool complete(struct sink *s, int is_sent)
{
    s->result.fault = CONNECT_OK;
    s->state[0] = 0;
    s->deadline = net_clock_now() + s->setup->timeout_usec;
    if (!is_sent)
        error_note(s, NULL);
    for (PGresult *r; is_sent && await_result(s) && (r = PQgetResult(s->conn)) != NULL; PQclear(r))
        if (PQresultStatus(r) != PGRES_COMMAND_OK && PQresultStatus(r) != PGRES_TUPLES_OK)
            error_note(s, r);
    return s->result.fault == CONNECT_OK;
}

static void on_notice(void *arg, const char *text)
{
    (void)arg;
    (void)text;
}

/* libpq gives no code for a failed login. If the server is ready, the login is to blame. */
static bool conn_open(struct sink *s)
{
    struct buf password = {0}, url = {0};
    char timeout[24], limit[64];
    if (connect_setup_urls(s->setup, &url, &s->result) == 0 ||
        !connect_setup_read(s->setup, s->setup->def.password_file, &password, &s->result)) {
        buf_wipe(&url);
        return false;
    }
    buf_put_u8(&password, 0);
    (void)snprintf(timeout, sizeof timeout, "%llu", (unsigned long long)s->setup->def.timeout_sec);
    (void)snprintf(limit, sizeof limit, "SET statement_timeout = '%ss'", timeout);
    const char *const key[] = {"connect_timeout",
                               "application_name",
                               "target_session_attrs",
                               "dbname",
                               "password",
                               "client_encoding",
                               NULL};
    const char *const value[] = {
        timeout, "bilrost-connect", "read-write", (char *)url.p, (char *)password.p, "UTF8", NULL};
    usec_t late = net_clock_now() + s->setup->timeout_usec - USEC_SEC;
    s->conn = PQconnectdbParams(key, value, /*expand_dbname=*/1);
    bool is_open = PQstatus(s->conn) == CONNECTION_OK && PQsetnonblocking(s->conn, 1) == 0;
    if (!is_open) {
        PGPing ping = net_clock_now() < late ? PQpingParams(key, value, 1) : PQPING_NO_RESPONSE;
        connect_result_set(&s->result,
                           ping == PQPING_OK || ping == PQPING_NO_ATTEMPT ? CONNECT_SETUP
                                                                          : CONNECT_PASSING,
                           "%s", PQerrorMessage(s->conn));
    }
    buf_wipe(&password);
    buf_wipe(&url);
    if (is_open)
        (void)PQsetNoticeProcessor(s->conn, on_notice, NULL);
    return is_open && complete(s, PQsendQuery(s->conn, limit));
}

static bool insert(struct sink *s)
{
    const char *value[PARAMETER_COUNT];
    int len[PARAMETER_COUNT], is_binary[PARAMETER_COUNT];
    for (size_t i = 0; i < PARAMETER_COUNT; i++) {
        value[i] = (const char *)s->parameter[i].p;
        len[i] = (int)s->parameter[i].n;
        is_binary[i] = 1;
    }
    return complete(s, PQsendQueryParams(s->conn, (const char *)s->insert.p, PARAMETER_COUNT, NULL,
                                         value, len, is_binary, 0));
}

static void work(void *arg)
{
    struct sink *s = arg;
    bool is_done = (s->conn || conn_open(s)) && insert(s);
    if (!is_done && s->conn && strcmp(s->state, UNDEFINED_TABLE) == 0) {
        if (complete(s, PQsendQuery(s->conn, (const char *)s->create.p)))
            is_done = insert(s);
        else if (s->result.fault == CONNECT_REJECTED)
            s->result.fault = CONNECT_SETUP;
    }
    if (is_done)
        connect_result_set(&s->result, CONNECT_OK, "the login works, and may insert into %s",
                           s->setup->def.table.p);
    else if (s->result.fault != CONNECT_REJECTED)
        disconnect(s);
    s->state[0] = 0;
    for (size_t i = 0; i < PARAMETER_COUNT; i++)
        buf_deinit(&s->parameter[i]);
}

/* ---- on the loop ---- */

static void on_done(void *arg)
{
    struct sink *s = arg;
    s->batch->result = s->result;
    s->batch->done(s->batch);
}

static void release(void *arg)
{
    struct sink *s = arg;
    connect_setup_unref(s->setup);
    buf_deinit(&s->insert);
    buf_deinit(&s->create);
    mem_free(s);
}

static void *sink_open(struct connect_setup *setup)
{
    static const struct connect_thread_ops ops = {work, on_done, disconnect, release};
    struct sink *s = mem_new(sizeof *s);
    s->setup = connect_setup_ref(setup);
    statements_make(s);
    connect_thread_init(&s->thread, setup->env, "postgresql", &ops, s);
    return s;
}

static void sink_write(void *sink, struct connect_batch *b)
{
    struct sink *s = sink;
    s->batch = b;
    parameters_make(s, b);
    connect_thread_run(&s->thread);
}

static void sink_close(void *sink)
{
    connect_thread_close(&((struct sink *)sink)->thread);
}

const struct connect_sink_ops connect_postgresql_ops = {sink_open, sink_write, sink_close};
