// The pages, by their names in the URL.

import backups from './backups.js';
import clients from './clients.js';
import {pageHeader} from './components.js';
import events from './events.js';
import heat from './heat.js';
import metrics from './metrics.js';
import node from './node.js';
import nodes from './nodes.js';
import operations from './operations.js';
import overview from './overview.js';
import runbook from './runbook.js';
import settings from './settings.js';
import table from './table.js';
import tables from './tables.js';
import whatif from './whatif.js';

/** @type {{route: string, page: Page, key: string, detail?: string}[]} `key` is the shortcut, `detail` the route of a subpage. */
export const MENU = [
    {route: 'overview', page: overview, key: '1'},
    {route: 'metrics', page: metrics, key: '2'},
    {route: 'nodes', page: nodes, key: '3', detail: 'node'},
    {route: 'tables', page: tables, key: '4', detail: 'table'},
    {route: 'operations', page: operations, key: '5'},
    {route: 'events', page: events, key: '6'},
    {route: 'heat', page: heat, key: '7'},
    {route: 'clients', page: clients, key: '8'},
    {route: 'backups', page: backups, key: '9'},
    {route: 'whatif', page: whatif, key: '0'},
    {route: 'settings', page: settings, key: 's'},
];

/** @type {Map<string, Page>} */
const SUBPAGES = new Map(Object.entries({node, table, runbook}));

/** @type {Page} */
const NOT_FOUND = {
    title: 'Page not found', isAlwaysNow: true, uses: () => [], ask: () => ({}),
    view: () => pageHeader('Page not found', {parent: ['Overview', '#overview']}),
};

/** @param {Address} address */
export const pageOf = (address) => MENU.find(({route}) => route === address.page)?.page ?? SUBPAGES.get(address.page) ?? NOT_FOUND;
