// The line with the title of a page.  SPDX-License-Identifier: Apache-2.0
import {el} from './ui.js';

// Puts actions beside the title, and replaces the title if there is another one.
export function titleBar(root, actions, ...title)
{
    const h1 = root.previousElementSibling, bar = el('div', {class : 'title'});
    if (title.length)
        h1.replaceChildren(...title);
    h1.before(bar);
    bar.append(h1, actions);
}
