// Messages on a topic filter as clients of all nodes publish them.  SPDX-License-Identifier: Apache-2.0
import {stream} from './api.js';
import {name, payloadView, preview} from './text.js';
import {badge, bytes, el, fill, nodeName, nodeText, number} from './ui.js';

const rowsMax = 100;

export function showLive(root, route, context)
{
    const filter = el('input', {
        value : route.query.live ?? '#',
        'aria-label' : 'Topic filter',
        required : true,
        autocapitalize : 'none',
        spellcheck : 'false',
    });
    const go = el('button', {class : 'primary'}, 'Watch'),
          state = el('span', {class : 'dim', role : 'status'});
    const rows = el('tbody'), scroll = el(
                                  'div',
                                  {class : 'scroll limited', hidden : true},
                                  el(
                                      'table',
                                      {class : 'live'},
                                      el(
                                          'thead',
                                          null,
                                          el(
                                              'tr',
                                              null,
                                              el('th', {scope : 'col', class : 'wide'}, 'Time'),
                                              el('th', {scope : 'col'}, 'Topic'),
                                              el('th', {scope : 'col'}, 'Message'),
                                              el('th', {scope : 'col', class : 'wide'}, 'Client'),
                                              el('th', {scope : 'col', class : 'wide'}, 'Node'),
                                              ),
                                          ),
                                      rows,
                                      ),
                              );
    let ending, waiting = [], drawing, seen = 0, missed = 0, renewals = 0;
    const silent = new Set();
    root.append(
        el(
            'section',
            {class : 'card'},
            el('div', {class : 'head'}, el('h2', null, 'Live messages'), state),
            el('form', {class : 'line', onsubmit : toggle}, filter, go),
            el(
                'p',
                {class : 'dim'},
                `Shows the last ${
                    rowsMax} messages that clients publish on a topic filter, on all nodes, also without subscribers.`,
                ),
            scroll,
            ),
    );

    function row(m)
    {
        const time =
            new Date(m.at).toLocaleTimeString('sv') + '.' + String(m.at % 1000).padStart(3, '0');
        const small = preview(m, 200),
              more = el(
                  'button',
                  {
                      type : 'button',
                      class : 'payload-open',
                      'aria-expanded' : 'false',
                      onclick : () => {
                          const isOpen = more.getAttribute('aria-expanded') === 'true';
                          more.setAttribute('aria-expanded', String(!isOpen));
                          if (isOpen)
                              more.nextSibling.remove();
                          else
                              more.after(payloadView(m));
                      },
                  },
                  small,
              );
        return el(
            'tr',
            null,
            el('td', {class : 'wide number'}, time),
            el('td', null, name(m.topic, 200)),
            el(
                'td',
                null,
                more,
                el(
                    'div',
                    {class : 'dim small'},
                    `QoS ${m.qos} · ${bytes(m.bytes)}`,
                    m.retain && [ ' ', badge('idle', 'retained') ],
                    ),
                ),
            el(
                'td',
                {class : 'wide'},
                m.clientId ? el('a', {href : context.link('clients', [ m.clientId ])},
                                name(m.clientId, 60))
                           : '–',
                ),
            el('td', {class : 'wide'}, nodeName(m.node)),
        );
    }
    function draw()
    {
        drawing = undefined;
        rows.prepend(...waiting.splice(0).slice(-rowsMax).reverse().map(row));
        while (rows.childElementCount > rowsMax)
            rows.lastChild.remove();
        scroll.hidden = !rows.childElementCount;
        fill(
            state,
            ending ? `${number(seen)} messages` : 'stopped',
            missed > 0 && `, ${number(missed)} more were too many to show`,
            renewals > 0 && `, ${number(renewals)} short gaps when the connection was renewed`,
            silent.size > 0 && el('span', {class : 'error'},
                                  `, no answer from ${[...silent].map(nodeText).join(', ')}`),
        );
    }
    function onLine(line)
    {
        if (line.type === 'message') {
            seen++;
            waiting.push(line);
            waiting = waiting.slice(-rowsMax);
        } else if (line.type === 'missed') {
            missed += line.count;
        } else if (line.type === 'silent') {
            silent.add(line.node);
        } else if (line.type === 'answers') {
            silent.delete(line.node);
        }
        drawing ??= setTimeout(draw, 100);
    }
    function stop()
    {
        ending?.abort();
        ending = undefined;
        go.textContent = 'Watch';
        filter.disabled = false;
    }
    async function toggle(e)
    {
        e?.preventDefault();
        if (ending) {
            stop();
            draw();
            return;
        }
        const mine = (ending = new AbortController());
        go.textContent = 'Stop';
        filter.disabled = true;
        rows.replaceChildren();
        waiting = [];
        seen = missed = renewals = 0;
        silent.clear();
        draw();
        try {
            while (ending === mine) {
                // The node ends each answer after an hour, or when the operator's token expires.
                const began = Date.now();
                await stream(
                    '/messages',
                    {tenant_id : context.tenant, topic_filter : filter.value, seconds : 3600},
                    onLine,
                    mine.signal,
                );
                renewals++;
                draw();
                await new Promise((resolve) => { setTimeout(resolve, began + 1000 - Date.now()); });
            }
        } catch (error) {
            if (ending !== mine)
                return;
            stop();
            draw();
            fill(
                state,
                el(
                    'span',
                    {class : 'error'},
                    error.status === undefined ? 'The connection to the node broke.'
                                               : error.message,
                    ),
            );
        }
    }
    if (route.query.live)
        toggle();
    return () => {
        clearTimeout(drawing);
        stop();
    };
}
