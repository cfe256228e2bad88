// The Top clients page: load by client, table and command, large keys, and slow requests.

import {UNSELECTED} from './address.js';
import {call} from './api.js';
import {badge, card, dataTable, empty, meter, pageHeader, properties} from './components.js';
import {bar, h, name} from './dom.js';
import {before, bytes, count, duration, latency, list, moment, percent, several} from './words.js';

const SLOW_MAX = 100;
/** Commands that return all keys or values of a table. */
const FULL_SCANS = ['hgetall', 'hkeys', 'hvals'];

/** The name under which the controller sums up dropped tables. */
export const DROPPED = '(dropped tables)';

/** @param {{name: string, user: string, address: string}} client */
export const clientOf = (client) => client.name || client.user || client.address;

function ask({address}) {
    const {since, until} = address.time;
    return {
        who: call('who', {limit: 50}),
        // The extra request shows whether there is another page.
        slow: call('slow', {since, until, table: address.get('table'), name: address.get('client'), limit: SLOW_MAX + 1}),
    };
}

function render(data, view) {
    const slow = card('Slow requests', {key: 'slow'}, view.part(data.slow, ({requests}) => slowRequests(requests.toReversed(), view)));
    const load = view.part(data.who, (who) => loadTables(who, view));
    return [
        pageHeader('Top clients'),
        without(data),
        // Only slow requests follow the time range, so they come first when one is chosen.
        view.address.time.isFixed ? [slow, load] : [load, slow],
    ];
}

function loadTables(who, view) {
    const {address} = view;
    const figure = (title, field, format) => ({title, cell: (row) => format(row[field]), sort: (row) => row[field], numeric: true});
    const share = (title, field) => ({title, cell: (row) => meter(row[field] / 100, percent(row[field]), 'info'), sort: (row) => row[field]});
    const figures = [share('Router time', 'routersPercent'), figure('Requests/s', 'operations', count), figure('Records/s', 'records', count),
        figure('In/s', 'receivedBytes', bytes), figure('Out/s', 'sentBytes', bytes)];
    const section = (title, columns, rows, key) => card(title, {key: title, actions: h('span', {class: 'muted'}, `Average over the last ${duration(Math.round(who.seconds) * 1_000)}`)},
        dataTable(view, columns, rows, {caption: title, key, pageSize: 10, emptyText: 'No recent requests.'}));
    const matches = (parameter, value) => !address.get(parameter) || address.get(parameter) === value;
    return [
        section('Clients', [
            {title: 'Client', cell: (client) => h('a', {href: address.to('clients', {client: clientOf(client)})}, name(client.name || '(unnamed)'))},
            {title: 'User', cell: (client) => name(client.user || '-')},
            {title: 'Address', cell: (client) => name(client.address)},
            share('Node time', 'nodesPercent'),
            ...figures,
            {title: 'Keys', cell: (client) => client.tables.length
                ? h('a', {href: address.to('heat', {client: clientOf(client), table: undefined}), title: list(client.tables)}, 'Heat map') : ''},
        ], who.clients.filter((client) => matches('client', clientOf(client))), (client) => `${client.name} ${client.user} ${client.address}`),
        section('Tables', [
            {title: 'Table', cell: (table) => h('a', {href: address.to('clients', {table: table.name})}, name(table.name))},
            share('Node time', 'nodesPercent'),
            ...figures,
            {title: 'Keys', cell: (table) => table.name === DROPPED ? '' : h('a', {href: address.to('heat', {table: table.name, client: undefined})}, 'Heat map')},
        ], who.tables.filter((table) => matches('table', table.name)), (table) => table.name),
        who.commands?.length ? section('Commands and scripts', [
            {title: 'Command', cell: (command) => name(command.name)},
            share('Node time', 'nodesPercent'),
            figure('Calls/s', 'calls', count), figure('Errors/s', 'errors', count), figure('Aborts/s', 'aborts', count),
            figure('p99', 'p99Ms', (millis) => latency(1_000 * millis)),
        ], who.commands, (command) => command.name) : [],
        keyTable('Largest keys', who.largestKeys, view),
        keyTable('Fastest-growing keys', who.growingKeys, view),
    ];
}

function keyTable(title, keys, view) {
    if (!keys?.length) return [];
    const signed = (growth) => growth < 0 ? `-${bytes(-growth)}` : bytes(growth);
    return card(title, {key: title}, dataTable(view, [
        {title: 'Key', cell: (key) => name(key.key)},
        {title: 'Database', cell: (key) => String(key.database), sort: (key) => key.database, numeric: true},
        {title: 'Type', cell: (key) => key.type},
        {title: 'Size', cell: (key) => bytes(key.bytes), sort: (key) => key.bytes, numeric: true},
        {title: 'Growth/s', cell: (key) => signed(key.growthBytes), sort: (key) => key.growthBytes ?? 0, numeric: true},
    ], keys, {caption: title, key: (key) => `${keys.indexOf(key)}`, pageSize: 10}));
}

/**
 * A warning that names the daemons missing from the figures, if there are any.
 * @param {{who?: Object, slow?: Object}} data
 */
export function without({who, slow}) {
    const silent = new Map([who, slow].flatMap((response) => response?.without ?? []).map((daemon) => [daemon.name, daemon.reason]));
    return silent.size ? h('span', {class: 'warning'}, `No data from ${list([...silent.keys()])}: ${[...silent.values()][0]}. `) : undefined;
}

/**
 * @param {Object[]} requests Newest first.
 * @param {View} view
 */
function slowRequests(requests, {address}) {
    if (!requests.length) return empty('No slow requests are recorded for this time range.');
    const {since, isFixed} = address.time;
    const shown = requests.slice(0, SLOW_MAX);
    const longest = Math.max(...shown.map((request) => request.took_ms));
    return [
        // A filtered response does not show whether a router's buffer has overflowed, so the count is always a lower bound.
        h('p', {class: 'muted'}, `At least ${several(shown.length, 'slow request')} in this time range. Routers keep only the most recent ones. `,
            isFixed ? h('a', {href: address.to('clients', {since: undefined, until: undefined})}, 'Reset time range') : []),
        h('div', {class: 'log'}, shown.map((request) => slowRequest(request, longest, address))),
        requests.length > SLOW_MAX
            ? h('p', {}, h('a', {href: address.to('clients', {since, until: before(requests[SLOW_MAX].at, requests[0].at), span: undefined})}, 'Show older requests')) : [],
    ];
}

function slowRequest(request, longest, address) {
    const {at, took_ms: millis, table, key} = request;
    return h('details', {class: 'request', 'data-key': `${request.router} ${at} ${millis} ${key}`},
        h('summary', {}, h('time', {}, moment(at)), h('strong', {}, duration(millis)), bar(millis / longest, 'slow'),
            h('code', {class: 'text'}, `${request.command} `, name(table), ' ', name(key)),
            request.executed_ms ? h('span', {}, `executed for ${duration(request.executed_ms)}`) : [],
            h('span', {class: 'muted'}, name(clientOf({...request, name: request.client}))), badge(request.result, request.result === 'ok' ? undefined : 'warn')),
        h('div', {class: 'more'},
            properties([['Router', name(request.router)], ['User', name(request.user || '-')], ['Client address', name(request.address)], ['Size', bytes(request.bytes)],
                ...request.script ? [['Script', name(request.script)]] : [],
                ...request.executed_ms === undefined ? [] : [['Executing', duration(request.executed_ms)], ['Waiting', duration(request.waited_ms)]]]),
            stages(request),
            FULL_SCANS.includes(request.command.toLowerCase()) ? h('p', {}, 'This command reads the whole table and delays other requests. Use HSCAN to read it in pages.') : [],
            h('p', {class: 'ways'},
                h('a', {href: address.around('clients', at, 1, {table: undefined, client: undefined})}, 'Concurrent slow requests'),
                h('a', {href: address.around('events', at, 60, {table: undefined})}, 'Events'),
                table ? h('a', {href: address.around('heat', at, 1_800, {...UNSELECTED, table})}, 'Heat map') : [])));
}

/** The node at which a slow request waited longest, if any. */
export const heldBy = (request) => (request.tried?.toSorted((a, b) => b.took_ms - a.took_ms)[0] ?? request).node ?? undefined;

/** Where a slow request spent its time. */
function stages(request) {
    const attempts = request.tried ?? [];
    const rows = attempts.length > 1 || attempts.length === 1 && !attempts[0].node
        ? attempts.map((attempt) => [attempt.node ?? 'No node available', attempt.took_ms, attempt.reason])
        : request.node ? [['Router queue', request.queue_ms], [request.node, request.upstream_ms]] : [];
    return h('ul', {class: 'stages'}, rows.map(([stage, millis, reason]) => h('li', {},
        h('span', {}, stage), bar(millis / Math.max(1, request.took_ms), 'slow'), h('span', {}, duration(millis), reason ? ` (${reason})` : ''))));
}

export default {title: 'Top clients', uses: () => ['table', 'client'], every: 10_000, ask, view: render};
