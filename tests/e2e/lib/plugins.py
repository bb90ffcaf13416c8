"""Compiles plugins.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil
import subprocess

from paths import TOP

DOOR = os.path.join(TOP, "etc/examples/plugin/door.c")
LEADER_ZONE = os.path.join(TOP, "etc/examples/plugin/leader_zone.c")


def build_plugin(w, source, to, *options):
    cc = shutil.which("cc") or shutil.which("gcc")
    if cc is None:
        raise w.skip("no C compiler is installed")
    subprocess.run([cc, "-std=c11", "-D_GNU_SOURCE", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-pthread",
                    "-o", to, source, *options, "-I" + os.path.join(TOP, "include")], check=True)
    return to
