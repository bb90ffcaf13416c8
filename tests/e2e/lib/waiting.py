"""Deadlines, and assertions that are repeated until they hold.  SPDX-License-Identifier: Apache-2.0"""
import time

from mqtt import Closed

WITHIN = 60  # s: nothing here takes long, but the machine may be busy
# The deadline for joining, electing a leader or detecting a failure. These take up to 10 s, and longer on a busy machine.
CLUSTER_TIMEOUT = 90.0
# How long a node may refuse clients after a case has disrupted the cluster. Calls to a healthy cluster are not repeated.
RECOVERY_TIMEOUT = 90.0


def retry(action, within=CLUSTER_TIMEOUT):
    """Repeats a call until it succeeds or `within` seconds have passed; returns its result. within=0 tries once."""
    end, tries = time.monotonic() + within, 0
    while True:
        try:
            return action()
        except (AssertionError, LookupError, Closed, OSError) as e:
            tries += 1
            if time.monotonic() > end:
                raise AssertionError("refused %d times in %d s, at last by %s: %s" % (tries, within, type(e).__name__, e)) from e
            time.sleep(min(max(0.02, 0.002 * tries), 0.2))  # a long wait leaves the processor to the nodes


def until(condition):
    def attempt():
        assert condition()
    retry(attempt, CLUSTER_TIMEOUT)


def expect(ok):
    assert ok


def assert_equal(got, want):
    assert got == want, (got, want)
