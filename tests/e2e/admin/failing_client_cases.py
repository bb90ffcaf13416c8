"""Clients that keep failing raise an alarm, and the noise of a public port does not.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import itertools
import resource
import socket
import ssl
import time

from accounts import account_cluster, assert_refused
from alarms import alarms_of, scraped_alarms, wait_alarms
from api import api_get, wait_detached, with_api
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from connectors import command, queue_node
from ctl import checked_output, ctl
from deadlines import DEADLINE
from disks import cluster_with_disks, delay_disk
from mqtt import PUBACK, PUBLISH, Client, Closed
from queues import numbers, publish_all
from waiting import until

NOISE_SECONDS = 25  # well above the 15 s after which failures last


def repeat_until_alarms(n, ids, *actions):
    """Returns the alarms with these identifiers; there must be no others."""
    end = time.monotonic() + DEADLINE
    while not set(ids) <= set(found := alarms_of(n)):
        assert time.monotonic() < end, found
        for action in actions:
            action()
        time.sleep(0.5)
    return wait_alarms(n, *ids)


def test_discarded_publish_of_mqtt_3_raises_an_alarm_at_once(w):
    (n,) = account_cluster(w, 1)
    checked_output(ctl(w, n, "user", "add", "ann", stdin="password-of-ann\n"))
    command(w, n, "user", "rules", "ann", "write up/#")
    device = Client(n.port, 4)
    device.connect("pump", user="ann", password="password-of-ann")
    device.publish("down/\u202e", "lost", 1)

    (alarm,) = wait_alarms(n, "publishes_discarded")
    assert alarm["name"] == "discard_denied" and "client pump, user ann, address 127.0.0.1, topic " in alarm["what"], alarm
    assert "\u202e" not in alarm["what"]
    until(lambda: scraped_alarms(n.dir) == {"publishes_discarded": "warning"})


def test_retained_limit_of_mqtt_3_raises_an_alarm(w):
    n = queue_node(w, config="tenants : { default : { maxRetained = 1; }; };\n")
    device, counter = Client(n.port, 4), itertools.count()
    device.connect("device")
    (alarm,) = repeat_until_alarms(n, ["publishes_discarded"], lambda: device.publish("state/%d" % next(counter), "x", 1, retain=True))
    assert "maxRetained" in alarm["do"]


@slow("failures must last, and then end")
def test_lasting_refusals_raise_alarms_that_end(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "jobs/#", "maxBytes=100KB")
    camera, reader = connected(n, "camera"), connected(n, "reader")

    def break_protocol():
        c = connected(n, "buggy")
        c.send(PUBLISH, 6, b"\0\1t")  # QoS 3
        c.closed()
    large, invalid, broken = repeat_until_alarms(n, ["publishes_refused", "subscriptions_refused", "protocol_errors"], break_protocol,
                                                 lambda: camera.publish("jobs/1", "x" * 200_000, 1), lambda: reader.subscribe(("$queue/", 1)))
    assert "client camera" in large["what"] and "queue $queue/jobs" in large["what"] and "maxBytes" in large["do"], large
    assert "client reader" in invalid["what"] and "client buggy" in broken["what"]
    wait_alarms(n)


@slow("failures must last")
def test_message_that_ends_each_connection_raises_an_alarm(w):
    n = queue_node(w, data=True)
    for name in "blind", "slow":
        subscribed(n, "down", 1, name, **PERSISTENT).disconnect(wait=True)
    publish_all(connected(n), "down", numbers(500))

    def visit(name, acknowledges):
        device = connected(n, name, **PERSISTENT)
        device.acks = False
        first = device.expect(PUBLISH)
        if acknowledges:
            device.send(PUBACK, 0, first.pid.to_bytes(2))
        device.s.shutdown(socket.SHUT_WR)
        wait_detached(n.api, name)
        return first.payload

    (alarm,) = repeat_until_alarms(n, ["deliveries_fail"], lambda: visit("blind", False), lambda: visit("slow", True))
    assert "client blind" in alarm["what"] and "queue show" in alarm["do"], alarm
    assert visit("blind", False) == b"0"

@slow("failures must last")
def test_exhausted_descriptors_raise_an_alarm(w):
    n = w.node()
    n.api = with_api(n)
    n.wrapper = ["prlimit", "--nofile=200"]
    n.start().wait_ready()
    assert resource.prlimit(n.process.pid, resource.RLIMIT_NOFILE)[0] == 200
    held = []

    def connect_many():
        for _ in range(100):
            with contextlib.suppress(Closed, OSError):
                held.append(connected(n))
    (alarm,) = repeat_until_alarms(n, ["connections_fail"], connect_many)
    assert alarm["level"] == "critical" and "LimitNOFILE" in alarm["do"], alarm


@slow("failures must last")
def test_noise_raises_no_alarm_but_a_fleet_does(w):
    (n,) = account_cluster(w, 1)
    counter = itertools.count()

    def send(data):
        with socket.create_connection(("127.0.0.1", n.port)) as s:
            s.sendall(data)

    def attempt(cid):
        c = Client(n.port, 5)
        c.connect(cid, user="ann", password="old", ok=False)
        assert c.connect_result() in (0x86, 0x9F)

    end = time.monotonic() + NOISE_SECONDS
    while time.monotonic() < end:
        send(b"")
        send(b"GET / HTTP/1.1\r\n\r\n")
        assert_refused(n, None, None, 0x87, cid="scanner-%d" % next(counter))
        attempt("forgotten")
        assert not alarms_of(n)

    (alarm,) = repeat_until_alarms(n, ["logins_refused"], lambda: [attempt("device-%d" % i) for i in range(4)])
    assert "the credentials are wrong" in alarm["what"] and "user ann" in alarm["what"], alarm


@slow("failures must last")
def test_connect_that_gets_no_answer_raises_an_alarm(w):
    """The device gives up long before the node does."""
    nodes = cluster_with_disks(w)
    try:
        for n in nodes:
            delay_disk(n, "sync", 10 ** 9)
        for _ in range(5):
            c = Client(nodes[0].port, 4)
            c.connect("impatient", clean=False, ok=False)
            time.sleep(6)
            c.drop()
    finally:
        for n in nodes:
            delay_disk(n, "sync", 0)
    until(lambda: "connect_unavailable" in api_get(nodes[0].api, "/status")["failingClients"])


@slow("failures must last")
def test_unexpected_proxy_header_raises_an_alarm(w):
    n = queue_node(w)

    def connect_through_proxy():
        with socket.create_connection(("127.0.0.1", n.port)) as s:
            s.sendall(b"PROXY TCP4 192.0.2.1 192.0.2.2 4711 1883\r\n")
    (alarm,) = repeat_until_alarms(n, ["connections_refused"], connect_through_proxy)
    assert alarm["name"] == "connect_proxy" and "proxyFrom" in alarm["do"], alarm


@slow("failures must last")
def test_rejected_certificate_raises_an_alarm(w):
    n = w.node()
    n.api = with_api(n)
    port = n.add_listener("tls", 'certFile = "%s"; keyFile = "%s";' % n.certificate())
    n.start().wait_ready()
    context = ssl.create_default_context()

    def distrust():
        for host in 2, 3, 4:
            raw = socket.create_connection(("127.0.0.1", port), source_address=("127.0.0.%d" % host, 0))
            with contextlib.suppress(ssl.SSLCertVerificationError), raw:
                context.wrap_socket(raw, server_hostname="localhost")
    (alarm,) = repeat_until_alarms(n, ["connections_refused"], distrust)
    assert alarm["name"] == "connect_certificate", alarm
