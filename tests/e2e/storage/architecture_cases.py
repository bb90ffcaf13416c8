"""Nodes of two processor architectures share a cluster and their data.  SPDX-License-Identifier: Apache-2.0"""
import os

from api import with_api
from case_runner import Skip
from clients import connected, subscribed
from clusters import STORES, wait_three_voters
from load import Publisher, Subscriber, assert_nothing_lost, wait_progress
from mqtt import PUBLISH
from paths import TOP
from releases import install
from waiting import RECOVERY_TIMEOUT, assert_equal, retry

ONLY_WHEN_NAMED = True  # make check-arm64


def test_two_architectures_share_a_cluster_and_its_data(w):
    native, emulated = os.path.join(TOP, "build/bilrostd"), w.args.broker
    if os.path.samefile(native, emulated):
        raise Skip("needs --broker with the program of another architecture")
    programs = [emulated, native, emulated]

    def prepare(n):
        install(n, programs.pop())
        n.api = with_api(n)
    nodes = w.cluster(3, prepare=prepare)
    wait_three_voters(nodes, STORES[:3])
    assert_equal(connected(nodes[0]).publish("kept", "value", 1, retain=True) < 0x80, True)
    reader = Subscriber(nodes, 1, "reader", "load")
    publishers = [Publisher(nodes, 1), Publisher(nodes, 2)]
    for n in nodes:  # the other architecture recovers the log and the tables of a killed node
        wait_progress(publishers)
        n.kill()
        install(n, native if n.args.broker == emulated else emulated)
        n.start().wait_ready()
    wait_progress(publishers)
    for p in publishers:
        p.end()
    assert_nothing_lost(publishers, [reader])
    reader.end()
    for n in nodes:
        assert_equal(retry(lambda: subscribed(n, "kept", 1), within=RECOVERY_TIMEOUT).expect(PUBLISH).payload, b"value")
