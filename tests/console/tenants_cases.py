"""The page Tenants.  SPDX-License-Identifier: Apache-2.0"""
import threading

from clients_cases import client


def test_tenant_shows_rates_limits_and_settings(w):
    c, done = client(w, "worker", 2), threading.Event()

    def work():
        while not done.wait(0.02):
            c.publish("work/x", "x" * 100, 1)
    t = threading.Thread(target=work)
    t.start()
    try:
        w.sign_in("rita", route="#/tenants")
        w.wait_text("default")
        w.until(lambda: "…" not in w.text("tbody") and "/s" in w.text("tbody"), "no rates")
        w.picture("tenants")
        w.click("td a", "default")
        w.wait_text("SessionInboxSize")
        w.wait_text("no limit")
        w.until(lambda: "…" not in w.text(".grid") and "/s" in w.text(".grid"), "no rates")
        w.picture("tenant")
        w.click(".head input[type=checkbox]")
        w.wait_text("All settings have their default")
    finally:
        done.set()
        t.join()
