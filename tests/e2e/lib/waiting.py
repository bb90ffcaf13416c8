"""Deadlines, and assertions that are repeated until they hold.  SPDX-License-Identifier: Apache-2.0"""
import time

from deadlines import DEADLINE
from failures import reason_of
from mqtt import Closed

# The deadline for joining, electing a leader or detecting a failure. These take up to 10 s, and longer on a busy machine.
CLUSTER_TIMEOUT = 1.5 * DEADLINE
# How long a node may refuse clients after a case has disrupted the cluster. Calls to a healthy cluster are not repeated.
RECOVERY_TIMEOUT = 1.5 * DEADLINE


def retry(action, within=CLUSTER_TIMEOUT):
    """Repeats a call until it succeeds or `within` seconds have passed; returns its result. within=0 tries once."""
    end, tries = time.monotonic() + within, 0
    while True:
        try:
            return action()
        except (AssertionError, LookupError, Closed, OSError) as e:
            tries += 1
            if time.monotonic() > end:
                raise AssertionError("%d attempts in %d s have failed, the last at %s" % (tries, within, reason_of(e))) from e
            time.sleep(min(max(0.02, 0.002 * tries), 0.2))  # a long wait leaves the processor to the nodes


def until(condition):
    def attempt():
        assert condition()
    retry(attempt, CLUSTER_TIMEOUT)


def expect(ok):
    assert ok


def assert_equal(got, want):
    assert got == want, (got, want)
