// Nodes, and the ranges with their leaders and replicas.  SPDX-License-Identifier: Apache-2.0
import {api} from '../api.js';
import {
    badge,
    button,
    byName,
    bytes,
    card,
    confirm,
    duration,
    el,
    fill,
    nodeName,
    nodeText,
    number,
    tableHead,
    toast,
} from '../ui.js';
import {consoleOf, nodeState, storeName, survivalKind} from '../nodes.js';

export const title = 'Cluster';

const RANGES_MAX = 200; // shown at once
const LOAD_MEANING = 'commands, written rows and written KiB per second; 0 below 1,000';

// Why a range needs attention: the kind, text and title of its badge.
function rangeState(r)
{
    if (!r.reason)
        return [ 'good', 'healthy' ];
    const kind = r.liveVoters * 2 <= r.voterCount || !r.leader ? 'bad' : 'warn';
    return [
        kind, r.reason.split(';')[0], r.reason
    ]; // the replicas beside it show which nodes are missing
}

// What a node that was taken out of service still has.  It keeps its replicas, unless it leaves for good.
function remainder({node, mark, left}, alarms)
{
    const rest = [
        [ left.clients, 'clients' ],
        [ left.leaders, 'leaderships' ],
        [ mark === 'remove' ? left.replicas : 0, 'replicas' ],
    ].filter(([ n ]) => n);
    if (rest.length)
        return `${rest.map(([ n, what ]) => `${number(n)} ${what}`).join(', ')} left`;
    const isNeeded = mark !== 'remove' && alarms.some((a) => a.forbidsStop && a.node !== node);
    return isNeeded ? 'It is empty, but an alarm forbids stopping it.' : 'It can be stopped now.';
}

// Which node has a virtual address at the moment.
function virtualAddress({address, holders})
{
    return el(
        'p',
        null,
        'Virtual address ',
        el('strong', null, address),
        ': ',
        holders.length === 1
            ? [ 'on node ', nodeName(holders[0]) ]
            : badge('bad', holders.length ? `on ${holders.length} nodes` : 'on no node'),
    );
}

// Which further failures the cluster survives.  Zones matter only if a node has one.
function survival(s)
{
    const line = (kind, name, text) =>
        el('p', null, badge(kind, name), ' ', text[0].toUpperCase(), text.slice(1), '.');
    return [
        line(survivalKind(s), 'nodes', s.nodeText),
        s.zones.length > 0 && line(s.zoneFailure ? 'good' : 'warn', 'zones', s.zoneText),
    ];
}

const otherLabels = (member) => (member.labels ?? []).filter((l) => !l.startsWith('zone='));

// A range is measured again only after a mebibyte was written, so a smaller size says nothing.
const MEASURED_BYTES = 1 << 20;
const rangeSize = (r) => (r.bytes < MEASURED_BYTES ? '< 1 MiB' : bytes(r.bytes));

export function show(root, route, context)
{
    const nodes = el('tbody'), survives = el('div', {class : 'survives'}),
          addresses = el('div', {class : 'addresses'}), ranges = el('tbody'),
          more = el('p', {class : 'dim'});
    const onlyIll = el('input', {type : 'checkbox', onchange : () => reload()});
    root.append(
        card(
            'Nodes',
            survives,
            el(
                'div',
                {class : 'scroll'},
                el(
                    'table',
                    null,
                    tableHead(
                        [ 'Node' ],
                        [ 'Address', 'wide' ],
                        [ 'Zone and labels', 'wide' ],
                        [ 'State' ],
                        [ 'Since', 'number wide' ],
                        [ 'Round trip', 'number wide' ],
                        [ 'Version', 'wide' ],
                        [ '' ],
                        ),
                    nodes,
                    ),
                ),
            addresses,
            ),
        el(
            'section',
            {class : 'card'},
            el(
                'div',
                {class : 'head'},
                el('h2', null, 'Ranges'),
                el(
                    'span',
                    {class : 'replicas'},
                    el('span', {class : 'replica leader'}, 'leader'),
                    el('span', {class : 'replica'}, 'replica'),
                    el('span', {class : 'replica learner'}, 'catches up'),
                    el('span', {class : 'replica down'}, 'down'),
                    ),
                el('label', {class : 'check'}, onlyIll,
                   el('span', null, 'only those with a problem')),
                ),
            el(
                'div',
                {class : 'scroll'},
                el(
                    'table',
                    null,
                    tableHead(
                        [ 'Data' ],
                        [ 'State' ],
                        [ 'Replicas' ],
                        [ 'Lag', 'number wide' ],
                        [ 'Size', 'number wide' ],
                        [ 'Load', 'number wide' ],
                        [ 'Range', 'wide' ],
                        ),
                    ranges,
                    ),
                ),
            more,
            ),
    );

    async function change(method, member, question, done)
    {
        if (!(await confirm(question)))
            return;
        try {
            await api(method, '/drain', {node_id : member.id});
            toast(done);
        } catch (e) {
            toast(e.message, 'bad');
        }
        reload();
    }
    function drain(member)
    {
        return change(
            'PUT',
            member,
            {
                title : `Drain node ${nodeText(member.id)}?`,
                action : 'Drain',
                text :
                    'Its clients are sent to other nodes, and other nodes take over its ranges. ' +
                        'It stays drained, also after a restart, until you undrain it.',
            },
            `Node ${nodeText(member.id)} hands over its clients and ranges.`,
        );
    }
    function undrain(member)
    {
        return change(
            'DELETE',
            member,
            {
                title : `Undrain node ${nodeText(member.id)}?`,
                action : 'Undrain',
                text : 'It accepts clients again and gets its share of the ranges.',
            },
            `Node ${nodeText(member.id)} is back in service.`,
        );
    }
    function nodeRow(m, drained, facts, alarms)
    {
        const there = consoleOf(m);
        return el(
            'tr',
            {'data-key' : m.id},
            el(
                'td',
                null,
                there
                    ? el('a', {href : there, title : `the console of node ${m.id}`}, nodeName(m.id))
                    : nodeName(m.id),
                ),
            el('td', {class : 'wide'}, `${m.address}:${m.port}`),
            el('td', {class : 'wide'}, m.zone || '–',
               el('div', {class : 'dim small'}, otherLabels(m).join(', '))),
            el(
                'td',
                null,
                drained ? badge('warn', drained.mark === 'remove' ? 'leaves for good' : 'drained')
                        : null,
                drained && m.state === 'alive' ? null : nodeState(m, facts),
                drained?.left && el('div', {class : 'dim'}, remainder(drained, alarms)),
                ),
            el('td', {class : 'number wide'}, duration(m.sinceSeconds)),
            el('td', {class : 'number wide'},
               m.rttMicroseconds ? `${(m.rttMicroseconds / 1000).toFixed(2)} ms` : '–'),
            el('td', {class : 'wide'}, m.release, el('div', {class : 'dim small'}, m.commit ?? '')),
            el(
                'td',
                {class : 'number'},
                !context.may('admin') ? null
                : drained
                    ? button('Undrain…', () => undrain(m), {class : 'quiet'})
                    : m.state === 'alive' && button('Drain…', () => drain(m), {class : 'quiet'}),
                ),
        );
    }
    function replicas(r, members)
    {
        const {voters, learners} = r.clusterConfig;
        return el(
            'span',
            {class : 'replicas'},
            [...voters, ...learners ].sort(byName).map((id) => {
                const alive = members.get(id)?.state === 'alive' || members.size === 0,
                      kind = id === r.leader         ? 'leader'
                             : learners.includes(id) ? 'learner'
                                                     : '',
                      role = id === r.leader         ? 'leads'
                             : learners.includes(id) ? 'catches up'
                                                     : 'follows';
                return el(
                    'span',
                    {
                        class : `replica ${alive ? kind : 'down'}`,
                        title : `${id} ${alive ? role : 'is down'}`,
                    },
                    nodeText(id),
                );
            }),
        );
    }
    function rangeRow(r, members)
    {
        return el(
            'tr',
            null,
            el('td', {class : 'words'}, storeName(r.store),
               el('div', {class : 'dim small wide'}, r.store)),
            el('td', null, badge(...rangeState(r))),
            el('td', null, replicas(r, members)),
            el('td', {class : 'number wide'}, number(r.lag)),
            el('td', {class : 'number wide'}, rangeSize(r)),
            el('td', {class : 'number wide', title : LOAD_MEANING}, number(r.load)),
            el('td', {class : 'wide'}, el('code', {class : 'dim'}, r.id)),
        );
    }
    const reload = context.refresh(2, async () => {
        const [cluster, drains, all, status] = await Promise.all([
            api('GET', '/cluster'),
            api('GET', '/drain'),
            api('GET', '/store/ranges'),
            api('GET', '/status'),
        ]);
        const members = new Map(cluster.nodes.map((m) => [m.id, m])),
              drained = new Map(drains.map((d) => [d.node, d])),
              facts = new Map(status.nodes.map((n) => [n.id, n]));
        const wanted = all.filter((r) => r.reason || !onlyIll.checked)
                           .sort((a, b) => Boolean(b.reason) - Boolean(a.reason));
        fill(
            nodes,
            members.size ? cluster.nodes.map((m) => nodeRow(m, drained.get(m.id), facts.get(m.id), status.alarms))
                         : el('tr', null,
                              el('td', {colspan : 8, class : 'empty'},
                                 'This node is not part of a cluster.')),
        );
        fill(survives, members.size ? survival(status.survives) : []);
        fill(addresses, (cluster.virtualAddresses ?? []).map(virtualAddress));
        fill(
            ranges,
            wanted.length
                ? wanted.slice(0, RANGES_MAX).map((r) => rangeRow(r, members))
                : el(
                      'tr',
                      null,
                      el(
                          'td',
                          {colspan : 7, class : 'empty'},
                          all.length ? 'All ranges are healthy.' : 'This node has no ranges.',
                          ),
                      ),
        );
        more.textContent = wanted.length > RANGES_MAX
                               ? `${number(wanted.length - RANGES_MAX)} more ranges are not shown.`
                               : '';
    });
}
