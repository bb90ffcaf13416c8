"""The process: exit codes, error messages, reload, listeners.  SPDX-License-Identifier: Apache-2.0"""
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time

from api import api_get, with_api
from case_runner import has_speed_target, slow
from deadlines import DEADLINE
from logs import log_count, wait_logged
from mqtt import Client, gather
from ports import free_port
from startup import BARE, TCP, assert_start_fails, run_broker
from timing import report_speed
from waiting import assert_equal, retry
from websocket_client import websocket_upgrade


def test_exit_code_of_a_usage_error(w):
    for options in (["--nonsense"], ["stray"]):
        r = subprocess.run([w.args.broker, *options], capture_output=True, text=True, timeout=DEADLINE, check=False)
        assert r.returncode == 64, r.returncode


def test_exit_code_of_a_configuration_error(w):
    assert_start_fails(w, 78, 'x.conf:4: unknown key "wokers"; did you mean "workers"?', BARE + "\nwokers = 1;\n")
    assert_start_fails(w, 78, "x.conf:3: syntax error", BARE + "workers = = 1;\n")
    assert_start_fails(w, 78, "must be between 0 and 64", BARE, "-D", "workers=1000")
    assert_start_fails(w, 78, 'cannot read "/nonexistent"', BARE + 'auth: { acl_file = "/nonexistent"; };\n')
    # a name that does not exist
    acme = 'tenants: { acme: { }; };\n'
    assert_start_fails(w, 78, 'x.conf:3: tenant is "acne", but there is no such tenant: add it to tenants, which has default, acme',
                       BARE + TCP.replace("; }", '; tenant = "acne"; }') % "127.0.0.1:1" + acme)
    assert_start_fails(w, 78, 'x.conf:4: sys_tenant is "acne", but there is no such tenant', BARE + acme + 'sys_tenant = "acne";\n')
    assert_start_fails(w, 78, 'apiServerConfig.unixGroup is "no-such-group", but this machine has no such group',
                       BARE, "-D", "apiServerConfig.unixGroup=no-such-group")
    code, text = run_broker(w, BARE + TCP % "127.0.0.1:1", "--test-config")
    assert code == 0 and "good" in text, text
    r = subprocess.run([w.args.broker, "-c", "/nonexistent.conf"], capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert r.returncode == 78 and "/nonexistent.conf: cannot read it" in r.stderr, r.stderr


def test_configuration_errors_at_check_start_and_reload(w):
    """At --test-config, at a start and at a reload, which keeps the old configuration: one message with the position,
    exit code 78."""
    n = w.node()
    crt, key = n.certificate()
    other = n.file("other.key", subprocess.run(["openssl", "genrsa", "2048"], capture_output=True, text=True, check=True).stdout)
    n.start()
    c = Client(n.port, 5)
    c.connect("stays")
    with open(n.conf) as f:
        good = f.read()
    tls = 'listeners = ( { kind = "tls"; address = "127.0.0.1:0"; auth = "anonymous"; certFile = "%s"; keyFile = "%s"; }, '

    def listener(crt, key):
        return good.replace("listeners = ( ", tls % (crt, key))

    def added(text):
        return good + text
    end = len(good.splitlines())
    for config, expected in (
            (added("twice = 1;\ntwice = 2;\n"), '%s:%d: syntax error in column 1: duplicate setting name at "twice"' % (n.conf, end + 2)),
            (added("wokers = 1;\n"), '%s:%d: unknown key "wokers"; did you mean "workers"?' % (n.conf, end + 1)),
            (added('@include "%s"\n' % n.file("more", "\ninclude_mistake_count = 99;\n")), 'more:2: unknown key "include_mistake_count"'),
            (added('auth: { acl_file = "%s"; };\n' % n.file("acl", "user a\nallow b\n")), "acl:2: "),
            (added('auth: { password_file = "%s"; };\n' % n.file("pw", "# people\njoe:secret\n")), "pw:2: the password is plain text"),
            (added('auth: { password_file = "%s"; };\n' % n.dir), "cannot be read: Is a directory"),
            (added('tenants: { a: { aclFile = "/nonexistent"; }; };\n'), 'aclFile: cannot read "/nonexistent"'),
            (added('plugins = ["/nonexistent.so"];\n'), "/nonexistent.so: cannot open"),
            (added('sys_tenant = "defualt";\n'), '%s:%d: sys_tenant is "defualt", but there is no such tenant: add it to tenants, which has default'
             % (n.conf, end + 1)),
            (good.replace("listeners = ( ", 'listeners = ( { kind = "tcp"; address = "127.0.0.1:0"; auth = "anonymous"; tenant = "acme"; }, '),
             'tenant is "acme", but there is no such tenant: add it to tenants, which has default'),
            (good.replace("listeners = ( ", 'listeners = ( { kind = "unix"; address = "%s/s"; auth = "anonymous"; group = "no-such-group"; }, ' % n.dir),
             'group is "no-such-group", but this machine has no such group'),
            (good.replace('unixSocket = "";', 'unixSocket = "%s/api"; unixGroup = "no-such-group";' % n.dir).replace("enable = false", "enable = true"),
             'apiServerConfig.unixGroup is "no-such-group", but this machine has no such group'),
            (added('clusterConfig: { enable = true; env = "x"; host = "192.0.2.1"; };\n'),
             "192.0.2.1: an address other than loopback needs cluster keys and TLS between the nodes"),
            (added('clusterConfig: { enable = true; env = "x"; host = "0.0.0.0"; insecure = true; };\n'), "or else advertiseHost, must be the address"),
            (added('clusterConfig: { enable = true; env = "x"; advertiseHost = "here"; };\n'), '"here" is not a numeric address'),
            (added('clusterConfig: { enable = true; env = "x"; seedEndpoints = [%s]; };\n' % ", ".join(['"a:1"'] * 257)),
             "clusterConfig.seedEndpoints: at most 256 seeds"),
            (listener(crt, ""), 'kind is "tls": certFile and keyFile are needed'),
            (listener(crt, other), 'private key "%s": does not belong to the certificate' % other),
            (listener(key, key), 'certificate "%s": the file has no PEM block of this kind' % key),
            (listener(crt, n.dir), 'private key "%s": Is a directory' % n.dir)):
        with open(n.conf, "w") as f:
            f.write(config)
        for option in (["--test-config"], []):
            r = subprocess.run([w.args.broker, "-c", n.conf, *option], capture_output=True, text=True, timeout=DEADLINE, check=False)
            assert r.returncode == 78 and expected in r.stderr, (expected, option, r.returncode, r.stderr)
        n.reload(expected)
        assert c.publish("a", "still here", 1) in (0, 0x10)


def test_refused_reload_is_shown_in_the_status(w):
    """systemctl reload fails, and the status shows the reason until a reload succeeds."""
    n = w.node()
    port = with_api(n)
    n.wrapper = ["env", "RUNTIME_DIRECTORY=" + n.dir]
    n.start()

    def reload(pid=None):
        r = subprocess.run([w.args.broker, "-c", n.conf, "--reload", str(pid or n.process.pid)], capture_output=True, text=True, timeout=2 * DEADLINE,
                           check=False, env=dict(os.environ, RUNTIME_DIRECTORY=n.dir))
        return r.returncode, r.stderr

    def alarms():
        return [a["what"] for a in api_get(port, "/status")["alarms"]]
    retry(lambda: assert_equal(alarms(), []))  # the ranges need a leader first
    assert reload() == (0, "") and alarms() == []
    with open(n.conf) as f:
        good = f.read()
    for config, expected in ((good + "wokers = 1;\n", 'unknown key "wokers"'),  # shown to every user of the status
                             (good + 'auth: { acl_file = "%s"; };\n' % n.file("acl", "topic Deny x\n"), 'acl:1: "Deny" is not read, write'),
                             (good + "durability = \"memory\"; tenants: { default: { Durability = 0; }; };\n", "Durability is 0"),
                             # changes that need a restart must not prevent the next start
                             (good.replace('data_dir = ""', 'data_dir = "/proc/none/data"'), 'cannot create "/proc/none/data"'),
                             (good + 'clusterConfig: { enable = true; env = "x"; host = "192.0.2.1"; insecure = true; };\n',
                              "Cannot assign requested address")):
        with open(n.conf, "w") as f:
            f.write(config)
        code, text = reload()
        assert code == 78 and expected in text and "the reload was refused: nothing was changed" in text, (expected, code, text)
        assert len(alarms()) == 1 and "the last reload was refused" in alarms()[0] and expected in alarms()[0], alarms()
    with open(n.conf, "w") as f:
        f.write(good)
    assert reload() == (0, "") and alarms() == []
    assert reload(2**22 + 1) == (69, "bilrostd: process 4194305: No such process\n")
    assert reload("x")[0] == 64


def test_configuration_warnings(w):
    """At --test-config, in the log and in the status. The node still starts."""
    n = w.node()
    port = with_api(n)
    crt, key = n.certificate()
    old = os.path.join(n.dir, "old.crt")
    subprocess.run(["openssl", "x509", "-in", crt, "-signkey", key, "-out", old, "-days", "-1"], capture_output=True, check=True)
    n.edit("listeners = ( ", 'listeners = ( { kind = "tls"; address = "127.0.0.1:0"; auth = "anonymous"; certFile = "%s"; keyFile = "%s"; }, '
           % (old, key))
    with open(n.conf, "a") as f:
        f.write('clusterConfig: { env = "x"; seedEndpoints = "127.0.0.1:1"; };\n')
        f.write('auth: { password_file = "%s"; };\n' % n.file("users", ""))
    expected = ("certificate 1 of the file expired on ", "clusterConfig has seedEndpoints, but enable is not true",
                'users" is empty: it allows no access')
    r = subprocess.run([w.args.broker, "-c", n.conf, "--test-config"], capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert r.returncode == 0 and all("warning: " in line for line in r.stderr.splitlines()), r.stderr
    n.start()
    wait_logged(n, "node.ready")  # ranges without a leader raise alarms too
    found = api_get(port, "/status")["alarms"]
    assert ["expired on" in a["what"] for a in found if a["level"] == "critical"] == [True], found
    alarms = [a["what"] for a in found]
    for s in expected:
        assert s in r.stderr and any(s in a for a in alarms), (s, r.stderr, alarms)
        wait_logged(n, s)


def chain(n):
    """A root CA, an intermediate CA, and a server certificate of the latter, each with its key."""
    def openssl(*argv):
        subprocess.run(["openssl", *argv], check=True, capture_output=True, cwd=n.dir)
    n.file("ca.ext", "basicConstraints=CA:TRUE\n")
    openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "root.key", "-out", "root.pem", "-days", "9", "-subj", "/CN=root")
    for name, by, more in (("mid", "root", ["-extfile", "ca.ext"]), ("own", "mid", [])):
        openssl("req", "-newkey", "rsa:2048", "-nodes", "-keyout", name + ".key", "-out", "csr", "-subj", "/CN=" + name)
        openssl("x509", "-req", "-in", "csr", "-CA", by + ".pem", "-CAkey", by + ".key", "-CAcreateserial", "-days", "9", "-out", name + ".pem", *more)
    openssl("pkey", "-in", "own.key", "-aes256", "-passout", "pass:x", "-out", "locked.key")

    def text(name):
        with open(os.path.join(n.dir, name)) as f:
            return f.read()
    return text


@slow("takes about 9 s, with much processor time")
def test_invalid_certificate_files_are_explained(w):
    """--test-config and a start report the error, and never ask for a passphrase."""
    n = w.node()
    text = chain(n)
    own, mid, key = text("own.pem"), text("mid.pem"), text("own.key")
    for name, cert, keyfile, expected in (
            ("whole", own + mid, "own.key", None),
            ("windows", "\ufeff" + (own + mid).replace("\n", "\r\n"), "own.key", None),
            ("one file", own + mid + key, None, None),
            ("disorder", own + text("root.pem") + mid, "own.key", "warning: .*certificate 2 of the file is not the issuer of certificate 1"),
            ("reversed", mid + own, "own.key", "belongs to certificate 2 of the certificate file, but must belong to the first"),
            ("no line break", own.rstrip("\n") + mid, "own.key", r"line \d+: a line break is missing before -----BEGIN"),
            ("cut off", (own + mid)[:-300], "own.key", r"line \d+: what begins there has no -----END line: the file is cut off"),
            ("locked", own + mid, "locked.key", "needs a passphrase, which a service cannot ask for"),
            ("foreign", own + mid, "root.key", "does not belong to the certificate")):
        path = n.file("chain.pem", cert)
        config = BARE + ('listeners = ( { kind = "tls"; address = "127.0.0.1:0"; auth = ["anonymous"]; certFile = "%s"; keyFile = "%s"; } );\n'
                         % (path, os.path.join(n.dir, keyfile) if keyfile else path))
        code, out = run_broker(w, config, "--test-config")
        assert code == (0 if expected is None or expected.startswith("warning") else 78), (name, out)
        assert re.search(expected, out) if expected else "warning" not in out, (name, out)
        if code:
            assert_start_fails(w, 78, out.split(": ", 2)[-1].strip(), config)


def test_configuration_check_agrees_with_the_start(w):
    """Names, addresses and directories."""
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        s.listen()
        taken = s.getsockname()[1]
        cluster = 'clusterConfig: { enable = true; env = "x"; port = %d; };\nrpcConfig: { port = %d; };\n'
        for code, config, expected in (
                (78, BARE + TCP % "localhost:1883", 'cannot listen on "localhost:1883": write ADDRESS:PORT'),
                (69, BARE + TCP % ("127.0.0.1:%d" % taken), "another process already listens there"),
                (69, BARE + TCP % "192.0.2.1:1883", "this machine does not have that address"),
                (69, BARE + cluster % (taken, free_port()), "Address already in use"),
                (69, BARE + cluster % (free_port(), taken), "Address already in use"),
                (69, BARE.replace("enable = false", "httpPort = %d" % taken), "Address already in use"),
                (78, BARE.replace("enable = false", 'host = "localhost"; httpPort = %d' % free_port()), "localhost"),
                (78, BARE + TCP.replace("; }", '; }, { name = "all"; address = "*:1"; }') % "127.0.0.1:1",
                 "x.conf:3 already uses 127.0.0.1:1: choose another"),
                (78, BARE.replace("enable = false", "httpPort = 1") + TCP % "*:1", 'httpPort is "127.0.0.1:1", but the listener'),
                (78, BARE + cluster % (1, 1), 'rpcConfig.port is "127.0.0.1:1", but clusterConfig.port already uses it'),
                (78, 'data_dir = "/proc/none/data";\n', "/proc/none/data"),
                (78, 'data_dir = "/var/lib/bilrost-none/deeper/data";\n', "/var/lib/bilrost-none/deeper/data"),
                (78, BARE + 'listeners = ( { kind = "unix"; address = "/run/none/mqtt.sock"; auth = "anonymous"; } );\n', "/run/none/mqtt.sock"),
                (78, 'data_dir = "/etc";\n', "data_dir \"/etc\": ")):
            for option in (["--test-config"], []):
                assert_start_fails(w, code, expected, config, *option)
    n = w.node(data=True)
    with_api(n)
    n.start()
    r = subprocess.run([w.args.broker, "-c", n.conf, "--test-config"], capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert r.returncode == 0, r.stderr  # its own addresses are in use, by itself
    assert n.terminate() == 0
    for env, code in (("one", 0), ("two", 78)):  # the data belongs to the cluster that used it first
        with open(n.conf) as f:
            text = f.read()
        with open(n.conf, "w") as f:
            f.write(text + 'clusterConfig: { enable = true; env = "%s"; port = 0; };\nrpcConfig: { port = 0; };\n' % env)
        if code == 0:
            n.start().terminate()
        else:
            assert_file_rejected(w, n.conf, code, 'belong to the cluster "one", not to "two"')
        with open(n.conf, "w") as f:
            f.write(text)


def assert_file_rejected(w, path, code, expected):
    for option in (["--test-config"], []):
        r = subprocess.run([w.args.broker, "-c", path, *option], capture_output=True, text=True, timeout=DEADLINE, check=False)
        assert r.returncode == code and expected in r.stderr, (option, r.returncode, r.stderr)


def test_configuration_check_in_a_sandbox(w):
    """The service that lets hosts join has a read-only /var/lib. It must not refuse them for that, because the unit of
    the broker creates its directory."""
    if os.geteuid() != 0:
        raise w.skip("needs root")
    for directory, code in (("/var/lib/bilrost", 0), ("/var/lib/elsewhere", 71)):
        script = 'mount -t tmpfs test /var/lib && mkdir "$2" && mount -o remount,ro /var/lib && exec "$1" -c /dev/null -D data_dir="$2" ' \
                 "-D apiServerConfig.host= -D apiServerConfig.unixSocket= --test-config"
        r = subprocess.run(["unshare", "-m", "sh", "-c", script, "sh", os.path.abspath(w.args.broker), directory], capture_output=True, text=True, check=False)
        assert r.returncode == code, (directory, r.returncode, r.stderr)


def test_dumped_configuration_is_valid(w):
    code, text = run_broker(w, BARE + TCP % "127.0.0.1:1", "--dump-config")
    assert code == 0
    second_code, same = run_broker(w, text, "--dump-config")
    assert second_code == 0, same

    def values(t):
        return [line for line in t.splitlines() if not line.lstrip().startswith("#")]
    assert values(same) == values(text)


def test_exit_code_of_a_busy_port(w):
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        s.listen()
        assert_start_fails(w, 69, "another process already listens there", BARE + TCP % ("127.0.0.1:%d" % s.getsockname()[1]))
    assert_start_fails(w, 69, "this machine does not have that address", BARE + TCP % "192.0.2.1:1883")


def test_bad_certificates_are_reported(w):
    tls = 'listeners = ( { kind = "tls"; address = "127.0.0.1:0"; auth = ["anonymous"]; certFile = "@DIR@/x.conf"; keyFile = "@DIR@/x.conf"; } );\n'
    assert_start_fails(w, 78, 'certificate "', BARE + tls)


def test_foreign_data_directory_is_refused(w):
    config = BARE.replace('data_dir = ""', 'data_dir = "/etc"') + TCP % "127.0.0.1:0"
    assert_start_fails(w, 78, 'data_dir "/etc"', config)
    config = BARE.replace('data_dir = ""', 'data_dir = "/proc/nonexistent/x"') + TCP % "127.0.0.1:0"
    code, text = run_broker(w, config)
    assert code in (71, 77, 78) and "data_dir" in text, text


def verify(w, path):
    """The result of bilrostd --verify for a stopped node; bilrostctl must agree."""
    env = dict(os.environ)
    if os.path.exists(path) and os.stat(path).st_uid != os.geteuid():  # LeakSanitizer cannot look at a process that has become the owner
        env["LSAN_OPTIONS"] = "detect_leaks=0"

    def run_command(*argv):
        r = subprocess.run(argv, capture_output=True, text=True, timeout=DEADLINE, check=False, env=env)
        return r.returncode, r.stdout + r.stderr
    answer = run_command(w.args.broker, "--verify-data", path)
    assert run_command(os.path.join(os.path.dirname(w.args.broker), "bilrostctl"), "store", "verify", path) == answer
    return answer


def test_verify_as_root_keeps_file_ownership(w):
    """A broker that runs as another user could not read files that root created, and would drop its replicas."""
    if os.geteuid() != 0:
        raise w.skip("needs root")
    n = w.node(data=True).start()
    assert n.terminate() == 0
    data = os.path.join(n.dir, "data")
    files = [os.path.join(d, f) for d, below, names in os.walk(data) for f in ["", *below, *names]]
    for f in files:
        os.chown(f, 65534, 65534)
    assert verify(w, data) == (0, data + ": no damage\n")
    for d, _, names in os.walk(data):
        assert {os.stat(os.path.join(d, f)).st_uid for f in ["", *names]} == {65534}, (d, names)


def flip(path, at):
    with open(path, "r+b") as f:
        f.seek(at)
        byte = f.read(1)
        f.seek(at)
        f.write(bytes([byte[0] ^ 0x10]))


def test_verify_finds_damaged_data(w):
    n = w.node(data=True).start()
    data = os.path.join(n.dir, "data")
    keeper, talker = Client(n.port), Client(n.port)
    keeper.connect("keeper", clean=False)
    keeper.subscribe(("kept/#", 1))
    keeper.drop()
    talker.connect("talker")
    for i in range(50):
        talker.publish("kept/%d" % i, "x" * 100, 1)
    talker.disconnect()
    code, text = verify(w, data)
    assert code == 78 and "another process" in text, (code, text)
    n.kill()
    code, text = verify(w, data)
    assert code == 0 and "no damage" in text, (code, text)
    segment = sorted(f for f in os.listdir(os.path.join(data, "log")) if f.endswith(".rlog"))[0]
    path = os.path.join(data, "log", segment)
    with open(path, "rb") as f:
        at = f.read().index(b"x" * 100)
    flip(path, at + 50)
    code, text = verify(w, data)
    assert code == 65 and segment in text and "checksum" in text and "must be created again" in text, (code, text)
    n.launch()  # the only copy: nothing is deleted
    code = n.process.wait(DEADLINE)
    assert code == 78, (code, open(os.path.join(n.dir, "log")).read())
    wait_logged(n, "Its files were not changed. If no other node has the range")
    wait_logged(n, segment)
    flip(path, at + 50)
    code, text = verify(w, data)
    assert code == 0, (code, text)
    n.start()
    keeper = Client(n.port)
    keeper.connect("keeper", clean=False)
    gather([keeper], 50)
    keeper.disconnect()
    code, text = verify(w, "/nonexistent")
    assert code == 78 and "no data directory" in text, (code, text)
    code, text = verify(w, "/etc")
    assert code == 78, (code, text)


@slow("starts a node for each kind of damage")
def test_foreign_and_damaged_data_is_refused(w):
    """A newer format, another cluster, the log of another node, a damaged NODE file: exit code 78, each with
    instructions, and nothing is changed."""
    first, second = w.cluster(1)[0], w.cluster(1)[0]
    cluster = re.search('env = "([^"]+)"', open(first.conf).read()).group(1)
    data = os.path.join(first.dir, "data")
    for n in (first, second):
        wait_logged(n, "node.ready")
        assert n.terminate() == 0

    def refuses(*expected):
        before = tree(data)
        at = os.path.getsize(os.path.join(first.dir, "log"))
        first.launch()
        assert first.process.wait(DEADLINE) == 78, first.process.returncode
        with open(os.path.join(first.dir, "log"), errors="replace") as f:
            f.seek(at)
            text = f.read()
        for x in expected:
            assert x in text, (x, text)
        return before == tree(data)

    def tree(path):
        return {p: open(p, "rb").read() for d, _, names in os.walk(path) for p in [os.path.join(d, x) for x in names]}

    def written(name, content):
        path = os.path.join(data, name)
        with open(path, "rb") as f:
            original = f.read()
        with open(path, "wb") as f:
            f.write(content)
        return original
    original = written("FORMAT", b"bilrost-data 4000000000\n")
    assert refuses(data, "newer version", "install that version")
    written("FORMAT", b"bilrost-")
    assert refuses(data, "FORMAT is damaged", "restore a copy")
    written("FORMAT", original)
    first.edit('env = "%s"' % cluster, 'env = "others"')
    assert refuses(data, 'belong to the cluster "%s", not to "others"; correct' % cluster)
    first.edit('env = "others"', 'env = "%s"' % cluster)
    with open(os.path.join(data, "NODE"), "rb") as f:
        node = f.read()
    written("NODE", node[:-1] + bytes([node[-1] ^ 1]))
    assert refuses(data, "NODE is damaged", "restore a copy")
    written("NODE", node)
    log = os.path.join(data, "log")
    os.rename(log, log + ".own")
    shutil.copytree(os.path.join(second.dir, "data", "log"), log)
    refuses(log, "belongs to another node. Restore this node's own files", "see the log")  # this start is counted
    shutil.rmtree(log)
    os.rename(log + ".own", log)
    first.start()
    assert first.terminate() == 0


def test_reload_applies_valid_changes(w):
    n = w.node().start()
    c = Client(n.port, 5)
    c.connect("stays")
    with open(n.conf, "a") as f:
        f.write("wokers = 3;\n")
    n.process.send_signal(signal.SIGHUP)
    wait_logged(n, 'unknown key "wokers"')
    wait_logged(n, "nothing was changed")
    n.edit("wokers = 3;\n", "")
    n.edit('auth = "anonymous"', 'tenant = "acne"; auth = "anonymous"')
    n.process.send_signal(signal.SIGHUP)
    wait_logged(n, 'tenant is "acne", but there is no such tenant')
    n.edit('tenant = "acne"; ', "")
    with open(n.conf, "a") as f:
        f.write("tenants: { default: { MaximumQoS = 1; }; };\n")
    n.process.send_signal(signal.SIGHUP)
    wait_logged(n, "the configuration is in effect")
    assert c.publish("a", "still here", 1) in (0, 0x10)
    late = Client(n.port, 5)
    late.connect("new")
    assert late.subscribe(("x", 2)) == [1]


def test_reload_reports_settings_that_need_a_restart(w):
    n = w.node(config="drain_seconds = 20;\nsys_interval_seconds = 10;\n").start()
    n.edit("drain_seconds = 20;\nsys_interval_seconds = 10;", "drain_seconds = 10;\nsys_interval_seconds = 5;")
    output = n.reload()
    assert "sys_interval_seconds changes with the next restart" in output and "drain_seconds" not in output, output
    n.process.send_signal(signal.SIGTERM)
    wait_logged(n, "draining: at most 10 s")


def test_tenant_count_is_limited(w):
    """Thousands of tenants work. More than the maximum are refused, also when reloads add them in steps."""
    def tenants(letter, count):
        return "tenants : { %s };\n" % " ".join("%s%d : { };" % (letter, i) for i in range(count))
    assert_start_fails(w, 78, "there are 5001 tenants, but a node can have 4096", BARE + TCP % "127.0.0.1:1" + tenants("t", 5000), "--test-config")
    n = w.node(config=tenants("a", 2500))
    last = n.add_listener("tcp", 'tenant = "a2499";')
    n.start()
    n.edit(tenants("a", 2500), tenants("a", 2500)[:-3] + tenants("b", 2500)[11:])
    n.reload("but a node can have 4096")
    n.reload("nothing was changed")
    c = Client(last, 5)
    c.connect()
    assert c.publish("a", "x", 1) in (0, 0x10)


@has_speed_target
def test_shutdown_disconnects_clients_at_a_limited_rate(w):
    """maxDisconnPerSec, and a reload that changes it."""
    rate = "mqttServiceConfig : { server : { maxDisconnPerSec = %d; }; };\n"
    for before, after, is_quick in ((0, 12, False), (12, 0, True)):
        n = w.node(config=rate % before).start()
        clients = [Client(n.port, 5) for _ in range(60)]
        for c in clients:
            c.connect()
        n.edit(rate % before, rate % after)
        n.reload()
        began = time.monotonic()
        n.process.send_signal(signal.SIGTERM)
        assert all(c.closed() == 0x8B for c in clients)
        if is_quick:
            report_speed("60 disconnects without a limit", time.monotonic() - began, 4)
        else:
            assert time.monotonic() - began > 4  # at 12/s the last one is disconnected after 4.9 s, on any machine
        assert n.process.wait(DEADLINE) == 0


def test_reload_adds_and_removes_listeners(w):
    """One is added, one removed, one changed. Connected clients stay connected, and a busy port changes nothing."""
    n = w.node()
    second = n.add_listener("tcp", 'name = "second";')
    n.start()
    a, b = Client(n.port, 5), Client(second, 5)
    a.connect("a")
    b.connect("b")
    third = free_port()

    def reload(expected):
        n.reload(expected)
        for c, t in ((a, "a"), (b, "b")):
            assert c.publish(t, "still here", 1) in (0, 0x10)

    def is_open(port):
        try:
            c = Client(port, 5)
        except ConnectionRefusedError:
            return False
        c.connect(ok=False)
        assert c.expect(2).reason in (0, 0x87)
        return True

    with socket.socket() as busy:
        busy.bind(("127.0.0.1", 0))
        busy.listen()
        with open(n.conf) as f:
            before = f.read()
        n.edit("listeners = ( ", 'listeners = ( { kind = "tcp"; address = "127.0.0.1:%d"; auth = "anonymous"; }, '
               '{ kind = "tcp"; address = "127.0.0.1:%d"; auth = "anonymous"; }, ' % (third, busy.getsockname()[1]))
        reload("nothing was changed")
        assert is_open(second) and not is_open(third)
    with open(n.conf, "w") as f:
        f.write(before)
    n.edit('name = "second";', 'name = "other"; tenant = "new";')  # the same address, other clients
    n.edit("listeners = ( ", 'listeners = ( { kind = "tcp"; address = "127.0.0.1:%d"; auth = "anonymous"; }, ' % third)
    with open(n.conf, "a") as f:
        f.write("tenants : { new : { MaximumQoS = 0; }; };\n")
    reload("the configuration is in effect")
    assert is_open(third) and is_open(n.port)
    n.edit("tenants : { new : { MaximumQoS = 0;", "tenants : { new : { MaximumQoS = 0; RetainEnabled = false;")
    reload("the configuration is in effect")  # with a listener that the last reload has opened
    c = Client(second, 5)
    assert c.connect("c").prop(0x24) == 0
    assert b.subscribe(("x", 2)) == [2]  # b is unchanged
    n.edit('{ kind = "tcp"; address = "127.0.0.1:%d"; auth = "anonymous"; }, ' % third, "")
    reload("no longer listening on 127.0.0.1:%d" % third)
    assert not is_open(third) and is_open(second)


def test_shutdown_disconnects_clients(w):
    n = w.node().start()
    c = Client(n.port, 5)
    c.connect("x")
    n.process.send_signal(signal.SIGTERM)
    assert c.closed() == 0x8B
    assert n.process.wait(DEADLINE) == 0


def test_single_node_stops_without_a_warning(w):
    n = w.node(data=True).start()
    c = Client(n.port)
    c.connect("x", clean=False)
    assert c.subscribe(("a", 1)) == [1]
    n.process.send_signal(signal.SIGTERM)
    assert n.process.wait(DEADLINE) == 0
    assert log_count(n, " warn ") + log_count(n, " error ") == 0


def test_unix_socket(w):
    n = w.node()
    path = os.path.join(n.dir, "mqtt.sock")
    n.edit("listeners = ( ", 'listeners = ( { kind = "unix"; address = "%s"; auth = "anonymous"; }, ' % path)
    n.start()
    with socket.socket(socket.AF_UNIX) as s:
        s.settimeout(DEADLINE)
        s.connect(path)
        s.sendall(b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01a")
        assert s.recv(4) == b"\x20\x02\x00\x00"


def test_tls_and_websocket_listeners(w):
    n = w.node()
    crt, key = n.certificate()
    tls_port = n.add_listener("tls", 'certFile = "%s"; keyFile = "%s";' % (crt, key))
    ws_port = n.add_listener("ws")
    n.start()
    connect = b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01a"
    context = ssl.create_default_context(cafile=crt)
    with socket.create_connection(("127.0.0.1", tls_port), timeout=DEADLINE) as raw:
        with context.wrap_socket(raw, server_hostname="localhost") as s:
            s.sendall(connect)
            assert s.recv(4) == b"\x20\x02\x00\x00"
    with socket.create_connection(("127.0.0.1", ws_port), timeout=DEADLINE) as s:
        websocket_upgrade(s)
        s.sendall(b"\x82" + bytes([0x80 | len(connect)]) + b"\0\0\0\0" + connect)
        assert s.recv(6) == b"\x82\x04\x20\x02\x00\x00"


def test_start_timeout_is_extended_while_data_is_opened(w):
    """Opening a large log may take long, so the start timeout is extended before it begins."""
    n = w.node(data=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as s:
        path = os.path.join(n.dir, "notify")
        s.bind(path)
        s.settimeout(DEADLINE)
        os.environ["NOTIFY_SOCKET"] = path
        try:
            n.start()
        finally:
            del os.environ["NOTIFY_SOCKET"]
        output = []
        while not any("READY=1" in m for m in output):
            output.append(s.recv(4096).decode())
    assert any("STATUS=opening the data" in m and "EXTEND_TIMEOUT_USEC=" in m for m in output[:-1]), output
