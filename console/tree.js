// The tree of retained messages, and the message that is chosen in it.  SPDX-License-Identifier: Apache-2.0
// showTree returns a function that shows the retained message of one topic.
import {api} from './api.js';
import {publish} from './publish.js';
import {cut, name, payloadBytes, payloadView, preview} from './text.js';
import {ago, button, bytes, card, confirm, duration, el, facts, fill, number, toast} from './ui.js';

const pageSize = 100;

// The last level of a topic or branch.
function levelOf(topic)
{
    const end = topic.endsWith('/') ? topic.length - 1 : topic.length;
    return topic.slice(topic.lastIndexOf('/', end - 1) + 1, end);
}

export function showTree(root, context)
{
    const filter = el('input', {
        type : 'search',
        placeholder : 'Topic filter, such as plant/+/state',
        'aria-label' : 'Topic filter',
        autocapitalize : 'none',
        spellcheck : 'false',
        autocomplete : 'off',
    });
    const tree = el('ul', {
        class : 'tree',
        role : 'tree',
        'aria-label' : 'Retained messages',
        onkeydown : onKey
    }),
          count = el('span', {class : 'dim total'});
    const chosen = el('div');
    let shown; // the chosen topic
    root.append(
        el(
            'div',
            {class : 'halves'},
            el(
                'section',
                {class : 'card'},
                el('div', {class : 'head'}, el('h2', null, 'Retained messages'), count),
                el(
                    'form',
                    {
                        class : 'line',
                        onsubmit : (e) => {
                            e.preventDefault();
                            begin();
                        },
                    },
                    filter,
                    el('button', null, 'Find'),
                    ),
                tree,
                ),
            card('Message', chosen),
            ),
    );
    filter.addEventListener('search', () => {
        if (!filter.value)
            begin();
    }); // the field was cleared

    // ---- the chosen message

    function showNothing(text = 'Choose a topic to see its message.')
    {
        shown = undefined;
        chosen.replaceChildren(el('p', {class : 'dim'}, text));
    }
    async function choose(item, topic)
    {
        tree.querySelector('[aria-selected=true]')?.setAttribute('aria-selected', 'false');
        item.setAttribute('aria-selected', 'true');
        shown = topic;
        try {
            const found = await api('GET', '/retain', {
                tenant_id : context.tenant,
                topic_filter : topic,
                payload : 'true',
            });
            if (shown === topic)
                showMessage(found.messages[0], item);
        } catch (e) {
            if (shown === topic)
                chosen.replaceChildren(el('p', {class : 'error'}, e.message));
        }
    }
    function showMessage(m, item)
    {
        if (!m) {
            showNothing('This topic has no retained message any more.');
            return;
        }
        const digits =
            () => [...payloadBytes(m)].map((b) => b.toString(16).padStart(2, '0')).join(' ');
        const change = () => publish(
            context,
            {
                topic : m.topic,
                payload : m.payload ?? digits(),
                hex : m.payload === undefined,
                qos : m.qos,
                retain : true,
            },
            () => choose(item, m.topic),
        );
        const actions = context.may('operate') && [
            button('Clear…', () => clear(m.topic, item), {class : 'quiet'}),
            button('Publish again…', change),
        ];
        chosen.replaceChildren(
            el('p', {class : 'topic'}, name(m.topic, 500)),
            facts([
                [ 'Since', ago(m.retainedAt) ],
                [ 'Size', bytes(m.bytes) ],
                [ 'QoS', m.qos ],
                [
                    'Publisher',
                    m.publisher && el('a', {href : context.link('clients', [ m.publisher ])},
                                      name(m.publisher)),
                ],
                [ 'User', m.userId && name(m.userId) ],
                [
                    'Expires',
                    m.expirySeconds === undefined ? null : `${duration(m.expirySeconds)} after that`
                ],
            ]),
            payloadView(m),
            el('div', {class : 'actions'}, actions),
        );
    }
    async function clear(topic, item)
    {
        if (!(await confirm({
                title : 'Clear this retained message?',
                text : `${cut(topic, 300)} has no message for new subscribers then.`,
                action : 'Clear',
                danger : true,
            })))
            return;
        try {
            await api('POST', '/retain',
                      {tenant_id : context.tenant, topic, qos : 0, client_type : 'console'}, '');
            toast('Cleared the retained message.');
            focusOn(item.nextElementSibling ?? item.previousElementSibling);
            item.remove();
            showNothing();
        } catch (e) {
            toast(e.message, 'bad');
        }
    }

    // ---- the tree

    const item = (props, ...children) =>
        el('li', {role : 'treeitem', tabindex : '-1', ...props}, ...children);

    function leaf(m, isFull)
    {
        const li = item(
            {
                'aria-selected' : 'false',
                class : 'leaf',
                onclick : (e) => {
                    e.stopPropagation();
                    focusOn(li);
                    choose(li, m.topic);
                },
            },
            el('div', {class : 'row'}, name(isFull ? m.topic : levelOf(m.topic), 200), ' ',
               preview(m, 80)),
        );
        return li;
    }
    function branch(prefix)
    {
        const li = item(
            {
                'aria-expanded' : 'false',
                class : 'branch',
                onclick : (e) => {
                    e.stopPropagation();
                    focusOn(li);
                    toggle(li, prefix);
                },
            },
            el('div', {class : 'row'}, name(levelOf(prefix), 200),
               el('span', {class : 'dim'}, '/')),
        );
        return li;
    }
    async function toggle(li, prefix)
    {
        const isOpen = li.getAttribute('aria-expanded') === 'true';
        li.setAttribute('aria-expanded', String(!isOpen));
        li.querySelector(':scope > ul')?.remove();
        if (isOpen)
            return;
        const group = el('ul', {role : 'group'});
        li.append(group);
        await more(group, {prefix});
    }
    // Adds one page of a level, or of the messages that match a filter.
    async function more(list, what, after)
    {
        const wait = el('li', {class : 'dim', role : 'none'}, '…'), headers = {
            tenant_id : context.tenant,
            limit : pageSize,
            payload : 200,
            after : after ?? null
        };
        list.append(wait);
        try {
            const page =
                what.filter
                    ? await api('GET', '/retain', {...headers, topic_filter : what.filter})
                    : await api('GET', '/retain/level', {...headers, prefix : what.prefix || null});
            if (!wait.isConnected)
                return; // the level was closed, or another filter was chosen
            wait.remove();
            const entries = page.entries ?? page.messages;
            list.append(...entries.map(
                (e) => (e.branch ? branch(e.branch) : leaf(e, Boolean(what.filter)))));
            if (page.after) {
                const next = item(
                    {
                        class : 'more',
                        onclick : async (e) => {
                            e.stopPropagation();
                            const last = next.previousElementSibling;
                            next.remove();
                            await more(list, what, page.after);
                            focusOn(last?.nextElementSibling);
                        },
                    },
                    el('div', {class : 'row'}, 'Show more'),
                );
                list.append(next);
            } else if (!list.childElementCount) {
                list.append(
                    el(
                        'li',
                        {class : 'dim', role : 'none'},
                        what.filter ? 'No retained message matches.'
                                    : 'There are no retained messages.',
                        ),
                );
            }
        } catch (e) {
            wait.textContent = e.message;
            wait.className = 'error';
        }
        if (!tree.querySelector('[tabindex="0"]'))
            tree.querySelector('[role=treeitem]')?.setAttribute('tabindex', '0');
    }

    // ---- the keyboard, as in every tree

    function focusOn(li)
    {
        if (!li || li.getAttribute('role') !== 'treeitem')
            return;
        tree.querySelectorAll('[tabindex="0"]')
            .forEach((old) => old.setAttribute('tabindex', '-1'));
        li.setAttribute('tabindex', '0');
        li.focus();
    }
    function onKey(e)
    {
        const li = e.target, all = [...tree.querySelectorAll('[role=treeitem]') ],
              at = all.indexOf(li), isOpen = li.getAttribute('aria-expanded');
        const go = {
            ArrowDown : () => focusOn(all[at + 1]),
            ArrowUp : () => focusOn(all[at - 1]),
            Home : () => focusOn(all[0]),
            End : () => focusOn(all.at(-1)),
            ArrowRight : () =>
                (isOpen === 'false' ? li.click() : focusOn(li.querySelector('[role=treeitem]'))),
            ArrowLeft : () =>
                (isOpen === 'true' ? li.click()
                                   : focusOn(li.parentElement.closest('[role=treeitem]'))),
            Enter : () => li.click(),
            ' ' : () => li.click(),
        }[e.key];
        if (!go || at < 0)
            return;
        e.preventDefault();
        go();
    }

    // Shows a topic that was just published.
    async function find(topic)
    {
        filter.value = topic;
        await begin();
        tree.querySelector('.leaf')?.click();
    }
    function begin()
    {
        tree.replaceChildren();
        showNothing();
        return more(tree, filter.value ? {filter : filter.value} : {prefix : ''});
    }
    begin();
    context.refresh(15, async () => {
        const t = await api('GET', '/tenant', {tenant_id : context.tenant});
        fill(count, `${number(t.retained)} messages, ${bytes(t.retainedBytes)}`);
    });
    return find;
}
