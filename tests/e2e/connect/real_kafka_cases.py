"""`scripts/check kafka`: the connector with Apache Kafka, and with three versions of librdkafka.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import pathlib
import re
import shutil
import time

from alarms import alarms_of
from case_runner import slow
from certificates import issue_certificate, make_authority
from clients import connected
from connectors import Host, assert_trial, command, connect_node, dead_letters, queue_node, wait_backlog, wait_state
from deadlines import DEADLINE
from outage import Flood, assert_frozen_host_writes_nothing, survive, wait_sending
from queues import numbers, publish_all
from real_kafka import ALL, DELETE_ACLS, DENY, DESCRIBE, LOGIN, SCRAM_LOGIN, TRANSACTIONAL_ID, WRITE, RealKafka, with_library
from waiting import assert_equal, retry, until

ONLY_WHEN_NAMED = True
SLOW = slow("starts Kafka", "alone")
DEVICES = 20


def add_for_user(w, n, kafka, *keys, properties=LOGIN):
    n.file("kafka.properties", properties)
    command(w, n, "connector", "add", "out", *kafka.keys_of("USER"), "filter=a/#", "propertiesFile=kafka.properties", *keys)


def publish_readings(n, sizes):
    """Each begins with its number, and cannot be compressed to less than its size."""
    p = connected(n)
    for device in range(DEVICES):
        bodies = ["%d %s" % (i, os.urandom(sizes[i]).hex()) for i in range(device, len(sizes), DEVICES)]
        assert set(publish_all(p, "a/%d" % device, bodies)) == {0}


def assert_once_in_order(records, expected):
    """The sort is stable, so it keeps the order in which a device's records are stored."""
    got = [int(value.split()[0]) for _, value in records]
    assert sorted(got, key=lambda i: i % DEVICES) == sorted(expected, key=lambda i: (i % DEVICES, i))


def wait_log(host, words):
    until(lambda: words in pathlib.Path(host.log).read_text())


def test_apache_kafka_gets_all_through_failures(w):
    survive(w, "apache_kafka", 20_000)


def test_apache_kafka_gets_all_from_an_old_library_after_rights_were_gone(w):
    """With idempotence, this library would begin its sequence numbers again, and Kafka would drop the second ten."""
    kafka, n = RealKafka(w).create(), queue_node(w)
    kafka.acl(WRITE)
    n.host = Host(w, n, env=with_library("1.8.2"))
    add_for_user(w, n, kafka, properties=LOGIN + "topic.metadata.refresh.interval.ms=500\nenable.idempotence=true\n")
    p = connected(n)
    for i in range(20):
        if i == 10:
            kafka.acl(ALL, permission=DENY)
            time.sleep(7)  # beyond topic.metadata.propagation.max.ms
            kafka.acl(ALL, permission=DENY, api=DELETE_ACLS)
            time.sleep(2)
        assert publish_all(p, "a/%d" % (i % 10), [str(i)]) == [0]
        wait_backlog(n, "connector.out", 0)
    assert sorted((value for _, value in kafka.received()), key=int) == numbers(20)
    assert_trial(w, n, "out", 0, "no transactions: librdkafka is older than 1.9")


def limits_batches(has_all_rights, library=None):
    def case(w):
        kafka, n = RealKafka(w).create(settings={"max.message.bytes": 32768}), queue_node(w)
        kafka.acl(ALL if has_all_rights else WRITE)
        kafka.acl(WRITE, "bilrost-", kind=TRANSACTIONAL_ID)
        add_for_user(w, n, kafka)
        large = range(150, 2000, 400)
        publish_readings(n, [50_000 if i in large else 500 for i in range(2000)])
        n.host = Host(w, n, env=library and with_library(library))
        wait_backlog(n, "connector.out", 0)
        assert_once_in_order(kafka.received(), set(range(2000)).difference(large))
        assert [(int(payload.split()[0]), "too large" in why) for _, payload, why in dead_letters(n, len(large))] == [(i, True) for i in large]
        wait_log(n.host, "writes transactions as bilrost-out-" if has_all_rights else "writes without transactions")

        command(w, n, "connector", "set", "out", "each=payload", "body={item}")
        items = ["%d %s" % (DEVICES * i, os.urandom(50_000 if i == 400 else 200).hex()) for i in range(100, 700)]
        assert publish_all(connected(n), "a/items", [json.dumps(items)]) == [0]
        assert "1 of its items" in dead_letters(n, 1)[0][2]
        assert [json.loads(value) for key, value in kafka.received() if key == "a/items"] == items[:300] + items[301:]
    return case


test_apache_kafka_limits_batches_and_tells_the_limit = limits_batches(has_all_rights=True)
test_apache_kafka_limits_batches_and_hides_the_limit = limits_batches(has_all_rights=False)
test_apache_kafka_limits_batches_of_an_old_library = limits_batches(has_all_rights=False, library="1.8.2")
test_apache_kafka_limits_batches_of_a_new_library = limits_batches(has_all_rights=True, library="2.14.1")


def test_apache_kafka_refuses_old_records_among_new_ones(w):
    kafka, n = RealKafka(w).create(partitions=1, settings={"message.timestamp.before.max.ms": 8000}), queue_node(w)
    command(w, n, "connector", "add", "out", *kafka.keys, "filter=a")
    assert set(publish_all(connected(n), "a", numbers(3))) == {0}
    time.sleep(8)
    assert set(publish_all(connected(n), "a", numbers(5, 3))) == {0}
    n.host = Host(w, n, env=with_library("2.14.1"))
    assert [(payload, "timestamp" in why) for _, payload, why in dead_letters(n, 3)] == [(b"%d" % i, True) for i in range(3)]
    wait_backlog(n, "connector.out", 0)
    assert [value for _, value in kafka.received()] == numbers(5, 3)


def test_apache_kafka_gets_nothing_from_a_frozen_host_without_transactions(w):
    kafka = RealKafka(w, "transaction.state.log.replication.factor=3").create()
    assert_frozen_host_writes_nothing(w, kafka, rounds=4)
    assert_trial(w, w.nodes[0], "out", 0, "check transaction.state.log.replication.factor")


def test_apache_kafka_fences_a_host_that_cannot_know_of_its_successor(w):
    """kcat plays the successor of a host whose clock has stood still."""
    kafka, n = RealKafka(w).create(), connect_node(w)
    command(w, n, "connector", "add", "out", *kafka.keys, "filter=a")
    assert publish_all(connected(n), "a", ["first"]) == [0]
    wait_backlog(n, "connector.out", 0)
    own_id = re.search(r"writes transactions as (\S+)", pathlib.Path(n.host.log).read_text())[1]
    kafka.kcat("-P", "-t", "mqtt", "-X", "transactional.id=" + own_id, "-l", n.file("record", ""))

    assert publish_all(connected(n), "a", ["second"]) == [0]
    wait_backlog(n, "connector.out", 0)
    assert re.search("no longer active.*Kafka has fenced it", pathlib.Path(n.host.log).read_text(), re.DOTALL)
    assert [value for _, value in kafka.received()] == ["first", "second"]


def test_apache_kafka_has_no_open_transaction_after_a_connector_is_disabled(w):
    kafka, n = RealKafka(w).create(partitions=1), connect_node(w)
    command(w, n, "connector", "add", "out", *kafka.keys, "filter=load/#")
    flood = Flood([n])
    w.exits.callback(flood.stop)
    for turn in range(4):
        wait_sending(n, {"host": n.host})
        command(w, n, "connector", "set", "out", "disabled=true")
        kafka.kcat("-P", "-t", "mqtt", "-k", "other", "-l", n.file("record", "%d\n" % turn))
        retry(lambda: assert_equal(("other", str(turn)) in kafka.received(isolation="read_committed"), True), within=DEADLINE / 2)
        command(w, n, "connector", "set", "out", "disabled=")


def test_apache_kafka_gets_transactions_once_the_right_is_granted(w):
    kafka, n = RealKafka(w).create(), connect_node(w)
    kafka.acl(ALL)
    add_for_user(w, n, kafka, properties=LOGIN + "transactional.id=site7\nsocket.timeout.ms=120000\nssl.ca.location=unused.pem\n")
    p = connected(n)
    assert publish_all(p, "a/1", ["0"]) == [0]
    wait_log(n.host, "writes without transactions")
    assert_trial(w, n, "out", 0, "Transactional Id authorization failed")

    kafka.acl(WRITE, "site7-", kind=TRANSACTIONAL_ID)
    count, end = 1, time.monotonic() + 3 * DEADLINE
    while "writes transactions as site7-out-" not in pathlib.Path(n.host.log).read_text():
        assert publish_all(p, "a/1", numbers(10, count)) == [0] * 10 and time.monotonic() < end
        count += 10
        time.sleep(0.1)
    assert_trial(w, n, "out", 0, "Kafka allows transactions")
    wait_backlog(n, "connector.out", 0)
    assert [value for _, value in kafka.received(isolation="read_committed")] == numbers(count)


def test_apache_kafka_gets_a_corrected_file_in_each_state(w):
    d = w.directory()
    ca, stranger = make_authority(w, d, "ca"), make_authority(w, d, "stranger")
    store = pathlib.Path(d, "store.pem")
    store.write_text("".join(pathlib.Path(x).read_text() for x in issue_certificate(w, d, ca, "kafka", "IP:127.0.0.1")))
    kafka = RealKafka(w, "ssl.keystore.type=PEM\nssl.keystore.location=%s\nssl.truststore.type=PEM\nssl.truststore.location=%s\n"
                      "ssl.client.auth=required" % (store, ca[0])).create()
    n = connect_node(w)
    n.file("kafka.properties", "acks=-1\n")
    command(w, n, "connector", "add", "out", *kafka.keys_of("TLS"), "filter=a", "propertiesFile=kafka.properties")
    p = connected(n)
    assert publish_all(p, "a", ["0"]) == [0]
    wait_state(n, "out", "retrying", "security.protocol")

    properties = "security.protocol=SSL\nssl.ca.location=ca.pem\nssl.certificate.location=own.pem\nssl.key.location=own.pem\n"
    n.file("kafka.properties", properties)
    wait_state(n, "out", "paused", "ca.pem: No such file")
    shutil.copy(ca[0], n.dir + "/ca.pem")
    for authority, state, error in (stranger, "paused", "alert"), (ca, "running", ""):
        n.file("own.pem", "".join(pathlib.Path(x).read_text() for x in issue_certificate(w, d, authority, "export")))
        wait_state(n, "out", state, error)
    wait_backlog(n, "connector.out", 0)

    n.file("kafka.properties", properties + "message.max.bytes=1000\n")
    time.sleep(1)  # so long a file counts as read
    assert publish_all(p, "a", ["x" * 2000]) == [0]
    assert "too large" in dead_letters(n, 1)[0][2]
    assert [value for _, value in kafka.received()] == ["0"]


def test_apache_kafka_is_tested_for_no_more_than_is_proven(w):
    kafka, n = RealKafka(w).create(), connect_node(w)
    command(w, n, "connector", "add", "outer", *kafka.keys_of("OUTER"), "filter=b")
    assert_trial(w, n, "outer", 1, "Kafka advertises its broker 1 as 127.0.0.1:")

    kafka.acl(DESCRIBE)
    kafka.acl(WRITE, "other")  # or Kafka would refuse the producer as a whole
    add_for_user(w, n, kafka)
    wait_state(n, "out", "running")
    assert_trial(w, n, "out", 0, "Not proven")
    assert publish_all(connected(n), "a/1", ["x"]) == [0]
    wait_state(n, "out", "paused", "authorization failed")
    assert_trial(w, n, "out", 1, "authorization failed")
    kafka.acl(WRITE)
    wait_backlog(n, "connector.out", 0)
    assert "Not proven" not in command(w, n, "connector", "test", "out")


def test_apache_kafka_lacks_replicas(w):
    kafka = RealKafka(w)
    second = RealKafka(w, first=kafka)
    kafka.create(settings={"min.insync.replicas": 2}, replicas=2)
    kafka.acl(WRITE)
    n = connect_node(w)
    Host(w, n, "standby")
    add_for_user(w, n, kafka)
    command(w, n, "connector", "add", "admin", *kafka.keys, "filter=b")
    second.stop()
    assert_trial(w, n, "admin", 1, "has 1 of 2 replicas in sync, but min.insync.replicas is 2")

    assert set(publish_all(connected(n), "a/1", numbers(100))) == {0}
    first = wait_state(n, "out", "retrying", "Not enough in-sync replicas")["host"]
    time.sleep(25)  # a host with a fault of its own would have yielded by now
    assert wait_state(n, "out", "retrying", "replicas")["host"] == first
    assert not {"connector_yielded", "connector_standby_unfit"} & set(alarms_of(n))
    second.start()
    wait_backlog(n, "connector.out", 0)
    assert [value for _, value in kafka.received()] == numbers(100)


def test_apache_kafka_gets_records_without_its_coordinator(w):
    kafka = RealKafka(w, "transaction.state.log.replication.factor=2\ntransaction.state.log.min.isr=2").create()
    second, n = RealKafka(w, first=kafka), connect_node(w)
    command(w, n, "connector", "add", "out", *kafka.keys, "filter=a")
    p = connected(n)
    until(lambda: publish_all(p, "a", ["before"]) and "writes transactions" in pathlib.Path(n.host.log).read_text())
    wait_backlog(n, "connector.out", 0)
    second.stop()
    assert set(publish_all(p, "a", numbers(100))) == {0}
    wait_backlog(n, "connector.out", 0)
    assert [value for _, value in kafka.received() if value != "before"] == numbers(100)


def test_apache_kafka_throttles_the_connector(w):
    kafka, n = RealKafka(w).create(), queue_node(w)
    kafka.limit_rate(30_000)
    command(w, n, "connector", "add", "out", *kafka.keys, "filter=a/#")
    publish_readings(n, [500] * 1500)
    n.host = Host(w, n)
    wait_state(n, "out", "retrying", "a quota of Kafka")
    kafka.limit_rate(0)
    wait_backlog(n, "connector.out", 0, within=3 * DEADLINE)
    assert_once_in_order(kafka.received(isolation="read_committed"), range(1500))


def test_apache_kafka_takes_scram_only_from_a_new_library(w):
    kafka, n = RealKafka(w).create(), queue_node(w)
    kafka.acl(WRITE)
    n.host = Host(w, n, env=with_library("1.8.2"))
    add_for_user(w, n, kafka, properties="sasl.oauthbearer.method=oidc\n")
    wait_state(n, "out", "paused", "librdkafka 1.8.2, which is too old for this OIDC login")
    n.file("kafka.properties", SCRAM_LOGIN)
    assert publish_all(connected(n), "a/1", ["x"]) == [0]
    wait_state(n, "out", "paused", "librdkafka 1.8.2 is too old for SCRAM")

    n.host.stop()
    n.host = Host(w, n, env=with_library("2.14.1"))
    wait_backlog(n, "connector.out", 0)
    assert_equal(kafka.received(), [("a/1", "x")])
