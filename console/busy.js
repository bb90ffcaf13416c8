// Who publishes most, and who takes its messages too slowly.  SPDX-License-Identifier: Apache-2.0
import {api} from './api.js';
import {name} from './text.js';
import {card, duration, el, number, rate, table} from './ui.js';

const rowsMax = 5;

export function showBusy(root, context)
{
    let top = {};
    const client = (c) =>
        c.tenantId === context.tenant
            ? el('a', {href : context.link('clients', [ c.clientId ])}, name(c.clientId, 60))
            : [ name(c.clientId, 60), el('span', {class : 'dim'}, ` of ${c.tenantId}`) ];
    const perSecond = {title : 'Messages/s', number : true, value : (r) => rate(r.perSecond)};
    const lists = [
        [
            'Busiest clients', 'clients', 'Nobody publishes.',
            [ {title : 'Client', value : client}, perSecond ]
        ],
        [
            'Busiest topics',
            'topics',
            'Nobody publishes.',
            [ {title : 'Topics', value : (t) => name(t.topicFilter, 80)}, perSecond ],
        ],
        [
            'Slowest subscribers',
            'slowest',
            'No connected client has waiting messages.',
            [
                {title : 'Client', value : client},
                {title : 'Waiting', number : true, value : (s) => number(s.queued)},
                {title : 'Oldest', number : true, value : (s) => duration(s.ageSeconds)},
            ],
        ],
    ].map(([ title, key, empty, columns ]) => {
        const list = table({columns, empty, load : () => ({rows : top[key] ?? []})});
        return {list, element : card(title, list.element)};
    });
    root.append(
        el(
            'div',
            {class : 'grid plots busy'},
            lists.map((l) => l.element),
            ),
    );
    context.refresh(10, async () => {
        top = await api('GET', '/top', {limit : rowsMax});
        await Promise.all(lists.map((l) => l.list.reload()));
    });
}
