"""Targets that can reject all messages, and have two places for them.  SPDX-License-Identifier: Apache-2.0

Each has: server, one of targets.py; keys(place, filters), for `connector set`; behave(mode); and arrivals(), as (place, payload).
The modes are "good", "rejecting", "failing", and "picky", which fails for the topics that end in /bad."""
import json

from connectors import command
from ctl import checked_output, ctl
from targets import GuardedMosquitto, Kafka, Mosquitto, Postgres, Webhook, pairs_in
from waiting import retry

PLACES = "x", "y"
INVALID_RECORD, POLICY_VIOLATION = 87, 44


def filter_keys(filters):
    return ["filter=" + f for f in filters]


class Http:
    def __init__(self, w):
        self.server, self.mode, self.got = Webhook(w, self.answer), "good", []

    def answer(self, path, request):
        lines = [json.loads(x) for x in request[1].splitlines()]
        is_bad = any(x["topic"].endswith("/bad") for x in lines)
        status = {"good": 204, "rejecting": 422, "failing": 500, "picky": 500 if is_bad else 204}[self.mode]
        self.got.extend([(path[1:], x["payload"]) for x in lines if status == 204])
        return status

    def keys(self, place, filters):
        return ["url=" + self.server.url("/" + place), *filter_keys(filters)]

    def behave(self, mode):
        self.mode = mode

    def arrivals(self):
        return list(self.got)


class Sql:
    def __init__(self, w):
        self.server = Postgres(w)
        self.behave("good")
        for place in PLACES:
            self.server.create(place, payload="text")
            self.server.sql("CREATE TRIGGER judge BEFORE INSERT ON %s FOR EACH ROW EXECUTE FUNCTION judge()" % place)

    def keys(self, place, filters):
        return ["table=" + place, *filter_keys(filters)]

    def behave(self, mode):
        condition = {"good": "false", "picky": "NEW.topic LIKE '%/bad'"}.get(mode, "true")
        self.server.sql("CREATE OR REPLACE FUNCTION judge() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN IF %s THEN RAISE SQLSTATE '%s'; "
                        "END IF; RETURN NEW; END$$" % (condition, "XX000" if mode == "failing" else "23514"))

    def arrivals(self):
        return [(place, x) for place in PLACES for x in self.server.sql("SELECT payload FROM " + place).split()]


class Bridge:
    def __init__(self, w):
        self.server = GuardedMosquitto(w).record("#")
        self.behave("good")

    def keys(self, place, filters):
        return ['rule=%s out 1 "" %s/' % (f, place) for f in filters]

    def behave(self, mode):
        self.server.allow(*{"good": ["#"], "picky": ["+/+/+/good"]}.get(mode, []))

    def arrivals(self):
        return [(topic[0], payload) for topic, payload in self.server.received()]


class Incoming:
    """The target is the cluster, whose access rules reject messages of the server."""

    def __init__(self, w):
        self.w, self.server, self.node = w, Mosquitto(w), None

    def attach(self, nodes):
        self.node = nodes[0]
        for n in nodes:
            n.file("password", "secret\n")
        checked_output(ctl(self.w, self.node, "user", "add", "site", stdin="secret\n"))
        command(self.w, self.node, "queue", "add", "got", *(place + "/#" for place in PLACES))
        with open(self.server.file, "w") as f:
            self.w.server(self.node.dir + "/reader.log", "mosquitto_sub", "-h", "127.0.0.1", "-p", str(self.node.port), "-q", "1", "-v",
                          "-t", "$queue/got", stdout=f)

    def keys(self, place, filters):
        return ["localUser=site", "localPasswordFile=password", *('rule=%s in 1 %s/ ""' % (f, place) for f in filters)]

    def behave(self, mode):
        allowed = {"good": "#", "picky": "+/+/+/good"}.get(mode, "none")
        retry(lambda: command(self.w, self.node, "user", "rules", "site", "write $dead/#\nwrite " + allowed))

    def arrivals(self):
        return [(topic[0], payload) for topic, payload in pairs_in(self.server.file)]


class Records:
    """The mock cannot look at a message, so it fails a number of requests. The places are two clusters."""

    def __init__(self, w):
        self.servers = {place: Kafka(w) for place in PLACES}
        self.server = self.servers[PLACES[0]]

    def keys(self, place, filters):
        self.server = self.servers[place]
        return ["brokers=" + self.server.brokers, *filter_keys(filters)]

    def behave(self, mode):
        errors = {"rejecting": [INVALID_RECORD] * 200, "failing": [POLICY_VIOLATION] * 200, "picky": [INVALID_RECORD] * 20}.get(mode)
        for server in self.servers.values():
            server.tell("clear-errors")
            if errors:
                server.tell("produce-errors " + " ".join(map(str, errors)))

    def arrivals(self):
        return [(place, payload) for place, server in self.servers.items() for _, payload in server.received()]
