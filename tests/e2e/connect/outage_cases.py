"""Each connector loses nothing when its host, a node or its target fails.  SPDX-License-Identifier: Apache-2.0"""
from case_runner import slow
from outage import survive

SLOW = slow("outside servers, and failures under load")
BACKLOG = 10_000


def test_http_connector_survives_failures(w):
    survive(w, "http", BACKLOG)


def test_kafka_connector_survives_failures(w):
    survive(w, "kafka", BACKLOG)


def test_postgresql_connector_survives_failures(w):
    survive(w, "postgresql", BACKLOG)


def test_bridge_connector_survives_failures(w):
    survive(w, "mqtt", BACKLOG)
