"""A node whose host lets it wait: for the log, a file, an address or systemd.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import threading

from alarms import alarms_of
from api import ADMIN, READ, api_request, expect_ok, socket_request, with_api
from case_runner import MissingTool, slow
from certificates import issue_certificate, make_authority, tls
from clients import PERSISTENT, assert_delivered, connected, subscribed
from clusters import wait_three_voters
from connectors import command
from deadlines import DEADLINE
from logs import log_of, wait_logged
from waiting import expect, retry


def assert_serves(n):
    assert_delivered(connected(n), "alive", subscribed(n, "alive", 1))


def lost_lines(n):
    return {kind: int(count) for kind, count in re.findall(r'log_lines_lost_total\{kind="(\w+)"} (\d+)', socket_request(n.dir, "/metrics")[1])}


def start_with_unread_log(n):
    n.process = subprocess.Popen([n.args.broker, "--config", n.conf], stderr=subprocess.PIPE, start_new_session=True)
    return n.wait()


def log_audit_line(api, name):
    assert api_request(api, "DELETE", "/user", ADMIN, user_id=name)[0] == 404


def log_audit_lines(api, count):
    rules = "".join("read %d/%s\n" % (k, "/".join(["x" * 30] * 7)) for k in range(100)).encode()
    for i in range(count):
        expect_ok(api_request(api, "PUT", "/role", ADMIN, rules, role_id=i))


def test_node_serves_and_stops_while_its_log_is_not_read(w):
    n = w.node()
    api = with_api(n)
    start_with_unread_log(n)
    log_audit_lines(api, 10)
    assert_serves(n)
    assert n.terminate() == 0
    assert b"node.stopped" not in n.process.communicate()[1]


def test_lines_for_a_collector_that_has_ended_are_counted(w):
    n = w.node()
    api = with_api(n)
    start_with_unread_log(n)
    n.process.stderr.close()
    log_audit_line(api, "unheard")
    retry(lambda: expect(lost_lines(n)["audit"] == 1))


@slow("fills the queue of the log")
def test_lost_log_lines_are_counted_and_audit_lines_go_last(w):
    n = w.node()
    api = with_api(n)
    start_with_unread_log(n)
    log_audit_lines(api, 250)  # 5 MB
    connected(n).disconnect(wait=True)
    log_audit_line(api, "the-last-one")
    alarms = alarms_of(n)
    assert lost_lines(n)["detail"] > 0 and lost_lines(n)["audit"] == 0 and "log_lines_lost" in alarms, alarms

    n.process.terminate()
    log = n.process.communicate(timeout=DEADLINE)[1].decode()
    assert "the-last-one" in log and re.search(r"log.lost: .* [1-9]\d* lines were lost, 0 of them", log)


@slow("waits for the alarm")
def test_file_that_hangs_stops_neither_clients_nor_the_stop(w):
    n = w.node(data=True)
    with_api(n)
    n.start().wait_ready()
    os.rename(n.conf, n.conf + ".good")
    os.mkfifo(n.conf)
    n.process.send_signal(signal.SIGHUP)
    retry(lambda: (assert_serves(n), expect("files_hang" in alarms_of(n))), within=2 * DEADLINE)

    # The file answers at last, and the reload that has waited behind it follows.
    n.process.send_signal(signal.SIGHUP)
    with open(n.conf, "w") as pipe, open(n.conf + ".good") as good:
        os.rename(n.conf, n.conf + ".pipe")
        shutil.copy(good.name, n.conf)
        pipe.write(good.read())
    retry(lambda: expect(log_of(n).count("node.reloaded") == 2 and "files_hang" not in alarms_of(n)))

    os.replace(n.conf + ".pipe", n.conf)
    n.process.send_signal(signal.SIGHUP)
    with open(n.conf, "w"):
        assert n.terminate() == 0
    assert "node.stopped" in log_of(n)


# ---- systemd ----


class Supervisor:
    """The socket for sd_notify."""

    def __init__(self, w, n):
        self.socket = w.exits.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self.socket.bind(os.path.join(n.dir, "notify"))
        self.socket.settimeout(DEADLINE)
        n.wrapper = ["env", "NOTIFY_SOCKET=%s/notify" % n.dir, "WATCHDOG_USEC=200000", "RUNTIME_DIRECTORY=" + n.dir]

    def wait(self, pattern):
        while not re.search(pattern, self.socket.recv(8192).decode()):
            pass

    def read_in_background(self):
        def read():
            with contextlib.suppress(OSError):
                self.wait("never")
        threading.Thread(target=read, daemon=True).start()


def test_start_waits_for_a_file_and_a_port(w):
    n = w.node(config='auth: { acl_file = "@DIR@/acl"; };\n')
    systemd = Supervisor(w, n)
    with socket.create_server(("127.0.0.1", n.port)):
        n.launch()
        systemd.wait("STATUS=waiting: .*acl_file.*No such file")
        n.file("acl", "pattern readwrite #\n")
        systemd.wait("STATUS=waiting: .*%d.*in use" % n.port)
    systemd.wait("READY=1")
    systemd.read_in_background()
    assert_serves(n)


def test_start_waits_for_each_kind_of_file(w):
    for config in 'auth: { jwt_keys = ["@DIR@/late"]; };', 'plugins = ["@DIR@/late.so"];', '@include "@DIR@/late"':
        n = w.node(config=config + "\n")
        systemd = Supervisor(w, n)
        n.launch()
        systemd.wait("STATUS=waiting: ")
        n.kill()


def test_node_waits_for_its_mount_and_never_writes_into_a_later_one(w):
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True, check=False).returncode != 0:
        raise MissingTool("unshare")
    n, disk = w.node(data=True), w.directory()
    systemd, data = Supervisor(w, n), os.path.join(n.dir, "data")
    os.makedirs(data, exist_ok=True)
    fstab = n.file("fstab", "tmpfs %s tmpfs noauto 0 0\n" % data)
    n.wrapper += ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/fstab && exec "$@"', fstab]

    def mount(*argv):
        subprocess.run(["nsenter", "--mount", "--target", str(n.process.pid), "mount", *argv, data], check=True)

    n.launch()
    systemd.wait("STATUS=waiting: .*is not mounted")
    mount("-t", "tmpfs", "tmpfs")
    systemd.wait("READY=1")
    systemd.read_in_background()
    assert os.listdir(data) == []

    mount("--bind", disk)
    assert n.process.wait(DEADLINE) == 75 and "a mount has replaced data_dir" in log_of(n)


def test_connect_waits_for_its_ca_file_under_systemd(w):
    n = w.node()
    cert, key = n.certificate()
    api = with_api(n, 'enableSSL = true; sslConfig: { certFile = "%s"; keyFile = "%s"; };' % (cert, key))
    n.start().wait_ready()
    argv = [os.path.join(os.path.dirname(w.args.broker), "bilrost-connect"), "--api", "https://localhost:%d" % api, "--ca", n.dir + "/late"]
    assert subprocess.run(argv, env={"BILROST_TOKEN": ADMIN}, capture_output=True, check=False).returncode == 78

    log = pathlib.Path(n.dir, "connect.log")
    w.server(str(log), *argv, env={"BILROST_TOKEN": ADMIN, "INVOCATION_ID": "1"})
    retry(lambda: expect("connect.api" in log.read_text()))
    shutil.copy(cert, n.dir + "/late")
    retry(lambda: expect("the broker answers" in log.read_text()))


@slow("waits for the end of an attempt")
def test_exit_code_tells_systemd_whether_to_try_again(w):
    nodes = {75: w.node(config='auth: { acl_file = "@DIR@/acl"; };\n'), 78: w.node(config="no_such_key = 1;\n"), 69: w.node()}
    nodes[69].edit("127.0.0.1:", "192.0.2.1:")
    for n in nodes.values():
        Supervisor(w, n).read_in_background()
        n.launch()
    assert [n.process.wait(DEADLINE) for n in nodes.values()] == list(nodes)


# ---- all system calls of the event loops ----

# These never wait, given that the sockets do not. futex is for the short locks that loops share with other threads.
HARMLESS = set("""accept4 bind brk clock_gettime close epoll_ctl epoll_pwait epoll_wait epoll_pwait2 eventfd2 fcntl futex getpeername getpid
    getrandom getrusage getsockname getsockopt gettid ioctl listen madvise mmap mprotect munmap prctl prlimit64 restart_syscall rt_sigprocmask sched_yield
    sched_getaffinity setsockopt shutdown sysinfo timerfd_settime set_robust_list rseq getuid geteuid uname""".split())
TRANSFERS = set("connect read readv recvfrom recvmmsg recvmsg sendmmsg sendmsg sendto write writev".split())
# The kernel answers from memory. The resolver of libevent reads its two files when they have changed.
KERNEL_FILES = re.compile(r"""["<](/proc/|/sys/|/dev/urandom|/etc/hosts|/etc/resolv.conf)|anon_inode:""")


def calls_that_may_wait(trace):
    """Of the threads that wait in epoll, from their first wait on."""
    loops, found = set(), set()
    for thread, name, arguments in re.findall(r"^(\d+) +(\w+)\((.*)", trace, re.M):
        if name.startswith("epoll_") and "wait" in name:
            loops.add(thread)
        if name == "close" and "[eventpoll]" in arguments:  # a starting node asks its seeds with a loop of its own
            loops.discard(thread)
        is_transfer = name in TRANSFERS and re.match(r"\d+<(socket|TCP|UDP|UNIX)", arguments)
        # A datagram socket that only asks for a route sends nothing.
        is_own_socket = name == "socket" and ("SOCK_NONBLOCK" in arguments or re.match("AF_INET6?, SOCK_DGRAM", arguments))
        is_glance = name == "poll" and re.search(r", 0[) ]", arguments)
        if thread in loops and not (name in HARMLESS or is_transfer or is_own_socket or is_glance or KERNEL_FILES.search(arguments)):
            found.add("%s(%s" % (name, arguments[:120]))
    return sorted(found)


def traced(w, n):
    if not shutil.which("strace"):
        raise MissingTool("strace")
    Supervisor(w, n).read_in_background()
    n.wrapper += ["strace", "-f", "-y", "--seccomp-bpf", "-e", "trace=!futex,clock_gettime", "-o", os.path.join(n.dir, "trace")]


def use_everything(w, n, port, ca, renewed):
    sleeper = subscribed(n, "stored", 1, "sleeper", **PERSISTENT)
    sleeper.disconnect(wait=True)
    c = tls(port, ca[0])
    c.connect("secure", will=("will", "gone", 1, True))
    assert c.publish("stored", "x" * 100000, 1, retain=True) == 0
    c.drop()
    assert connected(n, "sleeper", **PERSISTENT).message()[0] == "stored"

    for path in "/status", "/metrics", "/readyz":
        assert api_request(n.api, "GET", path, READ)[0] == 200, path
    command(w, n, "user", "generate", "pump")
    command(w, n, "backup", os.path.join(n.dir, "backup"))
    command(w, n, "export")

    for new, old in zip(issue_certificate(w, n.dir, ca, "next"), renewed):
        shutil.copy(new, old)
    wait_logged(n, "node.renewal", 2 * DEADLINE)
    n.add_listener("tls", 'certFile = "%s"; keyFile = "%s";' % renewed)
    with open("/proc/{0}/task/{0}/children".format(n.process.pid)) as f:
        os.kill(int(f.read().split()[0]), signal.SIGHUP)
    wait_logged(n, "node.reloaded")


def check_system_calls(w, create):
    """create(prepare) returns the nodes. The first one is traced."""
    first = []

    def prepare(n):
        n.api = with_api(n)
        if not first:
            ca = make_authority(w, n.dir, "ca")
            pair = issue_certificate(w, n.dir, ca, "server")
            first.extend((n, n.add_listener("tls", 'certFile = "%s"; keyFile = "%s";' % pair), ca, pair))
            traced(w, n)

    create(prepare)
    use_everything(w, *first)
    with open(os.path.join(first[0].dir, "trace"), errors="replace") as f:
        trace = f.read()
    assert not calls_that_may_wait(trace), "\n".join(calls_that_may_wait(trace)[:20])

    # The check can fail: other threads do make such calls.
    all_as_loops = "".join("%s epoll_wait(\n" % thread for thread in set(re.findall(r"^\d+", trace, re.M)))
    found = " ".join(calls_that_may_wait(all_as_loops + trace))
    assert all(call in found for call in ("openat(", "fdatasync(", "write(2<", "socket(AF_UNIX")), found[:2000]


@slow("waits for a renewal")
def test_event_loops_of_a_cluster_make_no_call_that_may_wait(w):
    check_system_calls(w, lambda prepare: wait_three_voters(w.cluster(3, prepare=prepare)))


@slow("waits for a renewal")
def test_event_loops_of_a_single_node_make_no_call_that_may_wait(w):
    def create(prepare):
        n = w.node(data=True)
        prepare(n)
        n.start().wait_ready()
    check_system_calls(w, create)
