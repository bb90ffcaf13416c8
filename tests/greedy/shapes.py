"""Identifiers, topics, filters and packets in the sizes of a plan.  SPDX-License-Identifier: Apache-2.0"""
import random
import struct

from mqtt import CONNECT, PUBLISH, SUBSCRIBE, UNSUBSCRIBE, props, text, varint
from testbed import GREEDY_TENANT, client_token

OVERLAP_LEVELS = 14  # each is a name or a wildcard, which gives more filters than a session may have
TOPIC_LENGTH_MAX = 4096
SUBSCRIPTION_IDENTIFIER, SESSION_EXPIRY, WILL_DELAY, REQUEST_RESPONSE_INFORMATION, USER_PROPERTY = 0x0B, 0x11, 0x18, 0x19, 0x26


def packet(kind, flags, body):
    return bytes([kind << 4 | flags]) + varint(len(body)) + body


class Shapes:
    """All names begin with `prefix`, so that the messages of one pass do not reach the sessions of another."""

    def __init__(self, plan, prefix):
        self.plan, self.prefix = plan, prefix
        self.payload = random.Random(plan.seed).randbytes(plan.payload)  # the stores would compress a pattern
        self.user = "u" * plan.user_length
        self.token = client_token(GREEDY_TENANT, self.user)
        self.user_properties = [(USER_PROPERTY, ("k", "v" * plan.property_length))] * plan.properties
        self.message_properties = self.properties(self.user_properties)
        self.will_properties = self.properties([(WILL_DELAY, 3600)] * plan.delays_wills + self.user_properties)

    def properties(self, pairs):
        return props(pairs) if self.plan.version == 5 else b""

    def identifier(self, role, number):
        """Long names differ only at their end, where a comparison finds it last."""
        return ("%s%s%d" % (self.prefix, role, number)).rjust(self.plan.id_length, "i")

    def session_name(self, number):
        """What the API calls the session of a subscriber."""
        identifier = self.identifier("s", number)
        return self.user + "/" + identifier if "SessionPerUser" in self.plan.tenant else identifier

    def branch(self, owner, number, overlap_levels):
        """All levels of a topic or filter but the last one."""
        plan = self.plan
        if plan.overlap:
            levels = [self.prefix, *overlap_levels]
        else:
            levels = [self.prefix, "%04d.%05d" % (0 if plan.has_common_filters else owner, number)]
        levels += ["" if plan.has_empty_levels else "d"] * (plan.depth - 1 - len(levels))

        # The last level and the name of a group must fit too.
        length = min(plan.topic_length, TOPIC_LENGTH_MAX - 24 - plan.group_length)
        levels[0] = levels[0].ljust(length - len("/".join(levels[1:])), "t")
        return "/".join(levels)

    def filter(self, owner, number):
        plan = self.plan
        levels = ["+" if number >> bit & 1 else "a" for bit in range(OVERLAP_LEVELS)]
        ordinary = self.branch(owner, number, levels) + "/+"
        if not plan.groups:
            return ordinary
        return "%s/%s/%s" % (plan.share, str(number % plan.groups).rjust(plan.group_length, "g"), ordinary)

    def filters(self, owner):
        return [self.filter(owner, number) for number in range(self.plan.filters)]

    def topic(self, number):
        """A topic that a filter matches."""
        plan = self.plan
        branch = self.branch(number % plan.subscribers, number % plan.filters, ["a"] * OVERLAP_LEVELS)
        return "%s/%d" % (branch, number if plan.has_unique_topics else 0)

    def connect(self, identifier, is_persistent=False, will_topic=None, password=None, is_plain=False):
        plan = self.plan
        flags, tail = 0xC0 if is_persistent else 0xC2, text(identifier)
        if will_topic:
            flags |= 4 | plan.qos << 3 | plan.retained << 5
            tail += self.will_properties + text(will_topic) + text(b"w" * plan.will_length)

        pairs = [(SESSION_EXPIRY, 3600 * is_persistent), (REQUEST_RESPONSE_INFORMATION, 1)]
        if not is_plain:
            pairs += self.user_properties
        head = text("MQIsdp" if plan.version == 3 else "MQTT") + bytes([plan.version, flags, 0, 0]) + self.properties(pairs)
        return packet(CONNECT, 0, head + tail + text("token") + text(password or self.token))

    def subscribe(self, filters):
        pairs = [(SUBSCRIPTION_IDENTIFIER, 1)] * self.plan.has_identifiers + self.user_properties
        options = bytes([self.plan.qos])
        return packet(SUBSCRIBE, 2, b"\0\1" + self.properties(pairs) + b"".join(text(f) + options for f in filters))

    def unsubscribe(self, filters):
        return packet(UNSUBSCRIBE, 2, b"\0\1" + self.properties([]) + b"".join(map(text, filters)))

    def publish(self, number, qos):
        identifier = struct.pack(">H", number % 65535 + 1) if qos else b""
        return packet(PUBLISH, qos << 1 | self.plan.retained, text(self.topic(number)) + identifier + self.message_properties + self.payload)
