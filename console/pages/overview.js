// Alarms, rates, nodes and what the balancers did.  SPDX-License-Identifier: Apache-2.0
import {api} from '../api.js';
import {showBusy} from '../busy.js';
import {nodeState, storeName, survivalKind} from '../nodes.js';
import {plot} from '../plot.js';
import {name as clientName} from '../text.js';
import {
    act,
    ago,
    badge,
    button,
    byName,
    bytes,
    card,
    duration,
    el,
    fill,
    learnMembers,
    nodeName,
    nodeText,
    number,
    rate,
    tableHead,
} from '../ui.js';

export const title = 'Overview';

const HOUR = 3600e3, SHORTEST = 600e3, STEPS_MAX = 12;
const milliseconds = (usec) =>
    usec < 10000 ? `${Number((usec / 1000).toPrecision(2))} ms` : `${Math.round(usec / 1000)} ms`;

// Short enough for an axis
const compact = (v) =>
    (v < 1e5 ? number(Math.round(v)) : v.toLocaleString('en', {notation : 'compact'}));

// The samples of all nodes.  Those of a node that has died stay as long as the page is open.
class History
{
    period = 5000;
    nodes = new Map(); // id: Map of period number to sample
    async load()
    {
        const first = this.nodes.size === 0, now = Date.now();
        const missed =
            first ? 720 : Math.min(720, Math.ceil((now - this.loaded) / this.period) + 2);
        const answer = await api('GET', '/history', {limit : missed});
        this.loaded = now;
        this.period = answer.periodSeconds * 1000;
        for (const n of answer.nodes) {
            const known = this.nodes.get(n.node) ?? new Map();
            this.nodes.set(n.node, known);
            n.connections.forEach((connections, i) => {
                const t =
                    Math.floor((now - n.ageMs) / this.period) - (n.connections.length - 1 - i);
                known.set(t, {
                    connections,
                    published : n.publishedPerSecond[i],
                    sent : n.sentPerSecond[i],
                    stored : n.storedPerSecond[i],
                    acknowledged : (n.acknowledgedPerSecond ?? n.storedPerSecond)[i],
                    latency : n.latencyMicroseconds[i],
                    queued : n.queued?.[i] ?? null, // older versions lack these
                    dropped : n.dropped?.[i] ?? null,
                    liveNodes : n.liveNodes?.[i] ?? 0,
                    leaderless : Boolean(n.leaderless?.[i]),
                });
            });
            for (const t of known.keys())
                if (t * this.period < now - HOUR - this.period)
                    known.delete(t);
        }
    }
    // [{t, nodes: {id: sample}}] in the order of time
    points()
    {
        const last = Math.max(...[...this.nodes.values()].flatMap((n) => [...n.keys()])),
              points = [];
        for (let t = last - HOUR / this.period + 1; t <= last; t++) {
            // the period of one node may begin a moment later than that of another
            const samples =
                [...this.nodes ]
                    .map(([ id,
                            known ]) => [id, known.get(t) ?? (known.has(t - 1) &&
                                                              {...known.get(t - 1), dropped : 0})])
                    .filter(([, s ]) => s);
            if (samples.length || points.length)
                points.push({t : t * this.period, nodes : Object.fromEntries(samples)});
        }
        return points;
    }
}

const sum = (nodes, key) => Object.values(nodes).reduce((total, s) => total + s[key], 0);

// As sum, but null instead of a zero that only says that numbers are missing.  A node that has died or restarted has taken
// its samples with it, and nobody counts the queues of a range without a leader.
function knownSum(nodes, key)
{
    const samples = Object.values(nodes), value = sum(nodes, key);
    const lacksNumbers = (s) => s[key] === null || s.liveNodes > samples.length || (key === 'queued' && s.leaderless);
    return value === 0 && (!samples.length || samples.some(lacksNumbers)) ? null : value;
}

const orDash = (value, format) => (value === null ? '–' : format(value));

// The mean of all publishes with QoS 1 or 2, not of the nodes; null when there was none.  Those that wait for no store and no
// other node are acknowledged at once.
function latencyOf(nodes)
{
    const all = Object.values(nodes), acknowledged = sum(nodes, 'acknowledged');
    return acknowledged ? all.reduce((total, s) => total + s.latency * s.stored, 0) / acknowledged
           : all.some((s) => s.latency) ? Math.max(...all.map((s) => s.latency))
                                        : null;
}

function tile(name, value, more, kind)
{
    return el(
        'div',
        {class : `tile ${kind ?? ''}`},
        el('span', {class : 'dim'}, name),
        el('strong', null, value),
        el('small', null, more),
    );
}

// A range serves while it has a leader and a quorum, also when a copy is missing.
function rangesTile({total, led, healthy, withoutQuorum, underReplicated})
{
    const serving = Math.min(led, total - withoutQuorum);
    return tile(
        'Ranges',
        `${serving} of ${total}`,
        underReplicated && serving === total ? `serving, ${underReplicated} lack a copy`
                                             : 'serving',
        serving < total   ? 'bad'
        : healthy < total ? 'warn'
                          : 'good',
    );
}

// survives: false without a cluster
function nodesTile({ready, members, survives})
{
    const state = ready === members ? 'all ready' : 'ready';
    return tile(
        'Nodes',
        `${ready} of ${members}`,
        survives ? `${state}, ${survives.nodeFailures || 'none'} may fail` : state,
        ready < members ? 'bad'
        : survives      ? survivalKind(survives)
                        : 'good',
    );
}

// Identifiers of nodes as on the rest of the page.  Commands keep all of them.
const withNames = (text) =>
    text.replace(/\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b/g, nodeText);

// Links to the clients of an alarm about dropped messages, and the way to end it.
function dropActions(alarm, context, changed)
{
    const acknowledge = () => act(
        {
            title : 'Acknowledge the dropped messages?',
            action : 'Acknowledge',
            text : 'This ends all alarms about dropped messages. The next drop raises one again.',
        },
        () => api('DELETE', '/drops/alarms'),
        'Ended the alarms.',
        changed,
    );
    return el(
        'div',
        {class : 'bar'},
        alarm.clients.filter((c) => c.tenantId === context.tenant)
            .map((c) => el('a', {href : context.link('clients', [ c.clientId ])},
                           clientName(c.clientId, 40))),
        context.may('operate') && button('Acknowledge…', acknowledge),
    );
}

// Alarms with the same remedy belong together.
function alarmRows(alarms, context, changed)
{
    const groups = Object.values(Object.groupBy(alarms, (a) => `${a.id} ${a.level} ${a.cause} ${a.do}`));
    return groups.map(
        (group) => el(
            'div',
            {class : `alarm ${group[0].level}`, 'data-alarm' : group[0].id, title : group[0].id},
            badge(group[0].level === 'critical' ? 'bad' : 'warn', group[0].level),
            el(
                'div',
                null,
                el('strong', null, group[0].cause ? group[0].what : withNames(group[0].what)),
                group.length > 1 &&
                    el(
                        'details',
                        null,
                        el('summary', null, `and ${group.length - 1} more`),
                        group.slice(1).map((a) => el('div', null, withNames(a.what))),
                        ),
                el('p', null, group[0].do),
                group.flatMap((a) => a.effects ?? []).map((a) => el('p', {class : 'dim'}, `Effect: ${withNames(a.what)}`)),
                group[0].cause && dropActions(group[0], context, changed),
                ),
            ),
    );
}

function pastAlarmRows({alarms, startedAt})
{
    if (!alarms.length)
        return el('tr', null,
                  el('td', {colspan : 4, class : 'empty'}, 'No alarms since this node started, ',
                     ago(startedAt), '.'));
    return alarms.map(
        (a) => el(
            'tr',
            null,
            el('td', {class : 'name'}, ago(a.raisedAt)),
            el('td', {class : 'name'},
               a.endedAt ? duration(Math.max(0, a.endedAt - a.raisedAt) / 1000) : 'active'),
            el('td', {class : 'wide'}, badge(a.level === 'critical' ? 'bad' : 'warn', a.level)),
            el('td', {class : 'words'}, withNames(a.what)),
            ),
    );
}

export function show(root, route, context)
{
    const history = new History(),
          busy = new Map(); // id: {cpu, at, share}
    const alarms = el('div', {class : 'alarms'}), tiles = el('div', {class : 'tiles'}),
          nodes = el('tbody'), pastAlarms = el('tbody'), steps = el('tbody');
    const messages = plot({title : 'Messages per second', format : rate, least : 10});
    const clients = plot({
        title : 'Connected clients',
        format : (v) => number(Math.round(v)),
        stack : true,
        least : 10
    });
    const latency = plot({
        title : 'Time to acknowledge a publish',
        format : milliseconds,
        least : 1000,
        empty : 'no publish with QoS 1 or 2',
    });
    const backlog = plot({
        title :
            el('a', {href : context.link('clients', [], {sort : 'backlog'})}, 'Queued messages'),
        format : compact,
        least : 10,
    });
    const drops = plot({title : 'Dropped messages of QoS 1 and 2', format : compact, least : 10});
    root.append(
        alarms,
        tiles,
        el('div', {class : 'grid plots rates'}, messages.element, clients.element, latency.element),
        el('div', {class : 'grid plots backlog'}, backlog.element, drops.element),
        card(
            'Nodes',
            el(
                'div',
                {class : 'scroll'},
                el(
                    'table',
                    null,
                    tableHead(
                        [ 'Node' ],
                        [ 'State' ],
                        [ 'Clients', 'number' ],
                        [ 'CPU', 'number wide' ],
                        [ 'Memory', 'number' ],
                        [ 'Disk free', 'number wide' ],
                        [ 'Leads', 'number wide' ],
                        [ 'Uptime', 'number wide' ],
                        ),
                    nodes,
                    ),
                ),
            ),
    );
    showBusy(root, context);
    root.append(
        card(
            'Alarm history',
            el(
                'div',
                {class : 'scroll limited alarm-history', tabindex : 0},
                el('table', null,
                   tableHead([ 'Raised' ], [ 'Lasted' ], [ 'Level', 'wide' ], [ 'Alarm' ]),
                   pastAlarms),
                ),
            ),
        card(
            'Recent steps of the balancers',
            el(
                'div',
                {class : 'scroll'},
                el('table', null,
                   tableHead([ 'When' ], [ 'Data' ], [ 'Step' ], [ 'Reason', 'wide' ],
                             [ 'Balancer', 'wide' ]),
                   steps),
                ),
            ),
    );

    function cpu(n)
    {
        // of one core, since the last answer
        const was = busy.get(n.id), now = {cpu : n.cpuSeconds, at : n.timeMs};
        if (was && now.at > was.at && now.cpu >= was.cpu)
            now.share = ((now.cpu - was.cpu) * 1000) / (now.at - was.at);
        busy.set(n.id, now);
        return now.share === undefined ? '–' : `${Math.round(now.share * 100)} %`;
    }
    function nodeRow(member, n)
    {
        return el(
            'tr',
            {'data-key' : member?.id ?? n.id},
            el(
                'td',
                null,
                nodeName(member?.id ?? n.id),
                member && nodeText(member.id) !== member.address &&
                    el('span', {class : 'dim wide'}, ' ', member.address),
                ),
            el('td', null, nodeState(member, n)),
            el('td', {class : 'number'}, number(n?.clients)),
            el('td', {class : 'number wide'}, n?.cpuSeconds === undefined ? '–' : cpu(n)),
            el('td', {class : 'number'}, bytes(n?.memoryBytes)),
            el('td', {class : 'number wide'}, bytes(n?.diskFreeBytes)),
            el('td', {class : 'number wide'},
               n?.stores ? `${n.stores.leaders} of ${n.stores.replicas}` : '–'),
            el('td', {class : 'number wide'}, duration(n?.uptimeSeconds)),
        );
    }
    function showStatus(status)
    {
        const facts = new Map(status.nodes.map((n) => [n.id, n])), members = status.cluster.nodes;
        const critical = status.alarms.filter((a) => a.level === 'critical').length,
              ready = status.nodes.filter((n) => n.ready).length;
        learnMembers(members);
        fill(alarms, alarmRows(status.alarms, context, reload));
        fill(
            nodes,
            members.length ? members.map((m) => nodeRow(m, facts.get(m.id)))
                           : status.nodes.map((n) => nodeRow(null, n)),
        );
        const all = status.nodes.flatMap((n) => n.steps ?? [])
                        .sort((a, b) => a.secondsAgo - b.secondsAgo)
                        .slice(0, STEPS_MAX);
        fill(
            steps,
            all.length
                ? all.map(
                      (s) => el(
                          'tr',
                          null,
                          el('td', {class : 'name'}, `${duration(s.secondsAgo)} ago`),
                          el('td', {class : 'words'}, storeName(s.store)),
                          el(
                              'td',
                              {class : 'words'},
                              s.node ? `led by node ${nodeText(s.node)}` : s.step,
                              s.times && ` (${s.times} times)`,
                              s.failed && [ ' ', badge('bad', s.failed) ],
                              ),
                          el('td', {class : 'wide'}, s.why),
                          el('td', {class : 'name wide'}, s.balancer),
                          ),
                      )
                                     : el('tr', null,
                                          el('td', {colspan : 5, class : 'empty'}, 'The balancers had nothing to do.')),
        );
        return {
            critical,
            ready,
            members : members.length || status.nodes.length,
            ranges : status.ranges,
            survives : members.length > 0 && status.survives,
            warnings : status.alarms.length - critical,
        };
    }
    function showRates(s)
    {
        const points = history.points(), now = points.at(-1)?.nodes ?? {},
              ids = [...history.nodes.keys() ].sort(byName);
        const span =
            Math.min(HOUR, Math.max(SHORTEST, (points.at(-1)?.t ?? 0) - (points[0]?.t ?? 0)));
        messages.update(
            span,
            [ 'published', 'delivered' ],
            points.map(({t, nodes : n}) => ({t, values : [ knownSum(n, 'published'), knownSum(n, 'sent') ]})),
        );
        clients.update(
            span,
            ids.map(nodeText),
            points.map(({t, nodes : n}) =>
                           ({t, values : ids.map((id) => n[id]?.connections ?? null)})),
        );
        latency.update(
            span,
            [ 'mean' ],
            points.map(({t, nodes : n}) => ({t, values : [ latencyOf(n) ]})),
        );
        backlog.update(
            span,
            [ 'waiting' ],
            points.map(({t, nodes : n}) => ({t, values : [ knownSum(n, 'queued') ]})),
        );
        drops.update(
            span,
            [ `in ${history.period / 1000} s` ],
            points.map(({t, nodes : n}) => ({t, values : [ knownSum(n, 'dropped') ]})),
        );
        fill(
            tiles,
            nodesTile(s),
            tile(
                'Alarms',
                number(s.critical + s.warnings),
                s.critical ? `${s.critical} critical`
                : s.warnings ? 'warnings'
                             : 'all is well',
                s.critical   ? 'bad'
                : s.warnings ? 'warn'
                             : 'good',
                ),
            tile('Clients', orDash(knownSum(now, 'connections'), number), 'connected'),
            tile('Published', orDash(knownSum(now, 'published'), rate), 'messages/s'),
            tile('Delivered', orDash(knownSum(now, 'sent'), rate), 'messages/s'),
            rangesTile(s.ranges),
        );
    }
    const reload = context.refresh(5, async () => {
        const [status] = await Promise.all([ api('GET', '/status'), history.load() ]);
        showRates(showStatus(status));
        fill(pastAlarms, pastAlarmRows(await api('GET', '/alarms')));
    });
}
