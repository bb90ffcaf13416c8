"""What a single broker delivers, by MQTT 5 and docs/DIFFERENCES.md.  SPDX-License-Identifier: Apache-2.0

The model has no network and no time. Each method is one packet of a client; take() then returns the messages for a client."""
from collections import namedtuple

NO_LOCAL, RETAIN_AS_PUBLISHED = 4, 8  # bits of the subscription options
RETAINED_IF_NEW, RETAINED_NEVER = 1, 2  # values of Retain Handling

Message = namedtuple("Message", "topic payload qos retain")


def matches(topic_filter, topic):
    levels = topic.split("/")
    for i, level in enumerate(topic_filter.split("/")):
        if level == "#":
            return True
        if i == len(levels) or level not in ("+", levels[i]):
            return False
    return i + 1 == len(levels)


class Session:
    def __init__(self):
        self.subscriptions = {}  # filter: options
        self.queue = []
        self.will = None
        self.is_connected = self.is_persistent = False


class Broker:
    def __init__(self):
        self.sessions = {}
        self.retained = {}  # topic: (message, its publisher)

    def connect(self, client, is_clean, is_persistent, will=None):
        """Returns Session Present. A takeover publishes the will of the old connection first."""
        if client in self.sessions and self.sessions[client].is_connected:
            self.close(client)
        if is_clean:
            self.sessions.pop(client, None)
        is_present = client in self.sessions
        session = self.sessions.setdefault(client, Session())
        session.is_connected, session.is_persistent, session.will = True, is_persistent, will
        return is_present

    def close(self, client):
        """The connection ends without DISCONNECT."""
        session = self.sessions[client]
        will, session.will, session.is_connected = session.will, None, False
        if not session.is_persistent:
            del self.sessions[client]
        if will:
            self.publish(client, will)

    def disconnect(self, client):
        self.sessions[client].will = None
        self.close(client)

    def subscribe(self, client, topic_filter, options):
        session = self.sessions[client]
        is_new = topic_filter not in session.subscriptions
        session.subscriptions[topic_filter] = options
        if options >> 4 == RETAINED_NEVER or (options >> 4 == RETAINED_IF_NEW and not is_new):
            return
        for message, publisher in self.retained.values():
            if matches(topic_filter, message.topic) and not (options & NO_LOCAL and publisher == client):
                session.queue.append(message._replace(qos=min(message.qos, options & 3)))

    def unsubscribe(self, client, topic_filter):
        self.sessions[client].subscriptions.pop(topic_filter, None)

    def publish(self, client, message):
        if message.retain and message.payload:
            self.retained[message.topic] = (message, client)
        elif message.retain:
            self.retained.pop(message.topic, None)
        for name, session in self.sessions.items():
            matched = [options for topic_filter, options in session.subscriptions.items()
                       if matches(topic_filter, message.topic) and not (options & NO_LOCAL and name == client)]
            if matched:  # one copy, with the highest QoS
                session.queue.append(message._replace(qos=min(message.qos, max(options & 3 for options in matched)),
                                                      retain=message.retain and any(o & RETAIN_AS_PUBLISHED for o in matched)))

    def take(self, client):
        session = self.sessions[client]
        messages, session.queue = session.queue, []
        return messages
