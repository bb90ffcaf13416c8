// Names and payloads of clients, which may contain anything.  SPDX-License-Identifier: Apache-2.0
import {bytes, el, fill} from './ui.js';

// Control characters, and those that are invisible or change the direction of text.
const odd =
    /[\u0000-\u001f\u007f-\u00a0\u00ad\u061c\u115f\u180e\u200b-\u200f\u2028-\u202f\u2060-\u206f\u3164\ufeff\ufff9-\uffff]/u;
const allOdd = new RegExp(odd, 'gu');

function visible(text, isPayload = false)
{
    const parts = [];
    let from = 0;
    for (let i = 0; i < text.length; i++) {
        const isEdge = !isPayload && text[i] === ' ' && (i === 0 || i === text.length - 1);
        if ((isPayload && '\t\r\n'.includes(text[i])) || (!isEdge && !odd.test(text[i])))
            continue;
        const code = text.charCodeAt(i).toString(16).toUpperCase().padStart(4, '0');
        parts.push(
            text.slice(from, i),
            el(
                'span',
                {class : 'odd', title : isEdge ? 'a blank' : `invisible character U+${code}`},
                isEdge ? '␣' : code,
                ),
        );
        from = i + 1;
    }
    parts.push(text.slice(from));
    return parts;
}

// The first `max` characters of a name, without half a character.
export function cut(text, max)
{
    const end = text.length > max && /[\ud800-\udbff]/.test(text[max - 1]) ? max - 1 : max;
    return text.slice(0, end);
}

// A client identifier, topic or user name as an element: every character is visible, and the text around it keeps its
// direction.  Of a longer name only the first `max` characters are shown.
export function name(text, max = 100)
{
    if (text === undefined || text === null)
        return '–';
    if (text === '')
        return el('span', {class : 'dim'}, '(empty)');
    const isLong = text.length > max;
    return el(
        'bdi',
        {class : 'name', title : isLong ? cut(text, 1000) : null},
        visible(cut(text, max)),
        isLong && el('span', {class : 'dim'}, `… (${text.length.toLocaleString('en')} characters)`),
    );
}

// ---- payloads

export function payloadBytes(message)
{
    if (message.payloadBase64 === undefined)
        return new TextEncoder().encode(message.payload ?? '');
    return Uint8Array.from(atob(message.payloadBase64), (c) => c.charCodeAt(0));
}

// Indents JSON without changing its numbers, which JavaScript would round.  Returns null for other text.
export function indentJson(text)
{
    try {
        if (typeof JSON.parse(text) !== 'object')
            return null;
    } catch {
        return null;
    }
    const tokens = text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]|[^\s"[\]{},:]+/gs);
    const line = () =>
        `\n${'  '.repeat(Math.min(depth, 20))}`; // a payload can be nested thousands of times
    const out = [];
    let depth = 0;
    for (let i = 0; i < tokens.length; i++) {
        const token = tokens[i];
        if ('{['.includes(token) && '}]'.includes(tokens[i + 1])) {
            out.push(token, tokens[++i]);
        } else if ('{['.includes(token)) {
            depth++;
            out.push(token, line());
        } else if ('}]'.includes(token)) {
            depth--;
            out.push(line(), token);
        } else {
            out.push(token, token === ',' ? line() : token === ':' ? ' ' : '');
        }
    }
    return out.join('');
}

// 16 bytes per line, as numbers and as characters
export function hex(data)
{
    const lines = [];
    for (let at = 0; at < data.length; at += 16) {
        const part = [...data.subarray(at, at + 16) ];
        const numbers = part.map((b) => b.toString(16).padStart(2, '0')).join(' ');
        const text = part.map((b) => (b > 31 && b < 127 ? String.fromCharCode(b) : '·')).join('');
        lines.push(`${at.toString(16).padStart(6, '0')}  ${numbers.padEnd(47)}  ${text}`);
    }
    return lines.join('\n');
}

// One line of a payload, for lists.
export function preview(message, max = 120)
{
    if (message.bytes === 0)
        return el('span', {class : 'dim'}, 'empty');
    if (message.payloadBase64 !== undefined) {
        const numbers = [...payloadBytes(message).subarray(0, 16) ]
                            .map((b) => b.toString(16).padStart(2, '0'))
                            .join(' ');
        return el('span', {class : 'payload binary', title : 'binary'},
                  message.bytes > 16 ? `${numbers} …` : numbers);
    }
    const text = cut(message.payload, max).replace(/\s+/g, ' ');
    return el(
        'bdi',
        {class : 'payload'},
        visible(text, true),
        message.payload.length > max || message.payload.length === 0 ? '…' : '',
    );
}

// Bytes that happen to be valid text
const isMostlyOdd = (text) =>
    text.length > 0 && (text.match(allOdd)?.length ?? 0) > text.length / 10;

// A payload as text, JSON or bytes; the reader chooses.
export function payloadView(message)
{
    const data = payloadBytes(message),
          isText = message.payloadBase64 === undefined && !isMostlyOdd(message.payload);
    const json = isText ? indentJson(message.payload) : null;
    const views = [
        isText && [ 'Text', () => visible(message.payload, true) ],
        json !== null && [ 'JSON', () => json ],
        [ 'Hex', () => hex(data) ],
    ].filter(Boolean);
    const text = el('pre', {class : 'payload-text', tabindex : '0', 'aria-label' : 'Payload'});
    const choose = (view) => {
        fill(text, view[1]());
        text.classList.toggle('hex', view[0] === 'Hex');
        tabs.forEach((tab, i) => tab.setAttribute('aria-pressed', views[i] === view));
    };
    const tabs =
        views.map((view) => el('button', {type : 'button', onclick : () => choose(view)}, view[0]));
    choose(views.find((view) => view[0] === 'JSON') ?? views[0]);
    return el(
        'div',
        {class : 'payload-view'},
        el('div', {class : 'choice', role : 'group', 'aria-label' : 'Show the payload as'}, tabs),
        message.bytes === 0 ? el('p', {class : 'dim'}, 'The payload is empty.') : text,
        data.length < message.bytes &&
            el('p', {class : 'dim'}, `The first ${bytes(data.length)} of ${bytes(message.bytes)}.`),
    );
}
