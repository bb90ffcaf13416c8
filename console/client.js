// One client: its connection, queue, subscriptions and failures, and what an operator can do about it.
// SPDX-License-Identifier: Apache-2.0
import {api} from './api.js';
import {askBan, endBan} from './bans.js';
import {flowFacts, flowMeter, flowPlots} from './flow.js';
import {ask} from './form.js';
import {droppedText, isShared, queuedMessages, readQueue} from './queue.js';
import {memberList, stateOf} from './subscribers.js';
import {cut, name} from './text.js';
import {titleBar} from './title.js';
import {traceCard} from './trace.js';
import {
    act,
    ago,
    badge,
    button,
    bytes,
    card,
    duration,
    el,
    facts,
    fill,
    nodeName,
    number,
    rate,
    table,
    time,
} from './ui.js';

// Messages that wait for a client: in its stored session and on its connection.
export const queueOf = (s) =>
    (s.persistent && s.inbox ? s.inbox.queued + s.inbox.queuedQos0 : s.queued) ?? 0;

// Rates between two looks at the counters of a connection.
function rates()
{
    let before;
    return (s) => {
        const now = {
            at : performance.now(),
            session : s.connectedAt,
            published : s.published,
            delivered : s.delivered,
            receivedBytes : s.receivedBytes,
            sentBytes : s.sentBytes,
        };
        const old = before?.session === now.session ? before : undefined;
        before = now;
        return (key, format = rate) =>
                   (old ? `${format((now[key] - old[key]) / ((now.at - old.at) / 1000))}/s` : '…');
    };
}

function connectionFacts(s)
{
    return facts([
        [ 'User', s.userId ? name(s.userId) : el('span', {class : 'dim'}, 'none') ],
        [ 'Address', s.address ],
        [ 'Node', el('span', null, nodeName(s.node), ` ${s.listener}`) ],
        [ 'Connected', ago(s.connectedAt) ],
        [ 'Protocol', `MQTT ${s.protocol}` ],
        [ 'Keep alive', s.keepAliveSeconds ? duration(s.keepAliveSeconds) : 'off' ],
        [ 'Memory', bytes(s.memoryBytes) ],
    ]);
}

function messageFacts(s, per)
{
    return facts([
        [ 'From the client', `${per('published')} · ${number(s.published)} in all` ],
        [ 'To the client', `${per('delivered')} · ${number(s.delivered)} in all` ],
        [ 'Bytes in, out', `${per('receivedBytes', bytes)}, ${per('sentBytes', bytes)}` ],
        [ 'In flight', number(s.inflight) ],
    ]);
}

function groupLink(context, g)
{
    const href = g.kind === 'named' ? context.link('queues', [ g.name ])
                                    : context.link('clients', [ g.clientId ]);
    return el('div', null, `${number(g.queued)} in `, el('a', {href}, name(g.clientId, 60)));
}

// The client may have left since it was listed.
function unlessMissing(error)
{
    if (error.status !== 404)
        throw error;
}

function queueFacts(s, inbox, drops, groups, flow)
{
    const waiting = queueOf(s), oldest = inbox?.oldestAt ?? s.oldestAt, limit = s.inbox?.limit;
    return facts([
        [
            'Waiting',
            el(
                'span',
                {class : limit > 0 && waiting >= limit ? 'error' : null},
                number(waiting),
                limit > 0 && ` of ${number(limit)}`,
                ),
        ],
        ...(s.persistent && s.inbox ? flowFacts(flow) : []),
        [ 'In its groups', groups && el('div', null, groups) ],
        [ 'Oldest', waiting && oldest ? ago(oldest) : null ],
        [ 'Bytes', s.inbox && bytes(s.inbox.queuedBytes) ],
        [ 'Dropped', droppedText(drops, s.inbox?.dropped, s.dropped) ],
        [ 'Session since', s.inbox && ago(s.inbox.createdAt) ],
        [ 'User', !s.online && inbox?.userId && !inbox.boundToUser ? name(inbox.userId) : null ],
        [ 'Bound to', inbox?.boundToUser && (inbox.userId ? name(inbox.userId) : 'anonymous clients') ],
        [ 'Away since', s.inbox?.detachedAt && ago(s.inbox.detachedAt) ],
        [
            'Expires',
            s.inbox &&
                (s.inbox.expirySeconds >= 4294967295 ? 'never'
                 : s.inbox.detachedAt ? time(s.inbox.detachedAt + s.inbox.expirySeconds * 1000)
                                      : `${duration(s.inbox.expirySeconds)} after it leaves`),
        ],
        [ 'Will', inbox?.will && name(inbox.will.topic) ],
    ]);
}

function subscriptions(id, context, getSession)
{
    let rows = [];
    const tenant = {tenant_id : context.tenant, client_id : id};
    const list = table({
        columns: [
            {title: 'Topic filter', value: (s) => name(s.topicFilter)},
            {title: 'QoS', value: (s) => s.qos, number: true},
            {
                title: 'Options',
                wide: true,
                value: (s) =>
                    [
                        s.noLocal && 'No Local',
                        s.retainAsPublished && 'Retain As Published',
                        s.subscriptionId && `identifier ${s.subscriptionId}`,
                    ]
                        .filter(Boolean)
                        .join(', '),
            },
            ...(context.may('operate')
                ? [
                      {
                          title: '',
                          number: true,
                          value: (s) =>
                              getSession()?.online &&
                              button(
                                  'Remove',
                                  () =>
                                      act(
                                          {
                                              title: 'Remove this subscription?',
                                              danger: true,
                                              action: 'Remove',
                                              text: `The client gets no more messages of ${cut(s.topicFilter, 200)}, and does not learn of it.`,
                                          },
                                          () => api('DELETE', '/unsub', {...tenant, topic_filter: s.topicFilter}),
                                          'Removed the subscription.',
                                          reload,
                                      ),
                                  {class: 'quiet'},
                              ),
                      },
                  ]
                : []),
        ],
        load: async (from = 0) => ({
            rows: rows.slice(from, from + 20),
            after: from + 20 < rows.length ? from + 20 : undefined,
        }),
        empty: 'The client has no subscriptions.',
    });
    async function load()
    {
        let all = [], after = null;
        do {
            const page = await api('GET', '/subs', {...tenant, after});
            all = all.concat(page.subscriptions);
            after = page.after;
        } while (after);
        rows = all;
        await list.reload();
    }
    const reload = context.refresh(15, load);
    const add = () => ask({
        title : 'Subscribe for the client',
        action : 'Subscribe',
        text :
            'The client gets these messages as if it had subscribed itself. Its access rules apply.',
        fields : [
            {
                name : 'filter',
                label : 'Topic filter',
                required : true,
                placeholder : 'plant/+/state'
            },
            {
                name : 'qos',
                label : 'QoS',
                value : '1',
                options : [
                    [ '0', '0' ],
                    [ '1', '1' ],
                    [ '2', '2' ],
                ],
            },
        ],
        submit : async ({filter, qos}) => {
            await api('PUT', '/sub', {...tenant, topic_filter : filter, sub_qos : qos});
            reload();
        },
    });
    const more = context.may('operate') && button('Subscribe…', add, {class : 'subscribe'});
    if (more)
        more.hidden = true;
    return {
        element : el(
            'section',
            {class : 'card'},
            el('div', {class : 'head'}, el('h2', null, 'Subscriptions'), more),
            list.element,
            ),
        show : async (s) => {
            if (more && more.hidden === Boolean(s?.online)) {
                // connected or away since the last look
                more.hidden = !s?.online;
                await list.reload();
            }
        },
    };
}

function explanation(id, context)
{
    const topic = el('input', {
        placeholder : 'plant/hall/state',
        'aria-label' : 'Topic',
        required : true,
        autocapitalize : 'none',
        spellcheck : 'false',
    });
    const said = el('div', {role : 'status'});
    const kinds = {
        now : [ 'good', 'yes' ],
        later : [ 'warn', 'later' ],
        maybe : [ 'warn', 'perhaps' ],
        no : [ 'bad', 'no' ],
        unknown : [ 'idle', 'unknown' ],
    };
    async function explain(e)
    {
        e.preventDefault();
        try {
            const x = await api('GET', '/explain',
                                {tenant_id : context.tenant, client_id : id, topic : topic.value});
            const range = x.queue?.range;
            fill(
                said,
                el('p', null, badge(...(kinds[x.reaches] ?? [ 'idle', x.reaches ])), ' ', x.why,
                   '.'),
                range && el(
                             'p',
                             {class : 'dim'},
                             'The range of its queue is led by ',
                             nodeName(range.leader),
                             ', with replicas on ',
                             range.replicas.map((n, i) => [i > 0 && ', ', nodeName(n)]),
                             '.',
                             ),
            );
        } catch (error) {
            fill(said, el('p', {class : 'error'}, error.message));
        }
    }
    return card(
        'Does a message reach this client?',
        el('form', {class : 'line', onsubmit : explain}, topic, el('button', null, 'Check')),
        said,
    );
}

export function failures(context, client)
{
    const list = table({
        columns: [
            {title: 'When', value: (f) => ago(f.at)},
            ...(client === undefined
                ? [
                      {
                          title: 'Client',
                          value: (f) =>
                              f.clientId
                                  ? el('a', {href: context.link('clients', [f.clientId])}, name(f.clientId, 60))
                                  : '–',
                      },
                  ]
                : []),
            {
                title: 'What',
                value: (f) => [
                    f.what,
                    f.times > 1 && el('strong', null, ` ${number(f.times)} times`),
                    f.why && el('div', {class: 'dim'}, name(f.why, 300)),
                    f.topic && el('div', {class: 'dim'}, name(f.topic)),
                ],
            },
            {title: 'Address', value: (f) => f.address ?? '–', wide: true},
            {title: 'Node', value: (f) => nodeName(f.node), wide: true},
        ],
        load: async () => ({
            rows: (await api('GET', '/failures', {tenant_id: context.tenant, client_id: client || null, limit: 50}))
                .failures,
        }),
        empty: 'No refusals or lost connections since the nodes started.',
    });
    context.refresh(10, () => list.reload());
    return card('Recent errors', list.element);
}

function groupFacts(q, drops, flow)
{
    return facts([
        [ 'Waiting', number(q.queued) ],
        ...flowFacts(flow),
        [ 'In flight', q.inFlight === undefined ? null : number(q.inFlight) ],
        [ 'Oldest', q.oldestAt && ago(q.oldestAt) ],
        [ 'Connected members', number(q.members) ],
        [ 'Bytes', bytes(q.queuedBytes) ],
        [ 'Dropped', droppedText(drops, q.dropped) ],
    ]);
}

export function showClient(root, id, context, back)
{
    const tenant = {tenant_id : context.tenant, client_id : id}, state = el('span'),
          actions = el('div', {class : 'bar'});
    const connection = el('div'), messages = el('div'), queue = el('div');
    const cards = el(
        'div',
        {class : 'grid', hidden : true},
        card('Connection', connection),
        card('Messages', messages),
        card('Queue', queue),
    );
    const nobody = el('div', {class : 'card', hidden : true}), check = explanation(id, context),
          errors = failures(context, id), queued = queuedMessages(id, context, () => load());
    let session, ban;
    const subs = subscriptions(id, context, () => session), sample = rates();
    titleBar(root, actions, el('a', {href : back}, 'Clients'), ' / ', name(id, 160), ' ', state);
    const members = memberList('Members', id, context), trace = traceCard(id, context);
    const measure = flowMeter(), plots = flowPlots();
    members.element.hidden = plots.element.hidden = true;
    root.append(nobody, cards, plots.element, members.element, queued.element, subs.element, trace.element, check, errors);

    const disconnect = () => act(
        {
            title : 'Disconnect this client?',
            action : 'Disconnect',
            text : 'Most clients connect again at once. Ban the client to keep it away.',
        },
        () => api('DELETE', '/kill', {...tenant, client_type : 'console'}),
        'Disconnected the client.',
        load,
    );
    const remove = () => act(
        {
            title : 'Delete this session?',
            danger : true,
            action : 'Delete',
            text : `Its ${
                number(queueOf(
                    session))} waiting messages and its subscriptions are lost. A connected client is disconnected.`,
        },
        () => api('DELETE', '/session/inbox', tenant),
        'Deleted the session.',
        load,
    );
    const release = () => act(
        {
            title : 'Release this session from its user?',
            action : 'Release',
            text : 'The next client with this identifier gets the session, whichever user it has.',
        },
        () => api('DELETE', '/session/user', tenant),
        'Released the session.',
        load,
    );

    async function showGroup(group, drops)
    {
        nobody.hidden = connection.parentElement.hidden = messages.parentElement.hidden = true;
        cards.hidden = false;
        fill(state, badge('idle', 'shared subscription'));
        fill(actions);
        const flow = measure(group);
        fill(queue, groupFacts(group, drops, flow));
        plots.add(flow);
        await members.reload();
        await queued.show(group.queued);
    }

    const load = context.refresh(3, async () => {
        const {drops} = await api('GET', '/drops', tenant);
        const group = isShared(id) ? await readQueue(context, id, {limit : 1}) : undefined;
        subs.element.hidden = check.hidden = errors.hidden = trace.element.hidden = group?.kind === 'shared';
        members.element.hidden = plots.element.hidden = group?.kind !== 'shared';
        if (group?.kind === 'shared')
            return showGroup(group, drops);
        // the identifier itself is the first one that begins with it
        const found =
            (await api('GET', '/sessions', {tenant_id : context.tenant, prefix : id, limit : 1}))
                .sessions[0];
        session = found?.clientId === id ? found : undefined;
        const flow = session?.inbox && measure({added : session.inbox.added, queued : queueOf(session)});
        let inbox;
        if (session?.inbox)
            inbox = await api('GET', '/session/inbox', tenant).catch(unlessMissing);
        const live = session?.online && await api('GET', '/session', tenant).catch(unlessMissing);
        const groups = live?.groups?.map((g) => groupLink(context, g));
        const bans = (await api('GET', '/bans', {contains : id, limit : 100})).bans;
        ban = bans.find((b) => b.kind === 'client' && b.name === id && b.tenant === context.tenant);
        nobody.hidden = Boolean(session);
        fill(
            nobody,
            isShared(id) ? 'This shared subscription has no queue.'
                         : 'This client is not connected and has no stored session.',
            drops.length > 0 && facts([ [ 'Dropped', droppedText(drops) ] ]),
        );
        cards.hidden = !session;
        fill(
            state,
            session && stateOf(session),
            session?.persistent && [ ' ', badge('idle', 'persistent') ],
            ban && [ ' ', badge('bad', 'banned', ban.why) ],
        );
        fill(
            actions,
            context.may('operate') &&
                [
                    session?.online && button('Disconnect', disconnect),
                    ban ? button('End the ban', () => endBan(ban, load))
                        : button(
                              'Ban…',
                              () => askBan(
                                  context,
                                  {client : id, user : session?.userId, address : session?.address},
                                  load),
                              ),
                ],
            context.may('admin') && inbox?.boundToUser && button('Release…', release),
            context.may('admin') && session?.inbox &&
                button('Delete the session…', remove, {class : 'warns'}),
        );
        await subs.show(session);
        await queued.show(session?.persistent ? queueOf(session) : 0, 'persistent');
        if (!session)
            return;
        connection.parentElement.hidden = messages.parentElement.hidden = !session.online;
        if (session.online) {
            fill(connection, connectionFacts(session));
            fill(messages, messageFacts(session, sample(session)));
        }
        fill(queue, queueFacts(session, inbox, drops, groups, flow));
    });
    return trace.end;
}
