"""Draws a round from its seed.  SPDX-License-Identifier: Apache-2.0

A round has a subject, which says who acts and which dimensions matter. Two or three dimensions go to their limits, and the
others keep ordinary values. Traits, such as the listener or the QoS, and the order of the steps are drawn independently."""
import copy
import random

from routes import endpoints

MIB = 1 << 20

# The ordinary value of each dimension, and the values that count as its limit. A limit may lie below that of the product:
# a node often refuses the largest value early, and suffers from a smaller one.
SIZES = {
    "subscribers": (3, [1000, 3000]),
    "publishers": (2, [300, 1000]),
    "connections": (2, [40, 300, 1000]),
    "id_length": (16, [1000, 4000, 65000]),
    "user_length": (8, [1000, 30000]),
    "filters": (2, [10000]),
    "topic_length": (0, [800, 4096]),
    "depth": (0, [256]),
    "groups": (0, [1, 300, 10000]),
    "group_length": (4, [1000]),
    "messages": (20, [1000, 60000]),
    "payload": (16, [100000, 500000, 8 * MIB]),
    "properties": (0, [500, 1000, 30000]),
    "property_length": (1, [65535]),
    "will_length": (8, [4096, 65535]),
    "requests": (10, [300, 10000]),
    "repetition": (1, [30, 1000]),
    "volume": (0, [400 * MIB]),
}
SWITCHES = ("overlap", "retained", "slow", "not_reading", "not_finishing", "fragments")

# For each subject: its weight, the dimensions that are always at their limits, and further ones that matter. Repeated ones are likelier.
SUBJECTS = {
    "subscriptions": (5, ["filters"], ["id_length", "topic_length", "depth", "overlap", "groups"]),
    "messages": (3, ["messages"], ["subscribers", "topic_length", "depth", "payload", "properties", "retained", "not_reading"]),
    "logins": (2, ["id_length"], ["user_length", "subscribers", "properties", "property_length", "will_length", "repetition"]),
    "wills": (2, ["publishers"], ["subscribers", "will_length", "retained", "properties", "overlap"]),
    "backlog": (2, ["messages"], ["subscribers", "payload", "groups"]),
    "answers": (4, ["not_reading"], ["volume", "connections"]),
    "unfinished": (3, ["connections", "payload"], ["not_finishing", "not_finishing", "not_finishing", "slow"]),
    "operator": (3, ["requests"], ["connections", "id_length", "topic_length", "depth", "filters", "payload", "properties",
                                   "subscribers", "not_reading"]),
}

MQTT_LISTENERS = ("tcp", "tls", "ws", "wss", "unix", "proxy")
WEBSOCKETS = ("ws", "wss")
ADMIN_PORTS = ("http", "https")

# The units that a stream repeats, with the listeners that understand them. streams.py builds them.
UNIT_LISTENERS = {**dict.fromkeys(["connect", "pingreq", "publish", "publish_qos2", "pubrel", "subscribe", "unsubscribe"], MQTT_LISTENERS),
                  **dict.fromkeys(["ws_ping", "ws_pong", "ws_empty", "upgrade"], WEBSOCKETS),
                  **dict.fromkeys(["console_file", "open_route", "no_request", "wrong_sign_in"], ADMIN_PORTS),
                  "tls_hello": ("tls", "wss", "https"), "proxy_header": ("proxy",)}

# By subject and actor: small units that a node must answer or skip, and large ones that it must collect.
UNITS = {
    ("answers", "client"): ["pingreq", "pingreq", "pingreq", "publish", "publish_qos2", "pubrel", "subscribe", "unsubscribe", "ws_ping"],
    ("answers", "stranger"): ["ws_ping", "ws_ping", "ws_pong", "ws_empty", "console_file", "console_file", "open_route", "no_request",
                              "wrong_sign_in"],
    ("unfinished", "client"): ["publish", "publish", "publish_qos2", "subscribe"],
    ("unfinished", "stranger"): ["connect", "connect", "connect", "upgrade", "tls_hello", "proxy_header", "wrong_sign_in"],
}

# An operator may drain a node or restore a backup, and clients then rightly suffer. These routes must harm nobody else.
TENANT_CHANGES = ("POST /pub", "POST /retain", "PUT /session/inbox", "PUT /sub", "PUT /queue/named", "PUT /ban", "PUT /user")
CLUSTER_CHANGES = ("PUT /role", "PUT /tenant")
LIVE_ROUTES = ("GET /trace", "GET /messages")

TENANT_LIMITS = {"maxMemory": 16 * MIB, "maxQueueBytes": MIB, "maxSessions": 5000, "maxSubscriptions": 40000, "maxRetainedBytes": 32 * MIB}
TENANT_FEATURES = {"responseInformation": '"%c/%u/reply/%c"', "PresenceEnabled": 1, "CopyPerSubscription": 1, "SessionPerUser": 1,
                   "MaxTopicAlias": 65535}


def reading_routes():
    """Without a backup in progress, GET /backup only waits for its timeout."""
    return [method + " " + path for method, path, *_ in endpoints() if method == "GET" and path != "/backup"]


class Plan:
    """Has each dimension and trait as an attribute."""

    def __init__(self, seed):
        chance = random.Random(seed)
        self.seed = seed
        self.subject = chance.choices(list(SUBJECTS), [weight for weight, _, _ in SUBJECTS.values()])[0]
        self.has_stream = self.subject in ("answers", "unfinished")

        self.draw_actor(chance)
        self.draw_dimensions(chance)
        self.draw_traits(chance)
        self.draw_target(chance)
        self.draw_steps(chance)
        self.fit(chance)

        scalable = [name for name in self.extremes if name in SIZES and getattr(self, name) >= 10]
        self.scaled = chance.choice(scalable[:1] + scalable) if scalable else None
        self.draw_fate_of_wills(chance)

    def effective_dimensions(self):
        """All that the steps of the subject use."""
        if self.actor == "stranger":
            return ["slow", "not_reading", "not_finishing", "volume", "connections", "id_length", "properties", "property_length", "fragments"]

        unused = ["requests", "volume", "connections"]
        if self.has_stream:
            unused = ["requests"]
        elif self.subject == "operator":
            unused = ["volume"]
        return [name for name in (*SIZES, *SWITCHES) if name not in unused]

    def draw_dimensions(self, chance):
        _, leading, related = SUBJECTS[self.subject]
        self.extremes = list(leading)
        count = max(chance.choice([2, 3, 3]), len(leading) + 1)
        while len(self.extremes) < count:
            # Some faults need a pair of dimensions that nobody has thought related.
            name = chance.choice(related if chance.random() < 0.85 else self.effective_dimensions())
            if name not in self.extremes:
                self.extremes.append(name)

        for name, (ordinary, limits) in SIZES.items():
            setattr(self, name, chance.choice(limits) if name in self.extremes else ordinary)
        for name in SWITCHES:
            setattr(self, name, name in self.extremes)

        if self.property_length > 1:
            self.properties = max(self.properties, 3)
        if self.group_length > SIZES["group_length"][0]:
            self.groups = max(self.groups, 1)
        if self.subject != "subscriptions":
            self.filters = max(self.filters, self.groups)

    def draw_traits(self, chance):
        self.nodes = chance.choice([1, 1, 3, 3] if self.subject == "subscriptions" else [1, 1, 3])
        self.workers = chance.choice([1, 2])
        self.memory_max = chance.choice([64, 64, 128]) * MIB
        self.stops_gently = chance.random() < 0.5

        self.has_limits = chance.random() < 0.5
        self.tenant = {key: value for key, value in TENANT_FEATURES.items() if self.has_limits and chance.random() < 0.4}
        if self.has_limits:
            self.tenant.update(TENANT_LIMITS)

        self.listener = chance.choice(("tcp", "tcp") + MQTT_LISTENERS)
        self.version = 5 if self.properties else chance.choice([3, 4, 5, 5, 5, 5, 5])
        self.persistent = self.subject == "backlog" or chance.random() < 0.4
        self.qos = chance.choice([1, 1, 1, 2, 0] if self.persistent else [0, 0, 1, 2])
        self.has_wills = self.subject == "wills" or "will_length" in self.extremes or chance.random() < 0.2
        self.has_identifiers = chance.random() < 0.7
        self.has_common_filters = self.subject != "subscriptions" or self.overlap or chance.random() < 0.3
        self.has_unique_topics = chance.random() < 0.7
        self.has_empty_levels = chance.random() < 0.5
        self.filters_per_packet = chance.choice([500, 10000])
        self.share = chance.choice(["$share", "$share", "$oshare"])

    def draw_actor(self, chance):
        self.actor = "client"
        if self.has_stream:
            self.actor = chance.choice(["client", "stranger", "stranger"])
        elif self.subject == "operator":
            self.actor = chance.choice(["tenant operator", "cluster operator"])

    def draw_target(self, chance):
        self.unit = self.route = None
        if self.has_stream:
            self.unit = chance.choice(UNITS[self.subject, self.actor])
            self.listener = chance.choice(UNIT_LISTENERS[self.unit])
        elif self.subject == "operator":
            changes = TENANT_CHANGES + CLUSTER_CHANGES * (self.actor == "cluster operator")
            self.route = chance.choice(chance.choice([changes, changes, changes, reading_routes(), LIVE_ROUTES, ["POST /console/session"]]))
            self.listener = chance.choice(ADMIN_PORTS)

    def draw_steps(self, chance):
        if self.actor == "stranger":
            self.steps = ["stream"]
            return

        self.steps = ["connect", "subscribe"]
        if self.persistent and not self.not_reading and (self.subject == "backlog" or chance.random() < 0.5):
            self.steps.append("leave")

        # Messages before the subscriptions matter only if they are retained.
        is_early = self.retained and chance.random() < 0.5
        self.steps.insert(0 if is_early else len(self.steps), "publish")

        if self.has_stream:
            self.steps.append("stream")
        if self.subject == "operator":
            self.steps.insert(chance.choice([2, len(self.steps)]), "request")

        if "leave" in self.steps and chance.random() < 0.4:
            self.steps.append("connect")
        if self.repetition > 1 or chance.random() < 0.3:
            self.steps.append(chance.choice(["take_over", "resubscribe"]))
        if self.has_wills:
            self.steps.append("drop_publishers")

    def draw_fate_of_wills(self, chance):
        """A delayed will stays in the store, where no budget for connections counts it, until a clean start sets it off."""
        self.delays_wills = False
        if not self.has_wills or self.actor == "stranger" or chance.random() < 0.5:
            return

        self.delays_wills = self.version == 5 and chance.random() < 0.5
        if self.delays_wills:
            self.steps.append("store_wills")
        else:
            self.steps.pop()
        self.steps.append("replace_publishers")

    def topic_bytes(self):
        return max(self.topic_length, 2 * self.depth, 48)

    def property_bytes(self):
        return self.properties * (self.property_length + 6)

    def fit(self, chance):
        """Shrinks numbers until the round fits into some seconds, and its stored state into the cap on memory."""
        if self.listener in ("tls", "wss"):  # the handshakes would use up the time of the step
            self.subscribers = min(self.subscribers, 1000)

        def subscription_bytes():
            return self.subscribers * self.filters * (self.topic_bytes() + self.id_length + self.group_length)

        def login_bytes():
            will_bytes = self.has_wills * (self.will_length + self.topic_bytes())
            return (self.subscribers + self.publishers) * (self.id_length + self.user_length + self.property_bytes() + will_bytes)

        def message_bytes():
            return self.payload + self.topic_bytes() + self.property_bytes()

        bounds = [(self.property_bytes, 190000, ["properties"]),
                  (lambda: self.subscribers * self.filters, 60000, ["subscribers", "filters"]),
                  (subscription_bytes, 64 * MIB, ["subscribers", "filters"]),
                  (login_bytes, 64 * MIB, ["subscribers", "publishers"]),
                  (lambda: self.messages * message_bytes(), 300 * MIB, ["messages"]),
                  (lambda: self.retained * self.messages * self.topic_bytes(), 32 * MIB, ["messages"]),
                  (lambda: self.connections * self.payload, 400 * MIB, ["connections"])]
        for measure, bound, names in bounds:
            while measure() > bound:
                name = chance.choice([name for name in names if getattr(self, name) > SIZES[name][0]])
                setattr(self, name, max(getattr(self, name) * 3 // 4, SIZES[name][0]))

    def fraction(self, divisor):
        """The same round with less of one dimension, or None. Only one shrinks, as a cost may rightly be the product of two."""
        if not self.scaled or getattr(self, self.scaled) < divisor:
            return None

        small = copy.copy(self)
        setattr(small, self.scaled, getattr(self, self.scaled) // divisor)
        return small

    def __str__(self):
        extremes = [name if name in SWITCHES else "%s=%d" % (name, getattr(self, name)) for name in self.extremes]
        words = ["%d node%s" % (self.nodes, "s" * (self.nodes > 1)), "%s at %s" % (self.actor, self.listener), " ".join(extremes)]
        if self.actor != "stranger":
            words.append("MQTT %s %s QoS %d" % ({3: "3.1", 4: "3.1.1", 5: "5"}[self.version], "persistent" if self.persistent else "clean", self.qos))
            words.append("limits" if self.has_limits else "defaults")

        details = {"stream": "stream(%s)" % self.unit, "request": "request(%s)" % self.route}
        return ", ".join(words) + ": " + " ".join(details.get(step, step) for step in self.steps)
