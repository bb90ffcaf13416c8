// Users of the cluster, roles with their access rules, and bans.  SPDX-License-Identifier: Apache-2.0
import {api} from '../api.js';
import {askBan, endBan} from '../bans.js';
import {ask} from '../form.js';
import {cut, name} from '../text.js';
import {ago, badge, button, confirm, duration, el, number, table, time, toast} from '../ui.js';

export const title = 'Users and access';

const parts = [
    [ '', 'Users' ],
    [ 'roles', 'Roles' ],
    [ 'bans', 'Bans' ],
];
const duties = [
    [ 'no', 'none' ],
    [ 'read', 'read: may look' ],
    [ 'operate', 'operate: may also publish, disconnect and ban' ],
    [ 'admin', 'admin: may do everything' ],
];
const ruleHelp =
    'One rule per line: read, write, readwrite or deny, and a topic filter. %u is the user name. ' +
    '%c is the client identifier, which a client chooses unless its tenant ties it to the user. Deny rules come first.';
const networksField = (account) => ({
    name : 'networks',
    label : 'Networks',
    value : (account?.networks ?? []).join(', '),
    placeholder : '10.0.0.0/8',
    help : 'Logins from other addresses are refused. Separated by commas; empty allows all.',
});
const items = (text) => text.split(',').map((item) => item.trim()).filter(Boolean);
// Nodes of 0.3.0 refuse the member.
const hasNetworks = (v, account) => items(v.networks).length > 0 || Boolean(account?.networks);
const rulesText = (account) => (account.rules ?? []).join('\n');
const lines = (text) =>
    text.split('\n').map((line) => line.trim()).filter((line) => line && !line.startsWith('#'));

function rulesOf(account)
{
    const rules = account.rules ?? [];
    return rules.length ? el(
                              'ul',
                              {class : 'rules'},
                              rules.slice(0, 4).map((rule) => el('li', null, name(rule, 120))),
                              rules.length > 4 &&
                                  el('li', {class : 'dim'}, `and ${number(rules.length - 4)} more`),
                              )
                        : el('span', {class : 'dim'}, '–');
}

// Without roles and rules, nothing in the cluster restricts a user.
function ownRulesOf(user)
{
    if (user.roles?.length || user.rules?.length)
        return rulesOf(user);
    return [ badge('warn', 'all topics'), el('div', {class : 'dim small'}, 'unless ACL files restrict it') ];
}

async function remove(question, path, headers, said, then)
{
    if (!(await confirm({...question, danger : true, action : 'Remove'})))
        return;
    try {
        await api('DELETE', path, headers);
        toast(said);
        then();
    } catch (e) {
        toast(e.message, 'bad');
    }
}

// A card with a search field, a button for a new entry, and the table.
function listing(root, context, {path, key, headers, placeholder, add, columns, empty})
{
    const search = el('input', {
        type : 'search',
        placeholder,
        'aria-label' : placeholder,
        autocapitalize : 'none',
        spellcheck : 'false',
        autocomplete : 'off',
    });
    let last = '', timer;
    const list = table({
        columns,
        empty,
        load : async (after) => {
            const page = await api('GET', path, {
                ...headers,
                contains : search.value.trim() || null,
                limit : 50,
                after : after ?? null,
            });
            return {rows : page[key], after : page.after};
        },
    });
    const reload = context.refresh(15, async () => {
        const isNew = search.value !== last;
        last = search.value;
        await list.reload(isNew);
    });
    search.addEventListener('input', () => {
        clearTimeout(timer);
        timer = setTimeout(reload, 200);
    });
    root.append(
        el(
            'section',
            {class : 'card'},
            el('div', {class : 'bar tools'}, search,
               add && button(add[0], add[1], {class : 'primary'})),
            list.element,
            ),
    );
    return reload;
}

// ---- users

function showUsers(root, context)
{
    const isAdmin = context.may('admin');
    const tenantOfNewUser = context.tenant === 'default' ? '' : context.tenant;
    let roles = [], tenants = [ context.tenant ];
    // The tenant of a user may have been removed. Without its option, saving would move the user.
    const tenantOptions = (own) => [['', 'that of the listener'],
                                    ...[...new Set([...tenants, own ?? context.tenant ])].map((t) => [t, t])];
    const access = (u) => [
        {
            name: 'roles',
            label: 'Roles',
            value: (u?.roles ?? []).join(', '),
            placeholder: roles.slice(0, 3).join(', '),
            help: roles.length
                ? `Separated by commas. There are: ${cut(roles.join(', '), 200)}.`
                : 'There are no roles yet.',
        },
        {
            name: 'rules',
            label: 'Own access rules',
            type: 'textarea',
            rows: 4,
            value: u && rulesText(u),
            placeholder: 'readwrite plant/%u/#',
            help: ruleHelp,
        },
        ...(tenants.length > 1 || u?.tenant || tenantOfNewUser
            ? [
                  {
                      name: 'tenant',
                      label: 'Tenant',
                      value: u ? u.tenant ?? '' : tenantOfNewUser,
                      options: tenantOptions(u?.tenant),
                  },
              ]
            : []),
        networksField(u),
        {name: 'operator', label: 'Role in this console', value: u?.operator ?? 'no', options: duties},
    ];
    const bodyOf = (v, u) => ({
        roles : items(v.roles),
        ...(hasNetworks(v, u) ? {networks : items(v.networks)} : {}),
        rules : lines(v.rules),
        operator : v.operator === 'no' ? null : v.operator,
        ...(v.tenant === undefined ? {} : {tenant : v.tenant || null}),
    });
    // What the dialogs offer. Without it, they still work.
    const loadChoices = async () => {
        try {
            roles = (await api('GET', '/roles', {limit : 200})).accounts.map((r) => r.name);
            tenants = (await api('GET', '/tenants')).tenants.map((t) => t.tenantId);
        } catch (e) {
            toast(e.message, 'bad');
        }
    };

    async function add()
    {
        await loadChoices();
        ask({
            title : 'Add a user',
            action : 'Add',
            fields : [
                {name : 'user', label : 'Name', required : true},
                {
                    name : 'password',
                    label : 'Password',
                    type : 'password',
                    required : true,
                    autocomplete : 'new-password'
                },
                ...access(),
            ],
            submit : async (v) => {
                await api('PUT', '/user', {user_id : v.user, create : 'true'},
                          {...bodyOf(v), newPassword : v.password});
                toast('Added the user.');
                reload();
            },
        });
    }
    async function change(u)
    {
        await loadChoices();
        ask({
            title : `Change ${cut(u.name, 60)}`,
            action : 'Save',
            fields : [
                ...access(u),
                {
                    name : 'disabled',
                    label : 'Disabled',
                    type : 'checkbox',
                    value : u.disabled,
                    help : 'Its clients are disconnected and refused.',
                },
            ],
            submit : async (v) => {
                await api('PUT', '/user', {user_id : u.name},
                          {...bodyOf(v, u), disabled : v.disabled || null});
                toast('Saved the user.');
                reload();
            },
        });
    }
    const setPassword = (u) => ask({
        title : `New password for ${cut(u.name, 60)}`,
        action : 'Set the password',
        text : 'Clients that are connected with the old password are disconnected.',
        fields : [
            {
                name : 'password',
                label : 'Password',
                type : 'password',
                required : true,
                autocomplete : 'new-password'
            },
        ],
        submit : async (v) => {
            await api('PUT', '/user', {user_id : u.name}, {newPassword : v.password});
            toast('Set the password.');
            reload();
        },
    });
    const actions = (u) => el(
        'span',
        {class : 'row-actions'},
        button('Change', () => change(u), {class : 'quiet'}),
        button('Password', () => setPassword(u), {class : 'quiet'}),
        button(
            'Remove',
            () => remove(
                {
                    title : 'Remove this user?',
                    text : `The clients of ${cut(u.name, 200)} are disconnected and refused.`,
                },
                '/user',
                {user_id : u.name},
                'Removed the user.',
                reload,
                ),
            {class : 'quiet'},
            ),
    );
    const reload = listing(root, context, {
        path : '/users',
        key : 'accounts',
        placeholder : 'Search users',
        add : isAdmin && [ 'Add a user…', add ],
        empty : 'There are no users of the cluster. Password files of the nodes have their own.',
        columns : [
            {
                title : 'User',
                value : (u) => [el('strong', null, name(u.name, 60)),
                                u.tenant && el('div', {class : 'dim small'}, `tenant ${u.tenant}`),
    ],
            },
            {
                title : 'State',
                value : (u) => u.disabled      ? badge('bad', 'disabled')
                               : u.hasPassword ? badge('good', 'active')
                                               : badge('idle', 'no password'),
            },
            {
                title : 'Roles',
                value : (u) => u.roles?.length ? u.roles.map((r, i) => [i > 0 && ', ', name(r, 40)])
                                               : el('span', {class : 'dim'}, '–'),
                wide : true,
            },
            {title : 'Own rules', value : ownRulesOf, wide : true},
            {
                title : 'Console',
                value : (u) =>
                    (u.operator ? badge('idle', u.operator) : el('span', {class : 'dim'}, '–')),
                wide : true,
            },
            ...(isAdmin ? [ {title : '', number : true, value : actions} ] : []),
        ],
    });
}

// ---- roles

function showRoles(root, context)
{
    const isAdmin = context.may('admin');
    const edit = (r) => ask({
        title : r ? `Change the role ${cut(r.name, 60)}` : 'Add a role',
        action : 'Save',
        text : r ? 'The new rules apply to connected clients at once, in all tenants.'
                 : 'Users of all tenants can have this role.',
        fields : [
            ...(r ? [] : [ {name : 'role', label : 'Name', required : true} ]),
            {
                name : 'rules',
                label : 'Access rules',
                type : 'textarea',
                rows : 8,
                value : r && rulesText(r),
                placeholder : 'write up/%u/#\nread down/%u/#',
                help : ruleHelp,
            },
            networksField(r),
        ],
        submit : async (v) => {
            await api('PUT', '/role', {
                role_id : r?.name ?? v.role,
                create : r ? null : 'true',
                networks : hasNetworks(v, r) ? items(v.networks).join(',') : null,
            },
                      v.rules || '\n');
            toast('Saved the role.');
            reload();
        },
    });
    const reload = listing(root, context, {
        path: '/roles',
        key: 'accounts',
        placeholder: 'Search roles',
        add: isAdmin && ['Add a role…', () => edit()],
        empty: 'There are no roles. A role gives the same access rules to many users.',
        columns: [
            {title: 'Role', value: (r) => el('strong', null, name(r.name, 60))},
            {title: 'Access rules', value: rulesOf},
            ...(isAdmin
                ? [
                      {
                          title: '',
                          number: true,
                          value: (r) =>
                              el(
                                  'span',
                                  {class: 'row-actions'},
                                  button('Change', () => edit(r), {class: 'quiet'}),
                                  button(
                                      'Remove',
                                      () =>
                                          remove(
                                              {title: 'Remove this role?', text: 'Its users keep their other rules.'},
                                              '/role',
                                              {role_id: r.name},
                                              'Removed the role.',
                                              reload,
                                          ),
                                      {class: 'quiet'},
                                  ),
                              ),
                      },
                  ]
                : []),
        ],
    });
}

// ---- bans

function showBans(root, context)
{
    const mayBan = context.may('operate');
    const reload = listing(root, context, {
        path : '/bans',
        key : 'bans',
        placeholder : 'Search bans',
        add : mayBan && [ 'Add a ban…', () => askBan(context, {}, reload) ],
        empty : 'Nobody is banned.',
        columns : [
            {
                title : 'Banned',
                value : (b) => [el('strong', null, name(b.name, 80)),
                                el('div', {class : 'dim'}, b.kind,
                                   b.tenant && b.tenant !== 'default' && ` of ${b.tenant}`,
                                   b.setBy && `, by ${b.setBy}`),
    ],
            },
            {
                title : 'Reason',
                value : (b) => (b.why ? name(b.why, 300) : el('span', {class : 'dim'}, '–'))
            },
            {title : 'Since', value : (b) => ago(b.bannedAt), wide : true},
            {
                title : 'Ends',
                words : true,
                value : (b) =>
                    b.endsAt ? el(
                                   'span',
                                   {title : time(b.endsAt)},
                                   `in ${duration(Math.max(0, (b.endsAt - Date.now()) / 1000))}`,
                                   )
                             : 'never',
            },
            ...(mayBan ? [ {
                title : '',
                number : true,
                value : (b) => button('End', () => endBan(b, reload), {class : 'quiet'})
            } ]
                       : []),
        ],
    });
}

export function show(root, route, context)
{
    const part = route.path[0] ?? '';
    root.append(
        el(
            'div',
            {class : 'choice parts', role : 'navigation', 'aria-label' : 'Parts of this page'},
            parts.map(
                ([ id, text ]) => el('a', {
                    href : context.link('users', id ? [ id ] : []),
                    'aria-current' : id === part && 'page'
                },
                                     text),
                ),
            ),
    );
    (({'' : showUsers, roles : showRoles, bans : showBans})[part] ?? showUsers)(root, context);
}
