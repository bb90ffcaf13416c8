/* Asks the other nodes for their versions before this node joins them.
 * SPDX-License-Identifier: Apache-2.0
 *
 * A node must not enter a cluster that is too old for it, not even for a moment: the members would place
 * replicas on it, or follow it to its data format. So it asks under a random identity. Every release answers
 * a PING on a stream of gossip, adds its own member record if the PING was meant for another node, and does
 * not remember the sender. */
#include "cluster/survey.h"

#include <stdio.h>

#include "base/mem.h"
#include "cluster/cluster_priv.h"
#include "codec/cursor.h"
#include "gossip/question.h"
#include "net/random.h"

#define SURVEY_USEC (3 * USEC_SEC)
#define QUESTIONS_MAX 256

struct survey {
    struct net_loop *loop;
    struct net_worker *worker; /* only for SRV records */
    struct cluster_cipher *cipher;
    struct uuid asker;
    struct list lookups, questions; /* the open ones */
    unsigned question_count;
    struct cluster_survey *result;
};

struct lookup {
    struct list link;
    struct survey *survey;
    struct net_resolve *query;
};

struct question {
    struct list link;
    struct survey *survey;
    struct net_stream *stream;
    struct net_address address;
};

/* ---- one node ---- */

static void question_free(struct question *q)
{
    if (q->stream != NULL)
        net_stream_detach(q->stream);
    list_del(&q->link);
    mem_free(q);
}

static void note_answer(const struct question *q, const struct gossip_member *node)
{
    struct cluster_survey *result = q->survey->result;
    if (uuid_eq(&node->uuid, &result->self) || node->version_min < result->protocol_min)
        return;

    struct meta meta;
    cluster_meta_get(node->meta, &meta);
    str_copy(result->release, sizeof result->release, meta.release);
    (void)net_address_format(&q->address, result->address);
    result->protocol_min = node->version_min;
    result->has_answer = true;
}

/* A node with other keys or another name of the cluster gives no usable answer. Joining reports that. */
static size_t on_read(void *arg, struct net_stream *stream, const uint8_t *p, size_t n)
{
    struct question *q = arg;
    struct codec_cursor in = codec_cursor_of(str_view(p, n));
    uint32_t len = codec_cursor_u32(&in);
    struct str frame = codec_cursor_bytes(&in, len);
    (void)stream;
    if (in.bad && len <= GOSSIP_FRAME_MAX)
        return 0;

    struct buf plain = {0};
    struct gossip_member node;
    if (!in.bad && cluster_cipher_decrypt(q->survey->cipher, frame, &plain) == 0 &&
        gossip_question_read_answer(buf_str(&plain), &node))
        note_answer(q, &node);
    buf_deinit(&plain);
    question_free(q);
    return n;
}

static void on_closed(void *arg, struct net_stream *stream, enum net_stream_end why)
{
    struct question *q = arg;
    (void)stream;
    (void)why;
    q->stream = NULL;
    question_free(q);
}

static void ask(struct survey *s, const struct net_address *address)
{
    static const struct net_stream_ops ops = {.read = on_read, .closed = on_closed};
    if (s->question_count++ >= QUESTIONS_MAX)
        return;

    struct question *q = mem_new(sizeof *q);
    *q = (struct question){.survey = s, .address = *address};
    struct net_stream_conf conf = {.ops = &ops, .arg = q};
    if (net_stream_connect(s->loop, address, &conf, &q->stream) != 0) {
        mem_free(q);
        return;
    }
    list_push_back(&s->questions, &q->link);

    struct buf plain = {0}, encrypted = {0};
    gossip_question_put(&plain, &s->asker);
    cluster_cipher_encrypt(s->cipher, buf_str(&plain), &encrypted);
    buf_put_u32(net_stream_out(q->stream), (uint32_t)encrypted.n);
    buf_put_str(net_stream_out(q->stream), buf_str(&encrypted));
    buf_deinit(&plain);
    buf_deinit(&encrypted);
}

/* ---- finding the nodes ---- */

static void on_resolved(void *arg, int status, const struct net_address *address, size_t count)
{
    struct lookup *lookup = arg;
    for (size_t i = 0; status == 0 && i < count; i++)
        ask(lookup->survey, &address[i]);
    list_del(&lookup->link);
    mem_free(lookup);
}

static void ask_seed(struct survey *s, struct cluster_seed_name name)
{
    if (name.is_srv && net_worker_new(1, 1, "survey", &s->worker) != 0)
        return;

    struct lookup *lookup = mem_new(sizeof *lookup);
    lookup->survey = s;
    list_push_back(&s->lookups, &lookup->link);
    if (name.is_srv)
        lookup->query = net_resolve_srv(s->loop, s->worker, name.host, NULL, on_resolved, lookup);
    else
        lookup->query =
            net_resolve_host(s->loop, name.host, name.port, SURVEY_USEC, on_resolved, lookup);
}

static void ask_all(struct survey *s, const struct cluster_host_conf *conf)
{
    struct gossip_addr *peers = NULL;
    size_t peer_count = conf->data_path ? cluster_persist_read_peers(conf->data_path, &peers) : 0;
    for (size_t i = 0; i < peer_count; i++) {
        struct net_address address;
        cluster_addr_to_net(&peers[i], &address);
        ask(s, &address);
    }
    mem_free(peers);

    uint16_t port = conf->advertise_port != 0 ? conf->advertise_port : conf->port;
    for (size_t i = 0; i < conf->seed_count; i++)
        ask_seed(s, cluster_seed_name_of(conf->seed[i], port, /*is_domain=*/false));
    if (conf->domain_name != NULL && conf->domain_name[0] != 0)
        ask_seed(s, cluster_seed_name_of(conf->domain_name, port, /*is_domain=*/true));
}

/* ---- the survey ---- */

static void await_answers(struct survey *s)
{
    usec_t end = net_loop_now(s->loop) + SURVEY_USEC;
    while (s->result->protocol_min < format_protocol(FORMAT_PREVIOUS) &&
           net_loop_now(s->loop) < end && !(list_empty(&s->lookups) && list_empty(&s->questions)))
        net_loop_turn(s->loop, end - net_loop_now(s->loop));
}

static void survey_deinit(struct survey *s)
{
    list_pop_each (lookup, &s->lookups, struct lookup, link) {
        net_resolve_cancel(lookup->query);
        mem_free(lookup);
    }
    for (struct question *q; (q = list_first(&s->questions, struct question, link)) != NULL;)
        question_free(q);

    /* Cancelled queries and detached streams end in the next turn. */
    if (s->worker != NULL)
        net_worker_stop(s->worker);
    net_loop_turn(s->loop, /*sleep_usec_max=*/0);
    net_worker_free(s->worker);
    net_loop_free(s->loop);
    cluster_cipher_free(s->cipher);
}

void cluster_survey_run(const struct cluster_host_conf *conf, struct cluster_survey *survey)
{
    struct survey s = {.asker = net_random_uuid(), .result = survey};
    list_init(&s.lookups);
    list_init(&s.questions);
    if (net_loop_new(&(struct net_loop_conf){0}, &s.loop) != 0)
        return; /* then the node cannot start either */

    struct keyring ring;
    (void)cluster_keyring_read(conf->data_path, conf->key, conf->key_count, &ring);
    s.cipher = cluster_cipher_new(&s.asker, /*epoch=*/1, str_of(conf->env), ring.key, ring.count);
    explicit_bzero(&ring, sizeof ring);

    ask_all(&s, conf);
    await_answers(&s);
    survey_deinit(&s);
}
