"""Compares tables of the manual with the programs and the sources.  SPDX-License-Identifier: Apache-2.0"""
import glob
import os
import re
import tempfile

from lib import BROKER, TOP, out, scrape, source_path, text


def anchors(page):
    """The anchors that GitHub creates for the headings of a page."""
    plain = re.sub(r"^(    .*|```(?:.|\n)*?^```)$", "", page, flags=re.M)
    return {re.sub(r"[^\w\- ]", "", h.lower()).replace(" ", "-") for h in re.findall(r"^#+ (.*?) *$", plain, re.M)}


def links_lead_somewhere(pages):
    count = 0
    for path in pages:
        assert not re.search(r"^(<<<<<<<|>>>>>>>) ", text(path), re.M), "%s has marks of a merge" % path
        for target, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", text(path)):
            there = os.path.join(os.path.dirname(path), target) if target else path
            assert os.path.exists(there), "%s: %s" % (path, target)
            assert not anchor or anchor in anchors(text(there)), "%s: %s#%s" % (path, target, anchor)
            count += 1
    assert count > 30


def test_links_are_valid():
    links_lead_somewhere(glob.glob(TOP + "/docs/*.md") + glob.glob(TOP + "/src/**/*.md", recursive=True) +
                         [TOP + "/README.md", TOP + "/CONTRIBUTING.md", TOP + "/examples/README.md"])


def test_installed_links_are_valid():
    """The pages as they are installed by a package."""
    with tempfile.TemporaryDirectory(prefix="bilrost-docs-") as d:
        out("make", "-s", "-C", TOP, "install-doc", "DESTDIR=" + d, "DOCDIR=/doc")
        assert len(os.listdir(d + "/doc")) == len(glob.glob(TOP + "/docs/*.*")) + 3
        links_lead_somewhere(glob.glob(d + "/doc/*.md") + [d + "/doc/examples/programs/README.md"])


def written(path, tables):
    """Writes each table of {heading: lines} below its heading. Returns whether the page had them already."""
    was = page = text(path)
    for heading, lines in tables.items():
        assert len(lines) > 2, heading
        page, n = re.subn(r"(^## %s\n(?:(?!#|\|).*\n)*)(?:\|.*\n)+" % re.escape(heading), lambda m, t=lines: m.group(1) + "\n".join(t) + "\n", page,
                          flags=re.M)
        assert n == 1, "%s has no table below %s" % (path, heading)
    if page != was:
        with open(os.path.join(TOP, path), "w") as f:
            f.write(page)
    return page == was


def metric_rows():
    shown = scrape()
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)$", shown, re.M))
    rows = [(name, types[name], what) for name, what in re.findall(r"^# HELP (\S+) (.*)$", shown, re.M)]
    assert len(rows) == len(types) > 100
    return rows


def test_metrics_page_is_complete():
    """Every metric of a node and every event of the broker, with the descriptions of the program."""
    head = ["| metric | type | meaning |", "|---|---|---|"]
    rows = metric_rows()
    of_clients = [r for r in rows if r[0].startswith("mqtt_")]
    in_file = re.findall(r'^METRIC\(\w+, "([^"]+)", (\w+), ', text("src/foundation/telemetry/metric.def"), re.M)
    names = {name.replace(".", "_") + ("_total" if kind == "COUNT" else "") for name, kind in in_file}
    assert names == {r[0] for r in of_clients} - {"mqtt_event_count_total", "mqtt_dropped_messages_total"}, "bilrostd is older than metric.def"
    events = re.findall(r'^EVENT\((\w+), (\w+), (\d), "(.*)"\)$', text("src/foundation/telemetry/event.def"), re.M)
    assert len(events) == len(re.findall(r"^EVENT\(", text("src/foundation/telemetry/event.def"), re.M)) > 80
    causes = re.findall(r'^LOSS\(\w+, "(\w+)", (\d), "(.*?)", ', text("src/mqtt-broker/broker/loss.def"), re.M)
    assert written("docs/METRICS.md", {
        "MQTT": head + ["| `%s` | %s | %s |" % r for r in of_clients],
        "Node and cluster": head + ["| `%s` | %s | %s |" % r for r in rows if r not in of_clients],
        "Dropped messages": ["| cause | meaning | asked for by a client or an operator |", "|---|---|---|"] +
                            ["| `%s` | %s | %s |" % (name, why, "yes" if int(is_requested) else "no") for name, is_requested, why in causes],
        "Events": ["| event | log level | meaning |", "|---|---|---|"] +
                  ["| `%s` | %s | %s |" % (name, "per message" if int(is_debug) else level.lower(), what) for name, level, is_debug, what in events],
    }), "docs/METRICS.md was outdated: its tables are new now"


def table(path, heading):
    """The rows of the table below a heading, without its header."""
    section = re.search(r"^## %s\n((?:(?!## ).*\n)*)" % re.escape(heading), text(path), re.M).group(1)
    rows = [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("| ")][1:]
    assert rows, heading
    return rows


def limits():
    """Key: its default and the largest effective value, in the format of LIMITS."""
    found = {}
    for line in out(BROKER, "--document-config").splitlines():
        row = line.strip("| ").split(" | ")
        if not line.startswith("| `") or len(row) < 4:
            continue
        meaning = row[-1]
        if len(row) == 6:  # a setting of tenants
            highest, default = row[2], row[3]
        else:
            highest, default = re.sub(r"^[-\d]+ (?:to|or) (\w+).*", r"\1", row[1]), row[2]
        acts = re.search(r"more than (\d+) (?:\([^)]*\) )?act as", meaning)
        highest, default = acts.group(1) if acts else highest, default.strip("`")
        if not highest.isdigit() and highest != "more":
            continue
        found.setdefault(row[0].strip("`"), (said(default, meaning), said(highest, meaning)))
    return found


def said(value, meaning):
    if value == "more" or value in ("2147483647", "4294967295", "9223372036854775807"):
        return "no limit"
    if value == "-1" and "memory of the host" in meaning:
        return "see below"
    if value == "0":
        return "one per processor" if "one per processor" in meaning else "no limit"
    return "{:,}".format(int(value))


# The sources of the fixed limits.
FIXED = {"subscriptions of a persistent session": ("inbox/inbox.h", "INBOX_SUBS_MAX"),
         "bytes of their topic filters": ("stores/sessions/session.c", "FILTER_BYTES_MAX"),
         "their number times the bytes of the client identifier": ("stores/sessions/session.c", "FILTER_BYTES_MAX"),
         "messages in flight to one client": ("session/session.h", "SESSION_WINDOW_MAX"),
         "Subscription Identifiers on a queued message": ("inbox/inbox.h", "INBOX_SUB_IDS_MAX"),
         "bytes of QoS 0 messages that wait for a CONNACK, per event loop": ("stores/sessions/push.c", "DEFERRED_BYTES_MAX"),
         "tenants, with those removed since the node started": ("broker/broker.h", "BROKER_TENANT_COUNT_MAX"),
         "characters in the name of a tenant of the cluster": ("node/config/tenant_set_priv.h", "NODE_TENANT_NAME_MAX"),
         "bytes of a text that `bilrostctl tenant set` stores": ("node/config/tenant_set_priv.h", "NODE_TENANT_TEXT_MAX"),
         "clients per second of `bilrostctl rebalance`": ("api/clients/rebalance.c", "MOVE_COUNT_MAX"),
         "cleared retained topics that a range remembers for a minute": ("retain/retain.h", "RETAIN_TOMBSTONES_MAX"),
         "connections that a node remembers for nodes that hung or were cut off": ("broker/peer/arrivals_priv.h", "BROKER_ARRIVALS_MAX"),
         "ranges with the sessions of one tenant": ("inbox/inbox.h", "INBOX_BUCKETS"),
         "characters in the name of a named queue": ("definition/keys.h", "DEFINITION_NAME_MAX"),
         "filters of a named queue, or rules of a bridge": ("definition/keys.h", "DEFINITION_LIST_MAX"),
         "messages that a reader may not get, before it gets no further ones": ("inbox/named.h", "INBOX_DECLINED_MAX"),
         "bytes of a payload that a field or condition reads": ("mapping/mapping.h", "MAPPING_PAYLOAD_MAX"),
         "levels of its JSON": ("mapping/mapping.h", "MAPPING_DEPTH_MAX"),
         "items of `each`": ("mapping/mapping.h", "MAPPING_RECORDS_MAX"),
         "bytes of a base in SenML": ("mapping/mapping.h", "MAPPING_SENML_BASE_MAX"),
         "bytes of the records of one message": ("mapping/mapping.h", "MAPPING_BYTES_MAX"),
         "connectors": ("api/connectors/change.c", "CONNECTORS_MAX"),
         "characters in the name of a connector": ("definition/connector.h", "DEFINITION_CONNECTOR_NAME_MAX"),
         "replicas of a range": ("range/descriptor.h", "RANGE_MEMBER_MAX"),
         "custom balancers of a node": ("kv/balancer.h", "KV_CUSTOM_MAX"),
         "bytes of the rules of a custom balancer": ("balance/custom.h", "BALANCE_CUSTOM_RULES_MAX"),
         "bytes in the answer of a custom balancer": ("balance/custom.h", "BALANCE_ANSWER_BYTES_MAX"),
         "commands in the answer of a custom balancer": ("balance/custom.h", "BALANCE_ANSWER_COMMAND_MAX"),
         "ranges of a store that a custom balancer may split it into": ("balance/custom.h", "BALANCE_CUSTOM_RANGE_MAX"),
         "members of a cluster, with the dead ones that gossip remembers": ("gossip/gossip.h", "GOSSIP_MEMBER_MAX"),
         "keys of gossip at one time": ("cluster/keyring.h", "CLUSTER_KEYRING_MAX")}


def test_limits_match_the_program():
    known = limits()
    for what, default, highest, key in table("docs/LIMITS.md", "Configurable limits"):
        assert (default, highest) == known[key.strip("`")], (what, known[key.strip("`")])
    rows = dict(table("docs/LIMITS.md", "Fixed limits"))
    assert set(rows) == set(FIXED), set(rows) ^ set(FIXED)
    for what, (path, name) in FIXED.items():
        value = re.search(r"^#define %s +(\d+)u?\b" % name, text(source_path(path)), re.M).group(1)
        assert rows[what] == "{:,}".format(int(value)), (what, value)


def documented_keys(path, heading):
    """Key: default, of the tables of keys in this section."""
    rows = [row for row in table(path, heading) if " | ".join(row).count("|") == 2 and re.fullmatch(r"(`[a-zA-Z]+`(, )?)+", row[0])]
    return {key: "" if row[1].startswith("| ") else row[1] for row in rows for key in re.findall(r"\w+", row[0])}


def test_keys_and_metrics_of_queues_and_connectors_are_documented():
    keys = re.findall(r'KEY\("(\w+)", \w+, \w+, "(\w*)"', text("src/mqtt-stores/definition/queue.c"))
    assert documented_keys("docs/QUEUES.md", "Named queues") == {key: default for key, default in keys if key != "revision"}
    keys = re.findall(r'^X\("(\w+)", \w+, \w+, ([A-Z |]+), "(\w*)"', text("src/mqtt-stores/definition/connector.def"), re.M)
    for kind in ("PostgreSQL", "HTTP", "Kafka", "MQTT"):
        own = {key: default for key, kinds, default in keys if kinds == "ALL" or kind.upper() in kinds}
        got = {**documented_keys("docs/CONNECTORS.md", "Commands"), **documented_keys("docs/CONNECTORS.md", kind)}
        got.update(documented_keys("docs/CONNECTORS.md", "Fields") if kind != "MQTT" else {})
        unset = {"kind", "tenant", "id", "formerFilter", "filter"}
        assert {k: got[k] for k in got.keys() - unset} == {k: own[k] for k in own.keys() - unset}, (kind, got, own)
    for page, source in [("QUEUES", "messages/named_metrics.c"), ("CONNECTORS", "connectors/hosts.c")]:
        names = set(re.findall(r'"(bilrost_\w+)"', text("src/server/api/" + source)))
        assert names and names == set(re.findall(r"`(bilrost_(?:named|connector)_\w+)`", text("docs/%s.md" % page)))


def test_map_of_the_sources_matches_the_layers():
    kinds = {"library": "library", "pure": "pure", "io": "I/O"}
    plan = []
    for subsystem, lines in re.findall(r"^subsystem (\S+)\n((?:\d.*\n)+)", text("src/LAYERS"), re.M):
        for i, (module, kind) in enumerate(re.findall(r"^\d+ +(\w+) +(\w+)", lines, re.M)):
            plan.append((subsystem if i == 0 else "", module, kinds[kind]))
    assert len(plan) > 30
    assert plan == re.findall(r"^\| (?:`(\S+)` )?\| \[`(\w+)`\]\S+ \| (\S+) \|", text("src/README.md"), re.M)


def test_tables_of_parts_name_their_files():
    """In the README of a module, each file of a row is in the part of that row."""
    count = 0
    for readme in glob.glob(TOP + "/src/*/*/README.md"):
        rows = re.search(r"^\| part \| file \|.*\n.*\n((?:\|.*\n)+)", text(readme), re.M)
        directory = ""
        for part, files in re.findall(r"^\| ([^|]*)\| ([^|]*) \|", rows[1] if rows else "", re.M):
            if part:
                directory = os.path.join(os.path.dirname(readme), part.strip("` ") if part.startswith("`") else "")
            for name in re.findall(r"`([^`]+)`", files):
                assert glob.glob(os.path.join(directory, name if "." in name else name + ".*")), (readme, name)
                count += 1
    assert count > 250


def test_architecture_names_exist():
    """Each function is in the file that the page names."""
    paths = ("The path of a PUBLISH", "The path to a persistent session", "Other paths")
    for step, path, functions in [row for heading in paths for row in table("docs/ARCHITECTURE.md", heading)]:
        source = text(source_path(path.strip("`")))
        for name in re.findall("`([^`]+)`", functions):
            assert re.search(r"^\w.*\b%s\(" % name, source, re.M), (step, name)
    for name in re.findall(r"\(`([a-z_]+(?:/[a-z_.]+)?)`\)", text("docs/ARCHITECTURE.md")):
        assert glob.glob(TOP + "/src/*/" + name) or any(name + "(" in text(p) for p in glob.glob(TOP + "/src/**/*.c", recursive=True)), name


def rows_of(source, macro):
    """The arguments of each row of a table in C. Adjacent string literals are joined."""
    for arguments in re.findall(r"^%s\((.*?)\)$" % macro, re.sub(r'"\s*\n\s*"', "", source), re.M | re.S):
        yield [quoted or word for quoted, word in re.findall(r'"([^"]*)"|(\w+)', arguments)]


def with_gaps(sentence):
    """The placeholders of alarm.def as a reader of the manual needs them."""
    words = {"node": "NODE", "name": "NAME", "count": "N", "total": "N", "time": "TIME", ":detail": ": …"}
    return re.sub(r"{(:?\w+)}", lambda m: words.get(m.group(1), "…"), "…" if sentence == "{name}" else sentence).replace("*", "\\*")


def alarm_row(row):
    _, name, level, forbids_stop, _, sentence, remedy, more = row
    remedy = "" if remedy == "{advice}" else with_gaps(remedy.removesuffix("{advice}").removeprefix("{advice}; "))
    return "| `%s` | %s%s | %s | %s |" % (name, level.lower(), ", forbids stopping" if int(forbids_stop) else "", with_gaps(sentence),
                                          ". ".join(filter(None, [remedy, more])) or "see its reason")


def test_alarms_page_is_complete():
    _, *sections = re.split(r"^/\* ---- (.*) ---- \*/$", text("src/foundation/alarm/alarm.def"), flags=re.M)
    tables = {heading: ["| identifier | level | sentence | remedy |", "|---|---|---|---|"] + [alarm_row(row) for row in rows_of(rows, "ALARM")]
              for heading, rows in zip(sections[::2], sections[1::2])}
    assert sum(len(lines) - 2 for lines in tables.values()) == text("src/foundation/alarm/alarm.def").count("\nALARM(")
    tables["Why clients fail"] = ["| reason | alarm | rule | meaning | remedy |", "|---|---|---|---|---|"] + [
        "| `%s` | `%s` | %s | %s | %s |" % (name, alarm.lower(), rule.lower().replace("_", " "), why, remedy)
        for _, name, alarm, rule, why, remedy in rows_of(text("src/foundation/alarm/reason.def"), "REASON")]
    assert written("docs/ALARMS.md", tables), "docs/ALARMS.md was outdated: its tables are new now"


def test_each_alarm_and_reason_is_raised_somewhere():
    """Not only by the code that relates alarms to each other, or reads older nodes."""
    code = "".join(text(p) for p in glob.glob(TOP + "/src/**/*.c", recursive=True) if "/src/foundation/alarm/" not in p)
    reasons = list(rows_of(text("src/foundation/alarm/reason.def"), "REASON"))
    used = set(re.findall(r"\bALARM_(\w+)", code)) | {row[2] for row in reasons}
    assert {row[0] for row in rows_of(text("src/foundation/alarm/alarm.def"), "ALARM")} - used == {"NODE_NOT_READY"}
    assert not {"REASON_" + row[0] for row in reasons} - used


def test_runbook_has_all_balancer_rules():
    named = re.findall(r"^\| \w* ?\| `(\w+)` \|", text("docs/OPERATE.md"), re.M)
    source = text("src/base-kv/balance/rule.c")
    flags = re.findall(r'k == BALANCE_\w+ && str_eq\(name, STR\("(\w+)"\)', source)
    assert sorted(named) == sorted(flags + re.findall(r'^    X\("(\w+)", ', source, re.M))


def test_guarantees_name_every_cause_of_a_drop():
    causes = re.findall(r'^LOSS\(\w+, "(\w+)"', text("src/mqtt-broker/broker/loss.def"), re.M)
    causes.remove("dead_letter")  # it stays only as a label of the metric
    named = [name for row in table("docs/GUARANTEES.md", "Exceptions") for name in re.findall(r"`(\w+)`", row[-1])]
    assert len(causes) > 10 and set(causes) == set(named), set(causes) ^ set(named)


def test_alert_ignores_exactly_the_requested_drops():
    ignored = re.search(r'cause!~"([^"]*)"', text("etc/examples/prometheus-alerts.yml"))[1].split("|")
    assert ignored == [cause.strip("` ") for cause, _, asked in table("docs/METRICS.md", "Dropped messages") if asked.strip() == "yes"]


def test_reason_codes_have_their_names():
    """0x80 is only used as the border between success and errors. A drawing has no room for a name."""
    pages = "".join(text(path) for path in glob.glob(TOP + "/docs/*.md"))
    codes = re.findall(r"\b0x(?!80)[89A][0-9A-F]\b.{0,30}", pages)
    assert len(codes) > 50
    assert [code for code in codes if not re.match(r"0x.. (\*?[A-Z][a-z]+|-----)", code)] == []


def test_every_part_is_documented_and_runs_each_night():
    script = text("scripts/check")
    quick = re.search(r"^quick=\((.*)\)$", script, re.M)[1].split()
    others = re.search(r"^all=\(\S+ (.*)\)$", script, re.M)[1].split()
    assert re.search(r"part: \[(.*)\]", text(".github/workflows/nightly.yml"))[1].split(", ") == others
    rows = re.search(r"^\| part \|.*\n((?:\|.*\n)+)", text("CONTRIBUTING.md"), re.M)[1]
    assert sorted(re.findall(r"`(\w+)`", " ".join(re.findall(r"^\| ([^|]+)", rows, re.M)))) == sorted(quick + others)
