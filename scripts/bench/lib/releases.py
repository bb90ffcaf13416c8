"""Earlier releases, built with the flags of a package.  SPDX-License-Identifier: Apache-2.0"""
import dataclasses
import subprocess


@dataclasses.dataclass
class Release:
    name: str
    commit: str


LAST, SECOND_LAST = Release("0.3.0", "95729b4c"), Release("0.2.0", "84138b1c")


def optimized(release: Release) -> str:
    """Returns the path of its bilrostd."""
    subprocess.run(["scripts/ci/build-releases", "--optimized", release.commit], check=True)
    return "build/releases/%s-optimized/build/bilrostd" % release.commit
