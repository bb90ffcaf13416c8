// Dialogs that declare, change, rewind and remove named queues, and retry their dead letters.  SPDX-License-Identifier: Apache-2.0
import {api} from './api.js';
import {ask} from './form.js';
import {act, number, toast} from './ui.js';

// An empty field resets its key. The node reads the units.
function fieldsOf(d)
{
    const text = (name, label, help) => ({name, label, help, value : String(d[name] ?? '')});
    return [
        {
            name : 'filter',
            label : 'Topic filters',
            type : 'textarea',
            rows : 2,
            required : true,
            value : (d.filter ?? []).join('\n'),
            help : 'One in each line.',
        },
        text('maxBytes', 'Limit', 'Such as 10GB. Empty: only the disk limits it.'),
        {
            name : 'whenFull',
            label : 'When it is full',
            value : d.whenFull,
            options : [
                [ 'refuse', 'refuse publishers' ],
                [ 'wait', 'let publishers wait' ],
                [ 'drop', 'drop new messages' ],
            ],
        },
        text('attempts', 'Attempts', 'Then a message becomes a dead letter. Empty: no limit.'),
        text('keep', 'Keep finished messages', 'Such as 2d, for rewinding.'),
        {
            name : 'singleReader',
            label : 'One reader at a time',
            type : 'checkbox',
            value : d.singleReader
        },
    ];
}

const patchOf = (v) => ({...v, name : undefined, filter : v.filter.split('\n').filter(Boolean)});

export function askAddQueue(tenant_id, then)
{
    return ask({
        title : 'Add a queue',
        action : 'Add',
        text : 'It collects messages from now on. Clients read it by subscribing to $share/$queue:NAME/#.',
        fields : [
            {name : 'name', label : 'Name', required : true, help : 'Letters, digits, and _ - .'},
            ...fieldsOf({}),
        ],
        submit : async (v) => {
            await api('PUT', '/queue/named', {tenant_id, name : v.name, create : 'true'},
                      patchOf(v));
            toast('Added the queue.');
            then(v.name);
        },
    });
}

export function askChangeQueue(tenant_id, queue, then)
{
    return ask({
        title : `Change ${queue.name}`,
        action : 'Save',
        text : 'Messages that are in flight are delivered again.',
        fields : fieldsOf(queue.definition),
        submit : async (v) => {
            await api('PUT', '/queue/named', {tenant_id, name : queue.name}, patchOf(v));
            toast('Saved the queue.');
            then();
        },
    });
}

export function askRewindQueue(tenant_id, name, then)
{
    return ask({
        title : `Rewind ${name}`,
        action : 'Rewind',
        text : 'The readers get the kept messages again.',
        fields : [ {name : 'time', label : 'From', type : 'datetime-local', required : true} ],
        submit : async (v) => {
            const time = Math.max(0, new Date(v.time).getTime());
            const {rewound} = await api('POST', '/queue/rewind', {tenant_id, name, time});
            toast(`${number(rewound)} messages wait again.`);
            then();
        },
    });
}

export function askRetryQueue(tenant_id, name, then)
{
    return ask({
        title : `Retry the dead letters of ${name}`,
        action : 'Retry',
        text : 'They return to this queue. No other subscriber gets them.',
        fields : [
            {name : 'topic', label : 'Only these topics', help : 'A topic filter. Empty: all.'},
            {name : 'reason', label : 'Only this reason', help : 'A part of it. Empty: all.'},
            {name : 'from', label : 'From the queue', help : 'Empty: the one that collects them.'},
        ],
        submit : async (v) => {
            const selection = {tenant_id, name, topic_filter : v.topic || null, reason : v.reason || null};
            let page = {from : v.from || null, after : null, until : null}, retried = 0, left = 0;
            do {
                const {from, after, until} = page;
                page = await api('POST', '/queue/retry', {...selection, from, after, until});
                retried += page.retried;
                left += page.expired + page.unfit;
            } while (page.after);
            if (page.full)
                throw new Error(`The queue is full after ${number(retried)}. The others stay dead letters.`);
            toast(`${number(retried)} messages wait again.${left ? ` ${number(left)} cannot return.` : ''}`);
            then();
        },
    });
}

export function askRemoveQueue(tenant_id, name, then)
{
    return act(
        {
            title : 'Remove this queue?',
            action : 'Remove',
            danger : true,
            word : name,
            text : 'Its messages are lost.',
        },
        () => api('DELETE', '/queue/named', {tenant_id, name}),
        'Removed the queue.',
        then,
    );
}
