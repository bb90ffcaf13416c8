"""Connects to one node of the cluster, and to the next one after each failure.  SPDX-License-Identifier: Apache-2.0"""
import itertools
import logging
import os
import ssl
import sys
from collections.abc import Callable
from urllib.parse import urlsplit

from paho.mqtt.client import Client, ConnectFlags, DisconnectFlags, MQTTv5
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode

KEEP_ALIVE_SECONDS = 10
SESSION_EXPIRY_SECONDS = 24 * 3600
LOGIN_REFUSED = (0x86, 0x87)  # Bad User Name or Password, Not authorized
SESSION_TAKEN_OVER = 0x8E


def new_client() -> Client:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")

    client = Client(CallbackAPIVersion.VERSION2, os.environ["MQTT_CLIENT_ID"], protocol=MQTTv5, manual_ack=True)
    client.tls_set_context(ssl.create_default_context(cafile=os.environ.get("MQTT_CA_FILE")))
    client.username_pw_set(os.environ["MQTT_USER"], os.environ["MQTT_PASSWORD"])
    client.reconnect_delay_set(1, 8)
    return client


def start(client: Client, on_connected: Callable[[], object] = lambda: None) -> None:
    """Starts the network thread. Messages can arrive at once, so set on_message first."""
    nodes = itertools.cycle(urlsplit("//" + node.strip()) for node in os.environ["MQTT_HOSTS"].split(","))
    session = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
    session.SessionExpiryInterval = SESSION_EXPIRY_SECONDS

    is_next_node_chosen = False

    # paho-mqtt reconnects by itself, but knows only one host.
    def choose_next_node() -> None:
        nonlocal is_next_node_chosen
        is_next_node_chosen = True
        node = next(nodes)
        client.connect_async(node.hostname or "", node.port or 8883, KEEP_ALIVE_SECONDS,
                             clean_start=False, properties=session)

    def on_pre_connect(_client: Client, _data: None) -> None:
        nonlocal is_next_node_chosen
        is_next_node_chosen = False

    def on_connect(_client: Client, _data: None, _flags: ConnectFlags, reason: ReasonCode, _more: object) -> None:
        logging.info("connecting to %s:%d: %s", client.host, client.port, reason)
        if reason.value in LOGIN_REFUSED:
            os._exit(1)  # sys.exit would end only the network thread
        if not reason.is_failure:
            on_connected()

    def on_connect_fail(_client: Client, _data: None) -> None:
        logging.warning("cannot connect to %s:%d: %s", client.host, client.port, sys.exc_info()[1])
        choose_next_node()

    def on_disconnect(_client: Client, _data: None, flags: DisconnectFlags, reason: ReasonCode, _more: object) -> None:
        if reason.value == SESSION_TAKEN_OVER:
            logging.error("another program has the same MQTT_CLIENT_ID")
            os._exit(1)
        if is_next_node_chosen:
            return  # paho-mqtt reports the end of the keep alive twice
        if reason.is_failure or flags.is_disconnect_packet_from_server:
            logging.warning("disconnected from %s:%d: %s", client.host, client.port, reason)
            choose_next_node()

    client.on_pre_connect = on_pre_connect
    client.on_connect = on_connect
    client.on_connect_fail = on_connect_fail
    client.on_disconnect = on_disconnect
    choose_next_node()
    client.loop_start()


def stop(client: Client) -> None:
    """Sends the remaining acknowledgements, and disconnects. The session stays."""
    client.disconnect()
    client.loop_stop()
