"""The connector for PostgreSQL.  SPDX-License-Identifier: Apache-2.0"""
import json

from case_runner import slow
from clients import connected, publish_acked
from connectors import assert_trial, command, connect_node, dead_letters, wait_backlog, wait_state
from queues import numbers, publish_all
from targets import Postgres
from waiting import until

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
    publish_acked(connected(n), "a", "one")
    wait_backlog(n, "connector.db", 0)
    wait_state(n, "db", "running", "does not answer")
    assert db.received() == [("a", "one")]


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
