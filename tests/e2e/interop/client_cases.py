"""Common clients with one node.  SPDX-License-Identifier: Apache-2.0"""
import json
import random
import subprocess
import time

import paho.mqtt.client as paho

from case_runner import slow
from deadlines import DEADLINE
from mqtt import Client
from names import topic
from other_programs import node_with_all_listeners, with_mqttjs

MQTTJS = """
const mqtt = require('mqtt'), fs = require('fs');
const c = mqtt.connect('%s', {protocolVersion: %d, clientId: 'js-%d', ca: %s});
const t = '%s', got = [];
c.on('connect', () => c.subscribe({[t]: {qos: 2}}, () => { for (let i = 0; i < 30; i++) c.publish(t, 'm' + i, {qos: i %% 3}); }));
c.on('message', (topic, m) => { got.push(m.toString()); if (got.length === 30) { console.log(JSON.stringify(got)); c.end(); } });
c.on('error', e => { console.error(e); process.exit(1); });
setTimeout(() => { console.error('only ' + got.length); process.exit(2); }, 60000).unref();
"""


def test_mosquitto_pub_and_sub(w):
    for v in ("mqttv31", "mqttv311", "mqttv5"):
        for q in "012":
            t = topic("mosq")
            sub = w.spawn("stdbuf", "-oL", "mosquitto_sub", "-p", "@PORT@", "-V", v, "-q", q, "-t", t, "-C", "3", "-d", "-W", "60")
            while True:  # -d reports the subscription (line by line with stdbuf)
                line = sub.stdout.readline()
                assert line, "mosquitto_sub ended"
                if line.startswith("Subscribed"):
                    break
            w.tool("mosquitto_pub", "-p", "@PORT@", "-V", v, "-q", q, "-t", t, "-l", stdin="one\ntwo\nthree\n")
            out = sub.stdout.read()  # wait until it ends: -C and -W end it
            assert [x for x in out.split("\n") if x in ("one", "two", "three")] == ["one", "two", "three"], out


def test_mosquitto_rr(w):
    t = topic("rr")
    s = Client(w.port, 5)
    s.connect()
    s.subscribe((t, 1))
    rr = w.spawn("mosquitto_rr", "-p", "@PORT@", "-V", "mqttv5", "-t", t, "-e", t + "/re", "-m", "ask", "-W", "60")
    m = s.expect(3)
    assert m.prop(0x08) == t + "/re"
    s.publish(m.prop(0x08), "answer", 1)
    out, _ = rr.communicate(timeout=2 * DEADLINE)
    assert "answer" in out, out


def test_paho(w):
    ports, crt = node_with_all_listeners(w)
    for way, port in ports.items():
        for version in (paho.MQTTv31, paho.MQTTv311, paho.MQTTv5):
            t, got = topic("paho"), []
            cid = "paho-%d" % random.getrandbits(30)
            transport = "websockets" if way in ("ws", "wss") else "tcp"
            c = paho.Client(paho.CallbackAPIVersion.VERSION2, cid, protocol=version, transport=transport)
            if way in ("mqtts", "wss"):
                c.tls_set(crt)
            c.on_connect = lambda c, *_: c.subscribe(t, 2)
            c.on_subscribe = lambda c, *_: [c.publish(t, "m%d" % i, i % 3) for i in range(30)]
            c.on_message = lambda c, u, m: (got.append(m.payload.decode()), len(got) == 30 and c.disconnect())
            c.connect("localhost", port)
            end = time.monotonic() + DEADLINE
            while time.monotonic() < end:
                if c.loop(0.1) != 0:
                    break
            assert sorted(got) == sorted("m%d" % i for i in range(30)), (way, version, got)


@slow("starts Node.js many times")
def test_mqttjs(w):
    path = with_mqttjs(w)
    ports, crt = node_with_all_listeners(w)
    for way, port in ports.items():
        url = "%s://localhost:%d%s" % (way, port, "/mqtt" if way in ("ws", "wss") else "")
        ca = "fs.readFileSync('%s')" % crt if way in ("mqtts", "wss") else "undefined"
        for v in (4, 5):
            t = topic("js")
            r = subprocess.run(["env", path, "node", "-e", MQTTJS % (url, v, random.getrandbits(30), ca, t)], capture_output=True, text=True,
                               timeout=2 * DEADLINE, check=False)
            assert r.returncode == 0, (way, v, r.stderr)
            assert len(json.loads(r.stdout)) == 30
