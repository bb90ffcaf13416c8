"""The failures of outage_cases.py, while a million messages queue.  SPDX-License-Identifier: Apache-2.0"""
from case_runner import slow
from outage import survive

SLOW = slow("a million messages", "alone")


def with_a_million(kind):
    return lambda w: survive(w, kind, 1_000_000)


test_million_wait_for_http = with_a_million("http")
test_million_wait_for_kafka = with_a_million("kafka")
test_million_wait_for_postgresql = with_a_million("postgresql")
test_million_wait_for_a_bridge = with_a_million("mqtt")
test_million_wait_for_a_second_cluster = with_a_million("cluster")
