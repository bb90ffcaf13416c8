"""A cluster of three nodes, a browser, and helpers for the cases of the console.
SPDX-License-Identifier: Apache-2.0"""
import http.client
import json
import os
import shutil
import socket
import subprocess
import tempfile
import time

from selenium import webdriver
from selenium.common.exceptions import (ElementClickInterceptedException, ElementNotInteractableException,
                                        StaleElementReferenceException, WebDriverException)
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.keys import Keys  # noqa: F401, for the cases

from case_runner import Fixture
from deadlines import DEADLINE
from failures import keep_log

TOP = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../..")
CTL = os.path.join(TOP, "build/bilrostctl")
SECONDS = 2 * DEADLINE  # a page may take this long on a busy machine; some lists refresh every 15 s
NO_LEADER = "status of 500"  # in the browser log, for a request to a range that has lost its leader
OPERATORS = {"ann": "admin", "oda": "operate", "rita": "read"}  # name and role; the password is the name and "-secret"


def chromium():
    return shutil.which("chromium") or shutil.which("chromium-browser")


def skip_reason():
    if not chromium():
        return "chromium is not installed"
    if not shutil.which("chromedriver"):
        return "chromedriver is not installed"
    return None


class Browser:
    def __init__(self):
        self.dir = tempfile.mkdtemp(prefix="bilrost-browser-")
        o = webdriver.ChromeOptions()
        o.binary_location = chromium()
        for a in ("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
                  "--disable-component-update", "--disable-sync", "--disable-dev-shm-usage", "--hide-scrollbars", "--user-data-dir=" + self.dir):
            o.add_argument(a)
        if os.geteuid() == 0:
            o.add_argument("--no-sandbox")
        o.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(options=o, service=Service(shutil.which("chromedriver")))
        self.driver.set_script_timeout(SECONDS)

    def close(self):
        self.driver.quit()
        shutil.rmtree(self.dir, ignore_errors=True)


class Cluster:
    """Three nodes of scripts/virtualcluster; numbers begin with 1."""

    def __init__(self, count=3, conf="", auth='"anonymous", "password"'):
        self.dir = tempfile.mkdtemp(prefix="bilrost-console-")
        self.count = count
        self.env = dict(os.environ, VIRTUALCLUSTER_DIR=self.dir, EXTRA_CONF=conf, MQTT_AUTH=auth)

    def start(self):
        self.run("up", "-n", str(self.count))
        self.wait_healthy()
        self.ctl("user", "add", "lab", stdin="lab-secret\n")  # operators have no MQTT rights
        for name, role in OPERATORS.items():
            self.ctl("user", "add", name, stdin=name + "-secret\n")
            self.ctl("user", "operator", name, role)

    def run(self, *words):
        r = subprocess.run([os.path.join(TOP, "scripts/virtualcluster"), *words], env=self.env, capture_output=True, text=True,
                           timeout=2 * DEADLINE, check=False)
        assert r.returncode == 0, r.stdout + r.stderr
        return r.stdout

    def wait_healthy(self):
        """Waits until each node sees all nodes ready and as voters of all ranges."""
        def is_healthy(node):
            try:
                (a, status), (b, ranges) = (self.api("GET", path, node=node) for path in ("/status", "/store/ranges"))
            except OSError:  # the API opens after the MQTT port
                return False
            return (a == b == 200 and [n.get("ready") for n in status["nodes"]] == [True] * self.count and len(ranges) >= 4
                    and all(r["liveVoters"] == self.count and not r.get("reason") for r in ranges))
        end = time.monotonic() + 2 * SECONDS
        while not all(is_healthy(i + 1) for i in range(self.count)):
            assert time.monotonic() < end, self.api("GET", "/status")
            time.sleep(0.25)

    def value(self, node, key):
        with open("%s/n%d/node" % (self.dir, node)) as f:
            return dict(line.strip().split("=", 1) for line in f)[key]

    def ctl(self, *words, node=1, stdin=None):
        r = subprocess.run([CTL, "-H", "unix:%s/n%d/api.sock" % (self.dir, node), *words], input=stdin, capture_output=True, text=True,
                           timeout=DEADLINE, check=False)
        assert r.returncode == 0, "%s: %s%s" % (" ".join(words), r.stdout, r.stderr)
        return r.stdout

    def api(self, method, path, headers=None, body=None, node=1):
        """Sends a request to the admin API at the unix socket; returns the status, and JSON or text."""
        c = http.client.HTTPConnection("localhost", timeout=DEADLINE)
        c.sock = socket.socket(socket.AF_UNIX)
        c.sock.connect("%s/n%d/api.sock" % (self.dir, node))
        c.request(method, path, body, {k: v.encode() for k, v in (headers or {}).items()})
        r = c.getresponse()
        text = r.read().decode()
        c.close()
        return r.status, json.loads(text) if (r.getheader("Content-Type") or "").startswith("application/json") else text

    def log(self, node=1):
        with open("%s/n%d/log" % (self.dir, node), errors="replace") as f:
            return f.read()

    def keep_logs(self):
        for node in range(1, self.count + 1):
            keep_log("%s/n%d/log" % (self.dir, node))

    def close(self):
        self.keep_logs()
        self.run("down")
        shutil.rmtree(self.dir, ignore_errors=True)


class World:
    """The argument of a case. Elements of the page are given as CSS selectors."""

    def __init__(self, shared, name):
        self.cluster, self.driver, self.args, self.name = shared.cluster, shared.browser.driver, shared.args, name
        self.expected = []  # parts of messages in the browser log that are expected in this case
        self.close_page()
        self.driver.get_log("browser")

    def url(self, node=1):
        return "http://%s/console/" % self.cluster.value(node, "api")

    def close_page(self):
        """Closes the page and then forgets the session. An open page would get 401 for its next refresh."""
        self.driver.get("about:blank")
        self.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})

    def sign_in(self, user="ann", node=1, route="#/overview", url=None):
        """Opens the console of a node at this route, signed in as this operator."""
        self.close_page()
        self.driver.get((url or self.url(node)) + route)
        self.type("input[name=user]", user)
        self.type("input[name=password]", user + "-secret")
        self.click("form.sign-in button.primary")
        self.wait("main h1")

    def open(self, route):
        """Opens another page, like a click on a link, and waits until it has replaced the current one."""
        self.js("window.pageBefore = location.hash !== arguments[0] && document.querySelector('main .page');"
                "location.hash = arguments[0]", route)
        self.until(lambda: self.js("return !window.pageBefore?.isConnected"), "the page stays")

    def js(self, script, *args):
        return self.driver.execute_script(script, *args)

    def until(self, condition, message="", within=SECONDS):
        """Waits until condition() is true; returns its result. The page may change meanwhile."""
        end, last, pause = time.monotonic() + within, None, 0.05
        while time.monotonic() < end:
            try:
                last = condition()
                if last:
                    return last
            except (StaleElementReferenceException, ElementClickInterceptedException, ElementNotInteractableException) as e:
                last = e.msg  # the element was replaced, covered or hidden, and has got no click
            time.sleep(pause)
            pause = min(1.3 * pause, 0.4)
        raise AssertionError("%s: %r after %d s; the page says\n%s" % (message or "it does not come", last, within, self.text("body")))

    def all(self, selector):
        return self.driver.find_elements("css selector", selector)

    def wait(self, selector):
        """The first visible element for this selector."""
        return self.until(lambda: next((e for e in self.all(selector) if e.is_displayed()), None), selector + " does not appear")

    def text(self, selector="main"):
        return self.js("return document.querySelector(arguments[0])?.innerText ?? ''", selector)

    def wait_text(self, text, selector="main", within=SECONDS):
        """Waits until the page has this text."""
        self.until(lambda: text in self.text(selector), "%r does not appear" % text, within)

    def wait_text_gone(self, text, selector="main"):
        self.until(lambda: text not in self.text(selector), "%r stays" % text)

    def click(self, selector, text=None):
        """Clicks the first visible element for this selector, or the one with this text."""
        def find():
            e = next((e for e in self.all(selector) if e.is_displayed() and e.is_enabled() and (text is None or e.text.strip() == text)), None)
            if e:
                e.click()
            return e
        self.until(find, "%s %s cannot be clicked" % (selector, text or ""))

    def type(self, selector, text):
        """Replaces the text of a field."""
        e = self.wait(selector)
        e.clear()
        e.send_keys(text)

    def set_appearance(self, dark=False, phone=False, height=860):
        """Sets a light or dark page, with the size of a desktop or a phone."""
        d = self.driver
        d.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]})
        d.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {
            "width": 390 if phone else 1280, "height": 844 if phone else height, "deviceScaleFactor": 1, "mobile": phone})

    def picture(self, name):
        """Saves light, dark and phone pictures of the page with --pictures. Fails if a phone would need horizontal
        scrolling."""
        for kind in ("light", "dark", "phone"):
            self.set_appearance(dark=kind == "dark", phone=kind == "phone")
            if kind == "phone":
                wide = self.js("return document.documentElement.scrollWidth - innerWidth")
                assert wide <= 0, "%s is %d pixels too wide for a phone" % (name, wide)
            if self.args.pictures:
                os.makedirs(self.args.pictures, exist_ok=True)
                self.driver.save_screenshot("%s/%s-%s.png" % (self.args.pictures, name, kind))
        self.set_appearance()

    def diagnostics(self):
        """The page and the browser log, for a failed case."""
        try:
            if self.args.pictures:
                self.driver.save_screenshot("%s/failed-%s.png" % (self.args.pictures, self.name))
            return "the page says\n%s\nthe browser says\n%s\n" % (self.text("body"), self.driver.get_log("browser"))
        except WebDriverException as e:
            return str(e)

    def close(self):
        self.cluster.keep_logs()


class SharedCluster(Fixture):
    """The cluster and the browser of one process."""

    def __init__(self, args):
        self.args, self.cluster, self.browser, self.now = args, None, None, None

    def open(self):
        self.cluster = Cluster()
        self.cluster.start()
        self.browser = Browser()

    def world(self, name):
        self.now = World(self, name)
        self.now.set_appearance()
        return self.now

    def check_errors(self):
        """Script errors and violations of the Content-Security-Policy."""
        errors = [m["message"] for m in self.browser.driver.get_log("browser") if m["level"] == "SEVERE"]
        errors = [m for m in errors if not any(e in m for e in self.now.expected)]
        return "\nthe browser reports errors:\n" + "\n".join(errors) if errors else None

    def close(self):
        if self.browser:
            self.browser.close()
        if self.cluster:
            self.cluster.close()
