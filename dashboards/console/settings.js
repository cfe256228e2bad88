// The Settings page: the cluster's runtime settings.

import {call} from './api.js';
import {changeButton} from './change.js';
import {card, dataTable, pageHeader} from './components.js';
import {h, name} from './dom.js';
import {capitalize} from './words.js';

/** @typedef {{name: string, value: string, default: string, description: string, allowed: string}} Setting */

const isModified = (setting) => setting.value !== setting.default;

const ask = () => ({settings: call('config.list')});

/**
 * @param {{settings?: {settings: Setting[]}}} data
 * @param {View} view
 */
const render = (data, view) => [
    pageHeader('Settings', {subtitle: 'Changes apply to the whole cluster, without a restart'}),
    view.part(data.settings, ({settings}) => [
        settings.some(isModified) ? card('Modified', {key: 'modified', actions: h('a', {href: view.address.story({kind: 'change'})}, 'Change history')},
            settingTable(view, settings.filter(isModified), {caption: 'Modified settings'})) : [],
        card('All settings', {key: 'all'}, settingTable(view, settings.toSorted((a, b) => a.name.localeCompare(b.name)),
            {caption: 'Settings', filter: (setting) => `${setting.name} ${setting.description}`})),
    ]),
];

const settingTable = (view, settings, options) => dataTable(view, [
    {title: 'Setting', cell: (setting) => h('div', {class: 'described'}, h('code', {}, setting.name), h('small', {}, capitalize(setting.description)))},
    {title: 'Value', cell: (setting) => h(isModified(setting) ? 'strong' : 'span', {}, name(setting.value))},
    {title: 'Default', cell: (setting) => h('span', {class: 'muted'}, setting.default)},
    {title: 'Actions', cell: (setting) => actions(view, setting), numeric: true},
], settings, {key: (setting) => setting.name, pageSize: settings.length, ...options});

const actions = (view, setting) => h('span', {class: 'row-actions'},
    isModified(setting) ? changeButton(view, 'Reset', {
        verb: 'config.set', given: {name: setting.name, value: 'default'}, title: `Reset ${setting.name} to ${setting.default}`,
    }) : [],
    changeButton(view, 'Edit', {
        verb: 'config.set', given: {name: setting.name, value: setting.value}, title: `Edit ${setting.name}`,
        text: [`${capitalize(setting.description)}.`, h('br'), `Allowed: ${setting.allowed}. Default: ${setting.default}.`], fields: [{name: 'value', label: 'Value'}],
    }));

export default {title: 'Settings', uses: () => [], isAlwaysNow: true, every: 5_000, ask, view: render};
