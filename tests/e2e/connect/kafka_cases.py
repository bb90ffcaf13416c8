"""The connector for Kafka, with the mock cluster of librdkafka.  SPDX-License-Identifier: Apache-2.0"""
import time

from case_runner import slow
from clients import connected, publish_acked
from connectors import assert_trial, command, connect_node, dead_letters, wait_backlog, wait_state
from queues import numbers, publish_all
from targets import Kafka
from waiting import assert_equal, retry, until

SLOW = slow("needs kcat and the mock of Kafka")
NOT_LEADER, TIMED_OUT, NOT_ENOUGH_REPLICAS, TOPIC_DENIED, CLUSTER_DENIED = 6, 7, 19, 29, 31


def test_kafka_gets_keys_headers_and_times(w):
    n, kafka = connect_node(w), Kafka(w, form="%k %S|%s|%T|%h\n")
    command(w, n, "connector", "add", "k", *kafka.keys, "filter=#")
    p = connected(n, "sensor")
    p.publish("a/1", "one", 1, p=[(0x26, ("unit", "C"))])
    publish_all(p, "a/1", ["x" * 2_000_000, ""])
    (_, payload, why), = dead_letters(n, 1)
    assert len(payload) == 2_000_000 and "too large" in why
    until(lambda: len(kafka.received()) == 2)
    (key, first), (_, second) = kafka.received()
    size, value, at, headers = first.split("|")
    assert (key, size, value) == ("a/1", "3", "one") and abs(int(at) / 1000 - time.time()) < 120 and second.startswith("0|")
    assert headers.startswith("unit=C,mqtt-id=") and ",mqtt-client=sensor,mqtt-qos=1,mqtt-retain=false," in headers
    assert_trial(w, n, "k", 0, "the topic mqtt has 8 partitions, whose leaders answer")
    n.host.stop()


def test_errors_of_kafka_lose_nothing(w):
    n, kafka = connect_node(w), Kafka(w)
    n.file("kafka.properties", "acks=1\n")
    command(w, n, "connector", "add", "k", *kafka.keys, "filter=#", "propertiesFile=kafka.properties")
    wait_state(n, "k", "paused", "acks cannot change")
    n.file("kafka.properties", "# a comment\nsasl.password: c2VjcmV0==\n")
    wait_state(n, "k", "paused", "line 2 must be NAME=VALUE")
    assert "c2VjcmV0" not in command(w, n, "connector", "show", "k")
    n.file("kafka.properties", "# as in Java\ncompression.codec = gzip\n")
    wait_state(n, "k", "running")
    p = connected(n)
    for i, errors in enumerate([(NOT_LEADER, TIMED_OUT, NOT_ENOUGH_REPLICAS), (CLUSTER_DENIED,)]):  # the last one is fatal
        kafka.tell("produce-errors " + " ".join(map(str, errors)))
        publish_all(p, "a", numbers(100, 100 * i))
        wait_backlog(n, "connector.k", 0)
    kafka.tell("topic-error mqtt %d" % TOPIC_DENIED)
    assert_trial(w, n, "k", 1, "Topic authorization failed")
    kafka.tell("topic-error mqtt 0")
    publish_acked(p, "a", "200")
    retry(lambda: assert_equal([value for _, value in dict.fromkeys(kafka.received())], numbers(201)))
