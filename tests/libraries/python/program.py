"""paho-mqtt.  SPDX-License-Identifier: Apache-2.0"""
import itertools
import sys
import time
import urllib.parse

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

PUBLISH_INTERVAL_SEC = 0.5


def new_client(version, client_id, is_clean, url):
    if version == "5":
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, protocol=mqtt.MQTTv5)
        properties = Properties(PacketTypes.CONNECT)
        if not is_clean:
            properties.SessionExpiryInterval = 3600
        client.connect_async(url.hostname, url.port, keepalive=10, clean_start=is_clean, properties=properties)
    else:
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, clean_session=is_clean)
        client.connect_async(url.hostname, url.port, keepalive=10)

    client.reconnect_delay_set(1, 8)
    client.on_disconnect = lambda _client, _data, _flags, reason, _properties: print("disconnected:", reason, file=sys.stderr)
    return client


def publish_forever(client, client_id, topic, qos):
    for number in itertools.count():
        payload = "%s %d" % (client_id, number)
        try:
            client.publish(topic, payload, qos).wait_for_publish()
            print(payload, flush=True)
        except RuntimeError as error:
            print("publish %d: %s" % (number, error), file=sys.stderr)
        time.sleep(PUBLISH_INTERVAL_SEC)


def main():
    role, version, qos, client_id, topic, url = sys.argv[1:]
    client = new_client(version, client_id, role == "clean", urllib.parse.urlsplit(url))

    if role == "publisher":
        client.loop_start()
        publish_forever(client, client_id, topic, int(qos))
    else:
        client.on_connect = lambda *_: client.subscribe(topic, int(qos))
        client.on_message = lambda _client, _data, message: print(message.payload.decode(), flush=True)
        client.loop_forever()


if __name__ == "__main__":
    main()
