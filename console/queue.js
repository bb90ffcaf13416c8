// The messages in a stored queue, and those that were dropped.  SPDX-License-Identifier: Apache-2.0
import {api} from './api.js';
import {cut, name, payloadView, preview} from './text.js';
import {act, ago, button, bytes, el, fill, number, table} from './ui.js';

const PAGE_ROWS = 20, PAYLOAD_MAX = 16384;

export const isShared = (id) => /^\$o?share\//.test(id);

// The queue of a client or of a shared subscription with its first messages; undefined if it has none in the store.
export async function readQueue(context, id, more)
{
    try {
        return await api('GET', '/queue', {tenant_id : context.tenant, client_id : id, ...more});
    } catch (e) {
        if (e.status !== 404)
            throw e;
    }
}

function topicOf({topic, dead})
{
    return dead ? [
        name(dead.topic),
        el('div', {class : 'dim small'}, 'Dead letter of ', name(dead.queue), ': ', name(dead.reason, 400)),
    ] : name(topic);
}

// changed: called after a purge.  Returns {element, show}; show(waiting, kind) reads the page again.
// kind: 'persistent' for a client, whose name a named queue may have too.
export function queuedMessages(id, context, changed)
{
    let waiting = 0, kind = null;
    const payload = el('div');
    const open = (m) => {
        payload.replaceChildren(el('p', null, name((m.dead ?? m).topic), ', position ', m.position),
                                payloadView(m));
        payload.scrollIntoView({block : 'nearest'});
    };
    const list = table({
        columns : [
            {title : 'Topic', value : topicOf},
            {title : 'Published', value : (m) => ago(m.publishedAt), words : true},
            {title : 'QoS', value : (m) => (m.dead ?? m).qos, number : true, wide : true},
            {title : 'Size', value : (m) => bytes(m.bytes), number : true, wide : true},
            {
                title : 'Payload',
                value : (m) => button(preview(m, 80), () => open(m), {class : 'payload-open'})
            },
        ],
        load : async (after) => {
            const page = waiting > 0 &&
                         (await readQueue(
                             context, id,
                             {kind, after : after ?? null, limit : PAGE_ROWS, payload : PAYLOAD_MAX}));
            return {rows : page?.messages ?? [], after : page?.after};
        },
        empty : 'The queue is empty.',
    });
    const purge = () => act(
        {
            title : 'Purge this queue?',
            danger : true,
            action : 'Purge',
            text : `The ${number(waiting)} messages that wait for ${
                cut(id, 200)} are lost. The subscriptions stay.`,
        },
        () => api('DELETE', '/queue', {tenant_id : context.tenant, client_id : id, kind}),
        'Purged the queue.',
        changed,
    );
    const head = el('div', {class : 'head'});
    const element =
        el('section', {class : 'card queued', hidden : true}, head, list.element, payload);
    return {
        element,
        async show(count, ofKind = null) {
            kind = ofKind;
            waiting = count;
            element.hidden = waiting === 0;
            if (element.hidden)
                payload.replaceChildren();
            fill(
                head,
                el('h2', null, 'Queued messages'),
                context.may('admin') && button('Purge the queue…', purge, {class : 'warns'}),
            );
            await list.reload();
        },
    };
}

const reasons = {
    queueFull : 'queue full',
    expired : 'expired',
    tooLarge : 'too large for the client',
    memoryFull : 'memory full',
};

// What was dropped for a client.  drops: from /drops, which lacks those of restarted and of older nodes.
// stored: the number in its session.  connection: the numbers of its connection, by reason.
export function droppedText(drops, stored = 0, connection = {})
{
    const sum = (rows) => rows.reduce((total, d) => total + d.count, 0);
    const lines = drops.map((d) => [`${number(d.count)}${d.qos0 ? ' of QoS 0' : ''}: ${d.why}, `,
                                    ago(d.lastAt),
    ]);
    if (drops.length === 0)
        for (const [why, n] of Object.entries(connection))
            if (n > 0)
                lines.push(`${number(n)} ${reasons[why] ?? why}`);
    const earlier = stored - sum(drops.filter((d) => !d.qos0));
    if (earlier > 0)
        lines.push(`${number(earlier)}${lines.length ? ' more' : ''}: the logs have the cause`);
    return lines.length ? lines.map((line) => el('div', {class : 'error dropped'}, line)) : 'none';
}
