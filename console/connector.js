// The state of a connector, and what an operator can do with it.  SPDX-License-Identifier: Apache-2.0
import {api} from './api.js';
import {askPreview} from './preview.js';
import {name} from './text.js';
import {act, ago, badge, button, card, el, facts, fill, number, table, toast} from './ui.js';

const POLL_MS = 500, TEST_MS = 40000, TEXT_MAX = 400;
const badges = {running : 'good', retrying : 'warn', inactive : 'bad', paused : 'bad'};

export const stateBadge = (state) => badge(badges[state] ?? 'idle', state);
export const lastError = (c) => c.error && [ ago(c.errorAt), ': ', name(c.error, TEXT_MAX) ];

const lines = (value) => value && [ value ].flat().map((text) => el('div', null, name(text, TEXT_MAX)));
const note = (...text) => el('div', {class : 'dim small'}, ...text);

function connectorFacts(c)
{
    const d = c.definition;
    return facts([
        [ 'State', stateBadge(c.state) ],
        [ 'Active host', c.host && name(c.host) ],
        [ c.state === 'running' ? 'Last error' : 'Error', lastError(c) ],
        [ 'Kind', c.kind ],
        [ 'Target', lines(d.url ?? d.brokers ?? `the URL in the file ${d.urlFile}`) ],
        [ 'Table', c.kind === 'postgresql' ? name(d.table ?? 'mqtt_messages') : null ],
        [ 'Topic', lines(d.topic) ],
        [ 'Proxy', lines(d.proxy) ],
        [ 'Rules', lines(d.rule) ],
        [ 'Each item of', lines(d.each) ],
        [ 'Fields', lines(d.field) ],
        [ 'Only where', lines(d.where) ],
        [ 'Body', lines(d.body) ],
        [ 'Measurement', lines(d.measurement) ],
        [ 'Tags', lines(d.tag) ],
        [ 'Dead letters go to', name(d.deadLetterTopic ?? `$dead/connector.${c.name}`) ],
    ]);
}

function hostState(h)
{
    return [
        stateBadge(h.state),
        h.failingSeconds > 0 && !h.activeAt && note(lastError(h)),
        h.standbyError && note('Could not take over: ', name(h.standbyError, TEXT_MAX)),
        h.gap && note(name(h.gap, TEXT_MAX)),
    ];
}

// changed: called after an action.  Returns {element, reload, buttons}.
export function connectorView(id, context, changed)
{
    const summary = el('div');
    let connector, testId, isTesting = false;
    const hasResult = (h) => testId !== undefined && h.test?.id === testId;
    const result = (h) => [h.test.unproven ? badge('warning', 'no message accepted yet')
                                           : badge(h.test.ok ? 'good' : 'bad', h.test.ok ? 'ok' : 'failed'),
                           note(name(h.test.text, TEXT_MAX))];
    const hosts = table({
        columns : [
            {title : 'Host', value : (h) => name(h.host)},
            {title : 'State', value : hostState, words : true},
            {title : 'Test', value : (h) => (hasResult(h) ? result(h) : isTesting ? '…' : '–'), words : true},
            {title : 'Sent', value : (h) => number(h.sent), number : true, wide : true},
            {title : 'Skipped', value : (h) => number(h.skipped), number : true, wide : true},
            {title : 'Dead letters', value : (h) => number(h.deadLetters), number : true, wide : true},
        ],
        load : async () => ({rows : connector?.hosts ?? []}),
        empty : 'bilrost-connect runs on no host.',
    });
    const element = el('div', {class : 'connector'}, card('Connector', summary), card('Hosts', hosts.element));

    // An interrupted command can leave a queue without its connector.
    async function reload()
    {
        const {connectors} = await api('GET', '/connectors');
        connector = connectors.find((c) => c.name === id && c.definition.tenant === context.tenant);
        element.hidden = !connector;
        fill(summary, connector && connectorFacts(connector));
        await hosts.reload();
    }

    async function test()
    {
        const end = Date.now() + TEST_MS;
        isTesting = true;
        try {
            testId = (await api('POST', '/connector/test', {name : id})).id;
            do {
                await reload();
                await new Promise((resolve) => { setTimeout(resolve, POLL_MS); });
            } while (element.isConnected && Date.now() < end && !connector?.hosts.every(hasResult));
        } catch (e) {
            toast(e.message, 'bad');
        }
        isTesting = false;
    }

    const setDisabled = (disabled) => act(
        disabled ? {title : 'Disable this connector?', action : 'Disable', text : 'Its messages wait in its queue.'} :
                   {title : 'Enable this connector?', action : 'Enable', text : 'It sends the messages that wait.'},
        () => api('PUT', '/connector', {tenant_id : context.tenant, name : id}, {disabled : disabled || null}),
        disabled ? 'Disabled the connector.' : 'Enabled the connector.',
        changed,
    );
    const buttons = () => connector && [
        button('Test', test),
        connector.kind !== 'mqtt' && button('Preview…', () => askPreview(id)),
        button(connector.definition.disabled ? 'Enable…' : 'Disable…', () => setDisabled(!connector.definition.disabled)),
    ];
    return {element, reload, buttons};
}
