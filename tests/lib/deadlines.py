"""How long a test waits before it fails.  SPDX-License-Identifier: Apache-2.0

A deadline only ends a test that hangs. TEST_TIME_SCALE multiplies all of them."""
import os


def scaled(seconds):
    """For a deadline that must differ from a timeout of the product. All others are multiples of DEADLINE."""
    return seconds * int(os.environ.get("TEST_TIME_SCALE") or 1)


DEADLINE = scaled(60)
