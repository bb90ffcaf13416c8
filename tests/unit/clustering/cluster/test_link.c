/* Links between two nodes on loopback. The test runs the loops.
 * SPDX-License-Identifier: Apache-2.0 */
#include "unit/unit.h"

#include <unistd.h>

#include "base/mem.h"
#include "cluster/acceptor_priv.h"
#include "cluster/link_priv.h"
#include "net/clock.h"

#define PATIENCE TEST_PATIENCE(60 * USEC_SEC) /* for a busy machine */

/* A node with two event loops. */
struct side {
    struct net_loop *loop[2];
    struct cluster_link *link[2];
    struct cluster_acceptor *acceptor;
    struct uuid uuid;
    unsigned lost;
};

static struct side a, b;
static bool b_is_known = true;
/* the address of b, also while b does not listen there; NULL: that of its acceptor */
static const struct net_address *b_address;

static bool find_peer(void *arg, const struct uuid *peer, struct link_peer *out)
{
    struct side *to = uuid_eq(peer, &a.uuid) ? &a : &b;
    (void)arg;
    if (!uuid_eq(peer, &to->uuid) || !b_is_known || (to->acceptor == NULL && b_address == NULL))
        return false;
    *out = (struct link_peer){.addr = b_address != NULL ? *b_address
                                                        : *cluster_acceptor_address(to->acceptor),
                              .loops = 2};
    return true;
}

static void on_peer_lost(void *arg, const struct uuid *peer)
{
    (void)peer;
    ((struct side *)arg)->lost++;
}

static void side_init(struct side *s, uint8_t name, uint64_t label)
{
    *s = (struct side){0};
    s->uuid.b[0] = name;
    for (unsigned i = 0; i < 2; i++) {
        struct net_loop_conf lc = {.index = i, .seed = name};
        ck_assert_int_eq(net_loop_new(&lc, &s->loop[i]), 0);
        struct link_conf c = {
            .loop = s->loop[i],
            .index = i,
            .count = 2,
            .self = s->uuid,
            .epoch = 1,
            .label = label,
            .find = find_peer,
            .lost = on_peer_lost,
            .arg = s,
        };
        s->link[i] = cluster_link_new(&c);
    }
    for (unsigned i = 0; i < 2; i++)
        cluster_link_siblings_set(s->link[i], s->link);
    struct acceptor_conf ac = {.loop = s->loop[0], .link = s->link, .link_count = 2};
    ck_assert_int_eq(net_address_parse(STR("127.0.0.1:0"), &ac.bind), 0);
    ck_assert_int_eq(cluster_acceptor_new(&ac, &s->acceptor), 0);
}

static void turn_all(void)
{
    for (unsigned i = 0; i < 2; i++) {
        net_loop_turn(a.loop[i], i == 0 ? 500 : 0);
        net_loop_turn(b.loop[i], 0);
    }
}

static void side_deinit(struct side *s)
{
    s->acceptor = cluster_acceptor_free(s->acceptor);
    for (unsigned i = 0; i < 2; i++)
        s->link[i] = cluster_link_free(s->link[i]);
}

static void setup(void)
{
    b_is_known = true;
    b_address = NULL;
    side_init(&a, 1, 7);
    side_init(&b, 2, 7);
}

static void teardown(void)
{
    side_deinit(&a);
    side_deinit(&b);
    for (unsigned i = 0; i < 20; i++)
        turn_all();
    for (unsigned i = 0; i < 2; i++) {
        a.loop[i] = net_loop_free(a.loop[i]);
        b.loop[i] = net_loop_free(b.loop[i]);
    }
}

/* Runs the loops until *count reaches want. Fails after PATIENCE. */
static void run_until_count(const unsigned *count, unsigned want)
{
    usec_t end = net_clock_now() + PATIENCE;
    while (*count < want && net_clock_now() < end)
        turn_all();
    ck_assert_uint_eq(*count, want);
}

struct answer {
    unsigned count;
    int outcome;
    struct buf reply;
};

static void on_reply(void *arg, int outcome, struct str reply)
{
    struct answer *answer = arg;
    answer->count++;
    answer->outcome = outcome;
    answer->reply.n = 0;
    buf_put_str(&answer->reply, reply);
}

static struct cluster_call call_to(const struct side *s, uint16_t service, uint32_t shard,
                                   struct str payload)
{
    return (struct cluster_call){
        .peer = s->uuid,
        .service = service,
        .priority = CLUSTER_PRIORITY_CONTROL,
        .shard = shard,
        .timeout = PATIENCE / 2,
        .payload = payload,
    };
}

struct service_state {
    struct cluster_link *link;
    unsigned count;
    struct buf got;
    struct cluster_request *rq; /* the unanswered request, if defers_reply */
    bool defers_reply, refuses;
};

/* Records the payload, then echoes it, refuses it or defers the reply. rq is NULL for a one-way
 * message. */
static void on_request(void *arg, struct cluster_request *rq, const struct cluster_from *from,
                       struct str payload)
{
    struct service_state *s = arg;
    ck_assert_uint_eq(from->peer.b[0], 1);
    s->count++;
    buf_put_str(&s->got, payload);
    if (rq == NULL)
        return;
    if (s->defers_reply) {
        s->rq = rq;
        return;
    }
    if (s->refuses)
        cluster_request_refuse(rq);
    else
        cluster_request_reply(rq, payload);
}

START_TEST(test_call_reaches_the_loop_of_its_shard)
{
    struct service_state server[2] = {0};
    for (unsigned shard = 0; shard < 4; shard++) {
        struct answer answer = {0};
        for (unsigned i = 0; i < 2; i++)
            cluster_link_serve(b.link[i], CLUSTER_SERVICE_KV, on_request, &server[i]);
        struct cluster_call c = call_to(&b, CLUSTER_SERVICE_KV, shard, STR("hel"));
        c.payload_tail = STR("lo");
        ck_assert_int_eq(cluster_link_call(a.link[1], &c, on_reply, &answer, NULL), 0);
        ck_assert_uint_eq(answer.count, 0);
        run_until_count(&answer.count, 1);
        ck_assert_int_eq(answer.outcome, 0);
        ck_str(buf_str(&answer.reply), STR("hello"));
        buf_deinit(&answer.reply);
    }
    ck_assert_uint_eq(server[0].count, 2);
    ck_assert_uint_eq(server[1].count, 2);
    buf_deinit(&server[0].got);
    buf_deinit(&server[1].got);
}
END_TEST

START_TEST(test_calls_to_the_own_node)
{
    struct service_state server[2] = {0};
    struct answer answer[2] = {0};
    for (unsigned i = 0; i < 2; i++) {
        cluster_link_serve(a.link[i], CLUSTER_SERVICE_KV, on_request, &server[i]);
        struct cluster_call c = call_to(&a, CLUSTER_SERVICE_KV, i, STR("m"));
        c.payload_tail = STR("e");
        ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer[i], NULL), 0);
        ck_assert_uint_eq(answer[i].count, 0); /* the callback never runs inside the call */
    }
    run_until_count(&answer[0].count, 1);
    run_until_count(&answer[1].count, 1);
    for (unsigned i = 0; i < 2; i++) {
        ck_assert_int_eq(answer[i].outcome, 0);
        ck_assert_uint_eq(server[i].count, 1);
        ck_str(buf_str(&server[i].got), STR("me"));
        buf_deinit(&server[i].got);
        buf_deinit(&answer[i].reply);
    }
}
END_TEST

START_TEST(test_one_way_messages_keep_their_order)
{
    struct service_state server = {0};
    struct buf want = {0};
    cluster_link_serve(b.link[0], CLUSTER_SERVICE_RAFT, on_request, &server);
    for (unsigned i = 0; i < 500; i++) {
        char text[8];
        int n = snprintf(text, sizeof text, "%u,", i);
        struct cluster_call c = call_to(&b, CLUSTER_SERVICE_RAFT, 0, str_view(text, (size_t)n));
        ck_assert_int_eq(cluster_link_cast(a.link[0], &c), 0);
        buf_put(&want, text, (size_t)n);
        if (i % 50 == 0)
            turn_all();
    }
    run_until_count(&server.count, 500);
    ck_str(buf_str(&server.got), buf_str(&want));
    struct cluster_link_stats st = a.link[0]->stats;
    ck_assert_uint_eq(st.connects, 1);
    buf_deinit(&server.got);
    buf_deinit(&want);
}
END_TEST

START_TEST(oversized_request_and_reply_are_errors)
{
    struct service_state server = {.defers_reply = true};
    struct answer answer = {0};
    char *bytes = mem_new(CLUSTER_PAYLOAD_MAX + 1);
    struct str too_large = str_view(bytes, CLUSTER_PAYLOAD_MAX + 1);
    cluster_link_serve(b.link[0], CLUSTER_SERVICE_KV, on_request, &server);

    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_KV, 0, too_large);
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL),
                     CLUSTER_LINK_E_OVERLOADED);
    ck_assert_int_eq(cluster_link_cast(a.link[0], &c), CLUSTER_LINK_E_OVERLOADED);

    c.payload = STR("x");
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&server.count, 1);
    cluster_request_reply(server.rq, too_large);
    run_until_count(&answer.count, 1);
    ck_assert_int_eq(answer.outcome, CLUSTER_LINK_E_NO_SERVICE);

    mem_free(bytes);
    buf_deinit(&server.got);
    buf_deinit(&answer.reply);
}
END_TEST

static void on_refusal(void *count, const struct uuid *peer)
{
    ck_assert(uuid_eq(peer, &b.uuid));
    ++*(unsigned *)count;
}

START_TEST(end_of_a_peer_is_reported_without_a_further_call)
{
    struct answer answer = {0};
    unsigned refusals = 0;
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_ECHO, 0, STR("x"));
    cluster_link_on_refusal(a.link[0], on_refusal, &refusals);
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&answer.count, 1);

    struct net_address address = *cluster_acceptor_address(b.acceptor);
    b_address = &address;
    side_deinit(&b);
    run_until_count(&refusals, 3);
    buf_deinit(&answer.reply);
}
END_TEST

START_TEST(test_call_outcomes)
{
    struct service_state server = {.defers_reply = true};
    struct answer answer = {0};
    cluster_link_serve(b.link[0], CLUSTER_SERVICE_KV, on_request, &server);
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_KV, 0, STR("x"));
    c.timeout = 200 * USEC_MSEC;
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&answer.count, 1);
    ck_assert_int_eq(answer.outcome, CLUSTER_LINK_E_TIMEOUT);
    run_until_count(&server.count, 1);
    cluster_request_reply(server.rq, STR("too late")); /* must be dropped */
    c.timeout = PATIENCE / 2;
    server.defers_reply = false;
    server.refuses = true;
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&answer.count, 2);
    ck_assert_int_eq(answer.outcome, CLUSTER_LINK_E_NO_SERVICE);
    c.service = CLUSTER_SERVICE_STORES; /* no service has this number */
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&answer.count, 3);
    ck_assert_int_eq(answer.outcome, CLUSTER_LINK_E_NO_SERVICE);
    b_is_known = false;
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL),
                     CLUSTER_LINK_E_UNKNOWN);
    b_is_known = true;
    buf_deinit(&server.got);
    buf_deinit(&answer.reply);
}
END_TEST

START_TEST(test_broken_connection_fails_calls_once)
{
    struct service_state server = {.defers_reply = true};
    struct answer answer = {0};
    cluster_link_serve(b.link[0], CLUSTER_SERVICE_KV, on_request, &server);
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_KV, 0, STR("x"));
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&server.count, 1);
    for (unsigned i = 0; i < 2; i++)
        b.link[i] = cluster_link_free(b.link[i]);
    cluster_request_reply(server.rq, STR("no peer receives it"));
    b.acceptor = cluster_acceptor_free(b.acceptor);
    run_until_count(&answer.count, 1);
    ck_assert_int_eq(answer.outcome, CLUSTER_LINK_E_UNREACHABLE);
    ck_assert_uint_eq(a.lost, 1);
    buf_deinit(&server.got);
    buf_deinit(&answer.reply);
}
END_TEST

START_TEST(test_a_foreign_cluster_is_refused)
{
    struct answer answer = {0};
    side_deinit(&b);
    for (unsigned i = 0; i < 2; i++)
        b.loop[i] = net_loop_free(b.loop[i]);
    side_init(&b, 2, 8); /* another env */
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_ECHO, 0, STR("x"));
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&answer.count, 1);
    ck_assert_int_eq(answer.outcome, CLUSTER_LINK_E_UNREACHABLE);
    buf_deinit(&answer.reply);
}
END_TEST

START_TEST(test_large_payloads)
{
    struct answer answer = {0};
    size_t n = 3 << 20;
    char *big = mem_alloc(n);
    for (size_t i = 0; i < n; i++)
        big[i] = (char)(i * 7);
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_ECHO, 0, str_view(big, n));
    c.priority = CLUSTER_PRIORITY_BULK;
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&answer.count, 1);
    ck_assert_int_eq(answer.outcome, 0);
    ck_assert(str_eq(buf_str(&answer.reply), str_view(big, n)));
    buf_deinit(&answer.reply);
    mem_free(big);
}
END_TEST

/* A queue whose peer does not read rejects new messages and does not grow. */
START_TEST(test_full_queue_rejects)
{
    struct answer answer = {0};
    static char piece[1 << 20];
    int r = 0;
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_ECHO, 0, str_view(piece, sizeof piece));
    for (unsigned i = 0; i < 100 && r == 0; i++)
        r = cluster_link_call(a.link[0], &c, on_reply, &answer, NULL);
    ck_assert_int_eq(r, CLUSTER_LINK_E_OVERLOADED);
    a.link[0] = cluster_link_free(a.link[0]); /* and all accepted messages end */
    ck_assert_uint_ge(answer.count, 30);
    ck_assert_int_eq(answer.outcome, CLUSTER_LINK_E_UNREACHABLE);
    buf_deinit(&answer.reply);
}
END_TEST

/* The kernel of the peer accepts data, but the peer does not read it. The call ends before its
 * own deadline. */
START_TEST(test_unresponsive_peer_is_disconnected)
{
    struct service_state server = {.defers_reply = true};
    struct answer answer = {0};
    cluster_link_serve(b.link[0], CLUSTER_SERVICE_KV, on_request, &server);
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_KV, 0, STR("x"));
    c.timeout = 60 * USEC_SEC;
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&server.count, 1);
    usec_t end = net_clock_now() + TEST_PATIENCE(30 * USEC_SEC);
    while (answer.count == 0 && net_clock_now() < end)
        net_loop_turn(a.loop[0], 5000);
    ck_assert_uint_eq(answer.count, 1);
    ck_assert_int_eq(answer.outcome, CLUSTER_LINK_E_UNREACHABLE);
    ck_assert_uint_eq(a.lost, 1); /* the callback calls the peer again */
    cluster_request_reply(server.rq, STR("no peer receives it"));
    buf_deinit(&server.got);
}
END_TEST

START_TEST(test_bulk_does_not_delay_control)
{
    static char piece[1 << 20];
    struct answer answer = {0}, bulk = {0};
    struct cluster_call small = call_to(&b, CLUSTER_SERVICE_ECHO, 0, STR("vote")), c = small;
    ck_assert_int_eq(cluster_link_call(a.link[0], &small, on_reply, &answer, NULL), 0);
    run_until_count(&answer.count, 1);
    c.priority = CLUSTER_PRIORITY_BULK;
    c.payload = str_view(piece, sizeof piece);
    c.timeout = 60 * USEC_SEC;
    unsigned sent = 0;
    while (cluster_link_call(a.link[0], &c, on_reply, &bulk, NULL) == 0)
        sent++;
    ck_assert_uint_ge(sent, 8);
    ck_assert_int_eq(cluster_link_call(a.link[0], &small, on_reply, &answer, NULL), 0);
    run_until_count(&answer.count, 2);
    ck_assert_uint_lt(bulk.count, sent / 2);
    run_until_count(&bulk.count, sent);
    buf_deinit(&answer.reply);
    buf_deinit(&bulk.reply);
}
END_TEST

/* A peer that is down is not dialled for each call, and is found again after it has restarted. */
START_TEST(test_reconnect_backs_off)
{
    struct answer answer = {0};
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_ECHO, 0, STR("x"));
    struct net_address gone = *cluster_acceptor_address(b.acceptor);
    struct acceptor_conf ac = {.loop = b.loop[0], .link = b.link, .link_count = 2, .bind = gone};
    b_address = &gone;
    b.acceptor = cluster_acceptor_free(b.acceptor);
    int keeper = socket(AF_INET, SOCK_STREAM, 0); /* keeps other connections off the port */
    ck_assert_int_eq(bind(keeper, &gone.sa, sizeof gone.v4), 0);
    unsigned calls = 0;
    for (usec_t end = net_clock_now() + 700 * USEC_MSEC; net_clock_now() < end; turn_all())
        calls += cluster_link_call(a.link[0], &c, on_reply, &answer, NULL) == 0;
    struct cluster_link_stats st = a.link[0]->stats;
    ck_assert_uint_ge(st.connects, 2);
    ck_assert_uint_le(st.connects, 6); /* after at least 50 ms, then 100, 200 and 400 ms */
    run_until_count(&answer.count, calls);
    ck_assert_int_eq(answer.outcome, CLUSTER_LINK_E_UNREACHABLE);
    close(keeper);
    ck_assert_int_eq(cluster_acceptor_new(&ac, &b.acceptor), 0);
    usec_t end = net_clock_now() + TEST_PATIENCE(30 * USEC_SEC);
    while (answer.outcome != 0 && net_clock_now() < end) {
        unsigned next = answer.count + 1;
        ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
        run_until_count(&answer.count, next);
    }
    ck_assert_int_eq(answer.outcome, 0);
    buf_deinit(&answer.reply);
}
END_TEST

/* One end of a stream: the writer sends `want` bytes, the reader counts them in `got`. */
struct transfer {
    struct cluster_stream *s;
    size_t sent, want, got;
    unsigned closed, accepted, finished;
    int outcome;
    struct buf close_message;
};

static void on_writable(void *arg, struct cluster_stream *s)
{
    struct transfer *transfer = arg;
    static char piece[10000];
    while (transfer->sent < transfer->want && cluster_stream_credit(s) >= sizeof piece) {
        ck_assert_int_eq(cluster_stream_write(s, str_view(piece, sizeof piece)), 0);
        transfer->sent += sizeof piece;
    }
    if (transfer->sent >= transfer->want)
        cluster_stream_end(s);
}

static void on_data(void *arg, struct cluster_stream *s, struct str piece)
{
    struct transfer *transfer = arg;
    transfer->got += piece.n;
    cluster_stream_consume(s, piece.n);
}

static void on_writer_closed(void *arg, struct cluster_stream *s, int outcome,
                             struct str close_message)
{
    struct transfer *transfer = arg;
    (void)s;
    transfer->closed++;
    transfer->outcome = outcome;
    buf_put_str(&transfer->close_message, close_message);
}

static void on_reader_closed(void *arg, struct cluster_stream *s, int outcome,
                             struct str close_message)
{
    struct transfer *transfer = arg;
    (void)close_message;
    transfer->outcome = outcome;
    if (outcome == 0)
        cluster_stream_finish(s, STR("all here"));
    transfer->finished++;
}

static const struct cluster_stream_ops writer_ops = {.writable = on_writable,
                                                     .closed = on_writer_closed};
static const struct cluster_stream_ops reader_ops = {.data = on_data, .closed = on_reader_closed};

static bool on_stream_offered(void *arg, struct cluster_stream *s, const struct cluster_from *from,
                              struct str first, const struct cluster_stream_ops **out_ops,
                              void **out_arg)
{
    struct transfer *transfer = arg;
    (void)from;
    transfer->s = s;
    transfer->accepted++;
    *out_ops = &reader_ops;
    *out_arg = transfer;
    return str_eq(first, STR("snapshot"));
}

START_TEST(test_stream_flow_control)
{
    struct transfer in = {0}, out = {.want = 3000000};
    int outcome;
    cluster_link_serve_stream(b.link[1], CLUSTER_SERVICE_SNAPSHOT, on_stream_offered, &in);
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_SNAPSHOT, 1, STR("snapshot"));
    c.priority = CLUSTER_PRIORITY_BULK;
    ck_assert_ptr_nonnull(cluster_stream_open(a.link[0], &c, &writer_ops, &out, &outcome));
    run_until_count(&out.closed, 1);
    ck_assert_int_eq(out.outcome, 0);
    ck_str(buf_str(&out.close_message), STR("all here"));
    ck_assert_uint_eq(in.got, 3000000);
    buf_deinit(&out.close_message);

    struct transfer refused = {0};
    c.payload = STR("no");
    ck_assert_ptr_nonnull(cluster_stream_open(a.link[0], &c, &writer_ops, &refused, &outcome));
    run_until_count(&refused.closed, 1);
    ck_assert_int_eq(refused.outcome, CLUSTER_LINK_E_NO_SERVICE);
}
END_TEST

START_TEST(test_stream_breaks_with_its_connection)
{
    struct transfer in = {0}, out = {.want = SIZE_MAX};
    int outcome;
    cluster_link_serve_stream(b.link[0], CLUSTER_SERVICE_SNAPSHOT, on_stream_offered, &in);
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_SNAPSHOT, 0, STR("snapshot"));
    ck_assert_ptr_nonnull(cluster_stream_open(a.link[0], &c, &writer_ops, &out, &outcome));
    run_until_count(&in.accepted, 1);
    cluster_link_disconnect(a.link[0], &b.uuid);
    ck_assert_uint_eq(out.closed, 1);
    ck_assert_int_eq(out.outcome, CLUSTER_LINK_E_UNREACHABLE);
    run_until_count(&in.finished, 1);
    ck_assert_int_eq(in.outcome, CLUSTER_LINK_E_UNREACHABLE);
}
END_TEST

static struct answer second;

/* Starts a new call inside the callback, as kv does when it retries a command. */
static void on_reply_call_again(void *arg, int outcome, struct str reply)
{
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_ECHO, 0, STR("again"));
    on_reply(arg, outcome, reply);
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &second, NULL), 0);
}

START_TEST(test_call_from_a_failure_callback)
{
    struct service_state server = {.defers_reply = true};
    struct answer first = {0};
    second = (struct answer){0};
    cluster_link_serve(b.link[0], CLUSTER_SERVICE_KV, on_request, &server);
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_KV, 0, STR("wait"));
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply_call_again, &first, NULL), 0);
    run_until_count(&server.count, 1);
    cluster_link_disconnect(a.link[0], &b.uuid);
    ck_assert_uint_eq(first.count, 1);
    ck_assert_int_eq(first.outcome, CLUSTER_LINK_E_UNREACHABLE);
    run_until_count(&second.count, 1);
    ck_assert_int_eq(second.outcome, 0);
    ck_str(buf_str(&second.reply), STR("again"));
    cluster_request_reply(server.rq, STR("no peer receives it"));
    buf_deinit(&first.reply);
    buf_deinit(&second.reply);
    buf_deinit(&server.got);
}
END_TEST

static size_t discard_input(void *arg, struct net_stream *s, const uint8_t *p, size_t n)
{
    (void)arg;
    (void)s;
    (void)p;
    return n;
}

static void on_raw_closed(void *arg, struct net_stream *s, enum net_stream_end why)
{
    (void)s;
    (void)why;
    *(struct net_stream **)arg = NULL;
}

/* Invalid data on a new connection closes it, changes nothing and leaks no memory. */
START_TEST(test_invalid_connections_are_closed)
{
    struct net_stream *s;
    static const struct net_stream_ops ops = {.read = discard_input, .closed = on_raw_closed};
    struct net_stream_conf conf = {.ops = &ops, .arg = &s};
    static const char *const inputs[] = {"GET / HTTP/1.1\r\n\r\n", "BLN",
                                         "BLNK\1\0\0\0junkjunkjunkjunkjunkjunkjunk", "BLNK\1\7\0\0",
                                         "BLNK\1\0\0\1\377\377\377\377\1"};
    for (unsigned i = 0; i < countof(inputs); i++) {
        ck_assert_int_eq(
            net_stream_connect(a.loop[0], cluster_acceptor_address(b.acceptor), &conf, &s), 0);
        size_t n = i < 2 ? strlen(inputs[i]) : i == 2 ? 36 : i == 3 ? 8 : 13;
        buf_put(net_stream_out(s), inputs[i], n);
        for (unsigned k = 0; k < 20; k++)
            turn_all();
        if (s != NULL)
            net_stream_detach(s);
    }
    struct answer answer = {0};
    struct cluster_call c = call_to(&b, CLUSTER_SERVICE_ECHO, 0, STR("still there"));
    ck_assert_int_eq(cluster_link_call(a.link[0], &c, on_reply, &answer, NULL), 0);
    run_until_count(&answer.count, 1);
    ck_str(buf_str(&answer.reply), STR("still there"));
    buf_deinit(&answer.reply);
}
END_TEST

Suite *suite_link(void)
{
    Suite *s = suite_create("link");
    TCase *t = tcase_create("link");
    tcase_set_timeout(t, TEST_PATIENCE(60));
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, test_call_reaches_the_loop_of_its_shard);
    tcase_add_test(t, test_calls_to_the_own_node);
    tcase_add_test(t, end_of_a_peer_is_reported_without_a_further_call);
    tcase_add_test(t, test_one_way_messages_keep_their_order);
    tcase_add_test(t, oversized_request_and_reply_are_errors);
    tcase_add_test(t, test_call_outcomes);
    tcase_add_test(t, test_broken_connection_fails_calls_once);
    tcase_add_test(t, test_a_foreign_cluster_is_refused);
    tcase_add_test(t, test_large_payloads);
    tcase_add_test(t, test_full_queue_rejects);
    tcase_add_test(t, test_unresponsive_peer_is_disconnected);
    tcase_add_test(t, test_bulk_does_not_delay_control);
    tcase_add_test(t, test_reconnect_backs_off);
    tcase_add_test(t, test_stream_flow_control);
    tcase_add_test(t, test_stream_breaks_with_its_connection);
    tcase_add_test(t, test_call_from_a_failure_callback);
    tcase_add_test(t, test_invalid_connections_are_closed);
    suite_add_tcase(s, t);
    return s;
}
