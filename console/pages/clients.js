// Connected and stored sessions: search, and one client with all that the cluster knows of it.
// SPDX-License-Identifier: Apache-2.0
import {api} from '../api.js';
import {queueOf, showClient} from '../client.js';
import {stateOf} from '../subscribers.js';
import {name} from '../text.js';
import {ago, badge, bytes, el, nodeName, number, table} from '../ui.js';

export const title = 'Clients';

const PAGE_ROWS = 50, RANKED_MAX = 1000;
let found = {}; // the last search, for the way back from a client

function showList(root, route, context)
{
    const search = el('input', {
        type : 'search',
        placeholder : 'Client identifier, user or address',
        'aria-label' : 'Search',
        value : route.query.search,
        autocapitalize : 'none',
        spellcheck : 'false',
        autocomplete : 'off',
    });
    const chosen = route.query.sort === 'backlog' ? 'backlog' : (route.query.online ?? '');
    const which = el(
        'select',
        {'aria-label' : 'Which sessions'},
        [
            [ '', 'All sessions' ],
            [ 'true', 'Connected only' ],
            [ 'backlog', 'Largest backlog first' ],
        ].map(([ value, text ]) => el('option', {value, selected : value === chosen}, text)),
    );
    const total = el('span', {class : 'dim total', role : 'status'}),
          missing = el('p', {class : 'banner', hidden : true});
    const client = {
        title : 'Client',
        value : (s) => {
            const href = s.kind === 'named' ? context.link('queues', [ s.name ])
                                            : context.link('clients', [ s.clientId ]);
            return el('a', {href, class : 'main'}, name(s.clientId, 80));
        },
    };
    const user = {
        title : 'User',
        value : (s) => (s.userId ? name(s.userId, 40) : el('span', {class : 'dim'}, '–')),
        wide : true,
    };
    function showMissing(page)
    {
        const absent = page.absent;
        missing.hidden = !absent;
        missing.textContent =
            absent ? `${number(absent.sessions)} clients that are absent for more than a day have ` +
                         `${number(absent.queued)} messages (${bytes(absent.queuedBytes)}).`
                   : '';
    }
    const backlog = table({
        columns : [
            client,
            {
                title : 'State',
                value : (q) =>
                    ([ 'shared', 'named' ].includes(q.kind) ? badge('idle', q.kind) : stateOf(q))
            },
            user,
            {title : 'Oldest', value : (q) => ago(q.oldestAt), wide : true},
            {title : 'Size', value : (q) => bytes(q.queuedBytes), number : true, wide : true},
            {title : 'Dropped', value : (q) => number(q.dropped), number : true, wide : true},
            {title : 'Waiting', value : (q) => number(q.queued), number : true},
        ],
        load : async (from = 0) => {
            const page = await api('GET', '/queues', {
                tenant_id : context.tenant,
                contains : search.value.trim() || null,
                limit : Math.min(from + PAGE_ROWS + 1, RANKED_MAX),
            });
            const end = from + PAGE_ROWS;
            showMissing(page);
            return {
                rows : page.queues.slice(from, end),
                after : end < page.queues.length ? end : undefined
            };
        },
        empty : () => (search.value ? 'No queue matches.' : 'No messages wait.'),
    });
    const list = table({
        columns : [
            client,
            {title : 'State', value : stateOf},
            user,
            {
                title : 'Address',
                value : (s) => el('span', {class : 'address'}, s.address ?? '–'),
                wide : true
            },
            {title : 'Node', value : (s) => nodeName(s.node), wide : true},
            {
                title : 'Since',
                value : (s) => ago(s.online ? s.connectedAt : s.inbox?.detachedAt),
                wide : true
            },
            {title : 'Waiting', value : (s) => number(queueOf(s)), number : true},
        ],
        load : async (after) => {
            const page = await api('GET', '/sessions', {
                tenant_id : context.tenant,
                contains : search.value.trim() || null,
                online : which.value || null,
                limit : PAGE_ROWS,
                after : after ?? null,
            });
            showMissing(page);
            return {rows : page.sessions, after : page.after};
        },
        empty : () =>
            (search.value || which.value ? 'No client matches.' : 'No client has connected yet.'),
    });
    let timer;
    function changed()
    {
        found = {
            search : search.value.trim(),
            [which.value === 'backlog' ? 'sort' : 'online'] : which.value
        };
        history.replaceState(null, '', context.link('clients', [], found));
        clearTimeout(timer);
        timer = setTimeout(() => again(), 200);
    }
    search.addEventListener('input', changed);
    which.addEventListener('change', changed);
    const place = el('div');
    root.append(el('section', {class : 'card'},
                   el('div', {class : 'bar tools'}, search, which, total), missing, place));
    let shown = '';
    const again = context.refresh(10, async () => {
        const what = search.value + which.value;
        const current = which.value === 'backlog' ? backlog : list;
        if (place.firstChild !== current.element)
            place.replaceChildren(current.element);
        await current.reload(what !== shown);
        shown = what;
    });
    context.refresh(10, async () => {
        const t = await api('GET', '/tenant', {tenant_id : context.tenant});
        total.textContent = `${number(t.clients)} connected, ${number(t.sessions)} stored sessions`;
    });
    return () => clearTimeout(timer);
}

export function show(root, route, context)
{
    if (route.path.length)
        return showClient(root, route.path[0], context, context.link('clients', [], found));
    found = route.query;
    return showList(root, route, context);
}
