"""Sign-in, navigation, and elements of all pages.  SPDX-License-Identifier: Apache-2.0"""
import time

from world import Keys


def test_sign_in_and_sign_out(w):
    w.sign_in("ann")
    w.wait_text("Overview", "main h1")
    w.wait_text(" (commit ", "footer")
    assert "undefined" not in w.js("return document.querySelector('footer').textContent")
    w.driver.refresh()
    w.wait_text("Overview", "main h1")  # the session stays
    w.expected = ["401"]  # for a refresh between the end of the session and the reload
    w.js("window.isOld = true")
    w.click("header button", "Sign out")
    w.until(lambda: w.js("return !window.isOld"), "the page is not loaded again")
    w.wait("form.sign-in")
    w.picture("sign-in")
    w.driver.refresh()
    w.wait("form.sign-in")


def test_user_name_is_escaped(w):
    name = "<img src=x onerror=document.title='hit'>"
    w.cluster.ctl("user", "add", name, stdin=name + "-secret\n")
    w.cluster.ctl("user", "operator", name, "read")
    w.sign_in(name)
    assert w.text("header .who") == name and not w.all("header .who img")


def test_wrong_password_is_refused(w):
    w.expected = ["401"]
    w.driver.get(w.url())
    w.type("input[name=user]", "ann")
    w.type("input[name=password]", "wrong")
    w.click("form.sign-in button.primary")
    w.wait_text("no operator has this name and password", ".sign-in")
    w.type("input[name=password]", "ann-secret" + Keys.ENTER)
    w.wait_text("Overview", "main h1")


def test_keyboard_navigation(w):
    w.sign_in()
    w.js("document.activeElement.blur()")

    def focus():
        return w.js("return document.activeElement.innerText")

    def press(key):
        w.driver.switch_to.active_element.send_keys(key)
    press(Keys.TAB)
    assert focus() == "Skip to the content"
    for _ in range(20):
        if focus() == "Cluster":
            break
        press(Keys.TAB)
    press(Keys.ENTER)
    w.wait_text("Cluster", "main h1")
    w.until(lambda: w.all("td button"), "no buttons")
    for _ in range(30):
        if focus() == "Drain…":
            break
        press(Keys.TAB)
    time.sleep(3)  # a refresh does not change the focus
    assert focus() == "Drain…"
    press(Keys.ENTER)
    w.wait("dialog")
    press(Keys.ESCAPE)
    w.until(lambda: not w.all("dialog"), "the dialog stays")
    assert focus() == "Drain…"


def test_hidden_page_sends_no_requests(w):
    w.sign_in(route="#/cluster")
    w.until(lambda: w.all("td .replica"), "no ranges")

    def requested_urls(since):
        return w.js("return performance.getEntriesByType('resource').filter((r) => r.startTime > arguments[0]).map((r) => r.name)", since)

    def hide(is_hidden):
        return w.js("Object.defineProperty(document, 'hidden', {value: arguments[0], configurable: true});"
                    "document.dispatchEvent(new Event('visibilitychange')); return performance.now()", is_hidden)
    hidden_at = hide(True)
    time.sleep(5)
    assert requested_urls(hidden_at) == []
    hide(False)
    w.until(lambda: requested_urls(hidden_at), "the page does not continue")


def test_page_is_reloaded_after_a_network_error(w):
    w.expected.append("clients.js")
    w.sign_in()
    w.driver.execute_cdp_cmd("Network.enable", {})
    w.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*/clients.js"]})
    try:
        w.js("location.hash = '#/clients'")
        w.wait_text("This page could not be loaded.")
    finally:
        w.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": []})
        w.driver.execute_cdp_cmd("Network.disable", {})
    w.click("main button", "Reload")
    w.wait("input[type=search]")


def test_nodes_are_named_by_host(w):
    """A node that is not a member is named by the beginning of its identifier."""
    w.sign_in()
    names = w.driver.execute_async_script("""
        const done = arguments[arguments.length - 1];
        import('/console/ui.js').then((ui) => {
            ui.learnMembers([{id: 'aaaaaaaa-1', name: 'north'}, {id: 'bbbbbbbb-2', name: 'south/bbbbbbbb'}]);
            done(['aaaaaaaa-1', 'bbbbbbbb-2', 'dddddddd-4'].map(ui.nodeText));
        }, (e) => done(String(e)));""")
    assert names == ["north", "south/bbbbbbbb", "dddddddd"], names
