"""Plugins and other C programs of the cases.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil
import subprocess

from paths import TOP


def build_programs():
    """Before the first node starts, because a compiler beside nodes delays their heartbeats."""
    env = {k: v for k, v in os.environ.items() if k not in ("MAKEFLAGS", "MFLAGS")}
    subprocess.run(["make", "-s", "-C", TOP, "-f", "mk/e2e.mk"], env=env, check=True)


def program(name):
    return os.path.join(TOP, "build/e2e", name)


def copy_plugin(name, to):
    return shutil.copy(program(name + ".so"), to)
