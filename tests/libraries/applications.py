"""The libraries, and their programs as processes.  SPDX-License-Identifier: Apache-2.0"""
import dataclasses
import os
import subprocess
import time

from api import api_get
from deadlines import DEADLINE
from paths import NODE_MODULES, TOP
from waiting import RECOVERY_TIMEOUT

SOURCES = os.path.join(TOP, "tests/libraries")
BUILD = os.path.join(TOP, "build/libraries")

# These options let 30 virtual machines start on two cores, and leave no file when they are killed.
JAVA = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx64m", "-cp", f"{BUILD}/classes:{BUILD}/jars/*")
GO = (BUILD + "/go-program",)
PYTHON = (BUILD + "/venv/bin/python", SOURCES + "/python/program.py")
MICROPYTHON = ("env", f"MICROPYPATH={BUILD}/micropython/lib", BUILD + "/micropython/bin/micropython", SOURCES + "/micropython/program.py")
NODE = ("env", "NODE_PATH=" + NODE_MODULES, "node", SOURCES + "/js/program.js")


@dataclasses.dataclass(frozen=True)
class Library:
    name: str
    version: int  # of MQTT
    command: tuple
    qos_levels: tuple = (1, 2)
    has_host_list: bool = True
    has_connack_timeout: bool = True
    has_bound_handler: bool = False  # that works with $share

    def __str__(self):
        return "%s-%d" % (self.name, self.version)


LIBRARIES = (
    Library("paho-java", 3, (*JAVA, "Paho3"), has_connack_timeout=False),
    Library("paho-java", 5, (*JAVA, "Paho5"), has_connack_timeout=False),
    Library("spring", 3, (*JAVA, "Spring"), has_connack_timeout=False),
    Library("spring", 5, (*JAVA, "Spring"), has_connack_timeout=False),
    Library("hivemq", 3, (*JAVA, "HiveMq"), has_host_list=False, has_bound_handler=True),
    Library("hivemq", 5, (*JAVA, "HiveMq"), has_host_list=False, has_bound_handler=True),
    Library("paho-go", 3, GO, qos_levels=(1,), has_bound_handler=True),
    Library("autopaho", 5, GO, has_bound_handler=True),
    Library("paho-python", 3, PYTHON, has_host_list=False),
    Library("paho-python", 5, PYTHON, has_host_list=False),
    Library("mqttjs", 3, NODE),
    Library("mqttjs", 5, NODE),
    Library("umqtt", 3, MICROPYTHON, qos_levels=(1,), has_connack_timeout=False),
)


def chosen_libraries(w):
    libraries = [library for library in LIBRARIES if w.args.client in str(library)]
    assert libraries, "no library matches"
    return libraries


class Application:
    """One process with one client. The README describes the roles."""

    def __init__(self, w, library, role, qos, topic, ports):
        self.w, self.built_on, self.role, self.qos = w, library, role, qos
        self.name = "%s-%s-qos%d" % (library, role, qos)
        urls = ",".join("tcp://127.0.0.1:%d" % port for port in ports)
        self.command = (*library.command, role, str(library.version), str(qos), self.name, topic, urls)

        self.directory = w.directory()
        self.output = os.path.join(self.directory, self.name + ".messages")
        w.logs.append(self.output)
        self.start()

    def start(self):
        log = os.path.join(self.directory, self.name + ".log")
        with open(self.output, "a") as output:
            self.process = self.w.server(log, *self.command, stdin=subprocess.PIPE, stdout=output, cwd=self.directory)

    def stop(self):
        """Lets a worker of Spring or a program with the role "bound" end."""
        self.process.communicate(timeout=DEADLINE)
        assert self.process.returncode == 0, "%s ends with code %d" % (self.name, self.process.returncode)

    def messages(self):
        """The payloads that a publisher believes to have sent, or that a handler has got."""
        with open(self.output) as output:
            complete_lines = output.read().split("\n")[:-1]
        return set(complete_lines)


def describe(messages):
    return "%d messages, such as %s" % (len(messages), sorted(messages)[:3])


def wait_for_all(stage, find_problems):
    """Waits until find_problems() yields no (application, text). Otherwise prints them all, and fails with their libraries."""
    end = time.monotonic() + RECOVERY_TIMEOUT
    while (problems := list(find_problems())) and time.monotonic() < end:
        time.sleep(0.5)

    for application, text in problems:
        print("%s: %s %s" % (stage, application.name, text))
    libraries = sorted({str(application.built_on) for application, _ in problems})
    assert not problems, "%s: %s" % (stage, ", ".join(libraries))


def wait_subscribed(node, applications):
    def find_problems():
        subscriptions = api_get(node.api, "/subs", tenant_id="default", limit=200)["subscriptions"]
        subscribed = {subscription["clientId"] for subscription in subscriptions}
        return [(application, "has not subscribed") for application in applications if application.name not in subscribed]

    wait_for_all("start", find_problems)
