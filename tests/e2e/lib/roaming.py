"""Clients and an operator that go on at any node while others fail.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import os
import random
import signal
import subprocess
import threading
import time

from deadlines import scaled
from mqtt import CONNACK, PINGREQ, PINGRESP, PUBLISH, SUBACK, SUBSCRIBE, Client, Closed, StrictClient, props, text
from paths import TOP

ANSWER_TIMEOUT = 3.0  # then a client tries another node
BROKEN = (AssertionError, Closed, OSError, subprocess.SubprocessError)
signals = []
signal.signal(signal.SIGTERM, lambda *_: signals.append(1))


class Nodes:
    def __init__(self, words, is_upgraded=False):
        """Each word is HOST:PORT,DIRECTORY. An upgraded cluster may refuse a client during a failure."""
        self.is_upgraded = is_upgraded
        self.nodes = [word.split(",") for word in words]

    def connect(self, cid="", topic_filter=None, qos=1, **kw):
        host, port = random.choice(self.nodes)[0].rsplit(":", 1)
        c = (Client if self.is_upgraded else StrictClient)(int(port), 5, host)
        c.acks = False
        c.connect(cid, ok=False, **kw)
        assert c.expect(CONNACK, ANSWER_TIMEOUT).reason == 0
        if topic_filter:
            c.send(SUBSCRIBE, 2, b"\0\1" + props(()) + text(topic_filter) + bytes([qos]))
            assert c.expect(SUBACK, ANSWER_TIMEOUT).codes == [qos]
        return c

    def command_line(self, *argv):
        return [os.path.join(TOP, "build/bilrostctl"), "-H", "unix:%s/api.sock" % random.choice(self.nodes)[1], "--yes", *argv]

    def command(self, *argv, timeout=2 * ANSWER_TIMEOUT):
        subprocess.run(self.command_line(*argv), check=True, capture_output=True, timeout=timeout)


def messages(c, ended):
    """The messages of one connection, which ends after some seconds."""
    end = time.monotonic() + random.uniform(2, 8)
    while time.monotonic() < end and not ended.is_set():
        p = c.inbox.pop(0) if c.inbox else c.recv(0.5)
        if p is None:
            c.send(PINGREQ, 0, b"")
            c.expect(PINGRESP, ANSWER_TIMEOUT)
        elif p.kind == PUBLISH:
            yield p


def start(end, action, *args, pause=0.2):
    def repeat():
        while not end.wait(pause):
            with contextlib.suppress(*BROKEN):
                action(*args)
    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    return thread


def insist(action, *args, clock=time.monotonic, **kw):
    end = clock() + scaled(90)
    while True:
        try:
            return action(*args, **kw)
        except BROKEN:
            if clock() > end:
                raise
            time.sleep(0.5)


def wait_for_sigterm(end, threads):
    """Then it ends these threads."""
    while not signals:
        time.sleep(0.2)
    end.set()
    for thread in threads:
        thread.join()
