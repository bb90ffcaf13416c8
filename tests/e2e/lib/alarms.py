"""The alarms of a node, by their identifiers.  SPDX-License-Identifier: Apache-2.0"""
import json
import re

from api import socket_request
from waiting import retry


def alarms_of(n):
    """Identifier: alarm, from the status."""
    return {a["id"]: a for a in json.loads(socket_request(n.dir, "/status")[1])["alarms"]}


def wait_alarms(n, *ids, **kw):
    """Waits until the node has exactly these alarms, and returns them in this order."""
    def attempt():
        found = alarms_of(n)
        assert set(found) == set(ids), found
        return [found[i] for i in ids]
    return retry(attempt, **kw)


def scraped_alarms(directory):
    """Identifier: level, of the alarms that /metrics shows as raised."""
    status, page = socket_request(directory, "/metrics")
    assert status == 200 and "\nbilrost_alarm{" in page, page
    return dict(re.findall(r'^bilrost_alarm\{alarm="(\w+)",level="(\w+)".*\} [1-9]\d*$', page, re.M))
