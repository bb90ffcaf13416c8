"""The spellings of queues and ordered groups that libraries can route.  SPDX-License-Identifier: Apache-2.0"""
from api import api_get
from clients import PERSISTENT, connected, connected_to, publish_acked, subscribed
from connectors import command, queue_node, reader, take, wait_backlog
from queues import numbers, publish_all, resume


def test_spelled_filter_must_cover_the_topics_of_its_queue(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "jobs/+/new", "jobs/old/#")
    publish_acked(connected(n), "jobs/a/new", "x")
    for wrong in "jobs/jobs/+/new", "jobs/jobs/+/+", "jobs/other/#", "missing/#":
        assert connected(n).subscribe(("$share/$queue:" + wrong, 1)) == [0x8F], wrong

    c = connected_to(n.port, 4)
    assert c.subscribe(("$share/$queue:jobs/jobs/#", 1)) == [1]
    assert c.message() == ("jobs/a/new", "x")
    wait_backlog(n, "jobs", 0)


def test_refused_filter_leaves_the_subscription_of_its_queue_alone(w):
    n = queue_node(w)
    command(w, n, "queue", "add", "jobs", "a/#")
    c, wide, narrow = connected(n), "$share/$queue:jobs/#", "$share/$queue:jobs/a/b"
    assert c.subscribe((wide, 1), (narrow, 1)) == [1, 0x8F]
    assert c.subscribe((narrow, 1)) == [0x8F] and c.unsubscribe(narrow) == [0x11]
    publish_acked(connected(n), "a/c", "x")
    assert c.message() == ("a/c", "x")


def test_message_outside_a_spelled_filter_stays_in_its_queue(w):
    n = queue_node(w, data=True)
    command(w, n, "queue", "add", "jobs", "jobs/#")
    subscribed(n, "$share/$queue:jobs/jobs/#", 1, "worker", **PERSISTENT).disconnect(wait=True)
    (listed,) = api_get(n.api, "/subs", tenant_id="default", topic_filter="$share/$queue:jobs/jobs/#")["subscriptions"]
    assert listed["topicFilter"] == "$share/$queue:jobs/jobs/#"
    command(w, n, "queue", "set", "jobs", "filter=#")
    for t in "other", "jobs/1":
        publish_acked(connected(n), t, "x")
    n.kill()

    worker = resume(n.start(), "worker")
    assert worker.message() == ("jobs/1", "x")
    assert take(reader(n, "jobs"), 1)[0].topic == "other"
    assert worker.unsubscribe("$share/$queue:jobs/jobs/#", "$queue/jobs") == [0, 0x11]


def test_both_spellings_name_one_ordered_group(w):
    n = queue_node(w)
    subscribed(n, "$oshare/g/a/#", 1, "away", **PERSISTENT).disconnect(wait=True)
    publish_all(connected(n), "a/b", numbers(50))

    member = subscribed(n, "$share/$ordered:g/a/#", 1)
    assert [member.message()[1] for _ in range(50)] == numbers(50)
    assert member.unsubscribe("$share/$ordered:g/a/#") == [0]
