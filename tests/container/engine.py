"""A network with DNS for each case, and the containers of pods in namespaces.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import ctypes
import itertools
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile

from deadlines import DEADLINE
from paths import TOP
from waiting import retry, until

CLONE_NEWNET = 0x40000000
GATEWAY = "10.88.0.1"


def output(*argv, **kw):
    r = subprocess.run(argv, capture_output=True, text=True, timeout=2 * DEADLINE, check=False, **kw)
    assert r.returncode == 0, (argv[-4:], r.stdout, r.stderr)
    return r.stdout


def read(path):
    with open(path, errors="replace") as f:
        return f.read()


def write(path, text):
    with open(path, "w") as f:
        f.write(text)
    return path


class Image:
    def __init__(self, archive, root):
        self.archive, self.root = archive, root
        self.config = json.loads(output("skopeo", "inspect", "--config", "--raw", "oci-archive:" + archive))["config"]


class ControlGroup:
    """Limits for one container."""

    def __init__(self, name, memory, processors):
        quota = round(processors * 100000)
        if os.path.exists("/sys/fs/cgroup/cgroup.controllers"):
            groups = {"": ("/", {"memory.max": memory, "cpu.max": "%d 100000" % quota})}
        else:
            own = {c: line.split(":")[2] for line in read("/proc/self/cgroup").splitlines() for c in line.split(":")[1].split(",")}
            groups = {"memory": (own["memory"], {"memory.limit_in_bytes": memory}), "cpu": (own["cpu"], {"cpu.cfs_quota_us": quota})}
        self.dirs = {}  # by their path in the container
        for controller, (parent, limits) in groups.items():
            path = self.dirs["/sys/fs/cgroup/" + controller] = "/sys/fs/cgroup/%s%s/%s" % (controller, parent, name)
            os.mkdir(path)
            for file, value in limits.items():
                write("%s/%s" % (path, file), str(value))

    def remove(self):
        for path in self.dirs.values():
            retry(lambda: os.rmdir(path))


class Container:
    """mounts: (directory, path, is_read_only). limits: (bytes, processors). Without `user`, that of the image applies."""

    def __init__(self, engine, name, argv, env=(), mounts=(), address=None, user=None, is_read_only=True, limits=None, resolver=""):
        self.engine, self.name, self.address = engine, name, address or engine.new_address()
        self.uid, self.gid = (user or engine.image.config["User"]).split(":")
        self.env = [*engine.image.config["Env"], *["%s=%s" % pair for pair in dict(env).items()]]
        self.dir, self.link = engine.directory(), "v%d" % next(engine.numbers)
        self.group = limits and ControlGroup(os.path.basename(self.dir), *limits)
        self.network = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo && exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.process = None
        engine.containers.append(self)
        self.network.stdout.readline()
        inside = ["nsenter", "--net", "--target", str(self.network.pid)]
        output("ip", "-batch", "-", input="link add {0} type veth peer name eth0 netns {1}\nlink set {0} master br0 up\nneigh flush dev br0\n"
               .format(self.link, self.network.pid))
        output(*inside, "ip", "-batch", "-", input="address add %s/16 dev eth0\nlink set eth0 up\nlink set lo up\n" % self.address)
        files = [(write(self.dir + "/hosts", "127.0.0.1 localhost\n%s %s\n" % (self.address, name)), "/etc/hosts", True),
                 (write(self.dir + "/resolv.conf", "nameserver %s\n%s" % (GATEWAY, resolver)), "/etc/resolv.conf", True)]
        groups = self.group.dirs if self.group else {}
        join = "".join("echo $$ >%s/cgroup.procs && " % path for path in groups.values())
        script = self.start_script(argv, [*files, *mounts, *[(d, path, True) for path, d in groups.items()]], is_read_only)
        with open(self.dir + "/stdout", "a") as out, open(self.dir + "/stderr", "w") as err:
            os.fchown(out.fileno(), int(self.uid), -1)  # as runc does, so that a hook can write to the log
            self.process = subprocess.Popen([*inside, "sh", "-c", join + 'exec "$@"', "sh", "unshare", "--mount", "--uts", "--ipc", "--cgroup",
                                             "--pid", "--kill-child", "sh", "-ec", script], stdin=subprocess.DEVNULL, stdout=out, stderr=err)

    def start_script(self, argv, mounts, is_read_only):
        root = self.dir + "/root"
        lines = ["hostname " + self.name, "mkdir -p %s/root %s/upper %s/work" % (self.dir, self.dir, self.dir),
                 "mount -t overlay -o lowerdir=%s,upperdir=%s/upper,workdir=%s/work overlay %s" % (self.engine.image.root, self.dir, self.dir, root),
                 "mount -t proc proc %s/proc" % root]
        for source, path, is_mount_read_only in [*[(d, d, False) for d in ("/dev/null", "/dev/urandom")], *mounts]:
            lines += ["%s %s%s" % ("mkdir -p" if os.path.isdir(source) else "touch", root, path),
                      "mount -o bind%s %s %s%s" % (",ro" if is_mount_read_only else "", source, root, path)]
        if is_read_only:
            lines.append("mount -o remount,bind,ro " + root)
        return "\n".join(lines) + "\nexec " + shlex.join(["setpriv", "--no-new-privs", "env", "-i", *self.env, shutil.which("chroot"), "--groups=",
                                                          "--userspec=%s:%s" % (self.uid, self.gid), root, *argv])

    def pid(self):
        """Of process 1 of the container."""
        return int(read("/proc/{0}/task/{0}/children".format(self.process.pid)).split()[0])

    def run(self, *argv, stdin=""):
        """As `docker exec`; returns the output, and fails unless the exit code is 0."""
        assert os.stat("/proc/%d" % self.pid()).st_uid == int(self.uid), "the container has not started yet"
        return output("nsenter", "--all", "--root", "--wd", "--target", str(self.pid()), "-S", self.uid, "-G", self.gid, "env", "-i", *self.env, *argv,
                      input=stdin)

    def ctl(self, *argv):
        return json.loads(self.run("bilrostctl", "--json", *argv))

    def log(self):
        return read(self.dir + "/stdout") + read(self.dir + "/stderr")

    def wait_logged(self, text):
        until(lambda: text in self.log())

    def wait(self, within):
        """Returns the exit code."""
        code = self.process.wait(within)
        self.remove()
        return code

    def stop(self, within):
        os.kill(self.pid(), signal.Signals[self.engine.image.config["StopSignal"]])
        assert self.wait(within) == 0

    def remove(self):
        """Kills the container, and frees its address."""
        if self.process and self.process.poll() is None:
            try:
                os.kill(self.pid(), signal.SIGKILL)  # unshare then waits until the locks of the volumes are free
            except (LookupError, OSError):
                self.process.kill()
            self.process.wait()
        if self.network.poll() is None:
            subprocess.run(["ip", "link", "delete", self.link], capture_output=True, check=False)
            self.network.communicate()
            if self.group:
                self.group.remove()


class Engine:
    """The argument of a case. Moves this process into a new network."""

    def __init__(self, image):
        assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0, "network namespaces are not allowed here"
        self.image, self.containers, self.numbers, self.threads = image, [], itertools.count(), []
        self.dir, self.exits = tempfile.mkdtemp(prefix="bilrost-container-"), contextlib.ExitStack()
        self.addresses = ("10.88.%d.%d" % (200 - i // 200, 250 - i % 200) for i in itertools.count())
        output("ip", "-batch", "-", input="link set lo up\nlink add br0 address 02:00:00:00:00:01 type bridge\n"
               "address add %s/16 dev br0\nlink set br0 up\n" % GATEWAY)
        self.set_names([])
        self.dns = subprocess.Popen([sys.executable, TOP + "/tests/e2e/lib/dns.py", GATEWAY, "53", self.dir + "/zone"], stdout=subprocess.PIPE)
        self.dns.stdout.readline()

    def new_address(self):
        """Each is lower than those before, so the newest node has the lowest address."""
        return next(self.addresses)

    def set_names(self, pairs):
        os.rename(write(self.dir + "/zone.new", "".join("%s A %s\n" % pair for pair in pairs)), self.dir + "/zone")

    def directory(self, uid=0, gid=0, mode=0o755):
        path = tempfile.mkdtemp(prefix="bilrost-", dir=self.dir)
        os.chown(path, uid, gid)
        os.chmod(path, mode)
        return path

    def serve(self, *argv):
        """Runs a server until the end of the case."""
        with open("%s/%s.log" % (self.dir, argv[0]), "w") as log:
            server = self.exits.enter_context(subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        self.exits.callback(server.kill)

    def founders(self):
        """The containers, also removed ones, that have created the store of the sessions."""
        return [c.name for c in self.containers if "this node created store inbox.store" in c.log()]

    def diagnostics(self):
        return "".join("\n--- %s at %s\n%s" % (c.name, c.address, c.log()[-2500:]) for c in self.containers[-6:])

    def close(self):
        for thread in self.threads:
            thread.is_over = True
        for c in self.containers:
            c.remove()
        self.exits.close()
        self.dns.kill()
        self.dns.communicate()
        shutil.rmtree(self.dir)
