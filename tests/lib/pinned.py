"""The libraries of tests/requirements.txt.  SPDX-License-Identifier: Apache-2.0"""
import os
import sys

ENVIRONMENT = os.path.realpath(os.path.join(os.path.dirname(__file__), "../../build/python"))


def restart_with_libraries():
    """Replaces this process by the same program in the virtual environment, unless it runs there."""
    if os.path.realpath(sys.prefix) == ENVIRONMENT:
        return
    python = os.path.join(ENVIRONMENT, "bin/python3")
    if not os.path.exists(python):
        sys.exit("The libraries of the tests are missing: run scripts/install-deps check")
    os.execv(python, [python, *sys.orig_argv[1:]])
