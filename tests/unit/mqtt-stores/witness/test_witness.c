/* The second opinion on a dead member (stores/upkeep/witness.c).  SPDX-License-Identifier: Apache-2.0
 *
 * Node 0 takes node 1 for dead. The test answers its calls in place of the other nodes. */
#include "net/clock.h"
#include "stores/core/stores_priv.h"
#include "stores/upkeep/witness_priv.h"
#include "unit/unit.h"

#define NODES 4
#define DEAD 1

struct cluster_view {
    struct cluster_member member[NODES];
};

static struct cluster_view view, *views[] = {&view};
static struct stores stores;
static struct stores_client client;
static cluster_link_handler *handler;
static struct buf answer;
static unsigned searches;
static usec_t heard_at;
static struct {
    cluster_link_reply_cb *fn; /* NULL: no call waits for its reply */
    void *arg;
    unsigned to;
} call;

/* ---- what witness.c uses --------------------------------------------------------------------- */

const struct cluster_member *cluster_member_at(const struct cluster_view *s, size_t i)
{
    return i < NODES ? &s->member[i] : NULL;
}

struct cluster_link *cluster_view_link(struct cluster_view *s)
{
    (void)s;
    return NULL;
}

usec_t cluster_link_heard_at(const struct cluster_link *l, const struct uuid *peer, uint64_t epoch)
{
    (void)l, (void)peer, (void)epoch;
    return heard_at;
}

int cluster_link_call(struct cluster_link *l, const struct cluster_call *c,
                      cluster_link_reply_cb *cb, void *arg, uint64_t *out_id)
{
    (void)l, (void)out_id;
    ck_assert(call.fn == NULL);
    call.fn = cb;
    call.arg = arg;
    call.to = c->peer.b[0];
    return 0;
}

void cluster_link_serve(struct cluster_link *l, uint16_t service, cluster_link_handler *fn,
                        void *arg)
{
    (void)l, (void)service, (void)arg;
    handler = fn;
}

void cluster_request_reply(struct cluster_request *rq, struct str payload)
{
    (void)rq;
    answer.n = 0;
    buf_put_str(&answer, payload);
}

static void on_change(struct stores_client *c)
{
    (void)c;
    searches++;
}

/* ---- helpers --------------------------------------------------------------------------------- */

static void setup(void)
{
    for (uint8_t i = 0; i < NODES; i++)
        view.member[i] = (struct cluster_member){.uuid = {{i, 1}}, .epoch = 5};
    view.member[DEAD].state = CLUSTER_ST_DEAD;
    stores.conf = (struct stores_conf){.node = view.member[0].uuid, .cluster_view = views};
    client = (struct stores_client){.stores = &stores};
    ck_assert_int_eq(net_loop_new(&(struct net_loop_conf){.seed = 1}, &client.net), 0);
    call.fn = NULL;
    heard_at = 0;
    stores_witness_init(&client, on_change);
}

static void teardown(void)
{
    stores_witness_deinit(&client);
    client.net = net_loop_free(client.net);
    buf_deinit(&answer);
}

static bool is_confirmed(void)
{
    return stores_witness_confirms_death(&client, &view.member[DEAD]);
}

static void end_call(int outcome, struct str reply)
{
    cluster_link_reply_cb *fn = call.fn;
    ck_assert(fn != NULL);
    call.fn = NULL;
    searches = 0;
    fn(call.arg, outcome, reply);
}

/* Answers as a node that sees the member in this state and epoch. */
static void reply(enum cluster_state state, uint64_t epoch)
{
    struct cluster_member own = view.member[DEAD];
    view.member[DEAD].state = state;
    view.member[DEAD].epoch = epoch;
    handler(&client, (struct cluster_request *)&view, NULL, STR(""));
    view.member[DEAD] = own;
    end_call(0, buf_str(&answer));
    ck_assert_uint_eq(searches, 1);
}

static void await_search(void)
{
    for (searches = 0; searches == 0;)
        net_loop_turn(client.net, USEC_MSEC);
}

/* ---- tests ----------------------------------------------------------------------------------- */

START_TEST(living_member_is_not_confirmed_until_it_fails)
{
    ck_assert(!is_confirmed());
    ck_assert(!is_confirmed()); /* makes no second call */
    reply(CLUSTER_ST_ALIVE, 5);
    ck_assert(!is_confirmed());
    await_search();
    ck_assert(!is_confirmed());
    reply(CLUSTER_ST_SUSPECT, 5);
    ck_assert(is_confirmed());
}
END_TEST

START_TEST(member_that_was_just_heard_is_not_confirmed)
{
    ck_assert(!is_confirmed());
    reply(CLUSTER_ST_DEAD, 5);
    heard_at = net_loop_now(client.net);
    ck_assert(!is_confirmed());

    heard_at -= CONTACT_TAKEOVER_USEC;
    ck_assert(is_confirmed());
}
END_TEST

START_TEST(later_process_confirms_the_death)
{
    ck_assert(!is_confirmed());
    reply(CLUSTER_ST_ALIVE, 6);
    ck_assert(is_confirmed());
}
END_TEST

START_TEST(confirmation_expires)
{
    ck_assert(!is_confirmed());
    reply(CLUSTER_ST_DEAD, 5);
    while (is_confirmed())
        net_loop_turn(client.net, USEC_MSEC);
    ck_assert(call.fn != NULL);
}
END_TEST

START_TEST(next_node_is_asked_after_a_timeout)
{
    ck_assert(!is_confirmed());
    ck_assert_uint_eq(call.to, 2);
    end_call(CLUSTER_LINK_E_TIMEOUT, STR(""));
    await_search();
    ck_assert(!is_confirmed());
    ck_assert_uint_eq(call.to, 3);
}
END_TEST

START_TEST(refusal_confirms_nothing)
{
    ck_assert(!is_confirmed());
    end_call(CLUSTER_LINK_E_NO_SERVICE, STR(""));
    ck_assert(!is_confirmed());
}
END_TEST

START_TEST(truncated_answer_is_read_to_its_end)
{
    ck_assert(!is_confirmed());
    end_call(0, STR("short"));
    ck_assert(is_confirmed());
}
END_TEST

START_TEST(last_node_needs_no_witness)
{
    view.member[2].state = CLUSTER_ST_LEFT;
    view.member[3].state = CLUSTER_ST_DEAD;
    ck_assert(is_confirmed());
    ck_assert(call.fn == NULL);
}
END_TEST

Suite *unit_suites(int i)
{
    if (i > 0)
        return NULL;
    Suite *s = suite_create("witness");
    TCase *t = tcase_create("all");
    tcase_set_timeout(t, 60);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, living_member_is_not_confirmed_until_it_fails);
    tcase_add_test(t, later_process_confirms_the_death);
    tcase_add_test(t, confirmation_expires);
    tcase_add_test(t, next_node_is_asked_after_a_timeout);
    tcase_add_test(t, refusal_confirms_nothing);
    tcase_add_test(t, truncated_answer_is_read_to_its_end);
    tcase_add_test(t, last_node_needs_no_witness);
    tcase_add_test(t, member_that_was_just_heard_is_not_confirmed);
    suite_add_tcase(s, t);
    return s;
}
