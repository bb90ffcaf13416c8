"""The console behind reverse proxies.  SPDX-License-Identifier: Apache-2.0"""
from clients import offline_session
from clients_cases import confirm
from proxies import proxy


def test_console_purges_the_right_queue_through_proxies(w):
    def queued(**more):
        return w.cluster.api("GET", "/queue", dict(tenant_id="default", **more))[1]["queued"]
    mqtt_port, api_port = (int(w.cluster.value(1, key).split(":")[-1]) for key in ("mqtt", "api"))
    offline_session(mqtt_port, "billing", "bills", 1)
    w.cluster.ctl("queue", "add", "billing", "bills")
    try:
        for count, program in enumerate(("nginx", "haproxy"), 1):
            w.cluster.ctl("-q", "1", "pub", "bills", program)
            with proxy(program, api_port) as url:
                w.sign_in("ann", route="#/clients/billing", url=url + "/console/")
                w.wait_text(program, ".queued")
                w.click("button", "Purge the queue…")
                confirm(w, "Purge")
                w.until(lambda: queued(client_id="billing", kind="persistent") == 0, "the queue stays")
                w.close_page()
            assert queued(client_id="$queue/billing") == count
    finally:
        w.cluster.ctl("--yes", "queue", "remove", "billing")
        w.cluster.ctl("session", "delete", "billing")
