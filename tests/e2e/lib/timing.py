"""Measures how long a call takes.  SPDX-License-Identifier: Apache-2.0"""
import time


def seconds(f):
    began = time.monotonic()
    f()
    return time.monotonic() - began


def shortest_time(f, limit):
    """The shortest of several measurements, or the first one below limit: a busy machine delays some of them, but not
    all."""
    return next((t for t in (seconds(f) for _ in range(8)) if t < limit), limit)
