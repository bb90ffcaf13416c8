// Retained messages as a tree, live messages, publishing.  SPDX-License-Identifier: Apache-2.0
import {showLive} from '../live.js';
import {publish} from '../publish.js';
import {titleBar} from '../title.js';
import {showTree} from '../tree.js';
import {button} from '../ui.js';

export const title = 'Topics';

export function show(root, route, context)
{
    const find = showTree(root, context);
    if (context.may('operate'))
        titleBar(
            root,
            button('Publish a message…', () => publish(context, {}, find), {class : 'primary'}),
        );
    return showLive(root, route, context);
}
