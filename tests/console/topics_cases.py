"""The page Topics: retained messages, live messages, publishing.  SPDX-License-Identifier: Apache-2.0"""
import json

from clients_cases import HTML_INJECTION, client, confirm


def item(text):
    """The selector of an entry in the tree."""
    return "//li[@role='treeitem'][div[@class='row'][starts-with(normalize-space(.), '%s')]]/div" % text


def pick(w, text):
    def find():
        e = w.driver.find_elements("xpath", item(text))
        if e:
            e[0].click()
        return e
    w.until(find, "%s is not in the tree" % text)


def payload(w, view=None):
    if view:
        w.click(".payload-view .choice button", view)
    return w.text(".payload-text")


def test_retained_messages_are_found_read_and_cleared(w):
    c = client(w, "keeper", 2)
    state = '{"id":12345678901234567890,"list":[],"deep":{"a":[1,2.50]},"text":"{,}"}'
    for topic, text in (("keep/a/state", state), ("keep/a/raw", bytes(range(1, 200))), ("keep/b", "grün"), ("keep/b/c", "below")):
        assert c.publish(topic, text, 1, retain=True) in (0, 0x10)
    w.sign_in("oda", route="#/topics")
    pick(w, "keep/")
    pick(w, "a/")
    pick(w, "state")
    w.wait_text("Publisher")
    assert payload(w) == '{\n  "id": 12345678901234567890,\n  "list": [],\n  "deep": {\n    "a": [\n      1,\n      2.50\n    ]\n  },' \
        '\n  "text": "{,}"\n}', payload(w)
    assert payload(w, "Text") == state
    assert payload(w, "Hex").startswith("000000  7b 22 69 64"), payload(w)
    w.picture("topics")
    pick(w, "raw")
    w.until(lambda: payload(w).startswith("000000  01 02 03"))
    pick(w, "b")
    w.until(lambda: payload(w) == "grün")
    w.click(".card .actions button", "Clear…")
    confirm(w, "Clear")
    w.wait_text("Choose a topic")
    assert [m["topic"] for m in w.cluster.api("GET", "/retain", {"tenant_id": "default", "topic_filter": "keep/#"})[1]["messages"]] \
        == ["keep/a/raw", "keep/a/state", "keep/b/c"]
    w.type(".halves input[type=search]", "keep/+/+")
    w.click(".halves form button", "Find")
    w.wait_text("keep/b/c")
    w.until(lambda: len(w.all("[role=treeitem]")) == 3)


def test_topic_tree_keyboard_navigation(w):
    c = client(w, "typist")
    c.publish("keys/one/x", "1", 1, retain=True)
    c.publish("keys/two", "2", 1, retain=True)
    w.sign_in("rita", route="#/topics")
    w.wait_text("keys")
    focused = lambda: w.js("return document.activeElement.firstChild?.innerText ?? ''").strip()

    def press(key, want):
        w.js("document.activeElement.dispatchEvent(new KeyboardEvent('keydown', {key: arguments[0], bubbles: true}))", key)
        w.until(lambda: focused().startswith(want), "%s after %s" % (want, key))
    w.js("document.querySelector('[role=treeitem][tabindex=\"0\"]').focus()")
    while not focused().startswith("keys"):
        w.js("document.activeElement.dispatchEvent(new KeyboardEvent('keydown', {key: 'ArrowDown', bubbles: true}))")
    press("ArrowRight", "keys")
    w.wait_text("two")
    press("ArrowRight", "one")
    press("ArrowDown", "two")
    press("Enter", "two")
    w.until(lambda: payload(w) == "2")
    press("ArrowLeft", "keys")
    press("ArrowLeft", "keys")
    w.wait_text_gone("two", ".tree")


def test_messages_are_published(w):
    c = client(w, "listener", 3)
    c.subscribe(("out/#", 1))
    w.sign_in("oda", route="#/topics")
    w.click("button", "Publish a message…")
    w.type("dialog input[name=topic]", "out/text")
    w.type("dialog textarea", HTML_INJECTION)
    w.click("dialog input[name=retain]")
    w.picture("publish")
    confirm(w, "Publish")
    assert c.message() == ("out/text", HTML_INJECTION)
    w.wait_text("Publish again…")
    assert payload(w) == HTML_INJECTION and w.js("return document.querySelector('main img')") is None
    w.click("button", "Publish a message…")
    w.type("dialog input[name=topic]", "out/+")
    w.expected = ["403"]
    w.click("dialog .actions button", "Publish")
    w.wait_text("UNACCEPTED_TOPIC", "dialog .error")
    w.type("dialog input[name=topic]", "out/bytes")
    w.type("dialog textarea", "00 ff 0")
    w.click("dialog input[name=hex]")
    w.click("dialog .actions button", "Publish")
    w.wait_text("pairs of hexadecimal digits", "dialog .error")
    w.type("dialog textarea", "00 ff 07")
    confirm(w, "Publish")
    p = c.expect(3)
    assert (p.topic, p.payload) == ("out/bytes", b"\x00\xff\x07"), p
    assert [m["topic"] for m in w.cluster.api("GET", "/retain", {"tenant_id": "default", "topic_filter": "out/#"})[1]["messages"]] == ["out/text"]


def test_messages_are_shown_live(w):
    senders = [client(w, "live-%d" % i, i) for i in (1, 2, 3)]
    w.sign_in("rita", route="#/topics?live=live/%23")
    w.wait_text("0 messages")

    def begun(c):
        c.publish("live/begin", "x", 0)
        return "live-%d" % (senders.index(c) + 1) in w.text("table.live")
    for c in senders:
        w.until(lambda c=c: begun(c))
    senders[0].publish("live/json", json.dumps({"temperature": 21.5}), 1)
    senders[1].publish("live/binary", b"\xff\x00\x01", 1)
    senders[2].publish("live/" + HTML_INJECTION, HTML_INJECTION * 100, 2)
    w.wait_text('{"temperature": 21.5}')
    w.wait_text("ff 00 01")
    w.wait_text("live/" + HTML_INJECTION)
    assert w.js("const s = document.querySelector('.live').parentElement; return s.scrollWidth <= s.clientWidth"), "a long payload is not wrapped"
    w.picture("live")
    w.js("[...document.querySelectorAll('.payload-open')].find((b) => b.innerText.startsWith('<img')).click()")
    w.until(lambda: payload(w) == HTML_INJECTION * 100)
    for i in range(3000):
        senders[0].publish("live/flood", "message %d" % i, 0)
    w.wait_text("too many to show")
    assert len(w.all("table.live tbody tr")) <= 100
    assert w.all("table.live")[0].find_element("xpath", "..").size["height"] <= 500
    w.click(".card button", "Stop")
    w.wait_text("stopped")
    senders[0].publish("live/late", "late", 1)
    w.type(".card form.line input:not([type=search])", "live/#/x")
    w.expected = ["400"]
    w.click(".card button", "Watch")
    w.wait_text("TOPIC_FILTER_INVALID")
    assert "late" not in w.text("table.live")


def test_topics_and_payloads_with_any_characters(w):
    c = client(w, "poet")
    topics = ["odd/%s" % HTML_INJECTION, "odd/\u202etxt.exe", "odd/ ", "odd//", "odd/\U0001f600", "odd/" + "long" * 1000]
    for t in topics:
        assert c.publish(t, t * 16, 1, retain=True) in (0, 0x10), t
    c.publish("odd/deep", "[" * 60000 + "]" * 60000, 1, retain=True)
    c.publish("odd/big", "z" * 65535, 1, retain=True)
    w.sign_in("oda", route="#/topics")
    pick(w, "odd/")
    for label, size in ((HTML_INJECTION[:4], 16 * len(topics[0])), ("202Etxt.exe", None), ("deep", 120000), ("big", 65535), ("longlong", 16 * 4004)):
        pick(w, label)
        w.until(lambda: size is None or len(payload(w, "Text")) == size, label)
    w.picture("topics-odd")
    assert w.js("return window.hacked") is None
    w.click(".card .actions button", "Clear…")
    confirm(w, "Clear")
    w.until(lambda: topics[-1] not in [m["topic"] for m in w.cluster.api("GET", "/retain", {
        "tenant_id": "default", "topic_filter": "odd/+"})[1]["messages"]])
