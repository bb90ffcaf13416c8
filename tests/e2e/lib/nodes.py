"""The nodes of a case, and the argument that every case gets.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time

from case_runner import MissingTool, Skip
from deadlines import DEADLINE
from failures import keep_log
from logs import wait_written
from ports import OPENING, free_port


class Node:
    """One bilrostd with its own directory; config: text that is appended to the basic configuration."""

    def __init__(self, args, config="", listeners=None, auth="anonymous", data=False):
        self.dir = tempfile.mkdtemp(prefix="bilrost-e2e-")
        self.port = free_port()
        listeners = listeners or '{ kind = "tcp"; address = "127.0.0.1:%d"; auth = "%s"; }' % (self.port, auth)
        self.conf = os.path.join(self.dir, "bilrostd.conf")
        with open(self.conf, "w") as f:
            f.write('data_dir = "%s";\nworkers = %d;\nlisteners = ( %s );\n' % (self.dir + "/data" if data else "", args.workers, listeners))
            f.write('apiServerConfig : { enable = false; unixSocket = ""; };\n' + config.replace("@DIR@", self.dir))
        if "clusterConfig" in config:  # for the functions of ranges.py
            self.set_api('host = "";')
        # Two descriptors of one file: reading does not move the write position of the broker.
        self.log_writer = open(os.path.join(self.dir, "log"), "a")
        self.log = open(os.path.join(self.dir, "log"), errors="replace")
        self.process, self.log_start = None, 0  # log_start: where the log of the current process begins
        self.args, self.wrapper = args, []  # wrapper: a command that starts the broker

    def add_listener(self, kind, more=""):
        """Adds a listener before the start; returns its port."""
        port = free_port()
        self.edit("listeners = ( ", 'listeners = ( { kind = "%s"; address = "127.0.0.1:%d"; auth = "anonymous"; %s }, '
                  % (kind, port, more))
        return port

    def set_api(self, settings):
        """Gives the node an admin API with these settings and a unix socket, from its next start on."""
        with open(self.conf) as f:
            old = re.search(r"^apiServerConfig.*", f.read(), re.M).group()
        self.edit(old, 'apiServerConfig: { unixSocket = "%s/api.sock"; %s };' % (self.dir, settings))

    def edit(self, old, new):
        """Replaces text in the configuration."""
        with open(self.conf) as f:
            text = f.read()
        assert old in text, old
        with open(self.conf, "w") as f:
            f.write(text.replace(old, new))

    def certificate(self):
        """A self-signed certificate for localhost: the paths of certificate and key."""
        crt, key = os.path.join(self.dir, "s.crt"), os.path.join(self.dir, "s.key")
        if shutil.which("openssl") is None:
            raise MissingTool("openssl")
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout",
                        key, "-out", crt, "-days", "2", "-subj", "/CN=localhost", "-addext",
                        "subjectAltName=DNS:localhost,IP:127.0.0.1"], check=True, capture_output=True)
        return crt, key

    def launch(self):
        """Starts the node without waiting for it."""
        self.log_start = os.path.getsize(self.log.name)
        self.process = subprocess.Popen([*self.wrapper, self.args.broker, "--config", self.conf], stdout=self.log_writer, stderr=self.log_writer,
                                        start_new_session=True)

    def start(self):
        self.launch()
        return self.wait()

    def wait(self):
        """Waits until the API is open, if the node has one, and the MQTT port of a single node.
        In a cluster, that port may need nodes that the case starts later."""
        with open(self.conf) as f:
            text = f.read()
        ports = re.findall(r"httpPort = (\d+)", text)
        if "clusterConfig" in text:
            OPENING[self.port] = self.process
        else:
            ports.append(self.port)
        addresses = [(socket.AF_INET, ("127.0.0.1", int(port))) for port in ports]
        addresses += [(socket.AF_UNIX, path) for path in re.findall(r'unixSocket = "(%s/[^"]+)"' % re.escape(self.dir), text)]
        end = time.monotonic() + DEADLINE
        while addresses:
            family, address = addresses[0]
            try:
                with socket.socket(family) as s:
                    s.settimeout(1)
                    s.connect(address)
                addresses.pop(0)
            except OSError:
                if self.process.poll() is not None or time.monotonic() > end:
                    raise RuntimeError("the broker does not start:\n" + self.tail(2000))
                time.sleep(0.01)
        return self

    def wait_ready(self, within=2 * DEADLINE):
        """Waits until the node serves clients. Its API opens earlier, while it joins and its ranges elect leaders.
        Reads the log, because a probing client would change metrics and events."""
        end = time.monotonic() + within
        while True:
            with open(self.log.name, "rb") as f:
                f.seek(self.log_start)
                if b" node.ready: " in f.read():
                    return self
            if self.process.poll() is not None or time.monotonic() > end:
                raise RuntimeError("the broker does not become ready:\n" + self.tail(2000))
            time.sleep(0.02)

    def tail(self, size):
        """The end of the log."""
        wait_written(self)
        with open(self.log.name, errors="replace") as f:
            return f.read()[-size:]

    def reload(self, expected="the configuration is in effect", within=DEADLINE):
        """Reloads like systemctl reload, waits for its end and for this text, and returns the new part of the log."""
        self.log.seek(0, os.SEEK_END)
        at, end = self.log.tell(), time.monotonic() + within
        self.process.send_signal(signal.SIGHUP)
        while True:
            self.log.seek(at)
            if expected in (output := self.log.read()) and re.search(r" node\.reload(ed|\.refused): ", output):
                return output
            assert time.monotonic() < end, "the log never says: " + expected
            time.sleep(0.02)

    def kill(self):
        """Like a power failure: SIGKILL."""
        self.process.kill()
        self.process.wait()

    def terminate(self, within=DEADLINE):
        """Like systemctl stop: SIGTERM, and the files stay; returns the exit code."""
        self.process.terminate()
        return self.process.wait(within)

    def file(self, name, content):
        path = os.path.join(self.dir, name)
        with open(path, "w") as f:
            f.write(content)
        return path

    def stop(self):
        """SIGTERM, and SIGKILL if the node does not stop; returns the exit code."""
        code = None
        if self.process:
            self.process.send_signal(signal.SIGTERM)
            try:
                code = self.process.wait(DEADLINE)
            except subprocess.TimeoutExpired:
                self.process.kill()
                code = self.process.wait()
                print("  the broker did not stop on SIGTERM")
        self.log.close()
        self.log_writer.close()
        keep_log(self.log.name)
        shutil.rmtree(self.dir, ignore_errors=True)
        return code


class World:
    """The argument of a case: the port of the shared node, and functions that run tools and other nodes."""

    def __init__(self, args, port, shared=None):
        self.args, self.port, self.shared, self.nodes, self.tools = args, port, shared, [], []
        self.skip = Skip
        self.exits, self.logs = contextlib.ExitStack(), []  # of other servers

    def directory(self):
        """A temporary directory that servers without root's rights can enter."""
        path = self.exits.enter_context(tempfile.TemporaryDirectory(prefix="bilrost-e2e-"))
        os.chmod(path, 0o755)
        return path

    def server(self, log, *argv, **kw):
        """Starts a program that appends its output to this file. It is killed at the end of the case."""
        program = shutil.which(argv[0], path=os.environ.get("PATH", "") + ":/usr/sbin")
        if program is None:
            raise MissingTool(argv[0])
        with open(log, "a") as f:
            p = subprocess.Popen([program, *argv[1:]], **{"stdin": subprocess.DEVNULL, "stdout": f, "stderr": f, **kw})
        self.exits.callback(lambda: (p.kill(), p.communicate()))
        self.logs += [log] * (log not in self.logs)
        return p

    def node(self, **kw):
        if self.args.port:
            raise Skip("needs its own node")
        n = Node(self.args, **kw)
        self.nodes.append(n)
        return n

    def cluster(self, count, same_seeds=False, prepare=None, started=None, **kw):
        """Starts `count` nodes of one cluster with their data on disk. The first one has no seeds, or all have the
        same. Returns when every started node is ready."""
        seed, nodes = free_port(), []
        if same_seeds:
            ports = [seed] + [free_port() for _ in range(count - 1)]
            for port in ports:
                n = self.node(data=True, config='clusterConfig : { enable = true; env = "e2e%d"; host = "127.0.0.1"; port = %d; '
                              'seedEndpoints = [%s]; };\nrpcConfig : { host = "127.0.0.1"; port = %d; };\n'
                              % (seed, port, ", ".join('"127.0.0.1:%d"' % p for p in ports), free_port()))
                n.launch()
                nodes.append(n)
            return [n.wait().wait_ready() for n in nodes]
        for i in range(count):
            n = self.node(data=True, config='clusterConfig : { enable = true; env = "e2e%d"; host = "127.0.0.1"; port = %d; '
                          'seedEndpoints = "%s"; };\nrpcConfig : { host = "127.0.0.1"; port = %d; };\n'
                          % (seed, free_port() if i else seed, "127.0.0.1:%d" % seed if i else "", free_port()), **kw)
            if prepare:
                prepare(n)
            nodes.append(n if started is not None and i >= started else n.start())
        for n in nodes[:started]:
            n.wait_ready()
        return nodes

    def tool(self, *argv, stdin=None, within=DEADLINE, port=None):
        """Runs a client until it ends; returns its output. Fails if the client fails or does not end in time."""
        if shutil.which(argv[0]) is None:
            raise MissingTool(argv[0])
        argv = [a.replace("@PORT@", str(port or self.port)) for a in argv]
        r = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=within, check=False)
        assert r.returncode == 0, "%s: exit code %d: %s" % (argv[0], r.returncode, r.stderr)
        return r.stdout

    def note(self, text):
        """Prints a figure with -v."""
        if self.args.verbose:
            print("  " + text, flush=True)

    def spawn(self, *argv):
        if shutil.which(argv[0]) is None:
            raise MissingTool(argv[0])
        argv = [a.replace("@PORT@", str(self.port)) for a in argv]
        p = subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.tools.append(p)
        return p

    def diagnostics(self):
        """The end of the logs of all nodes, for a failed case."""
        text = "".join("the log of node %d ends with\n%s\n" % (i, n.tail(1500)) for i, n in enumerate(self.nodes))
        for path in self.logs:
            with open(path, errors="replace") as f:
                text += "%s ends with\n%s\n" % (os.path.basename(path), f.read()[-1000:])
        return text

    def close(self):
        for path in [n.log.name for n in self.nodes] + self.logs:
            keep_log(path)
        self.exits.close()
        for p in self.tools:
            if p.poll() is None:
                p.kill()
            p.wait()
            p.stdout.close()
        for n in self.nodes:
            if n.process and n.process.poll() is None:  # the last nodes of a cluster would wait for a quorum
                os.killpg(n.process.pid, signal.SIGKILL)
            n.stop()


def rss(n, field="VmRSS"):
    with open("/proc/%d/status" % n.process.pid) as f:
        return next(int(line.split()[1]) for line in f if line.startswith(field)) * 1024
