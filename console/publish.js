// The dialog that publishes a message.  SPDX-License-Identifier: Apache-2.0
import {api} from './api.js';
import {ask} from './form.js';
import {toast} from './ui.js';

// "00 ff 7f" as bytes
function bytesOf(text)
{
    const digits = text.replace(/\s+/g, '');
    if (/[^0-9a-f]/i.test(digits) || digits.length % 2)
        throw new Error('Bytes are pairs of hexadecimal digits, such as 00 ff 7f.');
    return Uint8Array.from(digits.match(/../g) ?? [], (d) => parseInt(d, 16));
}

// known: {topic, payload, hex, retain, qos}
export function publish(context, known = {}, then)
{
    return ask({
        title : 'Publish a message',
        action : 'Publish',
        fields : [
            {
                name : 'topic',
                label : 'Topic',
                value : known.topic,
                required : true,
                placeholder : 'plant/hall/state'
            },
            {
                name : 'payload',
                label : 'Payload',
                type : 'textarea',
                value : known.payload,
                rows : 6
            },
            {
                name : 'hex',
                label : 'The payload is written as bytes, such as 00 ff 7f',
                type : 'checkbox',
                value : known.hex,
            },
            {
                name : 'qos',
                label : 'QoS',
                value : String(known.qos ?? 1),
                options : [
                    [ '0', '0' ],
                    [ '1', '1' ],
                    [ '2', '2' ],
                ],
            },
            {
                name : 'retain',
                label : 'Retain',
                type : 'checkbox',
                value : known.retain,
                help : 'Later subscribers get it, too.',
            },
        ],
        submit : async ({topic, payload, hex, qos, retain}) => {
            const message = {tenant_id : context.tenant, topic, qos, client_type : 'console'};
            const body = hex ? bytesOf(payload) : payload;
            if (retain)
                await api('POST', '/retain', message, body);
            const answer = await api('POST', '/pub', message, body);
            toast(
                answer === 'NO_MATCH' ? 'Published the message. Nobody subscribes to this topic.'
                                      : 'Published the message.',
            );
            if (retain)
                then?.(topic);
        },
    });
}
