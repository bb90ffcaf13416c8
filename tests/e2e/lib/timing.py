"""Measures how long a call takes.  SPDX-License-Identifier: Apache-2.0"""
import time


def seconds(f):
    began = time.monotonic()
    f()
    return time.monotonic() - began


def report_speed(what, took, target):
    """Prints a figure for `make bench-targets`. It never fails a case, because it depends on the machine."""
    print("  %s: %.3f s, target %g s%s" % (what, took, target, "" if took < target else ": MISSED"))


def assert_slowed(what, limited, unlimited, least):
    """A rate limit makes a call take at least this long, on any machine."""
    took = seconds(limited)
    assert took > least, (what, took)
    report_speed(what + " without the limit", seconds(unlimited), 1)
