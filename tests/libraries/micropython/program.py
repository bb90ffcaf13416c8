"""umqtt.simple on MicroPython. Like most sketches, it survives an OSError and nothing else.  SPDX-License-Identifier: Apache-2.0"""
import sys
import time

from umqtt.simple import MQTTClient

PUBLISH_INTERVAL_SEC = 0.5
RECONNECT_SEC = 1


class Publisher:
    def __init__(self, client_id):
        self.client_id, self.number = client_id, 0

    def run(self, client, topic, qos):
        while True:
            self.number += 1
            payload = "%s %d" % (self.client_id, self.number)
            client.publish(topic, payload, qos=qos)
            print(payload)
            time.sleep(PUBLISH_INTERVAL_SEC)


def receive(client, topic, qos):
    client.set_callback(lambda _topic, payload: print(payload.decode()))
    client.subscribe(topic, qos)
    while True:
        client.wait_msg()


def main():
    role, _version, qos, client_id, topic, urls = sys.argv[1:]
    addresses = [url[len("tcp://"):].split(":") for url in urls.split(",")]
    run = Publisher(client_id).run if role == "publisher" else receive

    while True:
        for host, port in addresses:
            client = MQTTClient(client_id, host, int(port))
            try:
                client.connect(clean_session=role == "clean")
                run(client, topic, int(qos))
            except OSError as error:
                print("disconnected:", error, file=sys.stderr)
            client.sock.close()
            time.sleep(RECONNECT_SEC)


main()
