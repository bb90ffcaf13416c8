"""The page Users: users, roles with their rules, bans.  SPDX-License-Identifier: Apache-2.0"""
from clients_cases import HTML_INJECTION, confirm


def row(w, name, button):
    """Clicks a button in the row that begins with this name."""
    def find():
        for r in w.all("tbody tr"):
            if r.text.split("\n")[0].startswith(name):
                next(b for b in r.find_elements("css selector", "button") if b.text == button).click()
                return True
        return False
    w.until(find, "no row of %s has the button %s" % (name, button))


def user(w, name):
    return w.cluster.api("GET", "/user", {"user_id": name})[1]


def test_user_without_restrictions_is_marked(w):
    w.cluster.ctl("user", "add", "unrestricted", stdin="a long secret\n")
    w.sign_in("ann", route="#/users")
    w.until(lambda: any(r.text.startswith("unrestricted") and "all topics" in r.text for r in w.all("tbody tr")), "no mark")
    w.cluster.ctl("--yes", "user", "remove", "unrestricted")


def test_admin_manages_users(w):
    w.sign_in("ann", route="#/users")
    w.click("button", "Add a user…")
    w.type("dialog input[name=user]", "newcomer")
    w.type("dialog input[name=password]", "first secret")
    w.type("dialog textarea", "fly plant/#")
    w.expected = ["400", "401"]
    w.click("dialog .actions button", "Add")
    w.until(lambda: "fly" in w.text("dialog .error"), "no sentence about the rule")
    w.picture("user-refused")
    w.type("dialog textarea", "readwrite plant/%u/#\ndeny plant/secret")
    w.click("dialog select[name=operator] option", "read: may look")
    confirm(w, "Add")
    w.wait_text("readwrite plant/%u/#")
    assert user(w, "newcomer")["rules"] == ["readwrite plant/%u/#", "deny plant/secret"], user(w, "newcomer")
    row(w, "newcomer", "Change")
    w.type("dialog textarea", "read #")
    w.click("dialog input[name=disabled]")
    confirm(w, "Save")
    w.wait_text("disabled")
    u = user(w, "newcomer")
    assert u["rules"] == ["read #"] and u["disabled"] is True and u["operator"] == "read", u
    row(w, "newcomer", "Change")
    w.click("dialog input[name=disabled]")
    confirm(w, "Save")
    w.wait_text_gone("disabled")
    before = user(w, "newcomer")["password"]
    row(w, "newcomer", "Password")
    w.type("dialog input[name=password]", "newcomer-secret")
    confirm(w, "Set the password")
    w.until(lambda: user(w, "newcomer")["password"] != before)
    w.sign_in("newcomer", route="#/users")  # with the role and the password that were just set
    w.wait_text("newcomer")
    assert not w.js("return [...document.querySelectorAll('main button')].filter((b) => b.offsetParent).length")
    w.sign_in("ann", route="#/users")
    w.type("input[type=search]", "newc")
    w.until(lambda: len(w.all("tbody tr")) == 1)
    row(w, "newcomer", "Remove")
    confirm(w, "Remove")
    w.wait_text_gone("newcomer", "tbody")
    assert w.cluster.api("GET", "/user", {"user_id": "newcomer"})[0] == 404


def test_user_is_added_to_the_chosen_tenant(w):
    w.cluster.ctl("tenant", "add", "customer")
    w.sign_in("ann", route="#/users")
    w.click("header select option", "customer")
    w.click("button", "Add a user…")
    w.type("dialog input[name=user]", "theirs")
    w.type("dialog input[name=password]", "a long secret")
    w.type("dialog input[name=roles]", "misspelt")
    confirm(w, "Add")
    w.wait_text("there is no role misspelt", ".toasts")
    assert user(w, "theirs")["tenant"] == "customer"

    w.click("header select option", "default")
    w.cluster.ctl("user", "remove", "theirs")
    w.cluster.ctl("--yes", "tenant", "remove", "customer")


def test_adding_a_role_replaces_none(w):
    w.cluster.ctl("role", "set", "taken", "deny secret/#")
    w.sign_in("ann", route="#/users/roles")
    w.expected = ["409"]
    w.click("button", "Add a role…")
    w.type("dialog input[name=role]", "taken")
    w.type("dialog textarea", "read #")
    w.click("dialog .actions button", "Save")
    w.wait_text("exists already", "dialog .error")
    assert w.cluster.api("GET", "/role", {"role_id": "taken"})[1]["rules"] == ["deny secret/#"]
    w.cluster.ctl("role", "remove", "taken")


def test_roles_are_assigned_to_users(w):
    w.sign_in("ann", route="#/users/roles")
    w.click("button", "Add a role…")
    w.type("dialog input[name=role]", "valve")
    w.type("dialog textarea", "write up/%c/#\nread down/%c/#")
    confirm(w, "Save")
    w.wait_text("read down/%c/#")
    row(w, "valve", "Change")
    w.type("dialog textarea", "write up/%c/#")
    confirm(w, "Save")
    w.wait_text_gone("read down/%c/#")
    w.picture("roles")
    w.open("#/users")
    row(w, "rita", "Change")
    w.wait_text("valve", "dialog")
    w.type("dialog input[name=roles]", "valve")
    confirm(w, "Save")
    w.until(lambda: user(w, "rita").get("roles") == ["valve"])
    w.picture("users")
    row(w, "rita", "Change")
    w.type("dialog input[name=roles]", "")
    confirm(w, "Save")
    w.open("#/users/roles")
    row(w, "valve", "Remove")
    confirm(w, "Remove")
    w.wait_text("There are no roles")


def test_operators_ban_addresses_and_users(w):
    w.sign_in("oda", route="#/users/bans")
    w.wait_text("Nobody is banned")
    w.click("button", "Add a ban…")
    w.click("dialog select[name=kind] option", "IP address")
    w.type("dialog input[name=name]", "not an address")
    w.expected = ["400"]
    w.click("dialog .actions button", "Ban")
    w.wait_text("the name must be an IP address", "dialog .error")
    w.type("dialog input[name=name]", "203.0.113.9")
    w.click("dialog select[name=seconds] option", "1 day")
    confirm(w, "Ban")
    w.wait_text("203.0.113.9")
    w.wait_text("in 23 h")
    w.click("button", "Add a ban…")
    w.click("dialog select[name=kind] option", "user")
    w.type("dialog input[name=name]", HTML_INJECTION)
    w.click("dialog select[name=seconds] option", "until somebody ends it")
    confirm(w, "Ban")
    w.wait_text(HTML_INJECTION)
    w.picture("bans")
    for name in (HTML_INJECTION, "203"):
        row(w, name, "End")
        confirm(w, "End the ban")
    w.wait_text("Nobody is banned")
    w.open("#/users")
    w.wait_text("rita")
    assert not w.js("return [...document.querySelectorAll('main button')].filter((b) => b.offsetParent).length")
