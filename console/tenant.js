// Dialogs that create, change and remove tenants.  SPDX-License-Identifier: Apache-2.0
import {api} from './api.js';
import {ask} from './form.js';
import {cut} from './text.js';
import {act, toast} from './ui.js';

// The answer is longer than OK if a node has not confirmed the change.
const say = (text, answer) =>
    toast(answer === 'OK' ? text : `${text} Not all nodes have confirmed it yet.`);

export function askAddTenant(then)
{
    return ask({
        title : 'Add a tenant',
        action : 'Add',
        text :
            'It has its own clients and topics on all nodes, and begins with the settings of the tenant default.',
        fields : [
            {
                name : 'tenant',
                label : 'Name',
                required : true,
                help : 'A letter, then letters, digits, - and _.'
            },
        ],
        submit : async (v) => {
            say('Added the tenant.',
                await api('PUT', '/tenant', {tenant_id : v.tenant, create : 'true'}));
            then(v.tenant);
        },
    });
}

function fieldOf(setting)
{
    const field =
        {name : 'value', label : 'Value', value : String(setting.value), help : setting.meaning};
    if (typeof setting.value === 'boolean')
        field.options = [
            [ 'true', 'yes' ],
            [ 'false', 'no' ],
        ];
    // Larger numbers have lost digits in JSON.
    if (typeof setting.value === 'number' && !Number.isSafeInteger(setting.value))
        field.value = '';
    return {...field, required : typeof setting.value === 'number'};
}

// The value is sent as text, so that the node reads units such as 64KiB.
export function askSetting(id, setting, then)
{
    return ask({
        title : `Change ${setting.name}`,
        action : 'Save',
        text : `It applies on all nodes${
            setting.forNewConnections ? ', to new connections only' : ''}.`,
        fields : [ fieldOf(setting) ],
        submit : async (v) => {
            say('Saved the value.',
                await api('PUT', '/tenant', {tenant_id : id}, {[setting.name] : v.value}));
            then();
        },
    });
}

export function askResetSetting(id, setting, then)
{
    return act(
        {
            title : `Reset ${setting.name}?`,
            action : 'Reset',
            text : 'The value of the configuration, or the default, applies again.',
        },
        () => api('PUT', '/tenant', {tenant_id : id}, {[setting.name] : null}),
        'Reset the value.',
        then,
    );
}

export function askRemoveTenant(id, then)
{
    return act(
        {
            title : 'Remove this tenant?',
            action : 'Remove',
            danger : true,
            word : id,
            text : `The clients of ${
                       cut(id, 200)} are disconnected and refused, and its settings are deleted. ` +
                       'Its users, sessions and retained messages stay.',
        },
        () => api('DELETE', '/tenant', {tenant_id : id}),
        'Removed the tenant.',
        then,
    );
}
