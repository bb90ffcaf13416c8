"""Prometheus with the example rules and dashboard.  SPDX-License-Identifier: Apache-2.0"""
import json
import os
import re
import urllib.parse
import urllib.request

from api import READ
from deadlines import DEADLINE
from paths import TOP
from ports import free_port
from waiting import assert_equal, retry


def example(name):
    with open(os.path.join(TOP, "etc/examples", name)) as f:
        return f.read()


class Prometheus:
    """Its alerts fire without their delays."""

    def __init__(self, w, nodes):
        home, self.address = w.directory(), "127.0.0.1:%d" % free_port()
        with open(home + "/rules.yml", "w") as f:
            f.write(re.sub(r" +for: \w+\n", "", example("prometheus-alerts.yml")))
        job = {"job_name": "bilrost", "static_configs": [{"targets": ["127.0.0.1:%d" % n.api for n in nodes]}]}
        with open(home + "/prometheus.yml", "w") as f:
            json.dump({"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": ["rules.yml"],
                       "scrape_configs": [dict(job, bearer_token=READ)]}, f)
        w.server(home + "/log", "prometheus", "--config.file=%s/prometheus.yml" % home, "--storage.tsdb.path=%s/tsdb" % home,
                 "--web.listen-address=" + self.address)
        retry(lambda: assert_equal(len(self.query("up == 1")), len(nodes)))

    def query(self, expression):
        url = "http://%s/api/v1/query?%s" % (self.address, urllib.parse.urlencode({"query": expression}))
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=DEADLINE) as answer:
            return json.load(answer)["data"]["result"]

    def wait_alerts(self, pattern, names):
        """Exactly these of the alerts that match the pattern fire."""
        query = 'ALERTS{alertstate="firing",alertname=~"Bilrost(%s).*"}' % pattern
        retry(lambda: assert_equal({x["metric"]["alertname"] for x in self.query(query)}, {"Bilrost" + x for x in names}), within=3 * DEADLINE)

    def wait_alarms(self, ids):
        """The two general rules fire for exactly these alarms."""
        query = 'ALERTS{alertstate="firing",alertname=~"Bilrost(Critical|Warning)Alarm"}'
        retry(lambda: assert_equal({x["metric"]["alarm"] for x in self.query(query)}, set(ids)), within=3 * DEADLINE)

    def panel(self, title):
        """The sum of the lines of a panel."""
        targets = next(p["targets"] for p in json.loads(example("grafana-dashboard.json"))["panels"] if p["title"] == title)
        queries = [t["expr"].replace("$job", "bilrost").replace("$instance", ".*").replace("$__rate_interval", "10m") for t in targets]
        return sum(float(x["value"][1]) for query in queries for x in self.query(query))
