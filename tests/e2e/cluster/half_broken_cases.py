"""Networks that pass some packets but not the work, narrow lines, and a frozen subscriber.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor

from broken_network import BrokenNetwork, find_host
from case_runner import slow
from clients import PERSISTENT
from clusters import STORES
from deadlines import scaled
from flows import Flow, assert_flowing
from mqtt import PUBACK, PUBLISH
from network_checks import NetworkChecks
from network_faults import Fault
from virtual_cluster import Nodes, members_of, node_json, node_request
from waiting import assert_equal, retry

SLOW = slow("waits until the nodes have judged a fault, and limits how long clients wait", "timing")

NODES = (1, 2, 3)
FIRMWARE_BYTES = 8 * 1000 * 1000
QUIET_SECONDS = 6  # longer than the pause between two steps of a balancer


def terms(n):
    return {(store, r["id"]): r["term"] for store in STORES for r in node_json(n, 1, "/store/ranges", store_name=store)}


def wait_settled(n):
    """Waits until the balancers have stopped moving leaders."""
    def attempt():
        before = terms(n)
        time.sleep(QUIET_SECONDS)
        assert_equal(terms(n), before)
    n.run("whole")
    retry(attempt)


def session_leader_and_others(n):
    wait_settled(n)
    leader = node_json(n, 1, "/store/ranges", store_name="inbox.store")[0]["leader"]
    return sorted(NODES, key=lambda i: members_of(n, i)[1] != leader)


def prepare(n, node, fault):
    """Returns the network, whose fault has not begun yet, and its checks."""
    hosts = [find_host(n.mqtt[i], n.home(i)) for i in NODES]
    network = BrokenNetwork(fault, hosts[node - 1], hosts)
    return network, NetworkChecks(network, hosts)


def test_node_that_loses_large_packets_is_given_up(w):
    """A tunnel with a wrong MTU is on the path to the leader of the sessions. Heartbeats pass, but messages of 2 KB do not."""
    with Nodes(w, netns=True) as n:
        faulty, a, b = session_leader_and_others(n)
        network, checks = prepare(n, faulty, Fault(above=1450))
        with Flow(n, a, b, 2000) as there, Flow(n, b, a, 2000) as back, Flow(n, a, b, 2000, retain=True) as state, network:
            time.sleep(scaled(15))
            since = time.monotonic()
            problems = checks.everything(scaled(15))

            assert_flowing([there, back, state], since, scaled(5))
            assert_equal(problems, [])
            assert_equal(node_request(n, faulty, "/readyz")[0], 503)


def test_blocked_link_costs_no_voter(w):
    """A firewall rule blocks the link port between the leader of the sessions and one other node, while gossip passes. Then the
    host with that rule is switched off. The two other nodes have always reached each other, so they still have a quorum."""
    with Nodes(w, netns=True) as n:
        faulty = session_leader_and_others(n)[0]
        network, checks = prepare(n, faulty, Fault(peer=1, traffic="link"))
        with network:
            assert_equal(checks.voters(scaled(25)), [])
            assert_equal(checks.alarm(scaled(5)), [])

            n.run("kill", str(faulty))
            assert_equal(checks.failover(network.node), [])


def test_node_behind_its_firewall_is_not_ready(w):
    """A host boots with a firewall that admits clients and answers, but no new connection of another node."""
    with Nodes(w, netns=True) as n:
        closed = session_leader_and_others(n)[0]
        network, checks = prepare(n, closed, Fault(direction="in", connections="new"))
        n.run("stop", str(closed))
        with network:
            n.run("start", str(closed))
            time.sleep(scaled(25))

            assert_equal(node_request(n, closed, "/readyz")[0], 503)
            assert_equal(checks.no_promise(scaled(5)), [])
            assert_equal(checks.service(scaled(5)), [])


@contextlib.contextmanager
def three_sites(w):
    """Three nodes with lines of 20 Mbit/s, and devices that send a few bytes. Yields the cluster and its nodes, with the leader of
    the sessions first. The block may cause no election, and may neither disconnect a device nor delay it by more than 3 s."""
    with Nodes(w, netns=True) as n, contextlib.ExitStack() as stack:
        nodes = session_leader_and_others(n)
        for i in NODES:
            stack.enter_context(prepare(n, i, Fault(loss=0, mbit=20))[0])
        flows = [stack.enter_context(Flow(n, source, target)) for source in NODES for target in NODES if source != target]
        before, since = terms(n), time.monotonic()

        yield n, nodes

        time.sleep(scaled(3))  # the copy for the last replica may still be on its way
        assert_flowing(flows, since, scaled(3))
        elections = {key: term - before[key] for key, term in terms(n).items() if term > before.get(key, term)}
        assert_equal(elections, {})


def publish_firmware(publisher, qos, retain=False):
    """Sends a large message and, without waiting, a small one. Returns the large one."""
    image = os.urandom(FIRMWARE_BYTES)
    publisher.publish("firmware", image, qos, retain, wait=False)
    publisher.publish("firmware", "install", qos, wait=False)
    if qos:
        assert_equal([publisher.expect(PUBACK).reason for _ in range(2)], [0, 0])
    return image


def assert_firmware_arrives_once(subscriber, image, publisher, qos):
    first, second = (subscriber.expect(PUBLISH).payload for _ in range(2))
    assert_equal((len(first), second[:20]), (len(image), b"install"))
    assert first == image, "the image has changed"

    publisher.publish("firmware", "end", qos)  # a second copy would come before this message
    assert_equal(subscriber.expect(PUBLISH).payload[:20], b"end")


def test_large_message_for_an_absent_session_passes_narrow_lines(w):
    with three_sites(w) as (n, (_, source, target)):
        device = n.client(target, "absent", **PERSISTENT)
        assert_equal(device.subscribe(("firmware", 1)), [1])
        device.disconnect(wait=True)

        publisher = n.client(source)
        image = publish_firmware(publisher, 1)
        assert_firmware_arrives_once(n.client(target, "absent", **PERSISTENT), image, publisher, 1)


def test_large_retained_message_passes_narrow_lines(w):
    with three_sites(w) as (n, (_, source, target)):
        subscriber, publisher = n.client(target), n.client(source)
        assert_equal(subscriber.subscribe(("firmware", 1)), [1])
        image = publish_firmware(publisher, 1, retain=True)
        assert_firmware_arrives_once(subscriber, image, publisher, 1)

        newcomer = n.client(target)
        assert_equal(newcomer.subscribe(("firmware", 1)), [1])
        assert newcomer.expect(PUBLISH).payload == image, "another message was retained"


def test_large_retained_message_for_a_persistent_session_passes_narrow_lines(w):
    """The node of the new subscriber stores a copy in its session."""
    with three_sites(w) as (n, (_, source, target)):
        publisher, device = n.client(source), n.client(target, "newcomer", **PERSISTENT)
        image = os.urandom(FIRMWARE_BYTES)
        publisher.publish("firmware", image, 1, True)
        time.sleep(scaled(3))  # the nodes have forgotten the payload of the publish

        assert_equal(device.subscribe(("firmware", 1)), [1])
        assert device.expect(PUBLISH).payload == image, "another message was retained"


def test_replica_catches_up_over_a_narrow_line(w):
    """A node has missed 30 MB, which take twelve seconds on its line. Its clients are served meanwhile."""
    with Nodes(w, netns=True) as n:
        leader, other, late = session_leader_and_others(n)
        device = n.client(leader, "absent", **PERSISTENT)
        assert_equal(device.subscribe(("readings", 1)), [1])
        device.disconnect(wait=True)

        narrow_line = prepare(n, late, Fault(loss=0, mbit=20))[0]
        n.run("stop", str(late))
        publisher = n.client(leader)
        for _ in range(300):
            publisher.publish("readings", os.urandom(100 * 1000), 1)
        with narrow_line:
            n.run("start", str(late))
            with Flow(n, late, other) as flow:
                since = time.monotonic()
                n.run("whole")
                assert time.monotonic() > since + 3, "the replica had caught up before the measurement"
                assert_flowing([flow], since, scaled(2))


def test_frame_that_takes_long_keeps_its_connection(w):
    """A device fetches its message of 8 MB from the leader at 5 Mbit/s. That takes longer than a link may be silent."""
    with Nodes(w, netns=True) as n:
        leader, target, _ = session_leader_and_others(n)
        device = n.client(target, "absent", **PERSISTENT)
        assert_equal(device.subscribe(("firmware", 1)), [1])
        device.disconnect(wait=True)
        image = os.urandom(FIRMWARE_BYTES)
        n.client(leader).publish("firmware", image, 1)
        time.sleep(scaled(3))  # the nodes have forgotten the payload of the publish

        with prepare(n, target, Fault(loss=0, mbit=5))[0], Flow(n, target, leader) as flow:
            since = time.monotonic()
            assert n.client(target, "absent", **PERSISTENT).expect(PUBLISH).payload == image, "the image has changed"
            assert_flowing([flow], since, scaled(3))


def test_gossip_without_datagrams_raises_an_alarm(w):
    """A security group opens the port of gossip only for TCP. All nodes keep serving."""
    with Nodes(w, netns=True) as n:
        network, checks = prepare(n, session_leader_and_others(n)[0], Fault(traffic="gossip-udp"))
        with network:
            assert_equal(checks.alarm(scaled(30)), [])
            assert_equal(checks.alarms, {"gossip_blocked"})
            assert_equal(checks.service(scaled(3)), [])


def test_camera_with_qos_0_is_slowed_on_narrow_lines(w):
    """Its node would have to send 80 Mbit/s. The camera waits and loses no picture, and other devices pass."""
    with three_sites(w) as (n, (_, source, target)):
        camera, viewer, dashboard, count = n.client(source), n.client(target), n.client(target), 300
        devices = [n.client(source) for _ in range(8)]  # some share the event loop of the camera
        assert_equal(viewer.subscribe(("video", 0)) + dashboard.subscribe(("readings", 1)), [0, 1])

        def film():
            for number in range(count):
                camera.publish("video", b"%03d" % number + os.urandom(100 * 1000))
                time.sleep(0.01)

        def watch():
            return [int(viewer.expect(PUBLISH).payload[:3]) for _ in range(count)]

        with ThreadPoolExecutor(2) as pool:
            filming, watching = pool.submit(film), pool.submit(watch)
            for device in itertools.takewhile(lambda _: not watching.done(), itertools.cycle(devices)):
                began = time.monotonic()
                device.publish("readings", "x", 1)
                dashboard.expect(PUBLISH)
                assert time.monotonic() < began + scaled(3)
                time.sleep(0.3)
            filming.result()
            assert_equal(watching.result(), list(range(count)))


def test_large_message_of_qos_0_passes_narrow_lines(w):
    """The message is not stored, but it shares a line with the heartbeats of the leader."""
    with three_sites(w) as (n, (leader, target, _)):
        subscriber, publisher = n.client(target), n.client(leader)
        assert_equal(subscriber.subscribe(("firmware", 0)), [0])
        image = publish_firmware(publisher, 0)
        assert_firmware_arrives_once(subscriber, image, publisher, 0)


def freeze_dashboard(n, frozen):
    a, b = (i for i in NODES if i != frozen)
    with Flow(n, a, b) as flow:
        dashboard = n.client(frozen)
        assert_equal(dashboard.subscribe((flow.topic, 1)), [1])
        dashboard.message()

        since = time.monotonic()
        n.run("pause", str(frozen))
        time.sleep(scaled(6))
        assert_flowing([flow], since, scaled(3))

        n.run("resume", str(frozen))
        dashboard.closed()  # it has missed messages, and must not go on as if its picture were current


def test_publishers_do_not_wait_for_a_subscriber_at_a_frozen_node(w):
    """A dashboard with a clean session and QoS 1 watches a device at another node. Each node freezes once, whatever it leads."""
    with Nodes(w) as n:
        for frozen in NODES:
            wait_settled(n)
            freeze_dashboard(n, frozen)
            n.run("kill", str(frozen))  # a node that has hung would send the next dashboard away for a while
            n.run("start", str(frozen))
