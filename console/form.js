// Dialogs with fields.  SPDX-License-Identifier: Apache-2.0
import {el, openDialog} from './ui.js';

let last = 0;

function control(field)
{
    const props = {
        name : field.name,
        autocomplete : field.autocomplete ?? 'off',
        spellcheck : 'false',
        required : field.required,
        placeholder : field.placeholder,
        'aria-describedby' : field.help && `help-${last}`,
    };
    if (field.options) {
        return el(
            'select',
            props,
            field.options.map(([ value, text ]) =>
                                  el('option', {value, selected : value === field.value}, text)),
        );
    }
    if (field.type === 'checkbox')
        return el('input', {...props, type : 'checkbox', checked : field.value});
    const input = el(field.type === 'textarea' ? 'textarea' : 'input', {
        ...props,
        rows : field.rows,
        type : field.type ?? 'text',
        min : field.min,
        max : field.max,
    });
    input.value = field.value ?? '';
    return input;
}

function labelled(field)
{
    last++;
    const input = control(field),
          help = field.help && el('span', {class : 'help', id : `help-${last}`}, field.help);
    return el(
        'label',
        {class : field.type === 'checkbox' ? 'check' : 'field'},
        field.type === 'checkbox' ? [ input, el('span', null, field.label, help) ]
                                  : [ field.label, input, help ],
    );
}

// The values of all fields: text, or true and false.
function values(form)
{
    return Object.fromEntries(
        [...form.elements ]
            .filter((e) => e.name)
            .map((e) => [e.name, e.type === 'checkbox' ? e.checked : e.value]),
    );
}

// Opens a dialog.  submit(values) does the work; when it throws, the dialog shows the reason and stays open.
// fields: [{name, label, type, value, options: [[value, text]], required, help}]
// result: an element that submit fills; the dialog then stays open.
// Resolves to true after submit has succeeded, and to false when the user cancels.
export function ask({title, text, fields, action, danger = false, result, submit})
{
    const say = el('p', {class : 'error', role : 'alert'}),
          yes = el('button', {class : danger ? 'danger' : 'primary'}, action);
    async function send(form)
    {
        yes.disabled = true;
        say.textContent = '';
        try {
            await submit(values(form));
            yes.disabled = !result;
            return !result;
        } catch (error) {
            say.textContent = error.message;
            yes.disabled = false;
            return false;
        }
    }
    return openDialog(
        {title, yes, submit : send, class : 'form'},
        text && el('p', {class : 'dim'}, text),
        fields.map(labelled),
        say,
        result,
    );
}
