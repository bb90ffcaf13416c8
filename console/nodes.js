// The members of the cluster, as several pages show them.  SPDX-License-Identifier: Apache-2.0
import {badge, el} from './ui.js';

// member: a row of /cluster, or undefined; facts: a row of nodes of /status, or undefined
export function nodeState(member, facts)
{
    if (member && member.state !== 'alive')
        return badge(
            member.state === 'left' ? 'idle' : 'bad',
            {left : 'stopped', suspect : 'suspected'}[member.state] ?? member.state,
            member.why,
        );
    if (facts?.silent)
        return badge('bad', 'no answer');
    if (member?.sick)
        return badge('bad', 'sick');
    if (member?.draining)
        return badge('warn', 'drained');
    if (!(facts?.ready ?? member?.ready))
        return badge('warn', 'not ready', facts?.reasons?.join('\n'));
    return badge('good', member?.arbiter ? 'arbiter' : 'ready');
}

// The kind of a badge or tile for `survives` of /status.
export const survivalKind = (s) =>
    (s.nodeFailures >= Math.max(1, s.wantedNodeFailures) ? 'good' : 'warn');

const stores = {
    'dist.worker' : 'subscriptions',
    'inbox.store' : 'sessions',
    'retain.store' : 'retained messages',
    'accounts.store' : 'users and bans',
};

// What a store holds.  Its title is the name that logs and bilrostctl use.
export const storeName = (store) => el('span', {title : store}, stores[store] ?? store);

const isLoopback = (host) => host === 'localhost' || host === '[::1]' || host.startsWith('127.');

// The address of the console of a node; null when it cannot be reached from here.
export function consoleOf(member)
{
    const [, host, port] = /^(.*):(\d+)$/.exec(member.api ?? '') ?? [];
    if (!host)
        return null;
    const name = host === '0.0.0.0' || host === '[::]'
                     ? member.address.includes(':') ? `[${member.address}]` : member.address
                                                    : host;
    return isLoopback(name) && !isLoopback(location.hostname)
               ? null
               : `${location.protocol}//${name}:${port}/console/${location.hash}`;
}
