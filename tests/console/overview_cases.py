"""The pages Overview and Cluster, also during node failures.  SPDX-License-Identifier: Apache-2.0"""
import os
import signal
import socket
import subprocess

from world import NO_LEADER, TOP, Cluster


def load(w, seconds, clients=24, rate=120):
    """Connects clients with persistent sessions to all nodes for some seconds."""
    hosts = [a for i in (1, 2, 3) for a in ("--host", w.cluster.value(i, "mqtt"))]
    return subprocess.Popen([os.path.join(TOP, "build/bilrost-bench"), "pairs", *hosts, "--publishers", str(clients // 2), "--subscribers",
                             str(clients // 2), "--qos", "1", "--persistent", "--rate", str(rate), "--seconds", str(seconds), "--quiet"], stdout=subprocess.DEVNULL)


def test_overview_shows_clients_and_messages(w):
    w.sign_in()
    w.wait_text("3 of 3")
    w.wait_text("Balancer", "td.name.wide")  # the leader depends on earlier cases
    bench = load(w, 600)
    try:
        w.until(lambda: float(w.text(".tile:nth-child(4) strong").replace(",", "")) > 50, "no rate")
        w.until(lambda: w.text(".tile:nth-child(3) strong") == "24", "not 24 clients")
        w.until(lambda: " ms" in w.text(".plot:nth-child(3) .legend"), "no latency")
        w.until(lambda: len(w.all(".rates .plot:nth-child(1) .line")) == 2 and len(w.all(".rates .plot:nth-child(2) .line")) == 3, "no lines")
        w.wait_text("bench-p", ".busy")
        w.picture("overview")
    finally:
        bench.terminate()
        bench.wait()


def test_overview_during_a_node_failure(w):
    w.expected = [NO_LEADER]
    w.sign_in(route="#/cluster")
    w.until(lambda: len(w.all("td .replica.leader")) == 4, "no leaders")
    w.cluster.run("kill", "3")
    w.until(lambda: len(w.all("td .replica.down")) == 4, "no node is shown as down")
    w.until(lambda: len(w.all("td .replica.leader")) == 4, "no new leaders")
    w.wait_text("dead")
    w.wait_text("The cluster survives no further node failure, 1 wanted", ".survives")
    w.picture("cluster")
    w.open("#/overview")
    w.wait_text("Start it again, or, if it is permanently lost")
    w.wait_text("2 of 3")
    w.wait_text("serving, 4 lack a copy", ".tiles")
    assert "4 of 4" in w.text(".tiles")
    w.wait_text("ready, none may fail", ".tiles")
    w.wait_text("node %s/" % socket.gethostname(), ".alarm-history")
    w.picture("overview-alarm")
    w.cluster.run("start", "3")
    w.cluster.wait_healthy()
    w.wait_text("3 of 3")
    w.cluster.ctl("drops", "acknowledge")  # of earlier cases
    w.wait_text("all is well")


def test_overview_without_a_quorum(w):
    w.expected = [NO_LEADER]
    w.sign_in(route="#/cluster")
    w.until(lambda: len(w.all("td .replica.leader")) == 4, "no leaders")
    w.cluster.run("kill", "2")
    w.cluster.run("kill", "3")
    w.wait_text("no quorum: 1 of 3 voters are alive")
    assert "< 1 MiB" in w.text() and " 0 B" not in w.text()
    w.wait_text("not ready")
    w.picture("cluster-majority-missing")
    w.open("#/clients")
    w.wait_text("The data cannot be reached at the moment", ".banner")
    w.open("#/overview")
    w.wait_text("Nodes that do not answer: ", ".banner[role=status]")
    w.wait_text("This node is isolated", ".alarm[data-alarm=isolated]")
    w.wait_text("waiting –", ".backlog .legend")  # nobody can count the queues
    w.open("#/clients")
    w.cluster.run("start", "2")
    w.cluster.run("start", "3")
    w.cluster.wait_healthy()
    w.until(lambda: w.text(".banner") == "", "the banner stays")


def test_page_survives_the_failure_of_its_node(w):
    """The page stays open and links to the consoles of the other nodes. After a restart the operator signs in again."""
    w.expected = ["ERR_CONNECTION", "ERR_EMPTY", "ERR_INCOMPLETE", "ERR_CONTENT_LENGTH", "401"]
    w.sign_in(node=2, route="#/cluster")
    w.until(lambda: len(w.all("td .replica.leader")) == 4, "no leaders")
    w.cluster.run("kill", "2")
    w.wait_text("does not answer", ".banner")
    links = [a.get_attribute("href") for a in w.all(".banner a")]
    assert sorted(links) == sorted(w.url(i) + "#/cluster" for i in (1, 3)), links
    assert len(w.all("td .replica")) == 12  # the last refresh may have come between two leaders
    w.cluster.run("start", "2")
    w.wait_text("You have been signed out", ".sign-in")
    w.cluster.wait_healthy()


def test_node_is_drained_and_undrained(w):
    w.sign_in(route="#/cluster")
    node = w.cluster.api("GET", "/status", node=3)[1]["id"]
    row = "tr[data-key='%s']" % node
    w.click(row + " button", "Drain…")
    w.click("dialog button", "Cancel")
    assert w.cluster.api("GET", "/drain")[1] == []
    w.click(row + " button", "Drain…")
    w.wait_text("Its clients are sent to other nodes", "dialog")
    w.click("dialog button", "Drain")
    w.wait_text("drained", row)
    w.wait_text("It can be stopped now.", row)
    w.click(row + " button", "Undrain…")
    w.click("dialog button", "Undrain")
    w.wait_text("ready", row)
    w.cluster.wait_healthy()


def test_read_role_has_no_cluster_actions(w):
    for user in ("rita", "oda"):
        w.sign_in(user, route="#/cluster")
        w.until(lambda: len(w.all("td .replica.leader")) == 4, "no leaders")
        assert not w.all("td button")


def reconfigure(cluster, node, old, new):
    home = "%s/n%d/" % (cluster.dir, node)
    with open(home + "bilrostd.conf") as f:
        text = f.read()
    with open(home + "bilrostd.conf", "w") as f:
        f.write(text.replace(old, new))
    with open(home + "pid") as f:
        os.kill(int(f.read()), signal.SIGHUP)


def test_zones_and_labels_are_shown(w):
    w.sign_in(route="#/cluster")
    w.wait_text("The cluster survives 1 node failure, as wanted.", ".survives")
    labelled = {i: 'clusterConfig: { zone = "fra-%d"; labels = ["rack=r%d", "disk=ssd"];' % (i, i) for i in (1, 2, 3)}
    try:
        reconfigure(w.cluster, 1, "clusterConfig: {", labelled[1])
        w.wait_text("The cluster does not survive the loss of the nodes without a zone", ".survives")
        for i in (2, 3):
            reconfigure(w.cluster, i, "clusterConfig: {", labelled[i])
        w.wait_text("The cluster survives the loss of any one of its 3 zones.", ".survives")
        w.wait_text("rack=r2, disk=ssd")
        w.picture("cluster-zones")
        w.open("#/overview")
        w.wait_text("all ready, 1 may fail", ".tiles")
    finally:
        for i, text in labelled.items():
            reconfigure(w.cluster, i, text, "clusterConfig: {")


def test_virtual_address_owner_is_shown(w):
    own = Cluster(1)
    try:
        own.start()
        reconfigure(own, 1, "clusterConfig: {", 'clusterConfig: { virtualAddresses = ["127.0.0.9"];')
        all_nodes, w.cluster = w.cluster, own
        w.sign_in(route="#/cluster")
        w.wait_text("Virtual address 127.0.0.9: on node " + socket.gethostname())
        w.driver.get("about:blank")
        w.cluster = all_nodes
    finally:
        own.close()
