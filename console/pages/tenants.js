// The tenants: what they have, their rates, limits and settings.  SPDX-License-Identifier: Apache-2.0
import {api} from '../api.js';
import {failures} from '../client.js';
import {askAddTenant, askRemoveTenant, askResetSetting, askSetting} from '../tenant.js';
import {name} from '../text.js';
import {titleBar} from '../title.js';
import {button, bytes, card, el, facts, fill, number, rate, table} from '../ui.js';

export const title = 'Tenants';

// Messages per second between two looks at the counters.
function rates()
{
    let old, now;
    return {
        look : (tenants) => {
            old = now;
            now = {at : performance.now(), of : new Map(tenants.map((t) => [t.tenantId, t]))};
        },
        of : (t, key, format = rate) => {
            const before = old?.of.get(t.tenantId), rise = before && t[key] - before[key];
            return rise >= 0 ? `${format(rise / ((now.at - old.at) / 1000))}/s`
                             : '…'; // a node that starts again begins at 0
        },
    };
}

function showAll(root, context)
{
    const sample = rates();
    const list = table({
        columns : [
            {
                title : 'Tenant',
                value : (t) =>
                    el('a', {href : context.link('tenants', [ t.tenantId ]), class : 'main'},
                       name(t.tenantId)),
            },
            {
                title : 'Defined in',
                value : (t) => [t.inFile && 'configuration', t.inCluster && 'cluster']
                                   .filter(Boolean)
                                   .join(', '),
                wide : true,
            },
            {title : 'Clients', value : (t) => number(t.clients), number : true},
            {
                title : 'Stored sessions',
                value : (t) => number(t.sessions),
                number : true,
                wide : true
            },
            {title : 'Published', value : (t) => sample.of(t, 'published'), number : true},
            {
                title : 'Delivered',
                value : (t) => sample.of(t, 'delivered'),
                number : true,
                wide : true
            },
            {title : 'Retained', value : (t) => number(t.retained), number : true, wide : true},
            {title : 'Memory', value : (t) => bytes(t.memoryBytes), number : true, wide : true},
            {
                title : 'Dropped',
                value : (t) => el('span', {class : t.dropped ? 'error' : null}, number(t.dropped)),
                number : true,
            },
        ],
        load : async () => {
            const {tenants} = await api('GET', '/tenants');
            sample.look(tenants);
            context.learnTenants(tenants);
            return {rows : tenants};
        },
    });
    const open = (id) => {
        context.learnTenants();
        context.go('tenants', [ id ]);
    };
    if (context.may('admin'))
        titleBar(root, button('Add a tenant…', () => askAddTenant(open), {class : 'primary'}));
    root.append(card(null, list.element));
    context.refresh(5, () => list.reload());
}

const NO_LIMIT = 2 ** 31 - 1; // the settings have no number above that as a real limit
function shownValue(v)
{
    if (typeof v === 'string')
        return v ? name(v, 60) : '–';
    if (typeof v === 'boolean')
        return v ? 'yes' : 'no';
    return v >= NO_LIMIT ? 'no limit' : number(v);
}

const sources = {
    cluster : 'cluster',
    file : 'configuration',
    upgrade : 'kept by an upgrade',
    'built-in' : 'built\u2011in'
};

function settingActions(id, s, then)
{
    const action = (text, askFor) => button(text, () => askFor(id, s, then),
                                            {class : 'quiet', 'aria-label' : `${text} ${s.name}`});
    return [
        !s.fileOnly && action('Change', askSetting),
        s.source === 'cluster' && !s.inherited && action('Reset', askResetSetting),
    ];
}

// A limit with what is used of it; 0 means no limit.
function limit(text, used, most, format = number)
{
    const share = most ? Math.min(1, used / most) : 0;
    return [
        text,
        el(
            'span',
            null,
            format(used),
            most ? ` of ${format(most)} ` : el('span', {class : 'dim'}, ' no limit'),
            most > 0 && el(
                            'meter',
                            {min : 0, max : 1, low : 0.75, high : 0.9, optimum : 0, value : share},
                            `${Math.round(share * 100)} %`,
                            ),
            ),
    ];
}

function showOne(root, id, context)
{
    const now = el('div'), limits = el('div'), actions = el('div', {class : 'bar'}),
          isAdmin = context.may('admin'), sample = rates(),
          changedOnly = el('input', {type : 'checkbox'});
    let settings = [];
    const list = table({
        columns : [
            {
                title : 'Setting',
                value : (s) => [el('code', null, s.name), el('div', {class : 'dim'}, s.meaning)]
            },
            {
                title : 'Value',
                value : (s) => (s.value === s.default ? shownValue(s.value)
                                                      : el('strong', null, shownValue(s.value))),
                number : true,
            },
            {title : 'Default', value : (s) => shownValue(s.default), number : true, wide : true},
            {
                title : 'Source',
                value : (s) => [sources[s.source],
                                s.inherited && el('div', {class : 'dim small'}, 'tenant default')],
                wide : true,
                words : true,
            },
            ...(isAdmin ? [ {
                title : 'Actions',
                value : (s) => settingActions(id, s, () => reload()),
                words : true
            } ]
                        : []),
        ],
        load : async () => ({
            rows : changedOnly.checked ? settings.filter((s) => s.value !== s.default) : settings
        }),
        empty : 'All settings have their default.',
    });
    changedOnly.addEventListener('change', () => list.reload());
    titleBar(root, actions, el('a', {href : context.link('tenants')}, 'Tenants'), ' / ', name(id));
    root.append(
        el('div', {class : 'grid'}, card('Now', now), card('Limits', limits)),
        el(
            'section',
            {class : 'card'},
            el(
                'div',
                {class : 'head'},
                el('h2', null, 'Settings'),
                el('label', {class : 'check'}, changedOnly,
                   el('span', null, 'only those that differ from the default')),
                ),
            list.element,
            ),
    );
    root.append(failures({...context, tenant : id}));
    const remove = () => askRemoveTenant(id, () => context.go('tenants'));
    const reload = context.refresh(5, async () => {
        const t = await api('GET', '/tenant', {tenant_id : id}), l = t.limits;
        sample.look([ t ]);
        fill(actions, isAdmin && !t.inFile && button('Remove…', remove, {class : 'danger'}));
        fill(
            now,
            facts([
                [ 'Clients', number(t.clients) ],
                [ 'Stored sessions', `${number(t.sessions)} · ${bytes(t.sessionBytes)}` ],
                [ 'Routes', number(t.routes) ],
                [
                    'Published',
                    `${sample.of(t, 'published')} · ${sample.of(t, 'publishedBytes', bytes)}`
                ],
                [
                    'Delivered',
                    `${sample.of(t, 'delivered')} · ${sample.of(t, 'deliveredBytes', bytes)}`
                ],
                [
                    'Dropped', t.dropped ? el('span', {class : 'error'}, number(t.dropped)) : 'none'
                ],
            ]),
        );
        fill(
            limits,
            facts([
                limit('Retained messages', t.retained, l.maxRetained),
                limit('Size of these', t.retainedBytes, l.maxRetainedBytes, bytes),
                limit('Queues on disk', t.storedBytes ?? 0, l.maxStoredBytes, bytes),
            ]),
            el('h3', null, 'On each node'),
            facts(
                [
                    [ 'Clients', l.maxConnections, number ],
                    [ 'New clients', l.maxConnPerSec, (n) => `${number(n)}/s` ],
                    [ 'Publishes', l.maxInMsgsPerSec, (n) => `${number(n)}/s` ],
                    [ 'Bytes', l.maxInBytesPerSec, (n) => `${bytes(n)}/s` ],
                    [ 'Memory', l.maxMemory, bytes ],
                ].map(([ text, most,
                         format ]) => [text, most ? format(most)
                                                  : el('span', {class : 'dim'}, 'no limit')]),
                ),
        );
        if (JSON.stringify(t.settings) !== JSON.stringify(settings)) {
            settings = t.settings;
            await list.reload();
        }
    });
}

export function show(root, route, context)
{
    if (route.path.length)
        showOne(root, route.path[0], context);
    else
        showAll(root, context);
}
