"""Gateways with thousands of filters leave and return.  SPDX-License-Identifier: Apache-2.0"""
import concurrent.futures
import signal

from api import READ, api_get, api_request
from case_runner import slow
from clients import connected
from clusters import pause, ready_cluster, wait_three_voters
from waiting import assert_equal, retry

FILTERS = 10000


def gauge(n, name):
    lines = api_request(n.api, "GET", "/metrics", READ)[1].splitlines()
    values = [float(line.split()[-1]) for line in lines if line.startswith((name + "{", name + " "))]
    assert values, name
    return sum(values)


def gateway(n, filters):
    c = connected(n)
    assert_equal(set(c.subscribe(*[(f, 0) for f in filters])), {0})
    return c


def test_gateway_that_has_left_keeps_no_place_and_no_group_while_its_routes_go(w):
    n, *others = nodes = ready_cluster(w, 3)
    wait_three_voters(nodes)
    groups = ["$share/g/jobs/%d" % i for i in range(200)]
    c = gateway(n, groups + ["site/%d/%d" % (i, i) for i in range(FILTERS - len(groups))])  # no wide route fits
    assert_equal((gauge(n, "bilrost_connections"), gauge(n, "mqtt_shared_sub_num_gauge")), (1, len(groups)))

    pause(others)  # no removal of a route ends
    c.disconnect()
    retry(lambda: assert_equal((gauge(n, "bilrost_connections"), gauge(n, "mqtt_shared_sub_num_gauge")), (0, 0)))
    assert gauge(n, "mqtt_tsub_num_gauge") > 0

    for other in others:
        other.process.send_signal(signal.SIGCONT)
    retry(lambda: assert_equal(api_get(n.api, "/tenant", tenant_id="default")["routes"], 0))


@slow("a million subscriptions")
def test_gateways_that_return_with_new_filters_leave_no_pile_of_old_ones(w):
    n, *_ = nodes = ready_cluster(w, 3)
    wait_three_voters(nodes)
    gateway_count = 8

    def visit(number):
        c = gateway(n, ["site/%d/%d" % (number, i) for i in range(FILTERS)])
        subscription_count = gauge(n, "mqtt_tsub_num_gauge")
        c.disconnect()
        return subscription_count

    with concurrent.futures.ThreadPoolExecutor(gateway_count) as pool:
        most = max(pool.map(visit, range(100)))
    assert most < 3 * gateway_count * FILTERS, most
