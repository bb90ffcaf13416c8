/* The answers and logs of the broker when its stores fail.  SPDX-License-Identifier: Apache-2.0 */
#include "broker/deliver/inbox_reader_priv.h"
#include "broker/deliver/job_priv.h"
#include "unit/mqtt-broker/store_faults/fixture.h"

/* ---- faults ---- */

START_TEST(connect_fails_without_a_registrar)
{
    fake_stores_set_outcome(stores, FAKE_STORES_CLAIM, OUTCOME_E_UNAVAILABLE);
    ck_assert_uint_eq(CONNECT_CLEAN(), NO_CONNACK);
    RAISED(SERVER_BUSY);
}
END_TEST

START_TEST(connect_fails_when_the_session_cannot_be_attached)
{
    fake_stores_set_outcome(stores, FAKE_STORES_ATTACH, OUTCOME_E_NO_SESSION);
    ck_assert_uint_eq(CONNECT_STORED(), NO_CONNACK);
    RAISED(INBOX_TRANSIENT_ERROR);
}
END_TEST

START_TEST(failed_fetch_is_repeated)
{
    fake_stores_set_outcome(stores, FAKE_STORES_FETCH, OUTCOME_E_UNAVAILABLE);
    fake_stores_hold(stores, FAKE_STORES_FETCH);
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    struct broker_conn *c = container_of(broker->loop[0].conns.next, struct broker_conn, link);
    broker_inbox_reader_backlog(c, /*next_seq=*/2, /*qos0_next_seq=*/0);
    fake_stores_set_outcome(stores, FAKE_STORES_FETCH, OUTCOME_OK);
    ck_assert(fake_stores_complete_last(stores));
    TURN_UNTIL(fake_stores_complete_last(stores));
    TURN_UNTIL(c->deliver.reader->next_seq == 2);
}
END_TEST

/* The session gets room, and the push arrives before it continues with what it has read. */
START_TEST(message_that_is_read_ahead_and_pushed_arrives_once)
{
    static const struct codec_msg msg = {.topic = {"f", 1}, .payload = {"x", 1}, .qos = 1};
    const struct stores_delivery first = {.seq = 1, .msg = &msg, .qos = 1},
                                 second = {.seq = 2, .msg = &msg, .qos = 1};
    ck_assert_uint_eq(connect_with("\0\4MQTT\5\2\0\0\x08\x11\0\0\1\0\x21\0\1\0\1c", 22), 0);
    struct broker_conn *c = container_of(broker->loop[0].conns.next, struct broker_conn, link);
    broker_inbox_reader_deliver(c, &first, 1);
    ck_str(receive_packet(CODEC_MQTT_PUBLISH), STR("\0\1f\0\2\0x"));
    fake_stores_queue(stores, &second);
    ck_assert(broker_inbox_reader_look(c));
    TURN_UNTIL(c->deliver.reader->ahead != NULL);

    struct codec_mqtt_packet puback = {.type = CODEC_MQTT_PUBACK, .body = STR("\0\2"), .len = 4};
    broker_conn_step(c, &(struct session_event){.type = SESSION_EV_PACKET, .packet = &puback});
    broker_inbox_reader_deliver(c, &second, 1);
    ck_str(receive_packet(CODEC_MQTT_PUBLISH), STR("\0\1f\0\3\0x"));
    SEND("\x40\2\0\3");
    TURN_UNTIL(c->deliver.reader->ahead == NULL);
    SEND("\xc0\0");
    (void)receive_packet(CODEC_MQTT_PINGRESP);
}
END_TEST

/* The client joins a group with QoS 2, and the queue of the group gives it a job. */
static struct broker_member *lease_job(const struct codec_msg *msg)
{
    SEND("\x82\x11\0\1\0\0\x0b$oshare/g/f\2");
    ck_assert_uint_eq((uint8_t)receive_packet(CODEC_MQTT_SUBACK).p[3], 2);

    struct broker_conn *c = container_of(broker->loop[0].conns.next, struct broker_conn, link);
    struct broker_member *m = list_first(&c->deliver.members->all, struct broker_member, link);
    TURN_UNTIL(m->machine.fetch == MEMBER_FETCH_IDLE);
    struct stores_delivery job = {.seq = 1, .msg = msg, .qos = 2, .lease = {.seq = 1}};
    ck_assert(broker_member_on_leased(broker, 0, &(struct stores_leased){m->id, 1, 1, 2, &job}));
    return m;
}

/* A persistent member gets a job of QoS 2 and stores it in its inbox, but no push follows. */
static void store_job_without_push(const struct codec_msg *msg)
{
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    struct broker_member *m = lease_job(msg);
    TURN_UNTIL(fake_stores_inserted(stores).n == 1 && !broker_job_first(m, MEMBER_PASSED_ON)->msg);
}

static const struct codec_msg job_msg = {.topic = {"f", 1}, .payload = {"x", 1}, .qos = 2};

/* Otherwise another member of an ordered group would overtake the job. */
START_TEST(job_whose_push_is_lost_ends_when_the_client_has_it)
{
    store_job_without_push(&job_msg);
    fake_stores_queue(stores, &(struct stores_delivery){.seq = 1, .msg = &job_msg, .qos = 2});
    broker_member_on_verify(broker, 0);
    char byte;
    TURN_UNTIL(fake_stores_has_finished_job(stores) ||
               recv(fd, &byte, 1, MSG_DONTWAIT | MSG_PEEK) > 0);
    ck_assert(!fake_stores_has_finished_job(stores));

    ck_str(receive_packet(CODEC_MQTT_PUBLISH), STR("\0\1f\0\2\0x"));
    SEND("\x50\2\0\2");
    (void)receive_packet(CODEC_MQTT_PUBREL);
    SEND("\x70\2\0\2");
    broker_member_on_verify(broker, 0);
    TURN_UNTIL(fake_stores_has_finished_job(stores));
}
END_TEST

START_TEST(job_that_is_purged_from_the_inbox_ends)
{
    store_job_without_push(&job_msg);
    broker_member_on_verify(broker, 0);
    TURN_UNTIL(fake_stores_has_finished_job(stores));
}
END_TEST

/* An earlier attempt may have claimed the job. Then nobody else gets it, and this member must not send it. */
START_TEST(clean_member_is_disconnected_if_its_queue_drops_it_during_a_claim)
{
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    (void)lease_job(&job_msg);
    fake_stores_set_outcome(stores, FAKE_STORES_PROGRESS, OUTCOME_E_CONFLICT);
    ck_assert_uint_eq((uint8_t)receive_packet(CODEC_MQTT_DISCONNECT).p[0], 0x83);
}
END_TEST

/* The session gets a state of f/1 that is in doubt, and the store has another one. */
static void deliver_outdated_state(void)
{
    static const struct codec_msg msg = {
        .topic = {"f/1", 3}, .payload = {"0", 1}, .qos = 1, .is_retain = true, .is_outdated = true};
    fake_stores_add_retained(stores);
    ck_assert_uint_eq(CONNECT_STORED(), 0);

    struct broker_conn *c = container_of(broker->loop[0].conns.next, struct broker_conn, link);
    broker_inbox_reader_deliver(c, &(struct stores_delivery){.seq = 1, .msg = &msg, .qos = 1}, 1);
    ck_str(receive_packet(CODEC_MQTT_PUBLISH), STR("\0\3f/1\0\2\0000"));
}

START_TEST(stored_state_follows_an_outdated_one_with_qos0)
{
    deliver_outdated_state();
    ck_str(receive_packet(CODEC_MQTT_PUBLISH), STR("\0\3f/1\0001"));
}
END_TEST

/* Otherwise the subscriber would get it twice, and it may be a will. */
START_TEST(state_whose_push_is_lost_comes_from_the_inbox)
{
    static const struct codec_msg msg = {
        .topic = {"f/1", 3}, .payload = {"1", 1}, .hlc = 1, .qos = 1, .is_retain = true};
    deliver_outdated_state();
    fake_stores_queue(stores, &(struct stores_delivery){.seq = 2, .msg = &msg, .qos = 1});
    ck_str(receive_packet(CODEC_MQTT_PUBLISH), STR("\0\3f/1\0\3\0001"));
}
END_TEST

START_TEST(unknown_authentication_method)
{
    ck_assert_uint_eq(connect_with("\0\4MQTT\5\2\0\0\4\x15\0\1X\0\1c", 18), 0x8c);
    RAISED(AUTH_ERROR);
}
END_TEST

START_TEST(subscribe_fails_when_the_route_is_not_added)
{
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_ROUTE_ADD, OUTCOME_E_UNAVAILABLE);
    SEND(SUBSCRIBE_F);
    expect_server_busy();
    RAISED(MATCH_ERROR);
    NOT_RAISED(MATCHED);

    close(fd);
    open_connection();
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_ROUTE_ADD, OUTCOME_OK);
    ck_assert_uint_eq(subscribe(), 1);
    RAISED(MATCHED);
}
END_TEST

START_TEST(failed_page_of_retained_messages_is_read_again)
{
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    fake_stores_add_retained(stores);
    fake_stores_set_outcome(stores, FAKE_STORES_RETAIN_MATCH, OUTCOME_E_UNAVAILABLE);
    ck_assert_uint_eq(subscribe(), 1);
    wait_for_event(EVENT_MATCH_RETAIN_ERROR);
    fake_stores_set_outcome(stores, FAKE_STORES_RETAIN_MATCH, OUTCOME_OK);
    ck_str(receive_packet(3), STR("\0\3f/1\0\1\0"
                                  "1"));
    ck_str(receive_packet(3), STR("\0\3f/2\0\2\0"
                                  "2"));
}
END_TEST

/* The position is saved only after the whole page is in the inbox. */
START_TEST(failed_inserts_of_retained_messages_are_repeated)
{
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    fake_stores_add_retained(stores);
    fake_stores_hold(stores, FAKE_STORES_REPLAY_SAVE);
    fake_stores_set_outcome(stores, FAKE_STORES_INSERT, OUTCOME_E_UNAVAILABLE);
    ck_assert_uint_eq(subscribe(), 1);
    wait_for_event(EVENT_MATCH_RETAIN_ERROR);
    fake_stores_set_outcome(stores, FAKE_STORES_INSERT, OUTCOME_OK);
    TURN_UNTIL(fake_stores_held_count(stores) == 1);
    ck_str(fake_stores_inserted(stores), STR("1212"));
    ck_assert(fake_stores_complete_last(stores));
}
END_TEST

/* A refused subscription leaves no trace: the next attempt is a new one, and nothing needs to be
 * undone. */
START_TEST(subscribe_fails_when_the_group_is_full)
{
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_ROUTE_ADD, OUTCOME_E_LIMIT);
    SEND("\x82\x10\0\1\0\0\x0a$share/g/f\1");
    ck_assert_uint_eq((uint8_t)receive_packet(9).p[3], 0x97);
    SEND("\xa2\x0f\0\2\0\0\x0a$share/g/f");
    ck_assert_uint_eq((uint8_t)receive_packet(11).p[3], 0x11);
    fake_stores_set_outcome(stores, FAKE_STORES_ROUTE_ADD, OUTCOME_OK);
    SEND("\x82\x10\0\3\0\0\x0a$share/g/f\1");
    ck_assert_uint_eq((uint8_t)receive_packet(9).p[3], 1);
    RAISED(MATCHED);
    fake_stores_set_outcome(stores, FAKE_STORES_ROUTE_ADD, OUTCOME_E_UNKNOWN);
    SEND("\x82\x10\0\4\0\0\x0a$share/g/f\0");
    expect_server_busy();
}
END_TEST

START_TEST(subscribe_fails_when_the_subscription_is_not_stored)
{
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_SUB, OUTCOME_E_UNAVAILABLE);
    SEND(SUBSCRIBE_F);
    expect_server_busy();
    RAISED(MATCH_ERROR);

    close(fd);
    open_connection();
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_UNSUB, OUTCOME_E_UNKNOWN);
    SEND("\xa2\x06\0\2\0\0\1f");
    expect_server_busy();
    RAISED(UNMATCH_ERROR);
    NOT_RAISED(UNMATCHED);
}
END_TEST

START_TEST(subscribe_succeeds_without_retained_messages)
{
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_RETAIN_MATCH, OUTCOME_E_UNAVAILABLE);
    ck_assert_uint_eq(subscribe(), 1); /* the subscription itself succeeds */
    wait_for_event(EVENT_MATCH_RETAIN_ERROR);
    RAISED(MATCH_RETAIN_ERROR);
}
END_TEST

START_TEST(publish_fails_when_the_message_is_not_retained)
{
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_RETAIN_PUT, OUTCOME_E_UNAVAILABLE);
    SEND("\x33\x07\0\1t\0\1\0x");
    ck_assert_uint_eq((uint8_t)receive_packet(4).p[2], 0x83);
    RAISED(MSG_RETAINED_ERROR);
    RAISED(QOS1_DIST_ERROR);
}
END_TEST

static void connect_before_the_will_is_published(void)
{
    fake_stores_set_outcome(stores, FAKE_STORES_CLEAR, OUTCOME_E_EXISTS);
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
}

START_TEST(only_a_retained_message_waits_for_a_former_will)
{
    connect_before_the_will_is_published();
    fake_stores_hold(stores, FAKE_STORES_AWAIT_WILLS);
    SEND("\x32\x07\0\1t\0\1\0x");
    ck_str(receive_packet(4), STR("\0\1\x10"));

    SEND("\x33\x07\0\1t\0\2\0x");
    TURN_UNTIL(fake_stores_held_count(stores) == 1);
    ck_assert_uint_eq(fake_stores_retain_puts(stores), 0);
    ck_assert(fake_stores_complete_last(stores));
    ck_str(receive_packet(4), STR("\0\2\x10"));

    SEND("\x33\x07\0\1t\0\3\0x");
    ck_str(receive_packet(4), STR("\0\3\x10"));
    ck_assert_uint_eq(fake_stores_retain_puts(stores), 2);
}
END_TEST

START_TEST(connection_ends_if_a_former_will_is_not_published_in_time)
{
    connect_before_the_will_is_published();
    fake_stores_set_outcome(stores, FAKE_STORES_AWAIT_WILLS, OUTCOME_E_UNAVAILABLE);
    SEND("\x33\x07\0\1t\0\1\0x");
    expect_server_busy();
    ck_assert_uint_eq(fake_stores_retain_puts(stores), 0);
}
END_TEST

START_TEST(publish_fails_when_the_inbox_refuses)
{
    fake_stores_add_subscriber(stores, "default", "t");
    fake_stores_set_outcome(stores, FAKE_STORES_INSERT, OUTCOME_E_UNAVAILABLE);
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    SEND("\x30\x05\0\1t\0x");
    wait_for_event(EVENT_QOS0_DIST_ERROR);
    RAISED(QOS0_DIST_ERROR);
    RAISED(DELIVER_ERROR);
    RAISED(DIST_ERROR);
    NOT_RAISED(QOS1_DIST_ERROR);
    SEND("\x32\x07\0\1t\0\1\0x");
    ck_assert_uint_eq((uint8_t)receive_packet(4).p[2], 0x83);
    RAISED(QOS1_DIST_ERROR);
    NOT_RAISED(QOS2_DIST_ERROR);
    SEND("\x34\x07\0\1t\0\2\0x");
    ck_assert_uint_eq((uint8_t)receive_packet(5).p[2], 0x83);
    RAISED(QOS2_DIST_ERROR);
    ck_assert_uint_eq(COUNT(DIST_ERROR), 3);
    fake_stores_set_outcome(stores, FAKE_STORES_INSERT, OUTCOME_OK);
    SEND("\x32\x07\0\1t\0\3\0x");
    ck_assert_uint_eq(receive_packet(4).n, 2); /* the PUBACK omits the reason code 0x00 */
    ck_assert_uint_eq(COUNT(DIST_ERROR), 3);
}
END_TEST

START_TEST(qos2_publish_fails_when_its_packet_id_is_not_stored)
{
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_RECEIVE, OUTCOME_E_UNAVAILABLE);
    SEND("\x34\x07\0\1t\0\2\0x");
    expect_server_busy();
    RAISED(QOS2_DIST_ERROR);
}
END_TEST

/* The inbox may have stored the packet identifier. After a refusal, the client would use it for
 * another message, and receivers would take that for a duplicate. */
START_TEST(qos2_publish_with_unknown_outcome_is_not_refused)
{
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_RECEIVE, OUTCOME_E_UNKNOWN);
    SEND("\x34\x07\0\1t\0\2\0x");
    ck_assert_uint_eq((uint8_t)receive_packet(14).p[0], 0x89);
}
END_TEST

/* One session has the message, and a group does not get it. After a refusal, the client would
 * send it as a new message. */
START_TEST(partly_delivered_qos2_publish_is_not_refused)
{
    fake_stores_add_subscriber(stores, "default", "t");
    fake_stores_add_subscriber(stores, "default", "$share/g/t");
    fake_stores_set_outcome(stores, FAKE_STORES_GROUP_INSERT, OUTCOME_E_UNAVAILABLE);
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    SEND("\x34\x07\0\1t\0\2\0x");
    ck_assert_uint_eq((uint8_t)receive_packet(14).p[0], 0x89);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("x")));
}
END_TEST

enum taker { INBOX, RETAIN_STORE, LIVE_SUBSCRIBER, EARLIER_ATTEMPT, TAKER_COUNT };

/* A publish of QoS 1 (even _i) or 2 fails, but someone may have the message. */
START_TEST(publish_that_may_be_delivered_is_not_refused)
{
    enum taker taker = (enum taker)(_i / 2);
    char publish[] = "\x30\x07\0\1f\0\1\0x";
    publish[0] = (char)(0x30 | (taker == EARLIER_ATTEMPT) << 3 | (1 + _i % 2) << 1 |
                        (taker == RETAIN_STORE));
    fake_stores_add_subscriber(stores, "default", "f");
    fake_stores_set_outcome(stores, FAKE_STORES_RETAIN_PUT, OUTCOME_E_UNKNOWN);
    fake_stores_set_outcome(stores, FAKE_STORES_INSERT,
                            taker == INBOX ? OUTCOME_E_UNKNOWN : OUTCOME_E_UNAVAILABLE);
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    if (taker == LIVE_SUBSCRIBER)
        ck_assert_uint_eq(subscribe(), 1);
    SEND(publish);
    if (taker == LIVE_SUBSCRIBER)
        (void)receive_packet(3);
    ck_assert_uint_eq((uint8_t)receive_packet(14).p[0], 0x89);
}
END_TEST

/* The inbox answers for the second packet identifier first, as it may after a repeated request.
 * The messages keep their order. */
START_TEST(qos2_publishes_keep_their_order)
{
    fake_stores_add_subscriber(stores, "default", "t");
    fake_stores_hold(stores, FAKE_STORES_RECEIVE);
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    SEND("\x34\x07\0\1t\0\1\0a\x34\x07\0\1t\0\2\0b\x34\x07\0\1t\0\3\0c");
    TURN_UNTIL(fake_stores_held_count(stores) == 3);
    while (fake_stores_complete_last(stores))
        net_loop_turn(loop, 0);
    for (char id = 1; id <= 3; id++)
        ck_assert_int_eq(receive_packet(5).p[1], id);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("abc")));
}
END_TEST

/* The session has another owner when the first packet identifier is stored again. The client repeats
 * both messages, so the second one must not be delivered now. */
START_TEST(qos2_publish_does_not_overtake_one_of_a_lost_session)
{
    fake_stores_add_subscriber(stores, "default", "t");
    fake_stores_hold(stores, FAKE_STORES_RECEIVE);
    ck_assert_uint_eq(CONNECT_STORED(), 0);
    fake_stores_set_outcome(stores, FAKE_STORES_RECEIVE, OUTCOME_E_CONFLICT);
    SEND("\x34\x07\0\1t\0\1\0a");
    TURN_UNTIL(fake_stores_held_count(stores) == 1);
    fake_stores_set_outcome(stores, FAKE_STORES_RECEIVE, OUTCOME_OK);
    SEND("\x34\x07\0\1t\0\2\0b");
    TURN_UNTIL(fake_stores_held_count(stores) == 2);
    while (fake_stores_complete_last(stores))
        net_loop_turn(loop, 0);
    ck_assert_uint_eq((uint8_t)receive_packet(14).p[0], 0x83);
    ck_assert_uint_eq(fake_stores_inserted(stores).n, 0);
}
END_TEST

/* The missing answer to the first publish delays the refusal of the second one. Nothing more is
 * read until the client has the refusal. */
START_TEST(reads_stop_until_a_refusal_is_sent)
{
    fake_stores_add_subscriber(stores, "default", "t");
    fake_stores_hold(stores, FAKE_STORES_INSERT);
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    SEND("\x32\x07\0\1t\0\1\0a");
    TURN_UNTIL(fake_stores_held_count(stores) == 1);
    fake_stores_set_outcome(stores, FAKE_STORES_INSERT, OUTCOME_E_UNAVAILABLE);
    SEND("\x32\x07\0\1t\0\2\0b");
    TURN_UNTIL(fake_stores_held_count(stores) == 2);
    ck_assert(fake_stores_complete_last(stores));
    wait_for_event(EVENT_QOS1_DIST_ERROR);
    SEND("\x32\x07\0\1t\0\3\0c");
    for (unsigned i = 0; i < 50; i++)
        net_loop_turn(loop, USEC_MSEC);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("ab")));
    ck_assert(fake_stores_complete_last(stores));
    ck_assert_uint_eq(receive_packet(4).n, 2);
    ck_assert_uint_eq((uint8_t)receive_packet(4).p[2], 0x83);
    TURN_UNTIL(fake_stores_inserted(stores).n == 3);
    ck_assert(fake_stores_complete_last(stores));
    ck_assert_uint_eq((uint8_t)receive_packet(4).p[2], 0x83);
}
END_TEST

/* This node does not have all subscriptions. It asks another node for each message, and messages
 * keep their order. */
START_TEST(publish_asks_peers_for_missing_subscriptions)
{
    fake_stores_set_index_state(stores, STORES_INDEX_PARTIAL);
    fake_stores_hold(stores, FAKE_STORES_MATCH);
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    SEND("\x32\x07\0\1t\0\1\0a");
    TURN_UNTIL(fake_stores_held_count(stores) == 1);
    SEND("\x32\x07\0\1u\0\2\0b\x30\x05\0\1u\0c\x32\x07\0\1t\0\3\0d");
    TURN_UNTIL(fake_stores_held_count(stores) ==
               3); /* the peer gets one request about u for both */
    ck_assert_uint_eq(fake_stores_inserted(stores).n, 0);
    while (fake_stores_complete_last(stores))
        net_loop_turn(loop, 0);
    for (char id = 1; id <= 3; id++)
        ck_assert_int_eq(receive_packet(4).p[1], id);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("abcd")));
    ck_assert_uint_eq(ask_peers_lines, 1);
}
END_TEST

START_TEST(other_clients_pass_a_large_lookup)
{
    fake_stores_set_index_state(stores, STORES_INDEX_PARTIAL);
    fake_stores_hold(stores, FAKE_STORES_MATCH);
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    SEND("\x32\x07\0\1L\0\1\0a\x32\x07\0\1u\0\2\0b");
    TURN_UNTIL(fake_stores_held_count(stores) == 2);
    ck_assert(fake_stores_complete_last(stores));

    int first_fd = fd;
    open_connection();
    SEND("\x10\x0e\0\4MQTT\5\2\0\0\0\0\1z");
    ck_assert_int_eq(receive_packet(2).p[1], 0);
    SEND("\x32\x07\0\1v\0\1\0c\x32\x07\0\1u\0\2\0d");
    TURN_UNTIL(fake_stores_held_count(stores) == 3);
    ck_assert(fake_stores_complete_last(stores) && fake_stores_complete_last(stores));
    for (char id = 1; id <= 2; id++)
        ck_assert_int_eq(receive_packet(4).p[1], id);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("cd")));

    close(fd);
    fd = first_fd;
    ck_assert(fake_stores_complete_last(stores));
    for (char id = 1; id <= 2; id++)
        ck_assert_int_eq(receive_packet(4).p[1], id);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("cdab")));
}
END_TEST

/* No peer answers. QoS 1 and 2 are refused, together with all later messages. QoS 0 goes to the
 * known subscribers, and does not wait again until a peer has answered. */
START_TEST(publish_fails_when_no_peer_answers)
{
    fake_stores_add_subscriber(stores, "default", "t");
    fake_stores_set_index_state(stores, STORES_INDEX_PARTIAL);
    fake_stores_hold(stores, FAKE_STORES_MATCH);
    fake_stores_set_outcome(stores, FAKE_STORES_MATCH, OUTCOME_E_UNAVAILABLE);
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    SEND("\x30\x05\0\1t\0z\x32\x07\0\1t\0\1\0a\x32\x07\0\1u\0\2\0b");
    TURN_UNTIL(fake_stores_held_count(stores) == 2);
    ck_assert(fake_stores_complete_last(stores) && fake_stores_complete_last(stores));
    for (char id = 1; id <= 2; id++) {
        struct str s = receive_packet(4);
        ck_assert_int_eq(s.p[1], id);
        ck_assert_uint_eq((uint8_t)s.p[2], 0x83);
    }
    ck_assert(str_eq(fake_stores_inserted(stores), STR("z")));
    SEND("\x30\x05\0\1t\0y");
    TURN_UNTIL(fake_stores_inserted(stores).n == 2);
    ck_assert_uint_eq(fake_stores_held_count(stores), 1); /* the node still asks a peer */
    fake_stores_set_outcome(stores, FAKE_STORES_MATCH, OUTCOME_OK);
    ck_assert(fake_stores_complete_last(stores));
    SEND("\x32\x07\0\1u\0\3\0c");
    TURN_UNTIL(fake_stores_held_count(stores) == 1);
    ck_assert(fake_stores_complete_last(stores));
    ck_assert_uint_eq(receive_packet(4).n, 2);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("zyc")));
}
END_TEST

START_TEST(failed_will_is_published_again)
{
    const struct stores_host *host = broker_stores_host(broker);
    struct codec_msg msg = {.topic = STR("t"), .payload = STR("w"), .qos = 1};
    struct stores_will will = {
        .tenant = STR("default"), .client = STR("gone"), .msg = &msg, .id = 5};
    fake_stores_add_subscriber(stores, "default", "t");
    fake_stores_set_outcome(stores, FAKE_STORES_INSERT, OUTCOME_E_UNAVAILABLE);
    host->will(host->arg, 0, &will);
    wait_for_event(EVENT_WILL_DIST_ERROR);
    RAISED(WILL_DIST_ERROR);
    NOT_RAISED(WILL_DISTED);
    ck_assert_uint_eq(fake_stores_wills_done(stores), 0); /* the store returns it again */
    fake_stores_set_outcome(stores, FAKE_STORES_INSERT, OUTCOME_OK);
    host->will(host->arg, 0, &will);
    wait_for_event(EVENT_WILL_DISTED);
    ck_assert_uint_eq(fake_stores_wills_done(stores), 1);
}
END_TEST

static void publish_will(void)
{
    const struct stores_host *host = broker_stores_host(broker);
    struct codec_msg msg = {.topic = STR("t"), .payload = STR("w"), .qos = 1};
    struct stores_will will = {
        .tenant = STR("default"), .client = STR("gone"), .msg = &msg, .id = 5};
    host->will(host->arg, 0, &will);
}

/* While its publish waits for the subscriptions, another node can become the leader and publish the will. The client
 * has connected again then, and its will would come after its later messages. */
START_TEST(will_that_another_node_published_is_dropped)
{
    fake_stores_add_subscriber(stores, "default", "t");
    fake_stores_set_index_state(stores, STORES_INDEX_BEHIND);
    publish_will();
    fake_stores_set_index_state(stores, STORES_INDEX_CURRENT);
    wait_for_event(EVENT_WILL_DISTED); /* it is still due */
    ck_assert_uint_eq(fake_stores_inserted(stores).n, 1);
    fake_stores_set_index_state(stores, STORES_INDEX_BEHIND);
    publish_will();
    fake_stores_mark_wills_published(stores);
    fake_stores_set_index_state(stores, STORES_INDEX_CURRENT);
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    SEND("\x32\x07\0\1t\0\1\0c"); /* messages leave in order */
    ck_assert_uint_eq(receive_packet(4).n, 2);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("wc")));
    ck_assert_uint_eq(fake_stores_wills_done(stores), 1);
    NOT_RAISED(WILL_DIST_ERROR);
}
END_TEST

/* Another thread writes the index. A match from before it became current would lack the subscriber. */
START_TEST(message_is_matched_after_the_index_has_caught_up)
{
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    fake_stores_catch_up(stores, "t");
    SEND("\x32\x07\0\1t\0\1\0c");
    ck_assert_uint_eq(receive_packet(4).n, 2);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("c")));
}
END_TEST

/* A snapshot replaces a replica while the held messages go on. Only the peer knows the subscriber. */
START_TEST(held_message_waits_if_the_index_loses_a_range)
{
    fake_stores_set_index_state(stores, STORES_INDEX_PARTIAL);
    fake_stores_hold(stores, FAKE_STORES_MATCH);
    ck_assert_uint_eq(CONNECT_CLEAN(), 0);
    SEND("\x32\x07\0\1t\0\1\0c");
    TURN_UNTIL(fake_stores_held_count(stores) == 1);

    fake_stores_be_current_once();
    ck_assert(fake_stores_complete_last(stores));
    ck_assert_uint_eq(receive_packet(4).n, 2);
    ck_assert(str_eq(fake_stores_inserted(stores), STR("c")));
}
END_TEST

/* Another node became the leader and publishes the will again. The client must wait for that. */
START_TEST(former_leader_does_not_report_its_will)
{
    fake_stores_add_subscriber(stores, "default", "t");
    fake_stores_hold(stores, FAKE_STORES_INSERT);
    publish_will();
    fake_stores_mark_wills_published(stores);
    ck_assert(fake_stores_complete_last(stores));
    wait_for_event(EVENT_WILL_DISTED);
    ck_assert_uint_eq(fake_stores_wills_done(stores), 0);
}
END_TEST

/* Unchanged topics are not written again. During an outage, one topic is tried, and the log has
 * one line at its start and one at its end. Then all topics are written again. */
START_TEST(failed_sys_topics_are_retained_again)
{
    const unsigned other_topics = 49;
    TURN_UNTIL(fake_stores_retain_puts(stores) >= other_topics + 15);
    ck_assert_uint_eq(fake_stores_retain_streak(stores, "$SYS/broker/uptime"),
                      fake_stores_retain_puts(stores) - other_topics);
    fake_stores_set_outcome(stores, FAKE_STORES_RETAIN_PUT, OUTCOME_E_UNAVAILABLE);
    TURN_UNTIL(sys_failing_lines == 1);
    unsigned puts = fake_stores_retain_puts(stores);
    TURN_UNTIL(fake_stores_retain_puts(stores) >= puts + 3);
    ck_assert_uint_eq(fake_stores_retain_streak(stores, "$SYS/broker/uptime"),
                      fake_stores_retain_puts(stores) - other_topics);
    ck_assert_uint_eq(sys_failing_lines, 1);
    ck_assert_uint_eq(sys_back_lines, 0);
    fake_stores_set_outcome(stores, FAKE_STORES_RETAIN_PUT, OUTCOME_OK);
    TURN_UNTIL(fake_stores_retain_streak(stores, "$SYS/broker/uptime") ==
               1); /* other topics in between */
    ck_assert_uint_eq(sys_failing_lines, 1);
    ck_assert_uint_eq(sys_back_lines, 1);
}
END_TEST

Suite *unit_suites(int i)
{
    if (i > 0)
        return NULL;
    Suite *s = suite_create("store faults");
    TCase *t = tcase_create("store faults");
    tcase_set_timeout(t, 120);
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_add_test(t, connect_fails_without_a_registrar);
    tcase_add_test(t, connect_fails_when_the_session_cannot_be_attached);
    tcase_add_test(t, failed_fetch_is_repeated);
    tcase_add_test(t, job_whose_push_is_lost_ends_when_the_client_has_it);
    tcase_add_test(t, stored_state_follows_an_outdated_one_with_qos0);
    tcase_add_test(t, state_whose_push_is_lost_comes_from_the_inbox);
    tcase_add_test(t, job_that_is_purged_from_the_inbox_ends);
    tcase_add_test(t, message_that_is_read_ahead_and_pushed_arrives_once);
    tcase_add_test(t, clean_member_is_disconnected_if_its_queue_drops_it_during_a_claim);
    tcase_add_test(t, unknown_authentication_method);
    tcase_add_test(t, subscribe_fails_when_the_route_is_not_added);
    tcase_add_test(t, subscribe_fails_when_the_group_is_full);
    tcase_add_test(t, failed_page_of_retained_messages_is_read_again);
    tcase_add_test(t, failed_inserts_of_retained_messages_are_repeated);
    tcase_add_test(t, subscribe_fails_when_the_subscription_is_not_stored);
    tcase_add_test(t, subscribe_succeeds_without_retained_messages);
    tcase_add_test(t, publish_fails_when_the_message_is_not_retained);
    tcase_add_test(t, only_a_retained_message_waits_for_a_former_will);
    tcase_add_test(t, connection_ends_if_a_former_will_is_not_published_in_time);
    tcase_add_test(t, publish_fails_when_the_inbox_refuses);
    tcase_add_test(t, qos2_publish_fails_when_its_packet_id_is_not_stored);
    tcase_add_test(t, qos2_publish_with_unknown_outcome_is_not_refused);
    tcase_add_test(t, former_leader_does_not_report_its_will);
    tcase_add_test(t, partly_delivered_qos2_publish_is_not_refused);
    tcase_add_loop_test(t, publish_that_may_be_delivered_is_not_refused, 0, 2 * TAKER_COUNT);
    tcase_add_test(t, qos2_publishes_keep_their_order);
    tcase_add_test(t, qos2_publish_does_not_overtake_one_of_a_lost_session);
    tcase_add_test(t, reads_stop_until_a_refusal_is_sent);
    tcase_add_test(t, publish_asks_peers_for_missing_subscriptions);
    tcase_add_test(t, other_clients_pass_a_large_lookup);
    tcase_add_test(t, publish_fails_when_no_peer_answers);
    tcase_add_test(t, failed_will_is_published_again);
    tcase_add_test(t, will_that_another_node_published_is_dropped);
    tcase_add_test(t, message_is_matched_after_the_index_has_caught_up);
    tcase_add_test(t, held_message_waits_if_the_index_loses_a_range);
    suite_add_tcase(s, t);
    t = tcase_create("sys topics");
    tcase_set_timeout(t, 120);
    tcase_add_checked_fixture(t, setup_sys, teardown);
    tcase_add_test(t, failed_sys_topics_are_retained_again);
    suite_add_tcase(s, t);
    return s;
}
