"""The page Queues.  SPDX-License-Identifier: Apache-2.0"""
import json

from clients_cases import HTML_INJECTION, client, confirm


def info(w):
    return w.cluster.api("GET", "/queue/named", {"tenant_id": "default", "name": "jobs"}, node=3)


def test_admin_manages_a_named_queue(w):
    w.expected = ["400", "401", "404"]
    w.sign_in("ann", route="#/queues")
    w.click("button", "Add a queue…")
    w.type("dialog input[name=name]", "jobs")
    w.type("dialog textarea[name=filter]", "jobs/#\nmore")
    w.type("dialog input[name=keep]", "long")
    w.click("dialog .actions button", "Add")
    w.wait_text("must be a whole number", "dialog .error")
    w.type("dialog input[name=keep]", "2h")
    w.picture("queue-add")
    confirm(w, "Add")
    w.wait_text("jobs/#")
    c = client(w, "worker", 2)
    c.publish("jobs/1", HTML_INJECTION, 1)
    w.wait_text("onerror", ".queued")
    w.picture("queue")
    c.subscribe(("$queue/jobs", 1))
    c.message()
    w.until(lambda: info(w)[1]["kept"] == 1, "the message is not finished")
    w.click("button", "Rewind…")
    w.js("document.querySelector('dialog input[name=time]').value = '2020-01-01T00:00'")
    confirm(w, "Rewind")
    assert c.message() == ("jobs/1", HTML_INJECTION)
    c.disconnect()
    w.click("button", "Change…")
    w.type("dialog input[name=maxBytes]", "1MiB")
    confirm(w, "Save")
    assert {k: info(w)[1]["definition"][k] for k in ("filter", "keep", "maxBytes")} == dict(filter=["jobs/#", "more"], keep=7200, maxBytes=1 << 20)
    w.click("button", "Remove…")
    w.type("dialog input", "jobs")
    confirm(w, "Remove")
    w.wait_text_gone("jobs")
    assert info(w)[0] == 404 and not w.js("return window.hacked")


def test_dead_letter_shows_its_origin_and_is_retried(w):
    w.cluster.ctl("queue", "add", "jobs", "jobs/#")
    try:
        client(w, "sensor").publish("jobs/<b>berlin", "x", 1)
        w.cluster.ctl("queue", "skip", "jobs")
        w.sign_in("ann", route="#/queues/dead")
        for text in "jobs/<b>berlin", "Dead letter of jobs: an operator has skipped it":
            w.wait_text(text, ".queued")
        w.picture("dead-letters")
        w.js("location.hash = '#/queues/jobs'")
        w.click("button", "Retry dead letters…")
        confirm(w, "Retry")
        w.until(lambda: info(w)[1]["queued"] == 1, "the message has not returned")
    finally:
        w.close_page()
        for name in "jobs", "dead":
            w.cluster.ctl("--yes", "queue", "remove", name)


def test_connector_shows_state_host_backlog_and_error(w):
    def is_shown(*more):
        answer = w.cluster.api("POST", "/connector/report", body=json.dumps({"host": "host-7", "connectors": {"hook": state}}), node=2)[1]
        if "hook" in answer["tests"]:
            state["test"] = {"id": answer["tests"]["hook"], "ok": False, "text": "no such table"}
        return all(text in w.text() for text in ("paused", "host-7", "onerror", *more))
    state = {"state": "paused", "activeAt": 1, "error": HTML_INJECTION, "errorAt": 1}
    w.cluster.ctl("connector", "add", "hook", "http", "url=http://127.0.0.1:1/", "filter=export/#")
    try:
        client(w, "sensor").publish("export/1", "x", 1)
        w.sign_in("rita", route="#/queues")
        w.until(is_shown, "no report")
        w.picture("queues")
        assert not w.all(".primary") and not w.js("return window.hacked")
        w.click("td a", "hook")
        w.wait_text("export/1", ".queued")
        w.until(lambda: is_shown("http://127.0.0.1:1"), "the page of the connector lacks its state")
        assert "Disable" not in w.text()
        w.sign_in("ann", route="#/queues/connector.hook")
        w.click("button", "Test")
        w.until(lambda: is_shown("no such table", "Retry dead letters"), "the test has no result")
        w.picture("connector")
        w.cluster.ctl("connector", "set", "hook", "field=device:topic.2", "field=said:payload")
        w.click("button", "Preview…")
        w.click("dialog button", "Show")
        w.wait_text('{"device":"1","said":"x"}', "dialog")
        w.all("dialog [name=topic]")[0].send_keys("export/2")
        w.all("dialog [name=payload]")[0].send_keys(HTML_INJECTION)
        w.click("dialog button", "Show")
        w.wait_text("onerror", "dialog pre")
        w.picture("preview")
        w.click("dialog button", "Cancel")
        for action, is_disabled in [("Disable", True), ("Enable", False)]:
            w.click("button", action + "…")
            confirm(w, action)
            w.wait_text_gone(action + "…")
            assert (w.cluster.api("GET", "/connector", {"name": "hook"})[1]["state"] == "disabled") == is_disabled
        assert not w.js("return window.hacked")
    finally:
        w.close_page()
        w.cluster.ctl("--yes", "connector", "remove", "hook")
        w.cluster.ctl("--yes", "queue", "remove", "dead")
