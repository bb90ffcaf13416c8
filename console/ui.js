// Elements, tables, dialogs and formats for all pages.  SPDX-License-Identifier: Apache-2.0
// Text from outside (client identifiers, topics, payloads) reaches the page through el() only, which reads no markup.

// el('a', {href: '#/x', class: 'y', onclick: f}, 'text', otherElement, [more]): null and false leave a child out.
export function el(tag, props, ...children)
{
    const node = tag === 'svg' || svgTags.has(tag)
                     ? document.createElementNS('http://www.w3.org/2000/svg', tag)
                     : document.createElement(tag);
    for (const [name, value] of Object.entries(props ?? {})) {
        if (name.startsWith('on')) {
            node[name] = value;
            (node.handlers ??= []).push(name);
        } else if (value === true)
            node.setAttribute(name, '');
        else if (value !== false && value !== null && value !== undefined)
            node.setAttribute(name, value);
    }
    node.append(
        ...children.flat(Infinity)
            .filter((c) => c !== null && c !== undefined && c !== false)
            .map((c) => (c instanceof Node ? c : String(c))),
    );
    return node;
}
const svgTags = new Set([ 'path', 'g', 'line', 'rect', 'circle', 'polyline', 'text' ]);

// Gives an element these children, but changes only what differs: a refresh takes neither the focus nor a selection
// away.  The children come from el(); keep no references to them, as an older element may stay in their place.
// Elements with different data-key are never taken for each other.
export function fill(parent, ...children)
{
    const now = children.flat(Infinity)
                    .filter((c) => c !== null && c !== undefined && c !== false)
                    .map((c) => (c instanceof Node ? c : document.createTextNode(String(c))));
    now.forEach((next, i) => {
        const old = parent.childNodes[i];
        if (!old)
            parent.append(next);
        else if (next !== old && !renew(old, next))
            old.replaceWith(next);
    });
    while (parent.childNodes.length > now.length)
        parent.lastChild.remove();
    return parent;
}

// Makes an element equal to another one.  Returns false when it must be replaced.
function renew(old, next)
{
    if (old.nodeName !== next.nodeName || old.dataset?.key !== next.dataset?.key)
        return false;
    if (old.nodeType === Node.TEXT_NODE) {
        if (old.data !== next.data)
            old.data = next.data;
        return true;
    }
    for (const {name} of [...old.attributes])
        if (!next.hasAttribute(name) && name !== 'open')
            old.removeAttribute(name);
    for (const {name, value} of next.attributes)
        if (old.getAttribute(name) !== value)
            old.setAttribute(name, value);
    for (const name of new Set([...(old.handlers ?? []), ...(next.handlers ?? []) ]))
        old[name] = next[name];
    old.handlers = next.handlers;
    fill(old, [...next.childNodes ]);
    return true;
}

export function button(text, onclick, props)
{
    return el('button', {type : 'button', onclick, ...props}, text);
}

// kind: good, warn, bad or idle
export function badge(kind, text, title)
{
    return el('span', {class : `badge ${kind}`, title}, text);
}

export function card(title, ...children)
{
    return el('section', {class : 'card'}, title && el('h2', null, title), ...children);
}

// [[name, value], ...] as a list of facts; leaves out empty values
export function facts(rows)
{
    return el(
        'dl',
        {class : 'facts'},
        rows.filter(([, v ]) => v !== null && v !== undefined && v !== '')
            .map(([ name, value ]) => [el('dt', null, name), el('dd', null, value)]),
    );
}

// names: the text of each column, and its class
export function tableHead(...names)
{
    return el(
        'thead',
        null,
        el(
            'tr',
            null,
            names.map(([ text, kind ]) => el('th', {scope : 'col', class : kind}, text)),
            ),
    );
}

// A table that loads one page after the other.
// columns: [{title, value: (row) => text or element, number: true for right alignment, wide: hidden on phones,
//   words: not broken within a word}]
// empty: what to say without rows, or a function that returns it
// load: async (after) => ({rows, after}); `after` is undefined for the first page, and then what load returned.
// Returns {element, reload}; reload(true) begins again at the first page.  Errors of load reach the caller of reload.
export function table({columns, load, empty = 'There is nothing to show.', caption})
{
    const pages = [ undefined ];
    let current = 0; // counts loads, so that a late answer does not replace a newer one
    const note = (text) =>
        el('tr', null, el('td', {colspan : columns.length, class : 'empty'}, text));
    const body = el('tbody', {class : 'loading'}, note('Loading…'));
    const class_of =
        (c) => [c.number && 'number', c.wide && 'wide', c.words && 'words'].filter(Boolean).join(
                   ' ') ||
               null;
    const back = button('Previous', () => turn(-1), {class : 'quiet'}),
          next = button('Next', () => turn(1), {class : 'quiet'});
    const where = el('span', {class : 'dim', role : 'status'});
    const foot = el('div', {class : 'paging', hidden : true}, back, where, next);
    const element = el(
        'div',
        {class : 'table'},
        el(
            'div',
            {class : 'scroll'},
            el(
                'table',
                null,
                caption && el('caption', null, caption),
                tableHead(...columns.map((c) => [c.title, class_of(c)])),
                body,
                ),
            ),
        foot,
    );
    let following;

    function turn(by)
    {
        if (by > 0)
            pages.push(following);
        else
            pages.pop();
        reload().catch((e) => toast(e.message, 'bad'));
    }
    async function reload(fromStart)
    {
        if (fromStart)
            pages.length = 1;
        const mine = ++current;
        const {rows, after} = await load(pages.at(-1));
        if (mine !== current)
            return;
        if (rows.length === 0 && pages.length > 1) {
            // what was on this page is gone
            pages.pop();
            await reload();
            return;
        }
        following = after;
        body.classList.remove('loading');
        fill(
            body,
            rows.length ? rows.map(
                              (row) => el(
                                  'tr',
                                  null,
                                  columns.map((c) => el('td', {class : class_of(c)}, c.value(row))),
                                  ),
                              )
                        : note(typeof empty === 'function' ? empty() : empty),
        );
        foot.hidden = pages.length === 1 && !after;
        back.disabled = pages.length === 1;
        next.disabled = !after;
        where.textContent = `Page ${pages.length}`;
    }
    return {element, reload};
}

// Opens a dialog with a form.  yes: its submit button.  submit(form) returns whether the dialog is done.
// Resolves to false when the user closes the dialog before that.
export function openDialog({title, yes, submit, ...props}, ...content)
{
    return new Promise((resolve) => {
        let isDone = false;
        const dialog = el(
            'dialog',
            {
                ...props,
                'aria-label' : title,
                onclose : () => {
                    dialog.remove();
                    resolve(isDone);
                },
            },
            el(
                'form',
                {
                    onsubmit : async (e) => {
                        e.preventDefault();
                        isDone = await submit(e.target);
                        if (isDone)
                            dialog.close();
                    },
                },
                el('h2', null, title),
                content,
                el('div', {class : 'actions'},
                   button('Cancel', () => dialog.close(), {class : 'quiet'}), yes),
                ),
        );
        document.body.append(dialog);
        dialog.showModal();
        (dialog.querySelector('input, textarea, select') ?? yes).focus();
    });
}

// Asks before something is changed.  Resolves to true when the user agrees.
// word: a text that the user has to type first, for what cannot be undone.
export function confirm({title, text, action = 'OK', danger = false, word})
{
    const typed =
        word && el('input', {type : 'text', autocomplete : 'off', 'aria-label' : `Type ${word}`});
    const yes = el(
        'button',
        {type : 'submit', class : danger ? 'danger' : 'primary', disabled : Boolean(word)}, action);
    typed?.addEventListener('input', () => { yes.disabled = typed.value !== word; });
    return openDialog(
        {title, yes, submit : () => true},
        el('p', null, text),
        word && el('label', null, 'Type ', el('strong', null, word), ' to confirm.', typed),
    );
}

// A short message that disappears by itself.  kind: good or bad; bad ones stay until they are closed.
export function toast(text, kind = 'good')
{
    let box = document.querySelector('.toasts');
    if (!box) {
        box = el('div', {class : 'toasts', role : 'status'});
        document.body.append(box);
    }
    const note = el(
        'div',
        {class : `toast ${kind}`},
        el('span', null, text),
        button('✕', () => note.remove(), {class : 'quiet', 'aria-label' : 'Close'}),
    );
    box.append(note);
    while (box.childElementCount > 4)
        box.firstChild.remove();
    if (kind !== 'bad')
        setTimeout(() => note.remove(), 5000);
}

// Asks, does it, and says so.
export async function act(question, work, said, then)
{
    if (!(await confirm(question)))
        return;
    try {
        await work();
        toast(said);
        then();
    } catch (e) {
        toast(e.message, 'bad');
    }
}

// ---- formats

export const number = (v) => (v === undefined || v === null ? '–' : Number(v).toLocaleString('en'));

export function rate(perSecond)
{
    return perSecond >= 100 || perSecond === 0 ? number(Math.round(perSecond))
                                               : number(Number(perSecond.toPrecision(2)));
}

export function bytes(v)
{
    if (v === undefined || v === null)
        return '–';
    const units = [ 'B', 'KiB', 'MiB', 'GiB', 'TiB' ];
    let i = 0;
    for (; v >= 1024 && i < units.length - 1; i++)
        v /= 1024;
    return `${i === 0 || v >= 100 ? Math.round(v) : v.toFixed(1)} ${units[i]}`;
}

// 93784 → "1 d 2 h"; seconds count only during the first ten minutes
export function duration(seconds)
{
    if (seconds === undefined || seconds === null)
        return '–';
    const units =
              [
                  [ 'd', 86400 ],
                  [ 'h', 3600 ],
                  [ 'min', 60 ],
                  [ 's', 1 ],
              ],
          parts = [], total = seconds;
    for (const [unit, size] of units) {
        if (unit === 's' && total >= 600)
            break;
        if (seconds >= size && parts.length < 2)
            parts.push(`${Math.floor(seconds / size)} ${unit}`);
        else if (parts.length)
            break;
        seconds %= size;
    }
    return parts.join(' ') || '0 s';
}

// milliseconds since 1970 as local date and time
export function time(ms)
{
    return ms ? new Date(ms).toLocaleString('sv') : '–';
}

export function ago(ms)
{
    return ms ? el(
                    'time',
                    {datetime : new Date(ms).toISOString(), title : time(ms)},
                    `${duration(Math.max(0, (Date.now() - ms) / 1000))} ago`,
                    )
              : '–';
}

let names = new Map();

export function learnMembers(members)
{
    names = new Map(members.map((m) => [m.id, m.name]));
}

// What an operator knows a node by: its name, or the first characters of its identifier.
export const nodeText = (id) => names.get(id) ?? id.slice(0, 8);

// Sorts identifiers of nodes in the order of the members.  Unknown nodes come first.
export const byName =
    (a, b) => [...names.keys()].indexOf(a) - [...names.keys() ].indexOf(b) || a.localeCompare(b);

export function nodeName(id)
{
    return id ? el('code', {title : id}, nodeText(id)) : '–';
}
