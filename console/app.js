// The frame of the console: sign-in, navigation, tenant, refresh.  SPDX-License-Identifier: Apache-2.0
//
// A page is a module pages/NAME.js with
//   export const title = 'Clients';
//   export function show(root, route, context) { ...; return () => { end timers and streams }; }
// It fills root.  The function it returns, if any, is called before another page or another route follows.
//
// route: {page, path, query}.  #/clients/a%2Fb?filter=x gives page 'clients', path ['a/b'] and query {filter: 'x'}.
// context: {
//   session            {name, role, env, version, commit, node}; tenant, if the role applies only there
//   tenant             the chosen tenant
//   learnTenants(list) updates the choice of tenants from the list of /tenants, or asks the node for it
//   may(role)          whether the operator has this role: 'read', 'operate' or 'admin'
//   refresh(s, load)   calls the async function load now and every s seconds while the page is visible, and shows its
//                      errors; ends with the page.  Returns a function that calls load at once.
//   link(page, path, query)   the address of a route, for href
//   go(page, path, query)     opens it
// }
import {api, whenAnswered, whenSignedOut, whenWarned} from './api.js';
import {consoleOf} from './nodes.js';
import {button, el, fill, learnMembers, nodeText, toast} from './ui.js';

const pages = [
    [ 'overview', 'Overview' ],
    [ 'clients', 'Clients' ],
    [ 'topics', 'Topics' ],
    [ 'queues', 'Queues' ],
    [ 'cluster', 'Cluster' ],
    [ 'users', 'Users' ],
    [ 'tenants', 'Tenants' ],
];
const pagesOfOneTenant = [ 'clients', 'topics', 'queues' ];
const roles = [ 'read', 'operate', 'admin' ];

let session, tenant = 'default', endPage = () => {}, shown = 0;

const ownPages = () => pages.filter(([ page ]) => !session.tenant || pagesOfOneTenant.includes(page));
const firstPage = () => ownPages()[0][0];

// ---- routes

function link(page, path = [], query = {})
{
    const search =
        new URLSearchParams(
            Object.entries(query).filter(([, v ]) => v !== undefined && v !== null && v !== ''),
            )
            .toString();
    return `#/${[page, ...path].map(encodeURIComponent).join('/')}${search ? `?${search}` : ''}`;
}

function routeOf(hash)
{
    const [path, search = ''] = hash.replace(/^#\/?/, '').split(/\?(.*)/s);
    const parts = path.split('/').map((part) => {
        try {
            return decodeURIComponent(part);
        } catch {
            return part;
        }
    });
    return {
        page : parts[0] || firstPage(),
        path : parts.slice(1),
        query : Object.fromEntries(new URLSearchParams(search))
    };
}

// ---- refresh

function refresher(banner)
{
    const jobs = new Set();
    function add(seconds, load)
    {
        let timer,
            running = false, again = false, ended = false,
            pause = Math.min(seconds,
                             2); // rates need a second answer: do not let the operator wait for it
        async function run()
        {
            clearTimeout(timer);
            if (running) {
                again = true;
                return;
            }
            running = true;
            try {
                await load();
                if (!ended)
                    banner(null);
            } catch (e) {
                if (!ended && e.name !== 'AbortError')
                    banner(e);
            }
            running = false;
            if (ended)
                return;
            if (again) {
                again = false;
                run();
            } else if (!document.hidden) {
                timer = setTimeout(run, pause * 1000);
                pause = seconds;
            }
        }
        const job = {
            run,
            pause : () => clearTimeout(timer),
            end : () => {
                ended = true;
                clearTimeout(timer);
            },
        };
        jobs.add(job);
        run();
        return run;
    }
    const wake = () => jobs.forEach((job) => (document.hidden ? job.pause() : job.run()));
    document.addEventListener('visibilitychange', wake);
    return {
        add,
        end : () => {
            document.removeEventListener('visibilitychange', wake);
            jobs.forEach((job) => job.end());
        },
    };
}

// ---- the frame

let main, banner, nav, tenantChoice, tenantCount = 1, members = [];

const partial = el('div', {class : 'banner', role : 'status', hidden : true});
whenWarned((text) => toast(`Warning: ${text}.`, 'bad'));

const silentNodes = new Map(); // by the paths that this page requests
whenAnswered((path, nodes) => {
    const all = [...new Set([...silentNodes.set(path, nodes).values() ].flat()) ];
    partial.hidden = all.length === 0;
    partial.textContent =
        `Nodes that do not answer: ${all.map(nodeText).join(', ')}. Their data are missing here.`;
});

// error: null when all is well again.  The consoles of other nodes go on when this node does not answer.
function showBanner(error)
{
    banner.hidden = !error;
    const others =
        error?.status === 0 ? members.filter((m) => m.id !== session.node && consoleOf(m)) : [];
    fill(
        banner,
        error?.message,
        others.length > 0 && ' The consoles of the other nodes: ',
        others.map((m) => [el('a', {href : consoleOf(m)}, nodeText(m.id)),
                           ' ',
    ]),
    );
}

async function signOut()
{
    if (session.singleSignOn) {
        location.assign(session.signOutUrl);
        return;
    }
    try {
        await api('DELETE', '/console/session');
    } catch (e) {
        toast(e.message, 'bad');
    }
    location.reload();
}

function setTenant(name)
{
    tenant = name;
    localStorage.setItem('tenant', name);
    showRoute();
}

async function loadMembers()
{
    if (session.tenant)
        return;
    members = (await api('GET', '/cluster')).nodes;
    learnMembers(members);
    const own = document.getElementById('own-node');
    if (own && session)
        own.textContent = nodeText(session.node);
}

// Overview, Cluster and Tenants show the same for each tenant.
function showTenantChoice()
{
    const {page} = routeOf(location.hash);
    const isByTenant = [...pagesOfOneTenant, 'users' ].includes(page);
    tenantChoice.parentElement.hidden = !session.tenant && (tenantCount < 2 || !isByTenant);
}

async function loadTenants(known)
{
    if (session.tenant)
        known = [ {tenantId : session.tenant} ];
    const names = (known ?? (await api('GET', '/tenants')).tenants).map((t) => t.tenantId);
    if (!names.includes(tenant))
        tenant = 'default';
    fill(
        tenantChoice,
        names.map((name) => el('option', {value : name, selected : name === tenant}, name)),
    );
    tenantCount = names.length;
    showTenantChoice();
}

function showFrame()
{
    main = el('main', {id : 'main', tabindex : '-1'});
    banner = el('div', {class : 'banner', role : 'alert', hidden : true});
    nav = el(
        'nav',
        {'aria-label' : 'Pages'},
        ownPages().map(([ page, title ]) => el('a', {href : link(page), 'data-page' : page}, title)),
    );
    tenantChoice = el('select', {onchange : () => setTenant(tenantChoice.value)});
    document.body.replaceChildren(
        el(
            'a',
            {
                class : 'skip',
                href : '#main',
                onclick : (e) => {
                    e.preventDefault();
                    main.focus();
                },
            },
            'Skip to the content',
            ),
        el(
            'header',
            null,
            el(
                'a',
                {class : 'brand', href : link(firstPage())},
                el('img', {src : 'icon.svg', alt : '', width : 28, height : 28}),
                'Bilrost',
                session.env && el('span', {class : 'env'}, session.env),
                ),
            el('label', {class : 'tenant', hidden : true}, el('span', null, 'Tenant'),
               tenantChoice),
            el(
                'span',
                {class : 'who', title : `role: ${session.role}`},
                session.name === 'token' ? `token (${session.role})` : session.name,
                ),
            (!session.singleSignOn || session.signOutUrl) &&
                button('Sign out', signOut, {class : 'quiet'}),
            ),
        nav,
        el(
            'div',
            {class : 'content'},
            banner,
            partial,
            main,
            el(
                'footer',
                {class : 'dim'},
                `Bilrost ${session.version} (commit ${session.commit}), node `,
                el('code', {id : 'own-node'}, nodeText(session.node)),
                ` at ${location.host}`,
                ),
            ),
    );
    loadTenants().catch((e) => toast(e.message, 'bad'));
}

async function showRoute()
{
    const route = routeOf(location.hash), mine = ++shown;
    const known = ownPages().find(([ page ]) => page === route.page);
    endPage();
    endPage = () => {};
    for (const a of nav.children)
        a.toggleAttribute('aria-current', a.dataset.page === route.page);
    showBanner(null);
    silentNodes.clear();
    showTenantChoice();
    const named = loadMembers().catch(() => {}); // the page shows the error
    if (!known) {
        main.replaceChildren(el('h1', null, 'There is no such page'));
        return;
    }
    let page;
    try {
        page = await import(`./pages/${route.page}.js`);
        if (!members.length)
            await named;
    } catch {
        // A browser does not repeat a failed import until the document is loaded again.
        main.replaceChildren(
            el('h1', null, known[1]),
            el('p', null, 'This page could not be loaded.'),
            button('Reload', () => location.reload()),
        );
        return;
    }
    if (mine !== shown)
        // another page was chosen meanwhile
        return;
    const jobs = refresher(showBanner), root = el('div', {class : `page ${route.page}`});
    document.title = `${page.title} – ${session.env || 'Bilrost'}`;
    main.replaceChildren(el('h1', null, page.title), root);
    const end = page.show(root, route, {
        session,
        tenant,
        link,
        learnTenants : (list) => loadTenants(list).catch((e) => toast(e.message, 'bad')),
        may : (role) => roles.indexOf(role) <= roles.indexOf(session.role),
        refresh : jobs.add,
        go : (...to) => { location.hash = link(...to); },
    });
    endPage = () => {
        jobs.end();
        end?.();
    };
}

// ---- sign-in

// signOutUrl: the proxy has signed in a person who is no operator.
function showSignIn(why, signOutUrl)
{
    endPage();
    endPage = () => {};
    session = null;
    const say = el('p', {class : 'error', role : 'alert'}, why ?? '');
    const user = el(
        'input',
        {name : 'user', autocomplete : 'username', autocapitalize : 'none', spellcheck : 'false'});
    const password =
        el('input', {name : 'password', type : 'password', autocomplete : 'current-password'});
    const token = el('input', {name : 'token', type : 'password', autocomplete : 'off'});
    const submit = el('button', {class : 'primary'}, 'Sign in');
    async function signIn(e)
    {
        e.preventDefault();
        submit.disabled = true;
        try {
            session = await api(
                'POST',
                '/console/session',
                null,
                token.value ? {token : token.value.trim()}
                            : {user : user.value, password : password.value},
            );
            start();
        } catch (error) {
            say.textContent = error.message;
            submit.disabled = false;
        }
    }
    document.title = 'Bilrost: sign in';
    document.body.replaceChildren(
        el(
            'form',
            {class : 'sign-in card', onsubmit : signIn},
            el('h1', null, el('img', {src : 'icon.svg', alt : '', width : 36, height : 36}),
               'Bilrost'),
            say,
            signOutUrl && el('p', null, el('a', {href : signOutUrl}, 'Sign in as somebody else')),
            el('label', null, 'Name', user),
            el('label', null, 'Password', password),
            el(
                'details',
                null,
                el('summary', null, 'Use a token instead'),
                el('label', null, 'Token', token),
                el('p', {class : 'dim'}, 'One of the tokens of apiServerConfig.tokenFile.'),
                ),
            submit,
            el(
                'details',
                {class : 'dim'},
                el('summary', null, 'How do I get a name?'),
                el('p', null, 'On a host of the cluster, as root:'),
                el('pre', null, 'bilrostctl user add olga\nbilrostctl user operator olga admin'),
                ),
            ),
    );
    user.focus();
}

function start()
{
    tenant = session.tenant || localStorage.getItem('tenant') || 'default';
    showFrame();
    showRoute();
}

const refusal = (why) => `The single sign-on gives no access: ${why}.`;

whenSignedOut((why) => {
    if (session?.singleSignOn)
        showSignIn(refusal(why), session.signOutUrl);
    else if (session)
        showSignIn('You have been signed out.');
});
window.addEventListener('hashchange', () => {
    if (session)
        showRoute();
});

// After a change of keys at the identity provider, the node needs some seconds to fetch the new one.
async function readSession()
{
    for (let triesLeft = 15;; triesLeft--) {
        try {
            return await api('GET', '/console/session');
        } catch (error) {
            if (error.status !== 503 || triesLeft === 0)
                throw error;
        }
        await new Promise((resolve) => { setTimeout(resolve, 1000); });
    }
}

readSession()
    .then(
        (s) => {
            session = s;
            if (s.role)
                start();
            else
                showSignIn(s.refused && refusal(s.refused), s.signOutUrl);
        },
        (e) => showSignIn(e.message),
    );
