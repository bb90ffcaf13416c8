"""The three kinds of queues that members share.  SPDX-License-Identifier: Apache-2.0"""
from ctl import checked_output, ctl
from names import topic

KINDS = "$share", "$oshare", "$queue"


def group(w, node, kind, topic_filter):
    """What members subscribe to in order to share these topics."""
    if kind != "$queue":
        return "%s/g/%s" % (kind, topic_filter)
    name = "".join(c if c.isalnum() else "-" for c in topic_filter)
    checked_output(ctl(w, node, "queue", "add", name, topic_filter))
    return "$queue/" + name


def each_group(w, node=None):
    """For each kind: the filter of a new group, and its topic. A broker that the tests have not started gets no named queue."""
    node = node or w.shared
    for kind in KINDS if node else KINDS[:2]:
        t = topic("group")
        yield group(w, node, kind, t), t
