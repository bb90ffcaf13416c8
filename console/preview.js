// A dialog that shows what a connector would make of a message.  SPDX-License-Identifier: Apache-2.0
import {api} from './api.js';
import {ask} from './form.js';
import {name} from './text.js';
import {badge, el, fill, number} from './ui.js';

const TEXT_MAX = 2000;
const results = {
    records : [ 'good', 'exported as' ],
    unchanged : [ 'good', 'exported unchanged' ],
    skipped : [ 'idle', 'skipped' ],
    unmatched : [ 'idle', 'not exported' ],
    deadLetter : [ 'bad', 'dead letter' ],
};

function answerView(a)
{
    const more = a.count - a.records.length;
    const reason = a.reason && name(a.reason, TEXT_MAX);
    return [
        a.position && el('p', {class : 'dim'}, `Position ${a.position}, topic `, name(a.topic)),
        a.unfit && el('p', null, badge('bad', `dead letter for ${number(a.unfit)} of its items`), ' ', reason),
        el('p', null, badge(...results[a.result]), ' ', !a.unfit && reason),
        a.records.map((r) => el('pre', null, r.url && `POST ${r.url}\n`, name(r.text, TEXT_MAX))),
        more > 0 && el('p', {class : 'dim'}, `and ${number(more)} more`),
    ];
}

export function askPreview(connector)
{
    const result = el('div', {class : 'result', role : 'status'});
    return ask({
        title : 'Preview a message',
        action : 'Show',
        text : 'Nothing is sent. Give a message, or leave topic and payload empty for a queued one.',
        fields : [
            {name : 'topic', label : 'Topic'},
            {name : 'payload', label : 'Payload', type : 'textarea', rows : 3},
            {name : 'from', label : 'Queue', help : 'Such as dead. Empty: that of the connector.'},
            {name : 'position', label : 'Position', help : 'Empty: the oldest message.'},
        ],
        result,
        submit : async ({topic, payload, from, position}) => {
            const queued = {from : from || null, position : position || null};
            const given = topic || payload ? {topic, payload} : {};
            fill(result);
            fill(result, answerView(await api('POST', '/connector/preview', {name : connector, ...queued}, given)));
            result.scrollIntoView({block : 'nearest'});
        },
    });
}
