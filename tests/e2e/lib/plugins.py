"""Compiles plugins.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil
import subprocess

from paths import TOP

DOOR = os.path.join(TOP, "etc/examples/plugin/door.c")


def build_plugin(w, source, to):
    cc = shutil.which("cc") or shutil.which("gcc")
    if cc is None:
        raise w.skip("no C compiler is installed")
    subprocess.run([cc, "-std=c11", "-D_GNU_SOURCE", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-pthread",
                    "-I" + os.path.join(TOP, "include"), "-o", to, source], check=True)
    return to
