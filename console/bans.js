// Bans of clients, users and addresses.  SPDX-License-Identifier: Apache-2.0
import {api} from './api.js';
import {ask} from './form.js';
import {cut} from './text.js';
import {confirm, toast} from './ui.js';

const times = [
    [ '600', '10 minutes' ],
    [ '3600', '1 hour' ],
    [ '86400', '1 day' ],
    [ '2592000', '30 days' ],
    [ '0', 'until somebody ends it' ],
];
const kinds = {
    client : 'client identifier',
    user : 'user',
    address : 'IP address'
};

// 10.0.0.7:1883 and [::1]:1883 without the port
const hostOf = (address) => address?.replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');

// known: {client, user, address} of a client, or {} for an empty form
export function askBan(context, known, then)
{
    const given = {client : known.client, user : known.user, address : hostOf(known.address)};
    const choices = Object.entries(kinds)
                        .filter(([ kind ]) => known.client === undefined || given[kind])
                        .filter(([ kind ]) => !context.session.tenant || kind === 'client');
    return ask({
        title : 'Ban',
        action : 'Ban',
        danger : true,
        text : 'All nodes refuse it, and disconnect it now.',
        fields : [
            {
                name : 'kind',
                label : 'What',
                help : `A client identifier is banned in the tenant ${
                    context.tenant}, a user or an address in all tenants.`,
                options : choices.map(
                    ([ kind,
                       text ]) => [kind, given[kind] ? `${text} ${cut(given[kind], 60)}` : text]),
            },
            ...(known.client === undefined
                    ? [ {name : 'name', label : 'Name, address or range', required : true} ]
                    : []),
            {name : 'seconds', label : 'For how long', value : '3600', options : times},
            {
                name : 'why',
                label : 'Reason',
                help : 'For other operators. The client does not see it.'
            },
        ],
        submit : async (v) => {
            await api('PUT', '/ban', {
                tenant_id : context.tenant,
                kind : v.kind,
                name : v.name ?? given[v.kind],
                seconds : v.seconds === '0' ? null : v.seconds,
                why : v.why || null,
                create : 'true',
            });
            toast(`Banned the ${kinds[v.kind]}.`);
            then();
        },
    });
}

export async function endBan(ban, then)
{
    if (!(await confirm({
            title : 'End this ban?',
            text : `The ${kinds[ban.kind]} may connect again at once.`,
            action : 'End the ban',
        })))
        return;
    try {
        await api('DELETE', '/ban',
                  {tenant_id : ban.tenant ?? 'default', kind : ban.kind, name : ban.name});
        toast('Ended the ban.');
        then();
    } catch (e) {
        toast(e.message, 'bad');
    }
}
