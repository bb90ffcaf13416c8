"""Runs bilrostctl.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import select
import socket
import subprocess
import threading
import time

from deadlines import DEADLINE
from waiting import CLUSTER_TIMEOUT, retry

# A bulk command prints this when it takes long, as on a busy machine.
PROGRESS = re.compile(r"^bilrostctl: \d+ of \d+ (lines are checked|changes of this step are done)\n", re.MULTILINE)


def ctl_path(w):
    return os.path.join(os.path.dirname(w.args.broker), "bilrostctl")


def run_ctl(w, *argv, stdin=None, env=None):
    r = subprocess.run([ctl_path(w), *argv], capture_output=True, text=True, timeout=2 * DEADLINE, check=False,
                       stdin=subprocess.DEVNULL if stdin is None else None, input=stdin, env=env)
    return r.returncode, r.stdout, r.stderr


def ctl(w, n, *argv, **kw):
    return run_ctl(w, "-H", "unix:" + os.path.join(n.dir, "api.sock"), *argv, **kw)


def checked_output(answer):
    code, out, err = answer
    assert code == 0 and PROGRESS.sub("", err) == "", answer
    return out


def wait_for_status(w, n, *patterns, code=None):
    """Repeats bilrostctl status until its output matches all patterns."""
    def attempt():
        got, out, err = ctl(w, n, "status")
        for p in patterns:
            assert re.search(p, out, re.M), (p, out, err)
        assert code is None or got == code, (got, out)
        return out
    return retry(attempt)


def run_relayed(w, n, interrupt, size, *argv):
    """Runs bilrostctl through a relay, which calls interrupt(process) when `size` bytes have passed. Returns exit code
    and output."""
    path, peer, end = os.path.join(n.dir, "relay.sock"), {}, time.monotonic() + 2 * CLUSTER_TIMEOUT
    with socket.create_server(path, family=socket.AF_UNIX) as relay:
        process = w.spawn(ctl_path(w), "-H", "unix:" + path, *argv)
        while process.poll() is None:
            assert time.monotonic() < end, "bilrostctl does not end"
            for s in select.select([relay, *peer], [], [], 0.1)[0][:1]:
                if s is relay:
                    client, server = relay.accept()[0], socket.socket(socket.AF_UNIX)
                    if server.connect_ex(os.path.join(n.dir, "api.sock")) == 0:
                        peer.update({client: server, server: client})
                    else:  # the interruption has killed the node between two requests
                        client.close()
                        server.close()
                    continue
                try:
                    peer[s].sendall(data := s.recv(1 << 18))
                except ConnectionError:
                    data = b""
                if not data:
                    peer.pop(peer[s]).close()
                    peer.pop(s).close()
                if 0 < size <= len(data):
                    interrupt(process)
                size -= len(data)
    for s in peer:
        s.close()
    os.unlink(path)
    out = process.stdout.read()
    assert size <= 0, "bilrostctl ended before the interruption: " + out
    return process.returncode, out


class Trace:
    """bilrostctl trace, and the lines that it has printed."""

    def __init__(self, w, n, *what):
        self.p = subprocess.Popen([ctl_path(w), "-H", "unix:" + os.path.join(n.dir, "api.sock"), "--json", "trace", *what],
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        w.tools.append(self.p)
        self.lines, self.thread = [], threading.Thread(target=self.read, daemon=True)
        self.thread.start()

    def read(self):
        for x in self.p.stdout:
            if x.endswith("\n"):  # or it was ended in the middle of a line
                self.lines.append(json.loads(x))

    def saw(self, **want):
        """Waits for a line with these fields."""
        def look():
            assert any(all(x.get(k) == v for k, v in want.items()) for x in self.lines), (want, self.lines[-5:])
        retry(look)

    def end(self):
        self.p.terminate()
        self.p.wait()
        self.thread.join()
