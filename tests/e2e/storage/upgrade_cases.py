"""A cluster of the previous release is upgraded node by node.  SPDX-License-Identifier: Apache-2.0"""
from api import api_get, with_api
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from clusters import disable_balancer
from ctl import ctl
from deadlines import DEADLINE
from load import Publisher, Subscriber, assert_nothing_lost, wait_progress
from logs import log_of
from queues import numbers, publish_all, read_to_end
from ranges import move_leaders
from releases import FORMAT, FORMAT_OF, PREVIOUS, ctl_of, format_on_disk, install, old_cluster, release, restart_with, wait_switched
from waiting import assert_equal, retry

EXIT_CONFIG = 78
RECEIVE_MAXIMUM = 0x21
NEEDS_NEW_FORMAT = "ban", "address", "192.0.2.0/24"


@slow("an old release")
def test_previous_release_is_upgraded_under_load(w):
    nodes, ports = old_cluster(w, 4)
    nodes, ports, stranger = nodes[:3], ports[:3], nodes[3]
    for name, topic_filter in (("away", "long"), ("away-member", "$share/away/long")):
        subscribed(nodes[0], topic_filter, 1, name, **PERSISTENT).disconnect(wait=True)
    assert set(publish_all(connected(nodes[1]), "long", numbers(300))) == {0}
    reader = Subscriber(nodes, 0, "reader", "load")
    members = [Subscriber(nodes, i, "member%d" % i, "$share/g/load") for i in (1, 2)]
    publishers = [Publisher(nodes, 1), Publisher(nodes, 2)]
    new, old = w.args.broker, release(PREVIOUS)
    for i, broker in ((1, new), (1, old), (1, new), (0, new)):  # a node can go back before the switch
        wait_progress(publishers)
        restart_with(nodes[i], broker)
    wait_progress(publishers)
    assert [format_on_disk(n) for n in nodes] == [FORMAT_OF[PREVIOUS]] * 3
    assert "needs all nodes upgraded" in ctl(w, nodes[0], *NEEDS_NEW_FORMAT)[2]

    assert nodes[2].terminate() == 0
    retry(lambda: assert_equal("is down and may run an older version" in ctl(w, nodes[0], "status")[1], True))
    wait_progress(publishers)
    assert [format_on_disk(n) for n in nodes] == [FORMAT_OF[PREVIOUS]] * 3
    install(nodes[2], new)
    nodes[2].start().wait_ready()
    wait_switched(nodes, ports)
    assert_equal(ctl(w, nodes[0], *NEEDS_NEW_FORMAT)[0], 0)
    wait_progress(publishers)
    for p in publishers:
        p.end()
    assert_nothing_lost(publishers, [reader])
    assert_nothing_lost(publishers, members)
    for s in (reader, *members):
        s.end()

    assert set(publish_all(connected(nodes[1]), "long", numbers(1500, 300))) == {0}
    for name in ("away", "away-member"):
        c = connected(nodes[2], name, clean=False, p=[(0x11, 3600), (RECEIVE_MAXIMUM, 20)])  # the old queue takes a while
        assert_equal([(i, body) for i in range(1800) if (body := c.message()[1]) != str(i)][:10], [])
    assert read_to_end(nodes[0], c, "long") == []

    stranger.launch()
    retry(lambda: assert_equal(any("is rejected as a member" in log_of(n) for n in nodes), True))
    assert len(api_get(ports[0], "/cluster")["nodes"]) == 3
    nodes[1].kill()
    install(nodes[1], old)
    nodes[1].launch()
    assert nodes[1].process.wait(DEADLINE) == EXIT_CONFIG and "a newer version wrote the data" in nodes[1].tail(1000)


@slow("an old release")
def test_groups_work_between_nodes_of_two_releases(w):
    """A member at a node of one release gets a backlog and live messages from a leader of the other one."""
    nodes, ports = old_cluster(w)
    disable_balancer(ports, "inbox.store", "RangeLeaderBalancer")
    restart_with(nodes[1], w.args.broker)
    for leader, other in nodes[:2], nodes[1::-1]:
        move_leaders(leader, "inbox.store")
        subscribed(other, "$share/g/jobs", 1, "member", **PERSISTENT).disconnect(wait=True)
        assert set(publish_all(connected(leader), "jobs", numbers(3000))) == {0}
        member = connected(other, "member", **PERSISTENT)
        assert_equal([member.message()[1] for _ in range(3000)], numbers(3000))
        assert read_to_end(leader, member, "jobs") == []
        member.disconnect(wait=True)
        assert connected(other).subscribe(("$queue/none", 1))[0] >= 0x80


@slow("an old release")
def test_new_nodes_of_both_releases_join_in_the_old_format(w):
    nodes, ports = old_cluster(w, 5)
    install(nodes[3], w.args.broker)
    nodes[3].start().wait_ready()
    restart_with(nodes[0], w.args.broker)  # the only seed
    nodes[4].start().wait_ready()
    wait_switched(nodes, ports, FORMAT_OF[PREVIOUS])
    retry(lambda: assert_equal(ctl_of(release(PREVIOUS), nodes[4], "status")[1].count(" ready "), 5))


def test_new_cluster_has_switched_before_it_serves(w):
    for count in (1, 3):
        nodes = w.cluster(count, same_seeds=count > 1)
        for n in nodes:
            before_ready = log_of(n).split(" node.ready: ")[0]
            assert "the cluster uses data format %d" % FORMAT in before_ready and format_on_disk(n) == FORMAT, before_ready
    for n in nodes:
        n.kill()
    port = with_api(nodes[0])
    nodes[0].start()  # alone, it cannot know the versions of the other nodes
    assert api_get(port, "/status")["dataFormat"] == FORMAT
    assert "old data format" not in ctl(w, nodes[0], "status")[1]
