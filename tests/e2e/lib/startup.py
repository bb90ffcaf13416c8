"""Runs bilrostd with a configuration that it may reject.  SPDX-License-Identifier: Apache-2.0"""
import os
import subprocess
import tempfile

from deadlines import DEADLINE

TCP = 'listeners = ( { kind = "tcp"; address = "%s"; auth = ["anonymous"]; } );\n'
BARE = 'data_dir = "";\napiServerConfig: { enable = false; unixSocket = ""; };\n'


def run_broker(w, config, *options, within=DEADLINE):
    """Runs bilrostd with this configuration until it ends: exit code and output."""
    with tempfile.TemporaryDirectory() as d:
        path = os.path.join(d, "x.conf")
        with open(path, "w") as f:
            f.write(config.replace("@DIR@", d))
        r = subprocess.run([w.args.broker, "-c", path, *options], capture_output=True, text=True, timeout=within,
                           check=False)
        return r.returncode, r.stdout + r.stderr


def assert_start_fails(w, code, expected, config, *options):
    got, text = run_broker(w, config, *options)
    assert got == code, "exit code %d instead of %d: %s" % (got, code, text)
    assert expected in text, text
