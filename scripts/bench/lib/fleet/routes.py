"""A request for each route of the admin API.  SPDX-License-Identifier: Apache-2.0

A case of tests/docs compares these tables with routes.def. In a request, $i counts the repetitions, $absent and $online name a device,
$node is node 3, and $range is a range of the retained messages."""
import dataclasses
import string
import sys

from lib.fleet.device import HASH, name_of
from lib.fleet.fleet import Fleet
from lib.fleet.meter import Scope

REPETITIONS, ROUNDS = 10, 2


@dataclasses.dataclass
class Request:
    line: str  # the method and the target
    body: str = ""
    status: int = 200  # some routes are for a broken cluster, and a healthy one refuses them
    scope: Scope = Scope.ONE
    is_single: bool = False  # it takes long, or a second one would do nothing

    def route(self) -> str:
        return self.line.partition("?")[0]


def search(line: str) -> Request:
    """A request that may read all sessions, topics or users."""
    return Request(line, scope=Scope.MANY, is_single=True)


TENANT = "tenant_id=default"
ABSENT, ONLINE = TENANT + "&client_id=$absent", TENANT + "&client_id=$online"
QUEUE = TENANT + "&name=queue-$i"
RANGE = "store_name=retain.store&range_id=$range"
BALANCER = "store_name=inbox.store&balancer_factory_class=RangeMergeBalancer"
SERVICE = "service_name=session.dict"
NOBODY, NO_ID = "00000000-0000-0000-0000-00000000000a", "0" * 16

# A changed role, ban or tenant may concern any connection, so it has Scope.MANY.
REQUESTS = [
    Request("GET /healthz"),
    Request("GET /readyz"),
    Request("GET /metrics"),
    Request("GET /openapi.json"),
    Request("GET /status"),
    Request("GET /alarms"),
    Request("GET /may-stop"),
    Request("GET /top", is_single=True),
    Request("GET /history?limit=10"),

    Request("POST /pub?%s&topic=own/$absent&qos=1&client_type=bench" % TENANT, "command"),
    Request("POST /retain?%s&topic=state/$absent&qos=1&client_type=bench" % TENANT, "state"),
    Request("GET /retain?" + TENANT),
    Request("GET /retain?%s&topic_filter=state/$absent" % TENANT),
    search("GET /retain?%s&topic_filter=%%2B/%%2B/none" % TENANT),
    Request("GET /retain/level?" + TENANT),
    Request("GET /retain/level?%s&prefix=state/" % TENANT),
    search("DELETE /retain?%s&expiry_seconds=86400" % TENANT),

    Request("GET /session?" + ONLINE),
    search("GET /session/absent?%s&expiry_seconds=0" % TENANT),
    search("DELETE /session?%s&expiry_seconds=86400" % TENANT),
    Request("GET /sessions?" + TENANT),
    Request("GET /sessions?%s&prefix=$absent" % TENANT),
    search("GET /sessions?%s&contains=nothing" % TENANT),
    search("GET /sessions?%s&user_id=$absent" % TENANT),
    search("GET /sessions?%s&online=true" % TENANT),
    Request("GET /session/inbox?" + ABSENT),
    Request("PUT /session/inbox?%s&client_id=new-$i" % TENANT, '{"all": {"qos": 1}}'),
    Request("DELETE /session/inbox?%s&client_id=new-$i" % TENANT),
    Request("DELETE /session/user?" + ABSENT),
    Request("GET /subs?" + TENANT),
    Request("GET /subs?" + ABSENT),
    search("GET /subs?%s&topic_filter=none" % TENANT),
    search("GET /subs?%s&topic=none" % TENANT),
    Request("PUT /sub?%s&topic_filter=group/extra&sub_qos=1" % ONLINE),
    Request("DELETE /unsub?%s&topic_filter=group/extra" % ONLINE),
    Request("GET /explain?%s&topic=own/$absent" % ABSENT),
    search("GET /explain?%s&topic=all" % ABSENT),  # looks for a full queue among all receivers
    Request("GET /trace?%s&seconds=1" % ONLINE, is_single=True),
    Request("GET /messages?%s&topic_filter=all&seconds=1" % TENANT, is_single=True),
    Request("GET /failures?" + TENANT),
    Request("GET /drops?" + TENANT),
    Request("DELETE /drops/alarms"),
    Request("DELETE /kill?%s&client_type=bench" % ONLINE),

    search("GET /queues?" + TENANT),
    Request("GET /queues?%s&kind=named" % TENANT),
    Request("GET /queue?" + ABSENT),
    Request("DELETE /queue?" + ABSENT),
    Request("PUT /queue/named?%s&name=dead&create=true" % TENANT, '{"filter": ["$$dead/#"]}', is_single=True),
    Request("PUT /queue/named?%s&create=true" % QUEUE, '{"filter": ["jobs/$i"], "keep": 60}'),
    Request("GET /queue/named?" + QUEUE),
    Request("POST /queue/rewind?%s&time=0" % QUEUE),
    Request("POST /pub?%s&topic=jobs/$i&qos=1&client_type=bench" % TENANT, "job"),
    Request("POST /queue/skip?" + QUEUE),
    Request("POST /queue/retry?" + QUEUE),
    Request("DELETE /queue/named?" + QUEUE),

    Request("PUT /connector?%s&name=export-$i&create=true" % TENANT, '{"kind": "http", "filter": ["jobs/$i"], "url": "http://127.0.0.1:1/"}'),
    Request("GET /connectors"),
    Request("GET /connector?name=export-$i"),
    Request("POST /connector/preview?name=export-$i", '{"topic": "jobs/$i", "payload": "1"}'),
    Request("POST /connector/test?name=export-$i"),
    Request("POST /connector/report", '{"host": "bench", "connectors": {}}'),
    Request("DELETE /connector?name=export-$i"),
    Request("DELETE /queue/named?%s&name=dead" % TENANT, is_single=True),

    Request("GET /users"),
    search("GET /users?contains=nothing"),
    Request("GET /user?user_id=$absent"),
    Request("PUT /role?role_id=role-$i", "read news", scope=Scope.MANY),
    Request("PUT /role/networks?role_id=role-$i&networks=10.0.0.0/8", scope=Scope.MANY),
    Request("PUT /user?user_id=user-$i&create=true", '{"password": "%s"}' % HASH.replace("$", "$$")),
    Request("PUT /user/rules?user_id=user-$i", "read news"),
    Request("DELETE /user?user_id=user-$i"),
    Request("GET /roles"),
    Request("GET /role?role_id=device"),
    Request("DELETE /role?role_id=role-$i", scope=Scope.MANY),
    Request("PUT /ban?%s&kind=client&name=$absent" % TENANT, scope=Scope.MANY),
    Request("GET /bans"),
    Request("DELETE /ban?%s&kind=client&name=$absent" % TENANT, scope=Scope.MANY),
    Request("PUT /tenant?tenant_id=tenant-$i&create=true", "{}", scope=Scope.MANY),
    Request("GET /tenants"),
    Request("GET /tenant?" + TENANT),
    Request("DELETE /tenant?tenant_id=tenant-$i", scope=Scope.MANY),

    Request("GET /cluster"),
    Request("GET /cluster/recovery"),
    Request("PUT /cluster/survive?failures=1"),
    Request("GET /format"),
    Request("PUT /format/hold"),
    Request("DELETE /format/hold"),
    Request("PUT /cluster/revoked?node_id=" + NOBODY, is_single=True),
    Request("DELETE /cluster/revoked?node_id=" + NOBODY, is_single=True),
    Request("GET /cluster/keyring"),
    Request("PUT /cluster/keyring?order=add", "0" * 64, status=409),
    Request("GET /cluster/ca"),
    Request("PUT /cluster/ca", "-----BEGIN CMS-----\n", is_single=True),
    Request("GET /services"),
    Request("GET /service/landscape?" + SERVICE),
    # A traffic rule may give each connected client another registrar, so all are checked.
    Request("PUT /service/traffic?" + SERVICE, '{"tenant-$i": {"": 1}}', scope=Scope.MANY),
    Request("GET /service/traffic?" + SERVICE),
    Request("DELETE /service/traffic?" + SERVICE, '["tenant-$i"]', scope=Scope.MANY),
    Request("PUT /service/group?%s&server_id=$node" % SERVICE, "[]"),
    Request("GET /drain"),
    Request("GET /rebalance", scope=Scope.MANY),
    Request("POST /rebalance?limit=1", scope=Scope.MANY, is_single=True),

    Request("GET /stores"),
    Request("GET /store/landscape?store_name=inbox.store"),
    Request("GET /store/ranges"),
    Request("PUT /store/range/transfer?%s&node_id=$node" % RANGE, is_single=True),
    Request("PUT /store/range/config?%s&voters=$voters" % RANGE, is_single=True),
    Request("PUT /store/range/recover?%s&confirm=may-lose-data" % RANGE, status=409),
    Request("GET /store/damage"),
    Request("POST /store/salvage?confirm=may-lose-data", is_single=True),
    Request("GET /store/balancer?store_name=inbox.store"),
    Request("PUT /store/balancer/disable?" + BALANCER),
    Request("PUT /store/balancer/enable?" + BALANCER),
    Request("PUT /store/balancer/rules?" + BALANCER, '{"minCommandsPerSecond": 1}'),
    Request("GET /store/balancer/rules?" + BALANCER),
    Request("DELETE /store/balancer/rules?" + BALANCER),
    Request("POST /store/balancer/dry-run?" + BALANCER),
    Request("GET /store/balancer/log"),

    Request("PUT /backup?backup_id=" + NO_ID),
    Request("GET /backup/host?node_id=" + NOBODY, status=503),
    Request("PUT /backup/timed?period_seconds=86400"),
    Request("DELETE /backup/timed"),
    Request("GET /foundings"),
    Request("POST /founding/seal?founding_id=%s&survivor_id=%s" % (NO_ID, "1" * 16), status=404),
    Request("PUT /founding/seal?founding_id=%s&backup_id=%s" % (NO_ID, NO_ID), status=404),
    Request("DELETE /founding/seal?founding_id=%s&backup_id=%s" % (NO_ID, NO_ID), status=404),
    Request("DELETE /founding?founding_id=%s&survivor_id=%s&backup_id=%s&confirm=backup-is-saved" % (NO_ID, "1" * 16, NO_ID), status=404),
]

# The steps of events.py that call the other routes.
IN_EVENTS = {
    "backup": ["POST /backup", "GET /backup", "DELETE /backup", "PUT /backup/saved"],
    "restore": ["POST /restore", "PUT /restore", "PUT /restore/end"],
    "scrub": ["POST /store/scrub"],
    "split": ["PUT /store/range/split"],
    "drain and return": ["PUT /drain", "DELETE /drain"],
    "replacement of a node": ["DELETE /cluster"],
}


def measure_request(fleet: Fleet, request: Request, values: list[dict[str, str]]) -> None:
    method, target = request.line.split()
    name = request.line.replace(TENANT + "&", "").replace("?" + TENANT, "")
    with fleet.meter.step(name, request.scope, len(values)):
        for value in values:
            status, text = fleet.nodes.request(method, string.Template(target).substitute(value), string.Template(request.body).substitute(value))
            if status != request.status:
                sys.exit("%s: %d %r" % (request.line, status, text[:300]))


def measure_routes(fleet: Fleet) -> None:
    ids = [fleet.nodes.node_id(number) for number in (1, 2, 3)]
    for round_number in range(ROUNDS):
        common = {"node": ids[2], "voters": ",".join(ids), "range": fleet.nodes.ranges("retain.store")[0]["id"]}
        values = [common | {"i": str(i), "absent": name_of(number), "online": name_of(i)}
                  for i, number in enumerate(fleet.take_absent(REPETITIONS), round_number * REPETITIONS)]
        for request in REQUESTS:
            measure_request(fleet, request, values[:1] if request.is_single else values)
    fleet.connect_all()
