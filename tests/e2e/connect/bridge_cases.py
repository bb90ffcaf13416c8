"""The bridge, with mosquitto and with other clusters.  SPDX-License-Identifier: Apache-2.0"""
import os
import subprocess
import time

from api import api_get
from case_runner import slow
from certificates import issue_certificate, make_authority
from clients import connected, publish_acked, subscribed
from clusters import ready_cluster, wait_replicated
from connectors import Host, assert_trial, command, connect_node, dead_letters, reader, take, wait_backlog, wait_state
from ctl import ctl, ctl_path
from mqtt import PUBLISH
from ports import free_port
from queues import numbers, publish_all
from targets import Mosquitto
from waiting import assert_equal, retry, until


def bridge(w, n, name, *keys):
    """Returns when the bridge has subscribed."""
    state = subscribed(n, "state/" + name, 1)
    command(w, n, "connector", "add", name, *keys, "stateTopic=state/" + name)
    while state.message()[1] != "1":
        pass
    state.disconnect()


def messages(c, count):
    return [c.message() for _ in range(count)]


def test_bridge_maps_topics_in_both_directions(w):
    n, far = connect_node(w), Mosquitto(w)
    for protocol in ("5", "3.1.1"):
        prefix = protocol[0]
        bridge(w, n, "b" + prefix, *far.keys, "protocol=" + protocol, "rule=# both 2 L%s/ R%s/" % (prefix, prefix),
               'rule=# out 1 E%s/ ""' % prefix)
        here, there = subscribed(n, "L%s/#" % prefix, 2 | 8), subscribed(far, "R%s/#" % prefix, 2 | 8)
        for source, target, (a, b) in [(connected(n), there, "LR"), (connected(far), here, "RL")]:
            own = here if target is there else there
            for qos in (0, 1, 2):
                source.publish("%s%s/x" % (a, prefix), str(qos), qos, retain=qos == 1, p=[(0x26, ("k", "v")), (0x02, 600)])
                p = target.expect(PUBLISH)
                assert (p.topic, p.payload.decode(), p.qos, p.retain) == ("%s%s/x" % (b, prefix), str(qos), qos, qos == 1)
                assert protocol != "5" or (p.user()["k"] == "v" and 500 < p.prop(0x02) <= 600)
                assert own.message()[1] == str(qos)
        publish_acked(connected(n), "E%s/" % prefix, "no topic is left")
        assert dead_letters(n, 1) == [("E%s/" % prefix, b"no topic is left", "the rule gives no valid topic")]
        wait_backlog(n, "connector.b" + prefix, 0)
        here.nothing()
        there.nothing()
    assert_trial(w, n, "b5", 0, "the login works with MQTT 5")
    state = subscribed(n, "state/b5", 1)
    n.host.stop()
    assert messages(state, 2) == [("state/b5", "1"), ("state/b5", "0")]


def test_bridge_keeps_retained_messages_over_an_outage(w):
    """mosquitto sends all of them at each connection, and misses one that was cleared meanwhile."""
    n, far = connect_node(w), Mosquitto(w)
    connected(far).publish("in/r", "old", 1, retain=True)
    here, p = subscribed(n, "in/#", 1), connected(n)
    bridge(w, n, "b", *far.keys, "rule=out/#", "rule=in/# in")
    assert here.message() == ("in/r", "old")
    for topic in ("out/kept", "out/cleared"):
        p.publish(topic, "x", 1, retain=True)
    wait_backlog(n, "connector.b", 0)
    far.stop()
    p.publish("out/cleared", "", 1, retain=True)
    far.start()
    wait_backlog(n, "connector.b", 0)
    n.host.kill()
    publish_acked(connected(far), "in/1", "while no host runs")
    n.host.start()
    assert here.message() == ("in/1", "while no host runs")
    there = subscribed(far, "out/#", 1)
    assert there.message() == ("out/kept", "x")
    publish_acked(connected(far), "in/1", "last")
    assert here.message() == ("in/1", "last")
    there.nothing()


def test_ring_of_bridges_does_not_loop(w):
    nodes = [connect_node(w) for _ in range(3)]
    for i, n in enumerate(nodes):
        bridge(w, n, "next", "mqtt", "url=mqtt://127.0.0.1:%d" % nodes[(i + 1) % 3].port, "rule=ring/# both")
    watchers = [subscribed(n, "ring/#", 1) for n in nodes]
    publish_acked(connected(nodes[0]), "ring/1", "once around in each direction")
    for c, count in zip(watchers, (3, 2, 2)):
        messages(c, count)
    for n, c in zip(nodes, watchers):
        wait_backlog(n, "connector.next", 0)
        c.nothing()


@slow("takes about 15 s")
def test_bridge_joins_two_clusters(w):
    """One host runs the bridge, and goes on with the next address when a node of the other cluster dies."""
    here, there = ready_cluster(w, 3), ready_cluster(w, 3)
    wait_replicated(here)
    wait_replicated(there)
    hosts = {name: Host(w, n, name) for name, n in zip("abc", here)}
    command(w, here[0], "queue", "add", "got", "down/#", "singleReader=true")
    command(w, there[1], "queue", "add", "got", "up/#", "singleReader=true")
    bridge(w, here[0], "b", "mqtt", *("url=mqtt://127.0.0.1:%d" % n.port for n in there), "rule=up/# out 2", "rule=down/# in")
    until(lambda: sorted(h["state"] for h in api_get(here[0].api, "/connector", name="b")["hosts"]) == ["running", "standby", "standby"])
    ends = [(here[0], "up/1", there[1]), (there[1], "down/1", here[0])]
    for source, topic, target in ends:
        assert publish_all(connected(source), topic, numbers(500)) == [0] * 500
        c = reader(target, "got")
        assert [p.payload.decode() for p in take(c, 500)] == numbers(500)
        wait_backlog(target, "got", 0)
        c.disconnect(wait=True)
    there[0].kill()
    hosts[wait_state(here[0], "b", "running")["host"]].kill()
    for source, topic, target in ends:
        for body in numbers(100, 500):
            retry(lambda source=source, topic=topic, body=body: publish_acked(connected(source), topic, body))
        c, seen = retry(lambda target=target: reader(target, "got")), {}
        while "599" not in seen:
            seen[take(c, 1)[0].payload.decode()] = True
        assert [x for x in seen if int(x) >= 500] == numbers(100, 500)


def test_mosquitto_bridges_are_converted(w):
    n, port = connect_node(w), free_port()
    ca = make_authority(w, n.dir, "ca")
    server, own = issue_certificate(w, n.dir, ca, "server"), issue_certificate(w, n.dir, ca, "edge")
    far = Mosquitto(w, "listener %d 127.0.0.1" % port, "cafile " + ca[0], "certfile " + server[0], "keyfile " + server[1],
                    "require_certificate true")
    conf = n.file("mosquitto.conf", "listener 1883\nconnection my cloud\naddress localhost:%d\ntopic # out 1 up/ it's/\n"
                  "topic cmd in 1\nremote_clientid edge\nremote_username ann\nremote_password hunter2\nbridge_cafile %s\n"
                  "bridge_certfile %s\nbridge_keyfile %s\ncleansession false\nround_robin true\nbridge_max_topic_alias 5\n"
                  % (port, ca[0], *own))
    script = command(w, n, "connector", "convert", conf)
    assert "hunter2" not in script and "# round_robin: not converted" in script
    assert "# bridge_max_topic_alias: not converted" in script
    n.file("my_cloud.password", "hunter2\n")
    state = subscribed(n, "$SYS/broker/connection/edge/state", 1)
    subprocess.run(["sh", "-ec", 'bilrostctl() { "$0" -H "$API" "$@"; }\n' + script, ctl_path(w)], check=True, capture_output=True,
                   env={"API": "unix:" + os.path.join(n.dir, "api.sock")})
    there = subscribed(far, "it's/#", 1)
    publish_acked(connected(n), "up/1", "hello")
    assert there.message() == ("it's/1", "hello")
    while state.message()[1] != "1":
        pass
    assert ctl(w, n, "connector", "convert", n.file("empty.conf", "listener 1883\n"))[0] != 0

    for keys, why in [(["caFile=" + n.file("empty.pem", "")], "empty.pem"), (["caFile=ca.crt", "serverName=other"], "mismatch")]:
        command(w, n, "connector", "set", "my_cloud", *keys)
        wait_state(n, "my_cloud", "paused", why)


def test_converter_reads_comments_as_mosquitto_does(w):
    n = w.node()
    lines = ["connection site", "address a:1 b:2", "cleansession false", "try_private 0", "keepalive_interval 9", "notifications false",
             "topic # in", "topic a/# out 1 L/ R/"]

    def convert(*more, end=""):
        return ctl(w, n, "connector", "convert", n.file("m.conf", "".join(x + end + "\n" for x in lines + list(more))))
    assert convert(end="\t# “the” office") == convert() and "cleanSession='false'" in convert()[1]
    assert all(x in convert("remote_username ann #1")[1] for x in ("user='ann #1'", "# remote_username: as in mosquitto"))
    assert "m.conf:9: the value must be true or false" in convert("cleansession no")[2]


@slow("waits for the return")
def test_bridge_returns_to_its_main_broker(w):
    n, main, spare = connect_node(w), Mosquitto(w).record("up"), Mosquitto(w).record("up")
    main.stop()
    bridge(w, n, "b", *main.keys, spare.url, "rule=up out 2", "rule=down in")
    main.start()
    p, here, sent = connected(n), subscribed(n, "down", 1), []

    def is_back():
        sent.extend(numbers(20, len(sent)))
        publish_all(p, "up", sent[-20:])
        return main.received()
    until(is_back)
    retry(lambda: assert_equal([body for _, body in spare.received() + main.received()], sent))
    publish_acked(connected(main), "down", "x")
    assert here.message() == ("down", "x")


def test_bridge_uses_websocket_and_a_rate(w):
    n, far = connect_node(w), w.node()
    port = far.add_listener("ws")
    there = subscribed(far.start().wait_ready(), "a", 1)
    bridge(w, n, "b", "mqtt", "url=ws://127.0.0.1:%d/mqtt" % port, "rule=a", "maxRate=100")
    began = time.monotonic()
    publish_all(connected(n), "a", numbers(102))
    assert_equal([payload for _, payload in messages(there, 102)], numbers(102))
    assert time.monotonic() - began >= 1
