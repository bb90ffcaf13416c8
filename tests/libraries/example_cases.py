"""The programs of examples/, unchanged.  SPDX-License-Identifier: Apache-2.0"""
import re

import faults
from applications import wait_for_all
from clients import connected
from connectors import wait_backlog
from shop import COMMANDS, EXAMPLES, README, Example, Shop
from waiting import assert_equal, retry, until
from world import Browser


def test_examples_kill(w):
    faults.kill(Shop(w).run())


def test_examples_hang(w):
    faults.hang(Shop(w).run())


def test_examples_drain(w):
    faults.drain(Shop(w).run())


def test_examples_lost_quorum(w):
    faults.lose_quorum(Shop(w).run())


def test_examples_restart_of_all(w):
    faults.restart_all(Shop(w).run())


def fill_queue(shop, count):
    orders = [str(number) for number in range(count)]
    publisher = connected(shop.first_node)
    for order in orders:
        assert publisher.publish("orders/new", order, 1) == 0
    return orders


def wait_busy(worker, count):
    wanted = len(worker.printed("done")) + count
    wait_for_all("work", lambda: [(worker, "makes no progress")] * (len(worker.printed("done")) < wanted))


def test_examples_lose_nothing_when_workers_are_killed(w):
    """Each language works alone on a backlog, so that a loss names it."""
    shop = Shop(w)
    for language in shop.languages:
        orders = fill_queue(shop, 40)
        worker = Example(shop, language, "worker", COMMANDS[language]["worker"])
        for _ in range(3):
            wait_busy(worker, 3)
            worker.kill()
            worker.start()

        wait_backlog(shop.first_node, "orders", 0)
        assert set(worker.printed("done")) == set(orders), language
        worker.kill()


def test_examples_end_in_order(w):
    """A publisher ends with its input. A worker finishes its order at Ctrl-C, so that none is done twice."""
    shop = Shop(w)
    for language in shop.languages:
        publisher = Example(shop, language, "publisher", COMMANDS[language]["publisher"])
        orders = ["grün %d" % number for number in range(30)]
        publisher.write(*orders)
        assert publisher.wait() == 0 and publisher.printed("sent") == orders, language

        worker = Example(shop, language, "worker", COMMANDS[language]["worker"])
        for _ in range(2):
            wait_busy(worker, 3)
            worker.interrupt()
            worker.wait()
            worker.start()

        wait_backlog(shop.first_node, "orders", 0)
        assert sorted(worker.printed("done")) == sorted(orders), language
        worker.kill()


def test_examples_leave_a_broken_order_to_the_queue(w):
    shop = Shop(w)
    shop.ctl("queue", "set", "orders", "attempts=2")
    publisher = connected(shop.first_node)
    for count, language in enumerate(shop.languages, 1):
        for order in "before", "broken", "after":
            assert publisher.publish("orders/new", order, 1) == 0

        worker = Example(shop, language, "worker", COMMANDS[language]["worker"])
        for _ in range(2):
            assert worker.wait() == 1, language
            worker.start()

        wait_backlog(shop.first_node, "orders", 0)
        assert (worker.printed("done"), shop.queue()["deadLetters"]) == (["before", "after"], count), language
        worker.kill()


def wait_errors(programs, pattern):
    wait_for_all(pattern, lambda: [(p, "says " + p.errors()) for p in programs if not re.search(pattern, p.errors(), re.I)])


def test_examples_repeat_orders_that_are_not_stored(w):
    shop = Shop(w)
    shop.ctl("--yes", "queue", "remove", "orders")
    shop.publishers = shop.start("publisher")
    for publisher in shop.publishers:
        publisher.write(publisher.name + " 0")
    wait_errors(shop.publishers, "no.matching.subscribers")

    shop.ctl("queue", "add", "orders", "orders/#", "maxBytes=1")
    wait_errors(shop.publishers, "quota|limit has been exceeded")
    assert not any(publisher.printed("sent") for publisher in shop.publishers)

    shop.ctl("queue", "set", "orders", "maxBytes=0")
    assert [publisher.wait() for publisher in shop.publishers] == [0] * len(shop.publishers)
    assert shop.queue()["queued"] == len(shop.publishers)


def test_examples_end_if_they_cannot_go_on(w):
    shop = Shop(w)
    workers = shop.start("worker")
    retry(lambda: assert_equal(shop.queue()["members"], len(workers)))
    for worker in workers:
        shop.ctl("session", "release", worker.name)
        connected(shop.first_node, worker.name).disconnect()
    wait_errors(workers, "same MQTT_CLIENT_ID")
    assert [worker.wait() for worker in workers] == [1] * len(workers)

    # Their sessions end while the queue is missing.
    workers = shop.start("worker")
    retry(lambda: assert_equal(shop.queue()["members"], len(workers)))
    shop.ctl("--yes", "queue", "remove", "orders")
    for worker in workers:
        shop.ctl("--yes", "session", "delete", worker.name)
    wait_errors(workers, "cannot subscribe")


def test_examples_report_what_is_refused(w):
    shop = Shop(w)
    workers = shop.start("worker", MQTT_PASSWORD="wrong")
    wait_errors(workers, "user name or password")
    assert [worker.wait() for worker in workers] == [1] * len(workers)

    shop.ctl("--yes", "queue", "remove", "orders")
    workers = shop.start("worker")
    wait_errors(workers, "cannot subscribe")
    assert [worker.wait() for worker in workers] == [1] * len(workers)

    # The certificate of the first node is unknown, so they must pass it.
    publishers = shop.start("publisher", MQTT_CA_FILE=shop.other_nodes[0].certificate_file)
    retry(lambda: assert_equal(faults.clients_of(shop.other_nodes[0]), {publisher.name for publisher in publishers}))


def test_examples_request_and_response(w):
    shop = Shop(w)
    line = dict(re.findall(r"MQTT_CLIENT_ID=shop:(re\w+)-1 (.*)", README))
    responders = [Example(shop, "javascript", "responder-%d" % number, line["responder"]) for number in range(2)]
    wait_for_all("start", lambda: [(r, "is not ready") for r in responders if "ready" not in open(r.output).read()])

    requester = Example(shop, "javascript", "requester", line["requester"])
    requester.write("apple", "plum")
    until(lambda: requester.printed("plum"))

    shop.first_node.kill()
    requester.write("pear")
    assert requester.wait() == 0
    assert [requester.printed(item) for item in ("apple", "plum", "pear")] == [["0.50"], ["unknown"], ["0.65"]]


def test_examples_live_page(w):
    shop = Shop(w)
    browser = Browser()
    w.exits.callback(browser.close)
    page = browser.driver
    page.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})

    def sign_in(password):
        page.get("file://%s/browser/index.html" % EXAMPLES)
        hosts = ",".join("127.0.0.1:%d" % node.wss_port for node in shop.nodes)
        for name, value in dict(hosts=hosts, user="shop", password=password).items():
            page.find_element("name", name).send_keys(value)
        page.find_element("tag name", "button").click()

    def wait_shown(status, rows):
        script = """return [document.querySelector('[role=status]').textContent,
                            Object.fromEntries([...document.querySelector('tbody').rows].map((r) => [...r.cells].map((c) => c.textContent)))]"""
        retry(lambda: assert_equal(page.execute_script(script), [status, rows]))

    sign_in("wrong")
    wait_shown("Connection refused: Bad User Name or Password", {})

    publisher, markup = connected(shop.other_nodes[1]), "<img src=x onerror='window.hacked=1'>"
    publisher.publish("orders/open", "3", 1, retain=True)
    sign_in(shop.password)
    at_first, at_second = ("Connected to 127.0.0.1:%d." % node.wss_port for node in shop.nodes[:2])
    wait_shown(at_first, {"orders/open": "3"})
    publisher.publish("orders/new", markup, 1)
    wait_shown(at_first, {"orders/open": "3", "orders/new": markup})
    assert not page.execute_script("return window.hacked")

    shop.first_node.kill()
    publisher.publish("orders/open", "4", 1, retain=True)
    wait_shown(at_second, {"orders/open": "4"})
