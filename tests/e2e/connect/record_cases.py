"""Repeated readings, and messages with good and bad records.  SPDX-License-Identifier: Apache-2.0"""
import json
import time

from case_runner import slow
from clients import connected, publish_acked
from connectors import assert_trial, command, connect_node, dead_letters, queue_info, wait_backlog, wait_state
from ctl import ctl
from outage import MEMORY_MAX
from queues import numbers, publish_all
from targets import Influx, Kafka, Picky, Postgres, Webhook
from waiting import assert_equal, retry, until

needs_postgresql = slow("needs PostgreSQL")


def export(n, topic, *payloads):
    publish_all(connected(n), topic, [json.dumps(x) for x in payloads])
    wait_backlog(n, "connector.c", 0)


def retry_dead_letters(w, n):
    command(w, n, "queue", "retry", "connector.c")
    wait_backlog(n, "connector.c", 0)


def table(w, columns, *keys):
    n, db = connect_node(w), Postgres(w)
    db.sql("SET ROLE app", "CREATE TABLE t (%s)" % columns)
    command(w, n, "connector", "add", "c", *db.keys, "table=t", "filter=a/+", *keys)
    return n, db


# ---- rows that exist

@needs_postgresql
def test_repeated_buffer_stops_no_other_device(w):
    n, db = table(w, "device text, at int, PRIMARY KEY (device, at)", "field=device:topic.2", "field=at:payload")
    for _ in range(2):
        export(n, "a/gateway", *range(1500))
    export(n, "a/other", 1)
    assert db.sql("SELECT count(*) FROM t") == "1501\n" and queue_info(n, "dead")["queued"] == 1500

    command(w, n, "connector", "set", "c", "onConflict=skip")
    retry_dead_letters(w, n)
    export(n, "a/other", 1, 2, 2)
    assert db.sql("SELECT count(*) FROM t") == "1502\n" and queue_info(n, "dead")["queued"] == 0


@needs_postgresql
def test_last_record_of_a_key_updates_its_row(w):
    n, db = table(w, 'id serial PRIMARY KEY, "Key" int, v int CHECK (v > 0), note text', "onConflict=update", "each=payload",
                  "field=Key:item/0", "field=v:item/1")
    wait_state(n, "c", "paused", "needs a primary key or unique index")
    publish_all(connected(n), "a/1", [json.dumps([[i % 3, i + 1], [i % 3, i + 2]]) for i in range(600)] + ["[[null,1],[null,2]]"])
    db.sql('CREATE UNIQUE INDEX ON t ("Key") INCLUDE (note)')
    wait_backlog(n, "connector.c", 0)
    assert db.sql('SELECT "Key", v FROM t ORDER BY 1, 2') == "0 599\n1 600\n2 601\n 1\n 2\n"

    db.sql("UPDATE t SET note = 'kept'")
    export(n, "a/1", [[0, 7], [0, -1], [1, 8]])
    assert db.sql('SELECT v, note FROM t WHERE "Key" < 2 ORDER BY 1') == "7 kept\n8 kept\n"
    assert dead_letters(n, 1)[0][2].startswith("1 of its items: new row")


@needs_postgresql
def test_table_keeps_the_last_message_of_each_topic(w):
    n, db = connect_node(w), Postgres(w)
    db.create("mqtt_messages", topic="text UNIQUE DEFERRABLE", payload="jsonb")
    command(w, n, "connector", "add", "c", *db.keys, "filter=a/+", "onConflict=skip")
    publish_all(connected(n), "a/1", numbers(300))
    wait_state(n, "c", "paused", "deferrable")

    command(w, n, "connector", "set", "c", "onConflict=update")
    db.sql("ALTER TABLE mqtt_messages DROP CONSTRAINT mqtt_messages_topic_key, ADD PRIMARY KEY (topic)")
    export(n, "a/2", 1, 2)
    assert db.sql("SELECT topic, payload FROM mqtt_messages ORDER BY 1") == "a/1 299\na/2 2\n"
    assert_trial(w, n, "c", 0, "may insert")


@needs_postgresql
def test_exhausted_serial_column_proves_no_bad_row(w):
    n, db = table(w, "id smallserial, v int", "field=v:payload")
    db.sql("SELECT setval('t_id_seq', 32767)")
    publish_all(connected(n), "a/1", numbers(100))
    wait_state(n, "c", "retrying", "maximum value of sequence")
    assert queue_info(n, "connector.c")["queued"] == 80


@needs_postgresql
def test_serial_key_that_is_behind_skips_no_reading(w):
    n, db = table(w, "id serial PRIMARY KEY, v int UNIQUE", "field=v:payload", "onConflict=skip")
    db.sql("INSERT INTO t SELECT i, -i FROM generate_series(1, 100000) i")
    publish_all(connected(n), "a/1", numbers(100) * 2)
    wait_state(n, "c", "retrying", "t_pkey")
    db.sql("SELECT setval('t_id_seq', 200000)")
    wait_backlog(n, "connector.c", 0)
    assert db.sql("SELECT count(*) FROM t WHERE v >= 0") == "100\n"


@slow("needs InfluxDB")
def test_clock_at_1970_stops_no_other_device(w):
    n, db = connect_node(w), Influx(w)
    db.query("CREATE DATABASE iot WITH DURATION 30d")
    command(w, n, "connector", "add", "c", "http", "url=http://%s/write?db=iot" % db.address, "filter=a/+", "batch=1000", "connections=1",
            "measurement=m", "each=payload", "field=at:s:item", "field=v:item")
    now = int(time.time())
    for device in "12":
        export(n, "a/" + device, *([i] for i in range(750)))
    export(n, "a/3", [now - 2], [now - 1, 5, now])
    assert [row[1] for row in db.query("SELECT v FROM m")] == [now - 2, now - 1, now]
    assert queue_info(n, "dead")["queued"] == 1501


# ---- bad records beside good ones

@needs_postgresql
def test_good_rows_of_a_bad_message_are_stored_once(w):
    n, db = table(w, "k int UNIQUE, v smallint CONSTRAINT positive CHECK (v > 0)", "each=payload", "field=k:int:item/0", "field=v:item/1")
    export(n, "a/1", [[1, 1], [2, 1]], [[2, 2], [3, 2], ["x", 2], [None, 2], [4, -1], [3, 3], [5, 99999], [6, 2]], [[7, 3]])
    assert db.sql("SELECT k, v FROM t ORDER BY 1, 2").split("\n") == ["1 1", "2 1", "3 2", "6 2", "7 3", " 2", ""]
    assert "5 of its items: field k of item 3" in command(w, n, "queue", "show", "dead")

    db.sql("DELETE FROM t", "ALTER TABLE t DROP CONSTRAINT positive")
    retry_dead_letters(w, n)
    assert db.sql("SELECT k, v FROM t ORDER BY 1") == "2 2\n3 3\n4 -1\n"
    db.sql("DELETE FROM t", "ALTER TABLE t ALTER v TYPE int")
    retry_dead_letters(w, n)
    assert_equal(db.sql("SELECT k, v FROM t"), "5 99999\n")
    assert dead_letters(n, 1)[0][2].startswith("1 of its items: field k of item 3")
    n.host.stop()


@needs_postgresql
def test_no_bad_row_is_forgotten_when_the_host_is_killed(w):
    n, db = table(w, "v int CONSTRAINT odd CHECK (v % 2 = 1)", "each=payload", "field=v:item", "disabled=true")
    publish_all(connected(n), "a/1", [json.dumps([i, i + 1]) for i in range(0, 1200, 2)])
    command(w, n, "connector", "set", "c", "disabled=")
    for count in range(50, 550, 50):
        until(lambda count=count: int(db.sql("SELECT count(*) FROM t")) >= count)
        n.host.kill()
        n.host.start()
    wait_backlog(n, "connector.c", 0)

    db.sql("ALTER TABLE t DROP CONSTRAINT odd")
    retry_dead_letters(w, n)
    assert db.sql("SELECT count(DISTINCT v), count(*) FILTER (WHERE v % 2 = 1) FROM t") == "1200 600\n"
    assert not any("gap" in h for h in wait_state(n, "c", "running")["hosts"])


def test_requests_go_on_behind_a_bad_record(w):
    n, hook = connect_node(w), Picky(w, lambda body: 400 if body == "-1" else 204)
    command(w, n, "connector", "add", "c", "http", "url=" + hook.url("/{to}"), "filter=a", "each=/v", "field=to:item/to", "field=v:int:item/v",
            "body={v}")
    items = [{"to": "x", "v": 1}, {"to": "x", "v": -1}, {"to": "..", "v": 3}, {"to": "x", "v": "four"}, {"to": "x", "v": 5}]
    code, out, _ = ctl(w, n, "connector", "preview", "c", "a", json.dumps({"v": items}))
    assert code == 1 and out.startswith("dead letter for 2 of its items: field ") and out.count("POST") == 3, out
    export(n, "a", {"v": items}, {"v": [{"to": "x", "v": 6}]})
    assert hook.bodies() == ["1", "5", "6"] and "3 of its items" in command(w, n, "queue", "show", "dead")

    command(w, n, "connector", "set", "c", "url=" + hook.url("/"), "field=v:text:item/v")
    assert command(w, n, "connector", "preview", "c", "from=dead").split("\n")[1:] == ['"-1"', '"3"', '"four"', ""]
    retry_dead_letters(w, n)
    assert hook.bodies()[3:] == ['"-1"', '"3"', '"four"'] and queue_info(n, "dead")["queued"] == 0
    assert not any("mqtt-properties" in headers for _, (headers, _) in hook.asked)
    n.host.stop()


def test_search_for_a_bad_record_waits_for_an_outage(w):
    script = [204, 400, 204, 503, 503, 503]
    n, hook = connect_node(w), Picky(w, lambda _: script.pop(0) if script else 204)
    command(w, n, "connector", "add", "c", *hook.keys, "filter=a", "each=payload", "body={item}")
    export(n, "a", list(range(8)))
    assert hook.bodies() == list("0234567") and dead_letters(n, 1)[0][2].startswith("1 of its items")


def test_batch_is_halved_down_to_its_bad_records(w):
    """Each message has one, which must not look like a bad target. The last message is too large for one request."""
    taken = []

    def answer(_, request):
        values = [json.loads(line)["v"] for line in request[1].splitlines()]
        if len(values) > 50 or min(values) < 0:
            return 413 if len(values) > 50 else 400
        taken.append((request[0]["webhook-id"], values))
        return 204
    n, hook = connect_node(w), Webhook(w, answer)
    command(w, n, "connector", "add", "c", *hook.keys, "filter=a", "each=/v", "field=v:item", "field=pad:/pad")
    export(n, "a", *({"v": [i, -1, i + 1]} for i in range(0, 60, 2)), {"v": list(range(60, 260)), "pad": "x" * 5000})
    assert [v for _, values in taken for v in values] == list(range(260)) and len(dict(taken)) == len(taken)
    assert queue_info(n, "dead")["queued"] == 30 and n.host.peak_bytes() < MEMORY_MAX
    n.host.stop()


@slow("needs kcat")
def test_kafka_gets_the_records_behind_one_that_is_too_large(w):
    n, kafka = connect_node(w), Kafka(w)
    n.file("properties", "message.max.bytes=2000\n")
    command(w, n, "connector", "add", "c", *kafka.keys, "filter=a", "each=payload", "body={item}", "propertiesFile=properties")
    export(n, "a", [1, "x" * 3000, 2])
    retry(lambda: assert_equal({value for _, value in kafka.received()}, {"1", "2"}))
    assert dead_letters(n, 1)[0][2].startswith("1 of its items")


def test_placeholder_with_a_colon_is_filled_and_a_wrong_one_is_refused(w):
    n, hook = connect_node(w), Picky(w)
    command(w, n, "connector", "add", "c", *hook.keys, "filter=a", 'body="{/switch:0/apower} W"')
    code, _, err = ctl(w, n, "connector", "set", "c", 'body="{ /switch:0/apower } W"')
    assert code == 1 and "would not be replaced" in err, err
    publish_acked(connected(n), "a", '{"switch:0": {"apower": 2.5}}')
    until(lambda: hook.bodies() == ['"2.5 W"'])
