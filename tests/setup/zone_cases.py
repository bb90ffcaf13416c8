"""Zones, and what check says about failures.  SPDX-License-Identifier: Apache-2.0"""
import signal

from run import until


def check_says(h, *texts):
    until(lambda: all(t in said for said in [h.setup("check").stdout] for t in texts), "check does not say %r" % (texts,))


def test_zones_are_set_changed_and_checked(w):
    h = [w.host("n%d" % i) for i in range(5)]
    h[0].refused(64, "name of a zone must have", "init", *h[0].place(), "--zone", 'a"; b = "')
    h[0].refused(78, "not a node of a cluster", "zone", "a")
    line = h[0].init("--zone", "a", "--uses", 4)
    h[0].start()
    for n, options in zip(h[1:], (("--zone", "b"), (), ("--zone", "a"), ("--zone", "b"))):
        r = n.join(line, *options)
        assert r.returncode == 0, r.said
        n.start()
    check_says(h[0], "ok    failures: the cluster survives 1 node failure", "note  failures: 5 nodes can survive two at once",
               "note  zones: some nodes have no zone")

    def change(*argv):
        r = h[2].setup(*argv)
        assert r.returncode == 0, r.said
        h[2].processes[-1].send_signal(signal.SIGHUP)
    change("zone", "b")
    check_says(h[0], "note  zones: the cluster does not survive the loss of zone", "that needs 3 zones")
    change("--zone", "c")
    assert h[0].ctl("cluster", "survive", "2").returncode == 0
    check_says(h[0], "ok    failures: the cluster survives 2 node failures", "ok    zones: the cluster survives the loss of any one")
    assert "cluster survive 2" not in h[0].setup("check").stdout
    change("zone", "--remove")
    until(lambda: sorted(m["zone"] for m in h[0].members()) == ["", "a", "a", "b", "b"], "the zone stays")
    h[2].refused(64, "needs either the name", "zone")
    h[2].refused(64, "name of a zone must have", "zone", "a b")
    h[0].refused(78, 'is in zone "a": bilrost-setup zone c', "init", "--zone", "c")
    h[2].write("conf.d/90-own.conf", 'clusterConfig: { zone = "own"; };\n')
    h[2].refused(78, "another file of the configuration sets", "zone", "d")
