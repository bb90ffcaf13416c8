"""The recipes of CONNECTORS word for word, and fields with real databases.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import random
import re
import subprocess
import time

from case_runner import slow
from clients import connected, publish_acked
from connectors import assert_trial, command, connect_node, dead_letters, wait_backlog, wait_state
from ctl import ctl_path
from outage import MEMORY_MAX
from paths import TOP
from queues import numbers, publish_all
from targets import ClickHouse, Influx, Kafka, Picky, Postgres
from waiting import assert_equal, retry, until

SLOW = slow("needs PostgreSQL, InfluxDB, ClickHouse and kcat")
HOSTILE = """'); DROP TABLE readings; -- ", x=1 {temp} ü"""


def blocks(heading):
    with open(os.path.join(TOP, "docs/CONNECTORS.md")) as f:
        return re.findall(r"(?:^    .*\n)+", f.read().split("### %s\n" % heading)[1].split("\n#")[0], re.M)


def paste(w, n, heading, address, own_address):
    """Runs the commands of a recipe. Only the addresses differ."""
    script = blocks(heading)[-1]
    assert address in script
    head = 'bilrostctl() { %s -H unix:%s/api.sock "$@"; }; mosquitto_pub() { command mosquitto_pub -p %d "$@"; }\n' % (ctl_path(w), n.dir, n.port)
    r = subprocess.run(["bash", "-ec", head + script.replace(address, own_address)], capture_output=True, env={"PATH": os.environ["PATH"]})
    assert r.returncode == 0, r.stderr


def rows(db, table):
    return json.loads(db.sql("SET timezone = 'UTC'", "SELECT coalesce(json_agg(r), '[]') FROM %s r" % table))


def test_recipe_for_columns(w):
    n, db = connect_node(w), Postgres(w)
    db.sql("SET ROLE app", blocks("Readings into columns")[0])
    paste(w, n, "Readings into columns", "postgresql:///iot", db.url("app"))
    publish_all(connected(n), "tele/%s/SENSOR" % HOSTILE, ['{"AM2301":{"Temperature":"warm"}}', '{"AM2301":{"Temperature":null}}', '{"ENERGY":{}}',
                                                           '{"Time":"now","AM2301":{}}'])
    wait_backlog(n, "connector.readings", 0)
    assert rows(db, "readings") == [dict(at="2026-05-01T14:30:00+00:00", device="cellar", temp=21.5), dict(at=None, device=HOSTILE, temp=None)]
    assert sorted(why.split(":")[0] for _, _, why in dead_letters(n, 2)) == ["field at", "field temp"]
    assert_trial(w, n, "readings", 0, "may insert")
    n.host.stop()


def test_fields_take_the_types_of_their_columns(w):
    n, db = connect_node(w), Postgres(w)
    types = {"i": "bigint", "u": "numeric", "On": "boolean", "s": "char(3)", "j": "jsonb", "a": "int[]", "b": "bytea", "f": "real"}
    command(w, n, "connector", "add", "db", *db.keys, "filter=a", "table=t", "field=ms:s:/ms", *("field=%s:/%s" % (k, k) for k in types))
    wait_state(n, "db", "paused", 'relation "t" does not exist')
    db.sql("SET ROLE app", "CREATE TABLE t (%s, more int DEFAULT 7)" % ", ".join('"%s" %s' % c for c in types.items()))
    wait_state(n, "db", "paused", 'column "ms"')
    db.sql("ALTER TABLE t ADD ms bigint")
    same = {"i": 2**63 - 1, "u": 2**64 - 1, "s": "abc", "j": 'a"b', "a": [1, 2], "f": 0.5}
    bad = [("i", 2**63), ("i", 1.5), ("s", "abcd"), ("s", "\0"), ("j", ["\0"]), ("a", {}), ("On", "maybe")]
    publish_all(p := connected(n), "a", [json.dumps(x) for x in [{**same, "On": "ON", "b": "\\x\0", "ms": 1.5}, *({k: v} for k, v in bad)]])
    assert [why.split(":")[0] for _, _, why in dead_letters(n, len(bad))] == ["field " + k for k, _ in bad]
    assert rows(db, "t") == [{**same, "On": True, "b": "\\x5c7800", "ms": 1500, "more": 7}]

    wait_backlog(n, "connector.db", 0)
    db.sql("DELETE FROM t", "ALTER TABLE t ALTER f TYPE double precision")
    publish_acked(p, "a", '{"f": 0.123456789012, "i": 45.0, "u": true, "s": 1.0, "On": ""}')
    wait_backlog(n, "connector.db", 0)
    assert db.sql('DELETE FROM t RETURNING f, i, u, s, "On" IS NULL') == "0.123456789012 45 1 1.0 t\n"
    command(w, n, "connector", "set", "db", "field=b:payload")
    publish_all(p, "a", payloads := [b"\xff\0", b' { "a" : 1 }', b"null", b""])
    wait_backlog(n, "connector.db", 0)
    assert [bytes.fromhex(row["b"][2:]) for row in rows(db, "t")] == payloads


def test_records_reach_postgresql_once_although_its_host_is_killed(w):
    """Most messages are skipped, which must not look like a gap."""
    n, db = connect_node(w), Postgres(w)
    db.sql("SET ROLE app", "CREATE TABLE t (v int)")
    command(w, n, "connector", "add", "db", *db.keys, "filter=a", "table=t", "each=payload", "field=v:item", "where=v >= 0", "batch=7")
    command(w, n, "connector", "add", "whole", *db.keys, "filter=a", "where=/0 >= 0")
    p = connected(n)
    for at in range(0, 12_000, 2000):
        before = db.sql("SELECT count(*) FROM t")
        publish_all(p, "a", [json.dumps([i, -1, i + 1] if i % 10 == 0 else [-1]) for i in range(at, at + 2000)])
        until(lambda: db.sql("SELECT count(*) FROM t") != before)
        n.host.kill()
        n.host.start()
    for name in "db", "whole":
        wait_backlog(n, "connector." + name, 0)
    assert sorted(row["v"] for row in rows(db, "t")) == [i for i in range(12_000) if i % 10 < 2]
    assert len(db.received()) == 1200
    publish_all(p, "a", [json.dumps([1] * 10_000)] * 50)
    wait_backlog(n, "connector.db", 0)
    with open(n.host.log) as f:
        assert "missing" not in f.read() and n.host.peak_bytes() < MEMORY_MAX


def test_recipe_for_influxdb(w):
    n, db = connect_node(w), Influx(w)
    paste(w, n, "Readings into InfluxDB", "localhost:8086", db.address)
    publish_acked(p := connected(n), "zigbee2mqtt/button", '{"action":"single","linkquality":80}')
    publish_all(p, "zigbee2mqtt/" + HOSTILE, [json.dumps({"temperature": i / 2, "linkquality": 2**63 - 1}) for i in range(2000)])
    wait_backlog(n, "connector.influx", 0)
    assert [row[1:] for row in db.query("SELECT device, temp, link FROM climate")] == \
        [["living room", 21, 120]] + [[HOSTILE, i / 2, 2**63 - 1] for i in range(2000)]
    assert db.query("SHOW FIELD KEYS") == [["link", "integer"], ["temp", "float"]]
    assert_trial(w, n, "influx", 0, "204")

    command(w, n, "connector", "set", "influx", "measurement=texts", "where=", "field=device:/0", "field=text:/1", "field=at:s:/2")
    rng = random.Random(1)
    pairs = [["".join(rng.choices(' ,="\'#ü' + more, k=rng.randint(1, 5))) for more in ("", "\\\r\tn")] for _ in range(1000)]
    bad = [["a\nclimate temp=1", "x"], ["a\\", "x"], ["a", 'x"\nclimate temp=1']]
    publish_all(p, "zigbee2mqtt/a", [json.dumps([*pair, i]) for i, pair in enumerate(pairs + bad)])
    wait_backlog(n, "connector.influx", 0)
    assert [why.split(":")[0] for _, _, why in dead_letters(n, 3)] == ["field device", "field device", "field text"]
    assert [row[1:] for row in db.query("SELECT device, text FROM texts")] == pairs


def test_recipe_for_clickhouse(w):
    n, db = connect_node(w), ClickHouse(w)
    paste(w, n, "Readings into ClickHouse", "localhost:8123", db.address)
    wait_backlog(n, "connector.house", 0)
    assert db.query("SELECT * FROM readings") == [["2026-05-01 14:29:55", "pump7:", "current", 1.2], ["2026-05-01 14:30:00", "pump7:", "voltage", 230.1]]
    p, began = connected(n), time.monotonic()
    for i in range(1000):
        publish_acked(p, "senml/%d" % i, json.dumps([{"bn": HOSTILE + "\n\\", "bt": 1_777_000_000 + i, "n": "door", "vb": True}], indent=1))
    wait_backlog(n, "connector.house", 0)
    assert db.query("SELECT device, count(), uniqExact(at) FROM readings WHERE value IS NULL GROUP BY device") == [[HOSTILE + "\n\\", "1000", "1000"]]
    (inserts,), = db.query("SELECT value FROM system.events WHERE event = 'InsertQuery'")
    assert int(inserts) <= 3 + 20 * (time.monotonic() - began), inserts  # a connector that lags waits 50 ms
    w.note("%d inserts for 1,000 messages" % (int(inserts) - 1))


def test_recipe_for_a_chat(w):
    n, hook = connect_node(w), Picky(w)
    paste(w, n, "A chat message above a limit", "https://chat.example.org", hook.url(""))
    wait_backlog(n, "connector.hot", 0)
    publish_all(connected(n), "plant/%s/climate" % HOSTILE, ['{"sensor":{"t":%s}}' % t for t in numbers(32)])
    wait_backlog(n, "connector.hot", 0)
    assert [json.loads(body) for body in hook.bodies()] == [{"text": "kiln has 31.5 degrees"}, {"text": HOSTILE + " has 31 degrees"}]
    assert {headers["Content-Type"] for _, (headers, _) in hook.asked} == {"application/json"}


def test_kafka_gets_each_record(w):
    n, kafka = connect_node(w), Kafka(w)
    command(w, n, "connector", "add", "k", *kafka.keys, "filter=a", "each=payload", "field=v:item/v", "where=v != null")
    publish_all(p := connected(n), "a", ['[{"v":1},{},{"v":2}]', "[]", '[{"v":3}]'])
    wait_backlog(n, "connector.k", 0)
    command(w, n, "connector", "set", "k", 'body=["{topic}",{v}]')
    publish_acked(p, "a", '[{"v":4}]')
    retry(lambda: assert_equal([value for _, value in kafka.received()], ['{"v":1}', '{"v":2}', '{"v":3}', '["a",4]']))
    publish_all(p, "a", [json.dumps([{"v": 1}] * 10_000)] * 20)
    wait_backlog(n, "connector.k", 0)
    assert n.host.peak_bytes() < MEMORY_MAX


def test_large_records_of_many_connectors_take_bounded_memory(w):
    """Each message of 30 KB grows to 3 MB."""
    n, db = connect_node(w), Postgres(w)
    db.sql("SET ROLE app", "CREATE UNLOGGED TABLE t (v int, s text)")
    names = ["c%d" % i for i in range(10)]
    for name in names:
        command(w, n, "connector", "add", name, *db.keys, "table=t", "filter=a", "each=/a", "field=v:item", "field=s:/s")
        wait_state(n, name, "running")
    publish_all(connected(n), "a", [json.dumps({"s": "x" * 280, "a": [1] * 10_000})] * 4)
    for name in names:
        wait_backlog(n, "connector." + name, 0)
    w.note("%.0f MB" % (n.host.peak_bytes() / 1e6))
    assert db.sql("SELECT count(*) FROM t") == "400000\n" and n.host.peak_bytes() < MEMORY_MAX
