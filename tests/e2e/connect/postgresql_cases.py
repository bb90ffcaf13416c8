"""The connector for PostgreSQL.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re

from case_runner import slow
from clients import connected, publish_acked
from connectors import assert_trial, command, connect_node, dead_letters, wait_backlog, wait_state
from ctl import wait_for_status
from paths import TOP
from ports import free_port
from queues import numbers, publish_all
from targets import Postgres
from waiting import retry, until

SLOW = slow("needs PostgreSQL")


def test_postgresql_gets_each_message_once(w):
    n, db, table = connect_node(w), Postgres(w), 'odd "name"; --'
    command(w, n, "connector", "add", "db", *db.keys, "filter=#", "payload=jsonb", "table=public." + table)
    command(w, n, "queue", "set", "connector.db", "keep=1h")
    p, topic = connected(n, "it's"), "a/'); DROP TABLE x; --\\ü"
    p.publish(topic, '{"t": 21.5}', 2, retain=True, p=[(0x26, ("unit", "°C"))])
    bad = [b"not json", b"\xff", b'"\\u0000"', b"[" * 100_000]
    publish_all(p, "b", numbers(300) + bad + [""] + numbers(300, 300))
    assert [x[1] for x in dead_letters(n, len(bad))] == bad
    wait_backlog(n, "connector.db", 0)
    quoted = '"%s"' % table.replace('"', '""')
    row = json.loads(db.sql("SELECT to_json(m) FROM %s m WHERE qos = 2 AND abs(extract(epoch FROM now() - time)) < 600" % quoted))
    assert {k: row[k] for k in ("topic", "client", "retain", "payload", "properties")} == \
        dict(topic=topic, client="it's", retain=True, payload={"t": 21.5}, properties={"userProperties": [["unit", "°C"]]})

    command(w, n, "queue", "rewind", "connector.db", "--to", "1h")
    publish_acked(p, "b", "600")
    wait_backlog(n, "connector.db", 0)
    assert db.sql("SELECT payload FROM %s WHERE topic = 'b' ORDER BY payload" % quoted).split("\n") == numbers(601) + ["", ""]
    n.host.stop()


def test_late_commit_in_postgresql_makes_no_duplicate(w):
    """The commit outlasts the timeout, so the connector repeats a batch that is stored."""
    n, db = connect_node(w), Postgres(w)
    command(w, n, "connector", "add", "db", *db.keys, "filter=#", "timeout=2")
    until(lambda: db.sql("SELECT to_regclass('mqtt_messages')").strip())
    db.sql("CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(3); RETURN NULL; END'",
           "CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON mqtt_messages INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()")
    for body in "one", "two":
        publish_acked(connected(n), "a", body)
        wait_backlog(n, "connector.db", 0)
    wait_state(n, "db", "running", "does not answer")
    assert db.received() == [("a", "one"), ("a", "two")]


def test_wrong_setup_of_postgresql_is_explained(w):
    n, db = connect_node(w), Postgres(w)
    db.sql("CREATE ROLE ann LOGIN PASSWORD 'right'")
    n.file("password", "wrong\n")
    command(w, n, "connector", "add", "db", "postgresql", "url=" + db.url("ann"), "passwordFile=password", "filter=#")
    publish_acked(connected(n), "a", "one")
    wait_state(n, "db", "paused", "password authentication failed")
    n.file("password", "right\n")
    assert_trial(w, n, "db", 1, "permission denied for schema public")
    db.sql("GRANT CREATE ON SCHEMA public TO ann")
    wait_backlog(n, "connector.db", 0)
    assert_trial(w, n, "db", 0, "may insert into mqtt_messages")
    db.sql("ALTER TABLE mqtt_messages RENAME client TO sender")
    publish_acked(connected(n), "a", "two")
    wait_state(n, "db", "paused", 'column "client"')
    db.sql("ALTER TABLE mqtt_messages RENAME sender TO client")
    wait_backlog(n, "connector.db", 0)
    assert db.received() == [("a", "one"), ("a", "two")]


def test_postgresql_gets_the_types_of_its_columns(w):
    n, db = connect_node(w), Postgres(w)
    db.create("line", time="bigint", topic="varchar(3)", retain="int", properties="text")
    command(w, n, "connector", "add", "db", *db.keys, "filter=#", "table=line")
    p = connected(n)
    for kind, want in [("bytea", "\\x32312e35"), ("text", "21.5"), ("json", "21.5"), ("numeric(4, 2)", "21.50")]:
        db.sql("TRUNCATE line", "ALTER TABLE line ALTER payload TYPE %s USING NULL" % kind)
        publish_acked(p, "a", "21.5")
        wait_backlog(n, "connector.db", 0)
        assert db.sql("SELECT payload, retain FROM line WHERE abs(time / 1000 - extract(epoch FROM now())) < 600") == want + " 0\n"
    publish_acked(p, "a", "warm")
    publish_acked(p, "long", "1")
    assert [x[:2] for x in dead_letters(n, 2)] == [("a", b"warm"), ("long", b"1")]


def test_row_that_fails_at_the_commit_is_a_dead_letter(w):
    n, db = connect_node(w), Postgres(w)
    db.create("mqtt_messages", payload="bytea UNIQUE DEFERRABLE INITIALLY DEFERRED")
    command(w, n, "connector", "add", "db", *db.keys, "filter=a")
    for body in "1223":
        publish_acked(connected(n), "a", body)
        wait_backlog(n, "connector.db", 0)
    assert [body for _, body in db.received()] == list("123") and dead_letters(n, 1)[0][1] == b"2"


def test_batches_shrink_for_a_slow_table(w):
    n, db = connect_node(w), Postgres(w)
    db.create("mqtt_messages", topic="text CHECK (topic = 'a/1')", pause="text DEFAULT pg_sleep(0.3)::text")
    command(w, n, "connector", "add", "db", *db.keys, "filter=a/#", "timeout=3", "disabled=true")
    assert_trial(w, n, "db", 1, "rejects a sample row")
    publish_all(connected(n), "a/1", numbers(30))
    command(w, n, "connector", "set", "db", "disabled=")
    wait_backlog(n, "connector.db", 0)
    assert [body for _, body in db.received()] == numbers(30)
    assert_trial(w, n, "db", 0, "which is in use")


def test_documented_grants_suffice(w):
    n, db = connect_node(w), Postgres(w)
    with open(os.path.join(TOP, "docs/CONNECTORS.md")) as f:
        db.sql("CREATE ROLE export LOGIN", *re.findall(r"^    ((?:CREATE TABLE|GRANT) [^;]*);", f.read(), re.M))
    command(w, n, "connector", "add", "db", "postgresql", "url=" + db.url("export"), "filter=#")
    publish_acked(connected(n), "a", "one")
    assert_trial(w, n, "db", 0, "may insert")
    until(lambda: db.received() == [("a", "one")])


def fail_over(w, keep, restarts=False):
    """The standby lacks the second hundred of 300 messages."""
    n, primary = connect_node(w), Postgres(w)
    standby, p = Postgres(w, primary), connected(n)
    command(w, n, "connector", "add", "db", "postgresql", "filter=a",
            "url=postgresql://app@127.0.0.1:%d,127.0.0.1:%d/iot" % (primary.port, standby.port))
    command(w, n, "queue", "set", "connector.db", "keep=" + keep)
    for first, db in [(0, standby), (100, primary)]:
        publish_all(p, "a", numbers(100, first))
        wait_backlog(n, "connector.db", 0)
        until(lambda db=db, first=first: len(db.received()) == first + 100)
        db.stop()
    if restarts:
        n.host.kill()
        n.host.start()
    standby.start()
    standby.sql("SELECT pg_promote()")
    publish_all(p, "a", numbers(100, 200))
    wait_backlog(n, "connector.db", 0)
    return n, [body for _, body in standby.received()]


def test_gap_in_a_promoted_standby_is_filled(w):
    for restarts in False, True:
        n, rows = fail_over(w, "1h", restarts)
        assert rows == numbers(300) and not any("gap" in h for h in wait_state(n, "db", "running")["hosts"])


def test_gap_without_kept_messages_is_reported(w):
    n, rows = fail_over(w, "0")
    assert rows == numbers(100) + numbers(100, 200)
    wait_for_status(w, n, "connector db has a gap: the messages at the positions 101 to 200 are missing")


def test_dead_letters_and_removed_messages_are_no_gap(w):
    n, db = connect_node(w), Postgres(w)
    command(w, n, "connector", "add", "db", *db.keys, "filter=a", "payload=jsonb")
    command(w, n, "queue", "set", "connector.db", "keep=1h")
    p = connected(n)
    for i, verb in enumerate(["info", "skip", "purge"]):
        command(w, n, "connector", "set", "db", "disabled=true")
        publish_acked(p, "a", '"%s"' % verb)
        command(w, n, "--yes", "queue", verb, "connector.db")
        command(w, n, "connector", "set", "db", "disabled=")
        publish_all(p, "a", [str(i), "bad"])
        until(lambda i=i: db.sql("SELECT seq FROM bilrost_position") == "%d\n" % (3 * i + 3))
        wait_backlog(n, "connector.db", 0)
        assert_trial(w, n, "db", 0, "may insert")
        assert "has a gap" not in command(w, n, "status")
    assert db.sql("SELECT payload FROM mqtt_messages ORDER BY id").split() == ['"info"', "0", "1", "2"]


def test_messages_in_another_table_are_no_gap(w):
    n, db = connect_node(w), Postgres(w)
    command(w, n, "connector", "add", "db", *db.keys, "filter=a")
    command(w, n, "queue", "set", "connector.db", "keep=1h")
    for i, table in enumerate(["", "other", ""]):
        command(w, n, "connector", "set", "db", "table=" + table)
        publish_acked(connected(n), "a", str(i))
        wait_backlog(n, "connector.db", 0)
    assert db.received() == [("a", "0"), ("a", "2")]


def check_pool(w, mode):
    n, db, port = connect_node(w), Postgres(w), free_port()
    with open(db.dir + "/pool.ini", "w") as f:
        f.write("[databases]\niot = host=127.0.0.1 port=%d user=app\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = %d\n"
                "unix_socket_dir =\nauth_type = any\npool_mode = %s\ndefault_pool_size = 1\n" % (db.port, port, mode))
    w.server(db.dir + "/pool.log", "/usr/sbin/pgbouncer", db.dir + "/pool.ini", **db.owner)
    url = "postgresql://app@127.0.0.1:%d/iot" % port
    db.sql("ALTER ROLE app SET synchronous_commit = off")
    before = retry(lambda: db.sql("SHOW ALL", url=url))
    command(w, n, "connector", "add", "db", "postgresql", "url=" + url, "filter=a", "payload=jsonb")
    for body in "1", "bad", "0", "2":
        publish_acked(connected(n), "a", body)
        wait_backlog(n, "connector.db", 0)
    assert_trial(w, n, "db", 0, "may insert")
    assert db.sql("SHOW ALL", url=url) == before and db.sql("SELECT payload FROM mqtt_messages").split() == ["1", "0", "2"]


def test_pooled_connection_keeps_its_settings(w):
    check_pool(w, "transaction")


def test_pool_in_statement_mode_gets_rows(w):
    check_pool(w, "statement")
