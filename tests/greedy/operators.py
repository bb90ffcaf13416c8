"""What operators send: a greedy one during the load, and an ordinary one after it.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import functools
import http.client
import json
import random
import subprocess
import urllib.parse

from api import socket_request
from ctl import ctl
from plan import LIVE_ROUTES, reading_routes
from routes import VALUE, endpoints
from testbed import GREEDY_TENANT, operator_token

CONSOLE_HEADER = {"X-Bilrost-Console": "1"}
RECORD_BYTES = 1024  # a user, role, ban or queue may cost as much as a stored session
TENANT_BYTES = 65536  # a tenant has its counters and settings in each event loop
QUEUE_FILTERS_MAX = 256
PAGE_LENGTHS = (100, 200, 1000)  # the routes differ in the longest page that they allow


def http_request(line, headers={}, body=b""):
    lines = [line + " HTTP/1.1", "Host: 127.0.0.1", "Content-Length: %d" % len(body), *("%s: %s" % item for item in headers.items())]
    return "\r\n".join(lines + ["", ""]).encode() + body


@functools.cache
def parameters_by_route():
    return {method + " " + path: parameters for method, path, _, _, parameters in endpoints()}


def target(route, shapes, number, optional=(), **values):
    """The path of a route with its required parameters and these optional ones. They name the things of the load."""
    values = {**VALUE, "tenant_id": GREEDY_TENANT, "client_id": shapes.session_name(number), "topic": shapes.topic(number),
              "topic_filter": "#", "name": shapes.identifier("q", number)[-128:], "user_id": shapes.identifier("u", number),
              "role_id": shapes.identifier("o", number)[-128:], "qos": shapes.plan.qos, "limit": 100, "payload": "true", **values}
    query = {name: values[name] for name, is_required in parameters_by_route()[route].items() if is_required or name in optional}
    return route.split()[1] + "?" + urllib.parse.urlencode(query)


def greedy_request(load, token, number):
    """Builds a request for the route of the plan, and notes what it asks the nodes to keep."""
    plan, shapes, route = load.plan, load.shapes, load.plan.route
    if route == "POST /console/session":
        return http_request(route, CONSOLE_HEADER, json.dumps({"token": token}).encode())

    body, values = b"", {}
    if route in ("POST /pub", "POST /retain"):
        body = shapes.payload
        values["mqtt_properties"] = json.dumps({"userProperties": [pair for _, pair in shapes.user_properties]})
    elif route == "PUT /session/inbox":
        body = json.dumps({f: {"qos": plan.qos} for f in shapes.filters(number)}).encode()
        values["client_id"] = shapes.identifier("a", number)
        load.note_subscriptions(("api", number), shapes.filters(number))
    elif route == "PUT /sub":
        values.update(client_id=shapes.session_name(number % plan.subscribers), topic_filter=shapes.filter(0, number))
        load.note_subscriptions(("api", number), [values["topic_filter"]])
    elif route == "PUT /queue/named":
        filters = shapes.filters(number)[:QUEUE_FILTERS_MAX]
        body, values["create"] = json.dumps({"filter": filters}).encode(), "true"
        load.note_subscriptions(("api", number), filters)
    elif route == "PUT /user":
        body, values["create"] = json.dumps({"tenant": GREEDY_TENANT, "rules": ["readwrite " + f for f in shapes.filters(number)]}).encode(), "true"
    elif route == "PUT /role":
        body = "\n".join("readwrite " + f for f in shapes.filters(number)).encode()
    elif route == "PUT /ban":
        values["name"] = shapes.identifier("b", number)
    elif route == "PUT /tenant":
        body, values = b"{}", dict(create="true", tenant_id=shapes.identifier("t", number)[-128:])
    elif route in LIVE_ROUTES:
        values["topic_filter"] = "#"

    line = route.split()[0] + " " + target(route, shapes, number, optional=[*values, "limit", "payload"], **values)
    if route == "POST /retain":
        load.note_retained(shapes.topic(number))
    elif route.startswith("PUT"):
        load.items["record", number] = (TENANT_BYTES if route == "PUT /tenant" else RECORD_BYTES, len(line) + len(body))
    return http_request(line, {"Authorization": "Bearer " + token}, body)


async def send_requests(load, first):
    """One connection's share of the requests."""
    plan = load.plan
    token = operator_token("greedy", "cluster-admin" if plan.actor == "cluster operator" else "admin")
    connection = await load.open(first, plan.listener)
    connection.is_slow = plan.slow
    if plan.not_reading:
        connection.stop_reading()

    for number in range(first, plan.requests, plan.connections):
        request = greedy_request(load, token, number)
        if plan.not_finishing:
            await connection.write(request[:-1])
            return

        await connection.request(request, count=0 if plan.not_reading else 1)
        if plan.route in LIVE_ROUTES:  # the answer does not end
            return


def attempt(node, method, path):
    """Any status is right, as the load may have left nothing to show. The checks watch the nodes meanwhile."""
    with contextlib.suppress(OSError, http.client.HTTPException):
        socket_request(node.dir, path, method)


def listings(testbed, shapes):
    """The calls of an operator who looks at everything, as functions."""
    node = testbed.nodes[shapes.plan.seed % len(testbed.nodes)]
    paths = []
    for route in reading_routes():
        if route not in LIVE_ROUTES:
            paths += [target(route, shapes, 0), target(route, shapes, 0, optional=["topic"])]
            paths += [target(route, shapes, 0, optional=["tenant_id", "limit", "payload"], limit=limit) for limit in PAGE_LENGTHS]

    def export():
        with contextlib.suppress(subprocess.TimeoutExpired):
            ctl(testbed.world, node, "--tenant", GREEDY_TENANT, "export")

    # After a heavy load the time does not suffice for all calls, so each round begins with other ones.
    calls = [export] + [functools.partial(attempt, node, "GET", path) for path in dict.fromkeys(paths)]
    random.Random(shapes.plan.seed).shuffle(calls)
    return calls


def removals(testbed, shapes):
    """The calls of an operator who removes what the greedy tenant has left, as functions."""
    for route in "DELETE /kill", "DELETE /session", "DELETE /retain":
        yield functools.partial(attempt, testbed.nodes[0], "DELETE", target(route, shapes, 0))
