"""Sessions with very many filters or groups cost in proportion to them.  SPDX-License-Identifier: Apache-2.0"""
from api import api_node, wait_detached
from case_runner import slow
from clients import PERSISTENT, connected
from clusters import disable_balancer
from ctl import ctl
from nodes import rss
from ranges import move_leaders
from releases import PREVIOUS, old_cluster, restart_with
from waiting import assert_equal, until

MIB = 1 << 20


def groups(count, qos):
    return [("$share/%s/jobs" % str(number).ljust(100, "g"), qos) for number in range(count)]


def assert_growth(n, before, mib_max):
    growth = (rss(n, "VmHWM") - before) // MIB
    assert growth < mib_max, growth


def test_node_starts_with_many_idle_groups(w):
    """A new leader asks of each group whether the session of a member still exists."""
    n, n.api = api_node(w, data=True)
    before = rss(n)
    c = connected(n, "worker", **PERSISTENT)
    assert_equal(set(c.subscribe(*groups(2000, 1))), {1})
    c.disconnect(wait=True)
    wait_detached(n.api, "worker")

    n.terminate()
    n.start().wait_ready()
    assert_equal(connected(n).publish("jobs", "job", 1), 0)
    assert_growth(n, before, 100)


def test_members_with_qos0_do_not_read_the_other_groups(w):
    """Each of them asks whether its group has a member that acknowledges."""
    n = w.node(data=True).start().wait_ready()
    before = rss(n)
    c = connected(n, "viewer", **PERSISTENT)
    assert_equal(set(c.subscribe(*groups(4000, 0))), {0})
    assert_equal(connected(n).publish("other", "x", 1), 0x10)
    assert_growth(n, before, 100)


def test_long_identifier_is_not_copied_for_all_filters_at_once(w):
    """The filters are equal, so that the stored state stays small."""
    n = w.node(data=True).start().wait_ready()
    before = rss(n)
    c = connected(n, "x" * 65000, **PERSISTENT)
    assert_equal(set(c.subscribe(*[("filter", 1)] * 1000)), {1})
    assert_equal(c.publish("other", "follows the retained messages", 1), 0x10)
    assert_growth(n, before, 150)


def test_ordered_groups_count_with_their_lanes(w):
    n = w.node(config='memory_max = "64M";', data=True).start().wait_ready()
    filters = [("$oshare/%d/jobs" % number, 1) for number in range(2000)]
    codes = connected(n, "first", **PERSISTENT).subscribe(*filters)
    assert_equal(set(codes), {1, 0x97})

    # A further member needs no lanes.
    assert_equal(connected(n, "second", **PERSISTENT).subscribe(filters[0]), [1])


@slow("needs release 0.3.0")
def test_queue_ends_while_an_older_node_leads_the_routes(w):
    """That leader refuses the query for the summary of a group."""
    (old, new, _), ports = old_cluster(w, commit=PREVIOUS)
    old.api, new.api = ports[:2]
    restart_with(new, w.args.broker)
    for store, leader in ("dist.worker", old), ("inbox.store", new):
        disable_balancer(ports, store, "RangeLeaderBalancer")
        move_leaders(leader, store)

    group = "$share/workers/jobs"
    worker = connected(new, "worker", **PERSISTENT)
    assert_equal(worker.subscribe((group, 1)), [1])
    assert "workers" in ctl(w, new, "queue", "list")[1]

    worker.unsubscribe(group)
    until(lambda: "workers" not in ctl(w, new, "queue", "list")[1])
