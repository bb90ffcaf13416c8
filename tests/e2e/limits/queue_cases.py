"""Long queues of persistent sessions, and the queues of shared subscriptions, with default settings.
SPDX-License-Identifier: Apache-2.0"""
import struct

from api import api_node
from case_runner import slow
from clients import PERSISTENT, connected, subscribed
from clusters import wait_three_voters
from groups import each_group
from logs import log_of
from mqtt import PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, Client
from names import topic, unique_id
from waiting import retry

SESSION_EXPIRY, RECEIVE_MAXIMUM = 0x11, 0x21


def publish_numbers(client, t, numbers):
    """Publishes them with QoS 1, a hundred at a time."""
    numbers = list(numbers)
    for first in range(0, len(numbers), 100):
        batch = numbers[first:first + 100]
        for n in batch:
            client.publish(t, str(n), 1, wait=False)
        assert [client.expect(PUBACK).reason for _ in batch] == [0] * len(batch)


def numbers_of(client, count):
    return [int(client.message()[1]) for _ in range(count)]


def assert_logged(node, *words):
    assert [line for line in log_of(node).splitlines() if all(word in line for word in words)]


def hung_member(node, flt, qos=1, window=10, **options):
    """A member that acknowledges nothing."""
    options["p"] = options.get("p", []) + [(RECEIVE_MAXIMUM, window)]
    c = subscribed(node, flt, qos, options.pop("cid", unique_id()), **options)
    c.acks = False
    return c


@slow("needs much processor time")
def test_long_queue_survives_a_restart(w):
    """It has more messages than there are packet identifiers."""
    node, t, cid, count = w.node(data=True).start(), topic("long"), unique_id(), 70000
    subscribed(node, t, 1, cid, **PERSISTENT).disconnect(wait=True)
    publish_numbers(connected(node), t, range(count))
    node.kill()
    node.start()
    publish_numbers(connected(node), t, [count])
    assert numbers_of(connected(node, cid, **PERSISTENT), count + 1) == list(range(count + 1))


def test_new_member_gets_the_backlog_of_its_group(w):
    node, _ = api_node(w, data=True)
    groups = list(each_group(w, node))
    for flt, t in groups:
        subscribed(node, flt, 1, unique_id(), **PERSISTENT).disconnect(wait=True)
        publish_numbers(connected(node), t, range(3000))
    node.kill()
    node.start()
    for flt, _ in groups:
        assert numbers_of(subscribed(node, flt, 1, unique_id()), 3000) == list(range(3000))


def test_jobs_of_a_hung_member_return_when_its_connection_ends(w):
    for options, (flt, t) in ((options, g) for options in ({}, PERSISTENT) for g in each_group(w)):
        hung = hung_member(w, flt, **options)
        publish_numbers(connected(w), t, range(200))
        healthy = subscribed(w, flt, 1)
        passing = [] if flt.startswith("$oshare") else list(range(10, 200))
        assert numbers_of(hung, 10) == list(range(10)) and numbers_of(healthy, len(passing)) == passing
        hung.drop()
        assert numbers_of(healthy, 200 - len(passing)) == list(range(200 - len(passing)))


def test_member_acknowledges_its_jobs_after_unsubscribe(w):
    for flt, t in each_group(w):
        leaving, p = hung_member(w, flt, window=2), connected(w)
        publish_numbers(p, t, range(4))
        first, _ = leaving.expect(PUBLISH), leaving.expect(PUBLISH)
        staying = subscribed(w, flt, 1)
        leaving.unsubscribe(flt)
        passing = [] if flt.startswith("$oshare") else [2, 3]
        assert numbers_of(staying, len(passing)) == passing
        leaving.send(PUBACK, 0, struct.pack(">H", first.pid))
        leaving.disconnect(wait=True)
        publish_numbers(p, t, [4])
        assert sorted(passing + numbers_of(staying, 4 - len(passing))) == [1, 2, 3, 4]


def test_queue_of_a_group_ends_with_its_last_member(w):
    node, t = w.node().start(), topic("end")
    member = hung_member(node, "$share/g/" + t, window=1)
    publish_numbers(connected(node), t, range(5))
    member.drop()
    retry(lambda: assert_logged(node, "$share/g/" + t, " 5 messages"))
    member = subscribed(node, "$share/g/" + t, 1)
    publish_numbers(connected(node), t, [5])
    assert numbers_of(member, 1) == [5]


def test_jobs_of_a_dead_node_go_to_the_other_members(w):
    """Its QoS 1 jobs return, for $oshare in their order. A QoS 2 job waits for its member."""
    nodes = w.cluster(3)
    wait_three_voters(nodes)
    groups, once, cid = list(each_group(w, nodes[0])), topic("once"), unique_id()
    dying = [hung_member(nodes[0], flt) for flt, _ in groups] + [hung_member(nodes[0], "$share/g/" + once, 2, window=1, cid=cid, **PERSISTENT)]
    p = connected(nodes[1], unique_id())
    for _, t in groups:
        publish_numbers(p, t, range(50))
    for n in range(3):
        p.publish(once, str(n), 2)
    begun = [c.expect(PUBLISH) for c in dying][-1]
    others = [subscribed(nodes[2], flt, 1, unique_id()) for flt, _ in groups] + [subscribed(nodes[2], "$share/g/" + once, 2, unique_id())]
    assert numbers_of(others[-1], 2) == [1, 2]
    nodes[0].kill()
    for (flt, _), c in zip(groups, others):
        assert (list if flt.startswith("$oshare") else sorted)(numbers_of(c, 50)) == list(range(50))
    back = connected(nodes[1], cid, **PERSISTENT)
    back.acks = False
    again = back.expect(PUBLISH)
    assert (again.pid, again.payload) == (begun.pid, begun.payload)
    back.send(PUBREC, 0, struct.pack(">H", again.pid))
    back.send(PUBCOMP, 0, struct.pack(">H", back.expect(PUBREL).pid))
    back.nothing()
    others[-1].nothing()


def test_every_group_gets_a_message(w):
    """A publisher with MQTT 3 cannot learn of a limit."""
    t, member, p = topic("wide"), connected(w), Client(w.port, 4)
    assert member.subscribe(*[("$share/g%d/%s" % (i, t), 1) for i in range(150)]) == [1] * 150
    p.connect()
    p.publish(t, "7", 1)
    assert numbers_of(member, 150) == [7] * 150


def test_groups_above_their_limit_are_logged(w):
    node = w.node()
    node.edit("data_dir", "tenants : { default : { MaxGroupFanout = 1; }; };\ndata_dir")
    member = connected(node.start())
    assert member.subscribe(("$share/a/t", 1), ("$share/b/t", 1)) == [1, 1]
    assert connected(node).publish("t", "x", 1) == 0x97
    retry(lambda: assert_logged(node, "more receivers than the tenant allows", "client_id=$share/"))
