"""Opens each page of the console in Chromium.  SPDX-License-Identifier: Apache-2.0"""
import contextlib
import json
import os
import socket
import subprocess
import sys
import time
import urllib.request
from typing import Any, Iterator

from lib.fleet.device import name_of
from lib.fleet.fleet import Fleet
from lib.fleet.meter import Scope
from lib.fleet.nodes import wait_for

ROUNDS = 2

# A case of tests/docs compares these with console/pages.
PAGES = {
    "overview": Scope.MANY,  # shows the longest queues
    "clients": Scope.ONE,
    "clients?online=true": Scope.MANY,
    "clients?sort=backlog": Scope.MANY,
    "clients?search=nothing": Scope.MANY,
    "clients/" + name_of(100): Scope.ONE,
    "topics": Scope.ONE,
    "queues": Scope.ONE,
    "cluster": Scope.ONE,
    "users": Scope.ONE,
    "users/roles": Scope.ONE,
    "users/bans": Scope.ONE,
    "tenants": Scope.ONE,
    "tenants/default": Scope.ONE,
}

SIGN_IN = "return fetch('session', {method: 'POST', headers: {'X-Bilrost-Console': '1'}, body: JSON.stringify({token: arguments[0]})}).then(r => r.status)"
COUNT_REQUESTS = """
    const plain = window.fetch;
    window.requests = {open: 0, ended: 0, failed: []};
    window.fetch = async (...all) => {
        requests.open++;
        try {
            const reply = await plain(...all);
            if (reply.status >= 500)
                requests.failed.push(reply.url);
            return reply;
        } finally {
            requests.open--;
            requests.ended++;
        }
    };"""


class Browser:
    def __init__(self, url: str) -> None:
        self.url = url

    def call(self, path: str, body: dict[str, Any], method: str = "POST") -> Any:
        request = urllib.request.Request(self.url + path, json.dumps(body).encode(), method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=120) as answer:
            return json.load(answer)["value"]

    def run(self, script: str, *arguments: str) -> Any:
        return self.call("/execute/sync", {"script": script, "args": arguments})

    def show(self, page: str) -> None:
        """Returns when the page has its answers."""
        earlier = self.run("location.hash = '#/' + arguments[0]; return requests.ended", page)
        while True:
            before = self.run("return requests")
            time.sleep(0.2)
            if before["failed"]:
                sys.exit("the page %s has failed: %s" % (page, before["failed"]))
            if before["ended"] > earlier and before["open"] == 0 and before == self.run("return requests"):
                return


def is_listening(port: int) -> bool:
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def new_browser(profile: str) -> Iterator[Browser]:
    with socket.create_server(("127.0.0.1", 0)) as s:
        port = s.getsockname()[1]

    options = ["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking", "--disable-component-update",
               "--disable-dev-shm-usage", "--user-data-dir=" + profile] + ["--no-sandbox"] * (os.geteuid() == 0)
    with subprocess.Popen(["chromedriver", "--port=%d" % port], stdout=subprocess.DEVNULL) as driver, contextlib.ExitStack() as cleanup:
        cleanup.callback(driver.kill)
        wait_for(lambda: is_listening(port), "chromedriver")
        browser = Browser("http://127.0.0.1:%d/session" % port)
        browser.url += "/" + browser.call("", {"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": options}}}})["sessionId"]
        cleanup.callback(browser.call, "", {}, "DELETE")
        yield browser


def measure_console(fleet: Fleet) -> None:
    with new_browser(str(fleet.nodes.where / "browser")) as browser:
        browser.call("/url", {"url": "http://127.0.0.1:%d/console/#/queues" % fleet.nodes.port(1, "api")})
        if browser.run(SIGN_IN, fleet.nodes.token) != 200:
            sys.exit("the console has refused the token")
        browser.call("/refresh", {})
        browser.run(COUNT_REQUESTS)

        for _ in range(ROUNDS):
            for page, scope in PAGES.items():
                with fleet.meter.step("console: " + page, scope):
                    browser.show(page)
